//! The time between `CF` and the recovery of its transfer, in which the user looks at the locks.

use super::language::PromptCommand;
use crate::cli::hints::{self, Hint};
use crate::cli::queries;
use crate::exit::CommandError;
use crate::print::layout::{duration, fold, stack};
use crate::runner::Runner;

/// Whether a command waits until the locks have ended. As in a set file, only single transfers
/// meet them. Commands that merely look at the servers do not wait either.
pub(super) fn waits_for_recovery(command: &PromptCommand) -> bool {
    use PromptCommand::{Change, FailCoordinator, FailLeader, History, Keyed, Next, Request, Transaction};
    matches!(
        command,
        Next | Transaction(_)
            | Keyed(..)
            | Request(_)
            | History(_)
            | Change(..)
            | FailLeader
            | FailCoordinator(_)
    )
}

/// Says that the coordinator has died, and what to type next.
pub(super) fn announce(runner: &mut Runner) -> Result<String, CommandError> {
    let Some(&[account, ..]) = runner.orphaned_accounts() else {
        return Ok("The coordinator has refused the transfer before any vote, and is alive.".into());
    };
    let lasting = match runner.servers.are_threads() {
        true => "The shards that voted YES keep their locks until you go on.".to_string(),
        false => {
            let timeout = duration(runner.servers.context().timeouts.in_doubt());
            format!(
                "The shards that voted YES keep their locks for about {timeout}, because processes do not wait."
            )
        }
    };
    let said =
        format!("The coordinator died between the phases, so no shard has heard the outcome. {lasting}");
    let mut offered = vec![Hint::new("locks", "see who holds which lock")];
    if let Some(shard) = runner.servers.shard_of(account)
        && let Some(leader) = runner.servers.leader(shard)?
    {
        offered.push(Hint::new(format!("wal {}", leader.server), "see the prepare in a write-ahead log"));
    }
    offered.push(Hint::new("wait", "let the shards finish the transfer by themselves"));
    // Nobody types fast enough for processes.
    let locks = if runner.servers.are_threads() { String::new() } else { queries::locks(runner)? };
    Ok(stack([fold(&said), locks, hints::list(&offered)]))
}

/// Waits for the shards to finish the transfer of a dead coordinator, and shows its accounts.
/// Returns `None` if there is no such transfer.
pub(super) fn await_recovery(runner: &mut Runner) -> Result<Option<String>, CommandError> {
    let Some(accounts) = runner.orphaned_accounts().map(<[_]>::to_vec) else { return Ok(None) };
    runner.await_recovery()?;
    let said = "The shards have finished the transfer of the dead coordinator by themselves, and released its locks.";
    Ok(Some(stack([fold(said), queries::balances(runner, &accounts)?])))
}
