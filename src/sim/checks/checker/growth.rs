//! Tracks which numbered accounts exist according to the decided logs (B5).

use crate::base::types::{AccountId, TxnId};
use crate::sim::checks::checker::Checker;

impl Checker {
    /// Whether `account` exists in the decided state of its shard.
    pub fn exists(&self, account: AccountId) -> bool {
        let home = self.account_map.home_of(account);
        home.is_some_and(|home| self.logs[home.index()].bank.balance(account).is_some())
    }

    /// Records a submission, and returns whether the bank has all of its accounts (`has_accounts`)
    /// and also had them for all earlier submissions with `id`. An id that was refused before the
    /// bank grew stays refused.
    pub(crate) fn had_accounts(&mut self, id: Option<TxnId>, has_accounts: bool) -> bool {
        if !has_accounts && let Some(id) = id {
            self.premature.insert(id);
        }
        has_accounts && id.is_none_or(|id| !self.premature.contains(&id))
    }

    /// Whether some shard has not yet decided to grow the bank far enough to include `account`.
    pub(crate) fn is_growth_pending(&self, account: AccountId) -> bool {
        self.logs.iter().any(|log| log.bank.total_accounts() < account.0)
    }
}
