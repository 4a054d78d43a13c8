//! Compares the OpenAPI description with the table of routes.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::calls::failure::Code;
use crate::ledger::{EntryKind, State};
use crate::protocols::api::routes::ROUTES;
use crate::protocols::api::{OPENAPI_DESCRIPTION, PREFIX};

fn resolved<'a>(all: &'a Value, value: &'a Value) -> &'a Value {
    value["$ref"].as_str().map_or(value, |target| all.pointer(&target[1..]).expect(target))
}

fn keys(object: &Value) -> impl Iterator<Item = &str> {
    object.as_object().into_iter().flatten().map(|(key, _)| key.as_str())
}

#[test]
fn the_description_has_exactly_the_routes_and_their_names() {
    let all: Value = serde_json::from_str(OPENAPI_DESCRIPTION).expect("JSON");
    assert_eq!(keys(&all["paths"]).flat_map(|path| keys(&all["paths"][path])).count(), ROUTES.len());
    for route in &ROUTES {
        let operation = &all["paths"][format!("{PREFIX}{}", route.path)][route.method.to_lowercase()];
        let parameters =
            operation["parameters"].as_array().into_iter().flatten().map(|one| resolved(&all, one));
        let query = parameters.filter(|one| one["in"] == "query").filter_map(|one| one["name"].as_str());
        let body = resolved(&all, &operation["requestBody"]["content"]["application/json"]["schema"]);
        let described: BTreeSet<&str> = query.chain(keys(&body["properties"])).collect();
        let notes = route.common_fields();
        assert_eq!(described, route.names.iter().chain(notes).copied().collect(), "{}", route.path);
        assert_eq!(
            keys(&operation["responses"]).next(),
            Some(if route.creates { "201" } else { "200" }),
            "{}",
            route.path
        );
    }
    let schemas = &all["components"]["schemas"];
    assert_eq!(schemas["State"]["enum"], json!(State::ALL.map(State::name)));
    assert_eq!(schemas["Entry"]["properties"]["type"]["enum"], json!(EntryKind::ALL.map(EntryKind::name)));

    let of_redis = [Code::ExecAbort, Code::Expired, Code::NoProto, Code::SessionFull];
    let codes = Vec::from_iter(Code::ALL.into_iter().filter(|code| !of_redis.contains(code)).map(Code::name));
    assert_eq!(schemas["Problem"]["properties"]["code"]["enum"], json!(codes));
}
