//! Looks up transactions by their ids. Every founding shard reports what it remembers of the
//! transaction, and the coordinator combines the answers. Unlike a fence, a lookup changes nothing.
//!
//! A *register* stores a shard's vote on one transaction, and is written once.

use std::collections::BTreeMap;

use crate::bank::{Fingerprint, Status};
use crate::base::types::{ShardId, Time, TxnId};
use crate::two_phase::io::Output;
use crate::two_phase::links::Links;
use crate::two_phase::links::link::TaskKind;
use crate::two_phase::op::{Found, Outcome};
use crate::two_phase::reads::Question;

/// A lookup in progress, with the answers that have arrived.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Lookup {
    answers: BTreeMap<ShardId, Remembered>,
}

/// The answer of one shard to a lookup.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Remembered {
    status: Option<Status>,
    name: Option<Fingerprint>,
    participants: Option<Vec<ShardId>>,
}

impl Remembered {
    pub(super) fn new(
        code: Option<u8>,
        name: Option<Fingerprint>,
        participants: Option<Vec<ShardId>>,
    ) -> Remembered {
        Remembered { status: code.and_then(Status::from_code), name, participants }
    }
}

/// The lookups in progress, by tag.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct Lookups(BTreeMap<u64, Lookup>);

impl Lookups {
    /// Sends the lookup to the founding shards, because client-chosen ids exist only for numbered
    /// accounts. A coordinator that searches for leaders only on demand has to find them first.
    pub(super) fn begin(&mut self, now: Time, tag: u64, id: TxnId, links: &mut Links, out: &mut Output) {
        let founders = (1..=links.map().founders()).map(ShardId);
        if links.is_lazy() {
            for shard in founders.clone() {
                links.search_if_idle(now, shard);
            }
        }
        if founders.clone().any(|shard| links.lacks_quorum(shard)) {
            return out.answer(tag, Outcome::NoAnswer);
        }
        self.0.insert(tag, Lookup { answers: BTreeMap::new() });
        for shard in founders {
            links.add_task(shard, TaskKind::Read { tag, question: Question::Status(id) });
        }
    }

    /// Abandons a lookup because one shard cannot be reached. Returns whether it was in progress.
    pub(super) fn abandon(&mut self, tag: u64, links: &mut Links) -> bool {
        links.cancel(|kind| matches!(kind, TaskKind::Read { tag: other, .. } if other == tag));
        self.0.remove(&tag).is_some()
    }

    /// Records the answer of one shard. Returns the result once `shard_count` shards have answered.
    pub(super) fn answered(
        &mut self,
        tag: u64,
        shard: ShardId,
        answer: Remembered,
        shards: usize,
    ) -> Option<Found> {
        let lookup = self.0.get_mut(&tag)?;
        lookup.answers.insert(shard, answer);
        if lookup.answers.len() < shards {
            return None;
        }
        self.0.remove(&tag).map(|lookup| lookup.found())
    }
}

impl Lookup {
    /// Combines the answers of all shards (T2). They are from different times, but a register keeps
    /// its value.
    fn found(&self) -> Found {
        // A client may have given the id to several transfers, each with registers of its own.
        let all = || self.answers.values();
        let verdicts: Vec<Found> = all().filter_map(|answer| self.found_of(answer.name)).collect();
        let aborted = |found: &&Found| matches!(found, Found::Aborted(_));
        let says = |status| all().any(|answer| answer.status == Some(status));
        if verdicts.contains(&Found::Committed) {
            return Found::Committed;
        }
        // Some shards may have answered before the session expired, and others afterwards, when it
        // had no transaction in doubt any more. The transfer may have committed in a shard that has
        // forgotten it.
        if says(Status::Expired) {
            return Found::Finished;
        }
        if let Some(found) = [Found::InDoubt, Found::Finished].into_iter().find(|f| verdicts.contains(f)) {
            return found;
        }
        if let Some(found) = verdicts.iter().find(aborted) {
            return *found;
        }
        if says(Status::Finished) {
            return Found::Finished;
        }
        // A transfer whose session one shard has closed may still be executed in another shard. It
        // is aborted everywhere only once all shards have closed the session (T7).
        let ruled_out = all().all(|answer| answer.status == Some(Status::Closed));
        if ruled_out { Found::Aborted(None) } else { Found::NeverSeen }
    }

    /// Returns the result for the transfer with this fingerprint, or `None` if no shard has a
    /// register for it.
    fn found_of(&self, name: Option<Fingerprint>) -> Option<Found> {
        let votes = || self.answers.iter().filter(|(_, answer)| answer.name == name);
        let statuses = || votes().filter_map(|(_, answer)| answer.status);
        let votes_yes = |shard: &ShardId| votes().any(|(s, a)| s == shard && a.status == Some(Status::Yes));
        let mut participants = votes().filter_map(|(_, answer)| answer.participants.as_ref());
        if statuses().any(|s| matches!(s, Status::Committed | Status::YesCommitted))
            || participants.any(|all| all.iter().all(votes_yes))
        {
            return Some(Found::Committed);
        }
        // A shard forgets a transaction only after it has ended. Another shard's YES is from an
        // earlier time.
        let over = |shard: &ShardId| {
            let status = self.answers.get(shard).and_then(|answer| answer.status);
            status == Some(Status::Finished)
        };
        if votes().filter_map(|(_, answer)| answer.participants.as_ref()).any(|all| all.iter().any(over)) {
            return Some(Found::Finished);
        }
        let reasons = statuses().filter_map(|s| if let Status::Aborted(why) = s { Some(why) } else { None });
        let reason = reasons.min();
        if reason.is_some()
            || statuses().any(|s| matches!(s, Status::YesAborted | Status::Keyed(_) | Status::Declined))
        {
            return Some(Found::Aborted(reason));
        }
        statuses().any(|s| s == Status::Yes).then_some(Found::InDoubt)
    }
}
