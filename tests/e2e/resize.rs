//! `bank resize` and `bank replace` on real processes.

use std::fs;

use shardpaxosbank::client::{Bank, config_file};
use shardpaxosbank::internal::admin::command::{AdminCommand, AdminReport};
use shardpaxosbank::internal::admin::connection::ask;
use shardpaxosbank::internal::admin::status::ServerRole;
use shardpaxosbank::internal::net::connections::Context;
use shardpaxosbank::internal::security::certificate::CertificateSubject;
use shardpaxosbank::ledger::{Account, Amount, Limit, Request};
use shardpaxosbank::types::{NodeId, ShardId};

use crate::support::load::state::State;
use crate::support::load::{Load, verdict};
use crate::support::local::{Local, get};
use crate::support::processes::Processes;
use crate::support::{LIMIT, Ran, Running, bank as bank_command, eventually, has_ended, put, run, signal};

const C1: ShardId = ShardId(1);

/// A running bank of this many clusters, each with this many servers.
struct Changing(Local);

impl Changing {
    fn up(clusters: u16, servers: u16) -> Changing {
        Changing(Processes::builder().clusters(clusters).servers(servers).up())
    }

    fn start(&self, line: &str) -> Running {
        let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
        let mut command = bank_command(&[command, &self.0.place]);
        command.args(rest.split_whitespace());
        Running::start(command)
    }

    /// Runs a command on this bank, and checks its exit code and a part of what it says.
    fn says(&self, line: &str, code: i32, part: &str) -> Ran {
        let ran = self.start(line).finish().with_code(code);
        assert!(ran.out.contains(part) || ran.err.contains(part), "{line}: {}{}", ran.out, ran.err);
        ran
    }

    fn context(&self) -> Context {
        config_file::load(self.0.config.as_ref()).expect("a configuration").context
    }

    fn text(&self) -> String {
        fs::read_to_string(&self.0.config).expect("a configuration")
    }

    fn kill(&self, server: NodeId) {
        let process = self.0.process_id(&server.to_string());
        signal(process, libc::SIGKILL);
        eventually("its end", || has_ended(process).then_some(()));
    }

    fn leader(&self) -> NodeId {
        let context = self.context();
        let leads = |server: &NodeId| {
            let report = ask(&context, *server, &AdminCommand::Status);
            matches!(report, Ok(AdminReport::Status(status)) if status.role == ServerRole::Leader)
        };
        eventually("a leader", || context.roster().servers_of(C1).find(leads))
    }

    fn await_health(&self) {
        eventually("a healthy bank", || (self.start("status").finish().code == Some(0)).then_some(()));
    }

    /// Starts a server as an operator would on its host.
    fn node(&self, server: &str, config: &str) -> Running {
        let dir = format!("{}/{server}", self.0.place);
        Running::start(bank_command(&[
            "node",
            "--config",
            config,
            "--server",
            server,
            "--data-dir",
            &dir,
            "--format",
        ]))
    }
}

fn alice() -> Account {
    "alice/EUR".parse().expect("a name")
}

fn deposit(client: &Bank, key: &str) {
    eventually("a deposit", || client.execute(Request::deposit(key, &alice(), Amount(5))).ok());
}

/// Types `commands` at the prompt, and returns what it prints.
fn prompt(bank: &Changing, config: &str, commands: &str) -> String {
    let input = fs::File::open(put(bank.0.dir.path(), "typed", commands)).expect("a file");
    let said = bank_command(&["client", config]).stdin(input).output().expect("it runs");
    assert!(said.status.success(), "{said:?}");
    String::from_utf8(said.stdout).expect("text")
}

/// Connects with a copy of the present configuration, which no command updates.
fn connect_with_copy(bank: &Changing) -> (Bank, String) {
    let copy = put(bank.0.dir.path(), "old.toml", &bank.text());
    let client = Bank::connect(&copy).expect("a bank").with_timeout(LIMIT);
    eventually("an account", || client.execute(Request::open(&alice(), Limit::ZERO)).ok());
    (client, copy)
}

#[cfg_attr(feature = "full", test)]
fn a_cluster_changes_under_load_and_kills_and_loses_nothing() -> Result<(), String> {
    let bank = Changing::up(3, 1);
    let load = Load::start(&bank.context(), 1, LIMIT)?;
    load.pace(1000);
    load.await_commits(C1, 200)?;

    bank.says("resize C1 --servers 3", 0, "C1 has 3 servers: S1, S4 and S5.");
    load.await_commits(C1, 100)?;

    // The leader dies as soon as the change is announced, and the command right after it.
    let leader = bank.leader();
    let mut growth = bank.start("resize C1 --servers 5");
    growth.complains_of("S6 and S7 are joining C1");
    bank.kill(leader);
    growth.kill();
    bank.says("resize C1 --servers 5", 0, "C1 has 5 servers: S1, S4, S5, S6 and S7.");
    load.await_commits(C1, 100)?;

    let mut swap = bank.start(&format!("replace {leader}"));
    swap.complains_of(&format!("S8 is replacing {leader} in C1"));
    bank.kill(bank.leader());
    assert!(swap.finish().with_code(0).out.contains(&format!("{leader} is retired")));
    bank.says("up", 0, "7 servers run");
    bank.await_health();
    load.await_commits(C1, 100)?;

    bank.says("resize C1 --servers 3", 0, "S7 and S8 are retired and stopped");
    load.await_commits(C1, 100)?;
    bank.await_health();

    let records = load.end()?;
    let context = bank.context();
    let faults = verdict::judge(&context.topology, &records, &State::read(&context, &records, LIMIT)?);
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    bank.says("audit", 0, "");
    Ok(())
}

#[test]
fn a_program_with_an_old_file_follows_a_cluster_whose_servers_are_all_replaced() {
    let bank = Changing::up(1, 1);
    let (client, old) = connect_with_copy(&bank);
    deposit(&client, "first");

    let process = bank.0.process_id("S1");
    bank.says("resize C1 --servers 3", 0, "C1 has 3 servers: S1, S2 and S3.");
    assert_eq!(bank.0.process_id("S1"), process, "nothing restarts");
    assert!(run(&["status", &old]).with_code(0).out.contains("S3"));
    assert!(bank.0.page(1, "/metrics").contains("cluster_members{server=\"S1\",shard=\"D1\"} 3"));

    let grown = put(bank.0.dir.path(), "grown.toml", &bank.text());
    bank.says("replace S1", 0, "C1 has 3 servers: S2, S3 and S4.\nS1 is retired and stopped.");
    assert!(has_ended(process) && !bank.text().contains("\nS1 ="));
    deposit(&client, "second");
    for command in ["up", "restart"] {
        let refusal = run(&[command, &grown, "--data-dir", &bank.0.place]).with_code(2).err;
        assert!(refusal.contains("the servers have changed"), "{refusal}");
    }
    assert!(prompt(&bank, &grown, "balance 1\n").contains("S4"));
    bank.says("replace S1 --cancel", 1, "nothing was cancelled: C1 consists of S2, S3 and S4");
    bank.says("replace s1", 0, "C1 has 3 servers: S2, S3 and S4.");

    let before = bank.text();
    bank.says("resize C1 --servers 1", 2, "S2 will be the only server of C1");
    assert_eq!(bank.text(), before);
    bank.says("resize C1 --servers 1 --yes", 0, "C1 has 1 server: S2.");
    deposit(&client, "third");
    bank.says("status", 0, "all of its servers are up");

    // M4: the last server has the whole history by itself, also after a restart.
    bank.says("down", 0, "1 server has stopped");
    bank.says("up", 0, "1 server runs");
    deposit(&client, "first");
    assert_eq!(bank.0.client(&["balance", "alice/EUR"]).with_code(0).out.trim(), "15");
    assert!(prompt(&bank, &bank.0.config, "fail C1\nrecover all\nbalance 1\n").contains("S2"));
    run(&["run", "--config", &bank.0.config]).with_code(2);
}

#[test]
fn a_change_waits_for_servers_on_other_hosts_and_can_be_cancelled_until_then() {
    let bank = Changing::up(2, 1);
    let mut growth = bank.start("resize C1 --servers 3 --host 127.0.0.1");
    growth.complains_of("on 127.0.0.1: bank node --config cluster.toml --server S4");
    bank.says("resize C2 --servers 3", 1, "another `bank resize` or `bank replace` is running");
    growth.interrupt();
    assert!(growth.finish().with_code(130).err.contains("--servers 3` waits for it, and --cancel ends it"));

    // The bank is healthy without the new servers, and refuses everything that would interfere.
    bank.says("status", 0, "S3 and S4 are joining C1; S3 is down, S4 is down");
    bank.says("replace S2", 1, "S3 and S4 are joining C1");
    bank.says("resize C1 --servers 5", 1, "--cancel ends it");
    bank.says("resize C1 --servers 3 --host 127.0.0.1 --wait 1", 1, "no progress for 1 s: S3 is down");

    // One new server is not enough, and stops by itself after the cancellation.
    let joining = bank.node("S3", &bank.0.config);
    eventually("a whole copy", || {
        bank.start("status").finish().out.contains("joining C1; S4 is down").then_some(())
    });
    assert!(bank.0.page(3, "/metrics").contains("seat=\"joining\"} 1"));
    bank.says("resize C1 --cancel", 0, "C1 has 1 server: S1.");
    assert!(joining.finish().with_code(0).err.contains("S3 has left the bank"));
    assert!(bank.node("S3", &bank.0.config).finish().with_code(2).err.contains("S3 has left the bank"));

    // The next servers get new numbers, also those of an added cluster.
    let mut swap = bank.start("replace S2 --host 127.0.0.1");
    swap.complains_of("--server S5");
    let _new = bank.node("S5", &bank.0.config);
    assert!(swap.finish().with_code(0).out.contains("C2 has 1 server: S5."));
    bank.says("add C3", 0, "Added C3 with S6");
    assert!(bank.context().roster().servers().eq([1, 5, 6].map(NodeId)));
}

#[cfg_attr(feature = "full", test)]
fn a_cluster_that_is_added_after_a_change_takes_a_split_and_changes_too() {
    let bank = Changing::up(1, 1);
    let (client, _) = connect_with_copy(&bank);
    deposit(&client, "first");
    bank.says("resize C1 --servers 3", 0, "C1 has 3 servers");

    bank.says("add C2", 0, "Added C2 with S4");
    bank.says("restart", 0, "3 servers have been restarted");
    bank.says("up", 0, "4 servers run");
    let before = put(bank.0.dir.path(), "before.toml", &bank.text());
    bank.says("resize C2 --servers 3", 0, "C2 has 3 servers: S4, S5 and S6.");
    run(&["split", &before, "C1", "C2", "--yes"]).with_code(0);

    bank.says("replace S4", 0, "C2 has 3 servers: S5, S6 and S7.");
    deposit(&client, "second");
    assert_eq!(bank.0.client(&["balance", "alice/EUR"]).with_code(0).out.trim(), "10");
    bank.await_health();
}

/// Two retired servers are a majority of the first three, and the old file has nothing else.
#[test]
fn retired_servers_that_return_with_the_old_file_decide_nothing() {
    let bank = Changing::up(1, 3);
    let (client, old) = connect_with_copy(&bank);
    deposit(&client, "first");
    for server in [1, 2].map(NodeId) {
        bank.kill(server);
        bank.says(&format!("replace {server}"), 0, &format!("{server} is retired"));
    }
    deposit(&client, "second");

    // The ports of the first have gone to a later server.
    let port = |server| bank.0.base_port + server;
    let moved = fs::read_to_string(&old).expect("a file");
    let moved = [0, 100, 200].iter().fold(moved, |text, above| {
        text.replace(&format!(":{}\"", port(1) + above), &format!(":{}\"", port(9) + above))
    });
    let old = put(bank.0.dir.path(), "old.toml", &moved);

    let mut returned = ["S1", "S2"].map(|server| bank.node(server, &old));
    for server in &mut returned {
        server.complains_of("has left the bank");
    }
    let answer = get(port(2) + 100, "/v1/accounts/alice/EUR");
    assert!(answer.starts_with("HTTP/1.1 503") || answer.contains(r#""balance":"10""#), "{answer}");
    deposit(&client, "third");
    assert_eq!(bank.0.client(&["balance", "alice/EUR"]).with_code(0).out.trim(), "15");
}

#[test]
fn the_certificate_of_a_retired_server_stops_working() {
    let bank = Changing(Processes::builder().clusters(1).servers(1).tls("required").up());
    let as_first = |server| {
        let mut context = bank.context();
        context.act_as(CertificateSubject::Server(NodeId(1)));
        ask(&context, NodeId(server), &AdminCommand::Status).map(drop).map_err(|e| e.to_string())
    };
    bank.says("resize C1 --servers 3", 0, "C1 has 3 servers");
    assert_eq!(as_first(2), Ok(()));
    let old = put(bank.0.place.as_ref(), "old.toml", &bank.text());

    bank.says("replace S1", 0, "S1 is retired");
    for server in [2, 3, 4] {
        assert!(as_first(server).is_err_and(|why| why.contains("has left the bank")), "S{server}");
    }
    run(&["user", "add", "shop", "--role", "transfer", "--config", &old]).with_code(0);
}

#[test]
fn mistakes_and_unready_banks_are_refused_before_anything_changes() {
    let bank = Changing(Processes::builder().clusters(2).servers(1).init());
    let before = bank.text();
    bank.says("resize C1 --servers 3", 1, "no server answers");
    bank.says("up --hold-level 9", 0, "2 servers run");

    for (line, code, part) in [
        ("resize C1 --servers 4", 2, "must be 1, 3, 5, 7 or 9"),
        ("resize C1", 2, "--servers"),
        ("resize S1 --servers 3", 2, "name the cluster"),
        ("resize C3 --servers 3", 2, "the bank has no C3; accepted: C1 to C2"),
        ("replace S9", 2, "is no server; accepted: S1 to S2"),
        ("replace", 2, "name one server"),
        ("resize C1 --servers 3", 1, "a change needs level 10; complete the upgrade"),
        ("raise-level --yes", 0, ""),
        ("resize C1 --servers 3 --host a.example", 2, "listen only on this machine"),
        ("replace S1 --host a --host b", 2, "too many hosts for 1 new server"),
    ] {
        bank.says(line, code, part);
    }
    bank.kill(NodeId(2));
    bank.says(
        "resize C1 --servers 3",
        1,
        "C2 has no majority: S2 is down; a change needs a leader in every cluster",
    );
    assert_eq!(bank.text(), before);
}
