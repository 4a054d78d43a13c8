//! The list of all commands, which fits one screen, and the explanation of each.

use super::Language;
use super::vocabulary::{COLUMNS, HelpGroup, NAMED, PAST, PROMPT, REQUESTS, Spec, Takes};
use crate::cli::hints;
use crate::cli::request::{self, MANUAL, ManualPage};
use crate::terminal::print::layout::{Tone, fold, side_by_side, stack};

const NOTES: &str = "\
A, B: accounts. S: a server (S3), a cluster (C1) or all. (1, 2, 5): a transfer.
CF1, PrintBalance, PrintDatastore and PrintDB work, too. See `help ledger`.";

const WIDTH: usize = 79;

impl Language {
    /// Formats the list of all commands in two columns.
    pub fn help(&self) -> String {
        let column = |groups: &[HelpGroup]| {
            let width =
                groups.iter().flat_map(|group| group.commands).map(|spec| short_usage(spec).chars().count());
            let width = width.max().unwrap_or(0);
            let section = |group: &HelpGroup| {
                let offered = group.commands.iter().filter(|spec| self.offers(spec));
                let lines = offered.map(|spec| format!("{:width$}  {}", short_usage(spec), spec.brief));
                stack([Tone::Title.paint(group.title)].into_iter().chain(lines))
            };
            stack(groups.iter().map(section))
        };
        let own = Vec::from_iter(PROMPT.iter().filter(|spec| self.offers(spec)).map(short_usage));
        let own = format!("{}  {}", Tone::Title.paint("This prompt:"), own.join("  "));
        let [left, right] = COLUMNS.map(column);
        stack([side_by_side(&[stack([left, own]), right], "   "), request_names(), NOTES.into()])
    }
}

/// Lists only the names of the requests for named accounts, because the screen has too few rows to
/// give each its own.
fn request_names() -> String {
    const TITLE: &str = "Named accounts:";
    let mut lines = vec![TITLE.to_string()];
    for spec in REQUESTS.iter() {
        match lines.last_mut() {
            Some(line) if line.len() + 1 + spec.name.len() <= WIDTH => *line += &format!(" {}", spec.name),
            _ => lines.push(spec.name.into()),
        }
    }
    stack(lines).replacen(TITLE, &Tone::Title.paint(TITLE), 1)
}

/// Returns the text of `help ledger`, an introduction to named accounts.
pub(crate) fn ledger() -> String {
    let what = "Applications use the bank as a ledger. They open named accounts such as alice/EUR, which have \
        currencies and keep their history. Amounts are whole cents. Type these commands for a first payment:";
    let more = format!(
        "`help {NAMED}` lists the requests for named accounts, and `help {PAST}` those about their past."
    );
    stack([fold(what), hints::payment(), fold(&more)])
}

/// Returns the text of `help named`: the syntax of the requests that change named accounts or read
/// their current state.
pub(crate) fn named() -> String {
    let title = format!("Requests for named accounts; `help WORD` explains one, `help {PAST}` lists more");
    forms(&title, false, request::NOTES)
}

/// Returns the text of `help past`: the syntax of the requests that read the past of named
/// accounts.
pub(crate) fn past() -> String {
    forms("Requests about the past of named accounts; `help WORD` explains one", true, request::READING_NOTES)
}

fn forms(title: &str, reads_past: bool, notes: &str) -> String {
    let forms = MANUAL.iter().filter(|page| page.reads_past == reads_past).map(|page| fold(&page.usage()));
    stack([Tone::Title.paint(title)].into_iter().chain(forms).chain([fold(notes)]))
}

/// Returns the usage of a command without its options and long arguments.
fn short_usage(spec: &Spec) -> String {
    match spec.takes {
        Takes::Pending(_) => format!("{} A …", spec.name),
        Takes::Topic => format!("{} WORD", spec.name),
        _ => spec.usage().split(" [--").next().unwrap_or(spec.name).to_string(),
    }
}

/// Returns the text of `help COMMAND`: the usage, a description, examples, and aliases.
pub(crate) fn explain(spec: &Spec) -> String {
    let list = |title: &str, items: &[&str], between: &str| match items {
        [] => String::new(),
        _ => format!("{title}{}", items.join(between)),
    };
    if let Takes::Request(page) = spec.takes {
        return explain_request(page);
    }
    let explanation = stack([
        Tone::Title.paint(spec.usage()),
        fold(spec.about),
        list("For example:\n  ", spec.examples, "\n  "),
        list("Other names: ", spec.aliases, ", "),
    ]);
    stack(
        [explanation]
            .into_iter()
            .chain(ManualPage::of(spec.name).map(|page| format!("\n{}", explain_request(page)))),
    )
}

fn explain_request(page: &ManualPage) -> String {
    stack([
        Tone::Title.paint(fold(&page.usage())),
        fold(&format!("{}. {}", page.about, page.notes())),
        format!("For example:\n  {}", page.example),
    ])
}
