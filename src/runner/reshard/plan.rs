//! Proposes accounts to move to other shards, so that accounts that trade with each other share a
//! shard and fewer transfers need a two-phase commit.
//!
//! The accounts are the vertices of a graph, and the transfers are its edges. `multilevel.rs`
//! divides that graph. The sizes of the shards stay within 10 % of each other, or at least no
//! further apart than they were. Accounts without transfers move only to keep these sizes.

use std::collections::BTreeSet;

use super::multilevel::{self, Sizes};

use crate::base::config::{AccountMap, Move};
use crate::base::types::{AccountId, ShardId};
use crate::runner::report::{RowOutcome, RowReport, SetReport};
use crate::set_file::{Action, RowKey, SetCommand};
use crate::terminal::print::layout::{WIDTH, cluster, count, fold, joined, stack};

const BASIS: &str = "This considers only the last set, or the transfer typed after it.";

/// The accounts to move, and the effect of moving them.
#[derive(Clone, PartialEq, Debug)]
pub struct ReshardPlan {
    /// The moves, ordered by account.
    pub moves: Vec<Move>,
    /// The fraction of committed transfers that cross shards now; `cross_after` is the fraction
    /// after the moves. Both are zero if no transfer committed.
    pub cross_before: f64,
    pub cross_after: f64,
    /// Each shard's share of the load, now and after the moves. A transfer across shards is work
    /// for both.
    pub load_before: Vec<f64>,
    pub load_after: Vec<f64>,
    /// Whether the accounts have moved.
    pub is_applied: bool,
}

impl ReshardPlan {
    /// Makes a plan from the committed transfers of a set. `accounts` is the bank's current number
    /// of accounts. Returns `None` if `is_interrupted` has returned true.
    pub fn of(
        report: &SetReport,
        map: &AccountMap,
        accounts: u64,
        is_interrupted: &dyn Fn() -> bool,
    ) -> Option<ReshardPlan> {
        let committed = report.results.iter().filter(|row| row.outcome == RowOutcome::Committed);
        // Rows with the same idempotency key move money only once, and `hold` and `void` move none.
        let mut keys = BTreeSet::new();
        let moves = committed.filter(|row| match (&row.keyed, row.command) {
            (Some(RowKey { action: Action::Hold { .. } | Action::Void, .. }), _) => false,
            (Some(keyed), SetCommand::Transfer(transfer)) => keys.insert((transfer.from, &keyed.key)),
            _ => true,
        });
        let transfers = moves.filter_map(RowReport::transfers);
        let transfers = transfers.flat_map(|all| all.iter().map(|t| (t.from, t.to)).collect::<Vec<_>>());
        ReshardPlan::new(map, accounts, &Vec::from_iter(transfers), is_interrupted)
    }

    /// Makes a plan from the sender and receiver of each transfer. Both accounts must exist, and
    /// differ.
    fn new(
        map: &AccountMap,
        accounts: u64,
        transfers: &[(AccountId, AccountId)],
        is_interrupted: &dyn Fn() -> bool,
    ) -> Option<ReshardPlan> {
        let mut traders = Vec::from_iter(transfers.iter().flat_map(|(from, to)| [*from, *to]));
        traders.sort_unstable();
        traders.dedup();
        let vertex = |account| traders.binary_search(account).expect("it has a transfer");
        let edges = Vec::from_iter(transfers.iter().map(|(from, to)| (vertex(from), vertex(to))));
        let before = Vec::from_iter(traders.iter().map(|account| home(map, *account)));
        let mut shards = ShardSizes::new(map, accounts);
        let parts = shards.sizes.len();
        // A shard of the least size needs another account for each one that leaves.
        let exit_costs =
            Vec::from_iter(shards.sizes.iter().map(|size| 1 + i64::from(*size == shards.permitted.least)));
        let after = multilevel::partition(&exit_costs, &before, &edges, shards.permitted, is_interrupted)?;
        for (vertex, account) in traders.iter().enumerate() {
            shards.put(*account, before[vertex], after[vertex]);
        }
        let idle =
            (1..=accounts).rev().map(AccountId).filter(|account| traders.binary_search(account).is_err());
        shards.even_out(idle.map(|account| (account, home(map, account))));
        shards.moves.sort_unstable_by_key(|one| one.account);
        let (cross_before, load_before) = traffic(parts, &before, &edges);
        let (cross_after, load_after) = traffic(parts, &after, &edges);
        Some(ReshardPlan {
            moves: shards.moves,
            cross_before,
            cross_after,
            load_before,
            load_after,
            is_applied: false,
        })
    }

    /// Formats the plan for people.
    pub fn text(&self) -> String {
        let percent = |share: f64| format!("{:.0} %", share * 100.0);
        if self.moves.is_empty() {
            return fold(&format!(
                "{BASIS}\nNo move of accounts helps: {} of the committed transfers cross shards.",
                percent(self.cross_before)
            ));
        }
        let moves: Vec<String> = self.moves.iter().map(Move::to_string).collect();
        let widest = moves.iter().map(String::len).max().unwrap_or(0);
        let lines = moves.chunks((WIDTH + 1) / (widest + 1)).map(|line| line.join(" "));
        let summary = format!(
            "After {}, {} of the committed transfers cross shards, not {}:",
            count(self.moves.len() as u64, "move"),
            percent(self.cross_after),
            percent(self.cross_before)
        );
        let Move { account, from, to } = self.moves[0];
        let legend = if self.is_applied {
            format!(
                "The accounts have moved. {} means that account {account} went from cluster {} to {}.",
                moves[0],
                cluster(from),
                cluster(to)
            )
        } else {
            format!(
                "{} would move account {account} from cluster {} to {}. This is a proposal: no account has moved.",
                moves[0],
                cluster(from),
                cluster(to)
            )
        };
        let shares = (1..).map(ShardId).zip(self.load_before.iter().zip(&self.load_after));
        let share = |(shard, (before, after)): (_, (&f64, &f64))| {
            format!("{} {} → {}", cluster(shard), percent(*before), percent(*after))
        };
        let load = format!("Share of the load: {}.", joined(shares.map(share)));
        fold(&[BASIS.into(), summary, stack(lines), load, legend].join("\n"))
    }
}

/// The index of an account's shard.
fn home(map: &AccountMap, account: AccountId) -> usize {
    map.home_of(account).expect("the bank has this account").index()
}

/// Returns the fraction of `edges` that cross shards, and each shard's share of the load.
fn traffic(shards: usize, shard_of: &[usize], edges: &[(usize, usize)]) -> (f64, Vec<f64>) {
    let mut cross = 0;
    let mut loads = vec![0; shards];
    for &(from, to) in edges {
        loads[shard_of[from]] += 1;
        if shard_of[from] != shard_of[to] {
            loads[shard_of[to]] += 1;
            cross += 1;
        }
    }
    let fraction = |part: usize, whole: usize| part as f64 / whole.max(1) as f64;
    (fraction(cross, edges.len()), loads.iter().map(|load| fraction(*load, edges.len() + cross)).collect())
}

/// The numbers of accounts in the shards after some moves.
struct ShardSizes {
    sizes: Vec<u64>,
    permitted: Sizes,
    moves: Vec<Move>,
}

impl ShardSizes {
    fn new(map: &AccountMap, accounts: u64) -> ShardSizes {
        let size = |shard| {
            let first = map.ranges().first_accounts(shard);
            let (arrived, left) = map.arrived_and_left(shard);
            let by_ranges = first.end() + 1 - first.start() + map.ranges().later_accounts(shard, accounts);
            by_ranges + arrived as u64 - left as u64
        };
        let sizes: Vec<u64> = (1..=map.ranges().shards()).map(ShardId).map(size).collect();
        let (smallest, largest) = extremes(&sizes);
        // The range of 10 % lies around the average, as far as the present sizes allow.
        let most = (accounts * 105 / 100 / sizes.len() as u64).min(smallest * 11 / 10).max(largest);
        let least = (most * 10).div_ceil(11).min(smallest);
        ShardSizes { sizes, permitted: Sizes { least, most, total: accounts }, moves: Vec::new() }
    }

    fn put(&mut self, account: AccountId, from: usize, to: usize) {
        if from != to {
            self.sizes[from] -= 1;
            self.sizes[to] += 1;
            let [from, to] = [from, to].map(|index| ShardId(index as u16 + 1));
            self.moves.push(Move { account, from, to });
        }
    }

    /// Moves `idle` accounts, each with its shard, until all sizes are permitted. Shards that are
    /// too large give first, because that may already fill those that are too small.
    fn even_out(&mut self, idle: impl Iterator<Item = (AccountId, usize)> + Clone) {
        let Sizes { least, most, .. } = self.permitted;
        let mut moved = BTreeSet::new();
        for keep in [most, least] {
            for (account, from) in idle.clone() {
                let (smallest, largest) = extremes(&self.sizes);
                if largest <= keep || largest <= most && smallest >= least {
                    break;
                }
                if self.sizes[from] > keep && moved.insert(account) {
                    let to = self.sizes.iter().position(|size| *size == smallest).expect("it is a size");
                    self.put(account, from, to);
                }
            }
        }
    }
}

fn extremes(sizes: &[u64]) -> (u64, u64) {
    let least = sizes.iter().min();
    let most = sizes.iter().max();
    (least.copied().unwrap_or(0), most.copied().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::base::config::Topology;
    use crate::sim::workload::SplitMix64;

    fn bank(clusters: u16, accounts: u64) -> Topology {
        Topology { clusters, accounts, ..Topology::default() }
    }

    fn plan(topology: &Topology, transfers: &[(u64, u64)]) -> ReshardPlan {
        let transfers = transfers.iter().filter(|(from, to)| from != to);
        let transfers = Vec::from_iter(transfers.map(|(from, to)| (AccountId(*from), AccountId(*to))));
        ReshardPlan::new(&topology.unmoved(), topology.accounts, &transfers, &|| false).expect("a plan")
    }

    #[test]
    fn partners_come_together_with_the_fewest_moves() {
        let plan = plan(&bank(3, 3000), &[(1, 2), (1, 1001), (1001, 1002), (1002, 1003), (1, 2001)]);
        assert_eq!(
            plan.text(),
            "This considers only the last set, or the transfer typed after it.\n\
             After 3 moves, 0 % of the committed transfers cross shards, not 40 %:\n\
             (1, c1, c2) (2, c1, c2) (2001, c3, c2)\n\
             Share of the load: C1 43 % → 0 %, C2 43 % → 100 %, C3 14 % → 0 %.\n\
             (1, c1, c2) would move account 1 from cluster C1 to C2. This is a proposal: no\n\
             account has moved."
        );
    }

    #[test]
    fn a_chain_moves_although_no_single_move_gains() {
        let plan = plan(&bank(3, 9000), &[(210, 211), (211, 6210), (6210, 6211)]);
        assert_eq!((plan.moves.len(), plan.cross_after), (2, 0.0));
    }

    #[test]
    fn few_of_many_uniform_transfers_cross() {
        let mut random = SplitMix64::new(1);
        let transfers = Vec::from_iter((0..10_000).map(|_| (1 + random.below(9000), 1 + random.below(9000))));
        let cross = plan(&bank(3, 9000), &transfers).cross_after;
        assert!(cross <= 0.11, "{cross}");
    }

    #[test]
    fn an_interruption_ends_the_search() {
        let transfer = (AccountId(1), AccountId(3000));
        assert_eq!(ReshardPlan::new(&bank(3, 3000).unmoved(), 3000, &[transfer], &|| true), None);
    }

    #[test]
    fn no_line_ends_inside_a_move() {
        let pairs: Vec<(u64, u64)> = (1..=40).map(|n| (n * 7, 1000 + n)).collect();
        let text = plan(&bank(3, 3000), &pairs).text();
        let moves: Vec<&str> = text.lines().skip(2).take_while(|line| !line.contains("load")).collect();
        assert!(moves.len() > 5 && moves.iter().all(|line| line.ends_with(')')), "{text}");
    }

    #[test]
    fn nothing_moves_where_nothing_helps() {
        for transfers in [&[][..], &[(1, 2)]] {
            let plan = plan(&bank(3, 3000), transfers);
            assert_eq!((plan.moves.len(), plan.cross_before, plan.cross_after), (0, 0.0, 0.0));
        }
    }

    /// A bank of nine accounts in three shards cannot have a shard of four, so accounts swap
    /// shards.
    #[test]
    fn small_shards_exchange_accounts() {
        let plan = plan(&bank(3, 9), &[(1, 4), (1, 5), (4, 5)]);
        assert_eq!(plan.moves.len(), 2, "{plan:?}");
        assert_eq!(plan.cross_after, 0.0);
    }

    proptest! {
        /// A plan never makes things worse, reports its effect correctly, and keeps the shards
        /// balanced.
        #[test]
        fn plans_are_true_and_balanced(
            clusters in 1u16..5, accounts in 20u64..200,
            trades in prop::collection::vec((any::<u32>(), any::<u32>()), 0..200),
        ) {
            let topology = bank(clusters, accounts);
            let account = |n: u32| 1 + u64::from(n) % accounts;
            let trades: Vec<_> = trades.into_iter().map(|(a, b)| (account(a), account(b))).filter(|(a, b)| a != b).collect();
            let plan = plan(&topology, &trades);
            let mut shards: BTreeMap<u64, ShardId> =
                (1..=accounts).map(|a| (a, topology.unmoved().first_home_of(AccountId(a)).expect("it exists"))).collect();
            let cross = |shards: &BTreeMap<u64, ShardId>| trades.iter().filter(|(a, b)| shards[a] != shards[b]).count();
            let before = cross(&shards);
            for m in &plan.moves {
                prop_assert_eq!(shards.insert(m.account.0, m.to), Some(m.from));
                prop_assert!(m.from != m.to);
            }
            let all = trades.len().max(1) as f64;
            prop_assert_eq!(plan.cross_before, before as f64 / all);
            prop_assert_eq!(plan.cross_after, cross(&shards) as f64 / all);
            prop_assert!(cross(&shards) <= before);
            let mut sizes = vec![0u64; usize::from(clusters)];
            for shard in shards.values() {
                sizes[shard.index()] += 1;
            }
            let (least, most) = extremes(&sizes);
            prop_assert!(most * 10 <= least * 11 || most - least <= 1, "{:?}", sizes);
        }

        /// Groups that trade only among themselves, spread over all shards, end in one shard each.
        #[cfg_attr(feature = "full", test)]
        fn groups_find_together(seed in any::<u64>()) {
            let topology = bank(3, 3000);
            // 2999 is a prime number, so this spreads the members over the bank.
            let account = |n: u64| 1 + n * (1 + seed % 2998) % 2999;
            let trades = (0..30u64).flat_map(|group| {
                (0..10).flat_map(move |a| (0..a).map(move |b| (group * 10 + a, group * 10 + b)))
            });
            let trades = Vec::from_iter(trades.map(|(a, b)| (account(a), account(b))));
            prop_assert_eq!(plan(&topology, &trades).cross_after, 0.0);
        }
    }
}
