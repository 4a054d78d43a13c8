//! What a server does when its [witnesses](super::witness) show that its disk or its shard comes
//! from the past (W4).
//!
//! * A *disk* that is behind its mark has forgotten promises and votes, like a lost one. It takes a
//!   new incarnation, and is a learner until the others readmit it (W3). It keeps its log.
//! * A *log* of another founding has nothing in common with the shard. Its server stays out
//!   while its witnesses say so.
//! * A *leader* whose log ends before its shard's mark proposes nothing and answers nobody, so the
//!   shard recovers if a server with the missing slots returns. Such a leader may merely have been
//!   deposed. It reports its shard only once a majority has confirmed it (P5).

use std::collections::VecDeque;
use std::fmt;

use crate::paxos::{Message, Standing};
use crate::shard::witness::{Condition, Start, Testimony, Witness};
use crate::shard::{Event, Input, Output, Shard};
use crate::two_phase::message::Refusal;
use crate::types::{Ballot, NodeId, ShardId, Slot, Time};

/// The most messages that wait while a server stands aside.
const DEFERRED: usize = 32;

/// A server's witness, and the state of acting on its findings.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Guard {
    pub witness: Witness,
    /// The latest small messages while the server stays out of its cluster, and `None` while it
    /// takes part. Without them, an election that begins while servers start would have to wait for
    /// a time-out.
    deferred: Option<VecDeque<(NodeId, Message)>>,
    /// The heartbeat round that this leader began when it found itself behind the mark.
    suspicion: Option<(Ballot, u64)>,
}

/// What has come back from the past.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Past {
    /// The disk of this server, which waits for its readmission.
    Disk(NodeId),
    /// The log of this server belongs to another founding.
    Founding(NodeId),
    /// The shard has lost slots, of which `decided` is the last one that anybody remembers.
    Shard { shard: ShardId, decided: Slot },
}

impl fmt::Display for Past {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Past::Disk(server) => write!(
                f,
                "the directory of {server} is older than other servers remember it; {server} does not vote \
                 until a majority of its cluster has readmitted it, so start all of its peers"
            ),
            Past::Founding(server) => write!(
                f,
                "the directory of {server} comes from another founding or restoration of the bank than other \
                 servers remember, so {server} takes no part; give it its latest directory, or an empty one \
                 with --rejoin"
            ),
            Past::Shard { shard, decided } => write!(
                f,
                "{shard} had decided slot {decided}, but most of its directories are empty or from the past, \
                 so it serves nobody; start its servers on their latest directories, or else stop all servers \
                 and use `bank recover`"
            ),
        }
    }
}

impl Shard {
    /// Makes this server a witness. It stands aside until its own witnesses have answered.
    pub(crate) fn with_witness(mut self, start: Start) -> Shard {
        let witness = Witness::new(self.me, self.topology, &self.timeouts, start);
        self.guard = Some(Guard { witness, deferred: Some(VecDeque::new()), suspicion: None });
        self
    }

    pub(crate) fn witness(&self) -> Option<&Witness> {
        self.guard.as_ref().map(|guard| &guard.witness)
    }

    pub(crate) fn witness_mut(&mut self) -> Option<&mut Witness> {
        self.guard.as_mut().map(|guard| &mut guard.witness)
    }

    /// Whether this server neither votes nor campaigns, because its disk may be from the past.
    pub(super) fn stands_aside(&self) -> bool {
        self.guard.as_ref().is_some_and(|guard| guard.deferred.is_some())
    }

    /// When the witness needs the next turn.
    pub(super) fn next_testimony(&self) -> Option<Time> {
        let witness = self.witness()?;
        let may_enter = self.stands_aside() && !witness.stands_aside();
        Some(if may_enter { Time::default() } else { witness.next_deadline() })
    }

    /// Returns the message unless this server stands aside. A message with values is dropped then,
    /// because it would need space in the log later.
    pub(super) fn unless_aside(&mut self, from: NodeId, message: Message) -> Option<Message> {
        let Some(Guard { deferred: Some(deferred), .. }) = &mut self.guard else { return Some(message) };
        if message.values().next().is_none() {
            deferred.push_back((from, message));
        }
        if deferred.len() > DEFERRED {
            deferred.pop_front();
        }
        None
    }

    pub(super) fn on_testimony(&mut self, now: Time, testimony: &Testimony, out: &mut Output) {
        let Some(Guard { witness, .. }) = &mut self.guard else { return };
        if witness.hear(now, testimony) {
            self.replica.reincarnate(now, witness.disk().incarnation, &mut out.paxos);
            out.events.push(Event::DiskFromThePast { witness: testimony.from });
        }
        self.step_aside(now, out);
    }

    /// Takes this server out of its cluster if its witness demands that.
    fn step_aside(&mut self, now: Time, out: &mut Output) {
        if let Some(Guard { witness, deferred: deferred @ None, .. }) = &mut self.guard
            && witness.stands_aside()
        {
            *deferred = Some(VecDeque::new());
            self.replica.withdraw(now, &mut out.paxos);
            self.follow_leadership(now, out);
        }
    }

    /// Lets this server leave or enter its cluster, as its witness demands.
    pub(super) fn follow_witness(&mut self, now: Time, out: &mut Output) {
        let Some(Guard { witness, deferred, .. }) = &mut self.guard else { return };
        if witness.mark().decided > Slot::ZERO {
            self.replica.forbid_founding();
        }
        let Some(deferred) = deferred.take_if(|_| !witness.stands_aside()) else {
            return self.step_aside(now, out);
        };
        self.compare_digests();
        deferred.into_iter().for_each(|(from, message)| self.step(now, Input::Peer { from, message }, out));
    }

    /// Asks the peers to compare their digests with that of the present state (P4).
    pub(super) fn compare_digests(&mut self) {
        if self.guard.is_some() && !self.stands_aside() {
            self.comparison.report(self.bank.applied(), self.bank.digest());
        }
    }

    /// Whether this server leads although its log ends before a slot that is known as decided.
    pub(super) fn leads_behind(&self) -> bool {
        self.replica.is_leader() && self.witness().is_some_and(|w| self.replica.position() < w.mark().decided)
    }

    /// Keeps a leader that is behind the mark of its shard from proposing or answering anything.
    pub(super) fn hold_still(&mut self, now: Time, out: &mut Output) {
        if !self.leads_behind() {
            return;
        }
        self.answer_waiting(now, &Refusal::NoQuorum, out);
        let ballot = self.replica.promised();
        if let Some(guard) = &mut self.guard
            && guard.suspicion.is_none_or(|(earlier, _)| earlier != ballot)
        {
            guard.suspicion = Some((ballot, self.replica.begin_round(&mut out.paxos)));
        }
    }

    /// Why this server accepts no request, if the reason is rule W4.
    pub(super) fn refusal_for_the_past(&self, now: Time) -> Option<Refusal> {
        let witness = self.witness()?;
        if witness.is_foreign() || self.leads_behind() || self.follows_behind(now) {
            return Some(Refusal::NoQuorum);
        }
        self.stands_aside().then_some(Refusal::NotLeader(None))
    }

    /// Whether the leader of this server has reported that their shard is behind its mark.
    fn follows_behind(&self, now: Time) -> bool {
        let Some(witness) = self.witness() else { return false };
        let mut behind = witness.peers_in(now, Condition::LeadsBehind);
        behind.any(|leader| self.replica.standing(now) == Standing::Following(leader))
    }

    /// Whether this server may answer reads as of this heartbeat round (P5).
    fn is_confirmed(&self, round: u64) -> bool {
        self.replica.phase1_decided() && self.replica.confirmed_round() >= round
    }

    pub(crate) fn condition(&self) -> Condition {
        let Some(Guard { witness, suspicion, .. }) = &self.guard else { return Condition::Sound };
        let is_proved = |(ballot, round)| ballot == self.replica.promised() && self.is_confirmed(round);
        if witness.is_foreign() || witness.mark().decided > Slot::ZERO && !self.replica.votes() {
            Condition::Unfit
        } else if suspicion.is_some_and(is_proved) {
            Condition::LeadsBehind
        } else {
            Condition::Sound
        }
    }

    pub(super) fn testify(&mut self, now: Time, out: &mut Output) {
        if !self.witness().is_some_and(|witness| witness.has_work(now)) {
            return;
        }
        let condition = self.condition();
        let led = (self.is_confirmed(1) && !self.leads_behind()).then(|| self.replica.decided());
        if let Some(witness) = self.witness_mut() {
            witness.testify(now, condition, led, &mut out.testimonies);
        }
    }

    /// What this server knows to have come back from the past, if anything. A shard comes first,
    /// because its remedy replaces those for single servers.
    pub(crate) fn past(&self, now: Time) -> Option<Past> {
        let (witness, condition) = (self.witness()?, self.condition());
        let spare = self.topology.roster().spare();
        let is_lost = condition == Condition::Unfit
            && !matches!(self.replica.standing(now), Standing::Following(_))
            && witness.peers_in(now, Condition::Unfit).count() >= spare;
        if is_lost || condition == Condition::LeadsBehind {
            Some(Past::Shard { shard: self.shard, decided: witness.remembered() })
        } else if witness.is_foreign() {
            Some(Past::Founding(self.me))
        } else {
            (witness.reincarnation().is_some() && !self.replica.votes()).then_some(Past::Disk(self.me))
        }
    }
}
