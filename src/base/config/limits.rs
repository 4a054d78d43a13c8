//! Limits on everything that grows in a server, and on the sizes into which it divides its work.

use std::time::Duration;

use super::Keep;
use super::rules::Locks;

/// Size of the largest value of a slot. It holds 8,190 transfers of 24 bytes and their headers.
pub const VALUE_BYTES: usize = 256 * 1024;
/// Number of slots that a leader keeps in flight above its decided one. It also bounds the votes in
/// a promise.
pub(crate) const WINDOW_SLOTS: u64 = 64;
/// Work that a leader keeps in flight above its decided slot, in bytes of plain transfers. One turn
/// may have to apply all of it (Q6).
pub(crate) const TURN_WORK: usize = 8 * 1024 * 1024;
/// Upper bound of the bytes that a vote takes in a message in addition to its value.
pub(crate) const VOTE_BYTES: usize = 256;
/// Size of the largest frame between servers: a promise with the votes of two full windows, plus
/// headers. A server may restart one window behind the decided slot.
pub const PEER_FRAME_BYTES: usize = (2 * WINDOW_SLOTS as usize + 2) * (VALUE_BYTES + VOTE_BYTES);
/// Size of the largest frame from a client. Its contents must fit into one slot.
pub const CLIENT_FRAME_BYTES: usize = VALUE_BYTES + 4096;
/// Bytes of client requests that may wait for the leader's next batch. Above this limit, the leader
/// answers *busy*.
pub(crate) const QUEUE_BYTES: usize = 8 * 1024 * 1024;
/// Number of linearizable reads that may wait at one leader. Probes may fill the queue up to twice
/// this number. Above the limit, the leader answers *busy*.
pub(crate) const WAITING_READS: usize = 16_384;
/// Number of transaction recoveries that a server may have waiting for one shard. At the limit, it
/// starts no more that involve this shard.
pub(crate) const RECOVERIES: usize = 256;
/// Bytes of decided entries kept in memory for servers that lag a little. Older entries are read
/// from disk.
pub(crate) const TAIL_BYTES: usize = 2 * 1024 * 1024;
/// Bytes of entries in one catch-up message.
pub(crate) const CATCH_UP_BYTES: usize = 512 * 1024;
/// Number of slots that one read of the log returns, however small their values are.
pub(crate) const READ_SLOTS: usize = 1024;
/// Number of sequence numbers above its low-water mark that a session may use on one shard.
pub const SESSION_WINDOW: u64 = 1 << 16;
/// Number of unexpired sessions that one shard has issued. Every shard knows each of them. Requests
/// to open another one are answered *busy*.
pub const SESSIONS: usize = 1024;
/// Replaces [`SESSIONS`] once a shard has been raised. Each session counts once, and once more
/// for each [`SESSION_UNIT_BYTES`] of state that it holds.
pub const MORE_SESSIONS: usize = 65_536;
/// Bytes of state, in the shard that issued a session, for which the session counts once more
/// against [`MORE_SESSIONS`]. The limit on sessions with full windows, or with all ids used up, is
/// then about the same as at level 0.
///
/// This is no strict bound on memory: outcomes in other shards do not count, and a session can grow
/// after it was opened.
pub(crate) const SESSION_UNIT_BYTES: usize = 2048;
/// The largest configurable number of idempotency keys that a shard remembers.
pub(crate) const MAX_KEYS: u32 = 100_000_000;
/// Milliseconds after which an attempt with a key is refused, because its client gave up long ago.
/// Keys are remembered this much longer than configured.
pub(crate) const ATTEMPT_MS: u64 = 600_000;
/// Number of transactions in the largest block. At 24 bytes each, they leave space in a slot for
/// outcomes.
pub(crate) const GROUP_MAX: usize = 8190;
/// Bytes that may wait to be written to one peer. Messages beyond it are dropped.
pub(crate) const PEER_BUFFER_BYTES: usize = PEER_FRAME_BYTES;
/// Bytes that may wait to be written to one client before the server stops reading from it.
pub(crate) const CLIENT_BUFFER_BYTES: usize = 4 * 1024 * 1024;
/// Number of requests that the child of a split has under way. Their answers fit into that buffer.
pub(crate) const MAX_EXCERPTS: usize = CLIENT_BUFFER_BYTES / VALUE_BYTES;
/// Bytes of transactions on which a coordinator may await the vote of one shard. Further
/// transactions wait in the coordinator (Q1). The limit leaves space for other requests in the
/// connection's buffer.
pub(crate) const UNVOTED_BYTES: usize = 3 * 1024 * 1024;
/// Maximum bytes that the locks of transactions other than plain transfers may take in a snapshot.
/// Without a limit, one client could fill the memory of every server, because a session may have
/// thousands of transactions in doubt.
pub(crate) const LOCK_BYTES: u64 = 64 * 1024 * 1024;
/// Default number of connections of clients and operators at one server.
///
/// Their buffers take up to about 1 GB: 40 KiB of input and 64 KiB for TLS each, 128 MiB of grants
/// (Q5), 64 MiB of names in requests, and 256 MiB for replies (Q4).
pub(crate) const CONNECTIONS: u32 = 4096;
/// Number of further connections at each listener, for those that have not said who they are (Q8).
pub(crate) const SPARE_CONNECTIONS: usize = 32;
/// Smallest configurable number of connections.
pub(crate) const MIN_CONNECTIONS: u32 = 16;
/// Largest configurable number of connections.
pub(crate) const MAX_CONNECTIONS: u32 = 1_000_000;
/// The fewest threads that read pages of the journal by default. They wait for the disk more than
/// they compute, so even a small machine gets several.
const PAGE_READERS: usize = 4;
/// The most such threads by default, and the most that can be configured.
const MAX_DEFAULT_READERS: usize = 16;
pub(crate) const MAX_READERS: u16 = 64;
/// The journal files that these threads keep open, in all.
pub(crate) const POOL_FILES: usize = MAX_READERS as usize;
/// The bytes of the newest journal files that a leader loads into the page cache, if the size
/// of its memory is unknown. Otherwise it is an eighth of that memory, up to
/// [`MAX_CACHED_JOURNAL_BYTES`].
const CACHED_JOURNAL_BYTES: u64 = 1 << 30;
const MAX_CACHED_JOURNAL_BYTES: u64 = 4 << 30;
/// The largest `max_clock_offset_ms`.
pub(crate) const MAX_CLOCK_OFFSET_MS: u64 = 250;
/// Number of slots between two comparisons of digests. It equals the window of a leader, so
/// comparisons cost almost nothing under load.
pub(crate) const DIGEST_SLOTS: u64 = 64;
/// Bytes of the log that are reserved, when the disk is full, for entries that free locks: fences,
/// outcomes, and the entries that were already in flight. A quarter of it is for promises alone.
pub(crate) const RESERVE_BYTES: u64 = 1024 * 1024;
/// Upper bound of the bytes that a record takes in the log in addition to its value.
pub(crate) const RECORD_BYTES: u64 = 64;
/// The number of clusters on either side of its own for which a server is a witness (W4). In a bank
/// with up to nine clusters, that covers all of them.
pub(crate) const WITNESS_REACH: u16 = 4;
/// Size of a segment file of the write-ahead log.
pub const SEGMENT_BYTES: u64 = 4 * 1024 * 1024;
/// Size of a piece of a snapshot.
pub const PIECE_BYTES: u32 = 256 * 1024;
/// Each file of the journal holds the events that begin within one range of positions of this size.
pub(crate) const JOURNAL_FILE_BYTES: u64 = 8 * 1024 * 1024;
/// Bytes of confirmed events that may wait to be written to the journal. Above this limit, a server
/// takes no new slots (J2).
pub(crate) const UNWRITTEN_BYTES: u64 = 64 * 1024 * 1024;

/// The limits that a server runs with. Most of them only change how work is divided.
///
/// A server takes `snapshot_bytes`, `keys`, `key_ms` and `locks` from its
/// [`Settings`](super::Settings), `clock_offset` from its configuration, and those of its readers
/// from its machine. It uses the defaults for the rest. The simulator also uses tiny limits, so
/// that ordinary work reaches them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Limits {
    /// Slots that a leader keeps in flight above its decided one, at most [`WINDOW_SLOTS`].
    pub window_slots: u64,
    /// Bytes of requests that a leader puts into one slot. A larger request gets a slot of its own.
    pub batch_bytes: usize,
    /// Bytes of decided entries kept in memory.
    pub tail_bytes: usize,
    /// Bytes of entries in one message, unless a single entry is larger.
    pub catch_up_bytes: usize,
    /// Bytes of requests that wait for a leader's next batch.
    pub queue_bytes: usize,
    /// See [`WAITING_READS`].
    pub waiting_reads: usize,
    /// See [`RECOVERIES`].
    pub recoveries: usize,
    /// Sequence numbers above its low-water mark that a session may use on one shard.
    pub session_window: u64,
    /// Unexpired sessions that one shard has issued.
    pub sessions: usize,
    /// Replaces `sessions` once a shard has been raised; see [`MORE_SESSIONS`].
    pub more_sessions: usize,
    /// Transactions in one block.
    pub group_max: usize,
    /// Bytes of blocks in one frame of a coordinator, unless a single block is larger.
    pub frame_bytes: usize,
    /// See [`UNVOTED_BYTES`].
    pub unvoted_bytes: usize,
    /// Replaces [`LOCK_BYTES`] from level 6 on.
    pub lock_bytes: u64,
    /// Bytes of a piece of a snapshot, a multiple of 8.
    pub piece_bytes: u32,
    /// Interval of slots at which servers compare the digests of their states (P4) and may take
    /// snapshots.
    pub digest_slots: u64,
    /// Minimum bytes of decided values between two snapshots. `u64::MAX` turns snapshots off.
    pub snapshot_bytes: u64,
    /// See [`RESERVE_BYTES`].
    pub reserve_bytes: u64,
    /// See [`JOURNAL_FILE_BYTES`].
    pub journal_file_bytes: u64,
    /// See [`UNWRITTEN_BYTES`].
    pub unwritten_bytes: u64,
    /// Readers in the pool that answers statements and searches.
    pub page_readers: usize,
    /// Bytes of the newest journal files that are loaded into the page cache once queries arrive.
    pub cached_journal_bytes: u64,
    /// Idempotency keys that a shard remembers. At the limit, coordinators refuse new keys.
    pub keys: usize,
    /// Milliseconds for which a shard remembers a key after its transaction.
    pub key_ms: u64,
    /// See [`ATTEMPT_MS`].
    pub attempt_ms: u64,
    /// The kind of locks that a leader proposes.
    pub locks: Locks,
    /// The most by which the wall clocks of two servers are assumed to differ (L12).
    pub clock_offset: Duration,
}

impl Limits {
    /// Returns the defaults for a machine with these `cores` and bytes of `memory`. `readers`
    /// overrides the size of the pool, unless it is 0.
    pub(crate) fn for_machine(cores: usize, memory: Option<u64>, readers: u16) -> Limits {
        let page_readers = match readers {
            0 => (2 * cores).clamp(PAGE_READERS, MAX_DEFAULT_READERS),
            readers => readers.into(),
        };
        let cached_journal_bytes =
            memory.map_or(CACHED_JOURNAL_BYTES, |bytes| MAX_CACHED_JOURNAL_BYTES.min(bytes / 8));
        Limits { page_readers, cached_journal_bytes, ..Limits::default() }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            window_slots: WINDOW_SLOTS,
            batch_bytes: VALUE_BYTES,
            tail_bytes: TAIL_BYTES,
            catch_up_bytes: CATCH_UP_BYTES,
            queue_bytes: QUEUE_BYTES,
            waiting_reads: WAITING_READS,
            recoveries: RECOVERIES,
            session_window: SESSION_WINDOW,
            sessions: SESSIONS,
            more_sessions: MORE_SESSIONS,
            group_max: GROUP_MAX,
            frame_bytes: VALUE_BYTES,
            unvoted_bytes: UNVOTED_BYTES,
            lock_bytes: LOCK_BYTES,
            piece_bytes: PIECE_BYTES,
            digest_slots: DIGEST_SLOTS,
            snapshot_bytes: Keep::default().snapshot_bytes(),
            reserve_bytes: RESERVE_BYTES,
            journal_file_bytes: JOURNAL_FILE_BYTES,
            unwritten_bytes: UNWRITTEN_BYTES,
            page_readers: PAGE_READERS,
            cached_journal_bytes: CACHED_JOURNAL_BYTES,
            keys: Keep::default().keys as usize,
            key_ms: Keep::default().key_ms(),
            attempt_ms: ATTEMPT_MS,
            locks: Locks::default(),
            clock_offset: Duration::ZERO,
        }
    }
}
