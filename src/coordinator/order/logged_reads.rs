//! Reads of balances that are sent ahead with guards, and pass through the log (O6).
//!
//! Their group runs through the commit machine like one of transactions inside a shard. It either
//! returns a balance, or puts the read off. Every other answer comes from the ordinary read that
//! follows.

use super::Pipelines;
use crate::bank::command;
use crate::bank::command::ReadTarget;
use crate::bank::{TxnStatus, VoteNote};
use crate::base::config::{AccountMap, BucketMap};
use crate::base::types::ShardId;
use crate::coordinator::payload::TxnGroup;
use crate::coordinator::transaction::{BlockAddress, RetryIdentity, TxnBlock};
use crate::coordinator::{CoordinatorEvent, Detail, Op, Outcome, Output, ReadOutcome};
use crate::two_phase::Decision;

impl Op {
    /// The account, if this is a read that a pipeline may send through the log (O6).
    pub(in crate::coordinator) fn read_target(&self) -> Option<ReadTarget<'_>> {
        match self {
            Op::Read(account, Detail::Balance) => Some(ReadTarget::Numbered(*account)),
            Op::NamedBalance(account) if !account.is_world() => Some(ReadTarget::Named(account.as_str())),
            _ => None,
        }
    }

    /// The shard of a read with a [target](Op::read_target).
    pub(in crate::coordinator) fn read_home(
        &self,
        numbered: &AccountMap,
        named: &BucketMap,
    ) -> Option<ShardId> {
        match self {
            Op::Read(account, _) => numbered.home_of(*account),
            Op::NamedBalance(account) => account.home_in(named),
            _ => None,
        }
    }

    /// The outcome of such a read.
    pub(in crate::coordinator) fn with_balance(&self, balance: i64) -> Outcome {
        Outcome::Read(match self {
            Op::NamedBalance(_) => ReadOutcome::NamedBalance(balance),
            _ => ReadOutcome::Balance(balance.cast_unsigned()),
        })
    }
}

/// The reads of a group. Each has a [target](Op::read_target).
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct LoggedReads(pub Vec<Op>);

impl TxnBlock for LoggedReads {
    fn put(&self, address: &BlockAddress<'_>, out: &mut Vec<u8>) -> usize {
        command::put_reads(out, address.range, self.0.iter().filter_map(Op::read_target));
        1
    }

    fn bytes(&self) -> usize {
        command::HEADER
            + self.0.iter().filter_map(Op::read_target).map(|target| target.bytes()).sum::<usize>()
    }

    fn identity(&self, _: usize) -> RetryIdentity {
        RetryIdentity::Anonymous
    }

    fn has_notes(&self) -> bool {
        true
    }
}

impl Pipelines {
    /// Answers the reads of a group, or returns them to their pipelines.
    pub(in crate::coordinator) fn answer_reads(
        &mut self,
        group: &mut TxnGroup,
        decisions: &[Decision],
        out: &mut Output,
    ) {
        for (i, decision) in decisions.iter().enumerate() {
            if !group.is_unanswered(i) {
                continue;
            }
            let read = &group.payload.contents.reads()[i];
            let note = group.votes_on(i).notes(|vote| vote == TxnStatus::Committed).next();
            let outcome = match (decision, note) {
                (Decision::Commit, Some(VoteNote::Balance(balance))) => read.with_balance(balance),
                (Decision::Abort | Decision::NeverProposed, _) => {
                    self.put_off(group, i);
                    out.events.push(CoordinatorEvent::PutOff { transfers: 1 });
                    continue;
                }
                // O6: its successors may have taken effect, so another read could show them.
                _ => read.outcome_if_unsent(),
            };
            group.hand_over(i);
            out.answer_sent(group.payload.tags[i], outcome, group.first_sent());
        }
    }
}
