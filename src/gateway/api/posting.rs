//! Tells the repetition of a post from a second post (A5).
//!
//! A shard posts a reservation once, and answers every equal post with the first stamp. Whether
//! that was the same request by its `Idempotency-Key`, the entry with this stamp tells.

use crate::gateway::api::problem::Problem;
use crate::gateway::failure::Code;
use crate::ledger::read::Read;
use crate::ledger::{Entry, Query, Request, Selection, Stamp};

/// Reads the line of the post that has taken effect. Unlike a look-up of its key, this does not
/// wait for later transactions of the account.
pub(super) fn read_first(request: &Request, stamp: Stamp) -> Read {
    let selection = Selection::ALL.from(stamp).to(stamp);
    Read::unlimited(Query::Statement { account: request.account().clone(), selection }, None)
}

/// Refuses a request if the `first` post had another idempotency key.
pub(super) fn check_repeats(request: &Request, first: &Entry) -> Result<(), Problem> {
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

/// The problem if the first post cannot be read. It may be an attempt of this very request (A3).
pub(super) fn unknown_key() -> Problem {
    Problem::coded(
        Code::Unknown,
        "this hold is posted, but the bank cannot tell yet under which Idempotency-Key; send the same request again",
    )
}
