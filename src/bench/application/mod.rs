//! The loads of `--queries`: the reads of an application, one kind after the other, beside a steady
//! flow of payments. Every reply is checked, and so are the books at the end.

mod clients;
pub(super) mod users;

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::base::config::Settings;
use crate::base::os::flush;
use crate::bench::figures::grouped;
use crate::bench::{BankUnderTest, BenchArgs, EndCondition, Interface, check};
use crate::client::config_file::ClusterConfig;
use crate::client::{Bank, Error};
use crate::ledger::Request;
use crate::terminal::exit::{CommandError, ResultExt};
use crate::terminal::print::layout::{count, fold, micros, plain, shape};
use crate::terminal::print::progress;
use clients::{Clients, LoadResult, PAYMENTS_PER_SECOND};
use users::{UserLoad, Users};

/// The size of the batches that create the data, and the number of them in flight.
const BATCH: usize = 8190;
const BATCHES_IN_FLIGHT: usize = 3;

/// The loads of a run, and the number of users in its bank.
#[derive(Clone, Debug)]
pub struct Application {
    pub loads: Vec<UserLoad>,
    pub users: u64,
}

/// Starts a bank, measures each load, and returns the text or the JSON of the results.
pub(super) fn measure(
    args: &BenchArgs,
    application: &Application,
    stop: &AtomicBool,
) -> Result<String, CommandError> {
    let EndCondition::After(span) = args.load.end else {
        return Err(CommandError::usage(
            "--queries measures for a time; use --seconds instead of --transfers",
        ));
    };
    let mut servers = BankUnderTest::start(args).map_err(CommandError::usage)?;
    let context = servers.fleet.context().clone();
    let config = ClusterConfig { context, settings: Settings::default(), allow_admin: false };
    let bank = Bank::start(&config, None).or_failure("a client cannot connect")?;
    let users = Users(application.users);
    create(&bank, users, stop).or_failure("the users cannot be created")?;
    check::all_agree(&mut *servers.fleet)?;
    flush::page_cache(servers.dir.path());

    let clients = Clients::connect(&config.context, args.load.clients, users, args.interface, args.seed);
    let mut clients = clients.or_failure("a client cannot connect")?;
    let mut results = Vec::new();
    for &load in application.loads.iter().take_while(|_| !stop.load(Ordering::Relaxed)) {
        let measured = clients.run(load, args.load.warm_up, stop).and_then(|_| clients.run(load, span, stop));
        results.push((load, measured.or_failure(format!("the load `{}` has failed", load.name()))?));
    }

    let books = bank.books().or_failure("the books cannot be read")?;
    if books.currencies.values().any(|totals| (totals.issued, totals.held) != (0, 0)) {
        return Err(CommandError::failure(format!("the balances do not add up to 0: {books:?}")));
    }
    check::all_agree(&mut *servers.fleet)?;
    Ok(if args.json { to_json(args, users, &results).to_string() } else { to_text(args, users, &results) })
}

fn create(bank: &Bank, users: Users, stop: &AtomicBool) -> Result<(), Error> {
    let bar = progress::bar(true, users.stages().count() as u64, "creating users {wide_bar} {percent} %");
    for stage in users.stages() {
        let requests = Mutex::new(stage.take_while(|_| !stop.load(Ordering::Relaxed)));
        let send = || loop {
            let batch: Vec<Request> = requests.lock().by_ref().take(BATCH).collect();
            if batch.is_empty() {
                return Ok(());
            }
            if let Some(error) = bank.execute_all(batch).into_iter().find_map(Result::err) {
                return Err(error);
            }
        };

        std::thread::scope(|scope| {
            let senders = [(); BATCHES_IN_FLIGHT].map(|()| scope.spawn(send));
            senders.into_iter().try_for_each(|sender| sender.join().expect("a sender does not panic"))
        })?;
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(())
}

fn rate(result: &LoadResult) -> f64 {
    result.requests.summary().count as f64 / result.span.as_secs_f64()
}

fn to_json(args: &BenchArgs, users: Users, results: &[(UserLoad, LoadResult)]) -> Value {
    let loads = results.iter().map(|(load, result)| {
        json!({
            "load": load.name(),
            "requests_per_second": rate(result),
            "latency_us": result.requests.summary(),
            "payment_latency_us": result.payments.summary(),
        })
    });
    json!({
        "clusters": args.topology.clusters,
        "users": users.0,
        "clients": args.load.clients,
        "http": args.interface == Interface::Http,
        "loads": Vec::from_iter(loads),
    })
}

fn to_text(args: &BenchArgs, users: Users, results: &[(UserLoad, LoadResult)]) -> String {
    let description = format!(
        "Bank: {} with synced logs, and {} users. Each has two accounts, a reservation and twenty payments.\n\
         Load: {} with one {} request in flight each, beside {PAYMENTS_PER_SECOND} payments a second.",
        shape(&args.topology),
        grouped(users.0),
        count(args.load.clients as u64, "client"),
        if args.interface == Interface::Http { "HTTP" } else { "RESP" },
    );
    let rows = results.iter().map(|(load, result)| {
        let [p50, p99] = [0.5, 0.99].map(|share| micros(result.requests.quantile(share)));
        vec![load.name(), grouped(rate(result) as u64), p50, p99, micros(result.payments.quantile(0.99))]
    });
    let table = plain(&["load", "requests/s", "p50", "p99", "payments' p99"], rows.collect(), 1..5);

    let checked = "Checked: every reply had the expected items, the servers of each cluster agree, and the books add up.";
    format!("{}\n\n{table}\n\n{}", fold(&description), fold(checked))
}
