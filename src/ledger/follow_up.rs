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
    /// they contain no `HOLD`. The shard decides whether the money is still reserved.
    pub(crate) fn request(&self, lines: &Reading) -> Option<Request> {
        let Reading::Page(page) = lines else { return None };
        let held = page.entries.iter().find(|line| line.kind == EntryKind::Hold)?.transfers.first()?;
        let mut request = self.request.clone();
        request.transfers[0] = NamedTransfer::new(&held.from, &held.to, self.amount.unwrap_or(held.amount));
        Some(request)
    }
}
