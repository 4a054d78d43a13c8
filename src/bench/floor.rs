//! The *floor*: a baseline that measures the cost of the bank's pattern of messages and syncs on
//! this machine, without any protocol.
//!
//! A client sends frames of transfers to a leader. In each turn, the leader passes the received
//! frames on to its followers. Each server appends them to a zero-filled file and syncs it, and
//! followers report the number of bytes that they have. The leader applies the frames that a
//! majority has to an array of balances, and answers them. Each server is one thread with a mio
//! loop, all clients share another one, and a transfer takes 24 bytes.
//!
//! There are no ballots, slots, checksums, sessions or recovery, so this system does not survive
//! the loss of its leader. A system that survives it has to do at least the same work, so it can
//! only be faster if it does that work better. This one sends everything to every follower at once,
//! and writes through the page cache.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token};
use rustix::buffer::spare_capacity;
use rustix::io::Errno;

use crate::base::os;
use crate::runner::cores;
use crate::sim::workload::SplitMix64;
use crate::support::metrics::{Latencies, per_second};
use crate::wal::{Disk, DiskFile, FileDisk, RealFile};

/// The bytes of a transfer: two accounts and an amount.
const RECORD: usize = 24;
/// The bytes of the length in front of a frame.
const PREFIX: usize = 4;
/// The bytes of an answer to a frame.
const ANSWER: usize = 4;
/// The size of a server's file. Writes wrap around at its end.
const FILE_BYTES: u64 = 64 << 20;
/// Bytes that are read from one connection before the others get their turn.
const READ_BUDGET: usize = 256 * 1024;
/// The initial balance of each account.
const INITIAL: u64 = 1 << 40;

/// The load, with the same parameters as that of a bank.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pattern {
    pub followers: usize,
    pub accounts: u64,
    /// Client connections.
    pub connections: usize,
    /// Transfers in a frame.
    pub batch: usize,
    /// Frames in flight on each connection.
    pub in_flight: usize,
    /// Whether each server is pinned to a core.
    pub pinned: bool,
}

/// The result of a measurement of the floor.
#[derive(Clone, Default, Debug)]
pub struct Floor {
    pub transfers: u64,
    pub span: Duration,
    /// The latency of frames, from sending to the answer.
    pub latency: Latencies,
}

impl Floor {
    /// Transfers per second.
    pub fn rate(&self) -> f64 {
        per_second(self.transfers, self.span)
    }
}

/// Runs the pattern for `span`, after a warm-up of a tenth of that. The files are created in `dir`,
/// which the caller removes.
///
/// # Errors
///
/// A file or a socket fails.
pub fn measure(pattern: Pattern, span: Duration, dir: &Path) -> io::Result<Floor> {
    let over = Arc::new(AtomicBool::new(false));
    let mut threads = Vec::new();
    let mut followers = Vec::new();
    for n in 0..pattern.followers {
        let listener = TcpListener::bind(local())?;
        followers.push(listener.local_addr()?);
        let journal = RingFile::create(&dir.join(format!("follower-{n}")))?;
        let over = over.clone();
        let run = move || follow(listener, journal, pattern.accounts, &over);
        threads.push(cores::spawn("follower", pattern.pinned.then_some(n + 1), run)?);
    }
    let listener = TcpListener::bind(local())?;
    let address = listener.local_addr()?;
    let journal = RingFile::create(&dir.join("leader"))?;
    let stop = over.clone();
    let run = move || FloorLeader::new(listener, &followers, journal, pattern.accounts)?.run(&stop);
    threads.push(cores::spawn("leader", pattern.pinned.then_some(0), run)?);
    let measured = drive(address, pattern, span);
    over.store(true, Ordering::Relaxed);
    for thread in threads {
        let ended =
            thread.join().map_err(|_| io::Error::other("a thread of the --floor measurement panicked"))?;
        ended.transpose()?;
    }
    measured
}

fn local() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

/// The longest sleep of a loop, which bounds the delay until it stops.
const MAX_SLEEP: Duration = Duration::from_millis(100);

/// Polls for events. A signal only ends the wait early.
pub(super) fn wait(poll: &mut Poll, events: &mut Events, timeout: Duration) -> io::Result<()> {
    match poll.poll(events, Some(timeout)) {
        Err(e) if e.kind() != ErrorKind::Interrupted => Err(e),
        _ => Ok(()),
    }
}

/// A zero-filled file that is overwritten in a circle. It stands in for the write-ahead log, and is
/// never read.
struct RingFile {
    file: RealFile,
    at: u64,
}

impl RingFile {
    fn create(dir: &Path) -> io::Result<RingFile> {
        let mut file = FileDisk::open(dir)?.create("journal")?;
        let zeros = vec![0; 1 << 20];
        for at in (0..FILE_BYTES).step_by(zeros.len()) {
            file.write_at(&zeros, at)?;
        }
        file.sync_data()?;
        Ok(RingFile { file, at: 0 })
    }

    fn append(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let (part, rest) = bytes.split_at(bytes.len().min((FILE_BYTES - self.at) as usize));
            let file = &mut self.file;
            file.write_at(part, self.at)?;
            self.at = (self.at + part.len() as u64) % FILE_BYTES;
            bytes = rest;
        }
        self.file.sync_data()
    }
}

/// A connection with its unsent output.
struct Pipe {
    stream: TcpStream,
    out: Vec<u8>,
    written: usize,
}

impl Pipe {
    fn connect(address: SocketAddr, poll: &Poll, token: Token) -> io::Result<Pipe> {
        let stream = std::net::TcpStream::connect(address)?;
        stream.set_nonblocking(true)?;
        Pipe::new(TcpStream::from_std(stream), poll, token)
    }

    fn new(mut stream: TcpStream, poll: &Poll, token: Token) -> io::Result<Pipe> {
        os::send_without_delay(&stream);
        poll.registry().register(&mut stream, token, Interest::READABLE | Interest::WRITABLE)?;
        Ok(Pipe { stream, out: Vec::new(), written: 0 })
    }

    fn flush(&mut self) -> io::Result<()> {
        while self.written < self.out.len() {
            match self.stream.write(&self.out[self.written..]) {
                Ok(count) => self.written += count,
                Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::NotConnected) => {
                    return Ok(());
                }
                // The other end closes the connection when it has measured enough. Reading detects
                // that.
                Err(e) if matches!(e.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => break,
                Err(e) => return Err(e),
            }
        }
        self.out.clear();
        self.written = 0;
        Ok(())
    }

    /// Appends the received bytes to `into`. Returns whether the connection is still open, and
    /// whether there may be more to read.
    fn fill(&mut self, into: &mut Vec<u8>) -> io::Result<(bool, bool)> {
        let start = into.len();
        while into.len() - start < READ_BUDGET {
            into.reserve(READ_BUDGET / 4);
            let capacity = into.capacity() - into.len();
            match rustix::io::read(&self.stream, spare_capacity(into)) {
                Ok(0) => return Ok((false, false)),
                // A short read means that nothing is left, as in the bank. If that hides the end of
                // the connection, the thread stops with all others.
                Ok(count) if count < capacity => return Ok((true, false)),
                Ok(_) => {}
                Err(Errno::WOULDBLOCK | Errno::NOTCONN) => return Ok((true, false)),
                Err(Errno::CONNRESET) => return Ok((false, false)),
                Err(e) => return Err(e.into()),
            }
        }
        Ok((true, true))
    }
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().expect("as many bytes as were asked for")
}

/// The length of the first frame including its prefix, if it is complete.
fn complete_frame(bytes: &[u8]) -> Option<usize> {
    let length = PREFIX + u32::from_le_bytes(*bytes.first_chunk()?) as usize;
    (bytes.len() >= length).then_some(length)
}

/// Applies the transfers of the complete frames at the beginning of `bytes`, and returns the total
/// length of these frames.
fn apply(balances: &mut [u64], bytes: &[u8]) -> usize {
    let mut done = 0;
    while let Some(length) = complete_frame(&bytes[done..]) {
        for record in bytes[done + PREFIX..done + length].as_chunks::<RECORD>().0 {
            let [from, to, amount] = [0, 8, 16].map(|at| u64::from_le_bytes(field(record, at)));
            let from = from as usize;
            let to = to as usize;
            if balances[from] >= amount {
                balances[from] -= amount;
                balances[to] += amount;
            }
        }
        done += length;
    }
    done
}

/// Runs a follower, which writes the received bytes to its file, reports how many it has, and
/// applies them to its balances.
fn follow(listener: TcpListener, mut journal: RingFile, accounts: u64, over: &AtomicBool) -> io::Result<()> {
    let mut poll = Poll::new()?;
    let mut events = Events::with_capacity(16);
    let mut listener = listener;
    poll.registry().register(&mut listener, Token(0), Interest::READABLE)?;
    let mut balances = vec![INITIAL; accounts as usize];
    let mut leader: Option<Pipe> = None;
    let mut bytes = Vec::new();
    let mut total = 0_u64;
    let mut more = false;
    while !over.load(Ordering::Relaxed) {
        wait(&mut poll, &mut events, if more { Duration::ZERO } else { MAX_SLEEP })?;
        if leader.is_none()
            && let Ok((stream, _)) = listener.accept()
        {
            leader = Some(Pipe::new(stream, &poll, Token(1))?);
        }
        let Some(pipe) = &mut leader else { continue };
        let before = bytes.len();
        let (is_open, has_more) = pipe.fill(&mut bytes)?;
        more = has_more;
        if !is_open {
            return Ok(());
        }
        if bytes.len() > before {
            journal.append(&bytes[before..])?;
            total += (bytes.len() - before) as u64;
            pipe.out.extend_from_slice(&total.to_le_bytes());
        }
        pipe.flush()?;
        bytes.drain(..apply(&mut balances, &bytes));
    }
    Ok(())
}

/// The frames that the leader received in one turn, and the clients that sent them.
#[derive(Default)]
struct Turn {
    /// The total length of all frames up to the end of this turn.
    end: u64,
    frames: Vec<u8>,
    from: Vec<usize>,
}

/// A follower as seen by the leader.
struct Follower {
    pipe: Pipe,
    bytes: Vec<u8>,
    /// The length of all frames that the follower has written.
    acknowledged: u64,
    /// Whether there may be something to read.
    is_readable: bool,
}

struct FloorLeader {
    poll: Poll,
    listener: TcpListener,
    followers: Vec<Follower>,
    /// Each client's connection, with the bytes of its incomplete frame.
    clients: Vec<(Pipe, Vec<u8>)>,
    /// Clients from which there may be more to read.
    unread: Vec<usize>,
    /// The stand-in for the write-ahead log. It has nothing to do with the bank's journal.
    journal: RingFile,
    balances: Vec<u64>,
    /// Turns whose frames a majority may not have yet.
    open: VecDeque<Turn>,
    /// Buffers of earlier turns.
    spare: Vec<Vec<u8>>,
    /// The length of all received frames.
    total: u64,
}

impl FloorLeader {
    fn new(
        mut listener: TcpListener,
        addresses: &[SocketAddr],
        journal: RingFile,
        accounts: u64,
    ) -> io::Result<FloorLeader> {
        let poll = Poll::new()?;
        poll.registry().register(&mut listener, Token(0), Interest::READABLE)?;
        let mut followers = Vec::new();
        for (n, address) in addresses.iter().enumerate() {
            // The kernel accepts these connections for the followers. Nothing is sent before the
            // first client connects.
            let pipe = Pipe::connect(*address, &poll, Token(1 + n))?;
            followers.push(Follower { pipe, bytes: Vec::new(), acknowledged: 0, is_readable: false });
        }
        Ok(FloorLeader {
            poll,
            listener,
            followers,
            clients: Vec::new(),
            unread: Vec::new(),
            journal,
            balances: vec![INITIAL; accounts as usize],
            open: VecDeque::new(),
            spare: Vec::new(),
            total: 0,
        })
    }

    fn run(mut self, over: &AtomicBool) -> io::Result<()> {
        let mut events = Events::with_capacity(256);
        while !over.load(Ordering::Relaxed) {
            let is_idle =
                self.unread.is_empty() && !self.followers.iter().any(|follower| follower.is_readable);
            wait(&mut self.poll, &mut events, if is_idle { MAX_SLEEP } else { Duration::ZERO })?;
            let ready = self.handle_events(&events)?;
            let turn = self.read_frames(ready)?;
            self.replicate(turn)?;
            self.read_acknowledgements()?;
            self.answer()?;
        }
        Ok(())
    }

    /// Accepts connections. Returns the clients that may have sent something.
    fn handle_events(&mut self, events: &Events) -> io::Result<Vec<usize>> {
        let first_client = 1 + self.followers.len();
        let mut ready = std::mem::take(&mut self.unread);
        for event in events {
            match event.token() {
                Token(0) => {
                    while let Ok((stream, _)) = self.listener.accept() {
                        let n = self.clients.len();
                        let pipe = Pipe::new(stream, &self.poll, Token(first_client + n))?;
                        self.clients.push((pipe, Vec::new()));
                        ready.push(n);
                    }
                }
                Token(n) if n >= first_client => ready.push(n - first_client),
                Token(n) => self.followers[n - 1].is_readable = true,
            }
        }
        Ok(ready)
    }

    /// Collects the complete frames of the clients in `ready`.
    fn read_frames(&mut self, ready: Vec<usize>) -> io::Result<Turn> {
        let mut turn = Turn { frames: self.spare.pop().unwrap_or_default(), ..Turn::default() };
        for n in ready {
            let (pipe, bytes) = &mut self.clients[n];
            let (_, has_more) = pipe.fill(bytes)?;
            pipe.flush()?;
            if has_more {
                self.unread.push(n);
            }
            let mut whole = 0;
            while let Some(length) = complete_frame(&bytes[whole..]) {
                whole += length;
                turn.from.push(n);
            }
            turn.frames.extend_from_slice(&bytes[..whole]);
            bytes.drain(..whole);
        }
        Ok(turn)
    }

    /// Sends the frames of a turn to the followers, and writes them to the leader's own file.
    fn replicate(&mut self, mut turn: Turn) -> io::Result<()> {
        if turn.frames.is_empty() {
            return Ok(());
        }
        self.total += turn.frames.len() as u64;
        turn.end = self.total;
        for Follower { pipe, .. } in &mut self.followers {
            pipe.out.extend_from_slice(&turn.frames);
            pipe.flush()?;
        }
        self.journal.append(&turn.frames)?;
        self.open.push_back(turn);
        Ok(())
    }

    fn read_acknowledgements(&mut self) -> io::Result<()> {
        for Follower { pipe, bytes, acknowledged, is_readable } in &mut self.followers {
            pipe.flush()?;
            if std::mem::take(is_readable) {
                (_, *is_readable) = pipe.fill(bytes)?;
            }
            let whole = bytes.len() / 8 * 8;
            if whole > 0 {
                *acknowledged = u64::from_le_bytes(field(bytes, whole - 8));
                bytes.drain(..whole);
            }
        }
        Ok(())
    }

    /// The length of all frames that a majority has.
    fn decided(&self) -> u64 {
        // The leader's own file has everything, so `needed` followers complete a majority.
        let needed = self.followers.len().div_ceil(2);
        let mut acknowledged: Vec<u64> = self.followers.iter().map(|f| f.acknowledged).collect();
        acknowledged.sort_unstable_by(|a, b| b.cmp(a));
        if needed == 0 { self.total } else { acknowledged[needed - 1] }
    }

    /// Applies the frames that a majority has, and answers them.
    fn answer(&mut self) -> io::Result<()> {
        let decided = self.decided();
        let mut answered = Vec::new();
        while let Some(mut turn) = self.open.pop_front_if(|turn| turn.end <= decided) {
            apply(&mut self.balances, &turn.frames);
            for n in turn.from {
                self.clients[n].0.out.extend_from_slice(&[0; ANSWER]);
                answered.push(n);
            }
            turn.frames.clear();
            self.spare.push(turn.frames);
        }
        for n in answered {
            self.clients[n].0.flush()?;
        }
        Ok(())
    }
}

/// Runs all clients against the leader at `address`, and measures their frames after the warm-up.
fn drive(address: SocketAddr, pattern: Pattern, span: Duration) -> io::Result<Floor> {
    let mut poll = Poll::new()?;
    let mut events = Events::with_capacity(256);
    let mut rng = SplitMix64::new(1);
    let frame = |rng: &mut SplitMix64| {
        let mut bytes = ((pattern.batch * RECORD) as u32).to_le_bytes().to_vec();
        for _ in 0..pattern.batch {
            for field in [rng.below(pattern.accounts), rng.below(pattern.accounts), 1 + rng.below(9)] {
                bytes.extend_from_slice(&field.to_le_bytes());
            }
        }
        bytes
    };
    let frames: Vec<Vec<u8>> = (0..16).map(|_| frame(&mut rng)).collect();
    let mut next = 0;
    let mut clients = Vec::new();
    for n in 0..pattern.connections {
        clients.push((Pipe::connect(address, &poll, Token(n))?, VecDeque::new(), Vec::new()));
    }
    let begun = Instant::now();
    let warm = begun + span / 10;
    let end = warm + span;
    let mut floor = Floor { span, ..Floor::default() };
    let mut ready: Vec<usize> = (0..clients.len()).collect();
    loop {
        for n in ready.drain(..) {
            let (pipe, sent, bytes) = &mut clients[n];
            let (is_open, _) = pipe.fill(bytes)?;
            if !is_open {
                return Err(io::Error::other("the leader in the --floor measurement closed a connection"));
            }
            let now = Instant::now();
            let answers = bytes.len() / ANSWER;
            bytes.drain(..answers * ANSWER);
            for at in sent.drain(..answers) {
                // A stalled disk prolongs the measurement up to the first answer.
                if now >= warm && (now < end || floor.transfers == 0) {
                    floor.span = span.max(now - warm);
                    floor.transfers += pattern.batch as u64;
                    floor.latency.record(now - at);
                }
            }
            while sent.len() < pattern.in_flight {
                pipe.out.extend_from_slice(&frames[next % frames.len()]);
                next += 1;
                sent.push_back(Instant::now());
            }
            pipe.flush()?;
        }
        if Instant::now() >= end && floor.transfers > 0 {
            return Ok(floor);
        }
        wait(&mut poll, &mut events, MAX_SLEEP)?;
        ready.extend(events.iter().map(|event| event.token().0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_moves_what_is_there_and_answers_every_frame() {
        for pinned in [false, cfg!(linux_calls)] {
            let dir = tempfile::tempdir().expect("a directory");
            let pattern =
                Pattern { followers: 2, accounts: 10, connections: 3, batch: 2, in_flight: 2, pinned };
            let floor = measure(pattern, Duration::from_millis(300), dir.path()).expect("a floor");
            assert!(floor.transfers > 0 && floor.transfers.is_multiple_of(2));
            assert_eq!(floor.latency.summary().count, floor.transfers / 2);
        }
        let mut balances = [5, 0];
        let record = |from: u64, to: u64, amount: u64| [from, to, amount].map(u64::to_le_bytes).concat();
        let frame = [&48_u32.to_le_bytes()[..], &record(0, 1, 3), &record(0, 1, 3)].concat();
        apply(&mut balances, &frame);
        assert_eq!(balances, [2, 3]);
    }
}
