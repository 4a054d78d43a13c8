//! `bank run --trace DIR` and `trace` at the prompt: records the sets of a run, and writes a page
//! that draws the messages of each transaction.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::base::config::MovedAccounts;
use crate::base::types::NodeId;
use crate::runner::cluster::Fleet;
use crate::runner::json;
use crate::runner::report::{RowOutcome, SetReport};
use crate::set_file::{Set, SetFile};
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};
use crate::trace::page::{self, PageInfo};
use crate::trace::story::RowSubject;
use crate::trace::{MAX_EVENTS, Recorder, TraceRecording};

/// The trace page of a run, with all sets so far.
pub(crate) struct Tracing {
    page_path: PathBuf,
    about: PageInfo,
    /// The comments above the sets of the file, by the line of each set.
    comments: BTreeMap<usize, String>,
    sets: Vec<String>,
    /// The set that is being recorded.
    current: Option<page::TracedSet>,
    /// The number of further events that may be recorded.
    events_left: usize,
    /// The indices of the set and the row of each operation that was reported as unknown, by tag.
    unknown_rows: BTreeMap<u64, [usize; 2]>,
    /// The late outcomes of operations, by tag.
    late_outcomes: BTreeMap<u64, RowOutcome>,
}

impl Tracing {
    /// Prepares the directory for the page.
    ///
    /// # Errors
    ///
    /// The directory cannot be created, or the servers run in other processes.
    pub(crate) fn new(
        dir: &Path,
        title: &str,
        file: &SetFile,
        fleet: &dyn Fleet,
    ) -> Result<Self, CommandError> {
        if fleet.recorder().is_none() {
            return Err(CommandError::usage(NEEDS_THREADS));
        }
        create_page_dir(dir)?;
        let topology = fleet.context().topology;
        let timeouts = fleet.context().timeouts;
        let about = PageInfo { title: title.into(), topology, timeouts, is_simulated: false };
        let comments = file.sets.iter().map(|set| (set.line, file.comment(set).to_string())).collect();
        Ok(Tracing {
            page_path: dir.join("index.html"),
            about,
            comments,
            sets: Vec::new(),
            current: None,
            events_left: MAX_EVENTS,
            unknown_rows: BTreeMap::new(),
            late_outcomes: BTreeMap::new(),
        })
    }

    /// Begins to record `set`. If a recording is still open, as after a coordinator failure at the
    /// prompt, `set` continues it. `down` lists the servers that are down.
    pub(crate) fn begin(
        &mut self,
        recorder: &Recorder,
        set: &Set,
        is_typed: bool,
        down: Vec<NodeId>,
        moved: MovedAccounts,
    ) {
        if self.current.is_none() {
            let comment = self.comments.get(&set.line).cloned().unwrap_or_default();
            self.current = Some(page::TracedSet {
                name: if is_typed { "typed".into() } else { set.number.to_string() },
                comment,
                down,
                moved,
                rows: Vec::new(),
            });
            recorder.begin(self.events_left);
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.current.is_some()
    }

    /// Adds the rows of `report` to the recording. `subjects` has one entry per row.
    pub(crate) fn add_rows(&mut self, report: &SetReport, subjects: Vec<RowSubject>) {
        let Some(set) = &mut self.current else { return };
        for (row, subject) in report.results.iter().zip(subjects) {
            if let RowSubject::Operation { tag } = subject
                && row.outcome == RowOutcome::Unknown
            {
                self.unknown_rows.insert(tag, [self.sets.len(), set.rows.len()]);
            }
            set.rows.push((json::row(row), subject));
        }
    }

    /// Notes the late outcome of the row with this tag. The row may have been recorded long ago.
    pub(crate) fn resolve(&mut self, tag: u64, outcome: RowOutcome) {
        self.late_outcomes.insert(tag, outcome);
    }

    /// Ends the recording, and adds its set to the page unless the set has no rows. This does not
    /// write the file.
    pub(crate) fn end(&mut self, recorder: &Recorder) {
        let Some(set) = self.current.take() else { return };
        let record = recorder.end();
        self.events_left =
            if record.is_truncated { 0 } else { self.events_left.saturating_sub(record.events.len()) };
        if !set.rows.is_empty() {
            self.sets.push(page::data(&self.about, &record, set));
        }
    }

    /// Adds a row that separates the sets before a reshard from those after it.
    pub(crate) fn add_reshard(&mut self, moves: usize) {
        let row = serde_json::json!({"n": 1, "kind": "reshard", "moves": moves});
        let set = page::TracedSet {
            name: "reshard".into(),
            comment: String::new(),
            down: Vec::new(),
            moved: MovedAccounts::default(),
            rows: vec![(row, RowSubject::Nothing)],
        };
        let nothing = TraceRecording { events: Vec::new(), is_truncated: false };
        self.sets.push(page::data(&self.about, &nothing, set));
    }

    /// Writes the page and returns its path.
    pub(crate) fn write(&self) -> Result<&Path, CommandError> {
        let mut late = Vec::new();
        for (tag, &[set, row]) in self.unknown_rows.iter().filter(|(_, [set, _])| *set < self.sets.len()) {
            if let Some(outcome) = self.late_outcomes.get(tag) {
                late.push(serde_json::json!([set, row, json::outcome(*outcome)]));
            }
        }
        let written = std::fs::write(&self.page_path, page::html(&self.about, &self.sets, &late));
        written.map(|()| &*self.page_path).or_failure(cannot_be("written", &self.page_path))
    }
}

/// The error message that explains why a run with `--config` cannot be traced.
pub(crate) const NEEDS_THREADS: &str =
    "a trace needs the servers in the same process, as `bank run` without --config starts them";

/// Creates the directory for a page.
pub(crate) fn create_page_dir(dir: &Path) -> Result<(), CommandError> {
    std::fs::create_dir_all(dir).or_usage(cannot_be("created", dir))
}
