//! Decides whether a server's journal and index are complete enough for it to be ready (J2, J3).
//!
//! The state *forgets* an idempotency key once the leader's index covers it. The index of a healthy
//! follower therefore often lags briefly behind the forgotten keys. This lag is tolerated, but only
//! for an index that has been keeping up.

use std::time::Duration;

use crate::base::types::Time;
use crate::shard::{JournalProgress, Shard};
use crate::transport::admin::findings::{Finding, FindingKind};

/// A healthy index covers the keys that the state has forgotten within this time.
const GRACE: Duration = Duration::from_secs(10);

/// The facts about a journal at one point in time.
#[derive(Clone, Copy)]
pub(super) struct JournalFacts {
    progress: JournalProgress,
    /// The journal position before which the state has forgotten the keys.
    forgotten: u64,
    is_complete: bool,
}

impl JournalFacts {
    pub(super) fn of(shard: &Shard) -> JournalFacts {
        let progress = shard.journal_progress();
        let forgotten = shard.bank().ledger().forgotten();
        JournalFacts { progress, forgotten, is_complete: shard.has_complete_journal() }
    }
}

#[derive(Default)]
pub(super) struct Completeness {
    /// Whether the index is keeping up: it was complete at some time, and has not fallen behind for
    /// too long, shrunk, or had a gap in its journal since.
    keeps_up: bool,
    /// The time at which the index fell behind, and the position that it has to reach. The position
    /// is fixed, because under load the index may never catch up completely.
    target: Option<(Time, u64)>,
    /// The position that the index had reached at the last check.
    indexed: u64,
    /// Whether the check has passed at least once in this process.
    has_passed: bool,
}

impl Completeness {
    /// Records that a snapshot has replaced the state. The files may not show the resulting gap in
    /// the journal yet.
    pub(super) fn record_snapshot(&mut self) {
        *self = Completeness { has_passed: self.has_passed, ..Completeness::default() };
    }

    /// Updates the state with the latest `facts`, and returns the finding about the journal, if
    /// there is one.
    pub(super) fn check(&mut self, now: Time, facts: JournalFacts) -> Option<Finding> {
        let JournalFacts {
            progress: JournalProgress { written, indexed, missing_bytes, .. },
            forgotten,
            is_complete,
        } = facts;
        if let Some((since, _)) = self.target.take_if(|(_, position)| *position <= indexed) {
            self.keeps_up = now.since(since) <= GRACE;
        }
        if indexed < forgotten {
            self.target.get_or_insert((now, forgotten));
        }
        let is_late = self.target.is_some_and(|(since, _)| now.since(since) > GRACE);
        let has_shrunk = indexed < std::mem::replace(&mut self.indexed, indexed);
        self.keeps_up = is_complete || self.keeps_up && !is_late && !has_shrunk && missing_bytes == 0;
        // J9: an unreadable cold directory has a separate finding.
        let is_uncompared = facts.progress.is_uncompared && !facts.progress.lacks_cold_files;
        let (kind, text) = if self.keeps_up && !is_uncompared {
            self.has_passed = true;
            return None;
        } else if self.keeps_up && self.has_passed {
            // The server stays ready, because the cold volumes of all servers may come back at the
            // same time.
            let text = "its cold directory is back, and it is checking whether all files are there";
            return Some(Finding::new(FindingKind::ColdUnavailable, text));
        } else if self.keeps_up {
            (
                FindingKind::JournalUnchecked,
                "it is checking whether all files of its journal are there".into(),
            )
        } else if missing_bytes > 0 {
            let text = format!(
                "{missing_bytes} bytes of its journal are missing or damaged, and it asks the other servers of its \
                 cluster for them; if none of those has them, copy the journal's files from a backup, as \
                 docs/operating/backups.md describes"
            );
            (FindingKind::JournalIncomplete, text)
        } else if indexed < forgotten && written > 0 {
            let text = format!(
                "its index lacks {} bytes of the journal, so it cannot find old keys; it builds the index by \
                 itself, as long as its disk has space",
                forgotten - indexed
            );
            (FindingKind::IndexBehind, text)
        } else {
            // After a start, even an intact index covers nothing until a majority has confirmed the
            // state.
            let text =
                "it cannot check its journal files until a majority of its cluster has confirmed its state";
            (FindingKind::JournalUnchecked, text.into())
        };
        Some(Finding::new(kind, text).unready())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEHIND: Option<FindingKind> = Some(FindingKind::IndexBehind);

    impl Completeness {
        fn at(
            &mut self,
            seconds: u64,
            indexed: u64,
            forgotten: u64,
            missing_bytes: u64,
        ) -> Option<FindingKind> {
            let progress =
                JournalProgress { written: 2000, indexed, missing_bytes, ..JournalProgress::default() };
            let facts =
                JournalFacts { progress, forgotten, is_complete: missing_bytes == 0 && indexed >= forgotten };
            let finding = self.check(Time::default() + Duration::from_secs(seconds), facts)?;
            assert!(finding.is_unready, "{finding:?}");
            FindingKind::from_name(&finding.kind)
        }
    }

    fn whole() -> Completeness {
        let mut server = Completeness::default();
        assert_eq!(server.at(0, 10, 10, 0), None);
        server
    }

    #[test]
    fn an_index_that_is_always_a_moment_behind_stays_ready() {
        let mut server = whole();
        for second in 1..100 {
            assert_eq!(server.at(second, 10 * second, 10 * second + 20, 0), None);
        }
    }

    #[test]
    fn an_index_that_is_stuck_is_not_ready_until_it_keeps_up_again() {
        let mut server = whole();
        assert_eq!([1, 11, 12].map(|second| server.at(second, 10, 50, 0)), [None, None, BEHIND]);
        assert_eq!(server.at(13, 50, 90, 0), BEHIND);
        assert_eq!(server.at(14, 90, 100, 0), None);
    }

    #[test]
    fn an_index_that_is_built_again_gets_no_grace() {
        assert_eq!(Completeness::default().at(0, 0, 10, 0), BEHIND, "it was deleted");
        assert_eq!(whole().at(1, 5, 10, 0), BEHIND, "it was damaged");
        let mut replaced = whole();
        replaced.record_snapshot();
        assert_eq!(replaced.at(1, 10, 50, 0), BEHIND);
    }

    #[test]
    fn a_gap_is_not_ready_until_it_is_fetched_and_indexed() {
        let mut server = whole();
        assert_eq!(server.at(1, 10, 10, 7), Some(FindingKind::JournalIncomplete));
        assert_eq!([server.at(2, 10, 20, 0), server.at(3, 20, 20, 0)], [BEHIND, None]);
    }

    #[test]
    fn a_server_is_not_ready_before_it_has_looked_for_its_files() {
        let mut server = Completeness::default();
        let is_unready = [false, true, false].map(|lacks_cold_files| {
            let progress =
                JournalProgress { is_uncompared: true, lacks_cold_files, ..JournalProgress::default() };
            let finding =
                server.check(Time::default(), JournalFacts { progress, forgotten: 0, is_complete: true });
            finding.map(|finding| finding.is_unready)
        });
        assert_eq!(
            is_unready,
            [Some(true), None, Some(false)],
            "J10: at the start, without the volume, with it"
        );
    }

    #[test]
    fn files_that_were_not_compared_with_the_state_are_not_ready() {
        let facts = JournalFacts { progress: JournalProgress::default(), forgotten: 10, is_complete: false };
        let finding = Completeness::default().check(Time::default(), facts).expect("a finding");
        assert!(finding.is(FindingKind::JournalUnchecked) && finding.is_unready);
    }
}
