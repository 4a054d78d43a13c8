//! `bank grow`: adds numbered accounts to a running bank.

use std::path::Path;
use std::time::{Duration, Instant};

use crossbeam::channel::unbounded;

use crate::base::config::Topology;
use crate::base::types::{NodeId, ShardId};
use crate::node::health::poll;
use crate::operate::configuration::{self, advise_start};
use crate::terminal::exit::CommandError;
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::connection::{self, AskError};
use crate::transport::connections::Context;

/// The time that a cluster may go without progress while it should add accounts. It allows for
/// the election of a leader.
const GROW_TIMEOUT: Duration = Duration::from_secs(30);
/// The time between two polls of a cluster that is adding accounts.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The request is sent again after this many polls, because the leader may change.
const POLLS_PER_REQUEST: u32 = 25;

/// The maximum number of accounts that one command adds. A mistyped number could otherwise use up
/// the servers' memory permanently.
const MAX_NEW_ACCOUNTS: u64 = 100_000_000;

/// Adds empty accounts until the bank has `accounts` in total. Returns a message for the user.
///
/// # Errors
///
/// The number is out of range, or a cluster cannot add accounts now. Other clusters may have added
/// theirs, and the command can be repeated.
pub fn grow(path: &Path, accounts: u64) -> Result<String, CommandError> {
    let config = configuration::load_current(path)?;
    configuration::check_clusters(&config.context, path)?;
    let context = &poll::counted(&config.context);
    let before = current_accounts(context, path)?;
    if accounts < before {
        let what = format!("--accounts {accounts}: the bank has {before}, and accounts cannot be removed");
        return Err(CommandError::usage(what));
    }
    let most = Topology::MAX_ACCOUNTS.min(before + MAX_NEW_ACCOUNTS);
    if accounts > most {
        return Err(CommandError::usage(format!(
            "--accounts {accounts}: at most {most} now; each server of a cluster keeps 8 bytes for each of its \
             accounts in memory, and accounts cannot be removed"
        )));
    }
    if accounts > before {
        let (_, health) = poll::poll_while_settling(|| poll::look(context));
        if let Some(outage) = health.outages().first() {
            return Err(CommandError::failure(format!("no cluster got more accounts: {outage}")));
        }
    }
    for shard in context.roster().shards() {
        add_accounts(context, shard, accounts)?;
    }
    Ok(match accounts - before {
        0 => format!("the bank has {accounts} accounts"),
        new => format!("the bank has {accounts} accounts now; the {new} new ones have no money yet"),
    })
}

/// Returns the number of accounts that the bank has. Some server of each cluster must be up.
fn current_accounts(context: &Context, path: &Path) -> Result<u64, CommandError> {
    let statuses = poll::ask_all(context);
    if let Some(Err(e)) = statuses.values().find(|status| matches!(status, Err(AskError::Refused(_)))) {
        return Err(CommandError::usage(e));
    }

    let roster = context.roster();
    let is_up = |shard| roster.servers_of(shard).any(|server| statuses[&server].is_ok());
    if !roster.shards().all(is_up) {
        return Err(CommandError::failure(advise_start(context, path)));
    }
    Ok(statuses.values().flatten().map(|status| status.accounts).fold(context.topology.accounts, u64::max))
}

/// Asks the leader of `shard` to raise the bank's number of accounts to `accounts`, and waits until
/// one of the shard's servers reports that number.
pub(super) fn add_accounts(context: &Context, shard: ShardId, accounts: u64) -> Result<(), CommandError> {
    let (send, answers) = unbounded();
    for server in context.roster().servers_of(shard) {
        let context = context.clone();
        let send = send.clone();
        // The threads are not joined: a server that hangs blocks its thread for a while, and the
        // answers of the others suffice.
        std::thread::spawn(move || {
            // The server logs each request to add accounts, so most polls only query the current
            // number.
            for polls in 0.. {
                let at_least = if polls % POLLS_PER_REQUEST == 0 { accounts } else { 0 };
                if send.send(request_accounts(&context, server, at_least)).is_err() {
                    break;
                }
                std::thread::sleep(POLL_INTERVAL);
            }
        });
    }
    let mut last_progress = Instant::now();
    let mut most = 0;
    let mut why = "no server answers".to_string();
    while let Ok(answer) = answers.recv_deadline(last_progress + GROW_TIMEOUT)
        && last_progress.elapsed() < GROW_TIMEOUT
    {
        match answer {
            Ok(known) if known >= accounts => return Ok(()),
            Ok(known) if known > most => {
                last_progress = Instant::now();
                most = known;
                why = format!("it reports {known} accounts");
            }
            Ok(_) => {}
            Err(AskError::Refused(why)) => return Err(CommandError::usage(why)),
            Err(e) => why = e.to_string(),
        }
    }
    Err(CommandError::failure(format!(
        "C{} has not added the accounts: {why}; it needs a leader, and space on its disks; repeat the command later",
        shard.0
    )))
}

/// Queries the number of accounts. If `server` is the leader and has fewer than `at_least`, it also
/// adds some.
fn request_accounts(context: &Context, server: NodeId, at_least: u64) -> Result<u64, AskError> {
    match connection::ask(context, server, &AdminCommand::Accounts { at_least })? {
        AdminReport::Accounts(accounts) => Ok(accounts),
        AdminReport::Failed(why) => Err(AskError::Refused(why)),
        _ => Err(AskError::Refused(format!("{server} sent an unexpected answer"))),
    }
}
