//! Sources of D2 that have run again from stale copies, have gaps, or differ from a backup.

use std::assert_matches;

use super::*;
use crate::bank::begin_restored;
use crate::base::config::limits::PIECE_BYTES;
use crate::operate::recover::NoJournal;
use crate::shard::drive::VerifiedImage;
use crate::wal::{SurveyedRecord, survey};

const D2: ShardId = ShardId(2);

impl History {
    /// A bank with one named account in D1 and one in D2.
    fn with_accounts() -> History {
        let mut history = History::new();
        for account in [1, 2].map(account_in) {
            history.execute(&Request::open(&account, Limit::NONE));
        }
        history
    }

    /// The history after a further slot of D2 for each of these deposits.
    fn and_deposits(&self, amounts: &[u64]) -> History {
        let mut next = self.clone();
        for amount in amounts {
            next.wall += 1000;
            next.execute(&Request::deposit(&amount.to_string(), &account_in(2), Amount(*amount)));
        }
        next
    }

    /// The state and the journal of a shard after the given number of slots.
    fn replay(&self, shard: ShardId, slots: usize) -> (Bank, EventChunk) {
        let mut bank = Bank::new(TOPOLOGY, shard);
        let mut effects = SlotEffects::default();
        let mut bytes = Vec::new();
        let start = bank.ledger().head();
        for value in self.logs[shard.index()].iter().take(slots) {
            bank.apply(bank.applied().next(), value, &mut effects);
            bytes.extend_from_slice(effects.events.bytes());
        }
        let end = bank.ledger().head();
        (bank, EventChunk { start, end, bytes: Value(bytes.into()) })
    }

    /// A disk that knows all slots as decided. It may have a snapshot of the last one, and the
    /// lists of committed transactions for some slots that have none.
    fn disk(&self, server: u16, has_snapshot: bool, listed: &[u64]) -> MemDisk {
        let shard = TOPOLOGY.roster().shard_of(NodeId(server));
        let (disk, mut wal) = blank_disk(TOPOLOGY, NodeId(server));
        for (slot, value) in (1..).zip(&self.logs[shard.index()]) {
            wal.append(&vote(slot, value));
            wal.append(&Record::Decided(Slot(slot)));
            if listed.contains(&slot) {
                wal.append(&Record::History {
                    from: Slot(slot),
                    to: Slot(slot),
                    more: 0,
                    bytes: Value::noop(),
                });
            }
            wal.commit().expect("space");
        }
        if has_snapshot {
            let image = VerifiedImage::new(self.banks[shard.index()].image(PIECE_BYTES), &TOPOLOGY, shard);
            wal.begin_snapshot(Box::new(image), false).expect("space");
            while wal.has_work() {
                wal.prepare_ahead().expect("space");
            }
        }
        disk
    }

    /// A backup whose states end with the given number of votes.
    fn backup(&self, votes: usize) -> GivenBackup {
        let decided = SHARDS.map(|shard| self.replay(shard, self.logs[shard.index()].len() - votes).0);
        GivenBackup {
            dir: "copy".into(),
            cluster_id: format!("{:032x}", 7),
            made_at: None,
            followed: None,
            lineups: Lineups::default(),
            banks: self.banks.clone(),
            decided: decided.iter().map(|bank| (bank.applied(), bank.ledger().head())).collect(),
        }
    }

    /// Recovers from these sources of D2, one disk of each other shard, and this history's
    /// journals.
    fn recover_from(
        &self,
        disks: &[MemDisk],
        backups: &[GivenBackup],
    ) -> Result<RecoveredBank, CommandError> {
        let others = [1, 7].map(|server| self.disk(server, false, &[]));
        let sources: Vec<_> = others
            .iter()
            .chain(disks)
            .map(|disk| DiskSource { name: "S".into(), open: || disk.copy() })
            .collect();
        let (identity, mut remains, _) = remains::read(&sources, backups, &Lineups::default())?;
        let journal = |shard, bank: &Bank, _| {
            let events = vec![self.replay(shard, bank.applied().0 as usize).1];
            assemble_journal(&[], &[], shard, bank.ledger().head(), events)
                .map_err(|lost| NoJournal::of(shard, &lost))
        };
        plan(&identity, &sources, &mut remains, &[], &journal, &[])
    }
}

fn balance(recovered: &RecoveredBank) -> i128 {
    recovered.banks[1].ledger().account(&account_in(2)).expect("it is open").balance
}

fn refusal(result: Result<RecoveredBank, CommandError>) -> String {
    result.map(|recovered| recovered.summary).expect_err("the sources do not fit").message
}

/// D2 pays 100 and D1 gets 110. No sum shows that a side is missing.
fn exchange() -> Request {
    let world = "world/EUR".parse().expect("a name");
    Request::transfer("exchange", &account_in(2), &world, Amount(100)).and_transfer(
        &world,
        &account_in(1),
        Amount(110),
    )
}

/// D2 has 1, loses a request, and takes a later deposit on its old directories.
fn run_on_without(request: &Request, sends_whole_lists: bool) -> History {
    let mut history = History { sends_whole_lists, ..History::with_accounts() }.and_deposits(&[1]);
    let past = history.and_deposits(&[20]);
    history.execute(request);
    history.deliver_all();
    history.apply(SHARDS[2], |out| command::put_raise(out, past.wall));
    history.logs[1] = past.logs[1].clone();
    history.banks[1] = past.banks[1].clone();
    history
}

#[test]
fn a_shard_that_has_run_on_without_a_side_is_truncated() {
    for request in [exchange(), Request::transfer("rent", &account_in(2), &account_in(1), Amount(100))] {
        let history = run_on_without(&request, true);
        let disks = [4, 5].map(|server| history.disk(server, false, &[]));
        let mut recovered = history.recover_from(&disks, &[]).expect("the log reaches back");
        assert_eq!(balance(&recovered), -99, "R2");
        let line = &recovered.summary[3];
        assert!(line.starts_with("cut back: D2") && line.contains("loses slot 4,"), "{line}");
        let journals = recovered.whole_journals();
        assert!(differences_in(TOPOLOGY, &recovered.banks, &journals).is_empty());
        assert_keys_are_known(recovered.banks, &journals, &[], 0);
        let said = refusal(history.recover_from(&[history.disk(4, true, &[])], &[]));
        assert!(said.contains("instead of S4, name directories or a backup"), "{said}");
    }
}

#[test]
fn a_partial_transaction_behind_the_time_of_all_shards_is_reported_once() {
    let mut recovered = run_on_without(&exchange(), false).recover([None; 3], &[]).expect("a part is left");
    assert_matches!(recovered.items[..], [RecoveryItem::Partial(..)], "R4: {:?}", recovered.items);
    let journals = recovered.whole_journals();
    assert_eq!(recover_again(&recovered.banks, &journals), []);
}

#[test]
fn a_side_that_a_restored_bank_never_had_is_reported() {
    let mut history = run_on_without(&exchange(), true);
    let added = begin_restored(&mut history.banks, seconds_now()).expect("numbers are left");
    let journals = SHARDS
        .map(|shard| [&history.replay(shard, usize::MAX).1.bytes.0[..], &added[shard.index()]].concat());
    assert_matches!(recover_again(&history.banks, &journals)[..], [RecoveryItem::Unmatched(D2, _)]);
}

#[test]
fn a_gap_in_all_logs_is_reported_if_numbered_accounts_are_used() {
    let items = |history: &History, listed: [&[u64]; 2]| {
        let disks = [history.disk(4, true, listed[0]), history.disk(5, true, listed[1])];
        history.recover_from(&disks, &[]).expect("nothing is lost").items
    };
    let mut history = History::with_accounts().and_deposits(&[1, 2, 3]);
    assert_eq!(items(&history, [&[5], &[]]), []);
    let mut local = history.clone();
    history.pay(transfer(1, 2, 3));
    assert_eq!(items(&history, [&[1, 4, 5], &[3]]), [RecoveryItem::Unchecked(D2, Slot(3))]);
    assert_eq!(items(&history, [&[1, 2, 3], &[]]), [RecoveryItem::Unchecked(D2, Slot(6))]);
    assert_eq!(items(&history, [&[1, 4, 5], &[2, 3]]), []);
    // Only the balances show this transfer, because its list cannot be decoded.
    local.pay(transfer(3, 4, 3));
    assert_eq!(items(&local, [&[1, 2, 3, 4, 5, 6], &[]]), [RecoveryItem::Unchecked(D2, Slot(7))]);
}

#[test]
fn a_backup_that_contradicts_decided_slots_is_refused() {
    let common = History::with_accounts();
    let short = common.and_deposits(&[5000, 1]);
    let long = common.and_deposits(&[2, 3, 4, 5]);
    let mut numbered = common.clone();
    numbered.pay(transfer(3, 4, 1));
    for (disk, backup) in [
        (long.disk(4, false, &[]), numbered.backup(0)),
        (long.disk(4, false, &[]), short.backup(1)),
        (long.disk(4, true, &[]), short.backup(1)),
        (short.disk(4, false, &[]), long.backup(1)),
    ] {
        let said = refusal(long.recover_from(&[disk], &[backup]));
        assert!(
            ["differ between", "the backup copy", "S4"].iter().all(|part| said.contains(part)),
            "R1: {said}"
        );
    }
}

#[test]
fn a_backup_whose_votes_differ_is_only_reported() {
    let common = History::with_accounts();
    let history = common.and_deposits(&[1, 2]);
    for (has_snapshot, voted) in [(false, 1), (true, 1), (false, 5000), (true, 5000)] {
        let backups = [common.and_deposits(&[voted]).backup(1), common.backup(0)];
        let recovered =
            history.recover_from(&[history.disk(4, has_snapshot, &[])], &backups).expect("only a vote");
        let is_reported = recovered.summary.iter().any(|line| line.starts_with("differs: D2"));
        assert_eq!((balance(&recovered), is_reported), (3, voted != 1));
    }
}

#[test]
fn a_backup_bridges_a_damaged_slot() {
    const SEGMENT: &str = "wal-00000001.seg";
    let copied = History::with_accounts().and_deposits(&[1, 2]);
    let history = copied.and_deposits(&[100, 200]);
    let disk = history.disk(4, false, &[]);
    let mut bytes = disk.contents(SEGMENT).expect("a segment");
    let damage = |seen: SurveyedRecord<'_>| {
        if seen.kind == "accept" && seen.slot == Slot(3) {
            bytes[seen.offset as usize + 60] ^= 1;
        }
    };
    survey(&disk, damage).expect("a log");
    disk.overwrite(SEGMENT, bytes);
    for votes in [0, 1] {
        let recovered = history.recover_from(&[disk.copy()], &[copied.backup(votes)]).expect("one history");
        assert_eq!(balance(&recovered), 303);
        assert!(
            recovered.summary[3].starts_with("bridged: D2 takes slots 5 to 6"),
            "{:?}",
            recovered.summary
        );
        assert!(recovered.summary[1].contains("from the backup copy and then S4"), "{:?}", recovered.summary);
    }
}

#[test]
fn a_snapshot_hides_no_other_history_of_a_shorter_log() {
    let common = History::with_accounts();
    let longer = common.and_deposits(&[1, 2, 3]);
    let beside = |amount| {
        let shorter = common.and_deposits(&[amount]).disk(6, false, &[]);
        longer.recover_from(&[longer.disk(4, true, &[]), longer.disk(5, true, &[]), shorter], &[])
    };
    assert_eq!(balance(&beside(1).expect("the disk only lags")), 6);
    assert!(refusal(beside(5000)).contains("has run again from an older copy"), "R1");
}
