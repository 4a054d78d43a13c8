//! The same for named accounts.

use std::time::Duration;

use shardpaxosbank::ledger::{Account, Amount, EntryKind, Limit, Request, Stamp};
use shardpaxosbank::types::{Reason, ShardId};

use super::{Run, SPENT, assert_found, key};
use crate::support::load::named::SHORT_TTL;
use crate::support::load::named::past::Effect;
use crate::support::load::named::readers::{Sight, Streamed};
use crate::support::load::record::{self, Answer, Identity};
use crate::support::load::state::NamedFunds;

const POOR: Answer = Answer::Refused(Reason::InsufficientBalance);
const LONG_TTL: Duration = Duration::from_secs(3600);

fn euros(holder: &str) -> Account {
    format!("{holder}/EUR").parse().expect("a name")
}

fn stamp(nanos: u64) -> Stamp {
    Stamp::new(nanos, ShardId(1))
}

fn at(nanos: u64) -> Answer {
    Answer::Stamped(stamp(nanos))
}

/// A request and its key. Alice owns all keys.
type Keyed = (Request, Identity);

fn pay(text: &str, amount: u64) -> Keyed {
    (Request::transfer(text, &euros("alice"), &euros("bob"), Amount(amount)), key(text))
}

fn hold(text: &str, amount: u64, ttl: Duration) -> Keyed {
    (Request::hold(text, &euros("alice"), &euros("bob"), Amount(amount), ttl), key(text))
}

fn post(text: &str, amount: u64) -> Keyed {
    (Request::post(text, &euros("alice"), &euros("bob"), Amount(amount)), key(text))
}

fn void(text: &str) -> Keyed {
    (Request::void(text, &euros("alice")), key(text))
}

fn cancel(text: &str) -> Keyed {
    (Request::cancel(text, &euros("alice")), key(text))
}

fn open(holder: &str, limit: u64) -> Keyed {
    (Request::open(&euros(holder), Limit::of(Amount(limit))), Identity::Anonymous)
}

impl Run {
    /// Adds every kind of request for named accounts, with correct answers.
    pub(super) fn add_named_accounts(&mut self) {
        let [alice, bob, world] = &["alice", "bob", "world"].map(euros);
        let several = Request::transfer("several", alice, bob, Amount(3)).and_transfer(bob, world, Amount(1));
        for (request, answer) in [
            (open("alice", 5), at(10)),
            (open("bob", 0), at(20)),
            (open("bob", 0), at(20)),
            ((Request::deposit("in", alice, Amount(50)), key("in")), at(30)),
            (pay("paid", 10), at(40)),
            (pay("paid", 10), at(40)),
            ((several, key("several")), at(50)),
            (pay("refused", 99), POOR),
            (pay("cancelled", 99), POOR),
            (cancel("cancelled"), at(60)),
            (pay("cancelled", 99), Answer::Cancelled),
            // An attempt whose reply was lost takes effect after the refusal of another one.
            (pay("late", 2), Answer::Refused(Reason::NoQuorum)),
            (cancel("late"), SPENT),
            (pay("late", 2), at(70)),
            (hold("posted", 8, LONG_TTL), at(80)),
            (post("posted", 6), at(90)),
            (void("posted"), SPENT),
            (hold("expired", 9, SHORT_TTL), at(100)),
            (post("expired", 9), Answer::NotReserved),
            (void("expired"), at(110)),
            (hold("kept", 4, LONG_TTL), at(120)),
            ((Request::withdraw("out", alice, Amount(30)), key("out")), at(130)),
        ] {
            self.send(request, answer);
        }
        for (account, balance, reserved, opened) in
            [(alice, -1, 4, stamp(10)), (bob, 20, 0, stamp(20)), (world, -19, 0, Stamp::ZERO)]
        {
            self.state.named.insert(account.clone(), NamedFunds { balance, reserved, opened });
        }
        self.read_stream();
        self.see(45, &[("alice", 40), ("bob", 10), ("world", -50)], None);
        self.see(130, &[("alice", -1), ("bob", 20)], Some(u64::MAX));
    }

    /// Gives both readers of the stream every request that has a stamp.
    fn read_stream(&mut self) {
        let streamed = |entry: &record::Entry| {
            let (replied, Answer::Stamped(stamp)) = entry.answer? else { return None };
            Some(
                Effect { stamp, request: entry.request.named()?, key: entry.identity.key(), replied }
                    .streamed(),
            )
        };
        self.state.stream = self.record.entries.iter().filter_map(streamed).collect();
        self.state.stream.dedup();
        self.record.stream = Some(self.state.stream.clone());
    }

    fn consumed(&mut self) -> &mut Vec<Streamed> {
        self.record.stream.as_mut().expect("a stream")
    }

    fn see(&mut self, nanos: u64, balances: &[(&str, i128)], invoked: Option<u64>) {
        let balances = balances.iter().map(|(holder, balance)| (euros(holder), *balance)).collect();
        self.record.sights.push(Sight { at: stamp(nanos), balances, invoked });
    }

    fn send(&mut self, (request, identity): Keyed, answer: Answer) {
        self.ask(record::Request::Named(request.into()), identity, answer);
    }

    fn funds(&mut self, holder: &str) -> &mut NamedFunds {
        self.state.named.get_mut(&euros(holder)).expect("an account of the run")
    }

    /// Lets the servers report that alice has paid so much more to bob.
    fn shift(&mut self, amount: i64) {
        self.funds("alice").balance -= amount;
        self.funds("bob").balance += amount;
    }
}

#[test]
fn a_lost_transaction_or_account_is_found() {
    assert_found("bob/EUR has", |run| run.shift(-10));
    assert_found("alice/EUR has", |run| run.funds("alice").reserved = 0);
    assert_found("carol/EUR has None", |run| run.send(open("carol", 0), at(140)));
    // The account was lost, and a repetition has opened it again.
    assert_found("bob/EUR has", |run| run.funds("bob").opened = stamp(21));
}

#[test]
fn a_transaction_that_is_done_twice_or_although_refused_is_found() {
    assert_found("bob/EUR has", |run| run.shift(10));
    assert_found("bob/EUR has", |run| run.shift(99));
    for request in [pay("paid", 1), pay("cancelled", 99), cancel("paid"), post("posted", 1), void("posted")] {
        assert_found("have taken effect", |run| run.send(request, at(140)));
    }
}

#[test]
fn a_repetition_that_does_not_get_the_first_stamp_is_found() {
    for request in [pay("paid", 10), open("alice", 5), post("posted", 6), hold("posted", 8, LONG_TTL)] {
        assert_found("its repetition gets", |run| run.send(request.clone(), at(140)));
        for refusal in [POOR, SPENT, Answer::Cancelled, Answer::NotReserved] {
            assert_found("impossible answer", |run| run.send(request.clone(), refusal));
        }
    }
}

#[test]
fn an_answer_that_does_not_fit_its_key_is_found() {
    assert_found("impossible answer", |run| run.send(pay("unused", 1), SPENT));
    assert_found("impossible answer", |run| run.send(void("paid"), at(140)));
    assert_found("impossible answer", |run| run.send(pay("plain", 1), Answer::Done));
    assert_found("impossible answer", |run| {
        run.send(post("kept", 1), Answer::NotReserved);
        run.send(void("kept"), at(140));
    });
    assert_found("has no outcome", |run| run.record.entries.last_mut().expect("entries").answer = None);
}

#[test]
fn stamps_that_are_no_serial_order_are_found() {
    assert_found("share the stamp", |run| run.send(cancel("twin"), at(40)));
    assert_found("before alice/EUR is opened", |run| run.send(cancel("early"), at(5)));
    // The money is spent before its deposit.
    assert_found("leaves alice/EUR -6, below -5", |run| run.send(pay("early", 6), at(25)));
    assert_found("leaves alice/EUR -6, below -5", |run| run.send(hold("beyond", 1, LONG_TTL), at(140)));
    assert_found("ends no reservation", |run| run.send(void("kept"), at(115)));
}

#[test]
fn a_stream_that_is_not_the_acknowledged_one_is_found() {
    assert_found("the consumer misses", |run| _ = run.consumed().remove(3));
    assert_found("the consumer misses", |run| _ = run.consumed().pop());
    assert_found("a later reader misses", |run| _ = run.state.stream.remove(0));
    assert_found(" behind ", |run| run.consumed().extend_from_within(12..));
    assert_found(" behind ", |run| run.consumed().swap(3, 4));
    assert_found("which nobody was told", |run| run.consumed()[12].stamp = stamp(140));
    assert_found("the consumer gets", |run| run.consumed()[3].transfers += 1);
    assert_found("the consumer gets", |run| run.consumed()[3].kind = EntryKind::Expire);
    assert_found("S2 lacks a part of its journal", |run| run.state.replicas[1].has_journal = false);
}

#[test]
fn a_wrong_or_stale_balance_is_found() {
    // Half of a transfer, and a transfer from the future.
    assert_found("sees 0 in bob/EUR", |run| run.see(40, &[("alice", 40), ("bob", 0)], None));
    assert_found("sees 40 in alice/EUR", |run| run.see(39, &[("alice", 40), ("bob", 10)], None));
    assert_found("sees -49 in world/EUR", |run| run.see(45, &[("world", -49)], None));
    assert_found("of bob/EUR was acknowledged", |run| run.see(45, &[("bob", 10)], Some(u64::MAX)));
}

#[test]
fn money_that_appears_or_vanishes_is_found() {
    assert_found("in EUR add up to 1,", |run| run.funds("bob").balance += 1);
    assert_found("in EUR add up to -1,", |run| run.funds("world").balance -= 1);
    assert_found("world/EUR has", |run| run.funds("world").balance -= 1);
}
