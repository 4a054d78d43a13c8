//! How a bank begins: on the directories of `bank init`, or with servers whose start commands
//! always contain `--format`, as those of containers do.

use shardpaxosbank::config::rules::HIGHEST_LEVEL;
use shardpaxosbank::internal::admin::status::ServerRole;

use crate::support::processes::{Guest, Processes};
use crate::support::{eventually, put, set_text};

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
    all.running[0].as_mut().expect("it runs").complains_of("a new bank begins when all servers");
    all.launch(3);
    all.listens(3);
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
