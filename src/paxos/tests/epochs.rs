//! The moments around a switch of the members (M2, M3).

use super::*;
use crate::base::config::Lineup;
use crate::base::types::Origin;

const S4: NodeId = NodeId(4);

/// The value `switch` replaces S3 by S4.
fn lineups_in(value: &Value) -> Vec<Lineup> {
    let switched = Lineup { version: 1, epoch: 1, ..Lineup::founding([S1, S2, S4]) };
    Vec::from_iter((value.0[..] == *b"switch").then_some(switched))
}

/// Clients that miss the old leader probe the other servers at once. If these campaigned, they
/// would depose the successor.
#[test]
fn a_follower_leaves_the_first_election_of_an_epoch_to_the_successor() {
    let codec = EntryCodec { read: |_| Vec::new(), read_lineups: lineups_in, write: |_| unreachable!() };
    let mut s1 = Replica::new(S1, vec![S1, S2, S3], Timeouts::default(), Time(0), 1, DurableState::default())
        .with_membership(Membership::new(S1, DISK, Origin::Founder, codec), []);
    let ballot = Ballot::new(1, S2);
    let accept =
        Accept { ballot, decided: Slot::ZERO, first: Slot(1), values: vec![Value::from_slice(b"switch")] };
    step(&mut s1, Time(0), |r, out| r.message(Time(0), S2, Message::Accept(accept), out));

    let now = Time(10_000_000);
    let beat = Heartbeat { ballot, round: 1, decided: Slot(1), phase1_end: Slot::ZERO };
    step(&mut s1, now, |r, out| r.message(now, S2, Message::Heartbeat(beat), out));
    assert_eq!(s1.promised(), Ballot::start_of(1));

    let mut asks_at = |now| !step(&mut s1, now, |r, out| r.campaign_if_leaderless(now, out)).is_empty();
    assert!(!asks_at(now));
    assert!(asks_at(now + Timeouts::default().election()));
}
