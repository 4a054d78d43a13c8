//! `bank import --undo`: reverses the payments that imports have made from the rows of a file.
//!
//! It goes by the records alone, so it needs none of the flags with which the rows were read.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use super::{CHUNK, Fate, Record, describe, find, rows};
use crate::base::shell::shell_word;
use crate::client::{Bank, Error};
use crate::ledger::reversal::Reversal;
use crate::ledger::{Account, Cause, Request, Stamp};
use crate::operate::csv::SEPARATORS;
use crate::operate::import::date::DateParser;
use crate::operate::import::dry_run::{TRANSFERS_HEADER, rows_of};
use crate::operate::import::reading::account_in;
use crate::operate::import::send::{FULL_CHUNK, explain};
use crate::operate::import::source::InputFile;
use crate::operate::import::{CsvLayout, DateOrder, ImportArgs, UNREADABLE};
use crate::terminal::exit::{CommandError, Exit, ResultExt, after_output};
use crate::terminal::print;
use crate::terminal::print::layout::{Tone, count, joined};

const NO_RECORDS: &str = "only rows that release 0.9.0 or a later one has booked at level 9 have a record";

/// Returns the command that undoes the file of `args`, from any directory.
pub(super) fn command(args: &ImportArgs, date_order: Option<DateOrder>) -> String {
    let layout = &args.layout;
    let mut words = vec![args.command("import"), "--undo".into()];
    if let Some(name) = &layout.statement_of {
        words.push(format!("--statement-of={}", shell_word(name)));
        words.extend(layout.currency.iter().map(|code| format!("--currency={code}")));
    }
    words.extend(date_order.map(|order| order.flag().into()));

    let file = std::path::absolute(&args.file).unwrap_or_else(|_| args.file.clone());
    words.push(shell_word(file.to_string_lossy()));
    words.join(" ")
}

/// Whether a record may belong to the statement that the flags name.
pub(super) fn is_selected(record: &Record, layout: &CsvLayout) -> bool {
    let Some(name) = layout.statement_of.as_ref().filter(|_| record.print.is_in_statement()) else {
        return true;
    };
    let accounts = record.entry.account.iter();
    let currency = layout.currency.as_deref().or(accounts.map(Account::currency).next());
    account_in(name, currency).is_ok_and(|account| record.print.is_in_statement_of(&account))
}

/// A payment that is to be reversed.
struct Payment {
    line: usize,
    description: String,
    reversal: Request,
}

/// Reverses the file's payments, newest first, so that the balances retrace their steps.
pub(in crate::operate::import) fn undo(
    bank: &Bank,
    source: &InputFile,
    args: &ImportArgs,
) -> Result<Exit, CommandError> {
    let Findings { payments, reversed, unrecorded } = find_payments(bank, source, args)?;
    if payments.is_empty() && reversed == 0 {
        args.note(&format!("the bank has no payment from its rows; check --statement-of, and add --day-first or --month-first if a \
             spreadsheet has rewritten the dates; {NO_RECORDS}"));
    } else if let Some(first) = unrecorded.first() {
        args.note(&format!(
            "nothing is undone for {} without a record, beginning with line {first}; {NO_RECORDS}",
            count(unrecorded.len() as u64, "row")
        ));
    }
    if args.is_dry_run {
        return Ok(show(&payments));
    }

    let mut refused = 0;
    for chunk in payments.chunks(FULL_CHUNK) {
        let results = bank.execute_in_order(chunk.iter().map(|payment| payment.reversal.clone().keep_key()));
        for (Payment { line, description, .. }, result) in chunk.iter().zip(results) {
            let why = match result {
                Ok(_) => continue,
                Err(Error::Declined { cause: Cause::Insufficient, account, .. }) => {
                    format!("{account} has spent the money")
                }
                Err(Error::Declined { cause, account, .. }) => {
                    cause.explain_with(&account, "the payment stays booked")
                }
                Err(error @ Error::Denied(_)) => error.to_string(),
                Err(error) => {
                    let (exit, cause, condition) = explain(&error, args);
                    let what = format!("line {line}: {cause}\n{condition}, run the same command again");
                    return Err(CommandError::new(exit, what));
                }
            };
            print::note(format_args!("refused: line {line}, booked as {description}: {why}"));
            refused += 1;
        }
    }

    let tally = format!("{} reversed now, {reversed} before", payments.len() - refused);
    if refused > 0 {
        return Err(CommandError::failure(format!(
            "{tally}, {refused} refused\nonce the causes are removed, run the same command again, which reverses no \
             row twice; --force overrides limits and freezes"
        )));
    }
    let total = count((payments.len() + reversed) as u64, "payment");
    print::remark(
        Tone::Good.paint(format!("the bank has undone the {total} of {}: {tally}", args.file.display())),
    );
    Ok(Exit::Success)
}

/// The result of looking up a file's rows in the bank.
struct Findings {
    /// The payments, in the order of their reversal.
    payments: Vec<Payment>,
    /// The number of payments that are reversed already.
    reversed: usize,
    /// The lines of the rows that have a number, but no record.
    unrecorded: Vec<usize>,
}

fn find_payments(bank: &Bank, source: &InputFile, args: &ImportArgs) -> Result<Findings, CommandError> {
    let mut payments = BTreeMap::new();
    let mut reversed: BTreeSet<Stamp> = BTreeSet::new();
    let mut statements = BTreeSet::new();
    let mut unrecorded = Vec::new();

    for separator in SEPARATORS {
        let dates = DateParser::new(args.layout.date_order);
        let mut has_records = false;
        let mut other_lines = Vec::new();

        for rows in rows::read(source, separator, &dates).map_err(CommandError::usage)?.chunks(CHUNK) {
            let found = find(bank, rows).or_usage(UNREADABLE)?;

            for (row, records) in rows.iter().zip(found) {
                let mut selected =
                    records.iter().filter(|record| is_selected(record, &args.layout)).peekable();
                has_records |= selected.peek().is_some();
                if selected.peek().is_none() && row.has_number {
                    other_lines.push(row.line);
                }

                for record in selected {
                    match record.fate {
                        Fate::Cancelled => {}
                        Fate::Reversed | Fate::Undone => _ = reversed.insert(record.entry.stamp),
                        Fate::Paid => {
                            statements.extend(statement_of(record).cloned());
                            payments.insert(
                                Reverse(record.latest().stamp),
                                payment(bank, row.line, record, args)?,
                            );
                        }
                    }
                }
            }
        }
        if has_records {
            unrecorded = other_lines;
        }
    }

    if statements.len() > 1 && args.layout.statement_of.is_none() {
        return Err(CommandError::usage(format!(
            "its rows are booked in the statements of {}, so nothing was done; name one with --statement-of",
            joined(&statements)
        )));
    }
    Ok(Findings { payments: payments.into_values().collect(), reversed: reversed.len(), unrecorded })
}

/// Returns the account that `--statement-of` has named for a payment.
fn statement_of(record: &Record) -> Option<&Account> {
    let transfer = record.entry.transfers.first().filter(|_| record.print.is_in_statement())?;
    [&transfer.from, &transfer.to].into_iter().find(|account| record.print.is_in_statement_of(account))
}

fn payment(bank: &Bank, line: usize, record: &Record, args: &ImportArgs) -> Result<Payment, CommandError> {
    let latest = record.latest();

    // The search may have hidden some transfers from this user, which only the bank can tell.
    let mut reversal = match record.print.has_legs() {
        true => bank.reversal(latest.stamp).or_usage(format_args!("line {line}"))?,
        false => Reversal::of(latest.stamp).undoing(latest).or_usage(format_args!("line {line}"))?,
    };
    reversal.date = record.entry.date;
    reversal.is_forced = args.is_forced;
    reversal.labels.set_fingerprint(Some(record.print.for_reversal(true)));

    Ok(Payment { line, description: describe(&record.entry), reversal })
}

/// Prints the reversals as a file of transfers.
fn show(payments: &[Payment]) -> Exit {
    let mut out = print::buffered();
    let rows =
        payments.iter().map(|payment| print::escape_hidden(&rows_of(&payment.reversal, 0)).to_string());
    let mut lines = std::iter::once(format!("{TRANSFERS_HEADER}\n")).chain(rows);
    after_output(
        lines.try_for_each(|line| out.write_all(line.as_bytes())).and_then(|()| out.flush()),
        Exit::Success,
    )
}
