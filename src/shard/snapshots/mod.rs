//! Snapshots of the bank: when a server takes one, and how it reaches a server that lags.

pub(crate) mod schedule;
pub(crate) mod transfer;

use crate::bank::Bank;
use crate::base::types::{SnapshotInfo, Time};
use crate::shard::hooks::Hooks;
use crate::shard::{Event, Output, Shard};

impl Shard {
    /// Hands out the snapshot of this server's own state once it may be written.
    pub(in crate::shard) fn begin_snapshot(&mut self, out: &mut Output) {
        let Some((confirmed, _)) = self.comparison.confirmed() else { return };
        let synced = self.synced_events();
        if out.snapshot.is_none()
            && let Some(image) =
                self.snapshot_schedule.take_confirmed(confirmed.min(self.commit_list.written()), synced)
        {
            out.snapshot = Some((image, false));
        }
    }

    /// Notes that the newest durable snapshot has changed. If it came from another server, this
    /// server continues from it; P1 forbids that any earlier. `None` means that a snapshot turned
    /// out to be damaged.
    pub(in crate::shard) fn on_snapshot(&mut self, now: Time, info: Option<SnapshotInfo>, out: &mut Output) {
        self.snapshots.set_saved(info);
        let Some(info) = info else { return };
        let Some(bank) = self.snapshots.take_received(info.slot) else {
            return;
        };
        // Entries may have arrived since, from a server that still had them.
        if bank.applied() > self.replica.decided() && !self.replica.is_leader() {
            self.install(now, bank, out);
        }
    }

    /// Replaces the bank by that of a snapshot from another server.
    pub(in crate::shard) fn install(&mut self, now: Time, bank: Bank, out: &mut Output) {
        let slot = bank.applied();
        let confirmed = self.confirmed_slot();
        self.commit_list.jump(confirmed, slot);
        self.comparison.applied(slot, bank.digest());
        let replaced = std::mem::replace(&mut self.bank, bank);
        self.after_install(confirmed);
        self.snapshots.free_later(replaced.image(self.settings.limits.piece_bytes));
        self.snapshot_schedule.jumped(&self.bank);
        let members: Vec<_> = self.bank.members().iter().map(|(server, member)| (*server, *member)).collect();
        for (server, member) in members {
            self.replica.readmit(now, server, member, &mut out.paxos);
        }
        self.replica.install(now, slot, &mut out.paxos);
        out.events.push(Event::SnapshotInstalled { slot });
    }
}
