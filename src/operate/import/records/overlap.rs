//! Without ids, an overlap must add up (L14).
//!
//! A row that another download has reworded, or that other flags read, has neither the fingerprint
//! nor the key of its entry. It then seems new, while its entry matches no row. So a day must not
//! have both, unless running balances or the user settle that. Where a row or an entry has no date,
//! the amount takes the place of the day.

use foldhash::{HashMap, HashSet};
use smol_str::SmolStr;

use super::check::Comparison;
use super::{Fate, Record, describe, in_statement, is_imported};
use crate::client::Error;
use crate::ledger::{Account, Amount, Date, Entry, NamedTransfer};
use crate::operate::import::keys::{is_derived, original_key};
use crate::operate::import::mistake::{ImportMistake, MAX_LISTED};
use crate::operate::import::plan::ImportPlan;

const ADVICE: &str = "this run has sent nothing, because it may be paying these rows a second time\n\
                      if they are further payments, add --allow-similar-rows\n\
                      if they are those entries, add --skip-similar-rows, which skips a row for each entry of the \
                      same accounts and amount; where these differ, use the earlier flags, or delete the row";

/// A step whose fingerprint the bank does not have.
pub(super) struct NewRow {
    pub line: usize,
    pub key: SmolStr,
    pub date: Option<Date>,
    pub transfer: NamedTransfer,
    /// The payment that has its derived key, if the two may still differ, as in their times.
    pub lookalike: Option<Box<Record>>,
}

impl NewRow {
    fn change(&self, account: &Account) -> i128 {
        i128::from(self.transfer.amount.0) * if self.transfer.to == *account { 1 } else { -1 }
    }

    fn slots(&self) -> impl Iterator<Item = Slot> + use<> {
        self.date.map(Slot::Day).into_iter().chain([Slot::Amount(self.transfer.amount)])
    }
}

/// What an entry shares with the rows that it may be.
#[derive(PartialEq, Eq, Hash)]
enum Slot {
    Day(Date),
    Amount(Amount),
}

impl Comparison<'_> {
    /// Takes the rows that the bank has out of `new`, and adds a doubt for each day of the account
    /// that does not add up.
    pub(super) fn check_overlap(
        &mut self,
        plan: &ImportPlan,
        account: &Account,
        new: &mut Vec<NewRow>,
    ) -> Result<(), Error> {
        // The amount by which the bank's balance falls short of the file's last one.
        let shortfall = match plan.last_balances.get(account).map(|last| (last, self.bank.account(account))) {
            Some((last, Ok(info))) => Some(last - info.balance),
            _ => None,
        };
        let adds_up = |rows: &mut dyn Iterator<Item = &NewRow>| {
            Some(rows.map(|row| row.change(account)).sum()) == shortfall
        };

        let is_settled =
            self.args.skips_similar_rows || adds_up(&mut new.iter().filter(|row| row.lookalike.is_none()));
        new.retain(|row| {
            let own = row.lookalike.as_ref().filter(|record| is_settled || self.shares_two_days(record));
            own.map(|record| self.accept(row.line, record)).is_none()
        });
        if new.is_empty() || self.args.allows_similar_rows && !self.args.skips_similar_rows {
            return Ok(());
        }

        let mut unmatched = self.unmatched_entries(plan, account, new)?;
        if self.args.skips_similar_rows {
            new.retain(|row| {
                let equal = row.slots().find_map(|slot| {
                    let records = unmatched.get_mut(&slot)?;
                    let index =
                        records.iter().position(|one| one.entry.transfers == [row.transfer.clone()])?;
                    Some(records.swap_remove(index))
                });
                equal.map(|record| self.accept(row.line, &record)).is_none()
            });
        }
        let entries_like = |row: &NewRow| row.slots().filter_map(|slot| unmatched.get(&slot)).flatten();
        let doubted = Vec::from_iter(new.iter().filter(|row| entries_like(row).next().is_some()));

        // The balances prove that the file begins after those entries, unless it begins with rows
        // that add up to nothing. Its beginning may be at the top or at the bottom.
        let first_day = self.found.days.keys().next();
        let add = |sum, row: &&NewRow| Some(sum + row.change(account)).filter(|sum| *sum != 0);
        let is_proven = doubted.iter().all(|row| row.date.is_some() && row.date.as_ref() == first_day)
            && doubted.iter().try_fold(0, add).and(doubted.iter().try_rfold(0, add)).is_some()
            && adds_up(&mut new.iter());
        if is_proven || self.args.allows_similar_rows {
            return Ok(());
        }

        for rows in doubted.chunk_by(|one, other| one.slots().next() == other.slots().next()) {
            let day = rows[0].date.map(|date| format!(" on {date}")).unwrap_or_default();
            let mut what = format!(
                "the file has new rows{day}, but lacks entries that an import has booked on {account}"
            );
            for NewRow { line, transfer: NamedTransfer { from, to, amount }, .. } in
                rows.iter().take(MAX_LISTED)
            {
                what += &format!("\n  new: line {line}, {amount} minor units from {from} to {to}");
            }
            for one in entries_like(rows[0]).take(MAX_LISTED) {
                what += &format!("\n  in no row: {}", describe(&one.entry));
            }
            self.doubt(ImportMistake::at(rows[0].line, what), ADVICE);
        }
        Ok(())
    }

    /// Whether the file shares the day of a lookalike with the bank, and also its own next or
    /// previous day. Otherwise the day may be split between two files, whose coffees have one key.
    fn shares_two_days(&self, lookalike: &Record) -> bool {
        // Unlike statements, lists of transfers need not have all payments of their days.
        let has_whole_days = self.args.layout.is_one_sided() || lookalike.print().is_none();
        let Some(day) = lookalike.entry.date.filter(|_| has_whole_days) else { return false };
        let days = &self.found.days;
        let neighbours = [days.range(..day).next_back(), days.range(day..).nth(1)];
        neighbours.into_iter().flatten().any(|(_, is_shared)| *is_shared)
    }

    /// Returns the payments of an account that match no row, although an import may have made them
    /// from one of the `new` rows.
    fn unmatched_entries(
        &self,
        plan: &ImportPlan,
        account: &Account,
        new: &[NewRow],
    ) -> Result<HashMap<Slot, Vec<Record>>, Error> {
        let days = HashSet::from_iter(new.iter().map(|row| row.date));
        let parties = HashSet::from_iter(new.iter().flat_map(|row| [&row.transfer.from, &row.transfer.to]));
        let id_of = |row: &NewRow| plan.ids.binary_search_by_key(&row.line, |(line, _)| *line).ok();
        let ids = HashSet::from_iter(
            new.iter().map(|row| id_of(row).map_or(&row.key, |at| &plan.ids[at].1.1).as_str()),
        );

        let records = in_statement(self.bank, account, |entry: &Entry| {
            let is_near = days.contains(&entry.date) || entry.date.is_none() || days.contains(&None);
            // Without a fingerprint, only its accounts and its date or id suggest an import.
            let is_party = |one: &Account| one.is_world() || parties.contains(one);
            let has_parties = entry.transfers.iter().all(|one| is_party(&one.from) && is_party(&one.to));
            let has_id = ids.contains(original_key(&entry.key));
            let may_be_imported = is_imported(entry) || has_parties && (entry.date.is_some() || has_id);
            let has_other_id = !plan.derives_keys && !is_derived(&entry.key) && !has_id;
            is_near && may_be_imported && !has_other_id && !self.found.matched.contains(&entry.stamp)
        })?;

        let mut by_slot: HashMap<Slot, Vec<Record>> = HashMap::default();
        for record in records.into_iter().filter(|record| record.fate != Fate::Undone) {
            let day = record.entry.date.filter(|_| days.contains(&record.entry.date));
            by_slot
                .entry(day.map_or(Slot::Amount(record.entry.transfers[0].amount), Slot::Day))
                .or_default()
                .push(record);
        }
        Ok(by_slot)
    }
}
