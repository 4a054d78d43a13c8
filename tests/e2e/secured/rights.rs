//! The right `treasury`, and users who are bound to patterns of names.

use std::assert_matches;
use std::collections::BTreeSet;
use std::io::{BufRead, Write};

use shardpaxosbank::client::{AccountId, Error};
use shardpaxosbank::internal::admin::command::{AdminCommand, AdminReport};
use shardpaxosbank::internal::admin::connection;
use shardpaxosbank::internal::bank::command::{self, Command};
use shardpaxosbank::internal::coordinator::{Op, Outcome, WriteOutcome};
use shardpaxosbank::internal::relay::Relay;
use shardpaxosbank::internal::wal::{FileDisk, survey};
use shardpaxosbank::ledger::{Account, Amount, Direction, Limit, Request, State};
use shardpaxosbank::types::NodeId;

use super::secrets::{command, stopped};
use super::{Encrypted, add_user, config_of, connect, launch, with_pages};
use crate::import::old_lines;
use crate::support::processes::Processes;
use crate::support::programs::tool;
use crate::support::{LIMIT, Running, bank, eventually, put};
use crate::typed_requests::script;

/// Adds four users with the role transfer, and starts the servers.
fn start(mut all: Processes) -> Processes {
    for user in ["app --names alice/*", "hook --names world/EUR --treasury", "shop --accounts 1-3", "plain"] {
        command(&all, &format!("user add --role transfer {user}")).with_code(0);
    }
    launch(&mut all);
    all
}

/// The key and the user of each request for named accounts in the log of S1.
fn recorded(all: &Processes) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let surveyed = survey(&FileDisk::open_read_only(all.place(1)), |seen| {
        let value = if matches!(seen.kind, "accept" | "learn") { seen.payload } else { &[] };
        for block in command::blocks(value) {
            let Ok(Command::Ledger(block)) = block else { continue };
            for entry in block.entries().filter(|entry| !entry.key.is_empty()) {
                found.insert(format!("{} by {}", entry.key.escape_ascii(), entry.user.escape_ascii()));
            }
        }
    });
    surveyed.expect("a log");
    found
}

#[test]
fn programs_and_redis_clients_get_their_rights_and_the_log_names_them() {
    let all = start(stopped());
    let [alice, bob, world] =
        &["alice/EUR", "bob/EUR", "world/EUR"].map(|name| name.parse().expect("a name"));
    let [app, hook, shop, plain] = ["app", "hook", "shop", "plain"].map(|user| connect(&all, user));
    app.execute(Request::open(alice, Limit::ZERO)).expect("its own account");
    plain.execute(Request::open(bob, Limit::ZERO)).expect("an unbound user opens any account");
    hook.execute(Request::deposit("in", alice, Amount(50))).expect("the treasury uses any key");
    app.execute(Request::transfer("pay", alice, bob, Amount(5))).expect("its own money");
    for (bank, request, why) in [
        (&plain, Request::deposit("no", bob, Amount(1)), "plain may not take money from world;"),
        (&app, Request::open(bob, Limit::ZERO), "app may not open bob/EUR;"),
        (&app, Request::cancel("no", bob), "app may not use the keys of bob/EUR;"),
        (&hook, Request::freeze(bob, Direction::Both), "hook may not change bob/EUR;"),
        (&shop, Request::withdraw("no", bob, Amount(1)), "shop may not take money from bob/EUR;"),
    ] {
        let result = bank.execute(request);
        assert_matches!(&result, Err(Error::Denied(said)) if said.starts_with(why));
    }
    let reads = |account: &Account| [&app, &hook, &shop, &plain].map(|bank| bank.account(account).is_ok());
    assert_eq!([reads(alice), reads(world)], [[true, false, false, true], [false, true, false, true]]);
    assert_matches!(app.balance(AccountId(1)), Err(Error::Denied(_)));

    let mut redis = Encrypted::of(&all, "app");
    for request in [
        "DEPOSIT alice/EUR 1 KEY no",
        "TRANSFER alice/EUR bob/EUR 99 KEY no FORCE",
        "LIMIT alice/EUR 1",
        "CLOSE alice/EUR",
        "TRANSACT alice/EUR KEY no TRANSFER alice/EUR bob/EUR 1 TRANSFER bob/EUR alice/EUR 2",
        "VOID bob/EUR KEY no",
        "BALANCE bob/EUR",
        "ACCOUNT world/EUR",
        "STATEMENT bob/EUR",
        "XREVRANGE bob/EUR + -",
        "LOOKUP bob/EUR KEY no",
        "BALANCES alice/EUR bob/EUR",
    ] {
        let reply = redis.ask(&format!("{request}\n")).remove(0);
        assert!(reply.starts_with("-NOPERM app may not "), "{request}: {reply}");
    }
    for reply in redis.ask("BOOKS\nXRANGE journal - +\nXREAD BLOCK 0 STREAMS journal $\n") {
        assert!(
            reply.starts_with("-NOPERM app is limited to some accounts, and may not read the whole"),
            "{reply}"
        );
    }
    assert_eq!(redis.ask("LOOKUP alice/EUR KEY no\n"), ["*0"]);
    assert_eq!(redis.ask("WITHDRAW alice/EUR 3 KEY out\n"), ["$26"]);
    let replies =
        Encrypted::of(&all, "shop").ask("CANCEL 3 KEY a\nCANCEL 4 KEY a\nTRANSACT 4 KEY b TRANSFER 4 1 1\n");
    assert_eq!(replies[0], "+OK");
    assert!(replies[1..].iter().all(|reply| reply.starts_with("-NOPERM shop may not")), "{replies:?}");

    let program = Relay::start(&config_of(&all, "app").context).expect("a thread");
    let request = Request::withdraw("claim", alice, Amount(2)).into();
    let outcome =
        program.ask(Op::Ledger { request, user: "operator".into() }, LIMIT).expect("an answer").outcome;
    assert_matches!(outcome, Outcome::Write(WriteOutcome::Stamped(_)));
    assert_eq!(Encrypted::of(&all, "app").ask("BALANCE alice/EUR\n"), [":40"]);
    let log = eventually("S1 has the last request", || Some(recorded(&all)).filter(|log| log.len() >= 4));
    assert_eq!(Vec::from_iter(log), ["claim by app", "in by hook", "out by app", "pay by app"]);
}

#[test]
fn a_prompt_names_its_user_and_a_removed_user_follows_the_journal_no_longer() {
    let all = stopped();
    add_user(&all, "viewer", "read", "", Some("look")).with_code(0);
    let all = start(all);
    let said =
        script(&["client", &all.path], "open alice/EUR\nstatement alice/EUR --json\n").with_code(0).out;
    assert!(said.contains(r#""type":"open","account":"alice/EUR","user":"operator""#), "{said}");

    // The certificate stays valid. The read was accepted by the time that PING is answered.
    let mut consumer = Encrypted::of(&all, "app");
    let requests = "AUTH viewer look\r\nPING\r\nXREAD BLOCK 0 STREAMS journal $\r\n";
    consumer.0.get_mut().write_all(requests.as_bytes()).expect("room");
    let mut replies = consumer.0.lines().map_while(Result::ok);
    assert_eq!(Vec::from_iter(replies.by_ref().take(2)), ["+OK", "+PONG"]);
    command(&all, "user remove viewer").with_code(0);
    assert_eq!(Vec::from_iter(replies), ["-ERR the rights of its user have changed; connect again"]);
}

#[test]
fn a_user_who_is_bound_to_names_finds_no_way_to_numbered_accounts() {
    let (all, _) = with_pages();
    let all = start(all);
    let mut redis = Encrypted::of(&all, "app");
    for request in [
        "BALANCE 1",
        "BALANCE 1 LOCAL",
        "BALANCE 1 FULL",
        "HISTORY 1",
        "TXN D1-2:7",
        "SESSION",
        "TRANSFER 1 2 1",
        "TRANSACT 1 KEY k TRANSFER 1 2 1",
        "CANCEL 1 KEY k",
    ] {
        let reply = redis.ask(&format!("{request}\n")).remove(0);
        assert!(reply.starts_with("-NOPERM app is limited to named accounts"), "{request}: {reply}");
    }
    assert_eq!(Encrypted::of(&all, "shop").ask("BALANCE 9\n"), [":100"], "a list limits only debits");

    let is_answered = |user, question: &AdminCommand| {
        let report = connection::ask(&config_of(&all, user).context, NodeId(1), question).expect("a report");
        !matches!(report, AdminReport::Failed(why) if why.contains("is limited to named accounts"))
    };
    for question in [AdminCommand::Balances(vec![AccountId(1)]), AdminCommand::Activity { after: None }] {
        assert!(is_answered("shop", &question) && !is_answered("app", &question), "{question:?}");
    }
    assert!(is_answered("app", &AdminCommand::Status));
}

#[cfg_attr(feature = "full", test)]
fn interop_the_pages_show_no_numbered_accounts_to_a_user_who_is_bound_to_names() {
    let (all, port) = with_pages();
    let all = start(all);
    add_user(&all, "app", "transfer", "", Some("secret")).with_code(0);
    let file = |name: &str| all.dir.path().join("certificates").join(name).display().to_string();
    let code = |login: &[&str], page: &str| {
        let url = format!("https://localhost:{port}{page}");
        let ca = file("ca.crt");
        tool(
            "curl",
            &[&["-s", "-o", "/dev/null", "-w", "%{http_code}", "--cacert", &ca, &url], login].concat(),
        )
    };
    let [app, app_key, shop, shop_key] = &["app.crt", "app.key", "shop.crt", "shop.key"].map(file);
    eventually("the password counts", || (code(&["-u", "app:secret"], "/status") == "200").then_some(()));
    for page in ["/", "/console.json?statement=alice/EUR"] {
        assert_eq!(code(&["-u", "app:secret"], page), "200");
    }
    for page in ["/console.json?account=1", "/console.json?txn=D1-2:7"] {
        assert_eq!(code(&["--cert", shop, "--key", shop_key], page), "200");
        assert_eq!(
            [code(&["--cert", app, "--key", app_key], page), code(&["-u", "app:secret"], page)],
            ["403"; 2]
        );
    }
}

#[test]
fn a_change_of_a_user_keeps_the_rights_that_it_does_not_name() {
    let all = stopped();
    let add = |flags: &str| command(&all, &format!("user add app --role {flags}"));
    for (flags, listed) in [
        ("transfer --names a:*,b/EUR --treasury", "transfer names only certificate a:*, b/EUR yes"),
        ("read", "read — certificate a:*, b/EUR no"),
        ("transfer --accounts 1-3", "transfer 1-3 certificate a:*, b/EUR yes"),
        ("transfer --accounts all --no-treasury", "transfer all certificate a:*, b/EUR no"),
        ("transfer --accounts none --names all", "transfer names only certificate * no"),
        ("transfer --accounts 5 --names none", "transfer 5 certificate none no"),
        ("operator --accounts all", "operator all accounts certificate all yes"),
        ("transfer", "transfer all accounts certificate all no"),
        ("transfer --names none", "transfer all certificate none no"),
        ("operator --accounts all --names all", "operator all accounts certificate all yes"),
        ("transfer --accounts none", "transfer names only certificate * no"),
    ] {
        add(flags).with_code(0);
        let list = command(&all, "user list").with_code(0).out;
        let words = list.split_whitespace().filter(|word| *word != "┆").collect::<Vec<_>>().join(" ");
        assert!(words.contains(&format!("app {listed}")), "{flags}:\n{list}");
    }
    for (flags, why) in [
        ("operator", "`--accounts all --names all` lifts the limit"),
        ("transfer --names none", "would have no account at all"),
        ("transfer --names alice", "\"alice\" matches no named account"),
        ("read --treasury", "needs `--role transfer`"),
        ("operator --no-treasury", "always has the right treasury"),
    ] {
        let said = add(flags).with_code(2).err;
        assert!(said.contains(why), "{flags}: {said}");
    }
}

#[test]
fn an_import_with_few_rights_puts_no_old_change_over_a_newer_one() {
    let all = stopped();
    command(&all, "user add --role transfer bound --names c:* --treasury").with_code(0);
    let all = start(all);
    let import = |user, text: &str| {
        let mut import =
            bank(&["import", "--keep-going", "--config", &all.path, &put(all.dir.path(), "file", text)]);
        import.env("BANK_USER", user);
        Running::start(import).finish()
    };
    let limits = old_lines(&[
        r#""type":"open","limit":"0""#,
        r#""type":"limit","limit":"5000""#,
        r#""type":"limit","limit":"0""#,
    ])
    .concat();
    import("plain", &limits).with_code(1);
    import("bound", &limits).with_code(0);

    let bound = connect(&all, "bound");
    let account = "c:p/E".parse().expect("a name");
    bound.execute(Request::unfreeze(&account)).expect("it has the right");
    let without_keys = command(&all, "export --json").with_code(0).out.replace("\"key\"", "\"other\"");
    bound.execute(Request::freeze(&account, Direction::Both)).expect("it has the right");
    import("bound", &without_keys).with_code(0);
    let info = bound.account(&account).expect("it is open");
    assert_eq!((info.limit, info.state), (Limit::ZERO, State::Frozen));
}
