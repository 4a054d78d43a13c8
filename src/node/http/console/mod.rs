//! The console: one page on which people see the whole bank.
//!
//! The first visit starts a thread, the [`Gatherer`], which asks the servers of the bank while
//! somebody looks at the page. The thread of the pages only copies what the gatherer has published,
//! so no server that is slow or silent can delay it. The page itself is `page.html`. It needs no
//! other resource, and asks for `/console.json` once a second.
//!
//! A visitor gets only what the same login could read through a gateway.
//!
//! Deliberately absent: anything that changes the bank.

mod ask;
mod books;
mod gatherer;
mod overview;
mod search;
mod time_series;

use std::sync::Arc;

use parking_lot::Mutex;

use crate::base::types::NodeId;
use crate::ledger::Scope;
use crate::net::admin::config_changes::LatestNews;
use crate::net::connections::Context;
use crate::net::connections::login::Login;
use crate::node::http::pages::Answer;
use books::Question;
use gatherer::Gatherer;
use search::{Search, Sought};

pub(super) const PAGE: &str = include_str!("page.html");

/// The console of one server.
pub(super) struct Console {
    me: NodeId,
    context: Context,
    news: LatestNews,
    /// Runs from the first visit on.
    gatherer: Mutex<Option<Gatherer>>,
}

/// The parts of the page that a visitor may see without searching.
#[derive(Clone, Debug)]
struct Rights {
    /// The overview, which lists transfers of numbered accounts.
    overview: bool,
    /// The books and the entries of the whole bank.
    journal: bool,
    /// The names to which the visitor is bound, if it is.
    scope: Option<Scope>,
}

impl Console {
    pub(crate) fn new(me: NodeId, context: Context) -> Console {
        Console { me, context, news: LatestNews::default(), gatherer: Mutex::new(None) }
    }

    /// Lets the console follow servers that move.
    pub(crate) fn with_news(self, news: LatestNews) -> Console {
        Console { news, ..self }
    }

    /// The host names under which the console answers without TLS (A2).
    pub(super) fn host_names(&self) -> impl Iterator<Item = &str> {
        self.context.host_names()
    }

    /// The state of the bank, and of the things that `query` names, as JSON. The
    /// bank has at least so many `accounts`.
    ///
    /// # Errors
    ///
    /// The query is malformed or not allowed, or the system has no thread left.
    pub(crate) fn answer(&self, query: &str, accounts: u64, login: &Login) -> Result<String, Answer> {
        let accounts = accounts.max(self.context.topology.accounts);
        let search = Search::parse(query, accounts).map_err(|why| Answer::new(400, &why.to_string()))?;
        search.check(login).map_err(|denied| Answer::new(403, &denied.to_string()))?;
        let rights = Rights {
            overview: login.check_numbered().is_ok(),
            journal: login.check(&Question::Latest.op()).is_ok(),
            scope: login.scope(),
        };
        let mut gatherer = self.gatherer.lock();
        if gatherer.is_none() {
            let started = Gatherer::start(self.me, self.context.clone(), Arc::new(ask::ask));
            *gatherer =
                Some(started.map_err(|e| Answer::new(503, &format!("no thread for the console: {e}")))?);
        }
        let news = self.news.lock().clone();
        for (gatherer, news) in gatherer.iter().zip(news) {
            gatherer.follow(news);
        }
        Ok(gatherer.as_ref().map(|gatherer| gatherer.show(&search, accounts, rights)).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests;
