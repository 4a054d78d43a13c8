//! The response of a shard to one transaction, and the compact form in which the responses to a
//! block are sent.

use serde::{Deserialize, Serialize};

use super::noted_results::NotedResults;
use crate::bank::command::Bytes;
use crate::bank::participant::VoteNote;
use crate::base::types::{Reason, Session};

/// The state of one transaction at one shard, or the result of a block without transactions.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum TxnStatus {
    /// The transaction, in which only this shard takes part, was executed.
    Committed,
    /// The vote is YES, and no outcome is applied yet. The transaction's accounts in this shard are
    /// locked.
    Yes,
    /// The vote was YES, and the commit is applied.
    YesCommitted,
    /// The vote was YES, and the abort is applied.
    YesAborted,
    /// The transfer aborted inside the shard, or the vote on a transfer across shards is NO. Both
    /// are final.
    Aborted(Reason),
    /// Like `Aborted`, because transactions in doubt lock money that this transaction needs, or
    /// because one of its guards failed. It may succeed under another id.
    Contended,
    /// An outcome, or a block without transactions such as a low-water mark, took effect, now or
    /// earlier.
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
    /// The request cannot be handled now, and may be sent again. For example, the sequence number
    /// is beyond the session's window, or there is no capacity for the session or the lock.
    Busy,
    /// The block contradicts the state, such as a commit where this shard never voted YES, or the
    /// shard's rules do not allow it.
    Invalid,
    /// The transaction pays nobody, because of its idempotency key. See [`KeyAnswer`].
    Keyed(KeyAnswer),
    /// The vote is NO for the cause in its [`VoteNote`].
    Declined,
}

impl TxnStatus {
    /// Whether this vote is a NO, for whatever cause.
    pub(crate) fn is_no(self) -> bool {
        matches!(
            self,
            TxnStatus::Aborted(_)
                | TxnStatus::Contended
                | TxnStatus::Closed
                | TxnStatus::Keyed(_)
                | TxnStatus::Declined
        )
    }

    /// Whether this vote is *firm*: it gives its coordinator no cause for a retry, so a successor
    /// in a pipeline may rely on it (O2). With `needs_success`, it must not be a refusal either
    /// (O4).
    #[inline]
    pub(crate) fn is_firm(self, needs_success: bool) -> bool {
        match self {
            TxnStatus::Committed
            | TxnStatus::Yes
            | TxnStatus::YesCommitted
            | TxnStatus::Keyed(KeyAnswer::Done) => true,
            TxnStatus::Aborted(_) | TxnStatus::Keyed(_) | TxnStatus::Declined => {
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
            TxnStatus::Contended
                | TxnStatus::Closed
                | TxnStatus::Aborted(Reason::LockContention | Reason::NoQuorum)
                | TxnStatus::Keyed(KeyAnswer::Pending | KeyAnswer::Late | KeyAnswer::Moved)
        )
    }

    pub fn code(self) -> u8 {
        match self {
            TxnStatus::Aborted(reason) => reason as u8,
            TxnStatus::Committed => 0x40,
            TxnStatus::Yes => 0x41,
            TxnStatus::YesCommitted => 0x42,
            TxnStatus::YesAborted => 0x43,
            TxnStatus::Done => 0x44,
            TxnStatus::Finished => 0x45,
            TxnStatus::Expired => 0x46,
            TxnStatus::Busy => 0x47,
            TxnStatus::Invalid => 0x48,
            TxnStatus::Closed => 0x49,
            TxnStatus::Contended => 0x4a,
            TxnStatus::Declined => 0x4b,
            TxnStatus::Keyed(answer) => answer as u8,
        }
    }

    pub fn from_code(code: u8) -> Option<TxnStatus> {
        Some(match code {
            0x40 => TxnStatus::Committed,
            0x41 => TxnStatus::Yes,
            0x42 => TxnStatus::YesCommitted,
            0x43 => TxnStatus::YesAborted,
            0x44 => TxnStatus::Done,
            0x45 => TxnStatus::Finished,
            0x46 => TxnStatus::Expired,
            0x47 => TxnStatus::Busy,
            0x48 => TxnStatus::Invalid,
            0x49 => TxnStatus::Closed,
            0x4a => TxnStatus::Contended,
            0x4b => TxnStatus::Declined,
            _ => match KeyAnswer::from_code(code) {
                Some(answer) => TxnStatus::Keyed(answer),
                None => TxnStatus::Aborted(Reason::from_code(code)?),
            },
        })
    }
}

/// The results of one block. Most of them take one bit.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum BlockResult {
    /// An `Open` command created this session.
    Opened(Session),
    /// One status for each transaction, or a single one for a block without transactions.
    Statuses {
        count: u32,
        /// The code of the status of every transaction whose bit is set.
        common: u8,
        bits: Bytes,
        /// The status codes of the other transactions, in order.
        rest: Bytes,
    },
    /// The status code and the note of each transaction, for accounts that use notes.
    Noted(NotedResults),
}

impl BlockResult {
    /// The encoded size of a status with its note.
    pub(crate) const NOTED_BYTES: usize = 13;

    /// Packs statuses. `common` is the one that most of them have.
    pub(crate) fn pack(common: TxnStatus, statuses: &[TxnStatus]) -> BlockResult {
        // Marks and the outcomes of single requests have one status.
        if statuses == [common] {
            let bits = Bytes::from([1]);
            return BlockResult::Statuses { count: 1, common: common.code(), bits, rest: Bytes::new() };
        }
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

    /// The number of transactions that the block executed, voted on or fenced, including refusals
    /// and duplicates.
    pub(crate) fn transactions(&self) -> u64 {
        match self {
            BlockResult::Statuses { count, common, .. } if *common == TxnStatus::Committed.code() => {
                u64::from(*count)
            }
            BlockResult::Statuses { count, common, .. } if *common == TxnStatus::Yes.code() => {
                u64::from(*count)
            }
            BlockResult::Noted(all) => (all.len() - all.balances()) as u64,
            _ => 0,
        }
    }

    /// Whether any transaction has `status`.
    pub(crate) fn has(&self, status: TxnStatus) -> bool {
        let code = status.code();
        match self {
            BlockResult::Opened(_) => false,
            BlockResult::Statuses { count, common, rest, .. } => {
                rest.contains(&code) || (*common == code && *count as usize > rest.len())
            }
            BlockResult::Noted(all) => all.codes().any(|(other, _)| other == code),
        }
    }

    /// Replaces the status `old` of each transaction whose index `is_chosen`, if the result has
    /// notes.
    pub(crate) fn replace_noted(
        &mut self,
        old: TxnStatus,
        new: TxnStatus,
        is_chosen: impl Fn(usize) -> bool,
    ) {
        let BlockResult::Noted(all) = self else { return };
        let replace =
            |(i, (code, note))| (if code == old.code() && is_chosen(i) { new.code() } else { code }, note);
        *all = all.iter().enumerate().map(replace).collect();
    }

    /// Returns the note of each transaction in order, or nothing if the result has no notes.
    pub fn notes(&self) -> impl Iterator<Item = Option<VoteNote>> + '_ {
        let all = if let BlockResult::Noted(all) = self { Some(all) } else { None };
        all.into_iter().flat_map(NotedResults::iter).map(|(_, note)| note)
    }

    /// Returns the statuses in order, or `None` if this result has no statuses or is malformed.
    pub fn unpack(&self) -> Option<Vec<TxnStatus>> {
        if let BlockResult::Noted(all) = self {
            let mut statuses = Vec::with_capacity(all.len());
            for (code, count) in all.codes() {
                statuses.resize(statuses.len() + count, TxnStatus::from_code(code)?);
            }
            return Some(statuses);
        }
        let BlockResult::Statuses { count, common, bits, rest } = self else { return None };
        let count = *count as usize;
        if bits.len() != count.div_ceil(8) {
            return None;
        }
        let common = TxnStatus::from_code(*common)?;
        let mut rest = rest.iter();
        let mut statuses = vec![common; count];
        for (eight, byte) in statuses.chunks_mut(8).zip(bits).filter(|(_, byte)| **byte != !0) {
            for (_, status) in eight.iter_mut().enumerate().filter(|(i, _)| byte & (1 << i) == 0) {
                *status = TxnStatus::from_code(*rest.next()?)?;
            }
        }
        rest.next().is_none().then_some(statuses)
    }
}

/// The response to a transaction that pays nobody because of its idempotency key. As a vote, it is
/// a NO, even if it is `Done`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum KeyAnswer {
    /// The request has already taken effect under this key. This is also the response to a `HOLD`,
    /// `VOID` or `CANCEL` of a numbered account that succeeds now.
    Done = 0x50,
    /// The key was used for other transfers, or for another operation.
    Taken = 0x51,
    /// An earlier attempt with this key is in doubt, or the shard cannot determine yet whether the
    /// key is used.
    Pending = 0x52,
    /// The attempt's time limit has passed, so its key may have been forgotten. Also the response
    /// to a `HOLD` whose deadline has passed, and to an attempt that may only look up its key and
    /// finds nothing. For named accounts, only a leader's response has it: for a `HOLD` that is too
    /// short for its doubt about the time (L4).
    Late = 0x53,
    /// No money is reserved under the key: it never was, or it was released. A request that needs
    /// no reservation gets this response if the key was cancelled, because level 4 has no other
    /// response that would stop it.
    Gone = 0x54,
    /// The sender has assumed the wrong buckets for this shard, or the shard is about to split. Any
    /// participant may respond with this, without having looked at the key (G3, G6).
    Moved = 0x55,
    /// The reservation under the key of a numbered account was made with another TTL (L16). Only an
    /// attempt that states its TTL gets this response.
    OtherTtl = 0x56,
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
            KeyAnswer::OtherTtl,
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
        let no = TxnStatus::Aborted(Reason::LockContention);
        let count = |common| BlockResult::pack(common, &[common, no, common]).transactions();
        assert_eq!([TxnStatus::Committed, TxnStatus::Yes, TxnStatus::Done].map(count), [3, 3, 0]);
        assert_eq!(BlockResult::Opened(Session::new(crate::base::types::ShardId(1), 1)).transactions(), 0);
    }

    #[test]
    fn a_single_status_takes_the_lowest_bit() {
        let common = TxnStatus::Done.code();
        let packed = BlockResult::Statuses {
            count: 1,
            common,
            bits: crate::bank::command::bits([true]),
            rest: Bytes::new(),
        };
        assert_eq!(BlockResult::pack(TxnStatus::Done, &[TxnStatus::Done]), packed);
        assert_eq!(packed.unpack(), Some(vec![TxnStatus::Done]));
    }

    #[test]
    fn a_status_is_found_whether_it_is_common_or_rare() {
        let result = BlockResult::pack(TxnStatus::Yes, &[TxnStatus::Yes, TxnStatus::Busy]);
        assert!(result.has(TxnStatus::Yes) && result.has(TxnStatus::Busy) && !result.has(TxnStatus::Done));
        assert!(!BlockResult::pack(TxnStatus::Yes, &[TxnStatus::Busy]).has(TxnStatus::Yes));
    }

    /// Without this check, a client could misread part of a result that another version has packed.
    #[test]
    fn results_that_do_not_add_up_are_none() {
        let statuses = [TxnStatus::Yes; 9];
        let BlockResult::Statuses { count, common, bits, rest } =
            BlockResult::pack(TxnStatus::Yes, &statuses)
        else {
            panic!("statuses are packed as such")
        };
        let result = |count, common, bits: &[u8], rest: &[u8]| {
            BlockResult::Statuses { count, common, bits: bits.into(), rest: rest.into() }.unpack()
        };
        let no = TxnStatus::Aborted(Reason::NoQuorum).code();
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
