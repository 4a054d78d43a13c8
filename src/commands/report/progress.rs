//! Progress bars on standard error, for work that takes longer than a moment.

use indicatif::{ProgressBar, ProgressStyle};

use crate::print;

/// Sets with fewer rows end before a bar could be read.
const SHORTEST: usize = 200;

/// A bar over `total` rows. Advance it with `inc`, and remove it with `finish_and_clear`. The bar
/// stays hidden for short sets, or if standard error is not a terminal.
pub(crate) fn progress(total: usize, label: &str) -> ProgressBar {
    if total <= SHORTEST || !print::notes_are_seen() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{msg} {wide_bar} {pos}/{len} rows, {per_sec}")
        .expect("the template above is well formed");
    ProgressBar::new(total as u64).with_style(style).with_message(label.to_string())
}

/// With fewer servers, the work ends before a bar could be read.
const FEWEST: usize = 30;

/// A bar over work for each of `total` servers, if standard error is a terminal.
pub(crate) fn server_bar(total: usize, what: &str) -> ProgressBar {
    if total <= FEWEST || !print::notes_are_seen() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{msg} {wide_bar} {pos}/{len} servers")
        .expect("the template above is well formed");
    ProgressBar::new(total as u64).with_style(style).with_message(what.to_string())
}

/// A bar over `total` simulated runs, if standard error is a terminal and `wanted` is set.
pub(crate) fn soak_bar(total: u64, wanted: bool) -> ProgressBar {
    if !wanted || !print::notes_are_seen() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{wide_bar} {pos}/{len} seeds, {per_sec}, {eta} left")
        .expect("the template above is well formed");
    ProgressBar::new(total).with_style(style)
}

/// A bar in thousandths of the whole, if standard error is a terminal.
pub(crate) fn share_bar() -> ProgressBar {
    if !print::notes_are_seen() {
        return ProgressBar::hidden();
    }
    let style =
        ProgressStyle::with_template("{wide_bar} {percent} %").expect("the template above is well formed");
    ProgressBar::new(1000).with_style(style)
}
