//! Encodes the transactions of a group on numbered accounts as blocks for the log.

use crate::bank::KeyAnswer;
use crate::bank::command::{self, Fingerprint, LOOKUP_ONLY};
use crate::base::types::Transfer;
use crate::calls::outcome::WriteOutcome;
use crate::coordinator::numbered::transaction::NumberedTxn;
use crate::coordinator::transaction::{
    AbortCause, BlockAddress, RetryIdentity, RetryReason, Transaction, TxnBlock, Votes,
};

/// Single transfers with neither a client-chosen id nor an idempotency key. They share one block in
/// the log.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct PlainTransfers(pub Vec<Transfer>);

impl TxnBlock for PlainTransfers {
    fn put(&self, address: &BlockAddress<'_>, out: &mut Vec<u8>) -> usize {
        command::put_narrow(out, address.range, address.participants, &self.0);
        1
    }

    fn bytes(&self) -> usize {
        command::transfers_bytes(self.0.len())
    }

    fn identity(&self, _: usize) -> RetryIdentity {
        RetryIdentity::Anonymous
    }
}

/// Transactions of numbered accounts other than [`PlainTransfers`]. Each has its own block in the
/// log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct NumberedTxns(pub Vec<NumberedTxn>);

impl TxnBlock for NumberedTxns {
    fn put(&self, address: &BlockAddress<'_>, out: &mut Vec<u8>) -> usize {
        for (seq, txn) in address.range.seqs().zip(&self.0) {
            txn.put(address.account_map, address.range.id(seq), address.link.shard, out);
        }
        self.0.len()
    }

    fn bytes(&self) -> usize {
        self.0.iter().map(NumberedTxn::block_bytes).sum()
    }

    fn identity(&self, i: usize) -> RetryIdentity {
        self.0[i].identity()
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        self.0[0].fingerprint()
    }

    fn refusal(&self, i: usize, cause: AbortCause, _: Votes<'_>) -> Option<WriteOutcome> {
        let is_lookup_only = self.0[i].key()?.encoded().until == LOOKUP_ONLY;
        (cause == AbortCause::Keyed(KeyAnswer::Late) && is_lookup_only).then_some(WriteOutcome::KeysFull)
    }

    /// A leader without capacity for another key makes the attempt fail as `Late`, so that answer
    /// is worth a retry.
    fn retry(&self, i: usize, votes: Votes<'_>) -> Option<RetryReason> {
        let may_be_full =
            votes.key_answer() == Some(KeyAnswer::Late) && self.0[i].key()?.encoded().may_take_key();
        may_be_full.then_some(RetryReason::NoCapacityForKey)
    }
}
