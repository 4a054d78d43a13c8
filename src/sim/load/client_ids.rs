//! Clients that choose the ids of their transactions. They retry a transaction through any
//! coordinator, and look up its outcome. Sometimes a client reuses an id for a different
//! transaction.

use crate::base::types::{AccountId, Session, ShardId, Transfer, TxnId};
use crate::coordinator::Op;
use crate::sim::chaos::Simulation;

/// The number of latest transactions from which clients pick one to retry.
const RECENT: u64 = 6;

impl Simulation {
    pub(crate) fn submit_with_client_id(&mut self, client: u32) {
        let sessions = self.world.opened.len() as u64;
        if sessions == 0 || self.world.rng.one_in(30) {
            self.world.submit(client, Op::Open);
            return;
        }
        let known = self.with_client_ids.len() as u64;
        let recent = known.saturating_sub(1 + self.below(RECENT));
        let op = match (self.below(100), known) {
            (0..40, 1..) => self.with_client_ids[recent as usize].1.clone(),
            (40..48, 1..) => {
                let id = self.with_client_ids[recent as usize].0;
                self.transaction_with_id(id)
            }
            (48..60, 1..) => {
                let id = self.with_client_ids[recent as usize].0;
                self.world.submit(client, Op::Lookup(id));
                return;
            }
            _ => {
                let id = self.new_client_id();
                self.transaction_with_id(id)
            }
        };
        if let Some(id) = op.id()
            && !self.with_client_ids.contains(&(id, op.clone()))
        {
            self.with_client_ids.push((id, op.clone()));
        }
        self.world.submit(client, op);
    }

    /// Draws a transaction of one or several transfers with the id `id`.
    fn transaction_with_id(&mut self, id: TxnId) -> Op {
        if !self.chance(self.plan.swarm.transactions) {
            return Op::WithClientId { id, transfer: self.some_transfer() };
        }
        let count = 2 + self.below(3);
        let transfers = (0..count).map(|_| self.some_transfer()).collect();
        Op::Transaction { id: Some(id), transfers }
    }

    /// Draws a new id. It is usually the next id of a recently opened session, and sometimes an id
    /// of a coordinator's session or of a session that does not exist.
    fn new_client_id(&mut self) -> TxnId {
        if self.world.rng.one_in(15) {
            let shard = ShardId(1 + self.below(u64::from(self.world.options.topology.clusters)) as u16);
            let number = if self.world.rng.one_in(3) { 1 << 40 } else { 1 + self.below(4) };
            return TxnId { session: Session::new(shard, number), seq: 1 + self.below(RECENT) };
        }
        let opened = &self.world.opened;
        let back = self.world.rng.below(opened.len().min(3) as u64) as usize;
        let session = opened[opened.len() - 1 - back];
        let used = self.with_client_ids.iter().filter(|(id, _)| id.session == session).map(|(id, _)| id.seq);
        TxnId { session, seq: used.max().unwrap_or(0) + 1 }
    }

    fn some_transfer(&mut self) -> Transfer {
        let accounts = self.world.options.topology.accounts;
        let from = self.any_account();
        let to = AccountId(1 + (from.0 + self.below(accounts - 1)) % accounts);
        Transfer { from, to, amount: (self.plan.unit * (1 + self.below(12))) as i64 }
    }
}
