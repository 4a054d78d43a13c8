//! Compares a plan with the records of its rows, before anything is sent.
//!
//! A row that is booked as the plan reads it keeps the key of its entry, so the bank skips it. A
//! row that is booked otherwise stops the import. Any other row must get a key that no record has.

use std::collections::{HashMap, HashSet};

use smol_str::SmolStr;

use super::rows::{Row, is_respelling};
use super::{CHUNK, Fate, Record, describe, find, find_undone, undo, unrecorded};
use crate::client::{Bank, Error};
use crate::ledger::reversal::original_hash;
use crate::ledger::{Account, Cause, Entry, Request};
use crate::operate::import::keys::{self, KeyHash, key_hash, stable_letters};
use crate::operate::import::mistake::{ImportMistake, Mistakes, Occurrences};
use crate::operate::import::plan::{ImportPlan, ImportStep};
use crate::operate::import::{CHECK_TIMEOUT, ImportArgs, UNREADABLE};
use crate::terminal::exit::{CommandError, ResultExt};
use crate::terminal::print;
use crate::terminal::print::progress::counter;

/// Fails if the import would book a row a second time, and then prints the command that undoes the
/// file. Otherwise, it adapts the plan to the records. Returns the cancellations that must precede
/// the plan, so that cancelled rows stay unpaid under their new keys.
pub(in crate::operate::import) fn check(
    bank: &Bank,
    plan: &mut ImportPlan,
    args: &ImportArgs,
) -> Result<Vec<Request>, CommandError> {
    let mut found = Findings::new(args);
    match found.compare(bank, plan) {
        Ok(()) => {}
        // The keys of such a file keep it from paying twice, even while a shard is down.
        Err(Obstacle::Bank(error)) if matches!(error, Error::Denied(_)) || !args.layout.may_change_keys() => {
            args.note(&format!(
                "rows that were imported with other flags, or undone, may go unnoticed: {error}"
            ));
        }
        Err(Obstacle::Bank(error)) => return Err(error).or_usage(UNREADABLE),
        Err(Obstacle::Plan(error)) => return Err(CommandError::failure(error)),
    }

    found.report(plan)?;
    if !args.allows_similar_rows && args.layout.may_change_keys() {
        let cancelled = unrecorded::check(bank, plan, &(&found.recorded | &found.cancelled), args)?;
        found.cancelled.extend(cancelled);
    }

    plan.skip_known(std::mem::take(&mut found.refunded));
    plan.other_keys = std::mem::take(&mut found.keys);
    found.cancellations(plan).map_err(CommandError::failure)
}

/// Cancels the new keys of cancelled rows. A key that another row has used cannot pay this one.
pub(in crate::operate::import) fn cancel(bank: &Bank, requests: Vec<Request>) -> Result<(), CommandError> {
    for result in bank.execute_all(requests) {
        match result {
            Ok(_) | Err(Error::Declined { cause: Cause::KeyReused, .. }) => {}
            Err(error) => {
                return Err(CommandError::usage(format!(
                    "a cancelled row could not be cancelled under its new key: {error}\n\
                     this run has moved no money; once the cause is removed, run the same command again"
                )));
            }
        }
    }
    Ok(())
}

#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error(transparent)]
    Bank(#[from] Error),
    #[error(transparent)]
    Plan(#[from] std::io::Error),
}

/// The keys of records, each with whether its money has gone back.
type UsedKeys = HashMap<KeyHash, bool>;

struct Findings<'a> {
    args: &'a ImportArgs,
    /// The lines of the steps that keep the keys of their records, or are refunded.
    recorded: HashSet<usize>,
    /// The lines of the other steps whose rows were cancelled.
    cancelled: HashSet<usize>,
    /// The lines of the steps whose payments somebody has reversed. They are not sent.
    refunded: Vec<usize>,
    used_keys: UsedKeys,
    /// The keys that steps take instead of their own, by their lines.
    keys: HashMap<usize, SmolStr>,
    conflicts: Mistakes,
    warnings: Mistakes,
    in_other_statements: Occurrences,
}

impl Findings<'_> {
    fn new(args: &ImportArgs) -> Findings<'_> {
        Findings {
            args,
            recorded: HashSet::new(),
            cancelled: HashSet::new(),
            refunded: Vec::new(),
            used_keys: HashMap::new(),
            keys: HashMap::new(),
            conflicts: Mistakes::default(),
            warnings: Mistakes::default(),
            in_other_statements: Occurrences::default(),
        }
    }

    fn compare(&mut self, bank: &Bank, plan: &ImportPlan) -> Result<(), Obstacle> {
        let impatient = bank.with_timeout(CHECK_TIMEOUT);
        let bank = if self.args.layout.may_change_keys() { bank } else { &impatient };
        if plan.rows.is_empty() && plan.has_fingerprints {
            // The entries of a copy bring their fingerprints, which the bank may not know yet.
            find(bank, &[])?;
        }

        let bar = counter("comparing line");
        let mut steps = plan.steps()?;
        let mut next = None;
        for rows in plan.rows.chunks(CHUNK) {
            for (row, records) in
                rows.iter().zip(find(bank, rows)?).filter(|(_, records)| !records.is_empty())
            {
                while next.as_ref().is_none_or(|step: &ImportStep| step.line < row.line)
                    && let Some(step) = steps.read()?
                {
                    next = Some(step);
                }
                self.compare_row(plan, row, next.as_ref().filter(|step| step.line == row.line), records);
            }
            bar.set_position(rows[rows.len() - 1].line as u64);
        }

        if plan.rows.is_empty() { Ok(()) } else { self.choose_keys(bank, plan) }
    }

    fn compare_row(
        &mut self,
        plan: &ImportPlan,
        row: &Row,
        step: Option<&ImportStep>,
        mut records: Vec<Record>,
    ) {
        let line = row.line;
        let own = step.and_then(|step| step.request.labels.fingerprint());

        // The hash confuses some keys that the bank tells apart, and these are different payments.
        if let Some(key) = step.and_then(|step| step.request.key.as_deref()).filter(|_| !plan.derives_keys) {
            records.retain(|record| !is_respelling(key, &record.entry.key));
        }
        records.retain(|record| {
            let is_other = match own {
                Some(own) => own.is_of_other_statement(record.print),
                None => !undo::is_selected(record, &self.args.layout),
            };
            if is_other && record.fate == Fate::Paid {
                self.in_other_statements.add(|| {
                    format!("line {line} is also booked in another statement, as {}", describe(&record.entry))
                });
            }
            !is_other
        });

        for Record { entry, fate, .. } in &records {
            let has_gone_back = matches!(fate, Fate::Reversed | Fate::Undone);
            self.used_keys.insert(key_hash(entry.account.as_ref(), &entry.key), has_gone_back);
        }

        let with = |fate| records.iter().filter(move |record| record.fate == fate);
        let is_same = |record: &&Record| step.is_some_and(|step| is_booked_as(&record.entry, &step.request));
        let overrides = self.args.allows_similar_rows;
        let stays_reversed = |record: &&Record| is_same(record) || step.is_some() && !overrides;

        if let Some(same) = with(Fate::Paid).find(is_same) {
            self.keep_key(line, same);
        } else if let Some(paid) = with(Fate::Paid).next().filter(|_| !overrides) {
            self.add_paid_otherwise(plan, line, paid);
        } else if let Some(reversed) = with(Fate::Reversed).find(stays_reversed) {
            let command = self.args.reverse_command(reversed.latest().stamp);
            let what =
                format!("this row was booked and then reversed, and stays so; `{command}` books it again");
            self.warnings.add(ImportMistake::at(line, what));
            self.recorded.insert(line);
            self.refunded.push(line);
        } else if let Some(ImportStep { request, .. }) = step
            && with(Fate::Cancelled).next().is_some()
        {
            match with(Fate::Cancelled).find(|record| record.entry.account.as_ref() == Some(&request.account))
            {
                Some(cancelled) => self.keep_key(line, cancelled),
                None => _ = self.cancelled.insert(line),
            }
        }
    }

    fn keep_key(&mut self, line: usize, record: &Record) {
        self.recorded.insert(line);
        self.keys.insert(line, record.entry.key.as_str().into());
    }

    fn add_paid_otherwise(&mut self, plan: &ImportPlan, line: usize, paid: &Record) {
        let booked = describe(&paid.entry);

        // A file may be imported in parts, each of which leaves out the rows of the others.
        if plan.left_out_lines.binary_search(&line).is_ok() {
            let command = self.args.reverse_command(paid.latest().stamp);
            let what = format!(
                "this row is left out now, but an earlier import has booked it as {booked}; `{command}` takes it back"
            );
            self.warnings.add(ImportMistake::at(line, what));
        } else {
            let what = format!("an earlier import with other flags has booked this row as {booked}");
            self.conflicts.add(ImportMistake::at(line, what));
        }
    }

    fn report(&mut self, plan: &ImportPlan) -> Result<(), CommandError> {
        let advice = "this run has sent nothing, because such rows would be paid twice\n\
                      if the earlier flags were right, use them again\n\
                      if they were wrong, run the command on standard output, and then repeat this import\n\
                      if these rows are further payments, add --allow-similar-rows";
        if let Err(conflicts) =
            std::mem::take(&mut self.conflicts).with_advice(Some(advice.into())).into_result()
        {
            print::remark(undo::command(self.args, plan.date_order));
            return Err(CommandError::usage(conflicts));
        }

        if let Err(warnings) = std::mem::take(&mut self.warnings).into_result() {
            self.args.warn(&warnings.to_string());
        }
        if let Some(note) = std::mem::take(&mut self.in_other_statements).note() {
            self.args.note(&note);
        }
        Ok(())
    }

    /// Chooses the keys of the steps that keep none of a record. An undo may have ended such a
    /// key under another row, because the file has been edited since.
    fn choose_keys(&mut self, bank: &Bank, plan: &ImportPlan) -> Result<(), Obstacle> {
        while (self.recorded.len() as u64) < plan.total() {
            let mut used_keys = self.used_keys.clone();
            let mut hashes = Vec::new();
            let mut steps = plan.steps()?;
            while let Some(ImportStep { line, request }) = steps.read()? {
                if let Some(own) = request.key.filter(|_| !self.recorded.contains(&line)) {
                    let key = take_free_key(&mut used_keys, &request.account, &own, plan.derives_keys);
                    hashes.push(original_hash(&request.account, &key));
                    if key != own {
                        self.keys.insert(line, key);
                    }
                }
            }

            let known = self.used_keys.len();
            for hashes in hashes.chunks(CHUNK) {
                for entry in find_undone(bank, hashes.to_vec())? {
                    self.used_keys.insert(key_hash(entry.account.as_ref(), &entry.key), true);
                }
            }
            if self.used_keys.len() == known {
                break;
            }
        }
        Ok(())
    }

    /// Returns the cancellations of the cancelled rows whose keys or owners have changed.
    fn cancellations(&self, plan: &ImportPlan) -> std::io::Result<Vec<Request>> {
        let mut cancellations = Vec::new();
        let mut steps = plan.steps()?;
        while cancellations.len() < self.cancelled.len()
            && let Some(ImportStep { line, request }) = steps.read()?
        {
            if self.cancelled.contains(&line) {
                let mut cancellation =
                    Request::cancel(request.key.as_deref().unwrap_or_default(), &request.account);
                cancellation.labels.set_fingerprint(request.labels.fingerprint());
                cancellations.push(cancellation);
            }
        }
        Ok(cancellations)
    }
}

/// Returns the key for a row that has no payment, and marks it as used. A key whose money has gone
/// back gets a successor. A key that `is_derived` and that an equal row has gets the next number.
fn take_free_key(used: &mut UsedKeys, owner: &Account, own: &SmolStr, is_derived: bool) -> SmolStr {
    let mut numbered = own.clone();
    let mut key = own.clone();
    let mut generation = 1;
    while !used.is_empty() {
        match used.get(&key_hash(Some(owner), &key)) {
            Some(true) => {
                generation += 1;
                key = keys::successor(&numbered, generation);
            }
            Some(false) if is_derived => {
                numbered = keys::with_next_number(&numbered);
                key = numbered.clone();
                generation = 1;
            }
            _ => break,
        }
    }

    if key != *own {
        used.insert(key_hash(Some(owner), &key), false);
    }
    key
}

/// Whether `entry` has what `request` would book. A user may see only some of its transfers.
fn is_booked_as(entry: &Entry, request: &Request) -> bool {
    let is_requested =
        |(place, transfer): (&u16, _)| request.transfers.get(usize::from(*place)) == Some(transfer);
    let has_legs = entry.annex.labels.fingerprint().is_some_and(|print| print.has_legs());

    entry.account.as_ref() == Some(&request.account)
        && has_legs == (request.transfers.len() > 1)
        && entry.annex.places.iter().zip(&entry.transfers).all(is_requested)
        && entry.date == request.date
        && stable_letters(&entry.memo).eq(stable_letters(&request.memo))
}
