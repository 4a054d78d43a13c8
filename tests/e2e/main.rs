//! The bank as its users see it: real processes, threads, sockets, disks and signals, and no
//! simulation.
//!
//! Every test waits for conditions, with generous limits, and never for time to pass, because
//! machines may be slow.
//!
//! Tests with a heavy load, and those whose names begin with `interop_` because they need another
//! program, exist only with the feature `full`; see `CONTRIBUTING.md`.

// Without their conditions, the long tests and those for Linux are compiled as functions that
// nobody calls.
#![cfg_attr(not(all(feature = "full", linux_calls)), allow(dead_code))]

mod audit;
mod backup;
mod bad_input;
mod batching;
mod bench;
mod catch_up;
mod console;
mod continued;
mod copy;
mod crowd;
mod demo;
mod docs;
#[cfg(linux_calls)]
mod durable_files;
mod examples;
mod export;
mod exposure;
mod failing_disk;
mod finding;
mod founding;
mod full;
mod growth;
mod health;
mod hostile;
mod http;
mod ids;
mod import;
mod inspect;
mod keys;
mod kills;
mod lanes;
mod leaving;
mod left_out;
mod libraries;
mod library;
mod local;
mod logs;
mod lost_answers;
mod make;
mod metadata;
mod order;
mod outcomes;
mod past;
mod perf;
mod power;
mod pressure;
mod printing;
mod process;
mod proposals;
mod reading;
#[cfg(linux_calls)]
mod real_time;
mod recorded_imports;
mod recover;
#[cfg(linux_calls)]
mod refused_calls;
mod remedies;
mod requests;
mod resize;
mod resp;
mod restart;
mod rolling;
mod run;
mod secured;
#[cfg(linux_calls)]
mod slow_disk;
mod split;
mod start;
mod statement;
mod stored;
mod stories;
#[path = "../support/mod.rs"]
mod support;
mod syncs;
mod trace;
mod twins;
mod typed_requests;
mod typing;
mod upgrade;
mod verdict;
mod wallet;
#[cfg(linux_calls)]
mod windows_drive;
