//! Guesses whether rows were booked without a record, by the rules of 0.8.0 or earlier.
//!
//! The guess compares account, amount and date with the latest entries that have no fingerprint. It
//! can be wrong either way, so it only stops an import, and offers nothing for reversal.

use std::collections::{HashMap, HashSet};

use smol_str::SmolStr;

use super::describe;
use crate::client::{Bank, Error};
use crate::ledger::{Account, Date, Entry, EntryKind, NamedTransfer, Request, Selection};
use crate::operate::import::keys::{KeyHash, is_derived, key_hash, stable_letters};
use crate::operate::import::mistake::{ImportMistake, Mistakes};
use crate::operate::import::plan::{ImportPlan, ImportStep};
use crate::operate::import::{ImportArgs, UNREADABLE};
use crate::terminal::exit::{CommandError, ResultExt};

/// The number of entries that are read.
const MAX_ENTRIES: usize = 100_000;
/// For a file with more accounts, the bank's journal is read instead of their statements.
const MAX_STATEMENTS: usize = 100;

const ADVICE: &str = "this run has sent nothing; this is a guess, because those entries have no record of a row\n\
                      if an earlier import has booked these rows, use its flags again\n\
                      if they are further payments, add --allow-similar-rows";

/// The entries without a fingerprint, by their keys.
#[derive(Default)]
struct Unrecorded {
    /// The payments that are not reversed.
    payments: HashMap<KeyHash, Entry>,
    cancelled: HashSet<KeyHash>,
}

/// Fails if a step looks like such a payment under another key. `recorded` has the lines whose
/// records leave nothing to guess. Returns the lines whose ids are cancelled as keys.
pub(super) fn check(
    bank: &Bank,
    plan: &ImportPlan,
    recorded: &HashSet<usize>,
    args: &ImportArgs,
) -> Result<Vec<usize>, CommandError> {
    if recorded.len() as u64 == plan.total() {
        return Ok(Vec::new());
    }

    let Unrecorded { payments, cancelled } = read(bank, plan).or_usage(UNREADABLE)?;
    if !payments.is_empty() {
        let lookalikes = compare(plan, recorded, payments, args).map_err(CommandError::failure)?;
        lookalikes.with_advice(Some(ADVICE.into())).into_result().map_err(CommandError::usage)?;
    }

    let ids = plan.ids.iter().filter(|(line, id)| cancelled.contains(id) && !recorded.contains(line));
    Ok(ids.map(|(line, _)| *line).collect())
}

fn read(bank: &Bank, plan: &ImportPlan) -> Result<Unrecorded, Error> {
    let accounts = plan.needed_accounts();
    let latest = |count| Selection::ALL.reversed().count(count);
    let lists = match accounts.len() {
        0..=MAX_STATEMENTS => Vec::from_iter(
            accounts.iter().map(|(_, one)| bank.statement(one, latest(MAX_ENTRIES / accounts.len()))),
        ),
        _ => vec![bank.journal(latest(MAX_ENTRIES))],
    };

    let mut found = Unrecorded::default();
    for list in lists {
        let entries = match list {
            // The account is not open yet, or belongs to another user.
            Err(Error::Declined { .. } | Error::Denied(_)) => continue,
            entries => entries?,
        };

        // The newest entries come first, so a reversal is known before its original.
        let mut reversed = HashSet::new();
        for entry in entries {
            if reversed.contains(&entry.stamp) || entry.annex.labels.fingerprint().is_some() {
                continue;
            }

            let key = key_hash(entry.account.as_ref(), &entry.key);
            match (entry.reverses(), entry.kind, entry.transfers.len()) {
                (Some(original), ..) => _ = reversed.insert(original),
                (_, EntryKind::Transfer, 1) => _ = found.payments.insert(key, entry),
                (_, EntryKind::Cancel, _) => _ = found.cancelled.insert(key),
                _ => {}
            }
        }
    }
    Ok(found)
}

fn compare(
    plan: &ImportPlan,
    recorded: &HashSet<usize>,
    mut payments: HashMap<KeyHash, Entry>,
    args: &ImportArgs,
) -> std::io::Result<Mistakes> {
    let mut unpaid = Vec::new();
    let mut steps = plan.steps()?;
    while let Some(step) = steps.read()? {
        let key = step.request.key.as_ref().map_or("", SmolStr::as_str);
        let is_paid = payments.remove(&key_hash(Some(&step.request.account), key)).is_some();
        unpaid.extend((!is_paid && !recorded.contains(&step.line)).then_some(step.line));
    }

    let mut by_amount: HashMap<(u64, Option<Date>), Vec<Entry>> = HashMap::new();
    for entry in payments.into_values() {
        by_amount.entry((entry.transfers[0].amount.0, entry.date)).or_default().push(entry);
    }

    let mut lookalikes = Mistakes::default();
    let mut steps = plan.steps()?;
    while let Some(ImportStep { line, request }) = steps.read()? {
        if unpaid.binary_search(&line).is_ok()
            && let Some(entries) = by_amount.get_mut(&(request.transfers[0].amount.0, request.date))
            && let Some(index) = entries.iter().position(|entry| looks_like(entry, &request, plan, args))
        {
            let entry = entries.swap_remove(index);
            let what =
                format!("this row looks like the entry {}, which moves {}", entry.stamp, describe(&entry));
            lookalikes.add(ImportMistake::at(line, what));
        }
    }
    Ok(lookalikes)
}

/// Whether an import may have made `entry` from the row of `request`, given that both have the same
/// amount and date. Unless one of them has a derived key, the bank tells them apart by their ids.
fn looks_like(entry: &Entry, request: &Request, plan: &ImportPlan, args: &ImportArgs) -> bool {
    let NamedTransfer { from, to, .. } = &request.transfers[0];
    let booked = &entry.transfers[0];
    let shares = |own: &Account, other: &Account| own == other && !own.is_world();
    let has_other_memo = !entry.memo.is_empty()
        && !request.memo.is_empty()
        && !stable_letters(&entry.memo).eq(stable_letters(&request.memo));

    let has_same_accounts = match is_derived(&entry.key) {
        true if args.layout.is_one_sided() => shares(from, &booked.from) || shares(to, &booked.to),
        true => *booked == request.transfers[0],
        false => plan.derives_keys && entry.date.is_some() && *booked == request.transfers[0],
    };
    has_same_accounts && !has_other_memo
}
