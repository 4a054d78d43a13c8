//! `bank add` and `bank split`, with the mistakes that an operator may make.

mod backups;
mod empty_disks;
mod lost_disks;
mod outage;
mod under_load;

use std::fs::{self, File};

use serde_json::{Value, json};
use shardpaxosbank::client::config_file;
use shardpaxosbank::internal::admin::command::AdminCommand;
use shardpaxosbank::internal::admin::connection;
use shardpaxosbank::types::NodeId;

use crate::support::builder::ProcessBuilder;
use crate::support::local::{Local, Stops, get};
use crate::support::processes::Processes;
use crate::support::programs::traced;
use crate::support::{Ran, Running, bank, eventually, put, run, signal};

/// A running bank that gains clusters.
struct Growing {
    local: Local,
}

impl Growing {
    fn start(founded: ProcessBuilder) -> Growing {
        let bank = Growing { local: founded.init() };
        // Twelve unoptimised servers on a few cores take long to apply a copy.
        let text = fs::read_to_string(bank.file("cluster.toml")).expect("a configuration");
        put(
            bank.local.place.as_ref(),
            "cluster.toml",
            &text.replace("election_timeout_ms = 300", "election_timeout_ms = 700"),
        );
        bank.run("up", &[]).with_code(0);
        bank
    }

    fn run(&self, command: &str, arguments: &[&str]) -> Ran {
        run(&[&[command, &self.local.place], arguments].concat())
    }

    fn file(&self, name: &str) -> String {
        format!("{}/{name}", self.local.place)
    }

    #[track_caller]
    fn says(&self, line: &str, code: i32, part: &str) {
        let words: Vec<&str> = line.split(' ').collect();
        let ran = self.run(words[0], &words[1..]);
        let said = format!("{}{}", ran.out, ran.err).split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(ran.code == Some(code) && said.contains(part), "bank {line}: {ran:?}");
    }

    fn statuses(&self) -> Vec<Value> {
        serde_json::from_str(&self.run("status", &["--json"]).out).expect("JSON")
    }

    fn stop_and_start(&self) {
        self.run("down", &[]).with_code(0);
        self.run("up", &[]).with_code(0);
    }

    fn kill(&self, server: NodeId) {
        let pid = fs::read_to_string(self.file(&format!("{server}.pid"))).expect("a process id");
        signal(pid.trim().parse().expect("a number"), libc::SIGKILL);
    }
}

#[test]
fn mistakes_on_the_way_to_a_split_are_named() {
    let bank = Growing::start(Processes::builder().servers(1));
    bank.says("split C1 C2", 2, "lists no C2; `bank add ");
    bank.says("add C3", 2, "the next one is C2");
    bank.says("add S2", 2, "name the new cluster");
    bank.says("add C2 --base-port 65500", 2, "S2");
    bank.says("add C2", 0, "bank down ");
    bank.says("add C2", 2, "lists it already");
    bank.says("split C2 C1", 2, "the new one second");
    bank.says("split C1 C2 --yes", 1, "S1 is running without C2");
    bank.says("status", 0, "does not depend on C2");
    bank.says("add C3", 0, "Added C3 with S3");
    bank.stop_and_start();
    bank.says("split C1 C3 --yes", 2, "split into that cluster first");
    bank.says("split C1 C2", 2, "A split is final");
    bank.says("split C1 C2", 2, "C2 has nothing left to copy from C1");
    bank.says("status", 0, "C2 has no accounts yet");

    // A cluster that does not count may be stopped, and deleted from the file of running servers.
    bank.kill(NodeId(3));
    bank.says("split C1 C3 --yes --wait 1", 1, "S3 is down");
    fs::rename(bank.file("cluster.before-C3.toml"), bank.file("cluster.toml")).expect("the old file");
    eventually("S1 reads the file", || {
        bank.statuses()[0].to_string().contains("the list of clusters").then_some(())
    });
    bank.says("add C3", 2, "S3: is there already");
    for _ in 0..2 {
        bank.says("split C1 C2 --yes", 0, "C1 has 50 % of the names, and C2 has 50 %");
    }
    bank.says("status", 0, "All 2 clusters work");
    for log in ["S1.log", "S2.log"] {
        let cuts = eventually("the cut in a log", || {
            let text = fs::read_to_string(bank.file(log)).expect("a log");
            Some(text.matches("C1 gave half of its named accounts to C2").count()).filter(|count| *count > 0)
        });
        assert_eq!(cuts, 1, "{log}");
    }
    let outdated = run(&["status", &bank.file("cluster.before-C2.toml")]).with_code(1).out;
    assert!(outdated.contains("C2 is missing from this configuration"), "{outdated}");
    put_back_the_old_file(&bank);
    bank.kill(NodeId(2));
    bank.says("status", 1, "C2 has no majority");
}

/// No server could start with the file from before `bank add`, so nothing may lead to a restart.
fn put_back_the_old_file(bank: &Growing) {
    let [file, old, kept] =
        ["cluster.toml", "cluster.before-C2.toml", "kept.toml"].map(|name| bank.file(name));
    fs::copy(&file, &kept).and_then(|_| fs::rename(old, &file)).expect("the old file");
    let status = eventually("S1 reads the file", || {
        Some(bank.statuses()[0].to_string()).filter(|status| status.contains("could not start again"))
    });
    assert!(!status.contains("restart-needed"), "{status}");
    let missing = "C2 is missing from this configuration";
    bank.says("restart", 2, missing);
    assert!(run(&["grow", "--config", &file, "--accounts", "4000"]).with_code(2).err.contains(missing));
    fs::rename(kept, file).expect("the new file");
}

#[cfg_attr(feature = "full", test)]
fn interop_a_copy_without_room_begins_only_without_the_space_check() {
    let grown = Growing::start(Processes::builder().servers(1));
    grown.says("client open a/EUR", 0, "");
    grown.run("down", &[]).with_code(0);
    grown.says("add C2", 0, "Added C2");
    let node = |server| {
        bank(&["node", "--config", &grown.local.place, "--server", server, "--data-dir", &grown.file(server)])
    };
    // strace zeroes the first five fields of the answer, which include the free blocks.
    let no_room = format!("inject=statfs:poke_exit=@arg2={}", "00".repeat(5 * 8));
    let child = traced(&node("S2"), grown.file("trace").as_ref(), &["-e", "trace=statfs", "-e", &no_room]);
    let mut servers = [node("S1"), child].map(Running::start);
    for server in &mut servers {
        assert!(server.line().is_some_and(|line| line.contains("listens on")));
    }
    eventually("both clusters have a leader", || (grown.run("status", &[]).code == Some(0)).then_some(()));

    grown.says("split C1 C2 --yes", 1, "the disk of S2 has 0 B free");
    grown.says("status", 0, "C2 has no accounts yet");
    grown.says("split C1 C2 --yes --no-space-check", 0, "The split is complete");
}

#[test]
fn the_tools_know_a_cluster_that_was_added() {
    let grown = Growing::start(Processes::builder().servers(1));
    for name in 'a'..='h' {
        grown.says(&format!("client open {name}/EUR limit 9"), 0, "");
    }
    run(&["grow", "--config", &grown.local.place, "--accounts", "4000"]).with_code(0);
    grown.says("add C2", 0, "Added C2");
    grown.stop_and_start();
    grown.says("split C1 C2 --yes", 0, "The split is complete");

    let child = &grown.statuses()[1];
    let split =
        json!({"share": 0.5, "buckets": [8192, 16383], "from": "D1", "copy": null, "counted_clusters": 2});
    assert_eq!((&child["split"], &child["accounts"]), (&split, &4000.into()));
    assert!(
        get(grown.local.base_port + 202, "/metrics")
            .contains(r#"named_share_ratio{server="S2",shard="D2"} 0.5"#)
    );
    eventually("the console shows C2", || {
        get(grown.local.base_port + 201, "/console.json").contains(&split.to_string()).then_some(())
    });

    let old_file = grown.file("cluster.before-C2.toml");
    for name in 'b'..='h' {
        run(&["client", "--config", &old_file, "transfer", &format!("{name}/EUR"), "a/EUR", "1"])
            .with_code(0);
    }
    grown.says("client balance a/EUR", 0, "7");
    let commands = put(
        grown.local.dir.path(),
        "commands",
        "transfer 1 2 3\ntotal\nlog S2\nfail C2\nstatus\nrecover all\n",
    );
    let mut prompt = bank(&["client", &grown.local.place]);
    prompt.stdin(File::open(commands).expect("a file"));
    let said = Running::start(prompt).finish().with_code(0).out;
    assert!(
        ["30000", "(b/EUR, a/EUR, 1)", "C2 has no majority"].iter().all(|part| said.contains(part)),
        "{said}"
    );
    let sets = put(grown.local.dir.path(), "sets.csv", "1,F(S2)\n");
    assert!(
        run(&["run", &sets, "--config", &grown.local.place])
            .with_code(2)
            .err
            .contains("servers of added clusters")
    );
    let sets = put(grown.local.dir.path(), "sets.csv", "1,(1)\n");
    assert!(
        run(&["run", &sets, "--data-dir", &grown.local.place])
            .with_code(2)
            .err
            .contains("has added clusters")
    );
}
