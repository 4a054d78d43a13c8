//! `bank grow`: more accounts for a bank that runs.

use shardpaxosbank::client::{AccountId, Bank, Error, Reason, Transfer};
use shardpaxosbank::config::rules::HIGHEST_LEVEL;

use crate::stored::reach_level;
use crate::support::processes::{Guest, Processes};
use crate::support::{LIMIT, put, run, typed};

/// Two clusters with ten accounts each: their first later accounts.
const FIRST: [AccountId; 2] = [AccountId(21), AccountId(20 + 1024 + 1)];

fn grow(all: &Processes, accounts: u64, code: i32) -> String {
    let ran = run(&["grow", "--config", &all.path, "--accounts", &accounts.to_string()]).with_code(code);
    ran.out + &ran.err
}

/// The command says at once that a cluster has no majority.
#[test]
fn a_bank_grows_only_with_all_of_its_clusters() {
    let mut all = Processes::builder().clusters(2).start();
    // A cluster that loses its majority sooner keeps rules without new accounts.
    reach_level(&all, HIGHEST_LEVEL);
    for server in 4..=5 {
        all.kill(server);
    }
    let said = grow(&all, 1100, 1);
    assert!(said.contains("no cluster got more accounts: C2 "), "{said}");
}

/// The first later accounts have 25 and 17 units, and there are 1100 in all.
fn sets_and_the_prompt_know_them(all: &Processes) {
    let text = "1,\"(21, 1045, 1)\",\"[S1, S2, S3, S4, S5, S6]\",,reshard\n,\"(1045, 21, 1)\"\n";
    let file = put(all.dir.path(), "later.csv", text);
    let ran = run(&["run", &file, "--config", &all.path, "--json"]).with_code(0);
    assert_eq!((&*ran.err, &ran.sets()[0]["modified"]["21"]["S1"]), ("", &25.into()));
    let said = typed(&["run", &file, "--config", &all.path], "balance 1100\nbalance 1101\nlog S4\n");
    assert!(said.contains("there is no account 1101; the accounts are 1 to 1100"), "{said}");
    assert!(said.contains("(1045, 1100, 3)") && said.contains("rent"), "{said}");
}

#[cfg_attr(feature = "full", test)]
fn new_accounts_work_for_everybody_and_stay() {
    let mut all = Processes::builder().clusters(2).start();
    // This program connects before the bank grows.
    let bank = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    let session = bank.session().expect("a session");
    let unknown = Error::Aborted { id: None, reason: Reason::UnknownAccount, is_final: false };
    assert_eq!(bank.balance(FIRST[1]), Err(unknown.clone()));
    assert!(session.transfer(AccountId(1), FIRST[0], 5).is_err_and(|e| e.is_definite()));

    let said = grow(&all, 1100, 0);
    assert!(said.contains("1100 accounts") && said.contains("1080 new ones have no money"), "{said}");
    assert!(grow(&all, 1100, 0).contains("the bank has 1100 accounts"));
    assert!(grow(&all, 1099, 2).contains("accounts cannot be removed"));
    assert!(grow(&all, 1 << 40, 2).contains("at most 100001100 now"));

    assert_eq!(FIRST.map(|account| bank.balance(account)), [Ok(0), Ok(0)]);
    let pay = |from, to, amount| Transfer { from, to, amount };
    session.transfer(AccountId(1), FIRST[0], 50).expect("money");
    session.transaction(&[pay(FIRST[0], FIRST[1], 20), pay(FIRST[0], AccountId(11), 5)]).expect("money");
    bank.transact("rent", &[pay(FIRST[1], AccountId(1100), 3)]).expect("money");
    assert_eq!(bank.balance(AccountId(1101)), Err(unknown));
    let balances = ["BALANCE 21", "BALANCE 1045", "BALANCE 1100", "BALANCE 1101"];
    let expected = [":25", ":17", ":3", "-UNKNOWNACCOUNT "];
    for server in [1, 6] {
        let mut guest = Guest::of(&all, server);
        for (request, expected) in balances.iter().zip(expected) {
            assert!(guest.ask(request).starts_with(expected), "S{server}: {request}");
        }
    }
    sets_and_the_prompt_know_them(&all);
    let status = run(&["status", "--config", &all.path]).with_code(0).out;
    assert!(status.contains("1 to 10, and 1024 later ones"), "{status}");
    assert!(status.contains("11 to 20, and 56 later ones"), "{status}");

    // The disks remember them, and so does a copy.
    for server in 1..=6 {
        all.kill(server);
    }
    let [copy, restored] = ["copy", "restored"].map(|name| all.dir.path().join(name).display().to_string());
    let dirs: Vec<String> = (1..=6).map(|server| all.place(server).display().to_string()).collect();
    let dirs = dirs.iter().map(String::as_str);
    run(&["backup"].into_iter().chain(dirs).chain(["--to", &copy]).collect::<Vec<_>>()).with_code(0);
    run(&["restore", &copy, "--to", &restored]).with_code(0);
    let text = "1,(21)\n,(1045)\n,(1100)\n,(1101)\n2,\"(21, 1045, 5)\",,,reshard\n3,(1045)\n,LF\n";
    let file = put(all.dir.path(), "reads.csv", text);
    let shape = ["--clusters", "2", "--accounts", "20", "--balance", "100", "--data-dir", &restored];
    let ran = run(&[&["run", &file, "--json"], &shape[..]].concat()).with_code(0);
    let results = ran.sets()[0]["results"].clone();
    let read: Vec<Option<u64>> = (0..4).map(|row| results[row]["balance"].as_u64()).collect();
    assert_eq!(read, [Some(25), Some(17), Some(3), None], "{results}");
    assert!(ran.err.contains("names account 1101, which is not among 1 to 1100"), "{}", ran.err);
    let second = &ran.sets()[1];
    assert_eq!(second["results"][0]["scope"], "cross-shard", "{second}");
    assert_eq!(
        (&second["modified"]["21"]["S1"], &second["modified"]["1045"]["S4"]),
        (&20.into(), &22.into())
    );
    assert_eq!(second["reshard"]["moves"].as_array().map(Vec::len), Some(1), "{second}");
    let failed = &ran.sets()[2]["results"][1]["server"];
    assert!(["S4", "S5", "S6"].iter().any(|server| failed == server), "the account is in C2: {failed}");
    let offline = [&["run", &*file], &shape[..]].concat();
    let said = typed(&offline, "balance 1100\nbalance 1101\nlog S1\n");
    assert!(said.contains("there is no account 1101; the accounts are 1 to 1100"), "{said}");
    assert!(said.contains("(21, 1045, 5)"), "{said}");

    for server in 1..=6 {
        all.launch(server);
    }
    for server in 1..=6 {
        all.listens(server);
    }
    assert_eq!(FIRST.map(|account| bank.balance(account)), [Ok(25), Ok(17)]);
    all.agree();
}
