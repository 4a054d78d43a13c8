//! The scenarios for the ways in which programs use a library, and for what lies between them and
//! the bank.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};

use super::proxy::Fault;
use super::scenarios::{each, pay, refused};
use super::{Library, Scene, write};
use crate::support::eventually;
use crate::support::processes::{Guest, name_in};

/// A call with this timeout, or with this wait for new entries, outlasts the test.
const FOR_EVER: u64 = 300;

fn executing(write: Value) -> Value {
    json!(["execute", [write], {}])
}

/// The line of a read whose first attempt outlasts the test, if its proxy hangs.
fn endless_read() -> Value {
    json!(["journal", [], { "wait": FOR_EVER, "timeout": FOR_EVER }])
}

impl Scene {
    fn await_requests(&self, count: usize) {
        eventually("requests", || (self.requests() >= count).then_some(()));
    }

    /// Checks that each stamp is that of the payment under its key.
    fn assert_booked(&mut self, payer: &str, keys: &[String], stamps: &[Value]) {
        let lines = self.bank.call_with("statement", json!([payer]), json!({ "page_size": 1000 }));
        let pairs = |keys: Vec<Value>, stamps: Vec<Value>| {
            BTreeSet::from_iter(keys.iter().zip(stamps).map(|(key, stamp)| format!("{key} {stamp}")))
        };
        let booked = pairs(each(&lines, "key"), each(&lines, "stamp"));
        let reported = pairs(keys.iter().map(|key| json!(key)).collect(), stamps.to_vec());
        assert_eq!((stamps.len(), reported.difference(&booked).next()), (keys.len(), None));
    }
}

pub(super) fn empty_filters(scene: &mut Scene) {
    let before = scene.requests();
    for nothing in [Value::Null, json!({ "undefined": true })] {
        let mut lines = vec![
            json!(["sum", [nothing], {}]),
            json!(["balances", [["ann/EUR", nothing]], {}]),
            json!(["account", [nothing], {}]),
            json!(["lookup", ["ann/EUR", nothing], {}]),
            json!(["hold", ["ann/EUR", nothing], {}]),
            json!(["entry", [nothing], {}]),
            json!(["accounts", [], { "metadata": { "customer": nothing } }]),
            json!(["find", [], { "ref": "order", "metadata": { "customer": nothing } }]),
            executing(json!({ "write": ["post_hold", ["k", "card", "ann/EUR"], { "amount": nothing }] })),
        ];
        for (name, arguments, filters) in [
            ("accounts", json!([]), &["prefix", "currency", "metadata", "at"][..]),
            ("find", json!([]), &["ref", "metadata", "since"]),
            ("holds", json!([]), &["account"]),
            ("statement", json!(["ann/EUR"]), &["since", "until"]),
            ("journal", json!([]), &["until"]),
            ("books", json!([]), &["currency", "at"]),
            ("balances", json!([["ann/EUR"]]), &["at"]),
            ("sum", json!(["ann"]), &["at"]),
        ] {
            lines.extend(filters.iter().map(|filter| json!([name, arguments, { *filter: nothing }])));
        }

        for line in lines {
            scene.bank.send(&line);
            assert_eq!(scene.bank.result(), json!({ "error": "argument" }), "{line}");
        }
    }

    // In Python, this removes the name.
    if scene.library == Library::TypeScript {
        let edit = write("edit_metadata", json!(["k", "ann/EUR", { "tier": { "undefined": true } }]));
        assert_eq!(scene.bank.execute(&edit), json!({ "error": "argument" }));
    }
    assert_eq!(scene.requests(), before);
}

pub(super) fn long_names(scene: &mut Scene) {
    // Each has 128 bytes, and nearly all of them are escaped in a URL.
    let names = Vec::from_iter((0..1000).map(|number| format!("{}{number:03}/LONG", "é".repeat(60))));
    let openings = Vec::from_iter(names.iter().map(|name| write("open_account", json!(["open", name]))));
    scene.bank.call("execute_all", json!([openings]));

    let answer = scene.bank.call("balances", json!([names]));
    assert!(names.iter().all(|name| answer["balances"][name] == "0n"), "{answer}");
}

pub(super) fn foreign_replies(scene: &mut Scene) {
    let [ann, shop] = scene.payer_and_shop("PROXY", 100);
    let foreign = [
        (429, r#"{"code": "RATE_LIMITED"}"#),
        (429, r#"{"status": 429, "title": "Too Many Requests", "code": "LIMIT", "detail": "slow down"}"#),
        (422, r#"{"code": "INSUFFICIENT", "detail": "quota", "final": true}"#),
        (403, r#"{"code": ["NOPERM"], "detail": null, "status": 403, "outcome": "not-done"}"#),
        (302, r#"{"stamp": "1798236286123-145600000002"}"#),
        (200, r#"{"status": "queued"}"#),
        (200, r#"{"stamp": "today", "data": [{"stamp": 1}], "next": null, "responses": []}"#),
        (200, r#"{"data": [], "responses": [{"status": 201, "body": {}}]}"#),
        (200, "null"),
        (200, "[1"),
    ];

    let card = json!({ "write": ["hold", ["card", ann, shop, 1], { "ttl": 600 }] });
    let stamp = scene.bank.done(&card);
    let lines = [
        executing(card.clone()),
        json!(["execute_all", [[card]], {}]),
        json!(["give_up", [card], {}]),
        json!(["account", [ann], {}]),
        json!(["hold", [ann, "card"], {}]),
        json!(["entry", [stamp], {}]),
        json!(["lookup", [ann, "card"], {}]),
        json!(["statement", [ann], {}]),
        json!(["accounts", [], { "currency": "PROXY" }]),
        json!(["balances", [[ann]], { "at": stamp }]),
        json!(["books", [], { "at": stamp }]),
        json!(["sum", ["ann"], { "at": stamp }]),
        json!(["description", [], {}]),
    ];
    for line in lines {
        scene.bank.send(&line);
        let expected = scene.bank.result();
        let faults = foreign.map(|(status, body)| Fault::Answer(status, body));
        for fault in faults.into_iter().chain([Fault::Chunks]) {
            scene.plan(&[fault]);
            scene.bank.send(&line);
            assert_eq!(scene.bank.result(), expected, "{line} after {fault:?}");
        }
    }
}

pub(super) fn stray_reply(scene: &mut Scene) {
    let [ann, shop] = scene.payer_and_shop("STRAY", 100);
    scene.bank.call("connect", json!([scene.proxies.urls[0]]));
    scene.plan(&[Fault::ReplyTwice]);

    let keys = ["one", "two", "three"].map(String::from);
    let stamps = keys.each_ref().map(|key| scene.bank.done(&pay(key, &ann, &shop, 1)));
    scene.assert_booked(&ann, &keys, &stamps);
}

pub(super) fn hung_stream(scene: &mut Scene) {
    let [ann, shop] = scene.payer_and_shop("FOLLOW", 100);
    let mut guest = Guest::of(&scene.all, 1);
    let mut pay = |number: u64| guest.stamp(&format!("TRANSFER {ann} {shop} 1 KEY {number}")).to_string();
    scene.bank.call_with("follow", json!([]), json!({ "after": pay(0) }));

    let before = scene.requests();
    scene.plan(&[Fault::None, Fault::None, Fault::Hang]);
    for number in 1..=5 {
        let stamp = pay(number);
        assert_eq!(each(&scene.bank.call("take", json!([1])), "stamp"), [stamp]);
    }

    // The stream has met no other server than its own, and has given that one only a second more.
    let plan = scene.proxies.plan.lock();
    let [(first, _), (second, _), (hung, request), later @ ..] = &plan.requests[before..] else {
        panic!("too few requests")
    };
    assert!(first == hung && second == hung && later.iter().all(|(proxy, _)| proxy != hung));
    assert!(request.contains("wait=1000&"), "{request}");
}

pub(super) fn deadlines(scene: &mut Scene) {
    let [ann, shop] = scene.payer_and_shop("SLOW", 10_000);
    let order = pay("order", &ann, &shop, 1);
    let short = json!({ "timeout": 0.3 });
    scene.connect(json!({ "timeout": FOR_EVER }));
    scene.plan(&[Fault::Trickle; 100]);

    for (name, arguments, error) in [
        ("execute", json!([order]), "OutcomeUnknown"),
        ("give_up", json!([order]), "OutcomeUnknown"),
        ("account", json!([ann]), "Unavailable"),
        ("statement", json!([ann]), "Unavailable"),
    ] {
        assert_eq!(scene.bank.call_with(name, arguments, short.clone())["error"], error, "{name}");
    }
    scene.bank.call_with("follow", json!([]), short.clone());
    assert_eq!(scene.bank.call("take", json!([1]))["error"], "Unavailable");

    // The deadline also holds for a call that waits for its turn.
    scene.connect(json!({ "connections": 1 }));
    let before = scene.requests();
    scene.bank.call("start", json!([endless_read()]));
    scene.await_requests(before + 1);
    let waiting = scene.bank.call_with("journal", json!([]), json!({ "wait": 1, "timeout": 0.3 }));
    assert_eq!((&waiting["error"], scene.requests()), (&json!("Unavailable"), before + 1));

    // Each of three batches would meet the deadline, and none waits for the long read.
    scene.plan(&[Fault::Delay(Duration::from_millis(500)); 3]);
    let writes = Vec::from_iter((0..2001).map(|number| pay(&number.to_string(), &ann, &shop, 1)));
    let results = scene.bank.call_with("execute_all", json!([writes]), json!({ "timeout": 2.9 }));
    assert_eq!(results[2000]["error"], "OutcomeUnknown");
    scene.plan(&[]);
    scene.bank.done(&order);
    scene.bank.call("close", json!([]));
    scene.bank.call("join", json!([]));
}

pub(super) fn close(scene: &mut Scene) {
    let order = pay("order", "ann/CLOSE", "shop/CLOSE", 1);
    scene.connect(json!({ "timeout": FOR_EVER, "connections": 2 }));
    scene.bank.call("follow", json!([]));
    scene.plan(&[Fault::Hang; 1000]);

    let before = scene.requests();
    scene.bank.call("start", json!([endless_read(), ["take", [1], {}]]));
    scene.await_requests(before + 2);
    scene.bank.call("start", json!(vec![executing(order.clone()); 10]));
    scene.await_requests(before + 4);
    scene.bank.call("close", json!([]));

    let closed = |error: &str| json!({ "error": error, "detail": "the client is closed" });
    let mut expected = vec![closed("Unavailable"), json!([])];
    expected.resize(12, closed("OutcomeUnknown"));
    assert_eq!(scene.bank.call("join", json!([])), json!(expected));
    assert_eq!(scene.bank.execute(&order), closed("OutcomeUnknown"));
    scene.proxies.deliver_kept();
}

pub(super) fn cancellation(scene: &mut Scene) {
    // A thread cannot be cancelled.
    if scene.library == Library::Python {
        return;
    }
    let [ann, shop] = scene.payer_and_shop("CANCEL", 100);
    scene.plan(&[Fault::Trickle; 10_000]);

    // The calls are cancelled while they connect, wait for a turn, and wait for a reply.
    for sent in [0, 1, 20, 64, 64] {
        let before = scene.requests();
        scene.bank.call("start", json!(vec![executing(pay("stalled", &ann, &shop, 1)); 300]));
        scene.await_requests(before + sent);
        scene.bank.call("cancel", json!([]));
        assert_eq!(each(&scene.bank.call("join", json!([])), "error"), ["interrupted"; 300]);
    }

    scene.plan(&[]);
    let stamp = scene.bank.done(&pay("order", &ann, &shop, 1));
    scene.assert_booked(&ann, &["order".into()], &[stamp]);
}

pub(super) fn signals(scene: &mut Scene) {
    // With an event loop, a handler runs between the calls' steps, like any other task.
    if scene.library != Library::Python {
        return;
    }
    let [ann, shop] = scene.payer_and_shop("SIGNAL", 100);
    scene.bank.call_with("connect", json!([scene.proxies.urls[0]]), json!({ "connections": 1 }));
    let signalled = |scene: &mut Scene, line: Value, signal: i32| {
        let before = scene.requests();
        scene.plan(&[Fault::Trickle; 100]);
        scene.bank.send(&line);
        scene.await_requests(before + 1);
        scene.bank.0.signal(signal);
        let result = scene.bank.result();
        scene.plan(&[]);
        result
    };

    let interrupted = signalled(scene, executing(pay("stalled", &ann, &shop, 1)), libc::SIGUSR1);
    assert_eq!(interrupted["error"], "interrupted");
    let stamp = scene.bank.done(&pay("order", &ann, &shop, 1));
    scene.assert_booked(&ann, &["order".into()], &[stamp]);
    assert_eq!(signalled(scene, endless_read(), libc::SIGUSR2)["detail"], "the client is closed");
}

pub(super) fn forks(scene: &mut Scene) {
    // Node.js starts its children anew.
    if scene.library == Library::TypeScript {
        return;
    }
    scene.bank.call("connect", json!([scene.proxies.urls[0]]));
    let [ann, shop] = scene.payer_and_shop("FORK", 1000);
    let mut keys = Vec::from_iter((0..100).map(|number| number.to_string()));
    let lines = Vec::from_iter(keys.iter().map(|key| executing(pay(key, &ann, &shop, 1))));

    let children = scene.bank.call("fork", json!(Vec::from_iter(lines.chunks(25))));
    let children: Vec<Vec<Value>> = serde_json::from_value(children).expect("results");
    let mut stamps = children.concat();
    keys.push("parent".into());
    stamps.push(scene.bank.done(&pay("parent", &ann, &shop, 1)));
    scene.assert_booked(&ann, &keys, &stamps);
}

pub(super) fn event_loops(scene: &mut Scene) {
    if scene.library != Library::Asyncio {
        return;
    }
    scene.bank.call("connect", json!([scene.proxies.urls[0]]));
    let [ann, shop] = scene.payer_and_shop("LOOPS", 1000);
    let keys = Vec::from_iter((0..200).map(|number| number.to_string()));
    let lines = Vec::from_iter(keys.iter().map(|key| executing(pay(key, &ann, &shop, 1))));

    // One loop runs all the time, and a hundred others begin and end beside it.
    scene.bank.call("start", json!(lines[..100]));
    let later = scene.bank.call("in_new_loops", json!(lines[100..]));
    let parts = json!([scene.bank.call("join", json!([])), later]);
    let parts: Vec<Vec<Value>> = serde_json::from_value(parts).expect("results");
    scene.assert_booked(&ann, &keys, &parts.concat());
}

pub(super) fn concurrent_payments(scene: &mut Scene) {
    let [ann, shop] = scene.payer_and_shop("CROWD", 10_000);
    let keys = Vec::from_iter((0..10_000).map(|number| number.to_string()));
    let open_before = scene.proxies.plan.lock().restart_count();

    scene.bank.call("start", keys.iter().map(|key| executing(pay(key, &ann, &shop, 1))).collect());
    let stamps = scene.bank.call("join", json!([]));
    scene.assert_booked(&ann, &keys, stamps.as_array().expect("results"));
    assert_eq!(scene.bank.balance(&shop), "10000n");

    // 64 are busy and about as many idle. A proxy notices late that one has been closed.
    let most = scene.proxies.plan.lock().most_connections - open_before;
    assert!(most <= 256, "{most} connections");
}

pub(super) fn events_and_replays(scene: &mut Scene) {
    let [ann, shop] = scene.payer_and_shop("LOG", 100);
    let [order, other] = ["order", "other"].map(|key| pay(key, &ann, &shop, 1));
    let before = scene.requests();
    scene.bank.call("listen", json!([]));
    scene.plan(&[Fault::Answer(429, "{}")]);
    let receipt = scene.bank.call("submit", json!([order]));
    let events = scene.bank.call("events", json!([]));

    let event = |attempt: usize, has_failed: bool| {
        let server = &scene.proxies.urls[scene.proxies.plan.lock().requests[before + attempt - 1].0];
        let cause = has_failed.then(|| format!("{server}: a reply with the status 429 is not the bank's"));
        json!({
            "method": "POST", "path": "/v1/transactions", "key": "order", "server": server,
            "attempt": format!("{attempt}n"), "cause": cause,
        })
    };
    assert_eq!(events, json!([event(1, false), event(1, true), event(2, false)]));

    assert_eq!(receipt["replayed"], false);
    let replay = json!({ "stamp": receipt["stamp"], "replayed": true });
    assert_eq!(scene.bank.call("submit", json!([order])), replay);
    let receipts = scene.bank.call("submit_all", json!([[order, other]]));
    assert_eq!([&receipts[0], &receipts[1]["replayed"]], [&replay, &json!(false)]);
}

pub(super) fn slow_shard(scene: &mut Scene) {
    let [near, far] = [1, 2].map(|shard| name_in(&scene.all, shard));
    for account in [&near, &far] {
        scene.bank.done(&write("open_account", json!(["open", account])));
    }
    scene.bank.call_with("connect", json!([scene.proxies.urls[..3]]), json!({ "timeout": 120 }));

    // If the batch is sent again, its first write finds the money of the second.
    let writes = [
        write("withdraw", json!(["early", near, 5])),
        write("deposit", json!(["salary", near, 5])),
        write("deposit", json!(["slow", far, 5])),
    ];
    let signal = |scene: &Scene, signal| (4..=6).for_each(|server| scene.all.process(server).signal(signal));
    let before = scene.requests();
    signal(scene, libc::SIGSTOP);
    scene.bank.send(&json!(["execute_all", [writes], { "keep_key": true }]));
    scene.await_requests(before + 3);
    signal(scene, libc::SIGCONT);

    let results = scene.bank.result();
    assert_eq!(results[0], refused("Insufficient", false));
    assert!(results[1].is_string() && results[2].is_string(), "{results}");

    // This deadline is shorter than the time that a slow server gets.
    scene.plan(&[Fault::Hang; 2]);
    let results = scene.bank.call_with("execute_all", json!([writes]), json!({ "timeout": 34 }));
    assert!(results[0].is_string(), "{results}");
    scene.proxies.deliver_kept();
}
