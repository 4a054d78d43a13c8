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
//! with one, and an expired session never comes back. [`Ledger`] keeps those of named accounts.
//!
//! Deliberately absent: clocks, time-outs and messages. [`crate::shard`] and
//! [`crate::two_phase`] know who asks and who is answered.

mod apply;
pub mod command;
mod image;
pub mod named;
pub mod numbered;
pub(crate) mod participant;
pub(crate) mod tables;

pub(crate) use crate::bank::apply::users::UserRecords;
pub use crate::bank::command::fingerprint::Fingerprint;
pub(crate) use crate::bank::participant::expired_sessions::Span;
pub use crate::bank::participant::locks::AccountRef;
pub(crate) use crate::bank::participant::locks::{Lock, LockTable};
pub use crate::bank::participant::notes::Note;
pub use crate::bank::participant::session::client_id_window;
pub use crate::bank::participant::sessions::Sessions;
pub use crate::bank::participant::status::{BlockResult, Status};
pub(crate) use crate::bank::tables::prefetch::prefetch;
pub(crate) use apply::check_form;
pub use apply::{Bank, Committed, Effects, HeldLock, HeldLocks};
pub(crate) use apply::{CannotBegin, NewerRules, StoppedShards, begin_anew, begin_mended, validate};
pub(crate) use image::ImageError;
pub use image::{Image, Incoming, Verifier};
pub use named::{Anchor, Details, Event, Events, Finding, Ledger, Line, Row, Rows, index_hash};
pub use named::{CopyFault, CopyStatus, SplitStatus};
pub(crate) use named::{OpenHolds, Unadoptable, index_hashes, reference_hash};
