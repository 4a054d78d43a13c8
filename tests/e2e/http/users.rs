//! The API of a secured bank: logins, and the rights of every kind of user on every route.

use std::collections::BTreeSet;
use std::fs::File;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use shardpaxosbank::internal::security::certificate::CertificateSubject;

use super::client::{DESCRIPTION, Http, operation};
use super::{hold, payment};
use crate::support::processes::{Guest, Processes};
use crate::support::programs::tool;
use crate::support::{Running, bank, eventually, put, run};

/// Starts a bank with these users, each written as the arguments of `bank user add`.
pub(super) fn start(users: &[&str]) -> Processes {
    let mut all = Processes::builder().clusters(3).servers(1).tls("required").prepare();
    run(&["cert", "create", "--config", &all.path]).with_code(0);
    for user in users {
        add(&all, user, "kä:se");
    }
    all.launch_all(&[1, 2, 3]);
    all.found();
    eventually("the bank begins", || {
        (connect(&all, "operator").ask("GET /accounts").status == 200).then_some(())
    });
    all
}

pub(super) fn add(all: &Processes, user: &str, password: &str) {
    let mut command = bank(&["user", "add", "--config", &all.path]);
    command
        .args(user.split(' '))
        .stdin(File::open(put(all.dir.path(), "password", password)).expect("a file"));
    Running::start(command).finish().with_code(0);
}

/// Connects with the certificate of a user.
pub(super) fn connect(all: &Processes, user: &str) -> Http {
    let mut config = all.config.clone();
    config.context.act_as(CertificateSubject::User(user.into()));
    Http::to(&config, 1)
}

#[test]
fn every_kind_of_user_gets_its_rights_on_every_route() {
    // A user may read some names (n), those of alice (a) or the whole bank (b), may write (w), and
    // may have the treasury (t).
    let users = [
        ("boss --role operator", "nabwt"),
        ("cashier --role transfer --treasury", "nabwt"),
        ("plain --role transfer", "nabw"),
        ("viewer --role read", "nab"),
        ("owner --role transfer --names alice:*", "naw"),
        ("keeper --role transfer --names a*/EUR --treasury", "nawt"),
        ("watcher --role read --names alice:1/EUR,alice:2/*", "na"),
        ("stranger --role transfer --names alice/*,*/USD", "nw"),
        ("till --role transfer --accounts 1-3", "w"),
    ];
    let all = start(&users.map(|(user, _)| user));
    let mut operator = connect(&all, "operator");
    let [_, paid] = ["bob", "alice"].map(|name| {
        let [one, two] = [1, 2].map(|n| format!("{name}:{n}/EUR"));
        operator.ask(&format!(r#"PUT /accounts/{one} {{"limit":100}}"#)).stamp();
        operator.ask(&format!("PUT /accounts/{two}")).stamp();
        operator.keyed("held", &hold(&one, &two, 1)).stamp();
        operator.keyed("paid", &payment(&one, &two, 5)).stamp()
    });
    let name = |user: &'static str| user.split(' ').next().expect("a name");
    for (user, rights) in users.into_iter().filter(|(_, rights)| rights.contains('n')) {
        let mut http = connect(&all, name(user));
        let visible = ['a', 'b'].map(|right| rights.contains(right));
        for list in ["/accounts?", "/holds?", "/transactions?ref=order"] {
            let accounts = http.list(list, "account").concat();
            assert_eq!(["alice", "bob"].map(|name| accounts.contains(name)), visible, "{user}: {list}");
        }
        assert_eq!(
            ["alice", "bob"].map(|name| http.get(&format!("/sum?prefix={name}:2"))["sums"]["EUR"] == "5"),
            visible,
            "{user}"
        );
        assert_eq!(http.ask(&format!("GET /transactions/{paid}")).status == 200, visible[0], "{user}");
    }

    let requests = [
        ("GET /openapi.json", ""),
        ("GET /accounts", "n"),
        ("GET /holds", "n"),
        ("GET /sum?prefix=a", "n"),
        ("GET /transactions?ref=order", "n"),
        ("GET /transactions?metadata[invoice]=903", "n"),
        ("GET /accounts?metadata[tier]=gold", "n"),
        (&format!("GET /transactions/{paid}"), "n"),
        ("GET /accounts/alice:1/EUR", "a"),
        ("GET /accounts/alice:1/EUR/statement", "a"),
        ("GET /accounts/alice:1/EUR/keys/paid", "a"),
        ("GET /accounts/alice:1/EUR/holds/held", "a"),
        ("GET /holds?account=alice:1/EUR", "a"),
        ("GET /balances?account=alice:1/EUR", "a"),
        ("GET /balances?account=alice:1/EUR&account=bob:1/EUR", "b"),
        ("GET /books", "b"),
        ("GET /books?currency=EUR", "b"),
        ("GET /journal", "b"),
        ("PUT /accounts/alice:3/EUR", "aw"),
        (r#"POST /accounts/alice:3/EUR/metadata {"metadata":{"tier":"gold"}}"#, "aw"),
        (&payment("alice:1/EUR", "bob:1/EUR", 1), "aw"),
        (&hold("alice:1/EUR", "bob:1/EUR", 1), "aw"),
        (&format!("POST /transactions/{paid}/reverse"), "aw"),
        ("POST /accounts/alice:1/EUR/holds/held/post", "aw"),
        ("POST /accounts/alice:1/EUR/holds/none/post", "aw"),
        ("POST /accounts/alice:1/EUR/holds/none/void", "aw"),
        ("POST /accounts/alice:1/EUR/keys/never/cancel", "aw"),
        (
            r#"POST /accounts/alice:1/EUR/holds/held/post {"transfers":[{"from":"bob:1/EUR","to":"a/EUR","amount":1}]}"#,
            "bw",
        ),
        (&payment("world/EUR", "alice:1/EUR", 1), "bt"),
        (&format!(r#"POST /transactions/{paid}/reverse {{"force":true}}"#), "at"),
        (r#"POST /accounts/alice:1/EUR/holds/held/post {"force":true}"#, "at"),
        (r#"POST /accounts/alice:3/EUR/limit {"limit":1}"#, "at"),
        ("POST /accounts/alice:3/EUR/freeze", "at"),
        ("POST /accounts/alice:3/EUR/unfreeze", "at"),
        ("POST /accounts/alice:3/EUR/close", "at"),
    ];
    let mut routes = BTreeSet::from(requests.map(|(request, _)| operation(request)["operationId"].as_str()));
    routes.insert(Some("runBatch"));
    assert_eq!(routes.len(), DESCRIPTION.to_string().matches("operationId").count());
    for (user, rights) in users {
        let mut http = connect(&all, name(user));
        for (key, (request, needed)) in requests.iter().enumerate() {
            let response = http.keyed(&key.to_string(), request);
            let expected: &[u16] = if needed.chars().all(|right| rights.contains(right)) {
                &[200, 201, 404, 409, 422]
            } else {
                &[403]
            };
            assert!(expected.contains(&response.status), "{user}: {request}: {response:?}");

            if let [method @ ("POST" | "PUT"), path, ref body @ ..] =
                Vec::from_iter(request.splitn(3, ' '))[..]
            {
                let body: Value = serde_json::from_str(body.first().unwrap_or(&"{}")).expect("JSON");
                let item = json!({ "method": method, "path": format!("/v1{path}"), "key": key.to_string(), "body": body });
                let batch = http.ask(&format!("POST /batch {}", json!({ "requests": [item] })));
                let status = batch.body["responses"][0]["status"].as_u64().expect("a status") as u16;
                assert!(expected.contains(&status), "{user}: {request} in a batch: {batch:?}");
            }
        }
        let stream = http.ask_with("GET /journal", &["Accept: text/event-stream"]);
        assert_eq!(stream.status, if rights.contains('b') { 200 } else { 403 }, "{user}");
    }
}

#[test]
fn each_request_of_a_connection_has_its_own_login() {
    let all = start(&["viewer --role read", "app --role transfer --password"]);
    let basic = |login: &str| format!("Authorization: Basic {}", STANDARD.encode(login));
    let [right, wrong, new] = ["app:kä:se", "app:käse", "app:new"].map(basic);
    let mut http = connect(&all, "viewer");
    let mut open = |header: &str| http.ask_with("PUT /accounts/a/EUR", &[header]).status;
    let headers = [&right, &right, "No: login", &right, &wrong, &wrong, "Authorization: Bearer x", &right];
    assert_eq!(headers.map(&mut open), [201, 201, 403, 201, 401, 401, 401, 201]);

    let mut stream = connect(&all, "viewer");
    assert_eq!(stream.ask_with("GET /journal", &[&right, "Accept: text/event-stream"]).status, 200);
    assert_eq!(stream.events().map(|ids| ids.len()), Some(1));
    add(&all, "app --role transfer --password", "new");
    assert_eq!([open(&right), open(&right), open(&new)], [401, 401, 201]);
    http.ask_with("PUT /accounts/b/EUR", &[&new]).stamp();
    while let Some(ids) = stream.events() {
        assert!(ids.is_empty(), "the old password still gets entries");
    }
    assert_eq!(http.list("/journal?", "user"), ["app", "app"]);
}

#[cfg_attr(feature = "full", test)]
fn interop_curl_needs_encryption_and_a_login() {
    let all = start(&["app --role read --password"]);
    let authority = all.dir.path().join("certificates/ca.crt").display().to_string();
    let curl = |scheme: &str, flags: &[&str]| {
        let url = format!("{scheme}://{}/v1/books", all.client_address(1));
        tool("curl", &[&["-si", "--noproxy", "*", "--cacert", &authority, &url], flags].concat())
    };
    let asked = curl("https", &[]);
    assert!(asked.starts_with("HTTP/1.1 401") && asked.contains("WWW-Authenticate: Basic"), "{asked}");
    assert!(curl("http", &["-u", "app:kä:se"]).starts_with("HTTP/1.1 403"));
    assert!(curl("https", &["-u", "app:kä:se", "-H", "Host: balancer.example"]).starts_with("HTTP/1.1 200"));
}

#[test]
fn a_user_learns_of_a_reversal_and_of_no_other_transfer() {
    let all = start(&["buyer --role read --names buyer/*", "stranger --role read --names other/*"]);
    let mut operator = connect(&all, "operator");
    for name in ["buyer", "shop", "fees"] {
        operator.ask(&format!(r#"PUT /accounts/{name}/EUR {{"limit":100}}"#)).stamp();
    }
    let fee = r#"{"from":"shop/EUR","to":"fees/EUR","amount":1}"#;
    let price = r#"{"from":"buyer/EUR","to":"shop/EUR","amount":50}"#;
    let sale = format!(r#"POST /transactions {{"account":"buyer/EUR","transfers":[{fee},{price}]}}"#);
    let path = format!("/transactions/{}", operator.keyed("sale", &sale).stamp());
    let reversal = operator.ask(&format!("POST {path}/reverse")).stamp();

    let seen = connect(&all, "buyer").get(&path);
    assert_eq!(seen["reversed_by"], reversal);
    assert!(!seen.to_string().contains("fees"), "U3: {seen}");
    connect(&all, "stranger").ask(&format!("GET {path}")).assert_refused(404, "NOENTRY");
}

#[test]
fn a_bound_user_reads_no_name_from_the_transfers_of_others() {
    let all = start(&["courier --role read --names courier/*"]);
    let mut operator = connect(&all, "operator");
    for name in ["buyer", "shop", "courier"] {
        operator.ask(&format!(r#"PUT /accounts/{name}/EUR {{"limit":100}}"#)).stamp();
    }
    let transfer = |from: &str, to: &str| format!(r#"{{"from":"{from}/EUR","to":"{to}/EUR","amount":1}}"#);
    let [bought, delivered] = [transfer("buyer", "shop"), transfer("shop", "courier")];
    let order = format!(
        r#"POST /transactions {{"account":"buyer/EUR","transfers":[{bought},{delivered}],"ref":"order"}}"#
    );
    let stamp = operator.keyed("order", &order).stamp();
    operator.keyed("tip", &payment("shop/EUR", "courier/EUR", 1)).stamp();

    let mut courier = connect(&all, "courier");
    let by_stamp = format!("/transactions/{stamp}");
    for path in ["/accounts/courier/EUR/statement", "/transactions?ref=order", &by_stamp] {
        let seen = courier.get(path).to_string();
        assert!(seen.contains(&stamp) && !seen.contains("buyer"), "U3: {path}: {seen}");
        assert!(operator.get(path).to_string().contains(r#""account":"buyer/EUR""#), "{path}");
    }
    assert!(courier.get("/accounts/courier/EUR/statement").to_string().contains(r#""account":"shop/EUR""#));
    let mut command = bank(&["client", "--config", &all.path, "statement", "courier/EUR", "--json"]);
    command.env("BANK_USER", "courier");
    let listed = Running::start(command).finish().with_code(0).out;
    assert!(listed.contains(&stamp) && !listed.contains("buyer"), "U3: {listed}");
}

#[cfg_attr(feature = "full", test)]
fn interop_a_large_request_needs_a_login() {
    let all = start(&["till --role transfer --treasury --password"]);
    connect(&all, "operator").ask("PUT /accounts/a/EUR").stamp();
    let transfers = vec![r#"{"from":"world/EUR","to":"a/EUR","amount":1}"#; 1000].join(",");
    let body = format!(r#"{{"transfers":[{transfers}]}}"#);
    connect(&all, "operator").keyed("certificate", &format!("POST /transactions {body}")).stamp();

    let authority = all.dir.path().join("certificates/ca.crt").display().to_string();
    let url = format!("https://{}/v1/transactions", all.client_address(1));
    let file = format!("@{}", put(all.dir.path(), "large.json", &body));
    let curl = |flags: &[&str]| {
        let headers = ["-H", "Content-Type: application/json", "-H", "Idempotency-Key: password"];
        let usual = ["-si", "--noproxy", "*", "--cacert", &authority, "-d", &file, &url];
        tool("curl", &[&usual[..], &headers, flags].concat())
    };
    assert!(curl(&["-u", "till:kä:se"]).contains("HTTP/1.1 201"));
    assert!(curl(&["-u", "till:wrong"]).contains("HTTP/1.1 401"));
    // The rest of this body never comes.
    assert!(curl(&["-H", "Content-Length: 500000"]).contains("HTTP/1.1 401"), "Q5");

    let mut plain = Guest::at(&all.client_address(1));
    plain.send(&format!("*1000\r\n$8\r\nBALANCES{}", "\r\n$20\r\naaaaaaaaaaaaaaaa/EUR".repeat(900)));
    assert!(plain.reply().contains("a large request before the login"), "Q5");
}
