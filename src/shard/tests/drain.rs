//! Tests reads of accounts on which transactions are in progress (T6). While such reads wait, the
//! leader *drains* the account: it withholds its votes on new transactions.

use std::collections::BTreeMap;

use super::*;
use crate::bank::TxnStatus;
use crate::base::config::Locks;
use crate::coordinator::Detail;

const SESSION: Session = Session(2 << 48 | 1);

/// The blocks of a request that prepares a payment from account 3, which is in the other shard.
fn prepare(seq: u64, to: u64) -> Value {
    let mut blocks = Vec::new();
    let transfer = Transfer { from: AccountId(3), to: AccountId(to), amount: 1 };
    let range = TxnRange { session: SESSION, first: seq, count: 1 };
    command::put_prepare(&mut blocks, range, [ShardId(1), ShardId(2)], &[transfer]);
    Value(blocks.into())
}

fn commit(seq: u64) -> Value {
    let mut blocks = Vec::new();
    command::put_outcome(&mut blocks, TxnRange { session: SESSION, first: seq, count: 1 }, &[1]);
    Value(blocks.into())
}

fn submit(request: u64, blocks: Value) -> Input {
    Input::Request { client: ClientId(1), request: ShardRequest::Submit { request, blocks } }
}

fn read(request: u64, account: u64) -> Input {
    let request = ShardRequest::Read { request, account: AccountId(account), detail: Detail::Balance };
    Input::Request { client: ClientId(2), request }
}

/// Returns the replies by request number: a balance as `Ok`, and the status of a vote or an outcome
/// as `Err`.
fn answers(out: &Output) -> Vec<(u64, Result<u64, TxnStatus>)> {
    let answer = |(_, response): &(ClientId, ShardResponse)| match response {
        ShardResponse::Balance { request, balance, reserved: None } => {
            (*request, Ok(balance.expect("a balance")))
        }
        ShardResponse::Done { request, results } => {
            (*request, Err(results[0].unpack().expect("a status for each transaction")[0]))
        }
        other => panic!("{other:?}"),
    };
    out.replies.iter().map(answer).collect()
}

/// A shard of one server with shared locks.
fn shared() -> (Shard, Time) {
    let (mut shard, now) = alone();
    turn(&mut shard, now, Input::Timer { random: 1 });
    assert_eq!(shard.bank().rules().locks, Locks::Shared);
    (shard, now)
}

/// Without a drain, a busy account always has a payment in progress, and can never be read.
#[test]
fn votes_wait_until_a_read_is_answered() {
    let (mut shard, now) = shared();
    assert_eq!(answers(&turn(&mut shard, now, submit(1, prepare(1, 1)))), [(1, Err(TxnStatus::Yes))]);
    let out = turn(&mut shard, now, read(2, 1));
    assert!(out.replies.is_empty() && out.events.contains(&Event::Draining { accounts: 1 }));
    assert_eq!(answers(&turn(&mut shard, now, submit(3, prepare(2, 1)))), []);
    assert_eq!(shard.bank().locks().len(), 2, "only the answer is kept back");
    assert_eq!(answers(&turn(&mut shard, now, submit(4, prepare(3, 2)))), [(4, Err(TxnStatus::Yes))]);
    let out = turn(&mut shard, now, submit(5, commit(1)));
    // The balance includes the first payment but not the second one, which cannot have committed.
    assert_eq!(answers(&out), [(5, Err(TxnStatus::Done)), (2, Ok(11)), (3, Err(TxnStatus::Yes))]);
}

/// A coordinator sends an outcome together with the next prepare.
#[test]
fn an_awaited_outcome_takes_effect_although_its_response_is_withheld() {
    let (mut shard, now) = shared();
    turn(&mut shard, now, submit(1, prepare(1, 1)));
    turn(&mut shard, now, read(2, 1));
    let both = Value([&commit(1).0[..], &prepare(2, 1).0[..]].concat().into());
    let out = turn(&mut shard, now, submit(3, both));
    assert_eq!(answers(&out), [(2, Ok(11)), (3, Err(TxnStatus::Done))]);
}

/// The recoverers of other shards query a vote with fences and status requests. If one received the
/// vote, it could commit a transaction that is missing from the next balance.
#[test]
fn no_request_reveals_a_withheld_vote() {
    let (mut shard, now) = shared();
    turn(&mut shard, now, submit(1, prepare(1, 1)));
    turn(&mut shard, now, read(2, 1));
    turn(&mut shard, now, submit(3, prepare(2, 1)));
    let mut fence = Vec::new();
    command::put_fence(&mut fence, TxnRange { session: SESSION, first: 2, count: 1 });
    assert_eq!(answers(&turn(&mut shard, now, submit(4, Value(fence.into())))), []);
    let id = TxnId { session: SESSION, seq: 2 };
    let question = ShardRequest::Status { request: 5, id };
    assert_eq!(turn(&mut shard, now, Input::Request { client: ClientId(3), request: question }).replies, []);
    // The first vote was already sent, so a retry of its prepare need not wait.
    assert_eq!(answers(&turn(&mut shard, now, submit(6, prepare(1, 1)))), [(6, Err(TxnStatus::Yes))]);
    let replies = turn(&mut shard, now, submit(7, commit(1))).replies;
    assert_eq!(replies.iter().map(|(_, response)| response.number()).collect::<Vec<_>>(), [7, 2, 3, 4, 5]);
}

/// The other participant may have no majority. Payments to a merchant must not wait for it.
#[test]
fn a_drain_times_out_only_once_for_the_same_transaction() {
    let (mut shard, now) = shared();
    turn(&mut shard, now, submit(1, prepare(1, 1)));
    turn(&mut shard, now, read(2, 1));
    turn(&mut shard, now, submit(3, prepare(2, 1)));
    let later = now + Duration::from_millis(100);
    assert!(shard.next_deadline() <= later);
    assert_eq!(answers(&turn(&mut shard, later, Input::Timer { random: 1 })), [(3, Err(TxnStatus::Yes))]);
    // After the backoff, the same transaction still locks the account.
    let later = later + Duration::from_millis(100);
    assert_eq!(answers(&turn(&mut shard, later, submit(4, prepare(3, 1)))), [(4, Err(TxnStatus::Yes))]);
    // The other transactions do not prevent a new drain, because the last one did not wait for
    // them.
    let out = turn(&mut shard, later, submit(5, commit(1)));
    assert!(out.events.contains(&Event::Draining { accounts: 1 }), "{out:?}");
    assert_eq!(answers(&turn(&mut shard, later, submit(6, commit(2)))), [(6, Err(TxnStatus::Done))]);
    let out = turn(&mut shard, later, submit(7, commit(3)));
    assert_eq!(answers(&out), [(7, Err(TxnStatus::Done)), (2, Ok(13))]);
}

/// T8: all waiting requests are answered when the server stops leading.
#[test]
fn a_server_that_leaves_keeps_nothing_back() {
    let (mut shard, now) = shared();
    turn(&mut shard, now, submit(1, prepare(1, 1)));
    turn(&mut shard, now, read(2, 1));
    turn(&mut shard, now, submit(3, prepare(2, 1)));
    let mut out = turn(&mut shard, now, Input::Leave);
    out.replies.extend(turn(&mut shard, now, Input::Timer { random: 1 }).replies);
    let numbers: Vec<u64> = out.replies.iter().map(|(_, response)| response.number()).collect();
    assert_eq!(numbers, [2, 3], "{out:?}");
    assert!(shard.may_stop(now));
}

/// If several drains could withhold the same vote, reads of two busy accounts could alternate, and
/// a payment to both would wait forever.
#[test]
fn a_vote_is_kept_back_by_one_drain() {
    let (mut shard, now) = shared();
    turn(&mut shard, now, submit(1, prepare(1, 1)));
    turn(&mut shard, now, submit(2, prepare(2, 2)));
    turn(&mut shard, now, read(3, 1));
    let both = Value([&prepare(3, 1).0[..], &prepare(4, 2).0[..]].concat().into());
    assert!(turn(&mut shard, now, submit(4, both)).replies.is_empty());
    // A vote on account 2 is withheld too, so this read must not prolong the drain.
    assert!(turn(&mut shard, now, read(5, 2)).replies.is_empty());
    let out = turn(&mut shard, now, submit(6, commit(1)));
    assert_eq!(answers(&out), [(6, Err(TxnStatus::Done)), (3, Ok(11)), (4, Err(TxnStatus::Yes))]);
    assert!(out.events.contains(&Event::Draining { accounts: 1 }), "the next one begins");
    assert_eq!(answers(&turn(&mut shard, now, submit(7, commit(2)))), [(7, Err(TxnStatus::Done))]);
    assert_eq!(
        answers(&turn(&mut shard, now, submit(8, commit(4)))),
        [(8, Err(TxnStatus::Done)), (5, Ok(12))]
    );
}

/// The slots of an election may hold a prepare on which an earlier leader has sent its vote, so the
/// transaction may have committed.
#[test]
fn a_new_leader_drains_nothing_before_the_slots_of_its_election_are_decided() {
    let earlier = Ballot::new(0, S2);
    let both = Value([&commit(1).0[..], &prepare(2, 1).0[..]].concat().into());
    let (mut shard, now) = leader_with(vec![(earlier, prepare(1, 1)), (earlier, both)]);
    decide(&mut shard, now, 1);
    assert_eq!(shard.bank().locks().len(), 1);
    assert_eq!(turn(&mut shard, now, read(1, 1)).events, []);
    let out = decide(&mut shard, now, 2);
    assert!(out.events.contains(&Event::Draining { accounts: 1 }));
    assert_eq!(confirm(&mut shard, now, 100, 2).replies, [], "the second transaction may have committed");
    turn(&mut shard, now, submit(2, commit(2)));
    assert_eq!(answers(&decide(&mut shard, now, 3)), [(2, Err(TxnStatus::Done)), (1, Ok(12))]);
}

/// A leader of three servers, whose first slot holds a payment to account 1.
fn leader_with_a_lock() -> (Shard, Time) {
    let (mut shard, now) = leader_with(vec![(Ballot::new(0, S2), prepare(1, 1))]);
    decide(&mut shard, now, 1);
    (shard, now)
}

/// The second vote has not been sent when the read arrives, so the read need not wait for its
/// outcome.
#[test]
fn a_drain_keeps_back_the_votes_of_the_turn_in_which_its_read_arrives() {
    for inputs in [vec![read(2, 1), accepted_by_s2(2)], vec![accepted_by_s2(2), read(2, 1)]] {
        let (mut shard, now) = leader_with_a_lock();
        turn(&mut shard, now, submit(1, prepare(2, 1)));
        assert_eq!(answers(&turn_of_many(&mut shard, now, inputs)), []);
        confirm(&mut shard, now, 100, 2);
        turn(&mut shard, now, submit(3, commit(1)));
        let out = decide(&mut shard, now, 3);
        assert_eq!(answers(&out), [(3, Err(TxnStatus::Done)), (2, Ok(11)), (1, Err(TxnStatus::Yes))]);
    }
}

#[test]
fn a_read_whose_client_is_gone_keeps_no_vote_back() {
    let (mut shard, now) = leader_with_a_lock();
    turn(&mut shard, now, submit(1, prepare(2, 1)));
    let inputs = vec![read(2, 1), accepted_by_s2(2), Input::ClientGone(ClientId(2))];
    let out = turn_of_many(&mut shard, now, inputs);
    assert!(out.events.contains(&Event::Draining { accounts: 1 }));
    assert_eq!(answers(&out), [(1, Err(TxnStatus::Yes))]);
}

/// The read of account 2 arrives during the backoff after a drain that timed out.
#[test]
fn a_new_read_begins_its_drain_together_with_those_that_wait() {
    let (mut shard, now) = shared();
    turn(&mut shard, now, submit(1, prepare(1, 1)));
    turn(&mut shard, now, submit(2, prepare(2, 2)));
    turn(&mut shard, now, read(3, 1));
    let later = now + Duration::from_millis(100);
    turn(&mut shard, later, Input::Timer { random: u64::MAX / 3 });
    turn(&mut shard, later, submit(4, prepare(3, 1)));
    turn(&mut shard, later, submit(5, commit(1)));
    assert_eq!(turn(&mut shard, later, read(6, 2)).events, [Event::ReadWaits { account: AccountId(2) }]);
    let out = turn(&mut shard, later + Duration::from_millis(100), read(7, 1));
    assert!(out.events.contains(&Event::Draining { accounts: 2 }), "{out:?}");
}

/// A payment arrives in each millisecond, and its outcome 20 ms after its vote was sent. The leader
/// has never seen a transaction take so long, and all that it sees now are delayed by a drain.
#[test]
fn drains_grow_until_slow_payments_fit_into_one() {
    let (mut shard, start) = shared();
    let mut outcomes = BTreeMap::<u64, Vec<u64>>::new();
    for ms in 1..200 {
        let mut inputs = vec![submit(ms, prepare(ms, 1))];
        inputs.extend((ms == 2).then(|| read(0, 1)));
        inputs.extend(outcomes.remove(&ms).into_iter().flatten().map(|seq| submit(0, commit(seq))));
        for input in inputs {
            for (seq, answer) in answers(&turn(&mut shard, start + Duration::from_millis(ms), input)) {
                match answer {
                    Ok(balance) => return assert_eq!(Some(balance), shard.bank().balance(AccountId(1))),
                    Err(TxnStatus::Yes) => outcomes.entry(ms + 20).or_default().push(seq),
                    Err(status) => assert_eq!(status, TxnStatus::Done),
                }
            }
        }
    }
    panic!("the read still waits");
}

#[test]
fn a_leader_forgets_timed_out_drains_whose_transactions_have_ended() {
    let (mut shard, mut now) = shared();
    for account in [1, 2] {
        turn(&mut shard, now, submit(1, prepare(account, account)));
        turn(&mut shard, now, read(2, account));
        now = now + Duration::from_millis(100);
        turn(&mut shard, now, Input::Timer { random: 1 });
        assert_eq!(shard.reads.drain().timed_out_accounts(), [AccountId(account)]);
        turn(&mut shard, now, submit(3, commit(account)));
        assert!(shard.reads.drain().watches_nothing());
        now = now + Duration::from_millis(100);
    }
}

/// A transaction of two payments to account 1.
fn two_payments(seq: u64) -> Value {
    let id = TxnId { session: SESSION, seq };
    let mut blocks = Vec::new();
    let transfers = [3, 4].map(|from| Transfer { from: AccountId(from), to: AccountId(1), amount: 1 });
    command::put_transaction(&mut blocks, id, &[ShardId(1), ShardId(2)], &transfers, None, None);
    Value(blocks.into())
}

/// A drain counts transactions. If it counted a later one twice, or still counted it after its
/// abort, it would overlook the transaction that it waits for.
#[test]
fn later_transactions_do_not_hide_an_earlier_one() {
    let (mut shard, now) = shared();
    turn(&mut shard, now, submit(1, two_payments(1)));
    turn(&mut shard, now, read(2, 1));
    assert_eq!(answers(&turn(&mut shard, now, submit(3, two_payments(2)))), []);
    let mut abort = Vec::new();
    command::put_outcome(&mut abort, TxnRange { session: SESSION, first: 2, count: 1 }, &[0]);
    assert_eq!(answers(&turn(&mut shard, now, submit(4, Value(abort.into())))), [(4, Err(TxnStatus::Done))]);
    assert_eq!(answers(&turn(&mut shard, now, submit(5, two_payments(3)))), []);
    let out = turn(&mut shard, now, submit(6, commit(1)));
    assert_eq!(answers(&out)[..2], [(6, Err(TxnStatus::Done)), (2, Ok(12))]);
    assert!(shard.reads.drain().watches_nothing());
}

/// A pipeline pays 1 into the account and passes it on, so the balance is never below 10.
#[test]
fn a_read_sees_no_transfer_without_its_predecessor() {
    let in_and_out = |seq: u64| {
        let mut blocks = prepare(seq, 1).0.to_vec();
        let range = TxnRange { session: SESSION, first: seq + 1, count: 1 };
        let guards = &[command::Guard::new(0, 1)];
        command::GuardBlock {
            range,
            needs_success: false,
            needs_outcome: false,
            accepts_aborted: false,
            not_before: 0,
            guards,
        }
        .put(&mut blocks);
        command::put_transfers(
            &mut blocks,
            range,
            &[Transfer { from: AccountId(1), to: AccountId(2), amount: 1 }],
        );
        Value(blocks.into())
    };
    let (mut shard, now) = shared();
    turn(&mut shard, now, submit(1, in_and_out(1)));
    turn(&mut shard, now, read(2, 1));
    assert_eq!(answers(&turn(&mut shard, now, submit(3, in_and_out(3)))), [(3, Err(TxnStatus::Yes))]);
    assert_eq!(answers(&turn(&mut shard, now, submit(4, commit(1)))), [(4, Err(TxnStatus::Done))], "O2");
    // The pipeline cannot keep the read waiting forever.
    assert_eq!(answers(&turn(&mut shard, now, submit(5, in_and_out(5)))), []);
    let out = turn(&mut shard, now, submit(6, commit(3)));
    assert_eq!(answers(&out), [(6, Err(TxnStatus::Done)), (2, Ok(10)), (5, Err(TxnStatus::Yes))]);
}

/// As above, but with a refused transfer between the two.
#[test]
fn a_refusal_hides_no_predecessor_from_a_read() {
    let (mut shard, now) = shared();
    turn(&mut shard, now, submit(1, prepare(1, 1)));
    turn(&mut shard, now, read(2, 1));
    let mut blocks = prepare(2, 1).0.to_vec();
    let range = TxnRange { session: SESSION, first: 3, count: 2 };
    let guards = &[0, 1].map(|index| command::Guard::new(index, 1));
    command::GuardBlock {
        range,
        needs_success: false,
        needs_outcome: false,
        accepts_aborted: false,
        not_before: 0,
        guards,
    }
    .put(&mut blocks);
    let transfers = [999, 1].map(|amount| Transfer { from: AccountId(1), to: AccountId(2), amount });
    command::put_transfers(&mut blocks, range, &transfers);
    turn(&mut shard, now, submit(3, Value(blocks.into())));
    assert_eq!(answers(&turn(&mut shard, now, submit(4, commit(1)))), [(4, Err(TxnStatus::Done))], "O2");
    assert_eq!(
        answers(&turn(&mut shard, now, submit(5, commit(2)))),
        [(5, Err(TxnStatus::Done)), (2, Ok(11))]
    );
}

/// The lock's participants are the first two shards.
#[test]
fn a_read_waits_longer_only_if_a_participant_of_a_lock_is_slow() {
    for (slow_shard, gives_up) in [(2, false), (3, true)] {
        let (mut shard, now) = shared();
        let slow_server = shard.settings.roster.servers_of(ShardId(slow_shard)).next().expect("a server");
        turn(&mut shard, now, slow::stall_of(slow_server, 6000));
        turn(&mut shard, now, submit(1, prepare(1, 1)));
        turn(&mut shard, now, read(2, 1));

        let out = turn(&mut shard, now + Timeouts::default().read(), Input::Timer { random: 1 });
        assert_eq!(out.replies.iter().any(|(_, reply)| reply.number() == 2), gives_up, "P6");
    }
}
