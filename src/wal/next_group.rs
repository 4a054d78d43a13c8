//! The group of records that [`Wal::commit`](super::Wal::commit) writes next.

use zerocopy::IntoBytes;

use super::format::{HEADER, LAST, Position, RecordHeader};

/// The records of the next group, as the log will contain them.
#[derive(Default, Debug)]
pub(super) struct NextGroup {
    /// One chunk for each segment that the group touches.
    chunks: Vec<SegmentChunk>,
    /// Offset of the last record in the last chunk.
    last_record: usize,
    /// A buffer that is reused for each group.
    spare: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct SegmentChunk {
    pub start: Position,
    pub bytes: Vec<u8>,
}

impl SegmentChunk {
    pub(crate) fn end(&self) -> Position {
        Position { segment: self.start.segment, offset: self.start.offset + self.bytes.len() as u64 }
    }
}

impl NextGroup {
    /// The position after the last record, if there is one.
    pub(crate) fn end(&self) -> Option<Position> {
        self.chunks.last().map(SegmentChunk::end)
    }

    /// Appends a record at `at`, which is the end of the previous record, the start of a segment,
    /// or the end of the log. This function computes the checksum of `header`.
    pub(crate) fn push(&mut self, at: Position, mut header: RecordHeader, payload: &[u8]) {
        if self.end() != Some(at) {
            self.chunks.push(SegmentChunk { start: at, bytes: std::mem::take(&mut self.spare) });
        }
        let Some(SegmentChunk { bytes, .. }) = self.chunks.last_mut() else { return };
        header.seal();
        self.last_record = bytes.len();
        bytes.extend_from_slice(header.as_bytes());
        bytes.extend_from_slice(payload);
        bytes.resize(bytes.len().next_multiple_of(8), 0);
    }

    /// Flags the last record as the end of the group, and then removes and returns all records.
    pub(crate) fn take(&mut self) -> Vec<SegmentChunk> {
        if let Some(chunk) = self.chunks.last_mut() {
            let bytes = &mut chunk.bytes[self.last_record..];
            let (mut header, _) = RecordHeader::decode(bytes).expect("push() wrote it");
            header.flags |= LAST;
            header.seal();
            bytes[..HEADER as usize].copy_from_slice(header.as_bytes());
        }
        std::mem::take(&mut self.chunks)
    }

    /// Keeps the buffer of a written chunk for the next group.
    pub(crate) fn reuse(&mut self, mut bytes: Vec<u8>) {
        bytes.clear();
        self.spare = bytes;
    }
}
