//! Runs `bank resize` and `bank replace`, and starts and stops the servers of this machine.

use std::fs;
use std::time::Instant;

use super::launch::{Launcher, pid_file};
use super::processes::{data_dir, running_among, stop};
use crate::node::event_loop::RETIRED_LINGER;
use crate::operate::resize::{Change, ResizeArgs};
use crate::terminal::exit::CommandError;
use crate::terminal::print;

/// Changes the servers of a cluster, or continues or cancels that. Returns a message for the user.
///
/// # Errors
///
/// The bank is not ready for the change, the user declines or interrupts, a new server cannot
/// start, or the change makes no progress.
pub fn resize(args: &ResizeArgs) -> Result<String, CommandError> {
    let data = data_dir(&args.config, args.data_dir.clone())?;
    let mut change = Change::begin(args)?;

    let mut started = Vec::new();
    // The servers report to the launcher's socket, so it has to outlive their start.
    let launcher = Launcher::new(&args.config, change.context(), &data, None)?;
    if change.is_local() {
        let joining = change.lineup().joining;
        let running = running_among(&data, joining.iter().copied());
        for server in joining.into_iter().filter(|server| !running.contains_key(server)) {
            started.push(launcher.launch(server)?);
        }
    } else if let Some(directions) = change.directions() {
        print::note(directions);
    }

    change.complete(|| {
        let ended = started.iter_mut().find_map(|server| server.exit_message(&data));
        ended.map_or(Ok(()), |why| Err(CommandError::failure(why)))
    })?;

    // A retired server stops by itself, unless it has missed the news.
    let deadline = Instant::now() + 3 * RETIRED_LINGER;
    for (_, process) in running_among(&data, change.retired().into_iter()) {
        process.ends_within(deadline.saturating_duration_since(Instant::now()));
    }
    stop(&data, change.retired().into_iter())?;
    for server in change.retired() {
        let _ = fs::remove_file(pid_file(&data, server));
    }
    Ok(change.summary())
}
