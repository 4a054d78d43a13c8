//! Lists a server's committed transactions for an operator, one segment of the log at a time.

use super::state::NodeState;
use crate::journal::RecentEventsQuery;
use crate::shard::history::committed_log::{CommitLister, Listing, Phase};
use crate::transport::admin::command::{AdminReport, CommittedLogReport, refusal_if_disputed};
use crate::wal::{Ballots, SharedDisk};

/// The maximum number of transactions in one report. This many fit into one frame and into a
/// server's memory.
const MAX_TRANSACTIONS: usize = 500_000;
/// The size of an idempotency key or an account name, measured in transactions.
const TEXT_WEIGHT: usize = 4;

/// A listing that is being read from the log.
pub(super) struct ListingJob {
    journal_end: u64,
    replay: CommitLister,
    listing: Listing,
    /// The size of the listing so far, measured in transactions.
    size: usize,
}

/// The end of a listing.
pub(super) enum Listed {
    Failed(AdminReport),
    /// It still lacks the newest events of the journal, which the event loop must not read (Q6).
    Complete(Box<(Listing, Ballots, RecentEventsQuery)>),
}

impl Listed {
    pub(super) fn finish(self, disk: &impl SharedDisk) -> AdminReport {
        let (mut listing, ballots, query) = match self {
            Listed::Failed(report) => return report,
            Listed::Complete(parts) => *parts,
        };

        let keys = listing.take_keys();
        let phases = std::mem::take(&mut listing.phases);
        let events = query.read(disk);
        AdminReport::Log(Box::new(CommittedLogReport { listing, keys, events, phases, ballots }))
    }
}

impl ListingJob {
    pub(super) fn new<D: SharedDisk>(
        with_phases: bool,
        journal_end: u64,
        state: &NodeState<D>,
    ) -> ListingJob {
        let replay = CommitLister::new(&state.wal, state.shard.bank().applied()).with_phases(with_phases);
        ListingJob { journal_end, replay, listing: Listing::default(), size: 0 }
    }

    /// Reads the next part. Returns the report once the listing is complete or has failed.
    pub(super) fn advance<D: SharedDisk>(&mut self, state: &mut NodeState<D>) -> Option<Listed> {
        let me = state.shard.id();
        let (part, is_last) = match self.replay.advance(&state.wal, &state.shard) {
            _ if state.shard.is_silent() => return refusal_if_disputed(&state.shard).map(Listed::Failed),
            Ok(read) => read,
            // This damage affects only the history. The core detects damage to its own state by
            // itself.
            Err(e) => {
                state.damage.push(e.what());
                return Some(Listed::Failed(AdminReport::Failed(format!("{me}: {}", e.what()))));
            }
        };
        self.size += size_of_part(&part);
        if self.size > MAX_TRANSACTIONS {
            return Some(Listed::Failed(AdminReport::Failed(format!(
                "{me}: its log has more than {MAX_TRANSACTIONS} transactions; list them where its directory is, with \
                 `bank log DIR`"
            ))));
        }
        self.listing.append(part);
        is_last.then(|| self.report(state))
    }

    fn report<D: SharedDisk>(&mut self, state: &NodeState<D>) -> Listed {
        let query = RecentEventsQuery::new(&state.shard, self.journal_end);
        Listed::Complete(Box::new((std::mem::take(&mut self.listing), self.replay.ballots().clone(), query)))
    }
}

fn size_of_part(part: &Listing) -> usize {
    let phases = part.phases.iter().map(|entry| match &entry.phase {
        Phase::Prepare(transfers) => transfers.len(),
        Phase::PrepareNamed(transfers) => 2 * TEXT_WEIGHT * transfers.len(),
        Phase::Commit | Phase::Abort => 1,
    });
    part.committed.len() + TEXT_WEIGHT * part.keys.len() + phases.sum::<usize>()
}
