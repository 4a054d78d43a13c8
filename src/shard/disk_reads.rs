//! The reads of old entries and of snapshots that wait for a turn.
//!
//! A turn does one of them, however many servers lag and however much of the log is to be read
//! (Q6). Each server has at most one read of each kind waiting, because its latest request
//! replaces the earlier ones.

use std::collections::VecDeque;

use crate::paxos::ReadLog;
use crate::shard::ReadPiece;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum DiskRead {
    Log(ReadLog),
    Piece(ReadPiece),
}

impl DiskRead {
    fn replaces(&self, earlier: &DiskRead) -> bool {
        match (self, earlier) {
            (DiskRead::Log(read), DiskRead::Log(earlier)) => read.purpose == earlier.purpose,
            (DiskRead::Piece(read), DiskRead::Piece(earlier)) => read.to == earlier.to,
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
                None => self.0.push_back(read),
            }
        }
    }

    pub(crate) fn pop(&mut self) -> Option<DiskRead> {
        self.0.pop_front()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
