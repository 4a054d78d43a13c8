//! The explanatory output of a run: the built-in tour of `bank demo`, the reports that a set file
//! requests, and the closing text of a traced run.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::base::config::{MovedAccounts, Topology};
use crate::cli::hints::Hint;
use crate::cli::output::tables;
use crate::cli::queries::{logs, performance, total};
use crate::cli::{burst, hints, reshard};
use crate::runner::Runner;
use crate::runner::report::SetReport;
use crate::set_file::{self, Commas, MistakeAtLine, ReportNote, SetFile};
use crate::terminal::exit::CommandError;
use crate::terminal::print;
use crate::terminal::print::layout::{Tone, fold, stack};

/// The set file of `bank demo`.
pub(super) const FILE: &str = include_str!("../../data/demo.csv");

/// The files that show what the tour leaves out, by their paths in a checkout.
const PARTITION_FILE: &str = "data/partition/adopted.csv";
const RESHARD_FILE: &str = "data/reshard.csv";
const STORY_FILE: &str = "data/stories/duel.story";

const FIGURES_TITLE: &str = "Throughput and latency";

/// The source of the throughput and latency figures that a run reports.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FigureSource {
    /// The transfers of the run itself.
    OfRun,
    /// The transfers of a [`burst`], because the tour's few transfers leave the servers idle.
    UnderLoad,
}

/// Parses the tour. Flags may choose a bank in which the tour's accounts share one shard, where
/// `CF` (a coordinator failure) is an error. Users cannot edit the tour, so it then runs without
/// `CF`.
pub(super) fn parse(topology: &Topology, moved: &MovedAccounts) -> Result<SetFile, MistakeAtLine> {
    let parse =
        |text: &str| set_file::parse_sets(text.as_bytes(), topology, moved.clone(), Commas::default());
    let file = parse(FILE).or_else(|_| parse(&FILE.replace("\"CF ", "\"")))?;
    if *topology != Topology::default() {
        print::note(
            "warning: the tour describes the usual bank, so outcomes on this one may differ from its text",
        );
    }
    Ok(file)
}

/// A new directory for a trace page. It outlives the run unless it stays empty.
pub(super) struct PageDir(PathBuf);

impl PageDir {
    /// Creates the directory. Other users of a shared temporary directory can neither guess its
    /// name nor enter it.
    pub(crate) fn create() -> Result<PageDir, CommandError> {
        let private = Permissions::from_mode(0o700);
        let dir = tempfile::Builder::new().prefix("bank-trace-").permissions(private).tempdir();
        dir.map(|dir| PageDir(dir.keep())).map_err(|e| {
            let what =
                format!("cannot create a directory for the trace page in {}", std::env::temp_dir().display());
            CommandError::usage(format!("{what}: {e}; --trace DIR chooses another directory"))
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for PageDir {
    fn drop(&mut self) {
        // This removes only an empty directory, so a written page stays.
        let _ = std::fs::remove_dir(&self.0);
    }
}

/// Formats the report that `note` requests after a set, after an empty line and a title. With
/// [`FigureSource::UnderLoad`], a report on performance first runs the [`burst`].
pub(super) fn requested_report(
    runner: &mut Runner,
    file: &SetFile,
    note: ReportNote,
    report: &SetReport,
    figures: FigureSource,
) -> Result<String, CommandError> {
    let (title, text) = match note {
        ReportNote::Db => {
            ("The balances on every server", tables::modified(report, tables::RowLimit::Abridged))
        }
        ReportNote::Log => ("The committed transactions of every server", logs(runner, file)?),
        ReportNote::Performance if figures == FigureSource::UnderLoad => return measure_under_load(runner),
        ReportNote::Performance => (FIGURES_TITLE, performance(runner)?),
        ReportNote::Reshard if runner.applies_reshards() => {
            let mut plan = runner.plan_reshard(report)?;
            ("The placement of accounts", reshard::apply(runner, &mut plan)?)
        }
        ReportNote::Reshard => ("The placement of accounts", reshard::propose(runner, report)?),
    };
    Ok(titled(title, note, text))
}

/// Formats the throughput and latency at the end of a run, and the total of all money. With
/// [`FigureSource::UnderLoad`], it runs the [`burst`] to get the figures.
pub(super) fn last_figures(runner: &mut Runner, figures: FigureSource) -> Result<String, CommandError> {
    Ok(match figures {
        FigureSource::OfRun => {
            titled(FIGURES_TITLE, ReportNote::Performance, stack([performance(runner)?, total(runner)?]))
        }
        FigureSource::UnderLoad => stack([total(runner)?, measure_under_load(runner)?]),
    })
}

fn measure_under_load(runner: &Runner) -> Result<String, CommandError> {
    let overview = burst::measure(*runner.topology(), runner.interrupt().clone())?;
    let title = Tone::Title.paint(format_args!("{FIGURES_TITLE} of a second bank, under load:"));
    let why = fold(&format!(
        "The tour's few transfers leave its bank idle, so a new bank of the same shape has just run {} transfers at \
         a time for 1 s. The servers below are those of that bank. At the prompt, `performance` shows the tour's own.",
        burst::IN_FLIGHT
    ));
    Ok(format!("\n{title}\n{why}\n{overview}"))
}

fn titled(title: &str, note: ReportNote, text: String) -> String {
    format!("\n{}\n{text}", Tone::Title.paint(format_args!("{title} (`{}` at the prompt):", note.word())))
}

/// Returns the message that gives the path of the trace page.
pub(super) fn page_note(page: &Path) -> String {
    let open = Tone::Title.paint("Open this page in a browser. It draws the messages of each transfer:");
    format!("\n{open}\ntrace: {}", std::path::absolute(page).as_deref().unwrap_or(page).display())
}

/// Returns the closing text of a traced run without a prompt.
pub(super) fn ending(page: &Path, is_tour: bool) -> String {
    let further = if is_tour { further_runs("Beyond the tour:") } else { String::new() };
    stack([page_note(page), hints::in_shell(), further])
}

/// Returns the shell commands with which the tour ends, after an empty line and a title.
pub(super) fn further_runs(title: &str) -> String {
    let is_checkout = ["Makefile", PARTITION_FILE, RESHARD_FILE].iter().all(|path| Path::new(path).is_file());
    let (run, flags, place) = match is_checkout {
        true => ("make run", "ARGS=", ""),
        false => ("bank run", "", "The folders data and docs are part of the bank's source code."),
    };

    let hints = [
        Hint::new(format!("{run} {PARTITION_FILE}"), "see a network partition"),
        Hint::new(format!("{run} {RESHARD_FILE} {flags}--apply-reshard"), "see a reshard move accounts"),
        Hint::new(format!("{run} {STORY_FILE}"), "see two proposers duel"),
        Hint::new(format!("{run} FILE"), "run a set file of your own"),
    ];
    let format = "docs/start/set-files.md describes the format of FILE.";
    stack([format!("\n{}", Tone::Title.paint(title)), format.into(), place.into(), hints::list(&hints)])
}
