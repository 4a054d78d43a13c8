//! The journal outlives all disks of its cluster, and the bank itself.

use std::fs;
use std::path::Path;

use shardpaxosbank::client::Bank;
use shardpaxosbank::internal::admin::status::ServerRole;
use shardpaxosbank::internal::journal::Inventory;
use shardpaxosbank::internal::wal::FileDisk;
use shardpaxosbank::ledger::{Account, Amount, EntryKind, Limit, NamedTransfer, Request, Selection};

use super::{backup, fetched_bytes, text};
use crate::support::processes::Processes;
use crate::support::{LIMIT, eventually, numbered, run};

const FIRST_FILE: &str = "journal-0000000000000000";
const SERVERS: [usize; 3] = [1, 2, 3];

fn journal_bytes(all: &Processes, server: usize) -> u64 {
    let inventory = Inventory::of(&FileDisk::open_read_only(all.place(server))).expect("a directory");
    inventory.files.iter().map(|file| file.bytes).sum()
}

/// Gives each server an empty directory, as soon as the previous one has the whole journal again.
fn replace_disks(all: &mut Processes) {
    let has_snapshot = |server: &usize| !numbered(&all.place(*server), "snapshot-", ".snap").is_empty();
    eventually("snapshots", || SERVERS.iter().all(has_snapshot).then_some(()));
    let bytes = SERVERS.map(|server| journal_bytes(all, server)).into_iter().max().expect("three");
    for server in SERVERS {
        all.kill(server);
        for entry in fs::read_dir(all.place(server)).expect("a directory").flatten() {
            if entry.file_name() != FIRST_FILE {
                fs::remove_file(entry.path()).expect("a file");
            }
        }
        all.launch_with(server, "--rejoin");
        let refusal = all.refusal(server).expect("a file is left");
        assert!(refusal.contains("formatting would destroy a journal"), "{refusal}");
        fs::remove_dir_all(all.place(server)).expect("a directory");
        all.launch_with(server, "--rejoin");
        all.listens(server);
        let is_back = || all.status(server).is_some_and(|status| status.role != ServerRole::Learner);
        eventually("the new disk is complete", || {
            (journal_bytes(all, server) >= bytes && is_back()).then_some(())
        });
    }
}

/// A backup over the network moves each file and each snapshot once, and later only what it lacks.
fn fetch_three_times(all: &Processes, copy: &Path) {
    let place = all.dir.path().join("fetched");
    let fetched = || fetched_bytes(&all.path, &place);
    let [file, expected] = [&place, copy].map(|dir| dir.join("shard-1.journal").join(FIRST_FILE));
    let expected = fs::read(expected).expect("a file");
    let [logs, first] = fetched();
    let [_, second] = fetched();
    assert!(first > expected.len() / 2 && first < journal_bytes(all, 1) as usize * 11 / 10, "{first}");
    assert!(second == 0 && logs < 4 << 20, "{logs} bytes of logs, then {second} of the journal");
    fs::write(&file, &expected[..1000]).expect("a file");
    assert!(fetched()[1] > 0 && fs::read(&file).expect("a file") == expected, "a damaged file is replaced");
}

#[cfg_attr(feature = "full", test)]
fn the_first_line_and_the_first_key_outlive_three_disks_and_a_restore() {
    let mut all = Processes::builder().settings("[keep]\nsnapshot_mib = 1").start();
    let connect = |all: &Processes| Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    let [payer, payee] =
        ["a", "b"].map(|letter| format!("{}/EUR", letter.repeat(95)).parse::<Account>().expect("a name"));
    let bank = connect(&all);
    let deposit =
        Request::deposit("first", &payer, Amount(1_000_000)).memo("the first line").reference("start");
    for account in [&payer, &payee] {
        bank.execute(Request::open(account, Limit::ZERO)).expect("it opens");
    }
    let first = bank.execute(deposit.clone()).expect("a deposit");
    // These fill the first file, so the first key is left to its index.
    let payroll = |n| {
        Request::transact(&format!("{n}"), &payer, vec![NamedTransfer::new(&payer, &payee, Amount(1)); 1000])
    };
    // Snapshots come at every 64th slot.
    let small = (0..64).map(|n| Request::transfer(&format!("small {n}"), &payer, &payee, Amount(1)));
    let stamps = (0..44).map(payroll).chain(small).map(|request| bank.execute(request).expect("money"));
    let last = stamps.max().expect("some");
    drop(bank);
    replace_disks(&mut all);

    let copy = all.dir.path().join("copy");
    let again = all.dir.path().join("again");
    backup(all.dir.path(), &copy).with_code(0);
    fetch_three_times(&all, &copy);
    let manifest = fs::read_to_string(copy.join("backup.json")).expect("a file");
    assert!(manifest.contains("\"format\": 4"), "{manifest}");
    for server in SERVERS {
        all.kill(server);
    }
    let id = "000102030405060708090a0b0c0d0e0f";
    run(&["restore", &text(&copy), "--to", &text(&again), "--cluster-id", id]).with_code(0);
    for server in SERVERS {
        fs::remove_dir_all(all.place(server)).expect("the old one");
        fs::rename(again.join(format!("S{server}")), all.place(server)).expect("the new one");
        fs::remove_file(all.place(server).join(FIRST_FILE)).expect("a file");
    }

    // All servers have lost the first file, and an operator gives it back to one of them.
    let refused = backup(all.dir.path(), &all.dir.path().join("none")).with_code(1).err;
    assert!(
        refused.contains("D1: in every directory, the bytes 0 to ") && refused.contains("earlier backup"),
        "{refused}"
    );
    let verified = run(&["wal", "verify", &text(&all.place(1))]).with_code(1).out;
    assert!(verified.contains("no file has the bytes 0 to "), "{verified}");
    fs::copy(copy.join("shard-1.journal").join(FIRST_FILE), all.place(2).join(FIRST_FILE)).expect("a file");
    all.launch_all(&SERVERS);
    all.begins();

    let bank = connect(&all);
    let lines = bank.statement(&payer, Selection::ALL.count(2)).expect("a statement");
    assert_eq!(
        (lines[1].stamp, lines[1].memo.as_str(), lines[1].balance),
        (first, "the first line", Some(1_000_000))
    );
    assert_eq!(bank.lookup_key(&payer, "first").expect("a key"), lines[1..]);
    assert_eq!(bank.execute(deposit), Ok(first));
    assert_eq!(bank.find("start", Selection::ALL).expect("an entry")[0].stamp, first);
    let stream = bank.journal(Selection::ALL.after(last)).expect("the stream");
    assert_eq!(
        stream.iter().map(|entry| (entry.kind, entry.backup >= Some(last))).collect::<Vec<_>>(),
        [(EntryKind::Restore, true)]
    );

    eventually("S1 has fetched the file", || all.place(1).join(FIRST_FILE).exists().then_some(()));
    all.kill(1);
    let verified = run(&["wal", "verify", &text(&all.place(1))]).with_code(0).out;
    assert!(verified.contains(" bytes in 2 files, an index in "), "{verified}");
    run(&["log", &text(&all.place(1))]).with_code(0);
}
