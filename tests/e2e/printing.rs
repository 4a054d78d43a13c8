//! No command panics when it cannot write its output, because the disk is full or the reader of a
//! pipe is gone.

use std::fs::File;
use std::io::{BufRead, BufReader, Write, pipe};
use std::process::{Command, Stdio};

use crate::support::local::Stops;
use crate::support::ports::base_port;
use crate::support::{bank, data, eventually, put, run, signal, temp};

/// What a command is worth if its output is lost.
#[derive(Clone, Copy, PartialEq)]
enum Output {
    /// Nothing, so the exit code is 1.
    IsResult,
    /// Everything, because the work is done.
    IsRemark,
}

/// A device that never has space.
fn full() -> File {
    File::options().write(true).open("/dev/full").expect("Linux has it")
}

/// Runs a command to its end, and returns its exit code and its standard error.
fn ended(command: &mut Command, input: &str) -> (Option<i32>, String) {
    command.stdin(Stdio::piped());
    let mut child = command.spawn().expect("bank starts");
    // A command that reads no input may have ended already.
    let _ = child.stdin.take().expect("it is piped").write_all(input.as_bytes());
    let output = child.wait_with_output().expect("it ends");
    (output.status.code(), String::from_utf8(output.stderr).expect("text"))
}

/// Runs a command with each of its output streams broken in turn. `#` in an argument becomes a
/// different number each time.
fn check(arguments: &[&str], input: &str, code: i32, output: Output) {
    let command = |n: u32| {
        let numbered: Vec<String> = arguments.iter().map(|word| word.replace('#', &n.to_string())).collect();
        bank(&numbered.iter().map(String::as_str).collect::<Vec<_>>())
    };
    let lost = if output == Output::IsResult { 1 } else { code };
    // A command that fails anyway has nothing to print on standard output, so it does not complain.
    let complains = code == 0 || output == Output::IsResult;

    let (reader, writer) = pipe().expect("a pipe");
    drop(reader);
    let (ended_with, said) = ended(command(1).stdout(writer).stderr(Stdio::piped()), input);
    assert_eq!(ended_with, Some(code), "{arguments:?}, a closed pipe: {said}");
    assert!(!said.contains("standard output") && !said.contains("panicked"), "{arguments:?}: {said}");

    let (ended_with, said) = ended(command(2).stdout(full()).stderr(Stdio::piped()), input);
    assert_eq!(ended_with, Some(lost), "{arguments:?}, a full disk: {said}");
    assert_eq!(said.contains("standard output cannot be written"), complains, "{arguments:?}: {said}");

    let (ended_with, _) = ended(command(3).stdout(full()).stderr(full()), input);
    assert_eq!(ended_with, Some(lost), "{arguments:?}, a full disk for both");
    let (ended_with, _) = ended(command(4).stdout(Stdio::null()).stderr(full()), input);
    assert_eq!(ended_with, Some(code), "{arguments:?}, a full disk for standard error");
}

#[cfg_attr(feature = "full", test)]
fn commands_without_servers() {
    use Output::{IsRemark, IsResult};
    let dir = temp();
    let path = |name: &str| dir.path().join(name).display().to_string();
    check(&["help"], "", 0, IsResult);
    check(&["--version"], "", 0, IsResult);
    check(&["run", "--nonsense"], "", 2, IsRemark);
    check(&["sim", "--seed", "3"], "", 0, IsResult);
    check(&["sim", "--seeds", "3..5"], "", 0, IsResult);
    let config = path("new#/cluster.toml");
    let base = base_port(1).to_string();
    check(
        &["init", &path("new#"), "--clusters", "1", "--servers", "1", "--base-port", &base],
        "",
        0,
        IsRemark,
    );
    check(&["down", "--config", &config], "", 0, IsRemark);
    check(&["status", "--config", &config], "", 1, IsResult);

    let sets = data("cross.csv").display().to_string();
    check(&["run", &sets], "", 0, IsResult);
    check(&["run", &sets, "--json"], "", 0, IsResult);
    check(&["run", &path("none")], "", 2, IsRemark);
    let kept = path("kept");
    run(&["run", &sets, "--data-dir", &kept, "--json"]).with_code(0);
    check(&["wal", "verify", &kept], "", 0, IsResult);
    check(&["wal", "dump", &kept], "", 0, IsResult);
    check(&["wal", "dump", &kept, "--json"], "", 0, IsResult);
    check(&["log", &kept], "", 0, IsResult);
    check(&["backup", &kept, "--to", &path("copy#")], "", 0, IsRemark);
    check(&["restore", &path("copy1"), "--to", &path("again#")], "", 0, IsRemark);
    check(&["bench", "--transfers", "100", "--warm-up", "0", "--batch", "10"], "", 0, IsResult);
}

#[cfg_attr(linux_calls, test)]
fn commands_that_ask_servers() {
    use Output::{IsRemark, IsResult};
    let dir = temp();
    let place = dir.path().join("bank").display().to_string();
    let config = format!("{place}/cluster.toml");
    let base = base_port(1).to_string();
    run(&["init", &place, "--clusters", "1", "--servers", "1", "--base-port", &base]).with_code(0);
    let _stops = Stops(config.clone());
    let with = |command: &str, rest: &[&str], input: &str, code: i32, output| {
        check(&[&[command, "--config", &config], rest].concat(), input, code, output);
    };
    with("up", &[], "", 0, IsRemark);
    with("status", &[], "", 0, IsResult);
    with("status", &["--json"], "", 0, IsResult);
    with("client", &["balance", "1"], "", 0, IsResult);
    with("client", &["balance", "1", "--consistency", "local"], "", 0, IsResult);
    with("client", &["session"], "", 0, IsResult);
    with("client", &["txn", "D1-1:1"], "", 0, IsResult);
    // Any exit code but 0 would mean that no money was moved.
    with("client", &["transfer", "1", "2", "1"], "", 0, IsRemark);
    with("client", &["transfer", "1", "2", "100"], "", 1, IsRemark);
    with("client", &[], "balance 1\nnonsense\n", 0, IsResult);
    let sets = put(dir.path(), "one.csv", "1,\"(3, 4, 1)\",[S1]\n,(4),\n");
    check(&["run", &sets, "--config", &config], "", 0, IsResult);
    with("down", &[], "", 0, IsRemark);
}

/// Without this, a server did not start if it could not write its first message.
#[cfg_attr(linux_calls, test)]
fn a_server_runs_while_nobody_can_take_what_it_says() {
    let dir = temp();
    let place = dir.path().join("bank").display().to_string();
    let config = format!("{place}/cluster.toml");
    let base = base_port(1).to_string();
    run(&["init", &place, "--clusters", "1", "--servers", "1", "--base-port", &base]).with_code(0);
    let (reader, writer) = pipe().expect("a pipe");
    drop(reader);
    for (out, err) in [(Stdio::from(full()), Stdio::from(full())), (writer.into(), Stdio::piped())] {
        let mut command =
            bank(&["node", "--config", &config, "--server", "S1", "--data-dir", &format!("{place}/S1")]);
        let mut server = command.stdout(out).stderr(err).spawn().expect("it starts");
        let asks = || run(&["client", "--config", &config, "balance", "1"]);
        eventually("it answers", || {
            assert!(server.try_wait().expect("a child").is_none(), "it has ended");
            (asks().code == Some(0)).then_some(())
        });
        signal(server.id() as i32, libc::SIGTERM);
        assert_eq!(server.wait().expect("a child").code(), Some(0));
    }
}

/// `bank log DIR | head -1`, with more output than a pipe holds.
#[cfg_attr(feature = "full", test)]
fn a_reader_that_leaves_in_the_middle_ends_a_long_list() {
    let dir = temp();
    let kept = dir.path().join("kept").display().to_string();
    let rows: String = (0..3000).map(|_| ",\"(1, 2, 1)\",\n,\"(2, 1, 1)\",\n").collect();
    let sets = put(dir.path(), "many.csv", &format!("1,(1),[S1]\n{rows}"));
    run(&["run", &sets, "--clusters", "1", "--servers", "1", "--data-dir", &kept, "--json"]).with_code(0);
    for arguments in [&["log", &kept][..], &["wal", "dump", &kept]] {
        let mut command = bank(arguments);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("bank starts");
        let mut line = String::new();
        BufReader::new(child.stdout.take().expect("it is piped")).read_line(&mut line).expect("text");
        assert!(line.ends_with('\n'), "{arguments:?}: {line}");
        let output = child.wait_with_output().expect("it ends");
        assert_eq!((output.status.code(), output.stderr), (Some(0), vec![]), "{arguments:?}");
    }
}
