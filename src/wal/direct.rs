//! Appends to a file without the page cache.
//!
//! New log data is hardly ever read. The page cache costs a copy into memory outside of the CPU's
//! caches, and page management: a seventh of all CPU time for a transfer in a large batch. Direct
//! writes (`O_DIRECT`) must be aligned to blocks, both in the file and in memory. Each write
//! therefore rewrites the bytes that precede the new ones in their block, and pads the last block
//! with zeros. The page cache would write the same blocks. As always, only a sync makes the data
//! durable.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::base::os;

/// Alignment of direct writes. Hardly any disk needs more.
pub(crate) const BLOCK: u64 = 4096;
const ALIGN: usize = BLOCK as usize;
/// Maximum size of one write.
const MAX_WRITE_BYTES: usize = 1 << 20;
/// Size of the buffer for a lightly loaded server. One machine may run many such servers.
const SMALL_BUFFER_BYTES: usize = 64 << 10;
const HUGE_PAGE: usize = 2 << 20;

/// Memory for direct writes, physically contiguous if the system allows it. A disk receives one
/// piece per contiguous range, and takes twice as long for 256 KiB in 64 pieces. All files of a
/// directory share the buffer, and write one after the other.
#[derive(Clone, Default, Debug)]
pub(super) struct Buffer(Arc<Mutex<Vec<u8>>>);

/// Returns an aligned part of the buffer with space for `bytes`, up to the maximum of one write.
pub(super) fn aligned(memory: &mut Vec<u8>, bytes: usize) -> &mut [u8] {
    let wanted = if bytes <= SMALL_BUFFER_BYTES { SMALL_BUFFER_BYTES } else { HUGE_PAGE };
    let grows = memory.len() < 2 * wanted;
    if grows {
        *memory = vec![0; 2 * wanted];
    }
    let size = memory.len() / 2;
    let start = memory.as_ptr().align_offset(size);
    let memory = &mut memory[start..start + size];
    if grows && size == HUGE_PAGE {
        os::advise_huge_pages(memory);
    }
    &mut memory[..size.min(MAX_WRITE_BYTES)]
}

/// Whether a direct write has failed because the disk needs another alignment. Some disks have
/// larger blocks, and report that only in this way.
pub(super) fn means_unsupported(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported)
}

/// State of direct writes to one file.
#[derive(Debug)]
pub(super) struct DirectWriter {
    buffer: Buffer,
    /// Set while the file is open for direct writes.
    tail: Option<PartialBlock>,
    /// Whether the file system does not support direct writes.
    is_unsupported: bool,
}

/// The position of the next write, and the bytes before it in its block.
#[derive(Debug)]
struct PartialBlock {
    at: u64,
    block: Vec<u8>,
    /// The length of the file, which must not grow when the last block is padded.
    len: u64,
}

impl DirectWriter {
    pub(crate) fn new(buffer: Buffer) -> DirectWriter {
        DirectWriter { buffer, tail: None, is_unsupported: false }
    }

    /// Writes `buf` at `offset` and zeros up to the end of the last block. Returns `Ok(false)` if
    /// nothing was written and the caller must use the page cache.
    pub(crate) fn append(&mut self, file: &File, buf: &[u8], offset: u64) -> io::Result<bool> {
        if self.is_unsupported {
            return Ok(false);
        }
        if self.tail.as_ref().is_none_or(|tail| tail.at != offset) {
            self.disable(file)?;
            let len = file.metadata()?.len();
            // W5: somebody has emptied the file, which the census will notice.
            if len < offset {
                return Ok(false);
            }
            let mut block = vec![0; (offset % BLOCK) as usize];
            file.read_exact_at(&mut block, offset - offset % BLOCK)?;
            self.is_unsupported = os::set_direct_writes(file, true).is_err();
            self.tail = (!self.is_unsupported).then_some(PartialBlock { at: offset, block, len });
        }
        let Some(tail) = &mut self.tail else { return Ok(false) };
        let fits = (offset + buf.len() as u64).next_multiple_of(BLOCK) <= tail.len;
        let written = if fits { tail.append(file, &mut self.buffer.0.lock(), buf) } else { Ok(()) };
        self.is_unsupported = written.as_ref().is_err_and(means_unsupported);
        if self.is_unsupported || !fits {
            self.disable(file)?;
            return Ok(false);
        }
        written.map(|()| true)
    }

    /// Ends direct writes. Call this before any other write.
    pub(crate) fn disable(&mut self, file: &File) -> io::Result<()> {
        if self.tail.take().is_some() { os::set_direct_writes(file, false) } else { Ok(()) }
    }

    /// Reads from the file, whether or not direct writes are on. No other thread may use the file
    /// at the same time; its writer owns it.
    pub(crate) fn read(&self, file: &File, buf: &mut [u8], offset: u64) -> io::Result<()> {
        if self.tail.is_none() {
            return file.read_exact_at(buf, offset);
        }
        os::set_direct_writes(file, false)?;
        let read = file.read_exact_at(buf, offset);
        os::set_direct_writes(file, true).and(read)
    }
}

impl PartialBlock {
    fn append(&mut self, file: &File, memory: &mut Vec<u8>, mut buf: &[u8]) -> io::Result<()> {
        let memory = aligned(memory, self.block.len() + buf.len());
        while !buf.is_empty() {
            let before = self.block.len();
            let (part, rest) = buf.split_at(buf.len().min(MAX_WRITE_BYTES - before));
            let end = before + part.len();
            let blocks = &mut memory[..end.next_multiple_of(ALIGN)];
            blocks[..before].copy_from_slice(&self.block);
            blocks[before..end].copy_from_slice(part);
            blocks[end..].fill(0);
            file.write_all_at(blocks, self.at - before as u64)?;
            if end < ALIGN {
                self.block.extend_from_slice(part);
            } else {
                blocks[end - end % ALIGN..end].clone_into(&mut self.block);
            }
            self.at += part.len() as u64;
            buf = rest;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::wal::disk::{Disk, DiskFile, FileDisk};

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        /// After any sequence of appends, reads and other writes, the file has the expected
        /// content, its old length, and zeros in the rest. This holds with and without direct
        /// writes.
        #[test]
        fn a_file_holds_what_was_appended(
            allowed in any::<bool>(),
            len in 1u64..40_000,
            steps in prop::collection::vec((0u8..4, 0usize..9000), 1..30)
        ) {
            let dir = tempfile::tempdir().expect("a directory");
            let disk = FileDisk::open(dir.path()).expect("an empty directory");
            let mut file = disk.create("file").expect("a file");
            file.write_at(&vec![0; len as usize], 0).expect("room");
            file.direct.is_unsupported = !allowed;
            let allowed = allowed && os::set_direct_writes(&file.file, true).is_ok();
            os::set_direct_writes(&file.file, false).expect("the usual way");
            let mut model = vec![0; len as usize];
            let mut at = 0;
            for (i, (kind, bytes)) in steps.into_iter().enumerate() {
                let bytes = bytes.min(len as usize - at);
                let piece: Vec<u8> = (0..bytes).map(|b| (b * 7 + i + 1) as u8).collect();
                match kind {
                    0 | 1 => {
                        file.append_at(&piece, at as u64).expect("room");
                        model[at..at + bytes].copy_from_slice(&piece);
                        at += bytes;
                        let fits = at.next_multiple_of(ALIGN) <= len as usize;
                        prop_assert_eq!(file.direct.tail.is_some(), allowed && fits);
                    }
                    2 => {
                        let mut read = vec![0; at];
                        file.read_at(&mut read, 0).expect("it is there");
                        prop_assert_eq!(&read, &model[..at]);
                    }
                    _ => {
                        let end = bytes.min(at);
                        file.write_at(&piece[..end], 0).expect("room");
                        model[..end].copy_from_slice(&piece[..end]);
                    }
                }
            }
            drop(file);
            prop_assert_eq!(std::fs::read(dir.path().join("file")).expect("it is there"), model);
        }
    }

    #[test]
    fn more_than_fits_the_buffer_goes_in_parts() {
        let dir = tempfile::tempdir().expect("a directory");
        let disk = FileDisk::open(dir.path()).expect("an empty directory");
        let mut file = disk.create("file").expect("a file");
        let len = 3 * MAX_WRITE_BYTES;
        let first = 1001;
        file.write_at(&vec![0; len + ALIGN], 0).expect("room");
        let bytes: Vec<u8> = (0..len).map(|i| (i % 251) as u8).collect();
        file.append_at(&bytes[..first], 0).expect("room");
        file.append_at(&bytes[first..], first as u64).expect("room");
        drop(file);
        let read = std::fs::read(dir.path().join("file")).expect("it is there");
        assert!(read[..len] == bytes && read[len..] == [0; ALIGN]);
    }
}
