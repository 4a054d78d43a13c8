//! Idempotency keys that have left the state (J3).

use std::assert_matches;
use std::time::Duration;

use super::*;
use crate::bank::KeyAnswer;
use crate::ledger::{Cause, EntryKind};

const REPEATED: TxnStatus = TxnStatus::Keyed(KeyAnswer::Done);
const PENDING: TxnStatus = TxnStatus::Keyed(KeyAnswer::Pending);

fn hold(key: &str, seconds: u64) -> ledger::Request {
    ledger::Request::hold(key, &own(0), &own(1), Amount(5), Duration::from_secs(seconds))
}

fn post(key: &str, amount: u64) -> ledger::Request {
    ledger::Request::post(key, &own(0), &own(1), Amount(amount))
}

#[test]
fn an_old_key_gets_the_answers_of_a_recent_one() {
    let mut server = Server::new(2, limits());
    let void = |key| ledger::Request::void(key, &own(0));
    let cancel = |key| ledger::Request::cancel(key, &own(0));
    let paid = pay("paid", &own(0), &own(1));
    let first = [
        paid,
        hold("posted", 9),
        post("posted", 4),
        hold("voided", 9),
        void("voided"),
        hold("ended", 1),
        cancel("out"),
        hold("open", 9),
    ];
    let stamps = first.each_ref().map(|request| server.done(request));
    server.wall += 2_000_000_000;
    let others = [
        hold("paid", 9),
        post("paid", 1),
        post("posted", 3),
        void("posted"),
        post("voided", 1),
        post("ended", 1),
        void("ended"),
        hold("out", 9),
        cancel("paid"),
    ];
    let recent = others.each_ref().map(|request| server.execute(request));
    assert_matches!(recent[0].1.and_then(VoteNote::decline), Some(decline) if decline.cause == Cause::KeyReused);
    let end = server.shard.bank().ledger().head().position;
    server.fill(100);
    let ledger = server.shard.bank().ledger();
    assert!(ledger.forgotten() > end && ledger.remembered_keys() < 12, "{}", ledger.remembered_keys());
    for mut server in [server.restart(|_| ()), server] {
        for (request, stamp) in first.iter().zip(stamps) {
            assert_eq!(server.execute(request), (REPEATED, Some(VoteNote::from(stamp))), "{request}");
        }
        assert_eq!(others.each_ref().map(|request| server.execute(request)), recent);
        let posted = server.done(&post("open", 5));
        assert_eq!(server.execute(&post("open", 5)), (REPEATED, Some(VoteNote::from(posted))));
        for (key, kinds) in [
            ("open", &[EntryKind::Hold, EntryKind::Post][..]),
            ("ended", &[EntryKind::Hold, EntryKind::Expire]),
            ("unused", &[]),
        ] {
            let read = server.read(Query::Lookup { account: own(0), key: key.into() }, None);
            assert_matches!(&read, Some(Ok(Reading::Page(page))) if page.entries.iter().map(|line| &line.kind).eq(kinds));
        }
        // The key belongs to its account.
        server.done(&pay("paid", &own(1), &own(0)));
    }
}

/// A server whose first key is in the index alone, and the request that has used the key.
fn with_an_old_key() -> (Server, ledger::Request) {
    let mut server = Server::new(2, limits());
    let request = pay("old", &own(0), &own(1));
    server.done(&request);
    server.fill(12);
    assert!(server.shard.bank().ledger().forgotten() >= FILE_BYTES);
    (server, request)
}

#[test]
fn a_slow_reader_delays_no_new_key_and_answers_the_retry() {
    let (mut server, request) = with_an_old_key();
    server.runs_reader = false;
    assert_eq!(server.execute(&request).0, PENDING);
    let now = server.now;
    assert_eq!(server.execute(&request).0, PENDING);
    server.fill(12);
    assert_eq!(server.now, now, "Q6: only the first attempt waits");
    assert!(server.readers.keys.work() && !server.readers.keys.has_work(), "one lookup serves all attempts");
    assert_eq!(server.execute(&request).0, REPEATED);
}

#[test]
fn a_result_is_not_used_again_once_the_key_has_a_later_event() {
    let mut server = Server::new(2, limits());
    server.done(&hold("card", 9));
    server.fill(12);
    let posted = server.done(&post("card", 5));
    server.fill(12);
    assert_eq!(server.execute(&post("card", 5)), (REPEATED, Some(VoteNote::from(posted))), "J3");
}

#[test]
fn no_flipped_bit_in_the_index_pays_twice() {
    let (server, request) = with_an_old_key();
    let name = &server.files("index-")[0];
    for offset in (0..server.disk.contents(name).expect("a file").len()).step_by(7) {
        let mut server = server.restart(|disk| flip(disk, name, offset));
        let first = server.execute(&request).0;
        assert!([PENDING, REPEATED].contains(&first), "{first:?} with a flip at {offset}");
        assert_eq!(server.execute(&request).0, REPEATED, "the index is built again");
        assert_matches!(
            server.outbox.notices[..],
            [Notice::IndexDamaged(_)],
            "{offset}: {:?}",
            server.outbox.notices
        );
    }
}

#[test]
fn a_leader_without_its_index_executes_no_key_until_that_is_rebuilt() {
    let (server, request) = with_an_old_key();
    let mut server = server.restart(|disk| {
        for name in &server.files("index-") {
            disk.take_away(name);
        }
    });
    server.runs_keeper = false;
    assert_eq!(server.execute(&request).0, PENDING);
    assert!(!server.shard.has_complete_journal());
    // The server keeps leading, because other requests need no index.
    server.done(&ledger::Request::open(&own(2), Limit::ZERO));
    server.runs_keeper = true;
    server.turn(Input::WallTime(server.wall));
    assert!(server.execute(&request).0 == REPEATED && server.shard.has_complete_journal());
}

#[test]
fn a_damaged_event_leaves_its_key_in_doubt_and_all_others_usable() {
    let (mut server, request) = with_an_old_key();
    let name = &server.files("journal-")[0];
    let bytes = server.disk.contents(name).expect("a file");
    flip(&server.disk, name, bytes.windows(3).position(|text| text == b"old").expect("the key"));
    assert_eq!(server.execute(&request).0, PENDING);
    assert!(!server.shard.has_complete_journal());
    server.done(&pay("new", &own(0), &own(1)));
}

#[test]
fn the_index_of_another_bank_covers_nothing() {
    // A snapshot keeps a restart from computing the first events again.
    let [(server, request), (other, _)] = ["old", "odd"].map(|key| {
        let mut server = Server::new(2, Limits { snapshot_bytes: 1, ..limits() });
        let request = pay(key, &own(0), &own(1));
        server.done(&request);
        server.fill(40);
        (server, request)
    });
    assert_eq!(other.files("index-"), server.files("index-"));
    let replace_index = |disk: &MemDisk| {
        for name in other.files("index-") {
            disk.overwrite(&name, other.disk.contents(&name).expect("a file"));
        }
    };
    // With a gap in the journal, nothing shows that the index belongs to another journal.
    let mut with_gap = server.restart(|disk| {
        replace_index(disk);
        disk.take_away(&server.files("journal-")[0]);
    });
    assert_eq!(with_gap.execute(&request).0, PENDING);
    let mut server = server.restart(replace_index);
    server.runs_keeper = false;
    assert_eq!(server.execute(&request).0, PENDING);
    server.runs_keeper = true;
    server.turn(Input::WallTime(server.wall));
    assert_eq!(server.execute(&request).0, REPEATED);
}

#[test]
fn a_request_with_many_old_keys_is_searched_whole() {
    let mut server = Server::new(2, limits());
    let requests: Vec<_> = (0..150).map(|key| pay(&key.to_string(), &own(0), &own(1))).collect();
    for expected in [TxnStatus::Committed, REPEATED] {
        let first = server.range.first + 1;
        server.range.first += 150;
        let session = server.range.session;
        let response = server.submit(|out| {
            for (n, block) in (0..).zip(requests.chunks(50)) {
                let entries = |out: &mut Vec<u8>| {
                    for one in block {
                        command::put_entry(out, one, "", |_| true);
                    }
                };
                command::put_ledger(
                    out,
                    TxnRange { session, first: first + 50 * n, count: 50 },
                    &BOTH[..1],
                    entries,
                );
            }
        });
        let ShardResponse::Done { results, .. } = response else { panic!("{response:?}") };
        assert!(results.iter().all(|result| result.unpack() == Some(vec![expected; 50])), "{results:?}");
        server.fill(12);
        assert!(server.shard.bank().ledger().remembered_keys() < 12);
    }
}

/// The other servers still have these events in their open files, and so not in their indexes.
#[test]
fn a_file_that_a_restart_has_ended_early_lets_no_key_be_forgotten() {
    let mut server = Server::new(2, Limits { journal_file_bytes: 1 << 20, snapshot_bytes: 1, ..limits() });
    server.fill(20);
    let mut server = server.restart(|_| ());
    server.fill(4);
    assert!(server.shard.journal_progress().indexed > 0);
    assert_eq!(server.shard.bank().ledger().forgotten(), 0);
}
