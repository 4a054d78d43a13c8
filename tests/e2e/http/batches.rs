//! `POST /v1/batch`: the order and the results of its writes, and its limits.

use serde_json::Value;

use super::*;

fn pay(key: &str, from: &str, to: &str, amount: u64) -> Value {
    let body = json!({ "transfers": [{ "from": from, "to": to, "amount": amount.to_string() }] });
    json!({ "path": "/v1/transactions", "key": key, "body": body })
}

fn responses(http: &mut Http, requests: &[Value]) -> Vec<Value> {
    let response = http.ask(&format!("POST /batch {}", json!({ "requests": requests })));
    response.body["responses"].as_array().unwrap_or_else(|| panic!("{response:?}")).clone()
}

/// The status of each response, with its code if it has one.
fn results(responses: &[Value]) -> Vec<String> {
    let result = |one: &Value| format!("{}{}", one["status"], one["body"]["code"].as_str().unwrap_or(""));
    responses.iter().map(result).collect()
}

#[test]
fn each_write_of_a_batch_has_its_place_and_its_result() {
    let (_all, mut http, [a, b]) = funded();
    let paid = http.keyed("early", &payment(&a, &b, 40)).stamp();
    let card = json!({ "from": a, "to": "new/EUR", "amount": "70", "ttl": 60 });
    let (requests, expected): (Vec<_>, Vec<_>) = [
        (json!({ "method": "PUT", "path": "/v1/accounts/new/EUR" }), "201"),
        (pay("too-soon", &a, "new/EUR", 61), "422INSUFFICIENT"),
        (json!({ "path": format!("/v1/transactions/{paid}/reverse"), "key": "refund" }), "201"),
        (json!({ "path": "/v1/holds", "key": "card", "body": card }), "201"),
        (json!({ "path": format!("/v1/accounts/{a}/holds/card/post"), "key": "capture" }), "200"),
        (pay("onward", "new/EUR", &b, 70), "201"),
        (pay(" \"in\" ", "world/EUR", &a, 100), "201"),
        (pay("onward", "new/EUR", &b, 1), "409IDREUSED"),
        (json!({ "path": "/v1/accounts/nobody/EUR/close" }), "404UNKNOWNACCOUNT"),
        (json!({ "path": "/v1/holds", "body": card }), "400IDREQUIRED"),
        (json!({ "path": "/v1/holds?ttl=1", "key": "k", "body": card }), "400ERR"),
        (json!({ "path": format!("/v1/accounts/{a}/keys/k%20/cancel") }), "400ERR"),
        (json!({ "method": "GET", "path": "/v1/books" }), "400ERR"),
        (json!({ "path": "/v1/batch", "body": { "requests": [] } }), "400ERR"),
        (json!({ "path": "/v1/nothing" }), "404ERR"),
    ]
    .into_iter()
    .unzip();

    let first = responses(&mut http, &requests);
    assert_eq!(results(&first), expected, "O1");
    assert_eq!([&first[5]["replayed"], &first[6]["replayed"]], [&Value::Null, &json!(true)]);
    assert_eq!(
        http.keyed("onward", &format!("POST /transactions {}", requests[5]["body"])).body,
        first[5]["body"]
    );
    assert_eq!(results(&responses(&mut http, &requests)), expected);

    let balances = http.get(&format!("/balances?account={a}&account={b}&account=new/EUR"));
    assert_eq!(balances["balances"], json!({ &a: "30", &b: "70", "new/EUR": "0" }));
}

#[test]
fn a_batch_of_a_thousand_keeps_its_order_and_a_wrong_list_does_nothing() {
    let (_all, mut http, [a, b]) = funded();
    let back_and_forth = |n: usize| pay(&n.to_string(), [&a, &b][n % 2], [&b, &a][n % 2], 100);
    let first = pay("first", &a, &b, 100);

    for (requests, words) in [
        (json!(Vec::from_iter((0..1001).map(back_and_forth))), "list 1 to 1000"),
        (json!([]), "list 1 to 1000"),
        (json!([first, { "key": "k" }]), "requests[1].path"),
        (json!([first, { "path": "/v1/holds", "body": [] }]), "requests[1].body"),
        (json!([first, { "path": "/v1/holds", "headers": {} }]), "requests[1].headers"),
    ] {
        let refused = http.ask(&format!("POST /batch {}", json!({ "requests": requests })));
        refused.assert_refused(400, "ERR");
        assert!(refused.body["detail"].as_str().is_some_and(|detail| detail.contains(words)), "{refused:?}");
    }

    let all = responses(&mut http, &Vec::from_iter((0..1000).map(back_and_forth)));
    assert_eq!(results(&all), ["201"; 1000], "O1");
}

#[cfg_attr(feature = "full", test)]
fn no_write_overtakes_one_that_has_to_be_retried() {
    let (mut all, mut http, [a, b]) = funded();
    let paid = http.keyed("early", &payment(&a, "world/EUR", 10)).stamp();
    all.kill(2);

    // The reversal needs a read of all shards, and the payment needs the dead one.
    let reversal = json!({ "path": format!("/v1/transactions/{paid}/reverse") });
    for first in [reversal, pay("across", &a, &b, 90)] {
        let results = results(&responses(&mut http, &[first, pay("local", &a, "world/EUR", 90)]));
        assert!(results[0].starts_with("50") && results[1] == "503BUSY", "O4: {results:?}");
    }
}

#[cfg(linux_calls)]
#[cfg_attr(feature = "full", test)]
fn a_server_that_stops_answers_its_batch() {
    use crate::slow_disk::with_syncs_of;
    use crate::support::eventually;

    let (mut all, mut http, [a, b]) = funded();
    all.stop(1);
    all.launch_as(1, with_syncs_of(100, all.command(1, "--format")));
    eventually("the restarted shard", || {
        (http.ask(&format!("GET /accounts/{a}")).status == 200).then_some(())
    });
    let c = name_in(&all, 3);
    http.ask(&format!("PUT /accounts/{c}")).stamp();

    // Each payment has other shards than the one before it, so it needs its own syncs.
    let ring = [&a, &b, &c];
    let requests =
        Vec::from_iter((0..1000).map(|n| pay(&n.to_string(), ring[n % 3], ring[(n + 1) % 3], 100)));
    http.send(&client::encode(&format!("POST /batch {}", json!({ "requests": requests })), &[]));
    let mut other = Http::to(&all.config, 2);
    eventually("a payment", || other.get(&format!("/accounts/{a}/keys/0"))["data"].get(0).map(drop));
    all.process(3).signal(libc::SIGTERM);

    let results = results(http.response().body["responses"].as_array().expect("a list"));
    let is_expected = |result: &String| result == "201" || result.starts_with("50");
    assert!(results.iter().all(is_expected) && results[999].starts_with("50"), "{results:?}");
}
