//! Two clients whose sessions have the same number, and a transfer of each under the same id (T2).
//!
//! Two shards of one server each receive the prepares and outcomes of both clients in every order.
//! No client dies, and no time passes: T2 promises no more for sessions that were shared by
//! mistake.

use shardpaxosbank::internal::coordinator::{Op, Outcome, WriteOutcome};
use stateright::{Model, Property};

use super::check::explore_all;
use super::pair::{Pair, transfer};

/// The amount that moves from account 1 to account 2 while there is one client.
const FIRST: i64 = 1;
/// The amounts that the two clients transfer then.
const AMOUNTS: [i64; 2] = [2, 5];

/// A client has opened a session and then exists twice.
fn twins() -> Pair {
    let mut pair = Pair::new();
    assert_eq!(pair.complete(0, Op::Transfer(transfer(FIRST))), Outcome::Write(WriteOutcome::Committed));
    pair.clients[1] = pair.clients[0].clone();
    for (client, amount) in AMOUNTS.into_iter().enumerate() {
        pair.submit(client, Op::Transfer(transfer(amount)));
    }
    pair
}

/// Whether the accounts hold what follows from the outcomes that the clients were told.
fn adds_up(pair: &Pair) -> bool {
    let committed = pair
        .told
        .iter()
        .zip(AMOUNTS)
        .filter(|(told, _)| **told == Some(Outcome::Write(WriteOutcome::Committed)));
    let moved = FIRST + committed.map(|(_, amount)| amount).sum::<i64>();
    pair.balances() == [10 - moved, 10 + moved].map(|balance| balance as u64)
}

struct SameSession;

impl Model for SameSession {
    type State = Pair;
    /// The number of the message that arrives.
    type Action = usize;

    fn init_states(&self) -> Vec<Pair> {
        vec![twins()]
    }

    fn actions(&self, state: &Pair, packets: &mut Vec<usize>) {
        packets.extend(0..state.net.len());
    }

    fn next_state(&self, last: &Pair, packet: usize) -> Option<Pair> {
        let mut state = last.clone();
        state.deliver(packet);
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("T2: accounts hold what the clients were told", |_, state: &Pair| {
                !state.net.is_empty() || adds_up(state)
            }),
            Property::always(
                "T2: every client is told an outcome, and no hold remains",
                |_, state: &Pair| {
                    !state.net.is_empty() || !state.has_locks() && state.told.iter().all(Option::is_some)
                },
            ),
            Property::sometimes("one transfer commits", |_, state: &Pair| {
                state.told.contains(&Some(Outcome::Write(WriteOutcome::Committed)))
            }),
            Property::sometimes("each shard votes for another client", |_, state: &Pair| {
                let amounts = state.nodes.each_ref().map(|node| {
                    node.shard.bank().locks().iter().next().map(|(_, lock)| lock.transfers()[0].amount)
                });
                matches!(amounts, [Some(one), Some(other)] if one != other)
            }),
        ]
    }
}

#[test]
fn two_clients_with_the_same_session() {
    explore_all("Two clients with the same session number", SameSession);
}
