//! Many connections at once: unfinished requests, and event streams.

use std::io::Write;
use std::net::TcpStream;

use parking_lot::{Mutex, MutexGuard};
use serde_json::json;

use super::client::{Http, encode};
use super::{funded, payment};
use crate::support::peak_memory_kb;
use crate::support::processes::Guest;

const EVENTS: &str = "Accept: text/event-stream";

/// Allows many open files, and waits until no other crowd runs. Each keeps a processor busy.
pub(super) fn make_room_for_a_crowd() -> MutexGuard<'static, ()> {
    static ROOM: Mutex<()> = Mutex::new(());
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).expect("the hard limit is allowed");
    ROOM.lock()
}

#[cfg_attr(feature = "full", test)]
fn unfinished_requests_take_limited_memory_and_keep_nobody_out() {
    let _room = make_room_for_a_crowd();
    let (all, _, [a, b]) = funded();
    let before = peak_memory_kb(all.process(1).id());
    let head = encode("POST /transactions", &[]).replace("Length: 0", "Length: 500000");
    let of_http = head + &" ".repeat(499_000);
    let of_resp = format!("*1000\r\n$8\r\nBALANCES\r\n{}", format!("$4000\r\n{:4000}\r\n", "").repeat(90));
    let mut crowd = Vec::new();
    for text in [&of_http, &of_resp].into_iter().cycle().take(1500) {
        let mut stream = TcpStream::connect(all.client_address(1)).expect("a connection");
        stream.set_nonblocking(true).expect("a socket");
        // The socket takes what it has room for.
        let _ = stream.write_all(text.as_bytes());
        crowd.push(stream);
    }
    Guest::of(&all, 1).stamp(&format!("TRANSFER {a} {b} 1 KEY small"));
    let transfers = vec![json!({ "from": "world/EUR", "to": b, "amount": 1 }); 1000];
    let large = format!("POST /transactions {}", json!({ "transfers": transfers }));
    Http::to(&all.config, 1).keyed("large", &large).stamp();
    let grown_mib = (peak_memory_kb(all.process(1).id()) - before) / 1024;
    assert!(grown_mib < 250, "Q5: {grown_mib} MiB");
}

#[cfg_attr(feature = "full", test)]
fn streams_beyond_the_limit_are_refused_and_end_no_others() {
    let _room = make_room_for_a_crowd();
    let (all, mut http, [a, b]) = funded();
    let start = http.keyed("start", &payment(&a, &b, 1)).stamp();
    let open = || {
        let mut stream = Http::to(&all.config, 1);
        let head = stream.send(&encode(&format!("GET /journal?after={start}"), &[EVENTS])).head();
        (head.status, stream)
    };
    let mut streams = Vec::new();
    for _ in 0..1024 {
        let (status, stream) = open();
        assert_eq!(status, 200);
        streams.push(stream);
    }
    for round in 0..3 {
        for _ in 0..20 {
            assert_eq!(open().0, 503);
        }
        let stamp = http.keyed(&format!("round-{round}"), &payment(&a, &b, 1)).stamp();
        for stream in &mut streams {
            while !stream.events().expect("the stream goes on").contains(&stamp) {}
        }
    }
}
