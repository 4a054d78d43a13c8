//! `bank restore --moves`, and the life of the bank that it makes (B6 to B8).

use std::fs;

use super::{backup, fetch, text};
use crate::support::processes::{Guest, Processes};
use crate::support::{eventually, put, run, temp, typed};

const SERVERS: [usize; 6] = [1, 2, 3, 4, 5, 6];

/// Stops `old`, and starts the bank that `command` writes into its last argument.
fn replaced(mut old: Processes, command: &[&str]) -> Processes {
    for server in SERVERS {
        old.kill(server);
    }
    let dir = temp();
    run(&[command, &["--to", &text(dir.path())]].concat()).with_code(0);
    let mut new = Processes::builder().prepare_from(dir.path());
    new.launch_all(&SERVERS);
    new.begins();
    new
}

fn resharded(old: Processes, moves: &str) -> Processes {
    let dir = temp();
    let copy = dir.path().join("copy");
    fetch(&old.path, &copy).with_code(0);
    replaced(old, &["restore", &text(&copy), "--moves", &put(dir.path(), "moves.csv", moves)])
}

#[track_caller]
fn assert_replies(all: &Processes, server: usize, exchanges: &[(&str, &str)]) {
    let mut guest = Guest::of(all, server);
    for (request, start) in exchanges {
        let reply = guest.ask(request);
        assert!(reply.starts_with(start), "{request}: {reply}");
    }
}

#[cfg_attr(feature = "full", test)]
fn no_retry_pays_again_after_its_account_has_moved() {
    let old = Processes::builder().clusters(2).start();
    let mut guest = Guest::of(&old, 1);
    let with_id = format!("TRANSFER 1 2 1 ID {}:1", guest.ask("SESSION"));
    guest.stamp("OPEN a/EUR");
    let deposit = guest.stamp("DEPOSIT a/EUR 5 KEY first").to_string();
    let paid = ("TRANSFER 1 12 10 KEY paid", "+OK");
    assert_replies(&old, 1, &[paid, ("HOLD 1 3 20 KEY held TTL 900", "+OK"), (&with_id, "+OK")]);

    let new = resharded(old, "1,c1,c2\n2,c1,c2\n");
    let posted = ("POST 1 3 15 KEY held", "+OK");
    assert_replies(&new, 1, &[paid, (&with_id, "-EXPIRED"), ("BALANCE 1", ":69"), posted]);
    assert_replies(&new, 4, &[("BALANCE 2 LOCAL", ":101"), ("DEPOSIT a/EUR 5 KEY first", &deposit)]);
    run(&["audit", &new.path]).with_code(0);

    let back = resharded(new, "1,c2,c1\n2,c2,c1\n");
    assert_replies(&back, 4, &[paid, posted, ("BALANCE 1", ":74"), ("BALANCE 3", ":115")]);
    assert!(!fs::read_to_string(&back.path).expect("a file").contains("[moved]"));
}

#[cfg_attr(feature = "full", test)]
fn nobody_routes_by_the_ranges_alone() {
    let mut all = resharded(Processes::builder().clusters(2).start(), "1,c1,c2\n");
    let right = fs::read_to_string(&all.path).expect("a file");
    let without = right.split("[moved]").next().expect("a beginning");
    let sets = put(all.dir.path(), "sets.csv", "1,\"(1, 2, 3)\"\n");
    for wrong in [without, &format!("{without}[moved]\nC2 = [2]\n")] {
        let path = put(all.dir.path(), "wrong.toml", wrong);
        for command in [["run", &sets, "--config", &path], ["client", &path, "balance", "1"]] {
            let ran = run(&command);
            assert!(ran.err.contains("table of moved accounts is missing or differs"), "B6: {}", ran.err);
        }
        all.kill(1);
        let right_path = std::mem::replace(&mut all.path, path);
        all.launch(1);
        assert!(all.refusal(1).is_some_and(|why| why.contains("[moved] in the configuration differs")), "B6");
        all.path = right_path;
        all.launch_all(&[1]);
    }
    assert_eq!(all.run(&sets).with_code(0).sets()[0]["results"][0]["scope"], "cross-shard");
}

#[cfg_attr(feature = "full", test)]
fn a_table_in_the_configuration_founds_no_bank() {
    let mut all = Processes::builder().clusters(2).settings("[moved]\nC2 = [1]").prepare();
    all.launch_all(&SERVERS);
    let _founding = all.begin_founding();
    let ended = eventually("a server stops", || {
        all.running.iter_mut().find_map(|server| server.take_if(|server| server.has_ended()))
    });
    assert!(ended.finish().with_code(1).err.contains("[moved] in the configuration differs"));
}

#[cfg_attr(feature = "full", test)]
fn the_table_survives_a_new_disk_growth_and_a_recovery() {
    let mut all = resharded(Processes::builder().clusters(2).start(), "1,c1,c2\n11,c2,c1\n");
    all.kill(4);
    fs::remove_dir_all(all.place(4)).expect("a directory");
    all.launch_with(4, "--rejoin");
    all.listens(4);
    eventually("the snapshot", || (Guest::of(&all, 4).ask("BALANCE 1 LOCAL") == ":100").then_some(()));
    all.begins();
    run(&["grow", "--config", &all.path, "--accounts", "30"]).with_code(0);
    assert_replies(&all, 4, &[("TRANSFER 1 21 7", "+OK"), ("TRANSFER 11 21 2", "+OK")]);
    all.agree();
    let dir = text(all.dir.path());
    let recovered = replaced(all, &["recover", &dir, "--config", &dir, "--yes"]);
    let moved = resharded(recovered, "21,c1,c2\n");
    assert_replies(
        &moved,
        4,
        &[("BALANCE 1 LOCAL", ":93"), ("BALANCE 21 LOCAL", ":9"), ("BALANCE 11", ":98")],
    );
}

#[cfg_attr(feature = "full", test)]
fn the_prompt_saves_moves_that_a_restore_checks() {
    let all = Processes::builder().clusters(2).start();
    let [moves, copy, new] = ["moves.csv", "copy", "new"].map(|name| all.dir.path().join(name));
    let sets = put(all.dir.path(), "sets.csv", "1,\"(1, 11, 3)\"\n");
    let commands = format!("next\nreshard --apply\nreshard --save {sets}\nreshard --save {}\n", text(&moves));
    let said = typed(&["run", &sets, "--config", &all.path], &commands);
    assert!(said.contains("these servers are processes") && said.contains("saved 2 moves"), "{said}");
    assert!(fs::read_to_string(&sets).is_ok_and(|text| text.contains("(1, 11, 3)")));
    backup(all.dir.path(), &copy).with_code(0);
    let restore = |moves: &str| run(&["restore", &text(&copy), "--to", &text(&new), "--moves", moves]);
    let refused = restore(&put(all.dir.path(), "wrong.csv", "1,c1,c2\n2,c2,c1\n")).with_code(2).err;
    assert!(refused.contains("wrong.csv:2: account 2 is in C1") && !new.exists(), "{refused}");
    assert!(restore(&text(&moves)).with_code(0).out.contains("2 accounts moved"));
}
