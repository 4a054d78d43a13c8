//! Checks the rows of a statement against its running balances, before anything is booked.
//!
//! The file may begin with its oldest or its newest row, so each interpretation is tried, and one
//! of them has to explain all balances. The amount of a row without a balance is included in the
//! next balance.
//!
//! The oldest balance cannot be checked. The check also restarts after a repeated header, and after
//! a row with a balance that `--skip-rows` leaves out.

use std::collections::HashMap;

use super::amount::AmountUnit;
use super::layout::Column;
use super::mistake::{ImportMistake, Occurrences};
use super::reading::RowParser;
use super::table::shell_word;
use crate::base::print::layout::count;
use crate::ledger::Account;
use crate::operate::csv::CsvRow;

pub(super) const SKIP_CHECK: &str = "--column balance= skips this check";

/// The words that mark a column of running balances. Its name has one of them, and may have
/// [`QUALIFIERS`].
const BALANCES: [&str; 6] = ["balance", "bal", "runningbalance", "saldo", "solde", "kontostand"];
const QUALIFIERS: [&str; 11] =
    ["running", "account", "closing", "ending", "ledger", "new", "after", "nach", "buchung", "na", "mutatie"];

/// Whether the lower-case `name` is that of a column of running balances. It may end with a
/// currency.
pub(super) fn is_balance_name(name: &str) -> bool {
    let words: Vec<&str> =
        name.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let fits = |(index, word): (usize, &&str)| {
        let may_be_currency = index + 1 == words.len() && word.len() == 3 && *word != "old";
        BALANCES.contains(word) || QUALIFIERS.contains(word) || may_be_currency
    };
    words.iter().any(|word| BALANCES.contains(word)) && words.iter().enumerate().all(fits)
}

/// A row with a balance. All figures are in minor units.
struct Checkpoint {
    line: usize,
    balance: i128,
    change: i128,
    /// The fee from `--column fee`, which has been subtracted from `change`.
    fee: i128,
    /// The figures in the [ignored columns of amounts](super::survey::Survey::ignored_amounts).
    ignored: Vec<i128>,
}

/// The rows of one account that have been read so far.
#[derive(Default)]
struct Chain {
    last: Option<Checkpoint>,
    /// The rows without a balance since `last`, as (first line, sum of their changes).
    between: Option<(usize, i128)>,
}

/// One interpretation of how the balances follow from the rows, and how well it fits.
struct Interpretation {
    is_newest_first: bool,
    /// Whether the balance is what the holder owes, so that a debit raises it.
    is_debt: bool,
    differences: u64,
    /// The number of differences for which no cause was found.
    unexplained: u64,
    /// The line and the description of the first difference.
    first: Option<(usize, String)>,
}

pub(super) struct BalanceChecker {
    chains: HashMap<Account, Chain>,
    interpretations: Vec<Interpretation>,
    header_line: usize,
    /// A note on the accounts whose topmost rows have no balance. It counts one line for each such
    /// account.
    unchecked_at_top: Occurrences,
}

impl BalanceChecker {
    pub(super) fn new(parser: &RowParser) -> BalanceChecker {
        // Only a file with nothing but charges is known to belong to a card, whose balance is a
        // debt. In other files, that interpretation would hide swapped columns.
        let may_be_debt = parser.header.has(Column::Debit) && !parser.header.has(Column::Credit);
        let mut interpretations = Vec::new();
        for is_debt in [false, true].into_iter().filter(|is_debt| may_be_debt || !is_debt) {
            for is_newest_first in [false, true] {
                interpretations.push(Interpretation {
                    is_newest_first,
                    is_debt,
                    differences: 0,
                    unexplained: 0,
                    first: None,
                });
            }
        }
        BalanceChecker {
            chains: HashMap::new(),
            interpretations,
            header_line: 0,
            unchecked_at_top: Occurrences::default(),
        }
    }

    /// Restarts the check after a row whose effect on the balance is not known.
    pub(super) fn restart(&mut self) {
        self.chains.clear();
    }

    pub(super) fn add(
        &mut self,
        parser: &RowParser,
        row: &CsvRow,
        header_line: usize,
    ) -> Result<(), ImportMistake> {
        if !parser.header.has(Column::Balance) {
            return Ok(());
        }
        // Restart at each repeated header, because concatenated files may overlap.
        if std::mem::replace(&mut self.header_line, header_line) != header_line {
            self.restart();
        }
        let account = parser.own_account(row)?;
        let unit = parser.unit(row, &account)?;
        let change = i128::from(parser.change(row, unit)?);
        let chain = self.chains.entry(account.clone()).or_default();
        let Some(balance) = parser.balance(row, unit)? else {
            chain.between.get_or_insert((row.line, 0)).1 += change;
            return Ok(());
        };
        let ignored = ignored_figures(parser, row, unit);
        let fee = i128::from(parser.change_before_fee(row, unit)?) - change;
        let below = Checkpoint { line: row.line, balance: balance.into(), change, fee, ignored };
        match (&chain.last, chain.between.take()) {
            (Some(above), between) => {
                for interpretation in &mut self.interpretations {
                    interpretation.compare(parser, unit, above, &below, between);
                }
            }
            (None, Some((line, _))) => self.unchecked_at_top.add(|| unchecked_warning(line)),
            (None, None) => {}
        }
        chain.last = Some(below);
        Ok(())
    }

    /// Returns a warning if the newest rows have no balance.
    ///
    /// # Errors
    ///
    /// The balances do not match the rows. The error is the first difference under the
    /// interpretation that fits best.
    pub(super) fn finish(self) -> Result<Option<String>, ImportMistake> {
        let fitting = || self.interpretations.iter().filter(|interpretation| interpretation.differences == 0);
        // If the balances fit in both directions of time, either end may have the newest rows.
        let may_be_newest_first = fitting().any(|interpretation| interpretation.is_newest_first);
        let may_be_oldest_first = fitting().any(|interpretation| !interpretation.is_newest_first);
        let best = self
            .interpretations
            .into_iter()
            .min_by_key(|interpretation| (interpretation.unexplained, interpretation.differences));
        let best = best.expect("there are two directions of time");
        if let Some((line, what)) = best.first {
            let all = count(best.differences, "difference");
            return Err(ImportMistake::at(line, format!("{what}\nthe balances show {all}; {SKIP_CHECK}")));
        }
        let checked = self.chains.values().filter(|chain| chain.last.is_some());
        let at_bottom =
            checked.filter_map(|chain| chain.between).min().map(|(line, _)| unchecked_warning(line));
        let at_top = self.unchecked_at_top.note().filter(|_| may_be_newest_first);
        let warnings = at_top.into_iter().chain(at_bottom.filter(|_| may_be_oldest_first));
        Ok(warnings.reduce(|top, bottom| format!("{top}\n{bottom}")))
    }
}

impl Interpretation {
    /// Compares two successive balances of an account. `above` comes before `below` in the file,
    /// and `between` is as in [`Chain`].
    fn compare(
        &mut self,
        parser: &RowParser,
        unit: AmountUnit,
        above: &Checkpoint,
        below: &Checkpoint,
        between: Option<(usize, i128)>,
    ) {
        let (earlier, later) = if self.is_newest_first { (below, above) } else { (above, below) };
        let moved = (later.balance - earlier.balance) * if self.is_debt { -1 } else { 1 };
        let booked = later.change + between.map_or(0, |(_, sum)| sum);
        if moved == booked {
            return;
        }
        let cause = likely_cause(parser, later, moved, booked, between);
        self.differences += 1;
        self.unexplained += u64::from(cause.is_none());
        self.first.get_or_insert_with(|| {
            let cause = cause.unwrap_or_else(|| "a row may be missing, doubled or out of order".into());
            let what = format!(
                "the balance differs by {} from that of line {}, but {} would be booked; {cause}",
                shown(moved, unit),
                earlier.line,
                shown(booked, unit)
            );
            (later.line, what)
        });
    }
}

/// Returns the likely reason why the balance has changed by `moved` although `booked` would be
/// booked, and the remedy.
fn likely_cause(
    parser: &RowParser,
    row: &Checkpoint,
    moved: i128,
    booked: i128,
    between: Option<(usize, i128)>,
) -> Option<String> {
    if let Some((line, _)) = between
        && moved == row.change
    {
        return Some(format!(
            "line {line} has no balance and seems to move no money, so leave such rows out with --skip-rows"
        ));
    }
    let column_with = |figure: i128| {
        let index = row.ignored.iter().position(|ignored| figure != 0 && ignored.abs() == figure.abs())?;
        Some(parser.header.label(parser.ignored_amounts()[index]))
    };
    let gap = moved - booked;
    if gap == row.fee {
        return Some("the amounts seem to include the fees, so try --column fee= to charge none".into());
    }
    if gap == -2 * row.change {
        return Some(
            "the row is read in the wrong direction, so check the columns of debits and credits".into(),
        );
    }
    if let Some(name) = column_with(moved)
        && row.change != 0
    {
        return Some(format!(
            "the column {name:?} has that amount, so try --column amount={}",
            shell_word(&name)
        ));
    }
    let name = column_with(gap)?;
    if parser.header.has(Column::Fee) {
        return Some(format!("the column {name:?} has the difference"));
    }
    Some(format!("the column {name:?} has the difference, so try --column fee={}", shell_word(&name)))
}

fn ignored_figures(parser: &RowParser, row: &CsvRow, unit: AmountUnit) -> Vec<i128> {
    let figure = |index: &usize| parser.figure(&row.cells.get(*index)?.text, unit);
    parser.ignored_amounts().iter().map(|index| figure(index).map_or(0, i128::from)).collect()
}

fn unchecked_warning(line: usize) -> String {
    format!(
        "line {line} is booked, but no balance of the file includes it; if it is pending, leave it out with --skip-rows"
    )
}

/// Formats signed minor units in the unit of the file.
fn shown(minor: i128, unit: AmountUnit) -> String {
    let places = unit.decimals.unwrap_or(0);
    let digits = format!("{:0width$}", minor.unsigned_abs(), width = places + 1);
    let (whole, fraction) = digits.split_at(digits.len() - places);
    let sign = if minor < 0 { "-" } else { "" };
    let mark = if places > 0 { "." } else { "" };
    format!("{sign}{whole}{mark}{fraction}")
}
