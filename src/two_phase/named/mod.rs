//! The parts of a coordinator that only named accounts need: routing by name, and stamps.
//!
//! Their transactions take the path of all others. A key of a named account is remembered for ever,
//! so its attempts need no time limit, and the coordinator asks no shard for its time.

pub(crate) mod accounts;
pub(crate) mod cuts;
pub(crate) mod held_texts;
pub(crate) mod lists;
pub(crate) mod queries;

use std::sync::Arc;

use smallvec::SmallVec;
use smol_str::SmolStr;

use crate::bank::{Note, Status, command};
use crate::base::config::{BucketMap, Placement, Topology};
use crate::base::types::ShardId;
use crate::ledger::{Account, Decline, Kind, NamedTransfer, Request, Stamp, bucket_of};
use crate::two_phase::group::Group;
use crate::two_phase::transaction::Participants;

/// The sum of amounts from which a transaction across shards begins with a dry run (L7). A table
/// full of locks for smaller ones claims less than half of the largest balance.
const DRY_RUN_AMOUNT: u128 = 1 << 43;

/// A valid request of named accounts, and the user who made it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct LedgerBody {
    pub request: Arc<Request>,
    pub user: SmolStr,
    /// The number of cuts in the map that routed it. The map of a coordinator only grows.
    known_cuts: u16,
    /// An upper bound for the size of its block. Later steps need it often, when the request has
    /// left the cache.
    pub block_bytes: usize,
    /// Whether it freezes an account or changes its limit.
    pub is_restriction: bool,
    /// Whether it is such a request that a full shard has refused once.
    pub uses_reserve: bool,
    pub needs_dry_run: bool,
    /// Whether it is sent in another form to shards of level 6.
    pub prefers_newer_rules: bool,
    /// Whether it has a reference or is a reversal, and so cannot do without that level.
    pub has_labels: bool,
    /// Whether it has the mark of a replay, which needs level 7.
    pub is_replayed: bool,
    /// Whether a read has shown that its key is used.
    pub has_used_key: bool,
    /// The buckets of the accounts that it concerns. A bank with one shard needs none.
    pub buckets: SmallVec<[u16; 8]>,
}

/// The founding shards of the accounts of a transfer. `world` has its part beside the other
/// account.
fn homes<'a>(placement: &'a Placement, transfer: &'a NamedTransfer) -> impl Iterator<Item = ShardId> + 'a {
    [&transfer.from, &transfer.to].into_iter().filter_map(|account| account.home(placement))
}

/// The shard of the account to which a valid request belongs.
pub(crate) fn owner_home(map: &BucketMap, request: &Request) -> ShardId {
    request.account().home_in(map).expect("callers check a request, and `world` owns none")
}

/// The accounts whose shards take part in a request.
fn concerned(request: &Request) -> impl Iterator<Item = &Account> {
    let paying = if request.kind().pays() { request.transfers() } else { &[] };
    let accounts = paying.iter().flat_map(|transfer| [&transfer.from, &transfer.to]);
    accounts.filter(|account| !account.is_world()).chain(paying.is_empty().then_some(request.account()))
}

/// The shards that take part in a request, in ascending order.
pub(super) fn participants(map: &BucketMap, request: &Request) -> Participants {
    Participants::among(concerned(request).filter_map(|account| account.home_in(map)))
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

impl LedgerBody {
    /// Also returns the shards that take part.
    #[inline(always)]
    pub(super) fn new(map: &BucketMap, request: Arc<Request>, user: SmolStr) -> (LedgerBody, Participants) {
        let (mut buckets, mut participants) = (SmallVec::new(), Participants::of(&[ShardId(1)]));
        if has_several_owners(map) {
            concerned(&request).for_each(|account| buckets.push(bucket_of(account.as_bytes())));
            participants = Participants::among(buckets.iter().map(|bucket| map.home(|| *bucket)));
        }
        let block_bytes = command::ledger_bytes(participants.len(), &request, &user);
        let is_restriction = matches!(request.kind(), Kind::Freeze(_) | Kind::Limit(_));
        let across = if participants.len() > 1 { request.transfers() } else { &[] };
        let needs_dry_run = across.iter().map(|one| u128::from(one.amount.0)).sum::<u128>() >= DRY_RUN_AMOUNT;
        let has_labels = !request.labels.is_empty();
        let prefers_newer_rules = has_labels || needs_dry_run || across.len() > 1;
        let body = LedgerBody {
            is_replayed: request.is_replayed,
            request,
            user,
            known_cuts: map.cuts().len() as u16,
            block_bytes,
            is_restriction,
            uses_reserve: false,
            needs_dry_run,
            prefers_newer_rules,
            has_labels,
            has_used_key: false,
            buckets,
        };
        (body, participants)
    }

    #[inline]
    pub(super) fn is_routed_by(&self, map: &BucketMap) -> bool {
        usize::from(self.known_cuts) == map.cuts().len()
    }

    /// Appends the entry for a participant below level 6, or with `None` the whole one (R2).
    /// A bank with such a participant has never split.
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
}

impl Group {
    /// Notes the ranges that all copies of a new group state, whatever the coordinator learns
    /// later. A parent would otherwise leave an account to a child that takes no part (G6).
    pub(super) fn fix_ranges(&mut self, map: &BucketMap) {
        if map.cuts().is_empty() || self.contents.ledger(0).is_none() {
            return;
        }
        let mut bodies = (0..self.tags.len()).filter_map(|i| self.contents.ledger(i));
        assert!(bodies.all(|body| body.is_routed_by(map)), "G6: participants and ranges come from one map");
        self.range_codes = self.participants.iter().map(|shard| map.range_code(*shard)).collect();
    }

    /// The notes of those votes on transaction `i` that `is_wanted` selects.
    fn notes_of(&self, i: usize, is_wanted: impl Fn(Status) -> bool) -> impl Iterator<Item = Note> {
        self.notes.iter().zip(&self.votes).filter_map(move |(notes, votes)| {
            votes.as_ref().filter(|votes| is_wanted(votes[i])).and_then(|_| *notes.get(i)?)
        })
    }

    /// The stamp with which transaction `i` commits: the highest one of its votes (L3). A shard
    /// that has committed already tells that very stamp.
    pub(super) fn stamp(&self, i: usize) -> Option<Stamp> {
        let is_yes = |vote| matches!(vote, Status::Committed | Status::Yes | Status::YesCommitted);
        self.notes_of(i, is_yes).filter_map(Note::stamp).max()
    }

    /// The stamp of the earlier request that transaction `i` repeats.
    pub(super) fn first_stamp(&self, i: usize) -> Option<Stamp> {
        self.notes_of(i, |vote| matches!(vote, Status::Keyed(_))).find_map(Note::stamp)
    }

    /// Whether the answer to transaction `i` has to wait until no earlier YES on its account is
    /// undecided (L6).
    pub(super) fn is_restriction(&self, i: usize) -> bool {
        self.contents.ledger(i).is_some_and(|body| body.is_restriction)
    }

    /// Whether the group is a restriction that may use the reserve of a full log.
    pub(super) fn uses_reserve(&self) -> bool {
        self.contents.ledger(0).is_some_and(|body| body.uses_reserve)
    }

    /// Whether transaction `i` was a dry run that no shard has objected to (L7).
    pub(super) fn has_passed_dry_run(&self, i: usize) -> bool {
        let consents = self.notes_of(i, |_| true).filter(|note| *note == Note::CONSENT);
        self.contents.ledger(i).is_some_and(|body| body.needs_dry_run)
            && consents.count() == self.participants.len()
    }

    /// The first cause for which a shard has declined transaction `i`.
    pub(super) fn decline(&self, i: usize) -> Option<Decline> {
        self.notes_of(i, |vote| vote == Status::Declined).filter_map(Note::decline).min()
    }
}
