//! Bad input: the exit code is 2, and one line names the place, the error and what is accepted.
//! Nothing is started or changed before that.

use std::net::TcpListener;

use crate::support::ports::free_ports;
use crate::support::processes::config_text;
use crate::support::{Ran, Running, bank, put, run, temp};

const LIVE: &str = "\"[S1, S2, S3, S4, S5, S6, S7, S8, S9]\"";

fn assert_refused(ran: &Ran, parts: &[&str]) {
    assert_eq!((ran.code, ran.out.as_str()), (Some(2), ""), "{ran:?}");
    assert_eq!(ran.err.lines().count(), 1, "one line, not\n{}", ran.err);
    for part in parts {
        assert!(ran.err.contains(part), "no {part:?} in {:?}", ran.err);
    }
}

/// Checks that `text` is refused as a set file, with a message that contains all `parts`, and that
/// no data directory is created.
fn assert_bad_file(text: &str, parts: &[&str]) {
    let dir = temp();
    let file = put(dir.path(), "bad.csv", text);
    let kept = dir.path().join("kept");
    let ran = run(&["run", &file, "--json", "--data-dir", &kept.display().to_string()]);
    assert_refused(&ran, parts);
    assert!(!kept.exists(), "{} was made for {text:?}", kept.display());
}

#[test]
fn a_bank_that_is_named_twice_is_not_blamed_on_the_request() {
    let names = [&["a"][..], &["--config", "a"], &["--config=a"]];
    for first in names {
        for last in &names[1..] {
            for account in ["alice/EUR", "1"] {
                let ran = run(&[&["client"], first, &["balance", account], last].concat());
                assert_refused(&ran, &["the bank is named twice"]);
            }
        }
    }
}

#[test]
fn malformed_rows_name_file_and_line() {
    let good = format!("1,\"(1, 2, 3)\",{LIVE}\n");
    for bad in [
        "(1, 2)",
        "(1, 2, x)",
        "(1, 2, 1.5)",
        "(1, 2, 99999999999999999999)",
        "(1, 2, -99999999999999999999)",
        "(-1, 2, 3)",
        "(99999999999999999999, 2, 3)",
        "(1, 2, 3, 4)",
        "()",
        "1, 2, 3",
        "(1, 2, 3",
        "X(S1)",
        "F(S10)",
        "F(n0)",
        "R(S)",
        "F(40)",
        "(1, 2, 3) (4, 5)",
    ] {
        assert_bad_file(&format!("{good},\"{bad}\",\n"), &["bad.csv:2"]);
    }
}

#[test]
fn unknown_servers_and_missing_lists_name_file_and_line() {
    assert_bad_file("1,\"(1, 2, 3)\",\"[S1, S10]\"\n", &["bad.csv:1", "S10"]);
    assert_bad_file("# first\n1,\"(1, 2, 3)\",\"[S1, T2]\"\n", &["bad.csv:2", "T2"]);
    assert_bad_file("1,\"(1, 2, 3)\",\"[S1\"\n", &["bad.csv:1"]);
    assert_bad_file("1,\"(1, 2, 3)\",\"[S1, S2]\",\"[S10]\"\n", &["bad.csv:1", "S10"]);
    assert_bad_file(&format!("1,\"(1, 2, 3)\",\n2,\"(1, 2, 3)\",{LIVE}\n"), &["bad.csv:1", "live"]);
    assert_bad_file(&format!("1,\"(1, 2, 3)\",{LIVE}\n2,\"(1, 2, 3)\",\n"), &["bad.csv:2", "live"]);
    assert_bad_file(&format!(",\"(1, 2, 3)\",{LIVE}\n"), &["bad.csv:1"]);
    assert_bad_file(&format!("1,\"(1, 2, 3)\",{LIVE}\n1,\"(1, 2, 3)\",\"[S1]\"\n"), &["bad.csv:2"]);
    assert_bad_file("", &["bad.csv"]);
    assert_bad_file("Set Number,Transactions,Live Nodes\n", &["bad.csv"]);
}

#[test]
fn impossible_topologies_name_the_flag() {
    let dir = temp();
    let file = put(dir.path(), "good.csv", "1,\"(1, 2, 3)\",\"[S1]\"\n");
    let kept = dir.path().join("kept");
    let shown = kept.display().to_string();
    for flags in [
        ["--clusters", "0"],
        ["--clusters", "1001"],
        ["--clusters", "three"],
        ["--servers", "2"],
        ["--servers", "0"],
        ["--servers", "11"],
        ["--accounts", "2"],
        ["--accounts", "0"],
        ["--accounts", "99999999999"],
        ["--balance", "18446744073709551615"],
        ["--in-flight", "0"],
        ["--in-flight", "many"],
    ] {
        assert_refused(&run(&["run", &file, "--data-dir", &shown, flags[0], flags[1]]), &[flags[0]]);
    }
    assert!(!kept.exists(), "{shown} was made");
}

#[test]
fn wrong_flags_are_named() {
    let dir = temp();
    let file = put(dir.path(), "good.csv", "1,\"(1, 2, 3)\",\"[S1]\"\n");
    let kept = dir.path().join("kept");
    let shown = kept.display().to_string();
    let config = put(dir.path(), "cluster.toml", &config_text(1, &[1, 2, 3]));
    for (arguments, parts) in [
        (&["run", &file, "--fast"][..], &["--fast"][..]),
        (&["run", &file, "--fresh"], &["--data-dir"]),
        (&["run", &file, "--data-dir", &shown, "--reset-each-set"], &["--reset-each-set", "--data-dir"]),
        (&["run", &file, "--config", &config, "--data-dir", &shown], &["--config", "--data-dir"]),
        (&["run", &file, "--config", &config, "--accounts", "30"], &["--config", "--accounts"]),
        (&["run", &file, "--config", &config, "--reset-each-set"], &["--reset-each-set", "--config"]),
        (&["fly"], &["fly"]),
        (&["run", &file, "--interactive", "--json"], &["--interactive", "--json"]),
        (&["node", "--config", &config, "--server", "S1"], &["--data-dir"]),
        (&["node", "--config", &config, "--data-dir", &shown], &["--server"]),
        (&["node", "--config", &config, "--data-dir", &shown, "--server", "S4"], &["--server", "S4"]),
        (&["node", "--config", &config, "--data-dir", &shown, "--server", "first"], &["--server", "first"]),
    ] {
        assert_refused(&run(arguments), parts);
    }
    assert!(!kept.exists(), "{shown} was made");
}

/// `bank` alone lists its commands, within 80 columns. So does the help of each command.
#[test]
fn help_fits_an_ordinary_terminal() {
    let all = run(&[]).with_code(2).err;
    assert_eq!(all, run(&["help"]).with_code(0).out);
    let commands = all.lines().skip(1).take_while(|line| !line.starts_with("Usage:"));
    let names: Vec<&str> = commands.filter_map(|line| line[9..].split(' ').next()).collect();
    assert!(["demo", "run", "up", "status"].iter().all(|name| names.contains(name)), "{all}");
    for name in names {
        let help = run(&["help", name]).with_code(0).out;
        assert!(help.lines().all(|line| line.chars().count() <= 80), "{help}");
    }
}

#[test]
fn completions_and_man_pages_name_every_command() {
    let dir = temp();
    for shell in ["bash", "zsh", "fish"] {
        let script = run(&["completions", shell]).with_code(0).out;
        assert!(script.contains("no-interactive") && script.contains("restore"), "{script}");
    }
    assert!(run(&["man"]).with_code(0).out.contains("bank\\-demo(1)"));
    let place = dir.path().display().to_string();
    run(&["man", &place]).with_code(0);
    let page = std::fs::read_to_string(dir.path().join("bank-run.1")).expect("a page");
    assert!(page.contains("race") && page.contains("by default 3000"), "{page}");
    assert_refused(&run(&["man", &format!("{place}/missing")]), &["missing"]);
}

/// Without `--config`, a command uses `$BANK_CONFIG`, or else `cluster.toml` in its directory.
#[test]
fn the_configuration_is_found() {
    let dir = temp();
    let in_place = |variable: Option<&str>| {
        let mut command = bank(&["client", "balance", "1", "--consistency", "local"]);
        command.current_dir(dir.path()).envs(variable.map(|path| ("BANK_CONFIG", path)));
        Running::start(command).finish()
    };
    assert_refused(&in_place(None), &["cluster.toml", "No such file", "`bank init DIR`", "BANK_CONFIG"]);
    assert_refused(&in_place(Some("other.toml")), &["other.toml", "No such file"]);
    put(dir.path(), "cluster.toml", &config_text(1, &free_ports(3)));
    assert!(in_place(None).with_code(1).err.contains("start them with `bank up`"));
    put(dir.path(), "other.toml", &config_text(1, &free_ports(3)));
    assert!(in_place(Some("other.toml")).with_code(1).err.contains("`bank up other.toml`"));
}

#[test]
fn files_that_cannot_be_used_are_named() {
    let dir = temp();
    let missing = dir.path().join("missing.csv").display().to_string();
    assert_refused(&run(&["run", &missing]), &["missing.csv", "No such file"]);
    assert_refused(&run(&["run", &dir.path().display().to_string()]), &["directory"]);
    let bytes = dir.path().join("bytes.csv");
    std::fs::write(&bytes, [0xff, 0xfe, 0x00, 0x31]).expect("written");
    assert_refused(&run(&["run", &bytes.display().to_string()]), &["bytes.csv"]);
    // A regular file takes the place of the data directory, or of a server's directory.
    let file = put(dir.path(), "good.csv", "1,\"(1, 2, 3)\",\"[S1]\"\n");
    assert_refused(&run(&["run", &file, "--data-dir", &file]), &["good.csv"]);
    std::fs::create_dir(dir.path().join("kept")).expect("a directory");
    put(&dir.path().join("kept"), "S1", "a file");
    assert_refused(
        &run(&["run", &file, "--data-dir", &dir.path().join("kept").display().to_string()]),
        &["S1"],
    );
}

/// Every command reports a missing file or directory with the same exit code.
#[test]
fn what_is_missing_is_named_by_every_command() {
    let dir = temp();
    let text = |name: &str| dir.path().join(name).display().to_string();
    let missing = text("missing");
    let new = text("new");
    let sets = put(dir.path(), "good.csv", "1,(1),[S1]\n");
    let config = put(dir.path(), "cluster.toml", &config_text(1, &[21, 22, 23]));
    // A path below a regular file cannot be a directory.
    let below = format!("{sets}/missing");
    for arguments in [
        &["run", &missing][..],
        &["run", &sets, "--config", &missing],
        &["run", &sets, "--data-dir", &below],
        &["node", "--config", &missing, "--server", "S1", "--data-dir", &new],
        &["init", &below],
        &["up", "--config", &missing],
        &["up", "--config", &config, "--data-dir", &missing],
        &["down", "--config", &missing],
        &["down", "--config", &config, "--data-dir", &missing],
        &["status", "--config", &missing],
        &["client", "--config", &missing],
        &["client", "--config", &missing, "session"],
        &["client", "--config", &missing, "balance", "1"],
        &["client", "--config", &missing, "balance", "1", "--consistency", "local"],
        &["wal", "verify", &missing],
        &["wal", "dump", &missing],
        &["log", &missing],
        &["backup", &missing, "--to", &new],
        &["restore", &missing, "--to", &new],
        &["bench", "--config", &missing],
        &["bench", "--data-dir", &missing],
        &["bench", "--report", &below],
        &["sim", "--seeds", "0..1", "--progress", &below],
    ] {
        assert_refused(&run(arguments), &["missing"]);
    }
    assert!(!dir.path().join("new").exists(), "{new} was made");
}

#[test]
fn a_bank_that_nobody_started_is_named_with_the_command_that_starts_it() {
    let dir = temp();
    let sets = put(dir.path(), "good.csv", "1,(1),[S1]\n");
    let config = put(dir.path(), "cluster.toml", &config_text(1, &free_ports(3)));
    let start = format!("start them with `bank up {}`", dir.path().display());
    assert_refused(&run(&["run", &sets, "--config", &config, "--json"]), &["no server answers", &start]);
    assert_refused(&run(&["client", "--config", &config]), &["no server answers", &start]);
    for (request, code, said) in [
        (&["balance", "1"][..], 1, "aborted: no-quorum\n"),
        (&["balance", "1", "--consistency", "local"], 1, "S3  "),
        (&["transfer", "1", "2", "3"], 1, "aborted: no-quorum\n"),
        (&["transfer", "1", "2", "3", "--id", "D1-1:1"], 3, "unknown: "),
        (&["session"], 1, "aborted: no-session\n"),
        (&["txn", "D1-1:1"], 3, "unknown: "),
    ] {
        let ran = run(&[&["client", "--config", &config], request].concat()).with_code(code);
        assert!(
            ran.out.is_empty() && ran.err.contains(said) && ran.err.contains(&start),
            "{request:?}: {ran:?}"
        );
    }
}

#[test]
fn a_bad_configuration_names_file_and_line() {
    let dir = temp();
    let sets = put(dir.path(), "good.csv", "1,\"(1, 2, 3)\",\"[S1]\"\n");
    let kept = dir.path().join("kept").display().to_string();
    let good = config_text(1, &[21, 22, 23]);
    for (from, to, parts) in [
        ("clusters = 1", "clusters = one", &["c.toml:2"][..]),
        ("accounts = ", "acounts = ", &["c.toml", "accounts"]),
        ("allow_admin = true", "alow_admin = true", &["c.toml:6", "alow_admin"]),
        ("servers_per_cluster = 3", "servers_per_cluster = 2", &["c.toml", "odd"]),
        ("127.0.0.1:22", "127.0.0.1:21", &["c.toml", "same address"]),
        ("127.0.0.1:22", "nowhere", &["c.toml", "S2"]),
        ("S3 = ", "S7 = ", &["c.toml", "S7"]),
        ("00010203", "0001020", &["c.toml", "cluster_id"]),
        ("[servers]", "[servers", &["c.toml:8"]),
    ] {
        assert!(good.contains(from), "{from} in\n{good}");
        let config = put(dir.path(), "c.toml", &good.replacen(from, to, 1));
        assert_refused(&run(&["run", &sets, "--config", &config]), parts);
        let node = ["node", "--config", &config, "--server", "S1", "--data-dir", &kept, "--format"];
        assert_refused(&run(&node), parts);
    }
    assert_refused(&run(&["run", &sets, "--config", &kept]), &["kept", "No such file"]);
    assert!(!dir.path().join("kept").exists(), "a data directory was made");
}

#[test]
fn a_port_in_use_is_named_before_anything_is_formatted() {
    let dir = temp();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("an address").port();
    let config = put(dir.path(), "cluster.toml", &config_text(1, &[port, 22, 23]));
    let kept = dir.path().join("kept");
    let shown = kept.display().to_string();
    let ran = run(&["node", "--config", &config, "--server", "S1", "--data-dir", &shown, "--format"]);
    // The server first waits for the address and says so.
    let refusal = ran.err.lines().last().map(String::from).unwrap_or_default();
    assert_refused(&Ran { err: refusal, ..ran }, &["S1", &format!("127.0.0.1:{port}"), "in use"]);
    assert!(!kept.exists(), "{shown} was made");
}

#[test]
fn an_unformatted_directory_is_not_made_a_server_by_accident() {
    let dir = temp();
    let config = put(dir.path(), "cluster.toml", &config_text(1, &free_ports(3)));
    let kept = dir.path().join("kept").display().to_string();
    let ran = run(&["node", "--config", &config, "--server", "S1", "--data-dir", &kept]);
    assert_refused(&ran, &["--data-dir", "format"]);
}

#[test]
fn a_file_beyond_its_limit_is_refused_with_its_path() {
    let dir = temp();
    let in_dir = |line: &str| {
        let mut command = bank(&Vec::from_iter(line.split(' ')));
        command.current_dir(dir.path());
        Running::start(command).finish()
    };
    in_dir("init safe --config-only --tls").with_code(0);
    std::fs::create_dir(dir.path().join("copy")).expect("a directory");

    for (file, mebibytes, line) in [
        ("huge.toml", 16, "status huge.toml"),
        ("reports", 256, "audit safe --since reports"),
        ("soak.json", 16, "sim --seeds 0..1 --progress soak.json"),
        ("copy/backup.json", 16, "backup verify copy"),
        ("safe/certificates/users.toml", 16, "user list --config safe"),
        ("safe/certificates/ca.key", 1, "cert renew --config safe"),
        ("safe/certificates/S1.crt", 1, "cert list --config safe"),
    ] {
        let sparse = std::fs::File::create(dir.path().join(file)).expect("a file");
        sparse.set_len((mebibytes << 20) + 1).expect("a sparse file");

        let refused = in_dir(line);
        let reason = format!("{file}: cannot be read: it has more than {mebibytes} MiB");
        assert!(refused.code != Some(0) && refused.err.contains(&reason), "{line}: {}", refused.err);
    }
    assert_refused(&run(&["status", "/dev/zero"]), &["/dev/zero", "the limit for a configuration"]);
}
