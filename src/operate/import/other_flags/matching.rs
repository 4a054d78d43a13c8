//! Decides whether some flags could have made an earlier payment from a row. The row's cells must
//! explain its date, its memo, its accounts, its amount and its key.

use std::collections::{HashMap, HashSet};

use smol_str::{SmolStr, format_smolstr};

use super::booked::{Booked, Effect, KeyUse, Reading};
use crate::ledger::{Account, Amount, Date, NamedTransfer, Request, Stamp};
use crate::operate::csv::CsvRow;
use crate::operate::import::date::DateParser;
use crate::operate::import::keys::{self, stable_letters};
use crate::operate::import::layout::Column;
use crate::operate::import::reading::{RowParser, account_in};

/// The number of other accounts that are tried as the earlier `--counter-account` of one account.
const MAX_COUNTER_ACCOUNTS: usize = 16;
/// The numbers of cells whose pairs are tried: as an amount and its fee, and as the columns of
/// `--derive-keys`.
const MAX_PAIRED_AMOUNTS: usize = 8;
const MAX_PAIRED_CELLS: usize = 32;
/// The factors by which `--decimals` and `--decimal-mark` commonly change an amount.
const SCALES: [u64; 3] = [10, 100, 1000];

/// The payments that are in effect, and the derived keys that are cancelled.
#[derive(Default)]
pub(super) struct EarlierImports {
    /// The stamp that reverses each payment, by its reading and the [stem](keys::stem) of its key.
    stamps: HashMap<Reading, HashMap<SmolStr, Vec<Stamp>>>,
    /// The parts of the readings. They rule out most ways to read a row before those are combined.
    dates: HashSet<Option<Date>>,
    memos: HashSet<Vec<u8>>,
    amounts: HashSet<Amount>,
    counter_accounts: HashMap<Account, Vec<Account>>,
    cancelled: HashSet<SmolStr>,
}

impl EarlierImports {
    pub(super) fn of(booked: Booked) -> EarlierImports {
        let mut earlier = EarlierImports::default();
        for ((_, key), key_use) in booked.0 {
            match key_use {
                KeyUse::Paid(reading, Effect { latest, is_reversed: false }) => {
                    earlier.add(reading, &key, latest)
                }
                KeyUse::Cancelled if keys::stem(&key) != key => _ = earlier.cancelled.insert(key),
                _ => {}
            }
        }
        earlier
    }

    fn add(&mut self, reading: Reading, key: &str, stamp: Stamp) {
        let NamedTransfer { from, to, amount } = &reading.transfer;
        for (account, other) in [(from, to), (to, from)] {
            let others = self.counter_accounts.entry(account.clone()).or_default();
            if others.len() < MAX_COUNTER_ACCOUNTS && !others.contains(other) {
                others.push(other.clone());
            }
        }

        self.dates.insert(reading.date);
        self.memos.insert(reading.memo.clone());
        self.amounts.insert(*amount);
        self.stamps.entry(reading).or_default().entry(keys::stem(key).into()).or_default().push(stamp);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.stamps.is_empty() && self.cancelled.is_empty()
    }

    /// Whether the row of `request` was cancelled when it had another amount or direction. A
    /// cancellation stores only its key, so trying other dates and memos too would take too long.
    pub(super) fn has_cancelled(&self, parser: &RowParser, row: &CsvRow, request: &Request) -> bool {
        if self.cancelled.is_empty() {
            return false;
        }
        let key = request.key.as_deref().unwrap_or_default();
        let number = &key[keys::stem(key).len()..];
        let NamedTransfer { from, to, amount } = &request.transfers[0];
        let memo: Vec<u8> = stable_letters(&request.memo).collect();
        let cells: Vec<&str> = parser.header.key_cells(row).collect();

        let amounts = amounts_in(parser, row, from, *amount).unwrap_or_default();
        amounts.into_iter().flat_map(|amount| both_ways(from, to, amount)).any(|transfer| {
            let stem = keys::derived_stem(&transfer, request.date, &memo, &cells);
            self.cancelled.contains(&format_smolstr!("{stem}{number}"))
        })
    }

    /// Removes a payment that matches the row. Returns its transfer and the stamp that reverses it.
    pub(super) fn take_match(&mut self, parser: &RowParser, row: &CsvRow) -> Option<(NamedTransfer, Stamp)> {
        let mut dates = dates_in(parser, row);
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
                    return Some((reading.transfer, stamp));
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
        let mut amounts = amounts_in(parser, row, &present.from, present.amount)?;
        amounts.retain(|amount| self.amounts.contains(amount));

        let mut transfers = Vec::new();
        for (one, other) in self.parties_in(parser, row, present)? {
            transfers.extend(amounts.iter().flat_map(|amount| both_ways(&one, &other, *amount)));
        }
        Some(transfers)
    }

    /// Returns the pairs of accounts that a row may have been booked between.
    fn parties_in(
        &self,
        parser: &RowParser,
        row: &CsvRow,
        present: &NamedTransfer,
    ) -> Option<Vec<(Account, Account)>> {
        let mut pairs = vec![(present.from.clone(), present.to.clone())];
        if parser.layout.is_one_sided() {
            let own = parser.own_account(row).ok()?;
            pairs.extend(self.counter_accounts.get(&own)?.iter().map(|other| (own.clone(), other.clone())));
            return Some(pairs);
        }

        let named = texts(row).filter_map(|text| account_in(text, Some(present.from.currency())).ok());
        for other in named.filter(|account| self.counter_accounts.contains_key(account)) {
            if other != present.from && other != present.to {
                pairs.extend([&present.from, &present.to].map(|one| (one.clone(), other.clone())));
            }
        }
        Some(pairs)
    }
}

fn both_ways(one: &Account, other: &Account, amount: Amount) -> [NamedTransfer; 2] {
    [NamedTransfer::new(one, other, amount), NamedTransfer::new(other, one, amount)]
}

fn texts(row: &CsvRow) -> impl Iterator<Item = &str> + Clone {
    row.cells.iter().map(|cell| cell.text.as_str())
}

/// Returns the days that the cells may mean, and `None` for flags that read no date.
fn dates_in(parser: &RowParser, row: &CsvRow) -> HashSet<Option<Date>> {
    let mut dates = HashSet::from([None]);
    for order in parser.survey.dates.possible_orders() {
        let ordered = DateParser::new(Some(order));
        dates.extend(texts(row).map(|text| ordered.parse(text).ok()));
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
    let header = &parser.header;
    let mut stems: Vec<SmolStr> = header.key_cells(row).map(SmolStr::new).collect();
    stems.extend([Column::Key, Column::Memo].map(|column| parser.text(row, column).into()));
    // A refund often has a cell with the id of its charge.
    if !is_opposite {
        let others = header.ignored().chain(header.index_of(Column::Ref));
        stems.extend(others.filter_map(|index| row.cells.get(index)).map(|cell| SmolStr::new(&cell.text)));
    }

    let mut derive = |cells: &[&str]| {
        let Reading { date, memo, transfer } = reading;
        stems.push(keys::derived_stem(transfer, *date, memo, cells));
    };
    derive(&[]);
    derive(&Vec::from_iter(header.key_cells(row)));
    for text in texts(row) {
        derive(&[text]);
    }
    let paired = texts(row).take(MAX_PAIRED_CELLS);
    for first in paired.clone() {
        for second in paired.clone() {
            derive(&[first, second]);
        }
    }
    stems
}
