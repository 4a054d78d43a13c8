//! A bank stays up while its servers are upgraded one after the other.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use shardpaxosbank::client::{AccountId, Bank, Error, Transfer};
use shardpaxosbank::config::rules::HIGHEST_LEVEL;
use shardpaxosbank::internal::sim::workload::SplitMix64;

use crate::stored::reach_level;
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

/// Replaces the executable of a server: stops it in good order, and starts the new one.
pub(crate) fn upgrade(all: &mut Processes, server: usize) {
    all.stop(server);
    all.launch(server);
    all.listens(server);
}

#[cfg_attr(feature = "full", test)]
fn a_rolling_upgrade_loses_nothing_and_waits_for_every_server() {
    let mut all = Processes::builder().clusters(2).highest_level(0).start();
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
            assert_eq!(levels(&all, 1..=3), [0; 3], "S{server} is an old one");
            upgrade(&mut all, server);
            goes_on();
        }
        eventually("new rules", || (levels(&all, 1..=3) == [HIGHEST_LEVEL; 3]).then_some(()));
        goes_on();
        assert_eq!(levels(&all, 4..=6), [0; 3]);

        // A server that is away keeps its cluster at the old rules, which work as before.
        all.kill(6);
        goes_on();
        all.launch_with_level(6, 0);
        all.listens(6);
        for server in [4, 5] {
            upgrade(&mut all, server);
            goes_on();
        }
        all.kill(6);
        goes_on();
        assert_eq!(levels(&all, 4..=6), [0; 2]);
        all.launch(6);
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

    // An earlier release does not know these rules, whether its log contains them or other servers
    // send them.
    let needed =
        &*format!("this shard has rules of level {HIGHEST_LEVEL}, which this server does not support");
    all.kill(2);
    all.launch_with_level(2, 0);
    let why = all.refusal(2).expect("it cannot apply its log");
    assert!(why.contains(needed), "{why}");
    std::fs::remove_dir_all(all.place(2)).expect("its directory");
    all.launch_with_level(2, 0);
    all.listens(2);
    let ran = all.running[1].take().expect("it was launched").finish().with_code(1);
    assert!(ran.err.contains(needed) && !ran.err.contains("disk failed"), "{}", ran.err);
}

#[test]
fn named_accounts_wait_for_the_last_server_of_the_bank() {
    // A request waits for the level as long as a read would.
    let impatient = "[timeouts]\nread_timeout_ms = 500";
    let mut all = Processes::builder().clusters(2).highest_level(4).settings(impatient).start();
    reach_level(&all, 4);
    let [near, far] = [1, 2].map(|shard| name_in(&all, shard));
    // A slow machine may cause an error first, which a repetition under the same key overcomes.
    let answers = |all: &Processes, request: &str, beginning: &str| {
        let mut guest = Guest::of(all, 1);
        eventually(request, || guest.ask(request).starts_with(beginning).then_some(()));
    };
    let refusal = "-ERR a cluster still follows the rules of an older release, which does not know this request; \
        nothing was done, all of its servers must be up and run this release, and a held level needs `bank raise-level`";
    answers(&all, &format!("OPEN {near}"), refusal);
    answers(&all, "TRANSFER 1 11 1 KEY before", "+OK");

    for server in 1..=5 {
        upgrade(&mut all, server);
    }
    eventually("new rules", || (levels(&all, 1..=3) == [HIGHEST_LEVEL; 3]).then_some(()));
    let mut guest = Guest::of(&all, 1);
    let requests = [format!("BALANCE {far}"), format!("OPEN {near}")];
    eventually("two refusals", || requests.iter().all(|r| guest.ask(r).starts_with(refusal)).then_some(()));
    answers(&all, "TRANSFER 1 11 1 KEY between", "+OK");
    assert_eq!(levels(&all, 4..=6), [4; 3]);

    upgrade(&mut all, 6);
    for request in [
        format!("OPEN {near}"),
        format!("OPEN {far}"),
        format!("DEPOSIT {near} 50 KEY in"),
        format!("TRANSFER {near} {far} 20 KEY across"),
    ] {
        answers(&all, &request, "1");
    }
    answers(&all, &format!("BALANCE {far}"), ":20");
    answers(&all, "BALANCE 11", ":102");

    // The new gateway has never heard the level of D2.
    for server in 4..=6 {
        all.kill(server);
    }
    upgrade(&mut all, 1);
    answers(&all, &format!("DEPOSIT {near} 5 KEY alone"), "1");
    answers(&all, &format!("BALANCE {near}"), ":35");
    answers(&all, &format!("BALANCE {far}"), "-NOQUORUM");
}
