//! `bank sim`: describes one seed in full, or summarizes many.

use std::fmt::Display;
use std::io;
use std::path::Path;

use parking_lot::Mutex;

use super::{SoakPlan, SoakTotals, soak};
use crate::base::os::durable;
use crate::sim::{self, SeedViolation, TraceSink, attempt_recorded};
use crate::terminal::exit::{CommandError, Exit, ResultExt, after_output};
use crate::terminal::print;
use crate::trace::page::{self, PageInfo};
use crate::trace::{self, MAX_EVENTS, Recorder, TraceRecording};

/// Parses `A..B`, two numbers with A below B.
pub fn parse_range(text: &str) -> Result<(u64, u64), CommandError> {
    let number = |text: &str| text.trim().replace('_', "").parse::<u64>().ok();
    let range = text.split_once("..").and_then(|(first, end)| number(first).zip(number(end)));
    let wrong = "must be two numbers A..B with A below B, such as 0..1000";
    range.filter(|(first, end)| first < end).ok_or(wrong).or_usage(text)
}

/// Runs one seed. `log` prints every event, and `trace` is the directory for a page that shows
/// them. The command fails if a rule was violated.
pub fn run_seed(seed: u64, log: bool, trace: Option<&Path>) -> Result<Exit, CommandError> {
    let Some(dir) = trace else { return Ok(conclude(run_and_print(seed, log, None))) };
    let flag = format!("--trace {}", dir.display());
    let page = dir.join("index.html");
    durable::create_dirs(dir).or_usage(&flag)?;
    let recorder = Recorder::default();
    recorder.begin(MAX_EVENTS);
    let is_good = run_and_print(seed, log, Some(&recorder));
    durable::write(&page, page_of(seed, &recorder.end())).or_usage(&flag)?;
    print::note(format_args!("trace: {}", page.display()));
    Ok(conclude(is_good))
}

/// Runs a range of seeds. The command fails if a rule was violated, too many transcripts were too
/// hard to check, or a full suite has missed a situation.
pub fn run_seeds(plan: &SoakPlan) -> Result<Exit, CommandError> {
    let totals = soak(plan)?;
    report(&totals);
    Ok(conclude(totals.is_good()))
}

fn conclude(is_good: bool) -> Exit {
    let written = std::mem::replace(&mut *WRITTEN.lock(), Ok(()));
    after_output(written, if is_good { Exit::Success } else { Exit::Failure })
}

fn page_of(seed: u64, record: &TraceRecording) -> String {
    let sim::Options { topology, timeouts, .. } = sim::Plan::draw(seed).options;
    let about = PageInfo { title: format!("seed {seed}"), topology, timeouts, is_simulated: true };
    let rows = trace::operations(&topology, record);
    let set = page::TracedSet { name: format!("Seed {seed}"), rows, ..Default::default() };
    let period = page::TracedPeriod { sets: vec![set], ..Default::default() };
    page::html(&about, &[page::data(&about, record, &period)], &[])
}

fn run_and_print(seed: u64, log: bool, recorder: Option<&Recorder>) -> bool {
    say(format_args!("seed {seed}\n{:?}", sim::Plan::draw(seed)));
    let log = if log { TraceSink::Callback(|line| say(line)) } else { TraceSink::Off };
    let Ok(summary) = attempt_recorded(seed, log, recorder).inspect_err(describe) else { return false };
    let sim::SeedSummary { submitted, committed, hash, .. } = summary;
    let time = summary.virtual_us as f64 / 1e6;
    let quiescence = summary.quiescence_us as f64 / 1e6;
    let times = format!("{time:.1} s of virtual time, quiescent {quiescence:.1} s after healing");
    say(format_args!("{submitted} requests, {committed} committed, {times}\ntrace {hash:016x}"));
    say(summary.coverage.describe_met().trim_end());
    if !summary.is_search_complete {
        say("the transcript of its clients was too hard to check");
    }
    true
}

fn report(totals: &SoakTotals) {
    say(totals.text());
    if let Some((first, others)) = totals.violations.split_first() {
        describe(first);
        for other in others {
            say(other);
        }
    } else if !totals.is_good() {
        let why = "some situations were never met, or too many transcripts not checked";
        say(format_args!("these runs prove less than they should: {why}"));
    }
}

/// Prints what led to a violation, which rule was violated, and how to reproduce it.
fn describe(violation: &SeedViolation) {
    say(violation.report());
    say(violation);
    if let Some(rule) = violation.rule() {
        say(format_args!("rule {rule} broke; docs/internals/safety/ says what goes wrong without it"));
    }
    say(format_args!("repeat it with: bank sim --seed {} --log", violation.seed));
}

/// The result of writing the output so far. After a failure, the runs continue to their verdict
/// without printing anything more.
static WRITTEN: Mutex<io::Result<()>> = Mutex::new(Ok(()));

fn say(line: impl Display) {
    let mut written = WRITTEN.lock();
    if written.is_ok() {
        *written = print::line(line);
    }
}
