//! Answers the requests of audits and backups on a separate thread, because they read files and
//! list all accounts. The thread also reads files for operators who list the log.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crossbeam::channel::{Receiver, bounded};
use mio::Waker;

use super::admin::ReportDestination;
use super::backups;
use super::listing::Listed;
use crate::base::types::{NodeId, Value};
use crate::base::vec_map::VecMap;
use crate::journal::{AuditAnswer, AuditPages, AuditRequest, AuditedState, JournalRange};
use crate::net::security::users;
use crate::shard::Shard;
use crate::support::worker::{ResultSender, Worker};
use crate::transport::admin::backup::{BackupAnswer, BackupRequest};
use crate::transport::admin::command::{AdminReport, wal_report};
use crate::transport::connections::Context;
use crate::wal::{Disk, SharedDisk};

/// The maximum number of queued requests. An audit or a backup has a few under way.
const MAX_QUEUED_REQUESTS: usize = 64;

enum AuditThreadRequest {
    /// A request of an audit, with a copy of the shard's state if the request begins an audit.
    Audit(AuditRequest, Option<Box<AuditedState>>),
    Backup(BackupRequest),
    Events(JournalRange),
    /// Store the time up to which a followed backup is complete, in seconds since 1970.
    Followed(u64),
    Listing(Box<Listed>),
    WalReport,
}

enum AuditJob {
    Answer(ReportDestination, AuditThreadRequest),
    /// Drop the state of the connection with this token, which has closed.
    Forget(usize),
}

/// A handle to the thread for audits and backups. The thread starts with the first request.
pub(super) struct Audits {
    me: NodeId,
    /// The path of `users.toml`, in a secured bank.
    users: Option<PathBuf>,
    worker: Worker<AuditJob, (ReportDestination, AdminReport)>,
}

impl Audits {
    pub(super) fn new(me: NodeId, waker: Arc<Waker>, context: &Context) -> Audits {
        let users = context.security().map(|security| security.dir().join(users::FILE));
        Audits { me, users, worker: Worker::new(Some(me), "audits", waker) }
    }

    /// Passes a request of an audit to the thread. [`Audits::next_report`] later returns its
    /// report.
    pub(super) fn submit_audit(
        &mut self,
        reply: ReportDestination,
        request: AuditRequest,
        shard: &Shard,
        disk: &impl SharedDisk,
    ) {
        let state = match request {
            AuditRequest::BeginWithVotes => Some(AuditedState::of(shard).into()),
            AuditRequest::Continue | AuditRequest::Read(_) | AuditRequest::Verify(_) => None,
        };
        self.enqueue(reply, AuditThreadRequest::Audit(request, state), disk);
    }

    /// Passes a request of a backup to the thread.
    pub(super) fn submit_backup(
        &mut self,
        reply: ReportDestination,
        request: BackupRequest,
        disk: &impl SharedDisk,
    ) {
        self.enqueue(reply, AuditThreadRequest::Backup(request), disk);
    }

    pub(super) fn submit_events(
        &mut self,
        reply: ReportDestination,
        range: JournalRange,
        disk: &impl SharedDisk,
    ) {
        self.enqueue(reply, AuditThreadRequest::Events(range), disk);
    }

    /// Stores the time up to which a followed backup is complete.
    pub(super) fn store_followed(&mut self, seconds: u64, disk: &impl SharedDisk) {
        let (nobody, _) = bounded(1);
        self.enqueue(ReportDestination::Channel(nobody), AuditThreadRequest::Followed(seconds), disk);
    }

    pub(super) fn submit_listing(
        &mut self,
        reply: ReportDestination,
        listed: Listed,
        disk: &impl SharedDisk,
    ) {
        self.enqueue(reply, AuditThreadRequest::Listing(listed.into()), disk);
    }

    pub(super) fn submit_wal_report(&mut self, reply: ReportDestination, disk: &impl SharedDisk) {
        self.enqueue(reply, AuditThreadRequest::WalReport, disk);
    }

    fn enqueue(&mut self, reply: ReportDestination, request: AuditThreadRequest, disk: &impl SharedDisk) {
        let me = self.me;
        let disk = disk.clone();
        let users = self.users.clone();
        let started =
            self.worker.ensure_started(move |jobs, reports| run(me, &disk, users.as_deref(), jobs, reports));
        let why = match started {
            Ok(()) if self.worker.queued() < MAX_QUEUED_REQUESTS => {
                self.worker.submit(AuditJob::Answer(reply, request));
                return;
            }
            Ok(()) => "too many audits and backups run at once; try again later".into(),
            Err(e) => format!("cannot start the thread for audits: {e}"),
        };
        self.worker.refuse((reply, AdminReport::Failed(format!("{me}: {why}"))));
    }

    /// Frees the audited state and the frozen log of a connection that has closed.
    pub(super) fn forget(&self, token: usize) {
        self.worker.submit(AuditJob::Forget(token));
    }

    pub(super) fn next_report(&self) -> Option<(ReportDestination, AdminReport)> {
        self.worker.results().next()
    }
}

/// Runs the loop of the thread.
fn run(
    me: NodeId,
    disk: &impl SharedDisk,
    users: Option<&Path>,
    jobs: &Receiver<AuditJob>,
    reports: &ResultSender<(ReportDestination, AdminReport)>,
) {
    let mut states: VecMap<Option<usize>, (Option<AuditPages>, backups::FrozenLog)> = VecMap::new();
    for job in jobs {
        match job {
            AuditJob::Forget(token) => _ = states.remove(&Some(token)),
            AuditJob::Answer(reply, request) => {
                let token = if let ReportDestination::Connection(token) = reply { Some(token) } else { None };
                let (pages, log) = states.entry(token).or_default();
                let report = match request {
                    AuditThreadRequest::Audit(request, state) => {
                        answer(disk, request, state, pages).map(AdminReport::Audit)
                    }
                    AuditThreadRequest::Backup(request) => {
                        backups::answer(disk, users, request, log).map(AdminReport::Backup)
                    }
                    AuditThreadRequest::Events(range) => range
                        .read(disk)
                        .map(|bytes| AdminReport::Backup(BackupAnswer::Bytes(Value(bytes.into())))),
                    AuditThreadRequest::Followed(seconds) => {
                        backups::record_followed_backup(disk, seconds);
                        Ok(AdminReport::Done)
                    }
                    AuditThreadRequest::Listing(listed) => Ok(listed.finish(disk)),
                    AuditThreadRequest::WalReport => Ok(wal_report(me, disk)),
                };
                reports.send((reply, report.unwrap_or_else(|e| AdminReport::Failed(format!("{me}: {e}")))));
            }
        }
    }
}

/// Answers one request of an audit. `state` is a new copy of the shard's state if the request
/// begins an audit. `pages` holds the remaining pages of this auditor's copy.
fn answer(
    disk: &impl Disk,
    request: AuditRequest,
    state: Option<Box<AuditedState>>,
    pages: &mut Option<AuditPages>,
) -> io::Result<AuditAnswer> {
    if let AuditRequest::Read(extent) = request {
        return extent.read(disk).map(|bytes| AuditAnswer::Bytes(Value(bytes.into())));
    }
    if let Some(state) = state {
        *pages = Some(state.pages(disk)?);
    }
    let page = pages
        .as_mut()
        .ok_or_else(|| io::Error::other("no audit is in progress on this connection; run the command again"))?
        .next();
    if page.is_none() {
        *pages = None;
    }
    Ok(page.unwrap_or(AuditAnswer::End))
}
