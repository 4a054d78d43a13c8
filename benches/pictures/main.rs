//! Makes the pictures of the README from a running bank, and the plots of
//! `docs/reference/performance.md` from its tables, and writes them to `docs/pictures`.
//!
//! Run it with `make pictures`, which needs chromium. Arguments such as `console` select pictures.

mod bars;
#[path = "../../tests/support/browser.rs"]
mod browser;
mod drawing;
mod palette;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::json;
use shardpaxosbank::config::{Settings, Topology};
use shardpaxosbank::internal::admin::command::{AdminCommand, AdminReport};
use shardpaxosbank::internal::admin::status::{ServerRole, Status};
use shardpaxosbank::internal::runner::cluster::{DataDir, Fleet, ThreadFleet};
use shardpaxosbank::internal::runner::report::ServerChange;
use shardpaxosbank::types::{AccountId, NodeId, ShardId, Transfer};

use browser::Browser;
use drawing::{Scene, Server, Shard};

/// The transfer of the README.
const TRANSFER: Transfer = Transfer { from: AccountId(100), to: AccountId(1501), amount: 8 };
const TRACE_WINDOW: (u32, u32) = (1366, 730);
const CONSOLE_WINDOW: (u32, u32) = (1366, 740);
/// The transfers that each client of the load has in progress.
const PIPELINE: usize = 16;

fn main() {
    let wanted: Vec<String> = std::env::args().skip(1).filter(|word| !word.starts_with('-')).collect();
    let write = |name: &str, make: fn() -> Vec<u8>| {
        if wanted.is_empty() || wanted.iter().any(|word| name.starts_with(word)) {
            let path = Path::new("docs/pictures").join(name);
            let bytes = make();
            std::fs::write(&path, &bytes).expect("the checkout can be written");
            println!("{}: {} kB", path.display(), bytes.len().div_ceil(1000));
        }
    };
    write("bank.svg", bank);
    write("trace.png", trace);
    write("console.png", console);
    write("peers.svg", || plot("batches with keys and a history"));
    write("capacity.svg", || plot("shards"));
}

fn plot(table: &str) -> Vec<u8> {
    bars::draw(&std::fs::read_to_string("docs/reference/performance.md").expect("a checkout"), table)
        .into_bytes()
}

/// Draws the clusters after one transfer across two of them.
fn bank() -> Vec<u8> {
    let mut bank = start(Topology::default());
    let topology = bank.context().topology;
    let mut client = Client::connect(&bank, NodeId(1));
    // These reads return once every shard has a leader.
    let first_account = |shard| AccountId(*topology.placement().first_accounts(shard).start());
    for shard in topology.roster().shards() {
        client.balance(first_account(shard));
    }
    let before = [TRANSFER.from, TRANSFER.to].map(|account| (account, client.balance(account)));
    let Transfer { from, to, amount } = TRANSFER;
    assert_eq!(client.ask(&[format!("TRANSFER {from} {to} {amount}")]), ["+OK"]);
    let describe = |shard| {
        let own = before.into_iter().find(|(account, _)| topology.unmoved().home_of(*account) == Some(shard));
        // A read waits for the outcome of the transfer.
        if let Some((account, _)) = own {
            client.balance(account);
        }
        let leader = leader(&mut bank, shard);
        let mut server = |name| {
            bank.ask(name, AdminCommand::AwaitApplied(leader.decided)).expect("the server catches up");
            let accounts = own.iter().map(|(account, _)| *account).collect();
            let Ok(AdminReport::Balances(stored)) = bank.ask(name, AdminCommand::Balances(accounts)) else {
                panic!("{name} tells no balance")
            };
            Server { name, balance: stored.first().copied().flatten() }
        };
        let mut servers: Vec<Server> = topology.roster().servers_of(shard).map(&mut server).collect();
        servers.sort_by_key(|server| server.name != leader.server);
        Shard { id: shard, accounts: topology.placement().first_accounts(shard), before: own, servers }
    };
    drawing::draw(&Scene { transfer: TRANSFER, shards: topology.roster().shards().map(describe).collect() })
        .into_bytes()
}

/// Photographs the trace page of the tour, which opens on a transfer across shards.
fn trace() -> Vec<u8> {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut tour = Command::new(env!("CARGO_BIN_EXE_bank"));
    tour.args(["demo", "--no-interactive", "--trace"]).arg(dir.path()).stdout(Stdio::null());
    assert!(tour.status().expect("bank starts").success(), "the tour fails");
    let page = dir.path().join("index.html");
    let mut browser = open(&format!("file://{}", page.display()), TRACE_WINDOW);
    browser.until("document.querySelector('.step') !== null");
    photograph(&mut browser)
}

/// Photographs the console of a bank under load, some seconds after C2 has lost its leader.
fn console() -> Vec<u8> {
    let mut bank = start(Topology { initial_balance: 200, ..Topology::default() });
    let address = bank.console(0).expect("a port");
    let mut browser = open(&format!("{address}#{}", TRANSFER.to), CONSOLE_WINDOW);
    let is_over = AtomicBool::new(false);
    let accounts = bank.context().topology.accounts;
    let after = |seconds: u32| format!("performance.now() > {seconds} * 1000");
    std::thread::scope(|scope| {
        for server in [2, 3, 8, 9] {
            let client = Client::connect(&bank, NodeId(server));
            let is_over = &is_over;
            scope.spawn(move || client.keep_busy(accounts, is_over));
        }
        let _ends_the_load = Ends(&is_over);
        browser.until(&after(20));
        let leader = leader(&mut bank, ShardId(2)).server;
        bank.change(leader, ServerChange::Fail).expect("the leader obeys");
        browser.until(&after(32));
        photograph(&mut browser)
    })
}

/// Sets its flag when it is dropped, also after a panic.
struct Ends<'a>(&'a AtomicBool);

impl Drop for Ends<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn start(topology: Topology) -> ThreadFleet {
    let data = DataDir::temporary().expect("a temporary directory");
    let settings = Settings { require_id: Some(false), ..Settings::default() };
    ThreadFleet::start(topology, settings, data).expect("the servers start")
}

/// The status of a cluster's leader.
fn leader(bank: &mut ThreadFleet, shard: ShardId) -> Status {
    let topology = bank.context().topology;
    let leads = |server| match bank.ask(server, AdminCommand::Status) {
        Ok(AdminReport::Status(status)) if status.role == ServerRole::Leader => Some(*status),
        _ => None,
    };
    topology.roster().servers_of(shard).find_map(leads).expect("a cluster that answers has a leader")
}

fn open(url: &str, (width, height): (u32, u32)) -> Browser {
    let mut browser = Browser::open(url);
    browser.until("[...document.querySelectorAll('*')].every((node) => node.style.scrollbarWidth = 'none')");
    let window = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
    browser.call("Emulation.setDeviceMetricsOverride", window);
    browser
        .until("new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(() => done(true))))");
    browser
}

fn photograph(browser: &mut Browser) -> Vec<u8> {
    let picture = browser.call("Page.captureScreenshot", json!({"format": "png"}));
    let text = picture["data"].as_str().expect("a picture");
    palette::shrink(&BASE64_STANDARD.decode(text).expect("Base64"))
}

/// A Redis client.
struct Client(BufReader<TcpStream>);

impl Client {
    fn connect(bank: &ThreadFleet, server: NodeId) -> Client {
        let address = bank.context().addresses[&server].client.to_string();
        Client(BufReader::new(TcpStream::connect(address).expect("the server listens")))
    }

    /// Sends requests at once, and returns their replies, which have one line each.
    fn ask(&mut self, requests: &[String]) -> Vec<String> {
        self.0.get_mut().write_all((requests.join("\r\n") + "\r\n").as_bytes()).expect("a connection");
        self.0.by_ref().lines().take(requests.len()).map(|line| line.expect("a reply")).collect()
    }

    fn balance(&mut self, account: AccountId) -> u64 {
        let reply = self.ask(&[format!("BALANCE {account}")]).concat();
        reply.trim_start_matches(':').parse().unwrap_or_else(|_| panic!("no balance: {reply}"))
    }

    /// Sends transfers between random accounts. Some of them exceed the payer's balance.
    fn keep_busy(mut self, accounts: u64, is_over: &AtomicBool) {
        let transfer = |_| {
            let [from, to, amount] = [accounts, accounts, 10].map(|most| rand::random_range(1..=most));
            format!("TRANSFER {from} {to} {amount}")
        };
        while !is_over.load(Ordering::Relaxed) {
            self.ask(&(0..PIPELINE).map(transfer).collect::<Vec<_>>());
        }
    }
}
