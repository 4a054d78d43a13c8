//! Checks each operation as far as that is possible without any state, and turns the rest into
//! claims about balances.

use std::collections::BTreeMap;

use crate::base::config::Topology;
use crate::base::types::{AccountId, Reason, Transfer};
use crate::sim::serializability::split::{Observation, TransferEffect};
use crate::sim::serializability::{Call, Operation, Reply};

#[derive(Default)]
pub(crate) struct TranscriptClaims {
    pub effects: Vec<TransferEffect>,
    pub observations: Vec<Observation>,
}

/// The reason why a reply is wrong whatever the balances were.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum WrongReply {
    #[error("the reply came before the invocation")]
    Early,
    #[error("a transfer is not answered by a balance")]
    BalanceForTransfer,
    #[error("a read does not commit")]
    CommittedRead,
    #[error("it must abort with {0}")]
    MustAbort(Reason),
    #[error("nobody has to pay anything")]
    NoPayer,
    #[error("nothing about it is {0}")]
    TransferAborted(Reason),
    #[error("a read of a known account is never {0}")]
    ReadAborted(Reason),
}

/// Returns the claims that an order of operations must satisfy. Fails with the index of an
/// operation that is wrong whatever the balances were, and the reason.
pub(crate) fn extract(
    topology: &Topology,
    operations: &[Operation],
) -> Result<TranscriptClaims, (usize, WrongReply)> {
    let mut claims = TranscriptClaims::default();
    for (index, operation) in operations.iter().enumerate() {
        claims.add(topology, index as u32, operation).map_err(|why| (index, why))?;
    }
    Ok(claims)
}

impl TranscriptClaims {
    fn add(&mut self, topology: &Topology, index: u32, operation: &Operation) -> Result<(), WrongReply> {
        let Operation { call, invoked, replied, .. } = operation;
        if replied.is_some_and(|(replied, _)| replied < *invoked) {
            return Err(WrongReply::Early);
        }
        let known = |account: AccountId| (1..=topology.accounts).contains(&account.0);
        let transfers = match call {
            Call::Transfer(transfer) => std::slice::from_ref(transfer),
            Call::Transaction(transfers) => transfers,
            Call::Read(account) if known(*account) => return self.add_read(index, operation, *account),
            Call::Read(_) => return check_refused(operation, Reason::UnknownAccount),
        };
        // The reasons are in order of precedence.
        match transfers.iter().filter_map(|transfer| defect(transfer, known)).min() {
            _ if matches!(replied, Some((_, Reply::Balance(_)))) => Err(WrongReply::BalanceForTransfer),
            Some(reason) => check_refused(operation, reason),
            None => self.add_transfers(index, operation, changes(transfers)),
        }
    }

    /// Checks the reply to valid transfers with the net effect `changes`, as (account, change), and
    /// records its effect or claim.
    fn add_transfers(
        &mut self,
        index: u32,
        operation: &Operation,
        changes: Vec<(u64, i128)>,
    ) -> Result<(), WrongReply> {
        use Reason::{IdReused, InsufficientBalance, LockContention, NoQuorum, NoSession, StorageFull};
        let invoked = operation.invoked;
        let debits: Vec<(u64, i128)> = changes.iter().filter(|(_, delta)| *delta < 0).copied().collect();
        match operation.replied {
            Some((_, Reply::Aborted(LockContention | NoQuorum | StorageFull | IdReused | NoSession))) => {}
            Some((replied, Reply::Aborted(InsufficientBalance))) => match debits[..] {
                [(account, delta)] => {
                    let low = None;
                    let high = Some(-delta - 1);
                    self.observations.push(Observation {
                        operation: index,
                        invoked,
                        replied,
                        account,
                        low,
                        high,
                    });
                }
                [] => return Err(WrongReply::NoPayer),
                // One of several payers had too little money, and the reply does not say which.
                _ => {}
            },
            Some((_, Reply::Aborted(reason))) => return Err(WrongReply::TransferAborted(reason)),
            committed_or_open => {
                let replied = committed_or_open.map(|(at, _)| at);
                self.effects.push(TransferEffect { operation: index, invoked, replied, changes });
            }
        }
        Ok(())
    }

    /// Checks the reply to a read of an account that exists, and records its claim.
    fn add_read(
        &mut self,
        index: u32,
        operation: &Operation,
        AccountId(account): AccountId,
    ) -> Result<(), WrongReply> {
        match operation.replied {
            None | Some((_, Reply::Aborted(Reason::LockContention | Reason::NoQuorum))) => {}
            Some((replied, Reply::Balance(balance))) => {
                let invoked = operation.invoked;
                let low = Some(balance.into());
                let high = Some(balance.into());
                self.observations.push(Observation {
                    operation: index,
                    invoked,
                    replied,
                    account,
                    low,
                    high,
                });
            }
            Some((_, Reply::Aborted(reason))) => return Err(WrongReply::ReadAborted(reason)),
            Some((_, Reply::Committed)) => return Err(WrongReply::CommittedRead),
        }
        Ok(())
    }
}

/// Checks the reply to an operation that is invalid in every state. The operation has no effect,
/// with or without a reply.
fn check_refused(operation: &Operation, reason: Reason) -> Result<(), WrongReply> {
    match operation.replied {
        Some((_, reply)) if reply != Reply::Aborted(reason) => Err(WrongReply::MustAbort(reason)),
        _ => Ok(()),
    }
}

/// Returns the net change of each account's balance, as (account, change), if `transfers` happen
/// atomically.
fn changes(transfers: &[Transfer]) -> Vec<(u64, i128)> {
    let mut changes: BTreeMap<u64, i128> = BTreeMap::new();
    for Transfer { from, to, amount } in transfers {
        *changes.entry(from.0).or_default() -= i128::from(*amount);
        *changes.entry(to.0).or_default() += i128::from(*amount);
    }
    changes.into_iter().filter(|(_, delta)| *delta != 0).collect()
}

/// Returns the defect that makes a transfer invalid in every state; the first check that fails
/// decides. The rules are written out here rather than taken from the bank, because the bank is the
/// code under test.
fn defect(transfer: &Transfer, known: impl Fn(AccountId) -> bool) -> Option<Reason> {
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
