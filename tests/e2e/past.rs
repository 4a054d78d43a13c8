//! Directories that come back from older copies, from a restoration, or empty (W4).

use std::fs;
use std::path::{Path, PathBuf};

use shardpaxosbank::internal::admin::findings::FindingKind;
use shardpaxosbank::internal::admin::status::ServerRole;
use shardpaxosbank::internal::shard::witness::Memory;
use shardpaxosbank::internal::wal::{ExpectedIdentity, FileDisk, Overlay, WITNESS, Wal};
use shardpaxosbank::types::{NodeId, ShardId};

use crate::support::processes::{Guest, Processes};
use crate::support::{eventually, run};

/// Accounts 1 to 10 belong to S1, S2 and S3, and accounts 11 to 20 to the other cluster.
fn start() -> Processes {
    let all = Processes::builder().clusters(2).start();
    pay(&all, "1 11 1 KEY first");
    all.agree();
    all
}

/// Repeats a transfer through S4 until it is committed.
fn pay(all: &Processes, transfer: &str) {
    let ask = || Guest::of(all, 4).ask(&format!("TRANSFER {transfer}"));
    eventually("the payment", || ask().starts_with("+OK").then_some(()));
}

fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    fs::create_dir(to).expect("a new directory");
    for entry in fs::read_dir(from).expect("a directory").flatten() {
        fs::copy(entry.path(), to.join(entry.file_name())).expect("a copy");
    }
}

/// Stops a server, copies its directory, and starts it again.
fn image(all: &mut Processes, server: usize) -> PathBuf {
    let image = all.dir.path().join(format!("image-{server}"));
    all.kill(server);
    copy(&all.place(server), &image);
    restart(all, &[server]);
    image
}

fn restart(all: &mut Processes, servers: &[usize]) {
    for server in servers {
        all.launch(*server);
    }
    for server in servers {
        all.listens(*server);
    }
}

/// Opens the log of a server without changing it.
pub fn look(all: &Processes, server: usize) -> Option<Wal<Overlay>> {
    let expected =
        ExpectedIdentity { cluster_id: None, topology: all.topology(), server: NodeId(server as u16) };
    Wal::open(Overlay::new(FileDisk::open_read_only(all.place(server))), expected).ok().map(|(wal, _)| wal)
}

/// Waits until the whole second cluster has stored how far these servers of the first one, and
/// their shard, have got by now.
fn witnessed(all: &Processes, servers: &[usize]) {
    let decided = servers.iter().filter_map(|server| all.status(*server)).map(|s| s.decided).max();
    for server in servers {
        let synced = eventually("its log", || look(all, *server)).synced_bytes();
        let knows = |witness| {
            let memory = Memory::decode(None, look(all, witness)?.witness_memory().1);
            let has_disk = memory.disks_of(NodeId(*server as u16)).iter().any(|disk| disk.synced >= synced);
            (has_disk && Some(memory.shard(ShardId(1)).decided) >= decided).then_some(())
        };
        for witness in 4..=6 {
            eventually("the marks", || knows(witness));
        }
    }
}

fn reports(all: &Processes, server: usize, kind: FindingKind) {
    let has = || all.status(server)?.findings.iter().any(|finding| finding.is(kind)).then_some(());
    eventually(&format!("S{server} to report {kind:?}"), has);
}

fn verdict(all: &Processes, code: i32) -> String {
    let status = || Some(run(&["status", "--config", &all.path])).filter(|ran| ran.code == Some(code));
    eventually("the verdict", status).out
}

fn balance(all: &Processes, account: u64) -> String {
    Guest::of(all, 4).ask(&format!("BALANCE {account}")).trim().to_string()
}

/// The first shard answers nobody, and the second one works on.
fn assert_shut_out(all: &Processes) {
    assert!(verdict(all, 1).contains("D1 had decided slot"));
    let before = balance(all, 11);
    for request in ["TRANSFER 1 11 50", "TRANSFER 11 1 5", "BALANCE 1"] {
        let reply = Guest::of(all, 4).ask(request);
        assert!(reply.starts_with("-NOQUORUM"), "{request}: {reply}");
    }
    pay(all, "12 13 1 KEY elsewhere");
    assert_eq!(balance(all, 11), before);
}

/// S3 has missed the payments, and S1 is away. Only the other cluster knows of them.
#[test]
fn an_older_copy_of_a_disk_makes_no_majority() {
    let mut all = start();
    let old = image(&mut all, 2);
    all.kill(3);
    pay(&all, "1 2 60 KEY late");
    witnessed(&all, &[1, 2]);
    for server in [1, 2] {
        all.kill(server);
    }
    copy(&old, &all.place(2));
    restart(&mut all, &[2, 3]);
    reports(&all, 2, FindingKind::DiskFromThePast);
    assert!(verdict(&all, 1).contains("the directory of S2 is older than other servers remember it"));
    assert!(balance(&all, 1).starts_with("-NOQUORUM"));

    // S2 stays a learner although its witnesses are gone when it starts again.
    eventually("its new incarnation", || look(&all, 2)?.witness_memory().0);
    for server in [2, 4, 5, 6] {
        all.kill(server);
    }
    restart(&mut all, &[2]);
    reports(&all, 2, FindingKind::DiskFromThePast);

    restart(&mut all, &[1, 4, 5, 6]);
    verdict(&all, 0);
    all.kill(1);
    eventually("S2 counts", || (balance(&all, 1) == ":39").then_some(()));
}

/// The operator has filled only the directories of the second cluster.
#[cfg_attr(feature = "full", test)]
fn a_restored_shard_does_not_begin_empty() {
    let mut all = start();
    let path = |name: &str| all.dir.path().join(name).display().to_string();
    let bank = path("");
    let backup = path("backup");
    let restored = path("restored");
    for server in 1..=6 {
        all.kill(server);
    }
    run(&["backup", &bank, "--to", &backup]).with_code(0);
    let id = "000102030405060708090a0b0c0d0e0f";
    run(&["restore", &backup, "--to", &restored, "--cluster-id", id]).with_code(0);
    for server in 1..=3 {
        fs::remove_dir_all(all.place(server)).expect("a directory");
    }
    for server in 4..=6 {
        copy(&Path::new(&restored).join(format!("S{server}")), &all.place(server));
    }
    restart(&mut all, &[4, 5, 6]);
    restart(&mut all, &[1, 2, 3]);
    assert_shut_out(&all);
}

#[cfg_attr(feature = "full", test)]
fn a_restored_directory_takes_no_part_in_the_copied_bank() {
    let mut all = start();
    let path = |name: &str| all.dir.path().join(name).display().to_string();
    let bank = path("");
    let backup = path("backup");
    let restored = path("restored");
    run(&["backup", &bank, "--to", &backup]).with_code(0);
    let id = "000102030405060708090a0b0c0d0e0f";
    run(&["restore", &backup, "--to", &restored, "--cluster-id", id]).with_code(0);
    pay(&all, "1 2 60 KEY late");
    all.agree();
    witnessed(&all, &[1, 2, 3]);
    all.kill(3);
    copy(&Path::new(&restored).join("S3"), &all.place(3));
    restart(&mut all, &[3]);
    reports(&all, 3, FindingKind::DiskFromThePast);
    assert!(verdict(&all, 1).contains("the directory of S3 comes from a different creation"));
    all.kill(1);
    eventually("S3 makes no majority", || balance(&all, 1).starts_with("-NOQUORUM").then_some(()));

    // A restored directory may lack the founding. Its digests give it away.
    restart(&mut all, &[1]);
    all.kill(3);
    copy(&Path::new(&restored).join("S3"), &all.place(3));
    fs::remove_file(all.place(3).join(WITNESS[0])).expect("the founding");
    restart(&mut all, &[3]);
    let ran = all.running[2].take().expect("it was started").finish().with_code(1);
    assert!(ran.err.contains("the state of S3 differs"), "{}", ran.err);
    eventually("the others go on", || (balance(&all, 1) == ":39").then_some(()));
}

#[cfg_attr(feature = "full", test)]
fn a_cluster_of_older_copies_is_shut_out() {
    let mut all = start();
    let old = [1, 2, 3].map(|server| image(&mut all, server));
    pay(&all, "1 11 60 KEY late");
    all.agree();
    witnessed(&all, &[1, 2, 3]);
    for (server, old) in (1..).zip(old) {
        all.kill(server);
        copy(&old, &all.place(server));
        std::fs::remove_dir_all(old).expect("a directory");
    }
    let [dir, to] =
        [all.dir.path().into(), all.dir.path().join("new")].map(|path: PathBuf| path.display().to_string());
    let refused = run(&["backup", &dir, "--to", &format!("{to}-copy")]).with_code(1).err;
    assert!(refused.contains("which other servers remember"), "{refused}");
    restart(&mut all, &[1, 2, 3]);
    for server in 1..=3 {
        reports(&all, server, FindingKind::ShardFromThePast);
    }
    assert_shut_out(&all);
    for server in all.topology().roster().servers() {
        all.kill(server.0.into());
    }
    let report = run(&["recover", "--config", &all.path, &dir, "--to", &to, "--yes"]).with_code(0).out;
    assert!(
        report.contains("D1: reaches slot") && report.contains("(1, 11, 60); D1 has lost its side"),
        "{report}"
    );
}

#[cfg_attr(feature = "full", test)]
fn a_cluster_on_empty_volumes_founds_no_second_shard() {
    let mut all = start();
    pay(&all, "1 11 60 KEY late");
    all.agree();
    witnessed(&all, &[1, 2, 3]);
    let kept = |all: &Processes, server: usize| all.dir.path().join(format!("kept-{server}"));
    for server in 1..=3 {
        all.kill(server);
        fs::rename(all.place(server), kept(&all, server)).expect("its directory");
    }
    restart(&mut all, &[1, 2, 3]);
    for server in 1..=3 {
        reports(&all, server, FindingKind::ShardFromThePast);
    }
    assert_shut_out(&all);

    // Two of the volumes were only mounted in the wrong place.
    for server in [1, 2] {
        all.kill(server);
        copy(&kept(&all, server), &all.place(server));
    }
    restart(&mut all, &[1, 2]);
    eventually("S3 is readmitted", || (all.status(3)?.role != ServerRole::Learner).then_some(()));
    verdict(&all, 0);
    all.audit();
}

/// Copies of all servers from one moment are a correct bank, and so is one without marks.
#[cfg_attr(feature = "full", test)]
fn a_whole_bank_may_return_from_copies() {
    let mut all = start();
    witnessed(&all, &[1, 2, 3]);
    let servers = [1, 2, 3, 4, 5, 6];
    let images = all.dir.path().to_owned();
    let image = |server: usize| images.join(format!("image-{server}"));
    for server in servers {
        all.kill(server);
    }
    for server in servers {
        copy(&all.place(server), &image(server));
    }
    restart(&mut all, &servers);
    pay(&all, "1 11 60 KEY late");
    all.agree();
    witnessed(&all, &[1, 2, 3]);
    for server in servers {
        all.kill(server);
    }
    for server in servers {
        copy(&image(server), &all.place(server));
    }
    for name in WITNESS {
        fs::write(all.place(1).join(name), "damaged").expect("a file");
    }
    restart(&mut all, &servers);
    verdict(&all, 0);
    assert_eq!(balance(&all, 1), ":99");
}
