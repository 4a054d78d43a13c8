//! The events that count, given what the servers of a cluster of three claim and send (J13).

use std::assert_matches;

use super::chain::{Chain, Verdict};
use crate::bank::named::Anchor;
use crate::base::hash::crc32c;
use crate::base::types::{NodeId, ShardId};
use crate::transport::admin::backup::JournalHead;

const SERVERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// The frame of an event of `bytes` bytes, filled with one byte.
fn event(filling: u8, bytes: usize) -> Vec<u8> {
    let length = (bytes as u32).to_le_bytes();
    let covered = [&length[..], &vec![filling; bytes - 12], &length].concat();
    [&covered[..], &crc32c::crc32c(&covered).to_le_bytes()].concat()
}

fn journal(fillings: &[u8]) -> Vec<u8> {
    fillings.iter().flat_map(|filling| event(*filling, 40)).collect()
}

fn end_of(journal: &[u8]) -> Anchor {
    Anchor::default().follow(journal, u64::MAX)
}

/// A chain that continues `start`.
fn chain_after(start: &[u8]) -> Chain {
    let mut chain = Chain::new(ShardId(1), end_of(start));
    chain.set_members(&SERVERS.into());
    chain
}

/// Lets the servers claim their journals, and `source` send all of its own.
fn round(chain: &mut Chain, journals: &[&[u8]], source: usize) -> Verdict {
    for (server, journal) in SERVERS.into_iter().zip(journals) {
        chain.claim(server, &JournalHead { end: end_of(journal), ..JournalHead::default() });
    }
    chain.take(SERVERS[source], &journals[source][chain.end().position as usize..]);
    chain.judge()
}

#[track_caller]
fn assert_vouched(verdict: Verdict, journal: &[u8]) {
    assert_matches!(&verdict, Verdict::Vouched(head) if head.end == end_of(journal), "J13: {verdict:?}");
}

#[test]
fn events_count_as_far_as_a_majority_has_them() {
    let [short, middle, long] = [&[10][..], &[10, 20], &[10, 20, 30]].map(journal);
    let mut chain = chain_after(&[]);
    assert_matches!(round(&mut chain, &[&long], 0), Verdict::Open, "J13: one server decides");

    let mut chain = chain_after(&[]);
    assert_vouched(round(&mut chain, &[&long, &short, &middle], 0), &middle);
    assert_vouched(round(&mut chain, &[&long, &short, &long], 0), &long);
}

#[test]
fn the_claims_of_an_old_majority_stop_counting() {
    let events = journal(&[10]);
    let head = JournalHead { end: end_of(&events), ..JournalHead::default() };
    for members in [&[1, 2, 3, 4, 5][..], &[2, 3, 4]] {
        let mut chain = chain_after(&[]);
        for server in &SERVERS[..2] {
            chain.claim(*server, &head);
        }
        chain.take(SERVERS[1], &events);
        chain.set_members(&members.iter().copied().map(NodeId).collect());
        assert_matches!(chain.judge(), Verdict::Open, "M5: {members:?}");

        chain.claim(NodeId(4), &head);
        assert_vouched(chain.judge(), &events);
    }
}

#[test]
fn a_claim_that_is_ahead_is_confirmed_in_a_later_round() {
    let journals = [&[10][..], &[10, 20], &[10, 20, 30], &[10, 20, 30, 40]].map(journal);
    let mut chain = chain_after(&[]);
    assert_matches!(round(&mut chain, &[&journals[0], &journals[1]], 0), Verdict::Open);
    assert_vouched(round(&mut chain, &[&journals[2], &journals[3]], 0), &journals[1]);
}

#[test]
fn the_events_of_one_faulty_server_are_dropped() {
    let [right, wrong] = [[10, 20], [10, 77]].map(|fillings| journal(&fillings));
    let mut chain = chain_after(&journal(&[10]));
    assert_matches!(round(&mut chain, &[&wrong, &right, &right], 0), Verdict::Rewound, "J13");
    assert!(chain.is_suspect(SERVERS[0]));

    assert_vouched(round(&mut chain, &[&wrong, &right, &right], 1), &right);
    assert!(!chain.is_suspect(SERVERS[0]));
}

#[test]
fn damage_on_two_servers_is_passed_with_the_third() {
    let right = journal(&[10, 20]);
    let mut chain = chain_after(&journal(&[10]));
    for server in &SERVERS[..2] {
        assert_eq!(chain.take(*server, &[0; 40]), 0);
    }
    assert_vouched(round(&mut chain, &[&right, &right, &right], 2), &right);
}

#[test]
fn another_history_is_found_wherever_its_events_begin() {
    let others = [journal(&[77]), journal(&[77, 20]), [event(77, 30), event(20, 60)].concat()];
    for other in &others {
        let mut chain = chain_after(&journal(&[10]));
        let mut verdicts = (0..2).map(|source| round(&mut chain, &[other, other, other], source));
        assert!(verdicts.any(|verdict| matches!(verdict, Verdict::OtherHistory)), "J13");
    }
}
