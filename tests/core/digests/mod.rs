//! Logs that the simulator once made must keep their meaning: the same digest, results and history
//! after every slot, and the same images (P4). Servers of different releases apply one log side by
//! side, and stop if they disagree.
//!
//! The logs are stored in `tests/digests`, so a change of the coordinator or of the simulator
//! does not change them. A stored log is never recorded again to make a test pass. A new kind of
//! block or a new level needs more logs:
//!
//! ```sh
//! RECORD_SEEDS="$(seq 0 499)" cargo test --profile long --features full --test core digests::
//! ```
//!
//! This runs the seeds, and stores the smallest of their logs that have situations which no stored
//! log has.
//!
//! The logs are also a source of valid blocks, which one test damages before a bank applies them.

mod damage;
mod log;
mod situations;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use shardpaxosbank::config::rules::HIGHEST_LEVEL;
use shardpaxosbank::config::{Locks, Rules};
use shardpaxosbank::internal::bank::{KeyAnswer, SlotEffects, TxnStatus};
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::ledger::Cause;
use shardpaxosbank::types::Reason;

use self::damage::apply_damaged;
use self::log::{Hashes, Log};
use self::situations::{KINDS, Situation, kind, situations};

/// The stored logs, including those that `RECORD_SEEDS` adds.
static LOGS: LazyLock<Vec<Log>> = LazyLock::new(|| {
    if let Ok(seeds) = std::env::var("RECORD_SEEDS") {
        record(seeds.split_whitespace().map(|seed| seed.parse().expect("a seed is a number")));
    }
    let logs = Log::stored();
    assert!(!logs.is_empty(), "the stored logs were not found");
    logs
});

/// Stores logs of these seeds as long as they add situations, the most per byte first.
fn record(seeds: impl Iterator<Item = u64>) {
    let mut known: BTreeSet<Situation> = Log::stored().iter().flat_map(situations).collect();
    let candidates: Vec<_> = seeds.flat_map(Log::simulate).map(|log| (situations(&log), log)).collect();
    loop {
        let gains = candidates.iter().map(|(all, log)| (all.difference(&known).count(), all, log));
        let useful = gains.filter(|(new, ..)| *new > 0);
        let Some((_, all, log)) = useful.min_by_key(|(new, _, log)| log.bytes() / new) else { return };
        known.extend(all);
        log.store();
    }
}

#[cfg_attr(feature = "full", test)]
fn stored_logs_give_the_same_digests_results_and_images() {
    replay(LOGS.iter());
}

#[test]
fn every_eighth_stored_log_gives_the_same_digests_results_and_images() {
    replay(LOGS.iter().step_by(8));
}

fn replay<'a>(logs: impl Iterator<Item = &'a Log>) {
    for log in logs {
        let mut bank = log.empty_bank();
        let mut effects = SlotEffects::default();
        for (slot, value, hashes) in log.slots() {
            bank.apply(slot, value, &mut effects);
            assert_eq!(Hashes::of(&bank, &effects), *hashes, "P4: slot {slot} of {log}");
        }
    }
}

/// A bank keeps indexes and sums that its image leaves out, and has to rebuild them.
#[cfg_attr(feature = "full", test)]
fn a_bank_from_an_image_continues_in_the_same_way() {
    for log in LOGS.iter() {
        let mut bank = log.empty_bank();
        let mut effects = SlotEffects::default();
        for (slot, value, hashes) in log.slots() {
            bank.apply(slot, value, &mut effects);
            assert_eq!(Hashes::of(&bank, &effects), *hashes, "P4: slot {slot} of {log}");
            if hashes.has_image() {
                bank = log.through_image(&bank);
            }
        }
    }
}

#[cfg_attr(feature = "full", test)]
fn stored_logs_have_every_kind_of_block_at_every_level() {
    let all: BTreeSet<Situation> = LOGS.iter().flat_map(situations).collect();
    for kind in KINDS {
        assert!(all.iter().any(|met| met.kind == kind), "no log has a block of kind {kind:?}");
    }
    let later = (1..=HIGHEST_LEVEL)
        .flat_map(|level| [Locks::Exclusive, Locks::Shared].map(|locks| Rules { level, locks }));
    for rules in later.chain([Rules::FIRST]) {
        let votes = |met: &Situation| met.has_rules(rules) && met.status == TxnStatus::Yes.code();
        assert!(all.iter().any(votes), "no log has a vote of YES under {rules:?}");
    }
    let reasons = [
        Reason::UnknownAccount,
        Reason::NoQuorum,
        Reason::LockContention,
        Reason::InsufficientBalance,
        Reason::IdReused,
    ];
    let answers = [
        KeyAnswer::Done,
        KeyAnswer::Taken,
        KeyAnswer::Pending,
        KeyAnswer::Late,
        KeyAnswer::Gone,
        KeyAnswer::Moved,
    ];
    let others = [
        TxnStatus::Committed,
        TxnStatus::YesCommitted,
        TxnStatus::YesAborted,
        TxnStatus::Contended,
        TxnStatus::Finished,
        TxnStatus::Closed,
        TxnStatus::Expired,
        TxnStatus::Busy,
    ];
    for status in
        reasons.map(TxnStatus::Aborted).into_iter().chain(answers.map(TxnStatus::Keyed)).chain(others)
    {
        assert!(all.iter().any(|met| met.status == status.code()), "no log has the result {status:?}");
    }
    for cause in Cause::ALL {
        assert!(all.iter().any(|met| met.cause == Some(cause)), "no log declines with {cause:?}");
    }
}

#[cfg_attr(feature = "full", test)]
fn commands_from_outside_never_panic() {
    let mut random = SplitMix64::new(1);
    let mut applied = BTreeMap::<&str, usize>::new();
    for log in LOGS.iter().cycle().take(3 * LOGS.len()) {
        apply_damaged(log, &mut random, |block| *applied.entry(kind(block)).or_default() += 1);
    }
    assert!(applied.values().sum::<usize>() > 4000, "few damaged blocks reach the bank: {applied:?}");
    assert!(applied.len() >= 20, "few kinds of damaged blocks reach the bank: {applied:?}");
}
