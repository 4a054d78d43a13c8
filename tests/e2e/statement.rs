//! `HISTORY`: the last transfers of an account.

use shardpaxosbank::client::{AccountId, Bank, Movement, Transfer};

use crate::support::processes::{Guest, Processes};
use crate::support::{LIMIT, eventually, run};

const PAYER: AccountId = AccountId(1);

/// Amount, other account, balance, and the key as text.
fn line(movement: &Movement) -> (i64, u64, u64, Option<String>) {
    let key = movement.key.as_ref().map(|key| String::from_utf8_lossy(key).into_owned());
    (movement.amount, movement.other.0, movement.balance, key)
}

#[cfg_attr(feature = "full", test)]
fn a_statement_leads_back_to_the_first_balance() {
    let mut all = Processes::builder().clusters(2).settings("[keep]\nsnapshot_mib = 1").start();
    let bank = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    let session = bank.session().expect("a session");
    let pay = |from, to, amount| Transfer { from: AccountId(from), to: AccountId(to), amount };
    assert_eq!(
        bank.history(PAYER, 5).map(|found| (found.ends_early(), found.movements)),
        Ok((false, vec![]))
    );
    session.transfer(PAYER, AccountId(2), 10).expect("money");
    session.transfer(AccountId(11), PAYER, 4).expect("money");
    bank.transact("rent\n", &[pay(1, 12, 20)]).expect("money");
    // At one moment: the balance counts all of them.
    session.transaction(&[pay(1, 13, 7), pay(3, 1, 2)]).expect("money");
    bank.hold("table", pay(1, 2, 9), LIMIT).expect("money");
    bank.post("table", pay(1, 2, 5)).expect("money");
    bank.hold("later", pay(1, 2, 3), LIMIT).expect("money");
    let key = |text: &str| Some(text.to_string());
    let expected = [
        (-5, 2, 64, key("table")),
        (-7, 13, 69, None),
        (2, 3, 69, None),
        (-20, 12, 74, key("rent\n")),
        (4, 11, 94, None),
        (-10, 2, 90, None),
    ];
    let read = |count| {
        let found = bank.history(PAYER, count).expect("a statement");
        (found.movements.iter().map(line).collect::<Vec<_>>(), found.ends_early())
    };
    assert_eq!((read(100), read(2)), ((expected.to_vec(), false), (expected[..2].to_vec(), false)));

    // The same through any server, on the command line, and in a directory.
    let mut guest = Guest::of(&all, 5);
    guest.send("HISTORY 1 COUNT 1");
    let lines: Vec<String> = (0..7).map(|_| guest.line()).collect();
    assert_eq!(lines, ["*1", "*4", ":-5", ":2", "$5", "table", ":64"]);
    // More than the server reads at a time.
    for _ in 0..300 {
        guest.send("HISTORY 1 COUNT 1");
    }
    let mut next = || (0..7).map(|_| guest.line()).collect::<Vec<_>>();
    assert!((0..300).all(|_| next() == lines));
    assert!(guest.ask("HISTORY 1 COUNT 0").starts_with("-ERR COUNT is 1 to 1000"));
    assert!(guest.ask("HISTORY 99").starts_with("-UNKNOWNACCOUNT"));
    let table = run(&["client", "--config", &all.path, "history", "1"]).with_code(0).out;
    assert!(table.contains("-20") && table.contains("rent\\x0a"), "{table}");
    // S1 may lag, and its disk records only after a while that the last slots are decided.
    let listed = || run(&["log", &all.place(1).display().to_string(), "--account", "1"]);
    let filtered =
        eventually("the last transfer", || Some(listed()).filter(|ran| ran.out.contains("KEY table")));
    let filtered = filtered.with_code(0).out;
    assert_eq!(filtered.lines().count(), expected.len(), "{filtered}");
    assert!(filtered.contains("KEY rent\\x0a"), "{filtered}");

    // Many transfers of others, in batches that end in new segments and snapshots.
    let others: Vec<(_, Transfer)> =
        (0..4000).map(|n| (session.next_id().expect("an id"), pay(2 + n % 2, 4 + n % 7, 1))).collect();
    let other = bank.session().expect("a session");
    for some in others.chunks(500) {
        bank.repeat_all(some);
    }
    let rest = other.transfer(AccountId(4), PAYER, 1).expect("money");
    assert_eq!(read(2).0, [(1, 4, 65, None), expected[0].clone()]);
    assert_eq!(bank.history(PAYER, 1).map(|found| found.movements[0].id), Ok(rest.id));
    for server in 1..=3 {
        all.kill(server);
        all.launch(server);
        all.listens(server);
    }
    eventually("the same after a restart", || (read(3).0[1..] == expected[..2]).then_some(()));
}

/// The server keeps long replies for a client that reads them late, and refuses to promise more
/// than it can keep.
#[cfg_attr(feature = "full", test)]
fn long_statements_wait_for_their_reader() {
    const MAX_LINES: usize = 1000;
    let all = Processes::builder().start();
    let bank = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    let to_and_fro =
        [(1, 2), (2, 1)].map(|(from, to)| Transfer { from: AccountId(from), to: AccountId(to), amount: 1 });
    bank.transact("k".repeat(128), &to_and_fro.repeat(MAX_LINES / 2)).expect("money");
    let mut late = Guest::of(&all, 1);
    let mut other = Guest::of(&all, 1);
    let statements = 65_536 / MAX_LINES;
    // The requests arrive together, so that the server answers none before it has read the last.
    late.send(&vec!["HISTORY 1 COUNT 1000"; statements + 1].join("\r\n"));
    // The requests before this one have left by the time it is answered.
    assert_eq!(other.ask("HISTORY 1 COUNT 1"), "*1");
    for _ in 0..statements {
        assert_eq!(late.line(), format!("*{MAX_LINES}"));
        for _ in 0..6 * MAX_LINES {
            late.line();
        }
    }
    assert!(late.line().starts_with("-BUSY"));
}
