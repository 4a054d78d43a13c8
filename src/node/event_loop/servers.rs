//! Keeps a running server up to date about the servers of the bank and their addresses.
//!
//! Lineups come from the server's own log, from its configuration, and from every server that it
//! dials. The core merges them. This module passes the result on to the connections and the
//! gateway, and to everybody who has dialled this server. So news spreads against the direction in
//! which connections are opened, and only from servers that have proved their names.

use std::time::Duration;

use crate::base::config::Stage;
use crate::base::types::Time;
use crate::coordinator;
use crate::net::context::Context;
use crate::node::event_loop::findings::Probes;
use crate::node::event_loop::round_trips::RoundTrips;
use crate::node::event_loop::state::NodeState;
use crate::node::event_loop::{FIRST_PROBE, Node};
use crate::shard::Input;
use crate::wal::SharedDisk;

/// The time for which a retired server still names its successors. A small cluster changes within
/// milliseconds, and a followed backup may know no other server.
pub(crate) const RETIRED_LINGER: Duration = Duration::from_secs(1);

impl<D: SharedDisk> Node<D> {
    /// Acts on the lineups that the core has learned in the last turn.
    pub(super) fn follow_roster(&mut self, state: &mut NodeState<D>, now: Time, inputs: &mut Vec<Input>) {
        let lineups = state.shard.roster().lineups();
        if *lineups == self.conns.context.lineups {
            return;
        }

        let lineups = lineups.clone();
        self.log_own_lineup(state);
        let mut context = self.conns.context.clone();
        context.learn(&lineups);
        context.lineups = lineups.clone();
        self.use_servers(state, now, context, inputs);

        self.conns.announce_lineups();
        if let Some(security) = self.conns.context.security() {
            security.set_lineups(lineups.clone());
        }
        self.gateway.receive(now, coordinator::Input::Lineups(lineups));
        self.reports.round_trips = RoundTrips::default();
        self.peers = state.shard.roster().peers_of(self.me).collect();
        if let Some(users) = &mut self.users {
            users.follow_roster(&state.shard);
        }
        self.inspection.due = now;
    }

    /// Stops this server a moment after it has learned that it is retired.
    pub(super) fn stop_if_retired(&mut self, state: &mut NodeState<D>, now: Time, inputs: &mut Vec<Input>) {
        if self.operator.shutdown.is_some() || !state.shard.roster().is_retired(self.me) {
            return;
        }
        if *self.operator.retired_since.get_or_insert(now) + RETIRED_LINGER <= now {
            log::warn!("{} has left the bank, and stops; its directory is no longer needed", self.me);
            self.begin_shutdown(state, now, inputs);
        }
    }

    /// Switches all connections to the servers in `context`. The addresses in the configuration
    /// file take precedence.
    pub(super) fn use_servers(
        &mut self,
        state: &mut NodeState<D>,
        now: Time,
        mut context: Context,
        inputs: &mut Vec<Input>,
    ) {
        if let Some(config) = &self.operator.latest_config {
            context.prefer_addresses(&config.addresses);
        }
        if context.addresses == self.conns.context.addresses && context.lineups == self.conns.context.lineups
        {
            return;
        }

        let mut closed = Vec::new();
        self.conns.update_servers(&context, &mut closed);
        self.handle_items(state, now, &mut closed, inputs);
        self.gateway_links.update_servers(now, &context, &mut self.gateway);

        let mut probing = self.inspection.probes.take().map(|probes| probes.conns);
        if let Some(conns) = &mut probing {
            conns.update_servers(&context, &mut Vec::new());
        }
        let conns = || probing.map_or_else(|| self.conns.sibling(FIRST_PROBE), Ok);
        self.inspection.probes = Probes::of(self.me, &self.conns.context, conns).unwrap_or_else(|e| {
            log::warn!("{} cannot check the client addresses of its cluster: {e}", self.me);
            None
        });
    }

    fn log_own_lineup(&self, state: &NodeState<D>) {
        let shard = state.shard.shard();
        let lineup = state.shard.roster().lineup(shard);
        if lineup.version == self.conns.context.roster().version_of(shard) {
            return;
        }

        let members = crate::node::health::list(&Vec::from_iter(lineup.future_members()));
        match lineup.stage() {
            Stage::Announced => log::info!("{}: its cluster is going to consist of {members}", self.me),
            Stage::Switched => log::info!("{}: {members} decide for its cluster from now on", self.me),
            Stage::Settled => log::info!("{}: its cluster consists of {members}", self.me),
        }
    }
}
