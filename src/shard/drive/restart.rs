//! Restores a server from its disk.

use crate::bank::{Bank, ImageError, IncomingImage, SlotEffects, command};
use crate::base::config::{Limits, Lineup, Lineups, Roster, Stagger, Timeouts, Topology, limits};
use crate::base::types::{NodeId, ShardId, Slot, SnapshotInfo, Time};
use crate::paxos::{DurableState, EntryCodec, Membership, Replica};
use crate::shard::named::journal::needs_confirmation;
use crate::shard::{CommitList, JournalTail, ReplayedParts, Shard, SnapshotSchedule};
use crate::wal::{DirectoryIdentity, RecoveredLog, StableLog, StorageError};

fn io_error(source: std::io::Error) -> StorageError {
    StorageError::Io { file: "the write-ahead log".into(), doing: "reading it back", source }
}

/// Loads the bank from a server's newest snapshot, or creates a new bank if there is no snapshot.
pub(crate) fn load(
    topology: Topology,
    id: ShardId,
    snapshot: Option<SnapshotInfo>,
    mut read_piece: impl FnMut(Slot, u64) -> std::io::Result<Option<Vec<u8>>>,
) -> Result<Bank, StorageError> {
    let Some(info) = snapshot else { return Ok(Bank::new(topology, id)) };
    let refused = |error| refused_snapshot(info.slot, error);
    let mut incoming = IncomingImage::new(info, &topology, id).map_err(refused)?;
    while let Some(n) = incoming.wanted() {
        let piece = read_piece(info.slot, n).map_err(io_error)?;
        if !incoming.push(&piece.unwrap_or_default()) {
            break;
        }
    }
    incoming.finish().map_err(refused)
}

/// Returns the error for a snapshot from which no bank can be loaded.
fn refused_snapshot(slot: Slot, error: ImageError) -> StorageError {
    let file = format!("the snapshot of slot {slot}");
    let what = error.to_string();
    match error {
        ImageError::NewerRules(_) => StorageError::Unusable(what),
        _ => StorageError::Damaged { file, offset: None, what },
    }
}

/// Applies every decided value in the log that the bank does not contain yet. Returns the last
/// agreed slot (at which servers compare digests) and its digest.
fn replay(
    bank: &mut Bank,
    replayed: &mut ReplayedParts,
    decided: Slot,
    config: &ServerConfig,
    wal: &impl StableLog,
) -> Result<Option<(Slot, u64)>, StorageError> {
    let ReplayedParts { snapshot_schedule, commit_list, tail } = replayed;
    let digest_slots = config.limits.digest_slots;
    let mut effects = SlotEffects::default();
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
                tail.replayed(
                    slot,
                    head,
                    bank.ledger().head(),
                    effects.events.bytes(),
                    config.journal_stored,
                );
                last = agreed(bank).or(last);
                if needs_confirmation(head, bank, &config.limits) {
                    last = Some((slot, bank.digest()));
                }
            }
        }
    }
    Ok(last)
}

/// The configuration with which a server is restored.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    pub server: NodeId,
    pub topology: Topology,
    /// It has to know `server`, or else its number gives its cluster.
    pub roster: Roster,
    pub timeouts: Timeouts,
    pub limits: Limits,
    /// The position up to which the journal is stored in finished files. A restart keeps only the
    /// later events in memory.
    pub journal_stored: u64,
}

impl ServerConfig {
    /// Returns the configuration with the default timeouts and limits.
    pub fn new(server: NodeId, topology: Topology) -> ServerConfig {
        ServerConfig {
            server,
            topology,
            roster: topology.roster(),
            timeouts: Timeouts::default(),
            limits: Limits::default(),
            journal_stored: 0,
        }
    }

    /// Returns a configuration that is good enough to read a directory, but not to serve from it.
    pub fn of_directory(identity: &DirectoryIdentity) -> ServerConfig {
        let DirectoryIdentity { topology, server, shard, .. } = *identity;
        let mut config = ServerConfig::new(server, topology);
        if config.roster.shard_of(server) != shard {
            config.roster = config.roster.with_lineups(Lineups::of(shard, Lineup::founding([server])));
        }
        config
    }
}

/// Restores a server from its disk: the bank from the snapshot and the decided slots after it, and
/// the replica from the stored promise and votes.
pub fn restore(
    config: ServerConfig,
    now: Time,
    random: u64,
    wal: &mut impl StableLog,
    recovered: RecoveredLog,
) -> Result<Shard, StorageError> {
    let ServerConfig { server: me, topology, timeouts, limits, .. } = config;
    let id = config.roster.shard_of(me);
    let roster = config.roster.with_clusters(id.0);
    let mut bank =
        load(topology, id, recovered.snapshot, |slot, n| wal.read_piece(slot, n))?.with_limits(&limits);
    let mut replayed = ReplayedParts {
        snapshot_schedule: SnapshotSchedule::new(&limits, &bank, Stagger::of(&roster, me)),
        commit_list: CommitList::new(recovered.commits_listed_to.max(bank.applied()), limits.digest_slots),
        tail: JournalTail::default(),
    };
    replayed.tail.skip_to_snapshot(Slot::ZERO, bank.ledger().head());
    let agreed = replay(&mut bank, &mut replayed, recovered.decided, &config, wal)?;
    // P2: the votes of a server follow its decided slot without a gap.
    let expected = (recovered.decided.0 + 1..).map(Slot);
    let voted = recovered.votes.iter().map(|(slot, ..)| *slot);
    if let Some((slot, _)) = voted.zip(expected).find(|(slot, expected)| slot != expected) {
        return Err(StorageError::Damaged {
            file: "the write-ahead log".into(),
            offset: None,
            what: format!("the next vote after slot {} is for slot {slot}", recovered.decided),
        });
    }
    let votes = recovered.votes.into_iter().map(|(_, ballot, value)| (ballot, value)).collect();
    let restored = DurableState { promised: recovered.promised, decided: recovered.decided, votes };
    let codec =
        EntryCodec { read: command::rejoined, read_lineups: command::lineups, write: command::rejoin_value };
    let disk = Membership::new(me, recovered.incarnation, recovered.origin, codec);
    let disks = bank.disks().iter().map(|(server, disk)| (*server, *disk));
    // M1: only the log says who the members are. The configuration may be ahead of it.
    let lineup = bank.lineup().cloned().unwrap_or_else(|| Lineup::founding(roster.founders_of(id)));
    let replica = Replica::new(me, vec![me], timeouts, now, random, restored).with_loss(recovered.loss);
    let replica = replica.with_membership(disk, disks).with_lineup(now, lineup);
    let shard = Shard::in_roster(me, topology, roster, timeouts, now, replica, bank).with_limits(limits);
    let shard = shard.with_founding_level(recovered.founding_level);
    let mut shard = shard.with_log(recovered.snapshot, replayed);
    if let Some((slot, digest)) = agreed {
        shard.remember_digest(slot, digest);
    }
    Ok(shard)
}
