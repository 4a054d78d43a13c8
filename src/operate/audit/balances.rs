//! Recomputes the balances of one shard from the transfers in its journal alone.

use std::collections::{BTreeMap, HashMap};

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

/// The recomputed balances of a shard's accounts, including its part of each `world` account.
#[derive(Default)]
pub(super) struct RecomputedBalances {
    /// The index in `balances` of each account, by name.
    indices: HashMap<Box<[u8]>, u32>,
    balances: Vec<i128>,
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
            self.balances.push(0);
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
                self.balances[*position as usize] = 0;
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
        let mut changes: BTreeMap<&[u8], i128> = BTreeMap::new();
        for transfer in entry.transfers().filter(|_| entry.kind.pays()) {
            for (name, other, sign) in [(transfer.from, transfer.to, -1), (transfer.to, transfer.from, 1)] {
                if home(map, event.stamp, name, other) == shard {
                    *changes.entry(name).or_default() += sign * i128::from(transfer.amount);
                }
            }
        }
        for (name, line) in event.lines_with_accounts() {
            let change = changes.remove(name).unwrap_or_default();
            let Some(&position) = self.indices.get(name).filter(|position| **position == line.position)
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
            let before = std::mem::replace(&mut self.balances[position as usize], line.balance);
            let name = text(name);
            let balance = before.saturating_add(change);
            if line.change != change {
                let stated = line.change;
                problem.get_or_insert(format!(
                    "the transfers change {name} by {change}, but its line says {stated}"
                ));
            } else if line.balance != balance {
                let stated = line.balance;
                problem.get_or_insert(format!(
                    "the transfers leave {name} with {balance}, but its line says {stated}"
                ));
            }
        }
        problem.or_else(|| {
            changes.keys().next().map(|name| format!("{} has a transfer, but no statement line", text(name)))
        })
    }

    /// Compares the accounts in a server's state, `live`, with the recomputed ones, and describes
    /// each mismatch.
    pub(super) fn compare(&self, live: &[(Account, i128)]) -> Vec<String> {
        let differs = |(name, live): &(Account, i128)| match self.indices.get(name.as_bytes()) {
            None => Some(format!("its state has {name}, which the journal never opens")),
            Some(position) => {
                let computed = self.balances[*position as usize];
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
