//! The help on each request, made from its form and its texts in the grammar.

use std::sync::LazyLock;

use crate::ledger::grammar::Verb;

/// The help text that applies to all requests of named accounts.
pub const NOTES: &str = "A named account such as alice/EUR ends in its currency, and amounts are whole minor \
    units, such as cents. A write may end with MEMO text, REF text and DATE 2026-11-30. If it lacks a \
    KEY of its own, one is made up and shown.";

/// The help text that applies to all requests about the past.
pub const READING_NOTES: &str = "A time is a stamp, Unix milliseconds, a day in UTC such as 2026-11-30, or a \
    time such as 2026-11-30T14:05:00+01:00; - and + are the first and the last one. A range includes both ends, \
    unless ( stands before one. With --json, the answer is JSON.";

/// A page for each request that named accounts have.
pub static MANUAL: LazyLock<Vec<Page>> =
    LazyLock::new(|| Verb::ALL.into_iter().filter_map(Page::new).collect());

/// The help on one request.
pub struct Page {
    pub name: &'static str,
    /// The words behind the name, such as `account [IN|OUT] [KEY key]`.
    pub form: &'static str,
    /// One line without a full stop.
    pub about: &'static str,
    pub example: &'static str,
    /// The words of the form before its first keyword.
    pub operands: Vec<&'static str>,
    pub keywords: Vec<Keyword>,
    /// Whether the request reads the past.
    pub reads_past: bool,
    /// Whether the request takes the flag `--json`.
    pub has_json: bool,
}

/// A word such as `KEY`, and the placeholders that follow it.
pub struct Keyword {
    pub word: &'static str,
    pub values: Vec<&'static str>,
    /// The name of the flag that means the same. A keyword with several values has none.
    pub flag: Option<String>,
}

impl Page {
    fn new(verb: Verb) -> Option<Page> {
        let ((about, example), form) = (verb.help()?, verb.form()[verb.name().len()..].trim_start());
        let (mut operands, mut keywords) = (Vec::new(), Vec::<(&str, Vec<&str>)>::new());
        let remarks = if verb.is_read() { "" } else { "MEMO text DATE day REF text" };
        for word in form.split_whitespace().chain(remarks.split_whitespace()) {
            let word = word.trim_matches(['[', ']', '.']);
            if word.starts_with(char::is_uppercase) {
                keywords.extend(word.split('|').map(|word| (word, Vec::new())));
            } else {
                keywords.last_mut().map_or(&mut operands, |(_, values)| values).push(word);
            }
        }
        let keyword = |(word, values): (&'static str, Vec<&'static str>)| Keyword {
            word,
            flag: (values.len() <= 1).then(|| word.to_lowercase()),
            values,
        };
        let keywords = keywords.into_iter().map(keyword).collect();
        let (reads_past, has_json) = (verb.reads_past(), verb.reads_past() || verb == Verb::Account);
        Some(Page { name: verb.name(), form, about, example, operands, keywords, reads_past, has_json })
    }

    /// The page of the request with this name, in any letter case.
    pub fn of(name: &str) -> Option<&'static Page> {
        MANUAL.iter().find(|page| page.name.eq_ignore_ascii_case(name))
    }

    /// The name and the form.
    pub fn usage(&self) -> String {
        format!("{} {}", self.name, self.form).trim_end().into()
    }

    /// The text that the request shares with those of its kind.
    pub fn notes(&self) -> &'static str {
        if self.reads_past { READING_NOTES } else { NOTES }
    }
}
