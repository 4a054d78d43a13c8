//! What has become of transactions whose coordinator has died.

use crate::base::types::ShardId;
use crate::runner::report::CoordinatorFailure;
use crate::terminal::print::layout::{cluster, duration, fold};

/// Describes the death and its consequences below the rows of the set with the number `set`.
pub(super) fn in_set(failure: &CoordinatorFailure, set: Option<u64>) -> String {
    let row = match failure.set {
        own if own == set => format!("row {}", failure.n),
        None => "a typed transfer".into(),
        Some(other) => format!("row {} of set {other}", failure.n),
    };
    fold(&format!("The coordinator of {row} {}. {}", death(failure), fate(failure)))
}

/// Returns the predicate of a sentence about the coordinator's death.
pub(crate) fn death(failure: &CoordinatorFailure) -> String {
    match &failure.unasked[..] {
        [] => "died between the phases".into(),
        unasked => format!("died before it had asked {} to vote", clusters(unasked)),
    }
}

/// Says how the shards have finished the transaction, or why they cannot.
pub(crate) fn fate(failure: &CoordinatorFailure) -> String {
    let CoordinatorFailure { unasked, voted_yes, holders, missing, .. } = failure;
    let locked = duration(failure.locked);
    if !holders.is_empty() {
        let has = if missing.len() == 1 { "has" } else { "have" };
        return format!(
            "{} {has} no majority, so the transfer is still in doubt in {} after {locked}. No timeout releases its \
             locks, because nobody knows the missing vote. They stay until that majority is back.",
            clusters(missing),
            clusters(holders),
        );
    }
    if voted_yes.is_empty() {
        "No shard had voted YES, so nothing was locked, and no money has moved.".into()
    } else if unasked.is_empty() {
        format!("The shards kept their locks for {locked}, and then finished the transfer by themselves.")
    } else {
        format!(
            "{} kept its locks for {locked}, and sent a query, the fence. That found no vote, and wrote NO. The \
             transfer has aborted, and its money is available again.",
            clusters(voted_yes)
        )
    }
}

pub(super) fn clusters(shards: &[ShardId]) -> String {
    shards.iter().map(|shard| cluster(*shard)).collect::<Vec<_>>().join(" and ")
}
