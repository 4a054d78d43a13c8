//! Collects transactions with the same participants until the prepare phase forms their groups.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::config::BucketMap;
use crate::base::hash::DenseMap;
use crate::base::types::{Incidental, ShardId, Transfer};
use crate::two_phase::admission::readiness::{Readiness, Reserve};
use crate::two_phase::kinds::{Contents, Txn};
use crate::two_phase::transaction::{Participants, Transaction};

/// Transactions and their tags, in the order of their submission.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Queue<T> {
    tags: Vec<u64>,
    items: Vec<T>,
}

impl<T> Default for Queue<T> {
    fn default() -> Queue<T> {
        Queue { tags: Vec::new(), items: Vec::new() }
    }
}

impl<T> Queue<T> {
    #[inline]
    fn push(&mut self, tag: u64, item: T) {
        self.tags.push(tag);
        self.items.push(item);
    }

    /// Takes out the first transactions, at most `most`. `None` if that would be none.
    fn take(&mut self, most: usize, contents: fn(Vec<T>) -> Contents) -> Option<(Contents, Vec<u64>)> {
        let count = Some(most.min(self.tags.len())).filter(|count| *count > 0)?;
        let rest = Queue { tags: self.tags.split_off(count), items: self.items.split_off(count) };
        let Queue { tags, items } = std::mem::replace(self, rest);
        Some((contents(items), tags))
    }
}

/// Transactions with the same participants that have no sequence numbers yet.
pub(crate) trait Batch {
    /// Takes out the transactions of one group, at most `most`, and their tags. A shard gets all
    /// blocks of a group in one request, so they have to fit into a frame.
    fn take_group(&mut self, most: usize, frame_bytes: usize) -> Option<(Contents, Vec<u64>)>;

    /// Takes out all transactions, each with its tag.
    fn take_all(&mut self, participants: &[ShardId]) -> Vec<(u64, Txn)> {
        let Some((contents, tags)) = self.take_group(usize::MAX, usize::MAX) else { return Vec::new() };
        tags.into_iter().enumerate().map(|(i, tag)| (tag, contents.txn(i, participants))).collect()
    }
}

impl Batch for Queue<Transfer> {
    fn take_group(&mut self, most: usize, _: usize) -> Option<(Contents, Vec<u64>)> {
        self.take(most, Contents::plain)
    }
}

impl Batch for Queue<Txn> {
    fn take_group(&mut self, most: usize, frame_bytes: usize) -> Option<(Contents, Vec<u64>)> {
        self.take(most.min(fitting(&self.items, frame_bytes)), Contents::of)
    }
}

/// How many of the first transactions fit into a request of this size. The first one always
/// does.
fn fitting(txns: &[Txn], frame_bytes: usize) -> usize {
    let mut bytes = 0;
    let overflows = |txn: &Txn| {
        bytes += txn.block_bytes();
        bytes > frame_bytes
    };
    txns.iter().position(overflows).map_or(txns.len(), |count| count.max(1))
}

/// The transactions that need only a sequence number, by their participants.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct Batches {
    /// In the order of their [`Participants::Pair`], which is faster to compare.
    plain: Vec<([ShardId; 2], Queue<Transfer>)>,
    /// Each shard gets these batches in order. A transaction follows all
    /// earlier ones of its shards, and one with [buckets](Readiness::buckets)
    /// only all earlier ones of its accounts. A
    /// transaction that still waits for its shard's time may be overtaken all the same.
    others: Vec<(Participants, Queue<Txn>)>,
    bucket_order: Incidental<BucketOrder>,
}

/// The places of the batches with buckets among all others, which follow from those. Random
/// accounts of several shards would get a batch for each transaction if none could overtake
/// another.
#[derive(Clone, Default, Debug)]
struct BucketOrder {
    /// In ascending order.
    by_participants: BTreeMap<Participants, Vec<usize>>,
    /// The last batch with an account of each bucket.
    by_bucket: DenseMap<u32, usize>,
}

impl BucketOrder {
    /// The first batch that a transaction may join.
    fn find(&self, participants: &Participants, buckets: &[u16]) -> Option<usize> {
        let earlier = buckets.iter().filter_map(|bucket| self.by_bucket.get(&u32::from(*bucket)));
        let first = earlier.copied().max().unwrap_or(0);
        let places = self.by_participants.get(participants)?;
        places.get(places.partition_point(|place| *place < first)).copied()
    }

    fn note_batch(&mut self, participants: &Participants, place: usize) {
        self.by_participants.entry(participants.clone()).or_default().push(place);
    }

    fn note_accounts(&mut self, buckets: &[u16], place: usize) {
        for bucket in buckets {
            self.by_bucket.insert((*bucket).into(), place);
        }
    }
}

impl Batches {
    pub(crate) fn is_empty(&self) -> bool {
        self.plain.is_empty() && self.others.is_empty()
    }

    #[inline(always)]
    pub(crate) fn push(&mut self, tag: u64, txn: Txn) {
        let participants = txn.participants();
        if let Some(transfer) = txn.as_plain() {
            return self.push_plain(tag, transfer, (participants[0], participants[participants.len() - 1]));
        }
        let order = &mut self.bucket_order.0;
        let end = self.others.len();
        let place = match txn.buckets() {
            Some(_) if txn.reserve() == Reserve::Claimed => end,
            Some(buckets) => {
                let place = order.find(participants, buckets).unwrap_or_else(|| {
                    order.note_batch(participants, end);
                    end
                });
                order.note_accounts(buckets, place);
                place
            }
            None => {
                let is_earlier = |(others, queue): &(Participants, Queue<Txn>)| {
                    queue.items[0].buckets().is_none()
                        && others.iter().any(|shard| participants.contains(shard))
                };
                let last = self.others.iter().rposition(is_earlier);
                last.filter(|last| self.others[*last].0 == *participants).unwrap_or(end)
            }
        };
        if place == end {
            self.others.push((participants.clone(), Queue::default()));
        }
        self.others[place].1.push(tag, txn);
    }

    /// Takes out the batches that have a transaction with one of these tags.
    pub(crate) fn take_overdue(&mut self, given_up: &BTreeSet<u64>) -> Vec<(u64, Txn)> {
        let is_overdue = |tags: &[u64]| tags.iter().any(|tag| given_up.contains(tag));
        let mut overdue = Vec::new();
        for (pair, mut queue) in self.plain.extract_if(.., |(_, queue)| is_overdue(&queue.tags)) {
            overdue.extend(queue.take_all(&Participants::Pair(pair)));
        }
        for (participants, mut queue) in self.others.extract_if(.., |(_, queue)| is_overdue(&queue.tags)) {
            overdue.extend(queue.take_all(&participants));
        }
        self.list_by_bucket();
        overdue
    }

    /// Forms the batches again by a newer map (G6).
    pub(crate) fn reroute(&mut self, map: &BucketMap) {
        self.bucket_order = Incidental::default();
        for (_, Queue { tags, items }) in std::mem::take(&mut self.others) {
            for (tag, mut txn) in tags.into_iter().zip(items) {
                txn.reroute(map);
                self.push(tag, txn);
            }
        }
    }

    /// The number of transactions in `others`.
    fn count_others(&self) -> usize {
        self.others.iter().map(|(_, queue)| queue.tags.len()).sum()
    }

    /// Finds the batches with buckets again, after transactions have left.
    fn list_by_bucket(&mut self) {
        let order = &mut self.bucket_order.0;
        order.by_participants.clear();
        order.by_bucket.clear();
        for (place, (participants, queue)) in self.others.iter().enumerate() {
            if queue.items[0].buckets().is_some() && queue.items[0].reserve() != Reserve::Claimed {
                order.note_batch(participants, place);
                for buckets in queue.items.iter().filter_map(Txn::buckets) {
                    order.note_accounts(buckets, place);
                }
            }
        }
    }

    #[inline(always)]
    pub(crate) fn push_plain(&mut self, tag: u64, transfer: Transfer, (from, to): (ShardId, ShardId)) {
        let pair = [from.min(to), from.max(to)];
        let number = |[low, high]: [ShardId; 2]| u32::from(low.0) << 16 | u32::from(high.0);
        let place = self.plain.partition_point(|(other, _)| number(*other) < number(pair));
        if self.plain.get(place).is_none_or(|(other, _)| *other != pair) {
            self.plain.insert(place, (pair, Queue::default()));
        }
        self.plain[place].1.push(tag, transfer);
    }

    /// Lets `form` take transactions out of each batch, in order. It also gets the participants,
    /// and whether the batch may use the reserve of a full log.
    pub(crate) fn offer(&mut self, mut form: impl FnMut(&[ShardId], bool, &mut dyn Batch)) {
        let waiting = self.count_others();
        self.others.retain_mut(|(participants, queue)| {
            form(participants, queue.items[0].reserve() == Reserve::Claimed, queue);
            !queue.tags.is_empty()
        });
        if self.count_others() != waiting {
            self.list_by_bucket();
        }
        self.plain.retain_mut(|(pair, queue)| {
            form(&Participants::Pair(*pair), false, queue);
            !queue.tags.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::base::config::Topology;
    use crate::ledger::{Account, Amount, Request};

    /// A pipeline that fills an account and then pays from it relies on that order.
    #[test]
    fn named_transactions_keep_the_order_of_each_account_in_few_batches() {
        let topology = Topology::default();
        let mut rng = SmallRng::seed_from_u64(1);
        let mut batches = Batches::default();
        for tag in 0..2000 {
            let [from, to] =
                [0..1000, 1000..2000].map(|numbers| format!("{}/EUR", rng.random_range(numbers)));
            let [from, to] = [from, to].map(|name| name.parse::<Account>().expect("a name"));
            batches.push(
                tag,
                Txn::Named(crate::two_phase::named::transaction::NamedTxn::new(
                    &topology.placement().founding_map(),
                    Request::transfer("k", &from, &to, Amount(1)).into(),
                    "".into(),
                )),
            );
            if tag == 1000 {
                batches.others.remove(0);
                batches.list_by_bucket();
            }
        }
        let mut last = BTreeMap::new();
        for (participants, queue) in &batches.others {
            for (tag, txn) in queue.tags.iter().zip(&queue.items) {
                assert_eq!(txn.participants(), participants);
                let transfer = &txn.as_named().expect("a request").request.transfers()[0];
                assert!(
                    [&transfer.from, &transfer.to]
                        .iter()
                        .all(|account| last.insert(*account, tag) < Some(tag))
                );
            }
        }
        assert!(batches.others.len() < 100, "{}", batches.others.len());
    }
}
