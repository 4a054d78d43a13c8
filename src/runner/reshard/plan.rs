//! Proposes accounts to move to other shards, so that accounts that trade with each other share a
//! shard, few transfers need a two-phase commit, and no cluster does most of the work.
//!
//! The accounts are the vertices of a graph, and the transfers are its edges. `multilevel.rs`
//! divides that graph in several ways, and `traffic.rs` judges the results. The sizes of the shards
//! stay within 10 % of each other, or at least no further apart than they were. Accounts without
//! transfers move only to keep these sizes.

use std::collections::BTreeSet;

use super::multilevel::{self, Sizes};
use super::traffic::{Objection, Traffic, Work};

use crate::base::config::{AccountMap, Move};
use crate::base::types::{AccountId, ShardId};
use crate::calls::Intent;
use crate::runner::report::SetReport;
use crate::set_file::{SetCommand, accounts_of};
use crate::terminal::print::layout::{WIDTH, cluster, count, fold, joined, stack};

const BASIS: &str = "This considers only the last set, or the transfer typed after it.";

/// The accounts to move, and the effect of moving them.
#[derive(Clone, PartialEq, Debug)]
pub struct ReshardPlan {
    /// The moves, ordered by account.
    pub moves: Vec<Move>,
    /// The work of the committed transfers now, and after the moves.
    before: Traffic,
    after: Traffic,
    /// Why other plans were rejected.
    objection: Objection,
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
        // Rows with the same idempotency key move money only once.
        let mut keys = BTreeSet::new();
        let payments = report.committed().filter(|row| is_payment(row)).filter(|row| {
            let SetCommand::Keyed(keyed) = row else { return true };
            keys.insert((keyed.request.default_owner(), &keyed.key))
        });
        let transfers = Vec::from_iter(payments.flat_map(SetCommand::transfers).map(|t| (t.from, t.to)));

        // A row has a scope if all of its accounts exist.
        let tried = report.results.iter().filter(|row| row.scope.is_some() && is_payment(&row.command));
        let rows = Vec::from_iter(tried.map(|row| Vec::from_iter(accounts_of(row.command.transfers()))));
        ReshardPlan::new(map, accounts, &transfers, &rows, is_interrupted)
    }

    /// Makes a plan from the sender and receiver of each committed transfer, which differ, and from
    /// the accounts of all `rows` that ask to move money. Every account must exist.
    fn new(
        map: &AccountMap,
        accounts: u64,
        transfers: &[(AccountId, AccountId)],
        rows: &[Vec<AccountId>],
        is_interrupted: &dyn Fn() -> bool,
    ) -> Option<ReshardPlan> {
        let mut traders = Vec::from_iter(transfers.iter().flat_map(|(from, to)| [*from, *to]));
        traders.extend(rows.iter().flatten());
        traders.sort_unstable();
        traders.dedup();

        let vertex = |account| traders.binary_search(account).expect("it has a transfer");
        let work = Work {
            transfers: transfers.iter().map(|(from, to)| (vertex(from), vertex(to))).collect(),
            rows: rows.iter().map(|row| row.iter().map(vertex).collect()).collect(),
        };
        let homes = Vec::from_iter(traders.iter().map(|account| home(map, *account)));

        let mut shards = ShardSizes::new(map, accounts);
        let parts = shards.sizes.len();
        // A shard of the least size needs another account for each one that leaves.
        let exit_costs =
            Vec::from_iter(shards.sizes.iter().map(|size| 1 + i64::from(*size == shards.permitted.least)));
        let candidates =
            multilevel::partitions(&exit_costs, &homes, &work.transfers, shards.permitted, is_interrupted)?;

        let before = Traffic::new(parts, &homes, &work);
        let mut best = &homes;
        let mut best_gain = 0;
        let mut objection = Objection::SmallGain;
        for candidate in &candidates {
            match before.gain(&Traffic::new(parts, candidate, &work), shards.count_moves(&homes, candidate)) {
                Ok(gain) if gain > best_gain => {
                    best = candidate;
                    best_gain = gain;
                }
                Ok(_) => {}
                Err(found) => objection = objection.max(found),
            }
        }

        for (vertex, account) in traders.iter().enumerate() {
            shards.put(*account, homes[vertex], best[vertex]);
        }
        let idle =
            (1..=accounts).rev().map(AccountId).filter(|account| traders.binary_search(account).is_err());
        shards.even_out(idle.map(|account| (account, home(map, account))));
        shards.moves.sort_unstable_by_key(|one| one.account);

        let after = Traffic::new(parts, best, &work);
        Some(ReshardPlan { moves: shards.moves, before, after, objection, is_applied: false })
    }

    /// The fraction of the committed transfers that cross shards now, or zero if there are none.
    pub fn cross_before(&self) -> f64 {
        self.before.crossing_share()
    }

    /// The fraction of the committed transfers that cross shards after the moves.
    pub fn cross_after(&self) -> f64 {
        self.after.crossing_share()
    }

    /// Formats the plan for people.
    pub fn text(&self) -> String {
        if self.moves.is_empty() {
            return fold(&format!("{BASIS}\n{}", self.why_nothing_moves()));
        }

        let moves: Vec<String> = self.moves.iter().map(Move::to_string).collect();
        let widest = moves.iter().map(String::len).max().unwrap_or(0);
        let lines = moves.chunks((WIDTH + 1) / (widest + 1)).map(|line| line.join(" "));
        let summary = format!("After {}, {}:", count(self.moves.len() as u64, "move"), self.crossing_text());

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

        let shares = self.before.load_shares().into_iter().zip(self.after.load_shares());
        let load =
            share_of_load(shares.map(|(before, after)| format!("{} → {}", percent(before), percent(after))));
        let trade_off = match self.after.crossing > self.before.crossing {
            true => "The more even load outweighs the additional transfers across shards.",
            false => "",
        };
        fold(&stack([BASIS.into(), summary, stack(lines), load, trade_off.into(), legend]))
    }

    /// Compares the transfers that cross shards after the moves with those that do now.
    fn crossing_text(&self) -> String {
        let [before, after] = [self.cross_before(), self.cross_after()].map(percent);
        if self.after.crossing == self.before.crossing {
            return format!("{after} of the committed transfers cross shards, as before");
        }
        if after != before {
            return format!("{after} of the committed transfers cross shards, not {before}");
        }

        // Rounding would hide the difference.
        let Traffic { transfers, crossing, .. } = self.after;
        format!("{crossing} of {transfers} committed transfers cross shards, not {}", self.before.crossing)
    }

    fn why_nothing_moves(&self) -> String {
        let Traffic { transfers, crossing, .. } = self.before;
        if transfers == 0 {
            return "No moves are proposed, because no transfer has committed.".into();
        }

        let why = match self.objection {
            Objection::SmallGain => "they would gain little or nothing",
            Objection::MoreCrossing => "a more even load would make too many transfers cross shards",
            Objection::Overload => "bringing the partners together would overload one cluster",
            Objection::LongerChain => {
                "transfers would wait for more two-phase commits, and the set would be slower"
            }
        };
        stack([
            format!("No moves are proposed, because {why}."),
            format!("Committed transfers that cross shards: {crossing} of {transfers}."),
            share_of_load(self.before.load_shares().into_iter().map(percent)),
        ])
    }
}

/// Whether `row` moves money if it commits. `HOLD` and `VOID` do not.
fn is_payment(row: &SetCommand) -> bool {
    match row {
        SetCommand::Keyed(keyed) => matches!(keyed.request.intent(), Intent::Pay | Intent::Post),
        row => row.is_write(),
    }
}

fn percent(share: f64) -> String {
    format!("{:.0} %", share * 100.0)
}

/// Formats the line that has a text for each cluster.
fn share_of_load(shares: impl Iterator<Item = String>) -> String {
    let shares = (1..).zip(shares).map(|(shard, share)| format!("{} {share}", cluster(ShardId(shard))));
    format!("Share of the load: {}.", joined(shares))
}

/// The index of an account's shard.
fn home(map: &AccountMap, account: AccountId) -> usize {
    map.home_of(account).expect("the bank has this account").index()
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

    /// Returns the number of moves that take accounts from the shards `before` to those `after`,
    /// with the moves that [`ShardSizes::even_out`] then adds.
    fn count_moves(&self, before: &[usize], after: &[usize]) -> u64 {
        let mut sizes = self.sizes.clone();
        let mut moves = 0;
        for (&from, &to) in before.iter().zip(after) {
            sizes[from] -= 1;
            sizes[to] += 1;
            moves += u64::from(from != to);
        }

        let surplus: u64 = sizes.iter().map(|size| size.saturating_sub(self.permitted.most)).sum();
        let shortage: u64 = sizes.iter().map(|size| self.permitted.least.saturating_sub(*size)).sum();
        moves + surplus.max(shortage)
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
        let rows = Vec::from_iter(transfers.iter().map(|(from, to)| vec![*from, *to]));
        ReshardPlan::new(&topology.unmoved(), topology.accounts, &transfers, &rows, &|| false)
            .expect("a plan")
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
        assert_eq!((plan.moves.len(), plan.cross_after()), (2, 0.0));
    }

    #[test]
    fn few_of_many_uniform_transfers_cross() {
        let mut random = SplitMix64::new(1);
        let transfers = Vec::from_iter((0..10_000).map(|_| (1 + random.below(9000), 1 + random.below(9000))));
        let cross = plan(&bank(3, 9000), &transfers).cross_after();
        assert!(cross <= 0.11, "{cross}");
    }

    /// Returns `count` transfers between random accounts of a group.
    fn among(random: &mut SplitMix64, group: &[u64], count: u64) -> Vec<(u64, u64)> {
        let size = group.len() as u64;
        let transfer = |_| {
            let from = random.below(size);
            let to = (from + 1 + random.below(size - 1)) % size;
            (group[from as usize], group[to as usize])
        };
        (0..count).map(transfer).collect()
    }

    /// Returns `count` transfers inside each of three shards, among `traders` of its accounts.
    fn within_shards(random: &mut SplitMix64, traders: u64, count: u64) -> Vec<(u64, u64)> {
        let groups = [1, 1001, 2001].map(|first| Vec::from_iter(first..first + traders));
        groups.iter().flat_map(|group| among(random, group, count)).collect()
    }

    fn unfolded(plan: &ReshardPlan) -> String {
        plan.text().replace('\n', " ")
    }

    #[test]
    fn two_crossing_transfers_among_thousands_move_nothing() {
        let mut transfers = within_shards(&mut SplitMix64::new(1), 300, 1000);
        transfers.extend([(1, 1001), (1002, 2001)]);
        assert_eq!(
            plan(&bank(3, 3000), &transfers).text(),
            "This considers only the last set, or the transfer typed after it.\n\
             No moves are proposed, because they would gain little or nothing.\n\
             Committed transfers that cross shards: 2 of 3002.\n\
             Share of the load: C1 33 %, C2 33 %, C3 33 %."
        );
    }

    #[test]
    fn a_small_gain_is_not_proposed_even_if_it_takes_few_moves() {
        for (crossing, moves) in [(25, 0), (40, 1)] {
            let mut transfers = within_shards(&mut SplitMix64::new(1), 20, 200);
            transfers.extend(vec![(500, 1001); crossing]);
            assert_eq!(plan(&bank(3, 3000), &transfers).moves.len(), moves, "{crossing}");
        }
    }

    #[test]
    fn an_even_load_is_never_gathered_on_one_cluster() {
        for seed in 0..24 {
            let mut random = SplitMix64::new(seed);
            let traders = 10 + random.below(40);
            let mut transfers = within_shards(&mut random, traders, 100);
            let all = Vec::from_iter((1..=traders).flat_map(|n| [n, 1000 + n, 2000 + n]));
            transfers.extend(among(&mut random, &all, seed * seed));

            let shares = plan(&bank(3, 3000), &transfers).after.load_shares();
            assert!(shares.iter().all(|share| *share < 0.5), "seed {seed}: {shares:?}");
        }
    }

    /// Any even division of these transfers leaves over half of them crossing.
    #[test]
    fn a_tangle_is_not_gathered_on_one_cluster() {
        let all = Vec::from_iter((1..=15).flat_map(|n| [n, 1000 + n, 2000 + n]));
        let transfers = among(&mut SplitMix64::new(1), &all, 1500);

        let shares = plan(&bank(3, 3000), &transfers).after.load_shares();
        assert!(shares.iter().all(|share| *share < 0.5), "{shares:?}");
    }

    #[test]
    fn closed_groups_are_shared_evenly_wherever_they_begin() {
        for seed in 0..24 {
            let mut random = SplitMix64::new(seed);
            let clusters = 2 + seed % 3;
            let groups_per_cluster = 1 + random.below(4);
            // The members begin in the first shard, or in all of them.
            let spread = if seed % 2 == 0 { 1 } else { clusters };
            let mut transfers = Vec::new();
            for group in 0..clusters * groups_per_cluster {
                let members = Vec::from_iter((1..=5).map(|n| 1000 * random.below(spread) + 5 * group + n));
                transfers.extend(among(&mut random, &members, 40));
            }

            let after = plan(&bank(clusters as u16, 1000 * clusters), &transfers).after;
            let even = vec![40 * groups_per_cluster; clusters as usize];
            assert_eq!((after.crossing, after.loads), (0, even), "seed {seed}");
        }
    }

    fn busiest(traffic: &Traffic) -> u64 {
        extremes(&traffic.loads).1
    }

    #[test]
    fn groups_in_one_shard_are_spread_although_two_transfers_link_them() {
        let mut transfers = [(5, 6), (15, 16), (25, 26)].repeat(200);
        transfers.extend([(5, 15), (15, 25)]);

        let text = unfolded(&plan(&bank(3, 3000), &transfers));
        for part in [
            "After 4 moves, 2 of 602 committed transfers cross shards, not 0:",
            "C1 100 % → 33 %, C2 0 % → 33 %, C3 0 % → 33 %.",
            "The more even load outweighs",
        ] {
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn small_groups_are_spread_despite_two_links_in_a_row_but_not_three() {
        let mut transfers = [(5, 6), (15, 16), (25, 26)].repeat(40);
        transfers.extend([(5, 15), (15, 25)]);
        assert_eq!(plan(&bank(3, 3000), &transfers).after.loads.iter().min(), Some(&41));

        transfers.push((25, 5));
        assert!(plan(&bank(3, 3000), &transfers).after.chain <= 2);
    }

    /// The plan must be about as good as dealing the groups out to the clusters in turn.
    #[test]
    fn loosely_linked_groups_are_spread_wherever_they_begin() {
        for seed in 0..90 {
            let mut random = SplitMix64::new(seed);
            let clusters = 2 + seed % 3;
            let group_count = clusters * (1 + random.below(4));
            let size = 2 + random.below(7);
            // The groups begin in the first shard, or in all but the last.
            let spread = if seed % 2 == 0 { 1 } else { clusters - 1 };
            let members = |group| Vec::from_iter((1..=size).map(|n| group % spread * 1000 + 10 * group + n));
            let groups = Vec::from_iter((0..group_count).map(members));

            let mut transfers =
                Vec::from_iter(groups.iter().flat_map(|group| among(&mut random, group, 100)));
            let links = 1 + random.below(2);
            transfers.extend(among(&mut random, &groups.concat(), links));

            let after = plan(&bank(clusters as u16, 1000 * clusters), &transfers).after;
            let even = 100 * group_count / clusters;
            assert!(after.crossing <= links, "seed {seed}: {links} links, {after:?}");
            assert!(busiest(&after) <= even + links, "seed {seed}: {links} links, {after:?}");
        }
    }

    #[test]
    fn a_ring_in_one_shard_is_cut_into_equal_parts() {
        // Every other transfer comes first, so that none waits for more than one other.
        let senders = (1..=270).step_by(2).chain((2..=270).step_by(2));
        let ring = Vec::from_iter(senders.map(|n| (n, n % 270 + 1)));

        let after = plan(&bank(3, 3000), &ring).after;
        assert!(after.crossing <= 12 && busiest(&after) <= 100, "{after:?}");
    }

    /// Otherwise, every reshard of a steady load would stop the bank to undo the one before.
    #[test]
    fn a_spread_load_is_not_gathered_again() {
        for (links, inside) in [(2, 200), (6, 4000), (12, 8000)] {
            let mut random = SplitMix64::new(links);
            let groups = [1, 11, 21].map(|first| Vec::from_iter(first..first + 5));
            let mut transfers =
                Vec::from_iter(groups.iter().flat_map(|group| among(&mut random, group, inside)));
            transfers.extend(among(&mut random, &groups.concat(), links));
            let moves = plan(&bank(3, 3000), &transfers).moves;
            assert!(!moves.is_empty(), "{links} links");

            // An account of the target's range stands in for each account that has moved.
            let moved = |account: u64| {
                let target = moves.iter().find(|one| one.account.0 == account);
                account + target.map_or(0, |one| 1000 * one.to.index() as u64)
            };
            let again = Vec::from_iter(transfers.iter().map(|(from, to)| (moved(*from), moved(*to))));
            assert_eq!(plan(&bank(3, 3000), &again).moves, [], "{links} links");
        }
    }

    #[test]
    fn transfers_inside_one_shard_are_not_made_to_wait_for_each_other() {
        let transfers = among(&mut SplitMix64::new(1), &Vec::from_iter(1..=60), 200);
        let plan = plan(&bank(3, 3000), &transfers);
        assert_eq!(plan.moves, []);
        assert!(unfolded(&plan).contains("the set would be slower"), "{}", plan.text());
    }

    /// Counts the rounds of a bank that runs each transfer as soon as no earlier one with one of
    /// its accounts is in a two-phase commit.
    fn rounds_of_two_phase_commit(transfers: &[(u64, u64)], moves: &[Move]) -> u64 {
        let shard = |account: u64| {
            let moved = moves.iter().find(|one| one.account.0 == account);
            moved.map_or((account - 1) / 1000, |one| one.to.index() as u64)
        };
        let mut waiting = transfers.to_vec();
        let mut rounds = 0;
        while waiting.iter().any(|(from, to)| shard(*from) != shard(*to)) {
            let mut busy = BTreeSet::new();
            waiting.retain(|&(from, to)| {
                let waits = busy.contains(&from) || busy.contains(&to);
                if waits || shard(from) != shard(to) {
                    busy.extend([from, to]);
                }
                waits
            });
            rounds += 1;
        }
        rounds
    }

    #[test]
    fn no_plan_adds_rounds_that_a_more_even_load_does_not_make_up_for() {
        let mut applied = 0;
        for seed in 0..120 {
            let mut random = SplitMix64::new(seed);
            let shards = 1 + random.below(3);
            let size = 2 + random.below(30);
            let mut group =
                |at: u64| Vec::from_iter((1..=size).map(|n| random.below(shards) * 1000 + 40 * at + n));
            let groups = [0, 1, 2, 3].map(&mut group);

            let mut transfers = Vec::new();
            for _ in 0..4 {
                let count = random.below(30);
                transfers.extend(groups.iter().flat_map(|group| among(&mut random, group, count)));
                let links = random.below(1 + seed % 8);
                transfers.extend(among(&mut random, &groups.concat(), links));
            }

            let plan = plan(&bank(3, 3000), &transfers);
            let [before, after] =
                [&[], &plan.moves[..]].map(|moves| rounds_of_two_phase_commit(&transfers, moves));
            let relief = (busiest(&plan.before) + plan.before.crossing)
                .saturating_sub(busiest(&plan.after) + plan.after.crossing);
            assert!(
                1000 * after <= 1000 * before.max(2) + relief,
                "seed {seed}: {before} to {after} rounds, {plan:?}"
            );
            applied += u32::from(!plan.moves.is_empty());
        }
        assert!(applied > 40, "{applied}");
    }

    #[test]
    fn rows_that_abort_count_as_waiting_too() {
        let account = |(from, to)| (AccountId(from), AccountId(to));
        let transfers = [(5, 6), (15, 16), (25, 26)].map(account).repeat(200);
        let moves = |aborted: usize| {
            let tried =
                transfers.iter().copied().chain([(5, 15), (15, 25), (25, 5)].map(account).repeat(aborted));
            let rows = Vec::from_iter(tried.map(|(from, to)| vec![from, to]));
            let plan = ReshardPlan::new(&bank(3, 3000).unmoved(), 3000, &transfers, &rows, &|| false);
            plan.expect("a plan").moves.len()
        };
        assert_eq!([moves(0), moves(10)], [4, 0]);
    }

    #[test]
    fn a_busy_group_stays_whole_although_the_load_is_then_uneven() {
        let mut random = SplitMix64::new(1);
        let mut transfers = Vec::new();
        for (group, count) in (0..).zip([300, 50, 50, 50, 50]) {
            let members = Vec::from_iter((1..=9).map(|n| n % 3 * 1000 + 10 * group + n));
            transfers.extend(among(&mut random, &members, count));
        }

        let after = plan(&bank(3, 3000), &transfers).after;
        assert_eq!((after.crossing, after.loads.iter().max()), (0, Some(&300)));
    }

    #[test]
    fn the_text_says_why_nothing_moves() {
        let mut random = SplitMix64::new(1);
        let mut linked = within_shards(&mut random, 10, 100);
        linked.extend((1..=10).flat_map(|n| [(n, 1000 + n), (1000 + n, 2000 + n), (2000 + n, n)]));
        let tangle = among(&mut random, &Vec::from_iter(1..=30), 1500);

        for (transfers, why) in [
            (Vec::new(), "no transfer has committed"),
            (vec![(1, 2)], "little or nothing"),
            (linked, "would overload one cluster"),
            (tangle, "would make too many transfers cross"),
        ] {
            let text = unfolded(&plan(&bank(3, 3000), &transfers));
            assert!(text.contains("No moves are proposed") && text.contains(why), "{text}");
        }
    }

    #[test]
    fn an_interruption_ends_the_search() {
        let transfer = (AccountId(1), AccountId(3000));
        assert_eq!(ReshardPlan::new(&bank(3, 3000).unmoved(), 3000, &[transfer], &[], &|| true), None);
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
            assert_eq!((plan.moves.len(), plan.cross_before(), plan.cross_after()), (0, 0.0, 0.0));
        }
    }

    /// A bank of nine accounts in three shards cannot have a shard of four, so accounts swap
    /// shards.
    #[test]
    fn small_shards_exchange_accounts() {
        let plan = plan(&bank(3, 9), &[(1, 4), (1, 5), (4, 5)]);
        assert_eq!(plan.moves.len(), 2, "{plan:?}");
        assert_eq!(plan.cross_after(), 0.0);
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
            prop_assert_eq!(plan.cross_before(), before as f64 / all);
            prop_assert_eq!(plan.cross_after(), cross(&shards) as f64 / all);
            let cost = |traffic: &Traffic| traffic.crossing + busiest(traffic);
            prop_assert!(cross(&shards) <= before || cost(&plan.after) < cost(&plan.before));
            prop_assert!(plan.moves.is_empty() || plan.before.gain(&plan.after, plan.moves.len() as u64).is_ok());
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
            let plan = plan(&topology, &trades);
            // A few seeds leave only one account apart from its group, which is worth no reshard.
            let is_negligible = plan.moves.is_empty() && plan.cross_before() < 0.01;
            prop_assert!(plan.cross_after() == 0.0 || is_negligible, "{:?}", plan.after);
        }
    }
}
