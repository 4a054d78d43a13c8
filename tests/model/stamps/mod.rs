//! A payment between named accounts of two shards whose wall clocks differ (L2, L3, L5).
//!
//! The first client pays from alice to bob. The second one spends that money, or repeats the
//! payment under its key. Both are production coordinators, and the leaders of the shards recover
//! what they have in doubt. Each connection keeps the order of its messages, and may stop at any of
//! them for good. So the first client may die at any moment, or wake up after the recovery.
//!
//! A client reacts to each response at once, and a leader begins to recover as soon as it has a
//! lock. That loses no order of the logs, because their requests may arrive arbitrarily late. No
//! request times out. All orders together are too many, so each configuration leaves some requests
//! out: see [`Bounds`].

mod server;

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};

use shardpaxosbank::internal::bank::TxnStatus;
use shardpaxosbank::internal::coordinator::message::ShardResponse;
use shardpaxosbank::internal::coordinator::{self, LinkEvent, Op, Outcome, WriteOutcome};
use shardpaxosbank::internal::shard::Input;
use shardpaxosbank::ledger::{Account, Amount, Limit, Request, Stamp};
use shardpaxosbank::types::{ClientId, ShardId};
use stateright::{Model, Property};

use super::check::{explore_all, is_full};
use super::node::{Node, Shared};
use super::pair::{Pair, TOPOLOGY};
use super::state::{Client, Packet, first_of_each_connection, send};
use server::{Books, Entry, Server, Servers, Turn};

/// The keys of the first client's request, and of the one that spends its money.
const PAYMENT: &str = "payment";
const SPENDING: &str = "spending";
const AMOUNT: Amount = Amount(3);

const HOUR: u64 = 3_600_000_000_000;
/// A wall time in 2027.
const NOW: u64 = 500_000 * HOUR;

/// An account of the first shard and one of the second.
fn alice_and_bob() -> [Account; 2] {
    [("alice", 1), ("bob", 2)].map(|(holder, shard)| {
        let mut names = (1..).map(|n| format!("{holder}{n}/EUR").parse::<Account>().expect("a valid name"));
        names
            .find(|name| name.home(&TOPOLOGY.placement()) == Some(ShardId(shard)))
            .expect("names have no end")
    })
}

/// A decision of a recoverer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Recovery {
    Abort,
    /// No shard has applied the payment yet.
    Commit,
    /// The other shard has applied it, and so has fixed its stamp.
    SecondCommit,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct State {
    servers: [Shared<Server>; 2],
    clients: [Shared<Client>; 2],
    told: [Option<Outcome>; 2],
    net: Vec<Shared<Packet>>,
    /// The last decision of each leader's recoverer.
    recoveries: [Option<Recovery>; 2],
    /// Whether each leader is going to recover its next lock.
    will_recover: [bool; 2],
    /// Whether the second client is going to try again if it meets the payment in doubt.
    will_retry: bool,
}

impl State {
    fn books(&self) -> impl Iterator<Item = &Books> {
        self.servers.iter().map(|server| &*server.books)
    }

    fn has_locks(&self) -> bool {
        self.books().any(|books| books.locks > 0)
    }

    /// The stamps that shards have given to this key.
    fn stamps(&self, key: &str) -> BTreeSet<Stamp> {
        self.books().flat_map(|books| books.stamps(key)).collect()
    }

    fn told_stamp(&self, client: usize) -> Option<Stamp> {
        match self.told[client] {
            Some(Outcome::Write(WriteOutcome::Stamped(stamp) | WriteOutcome::Repeated(stamp))) => Some(stamp),
            _ => None,
        }
    }
}

/// A configuration to explore. Its arrays have an element for each shard.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    /// The key of the second client's request, which also tells what it asks for.
    second: &'static str,
    /// By how many hours the wall clocks are ahead.
    hours: [u64; 2],
    /// Whether the leaders recover their first lock.
    recover: [bool; 2],
    /// Whether the first client lives long enough to send its outcome there.
    outcomes: [bool; 2],
    /// Whether the second client tries again after it has met the payment in doubt.
    retries: bool,
}

struct Stamps {
    bounds: Bounds,
    servers: Servers,
    first: State,
    /// The keys of the two clients' requests.
    keys: [&'static str; 2],
}

impl Stamps {
    /// Opens both accounts, gives alice enough for two payments, and submits both requests.
    fn new(bounds: Bounds) -> Stamps {
        let mut pair = Pair::new();
        for (node, hours) in pair.nodes.iter_mut().zip(bounds.hours) {
            let mut set = Node::clone(node);
            set.turn(vec![Input::WallTime(NOW + hours * HOUR)], None);
            *node = Shared::new(set);
        }
        let [alice, bob] = alice_and_bob();
        let [open_alice, open_bob] = [&alice, &bob].map(|account| Request::open(account, Limit::ZERO));
        let deposit = Request::deposit("deposit", &alice, Amount(2 * AMOUNT.0));
        for (client, request) in [(0, open_alice), (1, open_bob), (0, deposit)] {
            assert_matches!(
                pair.complete(client, Op::ledger(request)),
                Outcome::Write(WriteOutcome::Stamped(_))
            );
        }
        let payment = Request::transfer(PAYMENT, &alice, &bob, AMOUNT);
        let second = if bounds.second == PAYMENT {
            payment.clone()
        } else {
            Request::withdraw(SPENDING, &bob, AMOUNT)
        };
        pair.submit(0, Op::ledger(payment));
        pair.submit(1, Op::ledger(second));
        let Pair { nodes, clients, told, net, .. } = pair;
        let servers = Servers::new(nodes);
        let will_recover = bounds.recover;
        let will_retry = bounds.retries;
        let first = State {
            servers: servers.first(),
            clients,
            told,
            net,
            recoveries: [None; 2],
            will_recover,
            will_retry,
        };
        Stamps { bounds, servers, first, keys: [PAYMENT, bounds.second] }
    }

    /// Whether the time of a message does not matter. Of all responses, only the vote that a
    /// recoverer waits for leads to a slot without a further message.
    fn arrives_at_once(&self, packet: &Packet) -> bool {
        match packet {
            Packet::Response { to, response: ShardResponse::Done { results, .. }, .. } => {
                self.servers.host_of(*to).is_none()
                    || results.iter().all(|result| result.unpack() == Some(vec![TxnStatus::Done]))
            }
            _ => packet.is_probe(),
        }
    }

    fn deliver(&self, state: &mut State, position: usize) {
        let packet = state.net.remove(position);
        match &*packet {
            Packet::Response { from, to, response } => match self.servers.host_of(*to) {
                Some(index) => self.server_turn(state, index, Turn::Arrival(packet.clone())),
                None => self.client_turn(
                    state,
                    to.0 as usize,
                    LinkEvent::Response { from: *from, response: response.clone() }.into(),
                ),
            },
            Packet::Request { to, .. } | Packet::Peer { to, .. } => {
                self.server_turn(state, to.index(), Turn::Arrival(packet.clone()));
            }
        }
    }

    fn client_turn(&self, state: &mut State, index: usize, input: coordinator::Input) {
        let mut client = Client::clone(&state.clients[index]);
        let mut out = client.turn(vec![input]);
        let pauses =
            out.events.iter().any(|event| matches!(event, coordinator::CoordinatorEvent::Repeating { .. }));
        if index == 1 && pauses && std::mem::take(&mut state.will_retry) {
            client.wait();
            out.send.extend(client.turn(Vec::new()).send);
        }
        state.clients[index] = Shared::new(client);
        for answer in out.answers {
            state.told[index] = Some(answer.outcome);
        }
        for (to, request) in
            out.send.into_iter().filter(|(to, _)| index == 1 || self.bounds.outcomes[to.index()])
        {
            send(&mut state.net, Packet::Request { from: ClientId(index as u64), to, request });
        }
    }

    fn server_turn(&self, state: &mut State, index: usize, turn: Turn) {
        let turned = self.servers.turn(&state.servers[index], turn);
        let is_second = state.servers[1 - index].books.stamps(PAYMENT).next().is_some();
        let commit = if is_second { Recovery::SecondCommit } else { Recovery::Commit };
        let recovery = turned.recovered.map(|commits| if commits { commit } else { Recovery::Abort });
        state.recoveries[index] = recovery.or(state.recoveries[index]);
        state.servers[index] = turned.server;
        for packet in turned.sent {
            send(&mut state.net, packet);
        }
        if state.will_recover[index] && state.servers[index].books.locks > 0 {
            state.will_recover[index] = false;
            self.server_turn(state, index, Turn::Pause);
        }
    }

    /// Whether shards and clients know at most one stamp for each key.
    fn agree(&self, state: &State) -> bool {
        self.keys.into_iter().all(|key| {
            let told = (0..2)
                .filter(|client| self.keys[*client] == key)
                .filter_map(|client| state.told_stamp(client));
            state.stamps(key).into_iter().chain(told).collect::<BTreeSet<_>>().len() <= 1
        })
    }

    /// Whether each stamp that a client was told is in the books, once nothing is in doubt.
    fn keep_their_word(&self, state: &State) -> bool {
        let is_kept =
            |client| state.told_stamp(client).is_none() || !state.stamps(self.keys[client]).is_empty();
        state.has_locks() || (0..2).all(is_kept)
    }

    fn rules() -> Vec<Property<Stamps>> {
        vec![
            Property::always("L2: without locks, all balances add up to zero", |_, state: &State| {
                state.has_locks() || state.books().map(|books| books.sum).sum::<i128>() == 0
            }),
            Property::always("L3: shards and clients have one stamp for a key", Stamps::agree),
            Property::always("L3: two transactions have two stamps", |_, state: &State| {
                state.stamps(PAYMENT).is_disjoint(&state.stamps(SPENDING))
            }),
            Property::always("L3: by the stamps, no money is spent before it came", |_, state: &State| {
                state.books().all(has_no_debts)
            }),
            Property::always("L3: what is settled stays so", |_, state: &State| {
                state.books().all(|books| !books.has_reverted)
            }),
            Property::always("L5: a key pays once", |model: &Stamps, state: &State| {
                state.books().all(|books| model.keys.iter().all(|key| books.stamps(key).count() <= 1))
            }),
            Property::always("T3: a stamp is told only for what takes effect", Stamps::keep_their_word),
        ]
    }

    /// The situations that must occur within these bounds.
    fn situations(&self) -> Vec<Property<Stamps>> {
        let Bounds { second, recover, outcomes, retries, .. } = self.bounds;
        let mut all = Vec::new();
        let mut add = |is_possible: bool, name, occurs: fn(&Stamps, &State) -> bool| {
            all.extend(is_possible.then(|| Property::sometimes(name, occurs)));
        };
        add(true, "both clients have stamps, and no lock is left", |_, state| {
            (0..2).all(|client| state.told_stamp(client).is_some()) && !state.has_locks()
        });
        add(recover.contains(&true), "a recoverer aborts", |_, state| {
            state.recoveries.contains(&Some(Recovery::Abort))
        });
        add(recover == [true; 2], "both recoverers commit", |_, state| {
            state
                .recoveries
                .iter()
                .all(|recovery| recovery.is_some_and(|decision| decision != Recovery::Abort))
        });
        add(recover[0] && (outcomes[1] || recover[1]), "the payer's shard recovers second", |_, state| {
            state.recoveries[0] == Some(Recovery::SecondCommit)
        });
        add(recover[1] && (outcomes[0] || recover[0]), "the payee's shard recovers second", |_, state| {
            state.recoveries[1] == Some(Recovery::SecondCommit)
        });
        add(retries, "the second client succeeds after it has met the payment", |_, state| {
            !state.will_retry && state.told_stamp(1).is_some()
        });
        add(second == SPENDING, "the money is wanted before it comes", |_, state| {
            matches!(state.told[1], Some(Outcome::Write(WriteOutcome::Declined(_))))
                && state.told_stamp(0).is_some()
        });
        add(second == PAYMENT && recover.contains(&true), "a repetition pays after an abort", |_, state| {
            matches!(state.told[0], Some(Outcome::Write(WriteOutcome::Aborted(_) | WriteOutcome::Unknown)))
                && state.told_stamp(1).is_some()
        });
        all
    }
}

/// Whether no balance but that of `world` falls below zero if entries count in the order of stamps.
fn has_no_debts(books: &Books) -> bool {
    let mut entries: Vec<&Entry> = books.entries.iter().collect();
    entries.sort_by_key(|entry| entry.stamp);
    let mut balances = BTreeMap::new();
    entries.iter().flat_map(|entry| &entry.changes).all(|(account, change)| {
        let balance = balances.entry(account).or_insert(0);
        *balance += change;
        *balance >= 0 || account.is_world()
    })
}

impl Model for Stamps {
    type State = State;
    /// The message that arrives.
    type Action = Shared<Packet>;

    fn init_states(&self) -> Vec<State> {
        vec![self.first.clone()]
    }

    fn actions(&self, state: &State, packets: &mut Vec<Shared<Packet>>) {
        let first = first_of_each_connection(&state.net);
        packets.extend(first.into_iter().map(|(_, position)| state.net[position].clone()));
    }

    fn next_state(&self, last: &State, packet: Shared<Packet>) -> Option<State> {
        let mut state = last.clone();
        self.deliver(&mut state, last.net.iter().position(|other| *other == packet)?);
        while let Some(position) = state.net.iter().position(|packet| self.arrives_at_once(packet)) {
            self.deliver(&mut state, position);
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Stamps>> {
        Stamps::rules().into_iter().chain(self.situations()).collect()
    }
}

fn explore(bounds: Bounds) {
    explore_all(&format!("Stamps, {bounds:?}"), Stamps::new(bounds));
}

const FIRST: [bool; 2] = [true, false];
const SECOND: [bool; 2] = [false, true];
const BOTH: [bool; 2] = [true; 2];

/// The payer's clock is ahead, and the coordinator dies between its two outcomes.
const HALF_DONE: Bounds =
    Bounds { second: SPENDING, hours: [1, 0], recover: BOTH, outcomes: FIRST, retries: false };

#[test]
fn a_payment_whose_money_is_spent() {
    explore(HALF_DONE);
    explore(Bounds { hours: [0, 1], outcomes: SECOND, ..HALF_DONE });
    explore(Bounds { recover: SECOND, outcomes: BOTH, retries: true, ..HALF_DONE });
    if is_full() {
        explore(Bounds { hours: [0, 0], ..HALF_DONE });
        explore(Bounds { outcomes: BOTH, ..HALF_DONE });
        explore(Bounds { retries: true, ..HALF_DONE });
    }
}

#[test]
fn a_payment_that_is_repeated() {
    let repeated = Bounds { second: PAYMENT, ..HALF_DONE };
    explore(Bounds { recover: SECOND, ..repeated });
    explore(Bounds { recover: [false; 2], outcomes: BOTH, retries: true, ..repeated });
    if is_full() {
        explore(Bounds { hours: [0, 1], recover: FIRST, outcomes: SECOND, ..repeated });
    }
}
