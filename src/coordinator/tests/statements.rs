//! Requests for statements, of which a leader reads one after the other.

use super::*;

fn asked(out: &Output) -> Vec<u64> {
    let statements = out.send.iter().filter_map(|(_, request)| match request {
        ShardRequest::Statement { request, .. } => Some(*request),
        _ => None,
    });
    statements.collect()
}

#[test]
fn a_leader_gets_a_few_at_a_time() {
    let mut world = World::client();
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
