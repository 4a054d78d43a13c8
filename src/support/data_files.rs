//! The one list of the kinds of files in a data directory (W5).
//!
//! The simulator refuses a file that has no kind. The census of the log and the test that loses
//! files match on the kinds, so a new one does not compile until both have decided about it.

use crate::base::types::named_enum;

named_enum! {
    /// A kind of file, named by a pattern in which `*` stands for any text. The first pattern that
    /// fits a file gives its kind.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum FileKind {
        Lock => "lock",
        Identity => "identity",
        SyncPoint => "mark",
        SecondCopies => "wal-00000000.seg.new",
        Unfinished => "*.new",
        Rejected => "*.rejected",
        Witness => "witness-*",
        HeldLevel => "hold-*",
        FoundingLevel => "level-*",
        Snapshot => "snapshot-*.snap",
        Segment => "wal-*.seg",
        Journal => "journal-*",
        Index => "index-*",
        ColdPath => "cold-dir",
        ColdReserve => "cold-reserve",
        LastBackup => "backup-*",
        FollowedBackup => "followed-*",
        Receipt => "receipt-*",
        Secured => "secured",
    }
}

impl FileKind {
    /// Returns the kind of the file `name`, or `None` if no server writes such a file.
    pub fn of(name: &str) -> Option<FileKind> {
        FileKind::ALL.into_iter().find(|kind| match kind.name().split_once('*') {
            Some((prefix, suffix)) => name.starts_with(prefix) && name.ends_with(suffix),
            None => name == kind.name(),
        })
    }
}
