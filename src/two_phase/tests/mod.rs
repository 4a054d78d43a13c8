//! Tests of the commit machine alone. Its groups have no payload, and no account exists.

mod model;

use super::*;
use crate::bank::TxnStatus::{
    Busy, Closed, Committed, Done, Expired, Finished, Invalid, Yes, YesAborted, YesCommitted,
};
use crate::bank::command::TxnRange;
use crate::bank::{BlockResult, TxnStatus};
use crate::base::types::{Reason, Session, ShardId, Time, TxnId};

type Machine = CommitMachine<()>;

const D1: ShardId = ShardId(1);
const D2: ShardId = ShardId(2);
const NO: TxnStatus = TxnStatus::Aborted(Reason::NoQuorum);

fn txn(seq: u64) -> TxnId {
    TxnId { session: Session::new(D1, 1), seq }
}

fn group(seq: u64, participants: &[ShardId]) -> Group<()> {
    Group::new(TxnRange::one(txn(seq)), participants.to_vec(), ())
}

fn result(status: TxnStatus) -> BlockResult {
    BlockResult::pack(status, &[status])
}

impl Machine {
    /// A machine that has asked D1 and D2 for their votes on group 1.
    fn begun() -> Machine {
        let mut machine = Machine::default();
        machine.begin(group(1, &[D1, D2]));
        assert_eq!(machine.output().0, [D1, D2].map(|shard| Action::Send(shard, Request::Prepare(1))));
        machine
    }

    fn output(&mut self) -> (Vec<Action>, Vec<Report>) {
        let actions = std::iter::from_fn(|| self.poll_action()).collect();
        (actions, std::iter::from_fn(|| self.poll_report()).collect())
    }

    /// Sends a copy of `request`, to which `shard` replies with `status`.
    fn exchange(
        &mut self,
        shard: ShardId,
        request: Request,
        status: TxnStatus,
    ) -> (Vec<Action>, Vec<Report>) {
        self.on_sent(Time(0), shard, request);
        self.on_reply(shard, request, &result(status)).expect("no contradiction");
        self.output()
    }

    fn mark(&self, shard: ShardId, next_seq: u64) -> u64 {
        self.marks().mark(shard, txn(1).session, next_seq)
    }
}

fn decided(decision: Decision) -> Report {
    Report::Decided(1, vec![decision])
}

fn decision(votes: [Option<TxnStatus>; 2]) -> Decision {
    let mut group = group(1, &[D1, D2]);
    group.votes = votes.map(|vote| vote.map(|status| vec![status])).to_vec();
    let decisions = group.decisions();
    group.votes.reverse();
    assert_eq!(decisions, group.decisions(), "who voted first makes no difference");
    decisions[0]
}

/// T2, for every status that a shard can send.
#[test]
fn a_transaction_commits_only_if_every_register_is_yes() {
    for status in (0..=u8::MAX).filter_map(TxnStatus::from_code) {
        let is_vote = group(1, &[D1]).votes_in(&result(status)).is_some();
        assert_eq!(is_vote, ![Busy, Done, Invalid].contains(&status), "{status:?}");
        if is_vote {
            let expected =
                if [Yes, YesCommitted].contains(&status) { Decision::Commit } else { Decision::Abort };
            assert_eq!(decision([Some(status), Some(Yes)]), expected, "{status:?}");
            assert_eq!(decision([Some(status), Some(NO)]), Decision::Abort, "{status:?}");
            let is_open = [Yes, YesCommitted, YesAborted, Finished, Expired].contains(&status);
            assert_eq!(
                decision([Some(status), None]),
                if is_open { Decision::InDoubt } else { Decision::Abort }
            );
        }
    }
}

#[test]
fn a_shard_that_has_forgotten_leaves_the_decision_to_the_others() {
    for forgotten in [Some(Finished), Some(Expired)] {
        assert_eq!(decision([forgotten, Some(YesCommitted)]), Decision::Commit);
        assert_eq!(decision([forgotten, Some(YesAborted)]), Decision::Abort);
        assert_eq!(decision([forgotten, forgotten]), Decision::Forgotten);
    }
}

#[test]
fn the_decision_comes_with_the_last_vote_and_the_marks_move_with_the_last_confirmation() {
    let mut machine = Machine::begun();
    assert_eq!(machine.exchange(D1, Request::Prepare(1), Yes), (vec![], vec![Report::Waiting(1)]));
    let (actions, reports) = machine.exchange(D2, Request::Prepare(1), Yes);
    assert_eq!(reports, [decided(Decision::Commit)]);
    assert_eq!(actions, [D1, D2].map(|shard| Action::Send(shard, Request::Outcome(1))));
    machine.exchange(D1, Request::Outcome(1), Done);
    assert_eq!([machine.mark(D1, 2), machine.mark(D2, 2)], [1, 1], "T7");
    machine.exchange(D2, Request::Outcome(1), Done);
    assert_eq!([machine.mark(D1, 2), machine.mark(D2, 2)], [2, 2]);
    assert_eq!(machine.groups().len(), 0);
}

#[test]
fn a_group_keeps_the_earlier_registers_that_its_votes_read() {
    let mut machine = Machine::default();
    machine.begin(group(1, &[D1]));
    machine.begin(Group { reads_from: [1].into_iter().collect(), ..group(2, &[D1]) });
    machine.output();
    assert_eq!(
        machine.exchange(D1, Request::Prepare(1), Committed),
        (vec![], vec![decided(Decision::Commit)])
    );
    assert_eq!([machine.mark(D1, 3), machine.mark(D2, 3)], [1, 3]);
    machine.exchange(D1, Request::Prepare(2), Committed);
    assert_eq!(machine.mark(D1, 3), 3);
}

#[test]
fn only_a_group_whose_copies_were_all_refused_was_never_proposed() {
    for (first, decision) in
        [(Delivery::Refused, Decision::NeverProposed), (Delivery::Uncertain, Decision::InDoubt)]
    {
        let mut machine = Machine::begun();
        machine.on_sent(Time(0), D1, Request::Prepare(1));
        machine.on_failed(D1, Request::Prepare(1), first);
        assert_eq!(
            machine.exchange(D1, Request::Prepare(1), Busy).0,
            [Action::SendLater(D1, Request::Prepare(1))]
        );
        machine.give_up(1, |_, _| false);
        assert_eq!(machine.output().1.pop(), Some(decided(decision)), "T8");
    }
}

#[test]
fn a_contradicted_outcome_holds_the_marks_for_good() {
    let mut machine = Machine::begun();
    machine.exchange(D1, Request::Prepare(1), Yes);
    machine.exchange(D2, Request::Prepare(1), Yes);
    machine.exchange(D1, Request::Outcome(1), Done);
    assert!(machine.on_reply(D2, Request::Outcome(1), &result(Invalid)).is_err());
    assert_eq!(machine.output().1, [Report::SessionStuck(txn(1).session)]);
    assert_eq!(machine.mark(D1, 2), 1);
}
