//! The searches of the console, and the rights that each of them needs.

use std::collections::BTreeMap;
use std::str::FromStr;

use super::books::Question;
use crate::base::types::{AccountId, MAX_KEY_BYTES, TxnId};
use crate::ledger::{Account, AccountCursor, HoldCursor, Moment, Request, Stamp};
use crate::net::connections::login::{Denied, Login};
use crate::two_phase::{Detail, Op};

/// The parts of an address after the question mark.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct Search {
    pub account: Option<AccountId>,
    /// Each has another [field](Sought::field).
    pub sought: Vec<Sought>,
}

/// Something that the console asks a gateway about.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Sought {
    Txn(TxnId),
    Named(Account),
    Past(Question),
}

impl Sought {
    /// The field of `/console.json` that holds the answer.
    pub(super) fn field(&self) -> &'static str {
        match self {
            Sought::Txn(_) => "txn",
            Sought::Named(_) => "named",
            Sought::Past(question) => question.field(),
        }
    }
}

/// Why an address is malformed. No text repeats what the visitor wrote.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum Malformed {
    #[error("an account is a whole number from 1 to {0}")]
    Account(u64),
    #[error(
        "a transaction is SESSION:NUMBER, as in D1-2:7, with a number from 1, or a stamp; \
         a named account has a currency, as in alice/EUR"
    )]
    Txn,
    #[error("a named account has at most 128 bytes, and ends in a currency in capitals, as in alice/EUR")]
    Name,
    #[error("a stamp has 13 digits, a dash and 12 more, as in 1798236286123-145600000002")]
    Stamp,
    #[error("a key has 1 to {MAX_KEY_BYTES} bytes, and needs the named account that owns it")]
    Key,
    #[error("a reference has 1 to {} bytes", Request::MAX_REFERENCE_BYTES)]
    Reference,
    #[error("a list continues with the cursor of its last page")]
    Cursor,
    #[error("a statement ends at a stamp, or with a day such as 2026-11-30")]
    Time,
    #[error(
        "the parameters are account, txn, named, statement, to, curve, owner, key, stamp, ref, accounts, prefix, holds, books and latest"
    )]
    Parameter,
}

impl Search {
    /// Parses the part of an address after the question mark.
    pub(super) fn parse(query: &str, accounts: u64) -> Result<Search, Malformed> {
        let parts = query.split('&').filter_map(|part| part.split_once('='));
        let parts: BTreeMap<&str, String> = parts.map(|(name, value)| (name, decode(value))).collect();
        let named = |text: &str| text.parse::<Account>().map_err(|_| Malformed::Name);
        let mut search = Search::default();
        for (name, value) in &parts {
            search.sought.push(match *name {
                "account" => {
                    let account = value.parse().ok().filter(|account| (1..=accounts).contains(account));
                    search.account = Some(AccountId(account.ok_or(Malformed::Account(accounts))?));
                    continue;
                }
                "txn" => Sought::Txn(value.parse().map_err(|()| Malformed::Txn)?),
                "named" => Sought::Named(named(value)?),
                "statement" => {
                    let to = parts.get("to").map_or(Ok(Stamp::MAX), |to| to.parse().map(Moment::end));
                    Sought::Past(Question::Statement(named(value)?, to.map_err(|_| Malformed::Time)?))
                }
                "curve" => Sought::Past(Question::Curve(named(value)?)),
                "key" => {
                    let owner = parts.get("owner").filter(|_| (1..=MAX_KEY_BYTES).contains(&value.len()));
                    Sought::Past(Question::Key(named(owner.ok_or(Malformed::Key)?)?, value.clone()))
                }
                "stamp" => Sought::Past(Question::Stamp(value.parse().map_err(|_| Malformed::Stamp)?)),
                "ref" if (1..=Request::MAX_REFERENCE_BYTES).contains(&value.len()) => {
                    Sought::Past(Question::Reference(value.clone()))
                }
                "ref" => return Err(Malformed::Reference),
                "accounts" => Sought::Past(Question::Accounts {
                    prefix: parts.get("prefix").cloned().unwrap_or_default(),
                    cursor: cursor::<AccountCursor>(value)?,
                }),
                "holds" => Sought::Past(Question::Holds { cursor: cursor::<HoldCursor>(value)? }),
                "books" => Sought::Past(Question::Books),
                "latest" => Sought::Past(Question::Latest),
                "to" | "owner" | "prefix" => continue,
                _ => return Err(Malformed::Parameter),
            });
        }
        Ok(search)
    }

    /// Checks the rights of a visitor. The console asks in the name of its server, which may read
    /// everything, and all visitors share the answers.
    pub(super) fn check(&self, login: &Login) -> Result<(), Denied> {
        let op = |sought: &Sought| match sought {
            Sought::Txn(id) => Op::Lookup(*id),
            Sought::Named(account) => Op::Account(account.clone()),
            Sought::Past(question) => question.op(),
        };
        for op in self
            .account
            .map(|account| Op::Read(account, Detail::Balance))
            .into_iter()
            .chain(self.sought.iter().map(op))
        {
            login.check(&op)?;
        }
        Ok(())
    }
}

/// Checks the cursor of a list. That of the first page is empty.
fn cursor<T: FromStr>(text: &str) -> Result<Option<String>, Malformed> {
    (!text.is_empty())
        .then(|| text.parse::<T>().map(|_| text.into()).map_err(|_| Malformed::Cursor))
        .transpose()
}

/// Decodes bytes such as `%3A`. What is not valid stays as it is.
fn decode(text: &str) -> String {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let [first, after @ ..] = rest {
        let code = after.get(..2).and_then(|code| std::str::from_utf8(code).ok());
        let byte = code.filter(|_| *first == b'%').and_then(|code| u8::from_str_radix(code, 16).ok());
        bytes.push(byte.unwrap_or(*first));
        rest = if byte.is_some() { &after[2..] } else { after };
    }
    String::from_utf8_lossy(&bytes).into()
}
