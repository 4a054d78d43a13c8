//! Reads of balances that are sent ahead with guards, and pass through the log (O6).
//!
//! Their group runs through the commit machine like one of transactions inside a shard. It either
//! returns a balance, or puts the read off. Every other answer comes from the ordinary read that
//! follows.

use super::Pipelines;
use crate::bank::{TxnStatus, VoteNote};
use crate::coordinator::payload::TxnGroup;
use crate::coordinator::{CoordinatorEvent, Output};
use crate::two_phase::Decision;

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
