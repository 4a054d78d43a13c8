//! Each record in `tests/mutants` adds one bug to the product, which a check must detect.
//!
//! `make mutants` runs that check for each of them, which takes long. These tests check only
//! the records: each names the rules that it breaks, explains how, and fits the sources, and every
//! rule has one.

#[path = "../mutants/plant.rs"]
mod plant;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use crate::tidy::SOURCES;
use plant::Product;

/// The numbers of the rules in the manual.
fn rules() -> BTreeSet<&'static str> {
    static PAGES: LazyLock<Vec<String>> = LazyLock::new(|| {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/internals/safety");
        let pages = fs::read_dir(folder).expect("the safety rules");
        pages.map(|page| fs::read_to_string(page.expect("an entry").path()).expect("a page")).collect()
    });
    let headings = PAGES.iter().flat_map(|page| page.lines()).filter_map(|line| line.strip_prefix("## "));
    headings
        .filter_map(|heading| heading.split(' ').next())
        .filter(|word| word.ends_with(char::is_numeric))
        .collect()
}

/// Whether the file that the path of a test leads to has a function of that name.
fn is_function(target: &str, test: &str) -> bool {
    static FILES: LazyLock<BTreeMap<&str, &str>> =
        LazyLock::new(|| SOURCES.iter().map(|source| (&source.path[..], &source.text[..])).collect());

    let (modules, name) = test.rsplit_once("::").unwrap_or(("main", test));
    let root = if target == "lib" { "src".into() } else { format!("tests/{target}") };
    let path = format!("{root}/{}", modules.replace("::", "/"));

    // The last modules may be written inside a file.
    let stems = Path::new(&path).ancestors().map(Path::display);
    let mut files = stems.flat_map(|stem| [format!("{stem}.rs"), format!("{stem}/mod.rs")]);
    let text = files.find_map(|file| FILES.get(&file[..]));
    text.is_some_and(|text| text.contains(&format!("fn {name}(")))
}

/// Checks a record. Returns the rules that it breaks, and whether the model must detect it.
fn check<'a>(record: &'a str, product: &Product) -> Result<(Vec<&'a str>, bool), String> {
    let (head, edits) = plant::parse(record)?;
    let (header, story) = head.split_once("\n\n").ok_or("no story behind the rules")?;
    let header = header.strip_prefix("Rules: ").ok_or("does not begin with `Rules: `")?;
    let (broken, catcher) = header.split_once("\nCaught by: ").ok_or("no `Caught by: ` behind the rules")?;
    let is_for_model = match catcher.split_once(' ') {
        Some(("seed", seed)) if seed.parse::<u64>().is_ok() => false,
        Some((target @ ("lib" | "core" | "e2e" | "model"), test)) if is_function(target, test) => {
            target == "model"
        }
        _ => return Err(format!("there is no check `{catcher}`")),
    };
    let broken: Vec<&str> = broken.split_whitespace().collect();
    if let Some(rule) = broken.iter().find(|rule| !rules().contains(*rule)) {
        return Err(format!("there is no rule {rule}"));
    }
    if story.split_whitespace().count() < 15 {
        return Err("the story is too short to be understood".into());
    }
    if broken.is_empty() || product.edited(&edits)?.is_empty() {
        return Err("breaks no rule, or changes nothing".into());
    }
    // The model has no damage, no repetitions by clients and no forgetting.
    if is_for_model && broken.iter().all(|rule| ["P3", "B3", "T7", "W1", "W2", "W3"].contains(rule)) {
        return Err("the model does not know these rules".into());
    }
    Ok((broken, is_for_model))
}

#[test]
fn every_planted_bug_fits_the_sources_and_every_rule_has_one() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let product = Product::read(&root.join("src"));
    let files = fs::read_dir(root.join("tests/mutants"))
        .expect("the records")
        .map(|entry| entry.expect("one").path());
    let records: BTreeMap<_, _> = files
        .filter(|path| path.extension().is_some_and(|extension| extension == "bug"))
        .map(|path| (path.clone(), fs::read_to_string(path).expect("UTF-8")))
        .collect();
    let mut complaints = Vec::new();
    let mut covered = BTreeSet::new();
    let mut by_model = BTreeSet::new();
    for (path, record) in &records {
        match check(record, &product) {
            Ok((broken, is_for_model)) => {
                by_model.extend(broken.iter().filter(|_| is_for_model).map(|rule| &rule[..1]));
                covered.extend(broken);
            }
            Err(why) => complaints.push(format!("{}: {why}", path.display())),
        }
    }
    assert!(complaints.is_empty(), "\n{}\n", complaints.join("\n"));
    assert_eq!(covered, rules(), "a rule has no planted bug");
    assert!(by_model.contains("P") && by_model.contains("T"), "the model must detect bugs in both protocols");
}

fn product(text: &str) -> Product {
    let mut product = Product::default();
    product
        .add("anywhere.rs".into(), format!("const C: u8 = 1;\nfn f() {{\n{text}\n}}\nmod tests {{ g() }}"));
    product
}

#[test]
fn an_edit_survives_formatting_and_comments() {
    for (before, after) in [
        ("{ A => f(a, b), B => g() }", "{ A => f(b, a), B => h() }"),
        ("// g()\nA => f(\n  a, // Why.\n  b,\n),\ng()", "// g()\nA => f(b, a),\nh()"),
        ("{ g(); A => f(a, b) }", "{ h(); A => f(b, a), }"),
    ] {
        let edits = [("A => f(a, b),", "A => f(b, a),\n"), ("g()", "h()\n")];
        let product = product(before);
        let plant::Addition { path, start, code, is_body } = &product.edited(&edits).expect(before)[0];
        assert_eq!(
            (path.to_str(), *start, code.trim_end(), *is_body),
            (Some("anywhere.rs"), 26, after, true)
        );
    }
}

#[test]
fn a_record_that_does_not_fit_is_named() {
    let product = product("one(); two(); two();");
    let story = "word ".repeat(15);
    let good = format!("Rules: P1\nCaught by: seed 7\n\n{story}\n\n--- find\none();\n--- replace\nnone();\n");
    assert_eq!(check(&good, &product), Ok((vec!["P1"], false)));
    assert_eq!(check(&good.replace("seed 7", "model replicated_shards"), &product), Ok((vec!["P1"], true)));
    for (from, to, why) in [
        ("\none", "\nthree", "0 times"),
        ("\none", "\ntwo", "2 times"),
        ("none", "one", "changes nothing"),
        ("none();\n", "\n--- find\none\n--- replace\n", "overlap"),
        ("--- replace", "", "without a `--- replace`"),
        ("--- find", "", "changes nothing"),
        ("P1", "P9", "no rule P9"),
        ("P1", "", "breaks no rule"),
        ("Caught", "Found", "behind the rules"),
        ("seed 7", "lib no_such_test", "no check"),
        ("seed 7", "lib replicated_shards", "no check"),
        ("seed 7", "core tidy::a_record_that_does_not_fit_is_named", "no check"),
        ("\none();", "\nu8 = 1", "not inside the body"),
        ("P1\nCaught by: seed 7", "T7\nCaught by: model replicated_shards", "the model does not know"),
        ("Rules", "Rule", "does not begin"),
        (&story, "short", "too short"),
    ] {
        let said = check(&good.replace(from, to), &product).expect_err(why);
        assert!(said.contains(why), "{said}");
    }
}
