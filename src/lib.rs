//! ShardPaxosBank: a bank whose accounts are cut into shards. Every shard is replicated by
//! Multi-Paxos on a cluster of servers of its own, and a transfer across two shards is a two-phase
//! commit between their logs. `README.md` tells how to run it, `docs/architecture.md` how it works.
//!
//! Programs use the module [`client`], with [`ledger`], [`config`] and [`types`]. Everything
//! else is private.
//!
//! # Map
//!
//! * `protocol`: one server as a pure state machine. Multi-Paxos agrees on the log of a shard,
//!   the bank is the state that the log drives, and a two-phase commit between the logs of two
//!   shards carries out the transfers across them.
//! * `storage`: the write-ahead log and snapshots.
//! * `journal`: the files that keep every event of named accounts, their index, and their readers.
//! * `server`: the event loop of a server, and what it offers to clients and to monitoring.
//! * [`client`]: the library for programs that use a bank.
//! * [`ledger`]: the names, requests and answers of named accounts, and their grammar.
//! * `connections`: what servers and clients share: connections, admin commands, the state
//!   that a server publishes.
//! * `commands`: what `bank …` does, with tables, JSON and the prompt.
//! * `trace`: records what servers and coordinators say to each other, and shows it as a page.
//! * `lab`: the simulator, the serializability checker and the benchmarks.
//! * `security`: encryption, certificates, and users with roles.
//! * `net` and `resp`: frames, and Redis' protocol. `testset`: set files. `codec`,
//!   [`config`], `metrics`, `print` and [`types`] serve all others.
//!
//! # Import rule
//!
//! Each layer imports only from those below it: commands use servers and clients, these use
//! connections, and all use the protocol, which knows none of them. The protocol is pure: it names
//! no clock, socket, file, thread, random number, logger or hash map, so the server, the simulator
//! and the model checker run the same functions, and every run can be repeated. `tests/core/tidy`
//! has one table of what each part may use, reads the sources and enforces it.
//!
//! # Invariants
//!
//! Money is lost when one of these breaks. Assert messages carry the numbers; `docs/safety.md` has
//! the schedule that goes wrong without each.
//!
//! * **P1** Promises and acceptances are durable before they are answered, the leader's own vote
//!   included.
//! * **P2** A slot has one value, ever: positions and acknowledgements count within one ballot.
//! * **P3** A server answers for a slot only from records that it can vouch for.
//! * **P4** The same prefix of the log gives the same state, and a server whose state differs from
//!   the others' stops.
//! * **P5** A read is confirmed by a heartbeat round that began after it arrived.
//! * **B1** An available balance is never negative.
//! * **B2** Money is conserved: all balances, with the deltas of commits that are not applied yet,
//!   keep their sum.
//! * **B3** A transaction takes effect at most once, and a repetition is answered from its record.
//! * **B4** Under one key of a client's own, money moves at most once.
//! * **B5** Accounts are added and never removed, and only an account's own shard says that there
//!   is none.
//! * **T1** A vote register is written once, by the first decided entry that mentions the
//!   transaction.
//! * **T2** A transaction is committed if and only if every participant's register is YES; there is
//!   no other record.
//! * **T3** The client is answered when every vote is decided; outcomes travel ahead of the next
//!   request.
//! * **T4** Anyone may finish a transaction, through a fence in every participant's log.
//! * **T5** Locks end only with outcomes from the log; time-outs only start recovery.
//! * **T6** A balance is read only while no undecided transaction locks its account.
//! * **T7** A register is forgotten only when every participant has applied the outcome.
//! * **T8** An abort is definite; what is not known is *unknown*, and is fenced, never executed.
//! * **L1** No debit takes a named account beyond its limit, and every balance fits into 64 bits,
//!   whatever becomes of locks and reservations.
//! * **L2** The balances of each currency add up to zero, `world` included.
//! * **L3** Stamps are unique, the same in all participants, and a serial order.
//! * **L4** The wall time in a log is one that a majority of the cluster's clocks has reached, and
//!   only that time ends a reservation of a named account.
//! * **L5** Under one key of a named account, at most one request ever takes effect.
//! * **L6** A frozen or closed account gets no further YES, and a freeze or a new limit is answered
//!   only when every earlier YES on the account is decided.
//! * **L7** A huge credit gets a lock only after a dry run has shown that its payers can pay.
//! * **J1** The state has the length and the running hash of the journal. A file counts only if its
//!   events lead to that hash.
//! * **J2** Events are written only after a majority has confirmed their slot, and are synced
//!   before a snapshot that follows them. A server that lacks some is not ready, and fetches them.
//! * **J3** A key leaves the state only through the log, and a request that misses it there takes
//!   effect only if its leader has searched an intact index up to that point.
//! * **J4** A read of the past answers only for a time up to which its accounts are settled.
//! * **J5** A backup has the journal exactly up to its state, and a restore says in the journal up
//!   to which stamp it has kept everything.
//! * **J6** A backup replaces the previous one in one step, and only if it continues its history.
//! * **J7** An audit takes a missing side for one in doubt only while its shard holds the lock.
//! * **W1** Only the group of records that a crash interrupted is cut from the log's end.
//! * **W2** Everything else that does not fit is damage: it is named, and its server vouches for no
//!   vote that it may have forgotten.
//! * **W3** Formatting is an explicit act, once in the life of a directory. A server with a new
//!   disk votes when a majority without it has let it in again, and what its old disk vouched for
//!   no longer counts. A disk that a start line formatted founds a bank only together with one of
//!   every other server.
//! * **W4** A disk that is behind what another server remembers of it does not vote, and a shard
//!   that is behind serves nobody.
//! * **R1** A recovery from lost disks makes a new bank, in which no old disk or server counts.
//! * **R2** A shard gets its side of every transaction of named accounts that another shard has.
//! * **R3** A transaction of numbered accounts is completed if it is known whole and all payers
//!   have paid, and otherwise undone. An account of the operator's choice takes any difference.
//! * **R4** A transaction of named accounts that is left only in part blocks its key, and fails
//!   the audit until an operator settles it.
//! * **Q1** A full window or buffer makes a coordinator wait, and never ends a connection.
//! * **Q2** A gateway answers every admitted request in time, and is not ready without progress.
//! * **Q3** Requests that wait for one shard never take all places of a queue or a table.
//! * **Q4** A reader that stalls holds up no event loop, and takes a bounded amount of memory.
//! * **U1** Copies of the users merge in any order, and none revives a removed user or a revoked
//!   certificate.
//! * **U2** A server that starts serves no user until it knows the users that a leader knows.

#![warn(unreachable_pub)]
// Without the feature, the long tests are compiled as functions that nobody calls.
#![cfg_attr(all(test, not(feature = "full")), allow(dead_code))]

pub mod client;
pub mod config;
pub mod ledger;
pub mod types;

mod codec;
mod commands;
mod connections;
mod hash;
mod journal;
mod metrics;
mod print;
mod protocol;
mod resp;
mod security;
mod server;
mod storage;
mod trace;

// Programs for earlier releases import a few items by these paths.
#[doc(hidden)]
pub mod lab;
#[doc(hidden)]
pub mod net;
#[doc(hidden)]
pub mod testset;
#[doc(hidden)]
pub use lab::{history, workload};
#[doc(hidden)]
pub mod runtime {
    pub use crate::client::config_file;
    pub mod conns {
        pub use crate::connections::{Context, Endpoints};
    }
}

/// The items that the executable, the tests and the benchmarks of this package need. They change
/// without notice. An item is `pub` instead of `pub(crate)` only if it is reached from here.
#[doc(hidden)]
pub mod internal {
    macro_rules! expose {
        ($($name:ident $(in $parent:ident)?),*) => {
            $(pub mod $name {
                pub use crate::$($parent::)?$name::*;
            })*
        };
    }
    expose!(
        codec,
        commands,
        connections,
        journal,
        metrics,
        print,
        protocol,
        resp,
        security,
        server,
        storage,
        trace
    );
    expose!(bench in lab, sim in lab, relay in client);
    pub mod net {
        pub use crate::net::{address::*, connection::*, frame::*, line::*, listen::*};
    }
}
