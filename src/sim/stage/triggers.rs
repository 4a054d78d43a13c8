//! Faults that wait for a message or a sync. Each strikes once.

use std::fmt;

use super::Stage;
use super::messages::{Label, Name};
use crate::base::config::Roster;
use crate::base::types::{NodeId, ShardId};
use crate::sim::world::network::Endpoint;

/// One or more ends of links.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Place {
    All,
    Server(NodeId),
    Cluster(ShardId),
    Coordinator(u32),
    AnyCoordinator,
}

impl Place {
    pub(crate) fn contains(self, roster: &Roster, endpoint: Endpoint) -> bool {
        match (self, endpoint) {
            (Place::All, _) | (Place::AnyCoordinator, Endpoint::Client(_)) => true,
            (Place::Server(own), Endpoint::Server(server)) => own == server,
            (Place::Cluster(shard), Endpoint::Server(server)) => roster.shard_of(server) == shard,
            (Place::Coordinator(own), Endpoint::Client(number)) => own == number,
            _ => false,
        }
    }

    pub(crate) fn servers(self, roster: &Roster) -> impl Iterator<Item = NodeId> {
        roster.servers().filter(move |server| self.contains(roster, Endpoint::Server(*server)))
    }

    pub(crate) fn is_coordinator(self) -> bool {
        matches!(self, Place::Coordinator(_) | Place::AnyCoordinator)
    }
}

/// Selects messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Pattern {
    pub name: Name,
    pub from: Place,
    pub to: Place,
}

impl Pattern {
    fn matches(&self, roster: &Roster, label: &Label) -> bool {
        label.names.contains(&self.name)
            && self.from.contains(roster, label.from)
            && self.to.contains(roster, label.to)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Moment {
    Before,
    After,
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Moment::Before { "before" } else { "after" })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Trigger {
    /// The message is lost on its arrival, so it may be under way already.
    Lose(Pattern),
    /// The sender of the message crashes.
    CrashAtMessage(Moment, Pattern),
    /// A server crashes when it syncs a promise or a transaction.
    CrashAtSync(Moment, Place),
}

/// A crash that a trigger has caused.
pub(crate) struct Crash {
    pub moment: Moment,
    /// The line that tells it.
    pub text: String,
}

impl Stage {
    /// Removes the first trigger that `fire` accepts, and returns what `fire` has returned.
    fn fire<T>(&mut self, fire: impl Fn(Trigger) -> Option<T>) -> Option<T> {
        let mut triggers = self.triggers.iter().enumerate();
        let (at, fired) = triggers.find_map(|(at, (trigger, _))| Some((at, fire(*trigger)?)))?;
        self.triggers.remove(at);
        Some(fired)
    }

    /// Whether a trigger takes this message.
    pub(super) fn loses(&mut self, label: &Label) -> bool {
        let roster = self.roster.clone();
        let fired = self.fire(|trigger| match trigger {
            Trigger::Lose(pattern) => pattern.matches(&roster, label).then_some(()),
            _ => None,
        });
        fired.is_some()
    }

    /// Returns the crash of the sender of this message, if a trigger causes one.
    pub(super) fn crash_at_message(&mut self, label: &Label) -> Option<Crash> {
        let roster = self.roster.clone();
        self.fire(|trigger| match trigger {
            Trigger::CrashAtMessage(moment, pattern) if pattern.matches(&roster, label) => {
                let Label { from, to, .. } = label;
                let text = format!("{from} crashes {moment} sending {} to {to}", pattern.name.word());
                Some(Crash { moment, text })
            }
            _ => None,
        })
    }

    /// Returns the crash of `server` at this moment of a sync, if a trigger causes one.
    pub(super) fn crash_at_sync(&mut self, server: NodeId, moment: Moment) -> Option<Crash> {
        let roster = self.roster.clone();
        self.fire(|trigger| match trigger {
            Trigger::CrashAtSync(own, place)
                if own == moment && place.contains(&roster, Endpoint::Server(server)) =>
            {
                Some(Crash { moment, text: format!("{server} crashes {moment} syncing its log") })
            }
            _ => None,
        })
    }
}
