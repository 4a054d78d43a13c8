//! Lets the bank get more accounts (B5).

use crate::bank::command;
use crate::config::rules::EXTENDED;
use crate::shard::Shard;

/// The most accounts that one slot adds to the bank. Applying it takes a few milliseconds.
const AT_ONCE: u64 = 1 << 20;

impl Shard {
    /// Proposes more accounts, if this server leads. It does not matter if the proposal gets lost,
    /// because operators repeat their order until the bank has grown.
    pub(super) fn propose_growth(&mut self, total: u64) {
        let known = self.bank.total_accounts();
        let leads = self.leading.is_some() && self.replica.phase1_decided();
        if leads && total > known && self.bank.rules().level >= EXTENDED {
            let mut bytes = Vec::new();
            command::put_grow(&mut bytes, total.min(known + AT_ONCE));
            self.requests.push_own(bytes);
        }
    }
}
