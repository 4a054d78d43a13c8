//! `bank run --trace DIR` and `trace` at the prompt: records a run, and writes a page that draws
//! the messages of each transaction.
//!
//! The page shows all that the run did (P7), so the recorder pauses only while the prompt waits for
//! a command. If a row loses its coordinator or is unknown, later sets and commands may finish it.
//! They share its recording, a *period*, until every server has its outcome.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::Runner;
use crate::base::types::{NodeId, Time};
use crate::runner::json;
use crate::runner::report::{RowOutcome, ServerChange, ServerState, SetReport};
use crate::set_file::{Set, SetCommand, SetFile};
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};
use crate::trace::page::{self, PageInfo, TracedPeriod, TracedSet};
use crate::trace::story::RowSubject;
use crate::trace::{MAX_EVENTS, Recorder, TraceRecording};

/// The names of the page's sets that are in no file.
const TYPED: &str = "typed";
const BETWEEN: &str = "between";

/// A time in which the runner changes servers without a row that asks for it.
#[derive(Clone, Copy)]
pub(super) enum Interlude {
    /// A bank starts, or a set gets its live servers and contact servers.
    BeforeRows,
    /// All servers of a bank that is about to end come together, to resolve unknown rows.
    BeforeReset,
}

/// The trace page of a run, with all sets so far.
pub(super) struct Tracing {
    page_path: PathBuf,
    about: PageInfo,
    /// The comments above the sets of the file, by the line of each set.
    comments: BTreeMap<usize, String>,
    /// The data of the periods that have ended.
    ended: Vec<String>,
    recorder: Recorder,
    period: TracedPeriod,
    /// The events of `period` that the recorder has handed over.
    record: TraceRecording,
    /// Whether a row of `period` has lost its coordinator, or was answered as unknown.
    has_doubtful_row: bool,
    /// The time up to which `period` has rows.
    covered: Time,
    /// The number of events that `period` and all later ones may have.
    events_left: usize,
    /// The late outcomes of rows, each with its tag.
    late_outcomes: Vec<Value>,
}

impl Tracing {
    /// Notes the late outcome of the row with this tag. The row may have been recorded long ago.
    pub(super) fn resolve(&mut self, tag: u64, outcome: RowOutcome) {
        self.late_outcomes.push(json!([tag, json::outcome(outcome)]));
    }

    fn begin_set(&mut self, name: &str, comment: String, begun: Time) {
        self.period.sets.push(TracedSet { name: name.into(), comment, begun, rows: Vec::new() });
    }

    fn add_row(&mut self, row: Value, subject: RowSubject) {
        let set = self.period.sets.last_mut().expect("a set begins before its rows");
        set.rows.push((row, subject));
    }

    /// Adds a row for the time from the last row to `until`.
    fn add_span(&mut self, row: Value, subject: fn(Time, Time) -> RowSubject, until: Time) {
        let from = std::mem::replace(&mut self.covered, until);
        self.add_row(row, subject(from, until));
    }

    /// Returns the data of the present period, unless it has no rows.
    fn period_data(&mut self) -> Option<String> {
        self.recorder.collect(&mut self.record);
        let has_rows = self.period.sets.iter().any(|set| !set.rows.is_empty());
        has_rows.then(|| page::data(&self.about, &self.record, &self.period))
    }

    /// Ends the present period, and begins the `next` one with a paused `recorder`.
    fn begin_period(&mut self, next: TracedPeriod, recorder: Recorder) {
        self.recorder.pause();
        let data = self.period_data();
        self.ended.extend(data);
        let record = std::mem::take(&mut self.record);
        self.events_left =
            if record.is_truncated { 0 } else { self.events_left.saturating_sub(record.events.len()) };

        recorder.begin_paused(self.events_left);
        self.covered = recorder.now();
        self.recorder = recorder;
        self.period = next;
        self.has_doubtful_row = false;
    }

    fn write(&mut self) -> Result<&Path, CommandError> {
        let ended = self.ended.len();
        let present = self.period_data();
        self.ended.extend(present);
        let html = page::html(&self.about, &self.ended, &self.late_outcomes);
        self.ended.truncate(ended);

        std::fs::write(&self.page_path, html).or_failure(cannot_be("written", &self.page_path))?;
        Ok(&self.page_path)
    }
}

impl Runner {
    /// Records the rest of the run for a trace page in `dir`. This replaces any earlier trace.
    ///
    /// # Errors
    ///
    /// The directory cannot be created, or the servers run in other processes.
    pub(crate) fn start_trace(
        &mut self,
        dir: &Path,
        title: &str,
        file: &SetFile,
    ) -> Result<(), CommandError> {
        let Some(recorder) = self.servers.fleet.recorder() else {
            return Err(CommandError::usage(NEEDS_THREADS));
        };
        create_page_dir(dir)?;

        let topology = *self.topology();
        let timeouts = self.servers.context().timeouts;
        recorder.begin(MAX_EVENTS);
        self.tracing = Some(Tracing {
            page_path: dir.join("index.html"),
            about: PageInfo { title: title.into(), topology, timeouts, is_simulated: false },
            comments: file.sets.iter().map(|set| (set.line, file.comment(set).to_string())).collect(),
            ended: Vec::new(),
            recorder: recorder.clone(),
            period: self.next_period(),
            record: TraceRecording::default(),
            has_doubtful_row: false,
            covered: recorder.now(),
            events_left: MAX_EVENTS,
            late_outcomes: Vec::new(),
        });
        Ok(())
    }

    /// Writes the page with the sets so far, if this run is traced. Returns its path.
    pub(crate) fn write_trace(&mut self) -> Result<Option<&Path>, CommandError> {
        self.tracing.as_mut().map(Tracing::write).transpose()
    }

    /// Runs `wait` with a paused recorder. Idle servers would fill the recording with heartbeats.
    pub(crate) fn untraced<T>(&self, wait: impl FnOnce() -> T) -> T {
        let Some(tracing) = &self.tracing else { return wait() };
        tracing.recorder.pause();
        let result = wait();
        tracing.recorder.resume();
        result
    }

    /// The current time on the trace recorder's clock, or zero without a recorder.
    pub(crate) fn trace_time(&self) -> Time {
        self.servers.fleet.recorder().map_or(Time::default(), Recorder::now)
    }

    pub(super) fn trace_set(&mut self, set: &Set, is_typed: bool) {
        self.subjects.clear();
        let Some(tracing) = &mut self.tracing else { return };
        let name = if is_typed { TYPED.into() } else { set.number.to_string() };
        let comment = tracing.comments.get(&set.line).cloned().unwrap_or_default();
        tracing.begin_set(&name, comment, tracing.recorder.now());
    }

    /// Adds a row for an `interlude` that has just ended.
    pub(super) fn trace_interlude(&mut self, interlude: Interlude) {
        let Some(tracing) = &mut self.tracing else { return };
        let kind = match interlude {
            Interlude::BeforeRows => "start",
            Interlude::BeforeReset => {
                tracing.begin_set(BETWEEN, String::new(), tracing.covered);
                "end"
            }
        };
        tracing.add_span(json!({"n": 0, "kind": kind}), RowSubject::Interlude, tracing.recorder.now());
    }

    /// Adds the rows of a set that has ended.
    pub(super) fn trace_rows(&mut self, report: &SetReport) {
        let Some(tracing) = &mut self.tracing else { return };
        for (row, subject) in report.results.iter().zip(std::mem::take(&mut self.subjects)) {
            let mut data = json::row(row);
            if let RowSubject::Operation { tag } = subject
                && row.outcome == RowOutcome::Unknown
            {
                data["tag"] = tag.into();
            }
            tracing.has_doubtful_row |=
                row.outcome == RowOutcome::Unknown || matches!(row.command, SetCommand::FailCoordinator(..));
            tracing.add_row(data, subject);
        }
        tracing.covered = tracing.recorder.now();
        self.end_period_if_settled();
    }

    /// Adds a row for a command of the prompt that was `begun` then, and has changed `servers`.
    pub(crate) fn trace_change(&mut self, begun: Time, change: ServerChange, servers: &[NodeId]) {
        let Some(tracing) = self.tracing.as_mut().filter(|_| !servers.is_empty()) else { return };
        let kind = match change {
            ServerChange::Fail => "fail",
            ServerChange::Recover => "recover",
            ServerChange::Crash => "crash",
            ServerChange::Restart => "restart",
            ServerChange::Rejoin => "rejoin",
        };
        let names = Vec::from_iter(servers.iter().map(NodeId::to_string));

        tracing.begin_set(TYPED, String::new(), begun);
        tracing.add_span(json!({"kind": "start"}), RowSubject::Interlude, begun);
        tracing.add_span(
            json!({"kind": kind, "servers": names}),
            RowSubject::Between,
            tracing.recorder.now(),
        );
        self.end_period_if_settled();
    }

    /// Notes the partition that has just come into force.
    pub(super) fn trace_partition(&mut self) {
        if let Some(tracing) = &mut self.tracing {
            tracing.period.partitions.push((tracing.recorder.now(), self.servers.partition().0.clone()));
        }
    }

    /// Notes where the accounts are, after the servers of the period have started.
    pub(super) fn trace_moves(&mut self) {
        if let Some(tracing) = &mut self.tracing {
            tracing.period.moved = self.servers.account_map().moved().clone();
        }
    }

    /// Adds a row for a reshard that has just ended, with the elections after it.
    pub(super) fn trace_reshard(&mut self, moves: usize) {
        let Some(tracing) = &mut self.tracing else { return };
        tracing.begin_set(BETWEEN, String::new(), tracing.covered);
        tracing.add_span(
            json!({"kind": "reshard", "moves": moves}),
            RowSubject::Between,
            tracing.recorder.now(),
        );
    }

    /// Ends the period, because the servers are about to start again with other logs. The fleet
    /// resumes the recorder once they have stopped.
    pub(super) fn trace_restart(&mut self) {
        let next = TracedPeriod { leaders: Vec::new(), ..self.next_period() };
        if let Some(tracing) = &mut self.tracing {
            tracing.begin_period(next, tracing.recorder.clone());
        }
    }

    /// Begins a period that records the present servers, which may be those of a new bank.
    pub(super) fn trace_new_period(&mut self) {
        let next = self.next_period();
        if let Some(tracing) = &mut self.tracing
            && let Some(recorder) = self.servers.fleet.recorder()
        {
            tracing.begin_period(next, recorder.clone());
            recorder.resume();
        }
    }

    /// Ends the period unless a server may still lack the outcome of a doubtful row. Its events
    /// are then dropped, and not read again each time that the page is written.
    fn end_period_if_settled(&mut self) {
        let Some(tracing) = &self.tracing else { return };
        let is_live = |server| self.servers.state(server) == ServerState::Live;
        let is_settled = self.servers.roster().servers().all(is_live)
            && self.orphans.is_empty()
            && self.unknown_transfers.is_empty();
        if !tracing.has_doubtful_row || is_settled || tracing.recorder.is_truncated() {
            self.trace_new_period();
        }
    }

    /// Describes the servers for a period that begins now.
    fn next_period(&self) -> TracedPeriod {
        let servers = self.servers.roster().servers();
        TracedPeriod {
            down: servers.filter(|server| !self.servers.state(*server).is_up()).collect(),
            leaders: self.old_leaders().chain(self.leaders.values().copied()).collect(),
            partitions: vec![(Time::default(), self.servers.partition().0.clone())],
            moved: self.servers.account_map().moved().clone(),
            sets: Vec::new(),
        }
    }
}

/// The error message that explains why a run with `--config` cannot be traced.
pub(crate) const NEEDS_THREADS: &str =
    "a trace needs the servers in the same process, as `bank run` without --config starts them";

/// Creates the directory for a page.
pub(crate) fn create_page_dir(dir: &Path) -> Result<(), CommandError> {
    std::fs::create_dir_all(dir).or_usage(cannot_be("created", dir))
}
