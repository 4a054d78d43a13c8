//! Tests a server whose journal is incomplete (J2, J3).

use super::rollback_detection::watched;
use super::slow::heartbeat_reply;
use super::wall_clock::{TODAY, clock, open};
use super::*;
use crate::shard::Digests;

/// Decides a slot that lets the state forget the idempotency keys before `position`.
fn forget(shard: &mut Shard, now: Time, position: u64) {
    let mut block = Vec::new();
    command::put_forget(&mut block, position);
    let slot = propose(shard, now, block);
    decide(shard, now, slot);
}

/// Adds S2's digest of the last slot without prompting a report. Returns the confirmed slot.
fn agree(shard: &mut Shard, now: Time) -> Slot {
    let slot = shard.bank().applied();
    let digest = shard.bank().digest();
    let mut out = Output::default();
    shard.digest_comparison.on_report(
        S2,
        &Digests { slot, reports: [(S2, digest)].into(), asks: false },
        &mut out,
    );
    turn(shard, now, Input::TurnEnd);
    shard.confirmed_slot()
}

#[test]
fn a_server_asks_for_the_confirmation_of_events_whose_keys_it_has_forgotten() {
    let (mut shard, now) = watched(leader_of_three());
    turn_of_many(&mut shard, now, vec![clock(S1, TODAY), clock(S2, TODAY), open()]);
    decide(&mut shard, now, 1);
    assert_eq!(agree(&mut shard, now), Slot::ZERO, "nothing waits for this event");
    let head = shard.bank().ledger().head();
    forget(&mut shard, now, head.position);
    assert!(!shard.has_complete_journal());
    assert_eq!(agree(&mut shard, now), Slot(2), "J2");
    assert_eq!(
        shard.take_journal_work(JournalProgress::default()).chunks.last().map(|piece| piece.end),
        Some(head)
    );
}

#[test]
fn a_server_that_lacks_events_tries_a_later_slot_if_its_peers_have_passed_the_first() {
    let (mut shard, now) = watched(leader_of_three());
    shard.take_journal_work(JournalProgress { missing_bytes: 1, ..JournalProgress::default() });
    for _ in 0..2 {
        forget(&mut shard, now, 0);
    }
    assert_eq!(agree(&mut shard, now), Slot::ZERO, "it waits for the answers about slot 1");
    assert_eq!(agree(&mut shard, now + Timeouts::default().election()), Slot(2), "J2");
}

#[test]
fn it_hands_over_only_to_a_server_that_has_reported_a_whole_journal() {
    let with_gap = JournalProgress { missing_bytes: 1, ..JournalProgress::default() };
    let without_volume = JournalProgress { lacks_cold_files: true, ..JournalProgress::default() };
    let whole = NamedMessage::Indexed { position: 0, has_cold_files: true };
    let whole_without_volume = NamedMessage::Indexed { position: 0, has_cold_files: false };
    for (progress, report, resigns) in [
        (with_gap, None, false),
        (with_gap, Some(&whole), true),
        (with_gap, Some(&whole_without_volume), true),
        (without_volume, Some(&whole), true),
        (without_volume, Some(&whole_without_volume), false),
    ] {
        let (mut shard, mut now) = leader_of_three();
        shard.take_journal_work(progress);
        let mut out = Output::default();
        for _ in 0..10 {
            now = now + Timeouts::default().heartbeat();
            let report = report.cloned().map(from_s2);
            shard.step_all(
                now,
                report.into_iter().chain([heartbeat_reply(None), Input::TurnEnd]).collect(),
                &mut out,
            );
        }
        let has_resigned = out.paxos.now.contains(&(S2, Message::Resign { ballot: Ballot::new(1, S1) }));
        assert_eq!((has_resigned, shard.replica().is_leader()), (resigns, !resigns));
    }
}
