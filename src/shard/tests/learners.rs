//! Tests when a leader readmits a server with a new disk (W3).

use super::*;
use crate::base::types::Origin;
use crate::paxos::message::Learner;
use crate::paxos::{EntryCodec, Membership};

/// If the leader readmitted a disk that is gone, the present one would lose its vote.
#[test]
fn a_late_message_of_an_earlier_disk_does_not_replace_a_silent_one() {
    let (mut shard, mut now) = leader_of_three();
    let codec =
        EntryCodec { read: command::rejoined, read_lineups: command::lineups, write: |_| unreachable!() };
    shard.replica = shard.replica.with_membership(Membership::new(S1, DISK, Origin::Founder, codec), []);
    let ballot = Ballot::new(1, S1);
    let s3 = NodeId(3);
    // The disk keeps asking for two election timeouts, while S2 accepts every proposal.
    let mut is_readmitted = |incarnation, decided| {
        for _ in 0..4 {
            now = now + Timeouts::default().election() / 2;
            let learner = Learner { ballot, decided, incarnation };
            turn(&mut shard, now, Input::Peer { from: s3, message: Message::Learner(learner).into() });
            let last = shard.replica().position();
            decide(&mut shard, now, last.0);
        }
        !shard.replica().membership().lacks_rejoin(s3, incarnation)
    };
    assert!(is_readmitted(Incarnation(7), Slot::ZERO));
    assert!(!is_readmitted(Incarnation(6), Slot::ZERO), "W3");
    assert!(is_readmitted(Incarnation(8), Slot(1)), "this disk has run since the last readmission");
}

/// This leader has readmitted nobody, so only the answers of the present disk show that the other
/// one is gone.
#[test]
fn a_late_message_of_an_earlier_disk_does_not_replace_one_that_answers() {
    let (mut shard, mut now) = leader_of_three();
    let codec =
        EntryCodec { read: command::rejoined, read_lineups: command::lineups, write: |_| unreachable!() };
    shard.replica = shard.replica.with_membership(Membership::new(S1, DISK, Origin::Founder, codec), []);
    let ballot = Ballot::new(1, S1);
    let earlier = Incarnation(6);

    for _ in 0..4 {
        now = now + Timeouts::default().election() / 2;
        decide(&mut shard, now, 0);
        let learner = Learner { ballot, decided: Slot::ZERO, incarnation: earlier };
        turn(&mut shard, now, from_s2(Message::Learner(learner)));
    }
    assert_eq!(shard.replica().position(), Slot::ZERO, "W3: no readmission is proposed");
}
