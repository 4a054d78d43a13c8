//! Answers the commands of a story that look at the servers, with the tables of the prompt. No time
//! passes for them.

use crate::bank::Money;
use crate::base::config::Roster;
use crate::base::types::{AccountId, NodeId, ShardId, Slot, TxnId};
use crate::cli::output::locks::{self, ServerLocks};
use crate::cli::output::logs::{self, ClusterLog, ReplicaLog};
use crate::cli::output::slot::{self, SlotCopy};
use crate::cli::output::tables::{self, RowLimit};
use crate::cli::output::total::{Holding, ShardMoney, Total};
use crate::cli::output::wal;
use crate::cli::prompt::language::PromptCommand;
use crate::journal::RecentEventsQuery;
use crate::paxos::Standing;
use crate::runner::report::{CommittedLog, Notation, ServerRole, ServerRow, ServerState};
use crate::runner::servers::committed_log;
use crate::set_file::Letters;
use crate::shard::history::committed_log::{CommitLister, Listing, SlotState};
use crate::sim::World;
use crate::sim::world::server::RunningServer;
use crate::terminal::exit::{CommandError, ResultExt};
use crate::terminal::print::layout::{Grid, NONE, cluster, stack};
use crate::transport::admin::command::CommittedLogReport;
use crate::transport::admin::held_locks::HeldLocks;
use crate::wal::newest_records;

pub(super) fn answer(world: &World, query: &PromptCommand) -> String {
    let servers = Servers { world, roster: world.roster() };
    match query {
        PromptCommand::Balance(accounts) => servers.balances(accounts),
        PromptCommand::Log(wanted, rows) => servers.logs(wanted, *rows),
        PromptCommand::Slot(slot) => servers.slot(*slot),
        PromptCommand::Locks => servers.locks(),
        PromptCommand::Wal(wanted) => stack(wanted.iter().map(|server| servers.wal(*server))),
        PromptCommand::Views { .. } => {
            tables::views(world.stage.as_ref().map_or(&[], |stage| &stage.elections))
        }
        PromptCommand::Status => servers.status(),
        PromptCommand::Total => servers.total(),
        other => unreachable!("{other:?} is no query of a story"),
    }
}

struct Servers<'a> {
    world: &'a World,
    roster: Roster,
}

impl Servers<'_> {
    fn running(&self, server: NodeId) -> Result<&RunningServer, CommandError> {
        self.world.servers[&server]
            .running
            .as_ref()
            .ok_or_else(|| CommandError::failure(format!("{server} has crashed")))
    }

    fn state(&self, server: NodeId) -> ServerState {
        match self.running(server) {
            Err(_) => ServerState::Crashed,
            Ok(_) if self.world.servers[&server].is_unplugged => ServerState::Failed,
            Ok(_) => ServerState::Live,
        }
    }

    fn balances(&self, accounts: &[AccountId]) -> String {
        let map = self.world.options.topology.unmoved();
        let on_each_server = |account: &AccountId| {
            let servers = self.roster.servers_of(map.home_of(*account)?);
            Some((*account, servers.map(|server| (server, self.world.balance(server, *account))).collect()))
        };
        let row = |server| ServerRow {
            server,
            shard: self.world.machines().shard_of(server),
            up: self.state(server),
            role: if self.world.servers[&server].leads() { ServerRole::Leader } else { ServerRole::Follower },
            ballot: Default::default(),
            decided: Slot::ZERO,
            applied: Slot::ZERO,
            disk_full: false,
            metrics: Default::default(),
        };

        let balances = accounts.iter().filter_map(on_each_server).collect();
        tables::balances(
            &balances,
            &Vec::from_iter(self.roster.servers().map(row)),
            RowLimit::All,
            Notation::default(),
        )
    }

    fn log(&self, server: NodeId, rows: RowLimit) -> Result<CommittedLog, CommandError> {
        let RunningServer { shard, wal, .. } = self.running(server)?;
        let mut lister = CommitLister::new(wal, shard.bank().applied()).with_phases(rows == RowLimit::All);
        let mut listing = Listing::default();
        loop {
            let (part, is_last) = lister.advance(wal, shard).or_failure(server)?;
            listing.append(part);
            if is_last {
                break;
            }
        }

        let keys = listing.take_keys();
        let phases = std::mem::take(&mut listing.phases);
        let events = RecentEventsQuery::new(shard, u64::MAX).read(&wal.disk().inner);
        let report = CommittedLogReport { listing, keys, events, phases, ballots: lister.ballots().clone() };
        Ok(committed_log(report, shard.bank().account_map(), shard.bank().ledger().map()))
    }

    fn logs(&self, wanted: &[NodeId], rows: RowLimit) -> String {
        if let [server] = *wanted {
            return self
                .log(server, rows)
                .map_or_else(|e| e.message, |log| logs::one(server, &log, Letters::default()));
        }

        let replica = |server| ReplicaLog { server, state: self.state(server), log: self.log(server, rows) };
        let cluster = |shard| {
            let replicas =
                Vec::from_iter(self.roster.servers_of(shard).filter(|id| wanted.contains(id)).map(replica));
            (!replicas.is_empty()).then(|| ClusterLog::new(shard, &replicas, Letters::default()))
        };
        logs::many(&Vec::from_iter(self.roster.shards().filter_map(cluster)), rows)
    }

    fn slot(&self, slot: Slot) -> String {
        let copy = |server| {
            let read = |running: &RunningServer| {
                SlotState::read(slot, &running.shard, &running.wal).or_failure(server)
            };
            let slot = self.running(server).and_then(read);
            SlotCopy {
                server,
                shard: self.world.machines().shard_of(server),
                state: self.state(server),
                slot,
            }
        };
        slot::table(slot, &Vec::from_iter(self.roster.servers().map(copy)), Letters::default())
    }

    fn locks(&self) -> String {
        let held = |server| {
            let locks = self.running(server).map(|running| HeldLocks::of(running.shard.bank()));
            ServerLocks {
                server,
                shard: self.world.machines().shard_of(server),
                state: self.state(server),
                locks,
            }
        };
        locks::table(&Vec::from_iter(self.roster.servers().map(held)), Letters::default(), "")
    }

    /// The disk of a crashed server can be read, too.
    fn wal(&self, server: NodeId) -> String {
        match newest_records(&self.world.servers[&server].disk.inner) {
            Ok(records) => wal::table(server, &records, Letters::default()),
            Err(e) => format!("{server} cannot read its log: {}", e.what()),
        }
    }

    fn status(&self) -> String {
        let header = ["server", "role", "promised", "accepted", "decided", "locks"];
        let mut table = Grid::new(header).right(3..6).bare();
        for server in self.roster.servers() {
            let name = format!("{server} in {}", cluster(self.world.machines().shard_of(server)));
            let Ok(RunningServer { shard, .. }) = self.running(server) else {
                table.add([name, "crashed".into()]);
                continue;
            };

            let replica = shard.replica();
            let role = match replica.standing(self.world.now) {
                _ if self.state(server) == ServerState::Failed => "disconnected".into(),
                Standing::Leading => "leader".into(),
                Standing::Following(leader) => format!("follows {leader}"),
                Standing::Searching => "seeks a leader".into(),
                Standing::NoQuorum => "finds no majority".into(),
            };
            let promised =
                replica.promised().leader().map_or(NONE.into(), |_| replica.promised().to_string());
            let undecided =
                (replica.decided().0 + 1..).take_while(|slot| replica.entry(Slot(*slot)).is_some());
            let accepted = undecided.last().unwrap_or(replica.decided().0);
            let locks = shard.bank().locks().len();
            table.add([
                name,
                role,
                promised,
                accepted.to_string(),
                replica.decided().to_string(),
                locks.to_string(),
            ]);
        }
        table.to_string()
    }

    fn total(&self) -> String {
        let first = self.count_money(&[]);
        self.count_money(&first.in_doubt()).text()
    }

    /// Asks each server for its total, and which of the transactions in `about` it has committed.
    fn count_money(&self, about: &[TxnId]) -> Total {
        let holding = |server| {
            let money =
                self.running(server).map(|running| Money::count(running.shard.bank(), about.to_vec()));
            Holding { server, state: self.state(server), money }
        };
        let of_shard = |shard: ShardId| {
            let servers = Vec::from_iter(self.roster.servers_of(shard).map(holding));
            // A server that thinks that it leads may be behind, and only the judges know.
            let decided = self.world.checker.decided(shard);
            let has_leader = servers
                .iter()
                .any(|holding| holding.money.as_ref().is_ok_and(|money| money.applied == decided));
            ShardMoney { shard, has_leader, servers }
        };

        let topology = self.world.options.topology;
        let expected = u128::from(topology.accounts) * u128::from(topology.initial_balance);
        Total { expected, shards: self.roster.shards().map(of_shard).collect(), is_simultaneous: true }
    }
}
