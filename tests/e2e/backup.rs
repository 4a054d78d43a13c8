//! `bank backup` of a bank under load and of a killed one, `bank restore`, and the errors of both.

mod damage;
mod followed;
mod generations;
mod history;
mod journal;
#[cfg(linux_calls)]
mod moments;
mod moves;
mod network;
mod resized;
mod setbacks;

use std::assert_matches;
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use shardpaxosbank::client::{AccountId, Bank, Error, Found, Transfer, TxnId};
use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::sim::workload::{SetFileOptions, random_set_file};
use shardpaxosbank::ledger::{Account, Stamp};

use crate::support::processes::{Guest, Processes, name_in};
use crate::support::{
    LIMIT, Ran, Running, audit, audit_set, bank, data, eventually, load, model_of, put, run, temp,
};

fn text(path: &Path) -> String {
    path.display().to_string()
}

fn backup(dirs: &Path, to: &Path) -> Ran {
    run(&["backup", &text(dirs), "--to", &text(to)])
}

/// A backup over the network.
fn fetch(config: &str, to: &Path) -> Ran {
    run(&["backup", "--config", config, "--to", &text(to)])
}

/// Makes a backup over the network, and returns its bytes of states and logs, and of journals.
fn fetched_bytes(config: &str, to: &Path) -> [usize; 2] {
    let said = fetch(config, to).with_code(0).out;
    let number = |before: &str| said.split(before).next()?.rsplit(' ').next()?.parse().ok();
    [" bytes of states", " bytes of journals"].map(|words| number(words).expect("a number"))
}

fn verify(copy: &Path) -> Ran {
    run(&["backup", "verify", &text(copy)])
}

/// The stamp up to which a command says that a backup has everything.
fn up_to(said: &str) -> Stamp {
    let stamp = said.split_once("up to the stamp ").and_then(|(_, rest)| rest.lines().next()?.parse().ok());
    stamp.unwrap_or_else(|| panic!("no stamp in {said}"))
}

fn follow_command(config: &str, to: &Path, flags: &[&str]) -> Command {
    bank(&[&["backup", "--config", config, "--to", &text(to), "--follow"], flags].concat())
}

/// Starts `command`, and waits until it follows the bank.
fn following(command: Command) -> Running {
    let mut follower = Running::start(command);
    while let Some(line) = follower.line() {
        if line.starts_with("following the bank") {
            return follower;
        }
    }
    panic!("{:?}", follower.finish())
}

/// Waits until a followed backup is complete up to `stamp`. Returns the stamp that it has reached.
fn await_stamp(copy: &Path, stamp: Stamp) -> Stamp {
    eventually("a stamp in the backup", || {
        let said = verify(copy).with_code(0).out;
        said.contains("up to the stamp").then(|| up_to(&said)).filter(|reached| *reached >= stamp)
    })
}

fn restore(from: &Path, to: &Path) -> Ran {
    run(&["restore", &text(from), "--to", &text(to)])
}

/// Starts a restored bank, checks that no money is missing, and returns all balances.
fn serve(dir: &Path, topology: &Topology) -> BTreeMap<u64, u64> {
    let file = put(dir.parent().expect("a parent"), "audit", &audit_set(1, topology));
    let Topology { clusters, servers_per_cluster, accounts, initial_balance } = *topology;
    let numbers =
        [clusters.into(), servers_per_cluster.into(), accounts, initial_balance].map(|n| n.to_string());
    let [clusters, servers, accounts, balance] = &numbers;
    let shape = ["--clusters", clusters, "--servers", servers, "--accounts", accounts, "--balance", balance];
    let dir = text(dir);
    let ran = run(&[&["run", &file, "--json", "--data-dir", &dir], &shape[..]].concat()).with_code(0);
    audit(&ran.sets()[0], topology)
}

/// Each copy is a complete bank with all its money, although transfers across shards are under way
/// all the time.
#[cfg_attr(feature = "full", test)]
fn a_copy_of_a_bank_under_load_is_a_whole_bank() {
    let all = Processes::builder().clusters(3).settings("[keep]\nsnapshot_mib = 1").start();
    let topology = all.topology();
    let stop = Arc::new(AtomicBool::new(false));
    let client = {
        let dir = all.dir.path().to_path_buf();
        let config = all.path.clone();
        let stop = stop.clone();
        thread::spawn(move || {
            let options = SetFileOptions { sets: 2, failures: false, ..SetFileOptions::default() };
            for seed in 0.. {
                let file =
                    put(&dir, &format!("load-{seed}"), &random_set_file(seed, &topology, 3000, &options));
                Running::start(bank(&["run", &file, "--config", &config, "--json"])).finish().with_code(0);
                if stop.load(Ordering::Relaxed) {
                    return;
                }
            }
        })
    };
    let dir = temp();
    let mut seen = Vec::new();
    for n in 0..6 {
        // Every other backup comes over the network, and replaces the one before.
        let copy = dir.path().join(format!("copy-{}", n / 2));
        let restored = dir.path().join(format!("bank-{n}"));
        let made = if n % 2 == 0 { backup(all.dir.path(), &copy) } else { fetch(&all.path, &copy) };
        let made = made.with_code(0).out;
        let said = restore(&copy, &restored).with_code(0).out;
        assert_eq!(said.matches("equal at").count(), usize::from(topology.clusters), "{said}");
        for line in made.lines().filter(|line| line.starts_with('D')) {
            let digest = line.split(", ").nth(1).expect("slot, digest, size");
            assert!(said.contains(digest), "{line}: {said}");
        }
        seen.push(serve(&restored, &topology));
    }
    assert!(seen.windows(2).any(|pair| pair[0] != pair[1]), "nothing went on meanwhile");
    stop.store(true, Ordering::Relaxed);
    client.join().expect("the load is not disturbed");
    all.audit();
}

/// A copy contains every transfer that a client was told about, even if all servers were killed
/// before any disk recorded that it was decided.
#[cfg_attr(feature = "full", test)]
fn a_copy_of_a_bank_that_was_killed_holds_what_was_committed() {
    let mut all = Processes::builder().clusters(3).accounts(3000).balance(10).start();
    let topology = all.topology();
    let name = data("cross.csv");
    let file = text(&name);
    Running::start(bank(&["run", &file, "--config", &all.path, "--json"])).finish().with_code(0);
    for server in 1..=9 {
        all.kill(server);
    }
    // A majority of each cluster suffices.
    let kept = temp();
    for server in [1, 3, 4, 5, 8, 9] {
        let name = format!("S{server}");
        std::fs::rename(all.dir.path().join(&name), kept.path().join(name)).expect("it is there");
    }
    let copy = all.dir.path().join("copy");
    let restored = all.dir.path().join("bank");
    backup(kept.path(), &copy).with_code(0);
    restore(&copy, &restored).with_code(0);
    let balances = serve(&restored, &topology);
    let model = model_of(&load(&name, &topology), &topology, false);
    let sets = model.as_array().expect("one object for each set");
    let stored = sets.iter().filter_map(|set| set["balances"].as_object()).flatten();
    let expected: BTreeMap<_, _> = stored.collect();
    assert!(expected.len() >= 6, "{expected:?}");
    for (account, stored) in expected {
        let account: u64 = account.parse().expect("a number");
        assert_eq!(Some(balances[&account]), stored.as_u64(), "account {account}");
    }
}

/// A client opens a session after the copy is made, and survives the loss of the bank. If the
/// restored bank issued the same session number again, two clients would share registers, and a
/// transfer across shards could take effect in one shard only.
#[cfg_attr(feature = "full", test)]
fn a_client_that_outlives_its_bank_shares_no_session_with_others() {
    let mut all = Processes::builder().clusters(3).start();
    let connect = |all: &Processes| Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    let from = AccountId(1);
    let to = AccountId(21);
    let bank = connect(&all);
    let kept = bank.session().expect("a session");
    let first = kept.transfer(from, to, 5).expect("in the copy").id;
    let copy = all.dir.path().join("copy");
    let again = all.dir.path().join("again");
    backup(all.dir.path(), &copy).with_code(0);
    let late = bank.session().expect("a session");
    let lost = late.transfer(from, to, 50).expect("not in the copy").id;

    for server in 1..=9 {
        all.kill(server);
    }
    let id = "000102030405060708090a0b0c0d0e0f";
    run(&["restore", &text(&copy), "--to", &text(&again), "--cluster-id", id]).with_code(0);
    for server in 1..=9 {
        std::fs::remove_dir_all(all.place(server)).expect("the old one");
        std::fs::rename(again.join(format!("S{server}")), all.place(server)).expect("the new one");
        all.launch(server);
    }
    for server in 1..=9 {
        all.listens(server);
    }

    let newcomer = connect(&all);
    // Three sessions cover all shards, in whatever order they issue them.
    for _ in 0..3 {
        let session = newcomer.session().expect("a session");
        let id = session.transfer(from, to, 1).expect("a new bank").id;
        assert_ne!(id.session, lost.session);
    }
    let order = |amount| Transfer { from, to, amount };
    let said = newcomer.repeat(lost, order(50));
    assert_eq!(said, Err(Error::SessionExpired { id: lost, ruled_out: false }));
    assert_matches!(late.transfer(from, to, 50), Err(Error::SessionExpired { .. }));
    late.transfer(from, to, 7).expect("under a session of the new bank");
    // A session that was open when the copy was made still answers for its outcomes, but accepts no
    // new transfers.
    assert_eq!(newcomer.repeat(first, order(5)).map(|receipt| receipt.id), Ok(first));
    assert_eq!(newcomer.look_up(TxnId { seq: 9, ..first }), Ok(Found::NeverSeen));
    assert_matches!(kept.transfer(from, to, 50), Err(Error::SessionExpired { ruled_out: true, .. }));
    kept.transfer(from, to, 2).expect("under a session of the new bank");
    let balances = [from, to].map(|account| newcomer.balance(account).expect("a balance"));
    assert_eq!(balances, [100 - 17, 100 + 17]);
    all.audit();
}

#[test]
fn a_restored_bank_has_its_named_accounts_with_their_keys_and_reservations() {
    let mut all = Processes::builder().clusters(2).start();
    let [payer, payee] = [1, 2].map(|shard| name_in(&all, shard));
    let mut guest = Guest::of(&all, 1);
    let requests = [
        format!("OPEN {payer} LIMIT 500"),
        format!("OPEN {payee}"),
        "OPEN gone/USD".into(),
        "CLOSE gone/USD".into(),
        format!("DEPOSIT {payer} 100 KEY in"),
        format!("TRANSFER {payer} {payee} 300 KEY across"),
        format!("HOLD {payer} {payee} 40 KEY card TTL 3600"),
        format!("FREEZE {payee} OUT KEY suspect"),
        format!("CANCEL {payer} KEY never"),
    ];
    let stamps = requests.each_ref().map(|request| guest.stamp(request));
    let accounts = |all: &Processes| {
        let bank = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
        let names = [&payer, &payee, "gone/USD", "world/EUR"];
        names.map(|name| bank.account(&name.parse::<Account>().expect("a name")).expect(name))
    };
    let before = accounts(&all);
    guest.stamp(&format!("HOLD {payer} {payee} 9 KEY brief TTL 1"));

    let copy = all.dir.path().join("copy");
    let again = all.dir.path().join("again");
    let made = backup(all.dir.path(), &copy).with_code(0).out;
    let lost = guest.stamp(&format!("DEPOSIT {payer} 1 KEY lost"));
    for server in 1..=6 {
        all.kill(server);
    }
    let id = "000102030405060708090a0b0c0d0e0f";
    let said = run(&["restore", &text(&copy), "--to", &text(&again), "--cluster-id", id]).with_code(0).out;
    for out in [made, said] {
        assert!(out.contains("3 named accounts in EUR, USD, ") && out.contains("adds up to zero"), "{out}");
    }
    for server in 1..=6 {
        std::fs::remove_dir_all(all.place(server)).expect("the old one");
        std::fs::rename(again.join(format!("S{server}")), all.place(server)).expect("the new one");
    }
    all.launch_all(&[1, 2, 3, 4, 5, 6]);
    all.begins();

    // The restore has extended it, unless it had expired before the backup.
    let mut guest = Guest::of(&all, 4);
    guest.stamp(&format!("VOID {payer} KEY brief"));
    assert_eq!(accounts(&all), before);
    for (request, stamp) in requests.iter().zip(stamps).skip(4) {
        assert_eq!(guest.stamp(request), stamp, "{request}");
    }
    assert!(guest.ask(&format!("DEPOSIT {payer} 1 KEY never")).starts_with("-CANCELLED"));
    assert!(guest.stamp(&format!("POST {payer} {payee} 30 KEY card")) > lost);
    assert_eq!(
        accounts(&all).map(|info| (info.balance, info.reserved)),
        [(-230, 0), (330, 0), (0, 0), (-100, 0)]
    );
}

#[cfg_attr(feature = "full", test)]
fn what_is_no_whole_copy_is_refused_by_name() {
    let dir = temp();
    let kept = dir.path().join("bank");
    let file = text(&data("cross.csv"));
    run(&["run", &file, "--json", "--data-dir", &text(&kept)]).with_code(0);
    let copy = dir.path().join("copy");
    backup(&kept, &copy).with_code(0);

    let refused = |ran: Ran, words: &[&str]| {
        let ran = ran.with_code(1);
        assert!(
            words.iter().all(|word| ran.err.contains(word)) && ran.err.lines().count() == 1,
            "{}",
            ran.err
        );
    };
    refused(backup(&kept, &copy), &["copy: already there", "--config"]);
    refused(restore(&copy, &kept), &["bank: already there"]);
    refused(backup(&kept.join("S1"), &dir.path().join("a")), &["D2: 0 of 3 voting servers"]);
    let [s1, s4, s7] = ["S1", "S4", "S7"].map(|server| text(&kept.join(server)));
    let one_of_each = run(&["backup", &s1, &s4, &s7, "--to", &text(&dir.path().join("a"))]);
    refused(one_of_each, &["D1: 1 of 3 voting servers"]);
    let none = restore(&kept, &dir.path().join("a")).with_code(2);
    assert!(none.err.contains("backup.json: cannot be read"), "{}", none.err);
    let twice = ["backup", &text(&kept), &text(&kept.join("S4")), "--to", &text(&dir.path().join("a"))]
        .map(String::from);
    refused(run(&twice.each_ref().map(String::as_str)), &["both belong to S4"]);
    let other = dir.path().join("other");
    run(&["run", &file, "--json", "--data-dir", &text(&other)]).with_code(0);
    let mixed = ["backup", &text(&kept), &text(&other.join("S4")), "--to", &text(&dir.path().join("a"))]
        .map(String::from);
    refused(run(&mixed.each_ref().map(String::as_str)), &["belong to different banks"]);
    assert!(!dir.path().join("a").exists() && !dir.path().join("a.partial").exists());

    // Any wrong byte and any truncation of a file is detected.
    let target = dir.path().join("b");
    for name in ["backup.json", "shard-1.image", "shard-3.image"] {
        let path = copy.join(name);
        let sound = std::fs::read(&path).expect("a file");
        for n in 0..12 {
            let at = n * sound.len() / 12 + n;
            let mut wrong = sound.clone();
            wrong[at] ^= 1;
            std::fs::write(&path, wrong).expect("a file");
            refused(restore(&copy, &target), &[name]);
            std::fs::write(&path, &sound[..at]).expect("a file");
            refused(restore(&copy, &target), &[name]);
        }
        std::fs::write(&path, sound).expect("a file");
    }
    assert!(!target.exists());
    restore(&copy, &target).with_code(0);
}

/// The root of a volume is never empty and cannot be replaced. Others may read it, but nothing that
/// is written into it.
#[cfg_attr(feature = "full", test)]
fn copies_and_restored_directories_are_private_and_fit_into_a_volume() {
    fn assert_private(path: &Path) {
        let mode = path.metadata().expect("it is there").permissions().mode() & 0o777;
        assert_eq!(mode, if path.is_dir() { 0o700 } else { 0o600 }, "{}", path.display());
        for entry in path.read_dir().into_iter().flatten().flatten() {
            assert_private(&entry.path());
        }
    }
    let dir = temp();
    let [kept, copy, again, first, second] =
        ["bank", "copy/", "again", "1", "2"].map(|name| dir.path().join(name));
    run(&["run", &text(&data("intra.csv")), "--json", "--data-dir", &text(&kept)]).with_code(0);
    std::fs::write(kept.join("S1/notes"), "no file of the bank").expect("a file");
    backup(&kept, &copy).with_code(0);
    restore(&copy, &again).with_code(0);
    for dir in [&copy, &again] {
        assert_private(dir);
    }

    for volume in [&first, &second] {
        std::fs::create_dir_all(volume.join("lost+found")).expect("a directory");
    }
    backup(&kept, &first).with_code(0);
    restore(&first, &second).with_code(0);
    for (volume, entries) in [(&first, 4), (&second, 10)] {
        std::fs::remove_dir(volume.join("lost+found")).expect("it is still there");
        let inside = volume.read_dir().expect("a directory").flatten();
        assert_eq!(inside.map(|entry| assert_private(&entry.path())).count(), entries);
    }
    assert_eq!(serve(&second, &Topology::default()), serve(&again, &Topology::default()));
}
