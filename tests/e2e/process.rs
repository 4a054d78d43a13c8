//! `bank node`: nine processes that share nothing, driven by `bank run --config`.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;

use parking_lot::Mutex;
use shardpaxosbank::client::config_file::{self, ClusterConfig};
use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::commands::cluster::Port;
use shardpaxosbank::internal::connections::admin;
use shardpaxosbank::internal::connections::admin_command::{AdminCommand, Report};
use shardpaxosbank::internal::connections::status::Role;
use shardpaxosbank::internal::connections::status::Status;
use shardpaxosbank::ledger::{Account, Stamp};
use shardpaxosbank::types::{NodeId, ShardId};
use tempfile::TempDir;

use crate::support::{
    LIMIT, Ran, Running, assert_as_model, audit, audit_set, bank, data, eventually, load, model_of, put, run,
    set_text, temp,
};

/// Reserves one of these blocks of ports until this process ends, and returns its first port. The
/// process listens on that port, which keeps other tests and other test runs from the block. The
/// ports at `offsets` from it are free.
///
/// All blocks lie below 20000. Neither the system nor `bank bench` chooses such a port, so nobody
/// takes one before its server starts or while it is down.
fn reserve_block(blocks: &[u16], offsets: &[u16]) -> u16 {
    static GUARDS: Mutex<Vec<TcpListener>> = Mutex::new(Vec::new());
    // The check must not listen, because a child that is being started could inherit its socket.
    let is_free = |port: u16| Port::reserve(port).is_ok();
    let (earlier, later) = blocks.split_at(std::process::id() as usize % blocks.len());
    for first in later.iter().chain(earlier).copied() {
        let Ok(guard) = TcpListener::bind(("127.0.0.1", first)) else { continue };
        if offsets.iter().all(|offset| is_free(first + offset)) {
            GUARDS.lock().push(guard);
            return first;
        }
    }
    panic!("all {} blocks of ports from {} on are taken", blocks.len(), blocks[0]);
}

/// Returns ports that nobody else takes while this process runs.
pub fn free_ports(count: usize) -> Vec<u16> {
    const BLOCK: usize = 16;
    assert!(count < BLOCK, "a block has no {count} ports");
    // Browsers refuse the port 10080.
    let blocks: Vec<u16> = (10_100..20_000 - BLOCK as u16).step_by(BLOCK).collect();
    let offsets: Vec<u16> = (1..).take(count).collect();
    let first = reserve_block(&blocks, &offsets);
    offsets.iter().map(|offset| first + offset).collect()
}

/// Returns a `--base-port` for this many servers, whose ports nobody else takes while this process
/// runs.
pub fn base_port(servers: u16) -> u16 {
    const BLOCK: usize = 10;
    assert!(usize::from(servers) < BLOCK, "a block has no ports for {servers} servers");
    // A server has three ports, 100 apart. The blocks begin above the ports of the manual.
    let rows = (7_300..10_000).step_by(300);
    let blocks: Vec<u16> = rows.flat_map(|row| (row..row + 100).step_by(BLOCK)).collect();
    let offsets: Vec<u16> = (1..=servers).flat_map(|server| [server, 100 + server, 200 + server]).collect();
    reserve_block(&blocks, &offsets)
}

/// A configuration with these ports in clusters of three servers, and with 10 accounts of 100 units
/// for each cluster.
pub fn config_text(clusters: u16, ports: &[u16]) -> String {
    let servers = ports.iter().enumerate().map(|(i, port)| format!("S{} = \"127.0.0.1:{port}\"\n", i + 1));
    format!(
        "cluster_id = \"000102030405060708090a0b0c0d0e0f\"\nclusters = {clusters}\nservers_per_cluster = 3\n\
         accounts = {}\ninitial_balance = 100\nallow_admin = true\n[servers]\n{}",
        clusters * 10,
        servers.collect::<String>()
    )
}

pub struct Processes {
    pub dir: TempDir,
    pub path: String,
    config: ClusterConfig,
    pub running: Vec<Option<Running>>,
}

impl Processes {
    /// Prepares servers without starting them.
    fn new(clusters: u16, edit: impl Fn(String) -> String) -> Processes {
        Processes::of(&edit(config_text(clusters, &free_ports(3 * usize::from(clusters)))))
    }

    /// Prepares the servers of a configuration without starting them.
    pub fn of(config: &str) -> Processes {
        let dir = temp();
        let path = put(dir.path(), "cluster.toml", config);
        let config = config_file::load(Path::new(&path)).expect("a sound configuration");
        let running = config.context.roster().servers().map(|_| None).collect();
        Processes { dir, path, config, running }
    }

    /// Starts three clusters of three servers.
    pub fn start(edit: impl Fn(String) -> String) -> Processes {
        Processes::start_clusters(3, edit)
    }

    /// Starts clusters of three servers, and waits until the bank is founded, which takes all of
    /// them.
    pub fn start_clusters(clusters: u16, edit: impl Fn(String) -> String) -> Processes {
        let mut all = Processes::new(clusters, edit);
        all.launch_all(&(1..=all.running.len()).collect::<Vec<_>>());
        all.begins();
        all
    }

    /// Starts clusters of three servers that support no rules above this level, like those of an
    /// earlier release.
    pub fn start_with_level(clusters: u16, highest_level: u32, edit: impl Fn(String) -> String) -> Processes {
        let mut all = Processes::new(clusters, edit);
        let servers = 1..=all.running.len();
        servers.clone().for_each(|server| all.launch_with_level(server, highest_level));
        servers.for_each(|server| all.listens(server));
        all.begins();
        all
    }

    pub fn launch_with_level(&mut self, server: usize, highest_level: u32) {
        let mut command = self.command(server, "--format");
        command.args(["--highest-level", &highest_level.to_string()]);
        self.launch_as(server, command);
    }

    /// Waits until every shard answers.
    pub fn begins(&self) {
        for shard in self.topology().roster().shards() {
            let balance = format!("BALANCE {}", self.topology().placement().first_accounts(shard).start());
            let begun = || Guest::of(self, 1).ask(&balance).starts_with(':').then_some(());
            eventually("the bank begins", begun);
        }
    }

    /// Starts only these servers of a new bank.
    pub fn start_only(clusters: u16, servers: &[usize]) -> Processes {
        let mut all = Processes::new(clusters, |text| text);
        all.launch_all(servers);
        all
    }

    pub fn launch_all(&mut self, servers: &[usize]) {
        servers.iter().for_each(|server| self.launch(*server));
        servers.iter().for_each(|server| self.listens(*server));
    }

    pub fn launch(&mut self, server: usize) {
        self.launch_with(server, "--format");
    }

    pub fn launch_with(&mut self, server: usize, flag: &str) {
        let command = self.command(server, flag);
        self.launch_as(server, command);
    }

    /// The command that starts a server.
    pub fn command(&self, server: usize, flag: &str) -> Command {
        let (data, name) = (self.place(server).display().to_string(), format!("n{server}"));
        let mut command =
            bank(&["node", "--config", &self.path, "--server", &name, "--data-dir", &data, flag]);
        command.env("RUST_LOG", "warn");
        command
    }

    pub fn launch_as(&mut self, server: usize, command: Command) {
        self.running[server - 1] = Some(Running::start(command));
    }

    pub fn listens(&mut self, server: usize) {
        let why = self.refusal(server);
        assert!(why.is_none(), "S{server}: {why:?}");
    }

    /// Waits until a server listens. Returns the reason if it does not start.
    pub fn refusal(&mut self, server: usize) -> Option<String> {
        let line = self.running[server - 1].as_mut().expect("it was launched").line();
        if line.as_ref().is_some_and(|l| l.contains("listens on")) {
            return None;
        }
        let ran = self.running[server - 1].take().expect("it was launched").finish().with_code(2);
        Some(ran.err)
    }

    pub fn place(&self, server: usize) -> PathBuf {
        self.dir.path().join(format!("S{server}"))
    }

    pub fn kill(&mut self, server: usize) {
        self.running[server - 1].take().expect("it runs").kill();
    }

    /// Stops a server in good order.
    pub fn stop(&mut self, server: usize) {
        let running = self.running[server - 1].take().expect("it runs");
        running.interrupt();
        running.finish().with_code(0);
    }

    pub fn status(&self, server: usize) -> Option<Status> {
        match admin::ask(&self.config.context, NodeId(server as u16), &AdminCommand::Status).ok()? {
            Report::Status(status) => Some(*status),
            other => panic!("S{server} answers {other:?}"),
        }
    }

    /// The address at which clients reach a server.
    pub fn client_address(&self, server: usize) -> String {
        self.config.context.addresses[&NodeId(server as u16)].client.to_string()
    }

    pub fn leader(&self, servers: std::ops::RangeInclusive<usize>) -> usize {
        let leads = |s: &usize| self.status(*s).is_some_and(|status| status.role == Role::Leader);
        eventually("a leader", || servers.clone().find(leads))
    }

    pub fn topology(&self) -> Topology {
        self.config.context.topology
    }

    pub fn run(&self, file: &str) -> Ran {
        run(&["run", file, "--config", &self.path, "--json"])
    }

    /// Waits until all servers of each cluster have the same digest.
    pub fn agree(&self) {
        for shard in self.topology().roster().shards() {
            eventually("equal digests", || {
                let states =
                    self.topology().roster().servers_of(shard).map(|server| self.status(server.0.into()));
                let states: Option<Vec<_>> = states.map(|s| s.map(|s| (s.applied, s.digest))).collect();
                states.filter(|states| states.iter().all(|state| *state == states[0]))
            });
        }
    }

    pub fn audit(&self) {
        let file = put(self.dir.path(), "audit.csv", &audit_set(1, &self.topology()));
        let ran = self.run(&file).with_code(0);
        audit(&ran.sets()[0], &self.topology());
    }
}

/// The name of an account in euros that belongs to this shard.
pub fn name_in(all: &Processes, shard: u16) -> String {
    let placement = all.topology().placement();
    let home = |name: &String| name.parse::<Account>().expect("a name").home(&placement);
    (0..).map(|n| format!("user{n}/EUR")).find(|name| home(name) == Some(ShardId(shard))).expect("a name")
}

#[test]
fn nine_processes_run_set_files() {
    let all = Processes::start(|text| {
        text.replace("accounts = 30\ninitial_balance = 100", "accounts = 3000\ninitial_balance = 10")
    });
    let topology = all.topology();
    let mut together = shardpaxosbank::testset::SetFile::default();
    let mut sets = Vec::new();
    let dir = temp();
    let dies = put(dir.path(), "dies.csv", "CF (700, 2700, 8); (2700); CF (700, 1700, 3); (1700)");
    // Runs all files on the same bank, with failures and recoveries.
    for path in [data("failures.csv"), data("cross.csv"), dies.into()] {
        sets.extend(all.run(&path.display().to_string()).with_code(0).sets());
        together.sets.extend(load(&path, &topology).sets);
    }
    assert_as_model("three files", &sets, &model_of(&together, &topology, false), &topology);
}

/// Kills a leader twice while rows run, and restarts the same server from its disk each time. All
/// outcomes must agree with the model: nothing is lost, and nothing happens twice.
#[test]
fn a_leader_is_killed_under_load_and_comes_back() {
    let mut all = Processes::start(|text| text);
    let topology = all.topology();
    let rows = |n: u64| -> Vec<String> {
        let row =
            |i: u64| format!("({}, {}, {})", (i * 7 + n) % 30 + 1, (i * 11 + n + i / 30) % 30 + 1, i % 7 + 1);
        (0..40).map(row).collect()
    };
    let text: String = (1..=40).map(|n| set_text(n, &topology, &rows(n as u64))).collect();
    let file = put(all.dir.path(), "load.csv", &text);
    let mut command = bank(&["run", &file, "--config", &all.path, "--json"]);
    command.env("RUST_LOG", "error");
    let mut driver = Running::start(command);
    let mut lines = vec![driver.line().expect("a set has run")];
    for cluster in [1..=3, 7..=9] {
        let leader = all.leader(cluster.clone());
        lines.push(driver.line().expect("a set has run"));
        all.kill(leader);
        let survivors = cluster.clone().filter(|s| *s != leader);
        eventually("another leader", || {
            survivors.clone().find(|s| all.status(*s).is_some_and(|status| status.role == Role::Leader))
        });
        lines.extend([driver.line().expect("a set has run"), driver.line().expect("a set has run")]);
        all.launch(leader);
        all.listens(leader);
    }
    let ran = driver.finish().with_code(0);
    let told: Vec<serde_json::Value> = lines.iter().map(|l| crate::support::set_object(l)).collect();
    assert!(ran.out.lines().count() > 0, "the load ended before the last server was back");
    let sets = [told, ran.sets()].concat();
    let parsed = load(Path::new(&file), &topology);
    let expected = model_of(&parsed, &topology, false);
    for (i, set) in sets.iter().enumerate() {
        let short = crate::support::as_expected(set, &topology);
        assert_eq!(short["results"], expected[i]["results"], "set {}", i + 1);
    }
    all.audit();
}

/// A server that lost its directory returns with a new one. It catches up, does not vote until the
/// others have readmitted it, and then counts towards the majority, so that the cluster can spare
/// another server. A further restart does not change that.
#[test]
fn a_server_that_lost_its_disk_is_let_in_again() {
    let mut all = Processes::start(|text| text);
    let rows: Vec<String> = (1..=30).map(|n| format!("({n}, {}, 1)", n % 30 + 1)).collect();
    let file = put(all.dir.path(), "some.csv", &set_text(1, &all.topology(), &rows));
    all.run(&file).with_code(0);
    all.kill(2);
    std::fs::remove_dir_all(all.dir.path().join("S2")).expect("its directory");
    all.run(&file).with_code(0);
    all.launch_with(2, "--rejoin");
    all.listens(2);
    let votes = |all: &Processes| {
        all.status(2).is_some_and(|status| status.role != Role::Learner && status.applied.0 > 0)
    };
    eventually("it is let in", || votes(&all).then_some(()));
    for again in [false, true] {
        if again {
            all.kill(2);
            all.launch_with(2, "--rejoin");
            all.listens(2);
            all.audit();
            assert!(votes(&all), "once is enough");
        }
        let other = if again { 1 } else { 3 };
        all.kill(other);
        eventually("the others elect somebody", || {
            let ran = all.run(&file).with_code(0);
            (!ran.sets()[0]["results"].to_string().contains("no-quorum")).then_some(())
        });
        all.launch(other);
        all.listens(other);
        all.audit();
    }
    let verified = run(&["wal", "verify", &all.dir.path().join("S2").display().to_string()]);
    assert!(verified.out.contains("sound"), "{verified:?}");
}

/// Without a majority, two of three clusters cannot decide anything, and every row reports that
/// within seconds.
#[test]
fn missing_servers_are_no_quorum_and_no_hang() {
    let mut all = Processes::start(|text| text);
    // C1 is complete, C2 has one server, and C3 has two and continues.
    let up = [1, 2, 3, 4, 7, 9];
    [5, 6, 8].into_iter().for_each(|server| all.kill(server));
    let topology = all.topology();
    let rows = ["(1, 2, 1)", "(11, 12, 1)", "(1, 11, 1)", "(21, 1, 1)", "(11)", "(21)", "(12, 22, 1)"];
    let file = put(all.dir.path(), "some.csv", &set_text(1, &topology, &rows.map(String::from)));
    let started = std::time::Instant::now();
    let ran = all.run(&file).with_code(0);
    let took = started.elapsed();
    assert!(took < LIMIT / 4, "{took:?}");
    let set = &ran.sets()[0];
    let results = set["results"].as_array().expect("valid under the schema");
    let outcome = |row: &serde_json::Value| row.get("reason").unwrap_or(&row["outcome"]).clone();
    let outcomes: Vec<serde_json::Value> = results.iter().map(outcome).collect();
    let no = "no-quorum";
    assert_eq!(outcomes, ["committed", no, no, "committed", no, "ok", no]);
    assert_eq!(set["modified"]["22"], serde_json::json!({"S7": 100, "S8": null, "S9": 100}));

    // No server is running.
    for server in up {
        all.kill(server);
    }
    let ran = all.run(&file).with_code(2);
    assert!(ran.err.contains("no server answers"), "{ran:?}");

    // All servers are running.
    (1..=9).for_each(|s| all.launch(s));
    (1..=9).for_each(|s| all.listens(s));
    all.begins();
    all.audit();
}

/// A running server with a different configuration is reported once, with the reason, before any
/// row runs.
#[test]
fn a_configuration_that_does_not_fit_is_refused_by_name() {
    let all = Processes::start(|text| text.replace("allow_admin = true", "allow_admin = false"));
    let file = put(all.dir.path(), "one.csv", &set_text(1, &all.topology(), &["(1, 2, 1)".into()]));
    let text = std::fs::read_to_string(&all.path).expect("the configuration");
    for (from, to, part) in [
        ("0d0e0f", "0d0e00", "000102030405060708090a0b0c0d0e00"),
        ("accounts = 30", "accounts = 31", "accounts: 31"),
        ("initial_balance = 100", "initial_balance = 10", "initial_balance: 10"),
        ("", "", "allow_admin"),
    ] {
        let config = put(all.dir.path(), "other.toml", &text.replacen(from, to, 1));
        let ran = run(&["run", &file, "--config", &config, "--json"]);
        assert_eq!((ran.code, ran.out.as_str()), (Some(2), ""), "{ran:?}");
        assert_eq!(ran.err.lines().count(), 1, "one line, not\n{}", ran.err);
        assert!(ran.err.contains(part) && ran.err.contains("S1"), "no {part:?} in {}", ran.err);
    }
}

/// A run that ends while a server is cut off must not affect the next one.
#[test]
fn a_server_that_was_left_failed_is_back_in_the_next_run() {
    let all = Processes::start(|text| text);
    let rows = ["(1, 2, 1)", "F(S1)", "F(S5)", "(1, 12, 1)"].map(String::from);
    let file = put(all.dir.path(), "failed.csv", &set_text(1, &all.topology(), &rows));
    all.run(&file).with_code(0);
    all.audit();
}

/// SIGTERM and SIGINT stop a server in an orderly way, and at once.
#[test]
fn a_server_stops_when_it_is_told_to() {
    let mut all = Processes::start_only(3, &[1]);
    let running = all.running[0].take().expect("it runs");
    running.interrupt();
    let ran = running.finish();
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

/// A client that speaks RESP on its own connection.
pub struct Guest(pub BufReader<TcpStream>);

impl Guest {
    pub fn of(all: &Processes, server: usize) -> Guest {
        Guest::at(&all.client_address(server))
    }

    pub fn at(address: &str) -> Guest {
        let stream = TcpStream::connect(address).expect("a server");
        stream.set_read_timeout(Some(LIMIT)).expect("a socket");
        Guest(BufReader::new(stream))
    }

    pub fn send(&mut self, request: &str) {
        self.0.get_mut().write_all(format!("{request}\r\n").as_bytes()).expect("room");
    }

    pub fn line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).expect("a reply");
        line.trim_end().to_string()
    }

    /// Sends a request and waits for the reply.
    pub fn ask(&mut self, request: &str) -> String {
        self.send(request);
        self.reply()
    }

    /// Sends a request of named accounts that has to succeed, and returns its stamp.
    #[track_caller]
    pub fn stamp(&mut self, request: &str) -> Stamp {
        let reply = self.ask(request);
        reply.parse().unwrap_or_else(|_| panic!("{request}: {reply}"))
    }

    /// Reads the next reply.
    pub fn reply(&mut self) -> String {
        let line = self.line();
        // A bulk string consists of its length and its content.
        if line.starts_with('$') { self.line() } else { line }
    }
}
