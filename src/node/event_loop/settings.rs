//! Applies changed addresses from the configuration file to a running server, and tracks the
//! timeouts of other servers.

use std::sync::Arc;

use crate::base::config::Timeouts;
use crate::base::types::{NodeId, Time};
use crate::base::vec_map::VecMap;
use crate::node::event_loop::clocks::name_or_count;
use crate::node::event_loop::findings::Probes;
use crate::node::event_loop::state::NodeState;
use crate::node::event_loop::{FIRST_PROBE, Node};
use crate::shard::Input;
use crate::transport::admin::config_changes::ConfigState;
use crate::transport::admin::findings::{Finding, FindingKind};
use crate::wal::SharedDisk;

/// The timeouts of the servers that are connected to this one: its peers, and its witnesses in
/// other clusters.
#[derive(Default)]
pub(super) struct OtherTimeouts {
    /// For each server, the token of the connection whose hello announced the timeouts, and the
    /// timeouts.
    servers: VecMap<NodeId, (usize, Timeouts)>,
    /// Whether there is a change that has not been passed to the core yet.
    has_changed: bool,
}

impl OtherTimeouts {
    pub(super) fn closed(&mut self, token: usize) {
        let before = self.servers.len();
        self.servers.retain(|_, (connection, _)| *connection != token);
        self.has_changed |= self.servers.len() != before;
    }

    /// Returns the input that passes all timeouts to the core, once after each change.
    pub(super) fn take_change(&mut self) -> Option<Input> {
        if !std::mem::take(&mut self.has_changed) {
            return None;
        }
        Some(Input::Timeouts(self.servers.values().map(|(_, timeouts)| *timeouts).collect()))
    }

    /// Returns a finding that names one timeout that differs from `own`, and all servers that have
    /// the same different value.
    pub(super) fn finding(&self, own: &Timeouts) -> Option<Finding> {
        let differences = self.servers.iter().map(|(server, (_, theirs))| (*server, own.difference(theirs)));
        let first = differences.clone().find_map(|(_, difference)| difference)?;
        let servers: Vec<NodeId> = differences
            .filter(|(_, difference)| *difference == Some(first))
            .map(|(server, _)| server)
            .collect();
        let whom = name_or_count(&servers);
        let (name, ours, theirs) = first;
        let text = format!("[timeouts] {name} is {ours} here, and {theirs} at {whom}");
        Some(Finding::new(FindingKind::TimeoutsDiffer, text))
    }
}

impl<D: SharedDisk> Node<D> {
    /// Records the timeouts of a server that has proved its identity on connection `token`.
    pub(super) fn record_timeouts(&mut self, server: NodeId, token: usize) {
        let Some(timeouts) = self.conns.timeouts(token) else { return };
        let before = self.admission.other_timeouts.servers.insert(server, (token, timeouts));
        self.admission.other_timeouts.has_changed |= before.is_none_or(|(_, before)| before != timeouts);
    }

    /// Switches to the addresses and preferred leaders in the reloaded configuration file, and
    /// keeps its findings for the next inspection.
    pub(super) fn apply_config(
        &mut self,
        state: &mut NodeState<D>,
        now: Time,
        config: Arc<ConfigState>,
        inputs: &mut Vec<Input>,
    ) {
        if config.addresses != self.conns.context.addresses {
            let mut closed = Vec::new();
            self.conns.update_addresses(&config.addresses, &mut closed);
            self.handle_items(state, now, &mut closed, inputs);
            self.gateway_links.move_to(now, &config.addresses, &mut self.gateway);
            let mut probing = self.inspection.probes.take().map(|probes| probes.conns);
            if let Some(conns) = &mut probing {
                conns.update_addresses(&config.addresses, &mut Vec::new());
            }
            let conns = || probing.map_or_else(|| self.conns.sibling(FIRST_PROBE), Ok);
            self.inspection.probes = Probes::of(self.me, &self.conns.context, conns).unwrap_or_else(|e| {
                log::warn!("{} cannot check the client addresses of its cluster: {e}", self.me);
                None
            });
        }

        self.conns.context.preferred_leaders.clone_from(&config.preferred_leaders);
        self.reports.preference.is_preferred = self.conns.context.is_preferred_leader(self.me);
        self.operator.latest_config = Some(config);
    }
}
