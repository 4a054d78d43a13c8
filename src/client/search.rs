//! Searches named accounts, their reservations and their entries, and reverses an entry.

use std::collections::BTreeMap;

use crate::client::{Bank, Error};
use crate::ledger::fingerprint::RowHash;
use crate::ledger::read::Read;
use crate::ledger::reversal::{Irreversible, Reversal};
use crate::ledger::{
    AccountCursor, Books, Entry, Filter, HoldCursor, Invalid, Listed, ListedAccount, Metadata, Query,
    Reading, Request, Selection, Stamp, Subject,
};

impl Bank {
    /// Returns a page of up to `count` accounts, and the cursor of the next page if there is one.
    /// `count` is capped at 1000. All pages show the same point in time. They contain only the
    /// accounts that the user may read, and never `world`.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if no name can match the filter, and otherwise the same as for
    /// [`Bank::balances`].
    pub fn list_accounts(
        &self,
        cursor: &AccountCursor,
        count: usize,
    ) -> Result<(Vec<ListedAccount>, Option<AccountCursor>), Error> {
        match self.list(Subject::Accounts { cursor: cursor.clone(), count })? {
            Listed::Accounts(accounts, next) => Ok((accounts, next)),
            Listed::Holds(..) => unreachable!("the list is one of accounts"),
        }
    }

    /// Like [`Bank::list_accounts`], for the entries of open reservations. Each page shows the
    /// current state, and a reservation that stays open appears on exactly one page.
    ///
    /// # Errors
    ///
    /// The same as for [`Bank::list_accounts`].
    pub fn list_holds(
        &self,
        cursor: &HoldCursor,
        count: usize,
    ) -> Result<(Vec<Entry>, Option<HoldCursor>), Error> {
        match self.list(Subject::Holds { cursor: cursor.clone(), count })? {
            Listed::Holds(holds, next) => Ok((holds, next)),
            Listed::Accounts(..) => unreachable!("the list is one of reservations"),
        }
    }

    /// Adds up the balances of the accounts whose names begin with `prefix`, at the stamp `at`, or
    /// at the current time if it is `None`. Returns the stamp that was used, and the sum for each
    /// currency.
    ///
    /// # Errors
    ///
    /// The same as for [`Bank::list_accounts`].
    pub fn sum(&self, prefix: &str, at: Option<Stamp>) -> Result<(Stamp, BTreeMap<String, i128>), Error> {
        let books =
            self.totals(checked(Subject::Sum(Filter { prefix: prefix.into(), currency: None, at }))?)?;
        Ok((books.at, books.currencies.into_iter().map(|(name, totals)| (name, totals.held)).collect()))
    }

    /// Like [`Bank::books`], but optionally at the past stamp `at`, and optionally for one
    /// `currency` only.
    ///
    /// # Errors
    ///
    /// The same as for [`Bank::list_accounts`].
    pub fn books_at(&self, at: Option<Stamp>, currency: Option<&str>) -> Result<Books, Error> {
        self.totals(checked(Subject::Books(Filter {
            prefix: String::new(),
            currency: currency.map(Into::into),
            at,
        }))?)
    }

    /// Returns the entries that have this [reference](Request::reference), in the order of their
    /// stamps. A user who is restricted to certain account names sees only the transfers of those
    /// accounts.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if the length of `reference` is invalid, and otherwise the same as for
    /// [`Bank::journal`].
    pub fn find(&self, reference: &str, selection: Selection) -> Result<Vec<Entry>, Error> {
        Ok(self.all_pages(checked(Subject::reference(reference, selection))?)?.entries)
    }

    /// Like [`Bank::find`], for the entries whose [metadata](Request::metadata) has all of `pairs`.
    /// [`AccountCursor::metadata`] finds accounts.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if `pairs` is empty or exceeds a limit, and otherwise the same as for
    /// [`Bank::journal`].
    pub fn search(&self, pairs: &Metadata, selection: Selection) -> Result<Vec<Entry>, Error> {
        if pairs.is_empty() {
            return Err(Invalid::Syntax("a search needs at least one pair of metadata".into()).into());
        }

        let subject = Subject::Entries { reference: String::new(), pairs: pairs.clone(), selection };
        Ok(self.all_pages(checked(subject)?)?.entries)
    }

    /// Returns the entries that imports have made from these rows, and their reversals (L14). See
    /// [`Subject::Imported`] for other hashes.
    pub(crate) fn imported_from(&self, rows: Vec<RowHash>) -> Result<Vec<Entry>, Error> {
        Ok(self.all_pages(checked(Subject::Imported { rows, selection: Selection::ALL })?)?.entries)
    }

    /// Returns the entry with this stamp, limited to the parts that the user may see.
    ///
    /// # Errors
    ///
    /// The same as for [`Bank::journal`].
    pub fn entry(&self, stamp: Stamp) -> Result<Option<Entry>, Error> {
        Ok(self.all_pages(Subject::Entry(stamp).into())?.entries.pop())
    }

    /// Undoes all transfers of the entry with this stamp, and returns the stamp of the reversing
    /// transaction. An entry is reversed at most once, no matter who requests it or how often.
    ///
    /// # Errors
    ///
    /// The same as for [`Bank::reversal`] and [`Bank::execute`].
    pub fn reverse(&self, stamp: Stamp) -> Result<Stamp, Error> {
        self.execute(self.reversal(stamp)?)
    }

    /// Builds the request that [`Bank::reverse`] executes. The caller may add a memo, a date,
    /// another reference or a [key of its own](Request::request_key), or force the request, but
    /// must not change its [derived key](Request::key) or its transfers.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if no entry with this stamp has moved money, [`Error::Denied`] if the
    /// user may not see the whole entry, and otherwise the same as for [`Bank::journal`].
    pub fn reversal(&self, stamp: Stamp) -> Result<Request, Error> {
        Reversal::of(stamp).request(&self.query(Subject::Original(stamp).into())?).map_err(|why| match why {
            Irreversible::Hidden => Error::Denied(why.to_string()),
            _ => Invalid::Syntax(why.to_string()).into(),
        })
    }

    fn list(&self, subject: Subject) -> Result<Listed, Error> {
        let mut read = Read::search(subject)?;
        loop {
            let part = match self.query(read.query().clone())? {
                Reading::List(part) => part,
                other => unreachable!("a gateway answers a query for a list with {other:?}"),
            };
            if let Some(page) = read.collect(part) {
                return Ok(page);
            }
        }
    }
}

fn checked(subject: Subject) -> Result<Query, Invalid> {
    subject.check().map(|()| subject.into())
}
