//! What each library has to do. The scenarios share one bank, and each has its own currency.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use shardpaxosbank::internal::sim::workload::SplitMix64;

use super::proxy::Fault;
use super::{Scene, certificates, programs, secured, write, write_with};
use crate::export::restore;
use crate::http::client::DESCRIPTION;
use crate::support::run;

type Scenario = fn(&mut Scene);

pub(super) const ALL: &[(&str, Scenario)] = &[
    ("every route and every code", every_route_and_code),
    ("every parameter and cursor", every_parameter),
    ("wrong arguments send nothing", wrong_arguments),
    ("a filter without a value sends nothing", programs::empty_filters),
    ("balances takes the longest names", programs::long_names),
    ("lost requests and replies", lost_requests_and_replies),
    ("a foreign reply is a lost attempt", programs::foreign_replies),
    ("a stray reply answers no other request", programs::stray_reply),
    ("a server that hangs is left", hanging_server),
    ("the stream leaves a hung server soon", programs::hung_stream),
    ("a deadline bounds a trickling call", programs::deadlines),
    ("close ends every call", programs::close),
    ("cancelled calls leave a working client", programs::cancellation),
    ("a signal handler raises or closes", programs::signals),
    ("forked children get their own replies", programs::forks),
    ("one client serves several event loops", programs::event_loops),
    ("ten thousand concurrent payments", programs::concurrent_payments),
    ("attempts, retries and replays are reported", programs::events_and_replays),
    ("a refusal is final, or says that it is not", refusals),
    ("a refusal after a lost attempt is final, or no result", refusal_after_lost_attempt),
    ("the last release keeps a key without being asked", keep_key_at_last_release),
    ("an unknown payment is given up", giving_up),
    ("a used key pays nothing when it is given up", used_key),
    ("a refund that is seen in part is not given up", partly_visible_refund),
    ("batches keep their order", batches),
    ("a batch waits for a slow shard, but not for a hung server", programs::slow_shard),
    ("random faults while leaders are killed", chaos),
    ("the stream reports a restore", restored_stream),
];

pub(super) fn refused(error: &str, is_final: bool) -> Value {
    json!({ "error": error, "code": error.to_uppercase(), "final": is_final })
}

pub(super) fn each(list: &Value, field: &str) -> Vec<Value> {
    list.as_array().unwrap_or_else(|| panic!("{list}")).iter().map(|item| item[field].clone()).collect()
}

pub(super) fn pay(key: &str, from: &str, to: &str, amount: u64) -> Value {
    write("transfer", json!([key, from, to, amount]))
}

impl Scene {
    /// Opens the accounts of a payer with `money` and of a shop.
    pub(super) fn payer_and_shop(&mut self, currency: &str, money: u64) -> [String; 2] {
        let names = ["ann", "shop"].map(|name| format!("{name}/{currency}"));
        for name in &names {
            self.bank.done(&write("open_account", json!(["open", name])));
        }
        self.bank.done(&write("deposit", json!(["salary", names[0], money])));
        names
    }

    pub(super) fn plan(&self, faults: &[Fault]) {
        self.proxies.plan.lock().faults = faults.iter().copied().collect();
    }

    pub(super) fn requests(&self) -> usize {
        self.proxies.plan.lock().requests.len()
    }
}

/// The operations of the API, each with the names of its parameters and fields.
fn described_operations() -> BTreeMap<&'static str, BTreeSet<String>> {
    fn resolved(value: &'static Value) -> &'static Value {
        value["$ref"].as_str().and_then(|link| DESCRIPTION.pointer(&link[1..])).unwrap_or(value)
    }

    let mut operations = BTreeMap::new();
    let routes = DESCRIPTION["paths"].as_object().into_iter().flatten();
    for (_, operation) in routes.flat_map(|(_, methods)| methods.as_object().into_iter().flatten()) {
        let Some(id) = operation["operationId"].as_str() else { continue };
        let parameters = operation["parameters"].as_array().into_iter().flatten().map(resolved);
        let query = parameters.filter(|one| one["in"] == "query").filter_map(|one| one["name"].as_str());
        let body = resolved(&resolved(&operation["requestBody"])["content"]["application/json"]["schema"]);
        let fields = body["properties"].as_object().into_iter().flatten().map(|(name, _)| name.as_str());
        operations.insert(id, query.chain(fields).map(String::from).collect());
    }
    operations
}

fn every_route_and_code(scene: &mut Scene) {
    let [ann, shop] = scene.payer_and_shop("EUR", 100);
    let bank = &mut scene.bank;
    let odd = "a/b c?%é/EUR";
    let notes =
        json!({ "memo": "rent", "ref": "order 1", "date": "2026-11-30", "metadata": { "amount": "x & y" } });
    bank.done(&write_with(
        "open_account",
        json!(["o", odd]),
        json!({ "limit": "none", "metadata": { "a": "1" } }),
    ));
    bank.done(&write("edit_metadata", json!(["edit", odd, { "a": null, "tier": "gold" }])));
    let large = bank.done(&write("withdraw", json!(["Müller/😀\"?", odd, { "big": "9007199254740993" }])));
    let paid = bank.done(&write_with("transfer", json!(["pay", ann, shop, 30]), notes.clone()));
    let refund = bank.done(&write("reverse", json!(["refund", paid])));
    for key in ["card", "spare", "kept"] {
        bank.done(&write_with("hold", json!([key, ann, shop, 20]), json!({ "ttl": 600 })));
    }
    let fee = json!({ "transfers": [{ "sender": shop, "receiver": odd, "amount": 1 }] });
    bank.done(&write_with("post_hold", json!(["capture", "card", ann, shop, 15]), fee));
    let others = [
        write("void_hold", json!(["release", "spare", ann])),
        write("transact", json!(["all", shop, [{ "sender": shop, "receiver": ann, "amount": 14 }]])),
        write("set_limit", json!(["limit", ann, 50])),
        write_with("freeze", json!(["freeze", shop]), json!({ "direction": "in" })),
        write("unfreeze", json!(["unfreeze", shop])),
        write("close_account", json!(["close", shop])),
        write("cancel_key", json!(["never", ann])),
    ];
    let stamps = json!(others.each_ref().map(|write| bank.done(write)));
    assert_eq!(bank.call("execute_all", json!([others])), stamps);

    let mut account = bank.call("account", json!([ann]));
    account["opened"].take();
    let expected = json!({
        "account": ann, "balance": "99n", "reserved": "20n", "available": "79n", "limit": "50n", "state": "open",
        "opened": null, "metadata": {},
    });
    assert_eq!(account, expected);

    let entry = bank.call("entry", json!([paid]));
    assert_eq!(entry["transfers"], json!([{ "sender": ann, "receiver": shop, "amount": "30n" }]));
    assert!(
        notes.as_object().expect("an object").iter().all(|(name, value)| entry[name] == *value),
        "{entry}"
    );
    assert_eq!(entry["reversed_by"], refund);
    let hold = bank.call("hold", json!([ann, "card"]));
    assert_eq!([&hold["state"], &hold["end"]["request_key"]], ["posted", "capture"]);
    assert_eq!(each(&bank.call("lookup", json!([odd, "Müller/😀\"?"])), "stamp"), [large]);

    let balances = bank.call_with("balances", json!([[ann, odd]]), json!({ "at": paid }));
    assert_eq!(balances["balances"], json!({ &ann: "70n", odd: "-9007199254740993n" }));
    assert_eq!(bank.call("sum", json!(["ann"]))["sums"], json!({ "EUR": "99n" }));
    let books = bank.call_with("books", json!([]), json!({ "currency": "EUR" }));
    assert_eq!(books["currencies"]["EUR"]["held"], "-9007199254740893n");
    assert_eq!(bank.call("description", json!([]))["openapi"], "3.1.0");

    // Each item takes a page.
    let mut list = |name: &str, arguments: Value, mut named: Value, field: &str| {
        named["page_size"] = 1.into();
        json!(each(&bank.call_with(name, arguments, named), field))
    };
    let both = json!([paid, refund]);
    assert_eq!(
        list(
            "statement",
            json!([shop]),
            json!({ "since": paid, "until": refund, "order": "desc" }),
            "balance"
        ),
        json!(["0n", "30n"])
    );
    assert_eq!(
        list("journal", json!([]), json!({ "after": paid, "until": refund }), "stamp"),
        json!([refund])
    );
    assert_eq!(list("find", json!([]), json!({ "ref": "order 1" }), "stamp"), both);
    assert_eq!(list("find", json!([]), json!({ "metadata": { "amount": "x & y" } }), "stamp")[0], paid);
    assert_eq!(list("holds", json!([]), json!({ "account": ann }), "key"), json!(["kept"]));
    assert_eq!(
        list("accounts", json!([]), json!({ "metadata": { "tier": "gold" } }), "limit"),
        json!(["none"])
    );
    assert_eq!(
        list("accounts", json!([]), json!({ "currency": "EUR" }), "state").as_array().map(Vec::len),
        Some(3)
    );
    assert_eq!(bank.call("account", json!(["nobody/EUR"])), refused("UnknownAccount", false));

    let described = BTreeSet::from_iter(described_operations().into_keys());
    assert_eq!(BTreeSet::from_iter(scene.proxies.operations().into_keys()), described, "a route is missing");
    let used = BTreeSet::from_iter(scene.proxies.plan.lock().requests.iter().map(|(proxy, _)| *proxy));
    assert_eq!(used.len(), 6, "the load is spread");

    let sorted = |codes: &Value| serde_json::from_value::<BTreeSet<String>>(codes.clone()).expect("codes");
    let codes = &DESCRIPTION["components"]["schemas"]["Problem"]["properties"]["code"]["enum"];
    assert_eq!(sorted(&scene.connect(json!({}))), sorted(codes), "a code is missing");
}

fn every_parameter(scene: &mut Scene) {
    let [ann, shop] = scene.payer_and_shop("ALL", 100);
    let bank = &mut scene.bank;
    let mut done = |name: &str, arguments: Value, mut named: Value| {
        for (note, value) in [("memo", "m"), ("ref", "all"), ("date", "2026-11-30")] {
            named[note] = value.into();
        }
        if name != "edit_metadata" {
            named["metadata"] = json!({ "all": "yes" });
        }
        let write = write_with(name, arguments, named);
        let stamp = bank.call_with("execute", json!([write]), json!({ "keep_key": true, "timeout": 120 }));
        assert!(stamp.is_string(), "{write}: {stamp}");
        stamp
    };
    let first = done("open_account", json!(["open", "new/ALL"]), json!({ "limit": 1 }));
    let paid = done("transfer", json!(["pay", ann, shop, 1]), json!({ "force": true }));
    done("reverse", json!(["refund", paid]), json!({ "force": true }));
    for key in ["named", "part", "whole", "void", "open 1", "open 2"] {
        done("hold", json!([key, ann, shop, 10]), json!({ "ttl": 600 }));
    }
    let fee = json!({ "force": true, "transfers": [{ "sender": shop, "receiver": ann, "amount": 1 }] });
    done("post_hold", json!(["post 1", "named", ann, shop, 2]), fee);
    done("post_hold", json!(["post 2", "part", ann]), json!({ "amount": 3 }));
    done("post_hold", json!(["post 3", "whole", ann]), json!({}));
    done("void_hold", json!(["release", "void", ann]), json!({}));
    done("cancel_key", json!(["never", ann]), json!({}));
    done("set_limit", json!(["limit", "new/ALL", 2]), json!({}));
    done("edit_metadata", json!(["edit", ann, { "all": "yes" }]), json!({}));
    done("freeze", json!(["freeze", "new/ALL"]), json!({ "direction": "out" }));
    done("unfreeze", json!(["unfreeze", "new/ALL"]), json!({}));
    let last = done("close_account", json!(["close", "new/ALL"]), json!({}));

    assert_eq!(bank.balance(&shop), "14n");
    assert_eq!(bank.call_with("sum", json!(["shop"]), json!({ "at": paid }))["sums"]["ALL"], "1n");
    let books = bank.call_with("books", json!([]), json!({ "at": paid, "currency": "ALL" }));
    assert_eq!(books["currencies"]["ALL"]["held"], "100n");
    assert_eq!(bank.call_with("balances", json!([[shop]]), json!({ "at": paid }))["balances"][&shop], "1n");

    // A first page and the list from its cursor make up the whole list.
    let pairs = json!({ "all": "yes" });
    for (call, mut named) in [
        (json!(["statement", ann]), json!({ "since": first, "until": last, "order": "desc" })),
        (json!(["journal"]), json!({ "after": first, "until": last, "order": "asc", "wait": 1 })),
        (json!(["find"]), json!({ "ref": "all", "metadata": pairs, "since": paid })),
        (json!(["holds"]), json!({ "account": ann })),
        (json!(["accounts"]), json!({ "prefix": "", "currency": "ALL", "metadata": pairs, "at": last })),
    ] {
        let (name, arguments) =
            (call[0].as_str().expect("a name"), json!(call.as_array().expect("a list")[1..]));
        let whole = bank.call_with(name, arguments.clone(), named.clone());
        named["page_size"] = 1.into();
        named["cursor"] = Value::Null;
        let page = bank.call_with("page", call.clone(), named.clone());
        named["cursor"] = page["next"].clone();
        let rest = bank.call_with(name, arguments, named);

        let parts =
            [&page["items"], &rest].map(|part| part.as_array().unwrap_or_else(|| panic!("{part}")).clone());
        assert!(!parts[1].is_empty(), "{name}");
        assert_eq!(json!(parts.concat()), whole, "{name}");
    }

    bank.call("execute_all", json!([[write("cancel_key", json!(["never", ann]))]]));
    let mut sent = scene.proxies.operations();
    for (operation, names) in described_operations() {
        let sent = sent.remove(operation).unwrap_or_default();
        assert!(sent.is_superset(&names), "{operation} lacks {:?}", Vec::from_iter(names.difference(&sent)));
    }
}

fn wrong_arguments(scene: &mut Scene) {
    let before = scene.requests();
    let amounts = [json!(10.5), json!(1e17), json!("10"), json!(true), Value::Null];
    let keys =
        [json!(""), json!("k "), json!("\"k\""), json!(".."), json!("k".repeat(129)), Value::Null, json!(7)];
    let wrong = (amounts.iter().map(|amount| write("deposit", json!(["k", "ann/EUR", amount]))))
        .chain(keys.iter().map(|key| write("deposit", json!([key, "ann/EUR", 1]))))
        .chain(["ann", "../EUR"].map(|account| write("close_account", json!(["k", account]))))
        .chain([write("post_hold", json!(["card", "card", "ann/EUR", "shop/EUR", 1]))]);

    for write in wrong {
        assert_eq!(scene.bank.execute(&write), json!({ "error": "argument" }), "{write}");
    }
    let misspelt =
        scene.bank.call_with("execute", json!([pay("k", "a/EUR", "b/EUR", 1)]), json!({ "keep": true }));
    let unsendable =
        write_with("deposit", json!(["k", "ann/EUR", 1]), json!({ "memo": { "half": "a character" } }));
    let listed = scene.bank.call("execute_all", json!([[pay("k", "a/EUR", "b/EUR", 1), unsendable]]));
    assert_eq!([&misspelt["error"], &listed["error"]], ["argument"; 2]);
    assert_eq!(scene.requests(), before);
}

fn lost_requests_and_replies(scene: &mut Scene) {
    let [ann, shop] = scene.payer_and_shop("LOST", 100);
    scene.plan(&[Fault::Keep, Fault::DropRequest, Fault::DropReply, Fault::ErrorPage, Fault::Repeat]);
    let stamp = scene.bank.done(&pay("order", &ann, &shop, 10));
    scene.proxies.deliver_kept();

    scene.plan(&[Fault::DropReply, Fault::ErrorPage]);
    assert_eq!(each(&scene.bank.call("lookup", json!([ann, "order"])), "stamp"), [stamp]);
    assert_eq!(scene.bank.balance(&shop), "10n");
}

fn hanging_server(scene: &mut Scene) {
    let [ann, shop] = scene.payer_and_shop("HANG", 100);
    let before = scene.requests();
    scene.plan(&[Fault::Hang]);
    scene.bank.done(&pay("order", &ann, &shop, 10));
    scene.proxies.deliver_kept();
    for _ in 0..6 {
        assert_eq!(scene.bank.balance(&shop), "10n");
    }

    let plan = scene.proxies.plan.lock();
    let [(hung, _), later @ ..] = &plan.requests[before..] else { panic!("no requests") };
    assert!(later.iter().all(|(proxy, _)| proxy != hung));
}

fn refusals(scene: &mut Scene) {
    let [ann, shop] = scene.payer_and_shop("FINAL", 5);
    let [order, later] = ["order", "later"].map(|key| pay(key, &ann, &shop, 10));
    scene.plan(&[Fault::Keep]);
    assert_eq!(scene.bank.execute(&order), refused("Insufficient", true));
    let kept = scene.bank.call_with("execute", json!([later]), json!({ "keep_key": true }));
    assert_eq!(kept, refused("Insufficient", false));
    assert!(!scene.proxies.plan.lock().requests.iter().any(|(_, text)| text.contains("FINAL/keys/")));
    let recorded = &scene.bank.call("lookup", json!([ann, "order"]))[0];
    assert_eq!([&recorded["type"], &recorded["refused"]], ["cancel", "INSUFFICIENT"]);

    scene.bank.done(&write("deposit", json!(["bonus", ann, 100])));
    scene.proxies.deliver_kept();
    assert_eq!(scene.bank.execute(&order), refused("Insufficient", true));
    assert_eq!(scene.bank.call("give_up", json!([order])), Value::Null);
    let paid = scene.bank.done(&later);
    assert_eq!(scene.bank.execute(&pay("later", &ann, &shop, 11)), refused("IdReused", true));
    assert_eq!(scene.bank.execute(&pay("k", "nobody/FINAL", &shop, 1)), refused("UnknownAccount", true));

    let rent =
        |memo: &str| write_with("transfer", json!(["rent", ann, "world/FINAL", 1]), json!({ "memo": memo }));
    let november = scene.bank.done(&rent("November"));
    let december = scene.bank.execute(&rent("December"));
    assert_eq!(
        [&december["code"], &december["field"], &december["stamp"]],
        [&json!("IDREUSED"), &json!("memo"), &november]
    );

    // The shop owns the key of a refund.
    scene.bank.done(&write("withdraw", json!(["payout", shop, 10])));
    scene.plan(&[Fault::Keep]);
    let refund = write("reverse", json!(["refund", paid]));
    assert_eq!(scene.bank.execute(&refund), refused("Insufficient", true));
    scene.bank.done(&write("deposit", json!(["float", shop, 50])));
    scene.proxies.deliver_kept();
    assert_eq!(scene.bank.call("give_up", json!([refund])), Value::Null);
    assert_eq!(scene.bank.balance(&shop), "50n");
}

fn refusal_after_lost_attempt(scene: &mut Scene) {
    const BUSY: &str = r#"{"status": 503, "code": "BUSY", "detail": "busy", "outcome": "not-done"}"#;
    const UNKNOWN: &str = r#"{"responses": [{"status": 504, "body":
        {"status": 504, "code": "UNKNOWN", "detail": "no majority", "outcome": "unknown"}}]}"#;
    let early = write("deposit", json!(["webhook", "ann/LATE", 7]));

    // After an attempt that has surely done nothing, the refusal is the whole truth.
    for (fault, error) in [(Fault::Answer(503, BUSY), "UnknownAccount"), (Fault::Keep, "OutcomeUnknown")] {
        scene.plan(&[fault, Fault::None, fault]);
        assert_eq!(scene.bank.execute(&early)["error"], error);
        assert_eq!(scene.bank.call("execute_all", json!([[early]]))[0]["error"], error);
    }
    scene.plan(&[Fault::Answer(200, UNKNOWN)]);
    assert_eq!(scene.bank.call("execute_all", json!([[early]]))[0]["error"], "OutcomeUnknown");

    scene.bank.done(&write("open_account", json!(["open", "ann/LATE"])));
    scene.proxies.deliver_kept();
    assert_eq!(scene.bank.balance("ann/LATE"), "7n");
}

fn keep_key_at_last_release(scene: &mut Scene) {
    const OLD: &str =
        r#"{"status": 400, "code": "ERR", "detail": "field keep_key: it is unknown", "outcome": "not-done"}"#;
    let [ann, shop] = scene.payer_and_shop("OLD", 100);
    let in_batch = format!(r#"{{"responses": [{{"status": 400, "body": {OLD}}}]}}"#).leak();

    for (name, argument, fault) in [
        ("execute", pay("one", &ann, &shop, 1), Fault::Answer(400, OLD)),
        ("execute_all", json!([pay("two", &ann, &shop, 2)]), Fault::Answer(200, in_batch)),
    ] {
        let before = scene.requests();
        scene.plan(&[fault]);
        scene.bank.call_with(name, json!([argument]), json!({ "keep_key": true }));
        let plan = scene.proxies.plan.lock();
        assert_eq!([0, 1].map(|n| plan.requests[before + n].1.contains("keep_key")), [true, false]);
    }
    assert_eq!(scene.bank.balance(&shop), "3n");
}

fn giving_up(scene: &mut Scene) {
    let [ann, shop] = scene.payer_and_shop("QUIT", 100);
    let paid = scene.bank.done(&pay("first", &ann, &shop, 10));
    let refund = |key: &str| write("reverse", json!([key, paid]));

    for (write, fault, has_paid) in [
        (pay("kept", &ann, &shop, 1), Fault::Keep, false),
        (pay("lost", &ann, &shop, 2), Fault::DropReply, true),
        (refund("kept refund"), Fault::Keep, false),
        (refund("lost refund"), Fault::DropReply, true),
    ] {
        scene.connect(json!({ "timeout": 0.5 }));
        scene.plan(&[fault; 100]);
        assert_eq!(scene.bank.execute(&write)["error"], "OutcomeUnknown");
        assert_eq!(scene.bank.call("account", json!([ann]))["error"], "Unavailable");

        scene.connect(json!({}));
        scene.plan(&[]);
        // On a slow machine, the attempt may not have arrived yet.
        let expected = if has_paid { scene.bank.done(&write) } else { Value::Null };
        assert_eq!(scene.bank.call("give_up", json!([write])), expected, "{write}");
        scene.proxies.deliver_kept();
    }
    assert_eq!(scene.bank.balance(&shop), "2n");
}

fn used_key(scene: &mut Scene) {
    let [ann, shop] = scene.payer_and_shop("SHARED", 100);
    let capture = |key: &str, hold: &str| write("post_hold", json!([key, hold, ann, shop, 20]));
    let refund = |stamp: &Value| write("reverse", json!(["refund", stamp]));
    let paid = ["one", "two"].map(|key| scene.bank.done(&pay(key, &ann, &shop, 1)));
    for key in ["card", "other card"] {
        scene.bank.done(&write_with("hold", json!([key, ann, shop, 20]), json!({ "ttl": 600 })));
    }
    scene.bank.done(&capture("capture", "card"));
    scene.bank.done(&refund(&paid[0]));

    for write in [
        capture("salary", "other card"),
        capture("capture", "other card"),
        refund(&paid[1]),
        pay("capture", &ann, &shop, 5),
        pay("open", &ann, &shop, 5),
        pay("one", &ann, &shop, 5),
        write("post_hold", json!(["capture", "card", ann, shop, 19])),
    ] {
        assert_eq!(scene.bank.call("give_up", json!([write]))["error"], "IdReused", "{write}");
    }
    assert_eq!(scene.bank.balance(&shop), "21n");
}

fn partly_visible_refund(scene: &mut Scene) {
    let mut all = secured();
    run(&["user", "add", "clerk", "--config", &all.path, "--role", "transfer", "--names", "fees/EUR"])
        .with_code(0);
    all.launch_all(&[1]);
    all.found();
    let log_in = |scene: &mut Scene, user: &str| {
        let [ca, cert, key] = certificates(&all, user);
        let url = format!("https://{}", all.client_address(1));
        scene.bank.call_with("connect", json!([url]), json!({ "ca": ca, "cert": cert, "key": key }));
    };

    log_in(scene, "operator");
    let [ann, shop] = scene.payer_and_shop("EUR", 100);
    scene.bank.done(&write("open_account", json!(["open", "fees/EUR"])));
    let transfers =
        [shop.as_str(), "fees/EUR"].map(|to| json!({ "sender": ann, "receiver": to, "amount": 5 }));
    let paid = scene.bank.done(&write("transact", json!(["order", ann, transfers])));
    let refund = write("reverse", json!(["refund", paid]));

    // The shop owns the key, but the first transfer that the clerk sees goes to another account.
    log_in(scene, "clerk");
    assert_eq!(each(&scene.bank.call("entry", json!([paid]))["transfers"], "receiver"), ["fees/EUR"]);
    assert_eq!(scene.bank.call("give_up", json!([refund])), refused("NoPerm", false));

    log_in(scene, "operator");
    scene.bank.done(&refund);
}

fn batches(scene: &mut Scene) {
    let [ann, shop] = scene.payer_and_shop("MANY", 10);
    // Each payment needs the one before it.
    let back_and_forth =
        (0..1500).map(|n| pay(&n.to_string(), [&ann, &shop][n % 2], [&shop, &ann][n % 2], 10));
    let writes = Vec::from_iter(back_and_forth.chain([pay("too much", &ann, &shop, 11)]));

    scene.plan(&[Fault::Keep, Fault::DropReply, Fault::None, Fault::Keep, Fault::Repeat]);
    let results = scene.bank.call("execute_all", json!([writes]));
    let [stamps @ .., last] = &results.as_array().expect("results")[..] else { panic!("{results}") };
    let stamps = Vec::from_iter(stamps.iter().filter_map(Value::as_str));
    assert!(stamps.len() == 1500 && stamps.is_sorted(), "O1: {results}");
    assert_eq!(*last, refused("Insufficient", true));

    scene.bank.done(&write("deposit", json!(["bonus", ann, 100])));
    scene.proxies.deliver_kept();
    assert_eq!(scene.bank.balance(&shop), "0n");

    scene.connect(json!({ "timeout": 0.5 }));
    scene.plan(&[Fault::DropRequest; 100]);
    assert_eq!(each(&scene.bank.call("execute_all", json!([writes])), "error"), ["OutcomeUnknown"; 1501]);
    scene.plan(&[]);
}

fn chaos(scene: &mut Scene) {
    let mut rng = SplitMix64::new(rand::random());
    let name = |number: u64| format!("user{}/CHAOS", number % 6);
    let mut balances = BTreeMap::from_iter((0..6).map(|number| (name(number), 1020)));
    let mut start = Value::Null;
    for name in balances.keys() {
        scene.bank.done(&write("open_account", json!(["open", name])));
        start = scene.bank.done(&write("deposit", json!(["first", name, 20])));
    }
    scene.bank.call_with("follow", json!([]), json!({ "after": start }));
    scene.proxies.plan.lock().chance = Some(SplitMix64::new(rng.next_u64()));

    let mut paid = BTreeSet::new();
    let mut streamed = Vec::new();
    for round in 0..4 {
        let leader = scene.all.leader(if round % 2 == 0 { 1..=3 } else { 4..=6 });
        let payments = Vec::from_iter((0..30).map(|number| {
            let from = rng.below(6);
            (format!("{round}-{number}"), name(from), name(from + 1 + rng.below(5)), 1 + rng.below(25))
        }));
        let writes =
            Vec::from_iter(payments.iter().map(|(key, from, to, amount)| pay(key, from, to, *amount)));

        // The leader dies when the library's second request has reached a proxy.
        let Scene { all, proxies, bank, .. } = scene;
        let goal = proxies.plan.lock().requests.len() + 2;
        let results = std::thread::scope(|scope| {
            scope.spawn(|| {
                crate::support::eventually("a request", || {
                    (proxies.plan.lock().requests.len() >= goal).then_some(())
                });
                all.kill(leader);
            });
            let mut results = Vec::from_iter(writes[..10].iter().map(|write| bank.execute(write)));
            for batch in writes[10..].chunks(10) {
                results.extend(bank.call("execute_all", json!([batch])).as_array().expect("results").clone());
            }
            results
        });

        for ((_, from, to, amount), result) in payments.iter().zip(results) {
            match result.as_str() {
                Some(stamp) => {
                    paid.insert(stamp.to_string());
                    *balances.get_mut(from).expect("an account") -= amount;
                    *balances.get_mut(to).expect("an account") += amount;
                }
                None => assert!(result["final"] == true, "{result}"),
            }
        }
        // Each payment has left one entry: its own, or its cancellation.
        streamed.extend(bank.call("take", json!([30])).as_array().expect("entries").clone());
        all.launch_all(&[leader]);
    }

    // Every refused payment would be covered now.
    scene.proxies.plan.lock().chance = None;
    for name in balances.keys() {
        scene.bank.done(&write("deposit", json!(["second", name, 1000])));
    }
    scene.proxies.deliver_kept();
    for (name, balance) in &balances {
        assert_eq!(scene.bank.balance(name), format!("{balance}n"), "{name}");
    }

    let transfers = streamed.iter().filter(|entry| entry["type"] == "transfer");
    assert_eq!(Vec::from_iter(transfers.filter_map(|entry| entry["stamp"].as_str())), Vec::from_iter(&paid));
    assert!(paid.len() < 120, "no payment was refused");
}

fn restored_stream(scene: &mut Scene) {
    let [ann, shop] = scene.payer_and_shop("BACK", 100);
    let kept = scene.bank.done(&pay("kept", &ann, &shop, 1));
    let copy = scene.all.dir.path().join("copy").display().to_string();
    run(&["backup", "--config", &scene.all.path, "--to", &copy]).with_code(0);
    let lost = scene.bank.done(&pay("lost", &ann, &shop, 2));
    scene.bank.call_with("follow", json!([]), json!({ "after": kept }));
    assert_eq!(each(&scene.bank.call("take", json!([1])), "stamp"), std::slice::from_ref(&lost));

    restore(&mut scene.all, &copy);
    scene.bank.done(&pay("new", &ann, &shop, 3));
    let items = scene.bank.call("take", json!([3]));
    assert_eq!(each(&items, "type"), ["restored", "restore", "transfer"]);
    let backup = items[0]["backup"].as_str();
    assert!(kept.as_str() <= backup && backup < lost.as_str(), "J5: {items}");
}
