//! Chooses the latency histogram in which the duration of a request is recorded.

use crate::bank::numbered::transaction::validate;
use crate::base::config::{BucketMap, Scope, Topology};
use crate::base::metrics::{Durations, Served};
use crate::gateway::server::reads;
use crate::two_phase::Op;
use crate::two_phase::named::spans_shards;

#[derive(Clone, Copy)]
pub(super) enum Timing {
    Within,
    Across,
    Read,
}

impl Timing {
    /// Classifies an operation. Returns `None` if its duration is not recorded.
    pub(super) fn of(topology: &Topology, map: &BucketMap, op: &Op) -> Option<Timing> {
        let is_within = match op {
            Op::Transfer(transfer) | Op::WithClientId { transfer, .. } => {
                Scope::of(transfer, topology)? == Scope::IntraShard
            }
            Op::Transaction { transfers, .. } | Op::Keyed { transfers, .. } => {
                let home = topology.placement().home_of(transfers.first()?.from)?;
                let mut is_within = true;
                for transfer in transfers {
                    is_within &= validate(topology, transfer).ok()? == (home, home);
                }
                is_within
            }
            Op::Ledger { request, .. } if !request.kind().pays() => return None,
            Op::Ledger { request, .. } => !spans_shards(map, request),
            // The duration of a blocking read says nothing about the speed of the bank.
            Op::Query(_) if reads::waits(op) => return None,
            Op::Read(_, _) | Op::Statement(..) | Op::Account(_) | Op::Query(_) => {
                return Some(Timing::Read);
            }
            Op::Open | Op::Lookup(_) | Op::Confirm { .. } | Op::Sequence { .. } | Op::Settle => return None,
        };
        Some(if is_within { Timing::Within } else { Timing::Across })
    }

    pub(super) fn durations(self, served: &mut Served) -> &mut Durations {
        match self {
            Timing::Within => &mut served.within,
            Timing::Across => &mut served.across,
            Timing::Read => &mut served.reads,
        }
    }
}
