//! Helpers for directories.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Returns the directory that contains `path`. Unlike [`Path::parent`], it can be opened even if
/// `path` is a bare name.
pub(crate) fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Returns the names in a directory, in ascending order.
pub(crate) fn names(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name().into()));
    let mut names: Vec<PathBuf> = entries.collect::<io::Result<_>>()?;
    names.sort_unstable();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parent_of_a_bare_name_is_the_working_directory() {
        let parents = ["S1", "bank/S1", "/S1"].map(|path| parent(Path::new(path)));
        assert_eq!(parents, [".", "bank", "/"].map(Path::new));
    }
}
