//! The arguments of `bank bench`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::{BadValue, LOCKS_HELP, config_file};
use shardpaxosbank::config::{Locks, Topology};
use shardpaxosbank::internal::bench::{
    Application, BenchArgs, Deployment, EndCondition, Interface, Load, MAX_BATCH, Mix, SMALL_BANK_READS,
    UserLoad,
};

#[derive(Args)]
pub struct Bench {
    /// Number of clusters; each holds one shard.
    #[arg(long, default_value_t = 1, conflicts_with = "config")]
    clusters: u16,
    /// Servers in each cluster; an odd number.
    #[arg(long, default_value_t = 3, conflicts_with = "config")]
    servers: u16,
    /// Accounts 1 to N, divided among the shards by range.
    #[arg(long, default_value_t = 10_000, conflicts_with = "config")]
    accounts: u64,
    /// Initial balance of every account.
    #[arg(long, default_value_t = 1_000_000, conflicts_with = "config")]
    balance: u64,
    /// Start the servers as processes instead of threads.
    #[arg(long, conflicts_with = "config")]
    processes: bool,
    /// Pin each server's thread to a core. Only for machines that do nothing else; single
    /// transfers may get faster, and large batches get slower.
    #[arg(long, conflicts_with_all = ["config", "processes"])]
    pin: bool,
    #[arg(long, help = LOCKS_HELP, default_value_t = Locks::default(), conflicts_with = "config")]
    locks: Locks,
    /// Encrypt all connections. The servers are then processes.
    #[arg(long, conflicts_with_all = ["config", "pin"])]
    tls: bool,
    /// Drive a bank that is already running, which changes its balances permanently. It needs
    /// allow_admin, and must have no other users meanwhile.
    #[arg(long, value_name = "BANK", value_parser = config_file())]
    config: Option<PathBuf>,
    /// Confirm that the balances of --config may change. Without a terminal, this is required.
    #[arg(long, requires = "config")]
    yes: bool,
    /// Keep the logs of started servers in a temporary subdirectory of this one.
    #[arg(long, conflicts_with = "config")]
    data_dir: Option<PathBuf>,
    /// Clients, each with its own session and connections.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=16_384))]
    clients: u32,
    /// Operations that a client sends in one batch.
    #[arg(long, default_value_t = 8190, value_parser = clap::value_parser!(u32).range(1..=MAX_BATCH as i64))]
    batch: u32,
    /// Maximum number of batches that a client has in flight.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    in_flight: u32,
    /// Share of transfers that go across shards, 0 to 1.
    #[arg(long, default_value_t = 0.0, value_parser = share)]
    cross: f64,
    /// Share of operations that are linearizable reads, 0 to 1; by default 0. With --mix smallbank,
    /// it is the share of transactions that read a customer's two balances, by default 0.15.
    #[arg(long, value_parser = share)]
    reads: Option<f64>,
    /// Skew of the accounts, from 0 (all alike) to 1 (one account is in every transfer): Zipf with
    /// the exponent SKEW / (1 - SKEW).
    #[arg(long, default_value_t = 0.0, value_parser = share)]
    skew: f64,
    /// Kind of load: transfers, or the transactions of SmallBank.
    #[arg(long, value_enum, default_value_t = Kind::Transfers)]
    mix: Kind,
    /// Make transfers with random keys between named accounts, through the client library. The
    /// servers then write their journals and indexes, too. A journal is permanent, so this cannot
    /// be used with --config.
    #[arg(long, conflicts_with_all = ["config", "reads", "mix"])]
    named: bool,
    /// Send the transfers of --named as Redis clients do. Each batch in flight has its own
    /// connection, spread over the servers, with a pipeline of up to 4096 requests.
    #[arg(long, requires = "named", conflicts_with = "tls")]
    resp: bool,
    /// Send the transfers of --named to the HTTP API, with the connections of --resp. Each runs one
    /// request at a time, which is a batch of up to 1000 transfers unless you use --batch 1.
    #[arg(long, requires = "named", conflicts_with_all = ["tls", "resp"])]
    http: bool,
    /// Measure reads of named accounts instead of transfers, through RESP or with --http. The
    /// loads in the list run one after the other, and without a list all of them do.
    #[arg(
        long,
        value_enum,
        value_name = "LIST",
        value_delimiter = ',',
        num_args = 0..=1,
        requires = "named",
        conflicts_with_all = ["tls", "accounts", "balance", "batch", "in_flight", "cross", "skew", "rate", "transfers", "floor", "report"]
    )]
    queries: Option<Vec<UserLoad>>,
    /// Users in the bank of --queries, each with two accounts, a reservation and twenty payments.
    #[arg(long, default_value_t = 100_000, requires = "queries", value_parser = clap::value_parser!(u64).range(2..=10_000_000))]
    users: u64,
    /// Operations per second, submitted regardless of answers. Latency is measured from the time at
    /// which each was due.
    #[arg(long, value_parser = positive)]
    rate: Option<f64>,
    /// Duration of the measurement in seconds.
    #[arg(long, default_value_t = 10.0, value_parser = positive)]
    seconds: f64,
    /// Warm-up before the measurement, in seconds.
    #[arg(long, default_value_t = 2.0, value_parser = seconds)]
    warm_up: f64,
    /// End after this many answered operations, instead of after a time.
    #[arg(long, conflicts_with = "seconds", value_parser = clap::value_parser!(u64).range(1..))]
    transfers: Option<u64>,
    /// Seed for accounts and amounts.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Also measure the floor: the same pattern of messages and syncs without any protocol.
    #[arg(long)]
    floor: bool,
    /// Make many runs, each of which varies one parameter, and write a page with plots into this
    /// directory.
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
    /// Print one JSON object and nothing else.
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Kind {
    Transfers,
    Smallbank,
}

fn share(text: &str) -> Result<f64, BadValue> {
    let number = text.parse::<f64>().ok().filter(|number| (0.0..=1.0).contains(number));
    number.ok_or(BadValue::MustBe("a number from 0 to 1"))
}

fn positive(text: &str) -> Result<f64, BadValue> {
    let number = text.parse::<f64>().ok().filter(|number| *number > 0.0 && *number <= 1e9);
    number.ok_or(BadValue::MustBe("a number above 0, at most 1000000000"))
}

fn seconds(text: &str) -> Result<f64, BadValue> {
    let number = text.parse::<f64>().ok().filter(|number| (0.0..=3600.0).contains(number));
    number.ok_or(BadValue::MustBe("a number of seconds, 0 to 3600"))
}

impl Bench {
    pub fn args(self) -> BenchArgs {
        let span = Duration::from_secs_f64(self.seconds);
        BenchArgs {
            deployment: match (self.config, self.processes || self.tls) {
                (Some(config), _) => Deployment::Existing(config),
                (None, true) => Deployment::Processes,
                (None, false) => Deployment::Threads,
            },
            is_confirmed: self.yes,
            pinned: self.pin,
            tls: self.tls,
            locks: self.locks,
            topology: Topology {
                clusters: self.clusters,
                servers_per_cluster: self.servers,
                accounts: self.accounts,
                initial_balance: self.balance,
            },
            data_dir: self.data_dir,
            load: Load {
                clients: self.clients as usize,
                in_flight: self.in_flight as usize,
                batch: self.batch as usize,
                rate: self.rate,
                warm_up: Duration::from_secs_f64(self.warm_up),
                end: self.transfers.map_or(EndCondition::After(span), EndCondition::Operations),
            },
            mix: match self.mix {
                Kind::Transfers => Mix::Plain { cross: self.cross, reads: self.reads.unwrap_or(0.0) },
                Kind::Smallbank => {
                    Mix::SmallBank { cross: self.cross, reads: self.reads.unwrap_or(SMALL_BANK_READS) }
                }
            },
            named: self.named,
            interface: match (self.resp, self.http) {
                (true, _) => Interface::Resp,
                (_, true) => Interface::Http,
                _ => Interface::Library,
            },
            application: self.queries.map(|loads| Application {
                loads: if loads.is_empty() { UserLoad::value_variants().to_vec() } else { loads },
                users: self.users,
            }),
            skew: self.skew,
            seed: self.seed,
            floor: self.floor.then_some(span),
            report: self.report,
            json: self.json,
        }
    }
}
