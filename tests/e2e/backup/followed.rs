//! `bank backup --follow`: what it keeps, what it survives, and where it stops.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use shardpaxosbank::types::ShardId;

use super::*;
use crate::support::local::{Local, Stops};
use crate::support::ports::base_port;

pub(super) fn request(bank: &str, line: &str) -> String {
    let words = Vec::from_iter(["client", bank].into_iter().chain(line.split(' ')));
    run(&words).with_code(0).out.trim().into()
}

pub(super) fn stamp(bank: &str, line: &str) -> Stamp {
    request(bank, line).parse().expect("a stamp")
}

pub(super) fn now() -> Stamp {
    Stamp::new(SystemTime::now().duration_since(UNIX_EPOCH).expect("a date").as_nanos() as u64, ShardId(1))
}

/// Starts a bank of two single servers, with `ann/EUR` in one shard and a shop in the other.
pub(super) fn small_bank(tls: bool) -> (Local, String) {
    let builder = Processes::builder().clusters(2).servers(1);
    let local = if tls { builder.tls("required") } else { builder }.up();
    let placement = Topology { clusters: 2, ..Topology::default() }.placement();
    let home = |name: &str| name.parse::<Account>().expect("a name").home(&placement);
    let shop =
        (0..).map(|n| format!("shop{n}/EUR")).find(|name| home(name) != home("ann/EUR")).expect("a name");

    for line in ["open ann/EUR", &format!("open {shop}"), "deposit ann/EUR 100 key salary"] {
        stamp(&local.place, line);
    }
    (local, shop)
}

/// Lists the followed files of ann's shard. The other shard has one only if its image was taken
/// before its last slot was known to be decided.
pub(super) fn files_of_ann(copy: &Path) -> Vec<PathBuf> {
    let placement = Topology { clusters: 2, ..Topology::default() }.placement();
    let home = "ann/EUR".parse::<Account>().expect("a name").home(&placement).expect("a shard");
    let files = fs::read_dir(copy.join(format!("followed/shard-{}.journal", home.0))).expect("a directory");
    files.flatten().map(|entry| entry.path()).collect()
}

#[test]
fn a_restore_returns_to_the_moment_before_a_mistake() {
    let (local, shop) = small_bank(false);
    let old = &local.place;
    let copy = local.dir.path().join("copy");
    let mut follower = following(follow_command(old, &copy, &[]));
    let second = run(&["backup", "--config", old, "--to", &text(&copy), "--follow"]).with_code(2);
    assert!(second.err.contains("another command follows"), "{second:?}");

    let order = format!("transfer ann/EUR {shop} 30 key order");
    let paid = stamp(old, &order);
    stamp(old, &format!("hold ann/EUR {shop} 5 key card ttl 600"));
    let mistake = stamp(old, "withdraw ann/EUR 60 key typo");
    // An idle bank advances too.
    let complete = await_stamp(&copy, mistake.max(now()));
    assert!(local.run("status", &[]).out.contains("the followed backup is "));
    follower.kill();
    local.run("down", &[]).with_code(0);

    let [exact, whole] = ["exact", "whole"].map(|name| text(&local.dir.path().join(name)));
    let _stops = [&exact, &whole].map(|bank| Stops(bank.clone()));
    let until = |moment: &str| run(&["restore", &text(&copy), "--to", &exact, "--until", moment]);
    let later = Stamp::new(complete.nanos() + 3_600_000_000_000, ShardId(1));
    assert!(until(&later.to_string()).with_code(2).err.contains("complete only up to"), "J14");
    let early = run(&["restore", &text(&copy), "--to", &format!("{exact}-early"), "--until", "2001-01-01"]);
    assert!(early.with_code(0).err.contains("--until is before the first entry"));
    let said = until(&format!("({mistake}")).with_code(0).out;
    assert!(said.contains(&format!("the first one left out is {mistake}")), "{said}");
    assert!(said.contains("numbered accounts and users are those of the image of 2"), "{said}");

    run(&["up", &exact]).with_code(0);
    assert_eq!((stamp(&exact, &order), request(&exact, "balance ann/EUR")), (paid, "70".into()));
    stamp(&exact, &format!("reverse {paid}"));
    stamp(&exact, &format!("post ann/EUR {shop} 5 key card"));
    run(&["audit", &exact]).with_code(0);
    let refused = run(&["backup", "--config", &exact, "--to", &text(&copy), "--follow"]).with_code(2);
    assert!(refused.err.contains("another bank"), "{refused:?}");
    run(&["down", &exact]).with_code(0);

    restore(&copy, whole.as_ref()).with_code(0);
    run(&["up", &whole]).with_code(0);
    assert_eq!(stamp(&whole, "withdraw ann/EUR 60 key typo"), mistake);
}

#[test]
fn a_cluster_that_loses_all_disks_keeps_what_was_followed() {
    let (local, shop) = small_bank(false);
    let old = &local.place;
    let copy = local.dir.path().join("copy");
    let mut follower = following(follow_command(old, &copy, &[]));
    let requests = [
        "deposit ann/EUR 7 key tip".into(),
        format!("deposit {shop} 9 key float"),
        format!("transfer ann/EUR {shop} 30 key order"),
    ];
    let stamps = requests.each_ref().map(|line| stamp(old, line));
    await_stamp(&copy, stamps[2]);
    follower.kill();
    let last = format!("transfer ann/EUR {shop} 1 key last");
    let last_stamp = stamp(old, &last);
    local.run("down", &[]).with_code(0);

    fs::remove_dir_all(format!("{old}/S2")).expect("a directory");
    let again = text(&local.dir.path().join("again"));
    let _stops = Stops(again.clone());
    let report = local.run("recover", &[old, &text(&copy), "--to", &again, "--yes"]).with_code(0).out;
    assert!(
        report.contains("continue with the followed events") && report.contains("D2 gets its side"),
        "{report}"
    );

    run(&["up", &again]).with_code(0);
    assert_eq!((requests.map(|line| stamp(&again, &line)), stamp(&again, &last)), (stamps, last_stamp));
    assert_eq!(["ann/EUR", &shop].map(|name| request(&again, &format!("balance {name}"))), ["76", "40"]);
    run(&["audit", &again]).with_code(0);
}

#[cfg_attr(feature = "full", test)]
fn a_follower_stops_at_a_restored_bank_and_at_older_disks() {
    let (local, _) = small_bank(false);
    let old = &local.place;
    let [copy, stale] = ["copy", "stale"].map(|name| local.dir.path().join(name));
    let mut follower = following(follow_command(old, &copy, &[]));
    local.run("down", &[]).with_code(0);
    follower.complains_of("needs a majority");
    assert!(Command::new("cp").arg("-a").arg(old).arg(&stale).status().expect("cp runs").success());

    local.run("up", &[]).with_code(0);
    follower.complains_of("follows the bank again");
    await_stamp(&copy, stamp(old, "deposit ann/EUR 1 key kept"));
    local.run("down", &[]).with_code(0);

    // The same addresses serve the older disks, and then two restored banks.
    let stale = text(&stale);
    let stops = Stops(stale.clone());
    run(&["up", &stale]).with_code(0);
    for key in ["other", "more"] {
        stamp(&stale, &format!("deposit ann/EUR 2 key {key}"));
    }
    let ended = follower.finish().with_code(2);
    assert!(ended.err.contains("does not continue this backup"), "J13: {ended:?}");
    assert!(fetch(&stale, &copy).with_code(2).err.contains("another history"), "J6");
    drop(stops);

    let config = fs::read_to_string(&local.config).expect("a file");
    let id = config.split_once("cluster_id = \"").expect("an id").1[..32].to_string();
    for (id, cause) in [(id, "restored or recovered since"), ("ab".repeat(16), "belong to another bank")] {
        let again = text(&local.dir.path().join(&id));
        let _stops = Stops(again.clone());
        run(&["restore", &text(&copy), "--to", &again, "--cluster-id", &id]).with_code(0);
        run(&["up", &again]).with_code(0);
        assert_eq!(request(&again, "balance ann/EUR"), "101");

        let ended = Running::start(follow_command(old, &copy, &[])).finish().with_code(2);
        assert!(ended.err.contains(cause), "J13: {ended:?}");
    }
}

#[cfg_attr(feature = "full", test)]
fn followers_and_exports_find_moved_servers_with_new_certificates() {
    let (local, _) = small_bank(true);
    let old = &local.place;
    let copy = local.dir.path().join("copy");
    let follower = following(follow_command(old, &copy, &[]));
    let mut export = Running::start(bank(&["export", "--config", old, "--json", "--follow"]));
    export.line();

    local.run("down", &[]).with_code(0);
    run(&["cert", "renew", "--config", old]).with_code(0);
    let base = base_port(9);
    let mut config = fs::read_to_string(&local.config).expect("a file");
    for above in [1, 2, 101, 102, 201, 202] {
        config = config.replace(&format!(":{}\"", local.base_port + above), &format!(":{}\"", base + above));
    }
    fs::write(&local.config, &config).expect("space");
    local.run("up", &[]).with_code(0);

    let moved = stamp(old, "deposit ann/EUR 1 key moved");
    await_stamp(&copy, moved);
    while !export.line().expect("it follows").contains(&moved.to_string()) {}

    follower.signal(libc::SIGHUP);
    follower.finish().with_code(130);
    let again = local.dir.path().join("again");
    run(&["restore", &text(&copy), "--to", &text(&again), "--new-authority"]).with_code(0);
    let restored = fs::read_to_string(again.join("cluster.toml")).expect("a file");
    assert!(restored.contains(&format!(":{}\"", base + 101)), "{restored}");
}

#[cfg_attr(feature = "full", test)]
fn renewals_bring_numbered_accounts_and_remove_followed_files() {
    let (local, _) = small_bank(false);
    let old = &local.place;
    let copy = local.dir.path().join("copy");
    // Each start begins a file.
    for key in ["first", "second"] {
        let follower = following(follow_command(old, &copy, &[]));
        await_stamp(&copy, stamp(old, &format!("deposit ann/EUR 1 key {key}")));
        follower.interrupt();
        assert!(follower.finish().with_code(0).out.contains("stopped, with every transaction up to 2"));
    }
    let files = || files_of_ann(&copy).len();
    assert_eq!(files(), 2);

    request(old, "transfer 1 2 3");
    let _follower = following(follow_command(old, &copy, &["--renew-after", "0s"]));
    eventually("a renewal", || (files() == 1).then_some(()));
    local.run("down", &[]).with_code(0);

    let again = text(&local.dir.path().join("again"));
    let _stops = Stops(again.clone());
    restore(&copy, again.as_ref()).with_code(0);
    // The follower would stop at the new bank, and write nothing.
    run(&["up", &again]).with_code(0);
    assert_eq!([request(&again, "balance 2"), request(&again, "balance ann/EUR")], ["13", "102"]);
}

#[cfg_attr(feature = "full", test)]
fn damaged_events_fail_an_audit_and_are_fetched_again_at_the_next_start() {
    let (local, _) = small_bank(false);
    let old = &local.place;
    let copy = local.dir.path().join("copy");
    let mut follower = following(follow_command(old, &copy, &[]));
    await_stamp(&copy, stamp(old, "deposit ann/EUR 1 key tip"));
    follower.kill();
    let audit = || run(&["audit", "--backup", &text(&copy)]);
    assert!(audit().with_code(0).err.contains("are intact, but not audited"));

    // The image may have a copy of the first followed events, but not of the tip.
    let file = files_of_ann(&copy).into_iter().max().expect("a file");
    let mut bytes = fs::read(&file).expect("a file");
    *bytes.last_mut().expect("an event") ^= 1;
    fs::write(&file, bytes).expect("space");
    assert!(audit().with_code(1).err.contains("damaged"));

    let mut follower = following(follow_command(old, &copy, &[]));
    follower.complains_of("has damaged events");
    eventually("a repair", || (verify(&copy).code == Some(0)).then_some(()));
}

#[cfg_attr(feature = "full", test)]
fn interop_the_hourly_job_shares_its_directory_with_a_follower() {
    let (local, _) = small_bank(false);
    let dir = local.dir.path().join("back ups");
    let latest = dir.join("latest");
    let _follower = following(follow_command(&local.place, &latest, &["--renew-after", "0s", "--no-report"]));

    for hour in 1..=3 {
        let paid = stamp(&local.place, &format!("deposit ann/EUR 1 key {hour}"));
        super::generations::run_job(&local.place, &dir).with_code(0);
        let newest = super::generations::generations(&dir.join("hourly")).pop().expect("a generation");
        assert!(up_to(&verify(&newest).with_code(0).out) >= paid && !newest.join("followed").exists());
        // The next run may fall into the same second.
        fs::rename(newest, dir.join(format!("hourly/2020-01-01T0{hour}0000Z"))).expect("a directory");
    }
    assert!(!dir.join("before-upgrade").exists());
    await_stamp(&latest, Stamp::new(now().nanos() + Duration::from_secs(1).as_nanos() as u64, ShardId(1)));
}
