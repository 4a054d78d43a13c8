//! Looks up transactions by their ids. Every founding shard reports what it remembers of the
//! transaction, and the coordinator combines the answers. Unlike a fence, a lookup changes nothing.
//!
//! A *register* stores a shard's vote on one transaction, and is written once.

use std::collections::BTreeMap;

use crate::bank::{Fingerprint, TxnStatus};
use crate::base::types::{ShardId, Time, TxnId};
use crate::base::vec_map::VecMap;
use crate::calls::outcome::{Found, Unserved};
use crate::coordinator::io::Output;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::links::link::TaskKind;
use crate::coordinator::links::reads::ReadKind;

/// A lookup in progress, with the answers that have arrived.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct PendingLookup {
    answers: VecMap<ShardId, LookupAnswer>,
}

/// The answer of one shard to a lookup.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct LookupAnswer {
    status: Option<TxnStatus>,
    fingerprint: Option<Fingerprint>,
    participants: Option<Vec<ShardId>>,
}

impl LookupAnswer {
    pub(super) fn new(
        code: Option<u8>,
        fingerprint: Option<Fingerprint>,
        participants: Option<Vec<ShardId>>,
    ) -> LookupAnswer {
        LookupAnswer { status: code.and_then(TxnStatus::from_code), fingerprint, participants }
    }
}

/// The lookups in progress, by tag.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct Lookups(BTreeMap<u64, PendingLookup>);

impl Lookups {
    /// Sends the lookup to the founding shards, because client-chosen ids exist only for numbered
    /// accounts. A coordinator that searches for leaders only on demand has to find them first.
    pub(super) fn begin(&mut self, now: Time, tag: u64, id: TxnId, links: &mut ShardLinks, out: &mut Output) {
        let founders = (1..=links.map().founders()).map(ShardId);
        if links.is_lazy() {
            for shard in founders.clone() {
                links.search_if_idle(now, shard);
            }
        }
        if founders.clone().any(|shard| links.lacks_quorum(shard)) {
            return out.answer(tag, Unserved::NoAnswer);
        }
        self.0.insert(tag, PendingLookup { answers: VecMap::new() });
        for shard in founders {
            links.add_task(shard, TaskKind::Read { tag, question: ReadKind::Status(id) });
        }
    }

    /// Abandons a lookup because one shard cannot be reached. Returns whether it was in progress.
    pub(super) fn abandon(&mut self, tag: u64, links: &mut ShardLinks) -> bool {
        links.cancel(|kind| matches!(kind, TaskKind::Read { tag: other, .. } if other == tag));
        self.0.remove(&tag).is_some()
    }

    /// Records the answer of one shard. Returns the result once `shard_count` shards have answered.
    pub(super) fn answered(
        &mut self,
        tag: u64,
        shard: ShardId,
        answer: LookupAnswer,
        shard_count: usize,
    ) -> Option<Found> {
        let lookup = self.0.get_mut(&tag)?;
        lookup.answers.insert(shard, answer);
        if lookup.answers.len() < shard_count {
            return None;
        }
        self.0.remove(&tag).map(|lookup| lookup.found())
    }
}

impl PendingLookup {
    /// Combines the answers of all shards (T2). They are from different times, but a register keeps
    /// its value.
    fn found(&self) -> Found {
        // A client may have given the id to several transfers, each with registers of its own.
        let all = || self.answers.values();
        let results: Vec<Found> = all().filter_map(|answer| self.found_of(answer.fingerprint)).collect();
        let aborted = |found: &&Found| matches!(found, Found::Aborted(_));
        let any_reports = |status| all().any(|answer| answer.status == Some(status));
        if results.contains(&Found::Committed) {
            return Found::Committed;
        }
        // Some shards may have answered before the session expired, and others afterwards, when it
        // had no transaction in doubt any more. The transfer may have committed in a shard that has
        // forgotten it.
        if any_reports(TxnStatus::Expired) {
            return Found::Finished;
        }
        if let Some(found) = [Found::InDoubt, Found::Finished].into_iter().find(|f| results.contains(f)) {
            return found;
        }
        if let Some(found) = results.iter().find(aborted) {
            return *found;
        }
        if any_reports(TxnStatus::Finished) {
            return Found::Finished;
        }
        // A transfer whose session one shard has closed may still be executed in another shard. It
        // is aborted everywhere only once all shards have closed the session (T7).
        let is_closed_everywhere = all().all(|answer| answer.status == Some(TxnStatus::Closed));
        if is_closed_everywhere { Found::Aborted(None) } else { Found::NeverSeen }
    }

    /// Returns the result for the transfer with this fingerprint, or `None` if no shard has a
    /// register for it.
    fn found_of(&self, fingerprint: Option<Fingerprint>) -> Option<Found> {
        let votes = || self.answers.iter().filter(|(_, answer)| answer.fingerprint == fingerprint);
        let statuses = || votes().filter_map(|(_, answer)| answer.status);
        let votes_yes =
            |shard: &ShardId| votes().any(|(s, a)| s == shard && a.status == Some(TxnStatus::Yes));
        let mut participants = votes().filter_map(|(_, answer)| answer.participants.as_ref());
        if statuses().any(|s| matches!(s, TxnStatus::Committed | TxnStatus::YesCommitted))
            || participants.any(|all| all.iter().all(votes_yes))
        {
            return Some(Found::Committed);
        }
        // A shard forgets a transaction only after it has ended. Another shard's YES is from an
        // earlier time.
        let has_finished = |shard: &ShardId| {
            let status = self.answers.get(shard).and_then(|answer| answer.status);
            status == Some(TxnStatus::Finished)
        };
        if votes()
            .filter_map(|(_, answer)| answer.participants.as_ref())
            .any(|all| all.iter().any(has_finished))
        {
            return Some(Found::Finished);
        }
        let reasons =
            statuses().filter_map(|s| if let TxnStatus::Aborted(why) = s { Some(why) } else { None });
        let reason = reasons.min();
        if reason.is_some()
            || statuses()
                .any(|s| matches!(s, TxnStatus::YesAborted | TxnStatus::Keyed(_) | TxnStatus::Declined))
        {
            return Some(Found::Aborted(reason));
        }
        statuses().any(|s| s == TxnStatus::Yes).then_some(Found::InDoubt)
    }
}
