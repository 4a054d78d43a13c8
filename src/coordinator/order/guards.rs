//! Guards: the conditions under which the transactions of a group may take effect, if they are sent
//! before their predecessors in the pipeline are answered.
//!
//! Every vote on a predecessor has to be *firm*: a YES, or a refusal that causes no retry. The
//! shards that take part in both transactions check their own votes (O2). The coordinator checks
//! the *foreign* votes, those of all other shards. Until it has them, it withholds the group from
//! one participant, the group's *gate*, which is then *shut* (O3).

use smallvec::SmallVec;

use crate::bank::command::{Guard, GuardBlock, TxnRange};
use crate::bank::{TxnStatus, VoteNote};
use crate::base::types::{Reason, ShardId};
use crate::coordinator::links::ShardLinks;
use crate::coordinator::links::link::ShardLink;
use crate::coordinator::payload::{Machine, TxnGroup};
use crate::coordinator::transaction::TxnBlock;

/// The maximum number of participants of a guarded transaction.
pub(super) const MAX_PARTICIPANTS: usize = u32::BITS as usize;

/// The dependency of one transaction of the group on one predecessor.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Edge {
    /// The position of the transaction in its group.
    index: u16,
    /// The transaction's sequence number minus the predecessor's. With 0, the guard always fails.
    distance: u16,
    /// A bit for each participant that checks this dependency, by its position in the group's
    /// participants.
    checked_by: u32,
}

/// A predecessor that keeps the gate shut.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct AwaitedPredecessor {
    /// The index of the dependency in `Guards::edges`.
    edge: usize,
    group: u64,
    /// The position of the predecessor in `group`.
    index: usize,
    has_foreign_votes: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Guards {
    /// Whether only a success of a predecessor is firm, and no refusal is (O4).
    needs_success: bool,
    edges: Vec<Edge>,
    gate: Option<ShardId>,
    awaited: SmallVec<AwaitedPredecessor, 2>,
    /// Whether the gate stays shut until it can end all locks: it then also awaits the group's own
    /// foreign votes, and the decisions on predecessors without an early outcome (O7).
    awaits_outcomes: bool,
}

impl Guards {
    pub(super) fn new(gate: Option<ShardId>, needs_success: bool, awaits_outcomes: bool) -> Guards {
        Guards { needs_success, edges: Vec::new(), gate, awaited: SmallVec::new(), awaits_outcomes }
    }

    /// Makes the transaction `seq` of `group` depend on the transaction `earlier_seq` of the group
    /// `earlier_group`. The calls must come in the order of `seq`.
    pub(super) fn add(
        &mut self,
        group: &mut TxnGroup,
        seq: u64,
        earlier_group: u64,
        earlier_seq: u64,
        machine: &Machine,
    ) {
        let mut checked_by = u32::MAX;
        if earlier_seq < group.range.first {
            let earlier = &machine[earlier_group];
            checked_by = 0;
            group.reads_from.resize(group.participants.len(), group.range.first);
            for (participant_index, shard) in group.participants.iter().enumerate() {
                if earlier.participants.contains(shard) {
                    checked_by |= 1 << participant_index;
                    let first = &mut group.reads_from[participant_index];
                    *first = earlier.range.first.min(*first);
                }
            }
            let has_foreign_votes = earlier.participants.len() > checked_by.count_ones() as usize;
            assert!(self.gate.is_some() || !has_foreign_votes, "O3: only a gate checks foreign votes");
            if self.gate.is_some() {
                let index = (earlier_seq - earlier.range.first) as usize;
                self.awaited.push(AwaitedPredecessor {
                    edge: self.edges.len(),
                    group: earlier_group,
                    index,
                    has_foreign_votes,
                });
            }
        }
        // Wherever a shard checks the guard, the session's window keeps the distance within a
        // `u16`.
        let distance = u16::try_from(seq - earlier_seq).unwrap_or(0);
        self.edges.push(Edge { index: (seq - group.range.first) as u16, distance, checked_by });
    }

    /// The participant that must not get the group yet.
    pub(in crate::coordinator) fn shut_gate(&self) -> Option<ShardId> {
        self.gate.filter(|_| self.awaits_outcomes || !self.awaited.is_empty())
    }

    /// An upper bound for the size of the block of guards.
    pub(in crate::coordinator) fn bytes(&self) -> usize {
        GuardBlock::bytes(self.edges.len())
    }

    /// Appends the block of guards for one participant. The stamps of its votes have to exceed
    /// the latest one of its `link`.
    pub(in crate::coordinator) fn put(
        &self,
        range: TxnRange,
        participant_index: usize,
        link: &ShardLink,
        out: &mut Vec<u8>,
    ) {
        let own = self.edges.iter().filter(|edge| edge.checked_by & (1 << participant_index) != 0);
        let guards: SmallVec<Guard, 8> = own.map(|edge| Guard::new(edge.index, edge.distance)).collect();
        GuardBlock {
            range,
            needs_success: self.needs_success,
            needs_outcome: false,
            accepts_aborted: true,
            not_before: link.latest_stamp(),
            guards: &guards,
        }
        .put(out);
    }

    /// Returns whether the foreign votes on a predecessor are firm, or `None` while the gate has to
    /// wait. `own` are the participants of the guarded group. Also raises the gate's time beyond
    /// the stamps of all earlier transactions.
    fn check(
        &self,
        awaited: AwaitedPredecessor,
        own: &[ShardId],
        machine: &Machine,
        links: &mut ShardLinks,
    ) -> Option<bool> {
        let Some(earlier) = machine.get(awaited.group).filter(|earlier| !earlier.is_fenced()) else {
            return Some(!awaited.has_foreign_votes);
        };
        let keeps_lock =
            earlier.participants.len() > 1 && !earlier.all_voted() && earlier.last_voter != self.gate;
        if earlier.shut_gate().is_some() || self.awaits_outcomes && keeps_lock {
            return None;
        }
        let foreign =
            earlier.participants.iter().zip(earlier.votes()).filter(|(shard, _)| !own.contains(shard));
        let mut are_firm = true;
        let mut latest =
            earlier.votes_on(awaited.index).commit_time().and_then(VoteNote::nanos).unwrap_or_default();
        for (shard, votes) in foreign {
            let vote = votes.as_ref()?[awaited.index];
            are_firm &= vote.is_firm(self.needs_success);
            // A refusal or a duplicate has no new stamp, and so hides the stamps of its own
            // predecessors.
            if earlier.payload.contents.has_notes()
                && !matches!(vote, TxnStatus::Yes | TxnStatus::YesCommitted)
            {
                let link = &links[shard.index()];
                if are_firm && machine.requests().owes_votes_before(*shard, awaited.group) {
                    return None;
                }
                latest = latest.max(link.latest_stamp());
            }
        }
        let gate = &mut links[self.gate.expect("O3: only a gate waits").index()];
        gate.raise_stamp(Some(latest));
        Some(are_firm)
    }
}

impl TxnGroup {
    /// The participant that must not be asked for its votes yet (O3).
    pub(crate) fn shut_gate(&self) -> Option<ShardId> {
        self.payload.guards.as_ref()?.shut_gate()
    }

    /// Whether a failed guard may have caused `vote`. The shard has then checked no account or key.
    pub(crate) fn may_be_put_off(&self, vote: TxnStatus) -> bool {
        self.payload.guards.is_some()
            && matches!(vote, TxnStatus::Contended | TxnStatus::Aborted(Reason::LockContention))
    }

    /// Appends the block of guards for a participant, if it needs one. Returns the number of
    /// blocks.
    pub(crate) fn put_guards(&self, link: &ShardLink, out: &mut Vec<u8>) -> usize {
        let not_before = link.latest_stamp();
        match &self.payload.guards {
            Some(guards) => guards.put(self.range, self.position_of(link.shard), link, out),
            // O3: the outcome of a predecessor would raise the time, but a request can get lost.
            None if self.may_raise_time() && link.may_lag() => {
                GuardBlock {
                    range: self.range,
                    needs_success: false,
                    needs_outcome: false,
                    accepts_aborted: false,
                    not_before,
                    guards: &[],
                }
                .put(out);
            }
            None => return 0,
        }
        1
    }

    /// An upper bound for the size of the block that [`Self::put_guards`] appends.
    pub(crate) fn guard_bytes(&self) -> usize {
        let only_time = if self.may_raise_time() { GuardBlock::bytes(0) } else { 0 };
        self.payload.guards.as_ref().map_or(only_time, |guards| guards.bytes())
    }

    fn may_raise_time(&self) -> bool {
        self.payload.is_ordered && self.payload.contents.has_raisable_time()
    }
}

/// The ids of the groups whose gates are shut, in ascending order, each with the groups that it
/// waits for.
#[derive(Clone, Default, Debug)]
pub(super) struct Gates(Vec<(u64, SmallVec<u64, 2>)>);

impl Gates {
    pub(super) fn add(&mut self, id: u64, guards: &Guards) {
        if guards.shut_gate().is_some() {
            self.0.push((id, guards.awaited.iter().map(|awaited| awaited.group).collect()));
        }
    }

    /// Opens the gates whose foreign votes have arrived.
    pub(super) fn open(&mut self, machine: &mut Machine, links: &mut ShardLinks) {
        if self.0.is_empty() {
            return;
        }
        let still_shut = Vec::with_capacity(self.0.len());
        for (id, earlier) in std::mem::replace(&mut self.0, still_shut) {
            // Most groups of a long chain only wait for other gates.
            let is_shut = |earlier: &u64| self.0.binary_search_by_key(earlier, |(id, _)| *id).is_ok();
            if !earlier.is_empty() && earlier.iter().all(is_shut) {
                self.0.push((id, earlier));
            } else if let Some(guards) = check_votes(id, machine, links) {
                self.add(id, guards);
            }
        }
    }
}

/// Checks the foreign votes that have arrived for the group `id`, and returns its guards. Returns
/// `None` if the group is gone or fenced. The gate has to vote in any case, so if a foreign vote is
/// not firm, the gate gets a guard that always fails.
fn check_votes<'a>(id: u64, machine: &'a mut Machine, links: &mut ShardLinks) -> Option<&'a Guards> {
    let mut guards = machine.get_mut(id).filter(|group| !group.is_fenced())?.payload.guards.take()?;
    let own = &machine[id].participants;
    for awaited in std::mem::take(&mut guards.awaited) {
        match guards.check(awaited, own, machine, links) {
            None => guards.awaited.push(awaited),
            Some(false) => {
                let edge = &mut guards.edges[awaited.edge];
                *edge = Edge { distance: 0, checked_by: u32::MAX, ..*edge };
            }
            Some(true) => {}
        }
    }
    if guards.awaited.is_empty() {
        guards.awaits_outcomes &= machine[id].awaits_other_votes();
    }
    Some(machine.get_mut(id)?.payload.guards.insert(guards))
}
