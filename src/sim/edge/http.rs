//! A client that sends one step (a customer's request) to the HTTP API.

use serde_json::{Value, json};

use super::answers::CustomerAnswer;
use super::steps::{CustomerStep, ReadStep};
use super::wires::{ToClient, ToGateway, Wires};
use crate::coordinator::WriteOutcome;
use crate::ledger::{Kind, NamedTransfer, Request};

pub(super) fn send(wires: &mut Wires, connection: usize, step: &CustomerStep) {
    match step {
        CustomerStep::Write(request) => wires.send(connection, ToGateway::Http(format_write(request).into())),
        CustomerStep::Read(read) => get(wires, connection, &target(read)),
        CustomerStep::Numbered(_) => unreachable!("the API has only named accounts"),
    }
}

pub(super) fn get(wires: &mut Wires, connection: usize, target: &str) {
    let request = format!("GET /v1{target} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    wires.send(connection, ToGateway::Http(request.into()));
}

/// Returns the answer to `step` once it has arrived, or *unknown* once the connection is closed.
pub(super) fn poll(wires: &mut Wires, connection: usize, step: &CustomerStep) -> Option<CustomerAnswer> {
    let told = match wires.take_reply(connection)? {
        ToClient::Bytes(response) => interpret(step, &String::from_utf8_lossy(&response)),
        ToClient::Closed => CustomerAnswer::UNKNOWN,
        ToClient::Answer(answer) => panic!("a gateway answers HTTP with {answer:?}"),
    };
    wires.hang_up(connection);
    Some(told)
}

fn transfer(NamedTransfer { from, to, amount }: &NamedTransfer) -> Value {
    json!({"from": from, "to": to, "amount": amount.to_string()})
}

fn format_write(request: &Request) -> String {
    let account = format!("/accounts/{}", request.account);
    let first = request.key.as_deref().unwrap_or_default();
    let own = match request.labels.request_key() {
        "" if request.kind.refers_to_key() || request.labels.reverses().is_some() => "",
        "" => first,
        own => own,
    };
    // Some clients put their keys in quotes. That would make a cancellation two transactions.
    let is_quoted = request.memo.ends_with(['0', '5']) && request.kind != Kind::Cancel;
    let key = if is_quoted { format!("%22{first}%22") } else { first.into() };
    let header = if is_quoted && !own.is_empty() { format!("\"{own}\"") } else { own.into() };
    let (path, mut body) = match request.kind {
        _ if let Some(stamp) = request.labels.reverses() => {
            (format!("/transactions/{stamp}/reverse"), json!({}))
        }
        Kind::Transfer => {
            let transfers: Value = request.transfers.iter().map(transfer).collect();
            ("/transactions".into(), json!({"transfers": transfers, "account": request.account}))
        }
        Kind::Hold { seconds } => {
            let mut body = transfer(&request.transfers[0]);
            body["ttl"] = seconds.into();
            ("/holds".into(), body)
        }
        // The request omits the payee, so the gateway has to look it up.
        Kind::Post => {
            (format!("{account}/holds/{key}/post"), json!({"amount": request.transfers[0].amount.0}))
        }
        Kind::Void => (format!("{account}/holds/{key}/void"), json!({})),
        Kind::Cancel => (format!("{account}/keys/{key}/cancel"), json!({})),
        Kind::Open(limit) => (account, json!({"limit": limit.to_string()})),
        Kind::Limit(limit) => (format!("{account}/limit"), json!({"limit": limit.to_string()})),
        Kind::Freeze(direction) => (format!("{account}/freeze"), json!({"direction": direction.to_string()})),
        Kind::Unfreeze | Kind::Close | Kind::Metadata => {
            (format!("{account}/{}", request.kind.name()), json!({}))
        }
    };
    body["memo"] = request.memo.as_str().into();
    request.labels.add_to_json(&mut body);
    if request.handling.keeps_key {
        body["keep_key"] = true.into();
    }
    let body = body.to_string();
    let method = if matches!(request.kind, Kind::Open(_)) { "PUT" } else { "POST" };

    format!(
        "{method} /v1{path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nIdempotency-Key: {header}\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn target(read: &ReadStep) -> String {
    match read {
        ReadStep::Balance(account) => format!("/accounts/{account}"),
        ReadStep::Balances(accounts) => {
            accounts.iter().fold("/balances?".into(), |target, account| format!("{target}&account={account}"))
        }
        ReadStep::Statement(account) => format!("/accounts/{account}/statement?order=desc&limit=1"),
        ReadStep::Holds(account) => format!("/holds?account={account}"),
        ReadStep::Sum(prefix) => format!("/sum?prefix={prefix}"),
        ReadStep::Accounts(prefix) => format!("/accounts?prefix={prefix}"),
    }
}

fn interpret(step: &CustomerStep, response: &str) -> CustomerAnswer {
    let (head, body) = response.split_once("\r\n\r\n").expect("a head and a body");
    let body: Value = serde_json::from_str(body).expect("a body in JSON");
    match (step, body["code"].as_str()) {
        // A client may rely on either of these two fields, whatever the error code is (A3).
        (_, Some(_)) if body["outcome"] == "unknown" && body["status"] == 504 => CustomerAnswer::UNKNOWN,
        (_, Some("UNKNOWN")) => CustomerAnswer::NOT_DONE,
        (_, Some(_)) if let Some(field) = body["field"].as_str() => {
            CustomerAnswer::differs(field, body["stamp"].as_str().unwrap_or_default())
        }
        (_, Some(code)) => CustomerAnswer::error(step, code, body["detail"].as_str().unwrap_or_default())
            .final_if(body["final"] == true),
        (CustomerStep::Read(read), None) => CustomerAnswer::Numbers(numbers(read, &body)),
        (_, None) => {
            let stamp = body["stamp"].as_str().and_then(|stamp| stamp.parse().ok());
            let outcome = if head.contains("Idempotent-Replayed: true") {
                WriteOutcome::Repeated
            } else {
                WriteOutcome::Stamped
            };
            CustomerAnswer::Outcome(outcome(stamp.expect("a stamp")).into())
        }
    }
}

fn numbers(read: &ReadStep, body: &Value) -> Vec<i128> {
    let number =
        |text: &Value| -> i128 { text.as_str().and_then(|text| text.parse().ok()).expect("an amount") };
    let amounts = |field: &str| body[field].as_object().expect("an object").values().map(number);
    let rows = || body["data"].as_array().expect("a list");
    match read {
        ReadStep::Balance(_) => vec![number(&body["balance"])],
        ReadStep::Balances(_) => amounts("balances").collect(),
        ReadStep::Holds(_) => vec![rows().len() as i128],
        ReadStep::Sum(_) => vec![amounts("sums").sum()],
        ReadStep::Statement(_) | ReadStep::Accounts(_) => {
            let mut balances: Vec<i128> = rows().iter().map(|row| number(&row["balance"])).collect();
            balances.sort_unstable();
            balances
        }
    }
}
