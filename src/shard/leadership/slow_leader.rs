//! Detects a leader that is alive but too slow to lead, because other programs use most of its CPU
//! or disk.
//!
//! The heartbeats of such a leader still arrive within an election timeout, so no other server
//! takes over, and the whole cluster is as slow as its leader. A leader therefore measures itself.
//! While one of its proposals is open, it repeatedly sets itself a short deadline, and measures how
//! late it meets each one. A delay counts only if a peer [stalls](super::stalls) for less, because
//! a change of leader gains nothing if all servers are slow (P6). If the delays add up, the leader
//! transfers its leadership to such a peer. It then does not do so again for a while, in case the
//! load was the cause. Safety does not depend on this module.
//!
//! Source of the problem: P. Huang et al., "Gray Failure: The Achilles' Heel of Cloud-Scale
//! Systems" (HotOS 2017).

use std::time::Duration;

use crate::base::config::Timeouts;
use crate::base::types::Time;

/// The length of a measurement, in election timeouts. A leader is too slow if its delays in one
/// measurement add up to one election timeout.
const MEASUREMENT_ELECTIONS: u32 = 3;
/// The backoff after a failed attempt to transfer leadership, in election timeouts. The leader
/// accepts requests during the backoff.
const FAILURE_BACKOFF_ELECTIONS: u32 = 10;
/// The backoff after a successful transfer of leadership, in election timeouts.
const SUCCESS_BACKOFF_ELECTIONS: u32 = 100;

/// The least number of delays that make a leader too slow. If all disks become slow at once, the
/// last follower finds out during the leader's second delay, and reports it before the third ends.
const MIN_DELAYS: u32 = 3;

/// The number of deadlines in a heartbeat interval.
const DEADLINES_PER_HEARTBEAT: u32 = 10;

/// Measures how late a leader meets its own deadlines.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SlowLeaderDetector {
    /// The start of the current measurement.
    since: Time,
    /// The sum of the delays in the current measurement.
    late: Duration,
    /// The last delay that counted.
    last_delay: Duration,
    due: Option<Time>,
    /// The time at which the current attempt to transfer leadership ends.
    steps_down_until: Option<Time>,
    /// The end of the backoff. The detector reports no slowness before this time.
    not_before: Time,
}

impl SlowLeaderDetector {
    /// Restarts the detector when this server becomes leader or stops being one.
    pub(crate) fn reset(&mut self, now: Time, timeouts: &Timeouts) {
        let backoff_end = if self.is_stepping_down(now) {
            now + timeouts.election() * SUCCESS_BACKOFF_ELECTIONS
        } else {
            self.not_before
        };
        *self = SlowLeaderDetector { since: now, not_before: backoff_end, ..SlowLeaderDetector::default() };
    }

    /// Sets the next deadline at the end of a turn, or clears it if the leader is not `busy` with a
    /// proposal.
    pub(crate) fn set_deadline(&mut self, now: Time, busy: bool, timeouts: &Timeouts) {
        let next = now + timeouts.heartbeat() / DEADLINES_PER_HEARTBEAT;
        self.due = busy.then(|| self.due.unwrap_or(next));
    }

    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.due
    }

    /// If the deadline has passed, adds the delay to the measurement. Returns `true` if the leader
    /// is too slow, and then starts a new measurement.
    ///
    /// Delays of up to half a heartbeat interval are ignored, because a turn with much work takes
    /// that long. A single stall is not enough either, however long it is: it does not make a
    /// server slow, and after a very long stall another server leads anyway.
    pub(crate) fn is_too_slow(
        &mut self,
        now: Time,
        timeouts: &Timeouts,
        has_quicker_peer: impl FnOnce(Duration) -> bool,
    ) -> bool {
        let Some(due) = self.due.take_if(|due| *due <= now) else { return false };
        if due.since(self.since) >= timeouts.election() * MEASUREMENT_ELECTIONS {
            self.since = due;
            self.late = Duration::ZERO;
        }
        let delay = now.since(due);
        let late = delay.saturating_sub(timeouts.heartbeat() / 2);
        if late.is_zero() || !has_quicker_peer(delay) {
            return false;
        }
        self.last_delay = delay;
        let counted = late.min(timeouts.election() / MIN_DELAYS);
        self.late += counted;
        // The rest of a long delay must not use up the measurement.
        self.since = self.since + (late - counted);
        let slow = self.late >= timeouts.election() && now >= self.not_before;
        if slow {
            self.since = now;
            self.late = Duration::ZERO;
        }
        slow
    }

    pub(crate) fn last_delay(&self) -> Duration {
        self.last_delay
    }

    /// Starts a transfer of leadership. For two election timeouts the leader accepts no new
    /// requests, so that its open proposals can be decided. A longer delay takes the timeout's
    /// place.
    pub(crate) fn begin_step_down(&mut self, now: Time, timeouts: &Timeouts) {
        let timeout = timeouts.election().max(self.last_delay);
        self.steps_down_until = Some(now + timeout * 2);
        self.not_before = now + timeout * FAILURE_BACKOFF_ELECTIONS;
    }

    /// Whether this server was too slow to lead a short while ago.
    pub(crate) fn is_backing_off(&self, now: Time) -> bool {
        now < self.not_before
    }

    /// Whether this leader is about to transfer its leadership.
    pub(crate) fn is_stepping_down(&self, now: Time) -> bool {
        self.steps_down_until.is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    /// Runs a busy leader for five seconds. Its `n`-th turn takes `length(n)` milliseconds. Returns
    /// the times, in milliseconds, at which it turns out to be too slow.
    fn found(length: impl Fn(u64) -> u64) -> Vec<u64> {
        let timeouts = Timeouts::default();
        let mut slow_leader = SlowLeaderDetector::default();
        slow_leader.reset(Time(0), &timeouts);
        let mut now = Time(0);
        let mut found = Vec::new();
        let mut n = 0;
        while now < Time(5_000_000) {
            if slow_leader.is_too_slow(now, &timeouts, |_| true) {
                slow_leader.begin_step_down(now, &timeouts);
                assert!(
                    slow_leader.is_stepping_down(now + ms(599))
                        && !slow_leader.is_stepping_down(now + ms(600))
                );
                slow_leader.reset(now, &timeouts);
                found.push(now.0 / 1000);
            }
            slow_leader.set_deadline(now, true, &timeouts);
            now = now + ms(length(n));
            n += 1;
        }
        found
    }

    #[test]
    fn a_leader_that_runs_a_twentieth_of_the_time_is_reported_once() {
        assert_eq!(found(|n| if n % 4 == 0 { 57 } else { 1 }), [657]);
        assert_eq!(found(|n| if n % 6 == 0 { 95 } else { 1 }), [495]);
    }

    #[test]
    fn turns_with_much_to_do_are_not_too_slow_nor_is_one_pause() {
        assert!(found(|_| 1).is_empty());
        assert!(found(|_| 40).is_empty());
        assert!(found(|n| if n % 4000 == 3 { 2_000 } else { 1 }).is_empty());
        // Stalls that are far apart do not add up, even if few deadlines were met between them.
        let timeouts = Timeouts::default();
        let mut slow_leader = SlowLeaderDetector::default();
        for backoff_end in 1..5 {
            let begins = Time(backoff_end * 60_000_000);
            slow_leader.set_deadline(begins, true, &timeouts);
            assert!(!slow_leader.is_too_slow(begins + ms(290), &timeouts, |_| true));
        }
    }

    #[test]
    fn an_idle_leader_has_no_deadline() {
        let timeouts = Timeouts::default();
        let mut slow_leader = SlowLeaderDetector::default();
        slow_leader.set_deadline(Time(0), true, &timeouts);
        assert_eq!(slow_leader.next_deadline(), Some(Time(5_000)));
        slow_leader.set_deadline(Time(1_000), true, &timeouts);
        assert_eq!(slow_leader.next_deadline(), Some(Time(5_000)));
        slow_leader.set_deadline(Time(2_000), false, &timeouts);
        assert_eq!(
            (slow_leader.next_deadline(), slow_leader.is_too_slow(Time(9_000_000), &timeouts, |_| true)),
            (None, false)
        );
    }

    #[test]
    fn delays_from_an_earlier_leadership_are_ignored() {
        let timeouts = Timeouts::default();
        let mut slow_leader = SlowLeaderDetector::default();
        let comes = |slow_leader: &mut SlowLeaderDetector, from: u64, to: u64| {
            slow_leader.set_deadline(Time(from), true, &timeouts);
            slow_leader.is_too_slow(Time(to), &timeouts, |_| true)
        };
        let pauses = |slow_leader: &mut SlowLeaderDetector, from: u64| {
            [from, from + 130_000, from + 260_000].map(|from| comes(slow_leader, from, from + 130_000))
        };
        assert!(!comes(&mut slow_leader, 0, 190_000));
        slow_leader.reset(Time(200_000), &timeouts);
        assert_eq!(pauses(&mut slow_leader, 200_000), [false, false, true]);
        slow_leader.begin_step_down(Time(590_000), &timeouts);
        // The transfer failed because a proposal stayed undecided, so this server still leads.
        assert_eq!(pauses(&mut slow_leader, 1_600_000), [false, false, false], "meanwhile it takes requests");
        assert_eq!(pauses(&mut slow_leader, 3_600_000), [false, false, true]);
        slow_leader.begin_step_down(Time(3_990_000), &timeouts);
        slow_leader.reset(Time(4_000_000), &timeouts);
        assert!(!slow_leader.is_stepping_down(Time(4_000_000)));
        assert_eq!(pauses(&mut slow_leader, 33_500_000), [false, false, false], "not again so soon");
        assert_eq!(pauses(&mut slow_leader, 34_500_000), [false, false, true]);
    }
}
