//! The money in and out of each account, which a user can compare with the original statement.
//!
//! Rows that the bank already has are summed separately.

use std::collections::BTreeMap;
use std::io;

use super::balances::shown;
use super::layout::CsvLayout;
use super::mistake::MAX_LISTED;
use super::plan::{ImportStep, StepReader};
use super::reading::account_in;
use crate::client::{Error, Executed};
use crate::ledger::{Account, NamedTransfer, Request};
use crate::terminal::print::layout::count;

/// The money that arrives and the money that leaves, in minor units.
#[derive(Clone, Copy, Default)]
pub(super) struct Turnover {
    pub inflow: i128,
    pub outflow: i128,
}

impl Turnover {
    pub(super) fn add(&mut self, change: i128) {
        self.inflow += change.max(0);
        self.outflow -= change.min(0);
    }

    fn describe(self, decimals: Option<usize>) -> String {
        let sums = [self.inflow, self.outflow, self.inflow - self.outflow];
        let [inflow, outflow, net] = sums.map(|sum| shown(sum, decimals));
        format!("in {inflow}, out {outflow}, net {net}")
    }
}

#[derive(Default)]
struct AccountTotals {
    booked: Turnover,
    skipped: Option<Turnover>,
}

#[derive(Default)]
pub(super) struct ImportTotals {
    accounts: BTreeMap<Account, AccountTotals>,
}

impl ImportTotals {
    /// Returns the totals of some steps, as booked or as skipped money.
    pub(super) fn of(steps: io::Result<StepReader>, is_skipped: bool) -> io::Result<ImportTotals> {
        let mut totals = ImportTotals::default();
        let mut steps = steps?;
        while let Some(step) = steps.read()? {
            totals.add_request(&step.request, is_skipped);
        }
        Ok(totals)
    }

    /// Adds the steps that the bank has booked or already had.
    pub(super) fn add(&mut self, steps: &[ImportStep], results: &[Result<Executed, Error>]) {
        for (step, result) in steps.iter().zip(results) {
            if let Ok(executed) = result {
                self.add_request(&step.request, executed.is_repeated);
            }
        }
    }

    fn add_request(&mut self, request: &Request, is_skipped: bool) {
        for NamedTransfer { from, to, amount } in request.transfers() {
            let amount = i128::from(amount.0);
            for (account, change) in [(from, -amount), (to, amount)] {
                let totals = self.accounts.entry(account.clone()).or_default();
                let turnover =
                    if is_skipped { totals.skipped.get_or_insert_default() } else { &mut totals.booked };
                turnover.add(change);
            }
        }
    }

    /// Describes each account except the counter-account. `label` introduces the booked money.
    pub(super) fn lines(mut self, label: &str, layout: &CsvLayout) -> Vec<String> {
        if let Some(other) = &layout.counter_account {
            self.accounts
                .retain(|account, _| account_in(other, Some(account.currency())).as_ref() != Ok(account));
        }
        let mut lines = Vec::new();
        for (account, totals) in self.accounts.iter().take(MAX_LISTED) {
            let decimals = layout.decimals_of(account.currency());
            lines.push(format!("{label} {account}: {}", totals.booked.describe(decimals)));
            if let Some(skipped) = totals.skipped {
                lines.push(format!("skipped as duplicates on {account}: {}", skipped.describe(decimals)));
            }
        }
        if let unlisted @ 1.. = self.accounts.len().saturating_sub(MAX_LISTED) {
            lines.push(format!("and {}", count(unlisted as u64, "more account")));
        }
        lines
    }
}
