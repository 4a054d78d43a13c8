//! Readable conversations. Each script in `tests/golden/` tells a small world what to do, and
//! contains the resulting log.
//!
//! `UPDATE_GOLDENFILES=1 cargo test --test core golden::` writes the logs again. Read what changed
//! before you keep it.
//!
//! Times are written as `5ms`, `2s` or `60y`. Places are servers `S1`… and coordinators `K1`….
//! Parentheses silence a command.
//!
//! | command | effect |
//! |---|---|
//! | `world` | creates the world, with `clusters=`, `servers=`, `accounts=`, `balance=`, `seed=` |
//! | | `idle=` sets the idle timeout of sessions in ms, `reserve=` the reserve in bytes |
//! | | with `provisional=1`, each server formats its own disk when it starts, and may found |
//! | | named accounts need `clocks=1`, which gives each server a wall clock set to 2027-01-01 |
//! | | servers have the newest rules, with shared locks unless it says `locks=exclusive` |
//! | `client` | adds a coordinator |
//! | `transfer K A B X`, `read K A` | submit an operation |
//! | `transfer K A B X key=KEY` | submits a transfer with a key |
//! | `transfer K A B X id=ID` | submits a transfer with an id that the client has chosen |
//! | `open K`, `lookup K ID` | open a session for such ids, and ask how a transaction ended |
//! | `reserve K A B X KEY TIME` | reserves the money of a transfer for this time |
//! | `post K A B X KEY`, `void K A KEY` | spend a reservation, or give it back |
//! | `reserved K A` | reads a balance together with the reserved money |
//! | `ask K "REQUEST"` | submits a request of named accounts, in the words of a Redis client |
//! | `ahead S TIME` | sets a server's wall clock this far ahead of the right time |
//! | `run TIME`, `until TEXT` | let time pass; `until` waits for a line of the log, at most 10 s |
//! | `crash S`, `restart S` | stop a process, and start it from its disk |
//! | `fail S`, `recover S` | unplug a server's cable, and plug it in |
//! | `cut A B`, `oneway A B`, `mend` | cut a link in both directions or one, and repair all links |
//! | `hold A B`, `release` | hold messages back, and deliver them |
//! | `release heartbeats` | delivers only heartbeats, and drops the rest |
//! | `kill K`, `pause K`, `resume K` | remove, suspend and resume a coordinator |
//! | `fuse S N` | cuts the power before the N+1st write or sync |
//! | `before-release S` | kills a server after its next sync, before any message leaves |
//! | `full S`, `space S` | a disk refuses further space, or provides it again |
//! | `exchange S` | restarts a server with its other disk: first a new one, then the old one |
//! | `show KIND…` | shows `syncs`, `probes` or `heartbeats` in the log |
//! | `status`, `balances` | print the state of the servers |

use std::error::Error;
use std::path::Path;
use std::str::FromStr;

use goldenscript::{ArgumentConsumer, Command, Context};
use shardpaxosbank::config::rules::HIGHEST_LEVEL;
use shardpaxosbank::config::{Limits, Locks, Timeouts, Topology};
use shardpaxosbank::internal::bank::command::Ttl;
use shardpaxosbank::internal::coordinator::{Detail, NumberedRequest, Op};
use shardpaxosbank::internal::resp;
use shardpaxosbank::internal::sim::{Endpoint, Harm, MemoryBuilder, TraceSink, World};
use shardpaxosbank::types::{AccountId, NodeId, Time, Transfer, TxnId};

#[derive(Default)]
struct Runner {
    world: Option<World>,
    syncs: bool,
    probes: bool,
}

fn server(name: &str) -> Result<NodeId, Box<dyn Error>> {
    Ok(NodeId(name.strip_prefix('S').ok_or(format!("{name}: not a server"))?.parse()?))
}

fn client(name: &str) -> Result<u32, Box<dyn Error>> {
    Ok(name.strip_prefix('K').ok_or(format!("{name}: not a coordinator"))?.parse()?)
}

fn txn(name: &str) -> Result<TxnId, Box<dyn Error>> {
    Ok(name.parse().map_err(|()| format!("{name}: not the id of a transaction"))?)
}

/// The positional arguments of a command, taken one after the other.
struct Arguments<'a>(ArgumentConsumer<'a>);

impl<'a> Arguments<'a> {
    fn word(&mut self) -> Result<&'a str, Box<dyn Error>> {
        self.0.next_pos().ok_or("an argument is missing".into())
    }

    fn number<T: FromStr<Err: Error + 'static>>(&mut self) -> Result<T, Box<dyn Error>> {
        Ok(self.word()?.parse()?)
    }

    fn account(&mut self) -> Result<AccountId, Box<dyn Error>> {
        Ok(AccountId(self.number()?))
    }

    fn transfer(&mut self) -> Result<Transfer, Box<dyn Error>> {
        Ok(Transfer { from: self.account()?, to: self.account()?, amount: self.number()? })
    }

    fn server(&mut self) -> Result<NodeId, Box<dyn Error>> {
        server(self.word()?)
    }

    fn client(&mut self) -> Result<u32, Box<dyn Error>> {
        client(self.word()?)
    }

    fn place(&mut self) -> Result<Endpoint, Box<dyn Error>> {
        let name = self.word()?;
        if name.starts_with('S') {
            Ok(Endpoint::Server(server(name)?))
        } else {
            Ok(Endpoint::Client(client(name)?))
        }
    }

    fn micros(&mut self) -> Result<u64, Box<dyn Error>> {
        let text = self.word()?;
        let units = [("ms", 1000), ("s", 1_000_000), ("y", 365 * 24 * 3600 * 1_000_000)];
        let split = units.into_iter().find_map(|(unit, micros)| Some((text.strip_suffix(unit)?, micros)));
        let (number, micros) = split.ok_or(format!("{text}: not a time"))?;
        Ok(number.parse::<u64>()? * micros)
    }
}

impl Runner {
    fn world(&mut self) -> Result<&mut World, Box<dyn Error>> {
        self.world.as_mut().ok_or("begin with `world`".into())
    }

    fn start(&mut self, command: &Command) -> Result<(), Box<dyn Error>> {
        let mut args = command.consume_args();
        let mut number = |key: &str, default: u64| -> Result<u64, Box<dyn Error>> {
            args.take_key(key).map_or(Ok(default), |text| Ok(text.parse()?))
        };
        let topology = Topology {
            clusters: number("clusters", 1)? as u16,
            servers_per_cluster: number("servers", 3)? as u16,
            accounts: number("accounts", 6)?,
            initial_balance: number("balance", 10)?,
        };
        let seed = number("seed", 1)?;
        let is_provisional = number("provisional", 0)? == 1;
        let has_clocks = number("clocks", 0)? == 1;
        let usual = Timeouts::default();
        let session_idle_timeout_ms = number("idle", usual.session_idle_timeout_ms)?;
        let limits = Limits { reserve_bytes: number("reserve", 8192)?, ..Limits::default() };
        let locks = args.take_key("locks").map_or(Ok(Locks::default()), str::parse)?;
        args.reject_next()?;
        let builder = MemoryBuilder::new(topology)
            .timeouts(Timeouts { session_idle_timeout_ms, ..usual })
            .limits(limits)
            .seed(seed)
            .provisional(topology.roster().servers().filter(|_| is_provisional).collect())
            .locks(locks)
            .trace(TraceSink::Keep);
        let world = self.world.insert(builder.simulate());
        for server in topology.roster().servers().filter(|_| has_clocks) {
            world.set_wall_clock(server, 0);
        }
        Ok(())
    }

    fn status(&mut self) -> Result<String, Box<dyn Error>> {
        let world = self.world()?;
        let mut text = String::new();
        for server in world.servers.values() {
            let Some(running) = &server.running else {
                text += &format!("{}: down\n", server.id);
                continue;
            };
            let replica = running.shard.replica();
            let bank = running.shard.bank();
            let role = if server.is_unplugged {
                "cut off".into()
            } else {
                format!("{:?}", replica.standing(world.now))
            };
            text += &format!(
                "{}: {role}, promised {}, decided {}, position {}, locks {}\n",
                server.id,
                replica.promised(),
                replica.decided(),
                replica.position(),
                bank.locks().len()
            );
        }
        Ok(text)
    }

    fn balances(&mut self) -> Result<String, Box<dyn Error>> {
        let world = self.world()?;
        let topology = world.options.topology;
        let mut text = String::new();
        for id in topology.roster().servers() {
            let accounts = topology.placement().first_accounts(topology.roster().shard_of(id));
            let all: Vec<String> = accounts
                .map(|a| world.balance(id, AccountId(a)).map_or("?".into(), |b| format!("{a}={b}")))
                .collect();
            text += &format!("{id}: {}\n", all.join(" "));
        }
        Ok(text)
    }

    fn show(&mut self, args: &mut Arguments) -> Result<(), Box<dyn Error>> {
        while let Ok(kind) = args.word() {
            match kind {
                "syncs" => self.syncs = true,
                "probes" => self.probes = true,
                "heartbeats" => self.world()?.chatter = true,
                other => return Err(format!("{other}: nothing to show").into()),
            }
        }
        Ok(())
    }

    /// Removes the log that has accumulated, and returns the lines to show.
    fn take_log(&mut self) -> Result<String, Box<dyn Error>> {
        let lines = std::mem::take(&mut self.world()?.log);
        let is_shown = |line: &&String| {
            (self.syncs || !line.ends_with(" synced")) && (self.probes || !line.contains("  Probe"))
        };
        Ok(lines.iter().filter(is_shown).map(|line| format!("{line}\n")).collect())
    }
}

/// Runs the world until its log has a line with this text.
fn run_until(world: &mut World, wanted: &str) -> Result<(), Box<dyn Error>> {
    let limit = Time(world.now.0 + 10_000_000);
    let mut seen = world.log.len();
    loop {
        if world.log[seen..].iter().any(|line| line.contains(wanted)) {
            return Ok(());
        }
        seen = world.log.len();
        if !world.step() || world.now > limit {
            return Err(format!("nothing with {wanted:?} happens within 10 s").into());
        }
    }
}

fn ledger_operation(request: &str) -> Result<Op, Box<dyn Error>> {
    let words: Vec<&[u8]> = request.split_whitespace().map(str::as_bytes).collect();
    match resp::parse(&words) {
        Ok(resp::Command::Ledger(command)) => Ok(command.into()),
        other => Err(format!("{request}: not a request of named accounts, but {other:?}").into()),
    }
}

fn operation(name: &str, args: &mut Arguments) -> Result<Op, Box<dyn Error>> {
    Ok(match name {
        "transfer" => {
            let transfer = args.transfer()?;
            if let Some(key) = args.0.take_key("key") {
                Op::keyed(key.as_bytes(), NumberedRequest::Transfer(transfer))
            } else if let Some(id) = args.0.take_key("id") {
                Op::WithClientId { id: txn(id)?, transfer }
            } else {
                Op::Transfer(transfer)
            }
        }
        "reserve" => {
            let transfer = args.transfer()?;
            let key = args.word()?;
            let ttl = Ttl(args.micros()? / 1000);
            Op::keyed(key.as_bytes(), NumberedRequest::Hold { transfer, ttl })
        }
        "post" => {
            let request = NumberedRequest::Post([args.transfer()?].into());
            Op::keyed(args.word()?.as_bytes(), request)
        }
        "void" => {
            let request = NumberedRequest::Void(args.account()?);
            Op::keyed(args.word()?.as_bytes(), request)
        }
        "ask" => ledger_operation(args.word()?)?,
        "read" => Op::Read(args.account()?, Detail::Balance),
        "reserved" => Op::Read(args.account()?, Detail::WithReserved),
        "open" => Op::Open,
        "lookup" => Op::Lookup(txn(args.word()?)?),
        other => return Err(format!("{other}: no such operation").into()),
    })
}

fn execute(world: &mut World, name: &str, args: &mut Arguments) -> Result<(), Box<dyn Error>> {
    match name {
        "client" => _ = world.add_client(),
        "transfer" | "reserve" | "post" | "void" | "ask" | "read" | "reserved" | "open" | "lookup" => {
            let client = args.client()?;
            world.submit(client, operation(name, args)?);
        }
        "kill" => world.kill_client(args.client()?),
        "pause" => world.pause_client(args.client()?, true),
        "resume" => world.pause_client(args.client()?, false),

        "run" => world.run_until(Time(world.now.0 + args.micros()?)),
        "until" => run_until(world, args.word()?)?,
        "ahead" => world.set_wall_clock(args.server()?, args.micros()?.try_into()?),

        "crash" => world.crash(args.server()?),
        "restart" => _ = world.start(args.server()?),
        "fail" => world.fail(args.server()?),
        "recover" => world.recover(args.server()?),
        "exchange" => world.exchange_disk(args.server()?),
        "full" => world.fill_disk(args.server()?, 0),
        "space" => world.free_disk(args.server()?),
        "fuse" => world.arm(args.server()?, Harm::Fuse(args.number()?)),
        "before-release" => world.arm(args.server()?, Harm::BeforeRelease),

        "cut" => {
            let a = args.place()?;
            let b = args.place()?;
            world.network.cut(a, b);
            world.network.cut(b, a);
        }
        "oneway" => world.network.cut(args.place()?, args.place()?),
        "mend" => world.network.mend(),
        "hold" => world.network.pause_link(args.place()?, args.place()?),
        "release" => match args.word() {
            Ok("heartbeats") => world.release_heartbeats(),
            Ok(other) => return Err(format!("{other}: nothing to release").into()),
            Err(_) => world.release(),
        },
        other => return Err(format!("{other}: no such command").into()),
    }
    Ok(())
}

impl goldenscript::Runner for Runner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut args = Arguments(command.consume_args());
        match command.name.as_str() {
            "world" => {
                self.start(command)?;
                return Ok(String::new());
            }
            "status" => return self.status(),
            "balances" => return self.balances(),
            "show" => self.show(&mut args)?,
            name => execute(self.world()?, name, &mut args)?,
        }
        args.0.reject_next()?;
        self.take_log()
    }
}

/// A cluster begins at level 0. A script that ends there would show rules that no new bank has.
fn assert_newest_rules(world: &World) {
    let topology = world.options.topology;
    for shard in topology.roster().shards() {
        let running =
            topology.roster().servers_of(shard).filter_map(|id| world.servers[&id].running.as_ref());
        let level = running.map(|server| server.shard.bank().rules().level).max();
        assert_eq!(level, Some(HIGHEST_LEVEL), "the level of {shard} at the end of the script");
    }
}

fn run_all(folder: &str) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(folder);
    let mut scripts: Vec<_> = std::fs::read_dir(folder)
        .expect("a folder of scripts")
        .map(|entry| entry.expect("a readable folder").path())
        .collect();
    scripts.sort();
    assert!(!scripts.is_empty());
    for script in scripts {
        println!("{}", script.display());
        let mut runner = Runner::default();
        goldenscript::run(&mut runner, &script).expect("a readable script");
        assert_newest_rules(runner.world().expect("a script has a world"));
    }
}

#[test]
fn paxos() {
    run_all("paxos");
}

#[test]
fn two_phase_commit() {
    run_all("commit");
}

#[test]
fn recovery() {
    run_all("recovery");
}

#[test]
fn keys_and_ids() {
    run_all("once");
}

#[test]
fn reservations() {
    run_all("reservations");
}

#[test]
fn named_accounts() {
    run_all("ledger");
}
