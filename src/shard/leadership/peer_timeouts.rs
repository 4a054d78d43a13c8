//! How a server gets along with others whose time-outs differ, as they do during a rolling restart.
//!
//! A server always waits by its own time-outs. It serves the others often and soon
//! enough for the most impatient of them: heartbeats, reports, testimonies, and the end of a drain.
//! Sessions are the reverse case. A gateway shows that a session is in use as often as its own
//! time-out requires, so the leader keeps sessions for the longest time-out.
//!
//! No time-out goes through the log, because none has a part in applying it.

use std::time::Duration;

use crate::base::config::Timeouts;

/// The times that suit a server and all servers that are connected to it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Pace {
    /// The shortest of each of these time-outs.
    pub heartbeat: Duration,
    pub election: Duration,
    pub in_doubt: Duration,
    pub unreachable: Duration,
    /// The longest time for which a session may be idle. `None` if this server lets none expire.
    pub session_idle: Option<Duration>,
}

impl Pace {
    pub(crate) fn new(own: &Timeouts, others: &[Timeouts]) -> Pace {
        let shortest = |of: fn(&Timeouts) -> Duration| others.iter().map(of).fold(of(own), Duration::min);
        let never = Duration::from_millis(Timeouts::MAX_SESSION_IDLE_MS);
        let idle = others.iter().map(|other| other.session_idle().unwrap_or(never));
        Pace {
            heartbeat: shortest(Timeouts::heartbeat),
            election: shortest(Timeouts::election),
            in_doubt: shortest(Timeouts::in_doubt),
            unreachable: shortest(Timeouts::unreachable),
            session_idle: own.session_idle().map(|own| idle.fold(own, Duration::max)),
        }
    }
}
