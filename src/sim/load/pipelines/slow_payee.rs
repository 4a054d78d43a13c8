//! A pipeline that random requests hardly ever form, whose stamps are in order only because of a
//! *gate* (O3). The gate of a transaction is the participant from which the coordinator withholds
//! it until the other shards have voted on its predecessors.

use super::MAX_PIPELINES;
use crate::base::types::ShardId;
use crate::coordinator::{PipelineId, PipelineMode};
use crate::ledger::{Account, Amount, Limit, Request};
use crate::sim::chaos::Simulation;
use crate::sim::checks::bounds;

const PIPELINE: PipelineId = PipelineId { number: MAX_PIPELINES + 1, mode: PipelineMode::Overlapping };
/// The time for which the payee's shard stalls, which is longer than a round trip in the healed
/// world.
const STALL_US: u64 = 25_000;

impl Simulation {
    /// Pays from the shard whose wall clocks are furthest ahead into the one whose clocks are
    /// furthest behind, sends a payment that the payer's shard refuses, and withdraws the money.
    /// The payee's shard answers late.
    pub(in crate::sim) fn pay_slow_payee(&mut self) {
        if !self.pipelines.is_on || self.plan.swarm.ledger == 0 {
            return;
        }
        let Some(client) = self.world.clients.keys().next().copied() else { return };
        let roster = self.world.roster();
        let mut shards: Vec<ShardId> = self.world.checker.map().owners().collect();
        shards.sort_by_key(|shard| roster.servers_of(*shard).filter_map(|id| self.world.wall_time(id)).min());
        let [behind, .., ahead] = shards[..] else { return };
        let payer = self.account_in(ahead);
        let payee = self.account_in(behind);
        // With its limit, the payee can withdraw before the outcome of the payment arrives.
        let limit = Limit::of(Amount(10));
        self.run_pipeline(client, [Request::open(&payer, limit), Request::open(&payee, limit)]);
        for id in roster.servers_of(behind) {
            self.world.stall(id, STALL_US);
        }
        let requests = [
            Request::transfer("paid", &payer, &payee, Amount(10)),
            Request::transfer("refused", &payer, &payee, Amount(1000)),
            Request::withdraw("withdrawn", &payee, Amount(10)),
        ];
        self.run_pipeline(client, requests);
    }

    fn account_in(&self, shard: ShardId) -> Account {
        let mut names = (0..).map(|n| format!("slow{n}/PIP").parse::<Account>().expect("a valid name"));
        names
            .find(|name| name.home_in(self.world.checker.map()) == Some(shard))
            .expect("the shard has buckets")
    }

    /// Sends `requests` as one pipeline, and waits for their answers.
    fn run_pipeline(&mut self, client: u32, requests: impl IntoIterator<Item = Request>) {
        let mut tags = Vec::new();
        for request in requests {
            let op = self.next_submission(request);
            tags.push(self.world.submit_in(client, Some(PIPELINE), op));
        }
        let end = self.world.now + bounds::HEALING;
        while tags.iter().any(|tag| self.world.clients[&client].submissions[tag].outcomes.is_empty()) {
            assert!(self.world.now < end, "O1: a pipeline hangs in a healthy world");
            self.pass_time(1_000);
        }
    }
}
