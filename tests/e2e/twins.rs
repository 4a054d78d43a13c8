//! Servers that do not fit together are told the reason, and the others continue.

use std::fs::{self, File};

use crate::resp::talk;
use crate::support::ports::free_ports;
use crate::support::processes::Processes;
use crate::support::{Running, bank, data, eventually, put, run, temp};

fn commits(all: &Processes, server: usize) {
    // The leader may be among the servers that were just killed.
    all.begins();
    assert_eq!(talk(&all.client_address(server), b"TRANSFER 1 2 1\r\n"), "+OK\r\n");
}

/// A copied directory contains the same promises and votes. Two servers that continue from it would
/// tell different servers different things under one name.
#[test]
fn a_server_with_a_copy_of_anothers_directory_is_turned_away() {
    let mut all = Processes::builder().start();
    commits(&all, 1);
    all.kill(2);
    let copy = all.dir.path().join("copy");
    fs::create_dir(&copy).expect("a directory");
    for entry in fs::read_dir(all.place(2)).expect("a directory") {
        let from = entry.expect("an entry").path();
        fs::copy(&from, copy.join(from.file_name().expect("a name"))).expect("it can be copied");
    }
    all.launch(2);
    all.listens(2);
    // While S3 is down, a committed transfer proves that S1 hears S2.
    all.kill(3);
    commits(&all, 1);
    // The copy runs on another host, whose configuration has another address.
    let text = fs::read_to_string(&all.path).expect("the configuration");
    let own = all.client_address(2);
    let elsewhere = text.replace(&own, &format!("127.0.0.1:{}", free_ports(1)[0]));
    assert_ne!(text, elsewhere);
    let elsewhere = put(all.dir.path(), "elsewhere.toml", &elsewhere);
    let copy = copy.display().to_string();
    let mut command = bank(&["node", "--config", &elsewhere, "--server", "S2", "--data-dir", &copy]);
    command.env("RUST_LOG", "warn");
    let mut twin = Running::start(command);
    twin.complains_of("S1 turned it away: another S2 runs, with a copy of this data directory");
    eventually("a fault", || {
        run(&["status", &all.path]).out.contains("a second S2 runs on 127.0.0.1").then_some(())
    });
    commits(&all, 1);
}

/// S3 is disconnected while S1 dies, and so does not see the end of its connection.
#[test]
fn a_restart_is_not_taken_for_a_copy() {
    let dir = temp();
    let commands =
        "transfer 1 2 1\nfail S3\ncrash S1\nrecover S1\ntransfer 1 2 1\nrecover all\ntransfer 1 2 1\n";
    let mut command = bank(&["run", &data("first.csv").display().to_string(), "--interactive"]);
    command.stdin(File::open(put(dir.path(), "commands", commands)).expect("a file"));

    let ran = Running::start(command).finish().with_code(0);
    assert_eq!(ran.out.matches("┆ committed").count(), 3, "{ran:?}");
    assert!(!ran.err.contains("another S"), "{ran:?}");
}
