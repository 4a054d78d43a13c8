//! Persist, then release: the order of one turn, for every driver.
//!
//! 0. Reserve space for everything that the turn may write, or tell the core how much there is.
//! 1. Step all inputs of the turn, then `TurnEnd`, at which a leader closes its batch.
//! 2. Send everything that vouches for nothing on disk: proposals, heartbeats, and replies about
//!    decided slots.
//! 3. Append the records as one group, and sync **once** (P1).
//! 4. Release the messages that waited for the disk. Messages from this server to itself, such as a
//!    leader's own vote, start another round of the same turn, which usually needs no disk.
//!
//! Followers therefore write while their leader does, and nobody waits for two disks in a row.

use std::io::ErrorKind;

use crate::bank::{Bank, Effects, Image, ImageError, Incoming, NewerRules, Verifier, command};
use crate::base::config::{Limits, Timeouts, Topology, limits};
use crate::base::types::{ClientId, NodeId, Origin, Record, ShardId, Slot, SnapshotInfo, Time, Value};
use crate::paxos::disk_space::record_bytes;
use crate::paxos::{self, DurableState, Membership, Message, ReadLog, RejoinCodec, Replica};
use crate::shard::PeerMessage;
use crate::shard::witness::{DiskMark, Memory, Start, Testimony};
use crate::shard::{
    self, CommitList, Divergence, Event, Input, Output, ReadPiece, Replayed, Shard, SnapshotSchedule, Tail,
};
use crate::two_phase::message::{Request, Response};
use crate::wal::{CommitStats, Disk, Pieces, Recovered, StableLog, StorageError, Wal};

/// The interface of a driver. Delivery is not guaranteed: the protocol tolerates the loss of any
/// message.
pub trait Ports {
    /// Sends a message to another server of the cluster.
    fn peer(&mut self, to: NodeId, message: &PeerMessage);
    fn client(&mut self, to: ClientId, response: Response);
    /// Sends a request to a server of another cluster, in the role of a client.
    fn remote(&mut self, to: NodeId, request: Request);
    /// Sends a testimony to any server of the bank. Only a [witness](watch) has some.
    fn testimony(&mut self, _to: NodeId, _testimony: Testimony) {}
    /// Asks for a connection to a server of another cluster.
    fn connect(&mut self, to: NodeId);
    /// Sends everything that is buffered, because a slow disk operation follows.
    fn flush(&mut self);
    fn synced(&mut self, stats: &CommitStats);
    fn paxos_event(&mut self, event: paxos::Event);
    fn shard_event(&mut self, event: shard::Event);
    /// All inputs of a round have been stepped, and nothing that follows from them has left yet.
    fn stepped(&mut self, _shard: &Shard) {}
}

/// Runs one turn of a server.
///
/// After an error the server must stop for good. Either it is unknown what reached the disk, or the
/// server's state differs from that of the others ([`divergence`]).
pub fn turn(
    now: Time,
    shard: &mut Shard,
    wal: &mut impl StableLog,
    inputs: impl IntoIterator<Item = Input>,
    ports: &mut impl Ports,
) -> std::io::Result<()> {
    let mut out = Output::default();
    let inputs: Vec<Input> = inputs.into_iter().collect();
    let demand = inputs.iter().map(|input| input.demand(shard.limits())).sum();
    reserve_space(now, shard, wal, demand, &mut out)?;
    report_snapshot(now, shard, wal, &mut out);
    shard.step_all(now, inputs, &mut out);
    loop {
        shard.step(now, Input::TurnEnd, &mut out);
        ports.stepped(shard);
        let mut round = std::mem::take(&mut out);
        send_now(&mut round, ports);
        if let Some(divergence) = round.stop {
            // P4: the last messages are for its peers, and nothing is written any more.
            ports.flush();
            return Err(std::io::Error::other(divergence));
        }
        if let Some(newer_rules) = round.newer_rules {
            return Err(std::io::Error::other(newer_rules));
        }
        round.unlisted.map_or(Ok(()), |unlisted| Err(std::io::Error::other(unlisted)))?;
        persist(&round.paxos.records, shard, wal, ports)?;
        reserve_for_own_messages(now, shard, wal, &round.paxos, &mut out)?;
        if let Some((image, foreign)) = round.snapshot {
            // This comes after the sync, because the log must hold the slots after the snapshot.
            wal.begin_snapshot(Box::new(Checked::new(image, shard.topology(), shard.shard())), foreign)?;
        }
        let mut stepped = release(now, shard, round.paxos.after, ports, &mut out);
        stepped |= read_entries(now, shard, wal, round.paxos.reads, &mut out);
        stepped |= read_pieces(now, shard, wal, round.pieces, &mut out);
        if !stepped {
            return Ok(());
        }
    }
}

/// Tells the core if its newest durable snapshot has changed, or if one could not be installed.
fn report_snapshot(now: Time, shard: &mut Shard, wal: &mut impl StableLog, out: &mut Output) {
    if wal.snapshot() != shard.snapshot_saved() {
        shard.step(now, Input::Snapshot(wal.snapshot()), out);
    } else if shard.is_installing() && !wal.writes_snapshot() {
        shard.step(now, Input::SnapshotLost, out);
    }
}

/// Sends everything that need not wait for the disk.
fn send_now(round: &mut Output, ports: &mut impl Ports) {
    for (to, message) in round.paxos.now.drain(..) {
        ports.peer(to, &message.into());
    }
    for (to, message) in round.peers.drain(..) {
        ports.peer(to, &message);
    }
    round.replies.drain(..).for_each(|(to, response)| ports.client(to, response));
    round.remote.drain(..).for_each(|(to, request)| ports.remote(to, request));
    round.testimonies.drain(..).for_each(|(to, testimony)| ports.testimony(to, testimony));
    round.connect.drain(..).for_each(|to| ports.connect(to));
    round.paxos.events.drain(..).for_each(|event| ports.paxos_event(event));
    round.events.drain(..).for_each(|event| ports.shard_event(event));
}

/// Appends the records as one group, and syncs once (P1).
fn persist(
    records: &[Record],
    shard: &Shard,
    wal: &mut impl StableLog,
    ports: &mut impl Ports,
) -> std::io::Result<()> {
    if !records.is_empty() {
        ports.flush();
        records.iter().for_each(|record| wal.append(record));
    }
    // This comes after the records: the header of a record must not state slots as decided whose
    // values are in later records, or older votes would count as these values. It is necessary even
    // without records, because the values decided in this turn are in the log. Otherwise a value
    // that is learned next would count as a mere vote.
    wal.set_decided(shard.replica().decided());
    if !records.is_empty() {
        let stats = wal.commit()?;
        ports.synced(&stats);
    }
    Ok(())
}

/// Reserves space again, if records have used some or this server's messages to itself need some. A
/// candidate that is alone in its cluster receives all of its own votes at once.
fn reserve_for_own_messages(
    now: Time,
    shard: &mut Shard,
    wal: &mut impl StableLog,
    round: &paxos::Output,
    out: &mut Output,
) -> std::io::Result<()> {
    let own = round.after.iter().filter(|(to, _)| *to == shard.id());
    let demand: u64 = own.flat_map(|(_, message)| message.values()).map(record_bytes).sum();
    if !round.records.is_empty() || demand > 0 {
        reserve_space(now, shard, wal, demand, out)?;
    }
    Ok(())
}

/// Sends the messages that waited for the disk, and steps those of this server to itself. Returns
/// whether there were any of the latter.
fn release(
    now: Time,
    shard: &mut Shard,
    after: Vec<(NodeId, Message)>,
    ports: &mut impl Ports,
    out: &mut Output,
) -> bool {
    let mut stepped = false;
    for (to, message) in after {
        let message = PeerMessage::Paxos(message);
        if to == shard.id() {
            shard.step(now, Input::Peer { from: to, message }, out);
            stepped = true;
        } else {
            ports.peer(to, &message);
        }
    }
    stepped
}

/// Reads the entries that the core asked for. Returns whether there were any requests.
fn read_entries(
    now: Time,
    shard: &mut Shard,
    wal: &impl StableLog,
    reads: Vec<ReadLog>,
    out: &mut Output,
) -> bool {
    let stepped = !reads.is_empty();
    for read in reads {
        let input = read_log(wal, read, out);
        shard.step(now, input, out);
    }
    stepped
}

/// Reads the pieces of snapshots that the core asked for. Returns whether there were any requests.
fn read_pieces(
    now: Time,
    shard: &mut Shard,
    wal: &mut impl StableLog,
    pieces: Vec<ReadPiece>,
    out: &mut Output,
) -> bool {
    let stepped = !pieces.is_empty();
    for read in pieces {
        let bytes = wal.read_piece(read.slot, read.n).unwrap_or_else(|e| {
            // W2: other servers have the same snapshot, or the receiver can do without it.
            let (slot, why) = (read.slot, e.to_string());
            out.events.push(Event::SnapshotDamaged { slot, why });
            // Other errors may be temporary, such as a lack of file descriptors.
            if matches!(e.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) {
                wal.distrust_snapshot(slot);
                shard.step(now, Input::Snapshot(wal.snapshot()), out);
            }
            None
        });
        let bytes = bytes.map(|bytes| Value(bytes.into()));
        shard.step(now, Input::PieceRead { read, bytes }, out);
    }
    stepped
}

/// Returns the difference from other servers that caused an error of [`turn`], unless the disk
/// failed (P4).
pub fn divergence(error: &std::io::Error) -> Option<&Divergence> {
    error.get_ref()?.downcast_ref()
}

/// Returns the rules that caused an error of [`turn`], if the log needs a later release.
pub(crate) fn newer_rules(error: &std::io::Error) -> Option<&NewerRules> {
    error.get_ref()?.downcast_ref()
}

/// Reserves space before work. Afterwards either everything fits that the core may write, or the
/// core knows the limit and produces no more. A group of records is therefore never left half
/// written, or unwritten, for lack of space.
fn reserve_space(
    now: Time,
    shard: &mut Shard,
    wal: &mut impl StableLog,
    demand: u64,
    out: &mut Output,
) -> std::io::Result<()> {
    let again = shard.replica().asks_for_space(now);
    let room = wal.secure(shard.demand() + demand, again)?;
    shard.step(now, Input::FreeSpace(room), out);
    Ok(())
}

/// W2: if the disk cannot return an entry, the core asks other servers for it, and this server
/// continues.
fn read_log(wal: &impl StableLog, read: ReadLog, out: &mut Output) -> Input {
    let ReadLog { purpose, from, to, max_bytes } = read;
    match wal.read(from, max_bytes) {
        Ok(entries) => {
            let upto = (to.0 + 1).saturating_sub(from.0) as usize;
            let entries = entries.into_iter().take(upto).map(|(_, ballot, value)| (ballot, value)).collect();
            Input::LogRead { purpose, first: from, entries }
        }
        Err(e) => {
            out.events.push(Event::LogDamaged { slot: from, why: e.to_string() });
            Input::LogUnreadable { purpose, slot: from }
        }
    }
}

/// An image whose digest is checked while it is written, because the log before it is deleted once
/// it is durable.
#[derive(Debug)]
pub(crate) struct Checked {
    image: Image,
    verifier: Verifier,
}

impl Checked {
    pub(crate) fn new(image: Image, topology: &Topology, shard: ShardId) -> Checked {
        Checked { verifier: Verifier::new(image.info(), topology, shard), image }
    }
}

impl Pieces for Checked {
    fn info(&self) -> SnapshotInfo {
        self.image.info()
    }

    fn piece(&mut self, _: u64) -> std::io::Result<Vec<u8>> {
        let piece = self.image.next_piece();
        self.verifier.push(&piece).map_err(std::io::Error::other)?;
        Ok(piece)
    }
}

fn io_error(source: std::io::Error) -> StorageError {
    StorageError::Io { file: "the write-ahead log".into(), doing: "reading it back", source }
}

/// Loads the bank from a server's newest snapshot, or creates a new one if there is none.
pub(crate) fn load(
    topology: Topology,
    id: ShardId,
    snapshot: Option<SnapshotInfo>,
    mut read_piece: impl FnMut(Slot, u64) -> std::io::Result<Option<Vec<u8>>>,
) -> Result<Bank, StorageError> {
    let Some(info) = snapshot else { return Ok(Bank::new(topology, id)) };
    let refused = |error| refused_snapshot(info.slot, error);
    let mut incoming = Incoming::new(info, &topology, id).map_err(refused)?;
    while let Some(n) = incoming.wanted() {
        let piece = read_piece(info.slot, n).map_err(io_error)?;
        if !incoming.push(&piece.unwrap_or_default()) {
            break;
        }
    }
    incoming.finish().map_err(refused)
}

/// The error of a disk whose snapshot yields no bank.
fn refused_snapshot(slot: Slot, error: ImageError) -> StorageError {
    let (file, what) = (format!("the snapshot of slot {slot}"), error.to_string());
    match error {
        ImageError::NewerRules(_) => StorageError::Unusable(what),
        _ => StorageError::Damaged { file, offset: None, what },
    }
}

/// Applies every decided value in the log that the bank does not contain yet. Returns the last
/// agreed slot and its digest.
fn replay(
    bank: &mut Bank,
    Replayed { snapshot_schedule, commit_list, tail }: &mut Replayed,
    decided: Slot,
    ServerConfig { limits: Limits { digest_slots, .. }, journal_held, .. }: ServerConfig,
    wal: &impl StableLog,
) -> Result<Option<(Slot, u64)>, StorageError> {
    let mut effects = Effects::default();
    let agreed = |bank: &Bank| {
        let slot = bank.applied();
        (slot > Slot::ZERO && slot.0.is_multiple_of(digest_slots)).then(|| (slot, bank.digest()))
    };
    let mut last = agreed(bank);
    while bank.applied() < decided {
        let next = bank.applied().next();
        let entries = wal.read(next, limits::CATCH_UP_BYTES).map_err(io_error)?;
        assert!(
            !entries.is_empty(),
            "W2: recovery vouched for every slot up to {decided}, {next} is missing"
        );
        for (slot, _, value) in entries {
            if slot <= decided {
                let head = bank.ledger().head();
                bank.apply(slot, &value, &mut effects);
                if let Some(newer_rules) = effects.newer_rules {
                    return Err(StorageError::Unusable(newer_rules.to_string()));
                }
                snapshot_schedule.applied(bank, &value);
                commit_list.applied(slot, &effects.history);
                tail.replayed(slot, head, bank.ledger().head(), effects.events.bytes(), journal_held);
                last = agreed(bank).or(last);
            }
        }
    }
    Ok(last)
}

/// The configuration with which a server is restored.
#[derive(Clone, Copy, Debug)]
pub struct ServerConfig {
    pub server: NodeId,
    pub topology: Topology,
    pub timeouts: Timeouts,
    pub limits: Limits,
    /// The position up to which finished files hold the journal. A restart keeps only the later
    /// events in memory.
    pub journal_held: u64,
}

impl ServerConfig {
    /// The configuration with the default time-outs and limits.
    pub fn new(server: NodeId, topology: Topology) -> ServerConfig {
        ServerConfig {
            server,
            topology,
            timeouts: Timeouts::default(),
            limits: Limits::default(),
            journal_held: 0,
        }
    }
}

/// Restores a server from its disk: the bank from its snapshot and the decided slots after it, and
/// the replica from its promise and votes.
pub fn restore(
    config: ServerConfig,
    now: Time,
    random: u64,
    wal: &mut impl StableLog,
    recovered: Recovered,
) -> Result<Shard, StorageError> {
    let ServerConfig { server: me, topology, timeouts, limits, .. } = config;
    let id = topology.roster().shard_of(me);
    let mut bank =
        load(topology, id, recovered.snapshot, |slot, n| wal.read_piece(slot, n))?.with_limits(&limits);
    bank.check_rules().map_err(|newer_rules| StorageError::Unusable(newer_rules.to_string()))?;
    let mut replayed = Replayed {
        snapshot_schedule: SnapshotSchedule::new(&limits, &bank),
        commit_list: CommitList::new(recovered.noted.max(bank.applied()), limits.digest_slots),
        tail: Tail::default(),
    };
    replayed.tail.jump(Slot::ZERO, bank.ledger().head());
    let agreed = replay(&mut bank, &mut replayed, recovered.decided, config, wal)?;
    // P2: the votes of a server follow its decided slot without a gap.
    let expected = (recovered.decided.0 + 1..).map(Slot);
    if let Some((slot, ..)) = recovered.votes.iter().zip(expected).find_map(|(v, e)| (v.0 != e).then_some(v))
    {
        return Err(StorageError::Damaged {
            file: "the write-ahead log".into(),
            offset: None,
            what: format!("the next vote after slot {} is for slot {slot}", recovered.decided),
        });
    }
    let votes = recovered.votes.into_iter().map(|(_, ballot, value)| (ballot, value)).collect();
    let servers = topology.roster().servers_of(id).collect();
    let restored = DurableState { promised: recovered.promised, decided: recovered.decided, votes };
    let codec = RejoinCodec { read: command::rejoined, write: command::let_in };
    let disk = Membership::new(me, recovered.incarnation, recovered.origin, codec);
    let members = bank.members().iter().map(|(server, member)| (*server, *member));
    let replica = Replica::new(me, servers, timeouts, now, random, restored).with_loss(recovered.loss);
    let replica = replica.with_membership(disk, members);
    let shard = Shard::new(me, topology, timeouts, now, replica, bank).with_limits(limits);
    let shard = shard.with_founding_level(recovered.founding_level);
    let mut shard = shard.with_log(recovered.snapshot, replayed);
    if let Some((slot, digest)) = agreed {
        shard.remember_digest(slot, digest);
    }
    Ok(shard)
}

/// Makes a restored server a witness for its own cluster, and for the `reach` nearest ones on
/// either side (W4). Its driver calls [`remember`] after each turn.
pub(crate) fn watch<D: Disk>(shard: Shard, random: u64, wal: &Wal<D>, reach: u16) -> Shard {
    let ((incarnation, origin), (reincarnation, bytes)) = (wal.counts_as(), wal.memory());
    let disk = DiskMark { incarnation, is_founder: origin == Origin::Founder, synced: wal.synced_bytes() };
    shard.with_witness(Start { memory: Memory::decode(reincarnation, bytes), disk, process: random, reach })
}

/// Tells a witness how far the log is synced, and stores its memory if that is due.
///
/// # Errors
///
/// The disk failed, and the server must stop.
pub(crate) fn remember<D: Disk>(shard: &mut Shard, wal: &mut Wal<D>) -> std::io::Result<()> {
    let Some(witness) = shard.witness_mut() else { return Ok(()) };
    witness.remember(wal.synced_bytes(), |memory| wal.store_memory(memory.reincarnation(), &memory.encode()))
}

/// Records the decided slot of a server that stops in good order, unless its disk is full. A timer
/// would do so a moment later, and tools that read the directory list only decided slots.
///
/// # Errors
///
/// The disk failed.
pub(crate) fn save_decided(shard: &Shard, wal: &mut impl StableLog) -> std::io::Result<()> {
    if let Some(slot) = shard.replica().unsaved_decided()
        && wal.secure(limits::RECORD_BYTES, false)?.is_none()
    {
        wal.append(&Record::Decided(slot));
        wal.commit()?;
    }
    Ok(())
}
