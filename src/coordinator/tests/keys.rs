//! Transactions with idempotency keys.

use std::assert_matches;

use super::*;
use crate::bank::KeyAnswer;
use crate::bank::command::{Deadline, Intent, Ttl};
use crate::calls::NumberedRequest;

fn keyed(tag: u64) -> Input {
    let transfer = Transfer { from: AccountId(1), to: AccountId(2), amount: 1 };
    Input::Submit { tag, op: Op::keyed(b"order-1", NumberedRequest::Transfer(transfer)) }
}

fn clock(out: &Output, now: u64, is_full: bool) -> Input {
    let request = out.send.iter().find_map(|(to, request)| match request {
        ShardRequest::Clock { request } => Some((*to, *request)),
        _ => None,
    });
    let (from, request) = request.expect("a question for the time");
    LinkEvent::Response { from, response: ShardResponse::Clock { request, now, is_full } }.into()
}

/// The attempt's time limit in the only frame for S1.
fn until(out: &Output) -> u64 {
    let (_, blocks) = frame(&out.send, S1);
    let mut keys = command::blocks(&blocks.0).filter_map(|block| match block {
        Ok(Command::Transaction { transaction, .. }) => transaction.key.map(|key| key.until),
        _ => None,
    });
    keys.next().expect("a transaction with a key")
}

/// S1 answers the transaction, and whatever else is in the same frame.
fn answer(out: &Output, status: KeyAnswer) -> Input {
    answer_with(out, TxnStatus::Keyed(status))
}

fn answer_with(out: &Output, status: TxnStatus) -> Input {
    let results = kinds(&out.send, S1).into_iter().map(|kind| match kind {
        "transaction" => one(status),
        _ => one(TxnStatus::Done),
    });
    done(&out.send, S1, results.collect())
}

/// A coordinator that asked for the time whenever it sends the transfer would pay twice after a
/// suspension.
#[test]
fn all_attempts_have_the_limit_of_the_first() {
    let mut world = World::client();
    let limit = crate::base::config::limits::ATTEMPT_MS;
    let out = world.turn([keyed(7)]);
    let out = world.turn([clock(&out, 5_000, false)]);
    assert_eq!(until(&out), 5_000 + limit);
    // An earlier attempt is in doubt.
    let out = world.turn([answer(&out, KeyAnswer::Pending)]);
    assert_eq!(out.answers, []);
    let out = world.later(Duration::from_secs(1), []);
    assert_eq!(until(&out), 5_000 + limit);
    world.turn([answer(&out, KeyAnswer::Late)]);
    let out = world.later(Duration::from_secs(1), []);
    let out = world.turn([clock(&out, 5_000 + limit, true)]);
    assert_eq!(
        out.answers.iter().map(|a| (a.tag, &a.outcome)).collect::<Vec<_>>(),
        [(7, &Outcome::Write(WriteOutcome::Unknown))]
    );
}

/// A transfer under a key of its own.
fn order(tag: u64, to: u64) -> Input {
    let transfer = Transfer { from: AccountId(1), to: AccountId(to), amount: 1 };
    Input::Submit {
        tag,
        op: Op::keyed(format!("order-{tag}").as_bytes(), NumberedRequest::Transfer(transfer)),
    }
}

/// A server answers the transactions in its only frame with these statuses, in order.
fn answer_each(out: &Output, server: NodeId, statuses: &[TxnStatus]) -> Input {
    let mut statuses = statuses.iter();
    let results = kinds(&out.send, server).into_iter().map(|kind| match kind {
        "transaction" => BlockResult::pack(TxnStatus::Yes, &[*statuses.next().expect("a status for each")]),
        _ => one(TxnStatus::Done),
    });
    done(&out.send, server, results.collect())
}

fn outcomes(out: &Output) -> Vec<(u64, Outcome)> {
    out.answers.iter().map(|answer| (answer.tag, answer.outcome.clone())).collect()
}

#[test]
fn transactions_of_one_group_have_their_own_verdicts() {
    let mut world = World::client();
    let out = world.turn((1..=4).map(|tag| order(tag, 3)));
    let out = world.turn([clock(&out, 5_000, false)]);
    assert_eq!(world.coordinator.driver.machine.groups().len(), 1);
    let session = world.coordinator.session().expect("a session");
    assert_eq!(world.coordinator.tags_of(TxnRange { session, first: 4, count: 1 }), Some(&[3][..]));
    let poor = Reason::InsufficientBalance;
    let [done, pending] = [KeyAnswer::Done, KeyAnswer::Pending].map(TxnStatus::Keyed);
    let at_home = answer_each(&out, S1, &[TxnStatus::Yes, done, pending, TxnStatus::Aborted(poor)]);
    let out = world.turn([at_home, answer_each(&out, S2, &[TxnStatus::Yes; 4])]);
    assert_eq!(
        outcomes(&out),
        [
            (1, Outcome::Write(WriteOutcome::Committed)),
            (2, Outcome::Write(WriteOutcome::Committed)),
            (4, Outcome::Write(WriteOutcome::Aborted(poor)))
        ]
    );
    // Only the first one moves money now, and only the third one is retried.
    let out = world.later(Duration::from_millis(5), []);
    let blocks: Vec<_> = command::blocks(&frame(&out.send, S1).1.0).flatten().collect();
    let [Command::Outcome { range, commits, .. }, repeated] = blocks[..] else { panic!("{out:?}") };
    assert_eq!((range.count, commits), (4, &[0b0001][..]));
    assert_eq!(repeated.attempt().map(|key| key.text), Some(&b"order-3"[..]));
}

/// The first transaction has committed, and its register answers the duplicate (B3).
#[test]
fn a_group_that_is_turned_away_in_part_is_sent_again_as_it_was() {
    let mut world = World::client();
    let out = world.turn([order(1, 2), order(2, 2)]);
    let first = world.turn([clock(&out, 5_000, false)]);
    assert_eq!(world.turn([answer_each(&first, S1, &[TxnStatus::Committed, TxnStatus::Busy])]).answers, []);
    let again = world.later(Duration::from_millis(5), []);
    assert_eq!(kinds(&again.send, S1), ["transaction"; 2]);
    assert!(frame(&first.send, S1).1.0.ends_with(&frame(&again.send, S1).1.0));
    let out = world.turn([answer_each(&again, S1, &[TxnStatus::Committed; 2])]);
    assert_eq!(
        outcomes(&out),
        [(1, Outcome::Write(WriteOutcome::Committed)), (2, Outcome::Write(WriteOutcome::Committed))]
    );
}

/// A leader refuses a larger request however often it is sent.
#[test]
fn a_group_fits_into_one_frame() {
    let mut world = World::client();
    let out = world.turn((0..3_000).map(|tag| order(tag, 2)));
    let out = world.turn([clock(&out, 5_000, false)]);
    let mut attempts = 0;
    for (_, request) in &out.send {
        let ShardRequest::Submit { blocks, .. } = request else { continue };
        assert!(blocks.len() <= crate::base::config::limits::VALUE_BYTES, "{} bytes", blocks.len());
        attempts += command::check(&blocks.0).expect("valid blocks").new_keys;
    }
    assert_eq!((attempts, world.coordinator.driver.machine.groups().len()), (3_000, 3));
}

/// Another coordinator may have executed the one with the key (T8).
#[test]
fn a_group_that_was_never_proposed_is_aborted_only_where_it_has_no_keys() {
    let mut world = World::client();
    let transfers = [Transfer { from: AccountId(1), to: AccountId(3), amount: 1 }; 2][..].into();
    let out = world.turn([order(0, 2)]);
    world.turn([clock(&out, 5_000, false)]);
    let out =
        world.turn([Input::Submit { tag: 1, op: Op::Transaction { id: None, transfers } }, order(2, 3)]);
    let full = |from| {
        let response =
            ShardResponse::Refused { request: frame(&out.send, from).0, why: ServerRefusal::StorageFull };
        LinkEvent::Response { from, response }.into()
    };
    let out = world.turn([busy(&out.send, S1), full(S2)]);
    assert_eq!(outcomes(&out), [(1, Outcome::Write(WriteOutcome::Aborted(Reason::StorageFull)))]);
    let sent = [out.send, world.later(Duration::from_millis(5), []).send].concat();
    let (from, question) =
        sent.iter().find(|(_, request)| matches!(request, ShardRequest::Key { .. })).expect("B4");
    let response = ShardResponse::Key { request: question.number(), is_used: true };
    assert_eq!(
        outcomes(&world.turn([LinkEvent::Response { from: *from, response }.into()])),
        [(2, Outcome::Write(WriteOutcome::Unknown))]
    );
}

/// The shard had capacity for a key when it reported its time. Its leader has since promised that
/// capacity to others.
#[test]
fn an_attempt_that_finds_no_room_is_repeated_until_the_shard_is_full() {
    let mut world = World::client();
    let mut out = world.turn([keyed(7)]);
    for time in [5_000, 6_000] {
        out = world.turn([clock(&out, time, false)]);
        assert_eq!(until(&out), 5_000 + crate::base::config::limits::ATTEMPT_MS);
        assert_eq!(world.later(Duration::from_millis(1), [answer(&out, KeyAnswer::Late)]).answers, []);
        out = world.later(Duration::from_secs(1), []);
    }
    let out = world.turn([clock(&out, 7_000, true)]);
    assert_eq!(
        out.answers.iter().map(|a| (a.tag, &a.outcome)).collect::<Vec<_>>(),
        [(7, &Outcome::Write(WriteOutcome::KeysFull))]
    );
}

/// Two coordinators have one session number after a careless restoration. The register of this id
/// belongs to the other one, and S1 does not look at the key.
#[test]
fn a_reused_id_says_nothing_about_the_key() {
    let mut world = World::client();
    let out = world.turn([keyed(7)]);
    let out = world.turn([clock(&out, 5_000, false)]);
    let out = world.turn([answer_with(&out, TxnStatus::Yes)]);
    assert_eq!(
        out.answers.iter().map(|a| (a.tag, &a.outcome)).collect::<Vec<_>>(),
        [(7, &Outcome::Write(WriteOutcome::Unknown))]
    );
}

#[test]
fn a_full_shard_takes_no_new_key() {
    let mut world = World::client();
    let out = world.turn([keyed(7)]);
    let out = world.turn([clock(&out, 5_000, true)]);
    // The shard says whether it knows the key. This attempt cannot take it.
    assert_eq!(until(&out), 0);
    let out = world.turn([answer(&out, KeyAnswer::Late)]);
    assert_eq!(
        out.answers.iter().map(|a| (a.tag, &a.outcome)).collect::<Vec<_>>(),
        [(7, &Outcome::Write(WriteOutcome::KeysFull))]
    );
}

/// A leader that was suspended answers with the time of its suspension. If the reservation's
/// deadline were based on that answer, the money would come back at once.
#[test]
fn the_time_of_a_reservation_begins_with_the_question() {
    let mut world = World::client();
    let out = world.turn([hold(7, 60_000)]);
    let out = world.later(Duration::from_secs(100), [clock(&out, 5_000, false)]);
    assert_eq!(intent(&out), Some(Intent::Hold(Deadline(5_000 + 100_000 + 60_000))));
}

/// The earlier leader had measured 45 s that never reached the log.
#[test]
fn a_reservation_is_counted_from_the_time_of_the_present_leader() {
    let mut world = World::client();
    let earlier = &mut world.coordinator.driver.links[0].clock;
    earlier.note_request(world.now, 0, Duration::ZERO);
    earlier.answered(0, NodeId(9), 50_000, false);
    let out = world.turn([hold(7, 2_000)]);
    let out = world.turn([clock(&out, 5_000, false)]);
    assert_eq!(intent(&out), Some(Intent::Hold(Deadline(7_000))));
}

fn hold(tag: u64, ms: u64) -> Input {
    let transfer = Transfer { from: AccountId(1), to: AccountId(2), amount: 1 };
    Input::Submit { tag, op: Op::keyed(b"table", NumberedRequest::Hold { transfer, ttl: Ttl(ms) }) }
}

/// The intent of the first attempt in the only frame for S1.
fn intent(out: &Output) -> Option<Intent<Deadline>> {
    let (_, blocks) = frame(&out.send, S1);
    command::blocks(&blocks.0).flatten().find_map(|block| block.attempt()).map(|attempt| attempt.intent)
}

/// The end of a connection may mean that this machine was suspended. A failed attempt to connect
/// does not.
#[test]
fn only_connections_that_end_may_mean_sleep() {
    let mut world = World::client();
    let mut losses = |inputs: Vec<Input>| {
        world.turn(inputs);
        world.coordinator.driver.links[1].lost_connections
    };
    let lost = || LinkEvent::Disconnected(S2).into();
    assert_eq!([losses(vec![lost()]), losses(vec![lost()])], [1, 1]);
    assert_eq!(losses(vec![LinkEvent::Connected(S2).into(), lost()]), 2);
}

/// The last known rules may be old, and money reserved since.
#[test]
fn a_read_asks_for_reserved_money_whatever_the_known_rules_are() {
    let mut world = World::client();
    world.leading.clear();
    let out = world.turn([Input::Submit { tag: 7, op: Op::Read(AccountId(1), Detail::WithReserved) }]);
    let reads = out.send.iter().filter(|(_, request)| !matches!(request, ShardRequest::Submit { .. }));
    let reads: Vec<_> = reads.collect();
    assert_matches!(
        reads[..],
        [(S1, ShardRequest::Read { account: AccountId(1), detail: Detail::WithReserved, .. })],
        "{out:?}"
    );
}

/// The known leader may lead no more and keep its connection, or hang.
#[test]
fn a_question_about_the_rules_finds_the_next_leader() {
    let refused = ShardResponse::Refused { request: u64::MAX, why: ServerRefusal::NotLeader(None) };
    let unreachable = Timeouts::default().unreachable();
    for (pause, answer) in [
        (Duration::ZERO, Some(LinkEvent::Response { from: S1, response: refused }.into())),
        (unreachable, None),
    ] {
        let mut world = World::client();
        world.leading.clear();
        world.turn([Input::Submit { tag: 7, op: Op::Read(AccountId(1), Detail::WithReserved) }]);
        assert_eq!(world.coordinator.driver.links[0].leader(), Some(S1));
        world.later(pause, answer);
        assert_eq!(world.coordinator.driver.links[0].leader(), None);
    }
}

/// A pipeline may have a `HOLD`, which stays in one shard, and then its `POST` to another shard.
#[test]
fn a_shard_gets_transactions_in_the_order_of_their_submission() {
    let together = |tag, to| {
        let transfer = Transfer { from: AccountId(3), to: AccountId(to), amount: 1 };
        Input::Submit { tag, op: Op::Transaction { id: None, transfers: [transfer; 2][..].into() } }
    };
    let out = World::client().turn([together(1, 4), together(2, 1), together(3, 4)]);
    let (_, blocks) = frame(&out.send, S2);
    let are_local = command::blocks(&blocks.0).filter_map(|block| match block {
        Ok(Command::Transaction { transaction, .. }) => Some(transaction.is_local()),
        _ => None,
    });
    assert_eq!(are_local.collect::<Vec<_>>(), [true, false, true]);
}
