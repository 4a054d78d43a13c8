//! Fetches the missing or damaged parts of a journal from the server's peers, one file at a time.
//!
//! It works backwards, because only the hash at the end of a gap can be traced to the replicated
//! state. A file is stored only after its events have led to that hash (J1). If a peer's copy is
//! damaged too, the next peer continues at the damaged event.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::files::{FileSpan, Files};
use crate::bank::named::{Anchor, JournalEvent};
use crate::base::config::{Limits, Timeouts};
use crate::base::patience::Patience;
use crate::base::types::{NodeId, Time, Value};
use crate::shard::Notice;
use crate::wal::Disk;

/// The backoff after a round in which all servers have failed, in election timeouts.
const ROUND_BACKOFF: u32 = 3;

/// A message between the keepers of one cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum KeeperMessage {
    /// Requests bytes of the file that contains the event before `end`. They begin at `from`, or at
    /// the start of that file if `from` is absent or outside of it. A server without that file
    /// sends the bytes that it has at `from`.
    Want { end: u64, from: Option<u64> },
    /// The answer to the request for `end`: the bytes at `from`, of a file that begins at `start`.
    Part { end: u64, start: Anchor, from: u64, bytes: Value },
    /// The sender cannot provide the bytes that were requested for `end`.
    Unavailable { end: u64 },
    /// Asks a keeper to make its events up to this position durable.
    Sync(u64),
    /// The sender's events are durable up to this position.
    Synced(u64),
}

/// The chunk of a file that answers a [`KeeperMessage::Want`].
#[derive(Clone, Copy)]
pub(super) struct RequestedChunk {
    end: u64,
    start: Anchor,
    from: u64,
    pub length: u64,
}

impl RequestedChunk {
    /// The offset of the chunk among the events of its file.
    pub(super) fn skip(self) -> u64 {
        self.from - self.start.position
    }

    pub(super) fn answer(self, bytes: Vec<u8>) -> KeeperMessage {
        let RequestedChunk { end, start, from, .. } = self;
        if bytes.is_empty() {
            KeeperMessage::Unavailable { end }
        } else {
            KeeperMessage::Part { end, start, from, bytes: Value(bytes.into()) }
        }
    }
}

/// The bytes that have arrived so far of the last file of a gap.
struct PartialFile {
    start: Anchor,
    /// The end of the intact events in `bytes`.
    reached: Anchor,
    bytes: Vec<u8>,
}

/// Requests missing files from peers, and answers their requests.
pub(super) struct Fetcher {
    /// All servers of the cluster, including this one. Requests go to the first, and the queue
    /// rotates after a failure.
    sources: VecDeque<NodeId>,
    /// The number of requests that have failed since the last intact event arrived.
    failures: usize,
    /// How often all servers have failed one after the other. It selects the gap to fetch.
    failed_rounds: usize,
    /// The end of the gap that is being fetched, and the bytes that have arrived.
    current: Option<(Anchor, Option<PartialFile>)>,
    is_request_pending: bool,
    /// The time of the next request, at which a pending one counts as failed.
    pub due: Time,
    /// The shortest timeout of a request.
    timeout: Duration,
    patience: Patience,
    /// The delay between a useless answer and the next request.
    backoff: Duration,
    piece_bytes: u64,
    max_file_bytes: u64,
    pub outbox: Vec<(NodeId, KeeperMessage)>,
    /// The peers' requests for chunks of cold files, which the keeper passes on to a worker.
    pub for_cold_files: Vec<(FileSpan, NodeId, RequestedChunk)>,
}

impl Fetcher {
    pub(super) fn new(sources: VecDeque<NodeId>, timeouts: &Timeouts, limits: &Limits) -> Fetcher {
        Fetcher {
            sources,
            failures: 0,
            failed_rounds: 0,
            current: None,
            is_request_pending: false,
            due: Time::default(),
            timeout: timeouts.election(),
            patience: Patience::default(),
            backoff: timeouts.heartbeat(),
            piece_bytes: limits.piece_bytes.into(),
            max_file_bytes: limits.journal_file_bytes + JournalEvent::MAX_BYTES as u64,
            outbox: Vec::new(),
            for_cold_files: Vec::new(),
        }
    }

    /// Requests bytes of one of the `gaps` if a request is due. When all servers have failed, it
    /// backs off, and starts over with another gap and another server, because the first bytes may
    /// have come from a different journal.
    pub(super) fn request(&mut self, now: Time, gaps: &[(u64, Anchor)]) {
        if gaps.is_empty() {
            self.current = None;
            self.is_request_pending = false;
        }
        if gaps.is_empty() || self.due > now {
            return;
        }
        if std::mem::take(&mut self.is_request_pending) {
            self.sources.rotate_left(1);
            self.failures += 1;
        }
        if self.failures > self.sources.len() {
            self.current = None;
            self.failures = 0;
            self.failed_rounds += 1;
            self.due = now + self.timeout * ROUND_BACKOFF;
            return;
        }
        self.is_request_pending = true;
        let (_, end) = gaps[self.failed_rounds % gaps.len()];
        self.current.take_if(|(other, _)| *other != end);
        let (_, received) = self.current.get_or_insert((end, None));
        let from = received.as_ref().map(|got| got.start.position + got.bytes.len() as u64);
        self.outbox.push((self.sources[0], KeeperMessage::Want { end: end.position, from }));
        self.due = now + self.patience.ask(now, self.timeout);
    }

    /// Handles a message from `peer`.
    pub(super) fn handle_message<D: Disk>(
        &mut self,
        now: Time,
        peer: NodeId,
        message: KeeperMessage,
        files: &mut Files<D>,
    ) -> io::Result<()> {
        let is_awaited = |end| {
            self.is_request_pending && self.current.as_ref().is_some_and(|(open, _)| open.position == end)
        };
        match message {
            KeeperMessage::Want { end, from } => {
                let answer = self.serve(peer, end, from, files)?;
                self.outbox.extend(answer.map(|answer| (peer, answer)));
            }
            KeeperMessage::Part { end, start, from, bytes } if is_awaited(end) => {
                if let Some((end, PartialFile { start, bytes, .. })) =
                    self.receive(now, start, from, &bytes.0)
                    && files.gaps().iter().any(|(_, gaps)| *gaps == end)
                {
                    files.insert(start, end, &bytes)?;
                    files.notices.push(Notice::Fetched {
                        from: peer,
                        start: start.position,
                        end: end.position,
                    });
                }
            }
            KeeperMessage::Unavailable { end } if is_awaited(end) && peer == self.sources[0] => {
                self.patience.record_answer(now);
                self.due = now + self.backoff;
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the answer to a [`KeeperMessage::Want`], or `None` if the file is cold and a worker
    /// has to read it.
    fn serve<D: Disk>(
        &mut self,
        peer: NodeId,
        end: u64,
        from: Option<u64>,
        files: &Files<D>,
    ) -> io::Result<Option<KeeperMessage>> {
        let span = files.spans().rev().find(|span| span.start.position < end && end <= span.end.position);
        let earlier = || files.start_before(from.filter(|from| *from < end)?);
        let Some(start) = span.map(|span| span.start).or_else(earlier) else {
            return Ok(Some(KeeperMessage::Unavailable { end }));
        };
        let from = from.filter(|from| (start.position..end).contains(from)).unwrap_or(start.position);
        let wanted = RequestedChunk { end, start, from, length: self.piece_bytes.min(end - from) };
        if let Some(file) = files.cold_file(start.position) {
            self.for_cold_files.push((file, peer, wanted));
            return Ok(None);
        }
        Ok(Some(wanted.answer(files.read(start.position, wanted.skip(), wanted.length)?)))
    }

    /// Appends `bytes` to those that have arrived. Once the file is complete and verified, returns
    /// its end and the file. After a failure the request stays pending, so that the next one goes
    /// to another peer.
    fn receive(
        &mut self,
        now: Time,
        start: Anchor,
        from: u64,
        bytes: &[u8],
    ) -> Option<(Anchor, PartialFile)> {
        let (end, received) = self.current.as_mut()?;
        let follows = |got: &PartialFile| got.start.position + got.bytes.len() as u64 == from;
        let is_other_file = received.as_ref().is_none_or(|got| !follows(got) && got.start != start);
        if is_other_file
            && from == start.position
            && (1..=self.max_file_bytes).contains(&end.position.saturating_sub(from))
        {
            *received = Some(PartialFile { start, reached: start, bytes: Vec::new() });
        }
        let got = received.as_mut().filter(|got| follows(got))?;
        self.patience.record_answer(now);
        got.bytes.extend_from_slice(&bytes[..bytes.len().min((end.position - from) as usize)]);
        let intact = |got: &PartialFile| (got.reached.position - got.start.position) as usize;
        let reached = got.reached.follow(&got.bytes[intact(got)..], end.position);
        if reached != got.reached {
            got.reached = reached;
            self.failures = 0;
        }
        let rest = &got.bytes[intact(got)..];
        let left = (end.position - got.reached.position) as usize;
        // Whether `rest` may be the beginning of an intact event.
        let may_grow = match JournalEvent::length(rest) {
            Some(length) => rest.len() < length && length <= left,
            None => rest.len() < size_of::<u32>().min(left),
        };
        if got.reached == *end {
            self.is_request_pending = false;
            self.due = now;
            let (end, received) = self.current.take()?;
            return Some((end, received?));
        } else if may_grow {
            self.is_request_pending = false;
            self.due = now;
            return None;
        }
        got.bytes.truncate(intact(got));
        // If intact events lead to the wrong hash, any of them may be the wrong one.
        if left == 0 {
            *received = None;
            self.failures = self.sources.len();
        }
        self.due = now + self.backoff;
        None
    }
}
