//! Changes the members of a cluster while it runs (M1 to M3).
//!
//! Only the *members* count towards a majority. The other listed servers receive the log like any
//! follower, but nobody waits for them, and they never campaign. The log itself names the members:
//! a decided [`Lineup`] with other members, the *switch*, begins the next *epoch*. The members of
//! an epoch decide all slots after its switch, up to and including the next one. So each slot has
//! one set of members, and their majorities intersect as ever. Those of two epochs need not.
//!
//! **A ballot ends at the switch (M2).** Its leader decides no later slot, and steps down.
//! Otherwise S1 decides the switch in slot 7, and slot 8 with two newcomers. S2, elected with S3 by
//! the old members, decides slot 7 again, and fills slot 8 with something else.
//!
//! **Ballots are ordered by epoch first (M3).** A server that learns of a switch promises the start
//! of the new epoch, and so refuses all old ballots. Old votes for later slots may remain, but any
//! vote of the new epoch beats them. A server promises a later epoch only once its disk knows the
//! switch as decided, and fetches the slots until then. Otherwise all servers might refuse the old
//! epoch after a crash, and none know the members of the new one.
//!
//! Source: L. Lamport, D. Malkhi and L. Zhou, "Reconfiguring a State Machine" (2010), section 3.2,
//! where the switch is called a stop sign.

use std::collections::BTreeSet;

use crate::base::config::{Lineup, Stage};
use crate::base::types::{Ballot, NodeId, Slot, Time, Value};
use crate::paxos::leader::Progress;
use crate::paxos::message::{ForgottenVotes, Message};
use crate::paxos::output::{Event, Output};
use crate::paxos::replica::{Replica, Role};

/// Why a leader steps down at a switch.
pub(crate) const STEP_DOWN_FOR_EPOCH: &str = "the members of its cluster have changed";

/// A server's knowledge of the members of its cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Epochs {
    /// The lineup after the decided slots.
    lineup: Lineup,
    /// The latest epoch of any ballot that this server has heard of.
    heard: u32,
    /// The last `Prepare` or `Resign` of an epoch that this server has yet to reach. Without it,
    /// the first election of each epoch would wait for a timeout.
    deferred: Option<(NodeId, Message)>,
    /// The last slot for which this server has proposed a switch in its current ballot.
    pub(super) last_switch: Slot,
}

impl Epochs {
    pub(super) fn new(lineup: Lineup) -> Epochs {
        Epochs { lineup, heard: 0, deferred: None, last_switch: Slot::ZERO }
    }
}

impl Replica {
    /// Sets the lineup after the decided slots on this server's disk.
    pub(crate) fn with_lineup(mut self, now: Time, lineup: Lineup) -> Replica {
        let start = Ballot::start_of(lineup.epoch);
        if start > self.promised {
            self.promised = start;
            self.position = self.decided;
            self.membership.promise_unsaved = true;
        }
        self.epochs = Epochs::new(lineup);
        self.set_servers(now, self.servers.clone());
        self
    }

    /// The servers of the cluster according to the slots that this server knows as decided.
    pub fn lineup(&self) -> &Lineup {
        &self.epochs.lineup
    }

    pub(super) fn members(&self) -> &BTreeSet<NodeId> {
        &self.lineup().members
    }

    /// Whether `server` counts towards majorities, provided that its disk votes (M1).
    pub fn is_member(&self, server: NodeId) -> bool {
        self.members().contains(&server)
    }

    pub(super) fn majority(&self) -> usize {
        self.lineup().majority()
    }

    /// Whether this server is entitled to begin a ballot. After damage to its log, it may have
    /// promised an epoch whose members it no longer knows.
    pub(crate) fn may_lead(&self) -> bool {
        self.is_member(self.me) && self.promised.epoch() == self.lineup().epoch
    }

    /// Whether this server has heard of a switch that it does not know as decided.
    pub(super) fn lacks_switch(&self) -> bool {
        self.epochs.heard.max(self.promised.epoch()) > self.lineup().epoch
    }

    /// Sets the servers to talk to. The lineup's are among them in any case.
    pub(crate) fn set_servers(&mut self, now: Time, servers: impl IntoIterator<Item = NodeId>) {
        let mut all = self.lineup().listed();
        all.extend(servers.into_iter().filter(|server| !self.lineup().retired.contains(server)));
        all.insert(self.me);

        self.heard.retain(|server, _| all.contains(server));
        if let Role::Leader(leader) = &mut self.role {
            leader.progress.retain(|server, _| all.contains(server));
            for server in &all {
                leader
                    .progress
                    .entry(*server)
                    .or_insert_with(|| Progress { is_member: false, ..Progress::new(now, None) });
            }
        }
        self.servers = Vec::from_iter(all);
    }

    /// Notes the ballot in an answer. If it is of a later epoch, asks the sender for the switch.
    pub(super) fn hear_ballot(&mut self, now: Time, from: NodeId, ballot: Ballot, out: &mut Output) {
        if ballot.epoch() > self.lineup().epoch {
            self.fetch_switch(now, from, ballot.epoch(), out);
        } else {
            self.election.hear_ballot(ballot);
        }
    }

    fn fetch_switch(&mut self, now: Time, from: NodeId, epoch: u32, out: &mut Output) {
        self.epochs.heard = self.epochs.heard.max(epoch);
        self.fetch_as_learner(now, Some(from), out);
    }

    /// Handles the message of a leader or a candidate whose epoch this server has not reached. It
    /// promises and accepts nothing, and fetches the slots up to the switch.
    pub(super) fn on_later_epoch(
        &mut self,
        now: Time,
        from: NodeId,
        epoch: u32,
        message: Message,
        out: &mut Output,
    ) {
        self.step_down(now, STEP_DOWN_FOR_EPOCH, out);
        self.fetch_switch(now, from, epoch, out);
        match message {
            Message::Heartbeat(m) => {
                self.follow(now, from);
                if !self.is_voter() {
                    self.answer_as_learner(now, from, m, out);
                }
            }
            Message::Prepare(_) | Message::Resign { .. } => self.epochs.deferred = Some((from, message)),
            _ => {}
        }
    }

    /// Handles the deferred message, if this server has reached its epoch.
    pub(super) fn resume_deferred(&mut self, now: Time, out: &mut Output) {
        let epoch = self.lineup().epoch;
        let is_due = |(_, message): &mut (NodeId, Message)| message.epoch().is_some_and(|of| of <= epoch);
        if let Some((from, message)) = self.epochs.deferred.take_if(is_due) {
            self.message(now, from, message, out);
        }
    }

    /// Notes whether a value that this leader proposes for `slot` may end its ballot. It would not
    /// decide later proposals, so it makes none until that slot is decided.
    pub(super) fn note_proposal(&mut self, slot: Slot, value: &Value) {
        let is_switch = |lineup: &Lineup| lineup.epoch > self.lineup().epoch;
        if self.lineup().stage() == Stage::Announced
            && self.membership.lineups_in(value).iter().any(is_switch)
        {
            self.epochs.last_switch = slot;
        }
    }

    /// Applies a lineup that is decided, in the last decided slot or in a snapshot.
    pub(super) fn adopt(&mut self, now: Time, lineup: Lineup, out: &mut Output) {
        let is_switch = lineup.epoch > self.lineup().epoch;
        let start = Ballot::start_of(lineup.epoch);
        self.epochs.lineup = lineup;
        self.set_servers(now, self.servers.clone());
        if !is_switch {
            return;
        }

        out.events.push(Event::Switched { epoch: start.epoch() });
        let successor = self.is_leader().then(|| self.announce_switch(out));
        self.step_down(now, STEP_DOWN_FOR_EPOCH, out);
        if start > self.promised {
            self.promise_implicitly(now, start, out);
        }
        // Clients now miss a leader, and must not make this server depose the successor.
        self.election.yield_until(now + self.timeouts.election());
        match successor {
            Some(successor) if successor == self.me => self.campaign(now, out),
            Some(successor) => out.now.push((successor, Message::Resign { ballot: start })),
            None => {}
        }
    }

    /// Tells all servers that this leader has decided the switch. Returns the new member that
    /// should lead next: this server if it stays, or else the most advanced one that is able to.
    fn announce_switch(&mut self, out: &mut Output) -> NodeId {
        self.begin_round(out);
        let Role::Leader(leader) = &self.role else { unreachable!("only a leader begins a round") };

        let rank = |server: &NodeId| {
            let Progress { forgotten_votes, space, acked, heard, .. } = &leader.progress[server];
            let is_able = *forgotten_votes == Some(ForgottenVotes::None) && space.is_none();
            (*server == self.me, is_able, *acked, *heard)
        };
        self.members().iter().copied().max_by_key(rank).expect("a cluster has members")
    }
}
