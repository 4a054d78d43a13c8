//! The participant of two-phase commit: the part of a shard's state that votes.
//!
//! Everything here happens while a server applies a decided slot, so all servers of a shard cast
//! the same votes, and a vote is as durable as the log. The participant has two main tables:
//!
//! * Each transaction has a *register* in its session, which holds the vote and can be written only
//!   once (T1). A retry finds the vote there, and changes nothing (B3).
//! * Each in-doubt YES has a *lock*, which only an outcome from the log can release (T5).
//!
//! A log can hold three requests: one for a vote (`vote.rs`), an outcome (`outcome.rs`), and a
//! fence, which returns the vote and writes NO if there is none (`fence.rs`). The participant is
//! independent of accounts. It sees transactions through the traits in `accounts.rs`, which each
//! kind of account implements in its own folder.
//!
//! A register is forgotten when the low-water mark of its session passes it, or when the session
//! expires. No mark passes an in-doubt YES, and no session expires with one (T7).

mod accounts;
mod batch_vote;
pub(crate) mod client_ids;
pub(crate) mod expired_sessions;
mod fence;
mod guards;
pub(crate) mod locks;
mod logged_reads;
mod noted_results;
pub(crate) mod notes;
mod outcome;
mod registers;
pub(crate) mod session;
pub(crate) mod session_table;
pub(crate) mod sessions;
mod status;
mod vote;

use smallvec::SmallVec;

use crate::bank::command::TxnRange;
use crate::base::config::Rules;
use crate::base::config::limits::LOCK_BYTES;
use crate::base::types::{Reason, ShardId, TxnId};
pub(crate) use accounts::{
    Block, Decision, Lock, LocksOfKind, NoVote, ParticipantVote, Settle, WrapsLock, YesVote,
};
pub(crate) use locks::{LockRef, LockTable, PlainLocks};
use noted_results::NotedResults;
pub use notes::VoteNote;
use notes::{NoteRange, Notes};
pub use sessions::ShardSessions;
pub use status::{BlockResult, KeyAnswer, TxnStatus};

/// The registers and the locks of one shard. `L` is the type of a lock.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(in crate::bank) struct Participant<L: Lock> {
    pub rules: Rules,
    /// The capacity of the lock table in bytes, for locks other than those of plain transfers,
    /// under rules with a lock quota (Q3).
    pub lock_bytes: u64,
    pub sessions: ShardSessions,
    pub locks: LockTable<L>,
    pub notes: Notes,
}

impl<L: Lock> Participant<L> {
    pub(in crate::bank) fn new(shard: ShardId, founders: u16) -> Participant<L> {
        Participant {
            rules: Rules::FIRST,
            lock_bytes: LOCK_BYTES,
            sessions: ShardSessions::new(shard, founders),
            locks: LockTable::default(),
            notes: Notes::default(),
        }
    }
}

/// A record of what the participant did in one slot.
#[derive(Clone, Default, Debug)]
pub struct SlotTally {
    /// The transactions that became in doubt. Consecutive transactions form one range.
    pub prepared: Vec<TxnRange>,
    /// The transactions in doubt whose outcome was applied, also as ranges.
    pub resolved: Vec<TxnRange>,
    /// One entry for each transaction that is counted as an abort in this shard: the reason for
    /// this shard's NO, or `None` if an outcome aborted it.
    pub aborted: Vec<Option<Reason>>,
    /// The committed cross-shard transactions other than plain transfers, as ranges, each with
    /// all its participants.
    general_commits: Vec<(TxnRange, SmallVec<ShardId, 4>)>,
    /// The results for the current block so far.
    statuses: Vec<TxnStatus>,
    /// Takes the place of `statuses` if the results have notes.
    noted: NotedResults,
    /// The transactions of the current block whose locks enter or leave the table after the block,
    /// as whole ranges.
    lock_ranges: Vec<TxnRange>,
    /// The notes of the commits of the current block.
    commit_notes: Vec<NoteRange>,
}

impl SlotTally {
    /// Returns the committed cross-shard transactions other than plain transfers, each with all its
    /// participants.
    pub fn general_commits(&self) -> impl Iterator<Item = (TxnId, &[ShardId])> {
        self.general_commits
            .iter()
            .flat_map(|(range, participants)| range.seqs().map(move |seq| (range.id(seq), &participants[..])))
    }

    #[inline]
    fn add_general_commit(&mut self, id: TxnId, participants: &[ShardId]) {
        match self.general_commits.last_mut() {
            Some((range, shards)) if range.id(range.seqs().end) == id && shards[..] == *participants => {
                range.count += 1
            }
            _ => self.general_commits.push((TxnRange::one(id), SmallVec::from(participants))),
        }
    }

    pub(in crate::bank) fn clear(&mut self) {
        self.prepared.clear();
        self.resolved.clear();
        self.aborted.clear();
        self.general_commits.clear();
    }

    /// Gives `status` to all transactions of a block, none of which had an effect.
    pub(in crate::bank) fn answer_all(&mut self, range: TxnRange, status: TxnStatus) {
        self.statuses.resize(range.count as usize, status);
    }

    /// Removes and returns the results for the current block. `usual` is the status that most of
    /// its transactions have.
    pub(in crate::bank) fn take_result(&mut self, usual: TxnStatus) -> BlockResult {
        let result = match self.noted.is_empty() {
            true => BlockResult::pack(usual, &self.statuses),
            false => BlockResult::Noted(std::mem::take(&mut self.noted)),
        };
        self.statuses.clear();
        result
    }
}
