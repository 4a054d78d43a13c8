//! Judges each operation as far as that is possible without any state, and turns the rest into
//! claims.

use std::collections::BTreeMap;

use crate::config::Topology;
use crate::lab::history::split::{Effect, Observation};
use crate::lab::history::{Call, Operation, Reply};
use crate::types::{AccountId, Reason, Transfer};

pub(crate) struct Claims {
    pub effects: Vec<Effect>,
    pub observations: Vec<Observation>,
}

/// Returns the claims that an order of operations must satisfy. Fails with the index of an
/// operation that is wrong whatever the balances were, and the reason.
pub(crate) fn judge(topology: &Topology, operations: &[Operation]) -> Result<Claims, (usize, String)> {
    let mut claims = Claims { effects: Vec::new(), observations: Vec::new() };
    for (index, operation) in operations.iter().enumerate() {
        one(topology, index as u32, operation, &mut claims).map_err(|why| (index, why))?;
    }
    Ok(claims)
}

fn one(topology: &Topology, index: u32, operation: &Operation, claims: &mut Claims) -> Result<(), String> {
    if operation.replied.is_some_and(|(replied, _)| replied < operation.invoked) {
        return Err("the reply came before the invocation".into());
    }
    let known = |account: AccountId| (1..=topology.accounts).contains(&account.0);
    let judge = |transfers: &[Transfer], claims| {
        // The reasons are in order of precedence.
        let refusal = transfers.iter().filter_map(|transfer| refusal(transfer, known)).min();
        judge_transfers(index, operation, changes(transfers), refusal, claims)
    };
    match &operation.call {
        Call::Transfer(transfer) => judge(&[*transfer], claims),
        Call::Together(transfers) => judge(transfers, claims),
        Call::Read(account) => judge_read(index, operation, *account, known(*account), claims),
    }
}

/// What transfers that happen at one moment add to the balance of each account.
fn changes(transfers: &[Transfer]) -> Vec<(u64, i128)> {
    let mut changes: BTreeMap<u64, i128> = BTreeMap::new();
    for Transfer { from, to, amount } in transfers {
        *changes.entry(from.0).or_default() -= i128::from(*amount);
        *changes.entry(to.0).or_default() += i128::from(*amount);
    }
    changes.into_iter().filter(|(_, delta)| *delta != 0).collect()
}

fn judge_transfers(
    index: u32,
    operation: &Operation,
    changes: Vec<(u64, i128)>,
    refusal: Option<Reason>,
    claims: &mut Claims,
) -> Result<(), String> {
    let invoked = operation.invoked;
    let debits: Vec<(u64, i128)> = changes.iter().filter(|(_, delta)| *delta < 0).copied().collect();
    let effect = |replied| Effect { operation: index, invoked, replied, changes };
    match (operation.replied, refusal) {
        (Some((_, Reply::Balance(_))), _) => return Err("a transfer is not answered by a balance".into()),
        // An invalid transfer has no effect, with or without a reply.
        (None, Some(_)) => {}
        (None, None) => claims.effects.push(effect(None)),
        (Some((_, Reply::Aborted(told))), Some(reason)) if told == reason => {}
        (Some(_), Some(reason)) => return Err(format!("it must abort with {}", reason.name())),
        (Some((at, Reply::Committed)), None) => claims.effects.push(effect(Some(at))),
        (Some((replied, Reply::Aborted(reason))), None) => match reason {
            Reason::LockContention
            | Reason::NoQuorum
            | Reason::StorageFull
            | Reason::IdReused
            | Reason::NoSession => {}
            Reason::InsufficientBalance => match debits[..] {
                [(account, delta)] => claims.observations.push(Observation {
                    operation: index,
                    invoked,
                    replied,
                    account,
                    low: None,
                    high: Some(-delta - 1),
                }),
                [] => return Err("nobody has to pay anything".into()),
                // One of several accounts lacked money, and nobody knows which one.
                _ => {}
            },
            _ => return Err(format!("nothing about it is {}", reason.name())),
        },
    }
    Ok(())
}

fn judge_read(
    index: u32,
    operation: &Operation,
    account: AccountId,
    known: bool,
    claims: &mut Claims,
) -> Result<(), String> {
    match operation.replied {
        None => {}
        Some((_, Reply::Aborted(Reason::UnknownAccount))) if !known => {}
        Some(_) if !known => return Err(format!("it must abort with {}", Reason::UnknownAccount.name())),
        Some((_, Reply::Aborted(Reason::LockContention | Reason::NoQuorum))) => {}
        Some((replied, Reply::Balance(balance))) => {
            let seen = Some(i128::from(balance));
            claims.observations.push(Observation {
                operation: index,
                invoked: operation.invoked,
                replied,
                account: account.0,
                low: seen,
                high: seen,
            });
        }
        Some((_, Reply::Aborted(reason))) => {
            return Err(format!("a read of a known account is never {}", reason.name()));
        }
        Some((_, Reply::Committed)) => return Err("a read does not commit".into()),
    }
    Ok(())
}

/// Returns what is wrong with a transfer in every state; the first check that fails decides. The
/// rules are written out here rather than taken from the bank, because the bank is what this module
/// judges.
fn refusal(transfer: &Transfer, known: impl Fn(AccountId) -> bool) -> Option<Reason> {
    if transfer.amount <= 0 {
        Some(Reason::InvalidAmount)
    } else if transfer.from == transfer.to {
        Some(Reason::SameAccount)
    } else if !known(transfer.from) || !known(transfer.to) {
        Some(Reason::UnknownAccount)
    } else {
        None
    }
}
