//! The answers of RESP, HTTP and the library, in the one form that the checks understand.

use super::steps::CustomerStep;
use crate::base::types::Reason;
use crate::calls::failure::Code;
use crate::coordinator::{Outcome, WriteOutcome};
use crate::ledger::{Account, Cause, Decline, Difference, Field, Mention, Request, Stamp};

/// The answer that a customer has received for one step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum CustomerAnswer {
    Outcome(Outcome),
    /// An ordered call of the library reports that the request has taken effect out of order (O5).
    Late(Stamp),
    /// The answer to a [`ReadStep`](super::steps::ReadStep).
    Numbers(Vec<i128>),
}

impl CustomerAnswer {
    pub(super) const UNKNOWN: CustomerAnswer = CustomerAnswer::Outcome(Outcome::Write(WriteOutcome::Unknown));
    /// The request had no effect, and the bank may not even have checked its idempotency key.
    pub(super) const NOT_DONE: CustomerAnswer =
        CustomerAnswer::Outcome(Outcome::Write(WriteOutcome::Skipped));

    pub(super) const ABOVE_HOLD: CustomerAnswer =
        CustomerAnswer::Outcome(Outcome::Write(WriteOutcome::Declined(Decline::ABOVE_HOLD)));

    /// The stamp of a write that has taken effect in order.
    pub(super) fn stamp(&self) -> Option<Stamp> {
        match self {
            CustomerAnswer::Outcome(Outcome::Write(
                WriteOutcome::Stamped(stamp) | WriteOutcome::Repeated(stamp),
            )) => Some(*stamp),
            CustomerAnswer::Outcome(Outcome::Write(WriteOutcome::Differs(difference))) => {
                Some(difference.original)
            }
            _ => None,
        }
    }

    pub(super) fn differs(field: &str, original: &str) -> CustomerAnswer {
        let field = Field::from_name(field).expect("a field");
        let original = original.parse().expect("a stamp");
        CustomerAnswer::Outcome(WriteOutcome::Differs(Difference { field, original }).into())
    }

    /// Marks a refusal as final, if its client was told so. A used key needs no such mark.
    pub(super) fn final_if(self, is_final: bool) -> CustomerAnswer {
        let decline = match self {
            CustomerAnswer::Outcome(Outcome::Write(outcome)) if is_final => match outcome {
                WriteOutcome::Declined(Decline { cause: Cause::KeyReused | Cause::Cancelled, .. }) => {
                    return self;
                }
                WriteOutcome::Declined(decline) => decline,
                WriteOutcome::Aborted(Reason::InsufficientBalance) => Cause::Insufficient.into(),
                _ => panic!("L15: {outcome:?} is marked as final"),
            },
            _ => return self,
        };
        CustomerAnswer::Outcome(WriteOutcome::Refused(decline).into())
    }

    /// Returns the refusal of `request` for `cause`, because of its first account that satisfies
    /// `is_blamed`.
    pub(super) fn declined(
        request: &Request,
        cause: Cause,
        is_blamed: impl Fn(&Account) -> bool,
    ) -> CustomerAnswer {
        let mut mentions = (0..=2 * request.transfers.len() as u16).map(Mention);
        let mention = mentions.find(|mention| is_blamed(request.account_at(*mention)));
        let mention =
            mention.unwrap_or_else(|| panic!("T8: {request} was refused as {cause} for another account"));
        CustomerAnswer::Outcome(Outcome::Write(WriteOutcome::Declined(Decline { cause, mention })))
    }

    /// Converts an error of RESP or HTTP. For named accounts, the message of a refusal begins with
    /// the name of an account.
    pub(super) fn error(step: &CustomerStep, code: &str, message: &str) -> CustomerAnswer {
        let code = Code::from_name(code).unwrap_or_else(|| panic!("{code} is no code"));
        let cause = Cause::ALL.into_iter().find(|cause| Code::from(*cause) == code);
        match (step, code, cause) {
            (CustomerStep::Write(_) | CustomerStep::Numbered(_), Code::Unknown, _) => CustomerAnswer::UNKNOWN,
            (_, Code::Busy | Code::Unavailable | Code::NoQuorum | Code::StorageFull | Code::Locked, _) => {
                CustomerAnswer::NOT_DONE
            }

            // A shard that has just been created may not have the newest rules yet.
            (CustomerStep::Write(_), Code::AboveHold, _) => CustomerAnswer::ABOVE_HOLD,
            (CustomerStep::Write(_), Code::IdReused, _) => {
                CustomerAnswer::Outcome(Outcome::Write(WriteOutcome::Declined(Cause::KeyReused.into())))
            }
            (CustomerStep::Write(request), _, Some(cause)) => {
                CustomerAnswer::declined(request, cause, |account| {
                    message.starts_with(&format!("{account} "))
                })
            }
            (CustomerStep::Numbered(_), Code::Insufficient, _) => {
                CustomerAnswer::Outcome(Outcome::Write(WriteOutcome::Aborted(Reason::InsufficientBalance)))
            }
            _ => panic!("T8: {step:?} was told {code} {message}"),
        }
    }
}
