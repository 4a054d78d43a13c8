//! Transactions while D1 splits (G2, G6). The account `x` stays, `y` moves to the child, and `z`
//! belongs to D2 in a bank with two founders.

use std::assert_matches;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::shards::{SHIPPED, Shards};
use super::*;
use crate::bank::command::{Parent, SplitStep};
use crate::bank::named::split_plan::{self, NextStep};
use crate::base::config::{Placement, Rules};
use crate::ledger::{self, Account, Amount, Limit, bucket_of};
use crate::two_phase::{Expiry, InDoubtTxn};

const S3: NodeId = NodeId(3);

/// The accounts `x`, `y` and `z`.
fn accounts(founders: u16) -> [Account; 3] {
    let eighths = if founders == 1 { [0, 4, 7] } else { [0, 2, 7] };
    eighths.map(|eighth| {
        let is_there = |account: &Account| bucket_of(account.as_bytes()) / (Placement::BUCKETS / 8) == eighth;
        (0..).map(|n| format!("{n}/EUR").parse().expect("a name")).find(is_there).expect("some name")
    })
}

/// A bank with a child that follows D1, and one more cluster that stays idle. Each account has 100.
fn bank(founders: u16) -> (Shards, [Account; 3]) {
    bank_with(founders, SHIPPED)
}

fn bank_with(founders: u16, rules: Rules) -> (Shards, [Account; 3]) {
    let mut shards = Shards::found(Topology { clusters: founders, ..TOPOLOGY }, founders + 2, rules);
    let accounts = accounts(founders);
    for account in &accounts {
        shards.run([open(account), pay("first", &account.world(), account, 100)]);
    }
    let parent =
        Parent { shard: ShardId(1), first_bucket: 0, token: 7, position: 0, checksum: 0, restoration: 0 };
    shards.split(shards.child(), SplitStep::Follow(parent));
    (shards, accounts)
}

fn open(account: &Account) -> Op {
    Op::ledger(ledger::Request::open(account, Limit::ZERO))
}

fn pay(key: &str, from: &Account, to: &Account, amount: u64) -> Op {
    Op::ledger(ledger::Request::transfer(key, from, to, Amount(amount)))
}

fn has_committed(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Write(WriteOutcome::Stamped(_) | WriteOutcome::Repeated(_)))
}

/// Returns the answers to retries of the requests that had these outcomes.
fn repeated(outcomes: &[Outcome]) -> Vec<Outcome> {
    let again = |outcome: &Outcome| match outcome {
        Outcome::Write(WriteOutcome::Stamped(stamp)) => Outcome::Write(WriteOutcome::Repeated(*stamp)),
        other => panic!("{other:?}"),
    };
    outcomes.iter().map(again).collect()
}

#[track_caller]
fn assert_committed(outcomes: &[Outcome]) {
    assert!(outcomes.iter().all(has_committed), "G6: {outcomes:?}");
}

impl Shards {
    fn child(&self) -> NodeId {
        NodeId(self.coordinator.driver.topology.clusters + 1)
    }

    fn split(&mut self, server: NodeId, step: SplitStep) -> bool {
        self.apply(server, |blocks| command::put_split(blocks, step))[0].has(TxnStatus::Done)
    }

    fn count_child(&mut self) {
        let clusters = self.child().0;
        for server in 1..=clusters {
            assert!(self.split(NodeId(server), SplitStep::Count(clusters)));
        }
    }

    /// Returns `false` if the parent has locks, and pauses instead.
    fn try_cut(&mut self) -> bool {
        self.count_child();
        self.split(S1, SplitStep::Cut { child: ShardId(self.child().0), token: 7 })
    }

    fn copy(&mut self) {
        let journal = self.journals[0].clone();
        self.apply(self.child(), |blocks| command::put_copy(blocks, 0, &journal));
        assert!(self.banks[self.child().index()].ledger().has_buckets());
    }

    fn cut_and_copy(&mut self) {
        while !self.try_cut() {
            self.round();
        }
        self.copy();
    }

    /// Reports the cut to the coordinator, as a gateway in the parent does.
    fn tell_cut(&mut self) {
        self.coordinator.add_cuts(self.banks[0].ledger().map().cuts());
    }

    fn wait(&mut self, rounds: usize) {
        self.rounds = 0;
        for _ in 0..rounds {
            self.round();
        }
    }

    fn start(&mut self, op: Op) -> u64 {
        self.enqueue(PipelineMode::Overlapping, op)
    }

    fn stop(&mut self, server: NodeId) {
        self.silent = Some(server);
        self.step(LinkEvent::Disconnected(server).into());
    }

    /// Replaces the coordinator by one whose file lists `clusters` clusters.
    fn restart(&mut self, new: fn(Topology, AccountMap, Timeouts, Time) -> Coordinator, clusters: u16) {
        let topology = self.coordinator.driver.topology;
        let roster = topology.roster().with_clusters(clusters);
        self.coordinator = new(topology, topology.unmoved(), Timeouts::default(), self.now)
            .with_roster(roster.clone(), self.now);
        self.under_way.clear();
        self.out = Output::default();
        for server in roster.servers() {
            self.step(LinkEvent::Connected(server).into());
        }
    }

    /// The balance at the owner, once the outcomes have arrived.
    fn balance(&mut self, account: &Account) -> i128 {
        self.wait(30);
        let home = account.home_in(self.banks[0].ledger().map()).expect("not `world`");
        self.banks[home.index()].ledger().account(account).expect("an account").balance
    }

    /// Gives `input` to a new recoverer, and runs it for some rounds. The server `silent` answers
    /// only its probes.
    fn run_recoverer(&mut self, input: RecoveryInput) {
        let topology = self.coordinator.driver.topology;
        let roster = topology.roster().with_clusters(self.child().0);
        let mut recoverer =
            Recoverer::new(topology, Timeouts::default(), self.now).with_roster(roster.clone(), self.now);
        let mut inputs: Vec<RecoveryInput> =
            roster.servers().map(|server| LinkEvent::Connected(server).into()).collect();
        inputs.push(input);
        for _ in 0..10 {
            self.now = self.now + Duration::from_millis(1);
            let mut out = Output::default();
            for input in inputs.drain(..).chain([RecoveryInput::TurnEnd]) {
                recoverer.step(self.now, input, &mut out);
            }
            for (from, request) in out.send {
                if self.silent != Some(from) || matches!(request, ShardRequest::Probe { .. }) {
                    inputs.extend(
                        self.respond(from, &request)
                            .map(|response| LinkEvent::Response { from, response }.into()),
                    );
                }
            }
        }
    }

    fn retire(&mut self, session: Session) {
        self.wait(10);
        let clusters = self.banks[0].ledger().joined_clusters();
        let expired = self.banks[session.shard().index()].sessions().expired_around(session);
        self.run_recoverer(RecoveryInput::Expire(session, Expiry::new(clusters, expired)));
    }
}

#[test]
fn a_transfer_that_was_routed_inside_the_parent_reaches_the_child() {
    for is_told in [false, true] {
        let (mut shards, [x, y, _]) = bank(1);
        let tag = shards.start(pay("k", &x, &y, 10));
        shards.cut_and_copy();
        if is_told {
            shards.tell_cut();
        }
        assert_committed(&shards.await_all(&[tag]));
        assert!(shards.rounds < 10, "{}", shards.rounds);
        assert_eq!([shards.balance(&x), shards.balance(&y)], [90, 110]);
    }
}

#[test]
fn a_second_copy_states_the_range_of_the_first() {
    let (mut shards, [x, y, _]) = bank(1);
    shards.silent = Some(S1);
    let tag = shards.start(pay("k", &x, &y, 10));
    shards.round();
    shards.under_way.clear();
    shards.stop(S1);
    shards.cut_and_copy();
    shards.tell_cut();
    shards.silent = None;
    shards.step(LinkEvent::Connected(S1).into());
    assert_committed(&shards.await_all(&[tag]));
    assert_eq!([shards.balance(&x), shards.balance(&y)], [90, 110]);
}

#[test]
fn requests_with_and_without_keys_wait_for_a_child_that_still_copies() {
    let (mut shards, [x, y, z]) = bank(1);
    assert!(shards.try_cut());
    let tags = [pay("k", &x, &y, 10), open(&z)].map(|op| shards.start(op));
    shards.wait(1000);
    shards.copy();
    assert_committed(&shards.await_all(&tags));
    assert!(shards.rounds < 40, "{}", shards.rounds);
}

#[test]
fn a_child_that_never_gets_its_cut_is_like_a_shard_without_a_majority() {
    let (mut shards, [x, y, z]) = bank(1);
    assert!(shards.try_cut());
    let tags = [pay("k", &x, &y, 10), open(&z)].map(|op| shards.start(op));
    shards.wait(10);
    shards.now = shards.now + Timeouts::default().read();
    assert_eq!(
        shards.await_all(&tags),
        [Outcome::Write(WriteOutcome::Unknown), Outcome::Write(WriteOutcome::Aborted(Reason::NoQuorum))]
    );
}

#[test]
fn a_large_transfer_gets_a_dry_run_once_it_crosses_shards() {
    let (mut shards, [x, y, _]) = bank(1);
    shards.run([pay("much", &x.world(), &x, 1 << 50)]);
    shards.cut_and_copy();
    assert_committed(&shards.run([pay("k", &x, &y, 1 << 50)]));
    let id = TxnId { session: shards.coordinator.session().expect("a session"), seq: 1 };
    assert_eq!(shards.banks[1].sessions().status(id), Some(TxnStatus::Aborted(Reason::LockContention)), "L7");
}

/// The pause passes without a cut, and the transfer then needs money that is still locked.
#[test]
fn the_pause_of_a_parent_leaves_a_transfer_its_time_for_locks() {
    let (mut shards, [x, _, z]) = bank(2);
    shards.silent = Some(S2);
    shards.step(Input::Submit { tag: 100, op: pay("in", &z, &x, 50) });
    shards.round();
    let delayed = std::mem::take(&mut shards.under_way);
    shards.silent = None;
    assert!(!shards.try_cut());
    let tag = shards.start(pay("out", &x, &z, 150));
    shards.wait(740);
    shards.under_way.extend(delayed);
    assert_committed(&shards.await_all(&[100, tag]));
}

#[test]
fn a_repetition_is_answered_by_the_owner_of_its_key() {
    let (mut shards, [x, y, z]) = bank(2);
    let ops = [pay("k", &y, &x, 100), pay("k", &z, &y, 100)];
    let first = shards.run(ops.clone());
    shards.wait(5);
    assert!(shards.try_cut());
    // D1 says *moved*, but D2 knows the key.
    assert_eq!(shards.run([ops[1].clone()]), repeated(&first[1..]));
    assert_eq!(shards.rounds, 1);
    shards.copy();
    assert_eq!(shards.run(ops), repeated(&first));
}

#[test]
fn the_refusal_of_a_payee_does_not_answer_a_repetition_whose_payer_has_moved() {
    let (mut shards, [_, y, z]) = bank(2);
    let first = shards.run([pay("k", &y, &z, 10)]);
    assert_committed(&shards.run([pay("all", &z, &z.world(), 110)]));
    assert_committed(&shards.run([Op::ledger(ledger::Request::close(&z).key("end"))]));
    shards.cut_and_copy();
    assert_eq!(shards.run([pay("k", &y, &z, 10)]), repeated(&first));
}

/// Only the first transfer needs locks, so the pause does not stop the second one.
#[test]
fn a_local_transfer_does_not_overtake_one_that_waits_for_the_pause() {
    let (mut shards, [x, y, z]) = bank(2);
    shards.run([pay("locks", &y, &z, 1)]);
    assert!(!shards.try_cut());
    let outcomes = shards.run([pay("across", &x, &z, 100), pay("local", &x, &y, 100)]);
    assert_matches!(
        outcomes[..],
        [Outcome::Write(WriteOutcome::Stamped(_)), Outcome::Write(WriteOutcome::Declined(_))],
        "O2: {outcomes:?}"
    );
}

#[cfg_attr(feature = "full", test)]
fn a_split_at_any_moment_leaves_the_results_of_a_pipeline_as_they_are() {
    for seed in 0..60 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let founders = rng.random_range(1..=2);
        let (mut one_by_one, accounts) = bank(founders);
        let any = |key: u32| {
            let from = rng.random_range(0..3);
            let to = (from + rng.random_range(1..3)) % 3;
            pay(&key.to_string(), &accounts[from], &accounts[to], rng.random_range(1..90))
        };
        let ops: Vec<Op> = (0..40).map(any).collect();
        let expected: Vec<Outcome> = ops.iter().flat_map(|op| one_by_one.run([op.clone()])).collect();

        let mut shards = Shards { disorder: rng.random_bool(0.5).then(|| rng.clone()), ..bank(founders).0 };
        let mut tags: Vec<u64> = ops[..20].iter().map(|op| shards.start(op.clone())).collect();
        shards.wait(rng.random_range(0..4));
        while !shards.try_cut() {
            shards.round();
        }
        if rng.random() {
            shards.tell_cut();
        }
        tags.extend(ops[20..].iter().map(|op| shards.start(op.clone())));
        shards.wait(rng.random_range(0..20));
        shards.copy();
        for (outcome, expected) in shards.await_all(&tags).iter().zip(&expected) {
            assert!(
                outcome == expected || has_committed(outcome) && has_committed(expected),
                "O1: seed {seed}: {outcome:?}"
            );
        }
        for account in &accounts {
            assert_eq!(shards.balance(account), one_by_one.balance(account));
        }
    }
}

#[test]
fn a_long_pipeline_is_still_sent_ahead_after_a_cut() {
    let (mut shards, [x, y, _]) = bank(1);
    shards.cut_and_copy();
    assert_committed(&shards.run((0..100).map(|key| pay(&key.to_string(), &x, &y, 1))));
    assert!(shards.rounds < 10, "{}", shards.rounds);
}

#[test]
fn an_idle_cluster_is_neither_asked_nor_dialled() {
    for new in [Coordinator::new, Coordinator::hosted] {
        let (mut shards, [x, y, _]) = bank(1);
        shards.restart(new, 3);
        shards.stop(S3);
        shards.silent = Some(S2);
        let outcomes = shards.run([pay("k", &x, &y, 1), Op::Open]);
        assert_matches!(
            outcomes[..],
            [Outcome::Write(WriteOutcome::Stamped(_)), Outcome::Control(ControlOutcome::Opened(_))]
        );
        assert!(shards.rounds < 10 && shards.under_way.is_empty() && shards.out.connect.is_empty());
    }
}

#[test]
fn a_child_is_found_while_its_parent_is_down() {
    for is_fresh in [false, true] {
        let (mut shards, [_, y, z]) = bank(2);
        // The child has answered a probe before its cut.
        shards.run([Op::Confirm { anew: true }]);
        shards.cut_and_copy();
        if is_fresh {
            shards.restart(Coordinator::hosted, 4);
        }
        shards.stop(S1);
        assert_committed(&shards.run([pay("k", &y, &z, 10)]));
        assert!(shards.rounds < 100, "{}", shards.rounds);
    }
}

#[test]
fn a_child_that_was_stopped_before_its_cut_is_searched_for_again() {
    let (mut shards, [x, y, _]) = bank(1);
    shards.stop(S2);
    shards.run([Op::Confirm { anew: true }]);
    shards.silent = None;
    shards.step(LinkEvent::Connected(S2).into());
    shards.cut_and_copy();
    shards.tell_cut();
    assert_committed(&shards.run([pay("k", &x, &y, 10)]));
}

#[test]
fn a_parent_without_disk_space_tells_its_cuts() {
    let (mut shards, [_, y, _]) = bank(1);
    shards.cut_and_copy();
    shards.start(open(&y));
    shards.step(Input::TurnEnd);
    let request = shards.out.send.pop().expect("a request").1.number();
    shards.step(
        LinkEvent::Response {
            from: S1,
            response: ShardResponse::Refused { request, why: ServerRefusal::StorageFull },
        }
        .into(),
    );
    shards.round();
    assert_committed(&shards.run([open(&y)]));
}

#[test]
fn only_founders_issue_sessions_to_clients() {
    let (mut shards, [_, y, _]) = bank(1);
    shards.cut_and_copy();
    shards.restart(Coordinator::hosted, 3);
    shards.stop(S1);
    assert_committed(&shards.run([open(&y)]));
    assert_eq!(shards.run([Op::Open]), [Outcome::Unserved(Unserved::Refused(Reason::NoSession))]);
}

#[test]
fn an_owner_without_addresses_counts_as_down() {
    let (mut shards, [x, y, _]) = bank(1);
    shards.cut_and_copy();
    shards.restart(Coordinator::hosted, 1);
    let outcomes = shards.run([open(&x), open(&y)]);
    assert_matches!(
        outcomes[..],
        [Outcome::Write(WriteOutcome::Repeated(_)), Outcome::Write(WriteOutcome::Aborted(Reason::NoQuorum))],
        "{outcomes:?}"
    );
    assert_eq!(shards.out.connect, []);
}

#[test]
fn a_session_that_expired_before_the_child_joined_never_reaches_it() {
    let (mut shards, [_, y, z]) = bank(1);
    let session = shards.coordinator.session().expect("a session");
    shards.retire(session);
    assert!(shards.banks[0].sessions().is_expired(session));
    shards.cut_and_copy();
    shards.tell_cut();
    assert_committed(&shards.run([pay("k", &y, &z, 10)]));
    assert!(shards.banks[1].sessions().known().all(|known| known != session), "G2");
}

/// D1 has committed, and the coordinator dies before the child receives the outcome.
#[test]
fn a_session_lasts_until_a_recoverer_has_finished_its_transfer_in_the_child() {
    let (mut shards, [x, y, _]) = bank(1);
    shards.cut_and_copy();
    shards.run([pay("k", &x, &y, 10)]);
    let session = shards.coordinator.session().expect("a session");
    shards.silent = Some(S2);
    assert_eq!([shards.balance(&x), shards.balance(&y)], [90, 100]);
    shards.restart(Coordinator::hosted, 3);
    // The child is slow to answer the close.
    shards.retire(session);
    shards.silent = None;
    shards.round();
    assert!(!shards.banks[0].sessions().is_expired(session), "G2");

    let participants = vec![ShardId(1), ShardId(2)];
    shards.run_recoverer(RecoveryInput::Recover(InDoubtTxn {
        id: TxnId { session, seq: 1 },
        fingerprint: None,
        participants,
        home: ShardId(2),
    }));
    assert_eq!(shards.balance(&y), 110);
    shards.retire(session);
    assert!(shards.banks[..2].iter().all(|bank| bank.sessions().is_expired(session)));
}

/// A bank after its split, with a new coordinator that knows the cut, and without its founder.
fn without_founder(rules: Rules) -> (Shards, [Account; 3]) {
    let (mut shards, accounts) = bank_with(1, rules);
    shards.cut_and_copy();
    shards.restart(Coordinator::hosted, 3);
    shards.stop(S1);
    (shards, accounts)
}

impl Shards {
    fn resume(&mut self, server: NodeId) {
        self.silent = None;
        self.under_way.clear();
        self.step(LinkEvent::Connected(server).into());
        self.run([Op::Confirm { anew: true }]);
    }

    fn knows_session_of(&self, server: NodeId, issuer: ShardId) -> bool {
        self.banks[server.index()].sessions().known().any(|session| session.shard() == issuer)
    }
}

#[test]
fn a_child_takes_writes_while_no_founder_has_a_majority() {
    let (mut shards, [x, y, z]) = without_founder(SHIPPED);
    assert_committed(&shards.run([pay("k", &y, &z, 10), pay("d", &y.world(), &y, 1)]));
    let session = shards.coordinator.session().expect("a session");
    assert_eq!(session.shard(), ShardId(2));
    shards.resume(S1);
    let numbered = Op::Transfer(Transfer { from: AccountId(1), to: AccountId(2), amount: 1 });
    assert_eq!(shards.run([numbered]), [Outcome::Write(WriteOutcome::Committed)]);
    assert!(!shards.knows_session_of(S1, ShardId(2)), "a lookup of its id would not find it");
    assert_committed(&shards.run([pay("back", &y, &x, 10)]));
    shards.wait(10);
    shards.retire(session);
    assert!([S1, S2].iter().all(|server| shards.banks[server.index()].sessions().is_expired(session)));
}

#[test]
fn a_child_issues_no_session_before_its_cut() {
    let (mut shards, _) = bank(1);
    assert!(shards.apply(S2, command::put_open)[0].has(TxnStatus::Busy));
}

/// The backup is older than the child. Later, the restored bank gets a child of the same name.
#[test]
fn a_restored_bank_keeps_the_sessions_of_a_lost_child_apart() {
    let open_in_child = |shards: &mut Shards| {
        shards.cut_and_copy();
        let BlockResult::Opened(session) = shards.apply(S2, command::put_open)[0] else {
            panic!("no session")
        };
        session
    };
    let (mut copied, _) = bank(1);
    let mut backup = [copied.banks[0].clone()];
    let old = open_in_child(&mut copied);
    let events = crate::bank::begin_restored(&mut backup, 1000).expect("numbers are left");
    let (mut restored, _) = bank(1);
    restored.banks[0] = backup[0].clone();
    restored.journals[0].extend(&events[0]);
    let new = open_in_child(&mut restored);
    let founder = restored.banks[0].sessions();
    assert!(founder.is_expired(old) && !founder.is_expired(new), "G11: {old} {new}");
}

#[test]
fn a_child_takes_writes_whatever_the_reason_for_which_its_founder_refuses_a_session() {
    let refusals = [ServerRefusal::StorageFull, ServerRefusal::Busy, ServerRefusal::Malformed(String::new())];
    // Without a refusal, the founder decides the request, but has no capacity.
    for refusal in refusals.map(Some).into_iter().chain([None]) {
        let (mut shards, [x, y, z]) = bank(1);
        shards.cut_and_copy();
        shards.restart(Coordinator::hosted, 3);
        shards.refusing = refusal.clone().map(|why| (S1, why));
        while refusal.is_none() && matches!(shards.apply(S1, command::put_open)[0], BlockResult::Opened(_)) {}
        assert_committed(&shards.run([pay("k", &y, &z, 10)]));

        let session = shards.coordinator.session();
        shards.step(submit(1000, 1, 2));
        shards.wait(700);
        assert_committed(&shards.run([pay("next", &y, &z, 10)]));
        assert_eq!(shards.coordinator.session(), session, "G11: the session stays in use: {refusal:?}");

        if shards.refusing.take().is_some() {
            shards.wait(1900);
            assert_committed(&shards.run([pay("back", &y, &x, 10)]));
        }
    }
}

/// The coordinator has the vote of the old parent, and pauses while the bank is restored under its
/// old id and split again.
#[test]
fn a_new_child_of_a_restored_bank_adds_no_vote_to_one_of_the_old_bank() {
    let (mut old, [x, y, _]) = bank(1);
    let mut backup = [old.banks[0].clone()];
    old.cut_and_copy();
    assert_committed(&old.run([pay("learns the cut", &x, &y, 1)]));
    old.silent = Some(S2);
    old.start(pay("k", &x, &y, 10));
    old.wait(5);
    assert_eq!(old.banks[0].locks().iter().count(), 1);

    let events = crate::bank::begin_restored(&mut backup, 1000).expect("numbers are left");
    let (mut new, _) = bank(1);
    new.banks[0] = backup[0].clone();
    new.journals[0].extend(&events[0]);
    new.banks[1] = Bank::new(new.coordinator.driver.topology, ShardId(2)).with_shipped_rules();
    let statuses = [0, 1].map(|index| new.banks[index].split_status());
    let Ok(NextStep::Propose(_, follow)) = split_plan::next(&statuses, ShardId(1), 7, false) else {
        panic!()
    };
    assert!(new.split(S2, follow));
    new.cut_and_copy();
    assert_committed(&new.run([pay("of the new bank", &x, &y, 1)]));
    new.wait(100);

    for (server, prepare) in &old.under_way {
        new.respond(*server, prepare);
    }
    assert!(!old.under_way.is_empty());
    assert_eq!(new.banks[1].locks().iter().count(), 0, "G10");
}

#[test]
fn neither_the_count_nor_the_cut_happens_without_contact() {
    let (mut shards, _) = bank(1);
    for step in [SplitStep::Count(2), SplitStep::Cut { child: ShardId(2), token: 7 }] {
        let statuses = [0, 1].map(|index| shards.banks[index].split_status());
        let next = [false, true].map(|hears_parent| split_plan::next(&statuses, ShardId(1), 7, hears_parent));
        assert_eq!(next, [Ok(NextStep::AwaitingContact), Ok(NextStep::Propose(ShardId(1), step))], "G3");
        shards.count_child();
    }
}
