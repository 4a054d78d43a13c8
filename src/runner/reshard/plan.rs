//! Proposes accounts to move to other shards, so that accounts that trade with each other share a
//! shard and fewer transfers need a two-phase commit.
//!
//! Finding the best partition is NP-hard. This is a local search that starts from the current one:
//! each account in turn moves to the shard with which it has the most transfers, until no move
//! helps. The sizes of the shards stay within 10 % of each other, or at least no further apart than
//! they were. If a move would break that, an account of the target shard moves the opposite way,
//! preferably one whose transfers do not suffer.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::base::config::{AccountMap, Move};
use crate::base::types::{AccountId, ShardId};
use crate::base::vec_map::VecMap;
use crate::runner::report::{RowOutcome, RowReport, SetReport};
use crate::set_file::{Action, RowKey, SetCommand};
use crate::terminal::print::layout::{WIDTH, cluster, count, fold, stack};

/// The maximum number of passes through all accounts. The third pass nearly always changes nothing.
const MAX_PASSES: usize = 32;
/// The number of a shard's accounts that are considered for a move in the opposite direction.
const CANDIDATES: usize = 1000;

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
    /// Whether the accounts have moved.
    pub is_applied: bool,
}

impl ReshardPlan {
    /// Makes a plan from the committed transfers of a set. `accounts` is the bank's current number
    /// of accounts.
    pub fn of(report: &SetReport, map: &AccountMap, accounts: u64) -> ReshardPlan {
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
        ReshardPlan::new(map, accounts, transfers)
    }

    /// Makes a plan from the sender and receiver of each transfer. Both accounts must exist, and
    /// differ.
    pub fn new(
        map: &AccountMap,
        accounts: u64,
        transfers: impl Iterator<Item = (AccountId, AccountId)>,
    ) -> ReshardPlan {
        let mut trade = TradeGraph::new(map, accounts, transfers);
        let cross_before = trade.cross_fraction();
        let mut rounds = 0;
        while rounds < MAX_PASSES && trade.improve() {
            rounds += 1;
        }
        log::debug!("a division into shards was found after {rounds} rounds");
        ReshardPlan {
            cross_before,
            cross_after: trade.cross_fraction(),
            moves: trade.moves(),
            is_applied: false,
        }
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
        let triplet = |m: &Move| {
            if self.is_applied { m.to_string() } else { format!("({}, {}, {})", m.account, m.from, m.to) }
        };
        let moves: Vec<String> = self.moves.iter().map(triplet).collect();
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
                "({account}, {from}, {to}) would move account {account} from shard {from}, on cluster {}, to shard {to}, \
             on cluster {}. This is a proposal: no account has moved.",
                cluster(from),
                cluster(to)
            )
        };
        fold(&[BASIS.into(), summary, stack(lines), legend].join("\n"))
    }
}

/// The graph of transfers between accounts, and a partition of the accounts into shards.
struct TradeGraph<'a> {
    map: &'a AccountMap,
    /// For each account with a transfer, its partners and the number of transfers with each.
    partners: BTreeMap<AccountId, BTreeMap<AccountId, u64>>,
    /// The accounts that the search has moved away from their home shard, each with its new shard.
    moved: BTreeMap<AccountId, ShardId>,
    /// The number of accounts in each shard.
    sizes: Vec<u64>,
    /// The sizes of the smallest and the largest shard before any move.
    initial_extremes: (u64, u64),
}

impl TradeGraph<'_> {
    fn new(
        map: &AccountMap,
        accounts: u64,
        transfers: impl Iterator<Item = (AccountId, AccountId)>,
    ) -> TradeGraph<'_> {
        let mut partners = BTreeMap::<AccountId, BTreeMap<AccountId, u64>>::new();
        for (from, to) in transfers {
            for (one, other) in [(from, to), (to, from)] {
                *partners.entry(one).or_default().entry(other).or_default() += 1;
            }
        }
        let size = |shard| {
            let first = map.ranges().first_accounts(shard);
            let (arrived, left) = map.arrived_and_left(shard);
            let by_ranges = first.end() + 1 - first.start() + map.ranges().later_accounts(shard, accounts);
            by_ranges + arrived as u64 - left as u64
        };
        let sizes: Vec<u64> = (1..=map.ranges().shards()).map(ShardId).map(size).collect();
        let initial_extremes = extremes(&sizes);
        TradeGraph { map, partners, moved: BTreeMap::new(), sizes, initial_extremes }
    }

    fn home(&self, account: AccountId) -> ShardId {
        self.map.home_of(account).expect("a committed transfer has existing accounts")
    }

    fn shard_of(&self, account: AccountId) -> ShardId {
        self.moved.get(&account).copied().unwrap_or_else(|| self.home(account))
    }

    fn put(&mut self, account: AccountId, to: ShardId) {
        let from = self.shard_of(account);
        self.sizes[from.index()] -= 1;
        self.sizes[to.index()] += 1;
        if to == self.home(account) {
            self.moved.remove(&account);
        } else {
            self.moved.insert(account, to);
        }
    }

    /// Returns the number of transfers between `account` and each shard.
    fn ties(&self, account: AccountId) -> VecMap<ShardId, i64> {
        let mut ties = VecMap::new();
        for (partner, transfers) in self.partners.get(&account).into_iter().flatten() {
            *ties.entry(self.shard_of(*partner)).or_default() += *transfers as i64;
        }
        ties
    }

    /// Returns by how much the number of transfers across shards falls if `account` moves to the
    /// shard `to`. It may be negative.
    fn gain(&self, account: AccountId, to: ShardId) -> i64 {
        let ties = self.ties(account);
        let with = |shard| ties.get(&shard).copied().unwrap_or(0);
        with(to) - with(self.shard_of(account))
    }

    /// Returns the gain of the best move of `account` and its target shard, if any move has a gain.
    /// Of equally good shards, the first one wins.
    fn best_move(&self, account: AccountId) -> Option<(i64, ShardId)> {
        let ties = self.ties(account);
        let best = ties.iter().max_by_key(|(shard, transfers)| (**transfers, Reverse(**shard)));
        let (to, transfers) = best?;
        let gain = transfers - ties.get(&self.shard_of(account)).unwrap_or(&0);
        (gain > 0).then_some((gain, *to))
    }

    /// Lets each account move once. Returns whether any did.
    fn improve(&mut self) -> bool {
        let before = self.moved.clone();
        let gain = |account: &AccountId| Some((Reverse(self.best_move(*account)?.0), *account));
        let mut accounts: Vec<_> = self.partners.keys().filter_map(gain).collect();
        // The largest gains come first, so a merchant moves before its customers, which saves many
        // moves.
        accounts.sort_unstable();
        for (_, account) in accounts {
            // The best move is computed again, because other accounts have moved since the sort.
            let Some((gain, to)) = self.best_move(account) else { continue };
            let from = self.shard_of(account);
            self.put(account, to);
            if !self.is_balanced() && !self.exchange(account, from, to, gain) {
                self.put(account, from);
            }
        }
        self.moved != before
    }

    /// After `account` has moved with the given `gain`, moves another account the opposite way if
    /// both moves together help. Returns whether it did.
    fn exchange(&mut self, account: AccountId, from: ShardId, to: ShardId, gain: i64) -> bool {
        let traders = self.partners.keys().copied().filter(|other| self.shard_of(*other) == to);
        let idle = self.map.ranges().first_accounts(to).rev().map(AccountId);
        let idle = idle.filter(|other| !self.partners.contains_key(other) && self.shard_of(*other) == to);
        let candidates = traders.take(CANDIDATES).chain(idle.take(1)).filter(|other| *other != account);
        let best = candidates.map(|other| (self.gain(other, from), Reverse(other))).max();
        match best {
            Some((other_gain, Reverse(other))) if gain + other_gain > 0 => {
                self.put(other, from);
                true
            }
            _ => false,
        }
    }

    /// Whether the largest shard has at most 10 % more accounts than the smallest one, or else all
    /// sizes are still between the initial extremes.
    fn is_balanced(&self) -> bool {
        let (least, most) = extremes(&self.sizes);
        let (initial_least, initial_most) = self.initial_extremes;
        most * 10 <= least * 11 || (least >= initial_least && most <= initial_most)
    }

    /// The fraction of transfers that cross shards.
    fn cross_fraction(&self) -> f64 {
        let mut cross = 0;
        let mut all = 0;
        for (account, partners) in &self.partners {
            for (partner, transfers) in partners {
                all += transfers;
                cross += if self.shard_of(*account) == self.shard_of(*partner) { 0 } else { *transfers };
            }
        }
        if all == 0 { 0.0 } else { cross as f64 / all as f64 }
    }

    fn moves(&self) -> Vec<Move> {
        let moves = self.moved.iter();
        moves.map(|(account, to)| Move { account: *account, from: self.home(*account), to: *to }).collect()
    }
}

fn extremes(sizes: &[u64]) -> (u64, u64) {
    let least = sizes.iter().min();
    let most = sizes.iter().max();
    (least.copied().unwrap_or(0), most.copied().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::base::config::Topology;

    fn bank(clusters: u16, accounts: u64) -> Topology {
        Topology { clusters, accounts, ..Topology::default() }
    }

    fn plan(topology: &Topology, transfers: &[(u64, u64)]) -> ReshardPlan {
        ReshardPlan::new(
            &topology.unmoved(),
            topology.accounts,
            transfers.iter().map(|(from, to)| (AccountId(*from), AccountId(*to))),
        )
    }

    #[test]
    fn partners_come_together_with_few_moves() {
        let plan = plan(&bank(3, 3000), &[(1, 2), (1, 1001), (1001, 1002), (1002, 1003), (1, 2001)]);
        let moved: Vec<String> =
            plan.moves.iter().map(|m| format!("{} {} {}", m.account, m.from, m.to)).collect();
        assert_eq!(moved, ["2001 D3 D1"], "{plan:?}");
        assert_eq!((plan.cross_before, plan.cross_after), (0.4, 0.2));
        assert_eq!(
            plan.text(),
            "This considers only the last set, or the transfer typed after it.\n\
             After 1 move, 20 % of the committed transfers cross shards, not 40 %:\n(2001, D3, D1)\n\
             (2001, D3, D1) would move account 2001 from shard D3, on cluster C3, to shard\n\
             D1, on cluster C1. This is a proposal: no account has moved."
        );
    }

    #[test]
    fn no_line_ends_inside_a_move() {
        let pairs: Vec<(u64, u64)> = (1..=40).map(|n| (n * 7, 1000 + n)).collect();
        let text = plan(&bank(3, 3000), &pairs).text();
        let moves: Vec<&str> = text.lines().skip(2).take_while(|line| !line.contains("would")).collect();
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
            let account = |n: u64| AccountId(1 + n * (1 + seed % 2998) % 2999);
            let trades = (0..30u64).flat_map(|group| {
                (0..10).flat_map(move |a| (0..a).map(move |b| (group * 10 + a, group * 10 + b)))
            });
            let trades = trades.map(|(a, b)| (account(a), account(b))).filter(|(a, b)| a != b);
            let plan = ReshardPlan::new(&topology.unmoved(), topology.accounts, trades);
            prop_assert!(plan.cross_after <= 0.1, "{} instead of {}", plan.cross_after, plan.cross_before);
        }
    }
}
