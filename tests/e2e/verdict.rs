//! The verdict of the shared [`load`](crate::support::load) accepts a correct run, and finds each
//! fault in a doctored one.

mod named;

use shardpaxosbank::config::Topology;
use shardpaxosbank::config::rules::HIGHEST_LEVEL;
use shardpaxosbank::types::{AccountId, NodeId, Reason, ShardId, Slot, Transfer};

use crate::support::load::record::{Answer, Entry, Identity, Record, Request};
use crate::support::load::state::{Funds, Logs, Replica, State};
use crate::support::load::verdict::judge;

/// Accounts 1 and 2 are in the first shard, and 3 and 4 in the second.
const TOPOLOGY: Topology =
    Topology { clusters: 2, servers_per_cluster: 3, accounts: 4, initial_balance: 100 };
const SPENT: Answer = Answer::Refused(Reason::IdReused);

fn transfer(from: u64, to: u64, amount: i64) -> Transfer {
    Transfer { from: AccountId(from), to: AccountId(to), amount }
}

fn pay(from: u64, to: u64, amount: i64) -> Request {
    Request::Pay([transfer(from, to, amount)].into())
}

fn hold(from: u64, to: u64, amount: i64, expires: bool) -> Request {
    Request::Hold { transfer: transfer(from, to, amount), expires }
}

fn key(text: &str) -> Identity {
    Identity::Key(text.into())
}

#[derive(Default)]
struct Run {
    record: Record,
    state: State,
}

impl Run {
    /// A correct run with every kind of request.
    fn correct() -> Run {
        let mut run = Run::default();
        let several = [transfer(2, 1, 3), transfer(2, 4, 4)];
        run.ask(pay(1, 2, 10), Identity::Anonymous, Answer::Done);
        run.ask(pay(1, 3, 5), Identity::Id("D1-1:1".into()), Answer::Done);
        run.ask(Request::Pay(several.into()), key("several"), Answer::Done);
        run.ask(pay(4, 1, 500), key("refused"), Answer::Refused(Reason::InsufficientBalance));
        run.ask(hold(3, 4, 8, false), key("posted"), Answer::Done);
        run.ask(Request::Post(transfer(3, 4, 6)), key("posted"), Answer::Done);
        run.ask(Request::Post(transfer(3, 4, 6)), key("posted"), Answer::Done);
        run.ask(hold(1, 4, 7, false), key("voided"), Answer::Done);
        run.ask(Request::Void(AccountId(1)), key("voided"), Answer::Done);
        run.ask(hold(2, 3, 9, true), key("expired"), Answer::Done);
        run.ask(hold(2, 3, 9, true), key("expired"), SPENT);
        run.ask(hold(4, 1, 2, false), key("kept"), Answer::Done);
        run.ask(Request::Read(AccountId(4)), Identity::Anonymous, Answer::Balance(108));

        for funds in [(1, 88, 0), (2, 103, 0), (3, 99, 0), (4, 108, 2)] {
            run.set(funds);
        }
        let replica = |server| Replica {
            server,
            level: HIGHEST_LEVEL,
            applied: Slot(9),
            digest: 7,
            in_doubt: 0,
            has_journal: true,
        };
        run.state.replicas = TOPOLOGY.roster().servers().map(replica).collect();
        run.state.found.insert("D1-1:1".into(), "committed".into());
        run.list("plain", 1, &[transfer(1, 2, 10)]);
        run.list("D1-1:1", 1, &[transfer(1, 3, 5)]);
        run.list("D1-1:1", 2, &[transfer(1, 3, 5)]);
        run.list("several", 1, &several);
        run.list("several", 2, &several[1..]);
        run.list("posted", 2, &[transfer(3, 4, 6)]);
        run.add_named_accounts();
        run
    }

    /// Adds a request that begins after all others have ended.
    fn ask(&mut self, request: Request, identity: Identity, answer: Answer) {
        let now = 10 * self.record.entries.len() as u64;
        self.record
            .entries
            .push(Entry { answer: Some((now + 5, answer)), ..Entry::new(request, identity, now) });
    }

    /// Sets the available and the reserved money of an account on all of its servers.
    fn set(&mut self, (account, available, reserved): (u64, i64, i64)) {
        self.state.funds.insert(account, Funds { available, reserved });
        let shard = TOPOLOGY.unmoved().first_home_of(AccountId(account)).expect("an account of the bank");
        self.state
            .local
            .extend(TOPOLOGY.roster().servers_of(shard).map(|server| ((account, server), available)));
    }

    fn logs(&mut self) -> &mut Logs {
        self.state.logs.get_or_insert_default()
    }

    fn list(&mut self, id: &str, shard: u16, transfers: &[Transfer]) {
        self.logs().entry(id.into()).or_default().push((ShardId(shard), transfers.to_vec()));
    }

    fn faults(self) -> Vec<String> {
        judge(&TOPOLOGY, &[self.record], &self.state)
    }
}

/// Asserts that the verdict on a doctored run has a fault with this text.
#[track_caller]
fn assert_found(text: &str, doctor: impl FnOnce(&mut Run)) {
    let mut run = Run::correct();
    doctor(&mut run);
    let faults = run.faults();
    assert!(faults.iter().any(|fault| fault.contains(text)), "no {text:?} in {faults:#?}");
}

#[test]
fn a_correct_run_has_no_fault() {
    assert_eq!(Run::correct().faults(), Vec::<String>::new());
}

#[test]
fn a_lost_commit_is_found() {
    assert_found("account 1 has", |run| run.ask(pay(1, 2, 1), key("lost"), Answer::Done));
    assert_found("(1, 2, 10) was committed 1 times, and the logs list it 0", |run| {
        _ = run.logs().remove("plain")
    });
    assert_found("a lookup finds", |run| _ = run.state.found.insert("D1-1:1".into(), "never seen".into()));
}

#[test]
fn a_double_payment_is_found() {
    assert_found("account 3 has", |run| {
        for funds in [(1, 83, 0), (3, 104, 0)] {
            run.set(funds);
        }
    });
    assert_found("the logs list it 2 times", |run| run.list("again", 1, &[transfer(1, 2, 10)]));
    assert_found("impossible answer", |run| run.ask(pay(2, 1, 1), key("several"), Answer::Done));
}

#[test]
fn a_refused_payment_that_takes_effect_is_found() {
    assert_found("account 2 has", |run| {
        run.record.entries[0].answer = Some((5, Answer::Refused(Reason::NoQuorum)));
    });
}

#[test]
fn a_reservation_that_is_posted_twice_is_found() {
    assert_found("account 3 has", |run| {
        for funds in [(3, 93, 0), (4, 114, 2)] {
            run.set(funds);
        }
    });
    assert_found("the logs list it 2 times", |run| run.list("again", 2, &[transfer(3, 4, 6)]));
    assert_found("impossible answer", |run| {
        run.ask(Request::Post(transfer(3, 4, 2)), key("posted"), Answer::Done)
    });
}

#[test]
fn a_reservation_that_ends_in_two_ways_is_found() {
    for (request, text) in [
        (Request::Void(AccountId(3)), "posted"),
        (Request::Post(transfer(1, 4, 7)), "voided"),
        (Request::Post(transfer(2, 3, 9)), "expired"),
        (hold(1, 4, 7, false), "voided"),
    ] {
        assert_found("impossible answer", |run| run.ask(request, key(text), Answer::Done));
    }
}

#[test]
fn a_reservation_that_is_never_given_back_is_found() {
    assert_found("account 1 has", |run| run.set((1, 81, 7)));
    assert_found("account 2 has", |run| run.set((2, 94, 0)));
    // The rest of a reservation that was posted in part stays reserved.
    assert_found("account 3 has", |run| run.set((3, 97, 2)));
    assert_found("late never expires", |run| {
        run.ask(hold(1, 2, 1, true), key("late"), Answer::Done);
        run.set((1, 87, 1));
    });
}

#[test]
fn a_lost_reservation_is_found() {
    assert_found("account 4 has", |run| run.set((4, 108, 0)));
    assert_found("impossible answer", |run| {
        run.ask(Request::Post(transfer(4, 1, 2)), key("kept"), Answer::NotReserved);
    });
}

#[test]
fn answers_that_no_order_explains_are_found() {
    let text = "not strictly serializable";
    // The read misses a reservation.
    assert_found(text, |run| run.ask(Request::Read(AccountId(4)), Identity::Anonymous, Answer::Balance(110)));
    assert_found(text, |run| {
        run.ask(pay(1, 2, 1), key("covered"), Answer::Refused(Reason::InsufficientBalance))
    });
}

#[test]
fn missing_and_unexpected_answers_are_found() {
    assert_found("has no outcome", |run| run.record.entries[3].answer = None);
    assert_found("impossible answer", |run| run.ask(pay(1, 2, 1), key("unused"), SPENT));
    assert_found("impossible answer", |run| run.ask(pay(1, 5, 1), Identity::Anonymous, Answer::Done));
    assert_found("-ERR", |run| run.record.complaints.push("-ERR".into()));
}

#[test]
fn servers_that_differ_are_found() {
    assert_found("on S5", |run| _ = run.state.local.insert((3, NodeId(5)), 98));
    assert_found("servers differ", |run| run.state.replicas[4].digest = 8);
    assert_found("in doubt", |run| run.state.replicas[0].in_doubt = 1);
    assert_found("the logs differ on plain", |run| run.list("plain", 1, &[transfer(1, 2, 9)]));
}

#[test]
fn older_rules_are_found() {
    assert_found("level 0", |run| {
        for replica in &mut run.state.replicas {
            replica.level = 0;
        }
    });
}
