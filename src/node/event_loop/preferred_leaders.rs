//! Moves the leadership to a server that `preferred_leaders` names (Q9).
//!
//! A preferred server *offers* to lead while it is ready and knows no reason to step down. A leader
//! that is not preferred hands over once such a server has been fit and has kept up for a whole
//! *probation*. Elections ignore the preference, so it never delays a failover.
//!
//! Three rules keep the leadership from moving back and forth:
//!
//! * Each server reads only its own preference, so files that differ cannot form a cycle.
//! * Each attempt doubles the next probation, because some faults show only while a server leads.
//!   A leader that an operator stops has shown no fault, so that ends the doubling.
//! * A leader that an operator has chosen stays until the next election.

use std::time::Duration;

use super::Node;
use super::reachability::REPORT_LIFETIME;
use crate::base::types::{Ballot, NodeId, Slot, Time};
use crate::base::vec_map::VecMap;
use crate::node::http::readiness;
use crate::shard::Shard;
use crate::transport::admin::findings::{Finding, FindingKind};
use crate::transport::connections::LeaderNote;
use crate::wal::SharedDisk;

/// The first probation, in election timeouts.
const PROBATION_ELECTIONS: u32 = 30;
const MAX_DOUBLINGS: u32 = 6;
/// Earlier attempts are forgotten after this many first probations without one.
const FORGET_PROBATIONS: u32 = 200;

/// A peer on probation.
struct Candidate {
    since: Time,
    /// The slot that it must have by this time, an election timeout after the leader decided it.
    goal: (Slot, Time),
}

#[derive(Default)]
pub(super) struct LeaderPreference {
    /// Whether this server is a preferred leader.
    pub is_preferred: bool,
    /// The configured election timeout.
    election: Duration,
    is_offering: bool,
    /// The time of each peer's last offer.
    offers: VecMap<NodeId, Time>,
    candidates: VecMap<NodeId, Candidate>,
    doublings: u32,
    last_attempt: Time,
    /// If this server leads before this time, it does so by an operator's choice.
    chosen_until: Option<Time>,
    /// The ballot of that leadership.
    chosen_in: Option<Ballot>,
}

impl LeaderPreference {
    pub(super) fn new(is_preferred: bool, election: Duration) -> LeaderPreference {
        LeaderPreference { is_preferred, election, ..LeaderPreference::default() }
    }

    fn first_probation(&self) -> Duration {
        self.election * PROBATION_ELECTIONS
    }

    fn probation(&self) -> Duration {
        self.first_probation() * (1 << self.doublings)
    }

    pub(super) fn record(&mut self, now: Time, from: NodeId, note: LeaderNote) {
        match note {
            LeaderNote::Offer => {
                self.offers.insert(from, now);
                self.candidates.entry(from).or_insert(Candidate { since: now, goal: (Slot::ZERO, now) });
            }
            LeaderNote::Withdrawal => {
                self.offers.remove(&from);
                self.candidates.remove(&from);
            }
            LeaderNote::Stopping => self.doublings = 0,
            LeaderNote::Chosen => self.chosen_until = Some(now + self.first_probation()),
        }
    }

    /// Ends the probation of each peer that is silent, unfit or behind, and of all if this server
    /// has no leadership to give away. `leading` is the ballot in which it leads.
    fn review(
        &mut self,
        now: Time,
        leading: Option<Ballot>,
        decided: Slot,
        is_fit: impl Fn(NodeId) -> bool,
        has_slot: impl Fn(NodeId, Slot) -> bool,
    ) {
        self.offers.retain(|_, at| now.since(*at) < REPORT_LIFETIME);
        if leading.is_some() && self.chosen_until.take().is_some_and(|until| now < until) {
            self.chosen_in = leading;
        }
        if leading.is_none() || self.is_preferred || self.chosen_in == leading {
            self.candidates.clear();
        }
        self.candidates.retain(|peer, candidate| {
            let (slot, due) = candidate.goal;
            let has_reached_goal = has_slot(*peer, slot);
            if has_reached_goal {
                candidate.goal = (decided, now + self.election);
            }
            self.offers.contains_key(peer) && is_fit(*peer) && (has_reached_goal || now < due)
        });
    }

    /// Returns a peer that has passed its probation and `can_take_over`, and counts the attempt.
    fn choose_successor(&mut self, now: Time, can_take_over: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        if now.since(self.last_attempt) >= self.first_probation() * FORGET_PROBATIONS {
            self.doublings = 0;
        }
        let probation = self.probation();
        let passed = self.candidates.iter().filter(|(_, candidate)| now.since(candidate.since) >= probation);
        let successor = passed.map(|(peer, _)| *peer).find(|peer| can_take_over(*peer))?;
        self.doublings = MAX_DOUBLINGS.min(self.doublings + 1);
        self.last_attempt = now;
        self.candidates.clear();
        Some(successor)
    }
}

impl<D: SharedDisk> Node<D> {
    /// Repeats or withdraws this server's offer.
    pub(super) fn offer_to_lead(&mut self, shard: &Shard, now: Time) {
        let is_ready = || {
            let status = self.publisher.status();
            readiness(&status, status.uptime).is_ok()
        };
        let is_offering = self.reports.preference.is_preferred
            && !shard.replica().is_leader()
            && shard.could_keep_leadership(now)
            && is_ready();
        let was_offering = std::mem::replace(&mut self.reports.preference.is_offering, is_offering);
        if is_offering || was_offering {
            let note = if is_offering { LeaderNote::Offer } else { LeaderNote::Withdrawal };
            for peer in &self.peers {
                self.conns.send_leader_note(*peer, note);
            }
        }
    }

    pub(super) fn hand_over_to_preferred(&mut self, shard: &mut Shard, now: Time) {
        let replica = shard.replica();
        let leading = (replica.is_leader() && !self.operator.is_disconnected).then(|| replica.promised());
        let is_fit =
            |peer| shard.could_yield_to(now, peer) && self.reports.unreachable.is_reached_by_all(now, peer);
        let has_slot = |peer, slot| replica.has_replicated_to(peer, slot);
        self.reports.preference.review(now, leading, replica.decided(), is_fit, has_slot);
        shard.set_volunteers(self.reports.preference.offers.keys().copied().collect());

        // A healthy index often lags for a moment, which delays the handover but ends no probation.
        if let Some(successor) =
            self.reports.preference.choose_successor(now, |peer| shard.is_fit_successor(now, peer))
        {
            log::info!("{} hands over to {successor}, which is a preferred leader", self.me);
            shard.begin_handover(now, successor);
        }
    }

    /// Returns a note for each preferred peer of a leader that is not preferred itself. It says
    /// when that peer takes over, or why it does not.
    pub(super) fn pending_handovers(&self, shard: &Shard, now: Time) -> Vec<Finding> {
        if !shard.replica().is_leader() || self.reports.preference.is_preferred {
            return Vec::new();
        }
        let is_preferred = |peer: &&NodeId| self.conns.context.is_preferred_leader(**peer);

        let note = |peer: &NodeId| {
            let text = match self.handover_obstacle(shard, now, *peer) {
                Some(why) => format!("it does not hand over to the preferred leader {peer}, because {why}"),
                None => {
                    let since =
                        self.reports.preference.candidates.get(peer).map_or(now, |candidate| candidate.since);
                    let left = self.reports.preference.probation().saturating_sub(now.since(since));
                    let seconds = left.as_secs() + 1;
                    format!(
                        "it hands over to the preferred leader {peer} if that stays healthy for {seconds} s more"
                    )
                }
            };
            Finding::new(FindingKind::HandoverPending, text)
        };
        self.peers.iter().filter(is_preferred).map(note).collect()
    }

    fn handover_obstacle(&self, shard: &Shard, now: Time, peer: NodeId) -> Option<String> {
        if self.reports.preference.chosen_in == Some(shard.replica().promised()) {
            Some("an operator has chosen this leader; `bank lead` chooses another".into())
        } else if !shard.replica().hears(now, peer) && shard.stall_of(now, peer).is_zero() {
            Some(format!("{peer} is down"))
        } else if !shard.keeps_pace(now, peer) {
            Some(format!("{peer} is much slower"))
        } else if !self.reports.preference.offers.contains_key(&peer) {
            Some(format!("{peer} does not offer to lead; check its status and its configuration"))
        } else if !self.reports.unreachable.is_reached_by_all(now, peer) {
            Some(format!("some servers cannot reach the client address of {peer}"))
        } else if !shard.could_yield_to(now, peer) {
            Some(format!("the disk of {peer} is full or under repair"))
        } else {
            None
        }
    }

    /// Tells the peers that this server stops on purpose, if it leads.
    pub(super) fn announce_stop(&mut self, shard: &Shard) {
        if shard.replica().is_leader() {
            for peer in &self.peers {
                self.conns.send_leader_note(*peer, LeaderNote::Stopping);
            }
        }
    }

    /// Tells `chosen`, which may be this leader, that an operator wants it to lead.
    pub(super) fn announce_choice(&mut self, shard: &Shard, now: Time, chosen: NodeId) {
        if !shard.replica().is_leader() {
            return;
        }
        if chosen == self.me {
            self.reports.preference.record(now, self.me, LeaderNote::Chosen);
        } else {
            self.conns.send_leader_note(chosen, LeaderNote::Chosen);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S2: NodeId = NodeId(2);

    /// The facts at one inspection.
    #[derive(Clone, Copy)]
    struct Facts {
        note: Option<LeaderNote>,
        leading: Option<Ballot>,
        is_fit: bool,
        lag: u64,
    }

    fn healthy() -> Facts {
        Facts {
            note: Some(LeaderNote::Offer),
            leading: Some(Ballot::new(1, NodeId(1))),
            is_fit: true,
            lag: 1,
        }
    }

    /// Returns the seconds in which S1 hands over. Each second is an election timeout, and has one
    /// inspection and one new slot.
    fn attempts(is_preferred: bool, seconds: u64, facts_at: impl Fn(u64) -> Facts) -> Vec<u64> {
        let mut preference = LeaderPreference::new(is_preferred, Duration::from_secs(1));
        let mut attempts = Vec::new();
        for second in 0..seconds {
            let now = Time(0) + Duration::from_secs(second);
            let facts = facts_at(second);
            if let Some(note) = facts.note {
                preference.record(now, S2, note);
            }
            let has_slot = |_, slot: Slot| slot.0 <= second.saturating_sub(facts.lag);
            preference.review(now, facts.leading, Slot(second), |_| facts.is_fit, has_slot);
            assert_eq!(preference.choose_successor(now, |_| false), None);
            attempts.extend(preference.choose_successor(now, |_| true).map(|_| second));
        }
        attempts
    }

    #[test]
    fn any_fault_restarts_the_probation() {
        for fault in [
            Facts { note: Some(LeaderNote::Withdrawal), ..healthy() },
            Facts { note: None, ..healthy() },
            Facts { leading: None, ..healthy() },
            Facts { is_fit: false, ..healthy() },
            Facts { lag: 5, ..healthy() },
        ] {
            let facts_at = |second| if (17..20).contains(&second) { fault } else { healthy() };
            assert_eq!(attempts(false, 60, facts_at), [50], "Q9");
        }
    }

    #[test]
    fn each_attempt_doubles_the_probation_until_a_long_calm() {
        assert_eq!(attempts(false, 6000, |_| healthy()), [30, 91, 212, 453, 934, 1895, 3816, 5737], "Q9");
        let facts_at = |second| Facts { is_fit: !(100..7000).contains(&second), ..healthy() };
        assert_eq!(attempts(false, 7050, facts_at), [30, 91, 7030]);
    }

    #[test]
    fn a_graceful_restart_doubles_no_probation() {
        let facts_at = |second| match second % 50 {
            31..49 => Facts { note: None, leading: None, ..healthy() },
            49 => Facts { note: Some(LeaderNote::Stopping), leading: None, ..healthy() },
            _ => healthy(),
        };
        assert_eq!(attempts(false, 150, facts_at), [30, 80, 130], "Q9");
    }

    #[test]
    fn a_preferred_leader_stays() {
        assert!(attempts(true, 100, |_| healthy()).is_empty(), "Q9");
    }

    #[test]
    fn the_choice_of_an_operator_lasts_until_the_next_election() {
        // In the second case, the operator's handover has failed.
        for (elected, expected) in [(2, 130), (50, 80)] {
            let facts_at = |second| match second {
                0 => Facts { note: Some(LeaderNote::Chosen), leading: None, ..healthy() },
                _ if second < elected => Facts { leading: None, ..healthy() },
                1..100 => healthy(),
                _ => Facts { leading: Some(Ballot::new(2, NodeId(1))), ..healthy() },
            };
            assert_eq!(attempts(false, 135, facts_at), [expected], "Q9");
        }
    }
}
