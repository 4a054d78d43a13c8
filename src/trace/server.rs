//! Records the turns of one server. A *turn* is one iteration of its event loop.

use std::io;

use super::recorder::{Actor, Recorder, TraceEvent, TraceEventKind, TracePacket};
use crate::base::types::{Ballot, ClientId, NodeId, Slot, Time, Value};
use crate::base::vec_map::VecMap;
use crate::coordinator::LinkEvent;
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::paxos::{self, Message};
use crate::shard::drive::{self, Ports};
use crate::shard::witness::Testimony;
use crate::shard::{self, Input, PeerMessage, Shard};
use crate::wal::{CommitStats, StableLog};

/// The recorder of one server, with the part of the server's state that it has already recorded.
#[derive(Debug)]
pub struct ServerTap {
    me: NodeId,
    recorder: Recorder,
    /// The number of the recording for which the fields below are valid.
    recording: u64,
    applied: Slot,
    /// This server's votes for the slots after `applied`.
    votes: VecMap<Slot, (Ballot, Value)>,
}

impl ServerTap {
    pub fn new(me: NodeId, recorder: Recorder) -> ServerTap {
        ServerTap { me, recorder, recording: 0, applied: Slot::ZERO, votes: VecMap::new() }
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.recorder.is_on()
    }

    pub(crate) fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    /// Notes that the server has restarted from its disk, so that the next turn records its state
    /// again.
    pub(crate) fn note_restart(&mut self) {
        self.recording = 0;
    }

    /// Records that the server is down, or is back: `what` is [`TraceEventKind::Down`] or
    /// [`TraceEventKind::Up`].
    pub(crate) fn record_up_or_down(&self, at: Time, what: TraceEventKind) {
        self.recorder.add_one(at, Actor::Server(self.me), what);
    }

    /// Runs [`drive::turn`] and records it. `clock` returns the time on the recorder's clock.
    pub fn turn<P: Ports>(
        &mut self,
        now: Time,
        shard: &mut Shard,
        wal: &mut impl StableLog,
        inputs: Vec<Input>,
        ports: &mut P,
        clock: impl Fn(&P) -> Time,
    ) -> io::Result<()> {
        let at = clock(ports);
        let mut tapped =
            Tapped { since: at, unsynced: Vec::new(), events: Vec::new(), tap: self, ports, clock };
        // The server may have applied slots while the recording was paused.
        let has_gap = tapped.tap.applied != shard.bank().applied();
        if has_gap || tapped.tap.recording != tapped.tap.recorder.recording_number() {
            tapped.begin(at, shard);
        }
        for input in &inputs {
            tapped.received(at, input);
        }
        let done = drive::turn(now, shard, wal, inputs, &mut tapped);
        let events = tapped.events;
        if !self.recorder.add(events) {
            // The turn is missing from the recording, so the next one records the state again.
            self.recording = 0;
        }
        done
    }
}

/// A wrapper that forwards every call to `ports`, and records the messages, syncs and events that
/// the page can show.
struct Tapped<'a, P, C> {
    tap: &'a mut ServerTap,
    ports: &'a mut P,
    clock: C,
    events: Vec<TraceEvent>,
    /// The time of the last flush, or else of the turn's start. The next sync is taken to begin
    /// then.
    since: Time,
    /// The slots for which this turn has votes that are not on disk yet.
    unsynced: Vec<Slot>,
}

impl<P: Ports, C: Fn(&P) -> Time> Tapped<'_, P, C> {
    fn push(&mut self, at: Time, what: TraceEventKind) {
        self.events.push(TraceEvent { at, actor: Actor::Server(self.tap.me), what });
    }

    fn sent(&mut self, to: Actor, packet: TracePacket) {
        let at = (self.clock)(self.ports);
        self.push(at, TraceEventKind::Sent { to, packet });
    }

    fn begin(&mut self, at: Time, shard: &Shard) {
        self.tap.recording = self.tap.recorder.recording_number();
        self.tap.applied = shard.bank().applied();
        self.tap.votes.clear();
        self.note_votes(shard);
        self.unsynced.clear();
        self.push(at, TraceEventKind::State(Box::new(shard.bank().clone())));
    }

    fn received(&mut self, at: Time, input: &Input) {
        let (from, packet) = match input {
            Input::Peer { from, message: PeerMessage::Paxos(message) } if is_shown(message) => {
                (Actor::Server(*from), TracePacket::Peer(message.clone()))
            }
            Input::Request { client, request } => {
                (Actor::Connection(*client), TracePacket::Request(request.clone()))
            }
            Input::Remote(LinkEvent::Response { from, response }) => {
                (Actor::Server(*from), TracePacket::Response(response.clone()))
            }
            _ => return,
        };
        self.push(at, TraceEventKind::Received { from, packet });
    }

    /// Adds to `unsynced` the slots whose votes are new, or have another ballot than before.
    fn note_votes(&mut self, shard: &Shard) {
        let mut slot = self.tap.applied.next();
        while let Some(vote) = shard.replica().entry(slot) {
            let old = self.tap.votes.insert(slot, vote.clone());
            if old.as_ref().is_none_or(|(ballot, _)| *ballot != vote.0) {
                self.unsynced.push(slot);
                if let Some((ballot, value)) = old.filter(|(_, value)| *value != vote.1) {
                    self.push((self.clock)(self.ports), TraceEventKind::Overwritten { slot, ballot, value });
                }
            }
            slot = slot.next();
        }
    }
}

/// Whether the page can show a message of this kind. Pieces of snapshots are left out, because they
/// would only fill the recording.
fn is_shown(message: &Message) -> bool {
    !matches!(message, Message::Piece { .. } | Message::GetPiece { .. })
}

impl<P: Ports, C: Fn(&P) -> Time> Ports for Tapped<'_, P, C> {
    fn peer(&mut self, to: NodeId, message: &PeerMessage) {
        if let Some(shown) = message.as_paxos().filter(|message| is_shown(message)) {
            self.sent(Actor::Server(to), TracePacket::Peer(shown.clone()));
        }
        self.ports.peer(to, message);
    }

    fn client(&mut self, to: ClientId, response: ShardResponse) {
        self.sent(Actor::Connection(to), TracePacket::Response(response.clone()));
        self.ports.client(to, response);
    }

    fn remote(&mut self, to: NodeId, request: ShardRequest) {
        self.sent(Actor::Server(to), TracePacket::Request(request.clone()));
        self.ports.remote(to, request);
    }

    fn testimony(&mut self, to: NodeId, testimony: Testimony) {
        self.ports.testimony(to, testimony);
    }

    fn connect(&mut self, to: NodeId) {
        self.ports.connect(to);
    }

    fn flush(&mut self) {
        self.ports.flush();
        self.since = (self.clock)(self.ports);
    }

    fn synced(&mut self, stats: &CommitStats) {
        self.ports.synced(stats);
        let at = (self.clock)(self.ports);
        let votes = std::mem::take(&mut self.unsynced);
        self.push(at, TraceEventKind::Synced { since: self.since, votes });
    }

    fn stepped(&mut self, shard: &Shard) {
        let at = (self.clock)(self.ports);
        self.note_votes(shard);
        while self.tap.applied < shard.bank().applied() {
            let slot = self.tap.applied.next();
            self.tap.applied = slot;
            self.tap.votes.remove(&slot);
            let value = shard.replica().entry(slot).map(|(_, value)| value.clone());
            self.push(at, TraceEventKind::Applied { slot, value });
        }
        self.ports.stepped(shard);
    }

    fn paxos_event(&mut self, event: paxos::Event) {
        // A turn reports its events after its messages, but a leader wins before it sends any.
        let is_from_winner = |sent: &TraceEvent| match (&event, &sent.what) {
            (
                paxos::Event::Leading { ballot, .. },
                TraceEventKind::Sent { packet: TracePacket::Peer(message), .. },
            ) => message.senders_ballot() == Some(*ballot) && !matches!(message, Message::Prepare(_)),
            _ => false,
        };
        let index = self.events.iter().position(is_from_winner).unwrap_or(self.events.len());
        let at = self.events.get(index).map_or_else(|| (self.clock)(self.ports), |sent| sent.at);
        let what = TraceEventKind::Paxos(event.clone());
        self.events.insert(index, TraceEvent { at, actor: Actor::Server(self.tap.me), what });
        self.ports.paxos_event(event);
    }

    fn shard_event(&mut self, event: shard::Event) {
        if !matches!(event, shard::Event::Led { .. } | shard::Event::Applied { .. }) {
            let at = (self.clock)(self.ports);
            self.push(at, TraceEventKind::Shard(event.clone()));
        }
        self.ports.shard_event(event);
    }
}
