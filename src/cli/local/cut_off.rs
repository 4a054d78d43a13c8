//! Finds the servers that run, but take no part in their cluster.

use std::time::{Duration, Instant};

use crate::base::types::NodeId;
use crate::cli::local::readiness::{self, ServerReadiness};
use crate::node::http::readyz::Cause;
use crate::transport::connections::Context;

/// How long a server may take to find its cluster's leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits until every server takes part in its cluster or is catching up, for at most
/// [`LEADER_TIMEOUT`]. It does not wait for servers that an operator has disconnected. Returns one
/// line for each server that is still not ready.
pub(super) fn wait_for_all(context: &Context) -> Vec<String> {
    let begun = Instant::now();
    let mut servers: Vec<NodeId> = context.roster().servers().collect();
    loop {
        let check = |server: &NodeId| Some((*server, why_unready(context, *server)?));
        let mut cut_off: Vec<(NodeId, (Cause, String))> = servers.iter().filter_map(check).collect();
        cut_off.retain(|(_, (cause, _))| *cause != Cause::CatchingUp);
        if begun.elapsed() > LEADER_TIMEOUT
            || cut_off.iter().all(|(_, (cause, _))| *cause == Cause::Disconnected)
        {
            let line = |(server, (_, why))| format!("{server} is not ready ({why}); `bank status` says more");
            return cut_off.into_iter().map(line).collect();
        }
        servers = cut_off.into_iter().map(|(server, _)| server).collect();
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Returns why a server is not ready, or `None` if it is ready or does not report its readiness.
fn why_unready(context: &Context, server: NodeId) -> Option<(Cause, String)> {
    let reported = match readiness::ask(context, server) {
        ServerReadiness::Refuses(_) => readiness::ask_page(context, server),
        reported => reported,
    };
    if let ServerReadiness::Unready(cause, why) = reported { Some((cause, why)) } else { None }
}
