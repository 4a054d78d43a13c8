//! Tests changes of the rules, and servers that do not support the new rules.

use super::*;
use crate::bank::{NewerRules, SlotEffects};
use crate::base::config::rules::HIGHEST_LEVEL;
use crate::base::config::{Locks, Rules};
use crate::base::types::Origin;
use crate::shard::drive::{self, ServerConfig};
use crate::wal::{DirectoryIdentity, ExpectedIdentity, MemDisk, Wal};

const SHARED: Rules = Rules { level: HIGHEST_LEVEL, locks: Locks::Shared };

#[test]
fn a_leader_proposes_rules_once_every_server_supports_them() {
    let (mut shard, now) = leader_at_level_0();
    let mut proposes = |server, level| {
        let out = turn(&mut shard, now, Input::Supports { server: NodeId(server), level });
        out.events.iter().any(|event| matches!(event, Event::RulesProposed(_)))
    };
    assert!(!proposes(2, HIGHEST_LEVEL), "S3 is silent");
    assert!(!proposes(3, 0), "S3 is an old one");
    assert!(!proposes(3, 3), "no release ends at this level");
    assert!(proposes(3, HIGHEST_LEVEL), "S3 was upgraded");
    assert!(!proposes(3, HIGHEST_LEVEL), "the proposal is under way");
}

/// The leader runs a later release than the one that formatted the bank.
#[test]
fn a_silent_server_is_assumed_to_support_the_founding_level() {
    let later = HIGHEST_LEVEL + 1;
    let proposal = |founding, reports: &[u32]| {
        let (shard, now) = leader_at_level_0();
        let limits = Limits { highest_level: later, ..Limits::default() };
        let mut shard = shard.with_limits(limits).with_founding_level(founding);
        let report = |(server, level): (u16, &u32)| Input::Supports { server: NodeId(server), level: *level };
        let out = turn_of_many(&mut shard, now, (2..).zip(reports).map(report).collect());
        out.events
            .iter()
            .find_map(|e| if let Event::RulesProposed(rules) = e { Some(rules.level) } else { None })
    };
    assert_eq!(proposal(0, &[later]), None, "nothing is known about S3");
    assert_eq!(proposal(HIGHEST_LEVEL, &[later]), Some(HIGHEST_LEVEL), "the upgrade waits for S3");
    assert_eq!(proposal(HIGHEST_LEVEL, &[later, later]), Some(later));
    assert_eq!(proposal(HIGHEST_LEVEL, &[0]), None, "S2 runs an older release after all");
    assert_eq!(proposal(later + 1, &[]), Some(later), "the leader proposes only what it knows");
}

#[test]
fn a_snapshot_under_newer_rules_stops_the_server() {
    let (shard, now) = alone();
    let mut ahead = Bank::new(shard.settings.topology, ShardId(1));
    let mut bytes = Vec::new();
    command::put_level(&mut bytes, SHARED, "0.2.0");
    ahead.apply(Slot(1), &Value(bytes.into()), &mut SlotEffects::default());
    for highest_level in [0, HIGHEST_LEVEL] {
        let replica =
            Replica::new(S1, vec![S1, S2], shard.settings.timeouts, now, 1, DurableState::default());
        let bank = Bank::new(shard.settings.topology, ShardId(1));
        let lagging = Shard::new(S1, shard.settings.topology, shard.settings.timeouts, now, replica, bank);
        let mut lagging = lagging.with_limits(Limits { highest_level, ..Limits::default() });
        let mut image = ahead.image(limits::PIECE_BYTES);
        let mut out = Output::default();
        lagging.step(now, from_s2(Message::Snapshot(image.info())), &mut out);
        let piece = Message::Piece { slot: Slot(1), n: 0, bytes: Value(image.next_piece().into()) };
        lagging.step(now, from_s2(piece), &mut out);
        let needed = (highest_level == 0).then_some(NewerRules { level: HIGHEST_LEVEL, release: None });
        assert_eq!((out.snapshot.is_none(), out.newer_rules), (needed.is_some(), needed));
    }
}

/// A shard of level 0 remembers 1024 sessions of each other shard, and knows no spans.
#[test]
fn a_shard_issues_more_sessions_once_all_shards_have_the_rules_for_it() {
    let (mut shard, start) = alone();
    turn(&mut shard, start, Input::Timer { random: 1 });
    assert_eq!((shard.bank().rules(), shard.bank().sessions().issues_more()), (SHARED, false));
    let mut now = start;
    for level in [0, HIGHEST_LEVEL] {
        now = now + shard.settings.timeouts.unreachable() * 8;
        let out = turn(&mut shard, now, Input::Timer { random: 1 });
        assert_eq!(out.connect, [S2], "the leader of the other shard");
        turn(&mut shard, now, Input::Remote(LinkEvent::Connected(S2)));
        // The recoverer numbers its requests, and a leader may answer any of them.
        let ballot = Ballot::new(1, S2);
        let decided = Slot(1);
        for request in 1..20 {
            let response = ShardResponse::Leading { request, ballot, decided, level, cuts: Vec::new() };
            turn(&mut shard, now, Input::Remote(LinkEvent::Response { from: S2, response }));
        }
        turn(&mut shard, now, Input::Remote(LinkEvent::Disconnected(S2)));
        assert_eq!(shard.bank().sessions().issues_more(), level > 0);
    }
    assert_eq!(shard.bank().sessions().capacity(), limits::MORE_SESSIONS);
}

/// S3 was started with an older release, and has stopped because of the rules.
#[test]
fn an_outdated_server_prevents_no_change_of_the_locks() {
    let (shard, now) = leader_of_three();
    let mut shard = shard.with_limits(Limits { locks: Locks::Exclusive, ..Limits::default() });
    let out = turn(&mut shard, now, Input::Supports { server: NodeId(3), level: 0 });
    let exclusive = Rules { locks: Locks::Exclusive, ..SHARED };
    assert!(out.events.contains(&Event::RulesProposed(exclusive)));
}

/// Release 0.2.0 recorded no level, and a server of that release may be down during an upgrade.
#[test]
fn only_the_directory_tells_the_founding_level() {
    for recorded in [None, Some(HIGHEST_LEVEL - 1)] {
        let identity = DirectoryIdentity {
            cluster_id: 1,
            topology: THREES,
            server: S1,
            incarnation: 1,
            origin: Origin::Founder,
        };
        let disk = MemDisk::new();
        let wal = Wal::format(disk.clone(), identity, 8192).expect("a new disk");
        if let Some(level) = recorded {
            wal.record_founding_level(level).expect("a sound disk");
        }
        let expected = ExpectedIdentity { cluster_id: Some(1), topology: THREES, server: S1 };
        let (mut wal, recovered) = Wal::open(disk, expected).expect("it was just formatted");
        let shard =
            drive::restore(ServerConfig::new(S1, THREES), Time(0), 1, &mut wal, recovered).expect("a server");
        assert_eq!(shard.rule_changes, shard.clone().with_founding_level(recorded.unwrap_or(0)).rule_changes);
    }
}
