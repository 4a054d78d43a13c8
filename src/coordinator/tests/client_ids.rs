//! Transfers whose ids clients choose, sessions for them, and lookups of ids.

use super::*;
use crate::bank::Fingerprint;

const TRANSFER: Transfer = Transfer { from: AccountId(1), to: AccountId(3), amount: 1 };

fn world() -> World {
    World::new(Coordinator::hosted(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), START))
}

fn id(seq: u64) -> TxnId {
    TxnId { session: Session::new(ShardId(1), 7), seq }
}

fn with_client_id(tag: u64, seq: u64) -> Input {
    Input::Submit { tag, op: Op::WithClientId { id: id(seq), transfer: TRANSFER } }
}

fn look_up(tag: u64, seq: u64) -> Input {
    Input::Submit { tag, op: Op::Lookup(id(seq)) }
}

/// Answers all lookups of ids in `sent`, by server.
fn statuses(
    sent: &[(NodeId, ShardRequest)],
    of: impl Fn(NodeId) -> (Option<TxnStatus>, Option<Fingerprint>),
) -> Vec<Input> {
    let answer = |(to, request): &(NodeId, ShardRequest)| {
        let ShardRequest::Status { request, .. } = request else { return None };
        let (status, fingerprint) = of(*to);
        let participants = (status == Some(TxnStatus::Yes)).then_some([ShardId(1), ShardId(2)]);
        let status = status.map(TxnStatus::code);
        let response = ShardResponse::Status {
            request: *request,
            status,
            name: fingerprint,
            participants: participants.map(Vec::from),
        };
        Some(LinkEvent::Response { from: *to, response }.into())
    };
    sent.iter().filter_map(answer).collect()
}

fn outcomes(out: &Output) -> Vec<(u64, Outcome)> {
    out.answers.iter().map(|answer| (answer.tag, answer.outcome.clone())).collect()
}

/// The coordinator has confirmed the session and sent a transfer with a client id to both shards.
fn begun(world: &mut World) -> Output {
    let out = world.turn([with_client_id(1, 1)]);
    assert_eq!((kinds(&out.send, S1), out.send.len()), (vec!["touch"], 1), "its issuer hears of it first");
    let out = world.turn([done(&out.send, S1, vec![one(TxnStatus::Done)])]);
    assert_eq!((kinds(&out.send, S1), kinds(&out.send, S2)), (vec!["prepare"], vec!["prepare"]));
    out
}

/// A shard allocates state for another shard's session when it is first used. A session that was
/// never opened would stay forever, and many of them would leave no capacity for real ones.
#[test]
fn a_session_that_was_never_opened_is_not_mentioned() {
    let mut world = world();
    let out = world.turn([with_client_id(1, 1), with_client_id(2, 2)]);
    let out = world.turn([done(&out.send, S1, vec![one(TxnStatus::Expired)])]);
    let forgotten =
        vec![(1, Outcome::Write(WriteOutcome::Forgotten)), (2, Outcome::Write(WriteOutcome::Forgotten))];
    assert_eq!((outcomes(&out), out.send), (forgotten, vec![]));
    let nowhere = TxnId { session: Session::new(ShardId(9), 1), seq: 1 };
    for (op, outcome) in [
        (Op::WithClientId { id: nowhere, transfer: TRANSFER }, Outcome::Write(WriteOutcome::Forgotten)),
        (
            Op::WithClientId {
                id: id(crate::bank::client_id_window(world.coordinator.driver.limits.session_window) + 1),
                transfer: TRANSFER,
            },
            Outcome::Write(WriteOutcome::SessionFull),
        ),
        (Op::Lookup(nowhere), Outcome::Read(ReadOutcome::Found(Found::NeverSeen))),
    ] {
        let out = world.turn([Input::Submit { tag: 2, op }]);
        assert_eq!((outcomes(&out), out.send), (vec![(2, outcome)], vec![]));
    }
}

/// No mark passes the transfer, because only its client knows whether it will retry it.
#[test]
fn a_transfer_with_a_client_id_commits_and_is_not_forgotten() {
    let mut world = world();
    let out = begun(&mut world);
    let out = world.turn([
        done(&out.send, S1, vec![one(TxnStatus::Yes)]),
        done(&out.send, S2, vec![one(TxnStatus::Yes)]),
    ]);
    assert_eq!(outcomes(&out), [(1, Outcome::Write(WriteOutcome::Committed))]);
    let out = world.later(Duration::from_millis(2), []);
    assert_eq!(kinds(&out.send, S1), ["outcome"]);
    world.turn([
        done(&out.send, S1, vec![one(TxnStatus::Done)]),
        done(&out.send, S2, vec![one(TxnStatus::Done)]),
    ]);
    let out = world.turn([with_client_id(2, 2)]);
    assert_eq!(kinds(&out.send, S1), ["prepare"], "the session is known, and no mark is sent");
}

/// T8: other copies may be anywhere, so it proves nothing that this coordinator sent none. A
/// coordinator without work takes no part in its server's turns. Otherwise, it would look at all
/// shards of the bank each time.
#[test]
fn a_coordinator_rests_unless_something_is_under_way() {
    let mut world = world();
    assert!(world.coordinator.driver.dormant);
    let read = Input::Submit { tag: 1, op: Op::Read(AccountId(1), Detail::Balance) };
    let out = world.turn([read]);
    assert!(!world.coordinator.driver.dormant);
    let [(S1, ShardRequest::Read { request, .. })] = out.send[..] else { panic!("{:?}", out.send) };
    let response = ShardResponse::Balance { request, balance: Ok(10), reserved: None };
    assert_eq!(
        outcomes(&world.turn([LinkEvent::Response { from: S1, response }.into()])),
        [(1, Outcome::Read(ReadOutcome::Balance(10)))]
    );
    assert!(world.coordinator.driver.dormant);
    world.turn([LinkEvent::Disconnected(S1).into()]);
    assert!(world.coordinator.driver.dormant);
}

#[test]
fn what_was_never_sent_from_here_is_unknown_and_not_refused() {
    let mut world = world();
    begun(&mut world);
    world.lose_s2();
    let out = world.turn([with_client_id(2, 2)]);
    assert_eq!(outcomes(&out), [(2, Outcome::Write(WriteOutcome::Unknown))]);
    assert!(!out.send.iter().any(|(_, request)| matches!(request, ShardRequest::Submit { .. })));
}

/// The session was closed before the transfer arrived, which is a final NO. Once the session is
/// forgotten, nobody can tell.
#[test]
fn a_session_that_ended_is_told_apart() {
    for (status, outcome) in [
        (TxnStatus::Closed, Outcome::Write(WriteOutcome::Closed)),
        (TxnStatus::Expired, Outcome::Write(WriteOutcome::Forgotten)),
    ] {
        let mut world = world();
        let mut out = begun(&mut world);
        let mut answers = Vec::new();
        for _ in 0..3 {
            let inputs: Vec<Input> = [S1, S2]
                .into_iter()
                .filter(|server| out.send.iter().any(|(to, _)| to == server))
                .map(|server| done(&out.send, server, vec![one(status)]))
                .collect();
            if inputs.is_empty() {
                break;
            }
            out = world.turn(inputs);
            answers.extend(outcomes(&out));
        }
        assert_eq!(answers, [(1, outcome)], "no other id, no other session");
    }
}

#[test]
fn what_the_shards_say_of_an_id_is_added_up() {
    use TxnStatus::*;
    let no = Aborted(Reason::LockContention);
    for (one, other, found) in [
        (None, None, Found::NeverSeen),
        (Some(Yes), None, Found::InDoubt),
        (Some(Yes), Some(Yes), Found::Committed),
        (Some(YesCommitted), Some(Yes), Found::Committed),
        (Some(Committed), None, Found::Committed),
        (Some(Yes), Some(no), Found::Aborted(Some(Reason::LockContention))),
        (Some(YesAborted), None, Found::Aborted(None)),
        (Some(Closed), Some(Closed), Found::Aborted(None)),
        (Some(Closed), None, Found::NeverSeen),
        (Some(Closed), Some(no), Found::Aborted(Some(Reason::LockContention))),
        (Some(Finished), Some(Finished), Found::Finished),
        (Some(Expired), None, Found::Finished),
        (Some(Expired), Some(Yes), Found::Finished),
        (Some(Finished), Some(Yes), Found::Finished),
        (Some(Expired), Some(no), Found::Finished),
        (Some(Finished), Some(no), Found::Aborted(Some(Reason::LockContention))),
    ] {
        for swap in [false, true] {
            let mut world = world();
            let out = world.turn([look_up(5, 1)]);
            let (one, other) = if swap { (other, one) } else { (one, other) };
            let of = |server| (if server == S1 { one } else { other }, None);
            let out = world.turn(statuses(&out.send, of));
            assert_eq!(outcomes(&out), [(5, Outcome::Read(ReadOutcome::Found(found)))], "{one:?} {other:?}");
        }
    }
}

/// An id that was given to two transfers has registers of both. A vote on one says nothing about
/// the other.
#[test]
fn what_is_said_of_two_transfers_is_not_added_up() {
    use TxnStatus::*;
    for (one, other, found) in [
        (Yes, Yes, Found::InDoubt),
        (Yes, Aborted(Reason::LockContention), Found::InDoubt),
        (Committed, Aborted(Reason::LockContention), Found::Committed),
        (YesAborted, Aborted(Reason::LockContention), Found::Aborted(None)),
    ] {
        let mut world = world();
        let out = world.turn([look_up(5, 1)]);
        let [fingerprint, another] = [TRANSFER, Transfer { amount: 2, ..TRANSFER }].map(Fingerprint::from);
        let of =
            |server| if server == S1 { (Some(one), Some(fingerprint)) } else { (Some(other), Some(another)) };
        let out = world.turn(statuses(&out.send, of));
        assert_eq!(outcomes(&out), [(5, Outcome::Read(ReadOutcome::Found(found)))], "{one:?} {other:?}");
    }
}

#[test]
fn nothing_is_said_of_an_id_while_a_shard_has_no_majority() {
    let mut world = world();
    world.turn([look_up(5, 1)]);
    let out = world.lose_s2();
    assert_eq!(out.answers, [], "it is looked for");
    let out = world.later(Timeouts::default().unreachable() * 2, []);
    let _ = out;
    let out = world.turn([look_up(6, 1)]);
    let late = world.later(Timeouts::default().unreachable() * 2, []);
    let all = [outcomes(&out), outcomes(&late)].concat();
    assert_eq!(all, [(6, Outcome::Unserved(Unserved::NoAnswer))]);
}

/// A shard has no capacity for a session, so another shard opens it.
#[test]
fn a_session_is_opened_where_there_is_room() {
    let full = BlockResult::pack(TxnStatus::Done, &[TxnStatus::Busy]);
    let mut world = world();
    let open = |tag| Input::Submit { tag, op: Op::Open };
    let out = world.turn([open(1)]);
    assert_eq!(kinds(&out.send, S1), ["open for client ids"]);
    let out = world.turn([done(&out.send, S1, vec![full.clone()])]);
    let opened = BlockResult::Opened(Session::new(ShardId(2), 3));
    let out = world.turn([done(&out.send, S2, vec![opened])]);
    assert_eq!(outcomes(&out), [(1, Outcome::Control(ControlOutcome::Opened(Session::new(ShardId(2), 3))))]);
    let out = world.turn([open(2)]);
    let out = world.turn([done(&out.send, S1, vec![full.clone()])]);
    let out = world.turn([done(&out.send, S2, vec![full])]);
    assert_eq!(
        (outcomes(&out), out.send),
        (vec![(2, Outcome::Unserved(Unserved::Refused(Reason::NoSession)))], vec![])
    );
}

/// The issuer of a session does not see transactions of other shards. Unless the session is
/// touched, it lets the session expire.
#[test]
fn the_issuer_of_a_session_hears_that_it_is_in_use() {
    let mut world = world();
    let elsewhere = |tag, seq| {
        let transfer = Transfer { from: AccountId(3), to: AccountId(4), amount: 1 };
        Input::Submit { tag, op: Op::WithClientId { id: id(seq), transfer } }
    };
    let out = world.turn([elsewhere(1, 1)]);
    let out = world.turn([done(&out.send, S1, vec![one(TxnStatus::Done)])]);
    world.turn([done(&out.send, S2, vec![one(TxnStatus::Committed)])]);
    let pause = Timeouts::default().session_idle().expect("they expire") / 16;
    for (seq, later, hears) in [(2, pause / 2, false), (3, pause, true), (4, pause / 2, false)] {
        let out = world.later(later, [elsewhere(seq, seq)]);
        assert_eq!(kinds(&out.send, S2), ["transfers"], "it does not wait for that");
        assert_eq!(out.send.iter().any(|(to, _)| *to == S1), hears, "{seq}");
        let mut answers = vec![done(&out.send, S2, vec![one(TxnStatus::Committed)])];
        if hears {
            assert_eq!(kinds(&out.send, S1), ["touch"]);
            answers.push(done(&out.send, S1, vec![one(TxnStatus::Done)]));
        }
        world.turn(answers);
    }
}

/// A task remains for a shard without a majority, so the coordinator does not search for its
/// leader. Without this, later clients wait forever.
#[test]
fn nobody_waits_for_a_shard_that_is_known_to_have_no_majority() {
    let mut world = world();
    begun(&mut world);
    world.lose_s2();
    let elsewhere = TxnId { session: Session::new(ShardId(2), 3), seq: 1 };
    let out =
        world.turn([Input::Submit { tag: 5, op: Op::WithClientId { id: elsewhere, transfer: TRANSFER } }]);
    assert_eq!(
        outcomes(&out),
        [(5, Outcome::Write(WriteOutcome::Unknown))],
        "its session is not known to be one"
    );
    world.leading.clear();
    world.turn([LinkEvent::Disconnected(S1).into()]);
    let out = world.turn([Input::Submit { tag: 6, op: Op::Open }]);
    assert!(outcomes(&out).is_empty());
    world.leading.push(S1);
    let out = world.turn([LinkEvent::Connected(S1).into()]);
    let opens = |(to, request): &(NodeId, ShardRequest)| {
        let ShardRequest::Submit { blocks, .. } = request else { return false };
        *to == S1
            && matches!(command::blocks(&blocks.0).next(), Some(Ok(Command::Open { has_client_ids: true })))
    };
    assert!(out.send.iter().any(opens), "not at S2, which would not answer");
}

/// A leader reserves some of its sessions for coordinators. Without this, a client that wants a
/// session waits for this shard forever, and delays all other requests to it.
#[test]
fn a_session_that_is_refused_is_opened_elsewhere_and_holds_up_nobody() {
    let mut world = world();
    let open = |tag| Input::Submit { tag, op: Op::Open };
    let out = world.turn([open(1), open(2)]);
    let [(S1, ShardRequest::Submit { request: one, .. }), (S1, ShardRequest::Submit { request: two, .. })] =
        out.send[..]
    else {
        panic!("a request for each: {:?}", out.send)
    };
    let refused = ShardResponse::Refused { request: one, why: ServerRefusal::Busy };
    let opened = ShardResponse::Done { request: two, results: vec![BlockResult::Opened(id(1).session)] };
    let out = world.turn([refused, opened].map(|response| LinkEvent::Response { from: S1, response }.into()));
    assert_eq!(
        (outcomes(&out), kinds(&out.send, S2)),
        (vec![(2, Outcome::Control(ControlOutcome::Opened(id(1).session)))], vec!["open for client ids"])
    );
    let out = world.turn([with_client_id(3, 1)]);
    assert_eq!(kinds(&out.send, S1), ["touch"], "at once, and before anybody else hears of the session");
}

/// A program may take long before it uses its session.
#[test]
fn a_claimed_session_counts_as_used_from_the_beginning() {
    let mut world = World::new(Coordinator::new(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), START));
    let out = world.turn([Input::Submit { tag: 1, op: Op::Open }]);
    let out = world.turn([done(&out.send, S1, vec![BlockResult::Opened(id(1).session)])]);
    assert_eq!(outcomes(&out), [(1, Outcome::Control(ControlOutcome::Opened(id(1).session)))]);
    let out = world.turn([Input::Claim(id(1).session)]);
    assert_eq!(kinds(&out.send, S1), ["touch"]);
    let begun = world.turn([with_client_id(2, 1)]);
    assert_eq!(begun.send, [], "it waits for the answer");
    let out = world.turn([done(&out.send, S1, vec![one(TxnStatus::Done)])]);
    assert_eq!(kinds(&out.send, S2), ["prepare"]);
}

/// A client uses the number of a session before it is issued. Without this, its transfer is never
/// answered once the session exists, or gets the issuer's earlier answer.
#[test]
fn whoever_guesses_the_number_of_a_session_is_answered() {
    for claim in [None, Some(Input::Claim(id(1).session))] {
        let mut world =
            World::new(Coordinator::hosted(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), START));
        let guess = world.turn([with_client_id(1, 1)]);
        let open = world.turn([Input::Submit { tag: 2, op: Op::Open }]);
        let out = world.turn([done(&open.send, S1, vec![BlockResult::Opened(id(1).session)])]);
        assert_eq!(outcomes(&out), [(2, Outcome::Control(ControlOutcome::Opened(id(1).session)))]);
        let again = claim.map_or(out.send, |claim| world.turn([claim]).send);
        let out = world.turn([done(&guess.send, S1, vec![one(TxnStatus::Expired)]), with_client_id(3, 2)]);
        assert_eq!((outcomes(&out), out.send), (vec![], vec![]), "that was true before it was issued");
        let out = world.turn([done(&again, S1, vec![one(TxnStatus::Done)])]);
        let votes = vec![one(TxnStatus::Yes); 2];
        let out = world.turn([done(&out.send, S1, votes.clone()), done(&out.send, S2, votes)]);
        assert_eq!(
            outcomes(&out),
            [(1, Outcome::Write(WriteOutcome::Committed)), (3, Outcome::Write(WriteOutcome::Committed))]
        );
    }
}

/// The register of a client-chosen id says NO permanently, so a retry would need another id.
#[test]
fn a_contended_transfer_is_not_repeated_under_a_clients_own_id() {
    let mut world = world();
    let out = begun(&mut world);
    let votes = [(S1, TxnStatus::Contended), (S2, TxnStatus::Yes)];
    let out = world.turn(votes.map(|(server, vote)| done(&out.send, server, vec![one(vote)])));
    assert_eq!(outcomes(&out), [(1, Outcome::Write(WriteOutcome::Aborted(Reason::LockContention)))]);
}
