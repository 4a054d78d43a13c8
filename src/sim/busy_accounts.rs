//! A further bank for some seeds, whose few named accounts are always locked (L11, L12).
//!
//! A read can show a balance that the books never had only while several transactions of its
//! account are in doubt, and end in another order than that of their stamps. The usual load is too
//! thin for that. Here, clients at unequal distances pay and read without waiting for their
//! answers. The same load shows stamps that contradict real time. Every other bank therefore has
//! uneven disks, and clocks that differ by up to the configured offset.
//!
//! Under that load, the time of a shard soon passes every stamp. The run therefore ends with single
//! payments in an idle bank, each of which another client reads as soon as it is acknowledged (J4).

use std::time::Duration;

use crate::base::types::ShardId;
use crate::coordinator::Op;
use crate::ledger::{Account, Amount, Limit, Query, Request};
use crate::sim::chaos::{SeedSummary, Simulation};
use crate::sim::faults::wall_clocks::WallFaults;
use crate::sim::plan::Plan;
use crate::sim::workload::SplitMix64;
use crate::sim::world::network::{Endpoint, Weather};
use crate::sim::world::trace::TraceSink;

/// One in this many seeds simulates the further bank.
const SEEDS_PER_RUN: u64 = 32;
const ACCOUNTS: u64 = 6;
const CLIENTS: u64 = 4;
const PAYMENTS: u64 = 300;
const SINGLE_PAYMENTS: u64 = 12;
const ELECTION_US: u64 = 2_000_000;
const MAX_DELAY_US: u64 = 3_000;
/// The delay of a client whose outcomes arrive long after a near client's query.
const FAR_DELAY_US: u64 = 50_000;
const MAX_PAUSE_US: u64 = 1_000;
/// The factor by which the syncs of one cluster are slower, in an uneven bank.
const SLOWNESS: u64 = 20;

pub(super) fn is_due(seed: u64) -> bool {
    seed % SEEDS_PER_RUN == 13
}

fn is_uneven(seed: u64) -> bool {
    seed / SEEDS_PER_RUN % 2 == 1
}

/// Simulates the bank. Panics with the number of a violated rule.
pub(super) fn run(seed: u64, trace: &TraceSink) -> SeedSummary {
    let rng = &mut SplitMix64::new(seed ^ 0xb057);
    let mut run = Simulation::new(draw_plan(seed, rng), trace.clone(), None);
    run.world.note(|| format!("a bank with busy accounts begins: {:?}", run.plan));
    let clients: Vec<u32> = (0..CLIENTS).map(|_| run.world.add_client()).collect();
    run.pass_time(ELECTION_US);
    for n in 0..ACCOUNTS {
        let opening = run.next_submission(Request::open(&account(n), Limit::NONE));
        run.submit_and_wait(clients[0], opening);
    }
    for client in &clients {
        run.world.network.slow_down(Endpoint::Client(*client), rng.below(MAX_DELAY_US));
    }
    let mut max_pause_us = MAX_PAUSE_US;
    if is_uneven(seed) {
        for server in run.world.options.roster().servers_of(ShardId(1)) {
            run.world.server(server).disk_slowness = SLOWNESS;
        }
        // Payments take longer, and many have to be answered before others are sent.
        max_pause_us *= 8;
    }
    for key in 0..PAYMENTS {
        let client = clients[rng.below(CLIENTS) as usize];
        let payer = rng.below(ACCOUNTS);
        let payee = (payer + 1 + rng.below(ACCOUNTS - 1)) % ACCOUNTS;
        // Large random amounts give each set of payments a balance of its own.
        let amount = Amount(1 + rng.below(1 << 40));
        let payment = run.next_submission(Request::transfer(
            &key.to_string(),
            &account(payer),
            &account(payee),
            amount,
        ));
        run.world.submit(client, payment);
        run.world.submit(client, Op::NamedBalance(account(rng.below(ACCOUNTS))));
        if key % 4 == 0 {
            let accounts = [payer, payee].map(account).into();
            run.world.submit(client, Op::Query(Query::Balances { accounts, at: None }.into()));
        }
        run.pass_time(rng.below(max_pause_us));
    }
    let quiescence_us = run.await_quiescence();

    read_single_payments(&mut run, clients[0], clients[1]);
    run.await_quiescence();
    let is_search_complete = run.world.check_transcripts();
    run.summary(seed, quiescence_us, is_search_complete)
}

/// Lets a distant `writer` pay across shards, and a near `reader` ask for the payer's balance
/// before the outcome arrives. The query omits the payee's shard, whose vote may have the higher
/// stamp. It includes a third shard, because a query of one shard uses no reported time.
fn read_single_payments(run: &mut Simulation, writer: u32, reader: u32) {
    let placement = run.world.options.topology.placement();
    let in_shard = |shard| {
        let mut unused = (ACCOUNTS..).map(account);
        unused.find(|account| account.home(&placement) == Some(ShardId(shard))).expect("names go everywhere")
    };
    let mut accounts = [1, 2, 3].map(in_shard);
    for account in &accounts {
        let opening = run.next_submission(Request::open(account, Limit::NONE));
        run.submit_and_wait(writer, opening);
    }

    run.world.network.slow_down(Endpoint::Client(writer), FAR_DELAY_US);
    run.world.network.slow_down(Endpoint::Client(reader), 0);
    for key in 0..SINGLE_PAYMENTS {
        accounts.rotate_left(1);
        let [payer, payee, bystander] = accounts.clone();
        let payment = run.next_submission(Request::transfer(&key.to_string(), &payer, &payee, Amount(1)));
        run.submit_and_wait(writer, payment);

        let query = Query::Balances { accounts: vec![payer, bystander], at: None };
        run.submit_and_wait(reader, Op::Query(query.into()));
    }
}

fn account(n: u64) -> Account {
    format!("h{n}/EUR").parse().expect("a valid name")
}

fn draw_plan(seed: u64, rng: &mut SplitMix64) -> Plan {
    let mut plan = Plan::with_default_settings(rng, |plan| plan.options.roster().clusters() == 3);
    plan.options.weather = Weather::CALM;
    plan.options.sync_us = (50, 1_000);
    if is_uneven(seed) {
        plan.options.limits.clock_offset = Duration::from_millis([0, 5, 25][rng.below(3) as usize]);
    }
    plan.wall_faults = WallFaults::within(plan.options.limits.clock_offset);
    plan
}
