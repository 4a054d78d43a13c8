//! Retries under an idempotency key, while a shard has older rules than they need (T8).

use super::named::{account_in, client, execute, outcomes, stamped, vote};
use super::queries::tell;
use super::*;
use crate::bank::KeyAnswer;
use crate::base::config::ClusterTimeouts;
use crate::base::config::rules::{LEVEL_OF_0_3, LEVEL_OF_0_4};
use crate::coordinator::message::QueryRoundAnswer;
use crate::ledger::{self, Amount, Entry, EntryKind, Page, Reading, Stamp};

fn first() -> Stamp {
    Stamp::new(5, ShardId(1))
}

/// A request that concerns only D1.
fn deposit() -> ledger::Request {
    ledger::Request::deposit("k", &account_in(1), Amount(1))
}

/// Lets the wait for newer rules end. Returns the turn that reads the key.
fn wait(world: &mut World, inputs: impl IntoIterator<Item = Input>) -> Output {
    assert_eq!(world.turn(inputs).send, []);
    world.later(Timeouts::default().heartbeat(), []);
    let out = world.later(Timeouts::default().read(), []);
    assert_eq!(outcomes(&out), [], "T8: nobody has looked at the key");
    out
}

/// D1 answers that the key has entries of these kinds.
pub(super) fn look_up(world: &mut World, out: &Output, kinds: &[EntryKind]) -> Output {
    let entries = kinds.iter().map(|kind| Entry { key: "k".into(), ..Entry::new(first(), *kind) }).collect();
    tell(
        world,
        out,
        [QueryRoundAnswer::Reading(Reading::Page(Page { entries, settled: first(), is_truncated: false }))],
    )
}

/// D1 answers a duplicate with the original stamp.
fn recognise(world: &mut World, out: &Output) -> Output {
    world.turn([vote(&out.send, S1, stamped(TxnStatus::Keyed(KeyAnswer::Done), first().nanos(), 1))])
}

/// The first attempt took effect while D2 had no majority.
#[test]
fn a_repetition_gets_its_stamp_although_another_shard_has_older_rules() {
    for (level, request) in [(LEVEL_OF_0_3, deposit()), (LEVEL_OF_0_4, deposit().reference("order 1"))] {
        let mut world = World::client();
        world.coordinator.driver.links[0].level.reported(0, level);
        let out = wait(&mut world, [execute(request)]);
        let out = look_up(&mut world, &out, &[EntryKind::Transfer]);
        assert_eq!(outcomes(&recognise(&mut world, &out)), [Outcome::Write(WriteOutcome::Repeated(first()))]);
    }
}

#[test]
fn a_repetition_may_add_a_reference_that_its_shard_does_not_know() {
    let mut world = client();
    let out = wait(&mut world, [execute(deposit().reference("order 1"))]);
    let out = look_up(&mut world, &out, &[EntryKind::Transfer]);
    let Some(Ok(Command::Ledger(block))) = command::blocks(&frame(&out.send, S1).1.0).last() else {
        panic!("{out:?}")
    };
    assert!(block.entries().all(|entry| !entry.has_labels()), "P4: D1 cannot decode a reference");
    assert_eq!(outcomes(&recognise(&mut world, &out)), [Outcome::Write(WriteOutcome::Repeated(first()))]);
}

/// A `VOID` has the key of its reservation, and would take effect without its reference.
#[test]
fn a_request_that_could_take_effect_is_refused() {
    let void = ledger::Request::void("k", &account_in(1));
    for (request, earlier) in [(deposit(), &[][..]), (void, &[EntryKind::Hold])] {
        let mut world = client();
        let out = wait(&mut world, [execute(request.reference("order 1"))]);
        let out = look_up(&mut world, &out, earlier);
        assert_eq!((outcomes(&out), out.send), (vec![Outcome::Write(WriteOutcome::Unsupported)], vec![]));
    }
}

#[test]
fn a_key_that_cannot_be_read_leaves_the_outcome_unknown() {
    let mut world = client();
    wait(&mut world, [execute(deposit().reference("order 1"))]);
    world.leading.retain(|server| *server != S1);
    world.turn([LinkEvent::Disconnected(S1).into()]);
    assert_eq!(
        outcomes(&world.later(Timeouts::default().election() * 2, [])),
        [Outcome::Write(WriteOutcome::Unknown)]
    );
}

#[test]
fn a_pipeline_reads_each_key_and_waits_only_once() {
    let mut world = client();
    let pipeline = PipelineId { number: 0, mode: PipelineMode::Overlapping };
    let op = Op::ledger(deposit().reference("order 1"));
    let mut out = wait(&mut world, (1..=3).map(|tag| Input::Enqueue { pipeline, tag, op: op.clone() }));
    for _ in 0..2 {
        out = look_up(&mut world, &out, &[EntryKind::Transfer]);
        out = recognise(&mut world, &out);
        assert_eq!(outcomes(&out), [Outcome::Write(WriteOutcome::Repeated(first()))]);
    }
    assert_eq!(outcomes(&look_up(&mut world, &out, &[])), [Outcome::Write(WriteOutcome::Unsupported)]);
}

#[test]
fn a_slow_cluster_prolongs_no_wait_for_the_level_of_another() {
    let configured = Timeouts::default();
    let slow = [(ShardId(2), Duration::from_millis(1500))];

    for op in [Op::ledger(deposit()), Op::Account(account_in(1))] {
        let mut world = World::client();
        world.coordinator.set_timeouts(&ClusterTimeouts::stretched(
            &configured,
            Duration::ZERO,
            slow.into_iter(),
        ));
        world.turn([Input::Submit { tag: 7, op: op.clone() }]);
        world.later(configured.heartbeat(), []);

        let out = world.later(configured.read(), []);
        assert!(!out.answers.is_empty(), "P6: {op:?} still waits");
    }
}
