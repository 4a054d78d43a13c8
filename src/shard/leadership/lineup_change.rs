//! Takes a cluster through a change of its servers (M4), and keeps the parts of a server informed
//! of who its peers are.
//!
//! Paxos makes any switch safe for the log ([`crate::paxos::epochs`]). But a server may have
//! started from a snapshot, and lack the journal before it. The last copy of an event must not
//! leave with the old members. So during a change, each server answers its leader's heartbeats with
//! a [`WholeCopy`] once it has everything. The leader proposes the switch when every joining server
//! and a majority of the new members have said so. It releases the old members when a majority of
//! the new ones has said so again, after the switch.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::bank::command;
use crate::base::config::rules::LINEUP_LEVEL;
use crate::base::config::{Amendment, Lineup, Lineups, Roster, Stage};
use crate::base::types::{Incarnation, NodeId, Slot, Time};
use crate::base::vec_map::VecMap;
use crate::coordinator::RecoveryInput;
use crate::shard::{Output, PeerMessage, Shard};

/// The number of election timeouts for which a [`WholeCopy`] stays valid.
const REPORT_LIFETIME_IN_ELECTIONS: u32 = 2;

/// "This disk votes, keeps up with the log, and has synced the whole journal up to the lineup with
/// this version."
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct WholeCopy {
    pub version: u64,
    pub incarnation: Incarnation,
}

/// One server's part in a change of its cluster.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct LineupChange {
    /// The version of the lineup in this server's log that its parts have been told of.
    version: u64,
    /// The last applied slot and the end of the journal at that time. This server's copy is whole
    /// once it reaches them.
    goal: (Slot, u64),
    /// The last report of each peer, with the time of its arrival.
    reports: VecMap<NodeId, (WholeCopy, Time)>,
    /// The version of this leader's last step, and when it queued it.
    proposed: Option<(u64, Time)>,
}

impl LineupChange {
    pub(crate) fn record(&mut self, now: Time, from: NodeId, report: WholeCopy) {
        self.reports.insert(from, (report, now));
    }
}

impl Shard {
    /// The servers of the whole bank, according to the configuration, this server's log, and what
    /// other servers have told it.
    pub fn roster(&self) -> &Roster {
        &self.settings.roster
    }

    /// Takes those of `lineups` that are news to this server.
    pub(in crate::shard) fn learn_lineups(&mut self, now: Time, lineups: &Lineups, out: &mut Output) {
        if self.settings.roster.learn(lineups) {
            self.recovery_step(now, RecoveryInput::Lineups(lineups.clone()), out);
            self.update_peers(now);
        }
    }

    /// Acts on the lineup that the applied slots have led to, if it is a new one.
    pub(in crate::shard) fn follow_own_lineup(&mut self, now: Time, out: &mut Output) {
        let Some(lineup) = self.bank.lineup().filter(|lineup| lineup.version != self.lineup_change.version)
        else {
            return;
        };
        self.lineup_change.version = lineup.version;
        self.lineup_change.goal = (self.bank.applied(), self.bank.events_end());

        self.learn_lineups(now, &Lineups::of(self.settings.shard, lineup.clone()), out);
        self.update_peers(now);
        // The new members may have no agreed slot in common yet.
        self.compare_digests();
    }

    /// Tells the parts of this server whom they talk to, and who counts (M1).
    pub(in crate::shard) fn update_peers(&mut self, now: Time) {
        let settings = &mut self.settings;
        let listed = BTreeSet::from_iter(settings.roster.servers_of(settings.shard));
        settings.members = self.replica.lineup().members.clone();
        settings.peers = listed.iter().copied().filter(|server| *server != settings.me).collect();

        self.replica.set_servers(now, listed);
        self.digest_comparison.set_servers(&settings.peers, &settings.members);
        if let Some(witness) = self.rollback.witness_mut() {
            witness.set_roster(&settings.roster);
        }
        self.update_journal_peers();
    }

    /// Whether the configuration or a server says that this cluster has changed, which only a
    /// founded one can (M5).
    pub(in crate::shard) fn is_known_to_exist(&self) -> bool {
        self.rollback.was_founded() || self.settings.roster.version_of(self.settings.shard) > 0
    }

    /// Queues an operator's step, if it is possible after the lineup with `version`. Operators
    /// repeat the step until it has taken effect.
    pub(in crate::shard) fn amend_lineup(&mut self, now: Time, version: u64, amendment: &Amendment) {
        let current = self.replica.lineup();
        let is_free =
            |server: &NodeId| *server > self.settings.roster.last_server() || current.is_listed(*server);
        if let Some(next) = current.amended(amendment)
            && current.version == version
            && next.joining.iter().all(is_free)
            && self.bank.rules().level >= LINEUP_LEVEL
            && self.leads_up_to_date()
        {
            self.propose_lineup(now, &next);
        }
    }

    /// Whether this server could be a member in place of the leaving ones, as far as it knows.
    pub fn has_whole_copy(&self) -> bool {
        let (_, position) = self.lineup_change.goal;
        // A member reports even with a full disk, or its cluster could never get larger ones.
        let is_joining = self.replica.lineup().joining.contains(&self.settings.me);
        self.replica.is_voter()
            && (self.replica.has_space() || !is_joining)
            && !self.replica.is_repairing()
            && !self.rollback.is_suspended()
            && !self.is_behind()
            && self.has_synced_whole_journal(position)
    }

    /// Answers a heartbeat of `leader` during a change, if this server has a whole copy.
    pub(in crate::shard) fn report_whole_copy(&self, leader: NodeId, out: &mut Output) {
        let lineup = self.replica.lineup();
        if lineup.stage() != Stage::Settled
            && lineup.version == self.lineup_change.version
            && self.has_whole_copy()
        {
            let report = WholeCopy { version: lineup.version, incarnation: self.replica.membership().mine() };
            out.peers.push((leader, PeerMessage::WholeCopy(report)));
        }
    }

    /// Does this turn's work for a change in progress: every server completes its copy, and the
    /// leader takes the next step if it may.
    pub(in crate::shard) fn advance_lineup(&mut self, now: Time) {
        if self.replica.lineup().stage() == Stage::Settled {
            return;
        }

        // Only confirmed events are written, and an idle cluster never reaches an agreed slot.
        let (slot, position) = self.lineup_change.goal;
        if self.confirmed_slot() < slot && self.may_report_digest() {
            self.digest_comparison.report_early(now, self.bank.applied(), self.bank.digest());
        }
        self.sync_journal_up_to(position);

        if self.leads_up_to_date()
            && self.step_down_reason(now).is_none()
            && self.are_copies_whole(now)
            && let Some(next) = self.replica.lineup().advanced()
        {
            self.propose_lineup(now, &next);
        }
    }

    /// M4: whether every joining server and a majority of the new members have a whole copy. A
    /// leaving server need not be alive.
    fn are_copies_whole(&self, now: Time) -> bool {
        let lineup = self.replica.lineup();
        let lifetime = self.settings.timeouts.election() * REPORT_LIFETIME_IN_ELECTIONS;
        let is_whole = |server: &NodeId| match self.lineup_change.reports.get(server) {
            _ if *server == self.settings.me => self.has_whole_copy(),
            Some((WholeCopy { version, incarnation }, at)) => {
                *version == lineup.version
                    && now.since(*at) <= lifetime
                    && self.replica.membership().is_valid_disk(*server, *incarnation)
            }
            None => false,
        };

        let future = lineup.future_members();
        lineup.joining.iter().all(is_whole)
            && future.iter().filter(|server| is_whole(server)).count() > future.len() / 2
    }

    /// Queues `next`, unless another step with its version may be on its way into the log.
    fn propose_lineup(&mut self, now: Time, next: &Lineup) {
        let is_recent =
            |(version, at)| version == next.version && now.since(at) < self.settings.timeouts.election();
        if !self.lineup_change.proposed.is_some_and(is_recent) {
            self.lineup_change.proposed = Some((next.version, now));
            let mut block = Vec::new();
            command::put_lineup(&mut block, next);
            self.requests.push_own(block);
        }
    }
}
