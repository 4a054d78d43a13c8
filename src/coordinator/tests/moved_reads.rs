//! Reads in a bank with an added shard (G7), with the answers of shards given by hand.

use super::named::{execute, outcomes, stamped, vote};
use super::*;
use crate::base::config::Cut;
use crate::coordinator::message::{QueryRound, QueryRoundAnswer};
use crate::ledger::{self, Account, Direction, Query, Selection, Stamp, Unread, bucket_of};

fn cut() -> Cut {
    let buckets = TOPOLOGY.placement().founding_map().buckets(ShardId(1)).upper_half();
    Cut { nanos: 10, parent: ShardId(1), child: ShardId(3), buckets }
}

fn moving_account() -> Account {
    let moves = |account: &Account| cut().buckets.contains(bucket_of(account.as_bytes()));
    (0..).map(|n| format!("{n}/EUR").parse().expect("a name")).find(moves).expect("some name")
}

fn with_added_shard() -> World {
    let coordinator = World::client().coordinator.with_roster(TOPOLOGY.roster().with_clusters(3), START);
    let mut world = World::new(coordinator);
    world.later(Timeouts::default().election() * 2, []);
    world
}

/// The parent answers the last request with its cut.
fn moved(out: &Output) -> Input {
    let (from, question) = out.send.last().expect("a question");
    LinkEvent::Response {
        from: *from,
        response: ShardResponse::Moved { request: question.number(), cuts: vec![cut()] },
    }
    .into()
}

#[test]
fn a_cut_ends_the_wait_of_an_earlier_freeze_only() {
    for (nanos, is_settled) in [(9, true), (11, false)] {
        let mut world = with_added_shard();
        let stays = (0..)
            .map(|n| format!("{n}/EUR").parse::<Account>().expect("a name"))
            .find(|account| bucket_of(account.as_bytes()) < cut().buckets.first);
        let account = if is_settled { moving_account() } else { stays.expect("some name") };
        let sent = world.turn([execute(ledger::Request::freeze(&account, Direction::Out))]).send;
        let out = world.turn([vote(&sent, S1, stamped(TxnStatus::Committed, nanos, 1))]);
        let out = world.turn([moved(&out)]);
        let answer =
            is_settled.then_some(Outcome::Write(WriteOutcome::Stamped(Stamp::new(nanos, ShardId(1)))));
        assert_eq!(outcomes(&out).pop(), answer, "L6");
        assert_eq!(
            matches!(out.send.last(), Some((S1, ShardRequest::Account { range_code: 1.., .. }))),
            !is_settled,
            "L6"
        );
    }
}

#[test]
fn an_idle_cluster_does_not_keep_a_cursor_from_being_checked() {
    let mut world = with_added_shard();
    let selection = Selection::ALL.after(Stamp::new(5, ShardId(1)));
    let out =
        world.turn([Input::Submit { tag: 7, op: Op::Query(Query::Stream { selection, wait_ms: 0 }.into()) }]);
    let questions = out.send.iter().filter(|(_, request)| matches!(request, ShardRequest::Books { .. }));
    let out = world.turn(questions.map(|(from, question)| {
        LinkEvent::Response {
            from: *from,
            response: ShardResponse::Books {
                request: question.number(),
                told: Box::new(Ok(QueryRoundAnswer::Time { time: 9, wall: 0 })),
            },
        }
        .into()
    }));
    let checks = out.send.iter().filter(|(_, request)| {
        matches!(request, ShardRequest::Books { ask: QueryRound::CheckedRead { .. }, .. })
    });
    assert!(checks.map(|(to, _)| *to).eq([S1, S2]), "J5: {out:?}");
}

#[test]
fn a_read_fails_if_the_child_is_down_or_missing_from_the_configuration() {
    let statement = Query::Statement { account: moving_account(), selection: Selection::ALL };
    for (op, failure) in [
        (Op::Account(moving_account()), Outcome::Unserved(Unserved::Refused(Reason::NoQuorum))),
        (
            Op::Query(statement.into()),
            Outcome::Read(ReadOutcome::Query(Box::new(Err(Unread::NoMajority(ShardId(3)))))),
        ),
    ] {
        for mut world in [with_added_shard(), World::client()] {
            let out = world.turn([Input::Submit { tag: 7, op: op.clone() }]);
            let mut answers = outcomes(&world.turn([moved(&out)]));
            answers.extend(outcomes(&world.later(Timeouts::default().election() * 2, [])));
            assert_eq!(answers, std::slice::from_ref(&failure), "G7");
        }
    }
}

#[test]
fn a_read_that_waits_at_a_dead_parent_turns_to_its_child() {
    let child = NodeId(3);
    let statement = Query::Statement { account: moving_account(), selection: Selection::ALL };
    for op in [Op::Account(moving_account()), Op::Query(statement.into())] {
        let mut world = with_added_shard();
        world.turn([Input::Submit { tag: 7, op }]);
        world.leading = vec![S2, child];
        world.coordinator.driver.links.add_cuts(&[cut()]);
        world.turn([LinkEvent::Disconnected(S1).into(), LinkEvent::Connected(child).into()]);
        let out = world.later(Timeouts::default().election() * 2, []);
        let asks_child =
            out.send.iter().any(|(to, request)| *to == child && matches!(request, ShardRequest::Account { range_code, .. } | ShardRequest::Books { range_code, .. } if *range_code == cut().buckets.end));
        assert!(asks_child && out.answers.is_empty(), "G7: {out:?}");
    }
}
