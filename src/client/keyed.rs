//! Transfers with keys of the program's own, which need no session.

use std::time::Duration;

use crate::bank::command::{Intent, Ttl};
use crate::base::types::{AccountId, MAX_KEY_BYTES, MAX_RESERVATION_SECONDS, Transfer};
use crate::client::call::{Expiry, check_size};
use crate::client::{Bank, Error};
use crate::gateway::results;
use crate::ledger::grammar::check_numbered;
use crate::two_phase::Op;

/// How far the clock of a machine may be set forward while a transfer is under way. A longer time
/// counts as sleep.
const JUMP: Duration = Duration::from_secs(600);

impl Bank {
    /// Carries out these transfers together or not at all, and at most once with this key. The key
    /// belongs to the account that pays, or to the one with the lowest number if several pay. It
    /// has 1 to 128 bytes.
    ///
    /// A program that lost track calls this again with the same arguments. The result is `Ok` if
    /// the money has moved, whoever moved it.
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
    /// [`Error::Aborted`] without an id if nothing was done by this call. Another call with the
    /// same key may still succeed, and one that did not return, or returned [`Error::UnknownKey`],
    /// may take effect up to ten minutes after a server has read it. A suspended server reads it
    /// only when it resumes, so repeat such a call with the same key. The reason is
    /// [`Reason::IdReused`](crate::base::types::Reason) if the key stands for other transfers.
    ///
    /// [`Error::UnknownKey`] if the outcome was unknown until the time-out, or for as long as the
    /// bank remembers a key; [`Error::TransactionSize`]; [`Error::KeyLength`];
    /// [`Error::KeyRefused`]; [`Error::Broken`].
    pub fn transact(&self, key: impl AsRef<[u8]>, transfers: &[Transfer]) -> Result<(), Error> {
        check_size(transfers)?;
        self.ask_with_key(key.as_ref(), transfers, Intent::Pay)
    }

    /// Reserves the money of a transfer for some time. Until then, [`Bank::post`] makes the
    /// transfer, or a part of it, and [`Bank::void`] gives the money back. After that the bank does
    /// so itself.
    ///
    /// # Errors
    ///
    /// Those of [`Bank::transact`].
    pub fn hold(&self, key: impl AsRef<[u8]>, transfer: Transfer, time: Duration) -> Result<(), Error> {
        let most = Duration::from_secs(MAX_RESERVATION_SECONDS);
        let ms = time.min(most).as_millis().max(1) as u64;
        self.ask_with_key(key.as_ref(), &[transfer], Intent::Hold(Ttl(ms)))
    }

    /// Makes a transfer with the money that [`Bank::hold`] reserved under this key. A lower amount
    /// releases the rest.
    ///
    /// # Errors
    ///
    /// Those of [`Bank::transact`], and [`Error::NotReserved`].
    pub fn post(&self, key: impl AsRef<[u8]>, transfer: Transfer) -> Result<(), Error> {
        self.ask_with_key(key.as_ref(), &[transfer], Intent::Post)
    }

    /// Gives the money back that [`Bank::hold`] reserved for a transfer from this account.
    ///
    /// # Errors
    ///
    /// Those of [`Bank::post`].
    pub fn void(&self, key: impl AsRef<[u8]>, from: AccountId) -> Result<(), Error> {
        self.ask_with_key(key.as_ref(), &[Transfer { from, to: from, amount: 0 }], Intent::Void)
    }

    /// Rules an unused key of this account out, for as long as the bank remembers keys. Every
    /// request with it then ends with [`Error::Cancelled`].
    ///
    /// # Errors
    ///
    /// Those of [`Bank::transact`]. The reason [`Reason::IdReused`](crate::base::types::Reason)
    /// says that a request with the key has taken effect.
    pub fn cancel(&self, key: impl AsRef<[u8]>, from: AccountId) -> Result<(), Error> {
        self.ask_with_key(key.as_ref(), &[Transfer { from, to: from, amount: 0 }], Intent::Cancel)
    }

    /// Like [`Bank::transact`], for a key that belongs to this payer instead of the lowest one. A
    /// repetition that lists other transfers is then certain to meet the key.
    ///
    /// # Errors
    ///
    /// Those of [`Bank::transact`], and [`Error::Invalid`] if the account pays in no transfer.
    pub fn transact_for(
        &self,
        account: AccountId,
        key: impl AsRef<[u8]>,
        transfers: &[Transfer],
    ) -> Result<(), Error> {
        self.ask_for(account, key.as_ref(), transfers, Intent::Pay)
    }

    /// Like [`Bank::post`] for the first transfer, in one transaction with the others, such as a
    /// fee.
    ///
    /// # Errors
    ///
    /// Those of [`Bank::post`].
    pub fn post_all(&self, key: impl AsRef<[u8]>, transfers: &[Transfer]) -> Result<(), Error> {
        check_size(transfers)?;
        self.ask_for(transfers[0].from, key.as_ref(), transfers, Intent::Post)
    }

    fn ask_for(
        &self,
        account: AccountId,
        key: &[u8],
        transfers: &[Transfer],
        intent: Intent,
    ) -> Result<(), Error> {
        check_size(transfers)?;
        check_numbered(account, transfers, intent == Intent::Post)?;
        self.ask_keyed(
            key,
            &Op::Keyed { owner: Some(account), key: key.into(), transfers: transfers.into(), intent },
        )
    }

    fn ask_with_key(&self, key: &[u8], transfers: &[Transfer], intent: Intent) -> Result<(), Error> {
        self.ask_keyed(key, &Op::Keyed { owner: None, key: key.into(), transfers: transfers.into(), intent })
    }

    fn ask_keyed(&self, key: &[u8], op: &Op) -> Result<(), Error> {
        if !(1..=MAX_KEY_BYTES).contains(&key.len()) {
            return Err(Error::KeyLength { bytes: key.len() });
        }
        // Later, the bank may have forgotten the key, and would pay again. The deadline alone does
        // not notice that the machine sleeps.
        let last_attempt = self.wall_time() + self.shared.key_lifetime.min(self.timeout + JUMP);
        let expiry = Expiry { deadline: self.deadline(), last_attempt: Some(last_attempt) };
        let interpret = |op: &Op, outcome, obstacle| results::of_write(op, &outcome, obstacle).map(drop);
        self.call(&[op], expiry, interpret).remove(0)
    }
}
