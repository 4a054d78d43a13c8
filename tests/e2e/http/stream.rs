//! Following the journal: reads that wait, and the event stream.

use std::io::{BufRead, BufReader, Write};
use std::thread;

use shardpaxosbank::client::Bank;
use shardpaxosbank::ledger::{Account, Amount, Limit, Request, Selection};

use super::client::{Http, encode};
use super::{funded, payment};
use crate::support::processes::{Processes, name_in};
use crate::support::{LIMIT, eventually};

/// Opens an event stream behind the last of these ids.
fn follow(all: &Processes, server: usize, seen: &[String]) -> Http {
    let last = format!("Last-Event-ID: {}", seen.last().map_or("", String::as_str));
    let mut http = Http::to(&all.config, server);
    eventually("a stream", || {
        (http.ask_with("GET /journal?after=0", &["Accept: text/event-stream", &last]).status == 200)
            .then_some(())
    });
    http
}

#[test]
fn readers_wait_for_the_next_entry_and_let_their_server_stop() {
    let (mut all, mut http, [a, b]) = funded();
    let seen = http.list("/journal?", "stamp");
    let behind = format!("/journal?after={}", seen[2]);
    assert!(http.list(&format!("{behind}&wait=1"), "stamp").is_empty());
    let mut waiting = Http::to(&all.config, 3);
    waiting.send(&encode(&format!("GET {behind}&wait=300000"), &["Connection: close"]));
    let mut stream = follow(&all, 3, &seen);
    let paid = http.keyed("k", &payment(&a, &b, 1)).stamp();
    assert_eq!(waiting.response().body["data"][0]["stamp"], paid);
    assert_eq!(eventually("an event", || stream.events().expect("a stream").pop()), paid);
    all.stop(3);
    eventually("the end", || stream.events().is_none().then_some(()));
}

/// Each round kills a leader, which is also the consumer's server, while transfers cross the
/// shards.
#[cfg_attr(feature = "full", test)]
fn an_event_stream_resumes_exactly_under_kills() {
    const PAYMENTS: usize = 40;
    let mut all = Processes::builder().clusters(2).start();
    let bank = Bank::connect_to(&all.config).expect("a bank").with_timeout(LIMIT);
    let [a, b] = [1, 2].map(|shard| name_in(&all, shard).parse::<Account>().expect("a name"));
    let execute = |request: Request| eventually("a stamp", || bank.execute(request.clone()).ok());
    for account in [&a, &b] {
        execute(Request::open(account, Limit::NONE));
    }
    let mut seen = Vec::new();
    let mut read_up_to = |all: &Processes, server, count| {
        let mut stream = follow(all, server, &seen);
        while seen.len() < count {
            match stream.events() {
                Some(ids) => seen.extend(ids),
                None => stream = follow(all, server, &seen),
            }
        }
        stream
    };
    for (round, cluster) in [1..=3, 4..=6, 1..=3, 4..=6].into_iter().enumerate() {
        let pay = |n| _ = execute(Request::transfer(&format!("{round}-{n}"), &a, &b, Amount(1)));
        let victim = all.leader(cluster);
        thread::scope(|scope| {
            scope.spawn(|| {
                for item in 0..PAYMENTS {
                    pay(item);
                }
            });
            let _open = read_up_to(&all, victim, round * PAYMENTS + 10);
            all.kill(victim);
            read_up_to(&all, victim % 6 + 1, 2 + (round + 1) * PAYMENTS);
        });
        all.launch_all(&[victim]);
        all.agree();
    }
    let journal = bank.journal(Selection::ALL).expect("the journal");
    assert_eq!(seen, Vec::from_iter(journal.iter().map(|entry| entry.stamp.to_string())));
}

#[test]
fn no_memo_ends_a_line_of_the_stream() {
    let (all, mut http, [a, b]) = super::funded();
    let memo = "Åsa\u{2028}id: 1\u{85}";
    let body = serde_json::json!({ "transfers": [{ "from": a, "to": b, "amount": 1 }], "memo": memo });
    http.keyed("memo", &format!("POST /transactions {body}")).stamp();
    let mut stream = std::net::TcpStream::connect(all.client_address(1)).expect("a connection");
    stream.set_read_timeout(Some(LIMIT)).expect("a socket");
    stream.write_all(b"GET /v1/journal HTTP/1.0\r\nAccept: text/event-stream\r\n\r\n").expect("room");
    let mut lines = BufReader::new(stream).lines().map(|line| line.expect("a line"));
    assert!(lines.any(|line| line == "Content-Type: text/event-stream; charset=utf-8"));
    let data = lines.find(|line| line.contains("Åsa")).expect("the entry");
    assert!(data.contains(r"Åsa\u2028id: 1\u0085"), "{data}");
}
