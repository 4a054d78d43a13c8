//! Recognises the retry of a post that took effect before shards stored request keys (A5).
//!
//! The *older form* of a post has no request key. A shard answers every equal post in that form
//! with the stamp of the first one, whose entry has the [hash](crate::ledger::PostKey) of its
//! `Idempotency-Key`.

use crate::calls::failure::Code;
use crate::ledger::read::Read;
use crate::ledger::{Entry, Query, Request, Selection, Stamp};
use crate::protocols::api::problem::Problem;

pub(super) fn older_form(request: &Request) -> Request {
    let mut request = request.clone();
    request.labels.set_request_key("");
    request
}

pub(super) fn is_older_form(request: &Request) -> bool {
    request.labels.request_key().is_empty()
}

/// Returns the read for the statement line of the post that took effect at `stamp`. Unlike a lookup
/// of the reservation's key, it does not wait for later transactions of the account.
pub(super) fn read_first_post(request: &Request, stamp: Stamp) -> Read {
    let selection = Selection::ALL.from(stamp).to(stamp);
    Read::unlimited(Query::Statement { account: request.account().clone(), selection }, None)
}

/// Refuses `request` unless the `first` post had the same idempotency key.
pub(super) fn check_same_key(request: &Request, first: &Entry) -> Result<(), Problem> {
    if first.annex.labels.post_key() == request.labels.post_key() {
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
