//! The number of accounts according to the logs (B5).

use crate::base::config::rules::Feature;
use crate::base::types::{AccountId, TxnId};
use crate::sim::checks::checker::Checker;

impl Checker {
    /// Whether the shard of an account has decided that there is one.
    pub fn exists(&self, account: AccountId) -> bool {
        let home = self.topology.placement().home_of(account);
        home.is_some_and(|home| self.logs[home.index()].bank.balance(account).is_some())
    }

    /// Whether an operation that is submitted now has all its accounts, and all earlier copies with
    /// its id had them. A name that was refused before the bank grew stays refused.
    pub(crate) fn had_accounts(&mut self, id: Option<TxnId>, has_accounts: bool) -> bool {
        self.premature.extend(id.filter(|_| !has_accounts));
        has_accounts && id.is_none_or(|id| !self.premature.contains(&id))
    }

    /// Whether any shard has fewer accounts than up to this one.
    pub(crate) fn lacks(&self, account: AccountId) -> bool {
        self.logs.iter().any(|log| log.bank.total_accounts() < account.0)
    }

    /// Whether all shards follow rules that allow more accounts.
    pub(crate) fn allows_growth(&self) -> bool {
        self.logs.iter().all(|log| log.bank.rules().has(Feature::Growth))
    }
}
