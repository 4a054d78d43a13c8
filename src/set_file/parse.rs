//! Parses a set file.
//!
//! The columns are set number, transaction, live servers and contact servers. The last two are
//! optional. A set's number and lists appear on its first row, and later rows may repeat them.
//! Other modules handle the variants: `text` (encodings), `rows` (quotes), `layout` (separators,
//! headers and comments), and `cell` (the spellings of a transaction).
//!
//! No field is dropped silently, because a lost row would make every later balance wrong. The
//! parser skips titles and unused columns, and repairs unambiguous mistakes, each with a warning.
//! Anything else that it does not understand is an error. `bank run` alone tolerates a few sets
//! that name servers of another bank, and reports them as [`SetFile::left_out`].

use std::collections::BTreeSet;

use super::cell::{self, ParsedCell, excerpt};
use super::layout::{DataRow, DataRows};
use super::live::LiveServers;
use super::notes::{VIEW, is_note};
use super::{
    Commas, LeftOutSet, Letters, MistakeAtLine, ReportNote, RowMistake, Set, SetCommand, SetFile, SetRow,
    WarningKind, Warnings, cell_rows, coordinator, invalid, keyed, numbers, spaced, text,
};
use crate::base::config::{MovedAccounts, Topology};
use crate::base::types::NodeId;

/// An error in a file. Its text is one line: `FILE:LINE: what is wrong; what is accepted`.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
// A file name may contain a line break, which must not split the message.
#[error("{}:{line}: {message}", file.replace(char::is_control, "?"))]
pub struct ParseError {
    pub file: String,
    /// The line, from 1.
    pub line: usize,
    pub message: String,
}

impl ParseError {
    pub(crate) fn new(file_name: &str, (line, mistake): MistakeAtLine) -> ParseError {
        ParseError { file: file_name.into(), line, message: mistake.to_string() }
    }
}

/// Parses a whole file. Servers must belong to `topology`, but accounts need not (see
/// [`SetFile::unknown_accounts`]).
pub fn parse(file_name: &str, bytes: &[u8], topology: &Topology) -> Result<SetFile, ParseError> {
    parse_with(file_name, bytes, topology, Commas::default())
}

/// Like [`parse`], but `commas` selects the meaning of commas between transactions.
pub fn parse_with(
    file_name: &str,
    bytes: &[u8],
    topology: &Topology,
    commas: Commas,
) -> Result<SetFile, ParseError> {
    let file = parse_sets(bytes, topology, MovedAccounts::default(), commas)
        .map_err(|fault| ParseError::new(file_name, fault))?;
    match file.left_out.first() {
        Some(set) => Err(ParseError::new(file_name, set.fault.clone())),
        None => Ok(file),
    }
}

/// Like [`parse_with`], but returns the kind of a mistake, and leaves out the sets that name
/// unknown servers if most sets do not. `moved` are the bank's moved accounts.
pub fn parse_sets(
    bytes: &[u8],
    topology: &Topology,
    moved: MovedAccounts,
    commas: Commas,
) -> Result<SetFile, MistakeAtLine> {
    let text = text::decode(bytes).map_err(|mistake| (1, mistake))?;
    let mut layout = DataRows::new(&text);
    let mut sets =
        SetsBuilder { topology: *topology, commas, is_spaced: layout.is_spaced(), ..SetsBuilder::default() };
    sets.file.moved = moved;
    while let Some(row) = layout.next_row(&mut sets.warnings)? {
        if sets.is_left_out(&row) {
            continue;
        }
        sets.check_comments(&row)?;
        match sets.add_row(&row) {
            Ok(()) => {}
            Err(mistake @ RowMistake::UnknownServer { .. }) => sets.leave_out(&row, mistake)?,
            Err(mistake) if sets.is_spaced => return Err((row.line, spaced::explain(mistake))),
            Err(mistake) => return Err((row.line, mistake)),
        }
    }
    sets.finish()
}

/// The parser's state: the sets parsed so far. The last set is open: rows without a number, or with
/// the same number, belong to it.
#[derive(Default)]
struct SetsBuilder {
    topology: Topology,
    commas: Commas,
    /// Whether only spaces separate the columns, as in a table pasted from a PDF.
    is_spaced: bool,
    file: SetFile,
    /// The indexes of the sets without a list of live servers.
    without_list: BTreeSet<usize>,
    /// The servers that are up after the last row.
    live: LiveServers,
    warnings: Warnings,
    /// The [`SetRow::line`] of the last row.
    last_line: usize,
    /// Whether the last row belongs to a set that is left out. No set is open then.
    is_leaving_out: bool,
    /// Whether a row so far asks for a reshard.
    has_reshard: bool,
}

impl SetsBuilder {
    /// Whether a row with this set number, or without one, belongs to the open set.
    fn continues_set(&self, number: Option<u64>) -> bool {
        let open = self.file.sets.last().filter(|_| !self.is_leaving_out);
        open.is_some_and(|set| number.is_none_or(|number| number == set.number))
    }

    /// Leaves out the set of `row`, which names a server that the bank lacks.
    fn leave_out(&mut self, row: &DataRow<'_>, mistake: RowMistake) -> Result<(), MistakeAtLine> {
        let number = cell::set_number(row.field(0)).ok().map(|(number, _)| number);
        let begun = if self.continues_set(number) { self.file.sets.pop() } else { None };
        self.without_list.remove(&self.file.sets.len());
        let fault = (row.line, mistake);
        let Some(number) = begun.map(|set| set.number).or(number) else { return Err(fault) };
        self.file.left_out.push(LeftOutSet { number, fault });
        self.is_leaving_out = true;
        Ok(())
    }

    /// Whether `row` is a further row of a set that is left out.
    fn is_left_out(&self, row: &DataRow<'_>) -> bool {
        let has_its_number = |set: &LeftOutSet| {
            row.field(0).is_empty() || cell::set_number(row.field(0)).is_ok_and(|(n, _)| n == set.number)
        };
        self.is_leaving_out && self.file.left_out.last().is_some_and(has_its_number)
    }

    /// Refuses a comment that hides the first row of a set, because the set's other rows would join
    /// the previous set.
    fn check_comments(&self, row: &DataRow<'_>) -> Result<(), MistakeAtLine> {
        let Some((line, number)) = row.commented_out else { return Ok(()) };
        if !row.field(0).is_empty() || self.file.sets.last().is_some_and(|set| set.number == number) {
            return Ok(());
        }
        let what = format!(
            "this comment holds the start of set {number}, and line {} has no set number of its own",
            row.line
        );
        let accepted = "a number and a list of live servers there, or a # before every row of the set";
        Err((line, invalid(what, accepted)))
    }

    fn add_row(&mut self, row: &DataRow<'_>) -> Result<(), RowMistake> {
        let number = self.number(row)?;
        // If the file lists no contact servers, their column may hold a note.
        let has_contact_list = row.field(3).starts_with(['[', '［']);
        let notes = self.read_notes(row, if has_contact_list { 4 } else { 3 })?;
        if row.field(1).is_empty() {
            return Err(invalid("the row has no transaction", cell::COMMANDS));
        }
        let rows = self.rows(row)?;
        if cell_rows::begins_row(row.field(2)) && cell::transaction(row.field(2), &self.topology).is_ok() {
            let what = format!("{} is in the column of the live servers", excerpt(row.field(2)));
            return Err(invalid(what, "one pair of quotes around all transactions of a line"));
        }
        let live = cell::servers(row.field(2), "live servers", &self.topology)?;
        self.check_list_after_partition(row.line, number, &rows, live.as_deref().unwrap_or_default())?;
        let contacts = if has_contact_list { row.field(3) } else { "" };
        let contacts = cell::servers(contacts, "contact servers", &self.topology)?;
        self.check_contacts(contacts.as_deref().unwrap_or_default())?;
        match number {
            _ if self.continues_set(number) => {
                let live = match live {
                    Some(list) if self.take_late_list(&list) => None,
                    live => live,
                };
                self.follow_live(row.line, &rows, live.as_deref())?;
                self.continue_set(row.line, number, live.is_some(), contacts)?;
            }
            Some(number) => {
                self.is_leaving_out = false;
                if live.is_none() {
                    self.without_list.insert(self.file.sets.len());
                }
                if !row.comment.is_empty() {
                    self.file.comments.insert(row.line, row.comment.clone());
                }
                let live = live.unwrap_or_default();
                let contacts = contacts.unwrap_or_default();
                self.live = LiveServers::new(&live);
                self.live.follow(&rows);
                self.file.sets.push(Set { number, line: row.line, live, contacts, rows: Vec::new() });
            }
            None => return Err(invalid("a row before the first set", "a set number in the first field")),
        }
        let set = self.file.sets.last_mut().expect("a set is open");
        set.rows.extend(rows);
        for note in notes {
            self.has_reshard |= note == ReportNote::Reshard;
            self.file.notes.entry(set.line).or_default().insert(note);
        }
        Ok(())
    }

    /// Points out a list of live servers that may be meant as a further group of the partition
    /// before it. On a later row of a set, it is an error unless it repeats the live servers.
    fn check_list_after_partition(
        &mut self,
        line: usize,
        number: Option<u64>,
        rows: &[SetRow],
        list: &[NodeId],
    ) -> Result<(), RowMistake> {
        let [.., SetRow { command: SetCommand::Partition(partition), .. }] = rows else { return Ok(()) };
        if !partition.could_continue_with(list) {
            return Ok(());
        }

        let what = "the list after the partition is read as the live servers, not as one of its groups";
        let remedy = "quotes around all groups, or only spaces between them";
        let open = self.file.sets.last().filter(|_| self.continues_set(number));
        if open.is_some_and(|set| set.live != list && !self.live.may_be(list)) {
            return Err(invalid(what, remedy));
        }
        self.warnings
            .add(WarningKind::ListAfterPartition, line, || format!("{what}; for a group, put {remedy}"));
        Ok(())
    }

    /// Adopts `list` as the live servers of the open set, if the set has no list yet and only
    /// spaces separate the columns. Returns whether it did. In text from a PDF, the lists of a set
    /// may follow any line of its transactions.
    fn take_late_list(&mut self, list: &[NodeId]) -> bool {
        if !self.is_spaced || !self.without_list.remove(&(self.file.sets.len() - 1)) {
            return false;
        }
        let set = self.file.sets.last_mut().expect("a set is open");
        set.live = list.to_vec();
        self.live = LiveServers::new(list);
        self.live.follow(&set.rows);
        true
    }

    /// Applies a further line of the open set to the live servers. A `list` in that line must equal
    /// the live servers at the start of the set, just before the line, or just after it.
    fn follow_live(
        &mut self,
        line: usize,
        rows: &[SetRow],
        list: Option<&[NodeId]>,
    ) -> Result<(), RowMistake> {
        let fits_before = list.is_some_and(|list| self.live.may_be(list));
        self.live.follow(rows);
        let Some(list) = list else { return Ok(()) };
        let set = self.file.sets.last().expect("a set is open");
        let began_with_list = !self.without_list.contains(&(self.file.sets.len() - 1));
        let fits = list == set.live || fits_before || self.live.may_be(list);
        if !began_with_list || !fits {
            let what = format!(
                "set {} began with other live servers in line {}, and its F and R rows do not explain this list",
                set.number, set.line
            );
            let other_set = match self.warnings.has(WarningKind::NoNumbers) {
                true => "set numbers in a column called set, because ids are none",
                false => "another set number",
            };
            let accepted = format!(
                "the same list, the servers that F and R have left up, an empty field, or {other_set}"
            );
            return Err(invalid(what, accepted));
        }
        if list != set.live && self.live.has_more_than(list) {
            self.warnings.add(WarningKind::ListAfterLeader, line, || {
                "LF fails the current leader, which need not be the one that this list leaves out; F names a server".into()
            });
        }
        Ok(())
    }

    /// Checks the number and the contact servers in a further line of the open set. The set adopts
    /// these contact servers if it has none yet.
    fn continue_set(
        &mut self,
        line: usize,
        number: Option<u64>,
        has_live_list: bool,
        contacts: Option<Vec<NodeId>>,
    ) -> Result<(), RowMistake> {
        let set = self.file.sets.last_mut().expect("a set is open");
        if has_live_list && number.is_none() {
            let what = "the row has a list of live servers but no set number, and belongs to set";
            self.warnings.add(WarningKind::ListWithoutNumber, line, || format!("{what} {}", set.number));
        }
        match contacts {
            Some(contacts) if set.contacts.is_empty() => set.contacts = contacts,
            Some(contacts) if contacts != set.contacts => {
                let what = format!("set {} has other contact servers above", set.number);
                return Err(invalid(what, "the same list or an empty field"));
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the notes that have an effect, from column `from` on. A field there that is not a
    /// note is an error.
    fn read_notes(&mut self, row: &DataRow<'_>, from: usize) -> Result<Vec<ReportNote>, RowMistake> {
        let mut notes = Vec::new();
        for note in row.fields_from(from) {
            if let Some(known) = ReportNote::parse(note) {
                notes.push(known);
            } else if is_note(note) {
                let why = "is skipped; the prompt and --json show the results of a set";
                self.warnings
                    .add(WarningKind::Note, row.line, || format!("the note {} {why}", excerpt(note)));
            } else {
                let accepted = format!(
                    "set number, transaction, live servers, contact servers, and the notes {} and {VIEW}; a remark \
                     belongs on a line of its own that starts with #, or in a column that the header names",
                    ReportNote::ALL.map(ReportNote::word).join(", ")
                );
                return Err(invalid(format!("unexpected field {}", excerpt(note)), accepted));
            }
        }
        Ok(notes)
    }

    fn number(&mut self, row: &DataRow<'_>) -> Result<Option<u64>, RowMistake> {
        let text = row.field(0);
        if text.is_empty() {
            return Ok(None);
        }
        let (number, has_point) = cell::set_number(text)?;
        if has_point {
            self.warnings.add(WarningKind::SetNumberWithPoint, row.line, || {
                format!("the set number {} is read as {number}", excerpt(text))
            });
        }
        Ok(Some(number))
    }

    /// Parses the transaction cell of `row`, which may hold several rows of the set.
    fn rows(&mut self, row: &DataRow<'_>) -> Result<Vec<SetRow>, RowMistake> {
        let texts = cell_rows::split(row.field(1), self.commas);
        if texts.len() > 1 && self.commas == Commas::Join {
            self.warnings.add(WarningKind::Semicolons, row.line, || {
                let count = texts.len();
                format!("semicolons separate {count} rows; transfers with only spaces between them take effect together")
            });
        }
        if texts.len() > 1 && !row.key.is_empty() {
            let what = format!("the key {} is for {} rows", excerpt(&row.key), texts.len());
            return Err(invalid(what, "a line for each of them, with its own key"));
        }

        let mut rows = Vec::with_capacity(texts.len());
        for text in texts {
            self.last_line = row.line.max(self.last_line + 1);
            let command = match &*row.key {
                "" => self.command(text, row)?,
                key => self.command_with_key(text, key, row)?,
            };
            if command.accounts().next().is_some() {
                self.file.letters.extend(Letters::in_text(text));
            }
            if let Some((written, whole)) = numbers::first_with_point(text) {
                self.warnings.add(WarningKind::NumberWithPoint, row.line, || {
                    format!("the number {} is read as {whole}", excerpt(written))
                });
            }
            rows.push(SetRow { line: self.last_line, command });
        }
        Ok(rows)
    }

    /// Parses one transaction, and warns about commas that may be meant to separate rows.
    fn transaction(&mut self, text: &str, line: usize) -> Result<ParsedCell, RowMistake> {
        let parsed = cell::transaction(text, &self.topology);
        let parts = cell_rows::split(text, Commas::Split);
        let count = parts.len();
        if count == 1 || parts.iter().any(|part| cell::transaction(part, &self.topology).is_err()) {
            return parsed;
        }
        self.warnings.add(WarningKind::Commas, line, || {
            format!(
                "the transfers in this cell are read as one transaction, and take effect together or not at all; \
                 --split-commas reads them as {count} rows"
            )
        });
        let what = format!("{} has commas between rows", excerpt(text));
        parsed.map_err(|_| invalid(what, "semicolons between them, or the flag --split-commas"))
    }

    /// Parses the command of the current row, and checks that it makes sense in this bank.
    fn command(&mut self, text: &str, row: &DataRow<'_>) -> Result<SetCommand, RowMistake> {
        Ok(match self.transaction(text, row.line)? {
            ParsedCell::Command(SetCommand::Partition(partition)) => {
                SetCommand::Partition(partition.checked(&self.topology.roster())?)
            }
            // After a reshard, only the run knows the shards.
            ParsedCell::Command(command @ SetCommand::FailCoordinator(..)) if !self.has_reshard => {
                coordinator::check_crosses_shards(
                    command.transfers(),
                    &self.file.account_map(&self.topology),
                )?;
                command
            }
            ParsedCell::Command(command) => command,
            ParsedCell::Negated(account) => {
                let advice = "and it is read as that; format the column as text";
                let warning = || format!("a spreadsheet made {text} of ({account}), {advice}");
                self.warnings.add(WarningKind::NegatedRead, row.line, warning);
                SetCommand::Balance(account)
            }
            ParsedCell::Grouped(command) => {
                let advice = "if it is one number, write it without commas";
                let warning = || format!("{text} is read as a transfer with three numbers; {advice}");
                self.warnings.add(WarningKind::GroupedNumber, row.line, warning);
                command
            }
        })
    }

    /// Parses the command of a row that has `key` in the column of keys. A row that moves no money
    /// has no use for it.
    fn command_with_key(
        &mut self,
        text: &str,
        key: &str,
        row: &DataRow<'_>,
    ) -> Result<SetCommand, RowMistake> {
        // A step of a reservation is malformed without its key.
        let command = match self.command(text, row) {
            Err(_) if keyed::lacks_key(text) => return keyed::parse_with_key(text, key),
            command => command?,
        };

        match command {
            SetCommand::Transfer(_) | SetCommand::Transaction(_) => {
                keyed::parse_with_key(&command.written(Letters::default()), key)
            }
            SetCommand::Keyed(ref keyed) if keyed.key != key => {
                let what = format!("the row has two keys, {} and {}", excerpt(&keyed.key), excerpt(key));
                Err(invalid(what, "a key after KEY, or in the column of keys"))
            }
            SetCommand::FailCoordinator(..) => Err(invalid(
                format!("a row with CF has the key {}", excerpt(key)),
                "an empty field for its key",
            )),
            SetCommand::Keyed(_)
            | SetCommand::Balance(_)
            | SetCommand::Fail(_)
            | SetCommand::FailLeader
            | SetCommand::Recover(_)
            | SetCommand::Partition(_)
            | SetCommand::Heal => Ok(command),
        }
    }

    fn check_contacts(&self, contacts: &[NodeId]) -> Result<(), RowMistake> {
        // The list is sorted and clusters are ranges of numbers, so two servers of one cluster are
        // neighbours.
        let shard = |server: &NodeId| self.topology.roster().shard_of(*server);
        let Some([one, other]) = contacts.array_windows().find(|[a, b]| shard(a) == shard(b)) else {
            return Ok(());
        };
        let what = format!("the contact servers {one} and {other} are of one cluster");
        Err(invalid(what, "at most one of each"))
    }

    fn finish(mut self) -> Result<SetFile, MistakeAtLine> {
        if let Some(set) = self.file.left_out.first()
            && self.file.left_out.len() >= self.file.sets.len()
        {
            return Err(set.fault.clone());
        }
        let Some(first) = self.file.sets.first() else {
            let example = "rows such as 1,\"(100, 501, 8)\",\"[S1, S2, S3]\"";
            return Err((1, invalid("no set in this file", example)));
        };
        if let Some(set) = self.without_list.first().map(|at| &self.file.sets[*at]) {
            if self.without_list.len() < self.file.sets.len() {
                let what = format!("set {} has no list of live servers, though others have one", set.number);
                return Err((set.line, invalid(what, "one in the third field, such as \"[S1, S2, n3]\"")));
            }
            if !self.warnings.has(WarningKind::NoNumbers) {
                self.warnings.add(WarningKind::NoLists, first.line, || {
                    "no set has a list of live servers: all servers are live in each".to_string()
                });
            }
            for set in &mut self.file.sets {
                set.live = self.topology.roster().servers().collect();
            }
        }
        Ok(SetFile { warnings: self.warnings.finish(), ..self.file })
    }
}
