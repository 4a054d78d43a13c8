//! The valid requests of a file. They are stored in a temporary file, so that a large import
//! neither holds them in memory nor parses its rows again.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::time::SystemTime;

use smol_str::{SmolStr, format_smolstr};

use super::date::{DateOrder, DateParser};
use super::keys::KeyHash;
use super::layout::CsvLayout;
use super::reading::account_in;
use super::records::rows::{self, Row};
use super::replays::Post;
use super::source::{BUFFER_BYTES, InputFile};
use crate::base::types::MAX_RESERVATION_SECONDS;
use crate::calls::entry::{LedgerEntry, put_entry};
use crate::ledger::fingerprint::Fingerprint;
use crate::ledger::reversal::{PARTIAL_KEY_PREFIX, is_reversal_key};
use crate::ledger::{Account, Kind, Request, Stamp};
use crate::operate::csv::RowError;
use crate::terminal::print::layout::count;

/// The kind of items that a file lists.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FileKind {
    Transfers,
    Accounts,
    Journal,
}

impl FileKind {
    /// Formats a number of requests, as in "3 accounts".
    pub(super) fn format_count(self, requests: u64) -> String {
        count(requests, if self == FileKind::Accounts { "account" } else { "transaction" })
    }
}

/// A request, and the line on which its first row begins.
pub(super) struct ImportStep {
    pub line: usize,
    pub request: Request,
}

/// Decodes a step of the plan's file: its line, and its request as an entry.
fn decode_step(bytes: &[u8]) -> Option<ImportStep> {
    let (line, entry) = bytes.split_first_chunk()?;
    Some(ImportStep {
        line: usize::from_le_bytes(*line),
        request: LedgerEntry::decode(entry)?.read_request()?,
    })
}

/// Returns the idempotency key for an exported entry that has none.
pub(super) fn key_of(stamp: Stamp) -> SmolStr {
    format_smolstr!("import:{stamp}")
}

/// Returns the stamp from which an import has derived `key`, if it is such a key.
pub(super) fn stamp_in(key: &str) -> Option<Stamp> {
    key.strip_prefix("import:").or_else(|| key.strip_prefix(PARTIAL_KEY_PREFIX))?.parse().ok()
}

pub(super) struct ImportPlan {
    pub contents: FileKind,
    pub notes: Vec<String>,
    pub warnings: Vec<String>,
    /// For a journal: the stamp and the line of each step, in order.
    pub stamps: Vec<(Stamp, usize)>,
    /// For a journal: the end of each reservation that it leaves open, by the line that creates the
    /// reservation.
    pub expiries: HashMap<usize, SystemTime>,
    /// For a journal: its `POST` entries.
    pub posts: Vec<Post>,
    /// For a journal: the account of its first request that is marked as a replay.
    pub first_replayed: Option<Account>,
    /// For a journal: its reversals, each with the stamp of its original.
    pub reversals: Vec<(Stamp, Request)>,
    /// For a journal: the first requests after `--until`, which are no steps.
    pub left_out: Vec<ImportStep>,
    pub has_references: bool,
    pub has_request_keys: bool,
    pub has_metadata: bool,
    /// Whether the file itself has fingerprints, as an export may.
    pub has_fingerprints: bool,
    /// Whether the keys come from the contents of the rows.
    pub derives_keys: bool,
    /// For a CSV file whose steps get the fingerprints of their rows: its separator.
    pub separator: Option<u8>,
    /// The order of day and month in the file, if a flag or a date shows it.
    pub date_order: Option<DateOrder>,
    /// The sorted lines of the rows that `--skip-rows` leaves out.
    pub left_out_lines: Vec<usize>,
    /// If the keys derive from one column: each line with the key that its cell would be.
    pub ids: Vec<(usize, KeyHash)>,
    /// All rows of the file, once [`ImportPlan::add_fingerprints`] has read them.
    pub rows: Vec<Row>,
    /// The keys that steps have instead of those in the file, by their lines.
    pub other_keys: HashMap<usize, SmolStr>,
    /// The value of `--statement-of`.
    statement_of: Option<String>,
    /// The encoded steps, each prefixed with its length.
    file: BufWriter<File>,
    encoded: Vec<u8>,
    written: u64,
    /// The sorted lines of the steps that are not sent.
    skipped: Vec<usize>,
    /// The number of skipped steps that the bank already has.
    known: u64,
    /// The first line that needs each account, or `None` if the plan opens the account before that.
    accounts: HashMap<Account, Option<usize>>,
}

impl ImportPlan {
    pub(super) fn new(contents: FileKind) -> io::Result<ImportPlan> {
        Ok(ImportPlan {
            contents,
            notes: Vec::new(),
            warnings: Vec::new(),
            stamps: Vec::new(),
            expiries: HashMap::new(),
            posts: Vec::new(),
            first_replayed: None,
            reversals: Vec::new(),
            left_out: Vec::new(),
            has_references: false,
            has_request_keys: false,
            has_metadata: false,
            has_fingerprints: false,
            derives_keys: false,
            separator: None,
            date_order: None,
            left_out_lines: Vec::new(),
            ids: Vec::new(),
            rows: Vec::new(),
            other_keys: HashMap::new(),
            statement_of: None,
            file: BufWriter::with_capacity(BUFFER_BYTES, tempfile::tempfile()?),
            encoded: Vec::new(),
            written: 0,
            skipped: Vec::new(),
            known: 0,
            accounts: HashMap::new(),
        })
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
        self.reversals.extend(request.labels.reverses().map(|stamp| (stamp, request.clone())));
        self.has_references |= !request.labels.reference().is_empty();
        self.has_request_keys |= !request.labels.request_key().is_empty();
        self.has_metadata |= !request.labels.metadata().is_empty();
        self.has_fingerprints |= request.labels.fingerprint().is_some();
        self.encoded.clear();
        self.encoded.extend_from_slice(&line.to_le_bytes());
        put_entry(&mut self.encoded, request, "", |_| true);
        self.written += 1;
        self.file.write_all(&(self.encoded.len() as u32).to_le_bytes())?;
        self.file.write_all(&self.encoded)
    }

    /// Finishes writing the plan. The steps of the lines in `dropped` are never sent.
    pub(super) fn finish(mut self, dropped: Vec<usize>) -> io::Result<ImportPlan> {
        self.skipped = dropped;
        self.skipped.sort_unstable();
        self.file.flush()?;
        Ok(self)
    }

    /// Gives each step the fingerprint of its first row.
    pub(super) fn add_fingerprints(
        &mut self,
        source: &InputFile,
        layout: &CsvLayout,
    ) -> Result<(), RowError> {
        if let Some(separator) = self.separator {
            self.rows = rows::read(source, separator, &DateParser::new(self.date_order))?;
            self.statement_of.clone_from(&layout.statement_of);
        }
        Ok(())
    }

    /// Marks the steps of `lines` as done, because the bank already has them.
    pub(super) fn skip_known(&mut self, mut lines: Vec<usize>) {
        lines.retain(|line| self.sends(*line));
        self.known += lines.len() as u64;
        self.skipped.extend(lines);
        self.skipped.sort_unstable();
    }

    pub(super) fn sends(&self, line: usize) -> bool {
        self.skipped.binary_search(&line).is_err()
    }

    /// The stamp that a step of a journal has in the exported bank.
    pub(super) fn stamp_of(&self, step: &ImportStep) -> Stamp {
        self.stamps[self.stamps.partition_point(|(_, line)| *line < step.line)].0
    }

    pub(super) fn line_of(&self, stamp: Stamp) -> Option<usize> {
        self.stamps.binary_search_by_key(&stamp, |(stamp, _)| *stamp).ok().map(|index| self.stamps[index].1)
    }

    /// The number of steps that are not sent because the bank already has them.
    pub(super) fn known(&self) -> u64 {
        self.known
    }

    /// The number of steps, including those that the bank already has, but not those that
    /// [`ImportPlan::finish`] has dropped.
    pub(super) fn total(&self) -> u64 {
        self.written - self.skipped.len() as u64 + self.known
    }

    /// Returns the accounts that the bank must have, as (first line that needs it, account), in
    /// line order.
    pub(super) fn needed_accounts(&self) -> Vec<(usize, &Account)> {
        let mut needed: Vec<_> =
            self.accounts.iter().filter_map(|(account, line)| Some(((*line)?, account))).collect();
        needed.sort_unstable();
        needed
    }

    /// Starts a pass over the steps. All passes share one file position, so a pass must end before
    /// the next one starts.
    pub(super) fn steps(&self) -> io::Result<StepReader<'_>> {
        let mut file = self.file.get_ref();
        file.rewind()?;
        let input = BufReader::with_capacity(BUFFER_BYTES, file);
        Ok(StepReader {
            plan: self,
            input,
            encoded: Vec::new(),
            chunk: Vec::new(),
            now: SystemTime::now(),
            rows: &self.rows,
            statement: None,
        })
    }
}

/// A pass over the steps that are to be sent.
pub(super) struct StepReader<'a> {
    plan: &'a ImportPlan,
    input: BufReader<&'a File>,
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

    /// Returns the next step that is to be sent, or `None` at the end. A reservation that the
    /// journal leaves open gets its remaining duration.
    pub(super) fn read(&mut self) -> io::Result<Option<ImportStep>> {
        while !self.input.fill_buf()?.is_empty() {
            let mut length = [0; size_of::<u32>()];
            self.input.read_exact(&mut length)?;
            self.encoded.resize(u32::from_le_bytes(length) as usize, 0);
            self.input.read_exact(&mut self.encoded)?;
            let mut step =
                decode_step(&self.encoded).ok_or_else(|| io::Error::other("the plan is damaged"))?;
            if let Kind::Hold { seconds } = &mut step.request.kind
                && let Some(expiry) = self.plan.expiries.get(&step.line)
            {
                let left = expiry.duration_since(self.now).unwrap_or_default();
                *seconds = (left.as_secs() + 1).min(MAX_RESERVATION_SECONDS);
            }
            if self.plan.sends(step.line) {
                if let Some(print) = self.fingerprint(&step) {
                    step.request.labels.set_fingerprint(Some(print));
                }
                if let Some(key) = self.plan.other_keys.get(&step.line) {
                    step.request.key = Some(key.clone());
                }
                return Ok(Some(step));
            }
        }
        Ok(None)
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
