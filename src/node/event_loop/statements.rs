//! Answers requests for the last transfers of an account.
//!
//! The core answers them like a read of the balance. The server then lets a thread read the
//! transfers from the log, one request after the other, because that takes too long for its loop.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam::channel::{Receiver, Sender, bounded, unbounded};
use mio::Waker;

use crate::bank::numbered::statement::{End, Statement};
use crate::shard::statement::{Reader, Wanted};
use crate::shard::{Run, Shard};
use crate::two_phase::message::{Request, Response};
use crate::types::{AccountId, ClientId, MAX_HISTORY, NodeId, Slot};
use crate::wal::{LogReader, SharedDisk, Wal};

/// How long reading a statement may take. It then has the transfers that were found.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long a request may wait for the thread. Its client sends a new one soon after.
const WAIT: Duration = Duration::from_secs(4);
/// Requests that wait for the thread. Further ones get an answer without transfers.
const WAITING: usize = 64;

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
        let (Some((account, count)), Response::FullBalance { request, balance, reserved }) =
            (asked, &response)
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
    waker: Arc<Waker>,
    thread: Option<Thread<D>>,
    answered: Sender<Answer>,
    answers: Receiver<Answer>,
}

type Answer = (ClientId, Response);

struct Thread<D> {
    tasks: Sender<(Task, LogReader<D>)>,
    stops: Arc<AtomicBool>,
    handle: JoinHandle<()>,
}

impl<D: SharedDisk> Statements<D> {
    pub(crate) fn new(me: NodeId, waker: Arc<Waker>) -> Statements<D> {
        let (answered, answers) = unbounded();
        Statements { me, waker, thread: None, answered, answers }
    }

    /// Gives the requests that the core has answered to the thread.
    pub(crate) fn begin(&mut self, asked: &mut Asked, wal: &Wal<D>) {
        for task in std::mem::take(&mut asked.answered) {
            let (client, request) = (task.client, task.request);
            if self.thread.is_none() {
                self.start();
            }
            let answer = match &self.thread {
                Some(thread) if thread.tasks.try_send((task, wal.reader())).is_ok() => continue,
                Some(_) => nothing(request, End::TimeUp),
                None => nothing(request, End::Unreadable),
            };
            // The receiver is in this struct.
            let _ = self.answered.send((client, answer));
        }
    }

    /// The answers that are ready.
    pub(crate) fn answers(&self) -> impl Iterator<Item = Answer> + '_ {
        self.answers.try_iter()
    }

    fn start(&mut self) {
        let (tasks, waiting) = bounded::<(Task, LogReader<D>)>(WAITING);
        let (me, waker, answers) = (self.me, self.waker.clone(), self.answered.clone());
        let stops = Arc::new(AtomicBool::new(false));
        let stopped = stops.clone();
        let reads = move || {
            let mut reader = Reader::default();
            for (Task { client, request, wanted, since }, log) in waiting {
                let until = Instant::now() + PATIENCE;
                let goes_on = || Instant::now() < until && !stopped.load(Ordering::Relaxed);
                let response = match since.elapsed() < WAIT && goes_on() {
                    true => reader.read(&log, &wanted, goes_on).map_or_else(
                        |e| {
                            log::error!("{me}: no statement of account {}: {}", wanted.account, e.what());
                            nothing(request, End::Unreadable)
                        },
                        |statement| Response::Statement { request, statement },
                    ),
                    false => nothing(request, End::TimeUp),
                };
                let _ = answers.send((client, response));
                let _ = waker.wake();
            }
        };
        let started = std::thread::Builder::new().name(format!("{me} statements")).spawn(reads);
        match started {
            Ok(handle) => self.thread = Some(Thread { tasks, stops, handle }),
            Err(e) => log::error!("{me}: no thread for statements: {e}"),
        }
    }
}

/// The thread uses the directory, which may be opened again at once.
impl<D> Drop for Statements<D> {
    fn drop(&mut self) {
        if let Some(Thread { tasks, stops, handle }) = self.thread.take() {
            stops.store(true, Ordering::Relaxed);
            drop(tasks);
            if handle.join().is_err() {
                log::error!("{}: the thread for statements has panicked; see its message above", self.me);
            }
        }
    }
}
