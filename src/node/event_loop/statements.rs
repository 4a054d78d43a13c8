//! Answers requests for a statement: the latest transfers of a numbered account.
//!
//! The core first answers such a request like a read of the balance. A separate thread then reads
//! the transfers from the log, one request at a time, because that would take too long for the
//! event loop.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crossbeam::channel::Receiver;
use mio::Waker;

use crate::base::types::{AccountId, ClientId, MAX_HISTORY, NodeId, Slot};
use crate::calls::statement::{End, Statement};
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::shard::history::statement::{StatementQuery, StatementReader};
use crate::shard::{CommitBatch, Shard};
use crate::support::worker::{ResultSender, Worker};
use crate::wal::{LogReader, SharedDisk, Wal};

/// The time limit for reading a statement. After it, the statement contains the transfers found so
/// far.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// A request that has waited this long for the thread gets a statement without transfers, because
/// its client is about to retry.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(4);
/// The maximum number of requests that wait for the thread. Further ones get a statement without
/// transfers.
const MAX_QUEUED_REQUESTS: usize = 64;

/// A request whose transfers have yet to be read from the log.
struct StatementTask {
    client: ClientId,
    request: u64,
    wanted: StatementQuery,
    since: Instant,
}

/// Returns a statement without transfers. `end` is the reason.
fn empty_statement(request: u64, end: End) -> ShardResponse {
    ShardResponse::Statement { request, statement: Statement { end, ..Statement::default() } }
}

/// Tracks statement requests until the core has answered them with a balance.
#[derive(Default)]
pub(super) struct StatementRequests {
    /// The account and the number of transfers of each unanswered request, by client and request
    /// number.
    waiting: HashMap<(ClientId, u64), (AccountId, u32)>,
    /// The state from which the core answers in this turn: the last applied slot, and the committed
    /// transactions that the log does not list yet.
    state: (Slot, Vec<CommitBatch>),
    answered: Vec<StatementTask>,
}

impl StatementRequests {
    pub(crate) fn track(&mut self, client: ClientId, request: &ShardRequest) {
        if let ShardRequest::Statement { request, account, count } = request {
            self.waiting.insert((client, *request), (*account, (*count).min(MAX_HISTORY)));
        }
    }

    pub(crate) fn forget(&mut self, client: ClientId) {
        if !self.waiting.is_empty() {
            self.waiting.retain(|(other, _), _| *other != client);
        }
    }

    /// Records the state of the core just before its answers are sent.
    pub(crate) fn record_state(&mut self, shard: &Shard) {
        if !self.waiting.is_empty() {
            self.state = (shard.bank().applied(), shard.unwritten_commits().collect());
        }
    }

    /// Intercepts the balance with which the core answers a statement request, and queues a task
    /// for the thread. Returns any other response unchanged, including a refusal, to be sent to the
    /// client.
    pub(crate) fn intercept(&mut self, client: ClientId, response: ShardResponse) -> Option<ShardResponse> {
        if self.waiting.is_empty() {
            return Some(response);
        }
        let awaited = self.waiting.remove(&(client, response.number()));
        let (
            Some((account, count)),
            ShardResponse::Balance { request, balance: Ok(balance), reserved: Some(reserved) },
        ) = (awaited, &response)
        else {
            return Some(response);
        };
        let (slot, unwritten) = self.state.clone();
        let wanted =
            StatementQuery { account, count: count as usize, money: balance + reserved, slot, unwritten };
        self.answered.push(StatementTask { client, request: *request, wanted, since: Instant::now() });
        None
    }
}

/// A handle to the thread that reads statements. The thread starts with the first request.
pub(super) struct Statements<D> {
    me: NodeId,
    worker: Worker<(StatementTask, LogReader<D>), StatementResponse>,
    is_stopping: Arc<AtomicBool>,
}

type StatementResponse = (ClientId, ShardResponse);

impl<D: SharedDisk> Statements<D> {
    pub(crate) fn new(me: NodeId, waker: Arc<Waker>) -> Statements<D> {
        Statements { me, worker: Worker::new(Some(me), "statements", waker), is_stopping: Arc::default() }
    }

    /// Passes the requests that the core has answered to the thread.
    pub(crate) fn begin(&mut self, requests: &mut StatementRequests, wal: &Wal<D>) {
        let me = self.me;
        for task in std::mem::take(&mut requests.answered) {
            let StatementTask { client, request, .. } = task;
            let is_stopping = self.is_stopping.clone();
            let started =
                self.worker.ensure_started(move |tasks, answers| run(me, &is_stopping, tasks, answers));
            if let Err(e) = started {
                log::error!("{me}: cannot start the thread that reads statements: {e}");
                self.worker.refuse((client, empty_statement(request, End::Unreadable)));
            } else if self.worker.queued() >= MAX_QUEUED_REQUESTS || !self.worker.submit((task, wal.reader()))
            {
                self.worker.refuse((client, empty_statement(request, End::TimeUp)));
            }
        }
    }

    /// Returns the answers that the thread has finished.
    pub(crate) fn answers(&self) -> impl Iterator<Item = StatementResponse> + '_ {
        self.worker.results()
    }
}

/// Makes the thread skip its remaining tasks, because the worker is dropped next and waits for
/// them.
impl<D> Drop for Statements<D> {
    fn drop(&mut self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }
}

/// Runs the loop of the thread.
fn run<D: SharedDisk>(
    me: NodeId,
    is_stopping: &AtomicBool,
    tasks: &Receiver<(StatementTask, LogReader<D>)>,
    answers: &ResultSender<StatementResponse>,
) {
    let mut reader = StatementReader::default();
    for (StatementTask { client, request, wanted, since }, log) in tasks {
        let deadline = Instant::now() + READ_TIMEOUT;
        let has_time = || Instant::now() < deadline && !is_stopping.load(Ordering::Relaxed);
        let response = if since.elapsed() < QUEUE_TIMEOUT && has_time() {
            match reader.read(&log, &wanted, has_time) {
                Ok(statement) => ShardResponse::Statement { request, statement },
                Err(e) => {
                    log::error!("{me}: no statement of account {}: {}", wanted.account, e.what());
                    empty_statement(request, End::Unreadable)
                }
            }
        } else {
            empty_statement(request, End::TimeUp)
        };
        answers.send((client, response));
    }
}
