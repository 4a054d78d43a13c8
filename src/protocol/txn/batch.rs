//! Gathers transactions with the same participants into groups, and assigns their sequence numbers.

use std::collections::BTreeMap;

use crate::protocol::txn::coordinator::Coordinator;
use crate::protocol::txn::group::Group;
use crate::protocol::txn::io::Output;
use crate::protocol::txn::transaction::{Contents, Participants, Txn};
use crate::types::{Reason, Session, ShardId, Time, Transfer};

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
    /// By the [`Participants::Pair`], which is faster to compare.
    plain: BTreeMap<[ShardId; 2], Queue<Transfer>>,
    /// Each shard gets these in the order in which they became ready, so grouping reorders nothing.
    /// A transaction that still waits for its shard's time may be overtaken all the same.
    others: Vec<(Participants, Queue<Txn>)>,
}

impl Batches {
    pub(crate) fn is_empty(&self) -> bool {
        self.plain.is_empty() && self.others.is_empty()
    }

    pub(crate) fn push(&mut self, tag: u64, txn: Txn) {
        let participants = txn.participants().clone();
        if let Some(transfer) = txn.as_plain() {
            return self.push_plain(tag, transfer, (participants[0], participants[participants.len() - 1]));
        }
        let shares_a_shard = |others: &[ShardId]| others.iter().any(|shard| participants.contains(shard));
        let is_alike = |first: &Txn| first.request().is_some() == txn.request().is_some();
        match self.others.iter_mut().rfind(|(others, _)| shares_a_shard(others)) {
            Some((others, queue)) if *others == participants && is_alike(&queue.items[0]) => {
                queue.push(tag, txn)
            }
            _ => self.others.push((participants, Queue { tags: vec![tag], items: vec![txn] })),
        }
    }

    #[inline]
    pub(crate) fn push_plain(&mut self, tag: u64, transfer: Transfer, (from, to): (ShardId, ShardId)) {
        let pair = [from.min(to), from.max(to)];
        // A look-up is cheaper than an entry.
        match self.plain.get_mut(&pair) {
            Some(queue) => queue.push(tag, transfer),
            None => self.plain.entry(pair).or_default().push(tag, transfer),
        }
    }
}

impl Coordinator {
    /// Turns the batches into groups, with one task for each participant.
    pub(super) fn form_groups(&mut self, now: Time, out: &mut Output) {
        let own = self.sessions.own();
        let mut batches = std::mem::take(&mut self.admission.batches);
        let mut form = |participants: &[ShardId], batch: &mut dyn Batch| {
            if let Some(why) = self.links.obstacle(now, participants).or(self.no_session(now)) {
                Coordinator::refuse_batch(participants, batch, why, out);
            } else if let Some(session) = own {
                self.number_batch(session, participants, batch);
            }
        };
        batches.others.retain_mut(|(participants, queue)| {
            form(participants, queue);
            !queue.tags.is_empty()
        });
        batches.plain.retain(|pair, queue| {
            form(&Participants::Pair(*pair), queue);
            !queue.tags.is_empty()
        });
        self.admission.batches = batches;
        let wants_session = self.admission.wants_session();
        if !wants_session {
            self.sessions.not_wanted();
        }
        match own {
            None if wants_session => self.sessions.open(now, &mut self.links),
            Some(session) if self.admission.has_waiting() && self.is_window_stuck(session) => {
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

    fn refuse_batch(participants: &[ShardId], batch: &mut dyn Batch, why: Reason, out: &mut Output) {
        while let Some((contents, tags)) = batch.take_group(usize::MAX, usize::MAX) {
            for (i, tag) in tags.into_iter().enumerate() {
                out.answer(tag, contents.txn(i, participants).unsent(why));
            }
        }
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

    /// Whether a transaction that waits for a shard without a majority keeps a mark, and with it
    /// the window, from moving.
    fn is_window_stuck(&self, session: Session) -> bool {
        let next_seq = self.sessions.next_seq();
        self.links.iter().any(|link| {
            let (first, group_id) = link.oldest(session).unwrap_or((next_seq, 0));
            first + self.limits.session_window <= next_seq
                && self.groups.get(&group_id).is_some_and(|g| self.lacks_participant(g))
        })
    }
}
