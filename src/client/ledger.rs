//! Transactions and reads of named accounts.

use std::collections::BTreeMap;

use crate::base::types::Reason;
use crate::client::keyed::UNSUPPORTED;
use crate::client::relay::Reply;
use crate::client::{Bank, Error};
use crate::ledger::{Account, AccountInfo, Cause, Decline, Request, Stamp};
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
        let (mut ops, mut mistakes) = (Vec::with_capacity(requests.size_hint().0), BTreeMap::new());
        for (number, request) in requests.enumerate() {
            match request.check() {
                Ok(()) => ops.push(Op::ledger(with_made_up_key(request))),
                Err(mistake) => _ = mistakes.insert(number, mistake),
            }
        }
        let results = self.carry_out_all(&ops, self.deadline(), judge, unknown);
        if mistakes.is_empty() {
            return results;
        }
        let (count, mut results) = (ops.len() + mistakes.len(), results.into_iter());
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
        match self.ask(Op::Account(account.clone()), self.deadline()) {
            Ok(Outcome::Account(info)) => Ok(*info),
            Ok(Outcome::Unsupported) => Err(Error::Refused(UNSUPPORTED.into())),
            Ok(other) => unreachable!("a gateway answers a read with {other:?}"),
            Err(Error::Aborted { reason: Reason::UnknownAccount, .. }) => {
                Err(Error::Declined { cause: Cause::UnknownAccount, account: account.clone() })
            }
            Err(error) => Err(error),
        }
    }
}

/// Gives a random key to a request that has none and would be safe to repeat with one.
#[inline]
pub(crate) fn with_made_up_key(request: Request) -> Request {
    if request.lacks_key() { request.key(&format!("{:032x}", rand::random::<u128>())) } else { request }
}

fn request_of(op: &Op) -> &Request {
    let Op::Ledger { request, .. } = op else { unreachable!("these operations were made from requests") };
    request
}

/// The result that a reply stands for, or `None` if the request has to be sent again. After an
/// attempt with an unknown outcome, which `is_unsure` reports, only a refusal that lasts for ever
/// says that this attempt will fail, too.
fn judge(op: &Op, reply: &Reply, is_unsure: bool) -> Option<Result<Stamp, Error>> {
    Some(match reply.outcome {
        Outcome::Stamped(stamp) => Ok(stamp),
        Outcome::Declined(decline) if !is_unsure || lasts(request_of(op), decline) => Err(Error::Declined {
            cause: decline.cause,
            account: request_of(op).account_at(decline.mention).clone(),
        }),
        _ if is_unsure => return None,
        Outcome::Aborted(reason @ Reason::LockContention) => Err(Error::Aborted { id: None, reason }),
        Outcome::Unsupported => Err(Error::KeyRefused(UNSUPPORTED.into())),
        _ => return None,
    })
}

/// Whether no attempt with this request has taken effect, or ever will. A closed account in another
/// shard does not show that: an attempt may have paid it after this one had looked at the key.
pub(super) fn lasts(request: &Request, Decline { cause, mention }: Decline) -> bool {
    matches!(cause, Cause::Cancelled | Cause::KeyReused | Cause::Exists)
        || cause == Cause::Closed && request.account_at(mention) == request.account()
}

fn unknown(op: &Op, refusal: Option<String>) -> Error {
    Error::UnknownKey { key: request_of(op).key.as_deref().unwrap_or_default().into(), refusal }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::{Amount, Mention};

    #[test]
    fn after_an_unknown_attempt_only_a_lasting_refusal_ends_the_call() {
        let [from, to] = ["a/EUR", "b/EUR"].map(|name| name.parse::<Account>().expect("a name"));
        let op = Op::ledger(Request::transfer("k", &from, &to, Amount(1)));
        for (cause, mention, lasts) in [
            (Cause::Cancelled, Mention::OWNER, true),
            (Cause::Closed, Mention::sender(0), true),
            (Cause::Closed, Mention::receiver(0), false),
            (Cause::Insufficient, Mention::sender(0), false),
        ] {
            let outcome = Outcome::Declined(Decline { cause, mention });
            let reply = Reply { number: 0, outcome, refusal: None, trouble: None, denied: None };
            assert_eq!([false, true].map(|is_unsure| judge(&op, &reply, is_unsure).is_some()), [true, lasts]);
        }
    }
}
