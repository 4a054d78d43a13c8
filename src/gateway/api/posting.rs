//! Distinguishes the retry of a post from a second, different post (A5). To *post* means to
//! transfer the money that a reservation holds.
//!
//! A shard posts a reservation once, and answers every equal post with the stamp of the first one.
//! The journal entry with that stamp shows whether both requests had the same `Idempotency-Key`.

use crate::gateway::api::problem::Problem;
use crate::gateway::failure::Code;
use crate::ledger::read::Read;
use crate::ledger::{Entry, Query, Request, Selection, Stamp};

/// Returns the read for the statement line of the post that took effect at `stamp`. Unlike a lookup
/// of the reservation's key, it does not wait for later transactions of the account.
pub(super) fn read_first_post(request: &Request, stamp: Stamp) -> Read {
    let selection = Selection::ALL.from(stamp).to(stamp);
    Read::unlimited(Query::Statement { account: request.account().clone(), selection }, None)
}

/// Refuses `request` if the `first` post had a different idempotency key. If it had none, `request`
/// counts as a retry of it.
pub(super) fn check_same_key(request: &Request, first: &Entry) -> Result<(), Problem> {
    let first_key = first.annex.labels.post_key();
    if first_key.is_none() || first_key == request.labels.post_key() {
        return Ok(());
    }
    let detail = format!(
        "this hold was posted under another Idempotency-Key, with the stamp {}; nothing was done: a hold is \
         posted once, so a further payment needs a hold or a transaction of its own",
        first.stamp
    );
    Err(Problem::coded(Code::IdReused, detail))
}

/// Returns the error for a first post that cannot be read. The outcome is unknown, because that
/// post may have been an earlier attempt of the same request (A3).
pub(super) fn first_post_unreadable() -> Problem {
    Problem::coded(
        Code::Unknown,
        "this hold is posted, but the bank cannot tell yet under which Idempotency-Key; send the same request again",
    )
}
