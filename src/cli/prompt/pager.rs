//! Shows the parts of a long output one screen at a time, so that no part scrolls another out of
//! view.

use std::collections::VecDeque;

use crate::terminal::print::layout::stack;

/// The number of rows of a small terminal, minus one for the prompt.
const ROWS: usize = 23;

/// The parts that the user has not seen yet.
#[derive(Default)]
pub(crate) struct Pager(VecDeque<String>);

impl Pager {
    pub(crate) fn new(parts: impl IntoIterator<Item = String>) -> Pager {
        Pager(parts.into_iter().filter(|part| !part.is_empty()).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn take_all(&mut self) -> String {
        stack(self.0.drain(..))
    }

    /// Removes and returns as many parts as fit on a screen, but at least one.
    pub(crate) fn take_screen(&mut self) -> String {
        let mut screen = self.0.pop_front().unwrap_or_default().trim_start_matches('\n').to_string();
        while let Some(part) =
            self.0.pop_front_if(|part| screen.lines().count() + part.lines().count() <= ROWS)
        {
            screen = format!("{screen}\n{part}");
        }
        screen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_stay_whole_and_in_order() {
        let mut pager = Pager::new([10, 13, 1, 0, 30, 2].map(|lines| vec!["x"; lines].join("\n")));
        let screens = std::iter::from_fn(|| (!pager.is_empty()).then(|| pager.take_screen().lines().count()));
        assert_eq!(screens.collect::<Vec<_>>(), [23, 1, 30, 2]);
    }
}
