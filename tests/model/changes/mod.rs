//! A change of a cluster's members that races with elections, crashes and a cancel (M1 to M3).
//!
//! In the first state the change is announced, the joining servers are admitted, and S1 leads. As
//! in the main model, all timeouts are zero, and any message may arrive next, or never. In each
//! configuration, some majority of the old members shares no server with one of the new members.
//!
//! The model does not ask the product who the members are. It knows the old ones and the new ones,
//! and finds the switch in the decided values by itself.
//!
//! It leaves out the copies of the joining servers (M4): one step tells a leader that all of them
//! are whole. `tests/core/lineups` covers those, damaged disks and snapshots.

mod state;

use shardpaxosbank::internal::paxos::Message;
use shardpaxosbank::types::NodeId;

use super::check::{explore_all, is_full};
use super::{S1, S2, S3, S4};
use state::{Change, Ending, Sight, Steps, epoch_of};

const NEW_EPOCH_DECIDES: Sight = ("the new members decide a slot", |_, state| state.has_slot_after_switch());

const OLD_LEADER_REMAINS: Sight =
    ("a leader of the old epoch remains after the new one has decided", |_, state| {
        state.has_slot_after_switch() && state.leaders().any(|leader| epoch_of(leader.promised()) == 0)
    });

const OTHER_LEADER_SWITCHES: Sight = ("a ballot of S2 decides the switch", |_, state| {
    let Some((slot, Ending::Switch)) = state.ending else { return false };
    let replica = state.replica(S2);
    replica.decided() >= slot && replica.entry(slot).is_some_and(|(ballot, _)| ballot.leader() == Some(S2))
});

const SWITCH_IS_FETCHED: Sight = ("a server fetches the switch", |_, state| {
    state.is_sending(|_, message| {
        matches!(message, Message::Entries(_)) && message.values().any(|value| state.is_switch(value))
    })
});

const LEADER_FORGETS: Sight = (
    "S1 forgets a switch that it has decided",
    |_, state| matches!(state.ending, Some((slot, Ending::Switch)) if state.replica(S1).decided() < slot),
);

const SWITCH_IS_VOID: Sight = ("the switch is decided after the cancel", |_, state| {
    matches!(state.ending, Some((_, Ending::Cancel)))
        && state.decided.iter().any(|value| state.is_switch(value))
});

const CANCEL_LOSES: Sight = ("the switch is decided while a vote for the cancel remains", |_, state| {
    let Some((slot, Ending::Switch)) = state.ending else { return false };
    let mut votes = [S1, S2, S3].into_iter().filter_map(|server| state.replica(server).entry(slot));
    votes.any(|(_, value)| state.is_cancel(value))
});

/// Whether `from` and `to` are the ends of one of these links.
fn is_linked(links: &[(NodeId, NodeId)], from: NodeId, to: NodeId) -> bool {
    links.contains(&(from, to)) || links.contains(&(to, from))
}

/// S1 decides the switch alone, and S2 and S3 are a majority without it.
#[test]
fn one_server_becomes_three() {
    let change = Change {
        founders: &[S1],
        joining: &[S2, S3],
        leaving: &[],
        campaigners: &[&[S1, S2]],
        crashing: &[S1],
        arrives: |from, to, _| is_linked(&[(S1, S2), (S2, S3)], from, to),
        steps: Steps { reports: 1, proposals: 1, crashes: 1, ..Steps::default() },
        must: &[NEW_EPOCH_DECIDES, SWITCH_IS_FETCHED, LEADER_FORGETS],
    };
    explore_all("One server becomes three, and crashes", change);
}

/// S1 and S4 are a majority of the new members, and S2 and S3 one of the old. S1 reaches S2 only
/// with the proposals of the old epoch.
#[test]
fn a_swap_races_with_an_election() {
    let mut change = Change {
        founders: &[S1, S2, S3],
        joining: &[S4],
        leaving: &[S3],
        campaigners: &[&[S2]],
        crashing: &[S1, S2],
        arrives: |from, to, message| match message {
            Message::Accept(m) if (from, to) == (S1, S2) => epoch_of(m.ballot) == 0,
            Message::Accepted(_) => true,
            _ => is_linked(&[(S1, S4), (S2, S3)], from, to),
        },
        steps: Steps { reports: 1, proposals: 1, ..Steps::default() },
        must: &[NEW_EPOCH_DECIDES, OLD_LEADER_REMAINS, OTHER_LEADER_SWITCHES, SWITCH_IS_FETCHED],
    };
    if is_full() {
        change.steps.crashes = 1;
    }
    explore_all("A swap that races with an election", change);
}

/// S1 and S2 are a majority of the old members, and S3 is the new cluster. S1's proposals reach S2,
/// and those of S2 reach S3.
#[test]
fn a_cancel_races_with_the_switch() {
    let mut change = Change {
        founders: &[S1, S2, S3],
        joining: &[],
        leaving: &[S1, S2],
        campaigners: &[&[S2]],
        crashing: &[S1],
        arrives: |from, to, message| match message {
            Message::Prepare(_) => to != S1,
            Message::Accept(_) => (from, to) == (S1, S2) || (from, to) == (S2, S3),
            _ => true,
        },
        steps: Steps { reports: 1, cancels: 1, ..Steps::default() },
        must: &[NEW_EPOCH_DECIDES, OTHER_LEADER_SWITCHES, SWITCH_IS_FETCHED, SWITCH_IS_VOID, CANCEL_LOSES],
    };
    if is_full() {
        change.steps.crashes = 1;
    }
    explore_all("Three servers become one, unless that is cancelled", change);
}
