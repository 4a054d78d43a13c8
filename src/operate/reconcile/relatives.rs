//! Gives each shard the events that it has lost and that a relative has kept, including its cuts
//! (G10). *Relatives* are shards that descend from the same founding shard by splits, and a *cut*
//! is the event at which a split moves buckets from the parent to the child.
//!
//! The journal of a shard is the history of all successive owners of its first bucket. Two journals
//! are therefore equal up to the cut that separates their first buckets, and the journal of a child
//! before its cut is a prefix of its parent's.

use std::cmp::Reverse;

use super::{Irreconcilable, Survivor};
use crate::bank::Bank;
use crate::bank::named::{Anchor, JournalEvent, Ledger};
use crate::base::config::{BucketMap, Cut};
use crate::base::types::ShardId;

/// The journals of all survivors.
pub(crate) trait Journals {
    /// Whether the journal that ends at `anchor` is a prefix of the journal of `shard`.
    fn continues(&mut self, shard: ShardId, anchor: Anchor) -> Result<bool, Irreconcilable>;

    /// Passes the journal of `shard` to `take` in batches of complete events, starting with the
    /// event at position `from`.
    fn read(&mut self, shard: ShardId, from: u64, take: impl FnMut(&[u8])) -> Result<(), Irreconcilable>;
}

/// A record that the journal of `shard` has been extended, so that it is now a prefix of the
/// journal of `donor`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Extension {
    pub shard: ShardId,
    pub donor: ShardId,
}

/// A shard as it survived, before any extension, seen as a source of events for its relatives.
struct Donor {
    shard: ShardId,
    /// The bucket whose history the shard's journal is.
    bucket: u16,
    cuts: Vec<Cut>,
    length: u64,
    forgotten: u64,
}

impl Donor {
    fn of(shard: ShardId, ledger: &Ledger) -> Donor {
        let bucket =
            ledger.copy_status().map_or(ledger.map().buckets(shard).first, |copy| copy.parent.first_bucket);
        Donor {
            shard,
            bucket,
            cuts: ledger.map().cuts().into(),
            length: ledger.head().position,
            forgotten: ledger.forgotten(),
        }
    }

    /// Returns the donor's cuts that the owner of the related `bucket` must have, too.
    fn shared_cuts(&self, bucket: u16) -> &[Cut] {
        let parting = self.cuts.iter().position(|cut| self.parts_from(bucket, cut));
        parting.map_or(&self.cuts[..], |last| &self.cuts[..=last])
    }

    /// Whether `cut` separates `bucket` from the donor's bucket.
    fn parts_from(&self, bucket: u16, cut: &Cut) -> bool {
        cut.buckets.contains(bucket) != cut.buckets.contains(self.bucket)
    }

    /// Applies the shared events that `shard` lacks to its state `bank`. `bucket` is the shard's
    /// first bucket. Returns whether it has applied any. If the histories differ, that is an error
    /// only if the shard lacks one of the shared cuts.
    fn give(
        &self,
        shard: ShardId,
        bucket: u16,
        bank: &mut Bank,
        journals: &mut (impl Journals + ?Sized),
    ) -> Result<bool, Irreconcilable> {
        let head = bank.ledger().head();
        let time = bank.ledger().time();
        let shard_cuts = bank.ledger().map().cuts();
        let has_parted =
            |bank: &Bank| bank.ledger().map().cuts().iter().any(|cut| self.parts_from(bucket, cut));
        // If the histories differ, the shard keeps its own, unless it lacks a cut that depends on
        // the relative's history.
        let lacks_cut = !shard_cuts.starts_with(self.shared_cuts(bucket));
        let forked = |time| {
            if lacks_cut { Err(Irreconcilable::Forked { shard, donor: self.shard, time }) } else { Ok(false) }
        };
        if has_parted(bank) || self.length <= head.position || !journals.continues(self.shard, head)? {
            return forked(u64::MAX);
        }
        let mut result = Ok(true);
        journals.read(self.shard, head.position, |mut events| {
            while let Some(first) = JournalEvent::decode(events)
                && matches!(result, Ok(true))
                && !has_parted(bank)
            {
                let (batch, rest) = events.split_at(JournalEvent::length_through_cut(events));
                events = rest;
                if first.shard_time < time {
                    result = forked(first.shard_time);
                } else if bank.apply_lost_events(batch, bucket, self.forgotten).is_err() {
                    result = Err(Irreconcilable::Unreplayable { shard, donor: self.shard });
                }
            }
        })?;
        result
    }
}

/// Merges the cuts of all journals, and checks that a single bank can have made them.
fn join_cuts(mut map: BucketMap, donors: &[Donor]) -> Result<BucketMap, Irreconcilable> {
    for donor in donors {
        map.learn(&donor.cuts);
    }
    for cut in donors.iter().flat_map(|donor| &donor.cuts) {
        if map.cut_for(cut.child) != Some(cut)
            || map.buckets_at(cut.nanos, cut.parent).upper_half() != cut.buckets
        {
            return Err(Irreconcilable::RivalCuts(cut.child));
        }
    }
    match (1..).map(ShardId).zip(map.owners()).find(|(next, owner)| next != owner) {
        Some((child, later)) => Err(Irreconcilable::LostCut { child, later }),
        None => Ok(map),
    }
}

/// Extends the ledgers of all `survivors`, which are the shards in order, and empties the ledgers
/// of children whose cut no shard has.
///
/// # Errors
///
/// The journals have different histories, or cannot be read.
pub(crate) fn extend(
    survivors: &mut [Survivor],
    journals: &mut (impl Journals + ?Sized),
) -> Result<Vec<Extension>, Irreconcilable> {
    let shards = (1..).map(ShardId);
    let donors: Vec<Donor> = shards
        .clone()
        .zip(&*survivors)
        .map(|(shard, survivor)| Donor::of(shard, survivor.bank.ledger()))
        .collect();
    let map = join_cuts(survivors[0].bank.ledger().map().clone(), &donors)?;
    let founder = |bucket| map.home_at(0, || bucket);
    let mut extensions = Vec::new();
    for (shard, Survivor { bank, is_complete }) in shards.zip(survivors) {
        // A child that merely had not finished copying has lost nothing.
        let was_copying = bank.ledger().copy_status().is_some_and(|copy| copy.fault.is_none());
        bank.drop_copy();
        if map.buckets(shard).is_empty() {
            continue;
        }
        let bucket = map.buckets(shard).first;
        let mut relatives: Vec<&Donor> = donors
            .iter()
            .filter(|donor| donor.shard != shard && founder(donor.bucket) == founder(bucket))
            .collect();
        relatives.sort_by_key(|donor| Reverse(donor.shared_cuts(bucket).len()));
        let mut last = None;
        for donor in relatives {
            if donor.give(shard, bucket, bank, journals)? {
                last = Some(Extension { shard, donor: donor.shard });
                *is_complete &= was_copying;
            }
        }
        extensions.extend(last);
    }
    Ok(extensions)
}

impl Journals for [Vec<u8>] {
    fn continues(&mut self, shard: ShardId, anchor: Anchor) -> Result<bool, Irreconcilable> {
        Ok(Anchor::default().follow(&self[shard.index()], anchor.position) == anchor)
    }

    fn read(&mut self, shard: ShardId, from: u64, mut take: impl FnMut(&[u8])) -> Result<(), Irreconcilable> {
        take(&self[shard.index()][from as usize..]);
        Ok(())
    }
}

/// Like [`extend`], but for complete journals in memory, which are updated to match the new
/// ledgers.
pub(crate) fn extend_in_memory(
    survivors: &mut [Survivor],
    journals: &mut [Vec<u8>],
) -> Result<(), Irreconcilable> {
    let before = journals.to_vec();
    for Extension { shard, donor } in extend(survivors, journals)? {
        journals[shard.index()].clone_from(&before[donor.index()]);
    }
    for (journal, survivor) in journals.iter_mut().zip(survivors) {
        journal.truncate(survivor.bank.ledger().head().position as usize);
    }
    Ok(())
}
