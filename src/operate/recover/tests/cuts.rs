//! Losses before, during and after splits (G10). D3 takes account 1 from D1, while D2 has the
//! accounts 2 and 3.

use std::assert_matches;

use super::*;
use crate::bank::IncomingImage;
use crate::operate::audit::tests::growing::{FOUNDED, Growing, accounts, deposit, in_quarter, pay};
use crate::operate::recover::NoJournal;

/// Recovers from the disks of all shards that have a log, and returns the new bank with the report.
fn try_recover(bank: &Growing) -> Result<(Growing, String), CommandError> {
    try_recover_with(bank, None)
}

/// With a `failure`, the journals of children before their cuts cannot be read. It says whether
/// the cause is a missing volume.
fn try_recover_with(bank: &Growing, failure: Option<bool>) -> Result<(Growing, String), CommandError> {
    let mut disks = Vec::new();
    for (server, log) in (1..).zip(&bank.logs).filter(|(_, log)| !log.is_empty()) {
        let (disk, mut wal) = blank_disk(FOUNDED, NodeId(server));
        for (slot, value) in (1..).zip(log) {
            wal.append(&vote(slot, value));
        }
        wal.append(&Record::Decided(Slot(log.len() as u64)));
        wal.commit().expect("space");
        disks.push(disk);
    }
    let sources: Vec<_> =
        disks.iter().map(|disk| DiskSource { name: "S".into(), open: || disk.copy() }).collect();
    let (identity, mut remains, _) = remains::read(&sources, &[], &Lineups::default())?;
    let journal = |shard, bank: &Bank, events| {
        if let Some(is_unavailable) =
            failure.filter(|_| !bank.ledger().has_buckets() && bank.ledger().head().position > 0)
        {
            return Err(NoJournal { error: CommandError::failure("no journal"), is_unavailable });
        }
        assemble_journal(&[], &[], shard, bank.ledger().head(), events)
            .map_err(|lost| NoJournal::of(shard, &lost))
    };
    let mut recovered = plan(&identity, &sources, &mut remains, &[], &journal, &[])?;
    for (shard, bank) in (1..).map(ShardId).zip(&recovered.banks) {
        let mut image = bank.image(1 << 20);
        let mut incoming = IncomingImage::new(image.info(), &FOUNDED, shard).expect("a likely size");
        assert!(incoming.push(&image.next_piece()) && incoming.finish().as_ref() == Ok(bank));
    }
    let report = [recovered.summary.clone(), recovered.lines()].concat().join("\n");
    let journals = recovered.whole_journals();
    Ok((Growing::from_states(recovered.banks, journals), report))
}

#[track_caller]
fn assert_audited(bank: &Growing) {
    assert_eq!(differences_in(FOUNDED, &bank.banks, &bank.journals), [""; 0]);
}

#[track_caller]
fn assert_recovers(bank: &Growing, balances: [i128; 4], lines: &[&str]) -> Growing {
    let (recovered, report) = try_recover(bank).expect("the losses can be mended");
    assert_eq!(recovered.balances(), balances, "{report}");
    assert!(lines.iter().all(|line| report.contains(line)), "{report}");
    assert_audited(&recovered);
    recovered
}

fn hold(key: &str, from: &Account, to: &Account) -> [Request; 2] {
    [
        Request::hold(key, from, to, Amount(9), Duration::from_secs(1000)),
        Request::post(key, from, to, Amount(7)),
    ]
}

/// The two lost sides cancel, so no sum shows them.
#[test]
fn a_bank_founded_with_one_cluster_gets_its_lost_sides() {
    let mut bank = Growing::new();
    let requests = [pay("before", 3, 0, 1), pay("there", 0, 2, 5), pay("back", 3, 1, 5)];
    bank.execute(&requests[0]);
    bank.split(1, 2);
    let early = bank.clone();
    for request in &requests[1..] {
        bank.execute(request);
    }
    let mut gone = bank.clone();
    gone.logs[1..].fill(Vec::new());
    for (damaged, line) in [
        (bank.with(&[2], &early), "D2 gets its side"),
        (gone, "D2: nothing is left"),
        (bank.with(&[2], &Growing::new()), "D2: reaches slot 1,"),
    ] {
        let mut recovered = assert_recovers(&damaged, bank.balances(), &[line]);
        for request in &requests {
            recovered.execute(request);
        }
        assert_eq!(recovered.balances(), [96, 105, 105, 94], "R2: no repetition pays");
    }
}

#[test]
fn a_child_that_was_still_copying_gets_its_cut() {
    let mut bank = Growing::new();
    bank.follow(1, 2);
    bank.execute(&deposit("before", 3, 1));
    bank.cut(1, 2);
    bank.execute(&deposit("after", 0, 2));
    assert_recovers(&bank, [102, 100, 100, 101], &["D2: complete", "extended: D2"]);
}

#[test]
fn the_locks_of_a_parent_that_lost_its_cut_take_effect_once() {
    let mut bank = Growing::with_two_shards();
    let [hold, post] = hold("card", &accounts()[1], &accounts()[2]);
    bank.execute(&hold);
    let refused = Request::transfer("refused", &accounts()[1], &in_quarter(2, "nobody"), Amount(1));
    let votes = [pay("rent", 0, 2, 5), refused, post].map(|request| bank.vote(&request));
    let locked = bank.clone();
    for voted in &votes[..2] {
        bank.finish(voted);
    }
    bank.tell(1, &votes[2]);
    bank.split(1, 3);
    bank.execute(&pay("after", 0, 1, 1));
    assert_recovers(&bank.with(&[1], &locked), [94, 94, 112, 100], &["D1: reaches", "extended: D1"]);
}

#[test]
fn a_copy_brings_back_what_its_parent_has_lost() {
    let mut bank = Growing::with_two_shards();
    let [_in_doubt, copied] =
        [pay("undecided", 0, 2, 1), pay("copied", 0, 2, 2)].map(|request| bank.vote(&request));
    let early = bank.clone();
    bank.finish(&copied);
    // Its stamp is below that of the last copied event, and D1 loses even its lock.
    let overtaken = bank.vote(&pay("overtaken", 0, 2, 4));
    bank.execute(&deposit("only in the copy", 1, 50));
    bank.follow(1, 3);
    bank.finish(&overtaken);
    let mut recovered =
        assert_recovers(&bank.with(&[1], &early), [93, 150, 107, 100], &["from the journal of D3"]);
    recovered.split(2, 3);
    assert_audited(&recovered);
}

#[test]
fn a_grandchild_has_the_cuts_of_its_ancestors() {
    let mut bank = Growing::with_two_shards();
    bank.execute(&deposit("between", 2, 5));
    bank.split(2, 3);
    bank.execute(&pay("after", 0, 3, 1));
    assert_recovers(
        &bank.with(&[1, 2], &Growing::new()),
        [99, 100, 105, 101],
        &["extended: D1", "extended: D2"],
    );
}

#[test]
fn the_parent_gets_the_sides_of_a_child_whose_cut_nobody_has() {
    let mut bank = Growing::with_two_shards();
    bank.follow(1, 3);
    let early = bank.clone();
    bank.cut(1, 3);
    bank.copy(3);
    let voted = bank.vote(&pay("rent", 1, 2, 5));
    assert_eq!(voted.stamp.map(|stamp| stamp.shard()), Some(ShardId(3)));
    bank.finish(&voted);
    bank.follow(2, 4);
    bank.count(4);
    let mut recovered = assert_recovers(
        &bank.with(&[1, 3], &early),
        [100, 95, 105, 100],
        &["not split: D3", "not split: D4"],
    );
    recovered.split(1, 3);
    assert_audited(&recovered);

    bank.cut(2, 4);
    let refusal = try_recover(&bank.with(&[1, 3], &early)).err().expect("D3 could never get buckets");
    assert!(refusal.message.contains("no source has the split into D3"), "{refusal}");
}

#[test]
fn a_parent_that_ran_on_without_its_cut_goes_back_to_the_fork() {
    let mut bank = Growing::new();
    let [mut paid, mut raised] = [bank.clone(), bank.clone()];
    bank.execute(&deposit("first history", 0, 1));
    bank.follow(1, 2);
    paid.execute(&deposit("second history", 3, 20));
    assert_recovers(&bank.with(&[1], &paid), [100, 100, 100, 120], &["differs: D1", "its copy in D2"]);
    bank.cut(1, 2);
    bank.copy(2);
    raised.apply(1, |out| command::put_raise(out, bank.wall));
    for past in [&paid, &raised] {
        assert_recovers(
            &bank.with(&[1], past),
            [101, 100, 100, 100],
            &["cut back: D1 has continued without a split"],
        );
    }
    paid.wall = bank.wall;
    paid.split(1, 2);
    let refusal = try_recover(&bank.with(&[1], &paid)).err().expect("two cuts");
    assert!(refusal.message.contains("contradicts another one"), "{refusal}");
}

#[test]
fn a_child_is_truncated_with_its_parent() {
    let early = Growing::with_two_shards();
    let mut bank = early.clone();
    bank.execute(&pay("rent", 1, 2, 5));
    let mut bank = bank.with(&[1], &early);
    bank.execute(&deposit("second history", 1, 20));
    bank.split(1, 3);
    assert_recovers(
        &bank,
        [100, 95, 105, 100],
        &["cut back: D1", "cut back: D3 has copied", "not split: D3"],
    );
}

#[test]
fn lost_openings_lost_holds_and_blocked_keys_replay_to_the_same_ledger() {
    let early = Growing::with_two_shards();
    let mut bank = early.clone();
    let [_, payer, payee, _] = accounts();
    let openings = ["repeated", "waiting"].map(|holder| Request::open(&in_quarter(1, holder), Limit::NONE));
    let holds = openings.each_ref().map(|opening| hold("card", opening.account(), &payee));
    for request in openings.iter().chain(holds.as_flattened()) {
        bank.execute(request);
    }
    bank.sends_whole_lists = false;
    let partial = pay("list", 1, 0, 1).and_transfer(&payer, &payee, Amount(2));
    bank.execute(&partial);
    let (mut bank, report) = try_recover(&bank.with(&[1], &early)).expect("a part is left");
    assert!(report.contains("opened again") && report.contains("in part"), "{report}");
    bank.execute(&openings[0]);
    bank.split(1, 3);
    let keys = [0, 2].map(|index| bank.banks[index].ledger().remembered_keys());
    assert_eq!(keys[0], keys[1]);
    for (opening, [hold, post]) in openings.iter().zip(&holds) {
        assert!(
            bank.vote(opening).stamp.is_some() && bank.vote(&hold.clone().replayed()).stamp.is_some(),
            "both are repetitions"
        );
        bank.execute(post);
        let info = bank.banks[2].ledger().account(opening.account()).expect("it has moved");
        assert_eq!((info.balance, info.reserved, info.limit), (-7, 0, Limit::NONE));
    }
    bank.execute(&partial);
    assert_eq!(bank.balances(), [100, 98, 116, 100]);
    let differences = differences_in(FOUNDED, &bank.banks, &bank.journals);
    assert_matches!(&differences[..], [only] if only.contains("settles:"), "{differences:?}");
}

/// Three splits, with transactions in doubt during each copy.
fn random_history(rng: &mut SplitMix64) -> Growing {
    let mut bank = Growing::new();
    for (parent, child) in [(1, 2), (1 + rng.below(2) as u16, 3), (1 + rng.below(3) as u16, 4)] {
        bank.follow(parent, child);
        let mut in_doubt = Vec::new();
        for step in 0..30 {
            let key = format!("{child} {}", step / 2);
            let from = rng.below(4) as usize;
            let to = (from + 1 + rng.below(3) as usize) % 4;
            match rng.below(7) {
                _ if step == 20 => {
                    for voted in in_doubt.drain(..) {
                        bank.finish(&voted);
                    }
                    bank.cut(parent, child);
                }
                0 => bank.execute(&deposit(&key, from, 3)),
                1 | 2 => in_doubt.push(bank.vote(&pay(&key, from, to, 5))),
                3 => in_doubt.extend(
                    hold(&key, &accounts()[from], &accounts()[to]).map(|request| bank.vote(&request)),
                ),
                4 if !in_doubt.is_empty() => {
                    bank.finish(&in_doubt.remove(rng.below(in_doubt.len() as u64) as usize))
                }
                _ => bank.copy(child),
            }
        }
        bank.copy(child);
        for voted in &in_doubt {
            bank.finish(voted);
        }
    }
    bank
}

#[cfg_attr(feature = "full", test)]
fn no_surviving_event_is_lost_wherever_the_logs_of_a_growing_bank_end() {
    for seed in 0..100 {
        let mut rng = SplitMix64::new(seed);
        let mut bank = random_history(&mut rng);
        let mut surviving = BTreeSet::new();
        for (shard, log) in (1..).map(ShardId).zip(&mut bank.logs) {
            log.truncate(1 + rng.below(log.len() as u64 * 3 / 2) as usize);
            let mut state = Bank::new(FOUNDED, shard);
            let mut effects = SlotEffects::default();
            for value in log {
                state.apply(state.applied().next(), value, &mut effects);
                surviving.extend(effects.events.iter().map(|event| event.stamp));
            }
        }
        let (recovered, report) = match try_recover(&bank) {
            Err(e) if e.message.contains("no source has the split") => continue,
            result => result.unwrap_or_else(|e| panic!("seed {seed}: {e}")),
        };
        let kept = recovered
            .journals
            .iter()
            .flat_map(|journal| JournalEvent::all(journal))
            .map(|event| event.stamp)
            .collect();
        let differences = differences_in(FOUNDED, &recovered.banks, &recovered.journals);
        assert!(
            surviving.is_subset(&kept) && differences.is_empty(),
            "seed {seed}: {differences:?}\n{report}"
        );
        assert!(!report.contains("cut back") && !report.contains("differs"), "seed {seed}: {report}");
    }
}

#[test]
fn a_copy_is_not_given_up_for_a_missing_volume() {
    let mut bank = Growing::new();
    bank.follow(1, 2);
    assert!(try_recover_with(&bank, Some(true)).is_err_and(|e| e.message == "no journal"));
    assert!(try_recover_with(&bank, Some(false)).is_ok());
}
