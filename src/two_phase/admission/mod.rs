//! Admission: the checks that an operation passes before it is sent.
//!
//! An operation may have to wait for these things, in this order:
//!
//! 1. confirmation that its accounts exist (`numbered/account_discovery.rs`),
//! 2. if its client chose the id, confirmation that the session exists (`sessions/clients.rs`),
//! 3. participants that have a majority and disk space (`unavailable.rs`),
//! 4. participants whose rules have a sufficient level (`level_gate.rs`),
//! 5. if it has an idempotency key of a numbered account, the time of the key's shard
//!    (`numbered/keyed.rs`),
//! 6. a sequence number in the coordinator's session (`sessions/own.rs`).
//!
//! A retried transaction waits for its backoff (`retry.rs`), and then begins at step 3.

pub(crate) mod batch;
pub(crate) mod flow_control;
pub(crate) mod level_gate;
pub(crate) mod queue;
pub(crate) mod readiness;

use crate::base::types::{AccountId, Reason, ShardId, Time, TxnId};
use crate::two_phase::admission::queue::{NotAdmitted, Unsent, ValidOp, Wait};
use crate::two_phase::admission::readiness::{LogReserve, TxnReadiness};
use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::io::Output;
use crate::two_phase::numbered::account_discovery::AccountCheck;
use crate::two_phase::op::Outcome;
use crate::two_phase::order::DeferredOp;
use crate::two_phase::reads::RefusalCause;
use crate::two_phase::transaction::Transaction;
use crate::two_phase::{prepare, reads};

impl Coordinator {
    /// Accepts an operation, as soon as its accounts are known to exist.
    pub(super) fn check_accounts_exist(&mut self, now: Time, tag: u64, work: ValidOp, out: &mut Output) {
        match self.accounts.last_unknown(&self.topology, &work) {
            Some((account, shard)) => {
                self.await_account(now, Unsent::new(now, tag, work, &self.links), account, shard)
            }
            None => self.accept(now, tag, work, out),
        }
    }

    fn await_account(&mut self, now: Time, unsent: Unsent, account: AccountId, shard: ShardId) {
        self.find_leaders(now, &[shard]);
        self.admission.push(AccountCheck::attach(unsent, account, shard, &self.links));
    }

    /// Asks a shard whether an account exists. If `check` is already answered, lets the operation
    /// continue.
    fn check_account(&mut self, now: Time, unsent: Unsent, check: AccountCheck, out: &mut Output) {
        if !check.is_answered() {
            let Coordinator { accounts, admission, reads, links, .. } = self;
            return accounts.ask(unsent, check, admission, reads, links, out);
        }
        // The operation may have another unknown account in another shard.
        let next = self.accounts.last_unknown(&self.topology, &unsent.work);
        match next.filter(|(account, _)| *account != check.account()) {
            Some((account, shard)) => self.await_account(now, unsent, account, shard),
            None => self.accept(now, unsent.tag, unsent.work, out),
        }
    }

    /// Accepts an operation without asking whether its accounts exist.
    pub(super) fn accept(&mut self, now: Time, tag: u64, mut work: ValidOp, out: &mut Output) {
        match &mut work {
            ValidOp::Read(read) if read.needs().is_none() => {
                return self.reads.begin(now, tag, read.clone(), &mut self.links, out);
            }
            ValidOp::Read(read) => self.find_leaders(now, read.shards()),
            ValidOp::Txn(txn) => {
                if let Some(id) = txn.client_id() {
                    let unsent = Unsent::new(now, tag, work, &self.links);
                    return self.accept_with_client_id(now, id, unsent, out);
                }
                txn.accepted(&self.links);
                txn.reroute(self.links.map());
                self.find_leaders(now, txn.participants());
            }
        }
        let mut unsent = Unsent::new(now, tag, work, &self.links);
        // Usually a transaction is ready at once. It may skip an empty queue, because it overtakes
        // nothing there.
        let may_skip = unsent.work.txn().is_some() && !self.admission.has_queue();
        if may_skip && self.check_ready(now, &mut unsent, out).is_ok() {
            return self.dispatch(now, unsent, out);
        }
        self.admission.push(unsent);
    }

    /// Accepts a transaction whose id the client chose, once its session is known to exist.
    fn accept_with_client_id(&mut self, now: Time, id: TxnId, unsent: Unsent, out: &mut Output) {
        let tag = unsent.tag;
        if id.seq == 0 || id.seq > self.max_client_seq() {
            return out.answer(tag, Outcome::SessionFull);
        }
        if !self.may_have_issued(id.session) {
            return out.answer(tag, Outcome::Forgotten);
        }
        let session = id.session;
        let Coordinator { client_sessions, admission, links, timeouts, .. } = self;
        if !client_sessions.is_known(session) {
            // A shard allocates state for another shard's session when it is first used. If that
            // session was never opened, nothing would ever close it, so its issuer is asked first.
            admission.park(Wait::Issuer(session), unsent);
            return client_sessions.keep_alive(now, session, admission, links, timeouts, out);
        }
        client_sessions.keep_alive(now, session, admission, links, timeouts, out);
        self.execute_with_client_id(now, unsent, out);
    }

    /// Continues a transaction with a client-chosen id whose session is known to exist.
    pub(super) fn execute_with_client_id(&mut self, now: Time, unsent: Unsent, out: &mut Output) {
        let Unsent { tag, work: ValidOp::Txn(txn), .. } = unsent else { unreachable!("reads have no ids") };
        for shard in txn.participants().iter() {
            self.links.search_unless_watched(now, *shard);
        }
        match txn.client_id() {
            // Every shard supports a single transfer, so it needs nothing else.
            Some(id) if txn.needs().is_none() => {
                let group_id = prepare::begin_with_client_id(tag, id, txn, &mut self.groups, &mut self.links);
                if self.groups[&group_id].obstacle(now, &self.links).is_some() {
                    self.evaluate(now, group_id, out);
                }
            }
            _ => self.admission.push(Unsent::new(now, tag, ValidOp::Txn(txn), &self.links)),
        }
    }

    /// Advances every queued operation as far as it can go.
    pub(super) fn admit(&mut self, now: Time, out: &mut Output) {
        self.admission.end_backoffs(now);
        while let Some((tag, txn)) = self.reads.pop_duplicate() {
            self.accept(now, tag, ValidOp::Txn(txn), out);
        }
        let mut still_waiting = Vec::new();
        // Set once a transaction waits only for a probe of the shards' level. Later transactions of
        // named accounts must not overtake it.
        let mut holds_later_txns = false;
        // An operation whose accounts turn out to exist is queued again, and continues in this
        // turn.
        while let Some(mut unsent) = self.admission.pop() {
            unsent.is_deferred =
                holds_later_txns && unsent.txn_on_known_accounts().is_some_and(|txn| txn.buckets().is_some());
            let result = match unsent.check {
                Some(check) if check.is_answered() => {
                    check.ensure_fresh(now, &unsent, &self.links, &self.limits)
                }
                Some(check) => {
                    self.accounts.await_shard(now, &unsent, check, &mut self.links, &self.timeouts, out)
                }
                None if unsent.is_deferred => Err(NotAdmitted::NotYet),
                None => self.check_ready(now, &mut unsent, out),
            };
            match result {
                Ok(()) => self.dispatch(now, unsent, out),
                Err(NotAdmitted::NotYet) => {
                    holds_later_txns |=
                        level_gate::awaits_preferred_feature(now, &unsent, &self.links, &self.timeouts);
                    still_waiting.push(unsent);
                }
                Err(NotAdmitted::Refused(why)) => match unsent.work {
                    ValidOp::Txn(txn) => self.refuse(now, unsent.tag, txn, why, out),
                    work => out.answer(unsent.tag, work.outcome_if_unsent(why)),
                },
                Err(NotAdmitted::OlderRules) => self.refuse_for_older_rules(now, unsent, out),
                Err(NotAdmitted::Answer(outcome)) => out.answer(unsent.tag, outcome),
            }
        }
        self.admission.put_back(still_waiting);
    }

    /// Checks whether the shards of an operation on known accounts are ready for it, and requests
    /// the first thing that is missing. Also reroutes a transaction, and lets an urgent one claim
    /// the reserved space of a full log.
    fn check_ready(&mut self, now: Time, unsent: &mut Unsent, out: &mut Output) -> Result<(), NotAdmitted> {
        let needs_session = unsent.needs_session();
        if let ValidOp::Txn(txn) = &mut unsent.work {
            txn.reroute(self.links.map());
            let obstacle = self.links.obstacle(now, txn.participants());
            let obstacle = obstacle.filter(|why| {
                *why != Reason::StorageFull
                    || !(txn.claim_reserve() || txn.log_reserve() == LogReserve::Claimed)
            });
            let session_obstacle = self
                .session
                .obstacle(now, self.timeouts.read(), txn.participants(), &self.links)
                .filter(|_| needs_session);
            if let Some(why) = obstacle.or(session_obstacle) {
                return Err(NotAdmitted::Refused(why));
            }
        }
        let awaited = level_gate::await_level(now, unsent, &mut self.links, &self.timeouts, out);
        // The operations of a pipeline would otherwise wait for newer rules one after the other.
        if let Err(NotAdmitted::NotYet) = awaited
            && let Some(probe) = self.pipelines.0.first_probe_of_failed_wait(unsent.tag)
            && level_gate::lacks_level_since(probe, unsent, &self.links)
        {
            return Err(NotAdmitted::OlderRules);
        }
        awaited?;
        let ValidOp::Txn(txn) = &mut unsent.work else { return Ok(()) };
        txn.await_ready(now, unsent.since, &mut self.links, &self.timeouts, &self.limits, out)
    }

    /// Refuses an operation that needs newer rules. If its idempotency key may have been used, the
    /// key is read first (T8).
    fn refuse_for_older_rules(&mut self, now: Time, unsent: Unsent, out: &mut Output) {
        self.pipelines.0.note_failed_wait(unsent.tag);
        match unsent.work {
            ValidOp::Txn(txn)
                if txn.needs().is_some_and(|needs| needs.is_everywhere)
                    && reads::can_read_key(&txn, &self.links) =>
            {
                self.reads.queue_key_check(now, unsent.tag, txn, RefusalCause::OlderRules)
            }
            _ => out.answer(unsent.tag, Outcome::Unsupported),
        }
    }

    /// Starts the next step of an operation that is ready for it.
    fn dispatch(&mut self, now: Time, unsent: Unsent, out: &mut Output) {
        if let Some(check) = unsent.check {
            return self.check_account(now, unsent, check, out);
        }
        match unsent.work {
            ValidOp::Read(read) => self.reads.begin(now, unsent.tag, read, &mut self.links, out),
            ValidOp::Txn(txn) => match txn.client_id() {
                Some(id) => {
                    _ = prepare::begin_with_client_id(unsent.tag, id, txn, &mut self.groups, &mut self.links)
                }
                None if self.pipelines.0.is_arriving(unsent.tag) => {
                    self.pipelines.0.defer(unsent.tag, DeferredOp::Txn(txn))
                }
                None => self.admission.push_ready(unsent.tag, txn),
            },
        }
    }
}
