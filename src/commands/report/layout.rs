//! Tables and paragraphs that fit an ordinary terminal, with colours.
//!
//! Colours are escape sequences. [`crate::print`] removes them where nobody would see them.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;

use anstream::adapter::strip_str;
use anstyle::{AnsiColor, Effects, Style};
use comfy_table::presets::UTF8_FULL_CONDENSED;
use comfy_table::{Attribute, Cell, CellAlignment, Color, ContentArrangement, Table};

use crate::print;

/// The columns of an ordinary terminal. All output fits into it, whatever the width of the present
/// terminal, so that the output of two runs can be compared.
pub const WIDTH: usize = 80;

/// What a text says, which determines its colour.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tone {
    Plain,
    /// Committed, or in order.
    Good,
    /// Aborted, or broken.
    Bad,
    /// Unknown.
    Unsure,
    Leader,
    /// A server that is down.
    Down,
}

impl Tone {
    /// The text in this tone, unless it is empty.
    pub fn paint(self, text: impl fmt::Display) -> String {
        let style = match self {
            Tone::Plain => Style::new(),
            Tone::Good => AnsiColor::Green.on_default(),
            Tone::Bad => AnsiColor::Red.on_default(),
            Tone::Unsure => AnsiColor::Yellow.on_default(),
            Tone::Leader => Style::new().effects(Effects::BOLD),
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
            Tone::Leader => cell.add_attribute(Attribute::Bold),
            Tone::Down => cell.add_attribute(Attribute::Dim),
        }
    }
}

/// A cell of a [`Grid`].
#[derive(Clone, Debug)]
pub struct Entry {
    text: String,
    tone: Tone,
}

impl Entry {
    pub fn new(text: impl fmt::Display, tone: Tone) -> Entry {
        Entry { text: text.to_string(), tone }
    }
}

impl From<String> for Entry {
    fn from(text: String) -> Entry {
        Entry { text, tone: Tone::Plain }
    }
}

impl From<&str> for Entry {
    fn from(text: &str) -> Entry {
        Entry::new(text, Tone::Plain)
    }
}

/// A table. If it is too wide, its last columns continue below, behind a copy of the first one.
#[derive(Clone, Debug)]
pub struct Grid {
    header: Vec<Entry>,
    rows: Vec<Vec<Entry>>,
    /// The columns that are aligned to the right.
    right: BTreeSet<usize>,
    wraps: bool,
}

impl Grid {
    pub fn new(header: impl IntoIterator<Item = impl Into<Entry>>) -> Grid {
        let header = header.into_iter().map(Into::into).collect();
        Grid { header, rows: Vec::new(), right: BTreeSet::new(), wraps: false }
    }

    /// Aligns these columns to the right.
    pub fn right(mut self, columns: impl IntoIterator<Item = usize>) -> Grid {
        self.right.extend(columns);
        self
    }

    /// Breaks long cells into several lines instead of moving columns below.
    pub fn wrapping(mut self) -> Grid {
        self.wraps = true;
        self
    }

    /// Adds a row, which may be short.
    pub fn add(&mut self, row: impl IntoIterator<Item = impl Into<Entry>>) {
        self.rows.push(row.into_iter().map(Into::into).collect());
    }

    /// A part of the columns as a table.
    fn table(&self, columns: &[usize]) -> Table {
        let pick = |row: &[Entry]| -> Vec<Cell> {
            let cell = |column: &usize| {
                let Entry { text, tone } = row.get(*column).cloned().unwrap_or_else(|| "".into());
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

    /// The columns of each part.
    fn parts(&self) -> Vec<Vec<usize>> {
        let all: Vec<usize> = (0..self.header.len()).collect();
        let widths: Vec<usize> =
            self.table(&all).column_max_content_widths().into_iter().map(usize::from).collect();
        let cost = |column: usize| widths.get(column).map_or(0, |width| width + BORDER);
        let width = all.iter().fold(1, |width, column| width + cost(*column));
        if self.wraps || width <= WIDTH {
            return vec![all];
        }
        let mut parts = vec![vec![0]];
        let mut used = 1 + cost(0);
        for column in 1..all.len() {
            let part = parts.last_mut().expect("there is a first part");
            if part.len() > 1 && used + cost(column) > WIDTH {
                parts.push(vec![0, column]);
                used = 1 + cost(0) + cost(column);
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

impl fmt::Display for Grid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, columns) in self.parts().iter().enumerate() {
            let mut table = self.table(columns);
            // This changes only tables with a cell that is too wide by itself.
            table.set_content_arrangement(ContentArrangement::Dynamic).set_width(WIDTH as u16);
            write!(f, "{}{table}", if n == 0 { "" } else { "\n" })?;
        }
        Ok(())
    }
}

/// A table with these rows, some of which may be short. The columns in `numbers` are aligned to the
/// right.
pub fn plain(header: &[&str], rows: Vec<Vec<String>>, numbers: Range<usize>) -> String {
    let mut grid = Grid::new(header.iter().copied()).right(numbers);
    rows.into_iter().for_each(|row| grid.add(row));
    grid.to_string()
}

/// A client's key as text for people. Bytes that are no visible characters are written as `\xff`
/// and a backslash as `\\`, as in a quoted word of redis-cli.
pub fn key_text(key: &[u8]) -> String {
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
pub fn count(n: u64, what: &str) -> String {
    if n == 1 { format!("1 {what}") } else { format!("{n} {what}s") }
}

/// Breaks lines that are too wide, at spaces where possible.
pub fn fold(text: &str) -> String {
    let mut folded = String::new();
    for line in text.lines() {
        let mut width = 0;
        for word in line.split_whitespace() {
            let length = strip_str(word).map(|part| part.chars().count()).sum::<usize>();
            if width > 0 && width + 1 + length > WIDTH {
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
