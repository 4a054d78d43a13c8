//! Every write has a key that can be retried, looked up and cancelled, at every door (L10).

use std::assert_matches;
use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use shardpaxosbank::client::{Bank, Error};
use shardpaxosbank::internal::grammar::names_of_writes;
use shardpaxosbank::ledger::{Account, Amount, Cause, Direction, Limit, Request, Stamp};
use shardpaxosbank::types::ShardId;

use crate::http::client::{DESCRIPTION, Http, Response, encode, operation};
use crate::support::LIMIT;
use crate::support::processes::{Guest, Processes};

const KEY: &str = "own";
/// The server that gets the attempts. None of the accounts is in its shard.
const GATEWAY: usize = 3;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Door {
    Resp,
    Http,
    Library,
}

/// One write under [`KEY`], in the form for each door.
struct Write {
    resp: String,
    http: String,
    request: Request,
}

/// The accounts of one case. `payer` has money, and has reserved some under `card` for `shop`, whom
/// it has also `paid`. `empty` has nothing, and `unopened` does not exist.
struct Stage {
    payer: Account,
    shop: Account,
    empty: Account,
    unopened: Account,
    paid: Stamp,
}

/// The commands that cannot honour [`KEY`], so that they have to refuse it.
const REFUSING: [&str; 3] = ["open", "cancel", "session"];

/// Returns the write with this name in the table of commands.
fn write(name: &str, stage: &Stage, bank: &Bank) -> Write {
    let Stage { payer: a, shop: b, empty: e, unopened: u, paid } = stage;
    let five = Amount(5);
    let pay = |from: &Account, to: &Account| {
        let transfers = json!({ "transfers": [{ "from": from, "to": to, "amount": 5 }] });
        (format!("POST /transactions {transfers}"), Request::transfer(KEY, from, to, five))
    };
    let (resp, (http, request)) = match name {
        "transfer" => (format!("TRANSFER {a} {b} 5"), pay(a, b)),
        "transact" => (format!("TRANSACT {a} TRANSFER {a} {b} 5"), pay(a, b)),
        "deposit" => (format!("DEPOSIT {a} 5"), pay(&a.world(), a)),
        "withdraw" => (format!("WITHDRAW {a} 5"), pay(a, &a.world())),
        "hold" => {
            let http = format!("POST /holds {}", json!({ "from": a, "to": b, "amount": 5, "ttl": 900 }));
            let request = Request::hold(KEY, a, b, five, Duration::from_secs(900));
            (format!("HOLD {a} {b} 5 TTL 900"), (http, request))
        }
        "post" => {
            let http = format!(r#"POST /accounts/{a}/holds/card/post {{"amount":5}}"#);
            (format!("POST {a} {b} 5 HOLD card"), (http, Request::post("card", a, b, five)))
        }
        "void" => {
            let http = format!("POST /accounts/{a}/holds/card/void");
            (format!("VOID {a} HOLD card"), (http, Request::void("card", a)))
        }
        "reverse" => {
            let http = format!("POST /transactions/{paid}/reverse");
            (format!("REVERSE {paid}"), (http, bank.reversal(*paid).expect("a payment")))
        }
        "cancel" => {
            let http = format!("POST /accounts/{a}/keys/other/cancel");
            (format!("CANCEL {a} KEY other"), (http, Request::cancel("other", a)))
        }
        "open" => (format!("OPEN {u}"), (format!("PUT /accounts/{u}"), Request::open(u, Limit::ZERO))),
        "limit" => {
            let http = format!(r#"POST /accounts/{a}/limit {{"limit":5}}"#);
            (format!("LIMIT {a} 5"), (http, Request::limit(a, Limit::of(five))))
        }
        "freeze" => {
            let http = format!("POST /accounts/{a}/freeze");
            (format!("FREEZE {a}"), (http, Request::freeze(a, Direction::Both)))
        }
        "unfreeze" => {
            (format!("UNFREEZE {a}"), (format!("POST /accounts/{a}/unfreeze"), Request::unfreeze(a)))
        }
        "metadata" => {
            let http = format!(r#"POST /accounts/{a}/metadata {{"metadata":{{"tier":"gold"}}}}"#);
            (
                format!("METADATA {a} META tier gold"),
                (http, Request::edit_metadata(a).metadata("tier", "gold")),
            )
        }
        "close" => (format!("CLOSE {e}"), (format!("POST /accounts/{e}/close"), Request::close(e))),
        _ => panic!("nothing checks the keys of the write {name}"),
    };
    Write { resp: format!("{resp} KEY {KEY}"), http, request: request.request_key(KEY) }
}

/// What a door answers to a write.
#[derive(Clone, PartialEq, Debug)]
enum Answer {
    Done(Stamp),
    /// HTTP and ordered calls mark a retry.
    Repeated(Stamp),
    Refused(String),
}

impl Answer {
    fn of_resp(reply: &str) -> Answer {
        let code = || reply.trim_start_matches('-').split(' ').next().unwrap_or_default().into();
        reply.parse().map_or_else(|_| Answer::Refused(code()), Answer::Done)
    }

    fn of_http(response: &Response) -> Answer {
        match (response.body["code"].as_str(), response.header("Idempotent-Replayed")) {
            (Some(code), _) => Answer::Refused(code.into()),
            (None, None) => Answer::Done(response.stamp().parse().expect("a stamp")),
            (None, Some(_)) => Answer::Repeated(response.stamp().parse().expect("a stamp")),
        }
    }

    fn refused(code: &str) -> Answer {
        Answer::Refused(code.into())
    }
}

struct Doors {
    all: Processes,
    bank: Bank,
    /// The number of names that have been tried.
    names: u64,
}

impl Doors {
    fn start() -> Doors {
        let all = Processes::builder().clusters(3).servers(1).start();
        let bank = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
        Doors { all, bank, names: 0 }
    }

    fn new_name(&mut self, shard: u16) -> Account {
        loop {
            self.names += 1;
            let account: Account = format!("user{}/EUR", self.names).parse().expect("a name");
            if account.home(&self.all.topology().placement()) == Some(ShardId(shard)) {
                return account;
            }
        }
    }

    fn stage(&mut self) -> Stage {
        let [payer, shop, empty, unopened] = [1, 2, 1, 2].map(|shard| self.new_name(shard));
        let results = self.bank.execute_in_order([
            Request::open(&payer, Limit::ZERO),
            Request::open(&shop, Limit::ZERO),
            Request::open(&empty, Limit::ZERO),
            Request::deposit("salary", &payer, Amount(100)),
            Request::hold("card", &payer, &shop, Amount(40), Duration::from_secs(900)),
            Request::transfer("order", &payer, &shop, Amount(7)),
        ]);
        let stamps: Vec<Stamp> =
            results.into_iter().map(|result| result.expect("it is allowed").stamp).collect();
        Stage { payer, shop, empty, unopened, paid: stamps[5] }
    }

    /// Returns each write with each door that takes its key, on accounts of its own.
    fn cases(&mut self, doors: &[Door]) -> Vec<(Door, Write)> {
        let mut cases = Vec::new();
        for name in names_of_writes().filter(|name| *name != "session") {
            for door in doors.iter().filter(|door| **door != Door::Resp || !REFUSING.contains(&name)) {
                let stage = self.stage();
                cases.push((*door, write(name, &stage, &self.bank)));
            }
        }
        cases
    }

    fn send(&self, door: Door, write: &Write) -> Answer {
        match door {
            Door::Resp => Answer::of_resp(&Guest::of(&self.all, GATEWAY).ask(&write.resp)),
            Door::Http => Answer::of_http(&Http::to(&self.all.config, GATEWAY).keyed(KEY, &write.http)),
            Door::Library => match self.bank.execute_in_order([write.request.clone()]).remove(0) {
                Ok(executed) if executed.is_repeated => Answer::Repeated(executed.stamp),
                Ok(executed) => Answer::Done(executed.stamp),
                Err(Error::Declined { cause: Cause::Cancelled, .. }) => Answer::refused("CANCELLED"),
                Err(error) => Answer::Refused(error.to_string()),
            },
        }
    }

    /// Cancels the key at another server. HTTP gets it in quotes, which a header may have, too.
    fn cancel(&self, door: Door, write: &Write) -> Answer {
        let owner = write.request.account();
        if door != Door::Http {
            return Answer::of_resp(&Guest::of(&self.all, 1).ask(&format!("CANCEL {owner} KEY {KEY}")));
        }
        let request = format!("POST /accounts/{owner}/keys/%22{KEY}%22/cancel");
        Answer::of_http(&Http::to(&self.all.config, 1).ask(&request))
    }

    /// Cancels a key that nothing has used. Only an account that exists has keys.
    fn cancel_unused(&self, door: Door, write: &Write) -> Stamp {
        if self.bank.account(write.request.account()).is_err() {
            assert_eq!(self.cancel(door, write), Answer::refused("UNKNOWNACCOUNT"));
            self.bank.execute(Request::open(write.request.account(), Limit::ZERO)).expect("it opens");
        }
        match self.cancel(door, write) {
            Answer::Done(stamp) => stamp,
            other => panic!("{door:?}: the key of {} gives {other:?}", write.request),
        }
    }

    fn look_up(&self, write: &Write) -> Vec<Stamp> {
        let lines = self.bank.lookup_key(write.request.account(), KEY).expect("an account");
        lines.iter().map(|line| line.stamp).collect()
    }
}

#[test]
fn the_cases_have_every_write_of_the_commands_and_of_the_description() {
    let mut doors = Doors::start();
    let stage = doors.stage();
    let mut covered = BTreeSet::new();
    for name in names_of_writes() {
        let resp = if name == "session" {
            format!("SESSION KEY {KEY}")
        } else {
            let write = write(name, &stage, &doors.bank);
            covered.insert(operation(&write.http)["operationId"].to_string());
            write.resp
        };
        if REFUSING.contains(&name) {
            assert_eq!(
                Answer::of_resp(&Guest::of(&doors.all, 1).ask(&resp)),
                Answer::refused("ERR"),
                "{resp}"
            );
        }
    }
    let paths = DESCRIPTION["paths"].as_object().expect("paths").values();
    let methods = paths.flat_map(|path| path.as_object().expect("methods"));
    let writes = methods.filter(|(method, _)| *method != "get").map(|(_, write)| write);
    // A batch only carries other writes, each with its own key.
    let writes = writes.filter(|write| write["operationId"] != "runBatch");
    for write in writes.clone() {
        assert!(write["parameters"].to_string().contains("Key\""), "{write} describes no Idempotency-Key");
    }
    assert_eq!(writes.map(|write| write["operationId"].to_string()).collect::<BTreeSet<_>>(), covered);
}

#[test]
fn a_write_that_is_done_can_be_retried_and_looked_up_but_not_cancelled() {
    let mut doors = Doors::start();
    for (door, write) in doors.cases(&[Door::Resp, Door::Http, Door::Library]) {
        let case = format!("L10: {door:?}, {}", write.request);
        let first = doors.send(door, &write);
        let Answer::Done(stamp) = first else { panic!("{case}: {first:?}") };
        assert_eq!(doors.cancel(door, &write), Answer::refused("IDREUSED"), "{case}");
        assert_eq!(doors.look_up(&write), [stamp], "{case}");
        let marked = if door == Door::Resp { first } else { Answer::Repeated(stamp) };
        assert_eq!(doors.send(door, &write), marked, "{case}");
    }
}

#[test]
fn nothing_happens_under_a_cancelled_key() {
    let mut doors = Doors::start();
    for (door, write) in doors.cases(&[Door::Resp, Door::Http, Door::Library]) {
        let cancelled = doors.cancel_unused(door, &write);
        assert_eq!(
            doors.send(door, &write),
            Answer::refused("CANCELLED"),
            "L10: {door:?}, {}",
            write.request
        );
        assert_eq!(doors.look_up(&write), [cancelled], "L10: {door:?}, {}", write.request);
    }
}

#[test]
fn an_attempt_that_wakes_after_the_cancellation_does_nothing() {
    let mut doors = Doors::start();
    let cases = doors.cases(&[Door::Resp, Door::Http]);
    let connect = |_| (Guest::of(&doors.all, GATEWAY), Http::to(&doors.all.config, GATEWAY));
    let mut connections: Vec<(Guest, Http)> = cases.iter().map(connect).collect();
    // The first server has to know the rules of all shards before one of them stalls.
    Guest::of(&doors.all, 1).ask("BOOKS");
    doors.all.process(GATEWAY).signal(libc::SIGSTOP);
    let mut cancellations = Vec::new();
    for ((door, write), (guest, http)) in cases.iter().zip(&mut connections) {
        match door {
            Door::Resp => guest.send(&write.resp),
            _ => _ = http.send(&encode(&write.http, &[&format!("Idempotency-Key: \"{KEY}\"")])),
        }
        cancellations.push(doors.cancel_unused(*door, write));
    }
    doors.all.process(GATEWAY).signal(libc::SIGCONT);
    for (((door, write), (guest, http)), cancelled) in cases.iter().zip(&mut connections).zip(cancellations) {
        let answer = if *door == Door::Resp {
            Answer::of_resp(&guest.reply())
        } else {
            Answer::of_http(&http.response())
        };
        assert_eq!(answer, Answer::refused("CANCELLED"), "L10: {door:?}, {}", write.request);
        assert_eq!(doors.look_up(write), [cancelled], "L10: {door:?}, {}", write.request);
    }
}

#[test]
fn one_text_serves_a_hold_and_its_capture_but_no_other_pair_of_requests() {
    let mut doors = Doors::start();
    let Stage { payer, shop, .. } = doors.stage();
    let mut guest = Guest::of(&doors.all, GATEWAY);
    let paid = guest.stamp(&format!("DEPOSIT {payer} 9 KEY same"));
    for other in [format!("REVERSE {paid} KEY same"), format!("POST {payer} {shop} 1 HOLD card KEY same")] {
        assert!(guest.ask(&other).starts_with("-IDREUSED"), "L16: {other}");
    }
    let refund = guest.stamp(&format!("REVERSE {paid} KEY refund"));
    guest.stamp(&format!("HOLD {payer} {shop} 3 KEY next TTL 900"));
    let post = format!("TRANSACT {payer} HOLD next KEY next POST {payer} {shop} 2 TRANSFER {payer} {shop} 1");
    assert_eq!(guest.stamp(&post), guest.stamp(&post));
    let lines = doors.bank.lookup_key(&payer, "same").expect("an account");
    assert_eq!(lines.iter().map(|line| line.stamp).collect::<Vec<_>>(), [paid]);
    assert_eq!(doors.bank.account(&shop).expect("an account").balance, 7 + 3);
    assert!(guest.ask(&format!("REVERSE {paid} KEY another")).starts_with("-IDREUSED"));
    assert_eq!(guest.stamp(&format!("REVERSE {paid}")), refund);
}

#[test]
fn quotes_in_a_path_belong_to_a_key_that_has_them() {
    let mut doors = Doors::start();
    let Stage { payer, shop, .. } = doors.stage();
    let pay = |key| doors.bank.execute(Request::transfer(key, &payer, &shop, Amount(1)));
    let ask =
        |path: &str| Http::to(&doors.all.config, GATEWAY).ask(&format!("POST /accounts/{payer}/{path}"));
    let reserved = || doors.bank.account(&payer).expect("an account").reserved;

    pay("\"paid\"").expect("it pays");
    assert_eq!(Answer::of_http(&ask("keys/%22paid%22/cancel")), Answer::refused("IDREUSED"));
    assert_matches!(Answer::of_http(&ask("keys/%22unused%22/cancel")), Answer::Done(_));
    for key in ["\"unused\"", "unused"] {
        assert_matches!(pay(key), Err(Error::Declined { cause: Cause::Cancelled, .. }), "{key}");
    }

    for (key, action) in [("\"card\"", "post"), ("\"a\"", "void"), ("b", "post"), ("c", "void")] {
        let hold = Request::hold(key, &payer, &shop, Amount(2), Duration::from_secs(900));
        doors.bank.execute(hold).expect("it reserves");
        ask(&format!("holds/%22{}%22/{action}", key.trim_matches('"')));
        assert_eq!(reserved(), 40, "{action} {key}");
    }
}

#[test]
fn spaces_around_a_key_in_a_path_cover_both_of_its_forms() {
    let mut doors = Doors::start();
    let Stage { payer, shop, .. } = doors.stage();
    let http = || Http::to(&doors.all.config, GATEWAY);
    let ask = |method: &str, path: &str| http().ask(&format!("{method} /accounts/{payer}/{path}"));
    let pay = |key| doors.bank.execute(Request::transfer(key, &payer, &shop, Amount(1)));
    let transfer = format!(r#""from": "{payer}", "to": "{shop}", "amount": 1"#);

    let payment = format!(r#"POST /transactions {{"transfers": [{{{transfer}}}]}}"#);
    let by_header = http().keyed(" header  ", &payment).stamp();
    let as_written = pay("library ").expect("it pays");
    for (key, stamp) in [("%20header%20%20", by_header.to_string()), ("library%20", as_written.to_string())] {
        assert_eq!(Answer::of_http(&ask("POST", &format!("keys/{key}/cancel"))), Answer::refused("IDREUSED"));
        let found = ask("GET", &format!("keys/{key}"));
        assert!(found.body.to_string().contains(&stamp), "{found:?}");
    }

    assert_matches!(Answer::of_http(&ask("POST", "keys/unused%20/cancel")), Answer::Done(_));
    for key in ["unused ", "unused"] {
        assert_matches!(pay(key), Err(Error::Declined { cause: Cause::Cancelled, .. }), "{key}");
    }

    for (action, state) in [("post", "posted"), ("void", "voided")] {
        http().keyed(&format!("{action} "), &format!(r#"POST /holds {{{transfer}, "ttl": 900}}"#)).stamp();
        ask("POST", &format!("holds/{action}%20/{action}")).stamp();
        assert_eq!(ask("GET", &format!("holds/{action}%20")).body["state"], state);
    }
}

#[test]
fn an_optional_key_may_be_long() {
    let mut doors = Doors::start();
    let long = "k".repeat(200);
    for (_, write) in doors.cases(&[Door::Http]) {
        let mut http = Http::to(&doors.all.config, GATEWAY);
        let first = Answer::of_http(&http.keyed(&long, &write.http));
        if ["POST /transactions ", "POST /holds "].iter().any(|route| write.http.starts_with(route)) {
            assert_eq!(first, Answer::refused("ERR"));
            continue;
        }
        let Answer::Done(stamp) = first else { panic!("{}: {first:?}", write.http) };
        assert_eq!(Answer::of_http(&http.keyed(&long, &write.http)), Answer::Repeated(stamp));
        let cancel = format!("POST /accounts/{}/keys/{long}/cancel", write.request.account());
        assert_eq!(Answer::of_http(&http.ask(&cancel)), Answer::refused("IDREUSED"), "{}", write.http);
    }
}

#[test]
fn a_refusal_says_what_has_happened_to_the_key() {
    let mut doors = Doors::start();
    let Stage { payer, shop, .. } = doors.stage();
    let post = |amount, key| {
        doors.bank.execute(Request::post("card", &payer, &shop, Amount(amount)).request_key(key))
    };
    let above = Error::Declined {
        cause: Cause::Insufficient,
        account: payer.clone(),
        is_final: true,
        difference: None,
    };
    assert_eq!(post(41, "above"), Err(above));
    post(40, KEY).expect("the reservation is still open");
    for (request, cause) in [
        (format!("POST {payer} {shop} 40 HOLD card KEY fresh"), "has posted this reservation already"),
        (format!("VOID {payer} HOLD card KEY release"), "has posted this reservation already"),
        (format!("CANCEL {payer} KEY {KEY}"), "the cancellation came too late"),
        (format!("TRANSFER {payer} {shop} 8 KEY order"), "may have made this payment already"),
    ] {
        let reply = Guest::of(&doors.all, GATEWAY).ask(&request);
        assert!(
            reply.starts_with("-IDREUSED") && reply.contains(cause) && !reply.contains("own KEY"),
            "{reply}"
        );
    }
}
