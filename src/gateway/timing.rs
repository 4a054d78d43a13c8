//! Chooses the latency histogram in which the duration of a request is recorded.

use crate::bank::numbered::transaction::validate;
use crate::base::config::{AccountMap, BucketMap, Scope};
use crate::coordinator::Op;
use crate::coordinator::named::spans_shards;
use crate::gateway::reads;
use crate::support::metrics::{Durations, Served};

#[derive(Clone, Copy)]
pub(super) enum Timing {
    IntraShard,
    CrossShard,
    Read,
}

impl Timing {
    /// Classifies an operation. Returns `None` if its duration is not recorded. Only a transaction
    /// whose answer has no `scope` is routed again.
    pub(super) fn of(
        accounts: &AccountMap,
        map: &BucketMap,
        op: &Op,
        scope: Option<Scope>,
    ) -> Option<Timing> {
        let is_intra_shard = match op {
            Op::Ledger { request, .. } if !request.pays() => return None,
            Op::Keyed { request, .. } if request.transfers().is_empty() => return None,
            _ if let Some(scope) = scope => scope == Scope::IntraShard,
            Op::Transfer(transfer) | Op::WithClientId { transfer, .. } => {
                accounts.scope_of(transfer)? == Scope::IntraShard
            }
            Op::Transaction { .. } | Op::Keyed { .. } => {
                let transfers = op.transfers();
                let home = accounts.home_of(transfers.first()?.from)?;
                let mut is_intra_shard = true;
                for transfer in transfers {
                    is_intra_shard &= validate(accounts, transfer).ok()? == (home, home);
                }
                is_intra_shard
            }

            Op::Ledger { request, .. } => !spans_shards(map, request),
            // The duration of a blocking read says nothing about the speed of the bank.
            Op::Query(_) if reads::is_blocking(op) => return None,
            Op::Read(_, _) | Op::History(..) | Op::Account(_) | Op::NamedBalance(_) | Op::Query(_) => {
                return Some(Timing::Read);
            }
            Op::Open | Op::Lookup(_) | Op::Confirm { .. } | Op::Sequence { .. } | Op::AwaitIdle => {
                return None;
            }
        };
        Some(if is_intra_shard { Timing::IntraShard } else { Timing::CrossShard })
    }

    pub(super) fn durations(self, served: &mut Served) -> &mut Durations {
        match self {
            Timing::IntraShard => &mut served.within,
            Timing::CrossShard => &mut served.across,
            Timing::Read => &mut served.reads,
        }
    }
}
