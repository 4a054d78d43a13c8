//! Tracks the reads of named accounts that are in progress. Each step of [`NamedReads`] returns the
//! outcome if the read has ended.
//!
//! Every shard has a part of `world`. The parts add up to a true balance only at one stamp, so a
//! read of that account runs as a query for its balance (L11).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::accounts::AccountReads;
use super::held_texts::HeldTexts;
use super::queries::{Queries, QueryResult};
use super::transaction::NamedTxn;
use crate::base::types::{Reason, ShardId, Time};
use crate::calls::outcome::{Outcome, ReadOutcome, Unserved};
use crate::coordinator::links::ShardLinks;
use crate::coordinator::links::reads::{ReadKind, ShardRead};
use crate::coordinator::message::{QueryRoundAnswer, ShardRequest, ShardResponse};
use crate::coordinator::named::accounts::AccountChange;
use crate::coordinator::reads::key_checks::KeyUse;
use crate::ledger::{Account, AccountInfo, Balances, Entry, EntryKind, Kind, Query, Reading, Unread};

/// A read that has not begun.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum NamedRead {
    /// Reads an account. With a change, the read waits until the account is settled up to it (L6).
    Account(Account, Option<AccountChange>),
    /// A query about the history of named accounts.
    Query(Arc<Query>),
}

impl NamedRead {
    /// Returns the read that shows whether the idempotency key of `txn` is used.
    pub(crate) fn of_key(txn: &NamedTxn) -> NamedRead {
        let request = txn.request.decode();
        let key = request.key.as_deref().unwrap_or_default().into();
        NamedRead::Query(Arc::new(Query::Lookup { account: request.account().clone(), key }))
    }
}

/// Whether the idempotency key of `txn` is used, according to the outcome of [its
/// read](NamedRead::of_key). For a post or a void, the reservation that it ends does not count as a
/// use of the key.
pub(in crate::coordinator) fn key_use(txn: &NamedTxn, read: &Outcome) -> KeyUse {
    let ends_hold = matches!(txn.request.entry().kind, Kind::Post | Kind::Void);
    let key = txn.request.entry().key;
    let is_use = |entry: &Entry| entry.key.as_bytes() == key && !(ends_hold && entry.kind == EntryKind::Hold);
    let Outcome::Read(ReadOutcome::Query(result)) = read else { return KeyUse::Unknown };
    match &**result {
        Ok(Reading::Page(page)) if page.entries.iter().any(is_use) => KeyUse::Used,
        Ok(Reading::Page(_)) | Err(Unread::UnknownAccount(_)) => KeyUse::Unused,
        _ => KeyUse::Unknown,
    }
}

#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct NamedReads {
    accounts: AccountReads,
    queries: Queries,
    held_texts: HeldTexts,
    /// The tags of the queries that answer a read of `world`.
    world_reads: BTreeSet<u64>,
}

impl NamedReads {
    pub(crate) fn begin(
        &mut self,
        now: Time,
        tag: u64,
        read: NamedRead,
        links: &mut ShardLinks,
    ) -> Option<Outcome> {
        match read {
            NamedRead::Account(account, _) if account.is_world() => {
                self.world_reads.insert(tag);
                let query = Query::Balances { accounts: vec![account], at: None };
                self.begin(now, tag, NamedRead::Query(Arc::new(query)), links)
            }
            NamedRead::Account(account, settled) => self.accounts.begin(now, tag, account, settled, links),
            NamedRead::Query(query) => {
                let result = self.queries.begin(now, tag, query, links)?;
                Some(self.conclude(tag, result))
            }
        }
    }

    pub(crate) fn is_stream(&self, tag: u64) -> bool {
        self.queries.is_stream(tag)
    }

    /// Whether the query `tag` has its page, and only lacks some texts.
    pub(crate) fn is_nearly_done(&self, tag: u64) -> bool {
        self.held_texts.awaits(tag)
    }

    /// Builds the request for the read `tag` to `shard`. `request` is its number.
    pub(crate) fn request(
        &self,
        tag: u64,
        read_kind: ReadKind,
        request: u64,
        shard: ShardId,
    ) -> ShardRequest {
        match read_kind {
            ReadKind::Account => self.accounts.request(tag, request, shard),
            _ if self.held_texts.awaits(tag) => self.held_texts.request(tag, request, shard),
            _ => self.queries.request(tag, request, shard),
        }
    }

    /// Handles the response of a shard. `response` is `None` if the shard has no majority.
    pub(crate) fn on_response(
        &mut self,
        now: Time,
        read: ShardRead,
        response: Option<ShardResponse>,
        links: &mut ShardLinks,
    ) -> Option<Outcome> {
        let ShardRead { shard, tag, read_kind } = read;
        let failure = match response {
            Some(ShardResponse::Account { info, .. }) => {
                return self.accounts.on_answer(now, tag, info.map(|info| *info), links);
            }
            Some(ShardResponse::Books { told: answer, .. }) => {
                return self.on_query(now, tag, shard, *answer, links);
            }
            // G7: the read starts over with the new map. It fails only at a child shard that does
            // not have its cut yet.
            Some(ShardResponse::Moved { cuts, .. }) => {
                links.add_cuts(&cuts);
                Unread::Incomplete(shard)
            }
            _ => Unread::NoMajority(shard),
        };
        match read_kind {
            ReadKind::Account => self.accounts.on_answer(now, tag, Err(Reason::NoQuorum), links),
            _ => self.on_query(now, tag, shard, Err(failure), links),
        }
    }

    fn on_query(
        &mut self,
        now: Time,
        tag: u64,
        shard: ShardId,
        answer: Result<QueryRoundAnswer, Unread>,
        links: &mut ShardLinks,
    ) -> Option<Outcome> {
        let result = if self.held_texts.awaits(tag) {
            self.held_texts.on_answer(now, tag, shard, answer, links)?
        } else {
            match self.queries.on_answer(now, tag, answer, links)? {
                Ok(Reading::Page(page)) => self.held_texts.begin(now, tag, page, shard, links)?,
                result => result,
            }
        };
        Some(self.conclude(tag, result))
    }

    /// Turns the result of a query into the outcome of the read that it has served.
    fn conclude(&mut self, tag: u64, result: QueryResult) -> Outcome {
        if self.world_reads.remove(&tag) {
            outcome_of_world(result)
        } else {
            ReadOutcome::Query(Box::new(result)).into()
        }
    }
}

/// Returns the outcome of a read of `world`, in the forms that a read of any other account has.
fn outcome_of_world(result: QueryResult) -> Outcome {
    match result {
        Ok(Reading::Balances(Balances { balances, .. })) if let [balance] = balances[..] => {
            ReadOutcome::Account(Box::new(AccountInfo { balance, ..AccountInfo::world() })).into()
        }
        Err(Unread::NoMajority(_)) => Unserved::Refused(Reason::NoQuorum).into(),
        Err(Unread::Unsettled(_)) => Unserved::Refused(Reason::LockContention).into(),
        _ => Unserved::NoAnswer.into(),
    }
}
