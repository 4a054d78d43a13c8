//! `bank bench`: puts load on a bank with durable logs and measures its throughput, latency and use
//! of resources.
//!
//! The servers are threads of this process, processes on this machine, or a bank that is already
//! running. The clients are one thread with real connections, or, for named accounts, one thread
//! for each batch in flight. A run has a result only if the bank passes the final
//! [`check`](mod@check) of its state.
//!
//! The benchmark knows nothing about how a server works. It measures what any client could see, and
//! adds only figures from the kernel and the servers' own counters.

mod application;
mod callers;
mod check;
mod describe;
mod draw;
mod drive;
mod figures;
pub mod floor;
mod machine;
mod named;
mod plot;
mod report;
pub mod stepped;
mod usage;

use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

pub use application::Application;
pub use application::users::UserLoad;
pub use callers::Interface;
pub use draw::{Mix, SMALL_BANK_READS};
pub use drive::{EndCondition, Load, MAX_BATCH};

use crate::base::config::{Locks, Settings, Topology};
use crate::base::os;
use crate::base::os::{durable, flush};
use crate::base::types::NodeId;
use crate::base::vec_map::VecMap;
use crate::bench::draw::OpGenerator;
use crate::bench::figures::{CLIENTS, Figures, ResourceUse};
use crate::bench::named::Twins;
use crate::cli::{build, local};
use crate::client::config_file::{self, ClusterConfig};
use crate::node::health::poll;
use crate::operate::init::{Access, InitArgs, init, port_stride};
use crate::runner::cluster::{DataDir, Fleet, Processes, ThreadFleet};
use crate::terminal::exit::{CommandError, Exit, ResultExt, cannot_be, deliver};
use crate::terminal::print::layout::fold;
use crate::terminal::print::progress;
use crate::terminal::{print, signals};

/// The location of the servers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Deployment {
    /// In threads of this process.
    Threads,
    /// In processes that are started for the run.
    Processes,
    /// In a running bank with this configuration.
    Existing(PathBuf),
}

/// Arguments of `bank bench`.
#[derive(Clone, Debug)]
pub struct BenchArgs {
    pub deployment: Deployment,
    /// Whether the user has already agreed that the balances of a running bank change.
    pub is_confirmed: bool,
    /// Whether each server thread is pinned to a core, including those of the [`floor`].
    pub pinned: bool,
    pub locks: Locks,
    /// Whether connections with started processes are encrypted.
    pub tls: bool,
    /// The topology of a bank that is started for the run.
    pub topology: Topology,
    /// The directory in which such a bank keeps its logs. They go into a new subdirectory, which is
    /// removed at the end.
    pub data_dir: Option<PathBuf>,
    pub load: Load,
    pub mix: Mix,
    /// Whether the transfers have keys, and go between named accounts.
    pub named: bool,
    /// The interface through which transfers of named accounts reach the bank.
    pub interface: Interface,
    /// The reads that are measured instead of transfers.
    pub application: Option<Application>,
    /// The skew of the choice of accounts, from 0 to 1; see [`draw`].
    pub skew: f64,
    pub seed: u64,
    /// If set, the [`floor`] is measured too, for this duration.
    pub floor: Option<Duration>,
    /// Make many runs, and write a page with their results into this directory.
    pub report: Option<PathBuf>,
    pub json: bool,
}

/// Runs the benchmark.
pub fn run(args: &BenchArgs) -> Result<Exit, CommandError> {
    if args.named
        && args.application.is_none()
        && args.load.clients * args.load.in_flight > named::MAX_THREADS
    {
        return Err(CommandError::usage(format!(
            "--named needs a thread for each batch in flight; --clients times --in-flight may be at most {}",
            named::MAX_THREADS
        )));
    }
    if let Deployment::Existing(config) = &args.deployment {
        confirm(config, args.is_confirmed)?;
    }
    let stop = Arc::new(AtomicBool::new(false));
    let signalled = stop.clone();
    signals::on_termination(move || signalled.store(true, Ordering::Relaxed))?;
    let output = match &args.application {
        Some(application) => application::measure(args, application, &stop)?,
        None => measure_transfers(args, &stop)?,
    };
    if !build::IS_FAST_BUILD {
        print::note(format_args!("warning: {}", build::SLOW_BUILD));
    }
    Ok(deliver(output, if stop.load(Ordering::Relaxed) { Exit::Interrupted } else { Exit::Success }))
}

/// Makes one run or a report, and returns the text or the JSON of the results.
fn measure_transfers(args: &BenchArgs, stop: &AtomicBool) -> Result<String, CommandError> {
    let figures = match &args.report {
        Some(dir) => {
            durable::create_dirs(dir).or_usage(cannot_be("created", dir))?;
            report::write(args, dir, stop)
        }
        None => measure(args, BankUnderTest::start(args).map_err(CommandError::usage)?, stop),
    };
    let figures = figures.map_err(CommandError::failure)?;
    if args.json {
        return Ok(figures.json().to_string());
    }
    let description = fold(&figures.description);
    let checked = fold(&figures.checked);
    Ok(format!("{description}\n\n{}\n{}\n{checked}", figures.headline(), figures.table()))
}

/// Reads the configuration file of a bank.
fn load(config: &Path) -> Result<ClusterConfig, CommandError> {
    config_file::load(config).map_err(CommandError::usage)
}

/// Warns that the run changes the balances of a running bank. Fails unless `is_confirmed`, or
/// the user is at a terminal and confirms.
fn confirm(config: &Path, is_confirmed: bool) -> Result<(), CommandError> {
    load(config)?;
    print::note(format_args!(
        "warning: the benchmark makes real transfers between random accounts of the bank in {}, and does not \
         undo them",
        config.display()
    ));
    if is_confirmed || print::is_interactive() && print::confirm("Type yes to change these balances:") {
        return Ok(());
    }
    Err(CommandError::usage(
        "not confirmed, so nothing was changed; --yes confirms, and without --config the benchmark starts its own bank",
    ))
}

/// The bank that is being measured, with the servers that were started for it.
struct BankUnderTest {
    // The fields are dropped in this order: the servers stop before their directories are removed.
    fleet: Box<dyn Fleet>,
    /// The process of each server, if it was started for the run.
    pids: VecMap<NodeId, u32>,
    _stop_guard: Option<StopGuard>,
    /// The directory of the bank's logs, which the floor uses as well.
    dir: DataDir,
}

/// A guard that stops the server processes of the bank with this configuration when it is dropped.
struct StopGuard(PathBuf);

impl Drop for StopGuard {
    fn drop(&mut self) {
        if let Err(e) = local::down(&self.0, None) {
            log::error!("{e}");
        }
    }
}

impl BenchArgs {
    /// Creates a working directory, which is removed with the returned value.
    fn work_dir(&self) -> Result<DataDir, CommandError> {
        let Some(place) = &self.data_dir else { return DataDir::temporary() };
        let made = tempfile::Builder::new().prefix("bench-").tempdir_in(place);
        made.map(DataDir::Temporary).or_usage(place.display())
    }
}

impl BankUnderTest {
    fn start(args: &BenchArgs) -> Result<BankUnderTest, CommandError> {
        let dir = args.work_dir()?;
        let place = dir.path().join("bank");
        let &BenchArgs { topology, pinned, locks, tls, .. } = args;
        let connect = |config: &Path| {
            Processes::connect_and_recover(&poll::counted(&load(config)?.context)).map(Box::new)
        };
        let mut pids = VecMap::new();
        let mut stop_guard = None;
        let fleet: Box<dyn Fleet> = match &args.deployment {
            Deployment::Threads => {
                let settings = Settings { pinned, locks, ..Settings::default() };
                Box::new(ThreadFleet::start(topology, settings, DataDir::Kept(place))?)
            }
            Deployment::Processes => {
                let hosts = vec!["127.0.0.1".to_string()];
                let base_port = free_ports(&topology)?;
                let dir = place.clone();
                let config = place.join("cluster.toml");
                let access = if tls { Access::Secured } else { Access::ByHosts };
                init(&InitArgs { dir, topology, hosts, base_port, locks, access, config_only: false })?;
                stop_guard = Some(StopGuard(config.clone()));
                local::up(&config, None, None)?;
                pids = local::pids(&place, &topology.roster());
                connect(&config)?
            }
            Deployment::Existing(config) => connect(config)?,
        };
        let mut bank = BankUnderTest { fleet, pids, _stop_guard: stop_guard, dir };
        let topology = bank.fleet.context().topology;
        let least = draw::min_accounts(args.mix);
        if topology.accounts / u64::from(topology.clusters) < least {
            return Err(CommandError::usage(format!(
                "each shard needs at least {least} accounts for this load"
            )));
        }
        // The measurement needs the counters of every server.
        bank.costs()?;
        Ok(bank)
    }

    /// Returns the counters and the CPU time of each server since it started, by the server's name.
    fn costs(&mut self) -> Result<VecMap<String, ResourceUse>, CommandError> {
        let mut costs = VecMap::new();
        let threads = usage::threads();
        for server in self.fleet.context().roster().servers() {
            let metrics = check::status(&mut *self.fleet, server)?.metrics;
            let pid = self.pids.get(&server);
            let cpu_ns = match pid {
                Some(pid) => usage::process(*pid),
                // Adds up the server's threads in this process. A server of a running bank has none
                // here, so its CPU time is unknown.
                None => {
                    let name = server.to_string();
                    let own = threads.iter().filter(|(thread, _)| thread.split(' ').next() == Some(&name));
                    own.map(|(_, ns)| *ns).reduce(|sum, ns| sum + ns)
                }
            };
            let cost = ResourceUse {
                cpu_ns,
                syncs: metrics.syncs,
                wal_bytes: metrics.wal_bytes,
                net_bytes: metrics.bytes_out,
                memory: pid.and_then(|pid| os::memory_of(*pid)).map(|memory| (memory.resident, memory.peak)),
            };
            costs.insert(server.to_string(), cost);
        }
        Ok(costs)
    }
}

/// Finds a first port for `bank init` such that the ports of all servers are free.
fn free_ports(topology: &Topology) -> Result<u16, CommandError> {
    let servers = topology.roster().server_count() as u16;
    let stride = port_stride(topology) as u16;
    let free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    for _ in 0..100 {
        let base = rand::random_range(20_000..32_000 - 3 * stride.min(3_000));
        if (0..3).all(|kind| (1..=servers).all(|n| free(base + kind * stride + n))) {
            return Ok(base);
        }
    }
    Err(CommandError::usage(format!("no {} ports in a row are free between 20000 and 32000", 3 * stride)))
}

/// Puts the bank under load, checks its state, stops the servers that were started for the run, and
/// then measures the [`floor`] if it was requested.
fn measure(args: &BenchArgs, mut bank: BankUnderTest, stop: &AtomicBool) -> Result<Figures, CommandError> {
    let topology = bank.fleet.context().topology;
    let twins = args.named.then(|| Twins::open(bank.fleet.context())).transpose()?;
    check::all_agree(&mut *bank.fleet)?;
    let before = check::balances(&mut *bank.fleet)?;
    let costs_before = bank.costs()?;
    let source =
        OpGenerator::new(&topology, bank.fleet.context().account_map(), args.mix, args.skew, args.seed);
    // Writes out dirty pages, which earlier runs or the start of this one have left, so that they
    // do not count as load.
    flush::page_cache(bank.dir.path());
    let bar = progress::bar(true, 1000, "{wide_bar} {percent} %");
    let context = bank.fleet.context();
    let clients = || {
        let progress = |share: f64| bar.set_position((share * 1000.0) as u64);
        if let Some(twins) = &twins {
            return twins.drive(args.load, args.interface, source, stop, &progress);
        }
        let finished = drive::drive(context, args.load, source, stop, &progress)?;
        // The kernel keeps the thread's statistics only while the thread exists.
        Ok((finished, usage::threads().get(CLIENTS).copied()))
    };
    let (finished, client_cpu_ns) = std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name(CLIENTS.into()).spawn_scoped(scope, clients);
        let ended = thread.or_failure("the clients' thread cannot be started")?.join();
        ended.unwrap_or_else(|_| Err(CommandError::failure("the clients' thread panicked")))
    })?;
    bar.finish_and_clear();
    if finished.measured.answered() == 0 && !stop.load(Ordering::Relaxed) {
        let what = "no operation was answered during the measurement; try a longer one, with --seconds";
        return Err(CommandError::failure(what));
    }
    let mut costs = bank.costs()?;
    for (name, cost) in &mut costs {
        let Some(before) = costs_before.get(name) else { continue };
        cost.cpu_ns = cost.cpu_ns.zip(before.cpu_ns).map(|(now, then)| now.saturating_sub(then));
        cost.syncs -= before.syncs;
        cost.wal_bytes -= before.wal_bytes;
        cost.net_bytes -= before.net_bytes;
    }
    costs.insert(CLIENTS.into(), ResourceUse { cpu_ns: client_cpu_ns, ..ResourceUse::default() });
    let checked = match &twins {
        Some(twins) => twins.check(&finished).and_then(|()| check::all_agree(&mut *bank.fleet)),
        None => check::check(&mut *bank.fleet, &before, &finished),
    };
    checked.or_failure("the bank is in a wrong state")?;
    let settings = settings(args, &topology);
    let description = describe::run(args, &topology);
    let checked = describe::check(&topology, args.named, finished.unresolved);
    let BankUnderTest { fleet, _stop_guard: stop_guard, dir, .. } = bank;
    drop((fleet, stop_guard));
    let floor = args.floor.map(|span| floor::measure(pattern(args, &topology), span, dir.path()));
    let floor = floor.transpose().or_failure("the --floor measurement has failed")?;
    Ok(Figures { settings, description, checked, measured: finished.measured, costs, floor })
}

/// Returns the pattern of messages that the [`floor`] imitates. The floor runs after the servers
/// have stopped.
fn pattern(args: &BenchArgs, topology: &Topology) -> floor::Pattern {
    floor::Pattern {
        followers: topology.roster().cluster_size() - 1,
        accounts: topology.accounts,
        connections: args.load.clients,
        batch: args.load.batch,
        in_flight: args.load.in_flight,
        pinned: args.pinned,
    }
}

/// Returns the settings of the run and the properties of the build, as JSON.
fn settings(args: &BenchArgs, topology: &Topology) -> Value {
    let Load { clients, in_flight, batch, rate, warm_up, end } = args.load;
    let (mix, cross, reads) = match args.mix {
        Mix::Plain { cross, reads } => ("transfers", cross, reads),
        Mix::SmallBank { cross, reads } => ("smallbank", cross, reads),
    };
    let place = match &args.deployment {
        Deployment::Threads => "threads".to_string(),
        Deployment::Processes => "processes".to_string(),
        Deployment::Existing(path) => path.display().to_string(),
    };
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    json!({
        "servers_are": place,
        "pinned": args.pinned,
        "tls": args.tls,
        "clusters": topology.clusters,
        "servers_per_cluster": topology.servers_per_cluster,
        "accounts": topology.accounts,
        "clients": clients,
        "in_flight": in_flight,
        "batch": batch,
        "rate": rate,
        "mix": mix,
        "named": args.named,
        "resp": args.interface == Interface::Resp,
        "http": args.interface == Interface::Http,
        "cross": cross,
        "reads": reads,
        "skew": args.skew,
        "seed": args.seed,
        "warm_up_seconds": warm_up.as_secs_f64(),
        "seconds": if let EndCondition::After(span) = end { json!(span.as_secs_f64()) } else { Value::Null },
        "operations": if let EndCondition::Operations(count) = end { json!(count) } else { Value::Null },
        "build": {
            "version": env!("CARGO_PKG_VERSION"),
            "optimised": build::IS_FAST_BUILD,
            "architecture": std::env::consts::ARCH,
        },
        "cores": cores,
    })
}
