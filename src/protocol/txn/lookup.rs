//! Questions about ids. Every shard tells what it remembers of the transaction, and the coordinator
//! combines the answers. In contrast to a fence, a question changes nothing.

use std::collections::BTreeMap;

use crate::protocol::bank::{Fingerprint, Status};
use crate::protocol::txn::coordinator::Coordinator;
use crate::protocol::txn::io::{Found, Outcome, Output};
use crate::protocol::txn::link::{Question, TaskKind};
use crate::protocol::txn::servers::Reach;
use crate::types::{ShardId, Time, TxnId};

/// A question about an id, and the answers that have arrived.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Lookup {
    answers: BTreeMap<ShardId, Remembered>,
}

/// The answer of one shard to a question about an id.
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

impl Coordinator {
    pub(super) fn submit_lookup(&mut self, now: Time, tag: u64, id: TxnId, out: &mut Output) {
        if id.seq == 0 || !self.issues(id.session) {
            return self.answer(tag, Outcome::Found(Found::NeverSeen), None, out);
        }
        let shards: Vec<ShardId> = self.topology.roster().shards().collect();
        self.lookups.insert(tag, Lookup { answers: BTreeMap::new() });
        for shard in &shards {
            if self.lazy {
                self.search_if_idle(now, *shard);
            }
        }
        if shards.iter().any(|shard| self.links[shard.index()].servers.reach == Reach::NoQuorum) {
            return self.drop_lookup(tag, out);
        }
        for shard in shards {
            self.add_task(shard, TaskKind::Read { tag, question: Question::Status(id) });
        }
    }

    /// A question about an id cannot be answered, because one shard cannot be reached.
    pub(super) fn drop_lookup(&mut self, tag: u64, out: &mut Output) {
        if self.lookups.remove(&tag).is_none() {
            return;
        }
        for link in &mut self.links {
            let asks = |kind: TaskKind| matches!(kind, TaskKind::Read { tag: other, .. } if other == tag);
            let tasks: Vec<_> =
                link.tasks.iter().filter(|(_, task)| asks(task.kind)).map(|(id, _)| *id).collect();
            tasks.into_iter().for_each(|id| _ = link.remove(id));
        }
        self.answer_read(tag, Outcome::NoAnswer, out);
    }

    pub(super) fn on_status(&mut self, tag: u64, shard: ShardId, remembered: Remembered, out: &mut Output) {
        let Some(lookup) = self.lookups.get_mut(&tag) else { return };
        lookup.answers.insert(shard, remembered);
        if lookup.answers.len() == self.links.len() {
            let found = lookup.found();
            self.lookups.remove(&tag);
            self.answer_read(tag, Outcome::Found(found), out);
        }
    }
}

impl Lookup {
    /// Combines the answers of all shards (T2). They are from different moments, but a register
    /// keeps its value.
    fn found(&self) -> Found {
        // A client may have given the id to several transfers, each with registers of its own.
        let all = || self.answers.values();
        let verdicts: Vec<Found> = all().filter_map(|answer| self.found_of(answer.name)).collect();
        let aborted = |found: &&Found| matches!(found, Found::Aborted(_));
        let says = |status| all().any(|answer| answer.status == Some(status));
        if verdicts.contains(&Found::Committed) {
            return Found::Committed;
        }
        // Some shards answered before the session expired, and others after it had no transaction
        // in doubt any more. The transfer may have committed in a shard that has forgotten it.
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
        // A transfer that one shard has ruled out may still be executed in another one. It is ruled
        // out everywhere once all shards have closed its session (T7).
        let ruled_out = all().all(|answer| answer.status == Some(Status::Closed));
        if ruled_out { Found::Aborted(None) } else { Found::NeverSeen }
    }

    /// The answer for one of the transfers, `None` if no shard has a register for it.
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
        // A shard forgets a transaction only after its end. Another shard's YES is from an earlier
        // moment.
        let over = |shard: &ShardId| {
            let status = self.answers.get(shard).and_then(|answer| answer.status);
            status == Some(Status::Finished)
        };
        if votes().filter_map(|(_, answer)| answer.participants.as_ref()).any(|all| all.iter().any(over)) {
            return Some(Found::Finished);
        }
        let reasons = statuses().filter_map(|s| if let Status::Aborted(why) = s { Some(why) } else { None });
        let reason = reasons.min();
        if reason.is_some() || statuses().any(|s| matches!(s, Status::YesAborted | Status::Keyed(_))) {
            return Some(Found::Aborted(reason));
        }
        statuses().any(|s| s == Status::Yes).then_some(Found::InDoubt)
    }
}
