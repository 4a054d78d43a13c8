//! Finds the columns that the import ignores, but that may change what a row means: columns with
//! amounts, with debit or credit indicators, or with states. Each is a doubt, unless running
//! balances or a flag settle it.

use std::collections::BTreeMap;

use super::amount::{currency_of_symbol, sign_of};
use super::balances::{Proof, is_balance_name};
use super::date::is_date;
use super::layout::{Column, CsvLayout, RowFilter};
use super::mistake::ImportMistake;
use super::reading::RowParser;
use super::survey::{reads_only_signs, sign_of_direction};
use super::suspects::doubt_about_rows;
use super::table::CsvHeader;
use crate::base::shell::shell_word;
use crate::ledger::State;
use crate::operate::csv::CsvRow;
use crate::set_file::cell::excerpt;
use crate::set_file::text::plain;

/// The states of a payment that has moved no money, or not yet.
const UNSETTLED: &str = "pending,processing,scheduled,authorized,authorised,reverted,failed,declined,denied,rejected,\
                         cancelled,canceled,void,voided,expired,vorgemerkt,umsatz vorgemerkt,ausstehend,abgelehnt,storniert";
/// The only states that need no flag: those of a payment that is done, and of an open account.
const SETTLED: &str =
    "completed,complete,done,paid,posted,booked,cleared,settled,succeeded,success,ok,gebucht";
const ACTIVE: &str = "open,active";
const CURRENCIES: &str = "ccy,currency code,currency_code,währung,waehrung,devise,moneda";
const NETS: [&str; 3] = ["net", "netto", "netamount"];
const FEES: [&str; 6] = ["fee", "fees", "commission", "gebühr", "gebühren", "frais"];
const GROSSES: [&str; 5] = ["gross", "brutto", "grossamount", "amount", "betrag"];
const OTHER_MONEY: [&str; 7] = ["tax", "vat", "debit", "credit", "interest", "balance", "charges"];

fn has_word(name: &str, words: &[&str]) -> bool {
    name.split(|c: char| !c.is_alphanumeric()).any(|word| words.contains(&word))
}

/// Whether the lower-case `name` is that of a column of amounts after fees.
pub(super) fn is_net_name(name: &str) -> bool {
    has_word(name, &NETS)
}

pub(super) fn is_fee_name(name: &str) -> bool {
    has_word(name, &FEES)
}

pub(super) fn is_unsettled(text: &str) -> bool {
    is_among(text, UNSETTLED)
}

/// Whether `text` is in a list with commas, in any letter case.
pub(super) fn is_among(text: &str, list: &str) -> bool {
    list.split(',').any(|word| word.eq_ignore_ascii_case(text))
}

/// An example cell, as (line, text).
type Example = (usize, String);

/// A summary of the cells of one column.
#[derive(Default)]
struct ColumnSummary {
    index: usize,
    /// The values that need no flag, if the name of the column says that all others do.
    usual: Option<String>,
    /// The first word for a debit or a credit.
    direction: Option<Example>,
    cells: usize,
    has_non_number: bool,
    /// Whether some cell is not a word for a debit or a credit.
    has_non_direction: bool,
    has_decimals: bool,
    /// Whether some cell is not the number of its row.
    has_non_ordinal: bool,
    non_zero: Option<Example>,
    last_non_zero_line: usize,
    /// The lines that have each state.
    states: BTreeMap<String, Vec<usize>>,
}

impl ColumnSummary {
    fn observe(&mut self, line: usize, text: &str) {
        let example = || (line, text.to_string());
        self.has_non_number |= self.cells == 0 && is_date(text) && has_decimals(text);
        self.cells += 1;
        match sign_of_direction(text) {
            Some(_) => _ = self.direction.get_or_insert_with(example),
            None => self.has_non_direction = true,
        }
        self.has_non_number = self.has_non_number || !is_number(text);
        if !self.has_non_number {
            self.has_decimals = self.has_decimals || has_decimals(text);
            if sign_of(text) != 0 {
                self.non_zero.get_or_insert_with(example);
                self.last_non_zero_line = line;
            }
        }
    }

    fn rows_with(&self, state: &str, header: &CsvHeader) -> RowFilter {
        RowFilter { name: header.label(self.index), value: state.into() }
    }

    /// Returns the states that need a flag. An empty cell does only beside a settled payment.
    fn unusual_states(&self) -> impl Iterator<Item = (&String, &Vec<usize>)> {
        let counts_empty = self.states.keys().any(|state| is_among(state, SETTLED));
        let is_usual = |state: &str| is_among(state, self.usual.as_deref().unwrap_or(ACTIVE));
        self.states.iter().filter(move |(state, _)| !is_usual(state) && (counts_empty || !state.is_empty()))
    }

    fn doubt_about_column(
        &self,
        RowParser { header, layout, .. }: &RowParser,
        proof: &Proof,
    ) -> Option<ImportMistake> {
        let name = header.name(self.index);
        let label = shell_word(header.label(self.index));
        let is_dismissed = |column| layout.name_of(column) == Some("");
        let reads_net = header.index_of(Column::Amount).is_some_and(|index| is_net_name(header.name(index)));

        let (what, line, text, remedy) = if let Some((line, text)) = self.amount(name) {
            let is_explained = reads_net && (is_fee_name(name) || has_word(name, &GROSSES))
                || is_fee_name(name) && is_dismissed(Column::Fee)
                || is_balance_name(name) && (is_dismissed(Column::Balance) || header.is_exported_list())
                || Column::from_name(name).is_some_and(is_dismissed)
                || [*line, self.last_non_zero_line].iter().any(|line| proof.covers(*line));
            ("amounts", line, text, (!is_explained).then(|| remedy_for_amounts(name, &label, layout))?)
        } else if layout.lists_accounts {
            let (state, lines) = self.unusual_states().find(|_| !is_dismissed(Column::State))?;
            let remedy = format!(
                "add --column state={label} to freeze and close the accounts as listed, after which they refuse \
                 imported payments, or --column state= to leave them open"
            );
            ("states", &lines[0], state, remedy)
        } else {
            let matters = !self.has_non_direction || reads_only_signs(header, layout);
            let is_open = matters && !is_dismissed(Column::Direction) && !proof.has_signs;
            let (line, text) = self.direction.as_ref().filter(|_| is_open)?;
            let remedy = match layout.is_one_sided() && !header.has(Column::Direction) {
                true => format!("add --column direction={label} if they decide, or else --column direction="),
                false => format!("correct the rows if they decide, or else add --ignore-column {label}"),
            };
            ("marks of debits or credits", line, text, remedy)
        };
        let [column, text] = [&header.label(self.index), text].map(|text| excerpt(text));
        let what = format!("the column {column} is not read, but has {what} such as {text}; {remedy}");
        Some(ImportMistake::at(*line, what))
    }

    /// Returns an example amount, if the column holds amounts. Integers are taken for ids, unless
    /// the column's `name` suggests money.
    fn amount(&self, name: &str) -> Option<&Example> {
        let is_money = [&NETS[..], &GROSSES, &OTHER_MONEY].iter().any(|words| has_word(name, words))
            || FEES.iter().any(|fee| name.contains(fee))
            || is_balance_name(name);
        self.non_zero.as_ref().filter(|_| !self.has_non_number && (self.has_decimals || is_money))
    }
}

/// Whether a cell is a number, optionally with a sign and a currency, or a dash that stands for no
/// amount.
fn is_number(text: &str) -> bool {
    let text = plain(text);
    let bare = text.trim_matches(|c: char| c.is_ascii_uppercase());
    let has_code_or_none = matches!(text.len() - bare.len(), 0 | 3);
    let is_part = |c: char| {
        c.is_ascii_digit()
            || ".,' +-()".contains(c)
            || currency_of_symbol(c.encode_utf8(&mut [0; 4])).is_some()
    };
    has_code_or_none && !bare.is_empty() && bare.chars().all(is_part)
}

fn has_decimals(text: &str) -> bool {
    let number = text.trim_end_matches(|c: char| !c.is_ascii_digit());
    number.rsplit_once(['.', ',']).is_some_and(|(_, decimals)| matches!(decimals.len(), 1 | 2))
}

/// The summaries of the columns that the import ignores.
#[derive(Default)]
pub(super) struct IgnoredColumns {
    columns: Vec<ColumnSummary>,
    rows: usize,
}

impl IgnoredColumns {
    pub(super) fn new(header: &CsvHeader, layout: &CsvLayout) -> IgnoredColumns {
        let usual = |name: &str| match has_word(name, &["status", "state"]) {
            true => Some(if layout.lists_accounts { ACTIVE } else { SETTLED }.into()),
            false if is_unsettled(name.trim_prefix("is_")) => Some("false,no,n,0".into()),
            false => layout.currency.clone().filter(|_| is_among(name, CURRENCIES)),
        };
        let summary = |index| ColumnSummary { index, usual: usual(header.name(index)), ..Default::default() };
        IgnoredColumns { columns: header.ignored().map(summary).collect(), rows: 0 }
    }

    pub(super) fn observe(&mut self, row: &CsvRow, layout: &CsvLayout) {
        self.rows += 1;
        for summary in &mut self.columns {
            let text = row.cells.get(summary.index).map_or("", |cell| cell.text.trim());
            summary.has_non_ordinal = summary.has_non_ordinal || text.parse() != Ok(self.rows);
            if !text.is_empty() {
                summary.observe(row.line, text);
            }
            let is_state =
                if layout.lists_accounts { State::from_name(text).is_some() } else { is_unsettled(text) };
            if summary.usual.is_some() || is_state {
                summary.states.entry(text.into()).or_default().push(row.line);
            }
        }
    }

    /// Whether a column may tell equal payments apart. Fees and the numbers of the rows do not.
    pub(super) fn has_details(&self, header: &CsvHeader) -> bool {
        let mut columns = self.columns.iter().filter(|summary| summary.cells > 0 && summary.has_non_ordinal);
        columns.any(|summary| !is_fee_name(header.name(summary.index)))
    }

    /// Returns the rows whose state says that they have moved no money.
    pub(super) fn unsettled_rows(&self, header: &CsvHeader) -> Vec<RowFilter> {
        let rows = |summary: &ColumnSummary| {
            let states = summary.states.keys().filter(|state| is_unsettled(state));
            Vec::from_iter(states.map(|state| summary.rows_with(state, header)))
        };
        self.columns.iter().flat_map(rows).collect()
    }

    /// Returns the doubts about the columns that may matter.
    pub(super) fn doubts(&self, parser: &RowParser, proof: &Proof) -> Vec<ImportMistake> {
        let names = parser.layout.ignored_columns.iter();
        let dismissed = Vec::from_iter(names.flat_map(|name| parser.header.indexes_of(name)));
        let mut doubts = Vec::new();
        for summary in self.columns.iter().filter(|summary| !dismissed.contains(&summary.index)) {
            doubts.extend(summary.doubt_about_column(parser, proof));
            for (state, lines) in summary.unusual_states().filter(|_| !parser.layout.lists_accounts) {
                let rows = summary.rows_with(state, &parser.header);
                doubts.extend(doubt_about_rows(
                    &rows,
                    lines,
                    "may not be a payment like the others",
                    parser,
                    proof,
                ));
            }
        }
        doubts
    }
}

fn remedy_for_amounts(name: &str, label: &str, layout: &CsvLayout) -> String {
    let may_be_fee = layout.is_one_sided() && layout.name_of(Column::Fee).is_none();
    let flag = if is_fee_name(name) && may_be_fee {
        "--column fee=".into()
    } else {
        format!("--ignore-column {label}")
    };
    let if_meant = match may_be_fee {
        _ if is_net_name(name) => format!("if these are the amounts to book, add --column amount={label}"),
        true => format!("to charge them as fees, add --column fee={label}"),
        false => "to book them, give them rows of their own".into(),
    };
    format!("{if_meant}; if the amounts include them, or they move no money, add {flag}")
}
