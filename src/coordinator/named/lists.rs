//! Continues a paged list from one shard to the next, in such a way that a split between two pages
//! does not change the list (J8).
//!
//! Accounts are listed as of one stamp, each by the shard that owned it then. Reservations are
//! listed in their current state. Their list goes through the bucket ranges of the founding shards
//! instead, which never change. Each page merges the parts of all shards that currently share such
//! a range.

use crate::bank::named::OpenHolds;
use crate::base::config::BucketMap;
use crate::base::types::ShardId;
use crate::ledger::{Bookmark, Entry, List, Page, Query, Subject};

/// Returns the shard in the query's cursor, if the query is for a list that goes through all
/// shards.
fn listed_shard(query: &Query) -> Option<ShardId> {
    match query {
        Query::Accounts { first, .. } => Some(first.shard),
        Query::Search(Subject::Accounts { cursor, .. }, _) => Some(cursor.next.shard),
        Query::Search(Subject::Holds { cursor, .. }, _) => {
            cursor.indexed_payer().is_none().then_some(cursor.next.shard)
        }
        _ => None,
    }
}

pub(super) fn is_of_holds(query: &Query) -> bool {
    matches!(query, Query::Search(Subject::Holds { .. }, _))
}

/// Returns the shard that the cursor holds while the items of `owner` are listed. For reservations,
/// that is the founding shard from which `owner` descends.
fn cursor_shard_of(query: &Query, map: &BucketMap, owner: ShardId) -> ShardId {
    if is_of_holds(query) { map.home_at(0, || map.buckets(owner).first) } else { owner }
}

/// Whether the query is for a page of a list to which `owner` contributes nothing.
pub(super) fn skips(query: &Query, map: &BucketMap, owner: ShardId) -> bool {
    listed_shard(query).is_some_and(|listed| listed != cursor_shard_of(query, map, owner))
}

/// The shard at which a list continues after the one in its cursor.
pub(super) fn next_shard(query: &Query, map: &BucketMap) -> Option<ShardId> {
    let listed = listed_shard(query)?;
    map.owners().map(|owner| cursor_shard_of(query, map, owner)).find(|shard| *shard > listed)
}

/// Joins the parts of a page. `parts` is empty if the cursor holds a shard that does not exist.
pub(super) fn join(query: &Query, map: &BucketMap, mut parts: Vec<List>) -> List {
    let list = match query {
        Query::Search(Subject::Holds { cursor, count }, _) if parts.len() > 1 => {
            merge_holds(parts, cursor.next.shard, *count)
        }
        _ => parts.pop().unwrap_or(List::empty(query.end())),
    };
    List { next: list.next.or(next_shard(query, map).map(|shard| Bookmark { shard, item: None })), ..list }
}

/// Builds the page that the founding shard `founder` would have returned if it had never split.
fn merge_holds(parts: Vec<List>, founder: ShardId, count: usize) -> List {
    let mut list = List::empty(parts[0].at);
    let hash = |hold: &Entry| {
        let owner = hold.account.as_ref().map(|owner| owner.as_bytes());
        OpenHolds::hash(owner.unwrap_or_default(), hold.key.as_bytes())
    };
    let mut items = Vec::new();
    for part in parts {
        items.extend(part.holds.into_iter().map(|hold| (hash(&hold), Some(hold))));
        // The page ends at the first reservation that a shard has left out.
        items.extend(part.next.and_then(|next| next.item).map(|hash| (hash, None)));
    }
    items.sort_by_key(|(hash, _)| OpenHolds::rank(*hash));
    let mut bytes = 0;
    for (hash, hold) in items {
        let Some(hold) = hold.filter(|_| list.holds.len() < count && bytes < Page::MAX_BYTES) else {
            list.next = Some(Bookmark { shard: founder, item: Some(hash) });
            break;
        };
        bytes += hold.bytes();
        list.holds.push(hold);
    }
    list
}
