//! The operator who gives half of the first shard's named accounts to an added cluster, while harm
//! is done. After a failure it runs the same command again, as the command advises.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use shardpaxosbank::internal::sim::bounds;

use super::pause;

/// The pause before the command is run again.
const BACKOFF: Duration = Duration::from_millis(200);
/// The seconds without progress after which the command gives up.
const WAIT_SECONDS: &str = "20";

/// A split in progress.
pub struct Split {
    is_calm: Arc<AtomicBool>,
    operator: Option<JoinHandle<Result<usize, String>>>,
}

impl Split {
    /// Begins to split `C1` into the cluster with the number `child`, which the configuration lists
    /// behind the founders.
    pub fn start(config: &Path, child: u16) -> Split {
        let mut command = Command::new(env!("CARGO_BIN_EXE_bank"));
        command.arg("split").arg(config).args(["C1", &format!("C{child}"), "--yes", "--wait", WAIT_SECONDS]);
        let is_calm = Arc::new(AtomicBool::new(false));
        let shared = is_calm.clone();
        Split { is_calm, operator: Some(thread::spawn(move || insist(command, &shared))) }
    }

    /// Waits for the end of the split, while no harm is done. Returns the number of attempts.
    pub fn finish(mut self) -> Result<usize, String> {
        self.is_calm.store(true, Ordering::Relaxed);
        self.operator.take().expect("it runs until now").join().expect("the operator does not panic")
    }
}

/// After a failure of the run, the operator stops by itself.
impl Drop for Split {
    fn drop(&mut self) {
        self.is_calm.store(true, Ordering::Relaxed);
    }
}

fn insist(mut command: Command, is_calm: &AtomicBool) -> Result<usize, String> {
    let mut attempts = 0;
    let mut calm_attempts = 0;
    loop {
        attempts += 1;
        calm_attempts += usize::from(is_calm.load(Ordering::Relaxed));
        let output = command.output().map_err(|e| format!("bank split: {e}"))?;
        if output.status.success() {
            return Ok(attempts);
        }
        if calm_attempts == bounds::SPLIT_ATTEMPTS {
            return Err(format!("the split fails without harm: {}", String::from_utf8_lossy(&output.stderr)));
        }
        pause(BACKOFF);
    }
}
