//! Keeps the number of keys that a shard remembers within its limit.

use crate::protocol::shard::Shard;

impl Shard {
    /// The number of keys that count towards [`Shard::key_limit`], those of reservations included.
    pub fn keys_in_use(&self) -> usize {
        self.bank.keys().table.len() + self.bank.reservations().table().len()
    }

    /// The most keys that this server lets its shard remember while it leads.
    pub fn key_limit(&self) -> usize {
        self.limits.keys
    }
}
