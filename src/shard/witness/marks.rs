//! What witnesses tell each other, and what they remember (W4).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::base::codec;
use crate::base::types::{Incarnation, NodeId, ShardId, Slot};

/// The number of disks that a witness remembers of each server. The marks of a replaced disk still
/// matter, because a copy of it may return before its successor is readmitted.
const DISKS_KEPT: usize = 4;

/// How far a disk has got.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct DiskMark {
    pub incarnation: Incarnation,
    /// Whether the disk was formatted together with the rest of the bank. A server has at most one
    /// such disk.
    pub is_founder: bool,
    /// The end of the synced log, in bytes from its beginning. Neither a crash nor damage lowers
    /// it, because recovery continues behind everything that may be lost (W1, W2).
    pub synced: u64,
}

impl DiskMark {
    /// The mark of the same disk that claims nothing, so that no disk is ever behind it.
    pub(super) fn blank(self) -> DiskMark {
        DiskMark { is_founder: false, synced: 0, ..self }
    }

    /// Whether a disk that started with this mark is older than one of those that a witness has
    /// seen of the same server, or poses as its first disk.
    pub(crate) fn is_behind(&self, seen: &[DiskMark]) -> bool {
        match seen.iter().find(|mark| mark.incarnation == self.incarnation) {
            Some(own) => own.synced > self.synced,
            None => self.is_founder && seen.iter().any(|mark| mark.is_founder),
        }
    }
}

/// Tells two histories of a shard apart: the digest of the first state in its log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Founding(pub u64);

/// How far a shard has got, according to its leaders.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct ShardMark {
    /// `None` if the shard began under a release that kept no founding.
    pub founding: Option<Founding>,
    pub decided: Slot,
}

impl ShardMark {
    /// Whether the mark belongs to another history. An unknown founding proves nothing.
    pub(crate) fn contradicts(&self, founding: Option<Founding>) -> bool {
        self.founding.zip(founding).is_some_and(|(one, other)| one != other)
    }

    /// Adds what another mark of the same history says. A mark without a founding may stem from a
    /// bank of release 0.2.0 that this one was restored from, so it raises no mark that has one.
    pub(crate) fn raise(&mut self, other: ShardMark) {
        if self.founding.is_none() || self.founding == other.founding {
            self.founding = other.founding;
            self.decided = self.decided.max(other.decided);
        }
    }
}

/// What a server has found out about itself.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Condition {
    #[default]
    Sound,
    /// Its disk has no vote in a shard that has already decided something.
    Unfit,
    /// It leads, and its shard is behind its mark.
    LeadsBehind,
}

/// The message between two witnesses. Later releases may append fields.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Testimony {
    pub from: NodeId,
    pub disk: DiskMark,
    pub condition: Condition,
    /// The sender's shard, if the sender may answer reads for it (P5).
    pub led: Option<ShardMark>,
    /// The number of the sender's process, until the receiver has answered it. The receiver
    /// remembers nothing of such a message, so that its answer shows what earlier processes did.
    pub asks: Option<u64>,
    /// The number of the process whose question this message answers.
    pub answers: Option<u64>,
    /// What the sender remembers of the receiver's disks, and of its shard.
    pub your_disks: Vec<DiskMark>,
    pub your_shard: ShardMark,
}

/// The part of a witness that survives a restart.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Memory {
    /// The founding of this server's own log, if the server saw it begin.
    pub(super) founding: Option<Founding>,
    /// The incarnation that this disk took when it turned out to be from the past. The log
    /// stores it apart from the rest, because every reader of the directory needs it.
    #[serde(skip)]
    pub(super) reincarnation: Option<Incarnation>,
    /// The disks of other servers, the most recent one last.
    disks: BTreeMap<NodeId, Vec<DiskMark>>,
    /// All watched shards, this server's own included.
    pub(super) shards: BTreeMap<ShardId, ShardMark>,
}

impl Memory {
    /// Notes that the log of this directory begins with a state of this digest.
    pub(crate) fn with_founding(self, digest: u64) -> Memory {
        Memory { founding: Some(Founding(digest)), ..self }
    }

    /// Adds the state with which a shard of a restored bank begins. Without this mark, that shard
    /// could begin empty on directories that the operator forgot to fill.
    pub(crate) fn with_restored(mut self, shard: ShardId, decided: Slot, digest: u64) -> Memory {
        // A shard without a slot gets its founding from the first one.
        if decided > Slot::ZERO {
            self.shards.insert(shard, ShardMark { founding: Some(Founding(digest)), decided });
        }
        self
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        codec::encode(self, &mut bytes);
        bytes
    }

    /// Decodes the fields that this release knows. Anything else counts as an empty memory.
    pub fn decode(reincarnation: Option<Incarnation>, bytes: &[u8]) -> Memory {
        Memory { reincarnation, ..codec::decode_prefix(bytes).map(|(memory, _)| memory).unwrap_or_default() }
    }

    pub(crate) fn reincarnation(&self) -> Option<Incarnation> {
        self.reincarnation
    }

    pub fn disks_of(&self, server: NodeId) -> &[DiskMark] {
        self.disks.get(&server).map_or(&[], Vec::as_slice)
    }

    pub fn shard(&self, shard: ShardId) -> ShardMark {
        self.shards.get(&shard).copied().unwrap_or_default()
    }

    /// Whether most of the marks that name a founding name another one than this server's log has.
    pub(crate) fn is_contradicted(&self, marks: impl Iterator<Item = ShardMark> + Clone) -> bool {
        let Some(own) = self.founding else { return false };
        let named = marks.filter_map(|mark| mark.founding);
        2 * named.clone().filter(|founding| *founding != own).count() > named.count()
    }

    pub(super) fn raise_disk(&mut self, server: NodeId, mark: DiskMark) {
        if mark == mark.blank() {
            return;
        }
        let disks = self.disks.entry(server).or_default();
        match disks.iter_mut().find(|known| known.incarnation == mark.incarnation) {
            Some(known) => known.synced = known.synced.max(mark.synced),
            None => disks.push(mark),
        }
        if disks.len() > DISKS_KEPT {
            disks.remove(0);
        }
    }
}
