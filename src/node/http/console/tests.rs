//! The gatherer with servers that answer, refuse and stay silent, and the curves.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crossbeam::channel::{Receiver, bounded};
use serde_json::{Value, json};

use super::ask::PollAnswers;
use super::gatherer::{Gatherer, MAX_SERVERS, PollFn};
use super::time_series::{CounterChange, TimeSeries, quantile, steps};
use super::*;
use crate::base::config::{Timeouts, Topology};
use crate::base::types::{AccountId, Reason, Slot, Transfer};
use crate::coordinator::{Op, Outcome, WriteOutcome};
use crate::net::security::users::{User, UserRole};
use crate::support::metrics::Durations;
use crate::transport::admin::activity::{Activity, Sample, Tally};
use crate::transport::admin::connection::AskError;
use crate::transport::admin::status::{ServerRole, Status};

const LIMIT: Duration = Duration::from_secs(60);
/// The accounts of a bank that began with 100,000 and has got 1500 more.
const GROWN: u64 = 101_500;

fn context(clusters: u16) -> Context {
    let topology = Topology { clusters, accounts: 1000 * u64::from(clusters), ..Topology::default() };
    Context::new(1, topology, Timeouts::default(), BTreeMap::new())
}

/// A healthy server. The first one of each cluster leads.
fn status(server: NodeId) -> Status {
    let leader = NodeId(server.0 - (server.0 - 1) % 3);
    let mut status = Status::new(server);
    status.role = if leader == server { ServerRole::Leader } else { ServerRole::Follower };
    status.leader = Some(leader);
    status.uptime = Duration::from_secs(100);
    status.led_until = Duration::from_secs(101);
    status
}

/// The answers of a server that has as many units on each account as its own number says.
fn answers(server: NodeId, accounts: &[AccountId]) -> PollAnswers {
    let balances = accounts.iter().map(|account| (*account, Ok(u64::from(server.0)))).collect();
    PollAnswers { status: Box::new(status(server)), activity: Activity::default(), balances }
}

/// Visits the console until it shows something.
fn until<T>(gatherer: &Gatherer, search: &ConsoleSearch, shows: impl Fn(&Value) -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        let page: Value = serde_json::from_str(&gatherer.show(search, GROWN, &Login::Open)).expect("JSON");
        if let Some(shown) = shows(&page) {
            return shown;
        }
        assert!(begun.elapsed() < LIMIT, "{page:#}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn verdict(page: &Value) -> Option<String> {
    Some(page["bank"]["verdict"]["lines"][0].as_str()?.to_string())
}

/// Visits the console until its verdict begins like this.
fn page_with(gatherer: &Gatherer, beginning: &str) -> Value {
    until(gatherer, &ConsoleSearch::default(), |page| {
        verdict(page)?.starts_with(beginning).then(|| page.clone())
    })
}

/// The servers of C2 do not answer until the test ends their silence.
#[test]
fn silent_servers_delay_nobody_and_are_named() {
    let (end, silence): (_, Receiver<()>) = bounded(0);
    let asked: Arc<[AtomicUsize; 10]> = Arc::default();
    let counts = asked.clone();
    let ask: Arc<PollFn> = Arc::new(move |_, server, accounts, _| {
        counts[usize::from(server.0)].fetch_add(1, Ordering::Relaxed);
        if (4..=6).contains(&server.0) {
            let _ = silence.recv();
            return Err(AskError::Unreachable(format!("{server} is silent")));
        }
        Ok(answers(server, accounts))
    });
    let gatherer = Gatherer::start(NodeId(1), context(3), ask).expect("a thread");
    let search = ConsoleSearch { account: Some(AccountId(2500)), ..ConsoleSearch::default() };
    let is_waiting = |page: &Value| {
        let waits = verdict(page).is_some_and(|line| line == "Waiting for the answer of S4, S5, S6");
        (waits && page["bank"]["clusters"][0]["leader"] == "S1").then_some(())
    };
    until(&gatherer, &search, is_waiting);
    let displayed = until(&gatherer, &search, |page| {
        let servers = page["account"]["servers"].as_array()?;
        servers.iter().map(|server| server["balance"].as_str().map(String::from)).collect::<Option<Vec<_>>>()
    });
    assert_eq!(displayed, ["7", "8", "9"]);
    let count = |server: usize| asked[server].load(Ordering::Relaxed);
    until(&gatherer, &search, |_| (count(1) >= 3).then_some(()));
    assert_eq!([4, 5, 6].map(count), [1; 3], "one question at a time");
    drop(end);
    let down = |page: &Value| verdict(page).filter(|line| !line.starts_with("Waiting"));
    assert_eq!(until(&gatherer, &search, down), "C2 has no majority: S4, S5 and S6 are down");
    let page = until(&gatherer, &search, |page| Some(page.clone()));
    assert_eq!(page["bank"]["clusters"][1]["servers"][0]["trouble"], "S4 is silent");
    assert_eq!(page["bank"]["clusters"][0]["works"], true);
}

#[test]
fn a_refusal_is_not_taken_for_a_failure() {
    let ask: Arc<PollFn> = Arc::new(|_, _, _, _| Err(AskError::Refused("No commands here".into())));
    let gatherer = Gatherer::start(NodeId(1), context(1), ask).expect("a thread");
    let line = until(&gatherer, &ConsoleSearch::default(), verdict);
    assert_eq!(line, "The console cannot ask every server. No commands here");
}

#[test]
fn a_large_bank_is_shown_in_part() {
    let ask: Arc<PollFn> = Arc::new(|_, server, accounts, _| Ok(answers(server, accounts)));
    let gatherer = Gatherer::start(NodeId(300), context(100), ask).expect("a thread");
    let search = ConsoleSearch { account: Some(AccountId(50_001)), ..ConsoleSearch::default() };
    let page = until(&gatherer, &search, |page| (!page["account"].is_null()).then(|| page.clone()));
    let clusters = page["bank"]["clusters"].as_array().expect("clusters");
    let shown = MAX_SERVERS / 3;
    assert_eq!((clusters.len(), &page["bank"]["other_clusters"]), (shown, &(100 - shown).into()));
    assert_eq!((&clusters[shown - 2]["name"], &clusters[shown - 1]["name"]), (&"C19".into(), &"C100".into()));
    assert_eq!(page["account"]["cluster"], "C51", "its servers are asked all the same");
    let later = [0, 1, 2].map(|cluster: usize| clusters[cluster]["later_accounts"].as_u64());
    assert_eq!(later, [Some(1024), Some(476), Some(0)]);
}

#[test]
fn a_search_names_an_account_or_a_transaction() {
    let parse = |query| ConsoleSearch::parse(query, 3000).map_err(|refusal| refusal.to_string());
    assert_eq!(parse(""), Ok(ConsoleSearch::default()));
    assert_eq!(
        parse("account=3000"),
        Ok(ConsoleSearch { account: Some(AccountId(3000)), ..ConsoleSearch::default() })
    );
    let txn = SearchTarget::Txn("D1-2:7".parse().expect("an id"));
    assert_eq!(parse("txn=D1-2%3A7"), Ok(ConsoleSearch { account: None, targets: vec![txn.clone()] }));
    assert_eq!(
        parse("account=1&txn=D1-2:7"),
        Ok(ConsoleSearch { account: Some(AccountId(1)), targets: vec![txn] })
    );
    let named = SearchTarget::Named("a b&c/EUR".parse().expect("a name"));
    assert_eq!(parse("named=a%20b%26c%2FEUR"), Ok(ConsoleSearch { account: None, targets: vec![named] }));
    for (query, part) in [
        ("named=%3Cb%3E/eur", "alice/EUR"),
        ("txn=alice", "alice/EUR"),
        ("account=3001", "from 1 to 3000"),
        ("account=0", "from 1 to 3000"),
        ("account=", "from 1 to 3000"),
        ("account=%3Cb%3E", "from 1 to 3000"),
        ("txn=7", "D1-2:7"),
        ("txn=%", "D1-2:7"),
        ("txn=%ff%é", "D1-2:7"),
        ("stamp=1798236286123", "a stamp has"),
        ("key=k", "the named account that owns it"),
        ("key=k&owner=1501", "the named account that owns it"),
        ("meta=invoice", "invoice=903"),
        ("key=&owner=a/EUR", "1 to 128 bytes"),
        ("statement=a/EUR&to=%3Cb%3E", "2026-11-30"),
        ("server=1", "the parameters are"),
    ] {
        let why = parse(query).expect_err(query);
        assert!(why.contains(part) && !why.contains('<'), "{query}: {why}");
    }
}

#[test]
fn visitors_see_only_what_they_may_read() {
    let login = |accounts: Option<&str>, names: Option<&str>| {
        let accounts = accounts.map(|text| text.parse().expect("accounts"));
        let names = names.map(|text| text.parse().expect("patterns"));
        Login::User("u".into(), User { accounts, names, ..User::new(UserRole::Read) }.into())
    };
    let logins = [login(None, None), login(None, Some("alice/*")), login(Some("1"), None)];
    let check = |query: &str, expected| {
        let search = ConsoleSearch::parse(query, 3000).expect(query);
        assert_eq!(logins.each_ref().map(|login| search.check(login).is_ok()), expected, "{query}");
    };
    for query in ["named=", "statement=", "curve=", "key=k&owner=", "named=alice/USD&statement="] {
        check(&format!("{query}alice/EUR"), [true, true, false]);
        check(&format!("{query}bob/EUR"), [true, false, false]);
    }
    for query in ["books=", "latest="] {
        check(query, [true, false, false]);
    }
    for query in ["accounts=", "holds=", "ref=x", "meta=a=1", "stamp=1798236286123-145600000002"] {
        check(query, [true, true, false]);
    }
    for query in ["account=2", "txn=D1-2:7"] {
        check(query, [true, false, true]);
    }

    let ask: Arc<PollFn> = Arc::new(|_, server, accounts, _| Ok(answers(server, accounts)));
    let gatherer = Gatherer::start(NodeId(1), context(1), ask).expect("a thread");
    page_with(&gatherer, "The cluster works");
    let console = Console {
        config: SharedConfigState::default(),
        me: NodeId(1),
        context: context(1),
        gatherer: Mutex::new(Some(gatherer)),
    };
    let shown = logins.map(|login| {
        let page: Value =
            serde_json::from_str(&console.answer("", 0, &login).expect("a page")).expect("JSON");
        (page["bank"].is_object(), page["may"]["lists"] == true, page["may"]["journal"] == true)
    });
    assert_eq!(shown, [(true, true, true), (false, true, false), (true, false, false)]);
}

/// S2 is disconnected, S3 has yet to apply a transfer, and C2 has lost its majority.
#[test]
fn stale_balances_are_marked() {
    let ask: Arc<PollFn> = Arc::new(|_, server, accounts, _| {
        let mut answers = answers(server, accounts);
        answers.status.applied = Slot(if server == NodeId(3) { 4 } else { 5 });
        answers.status.failed = matches!(server.0, 2 | 5 | 6);
        Ok(answers)
    });
    let gatherer = Gatherer::start(NodeId(1), context(3), ask).expect("a thread");
    let marks = |account| {
        until(
            &gatherer,
            &ConsoleSearch { account: Some(AccountId(account)), ..ConsoleSearch::default() },
            |page| {
                let servers = page["account"]["servers"].as_array()?;
                let stale: Value = servers.iter().map(|server| server["stale"].clone()).collect();
                let is_whole = servers.iter().all(|server| server["balance"].is_string());
                is_whole.then(|| json!([page["account"]["balance"], stale]))
            },
        )
    };
    assert_eq!(marks(1), json!(["1", [null, "disconnected", "behind its leader"]]));
    assert_eq!(marks(1001), json!([null, ["no leader confirms it", "disconnected", "disconnected"]]));
    assert_eq!(marks(2001), json!(["7", [null, null, null]]));
}

/// S2 was disconnected with five transfers in doubt, of which its cluster has decided four.
#[test]
fn doubts_of_a_server_that_is_behind_do_not_count() {
    let ask: Arc<PollFn> = Arc::new(|_, server, accounts, _| {
        let mut answers = answers(server, accounts);
        answers.status.failed = server == NodeId(2);
        answers.status.in_doubt = if answers.status.failed { 5 } else { 1 };
        Ok(answers)
    });
    let gatherer = Gatherer::start(NodeId(1), context(1), ask).expect("a thread");
    let page = page_with(&gatherer, "C1 works");
    assert_eq!(page["bank"]["in_doubt"]["count"], 1);
}

/// The followers of C2 have yet to notice that their leader is gone.
#[test]
fn an_outage_is_the_first_line_of_the_verdict() {
    let ask: Arc<PollFn> = Arc::new(|_, server, accounts, _| match server.0 {
        2 | 4 => Err(AskError::Unreachable(format!("{server} is gone"))),
        _ => Ok(answers(server, accounts)),
    });
    let gatherer = Gatherer::start(NodeId(1), context(2), ask).expect("a thread");
    let page = page_with(&gatherer, "C");
    let lines = ["C2 has no leader (S4 is down)", "C1 works, but S2 is down"];
    assert_eq!(page["bank"]["verdict"], json!({"state": "bad", "lines": lines}));
}

// ---- curves ----

/// A server that applies twenty transactions a second, after this uptime. All of them cross
/// shards. Each second it has one sync of 2 ms, and a client of it sees one abort.
fn busy(seconds: u64) -> Sample {
    let mut status = status(NodeId(1));
    let mut tally = Tally { half_commits: 20 * seconds, ..Tally::default() };
    status.uptime = Duration::from_secs(seconds);
    status.metrics.counts.committed = 20 * seconds;
    let transfer = Op::Transfer(Transfer { from: AccountId(1), to: AccountId(2), amount: 3 });
    for _ in 0..seconds {
        tally.failures.count(&transfer, &Outcome::Write(WriteOutcome::Aborted(Reason::NoQuorum)));
        tally.syncs.record(Duration::from_millis(2));
    }
    Sample::of(&status, tally)
}

#[test]
fn totals_take_commits_from_one_server_of_a_cluster_and_aborts_from_all() {
    let ask: Arc<PollFn> = Arc::new(|_, server, accounts, after| {
        let mut answers = answers(server, accounts);
        answers.activity.samples = after.is_none().then(|| busy(0)).into_iter().chain([busy(10)]).collect();
        Ok(answers)
    });
    let gatherer = Gatherer::start(NodeId(1), context(3), ask).expect("a thread");
    let page = page_with(&gatherer, "All 3");
    let outcomes = &page["bank"]["outcomes"];
    assert_eq!(outcomes["committed"], 3 * 100);
    assert_eq!(outcomes["aborted"], json!([["no-quorum", 9 * 10]]));
}

/// S1 has restarted on an empty disk, and applied the whole log a second time.
#[test]
fn commits_that_a_server_applies_again_count_once() {
    let ask: Arc<PollFn> = Arc::new(|_, server, accounts, after| {
        let mut answers = answers(server, accounts);
        let processes = if server == NodeId(1) { 2 } else { 1 };
        answers.activity.samples = [busy(0), busy(10)].repeat(if after.is_none() { processes } else { 0 });
        Ok(answers)
    });
    let gatherer = Gatherer::start(NodeId(1), context(1), ask).expect("a thread");
    let page = page_with(&gatherer, "The cluster works");
    assert_eq!(page["bank"]["outcomes"]["committed"], 100);
}

#[test]
fn rates_follow_from_samples_at_any_time() {
    let mut course = TimeSeries::default();
    // The server has been running for 12 s, and the console for 2 s.
    course.add(2.0, &[0, 5, 10, 12].map(busy));
    assert_eq!(course.last_uptime(), Some(Duration::from_secs(12)));
    let committed =
        |course: &TimeSeries, from, to| course.between(from, to).map(|change| change.committed.round());
    assert_eq!(committed(&course, -10.0, 0.0), Some(100.0));
    assert_eq!(committed(&course, -7.5, -2.5), Some(50.0));
    assert_eq!(committed(&course, -11.0, 0.0), None, "it did not run yet");
    assert_eq!(committed(&course, 0.0, 3.0), None, "that has not happened yet");
    // It restarts, and counts from zero.
    course.add(20.0, &[0, 5, 8].map(busy));
    assert_eq!(committed(&course, 0.0, 15.0), None);
    assert_eq!(committed(&course, 12.0, 20.0), Some(80.0));
    // It restarts as a thread, whose uptime continues.
    let as_thread = |seconds| Sample { uptime: Duration::from_secs(10 + seconds), ..busy(seconds) };
    course.add(25.0, &[0, 3].map(as_thread));
    assert_eq!(committed(&course, 19.0, 24.0), None);
    let totals = course.totals();
    assert_eq!((totals.half_commits, totals.failures.aborted().next()), (460, Some(("no-quorum", 23))));
}

#[test]
fn an_idle_server_has_no_rate_and_keeps_its_last_latency() {
    let syncs = |sample: &Sample| sample.tally.syncs;
    let figures = |course: &TimeSeries| (course.rate(2.0), course.mean(2.0, syncs).map(f64::round));
    let mut course = TimeSeries::default();
    course.add(0.0, &[0, 5, 10].map(busy));
    assert_eq!(figures(&course), (Some(20.0), Some(2.0)));
    course.add(30.0, &[Sample { uptime: Duration::from_secs(40), ..busy(10) }]);
    assert_eq!(figures(&course), (Some(0.0), Some(2.0)));
}

#[test]
fn curves_fit_the_time_that_has_passed() {
    let shape = |seconds: f64| {
        let (step, edges) = steps(0.3 - seconds, 0.3);
        (step, edges.len() - 1)
    };
    let shapes = [0.1, 12.0, 100.0, 200.0, 310.0].map(shape);
    assert_eq!(shapes, [(1.0, 1), (1.0, 11), (2.0, 49), (5.0, 39), (5.0, 60)]);
}

#[test]
fn a_single_redis_transfer_does_not_hide_the_latency_of_other_clients() {
    let mut others = CounterChange::default();
    others.decisions[3] = 200.0;
    let mut redis = others;
    redis.transfers[3] = 1.0;
    assert!(!overview::is_mostly_through_gateways(&[others, redis, others, others]));
    assert!(overview::is_mostly_through_gateways(&[
        CounterChange::default(),
        redis,
        CounterChange::default(),
        CounterChange::default()
    ]));
    assert!(!overview::is_mostly_through_gateways(&[CounterChange::default()]));
}

#[test]
fn a_quantile_lies_in_its_range() {
    let mut durations = Durations::default();
    for _ in 0..99 {
        durations.record(Duration::from_micros(400));
    }
    durations.record(Duration::from_millis(4));
    let counts = std::array::from_fn(|i| durations.counts()[i] as f64);
    assert!((0.25..0.5).contains(&quantile(&counts, 0.5).expect("some")));
    assert!((2.5..5.0).contains(&quantile(&counts, 0.999).expect("some")));
    assert_eq!(quantile(&[0.0; 17], 0.5), None);
    let mut longest = [0.0; 17];
    longest[16] = 1.0;
    assert_eq!(quantile(&longest, 0.5), Some(10_000.0));
}

#[test]
fn a_transaction_of_named_accounts_that_stays_in_doubt_is_listed() {
    let ask: Arc<PollFn> = Arc::new(|_, server, accounts, _| {
        let mut answers = answers(server, accounts);
        answers.activity.named_in_doubt = vec!["D1-2:7".parse().expect("an id")];
        Ok(answers)
    });
    let gatherer = Gatherer::start(NodeId(1), context(1), ask).expect("a thread");
    let listed = until(&gatherer, &ConsoleSearch::default(), |page| {
        page["bank"]["in_doubt"]["listed"].get(0).cloned()
    });
    assert_eq!((&listed["id"], &listed["transfer"]), (&json!("D1-2:7"), &Value::Null));
}
