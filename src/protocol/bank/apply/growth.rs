//! More accounts for a bank that runs (B5).
//!
//! The accounts with which the bank began stay where they are. Later ones go to the shards in turn,
//! so their numbers alone tell where they are ([`crate::config::Placement`]). Each shard keeps the
//! number of all accounts of the bank, and knows of its own ones for certain.

use super::Bank;
use crate::config::Topology;
use crate::config::rules::GROWTH;
use crate::protocol::bank::Status;
use crate::protocol::bank::digest::{TOTAL, digest_balances};
use crate::types::{AccountId, ShardId};

impl Bank {
    /// The number of accounts in the whole bank, as far as this shard has heard.
    pub(crate) fn total_accounts(&self) -> u64 {
        self.total_accounts
    }

    /// The number of accounts in this shard.
    pub(crate) fn own_accounts(&self) -> u64 {
        self.accounts.len() as u64
    }

    /// Adds accounts without money, until the bank has `total`. The number never sinks, because a
    /// leader of an earlier ballot may have proposed this.
    pub(super) fn grow(&mut self, total: u64) -> Status {
        if self.rules.level < GROWTH || total > Topology::MAX_ACCOUNTS {
            return Status::Invalid;
        }
        if total > self.total_accounts {
            let known = self.accounts.len();
            let more = self.expected_accounts(total) - known;
            self.shares.add(digest_balances(self.digest_key(known), std::iter::repeat_n(0, more)));
            self.accounts.extend(std::iter::repeat_n(0, more));
            let before = (self.total_accounts > self.topology.accounts).then_some(self.total_accounts);
            self.shares.replace(TOTAL, 0, before, total);
            self.total_accounts = total;
        }
        Status::Done
    }

    /// The number of accounts that this shard has in a bank with `total`.
    pub(super) fn expected_accounts(&self, total: u64) -> usize {
        self.first_count + self.topology.placement().later_accounts(self.shard, total) as usize
    }

    /// Adds accounts of an image. `first` is the number by which the digest knows the first one.
    ///
    /// # Errors
    ///
    /// Others come first, or a balance exceeds all money.
    pub(super) fn put_accounts(&mut self, first: u64, balances: &[u64]) -> Result<(), String> {
        let fits = first == self.digest_key(self.accounts.len());
        let fits = fits && self.accounts.extend(balances.iter().copied());
        if fits { Ok(()) } else { Err("its later accounts do not follow each other".into()) }
    }

    /// The number by which the digest knows an account of this shard.
    #[inline]
    pub(in crate::protocol::bank) fn digest_key(&self, index: usize) -> u64 {
        self.first_account + index as u64
    }

    /// The index of an account with which the bank did not begin.
    #[cold]
    pub(super) fn later_index(&self, account: AccountId) -> Option<usize> {
        let (home, place) = self.topology.placement().later_place(account)?;
        let index = self.first_count + place as usize;
        (home == self.shard && index < self.accounts.len()).then_some(index)
    }

    /// Whether the other one of two participants has an account with which the bank did not
    /// begin, if it exists.
    #[cold]
    pub(super) fn is_later_account_of(&self, account: AccountId, participants: [ShardId; 2]) -> bool {
        let home = self.topology.placement().later_place(account).filter(|_| self.rules.level >= GROWTH);
        let other = participants.into_iter().find(|shard| *shard != self.shard);
        participants.contains(&self.shard) && home.is_some_and(|(home, _)| Some(home) == other)
    }

    /// Whether an account is in one of these participants, as far as this shard can tell: it knows
    /// which of its own accounts exist, and the others know theirs.
    pub(super) fn takes_part(&self, account: AccountId, includes: impl Fn(ShardId) -> bool) -> bool {
        let home = match self.rules.level < GROWTH {
            true => self.topology.placement().first_home_of(account),
            false => self.topology.placement().home_of(account),
        };
        home.is_some_and(|home| includes(home) && (home != self.shard || self.index(account).is_some()))
    }
}
