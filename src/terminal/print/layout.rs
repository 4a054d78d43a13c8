//! Tables and paragraphs that fit an ordinary terminal, with colours.
//!
//! Colours are escape sequences. [`crate::terminal::print`] removes them from streams that do not
//! show colours.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use anstream::adapter::strip_str;
use anstyle::{AnsiColor, Effects, Style};
use comfy_table::presets::UTF8_FULL_CONDENSED;
use comfy_table::{Attribute, Cell, CellAlignment, Color, ContentArrangement, Table};
use jiff::Timestamp;
use jiff::fmt::friendly::SpanPrinter;

use crate::base::config::Topology;
use crate::base::types::ShardId;
use crate::terminal::print;

/// The columns of an ordinary terminal. Tables and paragraphs are laid out for it, whatever the
/// width of the actual terminal, so that the output of two runs can be compared.
pub(crate) const WIDTH: usize = 80;

/// Marks an empty cell.
pub(crate) const NONE: &str = "—";
/// The separator between clusters that are printed side by side.
pub(crate) const SEPARATOR: &str = " │ ";

/// The meaning of a text, which determines its colour.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tone {
    Plain,
    /// Committed, or healthy.
    Good,
    /// Aborted, or broken.
    Bad,
    /// Unknown.
    Unsure,
    Leader,
    /// A heading.
    Title,
    /// A server that is down.
    Down,
}

impl Tone {
    /// Returns the text with the colour of this tone.
    pub(crate) fn paint(self, text: impl fmt::Display) -> String {
        let style = match self {
            Tone::Plain => Style::new(),
            Tone::Good => AnsiColor::Green.on_default(),
            Tone::Bad => AnsiColor::Red.on_default(),
            Tone::Unsure => AnsiColor::Yellow.on_default(),
            Tone::Leader | Tone::Title => Style::new().effects(Effects::BOLD),
            Tone::Down => Style::new().effects(Effects::DIMMED),
        };
        format!("{style}{text}{style:#}")
    }

    fn style(self, cell: Cell) -> Cell {
        match self {
            Tone::Plain => cell,
            Tone::Good => cell.fg(Color::DarkGreen),
            Tone::Bad => cell.fg(Color::DarkRed),
            Tone::Unsure => cell.fg(Color::DarkYellow),
            Tone::Leader | Tone::Title => cell.add_attribute(Attribute::Bold),
            Tone::Down => cell.add_attribute(Attribute::Dim),
        }
    }
}

/// A cell of a [`Grid`].
#[derive(Clone, Debug)]
pub struct GridCell {
    text: String,
    tone: Tone,
}

impl GridCell {
    pub fn new(text: impl fmt::Display, tone: Tone) -> GridCell {
        GridCell { text: text.to_string(), tone }
    }
}

impl<T: fmt::Display> From<T> for GridCell {
    fn from(text: T) -> GridCell {
        GridCell::new(text, Tone::Plain)
    }
}

/// A table. If it is too wide, its last columns continue below, with the first column repeated.
#[derive(Clone, Debug)]
pub(crate) struct Grid {
    header: Vec<GridCell>,
    rows: Vec<Vec<GridCell>>,
    /// The columns that are aligned to the right.
    right: BTreeSet<usize>,
    wraps: bool,
    has_borders: bool,
}

impl Grid {
    pub(crate) fn new(header: impl IntoIterator<Item = impl Into<GridCell>>) -> Grid {
        let header = header.into_iter().map(Into::into).collect();
        Grid { header, rows: Vec::new(), right: BTreeSet::new(), wraps: false, has_borders: true }
    }

    /// Aligns these columns to the right.
    pub(crate) fn right(mut self, columns: impl IntoIterator<Item = usize>) -> Grid {
        self.right.extend(columns);
        self
    }

    /// Breaks long cells into several lines instead of moving columns below.
    pub(crate) fn wrapping(mut self) -> Grid {
        self.wraps = true;
        self
    }

    /// Leaves out all borders, which saves three lines.
    pub(crate) fn bare(mut self) -> Grid {
        self.has_borders = false;
        self
    }

    /// Adds a row, which may have fewer cells than the header.
    pub(crate) fn add(&mut self, row: impl IntoIterator<Item = impl Into<GridCell>>) {
        self.rows.push(row.into_iter().map(Into::into).collect());
    }

    /// Renders `columns` as a table with borders.
    fn table(&self, columns: &[usize]) -> Table {
        let pick = |row: &[GridCell]| -> Vec<Cell> {
            let cell = |column: &usize| {
                let GridCell { text, tone } = row.get(*column).cloned().unwrap_or_else(|| "".into());
                tone.style(Cell::new(text))
            };
            columns.iter().map(cell).collect()
        };
        let mut table = Table::new();
        table.load_style(UTF8_FULL_CONDENSED).enforce_styling().set_header(pick(&self.header));
        table.add_rows(self.rows.iter().map(|row| pick(row)));
        for (at, column) in columns.iter().enumerate() {
            if self.right.contains(column) {
                let column = table.column_mut(at).expect("a column of the header");
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        table
    }

    /// Renders `columns` as lines without borders.
    fn bare_table(&self, columns: &[usize], widths: &[usize]) -> String {
        let line = |row: &Vec<GridCell>| {
            let cells = columns.iter().filter_map(|column| {
                let entry = row.get(*column)?;
                let width = widths[*column];
                let text = entry.tone.paint(&entry.text);
                let fill = " ".repeat(width.saturating_sub(width_of(&text)));
                Some(if self.right.contains(column) { fill + &text } else { text + &fill })
            });
            cells.collect::<Vec<_>>().join(GAP).trim_end().to_string()
        };
        [&self.header].into_iter().chain(&self.rows).map(line).collect::<Vec<_>>().join("\n")
    }

    /// Divides the columns into parts that fit the terminal, given the width of each column's
    /// content.
    fn parts(&self, widths: &[usize]) -> Vec<Vec<usize>> {
        // A table has one border more than columns, or one gap less.
        let (between, available) =
            if self.has_borders { (BORDER, WIDTH - 1) } else { (GAP.len(), WIDTH + GAP.len()) };
        let cost = |column: usize| widths[column] + between;
        let mut parts = vec![vec![0]];
        let mut used = cost(0);
        for column in 1..widths.len() {
            let part = parts.last_mut().expect("there is a first part");
            if !self.wraps && part.len() > 1 && used + cost(column) > available {
                parts.push(vec![0, column]);
                used = cost(0) + cost(column);
            } else {
                part.push(column);
                used += cost(column);
            }
        }
        parts
    }
}

/// The padding and the border of a column.
const BORDER: usize = 3;
/// The space between two columns without a border.
const GAP: &str = "  ";

impl fmt::Display for Grid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<usize> = (0..self.header.len()).collect();
        let widths: Vec<usize> =
            self.table(&all).column_max_content_widths().into_iter().map(usize::from).collect();
        let part = |columns: &Vec<usize>| {
            if !self.has_borders {
                return self.bare_table(columns, &widths);
            }
            let mut table = self.table(columns);
            // This changes only tables with a cell that is too wide by itself.
            table.set_content_arrangement(ContentArrangement::Dynamic).set_width(WIDTH as u16);
            table.to_string()
        };
        f.write_str(&self.parts(&widths).iter().map(part).collect::<Vec<_>>().join("\n"))
    }
}

/// Puts blocks of lines beside each other, as many as fit, with `between` between them. The others
/// continue below, after an empty line.
pub(crate) fn side_by_side(blocks: &[String], between: &str) -> String {
    let mut bands: Vec<Vec<(&str, usize)>> = Vec::new();
    let mut used = 0;
    for block in blocks {
        let width = block.lines().map(width_of).max().unwrap_or(0);
        used += width_of(between) + width;
        match bands.last_mut() {
            Some(band) if used <= WIDTH => band.push((block, width)),
            _ => {
                bands.push(vec![(block, width)]);
                used = width;
            }
        }
    }
    let join = |band: &Vec<(&str, usize)>| {
        let height = band.iter().map(|(block, _)| block.lines().count()).max().unwrap_or(0);
        let mut lines = vec![String::new(); height];
        for (n, (block, width)) in band.iter().enumerate() {
            for (line, own) in lines.iter_mut().zip(block.lines().chain(std::iter::repeat(""))) {
                let between = if n == 0 { "" } else { between };
                *line += &format!("{between}{own}{}", " ".repeat(width - width_of(own)));
            }
        }
        lines.iter().map(|line| line.trim_end()).collect::<Vec<_>>().join("\n")
    };
    bands.iter().map(join).collect::<Vec<_>>().join("\n\n")
}

/// The number of columns that a line takes, without its colours.
fn width_of(line: &str) -> usize {
    strip_str(line).map(|part| part.chars().count()).sum()
}

/// Joins the parts that are not empty with line breaks.
pub(crate) fn stack(parts: impl IntoIterator<Item = String>) -> String {
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n")
}

/// The items with commas between them.
pub(crate) fn joined(items: impl IntoIterator<Item = impl fmt::Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

/// Returns the name of the cluster that replicates a shard: C1 for D1.
pub fn cluster(shard: ShardId) -> String {
    format!("C{}", shard.0)
}

/// Returns a heading such as `Cluster C1 (shard D1)`.
pub(crate) fn cluster_title(shard: ShardId) -> String {
    Tone::Title.paint(format_args!("Cluster {} (shard {shard})", cluster(shard)))
}

/// Renders a table with borders and without colours. Rows may have fewer cells than the header. The
/// columns in `numbers` are aligned to the right.
pub(crate) fn plain(header: &[&str], rows: Vec<Vec<String>>, numbers: Range<usize>) -> String {
    let mut grid = Grid::new(header.iter().copied()).right(numbers);
    for row in rows {
        grid.add(row);
    }
    grid.to_string()
}

/// A client's key as text for people. Bytes that are no visible characters are written as `\xff`
/// and a backslash as `\\`, as in a quoted word of redis-cli.
pub(crate) fn key_text(key: &[u8]) -> String {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect::<String>();
    let mut text = String::new();
    for chunk in key.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '\\' => text += "\\\\",
                c if print::is_hidden(c) => text += &hex(c.encode_utf8(&mut [0; 4]).as_bytes()),
                c => text.push(c),
            }
        }
        text += &hex(chunk.invalid());
    }
    text
}

/// A number of things, such as `1 set` or `2 sets`.
pub(crate) fn count(n: u64, what: &str) -> String {
    if n == 1 { format!("1 {what}") } else { format!("{n} {what}s") }
}

/// The servers of a bank in words, such as `3 clusters of 3 servers`.
pub(crate) fn shape(topology: &Topology) -> String {
    let clusters = count(topology.clusters.into(), "cluster");
    format!("{clusters} of {}", count(topology.servers_per_cluster.into(), "server"))
}

static WRAPS_PARAGRAPHS: AtomicBool = AtomicBool::new(true);

pub(crate) fn set_wrapping(wraps: bool) {
    WRAPS_PARAGRAPHS.store(wraps, Ordering::Relaxed);
}

/// Breaks lines that are too wide at spaces, unless the output goes to a pipe or a file.
/// Indentation is dropped, and each run of spaces becomes one. A command such as `bank up DIR`, in
/// backticks, stays as it is, so that it can be pasted.
pub fn fold(text: &str) -> String {
    let wraps = WRAPS_PARAGRAPHS.load(Ordering::Relaxed);
    let mut folded = String::new();
    for line in text.lines() {
        let mut width = 0;
        for word in unbreakable_words(line) {
            let length = width_of(word);
            if wraps && width > 0 && width + 1 + length > WIDTH {
                folded.push('\n');
                width = 0;
            }
            if width > 0 {
                folded.push(' ');
                width += 1;
            }
            folded += word;
            width += length;
        }
        folded.push('\n');
    }
    folded.truncate(folded.trim_end().len());
    folded
}

/// Splits a line at the spaces outside its commands.
fn unbreakable_words(line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while !rest.is_empty() {
        let command = rest.strip_prefix("`bank ").and_then(|arguments| arguments.split_once('`'));
        let last_part = command.map_or(rest, |(_, after)| after);
        let after = last_part.trim_start_matches(|c: char| !c.is_whitespace());

        words.push(&rest[..rest.len() - after.len()]);
        rest = after.trim_start();
    }
    words
}

/// A duration in microseconds, as [`duration`] writes it.
pub(crate) fn micros(us: u64) -> String {
    duration(Duration::from_micros(us))
}

/// A duration with about three digits, in a suitable unit.
pub(crate) fn duration(duration: Duration) -> String {
    let us = duration.as_micros();
    match us {
        0..1_000 => format!("{us} µs"),
        1_000..10_000 => format!("{:.2} ms", us as f64 / 1e3),
        10_000..100_000 => format!("{:.1} ms", us as f64 / 1e3),
        100_000..1_000_000 => format!("{:.0} ms", us as f64 / 1e3),
        _ => format!("{:.2} s", us as f64 / 1e6),
    }
}

/// A duration that may be long, such as `2h 5m 1s`.
pub(crate) fn whole_seconds(duration: Duration) -> String {
    SpanPrinter::new().unsigned_duration_to_string(&Duration::from_secs(duration.as_secs()))
}

/// A time to the second, such as `2026-11-30T14:05:00Z`. The manifests of backups store this form.
pub(crate) fn utc_time(time: SystemTime) -> String {
    format!("{:.0}", Timestamp::try_from(time).unwrap_or(Timestamp::MAX))
}

pub(crate) fn bytes(bytes: u64) -> String {
    match bytes {
        0..1_000 => format!("{bytes} B"),
        1_000..1_000_000 => format!("{:.1} kB", bytes as f64 / 1e3),
        1_000_000..1_000_000_000 => format!("{:.1} MB", bytes as f64 / 1e6),
        _ => format!("{:.1} GB", bytes as f64 / 1e9),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folding_keeps_a_command_whole() {
        let line = "start  with `bank up 'my  bank'`; or `bank  x";
        assert_eq!(unbreakable_words(line), ["start", "with", "`bank up 'my  bank'`;", "or", "`bank", "x"]);
        assert_eq!(fold(line), "start with `bank up 'my  bank'`; or `bank x");
    }
}
