//! Tests a leader that an operator asks to hand over its leadership to a given peer.

use super::slow::{accepted, heartbeat_reply, is_refused_as_not_leader, transfer};
use super::*;

#[test]
fn a_leader_finishes_its_slots_and_then_resigns_for_the_chosen_peer() {
    let (mut shard, now) = leader_of_three();
    turn(&mut shard, now, heartbeat_reply(None));
    turn(&mut shard, now, transfer(1));
    turn(&mut shard, now, Input::HandOver(S2));
    assert!(shard.replica().is_leader(), "a slot is open");
    assert!(is_refused_as_not_leader(&turn(&mut shard, now, transfer(2))));
    let mut out = Output::default();
    shard.step(now, accepted(), &mut out);
    shard.step(now, Input::TurnEnd, &mut out);
    assert!(out.paxos.now.contains(&(S2, Message::Resign { ballot: Ballot::new(1, S1) })));
    assert!(!shard.replica().is_leader() && shard.is_handing_over(), "nobody leads yet");
}

/// S2 could take over, but the operator chose S3, which has never answered.
#[test]
fn a_leader_stays_if_the_chosen_peer_cannot_lead() {
    let (mut shard, now) = leader_of_three();
    turn(&mut shard, now, heartbeat_reply(None));
    turn(&mut shard, now, Input::HandOver(NodeId(3)));
    assert!(shard.replica().is_leader() && shard.is_handing_over());
    let later = now + Timeouts::default().election() * 2;
    assert!(shard.next_deadline() <= later);
    turn(&mut shard, later, heartbeat_reply(None));
    assert!(shard.replica().is_leader() && !shard.is_handing_over());
    assert!(turn(&mut shard, later, transfer(1)).replies.is_empty(), "it takes requests again");
}

#[test]
fn only_a_peer_can_be_chosen() {
    let (mut shard, now) = leader_of_three();
    for stranger in [S1, NodeId(4), NodeId(0)] {
        turn(&mut shard, now, Input::HandOver(stranger));
        assert!(!shard.is_handing_over(), "{stranger}");
    }
}
