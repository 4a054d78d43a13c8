//! Tracks whether the servers that this end dials can be reached.
//!
//! Only dialled connections are tracked, so no outsider can cause a failure to be reported. The
//! accepting end never confirms a hello, so a connection counts as a success once it has *lasted*:
//! stayed open for a while after its handshake.

use std::time::Duration;

use crate::base::types::{NodeId, Time};
use crate::transport::connections::{Conns, Received, ReceivedItem};

/// A connection has lasted, and so was not refused, once it has been usable for this long.
const LASTED_AFTER: Duration = Duration::from_secs(1);
/// A server is considered unreachable after this much time without a lasting connection to it.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(2);

/// Why a server cannot be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DialFailure<'a> {
    /// One end refuses the hello or the certificate of the other.
    Refused(&'a str),
    Unreachable(&'a str),
}

/// The attempts to connect to one server since a connection to it lasted.
#[derive(Default)]
pub(super) struct Reachability {
    /// The start of the first attempt.
    since: Option<Time>,
    /// The start of the current attempt.
    current_since: Option<Time>,
    /// The time at which the current connection completed its handshake.
    usable_since: Option<Time>,
    /// The last refusal, unless the server was found to be down afterwards.
    refusal: Option<String>,
    /// The time at which the last attempt ended, and the reason.
    failure: Option<(Time, String)>,
}

impl Reachability {
    pub(super) fn record_attempt(&mut self, now: Time) {
        self.since.get_or_insert(now);
        self.current_since.get_or_insert(now);
    }

    /// Records the handshakes and rejections among the `items` from the current connection.
    pub(super) fn observe(&mut self, now: Time, items: &[ReceivedItem]) {
        for item in items {
            match &item.received {
                Received::Established(_) => self.record_handshake(now),
                Received::Reject(why) => self.record_refusal(why),
                _ => {}
            }
        }
    }

    fn record_handshake(&mut self, now: Time) {
        self.usable_since = Some(now);
    }

    fn record_refusal(&mut self, why: &str) {
        // However long the refusal took, the connection does not count as one that has lasted.
        self.usable_since = None;
        self.refusal = Some(why.to_string());
    }

    /// Records the end of an attempt. `was_accepted` says whether the TCP connection was
    /// established.
    pub(super) fn record_end(&mut self, now: Time, was_accepted: bool, why: &str) {
        if self.has_lasted(now) {
            *self = Reachability::default();
        }
        if !was_accepted {
            self.refusal = None;
        }
        self.current_since = None;
        self.usable_since = None;
        self.failure = Some((now, why.to_string()));
    }

    /// Ends the current attempt, because this end closes its connections. Returns `self` if the
    /// server is refusing or unreachable, so that the failure stays on record until a later attempt
    /// succeeds.
    pub(super) fn abort(mut self, now: Time) -> Option<Reachability> {
        let (DialFailure::Refused(why) | DialFailure::Unreachable(why)) = self.current_failure(now)?;
        let why = why.to_string();
        self.record_end(now, true, &why);
        Some(self)
    }

    fn has_lasted(&self, now: Time) -> bool {
        self.usable_since.is_some_and(|since| now.since(since) >= LASTED_AFTER)
    }

    fn current_failure(&self, now: Time) -> Option<DialFailure<'_>> {
        let is_long = |from: Option<Time>, to: Time| from.is_some_and(|t| to.since(t) >= UNREACHABLE_AFTER);
        match (&self.refusal, &self.failure) {
            _ if self.has_lasted(now) => None,
            (Some(why), _) => Some(DialFailure::Refused(why)),
            _ if self.usable_since.is_some() => None,
            (_, Some((at, why))) if is_long(self.since, *at) => Some(DialFailure::Unreachable(why)),
            _ => is_long(self.current_since, now).then_some(DialFailure::Unreachable("no answer")),
        }
    }
}

impl Conns {
    /// Returns the servers to which connections fail, and why. A failure is cleared only if its
    /// server is dialled again.
    pub(crate) fn dial_failures(&self, now: Time) -> impl Iterator<Item = (NodeId, DialFailure<'_>)> {
        self.dials.iter().filter_map(move |(server, dial)| Some((*server, dial.reach.current_failure(now)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Time {
        Time(ms * 1000)
    }

    fn refused_at(now: Time) -> Reachability {
        let mut attempts = Reachability::default();
        attempts.record_attempt(ms(0));
        attempts.record_handshake(ms(0));
        attempts.record_refusal("no");
        attempts.record_end(now, true, "closed");
        attempts
    }

    #[test]
    fn a_refusal_stands_until_a_connection_lasts() {
        // The refusal of a slow server is reported, too.
        let mut attempts = refused_at(ms(5000));
        attempts.record_handshake(ms(5100));
        assert_eq!(attempts.current_failure(ms(6099)), Some(DialFailure::Refused("no")));
        assert_eq!(attempts.current_failure(ms(6100)), None);
        attempts.record_end(ms(9000), true, "closed");
        attempts.record_attempt(ms(9010));
        assert_eq!(attempts.current_failure(ms(9010)), None, "the old refusal does not return");
    }

    #[test]
    fn a_server_that_is_down_no_longer_refuses() {
        let mut attempts = refused_at(ms(1));
        attempts.record_end(ms(100), false, "nobody listens");
        assert_eq!(attempts.current_failure(ms(9000)), None, "one failure says little");
        attempts.record_attempt(ms(1990));
        attempts.record_end(ms(2000), false, "nobody listens");
        assert_eq!(attempts.current_failure(ms(2000)), Some(DialFailure::Unreachable("nobody listens")));
        attempts.record_handshake(ms(2100));
        assert_eq!(attempts.current_failure(ms(2100)), None);
    }

    #[test]
    fn an_attempt_without_an_answer_is_a_trouble() {
        let mut attempts = Reachability::default();
        attempts.record_attempt(ms(0));
        assert_eq!(attempts.current_failure(ms(1999)), None);
        assert_eq!(attempts.current_failure(ms(2000)), Some(DialFailure::Unreachable("no answer")));
    }

    #[test]
    fn connections_that_are_closed_at_once_reach_nobody() {
        let mut attempts = Reachability::default();
        assert_eq!(attempts.current_failure(ms(9000)), None, "nobody has dialled");
        for at in (0..=2000).step_by(100) {
            attempts.record_attempt(ms(at));
            attempts.record_handshake(ms(at));
            attempts.record_end(ms(at + 1), true, "closed");
        }
        assert_eq!(attempts.current_failure(ms(2050)), Some(DialFailure::Unreachable("closed")));
    }
}
