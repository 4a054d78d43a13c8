//! A client that sends a customer's steps (requests) in RESP, as one pipeline.

use super::answers::CustomerAnswer;
use super::steps::{CustomerStep, ReadStep};
use super::wires::{ToClient, ToGateway, Wires};
use crate::base::types::Time;
use crate::base::types::Transfer;
use crate::coordinator::{Op, Outcome, ReadOutcome, WriteOutcome};
use crate::ledger::{Direction, Kind, Metadata, NamedTransfer, Request};
use crate::protocols::resp::Reply;
use crate::protocols::resp::reply_reader::read_reply;

pub(super) struct RespPipeline {
    connection: usize,
    /// The bytes received so far of the next reply.
    received: Vec<u8>,
    answers: Vec<CustomerAnswer>,
    /// The time of the last reply, or that of the requests if none has come.
    pub heard: Time,
}

impl RespPipeline {
    pub(super) fn send(wires: &mut Wires, connection: usize, steps: &[CustomerStep]) -> RespPipeline {
        let lines: String = steps.iter().map(|step| words(step) + "\r\n").collect();
        wires.send(connection, ToGateway::Resp(lines.into()));
        RespPipeline { connection, received: Vec::new(), answers: Vec::new(), heard: wires.now }
    }

    /// The number of steps that have a reply.
    pub(super) fn answered(&self) -> usize {
        self.answers.len()
    }

    /// Reads the replies that have arrived. Returns the answers to all steps once each has a reply
    /// or the connection is closed.
    pub(super) fn poll(&mut self, wires: &mut Wires, steps: &[CustomerStep]) -> Option<Vec<CustomerAnswer>> {
        while let Some(message) = wires.take_reply(self.connection) {
            match message {
                ToClient::Bytes(bytes) => self.received.extend(bytes),
                ToClient::Closed => self.answers.resize(steps.len(), CustomerAnswer::UNKNOWN),
                ToClient::Answer(answer) => panic!("a gateway answers RESP with {answer:?}"),
            }
            let mut rest = &self.received[..];
            while let Some(step) = steps.get(self.answers.len()) {
                let mut after_reply = rest;
                let Ok(reply) = read_reply(&mut after_reply) else { break };
                self.answers.push(interpret(step, &reply));
                self.heard = wires.now;
                rest = after_reply;
            }
            self.received = rest.to_vec();
        }
        if self.answers.len() != steps.len() {
            return None;
        }
        wires.hang_up(self.connection);
        Some(std::mem::take(&mut self.answers))
    }
}

fn words(step: &CustomerStep) -> String {
    match step {
        CustomerStep::Write(request) => {
            let memo =
                if request.memo.is_empty() { String::new() } else { format!(" MEMO {}", request.memo) };
            let keep = if request.handling.keeps_key { " KEEPKEY" } else { "" };
            format!("{}{memo}{}{keep}", write_words(request), metadata_words(request))
        }
        CustomerStep::Numbered(Op::Read(account, _)) => format!("BALANCE {account}"),
        CustomerStep::Numbered(Op::Keyed { owner, key, request, .. }) => {
            let key = String::from_utf8_lossy(key);
            let one = |Transfer { from, to, amount }: &Transfer| format!("TRANSFER {from} {to} {amount} ");
            let transfers: String = request.transfers().iter().map(one).collect();
            match owner {
                Some(owner) => format!("TRANSACT {owner} KEY {key} {transfers}"),
                None => format!("{transfers} KEY {key}"),
            }
        }
        CustomerStep::Numbered(op) => unreachable!("no customer draws {op:?}"),
        CustomerStep::Read(ReadStep::Balance(account)) => format!("BALANCE {account}"),
        CustomerStep::Read(ReadStep::Balances(accounts)) => {
            accounts.iter().fold("BALANCES".into(), |words, account| format!("{words} {account}"))
        }
        CustomerStep::Read(ReadStep::Statement(account)) => format!("STATEMENT {account} COUNT 1 REV"),
        CustomerStep::Read(ReadStep::Holds(account)) => format!("HOLDS ACCOUNT {account}"),
        CustomerStep::Read(ReadStep::Sum(prefix)) => format!("SUM PREFIX {prefix}"),
        CustomerStep::Read(ReadStep::Accounts(prefix)) => format!("ACCOUNTS PREFIX {prefix}"),
    }
}

fn metadata_words(request: &Request) -> String {
    let words = |change| match change {
        (name, Some(value)) => format!(" META {name} {value}"),
        (name, None) => format!(" UNSET {name}"),
    };
    Metadata::from(request.labels.metadata()).changes().map(words).collect()
}

fn write_words(request: &Request) -> String {
    let account = &request.account;
    let first = request.key.as_deref().unwrap_or_default();
    let key = match (request.labels.reverses(), request.labels.request_key()) {
        (Some(stamp), "") => return format!("REVERSE {stamp}"),
        (Some(stamp), own) => return format!("REVERSE {stamp} KEY {own}"),
        (None, "") => first.into(),
        (None, own) => format!("{own} HOLD {first}"),
    };
    let one = |NamedTransfer { from, to, amount }: &NamedTransfer| format!("{from} {to} {amount}");
    match (request.kind, request.transfers()) {
        (Kind::Open(limit), _) => format!("OPEN {account} LIMIT {limit}"),
        (Kind::Limit(limit), _) => format!("LIMIT {account} {limit} KEY {key}"),
        (Kind::Freeze(direction), _) if direction != Direction::Both => {
            format!("FREEZE {account} {direction} KEY {key}")
        }
        (Kind::Hold { seconds }, [held]) => format!("HOLD {} KEY {key} TTL {seconds}", one(held)),
        (kind, []) => format!("{} {account} KEY {key}", kind.name()),
        (kind, [only]) => format!("{} {} KEY {key}", kind.name(), one(only)),
        (_, transfers) => transfers.iter().fold(format!("TRANSACT {account} KEY {key}"), |words, next| {
            format!("{words} TRANSFER {}", one(next))
        }),
    }
}

fn interpret(step: &CustomerStep, reply: &Reply) -> CustomerAnswer {
    match (step, reply) {
        (_, Reply::Error(text)) => {
            let (code, message) = text.split_once(' ').unwrap_or((text, ""));
            let after = |words| message.split_once(words)?.1.split([',', ';']).next();
            match after(" request with another ").zip(after(" took effect at ")) {
                Some((field, original)) => CustomerAnswer::differs(field, original),
                None => CustomerAnswer::error(step, code, message).final_if(message.contains("is final")),
            }
        }
        (CustomerStep::Write(_), stamp) => CustomerAnswer::Outcome(Outcome::Write(WriteOutcome::Stamped(
            stamp.to_string().parse().expect("a stamp"),
        ))),
        (CustomerStep::Numbered(Op::Read(..)), Reply::Integer(balance)) => {
            CustomerAnswer::Outcome(Outcome::Read(ReadOutcome::Balance(balance.unsigned_abs())))
        }
        (CustomerStep::Numbered(Op::Keyed { .. }), ok) if *ok == Reply::OK => {
            CustomerAnswer::Outcome(Outcome::Write(WriteOutcome::Committed))
        }
        (CustomerStep::Read(read), reply) => CustomerAnswer::Numbers(numbers(read, reply)),
        _ => panic!("T3: {reply} is no answer to {step:?}"),
    }
}

fn items(reply: &Reply) -> &[Reply] {
    let Reply::Array(items) = reply else { panic!("{reply} is no array") };
    items
}

fn number(reply: &Reply) -> i128 {
    reply.to_string().trim_start_matches(':').parse().unwrap_or_else(|_| panic!("{reply} is no number"))
}

/// Returns the values of an array in which names and values alternate.
fn values(pairs: &Reply) -> impl Iterator<Item = &Reply> {
    items(pairs).iter().skip(1).step_by(2)
}

fn numbers(read: &ReadStep, reply: &Reply) -> Vec<i128> {
    match read {
        ReadStep::Balance(_) => vec![number(reply)],
        ReadStep::Balances(_) => values(&items(reply)[1]).map(number).collect(),
        // The balance is the last field of a statement's line.
        ReadStep::Statement(_) => {
            items(reply).iter().filter_map(|line| values(&items(line)[1]).last()).map(number).collect()
        }
        ReadStep::Holds(_) => vec![items(&items(reply)[1]).len() as i128],
        ReadStep::Sum(_) => vec![values(&items(reply)[1]).map(number).sum()],
        ReadStep::Accounts(_) => {
            let mut balances: Vec<i128> =
                items(&items(reply)[1]).iter().map(|row| number(&items(row)[1])).collect();
            balances.sort_unstable();
            balances
        }
    }
}
