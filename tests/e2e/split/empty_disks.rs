//! Clusters that start on empty directories, before and after a cut.

use shardpaxosbank::internal::admin::command::AdminReport;
use shardpaxosbank::internal::bank::command::{Parent, SplitStep};
use shardpaxosbank::internal::shard::witness::Memory;
use shardpaxosbank::internal::wal::{DirectoryIdentity, ExpectedIdentity, FileDisk, Overlay, Wal};
use shardpaxosbank::types::{Origin, ShardId};

use super::*;

impl Growing {
    /// A bank of one server with eight accounts, and an added cluster that runs.
    fn with_added_cluster() -> Growing {
        let bank = Growing::start(Processes::builder().servers(1));
        for name in 'a'..='h' {
            bank.says(&format!("client open {name}/EUR"), 0, "");
        }
        bank.says("add C2", 0, "Added C2");
        bank.stop_and_start();
        bank
    }

    /// Runs a server with `--format`, which keeps a directory that is not empty.
    fn format(&self, server: &str) -> Running {
        let config = self.file("cluster.toml");
        let dir = self.file(server);
        let mut child = Running::start(bank(&[
            "node",
            "--config",
            &config,
            "--server",
            server,
            "--data-dir",
            &dir,
            "--format",
        ]));
        assert!(child.line().is_some_and(|line| line.contains("listens")));
        child
    }

    fn deposit_everywhere(&self, key: &str) {
        for name in 'a'..='h' {
            self.says(&format!("client deposit {name}/EUR 1 key {key}"), 0, "");
        }
    }

    fn eventually_says(&self, command: &str, code: i32, part: &str) {
        eventually(part, || {
            let ran = self.run(command, &[]);
            let said = ran.out.split_whitespace().collect::<Vec<_>>().join(" ");
            (ran.code == Some(code) && said.contains(part)).then_some(())
        });
    }

    /// Takes the steps of a split up to its cut.
    fn count_child(&self) {
        let context = config_file::load(self.file("cluster.toml").as_ref()).expect("a configuration").context;
        let ask = |server, step| match connection::ask(&context, NodeId(server), &AdminCommand::Split(step)) {
            Ok(AdminReport::Split(report)) => report.status,
            other => panic!("{other:?}"),
        };
        let own = eventually("a leader", || ask(1, None));
        let parent = Parent {
            shard: ShardId(1),
            first_bucket: 0,
            token: 7,
            position: own.position,
            checksum: own.checksum,
            restoration: own.restoration,
        };
        eventually("a copy", || ask(2, Some(SplitStep::Follow(parent))).filter(|child| child.position > 0));
        for server in [1, 2] {
            eventually("a count", || ask(server, Some(SplitStep::Count(2))).filter(|own| own.clusters == 2));
        }
    }
}

/// Makes a server forget all that it remembers as a witness.
fn remove_marks(dir: &str) {
    let marks = fs::read_dir(dir).expect("a directory").flatten();
    let mut removed = 0;
    for file in marks.filter(|file| file.file_name().to_string_lossy().starts_with("witness")) {
        fs::remove_file(file.path()).expect("a file");
        removed += 1;
    }
    assert!(removed > 0, "{dir} has no marks");
}

#[cfg_attr(feature = "full", test)]
fn an_empty_child_is_a_fault_and_does_not_displace_the_real_one() {
    let bank = Growing::with_added_cluster();
    bank.says("split C1 C2 --yes", 0, "The split is complete");
    bank.deposit_everywhere("before");
    bank.run("down", &[]).with_code(0);
    remove_marks(&bank.file("S1"));
    fs::rename(bank.file("S2"), bank.file("real")).expect("a directory");

    // A directory as `bank add` makes it founds a shard before its parent can object.
    let context = config_file::load(bank.file("cluster.toml").as_ref()).expect("a configuration").context;
    let identity = DirectoryIdentity {
        cluster_id: context.cluster_id,
        topology: context.topology,
        server: NodeId(2),
        shard: context.topology.roster().shard_of(NodeId(2)),
        incarnation: 1,
        origin: Origin::Founder,
    };
    let disk = FileDisk::open(bank.file("S2")).expect("a directory");
    drop(Wal::format(disk, identity, 1 << 20).expect("an empty directory"));
    let empty = bank.format("S2");
    eventually("a leader", || (bank.statuses()[1]["role"] == "leader").then_some(()));
    bank.run("up", &[]);
    bank.eventually_says("status", 1, "C2 lacks that split, so these names have no owner");
    bank.says("audit", 1, "lacks the split");
    empty.interrupt();
    empty.finish().with_code(0);

    fs::remove_dir_all(bank.file("S2")).expect("a directory");
    fs::rename(bank.file("real"), bank.file("S2")).expect("a directory");
    bank.stop_and_start();
    bank.deposit_everywhere("after");
    bank.eventually_says("status", 0, "All 2 clusters work");
}

#[cfg_attr(feature = "full", test)]
fn a_child_that_is_lost_before_its_cut_is_founded_again() {
    let bank = Growing::with_added_cluster();
    let copy = bank.local.dir.path().join("copy").display().to_string();
    let backup = || run(&["backup", "--config", &bank.local.place, "--to", &copy]).with_code(0);
    bank.count_child();
    assert!(backup().out.contains("D2:"));
    // A server that stops tells its witnesses how far it has got.
    let pid = fs::read_to_string(bank.file("S2.pid")).expect("a process id");
    signal(pid.trim().parse().expect("a number"), libc::SIGTERM);
    let command_line = || fs::read(format!("/proc/{}/cmdline", pid.trim())).unwrap_or_default();
    eventually("the end of S2", || command_line().is_empty().then_some(()));
    bank.eventually_says("status", 1, "start all of its servers on empty ones");
    fs::remove_dir_all(bank.file("S2")).expect("a directory");
    bank.deposit_everywhere("without");
    assert!(backup().err.contains("D2 cannot be read, but has no accounts yet"));
    run(&["backup", "verify", &copy]).with_code(0);
    let again = bank.local.dir.path().join("again").display().to_string();
    run(&["restore", &copy, "--to", &again]).with_code(0);

    let child = bank.format("S2");
    bank.says("split C1 C2 --yes", 0, "The split is complete");
    bank.deposit_everywhere("after");
    assert!(backup().out.contains("8 named accounts"));
    bank.says("audit", 0, "the books add up");

    drop(child);
    bank.run("down", &[]);
    let _stops = Stops(again.clone());
    run(&["up", &again]).with_code(0);
    run(&["split", &again, "C1", "C2", "--yes"]).with_code(0);
    run(&["audit", &again]).with_code(0);
}

#[cfg_attr(feature = "full", test)]
fn an_audit_fails_for_a_founder_that_was_emptied() {
    let two = Growing { local: Processes::builder().clusters(2).servers(1).init() };
    two.run("up", &[]).with_code(0);
    for name in 'a'..='h' {
        two.says(&format!("client open {name}/EUR"), 0, "");
    }
    two.deposit_everywhere("only");
    // After a restart, each server has heard the other one's last slot.
    two.stop_and_start();
    two.says("audit", 0, "the books add up");
    two.run("down", &[]).with_code(0);
    fs::remove_dir_all(two.file("S2")).expect("a directory");

    let mut command = bank(&["node", "--config", &two.file("cluster.toml"), "--server", "S1"]);
    command.args(["--data-dir", &two.file("S1")]);
    let mut first = Running::start(command);
    assert!(first.line().is_some_and(|line| line.contains("listens")));
    let empty = two.format("S2");
    two.eventually_says("status", 1, "D2 had decided slot");
    two.says("audit", 1, "D2 had decided slot");
    drop((first, empty));
    let said = run(&["audit", "--dirs", &two.local.place]).with_code(1).out;
    assert!(said.contains("other servers remember that it decided slot"), "{said}");
}

#[cfg_attr(feature = "full", test)]
fn a_child_that_keeps_one_of_three_disks_before_its_cut_needs_no_recovery() {
    let bank = Growing::start(Processes::builder());
    bank.says("add C2", 0, "Added C2");
    bank.stop_and_start();
    let replace = |servers: &[u16]| {
        bank.run("down", &[]).with_code(0);
        let format = |server: &u16| {
            let name = NodeId(*server).to_string();
            fs::remove_dir_all(bank.file(&name)).expect("a directory");
            bank.format(&name)
        };
        let replaced: Vec<Running> = servers.iter().map(format).collect();
        let others = (1..=6).filter(|server| !servers.contains(server));
        (replaced, others.map(|server| bank.format(&NodeId(server).to_string())).collect::<Vec<_>>())
    };
    let topology =
        config_file::load(bank.file("cluster.toml").as_ref()).expect("a configuration").context.topology;
    eventually("a decision that S6 remembers as a witness", || {
        let expected = ExpectedIdentity { cluster_id: None, topology, server: NodeId(6) };
        let (wal, _) = Wal::open(Overlay::new(FileDisk::open_read_only(bank.file("S6"))), expected).ok()?;
        let remembered = Memory::decode(None, wal.witness_memory().1).shard(ShardId(2)).decided;
        (remembered.0 > 0 && bank.statuses()[5]["applied"].as_u64()? > 0).then_some(())
    });
    let running = replace(&[4, 5]);
    bank.eventually_says("status", 1, "C2 has lost most of its directories, but no accounts; start all");
    assert!(!bank.run("status", &[]).out.contains("recover"));
    drop(running);
    let _running = replace(&[4, 5, 6]);
    bank.says("found", 0, "Founded C2");
    bank.eventually_says("status", 0, "`bank split` gives it some");
    bank.says("split C1 C2 --yes", 0, "The split is complete");
}

#[cfg_attr(feature = "full", test)]
fn an_added_cluster_waits_until_a_split_founds_it_and_is_not_founded_after_its_cut() {
    let bank = Growing::start(Processes::builder().servers(1));
    for name in 'a'..='h' {
        bank.says(&format!("client open {name}/EUR"), 0, "");
    }
    bank.says("add C2 --config-only", 0, "Added C2");
    bank.run("down", &[]).with_code(0);
    let _parent = bank.format("S1");
    let child = bank.format("S2");
    bank.eventually_says("status", 0, "it waits for `bank found`); the bank does not depend on C2 yet");

    bank.says("split C1 C2 --yes", 0, "The split is complete");
    bank.deposit_everywhere("after");

    drop(child);
    fs::remove_dir_all(bank.file("S2")).expect("a directory");
    let _empty = bank.format("S2");
    bank.says("found", 1, "the bank is not new: D2 had decided slot");
    bank.says("split C1 C2 --yes", 1, "C2 has no leader");
    assert_eq!(bank.statuses()[1]["decided"], 0);
}
