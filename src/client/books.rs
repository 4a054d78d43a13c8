//! Reads the history of named accounts: statements, past balances, totals and the journal.
//!
//! A *stamp* is the time and the number of a transaction, and orders all entries.

use std::sync::Arc;
use std::time::Duration;

use crate::base::types::MAX_KEY_BYTES;
use crate::calls::Op;
use crate::calls::results;
use crate::client::{Bank, Error};
use crate::ledger::read::Read;
use crate::ledger::{
    Account, Balances, Books, Entry, Invalid, ListCursor, ListedAccount, Page, Query, Reading, Selection,
    Stamp,
};

impl Bank {
    /// Returns the statement lines of an account. They include every transaction that was
    /// acknowledged before the call. No line is ever added later with a lower stamp than the last
    /// line.
    ///
    /// # Errors
    ///
    /// [`Error::Declined`] if the account has not been opened, [`Error::Invalid`] for `world`,
    /// [`Error::Unread`] if the bank could not answer before the timeout, and otherwise the same as
    /// for [`Bank::account`].
    pub fn statement(&self, account: &Account, selection: Selection) -> Result<Vec<Entry>, Error> {
        Ok(self.all_pages(Query::Statement { account: not_world(account)?, selection })?.entries)
    }

    /// Returns the statement lines of the requests that took effect under an idempotency key of
    /// `account`, however long ago. A reservation that has ended has two lines.
    ///
    /// # Errors
    ///
    /// Fails like [`Bank::statement`].
    pub fn lookup_key(&self, account: &Account, key: &str) -> Result<Vec<Entry>, Error> {
        if !(1..=MAX_KEY_BYTES).contains(&key.len()) {
            return Err(Invalid::KeyLength { bytes: key.len() }.into());
        }
        Ok(self.all_pages(Query::Lookup { account: not_world(account)?, key: key.into() })?.entries)
    }

    /// Like [`Bank::lookup_key`] for many valid keys, whose queries are under way together. Only
    /// the first page of each answer is returned.
    #[doc(hidden)]
    pub fn lookup_keys<'a, K: AsRef<str>>(
        &self,
        keys: impl IntoIterator<Item = (&'a Account, K)>,
    ) -> Vec<Result<Vec<Entry>, Error>> {
        let query = |(account, key): (&Account, K)| Query::Lookup {
            account: account.clone(),
            key: key.as_ref().into(),
        };
        let ops = Vec::from_iter(keys.into_iter().map(|key| Op::Query(Arc::new(query(key)))));
        let entries = |reading| match reading {
            Reading::Page(page) => page.entries,
            _ => unreachable!("a gateway answers a lookup with a page"),
        };

        let readings = self.call(&ops, self.deadline().into(), |op, outcome, _| {
            results::of_read(op, outcome)?.into_reading()
        });
        readings.into_iter().map(|reading| reading.map(entries)).collect()
    }

    /// Returns the entries of the whole bank, in the order of their stamps. Every server returns
    /// the same sequence, so a consumer only has to remember the stamp of the last entry. Read a
    /// large journal in several calls, with [`Selection::count`] and [`Selection::after`].
    ///
    /// # Errors
    ///
    /// [`Error::Unread`] while any shard has no majority, and otherwise the same as for
    /// [`Bank::account`].
    pub fn journal(&self, selection: Selection) -> Result<Vec<Entry>, Error> {
        self.follow(selection, Duration::ZERO)
    }

    /// Like [`Bank::journal`], but waits up to `max_wait` for an entry if there is none yet.
    ///
    /// # Errors
    ///
    /// The same as for [`Bank::journal`].
    pub fn follow(&self, selection: Selection, max_wait: Duration) -> Result<Vec<Entry>, Error> {
        let read = Read::unlimited(Query::Stream { selection, wait_ms: 0 }, Some(max_wait));
        Ok(self.read_pages(read)?.entries)
    }

    /// Returns a stamp for the current time. It follows everything that was acknowledged before the
    /// call, and no future transaction gets this stamp or a lower one.
    ///
    /// # Errors
    ///
    /// The same as for [`Bank::journal`].
    pub fn present(&self) -> Result<Stamp, Error> {
        Ok(self.all_pages(Query::Stream { selection: Selection::ALL.count(0), wait_ms: 0 })?.settled)
    }

    /// Returns the balances of up to 1000 accounts at one point in time: at the stamp `at`, or at
    /// the current time if it is `None`.
    ///
    /// # Errors
    ///
    /// Fails like [`Bank::statement`], and with [`Error::Unread`] if `at` is in the future.
    pub fn balances(&self, accounts: &[Account], at: Option<Stamp>) -> Result<Balances, Error> {
        let query = Query::Balances { accounts: accounts.to_vec(), at };
        if !query.is_valid() {
            let given = accounts.len();
            let most = Query::MAX_ACCOUNTS;
            return Err(Invalid::Syntax(format!("{given} accounts; ask for 1 to {most} at once")).into());
        }
        match self.query(query)? {
            Reading::Balances(balances) => Ok(balances),
            other => unreachable!("a gateway answers a query for balances with {other:?}"),
        }
    }

    /// Returns the trial balance: for each currency, the money that came from `world` and the sum
    /// of all accounts.
    ///
    /// # Errors
    ///
    /// The same as for [`Bank::journal`].
    pub fn books(&self) -> Result<Books, Error> {
        self.totals(Query::Books)
    }

    /// Sends a query whose answer is a trial balance.
    pub(super) fn totals(&self, query: Query) -> Result<Books, Error> {
        match self.query(query)? {
            Reading::Books(books) => Ok(books),
            other => unreachable!("a gateway answers a query for the books with {other:?}"),
        }
    }

    /// Lists all named accounts except `world`, as they were at one point in time: at the stamp
    /// `at`, or at the current time if it is `None`. The iterator fetches the accounts as it
    /// advances, and ends after an error.
    ///
    /// The errors are the same as for [`Bank::balances`].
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
                Ok(other) => unreachable!("a gateway answers a query for accounts with {other:?}"),
                Err(error) => vec![Err(error)],
            })
        });
        pages.flatten()
    }

    pub(super) fn all_pages(&self, query: Query) -> Result<Page, Error> {
        self.read_pages(Read::unlimited(query, None))
    }

    /// Fetches pages until `read` is complete, and joins their entries. Each page has its own
    /// timeout.
    fn read_pages(&self, mut read: Read) -> Result<Page, Error> {
        let began = self.now();
        let mut entries = Vec::new();
        loop {
            let page = match self.query(read.next_query(self.now() - began))? {
                Reading::Page(page) => page,
                other => unreachable!("a gateway answers a query for entries with {other:?}"),
            };
            let has_more = read.advance(&page).expect("the library's reads have no limit");
            entries.extend(page.entries);
            if !has_more {
                return Ok(Page { entries, ..page });
            }
        }
    }

    /// Sends `query` for a single answer or page, and retries it after temporary failures until the
    /// timeout.
    pub(crate) fn query(&self, query: Query) -> Result<Reading, Error> {
        let answer = self.fetch(Op::Query(Arc::new(query)), self.deadline())?;
        Ok(answer.into_reading().expect("a gateway answers a query with its reading"))
    }
}

/// Returns a copy of `account`, or an error if it is `world`.
fn not_world(account: &Account) -> Result<Account, Invalid> {
    if account.is_world() { Err(Invalid::World(account.clone())) } else { Ok(account.clone()) }
}
