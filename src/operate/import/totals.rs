//! The sums of the money that a file books, which a user can compare with the paper.

use std::collections::BTreeMap;
use std::io;

use super::balances::shown;
use super::layout::CsvLayout;
use super::mistake::MAX_LISTED;
use super::plan::ImportPlan;
use super::reading::account_in;
use crate::base::print::layout::count;
use crate::ledger::{Account, NamedTransfer};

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

    pub(super) fn describe(self, decimals: Option<usize>) -> String {
        let sums = [self.inflow, self.outflow, self.inflow - self.outflow];
        let [inflow, outflow, net] = sums.map(|sum| shown(sum, decimals));
        format!("in {inflow}, out {outflow}, net {net}")
    }
}

/// Returns a line with the totals of each account of a plan, except for the counter-account.
pub(super) fn of_accounts(plan: &ImportPlan, layout: &CsvLayout) -> io::Result<Vec<String>> {
    let mut totals: BTreeMap<Account, Turnover> = BTreeMap::new();
    let mut steps = plan.steps()?;
    while let Some(step) = steps.read()? {
        for NamedTransfer { from, to, amount } in step.request.transfers {
            totals.entry(from).or_default().add(-i128::from(amount.0));
            totals.entry(to).or_default().add(amount.0.into());
        }
    }
    if let Some(other) = &layout.counter_account {
        totals.retain(|account, _| account_in(other, Some(account.currency())).as_ref() != Ok(account));
    }
    let lines = totals.iter().take(MAX_LISTED).map(|(account, turnover)| {
        format!("{account}: {}", turnover.describe(layout.decimals_of(account.currency())))
    });
    let others = totals.len().saturating_sub(MAX_LISTED) as u64;
    Ok(lines.chain((others > 0).then(|| format!("and {}", count(others, "more account")))).collect())
}
