//! The steps of `docs/guides/wallet.md`, typed into redis-cli and run as the programs in
//! `examples/wallet`.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use shardpaxosbank::client::Bank;
use shardpaxosbank::ledger::{Account, Amount, Limit, Request, Stamp};

use crate::docs::{blocks, reply_fits};
use crate::examples::example;
use crate::libraries::python;
use crate::support::processes::{Guest, Processes};
use crate::support::{LIMIT, Ran, Running, bank, put, run};

const PASSWORD: &str = "open-sesame";
const BALANCES: &str = "alice/EUR -10000\nalice/USD 5400\nshop/EUR 12500\nfees/EUR 50\nfx/EUR 5000\n\
                        fx/USD -5400\nworld/EUR -7550\n";

#[derive(Clone, Copy, Debug)]
enum Program {
    Python,
    JavaScript,
    Redis,
    Rust,
}

const PROGRAMS: [Program; 4] = [Program::Python, Program::JavaScript, Program::Redis, Program::Rust];

/// A running bank, and how the wallet reaches it.
struct Setting {
    all: Processes,
    /// The address for Redis libraries.
    address: String,
    /// The certificate of the authority, if the bank is secured.
    authority: Option<PathBuf>,
}

impl Setting {
    fn open() -> Setting {
        let all = Processes::builder().clusters(3).servers(1).start();
        Setting { address: all.client_address(1), authority: None, all }
    }

    fn secured() -> Setting {
        let mut all = Processes::builder().clusters(3).servers(1).tls("required").prepare();
        run(&["cert", "create", "--config", &all.path]).with_code(0);
        let mut add = bank(&["user", "add", "wallet", "--config", &all.path]);
        add.args(["--role", "transfer", "--treasury", "--password"]);
        add.stdin(File::open(put(all.dir.path(), "password", PASSWORD)).expect("the password"));
        Running::start(add).finish().with_code(0);
        run(&["cert", "renew", "wallet", "--config", &all.path]).with_code(0);
        all.launch_all(&[1, 2, 3]);
        all.found();
        // The library waits for the shards, and reading `world` needs all of them.
        let world = "world/EUR".parse().expect("a name");
        connect(&all).account(&world).expect("the bank begins");
        let authority = Some(all.dir.path().join("certificates/ca.crt"));
        Setting { address: all.client_address(1), authority, all }
    }

    /// Runs a program, and returns what it prints.
    fn run(&self, program: Program) -> String {
        self.attempt(program).with_code(0).out
    }

    fn attempt(&self, program: Program) -> Ran {
        let place = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/wallet");
        let with = |mut command: Command, argument: PathBuf| {
            command.arg(argument);
            command
        };
        let mut command = match program {
            Program::Python => python("examples/wallet/wallet.py"),
            Program::JavaScript => {
                let is_installed = place.join("node_modules/shardpaxosbank/dist").exists();
                assert!(
                    is_installed,
                    "this test needs Node.js and the library; `make test-interop` installs it"
                );
                with(Command::new("node"), place.join("wallet.js"))
            }
            Program::Redis => with(Command::new("python3"), place.join("wallet_redis.py")),
            Program::Rust => with(example("wallet"), self.all.path.clone().into()),
        };

        let start = match (program, &self.authority) {
            (Program::Redis, None) => "redis://".into(),
            (Program::Redis, Some(_)) => format!("rediss://wallet:{PASSWORD}@"),
            (_, None) => "http://".into(),
            (_, Some(_)) => "https://".into(),
        };
        command.env("BANK_URL", start + &self.address);
        if let Some(authority) = &self.authority {
            command.env("SSL_CERT_FILE", authority).env("NODE_EXTRA_CA_CERTS", authority);
            command.env("BANK_USER", "wallet").env("BANK_PASSWORD", PASSWORD);
        }
        Running::start(command).finish()
    }

    /// Runs a line of the page, and returns the words of the reply.
    fn redis_cli(&self, line: &str) -> String {
        let words: Vec<&str> = line.split_whitespace().collect();
        let ["redis-cli", "-p", port, request @ ..] = &words[..] else { panic!("{line}") };
        let address = self.all.client_address(if *port == "7101" { 1 } else { 2 });
        let mut command = Command::new("redis-cli");
        command.args(["-u", &format!("redis://{address}")]);
        if let Some(authority) = &self.authority {
            command.args(["--user", "wallet", "--tls", "--cacert"]).arg(authority);
            command.env("REDISCLI_AUTH", PASSWORD);
        }
        command.args(request);
        Running::start(command).finish().out.split_whitespace().collect::<Vec<_>>().join(" ")
    }
}

fn connect(all: &Processes) -> Bank {
    Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT)
}

/// The commands of the page in one currency. Each story has its own, and the programs repeat the
/// one in euros.
fn story_in(currency: &str) -> String {
    let codes = blocks("docs/guides/wallet.md").into_iter().map(|(code, _)| code + "\n");
    codes.filter(|code| code.contains(&format!("/{currency}"))).collect()
}

/// Types the lines that have their reply in a comment, and returns the stamps.
fn type_lines(code: &str, mut reply_to: impl FnMut(&str) -> String) -> Vec<Stamp> {
    let mut stamps = Vec::new();
    for line in code.replace("\\\n", "").lines() {
        let Some((typed, expected)) = line.split_once(" # ") else { continue };
        let said = reply_to(typed);
        assert!(reply_fits(expected, &said, &mut stamps), "{line}\nbut the reply is {said}");
    }
    stamps
}

/// Like [`type_lines`], without redis-cli.
fn send_lines(code: &str, guest: &mut Guest) -> Vec<Stamp> {
    type_lines(code, |line| {
        let request = line.strip_prefix("redis-cli -p 7101 ").expect("a request");
        guest.ask(request.trim()).trim_start_matches(['-', ':']).into()
    })
}

#[test]
fn the_refused_capture_of_the_page_pays_nothing() {
    let all = Processes::builder().clusters(3).servers(1).start();
    let mut guest = Guest::of(&all, 1);
    send_lines(&story_in("CHF"), &mut guest);
    assert_eq!(guest.ask("BALANCE hotel/CHF").trim_start_matches(':'), "0");
}

#[test]
fn partial_refunds_cannot_exceed_their_order() {
    let all = Processes::builder().clusters(3).servers(1).start();
    let mut guest = Guest::of(&all, 1);
    let stamps = send_lines(&story_in("GBP"), &mut guest);
    let [.., paid, first_refund, second_refund] = stamps[..] else { panic!("{stamps:?}") };
    let mut reverse = |stamp| guest.ask(&format!("REVERSE {stamp}"));
    for refund in [second_refund, first_refund] {
        assert!(reverse(paid).starts_with("-INSUFFICIENT order:21/REFUND"));
        reverse(refund).parse::<Stamp>().expect("the refund is undone");
    }
    reverse(paid).parse::<Stamp>().expect("the whole order is refundable again");
    assert_eq!(guest.ask("BALANCE order:21/REFUND").trim_start_matches(':'), "0");
}

/// The page does the work, and every program finds it done.
fn the_programs_repeat_the_page(setting: &Setting) {
    let typed = type_lines(&story_in("EUR"), |line| setting.redis_cli(line));
    for program in PROGRAMS {
        let said = setting.run(program);
        let mut stamps: Vec<Stamp> = said.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        stamps.dedup();
        assert_eq!(stamps, typed, "{program:?}: {said}");
        assert!(said.ends_with(&format!("order-19 declined\n{BALANCES}")), "{program:?}: {said}");
    }
}

/// Each program does the work on a bank of its own, and its second run changes nothing.
fn each_program_works_once(programs: &[Program], setting: fn() -> Setting) {
    for &program in programs {
        let setting = setting();
        let said = setting.run(program);
        assert!(said.ends_with(&format!("order-19 declined\n{BALANCES}")), "{program:?}: {said}");
        assert_eq!(setting.run(program), said, "{program:?}");
    }
}

#[test]
fn the_rust_program_works_once() {
    each_program_works_once(&[Program::Rust], Setting::open);
}

#[cfg_attr(feature = "full", test)]
fn interop_page_and_programs_agree_on_an_open_bank() {
    the_programs_repeat_the_page(&Setting::open());
}

#[cfg_attr(feature = "full", test)]
fn interop_page_and_programs_agree_on_a_secured_bank() {
    the_programs_repeat_the_page(&Setting::secured());
}

#[cfg_attr(feature = "full", test)]
fn interop_each_program_works_once_on_an_open_bank() {
    each_program_works_once(&PROGRAMS, Setting::open);
}

#[cfg_attr(feature = "full", test)]
fn interop_each_program_works_once_on_a_secured_bank() {
    each_program_works_once(&PROGRAMS, Setting::secured);
}

/// The capture that the programs send.
const CAPTURE: &str = "TRANSACT alice/EUR KEY capture-17 HOLD order-17 \
                       POST alice/EUR shop/EUR 3500 TRANSFER shop/EUR fees/EUR 70";

/// Makes the capture fail with `FROZEN`, which leaves its hold open.
fn freeze_the_fees(guest: &mut Guest) {
    guest.stamp("OPEN fees/EUR");
    guest.stamp("FREEZE fees/EUR KEY review");
}

/// Makes the capture fail with `NOHOLD`. The program's `HOLD` counts as a retry of this one.
fn end_the_hold(guest: &mut Guest) {
    guest.stamp("OPEN alice/EUR");
    guest.stamp("OPEN shop/EUR");
    guest.stamp("DEPOSIT alice/EUR 10000 KEY event-1001 MEMO top-up");
    guest.stamp("HOLD alice/EUR shop/EUR 4000 KEY order-17 TTL 604800");
    guest.stamp("VOID alice/EUR KEY order-17");
}

/// The program gives the capture up, releases the hold, and refunds nothing. Its verdict stays true
/// after the cause of the refusal is gone.
fn gives_up_a_refused_capture(program: Program) {
    for (obstruct, code) in [(freeze_the_fees as fn(&mut Guest), "-FROZEN "), (end_the_hold, "-NOHOLD ")] {
        let setting = Setting::open();
        let mut guest = Guest::of(&setting.all, 1);
        obstruct(&mut guest);
        let said = setting.run(program);
        assert!(said.contains("\ncapture declined\nexchange "), "{program:?}: {said}");
        assert!(said.contains("\nshop/EUR 15000\nfees/EUR 0\n"), "{program:?}: {said}");
        let alice = connect(&setting.all).account(&"alice/EUR".parse().expect("a name")).expect("an account");
        assert_eq!(alice.reserved.to_string(), "0", "{program:?}");

        guest.stamp("UNFREEZE fees/EUR KEY review-done");
        let late = guest.ask(CAPTURE);
        assert!(late.starts_with(code), "{program:?}: {late}");
        assert_eq!(setting.run(program), said, "{program:?}");
    }
}

#[test]
fn the_rust_program_gives_up_a_refused_capture() {
    gives_up_a_refused_capture(Program::Rust);
}

#[cfg_attr(feature = "full", test)]
fn interop_programs_give_up_a_refused_capture() {
    gives_up_a_refused_capture(Program::Python);
    gives_up_a_refused_capture(Program::JavaScript);
    gives_up_a_refused_capture(Program::Redis);
}

#[cfg_attr(feature = "full", test)]
fn interop_no_program_reports_a_key_that_has_paid_as_declined() {
    let setting = Setting::open();
    let mut guest = Guest::of(&setting.all, 1);
    guest.stamp("OPEN alice/EUR");
    guest.stamp("OPEN shop/EUR");
    guest.stamp("DEPOSIT alice/EUR 1 KEY cent");
    guest.stamp("TRANSFER alice/EUR shop/EUR 1 KEY order-19");
    for program in PROGRAMS {
        let ran = setting.attempt(program);
        assert!(ran.out.contains("\nexchange ") && ran.code != Some(0), "{program:?}: {ran:?}");
        assert!(!ran.out.contains("declined"), "{program:?}: {ran:?}");
    }
}

/// Passes connections on to a server. `meddle` sees each line from the server, and returns what the
/// client gets instead, or `None` to break the connection. Returns the address for clients.
fn proxy(server: String, mut meddle: impl FnMut(String) -> Option<String> + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("a socket").to_string();
    let mut serve = move |mut client: TcpStream| -> io::Result<()> {
        let upstream = TcpStream::connect(&server)?;
        let mut from = client.try_clone()?;
        let mut to = upstream.try_clone()?;
        thread::spawn(move || io::copy(&mut from, &mut to).and_then(|_| to.shutdown(Shutdown::Write)));
        let mut lines = BufReader::new(upstream).lines();
        while let Some(mut line) = lines.next().transpose()? {
            // A stamp and its length count as one line.
            if line == "$26" {
                line = format!("$26\r\n{}", lines.next().transpose()?.unwrap_or_default());
            }
            let Some(line) = meddle(line) else { break };
            client.write_all(format!("{line}\r\n").as_bytes())?;
        }
        client.shutdown(Shutdown::Both)
    };
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let _ = serve(client);
        }
    });
    address
}

/// Each request first hears `UNKNOWN`, and then loses its connection.
#[cfg_attr(feature = "full", test)]
fn interop_the_redis_program_repeats_requests_whose_replies_get_lost() {
    let program = Program::Redis;
    let mut setting = Setting::open();
    let mut stamps = 0;
    let meddle = move |line: String| {
        stamps += usize::from(line.starts_with("$26\r\n"));
        match stamps % 3 {
            1 if line.starts_with("$26\r\n") => Some("-UNKNOWN it may or may not take effect".into()),
            2 if line.starts_with("$26\r\n") => None,
            _ => Some(line),
        }
    };
    setting.address = proxy(setting.address, meddle);
    let said = setting.run(program);
    assert!(said.ends_with(&format!("order-19 declined\n{BALANCES}")), "{program:?}: {said}");
    assert_eq!(setting.run(Program::Rust), said, "{program:?}");
}

/// An earlier attempt at the last payment arrives just after the refusal, when it would be covered.
#[cfg_attr(feature = "full", test)]
fn interop_the_redis_program_is_right_to_report_a_refusal_at_once() {
    let program = Program::Redis;
    let mut setting = Setting::open();
    let bank = connect(&setting.all);
    let [alice, shop] = ["alice/EUR", "shop/EUR"].map(|name| name.parse::<Account>().expect("a name"));
    let meddle = move |line: String| {
        if line.starts_with("-INSUFFICIENT ") {
            bank.execute(Request::limit(&alice, Limit::NONE)).expect("a higher limit");
            bank.execute(Request::transfer("order-19", &alice, &shop, Amount(15000))).expect_err("L15");
        }
        Some(line)
    };
    setting.address = proxy(setting.address, meddle);
    let said = setting.run(program);
    assert!(said.ends_with(&format!("order-19 declined\n{BALANCES}")), "{program:?}: {said}");
}
