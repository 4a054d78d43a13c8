//! Follows a reservation through the answers under its key, and expresses it as transfers, which
//! the checker of histories understands.
//!
//! Each reservation has an *escrow* account behind those of the bank. `HOLD` pays into it. `POST`
//! pays out to the receiver and the rest to the payer; `VOID` and the expiry pay everything back.

use shardpaxosbank::internal::sim::serializability::{Call, Reply};
use shardpaxosbank::types::{AccountId, Reason, Transfer};

use super::record::{Answer, Request};

/// The answer to a request that comes after the end of a reservation and does not fit it.
const SPENT: Answer = Answer::Refused(Reason::IdReused);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Nothing has been reserved.
    Requested,
    Reserved,
    Posted(Transfer),
    /// The reservation was voided or has expired.
    Released,
}

#[derive(Debug)]
pub struct Reservation {
    transfer: Transfer,
    expires: bool,
    escrow: AccountId,
    /// The moment at which its `HOLD` was invoked.
    since: u64,
    stage: Stage,
}

/// A movement of money, or its refusal, and the earliest moment at which it can have happened.
pub type Effect = (Call, Reply, u64);

impl Reservation {
    pub fn new(transfer: Transfer, expires: bool, escrow: AccountId, since: u64) -> Reservation {
        Reservation { transfer, expires, escrow, since, stage: Stage::Requested }
    }

    /// The transfer for which money is still reserved.
    pub fn reserved(&self) -> Option<Transfer> {
        (self.stage == Stage::Reserved).then_some(self.transfer)
    }

    pub fn posted(&self) -> Option<Transfer> {
        if let Stage::Posted(transfer) = self.stage { Some(transfer) } else { None }
    }

    /// Whether the bank still owes the money, which it had to give back by itself.
    pub fn is_overdue(&self) -> bool {
        self.expires && self.stage == Stage::Reserved
    }

    /// Takes the next answer under the key. Returns `None` if no correct bank gives it.
    pub fn advance(&mut self, request: &Request, invoked: u64, answer: Answer) -> Option<Vec<Effect>> {
        use {Answer::*, Request::*, Stage::*};
        let Transfer { from, amount, .. } = self.transfer;
        let hold = |reply| (Call::Transfer(Transfer { from, to: self.escrow, amount }), reply, invoked);
        let back = |amount| Transfer { from: self.escrow, to: from, amount };
        // A reservation that expires may have done so long before anybody asks.
        let since = if self.expires { self.since } else { invoked };
        let release = (Call::Transfer(back(amount)), Reply::Committed, since);
        let (stage, effects) = match (self.stage, request, answer) {
            (Requested, Hold { .. }, Done) => (Reserved, vec![hold(Reply::Committed)]),
            // An attempt whose reply was lost made the reservation, which has expired since.
            (Requested, Hold { .. }, SPENT) if self.expires => {
                (Released, vec![hold(Reply::Committed), release])
            }
            (Requested, Hold { .. }, Refused(reason)) if answer != SPENT => {
                (Requested, vec![hold(Reply::Aborted(reason))])
            }
            (Reserved, Post(posted), Done) => {
                let rest = Some(back(amount - posted.amount)).filter(|rest| rest.amount > 0);
                let transfers = [Transfer { from: self.escrow, ..*posted }].into_iter().chain(rest);
                (Posted(*posted), vec![(Call::Transaction(transfers.collect()), Reply::Committed, invoked)])
            }
            (Reserved, Void(_), Done) => (Released, vec![release]),
            (Reserved, Hold { .. }, SPENT) | (Reserved, Post(_), NotReserved) if self.expires => {
                (Released, vec![release])
            }
            (stage, ..) if Some(answer) == self.answer_to_repetition(request) => (stage, vec![]),
            _ => return None,
        };
        self.stage = stage;
        Some(effects)
    }

    /// The answer to a request that changes nothing at this stage.
    fn answer_to_repetition(&self, request: &Request) -> Option<Answer> {
        match (self.stage, request) {
            (Stage::Reserved, Request::Hold { .. }) | (Stage::Released, Request::Void(_)) => {
                Some(Answer::Done)
            }
            (Stage::Posted(posted), Request::Post(again)) if posted == *again => Some(Answer::Done),
            (Stage::Released, Request::Post(_)) => Some(Answer::NotReserved),
            (Stage::Posted(_) | Stage::Released, _) => Some(SPENT),
            (Stage::Requested | Stage::Reserved, _) => None,
        }
    }
}
