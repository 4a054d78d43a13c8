//! `bank found`: tells servers that have formatted their own disks that their bank is new (W3).
//!
//! The servers decide whether that is safe, and found their shards themselves. This command waits
//! until they run, allows them to found, and waits until each of them has the first slot. A server
//! forgets the permission when it stops, so the command repeats it. Clusters that have decided a
//! slot get nothing, so running the command again is harmless, and continues an interrupted run.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::base::types::{NodeId, ShardId, Slot};
use crate::base::vec_map::VecMap;
use crate::node::handshake::Rejection;
use crate::node::health::poll::{self, StatusResult};
use crate::node::health::servers_are;
use crate::operate::configuration;
use crate::terminal::exit::CommandError;
use crate::terminal::print;
use crate::terminal::print::layout::{cluster, joined};
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::connection::{self, AskError};
use crate::transport::admin::findings::FindingKind;
use crate::transport::admin::status::ServerRole;
use crate::transport::connections::Context;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// After this time, the command says what it waits for.
const PROGRESS_DELAY: Duration = Duration::from_secs(3);

type Statuses = VecMap<NodeId, StatusResult>;

/// Founds each cluster of the configuration that is not founded yet. Returns a message for the
/// user.
///
/// # Errors
///
/// A server refuses the operator, a cluster has lost its disks, or one is not founded in time.
pub fn found(path: &Path, timeout: Duration) -> Result<String, CommandError> {
    let context = &configuration::load(path)?.context;
    let shards: Vec<ShardId> = context.roster().shards().collect();

    let founded = found_shards(context, &shards, timeout)?;
    Ok(match founded.len() {
        0 => "The bank is founded already, so nothing was changed".into(),
        count if count == shards.len() => "Founded the bank".into(),
        _ => format!("Founded {}; the other clusters were founded already", clusters(&founded)),
    })
}

/// Waits until all `shards` are founded. Returns those that needed this command for it.
pub(super) fn found_shards(
    context: &Context,
    shards: &[ShardId],
    timeout: Duration,
) -> Result<BTreeSet<ShardId>, CommandError> {
    let roster = context.roster();
    let begun = Instant::now();
    let mut allowed = BTreeSet::new();
    let mut has_reported = false;
    loop {
        let statuses = poll::ask_all(context);
        let has_log = |server| has_log(&statuses[&server]);
        let unfounded: BTreeSet<ShardId> =
            shards.iter().copied().filter(|shard| !roster.servers_of(*shard).any(has_log)).collect();
        let is_late = begun.elapsed() > timeout;

        if unfounded.is_empty() {
            // A server without the founding entry does not vote, so its cluster could not spare
            // another one yet.
            let members = allowed.iter().flat_map(|shard| roster.servers_of(*shard));
            let behind: Vec<NodeId> = members.filter(|server| !has_begun(&statuses[server])).collect();
            if behind.is_empty() {
                return Ok(allowed);
            }
            if is_late {
                let what = servers_are(&behind, "not ready yet");
                print::note(format_args!("warning: {what}; stop no server until `bank status` succeeds"));
                return Ok(allowed);
            }
        } else {
            let servers: Vec<NodeId> = unfounded.iter().flat_map(|shard| roster.servers_of(*shard)).collect();
            check_servers(&servers, &statuses)?;
            let obstacle = allow_founding(context, &servers, &statuses, &mut allowed)
                .unwrap_or_else(|| "no leader is elected; `bank status` shows why".into());

            let names = clusters(&unfounded);
            if is_late {
                let seconds = timeout.as_secs();
                return Err(CommandError::failure(format!(
                    "could not found {names} within {seconds} s: {obstacle}; correct that, and repeat this command"
                )));
            }
            if begun.elapsed() > PROGRESS_DELAY && !has_reported {
                has_reported = true;
                print::note(format_args!("note: waiting for {names}: {obstacle}"));
            }
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Whether a server has the first slot of its shard. Without `allow_admin`, it refuses this command
/// from then on.
fn has_log(answer: &StatusResult) -> bool {
    match answer {
        Ok(status) => status.decided > Slot::ZERO,
        Err(error) => error.to_string().contains(&Rejection::NoAdminCommands.to_string()),
    }
}

/// Whether a server has its log, and does not report that it has yet to confirm its users (U2).
fn has_begun(answer: &StatusResult) -> bool {
    let mut findings = answer.iter().flat_map(|status| &status.findings);
    has_log(answer) && !findings.any(|finding| finding.is(FindingKind::UsersUnconfirmed))
}

/// Fails if waiting cannot help: one of the `servers` refuses this program, or reports that its
/// shard has existed before.
fn check_servers(servers: &[NodeId], statuses: &Statuses) -> Result<(), CommandError> {
    for server in servers {
        let findings = match &statuses[server] {
            Ok(status) => &status.findings,
            Err(AskError::Refused(why)) => return Err(CommandError::usage(why)),
            Err(AskError::Unreachable(_)) => continue,
        };
        if let Some(lost) = findings.iter().find(|finding| finding.is(FindingKind::ShardFromThePast)) {
            return Err(CommandError::failure(format!("the bank is not new: {}", lost.text)));
        }
    }
    Ok(())
}

/// Allows the `servers` to found their shards, if all of them answer. Adds the shards of those that
/// needed the permission to `allowed`. Returns the reason why a server did not get or take it.
fn allow_founding(
    context: &Context,
    servers: &[NodeId],
    statuses: &Statuses,
    allowed: &mut BTreeSet<ShardId>,
) -> Option<String> {
    let mut answers = Vec::new();
    for server in servers {
        match &statuses[server] {
            Ok(status) => answers.push(status),
            Err(e) => return Some(format!("every server must run, but {e}")),
        }
    }

    // Voters need no permission, and servers of wire version 19 wait for none. The last server to
    // get it wins the election, and clients try the first server of a cluster first.
    answers.retain(|status| status.role == ServerRole::Learner && !status.runs_the_last_release());
    let mut obstacle = None;
    for status in answers.into_iter().rev() {
        match connection::ask(context, status.server, &AdminCommand::Found) {
            Ok(AdminReport::Failed(why)) => obstacle = Some(why),
            Ok(_) => _ = allowed.insert(context.roster().shard_of(status.server)),
            Err(e) => obstacle = Some(e.to_string()),
        }
    }
    obstacle
}

fn clusters(shards: &BTreeSet<ShardId>) -> String {
    joined(shards.iter().copied().map(cluster))
}
