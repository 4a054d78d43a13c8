//! The period between `CF` (a simulated coordinator failure) and the recovery of its transfer, in
//! which the user can inspect the locks.

use super::language::PromptCommand;
use crate::base::exit::CommandError;
use crate::base::print::layout::{fold, stack};
use crate::cli::hints::{self, Hint};
use crate::cli::queries;
use crate::runner::Runner;

/// Whether a command must wait until the locks are released. As in a set file, only single
/// transfers without a key run against those locks. Commands that merely inspect the servers do not
/// wait either, but `history` and the requests of the grammar do, even those that only read.
pub(super) fn waits_for_recovery(command: &PromptCommand) -> bool {
    matches!(
        command,
        PromptCommand::Next
            | PromptCommand::Skip
            | PromptCommand::SkipTo(_)
            | PromptCommand::Transaction(_)
            | PromptCommand::Keyed(..)
            | PromptCommand::Request(_)
            | PromptCommand::History(_)
            | PromptCommand::Change(..)
            | PromptCommand::FailLeader
            | PromptCommand::FailCoordinator(_)
            | PromptCommand::Trace(_)
    )
}

/// Returns the message that the coordinator has died, with the commands to type next. If the
/// servers are processes, this instead shows the locks and waits for the recovery.
pub(super) fn announce(runner: &mut Runner) -> Result<String, CommandError> {
    let Some(&[account, ..]) = runner.orphaned_accounts() else {
        return Ok("The coordinator has refused the transfer before any vote, and is alive.".into());
    };
    let died = "The coordinator died between the phases, so no shard has received the outcome.";
    if !runner.servers.are_threads() {
        // Servers that run as processes recover on their own, faster than a user can type, so this
        // shows the locks at once.
        let locks = queries::locks(runner)?;
        let recovered = await_recovery(runner)?.unwrap_or_default();
        return Ok(stack([fold(died), locks, recovered]));
    }
    let mut offered = vec![Hint::new("locks", "see who holds which lock")];
    if let Some(shard) = runner.servers.shard_of(account)
        && let Some(leader) = runner.servers.leader(shard)?
    {
        offered.push(Hint::new(format!("wal {}", leader.server), "see the prepare in a write-ahead log"));
    }
    offered.push(Hint::new("wait", "let the shards finish the transfer by themselves"));
    let text = format!("{died} The shards that voted YES keep their locks until you go on.");
    Ok(stack([fold(&text), hints::list(&offered)]))
}

/// Waits for the shards to finish the transfer of a dead coordinator, and returns a message with
/// the balances of its accounts. Returns `None` if there is no such transfer.
pub(super) fn await_recovery(runner: &mut Runner) -> Result<Option<String>, CommandError> {
    let Some(accounts) = runner.orphaned_accounts().map(<[_]>::to_vec) else { return Ok(None) };
    runner.await_recovery()?;
    let text = "The shards have finished the transfer of the dead coordinator by themselves, and released its locks.";
    let balances = queries::balances(runner, &accounts)?;
    Ok(Some(stack([fold(text), balances, super::write_trace_page(runner)])))
}
