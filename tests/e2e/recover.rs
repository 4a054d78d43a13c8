//! `bank recover` after two of three disks are lost.

use std::fs;
use std::path::Path;

use shardpaxosbank::client::Bank;
use shardpaxosbank::ledger::{Account, Amount, EntryKind, Limit, Request, Selection};

use crate::local::Stops;
use crate::support::ports::base_port;
use crate::support::processes::{Processes, name_in};
use crate::support::{LIMIT, Running, bank, run, temp};

fn text(path: &Path) -> String {
    path.display().to_string()
}

#[test]
fn a_survivor_that_lags_gets_what_the_other_shard_knows() {
    let mut all = Processes::start_clusters(2, |text| text);
    let client = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    let [shop, payer] = [1, 2].map(|shard| name_in(&all, shard).parse::<Account>().expect("a name"));
    for account in [&shop, &payer] {
        client.execute(Request::open(account, Limit::ZERO)).expect("it opens");
    }
    client.execute(Request::deposit("first", &payer, Amount(100))).expect("a deposit");
    all.agree();
    all.stop(6);
    let order = Request::transfer("order", &payer, &shop, Amount(30)).memo("invoice 7");
    let stamp = client.execute(order.clone()).expect("a transfer");
    assert_eq!(client.account(&shop).expect("the outcome has arrived").balance, 30);
    drop(client);
    for server in [4, 5] {
        all.kill(server);
        fs::rename(all.place(server), all.dir.path().join(format!("lost-{server}"))).expect("a directory");
    }

    let (again, left) = (all.dir.path().join("again"), [1, 2, 3, 6].map(|server| text(&all.place(server))));
    let (config, to) = (all.path.clone(), text(&again));
    let recover =
        [&["recover", "--config", &config, "--to", &to][..], &left.each_ref().map(String::as_str)].concat();
    assert!(run(&recover).with_code(2).err.contains("still running: S1, S2, S3; stop all servers"));
    [1, 2, 3].into_iter().for_each(|server| all.stop(server));
    let without_survivor = run(&recover[..recover.len() - 1]).with_code(1).err;
    assert!(without_survivor.contains("D2: none of these directories has a state"), "{without_survivor}");
    let asked = run(&recover).with_code(2);
    assert!(asked.err.contains("nothing was written; answer yes") && !again.exists(), "{asked:?}");
    for part in ["D1: whole up to slot", "D2: reaches slot", "are lost", &format!("completed: {stamp} ")] {
        assert!(asked.out.contains(part), "{part}: {asked:?}");
    }
    run(&[&recover[..], &["--yes"]].concat()).with_code(0);

    let new_config = text(&again.join("cluster.toml"));
    let lost = text(&all.dir.path().join("lost-4"));
    let old_disk =
        Running::start(bank(&["node", "--config", &new_config, "--server", "S4", "--data-dir", &lost]));
    assert!(old_disk.finish().with_code(2).err.contains("cluster id"), "R1");
    let _stops = Stops(new_config.clone());
    run(&["up", &to]).with_code(0);
    let client = Bank::connect(&new_config).expect("a bank").with_timeout(LIMIT);
    assert_eq!(client.execute(order), Ok(stamp));
    let lines = client.statement(&payer, Selection::ALL).expect("a statement");
    let last = lines.last().expect("a line");
    assert_eq!((last.stamp, last.memo.as_str(), last.balance), (stamp, "invoice 7", Some(70)));
    let stream = client.journal(Selection::ALL.from(stamp)).expect("the stream");
    assert!(
        stream.iter().map(|entry| entry.kind).eq([EntryKind::Transfer, EntryKind::Restore]),
        "{stream:?}"
    );
    assert!(run(&["audit", &to]).with_code(0).out.contains("the books add up"));
}

#[test]
fn a_surviving_host_needs_no_certificate_of_an_operator() {
    let dir = temp();
    let [old, new] = ["old", "new"].map(|name| text(&dir.path().join(name)));
    run(&["init", &old, "--tls", "--clusters", "1", "--base-port", &base_port(3).to_string()]).with_code(0);
    for name in ["operator.crt", "operator.key", "ca.key"] {
        fs::remove_file(Path::new(&old).join("certificates").join(name)).expect("a file");
    }
    // The command gets as far as the directories, which no server has used.
    let said = run(&["recover", "--config", &old, &old, "--to", &new]).with_code(1).err;
    assert!(said.contains("D1: none of these directories has a state"), "{said}");
}
