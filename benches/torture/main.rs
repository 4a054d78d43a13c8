//! Runs twelve real servers, each in its own network namespace, under load and under everything
//! that networks, disks and operators do to servers: `make torture MINUTES=10`.
//!
//! The [`load`] and its verdict are those of `make kills` and `make power`.
//!
//! Exit status: 0 if nothing is wrong, 1 if something is, 2 if the run failed or was too slow to
//! prove anything.
//!
//! Besides the verdict, a run enforces the [`bounds`] for the recovery from each fault, for the
//! pause after a leader's death, and for the throughput beside a throttled server. It ends with
//! [changes of servers](resize).

mod faults;
mod fuzz;
mod journal;
#[path = "../../tests/support/load/mod.rs"]
mod load;
mod net;
mod overload;
mod proxy;
mod resize;
mod servers;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use hdrhistogram::Histogram;
use rustix::process::Signal;
use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::metrics::median;
use shardpaxosbank::internal::sim::bounds;
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::types::ShardId;

use faults::Tally;
use load::record::{Answer, Entry, Record};
use load::split::Split;
use load::state::State;
use load::{CLIENTS, Load, pause, verdict};
use servers::{CLUSTERS, SERVERS, Servers};

const ACCOUNTS: u64 = 3000;
/// Enough accounts to make lock conflicts rare.
const MANY_ACCOUNTS: u64 = 1_000_000;
const INITIAL_BALANCE: u64 = 100;
/// The deaths of leaders that are needed to judge the times of failovers.
const LEADERS: u64 = 20;
/// A shard has recovered from a fault when it has committed so many further payments.
const RECOVERED: u64 = 20;
/// A run with fewer transfers per second proves nothing.
const LEAST_RATE: f64 = 500.0;
/// Requests per second of all clients together while faults are injected.
const USUAL_RATE: u32 = 2000;
/// Requests per second while a disk fills up.
const FAST_RATE: u32 = 12_000;
/// The time that a throttled leader gets to notice it.
const BEFORE_MEASURE: Duration = Duration::from_secs(2);
/// The duration of each measurement of throughput, with and without a throttled server.
const MEASURE: Duration = Duration::from_secs(5);

#[derive(Parser)]
struct Args {
    #[command(subcommand)]
    other: Option<Other>,
    /// Inject faults for this many minutes.
    #[arg(long, default_value_t = 10.0)]
    minutes: f64,
    /// Determines the faults and their times; random by default.
    #[arg(long)]
    seed: Option<u64>,
    /// Inject no faults, only more requests than the servers can handle.
    #[arg(long)]
    overload: bool,
    /// Passed by `cargo bench`.
    #[arg(long, hide = true, global = true)]
    bench: bool,
}

#[derive(clap::Subcommand)]
enum Other {
    /// Feed broken input to the decoders, without servers.
    Fuzz(fuzz::Args),
}

/// A fault from which a shard has to recover.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Blow {
    LeaderKilled,
    MajorityBack,
    ClusterRestarted,
    AllRestarted,
}

impl Blow {
    const ALL: [(Blow, &str); 4] = [
        (Blow::LeaderKilled, "a leader's kill -9"),
        (Blow::MajorityBack, "the end of a partition that left no majority"),
        (Blow::ClusterRestarted, "a restart of a whole cluster after kill -9"),
        (Blow::AllRestarted, "a restart of all servers after kill -9"),
    ];
}

fn main() -> ExitCode {
    let args = Args::parse();
    if let Some(Other::Fuzz(args)) = &args.other {
        return fuzz::run(args);
    }
    if let Err(why) = net::enter() {
        eprintln!("torture skipped: {why}");
        return ExitCode::from(2);
    }
    let seed = args.seed.unwrap_or_else(rand::random);
    let accounts = if args.overload { MANY_ACCOUNTS } else { ACCOUNTS };
    let done = in_place(accounts, |servers| {
        if args.overload {
            return overload::measure(servers, seed).map(|missed| told(&missed));
        }
        println!("seed {seed}, {} minutes, {CLIENTS} clients, {SERVERS} servers", args.minutes);
        attack(servers, seed, Duration::from_secs_f64(args.minutes * 60.0))
    });
    match done {
        Ok(code) => code,
        Err(why) => {
            println!("FAILED: {why}");
            ExitCode::from(1)
        }
    }
}

/// Founds a bank, runs `act` on it, and removes it unless something went wrong.
fn in_place(
    accounts: u64,
    act: impl FnOnce(&mut Servers) -> Result<ExitCode, String>,
) -> Result<ExitCode, String> {
    let place = tempfile::Builder::new().prefix("bank-torture-").tempdir().map_err(|e| e.to_string())?;
    net::build(SERVERS + resize::NEWCOMERS)?;
    let mut servers = Servers::found(place.path(), accounts, INITIAL_BALANCE)?;
    let done = act(&mut servers);
    drop(servers);
    // The logs are also kept when `RUST_LOG` asks for them.
    let wanted = std::env::var_os("RUST_LOG").is_some();
    if wanted || !matches!(&done, Ok(code) if *code == ExitCode::SUCCESS) {
        let kept = place.keep();
        println!("what the servers said: {}/S*.log", kept.display());
    }
    done
}

fn attack(servers: &mut Servers, seed: u64, time: Duration) -> Result<ExitCode, String> {
    servers.heal()?;
    let load = Load::start(servers.context(), seed, bounds::RECOVERY)?;
    let mut rng = SplitMix64::new(seed);
    let mut missed = throttle(servers, &load)?;
    load.pace(USUAL_RATE);
    load.fill_journals();
    let mut tally = Tally::default();
    let mut blows = Vec::new();
    let start = Instant::now();
    let before = load.committed();
    let mut split = None;
    while start.elapsed() < time {
        episode(servers, &load, &mut rng, &mut tally, &mut blows)?;
        servers.heal()?;
        if start.elapsed() > time / 3 {
            split.get_or_insert_with(|| Split::start(&servers.config_file(), CLUSTERS + 1));
        }
    }
    let took = start.elapsed();
    let rate = (load.committed() - before) as f64 / took.as_secs_f64();
    println!("{rate:.0} committed transfers/s over {:.0} s of harm", took.as_secs_f64());
    if let Some(split) = split {
        println!("a split in {} attempts", split.finish()?);
    }
    let calm_changes = resize::change(servers, &load, &mut rng)?;
    let records = load.end()?;
    servers.heal()?;
    for span in calm_changes {
        let wait = resize::longest_wait(&records, span);
        println!("the longest request during a change of servers without faults: {} ms", wait.as_millis());
        if wait > bounds::CHANGE_WAIT {
            missed.push(format!("{:?} for a request during a change of servers", bounds::CHANGE_WAIT));
        }
    }
    tally.print();
    let state = State::read(servers.context(), &records, bounds::RECOVERY)?;
    let wrong = verdict::judge(&servers.topology(), &records, &state);
    for (blow, name) in Blow::ALL {
        let mut back: Histogram<u64> = Histogram::new(3).map_err(|e| e.to_string())?;
        let mut slowest = (0, 0, 0);
        for (_, shard, at) in blows.iter().filter(|(other, ..)| *other == blow) {
            let until = back_after(&records, &servers.topology(), *shard, *at);
            let until = until.ok_or_else(|| format!("{shard} never came back after {name}"))?;
            back.record(until).map_err(|e| e.to_string())?;
            slowest = slowest.max((until, shard.0, at / 1_000_000));
        }
        if !back.is_empty() {
            let [p50, p90, p99] = [0.5, 0.9, 0.99].map(|q| back.value_at_quantile(q) / 1000);
            let (longest, shard, at) = slowest;
            let count = back.len();
            println!(
                "ms from {name} to the shard's next commit: p50 {p50}, p90 {p90}, p99 {p99}, longest {} (D{shard}, {at} s \
                 after the clients' start), of {count}",
                longest / 1000
            );
            let late = Duration::from_millis(p50) > bounds::MEDIAN_FAILOVER
                || Duration::from_millis(p99) > bounds::P99_FAILOVER;
            if blow == Blow::LeaderKilled && count >= LEADERS && late {
                missed.push(format!(
                    "p50 {} ms, p99 {} ms after {name}",
                    bounds::MEDIAN_FAILOVER.as_millis(),
                    bounds::P99_FAILOVER.as_millis()
                ));
            }
        }
    }
    tally.back.sort_unstable();
    if let (Some(last), half) = (tally.back.last(), tally.back.len() / 2) {
        println!(
            "ms from the start of a killed server until everybody is well: p50 {}, longest {}, of {}",
            tally.back[half].as_millis(),
            last.as_millis(),
            tally.back.len()
        );
    }
    if !wrong.is_empty() {
        for what in &wrong {
            println!("WRONG: {what}");
        }
        return Ok(ExitCode::from(1));
    }
    if rate < LEAST_RATE {
        println!("void: fewer than {LEAST_RATE} transfers/s");
        return Ok(ExitCode::from(2));
    }
    let never = tally.missed(took);
    if !never.is_empty() {
        println!("void: some harm never met anybody: {never:?}");
        return Ok(ExitCode::from(2));
    }
    println!("nothing lost, nothing twice");
    Ok(told(&missed))
}

/// Prints the bars that were missed.
fn told(missed: &[String]) -> ExitCode {
    for bar in missed {
        println!("MISSED: {bar}");
    }
    if missed.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(3) }
}

/// Injects one fault and undoes it. Afterwards, only the servers' recovery remains.
fn episode(
    servers: &mut Servers,
    load: &Load,
    rng: &mut SplitMix64,
    tally: &mut Tally,
    blows: &mut Vec<(Blow, ShardId, u64)>,
) -> Result<(), String> {
    let shard = ShardId(1 + rng.below(u64::from(CLUSTERS)) as u16);
    let members = servers.members(shard);
    let mut blow = |blow| blows.push((blow, shard, load.now()));
    // Every run begins with the rarest faults: a full disk, and each kind of damage to a journal.
    let first = if tally.is_empty() { Some(53) } else { tally.lacks_damage().then_some(57) };
    match first.unwrap_or_else(|| rng.below(100)) {
        0..25 => {
            if rng.one_in(3) {
                // A server that has just returned must help to elect a leader at once.
                let back = members[rng.below(3) as usize];
                net::link(back, false)?;
                pause(Duration::from_millis(500 + rng.below(5000)));
                net::link(back, true)?;
                servers.heal()?;
            }
            let Some(leader) = servers.leader(shard) else { return Ok(()) };
            servers.kill(leader)?;
            blow(Blow::LeaderKilled);
            load.await_commits(shard, RECOVERED)?;
            servers.start(leader)
        }
        25..35 => {
            let cut: Vec<u16> = members.iter().copied().skip(rng.below(2) as usize).take(2).collect();
            for server in &cut {
                net::link(*server, false)?;
            }
            pause(Duration::from_millis(500 + rng.below(3000)));
            for server in &cut {
                net::link(*server, true)?;
            }
            blow(Blow::MajorityBack);
            load.await_commits(shard, RECOVERED)
        }
        35..43 => {
            for server in &members {
                servers.kill(*server)?;
            }
            pause(Duration::from_millis(rng.below(2000)));
            for server in &members {
                servers.start(*server)?;
            }
            blow(Blow::ClusterRestarted);
            load.await_commits(shard, RECOVERED)
        }
        43..47 => {
            for server in 1..=SERVERS {
                servers.kill(server)?;
            }
            for server in 1..=SERVERS {
                servers.start(server)?;
            }
            blow(Blow::AllRestarted);
            load.await_commits(shard, RECOVERED)
        }
        47..53 => {
            for server in 1..=SERVERS {
                servers.stop(server)?;
                servers.start(server)?;
                servers.heal()?;
            }
            Ok(())
        }
        53..57 => {
            // Only new requests can fill a log until the disk has no more space.
            load.pace(FAST_RATE);
            let victim = members[rng.below(3) as usize];
            let done = faults::fill_disk(servers, victim, tally);
            load.pace(USUAL_RATE);
            done
        }
        57..69 => faults::damage_journal(servers, members[rng.below(3) as usize], rng, tally),
        69..77 => faults::flood(servers, shard),
        _ => faults::some_harm(servers, rng, tally),
    }
}

/// Returns the microseconds from `at` until a payment within a shard was committed that had been
/// sent since then.
fn back_after(records: &[Record], topology: &Topology, shard: ShardId, at: u64) -> Option<u64> {
    let back = |entry: &Entry| match entry.answer? {
        (when, Answer::Done) if entry.invoked >= at && entry.request.only_shard(topology) == Some(shard) => {
            Some(when - at)
        }
        _ => None,
    };
    records.iter().flat_map(|record| &record.entries).filter_map(back).min()
}

/// Measures the remaining throughput when one server runs for only a twentieth of the time: a
/// follower first, then the leader. Compares it with the throughput just before and after. Returns
/// the bars that were missed.
fn throttle(servers: &mut Servers, load: &Load) -> Result<Vec<String>, String> {
    let mut missed = Vec::new();
    let mut before = rate(load, || pause(MEASURE));
    for leads in [false, true] {
        let mut shares = Vec::new();
        for shard in servers.topology().roster().shards() {
            let leader = servers.leader(shard).ok_or("every shard is led")?;
            let other = servers.members(shard).into_iter().find(|s| *s != leader).expect("clusters of three");
            let victim = if leads { leader } else { other };
            let throttled = |time| {
                let until = Instant::now() + time;
                while Instant::now() < until {
                    let _ = servers.signal(victim, Signal::STOP);
                    pause(Duration::from_millis(57));
                    let _ = servers.signal(victim, Signal::CONT);
                    pause(Duration::from_millis(3));
                }
            };
            throttled(BEFORE_MEASURE);
            let left = rate(load, || throttled(MEASURE));
            servers.heal()?;
            let after = rate(load, || pause(MEASURE));
            shares.push(100.0 * left / ((before + after) / 2.0));
            println!(
                "{before:.0} transfers/s; {left:.0} while S{victim} of {shard} runs a twentieth of the time; {after:.0}"
            );
            before = after;
        }
        let who = if leads { "leader" } else { "follower" };
        let median = *median(&shares).expect("a run");
        println!("one throttled {who} leaves {median:.0} % (median of {})", shares.len());
        if median < f64::from(bounds::THROTTLED_PERCENT) {
            missed.push(format!("{} % with one throttled {who}", bounds::THROTTLED_PERCENT));
        }
    }
    Ok(missed)
}

fn rate(load: &Load, during: impl FnOnce()) -> f64 {
    let start = Instant::now();
    let before = load.committed();
    during();
    (load.committed() - before) as f64 / start.elapsed().as_secs_f64()
}
