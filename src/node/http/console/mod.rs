//! The console: one page on which people see the whole bank.
//!
//! The first visit starts a thread, the [`Gatherer`], which polls the servers of the bank while
//! somebody has the page open. The HTTP thread only copies what the gatherer has published, so a
//! slow or unresponsive server cannot delay it. The page itself is `page.html`. It needs no other
//! resource, and fetches `/console.json` once a second.
//!
//! Of accounts and transactions, a visitor sees what the same login can read through a gateway, and
//! no more (U3).
//!
//! Deliberately absent: anything that changes the bank.

mod ask;
mod books;
mod gatherer;
mod overview;
mod pairs;
mod search;
mod time_series;

use std::sync::Arc;

use parking_lot::Mutex;

use crate::base::types::NodeId;
use crate::node::http::pages::PageResponse;
use crate::transport::admin::config_changes::SharedConfigState;
use crate::transport::connections::Context;
use crate::transport::connections::login::Login;
use gatherer::Gatherer;
use search::{ConsoleSearch, SearchTarget};

pub(super) const PAGE: &str = include_str!("page.html");

/// The console of one server.
pub(super) struct Console {
    me: NodeId,
    context: Context,
    config: SharedConfigState,
    /// `None` until the first visit.
    gatherer: Mutex<Option<Gatherer>>,
}

impl Console {
    pub(crate) fn new(me: NodeId, context: Context) -> Console {
        Console { me, context, config: SharedConfigState::default(), gatherer: Mutex::new(None) }
    }

    /// Makes the console follow changes of server addresses.
    pub(crate) fn with_config_updates(self, config: SharedConfigState) -> Console {
        Console { config, ..self }
    }

    /// The host names under which the console answers without TLS (A2).
    pub(super) fn host_names(&self) -> impl Iterator<Item = &str> {
        self.context.host_names()
    }

    /// Returns the state of the bank, and the results of the searches in `query`, as JSON.
    /// `accounts` is a lower bound for the number of numbered accounts.
    ///
    /// # Errors
    ///
    /// Fails if the query is malformed or not allowed, or if the gatherer's thread cannot be
    /// started.
    pub(crate) fn answer(&self, query: &str, accounts: u64, login: &Login) -> Result<String, PageResponse> {
        let accounts = accounts.max(self.context.topology.accounts);
        let search =
            ConsoleSearch::parse(query, accounts).map_err(|why| PageResponse::new(400, &why.to_string()))?;
        search.check(login).map_err(|denied| PageResponse::new(403, &denied.to_string()))?;
        let mut gatherer = self.gatherer.lock();
        if gatherer.is_none() {
            let started = Gatherer::start(self.me, self.context.clone(), Arc::new(ask::poll_server));
            *gatherer = Some(
                started.map_err(|e| PageResponse::new(503, &format!("no thread for the console: {e}")))?,
            );
        }
        let config = self.config.lock().clone();
        if let Some(gatherer) = gatherer.as_ref()
            && let Some(config) = config
        {
            gatherer.apply_config(config);
        }
        Ok(gatherer.as_ref().map(|gatherer| gatherer.show(&search, accounts, login)).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests;
