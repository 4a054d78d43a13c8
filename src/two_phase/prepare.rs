//! The prepare phase: asks every participant to vote, and collects the votes (T1).
//!
//! Transactions with the same participants get consecutive sequence numbers in the coordinator's
//! session, and form a *group*. Each participant gets one task for the group, which `send.rs`
//! delivers. A shard that is the only participant executes the transactions at once. `commit.rs`
//! acts on the votes.

use crate::bank::command::TxnRange;
use crate::bank::{BlockResult, TxnStatus, VoteNote};
use crate::base::config::Limits;
use crate::base::types::{Reason, ShardId, Time, TxnId};
use crate::two_phase::admission::batch::TxnBatch;
use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::group::TxnGroup;
use crate::two_phase::groups::TxnGroups;
use crate::two_phase::io::Output;
use crate::two_phase::kinds::{AnyTxn, GroupContents};
use crate::two_phase::links::ShardLinks;
use crate::two_phase::links::link::{ShardTask, TaskKind};
use crate::two_phase::responses::BUSY_BACKOFF;
use crate::two_phase::sessions::own::OwnSession;
use crate::two_phase::transaction::{Transaction, TxnBlock};

impl Coordinator {
    /// Turns the admitted batches into groups, with one task for each participant, and refuses the
    /// batches that cannot be executed. Also opens or replaces the coordinator's session if the
    /// waiting transactions need that.
    pub(super) fn form_groups(&mut self, now: Time, out: &mut Output) {
        let Coordinator { admission, session, groups, links, timeouts, limits, .. } = self;
        if admission.wants_session() {
            session.probe_for_added_issuers(now, links, timeouts, out);
        }
        let mut refused = Vec::new();
        let mut needs_founder = false;
        let form = |participants: &[ShardId], uses_reserve: bool, batch: &mut dyn TxnBatch| {
            let obstacle =
                links.obstacle(now, participants).filter(|why| !uses_reserve || *why != Reason::StorageFull);
            let obstacle = obstacle.or(session.lacks_issuer(participants, links).then_some(Reason::NoQuorum));
            if let Some(why) = obstacle.or(session.obstacle(now, timeouts.read(), participants, links)) {
                refused.extend(batch.take_all(participants).into_iter().map(|(tag, txn)| (tag, txn, why)));
            } else if session.is_accepted(participants, links) {
                begin_batch(participants, batch, session, groups, links, limits);
            } else {
                needs_founder = true;
            }
        };
        admission.offer_batches(form);
        if !refused.is_empty() {
            // `refuse` queues urgent transactions again, with a claim to the space that a full log
            // reserves for them. Another pass forms their groups.
            for (tag, txn, why) in refused {
                self.refuse(now, tag, txn, why, out);
            }
            return self.form_groups(now, out);
        }
        session.set_needs_founder(needs_founder);
        let wants_session = admission.wants_session();
        if !wants_session {
            session.not_wanted();
        }
        let is_stuck = |current| session.is_window_stuck(now, current, groups, links, timeouts, limits);
        match session.current() {
            Some(current) if admission.has_waiting() && is_stuck(current) => session.renew(now, links, out),
            _ if wants_session => session.open(now, links),
            _ => {}
        }
    }

    /// Handles the answer of the shard of link `index` to a request for votes. The shard has either
    /// voted on the group, or refused to vote.
    pub(super) fn on_votes(
        &mut self,
        now: Time,
        index: usize,
        group_id: u64,
        task: ShardTask,
        result: &BlockResult,
        out: &mut Output,
    ) {
        let Some(group) = self.groups.get(&group_id) else { return };
        let shard = self.links[index].shard;
        let participant_index = group.position_of(shard);
        match result.unpack() {
            Some(votes)
                if votes.len() == group.range.count as usize
                    && votes.iter().all(|v| TxnGroup::is_vote(*v)) =>
            {
                let session = self.session.current();
                let votes = self.interpret_votes(group_id, participant_index, task, votes, out);
                if self.session.current() != session {
                    self.withdraw_unsent(now);
                }
                if let Some(group) = self.groups.get_mut(&group_id) {
                    let notes: Vec<Option<VoteNote>> = result.notes().collect();
                    self.links[index].note_votes(&notes);
                    group.set_votes(participant_index, votes, notes);
                }
                self.evaluate(now, group_id, out);
            }
            votes => {
                // The transactions lie beyond the session's window, or the answer is invalid. A
                // retry is safe, because the shard answers a duplicate from its registers. T8: if
                // nothing of this copy took effect, it is subtracted from `copies`. Earlier copies
                // may still take effect.
                let had_no_effect = votes.is_some_and(|votes| votes.iter().all(|v| *v == TxnStatus::Busy));
                self.links[index].backoff_until = now + BUSY_BACKOFF;
                let id = self.links.add_task(shard, task.kind);
                self.links[index].set_copies(id, task.copies.saturating_sub(u32::from(had_no_effect)));
                self.reconsider(now, index, id, out);
            }
        }
    }
}

/// Forms groups until the batch is empty, or the session's window of sequence numbers is full. The
/// rest of the batch waits until the low-water mark advances, or until another session replaces
/// this one.
fn begin_batch(
    participants: &[ShardId],
    batch: &mut dyn TxnBatch,
    session: &mut OwnSession,
    groups: &mut TxnGroups,
    links: &mut ShardLinks,
    limits: &Limits,
) {
    let Some(current) = session.current() else { return };
    loop {
        let limit = limits.group_max.min(session.window_left(current, participants, links, limits));
        let Some((contents, tags)) = batch.take_group(limit, limits.frame_bytes) else { return };
        let range = session.take_range(current, tags.len());
        begin_in_own_session(TxnGroup::new(range, participants.to_vec(), contents, tags), groups, links);
    }
}

/// Begins a group whose ids the coordinator chose. No low-water mark passes the group until it is
/// finished (T7).
pub(super) fn begin_in_own_session(group: TxnGroup, groups: &mut TxnGroups, links: &mut ShardLinks) {
    let group_id = begin_group(group, groups, links);
    let group = &groups[&group_id];
    for shard in &group.participants {
        links[shard.index()].add_unfinished(group_id, group);
    }
}

/// Begins a transaction with a client-chosen id, as a group of its own. Returns the id of the
/// group.
pub(super) fn begin_with_client_id(
    tag: u64,
    id: TxnId,
    txn: AnyTxn,
    groups: &mut TxnGroups,
    links: &mut ShardLinks,
) -> u64 {
    let participants = txn.participants().to_vec();
    let group = TxnGroup::new(TxnRange::one(id), participants, GroupContents::of(vec![txn]), vec![tag]);
    begin_group(group, groups, links)
}

/// Adds a group, and for each participant a task that asks it to execute or to vote. Returns the id
/// of the group.
fn begin_group(mut group: TxnGroup, groups: &mut TxnGroups, links: &mut ShardLinks) -> u64 {
    group.contents.seal(&group.participants, links);
    let group_id = groups.add(group);
    for shard in &groups[&group_id].participants {
        links.add_task(*shard, TaskKind::Execute { group: group_id });
    }
    group_id
}
