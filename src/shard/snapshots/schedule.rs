//! Decides when a server takes a snapshot of its own state.
//!
//! All servers take snapshots after the same slots: at the first *agreed slot* (a slot at which
//! they compare digests, P4) after a certain number of bytes of decided values. Most servers
//! therefore have the same snapshots, and a transfer that one server began can continue at any
//! other. The number of bytes depends on the configuration and on the size of the last snapshot:
//! see [`LOG_BYTES_PER_SNAPSHOT_BYTE`]. Transfers in the compact *narrow* encoding count at their
//! full size, because a restart takes just as long to apply them. The servers begin to write a
//! snapshot [one after the other](Stagger).

use std::time::Duration;

use crate::bank::{Bank, StateImage, command};
use crate::base::config::{Limits, Stagger};
use crate::base::types::{Slot, Time, Value};
use crate::paxos::disk_space::record_bytes;

/// The minimum number of bytes of decided values between two snapshots, per byte of the earlier
/// snapshot. Without this minimum, a server with ten million accounts, or with as many transfers of
/// named accounts to remember, would write more bytes of snapshots than of log.
///
/// The size of the last snapshot is used, not the current size of the state. Transfers of named
/// accounts make the state grow as fast as the log, so by its current size no snapshot would ever
/// be due.
const LOG_BYTES_PER_SNAPSHOT_BYTE: u64 = 4;

/// An upper estimate of the time for writing one piece. The first piece is not counted, so a small
/// snapshot never waits.
const PIECE_TIME: Duration = Duration::from_millis(4);

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SnapshotSchedule {
    /// The configured number of bytes between two snapshots. `u64::MAX` disables snapshots.
    configured_bytes: u64,
    /// The value of `bytes` at which the next snapshot is due.
    due_at_bytes: u64,
    digest_slots: u64,
    piece_bytes: u32,
    /// The number of bytes of decided values since the last snapshot.
    bytes: u64,
    /// A snapshot that no majority has confirmed yet, and the position in the journal at which its
    /// events end.
    waiting: Option<(StateImage, u64)>,
    stagger: Stagger,
}

impl SnapshotSchedule {
    /// Creates the schedule for a new bank, or for one that was loaded from a snapshot.
    pub(crate) fn new(limits: &Limits, bank: &Bank, stagger: Stagger) -> SnapshotSchedule {
        let Limits { snapshot_bytes: configured_bytes, digest_slots, piece_bytes, .. } = *limits;
        let mut snapshot_schedule = SnapshotSchedule {
            configured_bytes,
            due_at_bytes: configured_bytes,
            digest_slots,
            piece_bytes,
            bytes: 0,
            waiting: None,
            stagger,
        };
        snapshot_schedule.begin(bank.image_bytes());
        snapshot_schedule
    }

    /// Restarts the count after a snapshot of `last_bytes` bytes.
    fn begin(&mut self, last_bytes: u64) {
        self.due_at_bytes = self.configured_bytes.max(LOG_BYTES_PER_SNAPSHOT_BYTE * last_bytes);
        self.bytes = 0;
    }

    /// Counts a slot that the bank has just applied, and takes a snapshot if one is due. The new
    /// snapshot replaces one that still waits for its confirmation.
    pub(crate) fn applied(&mut self, bank: &Bank, value: &Value) {
        if self.configured_bytes == u64::MAX {
            return;
        }
        // A restart needs the same time for each transfer, however few bytes its encoding has.
        self.bytes += record_bytes(value) + command::saved_bytes(&value.0) as u64;
        if self.bytes >= self.due_at_bytes && bank.applied().0.is_multiple_of(self.digest_slots) {
            let image = bank.image(self.piece_bytes);
            self.begin(image.info().bytes);
            self.waiting = Some((image, bank.events_end()));
        }
    }

    /// Continues with the bank from another server's snapshot. That server restarted its count at
    /// the same slot.
    pub(crate) fn skip_to_snapshot(&mut self, bank: &Bank) {
        self.begin(bank.image_bytes());
        self.waiting = None;
        self.stagger.reset();
    }

    /// Takes a snapshot out of turn (W5). The count continues, so that the next regular snapshot is
    /// still that of the other servers.
    pub(crate) fn take_now(&mut self, bank: &Bank) {
        self.waiting = Some((bank.image(self.piece_bytes), bank.events_end()));
    }

    /// Whether a snapshot waits to be written.
    pub(crate) fn has_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    /// Returns the waiting snapshot once a majority has confirmed the digest of its slot or of a
    /// later one (P4). A later digest confirms the earlier state as well. Snapshots are sent to
    /// other servers and replace parts of the log, so they must hold a state that a majority had.
    ///
    /// A majority must also have `synced` the journal up to the snapshot, because a server that
    /// starts from the snapshot cannot recompute earlier events (J2).
    pub(crate) fn take_confirmed(&mut self, now: Time, confirmed: Slot, synced: u64) -> Option<StateImage> {
        self.needs_events(confirmed).filter(|needed| *needed <= synced)?;
        let (image, _) = self.waiting.as_ref()?;
        let duration = PIECE_TIME * (image.info().pieces() - 1) as u32;
        if !self.stagger.may_begin(now, self.bytes, self.due_at_bytes, duration) {
            return None;
        }
        self.stagger.reset();
        self.waiting.take().map(|(image, _)| image)
    }

    /// Returns the journal position at which the events of the waiting snapshot end, once the
    /// snapshot is confirmed.
    pub(crate) fn needs_events(&self, confirmed: Slot) -> Option<u64> {
        self.waiting.as_ref().filter(|(image, _)| image.info().slot <= confirmed).map(|(_, end)| *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bank::command::{self, TxnRange};
    use crate::bank::{Bank, SlotEffects};
    use crate::base::config::Topology;
    use crate::base::types::{AccountId, NodeId, Session, ShardId, Transfer};

    /// Applies slots with the given `blocks` until a snapshot is taken. Returns the number of bytes
    /// of decided values until then, and the size of the snapshot.
    fn until_a_snapshot(
        bank: &mut Bank,
        snapshot_schedule: &mut SnapshotSchedule,
        mut blocks: impl FnMut(&mut Vec<u8>),
    ) -> (u64, u64) {
        let mut decided = 0;
        let mut effects = SlotEffects::default();
        loop {
            let mut bytes = Vec::new();
            blocks(&mut bytes);
            let value = Value(bytes.into());
            bank.apply(bank.applied().next(), &value, &mut effects);
            snapshot_schedule.applied(bank, &value);
            decided += record_bytes(&value);
            if let Some(image) = snapshot_schedule.take_confirmed(Time(0), bank.applied(), 0) {
                return (decided, image.info().bytes);
            }
        }
    }

    fn shard(accounts: u64, snapshot_bytes: u64) -> (Bank, SnapshotSchedule, Limits) {
        let topology = Topology { clusters: 1, servers_per_cluster: 3, accounts, initial_balance: 1 };
        let limits = Limits { snapshot_bytes, digest_slots: 1, ..Limits::default() };
        let bank = Bank::new(topology, ShardId(1));
        let snapshot_schedule = SnapshotSchedule::new(&limits, &bank, Stagger::default());
        (bank, snapshot_schedule, limits)
    }

    #[test]
    fn balances_are_not_written_more_often_than_transfers() {
        for (accounts, snapshot_bytes, due_at_bytes) in
            [(10, 5_000, 5_000), (1_000, 5_000, 32_000), (1_000, 40_000, 40_000)]
        {
            let (mut bank, mut snapshot_schedule, _) = shard(accounts, snapshot_bytes);
            for _ in 0..2 {
                let (decided, _) = until_a_snapshot(&mut bank, &mut snapshot_schedule, |_| ());
                assert!(
                    (due_at_bytes..due_at_bytes + 500).contains(&decided),
                    "{decided} bytes with {accounts} accounts"
                );
            }
        }
    }

    /// The bank remembers transfers with a client-chosen id as long as their session lives, so they
    /// count towards the size of a snapshot. Otherwise a snapshot would take more space than the
    /// log between two snapshots. If the transfers that no snapshot holds yet counted as well, no
    /// snapshot would be taken while their number grows.
    #[test]
    fn remembered_transfers_count_towards_the_size_of_a_snapshot() {
        let (mut bank, mut snapshot_schedule, limits) = shard(10, 5_000);
        let session = Session::new(ShardId(1), 1);
        until_a_snapshot(&mut bank, &mut snapshot_schedule, command::with_client_id::put_open);
        let mut next = 1;
        let mut last = 0;
        for _ in 0..5 {
            let (decided, bytes) = until_a_snapshot(&mut bank, &mut snapshot_schedule, |out| {
                let transfers = [Transfer { from: AccountId(1), to: AccountId(2), amount: 0 }; 10];
                let range = TxnRange { session, first: next, count: 10 };
                command::with_client_id::put_transfers(out, range, &transfers);
                next += 10;
            });
            let due_at_bytes = 5_000.max(4 * last);
            assert!(
                (due_at_bytes..due_at_bytes + 500).contains(&decided) || last == 0,
                "{decided} bytes after a snapshot of {last}"
            );
            // A server that starts from the snapshot continues to count from there.
            assert_eq!(SnapshotSchedule::new(&limits, &bank, Stagger::default()), snapshot_schedule);
            last = bytes;
        }
        assert!(last > 50_000, "{last}");
    }

    #[test]
    fn the_servers_of_a_cluster_begin_to_write_a_snapshot_at_different_positions() {
        let beginnings = [1, 2, 3].map(|server| {
            let (mut bank, _, limits) = shard(10, 6_000);
            let limits = Limits { piece_bytes: 8, ..limits };
            let roster =
                Topology { clusters: 1, servers_per_cluster: 3, accounts: 10, initial_balance: 1 }.roster();
            let mut schedule = SnapshotSchedule::new(&limits, &bank, Stagger::of(&roster, NodeId(server)));
            let (decided, _) = until_a_snapshot(&mut bank, &mut schedule, |_| ());
            decided / 1000
        });
        assert_eq!(beginnings, [6, 7, 8]);
    }
}
