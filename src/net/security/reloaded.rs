//! A value that was read from files, and is read again when they change.

use std::fmt::Display;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The minimum time between two checks of the files.
pub(crate) const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Reloaded<T> {
    files: Vec<PathBuf>,
    current: Mutex<Option<Current<T>>>,
}

struct Current<T> {
    value: Arc<T>,
    versions: Vec<Option<FileVersion>>,
    looked: Instant,
    /// Whether a thread calls [`Reloaded::refresh`].
    is_watched: bool,
    /// The reason why the current files were refused, if they were.
    refusal: Option<String>,
    /// The number of refusals so far. Another attempt with the same files and the same result is
    /// not counted.
    failures: u64,
}

/// The inode, the size, and the `ctime` in seconds and nanoseconds. The `ctime` also changes with a
/// file's mode and owner.
type FileVersion = (u64, u64, i64, i64);

impl<T> Reloaded<T> {
    pub(crate) fn new(files: Vec<PathBuf>) -> Reloaded<T> {
        Reloaded { files, current: Mutex::new(None) }
    }

    /// Returns the current value. At most once per [`RELOAD_INTERVAL`], it checks the files, and
    /// calls `read` with the previous value if one has changed. If `read` refuses the files, that
    /// value stays, and they are tried again at each check, because the remedy may not change them.
    ///
    /// # Errors
    ///
    /// The errors of `read`, if there is no previous value.
    pub(crate) fn get<E: Display>(&self, read: impl FnOnce(Option<&T>) -> Result<T, E>) -> Result<Arc<T>, E> {
        let mut current = self.current.lock();
        let Some(current) = &mut *current else {
            let versions = self.versions();
            let value = Arc::new(read(None)?);
            let looked = Instant::now();
            *current = Some(Current {
                value: value.clone(),
                versions,
                looked,
                is_watched: false,
                refusal: None,
                failures: 0,
            });
            return Ok(value);
        };
        if !current.is_watched && current.looked.elapsed() >= RELOAD_INTERVAL {
            current.looked = Instant::now();
            self.reload(current, read);
        }
        Ok(current.value.clone())
    }

    /// Checks the files while other threads keep getting the current value. From then on,
    /// [`Reloaded::get`] waits for no file, and relies on further calls of this function (Q6).
    pub(crate) fn refresh<E: Display>(&self, read: impl FnOnce(Option<&T>) -> Result<T, E>) {
        let mut copy = match &mut *self.current.lock() {
            None => return,
            Some(current) => {
                current.is_watched = true;
                Current {
                    value: current.value.clone(),
                    versions: current.versions.clone(),
                    refusal: current.refusal.clone(),
                    ..*current
                }
            }
        };
        self.reload(&mut copy, read);
        *self.current.lock() = Some(copy);
    }

    /// Returns the reason why the files were refused at the last check, if they were, and the
    /// number of all refusals.
    pub(crate) fn refusal(&self) -> (Option<String>, u64) {
        self.current.lock().as_ref().map_or((None, 0), |current| (current.refusal.clone(), current.failures))
    }

    fn reload<E: Display>(&self, current: &mut Current<T>, read: impl FnOnce(Option<&T>) -> Result<T, E>) {
        let versions = self.versions();
        let has_changed = versions != current.versions;
        if !has_changed && current.refusal.is_none() {
            return;
        }
        current.versions = versions;
        match read(Some(&current.value)) {
            Ok(value) => {
                log::info!("{} has changed, and was read again", self.files[self.files.len() - 1].display());
                current.value = Arc::new(value);
                current.refusal = None;
            }
            Err(e) => {
                let refusal = format!("{e}; the earlier contents stay in force");
                if has_changed || current.refusal.as_ref() != Some(&refusal) {
                    log::error!("{refusal}");
                    current.failures += 1;
                }
                current.refusal = Some(refusal);
            }
        }
    }

    fn versions(&self) -> Vec<Option<FileVersion>> {
        let version = |file: &PathBuf| {
            let found = std::fs::metadata(file).ok()?;
            Some((found.ino(), found.size(), found.ctime(), found.ctime_nsec()))
        };
        self.files.iter().map(version).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_waits_while_a_watcher_reads() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let reloaded = Reloaded::new(vec![file.path().into()]);
        let get = |contents: u8| *reloaded.get(|_| Ok::<_, String>(contents)).expect("a value");
        assert_eq!(get(1), 1);
        std::fs::write(&file, "changed").expect("space");
        reloaded.current.lock().as_mut().expect("a value").looked -= RELOAD_INTERVAL;
        reloaded.refresh(|_| {
            assert!(!reloaded.current.is_locked() && get(3) == 1, "Q6");
            Ok::<_, String>(2)
        });
        assert_eq!(get(3), 2);
    }
}
