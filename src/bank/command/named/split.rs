//! The blocks by which a shard, the *parent*, gives about half of its named accounts to an added
//! shard, the *child*. Only leaders propose them.
//!
//! ```text
//! step   header, wall time u64, the encoded step
//! copy   header with the position instead of the first sequence number, bytes of the journal
//! ```

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::bank::command::encode::{NO_PARTICIPANTS, NO_RANGE, put};
use crate::bank::command::{COPY, HEADER, SPLIT, TxnRange};
use crate::base::codec;
use crate::base::config::limits::VALUE_BYTES;
use crate::base::types::ShardId;

/// The maximum number of journal bytes in one copy block.
pub const MAX_COPY_BYTES: usize = VALUE_BYTES - HEADER;

/// A step of a split. Each step may arrive twice or late.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum SplitStep {
    /// An added shard begins to copy the journal of its parent (G1).
    Follow(Parent),
    /// Records permanently that at least the given number of clusters have joined the bank (G2).
    Count(u16),
    /// The parent gives the upper half of its buckets to the child, if it has no locks (G3).
    Cut { child: ShardId, token: u64 },
    /// Like `Follow`, in a restored bank. Every session with a number below `floor` belongs to the
    /// bank that was copied (G10).
    FollowRestored { parent: Parent, floor: u64 },
}

impl fmt::Display for SplitStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SplitStep::Follow(parent) | SplitStep::FollowRestored { parent, .. } => {
                write!(f, "follow {}", parent.shard)
            }
            SplitStep::Count(clusters) => write!(f, "{clusters} clusters"),
            SplitStep::Cut { child, .. } => write!(f, "split into {child}"),
        }
    }
}

/// The shard that a child copies, as it was when the copy began.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Parent {
    pub shard: ShardId,
    /// The parent's first bucket, which determines its side of each earlier cut in its journal.
    pub first_bucket: u16,
    /// A random number that the cut records, too. A child that was founded again has a different
    /// token (G4).
    pub token: u64,
    /// A position in the parent's journal.
    pub position: u64,
    /// The checksum of the parent's ledger at `position`. The child verifies it before the cut
    /// would make a wrong copy final.
    pub checksum: u64,
    /// A number that changes when the parent is restored or recovered, which may replace the events
    /// that were copied.
    pub restoration: u64,
}

/// Appends a step. [`set_wall_time`](super::set_wall_time) fills in its wall time later.
pub fn put_split(out: &mut Vec<u8>, step: SplitStep) {
    let mut body = 0_u64.to_le_bytes().to_vec();
    codec::encode(&step, &mut body);
    put(out, SPLIT, NO_PARTICIPANTS, NO_RANGE, &body);
}

/// Appends bytes of the parent's journal that begin at `position`. They may begin and end inside an
/// event.
pub fn put_copy(out: &mut Vec<u8>, position: u64, bytes: &[u8]) {
    put(out, COPY, NO_PARTICIPANTS, TxnRange { first: position, ..NO_RANGE }, bytes);
}
