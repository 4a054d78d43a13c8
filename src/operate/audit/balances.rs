//! Recomputes the balances of one shard from the transfers in its journal alone.

use foldhash::HashMap;
use smallvec::SmallVec;

use crate::bank::named::JournalEvent;
use crate::base::config::{BucketMap, Cut};
use crate::base::types::ShardId;
use crate::ledger::{Account, EntryKind, Stamp, bucket_of, is_world};

/// Returns the shard that holds the account `name` at `stamp` (G9). `other` is the other account of
/// the transfer, which determines the shard if `name` is `world`.
pub(super) fn home(map: &BucketMap, stamp: Stamp, name: &[u8], other: &[u8]) -> ShardId {
    map.home_at(stamp.nanos(), || bucket_of(if is_world(name) { other } else { name }))
}

fn text(name: &[u8]) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(name)
}

/// Returns the accounts of `shard` whose money the event moves, sorted by name, each with its net
/// change. The caller takes a change out when it finds its line.
fn net_changes<'a>(
    shard: ShardId,
    map: &BucketMap,
    event: &JournalEvent<'a>,
) -> SmallVec<(&'a [u8], Option<i128>), 2> {
    let mut changes = SmallVec::new();
    for transfer in event.entry.filter(|entry| entry.kind.pays()).iter().flat_map(|entry| entry.transfers()) {
        for (name, other, sign) in [(transfer.from, transfer.to, -1), (transfer.to, transfer.from, 1)] {
            if home(map, event.stamp, name, other) == shard {
                changes.push((name, Some(sign * i128::from(transfer.amount))));
            }
        }
    }

    changes.sort_unstable_by_key(|(name, _)| *name);
    changes.dedup_by(|next, sum| {
        let is_same = next.0 == sum.0;
        if is_same {
            sum.1 = sum.1.zip(next.1).map(|(sum, next)| sum + next);
        }
        is_same
    });
    changes
}

/// The recomputed balances of a shard's accounts, including its part of each `world` account.
#[derive(Default)]
pub(super) struct RecomputedBalances {
    /// The index in `balances` of each account, by name.
    indices: HashMap<Box<[u8]>, u32>,
    /// The names are repeated here, so that a statement line needs no search.
    balances: Vec<(SmallVec<u8, 24>, i128)>,
    opened: u64,
}

impl RecomputedBalances {
    /// The number of accounts that were opened, and have not moved to another shard.
    pub(super) fn opened(&self) -> u64 {
        self.opened
    }

    /// Adds the account unless it exists. Returns whether it is new.
    fn open(&mut self, name: &[u8]) -> bool {
        let is_new = !self.indices.contains_key(name);
        if is_new {
            self.indices.insert(name.into(), self.balances.len() as u32);
            self.balances.push((name.into(), 0));
        }
        is_new
    }

    /// Applies a cut, after which these are the balances of `side`, which is the parent or the
    /// child. The child's `world` accounts start from zero. Accounts that now belong to the other
    /// shard keep their last balances, but no longer count as opened (G5, G8).
    pub(super) fn apply_cut(&mut self, cut: Cut, side: ShardId, map: &BucketMap) {
        let kept = map.buckets_at(cut.nanos.saturating_add(1), side);
        self.opened = 0;
        for (name, position) in &self.indices {
            if !is_world(name) {
                self.opened += u64::from(kept.contains(bucket_of(name)));
            } else if side == cut.child {
                self.balances[*position as usize].1 = 0;
            }
        }
    }

    /// Applies an event, which may open an account or make transfers, and compares the result with
    /// the event's statement lines. Returns a description of the first mismatch, if any.
    pub(super) fn apply(
        &mut self,
        shard: ShardId,
        map: &BucketMap,
        event: &JournalEvent<'_>,
    ) -> Option<String> {
        let entry = event.entry?;
        let mut problem = None;
        if event.kind() == EntryKind::Open {
            self.open(Account::from_bytes(entry.account).ok()?.world().as_bytes());
            self.opened += 1;
            if !self.open(entry.account) {
                return Some(format!("{} is opened a second time", text(entry.account)));
            }
        }
        if !entry.kind.pays() && home(map, event.stamp, entry.account, entry.account) != shard {
            problem = Some(format!("{} belongs to another shard", text(entry.account)));
        }
        let mut changes = net_changes(shard, map, event);
        for (name, line) in event.lines_with_accounts() {
            let found = changes.binary_search_by_key(&name, |(name, _)| name);
            let change = found.ok().and_then(|index| changes[index].1.take()).unwrap_or_default();
            let Some(account) =
                self.balances.get_mut(line.position as usize).filter(|account| *account.0 == *name)
            else {
                problem.get_or_insert_with(|| {
                    format!(
                        "{} has a statement line, but was not opened under the account index in that line",
                        text(name)
                    )
                });
                continue;
            };
            // Continue from the line's balance, so that one wrong amount does not make all later
            // lines look wrong.
            let before = std::mem::replace(&mut account.1, line.balance);
            let name = || text(name);
            let balance = before.saturating_add(change);
            if line.change != change {
                let stated = line.change;
                problem.get_or_insert(format!(
                    "the transfers change {} by {change}, but its line says {stated}",
                    name()
                ));
            } else if line.balance != balance {
                let stated = line.balance;
                problem.get_or_insert(format!(
                    "the transfers leave {} with {balance}, but its line says {stated}",
                    name()
                ));
            }
        }
        problem.or_else(|| {
            let (name, _) = changes.iter().find(|(_, change)| change.is_some())?;
            Some(format!("{} has a transfer, but no statement line", text(name)))
        })
    }

    /// Compares the accounts in a server's state, `live`, with the recomputed ones, and describes
    /// each mismatch.
    pub(super) fn compare(&self, live: &[(Account, i128)]) -> Vec<String> {
        let differs = |(name, live): &(Account, i128)| match self.indices.get(name.as_bytes()) {
            None => Some(format!("its state has {name}, which the journal never opens")),
            Some(position) => {
                let computed = self.balances[*position as usize].1;
                (computed != *live).then(|| {
                    format!("its state gives {name} a balance of {live}, but the journal {computed}")
                })
            }
        };
        let lacking = self.balances.len().saturating_sub(live.len());
        let lacks =
            (lacking > 0).then(|| format!("its state lacks {lacking} of the accounts in the journal"));
        live.iter().filter_map(differs).chain(lacks).collect()
    }
}
