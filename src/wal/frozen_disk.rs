//! Presents a frozen log (a log as it was at one point in time, see `point_in_time_view.rs`) as a
//! read-only disk.

use std::io;

use super::disk::{Disk, DiskFile};
use super::{FrozenContent, FrozenFile};
use crate::base::vec_map::VecMap;

/// A function that fills a buffer with the stored bytes of one file, from an offset on.
type ReadStored = Box<dyn Fn(&mut [u8], u64) -> io::Result<()>>;
/// A function that opens a frozen file whose bytes are stored.
type OpenStored = Box<dyn Fn(&FrozenFile) -> io::Result<ReadStored>>;

/// The log of a server at one point in time.
pub(crate) struct FrozenDisk {
    /// The files by name, or the reason why the server does not provide its log.
    files: Result<VecMap<String, FrozenFile>, String>,
    open_stored: OpenStored,
}

pub(crate) struct OpenFile {
    length: u64,
    /// The number of bytes with content. The rest of the file reads as zeros.
    filled: u64,
    read: ReadStored,
}

impl FrozenDisk {
    pub(crate) fn new(
        files: io::Result<Vec<FrozenFile>>,
        open_stored: impl Fn(&FrozenFile) -> io::Result<ReadStored> + 'static,
    ) -> FrozenDisk {
        let files = files.map(|files| files.into_iter().map(|file| (file.name.clone(), file)).collect());
        FrozenDisk { files: files.map_err(|e| e.to_string()), open_stored: Box::new(open_stored) }
    }

    /// Creates a frozen disk that reads `files` from `disk`, on which they were frozen.
    pub(crate) fn on<D: Disk<File: 'static> + 'static>(disk: D, files: Vec<FrozenFile>) -> FrozenDisk {
        FrozenDisk::new(Ok(files), move |frozen| {
            let file = disk.open(&frozen.name)?;
            Ok(Box::new(move |buf, offset| file.read_at(buf, offset)))
        })
    }

    fn files(&self) -> io::Result<&VecMap<String, FrozenFile>> {
        self.files.as_ref().map_err(|why| io::Error::other(why.clone()))
    }
}

impl Disk for FrozenDisk {
    type File = OpenFile;

    fn open(&self, name: &str) -> io::Result<OpenFile> {
        let file =
            self.files()?.get(name).ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "no such file"))?;
        let length = file.length;
        Ok(match file.content.clone() {
            FrozenContent::Stored(filled) => OpenFile { length, filled, read: (self.open_stored)(file)? },
            FrozenContent::Given(bytes) => OpenFile {
                length,
                filled: bytes.len() as u64,
                read: Box::new(move |buf, offset| io::Read::read_exact(&mut &bytes[offset as usize..], buf)),
            },
        })
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.files()?.keys().cloned().collect())
    }

    fn create(&self, _name: &str) -> io::Result<OpenFile> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn remove(&self, _name: &str) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn rename(&self, _from: &str, _to: &str) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync_dir(&self) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }
}

impl DiskFile for OpenFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        if offset.saturating_add(buf.len() as u64) > self.length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let (filled, zeros) = buf.split_at_mut(buf.len().min(self.filled.saturating_sub(offset) as usize));
        zeros.fill(0);
        if filled.is_empty() { Ok(()) } else { (self.read)(filled, offset) }
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.length)
    }

    fn write_at(&mut self, _buf: &[u8], _offset: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync_data(&mut self) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }
}
