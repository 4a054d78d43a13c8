//! Operations that change nothing: balances, statements, lookups of ids, and queries.
//!
//! Each kind that needs several answers keeps its state in a module of its own. [`Reads`] builds
//! their requests, routes the responses, and answers the clients.

mod key_checks;
mod lookup;
pub(crate) mod waiters;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::base::config::Timeouts;
use crate::base::config::rules::Feature;
use crate::base::types::{Reason, ShardId, Time, TxnId};
use crate::ledger::{Account, AccountInfo, Query, Reading, Stamp, Unread};
use crate::two_phase::Detail;
use crate::two_phase::group::{Group, Told};
use crate::two_phase::io::{Answer, Outcome, Output, Retries};
use crate::two_phase::links::Links;
use crate::two_phase::links::link::{Question, ShardLink, TaskKind};
use crate::two_phase::message;
use crate::two_phase::message::{Request, Response};
use crate::two_phase::named::accounts::AccountReads;
use crate::two_phase::named::held_texts::HeldTexts;
use crate::two_phase::named::queries::Queries;
use crate::two_phase::reads::key_checks::{KeyChecks, Refused};
use crate::two_phase::reads::lookup::{Lookups, Remembered};
use crate::two_phase::transaction::Txn;

pub(crate) use crate::two_phase::named::accounts::shards_of_account;
pub(crate) use crate::two_phase::named::queries::shards_of_query;
pub(super) use key_checks::Obstacle;

/// All reads in progress.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Reads {
    lookups: Lookups,
    account_reads: AccountReads,
    queries: Queries,
    held_texts: HeldTexts,
    key_checks: KeyChecks,
    /// When each unanswered read was first sent, by tag.
    first_sent: BTreeMap<u64, Time>,
}

impl Reads {
    /// Asks the founding shards how a transaction ended.
    pub(super) fn begin_lookup(
        &mut self,
        now: Time,
        tag: u64,
        id: TxnId,
        links: &mut Links,
        out: &mut Output,
    ) {
        self.lookups.begin(now, tag, id, links, out);
    }

    /// Reads a named account. With a stamp, the read waits until the account is settled up to it.
    pub(super) fn begin_account(
        &mut self,
        now: Time,
        tag: u64,
        read: (Account, Option<Stamp>),
        links: &mut Links,
        out: &mut Output,
    ) {
        if let Some(outcome) = self.account_reads.begin(now, tag, read, links) {
            self.answer(tag, outcome, out);
        }
    }

    pub(super) fn begin_query(
        &mut self,
        now: Time,
        tag: u64,
        query: Arc<Query>,
        links: &mut Links,
        out: &mut Output,
    ) {
        if let Some(result) = self.queries.begin(now, tag, query, links) {
            self.answer(tag, Outcome::Read(Box::new(result)), out);
        }
    }

    /// Queues a refused transaction whose answer depends on whether its key is used.
    pub(super) fn queue_key_check(&mut self, now: Time, tag: u64, txn: Txn, obstacle: Obstacle) {
        self.key_checks.queue(now, tag, Refused { txn, obstacle });
    }

    /// Takes out a transaction that goes on despite older rules, because its key is used.
    pub(super) fn pop_repetition(&mut self) -> Option<(u64, Txn)> {
        self.key_checks.pop_repetition()
    }

    /// Begins to read the keys whose turn has come.
    pub(super) fn begin_key_checks(
        &mut self,
        now: Time,
        links: &mut Links,
        timeouts: &Timeouts,
        out: &mut Output,
    ) {
        while let Some((tag, refused, since)) = self.key_checks.pop_waiting() {
            let txn = &refused.txn;
            let Some(home) = txn.key_home().filter(|_| now.since(since) < timeouts.read()) else {
                out.answer(tag, Outcome::Unknown);
                continue;
            };
            let lookup = txn.request().map(|request| Query::Lookup {
                account: request.account().clone(),
                key: request.key.as_deref().unwrap_or_default().into(),
            });
            self.key_checks.begin(tag, refused);
            match lookup {
                Some(query) => self.begin_query(now, tag, Arc::new(query), links, out),
                None if links.add_read(now, tag, home, Question::Key) => {}
                None => self.answer(tag, Outcome::Unknown, out),
            }
        }
    }

    /// Delays the answer to a [restriction](Group::is_restriction) until its account is settled up
    /// to `stamp` (L6).
    pub(super) fn await_settled(
        &mut self,
        now: Time,
        group: &mut Group,
        i: usize,
        stamp: Stamp,
        links: &mut Links,
        out: &mut Output,
    ) {
        let change = group.contents.request(i).expect("only named accounts have restrictions");
        let account = change.account().clone();
        let tag = group.tags[i];
        if std::mem::replace(&mut group.told[i], Told::Final) != Told::Final {
            self.first_sent.extend(group.first_sent.map(|sent| (tag, sent)));
            self.begin_account(now, tag, (account, Some(stamp)), links, out);
        }
    }

    /// The request that puts a question to a shard.
    pub(super) fn request(&self, tag: u64, question: Question, request: u64, link: &ShardLink) -> Request {
        match question {
            Question::Balance(account, detail) => Request::Read { request, account, detail },
            Question::Exists { account, local: true } => Request::LocalRead { request, account },
            Question::Exists { account, local: false } => {
                Request::Read { request, account, detail: Detail::Balance }
            }
            Question::Statement(account, count) => Request::Statement { request, account, count },
            Question::Unlocked(account, _) => Request::Read { request, account, detail: Detail::Balance },
            Question::Key => self.key_checks.request(tag, request),
            Question::Account => self.account_reads.request(tag, request, link.shard),
            Question::Books { .. } if self.held_texts.awaits(tag) => {
                self.held_texts.request(tag, request, link)
            }
            Question::Books { .. } => self.queries.request(tag, request, link.shard),
            Question::Status(id) => Request::Status { request, id },
        }
    }

    pub(super) fn note_sent(&mut self, now: Time, tag: u64) {
        self.first_sent.entry(tag).or_insert(now);
    }

    /// Forgets a read whose result no client gets.
    pub(super) fn forget(&mut self, tag: u64) {
        self.first_sent.remove(&tag);
    }

    /// Handles the response to a read. Returns `false` if it is of a kind that answers no read.
    pub(super) fn on_response(
        &mut self,
        now: Time,
        shard: ShardId,
        (tag, question): (u64, Question),
        response: Response,
        links: &mut Links,
        out: &mut Output,
    ) -> bool {
        match response {
            Response::Balance { balance: Ok(_), .. } if let Question::Unlocked(account, count) = question => {
                links.add_task(shard, TaskKind::Read { tag, question: Question::Statement(account, count) });
            }
            Response::Key { is_used: true, .. } => self.answer(tag, Outcome::Unknown, out),
            Response::Key { .. } => self.answer(tag, Outcome::Aborted(Reason::StorageFull), out),
            Response::Balance { balance, reserved, .. } => {
                let outcome = match (balance, reserved) {
                    (Ok(balance), Some(reserved)) => Outcome::FullBalance { balance, reserved },
                    (Ok(balance), None) => Outcome::Balance(balance),
                    (Err(reason), _) => Outcome::Aborted(reason),
                };
                self.answer(tag, outcome, out);
            }
            Response::Status { status, name, participants, .. } => {
                self.on_status(tag, shard, Remembered::new(status, name, participants), links, out);
            }
            Response::Statement { statement, .. } => self.answer(tag, Outcome::Statement(statement), out),
            Response::Account { info, .. } => self.on_account(now, tag, info.map(|info| *info), links, out),
            Response::Books { told, .. } => self.on_query(now, tag, shard, *told, links, out),
            // G7: the read begins again with the new map. It fails only at a child that lacks its
            // cut.
            Response::Moved { cuts, .. } => {
                links.learn(&cuts);
                match question {
                    Question::Account => self.on_account(now, tag, Err(Reason::NoQuorum), links, out),
                    _ => self.on_query(now, tag, shard, Err(Unread::Incomplete(shard)), links, out),
                }
            }
            _ => return false,
        }
        true
    }

    /// Fails a read because one of its shards has no majority.
    pub(super) fn on_no_quorum(
        &mut self,
        now: Time,
        shard: ShardId,
        (tag, question): (u64, Question),
        links: &mut Links,
        out: &mut Output,
    ) {
        match question {
            Question::Status(_) => {
                if self.lookups.abandon(tag, links) {
                    self.answer(tag, Outcome::NoAnswer, out);
                }
            }
            Question::Account => self.on_account(now, tag, Err(Reason::NoQuorum), links, out),
            Question::Books { .. } => {
                self.on_query(now, tag, shard, Err(Unread::NoMajority(shard)), links, out)
            }
            _ => self.answer(tag, Outcome::Aborted(Reason::NoQuorum), out),
        }
    }

    fn on_account(
        &mut self,
        now: Time,
        tag: u64,
        info: Result<AccountInfo, Reason>,
        links: &mut Links,
        out: &mut Output,
    ) {
        if let Some(outcome) = self.account_reads.on_answer(now, tag, info, links) {
            self.answer(tag, outcome, out);
        }
    }

    fn on_query(
        &mut self,
        now: Time,
        tag: u64,
        shard: ShardId,
        told: Result<message::Told, Unread>,
        links: &mut Links,
        out: &mut Output,
    ) {
        let page = if self.held_texts.awaits(tag) {
            self.held_texts.on_answer(now, tag, shard, told, links, out)
        } else {
            match self.queries.on_answer(now, tag, told, links) {
                Some(Ok(Reading::Page(page))) => self.held_texts.begin(now, tag, page, shard, links, out),
                Some(result) => return self.answer(tag, Outcome::Read(Box::new(result)), out),
                None => None,
            }
        };
        if let Some(page) = page {
            self.answer(tag, Outcome::Read(Box::new(Ok(Reading::Page(page)))), out);
        }
    }

    fn on_status(&mut self, tag: u64, shard: ShardId, answer: Remembered, links: &Links, out: &mut Output) {
        if let Some(found) = self.lookups.answered(tag, shard, answer, links.map().founders().into()) {
            self.answer(tag, Outcome::Found(found), out);
        }
    }

    /// Answers a read, and tells when it was first sent.
    fn answer(&mut self, tag: u64, outcome: Outcome, out: &mut Output) {
        let first_sent = self.first_sent.remove(&tag);
        let Some(outcome) = self.key_checks.conclude(tag, outcome) else { return };
        out.answers.push(Answer { tag, outcome, first_sent, retries: Retries::default() });
    }
}

/// Begins a read of a numbered account. Its task holds all of its state.
pub(super) fn begin_numbered(
    now: Time,
    tag: u64,
    shard: ShardId,
    question: Question,
    links: &mut Links,
    out: &mut Output,
) {
    if !links.add_read(now, tag, shard, question) {
        out.answer(tag, Outcome::Aborted(Reason::NoQuorum));
    }
}

/// Whether the transaction has an idempotency key, and its shard supports reading it.
pub(super) fn can_read_key(txn: &Txn, links: &Links) -> bool {
    let feature = if txn.request().is_some() { Feature::NamedAccounts } else { Feature::KeyReads };
    txn.key_home().is_some_and(|home| links[home.index()].level.has(feature))
}
