//! Predicts the answers to a client whose accounts no other client changes (O1).

use std::collections::BTreeSet;

use super::pipelines::definite;
use crate::base::types::{AccountId, Reason, Transfer};
use crate::coordinator::{Op, Outcome, ReadOutcome, Unserved, WriteOutcome};
use crate::ledger::{Account, Amount, Cause, Limit, NamedTransfer, Request};
use crate::sim::serializability::ledger::{AppliedEvent, ModelAnswer, NamedAccountsModel, recorded_refusal};
use crate::sim::world::clients::{SubmittedOp, WithKey};

/// Runs the operations of one client on the sequential model, in their order.
pub(crate) struct Predictor {
    model: NamedAccountsModel,
    /// The accounts of requests that may have taken effect, but had no definite answer or involved
    /// another such account. Their balances cannot be predicted.
    unpredictable: BTreeSet<Account>,
    /// The keys that record a refusal at the end of the run (L15).
    refused_keys: BTreeSet<OwnedKey>,
    /// The keys of the client's requests so far.
    sent_keys: BTreeSet<OwnedKey>,
}

type OwnedKey = (Account, String);

fn own_key(request: &Request) -> Option<OwnedKey> {
    Some((request.account.clone(), request.own_key()?.into()))
}

/// Returns the name of a numbered account in the model, which treats it as a named account without
/// an overdraft.
fn as_named(account: AccountId) -> Account {
    format!("n{account}/NUMBERED").parse().expect("a valid name")
}

impl Predictor {
    /// Creates the predictor for a client of a run with these `events`.
    pub(crate) fn new(events: &[AppliedEvent]) -> Predictor {
        let records = events.iter().filter(|event| recorded_refusal(&event.request).is_some());
        Predictor {
            model: NamedAccountsModel::default(),
            unpredictable: BTreeSet::new(),
            refused_keys: records.filter_map(|event| own_key(&event.request)).collect(),
            sent_keys: BTreeSet::new(),
        }
    }

    /// Adds a numbered account of the client to the model.
    pub(crate) fn add_numbered(&mut self, account: AccountId, balance: u64) {
        let account = as_named(account);
        self.model.execute(&Request::open(&account, Limit::ZERO));
        self.model.execute(&Request::deposit("first", &account, Amount(balance)));
    }

    pub(crate) fn model(&self) -> &NamedAccountsModel {
        &self.model
    }

    pub(crate) fn can_predict(&self, account: &Account) -> bool {
        !self.unpredictable.contains(account)
    }

    /// The present balance of every account.
    pub(crate) fn balances(&self) -> impl Iterator<Item = (&Account, i128)> {
        self.model.accounts().filter_map(|account| Some((account, self.model.account(account)?.balance)))
    }

    /// Runs the client's next operation on the model, and panics if the answers differ. Returns
    /// whether the model could predict the answer. `has_effect` says whether this submission, as
    /// opposed to another one with its key, has or may have taken effect.
    pub(crate) fn check(&mut self, submission: &SubmittedOp, has_effect: bool) -> bool {
        match (&submission.op, definite(submission)) {
            (
                Op::Account(account) | Op::NamedBalance(account),
                Some(Outcome::Read(ReadOutcome::Account(info))),
            ) => self.check_balance(account, Some(info.balance)),
            (
                Op::Account(account) | Op::NamedBalance(account),
                Some(Outcome::Unserved(Unserved::Refused(Reason::UnknownAccount))),
            ) => self.check_balance(account, None),
            (Op::NamedBalance(account), Some(Outcome::Read(ReadOutcome::NamedBalance(balance)))) => {
                self.check_balance(account, Some(i128::from(*balance)))
            }
            (Op::Read(account, _), Some(Outcome::Read(ReadOutcome::Balance(balance)))) => {
                self.check_balance(&as_named(*account), Some(i128::from(*balance)))
            }
            (Op::Ledger { request, .. }, outcome) => self.check_write(&request.decode(), outcome, has_effect),
            (op, outcome) if let Some(WithKey { account, key, transfers, .. }) = WithKey::of(op) => {
                let named = |Transfer { from, to, amount }: &Transfer| {
                    NamedTransfer::new(&as_named(*from), &as_named(*to), Amount(amount.unsigned_abs()))
                };
                let key = String::from_utf8_lossy(key);
                let request = Request::transact(&key, &as_named(account), transfers.iter().map(named));
                self.check_write(&request, outcome, has_effect)
            }
            _ => false,
        }
    }

    fn check_balance(&self, account: &Account, balance: Option<i128>) -> bool {
        let expected = self.model.account(account).map(|info| info.balance);
        let is_right = balance == expected || !self.can_predict(account);
        assert!(is_right, "O1: {account} was read as {balance:?}, but the sequential model has {expected:?}");
        self.can_predict(account)
    }

    fn check_write(&mut self, request: &Request, outcome: Option<&Outcome>, has_effect: bool) -> bool {
        let key = own_key(request);
        let is_key_reused = key.clone().is_some_and(|key| !self.sent_keys.insert(key));
        if let Some(Outcome::Write(WriteOutcome::Refused(_))) = outcome {
            self.refused_keys.extend(key.clone());
        }
        // The verdict checks the answers under a key that a refusal has used up.
        if is_key_reused && !has_effect && key.is_some_and(|key| self.refused_keys.contains(&key)) {
            return false;
        }

        let sides = request.transfers.iter().flat_map(|transfer| [&transfer.from, &transfer.to]);
        let accounts: Vec<&Account> =
            sides.chain([&request.account]).filter(|account| !account.is_world()).collect();
        if outcome.is_none() || !accounts.iter().all(|account| self.can_predict(account)) {
            if has_effect {
                self.unpredictable.extend(accounts.into_iter().cloned());
            }
            return false;
        }
        let possible: &[ModelAnswer] = match outcome {
            Some(Outcome::Write(WriteOutcome::Stamped(_) | WriteOutcome::Repeated(_))) if has_effect => {
                &[ModelAnswer::New]
            }
            // O1: a later request may take the key while a refusal is recorded.
            Some(Outcome::Write(WriteOutcome::Differs(_))) => &[ModelAnswer::Repeated, ModelAnswer::Declined],
            Some(Outcome::Write(WriteOutcome::Stamped(_) | WriteOutcome::Repeated(_))) => {
                &[ModelAnswer::Repeated]
            }
            // With numbered accounts, a retry gets the same answer as the first attempt.
            Some(Outcome::Write(WriteOutcome::Committed)) => &[ModelAnswer::New, ModelAnswer::Repeated],
            // A request that finds its work done leaves its own key unused (L10). If that answer is
            // lost, the retry may follow a later `CANCEL` of the key, whose existence the verdict
            // checks.
            Some(Outcome::Write(WriteOutcome::Declined(decline)))
                if decline.cause == Cause::Cancelled
                    && !request.kind.pays()
                    && !request.labels.request_key().is_empty() =>
            {
                &[ModelAnswer::Declined, ModelAnswer::Repeated]
            }
            Some(Outcome::Write(
                WriteOutcome::Declined(_)
                | WriteOutcome::Refused(_)
                | WriteOutcome::Aborted(Reason::InsufficientBalance),
            )) => &[ModelAnswer::Declined],
            _ => return false,
        };
        let expected = self.model.execute(request);
        assert!(
            possible.contains(&expected),
            "O1: {request} was told {outcome:?}, but the sequential model gives {expected:?}"
        );
        true
    }
}
