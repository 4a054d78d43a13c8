//! Encodes the transactions of a group on numbered accounts as blocks for the log.

use crate::bank::KeyAnswer;
use crate::bank::command::{self, Fingerprint, ONLY_KNOWN};
use crate::base::config::rules::Feature;
use crate::base::types::Transfer;
use crate::two_phase::group::Verdict;
use crate::two_phase::numbered::transaction::NumberedTxn;
use crate::two_phase::op::Outcome;
use crate::two_phase::transaction::{Address, Block, Identity, Retry, Transaction, Votes};

/// Single transfers with neither a client-chosen id nor an idempotency key. They share one block in
/// the log.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct PlainTransfers(pub Vec<Transfer>);

impl Block for PlainTransfers {
    fn put(&self, address: &Address<'_>, out: &mut Vec<u8>) -> usize {
        let Address { range, participants, link, .. } = *address;
        match *participants {
            _ if link.level.has(Feature::NarrowBlocks) => {
                command::put_narrow(out, range, participants, &self.0)
            }
            [a, b] => command::put_prepare(out, range, [a, b], &self.0),
            _ => command::put_transfers(out, range, &self.0),
        }
        1
    }

    fn bytes(&self) -> usize {
        command::transfers_bytes(self.0.len())
    }

    fn identity(&self, _: usize) -> Identity {
        Identity::Anonymous
    }
}

/// Transactions of numbered accounts other than [`PlainTransfers`]. Each has its own block in the
/// log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct NumberedTxns(pub Vec<NumberedTxn>);

impl Block for NumberedTxns {
    fn put(&self, address: &Address<'_>, out: &mut Vec<u8>) -> usize {
        for (seq, txn) in address.range.seqs().zip(&self.0) {
            txn.put(address.topology, address.range.id(seq), address.link.shard, out);
        }
        self.0.len()
    }

    fn bytes(&self) -> usize {
        self.0.iter().map(NumberedTxn::block_bytes).sum()
    }

    fn identity(&self, i: usize) -> Identity {
        self.0[i].identity()
    }

    fn fingerprint(&self) -> Option<Fingerprint> {
        self.0[0].fingerprint()
    }

    fn refusal(&self, i: usize, verdict: Verdict, _: Votes<'_>) -> Option<Outcome> {
        let only_known = self.0[i].key()?.encoded().until == ONLY_KNOWN;
        (verdict == Verdict::Keyed(KeyAnswer::Late) && only_known).then_some(Outcome::KeysFull)
    }

    /// A leader without capacity for another key makes the attempt fail as `Late`, so that answer
    /// is worth a retry.
    fn retry(&self, i: usize, votes: Votes<'_>) -> Option<Retry> {
        let may_lack_room =
            votes.key_answer() == Some(KeyAnswer::Late) && self.0[i].key()?.encoded().may_take_key();
        may_lack_room.then_some(Retry::NoRoomForKey)
    }
}
