//! The mistakes of a file, which are reported together.

use std::fmt::{self, Display};
use std::io;

use super::layout::Column;
use crate::operate::csv::RowError;
use crate::terminal::print::layout::count;

/// The maximum number of lines that a message lists. Further lines are only counted.
pub(super) const MAX_LISTED: usize = 10;
/// The maximum length of a line of a message. A longer line quotes too much of the file, so its
/// middle is cut out.
const MAX_LINE_BYTES: usize = 2000;

/// The reason why a file cannot be imported. Each message has the cause and a remedy.
#[derive(Debug, thiserror::Error)]
pub(super) enum ImportMistake {
    #[error("{0}")]
    File(String),
    #[error("line {0}: {1}")]
    Line(usize, String, Option<Culprit>),
    #[error(transparent)]
    Row(#[from] RowError),
    #[error(
        "cannot be read into a temporary copy: {0}; check the file, and the free space in $TMPDIR or /tmp"
    )]
    Io(#[from] io::Error),
}

/// The cause of a mistake that other flags may avoid.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Culprit {
    Cell(Column),
    NoOp,
    /// The ids of the file are too long to be keys.
    LongKey,
    /// The running balances do not match the rows.
    Balances,
    /// The rows that this flag leaves out.
    Skipped(String),
}

impl ImportMistake {
    pub(super) fn at(line: usize, what: impl Display) -> ImportMistake {
        ImportMistake::Line(line, what.to_string(), None)
    }

    pub(super) fn blaming(culprit: Culprit, line: usize, what: impl Display) -> ImportMistake {
        ImportMistake::Line(line, what.to_string(), Some(culprit))
    }

    /// Returns the sort key. Mistakes that stop the reading of the file come last.
    fn rank(&self) -> usize {
        if let ImportMistake::Line(line, ..) = self { *line } else { usize::MAX }
    }
}

/// The first mistakes in the order of their lines, and the number of the others.
#[derive(Default, Debug)]
pub(super) struct Mistakes {
    listed: Vec<ImportMistake>,
    unlisted: u64,
    /// The last lines of the message.
    pub advice: Option<String>,
}

impl Mistakes {
    pub(super) fn add(&mut self, mistake: ImportMistake) {
        let index = self.listed.partition_point(|listed| listed.rank() <= mistake.rank());
        self.listed.insert(index, mistake);
        if self.listed.len() > MAX_LISTED {
            self.listed.pop();
            self.unlisted += 1;
        }
    }

    /// Returns the value, or records the mistake.
    pub(super) fn record<T>(&mut self, result: Result<T, ImportMistake>) -> Option<T> {
        result.map_err(|mistake| self.add(mistake)).ok()
    }

    pub(super) fn culprits(&self) -> impl Iterator<Item = Culprit> {
        self.listed
            .iter()
            .filter_map(|one| if let ImportMistake::Line(.., of) = one { of.clone() } else { None })
    }

    pub(super) fn with_advice(self, advice: Option<String>) -> Mistakes {
        Mistakes { advice, ..self }
    }

    pub(super) fn into_result(self) -> Result<(), Mistakes> {
        if self.listed.is_empty() { Ok(()) } else { Err(self) }
    }
}

impl Extend<ImportMistake> for Mistakes {
    fn extend<T: IntoIterator<Item = ImportMistake>>(&mut self, mistakes: T) {
        for mistake in mistakes {
            self.add(mistake);
        }
    }
}

impl<T: Into<ImportMistake>> From<T> for Mistakes {
    fn from(mistake: T) -> Mistakes {
        Mistakes { listed: vec![mistake.into()], ..Mistakes::default() }
    }
}

impl Display for Mistakes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines: Vec<String> = self.listed.iter().map(ImportMistake::to_string).collect();
        if self.unlisted > 0 {
            lines.push(format!("and {}", count(self.unlisted, "more line")));
        }
        lines.extend(self.advice.clone());
        let lines: Vec<String> = lines.iter().flat_map(|text| text.lines()).map(shortened).collect();
        f.write_str(&lines.join("\n"))
    }
}

/// Cuts the middle out of an overlong line. This keeps the location at its start, and the remedy at
/// its end.
fn shortened(line: &str) -> String {
    if line.len() <= MAX_LINE_BYTES {
        return line.into();
    }
    let start = line.floor_char_boundary(MAX_LINE_BYTES / 4);
    let end = line.floor_char_boundary(line.len() - MAX_LINE_BYTES / 4);
    format!("{} … {}", &line[..start], &line[end..])
}

/// A note that applies to several rows: its text for the first row, and the number of rows.
#[derive(Default)]
pub(super) struct Occurrences {
    first: Option<String>,
    count: u64,
}

impl Occurrences {
    pub(super) fn add(&mut self, text: impl FnOnce() -> String) {
        self.first.get_or_insert_with(text);
        self.count += 1;
    }

    pub(super) fn note(self) -> Option<String> {
        let first = self.first?;
        Some(if self.count == 1 { first } else { format!("{first} ({} such lines in all)", self.count) })
    }
}

/// Returns the note for an exact copy of an earlier line.
pub(super) fn repeats(line: usize, original: usize) -> String {
    format!("line {line} repeats line {original}, and has no further effect")
}
