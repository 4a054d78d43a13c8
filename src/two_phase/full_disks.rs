//! Transactions that a shard has refused for lack of disk space.
//!
//! The refusal says nothing about an earlier attempt with the same key (B4). The coordinator
//! therefore reads the key, which needs no space, and reports the abort only if the key is unused.
//! `FREEZE` and `LIMIT` first get a second attempt in a request of their own, which may use the
//! reserve of the log.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::config::rules::RECOVERABLE;
use crate::ledger::{Entry, EntryKind, Kind, Query, Reading, Unread};
use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::group::Told;
use crate::two_phase::io::{Outcome, Output};
use crate::two_phase::link::Question;
use crate::two_phase::message::Request;
use crate::two_phase::transaction::Txn;
use crate::types::{Reason, Time};

/// The number of keys that are read at once.
const MAX_READS: usize = 64;

/// The refused transactions whose keys are being read, and those that wait for that.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct KeyChecks {
    reading: BTreeMap<u64, Txn>,
    waiting: VecDeque<(u64, Txn, Time)>,
}

impl KeyChecks {
    /// The question about the key of a numbered account.
    pub(super) fn request(&self, tag: u64, request: u64) -> Request {
        self.reading[&tag].key_question(request).expect("B4: only such a key gets this question")
    }

    /// Turns the result of a read into the answer to its transaction, if it has one.
    pub(super) fn conclude(&mut self, tag: u64, read: Outcome) -> Outcome {
        let Some(txn) = self.reading.remove(&tag) else { return read };
        let ends_hold =
            txn.request().is_some_and(|request| matches!(request.kind(), Kind::Post | Kind::Void));
        let is_own_hold = |entry: &Entry| ends_hold && entry.kind == EntryKind::Hold;
        let is_unused = match &read {
            Outcome::Read(result) => match &**result {
                Ok(Reading::Page(page)) => page.entries.iter().all(is_own_hold),
                result => matches!(result, Err(Unread::UnknownAccount(_))),
            },
            other => *other == Outcome::Aborted(Reason::StorageFull),
        };
        if is_unused { Outcome::Aborted(Reason::StorageFull) } else { Outcome::Unknown }
    }
}

impl Coordinator {
    /// Answers a transaction of which no copy from this coordinator can take effect (T8).
    pub(super) fn refuse(&mut self, now: Time, tag: u64, mut txn: Txn, why: Reason, out: &mut Output) {
        match why {
            Reason::StorageFull if txn.claim_reserve() => self.admission.batches.push(tag, txn),
            Reason::StorageFull if self.can_read_key(&txn) => {
                self.key_checks.waiting.push_back((tag, txn, now))
            }
            _ => out.answer(tag, txn.unsent(why)),
        }
    }

    /// Takes over the answer to transaction `i` of a group that a full disk has stopped for good,
    /// if more can be done for it.
    pub(super) fn follow_refusal(&mut self, now: Time, group_id: u64, i: usize, out: &mut Output) {
        let group = &self.groups[&group_id];
        let (tag, txn) = (group.tags[i], group.txn(i));
        if group.told[i] == Told::Nothing && (group.is_restriction(i) || self.can_read_key(&txn)) {
            self.groups.entry(group_id).and_modify(|group| group.told[i] = Told::Final);
            self.refuse(now, tag, txn, Reason::StorageFull, out);
        }
    }

    fn can_read_key(&self, txn: &Txn) -> bool {
        let level = if txn.request().is_some() { txn.level() } else { RECOVERABLE };
        txn.key_home().is_some_and(|home| self.links[home.index()].level.reaches(level))
    }

    /// Begins to read the keys whose turn has come.
    pub(super) fn read_keys(&mut self, now: Time, out: &mut Output) {
        while self.key_checks.reading.len() < MAX_READS
            && let Some((tag, txn, since)) = self.key_checks.waiting.pop_front()
        {
            let Some(home) = txn.key_home().filter(|_| now.since(since) < self.timeouts.read()) else {
                out.answer(tag, Outcome::Unknown);
                continue;
            };
            let lookup = txn.request().map(|request| Query::Lookup {
                account: request.account().clone(),
                key: request.key.as_deref().unwrap_or_default().into(),
            });
            self.key_checks.reading.insert(tag, txn);
            match lookup {
                Some(query) => self.begin_query(now, tag, Arc::new(query), &[home], out),
                None if self.begin_read(now, tag, home, Question::Key) => {}
                None => self.answer_read(tag, Outcome::Unknown, out),
            }
        }
    }
}
