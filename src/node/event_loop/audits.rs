//! Answers the questions of audits and backups on a thread, because they read files and list all
//! accounts.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;

use crossbeam::channel::{Receiver, Sender, unbounded};
use mio::Waker;

use super::admin::ReplyTo;
use super::backups;
use crate::admin::backup::BackupQuestion;
use crate::admin::command::Report;
use crate::journal::{AuditAnswer, AuditQuestion, Disclosure, Pages};
use crate::net::connections::Context;
use crate::security::users;
use crate::shard::Shard;
use crate::types::{NodeId, Value};
use crate::wal::{Disk, SharedDisk};

/// The number of questions that may wait. An auditor asks one at a time.
const WAITING: usize = 64;

enum Question {
    /// With the state that the question takes.
    Audit(AuditQuestion, Option<Box<Disclosure>>),
    Backup(BackupQuestion),
}

enum Job {
    Answer(ReplyTo, Question),
    /// This connection has ended.
    Forget(usize),
}

/// The thread for audits. It starts with the first question.
pub(super) struct Audits {
    me: NodeId,
    waker: Arc<Waker>,
    /// The path of `users.toml`, in a secured bank.
    users: Option<PathBuf>,
    thread: Option<(Sender<Job>, JoinHandle<()>)>,
    answered: Sender<(ReplyTo, Report)>,
    answers: Receiver<(ReplyTo, Report)>,
}

impl Audits {
    pub(super) fn new(me: NodeId, waker: Arc<Waker>, context: &Context) -> Audits {
        let users = context.security().map(|security| security.dir().join(users::FILE));
        let (answered, answers) = unbounded();
        Audits { me, waker, users, thread: None, answered, answers }
    }

    /// Passes a question to the thread. Its report comes from [`Audits::next_report`].
    pub(super) fn ask(
        &mut self,
        reply: ReplyTo,
        question: AuditQuestion,
        shard: &Shard,
        disk: &impl SharedDisk,
    ) {
        let state = match question {
            AuditQuestion::Begin => Some(Disclosure::of(shard).without_votes().into()),
            AuditQuestion::BeginWithVotes => Some(Disclosure::of(shard).into()),
            AuditQuestion::Continue | AuditQuestion::Read(_) => None,
        };
        self.pass(reply, Question::Audit(question, state), disk);
    }

    /// Passes the question of a backup to the thread.
    pub(super) fn ask_for_backup(
        &mut self,
        reply: ReplyTo,
        question: BackupQuestion,
        disk: &impl SharedDisk,
    ) {
        self.pass(reply, Question::Backup(question), disk);
    }

    fn pass(&mut self, reply: ReplyTo, question: Question, disk: &impl SharedDisk) {
        let started = if self.thread.is_none() { self.start(disk.clone()) } else { Ok(()) };
        let why = match (&self.thread, started) {
            (Some((jobs, _)), _) if jobs.len() < WAITING => {
                // The thread ends only after this sender.
                let _ = jobs.send(Job::Answer(reply, question));
                return;
            }
            (_, Err(e)) => format!("no thread for audits: {e}"),
            _ => "too many audits and backups run at once; try again later".into(),
        };
        // The receiver is in this struct.
        let _ = self.answered.send((reply, Report::Failed(format!("{}: {why}", self.me))));
    }

    /// Frees the state that a connection has taken.
    pub(super) fn forget(&self, token: usize) {
        self.thread.iter().for_each(|(jobs, _)| _ = jobs.send(Job::Forget(token)));
    }

    pub(super) fn next_report(&self) -> Option<(ReplyTo, Report)> {
        self.answers.try_recv().ok()
    }

    fn start(&mut self, disk: impl SharedDisk) -> io::Result<()> {
        let (jobs, waiting) = unbounded();
        let (me, waker, answered) = (self.me, self.waker.clone(), self.answered.clone());
        let users = self.users.clone();
        let works = move || {
            let mut states: BTreeMap<Option<usize>, Option<Pages>> = BTreeMap::new();
            for job in waiting {
                match job {
                    Job::Forget(token) => _ = states.remove(&Some(token)),
                    Job::Answer(reply, question) => {
                        let token = if let ReplyTo::Connection(token) = reply { Some(token) } else { None };
                        let answer = match question {
                            Question::Audit(question, state) => {
                                answer(&disk, question, state, states.entry(token).or_default())
                                    .map(Report::Audit)
                            }
                            Question::Backup(question) => {
                                backups::answer(&disk, users.as_deref(), question).map(Report::Backup)
                            }
                        };
                        let report = answer.unwrap_or_else(|e| Report::Failed(format!("{me}: {e}")));
                        // These fail only if the event loop has ended.
                        let _ = answered.send((reply, report));
                        let _ = waker.wake();
                    }
                }
            }
        };
        self.thread = Some((jobs, std::thread::Builder::new().name(format!("{me} audits")).spawn(works)?));
        Ok(())
    }
}

/// `pages` are the remaining ones of the state that this auditor has taken.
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

/// The thread uses the directory, which may be opened again at once.
impl Drop for Audits {
    fn drop(&mut self) {
        if let Some((jobs, handle)) = self.thread.take() {
            drop(jobs);
            if handle.join().is_err() {
                log::error!("{}: the thread for audits has panicked; see its message above", self.me);
            }
        }
    }
}
