//! Parses a set file.
//!
//! The columns are set number, transaction, live servers and contact servers. The last two are
//! optional. A set's number and lists stand on its first row only, or on every row. Other modules
//! handle the variants: `text` encodings, `rows` quotes, `layout` separators, headers and comments,
//! and `cell` the spellings of a transaction.
//!
//! Every field is either understood or an error, because a dropped row would make every later
//! balance wrong without a hint. The parser repairs unambiguous mistakes, with a warning.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::cell::{self, Said, excerpt};
use super::layout::{DataRow, Layout};
use super::leaders::{self, LeaderFailures};
use super::notes::{VIEW, is_note};
use super::rows::Fault;
use super::{Command, CoordinatorFailures, KeyedRows, Kind, Note, Row, Set, SetFile, Together, Warnings};
use super::{coordinator, semicolons, text};
use crate::config::Topology;
use crate::types::{NodeId, Transfer};

/// An error in a file. Its text is one line: `FILE:LINE: what is wrong; what is accepted`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ParseError {
    pub file: String,
    /// The line, from 1.
    pub line: usize,
    pub message: String,
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A file name may contain a line break, which must not split the message.
        let file: String = self.file.chars().map(|c| if c.is_control() { '?' } else { c }).collect();
        write!(f, "{file}:{}: {}", self.line, self.message)
    }
}

impl std::error::Error for ParseError {}

/// Parses a whole file. Servers must belong to `topology`, but accounts need not (see
/// [`SetFile::unknown_accounts`]).
pub fn parse(file_name: &str, bytes: &[u8], topology: &Topology) -> Result<SetFile, ParseError> {
    let fail = |(line, message)| ParseError { file: file_name.to_string(), line, message };
    let text = text::decode(bytes).map_err(|what| fail((1, what.to_string())))?;
    if let Some(before) = lone_carriage_return(&text) {
        let line = before.matches('\n').count() + 1;
        let what =
            "a line ends in a lone carriage return, as on old Macs; accepted: LF or CRLF at the end of lines";
        return Err(fail((line, what.to_string())));
    }
    let mut sets = Sets::new(topology);
    let mut layout = Layout::new(&text, topology);
    while let Some(row) = layout.next_row(&mut sets.warnings).map_err(fail)? {
        sets.check_comments(&row).map_err(fail)?;
        sets.add_row(&row).map_err(|message| fail((row.line, message)))?;
    }
    sets.finish().map_err(fail)
}

/// Returns the text before a carriage return that alone ends a line. Programs disagree whether a
/// row ends there, so rows could disappear in a comment.
fn lone_carriage_return(text: &str) -> Option<&str> {
    let bytes = text.as_bytes();
    let is_lone = |at: &usize| !matches!(bytes.get(at + 1), None | Some(b'\r' | b'\n'));
    text.match_indices('\r').map(|(at, _)| at).find(is_lone).map(|at| &text[..at])
}

/// The sets so far. The last one is open: rows without a number, or with the same one, belong to
/// it.
struct Sets<'a> {
    topology: &'a Topology,
    done: Vec<Set>,
    /// Indexes of the sets without a list of live servers.
    without_list: BTreeSet<usize>,
    /// Lines of the rows that fail a leader.
    leaders: BTreeSet<usize>,
    coordinator_failures: CoordinatorFailures,
    together: Together,
    keyed: KeyedRows,
    warnings: Warnings,
    comments: BTreeMap<usize, String>,
    notes: BTreeMap<usize, BTreeSet<Note>>,
    /// [`Row::line`] of the last row.
    last_line: usize,
}

impl<'a> Sets<'a> {
    fn new(topology: &'a Topology) -> Sets<'a> {
        Sets {
            topology,
            done: Vec::new(),
            without_list: BTreeSet::new(),
            leaders: BTreeSet::new(),
            coordinator_failures: CoordinatorFailures::new(),
            together: Together::new(),
            keyed: KeyedRows::new(),
            warnings: Warnings::default(),
            comments: BTreeMap::new(),
            notes: BTreeMap::new(),
            last_line: 0,
        }
    }

    /// Refuses a comment that hides the first row of a set, because the set's other rows would join
    /// the previous set.
    fn check_comments(&self, row: &DataRow<'_>) -> Result<(), Fault> {
        let Some((line, number)) = row.commented_out else { return Ok(()) };
        if !row.field(0).is_empty() || self.done.last().is_some_and(|set| set.number == number) {
            return Ok(());
        }
        let what = format!(
            "this comment holds the start of set {number}, and line {} has no set number of its own; accepted: a number and a \
             list of live servers there, or a # before every row of the set",
            row.line
        );
        Err((line, what))
    }

    fn add_row(&mut self, row: &DataRow<'_>) -> Result<(), String> {
        let number = self.number(row)?;
        // If the file lists no contact servers, a note may stand in their column.
        let has_list = row.field(3).starts_with(['[', '［']);
        let notes = self.read_notes(row, if has_list { 4 } else { 3 })?;
        if row.field(1).is_empty() {
            return Err(format!("the row has no transaction; {}", cell::COMMANDS));
        }
        let rows = self.rows(row)?;
        let live = cell::servers(row.field(2), "live servers", self.topology)?;
        let contacts = if has_list { row.field(3) } else { "" };
        let contacts = cell::servers(contacts, "contact servers", self.topology)?;
        self.check_contacts(contacts.as_deref().unwrap_or_default())?;
        let open = self.done.last().is_some_and(|set| number.is_none_or(|number| number == set.number));
        match number {
            _ if open => self.continue_set(row.line, number, live, contacts)?,
            Some(number) => {
                if live.is_none() {
                    self.without_list.insert(self.done.len());
                }
                if !row.comment.is_empty() {
                    self.comments.insert(row.line, row.comment.clone());
                }
                let (live, contacts) = (live.unwrap_or_default(), contacts.unwrap_or_default());
                self.done.push(Set { number, line: row.line, live, contacts, rows: Vec::new() });
            }
            None => {
                return Err("a row before the first set; accepted: a set number in the first field".into());
            }
        }
        let set = self.done.last_mut().expect("a set is open");
        set.rows.extend(rows);
        for note in notes {
            self.notes.entry(set.line).or_default().insert(note);
        }
        Ok(())
    }

    /// Checks that the lists in a line fit the open set.
    fn continue_set(
        &mut self,
        line: usize,
        number: Option<u64>,
        live: Option<Vec<NodeId>>,
        contacts: Option<Vec<NodeId>>,
    ) -> Result<(), String> {
        let has_list = !self.without_list.contains(&(self.done.len() - 1));
        let set = self.done.last_mut().expect("a set is open");
        if let Some(live) = &live
            && (!has_list || *live != set.live)
        {
            return Err(format!(
                "set {} began with other live servers in line {}; accepted: the same list, an empty field, or another set \
                 number",
                set.number, set.line
            ));
        }
        if live.is_some() && number.is_none() {
            self.warnings.add(Kind::ListWithoutNumber, line, || {
                format!(
                    "the row has a list of live servers but no set number, and belongs to set {}",
                    set.number
                )
            });
        }
        match contacts {
            Some(contacts) if set.contacts.is_empty() => set.contacts = contacts,
            Some(contacts) if contacts != set.contacts => {
                return Err(format!(
                    "set {} has other contact servers above; accepted: the same list or an empty field",
                    set.number
                ));
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the notes from a column on that have an effect.
    fn read_notes(&mut self, row: &DataRow<'_>, from: usize) -> Result<Vec<Note>, String> {
        let mut notes = Vec::new();
        for note in row.fields_from(from) {
            if !is_note(note) {
                return Err(format!(
                    "unexpected field {}; accepted: set number, transaction, live servers, contact servers, and the notes {} and {VIEW}; a \
                     remark stands on a line of its own that starts with #, or in a column that the header names",
                    excerpt(note),
                    Note::ALL.map(Note::word).join(", ")
                ));
            }
            if let Some(known) = Note::parse(note) {
                notes.push(known);
                continue;
            }
            self.warnings.add(Kind::Note, row.line, || {
                format!(
                    "the note {} is passed over; the prompt and --json show what became of a set",
                    excerpt(note)
                )
            });
        }
        Ok(notes)
    }

    fn number(&mut self, row: &DataRow<'_>) -> Result<Option<u64>, String> {
        let text = row.field(0);
        if text.is_empty() {
            return Ok(None);
        }
        let (number, has_point) = cell::set_number(text)?;
        if has_point {
            self.warnings.add(Kind::NumberWithPoint, row.line, || {
                format!("the set number {} is read as {number}", excerpt(text))
            });
        }
        Ok(Some(number))
    }

    /// The rows in the cell of a transaction.
    fn rows(&mut self, row: &DataRow<'_>) -> Result<Vec<Row>, String> {
        let texts = semicolons::split(row.field(1));
        if texts.len() > 1 {
            self.warnings.add(Kind::Semicolons, row.line, || {
                let count = texts.len();
                format!("semicolons separate {count} rows; transfers with only spaces between them take effect together")
            });
        }
        let one = |text| {
            self.last_line = row.line.max(self.last_line + 1);
            Ok(Row { line: self.last_line, command: self.command(text, row)? })
        };
        texts.into_iter().map(one).collect()
    }

    fn command(&mut self, text: &str, row: &DataRow<'_>) -> Result<Command, String> {
        Ok(match cell::transaction(text, self.topology)? {
            Said::Command(command) => command,
            Said::Together(transfers) => self.transfers(transfers),
            Said::Keyed(transfers, keyed) => {
                self.keyed.insert(self.last_line, keyed);
                self.transfers(transfers)
            }
            Said::CoordinatorFails(transfers) => {
                coordinator::check(&transfers, self.topology)?;
                self.coordinator_failures.insert(self.last_line);
                self.transfers(transfers)
            }
            Said::LeaderFails => {
                self.leaders.insert(self.last_line);
                // The leader depends on the other rows of the set, and is filled in at the end.
                Command::Fail(NodeId(1))
            }
            Said::Negated(account) => {
                self.warnings.add(Kind::NegatedRead, row.line, || {
                    format!(
                        "a spreadsheet made {text} of ({account}), and it is read as that; format the column as text"
                    )
                });
                Command::Balance(account)
            }
            Said::Grouped(command) => {
                self.warnings.add(Kind::GroupedNumber, row.line, || {
                    format!(
                        "{text} is read as a transfer with three numbers; if it is one number, write it without commas"
                    )
                });
                command
            }
        })
    }

    /// Returns the command of the last row, which has these transfers.
    fn transfers(&mut self, transfers: Vec<Transfer>) -> Command {
        let first = transfers[0];
        if transfers.len() > 1 {
            self.together.insert(self.last_line, transfers.into());
        }
        Command::Transfer(first)
    }

    fn check_contacts(&self, contacts: &[NodeId]) -> Result<(), String> {
        // The list is sorted and clusters are ranges of numbers, so two servers of one cluster are
        // neighbours.
        for pair in contacts.windows(2) {
            if self.topology.roster().shard_of(pair[0]) == self.topology.roster().shard_of(pair[1]) {
                return Err(format!(
                    "the contact servers {} and {} are of one cluster; accepted: at most one of each",
                    pair[0], pair[1]
                ));
            }
        }
        Ok(())
    }

    fn finish(mut self) -> Result<SetFile, Fault> {
        let Some(first) = self.done.first() else {
            let example = "accepted: rows such as 1,\"(100, 501, 8)\",\"[S1, S2, S3]\"";
            return Err((1, format!("no set in this file; {example}")));
        };
        if let Some(set) = self.without_list.first().map(|at| &self.done[*at]) {
            if self.without_list.len() < self.done.len() {
                let what = "has no list of live servers, though others have one";
                let list = "accepted: one in the third field, such as \"[S1, S2, n3]\"";
                return Err((set.line, format!("set {} {what}; {list}", set.number)));
            }
            if !self.warnings.has(Kind::NoNumbers) {
                self.warnings.add(Kind::NoLists, first.line, || {
                    "no set has a list of live servers: all servers are live in each".to_string()
                });
            }
            self.done.iter_mut().for_each(|set| set.live = self.topology.roster().servers().collect());
        }
        let mut leader_failures = LeaderFailures::new();
        if !self.leaders.is_empty() {
            for set in &mut self.done {
                leader_failures.extend(leaders::resolve(set, &self.leaders, self.topology));
            }
        }
        let warnings = self.warnings.finish();
        let Sets { done: sets, coordinator_failures, together, keyed, comments, notes, .. } = self;
        Ok(SetFile {
            sets,
            leader_failures,
            coordinator_failures,
            together,
            keyed,
            warnings,
            comments,
            notes,
        })
    }
}
