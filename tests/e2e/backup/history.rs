//! A backup is never replaced by another history, and a restore gives one moment of one bank (J6,
//! J13, J14, J15).

use std::fs;

use super::followed::{files_of_ann, now, request, small_bank, stamp};
use super::*;
use crate::support::local::{Local, Stops};
use crate::support::numbered;

fn beside(local: &Local, name: &str) -> String {
    text(&local.dir.path().join(name))
}

fn copy_all(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").arg(from).arg(to).status().expect("cp runs").success());
}

fn restore_with(from: &Path, to: &str, flags: &[&str]) -> Ran {
    run(&[&["restore", &text(from), "--to", to], flags].concat())
}

/// A server with numbered accounts only, and a copy of its disk from before its last payment.
struct RolledBack {
    all: Processes,
}

impl RolledBack {
    /// Calls `back_up` between that payment and the rollback.
    fn after(back_up: impl FnOnce(&Processes)) -> RolledBack {
        let mut all = Processes::builder().servers(1).settings("[keep]\nsnapshot_mib = 1").start();
        let older = all.dir.path().join("older");
        fetch(&all.path, &all.dir.path().join("copy")).with_code(0);
        all.stop(1);
        copy_all(&all.place(1), &older);
        all.launch_all(&[1]);

        all.begins();
        assert_eq!(Guest::of(&all, 1).ask("TRANSFER 1 2 7 KEY lost"), "+OK");
        back_up(&all);
        all.stop(1);
        fs::remove_dir_all(all.place(1)).and_then(|()| fs::rename(&older, all.place(1))).expect("a rollback");
        all.launch_all(&[1]);
        all.begins();
        RolledBack { all }
    }

    /// Makes other payments, until the log is longer than that of the backup in `copy`.
    fn overtake(&self, copy: &Path) {
        let manifest = fs::read(copy.join("backup.json")).expect("a file");
        let manifest: serde_json::Value = serde_json::from_slice(&manifest).expect("JSON");
        let slot = manifest["content"]["shards"][0]["slot"].as_u64().expect("a slot");

        let mut guest = Guest::of(&self.all, 1);
        for n in 0..slot {
            let (from, to) = if n % 2 == 0 { (3, 4) } else { (4, 3) };
            assert_eq!(guest.ask(&format!("TRANSFER {from} {to} 1 KEY other-{n}")), "+OK");
        }
    }

    /// Checks that neither a backup nor a follower changes the backup in `copy`.
    fn assert_refused(&self, copy: &Path) {
        let before = verify(copy).with_code(0).out;
        let refused = fetch(&self.all.path, copy).with_code(2);
        assert!(refused.err.contains("another history"), "J6: {refused:?}");

        let ended = Running::start(follow_command(&self.all.path, copy, &[])).finish().with_code(2);
        assert!(ended.err.contains("that backup is left unchanged"), "J6: {ended:?}");
        assert_eq!(verify(copy).with_code(0).out, before);
    }
}

#[test]
fn a_rollback_of_numbered_accounts_is_found_after_snapshots_and_other_backups() {
    let bank = RolledBack::after(|all| _ = fetch(&all.path, &all.dir.path().join("copy")).with_code(0));
    let copy = bank.all.dir.path().join("copy");
    bank.overtake(&copy);

    // The server replaces its log with a snapshot, so no slot of the backup can be compared.
    let place = bank.all.place(1);
    fs::remove_file(place.join("wal-00000001.seg")).expect("a segment");
    eventually("a snapshot", || numbered(&place, "snapshot-", ".snap").pop());
    let elsewhere = bank.all.dir.path().join("elsewhere");
    for _ in 0..3 {
        fetch(&bank.all.path, &elsewhere).with_code(0);
    }
    bank.assert_refused(&copy);
}

#[test]
fn a_rollback_is_found_in_the_log_if_the_backup_was_made_from_directories() {
    let bank = RolledBack::after(|all| _ = backup(&all.place(1), &all.dir.path().join("cold")).with_code(0));
    let copy = bank.all.dir.path().join("cold");
    bank.overtake(&copy);
    bank.assert_refused(&copy);
}

#[test]
fn a_secured_bank_stays_secured_without_its_configuration() {
    let (local, _) = small_bank(true);
    local.run("down", &[]).with_code(0);
    let [collected, copy] = ["collected", "copy"].map(|name| local.dir.path().join(name));
    fs::create_dir(&collected).expect("a directory");
    for server in ["S1", "S2"] {
        copy_all(&Path::new(&local.place).join(server), &collected);
    }
    backup(&collected, &copy).with_code(0);

    let again = beside(&local, "again");
    let refused = restore_with(&copy, &again, &[]).with_code(2);
    assert!(refused.err.contains("--certificates") && !Path::new(&again).exists(), "J15: {refused:?}");

    let certificates = format!("{}/certificates", local.place);
    restore_with(&copy, &again, &["--certificates", &certificates, "--servers", "3"]).with_code(0);
    // The default ports may belong to another program.
    let path = format!("{again}/cluster.toml");
    let mut config = fs::read_to_string(&path).expect("a configuration");
    for above in [0, 100, 200].into_iter().flat_map(|kind| kind + 1..=kind + 6) {
        config = config.replace(&format!(":{}\"", 7000 + above), &format!(":{}\"", local.base_port + above));
    }
    fs::write(&path, config).expect("space");

    let _stops = Stops(again.clone());
    run(&["up", &again]).with_code(0);
    assert_eq!(request(&again, "balance ann/EUR"), "100");
    let said =
        Guest::at(&format!("127.0.0.1:{}", local.base_port + 101)).ask("DEPOSIT ann/EUR 9 KEY stranger");
    assert!(said.parse::<Stamp>().is_err(), "J15: {said}");
    assert_eq!(request(&again, "balance ann/EUR"), "100");
}

#[test]
fn an_outdated_configuration_does_not_open_a_secured_bank() {
    let (local, _) = small_bank(true);
    local.run("down", &[]).with_code(0);
    let config = fs::read_to_string(&local.config).expect("a configuration");
    for mode in ["off", "optional"] {
        fs::write(&local.config, config.replace("tls = \"required\"", &format!("tls = \"{mode}\"")))
            .expect("space");
        let again = beside(&local, "again");
        for command in [&["backup"][..], &["recover", "--config", &local.config, "--yes"]] {
            let refused = run(&[command, &[&local.place, "--to", &again]].concat()).with_code(2);
            assert!(refused.err.contains("was secured") && !Path::new(&again).exists(), "J15: {refused:?}");
        }
    }
}

#[test]
fn followed_events_without_their_progress_file_are_not_replaced_by_another_history() {
    let (local, _) = small_bank(false);
    let old = &local.place;
    let [copy, older] = ["copy", "older"].map(|name| local.dir.path().join(name));
    let mut follower = following(follow_command(old, &copy, &["--renew-after", "1day"]));
    await_stamp(&copy, stamp(old, "deposit ann/EUR 1 key early"));
    local.run("down", &[]).with_code(0);
    copy_all(Path::new(old), &older);
    local.run("up", &[]).with_code(0);
    await_stamp(&copy, stamp(old, "deposit ann/EUR 1000 key lost"));
    follower.kill();

    local.run("down", &[]).with_code(0);
    fs::remove_dir_all(old).and_then(|()| fs::rename(&older, old)).expect("a rollback");
    local.run("up", &[]).with_code(0);
    fs::remove_file(copy.join("followed/progress.json")).expect("a file");

    // The bank's journal is first shorter than the followed one, and then longer.
    let files = files_of_ann(&copy);
    for round in 0..2 {
        assert!(fetch(old, &copy).with_code(2).err.contains("another history"), "J6");
        Running::start(follow_command(old, &copy, &[])).finish().with_code(2);
        assert!(!files.is_empty() && files_of_ann(&copy) == files);
        for n in 0..2 {
            stamp(old, &format!("deposit ann/EUR 1 key other-{round}-{n}"));
        }
    }
}

#[test]
fn a_removed_user_does_not_return_from_a_followed_backup() {
    let (local, _) = small_bank(true);
    let old = &local.place;
    let copy = local.dir.path().join("copy");
    run(&["user", "add", "--config", old, "clerk", "--role", "transfer", "--treasury"]).with_code(0);
    let certificates = local.dir.path().join("older certificates");
    copy_all(&Path::new(old).join("certificates"), &certificates);
    let withdraws = |place: &str, key: &str| {
        let mut command = bank(&["client", place, "withdraw", "ann/EUR", "1", "key", key]);
        command.env("BANK_USER", "clerk");
        Running::start(command).finish().code == Some(0)
    };
    eventually("the new user", || withdraws(old, "allowed").then_some(()));

    let mut follower = following(follow_command(old, &copy, &["--renew-after", "1day"]));
    run(&["user", "remove", "--config", old, "clerk"]).with_code(0);
    await_stamp(&copy, stamp(old, "deposit ann/EUR 1 key later"));
    follower.kill();
    local.run("down", &[]).with_code(0);

    let again = beside(&local, "again");
    let _stops = Stops(again.clone());
    restore_with(&copy, &again, &["--certificates", &text(&certificates)]).with_code(0);
    run(&["up", &again]).with_code(0);
    assert_eq!(request(&again, "balance ann/EUR"), "100");
    assert!(!withdraws(&again, "theft"), "J13");
}

#[test]
fn a_restore_to_a_moment_refuses_numbered_accounts_that_have_changed_since() {
    let (local, _) = small_bank(false);
    let old = &local.place;
    let copy = local.dir.path().join("copy");
    let early = stamp(old, "deposit ann/EUR 1 key early");
    request(old, "transfer 1 2 3");
    // The server has noted the time of the transfer before it answers this.
    request(old, "balance 2");
    let kept = stamp(old, "deposit ann/EUR 1 key kept");
    stamp(old, "withdraw ann/EUR 60 key typo");
    fetch(old, &copy).with_code(0);

    // The next backup still knows that time, although the servers have forgotten it.
    local.run("down", &[]).with_code(0);
    local.run("up", &[]).with_code(0);
    fetch(old, &copy).with_code(0);

    let said = restore_with(&copy, &beside(&local, "kept"), &["--until", &kept.to_string()]).with_code(0).out;
    assert!(said.contains(&format!("with every transaction up to the stamp {kept}\n")), "J14: {said}");

    let again = beside(&local, "again");
    let until = ["--until", &early.to_string(), "--numbered-from-image"];
    let refused = restore_with(&copy, &again, &until[..2]).with_code(2);
    assert!(refused.err.contains("--numbered-from-image") && !Path::new(&again).exists(), "J14: {refused:?}");
    let said = restore_with(&copy, &again, &until).with_code(0).out;
    assert!(
        said.contains(&format!("every transaction of named accounts up to the stamp {early}\n")),
        "{said}"
    );
}

#[test]
fn a_followed_backup_refuses_numbered_accounts_that_have_changed_after_its_image() {
    let (local, _) = small_bank(false);
    let old = &local.place;
    let copy = local.dir.path().join("copy");
    let follower = following(follow_command(old, &copy, &["--renew-after", "1day"]));
    let before = stamp(old, "deposit ann/EUR 1 key before");
    await_stamp(&copy, before);
    request(old, "transfer 1 2 3");
    let after = stamp(old, "deposit ann/EUR 1 key after");
    await_stamp(&copy, after.max(now()));
    follower.interrupt();
    assert!(
        follower.finish().with_code(0).out.contains("stopped, with every transaction of named accounts up")
    );

    let said = verify(&copy).with_code(0).out;
    assert!(
        said.contains("of named accounts up to") && said.contains("needs --numbered-from-image"),
        "{said}"
    );
    let again = beside(&local, "again");
    for flags in [&[][..], &["--until", &after.to_string()]] {
        assert!(restore_with(&copy, &again, flags).with_code(2).err.contains("--numbered-from-image"), "J14");
    }
    restore_with(&copy, &beside(&local, "before"), &["--until", &before.to_string()]).with_code(0);

    local.run("down", &[]).with_code(0);
    let _stops = Stops(again.clone());
    restore_with(&copy, &again, &["--numbered-from-image"]).with_code(0);
    run(&["up", &again]).with_code(0);
    assert_eq!([request(&again, "balance 2"), request(&again, "balance ann/EUR")], ["10", "102"]);
}
