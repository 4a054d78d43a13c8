//! The writes that begin with a read: a reversal, and a post that does not name its accounts.
//!
//! Each reads an entry that never changes, so every retry produces the same request (L5).

use crate::ledger::reversal::Reversal;
use crate::ledger::{Amount, EntryKind, NamedTransfer, Reading, Request};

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
    /// Completes the request from `lines`, the statement lines under its key. Returns `None` if
    /// they contain no `HOLD`, nor a `POST` whose `HOLD` a recovery has lost (R2). The shard
    /// decides whether the money is still reserved.
    pub(crate) fn request(&self, lines: &Reading) -> Option<Request> {
        let Reading::Page(page) = lines else { return None };
        let key = self.request.key.as_deref()?;
        let line_of = |kind| page.entries.iter().find(|line| line.kind == kind && line.key == key);
        let held = line_of(EntryKind::Hold).or(line_of(EntryKind::Post))?.transfers.first()?;
        let mut request = self.request.clone();
        request.transfers[0] = NamedTransfer::new(&held.from, &held.to, self.amount.unwrap_or(held.amount));
        Some(request)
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
            assert_eq!(posting.request(&Reading::Page(page)), expected);
        }
    }
}
