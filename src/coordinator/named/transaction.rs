//! A transaction of named accounts, and its routing to the participating shards.

use smallvec::SmallVec;
use smol_str::SmolStr;

use crate::bank::command::{self, EncodedRequest, LedgerEntry};
use crate::base::config::{BucketMap, Limits};
use crate::base::types::{ShardId, Time};
use crate::coordinator::admission::readiness::{LogReserve, TxnReadiness};
use crate::coordinator::links::ShardLinks;
use crate::coordinator::transaction::{Participants, RetryIdentity, RetryReason, Transaction};
use crate::ledger::{Kind, bucket_of, is_world};

/// A cross-shard transaction whose amounts add up to at least this value begins with a dry run
/// (L7). Even a full lock table of smaller transactions claims less than half of the largest
/// possible balance.
const DRY_RUN_AMOUNT: u128 = 1 << 43;

/// A valid request of named accounts, and the user who made it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct NamedTxn {
    pub request: EncodedRequest,
    user: SmolStr,
    participants: Participants,
    /// The shard that stores the request's idempotency key, if it has a key.
    key_home: Option<ShardId>,
    /// The number of cuts (splits) in the map by which the transaction was routed. This identifies
    /// the map, because a coordinator's map only grows.
    known_cuts: u16,
    /// An upper bound for the size of the transaction's block. It is stored because later steps
    /// need it often, when the request is not in the CPU cache any more.
    block_bytes: usize,
    /// Whether the transaction may use the reserved space of a full log. Only a *restriction* may:
    /// a request that freezes an account or changes its limit.
    log_reserve: LogReserve,
    pub needs_dry_run: bool,
    /// The buckets of the participating accounts. Empty in a bank with one shard, which needs none.
    buckets: SmallVec<u16, 8>,
}

/// Returns the buckets of the accounts whose shards take part in a request. That of the owner comes
/// first.
#[inline(always)]
fn participating_buckets(entry: &LedgerEntry<'_>) -> SmallVec<u16, 8> {
    let mut buckets = SmallVec::new();
    buckets.push(bucket_of(entry.account));
    if entry.kind.pays() {
        for transfer in entry.transfers() {
            for name in [transfer.from, transfer.to] {
                if !entry.is_owner(name) && !is_world(name) {
                    buckets.push(bucket_of(name));
                }
            }
        }
    }
    buckets
}

#[inline]
fn owners_of(map: &BucketMap, buckets: &[u16]) -> Participants {
    match *buckets {
        [one, other] => Participants::pair(map.home(|| one), map.home(|| other)),
        _ => Participants::among(buckets.iter().map(|bucket| map.home(|| *bucket))),
    }
}

/// The shards that take part in a request, in ascending order.
pub(crate) fn participants(map: &BucketMap, request: &EncodedRequest) -> Participants {
    owners_of(map, &participating_buckets(&request.entry()))
}

/// Whether several shards take part in a request.
#[inline]
pub(crate) fn spans_shards(map: &BucketMap, request: &EncodedRequest) -> bool {
    has_several_owners(map) && participants(map, request).len() > 1
}

#[inline]
fn has_several_owners(map: &BucketMap) -> bool {
    map.founders() > 1 || !map.cuts().is_empty()
}

impl NamedTxn {
    #[inline(always)]
    pub(crate) fn new(map: &BucketMap, request: EncodedRequest, user: SmolStr) -> NamedTxn {
        let entry = request.entry();
        let mut buckets = SmallVec::new();
        let mut participants = Participants::of(&[ShardId(1)]);
        if has_several_owners(map) {
            buckets = participating_buckets(&entry);
            participants = owners_of(map, &buckets);
        }
        let key_home = match participants[..] {
            _ if entry.key.is_empty() => None,
            [only] => Some(only),
            _ => Some(map.home(|| buckets[0])),
        };
        let is_restriction = matches!(entry.kind, Kind::Freeze(_) | Kind::Limit(_));
        let needs_dry_run = participants.len() > 1
            && entry.transfers().map(|one| u128::from(one.amount)).sum::<u128>() >= DRY_RUN_AMOUNT;
        NamedTxn {
            block_bytes: command::ledger_bytes(participants.len(), entry.bytes.len() + user.len()),
            request,
            user,
            participants,
            key_home,
            known_cuts: map.cuts().len() as u16,
            log_reserve: if is_restriction { LogReserve::Allowed } else { LogReserve::Never },
            needs_dry_run,
            buckets,
        }
    }

    #[inline]
    pub(super) fn is_routed_by(&self, map: &BucketMap) -> bool {
        usize::from(self.known_cuts) == map.cuts().len()
    }

    /// Appends the transaction's entry to a block. Every participant gets all transfers (R2).
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        let start = out.len();
        command::put_with_user(out, self.request.bytes(), &self.user);
        if self.needs_dry_run {
            command::set_dry_run(&mut out[start..]);
        }
    }
}

impl Transaction for NamedTxn {
    fn participants(&self) -> &Participants {
        &self.participants
    }

    fn identity(&self) -> RetryIdentity {
        self.key_home.map_or(RetryIdentity::Anonymous, RetryIdentity::Key)
    }

    fn block_bytes(&self) -> usize {
        self.block_bytes
    }
}

impl TxnReadiness for NamedTxn {
    /// Rebuilds the transaction, because its size and its need for a dry run depend on the
    /// participants.
    #[inline]
    fn reroute(&mut self, map: &BucketMap) {
        if !self.is_routed_by(map) {
            *self = NamedTxn {
                log_reserve: self.log_reserve,
                ..NamedTxn::new(map, self.request.clone(), self.user.clone())
            };
        }
    }

    fn retried(&mut self, reason: Option<RetryReason>) {
        self.needs_dry_run &= reason != Some(RetryReason::DryRunPassed);
    }

    fn buckets(&self) -> Option<&[u16]> {
        Some(&self.buckets)
    }

    fn log_reserve(&self) -> LogReserve {
        self.log_reserve
    }

    fn claim_reserve(&mut self) -> bool {
        let is_allowed = self.log_reserve == LogReserve::Allowed;
        if is_allowed {
            self.log_reserve = LogReserve::Claimed;
        }
        is_allowed
    }

    fn may_send_ahead(&self, _: Time, _: bool, _: &ShardLinks, _: &Limits) -> bool {
        !self.needs_dry_run
    }
}
