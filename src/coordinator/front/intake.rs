//! The way in: validates an operation, finds the shards of its accounts, and passes it to its
//! pipeline or to admission.

use smol_str::SmolStr;

use crate::bank::command::EncodedRequest;
use crate::bank::numbered::transaction::check_form;
use crate::base::config::AccountMap;
use crate::base::types::{AccountId, Reason, ShardId, Time, Transfer};
use crate::calls::op::Op;
use crate::calls::outcome::{Found, ReadOutcome, Unserved, WriteOutcome};
use crate::coordinator::admission::queue::ValidOp;
use crate::coordinator::admission::readiness::TxnReadiness;
use crate::coordinator::driver::Driver;
use crate::coordinator::front::Front;
use crate::coordinator::io::{Output, PipelineId};
use crate::coordinator::kinds::AnyTxn;
use crate::coordinator::links::reads::ReadKind;
use crate::coordinator::named::reads::NamedRead;
use crate::coordinator::named::transaction::NamedTxn;
use crate::coordinator::numbered::keyed::KeyUsage;
use crate::coordinator::numbered::transaction::NumberedTxn;
use crate::coordinator::order::DeferredOp;
use crate::coordinator::reads::ReadOp;
use crate::coordinator::transaction::{Participants, Transaction};

impl Front {
    /// Submits an operation, unless it has to wait for earlier ones of its pipeline (O1).
    pub(in crate::coordinator) fn enqueue(
        &mut self,
        now: Time,
        pipeline: PipelineId,
        tag: u64,
        op: Op,
        driver: &mut Driver,
        out: &mut Output,
    ) {
        let may_start = self.pipelines.0.push(pipeline, tag, &op);
        let txn = match op {
            Op::Transfer(transfer) if may_start => {
                return self.submit_transfer(now, tag, transfer, driver, out);
            }
            // B4: the time limit for an attempt with a key starts now, so such a transaction passes
            // admission before it waits in the pipeline.
            op if may_start || op.intent().is_some() => return self.submit(now, tag, op, driver, out),
            Op::Transfer(transfer)
                if let Some((from, to)) = initial_account_shards(&driver.account_map, transfer) =>
            {
                Ok(AnyTxn::Numbered(NumberedTxn::plain(transfer, Participants::pair(from, to))))
            }
            Op::Transfer(transfer) => {
                NumberedTxn::transfer(&driver.account_map, None, transfer).map(AnyTxn::Numbered)
            }
            Op::Transaction { id: None, transfers } => {
                NumberedTxn::transfers(&driver.account_map, None, transfers).map(AnyTxn::Numbered)
            }
            Op::Ledger { request, user } => {
                let txn = NamedTxn::new(driver.links.map(), request, user);
                self.reads.receivers.read_ahead(now, &txn, &driver.links);
                Ok(AnyTxn::Named(txn))
            }
            op => return self.pipelines.0.defer(tag, DeferredOp::Op(op)),
        };
        match txn {
            Ok(txn) => self.pipelines.0.defer(tag, DeferredOp::Txn(txn)),
            Err(reason) => out.answer(tag, WriteOutcome::Aborted(reason)),
        }
    }

    /// Submits an [`Op::Transfer`]. The fast path is a transfer between accounts with which the
    /// bank was created, which needs nothing but a sequence number.
    #[inline(always)]
    pub(in crate::coordinator) fn submit_transfer(
        &mut self,
        now: Time,
        tag: u64,
        transfer: Transfer,
        driver: &mut Driver,
        out: &mut Output,
    ) {
        match initial_account_shards(&driver.account_map, transfer) {
            Some((from, to)) => {
                if driver.links.is_lazy() {
                    self.find_leaders(now, &[from, to], driver);
                }
                self.admission.push_plain(tag, transfer, from, to);
            }
            None => self.submit(now, tag, Op::Transfer(transfer), driver, out),
        }
    }

    /// Like [`Front::submit_transfer`], for an [`Op::Ledger`]. The fast path applies if no earlier
    /// operation waits for anything but a sequence number.
    pub(in crate::coordinator) fn submit_request(
        &mut self,
        now: Time,
        tag: u64,
        request: EncodedRequest,
        user: SmolStr,
        driver: &mut Driver,
        out: &mut Output,
    ) {
        let txn = NamedTxn::new(driver.links.map(), request, user);
        let needs_admission = txn.needs_admission();
        let txn = AnyTxn::Named(txn);
        if needs_admission || self.admission.has_queue() {
            return self.accept(now, tag, ValidOp::Txn(txn), driver, out);
        }
        self.find_leaders(now, txn.participants(), driver);
        self.admission.push_ready(tag, txn);
    }

    /// Like [`Front::submit`], for an operation outside any pipeline, which may take a fast
    /// path.
    #[inline(always)]
    pub(in crate::coordinator) fn submit_alone(
        &mut self,
        now: Time,
        tag: u64,
        op: Op,
        driver: &mut Driver,
        out: &mut Output,
    ) {
        match op {
            Op::Transfer(transfer) => self.submit_transfer(now, tag, transfer, driver, out),
            Op::Ledger { request, user } => self.submit_request(now, tag, request, user, driver, out),
            op => self.submit(now, tag, op, driver, out),
        }
    }

    /// Accepts an operation, or answers it at once if no shard is needed.
    fn submit(&mut self, now: Time, tag: u64, op: Op, driver: &mut Driver, out: &mut Output) {
        let map = &driver.account_map;
        let read = |account: AccountId, read_kind| {
            let shard = map.home_of(account).ok_or(Reason::UnknownAccount)?;
            Ok(ValidOp::Read(ReadOp { account, shard, read_kind }))
        };
        let numbered = |txn| ValidOp::Txn(AnyTxn::Numbered(txn));
        let is_transaction = op.is_transaction();
        let work = match op {
            Op::Transfer(transfer) => NumberedTxn::transfer(map, None, transfer).map(numbered),
            Op::WithClientId { id, transfer } => NumberedTxn::transfer(map, Some(id), transfer).map(numbered),
            Op::Transaction { id, transfers } => NumberedTxn::transfers(map, id, transfers).map(numbered),
            Op::Keyed { owner, key, request, keeps_key } => {
                let use_of_key = match (self.has_final_refusals, keeps_key) {
                    (false, _) => KeyUsage::Plain,
                    (true, true) => KeyUsage::Kept,
                    (true, false) => KeyUsage::UsedUp,
                };
                NumberedTxn::keyed(map, owner, key, request, use_of_key).map(numbered)
            }
            Op::Ledger { request, user } => return self.submit_request(now, tag, request, user, driver, out),
            Op::Account(account) | Op::NamedBalance(account) => {
                let read = NamedRead::Account(account, None);
                return self.reads.begin_named(now, tag, read, &mut driver.links, out);
            }
            Op::Query(query) => {
                return self.reads.begin_named(now, tag, NamedRead::Query(query), &mut driver.links, out);
            }
            Op::Read(account, detail) => read(account, ReadKind::Balance(account, detail)),
            Op::History(account, count) => read(account, ReadKind::History(account, count)),
            Op::Open => return self.client_sessions.open(now, tag, &mut driver.links, out),
            Op::Lookup(id) if id.seq == 0 || !driver.links.may_have_issued(id.session) => {
                return out.answer(tag, ReadOutcome::Found(Found::NeverSeen));
            }
            Op::Lookup(id) => return self.reads.begin_lookup(now, tag, id, &mut driver.links, out),
            Op::Confirm { anew } => return self.waiters.confirm(now, tag, anew, &mut driver.links),
            Op::Sequence { .. } => return out.answer(tag, WriteOutcome::Unsupported),
            Op::AwaitIdle => return self.waiters.await_idle(tag),
        };
        match work {
            Ok(work) => self.check_accounts_exist(now, tag, work, driver, out),
            Err(reason) if is_transaction => out.answer(tag, WriteOutcome::Aborted(reason)),
            Err(reason) => out.answer(tag, Unserved::Refused(reason)),
        }
    }

    /// Submits the operations in the pipelines whose predecessors are all answered.
    pub(super) fn start_unblocked(&mut self, now: Time, driver: &mut Driver, out: &mut Output) {
        while let Some((tag, deferred)) = self.pipelines.0.next_unblocked(out) {
            match deferred {
                DeferredOp::Op(op) => self.submit(now, tag, op, driver, out),
                DeferredOp::Txn(mut txn) => {
                    txn.resume();
                    self.check_accounts_exist(now, tag, ValidOp::Txn(txn), driver, out);
                }
            }
        }
    }
}

/// Returns the shards of the payer and the payee, if the transfer is valid and the bank was
/// created with both accounts.
#[inline(always)]
fn initial_account_shards(map: &AccountMap, transfer: Transfer) -> Option<(ShardId, ShardId)> {
    let shards = map.first_homes_of(transfer.from, transfer.to)?;
    check_form(&transfer).ok()?;
    Some(shards)
}
