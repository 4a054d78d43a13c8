//! The step that a reshard adds to a [restore](super::restored) (B6 to B8).

use super::StoppedShards;
use crate::bank::numbered::moving::move_accounts;
use crate::base::config::{Move, MoveError};
use crate::base::types::Session;

impl StoppedShards<'_> {
    /// Finishes the transactions in doubt, and moves numbered accounts to other shards.
    pub(super) fn reshard(&mut self, moves: &[Move]) -> Result<(), MoveError> {
        // B8: a lock refers to the old shards of its accounts.
        self.finish_in_doubt();
        // A `bank grow` that has reached only some shards is completed too.
        self.align();
        let map = self.banks[0].account_map().after(moves, self.banks[0].total_accounts())?;
        // B8: a retry would ask the new shards, which have no register for it.
        let sessions: Vec<Session> = self.banks.iter().flat_map(|bank| bank.sessions().known()).collect();
        for session in sessions {
            self.expire(session);
        }
        let founders = usize::from(self.banks[0].topology.clusters);
        let mut shards =
            Vec::from_iter(self.banks[..founders].iter_mut().map(|bank| &mut bank.accounts.numbered));
        move_accounts(&mut shards, moves, &map);
        Ok(())
    }
}
