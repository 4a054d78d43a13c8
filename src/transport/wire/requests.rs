//! The frozen wire layouts of the requests of coordinators to servers, and of the responses. In
//! every variant, `request` is the number that pairs a response with its request.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::bank::{BlockResult, Fingerprint};
use crate::base::codec::{Retired, encode_as};
use crate::base::config::Cut;
use crate::base::types::{AccountId, Ballot, Reason, ShardId, Slot, TxnId, Value};
use crate::calls::statement::Statement;
use crate::coordinator::message::{
    Detail, QueryRound, QueryRoundAnswer, ServerRefusal, ShardRequest, ShardResponse,
};
use crate::ledger::{Account, AccountInfo, Reading, Stamp, Unread};
use crate::net::call::sections::{TaggedAccount, TaggedReading};

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum FrozenRequest {
    Submit {
        request: u64,
        blocks: Value,
    },
    Read {
        request: u64,
        account: AccountId,
        local: bool,
    },
    Status(Retired),
    Probe {
        request: u64,
        campaign: bool,
    },
    /// The layout of [`ShardRequest::Status`].
    Inquire {
        request: u64,
        id: TxnId,
    },
    Clock {
        request: u64,
    },
    /// Like `Read`, and also requests the reserved amount.
    ReadFull {
        request: u64,
        account: AccountId,
    },
    Statement {
        request: u64,
        account: AccountId,
        count: u32,
    },
    Account {
        request: u64,
        account: Account,
        settled: Option<Stamp>,
    },
    /// Any query about the history of named accounts, not only that for the totals.
    Books {
        request: u64,
        ask: QueryRound,
    },
    Key {
        request: u64,
        key: u128,
        ends_reservation: bool,
    },
    Journal {
        request: u64,
        event: u64,
        position: u64,
    },
    /// `Account` with a `range_code` other than 0.
    AccountIn {
        request: u64,
        account: Account,
        settled: Option<Stamp>,
        range_code: u16,
    },
    /// `Books` with a `range_code` other than 0.
    BooksIn {
        request: u64,
        ask: QueryRound,
        range_code: u16,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum FrozenResponse<'a> {
    Done {
        request: u64,
        results: Cow<'a, [BlockResult]>,
    },
    Balance {
        request: u64,
        balance: Result<u64, Reason>,
    },
    Status(Retired),
    Leading {
        request: u64,
        ballot: Ballot,
        decided: Slot,
        level: u32,
    },
    Refused {
        request: u64,
        why: ServerRefusal,
    },
    Unsure {
        request: u64,
    },
    /// The layout of [`ShardResponse::Status`].
    Found {
        request: u64,
        status: Option<u8>,
        name: Option<Fingerprint>,
        participants: Option<Vec<ShardId>>,
    },
    Clock {
        request: u64,
        now: u64,
        is_full: bool,
    },
    /// `Balance` with the reserved amount.
    FullBalance {
        request: u64,
        balance: u64,
        reserved: u64,
    },
    Statement {
        request: u64,
        statement: Cow<'a, Statement>,
    },
    Account {
        request: u64,
        info: Result<Box<AccountInfo>, Reason>,
    },
    /// The answer to any query about the history of named accounts.
    Books {
        request: u64,
        told: Cow<'a, Result<QueryRoundAnswer, Unread>>,
    },
    Key {
        request: u64,
        is_used: bool,
    },
    Journal {
        request: u64,
        position: u64,
        bytes: Value,
        boundary: u64,
    },
    Moved {
        request: u64,
        cuts: Vec<Cut>,
    },
    LeadingWithCuts {
        request: u64,
        ballot: Ballot,
        decided: Slot,
        level: u32,
        cuts: Vec<Cut>,
    },
    /// `Account` with the section of the account.
    TaggedAccount {
        request: u64,
        account: TaggedAccount,
    },
    /// `Books` with the sections of its items.
    TaggedBooks {
        request: u64,
        reading: TaggedReading,
    },
}

/// A response on its way to a coordinator.
#[derive(Serialize)]
#[serde(untagged)]
enum Outgoing {
    Plain(ShardResponse),
    Tagged(FrozenResponse<'static>),
}

/// Moves an account or a reading into the layout that has a place for its sections.
pub(crate) fn with_sections(mut response: ShardResponse) -> impl Serialize {
    if let ShardResponse::Books { request, told } = &mut response
        && let Ok(QueryRoundAnswer::Reading(reading)) = &mut **told
    {
        let reading = std::mem::replace(reading, Reading::Hidden).into();
        return Outgoing::Tagged(FrozenResponse::TaggedBooks { request: *request, reading });
    }

    match response {
        ShardResponse::Account { request, info: Ok(info) } => {
            Outgoing::Tagged(FrozenResponse::TaggedAccount { request, account: info.into() })
        }
        other => Outgoing::Plain(other),
    }
}

encode_as!(ShardRequest => FrozenRequest);

impl From<&ShardRequest> for FrozenRequest {
    fn from(message: &ShardRequest) -> FrozenRequest {
        match message {
            &ShardRequest::Status { request, id } => FrozenRequest::Inquire { request, id },
            &ShardRequest::LocalRead { request, account } => {
                FrozenRequest::Read { request, account, local: true }
            }
            &ShardRequest::Read { request, account, detail } => match detail {
                Detail::Balance => FrozenRequest::Read { request, account, local: false },
                Detail::WithReserved => FrozenRequest::ReadFull { request, account },
            },
            &ShardRequest::Account { request, ref account, settled, range_code } => match range_code {
                0 => FrozenRequest::Account { request, account: account.clone(), settled },
                _ => FrozenRequest::AccountIn { request, account: account.clone(), settled, range_code },
            },
            &ShardRequest::Books { request, ref ask, range_code } => match range_code {
                0 => FrozenRequest::Books { request, ask: ask.clone() },
                _ => FrozenRequest::BooksIn { request, ask: ask.clone(), range_code },
            },
            ShardRequest::Submit { request, blocks } => {
                FrozenRequest::Submit { request: *request, blocks: blocks.clone() }
            }
            ShardRequest::Probe { request, campaign } => {
                FrozenRequest::Probe { request: *request, campaign: *campaign }
            }
            ShardRequest::Statement { request, account, count } => {
                FrozenRequest::Statement { request: *request, account: *account, count: *count }
            }
            ShardRequest::Clock { request } => FrozenRequest::Clock { request: *request },
            ShardRequest::Key { request, key, ends_reservation } => {
                FrozenRequest::Key { request: *request, key: *key, ends_reservation: *ends_reservation }
            }
            ShardRequest::Journal { request, event, position } => {
                FrozenRequest::Journal { request: *request, event: *event, position: *position }
            }
        }
    }
}

impl From<FrozenRequest> for ShardRequest {
    fn from(frozen: FrozenRequest) -> ShardRequest {
        match frozen {
            FrozenRequest::Inquire { request, id } => ShardRequest::Status { request, id },
            FrozenRequest::Read { request, account, local: true } => {
                ShardRequest::LocalRead { request, account }
            }
            FrozenRequest::Read { request, account, local: false } => {
                ShardRequest::Read { request, account, detail: Detail::Balance }
            }
            FrozenRequest::ReadFull { request, account } => {
                ShardRequest::Read { request, account, detail: Detail::WithReserved }
            }
            FrozenRequest::Account { request, account, settled } => {
                ShardRequest::Account { request, account, settled, range_code: 0 }
            }
            FrozenRequest::AccountIn { request, account, settled, range_code } => {
                ShardRequest::Account { request, account, settled, range_code }
            }
            FrozenRequest::Books { request, ask } => ShardRequest::Books { request, ask, range_code: 0 },
            FrozenRequest::BooksIn { request, ask, range_code } => {
                ShardRequest::Books { request, ask, range_code }
            }
            FrozenRequest::Submit { request, blocks } => ShardRequest::Submit { request, blocks },
            FrozenRequest::Probe { request, campaign } => ShardRequest::Probe { request, campaign },
            FrozenRequest::Statement { request, account, count } => {
                ShardRequest::Statement { request, account, count }
            }
            FrozenRequest::Clock { request } => ShardRequest::Clock { request },
            FrozenRequest::Key { request, key, ends_reservation } => {
                ShardRequest::Key { request, key, ends_reservation }
            }
            FrozenRequest::Journal { request, event, position } => {
                ShardRequest::Journal { request, event, position }
            }
        }
    }
}

encode_as!(ShardResponse => FrozenResponse);

impl<'a> From<&'a ShardResponse> for FrozenResponse<'a> {
    fn from(message: &'a ShardResponse) -> FrozenResponse<'a> {
        match message {
            &ShardResponse::Leading { request, ballot, decided, level, ref cuts } => match cuts[..] {
                [] => FrozenResponse::Leading { request, ballot, decided, level },
                _ => FrozenResponse::LeadingWithCuts { request, ballot, decided, level, cuts: cuts.clone() },
            },
            &ShardResponse::Status { request, status, name, ref participants } => {
                FrozenResponse::Found { request, status, name, participants: participants.clone() }
            }
            &ShardResponse::Balance { request, balance, reserved } => match (balance, reserved) {
                (Ok(balance), Some(reserved)) => FrozenResponse::FullBalance { request, balance, reserved },
                _ => FrozenResponse::Balance { request, balance },
            },
            ShardResponse::Books { request, told } => {
                FrozenResponse::Books { request: *request, told: Cow::Borrowed(told) }
            }
            ShardResponse::Done { request, results } => {
                FrozenResponse::Done { request: *request, results: Cow::Borrowed(results) }
            }
            ShardResponse::Refused { request, why } => {
                FrozenResponse::Refused { request: *request, why: why.clone() }
            }
            ShardResponse::Unsure { request } => FrozenResponse::Unsure { request: *request },
            ShardResponse::Statement { request, statement } => {
                FrozenResponse::Statement { request: *request, statement: Cow::Borrowed(statement) }
            }
            ShardResponse::Clock { request, now, is_full } => {
                FrozenResponse::Clock { request: *request, now: *now, is_full: *is_full }
            }
            ShardResponse::Key { request, is_used } => {
                FrozenResponse::Key { request: *request, is_used: *is_used }
            }
            ShardResponse::Account { request, info } => {
                FrozenResponse::Account { request: *request, info: info.clone() }
            }
            ShardResponse::Moved { request, cuts } => {
                FrozenResponse::Moved { request: *request, cuts: cuts.clone() }
            }
            ShardResponse::Journal { request, position, bytes, boundary } => FrozenResponse::Journal {
                request: *request,
                position: *position,
                bytes: bytes.clone(),
                boundary: *boundary,
            },
        }
    }
}

impl From<FrozenResponse<'_>> for ShardResponse {
    fn from(frozen: FrozenResponse<'_>) -> ShardResponse {
        match frozen {
            FrozenResponse::Leading { request, ballot, decided, level } => {
                ShardResponse::Leading { request, ballot, decided, level, cuts: Vec::new() }
            }
            FrozenResponse::LeadingWithCuts { request, ballot, decided, level, cuts } => {
                ShardResponse::Leading { request, ballot, decided, level, cuts }
            }
            FrozenResponse::Found { request, status, name, participants } => {
                ShardResponse::Status { request, status, name, participants }
            }
            FrozenResponse::Balance { request, balance } => {
                ShardResponse::Balance { request, balance, reserved: None }
            }
            FrozenResponse::FullBalance { request, balance, reserved } => {
                ShardResponse::Balance { request, balance: Ok(balance), reserved: Some(reserved) }
            }
            FrozenResponse::Books { request, told } => {
                ShardResponse::Books { request, told: Box::new(told.into_owned()) }
            }
            FrozenResponse::Done { request, results } => {
                ShardResponse::Done { request, results: results.into_owned() }
            }
            FrozenResponse::Refused { request, why } => ShardResponse::Refused { request, why },
            FrozenResponse::Unsure { request } => ShardResponse::Unsure { request },
            FrozenResponse::Statement { request, statement } => {
                ShardResponse::Statement { request, statement: statement.into_owned() }
            }
            FrozenResponse::Clock { request, now, is_full } => ShardResponse::Clock { request, now, is_full },
            FrozenResponse::Key { request, is_used } => ShardResponse::Key { request, is_used },
            FrozenResponse::Account { request, info } => ShardResponse::Account { request, info },
            FrozenResponse::TaggedAccount { request, account } => {
                ShardResponse::Account { request, info: Ok(account.into()) }
            }
            FrozenResponse::TaggedBooks { request, reading } => ShardResponse::Books {
                request,
                told: Box::new(Ok(QueryRoundAnswer::Reading(reading.into()))),
            },
            FrozenResponse::Moved { request, cuts } => ShardResponse::Moved { request, cuts },
            FrozenResponse::Journal { request, position, bytes, boundary } => {
                ShardResponse::Journal { request, position, bytes, boundary }
            }
        }
    }
}
