//! Named accounts as their users see them: names, amounts, stamps, requests and answers.
//!
//! A *named* account such as `alice/EUR` is opened by an application. It has a currency and an
//! overdraft limit, and money enters and leaves the bank through `world/EUR`. A [`Request`] is one
//! transaction of such accounts, and its [`Stamp`] says when it took effect. Numbered accounts
//! exist beside them, and money never moves between the two kinds.
//!
//! ```no_run
//! use shardpaxosbank::client::Bank;
//! use shardpaxosbank::ledger::{Account, Amount, Limit, Request};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let bank = Bank::connect("mybank/cluster.toml")?;
//! let alice: Account = "alice/EUR".parse()?;
//! bank.execute(Request::open(&alice, Limit::ZERO))?;
//! let stamp = bank.execute(Request::deposit("webhook-17", &alice, Amount(5000)).memo("salary"))?;
//! println!("since {stamp}, {alice} has {} cents", bank.account(&alice)?.balance);
//! # Ok(())
//! # }
//! ```
//!
//! The types here are plain data. Shards apply the rules in `bank/named`.

mod account;
mod amount;
pub(crate) mod code;
pub(crate) mod cost;
mod cursor;
mod decline;
mod difference;
mod entry;
pub(crate) mod fingerprint;
pub(crate) mod follow_up;
pub(crate) mod grammar;
mod invalid;
pub(crate) mod json;
pub(crate) mod labels;
mod metadata;
mod moment;
mod post_key;
mod query;
pub(crate) mod read;
mod refusal;
mod request;
pub(crate) mod reversal;
mod scope;
mod search;
pub(crate) mod section;
mod stamp;
mod vocabulary;

pub use account::{Account, AccountInfo, Direction, State};
pub(crate) use account::{bucket_of, currency_of, is_world};
pub use amount::{Amount, Limit};
#[doc(hidden)]
pub use cursor::Bookmark;
pub use cursor::{AccountCursor, HoldCursor};
pub use decline::{Cause, Decline, Mention};
pub use difference::{Difference, Field};
pub use entry::{Entry, EntryKind};
pub use invalid::Invalid;
pub(crate) use labels::{Annex, Labels, Link};
pub use metadata::Metadata;
pub(crate) use metadata::Pairs;
pub use moment::Moment;
pub(crate) use post_key::PostKey;
pub use query::{Balances, Books, ListedAccount, Selection, Totals, Unread};
#[doc(hidden)]
pub use query::{ListCursor, Page, Query, Reading};
pub(crate) use refusal::Refusal;
pub(crate) use request::Handling;
pub use request::{Kind, NamedTransfer, Request};
#[doc(hidden)]
pub use scope::Scope;
pub(crate) use search::Listed;
#[doc(hidden)]
pub use search::{Filter, List, Subject};
pub use stamp::{Date, Stamp};
pub(crate) use vocabulary::Vocabulary;
