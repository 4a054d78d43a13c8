//! Catching up by snapshot, for a server that lags behind the oldest log entry of the other
//! servers.
//!
//! ```text
//! S1 (leads, or was asked)            S3 (lags)
//!  ├─ Snapshot(slot, digest, size) ────►│  replaces the entries that S3 lacks
//!  │◄──────────────── GetPiece(0) ──────┤
//!  ├─ Piece(0) ────────────────────────►│  as many at a time as the link carries (Q7)
//!  │        …                           │  digest recomputed, written, synced
//!  │◄─ position: the snapshot's slot ───┤  entries follow
//! ```
//!
//! Servers take snapshots after the same slots, and equal states have equal bytes. After a change
//! of leader or a broken connection, a transfer can therefore continue at any server with the same
//! snapshot. The sender keeps a snapshot until its transfer ends, and the receiver does not switch
//! to a newer one while pieces arrive. A transfer therefore finishes no matter how often servers
//! take snapshots.

use std::time::Duration;

use crate::bank::{Bank, ImageError, IncomingImage, StateImage};
use crate::base::types::{NodeId, Slot, SnapshotInfo, Time, Value};
use crate::paxos::{Message, Replica};
use crate::shard::io::CoreSettings;
use crate::shard::{Event, Output};
use crate::support::bulk::{BulkRequests, MAX_PARTS};

/// The snapshots that a server has saved, is receiving, or is installing.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SnapshotTransfer {
    /// The newest durable snapshot on this server's disk.
    saved: Option<SnapshotInfo>,
    receiving: Option<Receiving>,
    /// The server requests no snapshot before this time, because it had no space for the last one.
    not_before: Time,
    /// The bank of a snapshot that has arrived completely and is not durable yet.
    installing: Option<Bank>,
    /// The state that a snapshot has replaced, until all of its memory is freed.
    replaced: Option<StateImage>,
}

/// A snapshot that another server is sending.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Receiving {
    incoming: IncomingImage,
    /// The server from which the last piece was requested.
    from: NodeId,
    /// The pieces, by their numbers.
    pieces: BulkRequests<u64, Value>,
}

impl Receiving {
    fn request_pieces(&mut self, now: Time, settings: &CoreSettings, out: &mut Output) {
        let Some(next) = self.incoming.wanted() else { return };
        let info = self.incoming.info();
        let wanted: Vec<u64> = (next..info.pieces()).take(MAX_PARTS).collect();
        for n in self.pieces.request(now, &wanted, settings.timeouts.election()) {
            out.paxos.now.push((self.from, Message::GetPiece { slot: info.slot, n }));
        }
    }
}

/// Piece number `n` of the snapshot of `slot`, as another server has sent it.
struct ReceivedPiece {
    slot: Slot,
    n: u64,
    bytes: Value,
}

/// A request to the driver to read piece number `n` of the snapshot of `slot`, for the server `to`.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ReadPiece {
    pub to: NodeId,
    pub slot: Slot,
    pub n: u64,
}

/// Once a piece is overdue by this number of election timeouts, the offer of another snapshot
/// replaces the one that is being received.
const GIVE_UP_AFTER_ELECTIONS: u32 = 3;
/// The time for which a server requests no snapshot after it had no space for one.
const NO_SPACE_BACKOFF: Duration = Duration::from_secs(5);

impl SnapshotTransfer {
    pub(crate) fn new(saved: Option<SnapshotInfo>) -> SnapshotTransfer {
        SnapshotTransfer { saved, ..SnapshotTransfer::default() }
    }

    /// Frees a part of a replaced state. Freeing all of it would take too long for one turn.
    pub(crate) fn free_replaced(&mut self) {
        self.replaced.take_if(|image| !image.free_some());
    }

    /// Keeps the state that a snapshot has replaced, to free it over several turns.
    pub(crate) fn free_later(&mut self, replaced: StateImage) {
        self.replaced = Some(replaced);
    }

    pub(crate) fn set_saved(&mut self, saved: Option<SnapshotInfo>) {
        self.saved = saved;
    }

    /// Takes the bank of a received snapshot, if the snapshot on disk for slot `durable` covers it.
    pub(crate) fn take_received(&mut self, durable: Slot) -> Option<Bank> {
        self.installing.take_if(|bank| bank.applied() <= durable)
    }

    /// The newest durable snapshot on this server's disk.
    pub(crate) fn saved(&self) -> Option<SnapshotInfo> {
        self.saved
    }

    /// The server from which this server is receiving a snapshot, if any.
    pub(crate) fn receives_from(&self) -> Option<NodeId> {
        self.receiving.as_ref().map(|transfer| transfer.from)
    }

    /// The received and the total bytes of the snapshot that is arriving, if any.
    pub(crate) fn progress(&self) -> Option<(u64, u64)> {
        let incoming = &self.receiving.as_ref()?.incoming;
        let info = incoming.info();
        Some((incoming.wanted().map_or(info.bytes, |next| info.piece(next).0), info.bytes))
    }

    /// Whether a snapshot from another server has arrived completely and is not durable yet.
    pub(crate) fn is_installing(&self) -> bool {
        self.installing.is_some()
    }

    /// Offers the newest snapshot to the servers that need log entries which this server has
    /// removed.
    pub(crate) fn offer(&self, out: &mut Output) {
        for to in std::mem::take(&mut out.paxos.gone) {
            if let Some(info) = self.saved {
                out.paxos.now.push((to, Message::Snapshot(info)));
            }
        }
    }

    /// Handles a message about snapshots. Returns any other message, which is for the replica.
    pub(crate) fn on_message(
        &mut self,
        now: Time,
        from: NodeId,
        message: Message,
        replica: &mut Replica,
        settings: &CoreSettings,
        out: &mut Output,
    ) -> Option<Message> {
        match message {
            Message::Snapshot(info) => self.on_offer(now, from, info, replica, settings, out),
            Message::GetPiece { slot, n } => out.pieces.push(ReadPiece { to: from, slot, n }),
            Message::Piece { slot, n, bytes } => {
                self.on_piece(now, from, ReceivedPiece { slot, n, bytes }, replica, settings, out)
            }
            other => return Some(other),
        }
        None
    }

    /// Sends the piece that a [`ReadPiece`] requested. `bytes` is `None` if the snapshot no longer
    /// exists or cannot be read; the newest snapshot is then offered instead.
    pub(crate) fn send_piece(&self, read: ReadPiece, bytes: Option<Value>, out: &mut Output) {
        let ReadPiece { to, slot, n } = read;
        match bytes {
            Some(bytes) => out.paxos.now.push((to, Message::Piece { slot, n, bytes })),
            // The transfer began at another server, or long ago. There is a newer snapshot.
            None => {
                out.paxos.gone.push(to);
                self.offer(out);
            }
        }
    }

    fn on_offer(
        &mut self,
        now: Time,
        from: NodeId,
        info: SnapshotInfo,
        replica: &mut Replica,
        settings: &CoreSettings,
        out: &mut Output,
    ) {
        replica.end_fetch(now);
        let is_backing_off = now < self.not_before;
        if info.slot <= replica.decided() || self.installing.is_some() || is_backing_off {
            return;
        }
        if let Some(transfer) = &self.receiving {
            // The last request or its answer may be lost, or no server may have the snapshot any
            // more.
            let elections = if transfer.incoming.info() == info { 0 } else { GIVE_UP_AFTER_ELECTIONS };
            let grace = settings.timeouts.election() * elections;
            if transfer.pieces.deadline().is_some_and(|deadline| now < deadline + grace) {
                return;
            }
        }
        if self.receiving.as_ref().is_none_or(|transfer| transfer.incoming.info() != info) {
            match IncomingImage::new(info, &settings.topology, settings.shard) {
                Ok(incoming) => {
                    let pieces = BulkRequests::new(info.piece_bytes.into());
                    self.receiving = Some(Receiving { incoming, from, pieces });
                }
                Err(why) => return out.events.push(Event::SnapshotRefused { from, slot: info.slot, why }),
            }
            out.events.push(Event::SnapshotBegun { from, slot: info.slot });
        }
        let Some(transfer) = &mut self.receiving else { return };
        if std::mem::replace(&mut transfer.from, from) != from {
            out.events.push(Event::SnapshotSourceChanged { from, slot: info.slot });
        }
        transfer.pieces.restart();
        transfer.request_pieces(now, settings, out);
    }

    fn on_piece(
        &mut self,
        now: Time,
        from: NodeId,
        piece: ReceivedPiece,
        replica: &mut Replica,
        settings: &CoreSettings,
        out: &mut Output,
    ) {
        let ReceivedPiece { slot, n, bytes } = piece;
        // The missing entries may have arrived in the meantime, from a server that still had them.
        let decided = replica.decided();
        self.receiving.take_if(|transfer| transfer.incoming.info().slot <= decided);
        let Some(transfer) = &mut self.receiving else { return };
        let info = transfer.incoming.info();
        if info.slot != slot || info.piece(n).1 != bytes.len() {
            return;
        }
        transfer.pieces.record_answer(now, n, bytes);
        while let Some(next) = transfer.incoming.wanted() {
            let Some(bytes) = transfer.pieces.take_answer(&next) else {
                return transfer.request_pieces(now, settings, out);
            };
            transfer.incoming.push(&bytes.0);
            // Postpone any campaign while this transfer makes progress.
            replica.restart_campaign_timeout(now);
        }
        let Some(Receiving { incoming, .. }) = self.receiving.take() else { return };
        match incoming.finish().map(|bank| bank.with_limits(&settings.limits)) {
            Ok(bank) => {
                out.snapshot = Some((bank.image(settings.limits.piece_bytes), true));
                self.installing = Some(bank);
            }
            Err(ImageError::NewerRules(newer_rules)) => out.newer_rules = Some(newer_rules),
            Err(why) => out.events.push(Event::SnapshotRefused { from, slot, why }),
        }
    }

    /// Gives up a snapshot for which there was no space. The server may still catch up from log
    /// entries.
    pub(crate) fn on_lost(&mut self, now: Time) {
        self.installing = None;
        self.not_before = now + NO_SPACE_BACKOFF;
    }
}
