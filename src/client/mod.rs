//! The client library, for Rust programs that use a bank whose servers run in other processes.
//! Every call blocks until it has a result.
//!
//! ```no_run
//! use shardpaxosbank::client::{AccountId, Bank, Error};
//!
//! fn main() -> Result<(), Error> {
//!     let bank = Bank::connect("mybank/cluster.toml")?;
//!     let session = bank.session()?;
//!     match session.transfer(AccountId(100), AccountId(1501), 8) {
//!         Ok(receipt) => println!("{} is committed", receipt.id),
//!         Err(e) if e.is_definite() => println!("nothing was done, and never will be: {e}"),
//!         Err(e) => return Err(e),
//!     }
//!     println!("{} units", bank.balance(AccountId(1501))?);
//!     Ok(())
//! }
//! ```
//!
//! # Named accounts
//!
//! Applications open accounts with names and currencies, such as `alice/EUR`. [`Bank::execute`]
//! executes one transaction on named accounts, [`Bank::execute_all`] many independent transactions,
//! and [`Bank::execute_in_order`] many that depend on each other. [`Bank::account`] reads an
//! account. The module [`ledger`](crate::ledger) has the types and an example. The next three
//! sections are about numbered accounts.
//!
//! # Exactly once
//!
//! Each transfer has an id, which consists of the name of its session and a sequence number. The id
//! is fixed before the transfer is sent. While the outcome is unknown, the library retries the
//! transfer under this id, through any server, until the call times out. The same transfer under
//! the same id takes effect at most once, no matter how often it is sent or by which program (B3,
//! T1). If the outcome is still unknown at the timeout, the error carries the id. The program can
//! then call [`Bank::look_up`], which changes nothing, or [`Bank::repeat`], which sends the
//! transfer again under the same id and returns its final outcome.
//!
//! A program that must know the outcomes even after a crash first takes the ids, stores them
//! together with the transfers, and only then submits the transfers:
//!
//! ```no_run
//! # use shardpaxosbank::client::{AccountId, Bank, Error, Transfer};
//! # fn write_down(_: impl std::fmt::Debug) {}
//! # fn main() -> Result<(), Error> {
//! # let bank = Bank::connect("mybank/cluster.toml")?;
//! let session = bank.session()?;
//! let id = session.next_id()?;
//! let transfer = Transfer { from: AccountId(100), to: AccountId(1501), amount: 8 };
//! write_down((id, transfer));
//! session.submit(id, transfer)?;
//!
//! // After a restart, with another `Bank`, for each stored transfer:
//! println!("{id}: {}", bank.look_up(id)?);
//! bank.repeat(id, transfer)?;
//! # Ok(())
//! # }
//! ```
//!
//! The bank remembers the outcomes of a session's transfers until the session expires. By default,
//! that is ten minutes after its last use; see `session_idle_timeout_ms` in the configuration.
//!
//! # Keys instead of ids
//!
//! [`Bank::transact`] takes an idempotency key that the program chooses, such as an order number,
//! and needs no session. Money moves at most once under one key, for as long as the bank remembers
//! the key. By default, that is 24 hours after the transfer; see `key_hours` in the configuration.
//!
//! # Several transfers at once
//!
//! [`Session::transaction`] executes up to 1000 transfers atomically, over any accounts. They take
//! effect at the same instant, so money that one transfer brings in can pay for another.
//!
//! ```no_run
//! # use shardpaxosbank::client::{AccountId, Bank, Error, Transfer};
//! # fn main() -> Result<(), Error> {
//! # let session = Bank::connect("mybank/cluster.toml")?.session()?;
//! let pay = |to, amount| Transfer { from: AccountId(100), to: AccountId(to), amount };
//! session.transaction(&[pay(501, 3), pay(1501, 3), pay(2501, 2)])?;
//! # Ok(())
//! # }
//! ```
//!
//! # Secured banks
//!
//! If `cluster.toml` enables encryption, the program presents the certificate of the user in the
//! environment variable `BANK_USER`, by default `operator`. The certificate files are next to the
//! configuration. A call that the user has no permission for fails with [`Error::Denied`].
//!
//! # Threads and timeouts
//!
//! [`Bank`] and [`Session`] are handles. They are cheap to clone, and any number of threads may use
//! them at the same time. All clones share one background thread and its connection to a server.
//! While many payments of named accounts are in progress, the library adds a thread and a
//! connection for each shard. A call fails after the timeout of its handle, which is [`TIMEOUT`]
//! unless [`Bank::with_timeout`] changed it. The timeout restarts with each page of a long read,
//! and with each result of an ordered call.
//!
//! The library deliberately has no futures, stale reads or admin commands. It never retries under
//! another id, because only the program knows whether it still wants an aborted transfer. A program
//! that stored the first id would also find it aborted after a restart, and pay twice.

mod books;
mod call;
pub mod config_file;
pub(crate) mod config_reload;
mod error;
mod keyed;
mod lanes;
pub(crate) mod ledger;
mod ordered;
pub(crate) mod relay;
pub(crate) mod retry;
mod schedule;
mod search;
mod session;
pub(crate) mod transport;
pub(crate) mod turns;
pub(crate) mod window;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use crate::base::clock::Clock;
use crate::base::types::MAX_HISTORY;
use crate::calls::ReadOutcome;
use crate::calls::{Detail, Op};
use crate::client::call::ClientIdOp;
use crate::client::config_reload::ReloadedConfig;
use crate::client::lanes::Lanes;
use crate::client::relay::{Relay, RelayReply};
use crate::client::transport::{RelayTransport, Transport};

pub use crate::base::types::{AccountId, Reason, Transfer, TxnId};
pub use crate::calls::outcome::Found;
pub use crate::calls::statement::{End as StatementEnd, Movement, Statement};
pub use crate::client::config_file::ClusterConfig;
pub use error::Error;
pub use ordered::Executed;
pub use session::Session;

/// The default timeout of a call. With default settings, a bank responds again within about two
/// seconds after a leader fails.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// The longest allowed timeout. Adding it to the current time cannot overflow.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Confirms that a transfer took effect. The transfer is durable on a majority of the servers of
/// each participating shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct Receipt {
    pub id: TxnId,
}

/// The available and the reserved money of a numbered account.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct FullBalance {
    /// The money that the account can spend.
    pub balance: u64,
    /// The money that [`Bank::hold`] has reserved. It is not included in `balance`.
    pub reserved: u64,
}

/// A connection to a bank; see the [module documentation](self).
#[derive(Clone)]
pub struct Bank {
    shared: Arc<BankInner>,
    timeout: Duration,
}

/// The state that all clones of a [`Bank`] share.
struct BankInner {
    transport: Box<dyn Transport>,
    /// The additional connections for payments under high load. `None` in the simulator.
    lanes: Option<Lanes>,
    /// The number of numbered accounts with which the bank was created.
    accounts: u64,
    /// How long the bank remembers an idempotency key of a numbered account.
    key_lifetime: Duration,
}

impl Bank {
    /// Reads `cluster.toml` and connects; see [`Bank::connect_to`]. When a server fails, the
    /// library reloads the addresses from the file, so that it finds servers that have moved.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if the file cannot be read or is invalid, and the errors of
    /// [`Bank::connect_to`].
    pub fn connect(config: impl AsRef<Path>) -> Result<Bank, Error> {
        let (config, file) = ReloadedConfig::open(config.as_ref()).map_err(Error::Config)?;
        Bank::start(&config, file)
    }

    /// Starts the library's thread and connects to a server. Connecting succeeds even if no server
    /// runs yet, because each call waits for the servers that it needs.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if the user's certificate cannot be read; [`Error::Refused`] if no server
    /// accepts the connection and one of them reported that the configuration or the certificate
    /// does not match; [`Error::Broken`] if the system has no threads or file descriptors left.
    pub fn connect_to(config: &ClusterConfig) -> Result<Bank, Error> {
        Bank::start(config, None)
    }

    /// Connects. With `file`, the library follows servers that move.
    pub(crate) fn start(config: &ClusterConfig, file: Option<ReloadedConfig>) -> Result<Bank, Error> {
        if let Some(security) = config.context.security() {
            security.check().map_err(|e| Error::Config(e.to_string()))?;
        }
        let file = file.map(Arc::new);
        let relay =
            Relay::spawn(&config.context, relay::shuffled_servers(&config.context), file.clone(), false)
                .map_err(|e| Error::Broken(e.to_string()))?;
        let connect_timeout = config.context.timeouts.unreachable() * (relay::MAX_WAIT_IN_TIMEOUTS + 1);
        let reply = relay.ask(Op::Confirm { anew: false }, connect_timeout);
        if let Ok(RelayReply { refusal: Some(why), .. }) = reply {
            return Err(Error::Refused(why));
        }
        let transport = Box::new(RelayTransport { relay, clock: Clock::start() });
        let shared = BankInner {
            transport,
            lanes: Some(Lanes::new(config, file)),
            accounts: config.context.topology.accounts,
            key_lifetime: Duration::from_millis(config.settings.keep.key_ms()),
        };
        Ok(Bank { shared: shared.into(), timeout: TIMEOUT })
    }

    /// Creates a handle that sends everything through `transport`, for the simulator.
    pub(crate) fn with_transport(
        transport: Box<dyn Transport>,
        accounts: u64,
        key_lifetime: Duration,
    ) -> Bank {
        Bank { shared: BankInner { transport, lanes: None, accounts, key_lifetime }.into(), timeout: TIMEOUT }
    }

    /// Returns a handle to the same bank whose calls use `timeout`, which is capped at one day.
    /// Sessions opened through the new handle inherit the timeout.
    pub fn with_timeout(&self, timeout: Duration) -> Bank {
        Bank { shared: self.shared.clone(), timeout: timeout.min(LONGEST_TIMEOUT) }
    }

    /// The number of numbered accounts with which the bank was created. They are numbered from 1.
    /// More accounts may have been added since.
    pub fn accounts(&self) -> u64 {
        self.shared.accounts
    }

    /// Opens a session, which provides the ids of transfers.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] with [`Reason::NoSession`] if the bank has reached its limit of
    /// sessions, or with another reason if no shard could open one in time; [`Error::Refused`];
    /// [`Error::Broken`].
    pub fn session(&self) -> Result<Session, Error> {
        Session::open(self.clone())
    }

    /// Returns the balance of a numbered account. The read is linearizable: it reflects one point
    /// in time between call and return, and includes every transfer that was committed before the
    /// call (P5).
    ///
    /// # Errors
    ///
    /// [`Error::Aborted`] without an id if the account does not exist; [`Error::Unavailable`] if,
    /// until the timeout, the account's shard had no majority or an unfinished transfer kept the
    /// account locked; [`Error::Refused`]; [`Error::Broken`].
    pub fn balance(&self, account: AccountId) -> Result<u64, Error> {
        match self.fetch(Op::Read(account, Detail::Balance), self.deadline())? {
            ReadOutcome::Balance(balance) => Ok(balance),
            other => unreachable!("a gateway answers a read with {other:?}"),
        }
    }

    /// Returns the balance of a numbered account, and separately the money that [`Bank::hold`] has
    /// reserved.
    ///
    /// # Errors
    ///
    /// The same as for [`Bank::balance`].
    pub fn full_balance(&self, account: AccountId) -> Result<FullBalance, Error> {
        match self.fetch(Op::Read(account, Detail::WithReserved), self.deadline())? {
            ReadOutcome::FullBalance { balance, reserved } => Ok(FullBalance { balance, reserved }),
            other => unreachable!("a gateway answers a read with {other:?}"),
        }
    }

    /// Returns the latest `count` transfers of a numbered account, newest first. `count` is capped
    /// at 1000. The bank reads the transfers from its log, which may not reach back to the
    /// account's first transfer; see [`Statement::end`].
    ///
    /// # Errors
    ///
    /// The same as for [`Bank::balance`], and [`Error::Refused`] if a cluster follows older rules.
    pub fn history(&self, account: AccountId, count: u32) -> Result<Statement, Error> {
        match self.fetch(Op::History(account, count.min(MAX_HISTORY)), self.deadline())? {
            ReadOutcome::History(statement) => Ok(statement),

            other => unreachable!("a gateway answers a query with {other:?}"),
        }
    }

    /// Returns the outcome of the transfer with this id, whichever program sent it. The call
    /// queries every shard and changes nothing. [`Found::NeverSeen`] is not final, because a copy
    /// of the transfer may still be in flight. Use [`Bank::repeat`] to get a final outcome.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if a shard had no majority until the timeout; [`Error::Refused`];
    /// [`Error::Broken`].
    pub fn look_up(&self, id: TxnId) -> Result<Found, Error> {
        match self.fetch(Op::Lookup(id), self.deadline())? {
            ReadOutcome::Found(found) => Ok(found),
            other => unreachable!("a gateway answers a query with {other:?}"),
        }
    }

    /// Executes a transfer under an id that this or another program took from [`Session::next_id`].
    /// If the transfer has already been executed, the call changes nothing and returns the original
    /// outcome.
    ///
    /// # Errors
    ///
    /// The same as for [`Session::submit`].
    pub fn repeat(&self, id: TxnId, transfer: Transfer) -> Result<Receipt, Error> {
        self.repeat_all(&[(id, transfer)]).remove(0)
    }

    /// Like [`Bank::repeat`], for many transfers; see [`Session::submit_all`].
    pub fn repeat_all(&self, orders: &[(TxnId, Transfer)]) -> Vec<Result<Receipt, Error>> {
        let orders: Vec<ClientIdOp> =
            orders.iter().map(|&(id, transfer)| ClientIdOp::transfer(id, transfer)).collect();
        self.execute_with_ids(&orders, self.deadline())
    }

    /// Like [`Bank::repeat`], for a transaction of several transfers; see
    /// [`Session::submit_transaction`].
    ///
    /// # Errors
    ///
    /// The same as for [`Session::submit_transaction`].
    pub fn repeat_transaction(&self, id: TxnId, transfers: &[Transfer]) -> Result<Receipt, Error> {
        self.execute_with_ids(&[ClientIdOp::transaction(id, transfers)?], self.deadline()).remove(0)
    }

    fn deadline(&self) -> Instant {
        self.now() + self.timeout
    }

    pub(crate) fn now(&self) -> Instant {
        self.shared.transport.now()
    }

    pub(crate) fn wall_time(&self) -> SystemTime {
        self.shared.transport.wall_time()
    }

    pub(crate) fn random(&self) -> u128 {
        self.shared.transport.random()
    }
}
