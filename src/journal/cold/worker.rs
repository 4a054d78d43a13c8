//! Waits for the cold directory on behalf of the keeper and the event loop.

use std::sync::Arc;

use crossbeam::channel::{Receiver, Sender};

use super::events::Arrival;
use super::{Proof, Volume};
use crate::bank::named::Event;
use crate::base::types::NodeId;
use crate::journal::fetch::{Message, Wanted};
use crate::journal::files::{self, Span};
use crate::journal::keeper::Job;
use crate::journal::view::{Doubt, SMALL_READ};
use crate::wal::Disk;

/// A job for a worker. `file` is always the span of a whole cold file, as its stub records it.
pub(in crate::journal) enum Order {
    Probe {
        has_moved_files: bool,
    },
    /// Copy a sealed file of the data directory.
    Copy(Span),
    /// Read and verify the events of `span`.
    Load {
        file: Span,
        span: Span,
    },
    /// Check that these files exist and are long enough (J10). Each pair is a whole file and the
    /// part of it that is in use.
    Compare(Vec<(Span, Span)>),
    /// Read the chunk that a peer has requested.
    Serve {
        file: Span,
        peer: NodeId,
        wanted: Wanted,
    },
    /// Read the event at `position`, for the search for idempotency keys.
    Event {
        file: Span,
        position: u64,
        reply: Sender<Arrival>,
    },
}

/// The result of a job that concerns the volume or a whole file.
pub(in crate::journal) enum Outcome {
    Probed {
        is_present: bool,
    },
    /// The copy is durable.
    Copied(Span),
    /// The file in the data directory could not be verified.
    Suspect(Span),
    CopyFailed,
    /// The verified events, or `None` if the file is damaged or missing.
    Loaded(Span, Option<Vec<u8>>),
    LoadFailed(Span),
    /// The worker has tried to load each file of the batch that seemed missing or short.
    Compared {
        batch: Vec<Span>,
        loads: Vec<Outcome>,
    },
}

/// Executes jobs, one after the other.
pub(crate) struct Worker<D> {
    /// The data directory.
    hot: D,
    volume: Arc<Volume>,
    pub(in crate::journal) orders: Receiver<Order>,
    keeper: Sender<Job>,
}

impl<D: Disk> Worker<D> {
    pub(super) fn new(
        hot: D,
        volume: Arc<Volume>,
        orders: Receiver<Order>,
        keeper: Sender<Job>,
    ) -> Worker<D> {
        Worker { hot, volume, orders, keeper }
    }

    /// Waits for a job, and executes it. Returns `false` once the server has stopped.
    pub(crate) fn work(&self) -> bool {
        let Ok(order) = self.orders.recv() else { return false };
        let job = match order {
            Order::Probe { has_moved_files } => {
                Job::Cold(Outcome::Probed { is_present: self.volume.probe(&self.hot, has_moved_files) })
            }
            Order::Copy(span) => Job::Cold(self.copy(span)),
            Order::Load { file, span } => Job::Cold(self.load(file, span)),
            Order::Compare(files) => Job::Cold(self.compare(&files)),
            Order::Serve { file, peer, wanted } => Job::Send(peer, self.serve(file, wanted)),
            Order::Event { file, position, reply } => {
                let event = self.event(file, position);
                if event.is_none() {
                    let _ = self.keeper.send(Job::Check(Doubt::Event(position)));
                }
                return reply.send((position, event)).is_ok();
            }
        };
        self.keeper.send(job).is_ok()
    }

    fn copy(&self, span: Span) -> Outcome {
        let bytes = files::read_events(&self.hot, span.start.position, 0, span.bytes()).unwrap_or_default();
        if span.start.follow(&bytes, span.end.position) != span.end {
            Outcome::Suspect(span)
        } else if self.volume.store(span, &bytes) {
            Outcome::Copied(span)
        } else {
            Outcome::CopyFailed
        }
    }

    fn load(&self, file: Span, span: Span) -> Outcome {
        self.volume.load(file, span).map_or(Outcome::LoadFailed(span), |bytes| Outcome::Loaded(span, bytes))
    }

    /// Loads each file that seems missing or short, because only a load distinguishes a missing
    /// file from a missing volume (J9).
    fn compare(&self, files: &[(Span, Span)]) -> Outcome {
        let mut loads = Vec::new();
        for &(file, span) in files {
            if !self.volume.has_file_for(span) {
                loads.push(self.load(file, span));
            }
        }
        Outcome::Compared { batch: files.iter().map(|(_, span)| *span).collect(), loads }
    }

    fn serve(&self, file: Span, wanted: Wanted) -> Message {
        wanted.answer(self.volume.read(file, wanted.skip(), wanted.length, Proof::Hash).unwrap_or_default())
    }

    fn event(&self, file: Span, position: u64) -> Option<Vec<u8>> {
        let read = |length| self.volume.read(file, position - file.start.position, length, Proof::Seal).ok();
        let first = read(SMALL_READ)?;
        let length = Event::length(&first)?;
        let bytes = if length <= first.len() { first } else { read(length as u64)? };
        Event::frame(&bytes).map(<[u8]>::to_vec)
    }
}
