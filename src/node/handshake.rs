//! Decides who may talk to a server, based on the hello that opens each connection and on the
//! identity that the other end has proved.

use std::time::Duration;

use crate::base::codec::{Hello, Mismatch, Opener};
use crate::base::types::{NodeId, Time};
use crate::base::vec_map::VecMap;
use crate::transport::admin::connection::ALLOW_ADMIN;
use crate::transport::connections::login::{Login, LoginError};
use crate::transport::connections::{Audience, ConnectionRole, Context};

/// A process with the name of a known peer is refused until that peer has been silent for this
/// long. With the same disk, it is admitted as soon as the peer's connection has closed.
const TWIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The reason why a connection is rejected, worded so that it makes sense in the logs of both ends.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    #[error(transparent)]
    Mismatch(#[from] Mismatch),
    #[error(transparent)]
    Login(#[from] LoginError),
    #[error("{who} are expected at its {address} address")]
    WrongListener { who: &'static str, address: &'static str },
    #[error("it claims to be {claimed}, and has proved to be {}", .proved.name())]
    Impostor { claimed: NodeId, proved: Login },
    #[error("another {server} runs, with {} data directory", if *.is_copy { "a copy of this" } else { "another" })]
    Twin { server: NodeId, is_copy: bool },
    #[error("admin commands over the wire are not allowed here ({ALLOW_ADMIN} in the configuration)")]
    NoAdminCommands,
    #[error("it shows no certificate; every user of this bank needs one")]
    NoCertificate,
}

/// Checks each hello against the configuration, and against the peers that are connected already.
pub(crate) struct Handshake {
    me: NodeId,
    /// Whether operators may send admin commands over the wire.
    allows_admin: bool,
    peers: VecMap<NodeId, PeerRecord>,
}

/// The last process that connected under a peer's name.
struct PeerRecord {
    /// The incarnation of the peer's disk: a random number that changes when the disk is formatted.
    disk: u128,
    /// The random id of the process, and the token of its connection. `None` once that connection
    /// has closed, so that a restarted process does not have to wait.
    connection: Option<(u64, usize)>,
    last_seen: Time,
}

impl Handshake {
    pub(crate) fn new(me: NodeId, allows_admin: bool) -> Handshake {
        Handshake { me, allows_admin, peers: VecMap::new() }
    }

    /// Records that an admitted peer sent a message.
    pub(crate) fn record_message(&mut self, peer: NodeId, now: Time) {
        if let Some(record) = self.peers.get_mut(&peer) {
            record.last_seen = now;
        }
    }

    /// Records that the connection `token` of an admitted peer has closed.
    pub(crate) fn peer_closed(&mut self, peer: NodeId, token: usize) {
        if let Some(record) = self.peers.get_mut(&peer)
            && record.connection.is_some_and(|(_, open_token)| open_token == token)
        {
            record.connection = None;
        }
    }

    /// Forgets the processes of `peers`, which may have ended unseen. Their successors are then no
    /// second servers with the same names.
    pub(crate) fn forget(&mut self, peers: &[NodeId]) {
        self.peers.retain(|peer, _| !peers.contains(peer));
    }

    /// Checks the hello of connection `token`, which arrived at a listener for `audience`, and
    /// returns the role of the other end. An admitted peer is remembered, to detect a second server
    /// with its name.
    pub(crate) fn admit(
        &mut self,
        now: Time,
        context: &Context,
        token: usize,
        audience: Option<Audience>,
        login: &Login,
        hello: &Hello,
    ) -> Result<ConnectionRole, Rejection> {
        hello.check(&context.hello(self.me, hello.opener)).map_err(|mismatch| explain(mismatch, context))?;
        match (hello.opener, audience) {
            (Opener::Peer { .. }, Some(Audience::Clients)) => {
                Err(Rejection::WrongListener { who: "servers of its cluster", address: "peer" })
            }
            (Opener::Client | Opener::Admin, Some(Audience::Peers)) => {
                Err(Rejection::WrongListener { who: "clients and operators", address: "client" })
            }
            (Opener::Peer { server, .. }, _) if !login.may_speak_for(server) => {
                Err(Rejection::Impostor { claimed: server, proved: login.clone() })
            }
            (Opener::Peer { server, incarnation: disk, process }, _) => {
                // Refuse a second server with the name of a peer that was heard from recently.
                let recent =
                    self.peers.get(&server).filter(|record| now.since(record.last_seen) < TWIN_TIMEOUT);
                if let Some(record) = recent
                    && (record.disk != disk || record.connection.is_some_and(|(other, _)| other != process))
                {
                    return Err(Rejection::Twin { server, is_copy: record.disk == disk });
                }
                self.peers
                    .insert(server, PeerRecord { disk, connection: Some((process, token)), last_seen: now });
                Ok(ConnectionRole::Peer(server))
            }
            (Opener::Admin, _) if !self.allows_admin => Err(Rejection::NoAdminCommands),
            _ if *login == Login::Missing => Err(Rejection::NoCertificate),
            (Opener::Admin, _) => Ok(ConnectionRole::Admin),
            (Opener::Client, _) if login.is_operator() => Ok(ConnectionRole::Client),
            (Opener::Client, _) => Ok(ConnectionRole::Caller),
        }
    }
}

/// Tells a different table of moved accounts from a different bank, for which a hello has one
/// field.
fn explain(mismatch: Mismatch, context: &Context) -> Mismatch {
    match mismatch {
        Mismatch::Bank { theirs, ours } if ours != context.cluster_id && theirs >> 64 == ours >> 64 => {
            Mismatch::MovedAccounts
        }
        Mismatch::Bank { theirs, .. } => Mismatch::Bank { theirs, ours: context.cluster_id },
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::{Timeouts, Topology};

    const S1: NodeId = NodeId(1);
    const S2: NodeId = NodeId(2);

    fn ms(ms: u64) -> Time {
        Time(ms * 1000)
    }

    /// S1's answer to an S2 with this disk, run by this process.
    fn greet(
        handshake: &mut Handshake,
        now: Time,
        token: usize,
        disk: u128,
        process: u64,
    ) -> Result<ConnectionRole, String> {
        let topology = Topology::default();
        let timeouts = Timeouts::default();
        let context = Context { cluster_id: 7, topology, timeouts, addresses: Default::default() };
        let hello = context.hello(S1, Opener::Peer { server: S2, incarnation: disk, process });
        handshake
            .admit(now, &context, token, Some(Audience::Anybody), &Login::Open, &hello)
            .map_err(|e| e.to_string())
    }

    /// Two servers that start from copies of one disk would give conflicting promises.
    #[test]
    fn of_two_servers_of_one_name_one_is_heard() {
        let mut handshake = Handshake::new(S1, false);
        let admitted = Ok(ConnectionRole::Peer(S2));
        assert_eq!(greet(&mut handshake, ms(0), 10, 5, 1), admitted);
        let refused =
            |answer: Result<ConnectionRole, String>, part: &str| answer.is_err_and(|why| why.ends_with(part));
        assert!(refused(
            greet(&mut handshake, ms(1), 11, 6, 2),
            "another S2 runs, with another data directory"
        ));
        let copy = "another S2 runs, with a copy of this data directory";
        assert!(refused(greet(&mut handshake, ms(1), 11, 5, 2), copy));
        // The copy stays refused while the first process sends messages.
        handshake.record_message(S2, ms(1_500));
        assert!(refused(greet(&mut handshake, ms(3_499), 12, 5, 2), copy));
        // The first process may reconnect before its old connection closes.
        assert_eq!(greet(&mut handshake, ms(1_600), 13, 5, 1), admitted);
        handshake.peer_closed(S2, 10);
        assert!(refused(greet(&mut handshake, ms(1_700), 14, 5, 2), copy));
        // A restarted process is admitted once the old connection is closed, or silent for long
        // enough.
        handshake.peer_closed(S2, 13);
        assert_eq!(greet(&mut handshake, ms(1_701), 15, 5, 2), admitted);
        assert_eq!(greet(&mut handshake, ms(3_701), 16, 5, 3), admitted);
        assert_eq!(greet(&mut handshake, ms(5_701), 17, 6, 4), admitted);
    }
}
