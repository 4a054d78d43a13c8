//! Notes in the last columns of a set, which ask for reports after it.

use super::text::plain;

/// A note that appears in files for other banks. It is accepted, but has no effect.
pub(super) const VIEW: &str = "view";

pub(super) fn is_note(text: &str) -> bool {
    ReportNote::parse(text).is_some() || plain(text).eq_ignore_ascii_case(VIEW)
}

/// A report that a set file asks for. Each note is spelt like the equivalent command of the prompt.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ReportNote {
    /// The balances of the set's accounts, on every server.
    Db,
    /// The committed transactions of every server.
    Log,
    /// Throughput and latency.
    Performance,
    /// The accounts that would be better placed in other shards.
    Reshard,
}

impl ReportNote {
    pub(super) const ALL: [ReportNote; 4] =
        [ReportNote::Db, ReportNote::Log, ReportNote::Performance, ReportNote::Reshard];

    pub fn word(self) -> &'static str {
        match self {
            ReportNote::Db => "db",
            ReportNote::Log => "log",
            ReportNote::Performance => "performance",
            ReportNote::Reshard => "reshard",
        }
    }

    pub(super) fn parse(text: &str) -> Option<ReportNote> {
        ReportNote::ALL.into_iter().find(|note| note.word().eq_ignore_ascii_case(&plain(text)))
    }
}
