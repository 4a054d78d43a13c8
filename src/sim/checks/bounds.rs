//! Every figure by which the simulator and the torture bench judge the product.
//!
//! The figures are the manual's, and none is taken from the product's code. If a seed breaks one,
//! either the product or the manual is wrong.
//!
//! To add a bound, write it as a number or as `Duration::from_secs` or `from_millis` of a number,
//! and begin its comment with the rule or page that promises it. Give its figure and its name in
//! one paragraph there, and add a row to the table in `docs/internals/testing.md`. The test
//! `tidy::manual::bounds_of_judges_equal_the_manual` compares all three.

use std::time::Duration;

use crate::base::config::Timeouts;

// ---- After faults -------------------------------------------------------------------------------

/// P6: the time after the last fault within which a bank finishes any work that is due.
pub const HEALING: Duration = Duration::from_secs(60);
/// P6: the time after which clients have found a healed bank again.
pub const RECONNECTION: Duration = Duration::from_secs(4);
/// P6: the time within which a healed bank answers a transfer.
pub const HEALED_REQUEST: Duration = Duration::from_secs(5);
/// P6: the time within which a bank without unfinished work answers a read of a numbered account.
pub const HEALED_READ: Duration = Duration::from_secs(2);
/// Q10: the time after a disturbance within which a loaded bank is back to normal.
pub const RECOVERY: Duration = Duration::from_secs(40);

// ---- Failures beside quick majorities -----------------------------------------------------------

/// P6: the time that quick servers take for a request or an election, beside any timeout.
pub const QUICK_WORK: Duration = Duration::from_millis(200);
/// P6: the election timeouts after which a hung leader has a successor.
pub const FAILOVER_TIMEOUTS: u32 = 2;
/// P6: the in-doubt timeouts after which the locks of a dead coordinator have ended.
pub const ORPHAN_TIMEOUTS: u32 = 2;
/// Q12: the round trips after an election within which payments resume.
pub const RESUMING_ROUND_TRIPS: u32 = 5;

// ---- Slow disks ---------------------------------------------------------------------------------

/// P6: the longest sync with which a cluster keeps its leader.
pub const SLOWEST_SYNC: Duration = Duration::from_secs(2);
/// P6: the syncs to which a slow disk stretches an election timeout.
pub const ELECTION_SYNCS: u32 = 12;
/// P6: the turns to which a slow event loop stretches it.
pub const ELECTION_TURNS: u32 = 3;
/// P6: the longest stretched election timeout.
pub const LONGEST_ELECTION: Duration = Duration::from_secs(24);
/// P6: the syncs within which a slow bank answers a request, or finishes the work left by faults.
pub const SLOW_WORK_SYNCS: u32 = 150;
/// P6: the time that it may take beside those syncs.
pub const SLOW_WORK: Duration = Duration::from_secs(10);
/// P6: the transfers within which a slow leader hands over to a quick peer.
pub const SLOW_LEADER_TRANSFERS: u32 = 48;
/// P6: the time within which a server that writes reports its sick disk.
pub const SICKNESS_REPORT: Duration = Duration::from_secs(15);
/// P6: the time within which other clusters notice that one has lost its quick majority.
pub const SLOWNESS_NOTICE: Duration = Duration::from_secs(2);
/// P6: the time after the last slow turn within which the configured timeouts return.
pub const TIMEOUTS_RETURN: Duration = Duration::from_secs(22);

// ---- Queues -------------------------------------------------------------------------------------

/// Q2: the read timeouts for which a gateway waits before it gives up a request.
pub const ANSWER_READ_TIMEOUTS: u32 = 3;
/// Q2: the unreachable timeouts for which it waits beside those.
pub const ANSWER_UNREACHABLE_TIMEOUTS: u32 = 10;
/// Q2: the time that it may take to notice that a request is overdue.
pub const ANSWER_LATENESS: Duration = Duration::from_millis(500);
/// Q6: the slots that one turn reads from the log.
pub const TURN_SLOTS: u64 = 1024;
/// Q6: the values that one turn reads beyond the bytes of a message.
pub const TURN_EXTRA_VALUES: u64 = 2;
/// Q6: the bytes that a slot takes in the log beside its value.
pub const SLOT_OVERHEAD_BYTES: u64 = 64;
/// Q6: the reads with which one turn checks a file.
pub const CENSUS_READS: u64 = 3;
/// Q6: the number of consecutive turns without input or work at which a loop counts as spinning.
pub const SPINNING_TURNS: u32 = 50;
/// Q7: the copies of one answer that wait for a link.
pub const ANSWER_COPIES: usize = 24;
/// Q10: the factor by which a normal latency exceeds the undisturbed one.
pub const LATENCY_FACTOR: u32 = 2;
/// Q10: the round trips to a distant leader that a request takes beside that.
pub const REQUEST_ROUND_TRIPS: u32 = 6;
/// Q10: the statements that a burst executes beyond those that are answered.
pub const SPARE_STATEMENTS: usize = 3;
/// Q11: the election timeouts within which a server that keeps up has a decided slot.
pub const LAG_TIMEOUTS: u32 = 4;

// ---- Clocks -------------------------------------------------------------------------------------

/// L4: the configured election timeouts by which one wall clock may move the time ahead.
pub const CLOCK_LEAD_TIMEOUTS: u32 = 2;
/// L4: the stretched election timeouts by which it may do so if its server's timer gains too.
pub const TIMER_LEAD_TIMEOUTS: u32 = 5;
/// L4: the share of its TTL by which a reservation may end early, after a doubt about the time.
pub const EARLY_END_PERCENT: u32 = 10;

// ---- The journal --------------------------------------------------------------------------------

/// J2: the time for each file of a journal in which a server that has just started finds damage.
pub const VERIFICATION_PER_FILE: Duration = Duration::from_secs(1);
/// J2: the time for each full file in which later rounds find damage.
pub const LATER_VERIFICATION_PER_FILE: Duration = Duration::from_secs(32);
/// J4: the bytes of entries up to which a shard truncates no page.
pub const PAGE_BYTES: usize = 200_000;
/// R5: the time for which every open reservation lasts after a recovery.
pub const RESERVATION_GRACE: Duration = Duration::from_secs(3600);

// ---- Runs of the simulator ----------------------------------------------------------------------

/// The simulator: the attempts that an import or an export gets in a healed bank.
pub const HEALED_ATTEMPTS: usize = 4;
/// The simulator: the consecutive turns without input in which a server may read its log.
pub const READING_TURNS: u32 = 10_000;
/// The simulator: the events at which a run counts as a livelock.
pub const LIVELOCK_EVENTS: u64 = 3_000_000;
/// The simulator: the events for each server of a large bank, where most events are heartbeats.
pub const LIVELOCK_EVENTS_PER_SERVER: u64 = 200_000;

// ---- Real servers -------------------------------------------------------------------------------

/// Real servers: the median time from the death of a leader to its shard's next commit.
pub const MEDIAN_FAILOVER: Duration = Duration::from_millis(500);
/// Real servers: the 99th percentile of that time.
pub const P99_FAILOVER: Duration = Duration::from_millis(1500);
/// Real servers: the longest wait of a request while a cluster changes without faults.
pub const CHANGE_WAIT: Duration = Duration::from_millis(1000);
/// Real servers: the share of the throughput that remains while one server is throttled.
pub const THROTTLED_PERCENT: u32 = 80;
/// Real servers: the attempts that a split gets once the faults have ended.
pub const SPLIT_ATTEMPTS: usize = 3;
/// Real servers: the share of the peak throughput that remains under overload.
pub const OVERLOADED_PERCENT: u32 = 80;
/// Real servers: the overload, as a multiple of the concurrent requests that reach that share.
pub const OVERLOAD_FACTOR: u32 = 10;
/// Real servers: the share by which memory use varies under a constant overload.
pub const MEMORY_GROWTH_PERCENT: u32 = 10;

/// The time within which a gateway with these configured timeouts answers a request (Q2).
pub fn answer(timeouts: &Timeouts) -> Duration {
    timeouts.read() * ANSWER_READ_TIMEOUTS
        + timeouts.unreachable() * ANSWER_UNREACHABLE_TIMEOUTS
        + ANSWER_LATENESS
}
