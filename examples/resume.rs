//! Makes a list of payments exactly once, however often the program is killed.
//!
//! Payment `n` moves one unit from account `n` to an account in the other half of the bank. The
//! program stores the id of each payment in a file before it sends the payment, and stores the
//! outcome afterwards. After a restart, it looks up the payments that have an id but no outcome,
//! and repeats them under the same id, which is always safe. Then it continues with the remaining
//! payments. You can kill the program at any time, even with `kill -9`, and the servers too, as
//! long as a majority of each cluster comes back. At the end, the program prints how many more
//! units the receivers have than the senders: two for each payment, if nobody else has moved money
//! in this bank.
//!
//! ```sh
//! cargo build --release --example resume --bin bank
//! bank init mybank
//! bank up mybank
//! timeout -s KILL 1 ./target/release/examples/resume mybank/cluster.toml notes 1500
//! timeout -s KILL 1 ./target/release/examples/resume mybank/cluster.toml notes 1500
//! ./target/release/examples/resume mybank/cluster.toml notes 1500
//! bank down mybank
//! ```
//!
//! The bank forgets the outcomes of a session that nobody has used for ten minutes. After a longer
//! break, the program names the payment to check by hand.

use std::collections::BTreeMap;
use std::error::Error as AnyError;
use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::process::ExitCode;

use shardpaxosbank::client::{AccountId, Bank, Error, Reason, Transfer, TxnId};

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let count = arguments.get(2).and_then(|text| text.parse::<u64>().ok());
    let (Some(config), Some(notes), Some(count)) = (arguments.first(), arguments.get(1), count) else {
        eprintln!("usage: resume CONFIG NOTES PAYMENTS");
        return ExitCode::from(2);
    };
    match run(config, notes, count) {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            eprintln!("{e}");
            ExitCode::FAILURE
        }
    }
}

/// The progress of a payment.
#[derive(Clone, Copy, PartialEq)]
enum State {
    /// The payment may have been sent under this id.
    Noted(TxnId),
    Committed,
    /// The payment has definitely failed under its last id, and needs another one.
    Aborted,
}

fn run(config: &str, notes: &str, count: u64) -> Result<(), Box<dyn AnyError>> {
    let bank = Bank::connect(config)?;
    let half = bank.accounts() / 2;
    if count > half {
        return Err(format!("at most {half} payments, so that no account has two").into());
    }
    let payment = |n: u64| Transfer { from: AccountId(n), to: AccountId(n + half), amount: 1 };
    let mut notes = Notes::open(notes)?;

    for (n, state) in notes.states.clone() {
        if let State::Noted(id) = state {
            println!("payment {n}: {id} was {} when it was asked for", bank.look_up(id)?);
            let ended = notes.end(n, bank.repeat(id, payment(n)))?;
            println!("payment {n}: {id} is {}", if ended { "committed" } else { "aborted" });
        }
    }
    let done = notes.states.values().filter(|state| **state == State::Committed).count();
    println!("{done} of {count} payments were made before");

    let session = bank.session()?;
    for n in 1..=count {
        while notes.states.get(&n) != Some(&State::Committed) {
            let id = session.next_id()?;
            notes.put(n, State::Noted(id))?;
            notes.end(n, session.submit(id, payment(n)))?;
        }
    }

    let mut paid = 0;
    let mut received = 0;
    for n in 1..=count {
        paid += bank.balance(payment(n).from)?;
        received += bank.balance(payment(n).to)?;
    }
    println!("{count} payments are made; the receivers have {} units more than the senders", received - paid);
    Ok(())
}

/// The notes file, with a line for each step of a payment that begins with the payment's number.
/// Every note is synced.
struct Notes {
    file: File,
    states: BTreeMap<u64, State>,
}

impl Notes {
    fn open(path: &str) -> Result<Notes, Box<dyn AnyError>> {
        let mut file = OpenOptions::new().create(true).read(true).append(true).open(path)?;
        let mut text = String::new();
        file.read_to_string(&mut text)?;
        // The program waits for a note before it sends anything, so nothing was sent for an
        // incomplete one.
        let whole = text.rfind('\n').map_or(0, |end| end + 1);
        file.set_len(whole as u64)?;
        file.seek(SeekFrom::End(0))?;
        let mut states = BTreeMap::new();
        for line in text[..whole].lines() {
            let (n, state) = line.split_once(' ').ok_or_else(|| format!("{path}: {line:?} is no note"))?;
            let state = match state {
                "committed" => State::Committed,
                "aborted" => State::Aborted,
                id => State::Noted(id.parse().map_err(|()| format!("{path}: {id:?} is no id"))?),
            };
            states.insert(n.parse()?, state);
        }
        Ok(Notes { file, states })
    }

    fn put(&mut self, n: u64, state: State) -> std::io::Result<()> {
        match state {
            State::Noted(id) => writeln!(self.file, "{n} {id}")?,
            State::Committed => writeln!(self.file, "{n} committed")?,
            State::Aborted => writeln!(self.file, "{n} aborted")?,
        }
        self.file.sync_data()?;
        self.states.insert(n, state);
        Ok(())
    }

    /// Notes the outcome of a payment, and returns whether it was made. If the outcome is unknown,
    /// the earlier note stays.
    fn end<T>(&mut self, n: u64, outcome: Result<T, Error>) -> Result<bool, Box<dyn AnyError>> {
        match outcome {
            Ok(_) => self.put(n, State::Committed)?,
            Err(Error::Aborted {
                reason: Reason::NoQuorum | Reason::LockContention | Reason::StorageFull,
                ..
            })
            | Err(Error::SessionExpired { ruled_out: true, .. }) => self.put(n, State::Aborted)?,
            Err(e) => return Err(format!("payment {n}: {e}").into()),
        }
        Ok(self.states[&n] == State::Committed)
    }
}
