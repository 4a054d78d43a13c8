//! Watches the turns of servers: tells their promises, votes and decisions, and crashes them in the
//! middle of a turn.
//!
//! Such a crash cuts the power of the disk and drops all later messages of the turn. The server has
//! therefore stored and sent exactly what came before it.

use std::collections::BTreeSet;

use super::messages::Label;
use super::triggers::{Crash, Moment};
use super::{Stage, Topic};
use crate::base::types::{Ballot, ClientId, NodeId, Slot, Time, Value};
use crate::base::vec_map::VecMap;
use crate::coordinator::CoordinatorEvent;
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::paxos::{self, Standing};
use crate::runner::report::ElectionReport;
use crate::shard::drive::Ports;
use crate::shard::witness::Testimony;
use crate::shard::{self, PeerMessage, Shard};
use crate::sim::world::disk::SimDisk;
use crate::sim::world::network::Endpoint;
use crate::sim::world::outbox::Outbox;
use crate::two_phase::CommitEvent;
use crate::wal::CommitStats;

/// The state of a server, as far as it has been told.
#[derive(Default)]
pub(super) struct ServerView {
    promised: Ballot,
    is_leader: bool,
    applied: Slot,
    /// The votes for the slots after `applied`.
    votes: VecMap<Slot, (Ballot, Value)>,
}

#[derive(Default)]
pub(super) struct SlotView {
    /// The servers whose disks have a vote, by its ballot.
    voters: VecMap<Ballot, BTreeSet<NodeId>>,
    is_chosen: bool,
    /// The value, once a server has applied it.
    decided: Option<Value>,
    /// A description of each effect of the decided value, such as a vote or a commit.
    effects: Vec<String>,
}

impl Stage {
    /// Takes note of the state that a server has read from its disk, and tells it.
    pub(crate) fn watch_start(&mut self, now: Time, shard: &Shard) {
        let id = shard.id();
        let replica = shard.replica();
        let applied = shard.bank().applied();
        let slots = (applied.0 + 1..).map(Slot);
        let votes = VecMap::from_iter(slots.map_while(|slot| Some((slot, replica.entry(slot)?.clone()))));

        let mut text =
            format!("{id} starts from its disk: promised {}, decided slot {applied}", replica.promised());
        for (slot, (ballot, value)) in &votes {
            text += &self.transactions.vote_clause(*slot, *ballot, value);
        }
        self.tell(now, Topic::Protocol, text);
        self.servers
            .insert(id, ServerView { promised: replica.promised(), is_leader: false, applied, votes });
    }

    /// Whether a transaction was ever proposed for this slot in the cluster of `server`.
    pub(super) fn has_transaction(&self, server: NodeId, slot: Slot) -> bool {
        self.slots.contains_key(&(self.roster.shard_of(server), slot))
    }

    /// Returns the last slot up to `end` that has a transaction, and that `server` has not applied.
    pub(super) fn news_for(&self, server: NodeId, end: Slot) -> Option<Slot> {
        let applied = self.servers.get(&server).map_or(Slot::ZERO, |view| view.applied);
        (applied.0 + 1..=end.0).rev().map(Slot).find(|slot| self.has_transaction(server, *slot))
    }
}

/// A record that a turn is about to sync, and that the textbook knows.
enum Write {
    Promise(Ballot),
    /// A promise to a leader whose `Prepare` the server has missed.
    Following(Ballot, NodeId),
    /// `replaced` describes another value for which the server had voted.
    Vote {
        slot: Slot,
        ballot: Ballot,
        replaced: Option<String>,
        members: BTreeSet<NodeId>,
    },
    /// The value of a slot that is decided already.
    Decided,
}

/// Watches one turn.
struct Watcher<'a> {
    stage: &'a mut Stage,
    now: Time,
    id: NodeId,
    disk: &'a SimDisk,
    clients: &'a VecMap<ClientId, Endpoint>,
    /// The lines about proposals, which follow those about the election that led to them.
    proposals: Vec<String>,
    writes: Vec<Write>,
    crash: Option<Crash>,
    /// Whether the turn has gone on beyond the crash, so that nothing in it is true.
    is_void: bool,
}

impl Watcher<'_> {
    fn tell(&mut self, text: String) {
        self.stage.tell(self.now, Topic::Protocol, text);
    }

    fn tell_proposals(&mut self) {
        for line in std::mem::take(&mut self.proposals) {
            self.tell(line);
        }
    }

    fn suffer(&mut self, crash: Option<Crash>) {
        if crash.is_some() {
            self.disk.set_fuse(Some(0));
            self.crash = crash;
        }
    }

    /// Whether the server lives to send a message.
    fn sends(&mut self, label: Option<Label>) -> bool {
        if self.crash.is_some() {
            return false;
        }
        let crash = label.and_then(|label| self.stage.crash_at_message(&label));
        self.suffer(crash);
        self.crash.as_ref().is_none_or(|crash| crash.moment == Moment::After)
    }

    /// Compares the server with its state after the last pass.
    fn compare(&mut self, shard: &Shard) {
        self.tell_proposals();
        self.is_void = self.crash.is_some();
        if self.is_void {
            return;
        }

        let replica = shard.replica();
        let mut view = self.stage.servers.remove(&self.id).unwrap_or_default();
        // The start of an epoch is told with the switch.
        if replica.promised() > view.promised && replica.promised().leader().is_some() {
            self.writes.push(match replica.standing(self.now) {
                Standing::Following(leader) => Write::Following(replica.promised(), leader),
                _ => Write::Promise(replica.promised()),
            });
        }
        // A leader that decides a switch has stepped down by now.
        let has_switched = replica.promised().epoch() > view.promised.epoch();
        let leads = view.is_leader && (replica.is_leader() || has_switched);
        for slot in (view.applied.0 + 1..=shard.bank().applied().0).map(Slot) {
            let vote = view.votes.remove(&slot).map(|(_, value)| value);
            self.tell_decision(shard, slot, vote, leads);
        }
        view.applied = shard.bank().applied();
        for slot in (view.applied.0 + 1..=replica.position().0).map(Slot) {
            if let Some(vote) = replica.entry(slot).filter(|vote| view.votes.get(&slot) != Some(vote)) {
                let before = view.votes.insert(slot, vote.clone());
                self.note_vote(shard, slot, vote, before.map(|(_, value)| value));
            }
        }

        view.promised = replica.promised();
        view.is_leader = replica.is_leader();
        self.stage.servers.insert(self.id, view);
    }

    /// `vote` is the value for which the server had voted.
    fn tell_decision(&mut self, shard: &Shard, slot: Slot, vote: Option<Value>, leads: bool) {
        let id = self.id;
        let Stage { slots, transactions, .. } = &mut *self.stage;
        let Some(view) = slots.get_mut(&(shard.shard(), slot)) else { return };
        let is_first = view.decided.is_none();
        if is_first && let Some(value) = shard.replica().entry(slot).map(|(_, value)| value).or(vote.as_ref())
        {
            view.effects = transactions.effects(shard.shard(), value, shard.bank());
            view.decided = Some(value.clone());
        }

        let mut text = format!("{id} {} slot {slot}", if leads { "decides" } else { "learns" });
        if (is_first || leads) && !view.effects.is_empty() {
            text += &format!(": {}", view.effects.join("; "));
        }
        if vote != view.decided {
            self.writes.push(Write::Decided);
            text.extend(
                vote.and_then(|vote| transactions.describe(&vote)).map(|old| format!(", and drops {old}")),
            );
        }
        self.tell(text);
    }

    /// `before` is the value of the server's last vote for this slot.
    fn note_vote(
        &mut self,
        shard: &Shard,
        slot: Slot,
        (ballot, value): &(Ballot, Value),
        before: Option<Value>,
    ) {
        let Stage { slots, transactions, .. } = &mut *self.stage;
        let described = transactions.describe(value);
        let replaced = before.filter(|old| old != value).and_then(|old| transactions.describe(&old));
        if described.is_none() && replaced.is_none() {
            return;
        }

        slots.entry((shard.shard(), slot)).or_default();
        if let Some(value) = described.filter(|_| shard.replica().is_leader()) {
            self.proposals.push(format!("{} proposes {value} for slot {slot}", self.id));
        }
        let members = shard.replica().lineup().members.clone();
        self.writes.push(Write::Vote { slot, ballot: *ballot, replaced, members });
    }

    fn before_sync(&mut self) {
        self.tell_proposals();
        if self.crash.is_none() && !self.writes.is_empty() {
            let crash = self.stage.crash_at_sync(self.id, Moment::Before);
            self.suffer(crash);
        }
    }

    fn after_sync(&mut self) {
        let id = self.id;
        let writes = std::mem::take(&mut self.writes);
        if writes.is_empty() {
            return;
        }

        self.stage.tell(self.now, Topic::Syncs, format!("{id} syncs its log"));
        for write in writes {
            match write {
                Write::Promise(ballot) => self.tell(format!("{id} promises ballot {ballot}")),
                Write::Following(ballot, leader) => {
                    self.tell(format!("{id} hears of ballot {ballot}, and follows {leader}"))
                }
                Write::Vote { slot, ballot, replaced, members } => {
                    self.tell_vote(slot, ballot, replaced, &members)
                }
                Write::Decided => {}
            }
        }
        let crash = self.stage.crash_at_sync(id, Moment::After);
        self.suffer(crash);
    }

    fn tell_vote(
        &mut self,
        slot: Slot,
        ballot: Ballot,
        replaced: Option<String>,
        members: &BTreeSet<NodeId>,
    ) {
        let roster = &self.stage.roster;
        let view = self.stage.slots.entry((roster.shard_of(self.id), slot)).or_default();
        let voters = view.voters.entry(ballot).or_default();
        voters.insert(self.id);

        let mut text = format!("{} accepts slot {slot}", self.id);
        text.extend(replaced.map(|old| format!(", and drops {old}")));
        if voters.intersection(members).count() > members.len() / 2 && !view.is_chosen {
            view.is_chosen = true;
            text += ", so a majority has chosen it";
        }
        self.tell(text);
    }

    fn paxos_event(&mut self, event: &paxos::Event) {
        let id = self.id;
        match *event {
            paxos::Event::PreVoteBegun => self.stage.tell_once(self.now, format!("{id} misses a leader")),
            paxos::Event::Campaigning { ballot } => {
                self.tell(format!("{id} starts phase 1 in ballot {ballot}"))
            }
            paxos::Event::Leading { ballot, decided, phase1_end } => {
                self.tell(format!("{id} has a majority of promises, and leads in ballot {ballot}"));
                self.stage.elections.push(ElectionReport {
                    shard: self.stage.roster.shard_of(id),
                    server: id,
                    ballot,
                    at: self.now.since(self.stage.begun),
                    phase1_slots: phase1_end.0 - decided.0,
                    reshards: 0,
                });
            }
            paxos::Event::LostLeadership { why, .. } => self.tell(format!("{id} steps down: {why}")),
            paxos::Event::Switched { epoch } => {
                self.tell(format!("{id} enters epoch {epoch}, and refuses all earlier ballots"));
            }
            paxos::Event::Ignored { from, what } if from == id => self.tell(format!("{id} ignores {what}")),
            paxos::Event::NoSpace { what } => {
                self.stage.tell_once(self.now, format!("{id} has no space for {what}"))
            }
            _ => self.stage.tell(self.now, Topic::Bookkeeping, format!("{id} {event:?}")),
        }
    }

    fn shard_event(&mut self, event: &shard::Event) {
        let me = self.id;
        match *event {
            shard::Event::Recovering { id } => {
                let subject = self.stage.transactions.subject_of(id);
                self.tell(format!(
                    "{me} has waited too long for the outcome of {subject}, and asks for the votes"
                ));
            }
            shard::Event::Recovery(CoordinatorEvent::Commit(CommitEvent::Recovered { id, commit })) => {
                let subject = self.stage.transactions.subject_of(id);
                let (votes, outcome) =
                    if commit { ("every vote is YES", "commits") } else { ("a vote is NO", "aborts") };
                self.tell(format!("{me} finds that {votes}, so {subject} {outcome}"));
            }
            shard::Event::Recovery(CoordinatorEvent::NoQuorum { shard }) => {
                self.stage
                    .tell_once(self.now, format!("{me} finds no leader of {shard}, and keeps its locks"));
            }
            shard::Event::ReadWaits { account } => {
                self.tell(format!("{me} lets the read wait for the lock on account {account}"));
            }
            shard::Event::Led { .. } | shard::Event::Applied { .. } => {}
            _ => self.stage.tell(self.now, Topic::Bookkeeping, format!("{me} {event:?}")),
        }
    }
}

/// The outbox of a turn, which a stage watches if the world has one.
pub(crate) struct WatchedOutbox<'a> {
    pub outbox: &'a mut Outbox,
    watcher: Option<Watcher<'a>>,
}

impl<'a> WatchedOutbox<'a> {
    /// `clients` has the connections to the server `id`.
    pub(crate) fn new(
        outbox: &'a mut Outbox,
        stage: Option<&'a mut Stage>,
        id: NodeId,
        disk: &'a SimDisk,
        clients: &'a VecMap<ClientId, Endpoint>,
    ) -> WatchedOutbox<'a> {
        let watcher = stage.map(|stage| Watcher {
            stage,
            now: outbox.at,
            id,
            disk,
            clients,
            proposals: Vec::new(),
            writes: Vec::new(),
            crash: None,
            is_void: false,
        });
        WatchedOutbox { outbox, watcher }
    }

    /// Ends the turn. If the server has to crash, returns the line that tells it.
    pub(crate) fn finish(self) -> Option<String> {
        let mut watcher = self.watcher?;
        watcher.tell_proposals();
        watcher.crash.map(|crash| crash.text)
    }

    fn sends(&mut self, label: impl FnOnce(&Watcher<'_>) -> Option<Label>) -> bool {
        self.watcher.as_mut().is_none_or(|watcher| {
            let label = label(watcher);
            watcher.sends(label)
        })
    }

    fn watch(&mut self, watch: impl FnOnce(&mut Watcher<'a>)) {
        if let Some(watcher) = self.watcher.as_mut().filter(|watcher| !watcher.is_void) {
            watch(watcher);
        }
    }
}

impl Ports for WatchedOutbox<'_> {
    fn peer(&mut self, to: NodeId, message: &PeerMessage) {
        if self.sends(|watcher| watcher.stage.peer_label(watcher.id, to, message)) {
            self.outbox.peer(to, message);
        }
    }

    fn client(&mut self, to: ClientId, response: ShardResponse) {
        let label = |watcher: &Watcher<'_>| {
            Some(watcher.stage.response_label(
                Endpoint::Server(watcher.id),
                *watcher.clients.get(&to)?,
                &response,
            ))
        };
        if self.sends(label) {
            self.outbox.client(to, response);
        }
    }

    fn remote(&mut self, to: NodeId, request: ShardRequest) {
        let label = |watcher: &Watcher<'_>| {
            Some(watcher.stage.request_label(Endpoint::Server(watcher.id), Endpoint::Server(to), &request))
        };
        if self.sends(label) {
            self.outbox.remote(to, request);
        }
    }

    fn testimony(&mut self, to: NodeId, testimony: Testimony) {
        if self.sends(|_| None) {
            self.outbox.testimony(to, testimony);
        }
    }

    fn connect(&mut self, to: NodeId) {
        if self.sends(|_| None) {
            self.outbox.connect(to);
        }
    }

    fn flush(&mut self) {
        self.watch(Watcher::before_sync);
    }

    fn synced(&mut self, stats: &CommitStats) {
        self.outbox.synced(stats);
        self.watch(Watcher::after_sync);
    }

    fn paxos_event(&mut self, event: paxos::Event) {
        self.watch(|watcher| watcher.paxos_event(&event));
        self.outbox.paxos_event(event);
    }

    fn shard_event(&mut self, event: shard::Event) {
        self.watch(|watcher| watcher.shard_event(&event));
        self.outbox.shard_event(event);
    }

    fn stepped(&mut self, shard: &Shard) {
        self.watch(|watcher| watcher.compare(shard));
    }
}
