//! Simulates the client-facing side of the bank: real gateways, their clients, and an import.
//!
//! Some seeds simulate two further banks after their first one. The *original* has the usual faults
//! and the usual load on named accounts. It also has [`gateways`], which lose answers, die, and
//! exhaust their budgets. Their [`customer`]s speak [`resp`] or [`http`], or call the [`library`]
//! from a [`program`]. The answers to a customer are compared with the sequential model wherever it
//! can predict them. Except for reads of named accounts, they also join the transcript of the run.
//! The [`copy`] then imports an export of the original, under faults of its own, and must give the
//! same answers as the original.
//!
//! Other seeds simulate a bank with gateways under a [`steady`] load, or with [`sick`] servers.
//!
//! Deliberately absent: logins, and the library's relay and lanes, which choose among sockets.

mod answers;
mod copy;
mod customer;
mod gateways;
mod http;
mod library;
mod program;
mod resp;
mod shop;
pub(super) mod sick;
pub(super) mod steady;
mod steps;
mod wires;

use crate::base::config::Limits;
use crate::base::types::Time;
use crate::sim::chaos::{SeedSummary, Simulation};
use crate::sim::checks::bounds;
use crate::sim::faults::wall_clocks::WallFaults;
use crate::sim::plan::{Plan, Swarm};
use crate::sim::workload::SplitMix64;
use crate::sim::world::World;
use crate::sim::world::rollout::Rollout;
use crate::sim::world::trace::TraceSink;
use customer::{Customer, MAX_CUSTOMERS, NUMBERED_ACCOUNTS};
use gateways::Gateways;

/// One in this many seeds simulates the two further banks.
const SEEDS_PER_RUN: u64 = 8;
/// The time between two steps of the faults and the clients.
const STEP_US: u64 = 10_000;
/// The maximum number of customers that are active at the same time.
const ACTIVE_CUSTOMERS: usize = 6;

/// Whether `seed` simulates the two further banks.
pub(super) fn is_due(seed: u64) -> bool {
    seed % SEEDS_PER_RUN == 2
}

/// Simulates the original and its copy. Panics with the number of a violated rule.
pub(super) fn run(seed: u64, trace: &TraceSink) -> [SeedSummary; 2] {
    let mut rng = SplitMix64::new(seed ^ 0xed6e);
    let mut original = Simulation::new(draw_plan(&mut rng, |_| true), trace.clone(), None);
    original.world.note(|| format!("a bank with gateways begins: {:?}", original.plan));
    let customers = serve_customers(&mut original, &mut rng);
    original.await_quiescence();
    original.finish_splits();
    original.world.reads_back = false;
    original.finish_ledger();
    for customer in customers {
        customer.check(&mut original.world);
    }
    original.world.check_pipelines();
    let is_search_complete = original.world.check_transcripts();

    let mut copy = Simulation::new(draw_plan(&mut rng, |plan| plan.splits.is_empty()), trace.clone(), None);
    copy::check(&mut original, &mut copy, &mut rng);
    [original.summary(seed, 0, is_search_complete), copy.summary(seed, 0, true)]
}

/// Draws a usual plan with named accounts that satisfies `is_wanted`. All servers run the current
/// release, and no disk is damaged, wiped or restored. Only the clients of gateways use the
/// numbered accounts.
fn draw_plan(rng: &mut SplitMix64, is_wanted: impl Fn(&Plan) -> bool) -> Plan {
    let mut plan = loop {
        let plan = Plan::draw(rng.next_u64());
        if plan.swarm.ledger > 0 && is_wanted(&plan) {
            break plan;
        }
    };
    plan.swarm = Swarm {
        ledger: 1000,
        wipe: 0,
        image: 0,
        damage: 0,
        journal_damage: 0,
        mislead: 0,
        scenario: 0,
        ..plan.swarm
    };
    plan.options.rollout = Rollout::default().with_witnesses();
    plan.options.has_old_logs = false;
    plan.options.topology.accounts = MAX_CUSTOMERS * NUMBERED_ACCOUNTS;
    plan.later.clear();
    // The model knows of no limit for keys and sessions, and predicts no expiry.
    let Limits { key_ms, attempt_ms, keys, sessions, more_sessions, .. } = Limits::default();
    plan.options.limits = Limits { key_ms, attempt_ms, keys, sessions, more_sessions, ..plan.options.limits };
    plan.wall_faults = WallFaults::default();
    plan.has_huge_amounts = false;
    plan
}

/// Lets customers work while faults strike, heals the bank, and waits for the last answers.
fn serve_customers(run: &mut Simulation, rng: &mut SplitMix64) -> Vec<Customer> {
    let mut gateways = Gateways::new(rng);
    let mut customers: Vec<Customer> = Vec::new();
    while run.world.now.0 < run.plan.chaos_us {
        gateways.run_for(&mut run.world, STEP_US, &mut customers);
        run.disturb();
        run.work();
        gateways.disturb(&mut run.world);
        let number = customers.len() as u64;
        let active = customers.iter().filter(|customer| !customer.is_done()).count();
        // An event exists once an account is open, which shows that the bank supports named
        // accounts.
        if number < MAX_CUSTOMERS && active < ACTIVE_CUSTOMERS && !run.world.checker.events.is_empty() {
            customers.push(Customer::new(number, rng));
        }
        for customer in &mut customers {
            customer.send_next_burst(&mut run.world, &mut gateways.wires, &mut run.ledger.submissions);
        }
    }
    run.heal();
    gateways.heal();

    let end = run.world.now + bounds::HEALING;
    while customers.iter().any(Customer::is_waiting) {
        assert!(run.world.now < end, "P6: a client of a gateway still waits long after healing");
        gateways.run_for(&mut run.world, STEP_US, &mut customers);
        run.pass_time(0);
    }
    gateways.stop(&mut run.world);
    customers
}

/// A client of gateways.
trait GatewayClient {
    /// Handles the replies that have arrived, and any other work that is due.
    fn poll(&mut self, world: &mut World, wires: &mut wires::Wires);

    /// The time at which the next poll is due if nothing arrives.
    fn next_deadline(&self) -> Option<Time>;
}
