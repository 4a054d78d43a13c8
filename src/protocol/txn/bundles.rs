//! Transactions of several transfers: they wait here until all of their participants are known to
//! support them, and then become groups of one transaction each.
//!
//! A shard supports them from a certain level of its rules on. The leader reports the level, but it
//! may rise later, so a coordinator asks again while such a transaction waits.

use std::sync::Arc;

use crate::config::rules::BUNDLES;
use crate::protocol::bank::bundle;
use crate::protocol::bank::command::Range;
use crate::protocol::txn::coordinator::Coordinator;
use crate::protocol::txn::group::Group;
use crate::protocol::txn::io::{Op, Outcome, Output};
use crate::protocol::txn::keyed::{Key, Readiness};
use crate::protocol::txn::link::TaskKind;
use crate::protocol::txn::message::Request;
use crate::types::{Reason, Session, ShardId, Time, Transfer, TxnId};

/// A transaction of several transfers that was not sent yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct WaitingBundle {
    pub tag: u64,
    pub transfers: Arc<[Transfer]>,
    pub participants: Vec<ShardId>,
    /// Its id, if a client chose one.
    pub id: Option<TxnId>,
    pub key: Option<Key>,
    pub since: Time,
    /// The number of the next request when a client submitted the transaction. A leader that
    /// answers a probe from then on tells the level that its shard has now.
    pub first_probe: u64,
}

impl WaitingBundle {
    /// A transaction without an id or a key.
    pub fn new(now: Time, tag: u64, transfers: Arc<[Transfer]>, participants: Vec<ShardId>) -> WaitingBundle {
        WaitingBundle { tag, transfers, participants, id: None, key: None, since: now, first_probe: 0 }
    }

    /// The answer if this coordinator cannot send the transaction. Others may have copies of it if
    /// it has a name or a key (T8).
    fn unsent(&self, why: Reason) -> Outcome {
        let is_alone = self.id.is_none() && self.key.is_none();
        if is_alone { Outcome::Aborted(why) } else { Outcome::Unknown }
    }
}

impl Coordinator {
    pub(super) fn submit_bundle(
        &mut self,
        now: Time,
        tag: u64,
        id: Option<TxnId>,
        transfers: Arc<[Transfer]>,
        out: &mut Output,
    ) {
        assert!((1..=Transfer::MOST_TOGETHER).contains(&transfers.len()), "whoever asks keeps to the limit");
        if let [transfer] = transfers[..] {
            let op = id.map_or(Op::Transfer(transfer), |id| Op::Named { id, transfer });
            return self.submit(now, tag, op, out);
        }
        let participants = match bundle::participants(&self.topology, &transfers) {
            Ok(participants) => participants,
            Err(reason) => return self.answer(tag, Outcome::Aborted(reason), None, out),
        };
        if let Some(id) = id {
            return self.submit_named(now, tag, id, transfers, participants, out);
        }
        self.look_for(now, &participants);
        self.await_support(WaitingBundle::new(now, tag, transfers, participants));
    }

    /// Keeps a transaction until its participants are known to support it.
    pub(super) fn await_support(&mut self, waiting: WaitingBundle) {
        self.bundles.push(WaitingBundle { first_probe: self.next_request, ..waiting });
    }

    /// Turns waiting bundles into groups. `own` is the session of this coordinator, which those
    /// without an id need.
    pub(super) fn form_bundles(&mut self, now: Time, own: Option<Session>, out: &mut Output) {
        for mut waiting in std::mem::take(&mut self.bundles) {
            if let Some(why) = self.obstacle(now, &waiting.participants) {
                let outcome = waiting.unsent(why);
                self.answer(waiting.tag, outcome, None, out);
                continue;
            }
            if !self.support_bundles(&waiting.participants) {
                if now.since(waiting.since) >= self.timeouts.read() {
                    let behind = waiting.participants.iter().map(|shard| &self.links[shard.index()]);
                    let mut behind = behind.filter(|link| link.level < BUNDLES);
                    let is_told = behind.all(|link| link.last_probe >= waiting.first_probe);
                    let outcome =
                        if is_told { Outcome::Unsupported } else { waiting.unsent(Reason::NoQuorum) };
                    self.answer(waiting.tag, outcome, None, out);
                    continue;
                }
                self.ask_for_levels(now, &waiting.participants, BUNDLES, out);
                self.bundles.push(waiting);
                continue;
            }
            match self.prepare_key(now, &mut waiting, out) {
                Readiness::Ready => {}
                Readiness::Waits => {
                    self.bundles.push(waiting);
                    continue;
                }
                Readiness::Full => {
                    self.answer(waiting.tag, Outcome::KeysFull, None, out);
                    continue;
                }
                // Nothing was sent, but an earlier attempt may still take effect.
                Readiness::TooLate => {
                    self.answer(waiting.tag, Outcome::Unknown, None, out);
                    continue;
                }
            }
            if let Some(id) = waiting.id {
                self.begin_bundle(id, Some(bundle::name(&waiting.transfers)), waiting);
                continue;
            }
            let free = own.filter(|session| self.window_left(*session, &waiting.participants) > 0);
            match free {
                Some(session) => {
                    let range = self.sessions.take_range(session, 1);
                    self.begin_bundle(range.id(range.first), None, waiting);
                }
                None => self.bundles.push(waiting),
            }
        }
    }

    fn begin_bundle(&mut self, id: TxnId, name: Option<Transfer>, waiting: WaitingBundle) {
        let WaitingBundle { tag, transfers, participants, key, .. } = waiting;
        let range = Range::one(id);
        let mut group = Group::new(range, participants.clone(), transfers.to_vec(), vec![tag]);
        (group.is_bundle, group.name, group.key) = (true, name, key);
        let group_id = self.add_group(group);
        for shard in participants {
            if name.is_none() {
                self.links[shard.index()].unfinished.insert((id.session, id.seq), group_id);
            }
            self.add_task(shard, TaskKind::Execute { group: group_id });
        }
    }

    fn support_bundles(&self, participants: &[ShardId]) -> bool {
        participants.iter().all(|shard| self.links[shard.index()].level >= BUNDLES)
    }

    /// Asks leaders whose shards had rules below this level when they last reported them.
    pub(super) fn ask_for_levels(
        &mut self,
        now: Time,
        participants: &[ShardId],
        level: u32,
        out: &mut Output,
    ) {
        for shard in participants {
            let link = &mut self.links[shard.index()];
            let is_due = link.level < level && link.level_due <= now;
            let Some(leader) = link.leader().filter(|_| is_due) else { continue };
            // Another server may lead by now if this one hangs.
            if *link.level_asked.get_or_insert(now) + self.timeouts.unreachable() <= now {
                link.search(now, self.next_request);
                continue;
            }
            let request = self.request_number();
            out.send.push((leader, Request::Probe { request, campaign: false }));
            self.links[shard.index()].level_due = now + self.timeouts.heartbeat();
        }
    }

    /// When to ask the leaders of these shards for their rules again.
    pub(super) fn next_level_request(&self, shards: impl Iterator<Item = ShardId>) -> Option<Time> {
        let links = shards.map(|shard| &self.links[shard.index()]);
        links.filter(|link| link.leader().is_some()).map(|link| link.level_due).min()
    }

    /// When waiting bundles need a turn: levels are asked for again, or the patience ends.
    pub(super) fn next_bundle_deadline(&self) -> Option<Time> {
        let due = |waiting: &WaitingBundle| {
            let links = waiting.participants.iter().map(|shard| &self.links[shard.index()]);
            let behind = links.filter(|link| link.level < BUNDLES && link.leader().is_some());
            let patience = waiting.since + self.timeouts.read();
            let is_supported = self.support_bundles(&waiting.participants);
            let clock = self.next_clock_request(waiting).filter(|_| is_supported);
            behind.map(|link| link.level_due).chain(clock).map(|due| due.min(patience)).min()
        };
        self.bundles.iter().filter_map(due).min()
    }

    /// Whether anything waits to become a group or a read.
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
            || !self.bundles.is_empty()
            || !self.newer_reads.is_empty()
            || self.accounts.has_waiting()
    }

    /// Whether anything waits that needs a session of this coordinator.
    pub(super) fn wants_session(&self) -> bool {
        !self.waiting.is_empty() || self.bundles.iter().any(|waiting| waiting.id.is_none())
    }

    /// Refuses the waiting bundles that need a session of this coordinator, because there is none.
    pub(super) fn refuse_bundles(&mut self, why: Reason, out: &mut Output) {
        for waiting in std::mem::take(&mut self.bundles) {
            match waiting.id {
                Some(_) => self.bundles.push(waiting),
                None => self.answer(waiting.tag, waiting.unsent(why), None, out),
            }
        }
    }
}
