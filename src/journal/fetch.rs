//! Fetches the missing or damaged parts of a journal from the server's peers.
//!
//! It works backwards, because only the hash at the end of a gap can be traced to the replicated
//! state. A file is stored only after its events have led to that hash (J1). If a peer's copy is
//! damaged too, the next peer continues at the damaged event.
//!
//! A window of chunks is under way (Q7). Only the first chunk of a file shows where the file
//! begins, so it is requested early, while the file after it is still arriving.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::files::{FileSpan, Files};
use crate::bank::named::{Anchor, JournalEvent};
use crate::base::config::{Limits, Timeouts};
use crate::base::types::{NodeId, Time, Value};
use crate::shard::Notice;
use crate::support::bulk::{BulkRequests, MAX_PARTS};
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

/// The fields of a [`KeeperMessage::Want`].
#[derive(Clone, Copy, PartialEq, Eq)]
struct WantedChunk {
    end: u64,
    from: Option<u64>,
}

/// The bytes at `from` of a file that begins at `start`, as `peer` has sent them.
struct ReceivedChunk {
    peer: NodeId,
    start: Anchor,
    from: u64,
    bytes: Value,
}

/// The bytes that have arrived so far of the last file of a gap.
struct PartialFile {
    start: Anchor,
    /// The end of the intact events in `bytes`.
    reached: Anchor,
    bytes: Vec<u8>,
}

impl PartialFile {
    /// The position of the first byte that has not arrived.
    fn next(&self) -> u64 {
        self.start.position + self.bytes.len() as u64
    }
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
    /// An answer is `None` if the source cannot provide the chunk.
    chunks: BulkRequests<WantedChunk, Option<ReceivedChunk>>,
    /// Nothing is requested or stored before this time.
    pub not_before: Time,
    /// The shortest timeout of a request.
    timeout: Duration,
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
            chunks: BulkRequests::new(limits.piece_bytes.into()),
            not_before: Time::default(),
            timeout: timeouts.election(),
            backoff: timeouts.heartbeat(),
            piece_bytes: limits.piece_bytes.into(),
            max_file_bytes: limits.journal_file_bytes + JournalEvent::MAX_BYTES as u64,
            outbox: Vec::new(),
            for_cold_files: Vec::new(),
        }
    }

    /// Replaces the servers to ask. Those that stay keep their order.
    pub(super) fn set_sources(&mut self, sources: impl Iterator<Item = NodeId>) {
        let mut added = Vec::from_iter(sources);
        self.sources.retain(|source| added.contains(source));
        added.retain(|source| !self.sources.contains(source));
        self.sources.extend(added);
    }

    /// The time at which [`Fetcher::fetch`] has work on a gap, unless a message arrives earlier.
    pub(super) fn due(&self) -> Time {
        self.chunks.deadline().unwrap_or_default().max(self.not_before)
    }

    /// Uses the chunks that have arrived for one of the `gaps`, and either stores a file or
    /// requests more. When all servers have failed, it backs off, and starts over with another gap
    /// and another server, because the first bytes may have come from a different journal.
    ///
    /// Returns whether it has stored a file. It must then be called again at once.
    pub(super) fn fetch<D: Disk>(
        &mut self,
        now: Time,
        gaps: &[(u64, Anchor)],
        files: &mut Files<D>,
    ) -> io::Result<bool> {
        if gaps.is_empty() {
            self.current = None;
            self.chunks.restart();
        }
        if gaps.is_empty() || now < self.not_before {
            return Ok(false);
        }
        let (gap_start, end) = gaps[self.failed_rounds % gaps.len()];
        self.current.take_if(|(other, _)| *other != end);
        self.current.get_or_insert((end, None));
        while let Some(answer) = self.chunks.take_answer(&self.next_chunk(end.position)) {
            let Some(chunk) = answer else {
                self.chunks.record_failure(now, self.backoff);
                break;
            };
            if let Some(PartialFile { start, bytes, .. }) = self.receive(now, &chunk) {
                files.insert(start, end, &bytes)?;
                files.notices.push(Notice::Fetched {
                    from: chunk.peer,
                    start: start.position,
                    end: end.position,
                });
                return Ok(true);
            }
        }
        if self.chunks.is_overdue(now) {
            self.chunks.restart();
            self.sources.rotate_left(1);
            self.failures += 1;
        }
        if self.failures > self.sources.len() {
            self.current = None;
            self.failures = 0;
            self.failed_rounds += 1;
            self.not_before = now + self.timeout * ROUND_BACKOFF;
            return Ok(false);
        }
        let wanted = self.wanted_chunks(gap_start, end.position);
        for WantedChunk { end, from } in self.chunks.request(now, &wanted, self.timeout) {
            self.outbox.push((self.sources[0], KeeperMessage::Want { end, from }));
        }
        Ok(false)
    }

    fn partial_file(&self) -> Option<&PartialFile> {
        self.current.as_ref()?.1.as_ref()
    }

    fn next_chunk(&self, end: u64) -> WantedChunk {
        WantedChunk { end, from: self.partial_file().map(PartialFile::next) }
    }

    /// Returns the next chunks of a gap, as far as the beginnings of its files are known.
    fn wanted_chunks(&self, gap_start: u64, mut end: u64) -> Vec<WantedChunk> {
        let mut wanted = vec![self.next_chunk(end)];
        // The start of a file, and the position of its last chunk in the list.
        let mut file = self.partial_file().map(|file| (file.start.position, file.next()));
        while let Some((start, listed)) = file.take()
            && wanted.len() < MAX_PARTS
        {
            if start > gap_start {
                let earlier = WantedChunk { end: start, from: None };
                wanted.push(earlier);
                if let Some(Some(first)) = self.chunks.answer(&earlier) {
                    file = Some((first.start.position, first.from));
                }
            }
            let rest = (listed..end).step_by(self.piece_bytes as usize).skip(1);
            wanted.extend(
                rest.take(MAX_PARTS - wanted.len()).map(|from| WantedChunk { end, from: Some(from) }),
            );
            end = start;
        }
        wanted
    }

    /// Handles a message from `peer`.
    pub(super) fn handle_message<D: Disk>(
        &mut self,
        now: Time,
        peer: NodeId,
        message: KeeperMessage,
        files: &Files<D>,
    ) -> io::Result<()> {
        match message {
            KeeperMessage::Want { end, from } => {
                let answer = self.serve(peer, end, from, files)?;
                self.outbox.extend(answer.map(|answer| (peer, answer)));
            }
            KeeperMessage::Part { end, start, from, bytes } => {
                let wanted = if from == start.position {
                    // The start of a file also answers a request for an earlier position.
                    let is_answered = |chunk: &WantedChunk| chunk.end == end && chunk.from <= Some(from);
                    self.chunks
                        .under_way()
                        .copied()
                        .find(is_answered)
                        .unwrap_or(WantedChunk { end, from: None })
                } else {
                    WantedChunk { end, from: Some(from) }
                };
                self.chunks.record_answer(now, wanted, Some(ReceivedChunk { peer, start, from, bytes }));
            }
            KeeperMessage::Unavailable { end } if peer == self.sources[0] => {
                let oldest = self.chunks.under_way().copied().find(|chunk| chunk.end == end);
                if let Some(wanted) = oldest {
                    self.chunks.record_answer(now, wanted, None);
                }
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

    /// Appends `chunk` to the bytes that have arrived. Returns the file once it is complete and
    /// verified. After a useless chunk, the next request goes to another peer.
    fn receive(&mut self, now: Time, chunk: &ReceivedChunk) -> Option<PartialFile> {
        let ReceivedChunk { start, from, .. } = *chunk;
        let bytes = &chunk.bytes.0;
        let (end, received) = self.current.as_mut()?;
        let follows = |got: &PartialFile| got.next() == from;
        let is_other_file = received.as_ref().is_none_or(|got| !follows(got) && got.start != start);
        if is_other_file
            && from == start.position
            && (1..=self.max_file_bytes).contains(&end.position.saturating_sub(from))
        {
            *received = Some(PartialFile { start, reached: start, bytes: Vec::new() });
        }
        let Some(got) = received.as_mut().filter(|got| follows(got)) else {
            self.chunks.record_failure(now, self.backoff);
            return None;
        };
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
            return self.current.take()?.1;
        } else if may_grow {
            return None;
        }
        got.bytes.truncate(intact(got));
        // If intact events lead to the wrong hash, any of them may be the wrong one.
        if left == 0 {
            *received = None;
            self.failures = self.sources.len();
        }
        self.chunks.record_failure(now, self.backoff);
        None
    }
}
