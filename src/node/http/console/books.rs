//! The console's questions about the past of named accounts, and their answers as JSON.
//!
//! Amounts stay text, because the page would round large numbers.

use std::sync::Arc;

use serde_json::{Map, Value, json};

use super::ask::Found;
use crate::ledger::{Account, Entry, EntryKind, NamedTransfer, Query, Scope, Selection, Stamp, reversal};
use crate::net::admin::connection::AskError;
use crate::two_phase::Op;

/// The rows on a page of a statement or a list.
const LINES: usize = 10;
const LATEST: usize = 10;
/// The entries with one reference that the page shows.
const REFERENCED: usize = 100;
/// The transfers of an entry that a list shows.
const LISTED_TRANSFERS: usize = 3;
/// The steps of the curve of a balance.
const STEPS: u64 = 60;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Question {
    /// The newest lines up to a stamp.
    Statement(Account, Stamp),
    /// The balance at equal intervals, from the first line to the last one.
    Curve(Account),
    Key(Account, String),
    Stamp(Stamp),
    Reference(String),
    /// A page of the accounts with a prefix.
    Accounts {
        prefix: String,
        cursor: Option<String>,
    },
    Holds {
        cursor: Option<String>,
    },
    Books,
    Latest,
}

impl Question {
    /// The field of `/console.json` that holds the answer.
    pub(super) fn field(&self) -> &'static str {
        match self {
            Question::Statement(..) => "statement",
            Question::Curve(_) => "curve",
            Question::Key(..) => "key",
            Question::Stamp(_) => "stamp",
            Question::Reference(_) => "ref",
            Question::Accounts { .. } => "accounts",
            Question::Holds { .. } => "holds",
            Question::Books => "books",
            Question::Latest => "latest",
        }
    }

    /// An operation that needs the same rights.
    pub(super) fn op(&self) -> Op {
        let selection = Selection::ALL;
        Op::Query(Arc::new(match self.clone() {
            Question::Statement(account, _) | Question::Curve(account) => {
                Query::Statement { account, selection }
            }
            Question::Key(account, key) => Query::Lookup { account, key },
            Question::Stamp(_) | Question::Latest => Query::Stream { selection, wait_ms: 0 },
            // Visitors share these answers, so no scope narrows them.
            Question::Books | Question::Reference(_) | Question::Accounts { .. } | Question::Holds { .. } => {
                Query::Books
            }
        }))
    }

    /// Gets the answer through `request`, which sends words to a gateway and returns its reply.
    pub(super) fn ask(&self, mut request: impl FnMut(&[&str]) -> Found) -> Found {
        match self {
            Question::Statement(account, to) => {
                // One more line tells whether another page follows.
                let (to, count) = (to.to_string(), (LINES + 1).to_string());
                let reply = request(&["STATEMENT", account.as_str(), "TO", &to, "COUNT", &count, "REV"])?;
                let mut lines = entries(&reply, LISTED_TRANSFERS);
                let older = lines.get(LINES).map(|line| line["stamp"].clone());
                lines.truncate(LINES);
                Ok(json!({"entries": lines, "older": older}))
            }
            Question::Curve(account) => curve(account.as_str(), request),
            Question::Key(account, key) => {
                let mut lines = entries(&request(&["LOOKUP", account.as_str(), "KEY", key])?, usize::MAX);
                for line in lines.iter_mut().filter(|line| moves_money(line)) {
                    // A line lacks the transfers of other accounts.
                    let whole = entry_at(line["stamp"].as_str().unwrap_or_default(), &mut request);
                    note_reversal(line, whole.and_then(|whole| find_reversal(&whole, &mut request)));
                }
                Ok(json!({"entries": lines}))
            }
            Question::Stamp(stamp) => {
                let mut entry = entry_at(&stamp.to_string(), &mut request)?;
                let reversal = find_reversal(&entry, &mut request);
                note_reversal(&mut entry, reversal);
                Ok(json!({"entries": Vec::from_iter(entry.as_object())}))
            }
            Question::Reference(text) => {
                let mut found = entries(
                    &request(&["FIND", text, "COUNT", &(REFERENCED + 1).to_string()])?,
                    LISTED_TRANSFERS,
                );
                let is_cut = found.len() > REFERENCED;
                found.truncate(REFERENCED);
                Ok(json!({"entries": found, "is_cut": is_cut}))
            }
            Question::Accounts { prefix, cursor } => {
                let reply = list(&["ACCOUNTS", "PREFIX", prefix], cursor.as_deref(), request)?;
                Ok(json!({"rows": reply[1], "next": reply[0]}))
            }
            Question::Holds { cursor } => {
                let reply = list(&["HOLDS"], cursor.as_deref(), request)?;
                Ok(json!({"entries": entries(&reply[1], LISTED_TRANSFERS), "next": reply[0]}))
            }
            Question::Books => {
                let reply = request(&["BOOKS"])?;
                let row = |row: &Value| json!({"currency": row[0], "issued": row[1], "held": row[2]});
                Ok(json!({"at": reply[0], "currencies": items(&reply[1]).iter().map(row).collect::<Value>()}))
            }
            Question::Latest => {
                let reply = request(&["XREVRANGE", "journal", "+", "-", "COUNT", &LATEST.to_string()])?;
                Ok(json!({"entries": entries(&reply, LISTED_TRANSFERS)}))
            }
        }
    }
}

/// Removes the owners of keys that a visitor may not see from a shared answer (U3).
pub(super) fn hide_owners(answer: &str, scope: &Scope) -> Value {
    let mut answer: Value = serde_json::from_str(answer).unwrap_or_default();
    let entries = answer.get_mut("entries").and_then(Value::as_array_mut);
    for entry in entries.into_iter().flatten() {
        let Some(owner) = entry["account"].as_str().and_then(|name| name.parse::<Account>().ok()) else {
            continue;
        };
        let named = items(&entry["transfers"]).iter().flat_map(|one| [&one["from"], &one["to"]]);
        if !scope.shows_owner(&owner, named.filter_map(Value::as_str))
            && let Some(fields) = entry.as_object_mut()
        {
            fields.remove("account");
        }
    }
    answer
}

/// The whole entry with this stamp, or null.
fn entry_at(stamp: &str, mut request: impl FnMut(&[&str]) -> Found) -> Found {
    Ok(entries(&request(&["XRANGE", "journal", stamp, stamp])?, usize::MAX).pop().into())
}

fn kind_of(entry: &Value) -> Option<EntryKind> {
    EntryKind::from_name(entry["type"].as_str()?)
}

fn moves_money(entry: &Value) -> bool {
    kind_of(entry).is_some_and(EntryKind::moves_money)
}

/// The stamp of the transaction that has undone a whole entry, or null.
fn find_reversal(entry: &Value, mut request: impl FnMut(&[&str]) -> Found) -> Found {
    let Some((account, key)) = parse_payment(entry).as_ref().and_then(reversal::key_of) else {
        return Ok(Value::Null);
    };
    let lines = entries(&request(&["LOOKUP", account.as_str(), "KEY", &key])?, 0);
    let reversal = lines.iter().find(|line| kind_of(line) == Some(EntryKind::Transfer));
    Ok(reversal.map(|line| line["stamp"].clone()).into())
}

/// The fields of an entry from which the key of its reversal follows.
fn parse_payment(object: &Value) -> Option<Entry> {
    let mut entry = Entry::new(object["stamp"].as_str()?.parse().ok()?, kind_of(object)?);
    entry.account = object["account"].as_str()?.parse().ok();
    entry.key = object["key"].as_str()?.into();
    for transfer in items(&object["transfers"]) {
        entry.transfers.push(NamedTransfer {
            from: transfer["from"].as_str()?.parse().ok()?,
            to: transfer["to"].as_str()?.parse().ok()?,
            amount: transfer["amount"].as_str()?.parse().ok()?,
        });
    }
    Some(entry)
}

/// Adds the result of [`find_reversal`] to an entry. That is shown even while another shard is
/// down. An error may name accounts that the visitor does not see, so its text is left out.
fn note_reversal(entry: &mut Value, reversal: Found) {
    match reversal {
        Ok(Value::Null) => {}
        Ok(stamp) => entry["reversed_by"] = stamp,
        Err(_) => entry["is_reversal_unknown"] = true.into(),
    }
}

fn list(words: &[&str], cursor: Option<&str>, mut request: impl FnMut(&[&str]) -> Found) -> Found {
    let cursor = cursor.map(|cursor| ["CURSOR", cursor]);
    request(&[words, &["COUNT", &LINES.to_string()], cursor.as_slice().as_flattened()].concat())
}

/// Reads past balances instead of all lines, so a busy account costs no more than a quiet one.
fn curve(account: &str, mut request: impl FnMut(&[&str]) -> Found) -> Found {
    let mut end = |order: &[&str]| {
        let reply = request(&[&["STATEMENT", account, "COUNT", "1"], order].concat())?;
        let stamp = reply[0][0].as_str().and_then(|stamp| stamp.parse::<Stamp>().ok());
        stamp.ok_or_else(|| AskError::Refused(format!("{account} has no line yet")))
    };
    let (first, last) = (end(&[])?, end(&["REV"])?);
    let step = last.nanos().saturating_sub(first.nanos()) / STEPS;
    let earlier = (0..STEPS).map(|steps| Stamp::last_of(first.nanos() + steps * step).min(last));
    let point = |at: Stamp| {
        let at = at.to_string();
        Ok(json!([at, request(&["BALANCES", account, "AT", &at])?[1][1]]))
    };
    let points = earlier.chain([last]).map(point).collect::<Result<Vec<_>, AskError>>()?;
    Ok(json!({"points": points}))
}

fn items(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

/// Turns an array of names, each followed by its value, into an object.
pub(super) fn fields(array: &Value) -> Map<String, Value> {
    let field = |[name, value]: &[Value; 2]| Some((name.as_str()?.to_string(), value.clone()));
    items(array).as_chunks().0.iter().filter_map(field).collect()
}

/// The entries of a reply as objects. Each has at most so many `transfers`, and counts the `more`
/// that it has.
fn entries(reply: &Value, max_transfers: usize) -> Vec<Value> {
    let entry = |entry: &Value| {
        let mut object = Value::from(fields(&entry[1]));
        let mut transfers: Vec<Value> =
            object["transfers"].as_str().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        object["more"] = transfers.len().saturating_sub(max_transfers).into();
        transfers.truncate(max_transfers);
        (object["stamp"], object["transfers"]) = (entry[0].clone(), transfers.into());
        object
    };
    items(reply).iter().map(entry).collect()
}
