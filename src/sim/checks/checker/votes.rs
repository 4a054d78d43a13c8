//! Checks that reads wait for the transactions that may have committed (T6).
//!
//! A transaction may commit as soon as a server has sent the shard's YES. No server of the shard
//! may answer a later read of a locked account without the transaction's outcome. The sender must
//! not answer an earlier read of a numbered account either. Named accounts are read at a stamp
//! (L11).

use std::collections::BTreeSet;
use std::fmt::Display;

use crate::bank::command::{self, Command};
use crate::bank::{AccountRef, TxnStatus};
use crate::base::types::{ClientId, NodeId, ShardId, TxnId};
use crate::base::vec_map::VecMap;
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::shard::Shard;

struct ArrivedRequest {
    request: ShardRequest,
    /// The length of [`SentVotes::sent`] when the request arrived, which is the number of distinct
    /// YES votes sent until then.
    votes: usize,
    /// The number of cuts that the shard had decided when the request arrived.
    cuts: usize,
}

#[derive(Default)]
pub(crate) struct SentVotes {
    /// Requests without an answer, by server, client and number.
    unanswered: VecMap<(NodeId, ClientId, u64), ArrivedRequest>,
    /// For each YES of a shard: the number of votes that were sent before it, and the servers that
    /// have sent it.
    sent: VecMap<(ShardId, TxnId), (usize, BTreeSet<NodeId>)>,
}

impl SentVotes {
    pub(crate) fn arrived(&mut self, server: NodeId, client: ClientId, request: &ShardRequest, cuts: usize) {
        if !matches!(request, ShardRequest::Probe { .. } | ShardRequest::LocalRead { .. }) {
            let arrival = ArrivedRequest { request: request.clone(), votes: self.sent.len(), cuts };
            self.unanswered.insert((server, client, request.number()), arrival);
        }
    }

    /// Records the YES votes in a server's response. If the response answers a read, checks it.
    pub(crate) fn replied(&mut self, server: &Shard, client: ClientId, response: &ShardResponse) {
        let me = server.id();
        let Some(arrival) = self.unanswered.remove(&(me, client, response.number())) else { return };
        match (arrival.request, response) {
            (ShardRequest::Submit { blocks, .. }, ShardResponse::Done { results, .. }) => {
                let blocks = command::blocks(&blocks.0).map(|block| block.expect("P4: the leader took it"));
                for (block, result) in blocks.zip(results) {
                    let is_voted_on = matches!(
                        block,
                        Command::Prepare { .. }
                            | Command::Transaction { .. }
                            | Command::Ledger(_)
                            | Command::Fence { .. }
                    );
                    if !is_voted_on {
                        continue;
                    }
                    let Some(range) = block.range() else { continue };
                    let statuses = result.unpack().expect("a status for each transaction");
                    let votes = range.seqs().zip(statuses).filter(|(_, status)| *status == TxnStatus::Yes);
                    for (seq, _) in votes {
                        self.record_yes(server, range.id(seq));
                    }
                }
            }
            (ShardRequest::Status { id, .. }, ShardResponse::Status { status, .. })
                if *status == Some(TxnStatus::Yes.code()) =>
            {
                self.record_yes(server, id);
            }
            (ShardRequest::Read { account, .. }, ShardResponse::Balance { balance: Ok(_), .. }) => {
                self.check_read(server, account.into(), account, arrival.votes);
            }
            (
                ShardRequest::Account { account, settled: None, .. },
                ShardResponse::Account { info: Ok(_), .. },
            ) => {
                // A cut may have moved the account to a child after the answer, in the same turn.
                let ledger = server.bank().ledger();
                let was_cut = ledger.map().cuts().len() > arrival.cuts;
                let position = if was_cut { ledger.row_of(&account) } else { ledger.position(&account) };
                let position = position.expect("G8: an account was read that the shard does not have");
                self.check_read(server, AccountRef::Named(position), account, arrival.votes);
            }
            _ => {}
        }
    }

    /// Checks a read that arrived when `before` votes had been sent.
    fn check_read(&self, server: &Shard, account: AccountRef, name: impl Display, before: usize) {
        let me = server.id();
        let is_named = matches!(account, AccountRef::Named(_));
        let locks = server.bank().locks().iter();
        for (id, _) in locks.filter(|(_, lock)| lock.account_refs().any(|locked| locked == account)) {
            let sent = self.sent.get(&(server.shard(), id));
            assert!(
                sent.is_none_or(|(order, servers)| *order >= before && (is_named || !servers.contains(&me))),
                "T6: {me} answered the balance of {name} without {id}, which may have committed"
            );
        }
    }

    /// Records that `server` has sent a YES on the transaction `id`.
    fn record_yes(&mut self, server: &Shard, id: TxnId) {
        let order = self.sent.len();
        let sent = self.sent.entry((server.shard(), id));
        sent.or_insert_with(|| (order, BTreeSet::new())).1.insert(server.id());
    }
}
