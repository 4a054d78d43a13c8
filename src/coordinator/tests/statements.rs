//! Requests for statements, of which a leader reads one after the other.

use super::*;
use crate::base::config::rules::HIGHEST_LEVEL;

fn asked(out: &Output) -> Vec<u64> {
    let statements = out.send.iter().filter_map(|(_, request)| match request {
        ShardRequest::Statement { request, .. } => Some(*request),
        _ => None,
    });
    statements.collect()
}

/// A new bank elects its leaders first, and changes its rules a moment later.
#[test]
fn a_statement_waits_for_new_rules() {
    let mut world = World::client();
    let out = world.turn([Input::Submit { tag: 1, op: Op::History(AccountId(1), 10) }]);
    assert_eq!((&out.answers[..], asked(&out).len()), (&[][..], 0));
    let out = world.later(Timeouts::default().election(), []);
    assert_eq!((&out.answers[..], asked(&out).len()), (&[][..], 0));
    world.coordinator.driver.links[0].level.reported(0, HIGHEST_LEVEL);
    assert_eq!(asked(&world.turn([])).len(), 1);
}

#[test]
fn a_statement_is_refused_if_the_rules_stay_old() {
    let mut world = World::client();
    world.turn([Input::Submit { tag: 1, op: Op::History(AccountId(1), 10) }]);
    let heartbeat = Timeouts::default().heartbeat();
    let patience = Timeouts::default().read();
    let answers = loop {
        assert_eq!(world.coordinator.next_deadline(), Some(world.now + heartbeat));
        let out = world.later(heartbeat, []);
        if !out.answers.is_empty() {
            break out.answers;
        }
        assert!(world.now.since(START) < patience);
    };
    assert_eq!(
        (&answers[0].outcome, world.now.since(START)),
        (&Outcome::Unserved(Unserved::Unsupported), patience)
    );
}

#[test]
fn a_leader_gets_a_few_at_a_time() {
    let mut world = World::client();
    for link in world.coordinator.driver.links.iter_mut() {
        link.level.reported(0, HIGHEST_LEVEL);
    }
    let op = Op::History(AccountId(1), 10);
    let out = world.turn((0..40).map(|tag| Input::Submit { tag, op: op.clone() }));
    let first = asked(&out);
    assert_eq!(first.len(), 2, "Q3: the others wait for locks without a place");
    let reads = out.send.iter().filter(|(_, request)| matches!(request, ShardRequest::Read { .. }));
    let balances = reads.map(|(_, read)| ShardResponse::Balance {
        request: read.number(),
        balance: Ok(1),
        reserved: None,
    });
    assert_eq!(
        asked(&world.turn(balances.map(|response| LinkEvent::Response { from: S1, response }.into()))).len(),
        2
    );
    let response = ShardResponse::Statement { request: first[0], statement: Statement::default() };
    let out = world.turn([LinkEvent::Response { from: S1, response }.into()]);
    assert_eq!((out.answers.len(), asked(&out).len()), (1, 1));
}
