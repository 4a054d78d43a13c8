//! Work that could escape its bounds: small writes with large effects (Q6), events that come faster
//! than their files grow (J2), and searches that read much and find nothing (Q3).

use std::assert_matches;
use std::time::Duration;

use super::*;
use crate::bank::named::JournalEvent;
use crate::coordinator::message::ServerRefusal;
use crate::ledger::{Direction, Kind, Metadata, Request, Scope, Selection, Subject};

/// Sets as many pairs as a request may have, all with `value`.
fn with_all_pairs(request: Request, value: &str) -> Request {
    (0..Metadata::MAX_PAIRS).fold(request, |request, name| request.metadata(&name.to_string(), value))
}

/// Returns the forms of a kind of request that do the most for their size. The account has the
/// largest metadata, and a reservation with the longest texts under the key `h`.
fn dearest_forms(kind: Kind, account: &Account, other: &Account) -> Vec<Request> {
    let list = |first: Request| {
        (2..1000).fold(first, |list, n| list.and_transfer(&own(n % 50), &own(50), Amount(1)))
    };
    let plain = match kind {
        Kind::Open(limit) => vec![Request::open(&own(60), limit)],
        Kind::Transfer => vec![pay("k", account, other), list(pay("k", account, other))],
        Kind::Hold { seconds } => {
            vec![Request::hold("k", account, other, Amount(1), Duration::from_secs(seconds))]
        }
        Kind::Post => {
            let post = Request::post("h", account, other, Amount(1));
            vec![post.clone(), list(post)]
        }
        Kind::Void => vec![Request::void("h", account)],
        Kind::Cancel => vec![Request::cancel("k", account)],
        Kind::Limit(limit) => vec![Request::limit(account, limit)],
        Kind::Freeze(direction) => vec![Request::freeze(account, direction)],
        Kind::Unfreeze => vec![Request::unfreeze(account)],
        Kind::Close => vec![Request::close(other)],
        Kind::Metadata => vec![Request::edit_metadata(account).metadata("0", "")],
    };
    plain.into_iter().flat_map(|request| [with_all_pairs(request.clone(), ""), request]).collect()
}

/// Returns the size of the request's event and its index records, for each byte that it is charged.
fn effect_per_charged_byte(server: &mut Server, request: &Request) -> f64 {
    /// A record is hashed or looked up, sorted, written and merged.
    const RECORD_BYTES: usize = 64;

    let start = server.shard.bank().ledger().head().position;
    server.done(request);
    let bytes = &server.pieces[&start].bytes.0;
    let mut records = Vec::new();
    JournalEvent::decode(bytes).expect("an event").list(start, &mut records);

    let encoded = command::EncodedRequest::new(request);
    let charged = command::ledger_bytes(1, encoded.bytes().len()) + encoded.entry().extra_work();
    (bytes.len() + RECORD_BYTES * records.len()) as f64 / charged as f64
}

#[test]
fn no_kind_of_write_does_much_more_for_its_charge_than_a_plain_transfer() {
    let mut server = Server::new(51, Limits { journal_file_bytes: 1 << 20, ..limits() });
    let [account, other] = [own(0), own(1)];
    server.done(&with_all_pairs(Request::edit_metadata(&account), &"v".repeat(80)));
    let hold = Request::hold("h", &account, &other, Amount(1), Duration::from_secs(60));
    server.done(&hold.memo(&"m".repeat(Request::MAX_MEMO_BYTES)).reference("r"));
    let plain = effect_per_charged_byte(&mut server, &pay("p", &own(2), &own(3)));

    for kind in [
        Kind::Open(Limit::NONE),
        Kind::Transfer,
        Kind::Hold { seconds: 1 },
        Kind::Post,
        Kind::Void,
        Kind::Cancel,
        Kind::Limit(Limit::NONE),
        Kind::Freeze(Direction::In),
        Kind::Unfreeze,
        Kind::Close,
        Kind::Metadata,
    ] {
        for request in dearest_forms(kind, &account, &other) {
            let effect = effect_per_charged_byte(&mut server.restart(|_| {}), &request);
            assert!(effect < 2.0 * plain, "Q6: {effect:.1} for {kind:?}, and {plain:.1} for a transfer");
        }
    }
}

/// Returns a server whose keeper gets no turn, and the response to the first payment that it does
/// not execute.
fn server_with_unwritten_events() -> (Server, Option<ShardResponse>) {
    let mut server = Server::new(2, Limits { unwritten_bytes: 3000, ..limits() });
    server.runs_keeper = false;
    for key in 0..100 {
        let mut blocks = Vec::new();
        server.range.first += 1;
        let request = pay(&key.to_string(), &own(0), &own(1));
        command::put_ledger(&mut blocks, server.range, &BOTH[..1], |out| {
            command::put_entry(out, &request, "", |_| true)
        });
        match server.ask(ShardRequest::Submit { request: 1, blocks: Value(blocks.into()) }) {
            Some(ShardResponse::Done { .. }) => {}
            other => return (server, other),
        }
    }
    panic!("J2: the unwritten events have no limit");
}

#[test]
fn a_payment_waits_for_a_slow_journal_and_is_not_refused_for_space() {
    let (mut server, response) = server_with_unwritten_events();
    assert_eq!(response, None, "J2");

    server.runs_keeper = true;
    server.turn(Input::WallTime(server.wall));
    assert_matches!(server.outbox.responses[..], [ShardResponse::Done { .. }]);
}

#[test]
fn a_journal_that_hangs_counts_as_a_full_disk() {
    let (mut server, _) = server_with_unwritten_events();
    server.now = server.now + 2 * server.shard.timeouts().unreachable();
    server.turn(Input::Timer { random: 1 });
    assert_matches!(
        server.outbox.responses[..],
        [ShardResponse::Refused { why: ServerRefusal::StorageFull, .. }],
        "J2"
    );
}

fn server_with_large_files() -> Server {
    Server::new(2, Limits { journal_file_bytes: 1 << 18, ..Limits::default() })
}

/// Makes 2,000 payments in one block, which have the pairs `odd` and `even` in turn. A full
/// statement may take more steps than a search of these, and stays in the pool.
fn pay_with_common_pairs(server: &mut Server) {
    let [from, to] = [own(0), own(1)];
    let range = TxnRange { first: server.range.first + 1, count: 2000, ..server.range };
    server.range.first += u64::from(range.count);
    let put_entries = |out: &mut Vec<u8>| {
        for seq in range.seqs() {
            let name = ["even", "odd"][seq as usize % 2];
            let payment = pay(&seq.to_string(), &from, &to).metadata(name, "");
            command::put_entry(out, &payment, "", |_| true);
        }
    };
    server.submit(|out| command::put_ledger(out, range, &BOTH[..1], put_entries));
}

/// Lets the pool work on `query`, and then asks for a sum. Returns both answers in their order.
fn answers_beside_a_sum(server: &mut Server, query: Query) -> Vec<Result<Reading, Unread>> {
    server.runs_reader = false;
    assert_eq!(server.read(query, None), None);
    server.readers.pages[0].work();
    assert_eq!(server.read(Query::Books, None), None, "Q3: the pool has finished the query");

    server.runs_reader = true;
    server.turn(Input::WallTime(server.wall));
    server.outbox.responses.drain(..).map(reading_in).collect()
}

#[test]
fn a_search_by_two_common_pairs_leaves_the_pool_and_lets_a_sum_pass() {
    let mut server = server_with_large_files();
    pay_with_common_pairs(&mut server);
    let both = server.done(&pay("both", &own(0), &own(1)).metadata("odd", "").metadata("even", ""));
    let pairs = Metadata::default().with("odd", "").with("even", "");
    let search = Subject::Entries { reference: String::new(), pairs, selection: Selection::ALL };

    let answers = answers_beside_a_sum(&mut server, search.into());
    let [Ok(Reading::Books(_)), Ok(Reading::Page(page))] = &answers[..] else { panic!("Q3: {answers:?}") };
    assert_eq!(Vec::from_iter(page.entries.iter().map(|entry| entry.stamp)), [both]);
}

#[test]
fn a_search_among_hidden_entries_leaves_the_pool_and_lets_a_sum_pass() {
    let mut server = server_with_large_files();
    pay_with_common_pairs(&mut server);
    for selection in [Selection::ALL, Selection::ALL.reversed()] {
        let pairs = Metadata::default().with("odd", "");
        let search = Subject::Entries { reference: String::new(), pairs, selection };
        let stranger = Scope::of(vec![own(2).to_string()]);

        let answers = answers_beside_a_sum(&mut server, Query::Search(search, stranger));
        assert_matches!(&answers[..], [Ok(Reading::Books(_)), Ok(Reading::Page(page))] if page.entries.is_empty(), "Q3");
    }
}

#[test]
fn a_page_of_many_steps_leaves_the_pool_and_stays_ahead_of_a_sum() {
    // Any event up to the outcome of a lock may belong before the first line of a statement.
    let mut server = server_with_large_files();
    let vote = server.done(&pay("across", &own(0), &account_in(BOTH[1], 0)));
    let lock = server.range;
    let first = server.done(&pay("first", &own(0), &own(1)));
    for _ in 0..5 {
        pay_with_common_pairs(&mut server);
    }
    server.submit(|out| command::put_stamped_outcome(out, lock, &[Some(vote)]));

    let statement = Query::Statement { account: own(0), selection: Selection::ALL.after(first).count(1) };
    let answers = answers_beside_a_sum(&mut server, statement);
    assert_matches!(answers[..], [Ok(Reading::Page(_)), Ok(Reading::Books(_))], "Q3");
}
