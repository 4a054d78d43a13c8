//! Leaders that move, and upgrades that an operator holds.

use shardpaxosbank::config::rules::{HIGHEST_LEVEL, SERVING_LEVEL};

use super::journal::SERVERS;
use super::*;

impl Watched {
    /// A slow machine may cause elections at any time, so this repeats the command.
    fn move_leader(&self, server: usize) {
        eventually("a handover", || {
            let ran = run(&["lead", &self.all.path, &format!("S{server}")]);
            (ran.code == Some(0) && self.all.leader(1..=3) == server).then_some(())
        });
    }

    fn relaunch(&mut self, server: usize, flags: &[&str]) {
        self.all.kill(server);
        let mut command = self.all.command(server, "--format");
        command.args(flags);
        self.all.launch_as(server, command);
        self.all.listens(server);
    }

    fn levels(&self) -> [Option<u32>; 3] {
        SERVERS.map(|server| self.all.status(server).map(|status| status.level))
    }
}

#[test]
fn an_operator_moves_the_leader_to_any_server_that_is_up() {
    let mut bank = Watched::start(1, "");
    for server in [2, 3, 1] {
        bank.move_leader(server);
    }
    bank.all.kill(3);
    let lead = |server| run(&["lead", "--config", &bank.all.path, server]);
    assert!(lead("S3").with_code(1).err.contains("choose another server"));
    assert!(lead("C1").with_code(2).err.contains("S1 to S3"));
}

/// No timer of an election expires during this test, so S1 leads until it hands over.
#[cfg_attr(feature = "full", test)]
fn a_leader_whose_client_address_no_follower_reaches_hands_over() {
    let mut bank = Watched::start(1, "[timeouts]\nelection_timeout_ms = 3600000");
    bank.move_leader(1);
    let nowhere = [(bank.port(1, CLIENT), free_ports(1)[0])];
    for server in 2..=3 {
        bank.restart_with(server, &nowhere);
    }
    bank.all.running[0].as_mut().expect("it runs").complains_of("no follower reaches its client address");
    bank.answers(2, "TRANSFER 1 2 1", "+OK");
}

#[cfg_attr(feature = "full", test)]
fn the_leadership_follows_the_preferred_leaders_in_the_file() {
    let bank = Watched::start(1, "preferred_leaders = [\"s2\"]");
    eventually("S2 leads", || (bank.all.leader(1..=3) == 2).then_some(()));
    let text = fs::read_to_string(&bank.all.path).expect("the configuration");
    fs::write(&bank.all.path, text.replace("\"s2\"", "\"S3\",")).expect("the configuration");
    eventually("S3 leads", || (bank.all.leader(1..=3) == 3).then_some(()));
    bank.is_well();
}

#[cfg_attr(feature = "full", test)]
fn status_says_when_a_preferred_leader_takes_over_or_why_not() {
    let mut bank = Watched::start(1, "preferred_leaders = []");
    bank.all.kill(2);
    let text = fs::read_to_string(&bank.all.path).expect("the configuration");
    fs::write(&bank.all.path, text.replace("[]", "[\"S2\"]")).expect("the configuration");
    bank.status_says(1, "because S2 is down");
    bank.all.launch_all(&[2]);
    eventually("a pending handover", || {
        let ran = run(&["status", &bank.all.path, "--json"]);
        ran.out.contains("hands over to the preferred leader S2 if").then_some(())
    });
}

/// No timer of an election expires during this test.
#[cfg_attr(feature = "full", test)]
fn followers_replace_a_leader_whose_host_refuses_connections_at_once() {
    let mut all = Processes::builder().settings("[timeouts]\nelection_timeout_ms = 3600000").start();
    let leader = all.leader(1..=3);
    let follows =
        |server| all.status(server).is_some_and(|status| status.leader == Some(NodeId(leader as u16)));
    eventually("two followers", || (1..=3).all(follows).then_some(()));

    all.kill(leader);
    assert_ne!(all.leader(1..=3), leader);
}

/// Lets an hour and a quarter pass.
fn later(recording: Recording) -> Recording {
    (0..4).fold(recording.only("level"), |recording, _| recording.goes_on())
}

#[cfg_attr(feature = "full", test)]
fn a_held_level_survives_restarts_until_one_command_raises_it() {
    const UNFINISHED: &str = r#"alertname="BankUpgradeUnfinished""#;
    let old = SERVING_LEVEL.to_string();
    let mut bank = Watched::new(1, "");
    for server in SERVERS {
        bank.all.launch_with_level(server, SERVING_LEVEL);
    }
    bank.all.found();
    eventually("the old level", || (bank.levels() == [Some(SERVING_LEVEL); 3]).then_some(()));

    // A server that is down holds the level back, although no operator wants that.
    let newest = HIGHEST_LEVEL.to_string();
    bank.all.kill(3);
    for server in [1, 2] {
        bank.relaunch(server, &["--hold-level", &newest]);
    }
    later(Recording::of(&bank)).fires("BankUpgradeUnfinished", "");

    // One server that holds the level is enough, whether it leads or not.
    bank.relaunch(2, &["--hold-level", &old]);
    bank.relaunch(2, &[]);
    bank.all.launch_with_level(3, HIGHEST_LEVEL);
    bank.all.listens(3);
    for leader in SERVERS {
        bank.move_leader(leader);
        bank.answers(leader, "TRANSFER 1 2 1", "+OK");
    }
    bank.status_says(0, &format!("Note at S2: level {old} is held; `bank raise-level`"));
    later(Recording::of(&bank)).spares(UNFINISHED);
    bank.is_well();

    let config = bank.all.path.clone();
    bank.all.kill(3);
    assert!(run(&["raise-level", &config, "--yes"]).with_code(1).err.contains("every server must be up"));
    bank.all.launch_all(&[3]);
    bank.is_well();
    assert!(run(&["raise-level", &config]).with_code(2).err.contains("--yes"));
    assert_eq!(bank.levels(), [Some(SERVING_LEVEL); 3]);
    run(&["raise-level", &config, "--yes"]).with_code(0);
    assert_eq!(bank.levels(), [Some(HIGHEST_LEVEL); 3]);
    later(Recording::of(&bank)).spares(UNFINISHED);
}
