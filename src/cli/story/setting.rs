//! The bank on which a story plays, and the line `bank` that describes it.

use std::str::FromStr;

use super::words::{unknown, without_comment};
use crate::base::config::{Limits, Locks, Timeouts, Topology};
use crate::cli::bank_choice::BankFlags;
use crate::sim::{MemoryBuilder, TraceSink, World};

/// The judges keep the history of each account, and compare all servers after each turn.
const MAX_ACCOUNTS: u64 = 100_000;
const MAX_SERVERS: usize = 100;

/// The reserve of disk space in a raw bank, which is small enough to be written in one turn.
const RAW_RESERVE_BYTES: u64 = 8192;
const MIN_IDLE_MS: u32 = 100;

const KEYS: [&str; 11] = [
    "clusters",
    "servers",
    "accounts",
    "balance",
    "locks",
    "seed",
    "raw",
    "clocks",
    "provisional",
    "idle",
    "reserve",
];

pub(super) struct Setting {
    pub topology: Topology,
    locks: Locks,
    seed: u64,
    /// The bank begins without leaders and coordinators, servers batch their messages, and the
    /// output is the simulator's own log.
    pub is_raw: bool,
    /// The servers have wall clocks, which named accounts need.
    pub has_clocks: bool,
    /// Each server formats its own disk, and may found the bank (W3).
    is_provisional: bool,
    timeouts: Timeouts,
    limits: Limits,
}

impl Setting {
    pub(super) fn is_line(line: &str) -> bool {
        without_comment(line).split_whitespace().next().is_some_and(|word| word.eq_ignore_ascii_case("bank"))
    }

    /// Parses the line `bank`, which may be empty. The flags give what it leaves out.
    pub(super) fn parse(line: &str, flags: BankFlags, locks: Locks) -> Result<Setting, String> {
        let usual = Topology::default();
        let mut setting = Setting {
            topology: flags.over(usual),
            locks,
            seed: 1,
            is_raw: false,
            has_clocks: false,
            is_provisional: false,
            timeouts: Timeouts::default(),
            limits: Limits::default(),
        };

        let line = line.to_lowercase();
        let words =
            line.split(|c: char| c.is_whitespace() || "=:,;".contains(c)).filter(|word| !word.is_empty());
        let mut words = words.skip(1).map(|word| word.trim_start_matches("--"));
        let mut reserve_bytes = None;
        while let Some(key) = words.next() {
            match key {
                "clusters" => setting.topology.clusters = value(key, words.next())?,
                "servers" => setting.topology.servers_per_cluster = value(key, words.next())?,
                "accounts" => setting.topology.accounts = value(key, words.next())?,
                "balance" => setting.topology.initial_balance = value(key, words.next())?,
                "locks" => {
                    setting.locks = words.next().unwrap_or_default().parse().map_err(|e| format!("{e}"))?
                }
                "seed" => setting.seed = value(key, words.next())?,
                "idle" => match value(key, words.next())? {
                    ms @ MIN_IDLE_MS.. => setting.timeouts.session_idle_timeout_ms = ms.into(),
                    _ => return Err(format!("`idle` is at least {MIN_IDLE_MS} ms")),
                },
                "reserve" => reserve_bytes = Some(value::<u16>(key, words.next())?.into()),
                "raw" => setting.is_raw = true,
                "clocks" => setting.has_clocks = true,
                "provisional" => setting.is_provisional = true,
                _ => {
                    return Err(unknown(
                        "setting",
                        key,
                        KEYS,
                        "write them as in `bank clusters=1 servers=5`",
                    ));
                }
            }
        }

        if let Some(bytes) = reserve_bytes.or(setting.is_raw.then_some(RAW_RESERVE_BYTES)) {
            setting.limits.reserve_bytes = bytes;
        }

        // The flags for the balance and the locks always have a value.
        let given =
            BankFlags { balance: flags.balance.filter(|balance| *balance != usual.initial_balance), ..flags };
        if given.over(setting.topology) != setting.topology
            || locks != Locks::default() && locks != setting.locks
        {
            return Err("this line contradicts the flags of the run; leave out one of the two".into());
        }
        setting
            .topology
            .validate()
            .map_err(|why| if line.is_empty() { why } else { why.replace("--", "") })?;
        if setting.topology.accounts > MAX_ACCOUNTS || setting.topology.roster().server_count() > MAX_SERVERS
        {
            return Err(format!(
                "the bank of a story has at most {MAX_SERVERS} servers and {MAX_ACCOUNTS} accounts"
            ));
        }
        Ok(setting)
    }

    /// Starts the servers.
    pub(super) fn simulate(&self) -> World {
        let servers = || self.topology.roster().servers();
        let mut world = MemoryBuilder::new(self.topology)
            .timeouts(self.timeouts)
            .limits(self.limits)
            .seed(self.seed)
            .provisional(servers().filter(|_| self.is_provisional).collect())
            .locks(self.locks)
            .trace(if self.is_raw { TraceSink::Keep } else { TraceSink::Off })
            .simulate();
        for server in servers().filter(|_| self.has_clocks) {
            world.set_wall_clock(server, 0);
        }
        world
    }
}

fn value<T: FromStr>(key: &str, word: Option<&str>) -> Result<T, String> {
    word.and_then(|word| word.parse().ok())
        .ok_or_else(|| format!("`{key}` needs a whole number in its range, as in `{key}=3`"))
}
