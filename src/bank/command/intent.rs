//! The purpose of a transaction of numbered accounts that has a key, as its block states it.

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use zerocopy::IntoBytes;

use super::TransferRecord;
use crate::base::config::rules::Feature;
use crate::base::hash::sha256;
use crate::base::types::Transfer;

/// The time of a shard in milliseconds. Its log advances it (see `Keys::tick`), so it stands
/// still while the shard has no leader or remembers no keys.
pub(crate) type ShardTime = u64;

/// The time limit of an attempt that may not take its key, because the shard remembers as many as
/// it may. It finds out whether an earlier attempt took effect.
pub(crate) const ONLY_KNOWN: ShardTime = 0;

/// How long a reservation lasts, in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Ttl(pub u64);

/// The time of its shard at which a reservation ends, and its money comes back.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Deadline(pub ShardTime);

/// The purpose of an attempt with a key. Clients ask with a [`Ttl`], and the log has a
/// [`Deadline`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Intent<End = Ttl> {
    /// Make the transfers.
    Pay,
    /// Reserve the money of the only transfer.
    Hold(End),
    /// Make the transfers, the first one with money that was reserved, and release the rest.
    Post,
    /// Release what was reserved.
    Void,
    /// Rule the key out.
    Cancel,
}

impl Intent<Deadline> {
    pub(in crate::bank) fn encode(self) -> [u64; 2] {
        match self {
            Intent::Pay => [0, 0],
            Intent::Hold(Deadline(until)) => [1, until],
            Intent::Post => [2, 0],
            Intent::Void => [3, 0],
            Intent::Cancel => [4, 0],
        }
    }

    pub(in crate::bank) fn decode(numbers: [u64; 2]) -> Option<Intent<Deadline>> {
        Some(match numbers {
            [0, 0] => Intent::Pay,
            [1, until] => Intent::Hold(Deadline(until)),
            [2, 0] => Intent::Post,
            [3, 0] => Intent::Void,
            [4, 0] => Intent::Cancel,
            _ => return None,
        })
    }
}

impl<End> Intent<End> {
    /// Whether the attempt begins something under its key. The others need a reservation.
    pub(crate) fn takes_key(self) -> bool {
        matches!(self, Intent::Pay | Intent::Hold(_) | Intent::Cancel)
    }

    /// Whether only the payer's shard takes part, wherever the receiver is.
    pub fn is_local(self) -> bool {
        matches!(self, Intent::Hold(_) | Intent::Void | Intent::Cancel)
    }

    /// The feature that a shard needs for an attempt with this number of transfers.
    pub(crate) fn feature(self, transfers: usize) -> Feature {
        match self {
            Intent::Cancel => Feature::CancelledKeys,
            Intent::Post if transfers > 1 => Feature::PostLists,
            _ => Feature::Transactions,
        }
    }
}

pub(crate) fn hash_contents(transfers: &[Transfer]) -> u128 {
    let records: SmallVec<[TransferRecord; 2]> =
        transfers.iter().map(|transfer| (*transfer).into()).collect();
    sha256::truncate(sha256::of(&[records.as_bytes()]))
}
