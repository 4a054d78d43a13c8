//! The console's lookups in the ledger of named accounts, and their answers as JSON. A *stamp* is
//! the time and number of a transaction, and a *line* is one entry in the statement of an account.
//!
//! Amounts are encoded as strings, because JavaScript would round large numbers.

use std::sync::Arc;

use serde_json::{Value, json};

use super::ask::ConsoleResult;
use crate::base::vec_map::VecMap;
use crate::calls::failure::{Code, Failure};
use crate::calls::results::mismatched_answer;
use crate::coordinator::Op;
use crate::ledger::read::Read;
use crate::ledger::{
    Account, AccountCursor, Entry, EntryKind, Filter, HoldCursor, Invalid, Listed, Metadata, Query, Reading,
    Selection, Stamp, Subject, reversal,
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
    /// The entries that have the metadata of any of these [readings](super::pairs).
    Metadata(Vec<Metadata>),
    /// A page of the accounts that have a prefix, and the metadata of any of the readings.
    Accounts {
        prefix: String,
        readings: Vec<Metadata>,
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
            LedgerLookup::Latest => Query::Stream { selection, wait_ms: 0 },
            LedgerLookup::Books => Query::Books,
            // All searches need the same permissions, and are narrowed to the visitor's accounts.
            LedgerLookup::Stamp(_)
            | LedgerLookup::Reference(_)
            | LedgerLookup::Metadata(_)
            | LedgerLookup::Accounts { .. }
            | LedgerLookup::Holds { .. } => Subject::Entry(Stamp::ZERO).into(),
        }))
    }

    /// Runs the lookup.
    pub(super) fn fetch(&self, reader: Reader<'_>) -> ConsoleResult {
        let gateway = reader.as_visitor;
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
                Ok(json!({"entries": reader.rows(lines, LISTED_TRANSFERS), "older": older}))
            }
            LedgerLookup::Curve(account) => curve(gateway, &account),
            LedgerLookup::Key(account, key) => {
                let lines = entries(gateway, Query::Lookup { account, key })?;
                Ok(json!({"entries": reader.rows(lines, usize::MAX)}))
            }
            LedgerLookup::Stamp(stamp) => {
                let found = entries(gateway, Subject::Entry(stamp).into())?;
                Ok(json!({"entries": reader.rows(found, usize::MAX)}))
            }
            LedgerLookup::Reference(text) => find(reader, &text, vec![Metadata::default()]),
            LedgerLookup::Metadata(readings) => find(reader, "", readings),
            LedgerLookup::Accounts { prefix, readings, cursor } => {
                accounts(gateway, &prefix, readings, cursor.as_deref())
            }
            LedgerLookup::Holds { cursor } => {
                let cursor = HoldCursor::resume(cursor.as_deref(), None)?;
                let page = list(gateway, Subject::Holds { cursor, count: PAGE_ROWS })?;
                let next = page.next();
                let Listed::Holds(holds, _) = page else { return Err(mismatched_answer()) };
                Ok(json!({"entries": reader.rows(holds, LISTED_TRANSFERS), "next": next}))
            }
            LedgerLookup::Books => {
                let Reading::Books(books) = gateway(Query::Books)? else { return Err(mismatched_answer()) };
                // `held` is the sum of all balances except that of `world`, not reserved money.
                let rows = books.currencies.iter().map(|(currency, totals)| {
                    json!({"currency": currency, "issued": totals.issued.to_string(), "held": totals.held.to_string()})
                });
                Ok(json!({"at": books.at.to_string(), "currencies": rows.collect::<Value>()}))
            }
            LedgerLookup::Latest => {
                let latest =
                    entries(gateway, Query::Stream { selection: newest.count(LATEST_ENTRIES), wait_ms: 0 })?;
                Ok(json!({"entries": reader.rows(latest, LISTED_TRANSFERS)}))
            }
        }
    }
}

/// A function that sends one query to a gateway, and returns the answer.
type QueryFn<'a> = &'a dyn Fn(Query) -> Result<Reading, Failure>;

/// The two ways in which a lookup sends its queries.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    /// Reads what the visitor may see (U3).
    pub as_visitor: QueryFn<'a>,
    /// Reads everything, for many queries at once. An answer is `None` if its query has failed. Of
    /// the answers, only the stamp of a reversal reaches the visitor.
    pub as_server: &'a dyn Fn(Vec<Query>) -> Vec<Option<Reading>>,
}

impl Reader<'_> {
    /// Converts entries for the page. Every view of entries gets them from here, so each one shows
    /// whether a payment was reversed. `more` counts the transfers beyond `max_transfers`.
    fn rows(self, entries: Vec<Entry>, max_transfers: usize) -> Vec<Value> {
        let payments = entries.iter().filter(|entry| entry.kind.moves_money());
        let reversals = self.reversals_of(payments.map(|entry| entry.stamp));

        let mut rows = Vec::new();
        for mut entry in entries {
            let more = entry.transfers.len().saturating_sub(max_transfers);
            entry.transfers.truncate(max_transfers);
            let mut row = entry.to_json();
            row["more"] = more.into();

            // The entries are shown even while another shard is down.
            match reversals.get(&entry.stamp) {
                Some(Some(stamp)) => row["reversed_by"] = stamp.to_string().into(),
                None if entry.kind.moves_money() => row["is_reversal_unknown"] = true.into(),
                Some(None) | None => {}
            }
            rows.push(row);
        }
        rows
    }

    /// Returns for each payment the stamp of the transaction that reversed it, if any. A payment is
    /// missing if the bank cannot tell. A reversal has the same accounts as its payment, so the
    /// visitor may read it.
    fn reversals_of(self, payments: impl Iterator<Item = Stamp>) -> VecMap<Stamp, Option<Stamp>> {
        // The key of a reversal depends on all transfers, and the visitor may have seen only some.
        let complete = self.read_all(payments.map(|stamp| (stamp, Subject::Entry(stamp).into())).collect());

        let mut reversals = VecMap::new();
        let mut lookups = Vec::new();
        for (payment, found) in complete {
            match found.first().and_then(reversal::key_of) {
                Some((account, key)) => lookups.push((payment, Query::Lookup { account, key })),
                None => _ = reversals.insert(payment, None),
            }
        }

        for (payment, lines) in self.read_all(lookups) {
            let reversal = lines.iter().find(|line| line.kind == EntryKind::Transfer);
            reversals.insert(payment, reversal.map(|line| line.stamp));
        }
        reversals
    }

    /// Returns the entries from all pages of the answer to each query, with the stamp that the
    /// query has. A query that fails is left out.
    fn read_all(self, queries: Vec<(Stamp, Query)>) -> Vec<(Stamp, Vec<Entry>)> {
        let begin = |(stamp, query)| (stamp, Read::unlimited(query, None), Vec::new());
        let mut unfinished = Vec::from_iter(queries.into_iter().map(begin));
        let mut finished = Vec::new();

        while !unfinished.is_empty() {
            let pages =
                (self.as_server)(unfinished.iter().map(|(_, read, _)| read.query().clone()).collect());
            for ((stamp, mut read, mut entries), page) in
                std::mem::take(&mut unfinished).into_iter().zip(pages)
            {
                let Some(Reading::Page(page)) = page else { continue };
                let needs_more = read.advance(&page) == Ok(true);
                entries.extend(page.entries);
                match needs_more {
                    true => unfinished.push((stamp, read, entries)),
                    false => finished.push((stamp, entries)),
                }
            }
        }
        finished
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

/// Fetches the first entries that have `reference`, unless it is empty, and the metadata of any of
/// the `readings`.
fn find(reader: Reader<'_>, reference: &str, readings: Vec<Metadata>) -> ConsoleResult {
    let selection = Selection::ALL.count(MAX_FOUND_ENTRIES + 1);
    let mut found = VecMap::new();
    for pairs in readings {
        let subject = Subject::Entries { reference: reference.into(), pairs, selection };
        let matching = entries(reader.as_visitor, subject.into())?;
        found.extend(matching.into_iter().map(|entry| (entry.stamp, entry)));
    }

    let is_cut = found.len() > MAX_FOUND_ENTRIES;
    let first = found.into_values().take(MAX_FOUND_ENTRIES).collect();
    Ok(json!({"entries": reader.rows(first, LISTED_TRANSFERS), "is_cut": is_cut}))
}

/// Fetches one page of accounts. The list goes through one reading after the other, and each begins
/// on a new page.
fn accounts(
    gateway: QueryFn<'_>,
    prefix: &str,
    readings: Vec<Metadata>,
    cursor: Option<&str>,
) -> ConsoleResult {
    let start_of = |pairs| AccountCursor { pairs, ..AccountCursor::default().prefix(prefix) };
    let mut starts: Vec<AccountCursor> = readings.into_iter().map(start_of).collect();
    if let Some(text) = cursor {
        let filter = Filter { prefix: prefix.into(), ..Filter::default() };
        let resumed = AccountCursor::resume(Some(text), filter, Metadata::default())?;
        let later = starts.into_iter().skip_while(|start| start.pairs != resumed.pairs).skip(1);
        starts = [resumed.clone()].into_iter().chain(later).collect();
    }

    let mut shown = Vec::new();
    let mut next = None;
    for start in starts {
        let subject = Subject::Accounts { cursor: start.clone(), count: PAGE_ROWS };
        let Listed::Accounts(found, rest) = list(gateway, subject)? else { return Err(mismatched_answer()) };
        if shown.is_empty() {
            (shown, next) = (found, rest);
        } else if !found.is_empty() {
            next = Some(start);
        }
        if next.is_some() {
            break;
        }
    }

    let rows: Vec<_> = shown.iter().map(|account| account.texts()).collect();
    let metadata: Vec<_> = shown.iter().map(|account| account.metadata()).collect();
    Ok(json!({"rows": rows, "metadata": metadata, "next": next.map(|cursor| cursor.to_string())}))
}

/// Fetches one page of accounts or reservations.
fn list(gateway: QueryFn<'_>, subject: Subject) -> Result<Listed, Failure> {
    let mut read = Read::search(subject)?;
    loop {
        let Reading::List(part) = gateway(read.query().clone())? else { return Err(mismatched_answer()) };
        if let Some(page) = read.collect(part) {
            return Ok(page);
        }
    }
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
    Ok(json!({"points": points}))
}
