//! The order of one turn (an iteration of a server's event loop), for every driver: persist first,
//! then release the messages that depend on the disk.
//!
//! 0. Reserve space for everything that the turn may write, or report to the core how much space is
//!    left.
//! 1. Step all inputs of the turn, then `TurnEnd`, at which a leader closes its batch.
//! 2. Send all messages that promise nothing about the disk: proposals, heartbeats, and replies
//!    about decided slots.
//! 3. Append the records as one group, and sync **once** (P1).
//! 4. Release the messages that waited for the disk. Messages from this server to itself, such as a
//!    leader's own vote, start another *pass* through the same turn, which usually needs no disk.
//! 5. Do one of the reads that lagging servers and repairs wait for (Q6).
//!
//! Followers therefore write at the same time as their leader, and no request waits for two syncs
//! in a row.

mod catch_up;
mod restart;

use crate::bank::NewerRules;
use crate::base::config::limits;
use crate::base::types::{ClientId, NodeId, Origin, Record, Time};
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::paxos::disk_space::record_bytes;
use crate::paxos::{self, Message};
use crate::shard::witness::{DiskMilestone, Memory, Testimony, WitnessStart};
use crate::shard::{self, Divergence, Input, Output, PeerMessage, Shard};
use crate::wal::{CensusStep, CommitStats, Disk, InMemory, StableLog, Wal};

pub(crate) use catch_up::VerifiedImage;
use catch_up::{read_next, report_snapshot};
pub(crate) use restart::load;
pub use restart::{ServerConfig, restore};

/// The interface through which a turn sends messages and reports events. Each driver implements it.
/// Delivery is not guaranteed: the protocol tolerates the loss of any message.
pub trait Ports {
    /// Sends a message to another server of the cluster.
    fn peer(&mut self, to: NodeId, message: &PeerMessage);
    fn client(&mut self, to: ClientId, response: ShardResponse);
    /// Sends a request to a server of another cluster, in the role of a client.
    fn remote(&mut self, to: NodeId, request: ShardRequest);
    /// Sends a testimony to any server of the bank. Only a [witness](make_witness) produces
    /// testimonies.
    fn testimony(&mut self, _to: NodeId, _testimony: Testimony) {}
    /// Requests a connection to a server of another cluster.
    fn connect(&mut self, to: NodeId);
    /// Sends everything that is buffered, because a slow disk operation follows.
    fn flush(&mut self);
    fn synced(&mut self, stats: &CommitStats);
    fn paxos_event(&mut self, event: paxos::Event);
    fn shard_event(&mut self, event: shard::Event);
    /// Called when all inputs of a pass have been stepped, before any of the resulting output is
    /// sent.
    fn stepped(&mut self, _shard: &Shard) {}
}

/// Runs one turn of a server.
///
/// After an error the server must stop permanently. There are four causes: the disk failed, so that
/// it is unknown what reached it; the server's state differs from that of the others
/// ([`divergence`]); the log needs a later release; or the configuration omits a cluster that has
/// joined the bank.
pub fn turn(
    now: Time,
    shard: &mut Shard,
    wal: &mut impl StableLog,
    inputs: impl IntoIterator<Item = Input>,
    ports: &mut impl Ports,
) -> std::io::Result<()> {
    let mut out = Output::default();
    let inputs: Vec<Input> = inputs.into_iter().collect();
    let demand = inputs.iter().map(|input| input.space_demand(shard.limits())).sum();
    reserve_space(now, shard, wal, demand, &mut out)?;
    report_snapshot(now, shard, wal, &mut out);
    shard.step_all(now, inputs, &mut out);
    let mut has_read = false;
    loop {
        shard.step(now, Input::TurnEnd, &mut out);
        ports.stepped(shard);
        let mut pass = std::mem::take(&mut out);
        send_now(&mut pass, ports);
        if let Some(divergence) = pass.stop {
            // P4: send the last messages to the peers, and write nothing more.
            ports.flush();
            return Err(std::io::Error::other(divergence));
        }
        if let Some(newer_rules) = pass.newer_rules {
            return Err(std::io::Error::other(newer_rules));
        }
        if let Some(unlisted) = pass.unlisted {
            return Err(std::io::Error::other(unlisted));
        }
        persist(&pass.paxos.records, shard, wal, ports)?;
        reserve_for_own_messages(now, shard, wal, &pass.paxos, &mut out)?;
        if let Some((image, foreign)) = pass.snapshot {
            // This comes after the sync, because the log must hold the slots after the snapshot.
            wal.begin_snapshot(
                Box::new(VerifiedImage::new(image, shard.topology(), shard.shard())),
                foreign,
            )?;
        }
        let mut stepped = release(now, shard, pass.paxos.after, ports, &mut out);
        shard.disk_reads.extend(pass.paxos.reads, pass.pieces);
        if !has_read {
            has_read = read_next(now, shard, wal, &mut out);
            stepped |= has_read;
        }
        if !stepped {
            return Ok(());
        }
    }
}

/// Sends everything that need not wait for the disk.
fn send_now(pass: &mut Output, ports: &mut impl Ports) {
    for (to, message) in pass.paxos.now.drain(..) {
        ports.peer(to, &message.into());
    }
    for (to, message) in pass.peers.drain(..) {
        ports.peer(to, &message);
    }
    for (to, response) in pass.replies.drain(..) {
        ports.client(to, response);
    }
    for (to, request) in pass.remote.drain(..) {
        ports.remote(to, request);
    }
    for (to, testimony) in pass.testimonies.drain(..) {
        ports.testimony(to, testimony);
    }
    for to in pass.connect.drain(..) {
        ports.connect(to);
    }
    for event in pass.paxos.events.drain(..) {
        ports.paxos_event(event);
    }
    for event in pass.events.drain(..) {
        ports.shard_event(event);
    }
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
        for record in records {
            wal.append(record);
        }
    }
    // The decided slot is set after the records are appended. The header of a record must not
    // declare a slot as decided whose value is in a later record, or a restart would take an older
    // vote for the decided value. The call is necessary even without records, because the values
    // that were decided in this turn are already in the log. Without the call, a restart would take
    // the next learned value for a mere vote.
    wal.set_decided(shard.replica().decided());
    if !records.is_empty() {
        let stats = wal.commit()?;
        ports.synced(&stats);
    }
    Ok(())
}

/// Reserves space again if records have used some, or if this server's messages to itself need
/// some. A candidate that is alone in its cluster receives all of its own votes at once.
fn reserve_for_own_messages(
    now: Time,
    shard: &mut Shard,
    wal: &mut impl StableLog,
    pass: &paxos::Output,
    out: &mut Output,
) -> std::io::Result<()> {
    let own = pass.after.iter().filter(|(to, _)| *to == shard.id());
    let demand: u64 = own.flat_map(|(_, message)| message.values()).map(record_bytes).sum();
    if !pass.records.is_empty() || demand > 0 {
        reserve_space(now, shard, wal, demand, out)?;
    }
    Ok(())
}

/// Sends the messages that waited for the disk, and steps the messages from this server to itself.
/// Returns whether any message was stepped.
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

/// Returns the divergence from other servers that caused an error of [`turn`] (P4), or `None` if
/// the error has another cause.
pub fn divergence(error: &std::io::Error) -> Option<&Divergence> {
    error.get_ref()?.downcast_ref()
}

/// Returns the rules that caused an error of [`turn`], if the log needs a later release.
pub(crate) fn newer_rules(error: &std::io::Error) -> Option<&NewerRules> {
    error.get_ref()?.downcast_ref()
}

/// Reserves space before the core does any work. Afterwards either everything that the core may
/// write fits, or the core knows the limit and stays within it. A full disk therefore never leaves
/// a group of records half written or unwritten.
fn reserve_space(
    now: Time,
    shard: &mut Shard,
    wal: &mut impl StableLog,
    demand: u64,
    out: &mut Output,
) -> std::io::Result<()> {
    let retry_full_disk = shard.replica().asks_for_space(now);
    let free_space = wal.reserve(shard.space_demand() + demand, retry_full_disk)?;
    shard.step(now, Input::FreeSpace(free_space), out);
    Ok(())
}

/// Makes a restored server a witness for its own cluster, and for the `reach` nearest clusters on
/// either side (W4). The driver must call [`store_witness_memory`] after each turn.
pub(crate) fn make_witness<D: Disk>(shard: Shard, random: u64, wal: &Wal<D>, reach: u16) -> Shard {
    let (incarnation, origin) = wal.incarnation_at_open();
    let (reincarnation, bytes) = wal.witness_memory();
    let disk =
        DiskMilestone { incarnation, is_founder: origin == Origin::Founder, synced: wal.synced_bytes() };
    shard.with_witness(WitnessStart {
        memory: Memory::decode(reincarnation, bytes),
        disk,
        process: random,
        reach,
    })
}

/// Reports to the server's witness how far the log is synced, and stores the witness's memory if
/// that is due.
///
/// # Errors
///
/// Fails if the disk failed. The server must then stop.
pub(crate) fn store_witness_memory<D: Disk>(shard: &mut Shard, wal: &mut Wal<D>) -> std::io::Result<()> {
    let Some(witness) = shard.witness_mut() else { return Ok(()) };
    witness
        .store_if_due(wal.synced_bytes(), |memory| wal.store_memory(memory.reincarnation(), &memory.encode()))
}

/// Syncs a file if the server needs to know how quick its disk is (P6). Returns whether it did. The
/// driver calls this after each turn without a sync, and passes the time that it took to
/// [`Shard::record_turn`].
///
/// # Errors
///
/// Fails if the disk failed. The server must then stop.
pub(crate) fn measure_disk<D: Disk>(now: Time, shard: &Shard, wal: &mut Wal<D>) -> std::io::Result<bool> {
    let is_due = shard.stalls.0.is_measurement_due(now, &shard.settings.configured_timeouts);
    if is_due {
        wal.store_sync_point(true)?;
    }
    Ok(is_due)
}

/// Checks one of the files that a restart needs, and has it replaced if it is lost (W5). Returns a
/// description of the loss. The driver calls this after each turn.
///
/// # Errors
///
/// Fails if the disk failed. The server must then stop.
pub(crate) fn check_files<D: Disk>(
    now: Time,
    shard: &mut Shard,
    wal: &mut Wal<D>,
) -> std::io::Result<Option<String>> {
    let vote = |slot| shard.replica().entry(slot).cloned();
    match wal.advance_census(now, InMemory { applied: shard.bank().applied(), vote: &vote })? {
        CensusStep::Lost(what) => return Ok(Some(what)),
        CensusStep::WantsSnapshot => shard.renew_snapshot(now),
        CensusStep::Nothing => {}
    }
    Ok(None)
}

/// Records the decided slot when a server shuts down cleanly, unless its disk is full. A running
/// server would record the slot shortly afterwards on a timer, and tools that read the directory
/// list only decided slots.
///
/// # Errors
///
/// Fails if the disk failed.
pub(crate) fn save_decided(shard: &Shard, wal: &mut impl StableLog) -> std::io::Result<()> {
    if let Some(slot) = shard.replica().unsaved_decided()
        && wal.reserve(limits::RECORD_BYTES, false)?.is_none()
    {
        wal.append(&Record::Decided(slot));
        wal.commit()?;
    }
    Ok(())
}
