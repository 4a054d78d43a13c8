//! The rounds of queries about the history of named accounts (J4).

use std::assert_matches;
use std::sync::Arc;

use super::named::{account_in, outcomes};
use super::*;
use crate::coordinator::message::{QueryRound, QueryRoundAnswer};
use crate::ledger::cost::QueryCost;
use crate::ledger::labels::Annex;
use crate::ledger::{
    AccountInfo, Amount, Balances, Entry, EntryKind, HoldCursor, ListCursor, NamedTransfer, Page, Query,
    Reading, Selection, Stamp, Subject, Unread,
};

fn ask(query: Query) -> Input {
    Input::Submit { tag: 7, op: Op::Query(Arc::new(query)) }
}

fn balances(shards: &[u16], at: Option<u64>) -> Input {
    ask(Query::Balances {
        accounts: shards.iter().copied().map(account_in).collect(),
        at: at.map(Stamp::last_of),
    })
}

pub(super) fn time(time: u64) -> QueryRoundAnswer {
    QueryRoundAnswer::Time { time, wall: 0 }
}

/// The query rounds of a turn.
fn asks(out: &Output) -> impl Iterator<Item = (NodeId, u64, &QueryRound)> {
    out.send.iter().filter_map(|(to, request)| match request {
        ShardRequest::Books { request, ask, .. } => Some((*to, *request, ask)),
        _ => None,
    })
}

/// Answers the first query rounds of a turn.
pub(super) fn tell<const N: usize>(world: &mut World, out: &Output, told: [QueryRoundAnswer; N]) -> Output {
    assert!(asks(out).count() >= N, "{out:?}");
    world.turn(asks(out).zip(told).map(|((from, request, _), told)| {
        LinkEvent::Response { from, response: ShardResponse::Books { request, told: Box::new(Ok(told)) } }
            .into()
    }))
}

/// Answers the first query round of a turn with a failure.
fn refuse(world: &mut World, out: &Output, why: Unread) -> Output {
    let (from, request, _) = asks(out).next().expect("a round");
    let response = ShardResponse::Books { request, told: Box::new(Err(why)) };
    world.turn([LinkEvent::Response { from, response }.into()])
}

/// The servers that a turn asks to read, each with the time.
fn reads(out: &Output) -> Vec<(NodeId, u64)> {
    asks(out)
        .filter_map(|(to, _, ask)| {
            if let QueryRound::Read { at, .. } = ask { Some((to, at.as_ref()?.nanos())) } else { None }
        })
        .collect()
}

fn result(out: &Output) -> Result<Reading, Unread> {
    let [OpAnswer { outcome: Outcome::Read(ReadOutcome::Query(result)), .. }] = &out.answers[..] else {
        panic!("{out:?}")
    };
    (**result).clone()
}

#[test]
fn all_shards_answer_for_the_highest_of_their_times() {
    let mut world = World::client();
    let out = world.turn([balances(&[1, 2], None)]);
    assert_eq!(reads(&tell(&mut world, &out, [time(10), time(50)])), [(S1, 50), (S2, 50)]);
}

#[test]
fn all_parts_of_world_are_read_at_one_stamp() {
    let account = account_in(1).world();
    let part = |balance| {
        QueryRoundAnswer::Reading(Reading::Balances(Balances {
            at: Stamp::last_of(50),
            balances: vec![balance],
        }))
    };
    for op in [Op::Account(account.clone()), Op::NamedBalance(account)] {
        let mut world = World::client();
        let out = world.turn([Input::Submit { tag: 7, op }]);
        let out = tell(&mut world, &out, [time(10), time(50)]);
        assert_eq!(reads(&out), [(S1, 50), (S2, 50)], "L11");

        let out = tell(&mut world, &out, [part(-5), part(2)]);
        let sum = AccountInfo { balance: -3, ..AccountInfo::world() };
        assert_eq!(outcomes(&out), [ReadOutcome::Account(Box::new(sum)).into()]);
    }
}

/// A program that has asked for an account cannot handle the failure of a query.
#[test]
fn a_read_of_world_fails_like_that_of_any_account() {
    let read = || Input::Submit { tag: 7, op: Op::Account(account_in(1).world()) };
    for (why, failure) in [
        (Unread::Unsettled(ShardId(1)), Unserved::Refused(Reason::LockContention)),
        (Unread::Busy(ShardId(1)), Unserved::NoAnswer),
    ] {
        let mut world = World::client();
        let out = world.turn([read()]);
        assert_eq!(outcomes(&refuse(&mut world, &out, why)), [failure.into()]);
    }

    let mut world = World::client();
    world.lose_s2();
    assert_eq!(outcomes(&world.turn([read()])), [Unserved::Refused(Reason::NoQuorum).into()]);
}

#[test]
fn a_time_counts_as_past_once_a_clock_or_any_shard_has_reached_it() {
    let mut world = World::client();
    let out = world.turn([balances(&[1], Some(30))]);
    assert_eq!(reads(&tell(&mut world, &out, [QueryRoundAnswer::Time { time: 10, wall: 30 }])), [(S1, 30)]);
    for other in [30, 29] {
        let mut world = World::client();
        let out = world.turn([balances(&[1], Some(30))]);
        let out = tell(&mut world, &out, [time(10)]);
        let out = tell(&mut world, &out, [time(10), time(other)]);
        match other {
            30 => assert_eq!(reads(&out), [(S1, 30)]),
            _ => assert_eq!((reads(&out), result(&out)), (vec![], Err(Unread::Future))),
        }
    }
}

#[test]
fn a_waiting_consumer_reads_as_soon_as_one_shard_has_moved() {
    let mut world = World::client();
    let out = world.turn([ask(Query::Stream { selection: Selection::ALL, wait_ms: 100 })]);
    assert!(asks(&out).all(|(.., ask)| matches!(ask, QueryRound::Watch { .. })));
    let out = tell(&mut world, &out, [time(5)]);
    assert_eq!(reads(&tell(&mut world, &out, [time(7), time(0)])), [(S1, 7), (S2, 7)]);
}

#[test]
fn the_stream_names_the_shard_without_a_majority() {
    let mut world = World::client();
    world.lose_s2();
    let out = world.turn([ask(Query::Stream { selection: Selection::ALL, wait_ms: 0 })]);
    assert_eq!(result(&out), Err(Unread::NoMajority(ShardId(2))));
    let out = world.turn([ask(Query::Statement { account: account_in(1), selection: Selection::ALL })]);
    assert!(asks(&out).map(|(to, ..)| to).eq([S1]), "{out:?}");
}

#[test]
fn the_stream_joins_the_sides_of_a_transaction_and_ends_with_a_page_that_was_cut() {
    let entry = |nanos, indices: &[u16]| {
        let transfer =
            |place: &u16| NamedTransfer::new(&account_in(1), &account_in(2), Amount((*place).into()));
        let transfers = indices.iter().map(transfer).collect();
        let indices = indices.to_vec();
        Entry {
            transfers,
            annex: Annex { places: indices, ..Annex::default() },
            ..Entry::new(Stamp::new(nanos, ShardId(1)), EntryKind::Transfer)
        }
    };
    let page =
        |entries, is_truncated| Reading::Page(Page { entries, settled: Stamp::last_of(9), is_truncated });
    let mut world = World::client();
    let out = world.turn([ask(Query::Stream { selection: Selection::ALL, wait_ms: 0 })]);
    let out = tell(&mut world, &out, [time(9), time(9)]);
    let parts = [
        page(vec![entry(2, &[1, 2]), entry(3, &[0])], true),
        page(vec![entry(1, &[0]), entry(2, &[0, 2]), entry(5, &[0])], false),
    ];
    let out = tell(&mut world, &out, parts.map(QueryRoundAnswer::Reading));
    assert_eq!(result(&out), Ok(page(vec![entry(1, &[0]), entry(2, &[0, 1, 2]), entry(3, &[0])], true)));
}

#[test]
fn no_time_is_called_future_while_a_shard_was_never_heard() {
    let mut world = World::client();
    world.lose_s2();
    let out = world.turn([balances(&[1], Some(30))]);
    assert_eq!(result(&tell(&mut world, &out, [time(10)])), Err(Unread::NoMajority(ShardId(2))));
}

#[test]
fn an_original_is_whole_only_if_its_parts_give_the_hash_of_its_request() {
    let [a, b] = [1, 2].map(account_in);
    let request =
        crate::ledger::Request::transfer("k", &a, &b, Amount(100)).and_transfer(&b, &b.world(), Amount(10));
    let mut bytes = Vec::new();
    command::put_entry(&mut bytes, &request, "", |_| false);
    let hash = command::LedgerEntry::decode(&bytes).expect("an entry").request_hash();
    let stamp = Stamp::new(5, ShardId(1));
    let part = |count: u16| {
        let entry = Entry {
            transfers: request.transfers[..count.into()].to_vec(),
            annex: Annex { places: (0..count).collect(), ..Annex::default() },
            ..Entry::new(stamp, EntryKind::Transfer)
        };
        QueryRoundAnswer::Reading(Reading::Partial(
            Page { entries: vec![entry], settled: stamp, is_truncated: false },
            hash,
        ))
    };
    for count in [1, 2] {
        let mut world = World::client();
        let out = world.turn([ask(Subject::Original(stamp).into())]);
        let out = tell(&mut world, &out, [time(9), time(9)]);
        let joined = result(&tell(&mut world, &out, [part(1), part(count)]));
        assert_eq!(matches!(joined, Ok(Reading::Partial(..))), count == 1, "L8");
    }
}

#[test]
fn a_page_of_accounts_needs_only_its_shard_in_a_bank_without_added_clusters() {
    let first = ListCursor { shard: ShardId(2), position: 0 };
    let out = World::client().turn([ask(Query::Accounts { first, at: Some(Stamp::last_of(5)) })]);
    assert_eq!(asks(&out).count(), 1);
}

#[test]
fn sums_and_searches_leave_places_for_a_statement() {
    let mut world = World::client();
    // Returns the costs of the reads that reach S1. The shards answer only with their times.
    let mut send = |inputs: Vec<Input>| {
        let mut out = world.turn(inputs);
        let mut costs = Vec::new();
        while asks(&out).next().is_some() {
            let mut times = Vec::new();
            for (from, request, ask) in asks(&out) {
                match ask {
                    QueryRound::Read { query, .. } if from == S1 => costs.push(query.cost()),
                    QueryRound::Read { .. } => {}
                    _ => times.push(
                        LinkEvent::Response {
                            from,
                            response: ShardResponse::Books { request, told: Box::new(Ok(time(5))) },
                        }
                        .into(),
                    ),
                }
            }
            out = world.turn(times);
        }
        costs
    };
    let submit = |tag, query| Input::Submit { tag, op: Op::Query(Arc::new(query)) };
    assert!(send((0..48).map(|tag| submit(tag, Query::Books)).collect()).contains(&QueryCost::Sum));

    let pairs = crate::ledger::Metadata::default().with("a", "1").with("b", "2");
    let search = Subject::Entries { reference: String::new(), pairs, selection: Selection::ALL };
    assert!(!send((48..96).map(|tag| submit(tag, search.clone().into())).collect()).is_empty());

    let statement = Query::Statement { account: account_in(1), selection: Selection::ALL };
    assert_eq!(send(vec![submit(96, statement)]), [QueryCost::Page], "Q3");
}

/// Submits 20 statements, and returns the numbers of the requests that reach the shard's reader.
fn burst(world: &mut World) -> Vec<u64> {
    let statement = Arc::new(Query::Statement { account: account_in(1), selection: Selection::ALL });
    let mut out = world.turn((100..120).map(|tag| Input::Submit { tag, op: Op::Query(statement.clone()) }));
    let is_read = |(_, request): &mut (NodeId, ShardRequest)| {
        matches!(request, ShardRequest::Books { ask: QueryRound::Read { .. }, .. })
    };
    let mut sent: Vec<_> = out.send.extract_if(.., is_read).map(|(_, request)| request.number()).collect();
    sent.extend(asks(&tell(world, &out, [5; 14].map(time))).map(|(_, request, _)| request));
    sent
}

#[test]
fn a_slow_query_is_repeated_under_its_own_number() {
    let mut world = World::client();
    let sent = burst(&mut world);
    let out = world.later(Duration::from_secs(7), []);
    assert_eq!(asks(&out).map(|(_, request, _)| request).collect::<Vec<_>>(), sent, "Q10");
}

#[test]
fn unsent_queries_end_when_nobody_awaits_them() {
    let mut world = World::client();
    let sent = burst(&mut world);
    let out = world.turn([Input::GiveUp((100..120).collect())]);
    assert_eq!((sent.len(), out.answers.len()), (12, 8), "Q10");
}

#[test]
fn a_slow_reader_gets_statements_refused_but_no_stream() {
    let mut world = World::client();
    let sent = burst(&mut world);
    let out = world.turn([ask(Query::Stream { selection: Selection::ALL, wait_ms: 0 })]);
    tell(&mut world, &out, [5; 2].map(time));
    let mut answered = Vec::new();
    for &request in &sent[..4] {
        let response = ShardResponse::Books { request, told: Box::new(Err(Unread::Future)) };
        let out = world.later(Duration::from_secs(4), [LinkEvent::Response { from: S1, response }.into()]);
        answered.extend(out.answers.iter().map(|answer| answer.tag));
    }
    assert!(answered.contains(&119) && !answered.contains(&7), "Q10: {answered:?}");
}

#[test]
fn the_lookup_of_a_capture_waits_for_no_statement() {
    let mut world = World::client();
    burst(&mut world);
    let out = world.turn([ask(Query::Lookup { account: account_in(1), key: "card".into() })]);
    assert_matches!(asks(&out).next(), Some((S1, _, QueryRound::Read { .. })), "Q10: {out:?}");
}

#[test]
fn a_query_for_one_shard_takes_one_round() {
    let holds = Subject::Holds { cursor: HoldCursor::of(&account_in(1)), count: 1 };
    for input in [balances(&[1], None), ask(holds.into())] {
        let mut world = World::client();
        let out = world.turn([input]);
        assert!(asks(&out).map(|(_, _, ask)| matches!(ask, QueryRound::Read { at: None, .. })).eq([true]));
    }
}

fn statement(tag: u64) -> Input {
    let query = Query::Statement { account: account_in(1), selection: Selection::ALL };
    Input::Submit { tag, op: Op::Query(Arc::new(query)) }
}

fn page_of(entries: Vec<Entry>) -> QueryRoundAnswer {
    QueryRoundAnswer::Reading(Reading::Page(Page { entries, settled: Stamp::ZERO, is_truncated: false }))
}

/// A payee's line for the capture of the reservation `card`, whose payer is in the second shard.
fn capture() -> Entry {
    let post = Entry::new(Stamp::new(5, ShardId(2)), EntryKind::Post);
    Entry { account: Some(account_in(2)), key: "card".into(), change: Some(7), ..post }
}

#[test]
fn a_statement_fails_unless_the_shard_of_a_payer_gives_its_texts() {
    let mut world = World::client();
    let ask_for_texts = |world: &mut World| {
        let out = world.turn([statement(7)]);
        tell(world, &out, [page_of(vec![capture()])])
    };

    let out = ask_for_texts(&mut world);
    let out = refuse(&mut world, &out, Unread::Incomplete(ShardId(2)));
    assert_eq!(result(&out), Err(Unread::Incomplete(ShardId(2))), "J4");

    let out = ask_for_texts(&mut world);
    let hold = Entry { kind: EntryKind::Hold, memo: "shoes".into(), ..capture() };
    let out = tell(&mut world, &out, [page_of(vec![hold])]);
    assert_matches!(result(&out), Ok(Reading::Page(page)) if page.entries[0].memo == "shoes");

    world.lose_s2();
    assert_eq!(result(&ask_for_texts(&mut world)), Err(Unread::NoMajority(ShardId(2))), "J4");
}

#[test]
fn a_capture_with_both_texts_does_not_need_the_shard_of_its_payer() {
    let mut line = Entry { memo: "shoes".into(), ..capture() };
    line.annex.labels.set_reference("order-7");
    let mut world = World::client();
    world.lose_s2();

    let out = world.turn([statement(7)]);
    let out = tell(&mut world, &out, [page_of(vec![line.clone()])]);
    assert_matches!(result(&out), Ok(Reading::Page(page)) if page.entries == [line.clone()]);
}

fn widen(world: &mut World) {
    for tag in 0..60 {
        let out = world.turn([statement(tag)]);
        tell(world, &out, [page_of(Vec::new())]);
    }
}

#[test]
fn more_statements_share_a_round_after_short_answers() {
    let mut world = World::client();
    widen(&mut world);
    let out = world.turn((100..120).map(statement));
    assert_eq!(asks(&out).filter(|(.., ask)| matches!(ask, QueryRound::Read { .. })).count(), 20);
}

#[test]
fn statements_that_wait_for_a_lock_leave_room_in_a_window_that_narrows() {
    let mut world = World::client();
    widen(&mut world);
    let out = world.turn((100..125).map(statement));
    let long = Entry { memo: "m".repeat(100_000), ..Entry::new(Stamp::ZERO, EntryKind::Open) };
    tell(&mut world, &out, [page_of(vec![long])]);

    let out = world.turn([statement(200)]);
    let out = tell(&mut world, &out, [time(5)]);
    assert_matches!(asks(&out).next(), Some((S1, _, QueryRound::Read { .. })), "Q3: {out:?}");
}
