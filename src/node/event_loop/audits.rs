//! Answers the requests of audits and backups on a separate thread, because they read files and
//! list all accounts.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crossbeam::channel::Receiver;
use mio::Waker;

use super::admin::ReplyTo;
use super::backups;
use crate::base::types::{NodeId, Value};
use crate::base::worker::{ResultSender, Worker};
use crate::journal::{AuditAnswer, AuditQuestion, Disclosure, Pages};
use crate::net::admin::backup::BackupQuestion;
use crate::net::admin::command::Report;
use crate::net::connections::Context;
use crate::net::security::users;
use crate::shard::Shard;
use crate::wal::{Disk, SharedDisk};

/// The maximum number of queued requests. An auditor sends one at a time.
const MAX_QUEUED_QUESTIONS: usize = 64;

enum Question {
    /// A request of an audit, with a snapshot of the shard's state if the request begins an audit.
    Audit(AuditQuestion, Option<Box<Disclosure>>),
    Backup(BackupQuestion),
}

enum Job {
    Answer(ReplyTo, Question),
    /// Drop the state of the connection with this token, which has closed.
    Forget(usize),
}

/// A handle to the thread for audits and backups. The thread starts with the first request.
pub(super) struct Audits {
    me: NodeId,
    /// The path of `users.toml`, in a secured bank.
    users: Option<PathBuf>,
    worker: Worker<Job, (ReplyTo, Report)>,
}

impl Audits {
    pub(super) fn new(me: NodeId, waker: Arc<Waker>, context: &Context) -> Audits {
        let users = context.security().map(|security| security.dir().join(users::FILE));
        Audits { me, users, worker: Worker::new(Some(me), "audits", waker) }
    }

    /// Passes a request of an audit to the thread. [`Audits::next_report`] later returns its
    /// report.
    pub(super) fn ask(
        &mut self,
        reply: ReplyTo,
        question: AuditQuestion,
        shard: &Shard,
        disk: &impl SharedDisk,
    ) {
        let state = match question {
            AuditQuestion::Begin if !shard.bank().ledger().map().cuts().is_empty() => {
                let why =
                    "the bank has grown, and auditors of older releases know no splits; upgrade this program";
                return self.worker.refuse((reply, Report::Failed(format!("{}: {why}", self.me))));
            }
            AuditQuestion::Begin => Some(Disclosure::of(shard).without_votes().into()),
            AuditQuestion::BeginWithVotes => Some(Disclosure::of(shard).into()),
            AuditQuestion::Continue | AuditQuestion::Read(_) | AuditQuestion::Verify(_) => None,
        };
        self.pass(reply, Question::Audit(question, state), disk);
    }

    /// Passes a request of a backup to the thread.
    pub(super) fn ask_for_backup(
        &mut self,
        reply: ReplyTo,
        question: BackupQuestion,
        disk: &impl SharedDisk,
    ) {
        self.pass(reply, Question::Backup(question), disk);
    }

    fn pass(&mut self, reply: ReplyTo, question: Question, disk: &impl SharedDisk) {
        let me = self.me;
        let disk = disk.clone();
        let users = self.users.clone();
        let started =
            self.worker.ensure_started(move |jobs, reports| run(me, &disk, users.as_deref(), jobs, reports));
        let why = match started {
            Ok(()) if self.worker.queued() < MAX_QUEUED_QUESTIONS => {
                self.worker.submit(Job::Answer(reply, question));
                return;
            }
            Ok(()) => "too many audits and backups run at once; try again later".into(),
            Err(e) => format!("no thread for audits: {e}"),
        };
        self.worker.refuse((reply, Report::Failed(format!("{me}: {why}"))));
    }

    /// Frees the snapshot and the frozen log of a connection that has closed.
    pub(super) fn forget(&self, token: usize) {
        self.worker.submit(Job::Forget(token));
    }

    pub(super) fn next_report(&self) -> Option<(ReplyTo, Report)> {
        self.worker.results().next()
    }
}

/// Runs the loop of the thread.
fn run(
    me: NodeId,
    disk: &impl SharedDisk,
    users: Option<&Path>,
    jobs: &Receiver<Job>,
    reports: &ResultSender<(ReplyTo, Report)>,
) {
    let mut states: BTreeMap<Option<usize>, (Option<Pages>, backups::FrozenLog)> = BTreeMap::new();
    for job in jobs {
        match job {
            Job::Forget(token) => _ = states.remove(&Some(token)),
            Job::Answer(reply, question) => {
                let token = if let ReplyTo::Connection(token) = reply { Some(token) } else { None };
                let (pages, log) = states.entry(token).or_default();
                let report = match question {
                    Question::Audit(question, state) => {
                        answer(disk, question, state, pages).map(Report::Audit)
                    }
                    Question::Backup(question) => {
                        backups::answer(disk, users, question, log).map(Report::Backup)
                    }
                };
                reports.send((reply, report.unwrap_or_else(|e| Report::Failed(format!("{me}: {e}")))));
            }
        }
    }
}

/// Answers one request of an audit. `state` is a new snapshot if the request begins an audit.
/// `pages` holds the remaining pages of this auditor's snapshot.
fn answer(
    disk: &impl Disk,
    question: AuditQuestion,
    state: Option<Box<Disclosure>>,
    pages: &mut Option<Pages>,
) -> io::Result<AuditAnswer> {
    if let AuditQuestion::Read(extent) = question {
        return extent.read(disk).map(|bytes| AuditAnswer::Bytes(Value(bytes.into())));
    }
    if let Some(state) = state {
        *pages = Some(state.pages(disk)?);
    }
    let page = pages.as_mut().ok_or_else(|| io::Error::other("this connection has begun no audit"))?.next();
    if page.is_none() {
        *pages = None;
    }
    Ok(page.unwrap_or(AuditAnswer::End))
}
