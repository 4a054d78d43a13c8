//! The manual, `README.md` and the pages under `docs/`: its links lead somewhere, its Rust
//! programs are compiled, and its names agree with the code.

use std::collections::BTreeMap;
use std::fs;

use super::{SOURCES, assert_clean, files, relative, root};

/// Every page by its path, such as `docs/internals/code-walk.md`.
fn pages() -> BTreeMap<String, String> {
    let all = ["README.md", "docs"].iter().flat_map(|place| files(&root().join(place)));
    let pages = all.filter(|path| path.extension().is_some_and(|e| e == "md"));
    pages.map(|path| (relative(&path), fs::read_to_string(&path).expect("UTF-8"))).collect()
}

/// The text between code blocks, and the blocks: each with its info string and its lines.
fn split(text: &str) -> (String, Vec<(&str, String)>) {
    let mut prose = String::new();
    let mut blocks = Vec::new();
    let mut is_code = false;
    for line in text.lines() {
        match line.strip_prefix("```") {
            Some(info) => {
                is_code = !is_code;
                if is_code {
                    blocks.push((info, String::new()));
                }
            }
            None => {
                let to = if is_code { &mut blocks.last_mut().expect("a block").1 } else { &mut prose };
                to.push_str(line);
                to.push('\n');
            }
        }
    }
    (prose, blocks)
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

/// The empty anchor is the top of the page.
fn has_anchor(text: &str, wanted: &str) -> bool {
    let (prose, _) = split(text);
    let mut headings = prose.lines().filter(|line| line.starts_with('#'));
    wanted.is_empty() || headings.any(|line| anchor(line.trim_start_matches('#').trim()) == wanted)
}

/// The path from the root of the repository to the `file` that a link in `page` names.
fn resolve(page: &str, file: &str) -> String {
    if file.is_empty() {
        return page.to_string();
    }
    let mut path: Vec<&str> = page.split('/').collect();
    path.pop();
    for part in file.split('/') {
        if part == ".." && path.last().is_some_and(|last| *last != "..") {
            path.pop();
        } else {
            path.push(part);
        }
    }
    path.join("/")
}

/// Complains about every link from `page` to a file or heading that does not exist.
fn check_links(page: &str, pages: &BTreeMap<String, String>, exists: impl Fn(&str) -> bool) -> Vec<String> {
    let (prose, _) = split(&pages[page]);
    let mut complaints = Vec::new();
    for target in prose.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
        if target.contains("://") {
            continue;
        }
        let (file, heading) = target.split_once('#').unwrap_or((target, ""));
        let path = resolve(page, file);
        let leads = match pages.get(&path) {
            Some(text) => has_anchor(text, heading),
            None => heading.is_empty() && exists(&path),
        };
        if !leads {
            complaints.push(format!("{page}: the link to {target} leads nowhere"));
        }
    }
    complaints
}

#[test]
fn links_lead_somewhere() {
    let mut pages = pages();
    for page in ["CHANGELOG.md", "CONTRIBUTING.md"] {
        pages.insert(page.into(), fs::read_to_string(root().join(page)).expect("a page"));
    }
    let exists = |path: &str| root().join(path).exists();
    assert_clean(pages.keys().flat_map(|page| check_links(page, &pages, exists)).collect());
}

/// Messages, comments and deployment files name pages by their paths.
#[test]
fn pages_that_the_product_names_exist() {
    let pages = pages();
    let mut complaints = Vec::new();
    for file in ["src", "bin", "data/deploy"].iter().flat_map(|place| files(&root().join(place))) {
        let bytes = fs::read(&file).expect("a file");
        let text = String::from_utf8_lossy(&bytes);
        for (at, _) in text.match_indices("docs/") {
            let mut words = text[at..].split(|c: char| !c.is_alphanumeric() && !"/.#-".contains(c));
            let target = words.next().unwrap_or_default().trim_end_matches('.');
            let (page, heading) = target.split_once('#').unwrap_or((target, ""));
            if page.ends_with(".md") && !pages.get(page).is_some_and(|text| has_anchor(text, heading)) {
                complaints.push(format!("{}: {target} does not exist", relative(&file)));
            }
        }
    }
    assert_clean(complaints);
}

/// An index is a `README.md` in a folder above the page.
#[test]
fn every_page_is_in_an_index() {
    let pages = pages();
    let is_listed = |page: &str| {
        let mut splits = page.match_indices('/').map(|(at, _)| page.split_at(at + 1));
        splits.any(|(folder, rest)| {
            pages
                .get(&format!("{folder}README.md"))
                .is_some_and(|index| index.contains(&format!("]({rest})")))
        })
    };
    assert!(pages["README.md"].contains("](docs/README.md)"));
    let listable = pages.keys().filter(|page| !["README.md", "docs/README.md"].contains(&page.as_str()));
    let unlisted = listable.filter(|page| !is_listed(page));
    assert_clean(unlisted.map(|page| format!("docs/README.md does not list {page}")).collect());
}

/// `tests/e2e/docs.rs` runs the commands.
#[test]
fn every_alert_links_to_a_runbook_with_commands() {
    let rules = fs::read_to_string(root().join("data/deploy/alerts.yaml")).expect("the alerts");
    let rules: BTreeMap<&str, &str> =
        rules.split("- alert: ").filter_map(|rule| rule.split_once('\n')).skip(1).collect();
    let page = &pages()["docs/runbooks.md"];
    let runbooks: BTreeMap<&str, &str> =
        page.split("\n### ").skip(1).filter_map(|section| section.split_once('\n')).collect();
    assert!(rules.contains_key("BankDown"), "{rules:?}");
    assert_eq!(rules.keys().collect::<Vec<_>>(), runbooks.keys().collect::<Vec<_>>());
    for (alert, rule) in rules {
        let link = format!(" runbook: docs/runbooks.md#{}\n", anchor(alert));
        assert!(rule.contains(&link), "{alert} lacks the annotation{link}");
        let runs = |(info, _): &(&str, String)| info.starts_with("sh") && !info.contains("no-run");
        assert!(split(runbooks[alert]).1.iter().any(runs), "the runbook of {alert} has no commands that run");
    }
}

#[test]
fn every_arrow_of_a_trace_is_matched_with_the_textbook() {
    let script = fs::read_to_string(root().join("src/trace/diagram.js")).expect("the script");
    let (_, table) = script.split_once("const ARROWS = {\n").expect("the names of the arrows");
    let rows = table.lines().take_while(|line| *line != "};");
    let names: Vec<&str> =
        rows.filter_map(|row| Some(row.split_once(": [")?.0.trim_matches([' ', '"']))).collect();
    assert!(names.contains(&"Accept"), "{names:?}");
    let page = &pages()["docs/start/textbook.md"];
    let missing = names.into_iter().filter(|name| !page.contains(&format!("`{name}`")));
    assert_clean(missing.map(|name| format!("docs/start/textbook.md lacks the arrow {name}")).collect());
}

/// The last link to a source file before an excerpt names its file.
#[test]
fn the_excerpts_of_the_code_tour_equal_the_source() {
    let unindented =
        |text: &str| String::from_iter(text.lines().map(|line| format!("\n{}", line.trim()))) + "\n";
    let page = &pages()["docs/internals/code-walk.md"];
    let parts: Vec<&str> = page.split("```rust,ignore\n").collect();
    assert!(parts.len() > 10, "the tour has about a dozen stops");
    for pair in parts.windows(2) {
        let link = pair[0].rsplit_once("](../../src/").and_then(|(_, link)| link.split_once(')'));
        let (file, _) = link.expect("a link before each excerpt");
        let source = fs::read_to_string(root().join("src").join(file)).expect(file);
        let (excerpt, _) = pair[1].split_once("```").expect("the end of the excerpt");
        assert!(unindented(&source).contains(&unindented(excerpt)), "src/{file} no longer has:\n{excerpt}");
    }
}

/// Threads whose names are computed are checked on a running server, in `tests/e2e/docs.rs`.
#[test]
fn threads_with_a_fixed_name_are_listed() {
    let product = SOURCES.iter().filter(|source| source.path.starts_with("src/"));
    let calls = product.flat_map(|source| source.text.split(".name(\"").skip(1));
    let names: Vec<&str> = calls.filter_map(|call| call.split('"').next()).collect();
    assert!(names.contains(&"signals"), "{names:?}");
    let page = &pages()["docs/internals/architecture.md"];
    let missing = names.into_iter().filter(|name| !page.contains(&format!("| `{name}` |")));
    assert_clean(
        missing.map(|name| format!("docs/internals/architecture.md lacks the thread {name}")).collect(),
    );
}

const BOUNDS_PAGE: &str = "docs/internals/testing.md";

/// A constant by which a judge measures the product.
struct Bound<'a> {
    name: &'a str,
    /// The value as the manual writes it, such as `1,500 ms`.
    figure: String,
    /// The rule or section with which its comment begins.
    rule: &'a str,
}

fn bounds_in(source: &str) -> Vec<Bound<'_>> {
    let mut bounds = Vec::new();
    let mut comment = None;
    for line in source.lines() {
        if let Some(text) = line.strip_prefix("/// ") {
            comment.get_or_insert(text);
            continue;
        }

        let rule = comment.take().and_then(|text| text.split(':').next()).unwrap_or_default();
        let Some((_, constant)) = line.split_once("const ").filter(|_| line.starts_with("pub")) else {
            continue;
        };
        let (name, rest) = constant.split_once(':').expect("a constant has a type");
        let (_, value) = rest.split_once("= ").expect("a bound fits on one line");
        bounds.push(Bound { name, figure: figure_of(value.trim_end_matches(';')), rule });
    }
    bounds
}

fn figure_of(value: &str) -> String {
    let (number, unit) = match value.trim_end_matches(')').split_once('(') {
        Some(("Duration::from_secs", number)) => (number, " s"),
        Some(("Duration::from_millis", number)) => (number, " ms"),
        _ => (value, ""),
    };

    let mut digits = number.replace('_', "");
    assert!(digits.parse::<u64>().is_ok(), "{value} is no plain number or duration");
    for position in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(position, ',');
    }
    digits + unit
}

/// The paragraphs under the heading with the anchor `wanted`, each as one line.
fn paragraphs<'a>(text: &'a str, wanted: &'a str) -> impl Iterator<Item = String> {
    let is_wanted =
        move |block: &str| block.starts_with('#') && anchor(block.trim_start_matches('#').trim()) == wanted;
    let section = text.split("\n\n").skip_while(move |block| !is_wanted(block)).skip(1);
    section
        .take_while(|block| !block.starts_with('#'))
        .map(|block| block.replace("\n  ", " ").replace('\n', " "))
}

/// Whether `figure` stands between the name of a bound and the name before it.
fn states_bound(paragraph: &str, name: &str, figure: &str) -> bool {
    let Some((before, _)) = paragraph.split_once(&format!("(`{name}`)")) else { return false };
    let phrase = before.rsplit("`)").next().unwrap_or_default().replace('*', "");
    format!(" {phrase}").contains(&format!(" {figure} "))
}

fn check_bounds(source: &str, pages: &BTreeMap<String, String>) -> Vec<String> {
    let table = pages[BOUNDS_PAGE].lines().skip_while(|line| *line != "## Bounds").skip(1);
    let mut rows: Vec<&str> =
        table.take_while(|line| !line.starts_with('#')).filter(|line| line.starts_with("| `")).collect();

    let mut complaints = Vec::new();
    for Bound { name, figure, rule } in bounds_in(source) {
        let start = format!("| `{name}` | {figure} | [{rule}](");
        let Some(index) = rows.iter().position(|row| row.starts_with(&start)) else {
            complaints.push(format!("{BOUNDS_PAGE} lacks the row {start}...) |"));
            continue;
        };

        let link = rows.remove(index)[start.len()..].trim_end_matches(") |");
        let (file, section) = link.split_once('#').unwrap_or((link, ""));
        let page = pages.get(&resolve(BOUNDS_PAGE, file)).map_or("", String::as_str);
        if !paragraphs(page, section).any(|paragraph| states_bound(&paragraph, name, &figure)) {
            complaints.push(format!("{link} does not say: {figure} ... (`{name}`)"));
        }
    }

    complaints.extend(rows.iter().map(|row| format!("no constant agrees with the row {row}")));
    complaints
}

#[test]
fn bounds_of_judges_equal_the_manual() {
    let source = fs::read_to_string(root().join("src/sim/checks/bounds.rs")).expect("the bounds");
    assert_clean(check_bounds(&source, &pages()));
}

#[test]
fn bounds_that_differ_from_the_manual_are_found() {
    let source = "/// P6: a wait.\npub const WAIT: Duration = Duration::from_millis(1500);";
    let page = "## P6\n\nIt takes 1,500 ms (`WAIT`).\n\n## Bounds\n\n| `WAIT` | 1,500 ms | [P6](#p6) |";
    let complaints =
        |source: &str, page: &str| check_bounds(source, &[(BOUNDS_PAGE.into(), page.into())].into()).len();

    assert_eq!(complaints(source, page), 0);
    assert_eq!(complaints(&source.replace("1500", "2500"), page), 2);
    assert_eq!(complaints(&source.replace("P6", "Q2"), page), 2);
    assert_eq!(complaints(source, &page.replace("takes 1,", "takes 11,")), 1);
    assert_eq!(complaints("", page), 1);
}

#[test]
fn broken_links_are_found() {
    let page = |name: &str, text: &str| (name.to_string(), text.to_string());
    let pages = BTreeMap::from([
        page("README.md", "# A `b` c!\n[x](docs/d.md#e-f) [x](#a-b-c) [x](https://x.y/z) [x](LICENSE)"),
        page(
            "docs/d.md",
            "## E f\n```\n# No heading\n[x](none)\n```\n[x](../README.md) [x](d.md#no-heading) [x](e.md)",
        ),
        page("docs/g/h.md", "[x](../d.md#e-f) [x](../../README.md) [x](../README.md) [x](../../../LICENSE)"),
    ]);
    let complaints = |name| check_links(name, &pages, |path| path == "LICENSE").len();
    assert_eq!((complaints("README.md"), complaints("docs/d.md")), (0, 2));
    assert_eq!(complaints("docs/g/h.md"), 2);
}
