//! `bank demo` beside its sets: the addresses that it names, and `--load`.

use std::io::{PipeWriter, Write};

use serde_json::Value;
use tempfile::TempDir;

use crate::resp::talk;
use crate::support::local::get;
use crate::support::{Running, bank, eventually, temp};

/// A demo at its prompt, and the addresses that it has named.
struct Demo {
    process: Running,
    keys: PipeWriter,
    console: String,
    redis: String,
    _dir: TempDir,
}

impl Demo {
    fn start(flags: &[&str]) -> Demo {
        let (input, keys) = std::io::pipe().expect("a pipe");
        let mut command = bank(&[&["demo", "--interactive"], flags].concat());
        // The tour leaves its trace in this directory.
        let dir = temp();
        command.stdin(input).env("TMPDIR", dir.path());
        let mut process = Running::start(command);
        let console = process.complains_of("console:").split_whitespace().last().expect("a URL").to_string();
        let redis = process.complains_of("redis-cli -p");
        let port = redis.split_whitespace().skip_while(|word| *word != "-p").nth(1).expect("a port");
        Demo { process, keys, console, redis: format!("127.0.0.1:{port}"), _dir: dir }
    }

    fn quit(mut self) {
        self.keys.write_all(b"quit\n").expect("it reads");
        self.process.finish().with_code(0);
    }
}

#[test]
fn the_named_addresses_answer() {
    let demo = Demo::start(&[]);
    let port = demo.console.trim_end_matches('/').rsplit(':').next().and_then(|port| port.parse().ok());
    let page = get(port.expect("a port"), "/");
    assert!(page.starts_with("HTTP/1.1 200") && page.contains("<title>"), "{page}");
    assert_eq!(talk(&demo.redis, b"TRANSFER 7 2007 3 KEY first\r\n"), "+OK\r\n");
    assert_eq!(talk(&demo.redis, b"BALANCE 2007\r\n"), ":13\r\n");
    demo.quit();
}

#[cfg_attr(feature = "full", test)]
fn the_load_flows_while_the_prompt_waits() {
    let demo = Demo::start(&["--load"]);
    for account in [1000, 2000, 3000] {
        let history = || talk(&demo.redis, format!("HISTORY {account}\r\n").as_bytes());
        // The account is in a credit and a debit, or the load would run out of money.
        eventually("both transfers", || {
            Some(()).filter(|()| [":1\r\n", ":-1\r\n"].iter().all(|amount| history().contains(amount)))
        });
    }
    demo.quit();
}

#[cfg_attr(feature = "full", test)]
fn the_load_changes_no_outcome_of_the_tour() {
    let outcomes = |flags: &[&str]| {
        let mut command = bank(&[&["demo", "--json"], flags].concat());
        let dir = temp();
        command.env("TMPDIR", dir.path());
        let sets = Running::start(command).finish().with_code(0).sets();
        let rows = sets.iter().flat_map(|set| set["results"].as_array().expect("rows"));
        rows.map(|row| ["outcome", "reason", "balance"].map(|key| row[key].clone()))
            .collect::<Vec<[Value; 3]>>()
    };
    let alone = outcomes(&[]);
    assert!(alone.iter().any(|[outcome, ..]| outcome == "committed"), "{alone:?}");
    assert_eq!(outcomes(&["--load"]), alone);
}
