//! `bank run`, and the start of the prompt of `bank client`.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use crossbeam::channel::Receiver;

use crate::commands::capacity::shared_timeouts;
use crate::commands::cluster::{Cluster, DataDir, Fleet, Processes, remove_server_dirs};
use crate::commands::configuration::{self, advise_start};
use crate::commands::exit::CommandError;
use crate::commands::interactive::interact;
use crate::commands::report::json::Json;
use crate::commands::report::{RowOutcome, RowReport, ServerState, SetReport, layout, tables};
use crate::commands::runner::{Factory, Options, Runner};
use crate::commands::tour::{self, PageDir};
use crate::commands::{demo, inspect, signals, tracing};
use crate::config::{Keep, Locks, Settings, Topology};
use crate::print;
use crate::storage::{FileDisk, read_identity};
use crate::testset::{self, Note, Set, SetFile, parse, shape};

pub use crate::commands::exit::{Exit, deliver};

/// How many transactions are in progress at the same time by default.
pub const IN_FLIGHT: u32 = 8192;

/// Arguments of `bank run`.
pub struct RunArgs {
    /// Run the demo if there is none.
    pub file: Option<PathBuf>,
    pub topology: Topology,
    /// Whether no flag chose the clusters, servers or accounts, so that the data directory or the
    /// file may.
    pub is_shape_open: bool,
    pub options: Options,
    pub keep: Keep,
    pub locks: Locks,
    pub data_dir: Option<PathBuf>,
    pub fresh: bool,
    /// Use the servers of this configuration instead of starting some.
    pub config: Option<PathBuf>,
    pub interactive: bool,
    pub json: bool,
    /// The directory for a page that shows how the transactions travelled.
    pub trace: Option<PathBuf>,
    /// Keep transfers flowing beside the tour.
    pub load: bool,
}

impl RunArgs {
    /// Arguments of `bank demo`.
    pub fn demo(interactive: bool, json: bool) -> RunArgs {
        let in_flight = IN_FLIGHT as usize;
        RunArgs {
            file: None,
            topology: Topology::default(),
            is_shape_open: false,
            options: Options { in_flight, race: false, reset_each_set: false, progress: !json },
            keep: Keep::default(),
            locks: Locks::default(),
            data_dir: None,
            fresh: false,
            config: None,
            interactive,
            json,
            trace: None,
            load: false,
        }
    }
}

/// Runs a set file. Prints errors.
pub fn run(args: RunArgs) -> Exit {
    let interrupt = match signals::interrupt() {
        Ok(interrupt) => interrupt,
        Err(e) => return e.report(),
    };
    let (mut runner, file, _page_dir) = match prepare_run(&args, interrupt) {
        Ok(prepared) => prepared,
        Err(e) => return e.report(),
    };
    let has_addresses = args.file.is_none() && args.config.is_none() && (args.interactive || args.load);
    let _load = match has_addresses.then(|| demo::open(&mut runner, &file, args.load)).transpose() {
        Ok(load) => load,
        Err(e) => return e.report(),
    };
    if args.interactive {
        let result = interact(&mut runner, &file);
        return conclude(&runner, result);
    }
    let result = run_all(&mut runner, &file, args.json);
    // After a failure, the page shows the sets before it.
    let written = runner.write_trace().map_err(Ended::Failed).and_then(|page| match page {
        Some(page) if result.is_ok() && !args.json => Ok(print::line(tour::ending(page, false))?),
        page => {
            page.into_iter().for_each(|page| print::note(format_args!("trace: {}", page.display())));
            Ok(())
        }
    });
    runner.servers.farewell().into_iter().for_each(print::note);
    conclude(&runner, result.and(written))
}

/// Runs a prompt for servers that run elsewhere, and leaves them as they are.
pub fn prompt(config: &Path) -> Exit {
    let attached = || {
        let path = config.to_path_buf();
        let config = configuration::load(config)?;
        let interrupt = signals::interrupt()?;
        let options = Options { in_flight: 1, race: false, reset_each_set: false, progress: false };
        let factory: Factory = Box::new(move || reached(Processes::attach(config.clone())?, &path));
        begin(factory, options, interrupt)
    };
    match attached() {
        Err(e) => e.report(),
        Ok(mut runner) => {
            let result = interact(&mut runner, &SetFile::default());
            conclude(&runner, result)
        }
    }
}

/// Creates a runner. Every failure is a usage error, because nothing has run yet.
fn begin(factory: Factory, options: Options, interrupt: Receiver<()>) -> Result<Runner, CommandError> {
    Runner::new(factory, options, Some(interrupt)).map_err(|e| CommandError { exit: Exit::Usage, ..e })
}

fn conclude(runner: &Runner, result: Result<(), Ended>) -> Exit {
    let written = match result {
        Ok(()) => Ok(()),
        Err(Ended::Output(e)) => Err(e),
        Err(Ended::Failed(e)) if e.exit == Exit::Interrupted => return e.exit,
        // Transactions may have run, so this is no usage error, whatever caused it.
        Err(Ended::Failed(e)) => return CommandError::failure(e).report(),
    };
    match print::delivered(written) {
        false => Exit::Failure,
        true if runner.has_unknown() => Exit::Unknown,
        true => Exit::Success,
    }
}

/// Why a run ended early.
pub(super) enum Ended {
    Failed(CommandError),
    Output(io::Error),
}

impl From<CommandError> for Ended {
    fn from(e: CommandError) -> Ended {
        Ended::Failed(e)
    }
}

impl From<io::Error> for Ended {
    fn from(e: io::Error) -> Ended {
        Ended::Output(e)
    }
}

/// Checks all arguments and the set file before anything is started or changed. The tour is
/// recorded even without `--trace`, and then has a directory of its own.
fn prepare_run(
    args: &RunArgs,
    interrupt: Receiver<()>,
) -> Result<(Runner, SetFile, Option<PageDir>), CommandError> {
    let usage = |what: String| CommandError::usage(what);
    let name = args.file.as_ref().map_or("demo".into(), |path| path.display().to_string());
    let config = args.config.as_deref().map(configuration::load).transpose()?;
    let unread = |e| CommandError::usage(format!("{name}: cannot be read: {e}"));
    let bytes = args.file.as_deref().map_or(Ok(tour::FILE.into()), testset::read).map_err(unread)?;
    let needs_page_dir = bytes == tour::FILE.as_bytes() && args.trace.is_none() && config.is_none();
    let (topology, file) =
        parse_file(args, &name, bytes, config.as_ref().map(|config| config.context.topology))?;
    if args.options.reset_each_set && (args.data_dir.is_some() || args.config.is_some()) {
        return Err(usage(
            "--reset-each-set: goes with servers in temporary directories only, neither with \
             --data-dir nor with --config"
                .into(),
        ));
    }
    if let Some(dir) = &args.trace {
        if config.is_some() {
            return Err(usage(format!("--trace: {}", tracing::ELSEWHERE)));
        }
        tracing::create(dir).map_err(|e| e.about("--trace"))?;
    }
    if args.fresh
        && let Some(dir) = &args.data_dir
    {
        remove_server_dirs(dir).map_err(|e| e.about("--data-dir"))?;
    }
    args.keep.validate().map_err(|e| usage(format!("--{}", e.replacen('_', "-", 1))))?;
    let timeouts = shared_timeouts(&topology);
    let settings = Settings { keep: args.keep, locks: args.locks, timeouts, ..Settings::default() };
    let data_dir = args.data_dir.clone();
    let factory: Factory = match config {
        Some(config) => {
            let path = args.config.clone().unwrap_or_default();
            Box::new(move || reached(Processes::connect(config.clone())?, &path))
        }
        None => Box::new(move || {
            let data = match &data_dir {
                Some(dir) => DataDir::Kept(dir.clone()),
                None => DataDir::temporary()?,
            };
            let place = place_of(&data);
            let cluster = Cluster::start(topology, settings, data)?;
            print::note(format_args!("data directory: {place}"));
            Ok(Box::new(cluster) as Box<dyn Fleet>)
        }),
    };
    let mut runner = begin(factory, args.options, interrupt)?;
    warn_of_unknown(&name, &file, &mut runner);
    let page_dir = needs_page_dir.then(PageDir::create).transpose()?;
    if let Some(dir) = args.trace.as_deref().or(page_dir.as_ref().map(PageDir::path)) {
        runner.trace(dir, &name, &file)?;
    }
    Ok((runner, file, page_dir))
}

/// Parses the set file, and returns the bank on which it runs: that of the configuration, of the
/// flags, of the data directory, or the one that the file suggests.
fn parse_file(
    args: &RunArgs,
    name: &str,
    bytes: Vec<u8>,
    configured: Option<Topology>,
) -> Result<(Topology, SetFile), CommandError> {
    let mut topology = configured.unwrap_or(args.topology);
    topology.validate().map_err(CommandError::usage)?;
    let mut reason = None;
    if args.is_shape_open && configured.is_none() {
        let kept = args.data_dir.as_deref().filter(|_| !args.fresh).and_then(kept_topology);
        let found = match kept {
            Some(kept) => Some((kept, "the data directory holds it".to_string())),
            None => shape::guess(&bytes, &topology).map(|guess| (guess.topology, guess.evidence)),
        };
        if let Some((found, why)) = found {
            let found = Topology { initial_balance: topology.initial_balance, ..found };
            found.validate().map_err(CommandError::usage)?;
            (reason, topology) = ((found != topology).then_some(why), found);
        }
    }
    let parsed = if bytes == tour::FILE.as_bytes() {
        tour::parse(name, &topology)
    } else {
        parse(name, &bytes, &topology)
    };
    let file = parsed.map_err(|e| {
        let is_too_small = configured.is_none() && e.message.starts_with("unknown server");
        let advice = if is_too_small { "; --clusters and --servers choose another bank" } else { "" };
        CommandError::usage(format!("{e}{advice}"))
    })?;
    for warning in &file.warnings {
        print::note(format_args!("warning: {name}:{warning}"));
    }
    if let Some(why) = reason {
        let Topology { clusters, servers_per_cluster, accounts, .. } = topology;
        print::note(format_args!(
            "{name} runs on {} of {} with {accounts} accounts, because {why} (--clusters {clusters} --servers \
             {servers_per_cluster} --accounts {accounts})",
            layout::count(clusters.into(), "cluster"),
            layout::count(servers_per_cluster.into(), "server"),
        ));
    }
    Ok((topology, file))
}

/// The topology of the bank in a data directory, if it holds one.
fn kept_topology(data: &Path) -> Option<Topology> {
    let dirs = inspect::servers(data).ok()?;
    dirs.iter()
        .find_map(|dir| read_identity(&FileDisk::look(dir)).ok())
        .map(|(identity, _)| identity.topology)
}

/// Names accounts that the bank does not have. It may have more than it began with.
fn warn_of_unknown(name: &str, file: &SetFile, runner: &mut Runner) {
    let mut unknown = file.unknown_accounts(runner.topology());
    if unknown.is_empty() {
        return;
    }
    let accounts = runner.servers.count_accounts();
    unknown.retain(|account| runner.servers.shard_of(*account).is_none());
    if let Some(first) = unknown.first() {
        print::note(format_args!(
            "warning: {name}: names {} accounts beyond 1 to {accounts}, such as {first}; their transactions \
             abort with unknown-account (see --accounts)",
            unknown.len(),
        ));
    }
}

/// Refuses a bank if none of its servers answers.
fn reached(fleet: Processes, config: &Path) -> Result<Box<dyn Fleet>, CommandError> {
    let mut servers = fleet.context().roster().servers();
    match servers.all(|server| fleet.state(server) == ServerState::Crashed) {
        true => Err(CommandError::usage(advise_start(fleet.context(), config))),
        false => Ok(Box::new(fleet)),
    }
}

fn place_of(data: &DataDir) -> String {
    let path = data.path().display();
    match data {
        DataDir::Kept(_) => path.to_string(),
        DataDir::Temporary(dir) => {
            let kind = if is_tmpfs(dir.path()) { "a tmpfs, so syncs cost nothing" } else { "on disk" };
            format!("{path} (temporary, {kind}, removed at the end)")
        }
    }
}

/// Whether a path lies on a tmpfs, where syncs cost nothing.
fn is_tmpfs(path: &Path) -> bool {
    use std::os::unix::ffi::OsStrExt;
    let Ok(path) = std::ffi::CString::new(path.as_os_str().as_bytes()) else { return false };
    let mut info = std::mem::MaybeUninit::<libc::statfs>::uninit();
    // SAFETY: the path is a terminated string, and statfs fills the whole structure when it returns
    // 0.
    unsafe {
        libc::statfs(path.as_ptr(), info.as_mut_ptr()) == 0
            && info.assume_init().f_type == libc::TMPFS_MAGIC as libc::__fsword_t
    }
}

fn run_all(runner: &mut Runner, file: &SetFile, as_json: bool) -> Result<(), Ended> {
    for (done, set) in file.sets.iter().enumerate() {
        if !as_json && done > 0 {
            print::line("")?;
        }
        if !as_json && !file.comment(set).is_empty() {
            print::line(format_args!("{}\n", comment(file, set)))?;
        }
        let mut report = runner.run_set_of(file, set)?;
        if as_json {
            report.reshard = file.notes(set).any(|note| note == Note::Reshard).then(|| runner.plan(&report));
            let mut out = print::buffered();
            print::json_line(&mut out, &Json(&report))?;
            out.flush()?;
            continue;
        }
        let has_db = file.notes(set).any(|note| note == Note::Db);
        print::line(after_set(&report, !has_db))?;
        let is_last = done + 1 == file.sets.len();
        for note in file.notes(set).filter(|note| !(is_last && *note == Note::Performance)) {
            print::line(tour::answer(runner, file, note, &report)?)?;
        }
    }
    if !as_json {
        print::line(tour::figures(runner)?)?;
    }
    Ok(())
}

/// The comment above a set, folded.
pub(super) fn comment(file: &SetFile, set: &Set) -> String {
    let is_visible = |c: &char| *c == '\n' || !print::is_hidden(*c);
    layout::fold(&file.comment(set).chars().filter(is_visible).collect::<String>())
}

/// The output after each set of a run without a prompt.
fn after_set(report: &SetReport, with_balances: bool) -> String {
    let mut parts = vec![
        layout::fold(&tables::summary(report)),
        tables::results(report, tables::Rows::Abridged),
        tables::resolved(report),
    ];
    let may_change = |row: &&RowReport| matches!(row.outcome, RowOutcome::Committed | RowOutcome::Unknown);
    let mut accounts = BTreeSet::new();
    for transfers in report.results.iter().filter(may_change).filter_map(RowReport::transfers) {
        accounts.extend(transfers.iter().flat_map(|transfer| [transfer.from, transfer.to]));
    }
    let mut changed = report.modified.clone();
    changed.retain(|account, _| accounts.contains(account));
    if with_balances && !changed.is_empty() {
        let table = tables::balances(&changed, &report.performance.servers, tables::Rows::Abridged);
        parts.push(format!("\n{}\n{table}", layout::Tone::Title.paint("Changed balances:")));
    }
    layout::stack(parts)
}

/// Whether standard input and standard output are a terminal.
pub fn at_terminal() -> bool {
    io::stdin().is_terminal() && print::out_is_terminal()
}
