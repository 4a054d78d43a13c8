//! Detects servers whose states have diverged (P4), by comparing the digests (hashes) of their
//! states at agreed slots.
//!
//! An *agreed slot* is one whose number is a multiple of
//! [`Limits::digest_slots`](crate::base::config::Limits::digest_slots), or one that was the last
//! applied slot of some server when it connected to a peer or needed a confirmation. The second
//! kind lets an idle cluster compare its states, too. A slot is also agreed if it completes a
//! certain amount of events. After applying an agreed slot, a server
//! *reports* its digest to the others.
//!
//! For each of the latest agreed slots, a server keeps a *view*: the digests that it knows, by
//! server. A report carries the sender's whole view, so digests are relayed around broken links.
//! Once per heartbeat interval, a server sends its view of the latest agreed slot to every server
//! that has not sent the same view, and requests that server's view. The exchange ends when all
//! live servers have sent the same view. A view in which digests differ is sent to all servers
//! whenever it grows, because under load the next agreed slot comes before the heartbeat.
//!
//! In a cluster of n members, a server draws one of these conclusions from a view that contains its
//! own report. Only the reports of its present members count, also for an earlier slot (M1).
//!
//! * *Agreed*: a majority of the n servers reported this server's digest. The highest slot with
//!   this conclusion is *confirmed*.
//! * *Outvoted*: a majority agrees on a different digest. The server stops at once.
//! * *Hopeless*: the digests differ, and the missing reports cannot lead to a majority. The server
//!   stops at once.
//! * *Disputed*: the digests differ, and the missing reports may still lead to a majority. The
//!   server waits for three election timeouts, and meanwhile withholds its state from clients
//!   ([`DigestComparison::is_silent`]). Then it stops if a majority of the servers has reported and
//!   sent exactly this view: all of them wait for the same missing reports, and stop as well.
//!   Otherwise it continues until the next agreed slot. In that case either it is disconnected and
//!   cannot serve any client, or other servers have more reports and will send them.
//!
//! Once a slot is confirmed, differences at earlier slots do not matter. A digest also covers the
//! path to a state ([`Bank::digest`](crate::bank::Bank::digest)), so a server that was wrong at an
//! earlier slot must have restarted since, and its current state is correct.
//!
//! A server sends its view before it stops. If a majority agrees, at least one of its members keeps
//! running. Proof: a server that stops over a dispute has shown its view to a majority. Any two of
//! these majorities share a server, and views only grow, so the view of one stopping server
//! contains the views of all other stopping servers, and a report from each of them. If these
//! reports came from a majority and were equal, the server with that view would not have stopped.
//! In a cluster of three, one faulty server can thus stop one healthy server while the third is
//! unreachable, but never both healthy servers.
//!
//! Reports are messages of their own, and are sent between all servers. Heartbeats would not do,
//! because they connect each follower only with the leader, and a server with a wrong state has to
//! detect that by itself.
//!
//! Deliberately absent: the content of a digest, and the recovery from a difference. A restarted
//! server recomputes its state from its log.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::config::Timeouts;
use crate::base::types::{NodeId, Slot, Time};
use crate::base::vec_map::VecMap;
use crate::shard::{Event, Output, PeerMessage};

/// The number of views that a server keeps for agreed slots that it has applied: this many at the
/// regular interval, and as many in between.
const MAX_APPLIED_VIEWS: usize = 8;
/// The number of views that a server keeps for agreed slots that it has not applied yet. A lagging
/// server compares its digests with these reports once it reaches their slots.
const MAX_FUTURE_VIEWS: usize = 1024;
/// The maximum duration of a dispute, in election timeouts. A live server answers within one
/// election timeout, but it may have to catch up first.
const DISPUTE_ELECTION_TIMEOUTS: u32 = 3;

/// The reported digests, by server.
type Reports = BTreeMap<NodeId, u64>;

/// A report: the digests of the state after `slot` that the sender knows, by server.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Digests {
    pub slot: Slot,
    pub reports: BTreeMap<NodeId, u64>,
    /// Whether the sender requests the receiver's view in return.
    pub asks: bool,
}

/// The reports that this server has for one agreed slot, and the state of their exchange.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
struct DigestView {
    reports: Reports,
    /// The last view that each of the other servers has sent.
    peer_views: VecMap<NodeId, Reports>,
    /// Whether this view has been sent to all servers since it last gained this server's own
    /// report, or a report that reveals a difference.
    sent: bool,
    /// The time at which the dispute about this slot began, if one is open.
    disputed_since: Option<Time>,
    /// Whether [`Event::DigestsDiffer`] has been emitted for this slot.
    difference_reported: bool,
}

/// The conclusion that a server draws from a view. See the module documentation.
enum Conclusion {
    /// This server has not reported yet, or the reports are equal but too few for a conclusion.
    Open,
    Agreed(u64),
    Outvoted,
    Hopeless,
    Disputed,
}

impl DigestView {
    fn conclude(&self, me: NodeId, members: &BTreeSet<NodeId>) -> Conclusion {
        let Some(mine) = self.reports.get(&me) else { return Conclusion::Open };
        let mut counts: VecMap<u64, usize> = VecMap::new();
        for digest in members.iter().filter_map(|member| self.reports.get(member)) {
            *counts.entry(*digest).or_default() += 1;
        }
        let most = counts.values().copied().max().unwrap_or(0);
        let missing = members.len() - counts.values().sum::<usize>();
        let majority = members.len() / 2 + 1;
        if counts.get(mine).is_some_and(|count| *count >= majority) {
            Conclusion::Agreed(*mine)
        } else if most >= majority {
            Conclusion::Outvoted
        } else if most + missing < majority {
            Conclusion::Hopeless
        } else if counts.keys().any(|digest| digest != mine) {
            Conclusion::Disputed
        } else {
            Conclusion::Open
        }
    }

    fn differs(&self) -> bool {
        let first = self.reports.values().next();
        self.reports.values().any(|digest| Some(digest) != first)
    }

    /// Returns the number of members that have a report in this view, and are this server or have
    /// sent exactly this view.
    fn backing(&self, me: NodeId, members: &BTreeSet<NodeId>) -> usize {
        let has_view = |id: &NodeId| *id == me || self.peer_views.get(id) == Some(&self.reports);
        members.iter().filter(|id| self.reports.contains_key(id) && has_view(id)).count()
    }
}

/// The reason why a server stops permanently: its state differs from that of other servers (P4).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Divergence {
    pub server: NodeId,
    /// The agreed slot at which the digests differ.
    pub slot: Slot,
    /// The last earlier slot at which a majority agreed with this server, as far as it remembers.
    pub agreed: Option<Slot>,
    /// The servers whose digest differs from this server's, with their digests.
    pub others: Vec<(NodeId, u64)>,
    /// Whether a majority agrees on a different digest. If not, it is unknown which state is
    /// correct.
    pub outvoted: bool,
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let others: Vec<String> = self.others.iter().map(|(id, _)| id.to_string()).collect();
        let first = self.agreed.unwrap_or_default().next();
        let last = self.slot;
        write!(
            f,
            "the state of {} differs from that of {} since one of the slots {first} to {last}",
            self.server,
            others.join(" and ")
        )?;
        f.write_str(match self.outvoted {
            true => {
                ", and a majority agrees on the other state; start it again, so that it computes its state \
                 anew from its log; if it stops again, replace its disk, or its executable if that differs \
                 from the one that the others run"
            }
            false => {
                ", and no reachable majority shows which is right, so that all of these stop; start all servers \
                 of the cluster, so that they compute their states anew from their logs; if some stop again, compare \
                 their disks and programs"
            }
        })
    }
}

impl std::error::Error for Divergence {}

/// One server's part in comparing digests. See the module documentation.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct DigestComparison {
    me: NodeId,
    /// The servers of the cluster, this one included.
    servers: Vec<NodeId>,
    members: BTreeSet<NodeId>,
    /// Every multiple of this number is an agreed slot.
    slot_interval: u64,
    /// The time between two transmissions of the latest view.
    resend_interval: Duration,
    dispute_timeout: Duration,
    views: VecMap<Slot, DigestView>,
    /// The last slot that this server applied.
    reached: Slot,
    /// Whether a report was added or received since the end of the last turn.
    has_new_reports: bool,
    confirmed: Option<(Slot, u64)>,
    /// The time at which to resend the latest view to the servers that have not sent the same view.
    resend_due: Option<Time>,
    /// The time at which the first open dispute ends.
    dispute_ends: Option<Time>,
    /// The slot of the last [`DigestComparison::report_early`], and the time at which that attempt
    /// expires.
    early_report: (Slot, Time),
}

impl DigestComparison {
    pub(crate) fn new(
        me: NodeId,
        servers: Vec<NodeId>,
        timeouts: &Timeouts,
        slot_interval: u64,
    ) -> DigestComparison {
        assert!(slot_interval > 0, "P4: some slot is an agreed one");
        DigestComparison {
            me,
            members: servers.iter().copied().collect(),
            servers,
            slot_interval,
            resend_interval: timeouts.heartbeat(),
            dispute_timeout: timeouts.election() * DISPUTE_ELECTION_TIMEOUTS,
            views: VecMap::new(),
            reached: Slot::ZERO,
            has_new_reports: false,
            confirmed: None,
            resend_due: None,
            dispute_ends: None,
            early_report: Default::default(),
        }
    }

    /// Sets the distance between regular agreed slots. Must be called before the first report.
    pub(crate) fn with_slot_interval(self, slot_interval: u64) -> DigestComparison {
        DigestComparison { slot_interval, ..self }
    }

    /// Sets the servers to exchange reports with, and those whose reports count.
    pub(crate) fn set_servers(&mut self, peers: &[NodeId], members: &BTreeSet<NodeId>) {
        self.servers = peers.iter().copied().chain([self.me]).collect();
        self.members.clone_from(members);
        for view in self.views.values_mut() {
            view.reports.retain(|server, _| self.servers.contains(server));
            self.has_new_reports = true;
        }
    }

    /// Sets the time between two transmissions of the latest view.
    pub(crate) fn set_resend_interval(&mut self, resend_interval: Duration) {
        self.resend_interval = resend_interval;
    }

    /// The last agreed slot at which a majority had this server's digest, and the digest.
    pub(crate) fn confirmed(&self) -> Option<(Slot, u64)> {
        self.confirmed
    }

    /// Whether a dispute is open. During a dispute, the server withholds its state from clients,
    /// because the state may be wrong. Every dispute ends after a timeout.
    pub(crate) fn is_silent(&self) -> bool {
        self.dispute_ends.is_some()
    }

    /// The time at which [`DigestComparison::turn_end`] should be called next.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.resend_due.into_iter().chain(self.dispute_ends).min()
    }

    /// Handles a slot that this server has applied. `digest` computes the digest of the state after
    /// the slot, which only an agreed slot needs.
    pub(crate) fn applied(&mut self, slot: Slot, digest: impl FnOnce() -> u64) {
        self.reached = slot;
        if slot.0.is_multiple_of(self.slot_interval) || self.views.contains_key(&slot) {
            self.report(slot, digest());
        }
    }

    /// Makes `slot`, the last slot that this server has applied, an agreed slot, and adds this
    /// server's digest to its view.
    pub(crate) fn report(&mut self, slot: Slot, digest: u64) {
        if slot > Slot::ZERO {
            self.reached = slot;
            self.views.entry(slot).or_default().reports.insert(self.me, digest);
            self.has_new_reports = true;
            self.trim();
        }
    }

    /// Like [`DigestComparison::report`], for a caller that waits for a confirmation. Only one
    /// early report is open at a time, because several would evict each other's views before the
    /// peers answer. The peers may already have passed `slot`, so an early report stays open for at
    /// most one election timeout.
    pub(crate) fn report_early(&mut self, now: Time, slot: Slot, digest: u64) {
        let (open, until) = self.early_report;
        if until <= now || self.confirmed.is_some_and(|(confirmed, _)| open <= confirmed) {
            self.early_report = (slot, now + self.dispute_timeout / DISPUTE_ELECTION_TIMEOUTS);
            self.report(slot, digest);
            // A peer may have restarted since it sent this view.
            self.views.entry(slot).and_modify(|view| view.sent = false);
        }
    }

    /// Whether a received report about `slot` requires this server to report its digest for
    /// `applied`, its last applied slot. If the server has passed a slot at which other servers
    /// differ, only a report about a later slot can settle their dispute.
    pub(crate) fn owes_report(&self, slot: Slot, applied: Slot) -> bool {
        let Some(view) = self.views.get(&slot) else { return false };
        let has_own_report = view.reports.contains_key(&self.me);
        !has_own_report && (slot == applied || (slot < applied && view.differs()))
    }

    /// Handles a report from another server.
    pub(crate) fn on_report(&mut self, from: NodeId, message: &Digests, out: &mut Output) {
        if message.slot == Slot::ZERO || from == self.me || !self.servers.contains(&from) {
            return;
        }
        self.has_new_reports = true;
        let view = self.views.entry(message.slot).or_default();
        let known = view.reports.len();
        for (server, digest) in &message.reports {
            if *server == from {
                // The sender may have restarted and corrected its state.
                view.reports.insert(from, *digest);
            } else if self.servers.contains(server) && *server != self.me {
                view.reports.entry(*server).or_insert(*digest);
            }
        }
        view.peer_views.insert(from, message.reports.clone());
        if view.reports.len() != known && view.differs() {
            view.sent = false;
        }
        if message.asks {
            send_view(message.slot, view, [from], false, out);
        }
        self.trim();
    }

    fn trim(&mut self) {
        let ahead = self.views.range(self.reached.next()..).count();
        // Slots at the regular interval have a limit of their own. Otherwise, frequent reports in
        // between could evict every view before the peers have answered.
        for is_regular in [true, false] {
            let applied = self.views.range(..=self.reached).map(|(slot, _)| *slot);
            let of_kind = applied.filter(|slot| slot.0.is_multiple_of(self.slot_interval) == is_regular);
            let evicted: Vec<Slot> = of_kind.rev().skip(MAX_APPLIED_VIEWS).collect();
            for slot in evicted {
                self.views.remove(&slot);
            }
        }
        // The highest slots are dropped, so that the next ones can be compared without a gap.
        for _ in MAX_FUTURE_VIEWS..ahead {
            self.views.pop_last();
        }
    }

    /// Restarts the timeouts of all disputes after a disconnection, during which no report could
    /// arrive.
    pub(crate) fn resume(&mut self) {
        for view in self.views.values_mut() {
            view.disputed_since = None;
        }
        self.has_new_reports = true;
    }

    /// Ends a turn: draws a conclusion from each view, and sends reports.
    pub(crate) fn turn_end(&mut self, now: Time, out: &mut Output) {
        let due = self.next_deadline().is_some_and(|due| due <= now);
        if !std::mem::take(&mut self.has_new_reports) && !due {
            return;
        }
        self.dispute_ends = None;
        let majority = self.members.len() / 2 + 1;
        let mut stop = None;
        for (slot, view) in &self.views {
            if let Conclusion::Agreed(digest) = view.conclude(self.me, &self.members)
                && self.confirmed.is_none_or(|(confirmed, _)| confirmed < *slot)
            {
                self.confirmed = Some((*slot, digest));
                out.events.push(Event::DigestConfirmed { slot: *slot });
            }
        }
        // Differences at earlier slots do not matter once a majority agrees at a later slot.
        let confirmed_slot = self.confirmed.map_or(Slot::ZERO, |(slot, _)| slot);
        for (slot, view) in &mut self.views {
            // The servers of the majority emit the event too, because an outvoted server stops at
            // once.
            if view.reports.contains_key(&self.me) && view.differs() && !view.difference_reported {
                view.difference_reported = true;
                out.events.push(Event::DigestsDiffer { slot: *slot });
            }
            let conclusion = if *slot <= confirmed_slot {
                Conclusion::Open
            } else {
                view.conclude(self.me, &self.members)
            };
            if !matches!(conclusion, Conclusion::Disputed) {
                view.disputed_since = None;
            }
            match conclusion {
                Conclusion::Open | Conclusion::Agreed(_) => {}
                Conclusion::Outvoted => stop = stop.or(Some((*slot, true))),
                Conclusion::Hopeless => stop = stop.or(Some((*slot, false))),
                Conclusion::Disputed => {
                    let ends = *view.disputed_since.get_or_insert(now) + self.dispute_timeout;
                    if now < ends {
                        self.dispute_ends = Some(self.dispute_ends.map_or(ends, |e| e.min(ends)));
                    } else if view.backing(self.me, &self.members) >= majority {
                        stop = stop.or(Some((*slot, false)));
                    }
                }
            }
        }
        self.send(now, out);
        if let Some((slot, outvoted)) = stop {
            self.stop(slot, outvoted, out);
        }
    }

    fn send(&mut self, now: Time, out: &mut Output) {
        let me = self.me;
        let peers = self.peers();
        let reported = |view: &DigestView| view.reports.contains_key(&me);
        for (slot, view) in self.views.iter_mut().filter(|(_, view)| reported(view) && !view.sent) {
            view.sent = true;
            self.resend_due = Some(now + self.resend_interval);
            send_view(*slot, view, peers.iter().copied(), false, out);
        }
        let latest = self.views.iter().rfind(|(_, view)| reported(view));
        let Some((slot, view)) = latest else {
            self.resend_due = None;
            return;
        };
        let peers_with_other_view: Vec<NodeId> =
            peers.into_iter().filter(|peer| view.peer_views.get(peer) != Some(&view.reports)).collect();
        self.resend_due = match self.resend_due {
            _ if peers_with_other_view.is_empty() => None,
            Some(due) if due > now => Some(due),
            due => {
                if due.is_some() {
                    send_view(*slot, view, peers_with_other_view, true, out);
                }
                Some(now + self.resend_interval)
            }
        };
    }

    /// Stops this server, after sending its view of `slot` one last time. Some of the receivers may
    /// keep running.
    fn stop(&self, slot: Slot, outvoted: bool, out: &mut Output) {
        let view = &self.views[&slot];
        send_view(slot, view, self.peers(), false, out);
        let mine = view.reports[&self.me];
        let others =
            view.reports.iter().filter(|(_, digest)| **digest != mine).map(|(id, digest)| (*id, *digest));
        out.stop = Some(Divergence {
            server: self.me,
            slot,
            agreed: self.confirmed.map(|(confirmed, _)| confirmed).filter(|confirmed| *confirmed < slot),
            others: others.collect(),
            outvoted,
        });
    }

    fn peers(&self) -> Vec<NodeId> {
        self.servers.iter().copied().filter(|s| *s != self.me).collect()
    }
}

fn send_view(
    slot: Slot,
    view: &DigestView,
    to: impl IntoIterator<Item = NodeId>,
    asks: bool,
    out: &mut Output,
) {
    let message = PeerMessage::Digests(Digests { slot, reports: view.reports.clone(), asks });
    out.peers.extend(to.into_iter().map(|peer| (peer, message.clone())));
}

#[cfg(test)]
mod tests;
