//! The prepare phase: asks every participant to vote, and collects the votes (T1).
//!
//! Transactions with the same participants get consecutive sequence numbers and form a group. Each
//! participant gets one task for the group, which `send.rs` delivers. A shard that is the only
//! participant executes the transactions at once. `commit.rs` acts on the votes.

use crate::bank::command::Range;
use crate::bank::{BlockResult, Note, Status};
use crate::base::config::Limits;
use crate::base::config::rules::Feature;
use crate::base::types::{Reason, ShardId, Time, TxnId};
use crate::two_phase::admission::batch::Batch;
use crate::two_phase::admission::level_gate;
use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::group::Group;
use crate::two_phase::groups::Groups;
use crate::two_phase::io::Output;
use crate::two_phase::links::Links;
use crate::two_phase::links::link::{Task, TaskKind};
use crate::two_phase::responses::BUSY_PAUSE;
use crate::two_phase::retry;
use crate::two_phase::sessions::own::OwnSession;
use crate::two_phase::transaction::{Contents, Txn};

impl Coordinator {
    /// Turns the batches into groups, with one task for each participant.
    pub(super) fn form_groups(&mut self, now: Time, out: &mut Output) {
        let Coordinator { admission, session, groups, links, timeouts, limits, .. } = self;
        if !links.map().cuts().is_empty() && admission.wants_session() && session.needs_added_issuer(links) {
            // The shards may have been upgraded since they told their levels.
            for shard in links.shards() {
                level_gate::ask_for_level(now, shard, Feature::AddedIssuers, links, timeouts, out);
            }
        }
        let mut refused = Vec::new();
        let form = |participants: &[ShardId], uses_reserve: bool, batch: &mut dyn Batch| {
            let obstacle =
                links.obstacle(now, participants).filter(|why| !uses_reserve || *why != Reason::StorageFull);
            let obstacle = obstacle.or(session.lacks_issuer(participants, links).then_some(Reason::NoQuorum));
            if let Some(why) = obstacle.or(session.obstacle(now, timeouts.read())) {
                refused.extend(batch.take_all(participants).into_iter().map(|(tag, txn)| (tag, txn, why)));
            } else if session.is_accepted(participants, links) {
                begin_batch(participants, batch, session, groups, links, limits);
            } else {
                session.return_to_founder(links);
            }
        };
        admission.offer_batches(form);
        if !refused.is_empty() {
            // Restrictions come back with a claim to the reserve.
            refused.into_iter().for_each(|(tag, txn, why)| self.refuse(now, tag, txn, why, out));
            return self.form_groups(now, out);
        }
        let wants_session = admission.wants_session();
        if !wants_session {
            session.not_wanted();
        }
        let is_stuck = |current| session.is_window_stuck(now, current, groups, links, timeouts, limits);
        match session.current() {
            None if wants_session => session.open(now, links),
            Some(current) if admission.has_waiting() && is_stuck(current) => session.renew(now, links, out),
            _ => {}
        }
    }

    /// A participant has voted on a group, or has refused to vote.
    pub(super) fn on_votes(
        &mut self,
        now: Time,
        index: usize,
        group_id: u64,
        task: Task,
        result: &BlockResult,
        out: &mut Output,
    ) {
        let Some(group) = self.groups.get(&group_id) else { return };
        let shard = self.links[index].shard;
        let part = group.index(shard);
        match result.unpack() {
            Some(votes)
                if votes.len() == group.range.count as usize && votes.iter().all(|v| Group::is_vote(*v)) =>
            {
                let session = self.session.current();
                let votes = self.interpret_votes(group_id, part, task, votes, out);
                if self.session.current() != session {
                    self.withdraw_unsent(now);
                }
                if let Some(group) = self.groups.get_mut(&group_id) {
                    let notes: Vec<Option<Note>> = result.notes().collect();
                    self.links[index].note_vote(notes.iter().flatten().filter_map(|note| note.stamp()).max());
                    group.set_votes(part, votes, notes);
                }
                self.evaluate(now, group_id, out);
            }
            votes => {
                // The transactions lie beyond the window, or the answer is invalid. A retry is
                // safe, because registers answer it. T8: if nothing of this copy took effect, it
                // does not count any more, but earlier copies still do.
                let nothing = votes.is_some_and(|votes| votes.iter().all(|v| *v == Status::Busy));
                self.links[index].pause = now + BUSY_PAUSE;
                let id = self.links.add_task(shard, task.kind);
                self.links[index].set_copies(id, task.copies.saturating_sub(u32::from(nothing)));
                self.reconsider(now, index, id, out);
            }
        }
    }

    /// Takes back the groups that were never sent, because their session is lost. They would keep
    /// those of the next session waiting (Q1), until that one has expired as well.
    pub(super) fn withdraw_unsent(&mut self, now: Time) {
        let is_unsent =
            |group: &Group| group.first_sent.is_none() && group.home.is_none() && group.may_retry(0);
        let unsent: Vec<u64> =
            self.groups.iter().filter(|(_, group)| is_unsent(group)).map(|(id, _)| *id).collect();
        for id in unsent {
            self.links.cancel_group(id);
            let group = self.groups.get_mut(&id).expect("it was just read");
            for i in 0..group.tags.len() {
                match group.guards {
                    Some(_) => self.pipelines.0.put_off(group, i),
                    None => retry::retry_at_once(now, group, i, &mut self.admission, &self.links),
                }
            }
            self.finish(id);
        }
    }

    /// Interprets a shard's votes if the coordinator's session was closed or has expired there.
    /// Other votes stay as they are.
    fn interpret_votes(
        &mut self,
        group_id: u64,
        part: usize,
        task: Task,
        votes: Vec<Status>,
        out: &mut Output,
    ) -> Vec<Status> {
        let group = &self.groups[&group_id];
        let usual = |vote: &Status| matches!(vote, Status::Yes | Status::Committed | Status::Aborted(_));
        if group.home.is_some() || votes.iter().all(usual) {
            return votes;
        }
        let session = group.range.session;
        let has_client_id = group.has_client_id();
        let only_copy = matches!(task.kind, TaskKind::Execute { .. }) && task.copies == 1 && !has_client_id;
        let expired = votes.contains(&Status::Expired);
        if expired || votes.contains(&Status::Closed) {
            self.session.leave(session, expired, out);
        }
        if !expired {
            // No other coordinator sends this transaction, so a decision from before the only copy
            // arrived belongs to another client's transaction with the same id.
            let foreign = |vote| only_copy && matches!(vote, Status::YesCommitted | Status::YesAborted);
            let own = |vote| if foreign(vote) { Status::Aborted(Reason::IdReused) } else { vote };
            return votes.into_iter().map(own).collect();
        }
        if only_copy {
            // T8: the only copy that this shard ever received came too late, so nothing was
            // executed.
            return vec![Status::Closed; votes.len()];
        }
        ask_others_again(group_id, part, &mut self.groups, &mut self.links);
        votes
    }
}

/// Forms groups while the window of the session has room. The rest of the batch waits until the
/// mark moves, or until another session replaces this one.
fn begin_batch(
    participants: &[ShardId],
    batch: &mut dyn Batch,
    session: &mut OwnSession,
    groups: &mut Groups,
    links: &mut Links,
    limits: &Limits,
) {
    let Some(current) = session.current() else { return };
    loop {
        let most = limits.group_max.min(session.window_left(current, participants, links, limits));
        let Some((contents, tags)) = batch.take_group(most, limits.frame_bytes) else { return };
        let range = session.take_range(current, tags.len());
        begin_in_own_session(Group::new(range, participants.to_vec(), contents, tags), groups, links);
    }
}

/// Begins a group whose ids the coordinator chose. No mark passes it until it is finished (T7).
pub(super) fn begin_in_own_session(group: Group, groups: &mut Groups, links: &mut Links) {
    let group_id = begin_group(group, groups, links);
    let group = &groups[&group_id];
    group.participants.iter().for_each(|shard| links[shard.index()].add_unfinished(group_id, group));
}

/// Begins a transaction under the id that its client chose. It forms a group of its own.
pub(super) fn begin_with_client_id(
    tag: u64,
    id: TxnId,
    txn: Txn,
    groups: &mut Groups,
    links: &mut Links,
) -> u64 {
    let fingerprint = txn.fingerprint();
    let participants = txn.participants().to_vec();
    let group = Group::new(Range::one(id), participants, Contents::Txns(vec![txn]), vec![tag]);
    begin_group(Group { fingerprint, ..group }, groups, links)
}

/// Adds a group, and a task for each participant that asks it to execute or to vote.
fn begin_group(mut group: Group, groups: &mut Groups, links: &mut Links) -> u64 {
    let has_level = |shard: &ShardId| links[shard.index()].level.has(Feature::WholeEntries);
    group.is_recoverable = group.contents.request(0).is_some() && group.participants.iter().all(has_level);
    group.fix_ranges(links.map());
    let group_id = groups.add(group);
    for shard in &groups[&group_id].participants {
        links.add_task(*shard, TaskKind::Execute { group: group_id });
    }
    group_id
}

/// Asks the other participants again. Only a YES that is younger than the answer *expired*
/// tells how the transaction ended (T7).
fn ask_others_again(group_id: u64, part: usize, groups: &mut Groups, links: &mut Links) {
    let Some(group) = groups.get_mut(&group_id) else { return };
    group.fencing = true;
    let over = |votes: &Option<Vec<Status>>| {
        votes.as_ref().is_some_and(|votes| votes.iter().all(|vote| *vote != Status::Yes))
    };
    let others = (0..group.votes.len()).filter(|other| *other != part && !over(&group.votes[*other]));
    let others: Vec<usize> = others.collect();
    others.iter().for_each(|other| group.votes[*other] = None);
    let shards: Vec<ShardId> = others.iter().map(|other| group.participants[*other]).collect();
    for shard in shards {
        links[shard.index()].remove_group(group_id);
        links.add_task(shard, TaskKind::Fence { group: group_id });
    }
}
