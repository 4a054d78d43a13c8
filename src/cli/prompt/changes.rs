//! The commands of the prompt that fail, recover, crash and restart servers, and cut their links.

use super::typed_set;
use crate::base::types::{NodeId, ShardId};
use crate::cli::output::{orphans, tables};
use crate::node::health::{list, servers_are};
use crate::runner::Runner;
use crate::runner::report::{Resolved, ServerChange, ServerState};
use crate::set_file::SetCommand;
use crate::terminal::exit::CommandError;
use crate::terminal::print::layout::{fold, stack};
use crate::transport::admin::command::{AdminCommand, AdminReport};

/// Applies `change` to all `servers` together, and describes the result. An error on one server
/// does not stop the change on the others.
pub(crate) fn apply(
    runner: &mut Runner,
    change: ServerChange,
    servers: &[NodeId],
) -> Result<String, CommandError> {
    let failovers = runner.figures().failovers.len();
    let mut wanted = Vec::new();
    let mut unchanged = Vec::new();
    for &server in servers {
        if is_needless(runner, change, server)? {
            unchanged.push(server);
        } else {
            wanted.push(server);
        }
    }
    let begun = runner.trace_time();
    let results = runner.change_all(&wanted, change)?;
    let mut changed = Vec::new();
    let mut notes = Vec::new();
    for (server, result) in wanted.into_iter().zip(results) {
        match result {
            Err(e) => notes.push(format!("error: {e}")),
            Ok(_)
                if change != ServerChange::Crash && runner.servers.state(server) == ServerState::Crashed =>
            {
                let has_threads = runner.servers.are_threads();
                let remedy = if has_threads { "`restart` starts it" } else { "start it where it runs" };
                notes.push(format!("error: {server} is not running; {remedy}"));
            }
            Ok(kept) => {
                changed.push(server);
                let kept = kept.iter().map(|path| path.display());
                notes.extend(kept.map(|path| format!("the old directory of {server} is kept as {path}")));
            }
        }
    }
    runner.trace_change(begun, change, &changed);

    let (done, needless) = wording(change);
    let say = |servers: &[NodeId], [one, several]: [&str; 2]| match servers {
        [] => String::new(),
        [server] => format!("{server} {one}"),
        _ => format!("{} {several}", list(servers)),
    };
    let text =
        if changed.is_empty() && notes.is_empty() { say(&unchanged, needless) } else { say(&changed, done) };
    Ok(with_consequences(runner, stack([text].into_iter().chain(notes)), failovers))
}

/// Disconnects the leader of a cluster, and describes the result.
pub(crate) fn fail_leader(runner: &mut Runner, cluster: ShardId) -> Result<String, CommandError> {
    let failovers = runner.figures().failovers.len();
    let before = runner.servers.up();
    let begun = runner.trace_time();
    let server = runner.fail_leader(cluster)?;
    let text = if before.contains(&server) {
        runner.trace_change(begun, ServerChange::Fail, &[server]);
        format!("{server} has failed; it was the leader, and is disconnected")
    } else {
        "there is no leader to disconnect".into()
    };
    Ok(with_consequences(runner, text, failovers))
}

/// Runs a `partition` or `heal` as a set of its own, so that the trace shows it. Returns a
/// description of the result, and the outcomes that have become known.
pub(super) fn partition(
    runner: &mut Runner,
    row: SetCommand,
) -> Result<(String, Vec<Resolved>), CommandError> {
    if row == SetCommand::Heal && runner.servers.partition().is_healed() {
        return Ok(("no link is cut; `recover` brings back servers that have failed".into(), Vec::new()));
    }
    let report = runner.run_typed(&typed_set(runner, row))?;
    let mended = report.performance.mended.iter().map(|cuts| tables::mended("This partition", cuts));
    let mut lines = vec![match &runner.servers.with_state(ServerState::CutOff)[..] {
        _ if runner.servers.partition().is_healed() => "all links are mended".into(),
        [] => "the links are cut until `heal`".into(),
        servers => format!("{} until `heal`", servers_are(servers, "cut off from a majority")),
    }];
    lines.extend(mended);
    lines.extend(
        runner.old_leaders().map(|old| format!("{old} does not know that, and still thinks that it leads.")),
    );
    lines.extend(report.performance.failovers.iter().map(tables::failover));
    lines.extend(report.performance.coordinator_failures.iter().map(orphans::fate));
    Ok((fold(&stack(lines)), report.resolved))
}

/// Appends to `text` the failovers after the first `known` ones, and the clusters that are
/// unavailable now.
fn with_consequences(runner: &mut Runner, text: String, known: usize) -> String {
    let failovers = stack(runner.figures().failovers[known..].iter().map(tables::failover));
    fold(&stack([text, failovers, stack(runner.servers.health().outages())]))
}

/// Whether a server is already in the state that `change` would produce.
fn is_needless(runner: &mut Runner, change: ServerChange, server: NodeId) -> Result<bool, CommandError> {
    let state = runner.servers.state(server);
    // Another operator may have changed a server that runs as a process.
    let mut reports_failed = |failed: bool| {
        let report = runner.servers.ask(server, AdminCommand::Status)?;
        Ok(matches!(report, Some(AdminReport::Status(status)) if status.failed == failed))
    };
    match (change, state) {
        (ServerChange::Fail, ServerState::Failed) => reports_failed(true),
        (ServerChange::Recover, ServerState::Live | ServerState::CutOff) => reports_failed(false),
        (ServerChange::Fail | ServerChange::Recover, _) => Ok(false),
        (ServerChange::Crash, _) => Ok(state == ServerState::Crashed),
        (ServerChange::Restart | ServerChange::Rejoin, _) => Ok(state != ServerState::Crashed),
    }
}

/// Returns the messages for a change that was made, and for one that was not needed. Each is a pair
/// of singular and plural.
fn wording(change: ServerChange) -> ([&'static str; 2], [&'static str; 2]) {
    let running = ["is running; crash it first", "are running; crash them first"];
    match change {
        ServerChange::Fail => (
            ["has failed; it is disconnected", "have failed; they are disconnected"],
            ["is disconnected already", "are disconnected already"],
        ),
        ServerChange::Recover => (["is back", "are back"], ["is up already", "are up already"]),
        ServerChange::Crash => (
            ["has crashed; only its disk is left", "have crashed; only their disks are left"],
            ["has crashed already", "have crashed already"],
        ),
        ServerChange::Restart => {
            (["has restarted from its disk", "have restarted from their disks"], running)
        }
        ServerChange::Rejoin => {
            (["runs again, on an empty directory", "run again, on empty directories"], running)
        }
    }
}
