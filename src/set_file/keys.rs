//! Idempotency keys and reserved money in the sequential model.

use std::collections::HashMap;

use super::keyed::Keyed;
use super::model::{ExpectedOutcome, SetFileModel};
use crate::base::types::{AccountId, Reason, Transfer};
use crate::calls::Intent;
use crate::calls::NumberedRequest::{self, Cancel, Hold, Post, Void};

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
    pub(super) fn run_keyed(&mut self, Keyed { key, request }: &Keyed) -> ExpectedOutcome {
        match self.needed_accounts(request) {
            Err(reason) => return ExpectedOutcome::Aborted(reason),
            Ok(accounts) if !self.have_majorities(&accounts) => return ExpectedOutcome::Unknown,
            Ok(_) => {}
        }

        let name = (request.default_owner(), key.clone());
        let (outcome, next) = self.apply(request, self.keys.0.get(&name).cloned());
        if let Some(next) = next {
            self.keys.0.insert(name, next);
        }
        outcome
    }

    /// Returns the accounts whose shards must answer, or the reason why `request` is invalid.
    fn needed_accounts(&self, request: &NumberedRequest) -> Result<Vec<AccountId>, Reason> {
        match *request {
            Hold { transfer, .. } => self.check(&[transfer]).map(|_| vec![transfer.from]),
            Void(account) | Cancel(account) => {
                self.home_of(account).map(|_| vec![account]).ok_or(Reason::UnknownAccount)
            }
            _ => self.check(request.transfers()),
        }
    }

    /// Applies `request` under a key with this `state`. Returns the outcome, and the key's new
    /// state if it changes.
    fn apply(
        &mut self,
        request: &NumberedRequest,
        state: Option<KeyState>,
    ) -> (ExpectedOutcome, Option<KeyState>) {
        let transfers = request.transfers();
        let done = Some(KeyState::Done(transfers.to_vec()));
        match (request, state) {
            (_, None) if request.intent() == Intent::Pay => match self.transfer(transfers) {
                Ok(()) => (ExpectedOutcome::Committed, done),
                Err(reason) => (ExpectedOutcome::Aborted(reason), None),
            },
            (_, Some(KeyState::Done(before)))
                if matches!(request.intent(), Intent::Pay | Intent::Post) && before == transfers =>
            {
                (ExpectedOutcome::Committed, None)
            }

            (Hold { transfer, .. }, None)
                if let Some(why) = self.shortage(transfer.from, (-transfer.amount).into()) =>
            {
                (ExpectedOutcome::Aborted(why), None)
            }
            (Hold { transfer, .. }, None) => {
                self.add(transfer.from, -transfer.amount);
                (ExpectedOutcome::Committed, Some(KeyState::Reserved(*transfer)))
            }
            (Hold { transfer, .. }, Some(KeyState::Reserved(held))) if held == *transfer => {
                (ExpectedOutcome::Committed, None)
            }

            (Post(_), Some(KeyState::Reserved(held)))
                if let [posted] = transfers
                    && (held.from, held.to) == (posted.from, posted.to)
                    && posted.amount <= held.amount =>
            {
                self.add(posted.from, held.amount - posted.amount);
                self.add(posted.to, posted.amount);
                (ExpectedOutcome::Committed, done)
            }
            (Post(_), Some(KeyState::Released)) => (ExpectedOutcome::NotReserved, None),

            (Void(account), Some(KeyState::Reserved(held))) => {
                self.add(*account, held.amount);
                (ExpectedOutcome::Committed, Some(KeyState::Released))
            }
            (Void(_), Some(KeyState::Released)) => (ExpectedOutcome::Committed, None),

            (_, None) => (ExpectedOutcome::NotReserved, None),
            (_, Some(_)) => (ExpectedOutcome::Aborted(Reason::IdReused), None),
        }
    }
}
