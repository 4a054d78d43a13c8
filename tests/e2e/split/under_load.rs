//! A secured bank grows from one cluster to four, while a program pays and leaders are killed.

use std::collections::BTreeMap;
use std::fs;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use shardpaxosbank::client::Bank;
use shardpaxosbank::client::config_file;
use shardpaxosbank::internal::admin::command::{AdminCommand, AdminReport};
use shardpaxosbank::internal::admin::connection::ask;
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::ledger::{Account, Amount, Limit, Request, Selection, Stamp};
use shardpaxosbank::types::ShardId;

use super::Growing;
use crate::support::load::pause;
use crate::support::local::Stops;
use crate::support::ports::base_port;
use crate::support::processes::Processes;
use crate::support::{LIMIT, Running, bank, eventually, put, run, temp};

const ACCOUNTS: u64 = 64;
/// The payments before the first split. Their journal takes many slots to copy.
const HISTORY: u64 = 6_000;
const BATCH: u64 = 10;

fn account(number: u64) -> Account {
    format!("user:{number}/EUR").parse().expect("a name")
}

fn payment(number: u64) -> Request {
    let mut rng = SplitMix64::new(number);
    let from = rng.below(ACCOUNTS);
    let to = (from + 1 + rng.below(ACCOUNTS - 1)) % ACCOUNTS;
    Request::transfer(&number.to_string(), &account(from), &account(to), Amount(1 + rng.below(99)))
        .memo(&"m".repeat(200))
}

/// Repeats these payments until all are acknowledged.
fn pay(client: &Bank, numbers: impl Iterator<Item = u64> + Clone) -> Vec<Stamp> {
    eventually("payments", || {
        let stamps: Result<_, _> = client.execute_all(numbers.clone().map(payment)).into_iter().collect();
        stamps.inspect_err(|e| eprintln!("repeating after: {e}")).ok()
    })
}

/// Follows the stream until it is quiet after the end. Returns the stamp and key of each payment.
fn consume(client: &Bank, has_ended: &AtomicBool) -> Vec<(Stamp, String)> {
    let mut seen = Vec::new();
    let mut selection = Selection::ALL.count(1000);
    loop {
        let is_last = has_ended.load(Ordering::SeqCst);
        let entries = eventually("the stream", || client.follow(selection, Duration::from_millis(200)).ok());
        match entries.last() {
            Some(last) => selection = selection.after(last.stamp),
            None if is_last => return seen,
            None => {}
        }
        seen.extend(
            entries
                .into_iter()
                .filter(|entry| !entry.transfers.is_empty())
                .map(|entry| (entry.stamp, entry.key)),
        );
    }
}

/// Sets a flag when it is dropped, so that a failure also ends the other threads.
struct Ends<'a>(&'a AtomicBool);

impl Drop for Ends<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

impl Growing {
    fn kill_leader(&self, shard: u16) {
        let context = config_file::load(self.file("cluster.toml").as_ref()).expect("a configuration").context;
        let leads = |server| matches!(ask(&context, server, &AdminCommand::Split(None)), Ok(AdminReport::Split(report)) if report.status.is_some());
        self.kill(eventually("a leader", || {
            context.roster().servers_of(ShardId(shard)).find(|server| leads(*server))
        }));
    }

    /// Starts a split, and waits until it says these words.
    fn split_until(&self, parent: &str, child: &str, words: &str) -> Running {
        let mut split = Running::start(bank(&["split", &self.local.place, parent, child, "--yes"]));
        split.complains_of(words);
        split
    }

    fn start_all(&self) {
        self.run("up", &[]).with_code(0);
        eventually("the bank is well", || (self.run("status", &[]).code == Some(0)).then_some(()));
    }

    fn grow_to_two(&self) {
        self.says("add C2", 0, "Added C2 with S4, S5 and S6");
        self.says("restart", 0, "3 servers have been restarted");
        self.start_all();
        let split = self.split_until("C1", "C2", "has copied");
        self.kill_leader(2);
        self.kill_leader(1);
        split.finish().with_code(0);
        self.start_all();
    }

    fn grow_to_four(&self) {
        self.says("add C3", 0, "Added C3");
        self.says(&format!("add C4 --base-port {}", base_port(3)), 0, "Added C4");
        self.says("restart", 0, "6 servers have been restarted");
        self.start_all();
        let split = self.split_until("C1", "C3", "starts the cutover");
        self.kill_leader(1);
        self.kill_leader(3);
        split.finish().with_code(0);
        self.start_all();

        let split = self.split_until("C2", "C4", "has copied");
        split.interrupt();
        split.finish().with_code(130);
        eventually("the copy shows", || self.run("status", &[]).out.contains("C4 has copied").then_some(()));
        self.split_until("C2", "C4", "starts the cutover").kill();
        self.kill_leader(2);
        self.says("split C2 C4 --yes", 0, "C2 has 25 % of the names, and C4 has 25 %");
        self.start_all();
    }
}

/// Checks that each payment has moved its money once, and is still known by its key.
fn check_books(config: &str, stamps: &[Stamp]) {
    let client = Bank::connect(config).expect("a bank").with_timeout(LIMIT);
    let repeated = pay(&client, (0..stamps.len() as u64).step_by(20));
    assert!(repeated.iter().eq(stamps.iter().step_by(20)), "a repetition got another stamp");
    let mut balances: BTreeMap<Account, i128> = BTreeMap::new();
    for request in (0..stamps.len() as u64).map(payment) {
        let transfer = &request.transfers()[0];
        *balances.entry(transfer.from.clone()).or_default() -= i128::from(transfer.amount.0);
        *balances.entry(transfer.to.clone()).or_default() += i128::from(transfer.amount.0);
    }
    for (account, balance) in balances {
        assert_eq!(client.account(&account).expect("an account").balance, balance, "{account}");
    }
}

/// An operator whose file lists only C1 removes a user, and the added clusters learn of it (U1).
fn check_removal_of_a_user(grown: &Growing) {
    let added =
        run(&["user", "add", "shop", "--role", "read", "--config", &grown.local.place]).with_code(0).out;
    assert!(added.contains("All 12 servers have the change"), "{added}");
    let serving = || {
        let mut status = bank(&["status", &grown.local.place, "--json"]);
        status.env("BANK_USER", "shop");
        Running::start(status).finish().out.matches("\"role\"").count()
    };
    assert_eq!(serving(), 12);
    // The operator has a directory of its own, so the file of the servers does not change.
    let elsewhere = temp();
    for name in ["ca.crt", "operator.crt", "operator.key", "users.toml"] {
        fs::copy(grown.file(&format!("certificates/{name}")), elsewhere.path().join(name)).expect("a file");
    }
    let mut remove = bank(&["user", "remove", "shop", "--config", &grown.file("cluster.before-C2.toml")]);
    remove.env("BANK_CERTIFICATES", elsewhere.path());
    Running::start(remove).finish().with_code(0);
    eventually("every server refuses the user", || (serving() == 0).then_some(()));
}

#[cfg_attr(feature = "full", test)]
fn a_secured_bank_grows_to_four_clusters_and_loses_nothing() {
    let grown = Growing::start(Processes::builder().tls("required"));
    let config = grown.file("cluster.toml");
    let client = Bank::connect(&config).expect("a bank");
    for number in 0..ACCOUNTS {
        client.execute(Request::open(&account(number), Limit::NONE)).expect("an account");
    }
    let mut stamps = pay(&client.with_timeout(LIMIT), 0..HISTORY);
    let first_audit = put(grown.local.dir.path(), "audit.txt", &grown.run("audit", &[]).with_code(0).out);

    let has_grown = AtomicBool::new(false);
    let has_paid = AtomicBool::new(false);
    let next = AtomicU64::new(HISTORY);
    let seen = thread::scope(|scope| {
        let consumer = scope.spawn(|| consume(&client, &has_paid));
        scope.spawn(|| {
            let _ends = Ends(&has_paid);
            while !has_grown.load(Ordering::SeqCst) {
                let first = next.fetch_add(BATCH, Ordering::SeqCst);
                stamps.extend(pay(&client, first..first + BATCH));
                pause(Duration::from_millis(100));
            }
        });
        let ends = Ends(&has_grown);
        for grow in [Growing::grow_to_two, Growing::grow_to_four] {
            grow(&grown);
            let enough = next.load(Ordering::SeqCst) + 10 * BATCH;
            eventually("more payments", || (next.load(Ordering::SeqCst) > enough).then_some(()));
        }
        drop(ends);
        consumer.join().expect("the consumer")
    });
    let mut expected: Vec<(Stamp, String)> =
        stamps.iter().enumerate().map(|(number, stamp)| (*stamp, number.to_string())).collect();
    expected.sort();
    assert!(seen == expected, "the consumer saw {} entries for {} payments", seen.len(), expected.len());
    check_books(&config, &stamps);
    check_removal_of_a_user(&grown);
    grown.run("audit", &["--since", &first_audit]).with_code(0);

    let [copy, again] = ["copy", "again"].map(|name| grown.local.dir.path().join(name).display().to_string());
    run(&["backup", "--config", &config, "--to", &copy]).with_code(0);
    grown.says("down", 0, "12 servers have stopped");
    run(&["restore", &copy, "--to", &again, "--new-authority"]).with_code(0);
    let _stops = Stops(again.clone());
    run(&["up", &again]).with_code(0);
    check_books(&format!("{again}/cluster.toml"), &stamps);
    run(&["audit", &again, "--since", &first_audit]).with_code(0);
}
