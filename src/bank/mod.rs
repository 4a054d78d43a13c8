//! The bank: the deterministic state machine that every server of a shard applies its log to.
//!
//! [`Bank::apply`] is the only function that changes the state. It runs when a slot is decided, so
//! all servers check locks, balances and ids in the same order with the same result (P4). A
//! prepared transaction locks its account until its outcome is applied. With exclusive locks, no
//! other transaction may use the account meanwhile. With shared locks, others may, as long as its
//! available balance allows it. A transaction that may not use an account aborts at once, because
//! nothing may wait inside the log.
//!
//! Invariants kept here: **B1** no negative available balance, **B2** conserved money, **B3**
//! exactly once, **T1** write-once vote registers, **T5** only outcomes from the log end locks, and
//! the part of **T7** that concerns one shard: no mark passes an undecided YES, no session expires
//! with one, and an expired session never comes back.
//!
//! The folders depend on each other in this order: `tables` has the collections and the digest,
//! `command` the blocks of the log, and `participant` the votes and the locks. `numbered` and
//! `named` are the two kinds of accounts, which do not know each other. `apply` joins them all into
//! a [`Bank`], and `image` turns that into a snapshot.
//!
//! Deliberately absent: clocks, time-outs and messages. [`crate::shard`] and
//! [`crate::two_phase`] know who asks and who is answered.

pub(crate) mod apply;
pub mod command;
mod image;
pub mod named;
pub mod numbered;
pub(crate) mod participant;
pub(crate) mod tables;

pub use apply::{AccountRef, Bank, Effects, Lock, LockTable, Money};
pub(crate) use apply::{CannotBegin, NewerRules, StoppedShards, UserRecords, begin_anew, begin_mended};
pub use command::Fingerprint;
pub(crate) use image::ImageError;
pub use image::{Image, Incoming, Verifier};
pub use numbered::commit_list::Committed;
pub use participant::session::client_id_window;
pub use participant::{BlockResult, KeyAnswer, Note, Sessions, Status, Tally};
pub(crate) use tables::prefetch::prefetch;
