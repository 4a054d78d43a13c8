//! Checks the conditions under which a shard may forget a session, which is a range of transaction
//! ids (T7).

use super::*;

impl Checker {
    /// Records and checks that a shard forgets `session` (T7). Unless only its issuer knows it, the
    /// session must be closed in all shards, and none of its transactions may be in doubt.
    pub(super) fn check_expiry(&mut self, shard: ShardId, session: Session, status: TxnStatus) {
        if !self.sessions.expire(shard, session, status) {
            return;
        }
        let joined = self
            .topology
            .roster()
            .with_clusters(self.topology.clusters + self.sessions.added_clusters(session));
        let knows = |other: ShardId| {
            let mut known = self.logs[other.index()].bank.sessions().known();
            self.sessions.is_closed(other, session) || known.any(|known| known == session)
        };
        let mut others = joined.shards().filter(|other| *other != shard).peekable();
        if shard == session.shard() && others.peek().is_some() && !others.any(knows) {
            self.coverage.see(Seen::UnusedSessionForgotten);
            return self.sessions.forget_unused(session);
        }
        self.coverage.see_if(shard == session.shard(), Seen::SessionExpired);
        for other in joined.shards() {
            let closed = self.sessions.is_closed(other, session);
            assert!(closed, "T7: {session} expired in {shard} while it is open in {other}");
            let last = shard != session.shard() || self.sessions.is_expired(other, session);
            assert!(last, "T7: {session} expired in {shard}, which issued it, before it did in {other}");
        }
        let id = |seq| TxnId { session, seq };
        for ((id, _), txn) in self.txns.range((id(0), None)..(id(u64::MAX), None)) {
            let over = |part: &ShardId| txn.committed.contains(part) || txn.aborted.contains(part);
            let doubtful = txn.votes.iter().find(|(part, yes)| **yes && !over(part));
            assert!(doubtful.is_none(), "T7: {session} expired in {shard} with {id} in doubt: {txn:?}");
        }
    }
}
