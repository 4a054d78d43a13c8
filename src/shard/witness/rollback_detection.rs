//! The reaction of a server whose [witnesses](super) show that its disk or its shard was restored
//! from an old copy (W4). A *milestone* is the progress that witnesses remember of a disk or a
//! shard.
//!
//! * A *disk* that is behind its milestone has forgotten promises and votes, like a lost disk. It
//!   takes a new incarnation, and is a learner (which does not vote) until the other servers
//!   readmit it (W3). It keeps its log.
//! * A *log* with a different founding (first state) has nothing in common with the shard. Its
//!   server is *suspended*, and takes no part in its cluster, for as long as its witnesses report
//!   that.
//! * A *leader* whose log ends before its shard's milestone proposes nothing and serves no request,
//!   so the shard recovers if a server with the missing slots returns. Such a leader may merely
//!   have been deposed. It therefore reports a rollback of its shard only once a majority has
//!   confirmed its leadership (P5).

use std::collections::VecDeque;
use std::fmt;

use crate::base::config::BucketMap;
use crate::base::types::{Ballot, NodeId, ShardId, Slot, Time};
use crate::coordinator::message::ServerRefusal;
use crate::paxos::{Replica, Standing};
use crate::shard::io::CoreSettings;
use crate::shard::witness::{RollbackCondition, Testimony, Witness};
use crate::shard::{Event, Output, PeerMessage};

/// The maximum number of messages that are deferred while a server is suspended.
const MAX_DEFERRED_MESSAGES: usize = 32;

/// A server's witness, and the state that is needed to act on the witness's conclusions.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct RollbackDetector {
    /// Without a witness, nothing is detected and the server always takes part.
    witness: Option<Witness>,
    /// The latest small messages that arrived while the server is suspended, or `None` while it
    /// takes part in its cluster. Without these messages, an election that begins while servers
    /// start would have to wait for a timeout.
    deferred: Option<VecDeque<(NodeId, PeerMessage)>>,
    /// The ballot and the heartbeat round that this leader began when it found its log to be behind
    /// the shard's milestone.
    suspicion: Option<(Ballot, u64)>,
}

/// A rollback to an earlier state that a server has detected.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum DetectedRollback {
    /// The disk of this server is stale, and waits for its readmission.
    Disk(NodeId),
    /// The log of this server has a different founding than its shard.
    Founding(NodeId),
    /// The shard has lost slots. `decided` is the last slot that any witness remembers.
    Shard { shard: ShardId, decided: Slot },
}

impl fmt::Display for DetectedRollback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DetectedRollback::Disk(server) => write!(
                f,
                "the directory of {server} is older than other servers remember it; {server} does not vote \
                 until a majority of its cluster has readmitted it, so start all of its peers"
            ),
            DetectedRollback::Founding(server) => write!(
                f,
                "the directory of {server} comes from a different creation or restore of the bank than the \
                 other servers remember, so {server} takes no part; give it its latest directory, or an \
                 empty one with --rejoin"
            ),
            DetectedRollback::Shard { shard, decided } => write!(
                f,
                "{shard} had decided slot {decided}, but most of its directories are empty or stale, \
                 so it serves nobody; start its servers on their latest directories, or else stop all servers \
                 and use `bank recover`"
            ),
        }
    }
}

impl RollbackDetector {
    /// Creates the detector of a server that is suspended until its own witnesses have answered.
    pub(crate) fn new(witness: Witness) -> RollbackDetector {
        RollbackDetector { witness: Some(witness), deferred: Some(VecDeque::new()), suspicion: None }
    }

    pub(crate) fn witness(&self) -> Option<&Witness> {
        self.witness.as_ref()
    }

    pub(crate) fn witness_mut(&mut self) -> Option<&mut Witness> {
        self.witness.as_mut()
    }

    /// Whether this server neither votes nor campaigns, because its disk may be stale.
    pub(crate) fn is_suspended(&self) -> bool {
        self.deferred.is_some()
    }

    /// The time at which the witness needs the next turn.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        let witness = self.witness()?;
        let may_enter = self.is_suspended() && !witness.requires_suspension();
        Some(if may_enter { Time::default() } else { witness.next_deadline() })
    }

    /// Returns `message` unless this server is suspended. A suspended server defers the message, or
    /// drops it if it carries values, because these would need space in the log later.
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
        if witness.on_testimony(now, testimony) {
            replica.reincarnate(now, witness.disk().incarnation, &mut out.paxos);
            out.events.push(Event::DiskFromThePast { witness: testimony.from });
        }
    }

    /// Withdraws the replica from its cluster if the witness requires that. Returns whether it did.
    pub(crate) fn suspend_if_required(&mut self, now: Time, replica: &mut Replica, out: &mut Output) -> bool {
        let must_withdraw = !self.is_suspended() && self.witness().is_some_and(Witness::requires_suspension);
        if must_withdraw {
            self.deferred = Some(VecDeque::new());
            replica.withdraw(now, &mut out.paxos);
        }
        must_withdraw
    }

    /// Whether witnesses remember a decided slot, so that the shard must not be created again.
    pub(crate) fn was_founded(&self) -> bool {
        self.witness().is_some_and(|witness| witness.milestone().decided > Slot::ZERO)
    }

    /// Ends the suspension if the witness allows that, and then returns the deferred messages.
    pub(crate) fn enter_cluster(&mut self) -> Option<VecDeque<(NodeId, PeerMessage)>> {
        let witness = self.witness.as_ref()?;
        self.deferred.take_if(|_| !witness.requires_suspension())
    }

    /// Starts the heartbeat round that shows whether a leader whose log is behind the milestone
    /// still leads (P5). One round per ballot is enough.
    pub(crate) fn verify_leadership(&mut self, replica: &mut Replica, out: &mut Output) {
        let ballot = replica.promised();
        if self.suspicion.is_none_or(|(earlier, _)| earlier != ballot) {
            self.suspicion = Some((ballot, replica.begin_round(&mut out.paxos)));
        }
    }

    /// Whether this server leads although its log ends before a slot that witnesses remember as
    /// decided.
    pub(crate) fn leads_with_stale_log(&self, replica: &Replica) -> bool {
        replica.is_leader() && self.witness().is_some_and(|w| replica.position() < w.milestone().decided)
    }

    /// Returns the refusal for all requests, if rule W4 keeps this server from accepting any.
    pub(crate) fn refusal(&self, now: Time, replica: &Replica) -> Option<ServerRefusal> {
        let witness = self.witness()?;
        if witness.is_foreign()
            || self.leads_with_stale_log(replica)
            || self.follows_stale_leader(now, replica)
        {
            return Some(ServerRefusal::NoQuorum);
        }
        self.is_suspended().then_some(ServerRefusal::NotLeader(None))
    }

    /// Whether this server follows a leader that has reported its log to be behind the shard's
    /// milestone.
    fn follows_stale_leader(&self, now: Time, replica: &Replica) -> bool {
        let Some(witness) = self.witness() else { return false };
        let mut behind = witness.peers_in(now, RollbackCondition::LeadsBehind);
        behind.any(|leader| replica.standing(now) == Standing::Following(leader))
    }

    /// The condition that this server reports about itself to its witnesses.
    pub(crate) fn condition(&self, replica: &Replica) -> RollbackCondition {
        let Some(witness) = &self.witness else { return RollbackCondition::Sound };
        let is_proved = |(ballot, round)| ballot == replica.promised() && is_confirmed(replica, round);
        if witness.is_foreign() || (witness.milestone().decided > Slot::ZERO && !replica.is_voter()) {
            RollbackCondition::Unfit
        } else if self.suspicion.is_some_and(is_proved) {
            RollbackCondition::LeadsBehind
        } else {
            RollbackCondition::Sound
        }
    }

    /// Sends the testimonies that are due.
    pub(crate) fn testify(&mut self, now: Time, replica: &Replica, map: &BucketMap, out: &mut Output) {
        if !self.witness().is_some_and(|witness| witness.has_work(now)) {
            return;
        }
        let condition = self.condition(replica);
        let led =
            (is_confirmed(replica, 1) && !self.leads_with_stale_log(replica)).then(|| replica.decided());
        if let Some(witness) = self.witness_mut() {
            witness.testify(now, condition, led, map, &mut out.testimonies);
        }
    }

    /// Returns the rollback that this server has detected, if any. A rollback of the shard takes
    /// precedence, because its remedy replaces those for single servers.
    pub(crate) fn detected(
        &self,
        now: Time,
        replica: &Replica,
        settings: &CoreSettings,
    ) -> Option<DetectedRollback> {
        let witness = self.witness()?;
        let condition = self.condition(replica);
        let spare = settings.roster.spare_of(settings.shard);
        let is_lost = condition == RollbackCondition::Unfit
            && settings.roster.is_member(settings.me)
            && !matches!(replica.standing(now), Standing::Following(_))
            && witness.peers_in(now, RollbackCondition::Unfit).count() >= spare;
        if is_lost || condition == RollbackCondition::LeadsBehind {
            Some(DetectedRollback::Shard { shard: settings.shard, decided: witness.last_remembered_slot() })
        } else if witness.is_foreign() {
            Some(DetectedRollback::Founding(settings.me))
        } else {
            (witness.reincarnation().is_some() && !replica.is_voter())
                .then_some(DetectedRollback::Disk(settings.me))
        }
    }
}

/// Whether this server may answer reads that waited for the heartbeat round `round` (P5).
fn is_confirmed(replica: &Replica, round: u64) -> bool {
    replica.phase1_decided() && replica.confirmed_round() >= round
}
