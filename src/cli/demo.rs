//! The parts of `bank demo` that run alongside its sets: the addresses for a browser and for Redis
//! clients, and the transfers of `--load`.

use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam::channel::{RecvTimeoutError, Sender, bounded, unbounded};
use rand::seq::SliceRandom;

use crate::base::config::Topology;
use crate::base::types::{AccountId, Transfer};
use crate::client::relay::Relay;
use crate::coordinator::Op;
use crate::runner::Runner;
use crate::set_file::SetFile;
use crate::terminal::exit::{CommandError, ResultExt};
use crate::terminal::print;
use crate::transport::connections::Context;

/// The load uses this many accounts at the end of each shard, except for those of the set file.
const ACCOUNTS_PER_SHARD: usize = 100;
/// The interval between two transfers of the load.
const INTERVAL: Duration = Duration::from_millis(5);
/// The load sends nothing while this many of its transfers are unanswered, as during an outage.
const MAX_UNANSWERED: usize = 256;

/// Starts serving the console, prints the addresses of the demo's bank, and starts the load if
/// `has_load` is set.
///
/// # Errors
///
/// The system has no threads or file descriptors left.
pub(super) fn start_services(
    runner: &mut Runner,
    file: &SetFile,
    has_load: bool,
) -> Result<Option<DemoLoad>, CommandError> {
    print::note(format_args!("console:        {}", runner.servers.console()?));
    let context = runner.servers.context();
    // The user may fail any server, so this prints one server of each cluster.
    let last_servers =
        context.roster().shards().filter_map(|shard| context.roster().servers_of(shard).last());
    for (index, server) in last_servers.enumerate() {
        let label = if index == 0 { "Redis clients:" } else { "or:" };
        let command = context.addresses[&server].redis_cli();
        print::note(format_args!("{label:16}{command} BALANCE 100   # through {server}"));
    }
    if !has_load {
        return Ok(None);
    }
    print::note(format_args!(
        "load:           a transfer every {} ms, among the last {ACCOUNTS_PER_SHARD} accounts of each shard",
        INTERVAL.as_millis()
    ));
    DemoLoad::start(context, ring(&context.topology, file)).map(Some).or_failure("--load: cannot be started")
}

/// Returns transfers in which each account pays one unit and receives one, so that they can be
/// repeated forever. They avoid the accounts of the set file, so the outcomes of its sets do not
/// change.
fn ring(topology: &Topology, file: &SetFile) -> Vec<Transfer> {
    let in_set_file = file.all_accounts();
    let shards = topology.roster().shards();
    let last =
        shards.flat_map(|shard| topology.placement().first_accounts(shard).rev().take(ACCOUNTS_PER_SHARD));
    let mut accounts: Vec<_> = last.map(AccountId).filter(|account| !in_set_file.contains(account)).collect();
    accounts.shuffle(&mut rand::rng());
    let receivers = accounts.iter().cycle().skip(1);
    accounts.iter().zip(receivers).map(|(from, to)| Transfer { from: *from, to: *to, amount: 1 }).collect()
}

/// A client that sends transfers until it is dropped.
pub(super) struct DemoLoad {
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl DemoLoad {
    fn start(context: &Context, transfers: Vec<Transfer>) -> std::io::Result<DemoLoad> {
        let relay = Relay::start(context)?;
        let (stop, stopped) = bounded(1);
        let thread = std::thread::Builder::new().name("load".into()).spawn(move || {
            let (to, replies) = unbounded();
            let mut unanswered = 0;
            let mut transfers = transfers.into_iter().cycle();
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                unanswered -= replies.try_iter().flatten().count();
                if unanswered < MAX_UNANSWERED
                    && let Some(transfer) = transfers.next()
                {
                    relay.submit(vec![(0, Op::Transfer(transfer))], &to);
                    unanswered += 1;
                }
            }
        })?;
        Ok(DemoLoad { stop, thread: Some(thread) })
    }
}

impl Drop for DemoLoad {
    fn drop(&mut self) {
        // Both calls fail only if the thread has panicked, and the panic has already been printed.
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
