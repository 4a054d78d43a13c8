//! Keeps data in a temporary file instead of memory, because the log after a snapshot is larger
//! than the state.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::base::codec;
use crate::base::hash::crc32c;
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};
use crate::wal::bulk::write_cached;

/// The size of the chunks into which small items are batched before they are spooled.
pub(super) const CHUNK_BYTES: usize = 512 * 1024;
/// The number of bytes that a spool keeps in memory before it uses a file, so that a small shard
/// needs none.
const MAX_MEMORY_BYTES: u64 = 64 * 1024;

/// An anonymous temporary file, which is deleted when the spool and all of its items are dropped.
#[derive(Default, Debug)]
pub(super) struct Spool {
    dir: Option<PathBuf>,
    file: Option<Rc<File>>,
    length: u64,
}

/// An item in a spool.
#[derive(Clone, Debug)]
pub(super) enum Spooled<T> {
    Memory(Rc<T>),
    File { file: Rc<File>, offset: u64, length: usize, crc: u32 },
}

impl Spool {
    /// Creates a spool whose file is in `dir`. Without a directory, everything stays in memory.
    pub(super) fn new(dir: Option<&Path>) -> Spool {
        Spool { dir: dir.map(PathBuf::from), ..Spool::default() }
    }

    pub(super) fn dir(&self) -> Option<&Path> {
        self.dir.as_deref()
    }

    pub(super) fn put<T: Serialize>(&mut self, item: T) -> Result<Spooled<T>, CommandError> {
        let offset = self.length;
        self.length += codec::encoded_len(&item) as u64;
        let dir = match &self.dir {
            Some(dir) if self.length > MAX_MEMORY_BYTES => dir,
            _ => return Ok(Spooled::Memory(item.into())),
        };
        let file = self.file.take().map_or_else(|| tempfile::tempfile_in(dir).map(Rc::new), Ok);
        let file = self.file.insert(file.or_failure(cannot_be("written", dir))?).clone();
        let mut bytes = Vec::new();
        codec::encode(&item, &mut bytes);
        write_cached(&file, &bytes, offset).or_failure(cannot_be("written", dir))?;
        Ok(Spooled::File { file, offset, length: bytes.len(), crc: crc32c::crc32c(&bytes) })
    }
}

impl<T: DeserializeOwned> Spooled<T> {
    pub(super) fn read(&self) -> Result<Rc<T>, CommandError> {
        const LOCATION: &str = "a temporary file beside the backup";
        match self {
            Spooled::Memory(item) => Ok(item.clone()),
            Spooled::File { file, offset, length, crc } => {
                let mut bytes = vec![0; *length];
                file.read_exact_at(&mut bytes, *offset).or_failure(LOCATION)?;
                if crc32c::crc32c(&bytes) != *crc {
                    return Err(
                        CommandError::failure("damaged: bad checksum; check the disk").about(LOCATION)
                    );
                }
                codec::decode(&bytes).map(Rc::new).or_failure(LOCATION)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_item_is_refused() {
        let dir = tempfile::tempdir().expect("a directory");
        let item = vec![7_u8; MAX_MEMORY_BYTES as usize];
        let spooled = Spool::new(Some(dir.path())).put(item.clone()).expect("space");
        assert_eq!(spooled.read(), Ok(item.into()));
        let Spooled::File { file, .. } = &spooled else { panic!("it is still in memory") };
        file.write_all_at(&[8], 100).expect("a file");
        assert!(spooled.read().is_err_and(|e| e.message.contains("check the disk")));
    }
}
