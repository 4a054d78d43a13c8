//! Two clients that use one key, one id or one reservation at the same time (B3, B4).
//!
//! Both are production coordinators with sessions of their own, and their transfers cross two
//! shards. Each connection keeps the order of its messages, and connections interleave in every
//! way. Each race lists its possible endings: no other one may occur, and each of them must. No
//! client dies, and the clocks of the shards reach no limit.

use std::assert_matches;
use std::time::Duration;

use shardpaxosbank::internal::bank::command::Ttl;
use shardpaxosbank::internal::coordinator::WriteOutcome::{Aborted, Committed, NotReserved};
use shardpaxosbank::internal::coordinator::{ControlOutcome, NumberedRequest, Op, Outcome, WriteOutcome};
use shardpaxosbank::types::Reason::IdReused;
use shardpaxosbank::types::{AccountId, Time, TxnId};
use stateright::{Model, Property};

use super::check::{explore_all, is_full};
use super::pair::{Pair, transfer};
use super::state::first_of_each_connection;

/// The time within which a client is answered if nothing is lost.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The outcomes of both clients, and the balances of payer and payee. Reserved money is in neither.
type Ending = ([WriteOutcome; 2], [u64; 2]);

struct Race {
    start: Pair,
    endings: Vec<Ending>,
    /// How often a client may repeat its transaction while messages of the other one are under way.
    early_repeats: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    /// The message with this number arrives.
    Deliver(usize),
    /// The next deadline of this client passes.
    Wait(usize),
}

fn ending(pair: &Pair) -> Option<Ending> {
    let [Some(one), Some(other)] = pair.told.clone() else { return None };
    pair.net.is_empty().then(|| ([one.of_write(), other.of_write()], pair.balances()))
}

impl Race {
    /// Whether a state is the ending with this number. An ending that is not listed needs no
    /// example.
    fn ends_with<const N: usize>(&self, pair: &Pair) -> bool {
        self.endings.get(N).is_none_or(|listed| ending(pair).as_ref() == Some(listed))
    }
}

impl Model for Race {
    type State = Pair;
    type Action = Step;

    fn init_states(&self) -> Vec<Pair> {
        vec![self.start.clone()]
    }

    fn actions(&self, pair: &Pair, steps: &mut Vec<Step>) {
        let first = first_of_each_connection(&pair.net);
        let deliveries = |client| {
            let own = first.iter().filter(move |(owner, _)| owner.0 as usize == client);
            own.map(|(_, position)| Step::Deliver(*position))
        };
        let is_busy = |client| deliveries(client).next().is_some();
        for (client, other) in [(0, 1), (1, 0)] {
            if pair.repeats[client] > self.early_repeats && is_busy(other) {
                continue;
            }
            steps.extend(deliveries(client));
            steps.extend((pair.told[client].is_none() && !is_busy(client)).then_some(Step::Wait(client)));
        }
        assert!(!steps.is_empty() || ending(pair).is_some(), "the bound on repetitions stops both clients");
    }

    fn next_state(&self, last: &Pair, step: Step) -> Option<Pair> {
        let mut pair = last.clone();
        match step {
            Step::Deliver(packet) => _ = pair.deliver(packet),
            Step::Wait(client) => _ = pair.wait(client),
        }
        Some(pair)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        assert!(self.endings.len() <= 3, "each ending needs a property of its own");
        vec![
            Property::always("B3, B4: the race has one of its endings", |race: &Race, pair: &Pair| {
                ending(pair).is_none_or(|ending| race.endings.contains(&ending))
            }),
            Property::always("T5: no lock remains", |_, pair: &Pair| {
                ending(pair).is_none() || !pair.has_locks()
            }),
            Property::always("every client is answered in time", |_, pair: &Pair| {
                pair.clients.iter().all(|client| client.clock <= Time::default() + ANSWER_TIMEOUT)
            }),
            Property::sometimes("the first ending", Race::ends_with::<0>),
            Property::sometimes("the second ending", Race::ends_with::<1>),
            Property::sometimes("the third ending", Race::ends_with::<2>),
        ]
    }
}

fn race(title: &str, mut start: Pair, ops: [Op; 2], endings: Vec<Ending>) {
    for (client, op) in ops.into_iter().enumerate() {
        start.submit(client, op);
    }
    explore_all(title, Race { start, endings, early_repeats: u8::from(is_full()) });
}

/// Both clients have sessions and know the leaders and their clocks, and both accounts have 10.
fn ready() -> Pair {
    let mut pair = Pair::new();
    for client in [0, 1] {
        let too_much = Op::keyed(b"first", NumberedRequest::Transfer(transfer(11)));
        assert_matches!(pair.complete(client, too_much).of_write(), Aborted(_));
    }
    pair
}

fn pay(amount: i64) -> Op {
    Op::keyed(b"order", NumberedRequest::Transfer(transfer(amount)))
}

fn reserve(amount: i64) -> Op {
    Op::keyed(b"order", NumberedRequest::Hold { transfer: transfer(amount), ttl: Ttl(60_000) })
}

fn post(amount: i64) -> Op {
    Op::keyed(b"order", NumberedRequest::Post([transfer(amount)].into()))
}

fn void() -> Op {
    Op::keyed(b"order", NumberedRequest::Void(AccountId(1)))
}

#[test]
fn two_clients_with_one_key() {
    race("One payment twice", ready(), [pay(3), pay(3)], vec![([Committed, Committed], [7, 13])]);
    let endings = vec![([Committed, Aborted(IdReused)], [7, 13]), ([Aborted(IdReused), Committed], [6, 14])];
    race("Two payments under one key", ready(), [pay(3), pay(4)], endings);
    let endings = vec![([Committed, Aborted(IdReused)], [7, 13]), ([Aborted(IdReused), Committed], [7, 10])];
    race("A payment and a reservation under one key", ready(), [pay(3), reserve(3)], endings);
}

#[test]
fn two_clients_with_one_id() {
    let mut start = ready();
    let Outcome::Control(ControlOutcome::Opened(session)) = start.complete(0, Op::Open) else {
        panic!("there is room for a session")
    };
    let pay = |amount| Op::WithClientId { id: TxnId { session, seq: 1 }, transfer: transfer(amount) };
    race("One transfer twice", start.clone(), [pay(3), pay(3)], vec![([Committed, Committed], [7, 13])]);
    let endings = vec![
        ([Committed, Aborted(IdReused)], [7, 13]),
        ([Aborted(IdReused), Committed], [6, 14]),
        // Each shard has given its register to another transfer.
        ([Aborted(IdReused), Aborted(IdReused)], [10, 10]),
    ];
    race("Two transfers under one id", start, [pay(3), pay(4)], endings);
}

#[test]
fn two_clients_with_one_reservation() {
    let mut start = ready();
    race(
        "One reservation twice",
        start.clone(),
        [reserve(5), reserve(5)],
        vec![([Committed, Committed], [5, 10])],
    );
    assert_eq!(start.complete(0, reserve(5)).of_write(), Committed);
    race("One post twice", start.clone(), [post(3), post(3)], vec![([Committed, Committed], [7, 13])]);
    let endings = vec![([Committed, Aborted(IdReused)], [7, 13]), ([Aborted(IdReused), Committed], [6, 14])];
    race("Two posts of one reservation", start.clone(), [post(3), post(4)], endings);
    let endings = vec![([Committed, Aborted(IdReused)], [7, 13]), ([NotReserved, Committed], [10, 10])];
    race("A post and a void", start, [post(3), void()], endings);
}
