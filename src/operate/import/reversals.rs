//! Rewrites the reversals of a journal so that they refer to the stamps that their originals get in
//! the importing bank.
//!
//! An original from an earlier file is found in its payer's statement, by the reversal's key (L8).
//! If the bank lacks it, the reversal keeps the old stamp, which readers then omit.

use std::collections::{BTreeMap, HashMap};
use std::io;

use super::plan::{ImportPlan, ImportStep};
use crate::client::{Bank, Error, Executed};
use crate::ledger::{Account, Request, Selection, Stamp, reversal};

type StepResults = Vec<Result<Executed, Error>>;

/// The entries that steps reverse, by their stamps in the file.
pub(super) struct Originals<'a> {
    plan: &'a ImportPlan,
    /// The stamp of each original in the importing bank, or the old one as long as it has none.
    stamps: HashMap<Stamp, Stamp>,
}

impl<'a> Originals<'a> {
    pub(super) fn of(bank: &Bank, plan: &'a ImportPlan) -> io::Result<Originals<'a>> {
        let mut stamps = HashMap::new();
        let mut earlier: BTreeMap<&Account, HashMap<&str, Stamp>> = BTreeMap::new();
        for (stamp, request) in &plan.reversals {
            stamps.insert(*stamp, *stamp);
            if plan.line_of(*stamp).is_none() {
                let (payer, stem) = reversal::trace_of_original(request);
                earlier.entry(payer).or_default().insert(stem, *stamp);
            }
        }
        for (payer, mut wanted) in earlier {
            let mut selection = Selection::ALL.reversed().count(200);
            while !wanted.is_empty() {
                let lines = match bank.statement(payer, selection) {
                    Err(Error::Declined { .. } | Error::Denied(_)) => break,
                    lines => lines.map_err(io::Error::other)?,
                };
                let Some(oldest) = lines.last() else { break };
                selection = selection.to(oldest.stamp.previous());
                for line in lines.iter().filter(|line| line.kind.moves_money()) {
                    let old = reversal::key_stem(line).and_then(|stem| wanted.remove(stem.as_str()));
                    stamps.extend(old.map(|old| (old, line.stamp)));
                }
            }
        }
        Ok(Originals { plan, stamps })
    }

    fn line_of_original(&self, step: &ImportStep) -> Option<usize> {
        self.plan.line_of(step.request.labels.reverses()?)
    }

    fn request(&self, step: &ImportStep) -> Request {
        let mut request = step.request.clone();
        if let Some(old) = request.labels.reverses() {
            request.labels.set_reverses(Some(self.stamps[&old]));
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
            let results = call(ready.iter().map(|step| self.request(step).keep_key()).collect());
            steps = rest;
            for (step, result) in ready.iter().zip(&results) {
                match result {
                    Ok(_) if self.stamps.is_empty() => {}
                    Ok(executed) => {
                        self.stamps.entry(self.plan.stamp_of(step)).and_modify(|new| *new = executed.stamp);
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
