//! A deterministic world in virtual time: the production core, the write-ahead log on a disk that
//! loses unsynced data, and the turn that all drivers share. A seed or a script determines
//! everything.
//!
//! * `world` runs servers and coordinators, with their disks, clocks and network.
//! * `faults` harms all of these, at random or in scenarios that attack one rule.
//! * `load` has the clients, and the operator who splits shards.
//! * `checks` panics with the number of a violated rule. [`serializability`] judges what clients
//!   were told, and has the sequential model of named accounts.
//! * `edge` adds real gateways with clients in RESP and HTTP, the library, and an import.
//! * [`Plan`] is drawn from a seed, and `chaos` executes it: faults first, then healing, and then
//!   everything must come to rest. [`attempt`] catches violations. [`Coverage`] counts the
//!   situations that runs have met.
//!
//! Deliberately absent: sockets, real time, code that runs in parallel, and any second description
//! of the protocol. The simulator checks the code that ships.

mod attempt;
mod chaos;
mod checks;
mod coverage;
mod edge;
mod faults;
mod load;
mod plan;
pub mod serializability;
pub mod soak;
pub mod workload;
pub(crate) mod world;

pub use attempt::{Violation, attempt, attempt_recorded, run};
pub use chaos::{Summary, decided_logs, ledger_transcript};
pub use coverage::{Coverage, Seen};
pub use plan::Plan;
pub use world::network::{Place, Weather};
pub use world::outbox::{Outbox, Outgoing, Sent};
pub use world::server::Harm;
pub use world::trace::Trace;
pub use world::{Options, World, releases};
