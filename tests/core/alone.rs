//! One server, alone in its cluster, with the production turn and log, on a full disk.

use shardpaxosbank::config::Topology;
use shardpaxosbank::config::rules::HIGHEST_LEVEL;
use shardpaxosbank::internal::bank::command::{self, TxnRange};
use shardpaxosbank::internal::coordinator::message::{ShardRequest, ShardResponse};
use shardpaxosbank::internal::paxos;
use shardpaxosbank::internal::shard::drive::{self, Ports};
use shardpaxosbank::internal::shard::history::committed_log::{CommitLister, Listing};
use shardpaxosbank::internal::shard::{self, Input, PeerMessage, Shard};
use shardpaxosbank::internal::sim::MemoryBuilder;
use shardpaxosbank::internal::wal::{CommitStats, MemDisk, Wal};
use shardpaxosbank::types::{
    AccountId, Ballot, ClientId, NodeId, Record, Session, ShardId, Slot, Time, Transfer, Value,
};

const ME: NodeId = NodeId(1);
const TOPOLOGY: Topology = Topology { clusters: 1, servers_per_cluster: 1, accounts: 4, initial_balance: 10 };
/// The first leader proposes the newest rules and more sessions in one slot.
const OWN_SLOTS: u64 = 1;
const SEGMENT: u64 = 1 << 20;

struct Nobody;

impl Ports for Nobody {
    fn peer(&mut self, _: NodeId, _: &PeerMessage) {}
    fn client(&mut self, _: ClientId, _: ShardResponse) {}
    fn remote(&mut self, _: NodeId, _: ShardRequest) {}
    fn connect(&mut self, _: NodeId) {}
    fn flush(&mut self) {}
    fn synced(&mut self, _: &CommitStats) {}
    fn paxos_event(&mut self, _: paxos::Event) {}
    fn shard_event(&mut self, _: shard::Event) {}
}

struct Server {
    shard: Shard,
    wal: Wal<MemDisk>,
    now: Time,
}

impl Server {
    fn open(disk: &MemDisk) -> Server {
        let log = builder().open(disk.clone(), ME).expect("sound");
        let (shard, wal) = builder().restore(ME, log, Time(0), 1).expect("sound");
        Server { shard, wal, now: Time(0) }
    }

    fn turns(&mut self, n: usize) {
        for _ in 0..n {
            self.now = self.now.max(self.shard.next_deadline());
            self.turn(Input::Timer { random: 1 });
        }
    }

    fn turn(&mut self, input: Input) {
        drive::turn(self.now, &mut self.shard, &mut self.wal, [input], &mut Nobody)
            .and_then(|()| self.wal.prepare_ahead())
            .expect("a full disk is no failure");
    }

    fn submit(&mut self, put: impl FnOnce(&mut Vec<u8>)) {
        let mut blocks = Vec::new();
        put(&mut blocks);
        let request = ShardRequest::Submit { request: 1, blocks: Value(blocks.into()) };
        self.turn(Input::Request { client: ClientId(1), request });
    }
}

fn builder() -> MemoryBuilder {
    MemoryBuilder::new(TOPOLOGY).segment_bytes(SEGMENT)
}

/// A leader proposes all its votes again in the turn in which it prepares, which takes more than
/// the reserve. Unless the server secures space for messages to itself as well, a full disk stops
/// it at every start.
#[cfg_attr(feature = "full", test)]
fn votes_without_room_to_be_proposed_again_wait_for_space() {
    let disk = MemDisk::new();
    let mut wal = builder().format(disk.clone(), ME, 1);
    let ballot = Ballot::new(1, ME);
    let votes = 30;
    wal.append(&Record::Promise(ballot));
    // Marks of an unknown session: large, well formed, and without any effect.
    let mut value = Vec::new();
    while value.len() < 200_000 {
        command::put_mark(&mut value, Session::new(ShardId(1), 9), 1);
    }
    let value = Value(value.into());
    for slot in 1..=votes {
        wal.append(&Record::Accept { slot: Slot(slot), ballot, value: value.clone() });
    }
    wal.commit().expect("space");
    drop(wal);
    disk.set_capacity(Some(disk.used() + 3 * SEGMENT));

    let mut server = Server::open(&disk);
    server.turns(50);
    assert!(server.shard.bank().applied() < Slot(votes));
    disk.set_capacity(None);
    server.turns(50);
    assert!(server.shard.replica().is_leader());
    assert_eq!(server.shard.bank().applied(), Slot(votes + OWN_SLOTS));
}

/// A list ends at the slot at which it was requested. Otherwise, slots that are decided while the
/// server reads its log would look like damage.
#[test]
fn a_list_ends_where_it_was_asked_for() {
    let disk = MemDisk::new();
    drop(builder().format(disk.clone(), ME, 1));
    let mut server = Server::open(&disk);
    server.turns(10);
    assert_eq!(server.shard.bank().rules().level, HIGHEST_LEVEL);
    server.submit(command::put_open);
    let session = Session::new(ShardId(1), 1);
    let mut seq = 0;
    let mut transfer = |server: &mut Server| {
        seq += 1;
        let from = AccountId(seq % 2 + 1);
        let to = AccountId((seq + 1) % 2 + 1);
        let range = TxnRange { session, first: seq, count: 1 };
        server.submit(|out| command::put_transfers(out, range, &[Transfer { from, to, amount: 1 }]));
    };
    for _ in 0..150 {
        transfer(&mut server);
    }
    for to in [Slot(64), Slot(100), server.shard.bank().applied()] {
        let mut replay = CommitLister::new(&server.wal, to);
        let mut listing = Listing::default();
        loop {
            let (part, last) = replay.advance(&server.wal, &server.shard).expect("nothing is damaged");
            listing.append(part);
            if last {
                break;
            }
            transfer(&mut server);
        }
        let slots: Vec<u64> = listing.committed.iter().map(|committed| committed.slot.0).collect();
        assert_eq!((slots, listing.gaps), ((OWN_SLOTS + 2..=to.0).collect(), vec![]));
    }
}
