//! `bank client`: one request to a bank whose servers run elsewhere.

use std::path::Path;
use std::time::Duration;

use crossbeam::channel::RecvTimeoutError;

use crate::base::types::{AccountId, NodeId, Reason, Transfer};
use crate::calls::ReadOutcome;
use crate::calls::failure::Failure;
use crate::calls::remedy::NOT_FINAL;
use crate::calls::results::{self, Success};
use crate::cli::answer::{self, aborted, unknown};
use crate::cli::prompt::describe_shortfall;
use crate::cli::request::{BegunRequest, TypedRequest};
use crate::client::config_file::ClusterConfig;
use crate::client::relay::{Relay, RelayReply, shuffled_servers};
use crate::client::retry::{AttemptHistory, CallerKind};
use crate::coordinator::{Detail, Op};
use crate::ledger::Vocabulary;
use crate::node::health::poll::is_down;
use crate::operate::configuration::{self, advise_start};
use crate::terminal::exit::{CommandError, Exit, ResultExt, deliver};
use crate::terminal::print;
use crate::terminal::print::layout::Tone;
use crate::transport::admin::command::{AdminCommand, AdminReport};
use crate::transport::admin::connection;

/// Longer than the sum of the bank's own timeouts.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A request of `bank client`.
pub enum ClientRequest {
    Op(Op),
    /// A request in the grammar that Redis clients also use.
    Typed(TypedRequest),
    /// Show the balance that each server of the account's cluster has applied, which may be stale.
    /// This needs `allow_admin`.
    LocalBalances(AccountId),
}

/// Executes a request, and prints its result or error.
pub fn client(path: &Path, request: &ClientRequest) -> Exit {
    execute(path, request).unwrap_or_else(|error| {
        print::note(answer::painted(&error));
        error.exit
    })
}

fn execute(path: &Path, request: &ClientRequest) -> Result<Exit, CommandError> {
    let config = configuration::load(path)?;
    let (op, generated_key_note) = match request {
        ClientRequest::Op(op) => (op.clone(), None),
        ClientRequest::Typed(typed) => match typed.begin(|op| ask(&config, path, op, answer::reading))? {
            BegunRequest::Answer(text) if text.is_empty() => return Ok(Exit::Success),
            BegunRequest::Answer(text) => return Ok(deliver(text, Exit::Success)),
            BegunRequest::Operation(op, generated_key_note) => (op, generated_key_note),
        },
        ClientRequest::LocalBalances(account) => {
            return Ok(deliver(
                local_balances(&configuration::load_current(path)?, path, *account)?,
                Exit::Success,
            ));
        }
    };
    let count = op.transfers().len();
    let max = Transfer::MAX_PER_TRANSACTION;
    if count > max {
        return Err(CommandError::usage(format!(
            "error: {count} transfers; a transaction has at most {max}"
        )));
    }
    if let Some(note) = generated_key_note {
        print::note(note);
    }
    let text = ask(&config, path, &op, |op, result| match request {
        ClientRequest::Typed(typed) => typed.describe(op, result),
        _ => answer::describe(op, result),
    })?;
    if !op.is_transaction() {
        return Ok(deliver(text, Exit::Success));
    }
    // The exit code reports the transaction. A failure to print must not suggest that it failed.
    print::remark(Tone::Good.paint(text));
    Ok(Exit::Success)
}

/// Executes an operation and passes its result to `show`. If `show` returns an error, this appends
/// a hint where one applies, such as how to start a bank whose servers are all down.
///
/// If the operation has failed because a server rejects this program's connection, this returns the
/// server's reason and does not call `show`.
fn ask<T>(
    config: &ClusterConfig,
    path: &Path,
    op: &Op,
    show: impl FnOnce(&Op, Result<Success, Failure>) -> Result<T, CommandError>,
) -> Result<T, CommandError> {
    let SubmitResult { result, rejection } = submit(config, op)?;
    let explain_and_add = |failure, line: String| match explain(config, op, failure) {
        Some(cause) => Some(format!("{cause}\n{line}")),
        None => Some(line),
    };
    let hint = match (&result, rejection) {
        (Err(failure), Some(why)) if failure.suggests_unreachable_shard() => {
            let exit = if matches!(failure, Failure::Unknown { .. }) { Exit::Unknown } else { Exit::Usage };
            return Err(CommandError::new(exit, format!("error: {why}")));
        }
        (Err(failure), _) if failure.suggests_unreachable_shard() && is_down(&config.context) => {
            Some(advise_start(&config.context, path))
        }
        (Err(Failure::Final(refusal)), _) if matches!(**refusal, Failure::Aborted(_)) => {
            explain_and_add(refusal, Vocabulary::COMMANDS.final_advice())
        }
        (Err(failure @ Failure::Aborted(Reason::InsufficientBalance | Reason::UnknownAccount)), _)
            if matches!(op, Op::Keyed { keeps_key: true, .. }) =>
        {
            explain_and_add(failure, NOT_FINAL.into())
        }
        (Err(failure), _) => explain(config, op, failure),
        (Ok(_), _) => None,
    };
    show(op, result).map_err(|error| match hint {
        Some(hint) => CommandError { message: format!("{}\n{hint}", error.message), ..error },
        None => error,
    })
}

/// Returns a sentence that explains an aborted transfer, with the range of accounts or with the
/// sender's balance, which it reads from the bank.
fn explain(config: &ClusterConfig, op: &Op, failure: &Failure) -> Option<String> {
    let transfer = match op {
        Op::Transfer(transfer) | Op::WithClientId { transfer, .. } => Some(transfer),
        Op::Keyed { request, .. } if request.transfers().len() <= 1 => request.transfers().first(),
        _ => return None,
    };
    match failure {
        Failure::Aborted(Reason::InsufficientBalance) => {
            let transfer = transfer?;
            match submit(config, &Op::Read(transfer.from, Detail::Balance)) {
                // Money may have arrived meanwhile, and then the balance explains nothing.
                Ok(SubmitResult { result: Ok(Success::Read(ReadOutcome::Balance(balance))), .. }) => {
                    (i128::from(balance) < i128::from(transfer.amount))
                        .then(|| describe_shortfall(transfer, balance))
                }
                _ => None,
            }
        }
        Failure::Aborted(Reason::UnknownAccount) => Some(format!(
            "the bank began with the accounts 1 to {}, and `bank status` shows whether it has later ones",
            config.context.topology.accounts
        )),
        _ => None,
    }
}

/// The result of an operation, and the reason if a server has rejected this program's connection.
struct SubmitResult {
    result: Result<Success, Failure>,
    rejection: Option<String>,
}

/// Executes an operation at one server, and retries it at another when the retry rule
/// (`client::retry`) calls for that.
fn submit(config: &ClusterConfig, op: &Op) -> Result<SubmitResult, CommandError> {
    let mut servers = shuffled_servers(&config.context);
    let mut attempts = AttemptHistory::default();
    let mut rejection = None;
    loop {
        let result = match submit_at(config, servers.clone(), op) {
            Ok(mut reply) => {
                rejection = reply.refusal.take().or(rejection);
                reply.into_result(|outcome, obstacle| results::of_any(op, outcome, obstacle))
            }
            Err(_) if attempts.has_unknown_attempt() => Err(attempts.unknown(op, None)),
            Err(error) => return Err(error),
        };
        if let Some(result) = attempts.record(CallerKind::Command, op, result) {
            return Ok(SubmitResult { result, rejection });
        }
        servers.reverse();
    }
}

/// Executes an operation at the first of `servers` that answers.
fn submit_at(config: &ClusterConfig, servers: Vec<NodeId>, op: &Op) -> Result<RelayReply, CommandError> {
    let relay = Relay::start_at(&config.context, servers).or_failure("error: the client cannot start")?;
    relay.ask(op.clone(), REQUEST_TIMEOUT).map_err(|e| {
        let what = match e {
            RecvTimeoutError::Timeout => format!("nothing happened for {} s", REQUEST_TIMEOUT.as_secs()),
            RecvTimeoutError::Disconnected => "the client has stopped; see the log above".into(),
        };
        match op.is_transaction() {
            true => unknown(format!("it may or may not take effect; {what}; {}", answer::next_step(op))),
            false => CommandError::failure(format!("error: {what}")),
        }
    })
}

fn local_balances(config: &ClusterConfig, path: &Path, account: AccountId) -> Result<String, CommandError> {
    let shard = config.context.account_map().home_of(account).ok_or_else(|| aborted("unknown-account"))?;
    let mut lines = Vec::new();
    let mut answered = false;
    let mut absent = 0;
    for server in config.context.roster().servers_of(shard) {
        let report = connection::ask(&config.context, server, &AdminCommand::Balances(vec![account]));
        answered |= report.is_ok();
        let line = match report {
            Ok(AdminReport::Balances(balances)) if let [Some(balance), ..] = balances[..] => {
                balance.to_string()
            }
            Ok(AdminReport::Balances(_)) => {
                absent += 1;
                "unknown".into()
            }
            Ok(AdminReport::Failed(why)) => why,
            Ok(_) => "an answer to another request".into(),
            Err(e @ connection::AskError::Refused(_)) => {
                return Err(CommandError::usage(format!("error: {e}")));
            }
            Err(e) => e.to_string(),
        };
        lines.push(format!("{server}  {line}"));
    }
    if absent == lines.len() {
        return Err(aborted("unknown-account"));
    }
    if answered {
        return Ok(lines.join("\n"));
    }
    let hint = match is_down(&config.context) {
        true => advise_start(&config.context, path),
        false => format!("no server of {shard} answers"),
    };
    Err(CommandError::failure(format!("{}\n{hint}", lines.join("\n"))))
}
