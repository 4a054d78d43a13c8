//! Operations that change nothing: balances, statements, lookups of ids, and queries.
//!
//! Each kind of read that needs several answers keeps its state in its own module. [`PendingReads`]
//! builds the requests, routes the responses, and answers the clients.

pub(super) mod key_checks;
mod lookup;
pub(crate) mod waiters;

use std::collections::BTreeMap;

use crate::base::config::ClusterTimeouts;
use crate::base::types::{AccountId, Reason, ShardId, Time, TxnId};
use crate::calls::outcome::{Outcome, ReadOutcome, Unserved, WriteOutcome};
use crate::coordinator::Detail;
use crate::coordinator::admission::readiness::NotAdmitted;
use crate::coordinator::io::Output;
use crate::coordinator::kinds::AnyTxn;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::links::link::{ShardLink, TaskId, TaskKind};
use crate::coordinator::links::reads::{ReadKind, ShardRead};
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::coordinator::named::accounts::AccountChange;
use crate::coordinator::named::reads::{NamedRead, NamedReads, key_use};
use crate::coordinator::named::receivers::Receivers;
use crate::coordinator::payload::TxnGroup;
use crate::coordinator::reads::key_checks::KeyChecks;
use crate::coordinator::reads::lookup::{LookupAnswer, Lookups};
use crate::coordinator::transaction::Transaction;
use crate::ledger::{Account, Unread};

pub(super) use key_checks::KeyUse;

/// A read of a numbered account, which may have to wait until the account is known to exist.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ReadOp {
    pub account: AccountId,
    pub shard: ShardId,
    pub read_kind: ReadKind,
}

/// All reads in progress.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct PendingReads {
    lookups: Lookups,
    named: NamedReads,
    key_checks: KeyChecks,
    pub receivers: Receivers,
    /// The receivers that are being read, by tags that count down from [`u64::MAX`], and so differ
    /// from those of all operations.
    receiver_reads: BTreeMap<u64, Account>,
    receivers_read: u64,
    /// When each unanswered read was first sent, by tag.
    first_sent: BTreeMap<u64, Time>,
}

impl PendingReads {
    /// Begins a lookup, which asks the founding shards how the transaction `id` ended.
    pub(super) fn begin_lookup(
        &mut self,
        now: Time,
        tag: u64,
        id: TxnId,
        links: &mut ShardLinks,
        out: &mut Output,
    ) {
        self.lookups.begin(now, tag, id, links, out);
    }

    /// Begins a read of a numbered account. Its task holds all of its state.
    pub(super) fn begin(
        &mut self,
        now: Time,
        tag: u64,
        read: ReadOp,
        links: &mut ShardLinks,
        out: &mut Output,
    ) {
        let read_kind = match read.read_kind {
            ReadKind::History(account, count)
                if !links[read.shard.index()].has_spare_room(read.read_kind) =>
            {
                ReadKind::Unlocked(account, count)
            }
            other => other,
        };
        if !links.add_read(now, tag, read.shard, read_kind) {
            out.answer(tag, Unserved::Refused(Reason::NoQuorum));
        }
    }

    pub(super) fn begin_named(
        &mut self,
        now: Time,
        tag: u64,
        read: NamedRead,
        links: &mut ShardLinks,
        out: &mut Output,
    ) {
        if let Some(outcome) = self.named.begin(now, tag, read, links) {
            self.answer(tag, outcome, out);
        }
    }

    /// Queues a refused transaction whose answer depends on whether its idempotency key is used.
    pub(super) fn queue_key_check(&mut self, now: Time, tag: u64, txn: AnyTxn) {
        self.key_checks.queue(now, tag, txn);
    }

    /// Begins to read the keys of queued transactions, up to the limit of concurrent key reads.
    pub(super) fn begin_key_checks(
        &mut self,
        now: Time,
        links: &mut ShardLinks,
        timeouts: &ClusterTimeouts,
        out: &mut Output,
    ) {
        while let Some((tag, txn, since)) = self.key_checks.pop_waiting() {
            let home = match txn.identity().key_home() {
                Some(home)
                    if now.since(since) < timeouts.of(home).read() || links.are_reported_live(&[home]) =>
                {
                    home
                }
                _ => {
                    out.answer(tag, WriteOutcome::Unknown);
                    continue;
                }
            };
            let lookup = txn.as_named().map(NamedRead::of_key);
            self.key_checks.begin(tag, txn);
            match lookup {
                Some(read) => self.begin_named(now, tag, read, links, out),
                None if links.add_read(now, tag, home, ReadKind::Key) => {}
                None => self.end_key_check(tag, KeyUse::Unknown, out),
            }
        }
    }

    /// Begins the reads of receivers that are due (L17). Returns whether one has ended at once.
    pub(super) fn begin_receiver_reads(
        &mut self,
        now: Time,
        links: &mut ShardLinks,
        out: &mut Output,
    ) -> bool {
        let mut has_ended = false;
        while let Some((account, read)) = self.receivers.next_read() {
            let tag = u64::MAX - self.receivers_read;
            self.receivers_read += 1;
            self.receiver_reads.insert(tag, account);
            self.begin_named(now, tag, read, links, out);
            has_ended |= !self.receiver_reads.contains_key(&tag);
        }
        has_ended
    }

    /// Takes over the answer to transaction `i` of a group and returns `true`, if it has frozen an
    /// account or changed its limit. That answer waits until no earlier YES on the account is in
    /// doubt (L6), which takes a read.
    #[inline]
    pub(super) fn delay_answer(
        &mut self,
        now: Time,
        group: &mut TxnGroup,
        i: usize,
        answer: WriteOutcome,
        links: &mut ShardLinks,
        out: &mut Output,
    ) -> bool {
        let Some(stamp) = answer.stamp() else { return false };
        let Some(account) = group.payload.contents.restricted_account(i) else { return false };
        if group.hand_over(i) {
            let tag = group.payload.tags[i];
            self.first_sent.extend(group.first_sent().map(|sent| (tag, sent)));
            self.begin_named(
                now,
                tag,
                NamedRead::Account(account, Some(AccountChange { stamp, answer })),
                links,
                out,
            );
        }
        true
    }

    /// Builds the request for the read `tag` to the shard of `link`. `request` is its number.
    pub(super) fn request(
        &self,
        tag: u64,
        read_kind: ReadKind,
        request: u64,
        link: &ShardLink,
    ) -> ShardRequest {
        match read_kind {
            ReadKind::Balance(account, detail) => ShardRequest::Read { request, account, detail },
            ReadKind::Exists { account, local: true } => ShardRequest::LocalRead { request, account },
            ReadKind::Exists { account, local: false } => {
                ShardRequest::Read { request, account, detail: Detail::Balance }
            }
            ReadKind::History(account, count) => ShardRequest::Statement { request, account, count },
            ReadKind::Unlocked(account, _) => {
                ShardRequest::Read { request, account, detail: Detail::Balance }
            }
            ReadKind::Key => self.key_checks.request(tag, request),
            ReadKind::Account | ReadKind::Books { .. } => {
                self.named.request(tag, read_kind, request, link.shard)
            }
            ReadKind::Status(id) => ShardRequest::Status { request, id },
        }
    }

    pub(super) fn note_sent(&mut self, now: Time, tag: u64) {
        self.first_sent.entry(tag).or_insert(now);
    }

    /// Forgets a read whose result no client gets.
    pub(super) fn forget(&mut self, tag: u64) {
        self.first_sent.remove(&tag);
    }

    /// Handles the response to a read. Returns `false` if this kind of response answers no read.
    pub(super) fn on_response(
        &mut self,
        now: Time,
        read: ShardRead,
        response: ShardResponse,
        links: &mut ShardLinks,
        out: &mut Output,
    ) -> bool {
        let ShardRead { shard, tag, read_kind } = read;
        match response {
            ShardResponse::Balance { balance: Ok(_), .. }
                if let ReadKind::Unlocked(account, count) = read_kind =>
            {
                links.add_task(shard, TaskKind::Read { tag, question: ReadKind::History(account, count) });
            }
            ShardResponse::Key { is_used, .. } if read_kind == ReadKind::Key => {
                self.end_key_check(tag, if is_used { KeyUse::Used } else { KeyUse::Unused }, out)
            }
            ShardResponse::Key { .. } => self.answer(tag, Unserved::NoAnswer, out),
            ShardResponse::Balance { balance, reserved, .. } => {
                let outcome = match (balance, reserved) {
                    (Ok(balance), Some(reserved)) => {
                        Outcome::Read(ReadOutcome::FullBalance { balance, reserved })
                    }
                    (Ok(balance), None) => Outcome::Read(ReadOutcome::Balance(balance)),
                    (Err(reason), _) => Outcome::Unserved(Unserved::Refused(reason)),
                };
                self.answer(tag, outcome, out);
            }
            ShardResponse::Status { status, name, participants, .. } => {
                self.on_status(tag, shard, LookupAnswer::new(status, name, participants), links, out);
            }
            ShardResponse::Statement { statement, .. } => {
                self.answer(tag, ReadOutcome::History(statement), out)
            }
            ShardResponse::Account { .. } | ShardResponse::Books { .. } | ShardResponse::Moved { .. } => {
                if let Some(outcome) = self.named.on_response(now, read, Some(response), links) {
                    self.answer(tag, outcome, out);
                }
            }
            _ => return false,
        }
        true
    }

    /// Refuses the queries that would be answered too late. Streams stay, because their consumers
    /// would ask again at once.
    pub(super) fn refuse_hopeless(
        &mut self,
        now: Time,
        timeouts: &ClusterTimeouts,
        links: &mut ShardLinks,
        out: &mut Output,
    ) {
        if !links.iter().any(ShardLink::has_queries) {
            return;
        }
        let select = |reads: &PendingReads, link: &ShardLink| {
            let mut hopeless = link.hopeless_queries(timeouts.of(link.shard));
            hopeless.retain(
                |id| !matches!(link.tasks()[id], TaskKind::Read { tag, .. } if reads.named.is_stream(tag)),
            );
            hopeless
        };
        self.refuse_queries(now, select, links, out);
    }

    /// Refuses as *busy* the queries whose unsent tasks `select` returns (Q10). A task in flight
    /// keeps its place, because its shard works on it.
    pub(super) fn refuse_queries(
        &mut self,
        now: Time,
        select: impl Fn(&PendingReads, &ShardLink) -> Vec<TaskId>,
        links: &mut ShardLinks,
        out: &mut Output,
    ) {
        for shard in links.shards() {
            for id in select(self, &links[shard.index()]) {
                let link = &mut links[shard.index()];
                if let Some(&TaskKind::Read { tag, question: read_kind }) = link.tasks().get(&id)
                    && !self.named.is_nearly_done(tag)
                {
                    link.remove(id);
                    if matches!(read_kind, ReadKind::History(..)) {
                        self.answer(tag, Unserved::NoAnswer, out);
                        continue;
                    }
                    let busy = ShardResponse::Books { request: 0, told: Box::new(Err(Unread::Busy(shard))) };
                    self.on_response(now, ShardRead { shard, tag, read_kind }, busy, links, out);
                }
            }
        }
    }

    /// Handles a read one of whose shards has no majority. The read fails, unless a newer bucket
    /// map lets it start over.
    pub(super) fn on_no_quorum(
        &mut self,
        now: Time,
        read: ShardRead,
        links: &mut ShardLinks,
        out: &mut Output,
    ) {
        let ShardRead { tag, read_kind, .. } = read;
        match read_kind {
            ReadKind::Status(_) => {
                if self.lookups.abandon(tag, links) {
                    self.answer(tag, Unserved::NoAnswer, out);
                }
            }
            ReadKind::Account | ReadKind::Books { .. } => {
                if let Some(outcome) = self.named.on_response(now, read, None, links) {
                    self.answer(tag, outcome, out);
                }
            }
            _ => self.answer(tag, Unserved::Refused(Reason::NoQuorum), out),
        }
    }

    /// Whether `txn` needs no further check of a receiver (L17).
    #[inline]
    pub(crate) fn knows_receiver(&self, txn: &AnyTxn, links: &ShardLinks) -> bool {
        txn.as_named().is_none_or(|txn| self.receivers.allow(txn, links))
    }

    /// See [`Receivers::check`].
    pub(crate) fn check_receiver(
        &mut self,
        now: Time,
        since: Time,
        txn: &mut AnyTxn,
        links: &ShardLinks,
    ) -> Result<(), NotAdmitted> {
        let AnyTxn::Named(txn) = txn else { return Ok(()) };
        self.receivers.check(now, since, txn, links)
    }

    fn on_status(
        &mut self,
        tag: u64,
        shard: ShardId,
        answer: LookupAnswer,
        links: &ShardLinks,
        out: &mut Output,
    ) {
        if let Some(found) = self.lookups.answered(tag, shard, answer, links.map().founders().into()) {
            self.answer(tag, ReadOutcome::Found(found), out);
        }
    }

    /// Answers a read, with the time at which it was first sent. If the read checks a key, its
    /// transaction is answered instead.
    fn answer(&mut self, tag: u64, outcome: impl Into<Outcome>, out: &mut Output) {
        let outcome = outcome.into();
        if let Some(receiver) = self.receiver_reads.remove(&tag) {
            self.forget(tag);
            return self.receivers.record(&receiver, &outcome);
        }
        match self.key_checks.txn(tag) {
            Some(txn) => {
                let key = txn.as_named().map_or(KeyUse::Unknown, |txn| key_use(txn, &outcome));
                self.end_key_check(tag, key, out);
            }
            None => out.answer_sent(tag, outcome, self.first_sent.remove(&tag)),
        }
    }

    fn end_key_check(&mut self, tag: u64, key: KeyUse, out: &mut Output) {
        let first_sent = self.first_sent.remove(&tag);
        if let Some(outcome) = self.key_checks.conclude(tag, key) {
            out.answer_sent(tag, outcome, first_sent);
        }
    }
}
