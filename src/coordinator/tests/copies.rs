//! Copies of one request that go through several coordinators, against the real state of each
//! shard.

use super::*;
use crate::bank::SlotEffects;
use crate::bank::command::Ttl;
use crate::calls::NumberedRequest;

struct Banks([Bank; 2]);

impl Banks {
    fn new() -> Banks {
        Banks([1, 2].map(|shard| Bank::new(TOPOLOGY, ShardId(shard)).with_shipped_rules()))
    }

    fn grow(&mut self, total: u64) {
        let mut bytes = Vec::new();
        command::put_grow(&mut bytes, total);
        for index in [0, 1] {
            self.apply(index, &Value::from_slice(&bytes));
        }
    }

    fn apply(&mut self, index: usize, value: &Value) -> Vec<BlockResult> {
        let mut effects = SlotEffects::default();
        let slot = self.0[index].applied().next();
        self.0[index].apply(slot, value, &mut effects);
        effects.results
    }

    fn serve(&mut self, to: NodeId, request: &ShardRequest) -> Input {
        let index = to.0 as usize - 1;
        let response = match request {
            ShardRequest::Submit { request, blocks } => {
                ShardResponse::Done { request: *request, results: self.apply(index, blocks) }
            }
            ShardRequest::Clock { request } => ShardResponse::Clock {
                request: *request,
                now: self.0[index].keys().clock().now,
                is_full: false,
            },
            ShardRequest::Key { request, key, .. } => {
                ShardResponse::Key { request: *request, is_used: self.0[index].keys().get(*key).is_some() }
            }
            ShardRequest::Read { request, account, .. } | ShardRequest::LocalRead { request, account } => {
                ShardResponse::Balance {
                    request: *request,
                    balance: self.0[index].balance(*account).ok_or(Reason::UnknownAccount),
                    reserved: None,
                }
            }
            other => panic!("{other:?}"),
        };
        LinkEvent::Response { from: to, response }.into()
    }

    /// Answers everything until nothing more is sent.
    fn run(&mut self, world: &mut World, inputs: Vec<Input>) -> Vec<(u64, Outcome)> {
        let mut inputs = inputs;
        let mut answers = Vec::new();
        for _ in 0..50 {
            let out = world.later(Duration::from_millis(2), inputs);
            answers.extend(told(&out));
            inputs = out.send.iter().map(|(to, request)| self.serve(*to, request)).collect();
        }
        answers
    }
}

fn world() -> World {
    World::new(Coordinator::new(TOPOLOGY, TOPOLOGY.unmoved(), Timeouts::default(), START))
}

/// Submits a transfer with a key, and answers the request for the shard's time if there is one.
fn send_copy(world: &mut World, banks: &mut Banks, input: Input) -> Output {
    let out = world.turn([input]);
    let question = out.send.iter().find(|(_, request)| matches!(request, ShardRequest::Clock { .. }));
    match question.map(|(to, request)| banks.serve(*to, request)) {
        Some(answer) => world.turn([answer]),
        None => out,
    }
}

fn told(out: &Output) -> Vec<(u64, Outcome)> {
    out.answers.iter().map(|answer| (answer.tag, answer.outcome.clone())).collect()
}

fn transfer(from: u64, to: u64, amount: i64) -> Transfer {
    Transfer { from: AccountId(from), to: AccountId(to), amount }
}

fn with_key(tag: u64, transfers: &[Transfer]) -> Input {
    Input::Submit { tag, op: Op::keyed(b"order-1", NumberedRequest::pay(transfers.into())) }
}

/// Banks in which the first copy of an order has committed, through a gateway of its own.
fn paid(order: &[Transfer]) -> Banks {
    let mut banks = Banks::new();
    assert_eq!(
        banks.run(&mut world(), vec![with_key(1, order)]),
        [(1, Outcome::Write(WriteOutcome::Committed))]
    );
    banks
}

/// Another gateway, which has been used and has an open session.
fn gateway(banks: &mut Banks) -> World {
    let mut world = world();
    assert_eq!(banks.run(&mut world, vec![submit(2, 2, 1)]), [(2, Outcome::Write(WriteOutcome::Committed))]);
    world
}

/// The first copy commits, its reply is lost. The second goes through another gateway while the
/// shard of the key has no disk space for new work.
#[test]
fn a_fenced_copy_does_not_deny_what_an_earlier_one_did() {
    let order = [transfer(1, 3, 5)];
    let mut banks = paid(&order);
    assert_eq!(banks.0[0].balance(AccountId(1)), Some(5));
    let mut second = gateway(&mut banks);
    let out = send_copy(&mut second, &mut banks, with_key(3, &order));
    let full = ShardResponse::Refused { request: frame(&out.send, S1).0, why: ServerRefusal::StorageFull };
    let at_s2 = out.send.iter().find(|(to, _)| *to == S2).expect("a request");
    let vote = banks.serve(at_s2.0, &at_s2.1);
    let fenced = second.turn([LinkEvent::Response { from: S1, response: full }.into()]);
    let mut inputs = vec![vote];
    inputs.extend(fenced.send.iter().map(|(to, request)| banks.serve(*to, request)));
    assert_eq!(
        [told(&fenced), banks.run(&mut second, inputs)].concat(),
        [(3, Outcome::Write(WriteOutcome::Unknown))]
    );
}

/// The payee's shard has no majority, and the leader of the other one is busy for a moment.
#[test]
fn a_busy_leader_and_a_shard_that_is_down_deny_nothing() {
    let order = [transfer(1, 3, 5)];
    let mut banks = paid(&order);
    let mut second = gateway(&mut banks);
    let out = send_copy(&mut second, &mut banks, with_key(3, &order));
    let mut answers = told(&second.lose_s2());
    answers.extend(told(&second.turn([busy(&out.send, S1)])));
    let fence = second.later(Duration::from_millis(5), []);
    answers.extend(told(&fence));
    let inputs = fence.send.iter().map(|(to, request)| banks.serve(*to, request)).collect();
    answers.extend(banks.run(&mut second, inputs));
    assert_eq!(answers, [(3, Outcome::Write(WriteOutcome::Unknown))]);
}

/// The shard of the key has no majority. The other shard lacks the money, because the first copy
/// has moved it.
#[test]
fn a_copy_does_not_hear_that_the_money_is_missing_which_it_moved() {
    let order = [transfer(1, 4, 1), transfer(3, 4, 10)];
    let mut banks = paid(&order);
    let mut second = gateway(&mut banks);
    let out = send_copy(&mut second, &mut banks, with_key(3, &order));
    let at_s2 = out.send.iter().find(|(to, _)| *to == S2).expect("a request");
    let vote = banks.serve(at_s2.0, &at_s2.1);
    let mut answers = told(&second.turn([vote]));
    second.leading.retain(|server| *server != S1);
    answers.extend(told(&second.turn([LinkEvent::Disconnected(S1).into()])));
    for _ in 0..20 {
        answers.extend(told(&second.later(Duration::from_millis(500), [])));
    }
    assert_eq!(answers, [(3, Outcome::Write(WriteOutcome::Unknown))]);
}

/// The leader hangs and keeps its connection, and the time of its shard is not known.
#[test]
fn a_question_about_the_time_finds_the_next_leader() {
    let mut world = World::client();
    world.leading.clear();
    let mut answers = Vec::new();
    for tag in 0..20 {
        let mut inputs = vec![with_key(100 + tag, &[transfer(1, 2, 1)])];
        for _ in 0..70 {
            let out = world.later(Duration::from_millis(100), std::mem::take(&mut inputs));
            answers.extend(told(&out));
        }
    }
    assert_eq!((answers.len(), world.coordinator.driver.links[0].leader()), (20, None), "{answers:?}");
}

/// A server is suspended while it asks whether the receiver exists. Meanwhile the client's second
/// copy moves the money through another server, and its key is forgotten.
#[test]
fn a_key_is_protected_while_an_account_is_looked_for() {
    let mut banks = Banks::new();
    banks.grow(6);
    let mut first = world();
    let mut second = world();
    // Its session is open.
    assert_eq!(banks.run(&mut first, vec![submit(1, 2, 1)]), [(1, Outcome::Write(WriteOutcome::Committed))]);
    let order = [transfer(3, 5, 4)];
    let out = first.turn([with_key(2, &order)]);
    let (to, request) =
        out.send.iter().find(|(_, r)| matches!(r, ShardRequest::LocalRead { .. })).expect("a question");
    // The answer waits in the buffer of the socket.
    let exists = banks.serve(*to, request);
    assert_eq!(
        banks.run(&mut second, vec![with_key(3, &order)]),
        [(3, Outcome::Write(WriteOutcome::Committed))]
    );
    assert_eq!(banks.0[1].balance(AccountId(3)), Some(6));
    let hour = 3_600_000;
    for ticks in 0..70 {
        let mut bytes = Vec::new();
        command::put_clock(&mut bytes, 30 * hour + ticks, 5 * hour);
        banks.apply(1, &Value::from_slice(&bytes));
    }
    first.now = first.now + Duration::from_secs(30 * 3600);
    assert_eq!(banks.run(&mut first, vec![exists]), [(2, Outcome::Write(WriteOutcome::Unknown))]);
    assert_eq!(banks.0[1].balance(AccountId(3)), Some(6));
}

/// S2 has added its new accounts, and S1 has not. One shard's answer says nothing about another
/// shard.
#[test]
fn each_shard_speaks_for_its_own_accounts() {
    let mut banks = Banks::new();
    let mut bytes = Vec::new();
    command::put_grow(&mut bytes, 2048);
    banks.apply(1, &Value::from_slice(&bytes));
    let mut world = world();
    let ours = AccountId(5);
    let theirs = AccountId(5 + crate::base::config::Placement::BLOCK);
    let read = Input::Submit { tag: 1, op: Op::Read(theirs, Detail::Balance) };
    assert_eq!(banks.run(&mut world, vec![read]), [(1, Outcome::Read(ReadOutcome::Balance(0)))]);
    let refused = |tag| vec![(tag, Outcome::Write(WriteOutcome::Aborted(Reason::UnknownAccount)))];
    let inward = Transfer { from: AccountId(3), to: ours, amount: 1 };
    let hold = NumberedRequest::Hold { transfer: inward, ttl: Ttl(1000) };
    for (tag, request) in [(2, NumberedRequest::Transfer(inward)), (3, hold)] {
        let op = Op::keyed(b"order-1", request);
        assert_eq!(banks.run(&mut world, vec![Input::Submit { tag, op }]), refused(tag));
    }
    banks.grow(4096);
    let order = [transfer(3, 5, 1), transfer(3, theirs.0 + 9, 1)];
    assert_eq!(
        banks.run(&mut world, vec![with_key(4, &order)]),
        [(4, Outcome::Write(WriteOutcome::Committed))]
    );
}

/// A leader answers every request, but takes three seconds. It is slow, not gone.
#[test]
fn a_slow_leader_carries_out_transfers_with_keys() {
    let mut banks = Banks::new();
    let mut world = world();
    let mut inputs = vec![with_key(1, &[transfer(1, 2, 4)])];
    let mut answers = Vec::new();
    let mut late = std::collections::VecDeque::new();
    for _ in 0..150 {
        let out = world.later(Duration::from_millis(100), std::mem::take(&mut inputs));
        answers.extend(told(&out));
        late.push_back(out.send.iter().map(|(to, request)| banks.serve(*to, request)).collect::<Vec<_>>());
        if late.len() > 30 {
            inputs = late.pop_front().expect("it is long");
        }
    }
    assert_eq!(answers, [(1, Outcome::Write(WriteOutcome::Committed))]);
}
