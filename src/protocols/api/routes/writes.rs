//! The handlers of the routes that change the bank.

use std::borrow::Cow;

use smallvec::SmallVec;

use super::{Planned, RequestPlan, RouteInput};
use crate::base::types::MAX_RESERVATION_SECONDS;
use crate::calls::failure::Code;
use crate::ledger::follow_up::Posting;
use crate::ledger::read::Read;
use crate::ledger::reversal::Reversal;
use crate::ledger::{Amount, Direction, Invalid, Kind, Limit, NamedTransfer, PostKey, Request};
use crate::protocols::api::exchange::ExchangeState;
use crate::protocols::api::fields::RequestFields;
use crate::protocols::api::keys;
use crate::protocols::api::problem::Problem;

pub(super) fn transact(input: &RouteInput<'_>) -> Planned {
    let fields = &input.fields;
    let transfers = transfers(fields)?;
    let first = transfers
        .first()
        .ok_or_else(|| fields.invalid("transfers", "it is missing or empty; list at least one"))?;

    // A6: another order of the transfers would give the key another owner.
    let rival = transfers.iter().map(NamedTransfer::owner).find(|owner| *owner != first.owner());
    let account = match (fields.get("account")?, rival) {
        (Some(account), _) => account,
        (None, Some(rival)) if input.rules.has_one_outcome_per_key() => {
            let why = format!(
                "it is missing, and the key could belong to {} or to {rival}; name the account that owns the \
                 key, and the same one in every retry",
                first.owner()
            );
            return Err(fields.invalid("account", why));
        }
        (None, _) => first.owner().clone(),
    };

    let is_forced = fields.flag("force")?;
    write(input, Request { transfers, is_forced, ..Request::new(Kind::Transfer, &account) })
}

pub(super) fn hold(input: &RouteInput<'_>) -> Planned {
    let seconds = input
        .fields
        .require("ttl", |fields, name| fields.within(name, 1..=MAX_RESERVATION_SECONDS, "seconds"))?;
    write(input, Request::single(Kind::Hold { seconds }, transfer(&input.fields)?))
}

/// Posts a hold. Unless the body names both accounts, the plan first looks the hold up by its key.
pub(super) fn post(input: &RouteInput<'_>) -> Planned {
    let account = input.owner()?;
    let key = &input.key;
    let header = input.idempotency_key.filter(|key| !key.is_empty());
    let complete = |mut request: Request| {
        request.transfers.extend(transfers(&input.fields)?);
        request.is_forced = input.fields.flag("force")?;
        request.labels.set_post_key(header.map(PostKey::of));
        complete(input, request)
    };
    if input.fields.has("from") || input.fields.has("to") {
        let request = Request::single(Kind::Post, transfer(&input.fields)?).key(key);
        if request.account != account {
            return Err(input.fields.invalid(
                "from",
                format!("such a hold belongs to {}; name that account in the path", request.account),
            ));
        }
        return Ok(RequestPlan::Write(complete(request)?.into()));
    }
    let amount = input.fields.number("amount")?;
    let request = Request::post(key, &account, &account.world(), amount.unwrap_or(Amount(1)));
    let posting = Posting { request: complete(request)?, amount };
    Ok(RequestPlan::Read(Read::posting(posting).into(), ExchangeState::Plain))
}

pub(super) fn reverse(input: &RouteInput<'_>) -> Planned {
    let fields = &input.fields;
    let read = Read::reversing(Reversal {
        stamp: input.stamp()?,
        is_forced: fields.flag("force")?,
        memo: fields.get("memo")?.unwrap_or_default(),
        date: fields.get("date")?,
        reference: fields.get("ref")?.unwrap_or_default(),
        request_key: own_key(input).map(Into::into),
        metadata: fields.metadata(false)?,
        keeps_key: fields.flag("keep_key")?,
    })?;
    Ok(RequestPlan::Read(read.into(), ExchangeState::Plain))
}

pub(super) fn open(input: &RouteInput<'_>) -> Planned {
    write(input, Request::open(&input.account()?, input.fields.number("limit")?.unwrap_or(Limit::ZERO)))
}

/// Sets the overdraft limit of an account.
pub(super) fn limit(input: &RouteInput<'_>) -> Planned {
    write(input, Request::limit(&input.account()?, input.fields.require("limit", RequestFields::number)?))
}

pub(super) fn freeze(input: &RouteInput<'_>) -> Planned {
    let direction = input.fields.choice("direction", &Direction::ALL)?.unwrap_or(Direction::Both);
    write(input, Request::freeze(&input.account()?, direction))
}

pub(super) fn unfreeze(input: &RouteInput<'_>) -> Planned {
    write(input, Request::unfreeze(&input.account()?))
}

pub(super) fn close(input: &RouteInput<'_>) -> Planned {
    write(input, Request::close(&input.account()?))
}

pub(super) fn edit_metadata(input: &RouteInput<'_>) -> Planned {
    write(input, Request::edit_metadata(&input.account()?))
}

pub(super) fn void(input: &RouteInput<'_>) -> Planned {
    write(input, Request::void(&input.key, &input.account()?))
}

pub(super) fn cancel(input: &RouteInput<'_>) -> Planned {
    write(input, Request::cancel(&input.key, &input.account()?))
}

/// Returns the header `Idempotency-Key` of a write that is identified without it. Such a write
/// treats an empty header as none.
fn own_key<'a>(input: &RouteInput<'a>) -> Option<Cow<'a, str>> {
    input.idempotency_key.filter(|key| !key.is_empty()).map(keys::shortened)
}

fn write(input: &RouteInput<'_>, request: Request) -> Planned {
    Ok(RequestPlan::Write(complete(input, request)?.into()))
}

/// Adds the idempotency key and the fields that every write accepts, and validates the complete
/// request.
fn complete(input: &RouteInput<'_>, mut request: Request) -> Result<Request, Problem> {
    let fields = &input.fields;
    let header = input.idempotency_key;
    let key = match (request.lacks_key(), request.kind.needs_key()) {
        (true, true) => header.map(Cow::from),
        (true, false) => header.map(keys::shortened),
        (false, _) => own_key(input),
    };
    if let Some(key) = key {
        request = request.request_key(&key);
    }
    request.date = fields.get("date")?;
    request.handling.keeps_key = fields.flag("keep_key")?;
    if let Some(memo) = fields.text("memo")? {
        request.memo = memo.into();
    }
    if let Some(reference) = fields.text("ref")? {
        request.labels.set_reference(reference);
    }
    if fields.has("metadata") {
        request.labels.set_metadata(&fields.metadata(request.kind == Kind::Metadata)?);
    }
    request.check()?;
    Ok(request)
}

fn transfers(fields: &RequestFields<'_>) -> Result<SmallVec<NamedTransfer, 1>, Problem> {
    let mut transfers = SmallVec::new();
    for object in &fields.objects("transfers", &["from", "to", "amount"])? {
        transfers.push(transfer(object)?);
    }
    Ok(transfers)
}

fn transfer(fields: &RequestFields<'_>) -> Result<NamedTransfer, Problem> {
    let from = fields.require("from", RequestFields::get)?;
    let to = fields.require("to", RequestFields::get)?;
    match fields.require("amount", RequestFields::number)? {
        // The other errors of a transfer name its accounts. This one does not, so it needs the
        // label of the field.
        Amount(0) => Err(Problem::coded(
            Code::Invalid,
            format!("{}: {}", fields.label_of("amount"), Invalid::ZeroAmount),
        )),
        amount => Ok(NamedTransfer { from, to, amount }),
    }
}
