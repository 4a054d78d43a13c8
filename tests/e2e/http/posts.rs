//! Second posts of one hold, with and without an `Idempotency-Key`.

use std::thread;

use serde_json::json;

use super::client::Http;
use super::{funded, hold, payment};
use crate::support::processes::{Guest, Processes, name_in};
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
                let second = http.keyed("parcel-2", post);
                second.assert_refused(409, "IDREUSED");
                assert!(second.body["detail"].to_string().contains(&paid), "{second:?}");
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
fn a_post_without_a_key_is_repeated_under_any_key() {
    let (_all, mut http, [a, b]) = funded();
    http.keyed("card", &hold(&a, &b, 40)).stamp();
    let post = format!("POST /accounts/{a}/holds/card/post");
    let paid = http.ask(&post).stamp();
    for key in ["one", "two"] {
        assert_eq!(http.keyed(key, &post).stamp(), paid);
    }
}

#[test]
fn a_refused_post_does_not_claim_its_hold() {
    let (_all, mut http, [a, _]) = funded();
    http.keyed("card", &hold(&a, "late/EUR", 40)).stamp();
    let post = format!("POST /accounts/{a}/holds/card/post");
    http.keyed("one", &post).assert_refused(422, "UNKNOWNACCOUNT");
    http.ask("PUT /accounts/late/EUR").stamp();
    http.keyed("two", &post).stamp();
    http.keyed("one", &post).assert_refused(409, "IDREUSED");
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
                let answer =
                    move || Some(http.keyed(&format!("parcel-{server}"), post).status).filter(|it| *it < 500);
                scope.spawn(|| eventually("a definite answer", answer))
            });
            racers.map(|racer| racer.join().expect("no panic"))
        });
        statuses.sort_unstable();
        assert_eq!(statuses, [200, 409, 409], "A5");
    }
    assert_eq!(http.get(&format!("/accounts/{b}"))["balance"], "100");
}

#[cfg_attr(feature = "full", test)]
fn a_post_with_a_key_works_below_level_6() {
    let all = Processes::start_with_level(1, 5, |text| text);
    let mut http = Http::to(&all.config, 1);
    let name = name_in(&all, 1);
    http.ask(&format!("PUT /accounts/{name}")).stamp();
    http.keyed("in", &payment("world/EUR", &name, 9).replace(r#""order""#, "null")).stamp();
    http.keyed("card", &hold(&name, "world/EUR", 9)).stamp();
    let post = format!("POST /accounts/{name}/holds/card/post");
    let paid = http.keyed("one", &post).stamp();
    assert_eq!(http.keyed("two", &post).stamp(), paid);
}
