//! The stateless checks of a transaction: several transfers that take effect together or not at
//! all.
//!
//! A shard gets those transfers of a transaction that concern one of its accounts, and the list of
//! all participants. It adds up the changes of each account first, as if all transfers happened at
//! the same time: money that one transfer brings in can pay for another.

use crate::base::config::AccountMap;
use crate::base::types::{Reason, ShardId, Transfer};

/// Checks the transfers of a transaction without looking at any state, and returns the shards of
/// all accounts in ascending order.
///
/// # Errors
///
/// Returns the first reason, in order of precedence, that [`validate`] gives for any of the
/// transfers.
pub(crate) fn participants(map: &AccountMap, transfers: &[Transfer]) -> Result<Vec<ShardId>, Reason> {
    let mut shards = Vec::with_capacity(2 * transfers.len());
    let mut refusal = None;
    for transfer in transfers {
        match validate(map, transfer) {
            Ok((from, to)) => shards.extend([from, to]),
            Err(reason) => refusal = Some(refusal.map_or(reason, |first: Reason| first.min(reason))),
        }
    }
    shards.sort_unstable();
    shards.dedup();
    refusal.map_or(Ok(shards), Err)
}

/// Checks a transfer without looking at the state, in order of precedence, and returns the shards
/// of both accounts. Coordinators and shards apply the same checks, so all of them reach the same
/// result. For an account that `bank grow` may have added, only its own shard can check that it
/// exists (B5).
#[inline]
pub(crate) fn validate(map: &AccountMap, transfer: &Transfer) -> Result<(ShardId, ShardId), Reason> {
    check_form(transfer)?;
    map.homes_of(transfer.from, transfer.to).ok_or(Reason::UnknownAccount)
}

/// Checks the amount of a transfer, and that its accounts differ. These checks need no topology.
#[inline]
pub(crate) fn check_form(transfer: &Transfer) -> Result<(), Reason> {
    if transfer.amount <= 0 {
        return Err(Reason::InvalidAmount);
    }
    if transfer.from == transfer.to {
        return Err(Reason::SameAccount);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::Topology;
    use crate::base::types::AccountId;

    fn t(from: u64, to: u64, amount: i64) -> Transfer {
        Transfer { from: AccountId(from), to: AccountId(to), amount }
    }

    #[test]
    fn all_shards_of_all_accounts_take_part() {
        let topology = Topology { clusters: 4, servers_per_cluster: 1, accounts: 8, initial_balance: 1 };
        let all = participants(&topology.unmoved(), &[t(7, 1, 1), t(2, 1, 1), t(1, 5, 1)]);
        assert_eq!(all, Ok(vec![ShardId(1), ShardId(3), ShardId(4)]));
        let refused = |transfers: &[Transfer]| {
            participants(&topology.unmoved(), transfers).expect_err("an invalid one")
        };
        assert_eq!(refused(&[t(1, 2, 1), t(1, 9, 1), t(3, 3, 1)]), Reason::SameAccount);
        assert_eq!(refused(&[t(1, 9, 1), t(1, 2, 0), t(3, 3, 1)]), Reason::InvalidAmount);
    }
}
