//! Tests that a leader charges its slots for their work (Q6), and that a follower whose journal is
//! behind takes none (J2).

use super::wall_clock::{TODAY, account_in, clock, submit};
use super::*;
use crate::bank::command::named::work::EXPIRY_WORK;
use crate::base::config::limits::TURN_WORK;
use crate::ledger::{Amount, Limit, Metadata, Request, Stamp};
use crate::paxos::message::Accept;

/// Submits `requests` in one block, from the sequence number `first` on.
fn block(first: u64, requests: &[Request]) -> Input {
    let range = TxnRange { session: Session::new(ShardId(2), 1), first, count: requests.len() as u32 };
    let put_entries = |out: &mut Vec<u8>| {
        for request in requests {
            command::put_entry(out, request, "", |_| true);
        }
    };
    submit(first, |out| command::put_ledger(out, range, &[ShardId(1)], put_entries))
}

/// Runs a turn at the wall time `wall`, and returns the number of entries in each open slot.
fn open_entries(shard: &mut Shard, now: Time, wall: u64, inputs: Vec<Input>) -> Vec<usize> {
    turn_of_many(shard, now, [clock(S1, wall), clock(S2, wall)].into_iter().chain(inputs).collect());
    let open = (shard.replica().decided().0 + 1..).map_while(|slot| shard.replica().entry(Slot(slot)));
    open.map(|(_, value)| command::check(&value.0).expect("a valid slot").entries).collect()
}

#[test]
fn small_edits_fill_a_slot_and_the_window_by_their_work() {
    let edits = vec![Request::edit_metadata(&account_in(ShardId(1))).metadata("a", "b"); 10];
    let per_slot = limits::VALUE_BYTES / Metadata::MAX_BYTES;
    let per_turn = TURN_WORK / Metadata::MAX_BYTES;
    let (mut shard, now) = leader_of_three();

    let inputs = (0..per_turn as u64 / 5).map(|n| block(1 + 10 * n, &edits)).collect();
    let open = open_entries(&mut shard, now, TODAY, inputs);
    assert!(open.iter().all(|entries| (per_slot / 2..=per_slot).contains(entries)), "Q6: {open:?}");
    assert!((per_turn / 2..=per_turn).contains(&open.iter().sum()), "Q6: {open:?}");

    let waiting = shard.queue().0;
    decide(&mut shard, now, 2);
    assert!(shard.queue().0 < waiting);
}

#[test]
fn each_slot_is_charged_for_the_overdue_reservations_that_it_may_end() {
    const HOLDS: u64 = 1000;
    let account = account_in(ShardId(1));
    let hold = |key: u64| {
        Request::hold(&key.to_string(), &account, &account.world(), Amount(1), Duration::from_secs(1))
    };
    let mut requests = vec![Request::open(&account, Limit::NONE)];
    requests.extend((0..HOLDS).map(hold));
    let (mut shard, now) = leader_of_three();
    open_entries(&mut shard, now, TODAY, vec![block(1, &requests)]);
    decide(&mut shard, now, 1);

    let payment = |n: u64| block(n, &[Request::deposit(&n.to_string(), &account, Amount(1))]);
    assert_eq!(open_entries(&mut shard, now, TODAY, (2000..2003).map(payment).collect()), [3]);
    decide(&mut shard, now, 2);

    let later = now + Duration::from_millis(100);
    let mut open = Vec::new();
    for n in 3000..3000 + limits::WINDOW_SLOTS {
        open = open_entries(&mut shard, later, TODAY + 2_000_000_000, vec![payment(n)]);
    }
    assert_eq!(open.len(), TURN_WORK.div_ceil(HOLDS as usize * EXPIRY_WORK), "Q6: {open:?}");
}

#[test]
fn outcomes_fill_a_slot_by_the_work_of_their_locks() {
    const PAYMENTS: u32 = 100;
    let [from, to] = [1, 2].map(|shard| account_in(ShardId(shard)));
    let range = |n: u32| TxnRange {
        session: Session::new(ShardId(2), 1),
        first: (2 + n * PAYMENTS).into(),
        count: PAYMENTS,
    };
    let (mut shard, now) = leader_of_three();
    open_entries(&mut shard, now, TODAY, vec![block(1, &[Request::open(&from, Limit::NONE)])]);
    decide(&mut shard, now, 1);

    for n in 0..3 {
        let put_entries = |out: &mut Vec<u8>| {
            for seq in range(n).seqs() {
                let payment = Request::transfer(&seq.to_string(), &from, &to, Amount(1));
                let payment =
                    (0..Metadata::MAX_PAIRS).fold(payment, |one, name| one.metadata(&name.to_string(), ""));
                command::put_entry(out, &payment, "", |_| true);
            }
        };
        let prepare =
            submit(1, |out| command::put_ledger(out, range(n), &[ShardId(1), ShardId(2)], put_entries));
        open_entries(&mut shard, now, TODAY, vec![prepare]);
        decide(&mut shard, now, (2 + n).into());
    }
    assert_eq!(shard.bank().locks().len(), 3 * PAYMENTS as usize);

    let commits = [Some(Stamp::new(2 * TODAY, ShardId(2))); PAYMENTS as usize];
    let outcomes = (0..3).map(|n| submit(1, |out| command::put_stamped_outcome(out, range(n), &commits)));
    assert_eq!(open_entries(&mut shard, now, TODAY, outcomes.collect()).len(), 3, "Q6");
}

#[test]
fn a_paused_follower_accepts_a_value_only_when_it_comes_again() {
    let (mut shard, now) = leader_of_three();
    let values = vec![Value::noop()];
    let accept = Accept { ballot: Ballot::new(2, S2), decided: Slot::ZERO, first: Slot(1), values };
    for (is_paused, position) in [(true, 0), (false, 1)] {
        shard.replica.set_paused(is_paused);
        turn(&mut shard, now, from_s2(Message::Accept(accept.clone())));
        assert_eq!(shard.replica().position(), Slot(position), "J2");
    }
}
