//! Gives transactions of named accounts their registers and locks. The
//! [`Ledger`](crate::bank::Ledger) has their rules.

use std::sync::Arc;

use smallvec::SmallVec;

use super::commit::{answer_by_key, existing_answer};
use super::guards::check_guards;
use super::{Bank, Effects, TxnRef};
use crate::bank::SplitStatus;
use crate::bank::command::{GuardBlock, LedgerBlock, LedgerEntry, Range};
use crate::bank::named::{Known, Ledger, Refusal};
use crate::bank::numbered::keys::KeyAnswer;
use crate::bank::participant::locks::Lock;
use crate::bank::participant::session::Register;
use crate::bank::participant::session_table::ActiveSession;
use crate::bank::{Note, Status};
use crate::base::config::rules::Feature;
use crate::base::types::Reason;
use crate::ledger::{Cause, Stamp};

impl Bank {
    /// Pushes one status and one note for each transaction of a block.
    pub(super) fn execute_entries(
        &mut self,
        block: &LedgerBlock<'_>,
        guards: &mut Option<GuardBlock<'_>>,
        session: &mut ActiveSession,
        statuses: &mut Vec<Status>,
        effects: &mut Effects,
    ) {
        if !self.rules.has(Feature::NamedAccounts) {
            return statuses.resize(block.range.count as usize, Status::Invalid);
        }
        self.ledger.end_overdue(block.wall, &mut effects.events);
        let (mut entries, mut seqs) = (block.entries(), block.range.seqs());
        let (mut next, mut known) =
            (SmallVec::<[_; Ledger::LOOK_AHEAD]>::new(), [Known::default(); Ledger::LOOK_AHEAD]);
        while !seqs.is_empty() {
            next.clear();
            entries.by_ref().take(Ledger::LOOK_AHEAD).for_each(|entry| next.push(entry));
            assert!(!next.is_empty(), "P4: the leader has counted the entries");
            self.ledger.look_ahead(block, &next, &mut known);
            for ((entry, known), seq) in next.iter().zip(&known).zip(&mut seqs) {
                let txn = TxnRef { index: statuses.len(), id: block.range.id(seq), name: None };
                check_guards(guards, session, txn);
                let (status, note) = self.execute_entry(session, txn, block, entry, known, effects);
                statuses.push(status);
                effects.notes.push(note);
            }
        }
        let notes = block.range.seqs().zip(&effects.notes).filter_map(|(seq, note)| Some((seq, (*note)?)));
        self.notes.set_all(block.range.session, notes);
    }

    /// Executes a transaction, or votes on it if other shards take part, too.
    fn execute_entry(
        &mut self,
        session: &mut ActiveSession,
        txn: TxnRef,
        block: &LedgerBlock<'_>,
        entry: &LedgerEntry<'_>,
        known: &Known<'_>,
        effects: &mut Effects,
    ) -> (Status, Option<Note>) {
        if let Some(status) = existing_answer(session, txn, true) {
            let is_same = |lock: &Lock| lock.ledger().is_some_and(|lock| lock.entry() == *entry);
            return (self.repeat_vote(txn, status, is_same), self.notes.get(txn.id));
        }
        if !self.ledger.accepts(block) {
            return (answer_by_key(session, txn, KeyAnswer::Moved), None);
        }
        self.ledger.end_if_overdue(block.wall, known, &mut effects.events);
        let finding = &block.findings[txn.index];
        let (status, note) = match self.ledger.plan(block, entry, (known, finding), self.rules.excludes()) {
            Ok(_) if entry.is_dry_run() => {
                session.record(txn.id, None, Register::No(Reason::LockContention));
                (self.refusal(Status::Aborted(Reason::LockContention)), Note::CONSENT)
            }
            Ok(plan) if block.is_local() => {
                session.record(txn.id, None, Register::Committed);
                effects.commits += u64::from(entry.kind.pays());
                (
                    Status::Committed,
                    Note::Stamp(self.ledger.commit(block.wall, entry, plan, &mut effects.events)),
                )
            }
            Ok(plan) => {
                let record = Arc::new(self.ledger.lock_for(block, entry, plan));
                let lock = Lock::of_ledger(record.clone());
                if let Some(refusal) = self.refuse_without_room(session, txn, &lock, effects) {
                    return (refusal, None);
                }
                self.ledger.lock(&record);
                (self.vote_yes(session, txn, lock, effects), Note::Stamp(record.vote))
            }
            Err(Refusal::Repeated(stamp)) => {
                (answer_by_key(session, txn, KeyAnswer::Done), Note::Stamp(stamp))
            }
            Err(Refusal::Pending) => return (answer_by_key(session, txn, KeyAnswer::Pending), None),
            Err(Refusal::Contended) => {
                return (self.abort(session, txn, Reason::LockContention, effects), None);
            }
            Err(Refusal::Declined(decline)) => {
                session.record(txn.id, None, Register::Declined);
                effects.aborted.extend(reason_of(decline.cause).map(Some));
                (Status::Declined, Note::Decline(decline))
            }
        };
        (status, Some(note))
    }

    /// Applies the decision on a transaction of named accounts whose lock was just taken out. The
    /// lock stays if a commit has no stamp, or one below that of this shard's vote (L3).
    #[inline(never)]
    pub(super) fn settle_entry(
        &mut self,
        session: &mut ActiveSession,
        txn: TxnRef,
        lock: Lock,
        commit: Option<Stamp>,
        effects: &mut Effects,
    ) -> Status {
        let record = lock.ledger().expect("the caller has looked at the lock");
        if commit.is_some_and(|stamp| stamp < record.vote) {
            self.locks.insert(txn.id, lock);
            return Status::Invalid;
        }
        self.ledger.settle(record, commit, &mut effects.events);
        match commit {
            Some(stamp) => {
                effects.stamps.push((txn.id.seq, Note::Stamp(stamp)));
                effects.commits += 1;
                effects.transactions.push((txn.id, SmallVec::from_slice(&record.participants)));
            }
            None => effects.aborted.push(None),
        }
        session.record(
            txn.id,
            None,
            if commit.is_some() { Register::YesCommitted } else { Register::YesAborted },
        );
        Range::extend(&mut effects.settled, txn.id);
        Status::Done
    }

    /// A restore, and nothing else, gives a shard a floor for its own sessions.
    pub fn split_status(&self) -> SplitStatus {
        self.ledger.split_status(self.sessions.floor(self.shard))
    }

    /// The named accounts of this shard.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

/// The reason under which a server counts a refusal, if numbered accounts know it, too.
fn reason_of(cause: Cause) -> Option<Reason> {
    match cause {
        Cause::UnknownAccount => Some(Reason::UnknownAccount),
        Cause::Insufficient => Some(Reason::InsufficientBalance),
        _ => None,
    }
}
