//! A fence: the request with which a recovery reads a vote, and rules out a later YES (T4).

use super::accounts::Lock;
use super::registers::{existing_answer, transactions};
use super::session_table::ActiveSession;
use super::vote::vote_no;
use super::{Participant, SlotTally};
use crate::bank::command::{Command, TxnRange};
use crate::base::types::Reason;

impl<L: Lock> Participant<L> {
    /// Reports the vote on each transaction of a fence, and votes NO where there is none yet (T4).
    /// A request for a vote that arrives later finds that NO. The reason for the NO is *no quorum*,
    /// which is used for any request that has not reached its shard in time.
    pub(in crate::bank) fn fence(
        &self,
        range: TxnRange,
        command: &Command<'_>,
        session: &mut ActiveSession,
        tally: &mut SlotTally,
    ) {
        for txn in transactions(range, command) {
            let status = existing_answer(session, txn, false)
                .unwrap_or_else(|| vote_no(session, txn, Reason::NoQuorum.into(), tally).0);
            tally.statuses.push(status);
        }

        let notes = range.seqs().map(|seq| self.notes.get(range.id(seq)));
        if self.notes.has(range.session) && notes.clone().any(|note| note.is_some()) {
            tally.noted = tally.statuses.iter().map(|status| status.code()).zip(notes).collect();
        }
    }
}
