//! The operation that a transaction of numbered accounts performs under its idempotency key, as its
//! block encodes it.

use serde::{Deserialize, Serialize};

/// The time in milliseconds by which a shard's keys and reservations of numbered accounts expire.
/// It is unrelated to wall time and to stamps. Only the shard's log advances it (see
/// `NumberedKeys::tick`), so it stops while the shard has no leader or remembers no keys.
pub(crate) type ShardTime = u64;

/// The time limit of an attempt that may not add its key, because the shard's key table is full.
/// The attempt only finds out whether an earlier attempt took effect.
pub(crate) const LOOKUP_ONLY: ShardTime = 0;

/// The lifetime of a reservation, in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Ttl(pub u64);

/// The shard time at which a reservation ends, and its money is released.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Deadline(pub ShardTime);

/// The operation of an attempt with an idempotency key. `End` is the type of a reservation's end: a
/// [`Ttl`] in a client's request, and a [`Deadline`] in the log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Intent<End = Ttl> {
    /// Make the transfers.
    Pay,
    /// Reserve the money of the only transfer.
    Hold(End),
    /// Make the transfers, paying the first one from the reservation, and release the rest of the
    /// reservation.
    Post,
    /// Release the reservation.
    Void,
    /// Cancel an unused key, so that no later request with it takes effect while the key is
    /// remembered.
    Cancel,
}

impl Intent<Deadline> {
    pub(crate) fn encode(self) -> [u64; 2] {
        match self {
            Intent::Pay => [0, 0],
            Intent::Hold(Deadline(until)) => [1, until],
            Intent::Post => [2, 0],
            Intent::Void => [3, 0],
            Intent::Cancel => [4, 0],
        }
    }

    pub(crate) fn decode(numbers: [u64; 2]) -> Option<Intent<Deadline>> {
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

impl Intent {
    /// Turns the TTL of a reservation into a deadline. `now` is the time of the payer's shard.
    pub(crate) fn starting_at(self, now: ShardTime) -> Intent<Deadline> {
        match self {
            Intent::Pay => Intent::Pay,
            Intent::Hold(ttl) => Intent::Hold(Deadline(now + ttl.0)),
            Intent::Post => Intent::Post,
            Intent::Void => Intent::Void,
            Intent::Cancel => Intent::Cancel,
        }
    }
}

impl<End> Intent<End> {
    /// Whether the operation needs an unused key. The other operations need an existing reservation
    /// under the key.
    pub(crate) fn takes_key(self) -> bool {
        matches!(self, Intent::Pay | Intent::Hold(_) | Intent::Cancel)
    }

    /// Whether the operation executes or reserves transfers. The others concern only their key.
    pub(crate) fn has_transfers(self) -> bool {
        !matches!(self, Intent::Void | Intent::Cancel)
    }

    /// Whether only the payer's shard takes part, wherever the receiver is.
    pub fn is_local(self) -> bool {
        matches!(self, Intent::Hold(_) | Intent::Void | Intent::Cancel)
    }
}
