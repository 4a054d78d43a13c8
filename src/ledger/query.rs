//! Queries about the history of named accounts, and their answers.
//!
//! Every answer is final: it covers only stamps up to which the accounts are *settled*, which means
//! that no new transaction can get such a stamp (J4).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::base::types::{MAX_KEY_BYTES, ShardId};
use crate::ledger::{Account, Entry, Labels, Limit, List, Metadata, Pairs, Scope, Stamp, State, Subject};

/// A part of a statement or of the journal.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Selection {
    /// The range includes both `from` and `to`.
    pub(crate) from: Stamp,
    pub(crate) to: Stamp,
    pub(crate) count: usize,
    pub(crate) is_reversed: bool,
}

impl Selection {
    /// Everything, oldest first.
    pub const ALL: Selection =
        Selection { from: Stamp::ZERO, to: Stamp::MAX, count: usize::MAX, is_reversed: false };

    /// The first entry of a nanosecond.
    pub(crate) fn at_time(nanos: u64) -> Selection {
        Selection::ALL.from(Stamp::new(nanos, ShardId(0))).to(Stamp::last_of(nanos)).count(1)
    }

    /// Leaves out the entries before this stamp.
    #[must_use]
    pub fn from(self, from: Stamp) -> Selection {
        Selection { from, ..self }
    }

    /// Leaves out the entries up to this stamp, such as the last one that a consumer has seen.
    #[must_use]
    pub fn after(self, last: Stamp) -> Selection {
        self.from(last.next())
    }

    /// Leaves out the entries after this stamp.
    #[must_use]
    pub fn to(self, to: Stamp) -> Selection {
        Selection { to, ..self }
    }

    /// Takes at most `count` entries.
    #[must_use]
    pub fn count(self, count: usize) -> Selection {
        Selection { count, ..self }
    }

    /// Takes the newest entries first.
    #[must_use]
    pub fn reversed(self) -> Selection {
        Selection { is_reversed: true, ..self }
    }
}

/// The first entries of a [`Selection`], as many as fit into one message.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Page {
    pub entries: Vec<Entry>,
    /// The stamp up to which the history was final. Later entries are not part of the answer.
    pub settled: Stamp,
    /// Whether the page is truncated, because more entries would not fit. Reaching the selection's
    /// count does not set this.
    pub is_truncated: bool,
}

impl Page {
    /// The size of the entries at which a page is truncated. A page has at least one entry.
    pub(crate) const MAX_BYTES: usize = 200_000;

    /// Merges the pages that all shards returned for one selection.
    ///
    /// If every page begins with a restore entry from before the selection, the reader's cursor
    /// points into history that the restore dropped. The reader then gets that entry alone (J5).
    pub(crate) fn merge(mut pages: Vec<Page>, selection: &Selection, settled: Stamp) -> Page {
        let is_early = |entry: &Entry| entry.stamp < selection.from;
        if pages.iter().all(|page| page.entries.first().is_some_and(is_early))
            && let Some(mut page) = pages.pop()
        {
            page.entries.truncate(1);
            return Page { is_truncated: false, settled, ..page };
        }
        for page in &mut pages {
            page.entries.retain(|entry| !is_early(entry));
        }
        let is_before = |one: Stamp, other: Stamp| one != other && (one < other) != selection.is_reversed;
        // A shard whose page was truncated may have more entries after its last one.
        let ends = pages.iter().filter(|page| page.is_truncated).filter_map(|page| page.entries.last());
        let end = ends
            .map(|entry| entry.stamp)
            .reduce(|one, other| if is_before(one, other) { one } else { other });
        let mut lists = pages.into_iter().map(|page| page.entries);
        let mut entries = lists.next().unwrap_or_default();
        entries.extend(lists.flatten());
        entries.retain(|entry| end.is_none_or(|end| !is_before(end, entry.stamp)));

        // The sort merges the pages, and leaves the parts of an entry in the order of the shards.
        entries.sort_by_key(|entry| entry.stamp);
        entries.dedup_by(|part, first| {
            let is_same = part.stamp == first.stamp;
            if is_same {
                first.join(std::mem::replace(part, Entry::new(first.stamp, first.kind)));
            }
            is_same
        });
        if selection.is_reversed {
            entries.reverse();
        }
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            bytes += entry.bytes();
            bytes <= Page::MAX_BYTES
        };
        let fitting = entries.iter().take_while(fits).count().max(1);
        let is_truncated = end.is_some() || fitting < entries.len();
        entries.truncate(fitting.min(selection.count));
        Page { is_truncated: is_truncated && entries.len() < selection.count, entries, settled }
    }
}

/// The position at which a listing of all accounts continues.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct ListCursor {
    pub shard: ShardId,
    pub position: u32,
}

impl ListCursor {
    pub const FIRST: ListCursor = ListCursor { shard: ShardId(1), position: 0 };
}

/// A query about history. Without `at`, it sees everything that was acknowledged before the query
/// was sent.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Query {
    /// The lines of an account other than `world`.
    Statement {
        account: Account,
        selection: Selection,
    },
    /// The lines of the requests under one key.
    Lookup {
        account: Account,
        key: String,
    },
    /// The entries of the whole bank. While no shard's time has reached the selection, the answer
    /// waits for at most `wait_ms`. It may come sooner and still be empty.
    Stream {
        selection: Selection,
        wait_ms: u64,
    },
    Balances {
        accounts: Vec<Account>,
        at: Option<Stamp>,
    },
    /// The [`Totals`] of every currency.
    Books,
    /// Some accounts of one shard, in the order of their opening.
    Accounts {
        first: ListCursor,
        at: Option<Stamp>,
    },
    /// A search, list or sum. The gateway sets the scope from the user's rights, whatever a program
    /// sends (U3).
    Search(Subject, Scope),
}

impl Query {
    /// The most accounts in [`Query::Balances`], and in the answer to [`Query::Accounts`].
    pub const MAX_ACCOUNTS: usize = 1000;
    /// The most currencies in the answer to [`Query::Books`].
    pub const MAX_CURRENCIES: usize = 4000;

    /// Whether the query is within its limits. The code that builds a query gives users the
    /// detailed error.
    pub(crate) fn is_valid(&self) -> bool {
        match self {
            Query::Statement { account, .. } => !account.is_world(),
            Query::Lookup { account, key } => !account.is_world() && (1..=MAX_KEY_BYTES).contains(&key.len()),
            Query::Balances { accounts, .. } => (1..=Query::MAX_ACCOUNTS).contains(&accounts.len()),
            Query::Stream { .. } | Query::Books | Query::Accounts { .. } => true,
            Query::Search(subject, _) => subject.check().is_ok(),
        }
    }

    /// The accounts that the query reads, or `None` if it may read any of them.
    pub(crate) fn accounts(&self) -> Option<&[Account]> {
        match self {
            Query::Statement { account, .. } | Query::Lookup { account, .. } => {
                Some(std::slice::from_ref(account))
            }
            Query::Balances { accounts, .. } => Some(accounts),
            Query::Search(Subject::Holds { cursor, .. }, _) => {
                cursor.payer.as_ref().map(std::slice::from_ref)
            }
            Query::Stream { .. } | Query::Books | Query::Accounts { .. } | Query::Search(..) => None,
        }
    }

    /// Whether the query reads `world` or the whole bank.
    pub(crate) fn reads_everything(&self) -> bool {
        self.accounts().is_none_or(|accounts| accounts.iter().any(Account::is_world))
    }

    /// Returns the start of an open-ended stream if it is a cursor, which is the stamp of an entry
    /// or the one directly after it. A start that was given as a time has the shard 0, and yields
    /// `None`.
    pub(crate) fn cursor(&self) -> Option<Stamp> {
        let Query::Stream { selection: Selection { from, to, count: 1.., is_reversed: false }, .. } = *self
        else {
            return None;
        };
        (to >= Stamp::MAX && (1..u16::MAX).contains(&from.shard().0)).then_some(from)
    }

    /// Returns the stamp of an entry on which the answer depends: the entry that is asked for, the
    /// point at which balances are read, or the only bound of a range. Only its time is exact.
    pub(crate) fn named_stamp(&self) -> Option<Stamp> {
        let stamp = match (self, self.selection()) {
            (Query::Search(Subject::Entry(stamp) | Subject::Original(stamp), _), _) => return Some(*stamp),
            (_, Some(Selection { from: Stamp::ZERO, to, .. })) => Some(to.next()),
            (_, Some(selection)) => (selection.to >= Stamp::MAX).then_some(selection.from),
            (_, None) => self.at(),
        };
        stamp.filter(|stamp| !stamp.is_time())
    }

    /// The stamp at which the query reads, if it specifies one.
    pub(crate) fn at(&self) -> Option<Stamp> {
        match self {
            Query::Balances { at, .. } | Query::Accounts { at, .. } => *at,
            Query::Search(subject, _) => subject.filter()?.at,
            _ => None,
        }
    }

    /// The prefix of the names that the query selects, unless it is empty.
    pub(crate) fn prefix(&self) -> Option<&str> {
        let Query::Search(subject, _) = self else { return None };
        Some(subject.filter()?.prefix.as_str()).filter(|prefix| !prefix.is_empty())
    }

    /// The pairs of metadata that the query searches for.
    pub(crate) fn pairs(&self) -> Pairs<'_> {
        if let Query::Search(subject, _) = self { subject.pairs() } else { Pairs::default() }
    }

    pub(crate) fn is_sum(&self) -> bool {
        matches!(self, Query::Search(Subject::Sum(_), _))
    }

    /// The range of the entries, if the query has one.
    pub(crate) fn selection(&self) -> Option<Selection> {
        match *self {
            Query::Statement { selection, .. }
            | Query::Stream { selection, .. }
            | Query::Search(Subject::Entries { selection, .. } | Subject::Imported { selection, .. }, _) => {
                Some(selection)
            }
            Query::Search(Subject::Entry(stamp) | Subject::Original(stamp), _) => {
                Some(Selection::ALL.from(stamp).to(stamp))
            }
            _ => None,
        }
    }

    /// The range of a query whose answer may have several pages.
    pub(super) fn selection_mut(&mut self) -> Option<&mut Selection> {
        match self {
            Query::Statement { selection, .. }
            | Query::Stream { selection, .. }
            | Query::Search(Subject::Entries { selection, .. } | Subject::Imported { selection, .. }, _) => {
                Some(selection)
            }
            _ => None,
        }
    }

    /// The last stamp that can matter for the answer.
    pub(crate) fn end(&self) -> Stamp {
        self.selection().map(|selection| selection.to).or(self.at()).unwrap_or(Stamp::MAX)
    }

    /// Returns the query for the entries after `page`, if that was truncated.
    pub fn rest(&self, page: &Page) -> Option<Query> {
        let last = page.entries.last().filter(|_| page.is_truncated)?.stamp;
        let mut rest = self.clone();
        let selection = rest.selection_mut()?;
        selection.count -= page.entries.len();
        *selection = match selection.is_reversed {
            true => selection.to(last.previous()),
            // The rest ends where the first page would have ended, so paging finishes however busy
            // the bank is.
            false => selection.after(last).to(selection.to.min(page.settled)),
        };
        Some(rest)
    }
}

/// The balances of some accounts at one stamp, including reserved money.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Balances {
    pub at: Stamp,
    /// The balances, in the order of the accounts in the query.
    pub balances: Vec<i128>,
}

/// The totals of each currency at one stamp. A filter or a user's rights may limit them to some
/// currencies or accounts.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Books {
    pub at: Stamp,
    pub currencies: BTreeMap<String, Totals>,
}

/// The money of one currency, counted in two ways that give the same result (L2).
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Totals {
    /// The net amount that has come from `world`.
    pub issued: i128,
    /// The sum of the balances of all other accounts, whether the money is reserved or not.
    pub held: i128,
}

/// An account as it was at some stamp.
///
/// The form that serde gives it is frozen, and lacks the [metadata](ListedAccount::metadata).
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListedAccount {
    pub account: Account,
    pub balance: i128,
    pub limit: Limit,
    pub state: State,
    #[serde(skip)]
    pub(crate) labels: Labels,
}

impl ListedAccount {
    pub(crate) const FIELDS: [&str; 4] = ["account", "balance", "limit", "state"];

    pub fn metadata(&self) -> Metadata {
        self.labels.metadata().into()
    }

    /// An upper bound for the size of the account in a message.
    pub(crate) fn bytes(&self) -> usize {
        Reading::ITEM_BYTES + self.account.as_bytes().len() + self.labels.section().0.len()
    }

    /// The text of each of the [fields](ListedAccount::FIELDS).
    pub(crate) fn texts(&self) -> [String; 4] {
        [self.account.to_string(), self.balance.to_string(), self.limit.to_string(), self.state.to_string()]
    }

    pub(crate) fn to_json(&self) -> serde_json::Value {
        let mut object = ListedAccount::FIELDS.into_iter().zip(self.texts()).collect();
        self.labels.add_to_json(&mut object);
        object
    }
}

/// The answer to a [`Query`].
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Reading {
    /// For a statement, a look-up, the stream, and searches for entries.
    Page(Page),
    Balances(Balances),
    Books(Books),
    /// A page of accounts without `world`. It may be empty although the listing continues.
    Accounts {
        at: Stamp,
        accounts: Vec<ListedAccount>,
        next: Option<ListCursor>,
    },
    List(List),
    /// The user may not see all transfers of a [`Subject::Original`].
    Hidden,
    /// A [`Subject::Original`] of which some transfers are missing, with the hash of its whole
    /// request.
    Partial(Page, u128),
}

impl Reading {
    /// An upper bound for the size of a balance or a total in a message, without its name.
    pub(crate) const ITEM_BYTES: usize = 48;

    /// The stamp up to which the history in the answer is final.
    pub(crate) fn at(&self) -> Stamp {
        match self {
            Reading::Page(page) | Reading::Partial(page, _) => page.settled,
            Reading::Balances(Balances { at, .. })
            | Reading::Books(Books { at, .. })
            | Reading::Accounts { at, .. }
            | Reading::List(List { at, .. }) => *at,
            Reading::Hidden => Stamp::ZERO,
        }
    }

    /// An upper bound for the size of the answer's items in a message.
    pub(crate) fn bytes(&self) -> usize {
        let of_entries = |entries: &[Entry]| entries.iter().map(Entry::bytes).sum::<usize>();
        let of_accounts =
            |accounts: &[ListedAccount]| accounts.iter().map(ListedAccount::bytes).sum::<usize>();

        match self {
            Reading::Page(page) | Reading::Partial(page, _) => of_entries(&page.entries),
            Reading::Balances(all) => Reading::ITEM_BYTES * all.balances.len(),
            Reading::Books(books) => {
                (Reading::ITEM_BYTES + Account::MAX_CURRENCY_BYTES) * books.currencies.len()
            }
            Reading::Accounts { accounts, .. } => of_accounts(accounts),
            Reading::List(list) => of_accounts(&list.accounts) + of_entries(&list.holds),
            Reading::Hidden => 0,
        }
    }
}

/// The reason why a query about history has no answer.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Unread {
    #[error("{0} was never opened; check the spelling, or open it")]
    UnknownAccount(Account),
    #[error(
        "that time is still in the future by the bank's clock; choose an earlier one, or none for the present"
    )]
    Future,
    #[error(
        "the bank has more than {} currencies; ask for the books of one currency, or for the sum of a longer prefix",
        Query::MAX_CURRENCIES
    )]
    TooManyCurrencies,
    #[error("shard {0} has no majority; ask again when its servers are back")]
    NoMajority(ShardId),
    #[error("shard {0} still waits for the outcome of a transaction, or for disk space; ask again later")]
    Unsettled(ShardId),
    #[error(
        "the leader of shard {0} is still fetching or indexing a part of its journal, or cannot read its cold directory; ask again later"
    )]
    Incomplete(ShardId),
    #[error("shard {0} has too many queries on its journal; ask again later")]
    Busy(ShardId),
    /// No entry has the stamp, and imported entries follow it.
    #[error(
        "this stamp belongs to the bank from which this one was copied; for a payment, look up its account and key \
         to get the new stamp; for a cursor, read the original to its end, and continue here after the last \
         imported entry"
    )]
    Copied,
}

impl Unread {
    /// Whether the cause lies in the bank and will pass, so that the same query is worth repeating.
    /// It is false for a time in the future, which is treated as a mistake.
    pub fn is_temporary(&self) -> bool {
        !matches!(
            self,
            Unread::UnknownAccount(_) | Unread::Future | Unread::TooManyCurrencies | Unread::Copied
        )
    }
}
