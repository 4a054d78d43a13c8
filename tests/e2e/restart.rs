//! Servers that crash and restart from their disk, while rows run and between them, in one process.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::Mutex;
use shardpaxosbank::config::{Settings, Topology};
use shardpaxosbank::internal::admin::command::{AdminCommand, AdminReport};
use shardpaxosbank::internal::admin::status::Status;
use shardpaxosbank::internal::exit::CommandError;
use shardpaxosbank::internal::net::connections::Context;
use shardpaxosbank::internal::runner::cluster::{ChangeResult, DataDir, Fleet, ThreadFleet};
use shardpaxosbank::internal::runner::report::{
    CommittedLog, RowOutcome, RowRefusal, ServerChange, ServerRole, ServerState, SetReport,
};
use shardpaxosbank::internal::runner::{RunOptions, Runner};
use shardpaxosbank::internal::set_file::model::{ExpectedOutcome, SetFileModel};
use shardpaxosbank::internal::set_file::{Set, parse};
use shardpaxosbank::internal::sim::workload::{SetFileOptions, random_set_file};
use shardpaxosbank::internal::vec_map::VecMap;
use shardpaxosbank::types::{AccountId, NodeId, ShardId};

use crate::support::eventually;

const TOPOLOGY: Topology =
    Topology { clusters: 3, servers_per_cluster: 3, accounts: 60, initial_balance: 50 };

/// A cluster that other threads can access while a runner uses it, to crash its servers.
#[derive(Clone)]
struct Shared {
    cluster: Arc<Mutex<ThreadFleet>>,
    context: Context,
    /// A thread that works while rows run. The barrier at the end of a set waits for it, because
    /// all servers must be up again.
    saboteur: Arc<Mutex<Option<JoinHandle<()>>>>,
}

impl Shared {
    fn start() -> Shared {
        // `RUST_LOG=debug` with `--nocapture` shows the log of a failing test, with the server of
        // each line.
        let line = |out: &mut env_logger::fmt::Formatter, record: &log::Record| {
            let thread = std::thread::current();
            let now = jiff::Timestamp::now();
            writeln!(
                out,
                "{now:.6} {} in {}: {}",
                record.level(),
                thread.name().unwrap_or("?"),
                record.args()
            )
        };
        // Another test may have set up the logger.
        let _ = env_logger::Builder::from_default_env().format(line).try_init();
        let data = DataDir::temporary().expect("a temporary directory");
        let cluster = ThreadFleet::start(TOPOLOGY, Settings::default(), data).expect("nine servers start");
        let context = cluster.context().clone();
        Shared { cluster: Arc::new(Mutex::new(cluster)), context, saboteur: Arc::default() }
    }

    fn runner(&self, in_flight: usize) -> Runner {
        let fleet = self.clone();
        let factory = Box::new(move || Ok(Box::new(fleet.clone()) as Box<dyn Fleet>));
        let options = RunOptions { in_flight, ..RunOptions::default() };
        Runner::new(factory, options, None).unwrap_or_else(|e| panic!("{e:?}"))
    }

    fn status(&self, server: NodeId) -> Status {
        match self.cluster.lock().ask(server, AdminCommand::Status) {
            Ok(AdminReport::Status(status)) => *status,
            other => panic!("{server}: {other:?}"),
        }
    }

    fn crash(&self, server: NodeId) {
        self.cluster.lock().change(server, ServerChange::Crash).expect("a crash succeeds");
    }

    fn restart(&self, server: NodeId) {
        self.cluster.lock().change(server, ServerChange::Restart).unwrap_or_else(|e| panic!("{e}"));
    }

    fn up(&self, shard: ShardId) -> Vec<NodeId> {
        let cluster = self.cluster.lock();
        TOPOLOGY.roster().servers_of(shard).filter(|s| cluster.state(*s) == ServerState::Live).collect()
    }

    fn find(&self, shard: ShardId, role: ServerRole) -> NodeId {
        eventually("a server in its role", || {
            self.up(shard).into_iter().find(|s| self.status(*s).role == role)
        })
    }

    /// Waits until a leader of this cluster has decided this many further slots.
    fn await_progress(&self, shard: ShardId, slots: u64) {
        let decided = || {
            let statuses = self.up(shard).into_iter().map(|s| self.status(s));
            statuses.filter(|s| s.role == ServerRole::Leader).map(|s| s.decided.0).max()
        };
        let from = eventually("a leader", decided);
        eventually("progress", || decided().filter(|d| *d >= from + slots));
    }

    /// Checks that all servers of each cluster have the same state (P4).
    fn assert_digests_agree(&self) {
        for shard in TOPOLOGY.roster().shards() {
            // Leaders also propose slots of their own, which the followers apply later.
            let states = eventually("the same slot on all servers", || {
                let statuses = TOPOLOGY.roster().servers_of(shard).map(|s| self.status(s));
                let states: Vec<_> = statuses.map(|s| (s.applied.0, s.digest, s.in_doubt)).collect();
                states.iter().all(|s| s.0 == states[0].0).then_some(states)
            });
            assert!(states.iter().all(|s| *s == states[0]), "P4: {shard}: {states:?}");
            assert_eq!(states[0].2, 0, "{shard} holds locks after the end");
        }
    }
}

impl Fleet for Shared {
    fn context(&self) -> &Context {
        &self.context
    }

    fn state(&self, server: NodeId) -> ServerState {
        self.cluster.lock().state(server)
    }

    fn latest_status(&mut self, server: NodeId) -> Option<Status> {
        self.cluster.lock().latest_status(server)
    }

    fn ask(&mut self, server: NodeId, command: AdminCommand) -> Result<AdminReport, CommandError> {
        if matches!(command, AdminCommand::AwaitApplied(_)) {
            let saboteur = self.saboteur.lock().take();
            if let Some(thread) = saboteur {
                thread.join().expect("the saboteur succeeds");
            }
        }
        let report = self.cluster.lock().ask(server, command.clone());
        report.map_err(|e| {
            let cluster = TOPOLOGY.roster().cluster_of(server);
            let others: Vec<String> = cluster
                .map(|s| self.status(s))
                .map(|s| format!("{}: {:?} {:?} {}/{}", s.server, s.role, s.ballot, s.applied.0, s.decided.0))
                .collect();
            CommandError::failure(format!("{e} {command:?}; {}", others.join(", ")))
        })
    }

    fn change(&mut self, server: NodeId, change: ServerChange) -> ChangeResult {
        self.cluster.lock().change(server, change)
    }
}

fn random_set(seed: u64, rows: usize) -> Set {
    let options = SetFileOptions { sets: 1, failures: false, max_amount: 30, ..SetFileOptions::default() };
    let text = random_set_file(seed, &TOPOLOGY, rows, &options);
    parse("random", text.as_bytes(), &TOPOLOGY).expect("a sound file").sets.remove(0)
}

/// Compares the result of a set with the model.
fn assert_as_model(model: &mut SetFileModel, set: &Set, result: Result<SetReport, CommandError>) {
    let report = result.unwrap_or_else(|e| panic!("{e:?}"));
    let expected = model.run_set(set);
    for (row, expected) in report.results.iter().zip(&expected.rows) {
        let actual = match row.outcome {
            RowOutcome::Committed => ExpectedOutcome::Committed,
            RowOutcome::Aborted(reason) => ExpectedOutcome::Aborted(reason),
            RowOutcome::Balance(balance) => ExpectedOutcome::Balance(balance),
            RowOutcome::Refused(RowRefusal::NotReserved) => ExpectedOutcome::NotReserved,
            RowOutcome::Done => ExpectedOutcome::Done,
            RowOutcome::Refused(_) | RowOutcome::Unknown => {
                panic!("row {} is {}, though no cluster lost its majority", row.n, row.outcome)
            }
        };
        assert_eq!(actual, *expected, "row {}: {:?}", row.n, row.command);
    }
    assert_eq!(report.results.len(), expected.rows.len());
}

/// Checks every account on every server.
fn assert_balances(model: &SetFileModel, runner: &mut Runner) {
    let table =
        runner.servers.balances((1..=TOPOLOGY.accounts).map(AccountId)).unwrap_or_else(|e| panic!("{e:?}"));
    for (account, stored) in &table {
        let shard = TOPOLOGY.unmoved().first_home_of(*account).expect("it exists");
        let expected: VecMap<NodeId, Option<u64>> =
            TOPOLOGY.roster().servers_of(shard).map(|s| (s, Some(model.balance(*account)))).collect();
        assert_eq!(*stored, expected, "account {account}");
    }
    assert_eq!(table.len() as u64, TOPOLOGY.accounts);
}

#[cfg_attr(feature = "full", test)]
fn a_minority_crashes_while_rows_run() {
    let shared = Shared::start();
    let mut runner = shared.runner(4);
    let mut model = SetFileModel::new(TOPOLOGY);
    let first = random_set(1, 20);
    assert_as_model(&mut model, &first, runner.run_set(&first));

    let elections = runner.servers.views().len();
    let set = random_set(2, 4000);
    let last_seen = Arc::new(Mutex::new(BTreeMap::new()));
    let saboteur = shared.clone();
    let seen = last_seen.clone();
    let work = move || {
        for (shard, role) in [(1, ServerRole::Leader), (2, ServerRole::Follower), (3, ServerRole::Leader)] {
            let shard = ShardId(shard);
            saboteur.await_progress(shard, 3);
            let victim = saboteur.find(shard, role);
            saboteur.crash(victim);
            // The cluster makes progress without the server, and after its return.
            saboteur.await_progress(shard, 3);
            saboteur.restart(victim);
            saboteur.await_progress(shard, 3);
            seen.lock().insert(shard, saboteur.status(saboteur.find(shard, ServerRole::Leader)).decided);
        }
    };
    let thread = std::thread::Builder::new().name("saboteur".into()).spawn(work).expect("a thread");
    *shared.saboteur.lock() = Some(thread);
    assert_as_model(&mut model, &set, runner.run_set(&set));
    assert_balances(&model, &mut runner);
    shared.assert_digests_agree();
    // The crashes happened while rows ran, and leaders were among the crashed servers.
    for (shard, decided) in last_seen.lock().iter() {
        let end = shared.status(shared.find(*shard, ServerRole::Leader)).decided;
        assert!(end > *decided, "{shard}: the rows had ended before the restart: {decided} of {end}");
    }
    assert_eq!(last_seen.lock().len(), 3);
    assert!(runner.servers.views().len() >= elections + 2, "two leaders crashed");
}

/// All servers lose everything but their disks, twice, and the bank keeps its state.
#[cfg_attr(feature = "full", test)]
fn all_nine_crash_and_restart_from_disk() {
    let shared = Shared::start();
    let mut runner = shared.runner(64);
    let mut model = SetFileModel::new(TOPOLOGY);
    for round in 0..2 {
        let set = random_set(10 + round, 300);
        assert_as_model(&mut model, &set, runner.run_set(&set));
        let before: Vec<Status> = TOPOLOGY.roster().servers().map(|s| shared.status(s)).collect();
        for server in TOPOLOGY.roster().servers() {
            shared.crash(server);
        }
        let account = AccountId(1);
        let none = runner.servers.balances([account]).unwrap_or_else(|e| panic!("{e:?}"));
        assert!(none[&account].values().all(Option::is_none), "a crashed server shows a balance: {none:?}");
        for server in TOPOLOGY.roster().servers() {
            runner.change(server, ServerChange::Restart).unwrap_or_else(|e| panic!("{e:?}"));
        }
        assert_balances(&model, &mut runner);
        shared.assert_digests_agree();
        for status in before {
            let now = shared.status(status.server);
            assert!(now.decided >= status.decided, "{} has forgotten decided slots", status.server);
            let leads = now.role == ServerRole::Leader;
            assert!(
                !leads || now.ballot > status.ballot,
                "P1: {} leads in a ballot of an earlier life",
                now.server
            );
        }
    }
    let set = random_set(20, 300);
    assert_as_model(&mut model, &set, runner.run_set(&set));
}

/// A server crashes between two sets, and the next set needs it. It restarts and catches up.
#[test]
fn crashed_servers_restart_at_the_start_of_a_set() {
    let shared = Shared::start();
    let mut runner = shared.runner(64);
    let mut model = SetFileModel::new(TOPOLOGY);
    let mut set = random_set(30, 100);
    assert_as_model(&mut model, &set, runner.run_set(&set));
    for server in [1, 5, 9].map(NodeId) {
        runner.change(server, ServerChange::Crash).unwrap_or_else(|e| panic!("{e:?}"));
    }
    set = random_set(31, 100);
    set.live.retain(|s| ![1, 5, 9].map(NodeId).contains(s));
    assert_as_model(&mut model, &set, runner.run_set(&set));
    let states: Vec<ServerState> = TOPOLOGY.roster().servers().map(|s| runner.servers.state(s)).collect();
    let live = ServerState::Live;
    let crashed = ServerState::Crashed;
    assert_eq!(states, [crashed, live, live, live, crashed, live, live, live, crashed]);
    set = random_set(32, 100);
    assert_as_model(&mut model, &set, runner.run_set(&set));
    assert_balances(&model, &mut runner);
    shared.assert_digests_agree();

    // The logs of a cluster's servers list the same transactions, even if a server missed some of
    // them. A new leader proposes open slots again, so the ballots may differ.
    for shard in TOPOLOGY.roster().shards() {
        let logs: Vec<_> = TOPOLOGY
            .roster()
            .servers_of(shard)
            .map(|s| runner.servers.log(s).unwrap_or_else(|e| panic!("{e:?}")))
            .map(|log| CommittedLog { ballots: Default::default(), ..log })
            .collect();
        assert!(
            logs.iter().all(|log| *log == logs[0] && !log.lines.is_empty() && log.gaps.is_empty()),
            "{shard}: logs differ"
        );
    }
}
