//! Fills in the reference and the memo that a `POST` in a payee's statement inherits from its
//! `HOLD`.
//!
//! Only the payer's shard has the `HOLD`, so the coordinator queries that shard once the statement
//! is read. If that shard cannot answer, the statement fails. Its reader could not tell a missing
//! text from one that the payment never had (J4).

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::base::config::BucketMap;
use crate::base::types::{ShardId, Time};
use crate::base::vec_map::VecMap;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::links::link::TaskKind;
use crate::coordinator::links::reads::ReadKind;
use crate::coordinator::message::{QueryRound, QueryRoundAnswer, ShardRequest};
use crate::coordinator::named::queries::QueryResult;
use crate::ledger::cost::QueryCost;
use crate::ledger::{Account, Entry, EntryKind, Page, Reading, Stamp, Subject, Unread};

/// A page of a statement that waits for texts.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct WaitingPage {
    page: Page,
    /// The shard of the statement's account.
    home: ShardId,
    map: BucketMap,
    /// The accounts and keys of the posts, for each shard that has not answered.
    keys: VecMap<ShardId, Vec<(Account, String)>>,
}

impl WaitingPage {
    /// Copies the texts of `holds` into the lines of their posts.
    fn fill_in(&mut self, holds: &[Entry]) {
        let holds: BTreeMap<_, _> =
            holds.iter().map(|hold| ((hold.account.clone(), hold.key.clone()), hold)).collect();
        for post in self.page.entries.iter_mut().filter(|entry| may_inherit(entry)) {
            if let Some(hold) = holds.get(&(post.account.clone(), post.key.clone())) {
                post.inherit(hold);
            }
        }
    }
}

/// The pages that wait for texts, by tag. `begin` and `on_answer` return the result if the query
/// has ended.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct HeldTexts(BTreeMap<u64, WaitingPage>);

/// Whether `entry` is a line of a statement that may inherit a text. An entry that an import has
/// replayed already has its texts.
fn may_inherit(entry: &Entry) -> bool {
    entry.kind == EntryKind::Post
        && entry.change.is_some()
        && !entry.annex.is_replayed
        && (entry.reference().is_empty() || entry.memo.is_empty())
}

impl HeldTexts {
    pub(crate) fn awaits(&self, tag: u64) -> bool {
        self.0.contains_key(&tag)
    }

    /// Starts to fetch the inherited texts for `page`, which the shard `home` has returned. Returns
    /// the page at once if there is nothing to fetch.
    pub(crate) fn begin(
        &mut self,
        now: Time,
        tag: u64,
        page: Page,
        home: ShardId,
        links: &mut ShardLinks,
    ) -> Option<QueryResult> {
        let mut keys: VecMap<ShardId, Vec<_>> = VecMap::new();
        for post in page.entries.iter().filter(|entry| may_inherit(entry)) {
            if let Some(payer) = &post.account
                && let Some(shard) = payer.home_in(links.map()).filter(|shard| *shard != home)
            {
                keys.entry(shard).or_default().push((payer.clone(), post.key.clone()));
            }
        }
        if keys.is_empty() {
            return Some(Ok(Reading::Page(page)));
        }

        let shards: Vec<ShardId> = keys.keys().copied().collect();
        self.0.insert(tag, WaitingPage { page, home, map: links.map().clone(), keys });
        let read_kind = ReadKind::Books { cost: Some(QueryCost::Page), may_wait: false };
        for shard in shards {
            if !links.add_read(now, tag, shard, read_kind) {
                return self.on_answer(now, tag, shard, Err(Unread::NoMajority(shard)), links);
            }
        }
        None
    }

    pub(crate) fn request(&self, tag: u64, request: u64, shard: ShardId) -> ShardRequest {
        let WaitingPage { map, keys, .. } = &self.0[&tag];
        let query = Subject::HeldTexts(keys[&shard].clone()).into();
        // A `HOLD` precedes the vote on its `POST`, so the shard has nothing to wait for.
        let ask = QueryRound::Read { query: Arc::new(query), at: Some(Stamp::ZERO) };
        ShardRequest::Books { request, ask, range_code: map.range_code(shard) }
    }

    /// Handles the answer of one shard, or the reason why there is none.
    pub(crate) fn on_answer(
        &mut self,
        now: Time,
        tag: u64,
        shard: ShardId,
        answer: Result<QueryRoundAnswer, Unread>,
        links: &mut ShardLinks,
    ) -> Option<QueryResult> {
        let mut waiting = self.0.remove(&tag)?;
        waiting.keys.remove(&shard);
        if answer.is_err() && !waiting.keys.is_empty() {
            links.cancel(|kind| matches!(kind, TaskKind::Read { tag: other, question: ReadKind::Books { .. } } if other == tag));
        }

        match answer {
            Ok(QueryRoundAnswer::Reading(Reading::Page(holds))) => waiting.fill_in(&holds.entries),
            // G7: some payers may have left the shard that was asked.
            Err(_) if waiting.map != *links.map() => {
                return self.begin(now, tag, waiting.page, waiting.home, links);
            }
            Err(unread) => return Some(Err(unread)),
            Ok(_) => return Some(Err(Unread::Incomplete(shard))),
        }

        if waiting.keys.is_empty() {
            return Some(Ok(Reading::Page(waiting.page)));
        }
        self.0.insert(tag, waiting);
        None
    }
}
