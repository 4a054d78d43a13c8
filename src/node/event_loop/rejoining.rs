//! Reports how far a server with a new disk has got: in its status, and every few seconds in its
//! log. A rejoin over a narrow link takes long, and the operator must keep the peers running.

use std::time::Duration;

use crate::base::types::{NodeId, Slot, Time};
use crate::paxos::Standing;
use crate::shard::Shard;
use crate::terminal::print::layout::bytes;
use crate::transport::admin::findings::{Finding, FindingKind};

const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// What a server has of its shard.
#[derive(Clone, Copy, Default)]
pub(super) struct RejoinFacts {
    is_voter: bool,
    has_leader: bool,
    /// The received and the total bytes of the snapshot that is arriving.
    snapshot: Option<(u64, u64)>,
    applied: Slot,
    /// The last slot that a leader has reported as decided.
    decided: Slot,
    journal_bytes: u64,
    missing_journal_bytes: u64,
    has_complete_journal: bool,
}

impl RejoinFacts {
    pub(super) fn of(shard: &Shard, now: Time) -> RejoinFacts {
        RejoinFacts {
            is_voter: shard.replica().is_voter(),
            has_leader: matches!(shard.replica().standing(now), Standing::Following(_)),
            snapshot: shard.snapshot_progress(),
            applied: shard.bank().applied(),
            decided: shard.replica().known_decided(),
            journal_bytes: shard.bank().ledger().head().position,
            missing_journal_bytes: shard.journal_progress().missing_bytes,
            has_complete_journal: shard.has_complete_journal(),
        }
    }

    fn describe(&self) -> String {
        let RejoinFacts { applied, decided, journal_bytes, .. } = *self;
        if let Some((received, total)) = self.snapshot {
            format!("it has {} of a snapshot of {}", bytes(received), bytes(total))
        } else if self.missing_journal_bytes > 0 {
            let fetched = journal_bytes.saturating_sub(self.missing_journal_bytes);
            format!("it has {} of a journal of {}", bytes(fetched), bytes(journal_bytes))
        } else if applied < decided {
            format!("it has applied {applied} of {decided} slots")
        } else if self.is_voter {
            "it checks and indexes its journal".into()
        } else {
            "it has all slots that it knows of, and waits to be readmitted".into()
        }
    }
}

#[derive(Default)]
pub(super) struct Rejoining {
    /// The time of the next log line, while the server rejoins.
    log_at: Option<Time>,
}

impl Rejoining {
    /// Returns the progress, from the first contact of a learner with its leader until it votes and
    /// has its whole journal.
    pub(super) fn check(&mut self, now: Time, me: NodeId, facts: RejoinFacts) -> Option<Finding> {
        if facts.is_voter && facts.has_complete_journal {
            if self.log_at.take().is_some() {
                log::info!("{me} has rejoined: it votes, and has its whole journal");
            }
            return None;
        }
        if !facts.is_voter && facts.has_leader {
            self.log_at.get_or_insert(now);
        }

        let log_at = self.log_at.as_mut()?;
        let progress = facts.describe();
        if *log_at <= now {
            *log_at = now + LOG_INTERVAL;
            log::info!("{me} is rejoining: {progress}");
        }
        Some(Finding::new(FindingKind::Rejoining, format!("it is rejoining its cluster: {progress}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stage_of_a_rejoin_shows_its_progress() {
        let mut rejoining = Rejoining::default();
        let mut check =
            |facts| rejoining.check(Time::default(), NodeId(1), facts).map(|finding| finding.text);
        let learner = RejoinFacts { has_leader: true, decided: Slot(90), ..RejoinFacts::default() };
        let voter = RejoinFacts { is_voter: true, applied: Slot(90), journal_bytes: 26_000_000, ..learner };

        assert_eq!(check(RejoinFacts::default()), None, "a new bank has no leader yet");
        assert_eq!(check(voter), None, "a restarted server checks its journal, too");
        for (facts, progress) in [
            (RejoinFacts { snapshot: Some((1000, 4000)), ..learner }, "1.0 kB of a snapshot of 4.0 kB"),
            (RejoinFacts { applied: Slot(70), ..learner }, "70 of 90 slots"),
            (RejoinFacts { missing_journal_bytes: 20_000_000, ..voter }, "6.0 MB of a journal of 26.0 MB"),
        ] {
            let text = check(facts).expect(progress);
            assert!(text.ends_with(progress), "{text}");
        }
        assert_eq!(check(RejoinFacts { has_complete_journal: true, ..voter }), None);
        assert_eq!(check(voter), None);
    }
}
