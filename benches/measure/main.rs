//! The measurements that `bank bench` does not make. `cargo bench --bench measure -- help` lists
//! them.

mod backup;
mod count;
mod endurance;
mod follow;
mod load;
mod metadata;
mod restart;
mod searches;
mod split;

use clap::{CommandFactory, Parser, Subcommand};

/// The servers in this process get the allocator that they have in `bank`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Parser)]
struct Args {
    #[command(subcommand)]
    measurement: Option<Measurement>,
    /// Passed by `cargo bench`.
    #[arg(long, hide = true, global = true)]
    bench: bool,
}

#[derive(Subcommand)]
enum Measurement {
    /// Backups over the network.
    Backup {
        #[arg(default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(2..))]
        accounts: u64,
        #[arg(default_value_t = 20_000_000)]
        transfers: u64,
    },
    /// The instructions and allocations of a transfer, by layer. It needs valgrind.
    Count {
        /// Runs only the loads whose names contain this text, such as http or resp-3.
        #[arg(default_value = "")]
        only: String,
    },
    /// The calls and bytes with which each kind of query reads the journal.
    CountReads {
        #[arg(default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(2..))]
        users: u64,
    },
    /// One load of `count`, which runs under callgrind.
    #[command(hide = true)]
    Counted { load: String },
    /// Memory and disk use over 50 million transfers.
    Endurance,
    /// The age and the cost of a followed backup, and its restore.
    Follow {
        #[arg(default_value_t = 10_000_000)]
        transfers: usize,
    },
    /// The rate of transfers with metadata, and searches by it.
    Metadata {
        #[arg(default_value_t = 1_000_000)]
        entries: usize,
    },
    /// The time that a server takes to start.
    Restart,
    /// Lists, sums and references in a large bank.
    Searches {
        #[arg(default_value_t = 1_000_000)]
        accounts: usize,
        #[arg(default_value_t = 20_000_000)]
        entries: usize,
        #[arg(default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
        clusters: u16,
    },
    /// A split of one cluster under load.
    Split {
        #[arg(default_value_t = 1_000_000)]
        accounts: usize,
        #[arg(default_value_t = 10_000_000)]
        entries: usize,
    },
}

fn main() {
    let Some(measurement) = Args::parse().measurement else {
        // A plain `cargo bench` names none.
        return Args::command().print_help().expect("an open stdout");
    };

    match measurement {
        Measurement::Backup { accounts, transfers } => backup::run(accounts, transfers),
        Measurement::Count { only } => count::run(&only),
        Measurement::CountReads { users } => count::run_reads(users),
        Measurement::Counted { load } => count::run_counted(&load),
        Measurement::Endurance => endurance::run(),
        Measurement::Follow { transfers } => follow::run(transfers),
        Measurement::Metadata { entries } => metadata::run(entries),
        Measurement::Restart => restart::run(),
        Measurement::Searches { accounts, entries, clusters } => searches::run(accounts, entries, clusters),
        Measurement::Split { accounts, entries } => split::run(accounts, entries),
    }
}
