//! Checks splits, in which a child shard copies its parent's journal up to a *cut* and then takes
//! half of the parent's buckets. The child has its parent's journal and ledger (G1), every shard
//! knows that the child has joined before the cut (G2), no lock remains at the cut (G3), and each
//! bucket has one owner (G4).

use std::borrow::Cow;

use zerocopy::IntoBytes;

use crate::bank::command::{self, Command, KeyFinding, LedgerBlock, MAX_COPY_BYTES, SplitStep};
use crate::bank::named::{Ledger, SplitStatus};
use crate::bank::{Bank, BlockResult, KeyAnswer, SlotEffects, TxnStatus, VoteNote};
use crate::base::config::{BucketMap, Cut, Placement};
use crate::base::types::{ShardId, Value};
use crate::base::vec_map::VecMap;
use crate::sim::checks::checker::Checker;
use crate::sim::coverage::Seen;

/// The checker's record of one shard in a bank with added clusters.
#[derive(Default)]
pub(super) struct SplitHistory {
    /// The shard's ledger after each slot with events, by the length of its journal.
    ledgers: VecMap<u64, Ledger>,
    /// For a child: the length of its parent's journal including the cut, and the clients' logical
    /// time at the cut.
    cut: Option<(u64, u64)>,
    /// The number of added clusters that had joined, according to this shard, before the current
    /// slot.
    pub added: u16,
}

impl Checker {
    /// The owners of the buckets, according to all cuts that parents have decided.
    pub(crate) fn map(&self) -> &BucketMap {
        &self.map
    }

    /// The ledger of a shard after everything that was decided.
    pub(crate) fn ledger(&self, shard: ShardId) -> &Ledger {
        self.logs[shard.index()].bank.ledger()
    }

    pub(crate) fn split_status(&self, shard: ShardId) -> SplitStatus {
        self.logs[shard.index()].bank.split_status()
    }

    /// Whether some shard has cut after the clients' logical time `since`.
    pub(crate) fn has_cut_since(&self, since: u64) -> bool {
        self.logs.iter().any(|log| log.lineage.cut.is_some_and(|(_, cut_time)| since < cut_time))
    }

    /// Returns the bank of a shard. If faults have kept a child from copying up to its cut, returns
    /// a clone in which the copy is completed.
    pub(super) fn completed_bank(&self, shard: ShardId) -> Cow<'_, Bank> {
        let log = &self.logs[shard.index()];
        let mut bank = Cow::Borrowed(&log.bank);
        if let Some((copy, (end, _))) = log.bank.ledger().copy_status().zip(log.lineage.cut) {
            let rest = &self.journal(copy.parent.shard)[copy.next as usize..end as usize];
            let mut blocks = Vec::new();
            for (position, bytes) in (copy.next..).step_by(MAX_COPY_BYTES).zip(rest.chunks(MAX_COPY_BYTES)) {
                command::put_copy(&mut blocks, position, bytes);
            }
            bank.to_mut().apply(
                log.bank.applied().next(),
                &Value(blocks.into()),
                &mut SlotEffects::default(),
            );
        }
        bank
    }

    /// Checks the cuts and copies in a slot that the checker's bank has just applied. Call it
    /// before `follow_ledger` and `follow_journal`.
    pub(super) fn follow_splits(&mut self, shard: ShardId, value: &Value, effects: &SlotEffects) {
        if self.roster == self.topology.roster() {
            return;
        }
        let start = self.journal(shard).len() as u64;
        let mut end = start;
        for event in effects.events.iter() {
            end += event.bytes.len() as u64;
            if let Some(cut) = event.cut().filter(|cut| cut.parent == shard) {
                self.check_cut(cut);
                self.logs[cut.child.index()].lineage.cut = Some((end, self.logical_time));
            }
        }
        let fault = self.ledger(shard).copy_status().and_then(|copy| copy.fault);
        assert_eq!(fault, None, "G1: {shard} has stopped copying");
        if end > start {
            self.check_copy(shard, start, effects.events.bytes());
            self.check_owners();
            let log = &mut self.logs[shard.index()];
            log.lineage.ledgers.insert(end, log.bank.ledger().clone());
        }
        for (block, result) in command::blocks(&value.0).flatten().zip(&effects.results) {
            self.see_split_block(shard, block, result);
        }
    }

    /// Checks a cut that a parent has decided, and adds it to the checker's map of buckets.
    fn check_cut(&mut self, cut: Cut) {
        let Cut { parent, child, .. } = cut;
        assert_eq!(
            cut.buckets,
            self.map.buckets(parent).upper_half(),
            "G4: the buckets that {parent} gives away"
        );
        assert!(self.map.learn(&[cut]), "G4: {child} gets buckets twice");
        let unaware = self.map.owners().find(|shard| self.ledger(*shard).joined_clusters() < child.0);
        assert_eq!(unaware, None, "G2: {parent} cuts before this shard counts {child}");
        let is_settled = self.ledger(parent).all_settled() >= cut.nanos;
        assert!(is_settled, "G3: {parent} cuts while a named account is locked");
        let has_sibling = self.map.cuts().iter().any(|other| other.parent == parent && other.child != child);
        self.coverage.see(Seen::Split);
        self.coverage.see_if(child == ShardId(2), Seen::OnlyShardSplit);
        self.coverage.see_if(has_sibling, Seen::SplitAgain);
        self.coverage.see_if(self.map.cut_for(parent).is_some(), Seen::ChildSplit);
    }

    /// Compares the new events of a child, and its ledger after them, with those of its parent.
    fn check_copy(&mut self, shard: ShardId, start: u64, events: &[u8]) {
        let log = &self.logs[shard.index()];
        let ledger = log.bank.ledger();
        let end = ledger.head().position.min(log.lineage.cut.map_or(u64::MAX, |(end, _)| end));
        if self.topology.roster().has_shard(shard) || end <= start {
            return;
        }
        let followed = ledger.copy_status().map(|copy| copy.parent.shard);
        let parent = self
            .map
            .cut_for(shard)
            .map(|cut| cut.parent)
            .or(followed)
            .expect("G1: an idle shard has no events");
        let is_copy = self
            .journal(parent)
            .get(start as usize..end as usize)
            .is_some_and(|of_parent| events.starts_with(of_parent));
        assert!(is_copy, "G1: the events of {shard} from {start} to {end} are not those of {parent}");
        let Some((position, original)) = self.logs[parent.index()].lineage.ledgers.range(end..).next() else {
            return;
        };
        assert!(ledger.has_keys_of(original, end), "G1: {shard} has other keys than {parent} before {end}");
        if *position == end && !ledger.has_buckets() {
            assert!(
                ledger.has_accounts_of(original),
                "G1: {shard} has other accounts or reservations than {parent} at {end}"
            );
            self.coverage.see(Seen::CopyCompared);
        }
    }

    /// Checks that exactly one shard serves each bucket, or will serve it after copying up to its
    /// cut.
    fn check_owners(&self) {
        let claimed = |shard| match self.ledger(shard) {
            ledger if ledger.has_buckets() => Some(ledger.map().buckets(shard)),
            ledger => {
                let (end, _) = self.logs[shard.index()].lineage.cut?;
                ledger.copy_status().filter(|copy| copy.next < end).map(|_| self.map.buckets(shard))
            }
        };
        let mut ranges: Vec<_> = self.roster.shards().filter_map(claimed).collect();
        ranges.sort_unstable();
        let end = ranges.iter().try_fold(0, |end, range| (range.first == end).then_some(range.end));
        assert_eq!(end, Some(Placement::BUCKETS), "G4: the shards own {ranges:?}");
    }

    fn see_split_block(&mut self, shard: ShardId, block: Command<'_>, result: &BlockResult) {
        let situation = match block {
            Command::Ledger(block) => return self.see_routing(shard, &block, result),
            Command::Copy { .. } if result.has(TxnStatus::Invalid) => Seen::CopyLateOrTwice,
            Command::Close { .. } if result.has(TxnStatus::Busy) => Seen::CloseOverlookedChild,
            Command::Split { step: SplitStep::Cut { .. }, .. } if result.has(TxnStatus::Busy) => {
                Seen::CutPreventedByLock
            }
            Command::Split { step: SplitStep::Cut { .. }, .. } if result.has(TxnStatus::Invalid) => {
                Seen::CutRepeated
            }
            _ => return,
        };
        self.coverage.see(situation);
    }

    fn see_routing(&mut self, shard: ShardId, block: &LedgerBlock<'_>, result: &BlockResult) {
        let ledger = self.logs[shard.index()].bank.ledger();
        let is_stale = !ledger.has_range(block.range_code);
        if result.has(TxnStatus::Keyed(KeyAnswer::Moved)) {
            self.coverage.see(match (ledger.has_buckets(), is_stale) {
                (false, _) => Seen::ReachedChildBeforeCut,
                (true, true) => Seen::Moved,
                (true, false) => Seen::PausedForCut,
            });
        }
        self.coverage.see_if(
            is_stale && (result.has(TxnStatus::Yes) || result.has(TxnStatus::Committed)),
            Seen::VoteOutlivedCut,
        );
        if is_stale {
            return;
        }
        let Some(cut) = ledger.map().cuts().last() else { return };
        let is_found = |finding: &KeyFinding| finding.as_bytes()[0] != 0;
        for (note, finding) in result.notes().zip(block.findings) {
            if note.and_then(VoteNote::stamp).is_some_and(|stamp| stamp.nanos() < cut.nanos) {
                self.coverage.see_if(cut.child == shard, Seen::InheritedKey);
                self.coverage.see_if(cut.child == shard && is_found(finding), Seen::InheritedOldKey);
                self.coverage
                    .see_if(block.includes(cut.parent) && block.includes(cut.child), Seen::RepeatedAcrossCut);
            }
        }
    }
}
