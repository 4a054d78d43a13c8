//! A client that executes a customer's steps (requests) through the client library. It runs inside
//! a [`Program`](super::program::Program).

use super::answers::CustomerAnswer;
use super::steps::{CustomerStep, ReadStep};
use crate::base::types::Reason;
use crate::client::{Bank, Error, Executed};
use crate::coordinator::{Op, Outcome, ReadOutcome, WriteOutcome};
use crate::ledger::{AccountCursor, Cause, Filter, HoldCursor, Kind, Metadata, Request, Selection};

/// The size of a page, which exceeds the number of accounts and reservations of any customer.
const PAGE: usize = 100;

/// The methods of the library with which a program executes several steps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Calls {
    OneByOne,
    /// [`Bank::execute_all`], which keeps no order.
    All,
    InOrder,
    UntilRefused,
}

pub(super) fn run(bank: &Bank, calls: Calls, steps: &[CustomerStep]) -> Vec<CustomerAnswer> {
    let requests = steps.iter().filter_map(|step| {
        if let CustomerStep::Write(request) = step { Some(request.clone()) } else { None }
    });
    let results = match calls {
        Calls::OneByOne => return steps.iter().map(|step| run_one(bank, step)).collect(),
        Calls::All => bank
            .execute_all(requests.clone())
            .into_iter()
            .map(|result| result.map(|stamp| Executed::new(stamp, false)))
            .collect(),
        Calls::InOrder => bank.execute_in_order(requests.clone()),
        Calls::UntilRefused => bank.execute_until_refused(requests.clone()),
    };
    let mut answers: Vec<CustomerAnswer> =
        requests.zip(results).map(|(request, result)| of_write(&request, result)).collect();
    let filler = if answers.last() == Some(&CustomerAnswer::UNKNOWN) {
        CustomerAnswer::UNKNOWN
    } else {
        CustomerAnswer::NOT_DONE
    };
    answers.resize(steps.len(), filler);
    answers
}

fn run_one(bank: &Bank, step: &CustomerStep) -> CustomerAnswer {
    match step {
        CustomerStep::Write(expected) => {
            let request = match expected.labels.reverses().map(|stamp| bank.reversal(stamp)) {
                None => expected.clone(),
                Some(Ok(reversal)) => match expected.labels.request_key() {
                    "" => reversal.memo(&expected.memo),
                    key => reversal.memo(&expected.memo).request_key(key),
                },
                Some(Err(error)) => return of_read_error(error),
            };
            let metadata = Metadata::from(expected.labels.metadata());
            let request =
                metadata.iter().fold(request, |request, (name, value)| request.metadata(name, value));
            let request = if expected.handling.keeps_key { request.keep_key() } else { request };
            of_write(expected, bank.execute(request).map(|stamp| Executed::new(stamp, false)))
        }
        CustomerStep::Numbered(Op::Read(account, _)) => {
            bank.balance(*account).map_or_else(of_read_error, |balance| {
                CustomerAnswer::Outcome(Outcome::Read(ReadOutcome::Balance(balance)))
            })
        }
        CustomerStep::Numbered(Op::Keyed { owner, key, request, .. }) => {
            let transfers = request.transfers();
            let result = match owner {
                Some(owner) => bank.transact_for(*owner, key, transfers),
                None => bank.transact(key, transfers),
            };
            result
                .map_or_else(of_error, |()| CustomerAnswer::Outcome(Outcome::Write(WriteOutcome::Committed)))
        }
        CustomerStep::Numbered(op) => unreachable!("no customer draws {op:?}"),
        CustomerStep::Read(read) => numbers(bank, read).map_or_else(of_read_error, CustomerAnswer::Numbers),
    }
}

fn of_write(request: &Request, result: Result<Executed, Error>) -> CustomerAnswer {
    let is_final = result.as_ref().is_err_and(Error::is_final);
    let answer = match result {
        Ok(Executed { stamp, is_late: true, .. }) => CustomerAnswer::Late(stamp),
        Ok(Executed { stamp, .. }) => CustomerAnswer::Outcome(Outcome::Write(WriteOutcome::Stamped(stamp))),
        Err(Error::Declined { difference: Some(difference), .. }) => {
            return CustomerAnswer::Outcome(WriteOutcome::Differs(difference).into());
        }
        // A single post spends only reserved money.
        Err(Error::Declined { cause: Cause::Insufficient, .. })
            if request.kind == Kind::Post && request.transfers.len() == 1 =>
        {
            CustomerAnswer::ABOVE_HOLD
        }
        Err(Error::Declined { cause, account, .. }) => {
            CustomerAnswer::declined(request, cause, |other| *other == account)
        }
        Err(error) => return of_error(error),
    };
    answer.final_if(is_final)
}

fn of_error(error: Error) -> CustomerAnswer {
    match error {
        Error::Aborted { reason: reason @ Reason::InsufficientBalance, is_final, .. } => {
            CustomerAnswer::Outcome(Outcome::Write(WriteOutcome::Aborted(reason))).final_if(is_final)
        }
        Error::Aborted { .. } => CustomerAnswer::NOT_DONE,
        _ if !error.is_definite() => CustomerAnswer::UNKNOWN,
        _ => panic!("T8: a valid request was told {error}"),
    }
}

fn of_read_error(error: Error) -> CustomerAnswer {
    match error {
        Error::Unavailable { .. } => CustomerAnswer::NOT_DONE,
        Error::Unread(why) if why.is_temporary() => CustomerAnswer::NOT_DONE,
        _ => panic!("J4: a valid read was told {error}"),
    }
}

fn numbers(bank: &Bank, read: &ReadStep) -> Result<Vec<i128>, Error> {
    Ok(match read {
        ReadStep::Balance(account) => vec![bank.account(account)?.balance],
        ReadStep::Balances(accounts) => bank.balances(accounts, None)?.balances,
        ReadStep::Statement(account) => {
            let lines = bank.statement(account, Selection::ALL.reversed().count(1))?;
            lines.iter().filter_map(|line| line.balance).collect()
        }
        ReadStep::Holds(account) => {
            let (holds, _) = bank.list_holds(&HoldCursor::resume(None, Some(account.clone()))?, PAGE)?;
            vec![holds.len() as i128]
        }
        ReadStep::Sum(prefix) => vec![bank.sum(prefix, None)?.1.values().sum()],
        ReadStep::Accounts(prefix) => {
            let cursor = AccountCursor::resume(
                None,
                Filter { prefix: prefix.clone(), ..Filter::default() },
                Metadata::default(),
            )?;
            let (accounts, _) = bank.list_accounts(&cursor, PAGE)?;
            let mut balances: Vec<i128> = accounts.iter().map(|listed| listed.balance).collect();
            balances.sort_unstable();
            balances
        }
    })
}
