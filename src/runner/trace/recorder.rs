//! Collects events from many threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

use crossbeam::channel::{Receiver, Sender, unbounded};

use crate::bank::Bank;
use crate::bank::command::{self, Command, Range};
use crate::base::types::{ClientId, NodeId, Slot, Time, Value};
use crate::paxos::{self, Message};
use crate::shard;
use crate::two_phase::message::{Request, Response};
use crate::two_phase::{self, Coordinator, Op, Outcome};

/// The number of events after which a recording ends.
pub const LIMIT: usize = 200_000;

/// An end of a message.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Place {
    Server(NodeId),
    Coordinator(u32),
    /// The other end of this connection to the server that reports the event.
    Connection(ClientId),
}

#[derive(Clone, PartialEq, Debug)]
pub enum Packet {
    Peer(Message),
    Request(Request),
    Response(Response),
}

#[derive(Clone, Debug)]
pub struct Event {
    pub at: Time,
    pub place: Place,
    pub what: What,
}

#[derive(Clone, Debug)]
pub enum What {
    Sent {
        to: Place,
        packet: Packet,
    },
    Received {
        from: Place,
        packet: Packet,
    },
    /// The state of a server when its recording began.
    State(Box<Bank>),
    /// The server has waited for its disk since then, which holds its votes for these slots now.
    Synced {
        since: Time,
        votes: Vec<Slot>,
    },
    /// The server knows the slot as decided, and has applied it. The value is missing if the server
    /// no longer had it in memory.
    Applied {
        slot: Slot,
        value: Option<Value>,
    },
    Paxos(paxos::Event),
    Shard(shard::Event),
    /// The server was disconnected or has stopped.
    Down,
    /// The server is back.
    Up,
    /// A client has given this operation to the coordinator.
    Submitted {
        tag: u64,
        op: Op,
    },
    Answered {
        tag: u64,
        outcome: Outcome,
    },
    /// The coordinator has given these ids to the operations with these tags.
    Named {
        range: Range,
        tags: Vec<u64>,
    },
    /// This request reads a balance for the operation with this tag.
    Reads {
        to: NodeId,
        request: u64,
        tag: u64,
    },
}

/// A finished recording.
#[derive(Debug)]
pub struct Record {
    /// In the order of time.
    pub events: Vec<Event>,
    /// Whether more happened than a recording holds.
    pub is_cut: bool,
}

/// A handle that all threads of a bank share.
#[derive(Clone, Debug)]
pub struct Recorder(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// The number of the present recording, or 0 if there is none.
    run: AtomicU64,
    runs: AtomicU64,
    /// How many more events this recording takes.
    left: AtomicUsize,
    is_cut: AtomicBool,
    chunks: (Sender<Chunk>, Receiver<Chunk>),
    origin: Instant,
}

#[derive(Debug)]
struct Chunk {
    run: u64,
    events: Vec<Event>,
}

impl Default for Recorder {
    fn default() -> Recorder {
        Recorder(Arc::new(Shared {
            run: AtomicU64::new(0),
            runs: AtomicU64::new(0),
            left: AtomicUsize::new(0),
            is_cut: AtomicBool::new(false),
            chunks: unbounded(),
            origin: Instant::now(),
        }))
    }
}

impl Recorder {
    /// The number of the present recording, or 0 if there is none.
    #[inline]
    pub fn run(&self) -> u64 {
        self.0.run.load(Ordering::Relaxed)
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.run() != 0
    }

    /// The time for events of a real bank. Simulations have their own.
    pub fn now(&self) -> Time {
        Time(self.0.origin.elapsed().as_micros() as u64)
    }

    /// Begins a recording of at most `limit` events.
    pub fn begin(&self, limit: usize) {
        self.0.chunks.1.try_iter().for_each(drop);
        self.0.left.store(limit, Ordering::Relaxed);
        self.0.is_cut.store(false, Ordering::Relaxed);
        let run = self.0.runs.fetch_add(1, Ordering::Relaxed) + 1;
        self.0.run.store(run, Ordering::Release);
    }

    /// Ends the recording and returns it.
    pub fn end(&self) -> Record {
        let run = self.0.runs.load(Ordering::Relaxed);
        self.0.run.store(0, Ordering::Release);
        let chunks = self.0.chunks.1.try_iter().filter(|chunk| chunk.run == run);
        let mut events: Vec<Event> = chunks.flat_map(|chunk| chunk.events).collect();
        // The sort is stable, so events of one server keep their order.
        events.sort_by_key(|event| event.at);
        Record { events, is_cut: self.0.is_cut.load(Ordering::Relaxed) }
    }

    /// Adds what one thread has seen, in the order of time. A recording that is full ends.
    pub fn add(&self, events: Vec<Event>) {
        let run = self.run();
        let count = events.len();
        if run == 0 || count == 0 {
            return;
        }
        let take = |left: usize| left.checked_sub(count);
        if self.0.left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_err() {
            self.0.is_cut.store(true, Ordering::Relaxed);
            self.0.run.store(0, Ordering::Release);
            return;
        }
        // This recorder has the receiver, too, so the channel is open.
        let _ = self.0.chunks.0.send(Chunk { run, events });
    }

    pub(crate) fn add_one(&self, at: Time, place: Place, what: What) {
        self.add(vec![Event { at, place, what }]);
    }
}

/// The event of an input of a coordinator, if the page can show it.
pub(crate) fn coordinator_input(at: Time, place: Place, input: &two_phase::Input) -> Option<Event> {
    let what = match input {
        two_phase::Input::Submit { tag, op } | two_phase::Input::Enqueue { tag, op, .. } => {
            What::Submitted { tag: *tag, op: op.clone() }
        }
        two_phase::Input::Response { from, response } => {
            What::Received { from: Place::Server(*from), packet: Packet::Response(response.clone()) }
        }
        _ => return None,
    };
    Some(Event { at, place, what })
}

/// The events of requests that leave a coordinator, with the operations that they serve.
pub(crate) fn coordinator_sends(
    at: Time,
    place: Place,
    coordinator: &Coordinator,
    sends: &[(NodeId, Request)],
) -> Vec<Event> {
    let mut events = Vec::new();
    let mut add = |what| events.push(Event { at, place, what });
    for (to, request) in sends {
        match request {
            Request::Submit { blocks, .. } => {
                for block in command::blocks(&blocks.0).flatten() {
                    let executes = matches!(
                        block,
                        Command::Transfers { .. } | Command::Prepare { .. } | Command::Transaction { .. }
                    );
                    if let Some(range) = block.range().filter(|_| executes)
                        && let Some(tags) = coordinator.tags_of(range)
                    {
                        add(What::Named { range, tags: tags.to_vec() });
                    }
                }
            }
            Request::Read { request, .. } | Request::LocalRead { request, .. } => {
                let tag = coordinator.reader_of(*to, *request);
                if let Some(tag) = tag {
                    add(What::Reads { to: *to, request: *request, tag });
                }
            }
            Request::Status { .. }
            | Request::Journal { .. }
            | Request::Clock { .. }
            | Request::Account { .. }
            | Request::Books { .. }
            | Request::Key { .. }
            | Request::Statement { .. }
            | Request::Probe { .. } => {}
        }
        add(What::Sent { to: Place::Server(*to), packet: Packet::Request(request.clone()) });
    }
    events
}
