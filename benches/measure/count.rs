//! Counts the instructions and allocations of a request on all servers together, under callgrind.
//!
//! A clock that varies by a third cannot show a gain of 2 %, but a count can. It misses the kernel
//! and the caches, so confirm a gain with `bank bench`.
//!
//! Work belongs to the layer of the innermost function of ours on the stack, so a copy or an
//! allocation counts for its caller. An inlined function counts for the one that contains it.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use shardpaxosbank::internal::bench::stepped::SteppedBank;
use shardpaxosbank::internal::bench::{Interface, UserLoad};
use shardpaxosbank::internal::operate::configuration::quoted;

const ACCOUNTS: u64 = 10_000;
const USERS: u64 = 5_000;
const SHA: &str = "SHA-256";

struct CountedLoad {
    name: &'static str,
    interface: Interface,
    shards: u16,
    requests: usize,
    /// `None` for transfers.
    reads: Option<UserLoad>,
}

impl CountedLoad {
    const fn transfers(
        name: &'static str,
        interface: Interface,
        shards: u16,
        requests: usize,
    ) -> CountedLoad {
        CountedLoad { name, interface, shards, requests, reads: None }
    }

    const fn reads(name: &'static str, interface: Interface, load: UserLoad) -> CountedLoad {
        CountedLoad { name, interface, shards: 1, requests: 2_000, reads: Some(load) }
    }

    fn send(&self, bank: &mut SteppedBank, requests: usize) {
        let sent = match self.reads {
            Some(load) => bank.ask(load, requests),
            None => bank.pay(requests),
        };
        sent.expect("all requests succeed");
    }
}

const LOADS: [CountedLoad; 14] = [
    CountedLoad::transfers("library-1", Interface::Library, 1, 32_760),
    CountedLoad::transfers("library-3", Interface::Library, 3, 16_380),
    CountedLoad::transfers("resp-1", Interface::Resp, 1, 32_760),
    CountedLoad::transfers("resp-3", Interface::Resp, 3, 16_380),
    CountedLoad::transfers("http-1", Interface::Http, 1, 6_000),
    CountedLoad::transfers("http-3", Interface::Http, 3, 3_000),
    CountedLoad::reads("balance", Interface::Resp, UserLoad::Balance),
    CountedLoad::reads("statement", Interface::Resp, UserLoad::Statement),
    CountedLoad::reads("find", Interface::Resp, UserLoad::Find),
    CountedLoad::reads("holds", Interface::Resp, UserLoad::Holds),
    CountedLoad::reads("accounts", Interface::Resp, UserLoad::Accounts),
    CountedLoad::reads("sum", Interface::Resp, UserLoad::Sum),
    CountedLoad::reads("mix-resp", Interface::Resp, UserLoad::Mix),
    CountedLoad::reads("mix-http", Interface::Http, UserLoad::Mix),
];

/// The totals of one load, by layer.
#[derive(Default)]
struct Counts {
    instructions: BTreeMap<String, u64>,
    allocations: BTreeMap<String, u64>,
}

pub fn run(only: &str) {
    let loads = Vec::from_iter(LOADS.iter().filter(|load| load.name.contains(only)));
    assert!(!loads.is_empty(), "the loads are {:?}", LOADS.map(|load| load.name));
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR"));
    std::fs::create_dir_all(dir).expect("a directory for the profiles");
    let counts = std::thread::scope(|scope| {
        let threads =
            Vec::from_iter(loads.iter().map(|load| scope.spawn(|| read_profile(&record(load, dir)))));
        Vec::from_iter(threads.into_iter().map(|thread| thread.join().expect("the load has run")))
    });
    print_table("instructions", 0, &loads, &Vec::from_iter(counts.iter().map(|one| &one.instructions)));
    print_table("allocations", 2, &loads, &Vec::from_iter(counts.iter().map(|one| &one.allocations)));
    println!("`callgrind_annotate {}/LOAD.callgrind` ranks the functions of a load.", quoted(dir));
}

/// Prints the calls and the bytes with which a large bank reads its journal for each answer. The
/// first answers take more, because the summaries of the index's pages are not built yet.
pub fn run_reads(users: u64) {
    const REQUESTS: usize = 20_000;
    let mut bank = SteppedBank::with_users(1, users, Interface::Resp).expect("a bank");
    println!("{:<12}{:>26}{:>26}", "", "the first 20,000 answers", "the third 20,000");
    println!("{:<12}{}", "per answer", format!("{:>13}{:>13}", "calls", "bytes").repeat(2));

    for load in
        LOADS.iter().filter(|load| !matches!(load.reads, None | Some(UserLoad::Balance | UserLoad::Mix)))
    {
        let [first, _, third] = [(); 3].map(|()| {
            load.send(&mut bank, REQUESTS);
            let [calls, bytes] = bank.take_reads().map(|sum| sum as f64 / REQUESTS as f64);
            format!("{calls:>13.1}{bytes:>13.0}")
        });
        println!("{:<12}{first}{third}", load.name);
    }
}

/// Runs one load. Callgrind begins to count after the warm-up, which it would slow down tenfold.
pub fn run_counted(name: &str) {
    let load = LOADS.iter().find(|load| load.name == name).expect("the name of a load");
    let bank = match load.reads {
        Some(_) => SteppedBank::with_users(load.shards, USERS, load.interface),
        None => SteppedBank::start(load.shards, ACCOUNTS, load.interface),
    };
    let mut bank = bank.expect("a bank");
    load.send(&mut bank, load.requests / 2);

    let mut switch = Command::new("vgdb");
    switch.arg(format!("--pid={}", std::process::id())).args(["--max-invoke-ms=0", "instrumentation", "on"]);
    let mut switch = switch.stderr(Stdio::null()).spawn().expect("vgdb comes with valgrind");
    // Valgrind takes the command only while this process runs.
    while switch.try_wait().expect("vgdb is our child").is_none() {
        std::thread::yield_now();
    }
    assert!(switch.wait().is_ok_and(|status| status.success()), "this must run under callgrind");
    load.send(&mut bank, load.requests);
}

fn record(load: &CountedLoad, dir: &Path) -> PathBuf {
    let path = dir.join(format!("{}.callgrind", load.name));
    let status = Command::new("valgrind")
        .args(["--quiet", "--tool=callgrind", "--instr-atstart=no", "--separate-callers=8"])
        .arg("--toggle-collect=*SteppedServer*::step")
        .arg(format!("--callgrind-out-file={}", path.display()))
        .arg(std::env::current_exe().expect("this program"))
        .args(["counted", load.name])
        .status()
        .expect("valgrind is missing; install it, such as with `apt-get install valgrind`");
    assert!(status.success(), "{} has failed", load.name);
    path
}

/// Returns the layer of a function, which callgrind names with its callers: `callee'caller'…`.
fn layer_of(stack: &str) -> &str {
    for function in stack.split('\'') {
        if function.contains("sha256") || function.contains("sha2::") || function.contains("ring::digest") {
            return SHA;
        }
        if let Some(path) = function.trim_start_matches('<').strip_prefix("shardpaxosbank::")
            && let Some((layer, _)) = path.split_once("::")
        {
            return layer;
        }
    }
    "other"
}

/// Whether the benchmark only asks if a thread would wake. A real one sleeps instead.
fn is_polling(stack: &str) -> bool {
    stack.contains("SteppedServer") && !stack.contains("::take_turn") && !stack.contains("::work")
}

fn is_allocation(stack: &str) -> bool {
    let mut functions = stack.split('\'');
    let callee = functions.next().unwrap_or_default();
    let is_from_outside =
        functions.next().is_some_and(|caller| !caller.trim_start_matches('_').starts_with("mi_"));
    is_from_outside && callee.starts_with("mi_") && callee.contains("alloc")
}

fn read_profile(path: &Path) -> Counts {
    let text = std::fs::read_to_string(path).expect("callgrind has written a profile");
    let number = |word: Option<&str>| word.map_or(0, |word| word.parse::<u64>().expect("a count"));
    let mut counts = Counts::default();
    let mut names = HashMap::new();
    let mut layer = None;
    let mut callee = "";
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if let Some((key @ ("fn" | "cfn"), value)) = line.split_once('=') {
            // Only the first mention of a function has its name after its number.
            let (id, name) = value.split_once(' ').unwrap_or((value, ""));
            callee = *names.entry(id).or_insert(name);
            if key == "fn" {
                layer = (!is_polling(callee)).then(|| layer_of(callee));
            }
        } else if let Some(calls) = line.strip_prefix("calls=") {
            // The next line has the cost of the callee. The calls of clients have none.
            let cost = number(lines.next().and_then(|line| line.split(' ').nth(1)));
            if let Some(layer) = layer.filter(|_| cost > 0 && is_allocation(callee)) {
                *counts.allocations.entry(layer.into()).or_default() += number(calls.split(' ').next());
            }
        } else if let Some(layer) = layer
            && line.starts_with(|c: char| c.is_ascii_digit() || "+-*".contains(c))
        {
            *counts.instructions.entry(layer.into()).or_default() += number(line.split(' ').nth(1));
        }
    }
    assert!(counts.instructions.contains_key("paxos"), "{} has no turns of servers", path.display());
    counts
}

fn print_table(title: &str, decimals: usize, loads: &[&CountedLoad], columns: &[&BTreeMap<String, u64>]) {
    let print_row = |name: &str, is_counted: &dyn Fn(&str) -> bool| {
        print!("{name:<28}");
        for (load, column) in loads.iter().zip(columns) {
            let sum: u64 = column.iter().filter(|(layer, _)| is_counted(layer)).map(|(_, count)| count).sum();
            print!("{:>11.decimals$}", sum as f64 / load.requests as f64);
        }
        println!();
    };
    let header = String::from_iter(loads.iter().map(|load| format!("{:>11}", load.name)));
    println!("{:<28}{header}", format!("{title} per request"));
    let layers = BTreeMap::from_iter(columns.iter().copied().flatten().filter(|(_, count)| **count > 0));
    for name in layers.into_keys().filter(|name| *name != SHA) {
        print_row(name, &|layer| layer == name);
    }
    print_row("all but SHA-256", &|layer| layer != SHA);
    print_row(SHA, &|layer| layer == SHA);
    println!();
}
