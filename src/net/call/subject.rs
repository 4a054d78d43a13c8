//! The frozen wire layout of the subject of a search.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::base::codec::encode_as;
use crate::ledger::fingerprint::RowHash;
use crate::ledger::{Account, AccountCursor, Filter, HoldCursor, Metadata, Selection, Stamp, Subject};

#[derive(Serialize, Deserialize)]
#[serde(rename = "Subject")]
enum FrozenSubject<'a> {
    Accounts {
        cursor: Cow<'a, AccountCursor>,
        count: usize,
    },
    Holds {
        cursor: Cow<'a, HoldCursor>,
        count: usize,
    },
    Books(Cow<'a, Filter>),
    Sum(Cow<'a, Filter>),
    Reference {
        text: Cow<'a, str>,
        selection: Selection,
    },
    Entry(Stamp),
    Original(Stamp),
    HeldTexts(Cow<'a, [(Account, String)]>),
    /// `Accounts` with the metadata of its cursor.
    AccountsWith {
        cursor: Cow<'a, AccountCursor>,
        count: usize,
        pairs: Cow<'a, Metadata>,
    },
    /// `Reference` with metadata. The reference may then be empty.
    EntriesWith {
        reference: Cow<'a, str>,
        pairs: Cow<'a, Metadata>,
        selection: Selection,
    },
    Imported {
        rows: Cow<'a, [RowHash]>,
        selection: Selection,
    },
}

encode_as!(Subject => FrozenSubject);

impl<'a> From<&'a Subject> for FrozenSubject<'a> {
    fn from(subject: &'a Subject) -> FrozenSubject<'a> {
        use Cow::Borrowed;

        match subject {
            Subject::Accounts { cursor, count } if cursor.pairs.is_empty() => {
                FrozenSubject::Accounts { cursor: Borrowed(cursor), count: *count }
            }
            Subject::Accounts { cursor, count } => FrozenSubject::AccountsWith {
                cursor: Borrowed(cursor),
                count: *count,
                pairs: Borrowed(&cursor.pairs),
            },
            Subject::Entries { reference, pairs, selection } if pairs.is_empty() => {
                FrozenSubject::Reference { text: Borrowed(reference), selection: *selection }
            }
            Subject::Entries { reference, pairs, selection } => FrozenSubject::EntriesWith {
                reference: Borrowed(reference),
                pairs: Borrowed(pairs),
                selection: *selection,
            },
            Subject::Imported { rows, selection } => {
                FrozenSubject::Imported { rows: Borrowed(rows), selection: *selection }
            }
            Subject::Holds { cursor, count } => {
                FrozenSubject::Holds { cursor: Borrowed(cursor), count: *count }
            }
            Subject::Books(filter) => FrozenSubject::Books(Borrowed(filter)),
            Subject::Sum(filter) => FrozenSubject::Sum(Borrowed(filter)),
            Subject::Entry(stamp) => FrozenSubject::Entry(*stamp),
            Subject::Original(stamp) => FrozenSubject::Original(*stamp),
            Subject::HeldTexts(keys) => FrozenSubject::HeldTexts(Borrowed(keys)),
        }
    }
}

impl From<FrozenSubject<'_>> for Subject {
    fn from(frozen: FrozenSubject<'_>) -> Subject {
        match frozen {
            FrozenSubject::Accounts { cursor, count } => {
                Subject::Accounts { cursor: cursor.into_owned(), count }
            }
            FrozenSubject::AccountsWith { cursor, count, pairs } => Subject::Accounts {
                cursor: AccountCursor { pairs: pairs.into_owned(), ..cursor.into_owned() },
                count,
            },
            FrozenSubject::Reference { text, selection } => Subject::reference(text, selection),
            FrozenSubject::EntriesWith { reference, pairs, selection } => {
                Subject::Entries { reference: reference.into_owned(), pairs: pairs.into_owned(), selection }
            }
            FrozenSubject::Holds { cursor, count } => Subject::Holds { cursor: cursor.into_owned(), count },
            FrozenSubject::Imported { rows, selection } => {
                Subject::Imported { rows: rows.into_owned(), selection }
            }
            FrozenSubject::Books(filter) => Subject::Books(filter.into_owned()),
            FrozenSubject::Sum(filter) => Subject::Sum(filter.into_owned()),
            FrozenSubject::Entry(stamp) => Subject::Entry(stamp),
            FrozenSubject::Original(stamp) => Subject::Original(stamp),
            FrozenSubject::HeldTexts(keys) => Subject::HeldTexts(keys.into_owned()),
        }
    }
}
