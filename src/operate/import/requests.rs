//! The second pass over a CSV file, which turns its rows into requests.
//!
//! In a file, a *leg* is one row of a transaction, that is, one transfer.
//!
//! A row that repeats a numbered leg has no effect, so concatenated exports may overlap.

use std::collections::{BTreeSet, HashMap};

use super::balances::BalanceChecker;
use super::keys::{DerivedKeys, KeyUses, Reuse};
use super::layout::{Column, CsvLayout, RowFilter};
use super::mistake::{Culprit, ImportMistake, Mistakes, Occurrences, repeats};
use super::plan::{FileKind, ImportPlan, ImportStep};
use super::reading::RowParser;
use super::source::InputFile;
use super::suspects::Suspects;
use crate::base::types::{Transfer, digits};
use crate::ledger::{Amount, Invalid, Kind, NamedTransfer, Request};
use crate::operate::csv::CsvRow;
use crate::terminal::print::progress::counter;

/// Checks a whole file and returns its plan. Each request must be valid, and no key may be used for
/// two different requests.
pub(super) fn plan(source: &InputFile, layout: &CsvLayout) -> Result<ImportPlan, Mistakes> {
    let parser = RowParser::new(source, layout)?;
    let mut builder = PlanBuilder {
        parser: &parser,
        plan: ImportPlan::new(if layout.lists_accounts { FileKind::Accounts } else { FileKind::Transfers }),
        mistakes: Mistakes::default(),
        remarks: Remarks::default(),
        suspects: Suspects::default(),
        balances: BalanceChecker::new(&parser),
        derived_keys: DerivedKeys::default(),
        key_uses: KeyUses::default(),
        skipped_legs: SkippedLegs::default(),
        transaction: OpenTransaction::default(),
    };
    let mut body = parser.header.body(source)?;
    let mut row = CsvRow::default();
    let bar = counter("checking line");
    loop {
        let added = match body.read(&mut row) {
            Ok(true) if parser.header.is_skipped(&row) => {
                builder.skip(&row, body.header_line);
                Ok(())
            }
            Ok(true) if layout.lists_accounts => builder.add_account(&row),
            Ok(true) => builder.add_transfer(&row, body.header_line),
            Ok(false) => return builder.finish(),
            Err(mistake) => Err(mistake),
        };
        if let Err(mistake) = added {
            let can_go_on = matches!(mistake, ImportMistake::Line(..));
            builder.mistakes.add(mistake);
            builder.balances.restart();
            builder.transaction.last_mistake = Some(row.line);
            if !can_go_on {
                return Err(builder.mistakes);
            }
        }
        bar.set_position(row.line as u64);
    }
}

/// The transaction to which the next row may belong.
#[derive(Default)]
struct OpenTransaction {
    step: Option<ImportStep>,
    /// The line of each transfer.
    lines: Vec<usize>,
    /// Whether all of the transaction's rows have a leg number.
    is_numbered: bool,
    /// The line of the last row with a mistake. That row may belong to this transaction, so its
    /// absence is not reported as a further mistake.
    last_mistake: Option<usize>,
}

impl OpenTransaction {
    fn may_lack_rows(&self, first_line: usize) -> bool {
        self.last_mistake.is_some_and(|line| line + 1 >= first_line)
    }
}

/// The legs of one transaction that are skipped, because they move no money or match `--skip-rows`.
#[derive(Default)]
struct SkippedLegs {
    account_and_key: [String; 2],
    numbers: BTreeSet<usize>,
}

impl SkippedLegs {
    fn add(&mut self, parser: &RowParser, row: &CsvRow) {
        let of_row = account_and_key(parser, row);
        if self.account_and_key != of_row {
            *self = SkippedLegs { account_and_key: of_row.map(String::from), numbers: BTreeSet::new() };
        }
        self.numbers.extend(digits::<usize>(leg_number(parser, row)));
    }

    /// Returns the number that `leg`, the leg of `row`, has among the legs that are not skipped.
    fn renumber(&self, parser: &RowParser, row: &CsvRow, leg: usize) -> usize {
        let is_same = self.account_and_key == account_and_key(parser, row);
        if is_same { leg - self.numbers.range(..leg).count() } else { leg }
    }
}

fn account_and_key<'a>(parser: &RowParser, row: &'a CsvRow) -> [&'a str; 2] {
    [Column::Account, Column::Key].map(|column| parser.text(row, column))
}

fn leg_number<'a>(parser: &RowParser, row: &'a CsvRow) -> &'a str {
    parser.text(row, Column::Leg).trim_end_matches(".0")
}

/// The notes for the user about a valid file.
#[derive(Default)]
struct Remarks {
    /// A note that shows how the first row was read, if flags affect that.
    example: Option<String>,
    repeated_lines: Occurrences,
    equal_rows: Occurrences,
    no_ops: Occurrences,
    skipped: Occurrences,
    /// The indexes of the `--skip-rows` values that match at least one row.
    found_values: BTreeSet<usize>,
}

struct PlanBuilder<'a> {
    parser: &'a RowParser<'a>,
    plan: ImportPlan,
    mistakes: Mistakes,
    remarks: Remarks,
    suspects: Suspects,
    balances: BalanceChecker,
    derived_keys: DerivedKeys,
    key_uses: KeyUses,
    skipped_legs: SkippedLegs,
    transaction: OpenTransaction,
}

impl PlanBuilder<'_> {
    fn push(&mut self, step: &ImportStep) -> Result<(), ImportMistake> {
        if self.parser.layout.key_columns.is_none() {
            self.key_uses.add(step);
        }
        Ok(self.plan.push(step)?)
    }

    /// Skips a row that matches `--skip-rows`.
    fn skip(&mut self, row: &CsvRow, header_line: usize) {
        self.remarks.skipped.add(|| format!("line {} is left out by --skip-rows", row.line));
        self.remarks.found_values.extend(self.parser.header.skips(row));
        self.skipped_legs.add(self.parser, row);
        // The row need not be valid. If it has moved money, the next balance still shows a gap.
        let _ = self.balances.add(self.parser, row, header_line);

        let parser = self.parser;
        if let (Ok(transfer), Ok(date)) = (parser.transfer(row), parser.date(row)) {
            let memo = parser.text(row, Column::Memo).into();
            let request = Request { date, memo, ..Request::single(Kind::Transfer, transfer) };
            let key = match parser.layout.key_columns {
                Some(_) => DerivedKeys::default().derive(row.line, &request, parser.header.key_cells(row)).0,
                None => parser.text(row, Column::Key).into(),
            };
            self.plan.skipped_keys.insert((request.account, key), row.line);
        }
    }

    fn add_account(&mut self, row: &CsvRow) -> Result<(), ImportMistake> {
        self.suspects.check_quotes(&self.parser.header, row)?;
        let account = self.parser.account(row, Column::Account)?;
        let limit = self.parser.limit(row, &account)?;
        if account.is_world() {
            return Ok(());
        }
        let change = self.parser.change_of_state(row, &account)?;
        let mut request = Request::open(&account, limit);
        self.parser.add_metadata(row, &mut request)?;
        self.push(&ImportStep { line: row.line, request })?;

        self.plan.has_states |= change.is_some();
        change.map_or(Ok(()), |request| Ok(self.plan.push(&ImportStep { line: row.line, request })?))
    }

    /// Adds a row of transfers. Rows form one transaction only if they are adjacent, have the same
    /// key, and name that key's account in the column `account`.
    fn add_transfer(&mut self, row: &CsvRow, header_line: usize) -> Result<(), ImportMistake> {
        let parser = self.parser;
        let Some(mut step) = self.single_transfer(row, header_line)? else { return Ok(()) };
        if parser.layout.is_one_sided() || parser.text(row, Column::Account).is_empty() {
            self.end_transaction()?;
            return self.push(&step);
        }
        step.request.account = parser.account(row, Column::Account)?;
        let has_same_key = |open: &ImportStep| {
            open.request.key == step.request.key && open.request.account == step.request.account
        };
        if !self.transaction.step.as_ref().is_some_and(has_same_key) {
            self.end_transaction()?;
        }
        self.add_leg(row, step)
    }

    /// Returns the step for one row as if it were a transaction of its own, or `None` if
    /// `--skip-no-ops` skips the row.
    fn single_transfer(
        &mut self,
        row: &CsvRow,
        header_line: usize,
    ) -> Result<Option<ImportStep>, ImportMistake> {
        let parser = self.parser;
        let layout = parser.layout;
        let line = row.line;
        let key = layout.key_columns.is_none().then(|| parser.key(row, Column::Key)).transpose()?;
        self.suspects.check_quotes(&parser.header, row)?;
        let transfer = parser.transfer(row)?;
        if layout.is_one_sided() {
            self.suspects.check_one_sided(parser, row)?;
            self.balances.add(parser, row, header_line)?;
        }
        let NamedTransfer { from, to, amount } = &transfer;
        if layout.skips_no_ops && (*amount == Amount(0) || from == to) {
            self.remarks.no_ops.add(|| format!("line {line} moves no money, and is skipped"));
            self.skipped_legs.add(parser, row);
            return Ok(None);
        }
        if !layout.decimals.is_empty() || !layout.renamed.is_empty() || key.is_none() {
            let example = || format!("line {line} is read as {amount} minor units from {from} to {to}");
            self.remarks.example.get_or_insert_with(example);
        }
        let mut step = ImportStep { line, request: Request::single(Kind::Transfer, transfer) };
        step.request.date = parser.date(row)?;
        step.request.memo = parser.text(row, Column::Memo).into();
        step.request.labels.set_reference(parser.text(row, Column::Ref));
        if !parser.text(row, Column::RequestKey).is_empty() {
            step.request.labels.set_request_key(parser.key(row, Column::RequestKey)?);
        }
        parser.add_metadata(row, &mut step.request)?;
        parser.add_fingerprint(row, &mut step.request)?;
        match key {
            Some(key) => step.request.key = Some(key.into()),
            None => self.derive_key(&mut step, row, header_line)?,
        }
        match step.request.check_fields() {
            Ok(()) => Ok(Some(step)),
            Err(invalid @ (Invalid::ZeroAmount | Invalid::SameAccount(_))) => Err(ImportMistake::blaming(
                Culprit::NoOp,
                line,
                format!("{invalid} (--skip-no-ops skips such rows)"),
            )),
            Err(invalid) => Err(ImportMistake::at(line, invalid)),
        }
    }

    fn derive_key(
        &mut self,
        step: &mut ImportStep,
        row: &CsvRow,
        header_line: usize,
    ) -> Result<(), ImportMistake> {
        self.plan.derives_keys = true;
        let (key, first) =
            self.derived_keys.derive(row.line, &step.request, self.parser.header.key_cells(row));
        step.request.key = Some(key);
        if let [id] = Vec::from_iter(self.parser.header.key_cells(row))[..] {
            self.plan.ids.insert(row.line, (step.request.account.clone(), id.into()));
        }

        if first < header_line && !self.parser.layout.allows_equal_rows {
            return Err(ImportMistake::at(
                row.line,
                format!(
                    "this row equals line {first}, and the header in line {header_line} suggests that overlapping files \
                 were joined; import them one by one, or add --allow-equal-rows to pay both"
                ),
            ));
        }
        if first != row.line {
            self.remarks.equal_rows.add(|| pays_too(row.line, first));
        }
        Ok(())
    }

    /// Adds a row to the open transaction, or begins one.
    fn add_leg(&mut self, row: &CsvRow, step: ImportStep) -> Result<(), ImportMistake> {
        let parser = self.parser;
        let transaction = &mut self.transaction;
        let next = transaction.lines.len() + 1;
        let first_line = transaction.lines.first().copied().unwrap_or(row.line);
        let number = leg_number(parser, row);
        let leg = match digits(number).map(|leg| self.skipped_legs.renumber(parser, row, leg)) {
            Some(leg) if (1..=next).contains(&leg) => leg,
            _ if number.is_empty() || transaction.may_lack_rows(first_line) => next,
            _ => {
                let what = format!(
                    "appears where leg {next} is due; keep all rows of a transaction together and in order, or add --column leg="
                );
                return Err(parser.cell_mistake(row, Column::Leg, what));
            }
        };
        transaction.is_numbered = !number.is_empty() && (next == 1 || transaction.is_numbered);
        let Some(ImportStep { request, .. }) = &mut transaction.step else {
            transaction.lines.push(row.line);
            transaction.step = Some(step);
            return Ok(());
        };
        let part = step.request;
        let differs = |column| {
            let what = format!(
                "differs from an earlier row of the transaction of line {first_line}; give its rows the same {column}"
            );
            parser.cell_mistake(row, column, what)
        };
        let [first, other] = [&request.labels.clone(), &part.labels];
        request.date = merge(request.date, part.date).ok_or_else(|| differs(Column::Date))?;
        request.memo = merge(request.memo.clone(), part.memo).ok_or_else(|| differs(Column::Memo))?;
        let reference = merge(first.reference(), other.reference()).ok_or_else(|| differs(Column::Ref))?;
        let key =
            merge(first.request_key(), other.request_key()).ok_or_else(|| differs(Column::RequestKey))?;
        let metadata = merge(first.metadata(), other.metadata()).ok_or_else(|| differs(Column::Metadata))?;
        request.labels.set_reference(reference);
        request.labels.set_request_key(key);
        request.labels.set_metadata(&metadata.into());

        match transaction.lines.get(leg - 1) {
            Some(original) if request.transfers[leg - 1] == part.transfers[0] => {
                self.remarks.repeated_lines.add(|| repeats(row.line, *original));
            }
            Some(original) => {
                let what = format!(
                    "is already used by a different transfer in line {original}; delete one, or give each \
                     its own number"
                );
                return Err(parser.cell_mistake(row, Column::Leg, what));
            }
            None => {
                request.transfers.extend(part.transfers);
                transaction.lines.push(row.line);
            }
        }
        Ok(())
    }

    /// Checks the open transaction, and adds it to the plan. A mistake in it is recorded instead of
    /// returned, so that the row after it is still checked.
    fn end_transaction(&mut self) -> Result<(), ImportMistake> {
        let Some(step) = self.transaction.step.take() else { return Ok(()) };
        let checked = match step.request.check() {
            Ok(()) => self.check_equal_legs(&step.request.transfers),
            Err(Invalid::NoPayer(_)) if self.transaction.may_lack_rows(step.line) => Ok(()),
            Err(Invalid::TransactionSize { .. }) => Err(ImportMistake::at(
                step.line,
                format!(
                    "the transaction has more than {} rows; split it, with a key for each part",
                    Transfer::MAX_PER_TRANSACTION
                ),
            )),
            Err(invalid) => Err(ImportMistake::at(step.line, invalid)),
        };
        self.transaction.lines.clear();
        self.mistakes.record(checked).map_or(Ok(()), |()| self.push(&step))
    }

    /// Checks for two equal legs without numbers, which may be intended, or may be one row that was
    /// pasted twice.
    fn check_equal_legs(&mut self, transfers: &[NamedTransfer]) -> Result<(), ImportMistake> {
        if transfers.len() == 1 || self.transaction.is_numbered || self.parser.layout.allows_equal_rows {
            return Ok(());
        }
        let mut lines: HashMap<&NamedTransfer, Vec<usize>> = HashMap::new();
        for (transfer, line) in transfers.iter().zip(&self.transaction.lines) {
            lines.entry(transfer).or_default().push(*line);
        }
        let Some([first, line]) = lines.values().filter_map(|lines| lines.first_chunk().copied()).min()
        else {
            return Ok(());
        };
        // Exports contain complete transactions, so two overlapping exports would repeat every leg.
        if self.parser.header.is_export() && lines.values().any(|lines| lines.len() == 1) {
            self.remarks.equal_rows.add(|| pays_too(line, first));
            return Ok(());
        }
        Err(ImportMistake::at(
            line,
            format!(
                "this row equals line {first} of the same transaction, and would pay a second time; delete it, or add \
             --allow-equal-rows if both are meant"
            ),
        ))
    }

    fn finish(mut self) -> Result<ImportPlan, Mistakes> {
        self.end_transaction()?;
        let PlanBuilder { parser, mut plan, mut mistakes, mut remarks, suspects, balances, key_uses, .. } =
            self;
        let RowParser { header, survey, .. } = parser;
        let proof = mistakes.record(balances.finish()).unwrap_or_default();
        let conflict = match parser.layout {
            CsvLayout { lists_accounts: true, .. } => {
                "opens this account with another limit; delete one of them"
            }
            CsvLayout { counter_account: Some(_), .. } => {
                "uses this key for another transaction; give each its own key, or use --derive-keys instead of the column"
            }
            _ => {
                "uses this key of the same account for another transaction; give each its own key, \
                  or join them as adjacent rows that name the key's account in the column account"
            }
        };
        let mut copies = Vec::new();
        for Reuse { line, earlier, is_copy } in key_uses.reuses() {
            if is_copy {
                remarks.repeated_lines.add(|| repeats(line, earlier));
                // The copy of an opening may have another state.
                copies.extend((!parser.layout.lists_accounts).then_some(line));
            } else {
                let what = format!("line {earlier} {conflict}");
                mistakes.add(ImportMistake::blaming(Culprit::Cell(Column::Key), line, what));
            }
        }
        mistakes.into_result()?;

        plan.notes = parser.notes().into_iter().chain(remarks.notes(parser.layout)).collect();
        plan.doubts.extend(suspects.doubts(parser, &proof));
        plan.doubts.extend(survey.ignored.doubts(parser, &proof));
        plan.last_balances = proof.last_balances;
        plan.has_details = header.key_indexes.is_empty()
            && (survey.has_time_of_day
                || header.has(Column::Balance)
                || header.has(Column::Ref)
                || survey.ignored.has_details(header));
        plan.date_order = survey.dates.order().ok();
        plan.is_export = header.is_export();
        plan.separator = header.separator;
        Ok(plan.finish(copies)?)
    }
}

impl Remarks {
    fn notes(self, layout: &CsvLayout) -> Vec<String> {
        let occurrences = [self.repeated_lines, self.equal_rows, self.no_ops, self.skipped];
        let mut notes = Vec::from_iter(
            self.example.into_iter().chain(occurrences.into_iter().filter_map(Occurrences::note)),
        );
        for (number, RowFilter { name, value }) in layout.skipped_rows.iter().enumerate() {
            if !self.found_values.contains(&number) {
                notes.push(format!(
                    "no row has {value:?} in the column {name:?}, so --skip-rows leaves none out for it"
                ));
            }
        }
        notes
    }
}

/// Returns the field that two rows of a transaction share. Either may leave it empty.
fn merge<T: Default + PartialEq>(first: T, other: T) -> Option<T> {
    if first == T::default() {
        Some(other)
    } else {
        (other == T::default() || other == first).then_some(first)
    }
}

fn pays_too(line: usize, first: usize) -> String {
    format!("line {line} equals line {first}, and is booked as a further payment")
}
