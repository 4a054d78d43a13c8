//! The queries that list or add up the accounts or the reservations of a state.

use std::collections::BTreeMap;

use super::metadata::{Holders, metadata_at};
use super::order::OrderedReader;
use super::ownership::Ownership;
use super::view::ReadFailure;
use crate::bank::named::{AccountRow, AccountRows, Topic};
use crate::base::hash::DenseMap;
use crate::base::types::ShardId;
use crate::ledger::{
    Account, Bookmark, Books, Labels, Limit, List, ListedAccount, Page, Scope, Stamp, State, Totals,
};
use crate::shard::JournalReadTask;
use crate::wal::Disk;

/// Finding one past balance through the index takes about as long as reading this many bytes.
const BYTES_PER_BALANCE: u64 = 8 * 1024;
/// Adding one account to a sum takes about as long as reading this many bytes.
const BYTES_PER_ROW: u64 = 32;

/// The rows that a query has to look at.
#[derive(Clone, Copy)]
pub(super) enum Candidates<'a> {
    All,
    /// The positions that the [index of names](super::name_order) has found, in ascending order.
    Found(&'a [u32]),
    /// The accounts that the index of metadata has found.
    Holders(&'a Holders<'a>),
}

impl<'a> Candidates<'a> {
    /// Whether looking at each of them costs no more than a page.
    pub(super) fn are_few(self) -> bool {
        matches!(self, Candidates::Found(positions) if positions.len() <= List::MAX_ITEMS)
    }

    /// Returns the candidates from the position `first` on, each with its position.
    fn iter_from(
        self,
        rows: &'a AccountRows,
        first: u32,
    ) -> Box<dyn Iterator<Item = (&'a AccountRow, u32)> + 'a> {
        match self {
            Candidates::All => Box::new(rows.iter_from(first).zip(first..u32::MAX)),
            Candidates::Found(positions) => {
                let rest = &positions[positions.partition_point(|position| *position < first)..];
                Box::new(rest.iter().map(|position| (rows.get(*position), *position)))
            }
            Candidates::Holders(holders) => {
                Box::new(holders.iter_from(first).map(|position| (rows.get(position), position)))
            }
        }
    }
}

/// Computes the totals of the accounts that `selects` accepts, as of the stamp of the query.
///
/// It adds up the current balances, and undoes the events after that stamp. If reading these events
/// would take longer, it looks up each past balance instead. No running totals are stored, because
/// they would not prove that the balances add up.
pub(super) fn add_up<D: Disk>(
    journal: &mut OrderedReader<'_, D>,
    task: &JournalReadTask,
    shard: ShardId,
    candidates: Candidates<'_>,
    selects: impl Fn(&Account) -> bool,
) -> Result<Books, ReadFailure> {
    let owned = Ownership::of(task, shard);
    let at = task.at;
    let start = journal.start_of(task.at.nanos())?;
    let selected = || {
        candidates.iter_from(&task.rows, 0).filter(|(row, _)| selects(&row.name) && owned.includes(&row.name))
    };
    // The totals of each currency, and whether the currency had an account at that stamp.
    let mut sums: BTreeMap<&str, (Totals, bool)> = BTreeMap::new();
    let mut add = |account: u32, amount: i128| {
        let row = task.rows.get(account);
        let (totals, has_account) = sums.entry(row.name.currency()).or_default();
        if row.name.is_world() {
            totals.issued -= amount;
        } else {
            totals.held += amount;
            *has_account |= owned.had_been_opened(row);
        }
    };
    // Up to this number of accounts, looking up each balance is cheaper than reading the events.
    let max_lookups = ((journal.head - start) / BYTES_PER_BALANCE) as usize;
    if selected().nth(max_lookups).is_none() {
        for (row, account) in selected() {
            add(account, journal.balance_since(owned.balance_start_time(&row.name), account, at, start)?);
            journal.spend(BYTES_PER_BALANCE)?;
        }
    } else {
        // The later changes, by the position of the account.
        let mut later: DenseMap<u32, i128> = DenseMap::default();
        let mut position = start;
        while position < journal.head {
            let event = journal.source.event(position)?;
            for line in event.lines().filter(|_| event.stamp > at) {
                *later.entry(line.position).or_default() += line.change;
            }
            let bytes = event.bytes.len() as u64;
            position += bytes;
            journal.spend(bytes)?;
        }
        for (row, account) in selected() {
            add(account, row.balance - later.get(&account).unwrap_or(&0));
            journal.spend(BYTES_PER_ROW)?;
        }
    }
    sums.retain(|_, (totals, has_account)| *has_account || *totals != Totals::default());
    Ok(Books { at, currencies: sums.into_iter().map(|(name, (totals, _))| (name.into(), totals)).collect() })
}

/// Lists at most `count` of the accounts that `selects` accepts, from the index `first` on, as they
/// were at the stamp of the query, and as many as fit into one message. They have the metadata that
/// the query names. Closed accounts are included, and `world` is not.
pub(super) fn accounts<D: Disk>(
    journal: &mut OrderedReader<'_, D>,
    task: &JournalReadTask,
    shard: ShardId,
    first: u32,
    count: usize,
    candidates: Candidates<'_>,
    selects: impl Fn(&Account) -> bool,
) -> Result<List, ReadFailure> {
    let owned = Ownership::of(task, shard);
    let at = task.at;
    let start = journal.start_of(task.at.nanos())?;
    let opened = candidates.iter_from(&task.rows, first).take_while(|(row, _)| owned.had_been_opened(row));
    let rows =
        opened.filter(|(row, _)| selects(&row.name) && owned.includes(&row.name) && !row.name.is_world());

    let mut list = List::empty(at);
    let mut bytes = 0;
    for (row, position) in rows {
        let metadata = metadata_at(journal, &task.metadata, position, at, start)?;
        if !metadata.pairs().includes(task.query.pairs()) {
            continue;
        }
        if list.accounts.len() == count.min(List::MAX_ITEMS) || bytes >= Page::MAX_BYTES {
            list.next = Some(Bookmark { shard, item: Some(position.into()) });
            break;
        }

        // The row has what no event from `start` on has changed.
        let (limit, state) = match journal.next(Topic::Terms(position), start)? {
            None => (row.limit, row.state),
            Some(_) => terms(journal, position, at, start)?,
        };
        let balance = match journal.next(Topic::Account(position), start)? {
            None => row.balance,
            Some(_) => journal.balance(position, at, start)?,
        };

        let labels = Labels::of_metadata(metadata.pairs());
        let account = ListedAccount { account: row.name.clone(), balance, limit, state, labels };
        bytes += account.bytes();
        list.accounts.push(account);
    }
    Ok(list)
}

/// Returns the limit and the state of `account` after all stamps up to `at`. `start` is the result
/// of [`OrderedReader::start_of`] for the time of `at`.
///
/// An event that sets them has the shard's time as its stamp, so only the event at `start` can have
/// the stamp `at`.
fn terms<D: Disk>(
    journal: &mut OrderedReader<'_, D>,
    account: u32,
    at: Stamp,
    start: u64,
) -> Result<(Limit, State), ReadFailure> {
    let mut end = journal.head.min(start + 1);
    while let Some(position) = journal.previous(Topic::Terms(account), end)? {
        let event = journal.source.event(position)?;
        if let Some(terms) = event.details.terms
            && event.stamp <= at
        {
            return Ok(terms);
        }
        end = position;
    }
    Err(ReadFailure::Event(start))
}

/// Lists at most `count` open reservations from the key hash `first` on, as many as fit into one
/// message. It includes those whose owner `scope` covers and, if the query names an account, whose
/// payer is that account.
pub(super) fn holds<D: Disk>(
    journal: &mut OrderedReader<'_, D>,
    task: &JournalReadTask,
    shard: ShardId,
    first: u128,
    count: usize,
    scope: &Scope,
) -> Result<List, ReadFailure> {
    let selects = |owner, payer| {
        task.positions.iter().all(|asked| *asked == Some(payer)) && scope.covers(&task.rows.get(owner).name)
    };
    let mut list = List::empty(task.at);
    let mut bytes = 0;
    for (key, hold, until) in task.holds.iter_from(first, selects) {
        if list.holds.len() == count.min(List::MAX_ITEMS) || bytes >= Page::MAX_BYTES {
            list.next = Some(Bookmark { shard, item: Some(key) });
            break;
        }
        // The state does not keep the stamp of a reservation, so its entry is read from the
        // journal.
        let mut entry = journal.find_hold(hold.account, hold.key)?.ok_or(ReadFailure::Event(task.head))?;
        // R5: a restore or a recovery may have extended the reservation.
        entry.until = Some(until);
        bytes += entry.bytes();
        list.holds.push(entry);
    }
    Ok(list)
}
