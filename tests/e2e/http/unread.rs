//! A crowd sends every request and every route, and reads no reply (Q4, Q8).

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use rustix::net::sockopt::set_socket_recv_buffer_size;
use shardpaxosbank::internal::admin::status::ServerRole;

use super::client::{DESCRIPTION, Http, encode, operation};
use super::crowds::make_room_for_a_crowd;
use super::{hold, payment};
use crate::support::processes::{Guest, Processes};
use crate::support::{LIMIT, eventually, peak_memory_kb, resident_memory_kb};

/// The number of connections for each request.
const COPIES: usize = 12;
/// The connections that join the crowd before each probe. A probe of a busy server takes seconds.
const REINFORCEMENTS: usize = 32;
/// The 256 MiB for replies, and the input, the requests in progress and the bank's own growth.
const MAX_GROWTH_MIB: u64 = 500;

/// Returns the form of a command that has the largest reply. `paid` is the stamp of a payment.
fn largest_form(name: &str, paid: &str) -> String {
    let arguments = match name {
        "transfer" => "a/EUR b/EUR 1 KEY again",
        "transact" => "a/EUR TRANSFER a/EUR b/EUR 1 KEY several",
        "deposit" => "a/EUR 1 KEY more",
        "withdraw" => "a/EUR 1 KEY less",
        "hold" => "a/EUR b/EUR 1 TTL 900 KEY held",
        "post" => "a/EUR b/EUR 1 HOLD 0",
        "void" => "a/EUR HOLD 1",
        "cancel" => "a/EUR KEY never",
        "lookup" => "a/EUR KEY 0",
        "limit" => "c/EUR 5",
        "open" | "freeze" | "unfreeze" | "close" => "c/EUR",
        "balance" | "account" => "a/EUR",
        "reverse" => paid,
        "history" => "1 COUNT 1000",
        "statement" => "a/EUR COUNT 1000",
        "balances" => &"a/EUR ".repeat(1000),
        "metadata" => "c/EUR META tier gold",
        "find" => "order COUNT 1000",
        "search" => "META channel web COUNT 1000",
        "accounts" | "holds" => "COUNT 1000",
        "sum" => "a",
        "xrange" => "journal - +",
        "xrevrange" => "journal + -",
        "xread" => "STREAMS journal 0",
        "txn" => "1.1.1",
        "auth" => "user password",
        "client" => "GETNAME",
        "ping" | "echo" => &"x".repeat(4000),
        "select" => "0",
        "config" => "GET *",
        "command" => "DOCS",
        "books" | "session" | "multi" | "exec" | "discard" | "unwatch" | "hello" | "reset" | "quit"
        | "info" => "",
        _ => panic!("no crowd sends the request {name}"),
    };
    format!("{name} {arguments}\r\n")
}

fn every_command(guest: &mut Guest, paid: &str) -> Vec<String> {
    let count: usize = guest.ask("COMMAND LIST")[1..].parse().expect("an array");
    (0..count).map(|_| largest_form(&guest.reply(), paid)).collect()
}

fn every_route(paid: &str) -> Vec<String> {
    let batch = vec![r#"{"method":"PUT","path":"/v1/accounts/d/EUR"}"#; 1000].join(",");
    let requests = [
        &payment("a/EUR", "b/EUR", 1),
        &format!(r#"POST /batch {{"requests":[{batch}]}}"#),
        "GET /transactions?ref=order&limit=1000",
        &format!("GET /transactions/{paid}"),
        &format!("POST /transactions/{paid}/reverse"),
        &hold("a/EUR", "b/EUR", 1),
        "GET /holds?limit=1000",
        "GET /accounts?limit=1000",
        "PUT /accounts/d/EUR",
        "GET /accounts/a/EUR",
        r#"POST /accounts/d/EUR/limit {"limit":1}"#,
        r#"POST /accounts/d/EUR/metadata {"metadata":{"tier":"gold"}}"#,
        "POST /accounts/d/EUR/freeze",
        "POST /accounts/d/EUR/unfreeze",
        "POST /accounts/d/EUR/close",
        "GET /accounts/a/EUR/holds/2",
        "POST /accounts/a/EUR/holds/2/post",
        "POST /accounts/a/EUR/holds/3/void",
        "GET /accounts/a/EUR/keys/2",
        "POST /accounts/a/EUR/keys/never/cancel",
        "GET /accounts/a/EUR/statement?limit=1000",
        &format!("GET /balances?{}", "account=a/EUR&".repeat(1000)),
        "GET /books",
        "GET /sum?prefix=a",
        "GET /journal?limit=1000",
        "GET /openapi.json",
    ];
    let routes = BTreeSet::from(requests.map(|request| operation(request)["operationId"].as_str()));
    assert_eq!(routes.len(), DESCRIPTION.to_string().matches("operationId").count());
    let mut encoded = Vec::from(requests.map(|request| encode(request, &["Idempotency-Key: of-http"])));
    encoded.push(encode("GET /journal", &["Accept: text/event-stream"]));
    encoded.push(encode("GET /journal?limit=1000", &["Connection: close"]));
    encoded
}

/// Gives every list 1000 items. Returns the stamp of a payment.
fn fill(guest: &mut Guest) -> String {
    guest.stamp("OPEN a/EUR LIMIT none");
    guest.stamp("OPEN b/EUR");
    for key in 0..1010 {
        guest.send(&format!("OPEN user{key}/EUR"));
        guest.send(&format!("HOLD a/EUR b/EUR 1 TTL 900 KEY {key} REF order META channel web"));
    }
    assert!((0..2020).all(|_| !guest.reply().starts_with('-')));
    guest.stamp("TRANSFER a/EUR b/EUR 1 KEY paid").to_string()
}

/// Sends `request` up to 1000 times, as far as the socket takes it.
fn send_unread(address: &str, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).expect("a connection");
    set_socket_recv_buffer_size(&stream, 4096).expect("a socket");
    stream.set_nonblocking(true).expect("a socket");
    let _ = stream.write_all(request.repeat((200_000 / request.len()).min(1000)).as_bytes());
    stream
}

/// Whether the server lacks the memory for 1000 large replies at once. A single one proves nothing:
/// after the last connection has filled the memory, the kernel takes megabytes of its replies.
fn refuses_a_burst(address: &str) -> bool {
    let mut stream = TcpStream::connect(address).expect("a connection");
    stream.set_read_timeout(Some(LIMIT)).expect("a socket");
    let requests = "COMMAND DOCS\r\n".repeat(1000) + "QUIT\r\n";
    let mut replies = Vec::new();
    // The server may close this connection too.
    let _ = stream.write_all(requests.as_bytes()).and_then(|()| stream.read_to_end(&mut replies));
    String::from_utf8_lossy(&replies).contains("\n-BUSY")
}

/// Starts a cluster whose servers abort if they need more than half of the memory that the
/// Kubernetes file gives them.
fn start_with_capped_memory() -> Processes {
    let mut all = Processes::builder().prepare();
    for server in 1..=3 {
        let plain = all.command(server, "--format");
        let mut capped = Command::new("sh");
        capped
            .args(["-c", "ulimit -d 1048576 && exec \"$0\" \"$@\""])
            .arg(plain.get_program())
            .args(plain.get_args());
        all.launch_as(server, capped);
        all.listens(server);
    }
    all.found();
    all.begins();
    all
}

#[cfg_attr(feature = "full", test)]
fn a_crowd_that_reads_nothing_keeps_out_neither_a_follower_nor_a_client() {
    let _room = make_room_for_a_crowd();
    let mut all = start_with_capped_memory();
    let leader = all.leader(1..=3);
    let [follower, other] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let process = all.process(leader).id();
    let mut guest = Guest::of(&all, leader);
    let paid = fill(&mut guest);
    let mut requests = [every_command(&mut guest, &paid), every_route(&paid)].concat();
    requests.extend(vec![largest_form("command", &paid); 10]);
    let before = resident_memory_kb(process);

    all.kill(follower);
    let address = all.client_address(leader);
    let repeated = requests.iter().cycle().take(COPIES * requests.len());
    let mut crowd: Vec<TcpStream> = repeated.map(|request| send_unread(&address, request)).collect();
    // The server closes some connections, so the crowd grows until a refusal is seen.
    eventually("the crowd has used up its memory", || {
        crowd.extend((0..REINFORCEMENTS).map(|_| send_unread(&address, &largest_form("command", &paid))));
        refuses_a_burst(&address).then_some(())
    });

    all.launch_all(&[follower]);
    eventually("the follower is back", || {
        all.status(follower).filter(|status| status.role == ServerRole::Follower)
    });
    all.kill(other);
    eventually("a payment", || {
        let reply = Guest::of(&all, leader).ask("TRANSFER a/EUR b/EUR 1 KEY honest");
        (!reply.is_empty() && !reply.starts_with('-')).then_some(())
    });
    eventually("a page", || {
        (Http::to(&all.config, leader).ask("GET /accounts/a/EUR/statement?limit=200").status == 200)
            .then_some(())
    });
    let grown_mib = (peak_memory_kb(process) - before) / 1024;
    assert!(grown_mib < MAX_GROWTH_MIB, "Q4: the crowd takes {grown_mib} MiB");

    drop(crowd);
    let is_returned = || resident_memory_kb(process) < before + 128 * 1024;
    eventually("the memory returns to the system", || is_returned().then_some(()));
    eventually("room for a burst", || (!refuses_a_burst(&address)).then_some(()));
    // The reads of the crowd outlive its connections.
    eventually("a long read", || {
        Guest::at(&address).ask("XRANGE journal - +").starts_with('*').then_some(())
    });
}
