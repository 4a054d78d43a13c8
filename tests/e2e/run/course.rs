//! Files for other banks, such as that of `n1` to `n9`: their bank, and the reports after a reset.

use super::tour::assert_in_order;
use crate::support::{Ran, put, run, temp, typed};

const ALL: &str = "\"[n1, n2, n3, n4, n5, n6, n7, n8, n9]\"";

/// Each set spends most of account 17, and pays an account that only the larger bank has.
fn two_sets() -> String {
    format!("1,\"(17, 18, 6)\",{ALL}\n2,\"(17, 19, 6)\",{ALL}\n,\"(20, 3001, 1)\"\n")
}

/// The outcome or the reason of each row.
fn outcomes(ran: &Ran) -> String {
    let sets = ran.sets();
    let rows = sets.iter().flat_map(|set| set["results"].as_array().expect("rows"));
    let words = rows.map(|row| row.get("reason").unwrap_or(&row["outcome"]).as_str().expect("a word"));
    words.collect::<Vec<_>>().join(" ")
}

fn run_json(text: &str, flags: &[&str]) -> Ran {
    let dir = temp();
    run(&[&["run", &put(dir.path(), "sets.csv", text), "--json"], flags].concat())
}

fn at_prompt(text: &str, flags: &[&str], commands: &str) -> String {
    let dir = temp();
    typed(&[&["run", &put(dir.path(), "sets.csv", text)], flags].concat(), commands)
}

#[test]
fn one_line_announces_the_guess_with_the_flag_that_undoes_it() {
    let ran = run_json(&two_sets(), &[]).with_code(0);
    assert_eq!(outcomes(&ran), "committed committed committed");
    let lines: Vec<&str> = ran.err.lines().filter(|line| !line.starts_with("data directory")).collect();
    let [line] = lines[..] else { panic!("{}", ran.err) };
    assert_in_order(line, &["9000 accounts", "each set afresh", "n1 to n9", "--no-guess"]);
    let undone = run_json(&two_sets(), &["--no-guess"]).with_code(0);
    assert_eq!(outcomes(&undone), "committed insufficient-balance unknown-account");
}

#[cfg_attr(feature = "full", test)]
fn flags_win_over_the_guess() {
    let dir = temp();
    let kept = dir.path().join("kept").display().to_string();
    let shaped = dir.path().join("shaped").display().to_string();
    for (flags, expected) in [
        (&["--accounts", "9000"][..], "committed committed committed"),
        (&["--accounts", "3000"], "committed insufficient-balance unknown-account"),
        (&["--accounts", "9000", "--no-guess"], "committed insufficient-balance committed"),
        (&["--reset-each-set", "--no-guess"], "committed committed unknown-account"),
        (&["--data-dir", &kept], "committed insufficient-balance committed"),
        (&["--data-dir", &kept], "insufficient-balance insufficient-balance committed"),
        (&["--servers", "3", "--data-dir", &shaped], "committed insufficient-balance committed"),
        (&["--servers", "3", "--data-dir", &shaped], "insufficient-balance insufficient-balance committed"),
    ] {
        assert_eq!(outcomes(&run_json(&two_sets(), flags).with_code(0)), expected, "{flags:?}");
    }
    let other_course = run_json(&two_sets().replace('n', "S"), &[]).with_code(0);
    assert_eq!(outcomes(&other_course), "committed insufficient-balance unknown-account");
    assert!(!other_course.err.contains("keep their balances"), "{}", other_course.err);
    let mixed = run_json(&(two_sets() + ",F(S3)\n"), &[]);
    assert_in_order(&mixed.err, &["keep their balances", "like S1", "--reset-each-set"]);
    assert_in_order(
        &run_json(&two_sets(), &["--accounts", "12000"]).err,
        &["keep their balances", "the flags"],
    );
}

#[test]
fn a_set_for_other_servers_is_reported_and_fails_the_run_at_its_end() {
    let text = format!("1,\"(1, 4500, 2)\",{ALL}\n2,(1),\"[n1, n21]\"\n3,(1),{ALL}\n");
    let ran = run_json(&text, &[]).with_code(1);
    assert_eq!(outcomes(&ran), "committed ok");
    assert_in_order(&ran.err, &["set 2 is left out", "sets.csv:2: unknown server \"n21\"", "left out set 2"]);
    assert_eq!(outcomes(&run_json(&text, &["--from-set", "3"]).with_code(0)), "ok");
    assert!(run_json(&text, &["--from-set", "2"]).with_code(2).err.contains("set 2 is left out"));
    assert!(run_json(&text, &["--from-set", "7"]).with_code(2).err.contains("no set 7"));
}

#[test]
fn a_file_with_too_many_servers_is_told_the_flags_that_fit() {
    for (lists, advice) in [
        ("[S1, S15]", "pass --clusters 5 --servers 3 or --clusters 3 --servers 5\n"),
        ("[S1, S15],[S1, S6, S11]", "pass --clusters 3 --servers 5\n"),
        ("[S1, S15],[S1, S4]", "pass --clusters 5 --servers 3\n"),
        ("[S1, S11]", "pass --clusters 4 --servers 3\n"),
        ("[S0]", "n1…n9\n"),
    ] {
        let refusal = run_json(&format!("1,(1),{lists}\n"), &[]).with_code(2).err;
        assert!(refusal.ends_with(advice), "{lists}: {refusal}");
    }
}

/// Repeats `text` with the numbers from 1 to `count` in the place of `@`.
fn numbered(text: &str, count: usize) -> String {
    (1..=count).map(|n| text.replace('@', &n.to_string())).collect()
}

/// A parser that compared each group with all earlier ones would seem to hang here.
#[test]
fn a_partition_of_very_many_groups_gets_its_answer() {
    let ran = run_json(&format!("1 partition {}", numbered("[S@] ", 20_000)), &["--no-guess"]).with_code(2);
    assert!(ran.err.contains("unknown server \"S10\""), "{}", ran.err);
}

/// Each file is so large that quadratic work would seem to hang.
#[cfg_attr(feature = "full", test)]
fn very_long_rows_and_files_get_their_answer() {
    const MANY: usize = 250_000;
    for text in [
        format!("1 partition [{}] [{}]", "S1 ".repeat(MANY / 2), "S2 ".repeat(MANY / 2)),
        format!("1,partition {}", numbered("[@], ", MANY / 3)),
        format!("Set,Transfer (a{}\n1,(1)", ",bc".repeat(MANY)),
        format!("Set,Transfer{},Live\n{}", ",x".repeat(MANY), "1,(1),y\n".repeat(MANY)),
        format!("Transfer,{}Set\n(1),{}1\n{}", "x,".repeat(MANY), ",".repeat(MANY), "(1)\n".repeat(MANY)),
        format!("1,(1){}", "\n".repeat(4 * MANY)),
        format!("1,(1)\n{}", ",LF\n".repeat(2 * MANY)),
        numbered("@,CF (1, 3000, 1),,db\n", MANY),
    ] {
        run_json(&text, &["--from-set", "0"]).with_code(2);
    }
}

#[test]
fn skip_goes_to_a_set() {
    let text = "5,\"(1, 2, 3)\"\n6,(1)\n7,\"(1, 2, 4)\"\n";
    let said = at_prompt(text, &["--servers", "1"], "skip 7\nnext\nskip 9\nskip 6\nnext\n");
    let parts =
        ["set 7 is next; the skipped", "set 7: 1 committed", "no set 9", "set 6 is next\n", "balance 6"];
    assert_in_order(&said, &parts);
    assert!(!said.contains("set 5:"), "{said}");
}

/// Set 1 leaves a trace in every report: a failover, account 6123, and more commits than set 2
/// has. Set 2 begins without the server that would lead C2.
fn sets_with_a_past() -> String {
    format!(
        "1,\"(6123, 6124, 1)\",{ALL}\n,F(n7)\n,\"(6123, 6124, 1)\"\n,\"(6123, 1, 1)\"\n\
         2,\"(4001, 4002, 2)\",\"[n1, n2, n3, n5, n6, n7, n8, n9]\"\n"
    )
}

/// Every command under "Look" in the help is typed, so a new report cannot be forgotten.
#[cfg_attr(feature = "full", test)]
fn no_report_shows_the_bank_of_an_earlier_set() {
    let dir = temp();
    let help = at_prompt(&sets_with_a_past(), &[], "help\n");
    let section = help.lines().skip_while(|line| !line.starts_with("Look")).skip(1);
    let section = section.take_while(|line| !line.starts_with("This prompt"));
    let mut commands = String::from("next\nnext\nclear\n");
    for name in section.map(|line| line.split(' ').next().expect("a word")) {
        commands += &match name {
            "balance" | "history" => format!("{name} 1\n"),
            "wal" => "wal all\n".into(),
            "slot" => "slot 3\nslot 4\nslot 5\n".into(),
            "log" | "performance" => format!("{name}\n{name} --all\n"),
            "save" | "trace" => format!("{name} {}\n", dir.path().join(name).display()),
            _ => format!("{name}\n"),
        };
    }
    assert!(commands.contains("\nviews\n") && commands.contains("\nreshard\n"), "{commands}");
    let said = at_prompt(&sets_with_a_past(), &[], &commands);
    let (_, reports) = said.split_once("The set begins on a new bank, and disconnects S4.").expect(&said);
    let reports = format!("{reports}{}", std::fs::read_to_string(dir.path().join("save")).expect("saved"));
    for trace in ["(6123", "Failover", "failover", "2.S8", "2.S9", "whole run", "error"] {
        assert!(!reports.contains(trace), "{trace}:\n{reports}");
    }
    let parts = ["n1 : 10, n2 : 10, n3 : 10", "commits a second (1 in ", "This covers set 2"];
    assert_in_order(&reports, &parts);
    assert!(reports.contains("account 4001: n4 : 10, n5 : 8, n6 : 8"), "{reports}");
}

#[test]
fn views_and_figures_cover_the_present_set_unless_the_whole_run_is_wanted() {
    let commands = "next\nnext\nviews\nperformance\nviews --whole-run\nperformance --whole-run\n";
    let said = at_prompt(&sets_with_a_past(), &[], commands);
    let (present, whole) = said.split_once("\nSet 1\n").expect(&said);
    let leaders = |text: &str| -> Vec<String> {
        let elections = text.lines().filter(|line| line.contains(" s ┆ C"));
        elections.map(|line| line.split('┆').nth(3).expect("a leader").trim().to_string()).collect()
    };
    assert!(leaders(present).len() >= 3 && !leaders(present).contains(&"S4".into()), "{present}");
    assert!(leaders(whole).len() >= leaders(present).len() + 3, "{whole}");
    let columns = |text: &str, server: &str| -> Vec<String> {
        let row = text.lines().find(|line| line.starts_with(&format!("{server} in C"))).expect(text);
        row.split_whitespace().skip(4).map(String::from).collect()
    };
    // C1 has started, but has had no transfer.
    let [commits, rate, paxos, p99, _, sync] = &columns(present, "S1")[..] else { panic!("{present}") };
    assert_eq!([commits, rate, paxos, p99, sync], ["0", "0", "—", "—", "—"], "{present}");
    assert!(!columns(present, "S5").ends_with(&["—".into()]), "{present}");
    assert_in_order(whole, &["Set 2", "commits a second (4 in ", "Servers over all sets"]);
    assert_eq!(columns(whole, "S8")[0], "3", "{whole}");

    let dir = temp();
    let file = put(dir.path(), "sets.csv", &sets_with_a_past());
    let closing = run(&["run", &file, "--whole-run"]).with_code(0).out;
    assert!(closing.contains("commits a second (4 in "), "{closing}");
}

#[cfg_attr(feature = "full", test)]
fn the_console_keeps_its_address_across_resets() {
    let said = at_prompt(&two_sets(), &[], "next\nconsole\nnext\nconsole\n");
    let addresses: Vec<&str> = said.lines().filter(|line| line.starts_with("open http")).collect();
    assert!(addresses.len() == 2 && addresses[0] == addresses[1], "{said}");
}
