//! The reads of old entries and of snapshots that wait for a turn.
//!
//! A turn does one of them, however many servers lag and however much of the log is to be read
//! (Q6). The servers take turns. A server's request for entries replaces its earlier one. It may
//! have a window of pieces waiting, and a repeated request joins its original (Q7).

use std::collections::VecDeque;

use crate::base::types::NodeId;
use crate::paxos::ReadLog;
use crate::shard::ReadPiece;
use crate::support::bulk::MAX_PARTS;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum DiskRead {
    Log(ReadLog),
    Piece(ReadPiece),
}

impl DiskRead {
    fn is_piece_for(&self, server: NodeId) -> bool {
        matches!(self, DiskRead::Piece(read) if read.to == server)
    }

    fn replaces(&self, earlier: &DiskRead) -> bool {
        match (self, earlier) {
            (DiskRead::Log(read), DiskRead::Log(earlier)) => read.purpose == earlier.purpose,
            (DiskRead::Piece(read), DiskRead::Piece(earlier)) => read == earlier,
            _ => false,
        }
    }
}

#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct DiskReads(VecDeque<DiskRead>);

impl DiskReads {
    pub(crate) fn extend(&mut self, entries: Vec<ReadLog>, pieces: Vec<ReadPiece>) {
        for read in entries.into_iter().map(DiskRead::Log).chain(pieces.into_iter().map(DiskRead::Piece)) {
            match self.0.iter_mut().find(|earlier| read.replaces(earlier)) {
                Some(earlier) => *earlier = read,
                None => self.push(read),
            }
        }
    }

    fn push(&mut self, read: DiskRead) {
        // A server that requests more than a window has given up on its oldest request.
        if let DiskRead::Piece(ReadPiece { to, .. }) = read
            && self.0.iter().filter(|earlier| earlier.is_piece_for(to)).count() >= MAX_PARTS
            && let Some(oldest) = self.0.iter().position(|earlier| earlier.is_piece_for(to))
        {
            self.0.remove(oldest);
        }
        self.0.push_back(read);
    }

    pub(crate) fn pop(&mut self) -> Option<DiskRead> {
        let read = self.0.pop_front()?;
        if let DiskRead::Piece(ReadPiece { to, .. }) = read {
            let (own, others) = self.0.drain(..).partition(|later| later.is_piece_for(to));
            self.0 = others;
            self.0.extend(own);
        }
        Some(read)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
