//! Banks whose disks were formatted one by one (W3).

use std::assert_matches;

use super::*;
use crate::base::types::{Loss, Origin, Rejoined, Vote};
use crate::paxos::{EntryCodec, Membership};

const S4: NodeId = NodeId(4);
const S5: NodeId = NodeId(5);
const NOW: Time = Time(10_000_000);

fn disk(n: u8) -> Incarnation {
    Incarnation(u128::from(n))
}

/// A founding entry here consists of the round of its ballot and two bytes for each disk.
const NAMES: EntryCodec = EntryCodec {
    read_lineups: |_| Vec::new(),
    read: |value| match &value.0[..] {
        [round, disks @ ..] if disks.len() % 2 == 0 => {
            let known = |n| Rejoined { incarnation: disk(n), ballot: Ballot::new(u64::from(*round), S1) };
            disks.chunks(2).map(|pair| (NodeId(u16::from(pair[0])), known(pair[1]))).collect()
        }
        _ => Vec::new(),
    },
    write: |disks| {
        let pairs = disks.iter().flat_map(|(server, known)| [server.0 as u8, known.incarnation.0 as u8]);
        Value::from_slice(&std::iter::once(disks[0].1.ballot.round as u8).chain(pairs).collect::<Vec<_>>())
    },
};

/// S1 with disk 1, which its start line formatted, in a cluster of this many servers.
fn formatted(servers: u16) -> Replica {
    let start = DurableState::default();
    let all = (1..=servers).map(NodeId).collect();
    Replica::new(S1, all, Timeouts::default(), Time(0), 1, start)
        .with_membership(Membership::new(S1, disk(1), Origin::Provisional, NAMES), [])
}

/// Like [`formatted`], after `bank found`.
fn provisional(servers: u16) -> Replica {
    let mut s1 = formatted(servers);
    s1.allow_founding();
    s1
}

/// S1 asks for pre-votes, and these servers grant them, each with whether its disk votes.
fn ask(s1: &mut Replica, by: &[(NodeId, bool)]) -> Ballot {
    let now = s1.next_deadline();
    step(s1, now, |r, out| r.timer(now, 1, out));
    for (from, voter) in by {
        let granted = PreVoteReply {
            attempt: s1.election.attempt(),
            granted: true,
            promised: Ballot::ZERO,
            voter: *voter,
        };
        step(s1, now, |r, out| r.message(now, *from, Message::PreVoteReply(granted), out));
    }
    s1.promised()
}

/// A promise of the server with this number and disk, with its vote for slot 1.
fn promise(s1: &mut Replica, from: NodeId, n: u8, first: Option<(u64, &[u8])>) -> Vec<(NodeId, Message)> {
    let now = s1.next_deadline();
    let vote = first.map(|(round, value)| (Ballot::new(round, S5), Value::from_slice(value)));
    let promise = Promise {
        ballot: s1.promised(),
        decided: Slot::ZERO,
        voter: vote.is_some(),
        votes: vote.into_iter().collect(),
        loss: None,
        incarnation: disk(n),
    };
    step(s1, now, |r, out| r.message(now, from, Message::Promise(promise), out))
}

#[test]
fn an_empty_disk_does_not_campaign_until_founding_is_allowed() {
    assert_eq!(ask(&mut formatted(3), &[(S2, false), (S3, false)]), Ballot::ZERO);
    assert_eq!(ask(&mut formatted(1), &[]), Ballot::ZERO);
}

/// S2 was allowed to found long ago, and has missed the founding. S1 has lost its disk since, and
/// S3 its votes. With their promises, S2 would found a second bank.
#[test]
fn an_empty_disk_promises_nothing_until_founding_is_allowed() {
    for (mut s1, promises) in [(formatted(3), false), (provisional(3), true)] {
        let prepare = Message::Prepare(Prepare { ballot: Ballot::new(1, S2), decided: Slot::ZERO });
        let sent = step(&mut s1, NOW, |r, out| r.message(NOW, S2, prepare, out));
        assert_eq!(sent.iter().any(|(_, m)| matches!(m, Message::Promise(_))), promises, "{sent:?}");
    }
}

/// S2 might belong to a majority that has lost both of its disks.
#[test]
fn a_new_bank_begins_when_every_server_has_promised() {
    let mut s1 = provisional(3);
    assert_eq!(ask(&mut s1, &[(S2, false)]), Ballot::ZERO, "S3 may know of a bank");
    assert_eq!((s1.awaited_founders(NOW), s1.standing(NOW)), (vec![S2, S3], Standing::NoQuorum));
    let ballot = ask(&mut s1, &[(S2, false), (S3, false)]);
    assert_eq!(ballot, Ballot::new(1, S1));
    assert_eq!(promise(&mut s1, S2, 2, None), []);
    let sent = promise(&mut s1, S3, 3, None);
    let founding = Value::from_slice(&[1, 1, 1, 2, 2, 3, 3]);
    let proposed = |to| {
        let accept = Accept { ballot, decided: Slot::ZERO, first: Slot(1), values: vec![founding.clone()] };
        sent.contains(&(to, Message::Accept(accept)))
    };
    assert!(s1.is_leader() && s1.is_voter() && proposed(S2) && proposed(S3));
    // Every founder must know that it founds the bank, so that any majority can continue.
    let now = s1.next_deadline();
    let accept = |s1: &mut Replica, from, n| {
        let accepted = Accepted { ballot, position: Slot(1), incarnation: disk(n) };
        step(s1, now, |r, out| r.message(now, from, Message::Accepted(accepted), out));
        s1.decided()
    };
    assert_eq!(accept(&mut s1, S2, 2), Slot::ZERO);
    let later = now + Timeouts::default().election();
    assert_eq!((s1.awaited_founders(later), s1.standing(later)), (vec![S3], Standing::NoQuorum));
    // The lost proposal is sent again.
    let learner = |n| Message::Learner(Learner { ballot, decided: Slot::ZERO, incarnation: disk(n) });
    let again = step(&mut s1, now, |r, out| r.message(now, S3, learner(3), out));
    assert!(again.iter().any(|(to, m)| *to == S3 && matches!(m, Message::Accept(_))), "{again:?}");
    let mut other = s1.clone();
    assert_eq!(accept(&mut s1, S3, 3), Slot(1));
    assert_eq!((s1.awaited_founders(later), s1.standing(later)), (vec![], Standing::Leading));
    // S3 may have lost its disk meanwhile.
    step(&mut other, now, |r, out| r.message(now, S3, learner(9), out));
    assert_eq!(other.decided(), Slot(1));
}

/// A provisional disk accepts the founding entry that names it, and votes from then on. It does not
/// accept one that names another disk of its server. It has restarted since `bank found`.
#[test]
fn a_provisional_disk_votes_when_it_is_named() {
    let ballot = Ballot::new(4, S3);
    for (named, votes) in [(1, true), (7, false)] {
        let mut s1 = formatted(3);
        let beat = Heartbeat { ballot, round: 1, decided: Slot::ZERO, phase1_end: Slot(1) };
        let sent = step(&mut s1, NOW, |r, out| r.message(NOW, S3, Message::Heartbeat(beat.clone()), out));
        assert_matches!(&sent[..], [(S3, Message::Learner(_))], "it vouches for nobody: {sent:?}");
        let values = vec![Value::from_slice(&[4, 1, named, 2, 2, 3, 3]), Value::from_slice(&[0, 0])];
        let accept = Accept { ballot, decided: Slot::ZERO, first: Slot(1), values };
        let sent = step(&mut s1, NOW, |r, out| r.message(NOW, S3, Message::Accept(accept), out));
        let accepted = Accepted { ballot, position: Slot(2), incarnation: disk(1) };
        let expected = votes.then_some((S3, Message::Accepted(accepted)));
        assert_eq!((sent, s1.is_voter()), (expected.into_iter().collect(), votes));
    }
}

/// Where the log names no disk, the disks of certain founders decide, and a provisional disk is
/// readmitted like any other.
#[test]
fn a_provisional_disk_is_no_part_of_an_older_banks_majority() {
    let start = DurableState::default();
    let mut s1 = Replica::new(S1, vec![S1, S2, S3], Timeouts::default(), Time(0), 1, start)
        .with_membership(Membership::new(S1, disk(1), Origin::Founder, NAMES), []);
    assert_eq!(ask(&mut s1, &[(S2, false)]), Ballot::ZERO);
    ask(&mut s1, &[(S2, false), (S3, true)]);
    promise(&mut s1, S2, 2, None);
    assert!(!s1.is_leader());
    promise(&mut s1, S3, 3, Some((0, &[0, 0])));
    assert!(s1.is_leader());
}

/// S3 accepted a founding entry that no majority received, and its disk was believed lost. The
/// others founded the bank with another disk of S3. The old disk returns while the new one, S4 and
/// S5 are silent, and S1 and S2 have heard of neither entry.
#[test]
fn an_entry_that_is_not_decided_binds_only_those_who_accepted_it() {
    let old: &[u8] = &[1, 1, 1, 2, 2, 3, 3, 4, 4, 5, 5];
    let mut s1 = provisional(5);
    ask(&mut s1, &[(S2, false), (S3, true), (S4, false), (S5, false)]);
    promise(&mut s1, S2, 2, None);
    promise(&mut s1, S3, 3, Some((1, old)));
    assert!(!s1.is_leader());
    // Servers that know the bank report it.
    let new: &[u8] = &[2, 1, 1, 2, 2, 3, 9, 4, 4, 5, 5];
    promise(&mut s1, S4, 4, Some((2, new)));
    assert!(!s1.is_leader());
    promise(&mut s1, S5, 5, Some((2, new)));
    assert!(s1.is_leader());
    assert_eq!(s1.entry(Slot(1)).map(|(_, value)| &value.0[..]), Some(new));
}

/// S1 and S3 have decided the founding entry, which S2 has not received. S3 might have founded
/// another bank with S2 since, as far as S1 can tell, so these two wait until S3 returns, with any
/// disk.
#[test]
fn a_server_without_the_founding_entry_replaces_nobody() {
    let mut s1 = provisional(3);
    let founding: &[u8] = &[4, 1, 1, 2, 2, 3, 3];
    let values = vec![Value::from_slice(founding)];
    let accept = Accept { ballot: Ballot::new(4, S3), decided: Slot::ZERO, first: Slot(1), values };
    step(&mut s1, NOW, |r, out| r.message(NOW, S3, Message::Accept(accept), out));
    ask(&mut s1, &[(S2, false), (S3, false)]);
    promise(&mut s1, S2, 2, None);
    assert!(!s1.is_leader());
    promise(&mut s1, S3, 9, None);
    assert!(s1.is_leader());
    assert_eq!(s1.entry(Slot(1)).map(|(_, value)| &value.0[..]), Some(founding));
}

/// A cluster of one server has no other server to ask.
#[test]
fn a_server_that_is_alone_founds_its_bank() {
    let mut s1 = provisional(1);
    ask(&mut s1, &[]);
    assert_eq!((s1.is_leader(), s1.is_voter(), s1.decided()), (true, true, Slot(1)));
}

/// S2 and S3 were formatted together with the first disk of S1, and have decided nothing. They are
/// a majority without S1. If they accepted a founding entry and S1 disappeared, they would need it.
#[test]
fn a_provisional_disk_founds_no_bank_of_those_that_vote() {
    let mut s1 = provisional(3);
    let ballot = ask(&mut s1, &[(S2, false), (S3, false)]);
    for (from, n) in [(S2, 2), (S3, 3)] {
        let decided = Slot::ZERO;
        let votes = vec![];
        let incarnation = disk(n);
        let promise = Promise { ballot, decided, votes, loss: None, incarnation, voter: true };
        step(&mut s1, NOW, |r, out| r.message(NOW, from, Message::Promise(promise), out));
    }
    assert!(!s1.is_leader());
}

/// Each campaign restarts the timeouts of the others. If that of S1 is shorter, nobody ever leads.
#[test]
fn a_provisional_disk_does_not_campaign_against_a_majority_that_votes() {
    assert_eq!(ask(&mut provisional(3), &[(S2, true), (S3, true)]), Ballot::ZERO);
    assert_ne!(ask(&mut provisional(3), &[(S2, true), (S3, false)]), Ballot::ZERO);
}

/// All servers had accepted the entry, and the only one that knew this is gone.
#[test]
fn the_next_leader_decides_the_founding_entry_with_a_majority() {
    let mut s1 = provisional(5);
    let founding: &[u8] = &[4, 1, 1, 2, 2, 3, 3, 4, 4, 5, 5];
    let values = vec![Value::from_slice(founding)];
    let accept = Accept { ballot: Ballot::new(4, S5), decided: Slot::ZERO, first: Slot(1), values };
    step(&mut s1, NOW, |r, out| r.message(NOW, S5, Message::Accept(accept), out));
    let ballot = ask(&mut s1, &[(S2, true), (S3, true)]);
    for (from, n) in [(S2, 2), (S3, 3)] {
        promise(&mut s1, from, n, Some((4, founding)));
    }
    for (from, n) in [(S2, 2), (S3, 3)] {
        assert_eq!((s1.is_leader(), s1.decided()), (true, Slot::ZERO));
        let accepted = Message::Accepted(Accepted { ballot, position: Slot(1), incarnation: disk(n) });
        step(&mut s1, NOW, |r, out| r.message(NOW, from, accepted, out));
    }
    assert_eq!(s1.decided(), Slot(1));
}

/// S3 was started with `--rejoin`. It asks for decided slots, and never promises anything.
#[test]
fn a_new_bank_says_that_it_waits_for_a_learner() {
    let mut s1 = provisional(3);
    ask(&mut s1, &[]);
    let asks = Message::PreVote(PreVote { attempt: 1, has_space: true, voter: false });
    for (from, message) in [(S2, asks), (S3, Message::Fetch(Fetch { from: Slot(1) }))] {
        step(&mut s1, NOW, |r, out| r.message(NOW, from, message, out));
    }
    assert_eq!(s1.awaited_founders(NOW), [S3]);
}

/// Three servers have founded a bank and lost their power before they noted that the entry is
/// decided. Then the disks of two are damaged. S1 still has the entry and lost a later vote, so it
/// votes with the server whose disk is sound. A disk that lost the entry cannot know whether
/// another one has replaced it since.
#[test]
fn a_founder_votes_after_damage_to_a_later_vote() {
    let ballot = Ballot::new(1, S2);
    let entry = Vote::Cast(ballot, Value::from_slice(&[1, 1, 1, 2, 2, 3, 3]));
    for (first, votes) in [(entry, true), (Vote::Lost(Some(ballot)), false)] {
        let votes_left = [(Slot(1), first), (Slot(2), Vote::Lost(Some(ballot)))].into();
        let known = Slot::ZERO;
        let hidden = Slot::ZERO;
        let loss = Loss { known, votes: votes_left, hidden, gaps: Vec::new() };
        assert_eq!(provisional(3).with_loss(Some(loss)).is_voter(), votes);
    }
}

/// Only S1 knew the founding entry as decided, and its disk has lost the value. S1 cannot vote
/// without it, so it tells each candidate that knows less, and asks one that has the entry. The
/// origin of its disk makes no difference.
#[test]
fn a_server_that_lost_the_entry_that_names_it_gets_it_from_a_candidate() {
    for origin in [Origin::Provisional, Origin::Replacement] {
        let gaps = vec![(Slot(1), Slot(1))];
        let loss = Loss { known: Slot(1), votes: [].into(), hidden: Slot::ZERO, gaps };
        let membership = Membership::new(S1, disk(1), origin, NAMES);
        let mut s1 = provisional(3).with_membership(membership, []).with_loss(Some(loss));
        let mut answer = |ballot, decided| {
            let prepare = Message::Prepare(Prepare { ballot, decided });
            step(&mut s1, NOW, |r, out| r.message(NOW, S2, prepare, out))
        };
        let ballot = Ballot::new(3, S2);
        let report = Learner { ballot, decided: Slot(1), incarnation: disk(1) };
        assert_eq!(answer(ballot, Slot::ZERO), [(S2, Message::Learner(report))]);
        assert_eq!(answer(Ballot::new(4, S2), Slot(1)), [(S2, Message::Fetch(Fetch { from: Slot(1) }))]);
        let entries = vec![(ballot, Value::from_slice(&[1, 1, 1, 2, 2, 3, 3]))];
        let entries = Message::Entries(Entries { first: Slot(1), entries });
        assert!(!s1.is_voter());
        step(&mut s1, NOW, |r, out| r.message(NOW, S2, entries, out));
        assert!(s1.is_voter());
    }
}

/// S1 and S2 have the founding entry, but only S3, which lost it, knows that it is decided. S2 lost
/// its vote for slot 2, so nobody leads until S3 votes again. S1 learns the entry in the campaign
/// after S3's report, and hands it out.
#[test]
fn a_candidate_learns_the_entry_that_a_missing_voter_needs() {
    let first = Ballot::new(4, S2);
    let founding = Value::from_slice(&[4, 1, 1, 2, 2, 3, 3]);
    let mut s1 = provisional(3);
    let accept =
        Accept { ballot: first, decided: Slot::ZERO, first: Slot(1), values: vec![founding.clone()] };
    step(&mut s1, NOW, |r, out| r.message(NOW, S2, Message::Accept(accept), out));
    for decided in [Slot::ZERO, Slot(1)] {
        let ballot = ask(&mut s1, &[(S2, true)]);
        let now = s1.next_deadline();
        let report = Learner { ballot, decided: Slot(1), incarnation: disk(3) };
        step(&mut s1, now, |r, out| r.message(now, S3, Message::Learner(report), out));
        let votes =
            [(Slot(1), Vote::Cast(first, founding.clone())), (Slot(2), Vote::Lost(Some(first)))].into();
        let loss = Some(Loss { known: Slot::ZERO, votes, hidden: Slot::ZERO, gaps: Vec::new() });
        let promise =
            Promise { ballot, decided: Slot::ZERO, votes: vec![], loss, incarnation: disk(2), voter: true };
        step(&mut s1, now, |r, out| r.message(now, S2, Message::Promise(promise), out));
        assert_eq!((s1.decided(), s1.is_leader()), (decided, false));
    }
    let now = s1.next_deadline();
    let sent = step(&mut s1, now, |r, out| r.message(now, S3, Message::Fetch(Fetch { from: Slot(1) }), out));
    assert_eq!(sent, [(S3, Message::Entries(Entries { first: Slot(1), entries: vec![(first, founding)] }))]);
}
