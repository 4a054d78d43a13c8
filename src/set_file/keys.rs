//! Idempotency keys and reserved money in the sequential model.

use std::collections::HashMap;

use super::keyed::{Action, Keyed};
use super::model::{ExpectedOutcome, SetFileModel};
use crate::base::types::{AccountId, Reason, Transfer};

/// The state that the bank remembers under a key.
#[derive(Clone, PartialEq, Eq, Debug)]
enum KeyState {
    /// These transfers were made.
    Done(Vec<Transfer>),
    Reserved(Transfer),
    /// Reserved money was given back.
    Released,
}

/// The state of every used key. A key is scoped to the account that pays, or to the lowest one if
/// several pay.
#[derive(Clone, Default, Debug)]
pub(super) struct KeyTable(HashMap<(AccountId, String), KeyState>);

impl SetFileModel {
    /// Runs a row with a key. Its transfers take effect atomically.
    pub(super) fn run_keyed(&mut self, Keyed { key, action }: &Keyed) -> ExpectedOutcome {
        match self.needed_accounts(action) {
            Err(reason) => return ExpectedOutcome::Aborted(reason),
            Ok(accounts) if !self.have_majorities(&accounts) => return ExpectedOutcome::Unknown,
            Ok(_) => {}
        }

        let name = (owner_of_key(action), key.clone());
        let (outcome, next) = self.apply(action, self.keys.0.get(&name).cloned());
        if let Some(next) = next {
            self.keys.0.insert(name, next);
        }
        outcome
    }

    /// Returns the accounts whose shards must answer, or the reason why `action` is invalid.
    fn needed_accounts(&self, action: &Action) -> Result<Vec<AccountId>, Reason> {
        match *action {
            Action::Pay(_) | Action::Post(_) => self.check(action.transfers()),
            Action::Hold { transfer, .. } => self.check(&[transfer]).map(|_| vec![transfer.from]),
            Action::Void(account) if self.home_of(account).is_none() => Err(Reason::UnknownAccount),
            Action::Void(account) => Ok(vec![account]),
        }
    }

    /// Applies `action` under a key with this `state`. Returns the outcome, and the key's new state
    /// if it changes.
    fn apply(&mut self, action: &Action, state: Option<KeyState>) -> (ExpectedOutcome, Option<KeyState>) {
        let done = Some(KeyState::Done(action.transfers().to_vec()));
        match (action, state) {
            (Action::Pay(transfers), None) => match self.transfer(transfers) {
                Ok(()) => (ExpectedOutcome::Committed, done),
                Err(reason) => (ExpectedOutcome::Aborted(reason), None),
            },
            (Action::Pay(_) | Action::Post(_), Some(KeyState::Done(before)))
                if before == action.transfers() =>
            {
                (ExpectedOutcome::Committed, None)
            }

            (Action::Hold { transfer, .. }, None)
                if let Some(why) = self.shortage(transfer.from, (-transfer.amount).into()) =>
            {
                (ExpectedOutcome::Aborted(why), None)
            }
            (Action::Hold { transfer, .. }, None) => {
                self.add(transfer.from, -transfer.amount);
                (ExpectedOutcome::Committed, Some(KeyState::Reserved(*transfer)))
            }
            (Action::Hold { transfer, .. }, Some(KeyState::Reserved(held))) if held == *transfer => {
                (ExpectedOutcome::Committed, None)
            }

            (Action::Post(posted), Some(KeyState::Reserved(held)))
                if (held.from, held.to) == (posted.from, posted.to) && posted.amount <= held.amount =>
            {
                self.add(posted.from, held.amount - posted.amount);
                self.add(posted.to, posted.amount);
                (ExpectedOutcome::Committed, done)
            }
            (Action::Post(_), None | Some(KeyState::Released)) => (ExpectedOutcome::NotReserved, None),

            (Action::Void(account), Some(KeyState::Reserved(held))) => {
                self.add(*account, held.amount);
                (ExpectedOutcome::Committed, Some(KeyState::Released))
            }
            (Action::Void(_), Some(KeyState::Released)) => (ExpectedOutcome::Committed, None),
            (Action::Void(_), None) => (ExpectedOutcome::NotReserved, None),

            (_, Some(_)) => (ExpectedOutcome::Aborted(Reason::IdReused), None),
        }
    }
}

/// Returns the account to which the key of `action` is scoped.
fn owner_of_key(action: &Action) -> AccountId {
    match action {
        Action::Pay(transfers) => {
            transfers.iter().map(|transfer| transfer.from).min().expect("a row has transfers")
        }
        Action::Hold { transfer, .. } | Action::Post(transfer) => transfer.from,
        Action::Void(account) => *account,
    }
}
