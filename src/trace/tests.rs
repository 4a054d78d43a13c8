//! Recordings of simulated banks, joined to the operations of their clients.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};

use super::page::{self, PageInfo};
use super::replay::Purpose::{Commit, Execute, Prepare, Read};
use super::step::Role;
use super::story::{self, RowStory, RowSubject, Story};
use super::{
    Actor, MAX_EVENTS, Recorder, TraceEvent, TraceEventKind, TracePacket, TraceRecording, operations,
};
use crate::bank::command::Ttl;
use crate::bank::{KeyAnswer, TxnStatus};
use crate::base::config::{Locks, Timeouts, Topology};
use crate::base::types::{AccountId, ClientId, NodeId, Reason, ShardId, Time, Transfer};
use crate::calls::NumberedRequest;
use crate::coordinator::message::{self, ShardResponse};
use crate::coordinator::{Detail, Op, Outcome, WriteOutcome};
use crate::ledger::{Account, Amount, Limit, Request};
use crate::sim::{self, MemoryBuilder, World};

/// D1 has the accounts 1 to 4, and D2 the accounts 5 to 8.
const TOPOLOGY: Topology = Topology { clusters: 2, servers_per_cluster: 3, accounts: 8, initial_balance: 10 };

fn transfer(from: u64, to: u64, amount: i64) -> Op {
    Op::Transfer(Transfer { from: AccountId(from), to: AccountId(to), amount })
}

/// A bank whose client has used every shard, so that both have leaders and the client a session.
fn world(topology: Topology) -> (World, u32) {
    let mut world =
        MemoryBuilder::new(topology).segment_bytes(1 << 20).odd_clocks().locks(Locks::Shared).simulate();
    let client = world.add_client();
    run(&mut world, client, &[transfer(4, 8, 1)]);
    (world, client)
}

/// Submits operations together, and runs the world until all are answered and finished. Returns
/// their tags.
fn run(world: &mut World, client: u32, ops: &[Op]) -> Vec<u64> {
    let tags: Vec<u64> = ops.iter().map(|op| world.submit(client, op.clone())).collect();
    while !tags.iter().all(|tag| world.clients[&client].submissions[tag].is_answered()) {
        assert!(world.step(), "every operation is answered");
    }
    let later = world.now + Duration::from_millis(200);
    world.run_until(later);
    tags
}

fn record(world: &mut World) -> Recorder {
    let recorder = Recorder::default();
    recorder.begin(MAX_EVENTS);
    world.record(&recorder);
    recorder
}

/// Records operations, and builds their story.
fn recorded(world: &mut World, client: u32, ops: &[Op]) -> (TraceRecording, Story) {
    let recorder = record(world);
    let tags = run(world, client, ops);
    let record = recorder.end();
    let subjects: Vec<RowSubject> = tags.into_iter().map(|tag| RowSubject::Operation { tag }).collect();
    let story =
        story::build(&world.options.topology, &world.options.topology.unmoved(), &record, &subjects, &[]);
    (record, story)
}

/// Returns the actors from which a row has steps in a role.
fn places(story: &Story, row: &RowStory, role: Role) -> Vec<Actor> {
    let parts = row.parts.iter().filter(|part| part.role == role);
    let all: BTreeSet<Actor> = parts.map(|part| story.steps[part.step].from).collect();
    all.into_iter().collect()
}

fn servers(numbers: impl IntoIterator<Item = u16>) -> Vec<Actor> {
    numbers.into_iter().map(|n| Actor::Server(NodeId(n))).collect()
}

#[test]
fn a_transfer_across_shards_shows_votes_balances_and_every_server() {
    let (mut world, client) = world(TOPOLOGY);
    let (_, story) = recorded(&mut world, client, &[transfer(1, 5, 3)]);
    let row = &story.rows[0];
    let acts: Vec<_> = row.acts.iter().map(|act| (act.shard.0, act.purpose)).collect();
    assert_eq!(acts, [(1, Prepare), (1, Commit), (2, Prepare), (2, Commit)]);
    let changed = |i: usize| {
        let effect = row.acts[i].effect.as_ref().expect("the slot was applied");
        let changes = effect.changes.iter().map(|c| (c.account.0, c.before, c.after, c.is_locked));
        (effect.status, changes.collect::<Vec<_>>())
    };
    assert_eq!(changed(0), (TxnStatus::Yes, vec![(1, 10, 10, true)]));
    assert_eq!(changed(1), (TxnStatus::Done, vec![(1, 10, 7, false)]));
    assert_eq!(changed(2), (TxnStatus::Yes, vec![(5, 10, 10, true)]));
    assert_eq!(changed(3), (TxnStatus::Done, vec![(5, 10, 13, false)]));

    assert_eq!(places(&story, row, Role::Disk), servers(1..=6));
    assert_eq!(places(&story, row, Role::Applied), servers(1..=6));
    assert_eq!(places(&story, row, Role::Request), [Actor::Coordinator(client)]);
    let leaders = places(&story, row, Role::Answer);
    assert_eq!((leaders.len(), places(&story, row, Role::Accepted).len()), (2, 4));
    assert!(story.steps.iter().all(|step| step.until >= Some(step.at)), "every message has arrived");
    let submitted = row.submitted.expect("a time");
    let answered = row.answered.expect("a time");
    let first = |role| row.parts.iter().find(|part| part.role == role).map(|part| story.steps[part.step].at);
    assert!(
        submitted <= first(Role::Request).expect("a step") && first(Role::Answer).expect("a step") < answered
    );
}

/// When a bank starts, its coordinator and the leaders of other shards send equal probes at once.
#[test]
fn equal_probes_that_overtake_each_other_confuse_no_connections() {
    let (mut world, client) = world(TOPOLOGY);
    let recorder = record(&mut world);
    let subjects = [RowSubject::Operation { tag: run(&mut world, client, &[transfer(1, 2, 3)])[0] }];
    let mut record = recorder.end();
    let plain = story::build(&TOPOLOGY, &TOPOLOGY.unmoved(), &record, &subjects, &[]);
    assert_eq!(places(&plain, &plain.rows[0], Role::Answer).len(), 1);

    let answer = |event: &TraceEvent| match event.what {
        TraceEventKind::Sent { to, packet: TracePacket::Response(ShardResponse::Done { .. }) } => {
            Some((event.actor, to))
        }
        _ => None,
    };
    let (leader, own) = record.events.iter().find_map(answer).expect("an answer");
    let probe = || TracePacket::Request(message::ShardRequest::Probe { request: 1, campaign: true });
    let sent = |actor| (actor, TraceEventKind::Sent { to: leader, packet: probe() });
    let received = |from| (leader, TraceEventKind::Received { from, packet: probe() });
    let other = Actor::Server(NodeId(4));
    let others_connection = Actor::Connection(ClientId(999));
    let probes = [sent(other), sent(Actor::Coordinator(client)), received(own), received(others_connection)];
    record.events.splice(..0, probes.map(|(actor, what)| TraceEvent { at: Time::default(), actor, what }));
    let probed = story::build(&TOPOLOGY, &TOPOLOGY.unmoved(), &record, &subjects, &[]);
    assert_eq!((probed.steps, probed.rows), (plain.steps, plain.rows));
}

#[test]
fn a_message_that_was_repeated_shows_its_first_copy_as_lost() {
    let (mut world, client) = world(TOPOLOGY);
    let recorder = record(&mut world);
    let subjects = [RowSubject::Operation { tag: run(&mut world, client, &[transfer(1, 2, 3)])[0] }];
    let mut record = recorder.end();
    let is_accept = |event: &TraceEvent| {
        let TraceEventKind::Sent { packet: TracePacket::Peer(message), .. } = &event.what else {
            return false;
        };
        matches!(message, crate::paxos::Message::Accept(_))
    };
    let first = record.events.iter().position(is_accept).expect("an Accept");
    record.events.insert(first, record.events[first].clone());

    let story = story::build(&TOPOLOGY, &TOPOLOGY.unmoved(), &record, &subjects, &[]);
    let accepts = story.rows[0].parts.iter().filter(|part| part.role == Role::Accept);
    let has_arrived = Vec::from_iter(accepts.map(|part| story.steps[part.step].until.is_some()));
    assert_eq!(has_arrived[..2], [false, true]);
}

#[test]
fn transactions_that_share_messages_share_the_steps_and_have_their_own_effects() {
    let (mut world, client) = world(TOPOLOGY);
    let (record, story) =
        recorded(&mut world, client, &[transfer(1, 2, 3), transfer(2, 3, 4), transfer(3, 4, 100)]);
    assert!(story.rows.iter().all(|row| row.parts == story.rows[0].parts && row.acts.len() == 1));
    let effects: Vec<_> = story.rows.iter().map(|row| row.acts[0].effect.clone().expect("applied")).collect();
    let ends: Vec<_> = effects.iter().map(|effect| effect.status).collect();
    assert_eq!(
        ends,
        [TxnStatus::Committed, TxnStatus::Committed, TxnStatus::Aborted(Reason::InsufficientBalance)]
    );
    // The second transfer starts from the balance that the first left, though they share a slot.
    let steps = effects.iter().flat_map(|effect| effect.changes.iter().map(|c| (c.before, c.after)));
    assert_eq!(steps.collect::<Vec<_>>(), [(10, 7), (10, 13), (13, 9), (10, 14), (14, 14), (9, 9)]);

    let about = PageInfo {
        title: "</script>".into(),
        topology: TOPOLOGY,
        timeouts: Timeouts::default(),
        is_simulated: true,
    };
    let rows = operations(&TOPOLOGY, &record);
    assert_eq!(rows.len(), 3);
    let set = page::TracedSet { name: "one".into(), comment: "</script>".into(), rows, ..Default::default() };
    let data = page::data(&about, &record, &page::TracedPeriod { sets: vec![set], ..Default::default() });
    let data: Value = serde_json::from_str(&data).expect("JSON");
    assert_eq!(data["paths"].as_array().map(Vec::len), Some(1), "the steps are there once");
    assert_eq!(data["rows"][2]["reason"], json!("insufficient-balance"));
    let page = page::html(&about, &[data.to_string()], &[]);
    assert_eq!(page.matches("</script>").count(), 2, "neither a title nor a comment ends a script");
}

/// Reserved money leaves the balance without a transfer, and comes back without one.
#[test]
fn balances_follow_reserved_money_until_its_time_is_over() {
    let (mut world, client) = world(TOPOLOGY);
    let recorder = record(&mut world);
    let of = |(from, to, amount)| Transfer { from: AccountId(from), to: AccountId(to), amount };
    let hold_for = |key: &str, transfer, ms| {
        Op::keyed(key.as_bytes(), NumberedRequest::Hold { transfer: of(transfer), ttl: Ttl(ms) })
    };
    let hold = |key, transfer| hold_for(key, transfer, 60_000);
    let post = |key: &str, transfer| Op::keyed(key.as_bytes(), NumberedRequest::Post([of(transfer)].into()));
    let ops = [
        hold("a", (1, 2, 5)),
        transfer(1, 3, 7),
        hold("a", (1, 2, 5)),
        post("a", (1, 2, 3)),
        hold("b", (1, 5, 6)),
        post("b", (1, 5, 4)),
        hold("c", (1, 2, 2)),
        Op::keyed(b"c", NumberedRequest::Void(AccountId(1))),
        hold_for("d", (1, 2, 1), 1000),
    ];
    let mut tags: Vec<u64> =
        ops.iter().flat_map(|op| run(&mut world, client, std::slice::from_ref(op))).collect();
    let later = world.now + Duration::from_secs(5);
    world.run_until(later);
    tags.extend(run(&mut world, client, &[transfer(1, 2, 1)]));
    let record = recorder.end();
    let subjects: Vec<RowSubject> = tags.into_iter().map(|tag| RowSubject::Operation { tag }).collect();
    let story = story::build(&TOPOLOGY, &TOPOLOGY.unmoved(), &record, &subjects, &[]);
    // The change that the first shard made to account 1, for each row.
    let changes_by_row = story.rows.iter().map(|row| {
        let acts = row.acts.iter().filter(|act| act.shard == ShardId(1));
        let effects = acts.map(|act| act.effect.as_ref().expect("the slot was applied"));
        effects.map(|effect| (effect.status, effect.changes[0].before, effect.changes[0].after)).collect()
    });
    let done = TxnStatus::Committed;
    let expected: [Vec<(TxnStatus, u64, u64)>; 10] = [
        vec![(done, 10, 5)],
        vec![(TxnStatus::Aborted(Reason::InsufficientBalance), 5, 5)],
        vec![(TxnStatus::Keyed(KeyAnswer::Done), 5, 5)],
        vec![(done, 5, 7)],
        vec![(done, 7, 1)],
        vec![(TxnStatus::Yes, 1, 1), (TxnStatus::Done, 1, 3)],
        vec![(done, 3, 1)],
        vec![(done, 1, 3)],
        vec![(done, 3, 2)],
        vec![(done, 3, 2)],
    ];
    assert_eq!(changes_by_row.collect::<Vec<Vec<_>>>(), expected);

    let rows = operations(&TOPOLOGY, &record);
    let kinds: Vec<&str> = rows.iter().filter_map(|(row, _)| row["kind"].as_str()).collect();
    assert_eq!(
        kinds,
        ["hold", "transfer", "hold", "post", "hold", "post", "hold", "void", "hold", "transfer"]
    );
    assert_eq!(rows[7].0["from"], json!(1));
    assert_eq!((&rows[7].0["to"], &rows[7].0["scope"]), (&Value::Null, &json!("intra-shard")));
}

#[test]
fn a_read_shows_the_round_that_confirmed_its_leader() {
    let (mut world, client) = world(TOPOLOGY);
    let (_, story) = recorded(&mut world, client, &[Op::Read(AccountId(8), Detail::Balance)]);
    let row = &story.rows[0];
    assert_eq!(row.acts.iter().map(|act| (act.shard.0, act.purpose)).collect::<Vec<_>>(), [(2, Read)]);
    let followers = places(&story, row, Role::HeartbeatReply);
    assert!(!followers.is_empty() && places(&story, row, Role::Heartbeat).len() == 1);
    let last = row.parts.last().map(|part| part.role);
    assert_eq!(last, Some(Role::Answer), "later rounds do not belong to it");
}

#[test]
fn a_server_alone_in_its_shard_shows_its_disk() {
    let alone = Topology { clusters: 1, servers_per_cluster: 1, accounts: 8, initial_balance: 10 };
    let (mut world, client) = world(alone);
    let (_, story) = recorded(&mut world, client, &[transfer(1, 2, 3)]);
    let row = &story.rows[0];
    assert_eq!((row.acts[0].shard, row.acts[0].purpose), (ShardId(1), Execute));
    let roles: Vec<Role> = row.parts.iter().map(|part| part.role).collect();
    assert_eq!(roles, [Role::Request, Role::Disk, Role::Applied, Role::Answer]);
}

/// The leader of D1.
fn leader(world: &World) -> NodeId {
    world.servers.values().find(|server| server.leads()).expect("a leader").id
}

#[test]
fn an_election_shows_phase_1_in_the_rows_that_waited_for_it() {
    let (mut world, client) = world(TOPOLOGY);
    let recorder = record(&mut world);
    let old = leader(&world);
    let begun = world.now;
    world.fail(old);
    let tags = run(&mut world, client, &[transfer(1, 2, 1), transfer(5, 6, 1)]);
    let record = recorder.end();
    let [waited, other] = [0, 1].map(|i| RowSubject::Operation { tag: tags[i] });
    let story = story::build(
        &TOPOLOGY,
        &TOPOLOGY.unmoved(),
        &record,
        &[RowSubject::Between(begun, world.now), waited, other],
        &[],
    );
    assert_eq!(story.outages.iter().map(|o| (o.server, o.until)).collect::<Vec<_>>(), [(old, None)]);
    assert_eq!(places(&story, &story.rows[0], Role::Down), [Actor::Server(old)]);
    let last = |row: &RowStory, role| {
        let part = row.parts.iter().rfind(|part| part.role == role);
        story.steps[part.unwrap_or_else(|| panic!("no {role:?}")).step].clone()
    };
    let ballot = last(&story.rows[1], Role::Accept).ballot.expect("a ballot");
    assert_ne!(ballot.server, old.0);
    for row in &story.rows[..2] {
        let ballots = [Role::Prepare, Role::Promise, Role::Leads].map(|role| last(row, role).ballot);
        assert_eq!(ballots, [Some(ballot); 3]);
    }
    assert_eq!(places(&story, &story.rows[2], Role::Prepare), [], "D2 had no election");
    assert!(story.steps.iter().any(|step| step.until.is_none()), "nothing reaches {old}");
}

#[test]
fn a_leader_wins_before_it_sends_anything_as_the_leader() {
    let (mut world, client) = world(TOPOLOGY);
    let recorder = record(&mut world);
    world.fail(leader(&world));
    run(&mut world, client, &[transfer(1, 2, 1)]);

    let events = recorder.end().events;
    let is_victory = |event: &&TraceEvent| {
        matches!(event.what, TraceEventKind::Paxos(crate::paxos::Event::Leading { .. }))
    };
    let new = events.iter().find(is_victory).expect("an election").actor;
    let first = events.iter().filter(|event| event.actor == new).find(|event| match &event.what {
        TraceEventKind::Sent { packet: TracePacket::Peer(message), .. } => {
            matches!(message, crate::paxos::Message::Accept(_) | crate::paxos::Message::Heartbeat(_))
        }
        _ => is_victory(event),
    });
    assert!(first.as_ref().is_some_and(is_victory), "{first:?}");
}

#[test]
fn an_abort_for_lack_of_a_quorum_shows_the_search_that_failed() {
    let (mut world, client) = world(TOPOLOGY);
    let recorder = record(&mut world);
    for server in [5, 6] {
        world.fail(NodeId(server));
    }
    run(&mut world, client, &[Op::Read(AccountId(5), Detail::Balance)]);
    // The coordinator knows of the outage by now, and sends nothing for this transfer.
    let tags = run(&mut world, client, &[transfer(1, 5, 1)]);
    let story = story::build(
        &TOPOLOGY,
        &TOPOLOGY.unmoved(),
        &recorder.end(),
        &[RowSubject::Operation { tag: tags[0] }],
        &[],
    );
    let row = &story.rows[0];
    assert_eq!(places(&story, row, Role::Request), []);
    assert_eq!(places(&story, row, Role::Probe), [Actor::Coordinator(client)]);
    assert_eq!(places(&story, row, Role::NoQuorum), servers([4]));
    let steps = || row.parts.iter().map(|part| &story.steps[part.step]);
    let lost = steps().filter(|step| step.until.is_none() && step.from == Actor::Server(NodeId(4)));
    assert_eq!(lost.map(|step| step.to).collect::<Vec<_>>(), servers([5, 6]));
    assert!(steps().all(|step| !servers(1..=3).contains(&step.to)), "D1 has a leader");
}

#[test]
fn the_shards_finish_the_transfer_of_a_dead_coordinator_while_a_read_waits() {
    let (mut world, dying) = world(TOPOLOGY);
    let recorder = record(&mut world);
    // The votes never arrive, so the coordinator sends no outcome.
    for server in TOPOLOGY.roster().servers() {
        world.pause_link(sim::Endpoint::Server(server), sim::Endpoint::Client(dying));
    }
    let mut tags = vec![world.submit(dying, transfer(1, 5, 3))];
    world.run_until(world.now + Duration::from_millis(20));
    world.kill_client(dying);
    let reader = world.add_client();
    tags.extend(run(
        &mut world,
        reader,
        &[Op::Read(AccountId(5), Detail::Balance), Op::Read(AccountId(6), Detail::Balance)],
    ));
    world.run_until(world.now + Duration::from_secs(5));
    let subjects: Vec<RowSubject> = tags.into_iter().map(|tag| RowSubject::Operation { tag }).collect();
    let story = story::build(&TOPOLOGY, &TOPOLOGY.unmoved(), &recorder.end(), &subjects, &[]);
    let counts = |role| story.rows.iter().map(|row| places(&story, row, role).len()).collect::<Vec<_>>();
    assert_eq!((counts(Role::Down), counts(Role::ReadWaits)), (vec![1, 0, 0], vec![0, 1, 0]));
    let row = &story.rows[0];
    assert_eq!(places(&story, row, Role::Down), [Actor::Coordinator(dying)]);
    assert_ne!(places(&story, row, Role::Recovering), []);
    let committed = row.acts.iter().filter(|act| act.purpose == Commit).map(|act| act.shard.0);
    assert_eq!(committed.collect::<BTreeSet<_>>(), [1, 2].into());
}

#[test]
fn a_recording_holds_so_many_events_and_says_if_there_were_more() {
    let recorder = Recorder::default();
    let add = |at| {
        let what = TraceEventKind::Answered { tag: at, outcome: Outcome::Write(WriteOutcome::Committed) };
        recorder.add_one(Time(at), Actor::Coordinator(1), what);
    };
    add(1);
    recorder.begin(2);
    for at in [4, 3] {
        add(at);
    }
    let record = recorder.end();
    assert_eq!(
        (record.events.iter().map(|e| e.at.0).collect::<Vec<_>>(), record.is_truncated),
        (vec![3, 4], false)
    );
    recorder.begin(2);
    for at in [5, 6, 7, 8] {
        add(at);
    }
    assert!(!recorder.is_on(), "a full recording costs nothing more");
    let record = recorder.end();
    assert_eq!((record.events.len(), record.is_truncated), (2, true));
}

#[test]
fn a_recording_that_was_paused_has_the_balances_after_the_pause() {
    let (mut world, client) = world(TOPOLOGY);
    let recorder = record(&mut world);
    run(&mut world, client, &[transfer(1, 2, 1)]);
    recorder.pause();
    run(&mut world, client, &[transfer(1, 2, 2)]);
    recorder.resume();
    let subjects = [RowSubject::Operation { tag: run(&mut world, client, &[transfer(1, 2, 3)])[0] }];

    let record = recorder.end();
    assert_eq!(operations(&TOPOLOGY, &record).len(), 2);
    let story = story::build(&TOPOLOGY, &TOPOLOGY.unmoved(), &record, &subjects, &[]);
    let effect = story.rows[0].acts[0].effect.as_ref().expect("the slot was applied");
    assert_eq!((effect.changes[0].before, effect.changes[0].after), (7, 4));
}

#[test]
fn transactions_of_named_accounts_are_replayed_beside_the_rows() {
    let (mut world, client) = world(TOPOLOGY);
    for server in TOPOLOGY.roster().servers() {
        world.set_wall_clock(server, 0);
    }
    world.run_until(world.now + Duration::from_secs(1));
    let names = || ('a'..='z').map(|holder| format!("{holder}/EUR").parse::<Account>().expect("a name"));
    let of_shard = |shard| names().find(|name| name.home(&TOPOLOGY.placement()) == Some(ShardId(shard)));
    let [a, b] = [1, 2].map(|shard| of_shard(shard).expect("each shard has a letter"));
    run(&mut world, client, &[&a, &b].map(|name| Op::ledger(Request::open(name, Limit::NONE))));
    let recorder = record(&mut world);
    run(&mut world, client, &[Op::ledger(Request::transfer("k", &a, &b, Amount(5)))]);
    let tag = run(&mut world, client, &[transfer(1, 2, 3)])[0];
    let record = recorder.end();

    let slots = super::replay::replay(&TOPOLOGY, &record.events);
    let entries = slots.iter().flat_map(|((shard, _), entries)| entries.iter().map(|e| (shard.0, e.purpose)));
    assert_eq!(
        entries.collect::<Vec<_>>(),
        [(1, Prepare), (1, Commit), (1, Execute), (2, Prepare), (2, Commit)]
    );
    let story = story::build(&TOPOLOGY, &TOPOLOGY.unmoved(), &record, &[RowSubject::Operation { tag }], &[]);
    let effect = story.rows[0].acts[0].effect.as_ref().expect("the slot was applied");
    assert_eq!(effect.changes.iter().map(|change| change.after).collect::<Vec<_>>(), [7, 13]);
}
