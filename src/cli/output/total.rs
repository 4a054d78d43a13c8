//! The total of all money in a bank: the amount on each server, and whether the sum equals the
//! bank's initial total.
//!
//! The shards apply the outcome of a transfer across shards at different times. In between, one
//! shard has committed it and another has it in doubt (has voted YES and awaits the outcome), so
//! the plain sum of the shards is off by its amount. The sum here treats such a transfer as applied
//! on both.

use std::collections::BTreeSet;

use crate::bank::Money;
use crate::bank::apply::money::MAX_LISTED;
use crate::base::types::{NodeId, ShardId, TxnId};
use crate::base::vec_map::VecMap;
use crate::node::health::list;
use crate::runner::report::ServerState;
use crate::terminal::exit::CommandError;
use crate::terminal::print::layout::{Grid, NONE, Tone, cluster, count, fold, joined, stack};

const SERVERS_IN_A_LINE: usize = 3;

/// The money on one server, or the reason why it is not known.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Holding {
    pub server: NodeId,
    pub state: ServerState,
    pub money: Result<Money, CommandError>,
}

/// The money of one shard on the servers of its cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardMoney {
    pub shard: ShardId,
    /// Whether the cluster has a leader. Without one, even the most advanced server may be missing
    /// decided slots.
    pub has_leader: bool,
    pub servers: Vec<Holding>,
}

/// One count of the money on all shards.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Total {
    /// The money with which the bank began. Nothing may change it (B2).
    pub expected: u128,
    pub shards: Vec<ShardMoney>,
    /// Whether this count [confirms](Total::confirms) the previous one, so that its figures all
    /// held at the same time.
    pub is_simultaneous: bool,
}

impl ShardMoney {
    fn answers(&self) -> impl Iterator<Item = &Money> {
        self.servers.iter().filter_map(|holding| holding.money.as_ref().ok())
    }

    /// The answer of the server that has applied the most slots.
    fn newest(&self) -> Option<&Money> {
        self.answers().max_by_key(|money| money.applied)
    }

    /// Whether two servers have different money after the same slot (P4).
    fn has_diverged(&self) -> bool {
        let differ = |one: &Money, other: &Money| one.applied == other.applied && one.total != other.total;
        self.answers().any(|one| self.answers().any(|other| differ(one, other)))
    }

    fn cell(&self, holding: &Holding) -> String {
        match &holding.money {
            Ok(money) if self.is_stale(holding) => format!("{}: {}*", holding.server, money.total),
            Ok(money) => format!("{}: {}", holding.server, money.total),
            Err(_) => format!("{}: {NONE}", holding.server),
        }
    }

    /// Whether a server's total may be out of date: the server is disconnected, or it lags and its
    /// total differs from the newest one.
    fn is_stale(&self, holding: &Holding) -> bool {
        let (Ok(money), Some(newest)) = (&holding.money, self.newest()) else { return false };
        holding.state.is_stale() || (money.applied < newest.applied && money.total != newest.total)
    }
}

impl Total {
    /// Returns, for each shard that has answered, the answer of its most advanced server.
    fn newest(&self) -> impl Iterator<Item = &Money> {
        self.shards.iter().filter_map(ShardMoney::newest)
    }

    /// Returns the transactions in doubt, which the next count has to ask about, but at most
    /// `MAX_LISTED`.
    pub fn in_doubt(&self) -> Vec<TxnId> {
        let ids: BTreeSet<TxnId> =
            self.newest().flat_map(|money| &money.in_doubt).map(|(id, _)| *id).collect();
        ids.into_iter().take(MAX_LISTED).collect()
    }

    /// Whether no shard has applied a slot since the previous count `before`, and this count has
    /// asked about all transactions in doubt. If so, all shards were in the reported state at once,
    /// between the two counts.
    pub fn confirms(&self, before: &Total) -> bool {
        let slots =
            |total: &Total| total.shards.iter().map(|s| Some(s.newest()?.applied)).collect::<Vec<_>>();
        slots(self) == slots(before) && self.in_doubt().len() < MAX_LISTED
    }

    /// Whether the sum is wrong, and neither running transfers nor absent servers explain it.
    pub fn is_alarming(&self) -> bool {
        self.is_simultaneous
            && self.shards.iter().all(|shard| shard.has_leader)
            && self.sum() != self.expected
    }

    /// Returns the changes that shards still have to apply for transactions that another shard has
    /// committed.
    fn unapplied_changes(&self) -> Vec<(TxnId, i128)> {
        let committed: BTreeSet<&TxnId> = self.newest().flat_map(|money| &money.committed).collect();
        let in_doubt = self.newest().flat_map(|money| &money.in_doubt);
        // A transaction of named accounts changes no total.
        in_doubt.filter(|(id, change)| *change != 0 && committed.contains(id)).copied().collect()
    }

    fn sum(&self) -> u128 {
        let applied: u128 = self.newest().map(|money| money.total).sum();
        applied.saturating_add_signed(self.unapplied_changes().iter().map(|(_, change)| change).sum())
    }

    /// Lists the names of the clusters that meet `condition`, or returns `None` if none does.
    fn clusters(&self, condition: impl Fn(&ShardMoney) -> bool) -> Option<String> {
        let names = joined(self.shards.iter().filter(|s| condition(s)).map(|s| cluster(s.shard)));
        (!names.is_empty()).then_some(names)
    }

    /// Describes the sum, and whether it is right. Money is reported as lost only if nothing else
    /// explains the difference.
    pub fn verdict(&self) -> String {
        let sum = self.sum();
        let expected = self.expected;
        let began = format!("The bank began with {expected} units.");
        let unsure = |why: String| (Tone::Unsure, format!("The total is not known now: {why}. {began}"));
        let (tone, text) = if let Some(diverged) = self.clusters(ShardMoney::has_diverged) {
            (Tone::Bad, format!("Servers of {diverged} have different money after the same slot."))
        } else if let Some(silent) = self.clusters(|shard| shard.newest().is_none()) {
            unsure(format!("no server of {silent} reports its money"))
        } else if !self.is_simultaneous {
            unsure("the clusters cannot be added up while transfers flow without a pause".into())
        } else if self.is_alarming() {
            (Tone::Bad, format!("Total: {sum} units, but the bank began with {expected}."))
        } else if sum != expected
            && let Some(stale) = self.clusters(|shard| !shard.has_leader)
        {
            unsure(format!("without a leader, the servers of {stale} may lack the last transfers"))
        } else {
            (Tone::Good, format!("Total: {sum} units, as when the bank began. No money was made or lost."))
        };
        fold(&tone.paint(text))
    }

    /// Formats the verdict, a row for each cluster, and notes.
    pub fn text(&self) -> String {
        let header = ["cluster", "money on each server", "reserved", "in doubt"];
        let mut table = Grid::new(header).right([2, 3]).wrapping();
        for shard in &self.shards {
            let cells: Vec<String> = shard.servers.iter().map(|holding| shard.cell(holding)).collect();
            let newest = |figure: fn(&Money) -> u128| {
                shard.newest().map_or(NONE.into(), |money| figure(money).to_string())
            };
            let lines = stack(cells.chunks(SERVERS_IN_A_LINE).map(|line| line.join("  ")));
            let in_doubt = newest(|money| money.in_doubt.len() as u128 + u128::from(money.unlisted));
            table.add([cluster(shard.shard), lines, newest(|money| money.reserved), in_doubt]);
        }
        stack([self.verdict(), table.to_string(), fold(&self.notes().join("\n"))])
    }

    fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        let on_the_way = self.unapplied_changes();
        if self.is_simultaneous && !on_the_way.is_empty() {
            let change: i128 = on_the_way.iter().map(|(_, change)| change).sum();
            let ids: BTreeSet<TxnId> = on_the_way.into_iter().map(|(id, _)| id).collect();
            notes.push(format!(
                "The total includes {change:+} for {} that one shard has committed and another has in doubt.",
                count(ids.len() as u64, "transaction")
            ));
        }
        if self.shards.iter().any(|shard| shard.servers.iter().any(|holding| shard.is_stale(holding))) {
            notes.push("* failed or behind: what the server last had".into());
        }
        let holdings = self.shards.iter().flat_map(|shard| &shard.servers);
        let (crashed, not_crashed): (Vec<_>, Vec<_>) =
            holdings.partition(|holding| holding.state == ServerState::Crashed);
        if !crashed.is_empty() {
            notes.push(format!("{NONE} crashed"));
        }
        let mut reasons: VecMap<&str, Vec<NodeId>> = VecMap::new();
        for Holding { server, money, .. } in not_crashed {
            let Err(CommandError { message: why, .. }) = money else { continue };
            reasons.entry(why.strip_prefix(&format!("{server}: ")).unwrap_or(why)).or_default().push(*server);
        }
        notes.extend(reasons.into_iter().map(|(why, servers)| format!("{}: {why}", list(&servers))));
        notes
    }
}
