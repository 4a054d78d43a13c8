//! Transactions and reads of named accounts.

use std::collections::BTreeMap;

use crate::base::types::Reason;
use crate::client::{Bank, Error, Executed};
use crate::gateway::failure::Failure;
use crate::gateway::results::{self, Fetched, Written};
use crate::ledger::{Account, AccountInfo, Request, Stamp};
use crate::two_phase::{Op, Outcome};

impl Bank {
    /// Carries out a transaction of named accounts, and returns its stamp.
    ///
    /// While the outcome is unknown, the call repeats the request until its time-out. A program
    /// that lost track calls this again with the same request, and gets the first stamp if there is
    /// one. A change of an account without a key gets a random one, so that it takes effect once.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if the request has a mistake, [`Error::Declined`] if an account or the
    /// key stands in its way, and [`Error::Aborted`] if undecided transactions do. This call has
    /// done nothing then. An earlier one that did not return, or returned [`Error::UnknownKey`],
    /// may take effect at any later time, unless [`Request::cancel`] rules its key out.
    ///
    /// [`Error::UnknownKey`] if the outcome was unknown until the time-out; [`Error::Denied`];
    /// [`Error::KeyRefused`] if a server runs an older release; [`Error::Broken`].
    pub fn execute(&self, request: Request) -> Result<Stamp, Error> {
        self.execute_all([request]).remove(0)
    }

    /// Like [`Bank::execute`], for many independent transactions at once, which is much faster.
    /// Each has its own result, and they may take effect in any order, unlike those of
    /// [`Bank::execute_in_order`]. All share one time-out.
    pub fn execute_all(&self, requests: impl IntoIterator<Item = Request>) -> Vec<Result<Stamp, Error>> {
        let requests = requests.into_iter();
        let mut ops = Vec::with_capacity(requests.size_hint().0);
        let mut mistakes = BTreeMap::new();
        for (number, request) in requests.enumerate() {
            match request.check() {
                Ok(()) => ops.push(Op::ledger(with_made_up_key(request, || self.random()))),
                Err(mistake) => _ = mistakes.insert(number, mistake),
            }
        }
        let results = self.call(&ops, self.deadline().into(), |op, outcome, obstacle| {
            executed(op, &outcome, obstacle).map(|executed| executed.stamp)
        });
        if mistakes.is_empty() {
            return results;
        }
        let count = ops.len() + mistakes.len();
        let mut results = results.into_iter();
        let result =
            |number| mistakes.remove(&number).map(|mistake| Err(mistake.into())).or_else(|| results.next());
        (0..count).filter_map(result).collect()
    }

    /// The balance, limit and state of a named account. The read is linearizable, except that the
    /// parts of `world` are read one by one.
    ///
    /// # Errors
    ///
    /// [`Error::Declined`] if nobody has opened the account, [`Error::Refused`] if a server runs an
    /// older release, and otherwise those of [`Bank::balance`].
    pub fn account(&self, account: &Account) -> Result<AccountInfo, Error> {
        match self.ask(Op::Account(account.clone()), self.deadline())? {
            Fetched::Account(info) => Ok(*info),
            other => unreachable!("a gateway answers a read with {other:?}"),
        }
    }
}

/// Gives a random key to a request that has none and would be safe to repeat with one.
#[inline]
pub(crate) fn with_made_up_key(request: Request, random: impl FnOnce() -> u128) -> Request {
    if request.lacks_key() { request.key(&format!("{:032x}", random())) } else { request }
}

/// The result of one attempt with a request of named accounts.
#[inline]
pub(super) fn executed(op: &Op, outcome: &Outcome, obstacle: Option<Reason>) -> Result<Executed, Failure> {
    match results::of_write(op, outcome, obstacle)? {
        Written::Stamped { stamp, is_repeated } => Ok(Executed::new(stamp, is_repeated)),
        Written::Committed => unreachable!("a gateway answers a request of named accounts with a stamp"),
    }
}
