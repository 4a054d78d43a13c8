//! Transactions and reads of named accounts.

use std::collections::BTreeMap;

use crate::base::types::Reason;
use crate::calls::ReadOutcome;
use crate::calls::failure::Failure;
use crate::calls::results::{self, WriteResult};
use crate::calls::{Op, Outcome, RequestPacker};
use crate::client::{Bank, Error, Executed};
use crate::ledger::{Account, AccountInfo, Request, Stamp};

/// The number of requests that are encoded together.
const PACKED_AT_ONCE: usize = 256;

impl Bank {
    /// Executes a transaction of named accounts, and returns its stamp.
    ///
    /// While the outcome is unknown, the call retries the request until it times out. A program
    /// that does not know the outcome, for example after a crash, calls this again with the same
    /// request and idempotency key, and gets the original stamp if the request has taken effect. A
    /// request that needs a key for this and has none gets a random key. That key protects only the
    /// retries of this call: a second call would execute the request again.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if the request is invalid, [`Error::Declined`] if the state of an account
    /// or of the key prevents it, and [`Error::Aborted`] if transactions in doubt prevent it. In
    /// these cases this call has done nothing. [`Error::is_final`] says whether that also holds for
    /// every earlier call with the request.
    ///
    /// [`Error::UnknownKey`] if the outcome was still unknown at the timeout; [`Error::Denied`];
    /// [`Error::KeyRefused`] if a cluster follows older rules, or its clocks are too far apart for
    /// a hold; [`Error::Broken`].
    pub fn execute(&self, request: Request) -> Result<Stamp, Error> {
        self.execute_all([request]).remove(0)
    }

    /// Like [`Bank::execute`], for many independent transactions at once, which is much faster.
    /// Each transaction has its own result, and all share one timeout. They may take effect in any
    /// order; use [`Bank::execute_in_order`] if the order matters.
    pub fn execute_all(&self, requests: impl IntoIterator<Item = Request>) -> Vec<Result<Stamp, Error>> {
        // Nothing is sent before the caller's iterator has ended, because it may panic.
        let requests = Vec::from_iter(requests);
        let count = requests.len();
        let payments = requests.iter().all(|request| request.kind().pays()).then_some(count);

        let mut invalid_requests = BTreeMap::new();
        let mut valid =
            requests.into_iter().enumerate().filter_map(|(number, request)| match request.check() {
                Ok(()) => Some(with_random_key_if_missing(request, || self.random())),
                Err(invalid) => {
                    invalid_requests.insert(number, invalid);
                    None
                }
            });
        let packs = std::iter::from_fn(|| {
            let mut packer = RequestPacker::default();
            for request in valid.by_ref().take(PACKED_AT_ONCE) {
                packer.push(&request);
            }
            Some(packer.finish()).filter(|pack| !pack.is_empty())
        });

        let ops = packs.flatten().map(Op::from);
        let results = self.call_lazily(ops, payments, self.deadline().into(), |op, outcome, obstacle| {
            executed(op, &outcome, obstacle).map(|executed| executed.stamp)
        });
        if invalid_requests.is_empty() {
            return results;
        }

        let mut results = results.into_iter();
        let mut merged = Vec::with_capacity(count);
        for number in 0..count {
            match invalid_requests.remove(&number) {
                Some(invalid) => merged.push(Err(invalid.into())),
                None => merged.extend(results.next()),
            }
        }
        merged
    }

    /// Returns the balance, limit, state and metadata of a named account. The read is
    /// linearizable. That of `world` needs all shards.
    ///
    /// # Errors
    ///
    /// [`Error::Declined`] if the account has not been opened, [`Error::Refused`] if a cluster
    /// follows older rules, and otherwise the same as for [`Bank::balance`].
    pub fn account(&self, account: &Account) -> Result<AccountInfo, Error> {
        match self.fetch(Op::Account(account.clone()), self.deadline())? {
            ReadOutcome::Account(info) => Ok(*info),
            other => unreachable!("a gateway answers a read with {other:?}"),
        }
    }
}

/// Adds a random idempotency key to a request that has no key and needs one to be safe to retry.
#[inline]
pub(crate) fn with_random_key_if_missing(request: Request, random: impl FnOnce() -> u128) -> Request {
    if request.lacks_key() { request.key(&format!("{:032x}", random())) } else { request }
}

/// Converts the outcome of one attempt of a request for named accounts into a result.
#[inline]
pub(super) fn executed(op: &Op, outcome: &Outcome, obstacle: Option<Reason>) -> Result<Executed, Failure> {
    match results::of_write(op, outcome, obstacle)? {
        WriteResult::Stamped { stamp, is_replay } => Ok(Executed::new(stamp, is_replay)),
        WriteResult::Committed => unreachable!("a gateway answers a request of named accounts with a stamp"),
    }
}
