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
use crate::bank::numbered::statement::{End, Movement, Statement};
use crate::base::types::{AccountId, Slot, TxnId, Value};
use crate::shard::Run;
use crate::wal::{Disk, Entry, LogReader, StorageError};

/// The maximum number of segments that are read together. The list of committed transactions is
/// written soon after the values that it refers to.
const TOGETHER: u32 = 20;
/// The maximum number of segments for which a reader keeps a [`SegmentFilter`].
const SUMMARIES: usize = 512;
/// The maximum size of a [`SegmentFilter`], in bits.
const SUMMARY_BITS: usize = 1 << 19;

/// A request for a statement, and the state from which the statement is computed backwards.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Wanted {
    pub account: AccountId,
    /// The maximum number of transfers to list.
    pub count: usize,
    /// The money of the account after `slot`.
    pub money: u64,
    pub slot: Slot,
    /// The committed transactions that are not listed in the log yet.
    pub unwritten: Vec<Run>,
}

/// Reads statements, and caches which segments concern which accounts.
#[derive(Default)]
pub(crate) struct Reader {
    summaries: BTreeMap<u32, Summary>,
}

impl Reader {
    /// Reads a statement. `may_continue` is called between segments; once it returns `false`, the
    /// statement ends with [`End::TimeUp`].
    ///
    /// # Errors
    ///
    /// Fails if the log cannot be read, or contradicts the balance.
    pub(crate) fn read<D: Disk>(
        &mut self,
        log: &LogReader<D>,
        wanted: &Wanted,
        goes_on: impl Fn() -> bool,
    ) -> Result<Statement, StorageError> {
        let (oldest, mut segment) = log.segments();
        let mut lines = Lines::new(wanted);
        let mut last = wanted.slot;
        let mut together = 0;
        let mut end = End::LogEnds;
        while last > Slot::ZERO && !lines.is_complete() {
            let is_full = lines.is_full();
            if let Some(summary) = self.summaries.get(&segment)
                && summary.to == last
                && !is_full
                && !summary.may_have(wanted.account)
            {
                last = Slot(summary.from.0 - 1);
                together = 0;
            } else {
                let before = last;
                let mut accounts = BTreeSet::new();
                let goes_back = match lines.add(log, segment, &mut last, &mut accounts) {
                    // The transfers are complete, and only their idempotency keys were missing.
                    Err(_) if is_full => break,
                    result => result?,
                };
                together = if last < before { 0 } else { together + 1 };
                if !goes_back || together > TOGETHER {
                    break;
                }
                if last < before && !lines.is_full() {
                    self.remember(segment, Summary::new(last.next(), before, &accounts));
                }
            }
            // A transaction rarely begins more than a segment before it ends.
            if segment == oldest || is_full {
                break;
            }
            if !goes_on() {
                end = End::TimeUp;
                break;
            }
            segment -= 1;
        }
        if last == Slot::ZERO || lines.is_full() {
            end = End::Complete;
        }
        Ok(Statement { movements: lines.finish(), end })
    }

    fn remember(&mut self, segment: u32, summary: Summary) {
        self.summaries.insert(segment, summary);
        while self.summaries.len() > SUMMARIES {
            self.summaries.pop_first();
        }
    }
}

/// A statement under construction.
struct Lines<'a> {
    wanted: &'a Wanted,
    /// The money of the account before the oldest transaction that has been undone.
    money: i128,
    movements: Vec<Movement>,
    /// The listed transactions whose first log entry, which would have their idempotency key, has
    /// not been found yet.
    unnamed: BTreeSet<TxnId>,
    /// The idempotency keys that have been found.
    keys: BTreeMap<TxnId, Vec<u8>>,
}

impl Lines<'_> {
    fn new(wanted: &Wanted) -> Lines<'_> {
        let movements = Vec::new();
        let unnamed = BTreeSet::new();
        let keys = BTreeMap::new();
        Lines { wanted, money: wanted.money.into(), movements, unnamed, keys }
    }

    fn is_full(&self) -> bool {
        self.movements.len() >= self.wanted.count
    }

    /// Whether the statement is full, and no idempotency key is missing.
    fn is_complete(&self) -> bool {
        self.is_full() && self.unnamed.is_empty()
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
            let Entry::History { from, values, bytes } = entry else {
                // The slots before the first complete batch belong to an earlier segment.
                return Ok(entries.iter().all(|entry| matches!(entry, Entry::Gap { .. })));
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
    ) -> Result<Option<Vec<Entry>>, StorageError> {
        let (mut entries, mut log_cursor) = log.read_from(segment, last)?;
        for run in &self.wanted.unwritten {
            let covered = log_cursor.covered();
            if run.from <= covered || covered >= last {
                continue;
            }
            if covered.next() < run.from {
                entries.push(Entry::Gap { from: covered.next(), to: Slot(run.from.0 - 1) });
            }
            let Some(values) = log_cursor.take_values(run.from, run.to) else { return Ok(None) };
            entries.push(Entry::History { from: run.from, values, bytes: run.bytes.clone() });
        }
        Ok(Some(entries))
    }

    /// Undoes the account's transactions in `committed`, newest first, and adds their transfers to
    /// the statement.
    fn undo(&mut self, committed: &[Committed]) -> Result<(), String> {
        let account = self.wanted.account;
        let transactions = committed.chunk_by(|one, next| (one.slot, one.id) == (next.slot, next.id));
        for transaction in transactions.rev() {
            let own = transaction.iter().map(|committed| committed.transfer);
            let own = own.filter(|transfer| [transfer.from, transfer.to].contains(&account));
            let balance = u64::try_from(self.money).map_err(|_| "it does not lead to the balance")?;
            for transfer in own {
                let pays = transfer.from == account;
                let (amount, other) =
                    if pays { (-transfer.amount, transfer.to) } else { (transfer.amount, transfer.from) };
                self.money -= i128::from(amount);
                if !self.is_full() {
                    let id = transaction[0].id;
                    self.movements.push(Movement { amount, other, balance, id, key: None });
                    self.unnamed.insert(id);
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
                    if self.unnamed.remove(&id)
                        && let Some(key) = transaction.key
                    {
                        self.keys.insert(id, key.text.to_vec());
                    }
                }
                Command::Transfers { range, .. } | Command::Prepare { range, .. } => {
                    let id = |seq| TxnId { session: range.session, seq };
                    let ids = id(range.first)..id(range.first + u64::from(range.count));
                    while let Some(id) = self.unnamed.range(ids.clone()).next().copied() {
                        self.unnamed.remove(&id);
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
struct Summary {
    from: Slot,
    to: Slot,
    bits: Vec<u64>,
}

impl Summary {
    fn new(from: Slot, to: Slot, accounts: &BTreeSet<AccountId>) -> Summary {
        let bits = (accounts.len() * 8).next_power_of_two().clamp(64, SUMMARY_BITS);
        let mut summary = Summary { from, to, bits: vec![0; bits / 64] };
        for account in accounts {
            for place in summary.places(*account) {
                summary.bits[place / 64] |= 1 << (place % 64);
            }
        }
        summary
    }

    fn places(&self, account: AccountId) -> [usize; 2] {
        let hash = account.0.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        [hash >> 40, (hash ^ (hash >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 40]
            .map(|number| number as usize % (self.bits.len() * 64))
    }

    fn may_have(&self, account: AccountId) -> bool {
        self.places(account).into_iter().all(|place| self.bits[place / 64] & (1 << (place % 64)) != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_forgets_no_account() {
        let accounts: BTreeSet<AccountId> = (1..=30_000).map(|n| AccountId(n * 7)).collect();
        let summary = Summary::new(Slot(1), Slot(2), &accounts);
        assert!(accounts.iter().all(|account| summary.may_have(*account)));
        let others = (1..=30_000).map(|n| AccountId(n * 7 + 1)).filter(|account| summary.may_have(*account));
        let wrong = others.count();
        assert!(wrong < 3_000, "{wrong} of 30000 others");
        assert!(!Summary::new(Slot(1), Slot(2), &BTreeSet::new()).may_have(AccountId(1)));
    }
}
