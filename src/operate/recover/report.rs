//! Reports how much is left of each shard, and whether a backup may have more.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use crate::bank::Bank;
use crate::bank::named::JournalEvent;
use crate::base::types::Slot;
use crate::ledger::Stamp;
use crate::node::event_loop::last_backup;
use crate::operate::backup::GivenBackup;
use crate::operate::backup::copy::remains::Remains;
use crate::operate::backup::copy::slots;
use crate::operate::reconcile::Extension;
use crate::terminal::print::layout::{count, joined, utc_time, whole_seconds};
use crate::wal::FileDisk;

/// The tolerance for comparing the times of backups. Servers record them by their own clocks, in
/// whole seconds.
const TIME_TOLERANCE: Duration = Duration::from_secs(1);

/// Describes how much is left of a shard. `time` is the time, in nanoseconds, that its named
/// accounts have reached.
pub(super) fn describe(remains: &Remains, time: u64) -> String {
    let shard = remains.shard();
    let last = remains.last();
    let source = remains.source();
    if let Some(backup) = remains.followed_in.as_ref().filter(|_| !remains.is_complete) {
        let end = Stamp::last_of(time);
        let slots = match last {
            Slot::ZERO => "has no slot left".into(),
            _ => format!("reaches slot {last}, from {source}"),
        };
        return format!(
            "{shard}: {slots}; its named accounts continue with the followed events in {backup}, and end at {end}, \
             {}; later transactions are lost, and so are those of numbered accounts after that slot",
            end.to_rfc3339()
        );
    }
    if last == Slot::ZERO {
        return format!(
            "{shard}: nothing is left; if it had accounts, its acknowledged transactions since the split are lost; \
             name its directories or a backup, if there are any"
        );
    }
    if remains.is_complete {
        return format!("{shard}: complete up to slot {last}, from {source}");
    }
    let lost = match remains.remembered > last {
        true => format!("{} and any later ones are lost", slots(last.next(), remains.remembered)),
        false => "any later slots are lost".into(),
    };
    let mut text =
        format!("{shard}: reaches slot {last}, from {source}; {lost}, with their acknowledged transactions");
    if remains.known < last {
        let votes = slots(remains.known.next(), last);
        text += &format!("; for {votes} it has only votes, and clients may have received other outcomes");
    }
    if time > 0 {
        text += &format!("; its named accounts end at {}", Stamp::last_of(time));
    }
    text
}

/// Returns warnings about the slots of a shard that the recovery leaves out, or cannot verify.
pub(super) fn warnings(remains: &Remains) -> impl Iterator<Item = String> + '_ {
    let shard = remains.shard();
    let truncated = remains.truncation.as_ref().map(|(last, reason)| {
        format!(
            "cut back: {shard} {reason}, so it loses {}, with their acknowledged transactions",
            slots(remains.last().next(), *last)
        )
    });
    let differing = remains.differing.iter().map(move |other| {
        format!(
            "differs: {shard} continues from {}, and lacks the last slots of {other}; either votes were overruled, \
             or the shard has run again from an older copy, and loses acknowledged transactions",
            remains.source()
        )
    });
    let bridged = remains.first_bridged().map(|first| {
        format!(
            "bridged: {shard} takes {} from a log that cannot be compared with the backup; if its directories were \
             ever started from an older copy, leave them out",
            slots(first, remains.last())
        )
    });
    let absent = (!remains.is_complete && !remains.absent_members.is_empty()).then(|| {
        format!(
            "other servers: the servers of {shard} have changed, and {} may have later slots; name their directories \
             if they are left",
            joined(&remains.absent_members)
        )
    });
    absent.into_iter().chain(truncated).chain(differing).chain(bridged)
}

/// Describes what the recovery has done about splits that were unfinished or lost.
pub(super) fn splits(extensions: &[Extension], banks: &[Bank]) -> Vec<String> {
    let extended = extensions.iter().map(|Extension { shard, donor }| {
        format!("extended: {shard} takes the events that it lacks from the journal of {donor}")
    });
    let idle = (1..).zip(banks).filter(|(_, bank)| !bank.ledger().has_buckets());
    let idle = idle.map(|(number, _)| format!("not split: D{number} begins without accounts, because no source has a split into it; repeat `bank split`"));
    extended.chain(idle).collect()
}

/// Describes by how much each shard has prolonged its reservations. `events` are the events that
/// the recovery adds to each shard.
pub(super) fn prolongations(banks: &[Bank], events: &[Vec<u8>]) -> Vec<String> {
    let mut lines = Vec::new();
    for ((number, bank), events) in (1..).zip(banks).zip(events) {
        let Some(nanos) = JournalEvent::all(events).find_map(|event| event.details.prolonged) else {
            continue;
        };
        let Some(first_end) = bank.ledger().next_deadline() else { continue };
        let reservations = count(bank.ledger().open_reservations() as u64, "reservation");
        let time = whole_seconds(Duration::from_nanos(nanos));
        let first_end = Stamp::last_of(first_end).to_rfc3339();
        lines.push(format!(
            "prolonged: D{number} adds {time} to {reservations}; repeat lost POSTs before {first_end}"
        ));
    }
    lines
}

/// Returns a note about the last backup that the servers of `dirs` have recorded, if it is newer
/// than all `given` backups.
pub(super) fn newer_backup(dirs: &[PathBuf], given: &[GivenBackup]) -> Option<String> {
    let seconds = dirs
        .iter()
        .map(|dir| last_backup(&FileDisk::open_read_only(dir)))
        .max()
        .filter(|seconds| *seconds > 0)?;
    let last = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds))?;
    let is_given =
        given.iter().filter_map(|backup| backup.made_at).any(|made_at| made_at + TIME_TOLERANCE >= last);
    (!is_given).then(|| {
        let time = utc_time(last);
        format!("not given: the backup made at {time} may have more; name it among the directories")
    })
}
