//! The words of each request, and the mistakes that people make in them.

use std::time::Duration;

use super::*;
use crate::calls::failure::Failure;
use crate::ledger::{AccountCursor, HoldCursor, Moment, Query, Selection, Stamp};

fn parsed(line: &str) -> Option<Result<Command, Invalid>> {
    parse(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
}

fn checked(line: &str) -> Result<Command, Invalid> {
    let command = parsed(line).expect("a request of this grammar")?;
    command.check().map(|()| command)
}

#[test]
fn the_words_give_the_request_that_a_program_would_build() {
    let [a, b] = ["a/EUR", "b/EUR"].map(|name| name.parse::<Account>().expect("a name"));
    let five = Amount(5);
    let date = "2026-11-30".parse().expect("a date");
    let both = [NamedTransfer::new(&b, &a, five), NamedTransfer::new(&a, &b, five)];
    for (line, request) in [
        ("OPEN a/EUR", Request::open(&a, Limit::ZERO)),
        ("open a/EUR limit none memo hi", Request::open(&a, Limit::NONE).memo("hi")),
        ("TRANSFER a/EUR b/EUR 5 DATE 2026-11-30 KEY k", Request::transfer("k", &a, &b, five).date(date)),
        ("TRANSFER world/EUR a/EUR 005 KEY k", Request::deposit("k", &a, five)),
        ("DEPOSIT a/EUR 5 KEY k", Request::deposit("k", &a, five)),
        ("WITHDRAW a/EUR 5 KEY force FORCE", Request::withdraw("force", &a, five).force()),
        ("HOLD a/EUR b/EUR 5 TTL 9 KEY k", Request::hold("k", &a, &b, five, Duration::from_millis(8001))),
        ("POST a/EUR b/EUR 5 KEY k", Request::post("k", &a, &b, five)),
        ("TRANSACT a/EUR KEY k POST a/EUR b/EUR 5", Request::post("k", &a, &b, five)),
        (
            "TRANSACT a/EUR KEY k TRANSFER b/EUR a/EUR 5 TRANSFER a/EUR b/EUR 5",
            Request::transact("k", &a, both),
        ),
        ("CLOSE a/EUR ref order-1", Request::close(&a).reference("order-1")),
        ("VOID a/EUR KEY k", Request::void("k", &a)),
        ("CANCEL a/EUR KEY k", Request::cancel("k", &a)),
        ("LIMIT a/EUR 5 KEY k", Request::limit(&a, Limit::of(five)).key("k")),
        ("FREEZE a/EUR", Request::freeze(&a, Direction::Both)),
        ("FREEZE a/EUR out", Request::freeze(&a, Direction::Out)),
        ("FREEZE a/EUR IN", Request::freeze(&a, Direction::In)),
        ("UNFREEZE a/EUR", Request::unfreeze(&a)),
        ("CLOSE a/EUR", Request::close(&a)),
    ] {
        assert_eq!(checked(line), Ok(Command::Write(request.into())), "{line}");
    }
    assert_eq!(checked("BALANCE a/EUR"), Ok(Command::Balance(a.clone())));
    assert_eq!(checked("ACCOUNT a/EUR"), Ok(Command::Account(a)));
}

#[test]
fn numbered_accounts_come_here_only_for_transact_and_cancel() {
    for line in ["TRANSFER 1 2 3", "TRANSFER -1 2.0 x", "HOLD 1", "BALANCE 7 FULL", "HISTORY", "PING a/EUR"] {
        assert_eq!(parsed(line), None, "{line}");
    }
    let account = AccountId(2);
    let key = KeyText::from(*b"k");
    assert_eq!(checked("CANCEL 2 KEY k"), Ok(Command::Cancel { account, key: key.clone() }));
    let transfers =
        [(2, 3), (1, 2)].map(|(a, b)| Transfer { from: AccountId(a), to: AccountId(b), amount: 5 });
    let expected =
        Command::Transact { account, key, transfers: transfers[..].into(), posts: true, keeps_key: false };
    assert_eq!(checked("TRANSACT 2 KEY k POST 2 3 5 TRANSFER 1 2 5"), Ok(expected));
}

#[test]
fn a_mistake_gets_its_cause_and_a_remedy() {
    let long_memo = format!("CLOSE a/EUR MEMO {}", "é".repeat(129));
    let long_key = format!("VOID a/EUR KEY {}", "k".repeat(129));
    for (line, word, part) in [
        ("DEPOSIT a/EUR 10.50 KEY k", "ERR", "'10.50' is no amount; write whole minor units"),
        ("DEPOSIT a/EUR -5 KEY k", "ERR", "'-5' is no amount"),
        ("DEPOSIT a/EUR 9223372036854775808 KEY k", "ERR", "is no amount"),
        ("DEPOSIT a/EUR 0 KEY k", "INVALID", "at least 1"),
        ("DEPOSIT a/EUR 5", "IDREQUIRED", "add KEY"),
        ("DEPOSIT a/EUR 5 KEY", "ERR", "the value of KEY is missing"),
        ("DEPOSIT a/EUR 5 KEY k key l", "ERR", "KEY comes twice"),
        ("DEPOSIT a/EUR 5 KEY k FORCE", "ERR", "syntax error at 'FORCE'; the form is DEPOSIT"),
        ("DEPOSIT world/EUR 5 KEY k", "INVALID", "world/EUR always exists"),
        ("DEPOSIT 7 5 KEY k", "ERR", "DEPOSIT takes a named account"),
        ("OPEN alice/eur", "ERR", "capital"),
        ("OPEN alice", "ERR", "'alice' has no currency"),
        ("OPEN a/EUR KEY k", "ERR", "takes no KEY"),
        ("OPEN a/EUR LIMIT -500", "ERR", "'-500' is no limit"),
        ("FREEZE world/EUR", "INVALID", "name another account"),
        ("TRANSFER a/EUR 7 5 KEY k", "INVALID", "7 is a numbered account and a/EUR a named one"),
        ("TRANSFER 7 a/EUR 5", "INVALID", "7 is a numbered account and a/EUR a named one"),
        ("TRANSFER a/EUR b/USD 5 KEY k", "INVALID", "different currencies"),
        ("TRANSFER a/EUR a/EUR 5 KEY k", "INVALID", "both sender and receiver"),
        ("TRANSFER a/EUR b/EUR 5 ID D1-1:1", "ERR", "give it a KEY"),
        ("TRANSFER a/EUR b/EUR 5 KEY k DATE 30.11.2026", "ERR", "as in 2026-11-30"),
        ("HOLD a/EUR b/EUR 5 KEY k", "ERR", "TTL is missing"),
        ("HOLD a/EUR b/EUR 5 KEY k TTL 0", "ERR", "a TTL is 1 to"),
        ("TRANSACT a/EUR KEY k", "ERR", "1 to 1000 transfers, not 0"),
        ("TRANSACT a/EUR KEY k TRANSFER b/EUR a/EUR 5", "INVALID", "name a payer"),
        ("TRANSACT a/EUR KEY k POST b/EUR a/EUR 5", "INVALID", "name b/EUR first"),
        ("TRANSACT a/EUR KEY k TRANSFER a/EUR b/EUR 5 POST a/EUR b/EUR 5", "ERR", "one POST at most"),
        ("TRANSACT a/EUR KEY k TRANSFER 1 2 5", "ERR", "accounts of one kind"),
        ("TRANSACT 1 KEY k TRANSFER a/EUR b/EUR 5", "INVALID", "1 is a numbered account"),
        ("TRANSACT 1 KEY k TRANSFER 2 1 5", "INVALID", "name a payer"),
        ("TRANSACT 1 KEY k TRANSFER 1 2 5 MEMO hi", "ERR", "only named accounts"),
        ("BALANCE a/EUR FULL", "ERR", "ACCOUNT shows what is reserved"),
        ("HISTORY a/EUR", "ERR", "STATEMENT lists"),
        (&long_memo, "ERR", "at most 256 bytes, not 258"),
        (&long_key, "ERR", "not 129"),
    ] {
        let error = checked(line).expect_err(line);
        assert!(
            Failure::from(error.clone()).code().name() == word && error.to_string().contains(part),
            "{line}: {} {error}",
            Failure::from(error.clone()).code().name()
        );
    }
}

#[test]
fn a_transaction_has_limits_on_its_transfers_and_their_names() {
    let line = |count, name: &str| {
        format!("TRANSACT a{name}/E KEY k{}", format!(" TRANSFER a{name}/E b{name}/E 1").repeat(count))
    };
    assert!(checked(&line(1000, &"x".repeat(97))).is_ok());
    assert_eq!(checked(&line(1000, &"x".repeat(98))), Err(Invalid::NamesLength { bytes: 202_000 }));
    assert_eq!(checked(&line(1001, "")), Err(Invalid::TransactionSize { transfers: 1001 }));
}

#[test]
fn the_words_of_a_read_give_its_question() {
    let [a, world] = ["a/EUR", "world/EUR"].map(|name| name.parse::<Account>().expect("a name"));
    let day = "2026-11-30".parse::<Moment>().expect("a day");
    let all = Selection::ALL;
    let within = all.from(day.start()).to(day.end());
    let stamp = "1798236286123-145600000002";
    let behind = all.after(stamp.parse().expect("a stamp"));
    let lines = |selection| Query::Statement { account: a.clone(), selection };
    let stream = |selection| Query::Stream { selection, wait_ms: 0 };
    let balances = |at| Query::Balances { accounts: vec![a.clone(), world.clone()], at };
    for (line, query) in [
        ("STATEMENT a/EUR", lines(all)),
        ("statement a/EUR count 5 to 2026-11-30 rev from 2026-11-30", lines(within.count(5).reversed())),
        (&format!("STATEMENT a/EUR FROM ({stamp} COUNT 0"), lines(behind.count(0))),
        ("XRANGE a/EUR 2026-11-30 2026-11-30", lines(within)),
        ("XRANGE journal - + COUNT 7", stream(all.count(7))),
        ("XREVRANGE journal 2026-11-30 -", stream(all.to(day.end()).reversed())),
        (&format!("XREVRANGE a/EUR + ({stamp}"), lines(behind.reversed())),
        ("BALANCES a/EUR world/EUR", balances(None)),
        ("BALANCES a/EUR world/EUR AT +", balances(None)),
        ("BALANCES a/EUR at 2026-11-30 world/EUR", balances(Some(day.end()))),
        ("LOOKUP a/EUR KEY key", Query::Lookup { account: a.clone(), key: "key".into() }),
        ("BOOKS", Query::Books),
    ] {
        assert_eq!(checked(line), Ok(Command::Read(Read::new(query).into())), "{line}");
    }
    let now = Duration::ZERO;
    let endless = Duration::MAX;
    for (line, from, count, block) in [
        ("XREAD STREAMS journal 0", Some(Stamp::ZERO), usize::MAX, now),
        ("XREAD COUNT 0 BLOCK 0 STREAMS journal $", None, usize::MAX, endless),
        (
            &format!("xread block 50 count 3 streams journal {stamp}"),
            Some(behind.from),
            3,
            Duration::from_millis(50),
        ),
        ("XREAD STREAMS journal 2026-11-30", Some(day.start()), usize::MAX, now),
    ] {
        assert_eq!(checked(line), Ok(Command::Read(Read::following(from, count, block).into())), "{line}");
    }
}

#[test]
fn a_mistake_in_a_read_gets_its_cause_and_a_remedy() {
    let long_list = format!("BALANCES{}", " a/EUR".repeat(1001));
    for (line, word, part) in [
        ("STATEMENT", "ERR", "an account is missing; the form is STATEMENT account [FROM"),
        ("STATEMENT 7", "ERR", "not the number 7; numbered accounts have HISTORY"),
        ("STATEMENT world/EUR", "INVALID", "no limit, keys or statement"),
        ("STATEMENT a/EUR FROM 2026-11", "ERR", "'2026-11' is no time; for a year or a month"),
        ("STATEMENT a/EUR TO 1798236286", "ERR", "add 000 to seconds"),
        ("STATEMENT a/EUR TO", "ERR", "the value of TO is missing"),
        ("STATEMENT a/EUR COUNT 1 REV count 2", "ERR", "COUNT comes twice"),
        ("STATEMENT a/EUR COUNT -1", "ERR", "COUNT is a whole number of entries, not '-1'"),
        ("STATEMENT a/EUR 2026-11-30", "ERR", "syntax error at '2026-11-30'"),
        ("BALANCES AT 0", "ERR", "an account is missing"),
        ("BALANCES a/EUR 7", "ERR", "numbered accounts have BALANCE"),
        (&long_list, "ERR", "up to 1000 accounts, not 1001"),
        ("BOOKS EUR", "ERR", "syntax error at 'EUR'; the form is BOOKS"),
        ("LOOKUP a/EUR order-1", "ERR", "KEY is missing; the form is LOOKUP account KEY key"),
        ("LOOKUP a/EUR KEY ", "ERR", "1 to 128 bytes, not 0"),
        ("LOOKUP world/EUR KEY k", "INVALID", "name another account"),
        ("XRANGE events - +", "ERR", "'events' is no stream"),
        ("XRANGE journal -", "ERR", "the end of the range is missing"),
        ("XREAD journal 0", "ERR", "syntax error at 'journal'"),
        ("XREAD BLOCK 0.5 STREAMS journal 0", "ERR", "whole number of milliseconds"),
        ("XREAD STREAMS journal", "ERR", "or 0, is missing"),
        ("XREAD STREAMS a/EUR 0", "ERR", "XRANGE also an account"),
        ("XREAD STREAMS journal a/EUR 0 0", "ERR", "one stream"),
        ("XREAD STREAMS journal +", "ERR", "XREVRANGE journal + - COUNT 1"),
    ] {
        let error = checked(line).expect_err(line);
        assert!(
            Failure::from(error.clone()).code().name() == word && error.to_string().contains(part),
            "{line}: {} {error}",
            Failure::from(error.clone()).code().name()
        );
    }
}

#[test]
fn no_filter_and_no_cursor_fails_in_silence() {
    let accounts = AccountCursor::default().prefix("a").currency("EUR").to_string();
    let holds = HoldCursor::default();
    let long = "x".repeat(129);
    assert_eq!(
        checked(&format!("ACCOUNTS CURSOR {accounts} PREFIX a")),
        checked("accounts currency EUR prefix a count 5000")
    );
    for (line, part) in [
        ("ACCOUNTS CURRENCY eur".into(), "'eur' is no currency"),
        ("BOOKS CURRENCY ".into(), "'' is no currency"),
        ("ACCOUNTS COUNT 0".into(), "at least 1"),
        ("ACCOUNTS a".into(), "syntax error at 'a'"),
        ("SUM AT 0".into(), "PREFIX is missing"),
        ("SUM PREFIX a\nb".into(), "no control characters"),
        ("HOLDS ACCOUNT 7".into(), "not the number 7"),
        (format!("ACCOUNTS CURSOR {accounts} PREFIX b"), "another prefix"),
        (format!("ACCOUNTS CURSOR {accounts} CURRENCY USD"), "another currency"),
        (format!("ACCOUNTS CURSOR {accounts} AT 2026-11-30"), "another time"),
        (format!("HOLDS CURSOR {holds} ACCOUNT a/EUR"), "another account"),
        (format!("HOLDS CURSOR {accounts}"), "is no cursor of a list of holds"),
        (format!("ACCOUNTS CURSOR {holds}"), "is no cursor of a list of accounts"),
        (format!("ACCOUNTS CURSOR N{}", &accounts[1..]), "is no cursor"),
        ("FIND ".into(), "1 to 128 bytes, not 0"),
        (format!("OPEN a/EUR REF {long}"), "1 to 128 bytes, not 129"),
        (format!("REVERSE 1798236286123-145600000002 REF {long}"), "not 129"),
        (format!("REVERSE 1798236286123-145600000002 KEY {long}"), "not 129"),
        (format!("VOID a/EUR HOLD h KEY {long}"), "not 129"),
        ("TRANSACT a/EUR HOLD h KEY k TRANSFER a/EUR b/EUR 1".into(), "HOLD names the reservation"),
        ("TRANSACT 1 HOLD h KEY k POST 1 2 1".into(), "only named accounts"),
        ("REVERSE 2026-11-30".into(), "is no stamp"),
        ("CANCEL 1 KEY k REF r".into(), "only named accounts"),
    ] {
        let said = checked(&line).expect_err(&line).to_string();
        assert!(said.contains(part), "{line}: {said}");
    }
}
