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

use super::format::{Kind, Position};
use super::sync_point::Jump;
use crate::base::types::{Ballot, Slot};

/// The maximum distance by which the slot of a value may exceed all earlier slots. This only limits
/// memory: by P2, the protocol leaves no gaps.
const MAX_GAP: u64 = 1 << 16;
/// The maximum number of slots whose votes are unknown because of damage. Each takes memory, and
/// servers exchange them like votes.
const MAX_DOUBTS: u64 = 1 << 22;
/// Flag in a packed position: the record's header is intact and identifies the vote, but the value
/// is lost. Offsets are multiples of 8, so the lowest bits are free for flags.
const BODILESS: u64 = 1;
/// Flag in a packed position: a lost record may have held a vote for this slot.
const HIDDEN: u64 = 2;

/// The reason why a log cannot be summarized.
#[derive(Debug, thiserror::Error)]
pub(super) enum Impossible {
    #[error("{kind} record of slot {slot} while the log holds 1 to {present}")]
    Record { kind: Kind, slot: Slot, present: Slot },
    #[error("too much is lost: it may have voted for any of {0} slots")]
    Doubts(u64),
}

#[derive(Default, Debug)]
pub(super) struct Contents {
    pub promised: Ballot,
    /// Every slot up to this one is decided, and its value is available. Never above
    /// `values_present_to`.
    pub decided: Slot,
    /// Every slot up to this one is decided, but its value may be missing here (W2).
    pub known: Slot,
    /// The committed transactions up to this slot are listed in the log, or covered by a snapshot.
    pub noted: Slot,
    /// Every slot up to this one has a value in the log.
    pub present: Slot,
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
    origin: Slot,
    /// The slot of the jump; see [`Jump::slot`]. It is 0 if the log continues from a snapshot that
    /// is at least as new.
    jumped: Slot,
    /// See [`Jump::lost_at_group`].
    missed: u64,
    /// Whether recovery has read the log beyond the jump, which means that the jump's snapshot is
    /// missing.
    crossed: bool,
    /// The slot of the last snapshot that another server sent, whether or not the snapshot still
    /// exists.
    foreign: Slot,
    /// The highest slot that the server had reached at this point of the log. Its next vote is for
    /// the following slot or a lower one. This slot advances by one with each vote for a new slot,
    /// and to each slot that becomes known as decided. It does not go back if a later record
    /// concerns a lower slot.
    pub stood: Slot,
}

impl Contents {
    /// Creates the summary of a log that continues after the snapshot of `slot`. `high_water` is
    /// the value of [`LogContents::high_water`] at that point of the log.
    pub(crate) fn behind(slot: Slot, stood: Slot) -> Contents {
        Contents {
            decided: slot,
            known: slot,
            noted: slot,
            present: slot,
            base: slot,
            origin: slot,
            stood,
            ..Contents::default()
        }
    }

    /// Adds a jump to a snapshot that another server sent. Returns `None` if the jump is too far to
    /// track the slots in between.
    pub(crate) fn with_jump(self, jump: Jump) -> Option<Contents> {
        let Jump { slot: foreign, missed } = jump;
        let jumped = if foreign > self.base { foreign } else { Slot::ZERO };
        (jumped.0 <= self.base.0 + MAX_DOUBTS).then_some(Contents { jumped, missed, foreign, ..self })
    }

    /// Records that the log has been read up to the end of `group`.
    pub(crate) fn reach(&mut self, group: u64) {
        if self.missed > 0 && group >= self.missed && self.jumped > self.known {
            self.cross_jump();
        }
    }

    /// W2: handles the loss of the snapshot from which the server had continued at `jump_slot`. The
    /// log's earlier values for the slots up to the jump may not be the decided ones.
    fn cross_jump(&mut self) {
        self.settle();
        let jumped = std::mem::take(&mut self.jumped);
        let before = (jumped.0 - self.base.0) as usize;
        for packed in self.index.iter_mut().take(before) {
            *packed = 0;
        }
        self.known = self.known.max(jumped);
        self.present = self.origin;
        self.decided = self.origin;
        self.lossy = true;
        self.crossed = true;
    }

    /// Finishes reading the log. Returns whether a snapshot from another server is missing.
    pub(crate) fn finish(&mut self) -> bool {
        if self.jumped > self.known {
            self.cross_jump();
        }
        self.jumped = Slot::ZERO;
        self.settle();
        // The last record may have closed a gap.
        self.decided = self.decided.max(self.known.min(self.present));
        self.crossed
    }

    /// Records that a snapshot from another server replaces everything up to `slot`.
    pub(crate) fn jump(&mut self, slot: Slot) {
        self.forget(slot);
        self.stood = self.stood.max(slot);
        self.base = self.base.max(slot);
        self.present = self.present.max(slot);
        self.decided = self.decided.max(slot);
        self.known = self.known.max(slot);
        self.noted = self.noted.max(slot);
        self.extend();
    }

    /// Forgets the positions of the values up to `slot`, which will not be read again.
    pub(crate) fn forget(&mut self, slot: Slot) {
        let gone = slot.0.saturating_sub(self.base.0).min(self.index.len() as u64);
        self.index.drain(..gone as usize);
        self.base = Slot(self.base.0 + gone);
    }

    /// Returns the position of the first value, intact or lost, that belongs to a slot above
    /// `slot`.
    pub(crate) fn lowest_above(&self, slot: Slot) -> Option<Position> {
        let from = slot.0.saturating_sub(self.base.0) as usize;
        self.index
            .iter()
            .skip(from)
            .filter_map(|packed| Position::unpack(packed & !(BODILESS | HIDDEN)))
            .min()
    }

    /// Adds a record at position `at`. Fails if a correct log cannot contain such a record.
    pub(crate) fn note(
        &mut self,
        kind: Kind,
        slot: Slot,
        ballot: Ballot,
        at: Position,
    ) -> Result<(), Impossible> {
        self.check_slot(kind, slot)?;
        if kind.has_value() {
            self.stood = self.stood.max(slot);
        }
        match kind {
            Kind::Promise => self.raise_promise(ballot),
            Kind::Accept | Kind::Learn => {
                if kind == Kind::Accept {
                    self.raise_promise(ballot);
                }
                if slot <= self.base {
                    return Ok(());
                }
                self.staged.push((slot, at.pack()));
                self.staged_top = self.staged_top.max(slot);
                if slot == self.present.next() {
                    self.present = slot;
                }
                if kind == Kind::Learn && slot == self.decided.next() {
                    self.known = self.known.max(slot);
                    self.decided = slot;
                }
            }
            Kind::Decided => self.raise_decided(slot),
            Kind::History => {
                self.raise_decided(slot);
                if ballot.round <= self.noted.0 + 1 || self.lossy {
                    self.noted = self.noted.max(slot);
                }
            }
            Kind::Vouch => self.vouch(slot),
            Kind::End => {}
        }
        Ok(())
    }

    /// Returns the highest slot of any record.
    fn top(&self) -> Slot {
        self.known.max(self.present).max(self.last()).max(self.staged_top).max(self.jumped)
    }

    /// Returns the highest slot that the server had reached, even if its vote is not in this part
    /// of the log. After a loss, a server votes again for earlier slots, and these votes appear
    /// later in the log. Recovery does not read the log before its snapshot, so a record may
    /// concern a slot whose votes it has not read yet.
    fn reached(&self) -> Slot {
        self.top().max(self.stood.min(Slot(self.base.0 + MAX_DOUBTS)))
    }

    /// Checks that a record of `kind` can concern `slot` at this point of the log.
    fn check_slot(&self, kind: Kind, slot: Slot) -> Result<(), Impossible> {
        let fits = match kind {
            Kind::Accept | Kind::Learn => (1..=self.reached().0 + MAX_GAP).contains(&slot.0),
            Kind::Decided | Kind::History => slot <= self.reached(),
            Kind::Promise | Kind::Vouch | Kind::End => true,
        };
        if fits { Ok(()) } else { Err(Impossible::Record { kind, slot, present: self.present }) }
    }

    /// W2: adds a record of which only the header is intact. Fails if a correct log cannot contain
    /// such a record.
    pub(crate) fn note_bodiless(
        &mut self,
        kind: Kind,
        slot: Slot,
        ballot: Ballot,
        at: Position,
    ) -> Result<(), Impossible> {
        self.settle();
        self.lossy = true;
        if !kind.has_value() {
            return Ok(());
        }
        if kind == Kind::Accept {
            self.raise_promise(ballot);
        }
        self.check_slot(kind, slot)?;
        self.stood = self.stood.max(slot);
        if slot <= self.base {
            return Ok(());
        }
        // An earlier vote need not equal the decided value.
        let open = slot > self.known;
        if kind == Kind::Learn && slot == self.known.next() {
            self.known = slot;
        }
        if open || self.position(slot).is_none() {
            self.put(slot, at.pack() | BODILESS);
            self.present = self.present.min(Slot(slot.0 - 1));
        }
        Ok(())
    }

    /// W2: records the loss of at most `records` records at position `at`. Each of them may have
    /// been a vote for any slot that was undecided at the time. A server votes in order, so it
    /// reached at most as many new slots as there were records. Fails if the votes of too many
    /// slots are unknown.
    pub(crate) fn lose(&mut self, records: u64, at: Position) -> Result<(), Impossible> {
        self.settle();
        self.lossy = true;
        // A snapshot from another server advances this server without a record, so its slot is
        // included. The slot of the server's own snapshot, from which this log is read, is not,
        // because the server took that snapshot only later. If it were included, old damage would
        // make new votes unknown at every start.
        let to = Slot(self.stood.max(self.foreign).0 + records);
        self.stood = to;
        self.check_doubts(to.0.saturating_sub(self.known.0))?;
        self.hide(self.known.next(), to, at);
        self.present = self.present.min(self.known);
        Ok(())
    }

    fn check_doubts(&self, slots: u64) -> Result<(), Impossible> {
        if slots > MAX_DOUBTS { Err(Impossible::Doubts(slots)) } else { Ok(()) }
    }

    /// Marks the votes for the slots `from..=to` as unknown because of the damage at `at`.
    fn hide(&mut self, from: Slot, to: Slot, at: Position) {
        for slot in (from.0.max(self.base.0 + 1)..=to.0).map(Slot) {
            self.put(slot, at.pack() | HIDDEN);
        }
    }

    /// W2: records that earlier votes for slots above `slot` do not matter. The values before the
    /// first lost or unknown vote are retained (P2).
    fn vouch(&mut self, slot: Slot) {
        self.settle();
        let above = (slot.0.saturating_sub(self.base.0) as usize).min(self.index.len());
        let whole = |packed: &&u64| **packed != 0 && **packed & (BODILESS | HIDDEN) == 0;
        let kept = self.index.iter().skip(above).take_while(whole).count();
        self.index.truncate(above + kept);
        self.present = self.present.min(self.last());
    }

    pub(crate) fn raise_promise(&mut self, ballot: Ballot) {
        self.promised = self.promised.max(ballot);
    }

    /// Raises the decided slot, but only as far as the log has the values.
    pub(crate) fn raise_decided(&mut self, slot: Slot) {
        self.stood = self.stood.max(slot);
        if self.jumped > self.known && slot >= self.jumped {
            self.cross_jump();
        }
        self.known = self.known.max(slot.min(self.top()));
        self.decided = self.decided.max(self.known.min(self.present));
    }

    /// Records that the current group is on disk, which makes its values readable.
    pub(crate) fn settle(&mut self) {
        let mut staged = std::mem::take(&mut self.staged);
        for (slot, packed) in staged.drain(..) {
            self.put(slot, packed);
        }
        self.staged = staged;
        self.staged_top = Slot::ZERO;
        self.extend();
    }

    fn put(&mut self, slot: Slot, packed: u64) {
        let Some(place) = slot.0.checked_sub(self.base.0 + 1) else { return };
        let place = place as usize;
        if self.index.len() <= place {
            self.index.resize(place + 1, 0);
        }
        self.index[place] = packed;
    }

    /// Advances `values_present_to` over all following slots that have a value.
    fn extend(&mut self) {
        while self.position(self.present.next()).is_some() {
            self.present = self.present.next();
        }
    }

    fn packed(&self, slot: Slot) -> u64 {
        let place = slot.0.checked_sub(self.base.0 + 1).and_then(|place| usize::try_from(place).ok());
        place.and_then(|place| self.index.get(place)).copied().unwrap_or(0)
    }

    /// Returns the position of a slot's latest value on disk.
    pub(crate) fn position(&self, slot: Slot) -> Option<Position> {
        let packed = self.packed(slot);
        if packed & (BODILESS | HIDDEN) == 0 { Position::unpack(packed) } else { None }
    }

    /// W2: returns the position of the latest vote for a slot if its header is intact and its value
    /// is lost.
    pub(crate) fn bodiless(&self, slot: Slot) -> Option<Position> {
        let packed = self.packed(slot);
        if packed & BODILESS != 0 { Position::unpack(packed & !BODILESS) } else { None }
    }

    /// W2: whether the server may have cast a vote for `slot` of which nothing is left.
    pub(crate) fn is_hidden(&self, slot: Slot) -> bool {
        self.packed(slot) & HIDDEN != 0
    }

    /// W2: returns the ranges of decided slots whose values are lost, each as its first and last
    /// slot.
    pub(crate) fn gaps(&self) -> Vec<(Slot, Slot)> {
        let mut gaps: Vec<(Slot, Slot)> = Vec::new();
        let missing = |slot: &Slot| self.position(*slot).is_none();
        for slot in (self.decided.0 + 1..=self.known.0).map(Slot).filter(missing) {
            match gaps.last_mut().filter(|(_, last)| last.next() == slot) {
                Some((_, last)) => *last = slot,
                None => gaps.push((slot, slot)),
            }
        }
        gaps
    }

    /// Returns the highest slot with a value on disk, or the snapshot's slot.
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
            let mut contents = Contents::default();
            let mut note = |kind, slot| contents.note(kind, Slot(slot), Ballot::ZERO, at).is_ok();
            for slot in 1..=present {
                assert!(note(Kind::Accept, slot));
            }
            assert!(!note(Kind::Accept, 0) && !note(Kind::Learn, 0));
            assert!(!note(Kind::Accept, present + MAX_GAP + 1) && !note(Kind::Decided, present + 1));
            assert!(note(Kind::Learn, present + MAX_GAP) && note(Kind::Decided, present));
        }
    }

    /// A new leader proposes old slots again, so the last record before the damage may concern a
    /// low slot. The next vote after it can still be for a slot above all others.
    #[test]
    fn what_is_lost_may_lie_beyond_the_highest_slot() {
        let at = Position::start_of(1);
        let mut contents = Contents::default();
        for slot in (1..=10).chain([4]) {
            contents.note(Kind::Accept, Slot(slot), Ballot::ZERO, at).expect("in order");
        }
        contents.lose(2, at).expect("not too much");
        assert_eq!((contents.last(), contents.is_hidden(Slot(12))), (Slot(12), true));
        // A slot that becomes known as decided advances the server, too.
        let mut contents = Contents::default();
        contents.note_bodiless(Kind::Learn, Slot(1), Ballot::ZERO, at).expect("in order");
        contents.note(Kind::Accept, Slot(2), Ballot::ZERO, at).expect("in order");
        contents.note_bodiless(Kind::Accept, Slot(3), Ballot::ZERO, at).expect("in order");
        contents.settle();
        contents.raise_decided(Slot(3));
        contents.lose(1, at).expect("not too much");
        assert_eq!((contents.known, contents.last()), (Slot(3), Slot(4)));
    }

    /// W2: a lost record may have replaced the vote for any slot that was undecided.
    #[test]
    fn undecided_votes_in_front_of_a_lost_record_are_in_doubt() {
        let at = Position::start_of(1);
        let mut contents = Contents::default();
        for slot in 1..=3 {
            contents.note(Kind::Accept, Slot(slot), Ballot::ZERO, at).expect("in order");
        }
        contents.raise_decided(Slot(1));
        contents.lose(1, at).expect("not too much");
        assert_eq!([1, 2, 3].map(|slot| contents.is_hidden(Slot(slot))), [false, true, true]);
        contents.raise_decided(Slot(3));
        assert_eq!(contents.gaps(), [(Slot(2), Slot(3))], "P2: an old vote is not the decided value");
    }

    /// The server's own snapshot is newer than the damage, so the damage does not make the votes
    /// for later slots unknown.
    #[test]
    fn what_is_lost_in_front_of_a_snapshot_raises_no_doubts_behind_it() {
        let at = Position::start_of(1);
        let mut contents = Contents::behind(Slot(52), Slot(11));
        contents.lose(11, at).expect("not too much");
        assert_eq!((contents.last(), contents.is_hidden(Slot(53))), (Slot(52), false));
        contents.lose(40, at).expect("not too much");
        assert!(
            contents.is_hidden(Slot(53)) && contents.is_hidden(Slot(62)) && !contents.is_hidden(Slot(63))
        );
        // It is unknown when a snapshot from another server arrived.
        let mut contents = Contents::behind(Slot(52), Slot(11));
        contents.foreign = Slot(52);
        contents.lose(11, at).expect("not too much");
        assert!(contents.is_hidden(Slot(63)));
    }

    /// The server had lost its snapshot, voted again for the slots after it, and took the snapshot
    /// again. Recovery starts between the first and the second votes, where the log has the
    /// outcomes of the first ones.
    #[test]
    fn records_about_slots_whose_votes_stand_farther_on_are_taken_in() {
        let at = Position::start_of(1);
        let mut contents = Contents::behind(Slot(32), Slot(57));
        contents.note(Kind::History, Slot(36), Ballot::new(33, NodeId(0)), at).expect("it stood there");
        contents.note(Kind::Decided, Slot(57), Ballot::ZERO, at).expect("it stood there");
        assert!(contents.note(Kind::Decided, Slot(58), Ballot::ZERO, at).is_err(), "it never came so far");
        assert_eq!((contents.noted, contents.known, contents.decided), (Slot(36), Slot(32), Slot(32)));
        for slot in 33..=57 {
            contents.note(Kind::Accept, Slot(slot), Ballot::ZERO, at).expect("in order");
        }
        contents.settle();
        contents.raise_decided(Slot(57));
        assert_eq!((contents.decided, contents.gaps()), (Slot(57), vec![]));
    }

    /// A server voted for one value and learned that another was decided. If damage destroys the
    /// second record, the first must not count as the decided value.
    #[test]
    fn a_vote_does_not_stand_for_a_decided_value_that_is_lost() {
        let at = Position::start_of(1);
        let later = Position { segment: 1, offset: 8000 };
        let mut contents = Contents::default();
        contents.note(Kind::Accept, Slot(1), Ballot::ZERO, at).expect("in order");
        contents.note_bodiless(Kind::Learn, Slot(1), Ballot::ZERO, later).expect("in order");
        assert_eq!((contents.decided, contents.known, contents.position(Slot(1))), (Slot(0), Slot(1), None));
        assert_eq!(contents.gaps(), [(Slot(1), Slot(1))]);
        // Damage to a duplicate record loses nothing if the value is known and intact.
        contents.note(Kind::Learn, Slot(1), Ballot::ZERO, at).expect("in order");
        contents.note_bodiless(Kind::Accept, Slot(1), Ballot::ZERO, later).expect("in order");
        contents.settle();
        assert_eq!((contents.known, contents.position(Slot(1))), (Slot(1), Some(at)));
    }
}
