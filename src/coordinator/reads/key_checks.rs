//! Checks the idempotency keys of transactions that are about to be refused for lack of disk space.
//!
//! The refusal says nothing about an earlier attempt with the same key (T8). The coordinator
//! therefore reads the key, which needs no space, and reports the refusal only if the key is
//! unused. `FREEZE` and `LIMIT` first get a second attempt in a request of their own, which may use
//! the space that the log reserves for them.

use std::collections::{BTreeMap, VecDeque};

use crate::base::types::{Reason, Time};
use crate::calls::outcome::WriteOutcome;
use crate::coordinator::kinds::AnyTxn;
use crate::coordinator::message::ShardRequest;

/// The maximum number of keys that are read at once.
const MAX_READS: usize = 64;

/// The result of reading an idempotency key.
#[derive(Clone, Copy)]
pub(in crate::coordinator) enum KeyUse {
    Used,
    Unused,
    /// The read has failed.
    Unknown,
}

/// The refused transactions whose keys are being read, and those that wait for their read.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct KeyChecks {
    reading: BTreeMap<u64, AnyTxn>,
    /// The tag, the transaction, and the time at which it was queued.
    waiting: VecDeque<(u64, AnyTxn, Time)>,
}

impl KeyChecks {
    /// Builds the request that reads the key of a numbered account.
    pub(super) fn request(&self, tag: u64, request: u64) -> ShardRequest {
        self.reading[&tag]
            .as_numbered()
            .and_then(|txn| txn.key_request(request))
            .expect("B4: only such a key gets this question")
    }

    /// The transaction whose key the read `tag` checks, if it checks one.
    pub(super) fn txn(&self, tag: u64) -> Option<&AnyTxn> {
        self.reading.get(&tag)
    }

    /// Ends a check, and returns the outcome of its transaction.
    pub(super) fn conclude(&mut self, tag: u64, key: KeyUse) -> Option<WriteOutcome> {
        self.reading.remove(&tag)?;
        Some(match key {
            KeyUse::Unused => WriteOutcome::Aborted(Reason::StorageFull),
            KeyUse::Used | KeyUse::Unknown => WriteOutcome::Unknown,
        })
    }

    pub(super) fn queue(&mut self, now: Time, tag: u64, txn: AnyTxn) {
        self.waiting.push_back((tag, txn, now));
    }

    /// Removes and returns the oldest waiting transaction, unless too many keys are being read.
    pub(super) fn pop_waiting(&mut self) -> Option<(u64, AnyTxn, Time)> {
        if self.reading.len() < MAX_READS { self.waiting.pop_front() } else { None }
    }

    pub(super) fn begin(&mut self, tag: u64, txn: AnyTxn) {
        self.reading.insert(tag, txn);
    }
}
