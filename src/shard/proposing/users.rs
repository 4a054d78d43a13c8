//! Stores changes of the bank's users in the log (U1).

use crate::bank::{Bank, command};
use crate::base::types::records::Records;
use crate::shard::proposing::requests::ProposalQueue;

/// Proposes the user records that the leader's state does not have yet. It does not matter if the
/// proposal is lost, because drivers resend the input until the state has the records.
pub(crate) fn propose_users(records: &Records, bank: &Bank, queue: &mut ProposalQueue) {
    let newer = records.newer_than(bank.users().records());
    if !newer.is_empty() {
        let mut bytes = Vec::new();
        command::put_users(&mut bytes, &newer);
        queue.push_own(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::{Limits, Topology};
    use crate::base::types::ShardId;
    use crate::base::types::records::tests::records;
    use crate::paxos::disk_space::record_bytes;
    use crate::shard::Input;

    #[test]
    fn space_is_secured_for_the_records_that_arrive() {
        let bank = Bank::new(Topology::default(), ShardId(1)).with_shipped_rules();
        let records = records(&[("alice", 1, 9000), ("bob", 2, 0)]);
        let mut queue = ProposalQueue::default();
        propose_users(&records, &bank, &mut queue);
        let written: u64 = queue.blocks().map(record_bytes).sum();
        assert_eq!(Input::Users(records.into()).space_demand(&Limits::default()), written, "W1");
    }
}
