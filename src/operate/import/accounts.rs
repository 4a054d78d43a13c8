//! Finds or opens the accounts that the bank lacks, before any money moves.

use super::ImportArgs;
use super::mistake::{ImportMistake, MAX_LISTED, Mistakes};
use super::send::{FULL_CHUNK, explain};
use crate::client::{Bank, Error};
use crate::ledger::{Account, Cause, Limit, Query, Request};
use crate::terminal::exit::CommandError;
use crate::terminal::print::layout::{count, joined};
use crate::terminal::print::progress::counter;

/// An account that the import needs, as (first line that needs it, account).
type Needed<'a> = (usize, &'a Account);

/// With `--open-missing`, opens the missing accounts. Otherwise, missing accounts are an error, or
/// only a note with `--keep-going`.
pub(super) fn prepare(bank: &Bank, needed: &[Needed], args: &ImportArgs) -> Result<(), CommandError> {
    if let Some(limit) = args.open_missing {
        return open(bank, needed, limit, args);
    }
    let (missing, obstacle) = find_missing(bank, needed);
    if let Some(error) = obstacle {
        args.note(&format!("not all accounts could be checked in advance: {error}"));
    }
    let mut mistakes = Mistakes::default();
    for (line, account) in &missing {
        mistakes.add(ImportMistake::at(*line, format!("{account} was never opened")));
    }
    let more = if missing.len() == MAX_LISTED { "more accounts may be missing; " } else { "" };
    let effect = if args.keeps_going { "such rows will be refused" } else { "this run has sent nothing" };
    let advice =
        format!("{more}{effect}: check the spelling, or add --open-missing with a limit such as 0 or none");
    match mistakes.with_advice(Some(advice)).into_result() {
        Err(mistakes) if args.keeps_going => args.note(&mistakes.to_string()),
        result => result.map_err(CommandError::usage)?,
    }
    Ok(())
}

/// Returns up to [`MAX_LISTED`] missing accounts, and the error that ended the search early, if
/// any. That error does not stop the import, because a user may pay into accounts that it cannot
/// read.
fn find_missing<'a>(bank: &Bank, needed: &[Needed<'a>]) -> (Vec<Needed<'a>>, Option<Error>) {
    let bar = counter("checking account");
    let mut missing = Vec::new();
    for chunk in needed.chunks(Query::MAX_ACCOUNTS) {
        let mut accounts: Vec<Account> = chunk.iter().map(|(_, account)| (*account).clone()).collect();
        while !accounts.is_empty() && missing.len() < MAX_LISTED {
            match bank.balances(&accounts, None) {
                Ok(_) => break,
                Err(Error::Declined { cause: Cause::UnknownAccount, account, .. }) => {
                    missing.extend(chunk.iter().find(|(_, needed)| **needed == account));
                    accounts.retain(|other| *other != account);
                }
                Err(error) => return (missing, Some(error)),
            }
        }
        bar.inc(chunk.len() as u64);
    }
    (missing, None)
}

/// Sends `OPEN` for all accounts, which changes nothing for those that exist.
fn open(bank: &Bank, needed: &[Needed], limit: Limit, args: &ImportArgs) -> Result<(), CommandError> {
    let bar = counter("opening account");
    let mut opened = Vec::new();
    let mut denial = None;
    for chunk in needed.chunks(FULL_CHUNK) {
        let results = bank.execute_in_order(chunk.iter().map(|(_, account)| Request::open(account, limit)));
        for ((line, account), result) in chunk.iter().zip(results) {
            match result {
                Ok(executed) if !executed.is_repeated => opened.push(account),
                Ok(_) | Err(Error::Declined { cause: Cause::Exists | Cause::Closed, .. }) => {}
                // The account may exist even though this user may not open it.
                Err(error @ Error::Denied(_)) => _ = denial.get_or_insert(error),
                Err(error) => {
                    let (exit, cause, remedy) = explain(&error, args);
                    let what = format!(
                        "line {line}: opening {account}: {cause}\nthis run has moved no money; {remedy}, run the same command again"
                    );
                    return Err(CommandError::new(exit, what));
                }
            }
        }
        bar.inc(chunk.len() as u64);
    }
    bar.finish_and_clear();
    if !opened.is_empty() {
        let names = joined(opened.iter().take(MAX_LISTED));
        let more = if opened.len() > MAX_LISTED { ", …" } else { "" };
        let accounts = count(opened.len() as u64, "account");
        args.note(&format!("opened {accounts} with the limit {limit}: {names}{more}"));
    }
    if let Some(error) = denial {
        args.note(&format!(
            "some accounts could not be opened, so their rows are refused unless they exist already: {error}"
        ));
    }
    Ok(())
}
