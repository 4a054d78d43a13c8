//! *Searches*: the queries that find accounts, reservations and entries.

use serde::{Deserialize, Serialize};

use crate::ledger::account::is_currency;
use crate::ledger::fingerprint::RowHash;
use crate::ledger::invalid::excerpt;
use crate::ledger::{
    Account, AccountCursor, Bookmark, Entry, HoldCursor, Invalid, ListedAccount, Metadata, Pairs, Query,
    Request, Scope, Selection, Stamp,
};

/// Selects accounts by their names, and sets the stamp at which their balances are read.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Filter {
    pub(crate) prefix: String,
    pub(crate) currency: Option<String>,
    pub(crate) at: Option<Stamp>,
}

impl Filter {
    pub(crate) fn selects(&self, account: &Account) -> bool {
        account.as_str().starts_with(&self.prefix)
            && self.currency.as_ref().is_none_or(|currency| currency == account.currency())
    }

    /// Refuses a filter that no name can pass, because an empty answer would hide the mistake.
    fn check(&self) -> Result<(), Invalid> {
        if self.prefix.len() > Account::MAX_BYTES || self.prefix.contains(char::is_control) {
            return Err(Invalid::Syntax(format!(
                "a prefix is the beginning of a name, so it has at most {} bytes and no control characters",
                Account::MAX_BYTES
            )));
        }
        match self.currency.as_ref().map(String::as_bytes) {
            Some(wrong) if !is_currency(wrong) => Err(Invalid::Syntax(format!(
                "'{}' is no currency; write it in capitals, as in EUR",
                excerpt(wrong)
            ))),
            _ => Ok(()),
        }
    }
}

/// The things that a search looks for.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Subject {
    /// At most `count` accounts of one shard, without `world`.
    Accounts { cursor: AccountCursor, count: usize },
    /// At most `count` open reservations of one founding shard and the shards that have split from
    /// it.
    Holds { cursor: HoldCursor, count: usize },
    /// The totals of each currency, over the accounts that the filter selects.
    Books(Filter),
    /// Like `Books`, without `world`.
    Sum(Filter),
    /// The entries that have all `pairs` in their metadata, and the `reference`. One of the two may
    /// be empty.
    Entries { reference: String, pairs: Metadata, selection: Selection },
    /// The entries whose fingerprints name one of these rows (L14). A hash may also stand for the
    /// [entries under a key](super::fingerprint::for_key), or for the
    /// [undo of a key](super::reversal::original_hash).
    Imported { rows: Vec<RowHash>, selection: Selection },
    /// The entry with this stamp.
    Entry(Stamp),
    /// Like `Entry`, for the entry that a reversal undoes. If the user may not see all of its
    /// transfers, the answer is `Hidden` instead of a part of the entry (L8).
    Original(Stamp),
    /// The memos and references of the `HOLD`s under these keys, which their posts and voids
    /// inherit. Only coordinators send this.
    HeldTexts(Vec<(Account, String)>),
}

impl Subject {
    /// The entries that have a reference.
    pub(crate) fn reference(text: impl Into<String>, selection: Selection) -> Subject {
        Subject::Entries { reference: text.into(), pairs: Metadata::default(), selection }
    }

    /// The pairs that the metadata of each result has.
    pub(crate) fn pairs(&self) -> Pairs<'_> {
        match self {
            Subject::Entries { pairs, .. } => pairs.pairs(),
            Subject::Accounts { cursor, .. } => cursor.pairs.pairs(),
            _ => Pairs::default(),
        }
    }

    pub(crate) fn check(&self) -> Result<(), Invalid> {
        self.pairs().check()?;
        match self {
            _ if self.pairs().has_removals() => {
                Err(Invalid::Syntax("a search needs a value for each name; give it one".into()))
            }
            Subject::Entries { reference, pairs, .. }
                if reference.len() > Request::MAX_REFERENCE_BYTES
                    || reference.is_empty() && pairs.is_empty() =>
            {
                Err(Invalid::reference_length(reference.len()))
            }
            Subject::HeldTexts(keys) if keys.len() > Query::MAX_ACCOUNTS => {
                Err(Invalid::Syntax("this query names more captures than a page can hold; name fewer".into()))
            }
            Subject::Imported { rows, .. } if rows.len() > Query::MAX_ACCOUNTS => {
                Err(Invalid::Syntax("this query names more rows than a page can hold; name fewer".into()))
            }
            _ => self.filter().map_or(Ok(()), Filter::check),
        }
    }

    pub(super) fn filter(&self) -> Option<&Filter> {
        match self {
            Subject::Accounts { cursor, .. } => Some(&cursor.filter),
            Subject::Books(filter) | Subject::Sum(filter) => Some(filter),
            _ => None,
        }
    }
}

/// A search of the whole bank. A gateway narrows it to the accounts of its user.
impl From<Subject> for Query {
    fn from(subject: Subject) -> Query {
        Query::Search(subject, Scope::default())
    }
}

/// One shard's answer to a list: consecutive accounts or consecutive open reservations.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct List {
    pub(crate) at: Stamp,
    pub(crate) accounts: Vec<ListedAccount>,
    pub(crate) holds: Vec<Entry>,
    pub(crate) next: Option<Bookmark>,
}

impl List {
    /// The most items on a page.
    pub(crate) const MAX_ITEMS: usize = Query::MAX_ACCOUNTS;

    pub(crate) fn empty(at: Stamp) -> List {
        List { at, accounts: Vec::new(), holds: Vec::new(), next: None }
    }
}

/// A complete page of a list, and the cursor of the next one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Listed {
    Accounts(Vec<ListedAccount>, Option<AccountCursor>),
    Holds(Vec<Entry>, Option<HoldCursor>),
}

impl Listed {
    pub(crate) fn next(&self) -> Option<String> {
        match self {
            Listed::Accounts(_, next) => next.as_ref().map(ToString::to_string),
            Listed::Holds(_, next) => next.as_ref().map(ToString::to_string),
        }
    }
}
