//! The connections of coordinators to servers, as seen by the places that opened them.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::types::{ClientId, NodeId};
use crate::sim::world::network::Place;
use crate::two_phase::message::Request;

struct Connection {
    id: ClientId,
    /// Whether the server has accepted the connection.
    is_open: bool,
}

#[derive(Default)]
pub(crate) struct Connections {
    /// By owner and server.
    all: BTreeMap<(Place, NodeId), Connection>,
    /// The number of connections so far.
    begun: u64,
    /// Probes that were sent, so that the log can mark their answers.
    probes: BTreeSet<(ClientId, u64)>,
}

impl Connections {
    /// Begins a connection, unless there is one already.
    pub(crate) fn begin(&mut self, owner: Place, server: NodeId) -> Option<ClientId> {
        if self.all.contains_key(&(owner, server)) {
            return None;
        }
        self.begun += 1;
        let id = ClientId(self.begun);
        self.all.insert((owner, server), Connection { id, is_open: false });
        Some(id)
    }

    /// Notes that the server has accepted a connection. Returns whether its owner still wants it.
    pub(crate) fn accepted(&mut self, owner: Place, server: NodeId, id: ClientId) -> bool {
        let known = self.all.get_mut(&(owner, server)).filter(|known| known.id == id);
        known.map(|known| known.is_open = true).is_some()
    }

    /// Whether the owner still has this connection, open or not.
    pub(crate) fn has(&self, owner: Place, server: NodeId, id: ClientId) -> bool {
        self.all.get(&(owner, server)).is_some_and(|known| known.id == id)
    }

    /// The connection between two places, if it is open.
    pub(crate) fn open(&self, owner: Place, server: NodeId) -> Option<ClientId> {
        self.all.get(&(owner, server)).filter(|known| known.is_open).map(|known| known.id)
    }

    /// Notes that a server no longer answers on a connection. Returns whether there is such a
    /// connection.
    pub(crate) fn falls_silent(&mut self, owner: Place, server: NodeId, id: ClientId) -> bool {
        let known = self.all.get_mut(&(owner, server)).filter(|known| known.id == id);
        known.map(|known| known.is_open = false).is_some()
    }

    pub(crate) fn remove(&mut self, owner: Place, server: NodeId) -> Option<ClientId> {
        self.all.remove(&(owner, server)).map(|known| known.id)
    }

    /// Removes all connections that a place has opened.
    pub(crate) fn remove_all_of(&mut self, owner: Place) -> Vec<(NodeId, ClientId)> {
        let mine = self.all.iter().filter(|((other, _), _)| *other == owner);
        let mine: Vec<_> = mine.map(|((_, server), known)| (*server, known.id)).collect();
        self.all.retain(|(other, _), _| *other != owner);
        mine
    }

    /// All connections to a server, with their owners.
    pub(crate) fn to(&self, server: NodeId) -> impl Iterator<Item = (ClientId, Place)> {
        let theirs = self.all.iter().filter(move |((_, to), _)| *to == server);
        theirs.map(|((owner, _), known)| (known.id, *owner))
    }

    pub(crate) fn remember_probe(&mut self, id: ClientId, request: &Request) {
        if matches!(request, Request::Probe { .. }) {
            self.probes.insert((id, request.number()));
        }
    }

    /// Whether the request with this number was a probe.
    pub(crate) fn is_probe(&self, id: ClientId, request: u64) -> bool {
        self.probes.contains(&(id, request))
    }
}
