//! The log of one server, and the logs of many side by side.

use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::cli::output::logs::{self, ClusterLog, ReplicaLog};
use shardpaxosbank::internal::cli::output::tables::RowLimit;
use shardpaxosbank::internal::exit::CommandError;
use shardpaxosbank::internal::runner::report::{CommittedLog, JournalPayment, LogLine, Scope, ServerState};
use shardpaxosbank::internal::set_file::Letters;
use shardpaxosbank::internal::shard::history::committed_log::{Phase, PhaseEntry};
use shardpaxosbank::ledger::{Amount, NamedTransfer};
use shardpaxosbank::types::{Ballot, NodeId, Session, ShardId, Slot, TxnId};

use super::{assert_fits, assert_text, plain, transfer};

/// A transfer in a slot. It has the number of the slot as its id.
fn line(slot: u64, from: u64, to: u64) -> LogLine {
    let id = TxnId { session: Session::new(ShardId(1), 2), seq: slot };
    let transfer = transfer(from, to, 8);
    let scope = Topology::default().unmoved().scope_of(&transfer).expect("accounts of the bank");
    LogLine { slot: Slot(slot), id, transfer, scope }
}

fn log(lines: &[LogLine], gaps: &[(u64, u64)]) -> CommittedLog {
    let gaps = gaps.iter().map(|(from, to)| (Slot(*from), Slot(*to))).collect();
    CommittedLog { lines: lines.to_vec(), gaps, ..CommittedLog::default() }
}

fn live(server: u16, log: CommittedLog) -> ReplicaLog {
    ReplicaLog { server: NodeId(server), state: ServerState::Live, log: Ok(log) }
}

fn cluster_log(shard: ShardId, replicas: &[ReplicaLog]) -> ClusterLog {
    ClusterLog::new(shard, replicas, Letters::default())
}

fn of_one(log: &CommittedLog) -> String {
    logs::one(NodeId(1), log, Letters::default())
}

#[test]
fn one_log_has_ids_and_counts_a_transaction_once() {
    assert_text(
        &of_one(&log(&[line(12, 100, 501), line(12, 100, 502)], &[(1, 8)])),
        "
S1: 1 committed transaction in log order
slots 1 to 8 are not in its log any more
┌──────┬─────────┬───────────────┬─────────────┐
│ slot ┆ id      ┆ transaction   ┆ scope       │
╞══════╪═════════╪═══════════════╪═════════════╡
│   12 ┆ D1-2:12 ┆ (100, 501, 8) ┆ intra-shard │
│   12 ┆ D1-2:12 ┆ (100, 502, 8) ┆ intra-shard │
└──────┴─────────┴───────────────┴─────────────┘
",
    );
    assert_eq!(of_one(&log(&[], &[])), "S1: 0 committed transactions in log order");
}

#[test]
fn clusters_stand_side_by_side_with_the_share_of_each_server() {
    let first = [line(3, 1, 2), line(5, 1, 1001), line(7, 2, 3), line(7, 2, 4)];
    let failed = ReplicaLog { state: ServerState::Failed, ..live(2, log(&first[..2], &[])) };
    let one = [live(1, log(&first[1..], &[(1, 4)])), failed, live(3, log(&first, &[]))];
    let silent = |server, state| ReplicaLog {
        server: NodeId(server),
        state,
        log: Err(CommandError::failure(format!("S{server}: why"))),
    };
    let other = [
        live(4, log(&[line(2, 1, 1001)], &[])),
        silent(5, ServerState::Crashed),
        silent(6, ServerState::Live),
    ];
    assert_text(
        &logs::many(&[cluster_log(ShardId(1), &one), cluster_log(ShardId(2), &other)], RowLimit::Abridged),
        "
Cluster C1 (shard D1) │ Cluster C2 (shard D2)
slot transfer         │ slot transfer
   3 (1, 2, 8)        │    2 (1, 1001, 8) ↔
   5 (1, 1001, 8) ↔   │
   7 (2, 3, 8)        │
 and (2, 4, 8)        │
                      │
S1 has the last 2     │ S4 has all 1
S2* has the first 2   │ S5 has crashed
S3 has all 3          │ S6 cannot tell
A transfer is (from, to, amount). ↔ marks one across shards: both logs have it.
Slots 1 to 4 are not in the log of S1 any more.
* failed: what the server last had
S6: why
",
    );
}

/// A cluster's log is shown once, which must not hide a server with another one.
#[test]
fn a_server_with_another_log_is_named() {
    let usual = [line(3, 1, 2), line(5, 1, 3), line(7, 1, 4)];
    for other in [vec![usual[0], line(5, 1, 9), usual[2]], vec![usual[0], usual[2]]] {
        let cluster = cluster_log(ShardId(1), &[live(1, log(&usual, &[])), live(2, log(&other, &[]))]);
        let text = plain(&logs::many(&[cluster], RowLimit::All));
        assert!(text.contains("S1 has all 3\nS2 differs at slot 5\n"), "{text}");
    }
}

#[test]
fn long_logs_show_both_ends_and_many_clusters_continue_below() {
    let lines: Vec<LogLine> = (1..=20_000).map(|slot| line(slot, 1000, 2000)).collect();
    let clusters: Vec<_> = (1..=7).map(|n| cluster_log(ShardId(n), &[live(n, log(&lines, &[]))])).collect();
    let text = plain(&logs::many(&clusters, RowLimit::Abridged));
    assert_fits(&text, 3 * 46 + 2);
    for part in ["… 19960 more", "20000 (1000, 2000, 8) ↔", "\nCluster C4", "S7 has all 20000", "`log --all`"]
    {
        assert!(text.contains(part), "{part} is missing:\n{text}");
    }
    let whole = logs::many(&clusters[..1], RowLimit::All);
    assert!(whole.contains("10000 (1000, 2000, 8)") && !whole.contains("--all"));
}

#[test]
fn each_phase_is_listed_and_counted_once_with_its_ballot() {
    let [paid, refused] = [line(5, 1, 1001), line(7, 2, 1002)];
    let entry = |slot, of: LogLine, phase| PhaseEntry { slot: Slot(slot), id: of.id, phase };
    let prepare = |slot, of: LogLine| entry(slot, of, Phase::Prepare(vec![of.transfer]));
    let phases = vec![
        prepare(3, paid),
        prepare(4, paid),
        entry(5, paid, Phase::Commit),
        prepare(5, refused),
        entry(7, refused, Phase::Abort),
        entry(8, refused, Phase::Abort),
    ];
    let short = CommittedLog { phases: phases[2..].to_vec(), ..log(&[paid], &[(1, 4)]) };
    let mut whole = CommittedLog { phases, ..log(&[paid], &[]) };
    whole.ballots.push(Slot(1), Ballot::new(1, NodeId(1)));
    whole.ballots.push(Slot(7), Ballot::new(12, NodeId(3)));
    let text =
        plain(&logs::many(&[cluster_log(ShardId(1), &[live(1, whole), live(2, short)])], RowLimit::All));
    let expected = "slot ballot transfer
   3 1.S1   (1, 1001, 8) ↔ prepare
   5 1.S1   (1, 1001, 8) ↔ commit
   5 1.S1   (2, 1002, 8) ↔ prepare
   7 12.S3  (2, 1002, 8) ↔ abort

S1 has all 4
S2 has the last 3";
    assert!(text.contains(expected), "{text}");
}

#[test]
fn a_server_with_another_journal_is_named() {
    let paid = |amount| {
        let [from, to] = ["a/EUR", "b/EUR"].map(|name| name.parse().expect("a name"));
        let transfers = vec![NamedTransfer { from, to, amount: Amount(amount) }];
        CommittedLog {
            payments: vec![JournalPayment {
                position: 90,
                key: "k".into(),
                transfers,
                scope: Scope::CrossShard,
            }],
            ..CommittedLog::default()
        }
    };
    let cluster =
        cluster_log(ShardId(1), &[live(1, paid(5)), live(2, paid(6)), live(3, CommittedLog::default())]);
    let text = plain(&logs::many(&[cluster], RowLimit::All));
    assert!(
        text.contains(
            "accounts\n     (a/EUR, b/EUR, 5) ↔\n\nS1 has all 1\nS2 differs in its journal\nS3 has none"
        ),
        "{text}"
    );
}
