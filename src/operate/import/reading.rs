//! Parses the cells of one row: its accounts, amount, key and date.

use std::fmt::Display;

use smol_str::{SmolStr, StrExt};

use super::amount::{AmountError, AmountUnit};
use super::balances::SKIP_CHECK;
use super::layout::{Column, CsvLayout};
use super::mistake::{Culprit, ImportMistake};
use super::source::{InputFile, SAVE_AS_UTF8};
use super::survey::{CsvSurvey, inexact_digits, sign_of_direction};
use super::table::CsvHeader;
use crate::base::types::MAX_KEY_BYTES;
use crate::ledger::{
    Account, Amount, Date, Direction, Invalid, Limit, Metadata, NamedTransfer, Pairs, Request, State,
};
use crate::operate::csv::{CsvRow, is_digits, is_spreadsheet_value};
use crate::set_file::cell::excerpt;
use crate::terminal::print::layout::joined;

/// A parser for the rows of a file whose columns and spellings have been determined.
pub(super) struct RowParser<'s> {
    pub source: &'s InputFile,
    pub layout: &'s CsvLayout,
    pub header: CsvHeader,
    pub survey: CsvSurvey,
}

impl<'s> RowParser<'s> {
    pub(super) fn new(source: &'s InputFile, layout: &'s CsvLayout) -> Result<RowParser<'s>, ImportMistake> {
        let header = CsvHeader::find(source, layout)?;
        let survey = CsvSurvey::of(source, &header, layout)?;
        Ok(RowParser { source, layout, header, survey })
    }

    /// Returns notes for the user on how the file is read.
    pub(super) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        let others = joined(self.header.unused_columns().map(excerpt));
        if !others.is_empty() {
            notes.push(format!("these columns are ignored: {others}"));
        }
        if self.layout.name_of(Column::Metadata).is_none()
            && let Some(name) =
                self.header.unused_columns().find(|name| name.eq_ignore_ascii_case("metadata"))
        {
            notes.push(format!("to store the metadata of the rows, add --column metadata={name}"));
        }
        if let Some(line) = self.source.first_non_utf8_line {
            notes.push(format!("line {line} is not UTF-8, so the file is read as Windows-1252"));
        }
        if let Some((line, text)) = &self.survey.round_number {
            notes.push(format!(
                "line {line}: numbers such as {text} are read as minor units, such as cents; --decimals 2 reads them as euros or dollars"
            ));
        }
        notes
    }

    /// Returns the running balance, if the row has one. It may end with a direction, as in `20.00
    /// DR`.
    pub(super) fn balance(&self, row: &CsvRow, unit: AmountUnit) -> Result<Option<i64>, ImportMistake> {
        let text = self.text(row, Column::Balance).trim();
        if matches!(text, "" | "-") {
            return Ok(None);
        }
        let without_suffix = text.trim_end_matches(char::is_alphabetic);
        let (number, sign) =
            sign_of_direction(&text[without_suffix.len()..]).map_or((text, 1), |sign| (without_suffix, sign));
        match self.survey.amounts.parse_signed(number.trim_end(), unit) {
            Ok(balance) if sign < 0 => Ok(Some(-balance.abs())),
            Ok(balance) => Ok(Some(balance)),
            Err(what) => Err(self.cell_mistake(row, Column::Balance, format!("{what}; {SKIP_CHECK}"))),
        }
    }

    pub(super) fn text<'a>(&self, row: &'a CsvRow, column: Column) -> &'a str {
        &self.header.cell(row, column).text
    }

    /// Gives `request` the metadata of a row, if that has any.
    pub(super) fn add_metadata(&self, row: &CsvRow, request: &mut Request) -> Result<(), ImportMistake> {
        let text = self.text(row, Column::Metadata);
        if text.is_empty() {
            return Ok(());
        }

        let metadata: Metadata = serde_json::from_str(text).map_err(|why| {
            let why = why.to_string().replace(" at line 1 column ", " at character ");
            let remedy = r#"write it as {"invoice":"903"}, or add --column metadata="#;
            self.cell_mistake(row, Column::Metadata, format!("cannot be read: {why}; {remedy}"))
        })?;
        request.labels.set_metadata(&Pairs::default().edited(metadata.pairs()));
        Ok(())
    }

    /// Gives `request` the fingerprint that a row of an export has, if any.
    pub(super) fn add_fingerprint(&self, row: &CsvRow, request: &mut Request) -> Result<(), ImportMistake> {
        let text = self.text(row, Column::Fingerprint);
        if !text.is_empty() {
            let what = "is not as the export has written it; export it again, or add --column fingerprint=";
            let print = text.parse().map_err(|_| self.cell_mistake(row, Column::Fingerprint, what))?;
            request.labels.set_fingerprint(Some(print));
        }
        Ok(())
    }

    /// Returns the mistake for a cell. `what` continues a sentence about the cell.
    pub(super) fn cell_mistake(&self, row: &CsvRow, column: Column, what: impl Display) -> ImportMistake {
        let what = format!("the {column} {} {what}", excerpt(self.text(row, column)));
        ImportMistake::blaming(Culprit::Cell(column), row.line, what)
    }

    fn required<'a>(&self, row: &'a CsvRow, column: Column) -> Result<&'a str, ImportMistake> {
        let what = "is empty; fill it in, or delete the row if it is a total or a remark";
        Some(self.text(row, column)).filter(|text| !text.is_empty()).ok_or_else(|| {
            ImportMistake::blaming(Culprit::Cell(column), row.line, format!("the column {column} {what}"))
        })
    }

    /// The currency of a row, if its cell or a flag gives one.
    fn currency(&self, row: &CsvRow) -> Result<Option<SmolStr>, ImportMistake> {
        match (self.text(row, Column::Currency).trim(), self.layout.currency.as_deref()) {
            ("", given) => Ok(given.map(SmolStr::new)),
            (cell, Some(given)) if !cell.eq_ignore_ascii_case(given) => Err(self.cell_mistake(
                row,
                Column::Currency,
                "contradicts --currency; leave out the flag, or add --column currency=",
            )),
            (cell, _) => Ok(Some(cell.to_ascii_uppercase_smolstr())),
        }
    }

    pub(super) fn account(&self, row: &CsvRow, column: Column) -> Result<Account, ImportMistake> {
        account_in(self.required(row, column)?, self.currency(row)?.as_deref())
            .map_err(|what| ImportMistake::at(row.line, format!("in the column {column}, {what}")))
    }

    /// Returns the row's key in `column`. It rejects a key that may have been altered, because a
    /// key that differs from the one in an earlier import would move the money again.
    pub(super) fn key<'a>(&self, row: &'a CsvRow, column: Column) -> Result<&'a str, ImportMistake> {
        let key = self.required(row, column)?;
        if column == Column::Key && key.len() > MAX_KEY_BYTES {
            let what = format!(
                "a key has at most {MAX_KEY_BYTES} bytes, not {}; derive the keys from this column, {}",
                key.len(),
                self.layout.flags_to_derive_from_ids()
            );
            return Err(ImportMistake::blaming(Culprit::LongKey, row.line, what));
        }
        let may_be_rounded = !inexact_digits(key).is_empty() && !self.survey.has_exact_long_key;
        if (may_be_rounded || is_spreadsheet_value(key)) && !self.header.cell(row, column).is_escaped {
            let what = "looks as if a spreadsheet has changed it; load the original with this column as text, \
                        or put an apostrophe before a key that is meant like this";
            return Err(self.cell_mistake(row, column, what));
        }
        if self.source.first_non_utf8_line.is_some() && !key.is_ascii() {
            let what = format!("is in an unknown encoding; {SAVE_AS_UTF8}");
            return Err(self.cell_mistake(row, column, what));
        }
        Ok(key)
    }

    /// Returns the text of an amount or a limit.
    fn number<'a>(&self, row: &'a CsvRow, column: Column) -> Result<&'a str, ImportMistake> {
        let text = self.required(row, column)?;
        let next = self.header.index_of(column).and_then(|index| row.cells.get(index + 1));
        // If the rows differ in length, an extra cell does not reveal that a comma has split a
        // number.
        if let Some(next) = next.filter(|next| may_continue(text, &next.text))
            && self.survey.is_ragged
            && self.header.separator == b','
        {
            let what = format!(
                "may be the start of {text},{}; write it in plain digits, and give all rows as many cells as the header",
                next.text
            );
            return Err(self.cell_mistake(row, column, what));
        }
        Ok(text)
    }

    pub(super) fn unit<'a>(
        &self,
        row: &CsvRow,
        account: &'a Account,
    ) -> Result<AmountUnit<'a>, ImportMistake> {
        let currency = account.currency();
        let decimals = self.layout.decimals_of(currency);
        if decimals.is_none() && !self.layout.decimals.is_empty() {
            let what = format!("--decimals does not cover {currency}; add it, as in --decimals {currency}=2");
            return Err(ImportMistake::at(row.line, what));
        }
        Ok(AmountUnit { currency, decimals })
    }

    fn amount(&self, row: &CsvRow, column: Column, account: &Account) -> Result<Amount, ImportMistake> {
        let amount = self.survey.amounts.parse(self.number(row, column)?, self.unit(row, account)?);
        amount.map_err(|what| self.cell_mistake(row, column, what))
    }

    pub(super) fn limit(&self, row: &CsvRow, account: &Account) -> Result<Limit, ImportMistake> {
        match self.text(row, Column::Limit).trim() {
            "" => Ok(Limit::ZERO),
            text if text.eq_ignore_ascii_case("none") => Ok(Limit::NONE),
            _ => self.amount(row, Column::Limit, account).map(Limit::of),
        }
    }

    /// Returns the request that gives a new account its state, unless that is `open`.
    pub(super) fn change_of_state(
        &self,
        row: &CsvRow,
        account: &Account,
    ) -> Result<Option<Request>, ImportMistake> {
        let text = self.text(row, Column::State).trim();
        let what = || format!("is unknown; write one of {}", joined(State::ALL));
        Ok(match State::from_name(if text.is_empty() { "open" } else { text }) {
            Some(State::Open) => None,
            Some(State::FrozenIn) => Some(Request::freeze(account, Direction::In)),
            Some(State::FrozenOut) => Some(Request::freeze(account, Direction::Out)),
            Some(State::Frozen) => Some(Request::freeze(account, Direction::Both)),
            // Without a key, a second import would be refused.
            Some(State::Closed) => Some(Request::close(account).key("import:closed")),
            None => return Err(self.cell_mistake(row, Column::State, what())),
        })
    }

    pub(super) fn date(&self, row: &CsvRow) -> Result<Option<Date>, ImportMistake> {
        // In a statement, the missing date may be all that distinguishes a total from a payment.
        let is_required = self.layout.is_one_sided() && self.header.has(Column::Date);
        if !is_required && self.text(row, Column::Date).trim().is_empty() {
            return Ok(None);
        }
        let date = self.survey.dates.parse(self.required(row, Column::Date)?);
        date.map(Some).map_err(|what| self.cell_mistake(row, Column::Date, what))
    }

    pub(super) fn transfer(&self, row: &CsvRow) -> Result<NamedTransfer, ImportMistake> {
        if let Some(counter_account) = &self.layout.counter_account {
            return self.one_sided_transfer(row, counter_account);
        }
        let from = self.account(row, Column::From)?;
        let to = self.account(row, Column::To)?;
        Ok(NamedTransfer { amount: self.amount(row, Column::Amount, &from)?, from, to })
    }

    /// The account to which a one-sided row belongs.
    pub(super) fn own_account(&self, row: &CsvRow) -> Result<Account, ImportMistake> {
        match &self.layout.statement_of {
            Some(name) => account_in(name, self.currency(row)?.as_deref())
                .map_err(|what| ImportMistake::at(row.line, format!("in --statement-of, {what}"))),
            None => self.account(row, Column::Account),
        }
    }

    fn one_sided_transfer(
        &self,
        row: &CsvRow,
        counter_account: &str,
    ) -> Result<NamedTransfer, ImportMistake> {
        let account = self.own_account(row)?;
        let other = account_in(counter_account, Some(account.currency()))
            .map_err(|what| ImportMistake::at(row.line, format!("in --counter-account, {what}")))?;
        let change = self.change(row, self.unit(row, &account)?)?;
        let (from, to) = if change < 0 { (account, other) } else { (other, account) };
        Ok(NamedTransfer { from, to, amount: Amount(change.unsigned_abs()) })
    }

    /// The effect of a one-sided row on its account, after its fee: positive for a credit, negative
    /// for a debit.
    pub(super) fn change(&self, row: &CsvRow, unit: AmountUnit) -> Result<i64, ImportMistake> {
        let gross = self.change_before_fee(row, unit)?;
        let fee = self.signed_or_zero(row, Column::Fee, unit)?;
        if fee < 0 && self.survey.has_positive_fee {
            let what = "may or may not be a refund, since other fees have no minus sign; read a column of net amounts instead";
            return Err(self.cell_mistake(row, Column::Fee, what));
        }
        let net = gross.checked_sub(fee.abs());
        net.ok_or_else(|| self.cell_mistake(row, Column::Fee, AmountError::TooLarge))
    }

    fn signed(&self, row: &CsvRow, column: Column, unit: AmountUnit) -> Result<i64, ImportMistake> {
        let amount = self.survey.amounts.parse_signed(self.number(row, column)?, unit);
        amount.map_err(|what| self.cell_mistake(row, column, what))
    }

    fn signed_or_zero(&self, row: &CsvRow, column: Column, unit: AmountUnit) -> Result<i64, ImportMistake> {
        if matches!(self.text(row, column).trim(), "" | "-") { Ok(0) } else { self.signed(row, column, unit) }
    }

    pub(super) fn change_before_fee(&self, row: &CsvRow, unit: AmountUnit) -> Result<i64, ImportMistake> {
        let signed = |column| self.signed(row, column, unit);
        let optional = |column| self.signed_or_zero(row, column, unit);
        let by_direction = |column| match sign_of_direction(self.required(row, Column::Direction)?) {
            Some(..0) => Ok((signed(column)?, 0)),
            Some(_) => Ok((0, signed(column)?)),
            None => Err(self.cell_mistake(row, Column::Direction, "is unknown; write debit or credit")),
        };
        // A single column of debits or of credits determines the direction of the rows whose
        // direction cell is empty.
        let has_direction = !self.text(row, Column::Direction).trim().is_empty();
        let (debit, credit) = match (self.header.has(Column::Debit), self.header.has(Column::Credit)) {
            (true, true) => (optional(Column::Debit)?, optional(Column::Credit)?),
            (true, false) if has_direction => by_direction(Column::Debit)?,
            (true, false) => return Ok(-signed(Column::Debit)?),
            (false, true) if has_direction => by_direction(Column::Credit)?,
            (false, true) => return signed(Column::Credit),
            _ if self.header.has(Column::Direction) => by_direction(Column::Amount)?,
            _ => return signed(Column::Amount),
        };
        let what = if debit != 0 && credit != 0 {
            "the row has both a debit and a credit; give each its own row, or delete the row if it is a total"
        } else if credit < 0 || debit < 0 && self.survey.has_positive_debit {
            "the minus sign may or may not mean a reversal; write the amount without it, as a debit or as a credit"
        } else {
            return Ok(credit - debit.abs());
        };
        Err(ImportMistake::at(row.line, what))
    }
}

/// Whether two adjacent cells may be the parts of one number before and after a comma.
fn may_continue(start: &str, rest: &str) -> bool {
    match rest.split_once('.') {
        Some((thousands, _)) => is_digits(thousands) && thousands.len() == 3 && !start.contains('.'),
        None => is_digits(rest) && rest.len() <= 3,
    }
}

/// Parses an account name, and appends `currency` if the name has none.
pub(super) fn account_in(name: &str, currency: Option<&str>) -> Result<Account, String> {
    let account: Result<Account, Invalid> = match currency {
        Some(currency) if !name.contains('/') || !Account::is_name(name.as_bytes()) => {
            let holder = name.rsplit_once('/').filter(|(_, end)| end.eq_ignore_ascii_case(currency));
            [holder.map_or(name, |(holder, _)| holder), "/", currency].concat().parse()
        }
        _ => name.parse(),
    };
    match (account, currency) {
        (Ok(account), Some(currency)) if account.currency() != currency => Err(format!(
            "{account} is not in the row's currency {currency}; correct one of them, or end the name with /{currency}"
        )),
        (Err(Invalid::NoCurrency(_)), _) => {
            Err(format!("{} has no currency; add --currency, or write it as in alice/EUR", excerpt(name)))
        }
        (account, _) => account.map_err(|invalid| invalid.to_string()),
    }
}
