//! The statement of a numbered account: its most recent transfers, with the balance after each.
//!
//! The log lists committed transactions, but no balances. A statement therefore starts from the
//! balance after some slot, and undoes one transaction after the other. It reads the log backwards,
//! one segment at a time. Each segment is read together with the records in later segments that
//! concern its last slots.
//!
//! The *money* of an account includes the amounts that are reserved on it. Only committed
//! transactions change that sum.

use std::collections::{BTreeMap, BTreeSet};

use crate::bank::Committed;
use crate::bank::command::{self, Command};
use crate::bank::numbered::commit_list;
use crate::base::types::{AccountId, Slot, TxnId, Value};
use crate::base::vec_map::VecMap;
use crate::calls::statement::{End, Movement, Statement};
use crate::shard::CommitBatch;
use crate::wal::{AuditEntry, Disk, LogReader, StorageError};

/// The number of segments in a row that may add no slots before a statement ends. The list of
/// committed transactions is written soon after the values that it refers to.
const MAX_SEGMENTS_READ_TOGETHER: u32 = 20;
/// The maximum number of segments for which a reader keeps a [`SegmentFilter`].
const MAX_FILTERS: usize = 512;
/// The maximum size of a [`SegmentFilter`], in bits.
const MAX_FILTER_BITS: usize = 1 << 19;

/// A request for a statement, and the state from which the statement is computed backwards.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct StatementQuery {
    pub account: AccountId,
    /// The maximum number of transfers to list.
    pub count: usize,
    /// The money of the account after `slot`.
    pub money: u64,
    pub slot: Slot,
    /// The committed transactions that are not listed in the log yet.
    pub unwritten: Vec<CommitBatch>,
}

/// Reads statements, and caches which segments concern which accounts.
#[derive(Default)]
pub(crate) struct StatementReader {
    filters: VecMap<u32, SegmentFilter>,
}

impl StatementReader {
    /// Reads a statement. `may_continue` is called between segments; once it returns `false`, the
    /// statement ends with [`End::TimeUp`].
    ///
    /// # Errors
    ///
    /// Fails if the log cannot be read, or contradicts the balance.
    pub(crate) fn read<D: Disk>(
        &mut self,
        log: &LogReader<D>,
        query: &StatementQuery,
        may_continue: impl Fn() -> bool,
    ) -> Result<Statement, StorageError> {
        let (oldest, mut segment) = log.segments();
        let mut builder = StatementBuilder::new(query);
        let mut last = query.slot;
        let mut segments_without_progress = 0;
        let mut end = End::LogEnds;
        while last > Slot::ZERO && !builder.is_complete() {
            let is_full = builder.is_full();
            if let Some(filter) = self.filters.get(&segment)
                && filter.to == last
                && !is_full
                && !filter.may_have(query.account)
            {
                last = Slot(filter.from.0 - 1);
                segments_without_progress = 0;
            } else {
                let before = last;
                let mut accounts = BTreeSet::new();
                let has_earlier_slots = match builder.add(log, segment, &mut last, &mut accounts) {
                    // The transfers are complete, and only their idempotency keys were missing.
                    Err(_) if is_full => break,
                    result => result?,
                };
                segments_without_progress = if last < before { 0 } else { segments_without_progress + 1 };
                if !has_earlier_slots || segments_without_progress > MAX_SEGMENTS_READ_TOGETHER {
                    break;
                }
                if last < before && !builder.is_full() {
                    self.remember(segment, SegmentFilter::new(last.next(), before, &accounts));
                }
            }
            // A transaction rarely begins more than a segment before it ends.
            if segment == oldest || is_full {
                break;
            }
            if !may_continue() {
                end = End::TimeUp;
                break;
            }
            segment -= 1;
        }
        if last == Slot::ZERO || builder.is_full() {
            end = End::Complete;
        }
        Ok(Statement { movements: builder.finish(), end })
    }

    fn remember(&mut self, segment: u32, filter: SegmentFilter) {
        self.filters.insert(segment, filter);
        while self.filters.len() > MAX_FILTERS {
            self.filters.pop_first();
        }
    }
}

/// A statement under construction.
struct StatementBuilder<'a> {
    query: &'a StatementQuery,
    /// The money of the account before the oldest transaction that has been undone.
    money: i128,
    movements: Vec<Movement>,
    /// The listed transactions whose first log entry, which would have their idempotency key, has
    /// not been found yet.
    missing_keys: BTreeSet<TxnId>,
    /// The idempotency keys that have been found.
    keys: BTreeMap<TxnId, Vec<u8>>,
}

impl StatementBuilder<'_> {
    fn new(query: &StatementQuery) -> StatementBuilder<'_> {
        let movements = Vec::new();
        let missing_keys = BTreeSet::new();
        let keys = BTreeMap::new();
        StatementBuilder { query, money: query.money.into(), movements, missing_keys, keys }
    }

    fn is_full(&self) -> bool {
        self.movements.len() >= self.query.count
    }

    /// Whether the statement is full, and no idempotency key is missing.
    fn is_complete(&self) -> bool {
        self.is_full() && self.missing_keys.is_empty()
    }

    /// Adds the transactions up to the slot `last` whose values begin in `segment`, and sets `last`
    /// to the slot before them. Adds all accounts that they concern to `accounts`. Returns `false`
    /// if nothing is known about earlier slots.
    fn add<D: Disk>(
        &mut self,
        log: &LogReader<D>,
        segment: u32,
        last: &mut Slot,
        accounts: &mut BTreeSet<AccountId>,
    ) -> Result<bool, StorageError> {
        let Some(mut entries) = self.entries(log, segment, *last)? else { return Ok(true) };
        while let Some(entry) = entries.pop() {
            let AuditEntry::History { from, values, bytes } = entry else {
                // The slots before the first complete batch belong to an earlier segment.
                return Ok(entries.iter().all(|entry| matches!(entry, AuditEntry::Gap { .. })));
            };
            if from > *last {
                continue;
            }
            if from.0 + (values.len() as u64) <= last.0 {
                return Ok(false);
            }
            let committed =
                commit_list::decode(from, &values, &bytes).map_err(|e| damaged(from, e.to_string()))?;
            let committed: Vec<Committed> = committed.into_iter().filter(|c| c.slot <= *last).collect();
            accounts.extend(committed.iter().flat_map(|c| [c.transfer.from, c.transfer.to]));
            self.undo(&committed).map_err(|what| damaged(from, what))?;
            self.find_keys(&values, accounts);
            *last = Slot(from.0 - 1);
            if self.is_complete() {
                break;
            }
        }
        Ok(true)
    }

    /// Returns the entries that the log lists from `segment` up to the slot `last`. Returns `None`
    /// if the values of the last transactions begin in an earlier segment.
    fn entries<D: Disk>(
        &self,
        log: &LogReader<D>,
        segment: u32,
        last: Slot,
    ) -> Result<Option<Vec<AuditEntry>>, StorageError> {
        let (mut entries, mut log_cursor) = log.read_from(segment, last)?;
        for batch in &self.query.unwritten {
            let covered = log_cursor.covered();
            if batch.from <= covered || covered >= last {
                continue;
            }
            if covered.next() < batch.from {
                entries.push(AuditEntry::Gap { from: covered.next(), to: Slot(batch.from.0 - 1) });
            }
            let Some(values) = log_cursor.take_values(batch.from, batch.to) else { return Ok(None) };
            entries.push(AuditEntry::History { from: batch.from, values, bytes: batch.bytes.clone() });
        }
        Ok(Some(entries))
    }

    /// Undoes the account's transactions in `committed`, newest first, and adds their transfers to
    /// the statement.
    fn undo(&mut self, committed: &[Committed]) -> Result<(), String> {
        let account = self.query.account;
        let transactions = committed.chunk_by(|one, next| (one.slot, one.id) == (next.slot, next.id));
        for transaction in transactions.rev() {
            let transfers = transaction.iter().map(|committed| committed.transfer);
            let transfers = transfers.filter(|transfer| [transfer.from, transfer.to].contains(&account));
            let balance = u64::try_from(self.money).map_err(|_| "it does not lead to the balance")?;
            for transfer in transfers {
                let pays = transfer.from == account;
                let (amount, other) =
                    if pays { (-transfer.amount, transfer.to) } else { (transfer.amount, transfer.from) };
                self.money -= i128::from(amount);
                if !self.is_full() {
                    let id = transaction[0].id;
                    self.movements.push(Movement { amount, other, balance, id, key: None });
                    self.missing_keys.insert(id);
                }
            }
        }
        Ok(())
    }

    /// Looks for the idempotency keys of transactions in the values that began these transactions.
    /// The accounts of transactions with a key are added to `accounts`, because their transfers may
    /// be listed in a later segment.
    fn find_keys(&mut self, values: &[Value], accounts: &mut BTreeSet<AccountId>) {
        for block in values.iter().flat_map(|value| command::blocks(&value.0)).flatten() {
            match block {
                Command::Transaction { id, transaction, .. } => {
                    if transaction.key.is_some() {
                        accounts.extend(transaction.transfers().flat_map(|t| [t.from, t.to]));
                    }
                    if self.missing_keys.remove(&id)
                        && let Some(key) = transaction.key
                    {
                        self.keys.insert(id, key.text.to_vec());
                    }
                }
                Command::Transfers { range, .. } | Command::Prepare { range, .. } => {
                    let id = |seq| TxnId { session: range.session, seq };
                    let ids = id(range.first)..id(range.first + u64::from(range.count));
                    while let Some(id) = self.missing_keys.range(ids.clone()).next().copied() {
                        self.missing_keys.remove(&id);
                    }
                }
                _ => {}
            }
        }
    }

    fn finish(mut self) -> Vec<Movement> {
        for movement in &mut self.movements {
            movement.key = self.keys.get(&movement.id).cloned();
        }
        self.movements
    }
}

fn damaged(from: Slot, what: String) -> StorageError {
    let file = format!("the history of slot {from} and later ones");
    StorageError::Damaged { file, offset: None, what }
}

/// A Bloom filter of the accounts that the slots `from..=to` concern.
struct SegmentFilter {
    from: Slot,
    to: Slot,
    bits: Vec<u64>,
}

impl SegmentFilter {
    fn new(from: Slot, to: Slot, accounts: &BTreeSet<AccountId>) -> SegmentFilter {
        let bits = (accounts.len() * 8).next_power_of_two().clamp(64, MAX_FILTER_BITS);
        let mut filter = SegmentFilter { from, to, bits: vec![0; bits / 64] };
        for account in accounts {
            for index in filter.bit_indexes(*account) {
                filter.bits[index / 64] |= 1 << (index % 64);
            }
        }
        filter
    }

    fn bit_indexes(&self, account: AccountId) -> [usize; 2] {
        let hash = account.0.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        [hash >> 40, (hash ^ (hash >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 40]
            .map(|number| number as usize % (self.bits.len() * 64))
    }

    fn may_have(&self, account: AccountId) -> bool {
        self.bit_indexes(account).into_iter().all(|index| self.bits[index / 64] & (1 << (index % 64)) != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_forgets_no_account() {
        let accounts: BTreeSet<AccountId> = (1..=30_000).map(|n| AccountId(n * 7)).collect();
        let filter = SegmentFilter::new(Slot(1), Slot(2), &accounts);
        assert!(accounts.iter().all(|account| filter.may_have(*account)));
        let others = (1..=30_000).map(|n| AccountId(n * 7 + 1)).filter(|account| filter.may_have(*account));
        let wrong = others.count();
        assert!(wrong < 3_000, "{wrong} of 30000 others");
        assert!(!SegmentFilter::new(Slot(1), Slot(2), &BTreeSet::new()).may_have(AccountId(1)));
    }
}
