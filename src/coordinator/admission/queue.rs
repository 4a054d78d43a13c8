//! The queue in which operations wait until [admission](super) finds that they can be sent.
//! Admitted transactions with the same participants then wait in batches, until they get their ids.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use smallvec::SmallVec;

use crate::base::config::{BucketMap, ClusterTimeouts, Timeouts};
use crate::base::hash::DenseMap;
use crate::base::types::{AccountId, Incidental, Reason, Session, ShardId, Time, Transfer};
use crate::base::vec_map::VecMap;
use crate::calls::outcome::{Outcome, Unserved, WriteOutcome};
use crate::coordinator::admission::readiness::{LogReserve, TxnReadiness};
use crate::coordinator::kinds::{AnyTxn, GroupContents};
use crate::coordinator::links::ShardLinks;
use crate::coordinator::numbered::account_discovery::AccountCheck;
use crate::coordinator::reads::ReadOp;
use crate::coordinator::transaction::{Participants, Transaction};

/// A validated operation on accounts: a transaction, or a read of a numbered account.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum ValidOp {
    Txn(AnyTxn),
    Read(ReadOp),
}

impl ValidOp {
    pub(crate) fn txn(&self) -> Option<&AnyTxn> {
        if let ValidOp::Txn(txn) = self { Some(txn) } else { None }
    }

    pub(crate) fn shards(&self) -> &[ShardId] {
        match self {
            ValidOp::Txn(txn) => txn.participants(),
            ValidOp::Read(read) => std::slice::from_ref(&read.shard),
        }
    }

    /// The outcome to report if the operation cannot be sent (T8).
    pub(crate) fn outcome_if_unsent(&self, why: Reason) -> Outcome {
        self.txn().map_or(Unserved::Refused(why).into(), |txn| txn.outcome_if_unsent(why).into())
    }

    /// The outcome to report if no copy of the operation can succeed.
    pub(crate) fn refusal(&self, why: Reason) -> Outcome {
        match self {
            ValidOp::Txn(_) => WriteOutcome::Aborted(why).into(),
            ValidOp::Read(_) => Unserved::Refused(why).into(),
        }
    }
}

/// An operation that was not sent yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Unsent {
    pub tag: u64,
    pub work: ValidOp,
    pub since: Time,
    /// Set while it is not known whether one of the accounts exists.
    pub check: Option<AccountCheck>,
}

impl Unsent {
    /// Creates an operation that begins to wait at `now`.
    pub(crate) fn new(now: Time, tag: u64, work: ValidOp) -> Unsent {
        Unsent { tag, work, since: now, check: None }
    }

    /// The transaction, once its accounts are known to exist.
    pub(crate) fn txn_on_known_accounts(&self) -> Option<&AnyTxn> {
        self.work.txn().filter(|_| self.check.is_none())
    }

    /// Chooses the timeouts of the shards that the operation concerns (P6).
    pub(crate) fn timeouts<'a>(&self, all: &'a ClusterTimeouts) -> &'a Timeouts {
        all.of_all(self.work.shards())
    }
}

/// An event for which parked operations wait. They are not checked in the meantime. Backoffs sort
/// first, so the earliest one is easy to find.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Wait {
    /// The end of the backoff before a retry.
    Backoff(Time),
    /// The answer to a local, possibly stale read of this account. All operations on the account
    /// share that read.
    LocalRead(AccountId),
    /// The answer to the linearizable read for the operation with this tag.
    ConfirmedRead(u64),
    /// The answer of the shard that issued a client's session.
    Issuer(Session),
}

impl Wait {
    /// Returns the event for the answer to a [`ReadKind::Exists`].
    pub(crate) fn for_existence(tag: u64, account: AccountId, local: bool) -> Wait {
        if local { Wait::LocalRead(account) } else { Wait::ConfirmedRead(tag) }
    }
}

/// The operations that wait for admission or for a sequence number. Those that wait for their
/// predecessors are in their pipelines instead.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct AdmissionQueue {
    /// Operations that are checked in every turn.
    queue: VecDeque<Unsent>,
    parked: BTreeMap<Wait, Vec<Unsent>>,
    /// Transactions that need only a sequence number.
    batches: Batches,
}

impl AdmissionQueue {
    pub(crate) fn push(&mut self, unsent: Unsent) {
        match &unsent.work {
            // A plain transfer needs no clock.
            ValidOp::Txn(txn) if unsent.check.is_none() && txn.as_plain().is_some() => {
                self.batches.push(unsent.tag, txn.clone());
            }
            _ => self.queue.push_back(unsent),
        }
    }

    /// Parks an operation until the event `wait`. Returns whether it is the first operation to wait
    /// for that event.
    pub(crate) fn park(&mut self, wait: Wait, unsent: Unsent) -> bool {
        let parked = self.parked.entry(wait).or_default();
        parked.push(unsent);
        parked.len() == 1
    }

    /// Removes and returns the operations that were parked until `wait`.
    pub(crate) fn release(&mut self, wait: Wait) -> Vec<Unsent> {
        self.parked.remove(&wait).unwrap_or_default()
    }

    /// Removes and returns the transactions whose tags are in `given_up`, and the others of their
    /// batches.
    pub(crate) fn take_overdue(&mut self, given_up: &BTreeSet<u64>) -> Vec<(u64, AnyTxn)> {
        let mut overdue = self.batches.take_overdue(given_up);
        let mut stays = |unsent: &Unsent| {
            if let Some(txn) = unsent.work.txn()
                && given_up.contains(&unsent.tag)
            {
                overdue.push((unsent.tag, txn.clone()));
                return false;
            }
            true
        };
        self.queue.retain(&mut stays);
        for parked in self.parked.values_mut() {
            parked.retain(&mut stays);
        }
        overdue
    }

    /// The end of the earliest backoff.
    pub(crate) fn next_backoff_end(&self) -> Option<Time> {
        if let Some((Wait::Backoff(end), _)) = self.parked.first_key_value() { Some(*end) } else { None }
    }

    /// Whether `queue`, which is checked in every turn, has any operation.
    pub(crate) fn has_queue(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Whether any operation is queued or batched. Parked operations are not included: they wait
    /// for a task or a backoff.
    pub(crate) fn has_waiting(&self) -> bool {
        !self.queue.is_empty() || !self.batches.is_empty()
    }

    /// Whether no operation waits, except parked ones that wait for the answer to a task.
    pub(crate) fn is_quiescent(&self) -> bool {
        !self.has_waiting() && self.next_backoff_end().is_none()
    }

    /// Whether a transaction waits that needs the coordinator's own session.
    pub(crate) fn wants_session(&self) -> bool {
        !self.batches.is_empty() || self.queue.iter().any(|unsent| unsent.txn_on_known_accounts().is_some())
    }

    /// Adds a transaction that needs only a sequence number.
    #[inline(always)]
    pub(crate) fn push_ready(&mut self, tag: u64, txn: AnyTxn) {
        self.batches.push(tag, txn);
    }

    /// Adds a plain transfer from an account of the shard `from` to one of the shard `to`.
    #[inline(always)]
    pub(crate) fn push_plain(&mut self, tag: u64, transfer: Transfer, from: ShardId, to: ShardId) {
        self.batches.push_plain(tag, transfer, from, to);
    }

    /// See [`Batches::reroute`]. Other transactions get their new routes when they are next
    /// checked.
    pub(crate) fn reroute_batches(&mut self, map: &BucketMap) {
        self.batches.reroute(map);
    }

    /// See [`Batches::offer`].
    pub(crate) fn offer_batches(&mut self, form: impl FnMut(&[ShardId], bool, &mut dyn TxnBatch)) {
        self.batches.offer(form);
    }

    /// Removes and returns the next operation to check.
    pub(crate) fn pop(&mut self) -> Option<Unsent> {
        self.queue.pop_front()
    }

    /// Queues operations that are not ready yet again, so that the next turn checks them.
    pub(crate) fn put_back(&mut self, waiting: Vec<Unsent>) {
        self.queue.extend(waiting);
    }

    /// Queues the retries whose backoff is over.
    pub(crate) fn end_backoffs(&mut self, now: Time) {
        while let Some(end) = self.next_backoff_end().filter(|end| *end <= now) {
            for unsent in self.release(Wait::Backoff(end)) {
                self.push(unsent);
            }
        }
    }

    /// The next time at which a waiting operation needs a turn: a backoff ends, a leader is asked
    /// again, or a transaction times out.
    pub(crate) fn next_deadline(&self, links: &ShardLinks, timeouts: &ClusterTimeouts) -> Option<Time> {
        let due = |unsent: &Unsent| {
            let txn = unsent.txn_on_known_accounts()?;
            let next_request = txn.next_request_at(links)?;
            // A transaction may outlast its timeout at a live shard. The next request ends the wait
            // for any other.
            let is_live = txn.participants().iter().any(|shard| links.are_reported_live(&[*shard]));
            let give_up = unsent.since + unsent.timeouts(timeouts).read();
            Some(if is_live { next_request } else { next_request.min(give_up) })
        };
        self.queue.iter().filter_map(due).chain(self.next_backoff_end()).min()
    }
}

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
    fn is_empty(&self) -> bool;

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
    fn is_empty(&self) -> bool {
        self.tags.is_empty()
    }

    fn take_group(&mut self, limit: usize, _: usize) -> Option<(GroupContents, Vec<u64>)> {
        self.take(limit, GroupContents::plain)
    }
}

impl TxnBatch for TaggedQueue<AnyTxn> {
    fn is_empty(&self) -> bool {
        self.tags.is_empty()
    }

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
    by_participants: VecMap<Participants, SmallVec<usize, 2>>,
    /// For each bucket, the position of the last batch that has one of its accounts.
    by_bucket: DenseMap<u32, usize>,
}

impl BucketOrder {
    /// The capacity below which `by_bucket` does not shrink.
    const MIN_CAPACITY: usize = 100;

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

    /// Rebuilds the batches according to a newer bucket map (G6).
    pub(crate) fn reroute(&mut self, map: &BucketMap) {
        self.bucket_order = Incidental::default();
        for (_, TaggedQueue { tags, items }) in std::mem::take(&mut self.others) {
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

    /// Rebuilds `bucket_order` after transactions were removed.
    fn rebuild_bucket_order(&mut self) {
        let order = &mut self.bucket_order.0;
        order.by_participants.clear();
        // Clearing takes time in proportion to the capacity, which one burst may have inflated.
        let capacity = (8 * order.by_bucket.len()).max(BucketOrder::MIN_CAPACITY);
        order.by_bucket.clear();
        order.by_bucket.shrink_to(capacity);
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
        if self.is_empty() {
            return;
        }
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
