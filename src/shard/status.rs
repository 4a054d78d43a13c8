//! Read-only access to the core of a server, for drivers, monitoring and tests.

use crate::bank::Bank;
use crate::base::config::{Limits, Timeouts, Topology};
use crate::base::types::{NodeId, ShardId, Slot, SnapshotInfo, Time};
use crate::paxos::Replica;
use crate::paxos::disk_space::record_bytes;
use crate::shard::numbered::key_limit::keys_in_use;
use crate::shard::witness::{RollbackCondition, Witness};
use crate::shard::{CommitBatch, DetectedRollback, Shard};

impl Shard {
    pub fn id(&self) -> NodeId {
        self.settings.me
    }

    pub fn shard(&self) -> ShardId {
        self.settings.shard
    }

    pub fn topology(&self) -> &Topology {
        &self.settings.topology
    }

    pub(crate) fn timeouts(&self) -> &Timeouts {
        &self.settings.timeouts
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.settings.limits
    }

    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    pub fn bank(&self) -> &Bank {
        &self.bank
    }

    /// The last agreed slot at which a majority had the same digest as this server, and that digest
    /// (P4). An *agreed slot* is one at which the servers compare digests.
    pub fn confirmed_digest(&self) -> Option<(Slot, u64)> {
        self.digest_comparison.confirmed()
    }

    /// The parts of the list of committed transactions that are not written to the log yet.
    pub(crate) fn unwritten_commits(&self) -> impl Iterator<Item = CommitBatch> + '_ {
        self.commit_list.unwritten(self.bank.applied())
    }

    /// Whether this server withholds its state from clients, because other servers report different
    /// digests (P4).
    pub(crate) fn is_silent(&self) -> bool {
        self.digest_comparison.is_silent()
    }

    /// The number of idempotency keys that count towards [`Shard::key_limit`], including the keys
    /// of reservations.
    pub(crate) fn keys_in_use(&self) -> usize {
        keys_in_use(&self.bank)
    }

    /// The maximum number of idempotency keys that the shard may remember while this server leads.
    pub(crate) fn key_limit(&self) -> usize {
        self.settings.limits.keys
    }

    /// Whether this server leads, and its state includes everything that its shard has decided.
    pub(crate) fn leads_up_to_date(&self) -> bool {
        self.is_established_leader()
            && !self.rollback.leads_with_stale_log(&self.replica)
            && !self.is_silent()
    }

    /// Returns the maximum number of bytes that this server can write in a turn, not counting the
    /// turn's inputs. The reserve covers promises, records of the decided slot and the server's own
    /// recoveries, which are small.
    pub(crate) fn space_demand(&self) -> u64 {
        let queued: u64 = self.requests.blocks().map(record_bytes).sum();
        let sessions = self.recoverer.expiry_bytes() + self.session_expiry.space_demand();
        let own = sessions + self.commit_list.space_demand() + self.replica.space_demand();
        self.settings.limits.reserve_bytes + queued + own
    }

    /// The newest durable snapshot on this server's disk.
    pub(crate) fn snapshot_saved(&self) -> Option<SnapshotInfo> {
        self.snapshots.saved()
    }

    /// The server from which this server is receiving a snapshot, if any.
    pub(crate) fn receives_from(&self) -> Option<NodeId> {
        self.snapshots.receives_from()
    }

    /// Whether a snapshot from another server has arrived completely and is not durable yet.
    pub(crate) fn is_installing(&self) -> bool {
        self.snapshots.is_installing()
    }

    pub(crate) fn witness(&self) -> Option<&Witness> {
        self.rollback.witness()
    }

    /// The state of this server's disk and shard, according to the witnesses (W4).
    pub(crate) fn rollback_condition(&self) -> RollbackCondition {
        self.rollback.condition(&self.replica)
    }

    /// The rollback that this server has detected, if any (W4).
    pub(crate) fn detected_rollback(&self, now: Time) -> Option<DetectedRollback> {
        self.rollback.detected(now, &self.replica, &self.settings)
    }

    /// The number of requests that wait for a slot, and the size of their blocks in bytes. Only a
    /// leader has waiting requests.
    pub fn queue(&self) -> (usize, usize) {
        (self.requests.len(), self.requests.bytes())
    }

    /// Whether the next turn has work to do without any input. The driver must not wait then.
    pub fn has_backlog(&self) -> bool {
        self.may_propose() || !self.disk_reads.is_empty()
    }

    /// Whether waiting requests could be proposed at once.
    pub(super) fn may_propose(&self) -> bool {
        self.replica.can_propose() && self.next_request().is_some()
    }
}
