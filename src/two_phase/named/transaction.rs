//! A transaction of named accounts, and its routing to the participating shards.

use std::sync::Arc;

use smallvec::SmallVec;
use smol_str::SmolStr;

use crate::bank::command;
use crate::base::config::rules::Feature;
use crate::base::config::{BucketMap, Limits, Placement, Topology};
use crate::base::types::{ShardId, Time};
use crate::ledger::{Account, Kind, NamedTransfer, Request, bucket_of};
use crate::two_phase::admission::readiness::{LogReserve, Needs, TxnReadiness};
use crate::two_phase::links::ShardLinks;
use crate::two_phase::transaction::{Participants, RetryIdentity, RetryReason, Transaction};

/// A cross-shard transaction whose amounts add up to at least this value begins with a dry run
/// (L7). Even a full lock table of smaller transactions claims less than half of the largest
/// possible balance.
const DRY_RUN_AMOUNT: u128 = 1 << 43;

/// A valid request of named accounts, and the user who made it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct NamedTxn {
    pub request: Arc<Request>,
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
    /// Whether the transaction is encoded differently for shards with [`Feature::WholeEntries`].
    prefers_newer_rules: bool,
    /// Whether the request has a reference or is a reversal.
    has_labels: bool,
    /// Whether the request is marked as replayed by an import.
    is_replayed: bool,
    /// Whether a read has shown that the idempotency key is used.
    has_used_key: bool,
    /// The buckets of the participating accounts. Empty in a bank with one shard, which needs none.
    buckets: SmallVec<[u16; 8]>,
}

/// Returns the founding shards of the accounts of a transfer. `world` adds none, because it uses
/// its part in the shard of the other account.
fn homes<'a>(placement: &'a Placement, transfer: &'a NamedTransfer) -> impl Iterator<Item = ShardId> + 'a {
    [&transfer.from, &transfer.to].into_iter().filter_map(|account| account.home(placement))
}

/// Returns the shard of the account that owns a valid request.
pub(crate) fn owner_home(map: &BucketMap, request: &Request) -> ShardId {
    request.account().home_in(map).expect("callers check a request, and `world` owns none")
}

/// The accounts whose shards take part in a request.
fn participating_accounts(request: &Request) -> impl Iterator<Item = &Account> {
    let paying = if request.kind().pays() { request.transfers() } else { &[] };
    let accounts = paying.iter().flat_map(|transfer| [&transfer.from, &transfer.to]);
    accounts.filter(|account| !account.is_world()).chain(paying.is_empty().then_some(request.account()))
}

/// The shards that take part in a request, in ascending order.
pub(crate) fn participants(map: &BucketMap, request: &Request) -> Participants {
    Participants::among(participating_accounts(request).filter_map(|account| account.home_in(map)))
}

/// Whether several shards take part in a request.
#[inline]
pub(crate) fn spans_shards(map: &BucketMap, request: &Request) -> bool {
    has_several_owners(map) && participants(map, request).len() > 1
}

#[inline]
fn has_several_owners(map: &BucketMap) -> bool {
    map.founders() > 1 || !map.cuts().is_empty()
}

impl NamedTxn {
    #[inline(always)]
    pub(crate) fn new(map: &BucketMap, request: Arc<Request>, user: SmolStr) -> NamedTxn {
        let mut buckets = SmallVec::new();
        let mut participants = Participants::of(&[ShardId(1)]);
        if has_several_owners(map) {
            for account in participating_accounts(&request) {
                buckets.push(bucket_of(account.as_bytes()));
            }
            participants = Participants::among(buckets.iter().map(|bucket| map.home(|| *bucket)));
        }
        let key_home = match participants[..] {
            _ if request.key.is_none() => None,
            [only] => Some(only),
            _ => Some(owner_home(map, &request)),
        };
        let is_restriction = matches!(request.kind(), Kind::Freeze(_) | Kind::Limit(_));
        let cross_shard_transfers = if participants.len() > 1 { request.transfers() } else { &[] };
        let needs_dry_run =
            cross_shard_transfers.iter().map(|one| u128::from(one.amount.0)).sum::<u128>() >= DRY_RUN_AMOUNT;
        let has_labels = !request.labels.is_empty();
        NamedTxn {
            block_bytes: command::ledger_bytes(participants.len(), &request, &user),
            prefers_newer_rules: has_labels || needs_dry_run || cross_shard_transfers.len() > 1,
            is_replayed: request.is_replayed,
            request,
            user,
            participants,
            key_home,
            known_cuts: map.cuts().len() as u16,
            log_reserve: if is_restriction { LogReserve::Allowed } else { LogReserve::Never },
            needs_dry_run,
            has_labels,
            has_used_key: false,
            buckets,
        }
    }

    #[inline]
    pub(super) fn is_routed_by(&self, map: &BucketMap) -> bool {
        usize::from(self.known_cuts) == map.cuts().len()
    }

    /// Appends the transaction's entry to a block. With a `shard`, the entry has only that shard's
    /// transfers, for a participant without [`Feature::WholeEntries`]. With `None`, it has all
    /// transfers (R2). A bank with such a participant has never split, so the founding placement
    /// applies.
    pub(super) fn put(&self, topology: &Topology, shard: Option<ShardId>, out: &mut Vec<u8>) {
        let is_own = |t: &NamedTransfer| {
            shard.is_none_or(|shard| homes(&topology.placement(), t).any(|home| home == shard))
        };
        let start = out.len();
        command::put_entry(out, &self.request, &self.user, is_own);
        if self.needs_dry_run && shard.is_none() {
            command::set_dry_run(&mut out[start..]);
        }
    }

    /// Records that the idempotency key is used, so the request is a duplicate and cannot take
    /// effect. The reference of a duplicate is ignored, so it is dropped, and with it the need for
    /// newer rules.
    pub(crate) fn note_used_key(&mut self) {
        let labels = &mut Arc::make_mut(&mut self.request).labels;
        labels.set_reference("");
        self.has_labels = !labels.is_empty();
        self.has_used_key = true;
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
    /// Unless its key is known to be used, a request waits until all founding shards have the
    /// feature, so that no account is refused merely because of the shard that its name maps to.
    #[inline]
    fn needs(&self) -> Option<Needs> {
        let feature = if self.is_replayed {
            Feature::Replays
        } else if self.has_labels {
            Feature::Labels
        } else {
            Feature::NamedAccounts
        };
        let preferred = self.prefers_newer_rules.then_some(Feature::WholeEntries);
        Some(Needs { feature, preferred, is_everywhere: !self.has_used_key })
    }

    fn key_read_feature(&self) -> Feature {
        Feature::NamedAccounts
    }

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
