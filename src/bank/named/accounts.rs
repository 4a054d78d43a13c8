//! The named accounts of a shard, in the order of their opening, and an index by name.
//!
//! The rows are stored in chunks that a snapshot shares with the live state until they change. The
//! index is derived from the rows, so no snapshot shares it, and opening an account copies at most
//! one chunk.

use serde::{Deserialize, Serialize};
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

/// The number of rows in a chunk. A snapshot increments one reference count for each chunk, and the
/// first change afterwards copies 10 KiB.
const CHUNK: usize = 128;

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
        &mut Arc::make_mut(&mut self.rows.chunks[position as usize / CHUNK])[position as usize % CHUNK]
    }

    /// Adds an account whose name is not taken, and returns its position.
    pub(super) fn push(&mut self, row: AccountRow) -> u32 {
        let position = self.rows.len;
        let rows = &mut self.rows;
        self.index.insert(seeded_hash(row.name.as_bytes()), position);
        self.worlds += u32::from(row.name.is_world());
        rows.digest_sum.add(row.contribution(position));
        rows.name_bytes += row.name.as_bytes().len() as u64;
        rows.len += 1;
        match rows.chunks.last_mut().filter(|last| last.len() < CHUNK) {
            Some(last) => Arc::make_mut(last).push(row),
            None => rows.chunks.push(Arc::new(vec![row])),
        }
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

/// All rows of a shard. Only the last chunk may be shorter than [`CHUNK`].
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub struct AccountRows {
    chunks: Vec<Arc<Vec<AccountRow>>>,
    len: u32,
    name_bytes: u64,
    digest_sum: DigestSum,
    /// The number of rows that an image has removed from the front of its clone. The other chunks
    /// are then in reverse order.
    taken: u32,
}

impl AccountRows {
    #[inline(always)]
    pub(crate) fn get(&self, position: u32) -> &AccountRow {
        &self.chunks[position as usize / CHUNK][position as usize % CHUNK]
    }

    /// Returns the rows from `position` on.
    pub fn iter_from(&self, position: u32) -> impl Iterator<Item = &AccountRow> {
        let chunks = self.chunks.iter().skip(position as usize / CHUNK);
        chunks.flat_map(|chunk| chunk.iter()).skip(position as usize % CHUNK)
    }
}

impl StateTable for AccountRows {
    type Part = (u32, Vec<AccountRow>);

    fn contribution(&self) -> u64 {
        self.digest_sum.sum()
    }

    fn image_bytes(&self, _: usize) -> u64 {
        let Some(first) = self.chunks.first().map(|chunk| &chunk[0]) else { return 0 };
        let part = |rows: Vec<AccountRow>| part_bytes(&(0_u32, rows));
        let row = part(vec![first.clone()]) - part(Vec::new()) - first.name.as_bytes().len() as u64;
        self.chunks.len() as u64 * part(Vec::new()) + u64::from(self.len) * row + self.name_bytes
    }

    fn pop_parts(&mut self, _: usize, write: &mut dyn FnMut(Self::Part)) -> Option<()> {
        let first = self.taken;
        if first == 0 {
            // The first chunk comes off first.
            self.chunks.reverse();
        }
        let rows = self.chunks.pop()?;
        self.taken += rows.len() as u32;
        write((first, Arc::unwrap_or_clone(rows)));
        Some(())
    }

    fn free_some(&mut self) -> Option<()> {
        self.chunks.pop().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_the_hash_of_another_one_is_not_that_account() {
        let mut accounts = AccountTable::default();
        accounts.push(AccountRow::new("y/EUR".parse().expect("a name"), Limit::ZERO, 1));
        let hash = seeded_hash(b"y/EUR");
        assert_eq!([&b"y/EUR"[..], b"x/JPY"].map(|name| accounts.find_hashed(name, hash)), [Some(0), None]);
    }
}
