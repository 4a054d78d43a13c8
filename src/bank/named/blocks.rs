//! Implements the [participant's interface](crate::bank::participant::Block) for transactions of
//! named accounts. The note that accompanies a vote is a stamp, or the cause of a refusal.

use std::sync::Arc;

use smallvec::SmallVec;

use super::plan::{LedgerPlan, PlanRefusal};
use super::retries::answer_retry;
use super::{EventBuffer, Ledger, PreparedBlock, ResolvedEntry, StoredLock};
use crate::bank::command::{LedgerBlock, LedgerEntry, TxnRange, put_stamped_outcome};
use crate::bank::participant::session::Register;
use crate::bank::participant::{
    Block, Decision, KeyAnswer, LockRef, LocksOfKind, NoVote, ParticipantVote, Settle, VoteNote, YesVote,
};
use crate::base::config::rules::Rules;
use crate::base::types::{Reason, ShardId};
use crate::ledger::{Cause, Decline, Difference, Field, Mention, Stamp};

/// A block of transactions of named accounts, together with the ledger that it is applied to.
pub(in crate::bank) struct EntryBlock<'a, I> {
    ledger: &'a mut Ledger,
    events: &'a mut EventBuffer,
    /// The number of commits that have moved money.
    commits: &'a mut u64,
    block: &'a LedgerBlock<'a>,
    rules: Rules,
    /// The entries that are not decoded yet.
    rest: I,
    /// The current batch of decoded entries, by their index in the block modulo
    /// [`Ledger::LOOK_AHEAD`].
    batch: SmallVec<LedgerEntry<'a>, 1>,
    /// The results of the look-ahead for each entry of the batch.
    resolved: SmallVec<ResolvedEntry<'a>, 1>,
    /// The plan of the current transaction.
    plan: LedgerPlan,
    /// The locks of the block, from its first YES vote on.
    record: Option<PreparedBlock>,
}

impl Ledger {
    /// Begins a block, and ends a limited number of the reservations that are overdue at its wall
    /// time (L4).
    #[inline(always)]
    pub(in crate::bank) fn begin_block<'a>(
        &'a mut self,
        block: &'a LedgerBlock<'a>,
        rules: Rules,
        events: &'a mut EventBuffer,
        commits: &'a mut u64,
    ) -> EntryBlock<'a, impl Iterator<Item = LedgerEntry<'a>>> {
        self.end_overdue(block.wall, rules, events);
        let batch_size = Ledger::LOOK_AHEAD.min(block.range.count as usize);
        let resolved = SmallVec::from_elem(ResolvedEntry::default(), batch_size);
        EntryBlock {
            ledger: self,
            events,
            commits,
            block,
            rules,
            rest: block.entries(),
            batch: SmallVec::with_capacity(batch_size),
            resolved,
            plan: LedgerPlan::default(),
            record: None,
        }
    }
}

impl<'a, I: Iterator<Item = LedgerEntry<'a>>> Block for EntryBlock<'a, I> {
    /// The plan stays in `self.plan`.
    type Plan = ();
    type Lock = Arc<PreparedBlock>;

    const HAS_NOTES: bool = true;

    fn range(&self) -> TxnRange {
        self.block.range
    }

    #[inline(always)]
    fn prefetch_ahead_of(&mut self, index: usize) {
        if index.is_multiple_of(Ledger::LOOK_AHEAD) {
            self.batch.clear();
            for entry in self.rest.by_ref().take(Ledger::LOOK_AHEAD) {
                self.batch.push(entry);
            }
            assert!(!self.batch.is_empty(), "P4: the leader has counted the entries");
            self.ledger.look_ahead(self.block, &self.batch, &mut self.resolved);
        }
    }

    #[inline(always)]
    fn plan(&mut self, index: usize, _: &impl LocksOfKind<Arc<PreparedBlock>>) -> Result<(), NoVote> {
        let block = self.block;
        let entry = &self.batch[index % Ledger::LOOK_AHEAD];
        let resolved = &self.resolved[index % Ledger::LOOK_AHEAD];
        if !self.ledger.accepts(block) {
            return Err(KeyAnswer::Moved.into());
        }
        // L13: the leader refuses such an entry. Executing it would drop a field in silence.
        if entry.has_section() && !entry.is_known_at(self.rules.level) {
            return Err(Reason::InvalidAmount.into());
        }
        self.ledger.end_if_overdue(block.wall, resolved, self.events);
        let finding = &block.findings[index];
        match self.ledger.plan(block, entry, resolved, finding, self.rules, &mut self.plan) {
            Ok(_) if entry.is_dry_run() => {
                Err(no_with_note(Register::No(Reason::LockContention), VoteNote::NO_OBJECTION))
            }
            Ok(()) => Ok(()),
            Err(PlanRefusal::Duplicate(original)) => {
                Err(answer_retry(entry, original, finding, self.rules).into_vote())
            }
            Err(refusal) => Err(refusal.into_vote()),
        }
    }

    #[inline(always)]
    fn needs_lock(&self, _: &()) -> bool {
        !self.block.is_local()
    }

    #[inline(always)]
    fn lock_bytes(&self, index: usize, _: &()) -> Option<u64> {
        let plan = &self.plan;
        let entry = &self.batch[index % Ledger::LOOK_AHEAD];
        let participants = self.block.participants().len();
        Some(StoredLock::image_bytes(participants, plan.legs.len(), plan.key.is_some(), entry.bytes.len()))
    }

    fn charged_participants(&self) -> SmallVec<ShardId, 4> {
        self.block.participants().collect()
    }

    #[inline(always)]
    fn execute(&mut self, index: usize, _: ()) -> ParticipantVote {
        let entry = &self.batch[index % Ledger::LOOK_AHEAD];
        *self.commits += u64::from(entry.kind.pays());
        let stamp = self.ledger.commit(self.block.wall, entry, &mut self.plan, self.events);
        ParticipantVote { register: Register::Committed, note: Some(stamp.into()) }
    }

    #[inline(always)]
    fn lock(&mut self, index: usize, _: ()) -> YesVote<Arc<PreparedBlock>> {
        let plan = &self.plan;
        let block = self.block;
        let entry = &self.batch[index % Ledger::LOOK_AHEAD];
        let vote = self.ledger.lock(block.wall, entry, plan);
        let record = self.record.get_or_insert_with(|| {
            PreparedBlock::with_capacity(
                block.participants().collect(),
                block.range.count as usize,
                block.entry_bytes(),
            )
        });
        record.push(vote, entry.bytes, &plan.legs, plan.key.as_ref());
        YesVote { lock: None, note: Some(vote.into()) }
    }

    fn take_record(&mut self) -> Option<Arc<PreparedBlock>> {
        self.record.take().map(PreparedBlock::finish)
    }

    fn owns_lock(&self, index: usize, lock: Option<LockRef<'_, Arc<PreparedBlock>>>) -> bool {
        lock.is_some_and(|lock| {
            lock.record.lock(lock.index).entry() == self.batch[index % Ledger::LOOK_AHEAD]
        })
    }
}

impl PlanRefusal {
    fn into_vote(self) -> NoVote {
        match self {
            PlanRefusal::Duplicate(stamp) => no_with_note(Register::Keyed(KeyAnswer::Done), stamp.into()),
            PlanRefusal::Pending => KeyAnswer::Pending.into(),
            PlanRefusal::Contended => Reason::LockContention.into(),
            PlanRefusal::Declined(decline) => NoVote {
                abort_reason: reason_of(decline.cause),
                ..no_with_note(Register::Declined, decline.into())
            },
            PlanRefusal::Refused(decline) => no_with_note(Register::Declined, VoteNote::refused(decline)),
            PlanRefusal::Differs(difference) => no_with_note(Register::Declined, difference.into()),
        }
    }
}

/// Returns a NO vote with a note. The server does not count it as an abort.
fn no_with_note(register: Register, note: VoteNote) -> NoVote {
    NoVote { vote: ParticipantVote { register, note: Some(note) }, abort_reason: None }
}

/// Returns the reason under which a server counts a refusal as an abort. Only causes that also
/// exist for numbered accounts have one.
fn reason_of(cause: Cause) -> Option<Reason> {
    match cause {
        Cause::UnknownAccount => Some(Reason::UnknownAccount),
        Cause::Insufficient => Some(Reason::InsufficientBalance),
        _ => None,
    }
}

/// Settles the locks of named accounts during a block of outcomes.
pub(in crate::bank) struct NamedSettler<'a> {
    pub ledger: &'a mut Ledger,
    pub events: &'a mut EventBuffer,
    pub commits: &'a mut u64,
}

impl Settle<Arc<PreparedBlock>> for NamedSettler<'_> {
    /// A commit needs a stamp that is not earlier than this shard's vote (L3).
    #[inline]
    fn accepts(&self, lock: LockRef<'_, Arc<PreparedBlock>>, note: VoteNote) -> bool {
        let lock = lock.record.lock(lock.index);
        note.stamp().is_some_and(|stamp| stamp >= lock.vote)
    }

    #[inline(never)]
    fn settle(
        &mut self,
        _: usize,
        lock: LockRef<'_, Arc<PreparedBlock>>,
        decision: Decision,
    ) -> Option<VoteNote> {
        if lock.index.is_multiple_of(Ledger::LOOK_AHEAD) {
            self.ledger.prefetch_locks(lock.record, lock.index);
        }
        let lock = lock.record.lock(lock.index);
        let note = if let Decision::Commit(note) = decision { Some(note) } else { None };
        self.ledger.settle(lock, note.and_then(VoteNote::stamp), self.events);
        *self.commits += u64::from(note.is_some());
        note
    }
}

impl VoteNote {
    /// The note on the NO vote of a dry run that means that the shard has no objection (L7).
    pub(crate) const NO_OBJECTION: VoteNote = VoteNote::EARLIEST;

    /// Appends a block of outcomes for transactions with notes. `commits` has the note of each
    /// commit, and `None` for each abort.
    pub(crate) fn put_outcome(out: &mut Vec<u8>, range: TxnRange, commits: &[Option<VoteNote>]) {
        let stamps: Vec<Option<Stamp>> = commits.iter().map(|note| note.and_then(VoteNote::stamp)).collect();
        put_stamped_outcome(out, range, &stamps);
    }

    pub fn stamp(self) -> Option<Stamp> {
        if let VoteNote::Time { nanos, shard } = self { Some(Stamp::new(nanos, shard)) } else { None }
    }

    /// Returns the refusal that this note records, if this release knows its cause.
    pub fn decline(self) -> Option<Decline> {
        let VoteNote::Cause { code, detail, .. } = self else { return None };
        Some(Decline { cause: Cause::from_code(code)?, mention: Mention(detail) })
    }

    fn refused(Decline { cause, mention }: Decline) -> VoteNote {
        VoteNote::Cause { code: cause as u8, detail: mention.0, word: IS_FINAL }
    }

    /// Returns the refusal, if the key records it as final (L15).
    pub(crate) fn final_decline(self) -> Option<Decline> {
        self.decline().filter(|_| matches!(self, VoteNote::Cause { word: IS_FINAL, .. }))
    }

    /// Returns the field in which the request differs from its original (L16).
    pub(crate) fn difference(self) -> Option<Difference> {
        let VoteNote::Cause { detail, word: nanos, .. } = self else { return None };
        let field = Field::from_code((detail >> FIELD_SHIFT) as u8)?;
        Some(Difference { field, original: Stamp::new(nanos, ShardId(detail & !(u16::MAX << FIELD_SHIFT))) })
    }
}

/// The `word` of a note whose refusal is final.
const IS_FINAL: u64 = 1;
/// The `detail` of a difference has the original's shard below this bit, and the field from it on.
/// That is beyond every mention, so a coordinator of wire version 19 blames the key's owner.
const FIELD_SHIFT: u32 = 12;

impl From<Difference> for VoteNote {
    fn from(Difference { field, original }: Difference) -> VoteNote {
        let detail = (field as u16) << FIELD_SHIFT | original.shard().0;
        VoteNote::Cause { code: Cause::KeyReused as u8, detail, word: original.nanos() }
    }
}

impl From<Stamp> for VoteNote {
    #[inline]
    fn from(stamp: Stamp) -> VoteNote {
        VoteNote::Time { nanos: stamp.nanos(), shard: stamp.shard() }
    }
}

impl From<Decline> for VoteNote {
    fn from(Decline { cause, mention }: Decline) -> VoteNote {
        VoteNote::Cause { code: cause as u8, detail: mention.0, word: 0 }
    }
}
