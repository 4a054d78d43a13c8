//! The help for each request, generated from the table of requests.

use std::sync::LazyLock;

use crate::ledger::grammar::usage::{Access, Arg, REQUESTS, Usage};

/// The help text that applies to all requests of named accounts.
pub const NOTES: &str = "A named account such as alice/EUR ends in its currency, and amounts are whole minor \
    units, such as cents. A write may end with MEMO text, REF text, DATE 2026-11-30 and META name \
    value. If it lacks a KEY, one is made up and shown.";

/// The help text that applies to all requests about the past.
pub const READING_NOTES: &str = "A time is a stamp, Unix milliseconds, a day in UTC such as 2026-11-30, or a \
    time such as 2026-11-30T14:05:00+01:00; - and + are the first and the last one. A range includes both ends, \
    unless ( precedes one. With --json, the answer is JSON.";

/// A page for each request of named accounts.
pub static MANUAL: LazyLock<Vec<ManualPage>> =
    LazyLock::new(|| REQUESTS.iter().filter_map(ManualPage::new).collect());

/// Returns the one-line summary of the request called `name`, without a full stop.
pub fn summary(name: &str) -> &'static str {
    Usage::of(name).map_or("", |usage| usage.summary)
}

/// The help for one request.
pub struct ManualPage {
    pub name: &'static str,
    /// The syntax after the name, such as `account [IN|OUT] [KEY key]`.
    pub form: String,
    /// A one-line summary without a full stop.
    pub about: &'static str,
    pub example: &'static str,
    /// The positional arguments: the words of `form` before its first keyword.
    pub operands: Vec<String>,
    pub keywords: Vec<Keyword>,
    /// Whether the request reads the past.
    pub reads_past: bool,
    /// Whether the request takes the flag `--json`.
    pub has_json: bool,
}

/// A word such as `KEY`, and the placeholders that follow it.
pub struct Keyword {
    pub word: &'static str,
    pub values: Vec<String>,
    /// The name of the equivalent flag, without dashes. A keyword with several values has none.
    pub flag: Option<String>,
}

impl ManualPage {
    fn new(usage: &Usage) -> Option<ManualPage> {
        let reads_past = usage.access == Access::ReadBooks;
        let mut page = ManualPage {
            name: usage.name,
            form: usage.named_form(),
            about: usage.summary,
            example: usage.example?,
            operands: Vec::new(),
            keywords: Vec::new(),
            reads_past,
            has_json: reads_past || usage.name == "account",
        };
        for arg in usage.named_args() {
            page.add(arg);
        }
        Some(page)
    }

    fn add(&mut self, arg: Arg) {
        match arg {
            Arg::Optional(inner) | Arg::Many(inner) => self.add(*inner),
            Arg::Word(word) => self.add_keyword(word, &[]),
            Arg::After(word, Arg::All(_, values)) => self.add_keyword(word, values),
            Arg::All(_, [Arg::Word(word), values @ ..]) => self.add_keyword(word, values),
            Arg::After(word, value) => self.add_keyword(word, &[*value]),
            Arg::OneOf(_, choices @ [Arg::Word(_), ..]) => {
                for choice in choices {
                    self.add(*choice);
                }
            }
            operand => self.operands.push(operand.to_string()),
        }
    }

    fn add_keyword(&mut self, word: &'static str, values: &[Arg]) {
        let flag = (values.len() <= 1).then(|| word.to_lowercase());
        self.keywords.push(Keyword { word, values: values.iter().map(Arg::to_string).collect(), flag });
    }

    /// Returns the page of the request called `name`, ignoring case.
    pub fn of(name: &str) -> Option<&'static ManualPage> {
        MANUAL.iter().find(|page| page.name.eq_ignore_ascii_case(name))
    }

    /// Returns the name followed by the syntax.
    pub fn usage(&self) -> String {
        format!("{} {}", self.name, self.form).trim_end().into()
    }

    /// Returns the notes that apply to all requests of this kind.
    pub fn notes(&self) -> &'static str {
        if self.reads_past { READING_NOTES } else { NOTES }
    }
}
