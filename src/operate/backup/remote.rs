//! The disk of a running server, read over the network.
//!
//! Each opening sees the log of one moment (`wal::freeze`). The server opens that log itself, and
//! answers questions about it (`admin::backup_log`).
//!
//! A server of release 0.3.0 cannot do that. Its files are fetched block by block when they are
//! read, and kept in a temporary file. A block that any opening has fetched before, also from
//! another server of the cluster, is only compared by its fingerprint.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::rc::Rc;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;

use crate::base::codec;
use crate::base::codec::WireFeature;
use crate::base::types::{NodeId, ShardId};
use crate::journal::cold::reported_error;
use crate::journal::{AuditAnswer, AuditQuestion, JournalCopy};
use crate::net::admin::backup::{BLOCK_BYTES, BackupAnswer, BackupQuestion, fingerprint};
use crate::net::admin::backup_log::{AskLog, LogQuestion};
use crate::net::admin::command::{AdminCommand, Report};
use crate::net::admin::connection::{AdminConnection, AskError};
use crate::net::admin::status::Status;
use crate::net::connections::Context;
use crate::shard::Piece;
use crate::wal::{FrozenDisk, FrozenFile};

/// How long a server may take for one answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// A server reads all of a log to open it, and gets another second for every so many bytes.
const OPENED_BYTES_PER_SECOND: u64 = 20_000_000;
/// A server that takes so long to fail is not asked again. One that fails at once may be
/// restarting.
const SLOW_FAILURE: Duration = Duration::from_secs(1);
/// The first block of a file is its header, which differs from server to server.
const HEADER_BYTES: u64 = 4096;

/// A server, and the connection to it.
pub(super) struct Server {
    pub id: NodeId,
    pub shard: ShardId,
    /// Whether it knows [`BackupQuestion::Log`].
    opens_logs: bool,
    /// The size of the log that it has frozen last.
    frozen_bytes: Cell<u64>,
    context: Rc<Context>,
    connection: RefCell<Option<AdminConnection>>,
    /// Why the server is not asked any more.
    given_up: RefCell<Option<AskError>>,
    /// The bytes of logs and snapshots that it has sent, and those of the journal.
    pub log_bytes: Cell<u64>,
    pub journal_bytes: Cell<u64>,
}

pub(super) fn another_answer() -> io::Error {
    io::Error::other("the server answered another question")
}

impl Server {
    pub(super) fn new(context: Rc<Context>, status: &Status) -> Server {
        let (connection, given_up, log_bytes, journal_bytes) = Default::default();
        Server {
            id: status.server,
            shard: context.roster().shard_of(status.server),
            opens_logs: status.speaks(WireFeature::OpenedLogs),
            frozen_bytes: Cell::new(0),
            context,
            connection,
            given_up,
            log_bytes,
            journal_bytes,
        }
    }

    /// A connection that has worked before is replaced once if it breaks.
    fn command(&self, command: &AdminCommand) -> io::Result<Report> {
        if let Some(why) = self.given_up.borrow().clone() {
            return Err(io::Error::other(why));
        }
        let begun = Instant::now();
        let kept = self.connection.take();
        let is_new = kept.is_none();
        let connection =
            kept.map_or_else(|| AdminConnection::open(&self.context, self.id, ANSWER_TIMEOUT), Ok);
        let opens = matches!(command, AdminCommand::Backup(BackupQuestion::Log(LogQuestion::Summary)));
        let opened_bytes = if opens { self.frozen_bytes.get() } else { 0 };
        let timeout = ANSWER_TIMEOUT + Duration::from_secs(opened_bytes / OPENED_BYTES_PER_SECOND);
        match connection.and_then(|mut connection| Ok((connection.ask_within(command, timeout)?, connection)))
        {
            Ok((report, connection)) => {
                self.connection.replace(Some(connection));
                if let Report::Failed(why) = report { Err(reported_error(why)) } else { Ok(report) }
            }
            Err(e) if begun.elapsed() >= SLOW_FAILURE => {
                self.given_up.replace(Some(e.clone()));
                Err(io::Error::other(e))
            }
            Err(e) if is_new => Err(io::Error::other(e)),
            Err(_) => self.command(command),
        }
    }

    pub(super) fn ask(&self, question: BackupQuestion) -> io::Result<BackupAnswer> {
        match self.command(&AdminCommand::Backup(question))? {
            Report::Backup(answer) => Ok(answer),
            _ => Err(another_answer()),
        }
    }

    /// Asks about the log that the server has frozen last, if its release can open that.
    pub(super) fn log(self: &Rc<Server>, progress: ProgressBar) -> Option<AskLog> {
        let server = self.opens_logs.then(|| self.clone())?;
        Some(Rc::new(move |question| {
            let BackupAnswer::Log(answer) = server.ask(BackupQuestion::Log(question))? else {
                return Err(another_answer());
            };
            let bytes = codec::encoded_len(&answer) as u64;
            server.log_bytes.update(|sum| sum + bytes);
            progress.inc(bytes);
            Ok(answer)
        }))
    }

    /// Like [`Server::journal`], with the events that are in no file yet.
    pub(super) fn journal_with_tail(self: &Rc<Server>) -> JournalCopy {
        // The files that are listed afterwards have all events before the tail.
        let tail = self.unwritten_events();
        let mut copy = self.journal();
        match tail {
            Ok(tail) => copy.tail = tail,
            Err(e) => log::debug!("{} does not send its newest events: {e}", self.id),
        }
        copy
    }

    fn unwritten_events(&self) -> io::Result<Vec<Piece>> {
        let mut tail = Vec::new();
        let mut question = if self.opens_logs { AuditQuestion::BeginWithVotes } else { AuditQuestion::Begin };
        loop {
            match self.command(&AdminCommand::Audit(question))? {
                Report::Audit(AuditAnswer::End) => return Ok(tail),
                Report::Audit(AuditAnswer::Tail(pieces)) => {
                    for (start, end, bytes) in pieces {
                        self.journal_bytes.update(|sum| sum + bytes.len() as u64);
                        tail.push(Piece { start, end, bytes });
                    }
                }
                Report::Audit(_) => {}
                _ => return Err(another_answer()),
            }
            question = AuditQuestion::Continue;
        }
    }

    /// The files of the server's journal as they are now.
    pub(super) fn journal(self: &Rc<Server>) -> JournalCopy {
        let server = self.clone();
        let read = move |extent| match server.command(&AdminCommand::Audit(AuditQuestion::Read(extent)))? {
            Report::Audit(AuditAnswer::Bytes(bytes)) => {
                server.journal_bytes.update(|sum| sum + bytes.len() as u64);
                Ok(bytes.0.to_vec())
            }
            _ => Err(another_answer()),
        };
        let mut copy = JournalCopy::new(self.id.to_string(), read);
        while copy.failure.is_none() {
            let from = copy.inventory.files.last().map_or(0, |file| file.position + 1);
            match self.ask(BackupQuestion::Journal { from }) {
                Ok(BackupAnswer::Journal(files)) if files.is_empty() => break,
                Ok(BackupAnswer::Journal(files)) => copy.inventory.files.extend(files),
                other => copy.failure = Some(other.err().unwrap_or_else(another_answer)),
            }
        }
        copy
    }
}

/// A block in the temporary file.
#[derive(Clone, Copy)]
struct Block {
    at: u64,
    fingerprint: [u8; 32],
}

/// The shard, the server unless all of them have the same bytes, the file, and the offset.
type BlockName = (ShardId, Option<NodeId>, String, u64);

/// The blocks that were fetched. Memory would have to hold each log once for every server.
pub(super) struct BlockCache {
    file: File,
    length: Cell<u64>,
    latest: RefCell<BTreeMap<BlockName, Block>>,
    progress: ProgressBar,
    /// Why the file cannot be written. To readers, that looks like a fault of a server.
    pub failure: RefCell<Option<io::Error>>,
}

impl BlockCache {
    pub(super) fn new(file: File, progress: ProgressBar) -> BlockCache {
        let (length, latest, failure) = Default::default();
        BlockCache { file, length, latest, progress, failure }
    }

    fn fetch(&self, server: &Server, file: &FrozenFile, range: Range<u64>) -> io::Result<Block> {
        let offset = range.start;
        let length = (range.end - range.start) as u32;
        let owner = (!file.is_shared() || offset == 0).then_some(server.id);
        let name = (server.shard, owner, file.name.clone(), offset);
        let known = self.latest.borrow().get(&name).copied();
        let unless = known.map(|block| block.fingerprint);
        let bytes =
            match server.ask(BackupQuestion::Read { name: file.name.clone(), offset, length, unless })? {
                BackupAnswer::Same => return known.ok_or_else(another_answer),
                BackupAnswer::Bytes(bytes) if bytes.len() == length as usize => bytes.0,
                _ => return Err(another_answer()),
            };
        let block = Block { at: self.length.get(), fingerprint: fingerprint(&bytes) };
        if let Err(e) = self.file.write_all_at(&bytes, block.at) {
            return Err(self.failure.borrow_mut().insert(e).kind().into());
        }
        self.length.set(block.at + u64::from(length));
        self.latest.borrow_mut().insert(name, block);
        server.log_bytes.update(|sum| sum + u64::from(length));
        self.progress.inc(length.into());
        Ok(block)
    }
}

/// Returns the log of a server as it is now.
pub(super) fn freeze(server: &Rc<Server>, cache: &Rc<BlockCache>) -> FrozenDisk {
    let files = match server.ask(BackupQuestion::Freeze) {
        Ok(BackupAnswer::Frozen(files)) => Ok(files),
        other => Err(other.err().unwrap_or_else(another_answer)),
    };
    server.frozen_bytes.set(files.iter().flatten().map(|file| file.length).sum());
    let opening =
        Rc::new(Opening { server: server.clone(), cache: cache.clone(), blocks: RefCell::default() });
    FrozenDisk::new(files, move |file, stored| {
        let opening = opening.clone();
        let file = file.clone();
        Ok(Box::new(move |buf, offset| opening.read(&file, stored, buf, offset)))
    })
}

/// Reads the files of one frozen log.
struct Opening {
    server: Rc<Server>,
    cache: Rc<BlockCache>,
    /// The blocks that were read, by file and offset. A failure is not tried again, because
    /// recovery would repeat it for every sector.
    blocks: RefCell<BTreeMap<(String, u64), Result<Block, String>>>,
}

/// The block that has this offset.
fn block_around(offset: u64) -> Range<u64> {
    let Some(behind) = offset.checked_sub(HEADER_BYTES) else { return 0..HEADER_BYTES };
    let start = offset - behind % u64::from(BLOCK_BYTES);
    start..start + u64::from(BLOCK_BYTES)
}

impl Opening {
    /// Fills a buffer from the first `stored` bytes of a file.
    fn read(&self, file: &FrozenFile, stored: u64, mut buf: &mut [u8], mut offset: u64) -> io::Result<()> {
        while !buf.is_empty() {
            let Range { start, end } = block_around(offset);
            let end = end.min(stored);
            let fetch = || self.cache.fetch(&self.server, file, start..end).map_err(|e| e.to_string());
            let block =
                self.blocks.borrow_mut().entry((file.name.clone(), start)).or_insert_with(fetch).clone();
            let (part, rest) = buf.split_at_mut(buf.len().min((end - offset) as usize));
            self.cache.file.read_exact_at(part, block.map_err(io::Error::other)?.at + offset - start)?;
            offset += part.len() as u64;
            buf = rest;
        }
        Ok(())
    }
}
