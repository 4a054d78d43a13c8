//! Writes large amounts of data at a steady pace, and without the page cache.
//!
//! A sync of several megabytes of dirty pages occupies the disk for tens of milliseconds, and the
//! syncs of the log wait behind it. A *bulk write* instead sends its whole blocks straight to the
//! disk, one portion at a time, so the log waits for at most one portion. Partial blocks and small
//! writes go through the page cache, whose writeback begins after each portion. As always, only a
//! sync makes the data durable.

use std::cell::RefCell;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use super::direct::{self, BLOCK};
use crate::base::os;

const PORTION_BYTES: usize = 512 * 1024;
/// A smaller write is not worth a request to the disk.
const MIN_DIRECT_BYTES: usize = 64 * 1024;

thread_local! {
    /// Each thread has its own memory, so that the log never waits for the lock of a bulk writer.
    static MEMORY: RefCell<Vec<u8>> = RefCell::default();
}

/// Writes `bytes` at `offset`, and changes no other byte of the file. No other thread may use this
/// handle of the file at the same time.
pub(crate) fn write_bulk(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    if bytes.len() < MIN_DIRECT_BYTES {
        return write_cached(file, bytes, offset);
    }
    let blocks_offset = offset.next_multiple_of(BLOCK);
    let (head, rest) = bytes.split_at((blocks_offset - offset) as usize);
    let (blocks, tail) = rest.split_at(rest.len() - rest.len() % BLOCK as usize);
    file.write_all_at(head, offset)?;
    // The file system allocates cached blocks only at their writeback. This keeps them in order.
    if offset > 0 {
        os::begin_writeback(file, 0, blocks_offset);
    }
    if !write_direct(file, blocks, blocks_offset)? {
        write_cached(file, blocks, blocks_offset)?;
    }
    file.write_all_at(tail, blocks_offset + blocks.len() as u64)
}

/// Writes whole blocks past the page cache. Returns `false` if the file system cannot do that.
fn write_direct(file: &File, blocks: &[u8], mut offset: u64) -> io::Result<bool> {
    if os::set_direct_writes(file, true).is_err() {
        return Ok(false);
    }
    let written = MEMORY.with_borrow_mut(|memory| {
        let portions = blocks.len().div_ceil(PORTION_BYTES);
        for portion in blocks.chunks(blocks.len().div_ceil(portions).next_multiple_of(BLOCK as usize)) {
            let aligned = &mut direct::aligned(memory, portion.len())[..portion.len()];
            aligned.copy_from_slice(portion);
            file.write_all_at(aligned, offset)?;
            offset += portion.len() as u64;
        }
        Ok(())
    });
    os::set_direct_writes(file, false)?;
    match written {
        Err(error) if direct::means_unsupported(&error) => Ok(false),
        written => written.map(|()| true),
    }
}

/// Writes through the page cache, and begins the writeback of each portion that becomes complete.
/// This suits data that is read again soon.
pub(crate) fn write_cached(file: &File, bytes: &[u8], mut offset: u64) -> io::Result<()> {
    for part in bytes.chunks(PORTION_BYTES) {
        file.write_all_at(part, offset)?;
        let portion_offset = offset - offset % PORTION_BYTES as u64;
        offset += part.len() as u64;
        if offset >= portion_offset + PORTION_BYTES as u64 {
            os::begin_writeback(file, portion_offset, PORTION_BYTES as u64);
        }
    }
    Ok(())
}

/// Reads a file one portion at a time, which leaves it in the page cache. Stops at an error.
pub(crate) fn read_through(file: &File) {
    let mut portion = vec![0; PORTION_BYTES];
    let mut offset = 0;
    while let Ok(length @ 1..) = file.read_at(&mut portion, offset) {
        offset += length as u64;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Numbers close to the multiples of a block, up to beyond two portions.
    fn near_a_block() -> impl Strategy<Value = usize> {
        (prop_oneof![0..20_usize, 0..270_usize], 0..3_usize)
            .prop_map(|(blocks, near)| (blocks * BLOCK as usize + near).saturating_sub(1))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        /// The reads in between fill the page cache, which must not hide later direct writes.
        #[test]
        fn a_write_changes_exactly_its_own_bytes(writes in prop::collection::vec((near_a_block(), near_a_block(), any::<bool>()), 1..6)) {
            let file = tempfile::NamedTempFile::new().expect("a file");
            let mut model = Vec::new();
            for (n, (offset, length, is_cached)) in writes.into_iter().enumerate() {
                let offset = offset.min(model.len());
                let bytes: Vec<u8> = (0..length).map(|i| (i % 251 + n) as u8).collect();
                let write = if is_cached { write_cached } else { write_bulk };
                write(file.as_file(), &bytes, offset as u64).expect("space");
                model.resize(model.len().max(offset + length), 0);
                model[offset..][..length].copy_from_slice(&bytes);
                prop_assert!(std::fs::read(file.path()).expect("it is there") == model);
            }
        }
    }
}
