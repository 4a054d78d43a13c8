//! Tests a leader whose disk is full.

use std::assert_matches;

use super::*;

fn submit(request: u64, put: impl Fn(&mut Vec<u8>)) -> Input {
    let mut blocks = Vec::new();
    put(&mut blocks);
    let request = ShardRequest::Submit { request, blocks: Value::from_slice(&blocks) };
    Input::Request { client: ClientId(1), request }
}

fn transfer(request: u64) -> Input {
    let range = TxnRange { session: Session::new(ShardId(1), 1), first: request, count: 1 };
    let transfer = Transfer { from: AccountId(1), to: AccountId(2), amount: 1 };
    submit(request, |out| command::put_transfers(out, range, &[transfer]))
}

fn fence(request: u64) -> Input {
    let range = TxnRange { session: Session::new(ShardId(1), 1), first: request, count: 1 };
    submit(request, |out| command::put_fence(out, range))
}

fn space(shard: &mut Shard, now: Time, bytes: Option<u64>) {
    shard.step(now, Input::FreeSpace(bytes), &mut Output::default());
}

fn is_refused(out: &Output, why: &ServerRefusal) -> bool {
    matches!(&out.replies[..], [(_, ShardResponse::Refused { why: said, .. })] if said == why)
}

fn is_done(out: &Output) -> bool {
    matches!(&out.replies[..], [(_, ShardResponse::Done { .. })])
}

const RESERVE: u64 = limits::RESERVE_BYTES;

/// T8: new work is refused before it is proposed. Requests that free locks may use the reserve
/// except for its last quarter, and reads need no space.
#[test]
fn new_work_stops_at_the_reserve_and_fences_at_its_end() {
    let (mut shard, now) = alone();
    space(&mut shard, now, Some(RESERVE + 1));
    assert!(is_done(&turn(&mut shard, now, transfer(1))), "the last that finds space");
    space(&mut shard, now, Some(RESERVE));
    assert!(is_refused(&turn(&mut shard, now, transfer(2)), &ServerRefusal::StorageFull));
    assert!(is_done(&turn(&mut shard, now, fence(2))));
    space(&mut shard, now, Some(RESERVE / 4));
    assert!(is_refused(&turn(&mut shard, now, fence(3)), &ServerRefusal::StorageFull));
    let balance = turn(&mut shard, now, read(4)).replies;
    assert_matches!(&balance[..], [(_, ShardResponse::Balance { balance: Ok(_), .. })]);
    let decided = shard.replica().decided();
    space(&mut shard, now, None);
    assert!(is_done(&turn(&mut shard, now, transfer(5))));
    assert_eq!(shard.replica().decided(), decided.next(), "nothing that was refused was proposed");
}

/// The requests of one turn share the free space.
#[test]
fn requests_of_one_turn_share_the_room() {
    let (mut shard, now) = alone();
    space(&mut shard, now, Some(RESERVE + 100));
    let mut out = Output::default();
    for request in 1..=2 {
        shard.step(now, transfer(request), &mut out);
    }
    let out = turn(&mut shard, now, transfer(3));
    let refused = |(_, r): &&(ClientId, ShardResponse)| matches!(r, ShardResponse::Refused { .. });
    assert_eq!(out.replies.iter().filter(refused).count(), 2, "{:?}", out.replies);
}

/// Followers report their free space. A leader with space refuses new work if no majority would
/// accept it. A leader without space tells clients to retry, and transfers its leadership to a
/// server with space.
#[test]
fn a_leader_knows_the_room_of_its_followers() {
    let (mut shard, now) = leader_of_three();
    let reply = |from: u16, space: Option<u64>| {
        let reply = HeartbeatReply {
            ballot: Ballot::new(1, S1),
            round: 1,
            position: Slot::ZERO,
            space,
            forgotten_votes: crate::paxos::message::ForgottenVotes::None,
            incarnation: DISK,
        };
        Input::Peer { from: NodeId(from), message: Message::HeartbeatReply(reply).into() }
    };
    turn(&mut shard, now, reply(2, Some(0)));
    assert!(turn(&mut shard, now, transfer(1)).replies.is_empty(), "S3 and this one are a majority");
    turn(&mut shard, now, reply(3, Some(0)));
    assert!(is_refused(&turn(&mut shard, now, transfer(2)), &ServerRefusal::StorageFull));
    turn(&mut shard, now, reply(2, None));
    turn(&mut shard, now, reply(3, None));
    space(&mut shard, now, Some(0));
    assert!(is_refused(&turn(&mut shard, now, transfer(3)), &ServerRefusal::Busy));
    let later = now + Timeouts::default().heartbeat();
    turn(&mut shard, later, Input::Timer { random: 1 });
    assert!(!shard.replica().is_leader());
}
