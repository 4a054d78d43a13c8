//! Without ids, an overlap must add up (L14).
//!
//! A row that another download has reworded, or that other flags read, has neither the fingerprint
//! nor the key of its entry. It then seems new, while its entry matches no row. So a day must not
//! have both, unless running balances or the user settle that. Where a row or an entry has no date,
//! the amount takes the place of the day. So it does for an entry of a day that the file covers
//! without a new row, because the download may have changed the row's date.

use std::collections::{BTreeSet, VecDeque};

use foldhash::{HashMap, HashSet};
use smol_str::SmolStr;

use super::check::Comparison;
use super::{Fate, Record, describe, in_statement, is_imported};
use crate::client::Error;
use crate::ledger::{Account, Amount, Date, Entry, NamedTransfer};
use crate::operate::import::ImportArgs;
use crate::operate::import::keys::{is_derived, original_key};
use crate::operate::import::mistake::{ImportMistake, MAX_LISTED};
use crate::operate::import::plan::ImportPlan;

const ADVICE: &str = "this run has sent nothing, because it may be paying these rows a second time\n\
                      if they are further payments, add --allow-similar-rows\n\
                      if they are those entries, add --skip-similar-rows, which skips a row for each entry of the \
                      same accounts and amount; where these differ, use the earlier flags, or undo the earlier file";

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

/// The value by which entries are matched with rows: the date, or the amount if one has no date.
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
        let ImportArgs { allows_similar_rows: allows, skips_similar_rows: skips, .. } = *self.args;
        let last = plan.last_balances.get(account);
        let shortfall = last.and_then(|last| Some(last - self.bank.account(account).ok()?.balance));
        let sum = |rows: &[NewRow]| rows.iter().map(|row| row.change(account)).sum::<i128>();

        // If two files meet within a day, its second coffee has the key of the first. Running
        // balances show which it is. Entries without fingerprints show it if they span days.
        let alike = || new.iter().filter(|row| row.lookalike.is_some());
        let money: i128 = alike().map(|row| row.change(account)).sum();
        let is_settled = skips || money != 0 && shortfall == Some(sum(new) - money);
        let spans_days = HashSet::from_iter(alike().map(|row| row.date)).len() > 1;
        new.retain(|row| {
            let own = row.lookalike.as_ref().filter(|one| is_settled || spans_days && one.print().is_none());
            own.map(|record| self.accept(row.line, record)).is_none()
        });
        if new.is_empty() || allows && !skips {
            return Ok(());
        }

        let days = HashSet::from_iter(new.iter().map(|row| row.date));
        let first_day = days.iter().min().copied().flatten().filter(|_| shortfall.is_some());
        let booked_days = self.found.booked_days.into_iter().flat_map(|(first, last)| [first, last]);
        let file_days = BTreeSet::from_iter(days.iter().flatten().copied().chain(booked_days));
        let is_covered = |day| file_days.first() < Some(&day) && Some(&day) < file_days.last();
        let slot_of = |entry: &Entry| match entry.date {
            Some(day) if days.contains(&entry.date) => Some(Slot::Day(day)),
            Some(day) if !days.contains(&None) && !is_covered(day) => None,
            _ => Some(Slot::Amount(entry.transfers[0].amount)),
        };
        let is_later = |entry: &Entry| first_day.is_some() && entry.date > first_day;
        let records = self.unmatched(plan, account, new, |one| slot_of(one).is_some() || is_later(one))?;

        // The rows are new if they go on from the bank's balance, and that has only just arisen:
        // the bank has nothing of a later day, and no run of these entries adds up to nothing.
        let mut balances = HashSet::from_iter([0]);
        let add = |sum, Record { entry, .. }: &Record| {
            Some(sum + entry.change?).filter(|sum| !is_later(entry) && balances.insert(*sum))
        };
        if first_day.is_some() && shortfall == Some(sum(new)) && records.iter().try_fold(0, add).is_some() {
            return Ok(());
        }

        let mut unmatched: HashMap<Option<Slot>, VecDeque<Record>> = HashMap::default();
        for record in records {
            unmatched.entry(slot_of(&record.entry)).or_default().push_back(record);
        }
        new.retain(|row| {
            let equal = row.slots().filter(|_| skips).find_map(|slot| {
                let records = unmatched.get_mut(&Some(slot))?;
                records.remove(records.iter().position(|one| one.entry.transfers[0] == row.transfer)?)
            });
            equal.map(|record| self.accept(row.line, &record)).is_none()
        });

        let entries_like = |row: &NewRow| row.slots().filter_map(|slot| unmatched.get(&Some(slot))).flatten();
        let doubted = Vec::from_iter(new.iter().filter(|row| !allows && entries_like(row).next().is_some()));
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

    /// Returns the `wanted` payments of an account that match no row, although an import may have
    /// made them from one of the `new` rows.
    fn unmatched(
        &self,
        plan: &ImportPlan,
        account: &Account,
        new: &[NewRow],
        wanted: impl Fn(&Entry) -> bool,
    ) -> Result<Vec<Record>, Error> {
        let parties = HashSet::from_iter(new.iter().flat_map(|row| [&row.transfer.from, &row.transfer.to]));
        let ids =
            HashSet::from_iter(new.iter().map(|row| plan.ids.get(&row.line).map_or(&*row.key, |id| &id.1)));

        let mut records = in_statement(self.bank, account, |entry| {
            // Without a fingerprint, only its accounts and its date or id suggest an import.
            let is_party = |one: &Account| one.is_world() || parties.contains(one);
            let has_parties = entry.transfers.iter().all(|one| is_party(&one.from) && is_party(&one.to));
            let has_id = ids.contains(original_key(&entry.key));
            let may_be_imported = is_imported(entry) || has_parties && (entry.date.is_some() || has_id);
            let has_other_id = !plan.derives_keys && !is_derived(&entry.key) && !has_id;
            wanted(entry) && may_be_imported && !has_other_id && !self.found.matched.contains(&entry.stamp)
        })?;
        records.retain(|record| record.fate != Fate::Undone);
        Ok(records)
    }
}
