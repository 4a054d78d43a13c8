//! The language of stories, played in this process.

use std::fs;
use std::path::Path;

use anstream::adapter::strip_str;
use shardpaxosbank::config::Locks;
use shardpaxosbank::internal::cli::bank_choice::BankFlags;
use shardpaxosbank::internal::cli::story::{Expectations, Player, Story};
use shardpaxosbank::internal::exit::{CommandError, Exit};
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::types::ShardId;

pub struct Played {
    /// The story with its output, as a file would have it.
    pub printed: String,
    pub warnings: Vec<String>,
    pub player: Player,
}

pub fn play(name: &str, text: &str, expectations: Expectations) -> Result<Played, CommandError> {
    let story = Story::parse(name, text, BankFlags::default(), Locks::default())?;
    let mut player = Player::new(&story);
    let mut printed = String::new();
    story.play(&mut player, expectations, &mut |line| printed += &format!("{}\n", strip_str(line)))?;

    let warnings = player.finish()?;
    Ok(Played { printed: format!("{}\n", printed.trim_end()), warnings, player })
}

fn played(text: &str) -> Played {
    play("a.story", text, Expectations::Check).unwrap_or_else(|e| panic!("{e}\n{text}"))
}

fn error_of(text: &str) -> CommandError {
    play("a.story", text, Expectations::Check).err().unwrap_or_else(|| panic!("no error in:\n{text}"))
}

/// The lines that tell what has happened, without their times.
fn events(text: &str) -> Vec<String> {
    let event = |line: &str| {
        let (time, rest) = line.trim_start().split_once("  ")?;
        (time.contains('.') && time.parse::<f64>().is_ok()).then(|| rest.trim().to_string())
    };
    played(text).printed.lines().filter_map(event).collect()
}

fn has(events: &[String], part: &str) -> bool {
    events.iter().any(|event| event.contains(part))
}

#[test]
fn a_step_delivers_one_message_and_shows_its_effect() {
    let all = events("transfer 1 2 3\nrun 10ms");
    let arrivals = Vec::from_iter((0..all.len()).filter(|at| all[*at].contains('→')));
    assert_eq!(arrivals.len(), 8, "{all:#?}");

    for (count, next) in arrivals.iter().enumerate().skip(1) {
        assert_eq!(events(&format!("transfer 1 2 3\nstep {count}")), all[..*next], "step {count}");
    }
}

#[test]
fn nothing_moves_until_time_passes() {
    let Played { printed, warnings, .. } = played("transfer 1 2 3\ncampaign S2\nslot 3");
    assert!(!printed.contains("(1, 2, 3)") && !printed.contains("2.S2"), "{printed}");
    assert_eq!(warnings, ["the story ends before K1 has answered (1, 2, 3); `run 2s` lets time pass"]);
}

/// Each message of an election and of a transfer across shards is lost once, and its sender crashes
/// on either side of it, with several seeds.
#[test]
fn each_trigger_strikes_exactly_at_its_message() {
    let messages = [
        ("Prepare", "S2", "S1"),
        ("Promise", "S1", "S2"),
        ("PREPARE", "K1", "S4"),
        ("Accept", "S4", "S5"),
        ("Accepted", "S5", "S4"),
        ("VOTE YES", "S4", "K1"),
        ("Learn", "S4", "S6"),
        ("COMMIT", "K1", "S4"),
        ("ACK", "S4", "K1"),
    ];
    for (seed, (name, from, to)) in (1..).zip([messages; 3].concat()) {
        let cause = if name.starts_with("Pr") { "campaign S2" } else { "transfer 1 8 3" };
        let copies = |trigger: String| {
            let all = events(&format!("bank clusters=2 accounts=8 seed={seed}\n{trigger}\n{cause}\nrun 8ms"));
            let is_copy = |event: &String| {
                event.starts_with(&format!("{from} → {to}")) && event.contains(&format!(" {name} "))
            };
            assert_eq!(has(&all, "crashes"), trigger.starts_with("crash"), "{trigger}: {all:#?}");
            Vec::from_iter(all.into_iter().filter(is_copy))
        };

        assert!(copies(format!("lose {name} {from} {to}"))[0].ends_with("✗ lost"), "{name}");
        assert_eq!(copies(format!("crash {from} before {name} {to}")), [""; 0]);
        let sent = copies(format!("crash {from} after {name} {to}"));
        assert!(sent.len() == 1 && !sent[0].contains('✗'), "{name}: {sent:?}");
    }
}

#[test]
fn a_crash_keeps_exactly_the_votes_that_were_synced() {
    for (trigger, keeps_vote) in [
        ("S1 before Accept", false),
        ("S1 after Accept S3", false),
        ("S1 before sync", false),
        ("S1 after sync", true),
        ("S2 before sync", false),
        ("S2 after sync", true),
        ("S2 before Accepted", true),
    ] {
        for seed in 1..=4 {
            let server = &trigger[..2];
            let all = events(&format!(
                "bank clusters=1 seed={seed}\ncrash {trigger}\ntransfer 1 2 3\nrun 5ms\nrestart {server}"
            ));
            let start = all.last().expect("a line");
            assert!(start.starts_with(&format!("{server} starts from its disk")), "{all:#?}");
            assert_eq!(start.contains("(1, 2, 3)"), keeps_vote, "{trigger}: {all:#?}");
            assert_eq!(has(&all, &format!("{server} accepts")), keeps_vote, "{trigger}: {all:#?}");
        }
    }
}

#[test]
fn a_link_is_cut_or_delayed_one_way_or_both() {
    for (fault, fate) in [("cut", "✗ cut"), ("delay", "✗ delayed")] {
        for (link, stops_accept, stops_answer) in
            [("S1 S2", true, false), ("S2 S1", true, false), ("S2 -> S1", false, true)]
        {
            let all = events(&format!("{fault} {link}\ntransfer 1 2 3\nrun 3ms"));
            let is_stopped =
                |start| all.iter().any(|event| event.starts_with(start) && event.ends_with(fate));
            assert_eq!(
                (is_stopped("S1 → S2"), is_stopped("S2 → S1")),
                (stops_accept, stops_answer),
                "{all:#?}"
            );
        }
    }

    let all = events("transfer 1 2 3\nstep\ndelay S1 C1\ndeliver S1 S3\nrun 10ms");
    assert!(has(&all, "S3 accepts") && !has(&all, "S2 accepts"), "{all:#?}");
}

#[test]
fn the_story_says_why_nothing_reaches_a_dead_leader() {
    let all = events("crash S1\ntransfer 1 2 3\nrun 100ms");
    assert_eq!(
        all[..2],
        ["K1 → S1  Request (1, 2, 3)  ✗ S1 is down", "K1 misses S1, and looks for the leader of D1"]
    );

    let all = events("crash coordinator before COMMIT\ntransfer 1 1001 3\nrun 10ms\ncrash D1\nrun 5s");
    assert!(has(&all, "S4 finds no leader of D1, and keeps its locks"), "{all:#?}");
}

#[test]
fn a_new_leader_tells_the_vote_that_has_survived() {
    let all =
        events("bank clusters=2\ncrash S1 after VOTE YES\ntransfer 1 2001 3\nrun 1s\nrestart S1\nrun 1s");
    assert_eq!(
        all.iter().filter(|event| event.contains("decides slot 3: D1 votes YES")).count(),
        2,
        "{all:#?}"
    );
    assert!(has(&all, "S1 hears of ballot 2.S"), "{all:#?}");
}

#[test]
fn the_judges_accept_repeated_transfers_and_invalid_reservations() {
    let all = events("transfer 1 2 6\ntransfer 1 2 6\nrun 10ms\nread 1\nrun 10ms");
    assert!(
        has(&all, "K1 answers: (1, 2, 6) aborted: insufficient-balance") && has(&all, "read 1 gives 4"),
        "{all:#?}"
    );
    assert!(has(&events("hold 1 2 2 KEY a TTL 60\npost 1 1 2 KEY a\nrun 10ms"), "same-account"));
}

#[test]
fn heartbeats_and_bookkeeping_are_hidden_unless_asked() {
    assert_eq!(events("start K2\nrun 2s"), [""; 0]);
    assert!(has(&events("show heartbeats\nrun 100ms"), "HeartbeatReply"));
    assert!(has(&events("show bookkeeping\nstart K2\nrun 10ms"), "[open]"));
    assert!(has(&events("show syncs\ntransfer 1 2 3\nstep"), "S1 syncs its log"));
    assert_eq!(events("show heartbeats\nhide heartbeats\nrun 100ms"), [""; 0]);
}

#[test]
fn commands_mean_the_same_however_they_are_typed() {
    let story = |lines: [&str; 4]| events(&lines.join("\n"));
    let clean = ["lose Accept S1 S3", "crash coordinator after COMMIT D1", "transfer 1 1501 3", "run 10ms"];
    let expected = story(clean);
    for (at, typed) in [
        (0, "LOSE ACCEPT s1 s3"),
        (0, "\tlose accept from S1 to S3;  # why"),
        (0, "lose(Accept, n1, n3)"),
        (0, "lose Accept S1 → S3"),
        (0, "lose\u{a0}Accept S1–>S3"),
        (1, "crash K1 after 2PC commit to C1"),
        (1, "Crash the coordinator after sending COMMIT S1"),
        (2, "(1, 1501, 3)"),
        (2, "K1: Transfer(1,1501,3)"),
        (3, "run 0.01 s"),
        (3, "RUN 10 MS"),
    ] {
        let mut lines = clean;
        lines[at] = typed;
        assert_eq!(story(lines), expected, "{typed}");
    }
}

#[test]
fn a_mistake_names_its_line_its_cause_and_the_nearest_word() {
    for (line, advice) in [
        ("tranfser 1 2 3", "unknown command `tranfser`; did you mean `transfer`?"),
        ("campain S2", "did you mean `campaign`?"),
        ("lose Acept S1 S3", "unknown message `Acept`; did you mean `Accept`?"),
        ("crash S1 afer Accept", "did you mean `after`?"),
        ("crash cordinator", "did you mean `coordinator`?"),
        ("show heartbeat", "did you mean `heartbeats`?"),
        ("crash S10", "a server, S1 to S9"),
        ("lose Accept S1 S4", "Accept goes from a server to another server of its cluster"),
        ("crash S4 after PREPARE", "PREPARE goes from a coordinator to a server"),
        ("lose prepare", "write `Prepare` for the message of Paxos"),
        ("lose VOTE coordinator S1", "the sender comes first"),
        ("crash coordinator before sync", "a coordinator has no disk"),
        ("cut S1", "a place is missing"),
        ("cut S1 S2 S3", "`S3` is one word too many"),
        ("lose 120%", "from 0% to 100%"),
        ("run 2", "a time with its unit"),
        ("run -2s", "a time with its unit"),
        ("run 2h", "at most 60 s"),
        ("step 2s", "`run 2s` takes a time"),
        ("balance 3001", "the accounts are 1 to 3000"),
        ("transfer 1 9999 3", "the accounts are 1 to 3000"),
        ("partition S1 S2,S3", "`cut S1 C1`"),
        ("resize C1 4", "an odd number of servers"),
        ("resize C1 3", "has that size already"),
        ("resize S1 5", "as in `resize C1 5`"),
        ("resize C1 cancel", "no earlier line has begun a change"),
        ("replace C1", "as in `replace S3`"),
        ("bank servers=5", "only the first command"),
        ("K3 transfer 1 2 3", "the next one to start is K2"),
    ] {
        let CommandError { exit, message } = error_of(&format!("# A story.\n\nstatus\n{line}"));
        assert!(message.starts_with("a.story:4: ") && message.contains(advice), "{line}: {message}");
        assert_eq!(exit, Exit::Usage, "{line}");
    }

    assert!(
        error_of("bank clustres=2")
            .message
            .ends_with(":1: unknown setting `clustres`; did you mean `clusters`?")
    );
    assert!(error_of("bank accounts=100001").message.contains("at most 100 servers and 100000 accounts"));
    assert!(error_of("status\n\n---\nS1").message.starts_with("a.story:3: no command is above"));
}

/// The numbers of the members of C1 at the end of a story.
fn members_after(text: &str) -> Vec<u16> {
    let Played { player, warnings, .. } = played(text);
    assert_eq!(warnings, [""; 0]);
    player.world().roster().members_of(ShardId(1)).map(|server| server.0).collect()
}

#[test]
fn a_cluster_grows_swaps_a_dead_server_and_shrinks() {
    let mut story = String::from("bank clusters=2 servers=1 accounts=4");
    let changes: [(&str, &[u16]); 5] = [
        ("resize C1 3", &[1, 3, 4]),
        ("resize C1 --servers 5", &[1, 3, 4, 5, 6]),
        ("crash S1\nreplace S1", &[3, 4, 5, 6, 7]),
        ("resize C1 3", &[3, 4, 5]),
        ("resize C1 1", &[3]),
    ];
    for (change, members) in changes {
        story += &format!("\n{change}\ntransfer 1 4 1\nrun 1500ms");
        assert_eq!(members_after(&story), members, "{change}");
    }
    played(&format!("{story}\n\nbalance 1\n---\nCluster C1 (shard D1)\naccount S3\n1 5"));
}

#[test]
fn a_change_can_be_cancelled_only_before_its_switch() {
    let begun = "bank clusters=1\nreplace S3\nuntil S4 starts";
    assert_eq!(members_after(&format!("{begun}\nresize C1 cancel\nrun 1s")), [1, 2, 3]);
    assert_eq!(members_after(&format!("{begun}\nresize C1 cancel\nrun 1s\nreplace S3\nrun 1s")), [1, 2, 5]);

    for (lines, advice) in [
        ("run 1s\nresize C1 cancel", "between its announcement and its switch"),
        ("replace S2", "C1 is still changing"),
        ("run 1s\nreplace S3", "S3 is no member any more"),
        ("run 1s\nreplace S2\ncrash S5", "S5 is not announced yet"),
    ] {
        let CommandError { exit, message } = error_of(&format!("{begun}\n{lines}"));
        assert!(exit == Exit::Usage && message.contains(advice), "{lines}: {message}");
    }
}

/// The cluster would refuse all writes after the switch.
#[test]
fn a_new_server_with_a_full_disk_becomes_no_member() {
    // With this reserve, the first segment takes the copy, but no new work.
    let full = "bank clusters=1 servers=1 reserve=65535\nreplace S1\nuntil S2 starts\nfull S2\nrun 2s";
    assert_eq!(members_after(full), [1]);
    assert_eq!(members_after(&format!("{full}\nspace S2\nrun 3s")), [2]);
}

#[test]
fn a_trigger_that_never_fires_is_reported() {
    let warnings = played(
        "lose Accept S1 S2\nlose Promise\ncrash S2 after Accept\ncrash S4 after sync\ntransfer 1 2 3\nrun 1s",
    )
    .warnings;
    let starts =
        Vec::from_iter(warnings.iter().filter_map(|warning| Some(warning.split_once(" never fired")?.0)));
    assert_eq!(
        starts,
        [
            "a.story:2: `lose Promise`",
            "a.story:3: `crash S2 after Accept`",
            "a.story:4: `crash S4 after sync`"
        ]
    );
}

#[test]
fn the_first_difference_from_the_expected_output_ends_the_story() {
    let right =
        "transfer 1 2 3\nrun 10ms\n\nbalance 1\n---\nCluster C1 (shard D1)\naccount S1\tS2 S3  \n1 7 7 7\n";
    played(right);

    for (wrong, line, expected, got) in [
        (right.replace("1 7 7 7", "1 7 7 10"), 8, "1 7 7 10", "1 7 7 7"),
        (right.replace("1 7 7 7\n", ""), 8, "(no further line)", "1 7 7 7"),
        (format!("{right}total\n"), 9, "total", "(no further line)"),
        (right.replace("\n\n", "\n"), 5, "Cluster C1 (shard D1)", "0.5 K1 → S1 Request (1, 2, 3)"),
    ] {
        let CommandError { exit, message } = error_of(&format!("{wrong}\nuntil never"));
        let shown = format!("a.story:{line}: the output differs\n  expected: {expected}\n  got:      {got}");
        assert!(message.starts_with(&shown), "{message}");
        assert_eq!(exit, Exit::Failure);
    }
}

#[test]
fn waiting_for_what_never_comes_ends_with_a_message() {
    let error = error_of("bank clusters=1\nuntil S2 decides");
    assert_eq!(error, CommandError::failure("a.story:2: no line with `S2 decides` comes within 10 s"));
    assert!(
        played("bank clusters=1\nstep 1000000").printed.contains("No further message arrives within 10 s.")
    );
}

#[test]
fn the_manual_shows_real_stories_and_real_output() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = fs::read_to_string(root.join("docs/start/stories.md")).expect("the page");
    let lessons = fs::read_dir(root.join("tests/golden/lessons")).expect("the lessons");
    let told: String =
        lessons.map(|entry| fs::read_to_string(entry.expect("an entry").path()).expect("a lesson")).collect();

    let blocks =
        Vec::from_iter(page.split("\n```").skip(1).step_by(2).filter_map(|block| block.split_once('\n')));
    for (info, text) in &blocks {
        match *info {
            "text story" => assert_eq!(played(text).warnings, [""; 0]),
            "text" => assert_eq!(text.lines().find(|line| !told.contains(line)), None),
            _ => {}
        }
    }
    assert!(["text story", "text"].iter().all(|wanted| blocks.iter().any(|(info, _)| info == wanted)));
    for lesson in fs::read_dir(root.join("data/stories")).expect("the lessons") {
        let name = lesson.expect("an entry").file_name().display().to_string();
        assert!(page.contains(&name), "{name}");
    }
}

#[test]
fn the_readme_shows_lines_of_its_story() {
    let (_, story) = include_str!("../../README.md").split_once("```text story\n").expect("a story");
    let (story, rest) = story.split_once("```\n\n```text\n").expect("its output");
    let (shown, _) = rest.split_once("```").expect("the end of the output");
    assert!(played(story).printed.contains(shown), "{shown}");
}

/// Returns a story of random commands, after which everything heals.
fn random_story(seed: u64) -> String {
    let mut rng = SplitMix64::new(seed);
    let mut pick = |choices: &str| {
        let choices = Vec::from_iter(choices.split('|'));
        choices[rng.below(choices.len() as u64) as usize].to_string()
    };

    let size: usize = pick("1|3|3|5").parse().expect("a number");
    let servers = Vec::from_iter((1..=2 * size).map(|number| format!("S{number}"))).join("|");
    let mut lines = vec![format!(
        "bank clusters=2 servers={size} accounts=4 seed={seed} locks={}",
        pick("shared|exclusive")
    )];
    let of_servers =
        if size == 1 { "VOTE|Reply|ACK" } else { "Prepare|Promise|Accept|Accepted|Learn|VOTE|Reply|ACK" };
    for _ in 0..30 {
        let server = pick(&servers);
        let transfer = format!("({}, {}, {})", pick("1|2|3|4"), pick("1|2|3|4"), pick("1|1|6"));
        let other = pick("coordinator|C1|C2|all");
        let moment = pick("before|after");
        let account = pick("1|3");
        let message = pick(of_servers);
        let request = pick("PREPARE|COMMIT|ABORT|Request");
        lines.push(pick(&format!(
            "transfer {transfer}|transfer {transfer}|transfer {transfer} (1, 3, 1)|transfer {transfer} KEY k|\
             read {account}|step|step 5|run 2ms|run 50ms|run 1.5s|lose {message}|lose 30%|heal|deliver|\
             cut {server} {other}|cut {other} -> {server}|delay {server} {other}|crash {server}|\
             fail {server}|recover all|restart {server}|recover {server}\ncampaign {server}|\
             crash {server} {moment} sync|crash {server} {moment} {message}|\
             crash coordinator {moment} {request}|restart coordinator|\
             status|total|locks|slot 3|log --all|wal {server}|views"
        )));
    }
    lines.push("heal\ndeliver\nrecover all\nrun 2s\nrecover all\nrun 2s\ntotal".into());
    lines.join("\n")
}

#[test]
fn random_stories_pass_the_judges_and_expect_their_own_output() {
    for seed in 0..24 {
        let Played { printed, .. } = played(&random_story(seed));
        assert!(!printed.contains("but the bank began") && !printed.contains("different money"), "{printed}");
        assert!(played(&printed).printed == printed, "{printed}");
    }
}
