//! Types every command that the program suggests, and checks that it does what its hint says.

use std::collections::VecDeque;

use anstream::adapter::strip_str;

use super::Screen;
use crate::support::processes::Processes;
use crate::support::{Running, bank, data, put, temp};

/// The commands in the lines of hints, which have two spaces before them and at least two after.
fn hints_in(text: &str) -> Vec<String> {
    let text = strip_str(text).to_string();
    // The tour ends with commands for the shell, which its own tests run.
    let text = text.split("Beyond the tour").next().unwrap_or_default();
    let rows = text.lines().filter_map(|line| line.strip_prefix("  ")?.split_once("  "));
    let hints = rows.filter(|(command, effect)| {
        command.starts_with(char::is_alphabetic) && effect.trim_start().starts_with(char::is_lowercase)
    });
    hints.map(|(command, _)| command.to_string()).collect()
}

/// Whether a server has led C1 and no longer does. A slow disk may cause an election at any time.
fn has_been_deposed(screen: &mut Screen, server: &str) -> bool {
    !screen.ask("status").contains(server) && screen.ask("log C1 --all").contains(&format!(".{server} "))
}

/// Types a command, and checks its answer. Returns the commands that the answer suggests in turn.
fn follow(screen: &mut Screen, command: &str) -> Vec<String> {
    let words: Vec<&str> = command.split(' ').collect();
    let is_outdated = matches!(words[..], ["crash" | "fail", server] if has_been_deposed(screen, server));
    let mut answer = screen.ask(command);
    let promised: &[&str] = match words[..] {
        ["next"] => {
            while !answer.contains("Try next:") {
                answer = screen.ask("next");
            }
            &[]
        }
        ["status"] => &["leader"],
        ["balance", ..] => &["Cluster C", "account"],
        // A bank of one server has no logs to compare.
        ["log"] if answer.starts_with("S1: ") => &["in log order", "(7, 8, 10)"],
        ["log"] => &["slot transfer", " has all "],
        ["performance"] => &["p99"],
        ["help"] => &["Break and repair"],
        ["help", "ledger"] => &["named accounts"],
        ["open" | "deposit", ..] | ["transfer", "alice/EUR", ..] => &["committed with the stamp"],
        ["transfer", ..] => &[" committed "],
        ["CF", ..] => &[" committed ", "The coordinator died"],
        ["locks"] => &["held by", " -1 ", " +1 "],
        ["wal", _] => &["accept", "prepare"],
        ["wait"] => &["then finished the transfer"],
        ["crash" | "fail", _] if is_outdated => &[],
        ["crash" | "fail", _] => &["was elected"],
        ["recover", "all"] => &[" back"],
        _ => panic!("nothing checks the hint `{command}`"),
    };
    for part in promised {
        assert!(answer.contains(part), "`{command}` has not shown {part:?}:\n{answer}");
    }
    for trouble in ["error", "no majority", "unknown command"] {
        assert!(command == "next" || !answer.contains(trouble), "`{command}`:\n{answer}");
    }
    // The list of all commands has placeholders.
    if command == "help" { Vec::new() } else { hints_in(&answer) }
}

/// Follows all hints of a prompt, in their order or against it. Returns them.
fn follow_all(arguments: &[&str], is_reversed: bool) -> Vec<String> {
    let dir = temp();
    let mut screen = Screen::start(bank(arguments), dir.path());
    let mut pending = VecDeque::from(hints_in(&screen.wait_for("> ")));
    assert!((3..=5).contains(&pending.len()), "{pending:?}");
    let mut typed = Vec::new();
    while let Some(command) = pending.pop_front() {
        // The list after `CF` offers the same crash as the first list, and a server dies only once.
        if command.starts_with("crash") && typed.contains(&command) {
            continue;
        }
        let mut further = follow(&mut screen, &command);
        assert!(further.len() <= 6, "{further:?}");
        // The other lists are steps, which have an order.
        if is_reversed && command == "next" {
            further.reverse();
        }
        for hint in further.into_iter().rev() {
            pending.push_front(hint);
        }
        typed.push(command);
    }
    screen.press("q\r");
    assert_eq!(screen.end().0, Some(0));
    typed
}

fn assert_offered(typed: &[String], commands: &[&str]) {
    for command in commands {
        assert!(typed.iter().any(|one| one.starts_with(command)), "no `{command}` in {typed:?}");
    }
}

#[test]
fn the_hints_of_the_first_example_work() {
    let typed = follow_all(&["run", &data("first.csv").display().to_string()], false);
    let expected = ["balance 501 1650", "CF (501, ", "locks", "wait", "crash S", "open alice/EUR"];
    assert_offered(&typed, &expected);
}

#[cfg_attr(feature = "full", test)]
fn the_hints_of_the_tour_work_in_any_order() {
    for is_reversed in [false, true] {
        assert_offered(&follow_all(&["demo"], is_reversed), &["CF (400, ", "crash S"]);
    }
}

/// The files leave servers down, empty their last payer, and need a bank of one server.
#[cfg_attr(feature = "full", test)]
fn hints_fit_what_a_file_has_left() {
    let dir = temp();
    let down = put(dir.path(), "down.csv", "1,\"(7, 8, 10)\",\"[S1, S2, S4, S5, S6]\"\n");
    assert_offered(&follow_all(&["run", &down], false), &["CF (8, 1001, 1)", "recover all"]);
    let plain = put(dir.path(), "plain.csv", "1,\"(7, 8, 10)\"\n");
    assert_offered(&follow_all(&["run", &plain, "--reset-each-set"], true), &["CF (8, 1001, 1)"]);
    let alone = follow_all(&["run", &plain, "--clusters", "1", "--servers", "1"], false);
    assert_offered(&alone, &["transfer 8 7 1"]);
    assert!(!alone.iter().any(|command| command.starts_with("crash")), "{alone:?}");
}

#[cfg_attr(feature = "full", test)]
fn the_hints_for_running_servers_work() {
    let servers = Processes::builder().accounts(1000).balance(10).up();
    let typed = follow_all(&["client", "--config", &servers.config], false);
    assert_offered(&typed, &["status", "transfer 1 2 1", "open alice/EUR"]);
}

#[cfg_attr(feature = "full", test)]
fn the_hints_for_the_shell_work() {
    let dir = temp();
    let in_dir = |arguments: &[&str]| {
        let mut command = bank(arguments);
        command.current_dir(dir.path()).env("TMPDIR", dir.path());
        Running::start(command).finish().with_code(0).out
    };
    let said = in_dir(&["run", &data("first.csv").display().to_string(), "--trace", "trace"]);
    let hints = hints_in(said.split_once("Try next:").expect(&said).1);
    assert_eq!(hints.len(), 3, "{said}");
    for command in hints {
        let words: Vec<&str> = command.split(' ').collect();
        let promised = match words[..] {
            ["bank", "demo"] => "Two-phase commit",
            ["bank", "bench"] => "p99",
            ["bank", "init", _] => "bank up",
            _ => panic!("nothing checks the hint `{command}`"),
        };
        let answer = in_dir(&words[1..]);
        assert!(answer.contains(promised), "`{command}`:\n{answer}");
    }
}
