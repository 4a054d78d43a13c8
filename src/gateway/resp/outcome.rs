//! Replies with the outcome of a request. The text of an error follows its code and says what to
//! do.

use crate::base::types::{Reason, Session, TxnId};
use crate::gateway::resp::codec::Reply;
use crate::ledger::reversal::{Irreversible, REVERSED_OTHERWISE};
use crate::ledger::{Account, AccountInfo, Cause, Invalid, Stamp};

/// The request has no effect and never will. A repetition with the same ID gets the same answer, so
/// a retry needs a new ID or none.
pub(crate) fn refused(reason: Reason) -> Reply {
    let text = match reason {
        Reason::InvalidAmount => "INVALID the amount must be at least 1",
        Reason::SameAccount => "INVALID sender and receiver must be two accounts",
        Reason::UnknownAccount => "UNKNOWNACCOUNT the bank has no such account, choose another one",
        Reason::NoQuorum => {
            "NOQUORUM too few servers of a shard are up; nothing was done, try later: with the same KEY, or a new ID"
        }
        Reason::StorageFull => {
            "STORAGEFULL the disks of a shard are full; nothing was done, try when there is space: with the same KEY, or a new ID"
        }
        Reason::LockContention => {
            "LOCKED undecided transfers are in the way; nothing was done, try again: with the same KEY, or a new ID"
        }
        Reason::InsufficientBalance => {
            "INSUFFICIENT the sender has less than the amount; nothing was done, choose a lower one"
        }
        Reason::IdReused => {
            "IDREUSED this ID or KEY belongs to another transfer; nothing was done, send this one under one of its own"
        }
        Reason::NoSession => {
            "BUSY as many sessions are open as the bank keeps; nothing was done, send a new request later"
        }
    };
    Reply::Error(text.into())
}

/// A request has a mistake that no state of the bank would mend.
pub(crate) fn invalid(mistake: &Invalid) -> Reply {
    Reply::Error(format!("{} {mistake}", mistake.word()))
}

/// A named account, or its key, stands in the way of a request.
pub(crate) fn declined(cause: Cause, account: &Account) -> Reply {
    Reply::Error(format!("{} {}", cause.word(), cause.explain(account)))
}

/// A transaction of named accounts has taken effect, now or earlier.
pub(crate) fn stamped(stamp: Stamp) -> Reply {
    Reply::Bulk(stamp.to_text().into_bytes())
}

/// The balance of a named account. That of `world` may be too large for an integer of RESP, and is
/// text then.
pub(crate) fn named_balance(balance: i128) -> Reply {
    i64::try_from(balance).map_or_else(|_| Reply::Bulk(balance.to_string().into_bytes()), Reply::Integer)
}

/// The state of a named account: each field, followed by its value.
pub(crate) fn account(info: &AccountInfo) -> Reply {
    let texts = info.fields().into_iter().flat_map(|(name, value)| [name.into(), value.into_bytes()]);
    Reply::Array(texts.map(Reply::Bulk).collect())
}

/// The key of a numbered account was ruled out.
pub(crate) fn cancelled() -> Reply {
    Reply::Error("CANCELLED this KEY is ruled out; nothing was done: a new request needs another KEY".into())
}

/// The key of a numbered account cannot be ruled out any more.
pub(crate) fn cancel_too_late() -> Reply {
    Reply::Error(
        "IDREUSED a request with this KEY has taken effect, so CANCEL came too late; nothing was done".into(),
    )
}

/// A request without a key that changes a named account has no known outcome yet.
pub(crate) fn unknown_change(obstacle: Option<Reason>) -> Reply {
    unknown_with(obstacle, "send it again, or look at the account with ACCOUNT")
}

/// A reversal has no known outcome yet.
pub(crate) fn unknown_reversal(obstacle: Option<Reason>) -> Reply {
    unknown_with(obstacle, "send the same REVERSE again")
}

/// The key of a reversal is used, and only `FORCE` can differ under it.
pub(crate) fn reversed_otherwise() -> Reply {
    Reply::Error(format!("IDREUSED {REVERSED_OTHERWISE}"))
}

pub(crate) fn irreversible(why: Irreversible) -> Reply {
    Reply::Error(format!("{} {why}", why.word()))
}

/// The outcome is not known yet. A repetition under another ID could move the money twice.
/// `obstacle` is what keeps a shard from answering, if that is known.
pub(crate) fn unknown(id: Option<TxnId>, has_key: bool, obstacle: Option<Reason>) -> Reply {
    let advice = match id {
        None if has_key => "send it again with the same KEY".into(),
        Some(id) => {
            format!("send it again with ID {id}, or ask with TXN {id}; never send it under another ID")
        }
        None => "look at the balances before you send it again".into(),
    };
    unknown_with(obstacle, &advice)
}

fn unknown_with(obstacle: Option<Reason>, advice: &str) -> Reply {
    let why = obstacle.map_or(String::new(), |why| format!(" while {}", why.obstacle()));
    Reply::Error(format!("UNKNOWN it may or may not take effect{why}; {advice}"))
}

/// A shard that the request needs lacks a majority.
pub(crate) fn no_answer() -> Reply {
    let text = "UNAVAILABLE too few servers of a shard are up to tell what became of it; ask again later, and never send it \
                under another ID before";
    Reply::Error(text.into())
}

/// The client has to log in first. Libraries look for the code.
pub(crate) fn no_login() -> Reply {
    Reply::Error("NOAUTH log in first: AUTH user password, or HELLO 3 AUTH user password".into())
}

/// The user is unknown, or the password is not the user's.
pub(crate) fn wrong_password() -> Reply {
    Reply::Error("WRONGPASS this bank has no user with this name and password".into())
}

/// The user may not do that.
pub(crate) fn no_permission(why: &str) -> Reply {
    Reply::Error(format!("NOPERM {why}; nothing was done"))
}

/// The server cannot tell yet whether the user was removed while it was away.
pub(crate) fn unconfirmed_users() -> Reply {
    let text = "BUSY this server has heard from no leader since it started, so it cannot check its users; nothing \
                was done, ask again later or ask another server";
    Reply::Error(text.into())
}

/// The server asks nobody for a password.
pub(crate) fn no_users() -> Reply {
    Reply::Error("ERR there are no users and passwords here; leave AUTH out".into())
}

/// A balance. All the money of a bank fits into the number.
pub(crate) fn balance(units: u64) -> Reply {
    Reply::Integer(i64::try_from(units).unwrap_or(i64::MAX))
}

/// A session was opened.
pub(crate) fn opened(session: Session) -> Reply {
    Reply::Bulk(session.to_string().into_bytes())
}

/// The sequence of the ID is beyond the session's range.
pub(crate) fn session_full(most: u64) -> Reply {
    Reply::Error(format!(
        "SESSIONFULL a session has the IDs 1 to {most}; nothing was done, open another one with SESSION"
    ))
}

/// The session of the ID was closed before the transfer arrived.
pub(crate) fn closed() -> Reply {
    Reply::Error("EXPIRED the session is closed; nothing was done, open another one with SESSION".into())
}

/// The session of the ID is unknown.
pub(crate) fn forgotten() -> Reply {
    Reply::Error(
        "EXPIRED the session was never opened, or nobody used it for so long that the bank has forgotten it and what \
         became of its transfers; look at the balances, and open another one with SESSION"
            .into(),
    )
}

/// The server refused the request because too many are in progress. An earlier request with the
/// same ID may still take effect.
pub(crate) fn overloaded(id: Option<TxnId>) -> Reply {
    let with = id.map(|id| format!(", with ID {id}")).unwrap_or_default();
    let text = "too many requests are under way; this one was not taken, send it again later";
    Reply::Error(format!("BUSY {text}{with}"))
}

/// The server found no transfer of an account before its time for reading the log was over.
pub(crate) fn history_timed_out() -> Reply {
    let text = "BUSY the time for reading the log ran out before a transfer of this account was found; send HISTORY \
                again, and the server skips what it has read";
    Reply::Error(text.into())
}

/// The password of a login was not checked.
pub(crate) fn unchecked_password(why: &str) -> Reply {
    Reply::Error(format!("BUSY {why}; log in again later"))
}

/// A transfer has no ID, but the server's configuration requires one.
pub(crate) fn id_required() -> Reply {
    let text = "IDREQUIRED transfers need a KEY or an ID here (require_id in cluster.toml); nothing was done: send \
                TRANSFER from to amount KEY and a text of its own, such as the number of an order, or open a SESSION for IDs";
    Reply::Error(text.into())
}

/// The shard of the account that pays remembers as many keys as it may.
pub(crate) fn keys_full() -> Reply {
    let text = "BUSY the bank remembers as many keys as [keep] keys in cluster.toml allows; this request was not taken, send it \
                again later with the same KEY";
    Reply::Error(text.into())
}

/// A request for a reservation does not fit what its key stands for.
pub(crate) fn key_spent() -> Reply {
    let text = "IDREUSED this KEY does not stand for that: less is reserved, for another account, or it was spent or \
                given back, or its time is over; nothing was done";
    Reply::Error(text.into())
}

/// A request needs money that is not reserved.
pub(crate) fn not_reserved() -> Reply {
    let text = "NOHOLD no money is reserved under this KEY: it never was, it was given back, or its time is over; nothing was done";
    Reply::Error(text.into())
}

/// A shard does not support transactions of several transfers yet.
pub(crate) fn unsupported() -> Reply {
    let text = "ERR a cluster still follows the rules of an older release, which does not know this request; nothing was done, all of its servers must be up and run this release";
    Reply::Error(text.into())
}

/// Other servers contradict this server's state, so it answers nothing from it (P4).
pub(crate) fn disputed() -> Reply {
    let text = "BUSY other servers have another state, and it is not known yet who is right; ask again later";
    Reply::Error(text.into())
}
