//! ShardPaxosBank: a bank whose accounts are cut into shards. Every shard is replicated by
//! Multi-Paxos on a cluster of servers of its own, and a transfer across two shards is a two-phase
//! commit between their logs. `README.md` tells how to run it, `docs/internals/architecture.md` how
//! it works.
//!
//! Programs use the module [`client`], with [`ledger`], [`config`] and [`types`]. Everything
//! else is private. The default feature `server` adds the server and the command. A program that
//! only calls a bank builds much faster with `default-features = false`.
//!
//! # Map
//!
//! Each folder is one layer, and imports only from those that are listed before it.
//! `docs/internals/code-walk.md` follows one transfer through them.
//!
//! **For clients, too:**
//!
//! * `base`: [`types`], [`config`], encodings, hashes and system calls.
//! * [`ledger`]: the names, requests and answers of named accounts.
//! * `calls`: the operations and outcomes that clients and servers exchange.
//! * `net`: frames, connections and encryption.
//! * [`client`]: the library.
//!
//! **The core** is the distributed system. Its protocols use no socket, file, thread, clock or
//! random number, so the server, the simulator and the model checker run the same functions.
//!
//! * `support`: latency histograms, timeouts and other helpers of servers.
//! * `wal`: the write-ahead log and snapshots.
//! * `paxos`: Multi-Paxos, which agrees on the log of one shard.
//! * `bank`: the state that a log drives: the participant's votes and locks, and the accounts.
//! * `two_phase`: two-phase commit across shards.
//! * `coordinator`: what clients need around it, such as leaders, order, retries and reads.
//! * `shard`: one server's core, made of these, and `drive::turn`, which runs it.
//!
//! **One server** adds sockets, and the services of a ledger:
//!
//! * `journal`: the files that keep every event of named accounts, their index, and their readers.
//! * `trace`: records messages, and draws them on a page.
//! * `protocols`: the codecs of Redis' protocol and of the HTTP API.
//! * `transport`: a server's connections, and the layouts of its messages.
//! * `gateway`: executes the requests of applications.
//! * `terminal`: output, signals and exit codes.
//! * `node`: the event loop, health and the HTTP pages.
//!
//! **Tools:**
//!
//! * `set_file`: parses set files, and predicts their outcomes.
//! * `runner`: runs them on a coordinator thread, which collects latency histograms.
//! * `operate`: backup, restore, recovery, audit, import and export.
//! * `sim`: the simulator.
//! * `cli`: the other commands, the prompt, and their output.
//! * `bench`: the benchmarks.
//!
//! # Rules
//!
//! Comments and assertions name safety rules by their numbers, such as T4. `docs/internals/safety/`
//! states each rule, with the schedule that loses money without it.

#![warn(unreachable_pub)]
// The printing macros panic if nobody reads, which `terminal::print` does not.
#![cfg_attr(
    not(test),
    warn(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr, clippy::dbg_macro)
)]
// Without their conditions, the long tests and those for Linux are compiled as functions that
// nobody calls.
#![cfg_attr(all(test, not(all(feature = "full", linux_calls))), allow(dead_code))]
// The modules that the client shares with the server also have items that only the server uses.
#![cfg_attr(not(feature = "server"), allow(dead_code, unreachable_pub, unused_imports))]

// For clients, too.
mod base;
mod calls;
pub mod client;
pub mod ledger;
mod net;
pub use base::{config, types};

// The core.
#[cfg(feature = "server")]
mod bank;
#[cfg(feature = "server")]
mod coordinator;
#[cfg(feature = "server")]
mod paxos;
#[cfg(feature = "server")]
mod shard;
#[cfg(feature = "server")]
mod support;
#[cfg(feature = "server")]
mod two_phase;
#[cfg(feature = "server")]
mod wal;

// One server.
#[cfg(feature = "server")]
mod gateway;
#[cfg(feature = "server")]
mod journal;
#[cfg(feature = "server")]
mod node;
#[cfg(feature = "server")]
mod protocols;
#[cfg(feature = "server")]
mod terminal;
#[cfg(feature = "server")]
mod trace;
#[cfg(feature = "server")]
mod transport;

// Tools.
#[cfg(feature = "server")]
mod bench;
#[cfg(feature = "server")]
mod cli;
#[cfg(feature = "server")]
mod operate;
#[cfg(feature = "server")]
mod runner;
#[cfg(feature = "server")]
mod set_file;
#[cfg(feature = "server")]
mod sim;

/// The items that the executable, the tests and the benchmarks of this package need. They change
/// without notice. An item is `pub` instead of `pub(crate)` only if it is reached from here.
#[doc(hidden)]
#[cfg(feature = "server")]
pub mod internal {
    macro_rules! expose {
        ($($name:ident $(in $parent:ident)?),*) => {
            $(pub mod $name {
                pub use crate::$($parent::)?$name::*;
            })*
        };
    }
    expose!(bank, bench, cli, journal, node, operate, paxos, runner, shard, sim, coordinator, wal);
    expose!(clock in base, codec in base, data_files in support, exit in terminal, metrics in support);
    expose!(print in terminal, authority in transport);
    expose!(vec_map in base, admin in transport, security in net, relay in client, resp in protocols, trace);
    expose!(set_file);
    pub mod grammar {
        pub use crate::ledger::grammar::numbered::{DEFAULT_HISTORY_COUNT, Numbered, parse_key};
        pub use crate::ledger::grammar::usage::names_of_writes;
    }
    pub mod net {
        pub use crate::net::address::*;
        pub use crate::net::call;
        pub use crate::net::connection::*;
        pub use crate::net::frame::*;
        pub use crate::transport::blocking_connection::*;
        pub use crate::transport::connections;
        pub use crate::transport::listen::*;
    }
}
