//! The prompt on a terminal of 80 columns: what a new user types, and a user who types faster than
//! the bank answers.

mod answers;
mod hints;

use std::fs::{File, metadata, read_to_string};
use std::io::{Read, Write};

use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::process::{Child, Command};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};

use anstream::adapter::strip_str;
use rustix::pty::{grantpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

use crate::support::browser::Browser;
use crate::support::processes::{Guest, Processes};
use crate::support::{LIMIT, bank, data, put, run, signal, temp, typed};

/// Opens a terminal, and returns the user's end and the program's end. Unlike those of `openpty`,
/// they do not leak into the servers that other tests start, which would keep the terminal open.
fn terminal() -> (File, File) {
    let open = |path: &str| {
        File::options().read(true).write(true).custom_flags(libc::O_NOCTTY).open(path).expect("a terminal")
    };
    let ours = open("/dev/ptmx");
    grantpt(&ours).and_then(|()| unlockpt(&ours)).expect("a terminal");
    let theirs = open(&ptsname(&ours, Vec::new()).expect("a name").to_string_lossy());
    tcsetwinsize(&ours, Winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 }).expect("a size");
    (ours, theirs)
}

/// A program on a terminal of its own.
struct Screen {
    keys: File,
    child: Child,
    shown: Receiver<String>,
    /// Everything that has appeared, with colours.
    text: String,
    /// How much of it [`Screen::wait_for`] has passed.
    read: usize,
}

impl Screen {
    /// Starts a program whose history and temporary files are in `state`.
    fn start(mut command: Command, state: &Path) -> Screen {
        let (keys, its) = terminal();
        let end = || its.try_clone().expect("a descriptor");
        command.env("TERM", "xterm").env("XDG_STATE_HOME", state).env_remove("NO_COLOR");
        command.envs(state.is_dir().then_some(("TMPDIR", state)));
        let child = command.stdin(end()).stdout(end()).stderr(end()).spawn().expect("bank starts");
        drop((command, its));
        let mut terminal = keys.try_clone().expect("a descriptor");
        let (send, shown) = channel();
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            let mut bytes = Vec::new();
            while let Ok(count @ 1..) = terminal.read(&mut buffer) {
                bytes.extend_from_slice(&buffer[..count]);
                // A read may end in the middle of a character, whose rest comes with the next one.
                if !str::from_utf8(&bytes).is_err_and(|e| e.error_len().is_none()) {
                    let _ = send.send(String::from_utf8_lossy(&std::mem::take(&mut bytes)).into_owned());
                }
            }
        });
        Screen { keys, child, shown, text: String::new(), read: 0 }
    }

    /// Waits until `part` appears behind what was waited for before. Returns the text up to it.
    fn wait_for(&mut self, part: &str) -> String {
        loop {
            if let Some(at) = self.text[self.read..].find(part) {
                let from = self.read;
                self.read += at + part.len();
                return self.text[from..self.read].to_string();
            }
            let more = self.shown.recv_timeout(LIMIT);
            self.text += &more.unwrap_or_else(|e| panic!("no {part:?}: {e}\n{}", self.text));
        }
    }

    fn press(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).expect("the terminal takes it");
    }

    /// Sends the signal of Ctrl-C.
    fn interrupt(&self) {
        signal(self.child.id() as i32, libc::SIGINT);
    }

    /// Types a line, and waits for the next prompt. Returns the answer without colours.
    fn ask(&mut self, line: &str) -> String {
        self.press(&format!("{line}\r"));
        self.wait_for("\r\n");
        let answer = self.wait_for("\u{1b}[1mbank");
        self.wait_for("> ");
        strip_str(&answer).to_string().trim_end_matches("bank").trim().to_string()
    }

    /// Waits for the end of the program. Returns its exit code and everything that appeared.
    fn end(mut self) -> (Option<i32>, String) {
        loop {
            match self.shown.recv_timeout(LIMIT) {
                Ok(more) => self.text += &more,
                Err(RecvTimeoutError::Disconnected) => break,
                Err(e) => {
                    self.child.kill().expect("it can be killed");
                    panic!("it does not end: {e}\n{}", self.text);
                }
            }
        }
        (self.child.wait().expect("a child").code(), std::mem::take(&mut self.text))
    }
}

impl Drop for Screen {
    /// Ends the program if a test fails.
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[cfg_attr(feature = "full", test)]
fn the_tour_fits_the_terminal() {
    let dir = temp();
    let (code, text) = Screen::start(bank(&["demo", "--no-interactive"]), dir.path()).end();
    let text = strip_str(&text).to_string();
    assert!(code == Some(0) && text.contains("commits a second"), "{text}");
    // A path is never broken, and a line that reports a wait appears only on a slow machine.
    let fits = |line: &str| line.chars().count() <= 80 || line.contains(" /") || line.contains("waiting for");
    assert!(text.split(['\r', '\n']).all(fits), "{text}");
}

#[test]
fn lines_that_are_typed_ahead_or_pasted_all_run() {
    let dir = temp();
    let file = put(dir.path(), "sets.csv", "1,\"(1, 2, 3)\",[S1]\n2,(2),[S1]\n");
    for lines in [
        "next\r(2, 3, 11)\r(1,)\rnext\rF(n_1)\rR(S 1)\r(3, 1, 20)\rquit\r",
        "\u{1b}[200~next\n(2, 3, 11)\n(1,)\nnext\nF(n_1)\nR(S 1)\n(3, 1, 20)\nquit\n\u{1b}[201~\r",
    ] {
        let command = bank(&["run", &file, "--clusters", "1", "--servers", "1", "--accounts", "10"]);
        let mut screen = Screen::start(command, dir.path());
        screen.wait_for("(next: set 1)>");
        screen.press(lines);
        let (code, text) = screen.end();
        let text = strip_str(&text).to_string();
        assert_eq!(code, Some(0), "{text}");
        let answers = [
            "set 1: 1 committed",
            "(2, 3, 11)",
            "S1",
            "set 2: 0 committed, 0 aborted, 1 read",
            "S1 has failed",
            "S1 is back",
            "(3, 1, 20)",
        ];
        let mut rest = &text[text.find("set 1: ").unwrap_or(0)..];
        for answer in answers {
            let at =
                rest.find(answer).unwrap_or_else(|| panic!("no {answer:?} behind the others in\n{text}"));
            rest = &rest[at + answer.len()..];
        }
    }
}

#[test]
fn no_proposal_appears_after_its_moves() {
    let dir = temp();
    let mut screen = Screen::start(bank(&["run", &data("reshard.csv").display().to_string()]), dir.path());
    screen.wait_for("(next: set 1)> ");
    assert!(!screen.ask("next").contains("would move"), "the proposal waits for a later screen");
    assert!(screen.ask("reshard --apply").contains("The accounts have moved"));
    let said = screen.ask("next");
    assert!(said.starts_with("set 2: "), "{said}");
}

#[test]
fn the_prompt_says_that_enter_shows_more_while_output_is_held_back() {
    let dir = temp();
    let mut screen = Screen::start(bank(&["run", &data("reshard.csv").display().to_string()]), dir.path());
    screen.wait_for("(next: set 1)> ");

    screen.press("\r");
    screen.wait_for("bank (press Enter for more)> ");
    assert!(screen.ask("").contains("would move"));
}

#[test]
fn the_first_screen_of_a_set_says_that_accounts_have_moved() {
    let dir = temp();
    let file = data("reshard.csv").display().to_string();
    let mut screen = Screen::start(bank(&["run", &file, "--apply-reshard"]), dir.path());
    screen.wait_for("(next: set 1)> ");
    let said = screen.ask("next");
    assert!(said.contains("Accounts have moved"), "{said}");
}

/// The first steps of a new user: a failed server, an aborted transfer, and the reason for it.
#[cfg_attr(feature = "full", test)]
fn the_demo_leads_to_a_failure_and_its_reason() {
    let dir = temp();
    let mut screen = Screen::start(bank(&["demo"]), dir.path());
    let greeting = screen.wait_for("(next: set 1)> ");
    assert!(greeting.contains("account 100 has only 2 units left"), "{greeting}");
    let said = screen.ask("next");
    assert!(said.starts_with("set 1: 3 committed, 1 aborted (insufficient-balance 1)"), "{said}");
    // A line about a change of leader moves the comment to the next screen.
    let said = if said.contains("Next, set 2") { said } else { screen.ask("") };
    assert!(said.contains("Two-phase commit."), "the next comment:\n{said}");
    assert!(screen.ask("transfer 1 2 5000").contains("account 1 has 10, 5000 are needed"));
    assert!(screen.ask("fail S1").starts_with("S1 has failed; it is disconnected"));
    assert!(screen.ask("fail S2").contains("C1 has no majority: S1 and S2 are down"));
    assert!(screen.ask("transfer 1 2 3").starts_with("C1 has no majority: S1 and S2 are down"));
    let said = screen.ask("status");
    assert!(said.contains("`recover all`") && said.contains("1001 to 2000"), "{said}");
    assert!(screen.ask("stats").contains("did you mean `status`?"));
    screen.press("q\r");
    let (code, text) = screen.end();
    assert_eq!(code, Some(0), "{text}");
    for colour in ["\u{1b}[38;5;2m committed", "\u{1b}[38;5;1m aborted: ", "\u{1b}[2m"] {
        assert!(text.contains(colour), "no {colour:?} in\n{text:?}");
    }
    let widest = |line: &&str| line.chars().count();
    let text = strip_str(&text).to_string();
    let tables = text.lines().map(str::trim_end).filter(|line| line.starts_with(['│', '┌']));
    assert!(tables.max_by_key(widest).is_some_and(|line| widest(&line) <= 80), "{text}");
}

#[test]
fn enter_runs_the_next_set_and_clear_clears() {
    let dir = temp();
    let file = put(dir.path(), "sets.csv", "1,\"(1, 2, 3)\",[S1]\n");
    let one_server = ["run", &file, "--clusters", "1", "--servers", "1", "--accounts", "10"];
    let mut screen = Screen::start(bank(&one_server), dir.path());
    screen.wait_for("(next: set 1)> ");
    assert!(screen.ask("").starts_with("set 1: 1 committed"));
    assert_eq!(screen.ask(""), "", "no set is left");
    screen.press("clear\r");
    screen.wait_for("\u{1b}[H\u{1b}[2J");
    screen.wait_for("(no sets left)> ");
    screen.press("q\r");
    assert_eq!(screen.end().0, Some(0));
    let script = typed(&one_server, "\nclear\n");
    assert!(!script.contains("committed") && !script.contains('\u{1b}'), "{script:?}");
}

/// The console of a demo shows a crash, even of the server whose thread served the first status.
#[cfg_attr(feature = "full", test)]
fn interop_the_demo_has_a_console() {
    let dir = temp();
    let mut screen = Screen::start(bank(&["demo"]), dir.path());
    screen.wait_for("(next: set 1)> ");
    let said = screen.ask("console");
    let address = said.split(' ').find(|word| word.starts_with("http://127.0.0.1:")).expect("an address");
    assert_eq!(screen.ask("console"), said, "it stays where it is");
    let mut browser = Browser::open(address);
    let verdict = |part: &str| format!("document.querySelector('#verdict').textContent.includes('{part}')");
    browser.until(&verdict("All 3 clusters work"));
    screen.ask("crash S1");
    browser.until(&verdict("S1 is down"));
    screen.ask("restart S1");
    browser.until(&verdict("All 3 clusters work"));
    screen.press("q\r");
    assert_eq!(screen.end().0, Some(0));
}

/// Without this, `kill` has no effect on a bank whose user is away.
#[test]
fn a_signal_ends_a_waiting_prompt() {
    let dir = temp();
    let mut screen = Screen::start(bank(&["demo"]), dir.path());
    screen.wait_for("bank (next: set 1)> ");
    let id = i32::try_from(screen.child.id()).expect("a process");
    signal(id, libc::SIGTERM);
    assert_eq!(screen.child.wait().expect("it ends").code(), Some(130));
}

#[cfg_attr(feature = "full", test)]
fn colours_can_be_turned_off() {
    let dir = temp();
    for (name, value) in [("NO_COLOR", "1"), ("TERM", "dumb")] {
        let mut command = Command::new("env");
        let program = bank(&[]);
        // `CI` makes the libraries assume that every terminal has colours.
        command.args(["CI=true", &format!("{name}={value}")]);
        command.arg(program.get_program()).args(["demo", "--no-interactive"]);
        let (code, text) = Screen::start(command, dir.path()).end();
        assert_eq!(code, Some(0), "{text}");
        assert!(text.contains("committed") && !text.contains('\u{1b}'), "{name}={value}: {text:?}");
    }
}

/// Ctrl-C clears a line that was typed in part, and leaves only an empty one. The history stays for
/// the next prompt, and is private.
#[test]
fn lines_can_be_cleared_and_come_back() {
    let dir = temp();
    let one = || bank(&["demo"]);
    let mut screen = Screen::start(one(), dir.path());
    screen.wait_for("(next: set 1)> ");
    screen.press("tra");
    screen.wait_for("nsfer A B X");
    screen.press("\u{3}");
    assert!(screen.ask("history 7").contains("no transfers"), "{}", screen.text);
    assert!(screen.ask("balance 7").contains("      7  10  10  10"), "{}", screen.text);
    screen.press("\u{3}");
    assert_eq!(screen.end().0, Some(0));

    let history = dir.path().join("shardpaxosbank/history");
    assert_eq!(metadata(&history).expect("a history").permissions().mode() & 0o777, 0o600);
    assert!(read_to_string(&history).expect("text").ends_with("balance 7\n"));
    let mut screen = Screen::start(one(), dir.path());
    screen.wait_for("(next: set 1)> ");
    screen.press("\u{1b}[A");
    screen.wait_for("balance 7");
    screen.press("\r\u{4}");
    assert_eq!(screen.end().0, Some(0));

    // A directory that cannot be used is no error.
    let file = put(dir.path(), "file", "");
    let mut screen = Screen::start(one(), Path::new(&file));
    screen.wait_for("(next: set 1)> ");
    assert!(screen.ask("status").contains("All 3 clusters work"));
    screen.press("\u{4}");
    assert_eq!(screen.end().0, Some(0));
}

/// A server that `fail` disconnected stays so after `bank client` has ended.
#[test]
fn leaving_the_prompt_warns_of_disconnected_servers() {
    let bank = Processes::builder().accounts(1000).balance(10).up();
    let mut screen =
        Screen::start(crate::support::bank(&["client", "--config", &bank.config]), bank.dir.path());
    let greeting = screen.wait_for("bank> ");
    assert!(greeting.contains("transfer 1 ") && !greeting.contains("next"), "{greeting}");
    let said = screen.ask("performance");
    assert!(said.contains("S3") && said.contains("syncs"), "without a set:\n{said}");
    assert!(screen.ask("crash S1").contains("these servers are separate processes; kill or start them"));
    assert!(screen.ask("trace").contains("these servers are separate processes; `bank run FILE`"));
    assert!(!screen.ask("help").contains("trace"));
    let console = screen.ask("console");
    assert!(console.contains(&format!("http://127.0.0.1:{}/", bank.base_port + 201)), "{console}");
    screen.ask("fail S2");
    screen.press("quit\r");
    let (code, text) = screen.end();
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("S2 is still disconnected; `recover S2` at the prompt"), "{text}");

    let status = bank.run("status", &[]).with_code(1).out;
    assert!(status.starts_with("C1 works, but S2 is down\nS2 is still disconnected;"), "{status}");
    assert!(bank.page(2, "/readyz").starts_with("HTTP/1.1 503"));
}

/// `bank status --watch` ends with the code of its last verdict.
#[test]
fn a_watched_bank_shows_changes() {
    let bank = Processes::builder().accounts(1000).balance(10).up();
    let watch = || crate::support::bank(&["status", "--watch", "--config", &bank.config]);
    let mut screen = Screen::start(watch(), bank.dir.path());
    screen.wait_for("The cluster works, and all of its servers are up");
    screen.wait_for("The cluster works, and all of its servers are up");
    screen.interrupt();
    assert_eq!(screen.end().0, Some(0));
    let mut screen = Screen::start(watch(), bank.dir.path());
    screen.wait_for("The cluster works");
    bank.run("down", &[]).with_code(0);
    screen.wait_for("no server answers at 127.0.0.1:");
    screen.interrupt();
    assert_eq!(screen.end().0, Some(1));
}

#[test]
fn a_benchmark_asks_before_it_changes_real_balances() {
    let all = Processes::builder().start();
    let bench = ["bench", "--config", &all.path, "--transfers", "50", "--batch", "10", "--warm-up", "0"];
    let answered = |answer: &str| {
        let mut screen = Screen::start(bank(&bench), all.dir.path());
        assert!(screen.wait_for("Type yes").contains("real transfers"));
        screen.press(answer);
        screen.end().0
    };
    let is_untouched =
        || (1..=10).all(|account| Guest::of(&all, 1).ask(&format!("BALANCE {account}")).trim() == ":100");
    assert!(run(&bench).with_code(2).err.contains("--yes confirms"));
    assert_eq!((answered("\r"), is_untouched()), (Some(2), true));
    assert_eq!((answered("yes\r"), is_untouched()), (Some(0), false));
    let confirmed = [&bench[..], &["--yes"]].concat();
    assert_eq!(Screen::start(bank(&confirmed), all.dir.path()).end().0, Some(0));
    assert!(run(&confirmed).with_code(0).err.starts_with("warning: the benchmark makes real transfers"));
}
