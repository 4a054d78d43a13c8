//! Finds the lists of servers among the columns that a header names, and skips the other columns.

use std::borrow::Cow;

use super::cell::{begins_with_server, excerpt};
use super::keyed::open_parentheses;
use super::notes::is_note;
use super::{WarningKind, Warnings};

/// The standard indexes of the columns for the live servers and for the contact servers.
const LIVE: usize = 2;
const CONTACTS: usize = 3;

/// The meaning of a column, as far as its name reveals it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ColumnMeaning {
    /// A list of servers, identified by the index of its standard column: [`LIVE`] or [`CONTACTS`].
    List(usize),
    /// Servers in a role that this bank does not know, or a second column for the same list.
    OtherServers,
    /// An unrecognized name. The column may hold anything, because the header may be in any
    /// language.
    Unclear,
}

/// The word prefixes that identify the meaning of a column's name. The first entry that matches
/// applies.
const WORDS: [(&[&str], ColumnMeaning); 3] = [
    (&["live", "alive", "active"], ColumnMeaning::List(LIVE)),
    (&["contact"], ColumnMeaning::List(CONTACTS)),
    (&["byzantine", "malicious", "faulty", "failed", "down", "expected"], ColumnMeaning::OtherServers),
];

/// The columns that the header of a file names, up to the last non-empty name. Empty if there is no
/// header.
pub(super) struct Columns(Vec<(String, ColumnMeaning)>);

impl Columns {
    pub(crate) fn new<'a>(header: impl Iterator<Item = &'a str>) -> Columns {
        let mut names: Vec<String> = Vec::new();
        for field in header {
            // `Transaction (from, to, amount)` is one name, even without quotes.
            match names.last_mut().filter(|name| open_parentheses(name) > 0) {
                Some(name) => *name += &format!(", {field}"),
                None => names.push(field.into()),
            }
        }
        names.truncate(names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1));
        let mut columns: Vec<(String, ColumnMeaning)> = Vec::new();
        for (at, name) in names.into_iter().enumerate() {
            let lower = name.to_lowercase();
            let has =
                |start: &&str| lower.split(|c: char| !c.is_alphabetic()).any(|word| word.starts_with(start));
            let found = WORDS.iter().find(|(starts, _)| at >= LIVE && starts.iter().any(has));
            let meaning = found.map_or(ColumnMeaning::Unclear, |(_, meaning)| *meaning);
            let is_second =
                matches!(meaning, ColumnMeaning::List(_)) && columns.iter().any(|(_, m)| *m == meaning);
            columns.push((name, if is_second { ColumnMeaning::OtherServers } else { meaning }));
        }
        Columns(columns)
    }

    /// Finds the lists in a header that has only spaces between its names. A line without a column
    /// for live servers may be a title, so it yields no columns.
    pub(super) fn from_words(header: &str) -> Columns {
        let names_list = |word: &&str| {
            let word = word.to_lowercase();
            WORDS.iter().flat_map(|(starts, _)| *starts).any(|start| word.starts_with(start))
        };
        let lists = header.split(|c: char| !c.is_alphabetic()).filter(names_list);
        let columns = Columns::new([""; LIVE].into_iter().chain(lists));
        let has_live = columns.0.iter().any(|(_, meaning)| *meaning == ColumnMeaning::List(LIVE));
        if has_live { columns } else { Columns(Vec::new()) }
    }

    /// Puts the fields of a row into the standard order: set number, transaction, live servers,
    /// contact servers, and then any other fields that the parser has to check. Fields in columns
    /// that set files do not use are dropped with a warning.
    pub(crate) fn arrange<'a>(
        &self,
        fields: Vec<Cow<'a, str>>,
        line: usize,
        warnings: &mut Warnings,
    ) -> Vec<Cow<'a, str>> {
        if self.0.len() <= LIVE {
            return fields;
        }
        let mut arranged = vec![Cow::Borrowed(""); CONTACTS + 1];
        for (at, field) in fields.into_iter().enumerate().filter(|(_, field)| !field.is_empty()) {
            match self.standard_column(at, &field) {
                Ok(column) if arranged.get(column).is_some_and(|taken| taken.is_empty()) => {
                    arranged[column] = field
                }
                Err(name) if !is_note(&field) => {
                    warnings.add(WarningKind::Column, line, || {
                        format!("the column {} is skipped", excerpt(name))
                    });
                }
                _ => arranged.push(field),
            }
        }
        arranged
    }

    /// Returns the standard column for `field`, which is in column `at`. The error holds the name
    /// of a column that set files do not use.
    fn standard_column(&self, at: usize, field: &str) -> Result<usize, &str> {
        let has_bracket = field.starts_with(['[', '［']);
        let has_server = begins_with_server(field);
        let lacks_live = self.0.iter().all(|(_, meaning)| *meaning != ColumnMeaning::List(LIVE));
        let is_list = match at {
            // Outcomes depend on the list of live servers, so even a malformed one is not skipped.
            LIVE => lacks_live && (has_bracket || has_server),
            CONTACTS => has_bracket && has_server,
            _ => false,
        };
        match self.0.get(at) {
            _ if at < LIVE => Ok(at),
            Some((_, ColumnMeaning::List(column))) => Ok(*column),
            Some((name, ColumnMeaning::Unclear)) if is_list || name.is_empty() => Ok(at),
            Some((name, _)) => Err(name),
            // A remark after the lists may contain separators, and so extend beyond the header's
            // last column.
            None => match self.0.last() {
                Some((name, ColumnMeaning::Unclear)) if self.0.len() > CONTACTS => Err(name),
                _ => Ok(at),
            },
        }
    }
}
