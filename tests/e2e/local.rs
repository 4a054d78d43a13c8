//! `bank init`, `bank up` and `bank down`: how a new user creates a bank of processes.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::support::local::Stops;
use crate::support::ports::base_port;
use crate::support::processes::Processes;
use crate::support::{LIMIT, Running, bank, data, eventually, put, run, signal, temp};

/// The second bank has the ports of the first. It must not wait for them and take them later.
#[test]
fn a_bank_on_the_ports_of_another_says_so_and_leaves_nothing_behind() {
    let first = Processes::builder().accounts(1000).balance(10).up();
    let second = temp();
    let place = second.path().join("other").display().to_string();
    let config = format!("{place}/cluster.toml");
    let _stops = Stops(config.clone());
    run(&["init", &place, "--clusters", "1", "--base-port", &first.base_port.to_string()]).with_code(0);
    let error = run(&["up", "--config", &config]).with_code(1).err;
    assert!(error.contains("belongs to the bank") && error.contains("--base-port"), "{error}");
    assert_eq!(run(&["down", "--config", &config]).with_code(0).out.trim(), "0 servers have stopped");
    first.run("down", &[]).with_code(0);
    first.run("up", &[]).with_code(0);
}

/// Each command names the next one, and these work as they are printed.
#[cfg_attr(feature = "full", test)]
fn interop_the_directions_of_a_new_bank_can_be_pasted() {
    let dir = temp();
    let base = base_port(3);
    let _stops = Stops(dir.path().join("my bank").display().to_string());
    let shell = |line: &str| {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("bank() {{ \"$0\" \"$@\"; }}; {line}"), env!("CARGO_BIN_EXE_bank")]);
        // The operand counts, and not the variable.
        command.current_dir(dir.path()).env("BANK_CONFIG", "another");
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        Running::start(command).finish()
    };
    assert!(shell("bank up 'my bank'").with_code(2).err.contains("`bank init 'my bank'` creates a bank"));
    let created = shell(&format!("bank init 'my bank' --clusters 1 --base-port {base}")).with_code(0).out;
    let started = shell(created.split('`').nth(1).expect("a command")).with_code(0).out;
    for address in [format!(" 127.0.0.1:{} ", base + 103), format!("http://127.0.0.1:{}/", base + 203)] {
        assert!(started.contains(&address), "{started}");
    }
    assert_eq!(shell("bank client 'my bank' balance 1").with_code(0).out, "10\n");
    shell("bank down 'my bank' --config 'my bank'").with_code(2);
    let (_, commands) = started.split_once("Try next:\n").expect("directions");
    let said: Vec<String> = commands.lines().map(|line| shell(line).with_code(0).out).collect();
    assert_eq!([&said[0], &said[1], &said[3]], ["10\n", "10\n", "3 servers have stopped\n"]);
}

#[test]
fn a_bank_is_created_once_and_each_server_started_once() {
    let bank = Processes::builder().accounts(1000).balance(10).init();
    let text = std::fs::read_to_string(&bank.config).expect("the configuration");
    assert!(text.contains("clusters = 1 ") && text.contains("# odd"), "comments stay: {text}");
    assert!(bank.init().with_code(2).err.contains("is there already"));
    assert_eq!(std::fs::read_to_string(&bank.config).expect("the configuration"), text);

    bank.run("up", &[]).with_code(0);
    let before = bank.process_id("S1");
    let said = bank.run("up", &[]).with_code(0).out;
    assert!(said.contains("(3 ran already)"), "{said}");
    // A different path leads to the same bank.
    let said = bank.run_inside("up", "../bank/cluster.toml");
    assert!(said.contains("(3 ran already)"), "{said}");
    let own = format!("{}/S1", bank.place);
    let pid_file = format!("{}/S1.pid", bank.place);
    bank.run("node", &["--server", "S1", "--data-dir", &own, "--pid-file", &pid_file]).with_code(2);
    assert_eq!(bank.process_id("S1"), before);
}

#[test]
fn a_bank_of_processes_is_used_with_files_and_requests() {
    let bank = Processes::builder().accounts(1000).balance(10).up();
    let file = put(bank.dir.path(), "one.csv", "1,\"(1, 2, 3)\",\"[S1, S2, S3]\",[S1]\n,(2),,\n");
    let sets = bank.run("run", &[&file, "--json"]).with_code(0).sets();
    let rows: Vec<&Value> = sets[0]["results"].as_array().expect("rows").iter().collect();
    assert_eq!((&rows[0]["outcome"], &rows[1]["balance"]), (&json!("committed"), &json!(13)), "{rows:?}");

    assert_eq!(bank.client(&["transfer", "2", "3", "1"]).with_code(0).out, "committed\n");
    assert_eq!(bank.client(&["balance", "2"]).with_code(0).out, "12\n");
    let refused = |amount: &str| bank.client(&["transfer", "2", "3", amount]).with_code(1).err;
    assert_eq!(refused("1000"), "aborted: insufficient-balance\naccount 2 has 12, 1000 are needed\n");
    assert_eq!(refused("-1"), "aborted: invalid-amount\n");
    eventually("every server has applied it", || {
        let local = bank.client(&["balance", "2", "--consistency", "local"]).with_code(0).out;
        (local == "S1  12\nS2  12\nS3  12\n").then_some(())
    });

    let absent = bank.client(&["balance", "5500", "--consistency", "local"]).with_code(1).err;
    assert_eq!(absent, "aborted: unknown-account\n");

    let text = std::fs::read_to_string(&bank.config).expect("the configuration");
    let hasty = text.replace("election_timeout_ms = 300", "election_timeout_ms = 301");
    let other = put(bank.dir.path(), "other.toml", &hasty);
    assert_eq!(run(&["client", "--config", &other, "balance", "2"]).with_code(0).out, "12\n");
}

#[test]
fn a_bank_of_processes_shows_its_state_and_metrics() {
    let bank = Processes::builder().accounts(1000).balance(10).up();
    let all: Value = serde_json::from_str(&bank.run("status", &["--json"]).with_code(0).out).expect("JSON");
    let servers = all.as_array().expect("servers");
    assert_eq!(servers.len(), 3);
    assert_eq!(servers.iter().filter(|server| server["role"] == json!("leader")).count(), 1, "{all}");
    let table = bank.run("status", &[]).with_code(0).out;
    assert!(table.contains("S2") && table.contains("follower") && table.contains("lag"), "{table}");
    for server in 1..=3 {
        let is_ready = || bank.page(server, "/readyz").starts_with("HTTP/1.1 200");
        eventually("it hears its leader", || is_ready().then_some(()));
        assert!(bank.page(server, "/metrics").contains("shardpaxosbank_"));
        assert!(bank.page(server, "/status").contains(&format!("\"server\": \"S{server}\"")));
    }

    // The metrics of a server also cover the requests of its clients.
    let mut stream = TcpStream::connect(("127.0.0.1", bank.base_port + 101)).expect("a server");
    stream.set_read_timeout(Some(LIMIT)).expect("a socket");
    stream.write_all(b"TRANSFER 5 6 1 KEY k\r\nBALANCE 7\r\n").expect("room");
    let mut said = [0; 10];
    stream.read_exact(&mut said).expect("two replies");
    assert_eq!(said, *b"+OK\r\n:10\r\n");
    let number = |request: &str| {
        let metrics = bank.page(1, "/metrics");
        let count = format!("request=\"{request}\"");
        let is_it =
            |line: &&str| line.contains("client_request_duration_seconds_count") && line.contains(&count);
        let line = metrics.lines().find(is_it).unwrap_or_else(|| panic!("no {request}: {metrics}"));
        line.rsplit(' ').next().and_then(|n| n.parse::<f64>().ok()).expect("a number")
    };
    // A reply leaves before the sync of its turn, and the metrics are published after it.
    for request in ["transfer-within-shard", "balance"] {
        eventually(request, || (number(request) > 0.0).then_some(()));
    }
    let counts = ["transfer-within-shard", "transfer-across-shards", "balance"].map(number);
    assert_eq!(counts, [1.0, 0.0, 1.0]);
}

#[test]
fn a_bank_of_processes_stops_and_continues_with_its_balances() {
    let bank = Processes::builder().accounts(1000).balance(10).up();
    bank.client(&["transfer", "1", "2", "3"]).with_code(0);
    assert_eq!(bank.run_inside("down", "cluster.toml").trim(), "3 servers have stopped");
    assert_eq!(bank.run("down", &[]).with_code(0).out.trim(), "0 servers have stopped");
    run(&["wal", "verify", &bank.place]).with_code(0);
    bank.run("up", &[]).with_code(0);
    assert_eq!(bank.client(&["balance", "2"]).with_code(0).out, "13\n");

    // A server without a majority is not ready, and becomes ready when the others return.
    for server in ["S2", "S3"] {
        signal(bank.process_id(server), libc::SIGKILL);
    }
    let answers = |status: &str| bank.page(1, "/readyz").starts_with(status).then_some(());
    eventually("it is not ready", || answers("HTTP/1.1 503"));
    bank.run("up", &[]).with_code(0);
    eventually("it is ready", || answers("HTTP/1.1 200"));
    assert_eq!(bank.client(&["balance", "2"]).with_code(0).out, "13\n");
}

#[test]
fn a_server_that_does_not_start_is_named_with_its_reason() {
    let dir = temp();
    let place = dir.path().join("bank").display().to_string();
    let base = base_port(3);
    let config = format!("{place}/cluster.toml");
    run(&["init", &place, "--clusters", "1", "--base-port", &base.to_string()]).with_code(0);
    let _taken = TcpListener::bind(("127.0.0.1", base + 102)).expect("a free port");
    let _stops = Stops(config.clone());
    let said = run(&["up", "--config", &config]).with_code(1).err;
    assert!(said.contains("S2 has ended") && said.contains("cannot listen on"), "{said}");
    assert!(said.contains("these servers run: S1, S3"), "{said}");
    // `bank down` finds and stops the other servers, which have started.
    assert!(!std::fs::exists(format!("{place}/S2.pid")).expect("a directory"));
    assert_eq!(run(&["down", "--config", &config]).with_code(0).out.trim(), "2 servers have stopped");
}

#[test]
fn what_cannot_be_made_is_refused_by_name() {
    let dir = temp();
    let place = dir.path().join("bank").display().to_string();
    for (arguments, part) in [
        (&["--servers", "2"][..], "--servers 2"),
        (&["--base-port", "65500"][..], "--base-port 65500"),
        (&["--host", "no host"][..], "\"no host:7001\": must be an address"),
    ] {
        let all = [&["init", &place][..], arguments].concat();
        let said = run(&all).with_code(2).err;
        assert!(said.contains(part), "{said}");
        assert!(!dir.path().join("bank").exists(), "{arguments:?} leave something behind");
    }
    let several = ["init", &place, "--host", "a.example", "--host", "b.example", "--config-only"];
    run(&several).with_code(0);
    let text = std::fs::read_to_string(format!("{place}/cluster.toml")).expect("the configuration");
    assert!(text.contains("S3 = { peer = \"a.example:7002\", client = \"a.example:7102\""), "{text}");
    assert!(text.contains("S5 = { peer = \"b.example:7002\""), "{text}");
    std::fs::remove_dir_all(&place).expect("it was made");
    let own =
        ["init", &place, "--clusters", "1", "--host", "a", "--host", "b", "--host", "c", "--config-only"];
    run(&own).with_code(0);
    let text = std::fs::read_to_string(format!("{place}/cluster.toml")).expect("the configuration");
    assert!(text.contains("S3 = { peer = \"c:7001\", client = \"c:7101\", admin = \"c:7201\""), "{text}");
    let example = std::fs::read_to_string(data("cluster.toml")).expect("the example");
    assert!(example.contains("[servers]"));
}

#[test]
fn init_counts_one_server_in_the_singular() {
    for flags in [&[][..], &["--config-only"]] {
        let dir = temp();
        let place = dir.path().join("bank").display().to_string();
        let ran = run(&[&["init", &place, "--clusters", "1", "--servers", "1"], flags].concat()).with_code(0);
        assert!(ran.out.contains("for 1 server;"), "{ran:?}");
    }
}

/// Without a request, `bank client` reads requests from its input. It does not change the state of
/// the servers.
#[cfg_attr(feature = "full", test)]
fn the_prompt_of_a_client() {
    let all = Processes::builder().clusters(2).start();
    let ask = |lines: &str| {
        let mut command = bank(&["client", "--config", &all.path]);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("it starts");
        child.stdin.take().expect("a pipe").write_all(lines.as_bytes()).expect("it reads");
        let out = child.wait_with_output().expect("it ends");
        assert!(out.status.success(), "{out:?}");
        String::from_utf8([out.stdout, out.stderr].concat()).expect("text")
    };
    let said =
        ask("transfer 1 12 5\nbalance 1\nbalance 12\nviews\nfail S2\nnext\ncrash S1\nnonsense\nquit\n");
    for part in ["committed", "95", "105", "no sets here", "these servers are separate processes"] {
        assert!(said.contains(part), "no {part:?} in\n{said}");
    }
    assert!(all.status(2).expect("it runs").failed);
    ask("transfer 1 12 5\nperformance\nlog S1\n");
    assert!(all.status(2).expect("it runs").failed, "looking at it does not recover it");
    ask("recover S2\n");
    assert!(!all.status(2).expect("it runs").failed);
    all.audit();

    let text = std::fs::read_to_string(&all.path).expect("it is there").replace("0d0e0f", "0d0e00");
    let other = put(all.dir.path(), "other.toml", &text);
    let ran = run(&["client", "--config", &other]);
    assert_eq!(ran.code, Some(2), "another bank's: {ran:?}");
}
