//! Finds out what the bank has booked from the rows of a file (L14).
//!
//! Each entry that an import makes carries the fingerprint of its row, which `rows` computes, and
//! its reversals inherit that. `check` compares these records with what the present flags would
//! book, and `undo` reverses them. `unrecorded` guesses at the entries that have no fingerprint.

pub(super) mod check;
pub(super) mod rows;
pub(super) mod undo;
mod unrecorded;

use std::collections::HashMap;

use crate::client::{Bank, Error};
use crate::ledger::fingerprint::{Fingerprint, RowHash};
use crate::ledger::reversal::{self, is_reversal_key};
use crate::ledger::{Entry, EntryKind, NamedTransfer, Query};
use rows::Row;

/// The number of rows that one query asks for.
const CHUNK: usize = Query::MAX_ACCOUNTS;

/// What has become of a payment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fate {
    Paid,
    /// Somebody has reversed it on purpose, as for a refund.
    Reversed,
    /// `--undo` has reversed it, so it may be booked again.
    Undone,
    Cancelled,
}

/// A payment or a cancellation that an import has made from a row.
struct Record {
    entry: Entry,
    print: Fingerprint,
    fate: Fate,
    /// The last of the entries that reverse the payment and each other in turn.
    last_reversal: Option<Entry>,
}

impl Record {
    /// The only entry of the record that can still be reversed.
    fn latest(&self) -> &Entry {
        self.last_reversal.as_ref().unwrap_or(&self.entry)
    }
}

/// Returns the entries of `rows` by their rows, oldest first.
fn entries_by_row(bank: &Bank, rows: Vec<RowHash>) -> Result<HashMap<RowHash, Vec<Entry>>, Error> {
    let mut by_row: HashMap<RowHash, Vec<Entry>> = HashMap::new();
    for entry in bank.imported_from(rows)? {
        if let Some(print) = entry.annex.labels.fingerprint() {
            by_row.entry(print.row).or_default().push(entry);
        }
    }
    Ok(by_row)
}

/// Returns the records of each of `rows`, oldest first.
fn find(bank: &Bank, rows: &[Row]) -> Result<Vec<Vec<Record>>, Error> {
    let by_row = entries_by_row(bank, rows.iter().map(|row| row.print.row).collect())?;
    let of_row = |row: &Row| {
        let mut records = by_row.get(&row.print.row).map_or(Vec::new(), |entries| records_in(entries));
        records.retain(|record| row.has_made(record.print, record.entry.date));
        records
    };
    Ok(rows.iter().map(of_row).collect())
}

/// Returns the undone payments under the keys with these [hashes](reversal::original_hash),
/// whatever their rows were, and perhaps further undone payments of those rows.
fn find_undone(bank: &Bank, keys: Vec<RowHash>) -> Result<Vec<Entry>, Error> {
    let rows = Vec::from_iter(entries_by_row(bank, keys)?.into_keys());
    if rows.is_empty() {
        return Ok(Vec::new());
    }

    let by_row = entries_by_row(bank, rows)?;
    let records = by_row.values().flat_map(|entries| records_in(entries));
    Ok(records.filter(|record| record.fate == Fate::Undone).map(|record| record.entry).collect())
}

/// Joins the entries of one row into records.
fn records_in(entries: &[Entry]) -> Vec<Record> {
    let record = |entry: &Entry| {
        let print = entry.annex.labels.fingerprint()?;
        let mut record = Record { entry: entry.clone(), print, fate: Fate::Paid, last_reversal: None };
        if entry.kind == EntryKind::Cancel {
            record.fate = Fate::Cancelled;
        }

        while let Some(reversal) = reversal_among(entries, record.latest()) {
            record.fate = match (record.fate, reversal.annex.labels.fingerprint()?.is_undo()) {
                (Fate::Paid, true) => Fate::Undone,
                (Fate::Paid, false) => Fate::Reversed,
                _ => Fate::Paid,
            };
            record.last_reversal = Some(reversal.clone());
        }
        Some(record)
    };

    entries.iter().filter(|entry| !is_reversal_key(entry.key.as_bytes())).filter_map(record).collect()
}

/// Finds a reversal by its key, which unlike the stamp of its original survives every copy (L8).
fn reversal_among<'a>(entries: &'a [Entry], original: &Entry) -> Option<&'a Entry> {
    let mut later = entries.iter().filter(|entry| entry.stamp > original.stamp).peekable();
    later.peek()?;

    let stem = reversal::key_stem(original)?;
    later.find(|entry| is_reversal_key(entry.key.as_bytes()) && entry.key.starts_with(&stem))
}

/// Describes the money that an entry has moved.
fn describe(entry: &Entry) -> String {
    let Some(NamedTransfer { from, to, amount }) = entry.transfers.first() else { return String::new() };
    let more = if entry.transfers.len() > 1 { " and more" } else { "" };
    let date = entry.date.map(|date| format!(" on {date}")).unwrap_or_default();
    format!("{amount} minor units from {from} to {to}{more}{date}")
}
