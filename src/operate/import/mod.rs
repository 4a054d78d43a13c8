//! `bank import`: loads the accounts or transfers of a CSV file, or the journal of a bank.
//!
//! First, the whole file is turned into a `plan` of valid requests, or into a list of its
//! `mistake`s. This needs no bank, and works on the UTF-8 copy of the file that `source` makes.
//!
//! * For CSV, `table` finds the columns that the `layout` asks for, and `survey` determines how
//!   they spell an `amount` or a `date`. `reading` parses a row, `suspects` flags suspicious rows,
//!   `requests` joins rows into transactions, and `keys` derives and compares their idempotency
//!   keys. `balances` checks the rows against running balances, and `ignored` finds unused columns
//!   that may matter. After a mistake, `proposal` searches for flags that fit the file.
//! * For JSON lines, `journal` turns each entry into the request that created it.
//!
//! Then `dry_run` prints the plan, or the plan is compared with the bank. `records`, `own_entries`
//! and `replays` look for the steps that it already has, `point_in_time` adapts a journal that
//! continues a backup, and `accounts` looks for missing accounts.
//!
//! Finally, `send` executes the requests, `reversals` fills in the new stamps of the entries that
//! they reverse, and `totals` sums the booked money.
//!
//! There are no warnings. A *doubt* is anything that might make a balance or an account's state
//! wrong. It ends the import before anything is sent, and names the flags that settle it (L14).

mod accounts;
mod amount;
mod balances;
mod date;
mod dry_run;
mod guesses;
mod ignored;
mod journal;
mod keys;
mod layout;
mod mistake;
mod own_entries;
mod plan;
mod point_in_time;
mod proposal;
mod reading;
mod records;
mod replays;
mod requests;
mod reversals;
mod send;
mod source;
mod survey;
mod suspects;
mod table;
#[cfg(test)]
mod tests;
mod totals;

use std::path::PathBuf;

use crossbeam::channel::{Receiver, never};

use crate::base::shell::shell_word;
use crate::client::Bank;
use crate::client::config_file::ClusterConfig;
use crate::ledger::{Limit, Request, Stamp};
use crate::node::health::poll::is_down;
use crate::operate::configuration::{self, advise_start};
use crate::terminal::exit::{CommandError, Exit, ResultExt};
use crate::terminal::print;
use crate::terminal::print::layout::{Tone, count};
use crate::terminal::signals::interrupt_or_exit;
pub use date::DateOrder;
pub use layout::{CsvLayout, Decimals, Renamed, RowFilter, parse_currency};
use mistake::{ImportMistake, Mistakes};
use plan::{FileKind, ImportPlan, ImportStep};
use replays::Replays;
use reversals::Originals;
use send::ImportTally;
use source::InputFile;
use totals::ImportTotals;

const NOTHING_SENT: &str = "this run has sent nothing";
const UNCONFIRMED: &str = "the bank took rows for retries that may be other payments; run the same command again, once \
                           every server has this release";
const UNREADABLE: &str = "the bank's journal cannot be read";

/// The arguments of `bank import`.
#[derive(Default)]
pub struct ImportArgs {
    pub config: PathBuf,
    pub file: PathBuf,
    pub layout: CsvLayout,
    /// If set, the accounts that the bank lacks are opened with this limit.
    pub open_missing: Option<Limit>,
    /// Whether to continue after a refused row, and list all such rows, instead of stopping.
    pub keeps_going: bool,
    /// Whether to print the requests instead of sending them.
    pub is_dry_run: bool,
    /// Whether rows that may be booked in another form are further payments.
    pub allows_similar_rows: bool,
    /// Whether such rows are booked already, if their accounts and amounts are those of entries.
    pub skips_similar_rows: bool,
    /// Whether a journal may begin after the bank's backup, or end before `until`.
    pub allows_gap: bool,
    /// Whether to reverse the payments of the file's rows instead of booking them.
    pub is_undo: bool,
    /// Whether these reversals override limits and freezes.
    pub is_forced: bool,
    /// The last stamp of a journal that is imported.
    pub until: Option<Stamp>,
}

impl ImportArgs {
    fn last_stamp(&self) -> Stamp {
        self.until.unwrap_or(Stamp::MAX)
    }

    /// Returns the start of another command for the same bank.
    fn command(&self, name: &str) -> String {
        format!("bank {name} --config {}", configuration::argument(&self.config))
    }

    fn reverse_command(&self, stamp: Stamp) -> String {
        format!("{} reverse {stamp}", self.command("client"))
    }

    /// The key belongs to the request's account, which need not be the one that has refused it.
    fn cancel_command(&self, request: &Request) -> String {
        let [account, key] =
            [request.account.as_str(), request.key.as_deref().unwrap_or_default()].map(shell_word);

        let print =
            request.labels.fingerprint().map(|print| format!(" FINGERPRINT {print}")).unwrap_or_default();

        // After `--`, the flag `--config` would be a word of the request.
        if request.account.as_str().starts_with("--") {
            format!("{} cancel -- {account} KEY {key}{print}", self.command("client"))
        } else {
            self.command(&format!("client cancel {account} KEY {key}{print}"))
        }
    }

    fn note(&self, text: &str) {
        print::note(format_args!("note: {}: {text}", self.file.display()));
    }
}

/// Checks the whole file, and then imports it.
///
/// # Errors
///
/// [`Exit::Usage`] if no row was sent, [`Exit::Failure`] after a refusal or if a row was booked out
/// of order, [`Exit::Unknown`] if a request may or may not take effect, and [`Exit::Interrupted`]
/// after a signal.
pub fn import(args: &ImportArgs) -> Result<Exit, CommandError> {
    let name = args.file.display();
    if args.is_undo {
        return undo(args).map_err(|e| e.about(&name));
    }

    args.layout.check().map_err(CommandError::usage)?;
    let config = if args.is_dry_run { None } else { Some(configuration::load(&args.config)?) };
    let source = InputFile::open(&args.file).or_usage(&name)?;
    let mut plan = plan_of(&source, &args.layout, args.until).or_usage(&name)?;
    for note in &plan.notes {
        args.note(note);
    }
    let doubts = std::mem::take(&mut plan.doubts).with_advice(Some(NOTHING_SENT.into())).into_result();
    let Some(config) = config else {
        let exit = dry_run::show(&plan).or_failure(&name)?;
        if args.layout.is_one_sided() {
            let totals = ImportTotals::of(plan.steps(), false).or_usage(&name)?;
            for line in &totals.lines("totals of", &args.layout) {
                args.note(line);
            }
        }
        return doubts.map(|()| exit).or_usage(&name);
    };
    doubts.or_usage(&name)?;

    let bank = connect(&config, args)?;
    plan.add_fingerprints(&source, &args.layout).or_usage(&name)?;
    drop(source);

    let tally = execute(&bank, &mut plan, args, interrupt_or_exit).map_err(|e| e.about(&name))?;
    let total = plan.format_total();
    print::remark(Tone::Good.paint(format!("the bank has the {total} of {name}: {tally}")));
    Ok(Exit::Success)
}

fn connect(config: &ClusterConfig, args: &ImportArgs) -> Result<Bank, CommandError> {
    if is_down(&config.context) {
        return Err(CommandError::usage(advise_start(&config.context, &args.config)));
    }
    Bank::start(config, None).map_err(CommandError::usage)
}

fn undo(args: &ImportArgs) -> Result<Exit, CommandError> {
    let config = configuration::load(&args.config)?;
    let source = InputFile::open(&args.file).map_err(CommandError::usage)?;
    if journal::is_json(&source).map_err(CommandError::usage)? {
        return Err(CommandError::usage("is a journal, and --undo takes the CSV file of an earlier import"));
    }

    let bank = connect(&config, args)?;
    let (plan, earlier) = records::undo::plan(&bank, &source, args)?;
    if args.is_dry_run {
        return dry_run::show(&plan).map_err(CommandError::failure);
    }
    let execute = |steps: &[ImportStep]| {
        bank.execute_in_order(steps.iter().map(|step| step.request.clone().keep_key()))
    };
    send::send(|| bank.wall_time(), &plan, args, &interrupt_or_exit()?, execute)?;

    let done = format!("{} reversed now, {earlier} before", count(plan.total(), "payment"));
    print::remark(Tone::Good.paint(format!("the bank has undone {}: {done}", args.file.display())));
    Ok(Exit::Success)
}

fn plan_of(source: &InputFile, layout: &CsvLayout, until: Option<Stamp>) -> Result<ImportPlan, Mistakes> {
    if journal::is_json(source)? {
        return journal::plan(source, layout, until);
    }
    if until.is_some() {
        let what = "is not the output of `bank export --json`, which --until needs";
        return Err(ImportMistake::File(what.into()).into());
    }
    requests::plan(source, layout).map_err(|mistakes| {
        let advice = proposal::advice(source, layout, &mistakes);
        mistakes.with_advice(advice)
    })
}

/// Imports the text of a file as `bank import` does without flags. The simulator uses this.
pub(crate) fn import_text(bank: &Bank, text: &str) -> Result<(), CommandError> {
    let args = ImportArgs { file: "text".into(), ..ImportArgs::default() };
    let source = InputFile::copy(text.as_bytes()).map_err(CommandError::usage)?;
    let mut plan = plan_of(&source, &args.layout, None).map_err(CommandError::usage)?;
    execute(bank, &mut plan, &args, || Ok(never())).map(drop)
}

/// Sends a plan to a bank, after checking or opening the accounts that it needs. `watch` is called
/// just before the plan's first request, and returns a channel that signals an interrupt.
fn execute(
    bank: &Bank,
    plan: &mut ImportPlan,
    args: &ImportArgs,
    watch: fn() -> Result<Receiver<()>, CommandError>,
) -> Result<ImportTally, CommandError> {
    let known = own_entries::lines_from_this_bank(bank, plan)?;
    point_in_time::check_end(bank, plan, &known, args)?;
    point_in_time::continue_backup(bank, plan, args)?;
    plan.skip_known(known);
    let cancelled = records::check::check(bank, plan, args)?;
    let mut replays = Replays::prepare(bank, plan, args).or_usage(UNREADABLE)?;
    let mut originals = Originals::of(bank, plan).or_usage(UNREADABLE)?;
    let totals = args.layout.is_one_sided().then(|| ImportTotals::of(plan.known_steps(), true));
    let mut totals = totals.transpose().map_err(CommandError::failure)?;

    accounts::prepare(bank, &plan.needed_accounts(), args)?;
    records::check::cancel(bank, plan, cancelled)
        .or_usage("no money has moved, because a cancelled row cannot be cancelled again")?;
    let call = |requests| match args.keeps_going {
        true if plan.contents == FileKind::Journal => bank.execute_until_denied(requests),
        true => bank.execute_in_order(requests),
        false => bank.execute_until_refused(requests),
    };
    let execute = |steps: &[ImportStep]| {
        let may_continue = |error: &_| args.keeps_going && send::may_continue(plan, error);
        let results = originals.execute(steps, may_continue, |requests| replays.execute(requests, call));
        if let Some(totals) = &mut totals {
            totals.add(steps, &results);
        }
        results
    };
    let tally = send::send(|| bank.wall_time(), plan, args, &watch()?, execute);

    replays.report(args);
    // After an unknown outcome, the bank may have booked more than it has confirmed.
    if let Some(totals) = totals.filter(|_| !tally.as_ref().is_err_and(|error| error.exit == Exit::Unknown)) {
        for line in &totals.lines("booked on", &args.layout) {
            args.note(line);
        }
    }

    // If a new step was a retry, an answer was lost, or another writer has just taken its key.
    let tally = tally?;
    if !plan.rows.is_empty() && tally.repeated > plan.known().len() as u64 {
        let is_checked = records::check::check(bank, plan, args).is_ok();
        if !is_checked || plan.total() > plan.known().len() as u64 {
            return Err(CommandError::failure(format!("{tally}, but {UNCONFIRMED}")));
        }
    }
    Ok(tally)
}
