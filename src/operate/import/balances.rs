//! Checks the rows of a statement against its running balances, before anything is booked.
//!
//! The file may begin with its oldest or its newest row, so each interpretation is tried, and one
//! of them has to explain all balances. The amount of a row without a balance is included in the
//! next balance.
//!
//! The oldest balance cannot be checked, and the check restarts after a repeated header. A row that
//! `--skip-rows` leaves out must not have changed the balance.

use foldhash::{HashMap, HashSet};

use super::amount::AmountUnit;
use super::ignored::{is_fee_name, is_unsettled};
use super::layout::{Column, RowFilter};
use super::mistake::{Culprit, ImportMistake};
use super::reading::RowParser;
use crate::base::shell::shell_word;
use crate::ledger::{Account, Date};
use crate::operate::csv::CsvRow;
use crate::terminal::print::layout::count;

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
#[derive(Clone)]
struct Checkpoint {
    line: usize,
    date: Option<Date>,
    balance: i128,
    change: i128,
    /// The fee from `--column fee`, which has been subtracted from `change`.
    fee: i128,
}

/// The rows of one account that have been read so far.
#[derive(Default)]
struct Chain {
    /// The first row with a balance, and the lines of the rows above it.
    top: Option<(Checkpoint, Vec<usize>)>,
    last: Option<Checkpoint>,
    /// The lines of the rows without a balance since `last`, and the sum of their changes.
    between: (Vec<usize>, i128),
    left_out: Vec<LeftOutRow>,
}

/// A row that `--skip-rows` leaves out.
#[derive(Clone)]
struct LeftOutRow {
    line: usize,
    rows: RowFilter,
    change: i128,
    balance: Option<i128>,
}

/// One interpretation of how the balances follow from the rows, and how well it fits.
#[derive(Default)]
struct Interpretation {
    is_newest_first: bool,
    /// This is -1 if the balance is what the holder owes, so that a debit raises it, or else 1.
    sign: i128,
    differences: u64,
    /// The number of differences for which no cause was found, and of those against the dates.
    unexplained: u64,
    /// The line and the description of the first difference.
    first: Option<(usize, String)>,
    /// A row that is left out, although it has changed the balance.
    gap: Option<LeftOutRow>,
    /// Whether two balances fit that would not fit if the amounts had the opposite signs.
    proves_signs: bool,
}

#[derive(Default)]
pub(super) struct BalanceChecker {
    chains: HashMap<Account, Chain>,
    interpretations: Vec<Interpretation>,
    header_line: usize,
    /// The chains that a restart has ended.
    ended: Vec<(Account, Chain)>,
}

/// The facts that follow from the running balances of a file, once they match its rows.
#[derive(Default)]
pub(super) struct Proof {
    /// Whether the balances would not fit if the amounts had the opposite signs.
    pub has_signs: bool,
    /// The lines whose amounts no balance confirms, or `None` if the file has no balances.
    unchecked: Option<HashSet<usize>>,
    /// The first line that may be newer than all balances.
    pub beyond: Option<usize>,
    /// The newest balance of each account, if it is certain which one that is.
    pub last_balances: HashMap<Account, i128>,
}

impl Proof {
    pub(super) fn covers(&self, line: usize) -> bool {
        self.unchecked.as_ref().is_some_and(|unchecked| !unchecked.contains(&line))
    }
}

impl BalanceChecker {
    pub(super) fn new(parser: &RowParser) -> BalanceChecker {
        // Only a file with nothing but charges is known to belong to a card, whose balance is a
        // debt. In other files, that interpretation would hide swapped columns.
        let may_be_debt = parser.header.has(Column::Debit) && !parser.header.has(Column::Credit);
        let mut interpretations = Vec::new();
        for sign in [1, -1].into_iter().filter(|sign| may_be_debt || *sign > 0) {
            let of_order = |is_newest_first| Interpretation { is_newest_first, sign, ..Default::default() };
            interpretations.extend([false, true].map(of_order));
        }
        BalanceChecker { interpretations, ..Default::default() }
    }

    /// Restarts the check after a row whose effect on the balance is not known.
    pub(super) fn restart(&mut self) {
        for (account, chain) in self.chains.drain() {
            for (interpretation, last) in self.interpretations.iter_mut().zip(chain.last.iter().cycle()) {
                interpretation.check_end(&chain, last, !interpretation.is_newest_first);
            }
            self.ended.push((account, chain));
        }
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
        if let Some(number) = parser.header.skips(row).next() {
            let balance = parser.balance(row, unit).ok().flatten().map(i128::from);
            let rows = parser.layout.skipped_rows[number].clone();
            let line = row.line;
            chain.left_out.extend((change != 0).then_some(LeftOutRow { line, rows, change, balance }));
            return Ok(());
        }
        let Some(balance) = parser.balance(row, unit)? else {
            chain.between.0.push(row.line);
            chain.between.1 += change;
            return Ok(());
        };
        let fee = i128::from(parser.change_before_fee(row, unit)?) - change;
        let date = parser.date(row).ok().flatten();
        let below = Checkpoint { line: row.line, date, balance: balance.into(), change, fee };
        for interpretation in &mut self.interpretations {
            interpretation.compare(parser, unit, chain, &below);
        }
        let Chain { top, between: (above, _), .. } = std::mem::take(chain);
        chain.top = top.or_else(|| Some((below.clone(), above)));
        chain.last = Some(below);
        Ok(())
    }

    /// # Errors
    ///
    /// The balances do not match the rows. The error is the first difference under the
    /// interpretation that fits best.
    pub(super) fn finish(mut self) -> Result<Proof, ImportMistake> {
        let is_one_piece = self.ended.is_empty();
        self.restart();
        let best = self.interpretations.iter().min_by_key(|one| (one.unexplained, one.differences));
        if let Some(Interpretation { first: Some((line, what)), differences, .. }) = best {
            let what =
                format!("{what}\nthe balances show {}; {SKIP_CHECK}", count(*differences, "difference"));
            return Err(ImportMistake::blaming(Culprit::Balances, *line, what));
        }
        // If the balances fit in both directions of time, either end may have the newest rows.
        let fitting = || self.interpretations.iter().filter(|one| one.differences == 0);
        if let Some(LeftOutRow { line, rows, .. }) = fitting().find_map(|one| one.gap.clone()) {
            let flag = rows.flag();
            let what = format!("this row has changed the balance, so remove {flag} to book it; {SKIP_CHECK}");
            return Err(ImportMistake::blaming(Culprit::Skipped(flag), line, what));
        }

        let mut proof = Proof { has_signs: fitting().any(|one| one.proves_signs), ..Proof::default() };
        for (account, Chain { top, last, between: (below, _), .. }) in self.ended {
            let unchecked = proof.unchecked.get_or_insert_default();
            unchecked.extend(&below);
            let Some(((top, above), bottom)) = top.zip(last) else { continue };
            unchecked.extend(&above);

            let mut balances = HashSet::default();
            for Interpretation { is_newest_first, sign, .. } in fitting() {
                let (oldest, newest, beyond) =
                    if *is_newest_first { (&bottom, &top, &above) } else { (&top, &bottom, &below) };
                unchecked.extend((oldest.balance != sign * oldest.change).then_some(oldest.line));
                proof.beyond = proof.beyond.into_iter().chain(beyond.first().copied()).min();
                balances.insert(sign * newest.balance);
            }
            if is_one_piece && let [balance] = Vec::from_iter(balances)[..] {
                proof.last_balances.insert(account, balance);
            }
        }
        Ok(proof)
    }
}

impl Interpretation {
    /// Returns the row that is left out although its balance follows from `earlier` and its amount.
    fn moving_row<'a>(&self, chain: &'a Chain, earlier: &Checkpoint) -> Option<&'a LeftOutRow> {
        chain.left_out.iter().find(|row| row.balance == Some(earlier.balance + self.sign * row.change))
    }

    /// Checks the rows that are left out beyond the newest or the oldest row that is booked.
    fn check_end(&mut self, chain: &Chain, end: &Checkpoint, is_newest: bool) {
        let opens = |row: &&LeftOutRow| row.balance == Some(row.change) && is_unsettled(&row.rows.value);
        let row = if is_newest { self.moving_row(chain, end) } else { chain.left_out.iter().find(opens) };
        self.gap = self.gap.take().or(row.cloned());
    }

    /// Compares the balance of `below` with the last one of its account.
    fn compare(&mut self, parser: &RowParser, unit: AmountUnit, chain: &Chain, below: &Checkpoint) {
        let (earlier, later) = match (&chain.last, self.is_newest_first) {
            (Some(above), true) => (below, above),
            (Some(above), false) => (above, below),
            (None, is_newest) => return self.check_end(chain, below, is_newest),
        };
        let moved = (later.balance - earlier.balance) * self.sign;
        let booked = later.change + chain.between.1;
        if moved == booked {
            // Equal amounts also fit with the opposite signs in the opposite order of time.
            self.proves_signs |= booked != 0 && (earlier.change != later.change || earlier.date < later.date);
            return;
        }
        let filling = chain.left_out.iter().find(|row| row.change == moved - booked);
        if let Some(row) = self.moving_row(chain, earlier).or(filling) {
            self.gap.get_or_insert_with(|| row.clone());
            return;
        }
        let cause = likely_cause(later, moved, booked, chain.between.0.first());
        self.differences += 1;
        self.unexplained += u64::from(cause.is_none()) + u64::from(earlier.date > later.date);
        self.first.get_or_insert_with(|| {
            let cause = cause.unwrap_or_else(|| {
                let fees = parser.header.ignored().find(|index| is_fee_name(parser.header.name(*index)));
                let name = fees.map_or("NAME".into(), |index| shell_word(parser.header.label(index)));
                format!("a row may be missing, doubled or out of order; if a column has fees, try --column fee={name}")
            });
            let [moved, booked] = [moved, booked].map(|figure| shown(figure, unit.decimals));
            let place = format!("from that of line {}", earlier.line);
            let what =
                format!("the balance differs by {moved} {place}, but {booked} would be booked; {cause}");
            (later.line, what)
        });
    }
}

/// Returns the likely reason why the balance has changed by `moved` although `booked` would be
/// booked, and the remedy.
fn likely_cause(
    row: &Checkpoint,
    moved: i128,
    booked: i128,
    without_balance: Option<&usize>,
) -> Option<String> {
    Some(match without_balance {
        Some(line) if moved == row.change => {
            format!(
                "line {line} has no balance and seems to move no money, so leave such rows out with --skip-rows"
            )
        }
        _ if moved - booked == row.fee => {
            "the amounts seem to include the fees, so try --column fee= to charge none".into()
        }
        _ if moved - booked == -2 * row.change => {
            "the row is read in the wrong direction, so check the columns of debits and credits".into()
        }
        _ => return None,
    })
}

/// Formats signed minor units in the unit of the file.
pub(super) fn shown(minor: i128, decimals: Option<usize>) -> String {
    let places = decimals.unwrap_or(0);
    let digits = format!("{:0width$}", minor.unsigned_abs(), width = places + 1);
    let (whole, fraction) = digits.split_at(digits.len() - places);
    let sign = if minor < 0 { "-" } else { "" };
    let mark = if places > 0 { "." } else { "" };
    format!("{sign}{whole}{mark}{fraction}")
}
