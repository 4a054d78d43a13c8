//! A deterministic world in virtual time: the production core, the write-ahead log on a disk that
//! loses unsynced data, and the turn that all drivers share. A seed or a script determines
//! everything.
//!
//! * [`World`] runs servers and coordinators. Scripts and random runs inject faults: `power` into
//!   servers, `network` into messages, `partition` into links, `disk` between two operations,
//!   `clock` into timers, `wall_clocks` into the time of day, `journal_files` into journals and
//!   indexes. `fault_scenarios` combines faults into targeted attacks on one rule.
//!   `splits` meanwhile gives buckets to added clusters.
//! * [`Checker`] sees everything at once and panics with the number of the violated rule.
//!   `promises` checks P1 for servers that restart, and `acceptances` checks P2 for servers that
//!   lead and decide. At the end, [`serializability`] judges the transcript of the clients, and
//!   for named accounts the events of all shards.
//!   `pipelines` compares ordered requests with a sequential model.
//!   `recovery` then lets shards lose
//!   their last slots, and checks what `bank recover` would make of the rest.
//! * [`Plan`] is drawn from a seed, and [`run`] executes it: faults first, then healing, and then
//!   everything must come to rest. [`attempt`] catches violations. [`Coverage`] counts the
//!   situations that runs have met.
//!
//! Deliberately absent: threads, sockets, files and clocks, and any second description of the
//! protocol. The simulator checks the code that ships.

mod acceptances;
mod attempt;
mod chaos;
mod checker;
mod client_ids;
mod clients;
mod clock;
mod connections;
mod coverage;
mod damage;
mod disk;
mod fault_scenarios;
mod faults;
mod helix;
mod hold_lists;
mod images;
mod journal;
mod journal_files;
mod keys;
mod ledger;
mod listing;
mod network;
mod outbox;
mod partition;
mod pipelines;
mod plan;
mod power;
mod promises;
mod readers;
mod recovery;
pub mod releases;
mod reservations;
mod schedule;
pub mod serializability;
mod server;
mod sessions;
mod situations;
pub mod soak;
mod splits;
mod text;
mod trace;
mod turn;
mod verdict;
mod wall_clocks;
pub mod workload;
mod world;

pub use attempt::{Violation, attempt, attempt_recorded};
pub use chaos::{Summary, decided_logs, ledger_transcript, run};
pub use coverage::{Coverage, Seen};
pub use network::{Place, Weather};
pub use outbox::{Outbox, Outgoing, Sent};
pub use plan::Plan;
pub use server::Harm;
pub use trace::Trace;
pub use world::{Options, World};
