//! `bank restart`.

use std::fs;
use std::net::TcpListener;

use crate::support::local::Local;
use crate::support::processes::Processes;
use crate::support::{Running, bank, eventually, has_ended, run, signal};

fn pids(bank: &Local) -> [i32; 3] {
    ["S1", "S2", "S3"].map(|server| bank.process_id(server))
}

/// Changes the configuration in one step, because running servers may read it.
fn edit(bank: &Local, change: impl FnOnce(&str) -> String) {
    let text = fs::read_to_string(&bank.config).expect("the configuration");
    let changed = change(&text);
    let draft = format!("{}.new", bank.config);
    assert_ne!(changed, text);
    fs::write(&draft, changed).and_then(|()| fs::rename(draft, &bank.config)).expect("a file");
}

fn restart_all(bank: &Local) {
    let before = pids(bank);
    let said = bank.run("restart", &[]).with_code(0).out;
    assert!(said.lines().nth(3).is_some_and(|line| line.starts_with("3 servers have been")), "{said}");
    assert!(pids(bank).iter().all(|pid| !before.contains(pid)), "{said}");
}

/// The steps are those of docs/operating/security.md.
#[test]
fn a_bank_without_pages_is_secured_by_two_restarts() {
    let bank = Processes::builder().accounts(1000).balance(10).init();
    let without_page = |line: &str| line.split_once(", admin = ").map(|(rest, _)| format!("{rest} }}"));
    edit(&bank, |text| text.lines().map(|line| without_page(line).unwrap_or(line.into()) + "\n").collect());
    assert!(bank.run("restart", &[]).with_code(1).err.contains("start them with `bank up "));
    bank.run("up", &[]).with_code(0);
    bank.run("client", &["transfer", "1", "2", "3"]).with_code(0);
    run(&["cert", "create", "--config", &bank.config]).with_code(0);

    let before = pids(&bank);
    edit(&bank, |text| text.replace("tls = \"off\"", "tls = \"optional\""));
    let key = bank.config.replace("cluster.toml", "certificates/S3.key");
    fs::rename(&key, format!("{key}.away")).expect("a key");
    assert!(bank.run("restart", &[]).with_code(2).err.contains("S3.key"));
    assert_eq!(pids(&bank), before);
    fs::rename(format!("{key}.away"), &key).expect("a key");

    restart_all(&bank);
    edit(&bank, |text| text.replace("tls = \"optional\"", "tls = \"required\""));
    restart_all(&bank);
    assert_eq!(bank.run("client", &["balance", "2"]).with_code(0).out, "13\n");
}

#[test]
fn a_restart_brings_other_time_outs_and_addresses() {
    let bank = Processes::builder().accounts(1000).balance(10).up();
    bank.run("client", &["transfer", "1", "2", "3"]).with_code(0);
    edit(&bank, |text| {
        let slower = text.replace("election_timeout_ms = 300", "election_timeout_ms = 400");
        let ports = [2, 102, 202].map(|port| bank.base_port + port);
        ports
            .iter()
            .fold(slower, |text, port| text.replace(&format!(":{port}\""), &format!(":{}\"", port + 3)))
    });
    restart_all(&bank);
    assert!(bank.page(5, "/status").contains("\"server\": \"S2\""));
    assert_eq!(bank.run("client", &["balance", "2"]).with_code(0).out, "13\n");
}

#[test]
fn no_server_stops_if_the_configuration_is_wrong_or_a_majority_would_be_lost() {
    let bank = Processes::builder().accounts(1000).balance(10).up();
    let before = pids(&bank);
    let sound = fs::read_to_string(&bank.config).expect("the configuration");
    for (from, to, part) in [
        ("accounts = 1000", "acounts = 1000", "unknown field `acounts`"),
        ("accounts = 1000", "accounts = 1001", "/S1: "),
    ] {
        edit(&bank, |text| text.replace(from, to));
        let said = bank.run("restart", &[]).with_code(2).err;
        assert!(said.contains(part), "{said}");
        edit(&bank, |_| sound.clone());
    }
    let peer = |server: u16, offset: u16| format!(":{}\"", bank.base_port + server + offset);
    edit(&bank, |text| text.replace(&peer(1, 0), &peer(1, 3)).replace(&peer(2, 0), &peer(2, 3)));
    let said = bank.run("restart", &["--wait", "1"]).with_code(1).err;
    assert!(said.contains("S1 is not ready: it does not listen on"), "{said}");
    edit(&bank, |_| sound.clone());
    signal(before[1], libc::SIGKILL);
    eventually("S2 has ended", || has_ended(before[1]).then_some(()));
    let said = bank.run("restart", &["--wait", "1"]).with_code(1).err;
    for part in ["no ready majority", "S2 is not ready", "as before: S1, S3\n", "not running here: S2;"] {
        assert!(said.contains(part), "{said}");
    }
    assert_eq!(pids(&bank), before);
}

/// Without `allow_admin`, the pages say who is ready.
#[cfg_attr(feature = "full", test)]
fn the_restart_ends_at_a_server_that_does_not_come_back() {
    let bank = Processes::builder().accounts(1000).balance(10).init();
    edit(&bank, |text| text.replace("allow_admin = true", "allow_admin = false"));
    bank.run("up", &[]).with_code(0);
    let before = pids(&bank);
    // It accepts nobody, so the page at this address does not answer, and S2 comes first.
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("an address").to_string();
    edit(&bank, |text| text.replace(&format!("127.0.0.1:{}", bank.base_port + 202), &address));
    let said = bank.run("restart", &[]).with_code(1).err;
    for part in ["S2 has ended", "cannot listen on", "as before: S1, S3\n", "not running here: S2;"] {
        assert!(said.contains(part), "{said}");
    }
    assert_eq!(["S1", "S3"].map(|server| bank.process_id(server)), [before[0], before[2]]);
    bank.run("client", &["transfer", "1", "2", "3"]).with_code(0);
}

/// S2 is paused, so it comes first, and cannot end until the test allows it.
#[cfg_attr(feature = "full", test)]
fn ctrl_c_leaves_no_server_stopped() {
    let local = Processes::builder().accounts(1000).balance(10).up();
    let before = pids(&local);
    signal(before[1], libc::SIGSTOP);
    let restart = Running::start(bank(&["restart", &local.config]));
    eventually("S2 is told to stop", || {
        let status = fs::read_to_string(format!("/proc/{}/status", before[1])).expect("a process");
        let pending = status.lines().find_map(|line| line.strip_prefix("ShdPnd:")).expect("its signals");
        let pending = u64::from_str_radix(pending.trim(), 16).expect("a mask");
        (pending >> (libc::SIGTERM - 1) & 1 == 1).then_some(())
    });
    restart.interrupt();
    let second = local.run("restart", &[]);
    signal(before[1], libc::SIGCONT);
    assert!(second.with_code(2).err.contains("another `bank restart` is running"));
    let said = restart.finish().with_code(130).err;
    assert!(said.ends_with("interrupted\nrestarted: S2\nrunning as before: S1, S3\n"), "{said}");
    eventually("the bank is well", || (local.run("status", &[]).code == Some(0)).then_some(()));
    let after = pids(&local);
    assert!((after[0], after[2]) == (before[0], before[2]) && after[1] != before[1]);
}
