//! The start of servers: what they wait for, what they tolerate, and the meaning of each exit code.

use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::process::Command;

use tempfile::TempDir;

use crate::support::local::Local;
use crate::support::ports::free_ports;
use crate::support::processes::{Processes, config_text};
use crate::support::{Running, bank, data, eventually, put, run, temp};

/// A directory with the configuration of a bank, and the arguments that start S1.
fn first_server(edit: impl Fn(&str, u16) -> String) -> (TempDir, Vec<String>) {
    let dir = temp();
    let ports = free_ports(3);
    let config = put(dir.path(), "cluster.toml", &edit(&config_text(1, &ports), ports[0]));
    let place = dir.path().join("S1").display().to_string();
    let arguments = ["node", "--config", &config, "--server", "S1", "--data-dir", &place, "--format"];
    (dir, arguments.map(String::from).to_vec())
}

fn command(arguments: &[String]) -> Command {
    bank(&arguments.iter().map(String::as_str).collect::<Vec<_>>())
}

/// A supervisor has to know when starting a server again can help.
#[test]
fn a_name_or_an_address_that_may_come_later_has_an_exit_code_of_its_own() {
    for (host, part) in [("no-such-host.invalid", "no-such-host.invalid"), ("192.0.2.1", "cannot listen on")]
    {
        let (_dir, mut arguments) =
            first_server(|text, port| text.replace(&format!("127.0.0.1:{port}"), &format!("{host}:{port}")));
        arguments.push("--open-to-network".into());
        let ran = Running::start(command(&arguments)).finish().with_code(75);
        assert!(ran.err.starts_with("error: S1: ") && ran.err.contains(part), "{ran:?}");
    }
    let (_dir, mut arguments) = first_server(|text, _| text.into());
    arguments[4] = "S4".into();
    Running::start(command(&arguments)).finish().with_code(2);
}

#[test]
fn a_hangup_that_was_ignored_stays_so() {
    let (_dir, arguments) = first_server(|text, _| text.into());
    let listens = |server: &mut Running| assert!(server.line().is_some_and(|line| line.contains("listens")));
    let mut heeding = command(&arguments);
    // SAFETY: this is a plain system call between fork and exec. It is needed because the tests
    // themselves may run under nohup.
    unsafe {
        heeding.pre_exec(|| {
            libc::signal(libc::SIGHUP, libc::SIG_DFL);
            Ok(())
        })
    };
    let mut server = Running::start(heeding);
    listens(&mut server);
    server.signal(libc::SIGHUP);
    server.finish().with_code(0);

    let plain = command(&arguments);
    let mut ignoring = Command::new("sh");
    // This ignores SIGHUP, like nohup.
    ignoring.args(["-c", "trap '' HUP; exec \"$0\" \"$@\""]).arg(plain.get_program()).args(plain.get_args());
    let mut server = Running::start(ignoring);
    listens(&mut server);
    server.signal(libc::SIGHUP);
    server.signal(libc::SIGHUP);
    server.signal(libc::SIGHUP);
    assert!(!server.has_ended());
    server.signal(libc::SIGTERM);
    let ran = server.finish().with_code(0);
    // One signal begins an orderly stop. A second one would end the server at once, without this
    // message.
    assert!(ran.err.contains("S1 stops"), "{ran:?}");
}

/// The addresses of a killed process stay occupied for a moment.
#[test]
fn a_server_waits_for_an_address_that_is_being_given_up() {
    let local = Processes::builder().servers(1).init();
    let Local { place, config, base_port, .. } = &local;
    let taken = TcpListener::bind(("127.0.0.1", base_port + 101)).expect("a free port");
    let up = Running::start(bank(&["up", "--config", config]));
    eventually("it says what it waits for", || {
        let said = std::fs::read_to_string(format!("{place}/S1.log")).ok()?;
        (said.contains("waiting up to") && said.contains("in use")).then_some(())
    });
    drop(taken);
    assert!(up.finish().with_code(0).out.starts_with("1 server runs"));
}

/// Neither the log nor the file with the process id can be written.
#[cfg_attr(linux_calls, test)]
fn a_bank_starts_and_stops_on_a_full_disk() {
    let local = Processes::builder().servers(1).init();
    let Local { place, config, .. } = &local;
    symlink("/dev/full", format!("{place}/S1.log")).expect("a link");
    symlink("/dev/full", format!("{place}/S1.pid")).expect("a link");
    assert!(run(&["up", "--config", config]).with_code(0).out.starts_with("1 server runs"));
    assert!(run(&["up", "--config", config]).with_code(0).out.contains("(1 ran already)"));
    run(&["client", "--config", config, "transfer", "1", "2", "3"]).with_code(0);
    assert_eq!(run(&["down", "--config", config]).with_code(0).out, "1 server has stopped\n");
}

#[test]
fn too_few_descriptors_are_noticed_before_anything_is_made() {
    let dir = temp();
    let kept = dir.path().join("kept");
    let sets = data("cross.csv");
    let mut few = Command::new("sh");
    few.args(["-c", "ulimit -n 200 && exec \"$0\" \"$@\""]).arg(env!("CARGO_BIN_EXE_bank"));
    few.arg("run").arg(sets).args(["--clusters", "30", "--data-dir"]).arg(&kept);
    let ran = Running::start(few).finish().with_code(2);
    assert!(ran.err.contains("90 servers in one process need") && ran.err.contains("ulimit -n"), "{ran:?}");
    assert!(!kept.exists());
}

/// A new configuration must not keep comments of the example that are wrong for it, such as the
/// number of accounts.
#[test]
fn the_comments_of_a_new_configuration_are_true() {
    let dir = temp();
    let place = dir.path().join("bank").display().to_string();
    run(&["init", &place, "--config-only", "--accounts", "1000000", "--clusters", "5", "--balance", "7"])
        .with_code(0);
    let text = std::fs::read_to_string(format!("{place}/cluster.toml")).expect("the configuration");
    assert!(text.contains("accounts = 1000000 ") && !text.contains("3000"), "{text}");
}
