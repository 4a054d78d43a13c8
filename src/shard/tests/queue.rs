//! Tests the queue of requests that wait for a slot at a leader, and its limit.

use super::*;
use crate::paxos::message::Learner;

fn transfers(request: u64, count: u32) -> Input {
    let range = TxnRange { session: Session::new(ShardId(2), 1), first: request * 1000, count };
    let transfer = Transfer { from: AccountId(1), to: AccountId(2), amount: 1 };
    let mut blocks = Vec::new();
    command::put_transfers(&mut blocks, range, &vec![transfer; count as usize]);
    let request = ShardRequest::Submit { request, blocks: Value::from_slice(&blocks) };
    Input::Request { client: ClientId(1), request }
}

/// A slot stays open because S2 has no disk space, and S3 has lost its disk. Once per timeout, the
/// leader retries the proposal to readmit S3, and the proposal of new rules. If duplicates were
/// queued, they would fill the queue, and clients would get *busy*.
#[test]
fn blocks_of_the_leader_wait_only_once() {
    let (mut shard, mut now) = leader_at_level_0();
    let ballot = Ballot::new(1, S1);
    let decided = Slot::ZERO;
    for _ in 0..20 {
        now = now + Timeouts::default().election() / 2;
        let accepted = Accepted { ballot, position: Slot::ZERO, incarnation: DISK };
        turn(&mut shard, now, from_s2(Message::Accepted(accepted)));
        let learner = Learner { ballot, decided, incarnation: Incarnation(7) };
        turn(&mut shard, now, Input::Peer { from: NodeId(3), message: Message::Learner(learner).into() });
    }
    assert!(shard.replica().is_leader() && shard.bank().applied() == Slot::ZERO);
    assert_eq!((shard.queue().0, shard.replica().entry(Slot(2))), (1, None));
}

/// P7: the leader's own block waits until the open slot is decided, which needs a majority.
#[test]
fn a_leader_that_is_cut_off_proposes_a_transfer_behind_its_own_blocks() {
    let (mut shard, now) = leader_of_three();
    turn(&mut shard, now, Input::Grow { total: 100 });
    turn(&mut shard, now, Input::Grow { total: 200 });
    let open = shard.replica().position();
    assert!(open > shard.replica().decided() && shard.queue().0 > 0);

    turn(&mut shard, now, Input::Direct(Some(Default::default())));
    turn(&mut shard, now, transfers(1, 1));
    assert_eq!(shard.replica().position(), open.next());
}

/// T3: a coordinator sends a large request that begins with outcomes, then a small one with the
/// next transfer from the same account. If only the small one fits, the transfer meets a lock that
/// the outcomes would have freed.
#[test]
fn a_full_queue_also_refuses_small_requests() {
    let (shard, now) = alone();
    let mut shard = shard.with_limits(Limits { queue_bytes: 3000, ..Limits::default() });
    let mut out = Output::default();
    for (request, count) in [(1, 100), (2, 100), (3, 1)] {
        shard.step(now, transfers(request, count), &mut out);
    }
    let refused = out.replies.iter().map(|(_, response)| response.number());
    assert_eq!(refused.collect::<Vec<_>>(), [3]);
}
