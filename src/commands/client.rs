//! `bank client`: one request to a bank whose servers run elsewhere.

use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use crossbeam::channel::RecvTimeoutError;

use crate::client::config_file::ClusterConfig;
use crate::client::keyed::{KEYS_FULL, NOT_RESERVED, UNSUPPORTED};
use crate::client::relay::{Relay, Reply, is_unreached, may_repeat, shuffled_servers};
use crate::commands::configuration::{self, advise_start};
use crate::commands::exit::{CommandError, Exit, ResultExt, deliver};
use crate::commands::interactive::lacks;
use crate::commands::report::layout::{Tone, key_text};
use crate::commands::report::tables;
use crate::connections::Context;
use crate::connections::admin;
use crate::connections::admin_command::{AdminCommand, Report};
use crate::print;
use crate::protocol::bank::reservations::Intent;
use crate::protocol::txn::{Op, Outcome};
use crate::types::{AccountId, NodeId, Reason, ShardId, Transfer};

/// Longer than the bank's own time-outs together.
const PATIENCE: Duration = Duration::from_secs(60);
const CONNECT_PATIENCE: Duration = Duration::from_secs(1);

/// A request of `bank client`.
pub enum ClientRequest {
    Op(Op),
    /// Show the balance that each server of the account's cluster has applied, which may be stale.
    /// This needs `allow_admin`.
    LocalBalances(AccountId),
}

/// Executes a request, and prints its result or error.
pub fn client(path: &Path, request: &ClientRequest) -> Exit {
    match execute(path, request) {
        // The exit code reports the transfer. A failure to print must not suggest that it failed.
        Ok(text) if matches!(request, ClientRequest::Op(op) if !op.transfers().is_empty()) => {
            print::remark(Tone::Good.paint(text));
            Exit::Success
        }
        Ok(text) => deliver(text, Exit::Success),
        Err(CommandError { exit, message }) => {
            let tone = if exit == Exit::Unknown { Tone::Unsure } else { Tone::Bad };
            print::note(tone.paint(message));
            exit
        }
    }
}

fn execute(path: &Path, request: &ClientRequest) -> Result<String, CommandError> {
    let config = configuration::load(path)?;
    let max = Transfer::MAX_PER_TRANSACTION;
    match request {
        ClientRequest::Op(op) if op.transfers().len() > max => {
            let count = op.transfers().len();
            Err(CommandError::usage(format!("error: {count} transfers; a transaction has at most {max}")))
        }
        ClientRequest::Op(op) => ask(&config, path, op.clone()),
        ClientRequest::LocalBalances(account) => local_balances(&config, path, *account),
    }
}

/// Whether no server of the first cluster accepts a connection, as before the bank is started.
fn is_down(context: &Context) -> bool {
    let connect = |found| TcpStream::connect_timeout(&found, CONNECT_PATIENCE).map(drop);
    let answers = |server| context.addresses[&server].client.first(connect).is_ok();
    !context.roster().servers_of(ShardId(1)).any(answers)
}

/// Executes an operation and describes its outcome. If no server runs, the error says so.
fn ask(config: &ClusterConfig, path: &Path, op: Op) -> Result<String, CommandError> {
    let reply = submit(config, op.clone())?;
    let hint = if is_unreached(&reply.outcome) && reply.refusal.is_none() && is_down(&config.context) {
        format!("\n{}", advise_start(&config.context, path))
    } else {
        explain(config, &op, &reply.outcome).map_or(String::new(), |why| format!("\n{why}"))
    };
    describe(op, reply).map_err(|e| CommandError { message: e.message + &hint, ..e })
}

/// Why a transfer aborted, in numbers.
fn explain(config: &ClusterConfig, op: &Op, outcome: &Outcome) -> Option<String> {
    let transfer = match op {
        Op::Transfer(transfer) | Op::Named { transfer, .. } => transfer,
        Op::Keyed { transfers, .. } if transfers.len() == 1 => &transfers[0],
        _ => return None,
    };
    match outcome {
        Outcome::Aborted(Reason::InsufficientBalance) => match submit(config, Op::Read(transfer.from)) {
            // Money may have arrived meanwhile.
            Ok(Reply { outcome: Outcome::Balance(held), .. }) => {
                (i128::from(held) < i128::from(transfer.amount)).then(|| lacks(transfer, held))
            }
            _ => None,
        },
        Outcome::Aborted(Reason::UnknownAccount) => Some(format!(
            "the bank began with the accounts 1 to {}, and `bank status` shows whether it has later ones",
            config.context.topology.accounts
        )),
        _ => None,
    }
}

/// Executes an operation at one server, and again at another if the first cannot reach a shard.
fn submit(config: &ClusterConfig, op: Op) -> Result<Reply, CommandError> {
    let servers = shuffled_servers(&config.context);
    let reversed = servers.iter().rev().copied().collect();
    let first = submit_at(config, servers, &op)?;
    if !is_unreached(&first.outcome) || first.denied.is_some() {
        return Ok(first);
    }
    if first.outcome != Outcome::Unknown {
        // The abort of a transaction with an id is final.
        if op.id().is_some() {
            return Ok(first);
        }
        let second = submit_at(config, reversed, &op)?;
        let earlier = first.refusal.filter(|_| is_unreached(&second.outcome));
        return Ok(Reply { refusal: second.refusal.or(earlier), ..second });
    }
    // After an attempt with an unknown outcome, only a success says how that one ended.
    let second = may_repeat(&op, &first.outcome).then(|| submit_at(config, reversed, &op).ok());
    Ok(second.flatten().filter(|second| second.outcome == Outcome::Committed).unwrap_or(first))
}

/// Executes an operation at the first of these servers that answers.
fn submit_at(config: &ClusterConfig, servers: Vec<NodeId>, op: &Op) -> Result<Reply, CommandError> {
    let relay = Relay::start_at(&config.context, servers).or_failure("error: the client cannot start")?;
    relay.ask(op.clone(), PATIENCE).map_err(|e| {
        let what = match e {
            RecvTimeoutError::Timeout => format!("nothing happened for {} s", PATIENCE.as_secs()),
            RecvTimeoutError::Disconnected => "the client has stopped; see the log above".into(),
        };
        match op.transfers() {
            [] => CommandError::failure(format!("error: {what}")),
            _ => unknown(format!("it may or may not take effect; {what}")),
        }
    })
}

fn unknown(what: impl std::fmt::Display) -> CommandError {
    CommandError::new(Exit::Unknown, format!("unknown: {what}"))
}

fn aborted(why: impl std::fmt::Display) -> CommandError {
    CommandError::failure(format!("aborted: {why}"))
}

/// The text for an outcome that is a success, or the error for any other.
fn describe(op: Op, reply: Reply) -> Result<String, CommandError> {
    let Reply { outcome, refusal, trouble, denied, .. } = reply;
    if let Some(why) = denied {
        return Err(CommandError::failure(format!("not allowed: {why}")));
    }
    if let Some(why) = refusal {
        let exit = if outcome == Outcome::Unknown { Exit::Unknown } else { Exit::Usage };
        return Err(CommandError::new(exit, format!("error: {why}")));
    }
    match outcome {
        Outcome::Committed => Ok(match op {
            Op::Keyed { intent: Intent::Hold(_), .. } => "reserved".into(),
            Op::Keyed { intent: Intent::Void, .. } => "released".into(),
            _ => "committed".into(),
        }),
        Outcome::Stamped(stamp) => Ok(stamp.to_string()),
        Outcome::Declined(decline) => Err(aborted(decline.cause)),
        Outcome::Account(info) => Ok(info.balance.to_string()),
        Outcome::Balance(balance) => Ok(balance.to_string()),
        Outcome::FullBalance { balance, reserved } => Ok(format!("{balance}, and {reserved} reserved")),
        Outcome::Statement(statement) => Ok(tables::statement(&statement)),
        Outcome::Opened(session) => Ok(session.to_string()),
        Outcome::Found(found) => Ok(found.to_string()),
        Outcome::Aborted(Reason::IdReused) if matches!(op, Op::Keyed { intent, .. } if intent != Intent::Pay) =>
        {
            let why = "less is reserved under this key, for another account, or it was spent or given back, or its \
                       time is over";
            Err(aborted(format!("{}: {why}", Reason::IdReused)))
        }
        Outcome::Aborted(reason) => Err(aborted(reason.name())),
        Outcome::Closed => Err(aborted("the session is closed; open another one")),
        Outcome::SessionFull => Err(aborted("the session has no ids as high as this one; open another one")),
        Outcome::NoAnswer => Err(unknown(
            "a shard has too few servers up to be asked; ask again, and do not send it under another id before",
        )),
        Outcome::Forgotten => Err(unknown(
            "the session was never opened, or the bank has forgotten it and what became of its transfers",
        )),
        Outcome::Unknown => {
            let advice = match op {
                Op::Named { id, .. } | Op::Transaction { id: Some(id), .. } => {
                    format!("send it again under the id {id}, or ask with txn {id}")
                }
                Op::Keyed { key, .. } => format!("send it again with the key {}", key_text(&key)),
                _ => "look at the balances before you send it again".into(),
            };
            let why = trouble.map_or(String::new(), |why| format!(" while {}", why.obstacle()));
            Err(unknown(format!("it may or may not take effect{why}; {advice}")))
        }
        Outcome::NotReserved => Err(aborted(NOT_RESERVED)),
        Outcome::KeysFull => Err(CommandError::failure(format!("error: {KEYS_FULL}"))),
        Outcome::Unsupported => Err(CommandError::failure(format!("error: {UNSUPPORTED}"))),
        Outcome::Confirmed(_) | Outcome::Settled => {
            Err(CommandError::failure("error: an answer to another question"))
        }
    }
}

fn local_balances(config: &ClusterConfig, path: &Path, account: AccountId) -> Result<String, CommandError> {
    let topology = &config.context.topology;
    let shard = topology.placement().home_of(account).ok_or_else(|| aborted("unknown-account"))?;
    let mut lines = Vec::new();
    let (mut answered, mut absent) = (false, 0);
    for server in topology.roster().servers_of(shard) {
        let report = admin::ask(&config.context, server, &AdminCommand::Balances(vec![account]));
        answered |= report.is_ok();
        let line = match report {
            Ok(Report::Balances(balances)) if let [Some(balance), ..] = balances[..] => balance.to_string(),
            Ok(Report::Balances(_)) => {
                absent += 1;
                "unknown".into()
            }
            Ok(Report::Failed(why)) => why,
            Ok(_) => "an answer to another question".into(),
            Err(e @ admin::AskError::Refused(_)) => return Err(CommandError::usage(format!("error: {e}"))),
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
