//! Parses the searches of the console, and checks the permissions that each one needs.

use std::str::FromStr;

use super::books::LedgerLookup;
use super::pairs;
use crate::base::types::{AccountId, MAX_KEY_BYTES, TxnId};
use crate::base::vec_map::VecMap;
use crate::coordinator::{Detail, Op};
use crate::ledger::{Account, AccountCursor, HoldCursor, Metadata, Moment, Request, Stamp};
use crate::transport::connections::login::{Denied, Login};

/// The searches in the query string of a URL.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct ConsoleSearch {
    pub account: Option<AccountId>,
    /// The lookups. Each has a different [field](SearchTarget::field).
    pub targets: Vec<SearchTarget>,
}

/// Something that the console looks up through a gateway.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum SearchTarget {
    Txn(TxnId),
    Named(Account),
    Ledger(LedgerLookup),
}

impl SearchTarget {
    /// The field of `/console.json` that holds the answer.
    pub(super) fn field(&self) -> &'static str {
        match self {
            SearchTarget::Txn(_) => "txn",
            SearchTarget::Named(_) => "named",
            SearchTarget::Ledger(lookup) => lookup.field(),
        }
    }

    /// Returns an operation that needs the same permissions as this lookup.
    pub(super) fn op(&self) -> Op {
        match self {
            SearchTarget::Txn(id) => Op::Lookup(*id),
            SearchTarget::Named(account) => Op::Account(account.clone()),
            SearchTarget::Ledger(lookup) => lookup.op(),
        }
    }
}

/// The reason why a query string is malformed. No message echoes the visitor's input.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum Malformed {
    #[error("an account is a whole number from 1 to {0}")]
    Account(u64),
    #[error(
        "a transaction is SESSION:NUMBER, as in D1-2:7, with a number from 1, or a stamp; \
         a named account has a currency, as in alice/EUR; a key or a reference goes into its own field"
    )]
    Txn,
    #[error("a named account has at most 128 bytes, and ends in a currency in capitals, as in alice/EUR")]
    Name,
    #[error("a stamp has 13 digits, a dash and 12 more, as in 1798236286123-145600000002")]
    Stamp,
    #[error(
        "a key has 1 to {MAX_KEY_BYTES} bytes, and needs the named account that owns it, such as alice/EUR"
    )]
    Key,
    #[error("a reference has 1 to {} bytes", Request::MAX_REFERENCE_BYTES)]
    Reference,
    #[error(
        "metadata is written as invoice=903, with & between pairs; a name has 1 to {} characters, and a value \
         up to {}",
        Metadata::MAX_NAME_CHARS,
        Metadata::MAX_VALUE_CHARS
    )]
    Metadata,
    #[error("a list continues with the cursor of its last page")]
    Cursor,
    #[error("a statement ends at a stamp, or with a day such as 2026-11-30")]
    Time,
    #[error(
        "the parameters are account, txn, named, statement, to, curve, owner, key, stamp, ref, meta, accounts, prefix, with, holds, books and latest"
    )]
    Parameter,
}

impl ConsoleSearch {
    /// Parses a query string. `accounts` is the number of numbered accounts in the bank.
    pub(super) fn parse(query: &str, accounts: u64) -> Result<ConsoleSearch, Malformed> {
        let parts: VecMap<String, String> = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let named = |text: &str| text.parse::<Account>().map_err(|_| Malformed::Name);
        let mut search = ConsoleSearch::default();
        for (name, value) in &parts {
            search.targets.push(match name.as_str() {
                "account" => {
                    let account = value.parse().ok().filter(|account| (1..=accounts).contains(account));
                    search.account = Some(AccountId(account.ok_or(Malformed::Account(accounts))?));
                    continue;
                }
                "txn" => SearchTarget::Txn(value.parse().map_err(|()| Malformed::Txn)?),
                "named" => SearchTarget::Named(named(value)?),
                "statement" => {
                    let to = parts.get("to").map_or(Ok(Stamp::MAX), |to| to.parse().map(Moment::end));
                    SearchTarget::Ledger(LedgerLookup::Statement(
                        named(value)?,
                        to.map_err(|_| Malformed::Time)?,
                    ))
                }
                "curve" => SearchTarget::Ledger(LedgerLookup::Curve(named(value)?)),
                "key" => {
                    let owner = parts.get("owner").and_then(|owner| owner.parse().ok());
                    let owner = owner.filter(|_| (1..=MAX_KEY_BYTES).contains(&value.len()));
                    SearchTarget::Ledger(LedgerLookup::Key(owner.ok_or(Malformed::Key)?, value.clone()))
                }
                "stamp" => {
                    SearchTarget::Ledger(LedgerLookup::Stamp(value.parse().map_err(|_| Malformed::Stamp)?))
                }
                "ref" if (1..=Request::MAX_REFERENCE_BYTES).contains(&value.len()) => {
                    SearchTarget::Ledger(LedgerLookup::Reference(value.clone()))
                }
                "ref" => return Err(Malformed::Reference),
                "meta" => match pairs::readings(value) {
                    readings if readings.is_empty() => return Err(Malformed::Metadata),
                    readings => SearchTarget::Ledger(LedgerLookup::Metadata(readings)),
                },
                "accounts" => SearchTarget::Ledger(LedgerLookup::Accounts {
                    prefix: parts.get("prefix").cloned().unwrap_or_default(),
                    readings: match parts.get("with") {
                        Some(text) if !text.is_empty() => pairs::readings(text),
                        _ => vec![Metadata::default()],
                    },
                    cursor: cursor::<AccountCursor>(value)?,
                }),
                "holds" => SearchTarget::Ledger(LedgerLookup::Holds { cursor: cursor::<HoldCursor>(value)? }),
                "books" => SearchTarget::Ledger(LedgerLookup::Books),
                "latest" => SearchTarget::Ledger(LedgerLookup::Latest),
                "to" | "owner" | "prefix" | "with" => continue,
                _ => return Err(Malformed::Parameter),
            });
        }
        Ok(search)
    }

    /// Checks the permissions of a visitor. The gateway cannot do that, because the console sends
    /// its lookups as its server, which may read everything.
    pub(super) fn check(&self, login: &Login) -> Result<(), Denied> {
        if let Some(account) = self.account {
            login.check(&Op::Read(account, Detail::Balance))?;
        }
        for target in &self.targets {
            login.check(&target.op())?;
        }
        Ok(())
    }
}

/// Validates the cursor of a list. Returns `None` for an empty one, which stands for the first
/// page.
fn cursor<T: FromStr>(text: &str) -> Result<Option<String>, Malformed> {
    if text.is_empty() {
        return Ok(None);
    }
    text.parse::<T>().map_err(|_| Malformed::Cursor)?;
    Ok(Some(text.into()))
}
