//! `bank import --undo`: reverses the payments that imports have made from the rows of a file.
//!
//! A payment is reversed only if it has the fingerprint of a row, and also its account, currency
//! and key. So an undo needs no other flags of the import. A row without such a payment may still
//! be booked in another form. If the bank has an entry that may be that row, nothing is reversed.

use std::collections::{BTreeMap, BTreeSet};

use foldhash::HashMap;

use super::rows::{self, Row, RowHasher};
use super::zeros::unpadded;
use super::{CHUNK, Fate, Key, Record, describe, in_statement, is_imported, of_keys, of_rows};
use crate::base::shell::shell_word;
use crate::client::{Bank, Error};
use crate::ledger::fingerprint::{Fingerprint, RowHash};
use crate::ledger::reversal::Reversal;
use crate::ledger::{Account, Entry, NamedTransfer, Request, Stamp};
use crate::operate::csv::{Cell, CsvRow, SEPARATORS};
use crate::operate::import::date::DateParser;
use crate::operate::import::keys::{is_derived, original_key};
use crate::operate::import::mistake::{ImportMistake, Mistakes};
use crate::operate::import::plan::{FileKind, ImportPlan, ImportStep};
use crate::operate::import::reading::account_in;
use crate::operate::import::source::InputFile;
use crate::operate::import::table::CsvHeader;
use crate::operate::import::{CsvLayout, DateOrder, ImportArgs, UNREADABLE};
use crate::terminal::exit::{CommandError, ResultExt};

const NOT_FOUND: &str = "the bank has no payment that an import has certainly made from its rows\n\
                         give --statement-of and --currency exactly if the import had them";
const HINTS: &str = "undo with the file that was imported, and without --currency if its rows name several; if a \
                     spreadsheet has rewritten its dates, add --day-first or --month-first; an entry without a fingerprint \
                     can only be refunded, with `bank client reverse`";

/// The payments of a file, each with its line, by the stamps of their latest entries.
type Payments = BTreeMap<Stamp, (usize, Record)>;

/// Returns the command that undoes the file of `args`, and with it `record`, from any directory.
pub(super) fn command(record: &Record, date_order: Option<DateOrder>, args: &ImportArgs) -> String {
    let mut words = vec![args.command("import"), "--undo".into()];
    if let Some(account) = record.statement() {
        let name = args.layout.statement_of.as_deref().unwrap_or(account.as_str());
        words.push(format!("--statement-of={}", shell_word(name)));
    }
    words.extend(args.layout.currency.as_ref().map(|_| format!("--currency={}", record.currency())));
    words.extend(date_order.map(|order| order.flag().into()));

    let file = std::path::absolute(&args.file).unwrap_or_else(|_| args.file.clone());
    words.push(shell_word(file.to_string_lossy()));
    words.join(" ")
}

/// Returns the plan of the reversals, and the number of payments that are reversed already. The
/// newest payment comes first, so that the balances retrace their steps.
pub(in crate::operate::import) fn plan(
    bank: &Bank,
    source: &InputFile,
    args: &ImportArgs,
) -> Result<(ImportPlan, u64), CommandError> {
    let is_export = CsvHeader::find(source, &CsvLayout::default()).is_ok_and(|header| header.is_export());
    let mut payments = Payments::new();
    let mut doubts = Mistakes::default();
    for separator in SEPARATORS {
        let rows = rows::map(source, separator, CsvRow::clone).map_err(CommandError::usage)?;
        payments.extend(find(bank, rows, is_export, args, &mut doubts).or_usage(UNREADABLE)?);
    }
    if payments.is_empty() {
        return Err(CommandError::usage(format!("{NOT_FOUND}\n{HINTS}")));
    }
    let advice =
        format!("nothing was undone; if these are other payments, add --allow-similar-rows\n{HINTS}");
    doubts.with_advice(Some(advice)).into_result().map_err(CommandError::usage)?;

    let mut plan = ImportPlan::new(FileKind::Transfers);
    for (line, record) in payments.values().rev().filter(|(_, record)| record.fate == Fate::Paid) {
        let request = reversal(bank, record, args).or_usage(format_args!("line {line}"))?;
        plan.push(&ImportStep { line: *line, request }).map_err(CommandError::failure)?;
    }
    let earlier = payments.len() as u64 - plan.total();
    Ok((plan.finish(Vec::new()).map_err(CommandError::failure)?, earlier))
}

fn reversal(bank: &Bank, record: &Record, args: &ImportArgs) -> Result<Request, Box<dyn std::error::Error>> {
    let latest = record.latest();
    let print = record.print().unwrap_or(Fingerprint::new(RowHash::default(), 0));

    // The search may have hidden some transfers from this user, which only the bank can tell.
    let mut reversal = match print.has_legs() || latest.transfers.len() > 1 {
        true => bank.reversal(latest.stamp)?,
        false => Reversal::of(latest.stamp).undoing(latest)?,
    };
    reversal.date = record.entry.date;
    reversal.is_forced = args.is_forced;
    reversal.labels.set_metadata(&record.entry.metadata());
    reversal.labels.set_fingerprint(Some(print.for_reversal(true)));
    Ok(reversal)
}

/// Returns the payments of `rows`. If there are any, it adds a doubt for each entry that may be
/// one of the other rows.
fn find(
    bank: &Bank,
    mut rows: Vec<CsvRow>,
    is_export: bool,
    args: &ImportArgs,
    doubts: &mut Mistakes,
) -> Result<Payments, Error> {
    let mut dates = DateParser::new(args.layout.date_order);
    for CsvRow { line, cells, .. } in &mut rows {
        cells.iter().for_each(|cell| dates.observe(&cell.text, *line));
        cells.iter_mut().filter(|_| is_export).for_each(Cell::unescape_word);
    }

    let mut hasher = RowHasher::default();
    let mut payments = Payments::new();
    let mut others = Vec::new();
    for rows in rows.chunks(CHUNK) {
        let hashed = Vec::from_iter(rows.iter().map(|row| hasher.next(row, &dates)));
        let found = if is_export { copies_of(bank, rows)? } else { of_rows(bank, &hashed)? };
        for ((row, hashed), mut records) in rows.iter().zip(hashed).zip(found) {
            records.retain(|one| is_export || one.fate != Fate::Cancelled && is_own(one, row, &args.layout));
            let has_digit = || texts(row).any(|text| text.contains(char::is_numeric));
            if records.iter().all(|record| record.fate == Fate::Undone) && has_digit() {
                others.push((row, hashed));
            }
            for record in records {
                payments.entry(record.latest().stamp).or_insert((row.line, record));
            }
        }
    }

    if !payments.is_empty() && !args.allows_similar_rows {
        doubts.extend(suspects(bank, &others, &payments, &dates, &args.layout)?.into_values());
    }
    Ok(payments)
}

fn texts(row: &CsvRow) -> impl Iterator<Item = &str> {
    row.cells.iter().map(|cell| cell.text.as_str())
}

/// Whether a record of a row also has its account, currency and key. The fingerprint confuses keys
/// such as `2026.1` and `2026.10`.
fn is_own(record: &Record, row: &CsvRow, layout: &CsvLayout) -> bool {
    let key = record.entry.key.as_str();
    let has_key = is_derived(key) || texts(row).any(|text| text == key || text == original_key(key));

    let name = layout.statement_of.as_deref();
    let is_currency =
        |text: &str| text.rsplit('/').next().is_some_and(|end| end.eq_ignore_ascii_case(record.currency()));
    let has_currency =
        layout.currency.as_deref().map_or_else(|| texts(row).chain(name).any(is_currency), is_currency);

    let own = name.map(|name| account_in(name, Some(record.currency())));
    has_key && has_currency && own == record.statement().cloned().map(Ok)
}

/// Like [`of_rows`] for an export, whose rows get no fingerprints but list their entries in full.
/// An entry with the stamp of its row is the original, which no import of this file has made.
fn copies_of(bank: &Bank, rows: &[CsvRow]) -> Result<Vec<Vec<Record>>, Error> {
    let key =
        |row: &CsvRow| -> Option<Key> { Some((texts(row).nth(3)?.parse().ok()?, texts(row).nth(4)?.into())) };
    let found = of_keys(bank, &Vec::from_iter(rows.iter().filter_map(key)))?;

    let copy = |row: &CsvRow| {
        let record @ Record { entry, .. } = found.get(&key(row)?)?;
        let date = entry.date.map(|date| date.to_string()).unwrap_or_default();
        let is_listed = |NamedTransfer { from, to, amount }: &NamedTransfer| {
            let fields = [from.as_str(), to.as_str(), &amount.to_string(), &date, &entry.memo];
            texts(row).skip(5).take(5).eq(fields)
        };
        let is_original = row.cells[0].text == entry.stamp.to_string();
        (entry.transfers.iter().any(is_listed) && !is_original).then(|| record.clone())
    };
    Ok(rows.iter().map(|row| Vec::from_iter(copy(row))).collect())
}

/// Looks for entries that may have been made from `rows` in another form. Without the flags of the
/// import, each cell may be an account, a currency, an id or a date.
fn suspects(
    bank: &Bank,
    rows: &[(&CsvRow, Row)],
    payments: &Payments,
    dates: &DateParser,
    layout: &CsvLayout,
) -> Result<BTreeMap<Stamp, ImportMistake>, Error> {
    let known = BTreeSet::from_iter(payments.values().map(|(_, record)| record.currency()));
    let mut accounts = BTreeSet::new();
    for (row, _) in rows {
        let codes = texts(row).filter(|text| text.len() == 3 && !text.contains(char::is_numeric));
        for currency in codes.chain(known.iter().copied()).map(|code| Some(code.to_uppercase())).chain([None])
        {
            let names = layout.statement_of.as_deref().map_or(texts(row).collect(), |name| vec![name]);
            accounts.extend(names.into_iter().filter_map(|name| account_in(name, currency.as_deref()).ok()));
        }
    }

    let cells = || rows.iter().flat_map(|(row, _)| texts(row).map(|text| (text, row.line)));
    let ids = HashMap::from_iter(cells().map(|(text, line)| (unpadded(text), line)));
    let hashes = HashMap::from_iter(rows.iter().map(|(_, row)| (row.print.row, row.line)));
    let days = cells().flat_map(|(text, line)| dates.meanings(text).map(move |day| (Some(day), line)));
    let entries = || payments.values().map(|(_, record)| &record.entry);
    let undated = cells().next().filter(|_| entries().any(|entry| entry.date.is_none()));
    let days = HashMap::from_iter(days.chain(undated.map(|(_, line)| (None, line))));

    let has_ids = entries().any(|entry| !is_derived(&entry.key));
    let line_of = |entry: &Entry| {
        let by_row = entry.annex.labels.fingerprint().and_then(|print| hashes.get(&print.row));
        let lacks_id = is_derived(&entry.key) || !has_ids && is_imported(entry);
        by_row.or(ids.get(unpadded(original_key(&entry.key)))).or(days.get(&entry.date).filter(|_| lacks_id))
    };

    let mut suspects = BTreeMap::new();
    for account in accounts.iter().filter(|account: &&Account| !account.is_world()) {
        // A user who could import a row may read one of its accounts.
        let records = in_statement(bank, account, |entry| line_of(entry).is_some());
        for record in if let Err(Error::Denied(_)) = records { Vec::new() } else { records? } {
            let stays = record.fate == Fate::Paid && !payments.contains_key(&record.latest().stamp);
            if let Some(line) = line_of(&record.entry).filter(|_| stays) {
                let what =
                    format!("this row may be booked as {}, but that is not certain", describe(&record.entry));
                suspects.insert(record.entry.stamp, ImportMistake::at(*line, what));
            }
        }
    }
    Ok(suspects)
}
