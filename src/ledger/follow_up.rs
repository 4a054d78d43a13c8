//! The writes that begin with a read: a reversal, and a post that does not name its accounts.
//!
//! Each reads an entry that never changes, so every retry produces the same request (L5).

use crate::ledger::reversal::Reversal;
use crate::ledger::{Amount, EntryKind, NamedTransfer, Page, Reading, Request};

/// The write that follows a [`Read`](super::read::Read).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum FollowUp {
    Reversal(Reversal),
    Post(Posting),
}

/// A `POST` whose reservation has yet to be read.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Posting {
    /// The request to send. Its first transfer is a placeholder that needs the same rights as the
    /// real one.
    pub request: Request,
    /// The amount to post. `None` posts the whole reservation.
    pub amount: Option<Amount>,
}

impl Posting {
    /// Completes the request from `lines`, the statement lines under its key. The shard decides
    /// whether the money is still reserved.
    ///
    /// If the lines contain no `HOLD`, nor a `POST` whose `HOLD` a recovery has lost (R2), the
    /// request keeps its placeholder. It then moves no money, but its refusal must be recorded
    /// (L15).
    pub(crate) fn request(&self, lines: &Reading) -> Request {
        let mut request = self.request.clone();
        match self.held_transfer(lines) {
            Some(NamedTransfer { from, to, amount }) => {
                request.transfers[0] = NamedTransfer::new(from, to, self.amount.unwrap_or(*amount));
            }
            None => request.handling.lacks_hold = self.is_key_unused(lines),
        }
        request
    }

    /// Whether `lines` leave it possible that the reservation is made later.
    pub(crate) fn is_key_unused(&self, lines: &Reading) -> bool {
        let has_key =
            |page: &Page| page.entries.iter().any(|line| self.request.key.as_deref() == Some(&line.key));
        !matches!(lines, Reading::Page(page) if has_key(page))
    }

    fn held_transfer<'a>(&self, lines: &'a Reading) -> Option<&'a NamedTransfer> {
        let Reading::Page(page) = lines else { return None };
        let key = self.request.key.as_deref()?;
        let line_of = |kind| page.entries.iter().find(|line| line.kind == kind && line.key == key);
        line_of(EntryKind::Hold).or(line_of(EntryKind::Post))?.transfers.first()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::{Account, Entry, Page, Stamp};

    #[test]
    fn the_retry_of_a_post_whose_hold_is_lost_is_built_from_the_post() {
        let [a, b] = ["a/EUR", "b/EUR"].map(|name| name.parse::<Account>().expect("a name"));
        let posting = Posting { request: Request::post("h", &a, &a.world(), Amount(1)), amount: None };
        for (key, expected) in [("h", Some(Request::post("h", &a, &b, Amount(7)))), ("other", None)] {
            let transfers = vec![NamedTransfer::new(&a, &b, Amount(7))];
            let line = Entry { key: key.into(), transfers, ..Entry::new(Stamp::ZERO, EntryKind::Post) };
            let page = Page { entries: vec![line], settled: Stamp::ZERO, is_truncated: false };
            let request = posting.request(&Reading::Page(page));
            assert_eq!((!request.handling.lacks_hold).then_some(request), expected);
        }
    }
}
