//! Encodes the transactions of a group on named accounts. They all share one block in the log.

use crate::bank::{KeyAnswer, TxnStatus, VoteNote, command};
use crate::base::types::ShardId;
use crate::calls::outcome::WriteOutcome;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::named::transaction::NamedTxn;
use crate::coordinator::transaction::{
    AbortCause, BlockAddress, RetryIdentity, RetryReason, Transaction, TxnBlock, Votes,
};
use crate::ledger::Cause;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct NamedTxns {
    pub txns: Vec<NamedTxn>,
    /// The range of buckets that is assumed for each participant (G6). Empty while no cut is known.
    range_codes: Vec<u16>,
}

impl NamedTxns {
    pub(crate) fn new(txns: Vec<NamedTxn>) -> NamedTxns {
        NamedTxns { txns, range_codes: Vec::new() }
    }
}

impl TxnBlock for NamedTxns {
    /// Fixes the ranges of buckets, so that all copies state the same ranges even if the
    /// coordinator's map changes later. Otherwise a parent shard would leave an account to a child
    /// that is not a participant (G6).
    fn seal(&mut self, participants: &[ShardId], links: &ShardLinks) {
        let map = links.map();
        if !map.cuts().is_empty() {
            assert!(
                self.txns.iter().all(|txn| txn.is_routed_by(map)),
                "G6: participants and ranges come from one map"
            );
            self.range_codes = participants.iter().map(|shard| map.range_code(*shard)).collect();
        }
    }

    fn put(&self, address: &BlockAddress<'_>, out: &mut Vec<u8>) -> usize {
        let BlockAddress { range, participants, link, .. } = *address;
        let start = out.len();
        command::put_ledger(out, range, participants, |out| {
            for txn in &self.txns {
                txn.put(out);
            }
        });
        if let Some((_, code)) =
            participants.iter().zip(&self.range_codes).find(|(shard, _)| **shard == link.shard)
        {
            command::set_range_code(&mut out[start..], *code);
        }
        1
    }

    fn bytes(&self) -> usize {
        self.txns.iter().map(NamedTxn::block_bytes).sum()
    }

    fn identity(&self, i: usize) -> RetryIdentity {
        self.txns[i].identity()
    }

    fn has_notes(&self) -> bool {
        true
    }

    /// Returns the stamp as the outcome, or *unknown* if the stamp is missing. That happens only if
    /// another client has used the same id.
    fn success(&self, note: Option<VoteNote>) -> WriteOutcome {
        note.and_then(VoteNote::stamp).map_or(WriteOutcome::Unknown, WriteOutcome::Stamped)
    }

    /// Returns the cause for which a shard has declined the transaction. The state of its key
    /// counts first. Of several other causes, the lowest is reported.
    fn refusal(&self, i: usize, cause: AbortCause, votes: Votes<'_>) -> Option<WriteOutcome> {
        if cause == AbortCause::Keyed(KeyAnswer::Late) {
            return Some(WriteOutcome::TimeInDoubt);
        }
        if cause != AbortCause::Declined {
            return None;
        }

        let notes = || votes.notes(|vote| vote == TxnStatus::Declined);
        let of_key = |note: VoteNote| {
            note.difference().map(WriteOutcome::Differs).or(note.final_decline().map(WriteOutcome::Refused))
        };
        if let Some(outcome) = notes().find_map(of_key) {
            return Some(outcome);
        }

        let lowest = notes().filter_map(VoteNote::decline).min();
        let foregone =
            self.txns[i].foregone_decline().filter(|_| lowest != Some(Cause::UnknownAccount.into()));
        lowest.into_iter().chain(foregone).min().map(WriteOutcome::Declined)
    }

    /// If all shards consent to a dry run, the transaction is submitted again to take effect (L7).
    fn retry(&self, i: usize, votes: Votes<'_>) -> Option<RetryReason> {
        let txn = &self.txns[i];
        let consents = || votes.notes(|_| true).filter(|note| *note == VoteNote::NO_OBJECTION).count();
        (txn.needs_dry_run && txn.foregone_decline().is_none() && consents() == txn.participants().len())
            .then_some(RetryReason::DryRunPassed)
    }
}
