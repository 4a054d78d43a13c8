//! Low-water marks (T7). A shard forgets the registers of a session below its mark, so the mark
//! must not pass a group before *all* participants have confirmed the outcome. Until then, one of
//! them may start a recovery, and ask the others for their votes.
//!
//! A session in which clients choose the ids has no mark, because a client may ask again at any
//! time.

use std::collections::{BTreeMap, BTreeSet};

use super::{Group, GroupId};
use crate::base::types::{Session, ShardId, TxnId};

/// The registers that unfinished groups need.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Marks {
    /// The groups, by participant, session and first sequence number.
    unfinished: BTreeMap<(ShardId, Session, u64), GroupId>,
    /// The groups whose votes [read earlier registers](Group::reads_from), by the first of these.
    readers: BTreeSet<(ShardId, Session, u64, GroupId)>,
}

impl Marks {
    pub(super) fn hold<P>(&mut self, id: GroupId, group: &Group<P>) {
        if group.has_client_id() {
            return;
        }
        for shard in &group.participants {
            self.unfinished.insert((*shard, group.range.session, group.range.first), id);
        }
        for (shard, seq) in group.participants.iter().zip(&group.reads_from) {
            self.readers.insert((*shard, group.range.session, *seq, id));
        }
    }

    pub(super) fn release<P>(&mut self, id: GroupId, group: &Group<P>) {
        if group.has_client_id() {
            return;
        }
        for shard in &group.participants {
            self.unfinished.remove(&(*shard, group.range.session, group.range.first));
        }
        for (shard, seq) in group.participants.iter().zip(&group.reads_from) {
            self.readers.remove(&(*shard, group.range.session, *seq, id));
        }
    }

    /// The mark of `session` at `shard`. `next_seq` is the session's first unused sequence number.
    pub(crate) fn mark(&self, shard: ShardId, session: Session, next_seq: u64) -> u64 {
        self.oldest_needed(shard, session).map_or(next_seq, |(seq, _)| seq)
    }

    /// Returns the lowest sequence number of `session` that a group needs at `shard`, and that
    /// group.
    pub(crate) fn oldest_needed(&self, shard: ShardId, session: Session) -> Option<(u64, GroupId)> {
        let (&(.., first), &id) =
            self.unfinished.range((shard, session, 0)..=(shard, session, u64::MAX)).next()?;
        let mut readers = self.readers.range((shard, session, 0, 0)..(shard, session, first, 0));
        Some(readers.next().map_or((first, id), |&(.., seq, reader)| (seq, reader)))
    }

    /// The sessions with unfinished groups at `shard`.
    pub(crate) fn sessions(&self, shard: ShardId) -> BTreeSet<Session> {
        let mut sessions = BTreeSet::new();
        let mut from = Session(0);
        while let Some((&(next, session, _), _)) = self.unfinished.range((shard, from, 0)..).next()
            && next == shard
        {
            sessions.insert(session);
            from = Session(session.0 + 1);
        }
        sessions
    }

    /// The last unfinished group at `shard` that begins at or before `txn` in its session.
    pub(crate) fn group_at(&self, shard: ShardId, txn: TxnId) -> Option<GroupId> {
        let mut earlier = self.unfinished.range((shard, txn.session, 0)..=(shard, txn.session, txn.seq));
        earlier.next_back().map(|(_, id)| *id)
    }
}
