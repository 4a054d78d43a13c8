//! The faults that are injected into servers, and whether they took effect.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use shardpaxosbank::config::Timeouts;
use shardpaxosbank::internal::sim::bounds;
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::ledger::Account;
use shardpaxosbank::types::ShardId;

use crate::journal::{self, Damage};
use crate::load::flood::{Flood, long_name};
use crate::net::{self, Drop};
use crate::proxy::Mode;
use crate::servers::{PROXIED, SERVERS, Servers};

/// Faults of one server while the others of its cluster are healthy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Harm {
    Kill,
    Pause,
    LinkDown,
    OneWay,
    Loss,
    Delay,
    HalfOpen,
    FewDescriptors,
}

/// The faults that last for a random time.
const ALL: [Harm; 8] = [
    Harm::Kill,
    Harm::Pause,
    Harm::LinkDown,
    Harm::OneWay,
    Harm::Loss,
    Harm::Delay,
    Harm::HalfOpen,
    Harm::FewDescriptors,
];

/// The time that a server's reserved space may last.
const FULL_AFTER: Duration = Duration::from_secs(15);
/// The limit of file descriptors, as set by `ulimit -n`.
const DESCRIPTORS: u64 = 64;
const DISK_FULL: &str = "DiskFull";
/// Idle connections to a server with that limit.
const CROWD: usize = 100;
/// A run of at least this length must have injected every fault.
const FULL_RUN: Duration = Duration::from_secs(600);

/// Counts the faults of single servers.
#[derive(Default)]
pub struct Tally {
    /// How often each fault was injected, and how often it took effect.
    harms: BTreeMap<String, (u64, u64)>,
    /// The times from restarting a killed server until all servers were healthy.
    pub back: Vec<Duration>,
    /// The number of times that a journal or an index was damaged.
    damaged: usize,
}

impl Tally {
    fn count(&mut self, harm: String, met: bool) {
        let (done, hit) = self.harms.entry(harm).or_default();
        *done += 1;
        *hit += u64::from(met);
    }

    pub fn is_empty(&self) -> bool {
        self.harms.is_empty()
    }

    /// Whether some kind of damage to a journal was not tried yet.
    pub fn lacks_damage(&self) -> bool {
        self.damaged < Damage::ALL.len()
    }

    pub fn print(&self) {
        println!("harm to single servers, and how often it was seen to meet them:");
        for (harm, (done, met)) in &self.harms {
            println!("  {:<16} {done:>5} {met:>5}", harm);
        }
    }

    /// The faults that were injected more than three times without any effect, and those that a run
    /// of this length should have injected but did not.
    pub fn missed(&self, time: Duration) -> Vec<String> {
        let all = ALL.iter().map(|harm| format!("{harm:?}")).chain([DISK_FULL.into()]);
        let all = all.chain(Damage::ALL.iter().map(|damage| format!("{damage:?}")));
        let never = |harm: &String| match self.harms.get(harm) {
            None => time >= FULL_RUN,
            Some((done, met)) => *met == 0 && (*done > 3 || time >= FULL_RUN),
        };
        all.filter(never).collect()
    }
}

/// A fault that has to be undone.
struct Under {
    harm: Harm,
    server: u16,
}

/// Injects a random fault into each of one to three servers, at most one in each cluster, for some
/// time.
pub fn some_harm(servers: &mut Servers, rng: &mut SplitMix64, tally: &mut Tally) -> Result<(), String> {
    let mut clusters = BTreeSet::new();
    let mut under = Vec::new();
    for _ in 0..1 + rng.below(3) {
        let server = 1 + rng.below(u64::from(SERVERS)) as u16;
        let harm = ALL[rng.below(ALL.len() as u64) as usize];
        let proxied = matches!(harm, Harm::Delay | Harm::HalfOpen);
        let server = if proxied { PROXIED.start() + rng.below(3) as u16 } else { server };
        if clusters.insert(servers.shard_of(server)) {
            under.push(begin(servers, rng, harm, server)?);
        }
    }
    crate::pause(Duration::from_millis(300 + rng.below(5000)));
    for done in &under {
        let met = end(servers, done)?;
        tally.count(format!("{:?}", done.harm), met);
    }
    let back = servers.heal()?;
    if under.iter().any(|done| done.harm == Harm::Kill) {
        tally.back.push(back);
    }
    Ok(())
}

/// Fills a server's disk until it notices, and keeps it full a little longer.
pub fn fill_disk(servers: &mut Servers, server: u16, tally: &mut Tally) -> Result<(), String> {
    fill(servers, server)?;
    let is_full = |servers: &Servers| servers.status(server).is_some_and(|status| status.room.is_some());
    let since = Instant::now();
    while !is_full(servers) && since.elapsed() < FULL_AFTER {
        crate::pause(Duration::from_millis(50));
    }
    tally.count(DISK_FULL.into(), is_full(servers));
    crate::pause(Duration::from_secs(1));
    let filler = filler(servers, server);
    std::fs::remove_file(&filler).map_err(|e| format!("{}: {e}", filler.display()))
}

/// Does the next kind of damage to a server's journal or index, and waits for the repair.
pub fn damage_journal(
    servers: &mut Servers,
    server: u16,
    rng: &mut SplitMix64,
    tally: &mut Tally,
) -> Result<(), String> {
    let damage = Damage::ALL[tally.damaged % Damage::ALL.len()];
    tally.damaged += 1;
    tally.count(format!("{damage:?}"), journal::damage(servers, server, damage, rng)?);
    Ok(())
}

fn begin(servers: &mut Servers, rng: &mut SplitMix64, harm: Harm, server: u16) -> Result<Under, String> {
    match harm {
        Harm::Kill => servers.kill(server)?,
        Harm::Pause => servers.signal(server, Signal::STOP)?,
        Harm::LinkDown => net::link(server, false)?,
        Harm::OneWay => {
            let others: Vec<u16> =
                servers.members(servers.shard_of(server)).into_iter().filter(|s| *s != server).collect();
            let other = others[rng.below(others.len() as u64) as usize];
            net::drop_packets(server, Drop::From(other))?;
        }
        Harm::Loss => net::drop_packets(server, Drop::Share(5 + rng.below(30) as u8))?,
        Harm::Delay => proxy(servers, server).set(Mode::Delay(Duration::from_millis(20 + rng.below(400)))),
        Harm::HalfOpen => proxy(servers, server).set(Mode::HalfOpen),
        Harm::FewDescriptors => {
            servers.kill(server)?;
            servers.start_with_few_descriptors(server, DESCRIPTORS)?;
        }
    }
    Ok(Under { harm, server })
}

/// Undoes a fault, and returns whether it took effect.
fn end(servers: &mut Servers, under: &Under) -> Result<bool, String> {
    let server = under.server;
    let met = match under.harm {
        Harm::Kill => {
            servers.start(server)?;
            true
        }
        Harm::Pause => {
            let pid = servers.pid(server).ok_or("it runs")?.as_raw_nonzero();
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
            servers.signal(server, Signal::CONT)?;
            stat.contains(") T ")
        }
        Harm::LinkDown => {
            let down = net::is_down(server)?;
            net::link(server, true)?;
            down
        }
        Harm::OneWay | Harm::Loss => net::drop_nothing(server)? > 0,
        Harm::Delay | Harm::HalfOpen => {
            let proxy = proxy(servers, server);
            proxy.set(Mode::Pass);
            proxy.touched() > 0
        }
        Harm::FewDescriptors => {
            let met = sends_away(server)?;
            // The server must have survived the shortage.
            if let Some(fallen) = servers.fallen() {
                return Err(fallen);
            }
            servers.kill(server)?;
            servers.start(server)?;
            met
        }
    };
    Ok(met)
}

/// Whether a server closes some of many connections because it lacks descriptors.
fn sends_away(server: u16) -> Result<bool, String> {
    let address = Servers::client_address(server).parse().map_err(|e| format!("S{server}: {e}"))?;
    let connect = |_| TcpStream::connect_timeout(&address, Duration::from_millis(200)).ok();
    let mut crowd: Vec<TcpStream> = (0..CROWD).filter_map(connect).collect();
    let quiet = crowd.iter().try_for_each(|stream| stream.set_nonblocking(true));
    quiet.map_err(|e| format!("S{server}: {e}"))?;
    let since = Instant::now();
    while since.elapsed() < Duration::from_secs(2) {
        for stream in &mut crowd {
            match stream.read(&mut [0]) {
                Err(e) if e.kind() == ErrorKind::WouldBlock => {}
                _ => return Ok(true),
            }
        }
        crate::pause(Duration::from_millis(20));
    }
    Ok(false)
}

fn proxy(servers: &Servers, server: u16) -> &crate::proxy::Proxy {
    &servers.proxies[usize::from(server - PROXIED.start())]
}

fn filler(servers: &Servers, server: u16) -> PathBuf {
    servers.place(server).join("filler")
}

/// Uses up the remaining space.
fn fill(servers: &Servers, server: u16) -> Result<(), String> {
    let path = filler(servers, server);
    let mut file = File::create(&path).map_err(|e| format!("{}: {e}", path.display()))?;
    let mut piece: &[u8] = &[0; 64 * 1024];
    loop {
        match file.write(piece) {
            Ok(_) => {}
            Err(e) if e.kind() == std::io::ErrorKind::StorageFull && piece.len() > 512 => {
                piece = &piece[..piece.len() / 8];
            }
            Err(e) if e.kind() == std::io::ErrorKind::StorageFull => return Ok(()),
            Err(e) => return Err(format!("{}: {e}", path.display())),
        }
    }
}

/// Sends a follower the largest requests while its leader is paused. All must be answered (Q1).
pub fn flood(servers: &mut Servers, shard: ShardId) -> Result<(), String> {
    let Some(leader) = servers.leader(shard) else { return Ok(()) };
    let Some(follower) = servers.members(shard).into_iter().find(|server| *server != leader) else {
        return Ok(());
    };
    let placement = servers.topology().placement();
    let is_own =
        |name: &String| name.parse::<Account>().is_ok_and(|account| account.home(&placement) == Some(shard));
    let mut names = (0..).map(long_name).filter(is_own);
    let accounts = [(); 2].map(|()| names.next().expect("names never end"));
    await_gateway(follower, &accounts[0]).map_err(|e| format!("S{follower} does not reach {shard}: {e}"))?;

    servers.signal(leader, Signal::STOP)?;
    let sent = TcpStream::connect(Servers::client_address(follower))
        .and_then(|stream| Flood::send(stream, &accounts));
    let replies = sent.and_then(|flood| flood.replies(bounds::answer(&Timeouts::default())));
    servers.signal(leader, Signal::CONT)?;
    match replies.map_err(|e| format!("Q2: S{follower} does not answer the largest requests: {e}"))? {
        codes if codes.iter().any(|code| code == "-UNKNOWNACCOUNT") => Ok(()),
        codes => Err(format!("Q1: none of the largest requests has reached {shard}: {codes:?}")),
    }
}

/// Waits until a server's gateway reaches the shard of `account`, which nobody has opened. After a
/// network fault, its connections may recover later than those within the cluster.
fn await_gateway(server: u16, account: &str) -> io::Result<()> {
    let mut stream = TcpStream::connect(Servers::client_address(server))?;
    stream.set_read_timeout(Some(bounds::RECOVERY))?;
    let mut replies = BufReader::new(stream.try_clone()?);

    let since = Instant::now();
    loop {
        stream.write_all(format!("BALANCE {account}\r\n").as_bytes())?;
        let mut reply = String::new();
        replies.read_line(&mut reply)?;
        if reply.starts_with("-UNKNOWNACCOUNT") {
            return Ok(());
        }
        if since.elapsed() > bounds::RECOVERY {
            return Err(io::Error::other(reply));
        }
        crate::pause(Duration::from_millis(50));
    }
}
