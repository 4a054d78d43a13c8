//! Makes the shards of a stopped bank consistent with each other after some of them have lost
//! decided slots.
//!
//! `bank recover` and the simulator feed a [`Reconciliation`] the last state, the journal and the
//! log of each shard. `named` and `numbered` find the transactions that only some participants
//! have, and complete or undo them (R2 to R4). The result starts like a restored bank (R1). Before
//! all that, `relatives` makes sure that both the parent and the child of each split have its
//! *cut*, the event that moves the buckets (G10).

mod item;
mod named;
mod numbered;
mod relatives;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::bank::named::JournalEvent;
use crate::bank::numbered::commit_list::WithFingerprint;
use crate::bank::{self, Bank, NewBankError, StoppedShards, TxnStatus};
use crate::base::config::Topology;
use crate::base::types::{AccountId, ShardId, Value};
use crate::ledger::{Account, Stamp};

pub(crate) use item::{RecoveryItem, SETTLES, settling_advice};
pub(crate) use relatives::{Extension, Journals, extend, extend_in_memory};

/// The last surviving state of a shard.
pub(crate) struct Survivor {
    /// The state. Its last slots may be votes for values that were never decided.
    pub bank: Bank,
    /// Whether the state has every decided slot, as far as is known.
    pub is_complete: bool,
}

/// The result of a reconciliation: the shards of the new bank, in order.
pub(crate) struct Reconciled {
    pub banks: Vec<Bank>,
    /// The events to append to each journal.
    pub events: Vec<Vec<u8>>,
    pub are_complete: Vec<bool>,
    pub items: Vec<RecoveryItem>,
    /// The amount by which the sum of the numbered accounts is too high (B2). It is negative if
    /// money is missing.
    pub surplus: i128,
}

/// The reason why the shards cannot be made consistent. Another attempt without the last votes may
/// succeed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Irreconcilable {
    #[error("the accounts in {0} add up to {1} instead of 0, so these sources contradict each other")]
    Imbalance(String, i128),
    #[error("the state of {0} contradicts {1}, which another shard has committed")]
    Contradicted(ShardId, String),
    #[error("{0} has continued without its side of the transaction {1}, which another shard has committed")]
    Diverged(ShardId, Stamp),
    #[error("{0} would have a balance beyond 64 bits without its lost transactions")]
    Overflow(Account),
    /// The shard's journal is not a prefix of the donor's, or the shard's time is already later
    /// than `time`, the time of the donor's next event.
    #[error("{shard} has continued without a split that the journal of {donor} has")]
    Forked { shard: ShardId, donor: ShardId, time: u64 },
    #[error("the journal of {donor} continues that of {shard}, but does not fit its accounts")]
    Unreplayable { shard: ShardId, donor: ShardId },
    #[error(
        "the split into {0} contradicts another one, so a cluster has split again after it was started on old copies"
    )]
    RivalCuts(ShardId),
    #[error("no source has the split into {child}, which came before that into {later}")]
    LostCut { child: ShardId, later: ShardId },
    #[error("{0}")]
    Unreadable(String),
    #[error(transparent)]
    CannotBegin(#[from] NewBankError),
}

/// Collects the evidence for a recovery.
pub(crate) struct Reconciliation {
    topology: Topology,
    banks: Vec<Bank>,
    are_complete: Vec<bool>,
    named: named::NamedEvidence,
    numbered: numbered::NumberedEvidence,
}

impl Reconciliation {
    /// Starts a reconciliation. `survivors` are the shards in order, after [`extend`].
    pub(crate) fn new(topology: Topology, survivors: Vec<Survivor>) -> Reconciliation {
        let (banks, are_complete): (Vec<_>, _) =
            survivors.into_iter().map(|shard| (shard.bank, shard.is_complete)).unzip();
        let named = named::NamedEvidence::new(topology.placement().founding_map(), &banks);
        let numbered = numbered::NumberedEvidence::new(banks[0].account_map().clone());
        Reconciliation { topology, banks, are_complete, named, numbered }
    }

    /// Adds consecutive events of a shard's journal, and returns the shard's time after them. One
    /// side of a transaction stays in memory until the other sides are seen, so the caller should
    /// continue with the journal whose time is earliest.
    pub(crate) fn add_events(&mut self, shard: ShardId, events: &[u8]) -> u64 {
        let mut time = 0;
        for event in JournalEvent::all(events) {
            self.named.add(shard, &event);
            time = event.shard_time;
        }
        time
    }

    /// Adds consecutive slots of a shard's log, and the transactions that commit in them.
    pub(crate) fn add_slots(&mut self, shard: ShardId, values: &[Value], committed: &[WithFingerprint]) {
        self.numbered.add(&self.banks, shard, values, committed);
    }

    /// Whether a state, or a slot that was added, shows any use of numbered accounts.
    pub(crate) fn uses_numbered_accounts(&self) -> bool {
        self.numbered.has_commits || self.banks.iter().any(|bank| numbered::are_used(&self.topology, bank))
    }

    /// Creates the new bank at the Unix time `seconds`. The accounts in `difference_to` absorb any
    /// difference in the sum of the numbered accounts, one after the other.
    pub(crate) fn finish(
        self,
        seconds: u64,
        difference_to: &[AccountId],
    ) -> Result<Reconciled, Irreconcilable> {
        let Reconciliation { topology, mut banks, mut are_complete, named, numbered } = self;
        let opened = i128::from(topology.accounts) * i128::from(topology.initial_balance);
        let mut items = Vec::new();
        let changes = numbered.plan_changes(&banks, &mut items);
        let repairs = named.plan_repairs(&banks, &mut items)?;
        // A stale copy looks complete if no witness remembers more, so correct that for each shard
        // that has turned out to lack a transaction.
        for shard in repairs.lacking_shards().chain(items.iter().filter_map(RecoveryItem::lacking_shard)) {
            are_complete[shard.index()] = false;
        }
        let repair = |shards: &mut StoppedShards<'_>| -> Result<i128, Irreconcilable> {
            shards.align();
            repairs.reopen_and_commit_locks(shards, &mut items);
            changes.end_locks(shards);
            items.extend(aborted_for_lost_votes(&are_complete, shards.banks()));
            shards.finish_in_doubt();
            repairs.add_lost_sides(shards, &mut items)?;
            changes.apply(shards, &mut items);
            let mut surplus = shards.banks().iter().map(|bank| bank.total() as i128).sum::<i128>() - opened;
            for account in difference_to {
                let change = shards.change_balance(*account, -surplus);
                if change != 0 {
                    items.push(RecoveryItem::Absorbs(*account, change));
                }
                surplus += change;
            }
            Ok(surplus)
        };
        let (events, surplus) = bank::begin_recovered(&mut banks, seconds, repair)?;
        let surplus = surplus?;
        check_currencies(&banks)?;
        Ok(Reconciled { banks, events, are_complete, items, surplus })
    }

    /// Adds the missing sides of named accounts, for a restore. The numbered accounts must be
    /// consistent already. The shards are not a new bank yet, and count as settled as before.
    pub(crate) fn add_missing_sides(self) -> Result<Reconciled, Irreconcilable> {
        let Reconciliation { mut banks, are_complete, named, .. } = self;
        let settled = Vec::from_iter(banks.iter().map(|bank| bank.ledger().all_settled()));
        let mut items = Vec::new();
        let repairs = named.plan_repairs(&banks, &mut items)?;

        let mut events = vec![Vec::new(); banks.len()];
        let mut shards = StoppedShards::new(&mut banks, &mut events);
        shards.align();
        repairs.reopen_and_commit_locks(&mut shards, &mut items);
        shards.finish_in_doubt();
        repairs.add_lost_sides(&mut shards, &mut items)?;

        for (bank, settled) in banks.iter_mut().zip(settled) {
            bank.set_unchanged_until(settled, settled);
        }
        Ok(Reconciled { banks, events, are_complete, items, surplus: 0 })
    }
}

fn check_currencies(banks: &[Bank]) -> Result<(), Irreconcilable> {
    let mut sums = BTreeMap::<&str, i128>::new();
    for (currency, sum) in banks.iter().flat_map(|bank| bank.ledger().sums()) {
        *sums.entry(currency).or_default() += sum;
    }
    let wrong = sums.into_iter().find(|(_, sum)| *sum != 0);
    wrong.map_or(Ok(()), |(currency, sum)| Err(Irreconcilable::Imbalance(currency.into(), sum)))
}

/// Returns the transactions in doubt that abort only because the votes of incomplete shards are
/// missing.
fn aborted_for_lost_votes(are_complete: &[bool], banks: &[Bank]) -> Vec<RecoveryItem> {
    let mut items = Vec::new();
    let mut seen = BTreeSet::new();
    for (id, lock) in banks.iter().flat_map(|bank| bank.locks().iter()).filter(|(id, _)| seen.insert(*id)) {
        let status = |shard: &ShardId| banks.get(shard.index())?.sessions().status(id);
        let silent: Vec<_> = lock
            .participants()
            .iter()
            .filter(|shard| !matches!(status(shard), Some(TxnStatus::Yes | TxnStatus::YesCommitted)))
            .collect();
        let may_have_lost = |shard: &&ShardId| {
            are_complete.get(shard.index()) == Some(&false)
                && matches!(status(shard), None | Some(TxnStatus::Expired))
        };
        if let Some(first) = silent.first()
            && silent.iter().all(may_have_lost)
        {
            let text = lock.ledger().map_or_else(
                || item::describe(id, lock.transfers()),
                |lock| lock.entry().to_request().to_string(),
            );
            items.push(RecoveryItem::Aborted(**first, text));
        }
    }
    items
}
