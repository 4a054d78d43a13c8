//! Does the blocking I/O on the cold directory, so that the keeper and the event loop need not.

use std::sync::Arc;

use crossbeam::channel::{Receiver, Sender};

use super::{ReadCheck, Volume};
use crate::base::types::NodeId;
use crate::journal::fetch::{KeeperMessage, RequestedChunk};
use crate::journal::files::{self, FileSpan};
use crate::journal::keeper::KeeperJob;
use crate::wal::Disk;

/// A job for a worker. `file` is always the span of a whole cold file, as its stub records it.
pub(in crate::journal) enum ColdJob {
    Probe {
        has_moved_files: bool,
    },
    /// Copy a sealed file of the data directory.
    Copy(FileSpan),
    /// Read and verify the events of `span`.
    Load {
        file: FileSpan,
        span: FileSpan,
    },
    /// Check that these files have their beginnings and ends (J10). Each pair is a whole file and
    /// the part of it that is in use.
    Compare(Vec<(FileSpan, FileSpan)>),
    /// Read the chunk that a peer has requested.
    Serve {
        file: FileSpan,
        peer: NodeId,
        wanted: RequestedChunk,
    },
}

/// The result of a job that concerns the volume or a whole file.
pub(in crate::journal) enum ColdJobResult {
    Probed {
        is_present: bool,
    },
    /// The copy is durable.
    Copied(FileSpan),
    /// The file in the data directory could not be verified.
    Suspect(FileSpan),
    CopyFailed,
    /// The verified events, or `None` if the file is damaged or missing.
    Loaded(FileSpan, Option<Vec<u8>>),
    /// The volume could not be read, so nothing is known about the file.
    LoadFailed(FileSpan),
    /// The worker has tried to load each file of the batch that seemed lost.
    Compared {
        batch: Vec<FileSpan>,
        loads: Vec<ColdJobResult>,
    },
}

/// Executes jobs, one after the other.
pub(crate) struct ColdWorker<D> {
    /// The data directory.
    hot: D,
    volume: Arc<Volume>,
    pub(in crate::journal) jobs: Receiver<ColdJob>,
    keeper: Sender<KeeperJob>,
}

impl<D: Disk> ColdWorker<D> {
    pub(super) fn new(
        hot: D,
        volume: Arc<Volume>,
        jobs: Receiver<ColdJob>,
        keeper: Sender<KeeperJob>,
    ) -> ColdWorker<D> {
        ColdWorker { hot, volume, jobs, keeper }
    }

    /// Waits for a job, and executes it. Returns `false` once the server has stopped.
    pub(crate) fn work(&self) -> bool {
        let Ok(cold_job) = self.jobs.recv() else { return false };
        let job = match cold_job {
            ColdJob::Probe { has_moved_files } => KeeperJob::Cold(ColdJobResult::Probed {
                is_present: self.volume.probe(&self.hot, has_moved_files),
            }),
            ColdJob::Copy(span) => KeeperJob::Cold(self.copy(span)),
            ColdJob::Load { file, span } => KeeperJob::Cold(self.load(file, span)),
            ColdJob::Compare(files) => KeeperJob::Cold(self.compare(&files)),
            ColdJob::Serve { file, peer, wanted } => KeeperJob::Send(peer, self.serve(file, wanted)),
        };
        self.keeper.send(job).is_ok()
    }

    fn copy(&self, span: FileSpan) -> ColdJobResult {
        let bytes = files::read_events(&self.hot, span.start.position, 0, span.bytes()).unwrap_or_default();
        if span.start.follow(&bytes, span.end.position) != span.end {
            ColdJobResult::Suspect(span)
        } else if self.volume.store(span, &bytes) {
            ColdJobResult::Copied(span)
        } else {
            ColdJobResult::CopyFailed
        }
    }

    fn load(&self, file: FileSpan, span: FileSpan) -> ColdJobResult {
        self.volume
            .load(file, span)
            .map_or(ColdJobResult::LoadFailed(span), |bytes| ColdJobResult::Loaded(span, bytes))
    }

    /// Loads each file that seems lost, because only a load distinguishes a missing
    /// file from a missing volume (J9).
    fn compare(&self, files: &[(FileSpan, FileSpan)]) -> ColdJobResult {
        let mut loads = Vec::new();
        for &(file, span) in files {
            if !self.volume.has_file_for(span) {
                loads.push(self.load(file, span));
            }
        }
        ColdJobResult::Compared { batch: files.iter().map(|(_, span)| *span).collect(), loads }
    }

    fn serve(&self, file: FileSpan, wanted: RequestedChunk) -> KeeperMessage {
        wanted
            .answer(self.volume.read(file, wanted.skip(), wanted.length, ReadCheck::Hash).unwrap_or_default())
    }
}
