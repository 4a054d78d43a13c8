//! The list of all commands, which fits one screen, and the explanation of each.

use super::Language;
use super::vocabulary::{COLUMNS, Group, NAMED, PAST, REQUESTS, Spec, Takes};
use crate::cli::request::{self, MANUAL, Page};
use crate::print::layout::{Tone, fold, side_by_side, stack};

const NOTES: &str = "\
A, B: accounts. S: a server (S3), a cluster (C1) or all. …: one or several.
(1, 2, 5) is a transfer of 5 units from account 1 to 2, and (1) a balance.
Cluster C1 keeps shard D1. PrintBalance, PrintDatastore and PrintDB work, too.";

/// The width of the right column.
const RIGHT: usize = 38;

impl Language {
    /// All commands, in two columns.
    pub fn help(&self) -> String {
        let column = |groups: &[Group; 2]| {
            let width =
                groups.iter().flat_map(|group| group.commands).map(|spec| short_usage(spec).chars().count());
            let width = width.max().unwrap_or(0);
            let section = |group: &Group| {
                let offered = group.commands.iter().filter(|spec| self.offers(spec));
                let lines = offered.map(|spec| format!("{:width$}  {}", short_usage(spec), spec.brief));
                stack([Tone::Title.paint(group.title)].into_iter().chain(lines))
            };
            groups.each_ref().map(section)
        };
        let [left, right] = COLUMNS.each_ref().map(column);
        let right = stack(right.into_iter().chain([request_names()]));
        format!("{}\n{NOTES}", side_by_side(&[left.join("\n\n"), right], "   "))
    }
}

/// Only the names of the further requests, because the screen has no row for each.
fn request_names() -> String {
    let mut lines: Vec<String> = Vec::new();
    for spec in REQUESTS.iter() {
        match lines.last_mut() {
            Some(line) if line.len() + 1 + spec.name.len() <= RIGHT => *line += &format!(" {}", spec.name),
            _ => lines.push(spec.name.into()),
        }
    }
    stack([Tone::Title.paint(format_args!("Named accounts: see `help {NAMED}`"))].into_iter().chain(lines))
}

/// The forms of the requests that change named accounts, or read their present state.
pub(crate) fn named() -> String {
    let title = format!("Requests for named accounts; `help WORD` explains one, `help {PAST}` lists more");
    forms(&title, false, request::NOTES)
}

/// The forms of the requests that read the past of named accounts.
pub(crate) fn past() -> String {
    forms("Requests about the past of named accounts; `help WORD` explains one", true, request::READING_NOTES)
}

fn forms(title: &str, reads_past: bool, notes: &str) -> String {
    let forms = MANUAL.iter().filter(|page| page.reads_past == reads_past).map(|page| fold(&page.usage()));
    format!("{}\n\n{}", stack([Tone::Title.paint(title)].into_iter().chain(forms)), fold(notes))
}

/// The usage without options and long arguments.
fn short_usage(spec: &Spec) -> String {
    match spec.takes {
        Takes::Pending(_) => format!("{} A …", spec.name),
        Takes::Topic => format!("{} WORD", spec.name),
        _ => spec.usage().split(" [--").next().unwrap_or(spec.name).to_string(),
    }
}

/// The usage of a command, what it does, examples, and its other names.
pub(crate) fn explain(spec: &Spec) -> String {
    let list = |title: &str, items: &[&str], between: &str| match items {
        [] => String::new(),
        _ => format!("{title}{}", items.join(between)),
    };
    if let Takes::Request(page) = spec.takes {
        return explain_request(page);
    }
    let own = stack([
        Tone::Title.paint(spec.usage()),
        fold(spec.about),
        list("For example:\n  ", spec.examples, "\n  "),
        list("Other names: ", spec.aliases, ", "),
    ]);
    stack([own].into_iter().chain(Page::of(spec.name).map(|page| format!("\n{}", explain_request(page)))))
}

fn explain_request(page: &Page) -> String {
    stack([
        Tone::Title.paint(fold(&page.usage())),
        fold(&format!("{}. {}", page.about, page.notes())),
        format!("For example:\n  {}", page.example),
    ])
}
