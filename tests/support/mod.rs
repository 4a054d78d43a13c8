//! Helpers for tests and benchmarks: run `bank` with a time limit, read its output, and compare it
//! with the model.

pub mod browser;
pub mod builder;
pub mod harm;
pub mod load;
pub mod local;
pub mod old_bank;
pub mod ports;
pub mod processes;
pub mod programs;
#[cfg(feature = "full")]
pub mod schema;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use shardpaxosbank::config::Topology;
use shardpaxosbank::internal::set_file::{SetFile, model, parse};
use shardpaxosbank::types::NodeId;
use tempfile::TempDir;

/// The limit for anything that must happen. Only a hang reaches it, even on slow machines.
pub const LIMIT: Duration = Duration::from_secs(180);

pub fn data(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data").join(name)
}

pub fn temp() -> TempDir {
    tempfile::Builder::new().prefix("bank-e2e-").tempdir().expect("a temporary directory")
}

/// Writes a file into a directory and returns its path.
pub fn put(dir: &Path, name: &str, text: &str) -> String {
    let path = dir.join(name);
    std::fs::write(&path, text).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    path.display().to_string()
}

pub fn bank(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_bank"));
    // The tests compare output at the default log level, whatever level the user has set.
    command.args(arguments).env_remove("RUST_LOG").env_remove("BANK_CONFIG").stdin(Stdio::null());
    command.env_remove("BANK_LOG_FORMAT");
    command
}

/// The result of a finished process.
#[derive(Debug)]
pub struct Ran {
    pub code: Option<i32>,
    pub out: String,
    pub err: String,
}

impl Ran {
    /// The objects printed with `--json`. Anything else on
    /// standard output is an error.
    pub fn sets(&self) -> Vec<Value> {
        self.out.lines().map(set_object).collect()
    }

    pub fn with_code(self, code: i32) -> Ran {
        assert_eq!(self.code, Some(code), "{self:?}");
        self
    }
}

/// Parses one line of `--json`. The full build checks it against the schema.
pub fn set_object(line: &str) -> Value {
    let object: Value = serde_json::from_str(line).unwrap_or_else(|e| panic!("{e}: {line}"));
    #[cfg(feature = "full")]
    assert_eq!(schema::errors(&object), Vec::<String>::new(), "{line}");
    object
}

/// A running process whose output is read as it arrives. Dropping it kills the process.
pub struct Running {
    child: Child,
    out: Receiver<String>,
    err: Receiver<String>,
}

impl Running {
    pub fn start(mut command: Command) -> Running {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("bank starts");
        let out = lines_of(child.stdout.take().expect("it is piped"));
        let err = lines_of(child.stderr.take().expect("it is piped"));
        Running { child, out, err }
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the next line of standard output, or `None` at its end.
    pub fn line(&mut self) -> Option<String> {
        match self.out.recv_timeout(LIMIT) {
            Ok(line) => Some(line),
            Err(RecvTimeoutError::Disconnected) => None,
            Err(RecvTimeoutError::Timeout) => panic!("it says nothing for {LIMIT:?}"),
        }
    }

    /// Waits for a line on standard error that contains `part`, and returns it.
    pub fn complains_of(&mut self, part: &str) -> String {
        let mut others = Vec::new();
        loop {
            let line = self.err.recv_timeout(LIMIT);
            let line =
                line.unwrap_or_else(|e| panic!("no word of {part:?} on standard error ({e}): {others:?}"));
            if line.contains(part) {
                return line;
            }
            others.push(line);
        }
    }

    /// Writes to standard input, which must be piped.
    pub fn type_in(&mut self, text: &str) {
        let input = self.child.stdin.as_mut().expect("it is piped");
        input.write_all(text.as_bytes()).expect("it reads");
    }

    pub fn has_ended(&mut self) -> bool {
        self.child.try_wait().expect("a child can be asked").is_some()
    }

    /// Sends SIGKILL, which leaves no chance to flush or print anything.
    pub fn kill(&mut self) {
        // This fails only if the process has already ended, which the wait reports.
        let _ = self.child.kill();
        self.child.wait().expect("a child can be waited for");
    }

    pub fn interrupt(&self) {
        self.signal(libc::SIGINT);
    }

    pub fn signal(&self, number: i32) {
        signal(self.child.id() as i32, number);
    }

    /// Waits for the end of the process.
    pub fn finish(mut self) -> Ran {
        let collect = |lines: &Receiver<String>, child: &mut Child| {
            let mut text = String::new();
            let end = Instant::now() + LIMIT;
            loop {
                match lines.recv_timeout(end.saturating_duration_since(Instant::now())) {
                    // Any run may explain a wait, if the machine is busy enough.
                    Ok(line) if line.starts_with("note: waiting for ") => {}
                    Ok(line) => text = text + &line + "\n",
                    Err(RecvTimeoutError::Disconnected) => return text,
                    Err(RecvTimeoutError::Timeout) => {
                        child.kill().expect("it can be killed");
                        panic!("it does not end; so far it said:\n{text}");
                    }
                }
            }
        };
        let out = collect(&self.out, &mut self.child);
        let err = collect(&self.err, &mut self.child);
        let code = self.child.wait().expect("a child can be waited for").code();
        Ran { code, out, err }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The peak memory of a process in kB.
pub fn peak_memory_kb(process: u32) -> u64 {
    memory_kb(process, "VmHWM:")
}

/// The current memory of a process in kB.
pub fn resident_memory_kb(process: u32) -> u64 {
    memory_kb(process, "VmRSS:")
}

fn memory_kb(process: u32, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).expect("it runs");
    let line = status.lines().find_map(|l| l.strip_prefix(field)).expect("Linux says so");
    line.trim().trim_end_matches(" kB").parse().expect("a number")
}

fn lines_of(stream: impl Read + Send + 'static) -> Receiver<String> {
    let (send, lines) = channel();
    std::thread::spawn(move || {
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            if send.send(line).is_err() {
                return;
            }
        }
    });
    lines
}

/// Runs `bank` to its end.
pub fn run(arguments: &[&str]) -> Ran {
    Running::start(bank(arguments)).finish()
}

/// Runs `bank --interactive` with these commands on standard input. Returns its standard output.
pub fn typed(arguments: &[&str], commands: &str) -> String {
    let mut command = bank(&[arguments, &["--interactive"]].concat());
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("bank starts");
    child.stdin.take().expect("it is piped").write_all(commands.as_bytes()).expect("it reads");
    let ran = child.wait_with_output().expect("it ends");
    let said = String::from_utf8(ran.stdout).expect("text");
    assert_eq!(ran.status.code(), Some(0), "{said}");
    said
}

/// Sends a signal to a process of this test. After `SIGSTOP`, it waits until all threads have
/// stopped: on a busy machine, they may go on for several milliseconds.
pub fn signal(process: i32, number: i32) {
    // SAFETY: this is a plain system call.
    assert_eq!(unsafe { libc::kill(process, number) }, 0);
    if number == libc::SIGSTOP && !cfg!(linux_calls) {
        eventually("a stopped process", || state_of(process).contains('T').then_some(()));
    } else if number == libc::SIGSTOP {
        let runs = |thread: std::fs::DirEntry| {
            let status = std::fs::read_to_string(thread.path().join("status"));
            status.is_ok_and(|status| !status.contains("(stopped)"))
        };
        let threads = || std::fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
        eventually("a stopped process", || (!threads().any(runs)).then_some(()));
    }
}

/// Whether a process has ended, even if its parent has not collected it yet.
pub fn has_ended(process: i32) -> bool {
    if cfg!(linux_calls) {
        return std::fs::read(format!("/proc/{process}/cmdline")).unwrap_or_default().is_empty();
    }
    state_of(process).trim().chars().next().is_none_or(|state| state == 'Z')
}

fn state_of(process: i32) -> String {
    let ps = Command::new("/bin/ps").args(["-o", "stat=", "-p", &process.to_string()]).output();
    String::from_utf8_lossy(&ps.expect("ps starts").stdout).into_owned()
}

/// Polls until the answer is `Some`. The pauses grow, because a question often starts a process,
/// which takes the processor from the servers that are awaited.
pub fn eventually<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(answer) = ask() {
            return answer;
        }
        assert!(begun.elapsed() < LIMIT, "waited {LIMIT:?} for {what}");
        std::thread::sleep((begun.elapsed() / 8).clamp(Duration::from_millis(2), Duration::from_millis(40)));
    }
}

/// The numbers in the names of a server's files with this prefix and suffix, in ascending order.
pub fn numbered(place: &Path, prefix: &str, suffix: &str) -> Vec<u64> {
    let entries = std::fs::read_dir(place).expect("a directory").flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut numbers: Vec<u64> =
        names.filter_map(|name| name.strip_prefix(prefix)?.strip_suffix(suffix)?.parse().ok()).collect();
    numbers.sort_unstable();
    numbers
}

pub fn load(path: &Path, topology: &Topology) -> SetFile {
    let bytes = std::fs::read(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    parse(&path.display().to_string(), &bytes, topology).unwrap_or_else(|e| panic!("{e}"))
}

/// Converts the output of a set to the format of the `.expected.json` files. All servers that were
/// up all the time must show the same balance. Those of a cluster without a majority may not know
/// it.
pub fn as_expected(object: &Value, topology: &Topology) -> Value {
    let rows = object["results"].as_array().expect("valid under the schema");
    let mut up: BTreeSet<String> =
        object["live"].as_array().expect("valid").iter().map(|s| s.as_str().expect("valid").into()).collect();
    let results: Vec<Value> = rows
        .iter()
        .map(|row| {
            match (row["kind"].as_str(), row["server"].as_str()) {
                (Some("fail"), Some(server)) => _ = up.remove(server),
                (Some("recover"), Some(server)) => _ = up.insert(server.into()),
                _ => {}
            }
            let mut short = json!({"n": row["n"], "kind": row["kind"]});
            for key in ["outcome", "reason"] {
                if let Some(value) = row.get(key) {
                    short[key] = value.clone();
                }
            }
            if let Some(balance) = row.get("balance") {
                short["balance"] = balance.clone();
            }
            short
        })
        .collect();
    let mut balances = BTreeMap::new();
    for (account, stored) in object["modified"].as_object().expect("valid under the schema") {
        let stored = stored.as_object().expect("valid under the schema");
        // A killed process shows null. The remaining servers count only if they form a majority.
        let live: Vec<&Value> =
            stored.iter().filter(|(s, b)| up.contains(*s) && !b.is_null()).map(|(_, b)| b).collect();
        if live.len() < topology.roster().majority() {
            continue;
        }
        assert!(live.iter().all(|b| *b == live[0]), "live servers differ on account {account}: {object}");
        balances.insert(account.clone(), live[0].clone());
    }
    json!({"set": object["set"], "results": results, "balances": balances})
}

/// Compares the output with the model's result for a file. Balances of clusters without a majority
/// are left out.
pub fn assert_as_model(context: &str, sets: &[Value], expected: &Value, topology: &Topology) {
    let expected = expected.as_array().expect("a list of sets");
    assert_eq!(sets.len(), expected.len(), "{context}: sets");
    for (i, (set, expected)) in sets.iter().zip(expected).enumerate() {
        let actual = as_expected(set, topology);
        for (row, must) in actual["results"]
            .as_array()
            .into_iter()
            .flatten()
            .zip(expected["results"].as_array().into_iter().flatten())
        {
            assert_eq!(row, must, "{context}, set {} of the file", i + 1);
        }
        assert_eq!(actual["results"], expected["results"], "{context}, set {} of the file", i + 1);
        for (account, balance) in actual["balances"].as_object().into_iter().flatten() {
            assert_eq!(
                balance,
                &expected["balances"][account],
                "{context}, set {} of the file: account {account}",
                i + 1
            );
        }
        let named = |value: &Value, key: &str| -> BTreeSet<String> {
            value[key].as_object().into_iter().flatten().map(|(account, _)| account.clone()).collect()
        };
        assert_eq!(named(set, "modified"), named(expected, "balances"), "{context}, set {}", i + 1);
    }
}

/// The model's result for a file, as JSON.
pub fn model_of(file: &SetFile, topology: &Topology, reset_each_set: bool) -> Value {
    model::to_json(file, &model::run(topology, file, reset_each_set))
}

/// The balances in the `modified` field of a set, which must be the same on all servers.
pub fn agreed_balances(object: &Value) -> BTreeMap<u64, u64> {
    let accounts = object["modified"].as_object().expect("valid under the schema");
    let agreed = |(account, stored): (&String, &Value)| {
        let stored: Vec<u64> =
            stored.as_object().into_iter().flatten().map(|(_, b)| b.as_u64().expect("a balance")).collect();
        assert!(stored.iter().all(|b| *b == stored[0]), "servers differ on account {account}: {object}");
        (account.parse().expect("a number"), stored[0])
    };
    accounts.iter().map(agreed).collect()
}

/// The text of a set in which all servers of `topology` are live.
pub fn set_text(number: usize, topology: &Topology, rows: &[String]) -> String {
    let live: Vec<String> = topology.roster().servers().map(|s: NodeId| s.to_string()).collect();
    let mut text = String::new();
    for (i, row) in rows.iter().enumerate() {
        let lead = format!("{number},\"{row}\",\"[{}]\"\n", live.join(", "));
        text += &if i == 0 { lead } else { format!(",\"{row}\",\n") };
    }
    text
}

/// The text of a set that moves no money. It reads every account, which waits for transactions in
/// doubt, and names each account in an impossible transfer, so that all servers show its balance.
pub fn audit_set(number: usize, topology: &Topology) -> String {
    let reads = (1..=topology.accounts).map(|a| format!("({a})"));
    let named = (1..=topology.accounts).map(|a| format!("({a}, {a}, 0)"));
    set_text(number, topology, &reads.chain(named).collect::<Vec<_>>())
}

/// Checks the result of an [`audit_set`]: reads agree with the balances on all servers, and the
/// total is right.
pub fn audit(object: &Value, topology: &Topology) -> BTreeMap<u64, u64> {
    let stored = agreed_balances(object);
    for row in object["results"].as_array().into_iter().flatten().filter(|r| r["kind"] == "balance") {
        let account = row["account"].as_u64().expect("valid under the schema");
        assert_eq!(row["balance"].as_u64(), Some(stored[&account]), "{row}");
    }
    assert_eq!(stored.len() as u64, topology.accounts);
    assert_eq!(stored.values().sum::<u64>(), topology.accounts * topology.initial_balance, "B2: {stored:?}");
    stored
}
