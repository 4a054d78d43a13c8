//! `bank run` with a story.

use std::fs;
use std::path::Path;

use crate::support::{Ran, data, put, run, temp, typed};

/// Runs a story with this text, and leaves its trace in `dir`.
fn run_story(dir: &Path, text: &str, flags: &[&str]) -> Ran {
    let story = put(dir, "a.story", text);
    run(&[&["run", &story, "--trace", &dir.display().to_string()], flags].concat())
}

#[test]
fn a_lesson_prints_the_same_bytes_in_every_run_and_writes_its_trace() {
    let dir = temp();
    let lesson = fs::read_to_string(data("stories/duel.story")).expect("a lesson");
    let golden = include_str!("../golden/lessons/duel.story");

    // An editor on Windows may save it like this.
    for text in [lesson.clone(), format!("\u{feff}{}", lesson.replace('\n', "\r\n"))] {
        let ran = run_story(dir.path(), &text, &[]).with_code(0);
        assert_eq!(ran.out.trim_end(), golden.trim_end());
        assert!(ran.err.contains("Leaders: S1. Coordinator: K1.") && !ran.err.contains("warning"), "{ran:?}");
    }

    let page = fs::read_to_string(dir.path().join("index.html")).expect("a page");
    assert!(page.contains(r#""outcome":"committed""#));
    assert!(page.contains(r#",3,2,"4.S2"]"#), "the promise of S3 to S2 is drawn");
    assert!(!page.contains(r#",-1,3,2,"4.S2"]"#), "a delayed promise is drawn as lost");
}

#[test]
fn a_saved_run_grades_another_one() {
    let dir = temp();
    let saved = run_story(dir.path(), "transfer 1 2 3\n(run 10ms)\nbalance 1\n", &[]).with_code(0).out;
    run_story(dir.path(), &saved, &[]).with_code(0);

    let ran = run_story(dir.path(), &saved, &["--balance", "20"]).with_code(1);
    assert!(
        ran.err.contains("a.story:7: the output differs\n  expected: 1 7 7 7\n  got:      1 17 17 17"),
        "{ran:?}"
    );
}

#[test]
fn flags_choose_the_bank_unless_the_story_contradicts_them() {
    let dir = temp();
    let ran = run_story(dir.path(), "bank clusters=2\nbalance 10", &["--servers", "5", "--accounts", "10"]);
    assert!(ran.with_code(0).out.contains("account  S6  S7  S8  S9  S10"));

    let ran = run_story(dir.path(), "bank clusters=2", &["--clusters", "1"]).with_code(2);
    assert!(ran.err.contains("a.story:1: this line contradicts the flags"), "{ran:?}");
    let ran = run_story(dir.path(), "status", &["--json"]).with_code(2);
    assert!(ran.err.contains("--json is for set files"), "{ran:?}");
}

#[test]
fn a_mistake_is_refused_before_anything_runs() {
    let dir = temp();
    let ran = run_story(dir.path(), "status\nlose Acept", &[]).with_code(2);
    assert!(ran.out.is_empty() && ran.err.contains("a.story:2: lose: unknown message `Acept`"), "{ran:?}");
}

#[test]
fn the_prompt_lists_the_messages_in_flight_and_enter_delivers_the_next() {
    let dir = temp();
    let story = put(dir.path(), "a.story", "transfer 1 2 3\nstep\n");
    let arguments = ["run", &story, "--trace", &dir.path().display().to_string()];
    let out = typed(&arguments, "\nlose Accept S1 S3\nnonsense\n\nquit\nstatus\n");

    let mut rest = out.as_str();
    for part in [
        "In flight; Enter delivers the next:\n         S1 → S2  Accept ballot 1.S1, slot 3: (1, 2, 3)\n         S1 → S3",
        "1.0    S2 accepts slot 3",
        "In flight; Enter delivers the next:\n         S1 → S3  Accept",
        "1.0  S1 → S3  Accept ballot 1.S1, slot 3: (1, 2, 3)  ✗ lost",
        "S1 decides slot 3",
    ] {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("no {part:?} in its place:\n{out}")).1;
    }
    assert!(!rest.contains("K1 answers") && !rest.contains("follows S1"), "{out}");
}
