//! Searches for flags with which a CSV file from another program can be imported.
//!
//! Each proposal is tried on the whole file, and the next one avoids the causes of its
//! mistakes. The result only goes into an error message, so that the user decides what moves money.

use std::cmp::Reverse;

use super::amount::{currency_of_symbol, sign_of};
use super::date::{DateOrder, DateParser};
use super::guesses::HeaderCandidate;
use super::layout::{Column, CsvLayout, Renamed};
use super::mistake::Culprit::{self, Cell};
use super::mistake::Mistakes;
use super::reading::RowParser;
use super::requests;
use super::source::InputFile;
use super::survey::sign_of_direction;
use super::table::top_rows;
use super::totals::ImportTotals;
use crate::base::shell::shell_word;
use crate::operate::csv::SEPARATORS;

/// Widely used currencies that do not have two decimals in ISO 4217, with their number of decimals.
const OTHER_DECIMALS: [(&str, u8); 2] =
    [("CLP ISK JPY KRW PYG UGX VND XAF XOF", 0), ("BHD IQD JOD KWD LYD OMR TND", 3)];

/// Returns advice to append to the mistakes of a file, if further flags may help. If they do, they
/// are its last line.
pub(super) fn advice(source: &InputFile, layout: &CsvLayout, mistakes: &Mistakes) -> Option<String> {
    let tables = SEPARATORS.map(|separator| (separator, top_rows(source, separator).unwrap_or_default()));
    let candidates = tables.iter().flat_map(|(separator, rows)| {
        (0..rows.len()).filter_map(move |index| HeaderCandidate::new(&rows[index..], *separator, layout))
    });
    let file = candidates.min_by_key(|one| {
        (Reverse(Column::ALL.into_iter().filter(|column| one.has(*column)).count()), one.header.line)
    })?;
    let mut tried = vec![String::new()];
    let mut culprits: Vec<Culprit> = mistakes.culprits().collect();
    let mut failure = None;
    loop {
        let mut proposal =
            Proposal { file: &file, culprits: &culprits, layout: layout.clone(), flags: vec![] };
        proposal.complete(source);
        let flags = proposal.flags.join(" ");
        if tried.contains(&flags) {
            // Unless columns were missing, the first mistakes say it all.
            return failure.filter(|_| !file.header.missing(layout).is_empty());
        }
        match requests::plan(source, &proposal.layout) {
            Ok(plan) => {
                let totals = ImportTotals::of(plan.steps(), false).ok()?.lines("totals of", &proposal.layout);
                let mut lines = vec![format!("further flags read {}", plan.format_total())];
                lines.extend(totals.iter().map(|line| format!("  {line}")));
                let doubts = plan.doubts.into_result().err();
                lines.extend(doubts.map(|doubts| {
                    format!("they leave doubts, for which you must choose more flags:\n{doubts}")
                }));
                lines.push(format!("if that is right, fill in any <value>, and add them:\n  {flags}"));
                return Some(lines.join("\n"));
            }
            Err(mistakes) => {
                failure = Some(format!("no flags were found that fit; with {flags}:\n{mistakes}"));
                culprits.extend(mistakes.culprits());
            }
        }
        tried.push(flags);
    }
}

/// Further flags, and the layout that results. The layout has an example for each `<value>`.
struct Proposal<'a> {
    file: &'a HeaderCandidate<'a>,
    /// The causes of the mistakes in all earlier attempts.
    culprits: &'a [Culprit],
    layout: CsvLayout,
    flags: Vec<String>,
}

impl Proposal<'_> {
    /// Adds a flag, and returns the layout to which the caller applies it.
    fn add(&mut self, flag: impl Into<String>) -> &mut CsvLayout {
        self.flags.push(flag.into());
        &mut self.layout
    }

    /// Reads `column` from `index`, or ignores it, unless the user has decided that.
    fn read(&mut self, column: Column, index: Option<usize>) {
        let header = &self.file.header;
        if self.layout.name_of(column).is_none() && header.indexes_of(column.name()) != index.as_slice() {
            self.rename(column, index.map(|index| header.label(index)).unwrap_or_default());
        }
    }

    fn read_guessed(&mut self, columns: &[Column]) {
        for column in columns {
            self.read(*column, self.file.find(*column));
        }
    }

    fn rename(&mut self, column: Column, name: String) {
        self.add(format!("--column {column}={}", shell_word(&name))).renamed.push(Renamed { column, name });
    }

    fn complete(&mut self, source: &InputFile) {
        let lacks_columns = !self.file.header.missing(&self.layout).is_empty();
        if lacks_columns && self.layout.lists_accounts {
            self.read_guessed(&[Column::Account, Column::Limit]);
        } else if lacks_columns {
            self.add_money_columns();
            self.add_key_and_texts();
        }
        self.add_unit(lacks_columns);
        self.add_date_order();
        if self.culprits.contains(&Culprit::NoOp) {
            self.add("--skip-no-ops").skips_no_ops = true;
        }
        if let Some(index) =
            self.file.find(Column::Fee).filter(|_| self.layout.name_of(Column::Fee).is_none())
            && self.culprits.contains(&Culprit::Balances)
        {
            self.rename(Column::Fee, self.file.header.label(index));
        }
        let Ok(RowParser { header, survey, .. }) = RowParser::new(source, &self.layout) else { return };
        for rows in survey.ignored.unsettled_rows(&header) {
            if !self.culprits.contains(&Culprit::Skipped(rows.flag())) {
                self.add(rows.flag()).skipped_rows.push(rows);
            }
        }
    }

    /// Adds the columns that say whose money moves, and how much.
    fn add_money_columns(&mut self) {
        use Column::{Account, Amount, Credit, Debit, Direction, From, To};
        let file = self.file;
        let amounts = file.cells_of(&[Amount]);
        let has_signs = amounts.iter().any(|text| sign_of(text) < 0);
        let has_parties = file.has(From) && file.has(To) || file.header.has(From) || file.header.has(To);
        if has_parties && file.has(Amount) && !has_signs && !self.layout.is_one_sided() {
            return self.read_guessed(&[From, To, Amount]);
        }
        // A card statement lists charges, and marks only the credits.
        let marks = file.cells_of(&[Direction]);
        let has_charges = (1..amounts.len()).contains(&marks.len())
            && marks.iter().all(|mark| sign_of_direction(mark) == Some(1));
        let indexes = match [Amount, Debit, Credit, Direction].map(|column| file.find(column)) {
            [_, Some(debit), Some(credit), _] => [None, Some(debit), Some(credit), None],
            [None, debit, credit, direction] => [None, debit, credit, direction],
            [amount, ..] if has_signs => [amount, None, None, None],
            [amount, .., direction] if has_charges => [None, amount, None, direction],
            [amount, .., direction] => [amount, None, None, direction],
        };
        for (column, index) in [Amount, Debit, Credit, Direction].into_iter().zip(indexes) {
            if index.is_some() || column != Direction && !indexes.contains(&file.find(column)) {
                self.read(column, index);
            }
        }
        if !self.layout.is_one_sided() {
            self.add("--counter-account world").counter_account = Some("world".into());
        }
        if self.layout.statement_of.is_some() {
            self.read(Account, None);
        } else if !file.has(Account) {
            self.add("--statement-of <account>").statement_of = Some("account".into());
        }
    }

    fn add_key_and_texts(&mut self) {
        let file = self.file;
        self.read_guessed(&[Column::Date, Column::Memo]);
        match file.find(Column::Key) {
            Some(index)
                if self.culprits.contains(&Culprit::LongKey)
                    && self.layout.name_of(Column::Key).is_none() =>
            {
                self.read(Column::Key, None);
                self.add_derived_keys(vec![index]);
            }
            _ if self.layout.key_columns.is_some() || file.header.has(Column::Key) => {}
            index @ Some(_) if !self.culprits.contains(&Cell(Column::Key)) => self.read(Column::Key, index),
            _ => self.add_derived_keys(file.indexes_of_times()),
        }
    }

    fn add_derived_keys(&mut self, indexes: Vec<usize>) {
        let mut names = Vec::new();
        for index in indexes {
            let label = self.file.header.label(index);
            // The flag splits its value at commas.
            names.push(if label.contains(',') { format!("#{}", index + 1) } else { label });
        }
        let value =
            if names.is_empty() { String::new() } else { format!("={}", shell_word(names.join(","))) };
        self.add(format!("--derive-keys{value}")).key_columns = Some(names);
    }

    /// Adds the currency and the decimals.
    fn add_unit(&mut self, lacks_columns: bool) {
        let file = self.file;
        let parties = if self.layout.is_one_sided() { Column::Account } else { Column::From };
        let mut names = file.cells_of(&[Column::Account, parties]);
        names.extend(file.layout.statement_of.as_deref());
        let mut codes: Vec<&str> = names.iter().filter_map(|name| Some(name.rsplit_once('/')?.1)).collect();
        let numbers = file.cells_of(&Column::NUMBERS);
        let has_bare_names = codes.is_empty() && !numbers.is_empty();
        let next_to_amount = numbers.iter().find_map(|text| {
            let code = text.trim_matches(|c: char| !c.is_ascii_uppercase());
            currency_of_symbol(text).or(Some(code).filter(|code| code.len() == 3))
        });
        if self.layout.currency.is_none() && has_bare_names {
            if file.has(Column::Currency) {
                self.read_guessed(&[Column::Currency]);
            } else {
                let flag = format!("--currency {}", next_to_amount.unwrap_or("<code>"));
                self.add(flag).currency = Some(next_to_amount.unwrap_or("XXX").into());
            }
        }
        let is_unreadable = Column::NUMBERS.iter().any(|column| self.culprits.contains(&Cell(*column)));
        if self.layout.decimals.is_empty() && is_unreadable {
            codes.extend(
                file.cells_of(&[Column::Currency]).into_iter().chain(self.layout.currency.as_deref()),
            );
            let mut value = String::from("2");
            for (others, decimals) in OTHER_DECIMALS {
                let is_used = |other: &&str| codes.iter().any(|code| code.eq_ignore_ascii_case(other));
                value.extend(others.split(' ').filter(is_used).map(|code| format!(",{code}={decimals}")));
            }
            self.add(format!("--decimals {value}")).decimals =
                value.split(',').flat_map(str::parse).collect();
        } else if self.layout.decimals.is_empty() && lacks_columns && has_bare_names {
            self.add("--decimals <2 for whole euros or dollars, 0 for cents>");
        }
    }

    fn add_date_order(&mut self) {
        let dates = self.file.cells_of(&[Column::Date]);
        let fits = |order| dates.iter().all(|text| DateParser::new(Some(order)).parse(text).is_ok());
        let (flag, order) = match [DateOrder::DayFirst, DateOrder::MonthFirst].map(fits) {
            _ if self.layout.date_order.is_some() || !self.culprits.contains(&Cell(Column::Date)) => return,
            [true, false] => ("--day-first", DateOrder::DayFirst),
            [false, true] => ("--month-first", DateOrder::MonthFirst),
            [false, false] => return,
            _ => ("<--day-first or --month-first>", DateOrder::DayFirst),
        };
        self.add(flag).date_order = Some(order);
    }
}
