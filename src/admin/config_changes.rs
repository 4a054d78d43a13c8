//! The changes that a running server finds in its configuration file.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::admin::findings::Finding;
use crate::net::context::Endpoints;
use crate::types::NodeId;

/// The outcome of the last look at the file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigNews {
    /// The addresses in force. The server's own ones are those with which it started.
    pub(crate) addresses: BTreeMap<NodeId, Endpoints>,
    /// Why the file, or a part of it, is not in force.
    pub(crate) findings: Vec<Finding>,
    /// How often a changed file was refused.
    pub(crate) failed_reloads: u64,
}

/// The latest news for other threads, once there are any.
pub(crate) type LatestNews = Arc<Mutex<Option<Arc<ConfigNews>>>>;
