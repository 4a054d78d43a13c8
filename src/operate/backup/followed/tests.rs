//! Restores of random histories with splits and late outcomes, to every kind of moment (J14).

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use tempfile::TempDir;

use super::*;
use crate::bank::named::JournalEvent;
use crate::bank::{Bank, IncomingImage, begin_restored, command};
use crate::base::config::{Locks, Rules};
use crate::base::types::Value;
use crate::ledger::{Account, Amount, Direction, EntryKind, Limit, Request, Stamp, is_world};
use crate::operate::audit::differences_in;
use crate::operate::audit::tests::growing::{FOUNDED, Growing, Voted, accounts, in_quarter};
use crate::operate::backup::copy::{BackupStates, counted_clusters};
use crate::operate::backup::logged_events::LoggedEvents;
use crate::operate::backup::manifest::{ImageFacts, ManifestFacts};
use crate::operate::backup::moment::{Moment, Source};
use crate::operate::backup::settings::OldSettings;
use crate::operate::backup::{read_followed_backup, write_files};
use crate::shard::EventChunk;
use crate::sim::workload::SplitMix64;

const CLUSTER_ID: u128 = 7;

/// Returns a bank after each step of random work.
fn history(mut bank: Growing, rng: &mut SplitMix64, keys: &str) -> Vec<Growing> {
    let mut names = accounts().to_vec();
    let mut outcomes: Vec<(Voted, Vec<u16>)> = Vec::new();
    let mut holds = Vec::new();
    let mut states = vec![bank.clone()];

    for step in 0..90 {
        let key = format!("{keys}-{step}");
        let first = rng.below(names.len() as u64) as usize;
        let [from, to] =
            [first, first + 1 + rng.below(3) as usize].map(|index| names[index % names.len()].clone());
        let amount = Amount(1 + rng.below(9));
        let owners = bank.banks.iter().filter(|bank| bank.ledger().has_buckets()).count() as u16;

        let request = match rng.below(14) {
            _ if step == 40 => {
                for shard in 1..=4 {
                    let rules = Rules { level: HIGHEST_LEVEL, locks: Locks::Shared };
                    bank.apply(shard, |out| command::put_level(out, rules, ""));
                }
                None
            }
            _ if step % 25 == 5 && owners < 4 => {
                for (voted, shards) in outcomes.drain(..) {
                    for shard in &shards {
                        bank.tell(*shard, &voted);
                    }
                }
                let parent = 1 + rng.below(owners.into()) as u16;
                bank.follow(parent, owners + 1);
                states.push(bank.clone());
                bank.cut(parent, owners + 1);
                bank.copy(owners + 1);
                None
            }
            0 => {
                names.push(in_quarter(rng.below(4) as u16, &key));
                Some(Request::open(&names[names.len() - 1], Limit::NONE))
            }
            1 => {
                holds.push((key.clone(), from.clone(), to.clone()));
                Some(Request::hold(&key, &from, &to, Amount(9), Duration::from_secs(1000)))
            }
            2 => holds.pop().map(|(key, from, to)| Request::post(&key, &from, &to, amount)),
            3 => holds.pop().map(|(key, from, _)| Request::void(&key, &from)),
            4 if step > 40 => Some(Request::edit_metadata(&from).metadata("step", &key)),
            5 if rng.one_in(3) => Some(Request::freeze(&from, Direction::Out)),
            4 | 5 => Some(Request::deposit(&key, &from, amount)),
            6..=9 => Some(Request::transfer(&key, &from, &to, amount)),
            _ => {
                let index = rng.below(outcomes.len().max(1) as u64) as usize;
                if let Some((voted, shards)) = outcomes.get_mut(index) {
                    bank.tell(shards.swap_remove(rng.below(shards.len() as u64) as usize), voted);
                }
                outcomes.retain(|(_, shards)| !shards.is_empty());
                None
            }
        };

        if let Some(voted) = request.map(|request| bank.vote(&request)).filter(|voted| voted.shards.len() > 1)
        {
            let shards = voted.shards.iter().map(|shard| shard.0).collect();
            outcomes.push((voted, shards));
        }
        states.push(bank.clone());
    }
    states
}

/// Writes a backup of `image`, and follows each shard up to its state in `ends`.
fn followed_backup(image: &Growing, ends: [&Growing; 4]) -> TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    let banks = image.banks[..counted_clusters(&image.banks)].to_vec();
    let mut states = BackupStates {
        cluster_id: CLUSTER_ID,
        topology: FOUNDED,
        events: vec![LoggedEvents::default(); banks.len()],
        lineages: Vec::new(),
        decided: banks.iter().map(|bank| (bank.applied(), bank.ledger().head())).collect(),
        left_out: Vec::new(),
        diverged: Vec::new(),
        faults: Vec::new(),
        banks,
    };
    let store = |shard: ShardId, end, _| {
        let chunk = EventChunk {
            start: Anchor::default(),
            end,
            bytes: Value::from_slice(&image.journals[shard.index()]),
        };
        let copy = LoggedEvents::from(vec![chunk]).to_copy();
        VerifiedJournal::new(vec![copy], end).expect("it is in memory").store(dir.path(), shard)
    };
    let images = states.banks.iter().map(ImageFacts::of).collect();
    let facts = ManifestFacts { is_secured: false, place: None, images };
    write_files(dir.path(), &mut states, SystemTime::now(), &OldSettings::default(), facts, store)
        .expect("space");

    let mut shards = Vec::new();
    let mut cuts = Vec::new();
    for (shard, end) in (1..).map(ShardId).zip(ends) {
        let cut = cuts.iter().find(|cut: &&crate::base::config::Cut| cut.child == shard).copied();
        if shard.0 > 1 && cut.is_none() {
            break;
        }

        let ledger = end.banks[shard.index()].ledger();
        let journal = &end.journals[shard.index()];
        let in_image = image.banks[shard.index()].ledger();
        let fork = cut.filter(|_| !in_image.has_buckets()).map(|cut| {
            let before = JournalEvent::all(journal).take_while(|event| event.shard_time <= cut.nanos);
            (cut.parent, before.map(|event| event.bytes.len() as u64).sum::<u64>())
        });
        let start = fork.map_or(in_image.head(), |(_, fork)| Anchor::default().follow(journal, fork));
        let mut appender = Appender::at(dir.path(), shard, start.position).expect("a directory");
        appender.append(start, &journal[start.position as usize..]).expect("space");

        let level = end.banks[shard.index()].rules().level;
        shards.push(FollowedShard {
            end: ledger.head(),
            settled: ledger.all_settled(),
            level,
            fork,
            unjournaled: Unjournaled::default(),
        });
        cuts.extend(ledger.map().cuts());
    }
    Progress::new(format!("{CLUSTER_ID:032x}"), String::new(), shards).write(dir.path()).expect("space");
    dir
}

/// Restores a backup in memory, and checks that the new bank passes an audit and fits into images.
fn restore(dir: &Path, until: Option<Stamp>) -> Result<Growing, CommandError> {
    let (backup, followed) = read_followed_backup(dir)?;
    let source = Source { dir, manifest: &backup.manifest, followed: followed.as_ref() };
    let Moment { mut banks, mut journals, events, .. } = match until {
        Some(until) => source.at(backup.banks, until)?,
        None => source.end(backup.banks)?,
    };
    let added = begin_restored(&mut banks, 0).expect("the shards fit together");

    let mut whole = Vec::new();
    for (index, journal) in journals.iter_mut().enumerate() {
        let mut bytes = Vec::new();
        let add = |events: &[u8]| {
            bytes.extend_from_slice(events);
            Ok(())
        };
        journal.read_after(0, "", add)?;
        whole.push([&bytes[..], &events[index], &added[index]].concat());
    }
    assert_eq!(differences_in(FOUNDED, &banks, &whole), [""; 0], "J14: until {until:?}");

    for (shard, bank) in (1..).map(ShardId).zip(&banks) {
        let mut image = bank.image(1 << 20);
        let mut incoming = IncomingImage::new(image.info(), &FOUNDED, shard).expect("a likely size");
        assert!(incoming.push(&image.next_piece()) && incoming.finish().as_ref() == Ok(bank));
    }
    Ok(Growing::from_states(banks, whole))
}

/// Returns each event with an entry once for each shard that has written it, by stamp.
fn events(bank: &Growing) -> BTreeMap<(Stamp, ShardId), JournalEvent<'_>> {
    let mut all = BTreeMap::new();
    for ((shard, journal), state) in (1..).map(ShardId).zip(&bank.journals).zip(&bank.banks) {
        let own_since = state.ledger().map().cut_for(shard).map_or(0, |cut| cut.nanos);
        let own = JournalEvent::all(journal)
            .filter(|event| state.ledger().has_buckets() && event.shard_time > own_since);
        all.extend(own.filter(|event| event.entry.is_some()).map(|event| ((event.stamp, shard), event)));
    }
    all
}

fn owner<'a>(bank: &'a Growing, account: &Account) -> Option<&'a Bank> {
    bank.banks.iter().find(|bank| bank.ledger().account(account).is_some())
}

/// Checks that `new` has the entries of `old` up to `until`, and the accounts that follow from
/// them.
fn assert_rewound(old: &Growing, new: &Growing, until: Stamp) {
    let mut kept = events(old);
    kept.retain(|(stamp, _), _| *stamp <= until);
    let entries = |events: &BTreeMap<_, JournalEvent<'_>>| {
        Vec::from_iter(events.iter().map(|(at, event)| (*at, event.to_entry(None))))
    };
    assert_eq!(entries(&events(new)), entries(&kept), "J14: until {until}");

    let mut balances: BTreeMap<&[u8], i128> = BTreeMap::new();
    let mut open = BTreeSet::new();
    for event in kept.values() {
        for (name, line) in event.lines_with_accounts().filter(|(name, _)| !is_world(name)) {
            *balances.entry(name).or_default() += line.change;
        }
        let key = event.entry.map(|entry| (entry.account, entry.key));
        match event.kind() {
            EntryKind::Hold => _ = open.insert(key),
            EntryKind::Post | EntryKind::Void | EntryKind::Expire => _ = open.remove(&key),
            _ => {}
        }
    }

    for (name, balance) in balances {
        let account = Account::from_bytes(name).expect("a name");
        let info = owner(new, &account).and_then(|bank| bank.ledger().account(&account));
        assert_eq!(info.map(|info| info.balance), Some(balance), "J14: {account} until {until}");
    }
    assert_eq!(new.banks.iter().map(|bank| bank.ledger().open_reservations()).sum::<usize>(), open.len());

    let unchanged = JournalEvent::all(&new.journals[0]).filter_map(|event| event.details.backup).last();
    let unchanged = unchanged.expect("the entry of the restore");
    let is_lost = |(stamp, _): &(Stamp, ShardId)| *stamp > until && stamp.nanos() <= unchanged;
    assert!(
        unchanged <= until.nanos() && !events(old).keys().any(is_lost),
        "J5: readers keep entries after {until}"
    );
}

/// Checks that no payment of `bank` takes effect again.
fn assert_keys_are_known(bank: &Growing) {
    let mut retried = bank.clone();
    for event in events(bank).values().filter(|event| event.kind().moves_money()) {
        retried.execute(&event.entry.expect("it pays").to_request());
    }
    assert_eq!(events(&retried).len(), events(bank).len(), "L5: a retry pays again");
}

fn complete_stamp(dir: &Path) -> Stamp {
    let (backup, followed) = read_followed_backup(dir).expect("a backup");
    let source = Source { dir, manifest: &backup.manifest, followed: followed.as_ref() };
    source.complete_stamp(&backup.banks).expect("a stamp")
}

/// Restores one random history to its end and to several stamps. Returns how often events had to be
/// encoded again, and how often a cut was dropped.
fn restore_random_history(start: Growing, seed: u64) -> [usize; 2] {
    let mut rng = SplitMix64::new(seed);
    let states = history(start, &mut rng, &format!("key{seed}"));
    let last = &states[states.len() - 1];
    let image = &states[rng.below(states.len() as u64 - 10) as usize];
    let ends = [0; 4].map(|_| &states[states.len() - 1 - rng.below(10) as usize]);
    let dir = followed_backup(image, ends);

    let whole = restore(dir.path(), None).expect("an intact backup");
    let restored = events(&whole);
    for (shard, end) in (1..).map(ShardId).zip(ends) {
        let followed = events(end).into_keys().filter(|(_, writer)| *writer == shard);
        assert!(followed.into_iter().all(|at| restored.contains_key(&at)), "J14: seed {seed} loses events");
    }
    assert_keys_are_known(&whole);

    let complete = complete_stamp(dir.path());
    assert!(restore(dir.path(), Some(complete.next())).is_err(), "J14: a moment beyond the complete stamp");

    let old = events(last);
    let stamps = Vec::from_iter(old.keys().map(|(stamp, _)| *stamp).filter(|stamp| *stamp <= complete));
    let mut counts = [0; 2];
    for until in (0..6).map(|_| stamps[rng.below(stamps.len() as u64) as usize]).chain([complete]) {
        let new = restore(dir.path(), Some(until)).expect("an intact backup");
        assert_rewound(last, &new, until);
        assert_keys_are_known(&new);

        counts[0] += events(&new).iter().filter(|(at, event)| old[at].bytes != event.bytes).count();
        counts[1] += usize::from(!new.banks[1].ledger().has_buckets());
    }
    counts
}

#[test]
fn a_restore_has_exactly_the_entries_up_to_its_stamp() {
    let mut counts = [0; 2];
    for seed in 0..if cfg!(feature = "full") { 150 } else { 12 } {
        let [rebased, unsplit] = restore_random_history(Growing::new(), seed);
        counts = [counts[0] + rebased, counts[1] + unsplit];
    }
    assert!(counts.iter().all(|count| *count > 0), "{counts:?}");
}

#[test]
fn a_restore_to_before_an_earlier_one_rewinds_the_readers_of_both() {
    let states = history(Growing::new(), &mut SplitMix64::new(1), "first");
    let first = followed_backup(&states[0], [&states[60]; 4]);
    let early = *events(&states[20]).keys().last().map(|(stamp, _)| stamp).expect("an event");
    let restored = restore(first.path(), Some(early)).expect("an intact backup");
    restore_random_history(restored.clone(), 2);

    // The first bank had entries between the two stamps, which its readers must drop.
    let second = followed_backup(&restored, [&restored; 4]);
    let later = *events(&states[30]).keys().last().map(|(stamp, _)| stamp).expect("an event");
    assert_rewound(&restored, &restore(second.path(), Some(later)).expect("an intact backup"), early);
}

#[test]
fn followed_events_replace_the_overruled_votes_of_an_image() {
    let decided = Growing::new();
    let [mut voted, mut real] = [decided.clone(), decided.clone()];
    voted.execute(&Request::deposit("overruled", &accounts()[0], Amount(1)));
    real.execute(&Request::deposit("decided", &accounts()[1], Amount(2)));

    let dir = followed_backup(&decided, [&real; 4]);
    let with_votes = followed_backup(&voted, [&voted; 4]);
    let (backup, _) = read_followed_backup(with_votes.path()).expect("a backup");
    let followed = Followed::open(dir.path()).expect("it is intact").expect("it is followed");

    let mut bank = backup.banks[0].clone();
    let head = bank.ledger().head();
    let mut journal = VerifiedJournal::in_backup(with_votes.path(), ShardId(1), head).expect("it is intact");
    assert!(followed.extend_journal(ShardId(1), &mut journal, || Ok(head)).is_err(), "J6: two histories");

    let standing = followed.extend_journal(ShardId(1), &mut journal, || Ok(decided.banks[0].ledger().head()));
    let map = FOUNDED.placement().founding_map();
    catch_up(&followed, ShardId(1), &mut bank, &mut journal, standing.expect("one history"), &map)
        .expect("it fits");
    assert_eq!(Growing::from_states(vec![bank], Vec::new()).balances(), real.balances());
}

#[test]
fn every_damaged_or_foreign_byte_is_refused() {
    let image = Growing::with_two_shards();
    let [dir, other] = [3, 4].map(|amount| {
        let mut bank = image.clone();
        bank.execute(&Request::transfer("rent", &accounts()[0], &accounts()[3], Amount(amount)));
        followed_backup(&image, [&bank; 4])
    });
    let expected = restore(dir.path(), None).expect("an intact backup").journals;

    let events = Path::new(DIRECTORY)
        .join("shard-2.journal")
        .join(crate::journal::file_name(image.journals[1].len() as u64));
    for (name, unused_header) in [(events, 128), (Path::new(DIRECTORY).join(PROGRESS), 0)] {
        let path = dir.path().join(&name);
        let sound = fs::read(&path).expect("a file");
        for index in 0..sound.len() {
            let mut damaged = sound.clone();
            damaged[index] ^= 1 << (index % 8);
            fs::write(&path, damaged).expect("space");
            // The backup's own journal has the anchor in the header, too.
            let restored = restore(dir.path(), None).ok();
            assert!(
                restored.is_none_or(|bank| index < unused_header && bank.journals == expected),
                "{name:?}: {index}"
            );
        }

        fs::copy(other.path().join(&name), &path).expect("space");
        assert!(restore(dir.path(), None).is_err(), "J13: {name:?} of another history");
        fs::remove_file(&path).expect("a file");
        assert!(restore(dir.path(), None).is_err(), "J13: {name:?} is missing");
        fs::write(&path, sound).expect("space");
    }

    let progress = Progress::read(dir.path()).expect("it is intact").expect("it is followed");
    Progress { cluster_id: format!("{:032x}", 8), ..progress }.write(dir.path()).expect("space");
    assert!(restore(dir.path(), None).is_err_and(|error| error.message.contains("another bank")));
}

#[test]
fn files_are_pruned_only_if_absorbed_and_nobody_reads() {
    let bank = Growing::new();
    let dir = followed_backup(&bank, [&bank; 4]);
    let files = || dirs::names(&events_dir(dir.path(), ShardId(1))).expect("a directory").len();
    let end = bank.journals[0].len() as u64;
    for position in [end + 10, end + 20] {
        let start = Anchor { position, ..Anchor::default() };
        Appender::at(dir.path(), ShardId(1), position)
            .and_then(|mut file| file.append(start, &[]))
            .expect("space");
    }

    let reader = Followed::open(dir.path()).expect("it is intact");
    assert_eq!((prune(dir.path(), ShardId(1), u64::MAX).ok(), files()), (Some(false), 3));
    drop(reader);
    for (absorbed, left) in [(end + 9, 3), (end + 19, 2), (u64::MAX, 1)] {
        // A process that another test is starting may still share the reader's lock.
        while !prune(dir.path(), ShardId(1), absorbed).expect("a directory") {}
        assert_eq!(files(), left, "J13");
    }
}
