//! Tracks which disk of each server is a voter (W3). A server that lost its disk has forgotten its
//! promises and votes, so it must be readmitted before it votes again.
//!
//! Each formatting of a disk has its own *incarnation*. A server that returns with a new one is a
//! *learner*: it gives no answer that counts towards a majority, and only receives decided values.
//! A majority without this server decides a `Rejoin` that names the new incarnation. The server
//! then promises at least the ballot in that entry, and votes again. From then on, promises and
//! votes of its old disk are ignored, even if they are still on their way.
//! [`founding`](super::founding) covers disks that do not know whether the bank already exists.
//!
//! A candidate looks for such entries among the votes that phase 1 finds as well. Such an entry may
//! be decided by a majority that the candidate's own quorum would not intersect if it counted the
//! promise of an old disk.

use crate::base::config::Lineup;
use crate::base::types::{Ballot, Incarnation, Incidental, NodeId, Origin, Rejoined, Slot, Time, Value};
use crate::base::vec_map::VecMap;
use crate::paxos::leader::Progress;
use crate::paxos::message::{Heartbeat, Learner, Message, Outdated};
use crate::paxos::output::Output;
use crate::paxos::replica::{Replica, Role};

/// The reason for ignoring a message from a replaced disk.
pub(crate) const LOST_DISK_VOTED: &str = "the vote of a lost disk";
/// Why a candidate discards a promise when it learns that the disk was replaced.
pub(crate) const LOST_DISK_PROMISED: &str = "the promise of a lost disk";
/// Why a leader steps down when it decides that another disk replaces its own.
const REPLACED: &str = "another disk has replaced that of this server";

/// Functions that read the `Rejoin`s and the lineups in a value, and that write a value with given
/// `Rejoin`s. The caller supplies them, because a replica does not know the format of values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryCodec {
    pub read: fn(&Value) -> Vec<(NodeId, Rejoined)>,
    pub read_lineups: fn(&Value) -> Vec<Lineup>,
    pub write: fn(&[(NodeId, Rejoined)]) -> Value,
}

/// The incarnation with which each server may vote.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Membership {
    me: NodeId,
    mine: Incarnation,
    origin: Origin,
    /// The latest decided `Rejoin` of each server. A server without one still has its first disk.
    rejoined: VecMap<NodeId, Rejoined>,
    codec: Incidental<EntryCodec>,
    /// The decided slot that a leader reported to this learner.
    pub(super) known: Slot,
    /// The decided slot of a server that reported that another disk had replaced this one.
    pub(super) outdated_until: Slot,
    /// Whether the promise that this server's own `Rejoin` or a switch implies lacks a record of
    /// its own.
    pub(super) promise_unsaved: bool,
    /// Whether a witness remembers decided slots of this shard, which proves that the shard is not
    /// new (W4).
    pub(super) is_founded: bool,
    /// Whether an operator has told this process that the bank is new. It is never stored.
    pub(super) is_founding_allowed: bool,
}

impl Default for Membership {
    fn default() -> Membership {
        let codec =
            EntryCodec { read: |_| Vec::new(), read_lineups: |_| Vec::new(), write: |_| Value::noop() };
        Membership::new(NodeId(0), Incarnation::default(), Origin::Founder, codec)
    }
}

impl Membership {
    pub(crate) fn new(me: NodeId, mine: Incarnation, origin: Origin, codec: EntryCodec) -> Membership {
        Membership {
            me,
            mine,
            origin,
            rejoined: VecMap::new(),
            codec: Incidental(codec),
            known: Slot::ZERO,
            outdated_until: Slot::ZERO,
            promise_unsaved: false,
            is_founded: false,
            is_founding_allowed: false,
        }
    }

    pub(crate) fn mine(&self) -> Incarnation {
        self.mine
    }

    /// Whether this server votes, according to the slots that it knows as decided.
    pub(super) fn is_voter(&self) -> bool {
        self.rejoined
            .get(&self.me)
            .map_or(self.origin == Origin::Founder, |known| known.incarnation == self.mine)
    }

    pub(crate) fn is_replacement(&self) -> bool {
        self.origin == Origin::Replacement
    }

    pub(super) fn is_provisional(&self) -> bool {
        self.origin == Origin::Provisional
    }

    /// Whether promises and votes from this incarnation of `server` are valid.
    pub(crate) fn is_valid_disk(&self, server: NodeId, incarnation: Incarnation) -> bool {
        self.rejoined.get(&server).is_none_or(|known| known.incarnation == incarnation)
    }

    /// Whether the latest decided `Rejoin` of `server` names another disk, or there is none. A
    /// learner with such a disk still waits to be readmitted. The result is also true for a first
    /// disk that votes without a `Rejoin`.
    pub(crate) fn lacks_rejoin(&self, server: NodeId, incarnation: Incarnation) -> bool {
        self.rejoined.get(&server).is_none_or(|known| known.incarnation != incarnation)
    }

    /// Applies a decided `Rejoin`. If it readmits this server's own disk, returns the ballot that
    /// the server thereby promises.
    pub(super) fn rejoin(&mut self, server: NodeId, rejoined: Rejoined) -> Option<Ballot> {
        self.rejoined.insert(server, rejoined);
        (server == self.me && rejoined.incarnation == self.mine).then_some(rejoined.ballot)
    }

    pub(super) fn rejoins_in(&self, value: &Value) -> Vec<(NodeId, Rejoined)> {
        (self.codec.0.read)(value)
    }

    pub(super) fn lineups_in(&self, value: &Value) -> Vec<Lineup> {
        (self.codec.0.read_lineups)(value)
    }

    pub(super) fn founding_entry(&self, disks: &[(NodeId, Rejoined)]) -> Value {
        (self.codec.0.write)(disks)
    }
}

impl Replica {
    /// Sets the origin of this server's disk, and the `Rejoin`s in its log (W3). A server that was
    /// readmitted has promised the ballot in its own `Rejoin`.
    pub(crate) fn with_membership(
        mut self,
        membership: Membership,
        rejoined: impl IntoIterator<Item = (NodeId, Rejoined)>,
    ) -> Replica {
        self.membership = membership;
        for (server, rejoined) in rejoined {
            let own = self.membership.rejoin(server, rejoined);
            if let Some(ballot) = own.filter(|ballot| *ballot > self.promised) {
                self.promised = ballot;
                self.election.hear_ballot(ballot);
                self.position = self.decided;
                self.membership.promise_unsaved = true;
            }
        }
        self
    }

    pub(crate) fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Makes this server a learner, because another disk has replaced its own. It remains one at
    /// least until it has caught up with the decided slot in the message.
    pub(super) fn on_outdated(&mut self, now: Time, m: Outdated, out: &mut Output) {
        if m.incarnation == self.membership.mine && m.decided > self.decided {
            self.membership.outdated_until = m.decided;
            self.step_down(now, REPLACED, out);
        }
    }

    /// W4: gives up any role in the cluster, because this server's log may be a stale copy.
    pub(crate) fn withdraw(&mut self, now: Time, out: &mut Output) {
        self.step_down(now, "its directory is a stale copy", out);
        self.election.forget_leader();
    }

    /// W4: treats this disk as the replacement of a lost one. It is a learner until a `Rejoin`
    /// names the new incarnation.
    pub(crate) fn reincarnate(&mut self, now: Time, incarnation: Incarnation, out: &mut Output) {
        self.withdraw(now, out);
        self.membership.mine = incarnation;
        self.membership.origin = Origin::Replacement;
    }

    /// W4: keeps this server from founding a bank, because its shard is known to exist already.
    pub(crate) fn forbid_founding(&mut self) {
        self.membership.is_founded = true;
    }

    /// W3: makes a new disk of `server` its voter from now on. If that is this server's disk, it
    /// promises the ballot in `rejoined`. If it replaces this server's disk, the server steps down.
    pub(crate) fn readmit(&mut self, now: Time, server: NodeId, rejoined: Rejoined, out: &mut Output) {
        let own = self.membership.rejoin(server, rejoined);
        if server == self.me && rejoined.incarnation != self.membership.mine {
            self.step_down(now, REPLACED, out);
        }
        if let Some(ballot) = own.filter(|ballot| *ballot > self.promised) {
            self.promise_implicitly(now, ballot, out);
        }
        if server != self.me
            && let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.progress.get_mut(&server)
        {
            *progress = Progress { is_member: progress.is_member, ..Progress::new(now, None) };
        }
    }

    /// Whether this leader heard from the voting disk of `server` within an election timeout.
    pub(crate) fn hears(&self, now: Time, server: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        leader.progress.get(&server).is_some_and(|p| now.since(p.heard) < self.timeouts.election())
    }

    /// Answers a heartbeat as a learner. The answer counts towards no majority: it reports this
    /// server's position and asks for the decided slots beyond it.
    pub(super) fn answer_as_learner(&mut self, now: Time, from: NodeId, m: Heartbeat, out: &mut Output) {
        let decided = self.decided;
        let incarnation = self.membership.mine();
        out.now.push((from, Message::Learner(Learner { ballot: m.ballot, decided, incarnation })));
        self.membership.known = m.decided;
        if decided < m.decided {
            self.fetch_as_learner(now, Some(from), out);
        }
    }
}
