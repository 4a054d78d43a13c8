//! The readers of one journal, and the queue in which each query waits for them.
//!
//! * `keys` looks up old idempotency keys (J3) and the entries that captures and refunds need. It
//!   also serves the child of a split. No payment thus waits behind a report (Q10).
//! * `pages` is a pool for statements, searches and other queries that the index finds. It keeps
//!   several reads of the disk under way, and passes on a query that turns out to be long.
//! * `books` answers those, and lists and sums. They take at most one core, and delay nothing that
//!   stays in the pool (Q3).

use crossbeam::channel::Sender;

use super::keeper::{JournalOutput, KeeperJob};
use super::reader::{JournalReader, ReaderQueues, reader_queues};
use crate::ledger::cost::QueryCost;
use crate::shard::Shard;
use crate::wal::Disk;

pub struct JournalReaders<D: Disk> {
    pub keys: JournalReader<D>,
    /// These take their queries from one queue.
    pub pages: Vec<JournalReader<D>>,
    pub books: JournalReader<D>,
}

/// The queues of [`JournalReaders`].
pub(super) struct QueryQueues<F> {
    pub keys: ReaderQueues<F>,
    pages: ReaderQueues<F>,
    books: ReaderQueues<F>,
}

impl<F> QueryQueues<F> {
    pub(super) fn for_cost(&self, cost: QueryCost) -> &ReaderQueues<F> {
        match cost {
            QueryCost::Lookup => &self.keys,
            QueryCost::Page | QueryCost::Search => &self.pages,
            QueryCost::List | QueryCost::Reservations | QueryCost::Sum => &self.books,
        }
    }
}

impl<D: Disk + Clone> JournalReaders<D> {
    pub(super) fn new(
        disk: &D,
        shard: &Shard,
        updates: &Sender<JournalOutput<D::File>>,
        jobs: &Sender<KeeperJob>,
    ) -> (JournalReaders<D>, QueryQueues<D::File>) {
        let [(keys, of_keys), (pages, of_pages), (books, of_books)] = [(); 3].map(|()| reader_queues());
        let queues = QueryQueues { keys, pages, books };

        let file_bytes = shard.limits().journal_file_bytes;
        let books = JournalReader::new(
            disk.clone(),
            shard.shard(),
            of_books,
            updates.clone(),
            jobs.clone(),
            file_bytes,
        );
        let size = shard.limits().page_readers;
        let pages =
            (0..size).map(|_| books.pool_member(of_pages.clone(), size, queues.books.clone())).collect();
        (JournalReaders { keys: books.sibling(of_keys), pages, books }, queues)
    }

    /// All readers, those with the more urgent work first.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut JournalReader<D>> {
        [&mut self.keys].into_iter().chain(&mut self.pages).chain([&mut self.books])
    }
}
