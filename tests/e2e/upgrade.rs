//! A bank stays up while its level rises, and data below level 9 is raised before it serves.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use serde_json::json;
use shardpaxosbank::client::{AccountId, Bank, Error, Transfer};
use shardpaxosbank::config::rules::{HIGHEST_LEVEL, SERVING_LEVEL};
use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::ledger::{Account, Amount, Limit, Request};
use shardpaxosbank::types::ShardId;

use crate::http::client::Http;
use crate::recover::recover_from;
use crate::resp::talk;
use crate::stored::reach_level;
use crate::support::old_bank::OldBank;
use crate::support::processes::{Guest, Processes, name_in};
use crate::support::{LIMIT, eventually};

/// Transfers money at random until `over`. Returns by how much each account changed, according to
/// what the client was told.
fn transfer_money(config: &str, client: u64, over: &AtomicBool, committed: &AtomicU64) -> Vec<i64> {
    let bank = Bank::connect(config).expect("a bank").with_timeout(LIMIT);
    let session = bank.session().expect("a session");
    let mut changes = vec![0; bank.accounts() as usize];
    let mut rng = SplitMix64::new(client);
    while !over.load(Ordering::Relaxed) {
        let [from, other] = [0; 2].map(|_| rng.next_u64() as usize % changes.len());
        let to = if other == from { (from + 1) % changes.len() } else { other };
        let [sender, receiver] = [from, to].map(|index| AccountId(index as u64 + 1));
        let transfer = Transfer { from: sender, to: receiver, amount: 1 + rng.next_u64() as i64 % 3 };
        let id = session.next_id().expect("a session that is in use");
        // A repetition under the same id does nothing twice.
        let outcome = loop {
            match session.submit(id, transfer) {
                Err(Error::Unknown { .. }) => {}
                outcome => break outcome,
            }
        };
        match outcome {
            Ok(_) => {
                changes[from] -= transfer.amount;
                changes[to] += transfer.amount;
                committed.fetch_add(1, Ordering::Relaxed);
            }
            Err(Error::Aborted { .. }) => {}
            Err(other) => panic!("{other}"),
        }
    }
    changes
}

/// Ends the load when it is dropped, so that a failed assertion ends the test.
struct End<'a>(&'a AtomicBool);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The level of every server of a cluster that runs.
fn levels(all: &Processes, cluster: RangeInclusive<usize>) -> Vec<u32> {
    let running = cluster.filter(|server| all.running[server - 1].is_some());
    running.map(|server| eventually("a status", || all.status(server)).level).collect()
}

/// Restarts a server so that it allows the level of this release.
fn upgrade(all: &mut Processes, server: usize) {
    all.stop(server);
    all.launch_with_level(server, HIGHEST_LEVEL);
    all.listens(server);
}

/// Starts one server, which holds level 9. `clients` are the lines of that table in its
/// configuration.
fn held_server(clients: &str) -> Processes {
    let builder = Processes::builder().servers(1).settings(&format!("[clients]\n{clients}"));
    let all = builder.start_with(|_, mut command| {
        command.args(["--hold-level", &SERVING_LEVEL.to_string()]);
        command
    });
    reach_level(&all, SERVING_LEVEL);
    all
}

#[test]
fn transfers_need_keys_once_the_level_is_raised_unless_the_file_says_otherwise() {
    let are_keys_required = |all: &Processes| {
        all.begins();
        let replies = talk(&all.client_address(1), b"TRANSFER 1 2 1\r\nMULTI\r\nTRANSFER 3 4 1\r\nEXEC\r\n");
        if replies == "+OK\r\n+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n" {
            return false;
        }
        assert_eq!(replies.matches("-IDREQUIRED ").count(), 2, "{replies}");
        true
    };

    for (clients, expected) in
        [("", [false, true]), ("require_id = true", [true, true]), ("require_id = false", [false, false])]
    {
        let mut all = held_server(clients);
        let while_held = are_keys_required(&all);
        upgrade(&mut all, 1);
        reach_level(&all, HIGHEST_LEVEL);
        assert_eq!([while_held, are_keys_required(&all)], expected, "B4: {clients}");
    }
}

#[test]
fn several_payers_need_an_account_once_the_level_is_raised() {
    let mut all = held_server("");
    for name in ["a/EUR", "b/EUR"] {
        Guest::of(&all, 1).stamp(&format!("OPEN {name} LIMIT 100"));
    }
    let from = |payer| json!({ "from": payer, "to": "world/EUR", "amount": 5 });
    let request = |body| format!("POST /transactions {body}");
    let first = json!({ "transfers": [from("a/EUR"), from("b/EUR")] });
    let stamp = Http::to(&all.config, 1).keyed("k", &request(&first)).stamp();

    upgrade(&mut all, 1);
    reach_level(&all, HIGHEST_LEVEL);
    let mut http = Http::to(&all.config, 1);
    let reordered = json!({ "transfers": [from("b/EUR"), from("a/EUR")] });
    http.keyed("k", &request(&reordered)).assert_refused(400, "ERR");
    let batch = json!({ "requests": [{ "path": "/v1/transactions", "key": "k", "body": reordered }] });
    assert_eq!(http.ask(&format!("POST /batch {batch}")).body["responses"][0]["status"], 400, "A6");

    let retry = json!({ "account": "a/EUR", "transfers": first["transfers"] });
    assert_eq!(http.keyed("k", &request(&retry)).stamp(), stamp);
    assert_eq!(http.get("/accounts/world/EUR")["balance"], "10");
}

#[cfg_attr(feature = "full", test)]
fn a_rolling_upgrade_loses_nothing_and_waits_for_every_server() {
    let mut all = Processes::builder().clusters(2).start_with(|_, mut command| {
        command.args(["--hold-level", &SERVING_LEVEL.to_string()]);
        command
    });
    reach_level(&all, SERVING_LEVEL);
    let over = AtomicBool::new(false);
    let committed = AtomicU64::new(0);
    let config = all.path.clone();
    let changes = std::thread::scope(|scope| {
        let over = &over;
        let committed = &committed;
        let config = &config;
        let end = End(over);
        let transfers = |client| scope.spawn(move || transfer_money(config, client, over, committed));
        let clients: Vec<_> = (1..=4).map(transfers).collect();
        let goes_on = || {
            let before = committed.load(Ordering::Relaxed);
            eventually("more transfers", || (committed.load(Ordering::Relaxed) > before + 100).then_some(()));
        };
        goes_on();
        // The first cluster changes its rules after its last server, whatever the other one does.
        for server in 1..=3 {
            assert_eq!(levels(&all, 1..=3), [SERVING_LEVEL; 3], "S{server} is an old one");
            upgrade(&mut all, server);
            goes_on();
        }
        eventually("new rules", || (levels(&all, 1..=3) == [HIGHEST_LEVEL; 3]).then_some(()));
        goes_on();
        assert_eq!(levels(&all, 4..=6), [SERVING_LEVEL; 3]);

        // A server that is away keeps its cluster at the old rules, which work as before.
        all.kill(6);
        goes_on();
        all.launch(6);
        all.listens(6);
        for server in [4, 5] {
            upgrade(&mut all, server);
            goes_on();
        }
        all.kill(6);
        goes_on();
        assert_eq!(levels(&all, 4..=6), [SERVING_LEVEL; 2]);
        all.launch_with_level(6, HIGHEST_LEVEL);
        all.listens(6);
        eventually("new rules", || (levels(&all, 4..=6) == [HIGHEST_LEVEL; 3]).then_some(()));
        goes_on();

        drop(end);
        clients.into_iter().map(|client| client.join().expect("a client")).collect::<Vec<_>>()
    });
    let bank = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    for account in 1..=bank.accounts() {
        let change: i64 = changes.iter().map(|changes| changes[account as usize - 1]).sum();
        assert_eq!(bank.balance(AccountId(account)), Ok((100 + change) as u64), "account {account}");
    }
    all.agree();
}

#[test]
fn a_log_of_a_later_release_is_refused_with_the_release_that_it_needs() {
    let mut all = Processes::builder().servers(1).prepare();
    let mut old = OldBank::new(&all);
    old.set_level(ShardId(1), HIGHEST_LEVEL + 1);
    old.stop(&all, [1]);

    all.launch(1);
    let why = all.refusal(1).expect("it cannot apply its log");
    assert!(why.contains("which this server does not support") && why.contains("99.0.0"), "{why}");
}

#[test]
fn old_logs_are_raised_with_a_transaction_in_doubt_and_without_their_last_servers() {
    let mut all = Processes::builder().clusters(2).prepare();
    let [near, far] = &[1, 2].map(|shard| name_in(&all, shard).parse::<Account>().expect("a name"));
    let mut old = OldBank::new(&all);
    old.execute(&Request::open(near, Limit::NONE));
    old.stop(&all, [3, 6]);
    old.execute(&Request::open(far, Limit::ZERO));
    let payment = Request::withdraw("k", near, Amount(1)).and_transfer(near, far, Amount(20));
    let stamp = old.leave_in_doubt(&payment);
    old.stop(&all, [1, 2, 4, 5]);

    all.launch_all(&[1, 2, 4, 5]);
    let bank = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    bank.execute(Request::deposit("new", far, Amount(5)).metadata("invoice", "7")).expect("P8: it is raised");
    assert_eq!(bank.execute(payment), Ok(stamp));
    assert_eq!([near, far].map(|account| bank.account(account).expect("it is open").balance), [-21, 25]);
    eventually("the raise", || (levels(&all, 1..=6) == [SERVING_LEVEL; 4]).then_some(()));

    all.launch_all(&[3, 6]);
    reach_level(&all, HIGHEST_LEVEL);
    all.agree();
}

#[test]
fn a_directory_that_is_held_below_the_serving_level_starts_only_with_a_higher_hold() {
    let mut all = Processes::builder().servers(1).prepare();
    OldBank::new(&all).stop(&all, [1]);
    std::fs::write(all.place(1).join("hold-8"), "").expect("a file");
    for flags in [&[][..], &["--hold-level", "7"]] {
        let mut command = all.command(1, "--format");
        command.args(flags);
        all.launch_as(1, command);
        let why = all.refusal(1).expect("P8: nothing is raised against a hold");
        assert!(why.contains("`--hold-level 9` raises it that far"), "{why}");
    }

    // A flag that a unit file has kept does no harm once the level is beyond it.
    for level in [SERVING_LEVEL, 8] {
        all.launch_with_level(1, level);
        all.listens(1);
        all.begins();
        assert_eq!(levels(&all, 1..=1), [SERVING_LEVEL]);
        all.stop(1);
    }
}

/// The other two servers would be a majority, and raise the cluster without the third.
#[test]
fn one_directory_with_a_low_hold_keeps_a_local_bank_from_starting() {
    let bank = Processes::builder().init();
    let data = Path::new(&bank.place);
    std::fs::write(data.join("S3/hold-8"), "").expect("a file");

    let refusal = bank.run("up", &[]).with_code(2).err;
    assert!(refusal.contains("S3") && refusal.contains("`--hold-level 9` raises it that far"), "{refusal}");
    assert!(!data.join("S1.log").exists(), "P8: no server has started");
    bank.run("up", &["--hold-level", "9"]).with_code(0);
}

#[test]
fn a_recovery_keeps_the_hold() {
    let mut all = Processes::builder().clusters(2).servers(1).prepare();
    OldBank::new(&all).stop(&all, [1, 2]);
    std::fs::write(all.place(2).join("hold-9"), "").expect("a file");
    drop(recover_from(&mut all, &["S1", "S2"]));

    let again = all.dir.path().join("again");
    assert_eq!(["S1", "S2"].map(|server| again.join(server).join("hold-9").exists()), [true; 2], "P8");
}
