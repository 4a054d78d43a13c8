//! Audits and restores of a bank that splits.

use super::growing::{FOUNDED, Growing, accounts, deposit, pay};
use super::*;
use crate::bank::NewBankError;

fn sources(bank: &Growing) -> AuditSources {
    stopped(FOUNDED, &bank.banks, &bank.journals)
}

#[test]
fn the_hashes_of_every_step_of_three_splits_stay_valid() {
    let mut bank = Growing::new();
    let mut proofs = Vec::new();
    let mut audit = |bank: &Growing, hashes: u16| {
        let report = assert_finds(sources(bank), &proofs, &[]);
        let printed = AuditProof::find(&report.to_text()).expect("hashes");
        assert_eq!((printed.len(), report.in_doubt), (hashes.into(), 0));
        proofs.extend(printed);
        report
    };
    let [payee, .., payer] = accounts();
    bank.execute(&Request::hold("card", &payer, &payee, Amount(9), Duration::from_secs(9)));
    for (parent, child) in [(1, 2), (1, 3), (2, 4)] {
        bank.follow(parent, child);
        audit(&bank, child - 1);
        bank.count(child);
        audit(&bank, child - 1);
        bank.cut(parent, child);
        audit(&bank, child - 1);
        bank.copy(child);
        for from in 0..4 {
            bank.execute(&pay(&format!("rent {child}"), from, (from + 1) % 4, 5));
            bank.execute(&deposit(&format!("wage {child}"), from, 1));
        }
        audit(&bank, child);
    }
    bank.execute(&Request::post("card", &payer, &payee, Amount(7)));
    assert_eq!(bank.balances(), [110, 103, 103, 96]);
    assert!(audit(&bank, 4).shards.iter().all(|shard| shard.accounts == 1));
}

#[test]
fn a_key_from_before_the_cut_may_not_come_again_in_the_child() {
    let mut bank = Growing::with_two_shards();
    bank.execute(&deposit("other", 3, 100));
    let mut forged = bank.journals[1].clone();
    forge(&mut forged, b"other", b"first");
    assert_finds(with_journal(&bank, 2, &forged), &[], &["has taken effect before"]);
}

/// Changes the last occurrence of some bytes, and makes the checksum of their event fit.
fn forge(mut journal: &mut [u8], old: &[u8], new: &[u8]) {
    let at = journal.windows(old.len()).rposition(|bytes| bytes == old).expect("the bytes");
    journal[at..][..new.len()].copy_from_slice(new);
    while let Some(length) = JournalEvent::length(journal) {
        let event = journal.split_off_mut(..length).expect("an event");
        let (covered, checksum) = event.split_last_chunk_mut().expect("an event");
        *checksum = crc32c::crc32c(covered).to_le_bytes();
    }
}

/// The sources of a bank in which one shard has another journal, with its hash.
fn with_journal(bank: &Growing, shard: usize, journal: &[u8]) -> AuditSources {
    let mut sources = sources(bank);
    let start = Anchor::default();
    let AuditSource { claim, copy } = &mut sources.shards[shard - 1][0];
    claim.head = start.follow(journal, u64::MAX);
    copy.tail = vec![EventChunk { start, end: claim.head, bytes: Value::from_slice(journal) }];
    sources
}

#[test]
fn a_child_must_have_the_past_of_its_parent() {
    let mut bank = Growing::new();
    bank.execute(&pay("rent", 0, 3, 5).memo("March"));
    let uncut = bank.journals[0].clone();
    bank.split(1, 2);
    let mut forged = bank.journals[1].clone();
    forge(&mut forged, b"March", b"April");
    assert_finds(with_journal(&bank, 2, &forged), &[], &["up to this split, the journal must equal"]);
    assert_finds(with_journal(&bank, 1, &uncut), &[], &["a split into D2, which its journal lacks"]);
    let mut silent = sources(&bank);
    for source in silent.shards.iter_mut().flatten() {
        source.claim.growth = None;
    }
    assert_finds(silent, &[], &["but the servers' states do not"]);
}

#[test]
fn a_cut_on_one_side_is_a_difference_only_if_it_lasts() {
    let mut before = Growing::new();
    let after = Growing::with_two_shards();
    let mut takes = [after.with(&[1], &before), after.clone()].into_iter();
    let second = AuditSources::collect_with_retry(|| Ok(sources(&takes.next().expect("two attempts"))));
    assert_finds(second.expect("states"), &[], &[]);
    assert_finds(sources(&after.with(&[2], &before)), &[], &["D2: it lacks the split of D1 into D2"]);
    before.wall = after.wall;
    before.execute(&Request::unfreeze(&accounts()[3]));
    assert_finds(
        sources(&after.with(&[1], &before)),
        &[],
        &["D1: it lacks the split", "belongs to another shard"],
    );
}

#[test]
fn a_counted_child_is_needed_with_all_its_sides() {
    let early = Growing::with_two_shards();
    let mut bank = early.clone();
    bank.execute(&pay("rent", 0, 3, 5));
    assert_finds(sources(&bank.with(&[2], &early)), &[], &["D2 lacks its side"]);
    assert_finds(stopped(FOUNDED, &bank.banks[..1], &bank.journals), &[], &["D2: not audited"]);
    let down = vec![(ShardId(2), "S2".into(), Err(std::io::Error::other("it is down")))];
    assert!(AuditSources::of_joined_clusters(FOUNDED, down).differences.is_empty(), "G2: nobody counts it");
}

#[test]
fn a_restore_empties_a_child_without_its_cut() {
    let early = Growing::new();
    let mut bank = early.clone();
    bank.execute(&deposit("after the backup", 3, 5));
    bank.follow(1, 2);
    bank.count(2);
    let mut banks = bank.with(&[1], &early).banks[..2].to_vec();
    let added = begin_restored(&mut banks, 100).expect("numbers are left");
    let kept = JournalEvent::decode(&added[0]).and_then(|restore| restore.details.backup);
    assert_eq!(kept, Some(early.banks[0].ledger().time()), "J5: the empty child has lost nothing");
    assert!(added[1].is_empty() && banks.iter().all(|bank| bank.ledger().joined_clusters() == 2));
    let mut restored = Growing::from_states(banks, vec![[&early.journals[0][..], &added[0]].concat()]);
    restored.split(1, 2);
    assert_eq!(restored.balances(), [100; 4]);
    assert_finds(sources(&restored), &[], &[]);
}

#[test]
fn a_restore_needs_both_sides_of_a_cut() {
    let mut bank = Growing::with_two_shards();
    for side in [1, 2] {
        let mut banks = bank.with(&[side], &Growing::new()).banks;
        assert_eq!(begin_restored(&mut banks, 100), Err(NewBankError::LacksCut(ShardId(side))));
    }
    assert_eq!(begin_restored(&mut bank.banks[..1], 100), Err(NewBankError::Missing(ShardId(2))));
}
