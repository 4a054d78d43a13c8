//! A bank and its clients in one thread, with fixed input and virtual time.
//!
//! The servers run their real event loops, on loopback sockets and real files. In each *round*,
//! every server takes a turn if it has work. Time advances only between rounds, so the work for a
//! transfer hardly depends on the speed of the machine. Only TCP's timers are real.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tempfile::TempDir;

use super::application::users::{Expected, UserLoad, Users};
use super::callers::{Interface, KeyedTransfer, outcome_of, read_response};
use super::named::names;
use crate::base::clock::Clock;
use crate::base::codec::{self, Capabilities, Opener, kind};
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::config::{Settings, Timeouts, Topology, limits};
use crate::base::types::{NodeId, Origin};
use crate::calls::EncodedRequest;
use crate::client::TIMEOUT;
use crate::coordinator::WriteOutcome;
use crate::ledger::{Account, Amount, Limit, Request};
use crate::net::address::Address;
use crate::net::call::named::{Stamped, put_call};
use crate::net::frame;
use crate::net::frame::FrameReader;
use crate::node::bank_dir::server_dir;
use crate::node::event_loop::poll_and_waker;
use crate::node::event_loop::stepped::SteppedServer;
use crate::protocols::resp::reply_reader::read_token;
use crate::runner::cluster::{IfUnformatted, LoopResources, open_log, prepare};
use crate::sim::workload::SplitMix64;
use crate::transport::admin::status::Status;
use crate::transport::connections::{Audience, Context};
use crate::transport::listen::listen;

/// The virtual time of a round, which is about that of a turn with a sync.
const ROUND_US: u64 = 500;
/// The most clients that send in one round. Real clients do not move in step either.
const SENDERS: usize = 12;
const BATCH: usize = 8190;
/// A bank that gives no answer for this many rounds is stuck.
const MAX_SILENT_ROUNDS: usize = 20_000;

pub struct SteppedBank {
    /// Each leader comes before its followers, so it does not matter which server was elected.
    servers: Vec<SteppedServer>,
    context: Context,
    elapsed_us: &'static AtomicU64,
    accounts: Vec<Account>,
    users: Users,
    clients: Vec<SteppedClient>,
    rng: SplitMix64,
    _data: TempDir,
}

impl SteppedBank {
    /// Starts the servers, opens and funds the accounts, and connects the clients.
    pub fn start(clusters: u16, accounts: u64, interface: Interface) -> io::Result<SteppedBank> {
        let topology = Topology { clusters, servers_per_cluster: 3, accounts, initial_balance: 1_000_000 };
        let mut bank = SteppedBank::elected(topology)?;
        for accounts in bank.accounts.clone().chunks(BATCH) {
            bank.clients[0].call(&Vec::from_iter(accounts.iter().map(|one| Request::open(one, Limit::ZERO))));
            bank.pay(0)?;
            let deposit = |account| Request::deposit("first", account, Amount(topology.initial_balance));
            bank.clients[0].call(&Vec::from_iter(accounts.iter().map(deposit)));
            bank.pay(0)?;
        }
        match interface {
            Interface::Library => {}
            Interface::Resp => bank.connect(interface, 2)?,
            Interface::Http => bank.connect(interface, 64)?,
        }
        Ok(bank)
    }

    /// Starts the servers, creates the data of `users`, and connects 64 clients for
    /// [`SteppedBank::ask`].
    pub fn with_users(clusters: u16, users: u64, interface: Interface) -> io::Result<SteppedBank> {
        let topology =
            Topology { clusters, servers_per_cluster: 3, accounts: clusters.into(), initial_balance: 1 };
        let mut bank = SteppedBank { users: Users(users), ..SteppedBank::elected(topology)? };
        for stage in bank.users.stages() {
            for batch in Vec::from_iter(stage).chunks(BATCH) {
                bank.clients[0].call(batch);
                bank.pay(0)?;
            }
        }
        bank.connect(interface, 64)?;
        Ok(bank)
    }

    /// Starts the servers, waits for their leaders, and connects one client of the library.
    fn elected(topology: Topology) -> io::Result<SteppedBank> {
        let mut bank = SteppedBank::without_accounts(topology)?;
        bank.idle(4000)?;
        bank.servers.sort_by_key(|server| (topology.roster().shard_of(server.id()), !server.leads()));
        bank.connect(Interface::Library, 1)?;
        Ok(bank)
    }

    fn without_accounts(topology: Topology) -> io::Result<SteppedBank> {
        let data = tempfile::tempdir()?;
        let elapsed_us: &AtomicU64 = Box::leak(Box::default());
        let mut context = Context::new(1, topology, Timeouts::default(), [].into());
        let mut listeners = Vec::new();
        for server in topology.roster().servers() {
            let (listener, address) = listen((Ipv4Addr::LOCALHOST, 0).into())?;
            context.addresses.insert(server, Address::from(address).into());
            listeners.push((server, listener));
        }
        let mut servers = Vec::new();
        for (server, listener) in listeners {
            let (poll, waker) = poll_and_waker()?;
            let resources = LoopResources {
                poll,
                waker,
                listeners: vec![(listener, Audience::Anybody)],
                control: crossbeam::channel::never(),
                status: Arc::new(Mutex::new(Status::new(server))),
                admin: false,
                reach: limits::WITNESS_REACH,
            };
            let blank = IfUnformatted::Format(context.cluster_id, Origin::Founder);
            let clock = Clock::following(elapsed_us);
            let setup = open_log(
                &server_dir(data.path(), server),
                server,
                topology,
                topology.roster().shard_of(server),
                None,
                blank,
            )
            .and_then(|log| prepare(server, context.clone(), Settings::default(), clock, log, resources));
            servers.push(SteppedServer::new(setup.map_err(|e| io::Error::other(e.message))?)?);
        }
        let accounts = names(&topology);
        Ok(SteppedBank {
            servers,
            context,
            elapsed_us,
            accounts,
            users: Users(0),
            clients: Vec::new(),
            rng: SplitMix64::new(1),
            _data: data,
        })
    }

    /// Spreads `count` new clients over the servers. The first gets a follower, which the library
    /// prefers.
    fn connect(&mut self, interface: Interface, count: usize) -> io::Result<()> {
        self.clients.clear();
        for server in self.servers.iter().cycle().skip(1).take(count) {
            self.clients.push(SteppedClient::connect(&self.context, server.id(), interface)?);
        }
        Ok(())
    }

    fn idle(&mut self, rounds: usize) -> io::Result<()> {
        for _ in 0..rounds {
            for server in &mut self.servers {
                server.step()?;
            }
            self.elapsed_us.fetch_add(ROUND_US, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Makes `count` transfers between random accounts, and lets the followers apply them.
    ///
    /// # Errors
    ///
    /// Fails unless every transfer commits.
    pub fn pay(&mut self, count: usize) -> io::Result<()> {
        let batch = if self.clients[0].interface == Interface::Http { 1 } else { BATCH / self.clients.len() };
        let accounts = self.accounts.clone();
        self.exchange(count, |client, rng, left| {
            client.send(&Vec::from_iter((0..batch.min(left)).map(|_| draw(rng, &accounts))));
        })
    }

    /// Sends `count` requests of `load`, one at a time from each client.
    ///
    /// # Errors
    ///
    /// Fails unless every reply is right.
    pub fn ask(&mut self, load: UserLoad, count: usize) -> io::Result<()> {
        let users = self.users;
        self.exchange(count, |client, rng, _| {
            client.expected = Some(users.ask(load, client.interface, rng, &mut client.unsent));
            client.unanswered += 1;
        })
    }

    /// Returns the calls with which the servers have read their journals for queries since the last
    /// time, and their bytes.
    pub fn take_reads(&mut self) -> [u64; 2] {
        let tallies = self.servers.iter_mut().map(|server| std::mem::take(&mut server.reads));
        tallies.fold([0; 2], |[calls, bytes], tally| [calls + tally.calls, bytes + tally.bytes])
    }

    /// Runs rounds until `count` requests are answered. `send` gives work to an idle client, and
    /// gets the number of requests that are left.
    fn exchange(
        &mut self,
        mut count: usize,
        send: impl Fn(&mut SteppedClient, &mut SplitMix64, usize),
    ) -> io::Result<()> {
        let mut silent_rounds = 0;
        while count > 0 || self.clients.iter().any(|client| client.unanswered > 0) {
            for client in self.clients.iter_mut().filter(|client| client.unanswered == 0).take(SENDERS) {
                if count > 0 {
                    send(client, &mut self.rng, count);
                    count -= client.unanswered;
                }
            }
            silent_rounds += 1;
            for client in &mut self.clients {
                if client.exchange()? > 0 {
                    silent_rounds = 0;
                }
            }
            if silent_rounds == MAX_SILENT_ROUNDS {
                return Err(io::Error::other("the bank does not answer"));
            }
            self.clients.rotate_left(1);
            self.idle(1)?;
        }
        self.idle(2 * self.context.timeouts.heartbeat_interval_ms as usize * 1000 / ROUND_US as usize)
    }
}

fn draw(rng: &mut SplitMix64, accounts: &[Account]) -> KeyedTransfer {
    let count = accounts.len() as u64;
    let from = rng.below(count);
    let to = (from + 1 + rng.below(count - 1)) % count;
    let [from, to] = [from, to].map(|index| accounts[index as usize].clone());
    KeyedTransfer { key: rng.next_u64(), from, to, amount: 1 + rng.below(10) as u32 }
}

/// A client that never blocks.
struct SteppedClient {
    interface: Interface,
    stream: TcpStream,
    unsent: Vec<u8>,
    received: FrameReader,
    unanswered: usize,
    /// The check of the next reply, unless the client sends only transfers.
    expected: Option<Expected>,
}

impl SteppedClient {
    fn connect(context: &Context, server: NodeId, interface: Interface) -> io::Result<SteppedClient> {
        let stream = context.addresses[&server].client.connect(TIMEOUT)?;
        stream.set_nonblocking(true)?;
        let mut unsent = Vec::new();
        if interface == Interface::Library {
            let capabilities = Capabilities::up_to_level(HIGHEST_LEVEL);
            frame::encode(kind::HELLO, &mut unsent, |out| {
                codec::encode(&context.hello(server, Opener::Client), out)
            });
            frame::encode(kind::CAPABILITIES, &mut unsent, |out| codec::encode(&capabilities, out));
        }
        Ok(SteppedClient {
            interface,
            stream,
            unsent,
            received: FrameReader::new(),
            unanswered: 0,
            expected: None,
        })
    }

    /// Queues the frames that the library sends for `requests`.
    fn call(&mut self, requests: &[Request]) {
        let mut calls = (0..).zip(requests.iter().map(EncodedRequest::new)).peekable();
        while calls.peek().is_some() {
            frame::encode(kind::NAMED_CALLS, &mut self.unsent, |out| {
                let start = out.len();
                while calls.next_if(|(tag, request)| put_call(out, start, *tag, request)).is_some() {}
            });
        }
        self.unanswered += requests.len();
    }

    fn send(&mut self, transfers: &[KeyedTransfer]) {
        let put = match self.interface {
            Interface::Library => {
                return self.call(&Vec::from_iter(transfers.iter().map(KeyedTransfer::request)));
            }
            Interface::Resp => KeyedTransfer::put_resp,
            Interface::Http => KeyedTransfer::put_http,
        };
        for transfer in transfers {
            put(transfer, &mut self.unsent);
        }
        self.unanswered += transfers.len();
    }

    /// Writes and reads as much as the socket allows. Returns the number of new commits.
    fn exchange(&mut self) -> io::Result<usize> {
        let or_zero = |result: io::Result<usize>| match result {
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => Ok(0),
            result => result,
        };
        if !self.unsent.is_empty() {
            let written = or_zero(self.stream.write(&self.unsent))?;
            self.unsent.drain(..written);
        }
        let before = self.unanswered;
        while let read @ 1.. = or_zero(self.stream.read(self.received.space(limits::PEER_FRAME_BYTES)))? {
            self.received.filled(read);
            while let Some(commits) = self.take_answer()? {
                self.unanswered -= commits;
            }
        }
        Ok(before - self.unanswered)
    }

    /// Returns the number of commits in the next answer, once that is complete.
    fn take_answer(&mut self) -> io::Result<Option<usize>> {
        let refused =
            |answer: &[u8]| io::Error::other(format!("a transfer has failed: {}", answer.escape_ascii()));
        if self.interface == Interface::Library {
            return match self.received.next_frame(limits::PEER_FRAME_BYTES).map_err(io::Error::other)? {
                Some(frame) if frame.kind == kind::CAPABILITIES => Ok(Some(0)),
                Some(frame) if frame.kind != kind::STAMPS => Err(refused(frame.payload)),
                frame => Ok(frame.map(|frame| frame.payload.len() / size_of::<Stamped>())),
            };
        }
        let pending = self.received.pending();
        if let Some(expected) = &self.expected {
            let length = expected.check(self.interface, pending)?;
            return Ok(length.map(|length| {
                self.received.consume(length);
                1
            }));
        }

        let mut rest = pending;
        let outcome = match self.interface {
            Interface::Http => read_response(&mut rest, &mut Vec::new()).map(Some),
            _ => read_token(&mut rest, &mut Vec::new()).map(outcome_of),
        };
        let length = pending.len() - rest.len();
        match outcome {
            Ok(Some(WriteOutcome::Committed)) => self.received.consume(length),
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            _ => return Err(refused(&pending[..length])),
        }
        Ok(Some(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg_attr(feature = "full", test)]
    fn the_reads_of_users_get_their_answers() {
        for interface in [Interface::Resp, Interface::Http] {
            let mut bank = SteppedBank::with_users(2, 20, interface).expect("a bank");
            bank.ask(UserLoad::Mix, 300).expect("all replies are right");
            bank.users = Users(1_000_000);
            bank.ask(UserLoad::Accounts, 10).expect_err("these users do not exist");
        }
    }

    /// Refusals are cheap, so a benchmark that took them for commits would report a gain.
    #[cfg_attr(feature = "full", test)]
    fn every_interface_tells_commits_from_refusals() {
        for interface in [Interface::Library, Interface::Resp, Interface::Http] {
            let mut bank = SteppedBank::start(2, 10, interface).expect("a bank");
            bank.pay(100).expect("all transfers commit");
            bank.accounts[0] = "nobody/EUR".parse().expect("a name");
            let error = bank.pay(100).expect_err("an account is not open").to_string();
            assert!(error.starts_with("a transfer has failed"), "{interface:?}: {error}");
        }
    }
}
