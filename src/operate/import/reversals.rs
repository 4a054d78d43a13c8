//! Lets the reversals of a journal name the stamps that their originals get in the importing bank.
//!
//! A reversal whose original is in another file keeps the old stamp, which readers then leave out.
//! Its key rules a second reversal out all the same (L8).

use std::collections::HashMap;

use super::plan::{Plan, Step};
use crate::client::{Error, Executed};
use crate::ledger::{Request, Stamp};

type Results = Vec<Result<Executed, Error>>;

/// The steps that later steps reverse.
pub(super) struct Originals {
    /// The line of each, by its stamp in the file.
    lines: HashMap<Stamp, usize>,
    /// The stamp of each in the bank, by its line. It is the old one until the step is executed.
    stamps: HashMap<usize, Stamp>,
}

impl Originals {
    pub(super) fn of(plan: &Plan) -> Originals {
        let place = |stamp| plan.stamps.binary_search_by_key(stamp, |(stamp, _)| *stamp).ok();
        let lines: HashMap<_, _> =
            plan.reversed.iter().filter_map(place).map(|place| plan.stamps[place]).collect();
        Originals { stamps: lines.iter().map(|(stamp, line)| (*line, *stamp)).collect(), lines }
    }

    fn line_of_original(&self, step: &Step) -> Option<usize> {
        self.lines.get(&step.request.labels.reverses()?).copied()
    }

    fn request(&self, step: &Step) -> Request {
        let mut request = step.request.clone();
        if let Some(line) = self.line_of_original(step) {
            request.labels.set_reverses(Some(self.stamps[&line]));
        }
        request
    }

    /// Passes the steps to `call`, so that no reversal is in the same call as its original. It
    /// stops after a call with an error that ends the import.
    pub(super) fn execute(
        &mut self,
        mut steps: &[Step],
        may_pass: impl Fn(&Error) -> bool,
        mut call: impl FnMut(Vec<Request>) -> Results,
    ) -> Results {
        let mut all = Results::new();
        while let [first, later @ ..] = steps {
            let is_ready = |step: &&Step| self.line_of_original(step).is_none_or(|line| line < first.line);
            let (ready, rest) = steps.split_at(1 + later.iter().take_while(is_ready).count());
            let results = call(ready.iter().map(|step| self.request(step)).collect());
            steps = rest;
            for (step, result) in ready.iter().zip(&results) {
                match result {
                    Ok(executed) => {
                        if let Some(stamp) = self.stamps.get_mut(&step.line) {
                            *stamp = executed.stamp;
                        }
                    }
                    Err(error) if may_pass(error) => {}
                    Err(_) => steps = &[],
                }
            }
            all.extend(results);
        }
        all
    }
}
