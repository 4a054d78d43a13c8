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
//! `docs/internals/code-walk.md` follows one transfer, and marks the files to read first.
//!
//! The core is pure. It has no socket, file, thread, clock or random number, so the server, the
//! simulator and the model checker run the same functions.
//!
//! * `paxos`: Multi-Paxos, which agrees on the log of one shard.
//! * `two_phase`: two-phase commit across shards.
//! * `coordinator`: what clients need around it, such as leaders, order, retries and reads.
//! * `bank`: the state that a log drives: the participant's votes and locks, and the accounts.
//! * `shard`: one server's core, made of these, and `drive::turn`, which runs it.
//!
//! A server adds disks and sockets:
//!
//! * `wal`: the write-ahead log and snapshots.
//! * `journal`: the files that keep every event of named accounts, their index, and their readers.
//! * `net`: frames, connections, encryption and users, and the layouts of all messages.
//! * `gateway`: Redis' protocol and the HTTP API, and the part of a server that serves them.
//! * `node`: the event loop and the HTTP pages.
//!
//! Programs and people use it through these:
//!
//! * [`client`]: the library, with the names, requests and answers of [`ledger`].
//! * `runner`: runs a set file on a coordinator thread, which collects latency histograms.
//! * `operate`: health, backup, restore, recovery, audit, import and export.
//! * `cli`: the other commands, the prompt, and their output.
//! * `sim` and `bench`: the simulator and the benchmarks.
//!
//! `base` has what all of them share, such as [`types`] and [`config`]. `base::calls` has the
//! operations and outcomes that clients and servers exchange.
//!
//! # Rules
//!
//! Each module imports only from the layers below it, which `tests/core/tidy` enforces. Comments
//! and assertions name safety rules by their numbers, such as T4. `docs/internals/safety/` states
//! each rule, with the schedule that loses money without it.

#![warn(unreachable_pub)]
// Without their conditions, the long tests and those for Linux are compiled as functions that
// nobody calls.
#![cfg_attr(all(test, not(all(feature = "full", linux_calls))), allow(dead_code))]
// The modules that the client shares with the server also have items that only the server uses.
#![cfg_attr(not(feature = "server"), allow(dead_code, unreachable_pub, unused_imports))]

pub mod client;
pub mod ledger;
pub use base::{config, types};

#[cfg(feature = "server")]
mod bank;
mod base;
#[cfg(feature = "server")]
mod bench;
#[cfg(feature = "server")]
mod cli;
#[cfg(feature = "server")]
mod coordinator;
#[cfg(feature = "server")]
mod gateway;
#[cfg(feature = "server")]
mod journal;
#[cfg(feature = "server")]
mod node;
#[cfg(feature = "server")]
mod operate;
#[cfg(feature = "server")]
mod paxos;
#[cfg(feature = "server")]
mod runner;
#[cfg(feature = "server")]
mod shard;
#[cfg(feature = "server")]
mod sim;
#[cfg(feature = "server")]
mod two_phase;
#[cfg(feature = "server")]
mod wal;

// Programs for earlier releases import a few items by these paths.
#[doc(hidden)]
#[cfg(feature = "server")]
pub mod lab {
    pub use crate::{history, workload};
}
#[doc(hidden)]
pub mod net;
#[doc(hidden)]
#[cfg(feature = "server")]
pub use runner::{set_file, set_file as testset};
#[doc(hidden)]
#[cfg(feature = "server")]
pub use sim::{serializability as history, workload};
#[doc(hidden)]
pub mod runtime {
    pub use crate::client::config_file;
    pub mod conns {
        pub use crate::net::context::{Context, Endpoints};
    }
}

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
    expose!(clock in base, codec in base, data_files in base, exit in base, metrics in base, print in base);
    expose!(vec_map in base, admin in net, security in net, relay in client, resp in gateway, trace in runner);
    pub mod grammar {
        pub use crate::ledger::grammar::numbered::{DEFAULT_HISTORY_COUNT, Numbered, parse_key};
        pub use crate::ledger::grammar::usage::names_of_writes;
    }
    pub mod net {
        pub use crate::net::address::*;
        pub use crate::net::blocking_connection::*;
        pub use crate::net::connection::*;
        pub use crate::net::frame::*;
        pub use crate::net::listen::*;
        pub use crate::net::{call, connections};
    }
}
