//! Findings: what a server reports as wrong with itself or around it.
//!
//! A finding describes the present, and disappears with its cause. Kinds travel as text, so a
//! program also shows those that only later releases know.

use serde::{Deserialize, Serialize};

use crate::base::types::{NodeId, named_enum};

named_enum! {
    /// How much a finding matters.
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
    pub enum Kind {
        /// Another server refuses this one's connections.
        Refused => "refused",
        /// This server cannot connect to another one.
        Unreachable => "unreachable",
        /// This server cannot connect to its leader, or to a majority of its cluster.
        Isolated => "isolated",
        /// Servers of one cluster have different states after the same slot (P4).
        StatesDiffer => "states-differ",
        DiskFull => "disk-full",
        /// A disk of this server will soon be full, at the present rate.
        DiskFilling => "disk-filling",
        /// This server cannot read or write the directory for its old journal files (J9).
        ColdUnavailable => "cold-unavailable",
        ColdSlow => "cold-slow",
        /// A part of this server's journal is missing or damaged (J2).
        JournalIncomplete => "journal-incomplete",
        /// This server does not know yet whether its journal is complete.
        JournalUnchecked => "journal-unchecked",
        /// This server's index does not reach the keys that the state has forgotten (J3).
        IndexBehind => "index-behind",
        /// The shard remembers as many keys as it may.
        KeysFull => "keys-full",
        /// The configuration, `users.toml` or a certificate has changed and is not in force.
        FileRefused => "file-refused",
        /// The configuration has a change that takes effect only when this server restarts.
        RestartNeeded => "restart-needed",
        /// A connected server has other time-outs than this one.
        TimeoutsDiffer => "timeouts-differ",
        /// The bank holds the users, and this server's `users.toml` lacks some of their changes.
        UsersFileBehind => "users-file-behind",
        /// The bank holds the users, and does not take a change in this server's `users.toml`.
        UsersFileIgnored => "users-file-ignored",
        /// This server has heard from no leader since it started, so it serves no user (U2).
        UsersUnconfirmed => "users-unconfirmed",
        /// This server's certificate or an authority is near its end.
        CertificateExpires => "certificate-expires",
        /// This server continued from a snapshot of another one, so its log lacks transactions.
        ShortHistory => "short-history",
        /// This server's directory is older than others remember it, or of another founding (W4).
        DiskFromThePast => "disk-from-the-past",
        /// This server's shard has lost what it had decided (W4).
        ShardFromThePast => "shard-from-the-past",
        /// This server's wall clock differs from those of at least half of the servers (L4).
        ClockDiffers => "clock-differs",
        /// The stamps of this server's shard are far ahead of the clocks of its cluster (L4).
        StampsAhead => "stamps-ahead",
        /// This server's gateway has requests, and has long completed none (Q2).
        GatewayStalled => "gateway-stalled",
        /// This server's shard cannot finish its copy of the shard that splits into it (G1).
        CopyFailed => "copy-failed",
    }
}

impl Kind {
    /// Whether the kind with this name says that a server is checking or mending its journal or its
    /// index. It votes meanwhile, and may lead.
    pub fn is_repair(name: &str) -> bool {
        [Kind::JournalIncomplete, Kind::JournalUnchecked, Kind::IndexBehind]
            .iter()
            .any(|kind| kind.name() == name)
    }

    pub fn severity(self) -> Severity {
        match self {
            Kind::CertificateExpires | Kind::ClockDiffers | Kind::RestartNeeded => Severity::Warning,
            Kind::ShortHistory | Kind::JournalUnchecked | Kind::TimeoutsDiffer => Severity::Note,
            Kind::UsersFileIgnored | Kind::DiskFilling | Kind::ColdSlow => Severity::Warning,
            Kind::UsersFileBehind | Kind::UsersUnconfirmed => Severity::Note,
            _ => Severity::Fault,
        }
    }
}

/// One thing that a server reports.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Finding {
    /// The name of a [`Kind`], possibly of another release.
    pub kind: String,
    pub severity: Severity,
    /// The cause and the remedy. The text does not name the reporter, so that equal findings of
    /// several servers can be shown as one.
    pub text: String,
    /// A server whose absence would explain the finding.
    pub about: Option<NodeId>,
    /// The reporter should get no clients.
    pub is_unready: bool,
}

impl Finding {
    pub fn new(kind: Kind, text: impl Into<String>) -> Finding {
        let name = kind.name();
        let severity = kind.severity();
        Finding { kind: name.into(), severity, text: text.into(), about: None, is_unready: false }
    }

    pub(crate) fn file_refused(why: String) -> Finding {
        Finding::new(Kind::FileRefused, format!("a changed file is not in force: {why}"))
    }

    /// Leaves the finding out of verdicts that report `server` as down.
    pub fn about(self, server: NodeId) -> Finding {
        Finding { about: Some(server), ..self }
    }

    /// Lets the reporter's page `/readyz` fail. One cause must not do that to all servers, unless
    /// an operator would lose data by taking them for ready.
    pub(crate) fn unready(self) -> Finding {
        Finding { is_unready: true, ..self }
    }

    /// Whether the reporter's directory or its shard is not that of the bank (W4).
    pub(crate) fn is_from_the_past(&self) -> bool {
        self.is(Kind::DiskFromThePast) || self.is(Kind::ShardFromThePast)
    }

    pub fn is(&self, kind: Kind) -> bool {
        self.kind == kind.name()
    }
}
