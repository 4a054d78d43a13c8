//! Rewrites the reversals of a journal so that they refer to the stamps that their originals get in
//! the importing bank.
//!
//! A reversal whose original is in another file keeps the old stamp, which readers then omit. Its
//! idempotency key still prevents a second reversal (L8).

use std::collections::HashMap;

use super::plan::{ImportPlan, ImportStep};
use crate::client::{Error, Executed};
use crate::ledger::{Request, Stamp};

type StepResults = Vec<Result<Executed, Error>>;

/// The steps that later steps reverse.
pub(super) struct Originals {
    /// The line of each original, by its stamp in the file.
    lines: HashMap<Stamp, usize>,
    /// The stamp of each original in the importing bank, by its line. It is the stamp from the file
    /// until the step is executed.
    stamps: HashMap<usize, Stamp>,
}

impl Originals {
    pub(super) fn of(plan: &ImportPlan) -> Originals {
        let index_of = |stamp| plan.stamps.binary_search_by_key(stamp, |(stamp, _)| *stamp).ok();
        let lines: HashMap<_, _> =
            plan.reversed.iter().filter_map(index_of).map(|index| plan.stamps[index]).collect();
        Originals { stamps: lines.iter().map(|(stamp, line)| (*line, *stamp)).collect(), lines }
    }

    fn line_of_original(&self, step: &ImportStep) -> Option<usize> {
        self.lines.get(&step.request.labels.reverses()?).copied()
    }

    fn request(&self, step: &ImportStep) -> Request {
        let mut request = step.request.clone();
        if let Some(line) = self.line_of_original(step) {
            request.labels.set_reverses(Some(self.stamps[&line]));
        }
        request
    }

    /// Passes the steps to `call` in batches, so that no reversal is in the same batch as its
    /// original. Stops after a batch with an error for which `may_continue` is false.
    pub(super) fn execute(
        &mut self,
        mut steps: &[ImportStep],
        may_continue: impl Fn(&Error) -> bool,
        mut call: impl FnMut(Vec<Request>) -> StepResults,
    ) -> StepResults {
        let mut all = StepResults::new();
        while let [first, later @ ..] = steps {
            let is_ready =
                |step: &&ImportStep| self.line_of_original(step).is_none_or(|line| line < first.line);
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
                    Err(error) if may_continue(error) => {}
                    Err(_) => steps = &[],
                }
            }
            all.extend(results);
        }
        all
    }
}
