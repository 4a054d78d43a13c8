//! The state machine of one HTTP request, from its message to its response. The gateway executes
//! each [`ExchangeStep`], and passes the result back to the [`Exchange`].
//!
//! To *post* means to transfer money that a hold has reserved. A *line* is one entry in the
//! statement of an account.

use std::fmt;
use std::sync::Arc;

use serde_json::Value;

use crate::base::config::Rules;
use crate::base::types::text::json_line;
use crate::calls::failure::{Code, Failure};
use crate::ledger::read::Read;
use crate::ledger::{
    Account, AccountInfo, Entry, EntryKind, Kind, Page, Query, Reading, Request, Stamp, Subject, json,
    reversal,
};
use crate::protocols::api::decoder::HttpMessage;
use crate::protocols::api::events::EventStream;
use crate::protocols::api::list::EntryPage;
use crate::protocols::api::problem::Problem;
use crate::protocols::api::response::{Encoder, REPLAYED, Status};
use crate::protocols::api::routes::{self, AmbiguousPlans, RequestPlan, Route};
use crate::protocols::api::{OPENAPI_DESCRIPTION, posting};

/// The next thing that the gateway has to do for a request.
#[derive(Debug)]
pub(crate) enum ExchangeStep {
    Write(Arc<Request>),
    Batch(BatchSteps),
    Account(Account),
    Read(Box<Read>),
    /// Read with the permissions of the server. The exchange passes on only those parts of the
    /// answer that the user may see.
    ReadAsServer(Box<Read>),
    /// Read with the permissions of the server, provided that the user may send this write.
    ReadForWrite(Box<Read>, Arc<Request>),
    /// Send this piece of an event stream, and run the read once the socket has accepted the piece.
    Stream(Vec<u8>, Box<Read>),
    /// Send the response, or the rest of it.
    Respond(Vec<u8>),
    Refuse(Problem),
}

/// The exchange and the first step of each request of a batch. There is at least one.
pub(crate) struct BatchSteps(pub Vec<(Exchange, ExchangeStep)>);

impl fmt::Debug for BatchSteps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(_, step)| step)).finish()
    }
}

/// The state of an exchange, which determines how the result of the current step becomes a
/// response.
#[derive(Default)]
pub(super) enum ExchangeState {
    /// The result alone decides the response.
    #[default]
    Plain,
    Account(Account),
    Entry(Stamp),
    /// Holds the part of a payment that the user may see. The complete entry is being read, because
    /// the idempotency key of a reversal is derived from all transfers of the payment (L8).
    Payment(Box<Entry>),
    /// Holds the part of a payment that the user may see. The lines under the key of its reversal
    /// are being read.
    ReversalOf(Box<Entry>),
    Page(EntryPage),
    Events(EventStream),
    /// The lines under the key of a hold are being read.
    Hold(String),
    /// The lines under a key are being read, to find out whether its quotes or spaces belong to it.
    AmbiguousKey(Box<AmbiguousPlans>),
    /// A key is being cancelled as written. This request then cancels its other form.
    CancellingLiteral(Arc<Request>),
    /// A write with an `Idempotency-Key` is in progress, which may have an [older form](posting).
    Keyed(Arc<Request>),
    /// The shard answered this post, which is in an older form, with the stamp of an earlier one.
    /// The line of the earlier post is being read, to compare the hashes of their keys (A5). If
    /// they are equal, the post gets the shard's answer: the stamp, or a refusal for other fields.
    ReplayedPost(Arc<Request>, Option<Box<Failure>>),
}

#[derive(Default)]
pub(crate) struct Exchange {
    encoder: Encoder,
    state: ExchangeState,
    /// Whether the status of a successful response is 201 (Created).
    creates: bool,
    /// Whether an unknown account must be the one in the URL path, so that the response gets the
    /// status 404.
    account_is_in_path: bool,
}

impl Exchange {
    pub(crate) fn new(message: &HttpMessage) -> Exchange {
        Exchange { encoder: Encoder::new(&message.head), ..Exchange::default() }
    }

    /// Routes and validates the request, and returns its first step. No later step can find the
    /// request malformed (A3).
    pub(crate) fn begin(&mut self, message: &HttpMessage, rules: Rules) -> ExchangeStep {
        self.begin_planned(routes::plan(message, rules))
    }

    fn begin_planned(&mut self, planned: Result<(&Route, RequestPlan), Problem>) -> ExchangeStep {
        let (route, plan) = match planned {
            Ok(planned) => planned,
            Err(problem) => return ExchangeStep::Refuse(problem),
        };
        self.creates = route.creates;
        self.account_is_in_path = route.names_account();
        self.start(plan)
    }

    fn start(&mut self, plan: RequestPlan) -> ExchangeStep {
        match plan {
            RequestPlan::AmbiguousKey { lookup, plans } => match *plans {
                AmbiguousPlans {
                    literal: RequestPlan::Write(mut literal),
                    as_in_header: RequestPlan::Write(as_in_header),
                } if literal.kind == Kind::Cancel => {
                    // The response has the stamp of the second request, so only that gets the
                    // header's key.
                    Arc::make_mut(&mut literal).labels.set_request_key("");
                    self.state = ExchangeState::CancellingLiteral(as_in_header);
                    ExchangeStep::Write(literal)
                }
                plans => {
                    let read = Read::unlimited(lookup, None).into();
                    let step = match &plans.as_in_header {
                        RequestPlan::Write(request) => ExchangeStep::ReadForWrite(read, request.clone()),
                        _ => ExchangeStep::Read(read),
                    };
                    self.state = ExchangeState::AmbiguousKey(plans.into());
                    step
                }
            },
            RequestPlan::Batch(items) => {
                let begin = |planned| {
                    let mut exchange = Exchange { encoder: Encoder::in_batch(), ..Exchange::default() };
                    let step = exchange.begin_planned(planned);
                    (exchange, step)
                };
                ExchangeStep::Batch(BatchSteps(items.into_iter().map(begin).collect()))
            }
            RequestPlan::Describe => self.respond(OPENAPI_DESCRIPTION.trim_end()),
            RequestPlan::Write(request) => self.write(request),
            RequestPlan::Account(account) => {
                self.state = ExchangeState::Account(account.clone());
                ExchangeStep::Account(account)
            }
            RequestPlan::Read(read, view) => {
                self.state = view;
                ExchangeStep::Read(read)
            }
        }
    }

    fn write(&mut self, request: Arc<Request>) -> ExchangeStep {
        self.expect_write(&request);
        ExchangeStep::Write(request)
    }

    fn expect_write(&mut self, request: &Arc<Request>) {
        let is_keyed = !request.labels.request_key().is_empty() || request.labels.post_key().is_some();
        // In a batch, the older form of a write would lose its place in the order.
        let has_older_form = is_keyed && !self.encoder.is_in_batch;
        self.state =
            if has_older_form { ExchangeState::Keyed(request.clone()) } else { ExchangeState::Plain };
    }

    /// Handles the failure of a write. If an [older form](posting) of the write may still succeed,
    /// the next step sends that.
    pub(crate) fn handle_failure(&mut self, failure: Failure) -> ExchangeStep {
        match (&self.state, &failure) {
            (ExchangeState::Keyed(request), Failure::PostedWithoutKey(_)) => {
                self.write(posting::older_form(request).into())
            }
            (ExchangeState::Keyed(request), Failure::Differs(difference, _))
                if posting::is_older_form(request) =>
            {
                self.read_first_post(request.clone(), difference.original, Some(Box::new(failure)))
            }
            _ => ExchangeStep::Refuse(failure.into()),
        }
    }

    /// Records that the read of this exchange is followed by the write `request`.
    pub(crate) fn record_follow_up(&mut self, request: &Arc<Request>) {
        self.account_is_in_path &= request.handling.lacks_hold;
        self.expect_write(request);
    }

    /// Makes this the last exchange of its connection.
    pub(crate) fn mark_last(&mut self) {
        self.encoder.mark_last();
    }

    /// Whether the connection ends after the response.
    pub(crate) fn is_last(&self) -> bool {
        self.encoder.is_last() || self.is_streaming()
    }

    /// Whether the request is for an event stream, which may not have begun yet.
    pub(crate) fn is_for_events(&self) -> bool {
        matches!(self.state, ExchangeState::Events(_))
    }

    /// Whether an event stream has begun, so the head of its response has been produced.
    pub(crate) fn is_streaming(&self) -> bool {
        matches!(&self.state, ExchangeState::Events(stream) if stream.has_begun())
    }

    /// The size in bytes of the entries that have been collected for an incomplete page.
    pub(crate) fn bytes(&self) -> usize {
        if let ExchangeState::Page(page) = &self.state { page.bytes() } else { 0 }
    }

    /// Handles a successful write. `is_replay` is set if an earlier request produced the stamp.
    pub(crate) fn handle_stamp(&mut self, stamp: Stamp, is_replay: bool) -> ExchangeStep {
        if let ExchangeState::CancellingLiteral(as_in_header) = &self.state {
            return self.write(as_in_header.clone());
        }
        if is_replay
            && let ExchangeState::Keyed(request) = &self.state
            && posting::is_older_form(request)
        {
            return self.read_first_post(request.clone(), stamp, None);
        }
        self.respond_with_stamp(stamp, is_replay)
    }

    fn read_first_post(
        &mut self,
        request: Arc<Request>,
        stamp: Stamp,
        refusal: Option<Box<Failure>>,
    ) -> ExchangeStep {
        let read = posting::read_first_post(&request, stamp);
        self.state = ExchangeState::ReplayedPost(request, refusal);
        ExchangeStep::ReadAsServer(read.into())
    }

    fn respond_with_stamp(&self, stamp: Stamp, is_replay: bool) -> ExchangeStep {
        let status = if self.creates { Status::Created } else { Status::Ok };
        let mut body = String::with_capacity(48);
        body.push_str(r#"{"stamp":""#);
        stamp.put_text(&mut body);
        body.push_str(r#""}"#);
        ExchangeStep::Respond(self.encoder.json(status, is_replay.then_some(REPLAYED), &body))
    }

    pub(crate) fn handle_account(&self, info: &AccountInfo) -> ExchangeStep {
        let ExchangeState::Account(account) = &self.state else {
            unreachable!("only one route reads an account")
        };
        let mut object: Value = [("account", account.to_string())].into_iter().chain(info.fields()).collect();
        info.labels.add_to_json(&mut object);
        self.respond(&object.to_string())
    }

    /// Handles the answer to one query of `read`. Returns `None` if `read` needs another query.
    pub(crate) fn handle_reading(&mut self, read: &mut Read, reading: Reading) -> Option<ExchangeStep> {
        let object = match reading {
            Reading::Page(page) => return self.handle_page(read, &page),
            Reading::List(part) => json::list(&read.collect(part)?),
            Reading::Balances(all) => json::balances(read.query().accounts().unwrap_or_default(), &all),
            Reading::Books(books) if read.query().is_sum() => json::sums(&books),
            Reading::Books(books) => json::books(&books),
            Reading::Accounts { .. } | Reading::Hidden | Reading::Partial(..) => {
                unreachable!("no such query was sent")
            }
        };
        Some(self.respond(&object.to_string()))
    }

    fn handle_page(&mut self, read: &mut Read, page: &Page) -> Option<ExchangeStep> {
        let needs_more = read.advance(page) == Ok(true);
        Some(match &mut self.state {
            ExchangeState::Page(gathered) => {
                if gathered.add(&page.entries) && needs_more {
                    return None;
                }
                ExchangeStep::Respond(self.encoder.json(Status::Ok, None, &gathered.to_json()))
            }
            ExchangeState::Events(_) if needs_more && page.entries.is_empty() => return None,
            ExchangeState::Events(stream) => {
                let head = if stream.has_begun() { String::new() } else { self.encoder.begin_stream() };
                let piece = head + &self.encoder.chunk(&stream.advance(&page.entries));
                ExchangeStep::Stream(piece.into(), stream.next_read().into())
            }
            ExchangeState::Entry(stamp) => match page.entries.first() {
                Some(entry) if entry.kind.moves_money() => {
                    self.state = ExchangeState::Payment(entry.clone().into());
                    read_as_server(Subject::Entry(entry.stamp).into())
                }
                Some(entry) => self.respond(&entry.to_json().to_string()),
                None => ExchangeStep::Refuse(Problem::coded(
                    Code::NoEntry,
                    format!("no entry that you may read has the stamp {stamp}"),
                )),
            },
            ExchangeState::Payment(visible) => match page.entries.first().and_then(reversal::key_of) {
                Some((account, key)) => {
                    self.state = ExchangeState::ReversalOf(visible.clone());
                    read_as_server(Query::Lookup { account, key })
                }
                None => {
                    let object = visible.to_json();
                    self.respond(&object.to_string())
                }
            },
            ExchangeState::ReversalOf(visible) => {
                let mut object = visible.to_json();
                // A reversal has the same accounts as its payment, so this user may read it.
                if let Some(line) = page.entries.iter().find(|line| line.kind == EntryKind::Transfer) {
                    object["reversed_by"] = line.stamp.to_text().into();
                }
                self.respond(&object.to_string())
            }
            ExchangeState::Hold(key) => match json::hold(key, &page.entries) {
                Some(object) => self.respond(&object.to_string()),
                None => ExchangeStep::Refuse(
                    Problem::coded(
                        Code::NoHold,
                        "this account has no hold under this key; keys/{key} lists the entries under it",
                    )
                    .with_status(Status::NotFound),
                ),
            },
            ExchangeState::ReplayedPost(request, refusal) => {
                let Some(first) = page.entries.first() else {
                    return Some(ExchangeStep::Refuse(posting::first_post_unreadable()));
                };
                let checked = posting::check_same_key(request, first)
                    .and_then(|()| refusal.take().map_or(Ok(()), |refusal| Err((*refusal).into())));
                self.state = ExchangeState::Plain;
                match checked {
                    Ok(()) => self.respond_with_stamp(first.stamp, true),
                    Err(problem) => ExchangeStep::Refuse(problem),
                }
            }
            ExchangeState::AmbiguousKey(_) => {
                let ExchangeState::AmbiguousKey(plans) = std::mem::take(&mut self.state) else {
                    unreachable!()
                };
                let is_used = page.entries.iter().any(|line| line.kind != EntryKind::Cancel);
                self.start(if is_used { plans.literal } else { plans.as_in_header })
            }
            ExchangeState::Plain
            | ExchangeState::Account(_)
            | ExchangeState::CancellingLiteral(_)
            | ExchangeState::Keyed(_) => {
                unreachable!("no entries were asked for")
            }
        })
    }

    /// Encodes the response for a problem. An event stream has already sent its status, so it ends
    /// with a comment that contains the problem.
    ///
    /// While the line of an earlier post is being read, any problem is replaced by an unknown
    /// outcome (A3).
    pub(crate) fn encode_refusal(&self, problem: Problem) -> Vec<u8> {
        if self.is_streaming() {
            let comment = self
                .encoder
                .chunk(&format!(": {}\n\n", json_line(&problem.to_json().parse().expect("it is JSON"))));
            let end = self.encoder.chunk("");
            (comment + &end).into()
        } else if matches!(self.state, ExchangeState::ReplayedPost(..)) {
            self.encoder.problem(&posting::first_post_unreadable())
        } else if self.account_is_in_path && problem.code() == Code::UnknownAccount {
            self.encoder.problem(&problem.with_status(Status::NotFound))
        } else {
            self.encoder.problem(&problem)
        }
    }

    /// Encodes the response to a batch from the responses of its exchanges.
    pub(crate) fn encode_batch(&self, responses: &[u8]) -> Vec<u8> {
        let responses = str::from_utf8(responses).expect("JSON").trim_end_matches(',');
        self.encoder.json(Status::Ok, None, &[r#"{"responses":["#, responses, "]}"].concat())
    }

    /// Returns the step that sends `piece` and then ends the event stream.
    pub(crate) fn end_stream(&self, mut piece: Vec<u8>) -> ExchangeStep {
        piece.extend(self.encoder.chunk("").bytes());
        ExchangeStep::Respond(piece)
    }

    fn respond(&self, body: &str) -> ExchangeStep {
        ExchangeStep::Respond(self.encoder.json(Status::Ok, None, body))
    }
}

fn read_as_server(query: Query) -> ExchangeStep {
    ExchangeStep::ReadAsServer(Read::unlimited(query, None).into())
}
