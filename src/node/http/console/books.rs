//! The console's lookups in the ledger of named accounts, and their answers as JSON. A *stamp* is
//! the time and number of a transaction, and a *line* is one entry in the statement of an account.
//!
//! Amounts are encoded as strings, because JavaScript would round large numbers.

use std::sync::Arc;

use serde_json::{Value, json};

use super::ask::ConsoleResult;
use crate::calls::failure::{Code, Failure};
use crate::calls::results::mismatched_answer;
use crate::coordinator::Op;
use crate::ledger::read::Read;
use crate::ledger::{
    Account, AccountCursor, Entry, EntryKind, Filter, HoldCursor, Invalid, Listed, Metadata, Query, Reading,
    Scope, Selection, Stamp, Subject, reversal,
};

/// The number of rows on a page of a statement or a list.
const PAGE_ROWS: usize = 10;
const LATEST_ENTRIES: usize = 10;
/// The maximum number of entries that the page shows for one search.
const MAX_FOUND_ENTRIES: usize = 100;
/// The maximum number of transfers that a list shows for each entry.
const LISTED_TRANSFERS: usize = 3;
/// The number of intervals in the chart of a balance.
const STEPS: u64 = 60;

/// A lookup in the ledger of named accounts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum LedgerLookup {
    /// The newest lines of an account up to a stamp.
    Statement(Account, Stamp),
    /// The balance of an account at equal intervals, from its first line to its last one.
    Curve(Account),
    /// The lines of an account under an idempotency key.
    Key(Account, String),
    /// The entry with this stamp.
    Stamp(Stamp),
    Reference(String),
    /// The entries with some pairs of metadata.
    Metadata(Metadata),
    /// A page of the accounts with a prefix and some pairs of metadata.
    Accounts {
        prefix: String,
        pairs: Metadata,
        cursor: Option<String>,
    },
    Holds {
        cursor: Option<String>,
    },
    /// The totals of each currency.
    Books,
    /// The newest entries of the journal.
    Latest,
}

impl LedgerLookup {
    /// The field of `/console.json` that holds the answer.
    pub(super) fn field(&self) -> &'static str {
        match self {
            LedgerLookup::Statement(..) => "statement",
            LedgerLookup::Curve(_) => "curve",
            LedgerLookup::Key(..) => "key",
            LedgerLookup::Stamp(_) => "stamp",
            LedgerLookup::Reference(_) => "ref",
            LedgerLookup::Metadata(_) => "meta",
            LedgerLookup::Accounts { .. } => "accounts",
            LedgerLookup::Holds { .. } => "holds",
            LedgerLookup::Books => "books",
            LedgerLookup::Latest => "latest",
        }
    }

    /// Returns an operation that needs the same permissions as this lookup.
    pub(super) fn op(&self) -> Op {
        let selection = Selection::ALL;
        Op::Query(Arc::new(match self.clone() {
            LedgerLookup::Statement(account, _) | LedgerLookup::Curve(account) => {
                Query::Statement { account, selection }
            }
            LedgerLookup::Key(account, key) => Query::Lookup { account, key },
            LedgerLookup::Stamp(_) | LedgerLookup::Latest => Query::Stream { selection, wait_ms: 0 },
            // All visitors share these answers, so they cannot be narrowed to a visitor's scope,
            // and need the permission for the whole bank.
            LedgerLookup::Books
            | LedgerLookup::Reference(_)
            | LedgerLookup::Metadata(_)
            | LedgerLookup::Accounts { .. }
            | LedgerLookup::Holds { .. } => Query::Books,
        }))
    }

    /// Runs the lookup by sending its queries to `gateway`.
    pub(super) fn fetch(&self, gateway: QueryFn<'_>) -> ConsoleResult {
        let newest = Selection::ALL.reversed();
        match self.clone() {
            LedgerLookup::Statement(account, to) => {
                // One extra line shows whether another page follows.
                let mut lines = entries(
                    gateway,
                    Query::Statement { account, selection: newest.to(to).count(PAGE_ROWS + 1) },
                )?;
                let older = lines.get(PAGE_ROWS).map(|line| line.stamp.to_string());
                lines.truncate(PAGE_ROWS);
                Ok(ConsoleAnswer::list(lines, json!({"older": older})))
            }
            LedgerLookup::Curve(account) => curve(gateway, &account),
            LedgerLookup::Key(account, key) => {
                let mut rows = Vec::new();
                for line in entries(gateway, Query::Lookup { account, key })? {
                    let reversal = if line.kind.moves_money() {
                        // A line omits the transfers of other accounts, so read the complete entry.
                        entry_at(gateway, line.stamp).and_then(|entry| find_reversal(gateway, entry.as_ref()))
                    } else {
                        Ok(None)
                    };
                    rows.push(EntryRow::complete(line, reversal));
                }
                Ok(ConsoleAnswer { fields: json!({}), rows: Some(rows) })
            }
            LedgerLookup::Stamp(stamp) => {
                let entry = entry_at(gateway, stamp)?;
                let reversal = find_reversal(gateway, entry.as_ref());
                Ok(ConsoleAnswer {
                    fields: json!({}),
                    rows: Some(Vec::from_iter(entry.map(|entry| EntryRow::complete(entry, reversal)))),
                })
            }
            LedgerLookup::Reference(text) => find(gateway, text, Metadata::default()),
            LedgerLookup::Metadata(pairs) => find(gateway, String::new(), pairs),
            LedgerLookup::Accounts { prefix, pairs, cursor } => {
                let filter = Filter { prefix, ..Filter::default() };
                let cursor = AccountCursor::resume(cursor.as_deref(), filter, pairs)?;
                list(gateway, Subject::Accounts { cursor, count: PAGE_ROWS })
            }
            LedgerLookup::Holds { cursor } => list(
                gateway,
                Subject::Holds { cursor: HoldCursor::resume(cursor.as_deref(), None)?, count: PAGE_ROWS },
            ),
            LedgerLookup::Books => {
                let Reading::Books(books) = gateway(Query::Books)? else { return Err(mismatched_answer()) };
                // `held` is the sum of all balances except that of `world`, not reserved money.
                let rows = books.currencies.iter().map(|(currency, totals)| {
                    json!({"currency": currency, "issued": totals.issued.to_string(), "held": totals.held.to_string()})
                });
                Ok(ConsoleAnswer::plain(
                    json!({"at": books.at.to_string(), "currencies": rows.collect::<Value>()}),
                ))
            }
            LedgerLookup::Latest => {
                let latest =
                    entries(gateway, Query::Stream { selection: newest.count(LATEST_ENTRIES), wait_ms: 0 })?;
                Ok(ConsoleAnswer::list(latest, json!({})))
            }
        }
    }
}

/// A function that sends one query to a gateway, and returns the answer.
type QueryFn<'a> = &'a dyn Fn(Query) -> Result<Reading, Failure>;

/// An answer that all visitors share. Its entries are converted to JSON separately for each
/// visitor, because a visitor may not be allowed to see the account that owns an entry's
/// idempotency key (U3).
pub(super) struct ConsoleAnswer {
    pub fields: Value,
    rows: Option<Vec<EntryRow>>,
}

/// An entry as the page shows it.
struct EntryRow {
    entry: Entry,
    /// The number of transfers that the page does not list.
    more: usize,
    /// The stamp of the transaction that reversed the entry. `None` if there is none, and in lists,
    /// which do not look it up. An error if the bank could not determine it.
    reversal: Result<Option<Stamp>, Failure>,
}

impl ConsoleAnswer {
    /// Creates an answer without entries.
    pub(super) fn plain(fields: Value) -> ConsoleAnswer {
        ConsoleAnswer { fields, rows: None }
    }

    /// Creates an answer that lists `entries`, each with only its first transfers.
    fn list(entries: Vec<Entry>, fields: Value) -> ConsoleAnswer {
        let shorten = |mut entry: Entry| {
            let more = entry.transfers.len().saturating_sub(LISTED_TRANSFERS);
            entry.transfers.truncate(LISTED_TRANSFERS);
            EntryRow { entry, more, reversal: Ok(None) }
        };
        ConsoleAnswer { fields, rows: Some(entries.into_iter().map(shorten).collect()) }
    }

    pub(super) fn to_json(&self, scope: Option<&Scope>) -> Value {
        let mut object = self.fields.clone();
        if let Some(rows) = &self.rows {
            object["entries"] = rows.iter().map(|row| row.to_json(scope)).collect();
        }
        object
    }
}

impl EntryRow {
    fn complete(entry: Entry, reversal: Result<Option<Stamp>, Failure>) -> EntryRow {
        EntryRow { entry, more: 0, reversal }
    }

    fn to_json(&self, scope: Option<&Scope>) -> Value {
        let mut entry = self.entry.clone();
        if let Some(scope) = scope {
            scope.hide_owner(&mut entry);
        }
        let mut object: Value = entry.fields().into_iter().collect();
        object["more"] = self.more.into();
        object["stamp"] = entry.stamp.to_string().into();
        object["transfers"] = entry.transfers_as_json();
        entry.annex.labels.add_to_json(&mut object);
        match self.reversal {
            Ok(None) => {}
            Ok(Some(stamp)) => object["reversed_by"] = stamp.to_string().into(),
            // The entry is shown even while another shard is down. The failure may name accounts
            // that the visitor may not see, so its message is omitted.
            Err(_) => object["is_reversal_unknown"] = true.into(),
        }
        object
    }
}

/// Returns the entries from all pages of the answer to `query`.
fn entries(gateway: QueryFn<'_>, query: Query) -> Result<Vec<Entry>, Failure> {
    if let Query::Statement { account, .. } | Query::Lookup { account, .. } = &query
        && account.is_world()
    {
        return Err(Invalid::World(account.clone()).into());
    }
    let mut read = Read::unlimited(query, None);
    let mut entries = Vec::new();
    loop {
        let Reading::Page(page) = gateway(read.query().clone())? else { return Err(mismatched_answer()) };
        let needs_more = read.advance(&page) == Ok(true);
        entries.extend(page.entries);
        if !needs_more {
            return Ok(entries);
        }
    }
}

/// Fetches the first entries that have a reference or some metadata.
fn find(gateway: QueryFn<'_>, reference: String, pairs: Metadata) -> ConsoleResult {
    let selection = Selection::ALL.count(MAX_FOUND_ENTRIES + 1);
    let mut found = entries(gateway, Subject::Entries { reference, pairs, selection }.into())?;
    let is_truncated = found.len() > MAX_FOUND_ENTRIES;
    found.truncate(MAX_FOUND_ENTRIES);
    Ok(ConsoleAnswer::list(found, json!({"is_cut": is_truncated})))
}

/// Returns the complete entry with `stamp`, if there is one.
fn entry_at(gateway: QueryFn<'_>, stamp: Stamp) -> Result<Option<Entry>, Failure> {
    Ok(entries(gateway, Query::Stream { selection: Selection::ALL.from(stamp).to(stamp), wait_ms: 0 })?.pop())
}

/// Returns the stamp of the transaction that reversed `entry`, if there is one. The entry must be
/// complete, not a line.
fn find_reversal(gateway: QueryFn<'_>, entry: Option<&Entry>) -> Result<Option<Stamp>, Failure> {
    let Some((account, key)) = entry.and_then(reversal::key_of) else { return Ok(None) };
    let lines = entries(gateway, Query::Lookup { account, key })?;
    Ok(lines.iter().find(|line| line.kind == EntryKind::Transfer).map(|line| line.stamp))
}

/// Fetches one page of accounts or reservations.
fn list(gateway: QueryFn<'_>, subject: Subject) -> ConsoleResult {
    let mut read = Read::search(subject)?;
    let page = loop {
        let Reading::List(part) = gateway(read.query().clone())? else { return Err(mismatched_answer()) };
        if let Some(page) = read.collect(part) {
            break page;
        }
    };
    let next = page.next();
    Ok(match page {
        Listed::Accounts(accounts, _) => {
            let rows: Vec<_> = accounts.iter().map(|account| account.texts()).collect();
            let metadata: Vec<_> = accounts.iter().map(|account| account.metadata()).collect();
            ConsoleAnswer::plain(json!({"rows": rows, "metadata": metadata, "next": next}))
        }
        Listed::Holds(holds, _) => ConsoleAnswer::list(holds, json!({"next": next})),
    })
}

/// Fetches the chart of an account's balance. It reads past balances instead of all lines, so a
/// busy account costs no more than a quiet one.
fn curve(gateway: QueryFn<'_>, account: &Account) -> ConsoleResult {
    let end = |selection: Selection| {
        let lines =
            entries(gateway, Query::Statement { account: account.clone(), selection: selection.count(1) })?;
        let missing = || Failure::new(Code::NoEntry, format_args!("{account} has no line yet"));
        lines.first().map(|line| line.stamp).ok_or_else(missing)
    };
    let first = end(Selection::ALL)?;
    let last = end(Selection::ALL.reversed())?;
    let step = last.nanos().saturating_sub(first.nanos()) / STEPS;
    let earlier = (0..STEPS).map(|steps| Stamp::last_of(first.nanos() + steps * step).min(last));
    let mut points = Vec::new();
    for at in earlier.chain([last]) {
        let query = Query::Balances { accounts: vec![account.clone()], at: Some(at) };
        let Reading::Balances(found) = gateway(query)? else { return Err(mismatched_answer()) };
        points.push(json!([at.to_string(), found.balances.first().map(i128::to_string)]));
    }
    Ok(ConsoleAnswer::plain(json!({"points": points})))
}
