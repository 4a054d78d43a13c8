//! The table of routes. The handler of each route turns a message into a [`RequestPlan`].

mod batch;
mod reads;
mod writes;

use std::sync::Arc;

pub(crate) use self::batch::MAX_REQUESTS;
use crate::base::config::Rules;
use crate::ledger::grammar::word::show;
use crate::ledger::read::Read;
use crate::ledger::{Account, Invalid, Query, Request, Stamp};
use crate::protocols::api::decoder::HttpMessage;
use crate::protocols::api::exchange::ExchangeState;
use crate::protocols::api::fields::{FieldSource, RequestFields, parse_query, percent_decode};
use crate::protocols::api::head::RequestHead;
use crate::protocols::api::problem::Problem;
use crate::protocols::api::response::Status;
use crate::protocols::api::{PREFIX, guards, json, keys};

/// The fields that every write accepts in addition to those of its route.
pub(super) const COMMON_WRITE_FIELDS: &[&str] = &["memo", "date", "ref", "metadata", "keep_key"];

pub(super) static ROUTES: [Route; 26] = [
    post("/transactions", &["transfers", "account", "force"], writes::transact).creating(),
    get("/transactions", &["ref", "metadata", "from", "limit", "cursor"], reads::find),
    get("/transactions/{stamp}", &[], reads::entry),
    post("/transactions/{stamp}/reverse", &["force"], writes::reverse).creating(),
    post("/holds", &["from", "to", "amount", "ttl"], writes::hold).creating(),
    get("/holds", &["account", "limit", "cursor"], reads::holds),
    get("/accounts", &["prefix", "currency", "metadata", "at", "limit", "cursor"], reads::accounts),
    put("/accounts/{name}/{currency}", &["limit"], writes::open).creating(),
    get("/accounts/{name}/{currency}", &[], |input| input.account().map(RequestPlan::Account)),
    post("/accounts/{name}/{currency}/limit", &["limit"], writes::limit),
    post("/accounts/{name}/{currency}/freeze", &["direction"], writes::freeze),
    post("/accounts/{name}/{currency}/unfreeze", &[], writes::unfreeze),
    post("/accounts/{name}/{currency}/close", &[], writes::close),
    post("/accounts/{name}/{currency}/metadata", &[], writes::edit_metadata),
    get("/accounts/{name}/{currency}/holds/{key}", &[], reads::hold),
    post(
        "/accounts/{name}/{currency}/holds/{key}/post",
        &["from", "to", "amount", "transfers", "force"],
        writes::post,
    ),
    post("/accounts/{name}/{currency}/holds/{key}/void", &[], writes::void),
    get("/accounts/{name}/{currency}/keys/{key}", &[], reads::lookup),
    post("/accounts/{name}/{currency}/keys/{key}/cancel", &[], writes::cancel),
    get(
        "/accounts/{name}/{currency}/statement",
        &["from", "to", "order", "limit", "cursor"],
        reads::statement,
    ),
    get("/balances", &["account", "at"], reads::balances),
    get("/books", &["at", "currency"], reads::books),
    get("/sum", &["prefix", "at"], reads::sum),
    get("/journal", &["after", "to", "order", "wait", "limit", "cursor"], reads::journal),
    post(batch::PATH, &["requests"], batch::batch),
    get("/openapi.json", &[], |_| Ok(RequestPlan::Describe)),
];

/// A validated request, as the operation that the bank has to execute.
pub(super) enum RequestPlan {
    /// Return the OpenAPI description.
    Describe,
    Write(Arc<Request>),
    Batch(Vec<batch::PlannedItem>),
    Account(Account),
    Read(Box<Read>, ExchangeState),
    /// The key in the path has quotes or spaces around it, which may be part of it. `lookup` finds
    /// its uses as written.
    AmbiguousKey {
        lookup: Query,
        plans: Box<AmbiguousPlans>,
    },
}

/// The plans for both readings of an ambiguous key.
pub(super) struct AmbiguousPlans {
    pub literal: RequestPlan,
    pub as_in_header: RequestPlan,
}

impl RequestPlan {
    fn query(query: Query, view: ExchangeState) -> RequestPlan {
        RequestPlan::Read(Read::unlimited(query, None).into(), view)
    }
}

type Planned = Result<RequestPlan, Problem>;
type Handler = fn(&RouteInput<'_>) -> Planned;

pub(super) struct Route {
    pub method: &'static str,
    /// A segment in braces matches any non-empty text.
    pub path: &'static str,
    /// The allowed names: of the query parameters of a read, or of the body fields of a write.
    pub names: &'static [&'static str],
    /// Whether the status of a successful response is 201 (Created).
    pub creates: bool,
    handler: Handler,
}

const fn get(path: &'static str, names: &'static [&'static str], handler: Handler) -> Route {
    Route { method: "GET", path, names, creates: false, handler }
}

const fn post(path: &'static str, names: &'static [&'static str], handler: Handler) -> Route {
    Route { method: "POST", ..get(path, names, handler) }
}

const fn put(path: &'static str, names: &'static [&'static str], handler: Handler) -> Route {
    Route { method: "PUT", ..get(path, names, handler) }
}

impl Route {
    const fn creating(self) -> Route {
        Route { creates: true, ..self }
    }

    /// The fields that the route accepts besides its own.
    pub(super) fn common_fields(&self) -> &'static [&'static str] {
        if self.method == "GET" || self.path == batch::PATH { &[] } else { COMMON_WRITE_FIELDS }
    }

    /// Whether the path contains an account.
    pub(super) fn names_account(&self) -> bool {
        self.path.starts_with("/accounts/")
    }

    /// Whether the path contains an idempotency key, which always belongs to an account.
    fn names_key(&self) -> bool {
        self.names_account() && self.path.contains("{key}")
    }

    fn matches(&self, path: &str) -> bool {
        if path == self.path {
            return true;
        }
        let is_slash = |byte: &u8| *byte == b'/';
        let mut given = path.as_bytes().split(is_slash);
        for pattern in self.path.as_bytes().split(is_slash) {
            let Some(segment) = given.next() else { return false };
            let fills_placeholder = pattern.starts_with(b"{") && !segment.is_empty();
            if segment != pattern && !fills_placeholder {
                return false;
            }
        }
        given.next().is_none()
    }
}

/// Finds the route of a message, and validates the message as far as that is possible without the
/// state of the bank. Logins and permissions are not checked here. `rules` are those of the
/// server's own shard.
pub(super) fn plan(
    HttpMessage { head, body, .. }: &HttpMessage,
    rules: Rules,
) -> Result<(&'static Route, RequestPlan), Problem> {
    let (path, query) = split_target(&head.target);
    let route = find_route(&head.method, path, &head.target)?;
    let parameters = if query.is_empty() { Vec::new() } else { parse_query(query)? };
    let members;
    let fields = if route.method == "GET" {
        if !json::parse_object(body, json::MAX_VALUES).is_ok_and(|members| members.is_empty()) {
            return Err(Problem::malformed("a GET takes no body; put its parameters into the URL"));
        }
        RequestFields::new(FieldSource::Query, &parameters, &[route.names])?
    } else {
        guards::check_media_type(head)?;
        RequestFields::new(FieldSource::Query, &parameters, &[])?;
        let max_values = if route.path == batch::PATH { json::MAX_BATCH_VALUES } else { json::MAX_VALUES };
        members = json::parse_object(body, max_values)?;
        RequestFields::new(FieldSource::Body, &members, &[route.names, route.common_fields()])?
    };

    let idempotency_key = head.idempotency_key.as_deref();
    let input = RouteInput { head, rules, idempotency_key, route, path, fields, key: String::new() };
    Ok((route, handle(input)?))
}

/// Returns the path after the prefix, and the query string.
fn split_target(target: &str) -> (&str, &str) {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    (path.strip_prefix(PREFIX).unwrap_or_default().trim_end_matches('/'), query)
}

/// Runs the route's handler, once for each reading of the key in the path.
fn handle(mut input: RouteInput<'_>) -> Planned {
    let handler = input.route.handler;
    if !input.route.names_key() {
        return handler(&input);
    }
    let written = input.segment("{key}")?;
    let (key, literal_key) = keys::in_path(&written);
    input.key = key;
    let as_in_header = handler(&input)?;
    let Some(key) = literal_key else { return Ok(as_in_header) };
    input.key = key;
    let plans = AmbiguousPlans { literal: handler(&input)?, as_in_header }.into();
    Ok(RequestPlan::AmbiguousKey { lookup: Query::Lookup { account: input.owner()?, key: input.key }, plans })
}

fn find_route(method: &str, path: &str, target: &str) -> Result<&'static Route, Problem> {
    let method = if method == "HEAD" { "GET" } else { method };
    if let Some(route) = ROUTES.iter().find(|route| route.method == method && route.matches(path)) {
        return Ok(route);
    }
    let of_path = ROUTES.iter().filter(|route| route.matches(path));
    let allowed: Vec<&str> =
        of_path.map(|route| if route.method == "GET" { "GET, HEAD" } else { route.method }).collect();
    if !allowed.is_empty() {
        return Err(Problem::wrong_method(allowed.join(", ")));
    }
    let detail = format!(
        "no route matches '{}'; {PREFIX}/openapi.json lists the routes, and a / inside a name or key is written %2F",
        show(target.as_bytes())
    );
    Err(Problem::new(Status::NotFound, detail))
}

/// The input of a route's handler.
struct RouteInput<'a> {
    head: &'a RequestHead,
    rules: Rules,
    /// The header of that name, or the `key` of a request in a batch.
    idempotency_key: Option<&'a str>,
    route: &'a Route,
    path: &'a str,
    fields: RequestFields<'a>,
    /// The key in the path, if the route has one.
    key: String,
}

impl RouteInput<'_> {
    fn segment(&self, placeholder: &str) -> Result<String, Problem> {
        let found =
            self.route.path.split('/').zip(self.path.split('/')).find(|(pattern, _)| *pattern == placeholder);
        percent_decode(found.expect("a handler reads only the placeholders of its route").1)
    }

    fn account(&self) -> Result<Account, Problem> {
        let currency = self.segment("{currency}")?;
        let account: Account = format!("{}/{currency}", self.segment("{name}")?).parse()?;
        if account.currency() == currency {
            Ok(account)
        } else {
            Err(Invalid::Currency(account.to_string()).into())
        }
    }

    /// Returns the account in the path. Refuses `world`, which has neither a statement nor
    /// idempotency keys.
    fn owner(&self) -> Result<Account, Problem> {
        let account = self.account()?;
        if account.is_world() { Err(Invalid::World(account).into()) } else { Ok(account) }
    }

    fn stamp(&self) -> Result<Stamp, Problem> {
        Ok(self.segment("{stamp}")?.parse()?)
    }
}
