//! Adapts a server to others whose timeouts differ, as they do during a rolling restart.
//!
//! A server always uses its own timeouts when it waits for others. When others wait for it, it acts
//! often and soon enough for the shortest of their timeouts: this applies to heartbeats, reports,
//! testimonies, and the end of a drain. Sessions are the reverse case. A gateway signals that a
//! session is in use as often as its own timeout requires, so the leader keeps sessions for the
//! longest timeout.
//!
//! No timeout is stored in the log, because none affects how the log is applied.

use std::time::Duration;

use crate::base::config::Timeouts;

/// The timeouts that suit a server and all servers that are connected to it. Each is the shortest
/// among these servers, except for `session_idle`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SharedTimeouts {
    pub heartbeat: Duration,
    pub election: Duration,
    pub in_doubt: Duration,
    pub unreachable: Duration,
    /// The longest of the timeouts for idle sessions. `None` if this server lets no session expire.
    pub session_idle: Option<Duration>,
}

impl SharedTimeouts {
    pub(crate) fn new(own: &Timeouts, others: &[Timeouts]) -> SharedTimeouts {
        let shortest = |of: fn(&Timeouts) -> Duration| others.iter().map(of).fold(of(own), Duration::min);
        let never = Duration::from_millis(Timeouts::MAX_SESSION_IDLE_MS);
        let idle = others.iter().map(|other| other.session_idle().unwrap_or(never));
        SharedTimeouts {
            heartbeat: shortest(Timeouts::heartbeat),
            election: shortest(Timeouts::election),
            in_doubt: shortest(Timeouts::in_doubt),
            unreachable: shortest(Timeouts::unreachable),
            session_idle: own.session_idle().map(|own| idle.fold(own, Duration::max)),
        }
    }
}
