//! Model checking: every schedule of the production code within stated bounds.
//!
//! [`stateright`] explores the states. There is no second description of the protocol: a server of
//! the model is a `Shard` with its `Replica`, `Bank` and recoverer, which `drive::turn` steps and
//! `drive::restore` restores. The client is the production `Coordinator`. The model adds only their
//! surroundings:
//!
//! * **Disk** ([`disk`]): an implementation of the trait `StableLog`, which contains what a restart
//!   would find. A property test compares it with the real log. A turn may end at each of its
//!   syncs: before the records are durable, although earlier messages are on their way, or after,
//!   when the messages that waited for them are lost.
//! * **Network** ([`state`]): a set of messages. Any of them may arrive next, or never, and some
//!   arrive twice. A stopped server is one to which nothing is delivered, so a crash and the
//!   restart are one action.
//! * **Time** stands still. An action moves a server's clock, and its timers are due then. In a
//!   single cluster, all timeouts are zero, so any server may campaign at any moment.
//! * **Memory**: everything that any server ever knew to be decided in each shard, and the
//!   resulting bank. The rules ([`rules`]) are checked against it after every turn. A panic of the
//!   core also counts as a violation.
//!
//! A configuration fails if a rule is violated, if something that must happen does not happen in
//! any state, or if the number of distinct states differs from the one that is written here. `cargo
//! test` explores small bounds, and `make model` the full ones. A change to the core's state
//! changes the numbers; a run prints the new ones.
//!
//! Every log begins with a decided slot that brings the newest rules and shared locks.
//!
//! [`shared_locks`], [`once`], [`same_session`], [`pipeline`] and [`stamps`] are models of their
//! own, for rules that need two transactions. So is [`changes`], in which a cluster gets other
//! members. They use the same servers.
//!
//! # Not covered
//!
//! * Anything beyond the bounds, which each configuration states: for example two slots, three
//!   ballots, one transfer.
//! * Competing pre-votes. One server, chosen freely, grants a pre-vote at once, within the action
//!   that begins a campaign. Pre-votes and timeouts concern liveness.
//! * Damage of the disk, torn writes, and the bytes of the log. `tests/core/wal` and the simulator
//!   cover them.
//! * Earlier levels of rules, exclusive locks, and changes of the rules. The simulator covers them.
//! * The agreement of a cluster on the wall time (L4), freezing, and reservations of named
//!   accounts. The simulator and the golden stories cover them.
//! * Witnesses (W4), whose messages would multiply the states. The simulator covers them.
//! * Reading entries back from disk for a server that lags far behind, full windows, renewed
//!   sessions, moving marks, and expiring sessions (T7).
//! * Connections. A client's connection may break and return, and messages between servers are
//!   lost, delayed and repeated. A client's requests arrive twice only after its death. In clusters
//!   of one server, the question who leads is answered at once.
//! * Most of T4. It is checked in states without further actions, and in one of 64 of the others
//!   with everything in flight lost. That shows that a fair continuation resolves everything, not
//!   that each one does.
//! * Collisions of the 64-bit fingerprints that distinguish states, here and in stateright. (The
//!   depth in a report is that of first visits, which depends on the threads. The numbers of states
//!   and transitions do not.)
//! * Recovery between replicated shards with changes of leader. The last configurations stop
//!   where the coordinator has died, and the simulator continues from there.

mod changes;
mod check;
mod disk;
mod node;
mod once;
mod pair;
mod pipeline;
mod rules;
mod same_session;
mod shared_locks;
mod stamps;
mod state;
mod world;

use shardpaxosbank::config::{Timeouts, Topology};
use shardpaxosbank::internal::paxos::Message;
use shardpaxosbank::internal::paxos::message::{Accept, Prepare};
use shardpaxosbank::types::{Ballot, NodeId};

use check::{explore, is_full};
use disk::Fault;
use node::RULES_SLOT;
use rules::Seen;
use state::{Bounds, Budget};

const S1: NodeId = NodeId(1);
const S2: NodeId = NodeId(2);
const S3: NodeId = NodeId(3);
const S4: NodeId = NodeId(4);
const S5: NodeId = NodeId(5);

/// The syncs at which a turn may end. A campaign that is won at once has two of them.
const FAULTS: &[Fault] =
    &[Fault::BeforeSync(0), Fault::AfterSync(0), Fault::BeforeSync(1), Fault::AfterSync(1)];

/// The default timeouts, but sessions never expire.
fn timeouts() -> Timeouts {
    Timeouts { session_idle_timeout_ms: 0, ..Timeouts::default() }
}

/// One cluster of three servers that know only their rules.
fn cluster(name: &'static str, campaigners: &[&[NodeId]], budget: Budget) -> Bounds {
    Bounds {
        name,
        topology: Topology { clusters: 1, servers_per_cluster: 3, accounts: 2, initial_balance: 10 },
        timeouts: Timeouts { heartbeat_interval_ms: 0, election_timeout_ms: 0, ..timeouts() },
        campaigners: campaigners.iter().map(|c| c.to_vec()).collect(),
        crashing: vec![S1, S2, S3],
        faults: FAULTS,
        lost: |_, message| matches!(message, Message::Heartbeat(_)),
        amounts: vec![],
        budget: Budget { campaigns: campaigners.len() as u8, ..budget },
        must: vec![Seen::Leads, Seen::LeadsAgain, Seen::OldTail, Seen::Done],
    }
}

/// Two shards of one server each, and a client whose prepares are under way: those of a possible
/// transfer, and those of one for more money than there is.
fn shards(name: &'static str, budget: Budget) -> Bounds {
    Bounds {
        name,
        topology: Topology { clusters: 2, servers_per_cluster: 1, accounts: 2, initial_balance: 10 },
        timeouts: timeouts(),
        campaigners: vec![],
        crashing: vec![S1, S2],
        faults: &FAULTS[..2],
        lost: |_, _| false,
        amounts: vec![3, 30],
        budget,
        must: vec![Seen::YesYes, Seen::No, Seen::ToldCommitted, Seen::ToldAborted],
    }
}

/// The first heartbeats tell nothing that a promise did not. Without them, a leader communicates
/// only with the servers that promised.
fn first_heartbeats(_: NodeId, message: &Message) -> bool {
    matches!(message, Message::Heartbeat(m) if m.round < 2)
}

/// S1 reaches only S3, and then S2 reaches S1. S3 hears only that S2 leads.
fn partition(to: NodeId, message: &Message) -> bool {
    let hears_s1 = to == S3;
    match message {
        Message::Heartbeat(m) => m.round < 2 || m.ballot.leader() != Some(S2) || to != S3,
        Message::Prepare(m) => (m.ballot.leader() == Some(S1)) != hears_s1,
        Message::Accept(m) => (m.ballot.leader() == Some(S1)) != hears_s1,
        Message::HeartbeatReply(_) | Message::Refuse(_) => true,
        _ => false,
    }
}

/// S1's proposals reach nobody, S2 reaches S3, and then S3 reaches S1.
fn two_votes(to: NodeId, message: &Message) -> bool {
    match message {
        Message::Prepare(m) => {
            m.ballot.leader() == Some(S2) && to != S3 || m.ballot.leader() == Some(S3) && to != S1
        }
        Message::Accept(m) => m.ballot.leader() == Some(S1),
        Message::Heartbeat(_) | Message::Refuse(_) => true,
        _ => false,
    }
}

/// S1 reaches S2, and in its second ballot S3. Then S2 reaches S3.
fn returned(to: NodeId, message: &Message) -> bool {
    match message {
        Message::Prepare(Prepare { ballot, .. }) | Message::Accept(Accept { ballot, .. }) => {
            let meant = if *ballot == Ballot::new(1, S1) { S2 } else { S3 };
            to != meant
        }
        Message::Heartbeat(_) | Message::Refuse(_) => true,
        _ => false,
    }
}

#[test]
fn competing_ballots_and_crashes() {
    let (crashes, states) = if is_full() { (1, 1_486_262) } else { (0, 102_922) };
    let budget = Budget { proposals: 2, crashes, ..Budget::default() };
    let mut bounds = cluster("Competing ballots, two slots, crashes", &[&[S1, S2], &[S1, S2]], budget);
    bounds.must.extend([Seen::BothSlots, Seen::Deposed, Seen::CaughtUp, Seen::Unsure]);
    if is_full() {
        bounds.must.extend([Seen::Crash, Seen::DiedBeforeSync, Seen::DiedBeforeRelease]);
    }
    explore(bounds, states);
}

#[test]
fn a_first_leader_that_returns() {
    let (proposals, states) = if is_full() { (1, 332_438) } else { (0, 24_220) };
    let budget = Budget { proposals, ..Budget::default() };
    let mut bounds = cluster("Three ballots, the first leader returns", &[&[S1], &[S2], &[S1]], budget);
    if !is_full() {
        bounds.must = vec![Seen::LeadsAgain, Seen::Deposed];
    }
    explore(bounds, states);
}

#[test]
fn three_servers_campaign() {
    let (proposals, states) = if is_full() { (1, 328_952) } else { (0, 29_468) };
    let budget = Budget { proposals, ..Budget::default() };
    let mut bounds = cluster("Three ballots of three servers", &[&[S1], &[S2], &[S3]], budget);
    if !is_full() {
        bounds.must = vec![Seen::LeadsAgain, Seen::Deposed];
    }
    explore(bounds, states);
}

#[test]
fn repeated_messages() {
    let budget = Budget { proposals: 1, duplicates: 1, ..Budget::default() };
    let (campaigners, states): (&[&[NodeId]], _) =
        if is_full() { (&[&[S1, S2], &[S1, S2]], 111_793) } else { (&[&[S1], &[S2]], 43_797) };
    explore(cluster("Competing ballots, and a message that arrives twice", campaigners, budget), states);
}

#[test]
fn a_leader_that_is_asked_whether_it_leads() {
    let budget = Budget { proposals: 1, probes: 1, ..Budget::default() };
    let (campaigners, states): (&[&[NodeId]], _) =
        if is_full() { (&[&[S1, S2], &[S1, S2]], 654_469) } else { (&[&[S1]], 1_433) };
    let mut bounds = cluster("A leader that is asked whether it leads", campaigners, budget);
    bounds.lost = first_heartbeats;
    bounds.must = vec![Seen::Confirmed, Seen::Resent];
    explore(bounds, states);
}

#[test]
fn a_vote_that_one_follower_alone_holds() {
    let budget = Budget { proposals: 2, probes: 1, crashes: 1, ..Budget::default() };
    let mut bounds =
        cluster("A vote of an old ballot that one follower alone holds", &[&[S1], &[S2]], budget);
    bounds.crashing = vec![S1];
    bounds.faults = &FAULTS[..1];
    bounds.lost = partition;
    bounds.must.push(Seen::DiedBeforeSync);
    explore(bounds, 30_355);
}

#[test]
fn votes_of_two_ballots_for_one_slot() {
    let (crashes, probes, states) = if is_full() { (1, 0, 246_144) } else { (0, 1, 71_940) };
    let budget = Budget { proposals: 2, crashes, probes, ..Budget::default() };
    let mut bounds = cluster("Votes of two ballots for one slot", &[&[S1], &[S2], &[S3]], budget);
    bounds.lost = two_votes;
    explore(bounds, states);
}

#[test]
fn an_acknowledgement_of_an_earlier_ballot() {
    let budget = Budget { proposals: 2, crashes: 1, ..Budget::default() };
    let mut bounds = cluster("An acknowledgement of an earlier ballot", &[&[S1], &[S1], &[S2]], budget);
    bounds.crashing = vec![S1];
    bounds.faults = &FAULTS[..1];
    bounds.lost = returned;
    bounds.must.push(Seen::DiedBeforeSync);
    explore(bounds, 57_252);
}

#[test]
fn a_coordinator_that_dies() {
    let (pauses, duplicates, states) = if is_full() { (2, 1, 66_985) } else { (1, 0, 1_340) };
    let budget = Budget { deaths: 1, pauses, duplicates, ..Budget::default() };
    let mut bounds = shards("A coordinator that dies, two recoverers, late prepares", budget);
    bounds.must.extend([
        Seen::FenceBeatsPrepare,
        Seen::LatePrepare,
        Seen::DiedBetweenVotes,
        Seen::RecoveryCommits,
        Seen::RecoveryAborts,
        Seen::RecoveryDropped,
    ]);
    explore(bounds, states);
}

/// Three shards, and a transaction that concerns all of them.
#[test]
fn a_coordinator_that_dies_with_a_transaction() {
    let (duplicates, states) = if is_full() { (1, 183_638) } else { (0, 57_879) };
    let budget = Budget { deaths: 1, pauses: 1, duplicates, ..Budget::default() };
    let mut bounds = shards("A coordinator that dies with a transaction over three shards", budget);
    bounds.topology = Topology { clusters: 3, accounts: 3, ..bounds.topology };
    bounds.must.extend([
        Seen::FenceBeatsPrepare,
        Seen::LatePrepare,
        Seen::DiedBetweenVotes,
        Seen::RecoveryCommits,
        Seen::RecoveryAborts,
    ]);
    if !is_full() {
        bounds.amounts = vec![3];
        bounds.must.retain(|seen| *seen != Seen::No);
    }
    explore(bounds, states);
}

#[test]
fn servers_that_crash_in_a_transfer() {
    let (pauses, states) = if is_full() { (2, 407_878) } else { (1, 14_324) };
    let budget = Budget { deaths: 1, pauses, crashes: 1, ..Budget::default() };
    let mut bounds = shards("A coordinator that dies, and servers that crash", budget);
    let crashes = [Seen::Crash, Seen::DiedBeforeSync, Seen::DiedBeforeRelease];
    bounds.must.extend([Seen::RecoveryCommits, Seen::RecoveryAborts].into_iter().chain(crashes));
    explore(bounds, states);
}

#[test]
fn a_client_that_is_disconnected() {
    let (pauses, states) = if is_full() { (1, 616_622) } else { (0, 11_812) };
    let budget = Budget { cuts: 1, waits: 1, pauses, ..Budget::default() };
    let mut bounds = shards("A client that is cut off from a server", budget);
    bounds.must.extend([Seen::FenceBeatsPrepare, Seen::ToldUnknown]);
    if is_full() {
        // A shard with too little money votes NO by itself: the small bounds cover that.
        bounds.amounts = vec![3];
        bounds.must.retain(|seen| *seen != Seen::No);
        bounds.must.push(Seen::RecoveryCommits);
    }
    explore(bounds, states);
}

/// Two clusters of three servers, with leaders.
fn replicated(name: &'static str, lost: fn(NodeId, &Message) -> bool) -> Bounds {
    let budget = Budget { deaths: u8::from(is_full()), ..Budget::default() };
    let mut bounds = shards(name, budget);
    bounds.topology.servers_per_cluster = 3;
    bounds.timeouts = Timeouts { heartbeat_interval_ms: 6000, election_timeout_ms: 20_000, ..timeouts() };
    bounds.amounts = vec![3];
    bounds.lost = lost;
    bounds.must = vec![Seen::YesYes, Seen::ToldCommitted];
    if is_full() {
        bounds.must.push(Seen::DiedBetweenVotes);
    }
    bounds
}

/// All servers accept proposals. These also tell the followers what is decided; heartbeats do not.
#[test]
fn replicated_shards() {
    let lost = |to, message: &Message| match message {
        Message::Heartbeat(m) => to == S2 || to == S5 || m.round <= 2 && m.decided > RULES_SLOT,
        _ => false,
    };
    let mut bounds = replicated("Two clusters of three servers", lost);
    bounds.must.extend([Seen::YesBySecond, Seen::YesByThird]);
    explore(bounds, if is_full() { 50_068 } else { 34_997 });
}

/// S2 is down, and S5 hears no heartbeat.
#[test]
fn replicated_shards_without_a_server() {
    let lost = |to, message: &Message| to == S2 || to == S5 && matches!(message, Message::Heartbeat(_));
    let bounds = replicated("Two clusters of three servers, one of which is down", lost);
    explore(bounds, if is_full() { 203_107 } else { 152_775 });
}
