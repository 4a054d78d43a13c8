//! A server's access to its cold directory. It times every call and remembers the errors, so that
//! the event loop can report on a volume that it never touches.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::directory::{ColdDirectory, OwnedDirectory, ReadCheck};
use super::location;
use crate::base::clock::wall_time;
use crate::base::os;
use crate::journal::files::FileSpan;
use crate::net::security::keep_private;
use crate::wal::{DirectoryIdentity, Disk, FileDisk};

/// A call is *slow* if it takes longer than this, plus the same again for each MiB.
const SLOW: Duration = Duration::from_secs(1);
/// A call *hangs* once it has been slow for this long.
const HANGING: Duration = Duration::from_secs(3);
/// A slow call is reported for this long after its end.
const SLOW_REPORTED: Duration = Duration::from_secs(30);

/// The destination of the full files of a journal, and the age at which they move.
#[derive(Clone, Debug)]
pub struct ColdOptions {
    /// An absolute path.
    pub dir: PathBuf,
    /// A file moves when its last event has reached this age.
    pub after: Duration,
}

/// A problem of the cold volume. The strings are error messages.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum VolumeProblem {
    Unreadable(String),
    Unwritable(String),
    Slow,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum VolumeAccess {
    Read,
    Write,
}

#[derive(Default)]
struct VolumeHealth {
    /// For each call in progress, its kind and the time from which it is slow.
    calls: HashMap<ThreadId, (VolumeAccess, Instant)>,
    last_slow: Option<Instant>,
    /// The error of the last probe. `load` and `store` have those of the last load and the last
    /// store.
    probe: Option<String>,
    load: Option<String>,
    store: Option<String>,
    /// See [`Volume::space`].
    space: Option<(u64, u64)>,
    inodes: Option<(u64, u64)>,
    moved_bytes: u64,
}

/// The cold directory of a running server. The mutex is never held during a call to the disk.
pub(crate) struct Volume {
    options: ColdOptions,
    directory: Box<dyn ColdDirectory>,
    /// The wall clock, in nanoseconds since 1970.
    clock: fn() -> u64,
    health: Mutex<VolumeHealth>,
}

impl Volume {
    /// Creates the volume of the server whose data directory is `hot`, without touching the volume
    /// yet. Without `options`, a server reads the files that have moved earlier, and moves no more.
    /// It tries to close the directory to other users before each write. Returns
    /// `None` if the server has no cold directory.
    pub(crate) fn of(
        hot: &impl Disk,
        hot_path: PathBuf,
        owner: &DirectoryIdentity,
        options: Option<ColdOptions>,
    ) -> Option<Volume> {
        let options = options
            .or_else(|| Some(ColdOptions { dir: location::recorded_path(hot)?, after: Duration::MAX }))?;
        let dir = options.dir.clone();
        let warned = std::sync::Once::new();
        let open = move |writes: bool| {
            if writes && os::may_vanish_without(&dir, &hot_path) {
                return Err(io::Error::other(
                    "it is in memory or in a container's layer; mount a volume there",
                ));
            }
            if writes && let Err(e) = keep_private(&dir) {
                warned.call_once(|| {
                    log::warn!(
                        "{}: other users can read the journal in it, and `chmod 700` fails: {e}",
                        dir.display()
                    )
                });
            }
            if writes { FileDisk::open(&dir) } else { Ok(FileDisk::open_read_only(&dir)) }
        };
        Some(Volume::new(options, owner, wall_time, open))
    }

    /// `open` opens the directory, for writing if its argument is true.
    pub(in crate::journal) fn new<D: Disk>(
        options: ColdOptions,
        owner: &DirectoryIdentity,
        clock: fn() -> u64,
        open: impl Fn(bool) -> io::Result<D> + Send + Sync + 'static,
    ) -> Volume {
        Volume {
            options,
            directory: Box::new(OwnedDirectory::new(owner, open)),
            clock,
            health: Mutex::default(),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.options.dir
    }

    /// The available and the total bytes of the volume's file system, at the last probe.
    pub(crate) fn space(&self) -> Option<(u64, u64)> {
        self.health.lock().space
    }

    /// Like [`Volume::space`], for inodes.
    pub(crate) fn inodes(&self) -> Option<(u64, u64)> {
        self.health.lock().inodes
    }

    /// The size of the events that have moved.
    pub(crate) fn moved_bytes(&self) -> u64 {
        self.health.lock().moved_bytes
    }

    pub(super) fn set_moved_bytes(&self, bytes: u64) {
        self.health.lock().moved_bytes = bytes;
    }

    pub(crate) fn problem(&self) -> Option<VolumeProblem> {
        if self.reads_hang() {
            return Some(VolumeProblem::Unreadable("it does not answer".into()));
        }
        let stuck = self.is_overdue(VolumeAccess::Write).then(|| "it does not answer".to_string());
        let health = self.health.lock();
        let is_slow = health.last_slow.is_some_and(|end| end.elapsed() < SLOW_REPORTED);
        let unreadable = health.probe.clone().or(health.load.clone()).map(VolumeProblem::Unreadable);
        let unwritable = stuck.or(health.store.clone()).map(VolumeProblem::Unwritable);
        unreadable.or(unwritable).or(is_slow.then_some(VolumeProblem::Slow))
    }

    /// Whether files have moved to the volume, and it cannot be read.
    pub(in crate::journal) fn has_unreadable_files(&self) -> bool {
        self.moved_bytes() > 0 && matches!(self.problem(), Some(VolumeProblem::Unreadable(_)))
    }

    /// Whether reads hang. A slow write says nothing about them.
    pub(super) fn reads_hang(&self) -> bool {
        self.is_overdue(VolumeAccess::Read)
    }

    fn is_overdue(&self, access: VolumeAccess) -> bool {
        self.health
            .lock()
            .calls
            .values()
            .any(|(kind, slow_from)| *kind == access && slow_from.elapsed() > HANGING)
    }

    /// Whether a file whose last event has the shard's time `nanos` is old enough to move.
    pub(super) fn is_old(&self, nanos: u64, extra_age: Duration) -> bool {
        Duration::from_nanos((self.clock)().saturating_sub(nanos))
            >= self.options.after.saturating_add(extra_age)
    }

    // ---- calls that wait for the volume ----

    fn timed<T>(&self, access: VolumeAccess, bytes: u64, call: impl FnOnce() -> T) -> T {
        let slow_from = Instant::now() + SLOW * (1 + (bytes >> 20) as u32);
        self.health.lock().calls.insert(thread::current().id(), (access, slow_from));
        let result = call();
        let mut health = self.health.lock();
        let finished = health.calls.remove(&thread::current().id());
        if finished.is_some_and(|(_, slow_from)| slow_from < Instant::now()) {
            health.last_slow = Some(Instant::now());
        }
        result
    }

    /// Checks that the directory belongs to this server, claims it on first use, and records its
    /// path in the data directory `hot`. Returns whether all of that succeeded.
    pub(in crate::journal) fn probe(&self, hot: &impl Disk, has_moved_files: bool) -> bool {
        let is_recorded = location::recorded_path(hot).is_some_and(|path| path == self.path());
        // J9: once a directory has been in use, an empty one is a mount point without its volume.
        let may_claim = !is_recorded && !has_moved_files;
        let found = self.timed(VolumeAccess::Read, 0, || {
            let owned = if may_claim { self.directory.claim() } else { self.directory.check_owner() };
            owned.map(|()| (os::disk_space(self.path()), os::inodes(self.path())))
        });
        let (space, inodes) = found.as_ref().copied().unwrap_or_default();
        let done = found.and_then(|_| if is_recorded { Ok(()) } else { location::record(hot, self.path()) });
        let mut health = self.health.lock();
        health.space = space;
        health.inodes = inodes;
        health.probe = done.err().map(|e| e.to_string());
        health.probe.is_none()
    }

    /// Reads at most `length` bytes of the events in a file, after `skip` bytes.
    pub(in crate::journal) fn read(
        &self,
        file: FileSpan,
        skip: u64,
        length: u64,
        check: ReadCheck,
    ) -> io::Result<Vec<u8>> {
        self.timed(VolumeAccess::Read, length, || self.directory.read(file, skip, length, check))
    }

    /// Whether the directory is known to have a file with the beginning and the end of `span`.
    pub(super) fn has_file_for(&self, span: FileSpan) -> bool {
        self.timed(VolumeAccess::Read, 0, || self.directory.has_both_ends(span)).unwrap_or(false)
    }

    /// Reads and verifies the events of `span`, with which `file` begins. Returns `None` if they
    /// are damaged or missing.
    ///
    /// # Errors
    ///
    /// The volume cannot be read, which says nothing about the file (J9).
    pub(super) fn load(&self, file: FileSpan, span: FileSpan) -> io::Result<Option<Vec<u8>>> {
        let attempt = || match self.read(file, 0, span.bytes(), ReadCheck::Seal) {
            Ok(bytes) if span.start.follow(&bytes, span.end.position) == span.end => Ok(Some(bytes)),
            Err(e) if e.kind() != ErrorKind::NotFound => Err(e),
            _ => self.timed(VolumeAccess::Read, 0, || self.directory.check_owner()).map(|()| None),
        };
        // The volume may have returned between the read and the check of its owner.
        let loaded = attempt().and_then(|bytes| if bytes.is_some() { Ok(bytes) } else { attempt() });
        self.health.lock().load = loaded.as_ref().err().map(io::Error::to_string);
        loaded
    }

    /// Writes a file to the directory. Returns whether it is durable there.
    pub(in crate::journal) fn store(&self, file: FileSpan, bytes: &[u8]) -> bool {
        let stored = self.timed(VolumeAccess::Write, file.bytes(), || self.directory.store(file, bytes));
        self.health.lock().store = stored.as_ref().err().map(io::Error::to_string);
        stored.is_ok()
    }
}

#[cfg(test)]
impl Volume {
    /// Makes the calls in progress appear to have begun long ago.
    pub(in crate::journal) fn age_calls(&self) {
        for (_, slow_from) in self.health.lock().calls.values_mut() {
            *slow_from -= 2 * HANGING;
        }
    }

    pub(in crate::journal) fn has_calls(&self) -> bool {
        !self.health.lock().calls.is_empty()
    }
}
