//! Errors, in the form of RFC 9457. Their codes and texts are those of RESP.

use std::fmt::Display;

use serde_json::{Value, json};

use crate::gateway::api::response::Status;
use crate::ledger::Invalid;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{detail}")]
pub(crate) struct Problem {
    status: Status,
    code: String,
    detail: String,
    /// The methods that the path has, if the request had another one.
    allowed: Option<String>,
}

impl Problem {
    /// A problem with the general code `ERR`.
    pub(crate) fn new(status: Status, detail: impl Display) -> Problem {
        Problem { status, code: "ERR".into(), detail: detail.to_string(), allowed: None }
    }

    pub(super) fn malformed(detail: impl Display) -> Problem {
        Problem::new(Status::BadRequest, detail)
    }

    pub(super) fn wrong_method(allowed: String) -> Problem {
        let detail = format!("this path takes only these methods: {allowed}");
        Problem { allowed: Some(allowed), ..Problem::new(Status::MethodNotAllowed, detail) }
    }

    pub(crate) fn forbidden(detail: impl Display) -> Problem {
        Problem::coded("NOPERM", detail)
    }

    pub(crate) fn busy(detail: impl Display) -> Problem {
        Problem::coded("BUSY", detail)
    }

    pub(crate) fn no_login() -> Problem {
        Problem::coded(
            "NOAUTH",
            "log in with basic authentication, as in curl -u user, or with a certificate",
        )
    }

    /// Translates the text of an error reply, which begins with its code.
    pub(crate) fn from_reply(text: &str) -> Problem {
        let (code, detail) = text.split_once(' ').unwrap_or((text, ""));
        Problem::coded(code, detail)
    }

    pub(super) fn coded(code: &str, detail: impl Display) -> Problem {
        let status = match code {
            "ERR" | "INVALID" | "IDREQUIRED" => Status::BadRequest,
            "NOAUTH" | "WRONGPASS" => Status::Unauthorized,
            "NOPERM" => Status::Forbidden,
            "NOENTRY" => Status::NotFound,
            "IDREUSED" | "CANCELLED" | "EXISTS" => Status::Conflict,
            "UNKNOWNACCOUNT" | "INSUFFICIENT" | "FROZEN" | "CLOSED" | "NOTEMPTY" | "NOHOLD" | "OVERFLOW" => {
                Status::Declined
            }
            "BUSY" | "LOCKED" | "NOQUORUM" | "STORAGEFULL" | "UNAVAILABLE" => Status::Unavailable,
            // A3: only the codes above promise that nothing was done.
            _ => Status::OutcomeUnknown,
        };
        Problem { code: code.into(), ..Problem::new(status, detail) }
    }

    pub(crate) fn with_status(self, status: Status) -> Problem {
        Problem { status, ..self }
    }

    pub(super) fn status(&self) -> Status {
        self.status
    }

    pub(crate) fn code(&self) -> &str {
        &self.code
    }

    /// The header that tells a client how to go on.
    pub(super) fn header(&self) -> Option<(&str, &str)> {
        match self.status {
            Status::Unauthorized => Some(("WWW-Authenticate", r#"Basic realm="bank", charset="UTF-8""#)),
            Status::Unavailable => Some(("Retry-After", "1")),
            _ => Some(("Allow", self.allowed.as_deref()?)),
        }
    }

    pub(super) fn to_json(&self) -> Value {
        json!({
            "status": self.status as u16,
            "title": self.status.name(),
            "code": self.code,
            "detail": self.detail,
            "outcome": if self.status == Status::OutcomeUnknown { "unknown" } else { "not-done" },
        })
    }
}

impl From<Invalid> for Problem {
    fn from(mistake: Invalid) -> Problem {
        const NO_KEY: &str = "this request needs a key, so that it is safe to repeat; add the header Idempotency-Key \
                              with a text such as an order number";
        match mistake {
            Invalid::NoKey => Problem::coded(mistake.word(), NO_KEY),
            _ => Problem::coded(mistake.word(), mistake),
        }
    }
}
