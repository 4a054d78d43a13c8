//! Refuses the rows that an earlier import has booked with other flags.
//!
//! Flags decide a row's amount, direction, date, memo and key. With other flags, a row may get a
//! key that the bank does not know, and would be paid again. The bank stores no flags, so `booked`
//! reads the latest payments of the file's accounts, and `matching` compares those under other keys
//! with the rows.

mod booked;
mod matching;

use std::collections::{BTreeMap, HashSet};
use std::io;

use super::mistake::{ImportMistake, Mistakes};
use super::plan::{ImportPlan, ImportStep};
use super::reading::RowParser;
use super::source::InputFile;
use super::{ImportArgs, UNREADABLE};
use crate::client::{Bank, Error};
use crate::ledger::{NamedTransfer, Stamp};
use crate::operate::csv::CsvRow;
use crate::terminal::exit::{CommandError, ResultExt};
use crate::terminal::print;
use crate::terminal::print::layout::count;
use crate::terminal::print::progress::counter;
use booked::{Booked, Effect, KeyUse};
use matching::EarlierImports;

/// Fails if the import would book rows a second time. It then prints the commands that undo the
/// earlier import.
pub(super) fn check(
    bank: &Bank,
    source: &InputFile,
    plan: &ImportPlan,
    args: &ImportArgs,
) -> Result<(), CommandError> {
    if args.allows_similar_rows || !args.layout.may_change_keys() {
        return Ok(());
    }

    let mut booked = Booked::default();
    match booked.read(bank, plan) {
        Err(denial @ Error::Denied(_)) => {
            args.note(&format!("rows that were imported with other flags may go unnoticed: {denial}"));
        }
        read => read.or_usage(UNREADABLE)?,
    }

    let own = OwnKeys::take(plan, &mut booked).map_err(CommandError::failure)?;
    let mut comparison =
        Comparison { args, own, conflicts: Mistakes::default(), remedies: Remedies::default() };
    let earlier = EarlierImports::of(booked);
    if !earlier.is_empty() {
        comparison.compare_rows(source, plan, earlier).or_usage("the file cannot be read")?;
    }
    comparison.report()
}

/// The state of the keys that the plan itself uses.
#[derive(Default)]
struct OwnKeys {
    /// Whether the bank lacks the payment of any step.
    has_unpaid: bool,
    cancelled: HashSet<usize>,
    /// The lines whose payments are reversed, each with the stamp that books it again.
    reversed: BTreeMap<usize, Stamp>,
}

impl OwnKeys {
    /// Removes the plan's keys from `booked`.
    fn take(plan: &ImportPlan, booked: &mut Booked) -> io::Result<OwnKeys> {
        let mut own = OwnKeys::default();
        let mut steps = plan.steps()?;
        while let Some(ImportStep { line, request }) = steps.read()? {
            match booked.0.remove(&(request.account, request.key.unwrap_or_default())) {
                Some(KeyUse::Cancelled) => _ = own.cancelled.insert(line),
                Some(KeyUse::Paid(reading, Effect { latest, is_reversed: true })) => {
                    own.has_unpaid = true;
                    own.reversed.extend((*request.transfers == [reading.transfer]).then_some((line, latest)));
                }
                Some(KeyUse::Paid(..)) => {}
                None if booked.0.is_empty() => return Ok(OwnKeys { has_unpaid: true, ..own }),
                None => own.has_unpaid = true,
            }
        }
        Ok(own)
    }
}

/// The steps after which the bank has only what the present flags book.
#[derive(Default)]
struct Remedies {
    reversals: Vec<Stamp>,
    cancellations: Vec<String>,
}

struct Comparison<'a> {
    args: &'a ImportArgs,
    own: OwnKeys,
    conflicts: Mistakes,
    remedies: Remedies,
}

impl Comparison<'_> {
    fn compare_rows(
        &mut self,
        source: &InputFile,
        plan: &ImportPlan,
        mut earlier: EarlierImports,
    ) -> Result<(), ImportMistake> {
        let parser = RowParser::new(source, &self.args.layout)?;
        let mut body = parser.header.body(source)?;
        let mut row = CsvRow::default();
        let mut steps = plan.steps()?;
        let mut next = steps.read()?;
        let bar = counter("comparing line");

        while body.read(&mut row)? {
            if let Some(step) = next.take_if(|step| step.line == row.line) {
                self.compare_step(&parser, &row, &step, &mut earlier);
                next = steps.read()?;
            } else if parser.header.is_skipped(&row)
                && let Some((transfer, stamp)) = earlier.take_match(&parser, &row)
            {
                self.args.warn(&format!(
                    "line {} is left out now, but an earlier import has booked an equal row as {}; if that was \
                     this row, and not a payment that went through, `{}` takes it back",
                    row.line,
                    describe(&transfer),
                    self.args.reverse_command(stamp)
                ));
            }
            bar.set_position(row.line as u64);
        }
        Ok(())
    }

    /// A row whose key is paid is compared too, because that key may have been another row's.
    fn compare_step(
        &mut self,
        parser: &RowParser,
        row: &CsvRow,
        step: &ImportStep,
        earlier: &mut EarlierImports,
    ) {
        let ImportStep { line, request } = step;
        if !self.own.has_unpaid || self.own.cancelled.contains(line) {
            return;
        }

        let what = if earlier.has_cancelled(parser, row, request) {
            self.remedies.cancellations.push(self.args.cancel_command(request));
            "this row was cancelled under the key that other flags gave it".into()
        } else if let Some((transfer, stamp)) = earlier.take_match(parser, row) {
            self.remedies.reversals.push(stamp);
            self.remedies.reversals.extend(self.own.reversed.remove(line));
            format!("an earlier import with other flags has booked this row as {}", describe(&transfer))
        } else {
            return;
        };
        self.conflicts.add(ImportMistake::at(*line, what));
    }

    fn report(self) -> Result<(), CommandError> {
        let Comparison { args, own, conflicts, remedies: Remedies { mut reversals, cancellations } } = self;

        // In this order, the balances retrace their steps.
        reversals.sort_unstable();
        let mut commands: Vec<String> =
            reversals.iter().rev().map(|stamp| args.reverse_command(*stamp)).collect();
        commands.extend(cancellations);
        for command in &commands {
            print::remark(command);
        }

        let advice = format!(
            "this run has sent nothing, because such rows could be paid twice\n\
             if the earlier flags were right, use them again\n\
             if they were wrong, run the {} on standard output, and then repeat this import; add FORCE to a \
             reversal whose money is spent\n\
             if these rows are further payments, add --allow-similar-rows",
            count(commands.len() as u64, "command")
        );
        conflicts.with_advice(Some(advice)).into_result().map_err(CommandError::usage)?;

        for (line, stamp) in own.reversed {
            let command = args.reverse_command(stamp);
            args.warn(&format!(
                "line {line} was booked and then reversed, and stays so; `{command}` books it again"
            ));
        }
        Ok(())
    }
}

fn describe(NamedTransfer { from, to, amount }: &NamedTransfer) -> String {
    format!("{amount} minor units from {from} to {to}")
}
