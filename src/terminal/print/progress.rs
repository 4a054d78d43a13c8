//! Progress bars on standard error, for slow work.
//!
//! Advance a bar with `inc`, and remove it with `finish_and_clear`. It stays hidden unless standard
//! error is a terminal.

use indicatif::{ProgressBar, ProgressStyle};

use crate::terminal::print;

/// Work on at most this number of rows ends before a bar could be read, so it gets none.
/// `FEW_SERVERS` is the same limit for servers.
const FEW_ROWS: usize = 200;
const FEW_SERVERS: usize = 30;

/// A bar over the rows of a set.
pub(crate) fn row_bar(total: usize, set: u64) -> ProgressBar {
    let template = "{msg} {wide_bar} {pos}/{len} rows, {per_sec:0}";
    bar(total > FEW_ROWS, total as u64, template).with_message(format!("set {set}"))
}

/// A bar over work for each of `total` servers.
pub(crate) fn server_bar(total: usize, what: &str) -> ProgressBar {
    let template = "{msg} {wide_bar} {pos}/{len} servers";
    bar(total > FEW_SERVERS, total as u64, template).with_message(what.to_string())
}

/// Shows `words` followed by a count that has no known end. It disappears when it is dropped.
pub(crate) fn counter(words: &'static str) -> ProgressBar {
    bar(true, u64::MAX, "{msg} {human_pos}").with_message(words)
}

/// Returns a bar over `total` steps, drawn by an indicatif `template`. It is hidden unless
/// `is_wanted`.
pub(crate) fn bar(is_wanted: bool, total: u64, template: &'static str) -> ProgressBar {
    if !is_wanted || !print::notes_go_to_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template(template).expect("the templates are well formed");
    ProgressBar::new(total).with_style(style)
}
