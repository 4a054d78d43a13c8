//! Gathers transactions with the same participants into groups, and assigns their sequence numbers.

use std::collections::BTreeMap;

use crate::hash::DenseMap;
use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::group::Group;
use crate::two_phase::io::Output;
use crate::two_phase::transaction::{Contents, Participants, Txn};
use crate::types::{Incidental, Reason, Session, ShardId, Time, Transfer};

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
trait Batch {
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
        self.take(most, Contents::Plain)
    }
}

impl Batch for Queue<Txn> {
    fn take_group(&mut self, most: usize, frame_bytes: usize) -> Option<(Contents, Vec<u64>)> {
        self.take(most.min(Contents::fitting(&self.items, frame_bytes)), Contents::Txns)
    }
}

/// The transactions that need only a sequence number, by their participants.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(super) struct Batches {
    /// In the order of their [`Participants::Pair`], which is faster to compare.
    plain: Vec<([ShardId; 2], Queue<Transfer>)>,
    /// Each shard gets these batches in order. A transaction of numbered accounts follows all
    /// earlier ones of its shards, and one of named accounts all earlier ones of its accounts. A
    /// transaction that still waits for its shard's time may be overtaken all the same.
    others: Vec<(Participants, Queue<Txn>)>,
    named: Incidental<NamedBatches>,
}

/// The places of the batches of named accounts among all others, which follow from those. Random
/// accounts of several shards would get a batch for each transaction if none could overtake
/// another.
#[derive(Clone, Default, Debug)]
struct NamedBatches {
    /// In ascending order.
    by_participants: BTreeMap<Participants, Vec<usize>>,
    /// The last batch with an account of each bucket.
    by_bucket: DenseMap<u32, usize>,
}

impl NamedBatches {
    /// The first batch that a transaction may join.
    fn find(&self, participants: &Participants, buckets: &[u16]) -> Option<usize> {
        let earlier = buckets.iter().filter_map(|bucket| self.by_bucket.get(&u32::from(*bucket)));
        let (first, places) = (earlier.copied().max().unwrap_or(0), self.by_participants.get(participants)?);
        places.get(places.partition_point(|place| *place < first)).copied()
    }

    fn note_batch(&mut self, participants: &Participants, place: usize) {
        self.by_participants.entry(participants.clone()).or_default().push(place);
    }

    fn note_accounts(&mut self, buckets: &[u16], place: usize) {
        buckets.iter().for_each(|bucket| _ = self.by_bucket.insert((*bucket).into(), place));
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
        let (named, end) = (&mut self.named.0, self.others.len());
        let place = match txn.ledger_body() {
            Some(body) if body.uses_reserve => end,
            Some(body) => {
                let place = named.find(participants, &body.buckets).unwrap_or_else(|| {
                    named.note_batch(participants, end);
                    end
                });
                named.note_accounts(&body.buckets, place);
                place
            }
            None => {
                let is_earlier = |(others, queue): &(Participants, Queue<Txn>)| {
                    queue.items[0].request().is_none()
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

    /// Takes out the batches that have a transaction up to this tag.
    pub(crate) fn take_overdue(&mut self, last_tag: u64) -> Vec<(u64, Txn)> {
        let is_overdue = |tags: &[u64]| tags.iter().any(|tag| *tag <= last_tag);
        let mut overdue = Vec::new();
        for (pair, mut queue) in self.plain.extract_if(.., |(_, queue)| is_overdue(&queue.tags)) {
            overdue.extend(queue.take_all(&Participants::Pair(pair)));
        }
        for (participants, mut queue) in self.others.extract_if(.., |(_, queue)| is_overdue(&queue.tags)) {
            overdue.extend(queue.take_all(&participants));
        }
        self.list_named();
        overdue
    }

    /// The number of transactions in `others`.
    fn count_others(&self) -> usize {
        self.others.iter().map(|(_, queue)| queue.tags.len()).sum()
    }

    /// Finds the batches of named accounts again, after transactions have left.
    fn list_named(&mut self) {
        let named = &mut self.named.0;
        named.by_participants.clear();
        named.by_bucket.clear();
        for (place, (participants, queue)) in self.others.iter().enumerate() {
            if queue.items[0].request().is_some() && !queue.items[0].uses_reserve() {
                named.note_batch(participants, place);
                queue
                    .items
                    .iter()
                    .filter_map(Txn::ledger_body)
                    .for_each(|body| named.note_accounts(&body.buckets, place));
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
}

impl Coordinator {
    /// Turns the batches into groups, with one task for each participant.
    pub(super) fn form_groups(&mut self, now: Time, out: &mut Output) {
        let own = self.sessions.own();
        let mut batches = std::mem::take(&mut self.admission.batches);
        let mut refused = Vec::new();
        let mut form = |participants: &[ShardId], uses_reserve: bool, batch: &mut dyn Batch| {
            let obstacle = self
                .links
                .obstacle(now, participants)
                .filter(|why| !uses_reserve || *why != Reason::StorageFull);
            if let Some(why) = obstacle.or(self.no_session(now)) {
                refused.extend(batch.take_all(participants).into_iter().map(|(tag, txn)| (tag, txn, why)));
            } else if let Some(session) = own {
                self.number_batch(session, participants, batch);
            }
        };
        let waiting = batches.count_others();
        batches.others.retain_mut(|(participants, queue)| {
            form(participants, queue.items[0].uses_reserve(), queue);
            !queue.tags.is_empty()
        });
        if batches.count_others() != waiting {
            batches.list_named();
        }
        batches.plain.retain_mut(|(pair, queue)| {
            form(&Participants::Pair(*pair), false, queue);
            !queue.tags.is_empty()
        });
        self.admission.batches = batches;
        if !refused.is_empty() {
            // Restrictions come back with a claim to the reserve.
            refused.into_iter().for_each(|(tag, txn, why)| self.refuse(now, tag, txn, why, out));
            return self.form_groups(now, out);
        }
        let wants_session = self.admission.wants_session();
        if !wants_session {
            self.sessions.not_wanted();
        }
        match own {
            None if wants_session => self.sessions.open(now, &mut self.links),
            Some(session) if self.admission.has_waiting() && self.is_window_stuck(now, session) => {
                self.sessions.renew(now, &mut self.links, out);
            }
            _ => {}
        }
    }

    /// The reason to refuse transactions that need the coordinator's own session, if no shard has
    /// had room for one for too long.
    pub(super) fn no_session(&self, now: Time) -> Option<Reason> {
        self.sessions.is_hopeless(now, self.timeouts.read()).then_some(Reason::NoSession)
    }

    /// Forms groups while the window of the session has room. The rest of the batch waits until the
    /// mark moves, or until another session replaces this one.
    fn number_batch(&mut self, session: Session, participants: &[ShardId], batch: &mut dyn Batch) {
        loop {
            let most = self.limits.group_max.min(self.window_left(session, participants));
            let Some((contents, tags)) = batch.take_group(most, self.limits.frame_bytes) else { return };
            let range = self.sessions.take_range(session, tags.len());
            let group_id = self.begin_group(Group::new(range, participants.to_vec(), contents, tags));
            for shard in participants {
                self.links[shard.index()].unfinished.insert((session, range.first), group_id);
            }
        }
    }

    /// The mark of a session at a shard: everything below it is finished as far as this shard takes
    /// part (T7).
    pub(super) fn mark(&self, index: usize, session: Session) -> u64 {
        self.links[index].oldest(session).map_or(self.sessions.next_seq(), |(first, _)| first)
    }

    /// How many sequence numbers all of these shards still accept (B3).
    fn window_left(&self, session: Session, participants: &[ShardId]) -> usize {
        let end = |p: &ShardId| self.mark(p.index(), session) + self.limits.session_window;
        let end = participants.iter().map(end).min().unwrap_or(0);
        end.saturating_sub(self.sessions.next_seq()) as usize
    }

    /// Whether a transaction that waits for a shard without a majority, or for a stalled partner,
    /// keeps a mark, and with it the window, from moving.
    fn is_window_stuck(&self, now: Time, session: Session) -> bool {
        let next_seq = self.sessions.next_seq();
        let has_stalled = |shard: &ShardId| self.links[shard.index()].has_stalled(now, &self.timeouts);
        self.links.iter().any(|link| {
            let (first, group_id) = link.oldest(session).unwrap_or((next_seq, 0));
            first + self.limits.session_window <= next_seq
                && self.groups.get(&group_id).is_some_and(|g| {
                    self.lacks_participant(g)
                        || !has_stalled(&link.shard) && g.participants.iter().any(has_stalled)
                })
        })
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::config::Topology;
    use crate::ledger::{Account, Amount, Request};

    /// A pipeline that fills an account and then pays from it relies on that order.
    #[test]
    fn named_transactions_keep_the_order_of_each_account_in_few_batches() {
        let (topology, mut rng, mut batches) =
            (Topology::default(), SmallRng::seed_from_u64(1), Batches::default());
        for tag in 0..2000 {
            let [from, to] =
                [0..1000, 1000..2000].map(|numbers| format!("{}/EUR", rng.random_range(numbers)));
            let [from, to] = [from, to].map(|name| name.parse::<Account>().expect("a name"));
            batches.push(
                tag,
                Txn::ledger(&topology, Request::transfer("k", &from, &to, Amount(1)).into(), "".into()),
            );
            if tag == 1000 {
                batches.others.remove(0);
                batches.list_named();
            }
        }
        let mut last = BTreeMap::new();
        for (participants, queue) in &batches.others {
            for (tag, txn) in queue.tags.iter().zip(&queue.items) {
                assert_eq!(txn.participants(), participants);
                let transfer = &txn.request().expect("a request").transfers()[0];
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
