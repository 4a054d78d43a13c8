//! Leads an operation through the checks of [admission](crate::coordinator::admission), and hands
//! the admitted transactions to the commit machine. Those with the same participants get
//! consecutive sequence numbers in the coordinator's session, and form a *group*.

use crate::bank::client_id_window;
use crate::base::types::{AccountId, Reason, ShardId, Time, TxnId};
use crate::calls::outcome::WriteOutcome;
use crate::coordinator::admission::queue::{TxnBatch, Unsent, ValidOp, Wait};
use crate::coordinator::admission::readiness::{LogReserve, NotAdmitted, TxnReadiness};
use crate::coordinator::driver::Driver;
use crate::coordinator::front::Front;
use crate::coordinator::io::Output;
use crate::coordinator::numbered::account_discovery::AccountCheck;
use crate::coordinator::order::DeferredOp;
use crate::coordinator::payload::TxnGroup;
use crate::coordinator::retry;
use crate::coordinator::sessions::own::OwnSession;
use crate::coordinator::transaction::Transaction;

impl Front {
    /// Accepts an operation, as soon as its accounts are known to exist.
    pub(super) fn check_accounts_exist(
        &mut self,
        now: Time,
        tag: u64,
        work: ValidOp,
        driver: &mut Driver,
        out: &mut Output,
    ) {
        match self.accounts.last_unknown(&driver.account_map, &work) {
            Some((account, shard)) => {
                self.await_account(now, Unsent::new(now, tag, work), account, shard, driver)
            }
            None => self.accept(now, tag, work, driver, out),
        }
    }

    fn await_account(
        &mut self,
        now: Time,
        unsent: Unsent,
        account: AccountId,
        shard: ShardId,
        driver: &mut Driver,
    ) {
        self.find_leaders(now, &[shard], driver);
        self.admission.push(AccountCheck::attach(unsent, account, shard, &driver.links));
    }

    /// Asks a shard whether an account exists. If `check` is already answered, lets the operation
    /// continue.
    fn check_account(
        &mut self,
        now: Time,
        unsent: Unsent,
        check: AccountCheck,
        driver: &mut Driver,
        out: &mut Output,
    ) {
        if !check.is_answered() {
            return check.ask(unsent, &mut self.admission, &mut driver.links);
        }
        // The operation may have another unknown account in another shard.
        let next = self.accounts.last_unknown(&driver.account_map, &unsent.work);
        match next.filter(|(account, _)| *account != check.account()) {
            Some((account, shard)) => self.await_account(now, unsent, account, shard, driver),
            None => self.accept(now, unsent.tag, unsent.work, driver, out),
        }
    }

    /// Accepts an operation without asking whether its accounts exist.
    pub(super) fn accept(
        &mut self,
        now: Time,
        tag: u64,
        mut work: ValidOp,
        driver: &mut Driver,
        out: &mut Output,
    ) {
        match &mut work {
            ValidOp::Read(read) => return self.reads.begin(now, tag, *read, &mut driver.links, out),
            ValidOp::Txn(txn) => {
                if let Some(id) = txn.client_id() {
                    let unsent = Unsent::new(now, tag, work);
                    return self.accept_with_client_id(now, id, unsent, driver, out);
                }
                txn.accepted(&driver.links);
                txn.reroute(driver.links.map());
                self.find_leaders(now, txn.participants(), driver);
            }
        }
        let mut unsent = Unsent::new(now, tag, work);
        // Usually a transaction is ready at once. It may skip an empty queue, because it overtakes
        // nothing there.
        if !self.admission.has_queue() && self.check_ready(now, &mut unsent, driver, out).is_ok() {
            return self.dispatch(now, unsent, driver, out);
        }
        self.admission.push(unsent);
    }

    /// Accepts a transaction whose id the client chose, once its session is known to exist.
    fn accept_with_client_id(
        &mut self,
        now: Time,
        id: TxnId,
        unsent: Unsent,
        driver: &mut Driver,
        out: &mut Output,
    ) {
        let tag = unsent.tag;
        if id.seq == 0 || id.seq > client_id_window(driver.limits.session_window) {
            return out.answer(tag, WriteOutcome::SessionFull);
        }
        if !driver.links.may_have_issued(id.session) {
            return out.answer(tag, WriteOutcome::Forgotten);
        }
        let session = id.session;
        let Front { client_sessions, admission, .. } = self;
        let Driver { links, timeouts, .. } = driver;
        if !client_sessions.is_known(session) {
            // A shard allocates state for another shard's session when it is first used. If that
            // session was never opened, nothing would ever close it, so its issuer is asked first.
            admission.park(Wait::Issuer(session), unsent);
            return client_sessions.keep_alive(now, session, admission, links, timeouts, out);
        }
        client_sessions.keep_alive(now, session, admission, links, timeouts, out);
        self.execute_with_client_id(now, unsent, driver, out);
    }

    /// Continues a transaction with a client-chosen id whose session is known to exist.
    pub(super) fn execute_with_client_id(
        &mut self,
        now: Time,
        unsent: Unsent,
        driver: &mut Driver,
        out: &mut Output,
    ) {
        let Unsent { tag, work: ValidOp::Txn(txn), .. } = unsent else { unreachable!("reads have no ids") };
        for shard in txn.participants().iter() {
            driver.links.search_unless_watched(now, *shard);
        }
        let id = txn.client_id().expect("only such a transaction waits for its session");
        let group = driver.begin(now, TxnGroup::with_client_id(tag, id, txn));
        driver.give_up_if_blocked(now, group, self, out);
    }

    /// Advances every queued operation as far as it can go.
    pub(super) fn admit(&mut self, now: Time, driver: &mut Driver, out: &mut Output) {
        self.admission.end_backoffs(now);
        if !self.admission.has_queue() {
            return;
        }
        let mut still_waiting = Vec::new();
        // An operation whose accounts turn out to exist is queued again, and continues in this
        // turn.
        while let Some(mut unsent) = self.admission.pop() {
            let result = match unsent.check {
                Some(check) if check.is_answered() => {
                    check.ensure_fresh(now, &unsent, &driver.links, &driver.limits)
                }
                Some(check) => self.accounts.ensure_reachable(&unsent, check, &driver.links),
                None => self.check_ready(now, &mut unsent, driver, out),
            };
            match result {
                Ok(()) => self.dispatch(now, unsent, driver, out),
                Err(NotAdmitted::NotYet) => still_waiting.push(unsent),
                Err(NotAdmitted::Refused(why)) => match unsent.work {
                    ValidOp::Txn(txn) => self.refuse(now, unsent.tag, txn, why, &driver.links, out),
                    work => out.answer(unsent.tag, work.outcome_if_unsent(why)),
                },
                Err(NotAdmitted::Answer(outcome)) => out.answer(unsent.tag, outcome),
            }
        }
        self.admission.put_back(still_waiting);
    }

    /// Checks whether the shards of an operation on known accounts are ready for it, and requests
    /// the first thing that is missing. Also reroutes a transaction, and lets an urgent one claim
    /// the reserved space of a full log.
    fn check_ready(
        &mut self,
        now: Time,
        unsent: &mut Unsent,
        driver: &mut Driver,
        out: &mut Output,
    ) -> Result<(), NotAdmitted> {
        let ValidOp::Txn(txn) = &mut unsent.work else { return Ok(()) };
        txn.reroute(driver.links.map());

        let obstacle = driver.links.obstacle(now, txn.participants());
        let obstacle = obstacle.filter(|why| {
            *why != Reason::StorageFull || !(txn.claim_reserve() || txn.log_reserve() == LogReserve::Claimed)
        });
        let session_obstacle =
            self.session.obstacle(now, driver.timeouts.usual().read(), txn.participants(), &driver.links);
        if let Some(why) = obstacle.or(session_obstacle) {
            return Err(NotAdmitted::Refused(why));
        }

        txn.await_ready(now, unsent.since, &mut driver.links, &driver.timeouts, &driver.limits, out)?;
        self.reads.check_receiver(now, unsent.since, txn, &driver.links)
    }

    /// Starts the next step of an operation that is ready for it.
    fn dispatch(&mut self, now: Time, unsent: Unsent, driver: &mut Driver, out: &mut Output) {
        if let Some(check) = unsent.check {
            return self.check_account(now, unsent, check, driver, out);
        }
        let ValidOp::Txn(txn) = unsent.work else { unreachable!("a read waits only for its account") };
        if self.pipelines.0.is_arriving(unsent.tag) {
            self.pipelines.0.defer(unsent.tag, DeferredOp::Txn(txn));
        } else {
            self.admission.push_ready(unsent.tag, txn);
        }
    }

    /// Starts the search for the leaders of `participants`, if this coordinator searches only on
    /// demand.
    pub(super) fn find_leaders(&mut self, now: Time, participants: &[ShardId], driver: &mut Driver) {
        let has_leader = |shard: &ShardId| driver.links[shard.index()].leader().is_some();
        if self.session().is_some() && participants.iter().all(has_leader) {
            return;
        }
        if driver.links.is_lazy() {
            // Without a session, search all founding shards. The first one that answers opens the
            // session.
            let opens = self.session().is_none() && !self.admission.has_waiting();
            let founders = driver.topology.roster();
            let all = driver
                .links
                .shards()
                .filter(|shard| opens && founders.has_shard(*shard) || participants.contains(shard));
            for shard in all {
                driver.links.search_unless_watched(now, shard);
            }
        }
    }
}

impl Front {
    /// Turns the admitted batches into groups, and refuses the batches that cannot be executed.
    /// Also opens or replaces the coordinator's session if the waiting transactions need that.
    pub(super) fn form_groups(&mut self, now: Time, driver: &mut Driver, out: &mut Output) {
        let Front { admission, session, .. } = self;
        let mut refused = Vec::new();
        let mut needs_founder = false;
        let form = |participants: &[ShardId], uses_reserve: bool, batch: &mut dyn TxnBatch| {
            let links = &driver.links;
            let obstacle =
                links.obstacle(now, participants).filter(|why| !uses_reserve || *why != Reason::StorageFull);
            let obstacle = obstacle.or(session.lacks_issuer(links).then_some(Reason::NoQuorum));
            if let Some(why) =
                obstacle.or(session.obstacle(now, driver.timeouts.usual().read(), participants, links))
            {
                refused.extend(batch.take_all(participants).into_iter().map(|(tag, txn)| (tag, txn, why)));
            } else if session.is_accepted(participants, links) {
                begin_batch(now, participants, batch, session, driver);
            } else {
                needs_founder = true;
            }
        };
        admission.offer_batches(form);
        if !refused.is_empty() {
            // `refuse` queues urgent transactions again, with a claim to the space that a full log
            // reserves for them. Another pass forms their groups.
            for (tag, txn, why) in refused {
                self.refuse(now, tag, txn, why, &driver.links, out);
            }
            return self.form_groups(now, driver, out);
        }
        session.set_needs_founder(needs_founder);
        let wants_session = admission.wants_session();
        if !wants_session {
            session.not_wanted();
        }
        if admission.has_waiting() && session.is_window_stuck(now, driver) {
            session.renew(now, &mut driver.links, out);
        } else if wants_session {
            session.open(now, &mut driver.links);
        }
    }

    /// Withdraws the groups that were never sent, because their session is lost or a shard has
    /// split, and queues their transactions again. Otherwise they would keep the groups of the next
    /// session waiting (Q1) until that session has expired as well.
    pub(super) fn withdraw_unsent(&mut self, now: Time, driver: &mut Driver) {
        let unsent =
            driver.machine.groups().filter(|(_, group)| group.first_sent().is_none() && group.may_retry(0));
        for id in unsent.map(|(id, _)| id).collect::<Vec<_>>() {
            let mut group = driver.withdraw(now, id);
            for i in 0..group.len() {
                match group.payload.guards {
                    Some(_) => self.pipelines.0.put_off(&mut group, i),
                    None => retry::retry_at_once(now, &mut group, i, &mut self.admission),
                }
            }
        }
    }
}

/// Forms groups until the batch is empty, or the session's window of sequence numbers is full. The
/// rest of the batch waits until the low-water mark advances, or until another session replaces
/// this one.
fn begin_batch(
    now: Time,
    participants: &[ShardId],
    batch: &mut dyn TxnBatch,
    session: &mut OwnSession,
    driver: &mut Driver,
) {
    let Some(current) = session.current() else { return };
    while !batch.is_empty() {
        let limit = driver.limits.group_max.min(session.window_left(current, participants, driver));
        let Some((contents, tags)) = batch.take_group(limit, driver.limits.frame_bytes) else { return };
        let range = session.take_range(current, tags.len());
        driver.begin(now, TxnGroup::of(range, participants, contents, tags));
    }
}
