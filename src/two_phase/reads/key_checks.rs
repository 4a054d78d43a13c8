//! Checks the idempotency keys of transactions that a shard has refused for lack of disk space.
//!
//! The refusal says nothing about an earlier attempt with the same key (B4). The coordinator
//! therefore reads the key, which needs no space, and reports the abort only if the key is unused.
//! `FREEZE` and `LIMIT` first get a second attempt in a request of their own, which may use the
//! reserve of the log.

use std::collections::{BTreeMap, VecDeque};

use crate::ledger::{Entry, EntryKind, Kind, Reading, Unread};
use crate::two_phase::io::Outcome;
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

    pub(super) fn queue(&mut self, now: Time, tag: u64, txn: Txn) {
        self.waiting.push_back((tag, txn, now));
    }

    /// Takes out the oldest waiting transaction, unless too many keys are being read.
    pub(super) fn pop_waiting(&mut self) -> Option<(u64, Txn, Time)> {
        if self.reading.len() < MAX_READS { self.waiting.pop_front() } else { None }
    }

    pub(super) fn begin(&mut self, tag: u64, txn: Txn) {
        self.reading.insert(tag, txn);
    }
}
