//! The messages that witnesses exchange, and the *milestones* that they remember: the progress of
//! other servers' disks and of shards (W4).

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::codec;
use crate::base::types::{Incarnation, NodeId, ShardId, Slot};

/// The number of disks that a witness remembers of each server. The milestones of a replaced disk
/// still matter, because a copy of it may return before its successor is readmitted.
const DISKS_KEPT: usize = 4;

/// The progress of a disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct DiskMilestone {
    pub incarnation: Incarnation,
    /// Whether the disk was formatted together with the rest of the bank. A server has at most one
    /// such disk.
    pub is_founder: bool,
    /// The end of the synced log, in bytes from its beginning. Neither a crash nor damage lowers
    /// it, because recovery continues after everything that may be lost (W1, W2).
    pub synced: u64,
}

impl DiskMilestone {
    /// Returns a milestone of the same disk that claims no progress, so that no disk is ever behind
    /// it.
    pub(super) fn blank(self) -> DiskMilestone {
        DiskMilestone { is_founder: false, synced: 0, ..self }
    }

    /// Whether a disk that started with this milestone is stale, given the milestones that a
    /// witness has `seen` of the same server. It is stale if it had more progress before, or if it
    /// claims to be the server's first disk while the witness knows a different one.
    pub(crate) fn is_behind(&self, seen: &[DiskMilestone]) -> bool {
        match seen.iter().find(|milestone| milestone.incarnation == self.incarnation) {
            Some(own) => own.synced > self.synced,
            None => self.is_founder && seen.iter().any(|milestone| milestone.is_founder),
        }
    }
}

/// Distinguishes two histories of a shard: the digest of the first state in its log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Founding(pub u64);

/// The progress of a shard, according to its leaders.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct ShardMilestone {
    /// `None` if the shard began under a release that did not record its founding.
    pub founding: Option<Founding>,
    pub decided: Slot,
}

impl ShardMilestone {
    /// Whether this milestone belongs to a different history than `founding`. An unknown founding
    /// proves nothing.
    pub(crate) fn contradicts(&self, founding: Option<Founding>) -> bool {
        self.founding.zip(founding).is_some_and(|(one, other)| one != other)
    }

    /// Advances this milestone to `other`, if both belong to the same history. A milestone without
    /// a founding may come from a bank that recorded none, and from which the current bank was
    /// restored, so it never advances a milestone that has a founding.
    pub(crate) fn raise(&mut self, other: ShardMilestone) {
        if self.founding.is_none() || self.founding == other.founding {
            self.founding = other.founding;
            self.decided = self.decided.max(other.decided);
        }
    }
}

/// The result of a server's checks for a rollback, as it reports it to its witnesses.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum RollbackCondition {
    /// No problem was detected.
    #[default]
    Sound,
    /// The server cannot vote: its log has another founding than its shard, or it is a learner
    /// although its shard has already decided something.
    Unfit,
    /// A majority has confirmed that the server leads, and its log ends before the milestone of its
    /// shard.
    LeadsBehind,
}

/// The message between two witnesses. Later releases may append fields.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Testimony {
    pub from: NodeId,
    pub disk: DiskMilestone,
    pub condition: RollbackCondition,
    /// The milestone of the sender's shard, if the sender leads it and may answer reads (P5).
    pub led: Option<ShardMilestone>,
    /// If set, this message requests an answer. The value is the number of the sender's process,
    /// which the sender repeats until it has an answer. The receiver stores no milestone of the
    /// sender from such a message, so that its answer shows the progress of earlier processes.
    pub asks: Option<u64>,
    /// The number of the process whose request this message answers.
    pub answers: Option<u64>,
    /// The milestones that the sender remembers of the receiver's disks.
    pub your_disks: Vec<DiskMilestone>,
    /// The milestone that the sender remembers of the receiver's shard.
    pub your_shard: ShardMilestone,
    /// The time for which a turn may keep the sender silent (P6). It is sent after the testimony,
    /// whose layout is frozen. It is zero for releases that send none.
    #[serde(skip)]
    pub stall: Duration,
}

/// The part of a witness that survives a restart.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Memory {
    /// The founding of this server's own log, if the server saw it begin.
    pub(super) founding: Option<Founding>,
    /// The incarnation that this disk took when it turned out to be stale. The log stores it
    /// separately from the other fields, because every reader of the directory needs it.
    #[serde(skip)]
    pub(super) reincarnation: Option<Incarnation>,
    /// The milestones of the disks of each other server, the most recent disk last.
    disks: BTreeMap<NodeId, Vec<DiskMilestone>>,
    /// The milestones of all watched shards, including this server's own.
    pub(super) shards: BTreeMap<ShardId, ShardMilestone>,
}

impl Memory {
    /// Records that the log of this directory begins with a state that has the given `digest`.
    pub(crate) fn with_founding(self, digest: u64) -> Memory {
        Memory { founding: Some(Founding(digest)), ..self }
    }

    /// Adds the milestone of the state with which a shard of a restored bank begins. Without this
    /// milestone, that shard could begin empty on directories that the operator forgot to fill.
    pub(crate) fn with_restored(mut self, shard: ShardId, decided: Slot, digest: u64) -> Memory {
        // A shard without a decided slot gets its founding from its first slot.
        if decided > Slot::ZERO {
            self.shards.insert(shard, ShardMilestone { founding: Some(Founding(digest)), decided });
        }
        self
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        codec::encode(self, &mut bytes);
        bytes
    }

    /// Decodes the fields that this release knows. Bytes that cannot be decoded yield an empty
    /// memory.
    pub fn decode(reincarnation: Option<Incarnation>, bytes: &[u8]) -> Memory {
        Memory { reincarnation, ..codec::decode_prefix(bytes).map(|(memory, _)| memory).unwrap_or_default() }
    }

    pub(crate) fn reincarnation(&self) -> Option<Incarnation> {
        self.reincarnation
    }

    pub fn disks_of(&self, server: NodeId) -> &[DiskMilestone] {
        self.disks.get(&server).map_or(&[], Vec::as_slice)
    }

    pub fn shard(&self, shard: ShardId) -> ShardMilestone {
        self.shards.get(&shard).copied().unwrap_or_default()
    }

    /// Whether most of the `marks` that have a founding have a different one than this server's
    /// log.
    pub(crate) fn is_contradicted(&self, milestones: impl Iterator<Item = ShardMilestone> + Clone) -> bool {
        let Some(own) = self.founding else { return false };
        let foundings = milestones.filter_map(|milestone| milestone.founding);
        2 * foundings.clone().filter(|founding| *founding != own).count() > foundings.count()
    }

    pub(super) fn raise_disk(&mut self, server: NodeId, milestone: DiskMilestone) {
        if milestone == milestone.blank() {
            return;
        }
        let disks = self.disks.entry(server).or_default();
        match disks.iter_mut().find(|known| known.incarnation == milestone.incarnation) {
            Some(known) => known.synced = known.synced.max(milestone.synced),
            None => disks.push(milestone),
        }
        if disks.len() > DISKS_KEPT {
            disks.remove(0);
        }
    }
}
