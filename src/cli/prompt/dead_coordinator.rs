//! The period between `CF` (a simulated coordinator failure) and the recovery of its transfer, in
//! which the user can inspect the locks, and fail the servers that hold them.

use super::language::PromptCommand;
use crate::base::types::{AccountId, ShardId};
use crate::cli::hints::{self, Hint};
use crate::cli::output::{orphans, tables};
use crate::cli::queries;
use crate::runner::Runner;
use crate::runner::report::{CoordinatorFailure, ServerState};
use crate::set_file::accounts_of;
use crate::terminal::exit::CommandError;
use crate::terminal::print::layout::{cluster, fold, stack};

/// Whether a command first lets the shards finish the transfer. As in a set file, single transfers
/// without a key run against its locks, and servers fail and return while it is in doubt. Commands
/// that merely inspect the servers do not wait either, but `history` and the requests of the
/// grammar do, even those that only read.
pub(super) fn waits_for_recovery(command: &PromptCommand) -> bool {
    if let PromptCommand::Row(row) = command {
        return !row.runs_in_doubt();
    }
    matches!(
        command,
        PromptCommand::Next
            | PromptCommand::Skip
            | PromptCommand::SkipTo(_)
            | PromptCommand::Request(_)
            | PromptCommand::History(_)
            | PromptCommand::Trace(_)
            | PromptCommand::ApplyReshard
            | PromptCommand::UndoReshard
    )
}

/// Returns the message that the coordinator has died, with the commands to type next. If the
/// servers are processes, this instead shows the locks and waits for the recovery.
pub(super) fn announce(runner: &mut Runner) -> Result<String, CommandError> {
    let Some(orphan) = runner.paused_orphan().cloned() else {
        return Ok("The coordinator has refused the transfer before any vote, and is alive.".into());
    };
    let died = format!("The coordinator {}, so no shard has received the outcome.", orphans::death(&orphan));
    // Servers that run as processes recover on their own, faster than a user can type, so this
    // shows the locks at once.
    let Some(&holder) = orphan.holders.first().filter(|_| runner.servers.are_threads()) else {
        let locks = if orphan.holders.is_empty() { String::new() } else { queries::locks(runner)? };
        return Ok(stack([fold(&died), locks, await_recovery(runner)?]));
    };
    let mut offered = vec![Hint::new("locks", "see who holds which lock")];
    if let Some(leader) = runner.servers.leader(holder)? {
        offered.push(Hint::new(format!("wal {}", leader.server), "see the prepare in a write-ahead log"));
        let mut servers = runner.servers.roster().servers_of(holder);
        let is_whole = servers.all(|server| runner.servers.state(server) == ServerState::Live);
        if is_whole && runner.servers.roster().cluster_size() > 1 {
            let effect = format!("kill the leader of {}, whose successor has the same lock", cluster(holder));
            offered.push(Hint::new(format!("crash {}", leader.server), effect));
        }
    }
    offered.push(Hint::new("wait", "let the shards finish the transfer by themselves"));
    let text = format!("{died} The shards that voted YES keep their locks until you go on.");
    Ok(stack([fold(&text), hints::list(&offered)]))
}

/// Appends the locks to the `text` about a change of servers, if a transfer is in doubt.
pub(super) fn with_locks(runner: &mut Runner, text: String) -> Result<String, CommandError> {
    if runner.orphans().next().is_none() {
        return Ok(text);
    }
    let lacks_majority = runner.orphans().any(|orphan| !orphan.missing.is_empty());
    let caveat =
        "A server that has restarted shows a lock only once a majority has confirmed the vote on its disk.";
    Ok(stack([
        text,
        "The transfer of the dead coordinator is still in doubt:".into(),
        queries::locks(runner)?,
        if lacks_majority { fold(caveat) } else { String::new() },
    ]))
}

/// Executes `wait`.
pub(super) fn wait(runner: &mut Runner) -> Result<String, CommandError> {
    if runner.paused_orphan().is_some() {
        return await_recovery(runner);
    }
    let stuck: Vec<CoordinatorFailure> = runner.orphans().collect();
    if stuck.is_empty() && runner.await_inherited_locks()? {
        return queries::locks(runner);
    }
    if stuck.is_empty() {
        return Ok("no transfer waits for its recovery; `help CF` shows how to leave one".into());
    }
    Ok(stack(stuck.iter().map(|orphan| describe(runner, orphan))))
}

/// Lets the shards finish the transfer of a dead coordinator, and returns the [`news`].
pub(super) fn await_recovery(runner: &mut Runner) -> Result<String, CommandError> {
    runner.end_pause()?;
    news(runner)
}

/// Describes what has become of the transfers of dead coordinators since the last call, with the
/// balances of their accounts. The text is empty if nothing has.
pub(super) fn news(runner: &mut Runner) -> Result<String, CommandError> {
    let reports = runner.take_orphan_reports();
    if reports.is_empty() {
        return Ok(String::new());
    }
    let accounts: Vec<AccountId> = reports.iter().flat_map(|report| accounts_of(&report.transfers)).collect();
    Ok(stack([
        stack(reports.iter().map(|orphan| describe(runner, orphan))),
        tables::resolved(&runner.take_resolved(), runner.letters),
        queries::balances(runner, &accounts)?,
        super::write_trace_page(runner),
    ]))
}

/// Says what has become of a transfer, and what to type next.
fn describe(runner: &Runner, orphan: &CoordinatorFailure) -> String {
    let mut offered = Vec::new();
    if !orphan.holders.is_empty() {
        let is_cut_off = |server| runner.servers.state(server) == ServerState::CutOff;
        let is_split = |shard: &&ShardId| runner.servers.roster().servers_of(**shard).any(is_cut_off);
        if orphan.missing.iter().any(|shard| is_split(&shard)) {
            offered.push(Hint::new("heal", "mend the links of its cluster"));
        }
        for shard in orphan.missing.iter().filter(|shard| !is_split(shard)) {
            offered.push(Hint::new(format!("recover {}", cluster(*shard)), "bring its majority back"));
        }
    } else if let (Some(shard), [_, ..]) = (orphan.unasked.first(), &orphan.voted_yes[..]) {
        let mut servers = runner.servers.roster().servers_of(*shard);
        let live = servers.find(|server| runner.servers.state(*server) == ServerState::Live);
        offered.extend(
            live.map(|server| Hint::new(format!("wal {server}"), "see the fence in a write-ahead log")),
        );
    }
    stack([fold(&orphans::fate(orphan)), hints::list(&offered)])
}
