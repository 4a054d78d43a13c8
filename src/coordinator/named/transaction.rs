//! A transaction of named accounts, and its routing to the participating shards.

use smallvec::SmallVec;
use smol_str::SmolStr;

use crate::bank::command::{self, EncodedRequest, LedgerEntry};
use crate::base::config::{BucketMap, ClusterTimeouts, Limits};
use crate::base::types::{ShardId, Time};
use crate::calls::outcome::WriteOutcome;
use crate::coordinator::admission::readiness::{LogReserve, NotAdmitted, TxnReadiness};
use crate::coordinator::io::Output;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::refusals::{RefusalStage, Sequel};
use crate::coordinator::transaction::{Participants, RetryIdentity, RetryReason, Transaction};
use crate::ledger::{Cause, Decline, Kind, Mention, Refusal, Request, bucket_of, is_world};

/// A cross-shard transaction whose amounts add up to at least this value begins with a dry run
/// (L7). Even a full lock table of smaller transactions claims less than half of the largest
/// possible balance.
const DRY_RUN_AMOUNT: u128 = 1 << 43;

/// The foregone decline of a repeated post whose reservation the gateway did not find. A shard that
/// finds none either names the owner, which is lower, and so takes its place.
const RESERVED_SINCE: Decline = Decline { cause: Cause::NotReserved, mention: Mention(1) };

/// A valid request of named accounts, and the user who made it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct NamedTxn {
    /// The entry to send. While a refusal is recorded, that is its cancellation.
    pub request: EncodedRequest,
    /// The client's request, while `request` is that cancellation.
    refused: Option<Box<EncodedRequest>>,
    user: SmolStr,
    participants: Participants,
    /// The shard that stores the request's idempotency key, if it has a key.
    key_home: Option<ShardId>,
    /// The number of cuts (splits) in the map by which the transaction was routed. This identifies
    /// the map, because a coordinator's map only grows.
    known_cuts: u16,
    /// See [`Transaction::block_bytes`]. It is stored because later steps need it often, when the
    /// request is not in the CPU cache any more.
    block_bytes: usize,
    /// Whether the transaction may use the reserved space of a full log. Only a *restriction* may:
    /// a request that freezes an account or changes its limit.
    log_reserve: LogReserve,
    pub needs_dry_run: bool,
    stage: RefusalStage,
    /// The refusal that is certain unless the key answers the request: its reservation or its
    /// receiver does not exist. The request is then sent only as a dry run.
    foregone_decline: Option<Decline>,
    /// Whether the transaction depends on the level of its shard, which admission finds out.
    needs_level: bool,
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
        let needs_level = matches!(entry.kind, Kind::Hold { .. }) && !entry.is_replayed
            || entry.kind == Kind::Cancel && entry.refusal().is_some();
        NamedTxn {
            block_bytes: command::ledger_bytes(participants.len(), entry.bytes.len() + user.len())
                + entry.extra_work(),
            stage: RefusalStage::Attempt,
            foregone_decline: request.lacks_hold().then(|| Cause::NotReserved.into()),
            needs_level,
            refused: None,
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
        command::set_dry_run(&mut out[start..], self.needs_dry_run || self.foregone_decline.is_some());
    }

    /// Whether the transaction has to pass the checks of admission.
    #[inline]
    pub(crate) fn needs_admission(&self) -> bool {
        self.needs_level
    }

    pub(crate) fn stage(&self) -> RefusalStage {
        self.stage
    }

    pub(crate) fn foregone_decline(&self) -> Option<Decline> {
        self.foregone_decline
    }

    /// The receiver of a reservation, if it has yet to be checked (L17).
    #[inline]
    pub(super) fn unchecked_receiver(&self) -> Option<&[u8]> {
        if !self.needs_level || self.foregone_decline.is_some() {
            return None;
        }
        let entry = self.request.entry();
        let receiver = entry.transfers().next()?.to;
        (!entry.is_owner(receiver) && !is_world(receiver)).then_some(receiver)
    }

    pub(super) fn note_unknown_receiver(&mut self) {
        self.foregone_decline = Some(Decline { cause: Cause::UnknownAccount, mention: Mention::receiver(0) });
    }

    /// Returns the step that follows the `outcome` of an attempt (L15).
    #[inline]
    pub(crate) fn sequel(&self, outcome: WriteOutcome) -> Sequel {
        match (self.stage, outcome) {
            (RefusalStage::Recording, _) => {
                self.stage.sequel(outcome, self.recorded().map(WriteOutcome::Refused))
            }
            (_, WriteOutcome::Declined(decline)) => self.sequel_of_decline(decline),
            _ => Sequel::Answer(outcome),
        }
    }

    #[cold]
    fn sequel_of_decline(&self, decline: Decline) -> Sequel {
        let has_own_key = self.request.entry().has_own_key();
        match (self.stage, decline.cause) {
            // The reservation was made after the gateway's read, so only a retry can post it.
            (_, Cause::KeyReused) if self.request.lacks_hold() => Sequel::Answer(WriteOutcome::Unknown),
            // A dry run reports a missing reservation before a used key, which the record has
            // found.
            (RefusalStage::Repetition, Cause::NotReserved) if has_own_key => {
                Sequel::Answer(WriteOutcome::Declined(Cause::KeyReused.into()))
            }
            _ if decline == RESERVED_SINCE => Sequel::Answer(WriteOutcome::Unknown),
            (stage, _) => {
                let refusal = self.is_recorded(decline).then_some(WriteOutcome::Refused(decline));
                stage.sequel(WriteOutcome::Declined(decline), refusal)
            }
        }
    }

    /// The decline that is being recorded, if any.
    fn recorded(&self) -> Option<Decline> {
        self.refused.as_ref().and(self.request.entry().refusal()).map(Refusal::decline)
    }

    /// Whether `decline` is to use up a key of the request.
    fn is_recorded(&self, decline: Decline) -> bool {
        let request = self.request.decode();
        let Some(key) = request.key_to_refuse() else { return false };
        match decline.cause {
            Cause::Cancelled => false,
            // A5: the gateway may yet recognise this post as a retry.
            Cause::KeyReused if decline == Decline::POSTED_WITHOUT_KEY => false,
            _ if request.key.as_deref() != Some(key) => true,
            Cause::KeyReused => false,
            // A post that has got as far as its accounts shares the key with its reservation.
            _ => request.kind != Kind::Post || decline.mention == Mention::OWNER,
        }
    }

    /// Returns the cancellation that records `decline` under the key of the request.
    fn record_of(&self, decline: Decline) -> EncodedRequest {
        let request = self.request.decode();
        let mut record =
            Request::cancel(request.key_to_refuse().expect("L15: it has a key"), &request.account);
        record.labels.set_refusal(self.request.entry().refusal_for(decline));
        record.into()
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
                stage: self.stage,
                foregone_decline: self.foregone_decline,
                refused: self.refused.take(),
                ..NamedTxn::new(map, self.request.clone(), self.user.clone())
            };
        }
    }

    /// A shard below level 10 records no refusal, so the client hears it as it is.
    fn await_ready(
        &mut self,
        now: Time,
        since: Time,
        links: &mut ShardLinks,
        timeouts: &ClusterTimeouts,
        _: &Limits,
        out: &mut Output,
    ) -> Result<(), NotAdmitted> {
        if !self.needs_level || links.await_level(now, since, self.participants[0], timeouts, out)? {
            return Ok(());
        }
        match self.recorded() {
            Some(decline) => Err(NotAdmitted::Answer(WriteOutcome::Declined(decline).into())),
            _ if self.request.entry().kind == Kind::Cancel => {
                Err(NotAdmitted::Answer(WriteOutcome::Unsupported.into()))
            }
            _ => Ok(()),
        }
    }

    fn next_request_at(&self, links: &ShardLinks) -> Option<Time> {
        links.next_level_probe(self.participants[0]).filter(|_| self.needs_level)
    }

    fn enter(&mut self, stage: RefusalStage, outcome: WriteOutcome, map: &BucketMap) {
        let (request, refused) = match (self.refused.take(), outcome) {
            (Some(refused), _) => (*refused, None),
            (None, WriteOutcome::Declined(decline)) => {
                (self.record_of(decline), Some(self.request.clone().into()))
            }
            (None, _) => unreachable!("L15: only a decline is recorded"),
        };
        *self = NamedTxn { stage, refused, ..NamedTxn::new(map, request, self.user.clone()) };
        if stage == RefusalStage::Repetition && self.request.lacks_hold() {
            self.foregone_decline = Some(RESERVED_SINCE);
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

    fn may_send_ahead(&self, _: Time, _: bool, links: &ShardLinks, _: &Limits) -> bool {
        let lacks_level = || self.needs_level && !links[self.participants[0].index()].level.has_one_outcome();
        !self.needs_dry_run && self.foregone_decline.is_none() && !lacks_level()
    }
}
