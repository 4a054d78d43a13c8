//! Finds out what the bank has booked from the rows of a file (L14).
//!
//! Each entry that an import makes carries the fingerprint of its row, which `rows` computes, and
//! its reversals inherit that. `check` compares a plan with the payments that have its fingerprints
//! or its keys. `overlap` looks for payments that have neither, but may be the same ones, and
//! `zeros` for those whose ids have other leading zeros. `undo` reverses the payments of a file.

pub(super) mod check;
mod overlap;
pub(super) mod rows;
pub(super) mod undo;
mod zeros;

use foldhash::HashMap;
use smol_str::SmolStr;

use super::keys::is_derived;
use crate::bank::named::index_hash;
use crate::client::{Bank, Error};
use crate::ledger::fingerprint::{self, Fingerprint, RowHash};
use crate::ledger::reversal::{self, is_reversal_key};
use crate::ledger::{Account, Cause, Entry, EntryKind, NamedTransfer, Request, Selection};
use rows::Row;

/// The number of rows or keys that one query asks for. Their entries usually fit into one page.
const CHUNK: usize = 500;
/// The number of lines of a statement that are in memory at once.
const STATEMENT_PAGE: usize = 10_000;

/// An idempotency key with its owner.
type Key = (Account, SmolStr);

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

/// A payment or a cancellation, and what has become of it.
#[derive(Clone)]
struct Record {
    entry: Entry,
    fate: Fate,
    /// The last of the entries that reverse the payment and each other in turn.
    last_reversal: Option<Box<Entry>>,
}

impl Record {
    fn new(entry: Entry) -> Record {
        let fate = if entry.kind == EntryKind::Cancel { Fate::Cancelled } else { Fate::Paid };
        Record { entry, fate, last_reversal: None }
    }

    fn print(&self) -> Option<Fingerprint> {
        self.entry.annex.labels.fingerprint()
    }

    fn accounts(&self) -> impl Iterator<Item = &Account> {
        self.entry.transfers.iter().flat_map(|one| [&one.from, &one.to]).chain(&self.entry.account)
    }

    fn currency(&self) -> &str {
        self.accounts().next().map_or("", Account::currency)
    }

    /// The account that `--statement-of` has named.
    fn statement(&self) -> Option<&Account> {
        let print = self.print().filter(|print| print.is_in_statement())?;
        self.accounts().find(|account| print.is_in_statement_of(account))
    }

    /// The only entry of the record that can still be reversed.
    fn latest(&self) -> &Entry {
        self.last_reversal.as_deref().unwrap_or(&self.entry)
    }

    fn add_reversal(&mut self, reversal: Entry) {
        self.fate = match (self.fate, reversal.annex.labels.fingerprint().is_some_and(Fingerprint::is_undo)) {
            (Fate::Paid, true) => Fate::Undone,
            (Fate::Paid, false) => Fate::Reversed,
            _ => Fate::Paid,
        };
        self.last_reversal = Some(Box::new(reversal));
    }
}

/// Returns the records that have the fingerprint of each of `rows`, oldest first.
fn of_rows(bank: &Bank, rows: &[Row]) -> Result<Vec<Vec<Record>>, Error> {
    let mut by_row: HashMap<RowHash, Vec<Record>> = HashMap::default();
    for entry in bank.imported_from(rows.iter().map(|row| row.print.row).collect())? {
        let Some(print) = entry.annex.labels.fingerprint() else { continue };
        let records = by_row.entry(print.row).or_insert_with(|| Vec::with_capacity(1));

        // A reversal is found by its key, which unlike a stamp survives every copy (L8).
        let is_original = |record: &&mut Record| {
            reversal::key_stem(record.latest()).is_some_and(|stem| entry.key.starts_with(&stem))
        };
        if !is_reversal_key(entry.key.as_bytes()) {
            records.push(Record::new(entry));
        } else if let Some(original) = records.iter_mut().find(is_original) {
            original.add_reversal(entry);
        }
    }

    // The hash confuses 3 April with 4 March, because only a flag may tell which a cell means.
    let of_row = |row: &Row| {
        let Some(records) = by_row.get_mut(&row.print.row) else { return Vec::new() };
        let is_spelled = |record: &Record| record.print().is_some_and(|print| row.is_spelled_like(print));
        let is_resaved = records.iter().any(|record| row.means(record.entry.date) && !is_spelled(record));
        let is_own = |record: &mut Record| row.means(record.entry.date) || is_spelled(record) && !is_resaved;
        records.extract_if(.., is_own).collect()
    };
    Ok(rows.iter().map(of_row).collect())
}

/// Returns the latest entry that `is_wanted` under each of `keys`.
fn entries_under(
    bank: &Bank,
    keys: &[Key],
    is_wanted: impl Fn(EntryKind) -> bool,
) -> Result<HashMap<Key, Entry>, Error> {
    let hash = |(account, key): &Key| fingerprint::for_key(index_hash(account.as_bytes(), key.as_bytes()));
    let mut found = HashMap::default();
    for keys in keys.chunks(CHUNK) {
        let entries = bank.imported_from(keys.iter().map(hash).collect())?;
        let wanted = entries.into_iter().filter(|entry| is_wanted(entry.kind));
        found.extend(wanted.filter_map(|entry| Some((key_of(&entry)?, entry))));
    }
    Ok(found)
}

/// Returns the records of the payments under `keys`, whether they have fingerprints or not.
fn of_keys(bank: &Bank, keys: &[Key]) -> Result<HashMap<Key, Record>, Error> {
    let payments = entries_under(bank, keys, EntryKind::moves_money)?.into_iter();
    let mut records = HashMap::from_iter(payments.map(|(key, entry)| (key, Record::new(entry))));
    let mut open = Vec::from_iter(records.values_mut());
    while !open.is_empty() {
        let keys = open.iter().map(|one| reversal::key_of(one.latest()).expect("a payment has an owner"));
        let keys = Vec::from_iter(keys.map(|(account, key)| (account, key.into())));
        let mut reversals = entries_under(bank, &keys, EntryKind::moves_money)?;

        let mut found = keys.iter().map(|key| reversals.remove(key));
        open.retain_mut(|record| found.next().flatten().map(|one| record.add_reversal(one)).is_some());
    }
    Ok(records)
}

/// Reads the whole statement of an account, because no index has the value dates. Returns the
/// records of the transfers that are `wanted`, except for reversals.
fn in_statement(
    bank: &Bank,
    account: &Account,
    wanted: impl Fn(&Entry) -> bool,
) -> Result<Vec<Record>, Error> {
    let mut records: Vec<Record> = Vec::new();
    // The index of each record, by the beginning of the key that would reverse it.
    let mut by_stem: HashMap<Option<String>, usize> = HashMap::default();
    let mut next = Some(Selection::ALL);
    while let Some(selection) = next {
        let lines = match bank.statement(account, selection.count(STATEMENT_PAGE)) {
            Err(Error::Declined { cause: Cause::UnknownAccount, .. }) => break,
            lines => lines?,
        };
        next = lines.get(STATEMENT_PAGE - 1).map(|last| Selection::ALL.after(last.stamp));

        for line in lines.into_iter().filter(|line| line.kind == EntryKind::Transfer) {
            let Some(stem) = reversal::stem_in(&line.key) else {
                if wanted(&line) {
                    by_stem.insert(reversal::key_stem(&line), records.len());
                    records.push(Record::new(line));
                }
                continue;
            };
            if let Some(index) = by_stem.remove(&Some(stem.into())) {
                by_stem.insert(reversal::key_stem(&line), index);
                records[index].add_reversal(line);
            }
        }
    }
    Ok(records)
}

fn key_of(entry: &Entry) -> Option<Key> {
    Some((entry.account.clone()?, entry.key.as_str().into()))
}

/// Whether an import has certainly made an entry. Rows with ids may also be booked without a
/// fingerprint, and then look like the payments of any program.
fn is_imported(entry: &Entry) -> bool {
    entry.annex.labels.fingerprint().is_some() || is_derived(&entry.key)
}

/// Names a field that `request` has otherwise than `entry`, apart from the transfers. An older
/// export or other flags may leave out the reference and the metadata.
fn other_field(entry: &Entry, request: &Request) -> Option<&'static str> {
    let references = [entry.reference(), request.labels.reference()];
    let metadata = [entry.annex.labels.metadata(), request.labels.metadata()];
    // A `POST` without a memo shows the memo of its `HOLD`.
    let inherits_memo = entry.kind == EntryKind::Post && request.memo.is_empty();

    let fields = [
        ("date", entry.date != request.date),
        ("memo", entry.memo != request.memo && !inherits_memo),
        ("reference", references[0] != references[1] && !references.contains(&"")),
        ("set of metadata", metadata[0] != metadata[1] && !metadata.iter().any(|pairs| pairs.is_empty())),
    ];
    fields.into_iter().find_map(|(name, differs)| differs.then_some(name))
}

/// Describes the money that an entry has moved.
fn describe(entry: &Entry) -> String {
    let Some(NamedTransfer { from, to, amount }) = entry.transfers.first() else { return String::new() };
    let more = if entry.transfers.len() > 1 { " and more" } else { "" };
    let date = entry.date.map(|date| format!(" on {date}")).unwrap_or_default();
    let memo = if entry.memo.is_empty() { String::new() } else { format!(" for {:?}", entry.memo) };
    format!("{amount} minor units from {from} to {to}{more}{date}{memo} (stamp {})", entry.stamp)
}
