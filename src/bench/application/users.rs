//! The users of an application: their data, the requests about them, and a check of each reply.

use std::io::{self, Write};
use std::time::Duration;

use memchr::memmem;

use crate::bench::callers::{Interface, KeyedTransfer, read_http};
use crate::ledger::grammar::word::number;
use crate::ledger::{Account, Amount, Limit, Request};
use crate::sim::workload::SplitMix64;

/// Each user makes this many payments, and receives as many.
const PAYMENTS: u64 = 10;
const STATEMENT_LINES: usize = 10;
const HOLD_KEY: &str = "card";
const HOLD_TIME: Duration = Duration::from_secs(86_400);
/// The number of requests in the mix for each payment.
const MIX_PERIOD: u64 = 10;

/// The requests that the clients of one measurement send.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum UserLoad {
    /// The balance of an account.
    Balance,
    /// The last ten lines of an account.
    Statement,
    /// The payment with a reference.
    Find,
    /// The open reservations of an account.
    Holds,
    /// The accounts with one user's prefix.
    Accounts,
    /// The sum of these accounts.
    Sum,
    /// Nine of these reads for each payment.
    Mix,
}

impl UserLoad {
    const READS: [UserLoad; 6] = {
        use UserLoad::{Accounts, Balance, Find, Holds, Statement, Sum};
        [Balance, Statement, Find, Holds, Accounts, Sum]
    };

    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// A text that a right reply contains, at least `times` times.
pub(crate) struct Expected {
    text: String,
    times: usize,
}

/// A number of users. Each has two accounts, one reservation, and twenty payments.
#[derive(Clone, Copy)]
pub(crate) struct Users(pub u64);

fn prefix(user: u64) -> String {
    format!("user:{user:08}:")
}

fn account(user: u64, purpose: &str) -> Account {
    format!("{}{purpose}/EUR", prefix(user)).parse().expect("a valid name")
}

fn reference(user: u64, payment: u64) -> String {
    format!("order-{user}-{payment}")
}

impl Users {
    /// Returns the requests that create the data, in stages. The requests of one stage are
    /// independent. The lines of an account lie far apart in the journal, as they do after months.
    pub(crate) fn stages(self) -> impl Iterator<Item = impl Iterator<Item = Request>> {
        (0..3 + PAYMENTS).map(move |stage| (0..self.0).map(move |user| self.request_at(stage, user)))
    }

    fn request_at(self, stage: u64, user: u64) -> Request {
        let main = account(user, "main");
        match stage {
            0 => Request::open(&main, Limit::NONE),
            1 => Request::open(&account(user, "savings"), Limit::ZERO),
            2 => Request::hold(HOLD_KEY, &main, &account(user, "savings"), Amount(1), HOLD_TIME),
            _ => {
                let payment = stage - 3;
                let distance = 1 + (self.0 - 1) * payment / PAYMENTS;
                let payee = account((user + distance) % self.0, "main");
                Request::transfer(&payment.to_string(), &main, &payee, Amount(1))
                    .reference(&reference(user, payment))
            }
        }
    }

    /// Appends a request of `load` about a random user to `out`.
    pub(crate) fn ask(
        self,
        load: UserLoad,
        interface: Interface,
        rng: &mut SplitMix64,
        out: &mut Vec<u8>,
    ) -> Expected {
        let user = rng.below(self.0);
        let prefix = prefix(user);
        let main = format!("{prefix}main/EUR");
        let once = |text: &str| Expected { text: text.into(), times: 1 };

        let (command, path, expected) = match load {
            UserLoad::Mix if rng.below(MIX_PERIOD) == 0 => return self.pay(interface, rng, out),
            UserLoad::Mix => {
                let read = UserLoad::READS[rng.below(UserLoad::READS.len() as u64) as usize];
                return self.ask(read, interface, rng, out);
            }
            UserLoad::Balance => (format!("BALANCE {main}"), format!("accounts/{main}"), once(":")),
            UserLoad::Statement => (
                format!("STATEMENT {main} REV COUNT {STATEMENT_LINES}"),
                format!("accounts/{main}/statement?order=desc&limit={STATEMENT_LINES}"),
                Expected { text: "balance".into(), times: STATEMENT_LINES },
            ),
            UserLoad::Find => {
                let reference = reference(user, rng.below(PAYMENTS));
                (format!("FIND {reference}"), format!("transactions?ref={reference}"), once(&main))
            }
            UserLoad::Holds => {
                (format!("HOLDS ACCOUNT {main}"), format!("holds?account={main}"), once(HOLD_KEY))
            }
            UserLoad::Accounts => (
                format!("ACCOUNTS PREFIX {prefix}"),
                format!("accounts?prefix={prefix}"),
                Expected { text: prefix, times: 2 },
            ),
            UserLoad::Sum => (format!("SUM PREFIX {prefix}"), format!("sum?prefix={prefix}"), once("EUR")),
        };

        let written = match interface {
            Interface::Http => write!(out, "GET /v1/{path} HTTP/1.1\r\nHost: localhost\r\n\r\n"),
            _ => put_words(&command, out),
        };
        written.expect("a vector takes all bytes");
        expected
    }

    /// Appends a payment between two random users to `out`.
    pub(crate) fn pay(self, interface: Interface, rng: &mut SplitMix64, out: &mut Vec<u8>) -> Expected {
        let payer = rng.below(self.0);
        let payee = (payer + 1 + rng.below(self.0 - 1)) % self.0;
        let [from, to] = [payer, payee].map(|user| account(user, "main"));
        let payment = KeyedTransfer { key: rng.next_u64(), from, to, amount: 1 };
        match interface {
            Interface::Http => payment.put_http(out),
            _ => payment.put_resp(out),
        }
        // A stamp has a hyphen.
        Expected { text: "-".into(), times: 1 }
    }
}

fn put_words(command: &str, out: &mut Vec<u8>) -> io::Result<()> {
    write!(out, "*{}\r\n", command.split(' ').count())?;
    for word in command.split(' ') {
        write!(out, "${}\r\n{word}\r\n", word.len())?;
    }
    Ok(())
}

impl Expected {
    /// Returns the length of the reply with which `bytes` begin, once it is complete.
    ///
    /// # Errors
    ///
    /// The reply is an error, or lacks the expected text.
    pub(crate) fn check(&self, interface: Interface, bytes: &[u8]) -> io::Result<Option<usize>> {
        let mut rest = bytes;
        let is_success = match interface {
            Interface::Http => read_http(&mut rest, &mut Vec::new()).map(|(status, _)| status / 100 == 2),
            _ => skip_reply(&mut rest),
        };
        let reply = &bytes[..bytes.len() - rest.len()];

        match is_success {
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Ok(true) if memmem::find_iter(reply, &self.text).count() >= self.times => Ok(Some(reply.len())),
            _ => Err(io::Error::other(format!("the reply is wrong: {}", reply.escape_ascii()))),
        }
    }
}

/// Skips one reply in RESP2, and returns whether it is no error. It decodes as little as it can,
/// because the clients share their processors with the servers.
fn skip_reply(input: &mut &[u8]) -> io::Result<bool> {
    let incomplete = || io::Error::from(io::ErrorKind::UnexpectedEof);
    let mut missing = 1;
    while missing > 0 {
        missing -= 1;
        let end = input.iter().position(|byte| *byte == b'\n').ok_or_else(incomplete)?;
        let (line, mut rest) = input.split_at(end + 1);
        match line {
            [b'*', digits @ .., _, _] => missing += number(digits).unwrap_or(0),
            [b'$', digits @ .., _, _] if let Some(length) = number(digits) => {
                rest = rest.get(length as usize + 2..).ok_or_else(incomplete)?;
            }
            _ => {}
        }

        *input = rest;
        if line.starts_with(b"-") {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Errors and empty lists are cheap, so a benchmark that counted them would report a gain.
    #[test]
    fn only_a_complete_reply_with_the_expected_text_counts() {
        let expected = Expected { text: "card".into(), times: 1 };
        let check = |interface, reply: &str| expected.check(interface, reply.as_bytes()).ok();
        assert_eq!(check(Interface::Resp, "*2\r\n$-1\r\n$4\r\ncard\r\n+next"), Some(Some(19)));
        assert_eq!(check(Interface::Resp, "*2\r\n$4\r\ncard\r\n"), Some(None));
        assert_eq!(check(Interface::Resp, "*2\r\n$-1\r\n*0\r\n"), None);
        assert_eq!(check(Interface::Resp, "-BUSY card\r\n"), None);
        assert_eq!(check(Interface::Http, "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nca"), Some(None));
        assert_eq!(check(Interface::Http, "HTTP/1.1 503 No\r\nContent-Length: 4\r\n\r\ncard"), None);
    }
}
