//! Proposes accounts to move to other shards, so that those that trade with each other are together
//! and fewer transfers need a two-phase commit.
//!
//! Finding the best division is NP-hard. This is a local search from the present one: each account
//! in turn moves to the shard with most of its transfers, until no move helps. Shards stay within a
//! tenth of each other. If a move would break that, an account of the other shard takes the free
//! place, preferably one that loses nothing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::base::config::Topology;
use crate::base::print::layout::{WIDTH, cluster, count, fold, stack};
use crate::base::types::{AccountId, ShardId};
use crate::runner::report::{RowOutcome, RowReport, SetReport};
use crate::runner::set_file::{Action, Command, Keyed};

/// The most rounds through all accounts. Nearly always, the third one changes nothing any more.
const ROUNDS: usize = 32;
/// How many accounts of a shard are considered for a vacated place.
const CANDIDATES: usize = 1000;

const BASIS: &str = "This counts only the last set, or the transfer typed after it.";

/// Accounts to move, and what that would change.
#[derive(Clone, PartialEq, Debug)]
pub struct Plan {
    /// In order of accounts.
    pub moves: Vec<Move>,
    /// The share of committed transfers between two shards, now and after the moves. Zero if no
    /// transfer committed.
    pub cross_before: f64,
    pub cross_after: f64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Move {
    pub account: AccountId,
    pub from: ShardId,
    pub to: ShardId,
}

impl Plan {
    /// A plan by the committed transfers of a set, for a bank that has so many accounts by now.
    pub fn of(report: &SetReport, topology: &Topology, accounts: u64) -> Plan {
        let committed = report.results.iter().filter(|row| row.outcome == RowOutcome::Committed);
        // A key moves money once, and neither does a reservation nor its end.
        let mut keys = BTreeSet::new();
        let moves = committed.filter(|row| match (&row.keyed, row.command) {
            (Some(Keyed { action: Action::Hold { .. } | Action::Void, .. }), _) => false,
            (Some(keyed), Command::Transfer(transfer)) => keys.insert((transfer.from, &keyed.key)),
            _ => true,
        });
        let transfers = moves.filter_map(RowReport::transfers);
        let transfers = transfers.flat_map(|all| all.iter().map(|t| (t.from, t.to)).collect::<Vec<_>>());
        Plan::new(topology, accounts, transfers)
    }

    /// `transfers` has both accounts of each transfer. They exist, and differ.
    pub fn new(
        topology: &Topology,
        accounts: u64,
        transfers: impl Iterator<Item = (AccountId, AccountId)>,
    ) -> Plan {
        let mut trade = Trade::new(topology, accounts, transfers);
        let cross_before = trade.cross();
        let rounds = (0..ROUNDS).take_while(|_| trade.improve()).count();
        log::debug!("a division into shards was found after {rounds} rounds");
        Plan { cross_before, cross_after: trade.cross(), moves: trade.moves() }
    }

    /// The plan for people.
    pub fn text(&self) -> String {
        let percent = |share: f64| format!("{:.0} %", share * 100.0);
        if self.moves.is_empty() {
            return fold(&format!(
                "{BASIS}\nNo move of accounts helps: {} of the committed transfers cross shards.",
                percent(self.cross_before)
            ));
        }
        let moves: Vec<String> =
            self.moves.iter().map(|m| format!("({}, {}, {})", m.account, m.from, m.to)).collect();
        let widest = moves.iter().map(String::len).max().unwrap_or(0);
        let lines = moves.chunks((WIDTH + 1) / (widest + 1)).map(|line| line.join(" "));
        let summary = format!(
            "After {}, {} of the committed transfers cross shards, not {}:",
            count(self.moves.len() as u64, "move"),
            percent(self.cross_after),
            percent(self.cross_before)
        );
        let Move { account, from, to } = self.moves[0];
        let legend = format!(
            "({account}, {from}, {to}) would move account {account} from shard {from}, on cluster {}, to shard {to}, \
             on cluster {}. This is a proposal: no account has moved.",
            cluster(from),
            cluster(to)
        );
        fold(&[BASIS.into(), summary, stack(lines), legend].join("\n"))
    }
}

/// Who trades with whom, and a division of the accounts into shards.
struct Trade<'a> {
    topology: &'a Topology,
    /// For each account with a transfer, its partners and the number of transfers with each.
    partners: BTreeMap<AccountId, BTreeMap<AccountId, u64>>,
    /// The accounts that are not in their present shard.
    moved: BTreeMap<AccountId, ShardId>,
    /// The number of accounts in each shard.
    sizes: Vec<u64>,
    /// The smallest and the largest shard of the present division.
    present: (u64, u64),
}

impl Trade<'_> {
    fn new(
        topology: &Topology,
        accounts: u64,
        transfers: impl Iterator<Item = (AccountId, AccountId)>,
    ) -> Trade<'_> {
        let mut partners = BTreeMap::<AccountId, BTreeMap<AccountId, u64>>::new();
        for (from, to) in transfers {
            for (one, other) in [(from, to), (to, from)] {
                *partners.entry(one).or_default().entry(other).or_default() += 1;
            }
        }
        let size = |shard| {
            let first = topology.placement().first_accounts(shard);
            first.end() + 1 - first.start() + topology.placement().later_accounts(shard, accounts)
        };
        let sizes: Vec<u64> = topology.roster().shards().map(size).collect();
        let present = extremes(&sizes);
        Trade { topology, partners, moved: BTreeMap::new(), sizes, present }
    }

    fn home(&self, account: AccountId) -> ShardId {
        self.topology.placement().home_of(account).expect("a committed transfer has existing accounts")
    }

    fn place(&self, account: AccountId) -> ShardId {
        self.moved.get(&account).copied().unwrap_or_else(|| self.home(account))
    }

    fn put(&mut self, account: AccountId, to: ShardId) {
        let from = self.place(account);
        self.sizes[from.index()] -= 1;
        self.sizes[to.index()] += 1;
        if to == self.home(account) {
            self.moved.remove(&account);
        } else {
            self.moved.insert(account, to);
        }
    }

    /// The number of transfers of an account with each shard.
    fn ties(&self, account: AccountId) -> BTreeMap<ShardId, i64> {
        let mut ties = BTreeMap::new();
        for (partner, transfers) in self.partners.get(&account).into_iter().flatten() {
            *ties.entry(self.place(*partner)).or_default() += *transfers as i64;
        }
        ties
    }

    /// How many transfers no longer cross shards if an account moves.
    fn gain(&self, account: AccountId, to: ShardId) -> i64 {
        let ties = self.ties(account);
        let with = |shard| ties.get(&shard).copied().unwrap_or(0);
        with(to) - with(self.place(account))
    }

    /// The best other place for an account, and how many transfers no longer cross shards then. Of
    /// equal shards, this is the first one.
    fn best_move(&self, account: AccountId) -> Option<(i64, ShardId)> {
        let ties = self.ties(account);
        let best = ties.iter().max_by_key(|(shard, transfers)| (**transfers, Reverse(**shard)));
        let (to, transfers) = best?;
        let gain = transfers - ties.get(&self.place(account)).unwrap_or(&0);
        (gain > 0).then_some((gain, *to))
    }

    /// Lets each account move once. Returns whether any did.
    fn improve(&mut self) -> bool {
        let before = self.moved.clone();
        let gain = |account: &AccountId| Some((Reverse(self.best_move(*account)?.0), *account));
        let mut accounts: Vec<_> = self.partners.keys().filter_map(gain).collect();
        // A merchant moves before its customers, which saves many moves.
        accounts.sort_unstable();
        for (_, account) in accounts {
            // Others have moved since.
            let Some((gain, to)) = self.best_move(account) else { continue };
            let from = self.place(account);
            self.put(account, to);
            if !self.is_balanced() && !self.exchange(account, from, to, gain) {
                self.put(account, from);
            }
        }
        self.moved != before
    }

    /// Moves another account the opposite way, if both moves together help.
    fn exchange(&mut self, account: AccountId, from: ShardId, to: ShardId, gain: i64) -> bool {
        let traders = self.partners.keys().copied().filter(|other| self.place(*other) == to);
        let idle = self.topology.placement().first_accounts(to).rev().map(AccountId);
        let idle = idle.filter(|other| !self.partners.contains_key(other) && self.place(*other) == to);
        let candidates = traders.take(CANDIDATES).chain(idle.take(1)).filter(|other| *other != account);
        let best = candidates.map(|other| (self.gain(other, from), Reverse(other))).max();
        match best {
            Some((loss, Reverse(other))) if gain + loss > 0 => {
                self.put(other, from);
                true
            }
            _ => false,
        }
    }

    /// Whether the largest shard has at most a tenth more accounts than the smallest one. A bank
    /// that is divided less evenly now must not become worse.
    fn is_balanced(&self) -> bool {
        let (least, most) = extremes(&self.sizes);
        most * 10 <= least * 11 || (least >= self.present.0 && most <= self.present.1)
    }

    /// The share of transfers between two shards.
    fn cross(&self) -> f64 {
        let mut cross = 0;
        let mut all = 0;
        for (account, partners) in &self.partners {
            for (partner, transfers) in partners {
                all += transfers;
                cross += if self.place(*account) == self.place(*partner) { 0 } else { *transfers };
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

    fn bank(clusters: u16, accounts: u64) -> Topology {
        Topology { clusters, accounts, ..Topology::default() }
    }

    fn plan(topology: &Topology, transfers: &[(u64, u64)]) -> Plan {
        Plan::new(
            topology,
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
            "This counts only the last set, or the transfer typed after it.\n\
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

    /// A bank of nine accounts in three shards has no room for a shard of four, so accounts change
    /// places.
    #[test]
    fn small_shards_exchange_accounts() {
        let plan = plan(&bank(3, 9), &[(1, 4), (1, 5), (4, 5)]);
        assert_eq!(plan.moves.len(), 2, "{plan:?}");
        assert_eq!(plan.cross_after, 0.0);
    }

    proptest! {
        /// A plan never makes things worse, says truly what it changes, and keeps the shards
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
            let mut place: BTreeMap<u64, ShardId> =
                (1..=accounts).map(|a| (a, topology.placement().first_home_of(AccountId(a)).expect("it exists"))).collect();
            let cross = |place: &BTreeMap<u64, ShardId>| trades.iter().filter(|(a, b)| place[a] != place[b]).count();
            let before = cross(&place);
            for m in &plan.moves {
                prop_assert_eq!(place.insert(m.account.0, m.to), Some(m.from));
                prop_assert!(m.from != m.to);
            }
            let all = trades.len().max(1) as f64;
            prop_assert_eq!(plan.cross_before, before as f64 / all);
            prop_assert_eq!(plan.cross_after, cross(&place) as f64 / all);
            prop_assert!(cross(&place) <= before);
            let mut sizes = vec![0u64; usize::from(clusters)];
            for shard in place.values() {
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
            let plan = Plan::new(&topology, topology.accounts, trades);
            prop_assert!(plan.cross_after <= 0.1, "{} instead of {}", plan.cross_after, plan.cross_before);
        }
    }
}
