//! Bugs that users have reported in the HTTP APIs of other ledgers.

use serde_json::json;

use super::{funded, hold, payment};
use crate::support::eventually;

/// One ledger has moved money and answered with an error. Another has answered 200 for a failure.
#[test]
fn a_failure_has_its_status_and_moves_no_money() {
    let (_all, mut http, [a, b]) = funded();
    let held = http.keyed("held", &hold(&a, &b, 10)).stamp();
    http.ask(&format!("POST /accounts/{a}/keys/never/cancel")).stamp();
    http.ask(&format!(r#"POST /accounts/{b}/freeze {{"direction":"out"}}"#)).stamp();
    let journal = http.get("/journal");
    let with_second = |from: &str, to: &str, amount: &str| {
        let transfers =
            json!([{ "from": a, "to": b, "amount": "5" }, { "from": from, "to": to, "amount": amount }]);
        format!("POST /transactions {}", json!({ "account": a, "transfers": transfers }))
    };
    let mut new_keys = (0..).map(|number| format!("new-{number}"));
    for (key, request, status, code) in [
        ("k", with_second(&a, &b, "0.5"), 400, "ERR"),
        ("k", with_second(&a, "b/USD", "1"), 400, "INVALID"),
        ("k", with_second(&a, &b, "86"), 422, "INSUFFICIENT"),
        ("k", with_second(&b, &a, "1"), 422, "FROZEN"),
        ("k", with_second(&a, "nobody/EUR", "1"), 422, "UNKNOWNACCOUNT"),
        ("in", payment(&a, &b, 1), 409, "IDREUSED"),
        ("never", payment(&a, &b, 1), 409, "CANCELLED"),
        ("k", format!(r#"PUT /accounts/{a} {{"limit":1}}"#), 409, "EXISTS"),
        ("k", format!("POST /accounts/{a}/close"), 422, "NOTEMPTY"),
        ("k", format!("POST /accounts/{a}/holds/k/post"), 422, "NOHOLD"),
        ("k", hold(&a, "nobody/EUR", 1), 422, "UNKNOWNACCOUNT"),
        ("in", format!("POST /accounts/{a}/holds/none/post"), 409, "IDREUSED"),
        ("k", "POST /accounts/nobody/EUR/holds/held/post".into(), 404, "UNKNOWNACCOUNT"),
        ("k", "POST /accounts/nobody/EUR/freeze".into(), 404, "UNKNOWNACCOUNT"),
        ("k", "GET /accounts/nobody/EUR".into(), 404, "UNKNOWNACCOUNT"),
        ("k", format!("POST /transactions/{held}/reverse"), 400, "INVALID"),
        ("k", "POST /transactions/1-100000000001/reverse".into(), 404, "NOENTRY"),
        ("k", "GET /transactions/18000000000000-100000065535".into(), 404, "NOENTRY"),
    ] {
        let key = new_keys.next().filter(|_| key == "k").unwrap_or(key.into());
        http.keyed(&key, &request).assert_refused(status, code);
    }
    let mut entries = http.get("/journal")["data"].take();
    entries.as_array_mut().expect("a list").retain(|entry| entry.get("refused").is_none());
    assert_eq!(entries, journal["data"]);
}

#[cfg_attr(feature = "full", test)]
fn a_payment_that_may_still_happen_is_reported_as_unknown() {
    let (all, mut http, [a, b]) = funded();
    all.process(2).signal(libc::SIGSTOP);
    let first = http.keyed("k", &payment(&a, &b, 30));
    let read = http.ask("GET /books");
    all.process(2).signal(libc::SIGCONT);
    assert_eq!((read.status, read.header("Retry-After")), (503, Some("1")));
    let second =
        eventually("a stamp", || Some(http.keyed("k", &payment(&a, &b, 30))).filter(|it| it.status == 201));
    match (first.status, first.body["outcome"].as_str()) {
        (504, Some("unknown")) => {}
        (503, Some("not-done")) => assert_eq!(second.header("Idempotent-Replayed"), None),
        _ => panic!("{first:?}"),
    }
    assert_eq!(http.get(&format!("/accounts/{b}"))["balance"], "30");
}

#[test]
fn a_filter_works_or_is_refused() {
    let (_all, mut http, [a, b]) = funded();
    http.keyed("held", &hold(&a, &b, 1)).stamp();
    let first = http.list("/journal?", "stamp").remove(0);
    for (path, count) in [
        (&*format!("/accounts?prefix={a}"), 1),
        ("/accounts?currency=USD", 0),
        (&format!("/accounts?at={first}"), 1),
        (&format!("/holds?account={a}"), 1),
        (&format!("/holds?account={b}"), 0),
        ("/transactions?ref=orde", 0),
        (&format!("/journal?after={first}"), 3),
        (&format!("/journal?to={first}"), 1),
        ("/journal?after=2200-01-01&to=2020-01-01", 0),
    ] {
        assert_eq!(http.list(path, "account").len(), count, "{path}");
    }
    let cursor = http.get("/accounts?limit=1")["next"].as_str().expect("a cursor").to_string();
    for wrong in [
        "/accounts?prefx=a",
        "/accounts?currency=eur",
        "/accounts?currency=",
        "/accounts?currency=EUR&currency=USD",
        r#"/accounts {"prefix":"a"}"#,
        &format!("/accounts?prefix=a&cursor={cursor}"),
        &format!("/journal?cursor={cursor}"),
        "/holds?account=",
        "/transactions?ref=",
        "/journal?after=30.11.2026",
        "/books?at=2200-01-01",
    ] {
        http.ask(&format!("GET {wrong}")).assert_refused(400, "ERR");
    }
}

#[test]
fn an_invalid_request_does_not_use_its_key_up() {
    let (_all, mut http, [a, b]) = funded();
    let invalid = http.keyed("k", &payment(&a, &b, 0));
    invalid.assert_refused(400, "INVALID");
    assert_eq!(invalid.body["final"], false);
    let paid = http.keyed("k", &payment(&a, &b, 50));
    assert_eq!((paid.status, paid.header("Idempotent-Replayed")), (201, None));
}
