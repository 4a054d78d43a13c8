//! The requests that have a separate syntax for numbered accounts: the options come in a fixed
//! order, and there are transaction ids and local reads.
//!
//! Redis clients send them as words. `bank client` fills in the same [`Numbered`] from its flags.

use super::Verb;
use super::word::{is_word, number, show};
use crate::base::types::{
    AccountId, KeyText, MAX_HISTORY, MAX_KEY_BYTES, MAX_RESERVATION_SECONDS, Transfer, TxnId,
};
use crate::ledger::Invalid;

/// The number of transfers that `HISTORY` lists without `COUNT`.
pub const DEFAULT_HISTORY_COUNT: u32 = 10;

/// A request for numbered accounts.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Numbered {
    /// Move money. The bank checks the accounts and the amount.
    Transfer {
        transfer: Transfer,
        /// The transaction's id, if the client has a session.
        id: Option<TxnId>,
        /// The idempotency key, which is not empty.
        key: Option<KeyText>,
    },
    /// Reserve money for a transfer.
    Hold { transfer: Transfer, key: KeyText, seconds: u64 },
    /// Make a transfer with reserved money.
    Post { transfer: Transfer, key: KeyText },
    /// Give reserved money back.
    Void { account: AccountId, key: KeyText },
    /// A request with a key, which its refusal leaves unused.
    KeepingKey(Box<Numbered>),
    /// Return the available balance and the reserved amount.
    FullBalance(AccountId),
    Balance {
        account: AccountId,
        /// Read what one server has applied, instead of a linearizable read.
        local: bool,
    },
    /// List the last transfers of an account, newest first.
    History { account: AccountId, count: u32 },
}

impl Numbered {
    fn has_key(&self) -> bool {
        use Numbered::*;
        matches!(self, Transfer { key: Some(_), .. } | Hold { .. } | Post { .. } | Void { .. })
    }
}

/// The most words that follow a verb, apart from `KEEPKEY`. `HOLD` has as many.
const MAX_WORDS: usize = 7;

/// The reason why a list of words is not a request for numbered accounts.
pub(crate) enum SyntaxError {
    ArgumentCount,
    Keyword { expected: &'static str, found: String },
    Value(Invalid),
}

impl From<Invalid> for SyntaxError {
    fn from(invalid: Invalid) -> SyntaxError {
        SyntaxError::Value(invalid)
    }
}

/// Parses the words after the verb of a request for which [`super::parse`] returned `None`.
pub(crate) fn parse(verb: Verb, words: &[&[u8]]) -> Result<Numbered, SyntaxError> {
    if let [request @ .., last] = words
        && is_word(last, "KEEPKEY")
        && request.len() <= MAX_WORDS
        && let Ok(request) = parse(verb, request)
        && request.has_key()
    {
        return Ok(Numbered::KeepingKey(request.into()));
    }

    Ok(match (verb, words) {
        (Verb::Transfer, [from, to, amount]) => {
            Numbered::Transfer { transfer: parse_transfer(from, to, amount)?, id: None, key: None }
        }
        (Verb::Transfer, [from, to, amount, keyword, key]) if is_word(keyword, "KEY") => {
            let key = Some(parse_key(key)?);
            Numbered::Transfer { transfer: parse_transfer(from, to, amount)?, id: None, key }
        }
        (Verb::Transfer, [from, to, amount, keyword, id]) if is_word(keyword, "ID") => {
            let transfer = parse_transfer(from, to, amount)?;
            Numbered::Transfer { transfer, id: Some(parse_id(id)?), key: None }
        }
        (Verb::Transfer, [_, _, _, keyword, _]) => return Err(wrong_keyword(keyword, "ID or KEY")),
        (Verb::Hold, [from, to, amount, keyword, key, ttl, seconds]) => {
            expect_keyword(keyword, "KEY")?;
            expect_keyword(ttl, "TTL")?;
            let transfer = parse_transfer(from, to, amount)?;
            Numbered::Hold { transfer, key: parse_key(key)?, seconds: parse_ttl(seconds)? }
        }
        (Verb::Post, [_, _, _, options @ ..]) | (Verb::Void, [_, options @ ..])
            if options.iter().step_by(2).any(|word| is_word(word, "HOLD")) =>
        {
            return Err(no_request_key().into());
        }
        (Verb::Post, [from, to, amount, keyword, key]) => {
            expect_keyword(keyword, "KEY")?;
            Numbered::Post { transfer: parse_transfer(from, to, amount)?, key: parse_key(key)? }
        }
        (Verb::Void, [account, keyword, key]) => {
            expect_keyword(keyword, "KEY")?;
            Numbered::Void { account: parse_account(account, "from")?, key: parse_key(key)? }
        }
        (Verb::Balance, [account]) => {
            Numbered::Balance { account: parse_account(account, "account")?, local: false }
        }
        (Verb::Balance, [account, keyword]) if is_word(keyword, "LOCAL") => {
            Numbered::Balance { account: parse_account(account, "account")?, local: true }
        }
        (Verb::Balance, [account, keyword]) if is_word(keyword, "FULL") => {
            Numbered::FullBalance(parse_account(account, "account")?)
        }
        (Verb::Balance, [_, keyword]) => return Err(wrong_keyword(keyword, "FULL or LOCAL")),
        (Verb::History, [account]) => {
            Numbered::History { account: parse_account(account, "account")?, count: DEFAULT_HISTORY_COUNT }
        }
        (Verb::History, [account, keyword, count]) => {
            expect_keyword(keyword, "COUNT")?;
            let count = parse_count(count)?;
            Numbered::History { account: parse_account(account, "account")?, count }
        }
        _ => return Err(SyntaxError::ArgumentCount),
    })
}

/// The refusal of a second key for the end of a reservation.
pub(super) fn no_request_key() -> Invalid {
    Invalid::Syntax(
        "only named accounts, such as alice/EUR, take HOLD; give the reservation's key as KEY".into(),
    )
}

/// Checks the length of an idempotency key, which may have any bytes.
pub fn parse_key(word: &[u8]) -> Result<KeyText, Invalid> {
    match word.len() {
        1..=MAX_KEY_BYTES => Ok(KeyText::from(word)),
        bytes => Err(Invalid::KeyLength { bytes }),
    }
}

pub(crate) fn parse_id(word: &[u8]) -> Result<TxnId, Invalid> {
    let shape = "ID must be SESSION:SEQUENCE as in D1-2:7, with a sequence from 1";
    let id = str::from_utf8(word).ok().and_then(|text| text.parse().ok());
    id.ok_or_else(|| Invalid::Syntax(format!("{shape}, not '{}'", show(word))))
}

fn parse_transfer(from: &[u8], to: &[u8], amount: &[u8]) -> Result<Transfer, Invalid> {
    Ok(Transfer {
        from: parse_account(from, "from")?,
        to: parse_account(to, "to")?,
        amount: parse_number(amount, "amount", i64::MAX as u64)? as i64,
    })
}

fn parse_account(word: &[u8], what: &str) -> Result<AccountId, Invalid> {
    parse_number(word, what, u64::MAX).map(AccountId)
}

fn parse_number(word: &[u8], what: &str, max: u64) -> Result<u64, Invalid> {
    number(word).filter(|number| *number <= max).ok_or_else(|| {
        Invalid::Syntax(format!("{what} must be a whole number from 0 to {max}, not '{}'", show(word)))
    })
}

fn parse_ttl(word: &[u8]) -> Result<u64, Invalid> {
    let seconds = number(word).filter(|seconds| (1..=MAX_RESERVATION_SECONDS).contains(seconds));
    seconds.ok_or_else(|| Invalid::Ttl(show(word)))
}

fn parse_count(word: &[u8]) -> Result<u32, Invalid> {
    match number(word) {
        Some(count) if (1..=u64::from(MAX_HISTORY)).contains(&count) => Ok(count as u32),
        _ => Err(Invalid::Syntax(format!("COUNT is 1 to {MAX_HISTORY}, not '{}'", show(word)))),
    }
}

fn expect_keyword(word: &[u8], expected: &'static str) -> Result<(), SyntaxError> {
    if is_word(word, expected) { Ok(()) } else { Err(wrong_keyword(word, expected)) }
}

fn wrong_keyword(word: &[u8], expected: &'static str) -> SyntaxError {
    SyntaxError::Keyword { expected, found: show(word) }
}
