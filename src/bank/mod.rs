//! The bank: the deterministic state machine to which every server of a shard applies its log.
//!
//! [`Bank::apply`] changes the state of a running shard, unless a snapshot replaces it. It runs
//! when a slot is decided, so all servers check locks, balances and ids in the same order with the
//! same result (P4). A prepared transaction locks its accounts until its outcome is applied. With
//! exclusive locks, no other transaction may use these accounts meanwhile. With shared locks,
//! others may, as long as the available balance allows it. A transaction that may not use an
//! account aborts at once, because nothing may wait inside the log.
//!
//! This module upholds these safety rules: **B1** no negative available balance, **B2** conserved
//! money, **B3** exactly once, **T1** write-once vote registers, **T5** only outcomes from the log
//! release locks, and the part of **T7** that concerns one shard: no low-water mark passes an
//! in-doubt YES vote, no session expires with such a vote, and an expired session is never
//! reopened.
//!
//! Except for one error type, each folder depends only on those before it: `tables` has the
//! collections and the digest, `command` the blocks of the log, and `participant` the votes and the
//! locks. `numbered` and `named` are the two kinds of accounts, which are independent of each
//! other. `apply` joins all of them into a [`Bank`], and `image` serializes a bank for a snapshot.
//! `levels` says which rules apply to the slots of each level.
//!
//! This module deliberately has no clocks, timeouts or messages. [`crate::shard`] and
//! [`crate::coordinator`] handle requests and responses.

pub(crate) mod apply;
pub mod command;
mod image;
mod levels;
pub mod named;
pub mod numbered;
pub(crate) mod participant;
pub(crate) mod tables;

pub(crate) use crate::base::prefetch::prefetch;
pub use crate::calls::op::client_id_window;
pub use apply::{AccountRef, Bank, Lock, LockTable, Money, SlotEffects, TxnLock};
pub(crate) use apply::{
    NewBankError, NewerRules, Prolonging, RESTART_ALLOWANCE, Resharded, StoppedShards, UserRecords,
    begin_recovered, begin_resharded, begin_restored,
};
pub use command::Fingerprint;
pub(crate) use image::ImageError;
pub use image::{ImageVerifier, IncomingImage, StateImage};
pub use numbered::commit_list::Committed;
pub use participant::{BlockResult, KeyAnswer, ShardSessions, SlotTally, TxnStatus, VoteNote};
