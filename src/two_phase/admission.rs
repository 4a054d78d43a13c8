//! The admission queue, in which every operation waits until it can be sent.
//!
//! An operation may need these things, in this order:
//!
//! 1. the knowledge that its accounts exist (`accounts.rs`),
//! 2. if its client chose the id, the knowledge that the session exists (`named.rs`),
//! 3. participants that have a majority and disk space (`unavailable.rs`),
//! 4. participants whose rules have a sufficient level (`levels.rs`),
//! 5. if it has the key of a numbered account, the time of the key's shard (`keyed.rs`),
//! 6. a sequence number in the coordinator's session (`batch.rs`).
//!
//! A transaction that is repeated needs a pause (`repetition.rs`), and then begins at step 3.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::ledger::{Account, Query};
use crate::two_phase::accounts::AccountCheck;
use crate::two_phase::batch::Batches;
use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::io::{Outcome, Output};
use crate::two_phase::link::{Question, TaskKind};
use crate::two_phase::transaction::{Participants, Txn};
use crate::types::{AccountId, Reason, Session, ShardId, Time};

/// A valid operation on accounts.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Work {
    Txn(Txn),
    Read {
        account: AccountId,
        shard: ShardId,
        question: Question,
    },
    /// A read of a named account, from its shard or from all that may have a part of `world`.
    Account {
        account: Account,
        shards: Participants,
    },
    /// A question about the past, for the shards that have a part of the answer.
    Query {
        query: Arc<Query>,
        shards: Participants,
    },
}

impl Work {
    pub(crate) fn txn(&self) -> Option<&Txn> {
        if let Work::Txn(txn) = self { Some(txn) } else { None }
    }

    /// The answer if the operation cannot be sent (T8).
    pub(crate) fn unsent(&self, why: Reason) -> Outcome {
        self.txn().map_or(Outcome::Aborted(why), |txn| txn.unsent(why))
    }
}

/// An operation that was not sent yet.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Unsent {
    pub tag: u64,
    pub work: Work,
    pub since: Time,
    /// The number of the next request when the wait began. A leader that answers a probe from then
    /// on tells the level that its shard has now.
    pub first_probe: u64,
    /// Set while it is not known whether one of the accounts exists.
    pub check: Option<AccountCheck>,
}

impl Unsent {
    /// The transaction, once its accounts are known.
    pub(crate) fn routed_txn(&self) -> Option<&Txn> {
        self.work.txn().filter(|_| self.check.is_none())
    }

    fn needs_session(&self) -> bool {
        self.routed_txn().is_some_and(|txn| txn.id().is_none())
    }
}

/// An event for which operations wait without being looked at in the meantime. Pauses come first
/// in the order, so the earliest one is easy to find.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) enum Wait {
    /// The end of a pause before a repetition.
    Pause(Time),
    /// The answer to a local read of this account, which all of its operations share.
    LocalRead(AccountId),
    /// The answer to the confirmed read for the operation with this tag.
    ConfirmedRead(u64),
    /// The answer of the shard that issued a client's session.
    Issuer(Session),
}

/// The reason why an operation does not go on in this turn.
pub(super) enum Stop {
    /// The next turn looks at it again.
    NotYet,
    /// It ends with this answer.
    Answer(Outcome),
    /// It is a transaction that a shard cannot execute at present.
    Refused(Reason),
}

/// All operations that were not sent yet.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct Admission {
    /// Operations that are looked at in every turn.
    queue: VecDeque<Unsent>,
    parked: BTreeMap<Wait, Vec<Unsent>>,
    /// Transactions that need only a sequence number.
    pub batches: Batches,
}

impl Admission {
    pub(crate) fn push(&mut self, unsent: Unsent) {
        match &unsent.work {
            // A plain transfer needs neither a level nor a clock.
            Work::Txn(txn) if unsent.check.is_none() && txn.as_plain().is_some() => {
                self.batches.push(unsent.tag, txn.clone());
            }
            _ => self.queue.push_back(unsent),
        }
    }

    /// Sets an operation aside until an event. Returns whether it is the first to wait for it.
    pub(crate) fn park(&mut self, wait: Wait, unsent: Unsent) -> bool {
        let parked = self.parked.entry(wait).or_default();
        parked.push(unsent);
        parked.len() == 1
    }

    /// Takes out the operations that waited for an event.
    pub(crate) fn release(&mut self, wait: Wait) -> Vec<Unsent> {
        self.parked.remove(&wait).unwrap_or_default()
    }

    /// Takes out the transactions up to this tag.
    pub(crate) fn take_overdue(&mut self, last_tag: u64) -> Vec<(u64, Txn)> {
        let mut overdue = self.batches.take_overdue(last_tag);
        let mut stays = |unsent: &Unsent| {
            let txn = unsent.work.txn().filter(|_| unsent.tag <= last_tag);
            overdue.extend(txn.map(|txn| (unsent.tag, txn.clone())));
            txn.is_none()
        };
        self.queue.retain(&mut stays);
        self.parked.values_mut().for_each(|parked| parked.retain(&mut stays));
        overdue
    }

    /// The end of the earliest pause.
    pub(crate) fn next_pause_end(&self) -> Option<Time> {
        if let Some((Wait::Pause(end), _)) = self.parked.first_key_value() { Some(*end) } else { None }
    }

    /// Whether an operation is looked at in every turn.
    pub(crate) fn has_queue(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Whether an operation waits that neither a task nor a pause stands for.
    pub(crate) fn has_waiting(&self) -> bool {
        !self.queue.is_empty() || !self.batches.is_empty()
    }

    /// Whether no operation waits, apart from those that a task stands for.
    pub(crate) fn is_at_rest(&self) -> bool {
        !self.has_waiting() && self.next_pause_end().is_none()
    }

    /// Whether a transaction waits that needs the coordinator's own session.
    pub(crate) fn wants_session(&self) -> bool {
        !self.batches.is_empty() || self.queue.iter().any(Unsent::needs_session)
    }
}

impl Coordinator {
    /// An operation that begins to wait now.
    pub(super) fn begin_wait(&self, now: Time, tag: u64, work: Work) -> Unsent {
        Unsent { tag, work, since: now, first_probe: self.links.next_request(), check: None }
    }

    /// Accepts an operation without asking whether its accounts exist.
    pub(super) fn accept(&mut self, now: Time, tag: u64, mut work: Work, out: &mut Output) {
        match &mut work {
            Work::Read { shard, question: question @ Question::Balance(_), .. } => {
                return self.read(now, tag, *shard, *question, out);
            }
            Work::Read { shard, .. } => self.look_for(now, &[*shard]),
            Work::Account { shards, .. } | Work::Query { shards, .. } => self.look_for(now, shards),
            Work::Txn(txn) => {
                if let Some(id) = txn.id() {
                    return self.accept_named(now, id, self.begin_wait(now, tag, work), out);
                }
                if let Some((key, _)) = txn.key_mut() {
                    key.accepted(&self.links);
                }
                self.look_for(now, txn.participants());
            }
        }
        let mut unsent = self.begin_wait(now, tag, work);
        // Usually a transaction has all that it needs, and overtakes none if it skips the queue.
        let may_skip = unsent.work.txn().is_some() && !self.admission.has_queue();
        if may_skip && self.prepare(now, &mut unsent, out).is_ok() {
            return self.go_on(now, unsent, out);
        }
        self.admission.push(unsent);
    }

    /// Looks at every waiting operation, and lets it go on as far as it can.
    pub(super) fn admit(&mut self, now: Time, out: &mut Output) {
        while let Some(end) = self.admission.next_pause_end().filter(|end| *end <= now) {
            self.admission.release(Wait::Pause(end)).into_iter().for_each(|u| self.admission.push(u));
        }
        let mut staying = Vec::new();
        // Transactions of named accounts do not overtake one that waits for a mere probe.
        let mut keeps_order = false;
        // An operation whose accounts turn out to exist is queued again, and goes on in this turn.
        while let Some(mut unsent) = self.admission.queue.pop_front() {
            let result = match unsent.check {
                Some(check) => self.prepare_account_check(now, &unsent, check, out),
                None if keeps_order && unsent.work.txn().is_some_and(|txn| txn.request().is_some()) => {
                    Err(Stop::NotYet)
                }
                None => self.prepare(now, &mut unsent, out),
            };
            match result {
                Ok(()) => self.go_on(now, unsent, out),
                Err(Stop::NotYet) => {
                    keeps_order |= self.awaits_newer_rules(now, &unsent);
                    staying.push(unsent);
                }
                Err(Stop::Refused(why)) => match unsent.work {
                    Work::Txn(txn) => self.refuse(now, unsent.tag, txn, why, out),
                    work => out.answer(unsent.tag, work.unsent(why)),
                },
                Err(Stop::Answer(outcome)) => out.answer(unsent.tag, outcome),
            }
        }
        self.admission.queue.extend(staying);
    }

    /// Finds out whether an operation on known accounts has all that it needs from their shards,
    /// and asks for the first thing that is missing.
    fn prepare(&mut self, now: Time, unsent: &mut Unsent, out: &mut Output) -> Result<(), Stop> {
        let needs_session = unsent.needs_session();
        if let Work::Txn(txn) = &mut unsent.work {
            let obstacle = self.links.obstacle(now, txn.participants());
            let obstacle = obstacle
                .filter(|why| *why != Reason::StorageFull || !(txn.claim_reserve() || txn.uses_reserve()));
            if let Some(why) = obstacle.or(self.no_session(now).filter(|_| needs_session)) {
                return Err(Stop::Refused(why));
            }
        }
        self.await_level(now, unsent, out)?;
        self.await_clock(now, unsent, out)
    }

    fn go_on(&mut self, now: Time, unsent: Unsent, out: &mut Output) {
        if let Some(check) = unsent.check {
            return self.check_account(now, unsent, check, out);
        }
        match unsent.work {
            Work::Read { shard, question: Question::Statement(account, count), .. }
                if !self.links[shard.index()].has_spare_weight() =>
            {
                self.read(now, unsent.tag, shard, Question::Unlocked(account, count), out)
            }
            Work::Read { shard, question, .. } => self.read(now, unsent.tag, shard, question, out),
            Work::Account { account, shards } => {
                self.read_account(now, unsent.tag, (account, None), &shards, out)
            }
            Work::Query { query, shards } => self.begin_query(now, unsent.tag, query, &shards, out),
            Work::Txn(txn) => match txn.id() {
                Some(id) => _ = self.begin_named(unsent.tag, id, txn),
                None => self.admission.batches.push(unsent.tag, txn),
            },
        }
    }

    fn read(&mut self, now: Time, tag: u64, shard: ShardId, question: Question, out: &mut Output) {
        if !self.begin_read(now, tag, shard, question) {
            out.answer(tag, Outcome::Aborted(Reason::NoQuorum));
        }
    }

    /// Adds the task for a question. Returns `false` if the shard is known to lack a majority.
    pub(super) fn begin_read(&mut self, now: Time, tag: u64, shard: ShardId, question: Question) -> bool {
        if self.lazy && self.links[shard.index()].tasks.is_empty() {
            self.links.search_if_idle(now, shard);
        } else if self.links.lacks_quorum(shard) {
            return false;
        }
        self.links.add_task(shard, TaskKind::Read { tag, question });
        true
    }

    /// When a waiting operation needs a turn: a pause ends, a leader is asked again, or a
    /// transaction is given up.
    pub(super) fn next_admission(&self) -> Option<Time> {
        let due = |unsent: &Unsent| {
            let ask = match self.links_below_level(unsent).next() {
                Some(_) => self.next_level_request(unsent),
                None => self.next_clock_request(unsent),
            }?;
            let give_up = unsent.routed_txn().map(|_| unsent.since + self.timeouts.read());
            Some(give_up.map_or(ask, |give_up| ask.min(give_up)))
        };
        self.admission.queue.iter().filter_map(due).chain(self.admission.next_pause_end()).min()
    }
}
