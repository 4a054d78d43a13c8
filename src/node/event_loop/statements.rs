//! Answers requests for the last transfers of an account.
//!
//! The core answers them like a read of the balance. The server then lets a thread read the
//! transfers from the log, one request after the other, because that takes too long for its loop.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crossbeam::channel::Receiver;
use mio::Waker;

use crate::bank::numbered::statement::{End, Statement};
use crate::base::types::{AccountId, ClientId, MAX_HISTORY, NodeId, Slot};
use crate::base::worker::{ResultSender, Worker};
use crate::shard::history::statement::{Reader, Wanted};
use crate::shard::{Run, Shard};
use crate::two_phase::message::{Request, Response};
use crate::wal::{LogReader, SharedDisk, Wal};

/// How long reading a statement may take. It then has the transfers that were found.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a request may wait for the thread. Its client sends a new one soon after.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(4);
/// Requests that wait for the thread. Further ones get an answer without transfers.
const MAX_QUEUED_REQUESTS: usize = 64;

/// A request whose transfers are to be read.
struct Task {
    client: ClientId,
    request: u64,
    wanted: Wanted,
    since: Instant,
}

/// An answer without transfers.
fn nothing(request: u64, end: End) -> Response {
    Response::Statement { request, statement: Statement { end, ..Statement::default() } }
}

/// The requests that the core answers first.
#[derive(Default)]
pub(super) struct Asked {
    /// By client and number of the request: the account, and how many transfers.
    waiting: HashMap<(ClientId, u64), (AccountId, u32)>,
    /// The state with which the core answers in this turn: the last slot, and the transactions that
    /// the log does not list yet.
    state: (Slot, Vec<Run>),
    answered: Vec<Task>,
}

impl Asked {
    pub(crate) fn note(&mut self, client: ClientId, request: &Request) {
        if let Request::Statement { request, account, count } = request {
            self.waiting.insert((client, *request), (*account, (*count).min(MAX_HISTORY)));
        }
    }

    pub(crate) fn forget(&mut self, client: ClientId) {
        if !self.waiting.is_empty() {
            self.waiting.retain(|(other, _), _| *other != client);
        }
    }

    /// Remembers the state of the core, whose answers are about to leave.
    pub(crate) fn stepped(&mut self, shard: &Shard) {
        if !self.waiting.is_empty() {
            self.state = (shard.bank().applied(), shard.unwritten_commits().collect());
        }
    }

    /// Takes an answer of the core, unless it is for the client as it stands.
    pub(crate) fn complete(&mut self, client: ClientId, response: Response) -> Option<Response> {
        if self.waiting.is_empty() {
            return Some(response);
        }
        let asked = self.waiting.remove(&(client, response.number()));
        let (
            Some((account, count)),
            Response::Balance { request, balance: Ok(balance), reserved: Some(reserved) },
        ) = (asked, &response)
        else {
            return Some(response);
        };
        let (slot, unwritten) = self.state.clone();
        let wanted = Wanted { account, count: count as usize, money: balance + reserved, slot, unwritten };
        self.answered.push(Task { client, request: *request, wanted, since: Instant::now() });
        None
    }
}

/// The thread that reads statements. It starts with the first one.
pub(super) struct Statements<D> {
    me: NodeId,
    worker: Worker<(Task, LogReader<D>), Answer>,
    is_stopping: Arc<AtomicBool>,
}

type Answer = (ClientId, Response);

impl<D: SharedDisk> Statements<D> {
    pub(crate) fn new(me: NodeId, waker: Arc<Waker>) -> Statements<D> {
        Statements { me, worker: Worker::new(Some(me), "statements", waker), is_stopping: Arc::default() }
    }

    /// Gives the requests that the core has answered to the thread.
    pub(crate) fn begin(&mut self, asked: &mut Asked, wal: &Wal<D>) {
        let me = self.me;
        for task in std::mem::take(&mut asked.answered) {
            let Task { client, request, .. } = task;
            let is_stopping = self.is_stopping.clone();
            let started =
                self.worker.ensure_started(move |tasks, answers| run(me, &is_stopping, tasks, answers));
            if let Err(e) = started {
                log::error!("{me}: no thread for statements: {e}");
                self.worker.refuse((client, nothing(request, End::Unreadable)));
            } else if self.worker.queued() >= MAX_QUEUED_REQUESTS || !self.worker.submit((task, wal.reader()))
            {
                self.worker.refuse((client, nothing(request, End::TimeUp)));
            }
        }
    }

    /// The answers that are ready.
    pub(crate) fn answers(&self) -> impl Iterator<Item = Answer> + '_ {
        self.worker.results()
    }
}

/// Cuts the remaining tasks short, because the worker is dropped next and waits for them.
impl<D> Drop for Statements<D> {
    fn drop(&mut self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }
}

/// The loop of the thread.
fn run<D: SharedDisk>(
    me: NodeId,
    is_stopping: &AtomicBool,
    tasks: &Receiver<(Task, LogReader<D>)>,
    answers: &ResultSender<Answer>,
) {
    let mut reader = Reader::default();
    for (Task { client, request, wanted, since }, log) in tasks {
        let deadline = Instant::now() + READ_TIMEOUT;
        let has_time = || Instant::now() < deadline && !is_stopping.load(Ordering::Relaxed);
        let response = match since.elapsed() < QUEUE_TIMEOUT && has_time() {
            true => reader.read(&log, &wanted, has_time).map_or_else(
                |e| {
                    log::error!("{me}: no statement of account {}: {}", wanted.account, e.what());
                    nothing(request, End::Unreadable)
                },
                |statement| Response::Statement { request, statement },
            ),
            false => nothing(request, End::TimeUp),
        };
        answers.send((client, response));
    }
}
