//! Chooses the next step of a split from the states of the shards. In a split, an added shard (the
//! *child*) copies its *parent*, until the *cut* gives it half of the parent's named accounts.
//!
//! `bank split` and the simulator call [`next`] in a loop, and keep no state of their own. A split
//! can therefore be stopped and continued at any point. A stale status causes no harmful step, but
//! may cause a false error, so the command gets the statuses from leaders.

use crate::bank::command::{Parent, SplitStep};
use crate::bank::named::{CopyFault, SplitStatus};
use crate::base::types::ShardId;

/// The maximum number of bytes by which a child may lag when its parent cuts. No shard serves the
/// child's accounts until the child has copied these bytes.
const MAX_LAG_BYTES: u64 = 1 << 20;

/// The next step of a split.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NextStep {
    /// The leader of this shard has to propose a step.
    Propose(ShardId, SplitStep),
    /// The child has copied `copied` of the `total` bytes of the parent's journal.
    Copying {
        copied: u64,
        total: u64,
    },
    /// The next step is final, and the child has not heard from the parent lately.
    AwaitingContact,
    /// The parent has cut, and the servers finish the split without further steps.
    Finishing,
    Done,
}

/// The reason why a shard cannot split into a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SplitError {
    #[error("C{} has named accounts of its own; `bank add` makes a cluster that can take some", .0.0)]
    HasBuckets(ShardId),
    #[error("C{} has no accounts yet, and clusters get their accounts in order; split into that cluster first", .0.0)]
    OutOfOrder(ShardId),
    #[error(
        "C{} has nothing to give away, because it owns fewer than two buckets (hash partitions of account \
         names); split another cluster",
        .0.0
    )]
    TooSmall(ShardId),
    #[error("C{} is a copy of C{}, and can take only that cluster's accounts", child.0, parent.0)]
    OtherParent { child: ShardId, parent: ShardId },
    #[error("C{} began its copy before the bank was restored; stop its servers, and give them the directories of the restore or new ones", .0.0)]
    Outdated(ShardId),
    #[error("C{} cannot continue: {fault}", child.0)]
    Failed { child: ShardId, fault: CopyFault },
}

/// Returns the next step of a split. `shards` has the status of each shard from D1 to the child,
/// which is the last one. `token` is a random number. `hears_parent` says whether the parent has
/// just answered the child's leader.
///
/// # Errors
///
/// Fails if the split cannot go on without an operator's help.
pub fn next(
    shards: &[SplitStatus],
    parent: ShardId,
    token: u64,
    hears_parent: bool,
) -> Result<NextStep, SplitError> {
    let child = ShardId(shards.len() as u16);
    let buckets = |shard: ShardId| {
        shards.get(shard.index()).map(|status| status.map.buckets(shard)).unwrap_or_default()
    };
    let child_status = &shards[child.index()];
    if !buckets(child).is_empty() {
        let is_done = child_status.map.cut_for(child).is_some_and(|cut| cut.parent == parent);
        return if is_done { Ok(NextStep::Done) } else { Err(SplitError::HasBuckets(child)) };
    }
    if let Some(earlier) = (1..child.0).map(ShardId).find(|shard| buckets(*shard).is_empty()) {
        return Err(SplitError::OutOfOrder(earlier));
    }
    let has_cut = shards.iter().any(|shard| shard.map.cut_for(child).is_some());
    if !has_cut && buckets(parent).upper_half().is_empty() {
        return Err(SplitError::TooSmall(parent));
    }
    let Some(copy) = child_status.copy else {
        if has_cut {
            return Err(SplitError::Failed { child, fault: CopyFault::FoundedAgain });
        }
        let SplitStatus { position, checksum, restoration, .. } = shards[parent.index()];
        let parent = Parent {
            shard: parent,
            first_bucket: buckets(parent).first,
            token,
            position,
            checksum,
            restoration,
        };
        // G10: the lowest floor spares the live sessions of every shard.
        let floor = shards.iter().map(|shard| shard.restoration).filter(|floor| *floor > 0).min();
        let step =
            floor.map_or(SplitStep::Follow(parent), |floor| SplitStep::FollowRestored { parent, floor });
        return Ok(NextStep::Propose(child, step));
    };
    if copy.parent.shard != parent {
        return Err(SplitError::OtherParent { child, parent: copy.parent.shard });
    }
    if copy.parent.restoration != shards[parent.index()].restoration {
        return Err(SplitError::Outdated(child));
    }
    if let Some(fault) = copy.fault {
        return Err(SplitError::Failed { child, fault });
    }
    let total = shards[parent.index()].position;
    // G2: the parent cuts only after every shard has recorded that the child has joined.
    let unaware = (1..=child.0).map(ShardId).find(|shard| shards[shard.index()].clusters < child.0);
    Ok(match unaware {
        _ if has_cut => NextStep::Finishing,
        // Once D1 has recorded that, the others follow at once, because sessions cannot expire
        // while the shards disagree on the number of clusters.
        Some(shard) if shards[0].clusters >= child.0 => NextStep::Propose(shard, SplitStep::Count(child.0)),
        _ if child_status.position < copy.parent.position.max(total.saturating_sub(MAX_LAG_BYTES)) => {
            NextStep::Copying { copied: child_status.position, total }
        }
        // G3: a small lag proves nothing, because an idle parent stays where the child left it.
        _ if !hears_parent => NextStep::AwaitingContact,
        Some(shard) => NextStep::Propose(shard, SplitStep::Count(child.0)),
        None => NextStep::Propose(parent, SplitStep::Cut { child, token: copy.parent.token }),
    })
}
