//! Puts the columns that a header names into the standard order, and skips those that set files do
//! not use.

use std::borrow::Cow;

use super::cell::{begins_with_server, excerpt, looks_like_number};
use super::cell_rows::{are_transactions, begins_row};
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

/// The names of the first two standard columns, as their letters before any parenthesis. These must
/// match whole, because the name of a remark may well mention a set or a transfer.
const SET_NAMES: [&str; 8] = ["set", "sets", "setnumber", "setnum", "setno", "setnr", "setid", "testset"];
const TRANSACTION_NAMES: [&str; 5] = ["transaction", "transfer", "command", "operation", "txn"];
/// The beginnings of the names of a column that counts rows, not sets.
const ROW_NAMES: [&str; 2] = ["row", "line"];

/// Returns the names in the fields of a header, up to the last non-empty one.
pub(super) fn names(header: &[Cow<'_, str>]) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    let mut depth = 0;
    for field in header {
        // `Transaction (from, to, amount)` is one name, even without quotes.
        match names.last_mut().filter(|_| depth > 0) {
            Some(name) => *name += &format!(", {field}"),
            None => names.push(field.to_string()),
        }
        depth = (depth + open_parentheses(field)).max(0);
    }
    names.truncate(names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1));
    names
}

fn letters(name: &str) -> String {
    name.chars()
        .take_while(|c| *c != '(')
        .filter(char::is_ascii_alphabetic)
        .collect::<String>()
        .to_lowercase()
}

fn meaning_of(name: &str) -> ColumnMeaning {
    let lower = name.to_lowercase();
    let has = |start: &&str| lower.split(|c: char| !c.is_alphabetic()).any(|word| word.starts_with(start));
    let found = WORDS.iter().find(|(starts, _)| starts.iter().any(has));
    found.map_or(ColumnMeaning::Unclear, |(_, meaning)| *meaning)
}

/// The indexes of the columns that come first in the standard order.
#[derive(Clone, Copy)]
pub(super) struct LeadingColumns {
    /// `None` if the rows have no set numbers.
    pub set: Option<usize>,
    pub transaction: usize,
    /// A less likely column for the set numbers.
    pub other_set: Option<usize>,
}

impl LeadingColumns {
    /// Finds the columns by their `names`. The `first` row must have a transaction where the names
    /// say, because the line above it may also be a title.
    ///
    /// A further column may have any name, even `Set`. So a row that is valid in the usual order
    /// keeps that order, unless the header clearly says otherwise.
    pub(super) fn find(names: &[String], first: &[Cow<'_, str>]) -> Option<LeadingColumns> {
        let has_number = |at: usize| first.get(at).is_some_and(|field| looks_like_number(field));
        let usual = first.get(usize::from(has_number(0)));
        let has_usual_order = usual.is_some_and(|field| begins_row(field) && are_transactions(field));

        let is_transaction = |(name, field): (&String, &Cow<'_, str>)| {
            TRANSACTION_NAMES.contains(&letters(name).trim_end_matches('s'))
                && (are_transactions(field) || begins_row(field) && !has_usual_order)
        };
        let transaction = names.iter().zip(first).position(is_transaction)?;

        let named = names.iter().position(|name| SET_NAMES.contains(&&*letters(name)));
        let may_be_first = transaction > 0 && meaning_of(&names[0]) == ColumnMeaning::Unclear;
        let is_first_usual = may_be_first && transaction == 1 && has_number(0);
        let counts_rows = ROW_NAMES.iter().any(|start| letters(&names[0]).starts_with(start));

        let (set, other_set) = match named {
            None => (may_be_first.then_some(0), None),
            Some(0) => (named, None),
            Some(at) if is_first_usual && counts_rows && has_number(at) => (named, Some(0)),
            Some(_) if is_first_usual => (Some(0), named),
            Some(at) if transaction == 0 && !has_number(at) => (None, None),
            Some(_) => (named, None),
        };
        Some(LeadingColumns { set, transaction, other_set })
    }

    /// Prefers a column that is named for the sets to the first one, if it has a number in the
    /// `first` row.
    pub(super) fn preferring_name(self, first: &[Cow<'_, str>]) -> LeadingColumns {
        let named = self.other_set.filter(|at| *at > 0);
        match named.and_then(|at| first.get(at)).is_some_and(|field| looks_like_number(field)) {
            true => LeadingColumns { set: named, other_set: self.set, ..self },
            false => self,
        }
    }

    pub(super) fn are_in_front(self) -> bool {
        matches!((self.set, self.transaction), (Some(0), 1) | (None, 0))
    }

    /// Moves these columns to the front of a row. The others keep their order.
    pub(super) fn move_to_front<T: Default>(self, row: &mut Vec<T>) {
        let mut bring = |at: usize| {
            let field = if at < row.len() { row.remove(at) } else { T::default() };
            row.insert(0, field);
        };
        bring(self.transaction);
        if let Some(set) = self.set {
            bring(if set < self.transaction { set + 1 } else { set });
        }
    }
}

/// The columns that the header of a file names, after the leading ones have moved to the front.
/// Empty if there is no header.
#[derive(Default)]
pub(super) struct Columns {
    named: Vec<(String, ColumnMeaning)>,
    has_live: bool,
}

impl Columns {
    pub(crate) fn new(names: impl Iterator<Item = String>) -> Columns {
        let mut named = Vec::new();
        let mut lists = Vec::new();
        for (at, name) in names.enumerate() {
            let meaning = match meaning_of(&name) {
                _ if at < LIVE => ColumnMeaning::Unclear,
                ColumnMeaning::List(list) if lists.contains(&list) => ColumnMeaning::OtherServers,
                meaning => meaning,
            };
            if let ColumnMeaning::List(list) = meaning {
                lists.push(list);
            }
            named.push((name, meaning));
        }
        Columns { named, has_live: lists.contains(&LIVE) }
    }

    /// Finds the lists in a header that has only spaces between its names. A line without a column
    /// for live servers may be a title, so it yields no columns.
    pub(super) fn from_words(header: &str) -> Columns {
        let words = header.split(|c: char| !c.is_alphabetic());
        let lists = words.filter(|word| meaning_of(word) != ColumnMeaning::Unclear);
        let columns = Columns::new([""; LIVE].into_iter().chain(lists).map(String::from));
        if columns.has_live { columns } else { Columns::default() }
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
        if self.named.len() <= LIVE {
            return fields;
        }
        let mut arranged = vec![Cow::Borrowed(""); CONTACTS + 1];
        for (at, field) in fields.into_iter().enumerate().filter(|(_, field)| !field.is_empty()) {
            match self.standard_column(at, &field) {
                Ok(LIVE) if is_note(&field) => arranged.push(field),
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
        let is_list = match at {
            // Outcomes depend on the list of live servers, so even a malformed one is not skipped.
            LIVE => !self.has_live && (has_bracket || has_server),
            CONTACTS => has_bracket && has_server,
            _ => false,
        };
        match self.named.get(at) {
            _ if at < LIVE => Ok(at),
            Some((_, ColumnMeaning::List(column))) => Ok(*column),
            Some((name, ColumnMeaning::Unclear)) if is_list || name.is_empty() => Ok(at),
            Some((name, _)) => Err(name),
            // A remark after the lists may contain separators, and so extend beyond the header's
            // last column.
            None => match self.named.last() {
                Some((name, ColumnMeaning::Unclear)) if self.named.len() > CONTACTS => Err(name),
                _ => Ok(at),
            },
        }
    }
}
