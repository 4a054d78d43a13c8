//! Lists a server's committed transactions for an operator, one segment of the log at a time.

use super::state::NodeState;
use crate::journal::RecentEventsQuery;
use crate::shard::history::committed_log::{CommitLister, Listing, Phase};
use crate::transport::admin::command::{AdminReport, CommittedLogReport, LogDetail, refusal_if_disputed};
use crate::wal::SharedDisk;

/// The maximum number of transactions in one report. This many fit into one frame and into a
/// server's memory.
const MAX_TRANSACTIONS: usize = 500_000;
/// The size of an idempotency key or an account name, measured in transactions.
const TEXT_WEIGHT: usize = 4;

/// A listing that is being read from the log.
pub(super) struct ListingJob {
    detail: LogDetail,
    replay: CommitLister,
    listing: Listing,
    /// The size of the listing so far, measured in transactions.
    size: usize,
}

/// The report of a listing. It may still lack the newest events of the journal, which the event
/// loop must not read (Q6).
pub(super) struct Listed {
    report: AdminReport,
    events: Option<RecentEventsQuery>,
}

impl From<AdminReport> for Listed {
    fn from(report: AdminReport) -> Listed {
        Listed { report, events: None }
    }
}

impl Listed {
    pub(super) fn finish(mut self, disk: &impl SharedDisk) -> AdminReport {
        if let AdminReport::Log(log) = &mut self.report {
            log.events = self.events.map(|query| query.read(disk));
        }
        self.report
    }
}

impl ListingJob {
    pub(super) fn new<D: SharedDisk>(detail: LogDetail, state: &NodeState<D>) -> ListingJob {
        let with_phases = matches!(detail, LogDetail::Full { with_phases: true, .. });
        let replay = CommitLister::new(&state.wal, state.shard.bank().applied()).with_phases(with_phases);
        ListingJob { detail, replay, listing: Listing::default(), size: 0 }
    }

    /// Reads the next part. Returns the report once the listing is complete or has failed.
    pub(super) fn advance<D: SharedDisk>(&mut self, state: &mut NodeState<D>) -> Option<Listed> {
        let me = state.shard.id();
        let (mut part, is_last) = match self.replay.advance(&state.wal, &state.shard) {
            _ if state.shard.is_silent() => return refusal_if_disputed(&state.shard).map(Listed::from),
            Ok(read) => read,
            // This damage affects only the history. The core detects damage to its own state by
            // itself.
            Err(e) => {
                state.damage.push(e.what());
                return Some(AdminReport::Failed(format!("{me}: {}", e.what())).into());
            }
        };
        if self.detail == LogDetail::Transfers {
            part.keys.clear();
        }
        self.size += size_of_part(&part);
        if self.size > MAX_TRANSACTIONS {
            return Some(AdminReport::Failed(format!(
                "{me}: its log has more than {MAX_TRANSACTIONS} transactions; list them where its directory is, with \
                 `bank log DIR`"
            )).into());
        }
        self.listing.append(part);
        is_last.then(|| self.report(state))
    }

    fn report<D: SharedDisk>(&mut self, state: &NodeState<D>) -> Listed {
        let keys = self.listing.take_keys();
        let phases = std::mem::take(&mut self.listing.phases);
        let listing = std::mem::take(&mut self.listing);
        let keys = if self.detail == LogDetail::Transfers { None } else { Some(keys) };
        let mut log = CommittedLogReport { listing, keys, phases, ..CommittedLogReport::default() };
        let mut events = None;
        if let LogDetail::Full { journal_end, .. } = self.detail {
            events = Some(RecentEventsQuery::new(&state.shard, journal_end));
            log.ballots = self.replay.ballots().clone();
        }
        Listed { report: AdminReport::Log(Box::new(log)), events }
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
