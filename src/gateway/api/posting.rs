//! Posts a reservation, and tells a repetition from a second post (A5).
//!
//! A shard posts a reservation once, and answers every equal post with the first stamp. Whether
//! that was the same request by its `Idempotency-Key`, the entry with this stamp tells.

use std::sync::Arc;

use crate::gateway::api::problem::Problem;
use crate::ledger::read::Read;
use crate::ledger::{Amount, Cause, Entry, EntryKind, NamedTransfer, Query, Request, Selection, Stamp};

/// Gives a request the transfer of its reservation. That entry never changes, so each repetition
/// becomes the same request. The shard decides whether the money is still reserved.
pub(super) fn complete(
    mut request: Request,
    amount: Option<Amount>,
    lines: &[Entry],
) -> Result<Arc<Request>, Problem> {
    let held = lines.iter().find(|line| line.kind == EntryKind::Hold).and_then(|line| line.transfers.first());
    let missing = || Problem::coded(Cause::NotReserved.word(), Cause::NotReserved.explain(request.account()));
    let held = held.ok_or_else(missing)?;
    request.transfers[0] = NamedTransfer::new(&held.from, &held.to, amount.unwrap_or(held.amount));
    request.check()?;
    Ok(request.into())
}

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
    Err(Problem::coded(Cause::KeyReused.word(), detail))
}

/// The problem if the first post cannot be read. It may be an attempt of this very request (A3).
pub(super) fn unknown_key() -> Problem {
    Problem::coded(
        "UNKNOWN",
        "this hold is posted, but the bank cannot tell yet under which Idempotency-Key; send the same request again",
    )
}
