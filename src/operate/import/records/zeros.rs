//! Finds the payments whose ids differ from those of rows only in leading zeros (L14).
//!
//! A spreadsheet saves the id `007` as `7`, which changes both the key and the fingerprint. The
//! bank can only be asked for whole keys, so each width has to be tried. A sample of the rows shows
//! which widths the bank has, and all rows are then tried with these.

use std::collections::BTreeSet;
use std::error::Error;

use smol_str::format_smolstr;

use super::{CHUNK, Fate, Key, Record, of_keys};
use crate::client::Bank;
use crate::operate::csv::is_digits;
use crate::operate::import::keys::{original_key, successor};
use crate::operate::import::plan::{FileKind, ImportPlan, ImportStep};

/// The widest id that is tried. A reference of SEPA has at most 35 characters.
const MAX_DIGITS: usize = 40;
/// The sample is the first and the last row, and about this many at equal distances.
const SAMPLE: u64 = 500;

/// The lines of steps, each with a payment that equals it under another spelling of its id.
type Respelt = Vec<(usize, Record)>;

/// Returns an id without its leading zeros, if it is a number.
pub(super) fn unpadded(id: &str) -> &str {
    let zeros = id.len() - id.trim_start_matches('0').len();
    if is_digits(id) { &id[zeros.min(id.len() - 1)..] } else { id }
}

pub(super) fn find(bank: &Bank, plan: &ImportPlan) -> Result<Respelt, Box<dyn Error>> {
    if plan.contents != FileKind::Transfers || plan.is_export || plan.derives_keys {
        return Ok(Vec::new());
    }

    let distance = plan.total().div_ceil(SAMPLE);
    let mut sample = Vec::new();
    let mut last = None;
    let mut steps = plan.steps()?;
    let mut number = 0;
    while let Some(step) = steps.read()? {
        if step.request.key.as_deref().is_some_and(is_digits) {
            last = Some(step);
            sample.extend(last.take_if(|_| number % distance == 0));
            number += 1;
        }
    }
    sample.extend(last);

    let sampled = with_widths(bank, &sample, &BTreeSet::from_iter(1..=MAX_DIGITS))?;
    let widths = BTreeSet::from_iter(sampled.iter().map(|(_, record)| original_key(&record.entry.key).len()));
    if widths.is_empty() {
        return Ok(Vec::new());
    }

    let mut found = Vec::new();
    let mut steps = plan.steps()?;
    while let chunk @ [_, ..] = steps.next_chunk(CHUNK, bank.wall_time())? {
        found.extend(with_widths(bank, chunk, &widths)?);
    }
    Ok(found)
}

/// Looks for the payments of `steps` under ids of these `widths`, other than their own.
fn with_widths(
    bank: &Bank,
    steps: &[ImportStep],
    widths: &BTreeSet<usize>,
) -> Result<Respelt, Box<dyn Error>> {
    let mut spellings: Vec<(&ImportStep, Key)> = Vec::new();
    for step in steps {
        let Some(id) = step.request.key.as_deref().filter(|id| is_digits(id)) else { continue };
        let digits = unpadded(id);
        for width in widths.range(digits.len()..).filter(|width| **width != id.len()) {
            spellings.push((step, (step.request.account.clone(), format_smolstr!("{digits:0>width$}"))));
        }
    }

    // A row that was undone and booked again has the successor of its key.
    let mut found = Vec::new();
    let mut generation = 1;
    while !spellings.is_empty() {
        let keys = Vec::from_iter(spellings.iter().map(|(_, key)| key.clone()));
        let records = of_keys(bank, &keys)?;
        generation += 1;
        spellings.retain_mut(|(ImportStep { line, request }, key)| {
            let Some(record) = records.get(key) else { return false };
            if record.fate != Fate::Undone && record.entry.transfers == *request.transfers {
                found.push((*line, record.clone()));
            }
            key.1 = successor(original_key(&key.1), generation);
            record.fate != Fate::Paid
        });
    }
    Ok(found)
}
