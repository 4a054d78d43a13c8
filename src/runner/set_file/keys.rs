//! Idempotency keys and reserved money in the sequential model.

use std::collections::BTreeMap;

use super::keyed::{Action, Keyed};
use super::model::{Model, Outcome};
use crate::base::types::{AccountId, Reason, Transfer};

/// The state that the bank remembers under a key.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Known {
    /// These transfers were made.
    Done(Vec<Transfer>),
    Reserved(Transfer),
    /// Reserved money was given back.
    Released,
}

/// The state of every used key. A key is scoped to the account that pays.
#[derive(Clone, Default, Debug)]
pub(super) struct Keys(BTreeMap<(AccountId, String), Known>);

impl Model {
    /// Runs a row with a key. Its transfers take effect atomically.
    pub(super) fn run_keyed(&mut self, keyed: &Keyed, transfers: &[Transfer]) -> Outcome {
        let payer = transfers.iter().map(|transfer| transfer.from).min().expect("a row has transfers");
        let name = (payer, keyed.key.clone());
        let known = self.keys.0.get(&name).cloned();
        let reused = Outcome::Aborted(Reason::IdReused);
        let (outcome, next) = match (keyed.action, known) {
            (Action::Void, _) if self.home_of(payer).is_none() => {
                return Outcome::Aborted(Reason::UnknownAccount);
            }
            (Action::Void, _) if !self.reaches(&[payer]) => return Outcome::Unknown,
            (Action::Void, Some(Known::Reserved(held))) => {
                self.add(payer, held.amount);
                (Outcome::Committed, Some(Known::Released))
            }
            (Action::Void, Some(Known::Released)) => (Outcome::Committed, None),
            (Action::Void, Some(Known::Done(_))) => (reused, None),
            (Action::Void, None) => (Outcome::NotReserved, None),
            (action, known) => match self.check(transfers) {
                Err(reason) => return Outcome::Aborted(reason),
                Ok(accounts) => {
                    let needed = if matches!(action, Action::Hold { .. }) { vec![payer] } else { accounts };
                    if !self.reaches(&needed) {
                        return Outcome::Unknown;
                    }
                    self.spend(action, known, transfers)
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
        known: Option<Known>,
        transfers: &[Transfer],
    ) -> (Outcome, Option<Known>) {
        let first = transfers[0];
        let reused = Outcome::Aborted(Reason::IdReused);
        let done = Some(Known::Done(transfers.to_vec()));
        match (action, known) {
            (Action::Pay, None) => match self.transfer(transfers) {
                Ok(()) => (Outcome::Committed, done),
                Err(reason) => (Outcome::Aborted(reason), None),
            },
            (Action::Pay | Action::Post, Some(Known::Done(before))) if before == transfers => {
                (Outcome::Committed, None)
            }
            (Action::Hold { .. }, None) if self.balance(first.from) < first.amount.unsigned_abs() => {
                (Outcome::Aborted(Reason::InsufficientBalance), None)
            }
            (Action::Hold { .. }, None) => {
                self.add(first.from, -first.amount);
                (Outcome::Committed, Some(Known::Reserved(first)))
            }
            (Action::Hold { .. }, Some(Known::Reserved(held))) if held == first => (Outcome::Committed, None),
            (Action::Post, Some(Known::Reserved(held)))
                if (held.from, held.to) == (first.from, first.to) && first.amount <= held.amount =>
            {
                self.add(first.from, held.amount - first.amount);
                self.add(first.to, first.amount);
                (Outcome::Committed, done)
            }
            (Action::Post, None | Some(Known::Released)) => (Outcome::NotReserved, None),
            _ => (reused, None),
        }
    }
}
