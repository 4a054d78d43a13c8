//! Every role and kind of pattern against every search (U3).

use std::assert_matches;
use std::io::Write;
use std::time::Duration;

use serde_json::{Value, json};
use shardpaxosbank::client::Error;
use shardpaxosbank::internal::resp::reply_reader::read_reply;
use shardpaxosbank::ledger::{Account, AccountCursor, Amount, HoldCursor, Limit, Request, Selection};

use super::secrets::{command, stopped};
use super::{Encrypted, connect, launch};
use crate::reading::{assert_refused, to_json};

const NAMES: [&str; 4] = ["a:1/EUR", "a:2/USD", "b:1/EUR", "b:2/USD"];
/// The name and the flags of each user, and the places in [`NAMES`] that it may read.
const USERS: [(&str, &str, &[usize]); 9] = [
    ("viewer", "read", &[0, 1, 2, 3]),
    ("euros", "read --names */EUR", &[0, 2]),
    ("prefix", "transfer --names a:*", &[0, 1]),
    ("exact", "transfer --names b:1/EUR --accounts 1-3", &[2]),
    ("middle", "transfer --names *:2/*,a:1/EUR", &[0, 1, 3]),
    ("hook", "transfer --names world/EUR --treasury", &[]),
    ("payee", "transfer --names b:*", &[2, 3]),
    ("plain", "transfer", &[0, 1, 2, 3]),
    ("boss", "operator", &[0, 1, 2, 3]),
];

fn ask(redis: &mut Encrypted, request: &str) -> Value {
    redis.0.get_mut().write_all(format!("{request}\r\n").as_bytes()).expect("room");
    to_json(read_reply(&mut redis.0).expect("a reply"))
}

#[test]
fn a_search_shows_only_the_accounts_of_its_user() {
    let mut all = stopped();
    for (user, flags, _) in USERS {
        command(&all, &format!("user add {user} --role {flags}")).with_code(0);
    }
    command(&all, "user add shop --role transfer --accounts 1-3").with_code(0);
    launch(&mut all);
    let boss = connect(&all, "boss");
    let accounts = NAMES.map(|name| name.parse::<Account>().expect("a name"));
    let execute = |request: Request| boss.execute(request).expect("it takes effect");
    for account in &accounts {
        execute(Request::open(account, Limit::NONE).metadata("tier", "gold"));
    }
    for (n, account) in accounts.iter().enumerate() {
        execute(
            Request::hold("card", account, &accounts[n ^ 2], Amount(1), Duration::from_secs(3600))
                .reference("held"),
        );
    }
    let payment = Request::transfer("pay", &accounts[0], &accounts[2], Amount(5));
    let paid = execute(
        payment
            .and_transfer(&accounts[1], &accounts[3], Amount(7))
            .reference("paid")
            .metadata("invoice", "903"),
    );
    let cursor = boss.list_accounts(&AccountCursor::default(), 1).expect("a page").1.expect("a cursor");

    for (user, flags, places) in USERS {
        let bank = connect(&all, user);
        let mut redis = Encrypted::of(&all, user);
        let own: Vec<Account> = places.iter().map(|n| accounts[*n].clone()).collect();
        let (listed, _) = bank.list_accounts(&AccountCursor::default(), 9).expect("a page");
        assert!(listed.iter().map(|one| &one.account).eq(&own), "U3: {user}");
        let (mut holds, _) = bank.list_holds(&HoldCursor::default(), 9).expect("a page");
        holds.sort_by_key(|hold| hold.stamp);
        assert!(holds.iter().flat_map(|hold| &hold.account).eq(&own), "U3: {user}");
        assert_eq!(bank.find("held", Selection::ALL), Ok(holds), "U3: {user}");
        let sum: i128 = bank.sum("", Some(paid)).expect("sums").1.values().sum();
        assert_eq!(sum, places.iter().map(|n| [-5, -7, 5, 7][*n]).sum(), "U3: {user}");
        let found = bank.find("paid", Selection::ALL.to(paid)).expect("entries").pop();
        let visible = [0, 1].into_iter().filter(|n| places.contains(n) || places.contains(&(n + 2))).count();
        assert_eq!(
            found.as_ref().map(|entry| entry.transfers.len()),
            Some(visible).filter(|n| *n > 0),
            "U3: {user}"
        );
        if let Some(entry) = &found {
            assert_eq!(
                [entry.metadata().is_empty(), entry.user.is_empty()],
                [!places.contains(&0); 2],
                "U3: {user}"
            );
        }
        assert_eq!(bank.entry(paid), Ok(found), "U3: {user}");
        assert_eq!(bank.list_holds(&HoldCursor::of(&accounts[0]), 9).is_ok(), places.contains(&0), "{user}");
        assert_eq!(bank.books_at(None, Some("EUR")).is_ok(), !flags.contains("--names"), "{user}");

        let mut said = |request: &str| ask(&mut redis, request);
        let length = |list: &Value| list.as_array().expect("a list").len();
        assert_eq!(
            [&said("ACCOUNTS")[1], &said("HOLDS")[1], &said("FIND held")].map(length),
            [own.len(); 3],
            "U3: {user}"
        );
        assert_eq!(
            [&said("ACCOUNTS META tier gold")[1], &said("SEARCH META tier gold")].map(length),
            [own.len(); 2],
            "U3: {user}"
        );
        let sees_owner = places.contains(&0);
        let expected = if sees_owner { said("FIND paid COUNT 1") } else { json!([]) };
        assert_eq!(said("SEARCH META invoice 903"), expected, "U3: {user}");
        assert_eq!(said("SEARCH META invoice 903 REF paid"), expected, "U3: {user}");
        let statements = own.iter().map(|account| format!("STATEMENT {account} TO {paid} REV COUNT 1"));
        for request in statements.chain(["FIND paid COUNT 1".into()]).filter(|_| visible > 0) {
            let reply = said(&request).to_string();
            assert!(reply.contains(&paid.to_string()), "{request}: {reply}");
            let shown = ["invoice", "boss"].map(|secret| reply.contains(secret));
            assert_eq!(shown, [sees_owner; 2], "U3: {user} gets {reply}");
        }
        let rest = said(&format!("ACCOUNTS CURSOR {cursor}"));
        assert_eq!(
            length(&rest[1]),
            places.iter().filter(|n| **n > 0).count(),
            "U3: a cursor gives {user} no right"
        );
        assert_eq!(said("SUM PREFIX a:1")[1] != json!([]), places.contains(&0), "U3: {user}");

        let reversed = said(&format!("REVERSE {paid}"));
        if ["payee", "plain", "boss"].contains(&user) {
            let stamp = bank.reverse(paid).expect("a repetition");
            assert_eq!(reversed, stamp.to_string());
            assert_eq!(boss.entry(stamp).expect("an answer").expect("an entry").user, "payee");
        } else {
            assert_refused(&reversed, "-NOPERM");
            assert_matches!(bank.reverse(paid), Err(Error::Denied(_)), "L8: {user}");
        }
    }
    let requests = format!(
        "ACCOUNTS\nHOLDS\nSUM PREFIX a\nFIND paid\nSEARCH META invoice 903\nBOOKS AT 0\nREVERSE {paid}\n"
    );
    let replies = Encrypted::of(&all, "shop").ask(&requests);
    assert!(replies.iter().all(|reply| reply.starts_with("-NOPERM")), "{replies:?}");
}
