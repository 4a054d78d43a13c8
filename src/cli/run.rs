//! `bank run`, which executes a set file, and the entry point of the prompt of `bank client`.

use std::cell::{Cell, LazyCell};
use std::collections::BTreeSet;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use crossbeam::channel::Receiver;

use crate::base::config::{Keep, Locks, MovedAccounts, Settings, Timeouts, Topology};
use crate::base::{os, shell};
use crate::cli::bank_choice::{BankChoice, BankFlags, advise_larger_bank, stored_identities, stored_moves};
use crate::cli::output::tables;
use crate::cli::prompt::{EarlyExit, SKIPPED_TRANSFERS, comment, interact};
use crate::cli::run_warnings::{
    note_lock_flags, warn_of_absent_clusters, warn_of_missing_reshard, warn_of_unknown_accounts,
};
use crate::cli::tour::{self, FigureSource, PageDir};
use crate::cli::{demo, reshard, story};
use crate::client::config_file::ClusterConfig;
use crate::node::bank_dir::{remove_server_dirs, undo_interrupted};
use crate::operate::configuration::{self, advise_start};
use crate::runner::capacity::shared_timeouts;
use crate::runner::cluster::{DataDir, Fleet, Processes, ThreadFleet};
use crate::runner::json::SetJson;
use crate::runner::report::{RowOutcome, RowReport, ServerState, SetReport};
use crate::runner::{Factory, RunOptions, Runner, tracing};
use crate::set_file::{
    self, Commas, LeftOutSet, MistakeAtLine, ParseError, ReportNote, RowMistake, SetCommand, SetFile,
    parse_sets,
};
use crate::terminal::exit::{CommandError, Exit, ResultExt};
use crate::terminal::print::{self, layout};
use crate::terminal::signals;

/// The default limit on the number of concurrent transactions.
pub const IN_FLIGHT: u32 = 8192;

/// Arguments of `bank run`.
#[derive(Default)]
pub struct RunArgs {
    /// The set file or story. `None` runs the demo.
    pub file: Option<PathBuf>,
    pub commas: Commas,
    pub bank: BankFlags,
    /// The number of the first set to run.
    pub from_set: Option<u64>,
    pub options: RunOptions,
    pub keep: Keep,
    pub locks: Locks,
    pub data_dir: Option<PathBuf>,
    pub fresh: bool,
    /// Use the servers of this configuration instead of starting some.
    pub config: Option<PathBuf>,
    pub interactive: bool,
    pub json: bool,
    /// The directory for the trace page, which draws the messages of each transaction.
    pub trace: Option<PathBuf>,
    /// Keep transfers running in the background during the tour.
    pub load: bool,
}

impl RunArgs {
    /// Returns the arguments of `bank demo`.
    pub fn demo(interactive: bool, json: bool) -> RunArgs {
        let options = RunOptions { in_flight: IN_FLIGHT as usize, progress: !json, ..RunOptions::default() };
        RunArgs { options, interactive, json, ..RunArgs::default() }
    }

    /// Whether the run invites other clients to the servers that it starts.
    fn shows_addresses(&self) -> bool {
        self.file.is_none() && self.config.is_none() && (self.interactive || self.load)
    }
}

/// Runs a set file, a story or the tour, either to its end or at a prompt.
pub fn run(args: RunArgs) -> Result<Exit, CommandError> {
    if let Some(path) = args.file.as_deref().filter(|path| story::is_story(path)) {
        return story::run(path, &args);
    }
    let PreparedRun { mut runner, file, first_set, figures, is_tour, _page_dir } =
        prepare_run(&args, signals::interrupt()?)?;
    let _load =
        args.shows_addresses().then(|| demo::start_services(&mut runner, &file, args.load)).transpose()?;
    if args.interactive {
        let result = interact(&mut runner, &file, first_set, figures, is_tour);
        return conclude(&runner, &file, result);
    }
    let result = run_all(&mut runner, &file, first_set, figures, args.json);
    let succeeds = result.is_ok() && file.left_out.is_empty() && runner.describe_unknown().is_none();
    // If a set has failed, the page shows the sets before that one.
    let written = match runner.write_trace() {
        Err(e) => Err(EarlyExit::Failed(e)),
        // Suggestions would hide the reason why a run does not succeed.
        Ok(Some(page)) if succeeds && !args.json => {
            print::line(tour::ending(page, is_tour)).map_err(EarlyExit::from)
        }
        Ok(Some(page)) => {
            print::note(format_args!("trace: {}", page.display()));
            Ok(())
        }
        Ok(None) => Ok(()),
    };
    if let Some(note) = runner.servers.exit_warning() {
        print::note(note);
    }
    conclude(&runner, &file, result.and(written))
}

/// Runs a prompt for servers that run elsewhere, and does not change their state on attaching or on
/// exit.
pub fn prompt(path: &Path) -> Result<Exit, CommandError> {
    let config = configuration::load_current(path)?;
    let path = path.to_path_buf();
    let factory: Factory = Box::new(move || require_reachable(Processes::attach(&config.context)?, &path));
    let mut runner =
        create_runner(factory, RunOptions { in_flight: 1, ..RunOptions::default() }, signals::interrupt()?)?;
    let file = SetFile::default();
    let result = interact(&mut runner, &file, 0, FigureSource::OfRun, false);
    conclude(&runner, &file, result)
}

/// Creates a runner. Every failure is a usage error, because nothing has run yet.
fn create_runner(
    factory: Factory,
    options: RunOptions,
    interrupt: Receiver<()>,
) -> Result<Runner, CommandError> {
    Runner::new(factory, options, Some(interrupt)).map_err(CommandError::usage)
}

/// Converts the result of a run into the exit code or the error of the command. Every exit code but
/// 0 comes with its reason, which is printed last.
fn conclude(runner: &Runner, file: &SetFile, result: Result<(), EarlyExit>) -> Result<Exit, CommandError> {
    let ended = match result {
        Ok(()) => check_left_out(file),
        Err(EarlyExit::Output(e)) if e.kind() == ErrorKind::BrokenPipe => check_left_out(file),
        Err(EarlyExit::Output(e)) => Err(CommandError::failure(e).about("standard output cannot be written")),
        Err(EarlyExit::Failed(e)) if e.exit == Exit::Interrupted => Err(e),
        // Transactions may have run, so this is no usage error, whatever caused it.
        Err(EarlyExit::Failed(e)) => Err(CommandError::failure(e)),
    };

    match (ended, runner.describe_unknown()) {
        (Ok(()), None) => Ok(Exit::Success),
        (Ok(()), Some(unknown)) => Err(CommandError::new(Exit::Unknown, unknown)),
        (Err(error), None) => Err(error),
        (Err(error), Some(unknown)) => {
            print::note(format_args!("warning: {unknown}"));
            Err(error)
        }
    }
}

fn check_left_out(file: &SetFile) -> Result<(), CommandError> {
    if file.left_out.is_empty() {
        return Ok(());
    }
    let sets = layout::joined(file.left_out.iter().map(|set| format!("set {}", set.number)));
    Err(CommandError::failure(format!("the run has left out {sets}, for servers that the bank lacks")))
}

/// A run whose servers are up.
struct PreparedRun {
    runner: Runner,
    file: SetFile,
    /// The index of the first set to run.
    first_set: usize,
    figures: FigureSource,
    is_tour: bool,
    _page_dir: Option<PageDir>,
}

/// Checks the arguments and the set file, prepares the directories, and starts the servers. With
/// `--fresh`, this deletes the servers' old directories.
///
/// Unless it runs with `--config`, the tour is traced even without `--trace`, into a new temporary
/// directory.
fn prepare_run(args: &RunArgs, interrupt: Receiver<()>) -> Result<PreparedRun, CommandError> {
    let name = args.file.as_ref().map_or("demo".into(), |path| path.display().to_string());
    let config = args.config.as_deref().map(configuration::load).transpose()?;
    if config.as_ref().is_some_and(|config| !config.context.founding_clusters().lineups().is_empty()) {
        return Err(CommandError::usage(
            "set files number the servers cluster by cluster, but those of this bank have changed; use the \
             prompt of `bank client`, or run the file on a bank of its own",
        ));
    }
    let bytes = args.file.as_deref().map_or(Ok(tour::FILE.into()), set_file::read);
    let bytes = bytes.or_usage(format_args!("{name}: cannot be read"))?;
    let is_tour = bytes == tour::FILE.as_bytes();
    let needs_page_dir = is_tour && args.trace.is_none() && config.is_none();
    if let Some(dir) = &args.data_dir {
        undo_interrupted(dir)?;
    }
    let choice = BankChoice::new(args, &bytes, config.as_ref().map(|c| c.context.topology))?;
    let topology = choice.topology;
    let is_stored = |dir: &Path| !args.fresh && stored_identities(dir).next().is_some();
    let is_new_bank = config.is_none() && !args.data_dir.as_deref().is_some_and(is_stored);
    let options = RunOptions {
        reset_each_set: choice.resets_each_set,
        has_background_load: args.load,
        is_private_bank: is_new_bank && !args.shows_addresses(),
        ..args.options
    };
    let moved = match (&config, &args.data_dir) {
        (Some(config), _) => config.context.account_map().moved().clone(),
        (None, Some(dir)) if !args.fresh => stored_moves(dir),
        _ => MovedAccounts::default(),
    };
    let file = if is_tour {
        tour::parse(&topology, &moved)
    } else {
        parse_sets(&bytes, &topology, moved, args.commas)
    };
    let larger_bank = LazyCell::new(|| advise_larger_bank(&bytes, args.commas, &topology));
    let describe = |fault| describe_fault(&name, fault, &topology, config.as_ref(), &larger_bank);
    let mut file = file.map_err(|fault| CommandError::usage(describe(fault)))?;
    for warning in &file.warnings {
        print::note(format_args!("warning: {name}:{warning}"));
    }
    choice.announce(&name);
    let mut first_set = 0;
    if let Some(number) = args.from_set {
        first_set = file.find_set(number, 0).or_usage("--from-set")?;
        let first_line = file.sets[first_set].line;
        file.left_out.retain(|set| set.fault.0 > first_line);
    }
    for LeftOutSet { number, fault } in &file.left_out {
        let why = describe(fault.clone());
        print::note(format_args!("error: set {number} is left out: {why}"));
    }
    if first_set > 0 && !options.reset_each_set {
        print::note(format_args!("warning: {name}: {SKIPPED_TRANSFERS}"));
    }
    warn_of_absent_clusters(&name, &file, &topology);
    args.keep.validate().map_err(|e| CommandError::usage(format!("--{}", e.replacen('_', "-", 1))))?;
    if args.options.reset_each_set && (args.data_dir.is_some() || args.config.is_some()) {
        let what = "works only with servers in temporary directories, not with --data-dir or --config";
        return Err(CommandError::usage(what).about("--reset-each-set"));
    }
    if options.apply_reshard && config.is_some() {
        return Err(CommandError::usage(crate::runner::reshard::NEEDS_THREADS).about("--apply-reshard"));
    }
    let changes_links = |row: &SetCommand| matches!(row, SetCommand::Partition(_) | SetCommand::Heal);
    if config.is_some() && file.commands().any(changes_links) {
        return Err(CommandError::usage(crate::runner::partition::NEEDS_THREADS).about(&name));
    }
    if options.apply_reshard {
        warn_of_missing_reshard(&name, &file);
    }
    if let Some(dir) = &args.trace {
        if config.is_some() {
            return Err(CommandError::usage(tracing::NEEDS_THREADS).about("--trace"));
        }
        tracing::create_page_dir(dir).map_err(|e| e.about("--trace"))?;
    }
    // This comes after all checks, so that a refused command removes nothing.
    if let Some(dir) = &args.data_dir {
        let prepared = if args.fresh { remove_server_dirs(dir) } else { check_founders_only(dir) };
        prepared.map_err(|e| e.about("--data-dir"))?;
    }
    let mut runner = create_runner(factory(args, config, topology)?, options, interrupt)?;
    runner.letters = file.letters;
    warn_of_unknown_accounts(&name, &file, &mut runner);
    // The tour demonstrates a lock conflict itself, and with `--config` the configuration sets the
    // lock mode.
    if !is_tour && args.config.is_none() {
        note_lock_flags(&name, &file, &topology, options, args.locks);
    }
    let page_dir = needs_page_dir.then(PageDir::create).transpose()?;
    if let Some(dir) = args.trace.as_deref().or(page_dir.as_ref().map(PageDir::path)) {
        runner.start_trace(dir, &name, &file)?;
    }
    // The burst of load runs on the default bank, so its figures say nothing about any other.
    let is_default_bank = args.config.is_none()
        && args.data_dir.is_none()
        && args.locks == Locks::default()
        && topology == Topology::default();
    let figures =
        if is_tour && is_default_bank && !args.load { FigureSource::UnderLoad } else { FigureSource::OfRun };
    Ok(PreparedRun { runner, file, first_set, figures, is_tour, _page_dir: page_dir })
}

/// Describes a mistake in the file `name`. For an unknown server, it adds how to get a bank that
/// has one.
fn describe_fault(
    name: &str,
    fault: MistakeAtLine,
    topology: &Topology,
    config: Option<&ClusterConfig>,
    larger_bank: &str,
) -> String {
    let advice = match (&fault, config) {
        ((_, RowMistake::UnknownServer { .. }), None) => larger_bank,
        ((_, RowMistake::UnknownServer { .. }), Some(config))
            if config.context.roster() != topology.roster() =>
        {
            "; set files cannot name the servers of added clusters"
        }
        _ => "",
    };
    format!("{}{advice}", ParseError::new(name, fault))
}

/// Returns a factory that connects to the servers of `config`, or else starts servers in this
/// process.
fn factory(
    args: &RunArgs,
    config: Option<ClusterConfig>,
    topology: Topology,
) -> Result<Factory, CommandError> {
    if let Some((config, path)) = config.zip(args.config.clone()) {
        let connect = move || require_reachable(Processes::connect_and_recover(&config.context)?, &path);
        return Ok(Box::new(connect));
    }
    let timeouts = timeouts_of_run(&topology)?;
    let data_dir = args.data_dir.clone();
    let settings = Settings { keep: args.keep, locks: args.locks, timeouts, ..Settings::default() };
    let is_first = Cell::new(true);
    Ok(Box::new(move || {
        let data = data_dir.clone().map_or_else(DataDir::temporary, |dir| Ok(DataDir::Kept(dir)))?;
        let description = describe_data_dir(&data);
        let cluster = ThreadFleet::start_directed(topology, settings, data)?;
        if is_first.replace(false) {
            print::note(format_args!("data directory: {description}"));
        }
        Ok(Box::new(cluster))
    }))
}

/// Returns the timeouts of the servers that a run starts. Tests choose others with
/// `BANK_TEST_TIMEOUTS`, to show that no outcome depends on them.
fn timeouts_of_run(topology: &Topology) -> Result<Timeouts, CommandError> {
    const VARIABLE: &str = "BANK_TEST_TIMEOUTS";
    let timeouts = match std::env::var(VARIABLE) {
        Ok(table) => toml::from_str(&table).or_usage(VARIABLE)?,
        Err(_) => shared_timeouts(topology),
    };
    timeouts.validate().or_usage(VARIABLE)?;
    // P7: the coordinator's session outlasts any pause at the prompt.
    Ok(Timeouts { session_idle_timeout_ms: Timeouts::MAX_SESSION_IDLE_MS, ..timeouts })
}

/// Refuses a data directory that contains added clusters. A run starts only the founding clusters,
/// and those may depend on the added ones (G2).
fn check_founders_only(data: &Path) -> Result<(), CommandError> {
    if stored_identities(data).all(|identity| identity.topology.roster().has_server(identity.server)) {
        return Ok(());
    }
    let shown = data.display();
    let word = shell::quoted(data);
    Err(CommandError::usage(format!(
        "{shown} has added clusters; start them with `bank up {word}`, and use --config {word} instead"
    )))
}

/// Returns `fleet`, or an error if none of its servers answers.
fn require_reachable(fleet: Processes, config: &Path) -> Result<Box<dyn Fleet>, CommandError> {
    let mut servers = fleet.context().roster().servers();
    match servers.all(|server| fleet.state(server) == ServerState::Crashed) {
        true => Err(CommandError::usage(advise_start(fleet.context(), config))),
        false => Ok(Box::new(fleet)),
    }
}

fn describe_data_dir(data: &DataDir) -> String {
    let path = data.path().display();
    match data {
        DataDir::Kept(_) => path.to_string(),
        DataDir::Temporary(dir) => {
            let kind = if os::is_tmpfs(dir.path()) { "a tmpfs, so syncs cost nothing" } else { "on disk" };
            format!("{path} (temporary, {kind}, removed at the end)")
        }
    }
}

fn run_all(
    runner: &mut Runner,
    file: &SetFile,
    first_set: usize,
    figures: FigureSource,
    as_json: bool,
) -> Result<(), EarlyExit> {
    let sets = &file.sets[first_set..];
    for (done, set) in sets.iter().enumerate() {
        if !as_json && done > 0 {
            print::line("")?;
        }
        if !as_json && !file.comment(set).is_empty() {
            print::line(format_args!("{}\n", comment(file, set)))?;
        }
        match reshard::kept_moves(runner) {
            Some(note) if as_json => print::note(format_args!("note: set {}: {note}", set.number)),
            Some(note) => print::line(layout::fold(&note))?,
            None => {}
        }
        let mut report = runner.run_set(set)?;
        if as_json {
            report.reshard = file
                .requested_reports(set)
                .any(|note| note == ReportNote::Reshard)
                .then(|| runner.plan_reshard(&report))
                .transpose()?;
            let plan = report.reshard.as_mut().filter(|_| runner.applies_reshards());
            let applied = plan.map(|plan| reshard::apply(runner, plan)).transpose();
            let mut out = print::buffered();
            print::json_line(&mut out, &SetJson(&report))?;
            out.flush()?;
            if let Some(text) =
                applied?.filter(|_| report.reshard.as_ref().is_some_and(|plan| !plan.is_applied))
            {
                print::note(text);
            }
            for cuts in &report.performance.mended {
                let subject = format!("note: set {}: the partition of row {}", set.number, cuts.n);
                print::note(tables::mended(&subject, cuts));
            }
            let order = tables::order_note(&report);
            if !order.is_empty() {
                print::note(format_args!("note: {order}"));
            }
            continue;
        }
        let has_db = file.requested_reports(set).any(|note| note == ReportNote::Db);
        print::line(after_set(&report, !has_db))?;
        let is_last = done + 1 == sets.len();
        for note in file.requested_reports(set).filter(|note| !(is_last && *note == ReportNote::Performance))
        {
            print::line(tour::requested_report(runner, file, note, &report, figures)?)?;
        }
    }
    if !as_json {
        print::line(tour::last_figures(runner, figures)?)?;
    }
    Ok(())
}

/// Formats the output that follows each set in a run without a prompt.
fn after_set(report: &SetReport, with_balances: bool) -> String {
    let mut parts = vec![tables::outcomes(report)];
    let may_change = |row: &&RowReport| matches!(row.outcome, RowOutcome::Committed | RowOutcome::Unknown);
    let mut accounts = BTreeSet::new();
    for row in report.results.iter().filter(may_change).filter(|row| row.command.is_write()) {
        accounts.extend(row.command.accounts());
    }
    for late in report.resolved.iter().filter(|late| late.outcome == RowOutcome::Committed) {
        accounts.extend(late.command.accounts());
    }
    let mut changed = report.modified.clone();
    changed.retain(|account, _| accounts.contains(account));
    if with_balances && !changed.is_empty() {
        let table = tables::balances(
            &changed,
            &report.performance.servers,
            tables::RowLimit::Abridged,
            report.notation,
        );
        parts.push(format!("\n{}\n{table}", layout::Tone::Title.paint("Changed balances:")));
    }
    layout::stack(parts)
}
