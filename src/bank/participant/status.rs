//! The response of a shard to one transaction, and the compact form in which the responses to a
//! block are sent.

use serde::{Deserialize, Serialize};

use crate::bank::command::Bytes;
use crate::bank::participant::Note;
use crate::base::types::{Reason, Session};

/// The state of one transaction at one shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Status {
    /// The transfer inside the shard was executed.
    Committed,
    /// The vote is YES, and no outcome is applied yet. The account is locked.
    Yes,
    /// The vote was YES, and the commit is applied.
    YesCommitted,
    /// The vote was YES, and the abort is applied.
    YesAborted,
    /// The transfer aborted inside the shard, or the vote on a transfer across shards is NO. Both
    /// are final.
    Aborted(Reason),
    /// Like `Aborted`, because undecided transactions lock money that this transaction needs. It
    /// may succeed under another id once they end.
    Contended,
    /// An outcome or a low-water mark took effect, now or earlier.
    Done,
    /// The shard has forgotten the transaction, which is below the session's low-water mark. This
    /// does not say how the transaction ended (T7).
    Finished,
    /// The session is closed, and this shard never decided anything for the transaction. This is a
    /// permanent NO (T7).
    Closed,
    /// The shard does not know the session and never will. This does not say what was decided
    /// earlier (T7).
    Expired,
    /// The sequence number is beyond the session's window, or there is no capacity for the session.
    /// Nothing happened.
    Busy,
    /// The block contradicts a register, such as a commit where this shard never voted YES. Nothing
    /// happened.
    Invalid,
    /// The vote is NO because of the transaction's idempotency key.
    Keyed(KeyAnswer),
    /// The vote is NO for the cause in its [`VoteNote`].
    Declined,
}

impl Status {
    /// Whether this vote is *firm*: it gives its coordinator no cause for a retry, so a successor
    /// in a pipeline may rely on it (O2). With `needs_success`, it must not be a refusal either
    /// (O4).
    #[inline]
    pub(crate) fn is_firm(self, needs_success: bool) -> bool {
        match self {
            Status::Committed | Status::Yes | Status::YesCommitted | Status::Keyed(KeyAnswer::Done) => true,
            Status::Aborted(_) | Status::Keyed(_) | Status::Declined => {
                !needs_success && !self.is_transient()
            }
            _ => false,
        }
    }

    /// Whether this is a NO for a temporary cause, so that another attempt may get a different
    /// response.
    pub(crate) fn is_transient(self) -> bool {
        matches!(
            self,
            Status::Contended
                | Status::Closed
                | Status::Aborted(Reason::LockContention | Reason::NoQuorum)
                | Status::Keyed(KeyAnswer::Pending | KeyAnswer::Late | KeyAnswer::Moved)
        )
    }

    pub fn code(self) -> u8 {
        match self {
            Status::Aborted(reason) => reason as u8,
            Status::Committed => 0x40,
            Status::Yes => 0x41,
            Status::YesCommitted => 0x42,
            Status::YesAborted => 0x43,
            Status::Done => 0x44,
            Status::Finished => 0x45,
            Status::Expired => 0x46,
            Status::Busy => 0x47,
            Status::Invalid => 0x48,
            Status::Closed => 0x49,
            Status::Contended => 0x4a,
            Status::Declined => 0x4b,
            Status::Keyed(answer) => answer as u8,
        }
    }

    pub fn from_code(code: u8) -> Option<Status> {
        Some(match code {
            0x40 => Status::Committed,
            0x41 => Status::Yes,
            0x42 => Status::YesCommitted,
            0x43 => Status::YesAborted,
            0x44 => Status::Done,
            0x45 => Status::Finished,
            0x46 => Status::Expired,
            0x47 => Status::Busy,
            0x48 => Status::Invalid,
            0x49 => Status::Closed,
            0x4a => Status::Contended,
            0x4b => Status::Declined,
            _ => match KeyAnswer::from_code(code) {
                Some(answer) => Status::Keyed(answer),
                None => Status::Aborted(Reason::from_code(code)?),
            },
        })
    }
}

/// The results of one block. Most of them take one bit.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum BlockResult {
    /// An `Open` command created this session.
    Opened(Session),
    /// One status for each transaction.
    Statuses {
        count: u32,
        /// The code of the status of every transaction whose bit is set.
        common: u8,
        #[serde(deserialize_with = "crate::base::types::decode_small")]
        bits: Bytes,
        /// The status codes of the other transactions, in order.
        #[serde(deserialize_with = "crate::base::types::decode_small")]
        rest: Bytes,
    },
    /// The status code and the note of each transaction, for accounts that use notes.
    Noted(Vec<(u8, Option<Note>)>),
}

impl BlockResult {
    /// The encoded size of a status with its note.
    pub(crate) const NOTED_BYTES: usize = 13;

    /// Packs statuses. `common` is the one that most of them have.
    pub(crate) fn pack(common: Status, statuses: &[Status]) -> BlockResult {
        let mut bits = Bytes::from_elem(!0, statuses.len().div_ceil(8));
        let mut rest = Bytes::new();
        if let Some(last) = bits.last_mut() {
            *last >>= statuses.len().next_multiple_of(8) - statuses.len();
        }
        for (i, status) in statuses.iter().enumerate().filter(|(_, status)| **status != common) {
            bits[i / 8] ^= 1 << (i % 8);
            rest.push(status.code());
        }
        BlockResult::Statuses { count: statuses.len() as u32, common: common.code(), bits, rest }
    }

    /// The number of transactions that the block executed or voted on.
    pub(crate) fn transactions(&self) -> u64 {
        match self {
            BlockResult::Statuses { count, common, .. } if *common == Status::Committed.code() => {
                u64::from(*count)
            }
            BlockResult::Statuses { count, common, .. } if *common == Status::Yes.code() => u64::from(*count),
            BlockResult::Noted(all) => all.len() as u64,
            _ => 0,
        }
    }

    /// Whether any transaction has `status`.
    pub(crate) fn has(&self, status: Status) -> bool {
        let code = status.code();
        match self {
            BlockResult::Opened(_) => false,
            BlockResult::Statuses { count, common, rest, .. } => {
                rest.contains(&code) || (*common == code && *count as usize > rest.len())
            }
            BlockResult::Noted(all) => all.iter().any(|(other, _)| *other == code),
        }
    }

    /// Returns the note of each transaction in order, or nothing if the result has no notes.
    pub fn notes(&self) -> impl Iterator<Item = Option<Note>> + '_ {
        let all = if let BlockResult::Noted(all) = self { &all[..] } else { &[] };
        all.iter().map(|(_, note)| *note)
    }

    /// Returns the statuses in order, or `None` if this result has no statuses or is malformed.
    pub fn unpack(&self) -> Option<Vec<Status>> {
        if let BlockResult::Noted(all) = self {
            return all.iter().map(|(code, _)| Status::from_code(*code)).collect();
        }
        let BlockResult::Statuses { count, common, bits, rest } = self else { return None };
        let count = *count as usize;
        if bits.len() != count.div_ceil(8) {
            return None;
        }
        let common = Status::from_code(*common)?;
        let mut rest = rest.iter();
        let mut statuses = vec![common; count];
        for (eight, byte) in statuses.chunks_mut(8).zip(bits).filter(|(_, byte)| **byte != !0) {
            for (_, status) in eight.iter_mut().enumerate().filter(|(i, _)| byte & (1 << i) == 0) {
                *status = Status::from_code(*rest.next()?)?;
            }
        }
        rest.next().is_none().then_some(statuses)
    }
}

/// The reason why a shard votes NO on a transaction because of its idempotency key.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum KeyAnswer {
    /// This transaction has already taken effect under this key.
    Done = 0x50,
    /// The key was used for other transfers.
    Taken = 0x51,
    /// An earlier attempt with this key is undecided.
    Pending = 0x52,
    /// The client sent the request so long ago that its key may have been forgotten.
    Late = 0x53,
    /// No money is reserved under the key: it never was, or it was released. A request that needs
    /// no reservation gets this response if the key was cancelled, because release 0.2.0 knows no
    /// other response that would stop it.
    Gone = 0x54,
    /// The sender has assumed the wrong buckets for this shard, or the shard is about to split. Any
    /// participant may respond with this, without having looked at the key (G3, G6).
    Moved = 0x55,
}

impl KeyAnswer {
    pub fn from_code(code: u8) -> Option<KeyAnswer> {
        [
            KeyAnswer::Done,
            KeyAnswer::Taken,
            KeyAnswer::Pending,
            KeyAnswer::Late,
            KeyAnswer::Gone,
            KeyAnswer::Moved,
        ]
        .into_iter()
        .find(|answer| *answer as u8 == code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_are_counted_where_they_are_executed_or_voted_on() {
        let no = Status::Aborted(Reason::LockContention);
        let count = |common| BlockResult::pack(common, &[common, no, common]).transactions();
        assert_eq!([Status::Committed, Status::Yes, Status::Done].map(count), [3, 3, 0]);
        assert_eq!(BlockResult::Opened(Session::new(crate::base::types::ShardId(1), 1)).transactions(), 0);
    }

    #[test]
    fn a_status_is_found_whether_it_is_common_or_rare() {
        let result = BlockResult::pack(Status::Yes, &[Status::Yes, Status::Busy]);
        assert!(result.has(Status::Yes) && result.has(Status::Busy) && !result.has(Status::Done));
        assert!(!BlockResult::pack(Status::Yes, &[Status::Busy]).has(Status::Yes));
    }

    /// Without this check, a client could misread part of a result that another version has packed.
    #[test]
    fn results_that_do_not_add_up_are_none() {
        let statuses = [Status::Yes; 9];
        let BlockResult::Statuses { count, common, bits, rest } = BlockResult::pack(Status::Yes, &statuses)
        else {
            panic!("statuses are packed as such")
        };
        let result = |count, common, bits: &[u8], rest: &[u8]| {
            BlockResult::Statuses { count, common, bits: bits.into(), rest: rest.into() }.unpack()
        };
        let no = Status::Aborted(Reason::NoQuorum).code();
        assert_eq!(result(count, common, &bits, &rest), Some(statuses.to_vec()));
        assert_eq!(result(count, common, &bits[..1], &rest), None, "a byte of bits is missing");
        assert_eq!(
            result(count, common, &[&bits[..], &[0]].concat(), &rest),
            None,
            "a byte of bits too many"
        );
        assert_eq!(result(count, common, &bits, &[no]), None, "a status that no bit asks for");
        assert_eq!(result(count, common, &[0xff, 0], &[]), None, "a status is missing");
        assert_eq!(result(count, common, &[0xff, 0], &[0x7f]), None, "no such status");
        assert_eq!(result(count, 0, &bits, &[]), None, "no such common status");
        assert_eq!(BlockResult::Opened(Session::new(crate::base::types::ShardId(1), 1)).unpack(), None);
    }
}
