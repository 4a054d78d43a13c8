//! Checks the decided commands of a shard that refer to transactions and sessions. Each register,
//! which holds a shard's vote on one transaction, is written once (T1), and the outcomes follow
//! from the votes (T2).

use std::collections::BTreeSet;

use crate::bank::TxnStatus;
use crate::bank::command::{self, Command, TxnRange};
use crate::base::types::{Reason, Session, ShardId, TxnId};
use crate::base::vec_map::VecMap;
use crate::sim::checks::checker::Checker;
use crate::sim::coverage::{Coverage, Seen};

/// Everything that the logs and the clients say about one transaction.
#[derive(Default, Debug)]
pub(super) struct TxnHistory {
    pub participants: Vec<ShardId>,
    /// For each shard, whether the first decided reference to the transaction set its vote to YES
    /// (T1).
    pub votes: VecMap<ShardId, bool>,
    pub committed: BTreeSet<ShardId>,
    pub aborted: BTreeSet<ShardId>,
    /// The shards in which a fence (a request for the vote that writes NO if there is none) set the
    /// register.
    pub fenced: BTreeSet<ShardId>,
    /// The final answer to its client, if there was one: `true` for committed.
    pub reported_commit: Option<bool>,
    /// Whether a reshard has followed, so that its accounts may be in other shards now.
    pub precedes_reshard: bool,
}

impl TxnHistory {
    /// Counts, for the coverage, the situations in which a command met this transaction.
    fn see(
        &self,
        shard: ShardId,
        command: &Command<'_>,
        has_client_id: bool,
        status: TxnStatus,
        coverage: &mut Coverage,
    ) {
        let vote = self.votes.get(&shard).copied();
        let requests_vote = matches!(
            command,
            Command::Transfers { .. } | Command::Prepare { .. } | Command::Transaction { .. }
        );
        let is_fence = matches!(command, Command::Fence { .. });
        let was_fenced = vote == Some(false) && self.fenced.contains(&shard);
        coverage.see_if(status == TxnStatus::Aborted(Reason::IdReused), Seen::IdReused);
        coverage.see_if(requests_vote && status == TxnStatus::Closed, Seen::RefusedForClosedSession);
        coverage.see_if(status == TxnStatus::Expired, Seen::MentionedAfterExpiry);
        coverage.see_if(requests_vote && was_fenced, Seen::FenceFirst);
        coverage.see_if(requests_vote && vote.is_some(), Seen::RetryAnsweredFromRecord);
        let refuses =
            matches!(command, Command::Transaction { .. }) && matches!(status, TxnStatus::Aborted(_));
        coverage.see_if(refuses && self.votes.values().any(|yes| *yes), Seen::RefusedAfterOtherYes);
        coverage.see_if(requests_vote && vote.is_some() && has_client_id, Seen::ClientIdAgain);
        coverage.see_if(is_fence && vote == Some(true), Seen::FenceAfterYes);
        coverage.see_if(status == TxnStatus::Finished, Seen::Finished);
        coverage.see_if(status == TxnStatus::Busy, Seen::BeyondWindow);
    }

    /// Returns the vote (`true` for YES) that `status` implies for `shard`, if it implies one. If
    /// the command is an outcome, `commits` says whether it commits. Also checks an outcome against
    /// the votes (T2), and records an abort.
    fn implied_vote(
        &mut self,
        id: TxnId,
        shard: ShardId,
        status: TxnStatus,
        commits: Option<bool>,
    ) -> Option<bool> {
        match (status, commits) {
            (TxnStatus::Invalid, _) => {
                panic!("T2: {shard} got an outcome for {id} that contradicts {self:?}")
            }
            (TxnStatus::Finished | TxnStatus::Expired | TxnStatus::Busy, _) => None,
            (TxnStatus::Done, Some(false)) => {
                let vote = *self.votes.entry(shard).or_insert(false);
                let no = self.votes.values().any(|yes| !yes);
                assert!(no, "T2: {id} is aborted in {shard}, and nobody voted NO: {self:?}");
                self.aborted.insert(shard);
                Some(vote)
            }
            (TxnStatus::Aborted(_) | TxnStatus::Contended | TxnStatus::Closed, _) => Some(false),
            (TxnStatus::Keyed(_) | TxnStatus::Declined, _) => Some(false),
            _ => Some(true),
        }
    }
}

impl Checker {
    /// Checks that an early outcome states what the votes of all other participants give (O7).
    fn check_early_outcome(&mut self, shard: ShardId, range: TxnRange, commits: &[u8]) {
        self.coverage.see(Seen::EarlyOutcome);
        for (i, id) in range.seqs().map(|seq| range.id(seq)).enumerate() {
            let txn = self.txns.get_mut(&(id, None)).expect("the request precedes its early outcome");
            let others = txn.participants.iter().filter(|other| **other != shard);
            let votes: Vec<_> = others.map(|other| txn.votes.get(other).copied()).collect();
            let all_yes = votes.iter().all(|vote| *vote == Some(true));
            assert_eq!(
                command::bit(commits, i),
                all_yes,
                "O7: {shard} got a wrong early outcome of {id}: {txn:?}"
            );
            if !all_yes && txn.votes.get(&shard) == Some(&true) {
                txn.aborted.insert(shard);
            }
        }
    }

    /// Records and checks a decided command with its results. `statuses` has one result for each
    /// transaction or session that the command names.
    pub(super) fn check_command(&mut self, shard: ShardId, block: Command<'_>, statuses: &[TxnStatus]) {
        if let Some(session) = block.session() {
            self.sessions.check_reference(shard, session);
        }
        let (range, participants, commits) = match block {
            Command::Open { .. }
            | Command::Rejoin { .. }
            | Command::Lineup(_)
            | Command::Level { .. }
            | Command::MoreSessions => {
                return;
            }
            Command::Clock { forgotten, .. } => return self.see_forgotten_keys(shard, forgotten),
            Command::Split { .. } | Command::Copy { .. } => return,
            Command::Grow { .. } => return self.coverage.see(Seen::Grown),
            Command::Touch { session } => {
                for status in statuses {
                    self.sessions.check_touch(shard, session, *status);
                }
                let known = self.logs[shard.index()].bank.sessions().known().any(|s| s == session);
                return self
                    .coverage
                    .see_if(known && statuses == [TxnStatus::Expired], Seen::CoordinatorIdRefused);
            }
            Command::Mark { session, mark } => {
                let id = TxnId { session, seq: mark };
                for status in statuses {
                    self.sessions.check_mention(shard, id, *status, false);
                }
                return;
            }
            Command::Close { .. } if statuses == [TxnStatus::Busy] => return,
            Command::Close { session, .. } => {
                self.sessions.record_joined_clusters(shard, session, self.logs[shard.index()].lineage.added);
                for status in statuses {
                    self.sessions.close(shard, session, *status, &mut self.coverage);
                }
                return;
            }
            Command::Expire { session, live, expired } => {
                self.sessions.check_expired_span(
                    session,
                    expired,
                    self.logs[session.shard().index()].bank.sessions(),
                );
                let several = expired.is_some_and(|span| span.first < span.last);
                self.coverage.see_if(several && shard != session.shard(), Seen::SpanExpired);
                let live = live.iter().map(|number| Session::new(session.shard(), number.get()));
                for session in live {
                    self.sessions.check_reference(shard, session);
                }
                for status in statuses {
                    self.check_expiry(shard, session, *status);
                }
                return;
            }
            Command::Transfers { range, .. } => (range, vec![shard], None),
            Command::Prepare { range, participants, .. } => (range, participants.to_vec(), None),
            Command::Transaction { id, transaction, .. } => {
                (TxnRange::one(id), transaction.participants().collect(), None)
            }
            Command::Ledger(block) => (block.range, block.participants().collect(), None),
            Command::WallTime(_) | Command::Raise(_) | Command::Forget(_) | Command::Users(_) => return,
            Command::Guards(block) => {
                self.coverage.see_if(block.not_before > 0, Seen::WaitedAtGate);
                self.coverage.see_if(
                    block.guards.iter().any(|guard| guard.distance() == 0),
                    Seen::GuardFailedByOtherShard,
                );
                return self.coverage.see(Seen::Guarded);
            }
            Command::Fence { range, .. } => (range, Vec::new(), None),
            Command::Reads(reads) => {
                for (seq, status) in reads.range.seqs().zip(statuses) {
                    match status {
                        TxnStatus::Committed => _ = self.logged_reads.insert(reads.range.id(seq)),
                        TxnStatus::Contended => _ = self.refused_reads.insert(reads.range.id(seq)),
                        _ => {}
                    }
                }
                self.coverage.see_if(statuses.contains(&TxnStatus::Committed), Seen::LoggedRead);
                return self
                    .coverage
                    .see_if(statuses.contains(&TxnStatus::Contended), Seen::LoggedReadPutOff);
            }
            Command::Outcome { range, commits, is_early: true, .. } => {
                return self.check_early_outcome(shard, range, commits);
            }
            Command::Outcome { range, commits, .. } => (range, Vec::new(), Some(commits)),
        };
        if let Command::Transaction { id, transaction, .. } = &block
            && let Some(key) = &transaction.key
        {
            self.attempted(shard, *id, key, statuses);
        }
        for (i, (seq, status)) in range.seqs().zip(statuses).enumerate() {
            let id = TxnId { session: range.session, seq };
            // A fence may find the register of a read, which is no vote.
            if self.logged_reads.contains(&id) {
                let is_kept =
                    matches!(status, TxnStatus::Committed | TxnStatus::Finished | TxnStatus::Expired);
                assert!(is_kept, "O6: the register of the read {id} in {shard} changed to {status:?}");
                continue;
            }
            let fingerprint = block.fingerprint(i);
            if fingerprint.is_some() {
                self.client_ids.insert(id);
            }
            let txn = self.txns.entry((id, fingerprint)).or_default();
            if txn.participants.is_empty() {
                txn.participants = participants.clone();
            }
            let is_first = !txn.votes.contains_key(&shard);
            self.sessions.check_mention(shard, id, *status, is_first);
            txn.see(shard, &block, fingerprint.is_some(), *status, &mut self.coverage);
            let commits = commits.map(|commits| command::bit(commits, i));
            let Some(vote) = txn.implied_vote(id, shard, *status, commits) else { continue };
            if is_first && matches!(block, Command::Fence { .. }) {
                txn.fenced.insert(shard);
            }
            let first = *txn.votes.entry(shard).or_insert(vote);
            assert_eq!(first, vote, "T1: the register of {id} in {shard} changed: {txn:?}");
        }
    }
}
