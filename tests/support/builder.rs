//! The builder of banks whose servers are processes.

use std::path::Path;
use std::process::Command;

use shardpaxosbank::client::config_file;

use super::local::Local;
use super::ports::free_ports;
use super::processes::Processes;
use super::{put, temp};

/// Describes a bank of processes. By default, it has one cluster of three servers on free ports.
pub struct ProcessBuilder {
    clusters: u16,
    added_clusters: u16,
    servers: u16,
    accounts: Option<u64>,
    balance: Option<u64>,
    allow_admin: bool,
    tls: Option<&'static str>,
    settings: String,
    addresses: Option<Vec<String>>,
    config: Option<String>,
}

impl Processes {
    pub fn builder() -> ProcessBuilder {
        ProcessBuilder {
            clusters: 1,
            added_clusters: 0,
            servers: 3,
            accounts: None,
            balance: None,
            allow_admin: true,
            tls: None,
            settings: String::new(),
            addresses: None,
            config: None,
        }
    }
}

impl ProcessBuilder {
    pub fn clusters(self, clusters: u16) -> ProcessBuilder {
        ProcessBuilder { clusters, ..self }
    }

    /// Lists further clusters, which have no accounts until a split.
    pub fn added_clusters(self, added_clusters: u16) -> ProcessBuilder {
        ProcessBuilder { added_clusters, ..self }
    }

    /// Sets the number of servers in each cluster.
    pub fn servers(self, servers: u16) -> ProcessBuilder {
        ProcessBuilder { servers, ..self }
    }

    /// Sets the number of accounts. The default is 10 for each cluster.
    pub fn accounts(self, accounts: u64) -> ProcessBuilder {
        ProcessBuilder { accounts: Some(accounts), ..self }
    }

    /// Sets the initial balance. The default is 100.
    pub fn balance(self, balance: u64) -> ProcessBuilder {
        ProcessBuilder { balance: Some(balance), ..self }
    }

    pub fn without_admin(self) -> ProcessBuilder {
        ProcessBuilder { allow_admin: false, ..self }
    }

    /// Sets `tls` in the configuration. Only [`Self::init`] also creates certificates.
    pub fn tls(self, mode: &'static str) -> ProcessBuilder {
        ProcessBuilder { tls: Some(mode), ..self }
    }

    /// Adds lines to the configuration. Keys outside of a table must come before the first table.
    /// Transfers need no keys, unless the lines have the table `[clients]`.
    pub fn settings(self, lines: &str) -> ProcessBuilder {
        ProcessBuilder { settings: format!("{}{lines}\n", self.settings), ..self }
    }

    /// For tests that expect refusals. On a busy machine, an attempt can outlast the default
    /// timeouts, and the refusal of its retry then proves nothing (T8).
    pub fn patient(self) -> ProcessBuilder {
        self.settings("[timeouts]\nread_timeout_ms = 60000\nunreachable_timeout_ms = 60000")
    }

    /// Gives each server one port for all purposes.
    pub fn ports(self, ports: &[u16]) -> ProcessBuilder {
        ProcessBuilder { addresses: Some(ports.iter().copied().map(address).collect()), ..self }
    }

    /// Gives each server its ports for peers, for clients and for pages.
    pub fn separate_ports(self, ports: &[[u16; 3]]) -> ProcessBuilder {
        let table = |ports: &[u16; 3]| {
            let [peer, client, admin] = ports.map(address);
            format!("{{ peer = {peer}, client = {client}, admin = {admin} }}")
        };
        ProcessBuilder { addresses: Some(ports.iter().map(table).collect()), ..self }
    }

    /// Uses this configuration instead of a generated one.
    pub fn config(self, text: &str) -> ProcessBuilder {
        ProcessBuilder { config: Some(text.into()), ..self }
    }

    /// Returns the text of the configuration.
    pub fn text(&self) -> String {
        if let Some(text) = &self.config {
            return text.clone();
        }

        let ProcessBuilder { clusters, servers, allow_admin, settings, .. } = self;
        let accounts = self.accounts.unwrap_or(10 * u64::from(*clusters));
        let balance = self.balance.unwrap_or(100);
        let tls = self.tls.map_or(String::new(), |mode| format!("tls = \"{mode}\"\n"));
        // Transfers without keys have a path of their own, and keep the tests short.
        let clients = if settings.contains("[clients]") { "" } else { "clients.require_id = false\n" };
        let mut text = format!(
            "cluster_id = \"000102030405060708090a0b0c0d0e0f\"\nclusters = {clusters}\n\
             servers_per_cluster = {servers}\naccounts = {accounts}\ninitial_balance = {balance}\n\
             allow_admin = {allow_admin}\n{tls}{clients}{settings}[servers]\n"
        );

        let count = usize::from((clusters + self.added_clusters) * servers);
        let free = || free_ports(count).into_iter().map(address).collect();
        for (address, server) in self.addresses.clone().unwrap_or_else(free).iter().zip(1..) {
            text += &format!("S{server} = {address}\n");
        }
        text
    }

    /// Writes the configuration, and starts no server. A new bank needs [`Processes::found`] once
    /// its servers are launched.
    pub fn prepare(self) -> Processes {
        let dir = temp();
        let path = put(dir.path(), "cluster.toml", &self.text());
        let config = config_file::load(Path::new(&path)).expect("a sound configuration");
        let running = config.context.roster().servers().map(|_| None).collect();
        Processes { dir, path, config, running }
    }

    /// Takes over the configuration and the servers' directories that a command has written into
    /// `dir`, and starts no server.
    pub fn prepare_from(self, dir: &Path) -> Processes {
        let text = std::fs::read_to_string(dir.join("cluster.toml")).expect("a configuration");
        let all = self.config(&text).prepare();
        for server in 1..=all.running.len() {
            std::fs::rename(dir.join(format!("S{server}")), all.place(server)).expect("a directory");
        }
        all
    }

    /// Starts all servers, founds the bank, and waits until every shard answers.
    pub fn start(self) -> Processes {
        self.start_with(|_, command| command)
    }

    /// Like [`Self::start`], but `wrap` gets the number and the command of each server.
    pub fn start_with(self, wrap: impl Fn(usize, Command) -> Command) -> Processes {
        let mut all = self.prepare();

        let servers = 1..=all.running.len();
        for server in servers.clone() {
            all.launch_as(server, wrap(server, all.command(server, "--format")));
        }

        for server in servers {
            all.listens(server);
        }
        all.found();
        all.begins();
        all
    }

    /// Creates the bank with `bank init`, whose defaults apply to accounts and balances. Starts no
    /// server.
    pub fn init(self) -> Local {
        let has_own_config = self.config.is_some() || self.addresses.is_some() || !self.settings.is_empty();
        let needs_other_flags = self.added_clusters > 0 || !self.allow_admin;
        assert!(!has_own_config && !needs_other_flags, "`bank init` takes only the size of a bank, and TLS");

        let mut flags = vec![format!("--clusters={}", self.clusters), format!("--servers={}", self.servers)];
        flags.extend(self.accounts.map(|accounts| format!("--accounts={accounts}")));
        flags.extend(self.balance.map(|balance| format!("--balance={balance}")));
        if let Some(mode) = self.tls {
            assert_eq!(mode, "required", "`bank init --tls` knows no other mode");
            flags.push("--tls".into());
        }
        Local::create(self.clusters * self.servers, flags)
    }

    /// Like [`Self::init`], but also starts the servers with `bank up`.
    pub fn up(self) -> Local {
        let servers = self.clusters * self.servers;
        let bank = self.init();
        let said = bank.run("up", &[]).with_code(0).out;
        let run = if servers == 1 { "server runs" } else { "servers run" };
        assert!(
            said.starts_with(&format!("{servers} {run}, and every cluster has a leader, after")),
            "{said}"
        );
        bank
    }
}

fn address(port: u16) -> String {
    format!("\"127.0.0.1:{port}\"")
}
