//! Creates a bank, and provides read access to its state.

use super::Bank;
use crate::bank::numbered::keys::NumberedKeys;
use crate::bank::numbered::reservations::ReservationTable;
use crate::bank::tables::StateTable;
use crate::bank::{AccountRef, LockTable, ShardSessions, UserRecords};
use crate::base::config::Lineup;
use crate::base::config::{AccountMap, Limits, Topology};
use crate::base::types::{AccountId, NodeId, Rejoined, ShardId, Slot};
use crate::base::vec_map::VecMap;

impl Bank {
    /// Creates the state of a new shard, in which every numbered account has the initial balance.
    pub fn new(topology: Topology, shard: ShardId) -> Bank {
        let mut bank = Bank::blank(topology, shard);
        bank.accounts.numbered.balances.grow(topology.accounts, topology.initial_balance);
        bank
    }

    /// Replaces the default limits.
    pub fn with_limits(mut self, limits: &Limits) -> Bank {
        self.participant.sessions.set_limits(limits);
        self.participant.lock_bytes = limits.lock_bytes;
        self
    }

    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// The last slot that was applied.
    pub fn applied(&self) -> Slot {
        self.applied
    }

    /// The number of numbered accounts in the whole bank, according to this shard's log (B5).
    pub(crate) fn total_accounts(&self) -> u64 {
        self.accounts.numbered.balances.total_accounts()
    }

    /// The number of numbered accounts in this shard.
    pub(crate) fn own_accounts(&self) -> u64 {
        self.accounts.numbered.balances.own_accounts() as u64
    }

    /// The shards of the numbered accounts. An added shard has none of them, and does not know
    /// which have moved.
    pub(crate) fn account_map(&self) -> &AccountMap {
        self.accounts.numbered.balances.map()
    }

    /// Returns the balance of a numbered account, or `None` if the account is not in this shard.
    /// Reserved money is subtracted from the balance. Transactions in doubt have not changed it
    /// yet.
    pub fn balance(&self, id: AccountId) -> Option<u64> {
        self.accounts.numbered.balance(id, self.locks())
    }

    /// Whether a transaction in doubt locks an account.
    pub fn is_locked(&self, account: impl Into<AccountRef>) -> bool {
        self.locks_on(account) > 0
    }

    pub fn sessions(&self) -> &ShardSessions {
        &self.participant.sessions
    }

    /// The locks of all in-doubt YES votes, by transaction.
    pub fn locks(&self) -> &LockTable {
        &self.participant.locks
    }

    /// The users of the bank, as far as this shard has stored them (U1).
    pub(crate) fn users(&self) -> &UserRecords {
        &self.users
    }

    /// The servers that were readmitted with a new disk, each with the only disk that is valid for
    /// it (W3).
    pub fn disks(&self) -> &VecMap<NodeId, Rejoined> {
        &self.disks
    }

    /// The servers of this shard's cluster, or `None` if they have never changed (M1).
    pub fn lineup(&self) -> Option<&Lineup> {
        self.lineup.as_deref()
    }

    /// The sum of all balances and reservations of the numbered accounts of this shard.
    pub fn total(&self) -> u128 {
        self.accounts.numbered.total(self.locks())
    }

    /// A digest of the balances, keys and reservations of the numbered accounts of this shard.
    pub(crate) fn numbered_digest(&self) -> u64 {
        let numbered = &self.accounts.numbered;
        let tables = [numbered.keys.table.contribution(), numbered.reservations.table().contribution()];
        tables.into_iter().fold(numbered.balances.contribution(), u64::wrapping_add)
    }

    /// Whether the numbered accounts of this shard are as they were in the new bank.
    pub(crate) fn has_initial_numbered_accounts(&self) -> bool {
        self.numbered_digest() == self.accounts.numbered.balances.initial_contribution()
    }

    /// The idempotency keys of numbered accounts that this shard remembers.
    pub fn keys(&self) -> &NumberedKeys {
        &self.accounts.numbered.keys
    }

    /// The open reservations of numbered accounts.
    pub(crate) fn reservations(&self) -> &ReservationTable {
        &self.accounts.numbered.reservations
    }
}
