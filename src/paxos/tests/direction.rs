//! P7: a server whose elections are directed.

use super::*;

const NOW: Time = Time(1_000);

fn directed(candidate: NodeId) -> Replica {
    let mut s1 = Replica::new(S1, vec![S1, S2, S3], Timeouts::default(), NOW, 1, DurableState::default());
    direct(&mut s1, Some(candidate));
    s1
}

fn direct(replica: &mut Replica, candidate: Option<NodeId>) {
    let direction = Direction { candidate, voters: vec![S1, S2, S3], absent: Vec::new() };
    step(replica, NOW, |r, out| r.direct(NOW, Some(direction), out));
}

#[test]
fn only_the_chosen_server_campaigns() {
    for (candidate, promised) in [(S1, Ballot::new(1, S1)), (S2, Ballot::ZERO)] {
        let mut s1 = directed(candidate);
        campaign(&mut s1, 1, Ballot::ZERO, &[S2, S3]);
        assert_eq!(s1.promised(), promised);
    }
}

#[test]
fn the_candidate_waits_for_the_value_of_its_slowest_voter() {
    let mut s1 = directed(S1);
    let earlier = Ballot::new(1, S3);
    let now = campaign(&mut s1, 1, earlier, &[S2, S3]);
    let ballot = s1.promised();
    let value = Value::from_slice(b"accepted by S3 alone");

    for (from, votes) in [(S2, Vec::new()), (S3, vec![(earlier, value.clone())])] {
        assert!(!s1.is_leader());
        let promise =
            Promise { ballot, decided: Slot::ZERO, votes, loss: None, incarnation: DISK, voter: true };
        step(&mut s1, now, |r, out| r.message(now, from, Message::Promise(promise), out));
    }
    assert_eq!(s1.entry(Slot(1)), Some(&(ballot, value)));
}

#[test]
fn a_leader_stays_without_a_majority_until_another_server_is_chosen() {
    let (mut s1, now) = leader();
    direct(&mut s1, None);
    let later = now + Timeouts::default().election() * 10;
    step(&mut s1, later, |r, out| r.timer(later, 1, out));
    assert!(s1.is_leader());

    direct(&mut s1, Some(S2));
    assert!(!s1.is_leader());
}
