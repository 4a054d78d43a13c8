//! The HTTP API, on real servers.

mod batches;
pub mod client;
mod connections;
mod crowds;
mod pitfalls;
mod posts;
mod proxy;
mod stream;
mod unread;
mod users;

use std::process::Command;

use serde_json::json;

use crate::support::processes::{Guest, Processes, name_in};
use crate::support::run;
use client::{DESCRIPTION, Http};

fn payment(from: &str, to: &str, amount: u64) -> String {
    format!(
        "POST /transactions {}",
        json!({ "transfers": [{ "from": from, "to": to, "amount": amount }], "ref": "order" })
    )
}

fn hold(from: &str, to: &str, amount: u64) -> String {
    format!("POST /holds {}", json!({ "from": from, "to": to, "amount": amount, "ttl": 3600 }))
}

/// Three shards, a client of the third, and an account in each of the others. The first has 100
/// units.
fn funded() -> (Processes, Http, [String; 2]) {
    let all = Processes::builder().clusters(3).servers(1).start();
    let mut http = Http::to(&all.config, 3);
    let names = [1, 2].map(|shard| name_in(&all, shard));
    for name in &names {
        http.ask(&format!("PUT /accounts/{name}")).stamp();
    }
    http.keyed("in", &payment("world/EUR", &names[0], 100)).stamp();
    (all, http, names)
}

#[test]
fn every_write_happens_once_and_every_read_shows_it() {
    let (all, mut http, [a, b]) = funded();
    let mut other = Http::to(&all.config, 1);
    let mut twice = |key: &str, request: &str, status: u16| {
        let [first, second] = [&mut http, &mut other].map(|http| http.keyed(key, request));
        assert_eq!(
            (first.status, first.header("Idempotent-Replayed")),
            (status, None),
            "{request}: {first:?}"
        );
        assert_eq!(
            (second.status, second.header("Idempotent-Replayed")),
            (status, Some("true")),
            "{request}"
        );
        assert_eq!(first.body, second.body);
        first.stamp()
    };
    twice(
        "opening",
        r#"PUT /accounts/fees%2Fcaf%C3%A9/EUR {"limit":"none","memo":"m","date":"2026-11-30"}"#,
        201,
    );
    let paid = twice("pay", &payment(&a, &b, 30), 201);
    let reversal = twice("refund", &format!(r#"POST /transactions/{paid}/reverse {{"force":true}}"#), 201);
    for key in ["whole", "part", "void", "open"] {
        twice(key, &hold(&a, &b, 10), 201);
    }
    twice("capture", &format!("POST /accounts/{a}/holds/whole/post"), 200);
    let with_fee =
        json!({ "amount": "7", "transfers": [{ "from": b, "to": "fees/café/EUR", "amount": "1" }] });
    twice("parcel", &format!("POST /accounts/{a}/holds/part/post {with_fee}"), 200);
    twice("release", &format!("POST /accounts/{a}/holds/void/void"), 200);
    twice("cancel", &format!("POST /accounts/{a}/keys/never/cancel"), 200);
    twice("old", "PUT /accounts/old/USD", 201);
    for change in [r#"limit {"limit":5}"#, "freeze", "unfreeze", "close"] {
        twice(change, &format!("POST /accounts/old/USD/{change}"), 200);
    }

    assert_eq!(Guest::of(&all, 2).ask(&format!("TRANSFER {a} {b} 30 KEY pay")), paid);
    assert_eq!(http.get(&format!("/accounts/{a}"))["available"], "73");
    assert_eq!(
        http.get(&format!("/balances?account={a}&account={b}&at={paid}"))["balances"],
        json!({ &a: "70", &b: "30" })
    );
    assert_eq!(http.get("/books")["currencies"]["EUR"], json!({ "issued": "100", "held": "100" }));
    assert_eq!(http.get("/sum?prefix=user")["sums"], json!({ "EUR": "99" }));
    assert_eq!(http.get(&format!("/transactions/{reversal}"))["reverses"], paid);
    assert_eq!(http.get(&format!("/accounts/{a}/keys/part"))["data"][1]["change"], "-7");
    assert_eq!(http.list("/transactions?ref=order", "stamp")[1..], [paid, reversal]);
    assert_eq!(http.list("/holds?", "key"), ["open"]);
    assert_eq!(http.list("/accounts?", "account").len(), 4);
    assert_eq!(
        http.list(&format!("/accounts/{b}/statement?order=desc"), "balance"),
        ["16", "10", "0", "30", "0"]
    );
    let exported = run(&["export", "--config", &all.path, "--json"]).with_code(0).out;
    let mut entries: Vec<serde_json::Value> =
        exported.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    // Only a copy of the bank needs these.
    let post_keys = entries.iter_mut().filter_map(|entry| entry.as_object_mut()?.remove("post_key"));
    assert_eq!(post_keys.count(), 2);
    assert_eq!(http.get("/journal")["data"], json!(entries));
    assert_eq!(http.get("/openapi.json"), *DESCRIPTION);
}

#[test]
fn a_payment_shows_its_reversal() {
    let (_all, mut http, [a, b]) = funded();
    http.keyed("card", &hold(&a, &b, 10)).stamp();
    let fee = json!({ "transfers": [{ "from": b, "to": "world/EUR", "amount": "1" }] });
    let posted = http.ask(&format!("POST /accounts/{a}/holds/card/post {fee}")).stamp();
    let paid = http.keyed("pay", &payment(&a, &b, 30)).stamp();
    for stamp in [paid, posted] {
        let path = format!("/transactions/{stamp}");
        let mut entry = http.get(&path);
        assert_eq!(entry.get("reversed_by"), None);
        let reversal = http.ask(&format!(r#"POST {path}/reverse {{"ref":"other"}}"#)).stamp();
        entry["reversed_by"] = reversal.as_str().into();
        assert_eq!(http.get(&path), entry);
        assert_eq!(http.get(&format!("/transactions/{reversal}")).get("reversed_by"), None);
    }
}

/// Schemathesis derives valid and invalid requests from the description, and judges the responses.
#[cfg_attr(feature = "full", test)]
fn interop_schemathesis_finds_no_deviation_from_the_description() {
    let all = Processes::builder().clusters(3).servers(1).start();
    let mut http = Http::to(&all.config, 1);
    http.ask("PUT /accounts/alice/EUR").stamp();
    http.keyed("in", &payment("world/EUR", "alice/EUR", 5000)).stamp();
    let ran = Command::new("schemathesis")
        .args([
            "--config-file",
            concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/http/schemathesis.toml"),
            "run",
        ])
        .arg(format!("http://{}/v1/openapi.json", all.client_address(1)))
        .env("no_proxy", "*")
        .current_dir(all.dir.path())
        .output()
        .expect("schemathesis, which `make test-interop` installs");
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()));
    run(&["audit", "--config", &all.path]).with_code(0);
}
