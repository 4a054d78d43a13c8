//! A backup directory over time: damage to its newest file, the generations of the shipped job, and
//! a restore into larger clusters.

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use shardpaxosbank::client::Bank;
use shardpaxosbank::ledger::{Account, Amount, NamedTransfer, Request};

use crate::support::builder::ProcessBuilder;
use crate::support::local::{Local, Stops};
use crate::support::processes::Processes;
use crate::support::{LIMIT, Ran, Running, data, numbered, run};

/// A running bank with one account that has 5 units.
struct Small {
    local: Local,
}

impl Small {
    fn start(builder: ProcessBuilder) -> Small {
        let bank = Small { local: builder.init() };
        run(&["up", &bank.local.place]).with_code(0);
        run(&["client", &bank.local.place, "open", "a/EUR"]).with_code(0);
        bank.deposit("first");
        bank
    }

    fn deposit(&self, key: &str) {
        run(&["client", &self.local.place, "deposit", "a/EUR", "5", "key", key]).with_code(0);
    }

    fn beside(&self, name: &str) -> String {
        self.local.dir.path().join(name).display().to_string()
    }
}

#[test]
fn a_short_newest_file_is_fetched_again_from_a_quiet_shard() {
    let bank = Small::start(Processes::builder());
    let copy = bank.beside("copy");
    let backup = || run(&["backup", "--config", &bank.local.place, "--to", &copy]).with_code(0);
    backup();
    bank.deposit("second");
    backup();
    let newest = Path::new(&copy).join("shard-1.journal/journal-0000000000000000");
    let bytes = fs::read(&newest).expect("a journal");
    fs::write(&newest, &bytes[..bytes.len() - 20]).expect("space");
    run(&["backup", "verify", &copy]).with_code(1);
    backup();
    run(&["backup", "verify", &copy]).with_code(0);
}

#[cfg_attr(feature = "full", test)]
fn a_restore_makes_three_servers_of_one() {
    for builder in [Processes::builder(), Processes::builder().tls("required")] {
        let bank = Small::start(builder.clusters(2).servers(1));
        let [copy, larger] = ["copy", "larger"].map(|name| bank.beside(name));
        run(&["backup", "--config", &bank.local.place, "--to", &copy]).with_code(0);
        run(&["down", &bank.local.place]).with_code(0);
        let certificates = format!("{}/certificates", bank.local.place);
        let restore = |servers: &str| {
            run(&["restore", &copy, "--to", &larger, "--servers", servers, "--certificates", &certificates])
        };
        assert!(restore("2").with_code(2).err.contains("--servers"));
        assert!(restore("3").with_code(0).out.contains("equal at S4, S5, S6"));

        let _stops = Stops(larger.clone());
        run(&["up", &larger]).with_code(0);
        run(&["audit", &larger]).with_code(0);
        for server in ["S1", "S4"] {
            let pid = fs::read_to_string(format!("{larger}/{server}.pid")).expect("a process id");
            crate::support::signal(pid.trim().parse().expect("a number"), libc::SIGKILL);
        }
        for key in ["first", "second"] {
            run(&["client", &larger, "deposit", "a/EUR", "5", "key", key]).with_code(0);
        }
        assert_eq!(run(&["client", &larger, "balance", "a/EUR"]).with_code(0).out.trim(), "10");
    }
}

pub(super) fn run_job(bank: &str, dir: &Path) -> Ran {
    let programs = Path::new(env!("CARGO_BIN_EXE_bank")).parent().expect("a folder").display();
    let path = format!("{programs}:{}", std::env::var("PATH").expect("a path"));
    let mut command = Command::new(data("deploy/bank-backup.sh"));
    command.arg(bank).arg(dir).env("PATH", path).env("KEEP_HOURLY", "2");
    Running::start(command).finish()
}

pub(super) fn generations(folder: &Path) -> Vec<PathBuf> {
    let mut all: Vec<PathBuf> =
        fs::read_dir(folder).expect("a folder").flatten().map(|one| one.path()).collect();
    all.sort();
    all
}

#[cfg_attr(feature = "full", test)]
fn interop_the_hourly_job_keeps_generations() {
    let bank = Small::start(Processes::builder().servers(1));
    let dir = PathBuf::from(bank.beside("back ups"));
    let hourly = dir.join("hourly");
    let job = || run_job(&bank.local.place, &dir);
    for hour in 1..=3 {
        job().with_code(0);
        // The next run may fall into the same second.
        let newest = generations(&hourly).pop().expect("a generation");
        fs::rename(newest, hourly.join(format!("2020-01-01T0{hour}0000Z"))).expect("a directory");
        bank.deposit(&hour.to_string());
    }
    let kept = generations(&hourly);
    assert_eq!(kept, ["2020-01-01T020000Z", "2020-01-01T030000Z"].map(|name| hourly.join(name)));
    let inode = |backup: &Path| fs::metadata(backup.join("shard-1.image")).expect("a state").ino();
    assert_eq!(inode(&kept[1]), inode(&dir.join("latest")));
    let first_of_all = generations(&dir.join("daily")).remove(0);
    for (backup, keys) in [(&first_of_all, "1 key"), (&kept[0], "2 keys"), (&kept[1], "3 keys")] {
        let said = run(&["backup", "verify", &backup.display().to_string()]).with_code(0).out;
        assert!(said.contains(keys), "{said}");
    }

    run(&["down", &bank.local.place]).with_code(0);
    job().with_code(2);
    assert_eq!(generations(&hourly), kept);
}

#[cfg_attr(feature = "full", test)]
fn interop_the_job_repairs_its_generations_or_fails() {
    let bank = Small::start(Processes::builder().servers(1));
    let client =
        Bank::connect(format!("{}/cluster.toml", bank.local.place)).expect("a bank").with_timeout(LIMIT);
    let account: Account = format!("{:a<120}/EUR", "").parse().expect("a name");
    run(&["client", &bank.local.place, "open", &account.to_string()]).with_code(0);
    // These fill the first file of the journal.
    for key in 0..100 {
        let deposits = vec![NamedTransfer::new(&account.world(), &account, Amount(1)); 700];
        client.execute(Request::transact(&key.to_string(), &account, deposits)).expect("a transaction");
    }
    let dir = PathBuf::from(bank.beside("backups"));
    run_job(&bank.local.place, &dir).with_code(0);
    for path in generations(&dir.join("latest/shard-1.journal")) {
        let shared = fs::File::options().write(true).open(path);
        shared.and_then(|file| file.write_all_at(b"rotten", 200)).expect("a file");
    }
    assert!(run_job(&bank.local.place, &dir).with_code(0).err.contains("is repaired"));
    for generation in ["hourly", "daily"].iter().flat_map(|folder| generations(&dir.join(folder))) {
        run(&["backup", "verify", &generation.display().to_string()]).with_code(0);
    }

    // The bank no longer has the state of an earlier generation.
    let newest = generations(&dir.join("hourly")).pop().expect("a generation");
    fs::write(newest.join("shard-1.image"), "rotten").expect("room");
    assert!(run_job(&bank.local.place, &dir).with_code(1).err.contains(".damaged cannot be restored"));
    run_job(&bank.local.place, &dir).with_code(0);
}

#[cfg_attr(feature = "full", test)]
fn interop_the_job_keeps_the_backup_of_the_earlier_release_and_reports_only_success() {
    let bank = Small::start(Processes::builder().servers(1));
    let dir = PathBuf::from(bank.beside("backups"));
    run(&["backup", "--config", &bank.local.place, "--to", &bank.beside("backups/latest"), "--no-report"])
        .with_code(0);
    bank.deposit("after the upgrade");
    let is_reported = || !numbered(&Path::new(&bank.local.place).join("S1"), "backup-", "").is_empty();
    fs::write(dir.join("daily"), "not a directory").expect("room");
    run_job(&bank.local.place, &dir).with_code(1);
    assert!(!is_reported());
    fs::remove_file(dir.join("daily")).expect("a file");
    run_job(&bank.local.place, &dir).with_code(0);
    assert!(is_reported());
    let [earlier] = &generations(&dir.join("before-upgrade"))[..] else { panic!("one upgrade") };
    assert!(run(&["backup", "verify", &earlier.display().to_string()]).with_code(0).out.contains("1 key"));
}
