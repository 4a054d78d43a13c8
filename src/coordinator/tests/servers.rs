//! The search for the leader of a shard, and the conditions under which a coordinator gives up.

use super::*;
use crate::base::config::rules::SERVING_LEVEL;
use crate::coordinator::links::link::{SentRequest, ShardLink};

/// A server whose port is closed refuses a connection at once. The next attempt has to wait
/// until it is due.
#[test]
fn a_refused_connection_is_not_tried_again_at_once() {
    let timeouts = Timeouts::default();
    let now = Time(1_000_000);
    let mut link = ShardLink::new(ShardId(1), [NodeId(1)].into_iter(), now);
    assert_eq!(link.servers.take_due_probes(now, &timeouts), [(NodeId(1), false)]);
    link.set_connected(NodeId(1), false);
    assert_eq!(link.servers.take_due_probes(now, &timeouts), []);
    assert!(link.next_deadline(false, &Timeouts::default()).is_some_and(|at| at > now));
}

const S3: NodeId = NodeId(3);

/// A shard of three connected servers whose search begins now.
fn three() -> ShardLink {
    let mut link = ShardLink::new(ShardId(1), [S1, S2, S3].into_iter(), START);
    for s in &[S1, S2, S3] {
        link.set_connected(*s, true);
    }
    link.search(START, 10);
    link
}

fn after(millis: u64) -> Time {
    START + std::time::Duration::from_millis(millis)
}

fn leads(link: &mut ShardLink, request: u64, server: NodeId, round: u64) -> bool {
    link.servers.record_leader(request, server, Ballot::new(round, server), Slot(1))
}

/// The leader from before a search need not lead now, and of two leaders the one with the higher
/// ballot is used.
#[test]
fn a_leader_is_believed_if_it_was_asked_lately_and_is_the_newest() {
    let mut link = three();
    assert!(!leads(&mut link, 9, S1, 5), "asked before the search");
    assert!(!leads(&mut link, 10, NodeId(4), 5), "of another shard");
    assert_eq!(link.leader(), None);
    assert!(leads(&mut link, 10, S2, 5));
    assert!(!leads(&mut link, 11, S2, 5), "known");
    assert!(!leads(&mut link, 11, S1, 4), "of an older ballot");
    assert_eq!(link.leader(), Some(S2));
    assert!(leads(&mut link, 11, S3, 6));
    assert_eq!(link.leader(), Some(S3));
    // After a new search, an older ballot is accepted again, because the newer leader may never
    // have got a majority.
    link.search(START, 12);
    assert!(!leads(&mut link, 11, S3, 6) && leads(&mut link, 12, S1, 4));
}

/// Heartbeats are 50 ms apart. A search asks servers that have answered every 12.5 ms, and
/// silent ones after 100 ms.
#[test]
fn servers_are_asked_again_when_they_have_answered_or_seem_to_have_missed_it() {
    let timeouts = Timeouts::default();
    let mut link = three();
    link.set_connected(S3, false);
    assert_eq!(link.servers.take_due_probes(START, &timeouts), [(S1, true), (S2, true), (S3, false)]);
    assert_eq!(link.next_deadline(false, &Timeouts::default()), Some(START + timeouts.heartbeat() / 4));
    link.servers.probe_refused(after(5), S1, &ServerRefusal::NotLeader(None));
    assert_eq!(link.servers.take_due_probes(after(12), &timeouts), []);
    assert_eq!(link.servers.take_due_probes(after(13), &timeouts), [(S1, true), (S3, false)]);
    assert_eq!(link.servers.take_due_probes(after(99), &timeouts), [(S3, false)]);
    assert_eq!(link.servers.take_due_probes(after(112), &timeouts), [(S2, true), (S3, false)]);
    // An answer with the same timestamp counts as an answer to this probe.
    link.servers.probe_refused(after(112), S2, &ServerRefusal::NotLeader(None));
    assert_eq!(link.servers.take_due_probes(after(125), &timeouts), [(S1, true), (S2, true), (S3, false)]);
    // A new connection is used at once.
    link.set_connected(S3, true);
    assert_eq!(link.servers.take_due_probes(after(126), &timeouts), [(S3, true)]);
    // Without a majority, probes are less frequent.
    link.servers.reach = ShardReach::NoQuorum;
    link.servers.probe_refused(after(126), S1, &ServerRefusal::NoQuorum);
    assert_eq!(link.servers.take_due_probes(after(139), &timeouts), [(S1, true)]);
    assert_eq!(link.next_deadline(false, &Timeouts::default()), Some(after(139) + timeouts.heartbeat() * 2));
    assert_eq!(link.next_deadline(true, &Timeouts::default()), None, "nobody waits for it");
    assert!(leads(&mut link, 10, S1, 1));
    assert_eq!(link.servers.next_probe(None), None, "a leader is known");
    assert_eq!(link.next_deadline(false, &Timeouts::default()), None);
}

#[test]
fn the_preferred_server_campaigns_at_once_and_the_others_when_that_did_not_help() {
    let timeouts = Timeouts::default();
    let mut link = three();
    link.servers.hint = S2;
    let campaign = |at| [S1, S2, S3].map(|s| link.servers.may_campaign(at, s, &timeouts));
    assert_eq!(campaign(after(299)), [false, true, false]);
    assert_eq!(campaign(after(300)), [true, true, true]);
}

/// T8: *no quorum* needs two election timeouts of asking, in which every server is disconnected,
/// silent for long or without a majority; or an endless search.
#[test]
fn a_search_ends_when_no_server_has_anything_to_hope_for() {
    let timeouts = Timeouts::default();
    let lacks = |link: &ShardLink, millis| link.servers.has_search_failed(after(millis), &timeouts);
    let mut link = three();
    link.set_connected(S1, false);
    assert!(!lacks(&link, 600), "two were not heard yet, which takes longer");
    link.servers.probe_refused(after(590), S2, &ServerRefusal::NoQuorum);
    assert!(!lacks(&link, 600));
    link.servers.probe_refused(after(590), S3, &ServerRefusal::NoQuorum);
    assert!(!lacks(&link, 599) && lacks(&link, 600));
    link.servers.probe_refused(after(600), S3, &ServerRefusal::NotLeader(None));
    assert!(!lacks(&link, 600) && !lacks(&link, 2099), "S3 hears a majority");
    assert!(lacks(&link, 2100), "but was silent since");
    // Silence from the beginning is measured from the start of the search.
    let silent = three();
    assert!(!lacks(&silent, 1499) && lacks(&silent, 1500));
    // These servers keep reporting that a leader will be elected.
    let mut endless = three();
    for server in [S1, S2, S3] {
        endless.servers.probe_refused(after(8990), server, &ServerRefusal::NotLeader(None));
    }
    assert!(!lacks(&endless, 8999) && lacks(&endless, 9000));
    assert!(leads(&mut endless, 10, S1, 1));
    assert!(!lacks(&endless, 9999), "there is one");
}

#[test]
fn another_server_campaigns_at_once_if_the_preferred_one_is_said_to_be_down() {
    let timeouts = Timeouts::default();
    let mut link = three();
    let mut campaign = |absent: &[NodeId]| {
        link.servers.note_absent(absent);
        [S1, S2, S3].map(|s| link.servers.may_campaign(START, s, &timeouts))
    };
    assert_eq!(campaign(&[S1]), [false, false, true]);
    assert_eq!(campaign(&[S3]), [true, false, false]);
}

#[test]
fn a_search_ends_at_once_if_it_is_lookup_consistent_that_a_majority_is_down() {
    let lacks = |absent: &[NodeId], unconnected: &[NodeId], refusing: &[NodeId]| {
        let mut link = three();
        link.servers.note_absent(absent);
        for server in unconnected {
            link.set_connected(*server, false);
        }
        for server in refusing {
            link.servers.probe_refused(START, *server, &ServerRefusal::NoQuorum);
        }
        link.servers.has_search_failed(START, &Timeouts::default())
    };
    assert!(lacks(&[S2, S3], &[S2, S3], &[S1]));
    assert!(!lacks(&[S2, S3], &[S2, S3], &[]), "S1 may be a leader that awaits its confirmation");
    assert!(!lacks(&[S2, S3], &[S3], &[S1, S2]), "S2 is up after all");
    assert!(!lacks(&[S3, NodeId(4)], &[S3], &[S1, S2]), "two of three are a majority");
}

#[test]
fn a_link_wakes_for_whatever_comes_first() {
    let mut link = three();
    assert!(leads(&mut link, 10, S1, 1));
    let sent = |deadline| SentRequest {
        to: S1,
        deadline,
        sent_at: START,
        tasks: vec![].into(),
        marks: 0,
        blocks: vec![],
    };
    let due = |link: &ShardLink| link.next_deadline(false, &Timeouts::default());
    link.record_sent_read(12, sent(after(900)));
    assert_eq!(due(&link), Some(after(300)), "Q12: whether the leader of a read still leads");
    link.record_sent(10, sent(after(70)));
    link.record_sent(11, sent(after(80)));
    assert_eq!(due(&link), Some(after(70)));
    link.outcomes_due = Some(after(50));
    assert_eq!(due(&link), Some(after(50)));
    link.backoff_until = after(55);
    assert_eq!(due(&link), Some(after(55)), "outcomes wait for a busy server, too");
    assert_eq!(link.lost_requests(after(70), None), [10]);
    assert_eq!(link.lost_requests(after(950), None), [10, 11, 12]);
    assert_eq!(
        (link.lost_requests(START, Some(S1)), link.lost_requests(START, Some(S2))),
        (vec![10, 11, 12], vec![])
    );
}

/// T8: a gateway has nothing to ask of S2 after its vote, and the connection closes. A second later
/// S1 votes, and S2 is needed for the outcome. Without this, the gateway counts that second as
/// silence of S2, which nobody had asked, and refuses transfers to a healthy shard.
#[test]
fn the_silence_of_servers_that_nobody_asked_means_nothing() {
    let timeouts = Timeouts::default();
    let mut world = World::new(Coordinator::hosted(TOPOLOGY, TOPOLOGY.unmoved(), timeouts, START));
    let open = world.turn([submit(1, 1, 3)]);
    let opened = BlockResult::Opened(Session::new(ShardId(1), 1));
    let sent = world.turn([done(&open.send, S1, vec![opened])]);
    world.turn([done(&sent.send, S2, vec![one(TxnStatus::Yes)])]);
    world.turn([LinkEvent::Disconnected(S2).into()]);
    let vote = done(&sent.send, S1, vec![one(TxnStatus::Yes)]);
    let out = world.later(timeouts.election() * 3, [vote, submit(2, 3, 4)]);
    assert!(!out.events.contains(&CoordinatorEvent::NoQuorum { shard: ShardId(2) }));
    assert_eq!(out.answers.iter().map(|answer| answer.tag).collect::<Vec<_>>(), [1]);
    let out = world.turn([LinkEvent::Connected(S2).into()]);
    assert_eq!(kinds(&out.send, S2), ["outcome", "transfers"]);
}

/// A leader of wire version 19 serves at any level, and would misread some of our requests.
#[test]
fn a_leader_below_the_serving_level_gets_no_request() {
    let mut world = World::client();
    world.level = SERVING_LEVEL - 1;
    world.turn([LinkEvent::Disconnected(S1).into(), LinkEvent::Connected(S1).into()]);
    let read = Input::Submit { tag: 2, op: Op::Read(AccountId(1), Detail::Balance) };
    assert_eq!(world.turn([submit(1, 1, 2), read]).send, [], "P8");

    world.level = SERVING_LEVEL;
    assert_eq!(world.later(Timeouts::default().heartbeat() * 2, []).send.len(), 2);
}

/// A server that joins gets a number beyond those of all clusters.
#[test]
fn advice_about_an_unknown_server_is_ignored() {
    let topology = Topology::default();
    let mut coordinator = Coordinator::new(topology, topology.unmoved(), Timeouts::default(), START);
    let joined = NodeId(topology.roster().last_server().0 + 1);

    for input in [Input::Hint(joined), Input::AssumeLeader(joined)] {
        coordinator.step(START, input, &mut Output::default());
    }
    assert!(
        coordinator.driver.links.iter().all(|link| link.leader().is_none() && link.servers.hint != joined)
    );
}
