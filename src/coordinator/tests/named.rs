//! Transactions and reads of named accounts, with the answers of shards given by hand.

use super::*;
use crate::bank::{KeyAnswer, VoteNote};
use crate::ledger::{self, Account, AccountInfo, Amount, Cause, Decline, Direction, Stamp};

pub(super) fn account_in(shard: u16) -> Account {
    let is_there = |account: &Account| account.home(&TOPOLOGY.placement()) == Some(ShardId(shard));
    (0..).map(|n| format!("{n}/EUR").parse().expect("a name")).find(is_there).expect("some name")
}

pub(super) fn execute(request: ledger::Request) -> Input {
    Input::Submit { tag: 7, op: Op::ledger(request) }
}

fn pay() -> Input {
    execute(ledger::Request::transfer("k", &account_in(1), &account_in(2), Amount(1)))
}

pub(super) fn stamped(status: TxnStatus, nanos: u64, shard: u16) -> BlockResult {
    noted_result(vec![(status.code(), Some(VoteNote::from(Stamp::new(nanos, ShardId(shard)))))])
}

/// Answers the last block of the request to a server. Marks may precede it.
pub(super) fn vote(sent: &[(NodeId, ShardRequest)], from: NodeId, result: BlockResult) -> Input {
    let mut results = vec![one(TxnStatus::Done); kinds(sent, from).len() - 1];
    results.push(result);
    done(sent, from, results)
}

pub(super) fn outcomes(out: &Output) -> Vec<Outcome> {
    out.answers.iter().map(|answer| answer.outcome.clone()).collect()
}

/// The stamps in the outcomes for a server.
fn stamps_for(sent: &[(NodeId, ShardRequest)], to: NodeId) -> Vec<Stamp> {
    let stamps = |block| match block {
        Command::Outcome { stamps, .. } => stamps.iter().map(|stamp| stamp.get()).collect(),
        _ => Vec::new(),
    };
    command::blocks(&frame(sent, to).1.0).flatten().flat_map(stamps).collect()
}

#[test]
fn the_stamp_is_the_highest_vote() {
    for (votes, highest) in [([5, 9], Stamp::new(9, ShardId(2))), ([9, 5], Stamp::new(9, ShardId(1)))] {
        let mut world = World::client();
        let sent = world.turn([pay()]).send;
        let out =
            world.turn([S1, S2].map(|s| vote(&sent, s, stamped(TxnStatus::Yes, votes[s.index()], s.0))));
        assert_eq!(outcomes(&out), [Outcome::Write(WriteOutcome::Stamped(highest))]);
        let sent = world.later(Duration::from_millis(2), []).send;
        assert_eq!([S1, S2].map(|server| stamps_for(&sent, server)), [[highest]; 2]);
    }
}

#[test]
fn a_refusal_counts_only_if_the_shard_of_the_key_has_looked_at_it() {
    let frozen = Decline::from(Cause::Frozen);
    for (at_home, outcome) in [
        (
            stamped(TxnStatus::Keyed(KeyAnswer::Done), 3, 2),
            Outcome::Write(WriteOutcome::Repeated(Stamp::new(3, ShardId(2)))),
        ),
        (stamped(TxnStatus::Yes, 5, 1), Outcome::Write(WriteOutcome::Declined(frozen))),
        (one(TxnStatus::Contended), Outcome::Write(WriteOutcome::Declined(frozen))),
        (one(TxnStatus::Aborted(Reason::NoQuorum)), Outcome::Write(WriteOutcome::Unknown)),
    ] {
        let mut world = World::client();
        let sent = world.turn([pay()]).send;
        let declined = noted_result(vec![(TxnStatus::Declined.code(), Some(VoteNote::from(frozen)))]);
        assert_eq!(outcomes(&world.turn([vote(&sent, S1, at_home), vote(&sent, S2, declined)])), [outcome]);
    }
}

/// The gateway has found no reservation, but the record of the refusal finds the key used.
#[test]
fn a_post_is_refused_for_good_only_if_no_reservation_has_taken_its_key() {
    let declined =
        |cause| noted_result(vec![(TxnStatus::Declined.code(), Some(Decline::from(cause).into()))]);
    let consent = noted_result(vec![(TxnStatus::Contended.code(), Some(VoteNote::NO_OBJECTION))]);
    for (repetition, outcome) in
        [(declined(Cause::NotReserved), WriteOutcome::NO_RESERVATION), (consent, WriteOutcome::Unknown)]
    {
        let mut world = World::client();
        world.coordinator.front.has_final_refusals = true;
        let mut post =
            ledger::Request::post("card", &account_in(1), &"world/EUR".parse().expect("a name"), Amount(1));
        post.handling.lacks_hold = true;

        let mut out = world.turn([execute(post)]);
        for result in [declined(Cause::NotReserved), declined(Cause::KeyReused), repetition] {
            assert_eq!(outcomes(&out), []);
            out = world.turn([vote(&out.send, S1, result)]);
        }
        assert_eq!(outcomes(&out), [Outcome::Write(outcome)], "L15");
    }
}

#[test]
fn a_freeze_and_its_repetition_are_answered_when_the_account_is_settled() {
    let stamp = Stamp::new(5, ShardId(1));
    let answers = [
        (Ok(Box::new(AccountInfo::world())), Outcome::Write(WriteOutcome::Repeated(stamp))),
        (Err(Reason::LockContention), Outcome::Write(WriteOutcome::Unknown)),
    ];
    for (status, (info, outcome)) in
        [TxnStatus::Keyed(KeyAnswer::Done), TxnStatus::Committed].into_iter().zip(answers)
    {
        let mut world = World::client();
        let sent =
            world.turn([execute(ledger::Request::freeze(&account_in(1), Direction::Out).key("k"))]).send;
        let out = world.turn([vote(&sent, S1, stamped(status, 5, 1))]);
        let Some(&(S1, ShardRequest::Account { request, settled, .. })) = out.send.last() else {
            panic!("{out:?}")
        };
        assert_eq!((outcomes(&out), settled), (vec![], Some(stamp)));
        let out = world.turn([LinkEvent::Response {
            from: S1,
            response: ShardResponse::Account { request, info },
        }
        .into()]);
        assert_eq!(outcomes(&out), [outcome]);
    }
}

/// The answer to a fence has a stamp for each transaction. A response beyond the size of a frame
/// would close the connection, again and again.
#[test]
fn the_answers_to_the_fences_of_one_request_fit_into_a_frame() {
    let mut world = World::client();
    let count = 24_000;
    let request = std::sync::Arc::new(ledger::Request::open(&account_in(2), ledger::Limit::ZERO));
    let submit = |tag| Input::Submit { tag, op: Op::ledger(request.clone()) };
    world.turn((0..count).map(submit));
    world.lose_s2();
    world.leading.push(S2);
    let mut fenced = 0;
    for (_, request) in world.later(Timeouts::default().unreachable(), [LinkEvent::Connected(S2).into()]).send
    {
        let ShardRequest::Submit { blocks, .. } = request else { continue };
        let counts = command::blocks(&blocks.0).flatten().filter_map(|block| block.range()).map(|r| r.count);
        let note = (TxnStatus::Committed.code(), Some(VoteNote::EARLIEST));
        let results: Vec<_> = counts.map(|count| noted_result(vec![note; count as usize])).collect();
        assert!(crate::base::codec::encoded_len(&results) < crate::base::config::limits::CLIENT_FRAME_BYTES);
        fenced += results.iter().map(BlockResult::transactions).sum::<u64>();
    }
    assert_eq!(fenced, count);
}

#[test]
fn numbered_accounts_ignore_the_notes_of_another_client_with_the_same_ids() {
    let mut world = World::client();
    let sent = world.turn([submit(7, 1, 3)]).send;
    let declined =
        noted_result(vec![(TxnStatus::Declined.code(), Some(VoteNote::from(Decline::from(Cause::Frozen))))]);
    let out = world.turn([vote(&sent, S1, declined), vote(&sent, S2, one(TxnStatus::Yes))]);
    assert_eq!(outcomes(&out), [Outcome::Write(WriteOutcome::Aborted(Reason::NoQuorum))]);
    assert_eq!(stamps_for(&world.later(Duration::from_millis(2), []).send, S2), []);
}

#[test]
fn a_huge_transfer_gets_locks_only_after_a_dry_run() {
    let mut world = World::client();
    let is_dry_run =
        |sent: &[(NodeId, ShardRequest)]| match command::blocks(&frame(sent, S2).1.0).flatten().last() {
            Some(Command::Ledger(block)) => block.entries().all(|entry| entry.is_dry_run()),
            _ => panic!("no transaction was sent"),
        };
    let huge = ledger::Request::transfer("k", &account_in(1), &account_in(2), Amount(1 << 62));
    let sent = world.turn([execute(huge)]).send;
    assert!(is_dry_run(&sent), "L7");
    let consent = || noted_result(vec![(TxnStatus::Contended.code(), Some(VoteNote::NO_OBJECTION))]);
    world.turn([vote(&sent, S1, one(TxnStatus::Contended)), vote(&sent, S2, consent())]);
    let sent = world.later(Duration::from_millis(20), []).send;
    assert!(is_dry_run(&sent), "L7: in-doubt credits do not show that the payer can pay");
    let out = world.turn([S1, S2].map(|server| vote(&sent, server, consent())));
    assert!(out.answers.is_empty() && !is_dry_run(&out.send));
}

fn noted_result(results: Vec<(u8, Option<VoteNote>)>) -> BlockResult {
    BlockResult::Noted(results.into_iter().collect())
}

#[test]
fn small_edits_fill_a_request_by_their_work() {
    let edit = ledger::Request::edit_metadata(&account_in(1)).metadata("a", "b");
    let inputs = (0..500).map(|tag| Input::Submit { tag, op: Op::ledger(edit.clone()) });
    let mut entries = 0;
    for (_, request) in World::client().turn(inputs).send {
        let ShardRequest::Submit { blocks, .. } = request else { continue };
        let size = command::check(&blocks.0).expect("valid blocks");
        assert!(blocks.len() + size.extra_work <= Limits::default().frame_bytes, "Q6: {size:?}");
        entries += size.entries;
    }
    assert_eq!(entries, 500);
}

#[test]
fn outcomes_fill_a_request_by_the_work_of_their_transactions() {
    let mut world = World::client();
    let mut votes = Vec::new();
    for tag in 0..3 {
        let [from, to] = [1, 2].map(account_in);
        let first = ledger::Request::transfer(&tag.to_string(), &from, &to, Amount(1));
        let list = (1..3000).fold(first, |list, _| list.and_transfer(&from, &to, Amount(1)));
        let sent = world.turn([Input::Submit { tag, op: Op::ledger(list) }]).send;
        votes.extend([S1, S2].map(|s| vote(&sent, s, stamped(TxnStatus::Yes, 5, s.0))));
    }

    let mut sent = world.turn(votes).send;
    sent.extend(world.later(Duration::from_millis(2), []).send);
    let requests =
        sent.iter().filter(|(to, request)| *to == S1 && matches!(request, ShardRequest::Submit { .. }));
    assert_eq!(requests.count(), 3, "Q6");
}
