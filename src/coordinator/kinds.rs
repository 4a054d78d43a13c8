//! Unifies the transactions of numbered and named accounts.
//! The rest of the coordinator uses an [`AnyTxn`] and the [`GroupContents`] of a group only through
//! their traits.

use crate::bank::VoteNote;
use crate::bank::command::{self, Fingerprint, ReadTarget};
use crate::base::config::{AccountMap, BucketMap, ClusterTimeouts, Limits};
use crate::base::types::{ShardId, Time, Transfer};
use crate::calls::op::Op;
use crate::calls::outcome::WriteOutcome;
use crate::coordinator::admission::readiness::{LogReserve, NotAdmitted, TxnReadiness};
use crate::coordinator::io::Output;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::named::block::NamedTxns;
use crate::coordinator::named::transaction::NamedTxn;
use crate::coordinator::numbered::blocks::{NumberedTxns, PlainTransfers};
use crate::coordinator::numbered::transaction::NumberedTxn;
use crate::coordinator::refusals::{RefusalStage, Sequel};
use crate::coordinator::transaction::{
    AbortCause, BlockAddress, Participants, RetryIdentity, RetryReason, Transaction, TxnBlock, Votes,
};
use crate::coordinator::{Detail, Outcome, ReadOutcome, named};
use crate::ledger::Account;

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
    Reads(LoggedReads),
}

/// The encoding of a transaction in the log. Transactions can share a group only if they have the
/// same kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BlockKind {
    Plain,
    Numbered,
    Named,
    Reads,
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
            GroupContents::Reads($inner) => $body,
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
        timeouts: &ClusterTimeouts,
        limits: &Limits,
        out: &mut Output,
    ) -> Result<(), NotAdmitted> {
        any_txn!(self, kind => kind.await_ready(now, since, links, timeouts, limits, out))
    }

    #[inline]
    fn next_request_at(&self, links: &ShardLinks) -> Option<Time> {
        any_txn!(self, kind => kind.next_request_at(links))
    }

    fn enter(&mut self, stage: RefusalStage, outcome: WriteOutcome, map: &BucketMap) {
        any_txn!(self, kind => kind.enter(stage, outcome, map))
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
    fn success(&self, note: Option<VoteNote>) -> WriteOutcome {
        any_block!(self, kind => kind.success(note))
    }

    #[inline]
    fn refusal(&self, i: usize, cause: AbortCause, votes: Votes<'_>) -> Option<WriteOutcome> {
        any_block!(self, kind => kind.refusal(i, cause, votes))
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
}

impl Default for GroupContents {
    fn default() -> GroupContents {
        GroupContents::empty(BlockKind::Plain)
    }
}

impl GroupContents {
    pub(crate) fn empty(kind: BlockKind) -> GroupContents {
        match kind {
            BlockKind::Reads => GroupContents::Reads(LoggedReads::default()),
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
            GroupContents::Reads(_) => unreachable!("O6: a logged read returns only to its pipeline"),
        }
    }

    /// Returns the step that follows the `outcome` of transaction `i` (L15).
    #[inline]
    pub(crate) fn sequel(&self, i: usize, outcome: WriteOutcome) -> Sequel {
        match self {
            GroupContents::Named(block) => block.txns[i].sequel(outcome),
            GroupContents::Numbered(block) => block.0[i].sequel(outcome),
            GroupContents::Plain(_) | GroupContents::Reads(_) => Sequel::Answer(outcome),
        }
    }

    /// Whether the votes on transaction `i` are those on the client's request, and not on the
    /// record of its refusal.
    #[inline]
    pub(crate) fn is_attempt(&self, i: usize) -> bool {
        match self {
            GroupContents::Named(block) => block.txns[i].stage() == RefusalStage::Attempt,
            GroupContents::Numbered(block) => {
                block.0[i].key().is_none_or(|key| key.stage == RefusalStage::Attempt)
            }
            GroupContents::Plain(_) | GroupContents::Reads(_) => true,
        }
    }

    /// Whether transaction `i` is refused in any case, unless its key answers it.
    pub(crate) fn has_foregone_decline(&self, i: usize) -> bool {
        matches!(self, GroupContents::Named(block) if block.txns[i].foregone_decline().is_some())
    }

    /// The logged reads of the group, which has none if it has transactions.
    pub(crate) fn reads(&self) -> &[Op] {
        if let GroupContents::Reads(block) = self { &block.0 } else { &[] }
    }

    /// Whether the group may use the space that a full log reserves for urgent transactions.
    pub(crate) fn uses_reserve(&self) -> bool {
        matches!(self, GroupContents::Named(block) if block.txns[0].log_reserve() == LogReserve::Claimed)
    }

    /// Whether the votes carry stamps, which a block of guards can raise in all participants.
    pub(crate) fn has_raisable_time(&self) -> bool {
        matches!(self, GroupContents::Named(_))
    }

    /// The account of transaction `i`, if the transaction freezes it or changes its limit.
    #[inline]
    pub(crate) fn restricted_account(&self, i: usize) -> Option<Account> {
        let GroupContents::Named(NamedTxns { txns, .. }) = self else { return None };
        (txns[i].log_reserve() != LogReserve::Never).then(|| txns[i].request.decode().account)
    }
}

/// Returns the shards of the accounts of a transaction.
pub(super) fn shards_of(op: &Op, account_map: &AccountMap, map: &BucketMap) -> Vec<ShardId> {
    match op {
        Op::Ledger { request, .. } => named::transaction::participants(map, request).to_vec(),
        op => op.numbered_accounts().filter_map(|account| account_map.home_of(account)).collect(),
    }
}

impl Op {
    /// The account, if this is a read that a pipeline may send through the log (O6).
    pub(in crate::coordinator) fn read_target(&self) -> Option<ReadTarget<'_>> {
        match self {
            Op::Read(account, Detail::Balance) => Some(ReadTarget::Numbered(*account)),
            Op::NamedBalance(account) if !account.is_world() => Some(ReadTarget::Named(account.as_str())),
            _ => None,
        }
    }

    /// The shard of a read with a [target](Op::read_target).
    pub(in crate::coordinator) fn read_home(
        &self,
        numbered: &AccountMap,
        named: &BucketMap,
    ) -> Option<ShardId> {
        match self {
            Op::Read(account, _) => numbered.home_of(*account),
            Op::NamedBalance(account) => account.home_in(named),
            _ => None,
        }
    }

    /// The outcome of such a read.
    pub(in crate::coordinator) fn with_balance(&self, balance: i64) -> Outcome {
        Outcome::Read(match self {
            Op::NamedBalance(_) => ReadOutcome::NamedBalance(balance),
            _ => ReadOutcome::Balance(balance.cast_unsigned()),
        })
    }
}

/// The reads of a group. Each has a [target](Op::read_target).
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct LoggedReads(pub Vec<Op>);

impl TxnBlock for LoggedReads {
    fn put(&self, address: &BlockAddress<'_>, out: &mut Vec<u8>) -> usize {
        command::put_reads(out, address.range, self.0.iter().filter_map(Op::read_target));
        1
    }

    fn bytes(&self) -> usize {
        command::HEADER
            + self.0.iter().filter_map(Op::read_target).map(|target| target.bytes()).sum::<usize>()
    }

    fn identity(&self, _: usize) -> RetryIdentity {
        RetryIdentity::Anonymous
    }

    fn has_notes(&self) -> bool {
        true
    }
}
