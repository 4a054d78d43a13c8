//! A coordinator and the states of its shards. In each round, a shard answers the requests that it
//! has received.

use std::collections::BTreeMap;

use rand::RngExt;
use rand::rngs::SmallRng;

use super::*;
use crate::bank::{AccountRef, SlotEffects};
use crate::base::config::{Locks, Rules};

pub(super) const SHIPPED: Rules = Rules { level: HIGHEST_LEVEL, locks: Locks::Shared };

pub(super) struct Shards {
    pub coordinator: Coordinator,
    pub banks: Vec<Bank>,
    pub journals: Vec<Vec<u8>>,
    pub now: Time,
    pub out: Output,
    pub under_way: Vec<(NodeId, ShardRequest)>,
    pub answers: BTreeMap<u64, Outcome>,
    pub tags: u64,
    pub rounds: usize,
    pub put_off: usize,
    /// Delays some requests by a round, so that others overtake them.
    pub disorder: Option<SmallRng>,
    pub silent: Option<NodeId>,
    /// The server that refuses every proposal, and its reason.
    pub refusing: Option<(NodeId, ServerRefusal)>,
    /// The time that leaders report for keys and reservations.
    pub shard_time: u64,
}

impl Shards {
    /// A bank with one server in each of `clusters` clusters, the added ones included.
    pub(super) fn found(topology: Topology, clusters: u16, rules: Rules) -> Shards {
        let roster = topology.roster().with_clusters(clusters);
        let mut shards = Shards {
            coordinator: Coordinator::new(topology, topology.unmoved(), Timeouts::default(), START)
                .with_roster(roster.clone(), START),
            banks: roster.shards().map(|shard| Bank::new(topology, shard)).collect(),
            journals: vec![Vec::new(); clusters.into()],
            now: START,
            out: Output::default(),
            under_way: Vec::new(),
            answers: BTreeMap::new(),
            tags: 0,
            rounds: 0,
            put_off: 0,
            disorder: None,
            silent: None,
            refusing: None,
            shard_time: 1,
        };
        for server in roster.servers() {
            shards.apply(server, |blocks| command::put_level(blocks, rules, ""));
            shards.step(LinkEvent::Connected(server).into());
        }
        shards
    }

    /// Applies one slot. The clock of D2 is far ahead of the others.
    pub(super) fn apply(&mut self, server: NodeId, put: impl FnOnce(&mut Vec<u8>)) -> Vec<BlockResult> {
        let mut blocks = Vec::new();
        put(&mut blocks);
        command::set_wall_time(&mut blocks, self.now.0 * if server == S2 { 2000 } else { 1000 });
        command::check(&blocks).expect("valid blocks");
        let bank = &mut self.banks[server.index()];
        for block in command::blocks(&blocks).flatten() {
            assert!(!block.needs_rules_above(bank.rules().level), "P4: {server}");
        }
        let mut effects = SlotEffects::default();
        bank.apply(bank.applied().next(), &Value::from_slice(&blocks), &mut effects);
        self.journals[server.index()].extend(effects.events.bytes());
        effects.results
    }

    pub(super) fn step(&mut self, input: Input) {
        self.coordinator.step(self.now, input, &mut self.out);
    }

    pub(super) fn enqueue(&mut self, mode: PipelineMode, op: Op) -> u64 {
        self.tags += 1;
        self.step(Input::Enqueue { pipeline: PipelineId { number: 0, mode }, tag: self.tags, op });
        self.tags
    }

    pub(super) fn round(&mut self) {
        self.rounds += 1;
        assert!(self.rounds < 2000, "O1: a pipeline hangs");
        self.now = self.now + Duration::from_millis(1);
        self.step(Input::TurnEnd);
        self.under_way.append(&mut self.out.send);
        for (from, request) in std::mem::take(&mut self.under_way) {
            let is_delayed =
                self.silent == Some(from) || self.disorder.as_mut().is_some_and(|rng| rng.random_bool(0.3));
            match (!is_delayed).then(|| self.respond(from, &request)).flatten() {
                Some(response) => self.step(LinkEvent::Response { from, response }.into()),
                None => self.under_way.push((from, request)),
            }
        }
        for event in self.out.events.drain(..) {
            self.put_off += if let CoordinatorEvent::PutOff { transfers } = event { transfers } else { 0 };
        }
        self.answers.extend(self.out.answers.drain(..).map(|answer| (answer.tag, answer.outcome)));
    }

    /// `None` for a read that waits for a lock.
    pub(super) fn respond(&mut self, server: NodeId, asked: &ShardRequest) -> Option<ShardResponse> {
        let bank = &self.banks[server.index()];
        let request = asked.number();
        Some(match asked {
            ShardRequest::Probe { .. } => ShardResponse::Leading {
                request,
                ballot: Ballot::new(1, server),
                decided: bank.applied(),
                level: bank.rules().level,
                cuts: bank.ledger().map().cuts().to_vec(),
            },
            ShardRequest::Clock { .. } => {
                ShardResponse::Clock { request, now: self.shard_time, is_full: false }
            }
            ShardRequest::Read { account, .. } if bank.is_locked(*account) => return None,
            ShardRequest::Read { account, .. } => {
                ShardResponse::Balance { request, balance: Ok(bank.balance(*account)?), reserved: None }
            }
            ShardRequest::Submit { .. }
                if let Some((refusing, why)) = &self.refusing
                    && *refusing == server =>
            {
                ShardResponse::Refused { request, why: why.clone() }
            }
            ShardRequest::Submit { blocks, .. } => ShardResponse::Done {
                request,
                results: self.apply(server, |out| out.extend_from_slice(&blocks.0)),
            },
            ShardRequest::Account { account, .. } => {
                let position = bank.ledger().position(account);
                if position.is_some_and(|position| bank.is_locked(AccountRef::Named(position))) {
                    return None;
                }
                ShardResponse::Account {
                    request,
                    info: bank.ledger().account(account).map(Box::new).ok_or(Reason::UnknownAccount),
                }
            }
            other => panic!("{other:?}"),
        })
    }

    pub(super) fn run_as(&mut self, mode: PipelineMode, ops: impl IntoIterator<Item = Op>) -> Vec<Outcome> {
        let tags: Vec<u64> = ops.into_iter().map(|op| self.enqueue(mode, op)).collect();
        self.await_all(&tags)
    }

    pub(super) fn await_all(&mut self, tags: &[u64]) -> Vec<Outcome> {
        self.rounds = 0;
        while !tags.iter().all(|tag| self.answers.contains_key(tag)) {
            self.round();
        }
        assert!(self.coordinator.front.pipelines.0.is_empty());
        tags.iter().map(|tag| self.answers[tag].clone()).collect()
    }

    pub(super) fn run(&mut self, ops: impl IntoIterator<Item = Op>) -> Vec<Outcome> {
        self.run_as(PipelineMode::Overlapping, ops)
    }
}
