//! Changes of `cluster.toml` while the bank runs: timeouts, addresses, and mistakes.

use std::assert_matches;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use shardpaxosbank::client::{AccountId, Bank, Error};

use super::*;

/// Replaces the configuration in one step, so that no server reads half of it.
fn rewrite(path: &str, text: &str) {
    let new = format!("{path}.new");
    fs::write(&new, text).and_then(|()| fs::rename(&new, path)).expect("room");
}

fn restart(all: &mut Processes, server: usize) {
    all.stop(server);
    all.launch(server);
    all.listens(server);
}

/// Sets a flag when a test ends, also by a panic.
struct Raises<'a>(&'a AtomicBool);

impl Drop for Raises<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

/// The new heartbeat interval is longer than the old election timeout. The program keeps the old
/// timeouts.
#[cfg_attr(feature = "full", test)]
fn time_outs_change_by_a_rolling_restart_while_money_crosses_shards() {
    let mut bank = Watched::start(2, "");
    let program = Bank::connect(&bank.all.path).expect("the bank").with_timeout(LIMIT);
    let slower = "[timeouts]\nheartbeat_interval_ms = 700\nelection_timeout_ms = 2100\n\
                  in_doubt_timeout_ms = 200\nsession_idle_timeout_ms = 0\n[servers]";
    let text = fs::read_to_string(&bank.all.path).expect("the configuration");
    rewrite(&bank.all.path, &text.replace("[servers]", slower));
    bank.status_says(0, "S5 and S6: the configuration has changed in [timeouts]; restart the server");

    let committed = AtomicU64::new(0);
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _ends = Raises(&is_over);
        scope.spawn(|| {
            let session = program.session().expect("a session");
            while !is_over.load(SeqCst) {
                let [from, to] = if committed.load(SeqCst).is_multiple_of(2) { [1, 11] } else { [11, 1] };
                match session.transfer(AccountId(from), AccountId(to), 1) {
                    Ok(_) => _ = committed.fetch_add(1, SeqCst),
                    Err(e) => assert_matches!(e, Error::Aborted { .. }, "{e}"),
                }
                crate::support::load::pause(std::time::Duration::from_millis(10));
            }
        });
        for server in [1, 4, 2, 5, 3, 6] {
            restart(&mut bank.all, server);
            bank.readyz_says(server, 200, "ok");
            let before = committed.load(SeqCst);
            eventually("further transfers", || (committed.load(SeqCst) > before + 2).then_some(()));
            if server == 4 {
                let note =
                    "Note at S1 and S4: [timeouts] heartbeat_interval_ms is 700 here, and 50 at S2, S3";
                bank.status_says(0, note);
            }
        }
    });
    let moved = committed.into_inner() % 2;
    assert_eq!(
        [1, 11].map(|account| program.balance(AccountId(account))),
        [Ok(100 - moved), Ok(100 + moved)]
    );
    eventually("a status without findings", || {
        let ran = run(&["status", "--config", &bank.all.path]);
        (ran.code == Some(0) && !ran.out.contains("[timeouts]")).then_some(())
    });
}

#[test]
fn peers_and_the_console_follow_a_server_that_moves() {
    let mut bank = Watched::start(1, "");
    let shows = |bank: &Watched, part: &str| {
        eventually(part, || bank.page(1, "/console.json").filter(|(_, shown)| shown.contains(part)));
    };
    let ports: [u16; 3] = free_ports(3).try_into().expect("three ports");
    let moves: Vec<(u16, u16)> = bank.ports[2].into_iter().zip(ports).collect();
    shows(&bank, "servers are up");
    rewrite(&bank.all.path, &replace_ports(&bank.all.path, &moves));
    // Until it restarts, it stays in its cluster at the old address.
    eventually("a warning", || bank.page(3, "/status").filter(|(_, said)| said.contains("own address")));
    shows(&bank, "S3 is down");
    bank.readyz_says(3, 200, "ok");

    restart(&mut bank.all, 3);
    bank.ports[2] = ports;
    bank.is_well();
    shows(&bank, "servers are up");
    bank.all.stop(2);
    bank.answers(1, "TRANSFER 1 2 1 KEY moved", "+OK");
}

/// Each cluster has one server, so no address that the program has read at first remains.
#[test]
fn gateways_witnesses_and_programs_follow_servers_that_move() {
    let ports = free_ports(4);
    let mut all = Processes::builder().clusters(2).servers(1).ports(&ports[..2]).prepare();
    all.launch_all(&[1, 2]);
    all.found();
    let program = Bank::connect(&all.path).expect("the bank").with_timeout(LIMIT);
    for server in [1, 2] {
        let request = format!("TRANSFER 1 11 1 KEY before-{server}");
        all.stop(server);
        rewrite(&all.path, &replace_ports(&all.path, &[(ports[server - 1], ports[server + 1])]));
        all.launch_all(&[server]);
        // The server that has stayed where it was.
        let mut guest = Guest::at(&format!("127.0.0.1:{}", ports[server]));
        eventually("a transfer", || (guest.ask(&request) == "+OK").then_some(()));
    }
    assert_eq!(program.balance(AccountId(11)), Ok(102));
    let is_heard = |server: &Value| server["clock_difference_s"]["clusters"].is_number();
    eventually("testimonies in both directions", || {
        let ran = run(&["status", "--json", "--config", &all.path]);
        let servers: Vec<Value> = serde_json::from_str(&ran.out).expect("JSON");
        (ran.code == Some(0) && servers.iter().all(is_heard)).then_some(())
    });
}

#[cfg_attr(feature = "full", test)]
fn a_broken_configuration_stops_neither_servers_nor_bank_down() {
    let bank = Processes::builder().accounts(1000).balance(10).up();
    let text = fs::read_to_string(&bank.config).expect("the configuration");
    let sound = put(bank.dir.path(), "sound.toml", &text);
    let status_says = |code: i32, part: &str| {
        eventually(part, || {
            let ran = run(&["status", "--json", "--config", &sound]);
            (ran.code == Some(code) && ran.out.matches(part).count() == 3).then_some(())
        });
    };
    let typo = text.replace("allow_admin =", "alow_admin =");
    for (broken, why) in [
        (Some(&typo[..]), "unknown field `alow_admin`"),
        (Some(&text[..text.rfind("S3 =").expect("the last line")]), "has no address for S3"),
        (Some(&config_text(1, &free_ports(3))[..]), "describes another bank, its cluster_id differs"),
        (None, "cannot be read"),
    ] {
        match broken {
            Some(broken) => rewrite(&bank.config, broken),
            None => fs::remove_file(&bank.config).expect("it is there"),
        }
        status_says(1, why);
    }
    run(&["client", "--config", &sound, "transfer", "1", "2", "1"]).with_code(0);
    let metrics = bank.page(1, "/metrics");
    let value = |part: &str| metrics.lines().rfind(|line| line.contains(part))?.rsplit(' ').next();
    assert_eq!([value("failed_reloads_total"), value("file-refused")], [Some("4"), Some("1")]);

    rewrite(&bank.config, &text);
    status_says(0, "\"findings\": []");
    rewrite(&bank.config, &typo);
    let ran = bank.run("down", &[]).with_code(0);
    assert!(ran.out.contains("3 servers have stopped") && ran.err.contains("alow_admin"), "{ran:?}");
    assert!(bank.run("down", &[]).with_code(2).err.contains("alow_admin"));
}
