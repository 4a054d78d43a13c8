//! The reasons for which shards refuse a valid request.

use serde::{Deserialize, Serialize};

use crate::base::types::named_enum;
use crate::ledger::{Account, Metadata, Vocabulary};

named_enum! {
    /// Why the bank did nothing for a request. If several causes apply, the first in this order is
    /// reported.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
    #[non_exhaustive]
    #[repr(u8)]
    pub enum Cause {
        /// The idempotency key was cancelled.
        Cancelled = 1 => "cancelled",
        /// The idempotency key was used for a different request, or another request has posted the
        /// reservation.
        KeyReused = 2 => "id-reused",
        /// No money is reserved under the key.
        NotReserved = 3 => "not-reserved",
        /// Nobody has opened the account.
        UnknownAccount = 4 => "unknown-account",
        /// The account was opened with another limit.
        Exists = 5 => "exists",
        Closed = 6 => "closed",
        Frozen = 7 => "frozen",
        /// The account cannot be closed, because it has money, debts or reservations.
        NotEmpty = 8 => "not-empty",
        /// The available balance and the limit do not cover the debit, or a post exceeds its
        /// reservation.
        Insufficient = 9 => "insufficient-balance",
        /// The balance would not fit into 64 signed bits.
        Overflow = 10 => "overflow",
        /// After the edit, the metadata of the account would exceed its limits.
        MetadataFull = 11 => "metadata-full",
    }
}

impl Cause {
    pub(crate) fn from_code(code: u8) -> Option<Cause> {
        Cause::ALL.into_iter().find(|cause| *cause as u8 == code)
    }

    /// Says what is wrong with the account, and what to do.
    pub(crate) fn explain(self, account: &Account, words: &Vocabulary) -> String {
        self.explain_with(account, &self.remedy(None, words))
    }

    /// Like [`Cause::explain`], with another remedy.
    pub(crate) fn explain_with(self, account: &Account, remedy: &str) -> String {
        format!("{account} {}; nothing was done: {remedy}", self.fault())
    }

    /// Like [`Cause::explain`], for a refusal that is final (L15).
    pub(crate) fn explain_final(self, account: &Account, words: &Vocabulary) -> String {
        let remedy = match self {
            Cause::Cancelled | Cause::KeyReused => return self.explain(account, words),
            Cause::Closed | Cause::Frozen | Cause::Insufficient | Cause::Overflow => self.cure(words),
            _ => self.remedy(None, words),
        };
        let separator = if remedy.is_empty() { "" } else { "; " };
        self.explain_with(account, &format!("{remedy}{separator}{}", words.final_advice()))
    }

    fn fault(self) -> &'static str {
        match self {
            Cause::Cancelled => "has cancelled this key",
            Cause::KeyReused => "has another request under this key, or on this reservation",
            Cause::NotReserved => "has no reservation under this key",
            Cause::UnknownAccount => "was never opened",
            Cause::Exists => "was opened with another limit",
            Cause::Closed => "is closed",
            Cause::Frozen => "is frozen",
            Cause::NotEmpty => "has a balance or reservations",
            Cause::Insufficient => "has too little available",
            Cause::Overflow => "would have a balance beyond 64 bits",
            Cause::MetadataFull => "would have too much metadata",
        }
    }

    /// The remedy of a refusal that is not final.
    ///
    /// An earlier attempt may still arrive, so no remedy pays under another key before the first
    /// one is cancelled. A cancellation on any account but the `key_owner` would stop nothing.
    /// Without a `key_owner`, the remedy has to be safe for every kind of request.
    pub(crate) fn remedy(self, key_owner: Option<&Account>, words: &Vocabulary) -> String {
        let Vocabulary { key, lookup, open, limit, void, cancel, .. } = words;

        match self {
            Cause::Cancelled => format!("a new request needs another {key}"),
            Cause::KeyReused => format!(
                "{lookup} shows that request, which may have made this payment already; if it was refused, a new \
                 try needs a new {key}; if it says `recovered in part`, leave the payment to an operator; while a \
                 reservation is open, {void} ends it"
            ),
            Cause::NotReserved => "it never had one, or that was voided or has ended".into(),
            Cause::UnknownAccount => format!("check the spelling, or open it with {open}"),
            Cause::Exists => format!("{limit} changes that"),
            Cause::MetadataFull => format!(
                "an account has at most {} pairs, with {} bytes together; remove some names, or shorten their values",
                Metadata::MAX_PAIRS,
                Metadata::MAX_BYTES
            ),
            Cause::NotEmpty => format!("end those with {void}, and bring the balance to 0 first"),
            Cause::Closed | Cause::Frozen | Cause::Insufficient | Cause::Overflow => {
                let retry = self.retry_advice(words);
                match key_owner {
                    Some(owner) => format!(
                        "{retry}the key belongs to {owner}, so cancel it there with {cancel} before you pay in another way"
                    ),
                    None => format!(
                        "{retry}pay in another way only after {cancel} has cancelled the request's own {key} on its \
                         account, or for a post after {void} has ended the reservation; a reversal without its own \
                         {key} cannot be stopped"
                    ),
                }
            }
        }
    }

    /// Whether the state of an account stands in the way, so that a client may want to pay in
    /// another way.
    pub(crate) fn prevents_payment(self) -> bool {
        matches!(self, Cause::Closed | Cause::Frozen | Cause::Insufficient | Cause::Overflow)
    }

    /// Says how the same request can succeed, as the start of a remedy. It is empty if the cause is
    /// permanent.
    pub(crate) fn retry_advice(self, words: &Vocabulary) -> String {
        match self.cure(words) {
            cure if cure.is_empty() => cure,
            cure => format!("{cure}; then retry with the same {}; ", words.key),
        }
    }

    fn cure(self, Vocabulary { open, limit, unfreeze, .. }: &Vocabulary) -> String {
        match self {
            Cause::Frozen => format!("{unfreeze} lifts that"),
            Cause::Insufficient => format!("fund it, or allow an overdraft with {limit}"),
            Cause::Overflow => "move money out of it".into(),
            Cause::UnknownAccount => format!("open it with {open}"),
            _ => String::new(),
        }
    }
}

/// A position at which a request names an account: as its owner, or as the sender or the receiver
/// of a transfer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Mention(pub(crate) u16);

impl Mention {
    /// The account to which the request and its key belong.
    pub const OWNER: Mention = Mention(0);

    /// The sender of the transfer with this index, counted from 0.
    pub fn sender(index: u16) -> Mention {
        Mention(2 * index + 1)
    }

    pub fn receiver(index: u16) -> Mention {
        Mention(2 * index + 2)
    }
}

/// A refusal, and the account that it concerns: see
/// [`Request::account_at`](super::Request::account_at).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Decline {
    pub cause: Cause,
    pub mention: Mention,
}

/// Two refusals are special cases of [`Cause::KeyReused`], and are stored and sent as
/// such. Otherwise that cause concerns the owner.
impl Decline {
    /// A `POST` exceeds its reservation.
    pub(crate) const ABOVE_HOLD: Decline = Decline { cause: Cause::KeyReused, mention: Mention(1) };
    /// A `POST` with a request key equals the one that has taken effect without any (A5).
    pub(crate) const POSTED_WITHOUT_KEY: Decline = Decline { cause: Cause::KeyReused, mention: Mention(2) };
}

impl From<Cause> for Decline {
    fn from(cause: Cause) -> Decline {
        Decline { cause, mention: Mention::OWNER }
    }
}
