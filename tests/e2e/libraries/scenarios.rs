//! What each library has to do. The scenarios share one bank, and each has its own currency.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use shardpaxosbank::internal::sim::workload::SplitMix64;

use super::proxy::Fault;
use super::{Scene, write, write_with};
use crate::export::restore;
use crate::http::client::DESCRIPTION;
use crate::support::processes::Guest;
use crate::support::run;

type Scenario = fn(&mut Scene);

pub(super) const ALL: [(&str, Scenario); 11] = [
    ("every route and every code", every_route_and_code),
    ("wrong arguments send nothing", wrong_arguments),
    ("lost requests and replies", lost_requests_and_replies),
    ("a server that hangs is left", hanging_server),
    ("a refusal is final, or says that it is not", refusals),
    ("a late attempt overtakes the cancellation", late_attempt),
    ("an unknown payment is given up", giving_up),
    ("a shared key pays nothing when it is given up", shared_key),
    ("batches keep their order", batches),
    ("random faults while leaders are killed", chaos),
    ("the stream reports a restore", restored_stream),
];

fn refused(error: &str, is_final: bool) -> Value {
    json!({ "error": error, "code": error.to_uppercase(), "final": is_final })
}

fn each(list: &Value, field: &str) -> Vec<Value> {
    list.as_array().unwrap_or_else(|| panic!("{list}")).iter().map(|item| item[field].clone()).collect()
}

fn pay(key: &str, from: &str, to: &str, amount: u64) -> Value {
    write("transfer", json!([key, from, to, amount]))
}

impl Scene {
    /// Opens the accounts of a payer with `money` and of a shop.
    fn payer_and_shop(&mut self, currency: &str, money: u64) -> [String; 2] {
        let names = ["ann", "shop"].map(|name| format!("{name}/{currency}"));
        for name in &names {
            self.bank.done(&write("open_account", json!(["open", name])));
        }
        self.bank.done(&write("deposit", json!(["salary", names[0], money])));
        names
    }

    fn plan(&self, faults: &[Fault]) {
        self.proxies.plan.lock().faults = faults.iter().copied().collect();
    }

    fn requests(&self) -> usize {
        self.proxies.plan.lock().requests.len()
    }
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

    let routes = DESCRIPTION["paths"].as_object().into_iter().flatten();
    let operations = routes.flat_map(|(_, methods)| methods.as_object().into_iter().flatten());
    let described =
        BTreeSet::from_iter(operations.filter_map(|(_, operation)| operation["operationId"].as_str()));
    assert_eq!(scene.proxies.operations(), described, "a route is missing");
    let used = BTreeSet::from_iter(scene.proxies.plan.lock().requests.iter().map(|(proxy, _)| *proxy));
    assert_eq!(used.len(), 6, "the load is spread");

    let sorted = |codes: &Value| serde_json::from_value::<BTreeSet<String>>(codes.clone()).expect("codes");
    let codes = &DESCRIPTION["components"]["schemas"]["Problem"]["properties"]["code"]["enum"];
    assert_eq!(sorted(&scene.connect(json!({}))), sorted(codes), "a code is missing");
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

    scene.bank.done(&write("deposit", json!(["bonus", ann, 100])));
    scene.proxies.deliver_kept();
    assert_eq!(scene.bank.execute(&order), refused("Cancelled", true));
    let paid = scene.bank.done(&later);
    assert_eq!(scene.bank.execute(&pay("later", &ann, &shop, 11)), refused("IdReused", true));
    // No key can be cancelled on an account that somebody may still open.
    assert_eq!(scene.bank.execute(&pay("k", "nobody/FINAL", &shop, 1)), refused("UnknownAccount", false));

    // The shop owns the key of a refund.
    scene.bank.done(&write("withdraw", json!(["payout", shop, 10])));
    scene.plan(&[Fault::Keep]);
    assert_eq!(scene.bank.execute(&write("reverse", json!(["refund", paid]))), refused("Insufficient", true));
    scene.bank.done(&write("deposit", json!(["float", shop, 50])));
    scene.proxies.deliver_kept();
    assert_eq!(scene.bank.balance(&shop), "50n");
}

fn late_attempt(scene: &mut Scene) {
    let [ann, shop] = scene.payer_and_shop("LATE", 100);
    scene.bank.done(&write_with("hold", json!(["card", ann, shop, 20]), json!({ "ttl": 600 })));
    let capture = write("post_hold", json!(["capture", "card", ann, shop, 20]));

    for (write, is_batched) in
        [(pay("one", &ann, &shop, 1), false), (pay("two", &ann, &shop, 2), true), (capture, false)]
    {
        let mut guest = Guest::of(&scene.all, 1);
        guest.stamp(&format!("FREEZE {shop}"));
        let proxies = scene.proxies.clone();
        let unfreeze = format!("UNFREEZE {shop}");
        *scene.proxies.before_cancel.lock() = Some(Box::new(move || {
            guest.stamp(&unfreeze);
            proxies.deliver_kept();
        }));

        scene.plan(&[Fault::Keep]);
        let result = match is_batched {
            true => scene.bank.call("execute_all", json!([[write]]))[0].take(),
            false => scene.bank.execute(&write),
        };
        assert_eq!(result, scene.bank.done(&write));
    }
    assert_eq!(scene.bank.balance(&shop), "23n");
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

fn shared_key(scene: &mut Scene) {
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
    ] {
        assert_eq!(scene.bank.call("give_up", json!([write])), refused("IdReused", false), "{write}");
    }
    assert_eq!(scene.bank.balance(&shop), "21n");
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
        let Scene { all, proxies, bank } = scene;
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
