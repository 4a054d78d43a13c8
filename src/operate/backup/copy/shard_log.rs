//! The log of one shard, and the states that result from replaying it.

use std::path::PathBuf;
use std::rc::Rc;

use super::base::{Base, StateLineage};
use super::growth::GrowthStage;
use super::slots;
use super::values::Values;
use crate::bank::command::{self, Command, SplitStep};
use crate::bank::named::Anchor;
use crate::bank::numbered::transaction::validate;
use crate::bank::{Bank, SlotEffects};
use crate::base::types::{ShardId, Slot, TxnId, Value};
use crate::operate::backup::logged_events::LoggedEvents;
use crate::operate::backup::spool::{CHUNK_BYTES, Spool, Spooled};
use crate::shard::EventChunk;
use crate::terminal::exit::CommandError;

pub(super) type ReplayedState = (Bank, ReplayTrace);

/// A cross-shard commit: (another participant, the slot of the commit in this log, the
/// transaction).
type CrossShardCommit = (ShardId, Slot, TxnId);

/// The facts that are collected while a log is replayed from its base to some slot.
#[derive(Default, Debug)]
pub(super) struct ReplayTrace {
    /// The earlier cross-shard commits, in spooled chunks. `across` has the latest ones.
    earlier_across: Vec<Spooled<Vec<CrossShardCommit>>>,
    across: Vec<CrossShardCommit>,
    /// The slots in which a split advanced, each with the resulting stage.
    pub stages: Vec<(Slot, GrowthStage)>,
    pub events: LoggedEvents,
    /// The last slot that is known to be decided, and the end of the journal at that slot.
    pub decided: (Slot, Anchor),
}

impl ReplayTrace {
    /// Returns the first slot that commits a transaction which another participant lacks, according
    /// to `lacks`.
    pub(super) fn first_commit(
        &self,
        lacks: impl Fn(&ShardId, TxnId) -> bool,
    ) -> Result<Option<Slot>, CommandError> {
        let find = |all: &[CrossShardCommit]| {
            all.iter().find(|(other, _, id)| lacks(other, *id)).map(|(_, slot, _)| *slot)
        };
        for chunk in &self.earlier_across {
            if let Some(slot) = find(&chunk.read()?) {
                return Ok(Some(slot));
            }
        }
        Ok(find(&self.across))
    }
}

/// The log of one shard after its *base*, a snapshot or the state in a backup, as assembled from
/// the disks of its cluster.
#[derive(Debug)]
pub(super) struct AssembledLog {
    pub shard: ShardId,
    pub base: Rc<Base>,
    /// The values of the slots after the base.
    pub values: Values,
    /// The last slot that a disk knows to be decided. The values of later slots are only votes.
    pub known: Slot,
    /// A description of the damage, if that is why the values end too early.
    pub lost: Option<String>,
    /// The last slot that a witness remembers as decided (W4).
    pub remembered: Slot,
    /// The error with which reading an added shard failed, if this empty log is a placeholder for
    /// it (G12).
    pub read_error: Option<String>,
    /// The directory for temporary files.
    pub scratch: Option<PathBuf>,
}

impl AssembledLog {
    /// Creates a log that has no values after its base.
    pub(super) fn of(shard: ShardId, base: Bank, known: Slot) -> AssembledLog {
        AssembledLog::new(shard, Base::new(base).into(), known)
    }

    pub(super) fn new(shard: ShardId, base: Rc<Base>, known: Slot) -> AssembledLog {
        AssembledLog {
            shard,
            base,
            values: Values::default(),
            known,
            lost: None,
            remembered: Slot::ZERO,
            read_error: None,
            scratch: None,
        }
    }

    /// Describes the missing slots if the log ends before the slot `decided`, and damage is not the
    /// cause.
    pub(super) fn describe_staleness(&self, decided: Slot) -> Option<String> {
        (self.lost.is_none() && self.last() < decided).then(|| {
            let shard = self.shard;
            let lacking = slots(self.last().next(), decided);
            format!(
                "{shard}: a copy lacks {lacking}, which other servers remember; its directories are stale"
            )
        })
    }

    pub(super) fn last(&self) -> Slot {
        Slot(self.base.applied().0 + self.values.len() as u64)
    }

    /// Returns the slots after the base, up to and including `upto`, with their values.
    pub(super) fn after_base(
        &self,
        upto: Slot,
    ) -> impl Iterator<Item = Result<(Slot, Value), CommandError>> + '_ {
        let slots = (self.base.applied().0 + 1..=upto.0).map(Slot);
        slots.zip(self.values.iter()).map(|(slot, value)| Ok((slot, value?)))
    }

    /// Replays the log up to and including `slot`. Returns the state, and the facts collected on
    /// the way.
    ///
    /// # Errors
    ///
    /// The log needs a later release, or a temporary file cannot be read or written.
    pub(super) fn at(&self, slot: Slot) -> Result<ReplayedState, CommandError> {
        let mut bank = self.base.load()?;
        let mut spool = Spool::new(self.scratch.as_deref());
        let mut trace = ReplayTrace { decided: self.base.decided, ..ReplayTrace::default() };
        if bank.applied() <= self.known {
            trace.decided = (bank.applied(), bank.ledger().head());
        }
        let mut effects = SlotEffects::default();
        for entry in self.after_base(slot) {
            let (slot, value) = entry?;
            let start = bank.ledger().head();
            let stage = GrowthStage::of(&bank);
            bank.apply(slot, &value, &mut effects);
            if let Some(newer_rules) = &effects.newer_rules {
                return Err(CommandError::failure(newer_rules).about(self.shard));
            }
            for committed in effects.committed(slot, &value) {
                if let Ok((from, to)) = validate(bank.account_map(), &committed.transfer)
                    && from != to
                {
                    let other = if from == self.shard { to } else { from };
                    trace.across.push((other, slot, committed.id));
                }
            }
            // The transfers that concern this shard need not reveal all participants of a
            // transaction with many transfers, such as a payroll. This list has all of them, and
            // also covers transactions of named accounts.
            for (id, participants) in effects.tally.general_commits() {
                let others = participants.iter().filter(|shard| **shard != self.shard);
                trace.across.extend(others.map(|shard| (*shard, slot, id)));
            }
            if size_of_val(&trace.across[..]) >= CHUNK_BYTES {
                trace.earlier_across.push(spool.put(std::mem::take(&mut trace.across))?);
            }
            let new_stage = GrowthStage::of(&bank);
            if new_stage != stage {
                trace.stages.push((slot, new_stage));
            }
            let end = bank.ledger().head();
            if end != start {
                trace.events.push(
                    EventChunk { start, end, bytes: Value::from_slice(effects.events.bytes()) },
                    &mut spool,
                )?;
            }
            if slot <= self.known {
                trace.decided = (slot, end);
            }
        }
        Ok((bank, trace))
    }

    /// Returns the lineage of the state after `slot`.
    pub(super) fn lineage(&self, slot: Slot) -> Result<StateLineage, CommandError> {
        self.after_base(slot).try_fold(self.base.lineage, |lineage, entry| {
            Ok(StateLineage { hash: lineage.hash.after(&entry?.1), ..lineage })
        })
    }

    /// Returns the number of clusters that have joined according to the last state (G2).
    pub(super) fn counted_clusters(&self) -> Result<u16, CommandError> {
        let mut counted = self.base.counted_clusters;
        for value in self.values.iter() {
            counted = command::blocks(&value?.0).fold(counted, |counted, block| match block {
                Ok(Command::Split { step: SplitStep::Count(clusters), .. }) => counted.max(clusters),
                _ => counted,
            });
        }
        Ok(counted)
    }

    /// Returns the first slot, up to `upto`, that holds a command for which `found` is true.
    pub(super) fn find(
        &self,
        upto: Slot,
        found: impl Fn(&Command<'_>) -> bool,
    ) -> Result<Option<Slot>, CommandError> {
        for entry in self.after_base(upto) {
            let (slot, value) = entry?;
            if command::blocks(&value.0).flatten().any(|command| found(&command)) {
                return Ok(Some(slot));
            }
        }
        Ok(None)
    }
}
