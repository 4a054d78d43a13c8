//! The simplest possible checker, which tries every order of every choice of operations. For tiny
//! transcripts only.

use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::sim::serializability::{Call, Operation, Reply};
use shardpaxosbank::types::Reason;

use super::generate::transaction;

/// Whether some order of the operations respects real time and explains every reply. Open
/// operations may be left out.
pub fn is_explicable(topology: &Topology, operations: &[Operation]) -> bool {
    if operations.iter().any(|o| o.replied.is_some_and(|(at, _)| at < o.invoked)) {
        return false;
    }
    let balances = vec![topology.initial_balance; topology.accounts as usize];
    extend(operations, &mut vec![false; operations.len()], balances)
}

fn extend(operations: &[Operation], happened: &mut Vec<bool>, balances: Vec<u64>) -> bool {
    if operations.iter().zip(happened.iter()).all(|(o, h)| *h || o.replied.is_none()) {
        return true;
    }
    for i in 0..operations.len() {
        // No operation that is still missing may have ended before this one began.
        let is_late =
            |(o, h): (&Operation, &bool)| !*h && o.replied.is_some_and(|(at, _)| at < operations[i].invoked);
        if happened[i] || operations.iter().zip(happened.iter()).any(is_late) {
            continue;
        }
        let mut after = balances.clone();
        let reply = happen(&operations[i].call, &mut after);
        let told = operations[i].replied.map(|(_, told)| told);
        let (agrees, next) = match told {
            None => (true, after),
            Some(Reply::Aborted(Reason::LockContention | Reason::NoQuorum)) => {
                let is_checked = !matches!(
                    reply,
                    Reply::Committed | Reply::Balance(_) | Reply::Aborted(Reason::InsufficientBalance)
                );
                (!is_checked, balances.clone())
            }
            Some(told) => (told == reply, after),
        };
        if agrees {
            happened[i] = true;
            if extend(operations, happened, next) {
                return true;
            }
            happened[i] = false;
        }
    }
    false
}

fn happen(call: &Call, balances: &mut [u64]) -> Reply {
    match call {
        Call::Read(a) => match balances.get((a.0 as usize).wrapping_sub(1)) {
            Some(balance) => Reply::Balance(*balance),
            None => Reply::Aborted(Reason::UnknownAccount),
        },
        Call::Transfer(transfer) => transaction(&[*transfer], None, balances),
        Call::Transaction(transfers) => transaction(transfers, None, balances),
    }
}
