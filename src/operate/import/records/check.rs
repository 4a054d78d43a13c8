//! Compares a plan with the bank, before anything is sent.
//!
//! A step is looked up by its fingerprint, and then by its key. If it is booked as the plan reads
//! it, it is not sent. If it is booked otherwise, the import stops. The remaining steps are new,
//! unless `overlap` finds a reason to doubt that.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;
use std::thread;

use foldhash::{HashMap, HashSet};
use smol_str::SmolStr;

use super::overlap::NewRow;
use super::rows::{Row, is_respelling};
use super::{
    CHUNK, Fate, Key, Record, describe, entries_under, key_of, of_keys, of_rows, other_field, undo, zeros,
};
use crate::client::{Bank, Error};
use crate::ledger::{Account, Cause, Date, EntryKind, Request, Stamp};
use crate::operate::import::keys::{self, original_key, stable_letters};
use crate::operate::import::mistake::{ImportMistake, Mistakes, Occurrences};
use crate::operate::import::plan::{FileKind, ImportPlan, ImportStep};
use crate::operate::import::reading::account_in;
use crate::operate::import::{ImportArgs, NOTHING_SENT};
use crate::terminal::exit::{CommandError, ResultExt};
use crate::terminal::print;
use crate::terminal::print::progress::counter;

/// The number of queries that the bank works on while the rows of an earlier one are compared.
const QUERIES_AHEAD: usize = 3;

const OTHER_FLAGS: &str = "this run has sent nothing, because such rows would be paid twice\n\
                           if the earlier flags were right, use them again\n\
                           if they were wrong, run the command on standard output, and then repeat this import\n\
                           if these rows are further payments, add --allow-similar-rows";

const RESPELT_ID: &str = "this run has sent nothing, because a spreadsheet may have changed these keys\n\
                          if the rows are those entries, add --skip-similar-rows\n\
                          if they are further payments, add --allow-similar-rows";

/// The error is the reason why the bank or the plan could not be read.
type Compared = Result<(), Box<dyn std::error::Error>>;

/// Fails if the bank may have a step of the plan in another form. Otherwise, it takes the steps
/// that the bank has out of the plan, and gives the others unused keys. Returns the lines of the
/// cancelled rows.
pub(in crate::operate::import) fn check(
    bank: &Bank,
    plan: &mut ImportPlan,
    args: &ImportArgs,
) -> Result<BTreeSet<usize>, CommandError> {
    plan.other_keys.clear();
    let mut comparison = Comparison { bank, args, found: Findings::default() };
    for stage in [Comparison::compare_rows, Comparison::compare_keys, Comparison::compare_days] {
        stage(&mut comparison, plan)
            .or_usage("nothing was sent, because the bank cannot be checked for its rows")?;
        for command in take(&mut comparison.found.undo_commands) {
            print::remark(command);
        }
        take(&mut comparison.found.doubts).into_result().map_err(CommandError::usage)?;
        plan.skip_known(take(&mut comparison.found.booked));
    }

    let Findings { keys, refunded, cancelled, .. } = comparison.found;
    plan.other_keys = keys;
    if let Some(note) = &refunded.note() {
        args.note(note);
    }
    Ok(cancelled)
}

/// Cancels the keys of cancelled rows, so that they stay unpaid if their keys have changed. A key
/// that another row has used cannot pay this one.
pub(in crate::operate::import) fn cancel(bank: &Bank, plan: &ImportPlan, lines: BTreeSet<usize>) -> Compared {
    let mut steps = plan.steps()?;
    for line in lines {
        let Some(ImportStep { request, .. }) = steps.read_within(line..=line)? else { continue };
        let mut cancellation = Request::cancel(request.key.as_deref().unwrap_or_default(), &request.account);
        cancellation.labels.set_fingerprint(request.labels.fingerprint());
        match bank.execute(cancellation) {
            Ok(_) | Err(Error::Declined { cause: Cause::KeyReused, .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

pub(super) struct Comparison<'a> {
    pub bank: &'a Bank,
    pub args: &'a ImportArgs,
    pub found: Findings,
}

#[derive(Default)]
pub(super) struct Findings {
    /// The stamps of the entries that belong to rows of the file.
    pub matched: HashSet<Stamp>,
    /// The lines of the steps that the bank has, as far as the current stage has found them.
    booked: Vec<usize>,
    /// The other steps by their accounts, if the bank may have them under other keys.
    new: BTreeMap<Account, Vec<NewRow>>,
    /// The first and the last date of the steps that the bank has.
    pub booked_days: Option<(Date, Date)>,
    /// The lines that differ from a payment only in how their ids are spelt, with that payment.
    respelt: Vec<(usize, Record)>,
    cancelled: BTreeSet<usize>,
    /// The keys that no further step can take, each with whether its money has gone back.
    used_keys: HashMap<Key, bool>,
    /// The keys that steps take instead of their own, by their lines.
    keys: HashMap<usize, SmolStr>,
    doubts: Mistakes,
    undo_commands: BTreeSet<String>,
    refunded: Occurrences,
}

impl Comparison<'_> {
    /// Records that the bank has the step of `line`.
    pub(super) fn accept(&mut self, line: usize, record: &Record) {
        self.found.booked.push(line);
        self.found.matched.insert(record.entry.stamp);
        if let Some(day) = record.entry.date {
            let (first, last) = self.found.booked_days.unwrap_or((day, day));
            self.found.booked_days = Some((first.min(day), last.max(day)));
        }
        if record.fate == Fate::Reversed {
            let command = || self.args.reverse_command(record.latest().stamp);
            self.found
                .refunded
                .add(|| format!("line {line} was reversed, and stays so; `{}` books it again", command()));
        }
    }

    pub(super) fn doubt(&mut self, doubt: ImportMistake, advice: &str) {
        self.found.doubts.add(doubt);
        self.found.doubts.advice = Some(advice.into());
    }

    fn compare_rows(&mut self, plan: &ImportPlan) -> Compared {
        let bank = self.bank;
        let bar = counter("comparing line");
        let mut steps = plan.steps()?;
        thread::scope(|scope| {
            let mut queries = plan.rows.chunks(CHUNK).map(|rows| (rows, scope.spawn(|| of_rows(bank, rows))));
            let mut ahead = VecDeque::from_iter(queries.by_ref().take(QUERIES_AHEAD));
            while let Some((rows, query)) = ahead.pop_front() {
                ahead.extend(queries.next());
                let found = query.join().expect("a query does not panic")?;
                for (&Row { line, .. }, records) in rows.iter().zip(found) {
                    if !records.is_empty() && plan.sends(line) {
                        let request = steps.read_within(line..=line)?.map(|step| step.request);
                        self.compare_row(plan, line, request, records);
                    }
                }
                bar.set_position(rows[rows.len() - 1].line as u64);
            }
            Ok(())
        })
    }

    fn compare_row(
        &mut self,
        plan: &ImportPlan,
        line: usize,
        request: Option<Request>,
        mut records: Vec<Record>,
    ) {
        let ImportArgs { layout, allows_similar_rows: allows, skips_similar_rows: skips, .. } = self.args;

        // Equal fingerprints do not always mean the same payment. The entry may come from the
        // statement of another account, or have an id that only hashes alike, as 1.1 and 1.10 do.
        let id = request.as_ref().and_then(|request| request.key.as_deref()).filter(|_| !plan.derives_keys);
        records.retain(|record| {
            let own = |name| account_in(name, layout.currency.as_deref().or(Some(record.currency())));
            let statements =
                layout.statement_of.as_deref().zip(record.print().filter(|print| print.is_in_statement()));
            statements.is_none_or(|(name, print)| own(name).is_ok_and(|own| print.is_in_statement_of(&own)))
        });
        let is_respelt =
            |record: &mut Record| id.is_some_and(|id| is_respelling(id, original_key(&record.entry.key)));
        let respelt = Vec::from_iter(records.extract_if(.., is_respelt));
        if records.is_empty() {
            let paid =
                respelt.into_iter().filter(|record| matches!(record.fate, Fate::Paid | Fate::Reversed));
            self.found.respelt.extend(paid.map(|record| (line, record)));
        }

        for Record { entry, fate, .. } in &records {
            let has_gone_back = matches!(fate, Fate::Reversed | Fate::Undone);
            self.found.matched.insert(entry.stamp);
            if has_gone_back || plan.derives_keys {
                self.found.used_keys.extend(key_of(entry).map(|key| (key, has_gone_back)));
            }
        }

        let with = |fate| records.iter().filter(move |record| record.fate == fate);
        let Some(request) = request else {
            if let Some(paid) = with(Fate::Paid).next().filter(|_| !skips) {
                self.found.undo_commands.insert(undo::command(paid, plan.date_order, self.args));
                self.doubt(left_out(line, paid, "run the command on standard output first"), NOTHING_SENT);
            }
            return;
        };
        let is_same = |Record { entry, .. }: &&Record| {
            (entry.account.as_ref(), entry.date) == (Some(&request.account), request.date)
                && entry.transfers == *request.transfers
                && (*skips || stable_letters(&entry.memo).eq(stable_letters(&request.memo)))
        };

        if let Some(same) = with(Fate::Paid).find(is_same) {
            self.accept(line, same);
        } else if let Some(paid) = with(Fate::Paid).next().filter(|_| !allows) {
            let what = format!(
                "an earlier import with other flags has booked this row as {}",
                describe(&paid.entry)
            );
            self.doubt(ImportMistake::at(line, what), OTHER_FLAGS);
            self.found.undo_commands.insert(undo::command(paid, plan.date_order, self.args));
        } else if let Some(reversed) = with(Fate::Reversed).find(|one| is_same(one) || !allows) {
            self.accept(line, reversed);
        } else if with(Fate::Cancelled).next().is_some() {
            let own = with(Fate::Cancelled).find(|one| one.entry.account.as_ref() == Some(&request.account));
            self.found.keys.extend(own.map(|record| (line, record.entry.key.as_str().into())));
            self.found.cancelled.insert(line);
        }
    }

    fn compare_keys(&mut self, plan: &ImportPlan) -> Compared {
        // A row also stays cancelled if its id was cancelled as a key.
        let ids = || plan.ids.iter().filter(|(line, _)| plan.sends(**line));
        let keys = Vec::from_iter(ids().map(|(_, id)| id.clone()));
        let cancelled = entries_under(self.bank, &keys, |kind| kind == EntryKind::Cancel)?;
        self.found.cancelled.extend(ids().filter(|(_, id)| cancelled.contains_key(id)).map(|(line, _)| line));

        let bar = counter("comparing the key of line");
        let mut steps = plan.steps()?;
        let mut chunk = Vec::new();
        while let Some(step) = steps.read()? {
            if step.request.kind.pays() && !self.found.keys.contains_key(&step.line) {
                chunk.push(step);
            }
            if chunk.len() == CHUNK {
                bar.set_position(chunk[0].line as u64);
                self.find_keys(plan, take(&mut chunk), false)?;
            }
        }
        self.find_keys(plan, chunk, false)?;
        self.found.respelt.extend(zeros::find(self.bank, plan)?);
        self.compare_respelt_ids();
        Ok(())
    }

    /// A spreadsheet turns the id `1.10` into `1.1`, and `007` into `7`. But these may be two
    /// payments, which is certain only if the file has both.
    fn compare_respelt_ids(&mut self) {
        if self.found.respelt.is_empty() {
            return;
        }

        let mut settled = HashSet::from_iter(self.found.booked.iter().copied());
        for (line, paid) in take(&mut self.found.respelt) {
            if self.found.matched.contains(&paid.entry.stamp) || !settled.insert(line) {
                continue;
            }

            if self.args.skips_similar_rows {
                self.accept(line, &paid);
            } else if !self.args.allows_similar_rows {
                let what = format!(
                    "the bank has this row under the key {:?}, as {}",
                    paid.entry.key,
                    describe(&paid.entry)
                );
                self.doubt(ImportMistake::at(line, what), RESPELT_ID);
            }
        }
    }

    /// Finds the key under which each step is booked, or is to be booked. The bank would take a
    /// step for a retry if its key has paid something that was undone, so it moves on to the next
    /// key. If it `is_further`, it moves on from any payment.
    fn find_keys(&mut self, plan: &ImportPlan, mut steps: Vec<ImportStep>, is_further: bool) -> Compared {
        // An export says what another bank has booked, which is no reason to take back an undo.
        let books_again = plan.contents == FileKind::Transfers && !plan.is_export;
        while !steps.is_empty() {
            let keys =
                Vec::from_iter(steps.iter().map(|step| self.next_key(&step.request, plan.derives_keys)));
            let mut records = of_keys(self.bank, &keys)?;
            for (step, key) in take(&mut steps).into_iter().zip(keys) {
                match records.remove(&key) {
                    Some(record) if is_further || books_again && record.fate == Fate::Undone => {
                        self.found.used_keys.insert(key, record.fate == Fate::Undone);
                        steps.push(step);
                    }
                    Some(record) if !plan.derives_keys => self.compare_key(plan, &step, &record),
                    Some(record) if !plan.has_details && record.entry.memo == step.request.memo => {
                        self.accept(step.line, &record)
                    }
                    lookalike => self.add_new(step, key.1, lookalike),
                }
            }
        }
        Ok(())
    }

    /// Returns the first key for a request that is not known to be used. A key whose money has
    /// gone back gets a successor. A key that `is_derived` gets the number of the next equal row.
    fn next_key(&mut self, request: &Request, is_derived: bool) -> Key {
        let mut numbered = request.key.clone().unwrap_or_default();
        let mut key = (request.account.clone(), numbered.clone());
        let mut generation = 1;
        while let Some(has_gone_back) = self.found.used_keys.get(&key).filter(|gone| **gone || is_derived) {
            if *has_gone_back {
                generation += 1;
                key.1 = keys::successor(&numbered, generation);
            } else {
                numbered = keys::with_next_number(&numbered);
                key.1 = numbered.clone();
                generation = 1;
            }
        }
        self.found.used_keys.extend(is_derived.then(|| (key.clone(), false)));
        key
    }

    fn add_new(&mut self, ImportStep { line, request }: ImportStep, key: SmolStr, lookalike: Option<Record>) {
        if request.key.as_ref() != Some(&key) {
            self.found.keys.insert(line, key.clone());
        }
        if self.args.layout.may_change_keys()
            && (lookalike.is_some() || !self.found.cancelled.contains(&line))
        {
            let rows = self.found.new.entry(self.args.layout.account_of(&request).clone()).or_default();
            let transfer = request.transfers[0].clone();
            rows.push(NewRow { line, key, date: request.date, transfer, lookalike: lookalike.map(Box::new) });
        }
    }

    /// Compares a step with the payment that has its id.
    fn compare_key(&mut self, plan: &ImportPlan, ImportStep { line, request }: &ImportStep, record: &Record) {
        let Record { entry, .. } = record;
        let is_journal = plan.contents == FileKind::Journal;
        let skips = self.args.skips_similar_rows;
        let is_undone = record.fate == Fate::Undone && !plan.reversal_keys.contains(&*record.latest().key);

        // An old or a recovered entry may lack transfers. Only the bank can compare the rest.
        let is_requested = |(place, one): (&u16, _)| request.transfers.get(usize::from(*place)) == Some(one);
        let is_part = entry.annex.places.iter().zip(&entry.transfers).all(is_requested);
        let is_whole = entry.transfers.len() == request.transfers.len();
        let has_transfers = is_part && (is_whole || is_journal || plan.is_export || skips);

        let if_new = match plan.is_export || is_journal {
            true => String::new(),
            false => format!(", or import {}", self.args.layout.flags_to_derive_from_ids()),
        };
        let what = match if has_transfers {
            other_field(entry, request).filter(|_| !skips)
        } else {
            Some("amount or account")
        } {
            Some(field) => format!(
                "its key was used with another {field}, for {}; if the row is that payment, {}; if it is a new one, give it a \
                 key of its own{if_new}",
                describe(entry),
                if is_part { "add --skip-similar-rows" } else { "restore it or the earlier flags" }
            ),
            None if plan.is_export && is_undone && !skips => format!(
                "this row was undone; `{}` books it again, and --skip-similar-rows leaves it so",
                self.args.reverse_command(record.latest().stamp)
            ),
            // A journal sends its retries, because its reversals need their stamps.
            None if is_journal || !is_whole && !skips => return,
            None => return self.accept(*line, record),
        };
        self.doubt(ImportMistake::at(*line, what), NOTHING_SENT);
    }

    fn compare_days(&mut self, plan: &ImportPlan) -> Compared {
        let bar = counter("comparing account");
        let mut further = BTreeSet::new();
        for (account, mut rows) in take(&mut self.found.new) {
            self.check_overlap(plan, &account, &mut rows).map_err(|error| match error {
                Error::Denied(why) => {
                    format!("{why}; if the rows of {account} are new, add --allow-similar-rows")
                }
                other => other.to_string(),
            })?;
            further.extend(rows.iter().filter(|row| row.lookalike.is_some()).map(|row| row.line));
            bar.inc(1);
        }

        // A later download may give a booked row another state, and so another fingerprint.
        for (key, paid) in of_keys(self.bank, &Vec::from_iter(plan.skipped_keys.keys().cloned()))? {
            let is_claimed = self.args.skips_similar_rows || self.found.matched.contains(&paid.entry.stamp);
            if paid.fate == Fate::Paid && !is_claimed {
                let remedy = format!("run `{}`", self.args.reverse_command(paid.latest().stamp));
                self.doubt(left_out(plan.skipped_keys[&key], &paid, &remedy), NOTHING_SENT);
            }
        }

        let mut steps = plan.steps()?;
        let further = further.into_iter().filter_map(|line| steps.read_within(line..=line).transpose());
        self.find_keys(plan, further.collect::<Result<_, _>>()?, true)
    }
}

fn left_out(line: usize, paid: &Record, remedy: &str) -> ImportMistake {
    let what = format!("this row is left out now, but the bank has it as {}", describe(&paid.entry));
    ImportMistake::at(line, format!("{what}; to take it back, {remedy}; to keep it, add --skip-similar-rows"))
}
