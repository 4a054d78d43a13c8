//! The clocks of the simulated servers and clients. Safety must not depend on them, so they may run
//! fast or slow, be wrong, and jump both ways.

use crate::base::types::Time;

/// The rate of a clock that runs at the true speed.
const TRUE_RATE: u64 = 1_000_000;

/// A clock that shows `shown` at the true time `anchor`, and from then on runs at `rate` millionths
/// of the true speed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SimClock {
    anchor: Time,
    shown: Time,
    rate: u64,
}

impl Default for SimClock {
    fn default() -> SimClock {
        SimClock::new(Time(0))
    }
}

impl SimClock {
    /// Creates a clock of the true speed that starts at `shown`.
    pub fn new(shown: Time) -> SimClock {
        SimClock { anchor: Time(0), shown, rate: TRUE_RATE }
    }

    /// Returns the time that the clock shows at the true time `now`.
    pub(crate) fn local(&self, now: Time) -> Time {
        let passed = u128::from(now.0.saturating_sub(self.anchor.0)) * u128::from(self.rate);
        Time(self.shown.0 + (passed / u128::from(TRUE_RATE)) as u64)
    }

    /// Returns the first true time at which the clock shows `local`, or `now` if that time has
    /// passed.
    pub(crate) fn true_time_of(&self, local: Time, now: Time) -> Time {
        let Some(ahead) = local.0.checked_sub(self.local(now).0).filter(|ahead| *ahead > 0) else {
            return now;
        };
        let true_time = (u128::from(ahead) * u128::from(TRUE_RATE)).div_ceil(u128::from(self.rate));
        // Because of rounding, the result may be up to one tick of this clock too late. It is never
        // too early.
        Time(now.0.saturating_add(u64::try_from(true_time).unwrap_or(u64::MAX)))
    }

    pub(crate) fn has_true_rate(&self) -> bool {
        self.rate == TRUE_RATE
    }

    /// Changes the speed to `rate` millionths of the true one.
    pub(crate) fn run_at(&mut self, now: Time, rate: u64) {
        *self = SimClock { anchor: now, shown: self.local(now), rate };
    }

    /// Moves the clock by `by` microseconds, possibly backwards, but never below zero.
    pub(crate) fn jump(&mut self, now: Time, by: i64) {
        *self = SimClock {
            anchor: now,
            shown: Time(self.local(now).0.saturating_add_signed(by)),
            rate: self.rate,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_come_when_the_clock_shows_them() {
        let mut clock = SimClock::new(Time(5_000));
        assert_eq!(clock.local(Time(700)), Time(5_700));
        assert_eq!(clock.true_time_of(Time(6_000), Time(700)), Time(1_000));
        clock.run_at(Time(1_000), 500_000);
        assert_eq!(clock.local(Time(3_000)), Time(7_000));
        assert_eq!(clock.true_time_of(Time(8_000), Time(3_000)), Time(5_000));
        clock.jump(Time(3_000), -6_500);
        assert_eq!(clock.local(Time(3_000)), Time(500));
        assert_eq!(clock.true_time_of(Time(100), Time(3_000)), Time(3_000));
        clock.jump(Time(3_000), i64::MAX);
        assert!(clock.true_time_of(Time(u64::MAX), Time(3_000)) > Time(3_000));
    }
}
