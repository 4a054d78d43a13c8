//! Catching up by snapshot, for a server that lags behind the oldest entry of the others.
//!
//! ```text
//! S1 (leads, or was asked)            S3 (lags)
//!  ├─ Snapshot(slot, digest, size) ────►│  replaces the entries that S3 lacks
//!  │◄──────────────── GetPiece(0) ──────┤
//!  ├─ Piece(0) ────────────────────────►│  one at a time, to leave room for other traffic
//!  │        …                           │  digest recomputed, written, synced
//!  │◄─ position: the snapshot's slot ───┤  entries follow
//! ```
//!
//! Servers take snapshots after the same slots, and equal states have equal bytes. A transfer can
//! therefore continue at any server with the same snapshot, after a change of leader or a broken
//! connection. The sender keeps a snapshot until its transfer ends, and the receiver does not
//! switch to a newer one. Transfers therefore end however often servers take snapshots.

use std::time::Duration;

use crate::bank::{Bank, Image, ImageError, Incoming};
use crate::paxos::Message;
use crate::shard::{Event, Output, Shard};
use crate::types::{NodeId, Slot, SnapshotInfo, Time, Value};

/// The snapshots that a server has saved, receives and installs.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct SnapshotTransfer {
    /// The newest durable snapshot on this server's disk.
    saved: Option<SnapshotInfo>,
    receiving: Option<Receiving>,
    /// Until this time the server asks for no snapshot, because it had no space for the last one.
    not_before: Time,
    /// The bank of a snapshot that has arrived completely and is not durable yet.
    installing: Option<Bank>,
    /// The state that a snapshot has replaced, until all of its memory is freed.
    replaced: Option<Image>,
}

/// A snapshot that another server is sending.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Receiving {
    incoming: Incoming,
    /// The server that was asked last.
    from: NodeId,
    /// When this server last asked for a piece or received one.
    active: Time,
}

/// A piece that another server asks for and that the driver reads from disk.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ReadPiece {
    pub to: NodeId,
    pub slot: Slot,
    pub n: u64,
}

/// After this many election time-outs without an answer, a newer snapshot replaces the one that is
/// being received.
const GIVE_UP: u32 = 4;
/// How long a server that had no space for a snapshot asks for no other.
const AFTER_LOSS: Duration = Duration::from_secs(5);

impl SnapshotTransfer {
    pub(crate) fn new(saved: Option<SnapshotInfo>) -> SnapshotTransfer {
        SnapshotTransfer { saved, ..SnapshotTransfer::default() }
    }

    /// Frees a part of a replaced state. Freeing all of it would take too long for one turn.
    pub(crate) fn free_replaced(&mut self) {
        self.replaced.take_if(|image| !image.free_some());
    }
}

impl Shard {
    /// The newest durable snapshot on this server's disk.
    pub(crate) fn snapshot_saved(&self) -> Option<SnapshotInfo> {
        self.snapshots.saved
    }

    /// The server that sends this one a snapshot.
    pub(crate) fn receives_from(&self) -> Option<NodeId> {
        self.snapshots.receiving.as_ref().map(|transfer| transfer.from)
    }

    /// Whether a snapshot from another server has arrived completely and is not durable yet.
    pub(crate) fn is_installing(&self) -> bool {
        self.snapshots.installing.is_some()
    }

    /// Hands out the snapshot of this server's own state once it may be written.
    pub(super) fn begin_snapshot(&mut self, out: &mut Output) {
        let Some((confirmed, _)) = self.comparison.confirmed() else { return };
        if out.snapshot.is_none()
            && let Some(image) = self
                .snapshot_schedule
                .take_confirmed(confirmed.min(self.history.written()), self.journal.0.progress.synced)
        {
            out.snapshot = Some((image, false));
        }
    }

    /// Offers the newest snapshot to the servers whose entries are gone.
    pub(super) fn offer_snapshots(&mut self, out: &mut Output) {
        for to in std::mem::take(&mut out.paxos.gone) {
            if let Some(info) = self.snapshots.saved {
                out.paxos.now.push((to, Message::Snapshot(info)));
            }
        }
    }

    /// Handles a message about snapshots. Returns any other message, which is for the replica.
    pub(super) fn snapshot_message(
        &mut self,
        now: Time,
        from: NodeId,
        message: Message,
        out: &mut Output,
    ) -> Option<Message> {
        match message {
            Message::Snapshot(info) => self.on_offer(now, from, info, out),
            Message::GetPiece { slot, n } => out.pieces.push(ReadPiece { to: from, slot, n }),
            Message::Piece { slot, n, bytes } => self.on_piece(now, from, slot, n, &bytes, out),
            other => return Some(other),
        }
        None
    }

    /// Sends the piece that a [`ReadPiece`] asked for. `None` means that the snapshot no longer
    /// exists.
    pub(super) fn send_piece(&mut self, read: ReadPiece, bytes: Option<Value>, out: &mut Output) {
        let ReadPiece { to, slot, n } = read;
        match bytes {
            Some(bytes) => out.paxos.now.push((to, Message::Piece { slot, n, bytes })),
            // The transfer began at another server, or long ago. There is a newer snapshot.
            None => {
                out.paxos.gone.push(to);
                self.offer_snapshots(out);
            }
        }
    }

    fn on_offer(&mut self, now: Time, from: NodeId, info: SnapshotInfo, out: &mut Output) {
        let early = now < self.snapshots.not_before;
        if info.slot <= self.replica.decided() || self.snapshots.installing.is_some() || early {
            return;
        }
        let give_up = self.timeouts.election() * GIVE_UP;
        if let Some(transfer) = &self.snapshots.receiving {
            let idle = now.since(transfer.active);
            let same = transfer.incoming.info() == info;
            // The last request or its answer may be lost, or no server may have the snapshot any
            // more.
            if same && idle < self.patience() || !same && idle < give_up {
                return;
            }
        }
        if self.snapshots.receiving.as_ref().is_none_or(|transfer| transfer.incoming.info() != info) {
            match Incoming::new(info, &self.topology, self.shard) {
                Ok(incoming) => self.snapshots.receiving = Some(Receiving { incoming, from, active: now }),
                Err(why) => return out.events.push(Event::SnapshotRefused { from, slot: info.slot, why }),
            }
            out.events.push(Event::SnapshotBegun { from, slot: info.slot });
        }
        self.ask(now, from, out);
    }

    /// How long to wait for an answer before asking again.
    fn patience(&self) -> Duration {
        self.timeouts.heartbeat() * 2
    }

    fn ask(&mut self, now: Time, from: NodeId, out: &mut Output) {
        let Some(transfer) = &mut self.snapshots.receiving else { return };
        let Some(n) = transfer.incoming.wanted() else { return };
        transfer.active = now;
        if std::mem::replace(&mut transfer.from, from) != from {
            out.events.push(Event::SnapshotMoved { from, slot: transfer.incoming.info().slot });
        }
        out.paxos.now.push((from, Message::GetPiece { slot: transfer.incoming.info().slot, n }));
    }

    fn on_piece(&mut self, now: Time, from: NodeId, slot: Slot, n: u64, bytes: &Value, out: &mut Output) {
        // Entries may have arrived since, from a server that still had them.
        let decided = self.replica.decided();
        self.snapshots.receiving.take_if(|transfer| transfer.incoming.info().slot <= decided);
        let Some(transfer) = &mut self.snapshots.receiving else { return };
        let wanted = transfer.incoming.wanted();
        if transfer.incoming.info().slot != slot || wanted != Some(n) || !transfer.incoming.push(&bytes.0) {
            return;
        }
        // The campaign waits for this transfer, which makes progress.
        self.replica.catching_up(now);
        if transfer.incoming.wanted().is_some() {
            return self.ask(now, from, out);
        }
        let Some(Receiving { incoming, .. }) = self.snapshots.receiving.take() else { return };
        let received = incoming.finish().and_then(|bank| {
            let bank = bank.with_limits(&self.limits);
            bank.check_rules()?;
            Ok(bank)
        });
        match received {
            Ok(bank) => {
                out.snapshot = Some((bank.image(self.limits.piece_bytes), true));
                self.snapshots.installing = Some(bank);
            }
            Err(ImageError::NewerRules(newer_rules)) => out.newer_rules = Some(newer_rules),
            Err(why) => out.events.push(Event::SnapshotRefused { from, slot, why }),
        }
    }

    /// Gives up a snapshot for which there was no space. Entries may still arrive.
    pub(super) fn on_snapshot_lost(&mut self, now: Time) {
        self.snapshots.installing = None;
        self.snapshots.not_before = now + AFTER_LOSS;
    }

    /// Notes that the newest durable snapshot has changed. If it came from another server, this
    /// server continues from it; P1 forbids that any earlier. `None` means that a snapshot turned
    /// out to be damaged.
    pub(super) fn on_snapshot(&mut self, now: Time, info: Option<SnapshotInfo>, out: &mut Output) {
        self.snapshots.saved = info;
        let Some(info) = info else { return };
        let Some(bank) = self.snapshots.installing.take_if(|bank| bank.applied() <= info.slot) else {
            return;
        };
        // Entries may have arrived since, from a server that still had them.
        if bank.applied() > self.replica.decided() && !self.replica.is_leader() {
            self.install(now, bank, out);
        }
    }

    fn install(&mut self, now: Time, bank: Bank, out: &mut Output) {
        let slot = bank.applied();
        let confirmed = self.confirmed_slot();
        self.history.jump(confirmed, slot);
        self.journal.0.tail.jump(confirmed, bank.ledger().head());
        self.comparison.applied(slot, bank.digest());
        self.snapshots.replaced =
            Some(std::mem::replace(&mut self.bank, bank).image(self.limits.piece_bytes));
        self.snapshot_schedule.jumped(&self.bank);
        let members: Vec<_> = self.bank.members().iter().map(|(server, member)| (*server, *member)).collect();
        for (server, member) in members {
            self.replica.readmit(now, server, member, &mut out.paxos);
        }
        self.replica.install(now, slot, &mut out.paxos);
        out.events.push(Event::SnapshotInstalled { slot });
    }
}
