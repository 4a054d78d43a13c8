//! Runs the commands of the manual exactly as they are written, for a user who has installed `bank`
//! and has no checkout. The info string of a code block may say `no-run`, `running` if the block
//! needs the nine processes of the README, or `secured` if it needs the files of the bank `safe`.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use shardpaxosbank::ledger::Stamp;

use crate::support::local::Stops;
use crate::support::ports::base_port;
use crate::support::processes::Processes;
use crate::support::programs::tool;
use crate::support::{eventually, run, temp};

fn read(page: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(page)).expect("a page")
}

/// The pages in a folder and in all folders below it.
pub fn pages_below(folder: &str) -> Vec<String> {
    let mut pages = Vec::new();
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(folder)).expect("a folder") {
        let entry = entry.expect("an entry");
        let path = format!("{folder}/{}", entry.file_name().display());
        if entry.path().is_dir() {
            pages.extend(pages_below(&path));
        } else if path.ends_with(".md") {
            pages.push(path);
        }
    }
    pages
}

/// The shell commands of a page by block, each with its info string.
pub fn examples(page: &str) -> Vec<(String, String)> {
    let text = read(page);
    let fenced = text.split("\n```").skip(1).step_by(2);
    let (infos, codes): (Vec<&str>, Vec<&str>) = fenced.filter_map(|block| block.split_once('\n')).unzip();
    let shell = infos.into_iter().zip(codes).filter(|(info, _)| info.split(' ').next() == Some("sh"));
    shell.map(|(info, code)| (code.to_string(), info.to_string())).collect()
}

/// The [`examples`] that can run on one machine, one after the other.
pub fn blocks(page: &str) -> Vec<(String, String)> {
    examples(page).into_iter().filter(|(_, info)| !info.contains("no-run")).collect()
}

/// Compares a reply with the comment that a page has for it, in which `…` stands for any text. A
/// reply that is announced as `a stamp` is added to `stamps`.
pub fn reply_fits(comment: &str, reply: &str, stamps: &mut Vec<Stamp>) -> bool {
    match comment {
        "a stamp" => reply.parse().map(|stamp| stamps.push(stamp)).is_ok(),
        "the same stamp" => reply.parse().is_ok_and(|stamp| stamps.last() == Some(&stamp)),
        pattern => matches_pattern(pattern, reply),
    }
}

fn matches_pattern(pattern: &str, text: &str) -> bool {
    let Some((start, later)) = pattern.split_once('…') else { return pattern == text };
    let Some(rest) = text.strip_prefix(start) else { return false };
    (0..=rest.len()).filter_map(|at| rest.get(at..)).any(|end| matches_pattern(later, end))
}

/// Stops the servers of all banks in a directory, whichever the commands have started.
struct StopsAll<'a>(&'a Path);

impl Drop for StopsAll<'_> {
    fn drop(&mut self) {
        let entries = fs::read_dir(self.0).into_iter().flatten().flatten();
        let configs = entries.map(|entry| entry.path().join("cluster.toml")).filter(|path| path.exists());
        for config in configs {
            Stops(config.display().to_string());
        }
    }
}

/// Runs all commands of a page in an empty directory, and returns their output. The servers get
/// free ports.
fn run_page(page: &str) -> String {
    let dir = temp();
    let installed = temp();
    symlink(env!("CARGO_BIN_EXE_bank"), installed.path().join("bank")).expect("a link");
    let search_path = format!("{}:{}", installed.path().display(), std::env::var("PATH").expect("a PATH"));
    let path = |name: &str| dir.path().join(name).display().to_string();
    let base = base_port(9);
    let config = path("mybank/cluster.toml");
    let _stops = StopsAll(dir.path());
    let mut printed = String::new();
    for (code, info) in blocks(page) {
        if info.contains("secured") && !dir.path().join("safe").exists() {
            let port = base_port(3).to_string();
            run(&["init", &path("safe"), "--tls", "--clusters", "1", "--base-port", &port]).with_code(0);
        }
        if info.contains("running") && !Path::new(&config).exists() {
            run(&["init", &path("mybank"), "--base-port", &base.to_string()]).with_code(0);
            run(&["up", "--config", &config]).with_code(0);
        }
        let mut code = code.replace("bank init ", &format!("bank init --base-port {base} "));
        for port in (7101..=7109).chain(7201..=7209) {
            code = code.replace(&port.to_string(), &(base + port - 7000).to_string());
        }
        let shell = Command::new("sh")
            .args(["-eu", "-c", &code])
            .current_dir(dir.path())
            .env("PATH", &search_path)
            // The tour leaves its trace there.
            .env("TMPDIR", installed.path())
            .env_remove("BANK_CONFIG")
            .stdin(Stdio::null())
            .output();
        let ran = shell.expect("a shell");
        assert!(ran.status.success(), "{page}:\n{code}\n{ran:?}");
        printed += &String::from_utf8_lossy(&ran.stdout);
    }
    printed
}

#[cfg_attr(feature = "full", test)]
fn interop_the_readme_moves_money() {
    let printed = run_page("README.md");
    assert!(printed.contains("\n1250\nOK\n{\"stamp\":"), "{printed}");
}

#[cfg_attr(feature = "full", test)]
fn interop_the_commands_of_the_manual_run() {
    let mut pages = pages_below("docs");
    pages.retain(|page| !blocks(page).is_empty());
    assert!(pages.len() >= 5, "{pages:?}");
    for page in ["docs/operating/recovery.md", "docs/runbooks.md"] {
        assert!(pages.iter().any(|found| found == page), "{page} has no commands that run");
    }
    for page in pages {
        let printed = run_page(&page);
        assert!(
            !printed.contains(r#""outcome":"not-done""#),
            "the HTTP API refuses a request of {page}: {printed}"
        );
    }
}

/// Runs a script against three servers, which stand in for the nine of the manual.
fn run_script(all: &Processes, script: &str) -> String {
    let mut script = script.to_string();
    for n in 0..9 {
        let address = all.client_address(n % 3 + 1);
        script = script.replace(&format!("-p {}", 7101 + n), &format!("-u redis://{address}"));
    }
    tool("sh", &["-eu", "-c", &script])
}

#[derive(Clone, Copy, Debug)]
enum Pass {
    First,
    Rerun,
}

/// Runs a page whose comments are the replies to its commands, and checks them. A comment such as
/// `a stamp; rerun: IDREUSED …` has one reply for each pass. Returns the stamps.
fn check_replies(all: &Processes, page: &str, pass: Pass) -> Vec<Stamp> {
    let mut stamps = Vec::new();
    for (code, _) in blocks(page) {
        let mut script = String::new();
        let mut commented = Vec::new();
        for line in code.lines() {
            if let Some((command, comment)) = line.split_once(" # ") {
                // Puts each reply on one line.
                script += &format!("{command} | tr '\\n' ' '; echo\n");
                commented.push((command, comment));
            } else {
                script += &format!("{line}\n");
            }
        }
        let printed = run_script(all, &script);
        assert_eq!(printed.lines().count(), commented.len(), "{page}:\n{code}\n{printed}");
        for ((command, comment), reply) in commented.into_iter().zip(printed.lines()) {
            let expected = match (comment.split_once("; rerun: "), pass) {
                (Some((first, _)), Pass::First) => first,
                (Some((_, rerun)), Pass::Rerun) => rerun,
                (None, _) => comment,
            };
            let fits = reply_fits(expected, reply.trim_end(), &mut stamps);
            assert!(fits, "{page}, {pass:?}: {command} # {expected}\nbut the reply is {reply}");
        }
    }
    stamps
}

#[cfg_attr(feature = "full", test)]
fn interop_the_client_guide_shows_the_real_replies() {
    check_replies(
        &Processes::builder().clusters(3).servers(1).patient().start(),
        "docs/guides/clients.md",
        Pass::First,
    );
}

#[cfg_attr(feature = "full", test)]
fn interop_the_recipes_work_and_a_rerun_changes_nothing() {
    let all = Processes::builder().clusters(3).servers(1).patient().start();
    let page = "docs/guides/recipes.md";
    let journal = || run_script(&all, "redis-cli -p 7101 XRANGE journal - +");

    let stamps = check_replies(&all, page, Pass::First);
    let booked = journal();
    assert!(!stamps.is_empty(), "{page} has no commands that run");
    assert!(stamps.iter().all(|stamp| booked.contains(&stamp.to_string())), "{booked}");

    let repeated = check_replies(&all, page, Pass::Rerun);
    assert!(repeated.iter().all(|stamp| stamps.contains(stamp)), "{repeated:?}");
    assert_eq!(journal(), booked);
}

/// People attach profilers and debuggers by these names.
#[cfg_attr(linux_calls, test)]
fn the_manual_lists_the_threads_of_a_server() {
    let page = read("docs/internals/architecture.md");
    let (_, table) = page.split_once("\n## Threads\n").expect("a section on threads");
    let listed: BTreeSet<&str> =
        table.lines().filter_map(|row| row.strip_prefix("| `")?.split('`').next()).collect();

    let bank = Processes::builder().accounts(1000).balance(10).init();
    let config = fs::read_to_string(&bank.config).expect("a configuration");
    fs::write(&bank.config, config.replacen("peer = \"127.0.0.1", "peer = \"localhost", 1)).expect("room");
    bank.run("up", &[]).with_code(0);
    bank.page(1, "/console.json");
    bank.run("client", &["history", "1"]).with_code(0);
    bank.run("client", &["find", "order-1"]).with_code(0);
    bank.run("audit", &[]).with_code(0);
    let threads_of = |server: &str| {
        let pid_file = Path::new(&bank.config).with_file_name(format!("{server}.pid"));
        let pid = fs::read_to_string(pid_file).expect("a process id");
        let tasks = fs::read_dir(format!("/proc/{}/task", pid.trim())).expect("a process");
        let names = tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("comm")).ok());
        names.map(|name| name.trim().replace(server, "S1")).collect::<Vec<_>>()
    };
    let mut running = BTreeSet::new();
    eventually("each listed thread of a server", || {
        running.extend(["S1", "S2", "S3"].into_iter().flat_map(threads_of));
        listed.iter().filter(|name| name.starts_with("S1")).all(|name| running.contains(*name)).then_some(())
    });
    // An event loop has the bare name only until its server has a role.
    running.retain(|name| name != "bank" && name != "S1" && !listed.contains(name.as_str()));
    assert!(running.is_empty(), "docs/internals/architecture.md does not list {running:?}");
}
