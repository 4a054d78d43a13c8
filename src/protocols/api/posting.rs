//! Serves the `Idempotency-Key` as release 0.5.0 did, where a shard cannot decide it (A5).
//!
//! That is the case while a cluster is below level 8, and for the retry of a post that took effect
//! before. The *older form* of a write has no request key. A shard answers every equal post in that
//! form with the stamp of the first one, whose entry has the [hash](crate::ledger::PostKey) of its
//! key.

use crate::calls::failure::Code;
use crate::ledger::read::Read;
use crate::ledger::{Entry, Query, Request, Selection, Stamp};
use crate::protocols::api::problem::Problem;

/// Removes the request key. Below level 6, the hash of a post's key has to go, too.
pub(super) fn older_form(request: &Request) -> Request {
    let mut request = request.clone();
    if request.labels.request_key().is_empty() {
        request.labels.set_post_key(None);
    }
    request.labels.set_request_key("");
    request
}

/// Returns the read for the statement line of the post that took effect at `stamp`. Unlike a lookup
/// of the reservation's key, it does not wait for later transactions of the account.
pub(super) fn read_first_post(request: &Request, stamp: Stamp) -> Read {
    let selection = Selection::ALL.from(stamp).to(stamp);
    Read::unlimited(Query::Statement { account: request.account().clone(), selection }, None)
}

/// Refuses `request` unless the `first` post had the same idempotency key. While the bank
/// `has_older_rules`, a gateway of release 0.4.0 may have dropped that key, so a post without one
/// is accepted, too.
pub(super) fn check_same_key(request: &Request, first: &Entry, has_older_rules: bool) -> Result<(), Problem> {
    let first_key = first.annex.labels.post_key();
    if first_key == request.labels.post_key() || first_key.is_none() && has_older_rules {
        return Ok(());
    }
    let detail = format!(
        "this hold was posted without this Idempotency-Key, with the stamp {}; nothing was done: a hold is \
         posted once, and that entry shows what was paid",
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
