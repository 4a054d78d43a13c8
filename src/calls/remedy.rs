//! The messages of [failures](Failure): the cause, and a remedy in the words of the client's
//! interface.
//!
//! A failure that is not final ends only one attempt. An earlier attempt under the same key may
//! have paid, or may still be on its way. Its remedy therefore never sends money under another key,
//! unless the first one is cancelled.

use std::fmt::{self, Display};

use crate::base::types::Reason;
use crate::calls::failure::{Advice, DeclinedRequest, Failure};
use crate::ledger::{Account, Cause, Difference, Field, Kind, Unread, Vocabulary};

pub(crate) const NOT_FINAL: &str = "this refusal is not final";

impl Failure {
    pub(crate) fn message(&self, words: &Vocabulary) -> String {
        let Vocabulary { key, force, lookup, void, .. } = words;
        match self {
            Failure::Aborted(reason) => abort_message(*reason, words),
            Failure::Declined { cause, account, request } => decline_message(*cause, account, request, words),
            Failure::Final(refusal) => final_message(refusal, words),
            Failure::Differs(Difference { field, .. }, None) => format!(
                "this key belongs to a request with another {field}, which has taken effect; nothing was done: a \
                 retry must not change it, and a new request needs a new {key}"
            ),
            Failure::Differs(Difference { field, original }, Some(owner)) => format!(
                "{owner} has the same request with another {field}, which took effect at {original}; nothing was \
                 done: a retry must not change that field, and only a separate payment needs a new {key}{}",
                if *field == Field::Metadata { "; an edit changes the metadata of an account" } else { "" }
            ),
            Failure::ReversalDiffers(owner) => format!(
                "this entry is reversed already, or another request has this {key}; nothing was done: to retry that \
                 reversal, send the same {key} and {force} as before; the keys of its reversals belong to {owner}"
            ),
            Failure::KeyConflict(Kind::Cancel, account) => format!(
                "{account} has a request that took effect with this key, so the cancellation came too late; nothing \
                 was done: {lookup} shows whether it has paid or only reserved; while a reservation is open, {void} \
                 ends it"
            ),
            Failure::KeyConflict(Kind::Void, account) => format!(
                "{account} has posted this reservation already, or this key belongs to another request; nothing was \
                 done: {lookup} shows what was paid"
            ),
            Failure::KeyConflict(_, account) => format!(
                "{account} has posted this reservation already with another request, or this post does not match \
                 what its key has reserved, or another request has used its {key}; nothing was done: {lookup} with \
                 the reservation's key shows what was reserved and paid; while a reservation is open, {void} ends it"
            ),
            Failure::AboveHold => format!(
                "the amount is more than is reserved; nothing was done, and the reservation is still open: post up to \
                 its amount, or end it with {void}; {NOT_FINAL}"
            ),
            Failure::PostedWithoutKey(account) => format!(
                "{account} has posted this reservation already, without this {key}; nothing was done: {lookup} with \
                 the reservation's key shows that payment"
            ),
            Failure::Cancelled => format!("this key is cancelled; nothing was done: a new request needs another {key}"),
            Failure::CancelTooLate => {
                "a request with this key has taken effect, so the cancellation came too late; nothing was done".into()
            }
            Failure::KeyMismatch => "this key does not match the request: it is for another account or amount, or it \
                                     was spent or given back, or its time is over; nothing was done"
                .into(),
            Failure::NotReserved => "no money is reserved under this key: it never was, it was given back, or its \
                                     time is over; nothing was done"
                .into(),
            Failure::KeysFull => format!(
                "the bank has reached its limit of idempotency keys ([keep] keys in cluster.toml); this \
                 request was not executed, send it again later with the same {key}"
            ),
            Failure::TimeInDoubt => format!(
                "the clocks of this account's cluster disagree, so this reservation could end much too early; nothing \
                 was done: send it again with the same {key}, either later or with a longer time; `bank status` names \
                 the clocks"
            ),
            Failure::Unsupported => "a cluster still follows the rules of an older release, which does not know this \
                                     request; nothing was done, all of its servers must be up and run this release, \
                                     and a held level needs `bank raise-level`"
                .into(),
            Failure::SessionFull { last } => {
                format!("a session has the IDs 1 to {last}; nothing was done, open another one with SESSION")
            }
            Failure::SessionClosed => "the session is closed; nothing was done, open another one with SESSION".into(),
            Failure::SessionForgotten => "the session was never opened, or nobody used it for so long that the bank \
                                          has forgotten it and what became of its transfers, or a reshard has ended \
                                          it; look at the balances, and open another one with SESSION"
                .into(),
            Failure::Unknown { advice, obstacle, .. } => {
                let why = obstacle.map_or(String::new(), |reason| format!(" while {}", reason.obstacle()));
                format!("it may or may not take effect{why}; {}", advice.message(words))
            }
            Failure::LookupUnanswered => "too few servers of a shard are up to tell what became of it; ask \
                                          again later, and do not send it under another ID until you know \
                                          the outcome"
                .into(),
            Failure::ReadUnanswered => "too few servers of a shard are up to answer; ask again later".into(),
            Failure::QueryRefused(Unread::UnknownAccount(account)) => {
                format!("{account} was never opened; check the spelling, or open it with {}", words.open)
            }
            Failure::QueryRefused(why) => why.to_string(),
            Failure::Denied(why) => format!("{why}; nothing was done"),
            Failure::Overloaded(id) => {
                let same = id.map_or(format!("the same {key} if it has one"), |id| format!("ID {id}"));
                format!("too many requests are under way; this one was not taken, send it again later, with {same}")
            }
            Failure::Rejected(message) | Failure::Other { message, .. } => message.clone(),
        }
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message(&Vocabulary::COMMANDS))
    }
}

impl Advice {
    pub(crate) fn message(self, Vocabulary { key, account, .. }: &Vocabulary) -> String {
        match self {
            Advice::SameKey => format!("send it again with the same {key}"),
            Advice::SameId(id) => {
                format!("send it again with ID {id}, or ask with TXN {id}; never send it under another ID")
            }
            Advice::SameReversal => "send the same reversal again".into(),
            Advice::CheckAccount => format!("send it again, or look at the account with {account}"),
            Advice::CheckBalances => "look at the balances before you send it again".into(),
        }
    }
}

fn final_message(refusal: &Failure, words: &Vocabulary) -> String {
    let cause = match refusal {
        _ if refusal.is_final() => return refusal.message(words),
        Failure::Declined { cause, account, .. } => {
            let message = cause.explain_final(account, words);
            return match refusal.key_owner().filter(|owner| *owner != account) {
                Some(owner) => format!("{message}; the key belongs to {owner}"),
                None => message,
            };
        }
        Failure::Aborted(Reason::InsufficientBalance) => {
            "the sender has less than the amount; nothing was done".into()
        }
        Failure::AboveHold => format!(
            "the amount is more than was reserved; nothing was done: if the reservation is still open, post up to \
             its amount, or end it with {}",
            words.void
        ),
        _ => refusal.message(words),
    };
    format!("{cause}; {}", words.final_advice())
}

fn abort_message(reason: Reason, words: &Vocabulary) -> String {
    let key = words.key;
    // The bank stores an abort under the transfer's id, so each retry with that id gets it again.
    let with_id =
        if words.has_session_ids { "; only a session ID is used up, so take the next one" } else { "" };
    let retry = |cause: &str, when: &str| {
        format!("{cause}; nothing was done: send it again {when}, with the same {key} if it has one{with_id}")
    };

    match reason {
        Reason::InvalidAmount => "the amount must be at least 1".into(),
        Reason::SameAccount => "sender and receiver must be different accounts".into(),
        Reason::UnknownAccount => "the bank has no such account, choose another one".into(),
        Reason::NoQuorum => retry("too few servers of a shard are up", "later"),
        Reason::StorageFull => retry("the disks of a shard are full", "when there is space"),
        Reason::LockContention => retry("transfers in progress have locked an account or its money", "in a moment"),
        Reason::NoSession => retry("the bank has reached its limit of open sessions", "later"),
        Reason::InsufficientBalance => retry("the sender has less than the amount", "when the money is there"),
        Reason::IdReused => {
            "this id or key belongs to another transfer; nothing was done, check whether that one made this payment"
                .into()
        }
    }
}

fn decline_message(cause: Cause, account: &Account, request: &DeclinedRequest, words: &Vocabulary) -> String {
    let Vocabulary { key, open, void, cancel, .. } = words;
    let retry = cause.retry_advice(words);
    let remedy = match (request, cause) {
        (DeclinedRequest::Cancel, Cause::UnknownAccount) => format!(
            "the key is not cancelled, and its request can still pay once the account is opened; check the spelling, \
             or open the account with {open} and then cancel the key again"
        ),
        (DeclinedRequest::Other, Cause::Closed) => "that is permanent, so use another account".into(),
        (DeclinedRequest::Keyed { .. }, Cause::UnknownAccount) => {
            format!("{}; then retry with the same {key}", cause.remedy(None, words))
        }
        (DeclinedRequest::Cancel | DeclinedRequest::Other, _) | (_, Cause::Cancelled) => {
            cause.remedy(None, words)
        }
        (DeclinedRequest::Post { key_owner }, _) if cause.prevents_payment() => format!(
            "{retry}cancelling a key may not stop this post, so end the reservation of {key_owner} with {void}, and \
             pay in another way only if that succeeds"
        ),
        (DeclinedRequest::Keyed { key_owner } | DeclinedRequest::Post { key_owner }, _) => {
            cause.remedy(Some(key_owner), words)
        }
        (DeclinedRequest::Reversal { key_owner, has_key: true }, _) => format!(
            "{retry}the key of this reversal belongs to {key_owner}, so cancel it there with {cancel} before you \
             refund in another way"
        ),
        (DeclinedRequest::Reversal { has_key: false, .. }, _) => format!(
            "{retry}without its own {key}, an earlier attempt of this reversal cannot be cancelled, so a refund in \
             another way may pay twice"
        ),
    };

    let message = cause.explain_with(account, &remedy);
    match (request, cause) {
        (DeclinedRequest::Cancel | DeclinedRequest::Other, _) | (_, Cause::Cancelled | Cause::KeyReused) => {
            message
        }
        _ => format!("{message}; {NOT_FINAL}"),
    }
}
