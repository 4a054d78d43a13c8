//! Checks the idempotency keys of transactions that are about to be refused, for lack of disk space
//! or because of older rules.
//!
//! The refusal says nothing about an earlier attempt with the same key (T8). The coordinator
//! therefore reads the key, which needs no space, and reports the refusal only if the key is
//! unused. On a full disk, `FREEZE` and `LIMIT` first get a second attempt in a request of their
//! own, which may use the space that the log reserves for them.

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

/// The reason why a transaction is refused if its key turns out to be unused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(in crate::coordinator) enum RefusalCause {
    StorageFull,
    OlderRules,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Refused {
    pub txn: AnyTxn,
    pub obstacle: RefusalCause,
}

/// The refused transactions whose keys are being read, and those that wait for their read.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct KeyChecks {
    reading: BTreeMap<u64, Refused>,
    /// The tag, the transaction, and the time at which it was queued.
    waiting: VecDeque<(u64, Refused, Time)>,
    /// The transactions that older rules would have refused and whose keys are used, with their
    /// tags. They are sent after all, because their shards can report the earlier result.
    duplicates: VecDeque<(u64, AnyTxn)>,
}

impl KeyChecks {
    /// Builds the request that reads the key of a numbered account.
    pub(super) fn request(&self, tag: u64, request: u64) -> ShardRequest {
        self.reading[&tag]
            .txn
            .as_numbered()
            .and_then(|txn| txn.key_request(request))
            .expect("B4: only such a key gets this question")
    }

    /// The transaction whose key the read `tag` checks, if it checks one.
    pub(super) fn txn(&self, tag: u64) -> Option<&AnyTxn> {
        Some(&self.reading.get(&tag)?.txn)
    }

    /// Ends a check, and returns the outcome of its transaction, unless that continues as a
    /// duplicate.
    pub(super) fn conclude(&mut self, tag: u64, key: KeyUse) -> Option<WriteOutcome> {
        let Refused { mut txn, obstacle } = self.reading.remove(&tag)?;
        match (key, obstacle) {
            (KeyUse::Unused, RefusalCause::StorageFull) => Some(WriteOutcome::Aborted(Reason::StorageFull)),
            (KeyUse::Unused, RefusalCause::OlderRules) => Some(WriteOutcome::Unsupported),
            (KeyUse::Used, RefusalCause::OlderRules) => {
                txn.note_used_key();
                self.duplicates.push_back((tag, txn));
                None
            }
            (KeyUse::Used, RefusalCause::StorageFull) | (KeyUse::Unknown, _) => Some(WriteOutcome::Unknown),
        }
    }

    pub(super) fn pop_duplicate(&mut self) -> Option<(u64, AnyTxn)> {
        self.duplicates.pop_front()
    }

    pub(super) fn queue(&mut self, now: Time, tag: u64, refused: Refused) {
        self.waiting.push_back((tag, refused, now));
    }

    /// Removes and returns the oldest waiting transaction, unless too many keys are being read.
    pub(super) fn pop_waiting(&mut self) -> Option<(u64, Refused, Time)> {
        if self.reading.len() < MAX_READS { self.waiting.pop_front() } else { None }
    }

    pub(super) fn begin(&mut self, tag: u64, refused: Refused) {
        self.reading.insert(tag, refused);
    }
}
