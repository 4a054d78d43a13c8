//! Collects trace events from many threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

use crossbeam::channel::{Receiver, Sender, unbounded};

use crate::bank::Bank;
use crate::bank::command::{self, Command, TxnRange};
use crate::base::types::{Ballot, ClientId, NodeId, Slot, Time, Value};
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::coordinator::{self, Coordinator, LinkEvent, Op, Outcome};
use crate::paxos::{self, Message};
use crate::shard;

/// The number of events after which a recording ends.
pub const MAX_EVENTS: usize = 200_000;

/// The sender or receiver of a message, or the party at which an event happens.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Actor {
    Server(NodeId),
    Coordinator(u32),
    /// The other end of a connection to the server that reports the event, known only by the
    /// connection's number.
    Connection(ClientId),
}

#[derive(Clone, PartialEq, Debug)]
pub enum TracePacket {
    Peer(Message),
    Request(ShardRequest),
    Response(ShardResponse),
}

#[derive(Clone, Debug)]
pub struct TraceEvent {
    pub at: Time,
    pub actor: Actor,
    pub what: TraceEventKind,
}

#[derive(Clone, Debug)]
pub enum TraceEventKind {
    Sent {
        to: Actor,
        packet: TracePacket,
    },
    Received {
        from: Actor,
        packet: TracePacket,
    },
    /// The state of a server when its recording began, or went on after a gap.
    State(Box<Bank>),
    /// The server has finished a sync that began at `since`. Its votes for the slots in `votes` are
    /// now durable.
    Synced {
        since: Time,
        votes: Vec<Slot>,
    },
    /// The server has applied the decided slot. `value` is `None` if the server no longer had it in
    /// memory.
    Applied {
        slot: Slot,
        value: Option<Value>,
    },
    /// The server has replaced the `value` that it had accepted in `ballot` by another.
    Overwritten {
        slot: Slot,
        ballot: Ballot,
        value: Value,
    },
    Paxos(paxos::Event),
    Shard(shard::Event),
    /// The server was disconnected or has stopped, or the coordinator has died.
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
    /// The coordinator has assigned the transaction ids in `range` to the operations with `tags`,
    /// in order.
    IdsAssigned {
        range: TxnRange,
        tags: Vec<u64>,
    },
    /// The request with the number `request`, sent to the server `to`, reads a balance for the
    /// operation with `tag`.
    Reads {
        to: NodeId,
        request: u64,
        tag: u64,
    },
}

/// The events of a recording.
#[derive(Default, Debug)]
pub struct TraceRecording {
    /// The events in chronological order.
    pub events: Vec<TraceEvent>,
    /// Whether the recording ended early because it reached its limit of events.
    pub is_truncated: bool,
}

/// A handle to the trace recorder, which all threads of a bank share.
#[derive(Clone, Debug)]
pub struct Recorder(Arc<RecorderState>);

#[derive(Debug)]
struct RecorderState {
    /// The number of the current recording, or 0 if there is none or it is paused.
    recording: AtomicU64,
    /// The number of recordings begun so far.
    recordings: AtomicU64,
    /// The number of further events that the current recording accepts.
    events_left: AtomicUsize,
    is_truncated: AtomicBool,
    chunks: (Sender<RecordedChunk>, Receiver<RecordedChunk>),
    origin: Instant,
}

#[derive(Debug)]
struct RecordedChunk {
    recording: u64,
    events: Vec<TraceEvent>,
}

impl Default for Recorder {
    fn default() -> Recorder {
        Recorder(Arc::new(RecorderState {
            recording: AtomicU64::new(0),
            recordings: AtomicU64::new(0),
            events_left: AtomicUsize::new(0),
            is_truncated: AtomicBool::new(false),
            chunks: unbounded(),
            origin: Instant::now(),
        }))
    }
}

impl Recorder {
    /// The number of the current recording, or 0 if there is none or it is paused.
    #[inline]
    pub fn recording_number(&self) -> u64 {
        self.0.recording.load(Ordering::Relaxed)
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.recording_number() != 0
    }

    /// The current time for the events of a real bank. Simulations supply their own time.
    pub fn now(&self) -> Time {
        Time(self.0.origin.elapsed().as_micros() as u64)
    }

    /// Begins a recording of at most `limit` events.
    pub fn begin(&self, limit: usize) {
        self.begin_paused(limit);
        self.resume();
    }

    /// Like [`Recorder::begin`], but records nothing until [`Recorder::resume`].
    pub(crate) fn begin_paused(&self, limit: usize) {
        self.pause();
        self.0.chunks.1.try_iter().for_each(drop);
        self.0.events_left.store(limit, Ordering::Relaxed);
        self.0.is_truncated.store(false, Ordering::Relaxed);
        self.0.recordings.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn pause(&self) {
        self.0.recording.store(0, Ordering::Release);
    }

    /// Continues the last recording, if there is one and it is not full.
    pub(crate) fn resume(&self) {
        if !self.is_truncated() {
            self.0.recording.store(self.0.recordings.load(Ordering::Relaxed), Ordering::Release);
        }
    }

    /// Whether the last recording has reached its limit of events.
    pub(crate) fn is_truncated(&self) -> bool {
        self.0.is_truncated.load(Ordering::Relaxed)
    }

    /// Moves the events so far to `record`, which has the earlier events of the same recording.
    pub(crate) fn collect(&self, record: &mut TraceRecording) {
        let recording = self.0.recordings.load(Ordering::Relaxed);
        let chunks = self.0.chunks.1.try_iter().filter(|chunk| chunk.recording == recording);
        record.events.extend(chunks.flat_map(|chunk| chunk.events));
        // The sort is stable, so events of one server keep their order.
        record.events.sort_by_key(|event| event.at);
        record.is_truncated = self.is_truncated();
    }

    /// Ends the recording and returns it.
    pub fn end(&self) -> TraceRecording {
        self.pause();
        let mut record = TraceRecording::default();
        self.collect(&mut record);
        record
    }

    /// Adds the events of one thread, which are in chronological order. If they exceed the limit,
    /// they are dropped and the recording ends. Returns whether it goes on.
    pub fn add(&self, events: Vec<TraceEvent>) -> bool {
        let recording = self.recording_number();
        let count = events.len();
        if recording == 0 || count == 0 {
            return recording != 0;
        }
        let take = |left: usize| left.checked_sub(count);
        if self.0.events_left.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_err() {
            self.0.is_truncated.store(true, Ordering::Relaxed);
            self.pause();
            return false;
        }
        // The send cannot fail, because the recorder also owns the receiver.
        let _ = self.0.chunks.0.send(RecordedChunk { recording, events });
        true
    }

    pub(crate) fn add_one(&self, at: Time, actor: Actor, what: TraceEventKind) {
        self.add(vec![TraceEvent { at, actor, what }]);
    }
}

/// Converts an input of a coordinator into an event, if the page can show it.
pub(crate) fn coordinator_input(at: Time, actor: Actor, input: &coordinator::Input) -> Option<TraceEvent> {
    let what = match input {
        coordinator::Input::Submit { tag, op } | coordinator::Input::Enqueue { tag, op, .. } => {
            TraceEventKind::Submitted { tag: *tag, op: op.clone() }
        }
        coordinator::Input::Link(LinkEvent::Response { from, response }) => TraceEventKind::Received {
            from: Actor::Server(*from),
            packet: TracePacket::Response(response.clone()),
        },
        _ => return None,
    };
    Some(TraceEvent { at, actor, what })
}

/// Returns the events for the requests that a coordinator sends, including those that link each
/// request to its operations.
pub(crate) fn coordinator_sends(
    at: Time,
    actor: Actor,
    coordinator: &Coordinator,
    sends: &[(NodeId, ShardRequest)],
) -> Vec<TraceEvent> {
    let mut events = Vec::new();
    let mut add = |what| events.push(TraceEvent { at, actor, what });
    for (to, request) in sends {
        match request {
            ShardRequest::Submit { blocks, .. } => {
                for block in command::blocks(&blocks.0).flatten() {
                    let executes = matches!(
                        block,
                        Command::Transfers { .. }
                            | Command::Prepare { .. }
                            | Command::Transaction { .. }
                            | Command::Reads(_)
                    );
                    if executes
                        && let Some(range) = block.range()
                        && let Some(tags) = coordinator.tags_of(range)
                    {
                        add(TraceEventKind::IdsAssigned { range, tags: tags.to_vec() });
                    }
                }
            }
            ShardRequest::Read { request, .. } | ShardRequest::LocalRead { request, .. } => {
                if let Some(tag) = coordinator.reader_of(*to, *request) {
                    add(TraceEventKind::Reads { to: *to, request: *request, tag });
                }
            }
            ShardRequest::Status { .. }
            | ShardRequest::Journal { .. }
            | ShardRequest::Clock { .. }
            | ShardRequest::Account { .. }
            | ShardRequest::Books { .. }
            | ShardRequest::Key { .. }
            | ShardRequest::Statement { .. }
            | ShardRequest::Probe { .. } => {}
        }
        add(TraceEventKind::Sent { to: Actor::Server(*to), packet: TracePacket::Request(request.clone()) });
    }
    events
}
