//! The console: one page on which people see the whole bank.
//!
//! The first visit starts a thread, the [`Gatherer`], which asks the servers of the bank while
//! somebody looks at the page. The thread of the pages only copies what the gatherer has published,
//! so no server that is slow or silent can delay it. The page itself is `page.html`. It needs no
//! other resource, and asks for `/console.json` once a second.
//!
//! Deliberately absent: anything that changes the bank.

mod ask;
mod course;
mod gatherer;
mod overview;

use std::sync::Arc;

use parking_lot::Mutex;

use crate::connections::Context;
use crate::connections::login::Login;
use crate::ledger::Account;
use crate::protocol::txn::Op;
use crate::server::http::pages::Answer;
use crate::types::{AccountId, NodeId, TxnId};
use gatherer::Gatherer;

pub(super) const PAGE: &str = include_str!("page.html");

/// The console of one server.
pub(super) struct Console {
    me: NodeId,
    context: Context,
    /// Runs from the first visit on.
    gatherer: Mutex<Option<Gatherer>>,
}

/// What a visitor looks for, besides the overview.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
struct Search {
    account: Option<AccountId>,
    txn: Option<TxnId>,
    named: Option<Account>,
}

/// Something that the console asks a gateway about.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Sought {
    Txn(TxnId),
    Named(Account),
}

impl Console {
    pub(crate) fn new(me: NodeId, context: Context) -> Console {
        Console { me, context, gatherer: Mutex::new(None) }
    }

    /// What is known about the bank, and about an account or transaction in `query`, as JSON. The
    /// bank has at least so many `accounts`.
    ///
    /// # Errors
    ///
    /// The query is malformed or not allowed, or the system has no thread left.
    pub(crate) fn answer(&self, query: &str, accounts: u64, login: &Login) -> Result<String, Answer> {
        let accounts = accounts.max(self.context.topology.accounts);
        let search = Search::parse(query, accounts)?;
        // The console asks in the name of its server, which may read every account.
        if let Some(account) = &search.named {
            login
                .check(&Op::Account(account.clone()))
                .map_err(|denied| Answer::new(403, &denied.to_string()))?;
        }
        let mut gatherer = self.gatherer.lock();
        if gatherer.is_none() {
            let started = Gatherer::start(self.me, self.context.clone(), Arc::new(ask::ask));
            *gatherer =
                Some(started.map_err(|e| Answer::new(503, &format!("no thread for the console: {e}")))?);
        }
        Ok(gatherer.as_ref().map(|gatherer| gatherer.show(&search, accounts)).unwrap_or_default())
    }
}

impl Search {
    /// The transaction and the named account.
    fn sought(&self) -> [Option<Sought>; 2] {
        [self.txn.map(Sought::Txn), self.named.clone().map(Sought::Named)]
    }

    /// Parses the part of an address after the question mark.
    fn parse(query: &str, accounts: u64) -> Result<Search, Answer> {
        let mut search = Search::default();
        for (name, value) in query.split('&').filter_map(|part| part.split_once('=')) {
            let value = decode(value);
            match name {
                "account" => {
                    let account = value.parse().ok().filter(|account| (1..=accounts).contains(account));
                    let wrong =
                        || Answer::new(400, &format!("an account is a whole number from 1 to {accounts}"));
                    search.account = Some(AccountId(account.ok_or_else(wrong)?));
                }
                "txn" => {
                    let wrong = "a transaction is SESSION:NUMBER, as in D1-2:7, with a number from 1; \
                                 a named account has a currency, as in alice/EUR";
                    search.txn = Some(value.parse().map_err(|()| Answer::new(400, wrong))?);
                }
                "named" => {
                    let wrong = "a named account has at most 128 bytes, and ends in a currency in capitals, as in alice/EUR";
                    search.named = Some(value.parse().map_err(|_| Answer::new(400, wrong))?);
                }
                _ => {
                    return Err(Answer::new(
                        400,
                        "only a named account, an account and a txn can be looked for",
                    ));
                }
            }
        }
        Ok(search)
    }
}

/// Decodes bytes such as `%3A`. What is not valid stays as it is.
fn decode(text: &str) -> String {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let [first, after @ ..] = rest {
        let code = after.get(..2).and_then(|code| std::str::from_utf8(code).ok());
        let byte = code.filter(|_| *first == b'%').and_then(|code| u8::from_str_radix(code, 16).ok());
        bytes.push(byte.unwrap_or(*first));
        rest = if byte.is_some() { &after[2..] } else { after };
    }
    String::from_utf8_lossy(&bytes).into()
}

#[cfg(test)]
mod tests;
