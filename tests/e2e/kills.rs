//! Kills any server at any moment, again and again, and damages the disks of some, under the shared
//! [`load`](crate::support::load). A shard is split meanwhile. The verdict also gets the logs
//! of all servers.
//!
//! `make kills KILLS=500` takes about ten minutes. Without `TORTURE_KILLS`, there are only a few
//! kills.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use shardpaxosbank::client::config_file;
use shardpaxosbank::internal::admin::status::ServerRole;
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::types::{AccountId, NodeId, Transfer};

use crate::inspect::transfer;
use crate::support::harm::{Harm, Tally};
use crate::support::load::split::Split;
use crate::support::load::state::{Logs, State, has_journal};
use crate::support::load::{Load, pause, verdict};
use crate::support::processes::{Guest, Processes};
use crate::support::{LIMIT, Ran, eventually, numbered, run};

/// The requests per second once every server has a snapshot.
const RATE: u32 = 2000;
/// A run with this many kills must cause every kind of damage.
const LONG: u64 = 100;

/// The servers of the three founding clusters. Those of the added one follow.
const FOUNDERS: usize = 9;
const SERVERS: usize = 12;

/// Whether a majority of the cluster has everything that is on this server's disk.
fn can_be_spared(all: &Processes, server: usize) -> bool {
    let topology = all.topology();
    let shard = topology.roster().shard_of(NodeId(server as u16));
    let votes = |server: NodeId| {
        all.status(usize::from(server.0)).is_some_and(|status| {
            status.role != ServerRole::Learner && status.applied.0 > 0 && has_journal(&status)
        })
    };
    topology.roster().servers_of(shard).all(votes)
}

/// Waits for a random time on which no result depends. It varies when servers die, how long they
/// are down, and how far the others have come.
fn moment(rng: &mut SplitMix64, most_ms: u64) {
    pause(Duration::from_millis(rng.below(most_ms)));
}

/// The servers, and what has been done to them.
struct Torture {
    all: Processes,
    rng: SplitMix64,
    tally: Tally,
    /// Servers with damaged disks, at most one in each cluster, so that the lists of the others are
    /// complete. The simulator covers further damage.
    damaged: BTreeSet<usize>,
    /// The messages of each server about its disk.
    said_before: BTreeMap<usize, BTreeSet<String>>,
    /// All transactions in the logs that were read so far.
    logs: Logs,
    harmed: u64,
    rejoined: u64,
    replaced: u64,
}

impl Torture {
    fn new(seed: u64) -> Torture {
        let all = Processes::builder()
            .clusters(3)
            .added_clusters(1)
            .accounts(3000)
            .settings("[keep]\nsnapshot_mib = 1")
            .start();
        Torture {
            all,
            rng: SplitMix64::new(seed),
            tally: Tally::default(),
            damaged: BTreeSet::new(),
            said_before: BTreeMap::new(),
            logs: Logs::new(),
            harmed: 0,
            rejoined: 0,
            replaced: 0,
        }
    }

    /// Chooses any server, damaged ones more often. If the previous victim is still catching up, a
    /// cluster may lack a majority for a while.
    fn victim(&mut self) -> usize {
        let bad: Vec<usize> = self.damaged.iter().copied().filter(|_| self.rng.one_in(3)).collect();
        bad.first().copied().unwrap_or(1 + self.rng.below(SERVERS as u64) as usize)
    }

    /// Whether the disk of this server may be damaged or replaced.
    fn is_spare(&self, server: usize) -> bool {
        // Before its cut, an added cluster has nothing by which to tell that.
        if server > FOUNDERS {
            return false;
        }
        let topology = self.all.topology();
        let shard = topology.roster().shard_of(NodeId(server as u16));
        let mut others =
            topology.roster().servers_of(shard).map(|s| usize::from(s.0)).filter(|s| *s != server);
        others.all(|other| !self.damaged.contains(&other)) && can_be_spared(&self.all, server)
    }

    /// Kills a server, perhaps damages or replaces its disk, and starts it again.
    fn kill_one(&mut self) {
        let server = self.victim();
        let is_spare = self.is_spare(server);
        self.all.kill(server);
        let mut harms = Vec::new();
        let mut flag = "--format";
        if is_spare && self.damaged.contains(&server) && self.rng.one_in(2) {
            flag = "--rejoin";
            self.remove_disk(server);
            self.replaced += 1;
        } else if is_spare && self.rng.one_in(2) {
            // Its list is read before the damage, because soon nobody may have the oldest part any
            // more.
            if self.damaged.insert(server) {
                self.read_log(server);
            }
            harms = self.tally.harm(&self.all.place(server), &mut self.rng);
            self.harmed += 1;
        }
        moment(&mut self.rng, 400);
        self.all.launch_with(server, flag);
        self.hear(server, &harms);
        moment(&mut self.rng, 800);
    }

    /// Waits until a server has started, and records what it says about its disk. If it refuses the
    /// disk, it gets a new one.
    fn hear(&mut self, server: usize, harms: &[Harm]) {
        let before = self.said_before.entry(server).or_default();
        if let Some(why) = self.all.refusal(server) {
            assert!(self.damaged.contains(&server) && why.contains("damaged"), "{harms:?}: {why}");
            self.tally.heard(harms, before, &[why]);
            self.remove_disk(server);
            self.all.launch_with(server, "--rejoin");
            self.all.listens(server);
            self.rejoined += 1;
        } else if !harms.is_empty() {
            let said = self.all.status(server).expect("it listens").metrics.damage;
            self.tally.heard(harms, before, &said);
            before.extend(said);
        }
    }

    fn remove_disk(&mut self, server: usize) {
        std::fs::remove_dir_all(self.all.place(server)).expect("its directory");
        self.damaged.remove(&server);
        self.said_before.remove(&server);
    }

    /// Adds the transactions that a stopped server lists. If an old part of its log is damaged that
    /// no start needs, the list ends with a message about that.
    fn read_log(&mut self, server: usize) {
        let Ran { code, out, err } = run(&["log", &self.all.place(server).display().to_string(), "--json"]);
        assert!(code == Some(0) || code == Some(1) && err.contains("damaged"), "{code:?} {err}");
        let mut listed: BTreeMap<String, Vec<Transfer>> = BTreeMap::new();
        let lines = out.lines().map(|line| serde_json::from_str::<Value>(line).expect("a line of JSON"));
        for line in lines.filter(|line| line.get("missing_from").is_none()) {
            let (from, to, amount) = transfer(&line);
            let transfer = Transfer { from: AccountId(from as u64), to: AccountId(to as u64), amount };
            listed.entry(line["id"].to_string()).or_default().push(transfer);
        }
        let shard = self.all.topology().roster().shard_of(NodeId(server as u16));
        for (id, transfers) in listed {
            let known = self.logs.entry(id).or_default();
            let list = (shard, transfers);
            if !known.contains(&list) {
                known.push(list);
            }
        }
    }

    /// Stops all servers, and returns the logs.
    fn stop(&mut self) -> Logs {
        // No disk may record that its last slot is decided, so each shard gets a further slot,
        // which moves no money.
        let topology = self.all.topology();
        for shard in topology.roster().shards() {
            let void = format!("VOID {} KEY unused", topology.placement().first_accounts(shard).start());
            let is_decided = || Guest::of(&self.all, 1).ask(&void).starts_with("-NOHOLD").then_some(());
            eventually("a further slot", is_decided);
        }
        self.all.agree();
        for server in 1..=SERVERS {
            self.all.kill(server);
        }
        for server in 1..=FOUNDERS {
            self.read_log(server);
        }
        std::mem::take(&mut self.logs)
    }
}

#[cfg_attr(feature = "full", test)]
fn servers_that_are_killed_again_and_again_lose_and_repeat_nothing() -> Result<(), String> {
    let kills: u64 = std::env::var("TORTURE_KILLS").ok().and_then(|n| n.parse().ok()).unwrap_or(8);
    let mut torture = Torture::new(kills);
    let context = config_file::load(torture.all.path.as_ref())?.context;
    let load = Load::start(&context, kills, LIMIT)?;
    for server in 1..=FOUNDERS {
        let has_one = || !numbered(&torture.all.place(server), "snapshot-", ".snap").is_empty();
        eventually("a snapshot", || has_one().then_some(()));
    }
    load.pace(RATE);
    load.fill_journals();
    let split = Split::start(torture.all.path.as_ref(), 4);
    for _ in 0..kills / 2 {
        torture.kill_one();
    }
    let attempts = split.finish()?;
    for _ in kills / 2..kills {
        torture.kill_one();
    }
    for shard in context.topology.roster().shards() {
        load.await_commits(shard, 1)?;
    }
    let records = load.end()?;
    let state = State::read(&context, &records, LIMIT)?;
    let state = State { logs: Some(torture.stop()), ..state };
    let faults = verdict::judge(&context.topology, &records, &state);
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    println!(
        "{kills} kills, a split in {attempts} attempts, damage {} times, {} servers refused it and had to rejoin, {} disks replaced later\n{}",
        torture.harmed,
        torture.rejoined,
        torture.replaced,
        torture.tally.table()
    );
    let has_index = |server| {
        let files = std::fs::read_dir(torture.all.place(server)).expect("a directory");
        files.flatten().any(|file| file.file_name().to_string_lossy().starts_with("index-"))
    };
    assert!(kills < LONG || (1..=FOUNDERS).all(has_index), "some journal never filled a file");
    let never = torture.tally.never_met();
    assert!(kills < LONG || never.is_empty(), "no server met {never:?}");
    Ok(())
}

#[test]
fn acknowledged_transfers_outlive_the_kill_of_a_leader_and_of_all_servers() {
    let mut all = Processes::builder().start();
    let pay = |all: &Processes, server, key: &str| {
        let mut guest = Guest::of(all, server);
        eventually("a commit", || (guest.ask(&format!("TRANSFER 1 2 5 KEY {key}")) == "+OK").then_some(()));
        guest.ask("BALANCE 2")
    };
    assert_eq!(pay(&all, 1, "first"), ":105");
    let leader = all.leader(1..=3);
    let survivors = [leader % 3 + 1, (leader + 1) % 3 + 1];
    all.kill(leader);
    assert_eq!(pay(&all, survivors[0], "second"), ":110");
    for server in survivors {
        all.kill(server);
    }
    // Only one server of this majority has the second transfer.
    all.launch_all(&[leader, survivors[1]]);
    assert_eq!(pay(&all, leader, "first"), ":110");
}
