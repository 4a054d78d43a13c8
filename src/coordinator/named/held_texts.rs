//! Fills in the reference and the memo that a `POST` in a payee's statement inherits from its
//! `HOLD`.
//!
//! Only the payer's shard has the `HOLD`, so the coordinator queries that shard once the statement
//! is read. A statement does not fail because of another shard. If the payer's shard cannot answer,
//! the texts are missing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::base::config::BucketMap;
use crate::base::types::{ShardId, Time};
use crate::base::vec_map::VecMap;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::links::reads::ReadKind;
use crate::coordinator::message::{QueryRound, QueryRoundAnswer, ShardRequest};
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

/// For this long after a shard has failed to answer, statements skip it unless its leader is known.
const FAILURE_BACKOFF: Duration = Duration::from_secs(30);

/// The pages that wait for texts. `begin` and `on_answer` return the page once it is as complete as
/// it can be.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct HeldTexts {
    by_tag: BTreeMap<u64, WaitingPage>,
    failed_at: VecMap<ShardId, Time>,
}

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
        self.by_tag.contains_key(&tag)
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
    ) -> Option<Page> {
        let mut keys: VecMap<ShardId, Vec<_>> = VecMap::new();
        for post in page.entries.iter().filter(|entry| may_inherit(entry)) {
            if let Some(payer) = &post.account
                && let Some(shard) = payer.home_in(links.map()).filter(|shard| *shard != home)
            {
                keys.entry(shard).or_default().push((payer.clone(), post.key.clone()));
            }
        }
        let mut queried = VecMap::new();
        for (shard, keys) in keys {
            let link = &links[shard.index()];
            let has_failed = self.failed_at.get(&shard).is_some_and(|at| now.since(*at) < FAILURE_BACKOFF);
            if has_failed && link.leader().is_none() {
                continue;
            }
            let read_kind = ReadKind::Books { cost: Some(QueryCost::Page), may_wait: false };
            if links.add_read(now, tag, shard, read_kind) {
                queried.insert(shard, keys);
            }
        }
        if queried.is_empty() {
            return Some(page);
        }
        self.by_tag.insert(tag, WaitingPage { page, home, map: links.map().clone(), keys: queried });
        None
    }

    pub(crate) fn request(&self, tag: u64, request: u64, shard: ShardId) -> ShardRequest {
        let WaitingPage { map, keys, .. } = &self.by_tag[&tag];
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
    ) -> Option<Page> {
        let waiting = self.by_tag.get_mut(&tag)?;
        waiting.keys.remove(&shard);
        if answer.is_err() {
            self.failed_at.insert(shard, now);
        }
        if let Ok(QueryRoundAnswer::Reading(Reading::Page(holds))) = answer {
            let holds: BTreeMap<_, _> =
                holds.entries.iter().map(|hold| ((hold.account.clone(), hold.key.clone()), hold)).collect();
            for post in waiting.page.entries.iter_mut().filter(|entry| may_inherit(entry)) {
                if let Some(hold) = holds.get(&(post.account.clone(), post.key.clone())) {
                    post.inherit(hold);
                }
            }
        }
        if !waiting.keys.is_empty() {
            return None;
        }
        let WaitingPage { page, home, map, .. } = self.by_tag.remove(&tag)?;
        // G7: some payers may have left the shard that was asked.
        if map == *links.map() { Some(page) } else { self.begin(now, tag, page, home, links) }
    }
}
