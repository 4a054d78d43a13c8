//! A follower whose files are lost, unreadable or in use, and whose bank has wrong clocks (J13).

use std::fs::{self, File};

use shardpaxosbank::internal::wal::FileDisk;

use super::followed::{files_of_ann, request, small_bank, stamp};
use super::*;
use crate::health::clocks::with_clock;
use crate::support::programs::tool;

const NOTHING: &str = "no followed backup is known to be recent and whole";
const RECENT: &str = "\nthe followed backup is ";

fn status_says(config: &str, part: &str) {
    eventually(part, || run(&["status", "--config", config]).out.contains(part).then_some(()));
}

/// Like [`await_stamp`], for a backup that may be damaged until then.
fn await_repair(copy: &Path, stamp: Stamp) {
    eventually("a whole backup", || {
        let ran = verify(copy);
        (ran.code == Some(0) && ran.out.contains("up to the stamp") && up_to(&ran.out) >= stamp).then_some(())
    });
}

#[cfg_attr(feature = "full", test)]
fn a_follower_fetches_each_kind_of_removed_file_again() {
    let (local, _) = small_bank(false);
    let old = &local.place;
    let copy = local.dir.path().join("copy");
    let mut follower = following(follow_command(old, &copy, &["--renew-after", "1day"]));
    let removed = local.dir.path().join("removed");
    fs::create_dir(&removed).expect("a directory");

    let names = [
        "the newest events",
        "followed/progress.json",
        "followed",
        "shard-1.journal/journal-0000000000000000",
        "shard-2.image",
        "cluster.toml",
        "backup.json",
        "",
    ];
    for (n, name) in names.into_iter().enumerate() {
        await_repair(&copy, stamp(old, &format!("deposit ann/EUR 1 key before-{n}")));
        // No renewal may bring the file back before it is gone.
        let pause = File::open(&copy).expect("a directory");
        pause.lock().expect("a lock");
        let path =
            if n == 0 { files_of_ann(&copy).into_iter().max().expect("a file") } else { copy.join(name) };
        fs::rename(path, removed.join(n.to_string())).expect(name);
        drop(pause);

        await_repair(&copy, stamp(old, &format!("deposit ann/EUR 1 key after-{n}")));
        assert!(!follower.has_ended(), "{name}");
    }
    status_says(old, RECENT);
    restore(&copy, &local.dir.path().join("again")).with_code(0);
}

#[test]
fn a_follower_reports_no_age_while_its_backup_cannot_be_restored() {
    let (local, _) = small_bank(false);
    let old = &local.place;
    let copy = local.dir.path().join("copy");
    let _follower = following(follow_command(old, &copy, &[]));
    await_stamp(&copy, stamp(old, "deposit ann/EUR 1 key tip"));
    status_says(old, RECENT);

    let other_backup = eventually("the lock", || FileDisk::open(&copy).ok());
    fs::remove_file(files_of_ann(&copy).into_iter().max().expect("a file")).expect("a file");
    status_says(old, NOTHING);

    drop(other_backup);
    status_says(old, RECENT);
    verify(&copy).with_code(0);
}

#[test]
fn a_follower_waits_for_another_first_backup_and_after_a_failed_read() {
    let (local, _) = small_bank(false);
    let old = &local.place;
    let copy = local.dir.path().join("copy");
    let other_backup = FileDisk::open(&copy).expect("a directory");
    let mut follower = Running::start(follow_command(old, &copy, &[]));
    status_says(old, NOTHING);
    drop(other_backup);
    while !follower.line().expect("it waits").starts_with("following the bank") {}

    // Unlike a missing permission, a loop of links also stops root.
    let manifest = copy.join("backup.json");
    let [kept, link] = ["kept", "link"].map(|name| local.dir.path().join(name));
    fs::copy(&manifest, &kept).expect("a manifest");
    std::os::unix::fs::symlink("backup.json", &link)
        .and_then(|()| fs::rename(&link, &manifest))
        .expect("a link");
    follower.complains_of("symbolic links");
    fs::rename(&kept, &manifest).expect("a manifest");
    await_stamp(&copy, stamp(old, "deposit ann/EUR 1 key tip"));
    status_says(old, RECENT);
}

#[test]
fn a_backup_or_a_follower_mends_a_damaged_progress_file() {
    let (local, _) = small_bank(false);
    let old = &local.place;
    let copy = local.dir.path().join("copy");
    let damage = |key: &str| {
        let mut follower = following(follow_command(old, &copy, &[]));
        let paid = stamp(old, &format!("deposit ann/EUR 1 key {key}"));
        await_stamp(&copy, paid);
        follower.kill();

        fs::write(copy.join("followed/progress.json"), "damaged").expect("space");
        assert!(verify(&copy).with_code(1).err.contains("`bank backup` into this directory"));
        paid
    };

    let paid = damage("first");
    fetch(old, &copy).with_code(0);
    assert!(up_to(&verify(&copy).with_code(0).out) >= paid);

    let paid = damage("second");
    let _follower = following(follow_command(old, &copy, &[]));
    await_stamp(&copy, paid);
}

#[cfg_attr(feature = "full", test)]
fn interop_a_copy_under_the_lock_of_a_followed_backup_is_whole() {
    let (local, _) = small_bank(false);
    let old = &local.place;
    let copy = local.dir.path().join("copy");
    let mut follower = following(follow_command(old, &copy, &["--renew-after", "0s"]));
    await_stamp(&copy, stamp(old, "deposit ann/EUR 1 key first"));

    let pause = File::open(&copy).expect("a directory");
    pause.lock().expect("a lock");
    let before = verify(&copy).with_code(0).out;
    request(old, "deposit ann/EUR 1 key meanwhile");
    follower.complains_of("has locked its directory");
    assert_eq!(verify(&copy).with_code(0).out, before);
    drop(pause);

    for n in 0..5 {
        let paid = stamp(old, &format!("deposit ann/EUR 1 key {n}"));
        await_stamp(&copy, paid);
        let unpacked = temp();
        let archive = text(&unpacked.path().join("copy.tar"));
        tool("flock", &[&text(&copy), "tar", "-cf", &archive, "-C", &text(local.dir.path()), "copy"]);
        tool("tar", &["-xf", &archive, "-C", &text(unpacked.path())]);
        assert!(up_to(&verify(&unpacked.path().join("copy")).with_code(0).out) >= paid);
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_clocks_that_were_ahead_hide_no_dead_follower_and_stop_no_live_one() {
    let ahead = |command| with_clock("+5h", command);
    let mut all = Processes::builder().clusters(2).servers(1).start_with(|_, command| ahead(command));
    let copy = all.dir.path().join("copy");
    let account = name_in(&all, 1);
    let follower = following(ahead(follow_command(&all.path, &copy, &[])));
    await_stamp(&copy, Guest::of(&all, 1).stamp(&format!("OPEN {account}")));
    status_says(&all.path, "ahead of this machine's clock");
    follower.interrupt();
    follower.finish().with_code(0);

    // Stopping them in good order lets libfaketime remove its shared memory.
    for server in [1, 2] {
        all.stop(server);
    }
    all.launch_all(&[1, 2]);
    all.begins();
    status_says(&all.path, NOTHING);

    let mut follower = following(follow_command(&all.path, &copy, &[]));
    follower.complains_of("ahead of its clocks");
    for key in ["first", "second"] {
        await_stamp(&copy, Guest::of(&all, 1).stamp(&format!("DEPOSIT {account} 1 KEY {key}")));
    }
    status_says(&all.path, RECENT);

    follower.kill();
    eventually("a growing age", || {
        let said = run(&["status", "--config", &all.path]).out;
        let age: jiff::SignedDuration =
            said.split_once("the followed backup is ")?.1.split_once(" old")?.0.parse().ok()?;
        (age.as_secs() > 3).then_some(())
    });
}
