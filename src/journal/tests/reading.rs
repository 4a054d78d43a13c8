//! Every answer has to be the one that sorting all events gives (J4).

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::bank::named::JournalEvent;
use crate::bank::named::LATE_NANOS;
use crate::ledger::{Direction, Entry, ListCursor, Page, Selection, State};

const ACCOUNTS: usize = 4;

/// A history in which many outcomes come long after their votes, some with much higher stamps.
fn random_history(rng: &mut StdRng) -> Server {
    let mut server = Server::new(ACCOUNTS, limits());
    let accounts: Vec<_> = (0..ACCOUNTS).map(own).collect();
    let foreign = account_in(BOTH[1], 0);
    let mut locks: Vec<(TxnRange, Stamp)> = Vec::new();
    for step in 0..400 {
        server.wall += [0, 1, LATE_NANOS / 7, LATE_NANOS][rng.random_range(0..4)];
        // The last account is a quiet one.
        let from = rng.random_range(0..ACCOUNTS - usize::from(step % 40 > 0));
        let one = &accounts[from];
        let other = &accounts[(from + 1) % (ACCOUNTS - 1)];
        let key = step.to_string();
        let transfer = |from, to| ledger::Request::transfer(&key, from, to, Amount(step + 1));
        match rng.random_range(0..6) {
            _ if step >= 380 => {}
            0 | 1 => {
                let request = if step % 2 == 0 { transfer(one, &foreign) } else { transfer(&foreign, one) };
                let vote = server.done(&request.and_transfer(&one.world(), other, Amount(3)));
                locks.push((server.range, vote));
            }
            _ => _ = server.done(&transfer(one, other)),
        }
        while !locks.is_empty() && (step >= 380 || rng.random_range(0..4) == 0) {
            let (range, vote) = locks.swap_remove(rng.random_range(0..locks.len()));
            // The other shard's vote may have exactly the time of an event here.
            let ahead = [0, 1, LATE_NANOS / 7, 3 * LATE_NANOS][rng.random_range(0..4)];
            let stamp = if ahead == 0 { vote } else { Stamp::new(vote.nanos() + ahead, BOTH[1]) };
            server.submit(|out| command::put_stamped_outcome(out, range, &[(step % 9 > 0).then_some(stamp)]));
        }
    }
    server
}

/// The entries of the shard, or the lines of an account, found without any index.
fn sorted(server: &Server, account: Option<&Account>) -> Vec<Entry> {
    let name = account.map(Account::as_bytes);
    let entry = |event: JournalEvent<'_>| {
        let change =
            event.lines_with_accounts().find(|(other, _)| Some(*other) == name).map(|(_, line)| line.change);
        (change.is_some() || name.is_none())
            .then(|| Entry { change, ..event.to_entry(name).expect("an entry") })
    };
    let mut entries: Vec<Entry> = server
        .pieces
        .values()
        .flat_map(|piece| JournalEvent::all(&piece.bytes.0))
        .filter_map(entry)
        .collect();
    entries.sort_by_key(|entry| entry.stamp);
    let mut balance = 0;
    for entry in &mut entries {
        balance += entry.change.unwrap_or_default();
        entry.balance = entry.change.and(Some(balance));
    }
    entries
}

pub(super) fn page(reading: Option<Result<Reading, Unread>>) -> Page {
    if let Some(Ok(Reading::Page(page))) = reading { page } else { panic!("{reading:?}") }
}

#[cfg_attr(feature = "full", test)]
fn pages_and_past_balances_follow_the_order_of_stamps() {
    let mut rng = StdRng::seed_from_u64(1);
    let mut server = random_history(&mut rng);
    assert!(server.files("index-").len() < server.files("journal-").len() / 4, "runs were merged");
    let all = sorted(&server, None);
    let present = Stamp::last_of(server.shard.bank().ledger().time());
    let accounts: Vec<Account> = (0..ACCOUNTS).map(own).chain([own(0).world()]).collect();
    let lines: Vec<Vec<Entry>> = accounts.iter().map(|account| sorted(&server, Some(account))).collect();
    for round in 0..600 {
        let [from, to] = [0; 2].map(|_| {
            let stamp = all[rng.random_range(0..all.len())].stamp;
            [stamp, stamp.next(), stamp.previous()][rng.random_range(0..3)]
        });
        let to = to.min(present);
        let selection =
            Selection { from: from.min(to), to, count: [1, 3, 1000][round % 3], is_reversed: round % 2 == 0 };
        let (query, known) = match rng.random_range(0..=ACCOUNTS) {
            ACCOUNTS => (Query::Stream { selection, wait_ms: 0 }, &all),
            n => (Query::Statement { account: accounts[n].clone(), selection }, &lines[n]),
        };
        let mut expected: Vec<Entry> =
            known.iter().filter(|entry| (selection.from..=to).contains(&entry.stamp)).cloned().collect();
        if selection.is_reversed {
            expected.reverse();
        }
        expected.truncate(selection.count);
        assert_eq!(page(server.read(query.clone(), Some(present))).entries, expected, "{query:?}");

        let last = |lines: &Vec<Entry>| {
            lines.iter().rfind(|line| line.stamp <= to).and_then(|line| line.balance).unwrap_or(0)
        };
        let balances: Vec<i128> = lines.iter().map(last).collect();
        let Some(Ok(Reading::Books(books))) = server.read(Query::Books, Some(to)) else { panic!("no books") };
        let totals = books.currencies.get("EUR").copied().unwrap_or_default();
        assert_eq!(
            (totals.held, -totals.issued),
            (balances[..ACCOUNTS].iter().sum(), balances[ACCOUNTS]),
            "{to}"
        );
        let read = server.read(Query::Balances { accounts: accounts.clone(), at: Some(to) }, Some(to));
        assert_eq!(read, Some(Ok(Reading::Balances(ledger::Balances { at: to, balances }))));
    }
}

#[test]
fn pages_that_are_cut_add_up_to_the_selection() {
    let mut server = Server::new(2, limits());
    for key in 0..60 {
        let transfers = vec![NamedTransfer::new(&own(0), &own(1), Amount(1)); 1 + key % 3 * 150];
        server.done(&ledger::Request::transact(&key.to_string(), &own(0), transfers));
    }
    for selection in [Selection::ALL.count(55), Selection::ALL.reversed()] {
        let mut next = Some(Query::Statement { account: own(1), selection });
        let mut pages = Vec::new();
        while let Some(query) = next {
            let page = page(server.read(query.clone(), None));
            assert!(codec_bytes(&page) < crate::base::config::limits::CLIENT_FRAME_BYTES);
            next = query.rest(&page);
            pages.push(page.entries);
        }
        let mut expected = sorted(&server, Some(&own(1)));
        if selection.is_reversed {
            expected.reverse();
        }
        expected.truncate(selection.count);
        assert!(pages.len() > 1 && pages.concat() == expected, "{} pages", pages.len());
    }
}

fn codec_bytes(page: &Page) -> usize {
    crate::base::codec::encoded_len(page)
}

/// T1 votes 10 here and 50 elsewhere, and is acknowledged. T2 locks the account at 20, and would
/// hide line 50 from a statement that waits only once.
#[test]
fn a_statement_waits_twice() {
    let mut server = Server::new(1, limits());
    let foreign = account_in(BOTH[1], 0);
    let first = (server.done(&pay("1", &own(0), &foreign)), server.range);
    assert_eq!(server.read(Query::Statement { account: own(0), selection: Selection::ALL }, None), None);
    let second = (server.done(&pay("2", &own(0), &foreign)), server.range);
    let acknowledged = Stamp::new(first.0.nanos() + 40, BOTH[1]);
    for (range, stamp, is_answered) in [(first.1, acknowledged, false), (second.1, second.0, true)] {
        let mut blocks = Vec::new();
        command::put_stamped_outcome(&mut blocks, range, &[Some(stamp)]);
        server.turn(Input::Request {
            client: ClientId(1),
            request: ShardRequest::Submit { request: 2, blocks: Value(blocks.into()) },
        });
        server.outbox.responses.retain(|response| matches!(response, ShardResponse::Books { .. }));
        assert_eq!(server.outbox.responses.len(), usize::from(is_answered));
    }
    let lines = page(server.outbox.responses.pop().map(reading_in)).entries;
    assert_eq!(
        lines[1..].iter().map(|line| (line.stamp, line.balance)).collect::<Vec<_>>(),
        [(second.0, Some(-1)), (acknowledged, Some(-2))]
    );
}

/// A transfer votes 10 here and 50 on a shard that the query does not ask, and is acknowledged.
/// Balances as of 10 would omit it.
#[test]
fn a_shard_reports_its_time_after_the_outcomes_of_its_votes() {
    let mut server = Server::new(1, limits());
    let vote = server.done(&pay("1", &own(0), &account_in(BOTH[1], 0)));
    let ask = QueryRound::Time(Arc::new(Query::Balances { accounts: vec![own(0)], at: None }));
    assert_eq!(server.ask(ShardRequest::Books { request: 2, ask, range_code: 0 }), None, "J4");

    let acknowledged = Stamp::new(vote.nanos() + 40, BOTH[1]);
    let mut blocks = Vec::new();
    command::put_stamped_outcome(&mut blocks, server.range, &[Some(acknowledged)]);
    let request = ShardRequest::Submit { request: 3, blocks: Value(blocks.into()) };
    server.turn(Input::Request { client: ClientId(1), request });

    let reported = server.outbox.responses.iter().find_map(|response| match response {
        ShardResponse::Books { told, .. } if let Ok(QueryRoundAnswer::Time { time, .. }) = **told => {
            Some(time)
        }
        _ => None,
    });
    assert_eq!(reported, Some(acknowledged.nanos()), "J4");
}

/// The next stamp could otherwise fall into a range that was read, if the clock is set back.
#[test]
fn a_range_in_the_past_raises_the_time_and_one_in_the_future_does_not() {
    let mut server = Server::new(1, limits());
    let opened = server.shard.bank().ledger().time();
    server.wall += 1000;
    for (end, time) in [(TODAY + 5000, opened), (TODAY + 500, TODAY + 500)] {
        let selection = Selection::ALL.to(Stamp::last_of(end));
        assert_eq!(page(server.read(Query::Statement { account: own(0), selection }, None)).entries.len(), 1);
        assert_eq!(server.shard.bank().ledger().time(), time);
    }
}

#[test]
fn a_listing_has_the_limits_and_states_of_its_moment() {
    let mut server = Server::new(1, limits());
    let frozen = server.done(&ledger::Request::freeze(&own(0), Direction::In));
    server.done(&ledger::Request::open(&own(1), Limit::ZERO));
    server.fill(20);
    let limited = server.done(&ledger::Request::limit(&own(0), Limit::ZERO));
    for (at, expected) in [
        (frozen.previous(), vec![(0, Limit::NONE, State::Open)]),
        (frozen, vec![(0, Limit::NONE, State::FrozenIn)]),
        (limited, vec![(-20, Limit::ZERO, State::FrozenIn), (20, Limit::ZERO, State::Open)]),
    ] {
        let read = server.read(Query::Accounts { first: ListCursor::FIRST, at: Some(at) }, Some(at));
        let Some(Ok(Reading::Accounts { accounts, next: None, .. })) = read else { panic!("{read:?}") };
        assert_eq!(
            accounts.iter().map(|one| (one.balance, one.limit, one.state)).collect::<Vec<_>>(),
            expected
        );
    }
}
