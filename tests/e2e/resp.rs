//! Clients that speak RESP with real servers: raw bytes, Redis' own command line and benchmark, and
//! its Python library.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::process::Command;
use std::time::Duration;

use crate::support::LIMIT;
use crate::support::processes::{Guest, Processes};
use crate::support::programs::tool;

/// Sends bytes, and returns everything that the server sends before it closes the connection.
pub fn talk(address: &str, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).expect("a server");
    stream.set_read_timeout(Some(LIMIT)).expect("a socket");
    stream.write_all(bytes).expect("room");
    stream.shutdown(Shutdown::Write).expect("a socket");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("text, and then the end");
    text
}

/// Runs a Python program that uses the redis library.
fn python(script: &str) -> String {
    let found = Command::new("python3").args(["-c", "import redis"]).output();
    let found = found.is_ok_and(|ran| ran.status.success());
    assert!(found, "Python's redis library is missing, and this test uses it: apt-get install python3-redis");
    tool("python3", &["-c", script])
}

fn address(all: &Processes, server: usize) -> (String, String) {
    let address = all.client_address(server);
    let (_, port) = address.rsplit_once(':').expect("a port");
    (address.clone(), port.to_string())
}

#[cfg_attr(feature = "full", test)]
fn requests_are_answered_in_order_by_any_server() {
    let all = Processes::builder().clusters(3).start();
    // The accounts 1 to 10, 11 to 20 and 21 to 30 belong to three clusters and have 100 units each.
    let (s4, _) = address(&all, 4);
    let requests = "PING\r\nTRANSFER 3 2 5\r\n*4\r\n$8\r\ntransfer\r\n$3\r\n001\r\n$2\r\n11\r\n$1\r\n7\r\n\
                    BALANCE 11\r\nBALANCE 1\r\nECHO over\r\n";
    // These requests are in flight together, so a read may see any state in between. The replies
    // have the order of the requests.
    let said = talk(&s4, requests.as_bytes());
    let lines: Vec<&str> = said.split_terminator("\r\n").collect();
    assert_eq!(
        (lines[0], lines[1], lines[2], lines[5], lines[6]),
        ("+PONG", "+OK", "+OK", "$4", "over"),
        "{said}"
    );
    assert!([":100", ":107"].contains(&lines[3]) && [":100", ":93"].contains(&lines[4]), "{said}");
    for server in 1..=9 {
        let (address, _) = address(&all, server);
        assert_eq!(talk(&address, b"BALANCE 1\r\n"), ":93\r\n", "S{server}");
        let own = 10 * ((server - 1) / 3) + 4;
        let other = 10 * (server.div_ceil(3) % 3) + 4;
        assert_eq!(talk(&address, format!("BALANCE {own} LOCAL\r\n").as_bytes()), ":100\r\n");
        let said = talk(&address, format!("BALANCE {other} LOCAL\r\n").as_bytes());
        assert!(said.starts_with(&format!("-ERR account {other} is not on this server")), "{said}");
    }
    for (request, part) in [
        ("TRANSFER 1 2 1000", "-INSUFFICIENT "),
        ("TRANSFER 1 1 5", "-INVALID "),
        ("TRANSFER 1 2 0", "-INVALID "),
        ("TRANSFER 1 31 5", "-UNKNOWNACCOUNT "),
        ("BALANCE 31", "-UNKNOWNACCOUNT "),
        ("BALANCE 31 LOCAL", "-UNKNOWNACCOUNT "),
        ("BALANCE x", "-ERR "),
        ("NOSUCH 1", "-ERR unknown command"),
        ("HELLO 3 AUTH a b", "-ERR "),
        ("HELLO 9", "-NOPROTO"),
        ("*1\r\n$9999\r\n", "-ERR Protocol error: "),
        ("QUIT\r\nPING", "+OK\r\n"),
    ] {
        let said = talk(&s4, format!("{request}\r\n").as_bytes());
        assert!(said.starts_with(part) && said.lines().count() == 1, "{request}: {said}");
    }
    // Requests before the `HELLO 3` are answered in RESP2, even if the reply has to wait for an
    // earlier transfer.
    let said = talk(&s4, b"TRANSFER 5 15 1\r\nCLIENT GETNAME\r\nHELLO 3\r\nCLIENT GETNAME\r\n");
    assert!(said.starts_with("+OK\r\n$-1\r\n%7\r\n") && said.ends_with("_\r\n"), "{said}");
}

/// Libraries send `MULTI`, the requests and `EXEC` in one piece, or wait for each reply.
#[test]
fn transfers_between_multi_and_exec_take_effect_together() {
    let all = Processes::builder().clusters(3).start();
    let (s2, _) = address(&all, 2);
    // go-redis and ioredis use small letters, node-redis and redis-py capital ones.
    let piece = |words: [&str; 2], amount: u64| {
        let [multi, exec] = words.map(|word| format!("*1\r\n${}\r\n{word}\r\n", word.len()));
        let transfer =
            |to: u64| format!("*4\r\n$8\r\ntransfer\r\n$1\r\n1\r\n$2\r\n{to}\r\n$1\r\n{amount}\r\n");
        format!("{multi}{}{}{exec}", transfer(11), transfer(21))
    };
    for words in [["multi", "exec"], ["MULTI", "EXEC"]] {
        let said = talk(&s2, piece(words, 5).as_bytes());
        assert_eq!(said, "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n+OK\r\n");
    }
    let mut guest = Guest::of(&all, 2);
    let balances = |guest: &mut Guest| [1, 11, 21].map(|account| guest.ask(&format!("BALANCE {account}")));
    assert_eq!(balances(&mut guest), [":80", ":110", ":110"]);
    // All or nothing: 90 units twice are too many.
    let said = talk(&s2, piece(["MULTI", "EXEC"], 9).replace("$1\r\n9", "$2\r\n90").as_bytes());
    assert!(said.starts_with("+OK\r\n+QUEUED\r\n+QUEUED\r\n-INSUFFICIENT "), "{said}");
    // Jedis and Lettuce wait for each reply before they send the next request, and use the
    // connection again.
    for (end, reply) in [("DISCARD", "+OK"), ("RESET", "+RESET")] {
        assert_eq!([guest.ask("MULTI"), guest.ask("TRANSFER 1 2 5")], ["+OK", "+QUEUED"]);
        assert!(guest.ask(end).starts_with(reply), "{end}");
    }
    assert_eq!(guest.ask("MULTI"), "+OK");
    assert!(guest.ask("BALANCE 1").starts_with("-ERR only TRANSFER"));
    assert!(guest.ask("EXEC").starts_with("-EXECABORT "));
    assert_eq!(balances(&mut guest), [":80", ":110", ":110"]);
}

#[cfg_attr(feature = "full", test)]
fn interop_pipelines_of_redis_py_take_effect_together() {
    let all = Processes::builder().clusters(3).start();
    let (_, port) = address(&all, 2);
    assert_eq!(Guest::of(&all, 2).ask("TRANSFER 1 2 20"), "+OK");
    let script = format!(
        "import redis\n\
         r = redis.Redis(port={port})\n\
         def tell(f):\n\
         \x20   try: print(f())\n\
         \x20   except redis.RedisError as e: print(type(e).__name__, e)\n\
         session = r.execute_command('SESSION').decode()\n\
         p = r.pipeline()\n\
         for _ in range(2):\n\
         \x20   p.execute_command('TRANSFER', 1, 11, 30, 'ID', session + ':1')\n\
         \x20   p.execute_command('TRANSFER', 1, 21, 40)\n\
         \x20   tell(p.execute)\n\
         tell(lambda: r.execute_command('BALANCE', 1))\n\
         tell(lambda: r.execute_command('TXN', session + ':1'))\n\
         for _ in range(2): p.execute_command('TRANSFER', 1, 11, 30)\n\
         tell(p.execute)\n"
    );
    let told = python(&script);
    let (done, refused) = told.rsplit_once("\nResponseError").expect("the last transaction fails");
    assert_eq!(
        done, "[b'OK', b'OK']\n[b'OK', b'OK']\n10\nb'committed'",
        "the second attempt changes nothing"
    );
    assert!(refused.contains("INSUFFICIENT"), "{refused}");
}

/// What go-redis 9 sends when it connects, and then for each `TxPipeline`. It keeps a connection
/// whose server knows no maintenance notifications, or refuses a transaction.
#[test]
fn pipelines_of_go_redis_are_transactions() {
    let all = Processes::builder().clusters(3).start();
    let (s2, _) = address(&all, 2);
    let request = |words: &str| {
        let words: Vec<_> = words.split(' ').collect();
        let bulks: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        format!("*{}\r\n{bulks}", words.len())
    };
    let sent = [
        "hello 3",
        "client maint_notifications on moving-endpoint-type none",
        "client setinfo LIB-NAME go-redis(,go1.25.1)",
        "client setinfo LIB-VER 9.17.0",
        "multi",
        "transfer 1 11 500",
        "transfer 11 21 1",
        "exec",
        "multi",
        "transfer 1 11 30 key order-4711",
        "transfer 11 21 130",
        "exec",
    ];
    let said = talk(&s2, sent.map(request).concat().as_bytes());
    let (hello, rest) = said.split_once("-ERR ").expect("notifications are unknown");
    assert!(hello.starts_with("%7\r\n"), "{said}");
    let (_, rest) = rest.split_once("\r\n").expect("an error is one line");
    let (begun, refused) = rest.split_once("-INSUFFICIENT ").expect("account 1 has less");
    assert_eq!(begun, "+OK\r\n+OK\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n");
    let (_, rest) = refused.split_once("\r\n").expect("an error is one line");
    assert_eq!(rest, "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n+OK\r\n");
    assert_eq!(talk(&s2, ["balance 11", "balance 21"].map(request).concat().as_bytes()), ":0\r\n:230\r\n");
}

/// Libraries may repeat a transfer by themselves when a connection breaks. A bank can require ids,
/// which makes that harmless.
#[test]
fn transfers_without_an_id_are_refused_where_ids_are_required() {
    let all = Processes::builder().settings("[clients]\nrequire_id = true").start();
    let mut guest = Guest::of(&all, 1);
    let said = guest.ask("TRANSFER 1 2 5");
    assert!(said.starts_with("-IDREQUIRED ") && said.contains("SESSION"), "{said}");
    let session = guest.ask("SESSION");
    for _ in 0..2 {
        assert_eq!(guest.ask(&format!("TRANSFER 1 2 5 ID {session}:1")), "+OK");
    }
    assert_eq!(guest.ask("BALANCE 2"), ":105");
    // The bank's own clients always choose ids.
    let own = crate::support::run(&["client", "--config", &all.path, "transfer", "1", "2", "5"]);
    assert_eq!(own.with_code(0).out, "committed\n");
}

/// The information that Redis' own tools, Spring, ioredis and monitoring agents expect from a
/// server.
#[test]
fn a_server_describes_itself_as_redis_does() {
    let all = Processes::builder().start();
    let (s2, _) = address(&all, 2);
    let info = |sections: &str| talk(&s2, format!("INFO {sections}\r\n").as_bytes());
    let whole = info("");
    for field in [
        "redis_version:7.",
        "uptime_in_seconds:",
        "server:S2",
        "connected_clients:1",
        "blocked_clients:0",
        "maxclients:4096",
        "used_memory:",
        "loading:0",
        "total_connections_received:",
        "total_commands_processed:1",
        "role:master",
        "disputed:0",
        "used_cpu_user:",
        "db0:keys=10,expires=0",
    ] {
        assert!(whole.lines().any(|line| line.starts_with(field)), "no {field} in {whole}");
    }
    let headers = |text: String| -> Vec<String> {
        text.lines().filter_map(|line| line.strip_prefix("# ").map(String::from)).collect()
    };
    assert_eq!(headers(info("server KEYSPACE nosuch")), ["Server", "Keyspace"]);
    assert_eq!(headers(info("everything")), headers(whole));
    assert_eq!(info("nosuch"), "$0\r\n\r\n");
    assert_eq!(talk(&s2, b"CONFIG GET nosuch\r\n"), "*0\r\n");
    let said = talk(&s2, b"CONFIG GET save appendonly maxmemory-*\r\n");
    assert_eq!(said.lines().filter(|line| !line.starts_with('$')).count(), 1 + 6, "{said}");
}

#[cfg_attr(feature = "full", test)]
fn interop_redis_benchmark_accepts_the_configuration() {
    let all = Processes::builder().start();
    let (_, port) = address(&all, 2);
    // redis-benchmark requests two values, and complains if it does not like the answers.
    let bench = tool("redis-benchmark", &["-p", &port, "-n", "10", "-c", "1", "PING"]);
    assert!(!bench.contains("WARN") && bench.contains("\"appendonly\": yes"), "{bench}");
}

/// phpredis turns every simple string into `true`, Valkey GLIDE connects only to a master, and
/// redis-cli builds its help from `COMMAND DOCS`.
#[test]
fn replies_have_the_forms_that_libraries_rely_on() {
    let all = Processes::builder().start();
    let (s1, _) = address(&all, 1);
    assert_eq!(talk(&s1, b"TXN D1-999:1\r\n"), "$10\r\nnever seen\r\n");
    let mut followers = 0;
    for server in 1..=3 {
        let said = talk(&address(&all, server).0, b"INFO replication\r\nHELLO 2\r\n");
        assert!(said.contains("\nrole:master\r\n") && said.contains("role\r\n$6\r\nmaster\r\n"), "{said}");
        followers += usize::from(said.contains("\npaxos_role:follower\r\n"));
    }
    assert!(followers > 0);
}

#[cfg_attr(feature = "full", test)]
fn interop_redis_cli_shows_the_help_of_a_request() {
    let all = Processes::builder().start();
    let (_, port) = address(&all, 1);
    let help = tool("redis-cli", &["-p", &port, "help", "transfer"]);
    assert!(
        help.contains("from to amount [ID session:seq|KEY key]") && help.contains("Move money"),
        "{help}"
    );
}

/// A library loses its connection before the reply to `EXEC`, reconnects, and repeats only `EXEC`.
#[test]
fn a_repeated_exec_does_not_deny_that_money_has_moved() {
    let all = Processes::builder().start();
    let (s1, _) = address(&all, 1);
    assert!(talk(&s1, b"MULTI\r\nTRANSFER 1 2 5 KEY a\r\nEXEC\r\n").ends_with("*1\r\n+OK\r\n"));
    let said = talk(&s1, b"EXEC\r\nBALANCE 2\r\n");
    assert!(said.starts_with("-UNKNOWN EXEC without MULTI") && said.ends_with(":105\r\n"), "{said}");
}

#[test]
fn a_request_survives_its_leader_and_lack_of_quorum_is_said() {
    let mut all = Processes::builder().clusters(3).start();
    let (s9, _) = address(&all, 9);
    let leader = all.leader(1..=3);
    all.kill(leader);
    assert_eq!(talk(&s9, b"TRANSFER 1 2 5\r\nTRANSFER 3 21 5\r\n"), "+OK\r\n+OK\r\n");
    let second = (1..=3).find(|server| *server != leader).expect("one of them");
    all.kill(second);
    let said = talk(&s9, b"TRANSFER 1 2 5\r\nBALANCE 2\r\nTRANSFER 3 21 5\r\nTRANSFER 22 23 5\r\n");
    let lines: Vec<&str> = said.lines().collect();
    for line in &lines[..3] {
        // A leader may have accepted the transfer before it missed the others, so both answers are
        // possible.
        assert!(line.starts_with("-NOQUORUM ") || line.starts_with("-UNKNOWN "), "{said}");
    }
    assert_eq!(lines[3], "+OK", "{said}");
}

#[cfg_attr(feature = "full", test)]
fn interop_tools_and_libraries_of_redis_use_the_bank() {
    let all = Processes::builder().clusters(3).balance(100000).start();
    let (_, port) = address(&all, 2);
    let cli = |arguments: &[&str]| tool("redis-cli", &[&["-p", &port], arguments].concat());
    assert_eq!(cli(&["TRANSFER", "1", "21", "7"]), "OK\n");
    assert_eq!(cli(&["BALANCE", "000000000021"]), "100007\n");
    assert!(cli(&["-3", "HELLO", "3"]).contains("shardpaxosbank"));
    assert!(cli(&["INFO"]).contains("server:S2"));
    // A request with an id that is repeated on another server, in the other version of the
    // protocol, is the same transfer.
    let (_, other) = address(&all, 7);
    let session = cli(&["SESSION"]);
    let id = format!("{}:1", session.trim());
    assert_eq!(cli(&["TXN", &id]), "never seen\n");
    for (port, version) in [(&port, "-2"), (&other, "-3"), (&port, "-3")] {
        let request = ["-p", port, version, "TRANSFER", "5", "25", "40", "ID", &id];
        assert_eq!(tool("redis-cli", &request), "OK\n");
    }
    assert_eq!(cli(&["TXN", &id]), "committed\n");
    assert_eq!(tool("redis-cli", &["-p", &other, "-3", "BALANCE", "25"]), "100040\n");
    assert!(cli(&["TRANSFER", "5", "25", "41", "ID", &id]).starts_with("IDREUSED "));
    let bench = ["-p", &port, "-n", "3000", "-c", "20", "-P", "8", "-q", "TRANSFER", "1", "2", "1"];
    assert!(tool("redis-benchmark", &bench).contains("requests per second"));
    assert_eq!(cli(&["BALANCE", "2"]), "103000\n", "each request is one transfer");
    let script = format!(
        "import redis\n\
         r = redis.Redis(port={port})\n\
         assert r.ping()\n\
         assert r.execute_command('TRANSFER', 4, 14, 2) == b'OK'\n\
         p = r.pipeline(transaction=False)\n\
         for account in range(1, 31): p.execute_command('BALANCE', account)\n\
         print(sum(p.execute()), r.info()['server'])\n\
         id = r.execute_command('SESSION').decode() + ':1'\n\
         print(*[r.execute_command('TRANSFER', 6, 26, 9, 'ID', id).decode() for _ in range(2)])\n\
         print(r.execute_command('TXN', id).decode(), r.execute_command('BALANCE', 26))\n\
         try: r.execute_command('TRANSFER', 4, 14, 10**9)\n\
         except redis.ResponseError as e: print(str(e).split()[0])\n"
    );
    assert_eq!(python(&script), "3000000 S2\nOK OK\ncommitted 100009\nINSUFFICIENT\n");
}

/// Sends `last` on many connections, and then repeats `more` until the server closes them. A busy
/// leader replies in the middle of a turn, and reads a connection again before it closes it.
pub fn keep_sending_after(address: &str, last: &str, more: &str) {
    let connect_and_send = || {
        let mut stream = TcpStream::connect(address).expect("a server");
        stream.set_nodelay(true).expect("a socket");
        stream.write_all(last.as_bytes()).expect("room");
        stream.set_read_timeout(Some(Duration::from_micros(100))).expect("a socket");
        while stream.write_all(more.as_bytes()).is_ok() && !matches!(stream.read(&mut [0; 999]), Ok(0)) {}
    };
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                for _ in 0..25 {
                    connect_and_send();
                }
            });
        }
    });
}

#[test]
fn nothing_that_follows_quit_is_executed() {
    let all = Processes::builder().start();
    let leader = all.client_address(all.leader(1..=3));
    keep_sending_after(&leader, "TRANSFER 1 2 1\r\nQUIT\r\n", "TRANSFER 3 4 1\r\n");
    assert_eq!(talk(&leader, b"BALANCE 3\r\n"), ":100\r\n");
}
