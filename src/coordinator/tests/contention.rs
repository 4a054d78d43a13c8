//! Transfers that meet others in progress.

use super::answers::outcomes;
use super::*;

fn contended(sent: &[(NodeId, ShardRequest)]) -> Vec<Input> {
    vec![
        done(sent, S1, vec![one(TxnStatus::Done), one(TxnStatus::Contended)]),
        done(sent, S2, vec![one(TxnStatus::Done), one(TxnStatus::Yes)]),
    ]
}

/// Without this, a merchant that pays while payments arrive is refused although the money is there
/// a moment later.
#[test]
fn what_others_in_progress_prevent_is_repeated_under_another_id() {
    let mut world = World::client();
    let first = world.turn([submit(1, 1, 3)]);
    let out = world.turn(contended(&first.send));
    assert_eq!((outcomes(&out), out.events), (vec![], vec![CoordinatorEvent::Repeating { transfers: 1 }]));
    let again = world.later(Duration::from_millis(3), []);
    // Both shards receive the outcome of the first transaction before the prepare of the second
    // one.
    let (_, blocks) = frame(&again.send, S2);
    let blocks: Vec<Command<'_>> = command::blocks(&blocks.0).map(|block| block.expect("its own")).collect();
    assert!(matches!(&blocks[0], Command::Outcome { range, commits: [0], .. } if range.first == 2));
    assert!(matches!(&blocks[1], Command::Prepare { range, .. } if range.first == 3));
}

#[test]
fn a_repetition_ends_with_an_answer() {
    let mut world = World::client();
    let mut out = world.turn([submit(1, 1, 2)]);
    let mut attempts = 0;
    while outcomes(&out).is_empty() {
        attempts += 1;
        let sent = std::mem::take(&mut out.send);
        let marks = kinds(&sent, S1).len() - 1;
        let mut results = vec![one(TxnStatus::Done); marks];
        results.push(one(TxnStatus::Contended));
        out = world.turn([done(&sent, S1, results)]);
        if outcomes(&out).is_empty() {
            out = world.later(Duration::from_millis(64), []);
        }
    }
    assert!(attempts > 1);
    let retries = out.answers[0].retries;
    assert_eq!((retries.count, retries.paused().as_millis()), (attempts - 1, u128::from(attempts - 1) * 64));
    assert_eq!(outcomes(&out), [(1, Outcome::Write(WriteOutcome::Aborted(Reason::LockContention)))]);
    assert_eq!(world.coordinator.next_deadline(), None);
}

#[test]
fn a_transfer_that_a_recovery_has_fenced_is_retried_only_at_live_shards() {
    let after_fence = |live: &[u16]| {
        let mut world = World::client();
        let first =
            world.turn([Input::LiveShards(live.iter().copied().map(ShardId).collect()), submit(1, 1, 3)]);
        world.turn([
            done(&first.send, S1, vec![one(TxnStatus::Done), one(TxnStatus::Yes)]),
            done(&first.send, S2, vec![one(TxnStatus::Done), one(TxnStatus::Aborted(Reason::NoQuorum))]),
        ])
    };
    assert_eq!(outcomes(&after_fence(&[1])), [(1, Outcome::Write(WriteOutcome::Aborted(Reason::NoQuorum)))]);
    let retried = after_fence(&[1, 2]);
    assert!(retried.answers.is_empty() && kinds(&retried.send, S2).contains(&"prepare"), "{retried:?}");
}
