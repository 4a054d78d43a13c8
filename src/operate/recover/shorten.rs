//! Drops the slots that keep the shards from fitting, or says which other sources a recovery needs.
//!
//! The last votes of a lone disk go first, because they may be for values that were never decided.

use crate::base::exit::CommandError;
use crate::base::types::ShardId;
use crate::ledger::Stamp;
use crate::operate::backup::copy::remains::Remains;
use crate::operate::backup::journal::Verified;
use crate::operate::reconcile::{Extension, Irreconcilable};

/// Prepares another attempt after one that had these journals and extensions.
///
/// # Errors
///
/// No log can be shortened so that it helps.
pub(super) fn shorten(
    remains: &mut [Remains],
    mut journals: Vec<Verified>,
    extensions: &[Extension],
    why: &Irreconcilable,
) -> Result<(), CommandError> {
    let mut drop_votes =
        || remains.iter_mut().filter_map(|shard| shard.drop_votes().then_some(())).count() > 0;
    let (is_shorter, remedy) = match *why {
        Irreconcilable::Diverged(shard, stamp) => cut_before(remains, extensions, shard, stamp),
        Irreconcilable::Forked { shard, donor, time } => {
            let own = &mut remains[shard.index()];
            (
                own.drop_votes() || cut_to_fork(own, donor, &mut journals[donor.index()], time)?,
                older_sources(own, shard),
            )
        }
        Irreconcilable::RivalCuts(_) => {
            (drop_votes(), "leave out the sources of the split that you give up".into())
        }
        Irreconcilable::LostCut { child, .. } => (
            false,
            format!(
                "name directories or a backup of {child} or its parent from after that split, or restore a backup"
            ),
        ),
        Irreconcilable::Unreadable(_) => (false, "check the disk, and try again".into()),
        _ => (drop_votes(), "restore a backup".into()),
    };
    if is_shorter { Ok(()) } else { Err(CommandError::failure(format!("{why}; {remedy}"))) }
}

/// Drops the slots in which a shard's time has reached the stamp of a transaction that it lacks
/// (R2), and then those in which a relative has copied them (G10). Returns whether that was
/// possible, and the remedy if not.
fn cut_before(
    remains: &mut [Remains],
    extensions: &[Extension],
    shard: ShardId,
    stamp: Stamp,
) -> (bool, String) {
    let precedes = |(time, _): &(u64, _)| *time < stamp.nanos();
    let (own, reason) = match extensions.iter().find(|extension| extension.shard == shard) {
        Some(Extension { donor, .. }) if remains[shard.index()].ledger_ends().iter().all(precedes) => {
            (&mut remains[donor.index()], format!("has copied a journal of {shard} that lacks {stamp}"))
        }
        _ => (&mut remains[shard.index()], format!("has run on without its side of {stamp}")),
    };
    let remedy = older_sources(own, shard);
    (own.drop_votes() || own.cut_back(own.ledger_ends().partition_point(precedes), reason), remedy)
}

/// Keeps the states up to a time whose journals that of a relative continues (G10).
fn cut_to_fork(
    own: &mut Remains,
    donor: ShardId,
    journal: &mut Verified,
    until: u64,
) -> Result<bool, CommandError> {
    let mut failure = None;
    let kept = own.ledger_ends().partition_point(|(time, head)| {
        *time <= until && journal.continues(*head).map_err(|e| failure = Some(e)) == Ok(true)
    });
    failure
        .map_or_else(|| Ok(own.cut_back(kept, format!("has run on without a split that {donor} has"))), Err)
}

fn older_sources(remains: &Remains, restarted: ShardId) -> String {
    format!(
        "the snapshot of {} is too recent to go back, so instead of {}, name directories or a backup from before \
         {restarted} was started on old copies",
        remains.shard(),
        remains.source()
    )
}
