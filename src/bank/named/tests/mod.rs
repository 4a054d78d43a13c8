//! The rules of named accounts, block by block. After each slot, the state has to survive a round
//! trip through its image, and has to be reproducible from its journal (G1).

mod keys;
mod limits;
mod metadata;
mod prepared;
mod replays;
mod request_keys;
mod split;
mod stamps;

use super::{JournalEvent, Original};
use crate::bank::command::{self, KeyFinding, LedgerEntry, TxnRange};
use crate::bank::levels::Feature;
use crate::bank::{Bank, BlockResult, IncomingImage, KeyAnswer, SlotEffects, TxnStatus, VoteNote};
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::config::{Limits, Locks, Rules, Topology};
use crate::base::types::{Session, ShardId, Value};
use crate::ledger::grammar::{self, Command};
use crate::ledger::{Account, Amount, Cause, NamedTransfer, Request, Stamp};

const TOPOLOGY: Topology = Topology { clusters: 2, servers_per_cluster: 1, accounts: 2, initial_balance: 1 };
const D1: ShardId = ShardId(1);
const D2: ShardId = ShardId(2);
const SECOND: u64 = 1_000_000_000;

/// D1 of two shards. Accounts whose names begin with a lowercase letter are in D1, and those with a
/// capital are in D2.
struct TestShard {
    bank: Bank,
    limits: Limits,
    effects: SlotEffects,
    journal: Vec<u8>,
    wall: u64,
    /// The last transaction.
    range: TxnRange,
}

/// The answer to a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum TestAnswer {
    Done(Stamp),
    Yes(Stamp),
    Repeated(Stamp),
    No(Cause),
    Other(TxnStatus),
}

use TestAnswer::{Done, No, Other, Repeated, Yes};

const CONTENDED: TestAnswer = Other(TxnStatus::Contended);
const PENDING: TestAnswer = Other(TxnStatus::Keyed(KeyAnswer::Pending));

/// Prefixes an account name with a part in braces, which routes the account to the shard that its
/// first letter selects.
fn placed(word: &str) -> String {
    if !word.contains('/') || word.starts_with("world/") {
        return word.into();
    }
    let shard = if word.starts_with(char::is_uppercase) { D2 } else { D1 };
    let is_there = |name: &String| account_of(name).home(&TOPOLOGY.placement()) == Some(shard);
    (0..).map(|n| format!("{{{n}}}{word}")).find(is_there).expect("some part leads to each shard")
}

fn account_of(name: &str) -> Account {
    name.parse().expect("a name")
}

fn request(line: &str) -> Request {
    let words: Vec<String> = line.split(' ').map(placed).collect();
    let parsed = grammar::parse(&words.iter().map(String::as_bytes).collect::<Vec<_>>());
    let Some(Ok(Command::Write(request))) = parsed else { panic!("{line}: {parsed:?}") };
    assert_eq!(request.check(), Ok(()), "{line}");
    Request::clone(&request)
}

fn answer(result: &BlockResult) -> TestAnswer {
    match (result.unpack().expect("statuses")[0], result.notes().next().flatten()) {
        (TxnStatus::Committed | TxnStatus::YesCommitted, Some(note)) if let Some(stamp) = note.stamp() => {
            Done(stamp)
        }
        (TxnStatus::Yes, Some(note)) if let Some(stamp) = note.stamp() => Yes(stamp),
        (TxnStatus::Keyed(KeyAnswer::Done), Some(note)) if let Some(stamp) = note.stamp() => Repeated(stamp),
        (TxnStatus::Declined, Some(note)) if let Some(decline) = note.decline() => No(decline.cause),
        (status, _) => Other(status),
    }
}

impl TestShard {
    /// A shard in which these requests have taken effect.
    fn after(lines: &[&str]) -> TestShard {
        let bank = Bank::new(TOPOLOGY, D1).with_shipped_rules();
        let range = TxnRange { session: Session::new(D2, 1), first: 0, count: 1 };
        let mut shard = TestShard {
            bank,
            limits: Limits::default(),
            effects: SlotEffects::default(),
            journal: Vec::new(),
            wall: 1000 * SECOND,
            range,
        };
        for line in lines {
            shard.done(line);
        }
        shard
    }

    fn apply(&mut self, put: impl FnOnce(&mut Vec<u8>)) -> BlockResult {
        let mut bytes = Vec::new();
        put(&mut bytes);
        command::set_wall_time(&mut bytes, self.wall);
        assert!(command::check(&bytes).is_ok());
        self.bank.apply(self.bank.applied().next(), &Value(bytes.into()), &mut self.effects);
        let mut image = self.bank.image(1 << 24);
        let mut incoming =
            IncomingImage::new(image.info(), &TOPOLOGY, self.bank.ledger().shard).expect("a likely size");
        assert!(incoming.push(&image.next_piece()));
        assert!(incoming.finish().expect("P4: the image is readable").with_limits(&self.limits) == self.bank);
        self.journal.extend_from_slice(self.effects.events.bytes());
        self.check_replay();
        self.effects.results.remove(0)
    }

    fn check_replay(&self) {
        let ledger = self.bank.ledger();
        if ledger.added_clusters() == 0
            && ledger.head.position == self.journal.len() as u64
            && ledger.has_buckets()
        {
            let mut copy = super::Ledger::new(TOPOLOGY.placement(), ledger.shard);
            assert_eq!(copy.replay(&self.journal, HIGHEST_LEVEL, &mut Default::default()), Ok(()));
            copy.forget_keys(ledger.forgotten);
            assert!(copy.checksum() == ledger.checksum() && copy.keys == ledger.keys);
        }
    }

    /// Sends a request as the transaction that has this id.
    fn send_as(&mut self, range: TxnRange, request: &Request) -> BlockResult {
        let placement = TOPOLOGY.placement();
        let is_in =
            |shard, t: &NamedTransfer| [&t.from, &t.to].iter().any(|a| a.home(&placement) == Some(shard));
        let is_across = request.kind().pays() && request.transfers().iter().any(|t| is_in(D2, t));
        let mut bytes = Vec::new();
        command::put_entry(&mut bytes, request, "ann", |t| is_in(D1, t));
        let entry = LedgerEntry::decode(&bytes).expect("an entry");
        let finding =
            self.recent_original(&entry).map(|event| (0, KeyFinding::nothing().compared(&entry, &event)));
        self.apply(|out| {
            command::put_ledger(out, range, if is_across { &[D1, D2] } else { &[D1] }, |out| {
                out.extend(&bytes)
            });
            command::set_findings(out, 0, finding.as_slice());
        })
    }

    /// The event with which a leader compares the fields of `entry`, if the state remembers it.
    fn recent_original(&self, entry: &LedgerEntry<'_>) -> Option<JournalEvent<'_>> {
        match self
            .bank
            .ledger()
            .recent_original(entry)
            .filter(|_| entry.needs_comparison(self.bank.rules()))?
        {
            Original::At(position) => JournalEvent::all(self.journal.get(position as usize..)?).next(),
            Original::Opening(stamp) => JournalEvent::all(&self.journal).find(|event| event.stamp == stamp),
        }
    }

    fn send(&mut self, line: &str) -> TestAnswer {
        self.range.first += 1;
        answer(&self.send_as(self.range, &request(line)))
    }

    fn done(&mut self, line: &str) -> Stamp {
        let answer = self.send(line);
        let Done(stamp) = answer else { panic!("{line}: {answer:?}") };
        stamp
    }

    /// Returns the id and the vote of a transaction that gets a YES.
    fn yes(&mut self, line: &str) -> (TxnRange, Stamp) {
        let answer = self.send(line);
        let Yes(vote) = answer else { panic!("{line}: {answer:?}") };
        (self.range, vote)
    }

    fn outcome(&mut self, range: TxnRange, stamp: Option<Stamp>) -> TestAnswer {
        answer(&self.apply(|out| command::put_stamped_outcome(out, range, &[stamp])))
    }

    fn commit(&mut self, (range, vote): (TxnRange, Stamp)) {
        assert_eq!(self.outcome(range, Some(vote)), Other(TxnStatus::Done));
    }

    fn abort(&mut self, (range, _): (TxnRange, Stamp)) {
        assert_eq!(self.outcome(range, None), Other(TxnStatus::Done));
    }

    /// The balance of an account, and the reserved part of it.
    fn money(&self, name: &str) -> (i128, i128) {
        let info = self.bank.ledger().account(&account_of(&placed(name))).expect("an open account");
        (info.balance, info.reserved)
    }
}

#[test]
fn money_enters_and_leaves_through_world() {
    let mut d1 = TestShard::after(&["OPEN a/EUR", "OPEN b/EUR", "OPEN a/USD", "DEPOSIT a/EUR 70 KEY 1"]);
    d1.done("TRANSFER a/EUR b/EUR 20 KEY 2");
    d1.done("WITHDRAW b/EUR 5 KEY 2");
    assert_eq!(["a/EUR", "b/EUR", "world/EUR"].map(|name| d1.money(name).0), [50, 15, -65]);
    assert_eq!(d1.bank.ledger().sums(), [("EUR", 0), ("USD", 0)].into());
    assert_eq!(d1.bank.ledger().opened_accounts(), 3);
}

#[test]
fn every_shard_has_its_own_part_of_world() {
    for (home, other, name) in [(D1, D2, "a/EUR"), (D2, D1, "A/EUR")] {
        let mut shard =
            TestShard { bank: Bank::new(TOPOLOGY, home).with_shipped_rules(), ..TestShard::after(&[]) };
        for (first, line) in [(1, format!("OPEN {name}")), (2, format!("DEPOSIT {name} 7 KEY k"))] {
            let entry = |out: &mut Vec<u8>| command::put_entry(out, &request(&line), "ann", |_| true);
            let range = TxnRange { session: Session::new(other, 1), first, count: 1 };
            shard.apply(|out| command::put_ledger(out, range, &[home], entry));
        }
        assert_eq!([name, "world/EUR"].map(|name| shard.money(name).0), [7, -7]);
    }
}

#[test]
fn a_refusal_names_the_account_that_is_in_the_way() {
    let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 9", "OPEN b/EUR", "OPEN f/EUR", "FREEZE f/EUR"]);
    for (line, cause, name) in [
        ("DEPOSIT x/JPY 1 KEY k", Cause::UnknownAccount, "x/JPY"),
        ("TRANSFER a/EUR x/EUR 1 KEY k", Cause::UnknownAccount, "x/EUR"),
        (
            "TRANSACT a/EUR KEY k TRANSFER a/EUR b/EUR 1 TRANSFER world/JPY x/JPY 1",
            Cause::UnknownAccount,
            "x/JPY",
        ),
        ("TRANSACT a/EUR KEY k TRANSFER a/EUR b/EUR 1 TRANSFER b/EUR C/EUR 2", Cause::Insufficient, "b/EUR"),
        ("TRANSACT a/EUR KEY k TRANSFER a/EUR b/EUR 99 TRANSFER C/EUR f/EUR 1", Cause::Frozen, "f/EUR"),
        ("OPEN b/EUR LIMIT 1", Cause::Exists, "b/EUR"),
    ] {
        let request = request(line);
        d1.range.first += 1;
        // A duplicate gets the answer from its register.
        for _ in 0..2 {
            let note = d1.send_as(d1.range, &request).notes().next().flatten();
            let Some(decline) = note.and_then(VoteNote::decline) else { panic!("{line}: {note:?}") };
            assert_eq!(
                (decline.cause, request.account_at(decline.mention).as_str()),
                (cause, &*placed(name))
            );
        }
    }
}

#[test]
fn an_event_has_the_request_and_the_balances() {
    let mut d1 = TestShard::after(&["OPEN a/EUR LIMIT 9", "OPEN b/EUR"]);
    let line = "TRANSACT a/EUR KEY k TRANSFER C/EUR D/EUR 1 TRANSFER a/EUR b/EUR 5 TRANSFER C/EUR a/EUR 2";
    let earlier = d1.yes("TRANSFER a/EUR C/EUR 1 KEY earlier");
    let vote = d1.yes(&format!("{line} MEMO rent DATE 2026-11-30"));
    assert_eq!(d1.effects.events.iter().count(), 0);
    d1.commit(vote);
    let [event] = d1.effects.events.iter().collect::<Vec<_>>()[..] else { panic!("one event") };
    let entry = event.entry.expect("a request");
    let settled = earlier.1.nanos() - 1;
    assert_eq!((event.stamp, event.shard_time, event.shard_settled), (vote.1, vote.1.nanos(), settled));
    assert_eq!([entry.key, entry.memo, entry.user], [&b"k"[..], b"rent", b"ann"]);
    assert_eq!(entry.date, "2026-11-30".parse().ok());
    assert!(entry.transfers().map(|transfer| transfer.index).eq([1, 2]));
    let lines = event.lines().map(|line| (line.change, line.balance, line.settled));
    assert!(lines.eq([(-3, -3, settled), (5, 5, vote.1.nanos())]), "{event:?}");
}

#[test]
fn rules_below_the_level_execute_nothing() {
    let mut d1 = TestShard { bank: Bank::new(TOPOLOGY, D1), ..TestShard::after(&[]) };
    d1.apply(|out| {
        command::put_level(out, Rules { level: Feature::NamedAccounts.level() - 1, locks: Locks::Shared }, "")
    });
    assert_eq!(d1.send("OPEN a/EUR"), Other(TxnStatus::Invalid));
    assert!(d1.apply(command::put_wall_time).has(TxnStatus::Invalid));
}

#[test]
fn the_largest_request_fits_into_a_slot() {
    let [from, to] = ["a", "b"].map(|letter| account_of(&format!("{}/E", letter.repeat(98))));
    let transfers = vec![NamedTransfer::new(&from, &to, Amount(1)); 1000];
    let request = Request::transact(&"k".repeat(128), &from, transfers).memo(&"m".repeat(256));
    assert_eq!((request.check(), request.names_bytes()), (Ok(()), Request::MAX_NAMES_BYTES));
    let mut bytes = Vec::new();
    let entry = |out: &mut Vec<u8>| command::put_entry(out, &request, &"u".repeat(64), |_| true);
    command::put_ledger(&mut bytes, TxnRange { first: 1, ..TestShard::after(&[]).range }, &[D1], entry);
    assert!(command::check(&bytes).is_ok());
    assert!(
        bytes.len() <= command::ledger_bytes(1, command::EncodedRequest::new(&request).bytes().len() + 64)
    );
    assert!(
        command::ledger_bytes(1000, command::EncodedRequest::new(&request).bytes().len() + 64)
            < crate::base::config::limits::VALUE_BYTES
    );
}
