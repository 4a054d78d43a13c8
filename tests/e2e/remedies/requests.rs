//! The remedies for single requests whose refusals are not final.

use serde_json::{Value, json};

use super::balance;
use crate::http::client::{Http, Response};
use crate::support::eventually;
use crate::support::processes::{Guest, Processes, name_in};

fn payment(from: &str, to: &str, amount: u64) -> String {
    format!("POST /transactions {}", json!({ "transfers": [{ "from": from, "to": to, "amount": amount }] }))
}

/// Returns the request for the route that a refusal names with this method and ending.
#[track_caller]
fn advised(refusal: &Response, method: &str, ending: &str, account: &str, key: &str) -> String {
    let detail = refusal.body["detail"].as_str().expect("a detail");
    let words: Vec<&str> = detail.split([' ', ';', ',']).collect();
    let route = words.windows(2).find(|pair| pair[0] == method && pair[1].ends_with(ending)).expect(detail);
    let path = route[1].replace("/v1", "").replace("{name}/{currency}", account).replace("{key}", key);
    format!("{method} {path} {{}}")
}

/// A request that keeps its key `k`, and whose first attempt arrives before one of the client's
/// later steps.
struct Delayed {
    http: Http,
    request: String,
    steps_left: Option<usize>,
}

impl Delayed {
    fn new(all: &Processes, request: String, steps: usize) -> Delayed {
        let (route, body) = request.split_at(request.find(" {").expect("a body"));
        let mut body: Value = serde_json::from_str(body).expect("JSON");
        body["keep_key"] = true.into();
        Delayed {
            http: Http::to(&all.config, 1),
            request: format!("{route} {body}"),
            steps_left: Some(steps),
        }
    }

    fn attempt(&mut self) -> Response {
        self.http.keyed("k", &self.request)
    }

    fn step(&mut self, key: &str, request: &str) -> Response {
        if self.steps_left == Some(0) {
            self.attempt();
        }
        self.steps_left = self.steps_left.and_then(|steps| steps.checked_sub(1));
        self.http.keyed(key, request)
    }

    /// Cancels the key, and sends `instead` if that succeeds. The first attempt arrives last at the
    /// latest.
    fn replace(&mut self, cancel: &str, instead: &str) {
        let cancelled = self.step("cancel", cancel);
        if cancelled.status == 200 {
            self.step("other", instead).stamp();
        } else {
            cancelled.assert_refused(409, "IDREUSED");
        }
        self.attempt();
    }
}

fn run_all(all: &Processes, requests: &[String]) {
    let mut guest = Guest::of(all, 1);
    for request in requests {
        guest.stamp(request);
    }
}

#[test]
fn a_refused_payment_is_retried_or_replaced() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let causes = [
        ("INSUFFICIENT", "LIMIT ann 0", "LIMIT ann NONE"),
        ("FROZEN", "FREEZE ann", "UNFREEZE ann"),
        ("FROZEN", "FREEZE shop", "UNFREEZE shop"),
    ];

    let mut run = 0;
    for (code, cause, cure) in causes {
        for (steps, is_replaced) in [(0, false), (1, false), (0, true), (1, true), (2, true)] {
            run += 1;
            let [ann, shop] = ["ann", "shop"].map(|name| format!("{name}{run}/EUR"));
            let named = |request: &str| request.replace("ann", &ann).replace("shop", &shop);
            run_all(&all, &["OPEN ann LIMIT NONE", "OPEN shop", cause].map(named));
            let request = payment(&ann, &shop, 100);
            let mut client = Delayed::new(&all, request.clone(), steps);

            let refusal = client.attempt();
            refusal.assert_refused(422, code);
            assert_eq!(refusal.body["account"], named(cause).split(' ').nth(1).expect("an account"));
            run_all(&all, &[named(cure)]);

            if is_replaced {
                let owner = refusal.body["key_owner"].as_str().expect("an owner");
                assert!(refusal.body["detail"].to_string().contains(&format!("belongs to {owner}")));
                client.replace(
                    &advised(&refusal, "POST", "/cancel", owner, "k"),
                    &payment("world/EUR", &shop, 100),
                );
            } else {
                client.step("k", &request).stamp();
                client.attempt();
            }
            assert_eq!(balance(&all, &shop), 100, "{cause}, {steps}, {is_replaced}");
        }
    }
}

/// A transaction in doubt has locked the customer's money, and its other shard does not answer.
#[test]
fn a_temporary_error_and_an_unknown_outcome_are_retried_under_their_keys() {
    let all = Processes::builder().clusters(3).servers(1).start();
    let [ann, shop] = [1, 2].map(|shard| name_in(&all, shard));
    run_all(&all, &[format!("OPEN {ann} LIMIT 100"), format!("OPEN {shop}")]);
    let [mut first, mut second] = [1, 1].map(|server| Http::to(&all.config, server));
    let requests = [("doubt", payment(&ann, &shop, 100)), ("locked", payment(&ann, "world/EUR", 100))];
    first.keyed("warm", &payment("world/EUR", &shop, 1)).stamp();

    all.process(2).signal(libc::SIGSTOP);
    let unknown = first.keyed(requests[0].0, &requests[0].1);
    let refusal = second.keyed(requests[1].0, &requests[1].1);
    assert_eq!(unknown.status, 504, "{unknown:?}");
    refusal.assert_refused(503, "LOCKED");
    for response in [unknown, refusal] {
        let detail = response.body["detail"].as_str().expect("a detail");
        assert!(detail.contains("the same Idempotency-Key") && !detail.contains("ID"), "{detail}");
    }

    all.process(2).signal(libc::SIGCONT);
    run_all(&all, &[format!("LIMIT {ann} NONE")]);
    for (key, request) in requests.iter().chain(&requests) {
        eventually("a stamp", || (first.keyed(key, request).status == 201).then_some(()));
    }
    assert_eq!([balance(&all, &ann), balance(&all, &shop)], [-200, 101]);
}

#[test]
fn a_key_of_an_account_that_was_never_opened_is_cancelled() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    for steps in 0..=4 {
        let ann = format!("ann{steps}/EUR");
        let deposit = payment("world/EUR", &ann, 100);
        let cancel = format!("POST /accounts/{ann}/keys/k/cancel {{}}");
        let mut client = Delayed::new(&all, deposit.clone(), steps);
        client.attempt().assert_refused(422, "UNKNOWNACCOUNT");

        let refusal = client.step("cancel", &cancel);
        refusal.assert_refused(404, "UNKNOWNACCOUNT");
        assert!(refusal.body["detail"].to_string().contains("the key is not cancelled"), "{refusal:?}");
        client.step("open", &advised(&refusal, "PUT", "{currency}", &ann, "k")).stamp();
        client.replace(&cancel, &deposit);
        assert_eq!(balance(&all, &ann), 100, "{steps}");
    }
}

/// The first payment has the order of transfers that once stood in the recipe for a bonus. The
/// second one has come from an escrow account that is closed.
#[test]
fn a_refused_reversal_is_replaced_by_a_transfer() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let stories = [
        (
            "TRANSACT ann KEY pay TRANSFER other ann 600 TRANSFER ann shop 600",
            "FREEZE shop",
            "UNFREEZE shop",
            "ann",
        ),
        (
            "TRANSFER other shop 600 KEY pay",
            "DEPOSIT other 600 KEY fill|CLOSE other",
            "UNFREEZE shop",
            "shop",
        ),
    ];

    let mut run = 0;
    for (pay, causes, cure, owner) in stories {
        for steps in 0..=2 {
            run += 1;
            let [ann, shop, other] = ["ann", "shop", "other"].map(|name| format!("{name}{run}/EUR"));
            let named =
                |request: &str| request.replace("ann", &ann).replace("shop", &shop).replace("other", &other);
            run_all(&all, &["OPEN ann", "OPEN shop LIMIT NONE", "OPEN other LIMIT NONE"].map(named));
            let paid = Guest::of(&all, 1).stamp(&named(pay));
            run_all(&all, &Vec::from_iter(causes.split('|').map(named)));

            let mut client = Delayed::new(&all, format!("POST /transactions/{paid}/reverse {{}}"), steps);
            let refusal = client.attempt();
            assert_eq!(
                (refusal.status, &refusal.body["key_owner"]),
                (422, &json!(named(owner))),
                "{refusal:?}"
            );
            let over_resp = Guest::of(&all, 1).ask(&format!("REVERSE {paid} KEY k KEEPKEY"));
            assert!(over_resp.contains(&format!("belongs to {}", named(owner))), "{over_resp}");
            run_all(&all, &[named(cure)]);

            client.replace(
                &advised(&refusal, "POST", "/cancel", &named(owner), "k"),
                &payment(&shop, &ann, 600),
            );
            assert_eq!(balance(&all, &shop), 0, "{pay}, {steps}");
        }
    }
}

#[test]
fn a_capture_above_its_hold_is_lowered_or_replaced() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    for steps in 0..=3 {
        let [ann, shop] = ["ann", "shop"].map(|name| format!("{name}{steps}/EUR"));
        let named = |request: &str| request.replace("ann", &ann).replace("shop", &shop);
        run_all(&all, &["OPEN ann LIMIT NONE", "OPEN shop", "HOLD ann shop 100 KEY h TTL 3600"].map(named));
        let capture =
            |amount: u64| format!("POST /accounts/{ann}/holds/h/post {}", json!({ "amount": amount }));
        let mut client = Delayed::new(&all, capture(100), steps);

        let refusal = Delayed::new(&all, capture(101), 0).attempt();
        refusal.assert_refused(422, "ABOVEHOLD");
        client.replace(&advised(&refusal, "POST", "/void", &ann, "h"), &payment(&ann, &shop, 100));
        assert_eq!(balance(&all, &shop), 100, "{steps}");
    }
}

/// A capture may lack a key of its own, and then no cancellation stops it.
#[test]
fn a_refused_capture_is_replaced_after_a_void() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    for steps in 0..=2 {
        let [ann, shop] = ["ann", "shop"].map(|name| format!("{name}{steps}/EUR"));
        let named = |request: &str| request.replace("ann", &ann).replace("shop", &shop);
        let setup = ["OPEN ann LIMIT NONE", "OPEN shop", "HOLD ann shop 100 KEY h TTL 3600", "FREEZE shop"];
        run_all(&all, &setup.map(named));
        let mut client = Delayed::new(&all, format!("POST /accounts/{ann}/holds/h/post {{}}"), steps);

        let refusal = client.attempt();
        refusal.assert_refused(422, "FROZEN");
        assert!(!refusal.body["detail"].to_string().contains("/cancel"), "{refusal:?}");
        let over_resp = Guest::of(&all, 1).ask(&named("POST ann shop 100 KEY h"));
        assert!(over_resp.contains("VOID") && !over_resp.contains("with CANCEL"), "{over_resp}");
        run_all(&all, &[named("UNFREEZE shop")]);

        client.replace(&advised(&refusal, "POST", "/void", &ann, "h"), &payment(&ann, &shop, 100));
        assert_eq!(balance(&all, &shop), 100, "{steps}");
    }
}
