//! `bank lead` and `bank raise-level`, which make the choices that a cluster otherwise makes by
//! itself.

use std::path::Path;
use std::time::{Duration, Instant};

use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::types::NodeId;
use crate::base::vec_map::VecMap;
use crate::client::config_file::server_in;
use crate::node::health::ClusterHealth;
use crate::node::health::poll::{self, StatusResult};
use crate::node::http::readiness;
use crate::operate::configuration;
use crate::terminal::exit::CommandError;
use crate::terminal::print;
use crate::terminal::print::layout::{cluster, fold};
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::connection::{self, AskError};
use crate::transport::admin::growth::outdated_file;
use crate::transport::admin::status::Status;
use crate::transport::connections::Context;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A command waits for its effect for this time, and [`WAIT_ELECTIONS`] election timeouts.
const WAIT: Duration = Duration::from_secs(5);
const WAIT_ELECTIONS: u32 = 10;

type Statuses = VecMap<NodeId, StatusResult>;

/// Makes the server `name` the leader of its cluster. Returns a message for the user.
///
/// # Errors
///
/// The server is not ready, its cluster has no leader, or the leader cannot hand over.
pub fn lead(path: &Path, name: &str) -> Result<String, CommandError> {
    let context = &configuration::load_current(path)?.context;
    let server = server_in(&context.roster(), name).map_err(CommandError::usage)?;
    let shard = context.roster().shard_of(server);
    let name = cluster(shard);
    let leader_in = |statuses: &Statuses| {
        let answers = statuses.values().flatten().map(|status| (status.server, status)).collect();
        ClusterHealth::new(shard, &context.topology, &context.roster(), &answers).leader
    };
    let statuses =
        poll_until(context, |statuses| statuses[&server].is_err() || leader_in(statuses).is_some());
    let own = status_of(&statuses, server, "start it, or choose another server")?;
    let leader = leader_in(&statuses)
        .ok_or_else(|| CommandError::failure(format!("{name} has no leader; `bank status` shows why")))?;
    if leader == server {
        // The leader would otherwise hand over to a preferred server.
        let has_preferred = context.roster().peers_of(server).any(|peer| context.is_preferred_leader(peer));
        if has_preferred {
            send(context, leader, &AdminCommand::HandOver(server))?;
        }
        return Ok(format!("{server} leads {name} already"));
    }
    readiness(own, own.uptime).map_err(|why| {
        CommandError::failure(format!("{server} is not ready ({why}), so {leader} still leads"))
    })?;
    send(context, leader, &AdminCommand::HandOver(server))?;
    match leader_in(&poll_until(context, |statuses| leader_in(statuses).is_some())) {
        Some(new) if new == server => Ok(format!("{server} now leads {name} in place of {leader}")),
        _ => Err(CommandError::failure(format!(
            "{server} has not taken over; `bank status` shows whether it lags or lacks disk space"
        ))),
    }
}

/// Ends the hold on the level at every server, and waits until all have the level of this release.
/// Returns a message for the user.
///
/// # Errors
///
/// A server is down or lacks that level, the user declines, or a cluster decides nothing.
pub fn raise_level(path: &Path, is_confirmed: bool) -> Result<String, CommandError> {
    let context = &configuration::load_current(path)?.context;
    let statuses = poll::ask_all(context);
    if let Some(why) = outdated_file(&context.roster(), statuses.values().flatten()) {
        return Err(CommandError::usage(why));
    }
    for server in context.roster().servers() {
        check_release(status_of(&statuses, server, "nothing was changed, because every server must be up")?)?;
    }
    let has_risen = |statuses: &Statuses| {
        statuses.values().all(|status| status.as_ref().is_ok_and(|status| status.level >= HIGHEST_LEVEL))
    };
    if !has_risen(&statuses) && !is_confirmed {
        print::note(fold(&format!("At level {HIGHEST_LEVEL}, no server can go back to an earlier release.")));
        if !(print::is_interactive() && print::confirm(format_args!("Type yes to raise the level:"))) {
            return Err(CommandError::usage("not confirmed, so nothing was changed; --yes confirms"));
        }
    }
    for server in context.roster().servers() {
        send(context, server, &AdminCommand::ReleaseLevel)?;
    }
    if has_risen(&poll_until(context, has_risen)) {
        return Ok(format!("Every server has level {HIGHEST_LEVEL}"));
    }
    Err(CommandError::failure(format!(
        "the level is no longer held, and rises as soon as each cluster works\n{}",
        poll::look(context).1.verdict()
    )))
}

/// Refuses a server that lacks the highest level. It would hold back its own cluster, while the
/// others rise beyond return.
fn check_release(status: &Status) -> Result<(), CommandError> {
    if status.runs_the_last_release() {
        return Err(CommandError::failure(format!(
            "{} runs release {}, so nothing was changed; upgrade every server first",
            status.server,
            status.release()
        )));
    }
    Ok(())
}

/// Returns the status of a server. `advice` ends the error message if the server is down.
fn status_of<'a>(statuses: &'a Statuses, server: NodeId, advice: &str) -> Result<&'a Status, CommandError> {
    statuses[&server].as_ref().map_err(|e| match e {
        AskError::Refused(why) => CommandError::usage(why),
        AskError::Unreachable(_) => CommandError::failure(format!("{e}; {advice}")),
    })
}

fn send(context: &Context, server: NodeId, command: &AdminCommand) -> Result<(), CommandError> {
    match connection::ask(context, server, command) {
        Ok(AdminReport::Failed(why)) | Err(AskError::Refused(why)) => Err(CommandError::usage(why)),
        Ok(_) => Ok(()),
        Err(e) => Err(CommandError::failure(format!("{e}; repeat this command once it answers"))),
    }
}

/// Polls all servers until `is_done` holds or the time is up. Returns the last statuses.
fn poll_until(context: &Context, is_done: impl Fn(&Statuses) -> bool) -> Statuses {
    let deadline = Instant::now() + WAIT + context.timeouts.election() * WAIT_ELECTIONS;
    loop {
        let statuses = poll::ask_all(context);
        if is_done(&statuses) || Instant::now() >= deadline {
            return statuses;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::codec::{OLDEST_VERSION, VERSION};

    #[test]
    fn no_level_is_raised_while_a_server_runs_any_earlier_release() {
        for version in OLDEST_VERSION..=VERSION + 1 {
            let mut status = Status::new(NodeId(6));
            status.wire_version = Some(version);
            assert_eq!(check_release(&status).is_ok(), version > OLDEST_VERSION, "{version}");
            assert_eq!(status.release() == "0.9.0", version == OLDEST_VERSION, "{version}");
        }
    }
}
