//! The sum of all money, over shards that are in the middle of transfers, stale, or wrong.

use proptest::prelude::*;
use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::bank::command::{self, TxnRange};
use shardpaxosbank::internal::bank::{Bank, Money, SlotEffects};
use shardpaxosbank::internal::cli::output::total::{Holding, ShardMoney, Total};
use shardpaxosbank::internal::exit::CommandError;
use shardpaxosbank::internal::runner::report::ServerState;
use shardpaxosbank::types::{NodeId, Session, ShardId, Slot, TxnId, Value};

use super::{assert_text, plain, transfer};

const TOPOLOGY: Topology =
    Topology { clusters: 2, servers_per_cluster: 1, accounts: 20, initial_balance: 10 };
const SHARDS: [ShardId; 2] = [ShardId(1), ShardId(2)];
const RIGHT: &str = "Total: 200 units, as when the bank began.";

fn apply(bank: &mut Bank, encode: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = Vec::new();
    encode(&mut bytes);
    bank.apply(bank.applied().next(), &Value::from_slice(&bytes), &mut SlotEffects::default());
}

/// Two shards with a leader each, whose servers answer like this.
fn total(answers: [Vec<Result<Money, CommandError>>; 2]) -> Total {
    let mut numbers = 1..;
    let mut shard = |(shard, answers): (ShardId, Vec<Result<Money, CommandError>>)| {
        let holding = |(money, n)| Holding { server: NodeId(n), state: ServerState::Live, money };
        ShardMoney {
            shard,
            has_leader: true,
            servers: answers.into_iter().zip(&mut numbers).map(holding).collect(),
        }
    };
    Total {
        expected: 200,
        shards: SHARDS.into_iter().zip(answers).map(&mut shard).collect(),
        is_simultaneous: true,
    }
}

fn after(slot: u64, total: u128) -> Result<Money, CommandError> {
    Ok(Money { applied: Slot(slot), total, ..Money::default() })
}

fn verdict(total: &Total) -> String {
    plain(&total.verdict()).replace('\n', " ")
}

proptest! {
    /// Each transfer stops after some of its four steps: two votes, and two outcomes in any order.
    #[test]
    fn transfers_between_their_phases_leave_the_total_alone(
        transfers in prop::collection::vec((any::<bool>(), 1i64..=10, any::<[bool; 2]>(), 0usize..=4), 1..=10),
    ) {
        let mut banks = SHARDS.map(|shard| Bank::new(TOPOLOGY, shard));
        apply(&mut banks[0], command::put_open);
        for ((is_back, amount, [commits, is_swapped], steps), n) in transfers.into_iter().zip(1..) {
            let transfer = if is_back { transfer(10 + n, n, amount) } else { transfer(n, 10 + n, amount) };
            let range = TxnRange { session: Session::new(ShardId(1), 1), first: n, count: 1 };
            for step in 0..steps {
                let bank = &mut banks[(step + usize::from(is_swapped)) % 2];
                match step {
                    0 | 1 => apply(bank, |out| command::put_prepare(out, range, SHARDS, &[transfer])),
                    _ => apply(bank, |out| command::put_outcome(out, range, &[u8::from(commits)])),
                }
            }
        }
        let count = |about: Vec<TxnId>| {
            total([0, 1].map(|n| vec![Ok(Money::count(&banks[n], about.clone()))]))
        };
        let first = count(Vec::new());
        let second = count(first.in_doubt());
        prop_assert!(second.confirms(&first) && verdict(&second).starts_with(RIGHT), "{}", second.text());
    }
}

#[test]
fn stale_servers_are_marked_and_do_not_count() {
    let id = TxnId { session: Session::new(ShardId(1), 1), seq: 1 };
    let paid = Money { applied: Slot(9), total: 93, reserved: 4, committed: vec![id], ..Money::default() };
    let waiting = Money { applied: Slot(5), total: 100, in_doubt: vec![(id, 7)], ..Money::default() };
    let mut total = total([
        vec![after(8, 100), Ok(paid)],
        vec![Ok(waiting), Err(CommandError::failure("gone")), Err(CommandError::failure("S5: why"))],
    ]);
    total.shards[1].servers[1].state = ServerState::Crashed;
    assert_text(
        &total.text(),
        "
Total: 200 units, as when the bank began. No money was made or lost.
┌─────────┬───────────────────────┬──────────┬──────────┐
│ cluster ┆ money on each server  ┆ reserved ┆ in doubt │
╞═════════╪═══════════════════════╪══════════╪══════════╡
│ C1      ┆ S1: 100*  S2: 93      ┆        4 ┆        0 │
│ C2      ┆ S3: 100  S4: —  S5: — ┆        0 ┆        1 │
└─────────┴───────────────────────┴──────────┴──────────┘
The total includes +7 for 1 transaction that one shard has committed and another
has in doubt.
* failed or behind: what the server last had
— crashed
S5: why
",
    );
}

#[test]
fn money_counts_as_lost_only_if_nothing_else_explains_it() {
    let short = total([vec![after(9, 93)], vec![after(5, 100)]]);
    assert!(short.is_alarming());
    assert_eq!(verdict(&short), "Total: 193 units, but the bank began with 200.");
    let split = total([vec![after(9, 100)], vec![after(5, 100), after(5, 101)]]);
    assert_eq!(verdict(&split), "Servers of C2 have different money after the same slot.");

    let moved = total([vec![after(9, 93)], vec![after(5, 100), after(6, 100)]]);
    let busy = Total { is_simultaneous: moved.confirms(&short), ..moved };
    let mut leaderless = short.clone();
    leaderless.shards[1].has_leader = false;
    let mut silent = leaderless.clone();
    silent.shards[1].servers[0].money = Err(CommandError::failure("gone"));
    for (total, start) in [
        (busy, "The total is not known now: the clusters cannot be added up while transfers flow"),
        (leaderless, "The total is not known now: without a leader, the servers of C2"),
        (silent, "The total is not known now: no server of C2"),
    ] {
        assert!(verdict(&total).starts_with(start) && !total.is_alarming(), "{}", verdict(&total));
    }
}
