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
    /// An entry exists only while it has groups.
    sessions: BTreeMap<(ShardId, Session), SessionGroups>,
}

/// The unfinished groups of one session at one participant.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
struct SessionGroups {
    /// The groups, by their first sequence number.
    unfinished: BTreeMap<u64, GroupId>,
    /// The groups whose votes [read earlier registers](Group::reads_from), by the first of these.
    readers: BTreeSet<(u64, GroupId)>,
}

impl Marks {
    pub(super) fn hold<P>(&mut self, id: GroupId, group: &Group<P>) {
        if group.has_client_id() {
            return;
        }
        for (position, shard) in group.participants.iter().enumerate() {
            let groups = self.sessions.entry((*shard, group.range.session)).or_default();
            groups.unfinished.insert(group.range.first, id);
            if let Some(seq) = group.reads_from.get(position) {
                groups.readers.insert((*seq, id));
            }
        }
    }

    pub(super) fn release<P>(&mut self, id: GroupId, group: &Group<P>) {
        if group.has_client_id() {
            return;
        }
        for (position, shard) in group.participants.iter().enumerate() {
            let key = (*shard, group.range.session);
            let Some(groups) = self.sessions.get_mut(&key) else { continue };
            groups.unfinished.remove(&group.range.first);
            if let Some(seq) = group.reads_from.get(position) {
                groups.readers.remove(&(*seq, id));
            }
            if groups.unfinished.is_empty() {
                self.sessions.remove(&key);
            }
        }
    }

    /// The mark of `session` at `shard`. `next_seq` is the session's first unused sequence number.
    pub(crate) fn mark(&self, shard: ShardId, session: Session, next_seq: u64) -> u64 {
        self.oldest_needed(shard, session).map_or(next_seq, |(seq, _)| seq)
    }

    /// Returns the lowest sequence number of `session` that a group needs at `shard`, and that
    /// group.
    pub(crate) fn oldest_needed(&self, shard: ShardId, session: Session) -> Option<(u64, GroupId)> {
        let groups = self.sessions.get(&(shard, session))?;
        let (&first, &id) = groups.unfinished.first_key_value()?;
        let reader = groups.readers.first().copied().filter(|(seq, _)| *seq < first);
        Some(reader.unwrap_or((first, id)))
    }

    /// The sessions with unfinished groups at `shard`, in ascending order.
    pub(crate) fn sessions(&self, shard: ShardId) -> impl Iterator<Item = Session> {
        let from_shard = self.sessions.range((shard, Session(0))..);
        from_shard.map_while(move |(&(other, session), _)| (other == shard).then_some(session))
    }

    /// The last unfinished group at `shard` that begins at or before `txn` in its session.
    pub(crate) fn group_at(&self, shard: ShardId, txn: TxnId) -> Option<GroupId> {
        let mut earlier = self.sessions.get(&(shard, txn.session))?.unfinished.range(..=txn.seq);
        earlier.next_back().map(|(_, id)| *id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bank::command::TxnRange;

    #[test]
    fn marks_are_separate_for_each_shard_and_session() {
        let [one, two] = [ShardId(1), ShardId(2)];
        let [old, new] = [Session(1), Session(2)];
        let group = |session, seq, shards| Group::new(TxnRange::one(TxnId { session, seq }), shards, ());
        let mut groups = [group(new, 5, vec![one, two]), group(old, 7, vec![two])];
        groups[0].reads_from.extend([3, 5]);
        let mut marks = Marks::default();
        marks.hold(1, &groups[0]);
        marks.hold(2, &groups[1]);
        assert!(marks.sessions(one).eq([new]) && marks.sessions(two).eq([old, new]));
        let keys = [(one, old), (one, new), (two, old), (two, new)];
        assert_eq!(keys.map(|(shard, session)| marks.mark(shard, session, 9)), [9, 3, 7, 5]);
        marks.release(1, &groups[0]);
        marks.release(2, &groups[1]);
        assert_eq!(marks, Marks::default());
    }
}
