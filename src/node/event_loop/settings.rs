//! Applies changed addresses from the configuration file to a running server, and tracks the
//! timeouts and clock offsets of other servers.

use std::sync::Arc;
use std::time::Duration;

use crate::base::config::Timeouts;
use crate::base::types::{NodeId, Time};
use crate::base::vec_map::VecMap;
use crate::node::event_loop::Node;
use crate::node::event_loop::clocks::name_or_count;
use crate::node::event_loop::state::NodeState;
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

/// The `max_clock_offset_ms` of each witness, with the token of its connection. Stamps follow real
/// time only within the smallest offset of a bank (L12).
#[derive(Default)]
pub(super) struct OtherOffsets(VecMap<NodeId, (usize, Duration)>);

impl OtherOffsets {
    pub(super) fn record(&mut self, server: NodeId, token: usize, offset: Duration) {
        self.0.insert(server, (token, offset));
    }

    pub(super) fn closed(&mut self, token: usize) {
        self.0.retain(|_, (connection, _)| *connection != token);
    }

    /// Returns a finding that names one offset that differs from `own`, and the servers with it.
    pub(super) fn finding(&self, own: Duration) -> Option<Finding> {
        let theirs = self.0.values().map(|(_, offset)| *offset).find(|offset| *offset != own)?;
        let servers = self.0.iter().filter(|(_, (_, offset))| *offset == theirs).map(|(server, _)| *server);

        let text = format!(
            "max_clock_offset_ms is {} here, and {} at {}, so payments of named accounts can appear out of \
             order; give all servers the same value",
            own.as_millis(),
            theirs.as_millis(),
            name_or_count(&Vec::from_iter(servers))
        );
        Some(Finding::new(FindingKind::OffsetsDiffer, text))
    }
}

impl<D: SharedDisk> Node<D> {
    /// Records the timeouts of a server that has proved its identity on connection `token`.
    pub(super) fn record_timeouts(&mut self, server: NodeId, token: usize) {
        let Some(timeouts) = self.conns.timeouts(token) else { return };
        let before = self.admission.other_timeouts.servers.insert(server, (token, timeouts));
        self.admission.other_timeouts.has_changed |= before.is_none_or(|(_, before)| before != timeouts);
    }

    /// Switches to the servers, clock offset and preferred leaders in the reloaded configuration
    /// file, and keeps its findings for the next inspection.
    pub(super) fn apply_config(
        &mut self,
        state: &mut NodeState<D>,
        now: Time,
        config: Arc<ConfigState>,
        inputs: &mut Vec<Input>,
    ) {
        self.conns.context.clock_offset = config.clock_offset;
        state.shard.set_clock_offset(config.clock_offset);

        self.conns.context.preferred_leaders.clone_from(&config.preferred_leaders);
        self.reports.preference.is_preferred = self.conns.context.is_preferred_leader(self.me);

        self.deferred.lineups.push(config.lineups.clone());
        self.operator.latest_config = Some(config);
        self.use_servers(state, now, self.conns.context.clone(), inputs);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_differing_offset_is_reported_while_its_server_announces_it() {
        let own = Duration::from_millis(5);
        let mut others = OtherOffsets::default();
        for (server, offset) in [(2, own), (4, Duration::ZERO), (5, Duration::ZERO)] {
            others.record(NodeId(server), server.into(), offset);
        }
        let text = others.finding(own).expect("L12: a finding").text;
        assert!(text.starts_with("max_clock_offset_ms is 5 here, and 0 at S4 and S5,"), "{text}");

        // S4 stops, and S5 restarts with the right offset.
        others.closed(4);
        others.record(NodeId(5), 6, own);
        assert_eq!(others.finding(own), None);
    }
}
