//! Programs that use the client library with real processes.

use std::assert_matches;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use shardpaxosbank::client::config_file;
use shardpaxosbank::client::{AccountId, Bank, Error, Found, Reason, Receipt, Transfer, TxnId};
use shardpaxosbank::internal::coordinator::{self, Op};
use shardpaxosbank::internal::relay::Relay;
use shardpaxosbank::ledger::{
    Account, Amount, Cause, Direction, Invalid, Limit, NamedTransfer, Request, Stamp, State,
};
use shardpaxosbank::types::NodeId;

use crate::support::ports::free_ports;
use crate::support::processes::{Processes, config_text};
use crate::support::{LIMIT, eventually, put, run, temp};

type Outcome = Result<Receipt, Error>;

/// Connects with a timeout that suits a busy machine.
fn connect(all: &Processes) -> Bank {
    Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT)
}

fn transfer(from: u64, to: u64, amount: i64) -> Transfer {
    Transfer { from: AccountId(from), to: AccountId(to), amount }
}

fn balances(bank: &Bank) -> Vec<u64> {
    (1..=bank.accounts()).map(|account| bank.balance(AccountId(account)).expect("a balance")).collect()
}

/// The expected balance: 100 units, and the effects of these transfers.
fn expected(account: u64, done: impl Iterator<Item = Transfer>) -> u64 {
    let moved: i64 = done
        .map(|t| t.amount * (i64::from(t.to == AccountId(account)) - i64::from(t.from == AccountId(account))))
        .sum();
    (100 + moved) as u64
}

#[cfg_attr(feature = "full", test)]
fn several_transfers_take_effect_together() {
    let all = Processes::builder().clusters(3).start();
    let bank = connect(&all);
    let session = bank.session().expect("a session");
    let payroll: Vec<Transfer> = (2..=30).map(|to| transfer(1, to, 3)).collect();
    let paid = session.transaction(&payroll).expect("29 times 3 units");
    assert_eq!((balances(&bank)[0], balances(&bank)[29]), (13, 103));
    assert_eq!(bank.repeat_transaction(paid.id, &payroll), Ok(paid), "a repetition changes nothing");
    assert_eq!(bank.look_up(paid.id), Ok(Found::Committed));
    assert_eq!(balances(&bank)[0], 13);
    // The id stands for the whole list.
    let other = bank.repeat_transaction(paid.id, &payroll[1..]).expect_err("another list");
    assert_eq!(other, Error::Aborted { id: Some(paid.id), reason: Reason::IdReused, is_final: false });
    let refused = session.transaction(&payroll).expect_err("there are 13 units left");
    assert_matches!(refused, Error::Aborted { reason: Reason::InsufficientBalance, .. }, "{refused}");
    assert_eq!(balances(&bank), [vec![13], vec![103; 29]].concat());
    for transfers in [0, 1001] {
        let senseless = session.transaction(&vec![payroll[0]; transfers]);
        assert_eq!(senseless, Err(Error::TransactionSize { transfers }));
    }
}

/// Programs on different servers use one key, and the money moves once.
#[cfg_attr(feature = "full", test)]
fn keys_need_no_session() {
    let mut all = Processes::builder().clusters(3).start();
    let bank = connect(&all);
    let payment = [transfer(1, 11, 7), transfer(2, 21, 7)];
    let payers: Vec<_> = (0..4)
        .map(|_| {
            let other = connect(&all);
            std::thread::spawn(move || other.transact("order-4711", &payment))
        })
        .collect();
    for payer in payers {
        assert_eq!(payer.join().expect("no panic"), Ok(()));
    }
    assert_eq!(bank.transact("order-4711", &payment), Ok(()));
    assert_eq!([1, 2, 11, 21].map(|account| balances(&bank)[account - 1]), [93, 93, 107, 107]);
    let refused = |reason| Err(Error::Aborted { id: None, reason, is_final: true });
    assert_eq!(bank.transact("order-4711", &payment[..1]), refused(Reason::IdReused));
    assert_eq!(bank.transact("too-much", &[transfer(1, 2, 94)]), refused(Reason::InsufficientBalance));
    assert_eq!(bank.transact("too-much", &[transfer(1, 2, 93)]), refused(Reason::IdReused));
    assert_eq!(bank.transact("order-4712", &[transfer(1, 2, 93)]), Ok(()));
    assert_eq!(bank.transact("", &payment), Err(Error::KeyLength { bytes: 0 }));
    assert_eq!(bank.transact("a", &[]), Err(Error::TransactionSize { transfers: 0 }));

    // The servers know them after a restart, whichever program asks.
    for server in 1..=3 {
        all.kill(server);
    }
    for server in 1..=3 {
        all.launch(server);
    }
    for server in 1..=3 {
        all.listens(server);
    }
    all.begins();
    run(&["client", "--config", &all.path, "transfer", "1", "2", "93", "--key", "order-4712"]).with_code(0);
    let said = crate::resp::talk(&all.client_address(5), b"TRANSFER 1 2 93 KEY order-4712\r\n");
    assert_eq!(said, "+OK\r\n");
    assert_eq!(balances(&bank)[..2], [0, 186]);
}

#[cfg_attr(feature = "full", test)]
fn money_can_be_reserved_first() {
    let all = Processes::builder().clusters(3).start();
    let bank = connect(&all);
    // D2 remembers a key, so its time passes from now on.
    assert_eq!(bank.transact("order-0", &[transfer(12, 13, 1)]), Ok(()));
    let dinner = transfer(1, 11, 60);
    let minute = Duration::from_secs(60);
    assert_eq!(bank.hold("table-4", dinner, minute), Ok(()));
    let money = bank.full_balance(AccountId(1)).expect("a balance");
    assert_eq!((money.balance, money.reserved), (40, 60));
    let refused = Err(Error::Aborted { id: None, reason: Reason::InsufficientBalance, is_final: true });
    assert_eq!(bank.transact("order-1", &[transfer(1, 2, 41)]), refused);
    assert_eq!(bank.post("table-4", transfer(1, 11, 55)), Ok(()));
    assert_eq!((balances(&bank)[0], balances(&bank)[10]), (45, 155));
    assert_eq!(bank.void("table-5", AccountId(1)), Err(Error::NotReserved));
    // The bank gives the money back by itself.
    assert_eq!(bank.hold("table-6", transfer(1, 11, 45), Duration::from_secs(1)), Ok(()));
    eventually("the end of its time", || (balances(&bank)[0] == 45).then_some(()));
    // The time begins with the request, however long the shard was idle.
    let begun = Instant::now();
    let second = Duration::from_secs(1);
    assert_eq!(bank.hold("table-7", transfer(13, 1, 10), second), Ok(()));
    let reserved = bank.full_balance(AccountId(13)).expect("a balance").reserved;
    match (reserved, bank.void("table-7", AccountId(13))) {
        (10, Ok(())) => {}
        (0 | 10, Err(Error::NotReserved)) => assert!(begun.elapsed() > second / 2, "it has ended early"),
        other => panic!("{other:?}"),
    }

    let mut guest = crate::support::processes::Guest::of(&all, 7);
    assert_eq!(guest.ask("HOLD 1 2 5 KEY table-7 TTL 60"), "+OK");
    assert_eq!([guest.ask("BALANCE 1 FULL"), guest.line(), guest.line()], ["*2", ":40", ":5"]);
    run(&["client", "--config", &all.path, "void", "1", "--key", "table-7"]).with_code(0);
    assert_eq!(guest.ask("BALANCE 1"), ":45");
    let said = guest.ask("POST 1 2 5 KEY table-7");
    assert!(said.starts_with("-NOHOLD "), "{said}");
    assert_eq!(balances(&bank).iter().sum::<u64>(), 3000);
}

#[test]
fn transfers_within_and_across_shards() {
    let all = Processes::builder().clusters(3).start();
    let bank = connect(&all);
    assert_eq!(bank.accounts(), 30);
    let session = bank.session().expect("a session");
    let first = session.transfer(AccountId(1), AccountId(2), 5).expect("within a shard");
    let second = session.transfer(AccountId(1), AccountId(21), 7).expect("across shards");
    assert_eq!((first.id.session, first.id.seq + 1), (second.id.session, second.id.seq));
    assert_eq!((balances(&bank)[0], balances(&bank)[20]), (88, 107));
    for (from, to, amount, reason) in [
        (1, 21, 1_000, Reason::InsufficientBalance),
        (1, 1, 1, Reason::SameAccount),
        (1, 31, 1, Reason::UnknownAccount),
        (1, 2, 0, Reason::InvalidAmount),
    ] {
        let said = session.transfer(AccountId(from), AccountId(to), amount).expect_err("senseless");
        assert!(
            said.is_definite() && matches!(said, Error::Aborted { reason: r, .. } if r == reason),
            "{said}"
        );
    }
    let nobody = bank.balance(AccountId(31)).expect_err("no such account");
    assert_eq!(nobody, Error::Aborted { id: None, reason: Reason::UnknownAccount, is_final: false });

    // An id belongs to one transfer for ever.
    assert_eq!(bank.repeat(second.id, transfer(1, 21, 7)), Ok(second));
    let other = bank.repeat(second.id, transfer(1, 21, 8));
    assert_eq!(other, Err(Error::Aborted { id: Some(second.id), reason: Reason::IdReused, is_final: false }));
    let none = TxnId { seq: 4097, ..second.id };
    assert_eq!(bank.repeat(none, transfer(1, 21, 7)), Err(Error::NoSuchId { id: none }));
    assert_eq!(balances(&bank).iter().sum::<u64>(), 3_000);
}

#[cfg_attr(feature = "full", test)]
fn threads_share_a_session_and_none_gets_the_ids_of_another() {
    let all = Processes::builder().clusters(3).start();
    let session = connect(&all).session().expect("a session");
    let ids = std::thread::scope(|scope| {
        let work = |n: u64| {
            let session = session.clone();
            move || -> Vec<TxnId> {
                let one = |_| session.transfer(AccountId(n), AccountId(20 + n), 1).expect("nobody's else").id;
                (0..20).map(one).collect()
            }
        };
        let threads: Vec<_> = (1..=4).map(|n| scope.spawn(work(n))).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("no panic")).collect::<Vec<_>>()
    });
    let distinct: std::collections::BTreeSet<&TxnId> = ids.iter().collect();
    assert_eq!((ids.len(), distinct.len()), (80, 80));
    let after = balances(&connect(&all));
    assert!((0..4).all(|n| after[n] == 80 && after[20 + n] == 120), "{after:?}");
}

/// The batch has more transfers than a session has ids, and must have the same result as its
/// transfers one after the other.
#[cfg_attr(feature = "full", test)]
fn a_batch_ends_as_if_one_came_after_the_other() {
    let all = Processes::builder().clusters(3).start();
    let bank = connect(&all);
    let session = bank.session().expect("a session");
    // The second transfer spends the money of the first, and the third amount is more than anybody
    // has.
    let chain = [transfer(1, 11, 100), transfer(11, 21, 200), transfer(1, 2, 1), transfer(21, 1, 300)];
    let outcomes = session.batch(&chain).expect("ids");
    let committed: Vec<bool> = outcomes.iter().map(Result::is_ok).collect();
    assert_eq!(committed, [true, true, false, true], "{outcomes:?}");
    let numbers = outcomes.iter().map(|o| o.as_ref().map_or_else(Error::id, |r| Some(r.id)).map(|id| id.seq));
    assert_eq!(numbers.collect::<Vec<_>>(), [Some(1), Some(2), Some(3), Some(4)]);

    let many: Vec<Transfer> =
        (0..4_500).map(|n| transfer(3 + n % 7, 23 + n % 7, 1 - 2 * (n as i64 % 2))).collect();
    let ids = session.next_ids(many.len()).expect("ids");
    assert_ne!(ids[0].session, ids[4_499].session, "one that follows by itself");
    let orders: Vec<(TxnId, Transfer)> = ids.into_iter().zip(many).collect();
    let outcomes = session.submit_all(&orders);
    for ((id, order), outcome) in orders.iter().zip(&outcomes) {
        match outcome {
            Ok(receipt) => assert!(receipt.id == *id && order.amount == 1),
            Err(Error::Aborted { id: Some(said), reason, .. }) => {
                let why = if order.amount < 1 { Reason::InvalidAmount } else { Reason::InsufficientBalance };
                assert_eq!((said, *reason), (id, why));
            }
            Err(e) => panic!("{e}"),
        }
    }
    let done = || orders.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok()).map(|((_, t), _)| *t);
    let after = balances(&bank);
    for account in (3..10).chain(23..30) {
        assert_eq!(after[account as usize - 1], expected(account, done()), "account {account}");
    }
    assert_eq!(session.batch(&[]).expect("nothing"), []);
}

/// The leaders of two clusters are killed while a batch is under way. Each transfer must take
/// effect once or not at all, as its client is told.
#[cfg_attr(feature = "full", test)]
fn a_batch_outlives_its_leaders() {
    let mut all = Processes::builder().clusters(3).balance(1000000).start();
    let bank = connect(&all);
    let session = bank.session().expect("a session");
    // Without shared accounts, all transfers would finish before the servers are killed.
    let orders: Vec<Transfer> = (0..3_000)
        .map(|n| {
            if n % 3 == 0 {
                transfer(1 + n % 10, 1 + (n + 1) % 10, 3)
            } else {
                transfer(1 + n % 30, 1 + (n + 11) % 30, 1)
            }
        })
        .collect();
    let leaders = [all.leader(1..=3), all.leader(4..=6)];
    let outcomes = std::thread::scope(|scope| {
        let batch = scope.spawn(|| session.batch(&orders).expect("ids"));
        for leader in leaders {
            let begun = all.status(leader).expect("it runs").applied;
            eventually("some of it is done", || {
                all.status(leader).filter(|s| s.applied.0 > begun.0 + 20 || batch.is_finished())
            });
            assert!(!batch.is_finished(), "the batch ended before S{leader} died");
            all.kill(leader);
        }
        batch.join().expect("no panic")
    });
    for leader in leaders {
        all.launch(leader);
        all.listens(leader);
    }
    let done: Vec<Transfer> =
        orders.iter().zip(&outcomes).filter(|(_, o)| o.is_ok()).map(|(t, _)| *t).collect();
    for outcome in &outcomes {
        // A cluster without a leader may seem to lack a majority. A fence may then rule out a
        // transfer for good.
        let fits = matches!(outcome, Ok(_) | Err(Error::Aborted { reason: Reason::NoQuorum, .. }));
        assert!(fits, "{outcome:?}");
    }
    assert!(done.len() > orders.len() / 2, "{} of {} committed", done.len(), orders.len());
    let after = balances(&bank);
    for account in 1..=30 {
        assert_eq!(
            after[account as usize - 1],
            999_900 + expected(account, done.iter().copied()),
            "account {account}"
        );
    }
    assert_eq!(after.iter().sum::<u64>(), 30_000_000);
    all.agree();

    // Another program looks up the ids and repeats all transfers, which changes nothing.
    let ids: Vec<TxnId> =
        outcomes.iter().map(|o| o.as_ref().map_or_else(|e| e.id().expect("an id"), |r| r.id)).collect();
    let later = connect(&all);
    for (id, outcome) in ids.iter().zip(&outcomes).step_by(100) {
        let found = later.look_up(*id).expect("an answer");
        assert_eq!(found == Found::Committed, outcome.is_ok(), "{id}: {found}, not {outcome:?}");
    }
    let again: Vec<Outcome> = later.repeat_all(&ids.into_iter().zip(orders).collect::<Vec<_>>());
    assert!(again == outcomes, "a definite answer stays");
    assert_eq!(balances(&later), after);
}

/// The program's gateway is killed in the middle of a batch, and the next one hangs. Each transfer
/// shares an account with the one before it, so it would abort if that one's locks remained.
#[cfg_attr(feature = "full", test)]
fn a_batch_outlives_its_gateways() {
    let mut all = Processes::builder().clusters(3).settings("locks = \"exclusive\"").start();
    let bank = connect(&all);
    let session = bank.session().expect("a session");
    let orders: Vec<Transfer> = (0..150).map(|n| transfer(1 + n % 3 * 10, 1 + (n + 1) % 3 * 10, 1)).collect();
    // Finds the server that has carried out a transfer.
    let gateway = |all: &Processes, except| {
        let serves = |s: &usize| all.status(*s).is_some_and(|s| s.metrics.served.across.count() > 0);
        eventually("a gateway", || (1..=9).filter(|s| *s != except).find(serves))
    };
    let signal = |all: &Processes, server: usize, signal| {
        all.running[server - 1].as_ref().expect("it runs").signal(signal);
    };
    let outcomes = std::thread::scope(|scope| {
        let batch = scope.spawn(|| session.batch(&orders).expect("ids"));
        let first = gateway(&all, 0);
        all.kill(first);
        // If the batch has ended by now, this transfer reveals the next gateway.
        session.transfer(AccountId(2), AccountId(12), 101).expect_err("there are 100 units");
        let second = gateway(&all, first);
        all.launch(first);
        all.listens(first);
        signal(&all, second, libc::SIGSTOP);
        // This call finds the gateway silent even if the batch has ended by now.
        bank.balance(AccountId(1)).expect("another server answers");
        let outcomes = batch.join().expect("no panic");
        signal(&all, second, libc::SIGCONT);
        outcomes
    });
    for outcome in &outcomes {
        // The recoverers may fence a transfer that a gateway has left half done.
        assert_matches!(outcome, Ok(_) | Err(Error::Aborted { reason: Reason::NoQuorum, .. }));
    }
    let done = || orders.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok()).map(|(t, _)| *t);
    assert_eq!(balances(&bank), (1..=30).map(|account| expected(account, done())).collect::<Vec<_>>());
}

#[cfg_attr(feature = "full", test)]
fn a_program_leaves_a_server_that_is_disconnected_from_the_others() {
    let mut all = Processes::builder().start();
    let context = config_file::load(all.path.as_ref()).expect("a sound configuration").context;
    // S1 starts again with wrong addresses of the other servers.
    let mut ports = free_ports(3);
    ports[0] = context.addresses[&NodeId(1)].client.port();
    all.kill(1);
    all.path = put(all.dir.path(), "wrong.toml", &config_text(1, &ports));
    all.launch(1);
    all.listens(1);
    let relay = Relay::start_at(&context, [1, 2, 3].map(NodeId).into()).expect("a thread");
    let open = || relay.ask(Op::Open, LIMIT).expect("a reply").outcome;
    eventually("another server answers", || {
        matches!(open(), coordinator::Outcome::Control(coordinator::ControlOutcome::Opened(_))).then_some(())
    });
}

#[cfg_attr(feature = "full", test)]
fn without_a_majority_the_error_has_the_id_and_a_repetition_the_answer() {
    let mut all = Processes::builder().clusters(3).start();
    let bank = connect(&all);
    let session = bank.session().expect("a session");
    // The outcome of this transfer is known before the servers fail.
    let first = session.transfer(AccountId(2), AccountId(22), 1).expect("all are up");
    all.kill(1);
    all.kill(2);
    let hasty = session.with_timeout(Duration::from_secs(3));
    let begun = Instant::now();
    let order = transfer(1, 21, 5);
    let said = hasty.transfer(order.from, order.to, order.amount).expect_err("no majority");
    assert!(begun.elapsed() < LIMIT / 4, "{:?}", begun.elapsed());
    let Error::Unknown { id, refusal: None } = said else { panic!("{said:?}") };
    assert!(!said.is_definite() && said.to_string().contains(&id.to_string()), "{said}");
    let hasty = bank.with_timeout(Duration::from_secs(1));
    let said = [hasty.look_up(id).err(), hasty.balance(AccountId(1)).err()];
    assert!(said.iter().all(|e| matches!(e, Some(Error::Unavailable { .. }))), "{said:?}");
    // The other clusters still work, and issue sessions.
    let elsewhere = bank.session().expect("a session of another shard");
    elsewhere.transfer(AccountId(11), AccountId(22), 1).expect("both have a majority");

    all.launch(1);
    all.listens(1);
    let told = bank.repeat(id, order);
    let moved = match &told {
        Ok(receipt) => u64::from(receipt.id == id) * 5,
        // An attempt had reached one cluster, which then fenced the transfer.
        Err(Error::Aborted { reason: Reason::NoQuorum, .. }) => 0,
        Err(e) => panic!("{e}"),
    };
    let later = connect(&all);
    assert_eq!(later.repeat(id, order), told, "a definite answer stays");
    assert_eq!((balances(&later)[0], balances(&later)[20]), (100 - moved, 100 + moved));
    assert_eq!(later.look_up(first.id), Ok(Found::Committed));
    assert_eq!(later.look_up(TxnId { seq: 99, ..id }), Ok(Found::NeverSeen));
}

/// Without any servers, calls return in time. The outcome of a transfer is unknown even if it was
/// never sent.
#[test]
fn a_bank_without_servers_keeps_nobody_waiting() {
    let place = temp();
    let path = put(place.path(), "cluster.toml", &config_text(1, &free_ports(3)));
    let begun = Instant::now();
    let bank = Bank::connect(path).expect("servers may come later").with_timeout(Duration::from_millis(300));
    let said = [bank.session().err(), bank.balance(AccountId(1)).err()];
    assert!(said.iter().all(|e| matches!(e, Some(Error::Unavailable { .. }))), "{said:?}");
    let id = "D1-1:1".parse().expect("an id");
    assert_eq!(bank.repeat(id, transfer(1, 2, 1)), Err(Error::Unknown { id, refusal: None }));
    drop(bank);
    assert!(begun.elapsed() < LIMIT / 4, "{:?}", begun.elapsed());
}

#[test]
fn what_a_configuration_lacks_is_named() {
    let all = Processes::builder().start();
    let text = std::fs::read_to_string(&all.path).expect("a file");
    let refused = |name: &str, text: &str| {
        Bank::connect(put(all.dir.path(), name, text)).err().expect("it does not fit")
    };
    let said = refused("other.toml", &text.replace("accounts = 10", "accounts = 11"));
    assert_matches!(&said, Error::Refused(why) if why.contains('S') && why.contains("accounts"));
    let said = refused("bad.toml", "clusters = 3");
    assert_matches!(&said, Error::Config(why) if why.contains("bad.toml"));
    let said = Bank::connect("nowhere.toml").err().expect("no file");
    assert_matches!(&said, Error::Config(why) if why.contains("nowhere.toml"));
}

/// Sessions expire soon here. An idle session is replaced by a new one, and its ids are reported as
/// too old. The timeout of the servers counts, whatever the program's configuration says.
#[cfg_attr(feature = "full", test)]
fn an_idle_session_is_followed_by_another_one() {
    let all = Processes::builder().settings("[timeouts]\nsession_idle_timeout_ms = 10000").start();
    let text = std::fs::read_to_string(&all.path).expect("the configuration");
    let own = put(all.dir.path(), "own.toml", &text.replace("timeout_ms = 10000", "timeout_ms = 0"));
    let bank = Bank::connect(own).expect("the bank").with_timeout(LIMIT);
    let session = bank.session().expect("a session");
    let first = session.transfer(AccountId(1), AccountId(2), 1).expect("an open session").id;
    let kept = session.next_id().expect("an id");
    eventually("the session expires", || (bank.look_up(first) == Ok(Found::Finished)).then_some(()));
    let said = bank.repeat(kept, transfer(1, 2, 1)).expect_err("it is too old");
    assert_matches!(said, Error::SessionExpired { id, .. } if id == kept);
    let next = session.transfer(AccountId(1), AccountId(2), 1).expect("another one").id;
    assert_ne!(next.session, first.session);
    assert_eq!(balances(&bank)[..2], [98, 102]);
}

fn named(name: &str) -> Account {
    name.parse().expect("a name")
}

#[test]
fn independent_requests_have_results_of_their_own() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let bank = connect(&all);
    let shop = named("shop/EUR");
    let customers: Vec<Account> = (0..300).map(|n| named(&format!("customer:{n}/EUR"))).collect();
    let opened = bank.execute_all(customers.iter().chain([&shop]).map(|new| Request::open(new, Limit::ZERO)));
    let deposits = || customers.iter().zip(0..).map(|(to, n)| Request::deposit("welcome", to, Amount(n)));
    let deposited = bank.execute_all(deposits());
    assert_eq!(deposited[0], Err(Error::Invalid(Invalid::ZeroAmount)));
    assert_eq!(bank.execute_all(deposits()), deposited, "repetitions get their first stamps");
    let paid =
        bank.execute_all(customers.iter().map(|from| Request::transfer("fee", from, &shop, Amount(100))));
    for (result, account) in paid.iter().zip(&customers).take(100) {
        assert_eq!(*result, Err(declined(Cause::Insufficient, account, true)));
    }
    let done = opened.iter().chain(&deposited[1..]).chain(&paid[100..]);
    let stamps: BTreeSet<Stamp> = done.map(|result| result.clone().expect("a stamp")).collect();
    assert_eq!(stamps.len(), 301 + 299 + 200, "stamps are unique");
    assert!((100..300).all(|n| deposited[n].as_ref().ok() < paid[n].as_ref().ok()), "money comes first");
    let info = bank.account(&shop).expect("an account");
    assert_eq!((info.balance, Ok(info.opened)), (20_000, opened[300].clone()));
    assert_eq!(bank.account(&shop.world()).expect("it always exists").balance, -299 * 300 / 2);
    assert_eq!(bank.execute_all([]), []);
}

fn declined(cause: Cause, account: &Account, is_final: bool) -> Error {
    Error::Declined { cause, account: account.clone(), is_final, difference: None }
}

#[test]
fn a_refusal_names_its_cause_and_the_account() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let bank = connect(&all);
    let [alice, shop, full, frozen, closed, nobody] =
        ["alice/EUR", "shop/EUR", "full/EUR", "frozen/EUR", "closed/EUR", "nobody/EUR"].map(named);
    let opens = [&alice, &shop, &full, &frozen, &closed].map(|account| Request::open(account, Limit::ZERO));
    for request in opens.into_iter().chain([
        Request::deposit("used", &alice, Amount(10)),
        Request::deposit("used", &full, Amount::MAX),
        Request::hold("held", &alice, &shop, Amount(4), LIMIT * 10),
        Request::cancel("cancelled", &alice),
        Request::freeze(&frozen, Direction::In),
        Request::close(&closed),
    ]) {
        bank.execute(request).expect("a stamp");
    }
    let pay = |key| Request::transfer(key, &alice, &shop, Amount(1));
    for (request, cause, account) in [
        (pay("cancelled"), Cause::Cancelled, &alice),
        (pay("used"), Cause::KeyReused, &alice),
        (Request::void("new", &alice), Cause::NotReserved, &alice),
        (pay("nobody").and_transfer(&shop, &nobody, Amount(1)), Cause::UnknownAccount, &nobody),
        (Request::open(&shop, Limit::NONE), Cause::Exists, &shop),
        (pay("closed").and_transfer(&shop, &closed, Amount(1)), Cause::Closed, &closed),
        (pay("frozen").and_transfer(&shop, &frozen, Amount(1)), Cause::Frozen, &frozen),
        (Request::close(&alice), Cause::NotEmpty, &alice),
        (pay("alice").and_transfer(&shop, &alice, Amount(2)), Cause::Insufficient, &shop),
        (pay("full").and_transfer(&shop, &full, Amount(1)), Cause::Overflow, &full),
    ] {
        assert_eq!(bank.execute(request), Err(declined(cause, account, cause != Cause::Exists)));
    }
    assert_eq!(bank.account(&nobody), Err(declined(Cause::UnknownAccount, &nobody, false)));
    let too_many = Request::transact("new", &alice, vec![NamedTransfer::new(&alice, &shop, Amount(1)); 1001]);
    assert_eq!(bank.execute(too_many), Err(Invalid::TransactionSize { transfers: 1001 }.into()));
    let info = bank.account(&alice).expect("an account");
    assert_eq!((info.balance, info.reserved, info.available(), info.state), (10, 4, 6, State::Open));
}

#[test]
fn a_numbered_account_owns_the_key_of_a_transaction_or_rules_it_out() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let bank = connect(&all);
    let reused = Err(Error::Aborted { id: None, reason: Reason::IdReused, is_final: true });
    let refund = [transfer(11, 21, 30), transfer(1, 11, 2)];
    let capture = [transfer(2, 12, 8), transfer(12, 22, 1)];
    bank.hold("order", transfer(2, 12, 10), LIMIT * 10).expect("a reservation");
    for _ in 0..2 {
        assert_eq!(bank.transact_for(AccountId(11), "refund", &refund), Ok(()));
        assert_eq!(bank.post_all("order", &capture), Ok(()));
        assert_eq!(bank.cancel("lost", AccountId(3)), Ok(()));
    }
    // Without its fee, the refund has another lowest payer, and still meets its key.
    assert_eq!(bank.transact_for(AccountId(11), "refund", &refund[..1]), reused);
    assert_eq!(bank.cancel("refund", AccountId(11)), reused);
    assert_eq!(bank.transact("lost", &[transfer(3, 13, 5)]), Err(Error::Cancelled));
    assert_eq!(bank.post_all("other", &capture), Err(Error::NotReserved));
    assert_eq!(bank.transact_for(AccountId(21), "new", &refund), Err(Invalid::NoPayer("21".into()).into()));
    let after = |account| expected(account, refund.into_iter().chain(capture));
    assert_eq!(balances(&bank), (1..=30).map(after).collect::<Vec<_>>());
}
