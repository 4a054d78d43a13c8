//! Pipelines against the states of three shards.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::shards::{SHIPPED, Shards};
use super::*;
use crate::bank::command::{Deadline, Intent, Ttl};
use crate::base::config::rules::SERVING_LEVEL;
use crate::base::config::{Locks, Rules};
use crate::calls::NumberedRequest;
use crate::ledger::{self, Account, Amount, Limit, Stamp};

const THREE: Topology = Topology { clusters: 3, servers_per_cluster: 1, accounts: 9, initial_balance: 1000 };

impl Shards {
    /// The coordinator has a session, and each shard has an open named account without a limit.
    pub(super) fn new(rules: Rules) -> Shards {
        let mut shards = Shards::found(THREE, 3, rules);
        shards.run((1..=3).map(|shard| Op::ledger(ledger::Request::open(&named(shard), Limit::NONE))));
        shards
    }
}

fn transfer(from: u64, to: u64, amount: i64) -> Transfer {
    Transfer { from: AccountId(from), to: AccountId(to), amount }
}

pub(super) fn pay(from: u64, to: u64, amount: i64) -> Op {
    Op::Transfer(transfer(from, to, amount))
}

pub(super) fn named(shard: u16) -> Account {
    let is_there = |account: &Account| account.home(&THREE.placement()) == Some(ShardId(shard));
    (0..).map(|n| format!("{n}/EUR").parse().expect("a name")).find(is_there).expect("some name")
}

/// The account of D1 pays `world`, D2 and D3 in turn.
pub(super) fn payout(number: u16) -> Op {
    let payee = if number.is_multiple_of(3) { named(1).world() } else { named(1 + number % 3) };
    Op::ledger(ledger::Request::transfer(&number.to_string(), &named(1), &payee, Amount(1)))
}

fn random_op(rng: &mut SmallRng) -> Op {
    let mut any = || transfer(rng.random_range(1..=9), rng.random_range(1..=9), rng.random_range(1..1200));
    let [one, other] = [any(), any()];
    match rng.random_range(0..15) {
        0 | 12.. => Op::Read(one.from, Detail::Balance),
        1 => Op::Transaction { id: None, transfers: [one, other][..].into() },
        2..4 => Op::keyed(&[rng.random_range(b'a'..=b'c')], NumberedRequest::Transfer(one)),
        _ => Op::Transfer(one),
    }
}

#[test]
fn random_pipelines_end_as_if_each_request_had_awaited_the_one_before() {
    let mut put_off = 0;
    for seed in 0..60 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let ops: Vec<Op> = (0..60).map(|_| random_op(&mut rng)).collect();
        let rules = match seed % 6 {
            0 => Rules { level: SERVING_LEVEL, ..SHIPPED },
            1 => Rules { locks: Locks::Exclusive, ..SHIPPED },
            _ => SHIPPED,
        };
        let mut one_by_one = Shards::new(rules);
        let expected: Vec<Outcome> = ops.iter().flat_map(|op| one_by_one.run([op.clone()])).collect();
        let mut shards = Shards { disorder: (seed % 6 > 2).then_some(rng), ..Shards::new(rules) };
        assert_eq!(shards.run(ops), expected, "O1: seed {seed}");
        put_off += shards.put_off;
    }
    assert!(put_off > 100, "{put_off}");
}

#[test]
fn dependent_transfers_between_the_same_shards_share_a_slot() {
    for (payee, amount) in [(2, 1000), (4, 1)] {
        let mut shards = Shards::new(SHIPPED);
        let slot = shards.banks[0].applied();
        let outcomes = shards.run((0..200).flat_map(|_| [pay(1, payee, amount), pay(payee, 1, amount)]));
        assert!(outcomes.iter().all(|outcome| outcome.is_committed()));
        assert_eq!((shards.rounds, shards.banks[0].applied()), (1, slot.next()));
    }
}

#[test]
fn payments_out_of_one_account_or_into_it_take_two_rounds() {
    for pays in [true, false] {
        let mut shards = Shards::new(SHIPPED);
        let outcomes = shards.run(
            (2..=9).cycle().take(400).map(|other| if pays { pay(1, other, 1) } else { pay(other, 1, 1) }),
        );
        assert!(outcomes.iter().all(|outcome| outcome.is_committed()));
        assert_eq!((shards.rounds, shards.put_off), (2, 0));
    }
}

#[test]
fn the_stamps_of_one_account_ascend_although_the_clocks_differ() {
    let stamp = |outcome| {
        if let Outcome::Write(WriteOutcome::Stamped(stamp)) = outcome { stamp } else { panic!("{outcome:?}") }
    };
    let stamps: Vec<Stamp> = Shards::new(SHIPPED).run((2..30).map(payout)).into_iter().map(stamp).collect();
    assert!(stamps.is_sorted(), "O3: {stamps:?}");
}

/// The third transfer gets a YES in D1, but needs money that is still locked in D2.
#[test]
fn a_transfer_does_not_overtake_one_that_another_shard_has_put_off() {
    let mut shards = Shards { silent: Some(NodeId(3)), ..Shards::new(SHIPPED) };
    shards.step(Input::Submit { tag: 100, op: pay(7, 4, 500) });
    shards.round();
    let tags = [pay(6, 1, 1), pay(1, 2, 1), pay(4, 1, 1500), pay(1, 2, 1), pay(5, 6, 1)]
        .map(|op| shards.enqueue(PipelineMode::Overlapping, op));
    for _ in 0..10 {
        shards.round();
    }
    assert_eq!(tags.map(|tag| shards.answers.contains_key(&tag)), [true, true, false, false, true], "O3");
    shards.silent = None;
    assert_eq!(
        shards.run([Op::Read(AccountId(1), Detail::Balance)]),
        [Outcome::Read(ReadOutcome::Balance(2499))]
    );
}

#[test]
fn contention_wastes_a_bounded_number_of_attempts() {
    let mut shards = Shards::new(SHIPPED);
    let ping_pong = (0..300).flat_map(|_| [pay(4, 1, 2000), pay(1, 4, 2000)]);
    let outcomes = shards.run([pay(1, 4, 1000)].into_iter().chain(ping_pong));
    assert!(outcomes.iter().all(|outcome| outcome.is_committed()));
    assert!(shards.put_off < 10_000, "{}", shards.put_off);
}

#[test]
fn nothing_after_a_refusal_takes_effect_and_duplicates_are_reported() {
    for shard in 1..=3 {
        let mut shards = Shards::new(SHIPPED);
        shards.run([payout(0)]);
        let nobody: Account = format!("{{{}", named(shard)).replace('/', "}x/").parse().expect("a name");
        let refused = Op::ledger(ledger::Request::transfer("no", &named(1), &nobody, Amount(1)));
        let outcomes =
            shards.run_as(PipelineMode::UntilRefused, [payout(0), payout(1), refused, payout(3), payout(5)]);
        let is_expected = matches!(
            outcomes[..],
            [
                Outcome::Write(WriteOutcome::Repeated(_)),
                Outcome::Write(WriteOutcome::Stamped(_)),
                Outcome::Write(WriteOutcome::Declined(_)),
                Outcome::Write(WriteOutcome::Skipped),
                Outcome::Write(WriteOutcome::Skipped)
            ]
        );
        assert!(is_expected, "O4: {outcomes:?}");
    }
}

#[test]
fn an_overdue_transfer_never_starts() {
    let mut shards = Shards::new(SHIPPED);
    let place = shards.coordinator.reserve(
        PipelineId { number: 0, mode: PipelineMode::Overlapping },
        &Op::Read(AccountId(1), Detail::Balance),
    );
    let overdue = shards.enqueue(PipelineMode::Overlapping, pay(1, 2, 1));
    shards.round();
    shards.step(Input::GiveUp([overdue].into()));
    shards.coordinator.release(place);
    assert_eq!(
        shards.run([Op::Read(AccountId(1), Detail::Balance)]),
        [Outcome::Read(ReadOutcome::Balance(1000))],
        "Q2"
    );
    assert_eq!(shards.answers[&overdue], Outcome::Write(WriteOutcome::Aborted(Reason::NoQuorum)));
}

#[test]
fn a_gateway_searches_only_once_for_a_dead_shard_of_a_pipeline() {
    let mut world = World::new(Coordinator::hosted(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), START));
    world.leading = vec![S1];
    let pipeline = PipelineId { number: 0, mode: PipelineMode::Overlapping };
    let ops = (1..=6).zip([pay(3, 4, 1), Op::Read(AccountId(3), Detail::Balance)].into_iter().cycle());
    world.turn([LinkEvent::Disconnected(S2).into()]);
    world.turn(ops.map(|(tag, op)| Input::Enqueue { pipeline, tag, op }));
    assert_eq!(world.later(Timeouts::default().election() * 2, []).answers.len(), 6, "Q2");
}

#[test]
fn reads_that_a_gateway_runs_itself_share_that_search() {
    let mut world = World::new(Coordinator::hosted(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), START));
    world.leading = vec![S1];
    let op = Op::Read(AccountId(3), Detail::Balance);
    world.coordinator.reserve(PipelineId { number: 0, mode: PipelineMode::Overlapping }, &op);
    world.turn([LinkEvent::Disconnected(S2).into()]);
    world.turn([Input::Submit { tag: 1, op: op.clone() }]);
    assert_eq!(world.later(Timeouts::default().election() * 2, []).answers.len(), 1);
    assert_eq!(world.turn([Input::Submit { tag: 2, op }]).answers.len(), 1, "Q2");
}

fn stamp_of(outcome: &Outcome) -> Stamp {
    let Outcome::Write(WriteOutcome::Stamped(stamp) | WriteOutcome::Repeated(stamp)) = outcome else {
        panic!("{outcome:?}")
    };
    *stamp
}

/// D2 pays D1. Its clock is far ahead.
fn from_fast_clock(key: &str, payer: &Account, amount: u64) -> Op {
    Op::ledger(ledger::Request::transfer(key, payer, &named(1), Amount(amount)))
}

fn withdrawal() -> Op {
    Op::ledger(ledger::Request::withdraw("last", &named(1), Amount(1)))
}

#[test]
fn a_refusal_or_a_repetition_hides_no_stamp_of_an_earlier_transaction() {
    let is_in_d2 = |account: &Account| account.home(&THREE.placement()) == Some(ShardId(2));
    let mut names = (0..).map(|n| format!("x{n}/EUR").parse::<Account>().expect("a name"));
    let nobody = names.find(is_in_d2).expect("some name");
    for seed in 0..40 {
        let mut shards = Shards::new(SHIPPED);
        let between = match seed % 2 {
            0 => from_fast_clock("refused", &nobody, 1),
            _ => from_fast_clock("repeated", &named(2), 1),
        };
        shards.run([between.clone()]);
        shards.disorder = (seed >= 2).then(|| SmallRng::seed_from_u64(seed));
        let outcomes = shards.run([from_fast_clock("first", &named(2), 5), between, withdrawal()]);
        assert!(stamp_of(&outcomes[0]) < stamp_of(&outcomes[2]), "O3: seed {seed}: {outcomes:?}");
    }
}

/// D2 votes on both of the first two transactions, but the answer about the first is late.
#[test]
fn a_gate_waits_for_the_votes_behind_a_refusal() {
    let mut shards = Shards::new(SHIPPED);
    let repeated = from_fast_clock("repeated", &named(2), 1);
    shards.run([repeated.clone()]);
    shards.silent = Some(S2);
    let mut tags = vec![shards.enqueue(PipelineMode::Overlapping, from_fast_clock("first", &named(2), 5))];
    shards.round();
    let (_, first) = shards.under_way.pop().expect("the request to D2");
    let late = shards.respond(S2, &first).expect("a vote");
    tags.extend([repeated, withdrawal()].map(|op| shards.enqueue(PipelineMode::Overlapping, op)));
    // D1 is slow, so the abort of the duplicate does not put the withdrawal off.
    for silent in [Some(S1), Some(S1), Some(S1), None, None] {
        shards.silent = silent;
        shards.round();
    }
    shards.step(LinkEvent::Response { from: S2, response: late }.into());
    let outcomes = shards.await_all(&tags);
    assert!(stamp_of(&outcomes[0]) < stamp_of(&outcomes[2]), "O3: {outcomes:?}");
}

#[test]
fn a_request_that_overtakes_an_outcome_gets_the_higher_stamp() {
    let mut shards = Shards::new(SHIPPED);
    let first = shards.run([from_fast_clock("first", &named(2), 5)]);
    shards.silent = Some(S1);
    while shards.under_way.is_empty() {
        shards.round();
    }
    shards.under_way.clear();
    shards.silent = None;
    let last = shards.run([withdrawal()]);
    assert!(stamp_of(&first[0]) < stamp_of(&last[0]), "O3: {first:?} {last:?}");
}

/// The predecessor waits for D2. The reservation either waits for it, or would wait at a gate.
#[test]
fn the_ttl_of_a_reservation_begins_when_it_leaves_its_pipeline() {
    const TTL_MS: u64 = 1000;
    for mode in [PipelineMode::Overlapping, PipelineMode::LocalOverlap] {
        let mut shards = Shards::new(SHIPPED);
        let hold =
            Op::keyed(b"table", NumberedRequest::Hold { transfer: transfer(1, 2, 1), ttl: Ttl(TTL_MS) });
        shards.silent = Some(S2);
        shards.enqueue(mode, pay(4, 1, 1));
        shards.enqueue(mode, hold);
        for _ in 0..1200 {
            shards.round();
            shards.shard_time += 1;
        }
        shards.silent = None;
        let deadline = loop {
            shards.step(Input::TurnEnd);
            if let Some(deadline) = shards.out.send.iter().find_map(|(_, request)| deadline_in(request)) {
                break deadline;
            }
            shards.round();
        };
        assert!(deadline >= shards.shard_time + TTL_MS, "{mode:?}: {deadline} at {}", shards.shard_time);
    }
}

fn deadline_in(request: &ShardRequest) -> Option<u64> {
    let ShardRequest::Submit { blocks, .. } = request else { return None };
    command::blocks(&blocks.0).flatten().find_map(|block| match block {
        Command::Transaction { transaction, .. } => match transaction.key?.intent {
            Intent::Hold(Deadline(end)) => Some(end),
            _ => None,
        },
        _ => None,
    })
}

/// Replaces the coordinator when only D2 has the outcome of a payment into D1.
fn with_new_coordinator(payment: &Op) -> Shards {
    let mut shards = Shards::new(SHIPPED);
    shards.run([payment.clone()]);
    shards.silent = Some(S1);
    for _ in 0..5 {
        shards.round();
    }
    shards.under_way.clear();
    shards.silent = None;
    shards.coordinator = Coordinator::new(THREE, THREE.unmoved(), Timeouts::default(), shards.now);
    for server in THREE.roster().servers() {
        shards.step(LinkEvent::Connected(server).into());
    }
    shards
}

#[test]
fn a_request_after_a_duplicate_gets_the_higher_stamp() {
    let payment = from_fast_clock("first", &named(2), 5);
    let mut shards = with_new_coordinator(&payment);
    let repeated = shards.run([payment]);
    let last = shards.run([withdrawal()]);
    assert!(stamp_of(&repeated[0]) < stamp_of(&last[0]), "O3: {repeated:?} {last:?}");
}

#[test]
fn a_repetition_that_is_answered_without_one_shard_raises_its_time() {
    let payment = from_fast_clock("first", &named(2), 5);
    let mut shards = with_new_coordinator(&payment);
    // D1 issues the session before it falls silent.
    shards.run([Op::ledger(ledger::Request::withdraw("other", &named(2), Amount(1)))]);
    shards.silent = Some(S1);
    let tag = shards.enqueue(PipelineMode::Overlapping, payment);
    while !shards.answers.contains_key(&tag) {
        shards.now = shards.now + Duration::from_millis(20);
        shards.round();
    }
    let stamp = stamp_of(&shards.answers[&tag]);
    assert!(shards.coordinator.driver.links[ShardId(1).index()].latest_stamp() >= stamp.nanos(), "O3");
}
