//! Keep-alive, pipelines, bodies in pieces, and the requests that end a connection.

use serde_json::json;

use super::client::{Http, encode};
use super::{funded, payment};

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
        (head.replace("Length: 0", "Length: 600000"), 413),
        (encode("POST /transactions", &["Transfer-Encoding: chunked"]), 400),
        (encode("GET /books", &[&format!("Cookie: {}", "x".repeat(40_000))]), 431),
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
