//! A server of the model and its turns, which use `drive::turn` and `drive::restore` like every
//! other driver.

use std::fmt::{self, Debug};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use shardpaxosbank::config::rules::HIGHEST_LEVEL;
use shardpaxosbank::config::{Locks, Rules, Timeouts, Topology};
use shardpaxosbank::internal::bank::command;
use shardpaxosbank::internal::coordinator::LinkEvent;
use shardpaxosbank::internal::paxos::Message;
use shardpaxosbank::internal::shard::drive::{self, ServerConfig};
use shardpaxosbank::internal::shard::{Input, PeerMessage, Shard};
use shardpaxosbank::internal::sim::{Outbox, Sent, TimedOutput};
use shardpaxosbank::types::{NodeId, Slot, Time, Value};

use super::disk::{Fault, ModelLog};

/// A hash that is the same in every run.
pub fn fingerprint(item: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    item.hash(&mut hasher);
    hasher.finish()
}

/// A part of a state that many states share. It is copied by reference, and compared and hashed by
/// its fingerprint.
pub struct Shared<T> {
    pub fingerprint: u64,
    item: Arc<T>,
}

impl<T: Hash> Shared<T> {
    pub fn new(item: T) -> Shared<T> {
        Shared { fingerprint: fingerprint(&item), item: Arc::new(item) }
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Shared<T> {
        Shared { fingerprint: self.fingerprint, item: self.item.clone() }
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.item
    }
}

impl<T> PartialEq for Shared<T> {
    fn eq(&self, other: &Shared<T>) -> bool {
        self.fingerprint == other.fingerprint
    }
}

impl<T> Eq for Shared<T> {}

impl<T> Hash for Shared<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.fingerprint.hash(state);
    }
}

impl<T: Debug> Debug for Shared<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.item.fmt(f)
    }
}

/// Timers that are due within this time run at once, before anything else happens. They announce
/// proposals, decided slots and outcomes, and their messages may still arrive arbitrarily late.
const SOON: Duration = Duration::from_millis(2);

/// A server. There is no state for a stopped one: nothing is delivered to it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Node {
    pub shard: Shard,
    pub log: ModelLog,
    /// The clock stands still unless an action moves it.
    pub clock: Time,
    /// The number of restarts.
    pub life: u8,
}

/// The result of a turn.
pub struct Turned {
    pub sent: Vec<Sent>,
    /// Describes a promise or an acceptance that left before the disk contained it (P1).
    pub unkept: Option<String>,
    /// The fault struck: the server lost its memory and was restored from its disk.
    pub died: bool,
}

/// The slot that every log begins with.
pub const RULES_SLOT: Slot = Slot(1);

/// The value of [`RULES_SLOT`]: everything that the first leader of a new bank proposes by itself.
pub fn newest_rules() -> Value {
    let mut blocks = Vec::new();
    command::put_level(&mut blocks, Rules { level: HIGHEST_LEVEL, locks: Locks::default() }, "");
    command::put_more_sessions(&mut blocks);
    Value(blocks.into())
}

impl Node {
    /// Starts a server whose log has the newest rules and nothing else.
    pub fn start(config: ServerConfig) -> Node {
        Node::restore(config, ModelLog::with_decided(newest_rules()), Time::default(), 0)
    }

    /// Starts a server that joins a cluster, and has copied the newest rules so far.
    pub fn join(config: ServerConfig) -> Node {
        Node::restore(config, ModelLog::with_decided(newest_rules()).on_new_disk(), Time::default(), 0)
    }

    /// Starts a server that is its whole cluster, and waits until it leads.
    pub fn leader(id: NodeId, topology: Topology) -> Node {
        let config = ServerConfig { timeouts: super::timeouts(), ..ServerConfig::new(id, topology) };
        let mut node = Node::start(config);
        while !node.shard.replica().is_leader() {
            node.clock = node.shard.next_deadline().max(node.clock);
            node.turn(vec![Input::Timer { random: 1 }], None);
        }
        node
    }

    /// Drops the memory and restores the server from its disk.
    pub fn restart(&mut self, topology: Topology, timeouts: Timeouts) {
        let log = self.log.reopen();
        let roster = self.shard.roster().clone();
        let config = ServerConfig { timeouts, roster, ..ServerConfig::new(self.shard.id(), topology) };
        *self = Node::restore(config, log, self.clock, self.life + 1);
    }

    fn restore(config: ServerConfig, mut log: ModelLog, clock: Time, life: u8) -> Node {
        let recovered = log.durable().recovered();
        let id = config.server;
        let roster = config.roster.clone();
        let shard = drive::restore(config, clock, 0, &mut log, recovered)
            .expect("a disk of the model can always be read");
        assert_eq!(shard.bank().rules().level, HIGHEST_LEVEL, "the model checks the rules that ship");
        let mut node = Node { shard, log, clock, life };
        // Connections to other clusters open at once and never fail.
        let others = roster.servers().filter(|server| !roster.same_cluster(*server, id));
        let connected = others.map(|server| Input::Remote(LinkEvent::Connected(server)));
        let turned = node.turn(connected.collect(), None);
        assert!(turned.sent.is_empty(), "a server that starts has nothing to say: {:?}", turned.sent);
        node
    }

    /// Runs one turn, and those that the core's backlog and timers request immediately afterwards.
    pub fn turn(&mut self, inputs: Vec<Input>, fault: Option<Fault>) -> Turned {
        let mut turned = self.single_turn(inputs, fault);
        while !turned.died {
            let deadline = self.shard.next_deadline();
            let more = if self.shard.has_backlog() {
                self.single_turn(Vec::new(), None)
            } else if deadline > self.clock && deadline <= self.clock + SOON {
                self.clock = deadline;
                self.single_turn(vec![Input::Timer { random: 0 }], None)
            } else {
                break;
            };
            turned.sent.extend(more.sent);
            turned.unkept = turned.unkept.or(more.unkept);
        }
        turned
    }

    fn single_turn(&mut self, inputs: Vec<Input>, fault: Option<Fault>) -> Turned {
        let mut outbox = Outbox::new(self.clock, 0);
        self.log.begin_turn(fault);
        let done = drive::turn(self.clock, &mut self.shard, &mut self.log, inputs, &mut outbox);
        let unkept = outbox.outgoing.iter().find_map(|outgoing| self.unkept(outgoing));
        self.log.end_turn();
        let sent = outbox.outgoing.into_iter().map(|outgoing| outgoing.sent).collect();
        Turned { sent, unkept, died: done.is_err() }
    }

    /// P1: when a promise or an acceptance leaves, the disk must contain it, and everything that it
    /// says about slots.
    fn unkept(&self, outgoing: &TimedOutput) -> Option<String> {
        let Sent::Peer(to, PeerMessage::Paxos(message)) = &outgoing.sent else { return None };
        let disk = &self.log.synced[outgoing.syncs];
        let (ballot, position) = match message {
            Message::Prepare(m) => (m.ballot, m.decided),
            Message::Promise(m) => (m.ballot, Slot(m.decided.0 + m.votes.len() as u64)),
            Message::Accepted(m) => (m.ballot, m.position),
            Message::HeartbeatReply(m) => (m.ballot, m.position),
            _ => return None,
        };
        let promised = disk.promised >= ballot;
        let stored = (1..=position.0).map(Slot).all(|slot| {
            let Some((stored_in, value)) = disk.value(slot) else { return false };
            // A decided slot may be stored with an older ballot, and so may a vote that a promise
            // reports.
            let decided = slot <= self.shard.replica().decided() && Some(value) == self.decided_value(slot);
            *stored_in == ballot || decided || matches!(message, Message::Promise(_))
        });
        (!promised || !stored).then(|| format!("{message:?} to {to}, but the disk holds {disk:?}"))
    }

    /// The value of a decided slot.
    pub fn decided_value(&self, slot: Slot) -> Option<&Value> {
        let in_memory = self.shard.replica().entry(slot);
        in_memory.or_else(|| self.log.durable().value(slot)).map(|(_, value)| value)
    }
}
