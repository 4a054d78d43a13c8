//! Exchanges the bank in a data directory for a new one, completely or not at all (B9).
//!
//! The new bank is written to `resharding-N`. Then the old directories move to `old/bank-N`, and
//! the new ones take their places. The exchange counts once `resharding-N` is empty. If a start
//! finds anything left there, it puts the old bank back.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::{OLD, is_server_dir};
use crate::base::os::{dirs, durable};
use crate::base::shell;
use crate::terminal::exit::{CommandError, ResultExt, cannot_be};
use crate::terminal::print;
use crate::wal::FileDisk;

const NEW: &str = "resharding-";

pub(crate) struct Exchange {
    data: PathBuf,
    /// The directory for the new bank.
    new: PathBuf,
    /// The directory for the old bank.
    old: PathBuf,
}

impl Exchange {
    fn numbered(data: &Path, number: u32) -> Exchange {
        let old = data.join(OLD).join(format!("bank-{number}"));
        Exchange { data: data.into(), new: data.join(format!("{NEW}{number}")), old }
    }

    fn next_in(data: &Path) -> Exchange {
        let mut all = (1..).map(|number| Exchange::numbered(data, number));
        all.find(|exchange| !exchange.old.exists()).expect("some number is free")
    }

    /// Has `write` create the directory of the new bank, and puts that bank in the place of the old
    /// one. Returns the directory of the old bank.
    pub(crate) fn run(
        data: &Path,
        write: impl FnOnce(&Path) -> Result<(), CommandError>,
    ) -> Result<PathBuf, CommandError> {
        let _lock = lock(data).or_failure(cannot_be("locked", data))?;
        let exchange = Exchange::next_in(data);
        write(&exchange.new)?;
        let committed = exchange.commit();
        if !exchange.is_complete() {
            exchange.clean_up().and(committed).or_failure(cannot_be("changed", data))?;
        } else if let Err(e) = committed.and_then(|()| exchange.clean_up()) {
            print::note(format_args!(
                "warning: {}: the accounts have moved, but a later step failed: {e}",
                data.display()
            ));
        }
        Ok(exchange.old)
    }

    fn commit(&self) -> io::Result<()> {
        for (from, to) in self.prepare()? {
            durable::rename(&from, &to)?;
            // W8: a directory cannot stay locked while it moves, so a server may have started in
            // it. Its transfers would be missing from the new bank.
            if to.starts_with(&self.old) && is_server_dir(&to) {
                FileDisk::open(to)?;
            }
        }
        Ok(())
    }

    /// Returns the renames of the exchange. `cluster.toml` leaves first and comes last, so that no
    /// process can start on a part of either bank.
    fn prepare(&self) -> io::Result<Vec<(PathBuf, PathBuf)>> {
        let names = dirs::names(&self.new)?;
        if let Some(link) = names.iter().find(|name| self.data.join(name).is_symlink()) {
            let remedy = "use `reshard --save FILE` and `bank restore --moves FILE`";
            return Err(io::Error::other(format!("{} is a symbolic link; {remedy}", link.display())));
        }
        durable::create_dirs(&self.old)?;
        let leaving = names.iter().map(|name| (self.data.join(name), self.old.join(name)));
        let coming = names.iter().map(|name| (self.new.join(name), self.data.join(name)));
        Ok(leaving.rev().chain(coming).collect())
    }

    fn is_complete(&self) -> bool {
        dirs::names(&self.new).is_ok_and(|left| left.is_empty())
    }

    fn is_halfway(&self) -> bool {
        self.old.exists() && !self.is_complete()
    }

    /// Puts the old bank back unless the exchange is complete, and removes the rest of the new one.
    fn clean_up(&self) -> io::Result<()> {
        if self.is_halfway() {
            for name in dirs::names(&self.old)? {
                if self.data.join(&name).exists() {
                    durable::rename(&self.data.join(&name), &self.new.join(&name))?;
                }
                durable::rename(&self.old.join(&name), &self.data.join(&name))?;
            }
            fs::remove_dir(&self.old)?;
            print::note(format_args!(
                "warning: {}: a reshard was interrupted, so no account has moved",
                self.data.display()
            ));
        }
        fs::remove_dir_all(&self.new)
    }
}

/// Undoes an exchange that was interrupted, and removes what it has written.
pub(crate) fn undo_interrupted(data: &Path) -> Result<(), CommandError> {
    let Ok(_lock) = lock(data) else { return Ok(()) };
    for name in dirs::names(data).unwrap_or_default() {
        let Some(rest) = name.to_str().and_then(|name| name.strip_prefix(NEW)) else { continue };
        let undone = match (rest.parse(), rest.strip_suffix(".partial")) {
            (Ok(number), _) => Exchange::numbered(data, number).clean_up(),
            (_, Some(number)) if number.parse::<u32>().is_ok() => fs::remove_dir_all(data.join(&name)),
            _ => continue,
        };
        undone.or_usage(cannot_be("removed", &data.join(name)))?;
    }
    Ok(())
}

/// Keeps the commands that change no directory from taking half of an exchange for lost disks.
pub(crate) fn refuse_interrupted(data: &Path) -> Result<(), CommandError> {
    let names = dirs::names(data).unwrap_or_default();
    let mut numbers = names.iter().filter_map(|name| name.to_str()?.strip_prefix(NEW)?.parse().ok());
    if !numbers.any(|number| Exchange::numbered(data, number).is_halfway()) {
        return Ok(());
    }
    let word = shell::quoted(data);
    let data = data.display();
    Err(CommandError::usage(format!(
        "{data}: a reshard was interrupted; `bank run --interactive --data-dir {word}` puts the old bank back"
    )))
}

/// Waits until no other process exchanges the bank in `data`.
fn lock(data: &Path) -> io::Result<File> {
    let dir = File::open(data)?;
    dir.lock()?;
    Ok(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: [&str; 3] = ["S1/log", "S2/log", "cluster.toml"];

    #[test]
    fn a_server_that_starts_in_the_old_bank_prevents_the_exchange() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let server = FileDisk::open(dir.path().join("S1"))?;

        let write = |to: &Path| fs::create_dir_all(to.join("S1")).or_failure("the new bank");
        let refusal = Exchange::run(dir.path(), write).expect_err("the old bank is in use");
        assert!(refusal.message.contains("in use by another server"), "{refusal}");
        crate::wal::Disk::keep_locked(&server)
    }

    #[test]
    fn an_interruption_at_any_step_leaves_one_whole_bank() -> io::Result<()> {
        let all_steps = 2 * FILES.len();
        for steps in 0..=all_steps {
            let dir = tempfile::tempdir()?;
            let exchange = Exchange::next_in(dir.path());
            for (bank, content) in [(dir.path(), "old"), (&exchange.new, "new")] {
                for path in FILES.map(|file| bank.join(file)) {
                    fs::create_dir_all(path.parent().expect("a parent"))?;
                    fs::write(path, content)?;
                }
            }
            for (from, to) in &exchange.prepare()?[..steps] {
                durable::rename(from, to)?;
            }
            assert_eq!(refuse_interrupted(dir.path()).is_ok(), steps == all_steps);
            assert_eq!(dir.path().join("cluster.toml").exists(), steps % all_steps == 0);
            undo_interrupted(dir.path()).expect("a writable directory");
            let found = FILES.map(|file| fs::read_to_string(dir.path().join(file)).unwrap_or_default());
            assert_eq!(found, [if steps == all_steps { "new" } else { "old" }; 3], "B9: {steps} steps");
            assert_eq!((exchange.new.exists(), exchange.old.exists()), (false, steps == all_steps));
        }
        Ok(())
    }
}
