//! A further bank for some seeds, whose load goes on after each disturbance (Q10 to Q12).
//!
//! A bank that drains once its load stops may still never catch up while the load lasts. So a
//! [`Shop`] keeps sending at a rate that the bank can carry. The first seconds show the undisturbed
//! latencies. After each disturbance, the latencies must come back near those, and every server
//! must catch up and vote.
//!
//! Half of the runs have slow reads and bursts of statements. The others have servers at unequal
//! distances, one of which gets a new disk. All have the usual faults, and a leader that hangs.

use std::time::Duration;

use super::STEP_US;
use super::gateways::Gateways;
use super::shop::{Attempt, Job, STATEMENT_LINES, Shop};
use crate::base::config::Timeouts;
use crate::base::types::{NodeId, ShardId, Slot, Time};
use crate::coordinator::Op;
use crate::sim::chaos::{SeedSummary, Simulation};
use crate::sim::checks::bounds;
use crate::sim::faults::wall_clocks::WallFaults;
use crate::sim::plan::Plan;
use crate::sim::workload::SplitMix64;
use crate::sim::world::network::{Endpoint, Weather};
use crate::sim::world::trace::TraceSink;

/// One in this many seeds simulates the further bank.
const SEEDS_PER_RUN: u64 = 32;
const SECOND_US: u64 = 1_000_000;
/// The time over which latencies are judged.
const PERIOD_US: u64 = 2 * SECOND_US;
const BURST: usize = 60;
/// These statements wait long enough to be sent again, and are still answered in time.
const STALLED_BURST: usize = 8;
const SHARD: ShardId = ShardId(1);
const FAR_SERVER: NodeId = NodeId(3);

pub(in crate::sim) fn is_due(seed: u64) -> bool {
    seed % SEEDS_PER_RUN == 5
}

/// Simulates the bank. Panics with the number of a violated rule.
pub(in crate::sim) fn run(seed: u64, trace: &TraceSink) -> SeedSummary {
    let has_regions = (seed / SEEDS_PER_RUN).is_multiple_of(2);
    let mut bank = LoadedBank::start(&mut SplitMix64::new(seed ^ 0x57ea), has_regions, trace);
    if has_regions {
        assert!(bank.run.lose_disk(FAR_SERVER), "a healthy cluster can spare a disk");
        bank.await_normal("a new disk");
    } else {
        bank.check_burst(BURST);
        bank.stall_reports();
        bank.check_burst(STALLED_BURST);
    }
    bank.check_hung_leader();
    bank.inject_faults();
    bank.await_normal("the faults");
    bank.gateways.stop(&mut bank.run.world);
    bank.run.summary(seed, 0, true)
}

struct LoadedBank {
    run: Simulation,
    gateways: Gateways,
    shop: Shop,
    /// The round trip to each server of the first cluster.
    round_trips_us: [u64; 3],
    /// The requests of the undisturbed bank.
    undisturbed: Vec<Attempt>,
}

fn draw_plan(rng: &mut SplitMix64, has_regions: bool) -> Plan {
    let mut plan = Plan::with_default_settings(rng, |plan| {
        let roster = plan.options.roster();
        roster.cluster_size() == 3 && roster.clusters() == 1
    });
    plan.options.weather = Weather::CALM;
    plan.options.sync_us = (50, 500);
    plan.wall_faults = WallFaults::default();
    plan.seek_us = 0;
    if !has_regions {
        // A statement then needs many files, and the key of a hold is soon only in the index.
        plan.options.limits.journal_file_bytes = 1024;
        plan.options.limits.digest_slots = 4;
        plan.seek_us = 4_000 + rng.below(3_000);
    }
    plan
}

impl LoadedBank {
    /// Fills a bank, starts its load, and measures its latencies.
    fn start(rng: &mut SplitMix64, has_regions: bool, trace: &TraceSink) -> LoadedBank {
        let mut run = Simulation::new(draw_plan(rng, has_regions), trace.clone(), None);
        run.world.note(|| format!("a bank under steady load begins: {:?}", run.plan));
        let client = run.world.add_client();
        run.pass_time(PERIOD_US);
        let shop = Shop::between(["buyer/EUR", "shop/EUR"].map(|name| name.parse().expect("a valid name")));
        for request in shop.openings() {
            run.submit_and_wait(client, Op::ledger(request));
        }
        let far_us = [70_000, 150_000, 200_000, 300_000][rng.below(4) as usize];
        if has_regions {
            run.world.connect_timeout_us += far_us;
        }
        let mut bank = LoadedBank {
            run,
            gateways: Gateways::healthy(rng),
            shop,
            round_trips_us: if has_regions { [0, rng.below(10_000), far_us] } else { [0; 3] },
            undisturbed: Vec::new(),
        };
        for line in 0..2 * STATEMENT_LINES {
            bank.pass_time(STEP_US);
            bank.shop.send(if line % 8 == 0 { Job::Hold } else { Job::Payment }, &mut bank.gateways.wires);
        }
        bank.place_servers();
        bank.pass_time(PERIOD_US);
        let now = bank.now();
        // Each payment takes a slot, and one round trip then holds more than a leader has open.
        bank.shop.repeat(now, Job::Payment, if has_regions { (far_us / 100).max(1_500) } else { 100_000 });
        bank.shop.repeat(now, Job::Hold, SECOND_US / 2);
        bank.shop.repeat(now, Job::Capture, SECOND_US / 2);
        bank.shop.repeat(now, Job::Statement, 1_600_000);
        bank.undisturbed = bank.watch_period();
        bank
    }

    fn now(&self) -> Time {
        self.run.world.now
    }

    fn place_servers(&mut self) {
        for (server, round_trip_us) in (1..).map(NodeId).zip(self.round_trips_us) {
            self.run.world.network.slow_down(Endpoint::Server(server), round_trip_us / 2);
        }
    }

    fn pass_time(&mut self, length_us: u64) {
        self.gateways.run_for(&mut self.run.world, length_us, std::slice::from_mut(&mut self.shop));
    }

    /// The established leader with the highest ballot.
    fn leader(&self) -> Option<NodeId> {
        let running = self.run.world.servers.values().filter_map(|server| server.running_if_up());
        let leaders = running.map(|running| running.shard.replica()).filter(|one| one.phase1_decided());
        leaders.map(|replica| replica.promised()).max()?.leader()
    }

    /// Lets one period pass, and returns its requests once they are answered.
    fn watch_period(&mut self) -> Vec<Attempt> {
        let first = self.shop.attempts.len();
        self.pass_time(PERIOD_US);
        self.await_answers(first)
    }

    /// Returns the requests from the index `first` until now, once they are answered.
    fn await_answers(&mut self, first: usize) -> Vec<Attempt> {
        let period = first..self.shop.attempts.len();
        let end = self.now();
        while self.shop.waits_since().is_some_and(|since| since <= end) {
            self.pass_time(STEP_US);
        }
        self.shop.attempts[period].to_vec()
    }

    /// Describes a request that has failed or was too slow, if there is one.
    fn find_slow(&self, attempts: &[Attempt], jobs: &[Job]) -> Option<String> {
        let latency = |attempt: &Attempt| attempt.served.map(|served| served.since(attempt.sent));
        // A capture takes four round trips to a far leader, and may wait for a free slot.
        let round_trip_us = self.leader().map_or(0, |leader| self.round_trips_us[usize::from(leader.0) - 1]);
        let distance = Duration::from_micros(round_trip_us) * bounds::REQUEST_ROUND_TRIPS;

        jobs.iter().find_map(|job| {
            let usual = self.undisturbed.iter().filter(|one| one.job == *job).filter_map(latency).max();
            let usual = usual.expect("the undisturbed bank serves every job");
            let limit = usual * bounds::LATENCY_FACTOR + bounds::QUICK_WORK + distance;
            let is_slow = |one: &&Attempt| one.job == *job && latency(one).is_none_or(|took| took > limit);
            attempts.iter().find(is_slow).map(|slow| format!("{slow:?} is not served within {limit:?}"))
        })
    }

    /// Returns a server that could not stand in for another one, or lacks the slot `decided`.
    fn find_lagging(&self, decided: Slot) -> Option<NodeId> {
        self.run.world.options.roster().servers().find(|id| {
            let shard = self.run.world.servers[id].running_if_up().map(|running| &running.shard);
            shard.is_none_or(|shard| {
                shard.bank().applied() < decided
                    || shard.is_behind()
                    || !shard.replica().is_voter()
                    || shard.journal_progress().missing_bytes > 0
            })
        })
    }

    fn await_normal(&mut self, after: &str) {
        let end = self.now() + bounds::RECOVERY;
        let lag_us = (Timeouts::default().election() * bounds::LAG_TIMEOUTS).as_micros() as u64;
        loop {
            self.run.pass_time(0);
            let is_last = self.now() > end;
            let decided = self.run.world.checker.decided(SHARD);
            let first = self.shop.attempts.len();
            self.pass_time(lag_us);
            let lagging = self.find_lagging(decided);

            self.pass_time(PERIOD_US - lag_us);
            let attempts = self.await_answers(first);
            let slow = self.find_slow(&attempts, &[Job::Payment, Job::Hold, Job::Capture, Job::Statement]);
            match (slow, lagging) {
                (None, None) => return,
                (_, Some(server)) => assert!(!is_last, "Q11: {server} does not catch up after {after}"),
                (Some(slow), _) => assert!(!is_last, "Q10: long after {after}, {slow}"),
            }
        }
    }

    /// Stalls the leader's reports for a little longer than a coordinator waits for them.
    fn stall_reports(&mut self) {
        let leader = self.leader().expect("a normal bank has a leader");
        let timeouts = Timeouts::default();
        let length = timeouts.read() + timeouts.unreachable() + bounds::QUICK_WORK;
        self.run.world.stall_reports(leader, length.as_micros() as u64);
    }

    /// Checks that a burst of statements delays no payment, and that each is executed once.
    fn check_burst(&mut self, statements: usize) {
        let first = self.shop.attempts.len();
        let executed_before = self.run.world.executed_reports;
        for _ in 0..statements {
            self.shop.send(Job::Statement, &mut self.gateways.wires);
        }
        let beside_burst = self.watch_period();
        if let Some(slow) = self.find_slow(&beside_burst, &[Job::Payment, Job::Hold, Job::Capture]) {
            panic!("Q10: beside a burst of statements, {slow}");
        }
        self.await_normal("a burst");
        let is_served = |one: &&Attempt| one.job == Job::Statement && one.served.is_some();
        let served = self.shop.attempts[first..].iter().filter(is_served).count();
        let executed = self.run.world.executed_reports - executed_before;
        // One statement may be under way at each end, and one copy may cross its answer.
        assert!(
            executed <= served + bounds::SPARE_STATEMENTS,
            "Q10: {executed} statements were executed, and {served} were served"
        );
    }

    /// Checks that payments resume as soon as a hung leader has a successor.
    fn check_hung_leader(&mut self) {
        let timeouts = Timeouts::default();
        let [.., far_us] = self.round_trips_us;
        // An election needs a majority within the election timeout.
        if far_us >= timeouts.election().as_micros() as u64 {
            return;
        }
        let hung = self.leader().expect("a normal bank has a leader");
        let resumes = Time(self.now().0 + 2 * PERIOD_US);
        self.run.world.stall(hung, 2 * PERIOD_US);
        while self.leader() == Some(hung) && self.now() < resumes {
            self.pass_time(STEP_US);
        }
        let elected = self.now();
        let limit = bounds::QUICK_WORK + Duration::from_micros(far_us) * bounds::RESUMING_ROUND_TRIPS;
        self.pass_time(limit.as_micros() as u64);
        let has_resumed =
            self.shop.attempts.iter().any(|one| one.job == Job::Payment && one.served >= Some(elected));
        assert!(has_resumed, "Q12: no payment is served {limit:?} after the hung {hung} has a successor");
        self.await_normal("a hung leader");
    }

    fn inject_faults(&mut self) {
        for _ in 0..PERIOD_US / STEP_US {
            self.run.disturb();
            self.pass_time(STEP_US);
        }
        self.run.heal_all();
        self.place_servers();
    }
}
