//! A deterministic simulator in virtual time. It runs the production core, the write-ahead log on a
//! disk that loses unsynced data, and the turn (one iteration of a server's event loop) that all
//! drivers share. A seed or a story determines everything.
//!
//! * `world` runs servers and coordinators, with their disks, clocks and network.
//! * `faults` injects faults into all of these, at random or in scenarios that attack one rule.
//! * `load` has the clients, and the operators who split shards and change the servers of clusters.
//! * `checks` panics with the number of a violated rule. [`serializability`] checks the answers
//!   that clients received, and has the sequential model of named accounts.
//! * `edge` adds real gateways with RESP and HTTP clients, the client library, and an import. It
//!   also times failures beside a sick server.
//! * `reshard` moves the accounts of a bank between the phases of its run.
//! * `slow_disks` and `busy_accounts` run a bank under one lasting strain.
//! * `stage` tells what happens in the world of a story, and strikes where the story says.
//! * [`MemoryBuilder`] starts a bank without faults, for tests that play a schedule of their own.
//! * A *run* is one execution of a seed. A [`Plan`] is drawn from the seed, and `chaos` executes
//!   it: it injects faults, then *heals* (repairs) them, and then the bank must become quiescent.
//!   [`attempt`] catches violations. [`Coverage`] counts the situations that runs have met.
//!
//! Deliberately absent from a run: sockets, real time, code that runs in parallel, and any second
//! description of the protocol. The simulator checks the code that ships.

mod attempt;
mod builder;
mod busy_accounts;
mod chaos;
mod checks;
mod coverage;
mod edge;
mod faults;
mod load;
mod plan;
mod reshard;
pub mod serializability;
mod slow_disks;
pub mod soak;
pub(crate) mod stage;
pub mod workload;
pub(crate) mod world;

pub(crate) use attempt::catch_violation;
pub use attempt::{SeedViolation, attempt, attempt_recorded, run};
pub use builder::MemoryBuilder;
pub use chaos::{SeedSummary, decided_logs, ledger_transcript};
pub use checks::bounds;
pub use coverage::{Coverage, Seen};
pub use plan::Plan;
pub use world::network::{Endpoint, Weather};
pub use world::outbox::{Outbox, Sent, TimedOutput};
pub use world::server::Harm;
pub use world::trace::TraceSink;
pub use world::{Options, World, rollout};
