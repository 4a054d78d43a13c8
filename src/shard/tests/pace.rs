//! Tests a server among others whose timeouts differ from its own.

use super::*;

/// Runs the server for `time`, and returns the times at which it sends S2 a message that
/// `is_wanted` accepts. S2 confirms every round.
fn sent_within(
    shard: &mut Shard,
    start: Time,
    time: Duration,
    is_wanted: fn(&PeerMessage) -> bool,
) -> Vec<Time> {
    let mut now = start;
    let mut sent = Vec::new();
    while now < start + time {
        let mut out = Output::default();
        shard.step_all(now, vec![Input::WallTime(1), Input::Timer { random: 1 }, Input::TurnEnd], &mut out);
        let mut messages =
            out.paxos.now.into_iter().map(|(to, message)| (to, message.into())).chain(out.peers);
        if messages.any(|(to, message)| to == S2 && is_wanted(&message)) {
            sent.push(now);
        }
        confirm(shard, now, 1, 0);
        now = shard.next_deadline();
    }
    sent
}

#[test]
fn a_leader_sends_often_enough_for_the_shortest_timeouts() {
    let hasty = Timeouts { heartbeat_interval_ms: 5, election_timeout_ms: 20, ..Timeouts::default() };
    let patient = Timeouts { heartbeat_interval_ms: 500, election_timeout_ms: 2000, ..Timeouts::default() };
    let count = |others: Vec<Timeouts>, is_wanted| {
        let (mut shard, now) = leader_of_three();
        let steps = vec![Input::Timeouts(vec![hasty]), Input::Timeouts(others)];
        turn_of_many(&mut shard, now, steps);
        sent_within(&mut shard, now, Duration::from_millis(200), is_wanted).len()
    };
    let is_heartbeat = |message: &PeerMessage| matches!(message, PeerMessage::Paxos(Message::Heartbeat(_)));
    let is_reading = |message: &PeerMessage| matches!(message, PeerMessage::Named(NamedMessage::WallTime(_)));
    assert_eq!(count(vec![patient, hasty], is_heartbeat), 39);
    assert_eq!(count(vec![patient, hasty], is_reading), 10);
    assert_eq!(count(vec![patient], is_heartbeat), 4, "the impatient server has left");
    assert_eq!(count(vec![patient], is_reading), 1);
}

#[test]
fn a_session_lives_for_the_longest_time_out_of_any_server() {
    let idle = Timeouts::default().session_idle().expect("they expire");
    for session_idle_timeout_ms in [0, 10 * idle.as_millis() as u64] {
        let (mut shard, mut now) = alone();
        let mut blocks = Vec::new();
        command::with_client_id::put_open(&mut blocks);
        let request = ShardRequest::Submit { request: 1, blocks: Value(blocks.into()) };
        turn(&mut shard, now, Input::Request { client: ClientId(1), request });
        let mut is_open_after = |sixteenths: u32, others: Vec<Timeouts>| {
            turn(&mut shard, now, Input::Timeouts(others));
            for _ in 0..sixteenths {
                now = now + idle / 16;
                turn(&mut shard, now, Input::Timer { random: 1 });
            }
            shard.bank().sessions().issued().count() == 1
        };
        assert!(is_open_after(48, vec![Timeouts { session_idle_timeout_ms, ..Timeouts::default() }]));
        assert!(is_open_after(15, Vec::new()), "the shorter timeout counts from the change");
        assert!(!is_open_after(4, Vec::new()));
    }
}
