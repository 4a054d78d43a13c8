//! Decides when a leader starts to recover a transaction that stays in doubt: its shard has voted
//! YES, and has not received the outcome (T4).

use std::time::Duration;

use crate::bank::command::TxnRange;
use crate::bank::{Bank, SlotEffects};
use crate::base::config::ClusterTimeouts;
use crate::base::types::Time;
use crate::coordinator::RecoveryInput;
use crate::shard::io::CoreSettings;
use crate::shard::jitter::Jitter;
use crate::shard::recovery::in_doubt::InDoubtTracker;
use crate::shard::{Event, Output};
use crate::two_phase::InDoubtTxn;

/// A timer for each in-doubt YES vote of a leader.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct RecoveryTimers {
    in_doubt: InDoubtTracker,
    /// While this is set, an expired timer is only restarted. Set files use that to show the locks
    /// of a dead coordinator.
    is_paused: bool,
}

impl RecoveryTimers {
    pub(crate) fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    pub(crate) fn clear(&mut self) {
        self.in_doubt.clear();
    }

    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.in_doubt.next_deadline()
    }

    /// The longest time for which a recent transaction was in doubt.
    pub(crate) fn longest_recent(&self) -> Duration {
        self.in_doubt.longest_recent()
    }

    /// Starts and stops timers for a slot that was just applied. No drain has delayed a transaction
    /// since `undisturbed`.
    pub(crate) fn applied(
        &mut self,
        now: Time,
        effects: &SlotEffects,
        undisturbed: Time,
        bank: &Bank,
        settings: &CoreSettings,
        jitter: &mut Jitter,
    ) {
        for range in &effects.tally.prepared {
            self.watch(now, *range, bank, settings, jitter);
        }
        // This comes second, because one slot may hold both a prepare and its outcome.
        for range in &effects.tally.resolved {
            self.in_doubt.remove_decided(now, *range, undisturbed);
        }
    }

    /// Shortens the timers that run for longer than any timer that starts `now` (P6).
    pub(crate) fn shrink_to(&mut self, now: Time, timeouts: &ClusterTimeouts) {
        self.in_doubt.limit_deadlines(now + timeouts.longest().in_doubt() * 2);
    }

    /// Removes and returns the expired timers. The caller passes each to
    /// [`RecoveryTimers::on_timeout`].
    pub(crate) fn take_due(&mut self, now: Time) -> Vec<TxnRange> {
        self.in_doubt.take_due(now)
    }

    /// Starts timers for transactions that were prepared together. A single transaction gets a
    /// randomized deadline. A group gets one deadline, and its transactions that are still
    /// in doubt then get randomized deadlines of their own.
    pub(crate) fn watch(
        &mut self,
        now: Time,
        range: TxnRange,
        bank: &Bank,
        settings: &CoreSettings,
        jitter: &mut Jitter,
    ) {
        let timeout = timeout_of(range, bank, settings);
        match range.count {
            1 => self.arm(now, now + timeout, range, timeout, jitter),
            _ => self.in_doubt.add(now, range, now + timeout),
        }
    }

    fn arm(&mut self, now: Time, from: Time, range: TxnRange, spread: Duration, jitter: &mut Jitter) {
        // Jitter keeps the leaders of the participants from starting at the same time. Two
        // concurrent recoverers are safe, but wasteful.
        jitter.mix(range.first);
        let fraction = jitter.fraction();
        self.in_doubt.add(now, range, from + spread.mul_f64(fraction));
    }

    /// Restarts an expired timer. A group is split into one timer for each transaction in doubt.
    /// For a single transaction, returns the input that makes the recoverer finish it, unless
    /// recovery is paused.
    pub(crate) fn on_timeout(
        &mut self,
        now: Time,
        range: TxnRange,
        bank: &Bank,
        settings: &CoreSettings,
        jitter: &mut Jitter,
        out: &mut Output,
    ) -> Option<RecoveryInput> {
        if self.is_paused {
            self.watch(now, range, bank, settings, jitter);
            return None;
        }
        let one = |seq| TxnRange { first: seq, count: 1, ..range };
        if range.count > 1 {
            let is_locked = |seq: &u64| bank.locks().get(&range.id(*seq)).is_some();
            let locked: Vec<u64> = range.seqs().filter(is_locked).collect();
            for seq in locked {
                self.arm(now, now, one(seq), timeout_of(one(seq), bank, settings), jitter);
            }
            return None;
        }
        let id = range.id(range.first);
        let lock = bank.locks().get(&id).expect("T5: a transaction in doubt has its lock");
        let participants = lock.participants().to_vec();
        let fingerprint = lock.fingerprint();
        out.events.push(Event::Recovering { id });
        self.watch(now, range, bank, settings, jitter);
        Some(RecoveryInput::Recover(InDoubtTxn { id, fingerprint, participants, home: settings.shard }))
    }
}

/// Returns the time for which these transactions may stay in doubt. Only their own participants
/// stretch it (P6).
fn timeout_of(range: TxnRange, bank: &Bank, settings: &CoreSettings) -> Duration {
    let locks = || range.seqs().filter_map(|seq| bank.locks().get(&range.id(seq)));
    let takes_part = |shard| locks().any(|lock| lock.participants().contains(&shard));
    settings.cluster_timeouts.of_slowest(takes_part).in_doubt()
}
