//! A small answer takes few reads, and several readers share the work.

use super::*;
use crate::journal::ReadTally;
use crate::ledger::{AccountCursor, Selection, Subject};

/// A journal of many runs, in which the account 2 has one old payment with a reference.
fn long_history() -> Server {
    let mut server = Server::new(3, limits());
    server.done(&pay("old", &own(2), &own(1)).reference("invoice"));
    for number in 0..150 {
        server.done(&pay(&number.to_string(), &own(0), &own(1)).reference(&format!("order-{number}")));
    }
    assert!(server.files("index-").len() > 4);
    server
}

/// Returns the calls that the answer to `query` takes, and the answer.
fn calls(server: &mut Server, query: &Query) -> (u64, Reading) {
    let mut tally = ReadTally::default();
    let answer = tally.add_reads_of(|| server.read(query.clone(), None));
    (tally.calls, answer.expect("an answer").expect("an intact journal"))
}

#[test]
fn a_search_reads_no_page_in_vain_twice() {
    let mut server = long_history();
    let find = Subject::Entries {
        reference: "invoice".into(),
        pairs: Default::default(),
        selection: Selection::ALL,
    };
    let statement = Query::Statement { account: own(2), selection: Selection::ALL.reversed().count(1) };

    for (query, events) in [(find.into(), 1), (statement, 2)] {
        let (_, first) = calls(&mut server, &query);
        let (calls, again) = calls(&mut server, &query);
        assert!(matches!(&first, Reading::Page(page) if page.entries[0].key == "old") && again == first);
        // The start of the range takes a page and a few events, unless it is in memory.
        assert!(calls <= events + 4, "{calls} calls for {query:?}");
    }
}

#[test]
fn a_list_takes_unchanged_accounts_from_the_state() {
    let mut server = long_history();
    server.done(&ledger::Request::open(&own(3), Limit::ZERO));
    let list = Subject::Accounts { cursor: AccountCursor::default(), count: 3 }.into();
    calls(&mut server, &list);

    let (calls, Reading::List(list)) = calls(&mut server, &list) else { panic!("no list") };
    let balances = Vec::from_iter(list.accounts.iter().map(|account| account.balance));
    assert_eq!((calls, balances), (0, vec![-150, 151, -1]));
}

#[test]
fn each_reader_of_the_pool_takes_a_statement() {
    let mut server = long_history();
    let statement = Query::Statement { account: own(1), selection: Selection::ALL.count(3) };
    let expected = server.read(statement.clone(), None);

    server.runs_reader = false;
    let readers = server.readers.pages.len();
    for _ in 0..readers {
        assert_eq!(server.read(statement.clone(), None), None);
    }
    for reader in &mut server.readers.pages {
        assert!(reader.has_work() && reader.work());
    }

    server.turn(Input::WallTime(server.wall));
    let answers = Vec::from_iter(server.outbox.responses.drain(..).map(reading_in).map(Some));
    assert!(readers > 1 && answers == vec![expected; readers]);
}

#[test]
fn the_first_query_loads_the_newest_files() {
    let mut server = Server::new(2, Limits { cached_journal_bytes: 4 * FILE_BYTES, ..limits() });
    server.fill(40);
    let loaded = |server: &Server| {
        let sealed = server.journal.view.sealed.iter().rev();
        sealed.take_while(|span| server.keeper.warming.has_loaded(**span)).count()
    };
    assert_eq!(loaded(&server), 0);

    server.read(Query::Statement { account: own(0), selection: Selection::ALL.count(1) }, None);
    assert!((3..=4).contains(&loaded(&server)), "{}", loaded(&server));
}
