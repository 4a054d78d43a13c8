//! Answers as JSON, for the HTTP API and for `--json`. Amounts are strings, because JavaScript
//! rounds large numbers.

use serde_json::{Value, json};

use crate::ledger::{Account, Balances, Books, Entry, EntryKind, Listed, ListedAccount, Stamp, Totals};

pub(crate) fn balances(accounts: &[Account], Balances { at, balances }: &Balances) -> Value {
    at_moment(
        *at,
        "balances",
        accounts.iter().map(Account::as_str).zip(balances.iter().map(i128::to_string)).collect(),
    )
}

pub(crate) fn books(Books { at, currencies }: &Books) -> Value {
    let totals = |all: &Totals| json!({ "issued": all.issued.to_string(), "held": all.held.to_string() });
    at_moment(*at, "currencies", currencies.iter().map(|(name, all)| (name, totals(all))).collect())
}

pub(crate) fn sums(Books { at, currencies }: &Books) -> Value {
    at_moment(*at, "sums", currencies.iter().map(|(name, all)| (name, all.held.to_string())).collect())
}

pub(crate) fn list(page: &Listed) -> Value {
    let data: Value = match page {
        Listed::Accounts(accounts, _) => accounts.iter().map(ListedAccount::to_json).collect(),
        Listed::Holds(holds, _) => holds.iter().map(Entry::to_json).collect(),
    };
    Value::from_iter([("data", data), ("next", page.next().into())])
}

/// Describes the hold among the statement `lines` under `key`, with its state. An ended hold also
/// has the entry that has ended it.
pub(crate) fn hold(key: &str, lines: &[Entry]) -> Option<Value> {
    let line_of = |kind| lines.iter().find(|line| line.kind == kind && line.key == key);
    let mut object = line_of(EntryKind::Hold)?.to_json();
    // L9: a replayed post may follow a release.
    let ends = [(EntryKind::Post, "posted"), (EntryKind::Void, "voided"), (EntryKind::Expire, "expired")];
    let end = ends.into_iter().find_map(|(kind, state)| Some((line_of(kind)?, state)));
    object["state"] = end.map_or("open", |(_, state)| state).into();
    if let Some((line, _)) = end {
        object["end"] = line.to_json();
    }
    Some(object)
}

fn at_moment(at: Stamp, name: &str, amounts: Value) -> Value {
    json!({ "stamp": at.to_string(), "time": at.to_rfc3339(), name: amounts })
}
