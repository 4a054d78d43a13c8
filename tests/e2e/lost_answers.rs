//! Imports and ordered calls whose answer is lost, or that follow an earlier run (O5).

use std::fs::read_to_string;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::spawn;

use shardpaxosbank::client::Bank;
use shardpaxosbank::ledger::{Account, Limit, Request};

use crate::support::processes::Processes;
use crate::support::{LIMIT, Ran, eventually, put, run};

const RENT: &str = "rent,ann/E,ben/E,50\n";
const SALARY: &str = "salary,world/E,ann/E,100\n";

fn ann() -> Account {
    "ann/E".parse().expect("a name")
}

fn bank_with_accounts(all: &Processes) -> Bank {
    let bank = Bank::connect(&all.path).expect("a bank").with_timeout(LIMIT);
    for name in ["ann/E", "ben/E"] {
        bank.execute(Request::open(&name.parse().expect("a name"), Limit::ZERO)).expect("it opens");
    }
    bank
}

fn balance(bank: &Bank) -> i128 {
    bank.account(&ann()).expect("an account").balance
}

fn import(all: &Processes, config: &str, rows: &[&str], flags: &[&str]) -> Ran {
    let file = put(all.dir.path(), "rows.csv", &format!("key,from,to,amount\n{}", rows.concat()));
    run(&[&["import", "--config", config, &file], flags].concat())
}

/// Passes bytes on while `may_pass` allows that.
fn forward(mut from: TcpStream, mut to: TcpStream, mut may_pass: impl FnMut(&[u8]) -> bool) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        if !may_pass(&buffer[..length]) || to.write_all(&buffer[..length]).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Both);
}

/// Connects a client with its server. The first connection that carries the salary breaks in place
/// of the next answer, once the bank has booked the salary.
fn join(client: TcpStream, server: TcpStream, bank: Bank, has_broken: Arc<AtomicBool>) {
    let is_doomed = Arc::new(AtomicBool::new(false));
    let dooms = is_doomed.clone();
    let requests = client.try_clone().expect("a socket");
    let answers = server.try_clone().expect("a socket");
    spawn(move || {
        forward(requests, server, |bytes| {
            if bytes.windows(6).any(|word| word == b"salary") && !has_broken.swap(true, Ordering::SeqCst) {
                dooms.store(true, Ordering::SeqCst);
            }
            true
        })
    });
    spawn(move || {
        forward(answers, client, |_| {
            if !is_doomed.load(Ordering::SeqCst) {
                return true;
            }
            eventually("the salary", || bank.lookup_key(&ann(), "salary").ok()?.pop());
            false
        })
    });
}

/// Returns a configuration that reaches the three servers through proxies which lose one answer.
fn lossy_config(all: &Processes, bank: &Bank) -> String {
    let mut config = read_to_string(&all.path).expect("the configuration");
    let has_broken = Arc::new(AtomicBool::new(false));
    for server in 1..=3 {
        let address = all.client_address(server);
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let proxy = listener.local_addr().expect("an address");
        assert!(config.contains(&address), "{config}");
        config = config.replace(&format!("\"{address}\""), &format!("\"{proxy}\""));
        let bank = bank.clone();
        let has_broken = has_broken.clone();
        spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = TcpStream::connect(&address) else { return };
                join(client, server, bank.clone(), has_broken.clone());
            }
        });
    }
    put(all.dir.path(), "lossy.toml", &config)
}

#[test]
fn a_refusal_whose_answer_was_lost_is_not_paid_out_of_a_later_row() {
    let all = Processes::builder().start();
    let bank = bank_with_accounts(&all);
    let ran = import(&all, &lossy_config(&all, &bank), &[RENT, SALARY], &["--keep-going"]).with_code(3);
    assert!(ran.err.contains("line 2: unknown") && ran.err.contains("it was not sent again"), "{ran:?}");
    assert_eq!(balance(&bank), 100);

    import(&all, &all.path, &[RENT, SALARY], &["--keep-going"]).with_code(0);
    assert_eq!(balance(&bank), 50);
}

#[test]
fn a_lost_answer_does_not_stop_rows_that_have_taken_effect() {
    let all = Processes::builder().start();
    let bank = bank_with_accounts(&all);
    let rows = ["gift,world/E,ann/E,50\n", RENT, SALARY];
    import(&all, &all.path, &rows[..1], &[]).with_code(0);
    let ran = import(&all, &lossy_config(&all, &bank), &rows, &["--keep-going"]).with_code(0);
    assert!(
        ran.out.contains("0 new, 3 already there") && !ran.out.contains("undo") && ran.err.is_empty(),
        "{ran:?}"
    );
    assert_eq!(balance(&bank), 100);
}

#[test]
fn a_second_run_does_not_deny_what_the_first_one_has_booked() {
    let all = Processes::builder().start();
    bank_with_accounts(&all);
    let rows = ["villa,ann/E,ben/E,500\n", SALARY];
    import(&all, &all.path, &rows, &["--keep-going"]).with_code(1);
    let ran = import(&all, &all.path, &rows, &[]).with_code(1);
    assert!(ran.err.contains("this run has booked no later row, but an earlier run may have"), "{ran:?}");
}
