//! The script behind `make perf`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::support::processes::Processes;
use crate::support::{Ran, Running, bank, data, eventually, put, temp};

const ACTIVITIES: [&str; 8] = [
    "log and sync ",
    "network ",
    "Paxos ",
    "two-phase commit and locks ",
    "accounts ",
    "journal ",
    "waking and waiting ",
    "the rest ",
];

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

/// The output, which must be short, begin with the activities, and name a function of the bank
/// without its whole path.
fn summary(ran: Ran) -> String {
    let ran = ran.with_code(0);
    let loads = ran.out.matches("\n== ").count();
    assert!(ran.out.lines().count() + ran.err.lines().count() <= 50 * loads.max(2), "{ran:?}");
    assert!(ran.out.contains(" src/") && !ran.out.contains("shardpaxosbank::"), "{}", ran.out);
    let mut table = ran.out.lines().skip_while(|line| !line.contains("  share  ")).skip(1);
    for activity in ACTIVITIES {
        assert!(table.next().is_some_and(|row| row.starts_with(activity)), "{activity}\n{}", ran.out);
    }
    assert_eq!(table.next(), Some(""), "{}", ran.out);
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
    let mut lines = String::new();
    for (count, thread, stack) in samples {
        let mut sample = format!("{thread}  4711    1000000 \n");
        for frame in stack.lines() {
            sample += &format!("\t          c0ffee {frame}\n");
        }
        lines += &format!("{sample}\n").repeat(*count);
    }
    sum_up_listing(&lines)
}

/// Sums up what `perf script` has printed.
fn sum_up_listing(listing: &str) -> String {
    let dir = temp();
    let mut awk = Command::new("awk");
    awk.current_dir(dir.path()).args(["-v", "remedy=Run longer", "-v", "ranking=ranking.txt"]);
    for program in ["perf-samples.awk", "perf-activities.awk", "perf-summary.awk"] {
        awk.arg("-f").arg(in_benches(program));
    }
    awk.arg(put(dir.path(), "samples", listing));
    Running::start(awk).finish().with_code(0).out
}

/// A stack of functions of the bank, the innermost first.
fn own(functions: &[&str]) -> String {
    functions.iter().map(|function| format!("shardpaxosbank::{function} (/bin/bank)\n")).collect()
}

/// The stack of a sample deep in the kernel, which was entered through the function `entry`.
fn kernel(entry: &str, callers: &[&str]) -> String {
    let inner = "_raw_spin_unlock_irqrestore ([kernel.kallsyms])\n".repeat(40);
    format!("{inner}{entry} ([kernel.kallsyms])\nsyscall (/lib/libc.so.6)\n{}", own(callers))
}

/// The modules and functions of the bank to which the table gives an activity.
fn places_with_an_activity() -> Vec<String> {
    let table = fs::read_to_string(in_benches("perf-activities.awk")).expect("the table");
    let rules = table.lines().filter(|line| line.trim_start().starts_with("rule(\""));
    let words = rules.flat_map(|rule| rule.split([' ', '"']));
    words.filter(|word| word.starts_with("src/")).map(String::from).collect()
}

#[test]
fn every_place_with_an_activity_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let has_function = |module: &Path, name: &str| {
        let files = [module.with_extension("rs"), module.join("mod.rs")];
        let mut texts = files.iter().filter_map(|file| fs::read_to_string(file).ok());
        texts.any(|text| text.contains(&format!("fn {name}(")) || text.contains(&format!("fn {name}<")))
    };
    let exists = |place: &String| {
        let path = root.join(place);
        let (owner, name) = place.rsplit_once('/').expect("a path in src");
        let module = owner.split('/').take_while(|part| !part.starts_with(char::is_uppercase));
        path.is_dir()
            || path.with_extension("rs").exists()
            || has_function(&root.join(PathBuf::from_iter(module)), name)
    };

    let missing = Vec::from_iter(places_with_an_activity().into_iter().filter(|place| !exists(place)));
    assert!(missing.is_empty(), "correct these in benches/perf-activities.awk: {missing:?}");
}

#[test]
fn every_folder_of_the_sources_has_an_activity() {
    let places = places_with_an_activity();
    let sources = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("src")).expect("the sources");
    let folders = Vec::from_iter(sources.flatten().filter(|entry| entry.path().is_dir()));
    assert!(!folders.is_empty());
    for folder in folders {
        let place = format!("src/{}", folder.file_name().display());
        assert!(places.contains(&place), "add {place} to benches/perf-activities.awk");
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_each_sample_belongs_to_one_activity() {
    let sync = "wal::disk::RealFile::sync_data";
    let out = sum_up(&[
        (13, "S1 leader", &kernel("__x64_sys_pwrite64", &["wal::writer::Wal<D>::commit"])),
        (10, "S1 leader", &kernel("__arm64_sys_fdatasync", &[sync, "wal::writer::Wal<D>::commit"])),
        (12, "coordinator", &kernel("__x64_sys_sendto", &["net::flush", "two_phase::send"])),
        (9, "S2 follower", &own(&["base::hash::crc", "paxos::on_accept", "node::event_loop::run"])),
        (8, "S2 follower", &own(&["bank::participant::vote", "bank::apply::apply"])),
        (7, "S2 follower", &kernel("asm_exc_page_fault", &["bank::named::emit", "bank::participant::vote"])),
        (6, "S2 journal", &kernel("__x64_sys_fdatasync", &[sync, "journal::files::sync"])),
        (5, "coordinator", &kernel("__x64_sys_epoll_wait", &["net::Poller::receive"])),
        (15, "bank", &own(&["set_file::parse", "runner::run"])),
        (
            11,
            "bank",
            &kernel("__x64_sys_pwrite64", &["wal::preallocation::step", "runner::cluster::open_log"]),
        ),
        (4, "S1 leader", &own(&["novel::thing::work", "paxos::on_accept"])),
    ]);
    assert_has_rows(
        &out,
        &[
            "log and sync 23.0% 23.0% - pwrite 13%, fdatasync 10%",
            "network 12.0% - 12.0% send 12%",
            "Paxos 9.0% 9.0% -",
            "two-phase commit and locks 8.0% 8.0% -",
            "accounts 7.0% 7.0% - page fault 7%",
            "journal 6.0% 6.0% - fdatasync 6%",
            "waking and waiting 5.0% - 5.0% epoll_wait 5%",
            "the rest 30.0% 4.0% - parsing set files 15%, start and stop 11%, src/novel 4%",
        ],
    );
}

#[cfg_attr(feature = "full", test)]
fn interop_a_method_belongs_to_the_module_that_defines_it() {
    // Its readable name is `<bank::participant::Participant<_>>::vote_on_batch::<_>`.
    let method = "_RINvMNtNtNtCs4tQ0P4reLmx_14shardpaxosbank4bank11participant10batch_voteINtB5_11Participant\
                  NtNtNtB7_5apply5kinds4LockE13vote_on_batchNtNtNtB7_8numbered4plan12GeneralBlockEB9_";
    let closure = "_RNCNvNtCs4tQ0P4reLmx_14shardpaxosbank5paxos4step0B3_.llvm.123";
    let of_an_older_compiler = "_ZN14shardpaxosbank3wal6writer12Wal$LT$D$GT$6commit17h0123456789abcdefE";
    let out = sum_up(&[
        (50, "S1 leader", &format!("{method} (/bin/bank)")),
        (30, "S1 leader", &format!("{closure} (/bin/bank)")),
        (20, "S1 leader", &format!("{of_an_older_compiler} (/bin/bank)")),
    ]);
    assert_has_rows(&out, &["accounts 50.0%", "Paxos 30.0%", "log and sync 20.0%"]);
    assert_has_rows(
        &out,
        &["1 50.0% Participant::vote_on_batch", "2 30.0% paxos::step", "3 20.0% Wal::commit"],
    );
}

#[cfg_attr(feature = "full", test)]
fn interop_the_kernel_is_charged_to_its_caller() {
    let commit = ["wal::disk::RealFile::sync_data", "wal::writer::Wal<D>::commit"];
    let out = sum_up(&[
        (40, "S1 leader", &kernel("__x64_sys_fdatasync", &commit)),
        (10, "S1 leader", &format!("fdatasync (/lib/libc.so.6)\n{}", own(&commit))),
        (30, "S1 leader", &own(&commit[1..])),
        (15, "S1 leader", &kernel("__se_sys_futex", &[])),
        (5, "S1 leader", &kernel("__x64_sys_fdatasync", &commit[..1])),
    ]);
    assert_has_rows(&out, &["1 50.0% Wal::commit (fdatasync) src/wal", "2 30.0% Wal::commit src/wal"]);
    assert_has_rows(&out, &["3 15.0% [no caller] (futex) kernel", "4 5.0% RealFile::sync_data (fdatasync)"]);
    assert_has_rows(&out, &["log and sync 85.0%", "waking and waiting 15.0%"]);
    assert!(out.contains("own functions have 30%, libraries 10% and the kernel 60%"), "{out}");
    assert!(!out.contains("_raw_spin") && !out.contains("coordinator's"), "{out}");
}

#[cfg_attr(feature = "full", test)]
fn interop_libc_names_the_call_if_the_kernel_hides_its_symbols() {
    let out = sum_up_listing(
        "S1 leader 4711 1000000\n\
         \tffffffff81cafdb5 [unknown] ([unknown])\n\
         \t f64c7 __libc_pwrite64 (/lib/libc.so.6)\n\
         \t e4cadb shardpaxosbank::wal::writer::Wal<D>::commit (/bin/bank)\n",
    );
    assert_has_rows(&out, &["1 100.0% Wal::commit (pwrite)"]);
    assert!(out.contains("the kernel 100%"), "{out}");
}

#[cfg_attr(feature = "full", test)]
fn interop_samples_without_callers_are_summed_up() {
    let out = sum_up_listing(
        "  S1 leader 4711 4000000 55f1362c6a42 shardpaxosbank::paxos::Replica::step (/bin/bank)\n\
         S2 follower 4712 3000000 ffffffff821f7f08 __tcp_transmit_skb ([kernel.kallsyms])\n\
         S2 follower 4712 2000000 ffffffff823f21ec _raw_spin_unlock_irqrestore ([kernel.kallsyms])\n\
         S2 journal 4713 1000000 7fb1037c5a27 __libc_pwrite (/lib/libc.so.6)\n",
    );
    assert_has_rows(&out, &["Paxos 40.0%", "network 30.0%", "journal 10.0% 10.0% - pwrite 10%"]);
    assert_has_rows(&out, &["the rest 20.0% 20.0% - kernel without a caller 20%"]);
    assert_has_rows(&out, &["1 50.0% [no caller] (kernel)", "2 40.0% Replica::step src/paxos"]);
}

#[cfg_attr(feature = "full", test)]
fn interop_the_coordinator_has_its_own_ranking() {
    let out = sum_up(&[
        (60, "S1 leader", &own(&["paxos::Replica::step"])),
        (30, "coordinator", &own(&["two_phase::Planner::plan"])),
        (10, "coordinator", &kernel("__x64_sys_sendto", &["net::Connection::flush"])),
    ]);
    let (servers, coordinator) = out.split_once("Of the coordinator's time").expect(&out);
    assert_has_rows(servers, &["1 100.0% Replica::step"]);
    assert_has_rows(
        coordinator,
        &["1 75.0% Planner::plan src/two_phase", "2 25.0% Connection::flush (send)"],
    );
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
    assert_has_rows(&out, &["3 20.0% Bank::apply (kernel) src/bank"]);
    assert!(!out.contains("draw") && !out.contains("Warning") && !out.contains("missing"), "{out}");
}

#[cfg_attr(feature = "full", test)]
fn interop_what_the_samples_do_not_show_is_said() {
    let out = sum_up(&[(999, "S1", "memcpy (/lib/libc.so.6)"), (5000, "bank", "memcpy (/lib/libc.so.6)")]);
    assert_has_rows(&out, &["Leaders and followers cannot be told apart", "Warning: too few", "Run longer"]);
    assert_has_rows(&out, &["The kernel's time is missing"]);
    assert_has_rows(&sum_up(&[]), &["0 samples", "Warning: too few", "Run longer"]);
}

#[cfg_attr(linux_calls, test)]
fn the_name_of_an_event_loop_follows_its_role() {
    let mut all = Processes::builder().start();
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
fn interop_all_loads_are_summed_up_and_listed_in_files() {
    let dir = temp();
    let arguments = "bench --seconds 2 --batch 100 -- --seconds 2 --batch 100 -- --seconds 2 --clients 16";
    let arguments: Vec<&str> = arguments.split(' ').collect();
    let out = summary(Running::start(script(dir.path(), &arguments)).finish());
    assert_eq!(out.matches("transfers/s committed").count(), 3, "{out}");
    assert_has_rows(&out, &["leaders ", "followers ", "journal ", "clients "]);
    for load in ["plain", "named", "http"] {
        let lists = fs::read_to_string(dir.path().join(load).join("functions.txt")).expect("the lists");
        assert!(lists.lines().any(|line| line.contains("%  S") && line.contains("shardpaxosbank::")));
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_a_set_file_is_profiled() {
    let out = summary(profile(&["run", &data("demo.csv").display().to_string()]));
    assert!(out.contains("transfers/s committed") && out.contains("The file is so short"), "{out}");
    assert_has_rows(&out, &["leaders ", "followers ", "coordinator ", "Of the coordinator's time"]);
    assert!(profile(&["run", "missing.csv"]).with_code(1).err.contains("missing.csv: cannot be read"));
}

#[cfg_attr(feature = "full", test)]
fn interop_an_idle_server_gives_a_warning() {
    let all = Processes::builder().start();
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
    assert!(build().contains("ten minutes"));
    fs::create_dir(dir.path().join("release")).expect("a folder");
    put(dir.path(), "release/bank", "");
    assert!(!build().contains("ten minutes"));
}

/// A folder with scripts that stand in for perf and cargo, and note their calls.
struct Fakes(TempDir);

impl Fakes {
    /// `perf` is the body of a shell script, in which `real` runs the real perf.
    fn new(perf: &str) -> Fakes {
        let fakes = Fakes(temp());
        fakes.add("perf", &format!("real() {{ PATH=${{PATH#*:}} exec perf \"$@\"; }}\n{perf}"));
        fakes.add("cargo", "exit 1");
        fakes
    }

    fn add(&self, name: &str, body: &str) {
        let dir = self.0.path();
        let text = put(dir, "text", &format!("#!/bin/sh\necho \"{name} $*\" >>\"$CALLS\"\n{body}\n"));
        fs::set_permissions(&text, fs::Permissions::from_mode(0o755)).expect("a script");
        // A file that this process had open for writing might be inherited by a child of another
        // test, and could not be executed meanwhile.
        assert!(Command::new("cp").arg(text).arg(dir.join(name)).status().expect("cp runs").success());
    }

    fn script(&self, arguments: &[&str]) -> Command {
        let dir = self.0.path();
        let path = format!("{}:{}", dir.display(), std::env::var("PATH").expect("a PATH"));
        let mut script = script(dir, arguments);
        script.env("PATH", path).env("CALLS", dir.join("calls")).env_remove("CARGO");
        script
    }

    fn calls(&self, beginning: &str) -> Vec<String> {
        let calls = fs::read_to_string(self.0.path().join("calls")).expect("a call");
        calls.lines().filter(|call| call.starts_with(beginning)).map(String::from).collect()
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_the_trial_has_the_options_of_the_recording() {
    let demo = data("demo.csv").display().to_string();
    let pid = std::process::id().to_string();
    for (arguments, bank, expected) in [
        (vec!["bench"], "cargo", "-F 499 --call-graph dwarf,8192".to_string()),
        (vec!["run", &demo], "cargo", "-F 1999 --call-graph dwarf,8192".to_string()),
        (vec!["run", &demo], "quick/bank", "-F 1999 --call-graph fp".to_string()),
        (vec!["attach", &pid, "1"], "cargo", format!("-F 999 -p {pid} --call-graph dwarf,8192")),
    ] {
        // This perf runs nothing, so any executable can stand in for the bank.
        let fakes = Fakes::new("");
        fs::create_dir(fakes.0.path().join("quick")).expect("a folder");
        fakes.add("quick/bank", "");
        let mut script = fakes.script(&arguments);
        script.env("BANK", fakes.0.path().join(bank));
        Running::start(script).finish();
        let recordings = fakes.calls("perf record");
        assert_eq!(recordings.len(), 2, "{recordings:?}");
        for recording in recordings {
            assert!(recording.contains(&format!(" -e cpu-clock {expected} -o ")), "{recording}");
        }
        // A deep stack in the kernel would hide its caller.
        let listings = fakes.calls("perf script");
        assert!(!listings.is_empty() && !listings.concat().contains("--max-stack"), "{listings:?}");
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_a_broken_perf_gives_its_reason_before_the_build() {
    let reason = "WARNING: perf not found for kernel 5.15.167.4-microsoft";
    let demo = data("demo.csv").display().to_string();
    for arguments in [vec!["bench"], vec!["run", &demo]] {
        let run_with = |perf: &str| {
            let fakes = Fakes::new(perf);
            let mut script = fakes.script(&arguments);
            script.env_remove("BANK");
            (Running::start(script).finish().with_code(1).err, fakes.calls("cargo build").len())
        };
        // Like the real one, this perf is silent with -q.
        let (err, builds) =
            run_with(&format!("case \"$*\" in *' -q '*) ;; *) echo {reason} >&2 ;; esac; exit 2"));
        assert!(err.contains(reason) && err.contains("perf_event_paranoid"), "{err}");
        assert_eq!(builds, 0);
        let (err, builds) = run_with("");
        assert!(!err.contains("perf_event_paranoid"), "{err}");
        assert_eq!(builds, 1);
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_functions_have_readable_names_if_either_perf_or_binutils_can_give_them() {
    let old_perf = Fakes::new("case $1 in script | report) set -- \"$@\" --no-demangle ;; esac; real \"$@\"");
    let no_binutils = Fakes::new("real \"$@\"");
    no_binutils.add("c++filt", "exit 127");

    for fakes in [old_perf, no_binutils] {
        let out =
            summary(Running::start(fakes.script(&["run", &data("demo.csv").display().to_string()])).finish());
        let lists = fs::read_to_string(fakes.0.path().join("run/functions.txt")).expect("the lists");
        assert!(!out.contains(" _R"), "{out}");
        assert!(lists.contains("shardpaxosbank::") && !lists.contains(" _R"), "{lists}");
    }
}

#[cfg_attr(feature = "full", test)]
fn interop_the_report_does_without_call_graphs_if_they_are_refused() {
    let fakes = Fakes::new("case \"$*\" in *--call-graph*) exit 255 ;; esac; real \"$@\"");
    fakes.add("inferno-collapse-perf", "");
    fakes.add("inferno-flamegraph", "");
    let ran = Running::start(fakes.script(&["run", &data("demo.csv").display().to_string()])).finish();
    assert_eq!(ran.err.matches("perf refuses --call-graph").count(), 1, "{ran:?}");
    let out = summary(ran);
    assert_has_rows(&out, &["leaders ", "Full lists:"]);
    assert!(!out.contains("Call graphs") && !out.contains("Flamegraphs"), "{out}");
    assert!(fakes.calls("inferno").is_empty());
    let lists = fs::read_to_string(fakes.0.path().join("run/functions.txt")).expect("the lists");
    assert!(lists.contains("%  S") && !lists.contains("everything that they call"), "{lists}");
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
