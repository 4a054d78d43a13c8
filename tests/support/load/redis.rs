//! Clients that speak RESP, identify their transfers by ids or keys, and repeat requests until they
//! know the outcome. Those with keys also reserve money, and the last ones use [`named`] accounts.
//!
//! A temporary error says nothing about an earlier attempt whose reply was lost, so a request with
//! a key is then repeated until it succeeds or is refused.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use shardpaxosbank::internal::sim::workload::SplitMix64;
use shardpaxosbank::ledger::Kind;
use shardpaxosbank::types::{AccountId, MAX_RESERVATION_SECONDS, NodeId, Reason, Transfer};

use super::connection::Connection;
use super::named::{self, Customers};
use super::record::{Answer, Entry, Identity, Record, Request};
use super::{FIRST_NAMED_CLIENT, POLL, Shared, draw, pause};

/// The requests that each client has under way.
const WINDOW: usize = 24;
/// The ids of one session.
const SESSION_IDS: u64 = 4096;
/// A client tries the next server after this time without a reply.
const SILENCE: Duration = Duration::from_secs(2);
/// A client waits this long before it repeats a request or tries the next server.
const BACKOFF: Duration = Duration::from_millis(10);
/// A client ends a reservation within so many milliseconds. This exceeds the shortest TTL, so some
/// requests meet the expiry.
const MAX_RESERVED_MS: u64 = 1500;
/// The interval at which a client asks whether a reservation has expired.
const EXPIRY_POLL: Duration = Duration::from_millis(100);
/// At the end, a client of named accounts repeats about so many requests from the whole run.
const LAST_REPETITIONS: usize = 300;
/// Before the end, it looks for an old payment to repeat once in so many new requests.
const REPETITION_EVERY: u64 = 8;

/// Sends requests until the load ends, and moves on to the next server whenever one fails.
pub fn run(shared: &Shared, rng: SplitMix64, number: u32) -> Record {
    let mut client = Client {
        number,
        shared,
        rng,
        record: Record::default(),
        session: None,
        open: VecDeque::new(),
        unsent: String::new(),
        backs_off: false,
        next_at: Instant::now(),
        planned: BTreeMap::new(),
        expiring: None,
        customers: (number >= FIRST_NAMED_CLIENT).then(Customers::default),
        has_looked_back: false,
    };
    let servers: Vec<NodeId> = shared.topology().roster().servers().collect();
    for server in servers.iter().cycle().skip(number as usize) {
        if client.use_server(*server).is_ok() {
            break;
        }
        pause(BACKOFF);
    }
    client.record
}

/// A request without a final answer.
#[derive(Clone, Copy)]
struct Open {
    /// Its index in the record.
    index: usize,
    purpose: Purpose,
}

#[derive(Clone, Copy)]
enum Purpose {
    /// The first request under its id or key, or a read.
    New,
    /// It follows the request with this index, which made a reservation or is for named accounts.
    Sequel(usize),
    /// It comes under a key that is spent, and must change nothing.
    Probe,
    Reversal,
}

struct Client<'a> {
    number: u32,
    shared: &'a Shared,
    rng: SplitMix64,
    record: Record,
    /// The session, and the number of its ids that are used.
    session: Option<(String, u64)>,
    /// The open requests, in the order in which this connection carries them.
    open: VecDeque<Open>,
    unsent: String,
    /// Whether `unsent` has a repetition.
    backs_off: bool,
    /// The earliest moment for a new request.
    next_at: Instant,
    /// The next request under some keys, by its moment and the index of the key's first request.
    planned: BTreeMap<(Instant, usize), Request>,
    /// The key of the one reservation that may expire. Nobody knows when its money returns, and
    /// many such transfers at once would make the verdict slow.
    expiring: Option<Identity>,
    /// `None` for a client of numbered accounts.
    customers: Option<Customers>,
    /// Whether the last repetitions have been planned.
    has_looked_back: bool,
}

impl Client<'_> {
    /// Half of the clients of numbered accounts use keys, which need no session.
    fn uses_keys(&self) -> bool {
        self.number % 2 == 1 || self.customers.is_some()
    }

    fn needs_session(&self) -> bool {
        !self.uses_keys() && self.session.as_ref().is_none_or(|(_, used)| *used == SESSION_IDS)
    }

    /// Reservations that do not expire may remain, and the verdict expects their money.
    fn is_finished(&self) -> bool {
        let has_plans = self.customers.is_some() && !(self.has_looked_back && self.planned.is_empty());
        let is_settled = self.open.is_empty() && self.expiring.is_none() && !has_plans;
        is_settled && self.shared.is_ending() || self.shared.is_past_deadline()
    }

    /// Uses one connection until the client is finished or the connection fails.
    fn use_server(&mut self, server: NodeId) -> io::Result<()> {
        if self.is_finished() {
            return Ok(());
        }
        let mut connection = Connection::open(&self.shared.context, server, SILENCE)?;
        self.unsent.clear();
        for open in std::mem::take(&mut self.open) {
            self.record.entries[open.index].was_unknown = true;
            self.send(open);
        }
        while !self.is_finished() {
            self.send_planned();
            if !self.shared.is_ending() {
                if self.needs_session() && self.open.is_empty() {
                    self.session = Some((open_session(&mut connection)?, 0));
                }
                self.send_new();
            } else if !std::mem::replace(&mut self.has_looked_back, true) {
                self.look_back();
            }
            if std::mem::take(&mut self.backs_off) {
                pause(BACKOFF);
            }
            connection.send(&std::mem::take(&mut self.unsent))?;
            if self.open.is_empty() {
                pause(POLL);
                continue;
            }
            self.receive(&mut connection)?;
            while connection.has_more() {
                self.receive(&mut connection)?;
            }
        }
        Ok(())
    }

    fn send(&mut self, open: Open) {
        self.unsent += &text(&self.record.entries[open.index]);
        self.open.push_back(open);
    }

    fn invoke(&mut self, request: Request, identity: Identity, purpose: Purpose) {
        self.record.entries.push(Entry::new(request, identity, self.shared.now()));
        self.send(Open { index: self.record.entries.len() - 1, purpose });
    }

    /// Invokes a request under the key of the entry with this index.
    fn follow(&mut self, index: usize, request: Request, purpose: Purpose) {
        self.invoke(request, self.record.entries[index].identity.clone(), purpose);
    }

    fn send_planned(&mut self) {
        while self.open.len() < WINDOW
            && let Some(due) = self.planned.first_entry().filter(|first| first.key().0 <= Instant::now())
        {
            let ((_, first), request) = due.remove_entry();
            self.follow(first, request, Purpose::Sequel(first));
        }
    }

    /// Plans to repeat payments of named accounts, whose keys have to outlast all harm.
    fn look_back(&mut self) {
        let entries = &self.record.entries;
        let now = Instant::now();
        let paid: Vec<_> = entries.iter().enumerate().filter(|(_, entry)| is_named_payment(entry)).collect();
        let chosen = paid.iter().step_by(1 + paid.len() / LAST_REPETITIONS);
        self.planned.extend(chosen.map(|(index, entry)| ((now, *index), entry.request.clone())));
    }

    /// Plans to repeat a request of any age, if it is a payment. Its key may have left the memory.
    fn repeat_old_payment(&mut self) {
        let index = self.rng.below(self.record.entries.len() as u64) as usize;
        if let Some(entry) = self.record.entries.get(index).filter(|entry| is_named_payment(entry)) {
            self.planned.insert((Instant::now(), index), entry.request.clone());
        }
    }

    fn new_key(&self) -> String {
        format!("order-{}-{}", self.number, self.record.entries.len())
    }

    fn send_new(&mut self) {
        let interval = self.shared.interval();
        let now = Instant::now();
        // The client catches up on only a few missed requests.
        self.next_at = self.next_at.max(now.checked_sub(interval * 8).unwrap_or(now));
        while self.open.len() < WINDOW && self.next_at <= now && !self.needs_session() {
            self.next_at += interval;
            let topology = self.shared.topology();
            let key = self.new_key();
            let request = if let Some(customers) = &mut self.customers {
                let fills = self.shared.fills_journals.load(Ordering::Relaxed);
                let large = fills.then(|| customers.draw_large(&mut self.rng, &key)).flatten();
                let Some(request) = large.or_else(|| customers.draw(&mut self.rng, &key)) else { break };
                Request::Named(request.into())
            } else if self.uses_keys() && self.rng.one_in(6) {
                let transfer = draw::transfer(topology, &mut self.rng);
                Request::Hold { transfer, expires: self.expiring.is_none() }
            } else {
                draw::request(topology, &mut self.rng)
            };
            let identity = match (&request, &mut self.session) {
                (Request::Read(_), _) => Identity::Anonymous,
                (Request::Named(request), _) if matches!(request.kind(), Kind::Open(_)) => {
                    Identity::Anonymous
                }
                (_, Some((session, used))) => {
                    *used += 1;
                    Identity::Id(format!("{session}:{used}"))
                }
                (_, None) => Identity::Key(key),
            };
            if matches!(request, Request::Hold { expires: true, .. }) {
                self.expiring = Some(identity.clone());
            }
            self.invoke(request, identity, Purpose::New);
            if self.customers.is_some() && self.rng.one_in(REPETITION_EVERY) {
                self.repeat_old_payment();
            }
        }
    }

    /// Reads and handles the reply to the oldest request on this connection.
    fn receive(&mut self, connection: &mut Connection) -> io::Result<()> {
        let open = *self.open.front().expect("a server replies only to requests");
        let entry = &mut self.record.entries[open.index];
        // `MULTI` and each of its transfers have a reply before that of `EXEC`.
        if let Request::Pay(transfers) = &entry.request
            && transfers.len() > 1
        {
            for _ in 0..=transfers.len() {
                connection.reply().map(drop)?;
            }
        }
        let reply = connection.reply()?;
        self.open.pop_front();
        let code = reply.split(' ').next().unwrap_or_default();
        let is_new = matches!(open.purpose, Purpose::New);
        // It begins with a read, which may need a shard that is down.
        let is_reversal = matches!(entry.identity, Identity::Reversal(..));
        match answer(code) {
            // A request that follows another one needs no money, so it gets through in the end.
            Some(Answer::Refused(Reason::LockContention | Reason::NoQuorum | Reason::StorageFull))
                if !is_new || entry.was_unknown && matches!(entry.identity, Identity::Key(_)) =>
            {
                self.repeat(open);
            }
            Some(answer) => self.take(open, answer),
            None if matches!(code, "-UNKNOWN" | "-BUSY") || is_reversal && code == "-UNAVAILABLE" => {
                entry.was_unknown = true;
                self.repeat(open);
            }
            None => self.record.complaints.push(format!("{entry:?} was answered {reply:?}")),
        }
        Ok(())
    }

    fn repeat(&mut self, open: Open) {
        self.backs_off = true;
        self.send(open);
    }

    /// Handles a definite answer.
    fn take(&mut self, Open { index, purpose }: Open, answer: Answer) {
        if let Some(customers) = &mut self.customers {
            self.shared.answer(&mut self.record.entries[index], answer);
            if matches!(self.record.entries[index].identity, Identity::Reversal(..)) {
                return;
            }
            let first = if let Purpose::Sequel(first) = purpose { first } else { index };
            let request = self.record.entries[first].request.named().expect("it uses only named accounts");
            if let Some((delay, next)) =
                customers.follow_up(&mut self.rng, request, &self.record.entries[index])
            {
                self.planned.insert((Instant::now() + delay, first), Request::Named(next));
            }
            if let Some((reversal, identity)) = named::reversal(&mut self.rng, &self.record.entries[index]) {
                self.invoke(Request::Named(reversal.into()), identity, Purpose::Reversal);
            }
            return;
        }
        self.conclude(index, purpose, answer);
    }

    /// Records the final answer to a request of numbered accounts, and does what follows from it.
    fn conclude(&mut self, index: usize, purpose: Purpose, answer: Answer) {
        let entry = &mut self.record.entries[index];
        self.shared.answer(entry, answer);
        let has_key = matches!(entry.identity, Identity::Key(_));
        match (purpose, &entry.request, answer) {
            (Purpose::New, paid @ Request::Pay(_), Answer::Done) if has_key && self.rng.one_in(50) => {
                let other = rival(paid);
                self.follow(index, other, Purpose::Probe);
            }
            (Purpose::New, &Request::Hold { transfer, expires }, Answer::Done) => {
                if expires && self.rng.one_in(2) {
                    self.await_expiry(index);
                } else {
                    let delay = Duration::from_millis(self.rng.below(MAX_RESERVED_MS));
                    let ending = draw::ending(transfer, &mut self.rng);
                    self.planned.insert((Instant::now() + delay, index), ending);
                }
            }
            (Purpose::New, Request::Hold { .. }, _) => self.forget(index),
            (Purpose::Sequel(hold), Request::Hold { .. }, Answer::Done) => self.await_expiry(hold),
            (Purpose::Sequel(hold), ..) => {
                self.forget(hold);
                let request = self.record.entries[hold].request.clone();
                let Request::Hold { transfer, .. } = request else { unreachable!("it made a reservation") };
                match self.rng.below(6) {
                    0 => self.follow(hold, request, Purpose::Probe),
                    1 | 2 => {
                        let ending = draw::ending(transfer, &mut self.rng);
                        self.follow(hold, ending, Purpose::Probe);
                    }
                    _ => {}
                }
            }
            _ => {}
        }
    }

    /// Plans to repeat a `HOLD`, which succeeds until its reservation has ended.
    fn await_expiry(&mut self, hold: usize) {
        self.planned.insert((Instant::now() + EXPIRY_POLL, hold), self.record.entries[hold].request.clone());
    }

    /// Notes that a `HOLD` reserves nothing any more.
    fn forget(&mut self, hold: usize) {
        self.expiring.take_if(|key| *key == self.record.entries[hold].identity);
    }
}

fn is_named_payment(entry: &Entry) -> bool {
    entry.request.named().is_some_and(|request| request.kind() == Kind::Transfer)
        && matches!(entry.answer, Some((_, Answer::Stamped(_))))
}

fn open_session(connection: &mut Connection) -> io::Result<String> {
    connection.send("SESSION\r\n")?;
    let reply = connection.reply()?;
    if reply.starts_with('-') { Err(io::Error::other(reply)) } else { Ok(reply) }
}

/// Another transaction under the key of a request. A key belongs to the payer with the lowest
/// number, so the money goes to the next account and back.
fn rival(request: &Request) -> Request {
    let from = match request {
        Request::Pay(transfers) => transfers[0].from,
        Request::Hold { transfer, .. } => transfer.from,
        other => unreachable!("{other:?} takes no key"),
    };
    let to = AccountId(from.0 + 1);
    Request::Pay([Transfer { from, to, amount: 1 }, Transfer { from: to, to: from, amount: 1 }].into())
}

/// The text of a request.
fn text(entry: &Entry) -> String {
    let identity = match &entry.identity {
        Identity::Anonymous => String::new(),
        Identity::Id(id) => format!("ID {id}"),
        Identity::Key(key) => format!("KEY {key}"),
        Identity::Reversal(stamp, _) => return format!("REVERSE {stamp}\r\n"),
    };
    let words = |t: &Transfer| format!("{} {} {}", t.from.0, t.to.0, t.amount);
    match &entry.request {
        Request::Read(account) => format!("BALANCE {}\r\n", account.0),
        Request::Pay(transfers) => {
            let first = format!("TRANSFER {} {identity}\r\n", words(&transfers[0]));
            let rest: String = transfers[1..].iter().map(|t| format!("TRANSFER {}\r\n", words(t))).collect();
            if rest.is_empty() { first } else { format!("MULTI\r\n{first}{rest}EXEC\r\n") }
        }
        Request::Hold { transfer, expires } => {
            let seconds = if *expires { 1 } else { MAX_RESERVATION_SECONDS };
            format!("HOLD {} {identity} TTL {seconds}\r\n", words(transfer))
        }
        Request::Post(transfer) => format!("POST {} {identity}\r\n", words(transfer)),
        Request::Void(account) => format!("VOID {} {identity}\r\n", account.0),
        Request::Named(request) => as_array(&named::text(request, &identity)),
    }
}

/// Encodes the words of a request that may be too long for a line.
fn as_array(line: &str) -> String {
    let words: Vec<String> =
        line.split_whitespace().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    format!("*{}\r\n{}", words.len(), words.concat())
}

/// The definite answer that the first word of a reply stands for.
fn answer(code: &str) -> Option<Answer> {
    Some(match code {
        "+OK" => Answer::Done,
        "-CANCELLED" => Answer::Cancelled,
        "-NOHOLD" => Answer::NotReserved,
        "-IDREUSED" => Answer::Refused(Reason::IdReused),
        "-INSUFFICIENT" => Answer::Refused(Reason::InsufficientBalance),
        "-LOCKED" => Answer::Refused(Reason::LockContention),
        "-NOQUORUM" => Answer::Refused(Reason::NoQuorum),
        "-STORAGEFULL" => Answer::Refused(Reason::StorageFull),
        _ if let Ok(stamp) = code.parse() => Answer::Stamped(stamp),
        _ => Answer::Balance(code.strip_prefix(':')?.parse().ok()?),
    })
}
