//! `reshard` at the prompt and in a set file.

use std::path::Path;

use crate::operate::backup::write_resharded;
use crate::runner::Runner;
use crate::runner::report::SetReport;
use crate::runner::reshard::{ReshardPlan, file};
use crate::terminal::exit::CommandError;
use crate::terminal::print::layout::{count, fold, stack};

/// Formats the proposal for the transfers of `set`, with the command that carries it out.
pub(super) fn propose(runner: &mut Runner, set: &SetReport) -> String {
    let plan = runner.plan_reshard(set);
    let command = match runner.servers.are_threads() {
        _ if plan.moves.is_empty() => "",
        true => "`reshard --apply` at the prompt moves them, and so does the flag --apply-reshard.",
        false => "`reshard --save FILE` at the prompt writes them for `bank restore --moves FILE`.",
    };
    stack([plan.text(), fold(command)])
}

pub(super) fn save(runner: &mut Runner, set: &SetReport, path: &Path) -> Result<String, CommandError> {
    let plan = runner.plan_reshard(set);
    if plan.moves.is_empty() {
        return Ok(stack([plan.text(), "No file was written.".into()]));
    }
    file::save(path, &plan.moves)?;
    let moves = count(plan.moves.len() as u64, "move");
    Ok(format!("saved {moves} to {}, for `bank restore --moves`", path.display()))
}

/// Makes the moves of `plan` if it can, records that in the plan, and describes the result.
pub(super) fn apply(runner: &mut Runner, plan: &mut ReshardPlan) -> Result<String, CommandError> {
    if let Some(obstacle) = runner.obstacle_to(&plan.moves)? {
        return Ok(fold(&format!("No account has moved: {obstacle}")));
    }
    if !plan.moves.is_empty() {
        runner.reshard(&plan.moves, write_resharded)?;
        plan.is_applied = true;
    }
    Ok(plan.text())
}

/// Returns the note under a log that says where its earlier part is, if the run has resharded.
pub(super) fn earlier_logs(runner: &Runner) -> String {
    let dirs = runner.earlier_dirs();
    if dirs.is_empty() {
        return String::new();
    }
    let intro = "A reshard began the logs anew. Their earlier part stays in the data directory:";
    let commands = dirs.iter().map(|dir| format!("  bank log {}", dir.display()));
    stack([fold(intro), stack(commands)])
}
