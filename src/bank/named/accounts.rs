//! The named accounts of a shard, in the order of their opening, and an index by name.
//!
//! The rows are stored in chunks, and the chunks in groups. Snapshots and queries share both with
//! the live state until they change. The index is derived from the rows, so no snapshot shares it,
//! and opening an account copies at most one chunk and one group.

use serde::{Deserialize, Serialize};
use std::hash::{Hash, Hasher};
// Unlike the standard one, this `Arc` needs no atomic write to change a chunk that is not shared.
use triomphe::Arc;

use super::by_name::ByName;
use crate::bank::tables::digest::{
    DigestSum, NAMED_ACCOUNT, NAMED_BALANCE, bytes_contribution, contribution_of, halves, stem,
};
use crate::bank::tables::{ImpossibleState, StateTable, part_bytes};
use crate::base::hash::seeded_hash;
use crate::base::prefetch::prefetch_all;
use crate::ledger::{Account, Limit, State};

/// The number of rows in a chunk. The first change after a clone copies 10 KiB.
const CHUNK: usize = 128;
/// The number of chunks in a group. A clone increments one reference count for each group.
const GROUP: usize = 128;

type Chunk = Arc<Vec<AccountRow>>;

/// An account, or a shard's part of `world`.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct AccountRow {
    pub name: Account,
    /// The balance includes reserved money. Transactions in doubt have not changed it.
    pub balance: i128,
    pub limit: Limit,
    pub(super) opening: OpeningLimit,
    /// The time of the account's opening stamp, in nanoseconds since 1970. It is 0 for `world`.
    pub opened: u64,
    pub state: State,
}

/// The encoded limit with which an account was opened. A retry of the `OPEN` is recognised by it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(super) struct OpeningLimit(u64);

impl OpeningLimit {
    /// The original `OPEN` was lost and a recovery has opened the account again, so the next `OPEN`
    /// sets its limit (R2). No real limit has this code or that of [`OpeningLimit::OVERRULED`].
    pub(super) const LOST: OpeningLimit = OpeningLimit(u64::MAX - 1);
    /// The original `OPEN` was lost, and a `LIMIT` has set the limit since.
    pub(super) const OVERRULED: OpeningLimit = OpeningLimit(u64::MAX - 2);

    pub(super) fn with(limit: Limit) -> OpeningLimit {
        OpeningLimit(limit.code())
    }

    /// Whether an `OPEN` with `limit` is answered as a retry of the account's opening.
    pub(super) fn is_retried_by(self, limit: Limit) -> bool {
        self == OpeningLimit::with(limit) || self == OpeningLimit::OVERRULED
    }
}

impl AccountRow {
    pub(super) fn set_limit(&mut self, limit: Limit) {
        self.limit = limit;
        if self.opening == OpeningLimit::LOST {
            self.opening = OpeningLimit::OVERRULED;
        }
    }

    pub(super) fn new(name: Account, limit: Limit, opened: u64) -> AccountRow {
        AccountRow { name, balance: 0, limit, opening: OpeningLimit::with(limit), opened, state: State::Open }
    }

    fn contribution(&self, position: u32) -> u64 {
        let fields = [self.limit.code(), self.opening.0, self.opened, self.state as u64];
        let name_hash = bytes_contribution(stem(NAMED_ACCOUNT, position.into()), self.name.as_bytes());
        fields
            .into_iter()
            .fold(name_hash, contribution_of)
            .wrapping_add(balance_contribution(position, self.balance))
    }
}

#[inline]
fn balance_contribution(position: u32, balance: i128) -> u64 {
    halves(balance as u128).into_iter().fold(stem(NAMED_BALANCE, position.into()), contribution_of)
}

/// Returns the contribution to the digest of consecutive rows that begin at the position `first`.
pub(crate) fn rows_contribution(first: u32, rows: &[AccountRow]) -> u64 {
    let mut sum = DigestSum::default();
    for (n, row) in rows.iter().enumerate() {
        sum.add(row.contribution(first.wrapping_add(n as u32)));
    }
    sum.sum()
}

#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct AccountTable {
    rows: AccountRows,
    index: ByName,
    /// The number of rows that are parts of `world`.
    worlds: u32,
}

impl AccountTable {
    pub(super) fn len(&self) -> u32 {
        self.rows.len
    }

    /// The number of rows that are not parts of `world`.
    pub(super) fn opened(&self) -> u64 {
        u64::from(self.len() - self.worlds)
    }

    pub(super) fn rows(&self) -> &AccountRows {
        &self.rows
    }

    pub(super) fn find(&self, name: &[u8]) -> Option<u32> {
        self.find_hashed(name, seeded_hash(name))
    }

    fn find_hashed(&self, name: &[u8], hash: u64) -> Option<u32> {
        self.index.find(hash, |position| self.is_at(name, position))
    }

    /// Whether the row at `position` has `name`. This compares the whole name: otherwise, two names
    /// with the same hash would share their money, even across currencies (L2).
    #[inline]
    pub(super) fn is_at(&self, name: &[u8], position: u32) -> bool {
        self.get(position).name.as_bytes() == name
    }

    pub(super) fn index(&self) -> &ByName {
        &self.index
    }

    /// Returns the position of the first row whose name may have this hash, and prefetches the row.
    /// It may belong to another name.
    #[inline(always)]
    pub(super) fn guess(&self, hash: u64) -> Option<u32> {
        let position = self.index.find(hash, |_| true)?;
        prefetch_all(self.get(position));
        Some(position)
    }

    #[inline(always)]
    pub(super) fn get(&self, position: u32) -> &AccountRow {
        self.rows.get(position)
    }

    #[inline(always)]
    fn get_mut(&mut self, position: u32) -> &mut AccountRow {
        let [group, chunk, row] = indexes_of(position);
        let group = Arc::make_mut(&mut self.rows.groups[group]);
        &mut Arc::make_mut(&mut group[chunk])[row]
    }

    /// Adds an account whose name is not taken, and returns its position.
    pub(super) fn push(&mut self, row: AccountRow) -> u32 {
        let position = self.rows.len;
        self.index.insert(seeded_hash(row.name.as_bytes()), position);
        self.worlds += u32::from(row.name.is_world());
        self.rows.push(row);
        position
    }

    #[inline(always)]
    pub(super) fn add_to_balance(&mut self, position: u32, change: i128) {
        let row = self.get_mut(position);
        row.balance += change;
        let balance = row.balance;
        assert!(i64::try_from(balance).is_ok() || row.name.is_world(), "L1: a balance fits into 64 bits");
        self.rows.digest_sum.remove(balance_contribution(position, balance - change));
        self.rows.digest_sum.add(balance_contribution(position, balance));
    }

    /// Changes the limit or the state of an account.
    pub(super) fn edit(&mut self, position: u32, change: impl FnOnce(&mut AccountRow)) {
        self.rows.digest_sum.remove(self.get(position).contribution(position));
        change(self.get_mut(position));
        self.rows.digest_sum.add(self.get(position).contribution(position));
    }

    /// Adds rows from an image, which begin at the position `first`.
    pub(super) fn restore(&mut self, first: u32, rows: &[AccountRow]) -> Result<(), ImpossibleState> {
        if first != self.len() {
            return Err(ImpossibleState("its named accounts are out of order"));
        }
        for row in rows {
            if self.find(row.name.as_bytes()).is_some() {
                return Err(ImpossibleState("a named account comes twice"));
            }
            self.push(row.clone());
        }
        Ok(())
    }
}

/// Returns the indexes of a row's group, of its chunk in that group, and of the row in that chunk.
#[inline(always)]
fn indexes_of(position: u32) -> [usize; 3] {
    let position = position as usize;
    [position / (GROUP * CHUNK), position / CHUNK % GROUP, position % CHUNK]
}

/// Identifies a table of rows and its clones. It is no part of the state, so all lineages are
/// equal.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Lineage(Arc<()>);

impl Lineage {
    pub(crate) fn is_shared_with(&self, other: &Lineage) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Hash for Lineage {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// All rows of a shard. Only the last chunk and the last group may be short.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub struct AccountRows {
    groups: Vec<Arc<Vec<Chunk>>>,
    len: u32,
    name_bytes: u64,
    digest_sum: DigestSum,
    /// The number of rows that an image has removed from the front of its clone.
    taken: u32,
    lineage: Lineage,
}

impl AccountRows {
    pub(crate) fn len(&self) -> u32 {
        self.len
    }

    pub(crate) fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    #[inline(always)]
    pub(crate) fn get(&self, position: u32) -> &AccountRow {
        let [group, chunk, row] = indexes_of(position);
        &self.groups[group][chunk][row]
    }

    /// Returns the rows from `position` on.
    pub fn iter_from(&self, position: u32) -> impl Iterator<Item = &AccountRow> {
        let [group, chunk, row] = indexes_of(position);
        let chunks = self.groups.iter().skip(group).flat_map(|group| group.iter()).skip(chunk);
        chunks.flat_map(|chunk| chunk.iter()).skip(row)
    }

    fn push(&mut self, row: AccountRow) {
        let [group, chunk, _] = indexes_of(self.len);
        self.digest_sum.add(row.contribution(self.len));
        self.name_bytes += row.name.as_bytes().len() as u64;
        self.len += 1;

        self.groups.resize_with(group + 1, Arc::default);
        let group = Arc::make_mut(&mut self.groups[group]);
        group.resize_with(chunk + 1, Arc::default);
        Arc::make_mut(&mut group[chunk]).push(row);
    }
}

#[cfg(test)]
impl AccountRows {
    pub(crate) fn push_named(&mut self, name: &str) {
        self.push(AccountRow::new(name.parse().expect("a name"), Limit::ZERO, 1));
    }
}

impl StateTable for AccountRows {
    type Part = (u32, Vec<AccountRow>);

    fn contribution(&self) -> u64 {
        self.digest_sum.sum()
    }

    fn image_bytes(&self, _: usize) -> u64 {
        let Some(first) = self.iter_from(0).next() else { return 0 };
        let part = |rows: Vec<AccountRow>| part_bytes(&(0_u32, rows));
        let row = part(vec![first.clone()]) - part(Vec::new()) - first.name.as_bytes().len() as u64;
        let chunks = self.groups.iter().map(|group| group.len() as u64).sum::<u64>();
        chunks * part(Vec::new()) + u64::from(self.len) * row + self.name_bytes
    }

    fn pop_parts(&mut self, _: usize, write: &mut dyn FnMut(Self::Part)) -> Option<()> {
        let first = self.taken;
        let group = Arc::make_mut(self.groups.first_mut()?);
        let rows = group.remove(0);
        if group.is_empty() {
            self.groups.remove(0);
        }
        self.taken += rows.len() as u32;
        write((first, Arc::unwrap_or_clone(rows)));
        Some(())
    }

    fn free_some(&mut self) -> Option<()> {
        let group = Arc::make_mut(self.groups.last_mut()?);
        group.pop();
        if group.is_empty() {
            self.groups.pop();
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clone_keeps_its_rows_in_all_groups() {
        let count = (GROUP * CHUNK + CHUNK + 1) as u32;
        let mut table = AccountTable::default();
        for n in 0..count {
            table.push(AccountRow::new(format!("a{n}/EUR").parse().expect("a name"), Limit::ZERO, n.into()));
        }
        let mut clone = table.rows().clone();
        table.add_to_balance(count - 2, 5);

        for first in [0, count - 130, count - 2, count, count + 200] {
            assert!(clone.iter_from(first).map(|row| row.opened as u32).eq(first..count));
        }
        assert_eq!([clone.get(count - 2).balance, table.get(count - 2).balance], [0, 5]);

        let mut restored = AccountTable::default();
        let mut restore =
            |(first, rows): (u32, Vec<_>)| restored.restore(first, &rows).expect("the next rows");
        while clone.pop_parts(0, &mut restore).is_some() {}
        restored.add_to_balance(count - 2, 5);
        assert!(
            restored.rows() == table.rows() && !restored.rows().lineage().is_shared_with(clone.lineage())
        );
    }

    #[test]
    fn a_name_with_the_hash_of_another_one_is_not_that_account() {
        let mut accounts = AccountTable::default();
        accounts.push(AccountRow::new("y/EUR".parse().expect("a name"), Limit::ZERO, 1));
        let hash = seeded_hash(b"y/EUR");
        assert_eq!([&b"y/EUR"[..], b"x/JPY"].map(|name| accounts.find_hashed(name, hash)), [Some(0), None]);
    }
}
