//! The valid requests of a file. They are stored in a temporary file, so that a large import
//! neither holds them in memory nor parses its rows again.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::ops::RangeInclusive;
use std::time::SystemTime;

use foldhash::{HashMap, HashSet};
use smol_str::{SmolStr, format_smolstr};
use zerocopy::IntoBytes;

use super::date::{DateOrder, DateParser};
use super::layout::CsvLayout;
use super::mistake::Mistakes;
use super::reading::account_in;
use super::records::rows::{self, Row};
use super::source::{BUFFER_BYTES, InputFile, from_start};
use crate::base::types::MAX_RESERVATION_SECONDS;
use crate::calls::entry::{LedgerEntry, put_entry};
use crate::ledger::fingerprint::Fingerprint;
use crate::ledger::reversal::{PARTIAL_KEY_PREFIX, is_reversal_key};
use crate::ledger::{Account, Kind, Request, Stamp};
use crate::operate::csv::RowError;
use crate::terminal::print::layout::count;

/// The kind of items that a file lists.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) enum FileKind {
    #[default]
    Transfers,
    Accounts,
    Journal,
}

/// A request, and the line on which its first row begins.
pub(super) struct ImportStep {
    pub line: usize,
    pub request: Request,
}

/// Returns the idempotency key for an exported entry that has none.
pub(super) fn key_of(stamp: Stamp) -> SmolStr {
    format_smolstr!("import:{stamp}")
}

/// Returns the stamp from which an import has derived `key`, if it is such a key.
pub(super) fn stamp_in(key: &str) -> Option<Stamp> {
    key.strip_prefix("import:").or_else(|| key.strip_prefix(PARTIAL_KEY_PREFIX))?.parse().ok()
}

#[derive(Default)]
pub(super) struct ImportPlan {
    pub contents: FileKind,
    pub notes: Vec<String>,
    /// The reasons why the steps may not be what the user wants. They stop the import.
    pub doubts: Mistakes,
    /// For a journal: the stamp and the line of each step, in order.
    pub stamps: Vec<(Stamp, usize)>,
    /// For a journal: the end of each reservation that it leaves open, by the line that creates the
    /// reservation.
    pub expiries: HashMap<usize, SystemTime>,
    /// For a journal: the line and the account of each `POST`, and the key that its stamp gives.
    pub posts: Vec<(usize, Account, SmolStr)>,
    /// For a journal: its reversals, each with the stamp of its original.
    pub reversals: Vec<(Stamp, Request)>,
    /// For a journal: the first requests after `--until`, which are no steps.
    pub left_out: Vec<ImportStep>,
    pub has_references: bool,
    pub has_request_keys: bool,
    pub has_metadata: bool,
    /// For a list of accounts: whether steps also freeze or close some.
    pub has_states: bool,
    /// Whether the keys come from the contents of the rows.
    pub derives_keys: bool,
    /// Whether rows with the same derived key may differ, as in their times.
    pub has_details: bool,
    /// Whether the file is the CSV of `bank export`, whose rows have the fingerprints of the
    /// original bank, or none.
    pub is_export: bool,
    /// The keys of the steps that are reversals.
    pub reversal_keys: HashSet<SmolStr>,
    /// The newest running balance of each account.
    pub last_balances: HashMap<Account, i128>,
    pub separator: u8,
    /// The order of day and month in the file, if a flag or a date shows it.
    pub date_order: Option<DateOrder>,
    /// If the keys derive from one column: each line with the key that its cell would be.
    pub ids: HashMap<usize, (Account, SmolStr)>,
    /// The keys that the rows would have which `--skip-rows` leaves out, each with its line.
    pub skipped_keys: HashMap<(Account, SmolStr), usize>,
    /// All rows of the file, once [`ImportPlan::add_fingerprints`] has read them.
    pub rows: Vec<Row>,
    /// The keys that steps have instead of those in the file, by their lines.
    pub other_keys: HashMap<usize, SmolStr>,
    /// The value of `--statement-of`.
    statement_of: Option<String>,
    /// The steps, each as its line, the length of its request, and that request as an entry. The
    /// file is created with the first step.
    file: Option<BufWriter<File>>,
    encoded: Vec<u8>,
    written: u64,
    /// The sorted lines of the steps that repeat earlier ones.
    dropped: Vec<usize>,
    /// The sorted lines of the steps that the bank already has.
    known: Vec<usize>,
    /// The first line that needs each account, or `None` if the plan opens the account before that.
    accounts: HashMap<Account, Option<usize>>,
}

impl ImportPlan {
    pub(super) fn new(contents: FileKind) -> ImportPlan {
        ImportPlan { contents, ..ImportPlan::default() }
    }

    pub(super) fn push(&mut self, step: &ImportStep) -> io::Result<()> {
        let ImportStep { line, request } = step;
        let mut mention = |account: &Account, line| {
            if !account.is_world() && !self.accounts.contains_key(account) {
                self.accounts.insert(account.clone(), line);
            }
        };
        match request.kind {
            Kind::Open(_) => mention(&request.account, None),
            Kind::Transfer | Kind::Post => {
                for transfer in &request.transfers {
                    mention(&transfer.from, Some(*line));
                    mention(&transfer.to, Some(*line));
                }
            }
            // L15: a refusal needs no account.
            Kind::Cancel if request.labels.refusal().is_some() => {}
            // The receiver of a replayed reservation need not exist.
            _ => mention(&request.account, Some(*line)),
        }
        self.has_references |= !request.labels.reference().is_empty();
        self.has_request_keys |= !request.labels.request_key().is_empty();
        self.has_metadata |= !request.labels.metadata().is_empty();
        self.reversal_keys.extend(request.key.iter().filter(|key| is_reversal_key(key.as_bytes())).cloned());

        self.encoded.clear();
        put_entry(&mut self.encoded, request, "", |_| true);
        self.written += 1;
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(BufWriter::with_capacity(BUFFER_BYTES, tempfile::tempfile()?)),
        };
        file.write_all([*line, self.encoded.len()].as_bytes())?;
        file.write_all(&self.encoded)
    }

    /// Finishes writing the plan. The steps of the sorted lines in `dropped` are never sent.
    pub(super) fn finish(mut self, dropped: Vec<usize>) -> io::Result<ImportPlan> {
        self.file.as_mut().map(Write::flush).transpose()?;
        Ok(ImportPlan { dropped, ..self })
    }

    /// Gives each step the fingerprint of its first row.
    pub(super) fn add_fingerprints(
        &mut self,
        source: &InputFile,
        layout: &CsvLayout,
    ) -> Result<(), RowError> {
        if self.contents == FileKind::Transfers && !self.is_export {
            self.rows = rows::read(source, self.separator, &DateParser::new(self.date_order))?;
            self.statement_of.clone_from(&layout.statement_of);
        }
        Ok(())
    }

    /// Marks the steps of `lines` as done, because the bank already has them.
    pub(super) fn skip_known(&mut self, mut lines: Vec<usize>) {
        lines.retain(|line| self.sends(*line));
        self.known.extend(lines);
        self.known.sort_unstable();
    }

    pub(super) fn sends(&self, line: usize) -> bool {
        self.known.binary_search(&line).is_err() && self.dropped.binary_search(&line).is_err()
    }

    /// The stamp that a step of a journal has in the exported bank.
    pub(super) fn stamp_of(&self, step: &ImportStep) -> Stamp {
        self.stamps[self.stamps.partition_point(|(_, line)| *line < step.line)].0
    }

    pub(super) fn line_of(&self, stamp: Stamp) -> Option<usize> {
        self.stamps.binary_search_by_key(&stamp, |(stamp, _)| *stamp).ok().map(|index| self.stamps[index].1)
    }

    /// The sorted lines of the steps that are not sent because the bank already has them.
    pub(super) fn known(&self) -> &[usize] {
        &self.known
    }

    /// The number of steps, including those that the bank already has, but not those that
    /// [`ImportPlan::finish`] has dropped.
    pub(super) fn total(&self) -> u64 {
        self.written - self.dropped.len() as u64
    }

    /// Formats the number of steps, as in "3 accounts".
    pub(super) fn format_total(&self) -> String {
        let of_accounts = if self.has_states { "change" } else { "account" };
        count(self.total(), if self.contents == FileKind::Accounts { of_accounts } else { "transaction" })
    }

    /// Returns the accounts that the bank must have, as (first line that needs it, account), in
    /// line order.
    pub(super) fn needed_accounts(&self) -> Vec<(usize, &Account)> {
        let mut needed: Vec<_> =
            self.accounts.iter().filter_map(|(account, line)| Some(((*line)?, account))).collect();
        needed.sort_unstable();
        needed
    }

    /// Starts a pass over the steps that are to be sent. All passes share one file position, so a
    /// pass must end before the next one starts.
    pub(super) fn steps(&self) -> io::Result<StepReader<'_>> {
        self.pass(ImportPlan::sends, self.total() > self.known.len() as u64)
    }

    /// Like [`ImportPlan::steps`], for those that the bank already has.
    pub(super) fn known_steps(&self) -> io::Result<StepReader<'_>> {
        self.pass(|plan, line| plan.known.binary_search(&line).is_ok(), !self.known.is_empty())
    }

    fn pass(&self, wants: fn(&ImportPlan, usize) -> bool, wants_any: bool) -> io::Result<StepReader<'_>> {
        let file = self.file.as_ref().filter(|_| wants_any);
        Ok(StepReader {
            plan: self,
            wants,
            input: file.map(|file| from_start(file.get_ref())).transpose()?,
            encoded: Vec::new(),
            chunk: Vec::new(),
            now: SystemTime::now(),
            rows: &self.rows,
            statement: None,
        })
    }
}

/// A pass over some of the steps.
pub(super) struct StepReader<'a> {
    plan: &'a ImportPlan,
    wants: fn(&ImportPlan, usize) -> bool,
    input: Option<BufReader<&'a File>>,
    encoded: Vec<u8>,
    chunk: Vec<ImportStep>,
    /// The time from which the remaining duration of an open reservation is measured.
    now: SystemTime,
    /// The rows from that of the last step on.
    rows: &'a [Row],
    /// The account of the last step's statement, and a fingerprint that names it.
    statement: Option<(Account, Fingerprint)>,
}

impl StepReader<'_> {
    /// Returns the fingerprint of a step's row. A reversal gets none, because it would hide from
    /// the record of its original.
    fn fingerprint(&mut self, ImportStep { line, request }: &ImportStep) -> Option<Fingerprint> {
        self.rows = &self.rows[self.rows.iter().take_while(|row| row.line < *line).count()..];
        let print = self.rows.first().filter(|row| row.line == *line)?.print;
        if is_reversal_key(request.key.as_deref()?.as_bytes()) {
            return None;
        }

        let Some(name) = &self.plan.statement_of else {
            return Some(if request.transfers.len() > 1 { print.with_legs() } else { print });
        };
        let currency = request.account.currency();
        if self.statement.as_ref().is_none_or(|(account, _)| account.currency() != currency) {
            let account = account_in(name, Some(currency)).ok()?;
            self.statement = Some((account.clone(), print.in_statement_of(&account)));
        }
        self.statement.as_ref().map(|(_, model)| print.in_statement_like(*model))
    }

    /// Returns the next step, or `None` at the end.
    pub(super) fn read(&mut self) -> io::Result<Option<ImportStep>> {
        self.read_within(0..=usize::MAX)
    }

    /// Returns the next step if its line is one of `lines`, and passes over those before them. A
    /// reservation that the journal leaves open gets its remaining duration.
    pub(super) fn read_within(&mut self, lines: RangeInclusive<usize>) -> io::Result<Option<ImportStep>> {
        let Some(input) = &mut self.input else { return Ok(None) };
        let line = loop {
            if input.fill_buf()?.is_empty() {
                return Ok(None);
            }
            let mut head = [0_usize; 2];
            input.read_exact(head.as_mut_bytes())?;
            let [line, length] = head;
            if line > *lines.end() {
                return input.seek_relative(-(size_of_val(&head) as i64)).map(|()| None);
            }
            self.encoded.resize(length, 0);
            input.read_exact(&mut self.encoded)?;
            if line >= *lines.start() && (self.wants)(self.plan, line) {
                break line;
            }
        };

        let request = LedgerEntry::decode(&self.encoded).and_then(|entry| entry.read_request());
        let mut step =
            ImportStep { line, request: request.ok_or_else(|| io::Error::other("the plan is damaged"))? };
        if let Kind::Hold { seconds } = &mut step.request.kind
            && let Some(expiry) = self.plan.expiries.get(&line)
        {
            let left = expiry.duration_since(self.now).unwrap_or_default();
            *seconds = (left.as_secs() + 1).min(MAX_RESERVATION_SECONDS);
        }
        if let Some(print) = self.fingerprint(&step) {
            step.request.labels.set_fingerprint(Some(print));
        }
        if let Some(key) = self.plan.other_keys.get(&line) {
            step.request.key = Some(key.clone());
        }
        Ok(Some(step))
    }

    /// Returns the next steps, with about `size` transfers in total. The slice is empty at the end.
    pub(super) fn next_chunk(&mut self, size: usize, now: SystemTime) -> io::Result<&[ImportStep]> {
        self.now = now;
        self.chunk.clear();
        let mut transfers = 0;
        while transfers < size
            && let Some(step) = self.read()?
        {
            transfers += step.request.transfers.len().max(1);
            self.chunk.push(step);
        }
        Ok(&self.chunk)
    }
}
