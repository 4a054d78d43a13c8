//! The libraries for Python and TypeScript: one table of scenarios, on a real bank behind faulty
//! proxies.
//!
//! A *driver* makes the calls of one library. It reads lines of the form `[name, arguments, named
//! arguments]`, and prints each result as JSON, with integers such as `"5n"`. The names are those
//! of Python, so the scenarios pass only if TypeScript has the same ones. A driver also has these:
//!
//! | name | effect |
//! |---|---|
//! | `connect` | Creates the client. |
//! | `follow`, `take` | Begins a stream, and returns its next items. |
//! | `page` | Returns one page of the list that its first argument names. |
//! | `start`, `cancel`, `join` | Begins concurrent lines, cancels them, and returns the results. |
//! | `listen`, `events` | Begins to record what the library logs, and returns it. |
//! | `fork` | In Python, runs each list of lines in a child of its own. |
//! | `in_new_loops` | With asyncio, runs each line in an `asyncio.run` of its own. |
//!
//! In a blocking driver, `SIGUSR1` raises an exception, and `SIGUSR2` closes the client.

mod programs;
mod proxy;
mod scenarios;

use std::io::Write;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use self::proxy::Proxies;
use crate::support::processes::{Guest, Processes};
use crate::support::{Running, run};

#[derive(Clone, Copy, PartialEq, Debug)]
enum Library {
    Python,
    Asyncio,
    TypeScript,
}

/// Returns the command that runs a Python program with the library of this checkout.
pub fn python(program: &str) -> Command {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut command = Command::new("python3-library");
    command.arg("-B").arg(root.join(program)).env("PYTHONPATH", root.join("clients/python/src"));
    command
}

struct Driver(Running);

impl Driver {
    fn start(library: Library) -> Driver {
        let mut command = python("tests/e2e/libraries/driver.py");
        match library {
            Library::Python => _ = command.arg("blocking"),
            Library::Asyncio => _ = command.arg("asyncio"),
            Library::TypeScript => {
                command = Command::new("node");
                command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/libraries/driver.mjs"));
            }
        }
        command.stdin(std::process::Stdio::piped());
        Driver(Running::start(command))
    }

    fn call_with(&mut self, name: &str, arguments: Value, named: Value) -> Value {
        self.send(&json!([name, arguments, named]));
        self.result()
    }

    fn send(&mut self, line: &Value) {
        self.0.type_in(&format!("{line}\n"));
    }

    fn result(&mut self) -> Value {
        let line = self.0.line().unwrap_or_else(|| panic!("{}", self.0.complains_of("Error")));
        serde_json::from_str(&line).expect("JSON")
    }

    fn call(&mut self, name: &str, arguments: Value) -> Value {
        self.call_with(name, arguments, json!({}))
    }

    fn execute(&mut self, write: &Value) -> Value {
        self.call("execute", json!([write]))
    }

    /// Executes a write that must succeed, and returns its stamp.
    fn done(&mut self, write: &Value) -> Value {
        let result = self.execute(write);
        assert!(result.is_string(), "{write}: {result}");
        result
    }

    fn balance(&mut self, account: &str) -> Value {
        self.call("account", json!([account]))["balance"].take()
    }
}

fn write_with(name: &str, arguments: Value, named: Value) -> Value {
    json!({ "write": [name, arguments, named] })
}

fn write(name: &str, arguments: Value) -> Value {
    write_with(name, arguments, json!({}))
}

/// A bank of two clusters, and a library that reaches it through the proxies.
struct Scene {
    all: Processes,
    proxies: Proxies,
    library: Library,
    bank: Driver,
}

impl Scene {
    /// Connects again, with these options. Returns the error codes that the library knows.
    fn connect(&mut self, options: Value) -> Value {
        self.bank.call_with("connect", json!([self.proxies.urls]), options)["codes"].take()
    }
}

/// A bank of one server that needs a login. It does not run yet.
fn secured() -> Processes {
    let all = Processes::builder().clusters(1).servers(1).tls("required").prepare();
    run(&["cert", "create", "--config", &all.path]).with_code(0);
    all
}

/// The files for the options `ca`, `cert` and `key`.
fn certificates(all: &Processes, user: &str) -> [PathBuf; 3] {
    let names = ["ca.crt".into(), format!("{user}.crt"), format!("{user}.key")];
    names.map(|name| all.dir.path().join("certificates").join(name))
}

fn run_scenarios(library: Library) {
    let all = Processes::builder().clusters(2).servers(3).start();
    let proxies = Proxies::before((1..=6).map(|server| all.client_address(server)).collect());
    let mut scene = Scene { all, proxies, library, bank: Driver::start(library) };

    // `SCENARIO=fork` runs only those with this word in their names.
    let part = std::env::var("SCENARIO").unwrap_or_default();
    for (name, scenario) in scenarios::ALL.iter().filter(|(name, _)| name.contains(&part)) {
        println!("{library:?}: {name}");
        scene.plan(&[]);
        scene.connect(json!({ "timeout": 120 }));
        scenario(&mut scene);
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_python_passes_all_scenarios() {
    run_scenarios(Library::Python);
}

#[cfg_attr(feature = "full", test)]
fn interop_python_with_asyncio_passes_all_scenarios() {
    run_scenarios(Library::Asyncio);
}

#[cfg_attr(feature = "full", test)]
fn interop_typescript_passes_all_scenarios() {
    run_scenarios(Library::TypeScript);
}

#[cfg_attr(feature = "full", test)]
fn interop_each_library_logs_in_with_a_certificate() {
    let (mut all, other) = (secured(), secured());
    all.launch_all(&[1]);
    all.found();
    let url = json!([format!("https://{}", all.client_address(1))]);
    let [ca, cert, key] = certificates(&all, "operator");
    let [_, foreign_cert, foreign_key] = certificates(&other, "operator");
    let open = write("open_account", json!(["open", "ann/EUR"]));

    for library in [Library::Python, Library::Asyncio, Library::TypeScript] {
        let mut bank = Driver::start(library);
        for options in [json!({ "ca": key }), json!({ "cert": ca, "key": key }), json!({ "ca": "missing" })] {
            assert_eq!(bank.call_with("connect", url.clone(), options)["error"], "BankError", "{library:?}");
        }
        for (options, result) in [
            (json!({ "ca": ca, "cert": cert, "key": key }), Value::Null),
            (json!({ "ca": ca }), json!("NoAuth")),
            (json!({ "ca": ca, "user": "ann", "password": "guess" }), json!("WrongPass")),
            (json!({ "cert": cert, "key": key, "timeout": 0.3 }), json!("OutcomeUnknown")),
            // In TLS 1.3, the client learns of this refusal only when it reads.
            (
                json!({ "ca": ca, "cert": foreign_cert, "key": foreign_key, "timeout": 1 }),
                json!("OutcomeUnknown"),
            ),
        ] {
            bank.call_with("connect", url.clone(), options.clone());
            assert_eq!(bank.execute(&open)["error"], result, "{library:?}: {options}");
        }
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_the_benchmark_of_the_libraries_prints_every_row() {
    let all = Processes::builder().clusters(1).servers(1).start();
    let mut command = python("benches/libraries/cost.py");
    command.arg(format!("http://{}", all.client_address(1))).args(["--pairs", "1", "--items", "5"]);

    let table = Running::start(command).finish().with_code(0).out;
    assert_eq!(table.lines().count(), 2 + 11, "{table}");
}

#[cfg_attr(feature = "full", test)]
fn interop_gunicorn_with_preloaded_workers_pays_exactly() {
    let all = Processes::builder().clusters(1).servers(1).start();
    let mut command = python("tests/e2e/libraries/shop.py");
    command.args(["--preload", "--workers=4", "--bind=127.0.0.1:0", "--no-control-socket", "shop"]);
    command.env("BANK_URL", format!("http://{}", all.client_address(1)));
    let mut gunicorn = Running::start(command);
    let listening = gunicorn.complains_of("Listening at");
    let address = listening.split("http://").nth(1).and_then(|rest| rest.split(' ').next()).expect("a port");
    for _ in 0..4 {
        gunicorn.complains_of("Booting worker");
    }

    // Every second order is too large.
    let order = |number: u64| -> (u64, Value) {
        let mut shop = TcpStream::connect(address).expect("gunicorn listens");
        let amount = if number.is_multiple_of(2) { 1 } else { 1_000_000 };
        write!(shop, "POST /order-{number}/{amount} HTTP/1.0\r\n\r\n").expect("room");
        let reply = std::io::read_to_string(shop).expect("a reply");
        let (_, body) = reply.split_once("\r\n\r\n").expect("a head");
        (number, serde_json::from_str(body).unwrap_or_else(|_| panic!("{reply}")))
    };
    let replies = std::thread::scope(|scope| {
        let buyer = |first: u64| scope.spawn(move || Vec::from_iter((first..200).step_by(5).map(order)));
        let buyers = Vec::from_iter((0..5).map(buyer));
        Vec::from_iter(buyers.into_iter().flat_map(|buyer| buyer.join().expect("replies")))
    });
    gunicorn.interrupt();
    gunicorn.finish();

    let mut guest = Guest::of(&all, 1);
    assert_eq!(guest.ask("BALANCE shop/EUR"), ":100");
    for (number, reply) in &replies {
        let expected = match number % 2 {
            0 => guest.stamp(&format!("TRANSFER ann/EUR shop/EUR 1 KEY order-{number}")).to_string(),
            _ => "INSUFFICIENT".into(),
        };
        assert_eq!(reply["result"], expected, "order {number}");
    }
    assert!(replies.iter().any(|(_, reply)| reply["worker"] != replies[0].1["worker"]), "only one worker");
}
