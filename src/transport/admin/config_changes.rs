//! The changes that a running server finds in its configuration file.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::base::config::Lineups;
use crate::base::types::NodeId;
use crate::net::context::Endpoints;
use crate::transport::admin::findings::{Finding, FindingKind};

/// The result of the last check of the configuration file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigState {
    /// The addresses in the file. The server's own addresses are those with which it started.
    pub(crate) addresses: BTreeMap<NodeId, Endpoints>,
    pub(crate) lineups: Lineups,
    pub(crate) preferred_leaders: Vec<NodeId>,
    /// It changes without a restart, because moving one server to another host changes its default
    /// for all servers (L12).
    pub(crate) clock_offset: Duration,
    /// The reasons why the file, or a part of it, is not in effect.
    pub(crate) findings: Vec<Finding>,
    /// The number of clusters in the file.
    pub(crate) listed_clusters: u16,
    /// The number of times that a changed file was refused.
    pub(crate) failed_reloads: u64,
}

impl ConfigState {
    /// Returns the findings of a server which knows that `joined_clusters` clusters have joined the
    /// bank. It could not start with a file that lists fewer (G2), so the findings advise no
    /// restart then.
    pub(crate) fn findings(&self, joined_clusters: u16) -> Vec<Finding> {
        let mut findings = self.findings.clone();
        if joined_clusters > self.listed_clusters {
            findings.retain(|finding| !finding.is(FindingKind::RestartNeeded));
            findings.push(Finding::new(FindingKind::FileRefused, format!(
                "the configuration does not list C{}, so the server could not start again; put back the file that the \
                 last `bank add` wrote",
                self.listed_clusters + 1
            )));
        }
        findings
    }
}

/// The latest [`ConfigState`], shared with other threads. `None` until there is one.
pub(crate) type SharedConfigState = Arc<Mutex<Option<Arc<ConfigState>>>>;
