//! Stores changes of the bank's users in the log (U1).

use crate::bank::command;
use crate::config::rules::LEDGER;
use crate::shard::Shard;
use crate::types::records::Records;

impl Shard {
    /// Whether this server leads, and its state has everything that its shard has decided.
    pub(crate) fn leads_up_to_date(&self) -> bool {
        self.leading.is_some() && self.replica.phase1_decided() && !self.leads_behind() && !self.is_silent()
    }

    /// Proposes the records that the state lacks, if this server leads. It does not matter if the
    /// proposal gets lost, because drivers repeat the input until the state has them.
    pub(super) fn propose_users(&mut self, records: &Records) {
        let newer = records.newer_than(self.bank.users().records());
        if self.leads_up_to_date() && self.bank.rules().level >= LEDGER && !newer.is_empty() {
            let mut bytes = Vec::new();
            command::put_users(&mut bytes, &newer);
            self.requests.push_own(bytes);
        }
    }
}
