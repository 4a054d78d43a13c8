//! The handlers of the routes that only read.

use std::time::Duration;

use super::{Planned, RequestPlan, RouteInput};
use crate::base::hash::crc32c::crc32c;
use crate::ledger::read::Read;
use crate::ledger::{AccountCursor, Filter, HoldCursor, Moment, Query, Selection, Stamp, Subject};
use crate::protocols::api::events::EventStream;
use crate::protocols::api::exchange::ExchangeState;
use crate::protocols::api::fields::RequestFields;
use crate::protocols::api::list::{Cursor, DEFAULT_LIMIT, EntryPage, MAX_LIMIT};
use crate::protocols::api::problem::Problem;

const MAX_WAIT_MS: u64 = 300_000;

pub(super) fn statement(input: &RouteInput<'_>) -> Planned {
    let page = entry_page(&input.fields, input.owner()?.as_str())?;
    Ok(RequestPlan::query(
        Query::Statement { account: input.owner()?, selection: page.selection() },
        ExchangeState::Page(page),
    ))
}

/// Lists the statement lines of an account that have an idempotency key in common.
pub(super) fn lookup(input: &RouteInput<'_>) -> Planned {
    let page = EntryPage::new(Cursor(Selection::ALL, 0), MAX_LIMIT);
    Ok(RequestPlan::query(
        Query::Lookup { account: input.owner()?, key: input.key.clone() },
        ExchangeState::Page(page),
    ))
}

/// Reads a hold and its state from the statement lines under its key.
pub(super) fn hold(input: &RouteInput<'_>) -> Planned {
    let key = input.key.clone();
    let view = ExchangeState::Hold(key.clone());
    Ok(RequestPlan::query(Query::Lookup { account: input.owner()?, key }, view))
}

/// Lists the entries with a reference, with some pairs of metadata, or with both.
pub(super) fn find(RouteInput { fields, .. }: &RouteInput<'_>) -> Planned {
    let pairs = fields.pairs()?;
    if pairs.is_empty() && !fields.has("ref") {
        return Err(fields.invalid("ref", "it is missing; add it, or a pair such as metadata[invoice]=903"));
    }

    let reference: String = fields.get("ref")?.unwrap_or_default();
    let list = if pairs.is_empty() { format!("ref={reference}") } else { format!("{pairs}{reference}") };
    let page = entry_page(fields, &list)?;
    search(Subject::Entries { reference, pairs, selection: page.selection() }, ExchangeState::Page(page))
}

pub(super) fn entry(input: &RouteInput<'_>) -> Planned {
    let stamp = input.stamp()?;
    search(Subject::Entry(stamp), ExchangeState::Entry(stamp))
}

pub(super) fn journal(input: &RouteInput<'_>) -> Planned {
    if input.head.accepts_events && input.head.method == "GET" {
        return events(input);
    }
    if input.head.last_event_id.is_some() {
        return Err(Problem::malformed(
            "header Last-Event-ID: only an event stream takes it; use after, or send Accept: text/event-stream",
        ));
    }
    let page = entry_page(&input.fields, "")?;
    let wait = input.fields.within("wait", 0..=MAX_WAIT_MS, "milliseconds")?.filter(|ms| *ms > 0);
    if wait.is_some() && page.selection().is_reversed {
        return Err(input
            .fields
            .invalid("wait", "only a list in the order asc can wait; leave wait or order out"));
    }
    let read = Read::unlimited(
        Query::Stream { selection: page.selection(), wait_ms: 0 },
        wait.map(Duration::from_millis),
    );
    Ok(RequestPlan::Read(read.into(), ExchangeState::Page(page)))
}

fn events(RouteInput { head, route, fields, .. }: &RouteInput<'_>) -> Planned {
    if let Some(name) = route.names.iter().find(|name| **name != "after" && fields.has(name)) {
        return Err(fields.invalid(name, "an event stream takes only after; leave it out, or ask for JSON"));
    }
    let last = head.last_event_id.as_deref().map(str::parse::<Stamp>).transpose();
    let last = last.map_err(|why| Problem::malformed(format!("header Last-Event-ID: {why}")))?;
    // A client that reconnects keeps its original URL, so the header takes precedence.
    let stream = EventStream::new(last.map_or(start(fields)?, |last| last.min(Stamp::MAX).next()));
    Ok(RequestPlan::Read(stream.next_read().into(), ExchangeState::Events(stream)))
}

pub(super) fn balances(RouteInput { fields, .. }: &RouteInput<'_>) -> Planned {
    let query =
        Query::Balances { accounts: fields.repeated("account")?, at: fields.time("at")?.map(Moment::end) };
    if !query.is_valid() {
        let remedy =
            format!("give it 1 to {} times, as in account=alice/EUR&account=bob/EUR", Query::MAX_ACCOUNTS);
        return Err(fields.invalid("account", remedy));
    }
    Ok(RequestPlan::query(query, ExchangeState::Plain))
}

/// Reads the totals of each currency.
pub(super) fn books(RouteInput { fields, .. }: &RouteInput<'_>) -> Planned {
    match filter(fields)? {
        filter if filter == Filter::default() => Ok(RequestPlan::query(Query::Books, ExchangeState::Plain)),
        filter => search(Subject::Books(filter), ExchangeState::Plain),
    }
}

pub(super) fn sum(RouteInput { fields, .. }: &RouteInput<'_>) -> Planned {
    fields.require("prefix", RequestFields::text)?;
    search(Subject::Sum(filter(fields)?), ExchangeState::Plain)
}

pub(super) fn accounts(RouteInput { fields, .. }: &RouteInput<'_>) -> Planned {
    let cursor = AccountCursor::resume(fields.text("cursor")?, filter(fields)?, fields.pairs()?)?;
    search(Subject::Accounts { cursor, count: limit(fields)? }, ExchangeState::Plain)
}

pub(super) fn holds(RouteInput { fields, .. }: &RouteInput<'_>) -> Planned {
    let cursor = HoldCursor::resume(fields.text("cursor")?, fields.get("account")?)?;
    search(Subject::Holds { cursor, count: limit(fields)? }, ExchangeState::Plain)
}

fn search(subject: Subject, view: ExchangeState) -> Planned {
    Ok(RequestPlan::Read(Read::search(subject)?.into(), view))
}

fn filter(fields: &RequestFields<'_>) -> Result<Filter, Problem> {
    Ok(Filter {
        prefix: fields.get("prefix")?.unwrap_or_default(),
        currency: fields.get("currency")?,
        at: fields.time("at")?.map(Moment::end),
    })
}

/// Returns the requested number of items on a page.
fn limit(fields: &RequestFields<'_>) -> Result<usize, Problem> {
    Ok(fields.within("limit", 1..=MAX_LIMIT as u64, "items")?.map_or(DEFAULT_LIMIT, |limit| limit as usize))
}

/// Returns the lowest stamp of the requested range. A route has either `from` or `after`.
fn start(fields: &RequestFields<'_>) -> Result<Stamp, Problem> {
    let next_stamp = fields.time("after")?.map(|after| after.end().next());
    Ok(fields.time("from")?.map(Moment::start).or(next_stamp).unwrap_or(Stamp::ZERO))
}

/// Returns an empty page for the entries that lie both in the range of the parameters and in that
/// of the cursor. `subject` identifies the list, so that a cursor of another list is refused.
fn entry_page(fields: &RequestFields<'_>, subject: &str) -> Result<EntryPage, Problem> {
    let is_reversed = fields.choice("order", &["asc", "desc"])?.map(|order| order == "desc");
    let all = Selection { is_reversed: is_reversed.unwrap_or(false), ..Selection::ALL };
    let list = crc32c(subject.as_bytes());
    let Cursor(rest, cursor_list) = fields.get("cursor")?.unwrap_or(Cursor(all, list));
    if cursor_list != list {
        return Err(fields.invalid(
            "cursor",
            "it continues another list; keep the path, ref and metadata of the first page",
        ));
    }
    if is_reversed.is_some_and(|is_reversed| is_reversed != rest.is_reversed) {
        return Err(fields
            .invalid("order", "the cursor continues a list in the other order; leave one of the two out"));
    }
    let end = fields.time("to")?.map_or(Stamp::MAX, Moment::end);
    let range = rest.from(rest.from.max(start(fields)?)).to(rest.to.min(end));
    Ok(EntryPage::new(Cursor(range, list), limit(fields)?))
}
