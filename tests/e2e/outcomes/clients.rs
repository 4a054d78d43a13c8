//! A client of each interface, and their answers in one form.

use shardpaxosbank::client::config_file::{self, ClusterConfig};
use shardpaxosbank::client::{Bank, Error};
use shardpaxosbank::ledger::{Cause, Stamp};
use shardpaxosbank::types::{NodeId, Reason};

use super::writes::{Kind, Write};
use crate::http::client::{Http, Response};
use crate::support::processes::Guest;
use crate::support::{LIMIT, eventually};

const TEMPORARY_CODES: [&str; 5] = ["UNKNOWN", "BUSY", "LOCKED", "NOQUORUM", "UNAVAILABLE"];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Interface {
    Resp,
    Http,
    Rust,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// Numbered accounts have no stamps.
    Done(Option<Stamp>),
    Refused {
        code: String,
        is_final: bool,
    },
    Differs {
        field: String,
        original: Option<Stamp>,
    },
}

impl Answer {
    pub fn finally(code: &str) -> Answer {
        Answer::Refused { code: code.into(), is_final: true }
    }

    pub fn is_temporary(&self) -> bool {
        matches!(self, Answer::Refused { code, .. } if TEMPORARY_CODES.contains(&code.as_str()))
    }

    pub fn of_resp(reply: &str) -> Answer {
        let Some((code, message)) = reply.strip_prefix('-').and_then(|error| error.split_once(' ')) else {
            assert!(reply.ends_with("OK") || reply.parse::<Stamp>().is_ok(), "{reply}");
            return Answer::Done(reply.parse().ok());
        };
        let after = |words| message.split_once(words)?.1.split([',', ';']).next();
        if let Some(field) = after("request with another ") {
            let original = after("took effect at ").map(|stamp| stamp.parse().expect("a stamp"));
            return Answer::Differs { field: field.into(), original };
        }
        let is_final =
            message.contains("a new try needs a new KEY") || ["IDREUSED", "CANCELLED"].contains(&code);
        Answer::Refused { code: code.into(), is_final }
    }

    pub fn of_http(Response { body, .. }: &Response) -> Answer {
        let stamp = body["stamp"].as_str().map(|stamp| stamp.parse().expect("a stamp"));
        match (body["code"].as_str(), body["field"].as_str()) {
            (None, _) => Answer::Done(stamp),
            (Some(_), Some(field)) => Answer::Differs { field: field.into(), original: stamp },
            (Some(code), None) => Answer::Refused { code: code.into(), is_final: body["final"] == true },
        }
    }

    fn of_rust(write: &Write, error: Error) -> Answer {
        let code = match error {
            Error::Declined { difference: Some(difference), .. } => {
                return Answer::Differs {
                    field: difference.field.to_string(),
                    original: Some(difference.original),
                };
            }
            Error::Declined { cause, .. } => match cause {
                Cause::Insufficient if write.kind == Kind::Post => "ABOVEHOLD",
                Cause::Insufficient => "INSUFFICIENT",
                Cause::Cancelled => "CANCELLED",
                Cause::KeyReused => "IDREUSED",
                Cause::NotReserved => "NOHOLD",
                Cause::UnknownAccount => "UNKNOWNACCOUNT",
                Cause::Exists => "EXISTS",
                Cause::Closed => "CLOSED",
                Cause::Frozen => "FROZEN",
                Cause::NotEmpty => "NOTEMPTY",
                Cause::Overflow => "OVERFLOW",
                _ => "INVALID",
            },
            Error::Aborted { reason: Reason::InsufficientBalance, .. } => "INSUFFICIENT",
            Error::Aborted { reason: Reason::UnknownAccount, .. } => "UNKNOWNACCOUNT",
            // This refusal lasts too, but Rust does not call it final: the same hold may have been
            // posted.
            Error::Aborted { reason: Reason::IdReused, is_final: false, .. } if write.kind == Kind::Hold => {
                return Answer::finally("IDREUSED");
            }
            Error::Aborted { reason: Reason::IdReused, .. } => "IDREUSED",
            Error::Aborted { reason: Reason::InvalidAmount, .. } => "ABOVEHOLD",
            Error::Cancelled => "CANCELLED",
            // This error has no room for the mark.
            Error::NotReserved => return Answer::finally("NOHOLD"),
            _ => "UNKNOWN",
        };
        Answer::Refused { code: code.into(), is_final: error.is_final() }
    }
}

pub struct Clients {
    pub resp: Guest,
    pub http: Http,
    pub bank: Bank,
}

impl Clients {
    /// Connects to a bank. RESP and HTTP use the given server.
    pub fn to(config: &str, server: u16) -> Clients {
        let cluster: ClusterConfig = config_file::load(config.as_ref()).expect("a configuration");
        Clients {
            resp: Guest::at(&cluster.context.addresses[&NodeId(server)].client.to_string()),
            http: Http::to(&cluster, server.into()),
            bank: Bank::connect(config).expect("a bank").with_timeout(LIMIT),
        }
    }

    /// Retries a request of RESP until it has an outcome.
    pub fn command(&mut self, line: &str) -> Answer {
        eventually(line, || {
            Some(Answer::of_resp(&self.resp.ask(line))).filter(|answer| !answer.is_temporary())
        })
    }

    /// Retries `write` until it has an outcome. RESP stands in for an interface that lacks it.
    pub fn send(&mut self, interface: Interface, write: &Write) -> Answer {
        let attempt = || match interface {
            Interface::Http if !write.is_numbered() => {
                let (request, headers) = write.http();
                Answer::of_http(&self.http.ask_with(&request, headers))
            }
            Interface::Rust if !(write.is_numbered() && write.keeps_key) => {
                write.rust(&self.bank).map_or_else(|error| Answer::of_rust(write, error), Answer::Done)
            }
            _ => Answer::of_resp(&self.resp.ask(&write.resp())),
        };
        let mut attempts = std::iter::repeat_with(attempt);
        eventually(&write.resp(), || attempts.next().filter(|answer| !answer.is_temporary()))
    }
}
