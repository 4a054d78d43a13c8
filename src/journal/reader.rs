//! Answers queries about the past from the journal, once the core has found a time up to which
//! their accounts are settled (J4).
//!
//! A sum of balances in the distant past may take longer than any timeout, and so may a search by
//! two common pairs. Cheaper queries therefore go first: before each answer, and during the
//! *breaks* that a long query takes (Q3). Its result is cached for the retries that clients and
//! coordinators send meanwhile.
//!
//! A journal has [several readers](super::readers), each for some kinds of work.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Weak};

use crossbeam::channel::{Receiver, Select, Sender, bounded, unbounded};
use parking_lot::Mutex;

use super::cold::ColdForwarder;
use super::keeper::{JournalOutput, KeeperJob};
use super::lookup::{self, KeyLookup, LookupResult};
use super::metadata::Holders;
use super::name_order::NameOrder;
use super::order::{BYTES_PER_STEP, EntrySearch, EventFilter, OrderedReader, TimeMark};
use super::ownership::Ownership;
use super::recent_index::RecentIndex;
use super::scans::Candidates;
use super::view::{EventSource, JournalView, MAX_OPEN_FILES, OpenFiles, ReadFailure};
use super::{MAX_QUEUED_EXCERPTS, MAX_QUEUED_TASKS, excerpt, scans};
use crate::bank::command::{KeyFinding, LedgerEntry};
use crate::bank::named::{Topic, index_hash, usage_index_hash};
use crate::base::config::limits::POOL_FILES;
use crate::base::types::ShardId;
use crate::coordinator::message::{QueryRoundAnswer, ServerRefusal, ShardResponse};
use crate::ledger::cost::QueryCost;
use crate::ledger::{
    Account, Balances, Entry, List, ListCursor, Page, Query, Reading, Scope, Selection, Stamp, Subject,
    Unread,
};
use crate::shard::{ExcerptRequest, JournalReadTask};
use crate::wal::Disk;

/// The maximum number of bytes after the last sorted run that a reader indexes by itself. An index
/// that lags further is being rebuilt, and queries fail as incomplete until it has caught up.
const MAX_UNINDEXED_BYTES: u64 = 256 * 1024 * 1024;

/// A lookup lists the latest of the requests that share a request key, up to this number.
const MAX_SHARING_REQUESTS: usize = 20;

/// The number of breaks that a long query takes for each file that it reads.
const BREAKS_PER_FILE: u64 = 64;

/// The pool passes on a query after this much work, which is several times that of a full page.
const POOL_BYTES: u64 = 16 * 1024 * BYTES_PER_STEP;

/// While queries wait, this many answers share a turn of the event loop and its messages. A loop
/// that has other work, or a heartbeat, takes them sooner.
const ANSWERS_PER_WAKE: usize = 16;

/// The number of long queries whose results are kept for retries.
const MAX_CACHED_ANSWERS: usize = 256;

/// A query, with the view of the journal in which it is answered.
pub(super) struct QueuedTask<F> {
    pub task: JournalReadTask,
    /// The cost of the query. A page that has been too long for the pool counts as a list.
    pub cost: QueryCost,
    pub view: Arc<JournalView<F>>,
    /// Alive as long as the client awaits the answer.
    pub interest: Weak<()>,
}

impl<F> QueuedTask<F> {
    /// Returns a copy for another reader, which answers it in `view`.
    pub(super) fn in_view(&self, view: Arc<JournalView<F>>) -> QueuedTask<F> {
        QueuedTask { task: self.task.clone(), cost: self.cost, view, interest: self.interest.clone() }
    }
}

/// The number of keys that are looked up in a row, and that number while a query waits.
const LOOKUPS_AT_ONCE: usize = 64;
const LOOKUPS_BEFORE_QUERY: usize = 4;

/// The sending ends of a reader's queues.
pub(super) struct ReaderQueues<F> {
    tasks: Sender<QueuedTask<F>>,
    pub excerpts: Sender<(ExcerptRequest, Arc<JournalView<F>>)>,
    /// The [search](super::search) limits the number of lookups.
    pub lookups: Sender<KeyLookup<F>>,
}

impl<F> Clone for ReaderQueues<F> {
    fn clone(&self) -> ReaderQueues<F> {
        let ReaderQueues { tasks, excerpts, lookups } = self;
        ReaderQueues { tasks: tasks.clone(), excerpts: excerpts.clone(), lookups: lookups.clone() }
    }
}

impl<F> ReaderQueues<F> {
    /// Queues a query. Returns `false` if too many wait.
    pub(super) fn offer(&self, queued: QueuedTask<F>) -> bool {
        self.tasks.len() < MAX_QUEUED_TASKS && self.tasks.send(queued).is_ok()
    }
}

/// The receiving ends of a reader's queues.
pub(super) struct ReaderInbox<F> {
    tasks: Receiver<QueuedTask<F>>,
    excerpts: Receiver<(ExcerptRequest, Arc<JournalView<F>>)>,
    lookups: Receiver<KeyLookup<F>>,
}

impl<F> Clone for ReaderInbox<F> {
    fn clone(&self) -> ReaderInbox<F> {
        let ReaderInbox { tasks, excerpts, lookups } = self;
        ReaderInbox { tasks: tasks.clone(), excerpts: excerpts.clone(), lookups: lookups.clone() }
    }
}

pub(super) fn reader_queues<F>() -> (ReaderQueues<F>, ReaderInbox<F>) {
    let (tasks, queued_tasks) = unbounded();
    let (excerpts, queued_excerpts) = bounded(MAX_QUEUED_EXCERPTS);
    let (lookups, queued_lookups) = unbounded();
    let inbox = ReaderInbox { tasks: queued_tasks, excerpts: queued_excerpts, lookups: queued_lookups };
    (ReaderQueues { tasks, excerpts, lookups }, inbox)
}

type FilesOfView<F> = (Arc<JournalView<F>>, OpenFiles<F>);

/// Answers a server's queries from its journal, one after the other.
pub struct JournalReader<D: Disk> {
    disk: D,
    shard: ShardId,
    inbox: ReaderInbox<D::File>,
    /// For a member of the pool: the reader of long queries. The members share their inbox, which
    /// gets nothing but queries.
    long_queries: Option<ReaderQueues<D::File>>,
    /// The lookups that were taken from the inbox, newest last.
    lookups: Vec<KeyLookup<D::File>>,
    updates: Sender<JournalOutput<D::File>>,
    jobs: Sender<KeeperJob>,
    /// The readers of reports share this index. The one for payments never waits for them (Q10).
    recent: Arc<Mutex<RecentIndex>>,
    names: NameOrder,
    /// The last time that a query has searched for. The next one most likely needs it too.
    time_mark: TimeMark,
    /// The files that the last query or lookup has read, with its view. They are closed when the
    /// reader gets another view or has no work, because the keeper may have replaced them.
    open_files: Option<FilesOfView<D::File>>,
    max_open_files: usize,
    /// The number of answers for which the event loop has not been woken.
    unannounced: usize,
    /// The number of bytes that a query reads between two breaks.
    break_bytes: u64,
    pub(super) forwarder: Option<ColdForwarder<D::File>>,
    /// The queries that a break has taken from `tasks` without answering them, oldest first.
    postponed: VecDeque<QueuedTask<D::File>>,
    /// The results of the last queries that took a break.
    long_answers: VecDeque<(Question, Result<Reading, Unread>)>,
}

/// Everything in a task that decides its answer.
#[derive(PartialEq)]
struct Question {
    at: Stamp,
    checks_cursor: bool,
    checked_stamp: Option<Stamp>,
    query: Arc<Query>,
}

impl Question {
    fn of(task: &JournalReadTask) -> Question {
        let JournalReadTask { at, checks_cursor, checked_stamp, .. } = *task;
        Question { at, checks_cursor, checked_stamp, query: task.query.clone() }
    }
}

impl<D: Disk + Clone> JournalReader<D> {
    pub(super) fn new(
        disk: D,
        shard: ShardId,
        inbox: ReaderInbox<D::File>,
        updates: Sender<JournalOutput<D::File>>,
        jobs: Sender<KeeperJob>,
        file_bytes: u64,
    ) -> JournalReader<D> {
        JournalReader {
            disk,
            shard,
            inbox,
            long_queries: None,
            lookups: Vec::new(),
            updates,
            jobs,
            recent: Arc::default(),
            names: NameOrder::default(),
            time_mark: TimeMark::default(),
            open_files: None,
            max_open_files: MAX_OPEN_FILES,
            unannounced: 0,
            break_bytes: file_bytes / BREAKS_PER_FILE,
            forwarder: None,
            postponed: VecDeque::new(),
            long_answers: VecDeque::new(),
        }
    }

    /// Creates another reader of the same journal, with its own queues.
    pub(super) fn sibling(&self, inbox: ReaderInbox<D::File>) -> JournalReader<D> {
        let file_bytes = self.break_bytes * BREAKS_PER_FILE;
        JournalReader::new(
            self.disk.clone(),
            self.shard,
            inbox,
            self.updates.clone(),
            self.jobs.clone(),
            file_bytes,
        )
    }

    /// Like [`JournalReader::sibling`], for a reader that shares `inbox` with a pool of
    /// `size`, and the index of recent events with this one too.
    pub(super) fn pool_member(
        &self,
        inbox: ReaderInbox<D::File>,
        size: usize,
        long_queries: ReaderQueues<D::File>,
    ) -> JournalReader<D> {
        JournalReader {
            long_queries: Some(long_queries),
            max_open_files: POOL_FILES / size,
            recent: self.recent.clone(),
            ..self.sibling(inbox)
        }
    }

    /// Whether a query, a lookup or a request for an excerpt waits.
    pub fn has_work(&self) -> bool {
        let ReaderInbox { tasks, excerpts, lookups } = &self.inbox;
        let has_input = !(tasks.is_empty() && excerpts.is_empty() && lookups.is_empty());
        has_input || !self.postponed.is_empty() || !self.lookups.is_empty()
    }

    /// Waits for work, and does a part of it. Returns `false` once the server has stopped.
    pub fn work(&mut self) -> bool {
        self.work_and_wake(&|| {})
    }

    /// Like [`JournalReader::work`], and calls `wake` when answers are ready.
    pub(crate) fn work_and_wake(&mut self, wake: &dyn Fn()) -> bool {
        if !self.has_work() {
            // Another reader of the pool may have taken the query that this one has seen.
            self.rest(wake);
            self.await_work();
        }
        self.look_up_keys(wake);
        self.send_excerpt(wake);
        let is_running = match self.postponed.pop_front().map_or_else(|| self.inbox.tasks.try_recv(), Ok) {
            Ok(queued) => self.serve(&queued, wake),
            Err(error) => error.is_empty(),
        };

        if self.postponed.is_empty() && self.inbox.tasks.is_empty() {
            self.rest(wake);
        }
        is_running
    }

    fn await_work(&mut self) {
        if self.long_queries.is_some() {
            // A selection would wake the whole pool for each query.
            return self.postponed.extend(self.inbox.tasks.recv());
        }

        let mut either = Select::new();
        either.recv(&self.inbox.tasks);
        either.recv(&self.inbox.excerpts);
        either.recv(&self.inbox.lookups);
        either.ready();
    }

    fn rest(&mut self, wake: &dyn Fn()) {
        self.announce(wake);
        self.open_files = None;
    }

    fn announce(&mut self, wake: &dyn Fn()) {
        if std::mem::take(&mut self.unannounced) > 0 {
            wake();
        }
    }

    /// Answers a query, after answering all cheaper ones. Returns `false` if the server has
    /// stopped.
    fn serve(&mut self, queued: &QueuedTask<D::File>, wake: &dyn Fn()) -> bool {
        if queued.interest.strong_count() == 0 {
            return true;
        }
        let task = &queued.task;
        let answer = self.cached_answer(task).or_else(|| {
            self.take_break(queued.cost, wake);
            self.answer(queued, wake)
        });
        answer.is_none_or(|answer| self.send_answer(task, answer, wake))
    }

    /// Sends `answer` to the event loop. Returns `false` if the server has stopped.
    fn send_answer(
        &mut self,
        task: &JournalReadTask,
        answer: Result<Reading, Unread>,
        wake: &dyn Fn(),
    ) -> bool {
        let told = Box::new(answer.map(QueryRoundAnswer::Reading));
        let sent = self
            .updates
            .send(JournalOutput::Answer(task.client, ShardResponse::Books { request: task.request, told }));
        self.unannounced += 1;
        if self.unannounced == ANSWERS_PER_WAKE {
            self.announce(wake);
        }
        sent.is_ok()
    }

    /// Does some of the waiting lookups. The newest goes first, so that a new key which passes a
    /// filter by chance does not wait behind a flood of old ones.
    fn look_up_keys(&mut self, wake: &dyn Fn()) {
        let mut has_answered = false;
        for done in 0..LOOKUPS_AT_ONCE {
            if done >= LOOKUPS_BEFORE_QUERY && !self.inbox.tasks.is_empty() {
                break;
            }
            self.lookups.extend(self.inbox.lookups.try_iter());
            let Some(lookup) = self.lookups.pop() else { break };
            self.open_files.take_if(|(view, _)| !Arc::ptr_eq(view, &lookup.view));
            let (_, files) = self.open_files.get_or_insert_with(|| (lookup.view.clone(), Vec::new()));
            let found = lookup::look_up(&self.disk, &lookup, &self.recent, files);
            if let Err(failure) = &found
                && let Some(cold) = &self.forwarder
                && cold.forward_lookup(&self.disk, *failure, &lookup)
            {
                continue;
            }
            let finding = found.unwrap_or_else(|failure| {
                let _ = self.jobs.send(KeeperJob::Check(failure));
                KeyFinding::uncertain()
            });
            let result = LookupResult { finding, indexed: lookup.view.progress.indexed, terms: lookup.terms };
            let _ = self.updates.send(JournalOutput::Lookup(lookup.entry, result));
            has_answered = true;
        }
        if has_answered {
            wake();
        }
    }

    /// Answers the request of a child shard, if one waits. It overtakes the lookups, because the
    /// child's accounts may be waiting for these bytes.
    fn send_excerpt(&self, wake: &dyn Fn()) {
        let Ok((wanted, view)) = self.inbox.excerpts.try_recv() else { return };
        let read = excerpt::read(&self.disk, &view, &wanted);
        if let (Err(failure), Some(cold)) = (&read, &self.forwarder)
            && cold.forward_excerpt(&self.disk, &view, *failure, &wanted).is_some()
        {
            // If the queue is full, the child asks again.
            return;
        }
        let response = read.unwrap_or_else(|failure| {
            let _ = self.jobs.send(KeeperJob::Check(failure));
            ShardResponse::Refused { request: wanted.request, why: ServerRefusal::Busy }
        });
        let _ = self.updates.send(JournalOutput::Answer(wanted.client, response));
        wake();
    }

    fn cached_answer(&self, task: &JournalReadTask) -> Option<Result<Reading, Unread>> {
        let question = Question::of(task);
        let (_, answer) = self.long_answers.iter().find(|(earlier, _)| *earlier == question)?;
        Some(answer.clone())
    }

    /// Answers the waiting queries that are cheaper than `cost` or have a cached answer. The others
    /// are postponed, or refused as busy if too many are.
    fn take_break(&mut self, cost: QueryCost, wake: &dyn Fn()) {
        if !self.takes_breaks(cost) {
            return;
        }
        for _ in 0..self.inbox.tasks.len() {
            let Ok(queued) = self.inbox.tasks.try_recv() else { break };
            let task = &queued.task;
            if queued.cost == QueryCost::Page || self.cached_answer(task).is_some() {
                self.serve(&queued, wake);
            } else if self.count_postponed(queued.cost) < MAX_QUEUED_TASKS {
                self.postponed.push_back(queued);
            } else {
                self.send_answer(task, Err(Unread::Busy(self.shard)), wake);
            }
        }
        let is_cheaper = |queued: &QueuedTask<D::File>| queued.cost < cost;
        if self.postponed.iter().any(is_cheaper) {
            let (cheaper, others) = std::mem::take(&mut self.postponed).into_iter().partition(is_cheaper);
            self.postponed = others;
            for queued in cheaper {
                self.serve(&queued, wake);
            }
        }
    }

    fn takes_breaks(&self, cost: QueryCost) -> bool {
        cost > QueryCost::Page && self.long_queries.is_none()
    }

    fn count_postponed(&self, cost: QueryCost) -> usize {
        self.postponed.iter().filter(|queued| queued.cost == cost).count()
    }

    /// Returns the positions of the accounts with the query's prefix, unless it needs a scan.
    fn find_by_prefix(&mut self, task: &JournalReadTask, wake: &dyn Fn()) -> Option<Vec<u32>> {
        let prefix = task.query.prefix()?;
        // The break of a list serves only queries that have no prefix.
        let mut names = std::mem::take(&mut self.names);
        names.extend(&task.rows, &mut || self.take_break(QueryCost::List, wake));
        self.names = names;
        self.names.matches(&task.rows, prefix)
    }

    /// Computes the answer to `task`. Returns `None` if another reader will answer.
    fn answer(&mut self, queued: &QueuedTask<D::File>, wake: &dyn Fn()) -> Option<Result<Reading, Unread>> {
        let QueuedTask { task, view, .. } = queued;
        if let Some(selection) = task.query.selection()
            && !task.checks_cursor
            && (selection.count == 0 || selection.from > selection.to.min(task.at))
        {
            return Some(Ok(Reading::Page(Page {
                entries: Vec::new(),
                settled: task.at,
                is_truncated: false,
            })));
        }
        let disk = self.disk.clone();
        let indexed = view.progress.indexed;
        let mut source = EventSource::new(&disk, view, &task.tail);
        source.max_files = self.max_open_files;
        if let Some((_, files)) = self.open_files.take().filter(|(earlier, _)| Arc::ptr_eq(earlier, view)) {
            source.files = files;
        }
        if task.head.saturating_sub(indexed) > MAX_UNINDEXED_BYTES {
            return Some(Err(Unread::Incomplete(self.shard)));
        }
        let found = self.find_by_prefix(task, wake);
        let candidates = found.as_deref().map_or(Candidates::All, Candidates::Found);
        let (covered, recent) = {
            let mut shared = self.recent.lock();
            (shared.cover(indexed, task.head, &mut source), shared.clone())
        };
        let mut journal = OrderedReader::new(source, view, &recent, task.head, self.time_mark);
        let shard = self.shard;
        let mut since_break = 0;
        let mut is_long = false;
        let mut meter = |bytes| {
            since_break += bytes;
            if self.long_queries.is_some() && since_break > POOL_BYTES {
                return Err(ReadFailure::TooLong);
            }
            if since_break > self.break_bytes && self.takes_breaks(queued.cost) {
                since_break = 0;
                is_long = true;
                self.take_break(queued.cost, wake);
                self.announce(wake);
            }
            Ok(())
        };
        journal.meter = Some(&mut meter);
        let reading = covered.and_then(|()| match task.checked_stamp {
            Some(stamp) if journal.precedes_import(stamp)? => Ok(Err(Unread::Copied)),
            _ => read(&mut journal, task, shard, candidates).map(Ok),
        });
        let time_mark = journal.time_mark;
        let files = std::mem::take(&mut journal.source.files);
        drop(journal);

        self.time_mark = time_mark;
        self.open_files = reading.is_ok().then(|| (view.clone(), files));
        let answer = match reading {
            Ok(Ok(Reading::Books(books))) if books.currencies.len() > Query::MAX_CURRENCIES => {
                Err(Unread::TooManyCurrencies)
            }
            Ok(answer) => answer,
            Err(ReadFailure::TooLong) if let Some(reader) = &self.long_queries => {
                // Only a query that costs more than a page takes breaks.
                let cost = queued.cost.max(QueryCost::List);
                let long = QueuedTask { cost, ..queued.in_view(view.clone()) };
                return (!reader.offer(long)).then_some(Err(Unread::Busy(self.shard)));
            }
            Err(failure) => {
                if let Some(is_queued) =
                    self.forwarder.as_ref().and_then(|cold| cold.forward_task(&disk, failure, queued))
                {
                    return if is_queued { None } else { Some(Err(Unread::Busy(self.shard))) };
                }
                // Sending fails only if the keeper has ended, and then the server is stopping.
                let _ = self.jobs.send(KeeperJob::Check(failure));
                return Some(Err(Unread::Incomplete(self.shard)));
            }
        };
        if is_long {
            self.long_answers.truncate(MAX_CACHED_ANSWERS);
            self.long_answers.push_front((Question::of(task), answer.clone()));
        }
        Some(answer)
    }
}

fn read<D: Disk>(
    journal: &mut OrderedReader<'_, D>,
    task: &JournalReadTask,
    shard: ShardId,
    candidates: Candidates<'_>,
) -> Result<Reading, ReadFailure> {
    let at = task.at;
    let first_account_index = task.positions.first().copied().flatten();
    let owned = Ownership::of(task, shard);
    Ok(match (&*task.query, first_account_index) {
        (Query::Statement { account, selection }, Some(position)) => {
            Reading::Page(journal.page(EventFilter::Account(position, account.as_bytes()), *selection, at)?)
        }
        (Query::Lookup { account, key }, Some(position)) => {
            Reading::Page(look_up(journal, position, account, key, at)?)
        }
        // This shard does not have the account.
        (Query::Statement { .. } | Query::Lookup { .. }, None) => {
            Reading::Page(Page { entries: Vec::new(), settled: Stamp::ZERO, is_truncated: false })
        }
        (Query::Stream { selection, .. }, _) => {
            let mut page = journal.page(EventFilter::All, owned.narrow(*selection), at)?;
            if task.checks_cursor {
                page.entries.splice(..0, missed_restore(journal, selection.from.nanos(), at)?);
            }
            Reading::Page(page)
        }
        (Query::Balances { accounts, .. }, _) => {
            let start = journal.start_of(at.nanos())?;
            let balance = |(position, name): (&Option<u32>, &Account)| {
                position.map_or(Ok(0), |position| {
                    journal.balance_since(owned.balance_start_time(name), position, at, start)
                })
            };
            Reading::Balances(Balances {
                at,
                balances: task.positions.iter().zip(accounts).map(balance).collect::<Result<_, _>>()?,
            })
        }
        (Query::Books, _) => Reading::Books(scans::add_up(journal, task, shard, candidates, |_| true)?),
        (Query::Accounts { first, .. }, _) => {
            let List { accounts, next, .. } = scans::accounts(
                journal,
                task,
                shard,
                first.position,
                Query::MAX_ACCOUNTS,
                candidates,
                |_| true,
            )?;
            let next = next
                .and_then(|next| next.item)
                .map(|position| ListCursor { shard, position: position as u32 });
            Reading::Accounts { at, accounts, next }
        }
        (Query::Search(subject, scope), _) => search(journal, task, shard, subject, scope, candidates)?,
    })
}

fn search<D: Disk>(
    journal: &mut OrderedReader<'_, D>,
    task: &JournalReadTask,
    shard: ShardId,
    subject: &Subject,
    scope: &Scope,
    candidates: Candidates<'_>,
) -> Result<Reading, ReadFailure> {
    Ok(match subject {
        Subject::Accounts { cursor, count } => {
            let first = cursor.next.item.unwrap_or(0).try_into().unwrap_or(u32::MAX);
            let selects = |name: &Account| cursor.filter.selects(name) && scope.covers(name);
            let holders;
            let mut candidates = candidates;
            if !cursor.pairs.is_empty() && !candidates.are_few() {
                let start = journal.start_of(task.at.nanos())?;
                holders = Holders::find(journal, &task.metadata, cursor.pairs.pairs(), start)?;
                candidates = Candidates::Holders(&holders);
            }
            Reading::List(scans::accounts(journal, task, shard, first, *count, candidates, selects)?)
        }
        Subject::Holds { cursor, count } => {
            Reading::List(scans::holds(journal, task, shard, cursor.next.item.unwrap_or(0), *count, scope)?)
        }
        Subject::Books(filter) => {
            Reading::Books(scans::add_up(journal, task, shard, candidates, |name| filter.selects(name))?)
        }
        Subject::Sum(filter) => {
            let selects = |name: &Account| filter.selects(name) && !name.is_world() && scope.covers(name);
            Reading::Books(scans::add_up(journal, task, shard, candidates, selects)?)
        }
        Subject::Entries { reference, pairs, selection } => {
            let search = EntrySearch::new(reference, pairs.pairs(), scope);
            let selection = Ownership::of(task, shard).narrow(*selection);
            Reading::Page(journal.page(EventFilter::Search(&search), selection, task.at)?)
        }
        Subject::Imported { rows, selection } => {
            let selection = Ownership::of(task, shard).narrow(*selection);
            Reading::Page(journal.page_of_rows(rows, scope, selection, task.at)?)
        }
        Subject::HeldTexts(keys) => Reading::Page(held_texts(journal, keys, task.at)?),
        // The coordinator applies the user's scope, once it has the transfers of all shards.
        Subject::Entry(stamp) | Subject::Original(stamp) => {
            let page = journal.page(EventFilter::All, Selection::ALL.from(*stamp).to(*stamp), task.at)?;
            let needs_all = matches!(subject, Subject::Original(_)) && !page.entries.is_empty();
            let partial_hash = if needs_all { journal.hash_if_partial(*stamp)? } else { None };
            match partial_hash {
                Some(hash) => Reading::Partial(page, hash),
                None => Reading::Page(page),
            }
        }
    })
}

/// Returns the entry of the last restore, if it precedes the time `cursor` and no entry of this
/// journal has that time (J5). A child shard also searches the events copied from its parent,
/// because a restore applies only if all shards report it.
fn missed_restore<D: Disk>(
    journal: &mut OrderedReader<'_, D>,
    cursor: u64,
    at: Stamp,
) -> Result<Option<Entry>, ReadFailure> {
    let Some(position) = journal.previous(Topic::Restore, journal.head)? else { return Ok(None) };
    let restore = journal.source.event(position)?.to_entry(None).ok_or(ReadFailure::Event(position))?;
    let same_time = Selection::at_time(cursor);
    let is_missed =
        restore.stamp.nanos() < cursor && journal.page(EventFilter::All, same_time, at)?.entries.is_empty();
    Ok(is_missed.then_some(restore))
}

/// Returns the `HOLD` entries under `keys` that have a reference, each reduced to its key and its
/// texts.
fn held_texts<D: Disk>(
    journal: &mut OrderedReader<'_, D>,
    keys: &[(Account, String)],
    at: Stamp,
) -> Result<Page, ReadFailure> {
    let mut entries = Vec::new();
    for (account, key) in keys {
        let hold = journal.find_hold(account.as_bytes(), key.as_bytes())?;
        if let Some(hold) = hold.filter(|hold| !hold.reference().is_empty()) {
            let mut texts = Entry::new(hold.stamp, hold.kind);
            texts.inherit(&hold);
            entries.push(Entry { account: hold.account, key: hold.key, ..texts });
        }
    }
    Ok(Page { entries, settled: at, is_truncated: false })
}

/// Returns the statement lines of `account` that have `key` as their idempotency key or as their
/// request key. `account_position` is the index of the account in the shard.
fn look_up<D: Disk>(
    journal: &mut OrderedReader<'_, D>,
    account_position: u32,
    account: &Account,
    key: &str,
    at: Stamp,
) -> Result<Page, ReadFailure> {
    let name = account.as_bytes();
    let key = key.as_bytes();
    let mut stamps = BTreeSet::new();
    let mut entries = Vec::new();
    for hash in [index_hash(name, key), usage_index_hash(name, key)] {
        let enough = stamps.len() + MAX_SHARING_REQUESTS;
        let mut end = journal.head;
        while stamps.len() < enough
            && let Some(position) = journal.previous(Topic::Key(hash), end)?
        {
            let event = journal.source.event(position)?;
            let has_key = |entry: LedgerEntry<'_>| {
                entry.account == name && [entry.key, entry.request_key].contains(&key)
            };
            if event.entry.is_some_and(has_key) && event.stamp <= at {
                // L15: a refusal from before the account was opened is not in its statement.
                match event.lines().next() {
                    Some(_) => _ = stamps.insert(event.stamp),
                    None => entries.push(event.to_entry(None).ok_or(ReadFailure::Event(position))?),
                }
            }
            end = position;
        }
    }
    for stamp in stamps {
        let only = Selection::ALL.from(stamp).to(stamp);
        entries.extend(journal.page(EventFilter::Account(account_position, name), only, at)?.entries);
    }
    Ok(Page { entries, settled: at, is_truncated: false })
}
