//! The configuration of a bank: topology, timeouts, settings and limits.
//!
//! This module holds data and arithmetic only. [`crate::client::config_file`] reads `cluster.toml`
//! and validates it with these types.

mod account_map;
mod buckets;
pub mod limits;
mod lineup;
mod placement;
mod roster;
pub mod rules;
mod settings;
mod stagger;
mod timeouts;
mod topology;

#[doc(hidden)]
pub use account_map::{AccountMap, Move, MoveError, MovedAccounts};
pub use buckets::{BucketMap, Buckets, Cut};
pub use limits::Limits;
pub use lineup::{AddressBook, Amendment, Lineup, Lineups, MAX_MEMBERS, Stage};
pub use placement::{Placement, Scope};
pub use roster::Roster;
pub use rules::{Locks, Rules};
pub use settings::{Keep, Settings};
pub(crate) use stagger::{INDEXING_TIME, Stagger};
pub(crate) use timeouts::ClusterTimeouts;
pub use timeouts::Timeouts;
pub use topology::Topology;
