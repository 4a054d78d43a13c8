//! Logs in JSON.

use std::fs;
use std::process::Command;

use serde_json::Value;
use shardpaxosbank::internal::cli::logs;

use crate::support::processes::Processes;
use crate::support::{Ran, Running, bank};

const VARIABLE: &str = "BANK_LOG_FORMAT";
/// Text that would end a string, forge a record or control a terminal if it were not escaped.
const AWKWARD: &str = "a\"}\n{\"b\\\u{202e}\x1b[31m";

fn run_with(format: &str, mut command: Command) -> Ran {
    command.env(VARIABLE, format);
    Running::start(command).finish()
}

/// The level and the message of each line, which must be a record of this server.
fn records(log: &str, server: &str) -> Vec<(String, String)> {
    let record = |line: &str| {
        assert!(!line.contains(['\x1b', '\u{202e}']), "{line:?}");
        let record: Value = serde_json::from_str(line).unwrap_or_else(|e| panic!("{e}: {line}"));
        let field = |name| record[name].as_str().unwrap_or_else(|| panic!("no {name}: {line}")).to_string();
        let time: jiff::Timestamp = field("time").parse().expect("a time");
        assert_eq!(field("time"), time.strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string());
        assert_eq!(field("server"), server);
        (field("level"), field("message"))
    };
    log.lines().map(record).collect()
}

#[test]
fn the_servers_of_bank_up_write_nothing_but_json() {
    let local = Processes::builder().accounts(1000).balance(10).init();
    let up = || bank(&["up", &local.config]);
    assert!(run_with("yaml", up()).with_code(2).err.contains("it must be text or json"));
    let place = |name| local.config.replace("cluster.toml", name);
    fs::remove_dir_all(place("S3")).expect("a directory");
    let mut command = up();
    command.env("RUST_LOG", "shardpaxosbank=loud");
    let said = run_with("json", command).with_code(1).err;
    assert!(said.contains("error: S3 has ended") && !said.contains("\"level\""), "{said}");
    local.run("down", &[]).with_code(0);

    let log = records(&fs::read_to_string(place("S1.log")).expect("a log"), "S1");
    let has = |level: &str, part: &str| log.iter().any(|(l, message)| l == level && message.contains(part));
    assert!(has("warn", "RUST_LOG") && has("info", "S1 listens on") && log.len() > 2, "{log:?}");
}

#[test]
fn fatal_errors_are_records_and_keep_their_text() {
    let fails = |arguments: &[&str]| {
        let command = bank(&[&["node", "--server", "n4", "--data-dir", "none"], arguments].concat());
        let [(level, message)] = &records(&run_with("json", command).with_code(2).err, "S4")[..] else {
            panic!("it is not one record")
        };
        assert_eq!(level, "error");
        message.clone()
    };
    assert!(fails(&["--config", AWKWARD]).starts_with(&format!("{AWKWARD}: cannot be read")));
    assert!(fails(&["--surprise"]).starts_with("unexpected argument '--surprise'"));
}

/// No input makes a server panic, so a copy of this program plays the server.
#[test]
fn a_panic_is_one_record() {
    const ROLE: &str = "PLAYS_THE_SERVER";
    if std::env::var_os(ROLE).is_some() {
        logs::choose_format(&["bank", "node", "--server", "S2"].map(Into::into)).expect("a format");
        std::thread::spawn(|| panic!("{AWKWARD}")).join().expect_err("it panics");
        return;
    }
    let mut copy = Command::new(std::env::current_exe().expect("this program"));
    copy.args(["--exact", "logs::a_panic_is_one_record", "--nocapture"]);
    copy.env(ROLE, "1").env("RUST_BACKTRACE", "0").env_remove("RUST_LIB_BACKTRACE");
    let log = records(&run_with("json", copy).with_code(0).err, "S2");
    let [(level, message)] = &log[..] else { panic!("{log:?}") };
    assert!(level == "error" && message.contains("logs.rs:") && message.ends_with(AWKWARD), "{log:?}");
}
