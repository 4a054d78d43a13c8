//! A further bank for some seeds, in which a failure strikes beside a *sick* server, whose syncs
//! take about a second (P6).
//!
//! A [`Shop`] keeps paying between named accounts of two clusters. The third cluster takes no part
//! in these payments, and a second shop pays into it now and then. The judge knows which disks are
//! sick, and reads no timeout from a server. While the clusters of a request have quick majorities,
//! it allows only what the *configured* timeouts need. Any other request may be slow, but must
//! succeed.

use std::time::Duration;

use super::STEP_US;
use super::gateways::Gateways;
use super::shop::{Attempt, Job, Shop};
use crate::base::config::limits::SEGMENT_BYTES;
use crate::base::config::{Limits, Timeouts};
use crate::base::types::{NodeId, ShardId, Time, TxnId};
use crate::coordinator::Op;
use crate::ledger::Account;
use crate::net::redial::REDIAL_BACKOFF;
use crate::shard::{DiskSpeed, Shard};
use crate::sim::chaos::{SeedSummary, Simulation};
use crate::sim::checks::bounds;
use crate::sim::faults::power::StopCause;
use crate::sim::faults::wall_clocks::WallFaults;
use crate::sim::plan::Plan;
use crate::sim::workload::SplitMix64;
use crate::sim::world::network::Weather;
use crate::sim::world::trace::TraceSink;

/// One in this many seeds simulates the further bank.
const SEEDS_PER_RUN: u64 = 16;
const SECOND_US: u64 = 1_000_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Sickness {
    /// A minority of the payer's cluster is sick.
    Minority,
    /// It was sick until a moment before the failure.
    Recovered,
    /// The third cluster has a bare majority, and one server of that is sick.
    ThirdCluster,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Failure {
    /// The process of the payer's leader ends, so its host refuses connections.
    LeaderDies,
    LeaderHangs,
    /// A quick follower in the payer's cluster hangs.
    FollowerHangs,
    GatewayDies,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    servers: u16,
    sickness: Sickness,
    failure: Failure,
}

impl Case {
    /// Consecutive numbers go through all cases.
    fn numbered(number: u64) -> Case {
        use Failure::*;
        use Sickness::*;
        let number = number as usize;
        Case {
            servers: [3, 5][number % 2],
            sickness: [Minority, Recovered, ThirdCluster][number / 2 % 3],
            failure: [LeaderDies, LeaderHangs, FollowerHangs, GatewayDies][number / 6 % 4],
        }
    }
}

pub(in crate::sim) fn is_due(seed: u64) -> bool {
    seed % SEEDS_PER_RUN == 1
}

/// Simulates the bank. Panics with the number of a violated rule.
pub(in crate::sim) fn run(seed: u64, trace: &TraceSink) -> SeedSummary {
    run_case(seed, Case::numbered(seed / SEEDS_PER_RUN), trace)
}

fn run_case(seed: u64, case: Case, trace: &TraceSink) -> SeedSummary {
    let mut bank = SickBank::start(&mut SplitMix64::new(seed ^ 0x51c4), case, trace);
    bank.fall_sick();
    bank.pass_time(bounds::SICKNESS_REPORT.as_micros() as u64);
    bank.check_reports();

    bank.open_shops();
    bank.check_payments(2 * SECOND_US, bounds::QUICK_WORK);
    if case.sickness == Sickness::Recovered {
        bank.recover();
    }
    match case.failure {
        Failure::LeaderDies | Failure::LeaderHangs => bank.check_failover(),
        Failure::FollowerHangs => bank.check_leader_stays(),
        Failure::GatewayDies => bank.check_locks_end(),
    }

    bank.gateways.stop(&mut bank.run.world);
    bank.run.summary(seed, 0, true)
}

struct SickBank {
    run: Simulation,
    case: Case,
    gateways: Gateways,
    /// The shop that pays from `payer` to `payee`, and the one that pays from `payee` to `third`.
    shops: [Shop; 2],
    payer: ShardId,
    payee: ShardId,
    third: ShardId,
    sick: Vec<NodeId>,
    /// The servers that are down or hang.
    failed: Vec<NodeId>,
}

fn draw_plan(rng: &mut SplitMix64, servers: u16) -> Plan {
    let mut plan = Plan::with_default_settings(rng, |plan| {
        plan.options.topology.clusters == 3 && plan.options.topology.servers_per_cluster == servers
    });
    // With the usual tiny segments, a backlog would take a dozen syncs in one turn.
    plan.options.segment_bytes = SEGMENT_BYTES;
    plan.options.limits = Limits::default();
    plan.options.weather = Weather::CALM;
    plan.options.sync_us = (400, 500);
    plan.wall_faults = WallFaults::default();
    plan.seek_us = 0;
    plan.thread_lag_us = 0;
    plan.refuses_connections = true;
    plan
}

impl SickBank {
    fn start(rng: &mut SplitMix64, case: Case, trace: &TraceSink) -> SickBank {
        let mut run = Simulation::new(draw_plan(rng, case.servers), trace.clone(), None);
        run.world.note(|| format!("a bank with sick servers begins: {case:?}, {:?}", run.plan));
        let first = rng.below(3) as u16;
        let [payer, payee, third] = [0, 1, 2].map(|n| ShardId(1 + (first + n) % 3));

        let placement = run.world.options.topology.placement();
        let account = |name: &str, shard| {
            let mut names = (0..).map(|n| format!("{name}{n}/EUR").parse::<Account>().expect("a valid name"));
            names.find(|account| account.home(&placement) == Some(shard)).expect("names go everywhere")
        };
        let shops = [
            Shop::between([account("buyer", payer), account("shop", payee)]),
            Shop::between([account("guest", payee), account("hotel", third)]),
        ];

        // L4: no slowness may make a leader believe its clock, if that is seconds ahead.
        if rng.one_in(2) {
            let roster = run.world.options.roster();
            for shard in roster.shards() {
                let server = roster.servers_of(shard).nth(rng.below(case.servers.into()) as usize);
                let ahead_us = SECOND_US + rng.below(9 * SECOND_US);
                run.world.set_wall_clock(server.expect("a server of the cluster"), ahead_us as i64);
            }
        }

        let client = run.world.add_client();
        run.pass_time(2 * SECOND_US);
        for request in shops.iter().flat_map(Shop::openings) {
            run.submit_and_wait(client, Op::ledger(request));
        }
        let gateways = Gateways::healthy(rng);
        SickBank { run, case, gateways, shops, payer, payee, third, sick: Vec::new(), failed: Vec::new() }
    }

    fn now(&self) -> Time {
        self.run.world.now
    }

    fn pass_time(&mut self, length_us: u64) {
        self.gateways.run_for(&mut self.run.world, length_us, &mut self.shops);
    }

    fn core(&self, server: NodeId) -> &Shard {
        &self.run.world.servers[&server].running.as_ref().expect("it runs").shard
    }

    fn live_servers(&self, shard: ShardId) -> Vec<NodeId> {
        self.run.world.options.roster().servers_of(shard).filter(|id| !self.failed.contains(id)).collect()
    }

    fn quick_servers(&self, shard: ShardId) -> Vec<NodeId> {
        self.live_servers(shard).into_iter().filter(|id| !self.sick.contains(id)).collect()
    }

    fn has_quick_majority(&self, shard: ShardId) -> bool {
        self.quick_servers(shard).len() >= self.run.world.options.roster().majority()
    }

    fn leader(&self, shard: ShardId) -> NodeId {
        let leader = self.live_servers(shard).into_iter().find(|id| self.core(*id).replica().is_leader());
        leader.unwrap_or_else(|| panic!("P6: {shard} has no leader in {:?}", self.case))
    }

    fn any_quick_follower(&mut self, shard: ShardId) -> NodeId {
        let leader = self.leader(shard);
        let followers = Vec::from_iter(self.quick_servers(shard).into_iter().filter(|id| *id != leader));
        followers[self.run.below(followers.len() as u64) as usize]
    }

    fn kill(&mut self, server: NodeId) {
        self.run.world.stop(server, StopCause::ProcessDies);
        self.failed.push(server);
    }

    fn hang(&mut self, server: NodeId) {
        self.run.world.stall(server, 1000 * SECOND_US);
        self.failed.push(server);
    }

    fn fall_sick(&mut self) {
        let spare = self.run.world.options.roster().spare() as u64;
        let (shard, count) = match self.case.sickness {
            Sickness::Minority | Sickness::Recovered => {
                (self.payer, 1 + u64::from(self.run.chance(250)) % spare)
            }
            Sickness::ThirdCluster => {
                for _ in 0..spare {
                    let server = self.any_quick_follower(self.third);
                    self.kill(server);
                }
                (self.third, 1)
            }
        };

        for _ in 0..count {
            let server = self.any_quick_follower(shard);
            let slowness = 1000 + self.run.below(2500);
            self.run.world.slow_disk(server, slowness);
            self.sick.push(server);
        }
        // A server finds its disk slow only when it writes.
        let hosts = self.quick_servers(self.payee);
        self.gateways.move_to(&mut self.run.world, hosts);
        self.pass_time(SECOND_US);
        for shop in &mut self.shops {
            shop.send(Job::Payment, &mut self.gateways.wires);
        }
    }

    fn recover(&mut self) {
        for server in std::mem::take(&mut self.sick) {
            self.run.world.slow_disk(server, 1);
        }
        // The turns that have begun are still slow.
        self.check_payments(5 * SECOND_US, bounds::QUICK_WORK);
    }

    /// Checks that exactly the sick servers report that, and know whether their cluster needs them.
    fn check_reports(&self) {
        for shard in [self.payer, self.payee, self.third] {
            for server in self.live_servers(shard) {
                let local = self.run.world.servers[&server].clock.local(self.now());
                let expected = match self.sick.contains(&server) {
                    true => DiskSpeed::Sick { is_needed: !self.has_quick_majority(shard) },
                    false => DiskSpeed::Usual,
                };
                assert_eq!(self.core(server).disk_speed(local), expected, "P6: the disk of {server}");
            }
        }
    }

    /// Starts new gateways on a quick server that will not fail, and the regular payments.
    fn open_shops(&mut self) {
        let shard = if self.run.chance(750) { self.third } else { self.payee };
        let hosts = self.quick_servers(shard);
        self.gateways.move_to(&mut self.run.world, hosts);
        self.pass_time(SECOND_US / 10);

        let now = self.now();
        self.shops[0].repeat(now, Job::Payment, 50_000);
        self.shops[1].repeat(now, Job::Payment, 2 * SECOND_US);
    }

    /// Lets `length_us` pass, and checks that all payments of that time succeed. Those of the first
    /// shop may take `limit`, unless its payer lacks a quick majority.
    fn check_payments(&mut self, length_us: u64, limit: Duration) {
        self.check_payments_since(self.now(), length_us, limit);
    }

    /// Like [`SickBank::check_payments`], and includes the payments from `begun` on.
    fn check_payments_since(&mut self, begun: Time, length_us: u64, limit: Duration) {
        self.pass_time(length_us);
        let end = self.now();
        while self.shops.iter().filter_map(Shop::waits_since).any(|since| since <= end) {
            self.pass_time(STEP_US);
        }

        let answer = bounds::answer(&Timeouts::default());
        // Until they notice a slow cluster, the recoverers of the others may abort payments.
        let first = match self.has_quick_majority(self.payer) {
            true => (begun, limit),
            false => (begun + bounds::SLOWNESS_NOTICE + bounds::QUICK_WORK, answer),
        };
        for (shop, (begun, limit)) in self.shops.iter().zip([first, (begun, answer)]) {
            let is_late = |one: &&Attempt| one.served.is_none_or(|served| served > one.sent + limit);
            let mut attempts = shop.attempts.iter().filter(|one| (begun..=end).contains(&one.sent));
            if let Some(late) = attempts.find(is_late) {
                panic!("P6: {late:?} is not served within {limit:?} in {:?}", self.case);
            }
        }
    }

    fn check_failover(&mut self) {
        let leader = self.leader(self.payer);
        let failed_at = self.now();
        let timers = if self.case.failure == Failure::LeaderDies {
            self.kill(leader);
            // The leader's last frames may arrive after the first refusal. Real servers dial again.
            self.pass_time(REDIAL_BACKOFF.as_micros() as u64);
            self.run.world.refuse_peers(leader);
            Duration::ZERO
        } else {
            self.hang(leader);
            Timeouts::default().election() * bounds::FAILOVER_TIMEOUTS
        };
        // A sick server needs that long to come back with a campaign of its own.
        self.check_payments_since(failed_at, 8 * SECOND_US, timers + bounds::QUICK_WORK);
    }

    fn check_leader_stays(&mut self) {
        let ballot = |bank: &SickBank| bank.core(bank.leader(bank.payer)).replica().promised();
        let before = ballot(self);
        let follower = self.any_quick_follower(self.payer);
        self.hang(follower);
        self.check_payments(8 * SECOND_US, bounds::QUICK_WORK);
        assert_eq!(ballot(self), before, "P6: a leader with a live majority has changed in {:?}", self.case);
    }

    /// The transactions of the first shop that are in doubt at its payer.
    fn in_doubt(&self) -> Vec<TxnId> {
        self.core(self.leader(self.payer)).bank().locks().iter().map(|(id, _)| id).collect()
    }

    fn check_locks_end(&mut self) {
        let end = Time(self.now().0 + SECOND_US);
        while self.in_doubt().is_empty() {
            assert!(self.now() < end, "the shop's payments lock their accounts");
            self.pass_time(100);
        }
        let orphans = self.in_doubt();
        let hosts = self.quick_servers(self.third);
        self.gateways.move_to(&mut self.run.world, hosts);

        self.pass_time(STEP_US);
        let limit = Timeouts::default().in_doubt() * bounds::ORPHAN_TIMEOUTS + bounds::QUICK_WORK;
        self.pass_time(limit.as_micros() as u64);
        let is_over = !self.in_doubt().iter().any(|id| orphans.contains(id));
        assert!(is_over, "P6: a dead gateway's locks last over {limit:?} in {:?}", self.case);
        self.check_payments(SECOND_US, bounds::QUICK_WORK);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a case with several seeds, so that each shard has each part.
    fn check(servers: u16, sickness: Sickness, failure: Failure) {
        for seed in 0..4 {
            run_case(seed, Case { servers, sickness, failure }, &TraceSink::Off);
        }
    }

    #[cfg_attr(feature = "full", test)]
    fn a_sick_follower_delays_no_failover() {
        check(5, Sickness::Minority, Failure::LeaderHangs);
    }

    #[cfg_attr(feature = "full", test)]
    fn a_refused_connection_starts_an_election_at_once() {
        check(5, Sickness::Minority, Failure::LeaderDies);
    }

    /// The leader of this seed dies while an `Accept` is on its way.
    #[cfg_attr(feature = "full", test)]
    fn the_last_frames_of_a_dead_leader_delay_no_election() {
        let case = Case { servers: 5, sickness: Sickness::Minority, failure: Failure::LeaderDies };
        run_case(5393, case, &TraceSink::Off);
    }

    #[cfg_attr(feature = "full", test)]
    fn a_leader_stays_when_it_comes_to_need_a_sick_follower() {
        check(3, Sickness::Minority, Failure::FollowerHangs);
    }

    #[cfg_attr(feature = "full", test)]
    fn payments_succeed_while_a_sick_follower_helps_to_elect_a_leader() {
        check(3, Sickness::Minority, Failure::LeaderHangs);
    }

    #[cfg_attr(feature = "full", test)]
    fn a_sick_cluster_prolongs_no_lock_of_others() {
        check(3, Sickness::ThirdCluster, Failure::GatewayDies);
    }

    #[cfg_attr(feature = "full", test)]
    fn a_gateway_in_a_sick_cluster_soon_leaves_the_hung_leader_of_another() {
        check(3, Sickness::ThirdCluster, Failure::LeaderHangs);
    }
}
