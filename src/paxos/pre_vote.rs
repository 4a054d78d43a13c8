//! The pre-vote: before a server starts phase 1, it asks the others whether they would follow it.
//!
//! They refuse while they hear from a leader. Nobody promises or writes anything, so a server with
//! a broken link cannot depose a working leader by raising the ballot.

use crate::base::types::{NodeId, Slot, Time};
use crate::base::vec_map::VecMap;
use crate::paxos::message::{Message, PreVote, PreVoteReply};
use crate::paxos::output::{Event, Output};
use crate::paxos::replica::{Replica, Role};

impl Replica {
    pub(super) fn begin_pre_vote(&mut self, now: Time, out: &mut Output) {
        self.report_loss(out);
        self.election.attempt += 1;
        self.election.search(now);

        // If a round trip takes longer than the interval between attempts, every answer belongs to
        // an earlier attempt, so recent attempts stay valid. Those older than an election timeout
        // do not: a leader may have been elected since.
        let timeout = self.timeouts.election();
        if !matches!(self.role, Role::PreCandidate { .. }) {
            self.role = Role::PreCandidate { asked: VecMap::new(), grants: VecMap::new() };
        }
        if let Role::PreCandidate { asked, .. } = &mut self.role {
            asked.retain(|_, at| now.since(*at) <= timeout);
            asked.insert(self.election.attempt(), now);
        }

        // A repeated pre-vote changes nothing anywhere, so it need not wait for a whole timeout. A
        // hopeless one does wait, or it would race with the server that clients contact first when
        // the majority returns.
        let delay = if self.election.is_hopeless { timeout } else { self.timeouts.heartbeat() * 2 };
        self.election.wait(now, delay);

        out.events.push(Event::PreVoteBegun);
        let ask =
            PreVote { attempt: self.election.attempt(), has_space: self.has_space(), voter: self.is_voter() };
        out.now.extend(self.peers().into_iter().map(|peer| (peer, Message::PreVote(ask.clone()))));
        self.campaign_if_granted(now, out);
    }

    pub(super) fn on_pre_vote(&mut self, now: Time, from: NodeId, m: PreVote, out: &mut Output) {
        let voter = self.is_voter();
        if !voter && !self.may_found() {
            return;
        }

        // A leader that was refused because of a higher ballot asks its own followers, and they
        // agree.
        let granted = self.live_leader(now).is_none_or(|leader| leader == from)
            && (m.has_space || !self.has_space())
            && (m.voter || self.log.last() == Slot::ZERO);
        let reply = PreVoteReply { attempt: m.attempt, granted, promised: self.promised, voter };
        out.now.push((from, Message::PreVoteReply(reply)));
    }

    pub(super) fn on_pre_vote_reply(&mut self, now: Time, from: NodeId, m: PreVoteReply, out: &mut Output) {
        self.hear_ballot(now, from, m.promised, out);
        if !self.is_member(from) || m.promised.epoch() > self.lineup().epoch {
            return;
        }
        let Role::PreCandidate { asked, grants } = &mut self.role else { return };
        let Some(at) = asked.get(&m.attempt) else { return };
        if m.granted {
            grants.insert(from, (*at, m.voter));
            self.campaign_if_granted(now, out);
        } else {
            grants.remove(&from);
            out.events.push(Event::PreVoteRefused { by: from });
        }
    }

    fn campaign_if_granted(&mut self, now: Time, out: &mut Output) {
        let Role::PreCandidate { grants, .. } = &self.role else { return };
        // P7: a lost pre-vote is repeated sooner than a lost prepare, so it tests the connections.
        if !self.may_campaign() || self.awaits_voter(|voter| grants.contains_key(voter)) {
            return;
        }

        let timeout = self.timeouts.election();
        let fresh = || grants.values().filter(|(at, _)| now.since(*at) <= timeout);
        // The grants of voters, the candidate's own included. A new bank needs every server instead
        // (W3).
        let voters = 1 + fresh().filter(|(_, voter)| *voter).count();
        // If the others can elect a leader, the campaigns of a provisional disk would only delay
        // them.
        let may_found = !self.membership.is_founded
            && voters <= self.majority()
            && 1 + fresh().count() == self.members().len();
        if self.is_voter() && voters >= self.majority() || may_found {
            self.campaign(now, out);
        }
    }

    /// Campaigns now instead of at the next timeout if no leader is known. The server that clients
    /// contact first calls this.
    ///
    /// It does nothing while another server may be about to lead. Otherwise two servers that hear
    /// from their clients after each other's prepare would depose each other forever.
    pub(crate) fn campaign_if_leaderless(&mut self, now: Time, out: &mut Output) {
        let yields = self.election.yields_until.is_some_and(|until| now < until);
        let free = matches!(self.role, Role::Follower) && self.is_eligible();
        if free && self.live_leader(now).is_none() && !yields {
            self.begin_pre_vote(now, out);
        }
    }
}
