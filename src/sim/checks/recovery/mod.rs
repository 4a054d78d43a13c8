//! Checks the recovery from lost disks (R1 to R5).
//!
//! During a run, this module takes *samples* at random times: how many slots each shard has
//! decided, and the log of one of its servers. At the end, it picks some samples as the time of a
//! disaster. Some shards keep only the log that one server had then or earlier, and the module
//! calls the functions of `bank recover` on these logs. `named`, `numbered` and `splits` compare
//! the result with what really happened.

mod named;
mod numbered;
mod splits;

use crate::bank::numbered::commit_list::WithFingerprint;
use crate::bank::{Bank, SlotEffects};
use crate::base::types::{NodeId, ShardId, Slot, Value};
use crate::operate::reconcile::{
    Irreconcilable, Reconciled, Reconciliation, RecoveryItem, Survivor, extend_in_memory,
};
use crate::sim::checks::bounds;
use crate::sim::coverage::Seen;
use crate::sim::workload::SplitMix64;
use crate::sim::world::World;

/// The number of recoveries at the end of a run.
const RECOVERIES: usize = 3;
/// The clock of the machine that recovers, in seconds since 1970.
const SECONDS: u64 = 1_798_770_000;

/// The log that survives a disaster: that of one server, or the intact log of a cluster.
#[derive(Clone, Default)]
struct SurvivingLog {
    /// The number of decided slots.
    decided: usize,
    /// The values that the server has accepted for the slots after the decided ones.
    votes: Vec<Value>,
    is_intact: bool,
}

/// The result of applying a [`SurvivingLog`].
struct ReplayedShard {
    bank: Bank,
    values: Vec<Value>,
    committed: Vec<WithFingerprint>,
    journal: Vec<u8>,
}

/// The samples of a run, from which disasters are simulated at its end.
pub(crate) struct Disasters {
    /// A separate generator, so that sampling does not change the run.
    rng: SplitMix64,
    /// For each sample and shard: the number of decided slots, and the log of one server.
    samples: Vec<Vec<(usize, SurvivingLog)>>,
}

impl Disasters {
    pub(crate) fn new(seed: u64) -> Disasters {
        Disasters { rng: SplitMix64::new(seed ^ 0xd15a), samples: Vec::new() }
    }

    pub(crate) fn take_sample(&mut self, world: &World) {
        if !self.rng.one_in(4) {
            return;
        }
        let roster = world.roster();
        let mut sample = Vec::new();
        for shard in roster.shards() {
            let server = roster.members_of(shard).nth(self.rng.below(roster.size_of(shard) as u64) as usize);
            let log = server.and_then(|server| log_of(world, server)).unwrap_or_default();
            sample.push((world.checker.values(shard).len(), log));
        }
        self.samples.push(sample);
    }

    pub(crate) fn check(&mut self, world: &mut World) {
        if self.samples.is_empty() {
            return;
        }
        for _ in 0..RECOVERIES {
            let stop = self.rng.below(self.samples.len() as u64) as usize;
            let of_shard = |index: usize| {
                let lag = [1, 5, stop + 1][self.rng.below(3) as usize].min(stop + 1);
                match self.rng.one_in(2) {
                    true => SurvivingLog {
                        decided: self.samples[stop][index].0,
                        votes: Vec::new(),
                        is_intact: true,
                    },
                    false => self.samples[stop - self.rng.below(lag as u64) as usize][index].1.clone(),
                }
            };
            let logs: Vec<SurvivingLog> = (0..self.samples[stop].len()).map(of_shard).collect();
            check_recovery(world, &logs);
        }
    }
}

fn log_of(world: &World, server: NodeId) -> Option<SurvivingLog> {
    let shard = &world.servers[&server].running.as_ref()?.shard;
    let decided = shard.replica().decided().min(world.checker.decided(shard.shard()));
    let votes = (decided.0 + 1..).map_while(|slot| Some(shard.replica().entry(Slot(slot))?.1.clone()));
    Some(SurvivingLog { decided: decided.0 as usize, votes: votes.collect(), is_intact: false })
}

fn replay(world: &World, shard: ShardId, log: &SurvivingLog) -> ReplayedShard {
    let values = [&world.checker.values(shard)[..log.decided], &log.votes].concat();
    let mut bank = Bank::new(world.options.topology, shard).with_limits(&world.options.limits);
    let mut effects = SlotEffects::default();
    let mut committed = Vec::new();
    let mut journal = Vec::new();
    for (slot, value) in (1..).map(Slot).zip(&values) {
        bank.apply(slot, value, &mut effects);
        committed.extend(effects.committed_with_fingerprints(slot, value));
        journal.extend_from_slice(effects.events.bytes());
    }
    ReplayedShard { bank, values, committed, journal }
}

/// Reconciles the shards as `bank recover` does. Replaces the journals in `shards` by those that
/// the recovered bank continues (G10).
fn reconcile(
    world: &World,
    logs: &[SurvivingLog],
    shards: &mut [ReplayedShard],
) -> Result<Reconciled, Irreconcilable> {
    let survivor = |(log, shard): (&SurvivingLog, &ReplayedShard)| Survivor {
        bank: shard.bank.clone(),
        is_complete: log.is_intact,
    };
    let mut survivors: Vec<Survivor> = logs.iter().zip(&*shards).map(survivor).collect();
    let mut journals: Vec<Vec<u8>> = shards.iter().map(|shard| shard.journal.clone()).collect();
    extend_in_memory(&mut survivors, &mut journals)?;
    let mut reconciliation = Reconciliation::new(world.options.topology, survivors);
    for ((id, shard), journal) in (1..).map(ShardId).zip(shards).zip(journals) {
        shard.journal = journal;
        reconciliation.add_slots(id, &shard.values, &shard.committed);
        reconciliation.add_events(id, &shard.journal);
    }
    reconciliation.finish(SECONDS, &[])
}

fn check_recovery(world: &mut World, logs: &[SurvivingLog]) {
    let by_shard = || (1..).map(ShardId).zip(logs);
    world.note(|| {
        let ends = by_shard()
            .map(|(shard, log)| format!("{shard} at {} with {} votes", log.decided, log.votes.len()));
        format!("a recovery begins with {}", ends.collect::<Vec<_>>().join(", "))
    });
    let mut shards: Vec<ReplayedShard> = by_shard().map(|(shard, log)| replay(world, shard, log)).collect();
    let is_overruled =
        by_shard().any(|(shard, log)| !world.checker.values(shard)[log.decided..].starts_with(&log.votes));
    world.coverage.see_if(is_overruled, Seen::RecoveryKeptLosingVote);
    let recovered = match reconcile(world, logs, &mut shards) {
        Ok(recovered) => recovered,
        Err(Irreconcilable::Overflow(_)) => return,
        Err(Irreconcilable::LostCut { child, .. })
            if splits::joined_map(world, &shards).cut_for(child).is_none() =>
        {
            return;
        }
        Err(_) if is_overruled => {
            let decided: Vec<SurvivingLog> =
                logs.iter().map(|log| SurvivingLog { votes: Vec::new(), ..*log }).collect();
            return check_recovery(world, &decided);
        }
        Err(e) => panic!("R2: decided slots cannot be recovered: {e}"),
    };
    for item in &recovered.items {
        world.note(|| item.to_string());
        world.coverage.see_if(matches!(item, RecoveryItem::Completed(..)), Seen::RecoveryAddedSide);
        world.coverage.see_if(matches!(item, RecoveryItem::Undone { .. }), Seen::RecoveryUndid);
        world.coverage.see_if(matches!(item, RecoveryItem::Opened(_)), Seen::RecoveryReopenedAccount);
    }
    let is_lossless = logs.iter().all(|log| log.is_intact);
    assert!(!is_lossless || recovered.items.is_empty(), "R1: nothing is lost, but {:?}", recovered.items);
    if !is_overruled {
        numbered::check(world, &shards, &recovered);
    }
    let earliest_end = (SECONDS + bounds::RESERVATION_GRACE.as_secs()) * 1_000_000_000;
    for end in recovered.banks.iter().filter_map(|bank| bank.ledger().next_deadline()) {
        assert!(end >= earliest_end, "R5: a reservation ends before its POST can be repeated");
    }
    splits::check(world, &shards, &recovered.banks);
    named::check(world, &shards, recovered, is_overruled);
}
