//! Measures in time, and not in slots, how far a server is behind its leader (Q11).
//!
//! A far server always lacks the slots of a few round trips, which may be thousands. It *keeps up*
//! if it soon has whatever the leader had decided. So each *lap* takes the leader's decided slot as
//! its goal, and ends when the server has reached that.

use crate::base::types::{Slot, Time};
use crate::shard::io::CoreSettings;

/// The longest lap of a server that keeps up. A learner's lap takes up to three round trips.
const LAP_IN_ELECTIONS: u32 = 4;

#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Lag {
    /// The start and the goal of the current lap.
    lap: Option<(Time, Slot)>,
    is_behind: bool,
    /// Whether the last lap was overdue, and the leader has gone on since.
    is_trailing: bool,
}

impl Lag {
    /// Records that the server has the slots up to `reached`, and its leader those up to `decided`.
    pub(crate) fn record(&mut self, now: Time, reached: Slot, decided: Slot, settings: &CoreSettings) {
        let is_late = |start| now.since(start) > settings.timeouts.election() * LAP_IN_ELECTIONS;
        let is_near = reached.0 + settings.limits.window_slots >= decided.0;
        match self.lap {
            Some((start, goal)) if reached < goal => self.is_behind |= is_late(start),
            ended => {
                self.is_trailing =
                    self.is_behind && reached < decided && ended.is_some_and(|(start, _)| is_late(start));
                self.is_behind = !is_near && ended.is_none_or(|(start, _)| is_late(start));
                self.lap = Some((now, decided));
            }
        }
    }

    pub(crate) fn is_behind(&self) -> bool {
        self.is_behind
    }

    /// Whether the server is on time. On a narrow link, even a few slots can take seconds.
    pub(crate) fn keeps_up(&self) -> bool {
        !self.is_behind && !self.is_trailing
    }
}
