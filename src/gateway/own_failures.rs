//! The failures that a gateway detects itself, without an outcome from a shard.

use crate::calls::failure::{Code, Failure};
use crate::gateway::passwords::UNCHECKED_MESSAGE;

/// The client has to log in first. Libraries look for the code.
pub(super) fn no_login() -> Failure {
    Failure::new(Code::NoAuth, "log in first: AUTH user password, or HELLO 3 AUTH user password")
}

/// The user is unknown, or the password is wrong.
pub(super) fn wrong_password() -> Failure {
    Failure::new(Code::WrongPass, "this bank has no user with this name and password")
}

pub(super) fn unchecked_password() -> Failure {
    Failure::new(Code::Busy, format_args!("{UNCHECKED_MESSAGE}; log in again later"))
}

/// The server does not know yet whether the user was removed while the server was down.
pub(super) fn unconfirmed_users() -> Failure {
    Failure::new(
        Code::Busy,
        "this server has heard from no leader since it started, so it cannot check its users; nothing was done, ask \
         again later or ask another server",
    )
}

/// The client sent a password to a server that has no users.
pub(super) fn no_users() -> Failure {
    Failure::new(Code::Err, "there are no users and passwords here; leave AUTH out")
}

/// The server ran out of time for reading the log before it found any transfer of the account.
pub(super) fn history_timed_out() -> Failure {
    Failure::new(
        Code::Busy,
        "the time for reading the log ran out before a transfer of this account was found; send HISTORY again, and \
         the server skips what it has read",
    )
}

/// A RESP transfer of numbered accounts has neither an idempotency key nor an id. The setting
/// `require_id` demands one of the two.
pub(super) fn id_required() -> Failure {
    Failure::new(
        Code::IdRequired,
        "transfers need a KEY or an ID here (require_id in cluster.toml); nothing was done: send TRANSFER \
         from to amount KEY and a unique text, such as the number of an order, or open a SESSION for IDs",
    )
}

/// Other servers report a different state, so this server does not answer from its own (P4).
pub(super) fn disputed() -> Failure {
    Failure::new(
        Code::Busy,
        "this server's state differs from that of other servers, and it is not known yet which is right; \
         ask again later",
    )
}

/// The server ends a read, because it is stopping.
pub(super) fn stopping() -> Failure {
    Failure::new(Code::Unavailable, "this server is stopping; send the same request to another one")
}
