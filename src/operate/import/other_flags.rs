//! Finds the rows that an earlier import has booked with other flags.
//!
//! Flags decide a row's amount, direction, date, memo and key. With other flags, a row may get a
//! key that the bank does not know, and would be paid again. The bank stores no flags, so this
//! module reads the latest payments of the file's accounts. A payment *matches* a row if some
//! flags could have made it from that row: the row's cells explain its date, its memo, its amount
//! and its key.

use std::collections::{BTreeMap, HashMap, HashSet};

use smol_str::SmolStr;

use super::date::{DateOrder, DateParser};
use super::keys::{self, stable_letters};
use super::layout::Column;
use super::mistake::{ImportMistake, Mistakes, Occurrences};
use super::plan::ImportPlan;
use super::reading::RowParser;
use super::source::InputFile;
use super::{CHECK_TIMEOUT, ImportArgs};
use crate::client::{Bank, Error};
use crate::ledger::{Account, Amount, Date, Entry, EntryKind, NamedTransfer, Selection, Stamp};
use crate::operate::csv::CsvRow;
use crate::terminal::exit::{CommandError, ResultExt};
use crate::terminal::print;
use crate::terminal::print::layout::count;
use crate::terminal::print::progress::counter;

/// The number of entries that are compared with a file. Reversals and reversed payments do not
/// count, so that reversing the matches uncovers older ones.
const MAX_ENTRIES: usize = 100_000;
/// For a file with more accounts, the bank's journal is read instead of their statements.
const MAX_STATEMENTS: usize = 100;
const PAGE: usize = 1000;
/// The number of other accounts that are tried as the earlier `--counter-account` of one account.
const MAX_COUNTER_ACCOUNTS: usize = 16;
/// The numbers of cells whose pairs are tried: as an amount and its fee, and as the columns of
/// `--derive-keys`.
const MAX_PAIRED_AMOUNTS: usize = 8;
const MAX_PAIRED_CELLS: usize = 32;
/// The factors by which `--decimals` and `--decimal-mark` commonly change an amount.
const SCALES: [u64; 2] = [100, 1000];

/// Fails if the import would book rows a second time. The error comes with the commands that
/// reverse the earlier payments.
pub(super) fn check(
    bank: &Bank,
    source: &InputFile,
    plan: &ImportPlan,
    args: &ImportArgs,
) -> Result<(), CommandError> {
    if args.allows_similar_rows || !args.layout.may_change_keys() {
        return Ok(());
    }

    let mut payments = Payments::new();
    if let Err(error) = read_payments(&bank.with_timeout(CHECK_TIMEOUT), plan, &mut payments) {
        args.note(&format!("rows that were imported with other flags may go unnoticed: {error}"));
    }
    let booked_lines = take_own_payments(plan, &mut payments, args).map_err(CommandError::failure)?;

    let mut earlier = EarlierPayments::of(payments);
    if earlier.stamps.is_empty() {
        return Ok(());
    }
    let matches = earlier.match_rows(source, &booked_lines, args).or_usage("the file cannot be read")?;
    report(matches, args)
}

/// A single transfer that the bank has booked.
struct Payment {
    stamp: Stamp,
    reading: Reading,
    /// The stamp of the reversal that has undone it.
    reversed_by: Option<Stamp>,
}

/// The payments by the owners of their keys, and their keys.
type Payments = BTreeMap<(Account, SmolStr), Payment>;

/// The parts of a payment that depend on the flags, except for its key.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Reading {
    date: Option<Date>,
    /// The [`stable_letters`] of the memo.
    memo: Vec<u8>,
    transfer: NamedTransfer,
}

fn read_payments(bank: &Bank, plan: &ImportPlan, payments: &mut Payments) -> Result<(), Error> {
    let accounts = plan.needed_accounts();
    if accounts.len() > MAX_STATEMENTS {
        return read_latest(|selection| bank.journal(selection), MAX_ENTRIES, payments);
    }

    let mut denial = Ok(());
    for (_, account) in &accounts {
        let share = MAX_ENTRIES / accounts.len();
        match read_latest(|selection| bank.statement(account, selection), share, payments) {
            // An account that is not open yet has no payments.
            Ok(()) | Err(Error::Declined { .. }) => {}
            Err(error @ Error::Denied(_)) => denial = Err(error),
            Err(error) => return Err(error),
        }
    }
    denial
}

/// Adds the payments among the latest `wanted` entries that `read` returns.
fn read_latest(
    read: impl Fn(Selection) -> Result<Vec<Entry>, Error>,
    mut wanted: usize,
    payments: &mut Payments,
) -> Result<(), Error> {
    let mut reversals = HashMap::new();
    let mut selection = Selection::ALL.reversed().count(PAGE);
    while wanted > 0 {
        let entries = read(selection)?;
        let Some(oldest) = entries.last() else { break };
        selection = selection.to(oldest.stamp.previous());

        for entry in entries {
            // The newest entries come first. A reversal that is reversed itself undoes nothing.
            let reversed_by = reversals.remove(&entry.stamp);
            if let Some(original) = entry.reverses() {
                reversals.extend(reversed_by.is_none().then_some((original, entry.stamp)));
                continue;
            }
            wanted = wanted.saturating_sub(usize::from(reversed_by.is_none()));

            let Entry { stamp, kind, account, key, date, memo, transfers, .. } = entry;
            if let (EntryKind::Transfer, Some(owner), [transfer]) = (kind, account, &transfers[..]) {
                let reading =
                    Reading { date, memo: stable_letters(&memo).collect(), transfer: transfer.clone() };
                payments.insert((owner, key.into()), Payment { stamp, reading, reversed_by });
            }
        }
    }
    Ok(())
}

/// Removes the payments under the plan's own keys, and returns the lines that they have paid.
fn take_own_payments(
    plan: &ImportPlan,
    payments: &mut Payments,
    args: &ImportArgs,
) -> std::io::Result<HashSet<usize>> {
    let mut booked_lines = HashSet::new();
    let mut reversed = Occurrences::default();
    let mut steps = plan.steps()?;
    while !payments.is_empty()
        && let Some(step) = steps.read()?
    {
        let line = step.line;
        match payments.remove(&(step.request.account, step.request.key.unwrap_or_default())) {
            Some(Payment { reversed_by: Some(reversal), .. }) => reversed.add(|| {
                let command = reverse_command(reversal, args);
                format!("line {line} was booked and then reversed, and stays so; `{command}` books it again")
            }),
            Some(_) => _ = booked_lines.insert(line),
            None => {}
        }
    }

    if let Some(warning) = reversed.note() {
        args.warn(&warning);
    }
    Ok(booked_lines)
}

/// A row, and the earlier payment that matches it.
struct Match {
    line: usize,
    /// Whether `--skip-rows` leaves the row out this time.
    is_skipped: bool,
    stamp: Stamp,
    transfer: NamedTransfer,
}

/// The payments that are in effect, and have none of the plan's keys.
#[derive(Default)]
struct EarlierPayments {
    /// Their stamps, by their readings and then by the [stems](keys::stem) of their keys.
    stamps: HashMap<Reading, HashMap<SmolStr, Vec<Stamp>>>,
    /// The parts of the readings. They rule out most ways to read a row before those are combined.
    dates: HashSet<Option<Date>>,
    memos: HashSet<Vec<u8>>,
    amounts: HashSet<Amount>,
    counter_accounts: HashMap<Account, Vec<Account>>,
}

impl EarlierPayments {
    fn of(payments: Payments) -> EarlierPayments {
        let mut earlier = EarlierPayments::default();
        for ((_, key), Payment { stamp, reading, reversed_by }) in payments {
            if reversed_by.is_some() {
                continue;
            }
            let NamedTransfer { from, to, amount } = &reading.transfer;
            for (account, other) in [(from, to), (to, from)] {
                let others = earlier.counter_accounts.entry(account.clone()).or_default();
                if others.len() < MAX_COUNTER_ACCOUNTS && !others.contains(other) {
                    others.push(other.clone());
                }
            }
            earlier.dates.insert(reading.date);
            earlier.memos.insert(reading.memo.clone());
            earlier.amounts.insert(*amount);
            earlier
                .stamps
                .entry(reading)
                .or_default()
                .entry(keys::stem(&key).into())
                .or_default()
                .push(stamp);
        }
        earlier
    }

    /// Compares all rows that are not on `booked_lines`. Each payment matches at most one row.
    fn match_rows(
        &mut self,
        source: &InputFile,
        booked_lines: &HashSet<usize>,
        args: &ImportArgs,
    ) -> Result<Vec<Match>, ImportMistake> {
        let parser = RowParser::new(source, &args.layout)?;
        let mut body = parser.header.body(source)?;
        let mut row = CsvRow::default();
        let mut matches = Vec::new();
        let bar = counter("comparing line");
        while body.read(&mut row)? {
            if !booked_lines.contains(&row.line) {
                matches.extend(self.take_match(&parser, &row));
            }
            bar.set_position(row.line as u64);
        }
        Ok(matches)
    }

    fn take_match(&mut self, parser: &RowParser, row: &CsvRow) -> Option<Match> {
        let mut dates = dates_in(row);
        dates.retain(|date| self.dates.contains(date));
        if dates.is_empty() {
            return None;
        }

        // A skipped row need not be valid.
        let present = parser.transfer(row).ok()?;
        let mut memos: HashSet<Vec<u8>> = texts(row).map(|text| stable_letters(text).collect()).collect();
        memos.insert(Vec::new());
        memos.retain(|memo| self.memos.contains(memo));
        let transfers = self.transfers_in(parser, row, &present)?;

        for (date, memo) in dates.iter().flat_map(|date| memos.iter().map(move |memo| (*date, memo))) {
            for transfer in &transfers {
                let reading = Reading { date, memo: memo.clone(), transfer: transfer.clone() };
                let Some(stamps) = self.stamps.get_mut(&reading) else { continue };
                let is_opposite = transfer.from == present.to || transfer.to == present.from;
                let stems = stems_in(parser, row, &reading, is_opposite);
                if let Some(stamp) = stems.iter().find_map(|stem| stamps.get_mut(stem)?.pop()) {
                    let is_skipped = parser.header.is_skipped(row);
                    return Some(Match { line: row.line, is_skipped, stamp, transfer: reading.transfer });
                }
            }
        }
        None
    }

    /// Returns the transfers that a row may have been read as. `present` is how it is read now.
    fn transfers_in(
        &self,
        parser: &RowParser,
        row: &CsvRow,
        present: &NamedTransfer,
    ) -> Option<Vec<NamedTransfer>> {
        let is_one_sided = parser.layout.is_one_sided();
        let own = if is_one_sided { parser.own_account(row).ok()? } else { present.from.clone() };
        let mut others = vec![if own == present.from { &present.to } else { &present.from }];
        if is_one_sided {
            others.extend(self.counter_accounts.get(&own)?);
        }

        let mut transfers = Vec::new();
        for amount in amounts_in(parser, row, &own, present.amount)? {
            if self.amounts.contains(&amount) {
                let both_ways = |other| {
                    [NamedTransfer::new(&own, other, amount), NamedTransfer::new(other, &own, amount)]
                };
                transfers.extend(others.iter().copied().flat_map(both_ways));
            }
        }
        Some(transfers)
    }
}

fn texts(row: &CsvRow) -> impl Iterator<Item = &str> + Clone {
    row.cells.iter().map(|cell| cell.text.as_str())
}

/// Returns the days that the cells may mean, and `None` for flags that read no date.
fn dates_in(row: &CsvRow) -> HashSet<Option<Date>> {
    let mut dates = HashSet::from([None]);
    for order in [DateOrder::DayFirst, DateOrder::MonthFirst] {
        let parser = DateParser::new(Some(order));
        dates.extend(texts(row).map(|text| parser.parse(text).ok()));
    }
    dates
}

/// Returns the numbers of a row, each also with another one added or taken off as its fee, and all
/// of these with other decimals.
fn amounts_in(parser: &RowParser, row: &CsvRow, account: &Account, present: Amount) -> Option<Vec<Amount>> {
    let unit = parser.unit(row, account).ok()?;
    let balance = parser.header.index_of(Column::Balance);
    let cells = texts(row).enumerate().filter(|(index, _)| Some(*index) != balance);
    let parsed = cells.filter_map(|(_, text)| parser.survey.amounts.parse_signed(text, unit).ok());
    let numbers: Vec<u64> = parsed.map(i64::unsigned_abs).filter(|number| *number > 0).collect();

    let mut amounts = vec![present.0];
    amounts.extend(&numbers);
    for (index, gross) in numbers.iter().take(MAX_PAIRED_AMOUNTS).enumerate() {
        for fee in &numbers[..index] {
            amounts.extend([gross.abs_diff(*fee), gross.saturating_add(*fee)]);
        }
    }

    for amount in amounts.clone() {
        for scale in SCALES {
            amounts.extend(amount.checked_mul(scale));
            amounts.extend(amount.is_multiple_of(scale).then_some(amount / scale));
        }
    }
    Some(amounts.into_iter().map(Amount).collect())
}

/// Returns the stems of the keys that a row may have got with this reading.
fn stems_in(parser: &RowParser, row: &CsvRow, reading: &Reading, is_opposite: bool) -> Vec<SmolStr> {
    // A refund often has a cell with the id of its charge.
    let mut stems: Vec<SmolStr> = match is_opposite {
        true => vec![parser.text(row, Column::Key).into()],
        false => texts(row).map(SmolStr::new).collect(),
    };

    let mut derive = |cells: &[&str]| {
        let Reading { date, memo, transfer } = reading;
        stems.push(keys::derived_stem(transfer, *date, memo, cells));
    };
    derive(&[]);
    for text in texts(row) {
        derive(&[text]);
    }
    let paired = texts(row).take(MAX_PAIRED_CELLS);
    for first in paired.clone() {
        for second in paired.clone() {
            derive(&[first, second]);
        }
    }
    derive(&Vec::from_iter(parser.header.key_cells(row)));
    stems
}

fn reverse_command(stamp: Stamp, args: &ImportArgs) -> String {
    format!("{} reverse {stamp}", args.command("client"))
}

fn report(matches: Vec<Match>, args: &ImportArgs) -> Result<(), CommandError> {
    let mut mistakes = Mistakes::default();
    let mut stamps = Vec::new();
    for Match { line, is_skipped, stamp, transfer: NamedTransfer { from, to, amount } } in matches {
        let payment = format!("{amount} minor units from {from} to {to}");
        if is_skipped {
            let command = reverse_command(stamp, args);
            args.warn(&format!(
                "line {line} is left out now, but an earlier import has booked it as {payment}; `{command}` takes that back"
            ));
        } else {
            let what = format!("an earlier import with other flags has booked this row as {payment}");
            mistakes.add(ImportMistake::at(line, what));
            stamps.push(stamp);
        }
    }

    // In this order, the balances retrace their steps.
    stamps.sort_unstable();
    for stamp in stamps.iter().rev() {
        print::remark(reverse_command(*stamp, args));
    }

    let advice = format!(
        "this run has sent nothing, because such rows would be paid twice\n\
         if the earlier flags were right, use them again\n\
         if they were wrong, reverse those payments with the {} on standard output, and then repeat this import\n\
         if these rows are further payments, add --allow-similar-rows",
        count(stamps.len() as u64, "command")
    );
    mistakes.with_advice(Some(advice)).into_result().map_err(CommandError::usage)
}
