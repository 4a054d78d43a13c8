//! The connections of coordinators to servers, as seen by their *owners*, the clients or servers
//! that opened them.

use std::collections::BTreeSet;

use crate::base::types::{ClientId, NodeId};
use crate::base::vec_map::VecMap;
use crate::coordinator::message::ShardRequest;
use crate::sim::world::network::Endpoint;

struct SimConnection {
    id: ClientId,
    /// Whether the server has accepted the connection.
    is_open: bool,
}

#[derive(Default)]
pub(crate) struct Connections {
    /// By owner and server.
    all: VecMap<(Endpoint, NodeId), SimConnection>,
    /// The number of connections so far.
    begun: u64,
    /// Probes that were sent, so that the log can mark their answers.
    probes: BTreeSet<(ClientId, u64)>,
}

impl Connections {
    /// Begins a connection, unless there is one already.
    pub(crate) fn begin(&mut self, owner: Endpoint, server: NodeId) -> Option<ClientId> {
        if self.all.contains_key(&(owner, server)) {
            return None;
        }
        self.begun += 1;
        let id = ClientId(self.begun);
        self.all.insert((owner, server), SimConnection { id, is_open: false });
        Some(id)
    }

    /// Records that the server has accepted the connection `id`. Returns whether its owner still
    /// has that connection.
    pub(crate) fn mark_accepted(&mut self, owner: Endpoint, server: NodeId, id: ClientId) -> bool {
        self.set_open(owner, server, id, true)
    }

    /// Whether `owner` still has the connection `id`, open or not.
    pub(crate) fn has(&self, owner: Endpoint, server: NodeId, id: ClientId) -> bool {
        self.all.get(&(owner, server)).is_some_and(|known| known.id == id)
    }

    /// Returns the connection from `owner` to `server`, if it is open.
    pub(crate) fn get_open(&self, owner: Endpoint, server: NodeId) -> Option<ClientId> {
        self.all.get(&(owner, server)).filter(|known| known.is_open).map(|known| known.id)
    }

    /// Records that a server has stopped answering on the connection `id`. Returns whether that
    /// connection exists.
    pub(crate) fn mark_silent(&mut self, owner: Endpoint, server: NodeId, id: ClientId) -> bool {
        self.set_open(owner, server, id, false)
    }

    /// Marks the connection `id` as open or not. Returns whether that connection exists.
    fn set_open(&mut self, owner: Endpoint, server: NodeId, id: ClientId, is_open: bool) -> bool {
        match self.all.get_mut(&(owner, server)) {
            Some(connection) if connection.id == id => {
                connection.is_open = is_open;
                true
            }
            _ => false,
        }
    }

    pub(crate) fn remove(&mut self, owner: Endpoint, server: NodeId) -> Option<ClientId> {
        self.all.remove(&(owner, server)).map(|known| known.id)
    }

    /// Removes all connections that `owner` has opened, and returns them with their servers.
    pub(crate) fn remove_all_of(&mut self, owner: Endpoint) -> Vec<(NodeId, ClientId)> {
        let mine = self.all.iter().filter(|((other, _), _)| *other == owner);
        let mine: Vec<_> = mine.map(|((_, server), known)| (*server, known.id)).collect();
        self.all.retain(|(other, _), _| *other != owner);
        mine
    }

    /// All connections to a server, with their owners.
    pub(crate) fn to(&self, server: NodeId) -> impl Iterator<Item = (ClientId, Endpoint)> {
        let theirs = self.all.iter().filter(move |((_, to), _)| *to == server);
        theirs.map(|((owner, _), known)| (known.id, *owner))
    }

    pub(crate) fn remember_probe(&mut self, id: ClientId, request: &ShardRequest) {
        if matches!(request, ShardRequest::Probe { .. }) {
            self.probes.insert((id, request.number()));
        }
    }

    /// Whether the request with the number `request` on the connection `id` was a probe.
    pub(crate) fn is_probe(&self, id: ClientId, request: u64) -> bool {
        self.probes.contains(&(id, request))
    }
}
