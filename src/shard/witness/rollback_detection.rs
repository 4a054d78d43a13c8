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

use crate::base::config::BucketMap;
use crate::base::types::{Ballot, NodeId, ShardId, Slot, Time};
use crate::paxos::{Replica, Standing};
use crate::shard::settings::Settings;
use crate::shard::witness::{Condition, Testimony, Witness};
use crate::shard::{Event, Output, PeerMessage};
use crate::two_phase::message::Refusal;

/// The most messages that wait while a server stands aside.
const MAX_DEFERRED_MESSAGES: usize = 32;

/// A server's witness, and the state of acting on its findings.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct RollbackDetector {
    /// Without a witness, nothing is detected and the server always takes part.
    witness: Option<Witness>,
    /// The latest small messages while the server stays out of its cluster, and `None` while it
    /// takes part. Without them, an election that begins while servers start would have to wait for
    /// a time-out.
    deferred: Option<VecDeque<(NodeId, PeerMessage)>>,
    /// The heartbeat round that this leader began when it found itself behind the mark.
    suspicion: Option<(Ballot, u64)>,
}

/// What was rolled back to an earlier state.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Rollback {
    /// The disk of this server, which waits for its readmission.
    Disk(NodeId),
    /// The log of this server belongs to another founding.
    Founding(NodeId),
    /// The shard has lost slots, of which `decided` is the last one that anybody remembers.
    Shard { shard: ShardId, decided: Slot },
}

impl fmt::Display for Rollback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Rollback::Disk(server) => write!(
                f,
                "the directory of {server} is older than other servers remember it; {server} does not vote \
                 until a majority of its cluster has readmitted it, so start all of its peers"
            ),
            Rollback::Founding(server) => write!(
                f,
                "the directory of {server} comes from another founding or restoration of the bank than other \
                 servers remember, so {server} takes no part; give it its latest directory, or an empty one \
                 with --rejoin"
            ),
            Rollback::Shard { shard, decided } => write!(
                f,
                "{shard} had decided slot {decided}, but most of its directories are empty or from the past, \
                 so it serves nobody; start its servers on their latest directories, or else stop all servers \
                 and use `bank recover`"
            ),
        }
    }
}

impl RollbackDetector {
    /// The server stands aside until its own witnesses have answered.
    pub(crate) fn new(witness: Witness) -> RollbackDetector {
        RollbackDetector { witness: Some(witness), deferred: Some(VecDeque::new()), suspicion: None }
    }

    pub(crate) fn witness(&self) -> Option<&Witness> {
        self.witness.as_ref()
    }

    pub(crate) fn witness_mut(&mut self) -> Option<&mut Witness> {
        self.witness.as_mut()
    }

    /// Whether this server neither votes nor campaigns, because its disk may be from the past.
    pub(crate) fn stands_aside(&self) -> bool {
        self.deferred.is_some()
    }

    /// When the witness needs the next turn.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        let witness = self.witness()?;
        let may_enter = self.stands_aside() && !witness.stands_aside();
        Some(if may_enter { Time::default() } else { witness.next_deadline() })
    }

    /// Returns the message unless this server stands aside. A message with values is dropped then,
    /// because it would need space in the log later.
    pub(crate) fn pass_or_defer(&mut self, from: NodeId, message: PeerMessage) -> Option<PeerMessage> {
        let Some(deferred) = &mut self.deferred else { return Some(message) };
        if message.as_paxos().is_none_or(|message| message.values().next().is_none()) {
            deferred.push_back((from, message));
        }
        if deferred.len() > MAX_DEFERRED_MESSAGES {
            deferred.pop_front();
        }
        None
    }

    /// Gives the replica a new incarnation if the testimony shows that its disk was rolled back.
    pub(crate) fn on_testimony(
        &mut self,
        now: Time,
        testimony: &Testimony,
        replica: &mut Replica,
        out: &mut Output,
    ) {
        let Some(witness) = &mut self.witness else { return };
        if witness.hear(now, testimony) {
            replica.reincarnate(now, witness.disk().incarnation, &mut out.paxos);
            out.events.push(Event::DiskFromThePast { witness: testimony.from });
        }
    }

    /// Withdraws the replica from its cluster if the witness demands that. Returns whether it did.
    pub(crate) fn step_aside(&mut self, now: Time, replica: &mut Replica, out: &mut Output) -> bool {
        let must_withdraw = !self.stands_aside() && self.witness().is_some_and(Witness::stands_aside);
        if must_withdraw {
            self.deferred = Some(VecDeque::new());
            replica.withdraw(now, &mut out.paxos);
        }
        must_withdraw
    }

    /// Whether witnesses remember a decided slot, so that the shard must not be founded again.
    pub(crate) fn was_founded(&self) -> bool {
        self.witness().is_some_and(|witness| witness.mark().decided > Slot::ZERO)
    }

    /// Stops standing aside if the witness allows that, and then returns the deferred messages.
    pub(crate) fn enter_cluster(&mut self) -> Option<VecDeque<(NodeId, PeerMessage)>> {
        let witness = self.witness.as_ref()?;
        self.deferred.take_if(|_| !witness.stands_aside())
    }

    /// Starts the heartbeat round that shows whether a leader behind the mark still leads (P5). One
    /// round is enough for each ballot.
    pub(crate) fn verify_leadership(&mut self, replica: &mut Replica, out: &mut Output) {
        let ballot = replica.promised();
        if self.suspicion.is_none_or(|(earlier, _)| earlier != ballot) {
            self.suspicion = Some((ballot, replica.begin_round(&mut out.paxos)));
        }
    }

    /// Whether this server leads although its log ends before a slot that is known as decided.
    pub(crate) fn leads_behind(&self, replica: &Replica) -> bool {
        replica.is_leader() && self.witness().is_some_and(|w| replica.position() < w.mark().decided)
    }

    /// Why this server accepts no request, if the reason is rule W4.
    pub(crate) fn refusal(&self, now: Time, replica: &Replica) -> Option<Refusal> {
        let witness = self.witness()?;
        if witness.is_foreign() || self.leads_behind(replica) || self.follows_behind(now, replica) {
            return Some(Refusal::NoQuorum);
        }
        self.stands_aside().then_some(Refusal::NotLeader(None))
    }

    /// Whether the leader of this server has reported that their shard is behind its mark.
    fn follows_behind(&self, now: Time, replica: &Replica) -> bool {
        let Some(witness) = self.witness() else { return false };
        let mut behind = witness.peers_in(now, Condition::LeadsBehind);
        behind.any(|leader| replica.standing(now) == Standing::Following(leader))
    }

    /// What this server reports about itself to its witnesses.
    pub(crate) fn condition(&self, replica: &Replica) -> Condition {
        let Some(witness) = &self.witness else { return Condition::Sound };
        let is_proved = |(ballot, round)| ballot == replica.promised() && is_confirmed(replica, round);
        if witness.is_foreign() || witness.mark().decided > Slot::ZERO && !replica.votes() {
            Condition::Unfit
        } else if self.suspicion.is_some_and(is_proved) {
            Condition::LeadsBehind
        } else {
            Condition::Sound
        }
    }

    /// Sends the testimonies that are due.
    pub(crate) fn testify(&mut self, now: Time, replica: &Replica, map: &BucketMap, out: &mut Output) {
        if !self.witness().is_some_and(|witness| witness.has_work(now)) {
            return;
        }
        let condition = self.condition(replica);
        let led = (is_confirmed(replica, 1) && !self.leads_behind(replica)).then(|| replica.decided());
        if let Some(witness) = self.witness_mut() {
            witness.testify(now, condition, led, map, &mut out.testimonies);
        }
    }

    /// What this server knows to have been rolled back, if anything. A shard comes first,
    /// because its remedy replaces those for single servers.
    pub(crate) fn detected(&self, now: Time, replica: &Replica, settings: &Settings) -> Option<Rollback> {
        let witness = self.witness()?;
        let condition = self.condition(replica);
        let spare = settings.topology.roster().spare();
        let is_lost = condition == Condition::Unfit
            && !matches!(replica.standing(now), Standing::Following(_))
            && witness.peers_in(now, Condition::Unfit).count() >= spare;
        if is_lost || condition == Condition::LeadsBehind {
            Some(Rollback::Shard { shard: settings.shard, decided: witness.remembered() })
        } else if witness.is_foreign() {
            Some(Rollback::Founding(settings.me))
        } else {
            (witness.reincarnation().is_some() && !replica.votes()).then_some(Rollback::Disk(settings.me))
        }
    }
}

/// Whether this server may answer reads as of this heartbeat round (P5).
fn is_confirmed(replica: &Replica, round: u64) -> bool {
    replica.phase1_decided() && replica.confirmed_round() >= round
}
