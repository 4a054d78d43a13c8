//! Collects transactions with the same participants until the prepare phase forms their groups.

use std::collections::BTreeSet;

use crate::base::hash::DenseMap;
use crate::base::types::{Incidental, ShardId, Transfer};
use crate::base::vec_map::VecMap;
use crate::coordinator::admission::level_gate;
use crate::coordinator::admission::readiness::{LogReserve, TxnReadiness};
use crate::coordinator::kinds::{AnyTxn, GroupContents};
use crate::coordinator::links::ShardLinks;
use crate::coordinator::transaction::{Participants, Transaction};

/// Transactions and their tags, in the order of their submission.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct TaggedQueue<T> {
    tags: Vec<u64>,
    items: Vec<T>,
}

impl<T> Default for TaggedQueue<T> {
    fn default() -> TaggedQueue<T> {
        TaggedQueue { tags: Vec::new(), items: Vec::new() }
    }
}

impl<T> TaggedQueue<T> {
    #[inline]
    fn push(&mut self, tag: u64, item: T) {
        self.tags.push(tag);
        self.items.push(item);
    }

    /// Removes up to `limit` transactions from the front, and returns them with their tags. Returns
    /// `None` if that would remove none.
    fn take(
        &mut self,
        limit: usize,
        contents: fn(Vec<T>) -> GroupContents,
    ) -> Option<(GroupContents, Vec<u64>)> {
        let count = limit.min(self.tags.len());
        if count == 0 {
            return None;
        }
        let rest = TaggedQueue { tags: self.tags.split_off(count), items: self.items.split_off(count) };
        let TaggedQueue { tags, items } = std::mem::replace(self, rest);
        Some((contents(items), tags))
    }
}

/// Transactions with the same participants that have no sequence numbers yet.
pub(crate) trait TxnBatch {
    /// Removes up to `limit` transactions for one group, and returns them with their tags. A shard
    /// gets all blocks of a group in one request, so they have to fit into `frame_bytes`.
    fn take_group(&mut self, limit: usize, frame_bytes: usize) -> Option<(GroupContents, Vec<u64>)>;

    /// Removes all transactions, and returns each with its tag.
    fn take_all(&mut self, participants: &[ShardId]) -> Vec<(u64, AnyTxn)> {
        let Some((contents, tags)) = self.take_group(usize::MAX, usize::MAX) else { return Vec::new() };
        tags.into_iter().enumerate().map(|(i, tag)| (tag, contents.txn(i, participants))).collect()
    }
}

impl TxnBatch for TaggedQueue<Transfer> {
    fn take_group(&mut self, limit: usize, _: usize) -> Option<(GroupContents, Vec<u64>)> {
        self.take(limit, GroupContents::plain)
    }
}

impl TxnBatch for TaggedQueue<AnyTxn> {
    fn take_group(&mut self, limit: usize, frame_bytes: usize) -> Option<(GroupContents, Vec<u64>)> {
        self.take(limit.min(fitting(&self.items, frame_bytes)), GroupContents::of)
    }
}

/// Returns how many of the first `txns` fit into `frame_bytes`. The first transaction is always
/// included.
fn fitting(txns: &[AnyTxn], frame_bytes: usize) -> usize {
    let mut bytes = 0;
    for (count, txn) in txns.iter().enumerate() {
        bytes += txn.block_bytes();
        if bytes > frame_bytes {
            return count.max(1);
        }
    }
    txns.len()
}

/// The transactions that need only a sequence number, by their participants.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct Batches {
    /// The batches of plain transfers, which have neither a client-chosen id nor a key. They are
    /// sorted by their [`Participants::Pair`], which is faster to compare than `Participants`.
    plain: Vec<([ShardId; 2], TaggedQueue<Transfer>)>,
    /// All other batches. Each shard receives them in this order. A transaction with
    /// [buckets](TxnReadiness::buckets) follows the earlier transactions in those buckets. One
    /// without buckets follows the earlier transactions of its shards that have no buckets either.
    /// A transaction may still be overtaken if it has claimed the reserved space of a full log, or
    /// is not here yet because it waits for its shard's time.
    others: Vec<(Participants, TaggedQueue<AnyTxn>)>,
    bucket_order: Incidental<BucketOrder>,
}

/// An index of the batches in `Batches::others` whose transactions have buckets. It can be rebuilt
/// from those batches, and lets a transaction join an earlier batch. If none could overtake
/// another, transactions on random accounts of several shards would each get a batch of their own.
#[derive(Clone, Default, Debug)]
struct BucketOrder {
    /// The positions of the batches with the same participants, in ascending order.
    by_participants: VecMap<Participants, Vec<usize>>,
    /// For each bucket, the position of the last batch that has one of its accounts.
    by_bucket: DenseMap<u32, usize>,
}

impl BucketOrder {
    /// Returns the position of the first batch that a transaction may join without overtaking
    /// another one in `buckets`.
    fn find(&self, participants: &Participants, buckets: &[u16]) -> Option<usize> {
        let earlier = buckets.iter().filter_map(|bucket| self.by_bucket.get(&u32::from(*bucket)));
        let first = earlier.copied().max().unwrap_or(0);
        let positions = self.by_participants.get(participants)?;
        positions.get(positions.partition_point(|position| *position < first)).copied()
    }

    fn note_batch(&mut self, participants: &Participants, position: usize) {
        self.by_participants.entry(participants.clone()).or_default().push(position);
    }

    fn note_accounts(&mut self, buckets: &[u16], position: usize) {
        for bucket in buckets {
            self.by_bucket.insert((*bucket).into(), position);
        }
    }
}

impl Batches {
    pub(crate) fn is_empty(&self) -> bool {
        self.plain.is_empty() && self.others.is_empty()
    }

    #[inline(always)]
    pub(crate) fn push(&mut self, tag: u64, txn: AnyTxn) {
        let participants = txn.participants();
        if let Some(transfer) = txn.as_plain() {
            return self.push_plain(tag, transfer, participants[0], participants[participants.len() - 1]);
        }
        let order = &mut self.bucket_order.0;
        let end = self.others.len();
        let position = match txn.buckets() {
            Some(_) if txn.log_reserve() == LogReserve::Claimed => end,
            Some(buckets) => {
                let position = order.find(participants, buckets).unwrap_or_else(|| {
                    order.note_batch(participants, end);
                    end
                });
                order.note_accounts(buckets, position);
                position
            }
            None => {
                let must_follow = |(others, queue): &(Participants, TaggedQueue<AnyTxn>)| {
                    queue.items[0].buckets().is_none()
                        && others.iter().any(|shard| participants.contains(shard))
                };
                let last = self.others.iter().rposition(must_follow);
                last.filter(|last| self.others[*last].0 == *participants).unwrap_or(end)
            }
        };
        if position == end {
            self.others.push((participants.clone(), TaggedQueue::default()));
        }
        self.others[position].1.push(tag, txn);
    }

    /// Removes the batches that have a transaction whose tag is in `given_up`, and returns all
    /// their transactions.
    pub(crate) fn take_overdue(&mut self, given_up: &BTreeSet<u64>) -> Vec<(u64, AnyTxn)> {
        let is_overdue = |tags: &[u64]| tags.iter().any(|tag| given_up.contains(tag));
        let mut overdue = Vec::new();
        for (pair, mut queue) in self.plain.extract_if(.., |(_, queue)| is_overdue(&queue.tags)) {
            overdue.extend(queue.take_all(&Participants::Pair(pair)));
        }
        for (participants, mut queue) in self.others.extract_if(.., |(_, queue)| is_overdue(&queue.tags)) {
            overdue.extend(queue.take_all(&participants));
        }
        self.rebuild_bucket_order();
        overdue
    }

    /// Rebuilds the batches according to a newer bucket map (G6). Removes and returns the
    /// transactions whose new participants are not known to support them.
    pub(crate) fn reroute(&mut self, links: &ShardLinks) -> Vec<(u64, AnyTxn)> {
        let mut unsupported = Vec::new();
        self.bucket_order = Incidental::default();
        for (_, TaggedQueue { tags, items }) in std::mem::take(&mut self.others) {
            for (tag, mut txn) in tags.into_iter().zip(items) {
                txn.reroute(links.map());
                match level_gate::is_supported(&txn, links) {
                    true => self.push(tag, txn),
                    false => unsupported.push((tag, txn)),
                }
            }
        }
        unsupported
    }

    /// The number of transactions in `others`.
    fn count_others(&self) -> usize {
        self.others.iter().map(|(_, queue)| queue.tags.len()).sum()
    }

    /// Rebuilds `bucket_order` after transactions were removed.
    fn rebuild_bucket_order(&mut self) {
        let order = &mut self.bucket_order.0;
        order.by_participants.clear();
        order.by_bucket.clear();
        for (position, (participants, queue)) in self.others.iter().enumerate() {
            if queue.items[0].buckets().is_some() && queue.items[0].log_reserve() != LogReserve::Claimed {
                order.note_batch(participants, position);
                for buckets in queue.items.iter().filter_map(AnyTxn::buckets) {
                    order.note_accounts(buckets, position);
                }
            }
        }
    }

    #[inline(always)]
    pub(crate) fn push_plain(&mut self, tag: u64, transfer: Transfer, from: ShardId, to: ShardId) {
        let pair = [from.min(to), from.max(to)];
        let number = |[low, high]: [ShardId; 2]| u32::from(low.0) << 16 | u32::from(high.0);
        let position = self.plain.partition_point(|(other, _)| number(*other) < number(pair));
        if self.plain.get(position).is_none_or(|(other, _)| *other != pair) {
            self.plain.insert(position, (pair, TaggedQueue::default()));
        }
        self.plain[position].1.push(tag, transfer);
    }

    /// Lets `form` remove transactions from each batch, in order. Its arguments are the
    /// participants, whether the batch may use the space that a full log reserves for urgent
    /// transactions, and the batch.
    pub(crate) fn offer(&mut self, mut form: impl FnMut(&[ShardId], bool, &mut dyn TxnBatch)) {
        let waiting = self.count_others();
        self.others.retain_mut(|(participants, queue)| {
            form(participants, queue.items[0].log_reserve() == LogReserve::Claimed, queue);
            !queue.tags.is_empty()
        });
        if self.count_others() != waiting {
            self.rebuild_bucket_order();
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
                AnyTxn::Named(crate::coordinator::named::transaction::NamedTxn::new(
                    &topology.placement().founding_map(),
                    Request::transfer("k", &from, &to, Amount(1)).into(),
                    "".into(),
                )),
            );
            if tag == 1000 {
                batches.others.remove(0);
                batches.rebuild_bucket_order();
            }
        }
        let mut last = VecMap::new();
        for (participants, queue) in &batches.others {
            for (tag, txn) in queue.tags.iter().zip(&queue.items) {
                assert_eq!(txn.participants(), participants);
                let request = txn.as_named().expect("a request").request.decode();
                let transfer = &request.transfers()[0];
                assert!(
                    [&transfer.from, &transfer.to]
                        .iter()
                        .all(|account| last.insert((*account).clone(), tag) < Some(tag))
                );
            }
        }
        assert!(batches.others.len() < 100, "{}", batches.others.len());
    }
}
