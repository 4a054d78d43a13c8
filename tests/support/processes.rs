//! A bank of `bank node` processes, and a Redis client for it.

use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use shardpaxosbank::client::config_file::ClusterConfig;
use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::admin::command::{AdminCommand, AdminReport};
use shardpaxosbank::internal::admin::connection;
use shardpaxosbank::internal::admin::status::ServerRole;
use shardpaxosbank::internal::admin::status::Status;
use shardpaxosbank::internal::resp::reply_reader::read_token;
use shardpaxosbank::ledger::{Account, Stamp};
use shardpaxosbank::types::{NodeId, ShardId};
use tempfile::TempDir;

use super::{LIMIT, Ran, Running, audit, audit_set, bank, eventually, put, run};

/// The configuration of clusters of three servers with these ports, for tests that start no bank.
pub fn config_text(clusters: u16, ports: &[u16]) -> String {
    Processes::builder().clusters(clusters).ports(ports).text()
}

/// A bank whose servers are children of the test. [`Processes::builder`] creates one.
pub struct Processes {
    pub dir: TempDir,
    pub path: String,
    pub config: ClusterConfig,
    pub running: Vec<Option<Running>>,
}

impl Processes {
    /// Launches a server that holds the level at `level`, whatever it held before.
    pub fn launch_with_level(&mut self, server: usize, level: u32) {
        let mut command = self.command(server, "--format");
        command.args(["--hold-level", &level.to_string()]);
        self.launch_as(server, command);
    }

    /// Founds the bank, once all of its servers are launched.
    pub fn found(&self) {
        self.begin_founding().finish().with_code(0);
    }

    /// Starts `bank found`, which waits for the servers.
    pub fn begin_founding(&self) -> Running {
        Running::start(bank(&["found", "--config", &self.path, "--wait", &LIMIT.as_secs().to_string()]))
    }

    /// Waits until every shard answers.
    pub fn begins(&self) {
        for shard in self.topology().roster().shards() {
            let balance = format!("BALANCE {}", self.topology().placement().first_accounts(shard).start());
            let begun = || Guest::of(self, 1).ask(&balance).starts_with(':').then_some(());
            eventually("the bank begins", begun);
        }
    }

    pub fn launch_all(&mut self, servers: &[usize]) {
        for server in servers {
            self.launch(*server);
        }
        for server in servers {
            self.listens(*server);
        }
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
        let data = self.place(server).display().to_string();
        let name = format!("n{server}");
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

    pub fn process(&self, server: usize) -> &Running {
        self.running[server - 1].as_ref().expect("it runs")
    }

    /// Stops a server in good order.
    pub fn stop(&mut self, server: usize) {
        let running = self.running[server - 1].take().expect("it runs");
        running.interrupt();
        running.finish().with_code(0);
    }

    pub fn status(&self, server: usize) -> Option<Status> {
        match connection::ask(&self.config.context, NodeId(server as u16), &AdminCommand::Status).ok()? {
            AdminReport::Status(status) => Some(*status),
            other => panic!("S{server} answers {other:?}"),
        }
    }

    /// The address at which clients reach a server.
    pub fn client_address(&self, server: usize) -> String {
        self.config.context.addresses[&NodeId(server as u16)].client.to_string()
    }

    pub fn leader(&self, servers: std::ops::RangeInclusive<usize>) -> usize {
        let leads = |s: &usize| self.status(*s).is_some_and(|status| status.role == ServerRole::Leader);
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

    /// Reads the next reply, or only the header of an array. A closed connection gives "".
    pub fn reply(&mut self) -> String {
        match read_token(&mut self.0, &mut Vec::new()) {
            Err(e) if e.kind() == ErrorKind::UnexpectedEof => String::new(),
            token => token.expect("a reply").to_string().trim_end().into(),
        }
    }
}
