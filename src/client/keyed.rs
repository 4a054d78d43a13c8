//! Transfers with keys of the program's own, which need no session.

use std::time::{Duration, Instant, SystemTime};

use crate::bank::command::{Intent, Ttl};
use crate::base::types::{AccountId, MAX_KEY_BYTES, MAX_RESERVATION_SECONDS, Transfer};
use crate::client::call::check_size;
use crate::client::{Bank, Error};
use crate::ledger::grammar::check_numbered;
use crate::two_phase::{Op, Outcome};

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
        let mut is_unsure = false;
        let (begun, deadline) = (SystemTime::now(), self.deadline());
        let remembered = Duration::from_millis(self.shared.config.settings.keep.key_ms());
        let most = remembered.min(deadline.saturating_duration_since(Instant::now()) + JUMP);
        // Later, the bank may have forgotten the key, and would pay again. The deadline alone does
        // not notice that the machine sleeps.
        let is_remembered = || !begun.elapsed().is_ok_and(|passed| passed > most);
        let answer = self.ask_until(op, deadline, is_remembered, |outcome| match outcome {
            Outcome::Committed => Some(Ok(())),
            Outcome::NotReserved if op.intent().is_some_and(Intent::takes_key) => Some(Err(Error::Cancelled)),
            // After an attempt with an unknown outcome, only a success says how that one ended.
            _ if is_unsure => None,
            Outcome::Aborted(reason) => Some(Err(Error::Aborted { id: None, reason })),
            Outcome::NotReserved => Some(Err(Error::NotReserved)),
            Outcome::KeysFull => Some(Err(Error::KeyRefused(KEYS_FULL.into()))),
            Outcome::Unsupported => Some(Err(Error::KeyRefused(UNSUPPORTED.into()))),
            _ => {
                is_unsure = true;
                None
            }
        });
        answer.unwrap_or_else(|e| {
            let refusal = e.refusal.or(e.trouble.map(|why| why.obstacle().into()));
            Err(Error::UnknownKey { key: String::from_utf8_lossy(key).into_owned(), refusal })
        })
    }
}

/// Why a key was refused.
pub(crate) const KEYS_FULL: &str =
    "a shard remembers as many keys as [keep] keys in cluster.toml allows; nothing was done, try again later";
pub(crate) const UNSUPPORTED: &str = "a cluster still follows the rules of an older release, which does not know this request; all of its servers must be up and run this release";
pub(crate) const NOT_RESERVED: &str = "no money is reserved under this key: it never was, it was given back, or its time is over; nothing was done";
pub(crate) const CANCELLED: &str = "this key is ruled out; nothing was done, a new request needs another key";
