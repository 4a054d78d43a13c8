//! Idempotency keys and reserved money in the sequential model.

use std::collections::HashMap;

use super::keyed::{Action, RowKey};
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
    pub(super) fn run_keyed(&mut self, keyed: &RowKey, transfers: &[Transfer]) -> ExpectedOutcome {
        let payer = transfers.iter().map(|transfer| transfer.from).min().expect("a row has transfers");
        let name = (payer, keyed.key.clone());
        let state = self.keys.0.get(&name).cloned();
        let reused = ExpectedOutcome::Aborted(Reason::IdReused);
        let (outcome, next) = match (keyed.action, state) {
            (Action::Void, _) if self.home_of(payer).is_none() => {
                return ExpectedOutcome::Aborted(Reason::UnknownAccount);
            }
            (Action::Void, _) if !self.have_majorities(&[payer]) => return ExpectedOutcome::Unknown,
            (Action::Void, Some(KeyState::Reserved(held))) => {
                self.add(payer, held.amount);
                (ExpectedOutcome::Committed, Some(KeyState::Released))
            }
            (Action::Void, Some(KeyState::Released)) => (ExpectedOutcome::Committed, None),
            (Action::Void, Some(KeyState::Done(_))) => (reused, None),
            (Action::Void, None) => (ExpectedOutcome::NotReserved, None),
            (action, state) => match self.check(transfers) {
                Err(reason) => return ExpectedOutcome::Aborted(reason),
                Ok(accounts) => {
                    let needed = if matches!(action, Action::Hold { .. }) { vec![payer] } else { accounts };
                    if !self.have_majorities(&needed) {
                        return ExpectedOutcome::Unknown;
                    }
                    self.spend(action, state, transfers)
                }
            },
        };
        if let Some(next) = next {
            self.keys.0.insert(name.clone(), next);
        }
        outcome
    }

    /// Pays, reserves, or pays with reserved money. Returns the outcome, and the key's new state if
    /// it changes.
    fn spend(
        &mut self,
        action: Action,
        state: Option<KeyState>,
        transfers: &[Transfer],
    ) -> (ExpectedOutcome, Option<KeyState>) {
        let first = transfers[0];
        let reused = ExpectedOutcome::Aborted(Reason::IdReused);
        let done = Some(KeyState::Done(transfers.to_vec()));
        match (action, state) {
            (Action::Pay, None) => match self.transfer(transfers) {
                Ok(()) => (ExpectedOutcome::Committed, done),
                Err(reason) => (ExpectedOutcome::Aborted(reason), None),
            },
            (Action::Pay | Action::Post, Some(KeyState::Done(before))) if before == transfers => {
                (ExpectedOutcome::Committed, None)
            }
            (Action::Hold { .. }, None)
                if let Some(why) = self.shortage(first.from, (-first.amount).into()) =>
            {
                (ExpectedOutcome::Aborted(why), None)
            }
            (Action::Hold { .. }, None) => {
                self.add(first.from, -first.amount);
                (ExpectedOutcome::Committed, Some(KeyState::Reserved(first)))
            }
            (Action::Hold { .. }, Some(KeyState::Reserved(held))) if held == first => {
                (ExpectedOutcome::Committed, None)
            }
            (Action::Post, Some(KeyState::Reserved(held)))
                if (held.from, held.to) == (first.from, first.to) && first.amount <= held.amount =>
            {
                self.add(first.from, held.amount - first.amount);
                self.add(first.to, first.amount);
                (ExpectedOutcome::Committed, done)
            }
            (Action::Post, None | Some(KeyState::Released)) => (ExpectedOutcome::NotReserved, None),
            _ => (reused, None),
        }
    }
}
