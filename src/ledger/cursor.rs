//! The cursors with which accounts and open reservations are listed in pages (J8).
//!
//! A list goes through one shard after the other, each in an order that all of its servers share. A
//! cursor contains the filter and the position of the next item, so no server keeps state for it.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

use crate::base::hash::crc32c::crc32c;
use crate::base::types::ShardId;
use crate::ledger::invalid::excerpt;
use crate::ledger::{Account, Filter, Invalid, Metadata, Stamp};

/// The position at which a list continues.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Bookmark {
    /// The shard to continue with. In a list of reservations it is a founding shard, and includes
    /// the shards that have split from it.
    pub(crate) shard: ShardId,
    /// The row position of an account, or the hash of a reservation's key. It is `None` before the
    /// first item.
    pub(crate) item: Option<u128>,
}

impl Default for Bookmark {
    fn default() -> Bookmark {
        Bookmark { shard: ShardId(1), item: None }
    }
}

/// A list of accounts, and how far it has been read. The default starts a list of all current
/// accounts. Its text form is the cursor of `ACCOUNTS`. Store a cursor in that form, because the
/// one that serde gives it is frozen, and lacks the [metadata](AccountCursor::metadata).
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct AccountCursor {
    pub(crate) filter: Filter,
    pub(crate) next: Bookmark,
    #[serde(skip)]
    pub(crate) pairs: Metadata,
}

impl AccountCursor {
    /// Parses the cursor `text`, and checks that neither the filter `given` nor `pairs` contradict
    /// it. Without a text, starts a list with these.
    pub(crate) fn resume(
        text: Option<&str>,
        given: Filter,
        pairs: Metadata,
    ) -> Result<AccountCursor, Invalid> {
        let Some(text) = text else {
            return Ok(AccountCursor { filter: given, next: Bookmark::default(), pairs });
        };
        let cursor: AccountCursor = text.parse()?;
        check_same(
            "prefix",
            Some(&given.prefix).filter(|prefix| !prefix.is_empty()),
            Some(&cursor.filter.prefix),
        )?;
        check_same("currency", given.currency.as_ref(), cursor.filter.currency.as_ref())?;
        check_same("time", given.at, cursor.filter.at)?;
        check_same("metadata filter", Some(&pairs).filter(|pairs| !pairs.is_empty()), Some(&cursor.pairs))?;
        Ok(cursor)
    }

    /// Lists only the accounts whose names begin with this text.
    #[must_use]
    pub fn prefix(mut self, prefix: &str) -> AccountCursor {
        self.filter.prefix = prefix.into();
        self
    }

    /// Lists only the accounts of this currency.
    #[must_use]
    pub fn currency(mut self, currency: &str) -> AccountCursor {
        self.filter.currency = Some(currency.into());
        self
    }

    /// Lists only the accounts whose metadata has this pair, and those of earlier calls.
    #[must_use]
    pub fn metadata(self, name: &str, value: &str) -> AccountCursor {
        AccountCursor { pairs: self.pairs.with(name, value), ..self }
    }

    /// Lists the accounts as they were at the stamp `at`.
    #[must_use]
    pub fn at(mut self, at: Stamp) -> AccountCursor {
        self.filter.at = Some(at);
        self
    }
}

/// A list of open reservations, and how far it has been read. The default starts a list of all of
/// them. Its text form is the cursor of `HOLDS`.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct HoldCursor {
    pub(crate) payer: Option<Account>,
    pub(crate) next: Bookmark,
}

impl HoldCursor {
    /// Like [`AccountCursor::resume`].
    pub(crate) fn resume(text: Option<&str>, payer: Option<Account>) -> Result<HoldCursor, Invalid> {
        let Some(text) = text else { return Ok(HoldCursor { payer, next: Bookmark::default() }) };
        let cursor: HoldCursor = text.parse()?;
        check_same("account", payer.as_ref(), cursor.payer.as_ref())?;
        Ok(cursor)
    }

    /// The payer, unless the list needs a scan of all reservations (J11).
    pub(crate) fn indexed_payer(&self) -> Option<&Account> {
        self.payer.as_ref().filter(|payer| !payer.is_world())
    }

    /// Starts a list of the reservations that `payer` would pay.
    pub fn of(payer: &Account) -> HoldCursor {
        HoldCursor { payer: Some(payer.clone()), next: Bookmark::default() }
    }
}

impl fmt::Display for AccountCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Filter { prefix, currency, at } = &self.filter;
        let pairs = (!self.pairs.is_empty()).then(|| self.pairs.to_string());
        let fields = [text(at), text(currency), prefix.clone()].into_iter().chain(pairs);
        f.write_str(&encode(self.next, &Vec::from_iter(fields)))
    }
}

impl FromStr for AccountCursor {
    type Err = Invalid;

    fn from_str(cursor: &str) -> Result<AccountCursor, Invalid> {
        let parsed = decode(cursor).and_then(|(next, fields)| {
            let ([at, currency, prefix], rest) = fields.split_first_chunk()?;
            let pairs = match rest {
                [] => Metadata::default(),
                [pairs] => serde_json::from_str(pairs).ok()?,
                _ => return None,
            };
            let filter = Filter { prefix: prefix.clone(), currency: optional(currency)?, at: optional(at)? };
            Some(AccountCursor { filter, next, pairs })
        });
        parsed.ok_or_else(|| no_cursor(cursor, "accounts"))
    }
}

impl fmt::Display for HoldCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&encode(self.next, &[text(&self.payer)]))
    }
}

impl FromStr for HoldCursor {
    type Err = Invalid;

    fn from_str(cursor: &str) -> Result<HoldCursor, Invalid> {
        let parsed = decode(cursor).and_then(|(next, fields)| {
            let [payer] = &fields[..] else { return None };
            Some(HoldCursor { payer: optional(payer)?, next })
        });
        parsed.ok_or_else(|| no_cursor(cursor, "holds"))
    }
}

/// Refuses an option that contradicts the cursor, because one of them would be ignored.
fn check_same<T: PartialEq>(keyword: &str, given: Option<T>, fixed: Option<T>) -> Result<(), Invalid> {
    if given.is_some() && given != fixed {
        return Err(Invalid::Syntax(format!(
            "this cursor continues a list with another {keyword}; leave out the cursor or {keyword}"
        )));
    }
    Ok(())
}

/// Encodes a cursor with one field on each line. A checksum keeps a damaged cursor from silently
/// skipping items.
fn encode(next: Bookmark, filter: &[String]) -> String {
    let lines = format!("{}\n{}\n{}", next.shard.0, text(&next.item), filter.join("\n"));
    URL_SAFE_NO_PAD.encode([lines.as_bytes(), &crc32c(lines.as_bytes()).to_le_bytes()].concat())
}

fn decode(cursor: &str) -> Option<(Bookmark, Vec<String>)> {
    let bytes = URL_SAFE_NO_PAD.decode(cursor).ok()?;
    let (lines, _) = bytes.split_last_chunk().filter(|(lines, sum)| crc32c(lines).to_le_bytes() == **sum)?;
    let mut lines = str::from_utf8(lines).ok()?.split('\n');
    let next = Bookmark { shard: ShardId(lines.next()?.parse().ok()?), item: optional(lines.next()?)? };
    Some((next, lines.map(String::from).collect()))
}

fn text(field: &Option<impl ToString>) -> String {
    field.as_ref().map(ToString::to_string).unwrap_or_default()
}

/// Parses a field that may be empty.
fn optional<T: FromStr>(field: &str) -> Option<Option<T>> {
    (!field.is_empty()).then(|| field.parse()).transpose().ok()
}

fn no_cursor(text: &str, items: &str) -> Invalid {
    Invalid::Syntax(format!(
        "'{}' is no cursor of a list of {items}; pass that of the last reply unchanged, or none for the first page",
        excerpt(text.as_bytes())
    ))
}
