//! The guidance of a run: the built-in tour, the reports that a set file asks for, and the last
//! words of a recorded run.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::cli::output::tables;
use crate::cli::queries::{logs, performance, total};
use crate::cli::{build, burst};
use crate::config::Topology;
use crate::exit::CommandError;
use crate::print;
use crate::print::layout::{Tone, stack};
use crate::runner::Runner;
use crate::runner::report::SetReport;
use crate::set_file::{self, Commas, Fault, Note, SetFile};

/// The set file of `bank demo`.
pub(super) const FILE: &str = include_str!("../../data/demo.csv");

const FIGURES: &str = "Throughput and latency";

/// The transfers whose throughput and latency a run reports.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Figures {
    OfRun,
    /// Those of a [`burst`], because the tour's own leave the servers idle.
    UnderLoad,
}

/// The commands that bring money into the bank and pay with it, in this order.
pub(super) const PAYMENT: [(&str, &str); 4] = [
    ("open alice/EUR", "open an account with a name and a currency"),
    ("open bob/EUR", "open a second one"),
    ("deposit alice/EUR 5000", "bring 50.00 euros into the bank"),
    ("transfer alice/EUR bob/EUR 1250", "pay 12.50; `log` then shows it"),
];

/// Parses the tour. Flags may choose a bank that has its accounts in one shard, where `CF` is an
/// error. Users cannot change the tour, so it then runs without that word.
pub(super) fn parse(topology: &Topology) -> Result<SetFile, Fault> {
    let parse = |text: &str| set_file::parse_sets(text.as_bytes(), topology, Commas::default());
    let file = parse(FILE).or_else(|_| parse(&FILE.replace("\"CF ", "\"")))?;
    if *topology != Topology::default() {
        print::note(
            "warning: the tour describes the usual bank, so outcomes on this one may differ from its text",
        );
    }
    Ok(file)
}

/// A new directory for the tour's trace page. It outlives the run unless it stays empty.
pub(super) struct PageDir(PathBuf);

impl PageDir {
    /// Other users of a shared temporary directory can neither guess its name nor enter it.
    pub(crate) fn create() -> Result<PageDir, CommandError> {
        let private = Permissions::from_mode(0o700);
        let dir = tempfile::Builder::new().prefix("bank-trace-").permissions(private).tempdir();
        dir.map(|dir| PageDir(dir.keep())).map_err(|e| {
            let what =
                format!("cannot create a directory for the trace page in {}", std::env::temp_dir().display());
            CommandError::usage(format!("{what}: {e}; --trace DIR chooses another place"))
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for PageDir {
    fn drop(&mut self) {
        // This fails if a page was written.
        let _ = std::fs::remove_dir(&self.0);
    }
}

/// A report that the file asks for after a set. It begins with an empty line, and a title that
/// names the prompt's command for it.
pub(super) fn answer(
    runner: &mut Runner,
    file: &SetFile,
    note: Note,
    report: &SetReport,
    figures: Figures,
) -> Result<String, CommandError> {
    let (title, text) = match note {
        Note::Db => ("The balances on every server", tables::modified(report, tables::Rows::Abridged)),
        Note::Log => ("The committed transactions of every server", logs(runner, file)?),
        Note::Performance if figures == Figures::UnderLoad => return under_load(runner),
        Note::Performance => (FIGURES, performance(runner)?),
        Note::Reshard => ("The placement of accounts", runner.plan(report).text()),
    };
    Ok(titled(title, note, text))
}

/// The throughput and latency at the end of a run, and the total of all money.
pub(super) fn last_figures(runner: &mut Runner, figures: Figures) -> Result<String, CommandError> {
    Ok(match figures {
        Figures::OfRun => titled(FIGURES, Note::Performance, stack([performance(runner)?, total(runner)?])),
        Figures::UnderLoad => stack([total(runner)?, under_load(runner)?]),
    })
}

fn under_load(runner: &Runner) -> Result<String, CommandError> {
    let overview = burst::measure(*runner.topology(), runner.interrupt().clone())?;
    let title = format!("{FIGURES} of a new bank, with {} transfers under way for 1 s:", burst::IN_FLIGHT);
    Ok(format!("\n{}\n{overview}", Tone::Title.paint(title)))
}

fn titled(title: &str, note: Note, text: String) -> String {
    format!("\n{}\n{text}", Tone::Title.paint(format_args!("{title} (`{}` at the prompt):", note.word())))
}

/// A line for each command to type, with what it does.
pub(super) fn examples(examples: &[(&str, &str)]) -> String {
    let width = examples.iter().map(|(text, _)| text.len() + 2).fold(20, usize::max);
    let typed = |text| Tone::Leader.paint(format!("{text:width$}"));
    stack(examples.iter().map(|(text, what)| format!("  {}{what}", typed(text))))
}

/// Says where the trace page is, and what to try next.
pub(super) fn ending(page: &Path, has_prompt: bool) -> String {
    const AT_PROMPT: [(&str, &str); 4] = [
        ("transfer 1 2 5", "move money; the trace page shows that, too"),
        ("crash S1", "kill a server; `restart S1` starts it from its disk"),
        ("total", "check on every server that no money was made or lost"),
        ("quit", "leave; `bank` alone then lists the other commands"),
    ];
    const IN_SHELL: [(&str, &str); 4] = [
        ("bank demo", "take the tour at a prompt, and fail servers yourself"),
        ("bank bench", "measure the bank under load"),
        ("bank init mybank", "create a bank of your own, and then"),
        ("bank up mybank", "start its nine servers as processes"),
    ];
    let open = Tone::Title.paint("Open this page in a browser. It draws the messages of each transfer:");
    let mut lines = vec![
        format!("\n{open}\ntrace: {}", std::path::absolute(page).as_deref().unwrap_or(page).display()),
        format!("\n{}", Tone::Title.paint("Try next:")),
        examples(if has_prompt { &AT_PROMPT } else { &IN_SHELL }),
        Tone::Title.paint(if has_prompt { "Make a payment:" } else { "At the prompt, make a payment:" }),
        examples(&PAYMENT),
    ];
    // After `make run`, the program is not installed.
    let program = std::env::args_os().next().map(|name| name.to_string_lossy().into_owned());
    if let Some(program) = program.filter(|program| program != "bank") {
        lines.push(format!("Here, `bank` is {}", print::escape_hidden(&program)));
    }
    if !build::IS_FAST_BUILD {
        lines.push("This build is not the fast one. `make run FAST=1` gives better figures.".into());
    }
    lines.join("\n")
}
