//! The mistakes that can be found in a request without asking the bank.

use crate::base::types::{MAX_KEY_BYTES, MAX_RESERVATION_SECONDS, Transfer};
use crate::ledger::{Account, Amount, Request};

/// The reason why a request, or a part of one, is invalid regardless of the state of the bank.
/// Nothing was sent.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Invalid {
    #[error(
        "a name has at most {} bytes with its currency, not {bytes}; choose a shorter one",
        Account::MAX_BYTES
    )]
    NameLength { bytes: usize },
    #[error(
        "'{0}' is no name of an account; write UTF-8 without control characters and without a / in front"
    )]
    Name(String),
    #[error("'{0}' has no currency; write an account as in alice/EUR, or as a whole number")]
    NoCurrency(String),
    #[error(
        "the currency of '{0}' is misspelt; write a capital letter and up to {more} capitals or digits, as in alice/EUR",
        more = Account::MAX_CURRENCY_BYTES - 1
    )]
    Currency(String),
    #[error(
        "'{0}' is no amount; write whole minor units from 1 to {max}, such as 1050 for 10.50",
        max = Amount::MAX
    )]
    Amount(String),
    #[error("'{0}' is no limit; write NONE or whole minor units, such as 50000 for an overdraft of 500.00")]
    Limit(String),
    #[error("'{0}' is no day of the calendar; write a date as in 2026-11-30")]
    Date(String),
    #[error("'{0}' is no stamp; one looks like 1798236286123-145600000002")]
    Stamp(String),
    #[error("'{text}' is no time; {remedy}")]
    Time { text: String, remedy: &'static str },
    #[error("a TTL is 1 to {MAX_RESERVATION_SECONDS} seconds, not '{0}'")]
    Ttl(String),
    #[error("a key has 1 to {MAX_KEY_BYTES} bytes, not {bytes}")]
    KeyLength { bytes: usize },
    #[error("a memo has at most {} bytes, not {bytes}; shorten it", Request::MAX_MEMO_BYTES)]
    MemoLength { bytes: usize },
    #[error(
        "this request needs a KEY, so that it is safe to repeat; add KEY and a text such as an order number"
    )]
    NoKey,
    #[error("a transaction has 1 to {} transfers, not {transfers}", Transfer::MAX_PER_TRANSACTION)]
    TransactionSize { transfers: usize },
    #[error(
        "the names in one transaction have at most {} bytes together, not {bytes}; split it",
        Request::MAX_NAMES_BYTES
    )]
    NamesLength { bytes: usize },
    #[error("the amount must be at least 1")]
    ZeroAmount,
    #[error("{0} is both sender and receiver; name two accounts")]
    SameAccount(Account),
    #[error("{from} and {to} have different currencies; an exchange is one transaction of two transfers")]
    Currencies { from: Account, to: Account },
    #[error(
        "{numbered} is a numbered account and {named} a named one; money never moves between the two kinds"
    )]
    Mixed { numbered: String, named: Account },
    #[error("{0} always exists, and has no limit, keys or statement; name another account")]
    World(Account),
    #[error(
        "the key belongs to {0}, which neither pays in this transaction nor receives a deposit from world; \
         name a payer"
    )]
    NoPayer(String),
    #[error("the post spends a reservation of {payer}, but the key belongs to {account}; name {payer} first")]
    ForeignReservation { account: String, payer: String },
    /// Any other mistake, such as words that do not follow the syntax of their command. The text is
    /// the whole message.
    #[error("{0}")]
    Syntax(String),
}

impl Invalid {
    pub(super) fn reference_length(bytes: usize) -> Invalid {
        Invalid::Syntax(format!("a reference has 1 to {} bytes, not {bytes}", Request::MAX_REFERENCE_BYTES))
    }
}

/// Returns the beginning of a user's text, for an error message. Control characters appear as
/// escapes.
pub(super) fn excerpt(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(&text[..text.len().min(Account::MAX_BYTES)]);
    text.chars()
        .map(|c| if c.is_control() { c.escape_default().to_string() } else { c.to_string() })
        .collect()
}
