//! A server that is told which of its peers are down. No time passes in these tests.

use std::assert_matches;

use super::*;

const NOW: Time = Time(1_000);

fn tell(replica: &mut Replica, now: Time, absent: &[NodeId]) -> Vec<(NodeId, Message)> {
    step(replica, now, |r, out| r.note_absent(now, absent, out))
}

fn hear_s1(replica: &mut Replica) {
    let heartbeat =
        Heartbeat { ballot: Ballot::new(1, S1), round: 1, decided: Slot::ZERO, phase1_end: Slot::ZERO };
    step(replica, NOW, |r, out| r.message(NOW, S1, Message::Heartbeat(heartbeat), out));
}

/// S2, which has just promised the ballot of S1 and follows it.
fn follower() -> Replica {
    let mut s2 = Replica::new(S2, vec![S1, S2, S3], Timeouts::default(), NOW, 1, DurableState::default());
    hear_s1(&mut s2);
    s2
}

/// Whether a client's request starts a pre-vote.
fn campaigns(replica: &mut Replica) -> bool {
    let sent = step(replica, NOW, |r, out| r.campaign_if_leaderless(NOW, out));
    sent.iter().any(|(_, m)| matches!(m, Message::PreVote(_)))
}

fn grants(replica: &mut Replica) -> bool {
    let ask = Message::PreVote(PreVote { attempt: 1, has_space: true, voter: true });
    let sent = step(replica, NOW, |r, out| r.message(NOW, S3, ask, out));
    matches!(&sent[..], [(S3, Message::PreVoteReply(reply))] if reply.granted)
}

#[test]
fn only_the_absence_of_its_leader_frees_a_follower_for_an_election() {
    let mut s2 = follower();
    tell(&mut s2, NOW, &[S3]);
    assert!(!grants(&mut s2) && !campaigns(&mut s2));
    assert_eq!(tell(&mut s2, NOW, &[S1]), [], "a client chooses who campaigns");
    assert!(grants(&mut s2) && campaigns(&mut s2));
    assert_eq!(s2.promised(), Ballot::new(1, S1), "it needs the consent of S3 as always");
}

#[test]
fn the_next_heartbeat_corrects_false_news() {
    for absent in [&[S1][..], &[S1, S3]] {
        let mut s2 = follower();
        tell(&mut s2, NOW, absent);
        hear_s1(&mut s2);
        assert_eq!(s2.standing(NOW), Standing::Following(S1));
        assert!(!grants(&mut s2));
    }
}

#[test]
fn a_server_without_a_majority_says_so_and_campaigns_when_that_is_back() {
    let mut s2 = follower();
    tell(&mut s2, NOW, &[S1, S3]);
    assert_eq!((s2.standing(NOW), s2.next_deadline()), (Standing::NoQuorum, NOW));
    let sent = step(&mut s2, NOW, |r, out| r.timer(NOW, 1, out));
    assert_matches!(sent[..], [(S1, Message::PreVote(_)), (S3, Message::PreVote(_))], "{sent:?}");
    assert!(s2.next_deadline() >= NOW + Timeouts::default().election(), "it is in no hurry to ask again");
    tell(&mut s2, NOW, &[S1]);
    assert_eq!(s2.standing(NOW), Standing::Searching);
    assert!(campaigns(&mut s2));
}

#[test]
fn a_leader_greets_its_peers_while_it_has_a_majority_and_steps_down_without_one() {
    let (mut s1, now) = leader();
    // The server itself and those of other clusters do not count.
    let sent = tell(&mut s1, now, &[S1, S2, NodeId(4)]);
    assert!(sent.iter().any(|(to, m)| *to == S3 && matches!(m, Message::Heartbeat(_))), "{sent:?}");
    assert_eq!(s1.standing(now), Standing::Leading);
    tell(&mut s1, now, &[S2, S3]);
    assert_eq!(s1.standing(now), Standing::NoQuorum);
}
