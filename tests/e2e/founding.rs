//! How a bank begins: on the directories of `bank init`, or with servers whose start commands
//! always contain `--format`, as those of containers do.

use shardpaxosbank::config::rules::HIGHEST_LEVEL;
use shardpaxosbank::internal::admin::command::AdminCommand;
use shardpaxosbank::internal::admin::connection;
use shardpaxosbank::internal::admin::findings::FindingKind;
use shardpaxosbank::internal::admin::status::ServerRole;
use shardpaxosbank::internal::shard::witness::Memory;
use shardpaxosbank::types::{NodeId, ShardId};

use crate::past::look;
use crate::support::local::get;
use crate::support::ports::free_ports;
use crate::support::processes::{Guest, Processes};
use crate::support::{Ran, Running, bank, eventually, put, run, set_text};

fn found(all: &Processes, flags: &[&str]) -> Ran {
    run(&[&["found", "--config", &all.path], flags].concat())
}

fn reports(all: &Processes, server: usize, kind: FindingKind) {
    let has = || all.status(server)?.findings.iter().any(|finding| finding.is(kind)).then_some(());
    eventually(&format!("S{server} to report {kind:?}"), has);
}

fn pay(all: &Processes, transfer: &str) {
    let ask = || Guest::of(all, 1).ask(&format!("TRANSFER {transfer}"));
    eventually("the payment", || (ask() == "+OK").then_some(()));
}

fn has_balance(all: &Processes, account: u64, balance: u64) {
    let ask = || Guest::of(all, 1).ask(&format!("BALANCE {account}"));
    let reply = eventually("a balance", || Some(ask()).filter(|reply| reply.starts_with(':')));
    assert_eq!(reply, format!(":{balance}"));
}

/// Restarts the servers with `--format`, as if their volumes were not mounted.
fn unmount(all: &mut Processes, servers: &[usize]) {
    for &server in servers {
        all.stop(server);
        std::fs::rename(all.place(server), all.place(server).with_extension("real")).expect("a directory");
    }
    all.launch_all(servers);
}

/// Undoes [`unmount`].
fn mount(all: &mut Processes, servers: &[usize]) {
    for &server in servers {
        all.kill(server);
        std::fs::remove_dir_all(all.place(server)).expect("the empty directory");
        std::fs::rename(all.place(server).with_extension("real"), all.place(server)).expect("a directory");
    }
    all.launch_all(servers);
}

#[test]
fn servers_whose_volumes_are_all_missing_found_no_bank_and_say_why() {
    let ports: Vec<[u16; 3]> = free_ports(9).as_chunks().0.to_vec();
    let mut all = Processes::builder().separate_ports(&ports).start();
    pay(&all, "1 2 60 KEY rent");
    unmount(&mut all, &[1, 2, 3]);

    for server in 1..=3 {
        let line = all.running[server - 1].as_mut().expect("it runs").complains_of("run `bank found`");
        assert!(line.contains("otherwise do not, but start the servers on their real volumes"), "{line}");
        eventually("the reason in /readyz", || {
            let page = get(ports[server - 1][2], "/readyz");
            assert!(page.starts_with("HTTP/1.1 503"), "{page}");
            page.contains("unfounded: its disk is empty, and it waits for `bank found`").then_some(())
        });
    }
    // A request makes a server campaign, if it may.
    let reply = Guest::of(&all, 1).ask("BALANCE 1");
    assert!(reply.starts_with("-NOQUORUM"), "{reply}");
    let verdict = run(&["status", "--config", &all.path]).with_code(1).out;
    let verdict = verdict.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(verdict.contains("Fault at S1, S2 and S3: its disk is empty"), "{verdict}");

    mount(&mut all, &[1, 2, 3]);
    has_balance(&all, 1, 40);
}

/// No peer can tell this server that there was a bank.
#[test]
fn a_single_server_whose_volume_is_missing_founds_no_bank() {
    let mut all = Processes::builder().servers(1).start();
    unmount(&mut all, &[1]);
    let reply = Guest::of(&all, 1).ask("BALANCE 1");
    assert!(reply.starts_with("-NOQUORUM"), "{reply}");
    reports(&all, 1, FindingKind::Unfounded);
}

#[test]
fn a_second_bank_found_changes_nothing() {
    let mut all = Processes::builder().prepare();
    let founding = all.begin_founding();
    all.launch_all(&[1, 2, 3]);
    assert_eq!(founding.finish().with_code(0).out, "Founded the bank\n");
    for server in 1..=3 {
        assert_ne!(all.status(server).expect("it runs").role, ServerRole::Learner, "S{server}");
    }
    pay(&all, "1 2 60 KEY rent");

    all.kill(3);
    let dir = all.dir.path().display().to_string();
    for ran in [found(&all, &[]), run(&["found", &dir])] {
        assert_eq!(ran.with_code(0).out, "The bank is founded already, so nothing was changed\n");
    }
    has_balance(&all, 1, 40);
}

#[test]
fn bank_found_refuses_a_cluster_that_others_remember() {
    let mut all = Processes::builder().clusters(2).servers(1).start();
    pay(&all, "1 11 60 KEY rent");
    // Witnesses may miss a shard's last second, which is all of this one's life so far (W4).
    eventually("S1 to remember D2", || {
        let memory = Memory::decode(None, look(&all, 1)?.witness_memory().1);
        (memory.shard(ShardId(2)).decided.0 > 0).then_some(())
    });
    unmount(&mut all, &[2]);

    let refusal = all.begin_founding().finish().with_code(1).err;
    assert!(refusal.contains("the bank is not new: D2 had decided slot"), "{refusal}");
    mount(&mut all, &[2]);
    has_balance(&all, 11, 160);
}

#[test]
fn bank_found_names_a_server_that_cannot_found() {
    let mut all = Processes::builder().servers(1).prepare();
    all.launch_with(1, "--rejoin");
    all.listens(1);
    eventually("the reason", || {
        found(&all, &["--wait", "1"]).with_code(1).err.contains("comes from --rejoin").then_some(())
    });
}

#[test]
fn a_bank_without_admin_commands_takes_only_those_that_found_it() {
    let mut all = Processes::builder().clusters(2).without_admin().prepare();
    all.launch_all(&[1, 2, 3, 4, 5, 6]);
    let context = &all.config.context;
    let is_refused = |command| {
        let answer = connection::ask(context, NodeId(1), &command);
        answer.is_err_and(|error| error.to_string().contains("allow_admin"))
    };
    assert!(is_refused(AdminCommand::Fail));

    assert!(found(&all, &[]).with_code(0).out.contains("Founded the bank"));
    has_balance(&all, 11, 100);
    assert!(found(&all, &[]).with_code(0).out.contains("founded already"));
    assert!([AdminCommand::Status, AdminCommand::Found, AdminCommand::Fail].into_iter().all(is_refused));
}

/// No leader has confirmed the users yet (U2).
#[cfg_attr(feature = "full", test)]
fn only_an_operator_founds_a_secured_bank() {
    let mut all = Processes::builder().tls("required").prepare();
    let command = |words: &str| run(&[words.split(' ').collect(), vec!["--config", &all.path]].concat());
    command("cert create").with_code(0);
    command("user add shop --role transfer --offline").with_code(0);
    all.launch_all(&[1, 2, 3]);
    for server in 1..=3 {
        reports(&all, server, FindingKind::UsersUnconfirmed);
    }

    eventually("the refusal", || {
        let mut as_shop = bank(&["found", "--config", &all.path, "--wait", "1"]);
        as_shop.env("BANK_USER", "shop");
        let refusal = Running::start(as_shop).finish().with_code(1).err;
        refusal.contains("needs a user with the role operator").then_some(())
    });
    reports(&all, 1, FindingKind::Unfounded);

    all.found();
    run(&["user", "add", "till", "--role", "read", "--config", &all.path]).with_code(0);
}

/// S3 is down while S1 and S2 move money. Then S2 loses its volume, and S1 is down. If the disk
/// that S2 formats at its start counted as a voter, it would form a majority with S3 that knows
/// nothing of the decided transfers.
#[test]
fn a_disk_that_a_start_line_formats_anew_founds_no_second_bank() {
    let mut all = Processes::builder().start();
    let file = |name: &str, rows: &[&str]| {
        let rows: Vec<String> = rows.iter().map(|row| row.to_string()).collect();
        put(all.dir.path(), name, &set_text(1, &all.topology(), &rows))
    };
    let pay = file("pay.csv", &["(1, 2, 60)"]);
    let read = file("read.csv", &["(1)", "(1, 3, 60)"]);
    let results = |all: &Processes, file: &str| all.run(file).with_code(0).sets()[0]["results"].to_string();
    all.kill(3);
    eventually("it commits", || results(&all, &pay).contains("committed").then_some(()));
    all.kill(2);
    std::fs::remove_dir_all(all.place(2)).expect("its directory");
    all.kill(1);
    for server in [2, 3] {
        all.launch(server);
        all.listens(server);
    }
    for _ in 0..2 {
        let told = results(&all, &read);
        assert_eq!(told.matches("no-quorum").count(), 2, "{told}");
    }
    assert_eq!(all.status(2).map(|status| status.role), Some(ServerRole::Learner));

    all.launch(1);
    all.listens(1);
    eventually("S2 is let in", || (all.status(2)?.role != ServerRole::Learner).then_some(()));
    all.kill(1);
    eventually("S2 counts", || results(&all, &read).contains("insufficient-balance").then_some(()));
    all.launch(1);
    all.listens(1);
    all.audit();
    all.agree();
}

/// Two servers cannot know whether the third one belongs to an existing bank. They say for whom
/// they wait, and their clients do not hang.
#[test]
fn a_new_bank_begins_when_all_servers_are_there() {
    let mut all = Processes::builder().prepare();
    all.launch_all(&[1, 2]);
    let row = put(all.dir.path(), "row.csv", &set_text(1, &all.topology(), &["(1, 2, 1)".to_string()]));
    let told = all.run(&row).with_code(0).sets()[0]["results"].to_string();
    assert!(told.contains("no-quorum"), "{told}");
    let awaited = |server| all.status(server).map(|status| status.awaited);
    eventually("both wait for S3", || {
        let named = [1, 2].map(|server| awaited(server).is_some_and(|all| all.iter().map(|s| s.0).eq([3])));
        (named == [true, true]).then_some(())
    });
    all.running[0]
        .as_mut()
        .expect("it runs")
        .complains_of("a new bank needs all of its servers; S3 is silent");
    let failure = found(&all, &["--wait", "1"]).with_code(1).err;
    assert!(failure.contains("could not found C1 within 1 s: every server must run, but S3"), "{failure}");

    all.launch(3);
    all.listens(3);
    all.found();
    eventually("it begins", || {
        let told = all.run(&row).with_code(0).sets()[0]["results"].to_string();
        told.contains("committed").then_some(())
    });
    // Two servers suffice from now on.
    all.kill(3);
    all.begins();
    let told = all.run(&row).with_code(0).sets()[0]["results"].to_string();
    assert!(told.contains("committed"), "{told}");
}

/// Prepares two clusters on the directories of `bank init`, and starts all servers but S3 and S6.
fn initialized_majorities() -> Processes {
    let created = Processes::builder().clusters(2).accounts(20).balance(100).init();
    let mut all = Processes::builder().prepare_from(created.place.as_ref());
    drop(created);
    all.launch_all(&[1, 2, 4, 5]);
    all.begins();
    all
}

#[test]
fn an_initialized_bank_has_all_features_with_a_majority() {
    let mut all = initialized_majorities();
    assert!(found(&all, &[]).with_code(0).out.contains("founded already"));
    let mut guest = Guest::of(&all, 1);
    for request in ["TRANSFER 1 11 5 KEY a", "HOLD 1 11 7 KEY b TTL 600", "POST 1 11 7 KEY b"] {
        // Each request is safe to repeat, and takes effect once.
        for _ in 0..2 {
            eventually(request, || (guest.ask(request) == "+OK").then_some(()));
        }
    }
    let queued = ["MULTI", "TRANSFER 1 11 1 KEY both", "TRANSFER 12 2 1"].map(|request| guest.ask(request));
    assert_eq!(queued, ["+OK", "+QUEUED", "+QUEUED"]);
    assert_eq!([guest.ask("EXEC"), guest.line(), guest.line()], ["*2", "+OK", "+OK"]);
    assert_eq!([guest.ask("BALANCE 1"), guest.ask("BALANCE 11")], [":87", ":113"]);

    // The founding level tells the leaders what their absent servers support.
    for server in [1, 4] {
        eventually("the newest rules", || (all.status(server)?.level == HIGHEST_LEVEL).then_some(()));
    }
    all.launch_all(&[3, 6]);
    all.agree();
}
