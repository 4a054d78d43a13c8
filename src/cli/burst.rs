//! The one-second burst of load that ends the tour.
//!
//! The burst runs on a separate bank, so each server's figures measure only the burst, and the
//! tour's logs and trace page stay short enough to read.

use std::time::Duration;

use crossbeam::channel::Receiver;
use rand::seq::SliceRandom;

use crate::base::config::{Settings, Topology};
use crate::base::os::flush;
use crate::base::types::{AccountId, Transfer};
use crate::cli::output::performance::Overview;
use crate::runner::cluster::{DataDir, ThreadFleet};
use crate::runner::reset::Period;
use crate::runner::{Factory, RunOptions, Runner};
use crate::set_file::{Set, SetCommand, SetRow};
use crate::terminal::exit::CommandError;
use crate::terminal::print::waiting;

/// The maximum number of concurrent transfers.
pub(super) const IN_FLIGHT: usize = 64;
const DURATION: Duration = Duration::from_secs(1);

/// Puts a new bank under load, and returns the overview of its figures.
pub(super) fn measure(topology: Topology, interrupt: Receiver<()>) -> Result<String, CommandError> {
    waiting::during("the disk to finish earlier writes, such as those of the build", || {
        flush::page_cache(&std::env::temp_dir())
    });
    let factory: Factory = Box::new(move || {
        Ok(Box::new(ThreadFleet::start(topology, Settings::default(), DataDir::temporary()?)?))
    });
    let mut runner =
        Runner::new(factory, RunOptions { in_flight: IN_FLIGHT, ..RunOptions::default() }, Some(interrupt))?;
    let mut accounts: Vec<AccountId> = (1..=topology.accounts).map(AccountId).collect();
    accounts.shuffle(&mut rand::rng());
    // The sets start small and grow, so that a slow machine does not exceed the duration by much.
    let mut used = 2 * IN_FLIGHT;
    while runner.figures().span < DURATION {
        used = used.min(accounts.len());
        let set = pairs(&topology, &accounts[..used]);
        if runner.run_set(&set)?.performance.committed == 0 {
            break;
        }
        // The next set pays the money back.
        accounts[..used].reverse();
        used *= 3;
    }
    let figures = runner.figures();
    let servers = &figures.servers;
    Ok(Overview {
        period: Period::OnlyBank,
        figures,
        last_set: None,
        servers,
        all_commits: figures.committed,
        others: None,
    }
    .text_of_load())
}

/// Builds a set that pairs up the accounts: the first of each pair pays one unit to the second. No
/// two rows share an account, so none waits for another.
fn pairs(topology: &Topology, accounts: &[AccountId]) -> Set {
    let transfers = accounts.as_chunks().0.iter().map(|&[from, to]| Transfer { from, to, amount: 1 });
    let rows =
        transfers.map(|transfer| SetRow { line: 0, command: SetCommand::Transfer(transfer) }).collect();
    Set { number: 0, line: 0, live: topology.roster().servers().collect(), contacts: Vec::new(), rows }
}
