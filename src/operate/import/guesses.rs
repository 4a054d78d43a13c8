//! Guesses the columns of a CSV file from another program, from its header and its first rows.

use std::cmp::Reverse;
use std::collections::HashSet;

use super::date::{is_date, time_of_day};
use super::ignored::{is_fee_name, is_net_name};
use super::layout::Column::{self, *};
use super::layout::CsvLayout;
use super::survey::sign_of_direction;
use super::table::{CsvHeader, normalized};
use crate::operate::csv::{CsvRow, is_digits};

/// Returns the other names of a column, separated by spaces and best first. They are in lower case,
/// without white space or punctuation, and a `*` matches any ending.
fn synonyms(column: Column) -> &'static str {
    match column {
        Key => "transactionid txid txnid tranid transid transferid paymentid fitid uuid",
        From => {
            "fromacc* fromaddress fromid senderacc* sender senderid payer* sourceacc* source src nameorig origacc* origin debitaccount sendername"
        }
        To => {
            "toacc* toaddress toid receiveracc* receiver receiverid recipient* payee* targetacc* target dst namedest dest* bene* creditaccount receivername"
        }
        Amount => {
            "amount* transactionamount* txamount netamount amt baseamt value sum total betrag* umsatz montant* importe bedrag*"
        }
        Account => "accountid accountn* kontonummer auftragskonto konto customerid userid clientid",
        Currency => "currencycode paymentcurrency ccy währung waehrung devise monn* moneda",
        Date => {
            "valuedate wertstellung valuta* transactiondate bookingdate post* date* timestamp created* buchungstag datum fecha* *"
        }
        Memo => {
            "description desc* narrat* details transactiondetails verwendungszweck buchungstext libellé concepto paymentreference merchant* reason note*"
        }
        Debit => "debitam* debits withdrawal* paidout moneyout outflow soll débit",
        Credit => "creditam* credits deposit* paidin moneyin inflow haben crédit",
        Direction => "*",
        Limit => "creditlimit overdraft*",
        Ref | RequestKey | Metadata | Fingerprint | Leg | State | Fee | Balance => "",
    }
}

/// Shorter numbers may just count the rows of each file.
const MIN_ID_DIGITS: usize = 7;

/// The columns that distinguish equal payments in a file without dates.
const TIMES: [&str; 4] = ["step", "time", "timestamp", "date"];
/// Parts of the names of times that may differ between two downloads of the same payment. A key
/// derived from such a time would book the payment twice.
const UNSTABLE_TIMES: [&str; 7] = ["update", "modif", "changed", "export", "download", "generated", "report"];

/// A row that may be the header, and the rows below it.
pub(super) struct HeaderCandidate<'a> {
    pub layout: &'a CsvLayout,
    pub header: CsvHeader,
    /// The cells of the row, normalized like the [`synonyms`].
    pub names: Vec<String>,
    below: &'a [CsvRow],
}

impl<'a> HeaderCandidate<'a> {
    /// Returns `None` if the first of `rows` cannot be the header.
    pub(super) fn new(rows: &'a [CsvRow], separator: u8, layout: &'a CsvLayout) -> Option<Self> {
        let names = rows[0].cells.iter().map(|cell| normalized(&cell.text));
        let names = names.map(|name| name.replace(|c: char| !c.is_alphanumeric(), "")).collect();
        let header = CsvHeader::of(&rows[0], separator, layout);
        let candidate = HeaderCandidate { layout, header, names, below: &rows[1..] };
        let main = if layout.lists_accounts { Account } else { Amount };
        let has_main = candidate.has(main) || candidate.has(Debit);
        (has_main && !candidate.names.iter().any(|name| is_digits(name))).then_some(candidate)
    }

    /// The non-empty cells of the column at `index`.
    fn cells(&self, index: usize) -> impl Iterator<Item = &'a str> {
        let cells = self.below.iter().filter_map(move |row| row.cells.get(index));
        cells.map(|cell| cell.text.trim()).filter(|text| !text.is_empty())
    }

    pub(super) fn cells_of(&self, columns: &[Column]) -> Vec<&'a str> {
        columns.iter().filter_map(|column| self.find(*column)).flat_map(|index| self.cells(index)).collect()
    }

    pub(super) fn has(&self, column: Column) -> bool {
        self.find(column).is_some()
    }

    /// Returns the index that `column` has, or probably has, in the file.
    pub(super) fn find(&self, column: Column) -> Option<usize> {
        let named = |is_name: fn(&str) -> bool| {
            self.header.ignored().find(|at| is_name(self.header.name(*at)) && self.fits(Amount, *at))
        };
        let by_synonym = || self.with_name_of(column).find(|index| self.fits(column, *index));
        match (column, &self.header.indexes_of("account")[..]) {
            _ if self.layout.name_of(column).is_some() => self.header.index_of(column),
            // The amounts after fees are those that have moved.
            (Amount, _) if let Some(net) = named(is_fee_name).and(named(is_net_name)) => Some(net),
            (Fee, _) => named(is_fee_name),
            // Some banks leave the memo to the customer, and describe the payment elsewhere.
            (Memo, _) if let Some(memo) = self.header.index_of(Memo) => {
                let is_fuller = |other: &usize| self.cells(*other).count() > self.cells(memo).count();
                by_synonym().filter(is_fuller).or(Some(memo))
            }
            _ if self.header.has(column) => self.header.index_of(column),
            (From, [index, _]) | (To, [_, index]) => Some(*index),
            // In a statement, such a column may name the other party.
            (Account, _) if !self.layout.lists_accounts => None,
            (Key, _) => by_synonym().or_else(|| self.index_of_ids()),
            _ => by_synonym(),
        }
    }

    /// Returns the indexes of the unread columns whose names may mean `column`, best first.
    fn with_name_of(&self, column: Column) -> impl Iterator<Item = usize> {
        std::iter::once(column.name()).chain(synonyms(column).split_whitespace()).flat_map(move |pattern| {
            self.header.ignored().filter(move |index| match pattern.strip_suffix('*') {
                Some(start) => self.names[*index].starts_with(start),
                None => self.names[*index] == pattern,
            })
        })
    }

    /// Returns a column of unique ids. Unless its name says so, it needs three ids of one length,
    /// and no sign that they name a party.
    fn index_of_ids(&self) -> Option<usize> {
        let is_id = |text: &str| {
            let is_iban =
                text.len() >= 15 && matches!(text.as_bytes(), [b'A'..=b'Z', b'A'..=b'Z', b'0'..=b'9', ..]);
            text.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
                && (text.contains(char::is_alphabetic) || text.len() >= MIN_ID_DIGITS)
                && !(is_date(text) || is_iban)
        };
        let is_named = |at: &usize| self.names[*at] == "id" || self.names[*at].ends_with("transactionid");
        let is_uniform = |at: &usize| {
            let mut others = [Account, From, To, Memo, Amount, Debit, Credit, Balance].into_iter();
            let ids: Vec<&str> = self.cells(*at).filter(|text| text.contains(char::is_numeric)).collect();
            ids.len() >= 3
                && ids.iter().all(|text| text.len() == ids[0].len())
                && !others.any(|other| self.with_name_of(other).any(|taken| taken == *at))
        };
        let unique = || self.header.ignored().filter(|at| self.fits(Key, *at) && self.cells(*at).all(is_id));
        unique().find(is_named).or_else(|| unique().find(is_uniform))
    }

    /// Returns the columns that a derived key needs to tell equal payments apart by their time.
    pub(super) fn indexes_of_times(&self) -> Vec<usize> {
        let date = self.find(Date);
        let instead_of_date =
            self.names.iter().position(|name| date.is_none() && TIMES.contains(&name.as_str()));
        let is_stable = |index: &usize| {
            date == Some(*index) || !UNSTABLE_TIMES.iter().any(|part| self.names[*index].contains(part))
        };
        let times = (0..self.names.len()).filter(is_stable).filter(|index| self.time_digits(*index) > 0);
        // A column with gaps ranks lower, because a later file may have filled them.
        let most_exact = times.max_by_key(|index| {
            (self.cells(*index).count(), self.time_digits(*index), date == Some(*index), Reverse(*index))
        });
        let mut indexes: Vec<usize> = instead_of_date.into_iter().chain(most_exact).collect();
        indexes.dedup();
        indexes
    }

    /// Returns the precision of a column of times as the number of digits after the hour: 2 for
    /// minutes, 4 for seconds, and so on. It is 0 for other columns, and if all times are midnight.
    fn time_digits(&self, index: usize) -> usize {
        let name = &self.names[index];
        let may_be_numeric = name.contains("time") || name.starts_with("created");
        let mut most = 0;
        for text in self.cells(index) {
            let digits = match time_of_day(text) {
                Some(clock) if !clock.contains(|c| matches!(c, '1'..='9')) => 0,
                Some(clock) => {
                    clock.bytes().skip_while(u8::is_ascii_digit).filter(u8::is_ascii_digit).count()
                }
                // Concatenated files repeat their header.
                None if is_date(text) || normalized(text) == self.header.name(index) => 0,
                None if may_be_numeric && is_digits(text) => match text.len() {
                    // Unix time has ten digits up to the second. Shorter numbers are like `140559`.
                    length @ 10.. => length - 6,
                    length => length.saturating_sub(2),
                },
                None => return 0,
            };
            most = most.max(digits);
        }
        most
    }

    /// Whether the cells at `index` look like those of `column`.
    fn fits(&self, column: Column, index: usize) -> bool {
        let mut seen = HashSet::new();
        let mut cells = self.cells(index).peekable();
        match (column, cells.peek().copied()) {
            (Debit | Credit | Amount, first) => first.is_none_or(|text| !text.contains(char::is_lowercase)),
            (_, None) => false,
            (Key, _) => cells.all(|text| seen.insert(text)),
            (Date, Some(first)) => is_date(first),
            // A column of card types also contains "debit" and "credit".
            (Direction, _) => {
                !self.names[index].contains("card") && cells.all(|text| sign_of_direction(text).is_some())
            }
            (Account | From | To, _) => cells.count() * 2 > self.cells(0).count(),
            _ => true,
        }
    }
}
