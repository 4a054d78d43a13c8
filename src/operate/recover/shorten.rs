//! Drops the slots that keep the shards from being consistent, or reports which other sources a
//! recovery needs.
//!
//! The last votes of a single disk are dropped first, because they may be for values that were
//! never decided.

use crate::base::types::ShardId;
use crate::ledger::Stamp;
use crate::operate::backup::copy::remains::Remains;
use crate::operate::backup::journal::VerifiedJournal;
use crate::operate::reconcile::{Extension, Irreconcilable};
use crate::terminal::exit::CommandError;

/// Drops undecided votes or truncates a log, so that another attempt may succeed. `journals` and
/// `extensions` are those of the attempt that failed with `why`.
///
/// # Errors
///
/// Truncating a log cannot help.
pub(super) fn shorten(
    remains: &mut [Remains],
    mut journals: Vec<VerifiedJournal>,
    extensions: &[Extension],
    why: &Irreconcilable,
) -> Result<(), CommandError> {
    let (is_shorter, remedy) = match *why {
        Irreconcilable::Diverged(shard, stamp) => truncate_before(remains, extensions, shard, stamp),
        Irreconcilable::Forked { shard, donor, time } => {
            let target = &mut remains[shard.index()];
            (
                target.drop_votes() || truncate_to_fork(target, donor, &mut journals[donor.index()], time)?,
                older_sources(target, shard),
            )
        }
        Irreconcilable::RivalCuts(_) => (
            drop_all_votes(remains),
            "choose one of the two splits, and leave out the directories and backups that have the other"
                .into(),
        ),
        Irreconcilable::LostCut { child, .. } => (
            false,
            format!(
                "name directories or a backup of {child} or its parent from after that split, or restore a backup"
            ),
        ),
        Irreconcilable::Unreadable(_) => (false, "check the disk, and try again".into()),
        _ => (drop_all_votes(remains), "restore a backup".into()),
    };
    if is_shorter { Ok(()) } else { Err(CommandError::failure(format!("{why}; {remedy}"))) }
}

/// Drops the slots in which the time of `shard` has reached `stamp`, the stamp of a transaction
/// that it lacks (R2). If these slots are gone already, drops those in which a relative has copied
/// them (G10). If the log ends with votes for which no majority vouches, it drops only those for
/// now. Returns whether it has dropped anything, and the remedy to show if it has not.
fn truncate_before(
    remains: &mut [Remains],
    extensions: &[Extension],
    shard: ShardId,
    stamp: Stamp,
) -> (bool, String) {
    let precedes = |(time, _): &(u64, _)| *time < stamp.nanos();
    let (target, reason) = match extensions.iter().find(|extension| extension.shard == shard) {
        Some(Extension { donor, .. }) if remains[shard.index()].ledger_ends().iter().all(precedes) => {
            (&mut remains[donor.index()], format!("has copied a journal of {shard} that lacks {stamp}"))
        }
        _ => (&mut remains[shard.index()], format!("has continued without its side of {stamp}")),
    };
    let remedy = older_sources(target, shard);
    (target.drop_votes() || target.truncate(target.ledger_ends().partition_point(precedes), reason), remedy)
}

/// Truncates a shard's log to the states up to the time `until` whose journals are a prefix of
/// `journal`, the journal of the relative `donor` (G10). Returns whether that was possible.
fn truncate_to_fork(
    target: &mut Remains,
    donor: ShardId,
    journal: &mut VerifiedJournal,
    until: u64,
) -> Result<bool, CommandError> {
    let mut failure = None;
    let kept = target.ledger_ends().partition_point(|(time, head)| {
        *time <= until
            && journal.continues(*head).unwrap_or_else(|e| {
                failure = Some(e);
                false
            })
    });
    match failure {
        Some(e) => Err(e),
        None => Ok(target.truncate(kept, format!("has continued without a split that {donor} has"))),
    }
}

/// Returns the remedy for a log that cannot be truncated far enough.
fn older_sources(remains: &Remains, restarted: ShardId) -> String {
    format!(
        "the snapshot of {} is too recent to go back, so instead of {}, name directories or a backup from before \
         {restarted} was started on old copies",
        remains.shard(),
        remains.source()
    )
}

/// Drops the votes for which no majority vouches from every shard. Returns whether there were any.
fn drop_all_votes(remains: &mut [Remains]) -> bool {
    let mut has_dropped = false;
    for shard in remains {
        has_dropped |= shard.drop_votes();
    }
    has_dropped
}
