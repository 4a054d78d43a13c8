//! The meaning of requests, and the explanations of their mistakes.

use super::{STAMP, WRITE, begin, refusal};
use crate::ledger::grammar::{self, Command};
use crate::protocols::api::exchange::ExchangeStep;
use crate::protocols::api::routes::{COMMON_WRITE_FIELDS, ROUTES};

const PAYMENT: &str = r#"{"transfers":[{"from":"a/EUR","to":"b/EUR","amount":"5"}]}"#;

#[track_caller]
fn assert_means(request: &str, headers: &str, words: &str) {
    let words: Vec<&[u8]> = words.split(' ').map(str::as_bytes).collect();
    match (begin(request, headers).1, grammar::parse(&words)) {
        (ExchangeStep::Write(own), Some(Ok(Command::Write(other)))) => assert_eq!(own, other),
        (ExchangeStep::Read(own), Some(Ok(Command::Read(other)))) => {
            assert_eq!((own.query(), own.follow_up()), (other.query(), other.follow_up()));
        }
        other => panic!("{request}: {other:?}"),
    }
}

#[test]
fn a_transaction_needs_an_account_if_its_order_would_choose_the_owner() {
    for (pairs, needs_account) in [
        ([("a/EUR", "c/EUR"), ("b/EUR", "c/EUR")], true),
        ([("a/EUR", "c/EUR"), ("a/USD", "c/USD")], true),
        ([("world/EUR", "a/EUR"), ("world/EUR", "b/EUR")], true),
        ([("a/EUR", "b/EUR"), ("world/EUR", "b/EUR")], true),
        ([("a/EUR", "b/EUR"), ("a/EUR", "world/EUR")], false),
        ([("world/EUR", "a/EUR"), ("a/EUR", "b/EUR")], false),
    ] {
        let transfers =
            pairs.map(|(from, to)| format!(r#"{{"from":"{from}","to":"{to}","amount":1}}"#)).join(",");
        let request =
            |account| format!(r#"POST /transactions {{"account":{account},"transfers":[{transfers}]}}"#);
        let words = pairs.map(|(from, to)| format!("TRANSFER {from} {to} 1")).join(" ");
        let words = format!("TRANSACT a/EUR KEY k {words}");

        assert_means(&request(r#""a/EUR""#), WRITE, &words);
        if needs_account {
            let said = refusal(&request("null"), WRITE);
            assert!(
                said.starts_with("400 ERR field account: it is missing") && said.contains("a/EUR"),
                "A6: {said}"
            );
        } else {
            assert_means(&request("null"), WRITE, &words);
        }
    }
}

#[test]
fn a_request_means_the_same_as_in_resp() {
    for (request, words) in [
        (r#"POST /accounts/a/EUR/limit {"limit":7}"#, "LIMIT a/EUR 7 KEY k"),
        (r#"POST /accounts/a/EUR/freeze {"direction":"OUT"}"#, "FREEZE a/EUR OUT KEY k"),
        (
            r#"POST /accounts/a/EUR/unfreeze {"memo":"m","date":"2026-11-30","ref":"r"}"#,
            "UNFREEZE a/EUR KEY k MEMO m DATE 2026-11-30 REF r",
        ),
        ("POST /accounts/a/EUR/close {}", "CLOSE a/EUR KEY k"),
        ("POST /accounts/a/EUR/holds/h%2F1/void", "VOID a/EUR HOLD h/1 KEY k"),
        ("POST /accounts/a/EUR/keys/k/cancel", "CANCEL a/EUR KEY k"),
        (
            r#"POST /holds {"from":"a/EUR","to":"b/EUR","amount":9223372036854775807,"ttl":60}"#,
            "HOLD a/EUR b/EUR 9223372036854775807 KEY k TTL 60",
        ),
        (
            r#"POST /transactions {"transfers":[{"from":"world/EUR","to":"b/EUR","amount":5}],"force":true}"#,
            "TRANSFER world/EUR b/EUR 5 KEY k FORCE",
        ),
        (
            &format!(r#"POST /transactions/{STAMP}/reverse {{"force":true,"memo":"FORCE"}}"#),
            &format!("REVERSE {STAMP} KEY k FORCE MEMO FORCE"),
        ),
        (
            "GET /accounts/a/EUR/statement?from=2026-11-01&to=2026-11-30&order=DESC&limit=5",
            "STATEMENT a/EUR FROM 2026-11-01 TO 2026-11-30 REV COUNT 6",
        ),
        (
            "GET /balances?account=a/EUR&account=b,c%2FEUR&at=2026-11-30T14:05:00+01:00",
            "BALANCES a/EUR b,c/EUR AT 2026-11-30T13:05:00Z",
        ),
        (&format!("GET /journal?after={STAMP}"), &format!("XRANGE journal ({STAMP} + COUNT 101")),
        (
            "GET /accounts?prefix=AT&currency=EUR&at=2026-11-30",
            "ACCOUNTS PREFIX AT CURRENCY EUR AT 2026-11-30 COUNT 100",
        ),
        ("GET /holds?account=a/EUR&limit=2", "HOLDS ACCOUNT a/EUR COUNT 2"),
        ("GET /transactions?ref=r&from=2026-11-30", "FIND r FROM 2026-11-30 COUNT 101"),
        ("GET /books?currency=EUR&at=2026-11-30", "BOOKS CURRENCY EUR AT 2026-11-30"),
        ("GET /sum?prefix=a&at=0", "SUM PREFIX a AT 0"),
    ] {
        assert_means(request, WRITE, words);
    }
    for (request, words) in [
        ("POST /accounts/a/EUR/keys/c/cancel", "CANCEL a/EUR KEY c"),
        (
            r#"POST /accounts/a/EUR/holds/h/post {"from":"world/EUR","to":"a/EUR","amount":5,"force":true}"#,
            "TRANSACT a/EUR KEY h POST world/EUR a/EUR 5 FORCE",
        ),
    ] {
        assert_means(request, "Content-Type: application/json\r\n", words);
    }
    let headers = "content-TYPE: Application/JSON; charset=UTF-8\r\nidempotency-key:  \"k\" \r\n";
    assert_means(
        &format!("POST /transactions \u{feff}{PAYMENT}\r\n"),
        headers,
        "TRANSFER a/EUR b/EUR 5 KEY k",
    );
}

#[test]
fn a_mistake_is_named_with_its_place() {
    let amount = |text: &str| format!("POST /transactions {}", PAYMENT.replace(r#""5""#, text));
    for wrong in ["10.5", "5.0", "1e2", "-5", "null", r#""10,50""#, "9223372036854775808", r#"5,"amount":6"#]
    {
        assert!(refusal(&amount(wrong), WRITE).starts_with("400 ERR field transfers[0].amount: "), "{wrong}");
    }
    for (request, beginning) in [
        (&*amount("0"), "400 INVALID field transfers[0].amount: "),
        (
            &amount(r#"5,"Fee":1"#),
            "400 ERR field transfers[0].Fee: it is unknown; choose from from, to, amount",
        ),
        (&amount(&"[".repeat(100_000)), "400 ERR the body cannot be read: more than 8 levels"),
        (
            &amount(&format!("[{}0]", "0,".repeat(20_000))),
            "400 ERR the body cannot be read: more than 8 levels or",
        ),
        (&amount("5,"), "400 ERR the body cannot be read: trailing comma at line 1 column"),
        ("POST /transactions {}{}", "400 ERR the body cannot be read: trailing characters"),
        ("POST /transactions []", "400 ERR the body is not an object"),
        ("POST /transactions?force=true {}", "400 ERR parameter force: it is unknown"),
        (r#"POST /accounts/a/EUR/holds/h/post {"amount":null}"#, "400 ERR field amount: "),
        ("PUT /accounts/a/eur", "400 ERR the currency of 'a/eur'"),
        ("PUT /accounts/a/b%2FEUR", "400 ERR the currency of"),
        ("PUT /accounts/100%/EUR", "400 ERR '100%' in the URL"),
        ("PUT /accounts/%FF/EUR", "400 ERR '%FF' in the URL"),
        ("PUT /accounts/a/b/EUR", "404 ERR no route"),
        ("DELETE /accounts/a/EUR", "405 ERR this path takes only these methods: PUT, GET, HEAD"),
        ("GET /accounts/world/EUR/statement", "400 INVALID"),
        ("GET /balances", "400 ERR parameter account: "),
        ("GET /journal?limit=1001", "400 ERR parameter limit: write 1 to 1000"),
        ("GET /journal?order=desc&wait=1", "400 ERR parameter wait: "),
        (&format!("GET /journal?order=desc&cursor=asc.{STAMP}.{STAMP}.0"), "400 ERR parameter order: "),
        (
            &format!("GET /transactions?ref=r&cursor=asc.{STAMP}.{STAMP}.0"),
            "400 ERR parameter cursor: it continues another",
        ),
        (
            r#"POST /accounts/a/EUR/holds/h/post {"from":"b/EUR","to":"a/EUR","amount":1}"#,
            "400 ERR field from: ",
        ),
    ] {
        let said = refusal(request, WRITE);
        assert!(said.starts_with(beginning), "{request:.80}: {said}");
    }
    let said = refusal(&amount("5"), "Content-Type: application/json\r\n");
    assert!(said.starts_with("400 IDREQUIRED") && said.contains("Idempotency-Key"), "{said}");
    assert!(
        refusal("GET /journal?to=0", "Accept: text/event-stream\r\n").starts_with("400 ERR parameter to: ")
    );
}

/// A handler that forgot one of its names would accept any value for it.
#[test]
fn no_field_or_parameter_is_ignored() {
    for route in ROUTES.iter().filter(|route| route.path != "/batch") {
        let path = route.path.replace("{name}/{currency}", "from/EUR").replace("{stamp}", STAMP);
        let is_read = route.method == "GET";
        let valid = |name| match name {
            "transfers" => Some(r#""transfers":[{"from":"a/EUR","to":"b/EUR","amount":5}]"#.into()),
            "from" | "to" if !is_read => Some(format!(r#""{name}":"{name}/EUR""#)),
            "amount" | "ttl" | "limit" if !is_read => Some(format!(r#""{name}":5"#)),
            "ref" | "prefix" | "account" if is_read => Some(format!("{name}=a/EUR")),
            _ => None,
        };
        for name in route.names.iter().chain(COMMON_WRITE_FIELDS).chain(&["other"]) {
            let mut all: Vec<String> = route.names.iter().copied().filter_map(valid).collect();
            all.push(if is_read { format!("{name}=&{name}=") } else { format!(r#""{name}":[{{}}]"#) });
            let rest =
                if is_read { format!("?{}", all.join("&")) } else { format!(" {{{}}}", all.join(",")) };
            let said = refusal(&format!("{} {path}{rest}", route.method), WRITE);
            assert!(said.starts_with("400") && said.contains(&format!(" {name}: ")), "{path}{rest}: {said}");
        }
    }
}

#[test]
fn a_batch_takes_no_field_of_its_writes() {
    for name in COMMON_WRITE_FIELDS {
        let said = refusal(&format!(r#"POST /batch {{"requests":[{{"path":"/"}}],"{name}":"x"}}"#), WRITE);
        assert!(said.starts_with(&format!("400 ERR field {name}: it is unknown")), "{said}");
    }
}

#[test]
fn a_list_does_not_ignore_the_id_of_an_event() {
    assert!(
        refusal("GET /journal", &format!("Last-Event-ID: {STAMP}\r\n"))
            .starts_with("400 ERR header Last-Event-ID")
    );
}
