//! The disk of a running server, read over the network.
//!
//! Each time the disk is opened, it shows the log frozen at one point in time (`wal::freeze`). The
//! server reads that frozen log itself, and answers queries about it (`admin::backup_log`).

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;

use crate::base::codec;
use crate::base::types::{NodeId, ShardId};
use crate::journal::cold::reported_error;
use crate::journal::{AuditAnswer, AuditRequest, JournalCopy};
use crate::operate::read_ahead::{ReadAhead, reads_of};
use crate::shard::EventChunk;
use crate::transport::admin::backup::{BackupAnswer, BackupRequest};
use crate::transport::admin::backup_log::{LogRequest, LogRequester};
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::connection::{AdminConnection, AskError};
use crate::transport::admin::status::Status;
use crate::transport::connections::Context;
use crate::wal::FrozenDisk;

/// The time that a server may take for one answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// The assumed rate at which a server reads a log to open it. The timeout of that request grows
/// accordingly.
const OPENED_BYTES_PER_SECOND: u64 = 20_000_000;
/// A server whose request takes at least this long to fail is not contacted again. A server that
/// fails immediately may just be restarting.
const SLOW_FAILURE: Duration = Duration::from_secs(1);
/// The first sample includes the connection's handshake, and a busy server delays any of them.
const ROUND_TRIP_SAMPLES: usize = 4;

/// A server, and the connection to it.
pub(super) struct RemoteServer {
    pub id: NodeId,
    pub shard: ShardId,
    /// See [`Status::runs_the_last_release`].
    pub runs_the_last_release: bool,
    /// The size of the log that the server froze last.
    frozen_bytes: Cell<u64>,
    context: Rc<Context>,
    connection: RefCell<Option<ReadAhead>>,
    /// The error after which the server is no longer contacted.
    given_up: RefCell<Option<AskError>>,
    /// The bytes of logs and snapshots that the server has sent.
    pub log_bytes: Cell<u64>,
    /// The bytes of the journal that the server has sent.
    pub journal_bytes: Cell<u64>,
}

/// Returns the error for an answer that does not match its request.
pub(super) fn unexpected_answer() -> io::Error {
    io::Error::other("the server sent an unexpected answer")
}

impl RemoteServer {
    pub(super) fn new(context: Rc<Context>, status: &Status) -> RemoteServer {
        RemoteServer {
            id: status.server,
            shard: context.roster().shard_of(status.server),
            runs_the_last_release: status.runs_the_last_release(),
            frozen_bytes: Cell::new(0),
            context,
            connection: RefCell::new(None),
            given_up: RefCell::new(None),
            log_bytes: Cell::new(0),
            journal_bytes: Cell::new(0),
        }
    }

    /// Returns the answer to the first of the `commands`, as [`ReadAhead::ask`] does. If a
    /// connection that has worked before breaks, this reconnects once.
    fn command(&self, commands: &[AdminCommand]) -> io::Result<AdminReport> {
        if let Some(why) = self.given_up.borrow().clone() {
            return Err(io::Error::other(why));
        }
        let begun = Instant::now();
        let kept = self.connection.take();
        let is_new = kept.is_none();
        let connection = kept.map_or_else(
            || AdminConnection::open(&self.context, self.id, ANSWER_TIMEOUT).map(ReadAhead::new),
            Ok,
        );
        let opens = matches!(commands[0], AdminCommand::Backup(BackupRequest::Log(LogRequest::Summary)));
        let opened_bytes = if opens { self.frozen_bytes.get() } else { 0 };
        let timeout = ANSWER_TIMEOUT + Duration::from_secs(opened_bytes / OPENED_BYTES_PER_SECOND);
        match connection.and_then(|mut connection| Ok((connection.ask(commands, timeout)?, connection))) {
            Ok((report, connection)) => {
                self.connection.replace(Some(connection));
                if let AdminReport::Failed(why) = report { Err(reported_error(why)) } else { Ok(report) }
            }
            Err(e) if begun.elapsed() >= SLOW_FAILURE => {
                self.given_up.replace(Some(e.clone()));
                Err(io::Error::other(e))
            }
            Err(e) if is_new => Err(io::Error::other(e)),
            Err(_) => self.command(commands),
        }
    }

    pub(super) fn ask(&self, request: BackupRequest) -> io::Result<BackupAnswer> {
        match self.command(&[AdminCommand::Backup(request)])? {
            AdminReport::Backup(answer) => Ok(answer),
            _ => Err(unexpected_answer()),
        }
    }

    /// Measures the round trip to the server, which is [`Duration::MAX`] if it does not answer.
    pub(super) fn round_trip(&self) -> Duration {
        let mut shortest = Duration::MAX;
        for _ in 0..ROUND_TRIP_SAMPLES {
            let begun = Instant::now();
            if self.ask(BackupRequest::Users).is_err() {
                break;
            }
            shortest = shortest.min(begun.elapsed());
        }
        shortest
    }

    /// Returns a function that queries the log that the server froze last.
    pub(super) fn log(self: &Rc<RemoteServer>, progress: ProgressBar) -> LogRequester {
        let server = self.clone();
        Rc::new(move |requests| {
            let commands: Vec<_> =
                requests.iter().map(|request| AdminCommand::Backup(BackupRequest::Log(*request))).collect();
            let AdminReport::Backup(BackupAnswer::Log(answer)) = server.command(&commands)? else {
                return Err(unexpected_answer());
            };
            let bytes = codec::encoded_len(&answer) as u64;
            server.log_bytes.update(|sum| sum + bytes);
            progress.inc(bytes);
            Ok(answer)
        })
    }

    /// Like [`RemoteServer::journal`], but includes the events that are in no file yet.
    pub(super) fn journal_with_tail(self: &Rc<RemoteServer>) -> JournalCopy {
        // Fetch the tail first, so that the files listed afterwards have all events before it.
        let tail = self.unwritten_events();
        let mut copy = self.journal();
        match tail {
            Ok(tail) => copy.tail = tail,
            Err(e) => log::debug!("{} does not send its newest events: {e}", self.id),
        }
        copy
    }

    fn unwritten_events(&self) -> io::Result<Vec<EventChunk>> {
        let mut tail = Vec::new();
        let mut request = AuditRequest::BeginWithVotes;
        loop {
            match self.command(&[AdminCommand::Audit(request)])? {
                AdminReport::Audit(AuditAnswer::End) => return Ok(tail),
                AdminReport::Audit(AuditAnswer::Tail(pieces)) => {
                    for (start, end, bytes) in pieces {
                        self.journal_bytes.update(|sum| sum + bytes.len() as u64);
                        tail.push(EventChunk { start, end, bytes });
                    }
                }
                AdminReport::Audit(_) => {}
                _ => return Err(unexpected_answer()),
            }
            request = AuditRequest::Continue;
        }
    }

    /// Lists the current files of the server's journal, and returns a copy that reads them over the
    /// network.
    pub(super) fn journal(self: &Rc<RemoteServer>) -> JournalCopy {
        let server = self.clone();
        let read = move |extent| match server.command(&reads_of(extent))? {
            AdminReport::Audit(AuditAnswer::Bytes(bytes)) => {
                server.journal_bytes.update(|sum| sum + bytes.len() as u64);
                Ok(bytes.0.to_vec())
            }
            _ => Err(unexpected_answer()),
        };
        let mut copy = JournalCopy::new(self.id.to_string(), read);
        while copy.failure.is_none() {
            let from = copy.inventory.files.last().map_or(0, |file| file.position + 1);
            match self.ask(BackupRequest::Journal { from }) {
                Ok(BackupAnswer::Journal(files)) if files.is_empty() => break,
                Ok(BackupAnswer::Journal(files)) => copy.inventory.files.extend(files),
                other => copy.failure = Some(other.err().unwrap_or_else(unexpected_answer)),
            }
        }
        copy
    }
}

/// Freezes the current log of a server, and returns it as a disk. The disk lists all files, but has
/// the contents of only the small ones. [`RemoteServer::log`] queries the others.
pub(super) fn freeze(server: &RemoteServer) -> FrozenDisk {
    let files = match server.ask(BackupRequest::Freeze) {
        Ok(BackupAnswer::Frozen(files)) => Ok(files),
        other => Err(other.err().unwrap_or_else(unexpected_answer)),
    };
    server.frozen_bytes.set(files.iter().flatten().map(|file| file.length).sum());
    FrozenDisk::new(files, |_| Err(io::Error::other("only the server reads this file")))
}
