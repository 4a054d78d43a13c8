//! Snapshots of the bank: scheduling them, and transferring them to a server that lags.

pub(crate) mod schedule;
pub(crate) mod transfer;

use crate::bank::Bank;
use crate::base::types::{Slot, SnapshotInfo, Time};
use crate::shard::{Event, Output, Shard};

impl Shard {
    /// Passes the snapshot of this server's own state to the driver, once it may be written.
    pub(in crate::shard) fn begin_snapshot(&mut self, now: Time, out: &mut Output) {
        let Some((confirmed, _)) = self.digest_comparison.confirmed() else { return };
        let synced = self.synced_events();
        if out.snapshot.is_none()
            && let Some(image) =
                self.snapshot_schedule.take_confirmed(now, confirmed.min(self.commit_list.written()), synced)
        {
            out.snapshot = Some((image, false));
        }
    }

    /// Takes a snapshot in place of lost files, and asks for its confirmation, which an idle
    /// cluster would never give by itself (W5). The driver repeats this until it is written.
    pub(in crate::shard) fn renew_snapshot(&mut self, now: Time) {
        let applied = self.bank.applied();
        if applied == Slot::ZERO || self.is_installing() || self.rollback.is_suspended() {
            return;
        }
        if !self.snapshot_schedule.has_waiting() {
            self.commit_list.close(applied);
            self.snapshot_schedule.take_now(&self.bank);
        }
        self.digest_comparison.report_early(now, applied, self.bank.digest());
    }

    /// Handles a change of the newest durable snapshot. If the snapshot came from another server,
    /// this server now continues from it; P1 forbids doing so before it is durable. `None` means
    /// that a snapshot turned out to be damaged.
    pub(in crate::shard) fn on_snapshot(&mut self, now: Time, info: Option<SnapshotInfo>, out: &mut Output) {
        self.snapshots.set_saved(info);
        let Some(info) = info else { return };
        let Some(bank) = self.snapshots.take_received(info.slot) else {
            return;
        };
        // The missing entries may have arrived in the meantime, from a server that still had them.
        if bank.applied() > self.replica.decided() && !self.replica.is_leader() {
            self.install(now, bank, out);
        }
    }

    /// Replaces the bank with the one from another server's snapshot.
    pub(in crate::shard) fn install(&mut self, now: Time, bank: Bank, out: &mut Output) {
        let slot = bank.applied();
        let confirmed = self.confirmed_slot();
        self.commit_list.skip_to_snapshot(confirmed, slot);
        self.digest_comparison.applied(slot, || bank.digest());
        let replaced = std::mem::replace(&mut self.bank, bank);
        self.after_install(confirmed);
        self.snapshots.free_later(replaced.image(self.settings.limits.piece_bytes));
        self.snapshot_schedule.skip_to_snapshot(&self.bank);
        let members: Vec<_> = self.bank.disks().iter().map(|(server, member)| (*server, *member)).collect();
        for (server, member) in members {
            self.replica.readmit(now, server, member, &mut out.paxos);
        }
        self.replica.install(now, slot, self.bank.lineup(), &mut out.paxos);
        out.events.push(Event::SnapshotInstalled { slot });
    }
}
