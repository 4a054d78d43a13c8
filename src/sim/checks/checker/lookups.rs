//! Checks the answers to lookups of transaction ids against the logs (T2).

use super::*;
use crate::coordinator::Found;

impl Checker {
    fn all_of(&self, id: TxnId) -> impl Iterator<Item = &TxnHistory> {
        self.txns.range((id, None)..).take_while(move |((other, _), _)| *other == id).map(|(_, txn)| txn)
    }

    /// Whether every participant of a transfer with this id has decided a YES (T2).
    pub(crate) fn has_committed(&self, id: TxnId) -> bool {
        let yes = |txn: &TxnHistory| txn.participants.iter().all(|part| txn.votes.get(part) == Some(&true));
        self.all_of(id).any(|txn| !txn.participants.is_empty() && yes(txn))
    }

    /// Whether the logs justify the answer to a lookup (T2). `committed` says whether a transfer
    /// with this id had committed when the lookup was submitted.
    pub(crate) fn is_lookup_consistent(&self, id: TxnId, committed: bool, found: Found) -> bool {
        let votes = |vote| self.all_of(id).any(|txn| txn.votes.values().any(|yes| *yes == vote));
        let closed = |shard| self.sessions.is_closed(shard, id.session);
        let has_no = votes(false) || self.refused_reads.contains(&id);
        match found {
            Found::Committed => self.has_committed(id),
            Found::Aborted(_) => !committed && (has_no || self.topology.roster().shards().all(closed)),
            Found::InDoubt => !committed && votes(true),
            Found::Finished => {
                self.topology.roster().shards().any(|shard| self.sessions.is_expired(shard, id.session))
                    || !self.client_ids.contains(&id)
            }
            Found::NeverSeen => !committed,
        }
    }
}
