//! The script behind `make perf`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::processes::Processes;
use crate::support::{Ran, Running, bank, data, eventually, put, temp};

fn in_benches(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("benches").join(name)
}

fn script(dir: &Path, arguments: &[&str]) -> Command {
    let mut script = Command::new(in_benches("perf.sh"));
    script.arg(dir).args(arguments).env("BANK", env!("CARGO_BIN_EXE_bank")).env("TMPDIR", dir);
    script
}

fn profile(arguments: &[&str]) -> Ran {
    Running::start(script(temp().path(), arguments)).finish()
}

/// The output, which must be short and name a function of the bank without its whole path.
fn summary(ran: Ran) -> String {
    let ran = ran.with_code(0);
    assert!(ran.out.lines().count() + ran.err.lines().count() <= 100, "{ran:?}");
    assert!(ran.out.contains(" src/") && !ran.out.contains("shardpaxosbank::"), "{}", ran.out);
    ran.out
}

/// Asserts that each of these begins a line, whatever the widths of the columns.
fn assert_has_rows(out: &str, beginnings: &[&str]) {
    let rows: Vec<String> =
        out.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")).collect();
    for beginning in beginnings {
        assert!(rows.iter().any(|row| row.starts_with(beginning)), "no row {beginning:?} in\n{out}");
    }
}

/// Sums up samples of a millisecond each, given by their number, thread, and stack. A stack has
/// a line for each function, with its file.
fn sum_up(samples: &[(usize, &str, &str)]) -> String {
    let dir = temp();
    let mut lines = String::new();
    for (count, thread, stack) in samples {
        let mut sample = format!("{thread}  4711    1000000 \n");
        for frame in stack.lines() {
            sample += &format!("\t          c0ffee {frame}\n");
        }
        lines += &format!("{sample}\n").repeat(*count);
    }
    let mut awk = Command::new("awk");
    awk.current_dir(dir.path()).args(["-v", "remedy=Run longer", "-v", "ranking=ranking.txt", "-f"]);
    awk.arg(in_benches("perf-summary.awk")).arg(put(dir.path(), "samples", &lines));
    Running::start(awk).finish().with_code(0).out
}

#[cfg_attr(feature = "full", test)]
fn interop_one_ranking_adds_up_all_servers() {
    let apply = "shardpaxosbank::bank::apply::<impl shardpaxosbank::bank::Bank>::apply (/my (1)/bank)";
    let fold = "<core::iter::Map<I,F> as core::iter::Iterator>::fold (/bin/bank)";
    let out = sum_up(&[
        (200, "S1 leader", apply),
        (100, "S1 follower", &format!("{fold}\n{apply}")),
        (200, "S12 follower", apply),
        (300, "S2 journal", "<sha2::Core<T> as digest::Update>::update::{{closure}} (/bin/bank)"),
        (200, "S1 leader", &format!("tcp_sendmsg ([kernel.kallsyms])\n{apply}")),
        (600, "clients", "shardpaxosbank::bench::draw (/bin/bank)"),
        (400, "coordinator", "memcpy (/lib/libc.so.6)"),
    ]);
    assert_has_rows(&out, &["leaders 20.0% S1", "followers 15.0% S12, S1", "journal 15.0% S2"]);
    assert_has_rows(&out, &["coordinator 20.0%", "clients 30.0%"]);
    assert_has_rows(&out, &["1 50.0% Bank::apply src/bank 20.0% 30.0% -", "2 30.0% Core::update sha2"]);
    assert_has_rows(&out, &["3 20.0% tcp_sendmsg kernel"]);
    assert!(!out.contains("draw") && !out.contains("Warning"), "{out}");
}

#[cfg_attr(feature = "full", test)]
fn interop_what_the_samples_do_not_show_is_said() {
    let out = sum_up(&[(999, "S1", "memcpy (/lib/libc.so.6)"), (5000, "bank", "memcpy (/lib/libc.so.6)")]);
    assert_has_rows(&out, &["Leaders and followers cannot be told apart", "Warning: too few", "Run longer"]);
    assert_has_rows(&sum_up(&[]), &["0 samples", "Warning: too few", "Run longer"]);
}

#[test]
fn the_name_of_an_event_loop_follows_its_role() {
    let mut all = Processes::start_clusters(1, |config| config);
    let has_thread = |all: &Processes, server: usize, role: &str| {
        let tasks = fs::read_dir(format!("/proc/{}/task", all.process(server).id())).expect("it runs");
        let mut names = tasks.flatten().filter_map(|task| fs::read_to_string(task.path().join("comm")).ok());
        names.any(|name| name == format!("S{server}{role}\n"))
    };
    let first = eventually("a leader and two followers", || {
        let leader = all.leader(1..=3);
        let role = |server| if server == leader { " leader" } else { " follower" };
        (1..=3).all(|server| has_thread(&all, server, role(server))).then_some(leader)
    });
    all.kill(first);
    let second = eventually("another leader", || {
        let leader = all.leader(1..=3);
        has_thread(&all, leader, " leader").then_some(leader)
    });
    all.kill(second);
    let last = (1..=3).find(|server| ![first, second].contains(server)).expect("a third server");
    eventually("a server without a role", || has_thread(&all, last, "").then_some(()));
}

#[cfg_attr(feature = "full", test)]
fn interop_both_loads_are_summed_up_and_listed_in_files() {
    let dir = temp();
    let arguments = ["bench", "--seconds", "2", "--batch", "100", "--", "--seconds", "2", "--batch", "100"];
    let out = summary(Running::start(script(dir.path(), &arguments)).finish());
    assert_eq!(out.matches("transfers/s committed").count(), 2, "{out}");
    assert_has_rows(&out, &["leaders ", "followers ", "journal ", "clients "]);
    for load in ["plain", "named"] {
        let lists = fs::read_to_string(dir.path().join(load).join("functions.txt")).expect("the lists");
        assert!(lists.lines().any(|line| line.contains("%  S") && line.contains("shardpaxosbank::")));
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_a_set_file_is_profiled() {
    let out = summary(profile(&["run", &data("demo.csv").display().to_string()]));
    assert!(out.contains("transfers/s committed") && out.contains("The file is so short"), "{out}");
    assert_has_rows(&out, &["leaders ", "followers ", "coordinator "]);
    assert!(profile(&["run", "missing.csv"]).with_code(1).err.contains("missing.csv: cannot be read"));
}

#[cfg_attr(feature = "full", test)]
fn interop_an_idle_server_gives_a_warning() {
    let all = Processes::start_clusters(1, |config| config);
    let pid = all.process(all.leader(1..=3)).id().to_string();
    let out = profile(&["attach", &pid, "2"]).with_code(0).out;
    assert!(out.contains("too few samples") && out.contains(&format!("make perf PID={pid} ")), "{out}");
}

#[cfg_attr(feature = "full", test)]
fn interop_the_first_build_is_announced() {
    let dir = temp();
    let build = || {
        let mut script = script(dir.path(), &["bench"]);
        script.env_remove("BANK").env("CARGO", "false").env("CARGO_TARGET_DIR", dir.path());
        Running::start(script).finish().with_code(1).err
    };
    assert!(build().contains("seven minutes"));
    fs::create_dir(dir.path().join("release")).expect("a folder");
    put(dir.path(), "release/bank", "");
    assert!(!build().contains("seven minutes"));
}

#[cfg_attr(feature = "full", test)]
fn interop_a_running_process_is_profiled_and_runs_on() {
    let dir = temp();
    let mut load = bank(&["bench", "--seconds", "170", "--batch", "100", "--in-flight", "1"]);
    load.env("TMPDIR", dir.path());
    let mut load = Running::start(load);
    let pid = load.id().to_string();
    let threads = || fs::read_dir(format!("/proc/{pid}/task")).expect("it runs").flatten();
    let is_client =
        |task: fs::DirEntry| fs::read(task.path().join("comm")).is_ok_and(|name| name == b"clients\n");
    eventually("the load", || threads().any(is_client).then_some(()));
    let out = summary(profile(&["attach", &pid, "5"]));
    assert_has_rows(&out, &["leaders ", "followers ", "clients "]);
    assert!(!load.has_ended());
    load.kill();
    assert!(profile(&["attach", &pid, "5"]).with_code(1).err.contains("no process"));
}
