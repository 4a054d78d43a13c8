//! The state from which a log starts. It is spooled to disk, so that only one state of each shard
//! is in memory.

use std::path::Path;

use crate::bank::named::Anchor;
use crate::bank::{Bank, IncomingImage, ShardSessions};
use crate::base::config::{Lineup, Topology, limits};
use crate::base::types::{NodeId, Rejoined, ShardId, Slot, SnapshotInfo, Value};
use crate::base::vec_map::VecMap;
use crate::operate::backup::spool::{Spool, Spooled};
use crate::terminal::exit::{CommandError, ResultExt};
use crate::transport::admin::backup_log::LogHash;

/// Identifies the snapshot and the log values from which a state was built. Any disk with the same
/// snapshot and values leads to the same state (J6).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct StateLineage {
    pub snapshot: Slot,
    /// The hash of the snapshot's digest and of all later values.
    pub hash: LogHash,
}

impl StateLineage {
    /// Returns the lineage of a snapshot without later values. For a log without a snapshot,
    /// `snapshot` is slot 0.
    pub(super) fn of(snapshot: Slot, digest: u64) -> StateLineage {
        let digest = if snapshot == Slot::ZERO { 0 } else { digest };
        StateLineage { snapshot, hash: LogHash::default().after(&Value::from_slice(&digest.to_le_bytes())) }
    }
}

/// A snapshot, or the state in a backup, together with the facts that must be available without
/// loading it.
#[derive(Debug)]
pub(crate) struct Base {
    applied: Slot,
    sessions: ShardSessions,
    pub(super) digest: u64,
    pub(super) disks: VecMap<NodeId, Rejoined>,
    pub(super) lineup: Option<Lineup>,
    pub(super) counted_clusters: u16,
    pub(super) founders: u16,
    pub lineage: StateLineage,
    /// The state's last slot that is known to be decided, and the end of the journal at that slot.
    pub decided: (Slot, Anchor),
    content: BaseContent,
}

#[derive(Debug)]
enum BaseContent {
    Loaded(Box<Bank>),
    Image { info: SnapshotInfo, topology: Topology, shard: ShardId, pieces: Vec<Spooled<Value>> },
}

impl Base {
    pub(crate) fn new(bank: Bank) -> Base {
        Base {
            applied: bank.applied(),
            sessions: bank.sessions().clone(),
            digest: bank.digest(),
            disks: bank.disks().clone(),
            lineup: bank.lineup().cloned(),
            counted_clusters: bank.ledger().joined_clusters(),
            founders: bank.ledger().map().founders(),
            lineage: StateLineage::of(bank.applied(), bank.digest()),
            decided: (bank.applied(), bank.ledger().head()),
            content: BaseContent::Loaded(bank.into()),
        }
    }

    /// Moves the state to a temporary file in `dir`. Without a directory, it stays in memory.
    pub(crate) fn spool(
        self,
        topology: Topology,
        shard: ShardId,
        dir: Option<&Path>,
    ) -> Result<Base, CommandError> {
        let (BaseContent::Loaded(bank), Some(_)) = (&self.content, dir) else { return Ok(self) };
        let mut spool = Spool::new(dir);
        let mut image = bank.image(limits::PIECE_BYTES);
        let info = image.info();
        let pieces = (0..info.pieces()).map(|_| spool.put(Value(image.next_piece().into())));
        let pieces = pieces.collect::<Result<_, _>>()?;
        Ok(Base { content: BaseContent::Image { info, topology, shard, pieces }, ..self })
    }

    pub(super) fn applied(&self) -> Slot {
        self.applied
    }

    pub(super) fn sessions(&self) -> &ShardSessions {
        &self.sessions
    }

    pub(super) fn load(&self) -> Result<Bank, CommandError> {
        match &self.content {
            BaseContent::Loaded(bank) => Ok(Bank::clone(bank)),
            BaseContent::Image { info, topology, shard, pieces } => {
                let mut incoming = IncomingImage::new(*info, topology, *shard).or_failure(shard)?;
                for piece in pieces {
                    incoming.push(&piece.read()?.0);
                }
                incoming.finish().or_failure(shard)
            }
        }
    }
}
