//! The log of one shard, and the states to which it leads.

use std::path::PathBuf;
use std::rc::Rc;

use super::base::{Base, Lineage};
use super::growth::Stage;
use super::slots;
use super::values::Values;
use crate::bank::command::{self, Command, SplitStep};
use crate::bank::named::Anchor;
use crate::bank::numbered::transaction::validate;
use crate::bank::{Bank, Effects};
use crate::base::config::Topology;
use crate::base::exit::CommandError;
use crate::base::types::{ShardId, Slot, TxnId, Value};
use crate::operate::backup::logged_events::LoggedEvents;
use crate::operate::backup::spool::{CHUNK_BYTES, Spool, Spooled};
use crate::shard::Piece;

pub(super) type State = (Bank, Trace);

/// Another participant of a transaction that committed in a slot.
type Across = (ShardId, Slot, TxnId);

/// What has happened between the base of a log and one of its states.
#[derive(Default, Debug)]
pub(super) struct Trace {
    /// The transactions across shards, of which `across` has the latest.
    earlier_across: Vec<Spooled<Vec<Across>>>,
    across: Vec<Across>,
    /// The slots in which a split has advanced.
    pub stages: Vec<(Slot, Stage)>,
    pub events: LoggedEvents,
    /// The last slot that is known as decided, and the end of the journal there.
    pub decided: (Slot, Anchor),
}

impl Trace {
    /// The first slot that has committed a transaction which another participant lacks.
    pub(super) fn first_commit(
        &self,
        lacks: impl Fn(&ShardId, TxnId) -> bool,
    ) -> Result<Option<Slot>, CommandError> {
        let find =
            |all: &[Across]| all.iter().find(|(other, _, id)| lacks(other, *id)).map(|(_, slot, _)| *slot);
        for chunk in &self.earlier_across {
            if let Some(slot) = find(&chunk.read()?) {
                return Ok(Some(slot));
            }
        }
        Ok(find(&self.across))
    }
}

/// The decided values of one shard since its snapshot.
#[derive(Debug)]
pub(super) struct ShardLog {
    pub shard: ShardId,
    pub base: Rc<Base>,
    /// The values of the slots after the snapshot.
    pub values: Values,
    /// The last slot that a disk knows as decided. The values of later ones are votes.
    pub known: Slot,
    /// Why the values end too early, if damage is the cause.
    pub lost: Option<String>,
    /// The last slot that a witness remembers as decided (W4).
    pub remembered: Slot,
    /// Why the shard cannot be read, if this empty log stands in for that of an added one (G12).
    pub unread: Option<String>,
    /// The directory for temporary files.
    pub scratch: Option<PathBuf>,
}

impl ShardLog {
    /// A log without values behind its snapshot.
    pub(super) fn of(shard: ShardId, base: Bank, known: Slot) -> ShardLog {
        ShardLog::new(shard, Base::new(base).into(), known)
    }

    pub(super) fn new(shard: ShardId, base: Rc<Base>, known: Slot) -> ShardLog {
        ShardLog {
            shard,
            base,
            values: Values::default(),
            known,
            lost: None,
            remembered: Slot::ZERO,
            unread: None,
            scratch: None,
        }
    }

    /// Says so if the log ends before a decided slot, and damage is not the cause.
    pub(super) fn behind(&self, decided: Slot) -> Option<String> {
        (self.lost.is_none() && self.last() < decided).then(|| {
            let shard = self.shard;
let lacking = slots(self.last().next(), decided);
            format!("{shard}: a copy lacks {lacking}, which other servers remember; its directories are from the past")
        })
    }

    pub(super) fn last(&self) -> Slot {
        Slot(self.base.applied().0 + self.values.len() as u64)
    }

    pub(super) fn behind_base(
        &self,
        upto: Slot,
    ) -> impl Iterator<Item = Result<(Slot, Value), CommandError>> + '_ {
        let slots = (self.base.applied().0 + 1..=upto.0).map(Slot);
        slots.zip(self.values.iter()).map(|(slot, value)| Ok((slot, value?)))
    }

    /// The state after `slot`, and what has led to it.
    ///
    /// # Errors
    ///
    /// The log needs a later release, or a temporary file has failed.
    pub(super) fn at(&self, topology: &Topology, slot: Slot) -> Result<State, CommandError> {
        let mut bank = self.base.load()?;
        let mut spool = Spool::new(self.scratch.as_deref());
        let mut trace = Trace { decided: self.base.decided, ..Trace::default() };
        if bank.applied() <= self.known {
            trace.decided = (bank.applied(), bank.ledger().head());
        }
        let mut effects = Effects::default();
        for entry in self.behind_base(slot) {
            let (slot, value) = entry?;
            let start = bank.ledger().head();
            let stage = Stage::of(&bank);
            bank.apply(slot, &value, &mut effects);
            if let Some(newer_rules) = &effects.newer_rules {
                return Err(CommandError::failure(newer_rules).about(self.shard));
            }
            for committed in effects.committed(slot, &value) {
                if let Ok((from, to)) = validate(topology, &committed.transfer)
                    && from != to
                {
                    let other = if from == self.shard { to } else { from };
                    trace.across.push((other, slot, committed.id));
                }
            }
            // The transfers that concern this shard do not name all participants of a payroll.
            // Transactions of named accounts are in this list, too.
            for (id, participants) in &effects.tally.transactions {
                let others = participants.iter().filter(|shard| **shard != self.shard);
                trace.across.extend(others.map(|shard| (*shard, slot, *id)));
            }
            if size_of_val(&trace.across[..]) >= CHUNK_BYTES {
                trace.earlier_across.push(spool.put(std::mem::take(&mut trace.across))?);
            }
            trace.stages.extend(Some((slot, Stage::of(&bank))).filter(|(_, now)| *now != stage));
            let end = bank.ledger().head();
            if end != start {
                trace.events.push(
                    Piece { start, end, bytes: Value::from_slice(effects.events.bytes()) },
                    &mut spool,
                )?;
            }
            if slot <= self.known {
                trace.decided = (slot, end);
            }
        }
        Ok((bank, trace))
    }

    /// The lineage of the state after a slot.
    pub(super) fn lineage(&self, slot: Slot) -> Result<Lineage, CommandError> {
        self.behind_base(slot).try_fold(self.base.lineage, |lineage, entry| {
            Ok(Lineage { hash: lineage.hash.after(&entry?.1), ..lineage })
        })
    }

    /// The number of clusters that the last state counts (G2).
    pub(super) fn counted_clusters(&self) -> Result<u16, CommandError> {
        self.values.iter().try_fold(self.base.counted_clusters, |counted, value| {
            Ok(command::blocks(&value?.0).fold(counted, |counted, block| match block {
                Ok(Command::Split { step: SplitStep::Count(clusters), .. }) => counted.max(clusters),
                _ => counted,
            }))
        })
    }

    /// The first slot, up to `upto`, that holds a matching command.
    pub(super) fn find(
        &self,
        upto: Slot,
        found: impl Fn(&Command<'_>) -> bool,
    ) -> Result<Option<Slot>, CommandError> {
        for entry in self.behind_base(upto) {
            let (slot, value) = entry?;
            if command::blocks(&value.0).flatten().any(|command| found(&command)) {
                return Ok(Some(slot));
            }
        }
        Ok(None)
    }
}
