//! Audits of the journals of three shards, which are forged more and more thoroughly.

mod cuts;
pub(in crate::operate) mod growing;

use std::time::Duration;

use super::sources::AuditSource;
use super::*;
use crate::bank::command::{self, TxnRange};
use crate::bank::named::{Anchor, JournalEvent};
use crate::bank::{Bank, SlotEffects, begin_restored};
use crate::base::config::{Locks, Rules, Topology};
use crate::base::types::{Session, ShardId, Value};
use crate::journal::{AuditedState, Files};
use crate::ledger::{Account, Amount, Limit, NamedTransfer, Request, Stamp};
use crate::shard::EventChunk;
use crate::wal::{Disk, MemDisk};

const TOPOLOGY: Topology =
    Topology { clusters: 3, servers_per_cluster: 3, accounts: 12, initial_balance: 10 };
const FIRST_FILE: &str = "journal-0000000000000000";
const FILE_BYTES: u64 = 600;
const HEADER_BYTES: usize = 128;
/// Amounts whose bytes occur nowhere else.
const DEPOSIT: u64 = 0x0123_4567_89ab;
const ACROSS: u64 = 0x0077_6655_4433;
const INSIDE: u64 = 0x0011_2233_4455;

/// The beginning of a large amount in an entry, which has seven bits to a byte.
fn lowest_bytes(amount: u64) -> [u8; 5] {
    std::array::from_fn(|n| (amount >> (7 * n)) as u8 | 0x80)
}

/// The account with this number in a shard.
fn account(shard: u16, number: usize) -> Account {
    let all = (0..).map(|n| format!("user{n}/EUR").parse::<Account>().expect("a name"));
    let mut own = all.filter(|account| account.home(&TOPOLOGY.placement()) == Some(ShardId(shard)));
    own.nth(number).expect("names never end")
}

/// The states and the events of a bank.
#[derive(Clone)]
struct Story {
    banks: Vec<Bank>,
    events: [Vec<Vec<u8>>; 3],
    seq: u64,
}

impl Story {
    /// A bank in which every kind of event with money has happened.
    fn new() -> Story {
        let banks = TOPOLOGY.roster().shards().map(|shard| Bank::new(TOPOLOGY, shard)).collect();
        let mut story = Story { banks, events: Default::default(), seq: 0 };
        for shard in 1..=3 {
            story.apply(shard, |out| command::put_level(out, Rules { level: 5, locks: Locks::Shared }, ""));
        }
        story.apply(1, command::put_open);
        for (shard, number) in [(1, 0), (1, 1), (2, 0), (3, 0), (3, 1)] {
            story.execute(&[shard], &Request::open(&account(shard, number), Limit::NONE));
        }
        let payer = account(1, 0);
        let payee = account(2, 0);
        let ttl = Duration::from_secs(1000);
        story.execute(&[1], &Request::deposit("in", &payer, Amount(DEPOSIT)));
        story.execute(&[1, 2], &Request::transfer("across", &payer, &payee, Amount(ACROSS)));
        story.execute(&[1], &Request::hold("card", &payer, &payee, Amount(9), ttl));
        story.execute(&[1, 2], &Request::post("card", &payer, &payee, Amount(7)));
        story.execute(&[1], &Request::hold("brief", &payer, &payee, Amount(9), Duration::from_secs(1)));
        // No transfer leads from D1 to D3.
        let apart = Request::transfer("apart", &payer, &account(1, 1), Amount(5));
        story.execute(&[1, 3], &apart.and_transfer(&account(3, 0), &account(3, 1), Amount(INSIDE)));
        let all = Request::transfer("all", &payer, &payee, Amount(2));
        story.execute(&[1, 2, 3], &all.and_transfer(&payee, &account(3, 0), Amount(1)));
        assert_eq!(story.events.each_ref().map(Vec::len), [10, 4, 4]);
        story
    }

    fn apply(&mut self, shard: u16, put: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = Vec::new();
        let mut effects = SlotEffects::default();
        let index = ShardId(shard).index();
        put(&mut bytes);
        let bank = &mut self.banks[index];
        bank.apply(bank.applied().next(), &Value::from_slice(&bytes), &mut effects);
        self.events[index].extend(effects.events.iter().map(|event| event.bytes.to_vec()));
    }

    fn execute(&mut self, shards: &[u16], request: &Request) {
        self.commit_in(shards, shards, request);
    }

    /// All `shards` vote on a request, one second after the last one. Only some receive the
    /// outcome.
    fn commit_in(&mut self, told: &[u16], shards: &[u16], request: &Request) {
        self.seq += 1;
        let range = TxnRange { session: Session::new(ShardId(1), 1), first: self.seq, count: 1 };
        let participants: Vec<_> = shards.iter().copied().map(ShardId).collect();
        let wall = self.seq * 1_000_000_000;
        for shard in &participants {
            let is_here = |account: &Account| account.home(&TOPOLOGY.placement()) == Some(*shard);
            let is_own = |transfer: &NamedTransfer| is_here(&transfer.from) || is_here(&transfer.to);
            self.apply(shard.0, |out| {
                command::put_ledger(out, range, &participants, |out| {
                    command::put_entry(out, request, "", is_own)
                });
                command::set_wall_time(out, wall);
            });
        }
        let stamp = participants
            .iter()
            .map(|shard| Stamp::new(self.banks[shard.index()].ledger().time(), *shard))
            .max();
        for shard in told.iter().filter(|_| shards.len() > 1) {
            self.apply(*shard, |out| command::put_stamped_outcome(out, range, &[stamp]));
        }
    }

    fn piece(&self, shard: u16) -> EventChunk {
        let start = Anchor::default();
        let bytes = self.events[ShardId(shard).index()].concat();
        EventChunk { start, end: start.follow(&bytes, u64::MAX), bytes: Value::from_slice(&bytes) }
    }

    fn disk(&self, shard: u16) -> MemDisk {
        let disk = MemDisk::new();
        Files::open(disk.clone(), FILE_BYTES)
            .and_then(|mut files| files.write(&self.piece(shard)))
            .expect("space");
        disk
    }

    /// A server whose state has the hash of the story's events, even if they are forged.
    fn source(&self, name: &str, shard: u16, disk: MemDisk) -> AuditSource {
        let state = AuditedState::of_bank(&self.banks[ShardId(shard).index()]);
        let mut source = AuditSource::on_disk(name.into(), state, disk).expect("a disk");
        source.claim.head = self.piece(shard).end;
        source
    }

    /// One server for each shard.
    fn sources(&self) -> AuditSources {
        let source = |shard| vec![self.source(&format!("S{}", 3 * shard - 2), shard, self.disk(shard))];
        AuditSources { shards: (1..=3).map(source).collect(), ..AuditSources::new(TOPOLOGY) }
    }

    /// The number of the event with this key in a shard.
    fn find(&self, shard: u16, key: &str) -> usize {
        let has_key = |bytes: &Vec<u8>| {
            JournalEvent::decode(bytes)
                .and_then(|event| event.entry)
                .is_some_and(|entry| entry.key == key.as_bytes())
        };
        self.events[ShardId(shard).index()].iter().position(has_key).expect("an event")
    }

    fn forge(&mut self, shard: u16, key: &str, old: &[u8], new: &[u8]) {
        let number = self.find(shard, key);
        let event = &mut self.events[ShardId(shard).index()][number];
        let at = event.windows(old.len()).position(|bytes| bytes == old).expect("the bytes");
        event[at..][..new.len()].copy_from_slice(new);
        let (covered, checksum) = event.split_last_chunk_mut().expect("an event");
        *checksum = crc32c::crc32c(covered).to_le_bytes();
    }

    /// The story with a deposit that is one cent higher.
    fn with_other_deposit(&self) -> Story {
        let mut forged = self.clone();
        forged.forge(1, "in", &lowest_bytes(DEPOSIT), &lowest_bytes(DEPOSIT + 1));
        forged
    }

    /// The text with which a difference locates the deposit on a server.
    fn place_of_deposit(&self, server: &str) -> String {
        let (before, rest) = self.events[0].split_at(self.find(1, "in"));
        let offset = HEADER_BYTES + before.concat().len();
        let stamp = JournalEvent::decode(&rest[0]).expect("an event").stamp;
        format!("D1, {server}/{FIRST_FILE} at offset {offset}, stamp {stamp}: ")
    }
}

/// One stopped server for each of these states, with its complete journal.
pub(super) fn stopped(topology: Topology, banks: &[Bank], journals: &[Vec<u8>]) -> AuditSources {
    let found = (1..).zip(banks).zip(journals).map(|((shard, bank), journal)| {
        let mut source =
            AuditSource::on_disk("S".into(), AuditedState::of_bank(bank), MemDisk::new()).expect("a disk");
        let end = bank.ledger().head();
        let bytes = Value::from_slice(journal);
        source.copy.tail.push(EventChunk { start: Anchor::default(), end, bytes });
        (ShardId(shard), "S".into(), Ok(source))
    });
    AuditSources::of_joined_clusters(topology, found.collect())
}

/// Checks that the audit finds one difference for each of these texts, and no other.
#[track_caller]
fn assert_finds(sources: AuditSources, proofs: &[AuditProof], expected: &[&str]) -> AuditReport {
    let report = examine(sources, proofs);
    let found: Vec<String> = report.differences.listed().iter().map(ToString::to_string).collect();
    let fits =
        found.len() == expected.len() && found.iter().zip(expected).all(|(one, text)| one.contains(text));
    assert!(fits, "{found:#?} instead of {expected:#?}");
    report
}

#[test]
fn honest_books_pass_also_after_a_restore() {
    let mut story = Story::new();
    let report = assert_finds(story.sources(), &[], &[]);
    assert_eq!(report.in_doubt, 0);
    assert_eq!(
        report.shards.iter().map(|shard| (shard.events, shard.accounts)).collect::<Vec<_>>(),
        [(10, 2), (4, 1), (4, 2)]
    );
    story.commit_in(&[2], &[1, 2], &Request::transfer("late", &account(1, 0), &account(2, 0), Amount(1)));
    let added = begin_restored(&mut story.banks, 100).expect("numbers are left");
    for (events, added) in story.events.iter_mut().zip(added) {
        events.push(added);
    }
    assert_eq!(assert_finds(story.sources(), &[], &[]).in_doubt, 0);
}

#[test]
fn transactions_in_doubt_and_servers_that_lag_are_no_difference() {
    let early = Story::new();
    let mut story = early.clone();
    story.commit_in(&[1], &[1, 2], &Request::transfer("late", &account(1, 0), &account(2, 0), Amount(1)));
    story.execute(&[2], &Request::deposit("beside", &account(2, 0), Amount(1)));
    story.execute(&[1, 3], &Request::transfer("later", &account(1, 0), &account(3, 0), Amount(1)));
    let mut sources = story.sources();
    // D3 was asked before its last vote. S2 lags, and S3 has its events only in memory.
    sources.shards[2] = vec![early.source("S7", 3, early.disk(3))];
    sources.shards[0].extend([early.source("S2", 1, early.disk(1)), story.source("S3", 1, MemDisk::new())]);
    sources.shards[0][2].copy.tail.push(story.piece(1));
    for source in &mut sources.shards[0] {
        source.claim.earlier_length = Some(early.piece(1).end.position);
    }
    assert_eq!(assert_finds(sources, &[], &[]).in_doubt, 2);
}

#[test]
fn each_copy_is_compared_with_the_one_that_leads_to_the_hash() {
    let story = Story::new();
    let damaged = story.disk(1);
    let short = story.disk(1);
    let mut bytes = damaged.contents(FIRST_FILE).expect("a file");
    bytes[HEADER_BYTES + 20] ^= 1;
    damaged.overwrite(FIRST_FILE, bytes);
    short.rename(FIRST_FILE, &format!("{FIRST_FILE}.rejected")).expect("a file");
    let mut sources = story.sources();
    let forged = story.with_other_deposit().disk(1);
    // The other files keep their true headers.
    let changed = story.disk(1);
    changed.overwrite(FIRST_FILE, forged.contents(FIRST_FILE).expect("a file"));
    let disks = [("S1", changed), ("S2", damaged), ("S3", short)];
    sources.shards[0] = disks.into_iter().map(|(name, disk)| story.source(name, 1, disk)).collect();
    sources.shards[0].push(story.source("S0", 1, story.disk(1)));
    let expected = [
        &format!("{}this event was changed", story.place_of_deposit("S1")),
        &format!("D1, S2/{FIRST_FILE} at offset 128, stamp 1000-100000000001: this event is damaged"),
        "D1, S3 at byte 0, stamp 1000-100000000001: no file has the event",
        &format!("D1, S3/{FIRST_FILE}.rejected: the server has set this file aside"),
    ];
    assert_finds(sources, &[], &expected);
}

/// The log of a stopped server has the newest events, too, and its next start rewrites their file.
#[test]
fn a_change_counts_where_an_interrupted_write_does_not() {
    let story = Story::new();
    let torn = story.disk(1);
    let last = torn.list().expect("names").pop().expect("a file");
    let mut bytes = torn.contents(&last).expect("a file");
    bytes[HEADER_BYTES..].fill(0);
    torn.overwrite(&last, bytes);
    let changed = story.disk(1);
    let forged = story.with_other_deposit().disk(1).contents(FIRST_FILE).expect("a file");
    changed.overwrite(
        FIRST_FILE,
        [&changed.contents(FIRST_FILE).expect("a file")[..HEADER_BYTES], &forged[HEADER_BYTES..]].concat(),
    );
    let mut sources = story.sources();
    sources.shards[0] = vec![story.source("S1", 1, torn), story.source("S2", 1, changed)];
    for source in &mut sources.shards[0] {
        source.copy.tail.push(story.piece(1));
    }
    assert_finds(sources, &[], &[&story.place_of_deposit("S2")]);
}

#[test]
fn an_amount_that_is_changed_in_every_copy_is_named() {
    let story = Story::new();
    let mut sources = story.sources();
    let disk = story.disk(1);
    let forged = story.with_other_deposit().disk(1).contents(FIRST_FILE).expect("a file");
    disk.overwrite(
        FIRST_FILE,
        [&disk.contents(FIRST_FILE).expect("a file")[..HEADER_BYTES], &forged[HEADER_BYTES..]].concat(),
    );
    sources.shards[0] = vec![story.source("S1", 1, disk)];
    let line = format!("{}the transfers change ", story.place_of_deposit("S1"));
    assert_finds(sources, &[], &["do not lead to their hash", &line]);
}

#[test]
fn a_journal_that_is_rewritten_with_all_its_hashes_differs_from_the_earlier_audit() {
    let mut story = Story::new();
    let report = assert_finds(story.sources(), &[], &[]);
    let proofs = AuditProof::find(&report.to_text()).expect("three hashes");
    assert_eq!(AuditProof::find(&report.to_json().to_string()).as_ref(), Ok(&proofs));
    let shortened = story.clone();
    let mut rewritten = story.clone();
    story.execute(&[1], &Request::deposit("more", &account(1, 0), Amount(1)));
    let later =
        AuditProof::find(&assert_finds(story.sources(), &proofs, &[]).to_text()).expect("three hashes");
    assert_finds(shortened.sources(), &later, &["D1: the journal has "]);

    // Nothing else depends on this time.
    let until = (8 + 1000) * 1_000_000_000u64;
    rewritten.forge(1, "card", &until.to_le_bytes(), &(until + 1).to_le_bytes());
    assert_finds(rewritten.sources(), &[], &[]);
    assert_finds(rewritten.sources(), &proofs, &["have another hash than at the earlier audit"]);
    for mutilated in [&report.to_text()[..report.to_text().len() - 1], "D1:5", "nothing"] {
        assert_eq!(AuditProof::find(mutilated).map_err(|e| e.exit), Err(Exit::Usage), "{mutilated}");
    }
}

#[test]
fn the_sides_of_a_transaction_must_agree() {
    let mut across = Story::new();
    let mut inside = Story::new();
    let mut lacking = Story::new();
    across.forge(2, "across", b"across", b"beyond");
    assert_finds(across.sources(), &[], &["has another transaction under this stamp"]);
    inside.forge(3, "apart", &lowest_bytes(INSIDE), &lowest_bytes(INSIDE + 1));
    assert_finds(inside.sources(), &[], &["the transfers change ", "do not give the hash of their request"]);
    lacking.events[2].pop();
    assert_finds(lacking.sources(), &[], &["D3, S7: its state gives ", "D3 lacks its side"]);
}

/// The other sides came during the audit, so the missing lock proves nothing.
#[test]
fn a_side_is_lost_if_its_shard_is_settled_beyond_it() {
    let mut lacking = Story::new();
    lacking.events[2].pop();
    let mut sources = lacking.sources();
    for source in sources.shards.iter_mut().flatten() {
        source.claim.earlier_length = Some(0);
    }
    assert_finds(sources, &[], &["D3, S7: its state gives ", "D3 lacks its side"]);
}

#[test]
fn a_balance_that_the_journal_does_not_explain_is_named() {
    let mut sources = Story::new().sources();
    sources.shards[1][0].claim.balances[1].1 += 1;
    let name = account(2, 0);
    let right = ACROSS + 8;
    let expected =
        format!("D2, S4: its state gives {name} a balance of {}, but the journal {right}", right + 1);
    assert_finds(sources, &[], &[&expected]);
}

#[test]
fn no_stamp_or_key_may_come_twice() {
    let mut story = Story::new();
    story.execute(&[1], &Request::cancel("never", &account(1, 0)));
    story.events[0].extend_from_within(10..);
    assert_finds(story.sources(), &[], &["no more events with such an old stamp", "the key \"never\" of "]);
}

#[test]
fn too_many_keys_are_sampled() {
    let mut story = Story::new();
    for n in 0..200 {
        story.execute(&[1], &Request::cancel(&format!("key {n}"), &account(1, 0)));
    }
    let mut keys = KeyChecker::with_capacity(64);
    let journal = story.events[0].concat();
    let mut repeated = || JournalEvent::all(&journal).filter_map(|event| keys.check(&event)).count();
    assert_eq!(repeated(), 0);
    assert!((1..=64).contains(&repeated()) && keys.sampling_ratio() > 1);
}

#[test]
fn a_side_without_a_lock_is_lost() {
    let payer = account(2, 0);
    let payee = account(1, 0);
    let mut early = Story::new();
    early.commit_in(&[1], &[1, 2], &Request::transfer("locked", &payer, &payee, Amount(1)));
    let apart = Request::withdraw("lost", &payer, Amount(1)).and_transfer(&payee.world(), &payee, Amount(1));
    for (request, problem) in [
        (Request::transfer("lost", &payer, &payee, Amount(1)), "holds no lock"),
        (apart, "do not give the hash"),
    ] {
        let mut story = early.clone();
        story.execute(&[1, 2], &request);
        let mut sources = story.sources();
        sources.shards[1] = vec![early.source("S4", 2, early.disk(2))];
        assert_eq!(assert_finds(sources, &[], &[problem]).in_doubt, 1, "J7");
    }
}

/// Changes the stamp of the event with this key to one of another shard.
fn forge_issuer(story: &mut Story, shard: u16, key: &str, issuer: u8) {
    let stamp = JournalEvent::decode(&story.events[ShardId(shard).index()][story.find(shard, key)])
        .expect("an event")
        .stamp;
    let [old, new] =
        [stamp.shard().0 as u8, issuer].map(|shard| [&stamp.nanos().to_le_bytes()[..], &[shard]].concat());
    story.forge(shard, key, &old, &new);
}

#[track_caller]
fn assert_names(sources: AuditSources, problem: &str) {
    let text = examine(sources, &[]).to_text();
    assert!(text.contains(problem) && text.contains("the audit fails"), "{problem}: {text}");
}

#[test]
fn every_fault_in_a_journal_is_found() {
    let planted = |problem, plant: fn(&mut Story)| {
        let mut story = Story::new();
        plant(&mut story);
        assert_names(story.sources(), problem);
    };
    planted("is opened a second time", |story| story.events[1].extend_from_within(..1));
    planted("has a statement line, but was not opened under", |story| _ = story.events[1].remove(0));
    planted("the transfers leave ", |story| _ = story.events[0].remove(2));
    planted("has a transfer, but no statement line", |story| {
        story.forge(1, "across", account(2, 0).as_bytes(), account(1, 1).as_bytes())
    });
    planted("this event is malformed", |story| story.forge(1, "in", b"/EUR", b"/eur"));
    planted("does not match the hash under which it is indexed", |story| {
        story.forge(1, "brief", b"brief", b"grief")
    });
    planted("the stamp was issued by another shard", |story| forge_issuer(story, 1, "brief", 3));
    planted("D3, which takes no part", |story| forge_issuer(story, 1, "in", 3));
    planted("an earlier event has the same stamp", |story| {
        story.commit_in(&[], &[1, 2], &Request::transfer("open", &account(1, 0), &account(2, 0), Amount(1)));
        story.execute(&[1], &Request::unfreeze(&account(1, 0)));
        story.events[0].extend_from_within(10..);
    });
}

#[test]
fn every_fault_in_a_state_or_a_file_is_found() {
    let story = Story::new();
    let planted = |problem, plant: &dyn Fn(&mut Vec<AuditSource>)| {
        let mut sources = story.sources();
        plant(&mut sources.shards[0]);
        assert_names(sources, problem);
    };
    let flipped = |offset: usize| {
        let disk = story.disk(1);
        let mut bytes = disk.contents(FIRST_FILE).expect("a file");
        bytes[offset] ^= 1;
        disk.overwrite(FIRST_FILE, bytes);
        story.source("S2", 1, disk)
    };
    planted("which the journal never opens", &|copies| copies[0].claim.balances.push((account(1, 7), 0)));
    planted("its state lacks 1 of the accounts", &|copies| _ = copies[0].claim.balances.pop());
    planted("no copy of its journal can be read", &Vec::clear);
    planted("its header is damaged", &|copies| copies.push(flipped(20)));
    planted("no copy has this event intact", &|copies| copies[0] = flipped(HEADER_BYTES + 20));
    planted("its state has another hash", &|copies| {
        copies.extend(["S2", "S3"].map(|name| story.source(name, 1, story.disk(1))));
        copies[0].claim.head.hash[0] ^= 1;
    });
}
