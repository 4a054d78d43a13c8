//! The end of sessions (T7): how a leader lets one expire, and what its clients are told.

use super::*;
use crate::bank::command::SessionSpan;
use crate::two_phase::Expiry;

fn session(shard: u16, number: u64) -> Session {
    Session::new(ShardId(shard), number)
}

const EXPIRED: SessionSpan = SessionSpan { first: 3, last: 9 };

fn retire(number: u64) -> RecoveryInput {
    RecoveryInput::Expire(session(1, number), Expiry::new(2, EXPIRED))
}

fn dropped(out: &Output) -> bool {
    out.events
        .iter()
        .any(|event| matches!(event, CoordinatorEvent::Commit(CommitEvent::ExpiryDropped { .. })))
}

/// No shard may forget a session before every shard has closed it and has nothing of it in doubt.
/// Otherwise, one shard forgets a transaction that another one has in doubt, and that one takes it
/// for a NO. The issuer comes last.
#[test]
fn a_session_expires_when_every_shard_has_closed_it_and_has_nothing_in_doubt() {
    let mut world = World::recoverer();
    let out = world.turn([retire(7)]);
    assert_eq!((kinds(&out.send, S1), kinds(&out.send, S2)), (vec!["close"], vec!["close"]));
    let next = world.turn([done(&out.send, S1, vec![one(TxnStatus::Done)])]);
    assert_eq!(next.send, [], "S2 has not answered");
    let next = world.turn([done(&out.send, S2, vec![one(TxnStatus::Yes)])]);
    assert!(next.events.contains(&CoordinatorEvent::Commit(CommitEvent::ExpiryWaits {
        session: session(1, 7),
        shard: ShardId(2)
    })));
    assert!(dropped(&next) && next.send.is_empty(), "something is in doubt there");

    let out = world.turn([retire(7)]);
    assert_eq!(kinds(&out.send, S1), ["close"], "begun anew");
    let out = world.turn([S1, S2].map(|server| done(&out.send, server, vec![one(TxnStatus::Done)])));
    assert_eq!(out.send.len(), 1);
    let (_, blocks) = frame(&out.send, S2);
    let told = command::blocks(&blocks.0).next();
    assert!(matches!(told, Some(Ok(Command::Expire { live: [], expired: Some(EXPIRED), .. }))));
    let out = world.turn([done(&out.send, S2, vec![one(TxnStatus::Done)])]);
    assert_eq!(kinds(&out.send, S1), ["expire"]);
    let out = world.turn([done(&out.send, S1, vec![one(TxnStatus::Done)])]);
    assert_eq!(out.events, [CoordinatorEvent::Commit(CommitEvent::Expired { session: session(1, 7) })]);
    assert_eq!(world.coordinator.driver.machine.expiries().len(), 0);
}

/// A shard without a majority cannot close a session. Without this, the logs of the other shards
/// fill up with attempts.
#[test]
fn nothing_is_closed_while_a_shard_cannot_be_reached() {
    let mut world = World::recoverer();
    world.leading.retain(|server| *server != S2);
    let out = world.turn([retire(7)]);
    assert_eq!(out.send, []);
    let out = world.later(Timeouts::default().unreachable() * 7, []);
    assert!(dropped(&out) && out.send.is_empty());
    assert!(world.coordinator.driver.links.iter().all(|link| link.tasks().is_empty()));
    // A server that loses the leadership drops its attempt.
    world.leading.push(S2);
    world.turn([retire(7)]);
    let out = world.turn([RecoveryInput::Abandon]);
    assert!(dropped(&out) && world.coordinator.driver.links.iter().all(|link| link.tasks().is_empty()));
}

/// Nobody searches for the leader of a shard that has answered, so the close must not wait for it.
#[test]
fn a_close_goes_on_without_the_leader_of_a_shard_that_has_answered() {
    let mut world = World::recoverer();
    let sent = world.turn([retire(7)]);
    world.turn([done(&sent.send, S1, vec![one(TxnStatus::Done)])]);

    world.leading.retain(|server| *server != S1);
    world.turn([LinkEvent::Disconnected(S1).into(), busy(&sent.send, S2)]);
    assert_eq!(kinds(&world.later(Duration::from_millis(5), []).send, S2), ["close"]);
}

fn outcomes(out: &Output) -> Vec<Outcome> {
    out.answers.iter().map(|answer| answer.outcome.clone()).collect()
}

/// A server answers its only request: marks with `Done`, and everything else with this status.
fn answer(out: &Output, from: NodeId, status: TxnStatus) -> Input {
    let kinds = kinds(&out.send, from);
    done(
        &out.send,
        from,
        kinds.iter().map(|kind| one(if *kind == "mark" { TxnStatus::Done } else { status })).collect(),
    )
}

fn opened(number: u64) -> BlockResult {
    BlockResult::Opened(session(1, number))
}

/// A client returns after a long time. Without this, its first transfer aborts for a reason that
/// the client cannot understand.
#[test]
fn what_was_never_executed_gets_another_id() {
    for status in [TxnStatus::Closed, TxnStatus::Expired] {
        let mut world = World::client();
        let sent = world.turn([submit(1, 1, 3)]);
        assert_eq!(kinds(&sent.send, S1), ["mark", "prepare"]);
        let out = world.turn([answer(&sent, S1, status)]);
        let expired = status == TxnStatus::Expired;
        assert!(
            out.events.contains(&CoordinatorEvent::SessionLost { session: session(1, 1), expired }),
            "{:?}",
            out.events
        );
        assert_eq!(outcomes(&out), []);
        // S2 keeps its account locked until it receives the decision. Only then may the transfer
        // come again.
        let out = world.turn([answer(&sent, S2, TxnStatus::Yes)]);
        assert_eq!(outcomes(&out), []);
        assert!(kinds(&out.send, S1).contains(&"open"));
        let later = world.later(Duration::from_millis(1), []);
        let all = [out.send.clone(), later.send].concat();
        let (_, blocks) = frame(&all, S2);
        let abort = command::blocks(&blocks.0).last().expect("one block").expect("of ours");
        assert!(matches!(abort, Command::Outcome { commits: [0], .. }));
        let results = kinds(&out.send, S1).into_iter().map(|kind| match kind {
            "open" => opened(2),
            _ => one(TxnStatus::Done),
        });
        let out = world.turn([done(&out.send, S1, results.collect())]);
        assert_eq!(kinds(&out.send, S1), ["prepare"]);
        let (_, blocks) = frame(&out.send, S2);
        let prepare = command::blocks(&blocks.0).last().expect("one block").expect("of ours");
        assert!(matches!(prepare, Command::Prepare { range, .. } if range.session == session(1, 2)));
    }
}

/// If an earlier copy may have been executed, *expired* proves nothing. Without this, a transfer
/// that took effect is reported as aborted, or executed twice.
#[test]
fn what_may_have_been_executed_stays_unknown() {
    let mut world = World::client();
    let sent = world.turn([submit(1, 1, 2)]);
    let again = world.turn([LinkEvent::Disconnected(S1).into(), LinkEvent::Connected(S1).into()]);
    assert_eq!(kinds(&again.send, S1), kinds(&sent.send, S1));
    let out = world.turn([done(&again.send, S1, vec![one(TxnStatus::Expired), one(TxnStatus::Expired)])]);
    assert_eq!(outcomes(&out), [Outcome::Write(WriteOutcome::Unknown)]);
    assert!(out.events.iter().any(|event| matches!(event, CoordinatorEvent::Forgotten { count: 1, .. })));
    assert!(world.coordinator.driver.machine.groups().len() == 0 && out.send.is_empty());
}

/// S1 has forgotten the transaction, and S2 voted YES long ago. Only a later answer of S2 shows how
/// it ended.
#[test]
fn a_yes_from_before_the_expiry_says_nothing() {
    let no = Outcome::Write(WriteOutcome::Aborted(Reason::NoQuorum));
    for (status, outcome) in [
        (TxnStatus::YesCommitted, Outcome::Write(WriteOutcome::Committed)),
        (TxnStatus::YesAborted, no.clone()),
        (TxnStatus::Yes, no.clone()),
        (TxnStatus::Closed, no),
        (TxnStatus::Expired, Outcome::Write(WriteOutcome::Unknown)),
    ] {
        let mut world = World::client();
        let sent = world.turn([submit(1, 1, 3)]);
        world.turn([answer(&sent, S2, TxnStatus::Yes)]);
        let again = world.turn([LinkEvent::Disconnected(S1).into(), LinkEvent::Connected(S1).into()]);
        let fenced = world.turn([answer(&again, S1, TxnStatus::Expired)]);
        assert_eq!(outcomes(&fenced), []);
        assert_eq!(kinds(&fenced.send, S2).last(), Some(&"fence"));
        let out = world.turn([answer(&fenced, S2, status)]);
        assert_eq!(outcomes(&out), [outcome], "{status:?}");
    }
}

/// A shard without capacity for a session is not asked in every turn, and another shard may have
/// capacity.
#[test]
fn a_session_is_looked_for_elsewhere_if_there_is_no_room() {
    let mut world = World::new(Coordinator::new(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), START));
    let full = || vec![BlockResult::pack(TxnStatus::Done, &[TxnStatus::Busy])];
    let out = world.turn([submit(1, 1, 2)]);
    let out = world.turn([done(&out.send, S1, full())]);
    assert_eq!(kinds(&out.send, S2), ["open"]);
    assert_eq!(world.turn([done(&out.send, S2, full())]).send, []);
    assert_eq!(world.coordinator.next_deadline(), Some(START + Timeouts::default().election()));
    let out = world.later(Timeouts::default().election(), []);
    let out = world.turn([done(&out.send, S1, vec![opened(3)])]);
    assert_eq!(kinds(&out.send, S1), ["transfers"]);
}

/// If no shard ever has capacity for a session, the waiting transfers abort after a while.
#[test]
fn nobody_waits_for_ever_for_a_session() {
    let mut world = World::new(Coordinator::new(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), START));
    let full = || vec![BlockResult::pack(TxnStatus::Done, &[TxnStatus::Busy])];
    let mut out = world.turn([submit(1, 1, 2)]);
    let mut told = Vec::new();
    while told.is_empty() && world.now < START + Timeouts::default().read() * 2 {
        let asked = out.send.iter().find(|(_, request)| matches!(request, ShardRequest::Submit { .. }));
        let answer = asked.map(|(to, _)| done(&out.send, *to, full()));
        out = match answer {
            Some(answer) => world.turn([answer]),
            None => world.later(Timeouts::default().election(), []),
        };
        told.extend(out.answers.iter().map(|answer| answer.outcome.clone()));
    }
    assert_eq!(told, [Outcome::Write(WriteOutcome::Aborted(Reason::NoSession))]);
    assert!(world.now >= START + Timeouts::default().read(), "another client may leave any moment");
    assert_eq!(world.coordinator.next_deadline(), None);
    // The next transfer begins a new search.
    let out = world.turn([submit(2, 1, 2)]);
    let out = if out.send.is_empty() { world.later(Timeouts::default().election(), []) } else { out };
    assert!(out.send.iter().any(|(to, _)| kinds(&out.send, *to) == ["open"]));
}

/// Two clients have a session with the same number. Without this, an old decision on one client's
/// transaction at S1 counts as the YES to the other client's transfer. S2 votes on that transfer
/// for the first time, and half of it takes effect.
#[test]
fn what_another_client_did_under_the_same_number_is_no_vote() {
    for status in [TxnStatus::Committed, TxnStatus::YesCommitted, TxnStatus::YesAborted] {
        let mut world = World::client();
        let sent = world.turn([submit(1, 1, 3)]);
        let answers = [answer(&sent, S1, status), answer(&sent, S2, TxnStatus::Yes)];
        let out = world.turn(answers);
        assert_eq!(outcomes(&out), [Outcome::Write(WriteOutcome::Aborted(Reason::IdReused))], "{status:?}");
        assert!(
            out.events.contains(&CoordinatorEvent::SessionLost { session: session(1, 1), expired: false })
        );
        // S2 frees its lock at once, and the next transfer gets another session.
        let out = world.turn([submit(2, 1, 2)]);
        assert_eq!(kinds(&out.send, S1).last(), Some(&"open"));
        let later = world.later(Duration::from_millis(1), []);
        let all = [out.send, later.send].concat();
        let (_, blocks) = frame(&all, S2);
        let abort = command::blocks(&blocks.0).last().expect("one block").expect("of ours");
        assert!(matches!(abort, Command::Outcome { commits: [0], .. }));
    }
    // After a retransmission, the register may have the outcome of this very transfer.
    let mut world = World::client();
    let sent = world.turn([submit(1, 1, 3)]);
    world.turn([answer(&sent, S2, TxnStatus::Yes)]);
    let again = world.turn([LinkEvent::Disconnected(S1).into(), LinkEvent::Connected(S1).into()]);
    let out = world.turn([answer(&again, S1, TxnStatus::YesCommitted)]);
    assert_eq!(outcomes(&out), [Outcome::Write(WriteOutcome::Committed)]);
}

/// T2: two clients have a session with the same number. The other client's transfer has a YES in
/// both shards, and S1 may have applied its commit already. Without this, S2 gets an abort for it,
/// and half of it takes effect.
#[test]
fn what_another_client_has_in_doubt_under_the_same_number_is_not_aborted() {
    let reused = TxnStatus::Aborted(Reason::IdReused);
    for status in [TxnStatus::YesCommitted, reused] {
        let mut world = World::client();
        let sent = world.turn([submit(1, 1, 3)]);
        let out = world.turn([answer(&sent, S1, status), answer(&sent, S2, reused)]);
        assert_eq!(outcomes(&out), [Outcome::Write(WriteOutcome::Aborted(Reason::IdReused))], "{status:?}");
        assert_eq!(world.later(Duration::from_millis(1), []).send, []);
        assert!(world.coordinator.driver.machine.groups().len() == 0);
    }
}

/// S1 votes on two transfers at once, and has another client's transaction under the first id. The
/// second transfer is left to the recovery in S1, so S1 must be able to ask S2 about it at any
/// later time.
#[test]
fn no_mark_passes_what_is_left_to_a_recovery() {
    let mut world = World::client();
    let sent = world.turn([submit(1, 1, 3), submit(2, 1, 3)]);
    let votes = [TxnStatus::Aborted(Reason::IdReused), TxnStatus::Yes];
    let votes = done(&sent.send, S1, vec![one(TxnStatus::Done), BlockResult::pack(TxnStatus::Yes, &votes)]);
    let both = BlockResult::pack(TxnStatus::Yes, &[TxnStatus::Yes; 2]);
    let out = world.turn([votes, done(&sent.send, S2, vec![one(TxnStatus::Done), both])]);
    assert_eq!(
        outcomes(&out),
        [Outcome::Write(WriteOutcome::Aborted(Reason::IdReused)), Outcome::Write(WriteOutcome::Committed)]
    );
    let out = world.later(Duration::from_millis(1), []);
    assert_eq!(kinds(&out.send, S2), ["outcome"]);
    assert!(out.send.iter().all(|(to, _)| *to == S2));
    world.turn([done(&out.send, S2, vec![one(TxnStatus::Done)])]);
    assert!(world.coordinator.driver.links.iter().all(|link| {
        world.coordinator.driver.machine.marks().oldest_needed(link.shard, session(1, 1)).is_some()
    }));
}

/// One shard has closed the session just before a transfer arrives, and the other one votes on it
/// in the old session. A client must not be told that a shard has no majority.
#[test]
fn a_closed_session_hides_no_other_reason() {
    let mut world = World::client();
    let sent = world.turn([submit(1, 1, 3)]);
    let poor = TxnStatus::Aborted(Reason::InsufficientBalance);
    let out = world.turn([answer(&sent, S1, TxnStatus::Closed), answer(&sent, S2, poor)]);
    assert_eq!(outcomes(&out), [Outcome::Write(WriteOutcome::Aborted(Reason::InsufficientBalance))]);

    let mut world = World::client();
    let sent = world.turn([submit(1, 1, 3)]);
    let out = world.turn([answer(&sent, S1, TxnStatus::Closed), answer(&sent, S2, TxnStatus::Contended)]);
    assert_eq!(outcomes(&out), []);
    assert!(out.events.contains(&CoordinatorEvent::Repeating { transfers: 1 }), "{:?}", out.events);
}
