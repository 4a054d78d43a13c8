//! Sessions, which provide the ids of transfers between numbered accounts.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::base::config::Limits;
use crate::base::types::{self, AccountId, Time, Transfer, TxnId};
use crate::calls::results::{self, Success};
use crate::calls::{Found, Op, Outcome, ReadOutcome, client_id_window};
use crate::client::call::ClientIdOp;
use crate::client::{Bank, Error, Receipt};

/// Assigns ids to transfers and executes them. Clones share the session and never hand out the same
/// id twice.
///
/// A session in the bank has 4096 ids and expires when it is idle. This handle opens a new session
/// when necessary, so the handle itself never expires. An id that was taken but not submitted stays
/// valid for half of the servers' `session_idle_timeout_ms`, that is for five minutes by default.
/// It may expire sooner if clients open more sessions than the bank keeps. A replaced session is
/// left to expire on its own, so the outcomes of its transfers stay known until then.
///
/// Remembering these outcomes limits a bank of three shards to a sustained 240,000 transfers with
/// ids per second. Beyond that, programs wait for sessions to expire.
#[derive(Clone)]
pub struct Session {
    bank: Bank,
    ids: Arc<Mutex<Ids>>,
}

/// The timeout for checking whether a session is still open. Without an answer the session is
/// assumed to be open, because it does not expire while a shard is unavailable.
const SESSION_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The unused ids of the current session.
struct Ids {
    session: types::Session,
    next: u64,
    last: u64,
    /// When the session was last used, or opened.
    used_at: Time,
    /// Whether a transfer under one of the ids ended with an expired session or an unknown outcome.
    /// After an unknown outcome, the bank may be unable to confirm that the session exists: a
    /// server that does not know a session queries the issuing shard, which may have no majority.
    is_unusable: bool,
}

impl Session {
    pub(super) fn open(bank: Bank) -> Result<Session, Error> {
        let ids = Ids::open(&bank, bank.deadline())?;
        Ok(Session { bank, ids: Arc::new(Mutex::new(ids)) })
    }

    /// Returns a handle to the same session whose calls use `timeout`, which is capped at one day.
    pub fn with_timeout(&self, timeout: Duration) -> Session {
        Session { bank: self.bank.with_timeout(timeout), ids: self.ids.clone() }
    }

    /// Takes an id for one transfer. No other caller gets the same id. The call usually sends
    /// nothing; it contacts the bank to open a new session, or to check one that has been idle.
    ///
    /// # Errors
    ///
    /// The same as for [`Bank::session`].
    pub fn next_id(&self) -> Result<TxnId, Error> {
        Ok(self.next_ids(1)?[0])
    }

    /// Takes `count` ids, in ascending order. They may belong to several sessions.
    ///
    /// # Errors
    ///
    /// The same as for [`Bank::session`].
    pub fn next_ids(&self, count: usize) -> Result<Vec<TxnId>, Error> {
        self.take_ids(count, self.bank.deadline())
    }

    /// Moves `amount` units, at least 1, from one account to another, under the next id.
    ///
    /// # Errors
    ///
    /// The errors of [`Session::next_id`], in which case the transfer was not sent, and the errors
    /// of [`Session::submit`].
    pub fn transfer(&self, from: AccountId, to: AccountId, amount: i64) -> Result<Receipt, Error> {
        self.batch(&[Transfer { from, to, amount }])?.remove(0)
    }

    /// Executes many transfers under the next ids; see [`Session::submit_all`].
    ///
    /// # Errors
    ///
    /// The errors of [`Session::next_ids`], in which case no transfer was sent. Otherwise the
    /// returned list holds the outcome of each transfer.
    pub fn batch(&self, transfers: &[Transfer]) -> Result<Vec<Result<Receipt, Error>>, Error> {
        let deadline = self.bank.deadline();
        let ids = self.take_ids(transfers.len(), deadline)?;
        let orders = ids.into_iter().zip(transfers).map(|(id, transfer)| ClientIdOp::transfer(id, *transfer));
        Ok(self.execute_with_ids(&orders.collect::<Vec<_>>(), deadline))
    }

    /// Executes a transfer under an id that this session handed out.
    ///
    /// # Errors
    ///
    /// [`Error::Aborted`] with the reason; [`Error::SessionExpired`] if the id was kept for too
    /// long; [`Error::NoSuchId`]; [`Error::Broken`]; and [`Error::Unknown`] if the outcome was
    /// still unknown at the timeout. The [module documentation](super) explains how to continue in
    /// that case.
    pub fn submit(&self, id: TxnId, transfer: Transfer) -> Result<Receipt, Error> {
        self.submit_all(&[(id, transfer)]).remove(0)
    }

    /// Executes many transfers and returns their outcomes in the same order. Transfers without
    /// common accounts run at the same time. A transfer that shares an account with earlier ones
    /// waits for them, so the outcomes are as if the transfers ran one after the other. The timeout
    /// applies to the whole call.
    pub fn submit_all(&self, orders: &[(TxnId, Transfer)]) -> Vec<Result<Receipt, Error>> {
        let orders: Vec<ClientIdOp> =
            orders.iter().map(|&(id, transfer)| ClientIdOp::transfer(id, transfer)).collect();
        self.execute_with_ids(&orders, self.bank.deadline())
    }

    /// Executes 1 to 1000 transfers atomically, under the next id. They take effect at the same
    /// instant, so an account only needs enough money for its net payment: its debits minus its
    /// credits.
    ///
    /// # Errors
    ///
    /// The errors of [`Session::next_id`], in which case the transaction was not sent, and the
    /// errors of [`Session::submit_transaction`].
    pub fn transaction(&self, transfers: &[Transfer]) -> Result<Receipt, Error> {
        let deadline = self.bank.deadline();
        let id = self.take_ids(1, deadline)?[0];
        self.execute_with_ids(&[ClientIdOp::transaction(id, transfers)?], deadline).remove(0)
    }

    /// Executes several transfers atomically under an id that this session handed out. The id is
    /// bound to the whole list, including its order.
    ///
    /// # Errors
    ///
    /// The same as for [`Session::submit`]; [`Error::TransactionSize`]; and [`Error::Unsupported`]
    /// if a cluster's level is too low for the request.
    pub fn submit_transaction(&self, id: TxnId, transfers: &[Transfer]) -> Result<Receipt, Error> {
        self.execute_with_ids(&[ClientIdOp::transaction(id, transfers)?], self.bank.deadline()).remove(0)
    }

    fn execute_with_ids(&self, orders: &[ClientIdOp], deadline: Instant) -> Vec<Result<Receipt, Error>> {
        let begun = self.bank.shared.transport.uptime();
        let results = self.bank.execute_with_ids(orders, deadline);
        let failed = results.iter().find_map(|result| match result {
            Err(Error::SessionExpired { id, .. } | Error::Unknown { id, .. }) => Some(id.session),
            _ => None,
        });
        if let Some(failed) = failed {
            if let Some(mut ids) = self.ids.try_lock_until(deadline) {
                ids.is_unusable |= ids.session == failed;
            }
        } else if let Some(mut ids) = self.ids.try_lock()
            && orders.last().is_some_and(|order| order.id.session == ids.session)
        {
            ids.used_at = ids.used_at.max(begun);
        }
        results
    }

    fn take_ids(&self, count: usize, deadline: Instant) -> Result<Vec<TxnId>, Error> {
        // Another thread may hold the lock while it opens the next session.
        let Some(mut ids) = self.ids.try_lock_until(deadline) else {
            return Err(Error::Unavailable { reason: None });
        };
        let mut taken = Vec::with_capacity(count);
        let uses_current = count > 0 && ids.next <= ids.last;
        let is_expiring = uses_current && !ids.stays_valid(&self.bank, self.bank.shared.transport.uptime());
        while taken.len() < count {
            if ids.next > ids.last || (is_expiring && taken.is_empty()) {
                *ids = Ids::open(&self.bank, deadline)?;
            }
            taken.push(TxnId { session: ids.session, seq: ids.next });
            ids.next += 1;
        }
        Ok(taken)
    }
}

impl Ids {
    fn open(bank: &Bank, deadline: Instant) -> Result<Ids, Error> {
        // Read before the bank starts the session's idle timer, so that the client never
        // overestimates the remaining time.
        let used_at = bank.shared.transport.uptime();
        match bank.call(&[Op::Open], deadline.into(), results::of_any).remove(0)? {
            Success::Opened(session) => Ok(Ids {
                session,
                next: 1,
                last: client_id_window(Limits::default().session_window),
                used_at,
                is_unusable: false,
            }),
            other => unreachable!("a gateway answers an opening with {other:?}"),
        }
    }

    /// Whether the next ids will stay valid for half of the idle timeout. The issuing shard may
    /// have recorded the last use up to 1/16 of the timeout too early, so the session must have
    /// been idle for less than 7/16 of it. The check may query the bank, and block until it
    /// answers.
    fn stays_valid(&self, bank: &Bank, now: Time) -> bool {
        // Use the gateway's timeout, because the program's own configuration may be older than the
        // servers'.
        let Some(idle_timeout) = bank.shared.transport.gateway_timeouts(SESSION_CHECK_TIMEOUT).session_idle()
        else {
            return true;
        };
        let idle_time = now.since(self.used_at);
        if self.is_unusable || idle_time >= idle_timeout * 7 / 16 {
            return false;
        }
        // The bank may have expired the session early to free capacity for other sessions. Unless
        // it was used recently, check by looking up the next id.
        if idle_time < idle_timeout / 16 {
            return true;
        }
        let next = TxnId { session: self.session, seq: self.next };
        let reply = bank.attempt(Op::Lookup(next), bank.now() + SESSION_CHECK_TIMEOUT);
        let outcome = reply.map(|reply| reply.outcome);
        !matches!(outcome, Some(Outcome::Read(ReadOutcome::Found(Found::Finished | Found::Aborted(_)))))
    }
}
