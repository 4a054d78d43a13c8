//! One pipeline: the state of each of its operations, and the dependencies between them.
//!
//! An operation waits for its *predecessors*, the earlier operations on the same accounts. A
//! transaction may be *sent ahead* of their answers with *guards*. If a guard fails, the
//! transaction is *put off*, and returns to the pipeline.
//!
//! A read follows the last write of its account. A write follows the last write and all reads since
//! then (O1). A reservation leaves its receiver as it is, so it counts as a read of that account.
//! `world` never refuses a transfer, so it imposes no order. A read of `world` or of the whole bank
//! is a *barrier*, which follows all earlier operations and precedes all later ones.

use std::collections::{BTreeSet, VecDeque};
use std::ops::{Index, Range};

use smallvec::SmallVec;

use super::{Agenda, PipelinePosition};
use crate::base::config::BucketMap;
use crate::base::hash::DenseMap;
use crate::calls::op::{Op, for_each_account, reads_everything};
use crate::calls::outcome::{Outcome, WriteOutcome};
use crate::coordinator::admission::readiness::TxnReadiness;
use crate::coordinator::io::{PipelineId, PipelineMode};
use crate::coordinator::kinds::AnyTxn;

/// The initial and maximum [budget](Pipeline::budget) of a pipeline.
const MAX_BUDGET: u32 = 8192;

/// An operation that waits in its pipeline.
#[derive(Clone, Debug)]
pub(in crate::coordinator) enum DeferredOp {
    /// A transaction that the coordinator may retry, and therefore send ahead.
    Txn(AnyTxn),
    Op(Op),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum OpState {
    /// The operation may not start, and has not been passed to [`Pipeline::defer`] yet.
    Arriving,
    /// The pipeline defers the operation until it may start or be sent ahead.
    Waiting,
    /// The transaction was put off. It waits until no guarded transaction is in progress, because
    /// the locks of its successors could make it fail.
    PutOff,
    /// The operation has started on the ordinary path through admission, and has no id yet.
    Started,
    /// The transaction is about to be sent ahead in the batch with this index.
    Planned(usize),
    /// The transaction's latest attempt has the sequence number `seq` in `group`.
    Sent {
        group: u64,
        seq: u64,
    },
    /// The operation is answered, but one of its predecessors has not ended. Its successors wait
    /// for that predecessor, too.
    Answered,
    Ended,
}

#[derive(Clone, Debug)]
pub(super) struct PipelineEntry {
    pub tag: u64,
    pub state: OpState,
    /// The number of predecessors that have not ended.
    pub awaited: u32,
    predecessors: Numbers,
    successors: Numbers,
    deferred: Option<DeferredOp>,
    is_guarded: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Pipeline {
    id: PipelineId,
    /// The operations from the oldest one that has not ended. That one has the number `first`.
    entries: VecDeque<PipelineEntry>,
    first: u64,
    uses: LastUses,
    /// The number of entries whose operation is stored in `deferred`.
    waiting: usize,
    /// The number of guarded transactions in progress.
    guarded: usize,
    put_off: Vec<u64>,
    /// How many more transactions may be sent ahead. Each costs one, and earns two unless it is put
    /// off. Contention therefore wastes at most about one attempt for each transaction.
    budget: u32,
    is_stopped: bool,
    /// The number of the latest read that may be sent ahead, or 0.
    last_logged_read: u64,
}

impl Index<u64> for Pipeline {
    type Output = PipelineEntry;

    fn index(&self, number: u64) -> &PipelineEntry {
        &self.entries[(number - self.first) as usize]
    }
}

impl Pipeline {
    pub(super) fn new(id: PipelineId, salt: u64) -> Pipeline {
        Pipeline {
            id,
            entries: VecDeque::new(),
            first: 1,
            uses: LastUses::new(salt),
            waiting: 0,
            guarded: 0,
            put_off: Vec::new(),
            budget: MAX_BUDGET,
            is_stopped: false,
            last_logged_read: 0,
        }
    }

    pub(super) fn mode(&self) -> PipelineMode {
        self.id.mode
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting
    }

    fn numbers(&self) -> std::ops::Range<u64> {
        self.first..self.first + self.entries.len() as u64
    }

    fn state(&self, number: u64) -> OpState {
        self.entries.get(number.wrapping_sub(self.first) as usize).map_or(OpState::Ended, |entry| entry.state)
    }

    fn entry(&mut self, number: u64) -> &mut PipelineEntry {
        &mut self.entries[(number - self.first) as usize]
    }

    /// The states of the operation's predecessors that have not ended.
    pub(super) fn awaited(&self, number: u64) -> impl Iterator<Item = OpState> {
        self[number]
            .predecessors
            .iter()
            .map(|earlier| self.state(*earlier))
            .filter(|state| *state != OpState::Ended)
    }

    pub(super) fn push(&mut self, tag: u64, op: &Op) -> PipelinePosition {
        let unfinished = self.numbers();
        let number = unfinished.end;
        let mut predecessors = match self.id.mode {
            PipelineMode::UntilRefused => self.uses.add_in_sequence(op, unfinished),
            _ => self.uses.add(op, unfinished),
        };
        predecessors.retain(|earlier| self.state(*earlier) != OpState::Ended);
        for earlier in &predecessors {
            self.entry(*earlier).successors.push(number);
        }
        let may_start = predecessors.is_empty() && !self.is_stopped;
        self.entries.push_back(PipelineEntry {
            tag,
            state: if may_start { OpState::Started } else { OpState::Arriving },
            awaited: predecessors.len() as u32,
            predecessors,
            successors: Numbers::new(),
            deferred: None,
            is_guarded: false,
        });
        PipelinePosition { pipeline: self.id.number, number }
    }

    pub(super) fn defer(&mut self, number: u64, deferred: DeferredOp, agenda: &mut Agenda) {
        if self.is_logged_read(&deferred) {
            self.last_logged_read = number;
        }
        self.store(number, deferred, OpState::Waiting);
        self.wake(number, agenda);
    }

    fn is_logged_read(&self, op: &DeferredOp) -> bool {
        matches!(op, DeferredOp::Op(op) if op.read_target().is_some() && self.mode() == PipelineMode::Overlapping)
    }

    /// Whether an unfinished read may pass through the log, so that locks should end early (O7).
    pub(super) fn has_logged_reads(&self) -> bool {
        self.last_logged_read >= self.first
    }

    fn store(&mut self, number: u64, deferred: DeferredOp, state: OpState) {
        self.waiting += 1;
        let entry = self.entry(number);
        entry.deferred = Some(deferred);
        entry.state = state;
    }

    fn take(&mut self, number: u64, state: OpState) -> (u64, DeferredOp) {
        self.waiting -= 1;
        let entry = self.entry(number);
        entry.state = state;
        (entry.tag, entry.deferred.take().expect("O1: an operation starts once"))
    }

    fn is_unblocked(&self, number: u64) -> bool {
        self.state(number) == OpState::Waiting && (self[number].awaited == 0 || self.is_stopped)
    }

    fn wake(&self, number: u64, agenda: &mut Agenda) {
        if self.state(number) == OpState::Waiting {
            let list = if self.is_unblocked(number) { &mut agenda.unblocked } else { &mut agenda.candidates };
            list.push_back(PipelinePosition { pipeline: self.id.number, number });
        }
    }

    pub(super) fn wake_successors(&self, number: u64, agenda: &mut Agenda) {
        for later in &self[number].successors {
            self.wake(*later, agenda);
        }
    }

    /// Removes and returns an operation and its tag, if it does not have to wait any longer.
    pub(super) fn start(&mut self, number: u64) -> Option<(u64, DeferredOp)> {
        if !self.is_unblocked(number) {
            return None;
        }
        Some(self.take(number, OpState::Started))
    }

    /// Reroutes the transaction `number` according to `map`, if it is waiting (G6).
    pub(super) fn reroute(&mut self, number: u64, map: &BucketMap) {
        if !map.cuts().is_empty()
            && self.state(number) == OpState::Waiting
            && let Some(DeferredOp::Txn(txn)) = &mut self.entry(number).deferred
        {
            txn.reroute(map);
        }
    }

    /// Returns the operation `number` if it is waiting and the pipeline may send it ahead.
    pub(super) fn candidate(&self, number: u64) -> Option<&DeferredOp> {
        let may_send = self.budget > 0 && self.put_off.is_empty() && !self.is_stopped;
        if !may_send || self.state(number) != OpState::Waiting {
            return None;
        }
        self[number]
            .deferred
            .as_ref()
            .filter(|op| matches!(op, DeferredOp::Txn(_)) || self.is_logged_read(op))
    }

    /// Removes a [candidate](Pipeline::candidate) to send it ahead in the batch with the index
    /// `batch`. Returns it with its tag.
    pub(super) fn plan(&mut self, number: u64, batch: usize) -> (u64, DeferredOp) {
        self.budget -= 1;
        self.guarded += 1;
        self.entry(number).is_guarded = true;
        self.take(number, OpState::Planned(batch))
    }

    pub(super) fn set_id(&mut self, number: u64, group: u64, seq: u64) {
        self.entry(number).state = OpState::Sent { group, seq };
    }

    /// Stores a guarded operation that was put off at its position again.
    pub(super) fn take_back(&mut self, number: u64, op: DeferredOp, agenda: &mut Agenda) {
        self.store(number, op, OpState::PutOff);
        self.put_off.push(number);
        self.end_guarded(number, agenda);
    }

    fn end_guarded(&mut self, number: u64, agenda: &mut Agenda) {
        self.entry(number).is_guarded = false;
        self.guarded -= 1;
        if self.guarded > 0 {
            return;
        }
        for number in std::mem::take(&mut self.put_off) {
            if self.state(number) == OpState::PutOff {
                self.entry(number).state = OpState::Waiting;
                self.wake(number, agenda);
            }
        }
    }

    /// Removes and returns the waiting operations whose tags are in `given_up`.
    pub(super) fn take_overdue(&mut self, given_up: &BTreeSet<u64>) -> Vec<(u64, DeferredOp)> {
        let is_overdue =
            |number: &u64| self[*number].deferred.is_some() && given_up.contains(&self[*number].tag);
        let overdue: Vec<u64> = self.numbers().filter(is_overdue).collect();
        overdue.into_iter().map(|number| self.take(number, OpState::Started)).collect()
    }

    /// In a mode that can stop, stops the pipeline at a failure (O4). `UntilUnknown` continues
    /// after a declined transaction.
    pub(super) fn check_outcome(&mut self, outcome: &Outcome, agenda: &mut Agenda) {
        match (self.id.mode, outcome) {
            (PipelineMode::Overlapping | PipelineMode::LocalOverlap, _) => {}
            (_, Outcome::Write(WriteOutcome::Stamped(_) | WriteOutcome::Repeated(_))) => {}
            (
                PipelineMode::UntilUnknown,
                Outcome::Write(
                    WriteOutcome::Declined(_) | WriteOutcome::Refused(_) | WriteOutcome::Differs(_),
                ),
            ) => {}
            _ if self.is_stopped => {}
            _ => self.stop(agenda),
        }
    }

    /// Stops the pipeline, so that all operations that have not started are skipped.
    fn stop(&mut self, agenda: &mut Agenda) {
        self.is_stopped = true;
        for number in self.numbers() {
            self.wake(number, agenda);
        }
    }

    /// Records that an operation is answered. It ends when all of its predecessors have ended.
    pub(super) fn mark_answered(&mut self, number: u64, agenda: &mut Agenda) {
        if self[number].is_guarded {
            self.budget = MAX_BUDGET.min(self.budget + 2);
            self.end_guarded(number, agenda);
        }
        self.budget = self.budget.max(1);
        self.entry(number).state = OpState::Answered;
        let mut answered = Numbers::new();
        let mut first = Some(number);
        while let Some(number) = first.take().or_else(|| answered.pop()) {
            let entry = self.entry(number);
            if entry.awaited > 0 {
                continue;
            }
            entry.state = OpState::Ended;
            if entry.successors.is_empty() {
                continue;
            }
            for &later in &std::mem::take(&mut entry.successors) {
                let entry = self.entry(later);
                entry.awaited -= 1;
                match entry.state {
                    OpState::Answered => answered.push(later),
                    _ => self.wake(later, agenda),
                }
            }
        }
        while self.entries.pop_front_if(|entry| entry.state == OpState::Ended).is_some() {
            self.first += 1;
        }
    }
}

/// The numbers of operations in their pipeline, which begin at 1.
pub(super) type Numbers = SmallVec<u64, 2>;

/// The size up to which the table keeps accounts that no unfinished operation uses.
const MIN_ACCOUNTS: usize = 4096;

/// The numbers of the last operations on one account. 0 means none.
#[derive(Clone, Default, Debug)]
struct AccountUses {
    write: u64,
    /// The reads since `write`.
    reads: Vec<u64>,
}

impl AccountUses {
    /// Records the write `number`, and calls `follow` with each use that it follows.
    fn add_write(&mut self, number: u64, mut follow: impl FnMut(u64)) {
        follow(self.write);
        for read in &self.reads {
            follow(*read);
        }

        self.reads.clear();
        self.write = number;
    }

    /// Records the read `unfinished.end`, and calls `follow` with the use that it follows.
    fn add_read(&mut self, unfinished: &Range<u64>, mut follow: impl FnMut(u64)) {
        follow(self.write);

        // Ended reads are removed only when they fill half of the list, so a read takes constant
        // time on average.
        if self.reads.get(self.reads.len() / 2).is_some_and(|middle| *middle < unfinished.start) {
            self.reads.retain(|read| *read >= unfinished.start);
        }
        self.reads.push(unfinished.end);
    }
}

#[derive(Clone, Default, Debug)]
pub(super) struct LastUses {
    /// The uses, by a hash of the account or the client-chosen id. Names with the same hash share a
    /// shard, so a collision only adds a predecessor.
    accounts: DenseMap<u64, AccountUses>,
    /// Keeps a client from choosing accounts that collide in the table.
    salt: u64,
    /// The size of the table when it was last pruned.
    pruned_len: usize,
    /// The number of the last barrier, or 0.
    barrier: u64,
}

impl LastUses {
    pub(super) fn new(salt: u64) -> LastUses {
        LastUses { salt, ..LastUses::default() }
    }

    /// Adds the operation with the number `unfinished.end`, and returns its predecessors.
    /// `unfinished` spans the operations of the pipeline from the oldest one that has not ended, so
    /// some of the predecessors may have ended.
    pub(super) fn add(&mut self, op: &Op, unfinished: Range<u64>) -> Numbers {
        if reads_everything(op) {
            return self.add_barrier(unfinished);
        }
        self.prune(unfinished.start);

        let mut earlier = Numbers::new();
        let mut follow = |number| {
            if unfinished.contains(&number) {
                earlier.push(number);
            }
        };
        follow(self.barrier);

        let writes = op.is_transaction();
        for_each_account(op, |account, may_change| {
            let uses = self.uses_of(account);
            if writes && may_change {
                uses.add_write(unfinished.end, &mut follow);
            } else {
                uses.add_read(&unfinished, &mut follow);
            }
        });

        if earlier.len() > 1 {
            earlier.sort_unstable();
            earlier.dedup();
        }
        earlier
    }

    /// Like [`LastUses::add`], for an operation that also follows the previous operation (O4). The
    /// previous operation alone is not enough, because it may not involve a shard in which the
    /// order of an account matters.
    pub(super) fn add_in_sequence(&mut self, op: &Op, unfinished: Range<u64>) -> Numbers {
        let previous = unfinished.clone().next_back();
        let mut earlier = self.add(op, unfinished);
        if earlier.last().copied() != previous {
            earlier.extend(previous);
        }
        earlier
    }

    fn uses_of(&mut self, account: u64) -> &mut AccountUses {
        let salted = (account ^ self.salt).wrapping_mul(self.salt | 1);
        self.accounts.entry(salted ^ (salted >> 32)).or_default()
    }

    fn add_barrier(&mut self, unfinished: Range<u64>) -> Numbers {
        let previous = std::mem::replace(&mut self.barrier, unfinished.end);
        (previous.max(unfinished.start)..unfinished.end).collect()
    }

    fn prune(&mut self, first_unfinished: u64) {
        if self.accounts.len() > 2 * self.pruned_len + MIN_ACCOUNTS {
            self.accounts.retain(|_, uses| *uses.reads.last().unwrap_or(&uses.write) >= first_unfinished);
            self.pruned_len = self.accounts.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::types::AccountId;
    use crate::coordinator::Detail;
    use crate::ledger::{Account, Amount, Request};

    #[test]
    fn an_operation_follows_those_that_could_change_its_result() {
        let [a, b, c] = ["a/EUR", "b/EUR", "c/EUR"].map(|name| name.parse::<Account>().expect("a name"));
        let deposit = |account| Op::ledger(Request::deposit("k", account, Amount(1)));
        let ops: [(Op, &[u64]); 7] = [
            (deposit(&a), &[]),
            (deposit(&b), &[]),
            (Op::Account(a.clone()), &[1]),
            (Op::Account(a.clone()), &[1]),
            (Op::ledger(Request::transfer("k", &a, &b, Amount(1))), &[1, 2, 3, 4]),
            (Op::Account(a.world()), &[1, 2, 3, 4, 5]),
            (deposit(&c), &[6]),
        ];
        let mut uses = LastUses::default();
        for (number, (op, expected)) in (1..).zip(ops) {
            assert_eq!(uses.add(&op, 1..number)[..], *expected, "{op:?}");
        }
    }

    #[test]
    fn a_pipeline_that_never_runs_empty_takes_bounded_memory() {
        let mut uses = LastUses::default();
        for number in 10..40_000 {
            uses.add(&Op::Read(AccountId(number % 2 * number), Detail::Balance), number - 9..number);
        }
        assert!(uses.accounts.len() < 2 * MIN_ACCOUNTS && uses.accounts[&0].reads.len() < 20);
    }

    #[test]
    fn reservations_for_one_receiver_follow_its_writes_but_not_each_other() {
        let [a, b, shop] =
            ["a/EUR", "b/EUR", "shop/EUR"].map(|name| name.parse::<Account>().expect("a name"));
        let hold = |payer| Request::hold("h", payer, &shop, Amount(1), std::time::Duration::from_secs(1));
        let requests: [(Request, &[u64]); 5] = [
            (Request::unfreeze(&shop), &[]),
            (hold(&a), &[1]),
            (hold(&b), &[1]),
            (hold(&a), &[1, 2]),
            (Request::close(&shop), &[1, 2, 3, 4]),
        ];
        let mut uses = LastUses::default();
        for (number, (request, expected)) in (1..).zip(requests) {
            assert_eq!(uses.add(&Op::ledger(request), 1..number)[..], *expected, "O1: {number}");
        }
    }

    #[test]
    fn an_operation_of_another_shard_hides_no_earlier_write() {
        let [a, b] = ["a/EUR", "b/EUR"].map(|name| name.parse::<Account>().expect("a name"));
        let deposit = |account| Op::ledger(Request::deposit("k", account, Amount(1)));
        let hold = Op::ledger(Request::hold("h", &a, &b, Amount(1), std::time::Duration::from_secs(1)));
        let mut uses = LastUses::default();
        uses.add(&deposit(&b), 1..1);
        uses.add(&hold, 1..2);
        assert_eq!(uses.add(&deposit(&b), 1..3)[..], [1, 2]);
        assert_eq!(uses.add_in_sequence(&deposit(&a), 1..4)[..], [2, 3]);
    }
}
