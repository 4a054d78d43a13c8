//! Servers whose disk was replaced (W3), and late messages in which their lost disks vouched for
//! something.

use std::assert_matches;

use super::*;
use crate::base::types::{Origin, Rejoined};
use crate::paxos::{EntryCodec, Membership};

const NEW: Incarnation = Incarnation(9);
const S4: NodeId = NodeId(4);
const S5: NodeId = NodeId(5);

/// A value of two bytes readmits the server with the number in the first byte. The second byte is
/// the round of its ballot.
fn names(value: &Value) -> Vec<(NodeId, Rejoined)> {
    match value.0[..] {
        [server, round] => {
            let ballot = Ballot::new(u64::from(round), S2);
            vec![(NodeId(u16::from(server)), Rejoined { incarnation: NEW, ballot })]
        }
        _ => Vec::new(),
    }
}

/// Reads values, and writes no founding entry.
fn reading(read: fn(&Value) -> Vec<(NodeId, Rejoined)>) -> EntryCodec {
    EntryCodec { read, read_lineups: |_| Vec::new(), write: |_| unreachable!() }
}

fn replica(founder: bool, servers: &[NodeId]) -> Replica {
    let start = DurableState { decided: Slot(3), ..DurableState::default() };
    let (disk, origin) = if founder { (DISK, Origin::Founder) } else { (NEW, Origin::Replacement) };
    Replica::new(S1, servers.to_vec(), Timeouts::default(), Time(0), 1, start)
        .with_membership(Membership::new(S1, disk, origin, reading(names)), [])
}

/// A learner may have promised and accepted anything before it lost its disk. It therefore gives no
/// answer that counts, and asks for decided slots.
#[test]
fn a_learner_answers_nothing_that_counts() {
    let mut s1 = replica(false, &[S1, S2, S3]);
    let ballot = Ballot::new(5, S2);
    let now = s1.next_deadline();
    let accept = Accept { ballot, decided: Slot(4), first: Slot(4), values: vec![Value::from_slice(&[1])] };
    for message in [
        Message::Prepare(Prepare { ballot, decided: Slot(3) }),
        Message::Accept(accept),
        Message::PreVote(PreVote { attempt: 1, has_space: true, voter: true }),
    ] {
        let sent = step(&mut s1, now, |r, out| r.message(now, S2, message, out));
        assert_eq!(sent, []);
    }
    assert_eq!((s1.decided(), s1.position()), (Slot(3), Slot(3)));
    let beat = Heartbeat { ballot, round: 1, decided: Slot(4), phase1_end: Slot::ZERO };
    let sent = step(&mut s1, now, |r, out| r.message(now, S2, Message::Heartbeat(beat), out));
    let learner = Message::Learner(Learner { ballot, decided: Slot(3), incarnation: NEW });
    assert_eq!(sent, [(S2, learner), (S2, Message::Fetch(Fetch { from: Slot(4) }))]);
    let mut repetitions = 0;
    for n in 0..20 {
        let now = s1.next_deadline();
        let sent = step(&mut s1, now, |r, out| r.timer(now, n, out));
        let fetch = |peer| (peer, Message::Fetch(Fetch { from: Slot(4) }));
        assert!(sent.is_empty() || sent == [fetch(S2), fetch(S3)], "it never campaigns: {sent:?}");
        repetitions += usize::from(!sent.is_empty());
    }
    assert!((3..=6).contains(&repetitions), "Q7: it asks {repetitions} times");
    // Together with S3 it is no majority, although S3 answers.
    let now = s1.next_deadline() + Duration::from_secs(1);
    let ask = PreVote { attempt: 1, has_space: true, voter: true };
    step(&mut s1, now, |r, out| r.message(now, S3, Message::PreVote(ask), out));
    assert_eq!(s1.standing(now), Standing::NoQuorum);
}

/// A learner may be the only server with an intact value of a decided slot (W2), and damage may
/// keep a candidate that has the learner's `Rejoin` from ever leading.
#[test]
fn a_learner_compares_its_decided_slots_with_a_candidate() {
    let ballot = Ballot::new(5, S2);
    let report = Message::Learner(Learner { ballot, decided: Slot(3), incarnation: NEW });
    for (decided, answer) in [(Slot(2), report), (Slot(4), Message::Fetch(Fetch { from: Slot(4) }))] {
        let mut s1 = replica(false, &[S1, S2, S3]);
        let now = s1.next_deadline();
        let prepare = Message::Prepare(Prepare { ballot, decided });
        assert_eq!(step(&mut s1, now, |r, out| r.message(now, S2, prepare, out)), [(S2, answer)]);
    }
    // A candidate may become a learner before its own prepare is durable.
    let mut s1 = replica(false, &[S1, S2, S3]);
    let now = s1.next_deadline();
    let own = Prepare { ballot: Ballot::new(5, S1), decided: Slot(2) };
    assert_eq!(step(&mut s1, now, |r, out| r.message(now, S1, Message::Prepare(own), out)), []);
}

/// The old disk may have promised any ballot up to the one that readmits the server. With a lower
/// promise, two values could be chosen.
#[test]
fn a_learner_that_is_let_in_promises_what_the_entry_names() {
    let mut s1 = replica(false, &[S1, S2, S3]);
    let now = s1.next_deadline();
    let entry = |round| vec![(Ballot::new(2, S2), Value::from_slice(&[1, round]))];
    let mut out = Output::default();
    s1.message(now, S2, Message::Entries(Entries { first: Slot(4), entries: entry(7) }), &mut out);
    assert!(s1.is_voter());
    assert_eq!((s1.promised(), s1.decided()), (Ballot::new(7, S2), Slot(4)));
    assert!(out.records.contains(&Record::Promise(Ballot::new(7, S2))));
    let prepare = Prepare { ballot: Ballot::new(8, S2), decided: Slot(4) };
    let sent = step(&mut s1, now, |r, out| r.message(now, S2, Message::Prepare(prepare), out));
    assert_matches!(&sent[..], [(S2, Message::Promise(m))] if m.incarnation == NEW);
    // After a restart, the disk may have the entry but no record of the promise.
    let member = Rejoined { incarnation: NEW, ballot: Ballot::new(7, S2) };
    let start = DurableState { decided: Slot(4), ..DurableState::default() };
    let mut s1 = Replica::new(S1, vec![S1, S2, S3], Timeouts::default(), Time(0), 1, start)
        .with_membership(Membership::new(S1, NEW, Origin::Replacement, reading(names)), [(S1, member)]);
    assert_eq!(s1.promised(), Ballot::new(7, S2));
    let mut out = Output::default();
    s1.turn_end(now, &mut out);
    assert!(out.records.contains(&Record::Promise(Ballot::new(7, S2))));
}

/// A snapshot readmits the server, and the log has no space for its promise. The entry implies the
/// promise until there is space.
#[test]
fn a_full_disk_puts_off_the_record_of_that_promise_and_not_the_promise() {
    let mut s1 = replica(false, &[S1, S2, S3]);
    let now = s1.next_deadline();
    let mut out = Output::default();
    s1.set_free_space(now, Some(10), &mut out);
    s1.readmit(now, S1, Rejoined { incarnation: NEW, ballot: Ballot::new(7, S2) }, &mut out);
    s1.turn_end(now, &mut out);
    assert_eq!((s1.promised(), &out.records[..]), (Ballot::new(7, S2), &[][..]));
    s1.set_free_space(now, None, &mut out);
    s1.turn_end(now, &mut out);
    s1.turn_end(now, &mut out);
    assert_eq!(out.records, [Record::Promise(Ballot::new(7, S2))]);
}

/// S3 promised, lost its disk, and is being readmitted with a new one: in the lower ballot, by a
/// majority that this candidate's quorum meets in S2 alone. S2 reports the entry among its votes,
/// so the old promise no longer counts.
#[test]
fn a_candidate_finds_among_the_votes_whose_disk_was_replaced() {
    let mut s1 = replica(true, &[S1, S2, S3, S4, S5]);
    let now = campaign(&mut s1, 1, Ballot::new(1, S5), &[S2, S3]);
    let ballot = s1.promised();
    let promise = |votes, incarnation| {
        Message::Promise(Promise { ballot, decided: Slot(3), votes, loss: None, incarnation, voter: true })
    };
    let vote = vec![(Ballot::new(1, S5), Value::from_slice(&[3, 1]))];
    step(&mut s1, now, |r, out| r.message(now, S2, promise(vote, DISK), out));
    step(&mut s1, now, |r, out| r.message(now, S3, promise(Vec::new(), DISK), out));
    assert!(!s1.is_leader(), "three of five have promised, and one of them has forgotten it");
    step(&mut s1, now, |r, out| r.message(now, S4, promise(Vec::new(), DISK), out));
    assert!(s1.is_leader());
    // The entry is proposed again. Once it is decided, no message of the lost disk counts.
    for from in [S2, S4] {
        let accepted = Accepted { ballot, position: Slot(4), incarnation: DISK };
        step(&mut s1, now, |r, out| r.message(now, from, Message::Accepted(accepted), out));
    }
    assert_eq!(s1.decided(), Slot(4));
    let slot = s1.propose(Value::from_slice(&[0]), &mut Output::default());
    let mut acknowledge = |from, incarnation| {
        let accepted = Accepted { ballot, position: slot, incarnation };
        step(&mut s1, now, |r, out| r.message(now, from, Message::Accepted(accepted), out));
        s1.decided()
    };
    assert_eq!(acknowledge(S3, DISK), Slot(4));
    assert_eq!(acknowledge(S4, DISK), Slot(4), "two of five");
    assert_eq!(acknowledge(S3, NEW), slot);
}

/// A value that readmits S3 with this disk.
fn entry(disk: u8) -> (Ballot, Value) {
    (Ballot::new(1, S5), Value::from_slice(&[3, disk]))
}

/// S1 of five, which has slot 3 decided, asks for promises.
fn candidate_of_five(votes: Vec<(Ballot, Value)>) -> (Replica, Time) {
    fn names(value: &Value) -> Vec<(NodeId, Rejoined)> {
        let [server, disk] = value.0[..] else { return Vec::new() };
        let incarnation = Incarnation(u128::from(disk));
        let ballot = Ballot::new(1, S5);
        vec![(NodeId(u16::from(server)), Rejoined { incarnation, ballot })]
    }
    let start = DurableState { promised: Ballot::new(1, S5), decided: Slot(3), votes };
    let mut s1 = Replica::new(S1, vec![S1, S2, S3, S4, S5], Timeouts::default(), Time(0), 1, start)
        .with_membership(Membership::new(S1, DISK, Origin::Founder, reading(names)), []);
    let now = campaign(&mut s1, 1, Ballot::new(1, S5), &[S2, S3]);
    (s1, now)
}

/// S3 got a new disk in slot 4, and the old one came back. A leader proposed to readmit the old one
/// in slot 5, but only S2 heard of it. S4, S5 and the new disk have decided another value there, so
/// the old disk completes no majority.
#[test]
fn an_undecided_readmission_makes_no_promise_count() {
    let (mut s1, now) = candidate_of_five(vec![]);
    let ballot = s1.promised();
    for (from, decided, votes, disk) in [(S3, 3, vec![], Incarnation(7)), (S2, 4, vec![entry(7)], DISK)] {
        let decided = Slot(decided);
        let promise = Promise { ballot, decided, votes, loss: None, incarnation: disk, voter: true };
        step(&mut s1, now, |r, out| r.message(now, from, Message::Promise(promise), out));
    }
    let entries = Message::Entries(Entries { first: Slot(4), entries: vec![entry(8)] });
    step(&mut s1, now, |r, out| r.message(now, S2, entries, out));
    assert_eq!((s1.decided(), s1.is_leader()), (Slot(4), false));
}

/// A vote may readmit a disk that was lost since, and whose successor was readmitted. The later
/// decision counts.
#[test]
fn a_candidate_goes_by_what_is_decided_and_not_by_the_votes_before() {
    let (mut s1, now) = candidate_of_five(vec![entry(7)]);
    let ballot = s1.promised();
    for (from, decided, disk) in [(S3, 3, Incarnation(7)), (S2, 5, DISK)] {
        let promise = Promise {
            ballot,
            decided: Slot(decided),
            votes: vec![],
            loss: None,
            incarnation: disk,
            voter: true,
        };
        step(&mut s1, now, |r, out| r.message(now, from, Message::Promise(promise), out));
    }
    let entries = Message::Entries(Entries { first: Slot(4), entries: vec![entry(7), entry(8)] });
    step(&mut s1, now, |r, out| r.message(now, S2, entries, out));
    assert_eq!((s1.decided(), s1.is_leader()), (Slot(5), false), "the promise of a lost disk");
    let promise = Promise {
        ballot,
        decided: Slot(5),
        votes: vec![],
        loss: None,
        incarnation: Incarnation(8),
        voter: true,
    };
    step(&mut s1, now, |r, out| r.message(now, S3, Message::Promise(promise), out));
    assert!(s1.is_leader(), "the new disk has promised");
}

/// S1 of three leads, and has proposed these values after slot 3.
fn leader_of(values: &[&[u8]]) -> (Replica, Time) {
    let mut s1 = replica(true, &[S1, S2, S3]);
    let now = campaign(&mut s1, 1, Ballot::ZERO, &[S2]);
    let ballot = s1.promised();
    let promise =
        Promise { ballot, decided: Slot(3), votes: vec![], loss: None, incarnation: DISK, voter: true };
    step(&mut s1, now, |r, out| r.message(now, S2, Message::Promise(promise), out));
    for value in values {
        step(&mut s1, now, |r, out| _ = r.propose(Value::from_slice(value), out));
    }
    (s1, now)
}

/// The old disk of S3 was believed lost, and returns while its new disk is about to be readmitted.
/// If the leader counted the majority only once, the old disk's answer would also decide the slots
/// after that entry, which the new disk does not know.
#[test]
fn a_leader_counts_anew_behind_an_entry_that_lets_a_disk_in() {
    let (mut s1, now) = leader_of(&[&[0], &[3, 1], &[0], &[0]]);
    let mut acknowledge = |from, incarnation, position| {
        let accepted = Accepted { ballot: s1.promised(), position: Slot(position), incarnation };
        step(&mut s1, now, |r, out| r.message(now, from, Message::Accepted(accepted), out));
        s1.decided()
    };
    assert_eq!(acknowledge(S3, DISK, 7), Slot(5));
    assert_eq!(acknowledge(S2, DISK, 6), Slot(6));
    assert_eq!(acknowledge(S3, NEW, 7), Slot(7));
}

/// A returned old disk must hear that another one has replaced it. Otherwise it would wait for ever
/// for the slots that it lacks.
#[test]
fn a_disk_that_was_taken_for_lost_hears_that_it_does_not_count() {
    let (mut s1, now) = leader_of(&[&[3, 1]]);
    let ballot = s1.promised();
    let accepted = Accepted { ballot, position: Slot(4), incarnation: DISK };
    step(&mut s1, now, |r, out| r.message(now, S2, Message::Accepted(accepted), out));
    let sent = step(&mut s1, now, |r, out| r.message(now, S3, echo(ballot, 1, 3), out));
    let outdated = Outdated { incarnation: DISK, decided: Slot(4) };
    assert_eq!(sent, [(S3, Message::Outdated(outdated.clone()))]);

    let mut old = replica(true, &[S1, S2, S3]);
    for (incarnation, decided, votes) in [(NEW, 4, true), (DISK, 3, true), (DISK, 4, false)] {
        let outdated = Message::Outdated(Outdated { incarnation, decided: Slot(decided) });
        step(&mut old, now, |r, out| r.message(now, S2, outdated, out));
        assert_eq!(old.is_voter(), votes);
    }
    // The information may be outdated, because the disk was readmitted since.
    let entries = Entries { first: Slot(4), entries: vec![(Ballot::new(1, S2), Value::noop())] };
    step(&mut old, now, |r, out| r.message(now, S2, Message::Entries(entries), out));
    assert!(old.is_voter());
}

/// A leader steps down when it decides that another disk replaces its own. Its next message, also
/// to clients, would otherwise come from a disk that does not count.
#[test]
fn a_leader_whose_disk_is_replaced_leads_no_more() {
    let (mut s1, now) = leader_of(&[&[1, 1], &[0]]);
    let accepted = Accepted { ballot: s1.promised(), position: Slot(5), incarnation: DISK };
    step(&mut s1, now, |r, out| r.message(now, S2, Message::Accepted(accepted), out));
    assert_eq!((s1.decided(), s1.is_leader(), s1.is_voter()), (Slot(4), false, false));
}

/// Each prepare restarts the timers of the other servers, whose timeouts may be much longer.
#[test]
fn a_candidate_whose_disk_may_be_replaced_lets_the_others_campaign() {
    let mut s1 = replica(true, &[S1, S2, S3]);
    let mut pause = Duration::ZERO;
    for attempt in 1..=12 {
        let now = campaign(&mut s1, attempt, Ballot::new(1, S2), &[S2]);
        let ballot = s1.promised();
        for from in [S2, S3] {
            let votes = vec![(Ballot::new(1, S2), Value::from_slice(&[1, 1]))];
            let promise =
                Promise { ballot, decided: Slot(3), votes, loss: None, incarnation: DISK, voter: true };
            step(&mut s1, now, |r, out| r.message(now, from, Message::Promise(promise), out));
        }
        assert!(!s1.is_leader());
        pause = s1.next_deadline().since(now);
    }
    let timeout = Timeouts::default().election();
    assert!((timeout * 32..=timeout * 64).contains(&pause), "W3: {pause:?}");

    let now = s1.next_deadline();
    let prepare = Prepare { ballot: Ballot::new(99, S2), decided: Slot(3) };
    step(&mut s1, now, |r, out| r.message(now, S2, Message::Prepare(prepare), out));
    assert!(s1.next_deadline().since(now) <= timeout * 2);
}
