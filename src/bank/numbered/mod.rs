//! Numbered accounts, which set files use: their balances, keys and reservations.

pub(super) mod accounts;
pub(super) mod balances;
pub mod commit_list;
pub mod keys;
pub(super) mod locked;
pub mod money;
pub mod reservations;
pub(crate) mod statement;
pub(crate) mod transaction;
