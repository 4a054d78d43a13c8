//! Findings: the problems that a server reports about itself or its surroundings.
//!
//! A finding describes the current situation, and disappears with its cause. Kinds are sent as
//! text, so a program can also show the kinds of later releases.

use serde::{Deserialize, Serialize};

use crate::base::types::{NodeId, named_enum};

named_enum! {
    /// The importance of a finding.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
    pub enum Severity {
        /// Something does not work as it should. `bank status` exits with 1.
        Fault => "fault",
        /// Something will stop working unless an operator acts.
        Warning => "warning",
        /// Nothing has to be done.
        Note => "note",
    }
}

named_enum! {
    /// The kinds of findings that this release reports. Their names never change.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum FindingKind {
        /// Another server refuses this one's connections.
        Refused => "refused",
        /// This server cannot connect to another one.
        Unreachable => "unreachable",
        /// This server cannot connect to its leader, or to a majority of its cluster.
        Isolated => "isolated",
        /// Servers of one cluster have different states after the same slot (P4).
        StatesDiffer => "states-differ",
        DiskFull => "disk-full",
        /// A disk of this server will soon be full, at the current rate.
        DiskFilling => "disk-filling",
        /// This server cannot read or write the directory for its old journal files (J9).
        ColdUnavailable => "cold-unavailable",
        ColdSlow => "cold-slow",
        /// A part of this server's journal is missing or damaged (J2).
        JournalIncomplete => "journal-incomplete",
        /// This server does not know yet whether its journal is complete.
        JournalUnchecked => "journal-unchecked",
        /// This server's index does not cover all idempotency keys that the state has dropped (J3).
        IndexBehind => "index-behind",
        /// The shard stores the maximum number of idempotency keys.
        KeysFull => "keys-full",
        /// The configuration, `users.toml` or a certificate has changed, and the change was
        /// refused.
        FileRefused => "file-refused",
        /// The configuration has a change that takes effect only when this server restarts.
        RestartNeeded => "restart-needed",
        /// A connected server has different timeouts than this one.
        TimeoutsDiffer => "timeouts-differ",
        /// The users are stored in the bank, and some of their changes are missing from this
        /// server's `users.toml`.
        UsersFileBehind => "users-file-behind",
        /// The users are stored in the bank, which ignores a change in this server's `users.toml`.
        UsersFileIgnored => "users-file-ignored",
        /// This server has received nothing from a leader since it started, so it serves no user
        /// (U2).
        UsersUnconfirmed => "users-unconfirmed",
        /// This server's certificate, or that of an authority, expires soon.
        CertificateExpires => "certificate-expires",
        /// This server continued from another server's snapshot, so transactions are missing from
        /// its log.
        ShortHistory => "short-history",
        /// This server's directory is stale (older than other servers remember it), or is from
        /// another creation of the bank (W4).
        DiskFromThePast => "disk-from-the-past",
        /// This server's shard was restored from stale copies, and has lost slots that it had
        /// decided (W4).
        ShardFromThePast => "shard-from-the-past",
        /// This server's wall clock differs from those of at least half of the servers (L4).
        ClockDiffers => "clock-differs",
        /// This server's wall clock is behind others by more than the configured offset (L12).
        ClockOffset => "clock-offset",
        /// The stamps of this server's shard are far ahead of the clocks of its cluster (L4).
        StampsAhead => "stamps-ahead",
        /// This server's gateway has requests, and has completed none for a long time (Q2).
        GatewayStalled => "gateway-stalled",
        /// This server refuses new clients, because all of its connections are busy (Q8).
        ConnectionsFull => "connections-full",
        /// This server's shard is the child of a split, and cannot finish its copy of the parent
        /// (G1).
        CopyFailed => "copy-failed",
        /// Files that this server needs for a restart are lost, and not replaced yet (W5).
        FilesLost => "files-lost",
        /// A file system of this server can take only few more files.
        InodesLow => "inodes-low",
        /// A second process keeps connecting under the name of a running peer.
        SecondServer => "second-server",
        /// An operator keeps the cluster below the level of this server's release.
        LevelHeld => "level-held",
        /// This server is too far behind its leader to stand in for another one (Q11).
        Behind => "behind",
        /// This server's disk is far slower than those of other servers (P6).
        DiskSlow => "disk-slow",
        /// This server leads, although a peer is a preferred leader (Q9).
        HandoverPending => "handover-pending",
        /// This server has a new disk, and is still fetching its shard (W3).
        Rejoining => "rejoining",
        /// A connected server has another `max_clock_offset_ms` than this one (L12).
        OffsetsDiffer => "offsets-differ",
        /// A peer of wire version 19 holds the cluster below the level at which this one serves
        /// (P8).
        LevelTooLow => "level-too-low",
        /// This server has an empty disk, knows of no bank, and waits for `bank found` (W3).
        Unfounded => "unfounded",
    }
}

impl FindingKind {
    /// Whether the kind `name` means that a server is checking or repairing its files.
    /// The server votes meanwhile, and may lead.
    pub fn is_repair(name: &str) -> bool {
        [
            FindingKind::JournalIncomplete,
            FindingKind::JournalUnchecked,
            FindingKind::IndexBehind,
            FindingKind::FilesLost,
        ]
        .iter()
        .any(|kind| kind.name() == name)
    }

    pub fn severity(self) -> Severity {
        match self {
            FindingKind::CertificateExpires | FindingKind::ClockDiffers | FindingKind::RestartNeeded => {
                Severity::Warning
            }
            FindingKind::ShortHistory | FindingKind::JournalUnchecked | FindingKind::TimeoutsDiffer => {
                Severity::Note
            }
            FindingKind::UsersFileIgnored
            | FindingKind::DiskFilling
            | FindingKind::ColdSlow
            | FindingKind::Behind
            | FindingKind::ClockOffset
            | FindingKind::OffsetsDiffer
            | FindingKind::InodesLow => Severity::Warning,
            FindingKind::UsersFileBehind
            | FindingKind::UsersUnconfirmed
            | FindingKind::LevelHeld
            | FindingKind::HandoverPending
            | FindingKind::Rejoining => Severity::Note,
            _ => Severity::Fault,
        }
    }
}

/// One problem that a server reports.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Finding {
    /// The name of a [`FindingKind`], possibly of another release.
    pub kind: String,
    pub severity: Severity,
    /// The cause and the remedy. The text does not name the reporter, so that equal findings of
    /// several servers can be shown as one.
    pub text: String,
    /// A server whose absence would explain the finding.
    pub about: Option<NodeId>,
    /// Whether clients should not be routed to the reporter.
    pub is_unready: bool,
}

impl Finding {
    pub fn new(kind: FindingKind, text: impl Into<String>) -> Finding {
        let name = kind.name();
        let severity = kind.severity();
        Finding { kind: name.into(), severity, text: text.into(), about: None, is_unready: false }
    }

    pub(crate) fn file_refused(why: String) -> Finding {
        Finding::new(FindingKind::FileRefused, format!("a changed file is not in force: {why}"))
    }

    /// Marks the finding as explained by the absence of `server`, so that verdicts which report
    /// that server as down omit it.
    pub fn about(self, server: NodeId) -> Finding {
        Finding { about: Some(server), ..self }
    }

    /// Makes the reporter's page `/readyz` fail. One cause must not do that to all servers, unless
    /// an operator would lose data by assuming that they are ready. If another cluster can cause
    /// the finding, `node/event_loop/other_clusters.rs` has to know (Q14).
    pub(crate) fn unready(self) -> Finding {
        Finding { is_unready: true, ..self }
    }

    /// Whether the reporter's directory or its shard is stale, or is not that of this bank (W4).
    pub(crate) fn is_about_stale_data(&self) -> bool {
        self.is(FindingKind::DiskFromThePast) || self.is(FindingKind::ShardFromThePast)
    }

    pub fn is(&self, kind: FindingKind) -> bool {
        self.kind == kind.name()
    }
}
