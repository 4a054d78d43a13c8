//! `POST /v1/batch`: several writes in one request, each planned by the handler of its own route.

use super::{COMMON_WRITE_FIELDS, Planned, RequestPlan, Route, RouteInput, find_route, handle, split_target};
use crate::protocols::api::fields::{FieldSource, RequestFields};
use crate::protocols::api::json::Member;
use crate::protocols::api::keys;
use crate::protocols::api::problem::Problem;

pub(super) const PATH: &str = "/batch";
pub(crate) const MAX_REQUESTS: usize = 1000;

/// The route and the plan of one request of a batch, or the reason why it is refused.
pub(in crate::protocols::api) type PlannedItem = Result<(&'static Route, RequestPlan), Problem>;

/// A mistake in the list refuses the whole batch. One in a path or in a body refuses that request.
pub(super) fn batch(input: &RouteInput<'_>) -> Planned {
    let items = input.fields.objects("requests", &["method", "path", "key", "body"])?;
    if !(1..=MAX_REQUESTS).contains(&items.len()) {
        let why = format!("it has {} requests; list 1 to {MAX_REQUESTS} in each batch", items.len());
        return Err(input.fields.invalid("requests", why));
    }

    let mut plans = Vec::with_capacity(items.len());
    for item in &items {
        let method = item.text("method")?.unwrap_or("POST");
        let target = item.require("path", RequestFields::text)?;
        // The key means what it would mean in the header, so a request can be retried either way.
        let key = item.text("key")?.map(|key| keys::unquoted(key.trim_ascii()));
        plans.push(plan_item(input, method, target, key.as_deref(), item.members("body")?));
    }
    Ok(RequestPlan::Batch(plans))
}

fn plan_item(
    batch: &RouteInput<'_>,
    method: &str,
    target: &str,
    idempotency_key: Option<&str>,
    body: &[Member<'_>],
) -> PlannedItem {
    let (path, query) = split_target(target);
    let route = find_route(method, path, target)?;
    if route.method == "GET" || route.path == PATH {
        return Err(Problem::malformed("a batch takes only single writes; send this request by itself"));
    }
    if !query.is_empty() {
        return Err(Problem::malformed("a write takes no parameters; put its fields into the body"));
    }

    let fields = RequestFields::new(FieldSource::Body, body, &[route.names, COMMON_WRITE_FIELDS])?;
    let RouteInput { head, rules, .. } = *batch;
    match handle(RouteInput { head, rules, idempotency_key, route, path, fields, key: String::new() })? {
        // Its write would follow a lookup, and so lose its place in the order.
        RequestPlan::AmbiguousKey { .. } => Err(Problem::malformed(
            "the key in the path has quotes or spaces around it; remove them, or send this request by itself",
        )),
        plan => Ok((route, plan)),
    }
}
