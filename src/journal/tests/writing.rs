//! The writing of events to their files, and the files after a restart (J2).

use std::assert_matches;

use super::*;
use crate::bank::named::Anchor;
use crate::base::codec;
use crate::coordinator::message::ServerRefusal;
use crate::journal::Files;
use crate::journal::fetch::KeeperMessage;
use crate::wal::{Kept, Unsynced};

#[test]
fn only_confirmed_events_are_written() {
    let mut server = Server::new(2, limits());
    for _ in 0..10 {
        let before = server.shard.confirmed_digest();
        let written = server.shard.journal_progress().written;
        server.fill(1);
        assert_eq!(
            server.shard.journal_progress().written > written,
            server.shard.confirmed_digest() != before
        );
    }
}

#[test]
fn a_snapshot_waits_for_the_journal() {
    let mut server = Server::new(2, Limits { journal_file_bytes: 1 << 20, ..limits() });
    server.runs_keeper = false;
    server.fill(150);
    assert_eq!(server.wal.snapshot(), None);
    server.runs_keeper = true;
    server.fill(2);
    assert!(server.wal.snapshot().is_some());
    let loses_events = |unsynced: Unsynced<'_>| {
        if matches!(unsynced, Unsynced::Write { .. }) { Kept::Lost } else { Kept::Whole }
    };
    let mut server = server.restart(|disk| disk.crash(loses_events));
    server.fill(4);
    assert!(
        server.shard.has_complete_journal() && server.outbox.notices.is_empty(),
        "{:?}",
        server.outbox.notices
    );
}

#[cfg_attr(feature = "full", test)]
fn a_power_failure_at_any_time_leaves_the_whole_journal() {
    let mut server = Server::new(2, Limits { journal_file_bytes: 2000, snapshot_bytes: 3000, ..limits() });
    for round in 0..40_u64 {
        server.fill(round % 7 * 3);
        let mask = round.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        server = server
            .restart(|disk| disk.crash(|_| if round % 3 == 0 { Kept::Lost } else { Kept::Lines(mask) }));
        server.fill(4);
        assert!(
            server.shard.has_complete_journal() && server.outbox.notices.is_empty(),
            "{round}: {:?}",
            server.outbox.notices
        );
    }
    let mut files = Files::open(server.disk.copy(), 2000).expect("a directory");
    let mut end = Anchor::default();
    for span in files.spans().collect::<Vec<_>>() {
        assert!(span.start == end && files.check(span).expect("a disk").is_some());
        end = span.end;
    }
    assert!(end.position + 3000 > server.shard.bank().ledger().head().position);
}

#[test]
fn a_journal_without_space_stops_new_work_and_no_server() {
    let mut server = Server::new(2, Limits { unwritten_bytes: 3000, ..limits() });
    server.fill(4);
    // The log has its segments ready.
    server.disk.set_capacity(Some(server.disk.used() + 50));
    let refusal = (0..100).find_map(|key| match server.send(&pay(&key.to_string(), &own(0), &own(1))) {
        ShardResponse::Refused { why, .. } => Some((key, why)),
        _ => None,
    });
    assert_matches!(refusal, Some((20.., ServerRefusal::StorageFull)));
    let statement = Query::Statement { account: own(0), selection: ledger::Selection::ALL };
    assert_matches!(server.read(statement, None), Some(Ok(Reading::Page(page))) if page.entries.len() > 24);
    server.disk.set_capacity(None);
    server.now = server.now + std::time::Duration::from_secs(1);
    server.turn(Input::WallTime(server.wall));
    server.fill(4);
    assert!(
        server.shard.has_complete_journal() && matches!(server.outbox.notices[..], [Notice::Blocked(_), ..])
    );
}

#[test]
fn a_restart_replaces_a_damaged_file_from_the_log() {
    let mut server = Server::new(2, limits());
    server.fill(20);
    let mut server = server.restart(|disk| flip(disk, &server.files("journal-")[1], 200));
    server.fill(4);
    let statement = Query::Statement { account: own(0), selection: ledger::Selection::ALL };
    assert_matches!(server.read(statement, None), Some(Ok(Reading::Page(page))) if page.entries.len() == 25);
}

#[test]
fn a_merge_without_space_waits_for_the_index_to_grow() {
    let mut server = Server::new(2, limits());
    while server.files("index-").len() < 7 {
        server.fill(1);
    }
    // The next file and its run fit, but the merge of eight runs does not.
    server.disk.set_capacity(Some(server.disk.used() + 1500));
    while server.outbox.notices.is_empty() {
        server.fill(1);
    }
    assert_eq!(server.files("index-").len(), 8);
    let writes = server.disk.counts().writes;
    server.now = server.now + std::time::Duration::from_secs(1);
    server.keeper.work(server.now);
    assert_eq!(server.disk.counts().writes, writes);
    server.disk.set_capacity(None);
    server.fill(12);
    assert!(server.files("index-").len() < 8);
}

#[test]
fn a_series_of_undecodable_messages_is_reported_once() {
    let mut server = Server::new(2, limits());
    for _ in 0..3 {
        let message = shard::NamedMessage::Journal(Value::from_slice(&[0xff; 3])).into();
        server.turn(Input::Peer { from: NodeId(2), message });
    }
    assert_matches!(server.outbox.notices[..], [Notice::Undecodable { from: NodeId(2), .. }]);
}

/// The keeper has an answer to the first request when its disk fails during the second.
#[test]
fn a_keeper_reports_no_sync_in_the_round_in_which_its_disk_fails() {
    let mut server = Server::new(2, limits());
    // Only the file that is being written needs a sync.
    while server.keeper.view().active.is_none() {
        server.fill(1);
    }
    server.runs_keeper = false;
    for end in [0, u64::MAX] {
        let mut bytes = Vec::new();
        codec::encode(&KeeperMessage::Sync(end), &mut bytes);
        let message = shard::NamedMessage::Journal(Value(bytes.into())).into();
        server.turn(Input::Peer { from: NodeId(2), message });
    }

    server.disk.fail_sync(1);
    server.keeper.work(server.now);
    assert!(server.journal.poll(server.now, &mut server.shard, &mut server.outbox).is_err());
    assert_eq!(server.outbox.peer_messages, 0);
}
