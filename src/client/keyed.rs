//! Transfers and reservations of numbered accounts under idempotency keys, which the program
//! chooses. They need no session.

use std::time::Duration;

use crate::base::types::{AccountId, MAX_KEY_BYTES, MAX_RESERVATION_SECONDS, Transfer};
use crate::calls::{NumberedRequest, Op, Ttl, results};
use crate::client::call::{Expiry, check_size};
use crate::client::{Bank, Error};
use crate::ledger::grammar::check_numbered;

/// How far the wall clock may be set forward while a transfer is in progress. A longer jump is
/// treated as a suspension of the machine.
const MAX_CLOCK_JUMP: Duration = Duration::from_secs(600);

impl Bank {
    /// Executes `transfers` atomically, and at most once for the idempotency key `key`, which has 1
    /// to 128 bytes. The key belongs to the paying account, or to the payer with the lowest number
    /// if several accounts pay.
    ///
    /// A program that does not know the outcome of a call, for example after a crash, calls this
    /// again with the same arguments. The result is `Ok` if the money has moved, in this call or in
    /// another one.
    ///
    /// ```no_run
    /// # use shardpaxosbank::client::{AccountId, Bank, Error, Transfer};
    /// # fn main() -> Result<(), Error> {
    /// # let bank = Bank::connect("mybank/cluster.toml")?;
    /// let payment = Transfer { from: AccountId(100), to: AccountId(1501), amount: 8 };
    /// bank.transact("order-4711", &[payment])?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Aborted`] without an id if this call did nothing. Unless that
    /// [is final](Error::is_final), another call with the same key may still succeed. A call that
    /// did not return, or returned [`Error::UnknownKey`], may take effect up to ten minutes after a
    /// server has read it, so retry it with the same key. The reason is
    /// [`Reason::IdReused`](crate::base::types::Reason) if the key was used for different
    /// transfers.
    ///
    /// [`Error::UnknownKey`] if the outcome was still unknown at the timeout, or stayed unknown for
    /// as long as the bank remembers a key; [`Error::Cancelled`]; [`Error::Denied`];
    /// [`Error::TransactionSize`]; [`Error::KeyLength`]; [`Error::KeyRefused`]; [`Error::Broken`].
    pub fn transact(&self, key: impl AsRef<[u8]>, transfers: &[Transfer]) -> Result<(), Error> {
        check_size(transfers)?;
        self.execute_keyed(None, key.as_ref(), NumberedRequest::pay(transfers.into()))
    }

    /// Reserves the money of `transfer` for the duration `time`, which is capped at the longest
    /// reservation that the bank allows. Until the reservation expires, [`Bank::post`] executes the
    /// transfer or a part of it, and [`Bank::void`] releases the money. When it expires, the bank
    /// releases the money itself.
    ///
    /// # Errors
    ///
    /// The same as for [`Bank::transact`].
    pub fn hold(&self, key: impl AsRef<[u8]>, transfer: Transfer, time: Duration) -> Result<(), Error> {
        let most = Duration::from_secs(MAX_RESERVATION_SECONDS);
        let ms = time.min(most).as_millis().max(1) as u64;
        self.execute_keyed(None, key.as_ref(), NumberedRequest::Hold { transfer, ttl: Ttl(ms) })
    }

    /// Executes a transfer with the money that [`Bank::hold`] reserved under `key`. If the amount
    /// is lower than the reservation, the rest is released.
    ///
    /// # Errors
    ///
    /// The same as for [`Bank::transact`], and [`Error::NotReserved`].
    pub fn post(&self, key: impl AsRef<[u8]>, transfer: Transfer) -> Result<(), Error> {
        self.execute_keyed(None, key.as_ref(), NumberedRequest::Post([transfer].into()))
    }

    /// Releases the money that [`Bank::hold`] reserved under `key` in the account `from`.
    ///
    /// # Errors
    ///
    /// The same as for [`Bank::post`].
    pub fn void(&self, key: impl AsRef<[u8]>, from: AccountId) -> Result<(), Error> {
        self.execute_keyed(None, key.as_ref(), NumberedRequest::Void(from))
    }

    /// Cancels an unused key of the account `from`, for as long as the bank remembers keys. Every
    /// request with this key then fails with [`Error::Cancelled`].
    ///
    /// # Errors
    ///
    /// The same as for [`Bank::transact`]. The reason
    /// [`Reason::IdReused`](crate::base::types::Reason) means that a request with the key has
    /// already taken effect.
    pub fn cancel(&self, key: impl AsRef<[u8]>, from: AccountId) -> Result<(), Error> {
        self.execute_keyed(None, key.as_ref(), NumberedRequest::Cancel(from))
    }

    /// Like [`Bank::transact`], but the key belongs to the payer `account` instead of the payer
    /// with the lowest number. The bank then detects a reuse of the key even if the later call
    /// lists different transfers.
    ///
    /// # Errors
    ///
    /// The same as for [`Bank::transact`], and [`Error::Invalid`] if `account` is not the payer of
    /// any transfer.
    pub fn transact_for(
        &self,
        account: AccountId,
        key: impl AsRef<[u8]>,
        transfers: &[Transfer],
    ) -> Result<(), Error> {
        check_size(transfers)?;
        check_numbered(account, transfers, false)?;
        self.execute_keyed(Some(account), key.as_ref(), NumberedRequest::pay(transfers.into()))
    }

    /// Like [`Bank::post`] for the first transfer. The other transfers, such as a fee, are executed
    /// in the same transaction.
    ///
    /// # Errors
    ///
    /// The same as for [`Bank::post`].
    pub fn post_all(&self, key: impl AsRef<[u8]>, transfers: &[Transfer]) -> Result<(), Error> {
        check_size(transfers)?;
        let account = transfers[0].from;
        check_numbered(account, transfers, true)?;
        self.execute_keyed(Some(account), key.as_ref(), NumberedRequest::Post(transfers.into()))
    }

    /// Executes a request whose key belongs to `owner`, or else to the default owner.
    fn execute_keyed(
        &self,
        owner: Option<AccountId>,
        key: &[u8],
        request: NumberedRequest,
    ) -> Result<(), Error> {
        if !(1..=MAX_KEY_BYTES).contains(&key.len()) {
            return Err(Error::KeyLength { bytes: key.len() });
        }
        // After `last_attempt`, the bank may have forgotten the key, and a retry would pay again.
        // The monotonic deadline is not enough, because it ignores the time during which the
        // machine is suspended.
        let last_attempt = self.wall_time() + self.shared.key_lifetime.min(self.timeout + MAX_CLOCK_JUMP);
        let expiry = Expiry { deadline: self.deadline(), last_attempt: Some(last_attempt) };
        let interpret = |op: &Op, outcome, obstacle| results::of_write(op, &outcome, obstacle).map(drop);
        let op = Op::Keyed { owner, key: key.into(), request, keeps_key: false };
        self.call(&[&op], expiry, interpret).remove(0)
    }
}
