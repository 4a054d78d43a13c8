//! The rule that decides which plan is best, and whether it is worth proposing.
//!
//! Fewer crossing transfers alone are no goal, because none crosses if one cluster does all the
//! work. So the *cost* of a plan adds up the transfers that cross shards, the load of the busiest
//! cluster, and the moves. The cheapest plan wins, unless it saves too little to be worth stopping
//! the bank.
//!
//! Counting is not enough, though. Transfers within a shard share their slots, and so do crossing
//! ones that have nothing to do with each other. But a row waits for the two-phase commit of each
//! earlier row with one of its accounts. The longest *chain* of such commits decides how many
//! rounds of Paxos a set takes, so a plan pays dearly for making it longer (B10).

/// The cost of a transfer that crosses shards, and of one on the busiest cluster. A move costs 1.
pub(super) const TRANSFER_COST: u64 = 10;
/// A two-phase commit that others wait for takes two rounds of Paxos, each with its sync. That is
/// as long as a cluster needs for about this many transfers in one slot.
const LINK_TRANSFERS: u64 = 1000;
/// A chain of up to this many commits takes a few milliseconds once. It must not keep busy groups,
/// which a transfer or two link, from getting a cluster each.
const SLIGHT_CHAIN: u64 = 2;
/// A load of up to this many transfers strains no cluster, and says nothing about the future.
pub(super) const SLIGHT_LOAD: u64 = 20;
/// A plan must save as much as if this percentage of the transfers stopped crossing shards.
const LEAST_GAIN_PERCENT: u64 = 5;

/// The reason why a plan is not proposed. The later ones tell the user more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Objection {
    SmallGain,
    /// It evens the load, but the transfers that then cross shards outweigh that.
    MoreCrossing,
    /// Fewer transfers cross shards, but the load of one cluster outweighs that.
    Overload,
    /// It would pay, but rows would wait for more two-phase commits.
    LongerChain,
}

/// The work of a set. Accounts are indexes into a placement.
pub(super) struct Work {
    /// The sender and the receiver of each committed transfer.
    pub transfers: Vec<(usize, usize)>,
    /// The accounts of each row that asks to move money, in the order of the rows. One that aborts
    /// takes as long as one that commits.
    pub rows: Vec<Vec<usize>>,
}

/// The work that some transfers cause under one placement of their accounts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Traffic {
    pub transfers: u64,
    /// The number of transfers that cross shards.
    pub crossing: u64,
    /// The number of transfers in which each shard takes part.
    pub loads: Vec<u64>,
    /// The most rows across shards that must run one after another.
    pub chain: u64,
}

impl Traffic {
    /// Measures `work` whose accounts are indexes into `shard_of`.
    pub(super) fn new(shards: usize, shard_of: &[usize], work: &Work) -> Traffic {
        let mut crossing = 0;
        let mut loads = vec![0; shards];
        for &(from, to) in &work.transfers {
            loads[shard_of[from]] += 1;
            if shard_of[from] != shard_of[to] {
                loads[shard_of[to]] += 1;
                crossing += 1;
            }
        }

        let chain = longest_chain(shard_of, &work.rows);
        Traffic { transfers: work.transfers.len() as u64, crossing, loads, chain }
    }

    /// The fraction of the transfers that cross shards, or zero if there are none.
    pub(super) fn crossing_share(&self) -> f64 {
        self.crossing as f64 / self.transfers.max(1) as f64
    }

    /// Each shard's share of the load.
    pub(super) fn load_shares(&self) -> Vec<f64> {
        let total = (self.transfers + self.crossing).max(1);
        self.loads.iter().map(|load| *load as f64 / total as f64).collect()
    }

    /// Returns the cost that is saved by reaching `after` with so many `moves`, if that plan is
    /// worth proposing.
    pub(super) fn gain(&self, after: &Traffic, moves: u64) -> Result<u64, Objection> {
        let least = (TRANSFER_COST * self.transfers * LEAST_GAIN_PERCENT).div_ceil(100).max(1);
        let saved = |old: u64, new: u64| (TRANSFER_COST * old).saturating_sub(TRANSFER_COST * new + moves);

        // New load on the busiest cluster counts twice. Otherwise it would pay to gather a tangle
        // of transfers on one cluster.
        let growth = after.busiest_load().saturating_sub(self.busiest_load());
        let present = self.crossing + self.busiest_load();
        let planned = after.crossing + after.busiest_load() + growth;

        // A shorter chain earns nothing, because the shortest is again that of one cluster.
        let waiting = LINK_TRANSFERS * after.chain.saturating_sub(self.chain.max(SLIGHT_CHAIN));
        let gain = saved(present, planned + waiting);

        if gain >= least {
            Ok(gain)
        } else if saved(present, planned) >= least {
            Err(Objection::LongerChain)
        } else if saved(self.crossing, after.crossing) >= least {
            Err(Objection::Overload)
        } else if saved(self.busiest_load(), after.busiest_load()) >= least {
            Err(Objection::MoreCrossing)
        } else {
            Err(Objection::SmallGain)
        }
    }

    fn busiest_load(&self) -> u64 {
        self.loads.iter().copied().fold(SLIGHT_LOAD, u64::max)
    }
}

/// Returns the most rows across shards that must run one after another, because each shares an
/// account with the one before it, or with rows in between.
fn longest_chain(shard_of: &[usize], rows: &[Vec<usize>]) -> u64 {
    let mut chain_up_to = vec![0; shard_of.len()];
    for accounts in rows {
        let before = accounts.iter().map(|account| chain_up_to[*account]).max().unwrap_or(0);
        let crosses = accounts.iter().any(|account| shard_of[*account] != shard_of[accounts[0]]);
        for account in accounts {
            chain_up_to[*account] = before + u64::from(crosses);
        }
    }
    chain_up_to.into_iter().max().unwrap_or(0)
}
