//! Decides which fetched events of a shard count as part of the backup (J13).
//!
//! Events come from one server, and extend the hash chain. Each server *claims* an end of the
//! journal, with its hash. When the chain reaches the position of a claim, it either confirms the
//! claim or contradicts it. Events count once a majority has confirmed claims at or after their
//! end.
//!
//! This module has no I/O.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::bank::named::{Anchor, JournalEvent};
use crate::base::types::{NodeId, ShardId};
use crate::base::vec_map::VecMap;
use crate::transport::admin::backup::JournalHead;

/// The state that a [`Chain`] keeps for one server.
#[derive(Default)]
struct Witness {
    /// The oldest claim that the chain has not reached.
    pending: Option<JournalHead>,
    /// The last claim that the chain has confirmed.
    confirmed: Option<JournalHead>,
    /// Whether the chain has contradicted the last claim that it reached.
    differs: bool,
}

pub(super) struct Chain {
    shard: ShardId,
    majority: usize,
    /// The end of the events that count.
    vouched: Anchor,
    /// The end of the events that have been taken.
    end: Anchor,
    witnesses: VecMap<NodeId, Witness>,
    /// The servers that have sent the events after `vouched`, each with the end of its last ones.
    sources: VecMap<NodeId, u64>,
    /// The servers whose events after `vouched` had to be dropped.
    suspects: BTreeSet<NodeId>,
    /// The servers that have sent something other than an event for the position of `end`.
    misfits: BTreeSet<NodeId>,
    /// The end of each cut of this shard among the events, by its child.
    forks: VecMap<ShardId, Anchor>,
}

/// The result of [`Chain::judge`].
#[derive(Debug)]
pub(super) enum Verdict {
    /// No majority has confirmed or contradicted anything since the last verdict.
    Open,
    /// The events count up to the end in this claim.
    Vouched(JournalHead),
    /// The events that did not count yet are wrong, and have been dropped.
    Rewound,
    /// A majority has a journal that does not continue the events that count.
    OtherHistory,
}

impl Chain {
    /// Creates a chain in which nothing counts until it knows the members.
    pub(super) fn new(shard: ShardId, start: Anchor) -> Chain {
        Chain {
            shard,
            majority: usize::MAX,
            vouched: start,
            end: start,
            witnesses: VecMap::new(),
            sources: VecMap::new(),
            misfits: BTreeSet::new(),
            suspects: BTreeSet::new(),
            forks: VecMap::new(),
        }
    }

    /// Forgets what all servers but `members` have claimed or sent wrongly, and needs a majority of
    /// these from now on (M5).
    pub(super) fn set_members(&mut self, members: &BTreeSet<NodeId>) {
        self.majority = members.len() / 2 + 1;
        self.witnesses.retain(|server, _| members.contains(server));
        self.suspects.retain(|server| members.contains(server));
        self.misfits.retain(|server| members.contains(server));
    }

    pub(super) fn end(&self) -> Anchor {
        self.end
    }

    /// Returns the end of the cut into `child`, if it is among the events that were taken.
    pub(super) fn fork(&self, child: ShardId) -> Option<Anchor> {
        self.forks.get(&child).copied()
    }

    pub(super) fn is_suspect(&self, server: NodeId) -> bool {
        self.suspects.contains(&server)
    }

    /// Notes a claim. One that the chain has passed can no longer be checked.
    pub(super) fn claim(&mut self, server: NodeId, head: &JournalHead) {
        if head.end.position >= self.end.position {
            let witness = self.witnesses.entry(server).or_default();
            // A server that has restarted may claim less than before.
            witness.pending.take_if(|pending| pending.end.position >= head.end.position);
            witness.pending.get_or_insert_with(|| head.clone());
            self.check_claims();
        }
    }

    /// Extends the chain with the intact events at the start of `bytes`, which `source` has sent.
    /// Returns their length.
    pub(super) fn take(&mut self, source: NodeId, bytes: &[u8]) -> usize {
        let mut length = 0;
        let mut next_claim = self.next_claim();
        while let Some(event) = JournalEvent::frame(&bytes[length..]) {
            length += event.len();
            self.end = self.end.after(event);
            if let Some(cut) = JournalEvent::cut_in(event).filter(|cut| cut.parent == self.shard) {
                self.forks.insert(cut.child, self.end);
            }
            if self.end.position >= next_claim {
                self.check_claims();
                next_claim = self.next_claim();
            }
        }

        if length > 0 {
            self.sources.insert(source, self.end.position);
            self.misfits.clear();
        } else if !bytes.is_empty() {
            self.misfits.insert(source);
        }
        length
    }

    pub(super) fn judge(&mut self) -> Verdict {
        let mut confirmed =
            Vec::from_iter(self.witnesses.values().filter_map(|witness| witness.confirmed.as_ref()));
        confirmed.sort_by_key(|head| {
            Reverse((head.end.position, head.settled, head.digests.map(|digests| digests.slot)))
        });
        let vouched =
            confirmed.get(self.majority - 1).filter(|head| head.end.position >= self.vouched.position);
        let vouched = vouched.map(|head| JournalHead::clone(head));
        if let Some(head) = vouched.as_ref().filter(|head| head.end != self.vouched) {
            self.vouched = head.end;
            self.sources.retain(|_, end| *end > head.end.position);
            self.suspects.clear();
            return Verdict::Vouched(head.clone());
        }

        let contradictions = self.witnesses.values().filter(|witness| witness.differs).count();
        if contradictions.max(self.misfits.len()) < self.majority {
            return vouched.map_or(Verdict::Open, Verdict::Vouched);
        }
        if self.end == self.vouched {
            return Verdict::OtherHistory;
        }

        self.rewind();
        if self.suspects.len() >= self.majority { Verdict::OtherHistory } else { Verdict::Rewound }
    }

    /// Drops the events that do not count yet.
    fn rewind(&mut self) {
        // Of several sources, any may be right.
        if self.sources.len() == 1 {
            self.suspects.extend(self.sources.keys());
        }
        self.end = self.vouched;
        self.forks.retain(|_, fork| fork.position <= self.vouched.position);
        self.sources.clear();
        self.misfits.clear();
        self.witnesses.clear();
    }

    fn next_claim(&self) -> u64 {
        let pending = self.witnesses.values().filter_map(|witness| witness.pending.as_ref());
        pending.map(|head| head.end.position).min().unwrap_or(u64::MAX)
    }

    fn check_claims(&mut self) {
        for witness in self.witnesses.values_mut() {
            let Some(head) = witness.pending.take_if(|head| head.end.position <= self.end.position) else {
                continue;
            };
            witness.differs = head.end != self.end;
            if !witness.differs {
                witness.confirmed = Some(head);
            }
        }
    }
}
