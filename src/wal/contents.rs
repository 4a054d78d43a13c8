//! A summary of the log in memory: the promise, the decided slot, and the position of each slot's
//! value.
//!
//! The writer and recovery update the summary through the same functions, so the recovered state
//! equals the written one. Only recovery encounters damaged records (W2). For each affected slot it
//! stores the position of the damage, with a flag. The log from that position on is retained until
//! the server has a new vote for the slot.
//!
//! A *jump* is the point at which the server skipped slots by continuing from a snapshot that
//! another server sent.

use std::collections::VecDeque;

use super::format::{Position, RecordKind};
use super::sync_point::Jump;
use crate::base::types::{Ballot, Slot};

/// The maximum distance by which the slot of a value may exceed all earlier slots. This only limits
/// memory: by P2, the protocol leaves no gaps.
const MAX_GAP: u64 = 1 << 16;
/// The maximum number of slots whose votes are unknown because of damage. Each takes memory, and
/// servers exchange them like votes.
const MAX_UNKNOWN_VOTES: u64 = 1 << 22;
/// Flag in a packed position: the record's header is intact and identifies the vote, but the value
/// is lost. Offsets are multiples of 8, so the lowest bits are free for flags.
const VALUE_LOST: u64 = 1;
/// Flag in a packed position: a lost record may have stored a vote for this slot.
const VOTE_UNKNOWN: u64 = 2;

/// The reason why a log cannot be summarized.
#[derive(Debug, thiserror::Error)]
pub(super) enum LogContentsError {
    #[error("{kind} record of slot {slot} is out of place, because the log holds slots 1 to {present}")]
    Record { kind: RecordKind, slot: Slot, present: Slot },
    #[error("too much is lost to repair the log: the server may have voted for any of {0} slots")]
    TooManyUnknownVotes(u64),
}

#[derive(Default, Debug)]
pub(super) struct LogContents {
    pub promised: Ballot,
    /// Every slot up to this one is decided, and its value is available. Never above
    /// `values_present_to`.
    pub decided: Slot,
    /// Every slot up to this one is decided, but its value may be missing here (W2).
    pub known_decided: Slot,
    /// The committed transactions up to this slot are listed in the log, or covered by a snapshot.
    pub commits_listed_to: Slot,
    /// Every slot up to this one has a value in the log.
    pub values_present_to: Slot,
    /// A snapshot replaces the log up to this slot, so records of these slots do not matter.
    base: Slot,
    /// The packed position of the latest value on disk for each slot, from slot `base` + 1 on.
    index: VecDeque<u64>,
    /// The slots and packed positions of the values in the group that is being written. These
    /// values cannot be read yet.
    staged: Vec<(Slot, u64)>,
    /// The highest slot in `staged`.
    staged_top: Slot,
    /// Whether records were lost, which may include lists of committed transactions.
    lossy: bool,
    /// The slot from which recovery starts.
    start_slot: Slot,
    /// The slot of the jump; see [`Jump::slot`]. It is 0 if the log continues from a snapshot that
    /// is at least as new.
    jump_slot: Slot,
    /// See [`Jump::lost_at_group`].
    lost_at_group: u64,
    /// Whether recovery has read the log beyond the jump, which means that the jump's snapshot is
    /// missing.
    crossed: bool,
    /// The slot of the last snapshot that another server sent, whether or not the snapshot still
    /// exists.
    received_slot: Slot,
    /// The highest slot that the server had reached at this point of the log. Its next vote is for
    /// the following slot or a lower one. This slot advances by one with each vote for a new slot,
    /// and to each slot that becomes known as decided. It does not go back if a later record
    /// concerns a lower slot.
    pub high_water: Slot,
}

impl LogContents {
    /// Creates the summary of a log that continues after the snapshot of `slot`. `high_water` is
    /// the value of [`LogContents::high_water`] at that point of the log.
    pub(crate) fn after_snapshot(slot: Slot, high_water: Slot) -> LogContents {
        LogContents {
            decided: slot,
            known_decided: slot,
            commits_listed_to: slot,
            values_present_to: slot,
            base: slot,
            start_slot: slot,
            high_water,
            ..LogContents::default()
        }
    }

    /// Adds a jump to a snapshot that another server sent. Returns `None` if the jump is too far to
    /// track the slots in between.
    pub(crate) fn with_jump(self, jump: Jump) -> Option<LogContents> {
        let Jump { slot: received_slot, lost_at_group } = jump;
        let jump_slot = if received_slot > self.base { received_slot } else { Slot::ZERO };
        (jump_slot.0 <= self.base.0 + MAX_UNKNOWN_VOTES).then_some(LogContents {
            jump_slot,
            lost_at_group,
            received_slot,
            ..self
        })
    }

    /// Records that the log has been read up to the end of `group`.
    pub(crate) fn note_group_end(&mut self, group: u64) {
        if self.lost_at_group > 0 && group >= self.lost_at_group && self.jump_slot > self.known_decided {
            self.cross_jump();
        }
    }

    /// W2: handles the loss of the snapshot from which the server had continued at `jump_slot`. The
    /// log's earlier values for the slots up to the jump may not be the decided ones.
    fn cross_jump(&mut self) {
        self.publish_staged();
        let jump_slot = std::mem::take(&mut self.jump_slot);
        let before = (jump_slot.0 - self.base.0) as usize;
        for packed in self.index.iter_mut().take(before) {
            *packed = 0;
        }
        self.known_decided = self.known_decided.max(jump_slot);
        self.values_present_to = self.start_slot;
        self.decided = self.start_slot;
        self.lossy = true;
        self.crossed = true;
    }

    /// Finishes reading the log. Returns whether a snapshot from another server is missing.
    pub(crate) fn finish(&mut self) -> bool {
        if self.jump_slot > self.known_decided {
            self.cross_jump();
        }
        self.jump_slot = Slot::ZERO;
        self.publish_staged();
        // The last record may have closed a gap.
        self.decided = self.decided.max(self.known_decided.min(self.values_present_to));
        self.crossed
    }

    /// Records that a snapshot from another server replaces everything up to `slot`.
    pub(crate) fn jump(&mut self, slot: Slot) {
        self.forget(slot);
        self.high_water = self.high_water.max(slot);
        self.base = self.base.max(slot);
        self.values_present_to = self.values_present_to.max(slot);
        self.decided = self.decided.max(slot);
        self.known_decided = self.known_decided.max(slot);
        self.commits_listed_to = self.commits_listed_to.max(slot);
        self.extend();
    }

    /// Forgets the positions of the values up to `slot`, which will not be read again.
    pub(crate) fn forget(&mut self, slot: Slot) {
        let gone = slot.0.saturating_sub(self.base.0).min(self.index.len() as u64);
        self.index.drain(..gone as usize);
        self.base = Slot(self.base.0 + gone);
    }

    /// Returns the earliest position in the log of a value, intact or lost, that belongs to a slot
    /// above `slot`.
    pub(crate) fn lowest_above(&self, slot: Slot) -> Option<Position> {
        let from = slot.0.saturating_sub(self.base.0) as usize;
        self.index
            .iter()
            .skip(from)
            .filter_map(|packed| Position::unpack(packed & !(VALUE_LOST | VOTE_UNKNOWN)))
            .min()
    }

    /// Adds a record at position `at`. Fails if a correct log cannot contain such a record.
    pub(crate) fn note(
        &mut self,
        kind: RecordKind,
        slot: Slot,
        ballot: Ballot,
        at: Position,
    ) -> Result<(), LogContentsError> {
        self.check_slot(kind, slot)?;
        if kind.has_value() {
            self.high_water = self.high_water.max(slot);
        }
        match kind {
            RecordKind::Promise => self.raise_promise(ballot),
            RecordKind::Accept | RecordKind::Learn => {
                if kind == RecordKind::Accept {
                    self.raise_promise(ballot);
                }
                if slot <= self.base {
                    return Ok(());
                }
                self.staged.push((slot, at.pack()));
                self.staged_top = self.staged_top.max(slot);
                if slot == self.values_present_to.next() {
                    self.values_present_to = slot;
                }
                if kind == RecordKind::Learn && slot == self.decided.next() {
                    self.known_decided = self.known_decided.max(slot);
                    self.decided = slot;
                }
            }
            RecordKind::Decided => self.raise_decided(slot),
            RecordKind::History => {
                self.raise_decided(slot);
                if ballot.round <= self.commits_listed_to.0 + 1 || self.lossy {
                    self.commits_listed_to = self.commits_listed_to.max(slot);
                }
            }
            RecordKind::Vouch => self.vouch(slot),
            RecordKind::End => {}
        }
        Ok(())
    }

    /// Returns the highest slot of any record.
    fn top(&self) -> Slot {
        self.known_decided
            .max(self.values_present_to)
            .max(self.last())
            .max(self.staged_top)
            .max(self.jump_slot)
    }

    /// Returns the highest slot that the server had reached, even if its vote is not in this part
    /// of the log. After a loss, a server votes again for earlier slots, and these votes appear
    /// later in the log. Recovery does not read the log before its snapshot, so a record may
    /// concern a slot whose votes it has not read yet.
    fn reached(&self) -> Slot {
        self.top().max(self.high_water.min(Slot(self.base.0 + MAX_UNKNOWN_VOTES)))
    }

    /// Checks that a record of `kind` can concern `slot` at this point of the log.
    fn check_slot(&self, kind: RecordKind, slot: Slot) -> Result<(), LogContentsError> {
        let fits = match kind {
            RecordKind::Accept | RecordKind::Learn => (1..=self.reached().0 + MAX_GAP).contains(&slot.0),
            RecordKind::Decided | RecordKind::History => slot <= self.reached(),
            RecordKind::Promise | RecordKind::Vouch | RecordKind::End => true,
        };
        if fits {
            Ok(())
        } else {
            Err(LogContentsError::Record { kind, slot, present: self.values_present_to })
        }
    }

    /// W2: adds a record of which only the header is intact. Fails if a correct log cannot contain
    /// such a record.
    pub(crate) fn note_lost_value(
        &mut self,
        kind: RecordKind,
        slot: Slot,
        ballot: Ballot,
        at: Position,
    ) -> Result<(), LogContentsError> {
        self.publish_staged();
        self.lossy = true;
        if !kind.has_value() {
            return Ok(());
        }
        if kind == RecordKind::Accept {
            self.raise_promise(ballot);
        }
        self.check_slot(kind, slot)?;
        self.high_water = self.high_water.max(slot);
        if slot <= self.base {
            return Ok(());
        }
        // An earlier vote need not equal the decided value.
        let is_undecided = slot > self.known_decided;
        if kind == RecordKind::Learn && slot == self.known_decided.next() {
            self.known_decided = slot;
        }
        if is_undecided || self.position(slot).is_none() {
            self.put(slot, at.pack() | VALUE_LOST);
            self.values_present_to = self.values_present_to.min(Slot(slot.0 - 1));
        }
        Ok(())
    }

    /// W2: records the loss of at most `records` records at position `at`. Each of them may have
    /// been a vote for any slot that was undecided at the time. A server votes in order, so it
    /// reached at most as many new slots as there were records. Fails if the votes of too many
    /// slots are unknown.
    pub(crate) fn note_lost_records(&mut self, records: u64, at: Position) -> Result<(), LogContentsError> {
        self.publish_staged();
        self.lossy = true;
        // A snapshot from another server advances this server without a record, so its slot is
        // included. The slot of the server's own snapshot, from which this log is read, is not,
        // because the server took that snapshot only later. If it were included, old damage would
        // make new votes unknown at every start.
        let to = Slot(self.high_water.max(self.received_slot).0 + records);
        self.high_water = to;
        self.check_unknown_votes(to.0.saturating_sub(self.known_decided.0))?;
        self.mark_votes_unknown(self.known_decided.next(), to, at);
        self.values_present_to = self.values_present_to.min(self.known_decided);
        Ok(())
    }

    fn check_unknown_votes(&self, slots: u64) -> Result<(), LogContentsError> {
        if slots > MAX_UNKNOWN_VOTES { Err(LogContentsError::TooManyUnknownVotes(slots)) } else { Ok(()) }
    }

    /// Marks the votes for the slots `from..=to` as unknown because of the damage at `at`.
    fn mark_votes_unknown(&mut self, from: Slot, to: Slot, at: Position) {
        for slot in (from.0.max(self.base.0 + 1)..=to.0).map(Slot) {
            self.put(slot, at.pack() | VOTE_UNKNOWN);
        }
    }

    /// W2: records that earlier votes for slots above `slot` do not matter. The values before the
    /// first lost or unknown vote are retained (P2).
    fn vouch(&mut self, slot: Slot) {
        self.publish_staged();
        let above = (slot.0.saturating_sub(self.base.0) as usize).min(self.index.len());
        let is_intact = |packed: &&u64| **packed != 0 && **packed & (VALUE_LOST | VOTE_UNKNOWN) == 0;
        let kept = self.index.iter().skip(above).take_while(is_intact).count();
        self.index.truncate(above + kept);
        self.values_present_to = self.values_present_to.min(self.last());
    }

    pub(crate) fn raise_promise(&mut self, ballot: Ballot) {
        self.promised = self.promised.max(ballot);
    }

    /// Raises the decided slot, but only as far as the log has the values.
    pub(crate) fn raise_decided(&mut self, slot: Slot) {
        self.high_water = self.high_water.max(slot);
        if self.jump_slot > self.known_decided && slot >= self.jump_slot {
            self.cross_jump();
        }
        self.known_decided = self.known_decided.max(slot.min(self.top()));
        self.decided = self.decided.max(self.known_decided.min(self.values_present_to));
    }

    /// Records that the current group is on disk, which makes its values readable.
    pub(crate) fn publish_staged(&mut self) {
        let mut staged = std::mem::take(&mut self.staged);
        for (slot, packed) in staged.drain(..) {
            self.put(slot, packed);
        }
        self.staged = staged;
        self.staged_top = Slot::ZERO;
        self.extend();
    }

    fn put(&mut self, slot: Slot, packed: u64) {
        let Some(offset) = slot.0.checked_sub(self.base.0 + 1) else { return };
        let offset = offset as usize;
        if self.index.len() <= offset {
            self.index.resize(offset + 1, 0);
        }
        self.index[offset] = packed;
    }

    /// Advances `values_present_to` over all following slots that have a value.
    fn extend(&mut self) {
        while self.position(self.values_present_to.next()).is_some() {
            self.values_present_to = self.values_present_to.next();
        }
    }

    fn packed(&self, slot: Slot) -> u64 {
        let offset = slot.0.checked_sub(self.base.0 + 1).and_then(|offset| usize::try_from(offset).ok());
        offset.and_then(|offset| self.index.get(offset)).copied().unwrap_or(0)
    }

    /// Returns the position of a slot's latest value on disk.
    pub(crate) fn position(&self, slot: Slot) -> Option<Position> {
        let packed = self.packed(slot);
        if packed & (VALUE_LOST | VOTE_UNKNOWN) == 0 { Position::unpack(packed) } else { None }
    }

    /// W2: returns the position of the latest vote for a slot if its header is intact and its value
    /// is lost.
    pub(crate) fn position_of_lost_value(&self, slot: Slot) -> Option<Position> {
        let packed = self.packed(slot);
        if packed & VALUE_LOST != 0 { Position::unpack(packed & !VALUE_LOST) } else { None }
    }

    /// W2: whether the server may have cast a vote for `slot` of which nothing is left.
    pub(crate) fn is_vote_unknown(&self, slot: Slot) -> bool {
        self.packed(slot) & VOTE_UNKNOWN != 0
    }

    /// W2: returns the ranges of decided slots whose values are lost, each as its first and last
    /// slot.
    pub(crate) fn gaps(&self) -> Vec<(Slot, Slot)> {
        let mut gaps: Vec<(Slot, Slot)> = Vec::new();
        let missing = |slot: &Slot| self.position(*slot).is_none();
        for slot in (self.decided.0 + 1..=self.known_decided.0).map(Slot).filter(missing) {
            match gaps.last_mut().filter(|(_, last)| last.next() == slot) {
                Some((_, last)) => *last = slot,
                None => gaps.push((slot, slot)),
            }
        }
        gaps
    }

    /// Returns the highest slot with a value on disk or with a vote that damage may have destroyed,
    /// or else the snapshot's slot.
    pub(crate) fn last(&self) -> Slot {
        Slot(self.base.0 + self.index.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::NodeId;

    /// The index is as long as the highest slot, so a record with an impossible slot must be
    /// refused.
    #[test]
    fn a_value_far_above_the_log_is_refused() {
        let at = Position::start_of(1);
        for present in [0, 1, 2] {
            let mut contents = LogContents::default();
            let mut note = |kind, slot| contents.note(kind, Slot(slot), Ballot::ZERO, at).is_ok();
            for slot in 1..=present {
                assert!(note(RecordKind::Accept, slot));
            }
            assert!(!note(RecordKind::Accept, 0) && !note(RecordKind::Learn, 0));
            assert!(
                !note(RecordKind::Accept, present + MAX_GAP + 1) && !note(RecordKind::Decided, present + 1)
            );
            assert!(note(RecordKind::Learn, present + MAX_GAP) && note(RecordKind::Decided, present));
        }
    }

    /// A new leader proposes old slots again, so the last record before the damage may concern a
    /// low slot. The next vote after it can still be for a slot above all others.
    #[test]
    fn lost_votes_may_be_above_the_highest_slot() {
        let at = Position::start_of(1);
        let mut contents = LogContents::default();
        for slot in (1..=10).chain([4]) {
            contents.note(RecordKind::Accept, Slot(slot), Ballot::ZERO, at).expect("in order");
        }
        contents.note_lost_records(2, at).expect("not too much");
        assert_eq!((contents.last(), contents.is_vote_unknown(Slot(12))), (Slot(12), true));
        // A slot that becomes known as decided advances the server, too.
        let mut contents = LogContents::default();
        contents.note_lost_value(RecordKind::Learn, Slot(1), Ballot::ZERO, at).expect("in order");
        contents.note(RecordKind::Accept, Slot(2), Ballot::ZERO, at).expect("in order");
        contents.note_lost_value(RecordKind::Accept, Slot(3), Ballot::ZERO, at).expect("in order");
        contents.publish_staged();
        contents.raise_decided(Slot(3));
        contents.note_lost_records(1, at).expect("not too much");
        assert_eq!((contents.known_decided, contents.last()), (Slot(3), Slot(4)));
    }

    /// W2: a lost record may have replaced the vote for any slot that was undecided.
    #[test]
    fn undecided_votes_in_front_of_a_lost_record_are_in_doubt() {
        let at = Position::start_of(1);
        let mut contents = LogContents::default();
        for slot in 1..=3 {
            contents.note(RecordKind::Accept, Slot(slot), Ballot::ZERO, at).expect("in order");
        }
        contents.raise_decided(Slot(1));
        contents.note_lost_records(1, at).expect("not too much");
        assert_eq!([1, 2, 3].map(|slot| contents.is_vote_unknown(Slot(slot))), [false, true, true]);
        contents.raise_decided(Slot(3));
        assert_eq!(contents.gaps(), [(Slot(2), Slot(3))], "P2: an old vote is not the decided value");
    }

    /// W2: the server has voted again up to slot 2, and recorded that older votes above it do not
    /// matter. Damage that later takes the vote for slot 2 still does.
    #[test]
    fn a_vouch_ends_only_the_doubts_above_its_slot() {
        let at = Position::start_of(1);
        let mut contents = LogContents::default();
        contents.note(RecordKind::Accept, Slot(1), Ballot::ZERO, at).expect("in order");
        contents.raise_decided(Slot(1));
        contents.note_lost_records(2, at).expect("not too much");

        contents.note(RecordKind::Vouch, Slot(2), Ballot::ZERO, at).expect("in order");
        assert_eq!([2, 3].map(|slot| contents.is_vote_unknown(Slot(slot))), [true, false]);
    }

    /// Slot 2 is missing from the group. Each later vote is still close to the one before it.
    #[test]
    fn a_large_group_with_a_hole_is_accepted() {
        let at = Position::start_of(1);
        let last = MAX_GAP + 3;
        let mut contents = LogContents::default();
        for slot in [1].into_iter().chain(3..=last) {
            contents.note(RecordKind::Accept, Slot(slot), Ballot::ZERO, at).expect("in order");
        }

        contents.note(RecordKind::Decided, Slot(last), Ballot::ZERO, at).expect("it has that vote");
        assert_eq!((contents.decided, contents.known_decided), (Slot(1), Slot(last)));
    }

    /// The server's own snapshot is newer than the damage, so the damage does not make the votes
    /// for later slots unknown.
    #[test]
    fn a_loss_before_a_snapshot_does_not_affect_later_slots() {
        let at = Position::start_of(1);
        let mut contents = LogContents::after_snapshot(Slot(52), Slot(11));
        contents.note_lost_records(11, at).expect("not too much");
        assert_eq!((contents.last(), contents.is_vote_unknown(Slot(53))), (Slot(52), false));
        contents.note_lost_records(40, at).expect("not too much");
        assert!(
            contents.is_vote_unknown(Slot(53))
                && contents.is_vote_unknown(Slot(62))
                && !contents.is_vote_unknown(Slot(63))
        );
        // It is unknown when a snapshot from another server arrived.
        let mut contents = LogContents::after_snapshot(Slot(52), Slot(11));
        contents.received_slot = Slot(52);
        contents.note_lost_records(11, at).expect("not too much");
        assert!(contents.is_vote_unknown(Slot(63)));
    }

    /// The server had lost its snapshot, voted again for the slots after it, and took the snapshot
    /// again. Recovery starts between the first and the second votes, where the log has the
    /// outcomes of the first ones.
    #[test]
    fn records_about_slots_whose_votes_come_later_are_accepted() {
        let at = Position::start_of(1);
        let mut contents = LogContents::after_snapshot(Slot(32), Slot(57));
        contents.note(RecordKind::History, Slot(36), Ballot::new(33, NodeId(0)), at).expect("it stood there");
        contents.note(RecordKind::Decided, Slot(57), Ballot::ZERO, at).expect("it stood there");
        assert!(
            contents.note(RecordKind::Decided, Slot(58), Ballot::ZERO, at).is_err(),
            "it never came so far"
        );
        assert_eq!(
            (contents.commits_listed_to, contents.known_decided, contents.decided),
            (Slot(36), Slot(32), Slot(32))
        );
        for slot in 33..=57 {
            contents.note(RecordKind::Accept, Slot(slot), Ballot::ZERO, at).expect("in order");
        }
        contents.publish_staged();
        contents.raise_decided(Slot(57));
        assert_eq!((contents.decided, contents.gaps()), (Slot(57), vec![]));
    }

    /// A server voted for one value and learned that another was decided. If damage destroys the
    /// second record, the first must not count as the decided value.
    #[test]
    fn a_vote_does_not_stand_for_a_decided_value_that_is_lost() {
        let at = Position::start_of(1);
        let later = Position { segment: 1, offset: 8000 };
        let mut contents = LogContents::default();
        contents.note(RecordKind::Accept, Slot(1), Ballot::ZERO, at).expect("in order");
        contents.note_lost_value(RecordKind::Learn, Slot(1), Ballot::ZERO, later).expect("in order");
        assert_eq!(
            (contents.decided, contents.known_decided, contents.position(Slot(1))),
            (Slot(0), Slot(1), None)
        );
        assert_eq!(contents.gaps(), [(Slot(1), Slot(1))]);
        // Damage to a duplicate record loses nothing if the value is known and intact.
        contents.note(RecordKind::Learn, Slot(1), Ballot::ZERO, at).expect("in order");
        contents.note_lost_value(RecordKind::Accept, Slot(1), Ballot::ZERO, later).expect("in order");
        contents.publish_staged();
        assert_eq!((contents.known_decided, contents.position(Slot(1))), (Slot(1), Some(at)));
    }
}
