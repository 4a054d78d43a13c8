//! The data that a server sends to an auditor: one state of its shard, in pages, and the files of
//! its journal.

use std::io;
use std::iter::{from_fn, once};

use serde::{Deserialize, Serialize};

use super::copies::Extent;
use super::stored::{Inventory, StoredFile};
use crate::bank::command::{self, Command};
use crate::bank::named::{AccountRows, Anchor, SplitStatus};
use crate::bank::{Bank, LockTable};
use crate::base::codec::Retired;
use crate::base::types::{Slot, Value};
use crate::ledger::Account;
use crate::shard::{EventChunk, Shard};
use crate::wal::Disk;

/// The number of accounts or files in one answer.
const PAGE_ITEMS: usize = 8192;

/// A request of an auditor.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum AuditRequest {
    Begin(Retired),
    /// Requests the next page of the state that this connection has captured.
    Continue,
    /// Requests bytes of a journal file.
    Read(Extent),
    /// Captures the current state, and requests its first page.
    BeginWithVotes,
    /// Makes the server verify the file that contains this journal position, and repair it.
    Verify(u64),
}

/// A page of a state, or the bytes of an extent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum AuditAnswer {
    /// The end of the journal, and the time in nanoseconds up to which the shard is settled.
    Head(Anchor, u64),
    /// Accounts with their balances, in the order in which they were opened.
    Balances(Vec<(Account, i128)>),
    /// Events that may not be in a file yet. Each element is a start, an end, and the events
    /// between them.
    Tail(Vec<(Anchor, Anchor, Value)>),
    Files(Vec<StoredFile>),
    /// The names of the files that the server has set aside as invalid.
    Rejected(Vec<String>),
    /// The state has no further page.
    End,
    Bytes(Value),
    /// The [identities](command::LedgerEntry::identity) of the transactions about which the shard
    /// is in doubt, or on which it may have voted YES in a slot that this server has not applied.
    Votes(Vec<u128>),
    /// The clusters that have joined and the cuts of splits. It is sent only by a shard that was
    /// added, or that knows of an added cluster that has joined.
    Growth(Box<SplitStatus>),
}

/// The pages of one state.
pub(crate) type AuditPages = Box<dyn Iterator<Item = AuditAnswer>>;

/// One state of a shard, captured for an audit. It shares its memory with the live state, so the
/// capture is cheap enough for the event loop.
pub(crate) struct AuditedState {
    head: Anchor,
    settled: u64,
    rows: AccountRows,
    tail: Vec<EventChunk>,
    locks: LockTable,
    /// The log values that the server has accepted but not applied yet.
    unapplied: Vec<Value>,
    growth: Option<Box<SplitStatus>>,
}

impl AuditedState {
    pub(crate) fn of(shard: &Shard) -> AuditedState {
        let tail = shard.unwritten_events().cloned().collect();
        let accepted =
            (shard.bank().applied().next().0..).map_while(|slot| shard.replica().entry(Slot(slot)));
        let unapplied = accepted.map(|(_, value)| value.clone()).collect();
        AuditedState { tail, unapplied, ..AuditedState::of_bank(shard.bank()) }
    }

    /// Captures the state of a `bank` whose journal is entirely in files.
    pub(crate) fn of_bank(bank: &Bank) -> AuditedState {
        let ledger = bank.ledger();
        let head = ledger.head();
        let settled = ledger.all_settled();
        let rows = ledger.rows().clone();
        let locks = bank.locks().clone();
        let growth =
            (ledger.added_clusters() > 0 || !ledger.has_buckets()).then(|| bank.split_status().into());
        AuditedState { head, settled, rows, growth, tail: Vec::new(), locks, unapplied: Vec::new() }
    }

    /// Returns the contents of [`AuditAnswer::Votes`].
    fn votes(&self) -> Vec<u128> {
        let mut votes: Vec<u128> = self
            .locks
            .iter()
            .filter_map(|(_, lock)| lock.ledger())
            .map(|lock| lock.entry().identity())
            .collect();
        for block in self.unapplied.iter().flat_map(|value| command::blocks(&value.0)).flatten() {
            if let Command::Ledger(block) = block
                && !block.is_local()
            {
                votes.extend(block.entries().map(|entry| entry.identity()));
            }
        }
        votes
    }

    /// Lists the journal files on `disk`, and returns all pages. The listing follows the capture,
    /// so it covers the events of the state that are not in its tail.
    ///
    /// # Errors
    ///
    /// The directory cannot be read.
    pub(crate) fn pages(self, disk: &impl Disk) -> io::Result<AuditPages> {
        let votes: Vec<_> =
            self.votes().chunks(PAGE_ITEMS).map(|page| AuditAnswer::Votes(page.to_vec())).collect();
        let AuditedState { head, settled, rows, tail, growth, .. } = self;
        let Inventory { files, rejected } = match Inventory::of(disk) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Inventory::default(),
            listed => listed?,
        };
        let balances = (0..).step_by(PAGE_ITEMS).map_while(move |first| {
            let page: Vec<_> =
                rows.iter_from(first).take(PAGE_ITEMS).map(|row| (row.name.clone(), row.balance)).collect();
            (!page.is_empty()).then_some(AuditAnswer::Balances(page))
        });
        let mut tail = tail.into_iter();
        let pieces = from_fn(move || {
            let mut page = Vec::new();
            let mut size = 0;
            while size < Extent::MAX_BYTES as usize
                && let Some(EventChunk { start, end, bytes }) = tail.next()
            {
                size += bytes.len();
                page.push((start, end, bytes));
            }
            (!page.is_empty()).then_some(AuditAnswer::Tail(page))
        });
        let files: Vec<_> = files.chunks(PAGE_ITEMS).map(|page| AuditAnswer::Files(page.to_vec())).collect();
        let pages = once(AuditAnswer::Head(head, settled)).chain(balances).chain(pieces).chain(files);
        Ok(Box::new(
            pages
                .chain(votes)
                .chain(growth.map(AuditAnswer::Growth))
                .chain([AuditAnswer::Rejected(rejected)]),
        ))
    }
}
