//! Reads across cuts (G7 to G9). Two founders and three added shards have one server each, and the
//! queries come from a coordinator that does not know of any cut.

use std::assert_matches;
use std::time::Duration;

use super::*;
use crate::bank::named::split_plan::{self, NextStep};
use crate::bank::{Bank, SlotEffects, begin_restored};
use crate::base::config::limits::MAX_EXCERPTS;
use crate::base::config::{BucketMap, Timeouts};
use crate::coordinator::message::ServerRefusal;
use crate::coordinator::{self, Coordinator, LinkEvent, Op, Outcome, ReadOutcome};
use crate::ledger::read::Read;
use crate::ledger::reversal::Reversal;
use crate::ledger::{AccountCursor, Entry, Filter, HoldCursor, ListCursor, Listed, Selection, Subject};

const CLUSTERS: u16 = 5;
/// The parent and the child of each split: a child, a grandchild, and a second child.
const SPLITS: [(u16, u16); 3] = [(1, 3), (3, 4), (1, 5)];
const TICK: Duration = Duration::from_millis(5);

struct Growing {
    servers: Vec<Server>,
    coordinator: Coordinator,
    /// The coordinator as it was before the first split.
    stale: Coordinator,
    out: coordinator::Output,
    now: Time,
    is_copying: bool,
    accounts: Vec<Account>,
    /// The stamps of all entries.
    stamps: Vec<Stamp>,
}

impl Growing {
    fn new() -> Growing {
        let roster = TOPOLOGY.roster().with_clusters(CLUSTERS);
        let found = |me| {
            let mut server = Server::found(me, Limits { journal_file_bytes: 4096, ..limits() });
            server.shard = server.shard.with_roster(roster.clone(), server.now);
            server.range.session = Session::new(BOTH[usize::from(me == ME)], 1);
            for other in roster.servers() {
                server.turn(Input::Remote(LinkEvent::Connected(other)));
            }
            server
        };
        let servers: Vec<Server> = roster.servers().map(found).collect();
        let now = servers.iter().map(|server| server.now).max().expect("servers");
        let coordinator = Coordinator::hosted(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), now)
            .with_roster(roster.clone(), now);
        let accounts = (0..20).map(own).chain([account_in(BOTH[1], 0)]).collect();
        let (out, stamps) = Default::default();
        let mut bank = Growing {
            servers,
            stale: coordinator.clone(),
            coordinator,
            out,
            now,
            is_copying: true,
            accounts,
            stamps,
        };
        for server in roster.servers() {
            bank.step(LinkEvent::Connected(server).into());
        }
        bank.for_all(|account| ledger::Request::open(account, Limit::NONE));
        bank.deposit("first");
        bank.step(coordinator::Input::Submit { tag: 1, op: Op::Query(Query::Books.into()) });
        bank.outcome();
        bank.stale = bank.coordinator.clone();
        bank
    }

    fn map(&self) -> BucketMap {
        let mut map = TOPOLOGY.placement().founding_map();
        for server in &self.servers {
            map.learn(server.shard.bank().ledger().map().cuts());
        }
        map
    }

    fn account_of(&self, shard: u16) -> Account {
        let is_there = |account: &&Account| account.home_in(&self.map()) == Some(ShardId(shard));
        self.accounts.iter().find(is_there).expect("each shard gets an account").clone()
    }

    /// Executes a request that concerns one shard.
    fn execute(&mut self, request: &ledger::Request) -> Stamp {
        for server in &mut self.servers {
            server.wall += 1000;
        }
        let map = self.map();
        let home = request.account().home_in(&map).expect("an owner");
        let server = &mut self.servers[home.index()];
        server.range.first += 1;
        let range = server.range;
        let response = server.submit(|out| {
            command::put_ledger(out, range, &[home], |out| command::put_entry(out, request, "ann", |_| true));
            command::set_range_code(out, map.range_code(home));
        });
        let ShardResponse::Done { results, .. } = &response else { panic!("{request}: {response:?}") };
        let Some(stamp) = results[0].notes().next().flatten().and_then(VoteNote::stamp) else {
            panic!("{request}: {response:?}")
        };
        self.stamps.push(stamp);
        stamp
    }

    fn for_all(&mut self, request: impl Fn(&Account) -> ledger::Request) -> Vec<Stamp> {
        self.accounts.clone().iter().map(|account| self.execute(&request(account))).collect()
    }

    /// Gives each account one more unit.
    fn deposit(&mut self, key: &str) -> Vec<Stamp> {
        self.for_all(|account| ledger::Request::deposit(key, account, Amount(1)).reference("deposit"))
    }

    fn step(&mut self, input: coordinator::Input) {
        self.coordinator.step(self.now, input, &mut self.out);
    }

    /// Gives the coordinator and each server a turn.
    fn tick(&mut self) {
        self.now = self.now + TICK;
        self.step(coordinator::Input::TurnEnd);
        for server in &mut self.servers {
            server.now = self.now;
            server.turn(Input::Timer { random: 1 });
        }
        for (to, request) in std::mem::take(&mut self.out.send) {
            self.servers[to.index()].turn(Input::Request { client: ClientId(2), request });
        }
        for from in (1..=CLUSTERS).map(NodeId) {
            for response in std::mem::take(&mut self.servers[from.index()].outbox.responses) {
                self.step(LinkEvent::Response { from, response }.into());
            }
        }
        for child in 0..self.servers.len() {
            while self.is_copying
                && let Some((from, request)) = self.servers[child].outbox.remote.pop()
            {
                if matches!(request, ShardRequest::Journal { .. }) {
                    let response = self.servers[from.index()].ask(request).expect("an answer");
                    self.servers[child].turn(Input::Remote(LinkEvent::Response { from, response }));
                }
            }
        }
    }

    /// Continues a split until its next step is `goal`.
    fn split_until(&mut self, (parent, child): (u16, u16), goal: NextStep) {
        for server in &mut self.servers {
            server.wall += 1000;
        }
        for _ in 0..1000 {
            let status = |server: &Server| server.shard.bank().split_status();
            let shards: Vec<_> = self.servers[..child.into()].iter().map(status).collect();
            match split_plan::next(&shards, ShardId(parent), 7, true).expect("a possible split") {
                next if next == goal => return,
                NextStep::Propose(shard, step) => self.servers[shard.index()].turn(Input::Split(step)),
                _ => self.tick(),
            }
        }
        panic!("the split does not reach {goal:?}");
    }

    fn split(&mut self, pair: (u16, u16)) {
        self.split_until(pair, NextStep::Done);
    }

    fn submit(&mut self, op: Op) {
        self.coordinator = self.stale.clone();
        self.step(coordinator::Input::Submit { tag: 1, op });
    }

    fn outcome(&mut self) -> Outcome {
        let deadline = self.now + Timeouts::default().answer();
        while self.out.answers.is_empty() {
            assert!(self.now < deadline, "Q2: the question gets no answer");
            self.tick();
        }
        self.out.answers.remove(0).outcome
    }

    fn reading(&mut self) -> Result<Reading, Unread> {
        match self.outcome() {
            Outcome::Read(ReadOutcome::Query(result)) => *result,
            other => panic!("G7: {other:?}"),
        }
    }

    fn read(&mut self, query: impl Into<Query>) -> Reading {
        self.submit(Op::Query(Arc::new(query.into())));
        self.reading().expect("G7: a question outlasts a cut")
    }

    fn entries(&mut self, query: impl Into<Query>) -> Vec<Entry> {
        reading::page(Some(Ok(self.read(query)))).entries
    }

    fn balance(&mut self, account: &Account) -> i128 {
        self.submit(Op::Account(account.clone()));
        match self.outcome() {
            Outcome::Read(ReadOutcome::Account(info)) => info.balance,
            other => panic!("G7: {other:?}"),
        }
    }

    fn list(&mut self, subject: Subject) -> Listed {
        let mut read = Read::search(subject).expect("a valid search");
        loop {
            let Reading::List(list) = self.read(read.query().clone()) else { panic!("no list") };
            if let Some(page) = read.collect(list) {
                return page;
            }
        }
    }

    /// All accounts as an export lists them, sorted by name.
    fn export(&mut self, at: Stamp) -> Vec<Account> {
        let mut all = Vec::new();
        let mut cursor = Some(ListCursor::FIRST);
        while let Some(first) = cursor {
            let Reading::Accounts { accounts, next, .. } = self.read(Query::Accounts { first, at: Some(at) })
            else {
                panic!("no accounts")
            };
            all.extend(accounts.into_iter().map(|listed| listed.account));
            cursor = next;
        }
        sorted(all)
    }
}

fn sorted<T: Ord>(mut items: Vec<T>) -> Vec<T> {
    items.sort();
    items
}

fn stamps(entries: &[Entry]) -> Vec<Stamp> {
    entries.iter().map(|entry| entry.stamp).collect()
}

fn hold(key: &str, payer: &Account) -> ledger::Request {
    ledger::Request::hold(key, payer, &payer.world(), Amount(1), Duration::from_secs(60))
}

#[test]
fn money_counts_once_before_at_and_after_each_cut() {
    let mut bank = Growing::new();
    let world = own(0).world();
    let count = bank.accounts.len() as i128;
    let mut moments = Vec::new();
    for (each, pair) in (1..).zip(SPLITS) {
        bank.split(pair);
        let cut = bank.map().cut_for(ShardId(pair.1)).expect("a cut").nanos;
        moments.extend([cut - 1, cut, cut + 1].map(|nanos| (Some(Stamp::last_of(nanos)), each)));
        assert_eq!(bank.balance(&world), -count * each, "G7");
        bank.deposit(&each.to_string());
        assert_eq!(bank.balance(&world), -count * (each + 1), "G7");
        assert_eq!(bank.balance(&bank.account_of(pair.1)), each + 1, "G7");
    }
    for (at, each) in moments.into_iter().chain([(None, 4)]) {
        let accounts = (1..=CLUSTERS).map(|shard| bank.account_of(shard)).chain([world.clone()]).collect();
        let Reading::Balances(found) = bank.read(Query::Balances { accounts, at }) else {
            panic!("no balances")
        };
        assert_eq!(found.balances, [each, each, each, each, each, -count * each], "G9: at {at:?}");
        let Reading::Books(books) = bank.read(Subject::Books(Filter { at, ..Filter::default() })) else {
            panic!("no books")
        };
        let totals = books.currencies["EUR"];
        assert_eq!([totals.issued, totals.held], [count * each; 2], "G9: at {at:?}");
    }
}

#[test]
fn a_sum_that_looks_up_each_balance_counts_no_copied_deposit() {
    let mut bank = Growing::new();
    bank.split(SPLITS[0]);
    let at = Some(bank.execute(&hold("moment", &own(0))));
    let moved = bank.account_of(3);
    for key in 0..100 {
        bank.execute(&ledger::Request::deposit(&format!("later-{key}"), &moved, Amount(1)));
    }
    let only_world = Filter { prefix: "world".into(), at, ..Filter::default() };
    let Reading::Books(books) = bank.read(Subject::Books(only_world)) else { panic!("no books") };
    assert_eq!(books.currencies["EUR"].issued, bank.accounts.len() as i128, "G9");
}

#[test]
fn the_stream_and_a_reference_have_each_entry_once_and_no_cut() {
    let mut bank = Growing::new();
    for pair in SPLITS {
        bank.split(pair);
        bank.deposit(&pair.1.to_string());
    }
    let mut seen: Vec<Stamp> = Vec::new();
    while seen.len() < bank.stamps.len() {
        let selection = Selection::ALL.after(seen.last().copied().unwrap_or(Stamp::ZERO)).count(16);
        let page = stamps(&bank.entries(Query::Stream { selection, wait_ms: 0 }));
        assert!(!page.is_empty(), "G7: entries are missing");
        seen.extend(page);
    }
    assert_eq!(seen, bank.stamps, "G9");
    let backwards = bank.entries(Query::Stream { selection: Selection::ALL.reversed(), wait_ms: 0 });
    assert!(stamps(&backwards).iter().rev().eq(&seen), "G9");
    let found = bank.entries(Subject::reference("deposit", Selection::ALL));
    assert_eq!(stamps(&found), seen[bank.accounts.len()..], "G9");
    let cut = bank.map().cuts()[0];
    assert_eq!(bank.entries(Subject::Entry(Stamp::new(cut.nanos, cut.parent))), [], "G9");
}

#[test]
fn a_cut_in_any_round_hides_no_entry_from_a_waiting_consumer() {
    for rounds in 1..=3 {
        let mut bank = Growing::new();
        let cut = command::SplitStep::Cut { child: ShardId(3), token: 7 };
        bank.split_until(SPLITS[0], NextStep::Propose(BOTH[0], cut));
        let selection = Selection::ALL.from(bank.read(Query::Books).at().next());
        if rounds > 1 {
            bank.execute(&hold("ends the wait", &own(0)));
        }
        bank.submit(Op::Query(Query::Stream { selection, wait_ms: 1000 }.into()));
        for _ in 0..(rounds - 1).max(1) {
            bank.tick();
        }
        // The coordinator is paused, and its answers wait for it.
        let waiting = std::mem::replace(&mut bank.coordinator, bank.stale.clone());
        bank.split_until(SPLITS[0], NextStep::Finishing);
        let answers = std::mem::take(&mut bank.servers[0].outbox.responses);
        bank.split(SPLITS[0]);
        let last = bank.execute(&hold("in the child", &bank.account_of(3)));
        bank.coordinator = waiting;
        for response in answers {
            bank.step(LinkEvent::Response { from: ME, response }.into());
        }
        let page = reading::page(Some(bank.reading()));
        assert_eq!(stamps(&page.entries).last(), Some(&last), "G7: a cut in round {rounds}");
    }
}

#[test]
fn a_child_holds_a_question_until_its_cut_and_never_calls_an_account_unknown() {
    let mut bank = Growing::new();
    bank.split_until(SPLITS[0], NextStep::Finishing);
    bank.is_copying = false;
    let lookup = Op::Query(Query::Lookup { account: bank.account_of(3), key: "first".into() }.into());
    bank.submit(lookup.clone());
    assert_eq!(bank.reading(), Err(Unread::Incomplete(ShardId(3))), "G7");
    bank.submit(lookup);
    for _ in 0..10 {
        bank.tick();
    }
    bank.step(coordinator::Input::TurnEnd);
    assert!(bank.out.answers.is_empty() && bank.out.send.is_empty(), "G7: {:?}", bank.out);
    bank.is_copying = true;
    assert_eq!(reading::page(Some(bank.reading())).entries.len(), 1, "G7");
}

#[test]
fn an_account_keeps_its_past_in_a_grandchild() {
    let mut bank = Growing::new();
    bank.for_all(|account| hold("card", account).reference("order"));
    for pair in SPLITS {
        bank.split(pair);
    }
    let account = bank.account_of(4);
    let deposit = bank.entries(Query::Lookup { account: account.clone(), key: "first".into() })[0].stamp;
    let reversal = Reversal::of(deposit).request(&bank.read(Subject::Original(deposit))).expect("L8");
    bank.execute(&ledger::Request::post("card", &account, &account.world(), Amount(1)));
    bank.execute(&reversal);
    let lines = bank.entries(Query::Statement { account, selection: Selection::ALL });
    assert_eq!(lines.iter().filter_map(|line| line.balance).collect::<Vec<_>>(), [0, 1, 1, 0, -1], "G9");
    assert_eq!((lines[3].reference(), lines[4].reverses()), ("order", Some(deposit)), "G9");
}

#[test]
fn a_list_of_accounts_that_spans_cuts_has_each_once() {
    let mut bank = Growing::new();
    bank.split(SPLITS[0]);
    let between = bank.deposit("second")[0];
    let mut splits = SPLITS[1..].iter();
    let mut listed = Vec::new();
    let mut next = Some(AccountCursor::default());
    while let Some(cursor) = next {
        let Listed::Accounts(page, rest) = bank.list(Subject::Accounts { cursor, count: 3 }) else {
            panic!("reservations")
        };
        assert!(page.iter().all(|one| one.balance == 2), "J8: {page:?}");
        listed.extend(page.into_iter().map(|one| one.account));
        if let Some(pair) = splits.next() {
            bank.split(*pair);
            bank.deposit(&pair.1.to_string());
        }
        next = rest;
    }
    let all = sorted(bank.accounts.clone());
    assert_eq!(sorted(listed), all, "J8");
    for at in [between, bank.read(Query::Books).at()] {
        assert_eq!(bank.export(at), all, "J8");
    }
    assert_eq!(bank.export(bank.stamps[9]), sorted(bank.accounts[..10].to_vec()), "G9");
}

#[test]
fn a_list_of_reservations_that_spans_cuts_has_each_once() {
    let mut bank = Growing::new();
    let made = ["a", "b"].map(|key| bank.for_all(|account| hold(key, account))).concat();
    let mut splits = SPLITS.into_iter();
    for count in [5, 1] {
        let mut listed = Vec::new();
        let mut next = Some(HoldCursor::default());
        while let Some(cursor) = next {
            let Listed::Holds(page, rest) = bank.list(Subject::Holds { cursor, count }) else {
                panic!("accounts")
            };
            assert!(page.len() == count || rest.is_none(), "J8: only the last page is short");
            listed.extend(stamps(&page));
            assert!(listed.len() <= made.len(), "J8: reservations are repeated");
            if let Some(pair) = splits.next() {
                bank.split(pair);
            }
            next = rest;
        }
        assert_eq!(sorted(listed), made, "J8");
    }
    let of_one = bank.list(Subject::Holds { cursor: HoldCursor::of(&bank.account_of(4)), count: 5 });
    assert_matches!(of_one, Listed::Holds(holds, None) if holds.len() == 2);
}

#[test]
fn a_child_reports_a_copied_restore_to_a_consumer_that_has_missed_it() {
    let mut founders = BOTH.map(|shard| Bank::new(TOPOLOGY, shard).with_shipped_rules());
    let mut journal = begin_restored(&mut founders, 1).expect("new banks").remove(0);
    let mut child = Server::found(NodeId(3), limits());
    let shards = [&founders[0], &founders[1], child.shard.bank()].map(|bank| bank.split_status());
    let Ok(NextStep::Propose(_, follow)) = split_plan::next(&shards, BOTH[0], 7, true) else {
        panic!("no first step")
    };
    child.turn(Input::Split(follow));

    let mut blocks = Vec::new();
    command::put_split(&mut blocks, command::SplitStep::Count(3));
    command::put_split(&mut blocks, command::SplitStep::Cut { child: ShardId(3), token: 7 });
    command::set_wall_time(&mut blocks, TODAY);
    let mut effects = SlotEffects::default();
    founders[0].apply(crate::base::types::Slot(2), &Value::from_slice(&blocks), &mut effects);
    journal.extend_from_slice(effects.events.bytes());
    let bytes = Value::from_slice(&journal);
    let response = ShardResponse::Journal { request: 0, position: 0, bytes, boundary: journal.len() as u64 };
    child.turn(Input::Remote(LinkEvent::Response { from: ME, response }));

    let selection = Selection::ALL.after(Stamp::new(TODAY - 1, BOTH[0]));
    let ask = QueryRound::Resume {
        query: Query::Stream { selection, wait_ms: 0 }.into(),
        at: Stamp::last_of(TODAY),
    };
    let range_code = founders[0].ledger().map().range_code(ShardId(3));
    let page = reading::page(child.ask(ShardRequest::Books { request: 1, ask, range_code }).map(reading_in));
    assert_matches!(page.entries[..], [Entry { backup: Some(_), .. }], "J5: {page:?}");
}

#[test]
fn an_empty_child_neither_votes_nor_closes_sessions() {
    let mut bank = Growing::new();
    let child = &mut bank.servers[2];
    let range = child.range;
    let fence = child.submit(|out| command::put_fence(out, range));
    let close = child.submit(|out| command::put_close(out, range.session, 1));
    for response in [fence, close] {
        assert_matches!(
            response,
            ShardResponse::Refused { why: ServerRefusal::Busy, .. },
            "G12: {response:?}"
        );
    }
}

/// Damage in the first event would fail any request that read it again.
#[test]
fn a_window_of_excerpts_is_queued_and_reads_no_earlier_events_again() {
    let mut parent = Server::new(2, limits());
    parent.fill(20);
    let request = |position| ShardRequest::Journal { request: 0, event: 0, position };
    let Some(ShardResponse::Journal { boundary, .. }) = parent.ask(request(0)) else { panic!("no excerpt") };
    flip(
        &parent.disk,
        &crate::journal::files::file_name(0),
        crate::journal::files::HEADER_BYTES as usize + 9,
    );
    parent.runs_reader = false;
    for position in (boundary..).step_by(command::MAX_COPY_BYTES).take(MAX_EXCERPTS) {
        assert_eq!(parent.ask(request(position)), None);
    }
    parent.runs_reader = true;
    parent.turn(Input::Timer { random: 1 });
    let is_excerpt = |response: &&ShardResponse| matches!(response, ShardResponse::Journal { .. });
    assert_eq!(parent.outbox.responses.iter().filter(is_excerpt).count(), MAX_EXCERPTS, "Q7");
}
