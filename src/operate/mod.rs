//! The operator's tools for a bank's data: backup, restore, recovery, audit, import and export.
//! They also found a bank, manage users and certificates, add accounts and clusters, and steer
//! leaders and levels.

pub mod access;
pub mod add;
mod addresses;
pub mod audit;
pub mod backup;
pub mod configuration;
mod conversions;
pub(crate) mod csv;
pub(crate) mod data_dirs;
pub mod export;
pub mod found;
pub mod grow;
pub mod import;
pub mod init;
mod read_ahead;
pub(crate) mod reconcile;
pub mod recover;
pub mod resize;
mod server_list;
pub mod split;
pub mod steer;
