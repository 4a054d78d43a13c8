//! One server that is alone in its cluster, with the production turn and a journal of tiny files.
//! Its bank has a second shard, whose part the tests play.

mod cold;
mod costs;
mod cuts;
mod files;
mod keys;
mod metadata;
mod reading;
mod removals;
mod searches;
mod work;
mod writing;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Journal, JournalReaders, Keeper};
use crate::bank::command::{self, TxnRange};
use crate::bank::{BlockResult, TxnStatus, VoteNote};
use crate::base::config::{Limits, Topology};
use crate::base::types::{ClientId, NodeId, Origin, Session, ShardId, Time, Value};
use crate::coordinator::message::{QueryRound, QueryRoundAnswer, ShardRequest, ShardResponse};
use crate::ledger::{self, Account, Amount, Limit, NamedTransfer, Query, Reading, Stamp, Unread};
use crate::paxos;
use crate::shard::drive::{self, Ports, ServerConfig};
use crate::shard::{self, EventChunk, Input, Notice, PeerMessage, Shard};
use crate::wal::{CommitStats, DirectoryIdentity, Disk, ExpectedIdentity, MemDisk, Wal};

const ME: NodeId = NodeId(1);
const TOPOLOGY: Topology = Topology { clusters: 2, servers_per_cluster: 1, accounts: 2, initial_balance: 1 };
const BOTH: [ShardId; 2] = [ShardId(1), ShardId(2)];
const FILE_BYTES: u64 = 352;
const TODAY: u64 = 1_800_000_000_000_000_000;

#[derive(Default)]
struct Outbox {
    responses: Vec<ShardResponse>,
    notices: Vec<Notice>,
    remote: Vec<(NodeId, ShardRequest)>,
    peer_messages: usize,
}

impl Ports for Outbox {
    fn peer(&mut self, _: NodeId, _: &PeerMessage) {
        self.peer_messages += 1;
    }
    fn client(&mut self, _: ClientId, response: ShardResponse) {
        self.responses.push(response);
    }
    fn remote(&mut self, to: NodeId, request: ShardRequest) {
        self.remote.push((to, request));
    }
    fn connect(&mut self, _: NodeId) {}
    fn flush(&mut self) {}
    fn synced(&mut self, _: &CommitStats) {}
    fn paxos_event(&mut self, _: paxos::Event) {}
    fn shard_event(&mut self, event: shard::Event) {
        if let shard::Event::Journal(notice) = event {
            self.notices.push(notice);
        }
    }
}

struct Server {
    disk: MemDisk,
    shard: Shard,
    wal: Wal<MemDisk>,
    journal: Journal<MemDisk>,
    keeper: Keeper<MemDisk>,
    readers: JournalReaders<MemDisk>,
    outbox: Outbox,
    now: Time,
    wall: u64,
    /// Whether the keeper gets its turns.
    runs_keeper: bool,
    /// Whether the reader gets its turns.
    runs_reader: bool,
    /// The number of the last query.
    queries: u64,
    /// The last transaction.
    range: TxnRange,
    /// All events that the server has computed, by position.
    pieces: BTreeMap<u64, EventChunk>,
}

fn limits() -> Limits {
    Limits { journal_file_bytes: FILE_BYTES, digest_slots: 4, snapshot_bytes: 20_000, ..Limits::default() }
}

/// Returns the account with the index `number` among those of `shard`.
fn account_in(shard: ShardId, number: usize) -> Account {
    let all = (0..).map(|n| format!("a{n}/EUR").parse::<Account>().expect("a name"));
    all.filter(|account| account.home(&TOPOLOGY.placement()) == Some(shard))
        .nth(number)
        .expect("names never end")
}

fn own(number: usize) -> Account {
    account_in(BOTH[0], number)
}

fn pay(key: &str, from: &Account, to: &Account) -> ledger::Request {
    ledger::Request::transfer(key, from, to, Amount(1))
}

impl Server {
    /// Creates a server with `accounts` accounts.
    fn new(accounts: usize, limits: Limits) -> Server {
        let mut server = Server::found(ME, limits);
        for n in 0..accounts {
            server.done(&ledger::Request::open(&own(n), Limit::NONE));
        }
        server
    }

    fn found(me: NodeId, limits: Limits) -> Server {
        let disk = MemDisk::new();
        let identity = DirectoryIdentity {
            cluster_id: 1,
            topology: TOPOLOGY,
            server: me,
            shard: TOPOLOGY.roster().shard_of(me),
            incarnation: 1,
            origin: Origin::Founder,
        };
        drop(Wal::format(disk.clone(), identity, 1 << 19).expect("an empty disk"));
        let range = TxnRange { session: Session::new(BOTH[1], 1), first: 0, count: 1 };
        Server::open(me, disk, limits, range, TODAY)
    }

    fn open(me: NodeId, disk: MemDisk, limits: Limits, range: TxnRange, wall: u64) -> Server {
        let expected = ExpectedIdentity { cluster_id: Some(1), topology: TOPOLOGY, server: me };
        let (mut wal, recovered) = Wal::open(disk.clone(), expected).expect("a sound log");
        let journal_stored = super::contiguous_end(&disk).expect("a directory");
        let config = ServerConfig { limits, journal_stored, ..ServerConfig::new(me, TOPOLOGY) };
        let shard = drive::restore(config, Time(0), 1, &mut wal, recovered).expect("a sound log");
        let (journal, keeper, readers) = super::open(&disk, &shard).expect("a directory");
        let (outbox, now, pieces) = Default::default();
        let mut server = Server {
            disk,
            shard,
            wal,
            journal,
            keeper,
            readers,
            outbox,
            now,
            wall,
            runs_keeper: false,
            runs_reader: true,
            queries: 0,
            range,
            pieces,
        };
        while !server.shard.replica().is_leader() {
            server.now = server.now.max(server.shard.next_deadline());
            server.turn(Input::Timer { random: 1 });
        }
        server.runs_keeper = true;
        server
    }

    /// Starts another server from a copy of the disk, after applying `harm` to that copy.
    fn restart(&self, harm: impl FnOnce(&MemDisk)) -> Server {
        let disk = self.disk.copy();
        harm(&disk);
        let mut server = Server::open(self.shard.id(), disk, *self.shard.limits(), self.range, self.wall);
        // The keeper gets the position of the state, and does no further work.
        server.keeper.work(server.now);
        server.runs_keeper = false;
        server.turn(Input::WallTime(self.wall));
        server.runs_keeper = true;
        server
    }

    /// Handles an input, and works until nothing is left to do.
    fn turn(&mut self, input: Input) {
        let mut input = Some(input);
        loop {
            let inputs = [Input::WallTime(self.wall)].into_iter().chain(input.take());
            drive::turn(self.now, &mut self.shard, &mut self.wal, inputs, &mut self.outbox)
                .expect("a sound disk");
            self.pieces
                .extend(self.shard.unwritten_events().map(|piece| (piece.start.position, piece.clone())));
            self.journal.poll(self.now, &mut self.shard, &mut self.outbox).expect("a sound disk");
            let has_worked = self.wal.has_work();
            self.wal.prepare_ahead().expect("a sound disk");
            let is_due =
                self.runs_keeper && self.keeper.next_deadline(self.now).is_some_and(|due| due <= self.now);
            if is_due {
                self.keeper.work(self.now);
            }
            let has_read =
                self.runs_reader && self.readers.iter_mut().any(|reader| reader.has_work() && reader.work());
            if !(has_worked || is_due || has_read || self.journal.has_work() || self.shard.has_backlog()) {
                return;
            }
        }
    }

    fn ask(&mut self, request: ShardRequest) -> Option<ShardResponse> {
        self.turn(Input::Request { client: ClientId(1), request });
        self.outbox.responses.pop()
    }

    fn submit(&mut self, put: impl FnOnce(&mut Vec<u8>)) -> ShardResponse {
        let mut blocks = Vec::new();
        put(&mut blocks);
        self.ask(ShardRequest::Submit { request: 1, blocks: Value(blocks.into()) }).unwrap_or_else(|| {
            // The search for a key waits for a reader that gets no turn, until the next heartbeat.
            self.now = self.now + self.shard.timeouts().heartbeat();
            self.turn(Input::Timer { random: 1 });
            self.outbox.responses.pop().expect("an answer")
        })
    }

    fn send(&mut self, request: &ledger::Request) -> ShardResponse {
        self.range.first += 1;
        let is_in = |shard, t: &NamedTransfer| {
            [&t.from, &t.to].iter().any(|a| a.home(&TOPOLOGY.placement()) == Some(shard))
        };
        let shards =
            if request.transfers().iter().any(|t| is_in(BOTH[1], t)) { &BOTH[..] } else { &BOTH[..1] };
        let entry = |out: &mut Vec<u8>| command::put_entry(out, request, "ann", |t| is_in(BOTH[0], t));
        let range = self.range;
        self.submit(|out| command::put_ledger(out, range, shards, entry))
    }

    /// Executes `request`, and returns its status and its note.
    fn execute(&mut self, request: &ledger::Request) -> (TxnStatus, Option<VoteNote>) {
        let response = self.send(request);
        let ShardResponse::Done { results, .. } = &response else { panic!("{request}: {response:?}") };
        let result: &BlockResult = &results[0];
        (result.unpack().expect("statuses")[0], result.notes().next().flatten())
    }

    /// Executes `request`, which must succeed, and returns its stamp or that of its YES vote.
    fn done(&mut self, request: &ledger::Request) -> Stamp {
        match self.execute(request) {
            (TxnStatus::Committed | TxnStatus::Yes, Some(note)) if let Some(stamp) = note.stamp() => stamp,
            other => panic!("{request}: {other:?}"),
        }
    }

    /// Executes `transfers` transfers with new keys.
    fn fill(&mut self, transfers: u64) {
        let from = own(0);
        let to = own(1);
        for _ in 0..transfers {
            self.done(&pay(&format!("fill-{}", self.range.first), &from, &to));
        }
    }

    /// Returns the answer to `query`, or `None` while the query waits.
    fn read(&mut self, query: Query, at: Option<Stamp>) -> Option<Result<Reading, Unread>> {
        self.queries += 1;
        let response = self.ask(ShardRequest::Books {
            request: self.queries,
            ask: QueryRound::Read { query: Arc::new(query), at },
            range_code: 0,
        })?;
        Some(reading_in(response))
    }

    fn files(&self, prefix: &str) -> Vec<String> {
        self.disk.list().expect("a directory").into_iter().filter(|name| name.starts_with(prefix)).collect()
    }
}

fn reading_in(response: ShardResponse) -> Result<Reading, Unread> {
    let ShardResponse::Books { told, .. } = response else { panic!("{response:?}") };
    told.map(|told| if let QueryRoundAnswer::Reading(reading) = told { reading } else { panic!("{told:?}") })
}

fn flip(disk: &MemDisk, name: &str, offset: usize) {
    let mut bytes = disk.contents(name).expect("the file exists");
    bytes[offset] ^= 1 << (offset % 8);
    disk.overwrite(name, bytes);
}
