//! Finds the rows that were booked after later rows of the same account (O5). Had they been booked
//! in file order, the bank might have refused them.

use std::collections::HashMap;

use super::mistake::{ImportMistake, Mistakes};
use super::plan::ImportStep;
use crate::client::turns::changed_accounts;
use crate::client::{Error, Executed};
use crate::ledger::{Account, Stamp};
use crate::terminal::print::layout::count;

/// The rows of one account that this import has booked, and that no warning mentions yet.
struct NewRows {
    first_stamp: Stamp,
    first_line: usize,
    last_line: usize,
    count: u64,
}

/// Detects newly booked rows that come, in the file, before rows that an earlier import has booked.
/// The client library detects the requests that are late within a single call.
#[derive(Default)]
pub(super) struct OutOfOrder {
    new_rows: HashMap<Account, NewRows>,
    found: Mistakes,
}

impl OutOfOrder {
    pub(super) fn add(&mut self, steps: &[ImportStep], results: &[Result<Executed, Error>]) {
        for (step, result) in steps.iter().zip(results) {
            let Ok(executed) = result else { continue };
            for account in changed_accounts(&step.request) {
                if executed.is_repeated {
                    self.add_repeated(account, step.line, executed.stamp);
                } else if !executed.is_late {
                    self.add_new(account, step.line, executed.stamp);
                }
            }
        }
    }

    fn add_new(&mut self, account: &Account, line: usize, stamp: Stamp) {
        if let Some(rows) = self.new_rows.get_mut(account) {
            rows.count += u64::from(rows.last_line != line);
            rows.last_line = line;
        } else {
            let rows = NewRows { first_stamp: stamp, first_line: line, last_line: line, count: 1 };
            self.new_rows.insert(account.clone(), rows);
        }
    }

    fn add_repeated(&mut self, account: &Account, line: usize, stamp: Stamp) {
        let Some(rows) = self.new_rows.get(account).filter(|rows| stamp < rows.first_stamp) else { return };
        let which = match rows.count - 1 {
            0 => "this row was".into(),
            more => format!("this row and {} up to line {} were", count(more, "other"), rows.last_line),
        };
        let what = format!("{which} booked on {account} after line {line}, which the bank had already");
        self.found.add(ImportMistake::at(rows.first_line, what));
        self.new_rows.remove(account);
    }

    pub(super) fn warning(self) -> Option<String> {
        let advice =
            "such a row was checked against today's balances; in file order, the bank might have refused it";
        self.found.with_advice(Some(advice.into())).into_result().err().map(|found| found.to_string())
    }
}
