//! `bank backup --config`: one backup after the other in the same place, and a secured bank.

use std::fs;

use serde_json::Value;
use shardpaxosbank::internal::wal::FileDisk;
use shardpaxosbank::ledger::{Amount, Limit, Request};

use super::*;

use crate::support::local::Stops;
use crate::support::ports::base_port;
use crate::support::programs::traced;

fn manifest(copy: &Path) -> Value {
    serde_json::from_slice(&fs::read(copy.join("backup.json")).expect("a file")).expect("JSON")
}

#[cfg_attr(feature = "full", test)]
fn interop_each_backup_replaces_the_previous_one_whole_or_not_at_all() {
    let mut all = Processes::builder().clusters(2).start();
    let [payer, payee] = [1, 2].map(|shard| name_in(&all, shard));
    let mut guest = Guest::of(&all, 1);
    let config = all.path.clone();
    let dir = temp();
    let copy = dir.path().join("copy");
    guest.stamp(&format!("OPEN {payer} LIMIT 500"));
    guest.stamp(&format!("OPEN {payee}"));
    let first = guest.stamp(&format!("DEPOSIT {payer} 100 KEY in"));
    let mut reached = up_to(&fetch(&config, &copy).with_code(0).out);
    assert!(reached >= first, "the idle shard keeps the stamp low");

    let other_backup = FileDisk::open(&copy).expect("the lock is free");
    assert!(fetch(&config, &copy).with_code(2).err.contains("another backup is being written"));
    drop(other_backup);

    // Each attempt is killed at a later renaming of a file.
    let mut kept = 0;
    let mut replaced = 0;
    for n in 1.. {
        let latest = guest.stamp(&format!("TRANSFER {payer} {payee} 1 KEY k{n}"));
        let plain = bank(&["backup", "--config", &config, "--to", &text(&copy)]);
        let trace = dir.path().join("trace");
        let killed = format!("inject=/^rename:signal=KILL:when={n}");
        let ran = Running::start(traced(&plain, &trace, &["-e", "trace=/^rename", "-e", &killed])).finish();
        let before = std::mem::replace(&mut reached, up_to(&verify(&copy).with_code(0).out));
        assert!(reached == before || reached >= latest, "J6: {reached} is neither {before} nor {latest}");
        match ran.code {
            None if reached == before => kept += 1,
            None => replaced += 1,
            Some(code) => {
                assert!(code == 0 && reached >= latest, "{ran:?}");
                break;
            }
        }
    }
    assert!(kept >= 2 && replaced >= 2, "{kept} kills before the change, {replaced} after it");
    assert!(!copy.join("next").exists() && !copy.join(".partial").exists());

    all.kill(6);
    let last = guest.stamp(&format!("TRANSFER {payer} {payee} 1 KEY last"));
    let made = fetch(&config, &copy).with_code(0);
    assert!(made.err.contains("warning: S6 at") && up_to(&made.out) >= last, "{made:?}");
    run(&["audit", "--backup", &text(&copy)]).with_code(0);
    assert!(run(&["audit", &text(&copy)]).with_code(2).err.contains("is a backup"));

    // Both directories get the backup of a restored bank, one of them with the old cluster id.
    for (id, why) in
        [("000102030405060708090a0b0c0d0e0f", "another history"), (&"ab".repeat(16), "another bank")]
    {
        let again = dir.path().join(id);
        let place = dir.path().join(why);
        run(&["restore", &text(&copy), "--to", &text(&again), "--cluster-id", id]).with_code(0);
        backup(&again, &place).with_code(0);
        let before = manifest(&place);
        assert!(fetch(&config, &place).with_code(2).err.contains(why));
        assert_eq!(manifest(&place), before);
    }
    assert!(fetch(&config, all.dir.path()).with_code(2).err.contains("holds something else"));
    all.kill(5);
    assert!(fetch(&config, &copy).with_code(1).err.contains("D2: a backup needs a majority"));

    for name in ["cluster.toml", "shard-2.image", "shard-1.journal/journal-0000000000000000"] {
        let sound = fs::read(copy.join(name)).expect("a file");
        fs::write(copy.join(name), [&sound[..sound.len() - 1], &[!sound[sound.len() - 1]]].concat())
            .expect("a file");
        assert!(verify(&copy).with_code(1).err.contains(name), "{name}");
        fs::write(copy.join(name), sound).expect("a file");
    }
}

#[test]
fn a_directory_may_be_named_verify() {
    let dir = temp();
    run(&["init", &text(&dir.path().join("verify")), "--clusters", "1", "--servers", "1"]).with_code(0);
    let here = |arguments: &[&str]| {
        let mut command = bank(arguments);
        command.current_dir(dir.path());
        Running::start(command).finish()
    };
    here(&["backup", "verify", "--to", "copy"]).with_code(0);
    assert!(here(&["backup", "verify", "copy"]).with_code(0).out.contains("made at 2"));
    here(&["backup", "verify"]).with_code(2);
    // Every reader of format 4 computes the checksum from the fields that it knows.
    let manifest = manifest(&dir.path().join("copy"));
    let fields: Vec<&String> = manifest["content"].as_object().expect("fields").keys().collect();
    assert_eq!(fields, ["format", "cluster_id", "topology", "shards"]);
    assert_eq!(manifest["crc32c"], crc32c::crc32c(manifest["content"].to_string().as_bytes()));
    assert_eq!(manifest["content"]["format"], 4);
}

#[test]
fn a_secured_bank_comes_back_with_its_users_but_its_backup_has_no_key() {
    let dir = temp();
    let [old, copy, again, same] = ["old", "copy", "again", "same"].map(|name| text(&dir.path().join(name)));
    let _stops = [&old, &again, &same].map(|bank| Stops(bank.clone()));
    let port = base_port(1).to_string();
    run(&["init", &old, "--tls", "--clusters", "1", "--servers", "1", "--base-port", &port]).with_code(0);
    run(&["up", &old]).with_code(0);
    // The server's file stays as it is, like one on another host.
    let users = format!("{old}/certificates/users.toml");
    let first_users = fs::read(&users).expect("a file");
    run(&["user", "add", "--config", &old, "shop", "--role", "transfer"]).with_code(0);
    fs::write(&users, first_users).expect("a file");
    let as_shop = |arguments: &[&str]| {
        let mut command = bank(arguments);
        command.env("BANK_USER", "shop");
        Running::start(command).finish()
    };
    eventually("the new user", || (as_shop(&["client", &old, "balance", "1"]).code == Some(0)).then_some(()));
    as_shop(&["client", &old, "transfer", "1", "2", "3"]).with_code(0);
    let refused = as_shop(&["backup", "--config", &old, "--to", &copy]).with_code(1).err;
    assert!(refused.contains("the role operator") && !Path::new(&copy).exists(), "{refused}");
    fetch(&old, Path::new(&copy)).with_code(0);
    run(&["down", &old]).with_code(0);
    for file in fs::read_dir(&copy).expect("a backup").flatten() {
        let content = fs::read(file.path()).expect("a file");
        assert!(!String::from_utf8_lossy(&content).contains("PRIVATE KEY"), "{file:?}");
    }

    assert!(fs::read_to_string(format!("{copy}/users.toml")).expect("the users").contains("[shop]"));

    let refused = restore(Path::new(&copy), Path::new(&again)).with_code(2).err;
    assert!(refused.contains("--certificates") && !Path::new(&again).exists(), "J15: {refused}");
    let said = run(&["restore", &copy, "--to", &again, "--new-authority"]).with_code(0).out;
    assert!(said.contains("has a new authority") && said.contains(&format!("bank up {again}\n")), "{said}");
    assert!(said.contains("check `bank user list`") && !said.contains("bank user sync"), "{said}");
    run(&["up", &again]).with_code(0);
    run(&["cert", "renew", "--config", &again, "shop"]).with_code(0);
    assert_eq!(as_shop(&["client", &again, "balance", "2"]).with_code(0).out, "13\n");
    run(&["down", &again]).with_code(0);

    run(&["restore", &copy, "--to", &same, "--certificates", &copy]).with_code(2);
    let certificates = format!("{old}/certificates");
    let restore_with = |to: &str, servers| {
        run(&["restore", &copy, "--to", to, "--certificates", &certificates, "--servers", servers])
    };
    assert!(restore_with(&same, "1").with_code(0).out.contains("stay removed"));
    for name in ["ca.key", "users.toml"] {
        fs::remove_file(Path::new(&certificates).join(name)).expect("a file");
    }
    let refused = restore_with(&format!("{same}-larger"), "3").with_code(2).err;
    assert!(refused.contains(&format!("{certificates}: has no ca.key")), "{refused}");
    assert!(restore_with(&format!("{same}-too"), "1").with_code(0).out.contains("may be back"));
    fs::remove_dir_all(&old).expect("the old bank");
    run(&["up", &same]).with_code(0);
    assert_eq!(as_shop(&["client", &same, "balance", "2"]).with_code(0).out, "13\n");
}

#[test]
fn an_earlier_backup_that_cannot_be_opened_is_not_taken_for_something_else() {
    let all = Processes::builder().start();
    let copy = all.dir.path().join("copy");
    std::fs::create_dir(&copy).expect("a directory");
    // Unlike a missing permission, a loop of links also stops root.
    std::os::unix::fs::symlink("backup.json", copy.join("backup.json")).expect("a link");
    let said = run(&["backup", "--config", &all.path, "--to", &copy.display().to_string()]).with_code(2).err;
    assert!(said.contains("backup.json") && said.contains("symbolic links"), "{said}");
}

#[cfg_attr(feature = "full", test)]
fn a_backup_fetches_one_log_of_each_cluster_and_the_next_one_only_its_end() {
    let all = Processes::builder().clusters(2).start();
    let bank = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    let account = |n: u64| format!("user:{:08}/EUR", n % 2000).parse::<Account>().expect("a name");
    let pay = |n| Request::transfer(&format!("{n}"), &account(n), &account(n + 1), Amount(1));
    assert!(
        bank.execute_all((0..2000).map(|n| Request::open(&account(n), Limit::NONE)))
            .iter()
            .all(Result::is_ok)
    );
    assert!(bank.execute_all((0..40_000).map(pay)).iter().all(Result::is_ok));

    let copy = all.dir.path().join("copy");
    let fetched = || fetched_bytes(&all.path, &copy).iter().sum::<usize>();
    let first = fetched();
    let segments =
        [1, 4].into_iter().flat_map(|server| fs::read_dir(all.place(server)).expect("a directory").flatten());
    let segments = segments.map(|file| file.path()).filter(|path| text(path).ends_with(".seg"));
    let logs: usize =
        segments.filter_map(|path| fs::read(path).expect("a file").iter().rposition(|byte| *byte != 0)).sum();
    assert!(first < logs * 11 / 10, "{first} bytes for logs of {logs}");

    assert!(bank.execute_all((40_000..40_400).map(pay)).iter().all(Result::is_ok));
    let second = fetched();
    assert!(second < first / 20, "{first} bytes, and then {second}");
    run(&["audit", "--backup", &text(&copy)]).with_code(0);

    fs::write(copy.join("shard-1.image"), "damaged").expect("a file");
    assert!((first / 4..first * 3 / 4).contains(&fetched()), "only that shard is fetched anew");
    verify(&copy).with_code(0);
}
