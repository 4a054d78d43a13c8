//! The requests of `docs/reference/requests.md` for named accounts, and `TRANSACT` and `CANCEL` for
//! numbered accounts, as Redis clients send them.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::{Duration, SystemTime};

use shardpaxosbank::internal::resp::reply_reader::read_reply;
use shardpaxosbank::ledger::Stamp;

use crate::resp::talk;
use crate::support::eventually;
use crate::support::processes::{Guest, Processes};

/// Reads a reply. The items of an array are joined by spaces.
fn reply(guest: &mut Guest) -> String {
    read_reply(&mut guest.0).expect("a reply").to_string()
}

/// Sends a request as an array, as libraries do, and returns the reply.
fn ask(guest: &mut Guest, request: &str) -> String {
    let bulks: Vec<String> =
        request.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    let bytes = format!("*{}\r\n{}", bulks.len(), bulks.concat());
    guest.0.get_mut().write_all(bytes.as_bytes()).expect("room");
    reply(guest)
}

/// Plays lines of the form `request => reply`. A reply that ends in `…` is the beginning of one.
/// `@` stands for a new stamp, and `@name` for the same stamp wherever it appears.
fn play(guest: &mut Guest, script: &str) {
    let mut names = BTreeMap::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (request, expected) = line.split_once(" => ").expect("a request and its reply");
        let said = ask(guest, request.trim_end());
        let fits = match (expected.strip_prefix('@'), expected.strip_suffix('…')) {
            (Some(name), _) => said.parse::<Stamp>().is_ok_and(|stamp| {
                let is_repeated = !name.is_empty() && names.values().any(|known| *known == name);
                names.insert(stamp, name) == is_repeated.then_some(name)
            }),
            (_, Some(beginning)) => said.starts_with(beginning),
            _ => said == expected,
        };
        assert!(fits, "{line}\nbut the reply is {said}");
    }
}

/// Starts a bank in which `alice/EUR` has 100 units, and `store/EUR` in another shard none.
fn alice_and_store() -> (Processes, Guest) {
    let all = Processes::builder().clusters(3).servers(1).start();
    let mut guest = Guest::of(&all, 1);
    play(&mut guest, "OPEN alice/EUR => @\nOPEN store/EUR => @\nDEPOSIT alice/EUR 100 KEY first => @");
    (all, guest)
}

#[test]
fn a_mistake_gets_an_error_with_its_cause_and_does_nothing() {
    let (_all, mut guest) = alice_and_store();
    let script = "
        DEPOSIT alice/EUR 10.50 KEY k                      => -ERR '10.50' is no amount; write whole minor units…
        DEPOSIT alice/EUR 9223372036854775808 KEY k        => -ERR '9223372036854775808' is no amount…
        DEPOSIT alice/eur 5 KEY k                          => -ERR the currency of 'alice/eur' is misspelt…
        DEPOSIT alice 5 KEY k                              => -ERR 'alice' has no currency…
        DEPOSIT alice/EUR 5 KEY k DATE 2026-02-30          => -ERR '2026-02-30' is no day…
        DEPOSIT alice/EUR 5 KEY k FORCE                    => -ERR syntax error at 'FORCE'…
        DEPOSIT alice/EUR 5                                => -IDREQUIRED …
        DEPOSIT alice/EUR 0 KEY k                          => -INVALID …
        TRANSFER alice/EUR alice/EUR 5 KEY k               => -INVALID alice/EUR is both…
        TRANSFER alice/EUR store/USD 5 KEY k               => -INVALID alice/EUR and store/USD have different currencies…
        TRANSFER alice/EUR 1 5 KEY k                       => -INVALID 1 is a numbered account…
        TRANSFER 1 alice/EUR 5 KEY k                       => -INVALID 1 is a numbered account…
        TRANSACT store/EUR KEY k TRANSFER alice/EUR store/EUR 5 => -INVALID the key belongs to store/EUR…
        FREEZE world/EUR                                   => -INVALID world/EUR always exists…
        OPEN bob/EUR KEY k                                 => -ERR OPEN takes no KEY…
        TRANSFER alice/EUR store/EUR 5 ID D1-2:1           => -ERR this request takes no ID; give it a KEY…
        BALANCE alice/EUR LOCAL                            => -ERR named accounts take neither FULL nor LOCAL; ACCOUNT…
        HISTORY alice/EUR                                  => -ERR named accounts have no HISTORY…
        MULTI                                              => +OK
        TRANSFER 1 2 5                                     => +QUEUED
        TRANSFER alice/EUR store/EUR 5 KEY k               => -ERR this request is not allowed between MULTI and EXEC; TRANSACT…
        EXEC                                               => -EXECABORT …
        BALANCE alice/EUR                                  => :100
        BALANCE 1                                          => :100
        deposit alice/EUR 5 memo tip date 2026-11-30 key k => @";
    play(&mut guest, script);
}

#[test]
fn a_key_takes_effect_once_and_a_refusal_can_leave_it_free() {
    let (_all, mut guest) = alice_and_store();
    let script = "
        TRANSFER alice/EUR store/EUR 101 KEY a KEEPKEY => -INSUFFICIENT alice/EUR …
        TRANSFER alice/EUR bob/EUR 101 KEY a KEEPKEY => -UNKNOWNACCOUNT bob/EUR …
        BALANCE bob/EUR                             => -UNKNOWNACCOUNT bob/EUR …
        TRANSFER alice/EUR store/EUR 30 KEY a       => @paid
        TRANSFER alice/EUR store/EUR 30 KEY a MEMO again DATE 2026-11-30 => -IDREUSED alice/EUR has the same request with another date…
        TRANSACT alice/EUR KEY a TRANSFER alice/EUR store/EUR 30 => @paid
        TRANSFER alice/EUR store/EUR 31 KEY a       => -IDREUSED alice/EUR …
        TRANSFER alice/EUR store/EUR 30 KEY a FORCE => -IDREUSED alice/EUR …
        DEPOSIT alice/EUR 30 KEY a                  => -IDREUSED alice/EUR …
        CANCEL alice/EUR KEY a                      => -IDREUSED alice/EUR …
        TRANSFER store/EUR alice/EUR 10 KEY a       => @
        FREEZE alice/EUR                            => @
        TRANSFER alice/EUR store/EUR 30 KEY a       => @paid
        CANCEL alice/EUR KEY b                      => @cancelled
        CANCEL alice/EUR KEY b                      => @cancelled
        TRANSFER alice/EUR store/EUR 5 KEY b        => -CANCELLED alice/EUR …
        BALANCE alice/EUR                           => :80
        BALANCE store/EUR                           => :20";
    play(&mut guest, script);
}

#[test]
fn a_reservation_is_posted_or_voided_once() {
    let (_all, mut guest) = alice_and_store();
    let script = "
        POST alice/EUR store/EUR 5 KEY a KEEPKEY    => -NOHOLD alice/EUR …
        VOID alice/EUR KEY a KEEPKEY                => -NOHOLD alice/EUR …
        HOLD alice/EUR bob/EUR 60 KEY x TTL 9999    => -UNKNOWNACCOUNT bob/EUR …
        OPEN bob/EUR                                => @
        HOLD alice/EUR bob/EUR 60 KEY a TTL 9999    => @held
        POST alice/EUR store/EUR 60 KEY a           => -IDREUSED alice/EUR …
        WITHDRAW alice/EUR 41 KEY w                 => -INSUFFICIENT alice/EUR …
        BALANCE alice/EUR                           => :100
        CANCEL alice/EUR KEY a                      => -IDREUSED alice/EUR …
        VOID alice/EUR KEY a                        => @voided
        VOID alice/EUR KEY a                        => @voided
        HOLD alice/EUR bob/EUR 60 KEY a TTL 9999    => @held
        HOLD alice/EUR bob/EUR 60 KEY a TTL 9998    => -IDREUSED alice/EUR has the same request with another ttl…
        HOLD alice/EUR bob/EUR 61 KEY a TTL 9998    => -IDREUSED alice/EUR …
        POST alice/EUR bob/EUR 60 KEY a             => -NOHOLD alice/EUR …
        ACCOUNT alice/EUR                           => balance 100 reserved 0 available 100 limit 0 state open opened 1…
        LIMIT alice/EUR 50                          => @
        HOLD alice/EUR store/EUR 150 KEY b TTL 9999 => @
        LIMIT alice/EUR 0                           => @
        FREEZE alice/EUR OUT                        => @
        POST alice/EUR store/EUR 140 KEY b          => -FROZEN alice/EUR …
        UNFREEZE alice/EUR                          => @
        POST alice/EUR store/EUR 151 KEY b          => -ABOVEHOLD …
        POST alice/EUR store/EUR 140 KEY b          => @posted
        POST alice/EUR store/EUR 140 KEY b          => @posted
        POST alice/EUR store/EUR 10 KEY b           => -IDREUSED alice/EUR …
        VOID alice/EUR KEY b                        => -IDREUSED alice/EUR …
        ACCOUNT alice/EUR                           => balance -40 reserved 0 available -40 limit 0 …";
    play(&mut guest, script);
}

#[test]
fn frozen_and_closed_accounts_refuse() {
    let (_all, mut guest) = alice_and_store();
    let script = "
        OPEN bob/EUR LIMIT 7                     => @opened
        OPEN bob/EUR                             => -EXISTS bob/EUR …
        FREEZE bob/EUR IN KEY f                  => @frozen
        ACCOUNT bob/EUR                          => balance 0 reserved 0 available 0 limit 7 state frozen-in …
        DEPOSIT bob/EUR 5 KEY a                  => -FROZEN bob/EUR …
        TRANSACT alice/EUR KEY t TRANSFER alice/EUR bob/EUR 5 TRANSFER bob/EUR store/EUR 5 => -FROZEN bob/EUR …
        WITHDRAW bob/EUR 5 KEY a                 => @withdrawn
        FREEZE bob/EUR OUT                       => @
        ACCOUNT bob/EUR                          => balance -5 reserved 0 available -5 limit 7 state frozen …
        CLOSE bob/EUR                            => -NOTEMPTY bob/EUR …
        TRANSFER alice/EUR bob/EUR 5 KEY a FORCE => @
        UNFREEZE bob/EUR                         => @
        FREEZE bob/EUR IN KEY f                  => @frozen
        ACCOUNT bob/EUR                          => balance 0 reserved 0 available 0 limit 7 state open …
        HOLD bob/EUR store/EUR 5 KEY h TTL 9999  => @
        CLOSE bob/EUR                            => -NOTEMPTY bob/EUR …
        VOID bob/EUR KEY h                       => @
        CLOSE bob/EUR                            => @
        TRANSFER alice/EUR bob/EUR 5 KEY b FORCE => -CLOSED bob/EUR …
        UNFREEZE bob/EUR                         => -CLOSED bob/EUR …
        WITHDRAW bob/EUR 5 KEY a                 => @withdrawn
        CANCEL bob/EUR KEY c                     => @
        OPEN bob/EUR LIMIT 7                     => -CLOSED bob/EUR …
        ACCOUNT bob/EUR                          => balance 0 reserved 0 available 0 limit 7 state closed …";
    play(&mut guest, script);
}

#[test]
fn only_the_balance_of_world_exceeds_64_bits() {
    let (_all, mut guest) = alice_and_store();
    let script = "
        BALANCE world/JPY                           => :0
        DEPOSIT store/EUR 9223372036854775807 KEY a => @
        TRANSFER alice/EUR store/EUR 1 KEY a        => -OVERFLOW store/EUR …
        BALANCE store/EUR                           => :9223372036854775807
        BALANCE world/EUR                           => -9223372036854775907";
    play(&mut guest, script);
}

#[test]
fn numbered_accounts_take_transact_and_cancel() {
    let all = Processes::builder().clusters(3).servers(1).start();
    let script = "
        TRANSACT 11 KEY a TRANSFER 11 21 150 TRANSFER 1 11 50 => +OK
        TRANSACT 11 KEY a TRANSFER 11 21 150 TRANSFER 1 11 50 => +OK
        TRANSACT 11 KEY a TRANSFER 11 21 150                  => -IDREUSED …
        TRANSACT 2 KEY c TRANSFER 2 3 5 TRANSFER 11 3 1       => -INSUFFICIENT …
        TRANSACT 3 KEY a TRANSFER 2 3 5                       => -INVALID the key belongs to 3…
        TRANSACT 2 KEY a TRANSFER 2 alice/EUR 5               => -INVALID 2 is a numbered account…
        TRANSACT 2 KEY a TRANSFER 2 3 5 MEMO tip              => -ERR only named accounts…
        CANCEL 11 KEY a                                       => -IDREUSED …
        CANCEL 2 KEY a                                        => +OK
        CANCEL 2 KEY a                                        => +OK
        TRANSFER 2 3 5 KEY a                                  => -CANCELLED …
        TRANSACT 2 KEY a TRANSFER 2 3 5 TRANSFER 2 13 5       => -CANCELLED …
        HOLD 2 3 5 KEY a TTL 9999                             => -CANCELLED …
        TRANSACT 22 KEY c POST 22 12 30 TRANSFER 12 2 1       => -NOHOLD …
        HOLD 22 12 40 KEY b TTL 9999                          => +OK
        TRANSACT 22 KEY b POST 22 12 30 TRANSFER 12 2 1       => +OK
        TRANSACT 22 KEY b POST 22 12 30 TRANSFER 12 2 1       => +OK
        TRANSACT 22 KEY b POST 22 12 30                       => -IDREUSED …
        BALANCE 22 FULL                                       => :70 :0
        BALANCE 12                                            => :129
        BALANCE 2                                             => :101
        BALANCE 21                                            => :250";
    play(&mut Guest::of(&all, 2), script);
    all.audit();
}

#[test]
fn a_request_that_is_somewhat_too_large_keeps_its_connection() {
    let (_all, mut guest) = alice_and_store();
    let x = |bytes: usize| "x".repeat(bytes);
    let name = x(124) + "/EUR";
    let key = x(128);
    let memo = x(256);
    let named = |count: usize| " TRANSFER alice/EUR store/EUR 1".repeat(count);
    let numbered = |count: usize| " TRANSFER 1 11 1 TRANSFER 11 1 1".repeat(count / 2);
    let long_names = format!(" TRANSFER {name} y{} 1", &name[1..]).repeat(782);
    let script = [
        format!("OPEN {name} => @"),
        format!("OPEN x{name} => -ERR a name has at most 128 bytes…"),
        format!("DEPOSIT alice/EUR 900 KEY {key} MEMO {memo} => @"),
        format!("DEPOSIT alice/EUR 1 KEY x{key} => -ERR a key has 1 to 128 bytes…"),
        format!("DEPOSIT alice/EUR 1 KEY k MEMO x{memo} => -ERR a memo has at most 256 bytes…"),
        format!("DEPOSIT alice/EUR 1 KEY k MEMO {} => -ERR a memo has at most 256 bytes…", x(4096)),
        format!("TRANSFER 1 2 1 KEY {} => -ERR an argument has at most 256 bytes…", x(4096)),
        "HOLD alice/EUR store/EUR 1 KEY k TTL 31622401 => -ERR a TTL is 1 to 31622400 seconds…".into(),
        format!(
            "TRANSACT {name} KEY k{long_names} => -ERR the names in one transaction have at most 200000…"
        ),
        format!("TRANSACT alice/EUR KEY k{} => -ERR a transaction has 1 to 1000 transfers…", named(1001)),
        format!("TRANSACT alice/EUR KEY k{} => @", named(1000)),
        format!("TRANSACT 1 KEY k{} TRANSFER 1 2 1 => -ERR a transaction has 1 to 1000…", numbered(1000)),
        format!("TRANSACT 1 KEY k{} => +OK", numbered(1000)),
        "BALANCE store/EUR => :1000".into(),
        format!("DEPOSIT alice/EUR 1 KEY k MEMO {} => -ERR Protocol error: …", x(4097)),
    ];
    play(&mut guest, &script.join("\n"));
}

#[test]
fn replies_are_the_same_in_resp2_and_resp3() {
    let (all, _) = alice_and_store();
    let requests = "OPEN alice/EUR\r\nBALANCE alice/EUR\r\nACCOUNT alice/EUR\r\nCLOSE alice/EUR\r\n";
    let resp2 = talk(&all.client_address(2), requests.as_bytes());
    let stamp = resp2.lines().nth(1).expect("a bulk string");
    let fields = format!("balance 100 reserved 0 available 100 limit 0 state open opened {stamp}");
    let fields: String = fields.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    assert!(resp2.starts_with(&format!("$26\r\n{stamp}\r\n:100\r\n*12\r\n{fields}-NOTEMPTY ")), "{resp2}");
    let resp3 = talk(&all.client_address(3), format!("HELLO 3\r\n{requests}").as_bytes());
    assert!(resp3.starts_with("%7\r\n") && resp3.ends_with(&resp2), "{resp3}");
}

#[test]
fn an_inline_post_is_told_from_the_request_of_a_browser() {
    let (all, mut guest) = alice_and_store();
    play(&mut guest, "HOLD alice/EUR store/EUR 10 KEY a TTL 9999 => @");
    let posted = guest.ask("POST alice/EUR store/EUR 10 KEY a");
    assert!(posted.parse::<Stamp>().is_ok(), "{posted}");
    let said = talk(&all.client_address(1), b"POST /EUR HTTP/1.1\r\n\r\nWITHDRAW alice/EUR 5 KEY b\r\n");
    assert!(said.starts_with("HTTP/1.1 400 "), "{said}");
    play(&mut guest, "BALANCE alice/EUR => :90");
}

/// The requests arrive before the shards have leaders and the rules for named accounts.
#[test]
fn a_new_bank_takes_a_pipeline_that_opens_accounts_and_fills_them() {
    // On a slow machine, the default would end the wait with UNKNOWN.
    let patient = "[timeouts]\nunreachable_timeout_ms = 30000";
    let mut all = Processes::builder().clusters(3).servers(1).settings(patient).prepare();
    all.launch_all(&[1, 2, 3]);
    all.found();
    let pair = |n: usize| format!("OPEN customer:{n}/EUR\r\nDEPOSIT customer:{n}/EUR 5 KEY welcome\r\n");
    let said = talk(&all.client_address(1), (0..50).map(pair).collect::<String>().as_bytes());
    assert_eq!(said.lines().filter(|line| line.parse::<Stamp>().is_ok()).count(), 100, "{said}");
    play(&mut Guest::of(&all, 2), "BALANCE world/EUR => :-250");
}

#[test]
fn a_reservation_ends_while_all_servers_are_down() {
    let mut all = Processes::builder().start();
    let script = "
        OPEN alice/EUR                                => @
        OPEN store/EUR                                => @
        DEPOSIT alice/EUR 100 KEY first               => @
        HOLD alice/EUR store/EUR 20 KEY long TTL 9999 => @";
    let mut guest = Guest::of(&all, 1);
    play(&mut guest, script);
    let hold = "HOLD alice/EUR store/EUR 30 KEY short TTL 3";
    let held: Stamp = ask(&mut guest, hold).parse().expect("a stamp");
    for server in 1..=3 {
        all.kill(server);
    }
    let end = SystemTime::UNIX_EPOCH + held.unix_time() + Duration::from_secs(3);
    eventually("the end of the reservation", || (SystemTime::now() > end).then_some(()));
    all.launch_all(&[1, 2, 3]);
    all.begins();
    let script = format!(
        "POST alice/EUR store/EUR 30 KEY short => -NOHOLD alice/EUR …
         {hold}                                => {held}
         VOID alice/EUR KEY short              => @
         ACCOUNT alice/EUR                     => balance 100 reserved 20 available 80 …
         POST alice/EUR store/EUR 20 KEY long  => @"
    );
    play(&mut Guest::of(&all, 2), &script);
}
