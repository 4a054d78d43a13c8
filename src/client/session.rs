//! Sessions, which give transfers their ids.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::bank::client_id_window;
use crate::base::config::Limits;
use crate::base::types::{self, AccountId, Time, Transfer, TxnId};
use crate::client::call::ClientIdOp;
use crate::client::{Bank, Error, Receipt};
use crate::gateway::results::Fetched;
use crate::two_phase::{Found, Op, Outcome};

/// Gives transfers their ids and executes them. Clones share the session and never hand out the
/// same id twice.
///
/// A session of the bank has 4096 ids and expires when it is idle. This handle opens a new session
/// in time, so the handle itself never expires. An id that was taken and not submitted stays valid
/// for half of the servers' `session_idle_timeout_ms`, which is five minutes by default. It may
/// expire sooner if clients open more sessions than the bank keeps. The old session is left to
/// expire by itself, so the outcomes of its transfers stay known.
#[derive(Clone)]
pub struct Session {
    bank: Bank,
    ids: Arc<Mutex<Ids>>,
}

/// How long to wait for the answer whether a session is still open. A session does not expire while
/// a shard is unavailable.
const SESSION_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The unused ids of the current session.
struct Ids {
    session: types::Session,
    next: u64,
    last: u64,
    /// When the session was last used, or opened.
    used_at: Time,
    /// The bank has reported that the session expired, or may be unable to confirm it: a server
    /// that does not know a session asks the shard that issued it, which may have no majority.
    is_unusable: bool,
}

impl Session {
    pub(super) fn open(bank: Bank) -> Result<Session, Error> {
        let ids = Ids::open(&bank, bank.deadline())?;
        Ok(Session { bank, ids: Arc::new(Mutex::new(ids)) })
    }

    /// The same session with another time-out for each call, up to a day.
    pub fn with_timeout(&self, timeout: Duration) -> Session {
        Session { bank: self.bank.with_timeout(timeout), ids: self.ids.clone() }
    }

    /// An id for one transfer, which no other caller gets. This sends nothing unless a new session
    /// must be opened.
    ///
    /// # Errors
    ///
    /// Those of [`Bank::session`].
    pub fn next_id(&self) -> Result<TxnId, Error> {
        Ok(self.next_ids(1)?[0])
    }

    /// Takes `count` ids, in ascending order. They may belong to several sessions.
    ///
    /// # Errors
    ///
    /// Those of [`Bank::session`].
    pub fn next_ids(&self, count: usize) -> Result<Vec<TxnId>, Error> {
        self.take_ids(count, self.bank.deadline())
    }

    /// Moves `amount` units, at least 1, from one account to another, under the next id.
    ///
    /// # Errors
    ///
    /// Those of [`Session::next_id`], after which nothing was sent, and those of
    /// [`Session::submit`].
    pub fn transfer(&self, from: AccountId, to: AccountId, amount: i64) -> Result<Receipt, Error> {
        self.batch(&[Transfer { from, to, amount }])?.remove(0)
    }

    /// Executes many transfers under the next ids; see [`Session::submit_all`].
    ///
    /// # Errors
    ///
    /// Those of [`Session::next_ids`], after which nothing was sent. The list holds the outcome of
    /// each transfer.
    pub fn batch(&self, transfers: &[Transfer]) -> Result<Vec<Result<Receipt, Error>>, Error> {
        let deadline = self.bank.deadline();
        let ids = self.take_ids(transfers.len(), deadline)?;
        let orders = ids.into_iter().zip(transfers.iter().copied()).map(ClientIdOp::transfer);
        Ok(self.carry_out(&orders.collect::<Vec<_>>(), deadline))
    }

    /// Executes a transfer under an id that this session handed out.
    ///
    /// # Errors
    ///
    /// [`Error::Aborted`] with the reason; [`Error::SessionExpired`] if the id was kept for too
    /// long; [`Error::NoSuchId`]; [`Error::Broken`]; and [`Error::Unknown`] if the outcome was
    /// unknown until the time-out. The [module documentation](super) explains how to continue then.
    pub fn submit(&self, id: TxnId, transfer: Transfer) -> Result<Receipt, Error> {
        self.submit_all(&[(id, transfer)]).remove(0)
    }

    /// Executes many transfers and returns their outcomes in the same order. Transfers without
    /// common accounts run at the same time. A transfer that shares an account with earlier ones
    /// waits for them, so the outcomes are as if the transfers ran one after the other. The
    /// time-out applies to the whole call.
    pub fn submit_all(&self, orders: &[(TxnId, Transfer)]) -> Vec<Result<Receipt, Error>> {
        let orders: Vec<ClientIdOp> = orders.iter().copied().map(ClientIdOp::transfer).collect();
        self.carry_out(&orders, self.bank.deadline())
    }

    /// Executes 1 to 1000 transfers together or not at all, under the next id. They take effect at
    /// one moment: only what an account pays in all beyond what it gets has to be there.
    ///
    /// # Errors
    ///
    /// Those of [`Session::next_id`], after which nothing was sent, and those of
    /// [`Session::submit_transaction`].
    pub fn transaction(&self, transfers: &[Transfer]) -> Result<Receipt, Error> {
        let deadline = self.bank.deadline();
        let id = self.take_ids(1, deadline)?[0];
        self.carry_out(&[ClientIdOp::transaction(id, transfers)?], deadline).remove(0)
    }

    /// Executes several transfers together under an id that this session handed out. The id stands
    /// for the whole list, in this order.
    ///
    /// # Errors
    ///
    /// Those of [`Session::submit`]; [`Error::TransactionSize`]; and [`Error::Unsupported`] during
    /// an upgrade from a release without such transactions.
    pub fn submit_transaction(&self, id: TxnId, transfers: &[Transfer]) -> Result<Receipt, Error> {
        self.carry_out(&[ClientIdOp::transaction(id, transfers)?], self.bank.deadline()).remove(0)
    }

    fn carry_out(&self, orders: &[ClientIdOp], deadline: Instant) -> Vec<Result<Receipt, Error>> {
        let begun = self.bank.shared.transport.uptime();
        let results = self.bank.carry_out(orders, deadline);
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
        let lives =
            count == 0 || ids.last < ids.next || ids.lives(&self.bank, self.bank.shared.transport.uptime());
        while taken.len() < count {
            if ids.next > ids.last || !lives && taken.is_empty() {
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
        // Taken before the bank starts counting, so that this side never overestimates the
        // remaining time.
        let used_at = bank.shared.transport.uptime();
        match bank.ask(Op::Open, deadline)? {
            Fetched::Session(session) => Ok(Ids {
                session,
                next: 1,
                last: client_id_window(Limits::default().session_window),
                used_at,
                is_unusable: false,
            }),
            other => unreachable!("a gateway answers an opening with {other:?}"),
        }
    }

    /// Whether the next ids will stay valid for half of the idle time-out. The issuing shard may
    /// have recorded the last use up to a sixteenth of the time-out too early.
    fn lives(&self, bank: &Bank, now: Time) -> bool {
        // The program's own configuration may be older than that of the servers.
        let Some(idle) = bank.shared.transport.gateway_timeouts(SESSION_CHECK_TIMEOUT).session_idle() else {
            return true;
        };
        let unused = now.since(self.used_at);
        if self.is_unusable || unused >= idle * 7 / 16 {
            return false;
        }
        // The bank may have expired the session early to make room for others.
        unused < idle / 16 || {
            let next = TxnId { session: self.session, seq: self.next };
            let reply = bank.attempt(Op::Lookup(next), bank.now() + SESSION_CHECK_TIMEOUT);
            !matches!(
                reply.map(|reply| reply.outcome),
                Some(Outcome::Found(Found::Finished | Found::Aborted(_)))
            )
        }
    }
}
