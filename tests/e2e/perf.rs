//! The script behind `make perf`.

use std::path::Path;
use std::process::Command;

use crate::support::{Ran, Running, bank, data, eventually, temp};

fn profile(arguments: &[&str]) -> Ran {
    let dir = temp();
    let mut script = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/perf.sh"));
    script.arg(dir.path()).args(arguments).env("BANK", env!("CARGO_BIN_EXE_bank")).env("TMPDIR", dir.path());
    Running::start(script).finish()
}

fn assert_names_functions_of_a_server(ran: Ran) {
    let out = ran.with_code(0).out;
    assert!(out.lines().any(|line| line.contains("%  S") && line.contains("shardpaxosbank::")), "{out}");
}

#[cfg_attr(feature = "full", test)]
fn interop_a_set_file_is_profiled() {
    assert_names_functions_of_a_server(profile(&["run", &data("demo.csv").display().to_string()]));
    assert!(profile(&["run", "missing.csv"]).with_code(1).err.contains("missing.csv: cannot be read"));
}

#[cfg_attr(feature = "full", test)]
fn interop_a_running_process_is_profiled_and_runs_on() {
    let dir = temp();
    let mut load = bank(&["bench", "--seconds", "170", "--batch", "100", "--in-flight", "1"]);
    load.env("TMPDIR", dir.path());
    let mut load = Running::start(load);
    let pid = load.id().to_string();
    let threads = || std::fs::read_dir(format!("/proc/{pid}/task")).expect("it runs").flatten();
    let is_client = |task: std::fs::DirEntry| {
        std::fs::read(task.path().join("comm")).is_ok_and(|name| name == b"clients\n")
    };
    eventually("the load", || threads().any(is_client).then_some(()));
    assert_names_functions_of_a_server(profile(&["attach", &pid, "5"]));
    assert!(!load.has_ended());
    load.kill();
    assert!(profile(&["attach", &pid, "5"]).with_code(1).err.contains("no process"));
}
