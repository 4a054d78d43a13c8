//! Encodes a [`Failure`] as a *problem*: an HTTP error response in the format of RFC 9457.

use std::fmt::Display;

use serde::Serialize;

use crate::calls::failure::{Code, Failure};
use crate::ledger::{Account, Invalid, Vocabulary};
use crate::protocols::api::response::Status;

/// The routes and fields that remedies name.
pub(super) const VOCABULARY: Vocabulary = Vocabulary {
    key: "Idempotency-Key",
    force: "force",
    account: "GET /v1/accounts/{name}/{currency}",
    lookup: "GET /v1/accounts/{name}/{currency}/keys/{key}",
    open: "PUT /v1/accounts/{name}/{currency}",
    limit: "POST /v1/accounts/{name}/{currency}/limit",
    unfreeze: "POST /v1/accounts/{name}/{currency}/unfreeze",
    void: "POST /v1/accounts/{name}/{currency}/holds/{key}/void",
    cancel: "POST /v1/accounts/{name}/{currency}/keys/{key}/cancel",
    has_session_ids: false,
};

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{}", .failure.message(&VOCABULARY))]
pub(crate) struct Problem {
    status: Status,
    failure: Box<Failure>,
    /// The methods that the path allows, if the request used a different one.
    allowed: Option<String>,
}

impl Problem {
    /// Creates a problem with the general code `ERR`.
    pub(crate) fn new(status: Status, detail: impl Display) -> Problem {
        Problem::coded(Code::Err, detail).with_status(status)
    }

    pub(crate) fn coded(code: Code, detail: impl Display) -> Problem {
        Failure::new(code, detail).into()
    }

    pub(super) fn malformed(detail: impl Display) -> Problem {
        Problem::new(Status::BadRequest, detail)
    }

    pub(super) fn wrong_method(allowed: String) -> Problem {
        let detail = format!("this path takes only these methods: {allowed}");
        Problem { allowed: Some(allowed), ..Problem::new(Status::MethodNotAllowed, detail) }
    }

    pub(crate) fn forbidden(detail: impl Display) -> Problem {
        Problem::coded(Code::NoPerm, detail)
    }

    pub(crate) fn no_login() -> Problem {
        Problem::coded(
            Code::NoAuth,
            "log in with basic authentication, as in curl -u user, or with a certificate",
        )
    }

    pub(super) fn with_status(self, status: Status) -> Problem {
        Problem { status, ..self }
    }

    pub(crate) fn status(&self) -> Status {
        self.status
    }

    /// Whether the client has to send the request again to learn its result.
    pub(crate) fn needs_retry(&self) -> bool {
        matches!(self.status, Status::Unavailable | Status::OutcomeUnknown)
    }

    pub(crate) fn code(&self) -> Code {
        self.failure.code()
    }

    /// Returns the name and value of the header that says how the client can proceed, if the status
    /// has one.
    pub(super) fn header(&self) -> Option<(&str, &str)> {
        match self.status {
            Status::Unauthorized => Some(("WWW-Authenticate", r#"Basic realm="bank", charset="UTF-8""#)),
            Status::Unavailable => Some(("Retry-After", "1")),
            _ => Some(("Allow", self.allowed.as_deref()?)),
        }
    }

    /// Returns the JSON object on one line. A batch may have hundreds, so it builds no tree.
    pub(super) fn to_json(&self) -> String {
        let difference =
            if let Failure::Differs(difference, _) = *self.failure { Some(difference) } else { None };
        let object = ProblemObject {
            status: self.status as u16,
            title: self.status.name(),
            code: self.code().name(),
            detail: self.to_string(),
            outcome: if self.failure.is_definite() { "not-done" } else { "unknown" },
            r#final: self.failure.is_final(),
            account: self.failure.account().map(Account::as_str),
            key_owner: self.failure.key_owner().map(Account::as_str),
            field: difference.map(|difference| difference.field.name()),
            stamp: difference.map(|difference| difference.original.to_string()),
        };
        serde_json::to_string(&object).expect("it has only texts and numbers")
    }
}

#[derive(Serialize)]
struct ProblemObject<'a> {
    status: u16,
    title: &'a str,
    code: &'a str,
    detail: String,
    outcome: &'a str,
    r#final: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    account: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_owner: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    field: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stamp: Option<String>,
}

impl From<Invalid> for Problem {
    fn from(mistake: Invalid) -> Problem {
        const NO_KEY: &str = "this request needs a key, so that it is safe to retry; add the header Idempotency-Key \
                              with a text such as an order number, or in a batch the field key";
        match mistake {
            Invalid::NoKey => Problem::coded(Code::IdRequired, NO_KEY),
            _ => Failure::from(mistake).into(),
        }
    }
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Problem {
        Problem { status: status_of(&failure), failure: failure.into(), allowed: None }
    }
}

fn status_of(failure: &Failure) -> Status {
    // A3: every other status promises that nothing was done.
    if !failure.is_definite() {
        return Status::OutcomeUnknown;
    }
    match failure.code() {
        // The code of this failure is `ERR`, as for a malformed request, but the same request
        // succeeds after the upgrade.
        _ if *failure == Failure::Unsupported => Status::Unavailable,
        Code::Err | Code::Invalid | Code::IdRequired | Code::ExecAbort | Code::NoProto => Status::BadRequest,
        Code::NoAuth | Code::WrongPass => Status::Unauthorized,
        Code::NoPerm => Status::Forbidden,
        Code::NoEntry => Status::NotFound,
        Code::IdReused
        | Code::Cancelled
        | Code::Copied
        | Code::Exists
        | Code::Expired
        | Code::SessionFull => Status::Conflict,
        Code::UnknownAccount
        | Code::AboveHold
        | Code::Insufficient
        | Code::Frozen
        | Code::Closed
        | Code::NotEmpty
        | Code::NoHold
        | Code::Overflow => Status::Declined,
        Code::Busy | Code::Locked | Code::NoQuorum | Code::StorageFull | Code::Unavailable => {
            Status::Unavailable
        }
        Code::Unknown => Status::OutcomeUnknown,
    }
}
