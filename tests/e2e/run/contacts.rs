//! Contact servers lead their clusters.

use shardpaxosbank::config::Timeouts;
use shardpaxosbank::internal::runner::report::{ServerRole, ServerState, SetReport};

use super::failures::run_with;

fn leaders(set: &SetReport) -> Vec<u16> {
    let servers = set.performance.servers.iter();
    let leaders = servers.filter(|row| row.up == ServerState::Live && row.role == ServerRole::Leader);
    leaders.map(|row| row.server.0).collect()
}

/// Elections time out after an hour, so only a transfer of leadership can change a leader.
#[test]
fn a_live_contact_server_takes_over_at_the_start_of_its_set() {
    let all = "[S1, S2, S3, S4, S5, S6, S7, S8, S9]";
    let text = format!(
        "1,(1, 2, 1),{all},[S1, S4, S7]\n\
         2,(1, 1002, 1),{all},[S3, S5, S7]\n\
         3,(1, 1002, 1); LF,{all}\n\
         4,(1, 1002, 1),[S1, S2, S3, S4, S5, S7],[S3, S6, S7]\n"
    );
    let (_, sets) = run_with(Timeouts { election_timeout_ms: 3_600_000, ..Timeouts::default() }, &text);
    assert!(sets.iter().all(|set| set.performance.committed == 1));
    assert_eq!(leaders(&sets[0]), [1, 4, 7]);
    assert_eq!(leaders(&sets[1]), [3, 5, 7]);
    let moves: Vec<(u16, u16)> = sets[1].takeovers.iter().map(|one| (one.from.0, one.to.0)).collect();
    assert_eq!(moves, [(1, 3), (4, 5)]);
    assert!(sets[1].performance.failovers.is_empty());
    assert!(sets[2].takeovers.is_empty() && leaders(&sets[2]).contains(&5), "the set has no contact servers");
    assert_eq!(leaders(&sets[3])[..2], [3, 5], "S3 has just come back, and S6 is down");
}
