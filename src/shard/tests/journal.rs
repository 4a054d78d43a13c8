//! A leader whose journal is incomplete (J3).

use super::slow::echo;
use super::*;

#[test]
fn it_hands_over_only_to_a_server_that_has_reported_a_whole_journal() {
    for has_reported in [false, true] {
        let (mut shard, mut now) = leader_of_three();
        shard.journal_orders(Progress { lacking: 1, ..Progress::default() });
        let mut out = Output::default();
        for _ in 0..10 {
            now = now + Timeouts::default().heartbeat();
            let report = has_reported.then(|| from_s2(Message::Indexed(0)));
            shard.step_all(now, report.into_iter().chain([echo(None), Input::TurnEnd]).collect(), &mut out);
        }
        let has_resigned = out.paxos.now.contains(&(S2, Message::Resign { ballot: Ballot::new(1, S1) }));
        assert_eq!((has_resigned, shard.replica().is_leader()), (has_reported, !has_reported));
    }
}
