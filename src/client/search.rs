//! Finds accounts, reservations and entries, and reverses an entry.

use std::collections::BTreeMap;

use crate::client::{Bank, Error};
use crate::ledger::read::Read;
use crate::ledger::reversal::{Irreversible, Reversal};
use crate::ledger::{
    AccountCursor, Books, Entry, Filter, HoldCursor, Invalid, Listed, ListedAccount, Query, Reading, Request,
    Selection, Stamp, Subject,
};

impl Bank {
    /// A page of at most `count` accounts, and at most 1000, with the cursor of the next page. All
    /// pages show one moment. They have only the accounts that the user may read, and no `world`.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if no name can pass the filter, and otherwise those of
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
    /// present, and a reservation that stays open is on exactly one of them.
    ///
    /// # Errors
    ///
    /// Those of [`Bank::list_accounts`].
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

    /// Adds up the accounts whose names begin with `prefix`, at one moment: `at`, or else the
    /// present. Returns that moment, and the sum of each currency.
    ///
    /// # Errors
    ///
    /// Those of [`Bank::list_accounts`].
    pub fn sum(&self, prefix: &str, at: Option<Stamp>) -> Result<(Stamp, BTreeMap<String, i128>), Error> {
        let books =
            self.totals(checked(Subject::Sum(Filter { prefix: prefix.into(), currency: None, at }))?)?;
        Ok((books.at, books.currencies.into_iter().map(|(name, totals)| (name, totals.held)).collect()))
    }

    /// Like [`Bank::books`], for a moment in the past, for one currency, or both.
    ///
    /// # Errors
    ///
    /// Those of [`Bank::list_accounts`].
    pub fn books_at(&self, at: Option<Stamp>, currency: Option<&str>) -> Result<Books, Error> {
        self.totals(checked(Subject::Books(Filter {
            prefix: String::new(),
            currency: currency.map(Into::into),
            at,
        }))?)
    }

    /// The entries with a [reference](Request::reference), in the order of their stamps. A user who
    /// is bound to names sees only the transfers of those accounts.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if no reference has this size, and otherwise those of [`Bank::journal`].
    pub fn find(&self, reference: &str, selection: Selection) -> Result<Vec<Entry>, Error> {
        Ok(self.all_pages(checked(Subject::Reference { text: reference.into(), selection })?)?.entries)
    }

    /// The entry with this stamp, as far as the user may see it.
    ///
    /// # Errors
    ///
    /// Those of [`Bank::journal`].
    pub fn entry(&self, stamp: Stamp) -> Result<Option<Entry>, Error> {
        Ok(self.all_pages(Subject::Entry(stamp).into())?.entries.pop())
    }

    /// Undoes all transfers of the entry with this stamp, and returns the stamp of that
    /// transaction. It happens at most once, whoever asks for it, and however often.
    ///
    /// # Errors
    ///
    /// Those of [`Bank::reversal`] and of [`Bank::execute`].
    pub fn reverse(&self, stamp: Stamp) -> Result<Stamp, Error> {
        self.execute(self.reversal(stamp)?)
    }

    /// The request that [`Bank::reverse`] executes. The caller may give it a memo, a date or
    /// another reference, or force it. Its key and its transfers have to stay.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if no entry with this stamp has moved money, [`Error::Denied`] if the
    /// user may not see all of it, and otherwise those of [`Bank::journal`].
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
                other => unreachable!("a gateway answers a question for a list with {other:?}"),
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
