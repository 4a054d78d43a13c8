//! Recoveries after a client has given one id to two transactions of numbered accounts (R3).

use super::*;
use crate::bank::command::{self, TxnRange, with_client_id};
use crate::bank::{Fingerprint, SlotEffects};
use crate::base::types::{Session, Transfer};

const TOPOLOGY: Topology = Topology { clusters: 4, servers_per_cluster: 1, accounts: 8, initial_balance: 10 };

fn shared_id() -> TxnRange {
    TxnRange { session: Session::new(ShardId(1), 1), first: 1, count: 1 }
}

fn transfer(from: u64, to: u64) -> Transfer {
    Transfer { from: AccountId(from), to: AccountId(to), amount: 4 }
}

struct Log {
    bank: Bank,
    values: Vec<Value>,
    committed: Vec<WithFingerprint>,
}

impl Log {
    fn apply(&mut self, put: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = Vec::new();
        let mut effects = SlotEffects::default();
        put(&mut bytes);
        let slot = self.bank.applied().next();
        let value = Value::from_slice(&bytes);
        self.bank.apply(slot, &value, &mut effects);
        self.committed.extend(effects.committed_with_fingerprints(slot, &value));
        self.values.push(value);
    }

    fn prepare(&mut self, transfer: Transfer) {
        let home = |account| TOPOLOGY.unmoved().home_of(account).expect("an account");
        let shards = [transfer.from, transfer.to].map(home);
        self.apply(|out| with_client_id::put_prepare(out, shared_id(), shards, &[transfer]));
        assert_eq!(self.bank.locks().len(), 1);
    }

    /// Commits a transfer, and forgets its register.
    fn commit(&mut self, transfer: Transfer) {
        self.prepare(transfer);
        self.apply(|out| with_client_id::put_outcome(out, shared_id(), &[1], &[transfer.into()]));
        self.apply(|out| command::put_mark(out, shared_id().session, 2));
    }
}

fn logs() -> [Log; 4] {
    let banks = [1, 2, 3, 4].map(|shard| Bank::new(TOPOLOGY, ShardId(shard)).with_shipped_rules());
    let mut logs = banks.map(|bank| Log { bank, values: Vec::new(), committed: Vec::new() });
    logs[0].apply(with_client_id::put_open);
    logs
}

fn recovered_balances(logs: &[Log]) -> Vec<u64> {
    let survivors = logs.iter().map(|log| Survivor { bank: log.bank.clone(), is_complete: false });
    let mut reconciliation = Reconciliation::new(TOPOLOGY, survivors.collect());
    for (shard, log) in (1..).map(ShardId).zip(logs) {
        reconciliation.add_slots(shard, &log.values, &log.committed);
    }
    let banks = reconciliation.finish(1, &[]).expect("shards that fit").banks;
    banks
        .iter()
        .flat_map(|bank| bank.balances().accounts().iter())
        .map(|account| account.available())
        .collect()
}

#[test]
fn the_lock_of_a_rival_does_not_commit() {
    for rival in [transfer(2, 6), transfer(3, 6)] {
        let mut logs = logs();
        logs[0].commit(transfer(1, 5));
        logs[2].prepare(rival);
        assert_eq!(recovered_balances(&logs), [6, 10, 10, 10, 14, 10, 10, 10], "{rival:?}");
    }
}

#[test]
fn a_refused_list_does_not_undo_a_transfer_that_it_contains() {
    let mut logs = logs();
    let paid = transfer(1, 3);
    for log in &mut logs[..2] {
        log.commit(paid);
    }
    let shards = [1, 2, 3].map(ShardId);
    let name = Fingerprint::of(&[paid, transfer(3, 5)]);
    logs[0].apply(|out| command::put_transaction(out, shared_id().id(1), &shards, &[paid], Some(name), None));
    assert_eq!(recovered_balances(&logs), [6, 10, 14, 10, 10, 10, 10, 10]);
}

#[test]
fn one_transfer_is_completed_while_its_rival_is_undone() {
    let mut logs = logs();
    logs[0].commit(transfer(1, 3));
    logs[3].commit(transfer(5, 7));
    assert_eq!(recovered_balances(&logs), [6, 10, 14, 10, 10, 10, 10, 10]);
}

#[test]
fn a_refused_outcome_does_not_name_a_transaction() {
    let paid = transfer(1, 5);
    let rival = transfer(2, 6);
    for outcomes in [[paid, rival], [rival, paid]] {
        let mut logs = logs();
        logs[0].prepare(paid);
        logs[0].apply(|out| {
            for one in &outcomes {
                with_client_id::put_outcome(out, shared_id(), &[1], &[(*one).into()]);
            }
        });
        logs[2].prepare(rival);
        assert_eq!(recovered_balances(&logs), [6, 10, 10, 10, 14, 10, 10, 10], "{outcomes:?}");
    }
}
