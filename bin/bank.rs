//! The `bank` executable. It only parses arguments. The library has the commands, where tests can
//! reach them.

#![cfg_attr(
    not(test),
    warn(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr, clippy::dbg_macro)
)]

mod access;
mod arguments;
mod audit;
mod backup;
mod bench;
mod export;
mod growth;
mod import;
mod manual;
mod recover;
mod request;
mod resize;
mod steer;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use shardpaxosbank::config::{Keep, Locks, Topology};
use shardpaxosbank::internal::cli::bank_choice::BankFlags;
use shardpaxosbank::internal::cli::client::{self, ClientRequest};
use shardpaxosbank::internal::cli::inspect::{self, Inspection};
use shardpaxosbank::internal::cli::local;
use shardpaxosbank::internal::cli::logs;
use shardpaxosbank::internal::cli::node::{self, NodeArgs};
use shardpaxosbank::internal::cli::prompt::at_terminal;
use shardpaxosbank::internal::cli::request::TypedRequest;
use shardpaxosbank::internal::cli::run::{self, RunArgs};
use shardpaxosbank::internal::cli::status::{self, StatusFormat};
use shardpaxosbank::internal::exit::{CommandError, Exit};
use shardpaxosbank::internal::operate::configuration;
use shardpaxosbank::internal::operate::found;
use shardpaxosbank::internal::operate::grow;
use shardpaxosbank::internal::operate::init::{self, InitArgs};
use shardpaxosbank::internal::print;
use shardpaxosbank::internal::runner::RunOptions;
use shardpaxosbank::internal::set_file::Commas;
use shardpaxosbank::internal::sim::soak::{self, SoakPlan};
use shardpaxosbank::types::{AccountId, MAX_KEY_BYTES};

use crate::request::Request;

/// The help of `--locks`, which several commands have.
const LOCKS_HELP: &str = "Whether transfers in progress exclude others from their accounts. shared: others pass as \
    long as the accounts have the money. exclusive: others abort, as in textbook two-phase locking";

const CONFIG_HELP: &str = "The directory that `bank init` created, or the bank's configuration file";

/// The format of a set file, for users who have no manual at hand.
const SET_FILE_HELP: &str = "\
A set file has a row for each transaction, for example:

  1,\"(100, 501, 8)\"         set 1 begins: account 100 pays 8 to account 501
  ,\"(501, 1650, 15)\"
  ,F(S3)                    server S3 fails; R(S3) brings it back
  ,\"CF (700, 2700, 8)\"      the coordinator dies between the two phases
  ,\"CF1 (800, 2800, 8)\"     it dies after it has asked only one shard
  2,(1650)                  set 2 begins: the balance of account 1650

A third column may list the servers that are up in a set, such as
\"[S1, S2, S4]\". All others are then disconnected.";

/// A fault-tolerant, sharded bank: Multi-Paxos per shard, two-phase commit across shards.
#[derive(Parser)]
#[command(name = "bank", version, term_width = 80)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Take a tour of nine servers, with failures and a prompt.
    #[command(after_help = "The servers run in this process, on temporary directories. At the prompt, the \
        bank also has a console for a browser, and answers Redis clients.")]
    Demo(Demo),
    /// Run the transactions and failures of a set file.
    #[command(after_help = SET_FILE_HELP)]
    Run(RunFlags),
    /// Run one server as a process of its own.
    Node(Node),
    /// Create the configuration and directories of a new bank.
    Init(Init),
    /// Found a new bank whose servers run with --format.
    #[command(after_help = "Run this once, by hand. Never put it into a start script: if all volumes are \
        missing, it founds an empty bank in place of yours. It changes nothing in a bank that is founded, \
        and the directories of `bank init` do not need it. The exit code is 0 if every cluster is founded afterwards.")]
    Found {
        #[command(flatten)]
        bank: BankOperand,
        /// Give up if the servers have not started and founded the bank after this many seconds.
        #[arg(long, value_name = "SECONDS", default_value_t = 60)]
        #[arg(value_parser = clap::value_parser!(u32).range(1..=86_400))]
        wait: u32,
    },
    /// Start all servers of a bank as processes of this machine.
    #[command(after_help = "The command waits until each cluster has a leader, and then prints the \
        addresses.")]
    Up {
        #[command(flatten)]
        local: Local,
        #[command(flatten)]
        hold: steer::HoldLevel,
    },
    /// Stop the servers that `bank up` started.
    Down(Local),
    /// Restart the servers of `bank up` without an outage.
    #[command(after_help = "The servers start with this executable, this environment and the current \
        configuration. A server is stopped only while the others of its cluster are a majority and ready. \
        The configuration must set allow_admin, or have admin addresses.")]
    Restart {
        #[command(flatten)]
        local: Local,
        /// Give up if a server has not stopped, or is not ready again, after this many seconds.
        #[arg(long, value_name = "SECONDS", default_value_t = 120)]
        #[arg(value_parser = clap::value_parser!(u32).range(1..=86_400))]
        wait: u32,
        #[command(flatten)]
        hold: steer::HoldLevel,
    },
    /// Make a server the leader of its cluster.
    Lead(steer::Lead),
    /// Finish a held upgrade; this cannot be undone.
    RaiseLevel(steer::RaiseLevel),
    /// Create, list or renew the certificates of a secured bank.
    Cert(access::Cert),
    /// Add, remove or list the users of a secured bank.
    #[command(subcommand)]
    User(access::User),
    /// Show the state of every server, and what is wrong.
    #[command(after_help = "The configuration must set allow_admin. The exit code is 1 if a server does \
        not answer, is not ready, or reports a fault.")]
    Status {
        #[command(flatten)]
        bank: BankOperand,
        /// Print JSON.
        #[arg(long)]
        json: bool,
        /// Show the state again every second, until Ctrl-C.
        #[arg(long, conflicts_with = "json")]
        watch: bool,
    },
    /// Give a running bank more accounts.
    #[command(after_help = "The new accounts begin without money. The configuration must set allow_admin.")]
    Grow {
        #[command(flatten)]
        config: ConfigFlag,
        /// The number of accounts that the bank will have.
        #[arg(long, value_name = "N")]
        accounts: u64,
    },
    /// Add a cluster to the configuration of a bank.
    Add(growth::Add),
    /// Move half of a cluster's named accounts to an added one.
    Split(growth::Split),
    /// Change the number of servers in a cluster while it runs.
    Resize(resize::Resize),
    /// Swap a server for a new one while the bank runs.
    Replace(resize::Replace),
    /// Move money and read balances in a running bank.
    #[command(override_usage = "bank client [BANK | --config <BANK>] [COMMAND]")]
    #[command(after_help = "Without a request, this starts a prompt, for which the configuration must set \
        allow_admin.")]
    Client {
        #[command(flatten)]
        config: ConfigFlag,
        #[command(subcommand)]
        request: Option<Request>,
    },
    /// Load transfers or accounts from a CSV file or an export.
    Import(import::Import),
    /// Write the transfers or the accounts as CSV or JSON lines.
    Export(export::Export),
    /// Check that the books balance and that history is unchanged.
    Audit(audit::Audit),
    /// Verify or print the write-ahead log in a data directory.
    #[command(after_help = "The server may be running. Nothing is changed.")]
    #[command(subcommand)]
    Wal(WalCommand),
    /// List the numbered accounts' commits in a data directory.
    #[command(
        after_help = "The list is in log order. The exit code is 1 if damage leaves some transactions \
        out of it. `bank export` lists the transactions of named accounts."
    )]
    Log {
        /// A server's data directory, or a directory that contains several.
        dir: PathBuf,
        /// Print one JSON object per line. A key that is not UTF-8 has its bytes in `key_hex`.
        #[arg(long)]
        json: bool,
        /// List only the transactions of the account with this number.
        #[arg(long, value_name = "A")]
        account: Option<u64>,
    },
    /// Copy a bank to a directory, or verify such a copy.
    Backup(backup::Backup),
    /// Create a bank from a backup.
    Restore(backup::Restore),
    /// Rebuild a bank after a cluster has lost most of its disks.
    Recover(recover::Recover),
    /// Test the servers' own code against simulated failures.
    Sim(Sim),
    /// Put a bank under load, and measure it.
    Bench(Box<bench::Bench>),
    /// Print completions for a shell.
    #[command(after_help = "For example:\n\
        bank completions bash > ~/.local/share/bash-completion/completions/bank")]
    Completions { shell: Shell },
    /// Print the man page.
    #[command(after_help = "For example: bank man | man -l -")]
    Man {
        /// Write a page for each command to this directory instead, such as
        /// ~/.local/share/man/man1.
        dir: Option<PathBuf>,
    },
}

/// The `--config` flag, which selects a bank whose servers run as processes.
#[derive(Args)]
struct ConfigFlag {
    #[arg(long = "config", help = CONFIG_HELP, value_name = "BANK", value_parser = config_file())]
    #[arg(env = configuration::VARIABLE, default_value = configuration::DEFAULT)]
    path: PathBuf,
}

/// Selects the bank of a command that has no other operand, either by an operand or by `--config`.
#[derive(Args)]
struct BankOperand {
    #[arg(help = CONFIG_HELP, value_parser = config_file())]
    bank: Option<PathBuf>,
    /// Another way to name the bank. The default is $BANK_CONFIG, or ./cluster.toml if it is unset.
    #[arg(long, value_name = "BANK", value_parser = config_file(), conflicts_with = "bank")]
    config: Option<PathBuf>,
}

impl BankOperand {
    fn path(self) -> PathBuf {
        // Clap would treat the environment variable like the flag, and report a conflict with the
        // operand.
        let variable = || std::env::var_os(configuration::VARIABLE).filter(|path| !path.is_empty());
        let given = self.bank.or(self.config).or_else(|| Some(configuration::locate(variable()?.into())));
        given.unwrap_or_else(|| configuration::DEFAULT.into())
    }
}

/// Parses the path of a configuration file, or of the directory that contains it.
fn config_file() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().map(configuration::locate)
}

#[derive(Subcommand)]
enum WalCommand {
    /// Verify every byte of all records, snapshots and journals, compare the directories of each
    /// cluster, and list every fault. The exit code is 1 if there is one.
    Verify {
        /// A server's data directory, or a directory that contains several.
        dir: PathBuf,
    },
    /// Print every record.
    Dump {
        /// A server's data directory, or a directory that contains several.
        dir: PathBuf,
        /// Print only the records of slots A to B.
        #[arg(long, value_name = "A..B", value_parser = slots)]
        slot: Option<(u64, u64)>,
        /// Print one JSON object per line.
        #[arg(long)]
        json: bool,
    },
}

/// Why the value of an argument is refused. Clap names the argument and the value.
#[derive(Debug, thiserror::Error)]
enum BadValue {
    #[error("must be {0}")]
    MustBe(&'static str),
    #[error("a key has 1 to {MAX_KEY_BYTES} bytes, not {0}")]
    KeyLength(usize),
    #[error("an id is SESSION:SEQUENCE as in D1-2:7, with a sequence from 1")]
    Id,
}

fn cluster_id(text: &str) -> Result<u128, BadValue> {
    let id = u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32);
    id.ok_or(BadValue::MustBe("32 hexadecimal digits"))
}

/// Parses `A..B`, with both ends included, or a single slot.
fn slots(text: &str) -> Result<(u64, u64), BadValue> {
    let (from, to) = text.split_once("..").unwrap_or((text, text));
    match (from.parse(), to.parse()) {
        (Ok(from), Ok(to)) if from <= to => Ok((from, to)),
        _ => Err(BadValue::MustBe("slots such as 5..9, or 5")),
    }
}

#[derive(Args)]
struct RunFlags {
    /// The set file; see below, and docs/start/set-files.md. Without one, a short tour runs. A file
    /// that ends in .story runs on a simulated bank; see docs/start/stories.md.
    file: Option<PathBuf>,
    /// Number of clusters; each holds one shard. By default 3, unless the data directory or the set
    /// file has another number. This also holds for --servers and --accounts.
    #[arg(long, conflicts_with = "config")]
    clusters: Option<u16>,
    /// Servers in each cluster; an odd number, by default 3.
    #[arg(long, conflicts_with = "config")]
    servers: Option<u16>,
    /// Accounts 1 to N, divided among the shards by range; by default 3000. If there is a
    /// remainder, the first shards get one more account each.
    #[arg(long, conflicts_with = "config")]
    accounts: Option<u64>,
    /// Initial balance of every account.
    #[arg(long, default_value_t = Topology::default().initial_balance, conflicts_with = "config")]
    balance: u64,
    /// Transactions in progress at the same time, at least 1.
    #[arg(long, default_value_t = run::IN_FLIGHT, value_parser = clap::value_parser!(u32).range(1..=65536))]
    in_flight: u32,
    /// Start transactions at once even if they share an account with one in progress.
    #[arg(long)]
    race: bool,
    #[arg(long, help = LOCKS_HELP, default_value_t = Locks::default(), conflicts_with = "config")]
    locks: Locks,
    /// Start each set on fresh data directories. This is the default for a file whose servers are
    /// n1 to n9, which also gets 9000 accounts.
    #[arg(long)]
    reset_each_set: bool,
    /// Let `performance` and `views` cover all sets, although each starts afresh.
    #[arg(long)]
    whole_run: bool,
    /// Move the accounts where the set file says `reshard`, instead of only proposing that.
    #[arg(long)]
    apply_reshard: bool,
    /// Guess nothing from the set file: the bank is the default one, or that of the other flags.
    #[arg(long)]
    no_guess: bool,
    /// Begin with set N, and leave out the sets above it.
    #[arg(long, value_name = "N")]
    from_set: Option<u64>,
    /// Read transfers with commas between them in one cell as separate rows, instead of as one
    /// transaction.
    #[arg(long)]
    split_commas: bool,
    /// Keep the servers' directories here, and continue from them. By default, a temporary
    /// directory is used.
    #[arg(long, conflicts_with = "config")]
    data_dir: Option<PathBuf>,
    /// Log to write between two snapshots, in MiB. It is raised to four times the size of a shard's
    /// balances, at 8 bytes each.
    #[arg(long, default_value_t = Keep::default().snapshot_mib, conflicts_with = "config")]
    snapshot_mib: u32,
    /// Old log to keep for inspection although no restart needs it, in MiB.
    #[arg(long, default_value_t = Keep::default().audit_mib, conflicts_with = "config")]
    audit_mib: u32,
    /// Days after which that old log is removed; 0 keeps it regardless of its age.
    #[arg(long, default_value_t = Keep::default().audit_days, conflicts_with = "config")]
    audit_days: u32,
    /// Remove the servers' directories in the data directory first.
    #[arg(long, requires = "data_dir")]
    fresh: bool,
    /// Use the running servers of this bank instead of starting servers. They must have allow_admin
    /// set. A server that cannot be reached counts as down. A bank with added clusters needs this
    /// flag, and a set file cannot name their servers.
    #[arg(long, value_name = "BANK", value_parser = config_file())]
    config: Option<PathBuf>,
    #[command(flatten)]
    mode: RunMode,
}

#[derive(Args)]
struct Demo {
    /// Keep transfers flowing in the background, between accounts that the tour does not use.
    #[arg(long)]
    load: bool,
    #[command(flatten)]
    mode: RunMode,
}

/// How a set file runs.
#[derive(Args)]
struct RunMode {
    /// Offer the prompt even without a terminal, and obey the commands on standard input.
    #[arg(long, conflicts_with_all = ["no_interactive", "json"])]
    interactive: bool,
    /// Run all sets without a prompt, even on a terminal.
    #[arg(long)]
    no_interactive: bool,
    /// Print one JSON object per set and nothing else (data/run-output.schema.json).
    #[arg(long)]
    json: bool,
    /// Write a page to this directory that shows how each transaction travelled through the
    /// servers, step by step.
    #[arg(long, value_name = "DIR")]
    trace: Option<PathBuf>,
}

impl RunMode {
    fn is_interactive(&self) -> bool {
        self.interactive || !self.no_interactive && !self.json && at_terminal()
    }
}

impl RunFlags {
    fn into_args(self) -> RunArgs {
        RunArgs {
            file: self.file,
            load: false,
            commas: if self.split_commas { Commas::Split } else { Commas::Join },
            bank: BankFlags {
                clusters: self.clusters,
                servers: self.servers,
                accounts: self.accounts,
                balance: Some(self.balance),
                no_guess: self.no_guess,
            },
            from_set: self.from_set,
            options: RunOptions {
                in_flight: self.in_flight as usize,
                race: self.race,
                reset_each_set: self.reset_each_set,
                whole_run: self.whole_run,
                apply_reshard: self.apply_reshard,
                progress: !self.mode.json,
                ..RunOptions::default()
            },
            keep: Keep {
                snapshot_mib: self.snapshot_mib,
                audit_mib: self.audit_mib,
                audit_days: self.audit_days,
                ..Keep::default()
            },
            locks: self.locks,
            data_dir: self.data_dir,
            fresh: self.fresh,
            config: self.config,
            interactive: self.mode.is_interactive(),
            json: self.mode.json,
            trace: self.mode.trace,
        }
    }
}

#[derive(Args)]
struct Node {
    #[command(flatten)]
    config: ConfigFlag,
    /// The name of this server in the configuration, such as S4.
    #[arg(long)]
    server: String,
    /// The data directory of this server.
    #[arg(long)]
    data_dir: PathBuf,
    /// Move old files of the journal to this directory, which may be on a slower and cheaper
    /// volume. Each server needs its own, which must exist and be empty at first.
    #[arg(long, value_name = "DIR")]
    cold_dir: Option<PathBuf>,
    /// Move a full file of the journal once its last entry is this many hours old.
    #[arg(long, value_name = "HOURS", default_value_t = 24, requires = "cold_dir")]
    cold_after_hours: u32,
    /// Format the directory first if it holds no server yet. This flag can stay in the start
    /// command: if the bank exists already, the server catches up from the others, and votes once
    /// they have readmitted it. A new bank waits for `bank found`.
    #[arg(long)]
    format: bool,
    /// Like --format, but refuse `bank found`: the directory replaces one that was lost or damaged.
    #[arg(long, conflicts_with = "format")]
    rejoin: bool,
    /// Listen on this host instead of the one in the configuration, such as 0.0.0.0 in a container.
    /// The ports stay the same.
    #[arg(long, value_name = "HOST")]
    listen: Option<String>,
    /// Listen beyond loopback even if the bank requires no login, as with `open_to_network = true`
    /// in the configuration. Anybody who reaches the server can then move all the money.
    #[arg(long)]
    open_to_network: bool,
    /// Write the process id to this file once the server listens.
    #[arg(long, value_name = "FILE")]
    pid_file: Option<PathBuf>,
    #[command(flatten)]
    hold: steer::HoldLevel,
}

#[derive(Args)]
struct Init {
    /// The new directory, which will contain `cluster.toml` and one directory for each server.
    dir: PathBuf,
    /// Number of clusters; each holds one shard.
    #[arg(long, default_value_t = Topology::default().clusters)]
    clusters: u16,
    /// Servers in each cluster; an odd number.
    #[arg(long, default_value_t = Topology::default().servers_per_cluster)]
    servers: u16,
    /// Accounts 1 to N, divided among the shards by range.
    #[arg(long, default_value_t = Topology::default().accounts)]
    accounts: u64,
    /// Initial balance of every account.
    #[arg(long, default_value_t = Topology::default().initial_balance)]
    balance: u64,
    /// A host for the servers; can be repeated. The servers of each cluster are assigned to the
    /// hosts round-robin. With as many hosts as servers, each server has its own.
    #[arg(long = "host", value_name = "HOST", default_value = "127.0.0.1")]
    hosts: Vec<String>,
    /// The n-th server on a host listens on this port plus n for other servers, plus 100 + n for
    /// clients, and plus 200 + n for HTTP. The steps of 100 grow in a bank with 100 servers or
    /// more.
    #[arg(long, default_value_t = 7000)]
    base_port: u16,
    #[arg(long, help = LOCKS_HELP, default_value_t = Locks::default())]
    locks: Locks,
    /// Encrypt all connections, and require a login. Creates certificates for the servers and for
    /// the user operator. This is the default if a host is not a loopback address.
    #[arg(long)]
    tls: bool,
    /// Use neither TLS nor logins, whatever the hosts are. Anybody who reaches them can then move
    /// all the money.
    #[arg(long, conflicts_with = "tls")]
    open_to_network: bool,
    /// Write only the configuration. `bank node --format` creates the directories elsewhere.
    #[arg(long)]
    config_only: bool,
}

#[derive(Args)]
struct Local {
    #[command(flatten)]
    bank: BankOperand,
    /// The parent of the servers' directories; by default, the directory of the configuration.
    #[arg(long)]
    data_dir: Option<PathBuf>,
}

/// Prints what a command did.
fn done(text: String) -> Exit {
    print::remark(text);
    Exit::Success
}

#[derive(Args)]
struct Sim {
    /// Run only this seed and summarise it; with --log, print everything that happens.
    #[arg(long, conflicts_with_all = ["seeds", "splits", "minutes", "jobs", "keep_going", "progress"])]
    seed: Option<u64>,
    /// Print everything that happens.
    #[arg(long, requires = "seed")]
    log: bool,
    /// Write a page to this directory that shows how each transaction travelled.
    #[arg(long, value_name = "DIR", requires = "seed")]
    trace: Option<PathBuf>,
    /// Run the seeds from A up to, but not including, B.
    #[arg(long, value_name = "A..B", value_parser = soak::parse_range, default_value = "0..10000")]
    seeds: (u64, u64),
    /// Run only the seeds in which shards split.
    #[arg(long)]
    splits: bool,
    /// Start no new runs after this many minutes.
    #[arg(long, value_parser = minutes)]
    minutes: Option<f64>,
    /// Seeds to run in parallel; by default, one for each core.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Continue after a violation.
    #[arg(long)]
    keep_going: bool,
    /// Store the progress in this file, and continue from it.
    #[arg(long)]
    progress: Option<PathBuf>,
}

fn minutes(text: &str) -> Result<f64, BadValue> {
    match text.parse::<f64>() {
        Ok(minutes) if minutes > 0.0 && minutes <= 100_000.0 => Ok(minutes),
        _ => Err(BadValue::MustBe("a number of minutes above 0, at most 100000")),
    }
}

impl Sim {
    fn run(self) -> Exit {
        let exit = match self.seed {
            Some(seed) => soak::run_seed(seed, self.log, self.trace.as_deref()),
            None => soak::run_seeds(&SoakPlan {
                first: self.seeds.0,
                end: self.seeds.1,
                only_splits: self.splits,
                limit: self.minutes.map(|minutes| Duration::from_secs_f64(minutes * 60.0)),
                jobs: self.jobs.map(usize::from),
                keep_going: self.keep_going,
                progress: self.progress,
                bar: true,
            }),
        };
        exit.unwrap_or_else(|e| e.report_plain())
    }
}

/// All commands and their arguments.
fn definitions() -> clap::Command {
    Cli::command().mut_subcommand("client", manual::with_named_accounts)
}

/// mimalloc is faster than the system's allocator, and uses huge pages, which make cache misses
/// cheaper.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    print::adapt_to_terminal();
    let mut words: Vec<_> = std::env::args_os().collect();
    let typed = match logs::choose_format(&words).and_then(|()| arguments::take_request(&mut words)) {
        Ok(typed) => typed,
        Err(e) => return ExitCode::from(e.report() as u8),
    };
    let parsed = manual::grouped(definitions()).try_get_matches_from(words);
    let cli = match parsed.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(e) => return ExitCode::from(manual::bad_arguments(&e) as u8),
    };
    logs::begin(matches!(cli.command, Command::Node(_)));
    let exit = execute(cli.command, typed).unwrap_or_else(|e| e.report());
    print::queue::flush();
    ExitCode::from(exit as u8)
}

/// Runs a command. `typed` is the request of `bank client`, if the grammar has parsed it instead of
/// clap.
fn execute(command: Command, typed: Option<TypedRequest>) -> Result<Exit, CommandError> {
    Ok(match command {
        Command::Demo(Demo { load, mode }) => {
            let args = RunArgs::demo(mode.is_interactive(), mode.json);
            run::run(RunArgs { trace: mode.trace, load, ..args })?
        }
        Command::Run(run) => run::run(run.into_args())?,
        Command::Node(node) => node::node(NodeArgs {
            config: node.config.path,
            server: node.server,
            data_dir: node.data_dir,
            cold_dir: node.cold_dir,
            cold_after_hours: node.cold_after_hours,
            format: node.format,
            rejoin: node.rejoin,
            listen: node.listen,
            is_open_to_network: node.open_to_network,
            pid_file: node.pid_file,
            hold_level: node.hold.level,
        })?,
        Command::Init(init) => {
            let topology = Topology {
                clusters: init.clusters,
                servers_per_cluster: init.servers,
                accounts: init.accounts,
                initial_balance: init.balance,
            };
            let access = match (init.tls, init.open_to_network) {
                (true, _) => init::Access::Secured,
                (_, true) => init::Access::OpenToNetwork,
                _ => init::Access::ByHosts,
            };
            let Init { dir, hosts, base_port, locks, config_only, .. } = init;
            done(init::init(&InitArgs { dir, topology, hosts, base_port, locks, access, config_only })?)
        }
        Command::Found { bank, wait } => done(found::found(&bank.path(), Duration::from_secs(wait.into()))?),
        Command::Status { bank, json, watch } => {
            let form = if watch { StatusFormat::Watch } else { StatusFormat::Text };
            status::status(&bank.path(), if json { StatusFormat::Json } else { form })?
        }
        Command::Add(add) => done(add.run()?),
        Command::Split(split) => done(split.run()?),
        Command::Resize(resize) => done(resize.run()?),
        Command::Replace(replace) => done(replace.run()?),
        Command::Grow { config, accounts } => done(grow::grow(&config.path, accounts)?),
        Command::Client { config, request } => {
            match typed.map(ClientRequest::Typed).or(request.map(Request::into_request)) {
                Some(request) => client::client(&config.path, &request),
                None => run::prompt(&config.path)?,
            }
        }
        Command::Import(import) => shardpaxosbank::internal::operate::import::import(&import.args())?,
        Command::Export(export) => shardpaxosbank::internal::operate::export::export(&export.args())?,
        Command::Audit(audit) => shardpaxosbank::internal::operate::audit::audit(&audit.args())?,
        Command::Up { local: Local { bank, data_dir }, hold } => {
            done(local::up(&bank.path(), data_dir, hold.level)?)
        }
        Command::Down(Local { bank, data_dir }) => done(local::down(&bank.path(), data_dir)?),
        Command::Restart { local: Local { bank, data_dir }, wait, hold } => {
            done(local::restart(&bank.path(), data_dir, Duration::from_secs(wait.into()), hold.level)?)
        }
        Command::Lead(lead) => done(lead.run()?),
        Command::RaiseLevel(raise) => done(raise.run()?),
        Command::Cert(cert) => done(cert.run()?),
        Command::User(user) => done(user.run()?),
        Command::Wal(WalCommand::Verify { dir }) => inspect::command(&dir, &Inspection::Verify),
        Command::Wal(WalCommand::Dump { dir, slot, json }) => {
            inspect::command(&dir, &Inspection::Dump { slots: slot, json })
        }
        Command::Log { dir, json, account } => {
            inspect::command(&dir, &Inspection::Log { json, account: account.map(AccountId) })
        }
        Command::Backup(backup) => backup.run()?,
        Command::Restore(restore) => restore.run()?,
        Command::Recover(recover) => shardpaxosbank::internal::operate::recover::recover(&recover.args())?,
        Command::Sim(sim) => sim.run(),
        Command::Bench(bench) => shardpaxosbank::internal::bench::run(&bench.args())?,
        Command::Completions { shell } => manual::completions(definitions(), shell),
        Command::Man { dir } => manual::man(definitions(), dir.as_deref())?,
    })
}
