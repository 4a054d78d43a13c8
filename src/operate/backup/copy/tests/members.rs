//! The directories of a cluster whose servers have changed (M5).

use super::disks::{ONE_CLUSTER, disk_with, sources};
use super::*;
use crate::base::config::{AddressBook, Amendment, Lineup};
use crate::base::types::{Ballot, Incarnation, Origin, Record, Rejoined};
use crate::wal::MemDisk;

const D1: ShardId = ShardId(1);

/// The slots of [`Change::values`].
const BEFORE: u64 = 1;
const ANNOUNCED: u64 = 3;
const SWITCH: u64 = 4;
const LAST: u64 = 6;

/// The log of a cluster that changes its servers once.
struct Change {
    topology: Topology,
    switched: Lineup,
    /// A slot of the founders, the announcement, the admission of the new disks, the switch, and
    /// two slots of the new members.
    values: Vec<Value>,
}

impl Change {
    fn of(founders: u16, joining: &[u16], leaving: &[u16]) -> Change {
        let topology = Topology { servers_per_cluster: founders, ..ONE_CLUSTER };
        let [joining, leaving] =
            [joining, leaving].map(|numbers| numbers.iter().copied().map(NodeId).collect());
        let amendment = Amendment::Announce { joining, leaving, addresses: AddressBook::new() };
        let announced = topology.roster().lineup(D1).amended(&amendment).expect("a possible change");
        let switched = announced.advanced().expect("the switch");

        let admit = |server: &NodeId| {
            (
                *server,
                Rejoined {
                    incarnation: Incarnation(server.0.into()),
                    ballot: Ballot { round: 1, server: 1 },
                },
            )
        };
        let values = vec![
            open(),
            value(|out| command::put_lineup(out, &announced)),
            command::rejoin_value(&Vec::from_iter(announced.joining.iter().map(admit))),
            value(|out| command::put_lineup(out, &switched)),
            mark(1, 5),
            mark(1, 6),
        ];
        Change { topology, switched, values }
    }

    /// The disk of a server that has voted up to one slot, and knows the slots up to another one as
    /// decided.
    fn disk(&self, server: u16, voted: u64, decided: u64) -> MemDisk {
        let mut records = Vec::new();
        for (slot, value) in (1..=voted).zip(&self.values) {
            let ballot = Ballot { round: Ballot::start_of((slot > SWITCH).into()).round + 1, server: 1 };
            records.push(Record::Accept { slot: Slot(slot), ballot, value: value.clone() });
            records.extend((slot <= decided).then_some(Record::Decided(Slot(slot))));
        }
        self.disk_with(server, None, &records)
    }

    fn disk_with(&self, server: u16, start: Option<&Bank>, records: &[Record]) -> MemDisk {
        let is_founder = server <= self.topology.servers_per_cluster;
        let identity = DirectoryIdentity {
            cluster_id: 7,
            topology: self.topology,
            server: NodeId(server),
            shard: D1,
            incarnation: server.into(),
            origin: if is_founder { Origin::Founder } else { Origin::Replacement },
        };
        disk_with(identity, start, records)
    }

    /// The disk of a server that has a snapshot of the switch, and no later vote.
    fn snapshot(&self, server: u16) -> MemDisk {
        let (bank, _) = log_of(self.topology, 1, &self.values).at(Slot(SWITCH)).expect("known rules");
        self.disk_with(server, Some(&bank), &[])
    }
}

/// Returns the last slot of a complete backup, or the reason why there is none. A recovery must
/// call the same directories complete.
fn backup_knowing(lineups: Lineups, disks: &[MemDisk]) -> Result<u64, String> {
    let (_, remains, _) = remains::read(&sources(disks), &[], &lineups).expect("something is left");
    let backup = super::super::read(&sources(disks), ReadOptions { lineups, ..ReadOptions::default() });
    assert_eq!(remains[0].is_complete, backup.is_ok(), "M5");

    let backup = backup.map_err(|e| e.message)?;
    assert_eq!((backup.left_out, backup.banks[0].applied()), (Vec::new(), remains[0].last()));
    Ok(backup.banks[0].applied().0)
}

fn backup(disks: &[MemDisk]) -> Result<u64, String> {
    backup_knowing(Lineups::default(), disks)
}

#[track_caller]
fn assert_refused(backup: Result<u64, String>, parts: &[&str]) {
    assert!(backup.as_ref().is_err_and(|why| parts.iter().all(|part| why.contains(part))), "M5: {backup:?}");
}

/// S3, S4 and S5 have decided the last two slots.
#[test]
fn two_of_five_directories_are_no_majority() {
    let change = Change::of(3, &[4, 5], &[]);
    for old in [|change: &Change, server| change.disk(server, SWITCH, SWITCH), Change::snapshot] {
        let disks = [old(&change, 1), old(&change, 2), change.disk(4, LAST, SWITCH)];
        assert_refused(backup(&disks[..2]), &["2 of 5 voting servers", "S1, S2, S3, S4, S5"]);
        assert_eq!(backup(&disks), Ok(LAST));
    }
}

/// S1 has decided the switch and crashed. Its disk has only the vote, and S2 and S3 have gone on.
#[test]
fn a_switch_among_the_votes_needs_the_new_members() {
    let change = Change::of(1, &[2, 3], &[]);
    let disks = [change.disk(1, SWITCH, ANNOUNCED), change.disk(2, LAST, SWITCH)];
    assert_refused(backup(&disks[..1]), &["1 of 3 voting servers", "S1, S2, S3"]);
    assert_eq!(backup(&disks), Ok(LAST));

    let (_, remains, _) = remains::read(&sources(&disks[..1]), &[], &Lineups::default()).expect("S1 is left");
    assert_eq!(remains[0].absent_members, [2, 3].map(NodeId));
}

/// Nobody has learned of the switch, so the new members have no later vote.
#[test]
fn a_switch_that_nobody_knows_as_decided_needs_both_majorities() {
    let change = Change::of(3, &[4, 5], &[]);
    let disks = [1, 4, 5, 2].map(|server| change.disk(server, SWITCH, ANNOUNCED));
    assert_refused(backup(&disks[..3]), &["1 of 3 voting servers"]);
    assert_eq!(backup(&disks), Ok(SWITCH));
}

#[test]
fn a_copy_from_before_a_change_is_stale_if_a_configuration_knows_that_change() {
    let change = Change::of(1, &[2, 3], &[]);
    let known = || Lineups::of(D1, change.switched.clone());
    let disks = [change.disk(1, BEFORE, BEFORE), change.disk(3, LAST, LAST)];
    assert_refused(backup_knowing(known(), &disks[..1]), &["are stale", "S1, S2, S3"]);
    assert_eq!(backup_knowing(known(), &disks), Ok(LAST));
}

#[test]
fn retired_directories_count_for_nothing_and_do_no_harm() {
    let change = Change::of(3, &[], &[2, 3]);
    let disks =
        [change.disk(3, BEFORE, BEFORE), change.disk(2, SWITCH, ANNOUNCED), change.disk(1, LAST, SWITCH)];
    assert_refused(backup(&disks[..2]), &["0 of 1 voting servers", "only S1 count"]);
    assert_eq!(backup(&disks), Ok(LAST));
    assert_eq!(backup(&disks[2..]), Ok(LAST));
}

#[test]
fn a_leaving_server_does_not_complete_a_new_majority() {
    let change = Change::of(3, &[4], &[3]);
    let disks =
        [change.disk(3, SWITCH, SWITCH), change.disk(1, SWITCH, SWITCH), change.disk(4, LAST, SWITCH)];
    assert_refused(backup(&disks[..2]), &["1 of 3 voting servers", "S1, S2, S4"]);
    assert_eq!(backup(&disks), Ok(LAST));
}

#[test]
fn a_joining_server_does_not_complete_an_old_majority() {
    let change = Change::of(3, &[4], &[3]);
    let disks = [4, 1, 2].map(|server| change.disk(server, ANNOUNCED, ANNOUNCED));
    assert_refused(backup(&disks[..2]), &["1 of 3 voting servers", "S1, S2, S3"]);
    assert_eq!(backup(&disks), Ok(ANNOUNCED));
}
