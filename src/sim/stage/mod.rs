//! The *stage* of a story: it watches a [`World`], tells what happens there in the textbook's
//! words, and strikes at the messages that the story has named.
//!
//! * `messages` names and describes each message, and `steps` the transactions in it.
//! * `lineups` has the words for a change of servers.
//! * `servers` and `coordinators` watch the turns of these.
//! * `triggers` has the faults that wait for a message or a sync.
//!
//! A message is told when it arrives or is lost, and its receiver acts before the next one arrives.
//! Each line therefore follows its cause.
//!
//! Deliberately absent: the language of stories, which `cli::story` reads.

mod coordinators;
mod lineups;
mod messages;
mod servers;
mod steps;
mod triggers;

use std::collections::BTreeSet;
use std::time::Duration;

pub(crate) use coordinators::describe_op;
pub(crate) use messages::{Name, Route};
pub(crate) use servers::WatchedOutbox;
pub(crate) use triggers::{Moment, Pattern, Place, Trigger};

use crate::base::config::Roster;
use crate::base::types::{NodeId, ShardId, Slot, Time};
use crate::base::vec_map::VecMap;
use crate::coordinator::message::ShardRequest;
use crate::runner::report::ElectionReport;
use crate::sim::world::World;
use crate::sim::world::network::{Endpoint, Obstacle, Packet};
use messages::Label;
use servers::{ServerView, SlotView};
use steps::Transactions;

/// A kind of line that a story can show or hide.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Topic {
    /// The messages, votes and decisions of the textbook.
    Protocol,
    Heartbeats,
    Syncs,
    /// Sessions, the search for leaders, and everything else that the textbook lacks.
    Bookkeeping,
}

pub(crate) struct Stage {
    /// Every machine, under its cluster.
    pub roster: Roster,
    /// Whether a receiver handles all messages that have arrived in one turn, as real servers do.
    is_batching: bool,
    /// The time from which the lines count.
    pub begun: Time,
    pub shown: BTreeSet<Topic>,
    /// The lines that have not been printed yet.
    pub lines: Vec<String>,
    /// The number of shown messages that have reached their receivers.
    pub deliveries: u64,
    /// The triggers that have not fired, each with the place in the story that set it.
    pub triggers: Vec<(Trigger, String)>,
    pub elections: Vec<ElectionReport>,
    /// The lines of timers that were shown since anything else happened.
    repeated: BTreeSet<String>,
    /// The messages of timers that have failed to arrive during the present command.
    futile: BTreeSet<String>,
    servers: VecMap<NodeId, ServerView>,
    /// The slots for which a transaction was proposed.
    slots: VecMap<(ShardId, Slot), SlotView>,
    transactions: Transactions,
    /// The requests that are no bookkeeping, by sender, receiver and number.
    requests: VecMap<(Endpoint, Endpoint, u64), ShardRequest>,
    /// The leader that each coordinator has found in each shard, or `None` once it has lost that
    /// leader.
    found_leaders: VecMap<(u32, ShardId), Option<NodeId>>,
}

impl Stage {
    pub(crate) fn new(roster: Roster, is_batching: bool) -> Stage {
        Stage {
            roster,
            is_batching,
            begun: Time(0),
            shown: [Topic::Protocol].into(),
            lines: Vec::new(),
            deliveries: 0,
            triggers: Vec::new(),
            elections: Vec::new(),
            repeated: BTreeSet::new(),
            futile: BTreeSet::new(),
            servers: VecMap::new(),
            slots: VecMap::new(),
            transactions: Transactions::default(),
            requests: VecMap::new(),
            found_leaders: VecMap::new(),
        }
    }

    /// Lets the story begin now. What has happened so far is not told.
    pub(crate) fn begin(&mut self, now: Time) {
        self.begun = now;
        self.lines.clear();
        for election in &mut self.elections {
            election.at = Duration::ZERO;
        }
    }

    /// Shows the lines of timers again, although nothing else has happened.
    pub(crate) fn forget_repetitions(&mut self) {
        self.repeated.clear();
        self.futile.clear();
    }

    /// Adds a line, and returns whether it is shown. A line that a timer `repeats` is shown once
    /// while nothing else happens.
    fn add_line(&mut self, now: Time, topic: Topic, text: String, repeats: bool) -> bool {
        if !self.shown.contains(&topic) || repeats && !self.repeated.insert(text.clone()) {
            return false;
        }
        if !repeats {
            self.repeated.clear();
        }

        let micros = now.since(self.begun).as_micros();
        self.lines.push(format!("{:>5}.{}  {text}", micros / 1000, micros % 1000 / 100));
        true
    }

    /// Tells what a server or a coordinator does.
    pub(crate) fn tell(&mut self, now: Time, topic: Topic, text: String) {
        self.add_line(now, topic, format!("  {text}"), false);
    }

    /// Like [`Stage::tell`], for something that a timer repeats.
    fn tell_once(&mut self, now: Time, text: String) {
        self.add_line(now, Topic::Protocol, format!("  {text}"), true);
    }

    fn tell_message(&mut self, now: Time, label: &Label, obstacle: Option<Obstacle>) {
        let fate = obstacle.map_or(String::new(), |obstacle| format!("  ✗ {obstacle}"));
        let text = format!("{label}{fate}");
        let is_lasting = matches!(obstacle, Some(Obstacle::Cut | Obstacle::Down(_) | Obstacle::Delayed));
        if label.repeats && is_lasting && !self.futile.insert(text.clone()) {
            return;
        }

        let is_shown = self.add_line(now, label.topic, text, label.repeats);
        self.deliveries += u64::from(is_shown && obstacle.is_none());
    }

    /// Watches a packet that is sent. `obstacle` says why it is not under way.
    pub(crate) fn watch_departure(
        &mut self,
        now: Time,
        from: Endpoint,
        to: Endpoint,
        packet: &Packet,
        obstacle: Option<Obstacle>,
    ) {
        let Some(label) = self.label(from, to, packet) else { return };
        if let Packet::Request(_, request) | Packet::Late(request) = packet
            && label.topic == Topic::Protocol
        {
            self.transactions.remember(request);
            self.requests.insert((from, to, request.number()), request.clone());
        }
        if obstacle.is_some() {
            self.tell_message(now, &label, obstacle);
        }
    }
}

impl World {
    pub(crate) fn stage(&mut self) -> &mut Stage {
        self.stage.as_mut().expect("the world of a story has a stage")
    }

    /// Tells of a request that is not sent, because its connection has ended.
    pub(crate) fn watch_unsent(&mut self, from: Endpoint, to: NodeId, request: ShardRequest) {
        let Some(stage) = &mut self.stage else { return };
        let end = Endpoint::Server(to);
        let obstacle = if self.servers[&to].is_up() { Obstacle::Closed } else { Obstacle::Down(end) };
        stage.watch_departure(self.now, from, end, &Packet::Late(request), Some(obstacle));
    }

    /// Delivers a packet unless a trigger takes it, and tells its fate.
    pub(crate) fn arrive_on_stage(&mut self, from: Endpoint, to: Endpoint, packet: Packet) {
        let now = self.now;
        let Some(label) = self.stage().label(from, to, &packet) else {
            self.arrive(from, to, packet);
            return;
        };

        let obstacle = if self.stage().loses(&label) {
            self.note(|| format!("{from} → {to}  a message is lost"));
            Some(Obstacle::Lost)
        } else {
            self.arrive(from, to, packet)
        };
        self.stage().tell_message(now, &label, obstacle);

        if obstacle.is_none() && !self.stage().is_batching {
            self.take_turn_now(to);
        }
    }

    /// Lets `endpoint` act before any other event. If its last sync has not ended, it ends now.
    fn take_turn_now(&mut self, endpoint: Endpoint) {
        self.events.cancel_turn(endpoint);
        match endpoint {
            Endpoint::Server(id) => {
                self.server(id).busy_until = self.now;
                self.server_turn(id);
            }
            Endpoint::Client(id) => self.client_turn(id),
        }
    }

    /// Describes the shown messages that are under way, in the order of their arrival, and then the
    /// delayed ones.
    pub(crate) fn messages_in_flight(&self) -> Vec<String> {
        let Some(stage) = &self.stage else { return Vec::new() };
        let under_way = self.events.packets().map(|(from, to, packet)| (from, to, packet, ""));
        let delayed =
            self.network.parked.iter().map(|(from, to, packet)| (*from, *to, packet, "  (delayed)"));

        let mut lines = Vec::new();
        for (from, to, packet, note) in under_way.chain(delayed) {
            let label = stage.label(from, to, packet).filter(|label| stage.shown.contains(&label.topic));
            let line = label.map(|label| format!("{label}{note}")).filter(|line| !lines.contains(line));
            lines.extend(line);
        }
        lines
    }
}
