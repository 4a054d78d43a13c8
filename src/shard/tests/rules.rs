//! Tests changes of the rules, and servers that do not support the new rules.

use super::wall_clock::{TODAY, clock, open};
use super::*;
use crate::bank::{NewerRules, SlotEffects};
use crate::base::config::rules::{HIGHEST_LEVEL, SERVING_LEVEL};
use crate::base::config::{Locks, Rules};
use crate::base::types::Origin;
use crate::shard::drive::{self, ServerConfig};
use crate::wal::{DirectoryIdentity, ExpectedIdentity, MemDisk, Wal};

const SHARED: Rules = Rules { level: HIGHEST_LEVEL, locks: Locks::Shared };

fn proposed_level(out: &Output) -> Option<u32> {
    out.events.iter().find_map(|e| if let Event::RulesProposed(rules) = e { Some(rules.level) } else { None })
}

fn encoded(put: impl FnOnce(&mut Vec<u8>)) -> Value {
    let mut bytes = Vec::new();
    put(&mut bytes);
    Value(bytes.into())
}

fn transfer(seq: u64) -> Value {
    let range = TxnRange { session: Session::new(ShardId(2), 1), first: seq, count: 1 };
    let transfer = Transfer { from: AccountId(1), to: AccountId(2), amount: 1 };
    encoded(|out| command::put_transfers(out, range, &[transfer]))
}

/// Returns a leader at level 0 whose election has found a transfer in slot 1.
fn leader_with_old_tail() -> (Shard, Time) {
    elected(Bank::new(THREES, ShardId(1)), vec![(Ballot::ZERO, transfer(1))])
}

#[test]
fn a_leader_proposes_the_highest_level_once_every_server_allows_it() {
    let (mut shard, now) = leader_at_level_0();
    decide(&mut shard, now, 1);
    assert_eq!(shard.bank().rules().level, SERVING_LEVEL);

    let mut proposal = |server, level| {
        proposed_level(&turn(&mut shard, now, Input::Supports { server: NodeId(server), level }))
    };
    assert_eq!(proposal(2, HIGHEST_LEVEL), None, "S3 is silent");
    assert_eq!(proposal(3, SERVING_LEVEL), None, "S3 runs the last release");
    assert_eq!(proposal(3, HIGHEST_LEVEL), Some(HIGHEST_LEVEL), "S3 was upgraded");
    assert_eq!(proposal(3, HIGHEST_LEVEL), None, "the proposal is under way");
}

#[test]
fn a_silent_server_is_assumed_to_allow_the_serving_level_or_the_founding_level() {
    let proposal = |founding, reports: &[u32]| {
        let (shard, now) = leader_with_old_tail();
        let mut shard = shard.with_founding_level(founding);
        let report = |(server, level): (u16, &u32)| Input::Supports { server: NodeId(server), level: *level };
        turn_of_many(&mut shard, now, (2..).zip(reports).map(report).collect());
        proposed_level(&decide(&mut shard, now, 1))
    };
    assert_eq!(proposal(0, &[HIGHEST_LEVEL]), Some(SERVING_LEVEL), "the upgrade waits for S3");
    assert_eq!(proposal(0, &[HIGHEST_LEVEL, HIGHEST_LEVEL]), Some(HIGHEST_LEVEL));
    assert_eq!(proposal(HIGHEST_LEVEL, &[]), Some(HIGHEST_LEVEL));
    assert_eq!(proposal(HIGHEST_LEVEL, &[SERVING_LEVEL]), Some(SERVING_LEVEL), "S2 holds the level");
    assert_eq!(
        proposal(HIGHEST_LEVEL + 1, &[]),
        Some(HIGHEST_LEVEL),
        "the leader proposes only what it knows"
    );
}

#[test]
fn a_leader_of_an_old_log_serves_nobody_until_the_raise_is_applied() {
    let (mut shard, now) = leader_with_old_tail();
    let requests = [
        ShardRequest::Submit { request: 1, blocks: transfer(2) },
        ShardRequest::Probe { request: 2, campaign: false },
    ];
    let inputs = requests.map(|request| Input::Request { client: ClientId(1), request });
    turn_of_many(&mut shard, now, inputs.into());
    assert_eq!(shard.replica().entry(Slot(2)), None, "P8: the old tail comes first");

    let mut replies = decide(&mut shard, now, 1).replies;
    replies.extend(confirm(&mut shard, now, 100, 1).replies);
    assert_eq!((replies, shard.replica().entry(Slot(3))), (vec![], None), "P8: slot 2 has the raise");

    let replies = decide(&mut shard, now, 2).replies;
    assert!(matches!(replies[..], [(_, ShardResponse::Leading { level: SERVING_LEVEL, .. })]), "{replies:?}");
    decide(&mut shard, now, 3);
    assert_eq!(shard.bank().balance(AccountId(1)), Some(8));
    assert_eq!(shard.bank().sessions().capacity(), limits::MORE_SESSIONS);
}

/// Ends the searches that wait for the journal's reader, and returns their number.
fn finish_searches(shard: &mut Shard) -> usize {
    let mut finished = 0;
    for (_, search) in shard.key_searches().0 {
        search.indexed_to = Some(1);
        finished += 1;
    }
    finished
}

#[test]
fn a_request_is_searched_at_the_level_at_which_it_is_applied() {
    for moment in ["queued with the raise", "behind an open raise", "behind an inherited raise"] {
        let raise = |level| encoded(|out| command::put_level(out, Rules { level, ..SHARED }, ""));
        let mut tail = vec![(Ballot::ZERO, raise(SERVING_LEVEL))];
        tail.extend((moment == "behind an inherited raise").then(|| (Ballot::ZERO, raise(HIGHEST_LEVEL))));
        let (mut shard, now) = elected(Bank::new(THREES, ShardId(1)), tail);
        decide(&mut shard, now, 1);
        if moment != "behind an inherited raise" {
            // This slot allows more sessions.
            decide(&mut shard, now, 2);
        }
        shard.take_journal_work(JournalProgress { indexed: 1, ..JournalProgress::default() });
        let raised = shard.bank().applied().next();

        let upgrades = [2, 3].map(|server| Input::Supports { server: NodeId(server), level: HIGHEST_LEVEL });
        if moment == "behind an open raise" {
            turn_of_many(&mut shard, now, upgrades.to_vec());
        }
        turn_of_many(&mut shard, now, vec![clock(S1, TODAY), clock(S2, TODAY), open()]);
        assert_eq!((finish_searches(&mut shard), shard.bank().rules().level), (1, SERVING_LEVEL), "{moment}");
        turn_of_many(&mut shard, now, upgrades.into());
        assert_eq!(shard.requests.len(), 1, "J3: a request that is {moment} waits");

        decide(&mut shard, now, raised.0);
        assert_eq!(shard.bank().rules().level, HIGHEST_LEVEL);
        assert_eq!(finish_searches(&mut shard), 1, "J3: a request that was {moment} is searched again");
        turn(&mut shard, now, Input::TurnEnd);
        assert_eq!(shard.requests.len(), 0, "{moment}");
    }
}

#[test]
fn nothing_is_raised_while_a_peer_of_the_last_release_holds_an_old_level() {
    let (mut shard, now) = leader_with_old_tail();
    turn(&mut shard, now, Input::Supports { server: S2, level: SERVING_LEVEL - 1 });
    assert_eq!(proposed_level(&decide(&mut shard, now, 1)), None, "P8");
    assert_eq!(shard.level_blockers(), [S2]);

    let out = turn(&mut shard, now, Input::Supports { server: S2, level: SERVING_LEVEL });
    assert_eq!((proposed_level(&out), shard.level_blockers()), (Some(SERVING_LEVEL), vec![]));
}

#[test]
fn a_snapshot_under_newer_rules_stops_the_server() {
    let (shard, now) = alone();
    let mut ahead = Bank::new(shard.settings.topology, ShardId(1));
    let raise = encoded(|out| command::put_level(out, Rules { level: HIGHEST_LEVEL, ..Rules::FIRST }, ""));
    ahead.apply(Slot(1), &raise, &mut SlotEffects::default());

    for level in [HIGHEST_LEVEL, HIGHEST_LEVEL + 1] {
        let replica =
            Replica::new(S1, vec![S1, S2], shard.settings.timeouts, now, 1, DurableState::default());
        let bank = Bank::new(shard.settings.topology, ShardId(1));
        let mut lagging =
            Shard::new(S1, shard.settings.topology, shard.settings.timeouts, now, replica, bank);
        let mut image = ahead.clone().with_level(level).image(limits::PIECE_BYTES);
        let mut out = Output::default();
        lagging.step(now, from_s2(Message::Snapshot(image.info())), &mut out);
        let piece = Message::Piece { slot: Slot(1), n: 0, bytes: Value(image.next_piece().into()) };
        lagging.step(now, from_s2(piece), &mut out);

        let needed = (level > HIGHEST_LEVEL).then_some(NewerRules { level, release: None });
        assert_eq!((out.snapshot.is_none(), out.newer_rules), (needed.is_some(), needed));
    }
}

/// S3 lacks the level of its cluster, and has stopped because of the rules.
#[test]
fn an_outdated_server_prevents_no_change_of_the_locks() {
    let (shard, now) = leader_of_three();
    let mut shard = shard.with_limits(Limits { locks: Locks::Exclusive, ..Limits::default() });
    let out = turn(&mut shard, now, Input::Supports { server: NodeId(3), level: 0 });
    let exclusive = Rules { locks: Locks::Exclusive, ..SHARED };
    assert!(out.events.contains(&Event::RulesProposed(exclusive)));
}

/// A directory may record no level, or a lower one. A server that was founded with it may be down
/// during an upgrade.
#[test]
fn only_the_directory_tells_the_founding_level() {
    for recorded in [None, Some(HIGHEST_LEVEL - 1)] {
        let identity = DirectoryIdentity {
            cluster_id: 1,
            topology: THREES,
            server: S1,
            shard: THREES.roster().shard_of(S1),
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
