//! A server's answer to `bank found` (W3).
//!
//! [Paxos](crate::paxos) makes sure that no server of the cluster knows of a bank. Only other
//! clusters can tell that a shard has lost all of its disks, so a server also hears its witnesses
//! (W4) before it obeys. It waits for them without a timeout, because one that is still starting
//! may be the only one that remembers the shard.

use crate::base::types::{NodeId, Time};
use crate::paxos::Standing;
use crate::shard::witness::Witness;
use crate::shard::{Output, Shard};

/// Why a server does not obey `bank found`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum FoundingObstacle {
    /// Its disk is known to replace a lost one.
    Replacement,
    /// A witness remembers decided slots of its shard, or its servers are known to have changed.
    Remembered,
    /// These witnesses have not answered yet.
    Unheard(Vec<NodeId>),
}

impl Shard {
    /// Whether this server has an empty disk, has asked the others in vain for its shard, and does
    /// nothing until `bank found`.
    pub(crate) fn awaits_founding(&self, now: Time) -> bool {
        self.replica.awaits_founding()
            && !self.rollback.is_suspended()
            && !self.is_known_to_exist()
            && !matches!(self.replica.standing(now), Standing::Following(_))
    }

    /// Returns the silent servers that keep this server's shard from being founded.
    pub(crate) fn awaited_founders(&self, now: Time) -> Vec<NodeId> {
        if self.awaits_founding(now) { self.unheard_witnesses() } else { self.replica.awaited_founders(now) }
    }

    /// Returns the reason why this server must not be allowed to found its shard at present.
    pub(crate) fn founding_obstacle(&self) -> Option<FoundingObstacle> {
        if self.is_known_to_exist() {
            return Some(FoundingObstacle::Remembered);
        }
        if self.replica.membership().is_replacement() {
            return Some(FoundingObstacle::Replacement);
        }

        let unheard = self.unheard_witnesses();
        (!unheard.is_empty()).then_some(FoundingObstacle::Unheard(unheard))
    }

    /// Lets this server take part in founding its shard, until its process ends.
    pub(crate) fn allow_founding(&mut self) {
        self.replica.allow_founding();
    }

    /// Allows founding, and campaigns at once instead of after an election timeout.
    pub(super) fn begin_founding(&mut self, now: Time, out: &mut Output) {
        self.allow_founding();
        if !self.rollback.is_suspended() {
            self.replica.campaign_if_leaderless(now, &mut out.paxos);
        }
    }

    fn unheard_witnesses(&self) -> Vec<NodeId> {
        self.witness().map(Witness::unheard_before_founding).unwrap_or_default()
    }
}
