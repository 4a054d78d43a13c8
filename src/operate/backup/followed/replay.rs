//! Gives the state of a shard the named accounts of another moment, by replaying a journal (J14).
//!
//! [`catch_up`] goes forwards, from the state to the end of the followed events. [`rewind`] starts
//! from an empty ledger, and keeps the events up to a stamp.

use super::Followed;
use crate::bank::Bank;
use crate::bank::named::{Anchor, JournalEvent};
use crate::base::config::BucketMap;
use crate::base::config::limits::JOURNAL_FILE_BYTES;
use crate::base::types::ShardId;
use crate::ledger::Stamp;
use crate::operate::backup::journal::VerifiedJournal;
use crate::terminal::exit::CommandError;

const REPLAYING: &str = "replaying a journal";

/// How the followed events of a shard relate to the journal of one of its states.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Standing {
    /// The state has all of them.
    Contained,
    /// They continue the state's journal.
    Ahead,
    /// They continue only the decided part of that journal. The state ends with votes that a new
    /// leader has overruled.
    Overruling,
}

impl Followed {
    /// Compares the followed events of `shard` with `journal`, and replaces it if they are ahead.
    /// `decided` returns the end of the part of `journal` that depends on no undecided vote.
    ///
    /// # Errors
    ///
    /// The followed events are damaged, or belong to another history of the shard.
    pub(crate) fn extend_journal(
        &self,
        shard: ShardId,
        journal: &mut VerifiedJournal,
        decided: impl FnOnce() -> Result<Anchor, CommandError>,
    ) -> Result<Standing, CommandError> {
        let Some(end) = self.progress.shard(shard).map(|followed| followed.end) else {
            return Ok(Standing::Contained);
        };
        if journal.continues(end)? {
            return Ok(Standing::Contained);
        }

        let mut followed = self.journal(shard)?.expect("the shard has an end");
        let standing = if followed.continues(journal.head())? {
            Standing::Ahead
        } else if followed.continues(decided()?)? {
            Standing::Overruling
        } else {
            return Err(CommandError::failure(format!(
                "{shard}: the events in {} belong to another history of this shard, so it has run again from an \
                 older copy; choose one of the two histories, and leave out the other source, whose transactions \
                 are then lost",
                super::directory(&self.backup).display()
            )));
        };
        *journal = followed;
        Ok(standing)
    }

    /// The time up to which the followed events of `shard` are complete, if it has any.
    pub(in crate::operate::backup) fn settled(&self, shard: ShardId) -> Option<u64> {
        self.progress.shard(shard).map(|followed| followed.settled)
    }

    /// The highest level that a followed shard has reached.
    pub(in crate::operate::backup) fn level(&self) -> u32 {
        self.progress.level()
    }
}

/// Brings `bank`, the state of `shard`, up to the end of `journal`, which
/// [`Followed::extend_journal`] has left with `standing`. `map` has the cuts of all earlier shards.
pub(crate) fn catch_up(
    followed: &Followed,
    shard: ShardId,
    bank: &mut Bank,
    journal: &mut VerifiedJournal,
    standing: Standing,
    map: &BucketMap,
) -> Result<(), CommandError> {
    let Some(settled) = followed.settled(shard) else { return Ok(()) };

    // A child starts again, because its copy may end within an event, or belong to a cluster that
    // was founded again.
    let starts_again = standing == Standing::Overruling || !bank.ledger().has_buckets();
    if standing == Standing::Contained && !starts_again && settled <= bank.ledger().all_settled() {
        return Ok(());
    }
    if starts_again {
        bank.clear_ledger();
    }
    bank.raise_level(followed.level());

    let from = bank.ledger().head().position;
    journal.read_after(from, REPLAYING, |events| apply(shard, bank, events, map))?;
    bank.settle_until(settled);
    Ok(())
}

/// The result of [`rewind`].
pub(in crate::operate::backup) struct Rewound {
    /// The events that follow the truncated journal. They came after events that are dropped.
    pub late_events: Vec<u8>,
    /// The time up to which no earlier history of the bank has had other events.
    pub unchanged_until: u64,
    /// The time that the shard had reached at the end of the journal.
    pub latest: u64,
    /// The stamps of the entries on either side of the moment.
    pub last_kept: Option<Stamp>,
    pub first_dropped: Option<Stamp>,
}

/// Gives `bank`, the state of `shard`, the ledger that results from the events of `journal` up to
/// the stamp `until`. Truncates `journal` before its first later event. `map` has the cuts that all
/// earlier shards have kept.
pub(in crate::operate::backup) fn rewind(
    shard: ShardId,
    bank: &mut Bank,
    journal: &mut VerifiedJournal,
    until: Stamp,
    map: &BucketMap,
) -> Result<Rewound, CommandError> {
    let mut rewound = Rewound {
        late_events: Vec::new(),
        unchanged_until: until.nanos(),
        latest: bank.ledger().time(),
        last_kept: None,
        first_dropped: None,
    };
    bank.clear_ledger();

    // A child whose cut is dropped keeps nothing, but its stamps must not be issued again.
    let has_buckets = !map.buckets(shard).is_empty();
    let mut kept = (!has_buckets).then(Anchor::default);
    journal.read_after(0, REPLAYING, |events| {
        let mut prefix = 0;
        let mut length = 0;
        for event in JournalEvent::all(events) {
            length += event.bytes.len();
            rewound.latest = rewound.latest.max(event.shard_time);

            if event.stamp <= until && event.entry.is_some() {
                rewound.last_kept = rewound.last_kept.max(Some(event.stamp));
            } else if event.entry.is_some() {
                rewound.first_dropped = Some(event.stamp.min(rewound.first_dropped.unwrap_or(Stamp::MAX)));
            }

            if event.stamp > until {
                if kept.is_none() {
                    apply(shard, bank, &events[..std::mem::take(&mut prefix)], map)?;
                    kept = Some(bank.ledger().head());
                }
                // J5: a reader may not have seen this restore, and still have what it discarded.
                let discarded_after = event.details.backup.unwrap_or(u64::MAX);
                let before = event.stamp.nanos().saturating_sub(1);
                rewound.unchanged_until = rewound.unchanged_until.min(before).min(discarded_after);
            } else if kept.is_none() {
                prefix = length;
            } else if has_buckets {
                let rebased = bank.ledger().rebase(&event).ok_or_else(|| unreplayable(shard))?;
                apply(shard, bank, &rebased, map)?;
                rewound.late_events.extend_from_slice(&rebased);
            }
        }

        if length < events.len() {
            return Err(unreplayable(shard));
        }
        apply(shard, bank, &events[..prefix], map)
    })?;

    if let Some(kept) = kept {
        journal.truncate(kept);
    }
    Ok(rewound)
}

/// Applies whole events that continue the journal of `bank`.
fn apply(shard: ShardId, bank: &mut Bank, mut events: &[u8], map: &BucketMap) -> Result<(), CommandError> {
    let bucket = map.buckets(shard).first;
    while let Some(batch) =
        events.split_off(..JournalEvent::length_through_cut(events)).filter(|batch| !batch.is_empty())
    {
        // J3: the new servers index their whole journals, so the state needs only the keys of the
        // last file.
        let end = bank.ledger().head().position + batch.len() as u64;
        let applied = bank.apply_lost_events(batch, bucket, end - end % JOURNAL_FILE_BYTES);
        if applied.is_err() || bank.ledger().head().position != end {
            return Err(unreplayable(shard));
        }
    }
    Ok(())
}

fn unreplayable(shard: ShardId) -> CommandError {
    CommandError::failure(format!(
        "{shard}: the events of its journal do not fit its accounts; use the release that the bank's servers ran, \
         or another copy"
    ))
}
