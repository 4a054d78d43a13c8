//! Unifies the transactions of numbered and named accounts, and turns each [`Op`] into one of them.
//! The rest of the coordinator uses an [`AnyTxn`] and the [`GroupContents`] of a group only through
//! their traits.

use smol_str::SmolStr;

use crate::bank::VoteNote;
use crate::bank::command::{EncodedRequest, Fingerprint};
use crate::bank::numbered::transaction::check_form;
use crate::base::config::rules::Feature;
use crate::base::config::{BucketMap, Limits, Timeouts};
use crate::base::types::{AccountId, Reason, ShardId, Time, Transfer};
use crate::ledger::Account;
use crate::two_phase::admission::level_gate;
use crate::two_phase::admission::queue::{NotAdmitted, ValidOp};
use crate::two_phase::admission::readiness::{LogReserve, Needs, TxnReadiness};
use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::group::TxnDecision;
use crate::two_phase::io::{Output, PipelineId};
use crate::two_phase::links::ShardLinks;
use crate::two_phase::links::link::ShardLink;
use crate::two_phase::named;
use crate::two_phase::named::block::NamedTxns;
use crate::two_phase::named::reads::NamedRead;
use crate::two_phase::named::transaction::NamedTxn;
use crate::two_phase::numbered::blocks::{NumberedTxns, PlainTransfers};
use crate::two_phase::numbered::transaction::NumberedTxn;
use crate::two_phase::op::{Found, Op, Outcome};
use crate::two_phase::order::DeferredOp;
use crate::two_phase::reads::{ReadKind, ReadOp};
use crate::two_phase::transaction::{
    BlockAddress, Participants, RetryIdentity, RetryReason, Transaction, TxnBlock, Votes,
};

/// A valid transaction of either kind of account.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum AnyTxn {
    Numbered(NumberedTxn),
    Named(NamedTxn),
}

/// The transactions of a group, which all have the same [`BlockKind`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum GroupContents {
    Plain(PlainTransfers),
    Numbered(NumberedTxns),
    Named(NamedTxns),
}

/// The encoding of a transaction in the log. Transactions can share a group only if they have the
/// same kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BlockKind {
    Plain,
    Numbered,
    Named,
}

/// Evaluates `$body` with `$inner` bound to the transaction inside an [`AnyTxn`].
macro_rules! any_txn {
    ($txn:expr, $inner:ident => $body:expr) => {
        match $txn {
            AnyTxn::Numbered($inner) => $body,
            AnyTxn::Named($inner) => $body,
        }
    };
}

/// Evaluates `$body` with `$inner` bound to the block inside a [`GroupContents`].
macro_rules! any_block {
    ($contents:expr, $inner:ident => $body:expr) => {
        match $contents {
            GroupContents::Plain($inner) => $body,
            GroupContents::Numbered($inner) => $body,
            GroupContents::Named($inner) => $body,
        }
    };
}

impl Transaction for AnyTxn {
    #[inline]
    fn participants(&self) -> &Participants {
        any_txn!(self, kind => kind.participants())
    }

    #[inline]
    fn identity(&self) -> RetryIdentity {
        any_txn!(self, kind => kind.identity())
    }

    #[inline]
    fn block_bytes(&self) -> usize {
        any_txn!(self, kind => kind.block_bytes())
    }
}

impl TxnReadiness for AnyTxn {
    #[inline]
    fn needs(&self) -> Option<Needs> {
        any_txn!(self, kind => kind.needs())
    }

    #[inline]
    fn key_read_feature(&self) -> Feature {
        any_txn!(self, kind => kind.key_read_feature())
    }

    #[inline]
    fn accepted(&mut self, links: &ShardLinks) {
        any_txn!(self, kind => kind.accepted(links))
    }

    #[inline]
    fn reroute(&mut self, map: &BucketMap) {
        any_txn!(self, kind => kind.reroute(map))
    }

    #[inline]
    fn await_ready(
        &mut self,
        now: Time,
        since: Time,
        links: &mut ShardLinks,
        timeouts: &Timeouts,
        limits: &Limits,
        out: &mut Output,
    ) -> Result<(), NotAdmitted> {
        any_txn!(self, kind => kind.await_ready(now, since, links, timeouts, limits, out))
    }

    #[inline]
    fn next_request_at(&self, links: &ShardLinks) -> Option<Time> {
        any_txn!(self, kind => kind.next_request_at(links))
    }

    #[inline]
    fn retried(&mut self, reason: Option<RetryReason>) {
        any_txn!(self, kind => kind.retried(reason))
    }

    #[inline]
    fn buckets(&self) -> Option<&[u16]> {
        any_txn!(self, kind => kind.buckets())
    }

    #[inline]
    fn log_reserve(&self) -> LogReserve {
        any_txn!(self, kind => kind.log_reserve())
    }

    #[inline]
    fn claim_reserve(&mut self) -> bool {
        any_txn!(self, kind => kind.claim_reserve())
    }

    #[inline]
    fn resume(&mut self) {
        any_txn!(self, kind => kind.resume())
    }

    #[inline]
    fn may_send_ahead(&self, now: Time, has_gate: bool, links: &ShardLinks, limits: &Limits) -> bool {
        any_txn!(self, kind => kind.may_send_ahead(now, has_gate, links, limits))
    }

    #[inline]
    fn on_sent_ahead(&mut self, now: Time, links: &ShardLinks, limits: &Limits) {
        any_txn!(self, kind => kind.on_sent_ahead(now, links, limits))
    }
}

impl TxnBlock for GroupContents {
    #[inline]
    fn seal(&mut self, participants: &[ShardId], links: &ShardLinks) {
        any_block!(self, kind => kind.seal(participants, links))
    }

    #[inline]
    fn put(&self, address: &BlockAddress<'_>, out: &mut Vec<u8>) -> usize {
        any_block!(self, kind => kind.put(address, out))
    }

    #[inline]
    fn bytes(&self) -> usize {
        any_block!(self, kind => kind.bytes())
    }

    #[inline]
    fn identity(&self, i: usize) -> RetryIdentity {
        any_block!(self, kind => kind.identity(i))
    }

    #[inline]
    fn fingerprint(&self) -> Option<Fingerprint> {
        any_block!(self, kind => kind.fingerprint())
    }

    #[inline]
    fn has_notes(&self) -> bool {
        any_block!(self, kind => kind.has_notes())
    }

    #[inline]
    fn success(&self, note: Option<VoteNote>) -> Outcome {
        any_block!(self, kind => kind.success(note))
    }

    #[inline]
    fn refusal(&self, i: usize, decision: TxnDecision, votes: Votes<'_>) -> Option<Outcome> {
        any_block!(self, kind => kind.refusal(i, decision, votes))
    }

    #[inline]
    fn retry(&self, i: usize, votes: Votes<'_>) -> Option<RetryReason> {
        any_block!(self, kind => kind.retry(i, votes))
    }
}

impl AnyTxn {
    pub(crate) fn as_numbered(&self) -> Option<&NumberedTxn> {
        if let AnyTxn::Numbered(txn) = self { Some(txn) } else { None }
    }

    pub(crate) fn as_named(&self) -> Option<&NamedTxn> {
        if let AnyTxn::Named(txn) = self { Some(txn) } else { None }
    }

    /// The transfer, if this transaction is *plain*: a single transfer with neither a client-chosen
    /// id nor an idempotency key.
    #[inline]
    pub(crate) fn as_plain(&self) -> Option<Transfer> {
        self.as_numbered()?.as_plain()
    }

    pub(crate) fn block_kind(&self) -> BlockKind {
        match self {
            AnyTxn::Numbered(txn) if txn.as_plain().is_some() => BlockKind::Plain,
            AnyTxn::Numbered(_) => BlockKind::Numbered,
            AnyTxn::Named(_) => BlockKind::Named,
        }
    }

    /// Whether the transaction's idempotency key is used, according to `read`, the outcome of
    /// reading the key. `None` if the outcome does not say. For a numbered account, the read
    /// reports an unused key as an abort with `StorageFull`, and a used key gives `None`.
    pub(crate) fn is_key_used(&self, read: &Outcome) -> Option<bool> {
        match self {
            AnyTxn::Numbered(_) => (*read == Outcome::Aborted(Reason::StorageFull)).then_some(false),
            AnyTxn::Named(txn) => named::reads::is_key_used(txn, read),
        }
    }

    /// Records that the idempotency key is used, so that the transaction continues as a duplicate
    /// of the earlier request.
    pub(crate) fn note_used_key(&mut self) {
        if let AnyTxn::Named(txn) = self {
            txn.note_used_key();
        }
    }
}

impl GroupContents {
    pub(crate) fn empty(kind: BlockKind) -> GroupContents {
        match kind {
            BlockKind::Plain => GroupContents::plain(Vec::new()),
            BlockKind::Numbered => GroupContents::Numbered(NumberedTxns(Vec::new())),
            BlockKind::Named => GroupContents::Named(NamedTxns::new(Vec::new())),
        }
    }

    pub(crate) fn plain(transfers: Vec<Transfer>) -> GroupContents {
        GroupContents::Plain(PlainTransfers(transfers))
    }

    /// Collects one or more transactions of the same kind of account.
    pub(crate) fn of(txns: Vec<AnyTxn>) -> GroupContents {
        const MIXED: &str = "a group has one kind of account";
        if txns[0].as_named().is_some() {
            let named = |txn| if let AnyTxn::Named(txn) = txn { txn } else { unreachable!("{MIXED}") };
            return GroupContents::Named(NamedTxns::new(txns.into_iter().map(named).collect()));
        }
        let numbered = |txn| if let AnyTxn::Numbered(txn) = txn { txn } else { unreachable!("{MIXED}") };
        GroupContents::Numbered(NumberedTxns(txns.into_iter().map(numbered).collect()))
    }

    /// Appends a transaction of the same [`BlockKind`].
    #[inline]
    pub(crate) fn push(&mut self, txn: AnyTxn) {
        match (self, txn) {
            (GroupContents::Plain(block), txn) => block.0.extend(txn.as_plain()),
            (GroupContents::Numbered(block), AnyTxn::Numbered(txn)) => block.0.push(txn),
            (GroupContents::Named(block), AnyTxn::Named(txn)) => block.txns.push(txn),
            _ => unreachable!("a group has one kind of account"),
        }
    }

    /// Returns a copy of transaction `i`. `participants` are those of the group.
    pub(crate) fn txn(&self, i: usize, participants: &[ShardId]) -> AnyTxn {
        match self {
            GroupContents::Plain(block) => {
                AnyTxn::Numbered(NumberedTxn::plain(block.0[i], Participants::of(participants)))
            }
            GroupContents::Numbered(block) => AnyTxn::Numbered(block.0[i].clone()),
            GroupContents::Named(block) => AnyTxn::Named(block.txns[i].clone()),
        }
    }

    /// Whether the group may use the space that a full log reserves for urgent transactions.
    pub(crate) fn uses_reserve(&self) -> bool {
        matches!(self, GroupContents::Named(block) if block.txns[0].log_reserve() == LogReserve::Claimed)
    }

    /// Whether the votes carry stamps, which a block of guards can raise in all participants.
    pub(crate) fn has_raisable_time(&self) -> bool {
        matches!(self, GroupContents::Named(block) if block.sends_all_transfers)
    }

    /// The account of transaction `i`, if the transaction freezes it or changes its limit.
    #[inline]
    pub(crate) fn restricted_account(&self, i: usize) -> Option<Account> {
        let GroupContents::Named(NamedTxns { txns, .. }) = self else { return None };
        (txns[i].log_reserve() != LogReserve::Never).then(|| txns[i].request.decode().account)
    }
}

impl Coordinator {
    /// Submits an operation, unless it has to wait for earlier ones of its pipeline (O1).
    pub(super) fn enqueue(&mut self, now: Time, pipeline: PipelineId, tag: u64, op: Op, out: &mut Output) {
        let may_start = self.pipelines.0.push(pipeline, tag, &op, self.links.next_request());
        let txn = match op {
            Op::Transfer(transfer) if may_start => return self.submit_transfer(now, tag, transfer, out),
            // B4: the time limit for an attempt with a key starts now, so such a transaction passes
            // admission before it waits in the pipeline.
            op if may_start || op.intent().is_some() => return self.submit(now, tag, op, out),
            Op::Transfer(transfer) if let Some((from, to)) = self.initial_account_shards(transfer) => {
                Ok(AnyTxn::Numbered(NumberedTxn::plain(transfer, Participants::pair(from, to))))
            }
            Op::Transfer(transfer) => {
                NumberedTxn::transfer(&self.topology, None, transfer).map(AnyTxn::Numbered)
            }
            Op::Transaction { id: None, transfers } => {
                NumberedTxn::transfers(&self.topology, None, transfers).map(AnyTxn::Numbered)
            }
            Op::Ledger { request, user } => Ok(AnyTxn::Named(NamedTxn::new(self.links.map(), request, user))),
            op => return self.pipelines.0.defer(tag, DeferredOp::Op(op)),
        };
        match txn {
            Ok(txn) => self.pipelines.0.defer(tag, DeferredOp::Txn(txn)),
            Err(reason) => out.answer(tag, Outcome::Aborted(reason)),
        }
    }

    /// Performs the [step](Coordinator::step) for an [`Op::Transfer`] without building an
    /// [`Input`](super::Input). The fast path is a transfer between accounts with which the bank
    /// was created, which needs nothing but a sequence number.
    #[inline(always)]
    pub(crate) fn submit_transfer(&mut self, now: Time, tag: u64, transfer: Transfer, out: &mut Output) {
        self.dormant = false;
        match self.initial_account_shards(transfer) {
            Some((from, to)) => {
                if self.links.is_lazy() {
                    self.find_leaders(now, &[from, to]);
                }
                self.admission.push_plain(tag, transfer, from, to);
            }
            None => self.submit(now, tag, Op::Transfer(transfer), out),
        }
    }

    /// Returns the shards of the payer and the payee, if the transfer is valid and the bank was
    /// created with both accounts.
    #[inline(always)]
    fn initial_account_shards(&self, transfer: Transfer) -> Option<(ShardId, ShardId)> {
        let shards = self.placement.first_homes_of(transfer.from, transfer.to)?;
        check_form(&transfer).ok()?;
        Some(shards)
    }

    /// Like [`Coordinator::submit_transfer`], for an [`Op::Ledger`]. The fast path applies if its
    /// participants and all founding shards are known to support the request, and no earlier
    /// operation waits for anything but a sequence number.
    pub(crate) fn submit_request(
        &mut self,
        now: Time,
        tag: u64,
        request: EncodedRequest,
        user: SmolStr,
        out: &mut Output,
    ) {
        self.dormant = false;
        let txn = AnyTxn::Named(NamedTxn::new(self.links.map(), request, user));
        let is_supported = |link: &ShardLink| {
            txn.needs().is_none_or(|needs| {
                link.level.has(needs.feature) && needs.preferred.is_none_or(|later| link.level.has(later))
            })
        };
        if self.admission.has_queue()
            || !self.links.founders().iter().all(is_supported)
            || !level_gate::is_supported(&txn, &self.links)
        {
            return self.accept(now, tag, ValidOp::Txn(txn), out);
        }
        self.find_leaders(now, txn.participants());
        self.admission.push_ready(tag, txn);
    }

    /// Like [`Coordinator::submit`], for an operation outside any pipeline, which may take a fast
    /// path.
    #[inline(always)]
    pub(super) fn submit_alone(&mut self, now: Time, tag: u64, op: Op, out: &mut Output) {
        match op {
            Op::Transfer(transfer) => self.submit_transfer(now, tag, transfer, out),
            Op::Ledger { request, user } => self.submit_request(now, tag, request, user, out),
            op => self.submit(now, tag, op, out),
        }
    }

    /// Accepts an operation, or answers it at once if no shard is needed.
    pub(super) fn submit(&mut self, now: Time, tag: u64, op: Op, out: &mut Output) {
        let topology = &self.topology;
        let read = |account: AccountId, read_kind| {
            let shard = topology.placement().home_of(account).ok_or(Reason::UnknownAccount)?;
            Ok(ValidOp::Read(ReadOp::Numbered { account, shard, read_kind }))
        };
        let numbered = |txn| ValidOp::Txn(AnyTxn::Numbered(txn));
        let named =
            |read: NamedRead| Ok(ValidOp::Read(ReadOp::Named { shards: read.shards(&self.links), read }));
        let work = match op {
            Op::Transfer(transfer) => NumberedTxn::transfer(topology, None, transfer).map(numbered),
            Op::WithClientId { id, transfer } => {
                NumberedTxn::transfer(topology, Some(id), transfer).map(numbered)
            }
            Op::Transaction { id, transfers } => {
                NumberedTxn::transfers(topology, id, transfers).map(numbered)
            }
            Op::Keyed { owner, key, transfers, intent } => {
                NumberedTxn::keyed(topology, owner, key, transfers, intent).map(numbered)
            }
            Op::Ledger { request, user } => return self.submit_request(now, tag, request, user, out),
            Op::Account(account) => named(NamedRead::Account(account, None)),
            Op::Query(query) => named(NamedRead::Query(query)),
            Op::Read(account, detail) => read(account, ReadKind::Balance(account, detail)),
            Op::History(account, count) => read(account, ReadKind::History(account, count)),
            Op::Open => return self.client_sessions.open(now, tag, &mut self.links, out),
            Op::Lookup(id) if id.seq == 0 || !self.may_have_issued(id.session) => {
                return out.answer(tag, Outcome::Found(Found::NeverSeen));
            }
            Op::Lookup(id) => return self.reads.begin_lookup(now, tag, id, &mut self.links, out),
            Op::Confirm { anew } => return self.waiters.confirm(now, tag, anew, &mut self.links),
            Op::Sequence { .. } => return out.answer(tag, Outcome::Unsupported),
            Op::AwaitIdle => return self.waiters.await_idle(tag),
        };
        match work {
            Ok(work) => self.check_accounts_exist(now, tag, work, out),
            Err(reason) => out.answer(tag, Outcome::Aborted(reason)),
        }
    }

    /// Returns the reason why a shard cannot execute `op` at present, if the coordinator knows one.
    pub(crate) fn obstacle_for(&self, now: Time, op: &Op) -> Option<Reason> {
        if let Op::Ledger { request, .. } = op {
            return self.links.obstacle(now, &named::transaction::participants(self.links.map(), request));
        }
        let accounts = op.transfers().iter().flat_map(|t| [t.from, t.to]);
        let shards: Vec<ShardId> =
            accounts.filter_map(|account| self.topology.placement().home_of(account)).collect();
        self.links.obstacle(now, &shards)
    }
}
