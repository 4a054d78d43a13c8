//! Statements, past balances and the stream of a bank's named accounts.

use std::sync::Arc;
use std::time::Duration;

use crate::base::types::MAX_KEY_BYTES;
use crate::client::{Bank, Error};
use crate::gateway::results::Fetched;
use crate::ledger::read::Read;
use crate::ledger::{
    Account, Balances, Books, Entry, Invalid, ListCursor, ListedAccount, Page, Query, Reading, Selection,
    Stamp,
};
use crate::two_phase::Op;

impl Bank {
    /// The lines of an account. They include every transaction that was acknowledged before the
    /// call, and no line with a lower stamp than the last one is ever added.
    ///
    /// # Errors
    ///
    /// [`Error::Declined`] if nobody has opened the account, [`Error::Invalid`] for `world`,
    /// [`Error::Unread`] if the bank could not answer until the time-out, and otherwise those of
    /// [`Bank::account`].
    pub fn statement(&self, account: &Account, selection: Selection) -> Result<Vec<Entry>, Error> {
        Ok(self.all_pages(Query::Statement { account: not_world(account)?, selection })?.entries)
    }

    /// The lines of the requests that have taken effect under a key of an account, however long
    /// ago. There are two if a reservation has ended.
    ///
    /// # Errors
    ///
    /// Those of [`Bank::statement`].
    pub fn lookup_key(&self, account: &Account, key: &str) -> Result<Vec<Entry>, Error> {
        if !(1..=MAX_KEY_BYTES).contains(&key.len()) {
            return Err(Invalid::KeyLength { bytes: key.len() }.into());
        }
        Ok(self.all_pages(Query::Lookup { account: not_world(account)?, key: key.into() })?.entries)
    }

    /// The entries of the whole bank, in the order of their stamps. Every server gives the same
    /// sequence, so the stamp of the last entry is all that a consumer has to remember. A large
    /// journal is read in several calls, with [`Selection::count`] and [`Selection::after`].
    ///
    /// # Errors
    ///
    /// [`Error::Unread`] while any shard has no majority, and otherwise those of [`Bank::account`].
    pub fn journal(&self, selection: Selection) -> Result<Vec<Entry>, Error> {
        self.follow(selection, Duration::ZERO)
    }

    /// Like [`Bank::journal`], but waits for an entry if there is none yet, at most for `patience`.
    ///
    /// # Errors
    ///
    /// Those of [`Bank::journal`].
    pub fn follow(&self, selection: Selection, patience: Duration) -> Result<Vec<Entry>, Error> {
        let read = Read::unlimited(Query::Stream { selection, wait_ms: 0 }, Some(patience));
        Ok(self.read_pages(read)?.entries)
    }

    /// A stamp that follows everything that was acknowledged before the call. No transaction will
    /// ever get it or a lower one.
    ///
    /// # Errors
    ///
    /// Those of [`Bank::journal`].
    pub fn present(&self) -> Result<Stamp, Error> {
        Ok(self.all_pages(Query::Stream { selection: Selection::ALL.count(0), wait_ms: 0 })?.settled)
    }

    /// The balances of up to 1000 accounts at one moment: `at`, or else the present.
    ///
    /// # Errors
    ///
    /// [`Error::Unread`] also if `at` is in the future, and otherwise those of [`Bank::statement`].
    pub fn balances(&self, accounts: &[Account], at: Option<Stamp>) -> Result<Balances, Error> {
        let query = Query::Balances { accounts: accounts.to_vec(), at };
        if !query.is_valid() {
            let given = accounts.len();
            let most = Query::MAX_ACCOUNTS;
            return Err(Invalid::Syntax(format!("{given} accounts; ask for 1 to {most} at once")).into());
        }
        match self.query(query)? {
            Reading::Balances(balances) => Ok(balances),
            other => unreachable!("a gateway answers a question for balances with {other:?}"),
        }
    }

    /// The trial balance: for each currency, the money from `world` and the sum of all accounts.
    ///
    /// # Errors
    ///
    /// Those of [`Bank::journal`].
    pub fn books(&self) -> Result<Books, Error> {
        self.totals(Query::Books)
    }

    pub(super) fn totals(&self, query: Query) -> Result<Books, Error> {
        match self.query(query)? {
            Reading::Books(books) => Ok(books),
            other => unreachable!("a gateway answers a question for the books with {other:?}"),
        }
    }

    /// All accounts except `world`, as they were at one moment: `at`, or else the present. They are
    /// fetched as the iterator advances, which ends after an error.
    ///
    /// The errors are those of [`Bank::balances`].
    pub fn named_accounts(
        &self,
        at: Option<Stamp>,
    ) -> impl Iterator<Item = Result<ListedAccount, Error>> + '_ {
        let mut query = Some(Query::Accounts { first: ListCursor::FIRST, at });
        let pages = std::iter::from_fn(move || {
            Some(match self.query(query.take()?) {
                Ok(Reading::Accounts { at, accounts, next }) => {
                    query = next.map(|first| Query::Accounts { first, at: Some(at) });
                    accounts.into_iter().map(Ok).collect()
                }
                Ok(other) => unreachable!("a gateway answers a question for accounts with {other:?}"),
                Err(error) => vec![Err(error)],
            })
        });
        pages.flatten()
    }

    pub(super) fn all_pages(&self, query: Query) -> Result<Page, Error> {
        self.read_pages(Read::unlimited(query, None))
    }

    /// Asks until an answer is whole. Each page has its own time-out.
    fn read_pages(&self, mut read: Read) -> Result<Page, Error> {
        let began = self.now();
        let mut entries = Vec::new();
        loop {
            let page = match self.query(read.question(self.now() - began))? {
                Reading::Page(page) => page,
                other => unreachable!("a gateway answers a question for entries with {other:?}"),
            };
            let goes_on = read.advance(&page).expect("the library's reads have no limit");
            entries.extend(page.entries);
            if !goes_on {
                return Ok(Page { entries, ..page });
            }
        }
    }

    /// Repeats a question while it may yet get an answer.
    pub(crate) fn query(&self, query: Query) -> Result<Reading, Error> {
        match self.ask(Op::Query(Arc::new(query)), self.deadline())? {
            Fetched::Past(reading) => Ok(*reading),
            other => unreachable!("a gateway answers a question with {other:?}"),
        }
    }
}

fn not_world(account: &Account) -> Result<Account, Invalid> {
    if account.is_world() { Err(Invalid::World(account.clone())) } else { Ok(account.clone()) }
}
