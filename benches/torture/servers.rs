//! Real server processes, each with its own namespace and a small disk: three clusters that found
//! the bank, and an added one.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process, prlimit};
use shardpaxosbank::client::config_file::{self, ClusterConfig};
use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::admin::command::{AdminCommand, AdminReport};
use shardpaxosbank::internal::admin::connection;
use shardpaxosbank::internal::admin::status::ServerRole;
use shardpaxosbank::internal::admin::status::Status;
use shardpaxosbank::internal::net::connections::Context;
use shardpaxosbank::internal::operate::found::found;
use shardpaxosbank::internal::sim::bounds;
use shardpaxosbank::types::{NodeId, ShardId};

use crate::load::state::has_journal;
use crate::net;
use crate::proxy::Proxy;
use crate::resize::NEWCOMERS;

pub const CLUSTERS: u16 = 3;
pub const PER_CLUSTER: u16 = 3;
pub const FOUNDERS: u16 = CLUSTERS * PER_CLUSTER;
pub const SERVERS: u16 = FOUNDERS + PER_CLUSTER;
/// The servers of the last founding cluster, which reach each other through the proxy.
pub const PROXIED: std::ops::RangeInclusive<u16> = FOUNDERS - PER_CLUSTER + 1..=FOUNDERS;

const PEER: u16 = 7000;
const CLIENT: u16 = 7100;
/// Space for the log that `KEEP` retains, for two snapshots, and for a third that is being written.
/// The ids of clients are kept until their session expires after ten minutes, which adds up to a
/// hundred megabytes in each shard at full speed. The journal of an hour takes 400 MB more.
const DISK: &str = "1g";
const KEEP: &str = "[keep]\nsnapshot_mib = 8\naudit_mib = 32\n";

pub struct Servers {
    dir: PathBuf,
    config: ClusterConfig,
    running: Vec<Option<Child>>,
    /// The proxies of the servers in the last founding cluster.
    pub proxies: Vec<Proxy>,
}

impl Servers {
    /// Writes the configurations, mounts the disks and starts all servers. `dir` is empty.
    pub fn found(dir: &Path, accounts: u64, initial_balance: u64) -> Result<Servers, String> {
        let proxies: Vec<Proxy> = PROXIED.map(|_| Proxy::new()).collect();
        for (to, proxy) in PROXIED.zip(&proxies) {
            for from in PROXIED.filter(|from| *from != to) {
                proxy.serve(&proxied(from, to), format!("{}:{PEER}", net::address(to)))?;
            }
        }
        let text = |reader: u16| {
            let peer = |server: u16| {
                let by_proxy = PROXIED.contains(&reader) && PROXIED.contains(&server) && reader != server;
                if by_proxy { proxied(reader, server) } else { format!("{}:{PEER}", net::address(server)) }
            };
            let line = |server: u16| {
                let client = format!("{}:{CLIENT}", net::address(server));
                format!("S{server} = {{ peer = \"{}\", client = \"{client}\" }}\n", peer(server))
            };
            format!(
                "cluster_id = \"{:032x}\"\nclusters = {CLUSTERS}\nservers_per_cluster = {PER_CLUSTER}\n\
                 accounts = {accounts}\ninitial_balance = {initial_balance}\nallow_admin = true\n\
                 open_to_network = true\n{KEEP}\
                 [clients]\nrequire_id = false\n[servers]\n{}",
                std::process::id(),
                (1..=SERVERS).map(line).collect::<String>()
            )
        };
        for reader in 0..=SERVERS {
            let path = config_path(dir, reader);
            std::fs::write(&path, text(reader)).map_err(|e| format!("{}: {e}", path.display()))?;
        }
        let config = config_file::load(&config_path(dir, 0))?;
        let running = (1..=SERVERS + NEWCOMERS).map(|_| None).collect();
        let mut all = Servers { dir: dir.into(), config, running, proxies };
        for server in 1..=SERVERS {
            all.add(server)?;
        }
        found(&all.config_file(), bounds::RECOVERY).map_err(|e| e.to_string())?;
        Ok(all)
    }

    /// Gives a server its disk, and starts it for the first time.
    pub fn add(&mut self, server: u16) -> Result<(), String> {
        let place = self.place(server);
        std::fs::create_dir_all(&place).map_err(|e| format!("{}: {e}", place.display()))?;
        net::run(&format!("mount -t tmpfs -o size={DISK} tmpfs {}", place.display()))?;
        if server > SERVERS {
            std::fs::copy(self.config_file(), config_path(&self.dir, server)).map_err(|e| e.to_string())?;
        }
        self.start(server)
    }

    /// Reads the configuration of clients again, because a command has changed it.
    pub fn reload(&mut self) -> Result<(), String> {
        self.config = config_file::load(&self.config_file())?;
        Ok(())
    }

    /// Waits until the retired servers have stopped by themselves.
    pub fn await_retired(&mut self) -> Result<(), String> {
        let roster = self.context().roster();
        let since = Instant::now();
        for (server, slot) in
            (1..).map(NodeId).zip(&mut self.running).filter(|(server, _)| roster.is_retired(*server))
        {
            while slot.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None))) {
                if since.elapsed() > bounds::RECOVERY {
                    return Err(format!("{server} is retired, but does not stop"));
                }
                crate::pause(Duration::from_millis(50));
            }
            *slot = None;
        }
        Ok(())
    }

    /// The mount point of a server's disk.
    pub fn place(&self, server: u16) -> PathBuf {
        self.dir.join(format!("S{server}"))
    }

    /// The configuration of clients.
    pub fn config_file(&self) -> PathBuf {
        config_path(&self.dir, 0)
    }

    pub fn context(&self) -> &Context {
        &self.config.context
    }

    pub fn topology(&self) -> Topology {
        self.config.context.topology
    }

    pub fn members(&self, shard: ShardId) -> Vec<u16> {
        self.context().roster().servers_of(shard).map(|server| server.0).collect()
    }

    pub fn shard_of(&self, server: u16) -> ShardId {
        self.context().roster().shard_of(NodeId(server))
    }

    pub fn client_address(server: u16) -> String {
        format!("{}:{CLIENT}", net::address(server))
    }

    /// Starts a server with a limit of file descriptors, as `ulimit -n` sets it.
    pub fn start_with_few_descriptors(&mut self, server: u16, few: u64) -> Result<(), String> {
        self.start(server)?;
        // Without a process id, the limit would apply to this process.
        let pid = self.pid(server).ok_or("it was started")?;
        // This happens long before the server needs descriptors: the new process is still `ip`,
        // which becomes the server.
        let limit = Rlimit { current: Some(few), maximum: Some(few) };
        prlimit(Some(pid), Resource::Nofile, limit).map(drop).map_err(|e| format!("prlimit: {e}"))
    }

    pub fn start(&mut self, server: u16) -> Result<(), String> {
        let path = self.dir.join(format!("S{server}.log"));
        let log = File::options().create(true).append(true).open(&path);
        let log = log.map_err(|e| format!("{}: {e}", path.display()))?;
        let child = Command::new("ip")
            .args(["netns", "exec", &format!("n{server}"), env!("CARGO_BIN_EXE_bank"), "node", "--config"])
            .arg(config_path(&self.dir, server))
            .args(["--server", &format!("S{server}"), "--format", "--data-dir"])
            .arg(self.place(server).join("data"))
            .env("RUST_LOG", std::env::var("RUST_LOG").unwrap_or_else(|_| "warn".into()))
            .stdout(Stdio::null())
            .stderr(log)
            // When a shell ends, orphaned process groups with a stopped member get SIGHUP, and this
            // program sometimes stops servers.
            .process_group(0)
            .spawn();
        self.running[usize::from(server - 1)] = Some(child.map_err(|e| format!("S{server}: {e}"))?);
        Ok(())
    }

    pub fn is_running(&self, server: u16) -> bool {
        self.running[usize::from(server - 1)].is_some()
    }

    pub fn pid(&self, server: u16) -> Option<Pid> {
        self.running[usize::from(server - 1)].as_ref().map(Pid::from_child)
    }

    pub fn signal(&self, server: u16, signal: Signal) -> Result<(), String> {
        let pid = self.pid(server).ok_or_else(|| format!("S{server} is down"))?;
        kill_process(pid, signal).map_err(|e| format!("S{server}: {e}"))
    }

    /// Kills a server with SIGKILL.
    pub fn kill(&mut self, server: u16) -> Result<(), String> {
        self.signal(server, Signal::KILL)?;
        let child = self.running[usize::from(server - 1)].take();
        child.map_or(Ok(()), |mut child| child.wait().map(drop).map_err(|e| format!("S{server}: {e}")))
    }

    /// Stops a server with SIGTERM, and waits for its end.
    pub fn stop(&mut self, server: u16) -> Result<(), String> {
        self.signal(server, Signal::TERM)?;
        let mut child = self.running[usize::from(server - 1)].take().expect("it was signalled");
        let status = child.wait().map_err(|e| format!("S{server}: {e}"))?;
        if status.success() {
            Ok(())
        } else {
            Err(format!("S{server} was told to stop and ended with {status}"))
        }
    }

    /// Returns a message about a server that ended by itself.
    pub fn fallen(&mut self) -> Option<String> {
        self.running.iter_mut().enumerate().find_map(|(i, child)| {
            let status = child.as_mut()?.try_wait().ok()??;
            Some(format!("S{} ended by itself with {status}; its log is S{0}.log", i + 1))
        })
    }

    pub fn status(&self, server: u16) -> Option<Status> {
        match connection::ask(&self.config.context, NodeId(server), &AdminCommand::Status) {
            Ok(AdminReport::Status(status)) => Some(*status),
            _ => None,
        }
    }

    pub fn leader(&self, shard: ShardId) -> Option<u16> {
        let leads =
            |s: &u16| self.is_running(*s) && self.status(*s).is_some_and(|s| s.role == ServerRole::Leader);
        self.members(shard).into_iter().find(leads)
    }

    /// Waits until every server runs and has its whole journal, every shard has a leader, and no
    /// server is far behind.
    ///
    /// # Errors
    ///
    /// That did not happen within [`bounds::RECOVERY`], or a server has ended.
    pub fn heal(&mut self) -> Result<Duration, String> {
        let since = Instant::now();
        loop {
            if let Some(fallen) = self.fallen() {
                return Err(fallen);
            }
            let ill = self.context().roster().servers().find_map(|NodeId(server)| {
                let Some(status) = self.status(server) else {
                    return Some(format!("S{server} does not answer"));
                };
                let well = status.role != ServerRole::Learner
                    && !status.repairing
                    && !status.disputed
                    && status.lag < 64;
                let led = status.leader.is_some() && status.room.is_none();
                (!well || !led || !has_journal(&status)).then(|| {
                    format!(
                        "S{server}: {:?}, leader {:?}, lag {}, room {:?}, {:?}",
                        status.role, status.leader, status.lag, status.room, status.findings
                    )
                })
            });
            match ill {
                None => return Ok(since.elapsed()),
                Some(ill) if since.elapsed() > bounds::RECOVERY => {
                    return Err(format!("after {} s without harm, {ill}", bounds::RECOVERY.as_secs()));
                }
                Some(_) => crate::pause(Duration::from_millis(50)),
            }
        }
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for server in 1..=SERVERS + NEWCOMERS {
            if self.is_running(server) {
                let _ = self.kill(server);
            }
            let _ = net::run(&format!("umount {}", self.place(server).display()));
        }
    }
}

fn config_path(dir: &Path, reader: u16) -> PathBuf {
    dir.join(format!("cluster-{reader}.toml"))
}

/// The address at which the proxy accepts one server's connections to another.
fn proxied(from: u16, to: u16) -> String {
    format!("{}:{}", net::HERE, 9000 + 10 * from + to)
}
