//! Guesses the flags for a CSV file from another program, from its header and its first rows. The
//! guess only goes into an error message, so that it is the user who decides what moves money.

use std::cmp::Reverse;
use std::collections::HashSet;

use super::amount::{AmountError, AmountParser, AmountUnit, currency_of_symbol, sign_of};
use super::date::{DateError, DateOrder, DateParser, is_date};
use super::ignored::{IgnoredColumns, is_fee_name, is_net_name};
use super::layout::{Column, CsvLayout};
use super::source::InputFile;
use super::survey::sign_of_direction;
use super::table::{CsvHeader, normalized, shell_word, top_rows};
use crate::operate::csv::{CsvRow, SEPARATORS, is_digits};

/// Returns the other names of a column, separated by spaces and best first. They are in lower case,
/// without white space or punctuation, and a `*` matches any ending. A bare `id` is not taken as a
/// key, because it often just numbers the rows of each file.
fn synonyms(column: Column) -> &'static str {
    match column {
        Column::Key => {
            "transactionid txid txnid tranid transid transferid paymentid transactionhash fitid uuid"
        }
        Column::From => {
            "fromacc* fromaddress fromid senderacc* sender senderid payer* sourceacc* source src nameorig origacc* origin debitaccount sendername"
        }
        Column::To => {
            "toacc* toaddress toid receiveracc* receiver receiverid recipient* payee* targetacc* target dst namedest dest* bene* creditaccount receivername"
        }
        Column::Amount => {
            "amount* transactionamount* txamount netamount amt baseamt value sum total betrag* umsatz montant* importe bedrag*"
        }
        Column::Account => "accountid accountn* kontonummer auftragskonto konto customerid userid clientid",
        Column::Currency => "currencycode paymentcurrency ccy währung waehrung devise monn* moneda",
        Column::Date => {
            "valuedate wertstellung valuta* transactiondate bookingdate post* date* timestamp created* buchungstag datum fecha* *"
        }
        Column::Memo => {
            "description desc* narrat* details transactiondetails verwendungszweck buchungstext libellé concepto paymentreference merchant* reason note*"
        }
        Column::Debit => "debitam* debits withdrawal* paidout moneyout outflow soll débit",
        Column::Credit => "creditam* credits deposit* paidin moneyin inflow haben crédit",
        Column::Direction => "*",
        Column::Limit => "creditlimit overdraft*",
        Column::Ref | Column::Leg | Column::State | Column::Fee | Column::Balance => "",
    }
}

/// The prefixes of column names that may mean either party's account. In many statements, such a
/// column has the account of the other party.
const EITHER_PARTY: [&str; 2] = ["accountn", "konto"];

/// The columns that distinguish equal payments in a file without dates.
const TIMES: [&str; 4] = ["step", "time", "timestamp", "date"];

/// Widely used currencies that do not have two decimals in ISO 4217, with their number of decimals.
const OTHER_DECIMALS: [(&str, u8); 2] =
    [("CLP ISK JPY KRW PYG UGX VND XAF XOF", 0), ("BHD IQD JOD KWD LYD OMR TND", 3)];

/// Returns advice to append to the error for a file, if additional flags may help. The flags are
/// its last line.
pub(super) fn advice(source: &InputFile, layout: &CsvLayout) -> Option<String> {
    let tables = SEPARATORS.map(|separator| (separator, top_rows(source, separator).unwrap_or_default()));
    let samples = tables.iter().flat_map(|(separator, rows)| {
        (0..rows.len()).map(move |index| HeaderCandidate::new(&rows[index..], *separator, layout))
    });
    let sample = samples.filter(HeaderCandidate::may_be_header).min_by_key(|sample| {
        (Reverse(Column::ALL.into_iter().filter_map(|column| sample.find(column)).count()), sample.row.line)
    })?;
    let shape = sample.guess_columns();
    let mut flags = sample.flags(&shape);
    let (further_flags, mut lines) = sample.ignored_columns(&shape);
    flags.extend(further_flags);
    if flags.is_empty() {
        return None;
    }
    lines.push(
        "these further flags may fit; fill in any <value>, and check the result with --dry-run:".into(),
    );
    lines.push(format!("  {}", flags.join(" ")));
    Some(lines.join("\n"))
}

/// The columns that probably say whose money moves, and how much.
struct GuessedColumns {
    /// Whether the file lacks columns that the current flags need.
    lacks_columns: bool,
    is_one_sided: bool,
    accounts: &'static [Column],
    amounts: &'static [Column],
    /// Whether the amounts are the charges of a card statement, which marks only the credits.
    has_charges: bool,
}

/// A row that may be the header, and the rows below it.
struct HeaderCandidate<'a> {
    layout: &'a CsvLayout,
    header: CsvHeader,
    row: &'a CsvRow,
    below: &'a [CsvRow],
    /// The cells of the row, normalized like the [`synonyms`].
    names: Vec<String>,
}

impl<'a> HeaderCandidate<'a> {
    fn new(rows: &'a [CsvRow], separator: u8, layout: &'a CsvLayout) -> HeaderCandidate<'a> {
        let row = &rows[0];
        let names = row
            .cells
            .iter()
            .map(|cell| normalized(&cell.text).replace(|c: char| !c.is_alphanumeric(), ""))
            .collect();
        HeaderCandidate {
            layout,
            header: CsvHeader::of(row, separator, layout),
            row,
            below: &rows[1..],
            names,
        }
    }

    fn may_be_header(&self) -> bool {
        let columns: &[Column] =
            if self.layout.lists_accounts { &[Column::Account] } else { &[Column::Amount, Column::Debit] };
        !self.names.iter().any(|name| is_digits(name))
            && columns.iter().any(|column| self.find(*column).is_some())
    }

    /// The non-empty cells of the column at `index`.
    fn cells(&self, index: usize) -> impl Iterator<Item = &'a str> {
        let cells = self.below.iter().filter_map(move |row| row.cells.get(index));
        cells.map(|cell| cell.text.trim()).filter(|text| !text.is_empty())
    }

    fn cells_of(&self, columns: &[Column]) -> Vec<&'a str> {
        columns.iter().filter_map(|column| self.find(*column)).flat_map(|index| self.cells(index)).collect()
    }

    /// Returns the index that `column` has, or probably has, in the file.
    fn find(&self, column: Column) -> Option<usize> {
        if self.layout.name_of(column).is_some() {
            return self.header.index_of(column);
        }
        match column {
            Column::Amount if self.index_of_net().is_some() => return self.index_of_net(),
            _ if self.header.has(column) => return self.header.index_of(column),
            Column::Fee => return self.index_of_fees(),
            Column::Balance => return self.header.index_of_balances(),
            _ => {}
        }
        match (column, &self.indexes_of("account")[..]) {
            (Column::From, [index, _]) | (Column::To, [_, index]) => return Some(*index),
            _ => {}
        }
        std::iter::once(column.name()).chain(synonyms(column).split_whitespace()).find_map(|pattern| {
            let matches = |name: &str| {
                pattern.strip_suffix('*').map_or(name == pattern, |start| name.starts_with(start))
            };
            self.header.ignored().find(|index| matches(&self.names[*index]) && self.fits(column, *index))
        })
    }

    fn index_of_fees(&self) -> Option<usize> {
        let has_fees =
            |index: &usize| is_fee_name(self.header.name(*index)) && self.fits(Column::Amount, *index);
        self.header.ignored().find(has_fees)
    }

    /// Returns the index of the column of amounts after fees, which are the amounts that actually
    /// moved.
    fn index_of_net(&self) -> Option<usize> {
        let is_net =
            |index: &usize| is_net_name(self.header.name(*index)) && self.fits(Column::Amount, *index);
        self.index_of_fees().and(self.header.ignored().find(is_net))
    }

    /// Whether the cells at `index` look like those of `column`.
    fn fits(&self, column: Column, index: usize) -> bool {
        let mut seen = HashSet::new();
        let mut cells = self.cells(index).peekable();
        match (column, cells.peek().copied()) {
            (Column::Debit | Column::Credit | Column::Amount, first) => {
                first.is_none_or(|text| !text.contains(char::is_lowercase))
            }
            (_, None) => false,
            (Column::Key, _) => cells.all(|text| seen.insert(text)),
            (Column::Date, Some(first)) => is_date(first),
            // A column of card types also contains "debit" and "credit".
            (Column::Direction, _) => {
                !self.names[index].contains("card") && cells.all(|text| sign_of_direction(text).is_some())
            }
            (Column::Account, Some(first))
                if EITHER_PARTY.iter().any(|start| self.names[index].starts_with(start)) =>
            {
                cells.all(|text| text == first) && self.cells(index).count() * 2 > self.cells(0).count()
            }
            (Column::Account | Column::From | Column::To, _) => cells.count() * 2 > self.cells(0).count(),
            _ => true,
        }
    }

    fn guess_columns(&self) -> GuessedColumns {
        let layout = self.layout;
        let has = |column| self.find(column).is_some();
        let lacks_columns = !self.header.missing(layout).is_empty();
        let has_both_columns = has(Column::Debit) && has(Column::Credit);
        let is_one_sided = layout.is_one_sided()
            || lacks_columns
                && !layout.lists_accounts
                && (!has(Column::Amount)
                    || !has(Column::From) && !has(Column::To)
                    || self.has_negative_amounts());
        let (accounts, amounts): (&'static [Column], &'static [Column]) = match is_one_sided {
            _ if layout.lists_accounts => (&[Column::Account], &[Column::Limit]),
            true if has_both_columns || !has(Column::Amount) => {
                (&[Column::Account], &[Column::Debit, Column::Credit])
            }
            true => (&[Column::Account], &[Column::Amount]),
            false => (&[Column::From, Column::To], &[Column::Amount]),
        };
        let marks = self.cells_of(&[Column::Direction]);
        let has_charges = is_one_sided
            && amounts == [Column::Amount]
            && !self.has_negative_amounts()
            && (1..self.cells_of(amounts).len()).contains(&marks.len())
            && marks.iter().all(|mark| sign_of_direction(mark) == Some(1));
        GuessedColumns { lacks_columns, is_one_sided, accounts, amounts, has_charges }
    }

    fn flags(&self, shape: &GuessedColumns) -> Vec<String> {
        let layout = self.layout;
        let GuessedColumns { lacks_columns, accounts, amounts, .. } = *shape;
        let has = |column| self.find(column).is_some();
        let mut flags = Vec::new();
        if lacks_columns {
            flags.extend(self.column_flags(shape));
        }
        let names = layout.statement_of.as_deref().map_or_else(|| self.cells_of(accounts), |name| vec![name]);
        let numbers = self.cells_of(amounts);
        let has_bare_names = !names.iter().any(|name| name.contains('/')) && !numbers.is_empty();
        if layout.currency.is_none() && has_bare_names {
            if !has(Column::Currency) {
                let currency = numbers.iter().find_map(|text| currency_of_symbol(text));
                flags.push(format!("--currency {}", currency.unwrap_or("<code>")));
            }
            flags.extend(self.rename_flag(Column::Currency));
        }
        let is_major = |text: &&str| {
            currency_of_symbol(text).is_some()
                || AmountParser::default().parse_signed(text, AmountUnit::default())
                    == Err(AmountError::Decimals)
        };
        if layout.decimals.is_empty() && numbers.iter().any(is_major) {
            flags.push(self.decimals_flag(&names));
        } else if layout.decimals.is_empty() && lacks_columns && has_bare_names {
            flags.push("--decimals <2 for whole euros or dollars, 0 for cents>".into());
        }
        if lacks_columns && !layout.lists_accounts {
            flags.extend(self.date_flag().map(String::from));
        }
        flags
    }

    /// Returns the flags for the columns of fees and states that the other flags ignore, and a
    /// warning for each column that may matter and is still ignored.
    fn ignored_columns(&self, shape: &GuessedColumns) -> (Vec<String>, Vec<String>) {
        let mut flags = Vec::new();
        if self.layout.lists_accounts || self.header.is_export() {
            return (flags, Vec::new());
        }
        let mut columns =
            [shape.accounts, shape.amounts, &[Column::Key, Column::Date, Column::Memo]].concat();
        if shape.is_one_sided {
            columns.push(Column::Balance);
        }
        if self.needs_direction(shape) {
            columns.push(Column::Direction);
        }
        let mut read: Vec<usize> = columns.iter().filter_map(|column| self.find(*column)).collect();
        let amount = self.find(Column::Amount);
        let may_lack_fees = shape.is_one_sided
            && self.layout.name_of(Column::Fee).is_none()
            && !amount.is_some_and(|index| is_net_name(self.header.name(index)));
        let has_charged = |index: &usize| self.cells(*index).any(|text| sign_of(text) != 0);
        if let Some(index) = self.index_of_fees().filter(|index| may_lack_fees && has_charged(index)) {
            let name = shell_word(&self.header.label(index));
            flags.push(format!("--column fee=<{name}, or nothing if the amounts include the fees>"));
            read.push(index);
        }
        let ignored = |skipped: &[usize]| {
            let mut ignored =
                IgnoredColumns::new(self.header.ignored().filter(|index| !skipped.contains(index)));
            for row in self.below.iter().filter(|row| !self.header.is_skipped(row)) {
                ignored.observe(row);
            }
            ignored
        };
        for (index, flag) in ignored(&read).skip_flags(&self.header) {
            flags.push(flag);
            read.push(index);
        }
        (flags, ignored(&read).warnings(&self.header, self.layout, amount))
    }

    fn decimals_flag(&self, accounts: &[&str]) -> String {
        let mut used = self.cells_of(&[Column::Currency]);
        used.extend(accounts.iter().filter_map(|name| Some(name.rsplit_once('/')?.1)));
        used.extend(self.layout.currency.as_deref());
        let mut flag = String::from("--decimals 2");
        for (codes, decimals) in OTHER_DECIMALS {
            let codes =
                codes.split(' ').filter(|code| used.iter().any(|used| used.eq_ignore_ascii_case(code)));
            flag.extend(codes.map(|code| format!(",{code}={decimals}")));
        }
        flag
    }

    /// Returns the indexes of the columns called `name`.
    fn indexes_of(&self, name: &str) -> Vec<usize> {
        (0..self.names.len()).filter(|index| self.names[*index] == name).collect()
    }

    fn has_negative_amounts(&self) -> bool {
        self.cells_of(&[Column::Amount]).into_iter().any(|text| sign_of(text) < 0)
    }

    /// Whether neither signs nor separate columns distinguish debits from credits.
    fn needs_direction(&self, shape: &GuessedColumns) -> bool {
        let columns = shape.amounts.iter().filter(|column| self.find(**column).is_some());
        shape.is_one_sided && columns.count() == 1 && !self.has_negative_amounts()
    }

    /// Returns the flags for the columns of accounts and amounts, and for the columns that go with
    /// them.
    fn column_flags(&self, shape: &GuessedColumns) -> Vec<String> {
        let layout = self.layout;
        let is_one_sided = shape.is_one_sided;
        let mut columns = [shape.accounts, shape.amounts].concat();
        if self.needs_direction(shape) {
            columns.push(Column::Direction);
        }
        let needs_keys = !layout.lists_accounts && layout.key_columns.is_none();
        if needs_keys {
            columns.push(Column::Key);
        }
        if !layout.lists_accounts {
            columns.extend([Column::Date, Column::Memo]);
        }
        columns.retain(|column| *column != Column::Account || layout.statement_of.is_none());
        let mut flags = Vec::new();
        for column in &columns {
            match self.find(*column) {
                Some(index) if *column == Column::Amount && shape.has_charges => {
                    flags.push(format!("--column debit={}", shell_word(&self.header.label(index))));
                }
                _ => flags.extend(self.rename_flag(*column)),
            }
        }
        if is_one_sided && !layout.is_one_sided() {
            flags.push("--counter-account world".into());
        }
        for column in columns.into_iter().filter(|column| self.find(*column).is_none()) {
            match column {
                Column::From | Column::To if layout.name_of(column).is_none() => {
                    flags.push(format!("--column {column}=<name>"))
                }
                Column::Account => flags.push("--statement-of <account>".into()),
                Column::Key => flags.push(self.derive_keys_flag()),
                _ => {}
            }
        }
        flags
    }

    /// Returns the `--column` flag that gives `column` its name in the file, if that flag is
    /// needed.
    fn rename_flag(&self, column: Column) -> Option<String> {
        let index = self.find(column)?;
        let name = &self.row.cells.get(index)?.text;
        if name.trim().is_empty() {
            return Some(format!("--column {column}={}", shell_word(&self.header.label(index))));
        }
        let twins = self.indexes_of(&self.names[index]);
        let number = match twins.iter().position(|twin| *twin == index) {
            Some(rank) if twins.len() > 1 => format!("#{}", rank + 1),
            _ => String::new(),
        };
        let is_needed = self.header.index_of(column) != Some(index) && normalized(name) != column.name();
        is_needed.then(|| format!("--column {column}={}{number}", shell_word(name)))
    }

    fn derive_keys_flag(&self) -> String {
        match self.names.iter().position(|name| TIMES.contains(&name.as_str())) {
            Some(index) if self.find(Column::Date).is_none() => {
                format!("--derive-keys={}", shell_word(&self.row.cells[index].text))
            }
            _ => "--derive-keys".into(),
        }
    }

    /// Returns the flag that two-digit years need, unless the order of day and month is ambiguous.
    fn date_flag(&self) -> Option<&'static str> {
        let dates = self.cells_of(&[Column::Date]);
        if DateParser::new(self.layout.date_order).parse(dates.first()?) != Err(DateError::ShortYear) {
            return None;
        }
        let fits = |order| dates.iter().all(|text| DateParser::new(Some(order)).parse(text).is_ok());
        match (fits(DateOrder::DayFirst), fits(DateOrder::MonthFirst)) {
            (true, false) => Some("--day-first"),
            (true, true) if dates[0].contains(char::is_alphabetic) && !dates[0].contains(':') => {
                Some("--day-first")
            }
            (false, true) => Some("--month-first"),
            _ => None,
        }
    }
}
