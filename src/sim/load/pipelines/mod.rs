//! Clients that send pipelines: many dependent requests, without waiting for the answers.
//!
//! In a third of the runs, some clients send their usual operations as a pipeline, which competes
//! with all other clients. Further pipelines have *private* accounts, so that a sequential model
//! can predict each answer. Other clients read these accounts, and lock their money with transfers
//! that always fail.

mod slow_payee;

use crate::coordinator::{Op, PipelineId, PipelineMode};
use crate::ledger::{Account, Amount, Direction, Limit, Request};
use crate::sim::chaos::{MAX_OPEN_OPERATIONS, Simulation};
use crate::sim::workload::SplitMix64;

const ACCOUNTS: u64 = 4;
const MAX_PIPELINES: u64 = 4;

pub(crate) struct PipelineLoad {
    /// A separate generator, so that runs without pipelines draw no numbers for them.
    rng: SplitMix64,
    is_on: bool,
    /// The latest private pipeline.
    id: PipelineId,
    client: u32,
    /// The requests of that pipeline so far.
    requests: Vec<Request>,
    /// The number of operations that the pipeline has yet to send.
    left: u64,
    last_tag: u64,
}

impl PipelineLoad {
    pub(crate) fn new(seed: u64) -> PipelineLoad {
        let mut rng = SplitMix64::new(seed ^ 0x0bde);
        let id = PipelineId { number: 0, mode: PipelineMode::Overlapping };
        PipelineLoad { is_on: rng.one_in(3), rng, id, client: 0, requests: Vec::new(), left: 0, last_tag: 0 }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.is_on
    }

    /// Whether the pipeline's mode skips all requests after a failure.
    fn can_stop(&self) -> bool {
        matches!(self.id.mode, PipelineMode::UntilUnknown | PipelineMode::UntilRefused)
    }

    fn account(&self, number: u64) -> Account {
        format!("p{}.{}/PIP", self.id.number, number * 37).parse().expect("a valid name")
    }

    /// Draws one of the pipeline's accounts. At least half of the draws return the first account,
    /// which therefore pays or is paid many times in a row.
    fn any_account(&mut self) -> Account {
        let number = self.rng.below(2) * self.rng.below(ACCOUNTS);
        self.account(number)
    }

    fn next_request(&mut self) -> Request {
        let count = self.requests.len() as u64;
        let key = count.to_string();
        let amount = Amount(1 + self.rng.below(10));
        let from = self.any_account();
        let to = self.any_account();
        let request = match self.rng.below(24) {
            _ if count < ACCOUNTS => Request::open(&self.account(count), Limit::of(Amount(2 * amount.0))),
            0 => Request::freeze(&from, Direction::Out).key(&key),
            1..3 => Request::unfreeze(&from).key(&key),
            3 => Request::limit(&from, Limit::of(amount)).key(&key),
            4..6 => self.requests[self.rng.below(count) as usize].clone(),
            _ if from != to => Request::transfer(&key, &from, &to, amount),
            6..12 => Request::withdraw(&key, &from, amount),
            _ => Request::deposit(&key, &from, amount),
        };
        self.requests.push(request.clone());
        request
    }
}

impl Simulation {
    pub(crate) fn continue_pipelining(&mut self) {
        if !self.pipelines.is_on || self.plan.swarm.ledger == 0 {
            return;
        }
        let PipelineLoad { client, last_tag, left, .. } = self.pipelines;
        let last = self.world.clients.get(&client).and_then(|client| client.submissions.get(&last_tag));
        if last.is_none_or(|last| left == 0 && !last.outcomes.is_empty()) {
            return self.begin_pipeline();
        }
        if self.pipelines.rng.one_in(8)
            && let Some(reader) = self.any_client()
            && self.world.clients[&reader]
                .submissions
                .values()
                .filter(|submission| submission.outcomes.is_empty())
                .count()
                < MAX_OPEN_OPERATIONS
        {
            self.world.submit_in(reader, None, Op::Account(self.pipelines.any_account()));
        }
        if left > 0 {
            self.extend_pipeline();
        }
    }

    fn begin_pipeline(&mut self) {
        // An event exists once an account is open, which shows that the bank supports named
        // accounts.
        let is_due = self.pipelines.id.number < MAX_PIPELINES && !self.world.checker.events.is_empty();
        let Some(client) = self.any_client() else { return };
        if !is_due || !self.pipelines.rng.one_in(10) {
            return;
        }
        let load = &mut self.pipelines;
        let mode = match load.rng.below(8) {
            0 => PipelineMode::LocalOverlap,
            1 => PipelineMode::UntilUnknown,
            2..4 => PipelineMode::UntilRefused,
            _ => PipelineMode::Overlapping,
        };
        load.id = PipelineId { number: load.id.number + 1, mode };
        load.client = client;
        load.requests.clear();
        load.left = ACCOUNTS + 8 + load.rng.below(16);
        self.extend_pipeline();
    }

    fn extend_pipeline(&mut self) {
        let load = &mut self.pipelines;
        let count = if load.can_stop() { load.left } else { 1 + load.rng.below(load.left) };
        load.left -= count;
        for _ in 0..count {
            let op = if !self.pipelines.can_stop() && self.pipelines.rng.one_in(10) {
                Op::Account(self.pipelines.any_account())
            } else if !self.pipelines.can_stop()
                && self.pipelines.id.number.is_multiple_of(2)
                && self.pipelines.rng.one_in(3)
            {
                Op::NamedBalance(self.pipelines.any_account())
            } else {
                let request = self.pipelines.next_request();
                self.next_submission(request)
            };
            self.pipelines.last_tag =
                self.world.submit_in(self.pipelines.client, Some(self.pipelines.id), op);
        }
        self.contend();
    }

    /// Lets a random client lock money of a private account, with a transfer to an account that was
    /// never opened.
    fn contend(&mut self) {
        let Some(client) = self.any_client() else { return };
        let load = &mut self.pipelines;
        let nobody = ACCOUNTS + load.rng.below(8);
        let amount = Amount(1 + load.rng.below(15));
        let key = format!("other{}", load.last_tag);
        let request = Request::transfer(&key, &load.any_account(), &load.account(nobody), amount);
        let op = self.next_submission(request);
        self.world.submit_in(client, None, op);
    }
}
