//! A client that executes a customer's steps (requests) through the client library. It runs inside
//! a [`Program`](super::program::Program).

use super::answers::Told;
use super::steps::{Probe, Step};
use crate::base::types::Reason;
use crate::client::{Bank, Error, Executed};
use crate::gateway::failure::Failure;
use crate::ledger::{AccountCursor, Filter, HoldCursor, Request, Selection};
use crate::two_phase::{Op, Outcome};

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

pub(super) fn run(bank: &Bank, calls: Calls, steps: &[Step]) -> Vec<Told> {
    let requests = steps
        .iter()
        .filter_map(|step| if let Step::Write(request) = step { Some(request.clone()) } else { None });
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
    let mut told: Vec<Told> =
        requests.zip(results).map(|(request, result)| of_write(&request, result)).collect();
    let behind = if told.last() == Some(&Told::UNKNOWN) { Told::UNKNOWN } else { Told::NOT_DONE };
    told.resize(steps.len(), behind);
    told
}

fn run_one(bank: &Bank, step: &Step) -> Told {
    match step {
        Step::Write(expected) => {
            let request = match expected.labels.reverses().map(|stamp| bank.reversal(stamp)) {
                None => expected.clone(),
                Some(Ok(reversal)) => reversal.memo(&expected.memo),
                Some(Err(error)) => return of_read_error(error),
            };
            of_write(expected, bank.execute(request).map(|stamp| Executed::new(stamp, false)))
        }
        Step::Numbered(Op::Read(account, _)) => bank
            .balance(*account)
            .map_or_else(of_read_error, |balance| Told::Outcome(Outcome::Balance(balance))),
        Step::Numbered(Op::Keyed { owner, key, transfers, .. }) => {
            let result = match owner {
                Some(owner) => bank.transact_for(*owner, key, transfers),
                None => bank.transact(key, transfers),
            };
            result.map_or_else(of_error, |()| Told::Outcome(Outcome::Committed))
        }
        Step::Numbered(op) => unreachable!("no customer draws {op:?}"),
        Step::Read(probe) => numbers(bank, probe).map_or_else(of_read_error, Told::Numbers),
    }
}

fn of_write(request: &Request, result: Result<Executed, Error>) -> Told {
    match result {
        Ok(Executed { stamp, is_late: true, .. }) => Told::Late(stamp),
        Ok(Executed { stamp, .. }) => Told::Outcome(Outcome::Stamped(stamp)),
        Err(Error::Declined { cause, account }) => Told::declined(request, cause, |other| *other == account),
        Err(error) => of_error(error),
    }
}

fn of_error(error: Error) -> Told {
    match error {
        Error::Aborted { reason: reason @ Reason::InsufficientBalance, .. } => {
            Told::Outcome(Outcome::Aborted(reason))
        }
        Error::Aborted { .. } => Told::NOT_DONE,
        _ if !error.is_definite() => Told::UNKNOWN,
        _ => panic!("T8: a valid request was told {error}"),
    }
}

fn of_read_error(error: Error) -> Told {
    match error {
        Error::Unavailable { .. } => Told::NOT_DONE,
        Error::Refused(why) if why == Failure::Unsupported.to_string() => Told::NOT_DONE,
        Error::Unread(why) if why.is_temporary() => Told::NOT_DONE,
        _ => panic!("J4: a valid read was told {error}"),
    }
}

fn numbers(bank: &Bank, probe: &Probe) -> Result<Vec<i128>, Error> {
    Ok(match probe {
        Probe::Balance(account) => vec![bank.account(account)?.balance],
        Probe::Balances(accounts) => bank.balances(accounts, None)?.balances,
        Probe::Statement(account) => {
            let lines = bank.statement(account, Selection::ALL.reversed().count(1))?;
            lines.iter().filter_map(|line| line.balance).collect()
        }
        Probe::Holds(account) => {
            let (holds, _) = bank.list_holds(&HoldCursor::resume(None, Some(account.clone()))?, PAGE)?;
            vec![holds.len() as i128]
        }
        Probe::Sum(prefix) => vec![bank.sum(prefix, None)?.1.values().sum()],
        Probe::Accounts(prefix) => {
            let cursor = AccountCursor::resume(None, Filter { prefix: prefix.clone(), ..Filter::default() })?;
            let (accounts, _) = bank.list_accounts(&cursor, PAGE)?;
            let mut balances: Vec<i128> = accounts.iter().map(|listed| listed.balance).collect();
            balances.sort_unstable();
            balances
        }
    })
}
