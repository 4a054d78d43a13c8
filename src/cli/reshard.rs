//! `reshard` at the prompt and in a set file.

use std::path::Path;

use crate::base::config::Move;
use crate::base::shell::quoted;
use crate::operate::backup::write_resharded;
use crate::runner::Runner;
use crate::runner::report::SetReport;
use crate::runner::reshard::{ReshardPlan, file};
use crate::terminal::exit::CommandError;
use crate::terminal::print::layout::{count, fold, stack};

/// Formats the proposal for the transfers of `set`, with the command that carries it out.
pub(super) fn propose(runner: &mut Runner, set: &SetReport) -> Result<String, CommandError> {
    let plan = runner.plan_reshard(set)?;
    let command = match runner.servers.are_threads() {
        _ if plan.moves.is_empty() => "",
        true => "`reshard --apply` at the prompt moves them, and so does the flag --apply-reshard.",
        false => "`reshard --save FILE` at the prompt writes them for `bank restore --moves FILE`.",
    };
    Ok(stack([plan.text(), fold(command)]))
}

pub(super) fn save(runner: &mut Runner, set: &SetReport, path: &Path) -> Result<String, CommandError> {
    let plan = runner.plan_reshard(set)?;
    if plan.moves.is_empty() {
        return Ok(stack([plan.text(), "No file was written.".into()]));
    }
    file::save(path, &plan.moves)?;
    let moves = count(plan.moves.len() as u64, "move");
    Ok(format!("saved {moves} to {}, for `bank restore --moves`", path.display()))
}

/// Makes the moves of `plan`, records that in the plan, and describes the result.
pub(super) fn apply(runner: &mut Runner, plan: &mut ReshardPlan) -> Result<String, CommandError> {
    if !plan.moves.is_empty() || !runner.servers.are_threads() {
        let reshards = runner.earlier_dirs().len();
        let made = make_moves(runner, &plan.moves);
        // The error may have come after the moves.
        plan.is_applied = runner.earlier_dirs().len() > reshards;
        made?;
    }
    Ok(plan.text())
}

/// Returns all moved accounts to the shards of their ranges.
pub(super) fn undo(runner: &mut Runner) -> Result<String, CommandError> {
    let back = |Move { account, from, to }| Move { account, from: to, to: from };
    let moves = Vec::from_iter(runner.servers.account_map().moves().map(back));
    if moves.is_empty() {
        return Ok("Every account is in the shard of its range already.".into());
    }
    make_moves(runner, &moves)?;
    Ok(format!(
        "After {}, every account is in the shard of its range again.",
        count(moves.len() as u64, "move")
    ))
}

fn make_moves(runner: &mut Runner, moves: &[Move]) -> Result<(), CommandError> {
    match runner.obstacle_to(moves)? {
        Some(obstacle) => Err(CommandError::failure(format!("No account has moved: {obstacle}"))),
        None => runner.reshard(moves, write_resharded),
    }
}

/// Returns the note before a set that starts afresh, if its bank keeps moved accounts.
pub(super) fn kept_moves(runner: &Runner) -> Option<String> {
    let moved = runner.servers.account_map().moved().all().len();
    (runner.resets_each_set() && moved > 0).then(|| {
        let moves = count(moved as u64, "move");
        format!("The set starts afresh, but keeps {moves} of accounts; `reshard --undo` at the prompt returns to the ranges.")
    })
}

/// Returns the note under a log that says where its earlier part is, if the run has resharded.
pub(super) fn earlier_logs(runner: &Runner) -> String {
    let dirs = runner.earlier_dirs();
    if dirs.is_empty() {
        return String::new();
    }
    let intro = "A reshard began the logs anew. Their earlier part stays in the data directory:";
    let commands = dirs.iter().map(|dir| format!("  bank log {}", quoted(dir)));
    stack([fold(intro), stack(commands)])
}
