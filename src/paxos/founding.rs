//! The first start of a bank whose directories were formatted one by one (W3).
//!
//! `bank node --format` formats any empty directory. A disk formatted that way is *provisional*:
//! the bank may already exist, and this disk may replace a lost one. A provisional disk votes only
//! when its own log names it. A bank of such disks therefore starts with a *founding entry* in its
//! first slot, which holds a `Rejoin` for one disk of each server.
//!
//! * Empty disks look the same in a new bank and in one whose volumes are missing. A provisional
//!   disk is therefore a learner, which promises nothing, until an operator *allows founding* with
//!   `bank found`. Only the running process remembers that. A server that loses its disk or its
//!   votes has to start again, so it cannot help to found a second bank.
//! * A candidate proposes a founding entry when every server has promised and none knows of a vote
//!   or a decided slot. If a majority had ever decided anything, one of its disks would be among
//!   the servers and report it. Where a majority votes already, the bank needs no founding entry,
//!   and must never wait for all servers.
//! * A founding entry that phase 1 finds binds the servers that have accepted it. The promises of
//!   others count only if, again, every server has promised. Otherwise: S1 accepts an entry that
//!   nobody else hears of, and its disk is taken for lost. The others found the bank with another
//!   entry. Then S1's old disk returns, and with a server that has heard of neither entry it founds
//!   a second bank.
//! * The leader that first proposes the entry decides it when all disks that it names have accepted
//!   it, except for disks that were replaced meanwhile. From then on each of them votes, and a
//!   majority is enough. A majority is also enough for the leaders of later ballots: the first
//!   leader may have decided the entry and died before it told anybody.
//!
//! Directories that one command formats together, and those that were created in format 7, are
//! known to be founders, and no entry names them. An entry would protect nothing: every disk that
//! `--format` formats later is provisional, and does not vote until it is readmitted.
//!
//! The first start of a bank therefore needs every server of a cluster for a moment. Without a
//! peer or a witness (W4) that remembers the bank, only the operator knows whether it is new.

use std::time::Duration;

use crate::base::types::{Incarnation, NodeId, Rejoined, Slot, Time, Value};
use crate::base::vec_map::VecMap;
use crate::paxos::election::highest_votes;
use crate::paxos::membership::LOST_DISK_PROMISED;
use crate::paxos::message::{Accept, Learner, Promise};
use crate::paxos::output::{Event, Output};
use crate::paxos::repair::choose;
use crate::paxos::replica::{Replica, Role};

const FIRST: Slot = Slot(1);

impl Replica {
    /// Whether this server is a voter, as far as it knows, so that its promises and acceptances
    /// count towards a majority.
    pub(crate) fn is_voter(&self) -> bool {
        if self.decided < self.membership.outdated_until {
            return false;
        }
        match self.undecided_founding_disks() {
            Some(disks) => self.is_among(&disks),
            None => self.membership.is_voter(),
        }
    }

    /// Whether this server has a provisional disk and knows of no bank.
    fn is_blank(&self) -> bool {
        let knows_no_bank = self.known_decided() < FIRST && self.membership.outdated_until < FIRST;
        self.membership.is_provisional() && knows_no_bank && !self.is_voter()
    }

    /// Whether this server campaigns and promises for a new bank, although it is no voter.
    pub(super) fn may_found(&self) -> bool {
        self.is_blank() && self.membership.is_founding_allowed && self.is_member(self.me)
    }

    /// Whether this server knows of no bank, and no operator has allowed it to found one.
    pub(crate) fn awaits_founding(&self) -> bool {
        self.is_blank() && !self.membership.is_founding_allowed
    }

    /// Lets this server take part in founding a bank, until its process ends.
    pub(crate) fn allow_founding(&mut self) {
        if self.awaits_founding() {
            // Its peers had no reason to answer so far, so their silence means nothing.
            self.election.end_search();
        }
        self.membership.is_founding_allowed = true;
    }

    /// Returns the servers that keep a new bank from starting, because they have been silent for an
    /// election timeout.
    pub(crate) fn awaited_founders(&self, now: Time) -> Vec<NodeId> {
        if self.decided >= FIRST {
            return Vec::new();
        }
        let timeout = self.timeouts.election();
        if let Role::Leader(leader) = &self.role {
            let silent = |server: &NodeId| now.since(leader.progress[server].heard) >= timeout;
            return self.missing_founders().into_iter().filter(silent).collect();
        }
        let waits = self.election.has_searched(now, timeout) && self.may_found();
        let silent = |peer: &NodeId| waits && !self.is_heard(now, *peer, timeout);
        self.other_members().filter(silent).collect()
    }

    /// Returns the disks in the founding entry, if this server has accepted one and does not know
    /// it to be decided.
    fn undecided_founding_disks(&self) -> Option<Vec<(NodeId, Rejoined)>> {
        if self.decided >= FIRST {
            return None;
        }
        let in_log = self.log.get(FIRST).map(|(_, value)| value);
        // After damage, even intact votes wait outside the log until a leader is found (W2).
        let value = in_log.or_else(|| self.repair.as_ref()?.intact_vote(FIRST));
        value.and_then(|value| self.founders(value))
    }

    /// The servers that have yet to accept the founding entry of this leader's own ballot.
    pub(super) fn missing_founders(&self) -> Vec<NodeId> {
        let Role::Leader(leader) = &self.role else { return Vec::new() };
        let accepted = |server: &NodeId| {
            let progress = &leader.progress[server];
            progress.acked >= Some(FIRST) || progress.replaced
        };
        let disks = self.undecided_founding_disks().unwrap_or_default();
        let own = disks.into_iter().filter(|(_, known)| known.ballot == self.promised);
        own.map(|(server, _)| server).filter(|server| !accepted(server)).collect()
    }

    /// Handles the answer of a disk that does not vote yet. Either the founding entry that names it
    /// has not arrived there, or the entry names another disk of that server.
    pub(super) fn on_learner(&mut self, now: Time, from: NodeId, m: &Learner, out: &mut Output) {
        let Some(disks) =
            self.undecided_founding_disks().filter(|_| self.is_leader() && m.ballot == self.promised)
        else {
            return;
        };
        let listed =
            disks.iter().any(|(server, known)| *server == from && known.incarnation == m.incarnation);
        let progress = self.leading().progress_of(from);
        if listed {
            progress.acked = Some(Slot::ZERO);
            progress.sent = Slot::ZERO;
        } else {
            progress.replaced = true;
            self.decide_accepted(now, out);
        }
    }

    pub(super) fn is_heard(&self, now: Time, peer: NodeId, timeout: Duration) -> bool {
        self.heard.get(&peer).is_some_and(|heard| now.since(*heard) < timeout)
    }

    /// The disks that a founding entry names, or `None` for any other value.
    fn founders(&self, value: &Value) -> Option<Vec<(NodeId, Rejoined)>> {
        let disks = self.membership.rejoins_in(value);
        (disks.len() == self.members().len()).then_some(disks)
    }

    fn is_among(&self, disks: &[(NodeId, Rejoined)]) -> bool {
        let mine = self.membership.mine();
        disks.iter().any(|(server, known)| *server == self.me && known.incarnation == mine)
    }

    /// Whether a proposal is a founding entry that names this provisional disk. The entry proves
    /// that founding was allowed, even if this server has restarted since its promise.
    pub(super) fn is_invited(&self, m: &Accept) -> bool {
        let first = m.values.first().filter(|_| m.first == FIRST && self.is_blank());
        first.and_then(|value| self.founders(value)).is_some_and(|disks| self.is_among(&disks))
    }

    /// Returns the promises that are valid in this candidate's phase 1.
    pub(super) fn valid_promises(&self, out: &mut Output) -> VecMap<NodeId, Promise> {
        let Role::Candidate { promises, .. } = &self.role else { return VecMap::new() };
        let votes = highest_votes(self.decided, promises.values());
        // A disk may have been replaced since it promised. The decision to replace it is then among
        // the votes. A vote to readmit it proves nothing, because that may never be decided.
        let listed: Vec<_> =
            votes.values().flat_map(|(_, value)| self.membership.rejoins_in(value)).collect();
        let is_replaced = |server: NodeId, disk: Incarnation| {
            let names_another = |(of, known): &(NodeId, Rejoined)| *of == server && known.incarnation != disk;
            !self.membership.is_valid_disk(server, disk) || listed.iter().any(names_another)
        };
        let founding = votes.get(&FIRST).is_some_and(|(_, value)| self.founders(value).is_some());
        let all = promises.len() == self.members().len();
        let mut valid = VecMap::new();
        for (server, promise) in promises {
            let counts = match founding {
                true => all || promise.remembered_votes().any(|(slot, ..)| slot == FIRST),
                false => promise.voter,
            };
            if is_replaced(*server, promise.incarnation) {
                out.events.push(Event::Ignored { from: *server, what: LOST_DISK_PROMISED });
            } else if counts {
                valid.insert(*server, promise.clone());
            }
        }
        valid
    }

    /// Founds the bank if every server has promised and none knows of an existing one. The caller
    /// has checked that the voting disks are no majority.
    pub(super) fn try_to_found_bank(&mut self, now: Time, out: &mut Output) {
        let Role::Candidate { promises, .. } = &self.role else { return };
        let knows_no_bank = promises.values().all(|promise| promise.known_decided() < FIRST)
            && choose(promises, Slot::ZERO, self.majority()) == (VecMap::new(), None);
        if promises.len() < self.members().len() || !knows_no_bank {
            return;
        }
        let promises = promises.clone();
        let ballot = self.promised;
        let disk = |promise: &Promise| Rejoined { incarnation: promise.incarnation, ballot };
        let disks: Vec<_> = promises.iter().map(|(server, promise)| (*server, disk(promise))).collect();
        let entry = self.membership.founding_entry(&disks);
        out.events.push(Event::Founding { ballot });
        self.lead(now, &promises, VecMap::from([(FIRST, (ballot, entry))]), out);
    }
}
