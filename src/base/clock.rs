//! A monotonic clock that yields the core's [`Time`]. It keeps running while the machine is
//! suspended. Otherwise a coordinator would not notice that an idempotency key has expired in the
//! meantime (B4).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use crate::base::os::machine_uptime;
use crate::base::types::Time;

/// A monotonic clock. It starts at one second, so that times shortly before the start can be
/// expressed.
#[derive(Clone, Copy, Debug)]
pub struct Clock(TimeSource);

#[derive(Clone, Copy, Debug)]
enum TimeSource {
    /// The machine's uptime when the clock started.
    Machine(Duration),
    /// The microseconds that a benchmark has let pass.
    Virtual(&'static AtomicU64),
}

const HEAD_START: Duration = Duration::from_secs(1);
/// The start of 2027.
const VIRTUAL_EPOCH_NANOS: u64 = 1_798_761_600_000_000_000;

impl Clock {
    pub fn start() -> Clock {
        Clock(TimeSource::Machine(machine_uptime()))
    }

    /// Returns a clock that advances only when `elapsed_us` does.
    pub(crate) fn following(elapsed_us: &'static AtomicU64) -> Clock {
        Clock(TimeSource::Virtual(elapsed_us))
    }

    pub fn now(&self) -> Time {
        let elapsed = match self.0 {
            TimeSource::Machine(origin) => machine_uptime() - origin,
            TimeSource::Virtual(elapsed_us) => Duration::from_micros(elapsed_us.load(Ordering::Relaxed)),
        };
        Time::default() + HEAD_START + elapsed
    }

    /// Like [`wall_time`]. A virtual clock needs its own, because servers stamp nothing while their
    /// wall clocks seem to jump.
    pub(crate) fn wall_time(&self) -> u64 {
        match self.0 {
            TimeSource::Machine(_) => wall_time(),
            TimeSource::Virtual(_) => VIRTUAL_EPOCH_NANOS + 1000 * self.now().0,
        }
    }
}

/// Returns how long the clock has been running at `now`.
pub(crate) fn uptime(now: Time) -> Duration {
    now.since(Time::default() + HEAD_START)
}

/// The time from `now` until `deadline`.
pub(crate) fn until(now: Time, deadline: Time) -> Duration {
    deadline.since(now)
}

/// The nanoseconds since 1970 by this machine's wall clock, which may jump either way.
pub(crate) fn wall_time() -> u64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
