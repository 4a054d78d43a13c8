//! Planted bugs: each patch in `tests/mutants` adds one bug to the product, and the simulator must
//! detect it, or another test that the patch names.
//!
//! `make mutants` builds each of them and runs seeds until one fails, which takes long. This test
//! checks only the patches: each names the rules that it breaks and explains how, every rule has a
//! patch, and each patch fits the sources. After a change to a line that a patch changes, the patch
//! must be renewed.
//!
//! A patch begins with `Rules: ` and the numbers of the rules, followed by an empty line, a
//! description of the bug, and the schedule in which it does harm. It changes only the product,
//! because a broken simulator detects nothing. `Model: yes` in the second line says that the
//! schedule lies within the bounds that `make test-long` explores, so the model alone must detect
//! the bug. `Tests: yes` says that a unit test must: random faults hardly ever cause the schedule,
//! or its harm looks like that of a fault.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// The numbers of the rules in the crate's documentation.
fn rules() -> BTreeSet<String> {
    let text = read(&root().join("src/lib.rs"));
    let lines = text.lines().filter_map(|line| line.strip_prefix("//! * **"));
    lines.filter_map(|line| Some(line.split_once("** ")?.0.to_string())).collect()
}

/// Consecutive lines of a file, before and after a change.
struct Hunk {
    file: String,
    before: Vec<String>,
    after: Vec<String>,
}

struct Mutant {
    rules: Vec<String>,
    /// Whether the model must detect the bug.
    model: bool,
    hunks: Vec<Hunk>,
}

impl Mutant {
    fn parse(text: &str) -> Result<Mutant, String> {
        let at = text.find("\n--- a/").ok_or("no change")?;
        let (header, diff) = text.split_at(at + 1);
        let (header, story) = header.split_once("\n\n").ok_or("no story behind the rules")?;
        let rules = header.strip_prefix("Rules: ").ok_or("does not begin with `Rules: `")?;
        let (rules, model) = match rules.split_once('\n') {
            None => (rules, false),
            Some((rules, "Model: yes")) => (rules, true),
            Some((rules, "Tests: yes")) => (rules, false),
            Some((_, other)) => return Err(format!("what is `{other}` behind the rules?")),
        };
        if story.split_whitespace().count() < 15 {
            return Err("the story is too short to be understood".into());
        }
        let mut file = String::new();
        let mut hunks: Vec<Hunk> = Vec::new();
        for line in diff.lines() {
            if let Some(name) = line.strip_prefix("--- a/") {
                file = name.to_string();
            } else if let Some(name) = line.strip_prefix("+++ b/") {
                if name != file {
                    return Err(format!("renames {file}"));
                }
            } else if line.starts_with("@@ ") {
                hunks.push(Hunk { file: file.clone(), before: Vec::new(), after: Vec::new() });
            } else {
                let hunk = hunks.last_mut().ok_or("lines before the first hunk")?;
                let Some((kind, line)) = line.split_at_checked(1) else { return Err("an empty line".into()) };
                if matches!(kind, " " | "-") {
                    hunk.before.push(line.to_string());
                }
                if matches!(kind, " " | "+") {
                    hunk.after.push(line.to_string());
                }
            }
        }
        Ok(Mutant { rules: rules.split_whitespace().map(String::from).collect(), model, hunks })
    }

    /// Returns the errors of the patch, given the sources.
    fn complaints(&self, rules: &BTreeSet<String>, source: impl Fn(&str) -> Option<String>) -> Vec<String> {
        let mut complaints = Vec::new();
        for rule in self.rules.iter().filter(|rule| !rules.contains(*rule)) {
            complaints.push(format!("there is no rule {rule}"));
        }
        if self.rules.is_empty() || self.hunks.is_empty() {
            complaints.push("breaks no rule, or changes nothing".into());
        }
        // The model has no damage, no repetitions by clients and no forgetting.
        let beyond = ["P3", "B3", "T7", "W1", "W2", "W3"];
        if self.model && self.rules.iter().all(|rule| beyond.contains(&rule.as_str())) {
            complaints.push("the model does not know these rules".into());
        }
        for Hunk { file, before, after } in &self.hunks {
            if !file.starts_with("src/") || file.starts_with("src/lab") {
                complaints.push(format!("{file} is not the product"));
            }
            if before == after || before.is_empty() {
                complaints.push(format!("{file}: a hunk without a change, or without a place"));
                continue;
            }
            let Some(text) = source(file) else {
                complaints.push(format!("{file}: no such file"));
                continue;
            };
            let lines: Vec<&str> = text.lines().collect();
            // `patch` takes a hunk with fewer lines after the change than before it for the end of
            // the file.
            let same = |pairs: &mut dyn Iterator<Item = (&String, &String)>| {
                pairs.take_while(|(a, b)| a == b).count()
            };
            let (lead, trail) =
                (same(&mut before.iter().zip(after)), same(&mut before.iter().rev().zip(after.iter().rev())));
            if trail < lead && !lines.ends_with(&before.iter().map(String::as_str).collect::<Vec<_>>()) {
                complaints
                    .push(format!("{file}: a hunk with {lead} lines before the change and {trail} after it"));
            }
            if !lines.windows(before.len()).any(|window| window == before) {
                complaints.push(format!("{file} no longer contains:\n{}", before.join("\n")));
            }
        }
        complaints
    }
}

/// The patches, sorted by name.
fn patches() -> BTreeMap<String, String> {
    let entries = fs::read_dir(root().join("tests/mutants")).expect("the folder of the patches");
    let files = entries.map(|entry| entry.expect("a readable folder").path());
    files
        .filter(|path| path.extension().is_some_and(|e| e == "patch"))
        .map(|path| (path.file_stem().unwrap_or_default().to_string_lossy().into_owned(), read(&path)))
        .collect()
}

#[test]
fn every_planted_bug_fits_the_sources() {
    let rules = rules();
    let mut complaints = Vec::new();
    for (name, text) in patches() {
        let found = match Mutant::parse(&text) {
            Ok(mutant) => mutant.complaints(&rules, |file| fs::read_to_string(root().join(file)).ok()),
            Err(what) => vec![what],
        };
        complaints.extend(found.into_iter().map(|what| format!("{name}: {what}")));
    }
    assert!(complaints.is_empty(), "\n{}\n", complaints.join("\n"));
}

#[test]
fn every_rule_has_a_planted_bug() {
    let patches = patches();
    let mut missing = rules();
    assert!(missing.contains("P1") && missing.contains("W3"), "the rules were not found: {missing:?}");
    for (name, text) in &patches {
        let mutant = Mutant::parse(text).unwrap_or_else(|what| panic!("{name}: {what}"));
        mutant.rules.iter().for_each(|rule| _ = missing.remove(rule));
    }
    assert!(missing.is_empty(), "no bug breaks {missing:?}");
}

/// `make mutants MUTANT=` accepts a name or a number.
#[test]
fn planted_bugs_are_numbered_from_one() {
    let patches = patches();
    for i in 1..=patches.len() {
        let named = patches.keys().filter(|name| name.starts_with(&format!("{i:02}-"))).count();
        assert_eq!(named, 1, "number {i}");
    }
    let names: BTreeSet<&str> = patches.keys().filter_map(|name| Some(name.split_once('-')?.1)).collect();
    assert_eq!(names.len(), patches.len(), "two bugs of one name");
}

/// The model must detect bugs in both protocols. Whoever removes one of these headers has to find a
/// replacement.
#[test]
fn the_model_must_notice_some() {
    let patches = patches();
    let mutants = patches.values().map(|text| Mutant::parse(text).expect("checked by another test"));
    let rules: BTreeSet<String> =
        mutants.filter(|mutant| mutant.model).flat_map(|mutant| mutant.rules).collect();
    assert!(rules.iter().any(|rule| rule.starts_with('P')), "{rules:?}");
    assert!(rules.iter().any(|rule| rule.starts_with('T')), "{rules:?}");
}

#[test]
fn a_patch_that_does_not_fit_is_named() {
    let rules = BTreeSet::from(["P1".to_string()]);
    let source = |file: &str| (file == "src/a.rs").then(|| "one\ntwo\nthree\n".to_string());
    let story = "word ".repeat(15);
    let patch = |rules: &str, file: &str, lines: &str| {
        format!("Rules: {rules}\n\n{story}\n\n--- a/{file}\n+++ b/{file}\n@@ -1,2 +1,2 @@\n{lines}\n")
    };
    let complaints = |text: &str| {
        Mutant::parse(text).unwrap_or_else(|what| panic!("{what}")).complaints(&rules, source).len()
    };
    assert_eq!(complaints(&patch("P1", "src/a.rs", " one\n-two\n+2\n three")), 0);
    assert_eq!(complaints(&patch("P1", "src/a.rs", " two\n-three\n+3")), 0);
    assert_eq!(complaints(&patch("P1", "src/a.rs", " one\n-two\n+2")), 1, "not the end of the file");
    assert_eq!(complaints(&patch("P1", "src/a.rs", "-one\n+1\n three")), 1, "not in this order");
    assert_eq!(complaints(&patch("P1", "src/a.rs", " one\n two")), 1, "no change");
    assert_eq!(complaints(&patch("P1", "src/b.rs", "-one")), 1, "no such file");
    assert_eq!(complaints(&patch("P9", "src/a.rs", "-one")), 1, "no such rule");
    assert_eq!(complaints(&patch("", "src/a.rs", "-one")), 1, "no rule");
    assert_eq!(complaints(&patch("P1", "src/lab/sim/world.rs", "-one")), 2, "not the product");
    assert_eq!(complaints(&patch("P1\nModel: yes", "src/a.rs", "-one\n+1")), 0);
    let model = |text: &str| Mutant::parse(text).map(|mutant| mutant.model);
    assert_eq!(model(&patch("P1\nModel: yes", "src/a.rs", "-one")), Ok(true));
    assert_eq!(model(&patch("P1", "src/a.rs", "-one")), Ok(false));
    assert_eq!(model(&patch("P1\nTests: yes", "src/a.rs", "-one")), Ok(false));
    assert!(model(&patch("P1\nModel: no", "src/a.rs", "-one")).is_err());
    assert!(model(&patch("P1\nModel: yes\nModel: yes", "src/a.rs", "-one")).is_err());
    let rules = BTreeSet::from(["T7".to_string()]);
    let forgets = Mutant::parse(&patch("T7\nModel: yes", "src/a.rs", "-one\n+1")).expect("a patch");
    assert_eq!(forgets.complaints(&rules, source), ["the model does not know these rules"]);
    assert!(Mutant::parse("Rules: P1\n\nshort\n\n--- a/src/a.rs\n").is_err());
    assert!(Mutant::parse(&format!("{story}\n\n{story}\n\n--- a/src/a.rs\n")).is_err());
    assert!(Mutant::parse(&format!("Rules: P1\n\n{story}\n")).is_err());
}
