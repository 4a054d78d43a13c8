//! Keep-alive, pipelines, bodies in pieces, and the requests that end a connection.

use serde_json::json;

use super::client::{Http, encode};
use super::{funded, payment};
use crate::resp::keep_sending_after;
use crate::support::processes::Processes;

#[test]
fn one_connection_carries_requests_in_every_form() {
    let (all, mut http, [a, b]) = funded();
    let read = encode(&format!("GET /accounts/{b}"), &[]);
    let pay = |n| encode(&payment(&a, &b, 1), &[&format!("Idempotency-Key: {n}")]);
    http.send(&(1..=5).map(|n| pay(n) + &encode("GET /nothing", &[]) + &read).collect::<String>());
    for n in 1..=5 {
        assert_eq!([http.response().status, http.response().status], [201, 404]);
        assert_eq!(http.response().body["balance"], n.to_string());
    }
    assert_eq!(http.send(&read.replace("GET", "HEAD")).head().status, 200);

    let head = encode("POST /transactions", &["Idempotency-Key: large", "Expect: 100-continue"]);
    assert_eq!(
        http.send(&head.replace("Content-Length: 0", "Transfer-Encoding: chunked")).head().status,
        100
    );
    let body = format!(
        "{:#}",
        json!({ "transfers": vec![json!({ "from": "world/EUR", "to": b, "amount": 1 }); 1000] })
    );
    for chunk in [&body[..7], &body[7..], ""] {
        http.send(&format!("{:x}\r\n{chunk}\r\n", chunk.len()));
    }
    assert_eq!(http.response().status, 201);

    let command = format!("WITHDRAW {b} 1 KEY smuggled\r\n");
    for (request, status) in [
        (read.replace("HTTP/1.1", "HTTP/1.0"), 200),
        (encode("GET /books", &["Connection: close"]), 200),
        (head.replace("Length: 0", "Length: 1600000"), 413),
        (encode("POST /transactions", &["Transfer-Encoding: chunked"]), 400),
        (encode("GET /books", &[&format!("Cookie: {}", "x".repeat(430_000))]), 431),
        (pay(6).replace("Host: localhost", "Host: other.example"), 403),
        (pay(7).replace("Host:", "Origin: http://other.example\r\nHost:"), 403),
    ] {
        let mut once = Http::to(&all.config, 1);
        let response = once.send(&(request + &pay(8) + &command)).response();
        assert_eq!((response.status, response.header("Connection")), (status, Some("close")));
        assert!(once.is_closed() && !response.head.contains("Access-Control"), "{response:?}");
    }
    http.send(&pay(9).replace("application/json", "text/plain")).response().assert_refused(415, "ERR");
    http.send(&command).response().assert_refused(400, "ERR");
    assert_eq!(Http::to(&all.config, 1).get(&format!("/accounts/{b}"))["balance"], "1005");
}

#[test]
fn whatever_looks_like_http_gets_http() {
    let (all, _, _) = funded();
    for (request, status) in [
        ("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n", 404),
        ("OPTIONS * HTTP/1.1\r\nHost: localhost\r\n\r\n", 404),
        ("GET http://localhost/v1/books HTTP/1.1\r\nHost: localhost\r\n\r\n", 200),
        ("GET http://other.example/v1/books HTTP/1.1\r\nHost: localhost\r\n\r\n", 403),
        ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 400),
    ] {
        let response = Http::to(&all.config, 1).send(request).response();
        assert_eq!(response.status, status, "{request}");
        assert!(response.header("Date").is_some_and(|date| date.ends_with(" GMT")), "{response:?}");
    }
}

#[test]
fn the_largest_requests_of_the_description_fit_in_any_spelling() {
    let (_all, mut http, _) = funded();
    let escaped = |text: &str| text.chars().map(|c| format!("\\u{:04x}", u32::from(c))).collect::<String>();
    let [from, to] = ["a", "b"].map(|letter| letter.repeat(96) + "/EUR");
    for name in [&from, &to] {
        http.ask(&format!(r#"PUT /accounts/{name} {{"limit":"none"}}"#)).stamp();
    }
    let transfer = format!(r#"{{"from": "{}", "to": "{}", "amount": "1"}}"#, escaped(&from), escaped(&to));
    http.keyed(
        "large",
        &format!(r#"POST /transactions {{"transfers": [{}]}}"#, vec![transfer; 1000].join(", ")),
    )
    .stamp();

    let encoded = |text: String| text.bytes().map(|byte| format!("%{byte:02X}")).collect::<String>();
    let names: Vec<String> =
        (0..1000).map(|n| format!("account={}", encoded(format!("{n:0124}/EUR")))).collect();
    let response = http.ask(&format!("GET /balances?{}", names.join("&")));
    assert!(response.status == 200 || response.body["code"] == "UNKNOWNACCOUNT", "{}", response.head);
}

#[test]
fn nothing_that_follows_a_closing_request_is_executed() {
    let all = Processes::builder().start();
    let leader = all.leader(1..=3);
    let last = encode("PUT /accounts/last/EUR", &["Connection: close"]);
    keep_sending_after(&all.client_address(leader), &last, &encode("PUT /accounts/more/EUR", &[]));
    let mut http = Http::to(&all.config, leader);
    assert_eq!(http.ask("GET /accounts/last/EUR").status, 200);
    assert_eq!(http.ask("GET /accounts/more/EUR").status, 404);
}
