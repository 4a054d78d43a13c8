//! Puts the columns that a header names into the standard order, and skips those that set files do
//! not use.

use std::borrow::Cow;

use super::cell::{begins_with_server, excerpt, is_formula_error, looks_like_number};
use super::cell_rows::{are_transactions, begins_row};
use super::keyed::open_parentheses;
use super::names::{Role, mentions, role_of};
use super::notes::is_note;
use super::{RowMistake, WarningKind, Warnings, invalid};
use crate::base::vec_map::VecMap;

/// The standard indexes of the columns for the live servers and for the contact servers.
const LIVE: usize = 2;
const CONTACTS: usize = 3;

/// The most columns that a header may name.
pub(super) const MOST_COLUMNS: usize = 1000;

/// What people and programs write into a field that has no value.
const NO_VALUE: [&str; 6] = ["n/a", "na", "nan", "null", "none", "<na>"];

/// The lists of servers, each with its standard column and the name that errors suggest.
const LISTS: [(Role, usize, &str); 2] =
    [(Role::Live, LIVE, "Live Servers"), (Role::Contacts, CONTACTS, "Contact Servers")];

/// Returns the names in the fields of a header, up to the last non-empty one. The list ends at the
/// first one beyond [`MOST_COLUMNS`].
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
    names.truncate(MOST_COLUMNS + 1);
    names
}

/// Returns the column that is named for the transactions. The `first` row must have one there,
/// because the line above it may also be a title.
pub(super) fn named_transaction(names: &[String], first: &[Cow<'_, str>]) -> Option<usize> {
    let has_number = first.first().is_some_and(|field| looks_like_number(field));
    let usual = first.get(usize::from(has_number));
    let has_usual_order = usual.is_some_and(|field| begins_row(field) && are_transactions(field));

    names.iter().zip(first).position(|(name, field)| {
        role_of(name) == Some(Role::Transaction)
            && (are_transactions(field) || begins_row(field) && !has_usual_order)
    })
}

/// Returns the second column, if the `first` row has its transaction there, and the `names` are
/// enough for a header of that row.
pub(super) fn usual_transaction(names: &[String], first: &[Cow<'_, str>]) -> Option<usize> {
    let [number, transaction, ..] = first else { return None };
    let names_all = first.iter().skip(names.len()).all(|field| field.is_empty());
    let is_header = names_all && !names.iter().any(|name| looks_like_number(name));
    (is_header && !begins_row(number) && begins_row(transaction)).then_some(1)
}

/// Returns the column that is named for the sets, if it has a number in the `first` row.
pub(super) fn numbered_sets(names: &[String], first: &[Cow<'_, str>]) -> Option<usize> {
    names
        .iter()
        .zip(first)
        .position(|(name, field)| role_of(name) == Some(Role::Set) && looks_like_number(field))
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
    /// Finds the set numbers of a table that has its transactions in the column `transaction`.
    ///
    /// A column that is named for the sets has them. It yields to the first column only in the
    /// usual order, and only if that column is named like `No`, or the `first` row has no number in
    /// the named one. `is_spread` tells that the transaction came from three columns, so that there
    /// is no usual order.
    pub(super) fn new(
        names: &[String],
        first: &[Cow<'_, str>],
        transaction: usize,
        is_spread: bool,
    ) -> LeadingColumns {
        let numbered = numbered_sets(names, first);
        let named = numbered.or_else(|| names.iter().position(|name| role_of(name) == Some(Role::Set)));

        let first_role = role_of(&names[0]);
        let may_be_first =
            transaction > 0 && matches!(first_role, None | Some(Role::Number | Role::Transaction));
        let is_first_usual = may_be_first && transaction == 1 && looks_like_number(&first[0]);
        let is_first_named = first_role == Some(Role::Number) && !is_spread;

        let (set, other_set) = match named {
            None => (may_be_first.then_some(0), None),
            Some(_) if is_first_usual && (is_first_named || numbered.is_none()) => (Some(0), named),
            Some(_) if is_first_usual => (named, Some(0)),
            Some(_) if transaction == 0 && numbered.is_none() => (None, None),
            Some(_) => (named, None),
        };
        LeadingColumns { set, transaction, other_set }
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
    /// The name and the role of each column. A name without a role may be in another language, so
    /// its column may hold anything.
    named: Vec<(String, Option<Role>)>,
    /// The first column of each role that occurs.
    first_of: VecMap<Role, usize>,
}

impl Columns {
    /// # Errors
    ///
    /// Two columns are named for the keys.
    pub(super) fn new(names: impl Iterator<Item = String>) -> Result<Columns, RowMistake> {
        let mut columns = Columns::default();
        for (at, name) in names.enumerate() {
            let role = match role_of(&name) {
                _ if at < LIVE => None,
                Some(list @ (Role::Live | Role::Contacts)) if columns.find(list).is_some() => {
                    Some(Role::OtherServers)
                }
                Some(Role::Key) if let Some(other) = columns.find(Role::Key) => {
                    let [one, other] = [&columns.named[other].0, &name].map(|name| excerpt(name));
                    let what = format!("the columns {one} and {other} are both named for the keys");
                    return Err(invalid(what, "one column of keys"));
                }
                role => role,
            };
            if let Some(role) = role.filter(|role| columns.find(*role).is_none()) {
                columns.first_of.insert(role, at);
            }
            columns.named.push((name, role));
        }
        Ok(columns)
    }

    /// Finds the lists in a header that has only spaces between its names. A line without a column
    /// for live servers may be a title, so it yields no columns.
    pub(super) fn from_words(header: &str) -> Result<Columns, RowMistake> {
        let is_list =
            |word: &&str| matches!(role_of(word), Some(Role::Live | Role::Contacts | Role::OtherServers));
        let lists = header.split(|c: char| !c.is_alphabetic()).filter(is_list);
        let columns = Columns::new([""; LIVE].into_iter().chain(lists).map(String::from))?;
        Ok(if columns.find(Role::Live).is_some() { columns } else { Columns::default() })
    }

    fn find(&self, role: Role) -> Option<usize> {
        self.first_of.get(&role).copied()
    }

    /// Takes the idempotency key out of the fields of a row. It is empty if there is none.
    ///
    /// # Errors
    ///
    /// The field may stand for a missing key. As a key, it would make equal payments count once.
    pub(super) fn take_key<'a>(&self, fields: &mut [Cow<'a, str>]) -> Result<Cow<'a, str>, RowMistake> {
        let key =
            self.find(Role::Key).and_then(|at| fields.get_mut(at)).map(std::mem::take).unwrap_or_default();
        let is_sign = !key.is_empty() && !key.contains(char::is_alphanumeric);
        if is_sign || is_formula_error(&key) || NO_VALUE.iter().any(|word| word.eq_ignore_ascii_case(&key)) {
            let what = format!("{} in the column of keys may mean that the row has none", excerpt(&key));
            return Err(invalid(what, "an empty field, or a real key"));
        }
        Ok(key)
    }

    /// Puts the fields of a row into the standard order: set number, transaction, live servers,
    /// contact servers, and then any other fields that the parser has to check. Fields in columns
    /// that set files do not use are dropped, with a warning for each column.
    pub(super) fn arrange<'a>(
        &self,
        fields: Vec<Cow<'a, str>>,
        line: usize,
        warnings: &mut Warnings,
    ) -> Result<Vec<Cow<'a, str>>, RowMistake> {
        if self.named.len() <= LIVE {
            return Ok(fields);
        }
        let mut arranged = vec![Cow::Borrowed(""); CONTACTS + 1];
        for (at, field) in fields.into_iter().enumerate().filter(|(_, field)| !field.is_empty()) {
            match self.place(at, &field)? {
                Place::Column(LIVE) if is_note(&field) => arranged.push(field),
                Place::Column(column) if arranged.get(column).is_some_and(|taken| taken.is_empty()) => {
                    arranged[column] = field
                }
                Place::Skipped(column) if !is_note(&field) => {
                    warnings.add(WarningKind::Column(column), line, || skipped(&self.named[column].0));
                }
                _ => arranged.push(field),
            }
        }
        Ok(arranged)
    }

    /// Returns the place for `field`, which is in column `at`.
    fn place(&self, at: usize, field: &str) -> Result<Place, RowMistake> {
        let Some((name, role)) = self.named.get(at) else {
            // A remark after the lists may contain separators, and so extend beyond the header's
            // last column.
            let last = self.named.len() - 1;
            let is_remark = last >= CONTACTS && matches!(self.named[last].1, None | Some(Role::Remark));
            return Ok(if is_remark { Place::Skipped(last) } else { Place::Column(at) });
        };

        match role {
            _ if at < LIVE || name.is_empty() => Ok(Place::Column(at)),
            Some(Role::Live) => Ok(Place::Column(LIVE)),
            Some(Role::Contacts) => Ok(Place::Column(CONTACTS)),
            // Rows may have one cell below the three names of a transfer, and then their lists.
            None | Some(Role::Part(_)) => self.place_by_position(at, field),
            Some(_) => Ok(Place::Skipped(at)),
        }
    }

    /// Returns the place for `field`, whose column has no known name.
    fn place_by_position(&self, at: usize, field: &str) -> Result<Place, RowMistake> {
        let has_bracket = field.starts_with(['[', '［']);
        let has_server = begins_with_server(field);
        let is_list = match at {
            // Outcomes depend on the list of live servers, so even a malformed one is not skipped.
            LIVE => self.find(Role::Live).is_none() && (has_bracket || has_server),
            CONTACTS => self.find(Role::Contacts).is_none() && has_bracket && has_server,
            _ => false,
        };

        let name = &self.named[at].0;
        for (role, column, usual_name) in LISTS {
            let may_be_meant = has_bracket && has_server && self.find(role).is_none() && mentions(name, role);
            if may_be_meant && column != at {
                let what = format!("the column {} may have the {}", excerpt(name), usual_name.to_lowercase());
                return Err(invalid(what, format!("the name {usual_name}, or one that does not suggest it")));
            }
        }
        Ok(if is_list { Place::Column(at) } else { Place::Skipped(at) })
    }
}

/// Where a field goes.
enum Place {
    /// Into this column of the standard order.
    Column(usize),
    /// Nowhere, because set files do not use this column of the header.
    Skipped(usize),
}

/// Returns the warning about a column that is not read.
pub(super) fn skipped(name: &str) -> String {
    match name {
        "" => "the column without a name is skipped".into(),
        name => format!("the column {} is skipped", excerpt(name)),
    }
}
