//! The reactions of a single server to messages and times that are rare in a whole cluster.

use std::assert_matches;

use super::*;
use crate::base::config::limits;

const CLUSTER: [NodeId; 3] = [S1, S2, S3];

fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

fn value(len: usize) -> Value {
    Value::from_slice(&vec![7; len])
}

fn accepted(ballot: Ballot, position: u64) -> Message {
    Message::Accepted(Accepted { ballot, position: Slot(position), incarnation: DISK })
}

/// The slots of the entries that were sent to a server.
fn slots(sent: &[(NodeId, Message)], to: NodeId) -> Vec<u64> {
    let mut slots = Vec::new();
    for (server, message) in sent {
        if let (true, Message::Accept(m)) = (*server == to, message) {
            slots.extend(m.first.0..m.first.0 + m.values.len() as u64);
        }
    }
    slots
}

// ---- elections ----

/// Timeouts last between one and two times the configured one, and depend on the random number.
/// Otherwise servers would campaign against each other for ever.
#[test]
fn time_outs_are_spread_over_a_whole_time_out() {
    let timeouts = Timeouts::default();
    let election = timeouts.election();
    let pause = timeouts.heartbeat() * 2;
    let mut waits = Vec::new();
    let mut pauses = Vec::new();
    for random in 0..200 {
        let start = DurableState::default();
        let mut s1 = Replica::new(S1, CLUSTER.to_vec(), timeouts, Time(0), random << 32, start);
        let due = s1.next_deadline();
        waits.push(due.since(Time(0)));
        step(&mut s1, due, |r, out| r.timer(due, random << 32, out));
        pauses.push(s1.next_deadline().since(due));
    }
    for (drawn, least) in [(waits, election), (pauses, pause)] {
        assert!(drawn.iter().all(|d| (least..least * 2).contains(d)), "{drawn:?}");
        for (from, to) in [(4, 5), (5, 6), (6, 7), (7, 8)] {
            assert!(drawn.iter().any(|d| (least * from / 4..least * to / 4).contains(d)), "{drawn:?}");
        }
    }
}

#[test]
fn answers_to_the_pre_vote_of_an_earlier_search_do_not_count() {
    let start = DurableState::default();
    let mut s1 = Replica::new(S1, CLUSTER.to_vec(), Timeouts::default(), Time(0), 1, start);
    let reply = |attempt, granted| {
        Message::PreVoteReply(PreVoteReply { attempt, granted, promised: Ballot::new(4, S3), voter: true })
    };
    let due = s1.next_deadline();
    step(&mut s1, due, |r, out| r.timer(due, 1, out));
    let beat =
        Heartbeat { ballot: Ballot::new(1, S2), round: 1, decided: Slot::ZERO, phase1_end: Slot::ZERO };
    step(&mut s1, due, |r, out| r.message(due, S2, Message::Heartbeat(beat), out));
    let now = s1.next_deadline();
    step(&mut s1, now, |r, out| r.timer(now, 1, out));
    step(&mut s1, now, |r, out| r.message(now, S2, reply(1, true), out));
    step(&mut s1, now, |r, out| r.message(now, S3, reply(2, false), out));
    assert_eq!(s1.promised(), Ballot::new(1, S2), "nobody granted the second one yet");
    step(&mut s1, now, |r, out| r.message(now, S2, reply(2, true), out));
    assert_eq!(s1.promised(), Ballot::new(5, S1), "above everything that was heard of");
}

/// A client's request deposes no leader, and does not restart a campaign.
#[test]
fn a_server_campaigns_on_request_only_if_nobody_leads() {
    let ask = |s1: &mut Replica, now| {
        let mut out = Output::default();
        s1.campaign_if_leaderless(now, &mut out);
        out.now.len()
    };
    let start = DurableState::default();
    let mut s1 = Replica::new(S1, CLUSTER.to_vec(), Timeouts::default(), Time(0), 1, start);
    let now = Time(10_000_000);
    let beat =
        Heartbeat { ballot: Ballot::new(1, S2), round: 1, decided: Slot::ZERO, phase1_end: Slot::ZERO };
    step(&mut s1, now, |r, out| r.message(now, S2, Message::Heartbeat(beat), out));
    assert_eq!(ask(&mut s1, now), 0, "S2 leads");
    assert_eq!(ask(&mut s1, now + Timeouts::default().election()), 2, "S2 was not heard for a timeout");
    assert_eq!(ask(&mut s1, now + Timeouts::default().election()), 0, "it asks already");
    let (mut s1, now) = leader();
    assert_eq!(ask(&mut s1, now), 0, "it leads itself");
}

/// State synchronisation in prepare: S1 is behind both others when they promise.
#[test]
fn a_candidate_fetches_what_others_know_as_decided_before_it_leads() {
    let (mut s1, now) = candidate();
    let ballot = s1.promised();
    let promise = Message::Promise(Promise {
        ballot,
        decided: Slot(6),
        votes: Vec::new(),
        loss: None,
        incarnation: DISK,
        voter: true,
    });
    let fetch = |from| Message::Fetch(Fetch { from: Slot(from) });
    let sent = step(&mut s1, now, |r, out| r.message(now, S2, promise.clone(), out));
    assert_eq!(sent, [(S2, fetch(4))]);
    let sent = step(&mut s1, now, |r, out| r.message(now, S3, promise, out));
    assert_eq!(sent, [], "one transfer at a time");

    // The message contains one slot that S1 already has and two that it lacks. One is still missing
    // afterwards.
    let entries = |first, ballots: &[Ballot]| {
        let entries = ballots.iter().map(|b| (*b, value(b.round as usize))).collect();
        Message::Entries(Entries { first: Slot(first), entries })
    };
    let old = Ballot::new(0, S3);
    let young = Ballot::new(2, S3);
    let later = now + Timeouts::default().election();
    let mut out = Output::default();
    s1.message(later, S2, entries(3, &[old, old, young]), &mut out);
    // A recorded vote never has a ballot above the promise, and the value is the same in every
    // higher ballot.
    let learned = [(4, old, 0), (5, ballot, 2)].map(|(slot, ballot, len)| Record::Learn {
        slot: Slot(slot),
        ballot,
        value: value(len),
    });
    assert_eq!(out.records, learned);
    assert_eq!(out.now, [(S3, fetch(6))]);
    assert_eq!((s1.decided(), s1.position(), s1.is_leader()), (Slot(5), Slot(5), false));
    assert!(s1.next_deadline() >= later + Timeouts::default().election(), "its clock stands still");

    // Entries after a gap are ignored.
    step(&mut s1, later, |r, out| r.message(later, S3, entries(7, &[old]), out));
    assert_eq!((s1.decided(), s1.is_leader()), (Slot(5), false));
    step(&mut s1, later, |r, out| r.message(later, S3, entries(6, &[old]), out));
    assert_eq!((s1.decided(), s1.is_leader()), (Slot(6), true));
    // A leader needs no entries.
    step(&mut s1, later, |r, out| r.message(later, S3, entries(7, &[old]), out));
    assert_eq!(s1.decided(), Slot(6));
}

/// P2, slot by slot: S1's own votes and those of S2, each with the higher ballot in one slot.
#[test]
fn a_leader_proposes_the_vote_of_the_highest_ballot() {
    let low = Ballot::new(1, S2);
    let high = Ballot::new(2, S3);
    let start = DurableState {
        promised: high,
        decided: Slot(3),
        votes: vec![(low, value(1)), (high, value(2)), (low, value(3))],
    };
    let mut s1 = Replica::new(S1, CLUSTER.to_vec(), Timeouts::default(), Time(0), 1, start);
    let now = s1.next_deadline();
    step(&mut s1, now, |r, out| r.timer(now, 1, out));
    let granted = PreVoteReply { attempt: 1, granted: true, promised: high, voter: true };
    step(&mut s1, now, |r, out| r.message(now, S2, Message::PreVoteReply(granted), out));
    let ballot = Ballot::new(3, S1);
    let votes = vec![(high, value(4)), (low, value(5)), (low, value(3)), (low, value(6))];
    let promise = Promise { ballot, decided: Slot(3), votes, loss: None, incarnation: DISK, voter: true };
    let sent = step(&mut s1, now, |r, out| r.message(now, S2, Message::Promise(promise), out));
    let proposed = sent.iter().find_map(|(to, message)| match message {
        Message::Accept(m) if *to == S2 => Some((m.first, m.values.clone())),
        _ => None,
    });
    assert_eq!(proposed, Some((Slot(4), vec![value(4), value(2), value(3), value(6)])));
}

#[test]
#[should_panic(expected = "P2: two values for slot 4 in ballot 1.S2")]
fn two_values_in_one_ballot_stop_the_server() {
    let vote = |len| vec![(Ballot::new(1, S2), value(len))];
    let start = DurableState { promised: Ballot::new(1, S2), decided: Slot(3), votes: vote(1) };
    let mut s1 = Replica::new(S1, CLUSTER.to_vec(), Timeouts::default(), Time(0), 1, start);
    let now = s1.next_deadline();
    step(&mut s1, now, |r, out| r.timer(now, 1, out));
    let granted = PreVoteReply { attempt: 1, granted: true, promised: Ballot::ZERO, voter: true };
    step(&mut s1, now, |r, out| r.message(now, S2, Message::PreVoteReply(granted), out));
    let promise = Promise {
        ballot: Ballot::new(2, S1),
        decided: Slot(3),
        votes: vote(2),
        loss: None,
        incarnation: DISK,
        voter: true,
    };
    step(&mut s1, now, |r, out| r.message(now, S2, Message::Promise(promise), out));
}

#[test]
fn only_a_refusal_of_the_present_ballot_ends_a_campaign() {
    let refuse = |round, promised| {
        Message::Refuse(Refuse { ballot: Ballot::new(round, S1), promised: Ballot::new(promised, S3) })
    };
    let promise = Message::Promise(Promise {
        ballot: Ballot::new(1, S1),
        decided: Slot(3),
        votes: Vec::new(),
        loss: None,
        incarnation: DISK,
        voter: true,
    });
    for (refusal, ends) in [(refuse(0, 9), false), (refuse(1, 0), false), (refuse(1, 9), true)] {
        let (mut s1, now) = candidate();
        step(&mut s1, now, |r, out| r.message(now, S3, refusal.clone(), out));
        step(&mut s1, now, |r, out| r.message(now, S2, promise.clone(), out));
        assert_eq!(s1.is_leader(), !ends, "{refusal:?}");
        let (mut s1, now) = leader();
        step(&mut s1, now, |r, out| r.message(now, S3, refusal.clone(), out));
        assert_eq!(s1.is_leader(), !ends, "{refusal:?}");
    }
}

#[test]
fn messages_of_strangers_and_in_the_name_of_others_change_nothing() {
    let (mut s1, now) = leader();
    let before = s1.clone();
    let beat = |server| {
        Message::Heartbeat(Heartbeat {
            ballot: Ballot::new(5, server),
            round: 1,
            decided: Slot(3),
            phase1_end: Slot::ZERO,
        })
    };
    for (from, message) in [(NodeId(4), beat(NodeId(4))), (NodeId(4), accepted(Ballot::new(1, S1), 3))] {
        let mut out = Output::default();
        s1.message(now, from, message, &mut out);
        assert_eq!((&s1, out.events.len()), (&before, 1));
    }
    let mut out = Output::default();
    s1.message(now, S2, beat(S3), &mut out);
    assert_eq!((s1.promised(), s1.is_leader(), out.records), (before.promised(), true, vec![]));
}

/// Clients are told *no quorum* only after a search of one timeout in which less than a majority
/// answered.
#[test]
fn a_server_that_hears_enough_others_goes_on_searching() {
    let timeouts = Timeouts::default();
    let five: Vec<NodeId> = (1..=5).map(NodeId).collect();
    for (servers, heard, standing) in [
        (&CLUSTER[..], 0, Standing::NoQuorum),
        (&CLUSTER[..], 1, Standing::Searching),
        (&five[..], 1, Standing::NoQuorum),
        (&five[..], 2, Standing::Searching),
    ] {
        let start = DurableState::default();
        let mut s1 = Replica::new(S1, servers.to_vec(), timeouts, Time(0), 1, start);
        let begun = s1.next_deadline();
        step(&mut s1, begun, |r, out| r.timer(begun, 1, out));
        let now = begun + timeouts.election();
        let refused = PreVoteReply { attempt: 1, granted: false, promised: Ballot::ZERO, voter: true };
        for peer in &servers[1..=heard] {
            step(&mut s1, now, |r, out| r.message(now, *peer, Message::PreVoteReply(refused.clone()), out));
        }
        assert_eq!(s1.standing(now), standing, "{heard} of {} heard", servers.len());
        let later = now + timeouts.election();
        assert_eq!(s1.standing(later), Standing::NoQuorum, "that was too long ago");
    }
}

// ---- the leader ----

#[test]
fn a_leader_keeps_one_window_in_flight() {
    let (mut s1, now) = leader();
    let ballot = s1.promised();
    let window = limits::WINDOW_SLOTS;
    let mut proposed = 0;
    let sent = step(&mut s1, now, |r, out| {
        while r.can_propose() && proposed < 2 * window {
            proposed += 1;
            assert_eq!(r.propose(value(1), out), Slot(3 + proposed));
        }
    });
    assert_eq!(proposed, window);
    assert_eq!(slots(&sent, S2), (4..4 + window).collect::<Vec<_>>());
    assert!(slots(&sent, S3).is_empty(), "S3 has not said yet where it stands");
    step(&mut s1, now, |r, out| r.message(now, S2, accepted(ballot, 5), out));
    assert_eq!(s1.decided(), Slot(5));
    step(&mut s1, now, |r, out| {
        for _ in 0..2 {
            r.propose(value(1), out);
        }
    });
    assert!(!s1.can_propose());
    // Q7: S3 is more than a window behind, but all these slots fit into one message.
    let sent = step(&mut s1, now, |r, out| r.message(now, S3, accepted(ballot, 3), out));
    assert_eq!(slots(&sent, S3), (4..6 + window).collect::<Vec<_>>());
    let sent = step(&mut s1, now, |r, out| r.message(now, S3, accepted(ballot, 4), out));
    assert!(slots(&sent, S3).is_empty());
    // S1 steps down, and no longer proposes anything.
    step(&mut s1, now, |r, out| r.restart_as_follower(now, out));
    assert!(!s1.can_propose() && s1.confirmed_round() == 0 && !s1.phase1_decided());
}

/// The echo of a round in progress may have left before the read arrived.
#[test]
fn a_read_is_not_confirmed_by_a_round_that_began_before_it() {
    let (mut s1, now) = leader();
    let ballot = s1.promised();
    let earlier = s1.begin_round(&mut Output::default());
    let read = s1.begin_round(&mut Output::default());
    step(&mut s1, now, |r, out| r.message(now, S2, echo(ballot, earlier, 3), out));
    assert!(s1.confirmed_round() < read, "P5: a read waits for a new round");
    step(&mut s1, now, |r, out| r.message(now, S2, echo(ballot, read, 3), out));
    assert_eq!(s1.confirmed_round(), read);
}

/// The echo of the round in which something was sent may have left before it arrived. The echo of a
/// later round did not.
#[test]
fn entries_are_sent_again_when_a_later_round_shows_them_lost() {
    let (mut s1, now) = leader();
    let ballot = s1.promised();
    let round = |r: &mut Replica| r.begin_round(&mut Output::default());
    let first = round(&mut s1);
    let sent = step(&mut s1, now, |r, out| _ = r.propose(value(1), out));
    assert_eq!(slots(&sent, S2), [4]);
    let echo = |round, position, s1: &mut Replica| {
        let mut out = Output::default();
        s1.message(now, S2, super::echo(ballot, round, position), &mut out);
        s1.turn_end(now, &mut out);
        (slots(&out.now, S2), out.events)
    };
    assert_eq!(echo(first, 3, &mut s1), (vec![], vec![]));
    let second = round(&mut s1);
    let again = Event::Resending { to: S2, from: Slot(4) };
    assert_eq!(echo(second, 3, &mut s1), (vec![4], vec![again]));
    assert_eq!(echo(second, 3, &mut s1), (vec![], vec![]), "once in a round is enough");
    let third = round(&mut s1);
    assert_eq!(echo(third, 4, &mut s1), (vec![], vec![]), "nothing is missing");
}

/// Entries that are no longer in memory come from disk, once. Those in memory follow.
#[test]
fn a_follower_that_lags_far_is_sent_entries_from_disk_and_then_from_memory() {
    let (mut s1, now) = leader();
    let ballot = s1.promised();
    step(&mut s1, now, |r, out| _ = r.propose(value(1), out));
    let behind = |r: &mut Replica, out: &mut Output| {
        r.message(now, S3, accepted(ballot, 1), out);
        r.turn_end(now, out);
    };
    let mut out = Output::default();
    behind(&mut s1, &mut out);
    let [read] = &out.reads[..] else { panic!("one read: {:?}", out.reads) };
    assert_eq!((read.purpose, read.from, read.to), (ReadPurpose::CatchUp(S3), Slot(2), Slot(3)));
    let mut out = Output::default();
    behind(&mut s1, &mut out);
    assert_eq!(out, Output::default(), "it is being read");
    // Meanwhile, a round that shows S3 still behind must not start another read.
    let round = s1.begin_round(&mut out);
    s1.message(now, S3, super::echo(ballot, round + 1, 1), &mut out);
    assert_eq!((out.reads.len(), out.events.len()), (0, 0));

    let entries = |n| vec![(Ballot::ZERO, value(2)); n];
    let read = |s1: &mut Replica, first, n| {
        step(s1, now, |r, out| r.log_read(now, ReadPurpose::CatchUp(S3), Slot(first), entries(n), out))
    };
    let sent = read(&mut s1, 2, 2);
    assert_eq!(slots(&sent, S3), [2, 3, 4], "two from disk, one from memory");
    assert!(slots(&read(&mut s1, 2, 2), S3).is_empty(), "nobody waits for these");
    assert!(slots(&read(&mut s1, 5, 0), S3).is_empty());
}

#[test]
fn decided_entries_are_handed_out_from_memory_or_disk_and_others_not_at_all() {
    let ballot = Ballot::new(1, S2);
    let start = DurableState {
        promised: ballot,
        decided: Slot(3),
        votes: vec![(ballot, value(1)), (ballot, value(2)), (ballot, value(3))],
    };
    let mut s1 = Replica::new(S1, CLUSTER.to_vec(), Timeouts::default(), Time(0), 1, start);
    let beat = Heartbeat { ballot, round: 1, decided: Slot(5), phase1_end: Slot::ZERO };
    step(&mut s1, Time(0), |r, out| r.message(Time(0), S2, Message::Heartbeat(beat), out));
    assert_eq!((s1.decided(), s1.position()), (Slot(5), Slot(6)));
    let mut fetch = |from| {
        let mut out = Output::default();
        s1.message(Time(0), S3, Message::Fetch(Fetch { from: Slot(from) }), &mut out);
        let sent = out.now.first().map(|(_, message)| match message {
            Message::Entries(m) => (m.first.0, m.entries.len()),
            other => panic!("{other:?}"),
        });
        (sent, out.reads.first().map(|read| (read.from.0, read.to.0)), out.events.len())
    };
    assert_eq!(fetch(6), (None, None, 1));
    assert_eq!(fetch(5), (Some((5, 1)), None, 0));
    assert_eq!(fetch(4), (Some((4, 2)), None, 0));
    assert_eq!(fetch(3), (None, Some((3, 5)), 0));
}

#[test]
fn decided_entries_leave_memory_when_there_are_many() {
    let (mut s1, now) = leader();
    let ballot = s1.promised();
    let len = limits::VALUE_BYTES;
    let kept = limits::TAIL_BYTES / len;
    for slot in 4..4 + 2 * kept as u64 {
        step(&mut s1, now, |r, out| _ = r.propose(value(len), out));
        step(&mut s1, now, |r, out| r.message(now, S2, accepted(ballot, slot), out));
        s1.trim();
    }
    let last = 3 + 2 * kept as u64;
    assert_eq!(s1.decided(), Slot(last));
    assert!(s1.entry(Slot(last)).is_some() && s1.entry(Slot(last - kept as u64)).is_none());
}

/// P5: a read waits for the slots that phase 1 found.
#[test]
fn what_phase_1_brought_up_is_decided_anew_before_reads() {
    let (mut s1, now) = candidate();
    let ballot = s1.promised();
    assert!(!s1.phase1_decided());
    let votes = vec![(Ballot::new(0, S3), value(1)), (Ballot::new(0, S3), value(2))];
    let promise = Promise { ballot, decided: Slot(3), votes, loss: None, incarnation: DISK, voter: true };
    let sent = step(&mut s1, now, |r, out| r.message(now, S2, Message::Promise(promise), out));
    assert_eq!(slots(&sent, S2), [4, 5]);
    assert!(s1.is_leader() && !s1.phase1_decided());
    step(&mut s1, now, |r, out| r.message(now, S2, accepted(ballot, 4), out));
    assert!(!s1.phase1_decided());
    step(&mut s1, now, |r, out| r.message(now, S2, accepted(ballot, 5), out));
    assert!(s1.phase1_decided());
}

// ---- what is decided ----

#[test]
fn followers_are_told_what_is_decided_a_little_later_and_once() {
    let (mut s1, now) = leader();
    let ballot = s1.promised();
    let idle = s1.next_deadline();
    assert_eq!(idle, now + Timeouts::default().heartbeat());
    step(&mut s1, now, |r, out| _ = r.propose(value(1), out));
    step(&mut s1, now, |r, out| r.message(now, S2, accepted(ballot, 4), out));
    let due = now + millis(2);
    assert_eq!(s1.next_deadline(), due);
    // More turns do not postpone it.
    step(&mut s1, now + Duration::from_micros(500), |_, _| ());
    assert_eq!(s1.next_deadline(), due);
    let sent = step(&mut s1, due, |r, out| r.timer(due, 1, out));
    let beat = Heartbeat { ballot, round: 1, decided: Slot(4), phase1_end: Slot(3) };
    assert_eq!(sent, [(S2, Message::Heartbeat(beat.clone())), (S3, Message::Heartbeat(beat))]);
    assert_eq!(s1.next_deadline(), idle, "there is nothing more to tell");
}

/// A leader sends no heartbeat for a decision that its proposals have already reported. Otherwise
/// it would send one after each delay under load.
#[test]
fn who_gets_the_next_entries_need_not_be_told_again() {
    let (mut s1, now) = leader();
    let ballot = s1.promised();
    let idle = s1.next_deadline();
    step(&mut s1, now, |r, out| _ = r.propose(value(1), out));
    step(&mut s1, now, |r, out| r.message(now, S2, accepted(ballot, 4), out));
    assert_eq!(s1.next_deadline(), now + millis(2));
    // S3 has not reported its position yet, so entries inform S2 only.
    let sent = step(&mut s1, now, |r, out| _ = r.propose(value(2), out));
    assert_eq!((slots(&sent, S2), slots(&sent, S3)), (vec![5], vec![]));
    let due = now + millis(2);
    assert_eq!(s1.next_deadline(), due);
    let sent = step(&mut s1, due, |r, out| r.timer(due, 1, out));
    assert_matches!(&sent[..], [(S3, Message::Heartbeat(beat))] if beat.decided == Slot(4), "{sent:?}");
    assert_eq!(s1.next_deadline(), idle, "both have heard that slot 4 is decided");
}

/// A leader of three needs one follower for its majority: the one that was faster in the last race.
/// The other one receives several proposals together, with the decisions made meanwhile.
#[test]
fn a_proposal_goes_to_a_majority_at_once_and_to_the_others_a_little_later() {
    let (mut s1, start) = leader();
    let ballot = s1.promised();
    step(&mut s1, start, |r, out| r.message(start, S3, accepted(ballot, 3), out));
    let micros = Duration::from_micros;
    let mut slot = 3;
    for (fast, slow) in [(S2, S3), (S3, S2), (S3, S2), (S2, S3)] {
        let now = s1.next_deadline();
        step(&mut s1, now, |r, out| r.timer(now, 1, out));
        let sent = step(&mut s1, now, |r, out| _ = r.propose(value(1), out));
        slot += 1;
        assert_eq!((slots(&sent, fast), slots(&sent, slow)), (vec![slot], vec![slot]), "a race");
        for (follower, after) in [(fast, 100), (slow, 200)] {
            let at = now + micros(after);
            step(&mut s1, at, |r, out| r.message(at, follower, accepted(ballot, slot), out));
        }

        let now = now + micros(300);
        for _ in 0..2 {
            let sent = step(&mut s1, now, |r, out| _ = r.propose(value(1), out));
            slot += 1;
            assert_eq!((slots(&sent, fast), slots(&sent, slow)), (vec![slot], vec![]));
            step(&mut s1, now, |r, out| r.message(now, fast, accepted(ballot, slot), out));
            assert_eq!(s1.decided(), Slot(slot));
        }
        let due = now + millis(2);
        assert!(s1.next_deadline() <= due);
        let sent = step(&mut s1, due, |r, out| r.timer(due, 1, out));
        assert_eq!(slots(&sent, slow), [slot - 1, slot]);
        let told = sent.iter().find(|(to, _)| *to == slow).and_then(|(_, message)| message.decided());
        assert_eq!(told, Some(Slot(slot)));
        assert!(s1.next_deadline() > due + millis(10), "nobody lacks anything");
        step(&mut s1, due, |r, out| r.message(due, slow, accepted(ballot, slot), out));
    }
}

/// Where a disk or the network is slow, all followers receive proposals at once. Otherwise the one
/// that waits would be missing when another one stumbles.
#[test]
fn nobody_waits_where_a_majority_is_slow() {
    let (mut s1, start) = leader();
    let ballot = s1.promised();
    step(&mut s1, start, |r, out| r.message(start, S3, accepted(ballot, 3), out));
    let mut slot = 3;
    for (beat, (took, waits)) in (0..).zip([(1900, true), (2100, false), (70_000, false), (1900, true)]) {
        let mut now = start + millis(200 * (beat + 1));
        for raced in [false, true] {
            step(&mut s1, now, |r, out| r.timer(now, 1, out));
            let sent = step(&mut s1, now, |r, out| _ = r.propose(value(1), out));
            slot += 1;
            let late = if raced && waits { vec![] } else { vec![slot] };
            assert_eq!((slots(&sent, S2), slots(&sent, S3)), (vec![slot], late), "{took} µs, {raced}");
            now = now + Duration::from_micros(took);
            for follower in [S2, S3] {
                step(&mut s1, now, |r, out| r.message(now, follower, accepted(ballot, slot), out));
            }
        }
    }
}

/// A disconnected follower always lacks something. It must not cost its leader a message in every
/// turn.
#[test]
fn who_is_away_gets_nothing_beyond_its_window() {
    let (mut s1, start) = leader();
    let ballot = s1.promised();
    step(&mut s1, start, |r, out| r.message(start, S3, accepted(ballot, 3), out));
    let mut told = Vec::new();
    for slot in 4..4 + 3 * limits::WINDOW_SLOTS {
        let now = start + Duration::from_micros(100 * slot);
        let mut sent = step(&mut s1, now, |r, out| _ = r.propose(value(1), out));
        sent.extend(step(&mut s1, now, |r, out| r.message(now, S2, accepted(ballot, slot), out)));
        told.extend(sent.iter().filter(|(to, _)| *to == S3).map(|_| now));
    }
    assert_eq!(told[2].since(told[1]), Duration::from_micros(800), "eight proposals go together");
    assert!(told.iter().all(|at| at.since(start) < millis(10)), "{told:?}");
}

#[test]
fn a_decided_slot_is_written_down_once() {
    let start = DurableState { decided: Slot(3), ..DurableState::default() };
    let mut s2 = Replica::new(S2, CLUSTER.to_vec(), Timeouts::default(), Time(0), 1, start);
    let first = Time(10_000_000);
    let accept =
        Accept { ballot: Ballot::new(1, S1), decided: Slot(4), first: Slot(4), values: vec![Value::noop()] };
    let mut turn = |now: Time, message: Option<Message>| {
        let mut out = Output::default();
        match message {
            Some(message) => s2.message(now, S1, message, &mut out),
            None => s2.timer(now, 1, &mut out),
        }
        s2.turn_end(now, &mut out);
        out.records.retain(|record| matches!(record, Record::Decided(_)));
        (out.records, s2.next_deadline())
    };
    let due = first + millis(100);
    assert_eq!(turn(first, Some(Message::Accept(accept.clone()))), (vec![], due));
    // Turns in between neither postpone the record nor write it.
    assert_eq!(turn(first + millis(50), Some(Message::Accept(accept.clone()))), (vec![], due));
    let (records, next) = turn(due, None);
    assert_eq!(records, [Record::Decided(Slot(4))]);
    assert!(
        next >= first + millis(50) + Timeouts::default().election(),
        "only the election is left to wait for"
    );
    assert_eq!(turn(due + millis(50), Some(Message::Accept(accept))).0, []);
    assert_eq!(turn(due + millis(200), None).0, []);
}
