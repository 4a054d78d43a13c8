//! Posts of a hold, with and without an `Idempotency-Key`, and the states of a hold.

use std::thread;

use serde_json::json;

use super::client::{Http, encode};
use super::{funded, hold};
use crate::support::processes::Guest;
use crate::support::{eventually, run};

#[test]
fn a_second_post_under_another_key_is_a_conflict_at_every_server() {
    let (mut all, mut http, [a, b]) = funded();
    http.keyed("card", &hold(&a, &b, 40)).stamp();
    let short = format!(r#"POST /accounts/{a}/holds/card/post {{"amount":20}}"#);
    let long = format!("POST /accounts/{a}/holds/card/post {}", json!({"from": a, "to": b, "amount": 20}));
    let paid = http.keyed("parcel-1", &short).stamp();
    for is_restarted in [false, true] {
        if is_restarted {
            for server in 1..=3 {
                all.kill(server);
            }
            all.launch_all(&[1, 2, 3]);
            eventually("the bank answers", || {
                (Http::to(&all.config, 1).ask("GET /books").status == 200).then_some(())
            });
        }
        for server in 1..=3 {
            let mut http = Http::to(&all.config, server);
            for post in [&short, &long] {
                http.keyed("parcel-2", post).assert_refused(409, "IDREUSED");
                for again in [http.keyed("parcel-1", post), http.ask(post)] {
                    assert_eq!(again.stamp(), paid);
                    assert_eq!(again.header("Idempotent-Replayed"), Some("true"));
                }
            }
        }
    }
    assert_eq!(Guest::of(&all, 2).ask(&format!("POST {a} {b} 20 KEY card")), paid);
    let entry = Http::to(&all.config, 1).get(&format!("/transactions/{paid}"));
    assert_eq!(entry.get("reverses"), None);
    run(&["audit", "--config", &all.path]).with_code(0);
}

#[test]
fn a_post_without_a_key_is_repeated_only_without_one() {
    let (_all, mut http, [a, b]) = funded();
    http.keyed("card", &hold(&a, &b, 40)).stamp();
    let post = format!("POST /accounts/{a}/holds/card/post");
    let paid = http.ask(&post).stamp();
    http.keyed("one", &post).assert_refused(409, "IDREUSED");
    assert_eq!(http.ask(&post).stamp(), paid);
}

#[test]
fn the_payer_s_shard_tells_a_retry_from_a_second_post_while_the_payee_s_is_stalled() {
    let (all, mut http, [a, b]) = funded();
    http.keyed("card", &hold(&a, &b, 40)).stamp();
    let post = format!("POST /accounts/{a}/holds/card/post {}", json!({"from": a, "to": b, "amount": 20}));
    let paid = http.keyed("parcel-1", &post).stamp();
    // A read waits until the payer's shard has applied the outcome.
    http.get(&format!("/accounts/{a}"));
    all.process(2).signal(libc::SIGSTOP);
    let mut other = Http::to(&all.config, 3);
    http.send(&encode(&post, &["Idempotency-Key: parcel-1"]));
    other.send(&encode(&post, &["Idempotency-Key: parcel-2"]));
    let again = http.response();
    assert_eq!((again.stamp(), again.header("Idempotent-Replayed")), (paid, Some("true")), "L10");
    other.response().assert_refused(409, "IDREUSED");
    all.process(2).signal(libc::SIGCONT);
}

#[test]
fn a_hold_shows_its_state_and_a_capture_says_why_it_fails() {
    let (all, mut http, [a, b]) = funded();
    let path = |key: &str| format!("/accounts/{a}/holds/{key}");
    for key in ["posted", "voided", "open"] {
        http.keyed(key, &hold(&a, &b, 10)).stamp();
    }
    http.keyed("expired", &hold(&a, &b, 10).replace("3600", "1")).stamp();
    let post = |body: &str| format!("POST {}/post {body}", path("posted"));
    http.keyed("above", &post(r#"{"amount":11}"#)).assert_refused(422, "ABOVEHOLD");
    http.ask(&format!("POST /accounts/{b}/freeze")).stamp();
    http.keyed("plain", &post("{}")).assert_refused(422, "FROZEN");
    let paid = http.keyed("forced", &post(r#"{"force":true}"#)).stamp();
    http.ask(&format!("POST {}/void", path("voided"))).stamp();
    eventually("the expiry", || (http.get(&path("expired"))["state"] != "open").then_some(()));
    for state in ["open", "posted", "voided", "expired"] {
        let hold = http.get(&path(state));
        assert_eq!([&hold["state"], &hold["key"], &hold["transfers"][0]["amount"]], [state, state, "10"]);
        assert_eq!(hold.get("end").is_none(), state == "open", "{hold}");
    }
    assert_eq!(http.get(&path("posted"))["end"]["stamp"], paid);
    http.ask(&format!("GET {}", path("in"))).assert_refused(404, "NOHOLD");

    let mut guest = Guest::of(&all, 1);
    assert_eq!(guest.ask("HOLD 1 2 5 KEY h TTL 900"), "+OK");
    assert!(guest.ask("POST 1 2 6 KEY h").starts_with("-ABOVEHOLD"));
    assert!(guest.ask("POST 1 2 5 HOLD h KEY own").starts_with("-ERR only named accounts"));
}

#[test]
fn a_refused_post_does_not_claim_its_hold() {
    let (_all, mut http, [a, b]) = funded();
    http.keyed("card", &hold(&a, &b, 40)).stamp();
    http.ask(&format!("POST /accounts/{b}/freeze")).stamp();
    let post = format!("POST /accounts/{a}/holds/card/post");
    http.keyed("one", &post).assert_refused(422, "FROZEN");
    http.ask(&format!("POST /accounts/{b}/unfreeze")).stamp();
    http.keyed("two", &post).stamp();
    http.keyed("one", &post).assert_refused(422, "FROZEN");
}

#[test]
fn of_racing_posts_exactly_one_succeeds() {
    let (all, mut http, [a, b]) = funded();
    for round in 0..10 {
        http.keyed(&format!("card-{round}"), &hold(&a, &b, 10)).stamp();
        let post = format!("POST /accounts/{a}/holds/card-{round}/post");
        let mut statuses = thread::scope(|scope| {
            let racers = [1, 2, 3].map(|server| {
                let mut http = Http::to(&all.config, server);
                let post = &post;
                let answer = move || {
                    Some(http.keyed(&format!("parcel-{round}-{server}"), post).status).filter(|it| *it < 500)
                };
                scope.spawn(|| eventually("a definite answer", answer))
            });
            racers.map(|racer| racer.join().expect("no panic"))
        });
        statuses.sort_unstable();
        assert_eq!(statuses, [200, 409, 409], "L10");
    }
    assert_eq!(http.get(&format!("/accounts/{b}"))["balance"], "100");
}
