//! Runs a seed and returns a violated rule as a value that can be counted, printed and reproduced.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::rc::Rc;
use std::sync::Once;

use serde::{Deserialize, Serialize};

use crate::sim::chaos::{self, SeedSummary};
use crate::sim::load::resizing;
use crate::sim::plan::Plan;
use crate::sim::world::trace::TraceSink;
use crate::sim::{busy_accounts, edge, reshard, slow_disks};
use crate::trace::Recorder;

/// The number of log lines in a report: the last ones overall, and the last ones of each server.
const LAST_LINES: usize = 60;
const SERVER_LINES: usize = 8;

/// A rule that the run of a seed has violated.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SeedViolation {
    pub seed: u64,
    /// The message of the panic, which usually contains the number of a rule.
    pub message: String,
    /// The file and line of the assertion.
    pub place: String,
}

impl SeedViolation {
    /// Returns the number of the rule, such as P2. Returns `None` for a failure without a rule (a
    /// livelock, an overflow), and for a number with two digits, such as G10.
    pub fn rule(&self) -> Option<&str> {
        let text = self.message.as_bytes();
        let at = text
            .windows(3)
            .position(|w| b"PBTLJWRQOHGM".contains(&w[0]) && w[1].is_ascii_digit() && w[2] == b':')?;
        let begins = at == 0 || !text[at - 1].is_ascii_alphanumeric();
        begins.then(|| &self.message[at..at + 2])
    }

    /// Runs the seed again and returns a report: the plan, the last log lines of the world, and the
    /// last log lines of every server.
    pub fn report(&self) -> String {
        let lines = Rc::new(RefCell::new(VecDeque::new()));
        let again = attempt(self.seed, TraceSink::Recent(lines.clone()));
        let mut text = format!("{:?}\n\n", Plan::draw(self.seed));
        if again.as_ref().err() != Some(self) {
            text += &format!("the repeated run ended differently: {again:?}\n");
        }
        let lines = lines.borrow();
        let last: Vec<&String> = lines.iter().rev().take(LAST_LINES).collect();
        for line in last.into_iter().rev() {
            text += &format!("{line}\n");
        }
        // The second word of a line names its server or client.
        let source = |line: &String| line.split_whitespace().nth(1).map(str::to_string);
        let mut servers: Vec<String> = lines.iter().filter_map(source).collect();
        servers.retain(|name| name.starts_with('S') && name[1..].parse::<u16>().is_ok());
        servers.sort_by_key(|name| name[1..].parse::<u16>().unwrap_or(0));
        servers.dedup();
        for server in servers {
            text += &format!("\n{server} last:\n");
            let its_lines: Vec<&String> =
                lines.iter().filter(|line| source(line).as_ref() == Some(&server)).collect();
            for line in its_lines.iter().skip(its_lines.len().saturating_sub(SERVER_LINES)) {
                text += &format!("{line}\n");
            }
        }
        text
    }
}

impl fmt::Display for SeedViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {}: {} ({})", self.seed, self.message, self.place)
    }
}

thread_local! {
    static CATCHING: Cell<bool> = const { Cell::new(false) };
    static CAUGHT: RefCell<Option<(String, String)>> = const { RefCell::new(None) };
}

/// Installs a hook that stores the panics of simulated runs in [`CAUGHT`] instead of printing them,
/// because such a panic is the result of its run.
fn install_panic_hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let usual = take_hook();
        set_hook(Box::new(move |info| {
            if !CATCHING.get() {
                return usual(info);
            }
            let payload = info.payload();
            let text = payload.downcast_ref::<String>().cloned();
            let text = text.or(payload.downcast_ref::<&str>().map(|t| t.to_string()));
            let place = info.location().map(|l| format!("{}:{}", l.file(), l.line()));
            let place = place.unwrap_or_default();
            CAUGHT.set(Some((text.unwrap_or_else(|| "a panic without a message".into()), place)));
        }));
    });
}

/// Runs a seed to its end. Panics with the number of the violated rule.
pub fn run(seed: u64, trace: TraceSink) -> SeedSummary {
    run_recorded(seed, trace, None)
}

/// Like [`run`]. The recorder receives every message of the seed's first bank, but none of the
/// further banks that some seeds add.
fn run_recorded(seed: u64, trace: TraceSink, recorder: Option<&Recorder>) -> SeedSummary {
    let mut summary = chaos::run_recorded(seed, trace.clone(), recorder);
    let with_gateways = edge::is_due(seed).then(|| edge::run(seed, &trace));
    let resharded = reshard::is_due(seed).then(|| reshard::run(seed, &trace));
    let slow = slow_disks::is_due(seed).then(|| slow_disks::run(seed, &trace));
    let loaded = edge::steady::is_due(seed).then(|| edge::steady::run(seed, &trace));
    let busy = busy_accounts::is_due(seed).then(|| busy_accounts::run(seed, &trace));
    let sick = edge::sick::is_due(seed).then(|| edge::sick::run(seed, &trace));
    let resized = resizing::is_due(seed).then(|| resizing::run(seed, &trace));
    let others = [resharded, slow, loaded, busy, sick, resized].into_iter().flatten();
    for other in with_gateways.into_iter().flatten().chain(others) {
        summary.hash = summary.hash.rotate_left(1) ^ other.hash;
        summary.is_search_complete &= other.is_search_complete;
        summary.coverage.merge(&other.coverage);
    }
    summary
}

/// Runs a seed. A panic during the run is a violation.
pub fn attempt(seed: u64, trace: TraceSink) -> Result<SeedSummary, SeedViolation> {
    attempt_recorded(seed, trace, None)
}

/// Like [`attempt`]. The recorder receives every message of the seed's first bank, also in a run
/// that ends with a violation.
pub fn attempt_recorded(
    seed: u64,
    trace: TraceSink,
    recorder: Option<&Recorder>,
) -> Result<SeedSummary, SeedViolation> {
    catch_violation(|| run_recorded(seed, trace, recorder)).map_err(|(message, place)| SeedViolation {
        seed,
        message,
        place,
    })
}

/// Runs a part of a simulation. If that panics, returns the message and the place of the panic.
pub(crate) fn catch_violation<T>(simulate: impl FnOnce() -> T) -> Result<T, (String, String)> {
    install_panic_hook();
    CATCHING.set(true);
    let result = catch_unwind(AssertUnwindSafe(simulate));
    CATCHING.set(false);
    result.map_err(|_| CAUGHT.take().unwrap_or_default())
}
