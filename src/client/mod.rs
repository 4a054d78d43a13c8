//! The client library, for Rust programs that use a bank whose servers run elsewhere. Every call
//! blocks until it has its answer.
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
//! carries out a transaction of such accounts, [`Bank::execute_all`] many independent ones,
//! and [`Bank::execute_in_order`] many that depend on each other. [`Bank::account`] reads one. The
//! module [`ledger`](crate::ledger) has their types and an example. The next three sections are
//! about numbered accounts.
//!
//! # Exactly once
//!
//! Each transfer has an id, which consists of its session's name and a sequence number. The id is
//! fixed before the transfer is sent. While its outcome is unknown, the library keeps sending the
//! transfer under this id, to any server, until the call's time-out. However often and by
//! whomever it is sent, the same transfer under the same id takes effect at most once (B3, T1). If
//! the outcome is still unknown at the time-out, the error carries the id. The program can then ask
//! with [`Bank::look_up`], which changes nothing, or call [`Bank::repeat`], which sends the
//! transfer again under the same id and returns its final outcome.
//!
//! A program that must not lose track when it is killed takes its ids first, stores them together
//! with the transfers, and then submits these:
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
//! The bank remembers the outcomes of a session's transfers while the session lives, which is until
//! ten minutes after its last use, unless `session_idle_timeout_ms` in the configuration says
//! otherwise.
//!
//! # Keys instead of ids
//!
//! [`Bank::transact`] takes a key of the program's own, such as the number of an order, and needs
//! no session. Under one key money moves at most once, for as long as the bank remembers it: 24
//! hours after the transfer, unless `key_hours` in the configuration says otherwise.
//!
//! # Several transfers at once
//!
//! [`Session::transaction`] carries out up to 1000 transfers together or not at all, over any
//! accounts. They count as one moment: money that comes in with one of them can pay another one.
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
//! If `cluster.toml` asks for encryption, the program shows the certificate of the user whom the
//! environment variable `BANK_USER` names, or else that of `operator`. The files are beside the
//! configuration. What the user may not do ends with [`Error::Denied`].
//!
//! # Threads and time-outs
//!
//! [`Bank`] and [`Session`] are handles. They are cheap to clone, and any number of threads may use
//! them at the same time. All clones share one thread, and its connection to a server. While they
//! have many payments in progress, they add one of each for every shard. A call gives up after the
//! time-out of its handle, which is [`TIMEOUT`] unless [`Bank::with_timeout`] changed it.
//!
//! Deliberately absent: futures; retries under another id, because only the program knows whether
//! it still wants an aborted transfer; stale reads; admin commands.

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
use crate::client::call::ClientIdOp;
use crate::client::config_reload::ReloadedConfig;
use crate::client::lanes::Lanes;
use crate::client::relay::{Relay, Reply};
use crate::client::transport::{Network, Transport};
use crate::gateway::results::Fetched;
use crate::two_phase::{Detail, Op};

pub use crate::bank::numbered::statement::{End as StatementEnd, Movement, Statement};
pub use crate::base::types::{AccountId, Reason, Transfer, TxnId};
pub use crate::client::config_file::ClusterConfig;
#[doc(hidden)]
pub use crate::net::admin::connection as admin;
pub use crate::two_phase::Found;
pub use error::Error;
pub use ordered::Executed;
pub use session::Session;

/// The default time-out of a call. With default settings, a bank whose leader dies answers again
/// within about two seconds.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// The longest time-out. Adding it to the current time cannot overflow.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Confirms that a transfer took effect. It is durable on a majority of the servers of each shard
/// that takes part.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct Receipt {
    pub id: TxnId,
}

/// The money of an account.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct FullBalance {
    /// What the account can spend.
    pub balance: u64,
    /// The money that is reserved.
    pub reserved: u64,
}

/// A connection to a bank; see the [module documentation](self).
#[derive(Clone)]
pub struct Bank {
    shared: Arc<Shared>,
    timeout: Duration,
}

struct Shared {
    transport: Box<dyn Transport>,
    lanes: Option<Lanes>,
    /// The numbered accounts with which the bank began.
    accounts: u64,
    /// How long the bank remembers a key of a numbered account.
    key_lifetime: Duration,
}

impl Bank {
    /// Reads `cluster.toml` and connects; see [`Bank::connect_to`]. When a server fails, the
    /// library reads the addresses again, and so finds servers that have moved.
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
    /// [`Error::Config`] if the user's certificate cannot be read, [`Error::Refused`] if no
    /// server accepts the program and one reported that the configuration or the certificate does
    /// not match, and [`Error::Broken`] if the system has no threads or file descriptors left.
    pub fn connect_to(config: &ClusterConfig) -> Result<Bank, Error> {
        Bank::start(config, None)
    }

    fn start(config: &ClusterConfig, file: Option<ReloadedConfig>) -> Result<Bank, Error> {
        if let Some(security) = config.context.security() {
            security.check().map_err(|e| Error::Config(e.to_string()))?;
        }
        let file = file.map(Arc::new);
        let relay =
            Relay::spawn(&config.context, relay::shuffled_servers(&config.context), file.clone(), false)
                .map_err(|e| Error::Broken(e.to_string()))?;
        let patience = config.context.timeouts.unreachable() * (relay::MAX_WAIT + 1);
        let reply = relay.ask(Op::Confirm { anew: false }, patience);
        if let Ok(Reply { refusal: Some(why), .. }) = reply {
            return Err(Error::Refused(why));
        }
        let transport = Box::new(Network { relay, clock: Clock::start() });
        let shared = Shared {
            transport,
            lanes: Some(Lanes::new(config, file)),
            accounts: config.context.topology.accounts,
            key_lifetime: Duration::from_millis(config.settings.keep.key_ms()),
        };
        Ok(Bank { shared: shared.into(), timeout: TIMEOUT })
    }

    /// A handle that sends everything through this transport, for the simulator.
    pub(crate) fn over(transport: Box<dyn Transport>, accounts: u64, key_lifetime: Duration) -> Bank {
        Bank { shared: Shared { transport, lanes: None, accounts, key_lifetime }.into(), timeout: TIMEOUT }
    }

    /// Returns a handle to this bank with another time-out for each call. The longest time-out is
    /// one day. Sessions that this handle opens inherit the time-out.
    pub fn with_timeout(&self, timeout: Duration) -> Bank {
        Bank { shared: self.shared.clone(), timeout: timeout.min(LONGEST_TIMEOUT) }
    }

    /// The number of accounts with which the bank began. They are numbered from 1. The bank may
    /// have more by now.
    pub fn accounts(&self) -> u64 {
        self.shared.accounts
    }

    /// Opens a session, which gives transfers their ids.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] with [`Reason::NoSession`] if the bank has no room for another
    /// session, or with another reason if no shard could open one in time; [`Error::Refused`];
    /// [`Error::Broken`].
    pub fn session(&self) -> Result<Session, Error> {
        Session::open(self.clone())
    }

    /// The balance of an account. The read is linearizable: it reflects one moment between call and
    /// return, and includes every transfer that was committed before the call (P5).
    ///
    /// # Errors
    ///
    /// [`Error::Aborted`] without an id if there is no such account; [`Error::Unavailable`] if the
    /// account's shard had no majority until the time-out, or an unfinished transfer kept the
    /// account locked; [`Error::Refused`]; [`Error::Broken`].
    pub fn balance(&self, account: AccountId) -> Result<u64, Error> {
        match self.ask(Op::Read(account, Detail::Balance), self.deadline())? {
            Fetched::Balance(balance) => Ok(balance),
            other => unreachable!("a gateway answers a read with {other:?}"),
        }
    }

    /// The balance of an account, and the money that [`Bank::hold`] reserved beside it.
    ///
    /// # Errors
    ///
    /// Those of [`Bank::balance`].
    pub fn full_balance(&self, account: AccountId) -> Result<FullBalance, Error> {
        match self.ask(Op::Read(account, Detail::WithReserved), self.deadline())? {
            Fetched::FullBalance { balance, reserved } => Ok(FullBalance { balance, reserved }),
            other => unreachable!("a gateway answers a read with {other:?}"),
        }
    }

    /// The last transfers of an account, at most `count` of them and at most 1000, newest first.
    /// The bank reads them from its log, which may not reach back to the first one:
    /// [`Statement::end`].
    ///
    /// # Errors
    ///
    /// Those of [`Bank::balance`], and [`Error::Refused`] if a server runs an older release.
    pub fn history(&self, account: AccountId, count: u32) -> Result<Statement, Error> {
        match self.ask(Op::Statement(account, count.min(MAX_HISTORY)), self.deadline())? {
            Fetched::Statement(statement) => Ok(statement),

            other => unreachable!("a gateway answers a question with {other:?}"),
        }
    }

    /// The outcome of the transfer with this id, whichever program sent it. The call asks every
    /// shard and changes nothing. A copy of the transfer may still be on its way, so the answer
    /// after [`Found::NeverSeen`] may differ. The answer of [`Bank::repeat`] is final.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if a shard had no majority until the time-out; [`Error::Refused`];
    /// [`Error::Broken`].
    pub fn look_up(&self, id: TxnId) -> Result<Found, Error> {
        match self.ask(Op::Lookup(id), self.deadline())? {
            Fetched::Found(found) => Ok(found),
            other => unreachable!("a gateway answers a question with {other:?}"),
        }
    }

    /// Executes a transfer under an id that this or another program took from [`Session::next_id`],
    /// unless that has already happened. A repetition changes nothing and returns the original
    /// outcome.
    ///
    /// # Errors
    ///
    /// Those of [`Session::submit`].
    pub fn repeat(&self, id: TxnId, transfer: Transfer) -> Result<Receipt, Error> {
        self.repeat_all(&[(id, transfer)]).remove(0)
    }

    /// Repeats many transfers; see [`Session::submit_all`].
    pub fn repeat_all(&self, orders: &[(TxnId, Transfer)]) -> Vec<Result<Receipt, Error>> {
        let orders: Vec<ClientIdOp> = orders.iter().copied().map(ClientIdOp::transfer).collect();
        self.carry_out(&orders, self.deadline())
    }

    /// Repeats a transaction of several transfers; see [`Session::submit_transaction`].
    ///
    /// # Errors
    ///
    /// Those of [`Session::submit_transaction`].
    pub fn repeat_transaction(&self, id: TxnId, transfers: &[Transfer]) -> Result<Receipt, Error> {
        self.carry_out(&[ClientIdOp::transaction(id, transfers)?], self.deadline()).remove(0)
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
