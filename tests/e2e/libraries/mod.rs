//! The libraries for Python and TypeScript: one table of scenarios, on a real bank behind faulty
//! proxies.
//!
//! A *driver* makes the calls of one library. It reads lines of the form `[name, arguments, named
//! arguments]`, and prints each result as JSON, with integers such as `"5n"`. The names are those
//! of Python, so the scenarios pass only if TypeScript has the same ones.

mod proxy;
mod scenarios;

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use self::proxy::Proxies;
use crate::support::processes::Processes;
use crate::support::{Running, run};

#[derive(Clone, Copy, Debug)]
enum Library {
    Python,
    Asyncio,
    TypeScript,
}

/// Returns the command that runs a Python program with the library of this checkout.
pub fn python(program: &str) -> Command {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut command = Command::new("python3-httpx");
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
        self.0.type_in(&format!("{}\n", json!([name, arguments, named])));
        let line = self.0.line().unwrap_or_else(|| panic!("{name}: {}", self.0.complains_of("Error")));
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
    bank: Driver,
}

impl Scene {
    /// Connects again, with these options. Returns the error codes that the library knows.
    fn connect(&mut self, options: Value) -> Value {
        self.bank.call_with("connect", json!([self.proxies.urls]), options)["codes"].take()
    }
}

fn run_scenarios(library: Library) {
    let all = Processes::builder().clusters(2).servers(3).start();
    let proxies = Proxies::before((1..=6).map(|server| all.client_address(server)).collect());
    let mut scene = Scene { all, proxies, bank: Driver::start(library) };

    for (name, scenario) in scenarios::ALL {
        println!("{library:?}: {name}");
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
    let mut all = Processes::builder().clusters(1).servers(1).tls("required").prepare();
    run(&["cert", "create", "--config", &all.path]).with_code(0);
    all.launch_all(&[1]);
    let url = json!([format!("https://{}", all.client_address(1))]);
    let [ca, cert, key] =
        ["ca.crt", "operator.crt", "operator.key"].map(|name| all.dir.path().join("certificates").join(name));
    let open = write("open_account", json!(["open", "ann/EUR"]));

    for library in [Library::Python, Library::Asyncio, Library::TypeScript] {
        let mut bank = Driver::start(library);
        for (options, result) in [
            (json!({ "ca": ca, "cert": cert, "key": key }), Value::Null),
            (json!({ "ca": ca }), json!("NoAuth")),
            (json!({ "ca": ca, "user": "ann", "password": "guess" }), json!("WrongPass")),
            (json!({ "cert": cert, "key": key, "timeout": 0.3 }), json!("OutcomeUnknown")),
        ] {
            bank.call_with("connect", url.clone(), options.clone());
            assert_eq!(bank.execute(&open)["error"], result, "{library:?}: {options}");
        }
    }
}
