//! Decides who may talk to a server, based on the hello that opens each connection and on the
//! identity that the other end has proved.
//!
//! A new process under a peer's name is either that peer after a restart, or a *twin* that runs
//! beside it. Messages of the old process do not tell which, because a slow link delivers them long
//! after their sender has died. So the new process waits, and the server closes the old connection.
//! Only a process that is alive dials again.

use std::time::Duration;

use crate::base::codec::{Hello, Mismatch, Opener};
use crate::base::types::{NodeId, Time};
use crate::base::vec_map::VecMap;
use crate::transport::admin::connection::ALLOW_ADMIN;
use crate::transport::connections::login::{Login, LoginError};
use crate::transport::connections::{Audience, ConnectionRole, Context};

/// A process with the name of a known peer is admitted once that peer has closed its connection,
/// or has been silent for this long.
const TWIN_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of waiting processes that are remembered for each peer.
const MAX_RIVALS: usize = 16;

/// The reason why a connection is rejected, worded so that it makes sense in the logs of both ends.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    #[error(transparent)]
    Mismatch(#[from] Mismatch),
    #[error(transparent)]
    Login(#[from] LoginError),
    #[error("{who} are expected at its {address} address; check the addresses in the configuration")]
    WrongListener { who: &'static str, address: &'static str },
    #[error(
        "it claims to be {claimed}, but has authenticated as {}; give each server its own certificate",
        .proved.name()
    )]
    Impostor { claimed: NodeId, proved: Login },
    #[error(
        "another {server} runs, with {} data directory; stop one of the two",
        if *.is_copy { "a copy of this" } else { "another" }
    )]
    Twin { server: NodeId, is_copy: bool },
    /// This may be a restart, so nobody is told. If `needs_probe`, the caller closes the connection
    /// of the earlier process, without reporting that to [`Handshake::peer_closed`].
    #[error("an earlier process of {server} may still run")]
    Undecided { server: NodeId, needs_probe: bool },
    #[error("admin commands over the wire are not allowed here ({ALLOW_ADMIN} in the configuration)")]
    NoAdminCommands,
    #[error("it shows no certificate; every user of this bank needs one")]
    NoCertificate,
}

/// Checks each hello against the configuration, and against the peers that are connected already.
pub(crate) struct Handshake {
    me: NodeId,
    peers: VecMap<NodeId, PeerRecord>,
}

/// The last process that was admitted under a peer's name.
struct PeerRecord {
    /// The random id of the process.
    process: u64,
    /// The incarnation of the peer's disk: a random number that changes when the disk is formatted.
    disk: u128,
    /// The token of its connection. `None` once the peer has closed it, so that a restarted process
    /// does not have to wait.
    connection: Option<usize>,
    last_seen: Time,
    /// The other processes that have asked for the name, by their ids.
    rivals: VecMap<u64, Rival>,
}

#[derive(Clone, Copy)]
enum Rival {
    WaitingSince(Time),
    /// The admitted process has dialled after this one did, so both run.
    Twin,
}

impl PeerRecord {
    fn holds_name(&self, now: Time) -> bool {
        self.connection.is_some() && now.since(self.last_seen) < TWIN_TIMEOUT
    }

    /// Remembers another process that asks for the name `server`, and says why it cannot have it.
    fn reject_rival(&mut self, now: Time, server: NodeId, disk: u128, process: u64) -> Rejection {
        if self.rivals.len() == MAX_RIVALS && !self.rivals.contains_key(&process) {
            self.rivals.clear();
        }

        match *self.rivals.entry(process).or_insert(Rival::WaitingSince(now)) {
            Rival::Twin => Rejection::Twin { server, is_copy: self.disk == disk },
            // A quiet connection needs no probe: it is about to end, or to time out.
            Rival::WaitingSince(since) => {
                Rejection::Undecided { server, needs_probe: self.last_seen > since }
            }
        }
    }
}

impl Handshake {
    pub(crate) fn new(me: NodeId) -> Handshake {
        Handshake { me, peers: VecMap::new() }
    }

    /// Records that an admitted peer sent a message.
    pub(crate) fn record_message(&mut self, peer: NodeId, now: Time) {
        if let Some(record) = self.peers.get_mut(&peer) {
            record.last_seen = now;
        }
    }

    /// Whether `peer` has an open connection to this server.
    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|record| record.connection.is_some())
    }

    /// Records that the connection `token` of an admitted peer has closed.
    pub(crate) fn peer_closed(&mut self, peer: NodeId, token: usize) {
        if let Some(record) = self.peers.get_mut(&peer)
            && record.connection == Some(token)
        {
            record.connection = None;
        }
    }

    /// Forgets the processes of `peers`, which may have ended unseen. Their successors then do
    /// not have to wait.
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
        hello
            .check(&context.hello(self.me, hello.opener), &context.roster())
            .map_err(|mismatch| explain(mismatch, context))?;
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
                self.claim_name(now, token, server, disk, process)?;
                Ok(ConnectionRole::Peer(server))
            }
            _ if *login == Login::Missing => Err(Rejection::NoCertificate),
            (Opener::Admin, _) => Ok(ConnectionRole::Admin),
            (Opener::Client, _) if login.is_operator() => Ok(ConnectionRole::Client),
            (Opener::Client, _) => Ok(ConnectionRole::Caller),
        }
    }

    /// Lets `process` speak as `server` on connection `token`, unless another process does.
    fn claim_name(
        &mut self,
        now: Time,
        token: usize,
        server: NodeId,
        disk: u128,
        process: u64,
    ) -> Result<(), Rejection> {
        let rivals = match self.peers.get_mut(&server) {
            Some(record) if record.process == process => {
                record.rivals.keys().map(|rival| (*rival, Rival::Twin)).collect()
            }
            Some(record) if record.holds_name(now) => {
                return Err(record.reject_rival(now, server, disk, process));
            }
            _ => VecMap::new(),
        };

        self.peers
            .insert(server, PeerRecord { process, disk, connection: Some(token), last_seen: now, rivals });
        Ok(())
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

    #[derive(PartialEq, Debug)]
    enum Answer {
        Admitted,
        Waits,
        /// It waits, and the connection of the admitted process is closed.
        Probes,
        Refused(String),
    }

    /// S1's answer to an S2 with this disk, run by this process.
    fn greet(handshake: &mut Handshake, now: Time, token: usize, disk: u128, process: u64) -> Answer {
        let topology = Topology::default();
        let timeouts = Timeouts::default();
        let context = Context::new(7, topology, timeouts, Default::default());
        let hello = context.hello(S1, Opener::Peer { server: S2, incarnation: disk, process });

        match handshake.admit(now, &context, token, Some(Audience::Anybody), &Login::Open, &hello) {
            Ok(_) => Answer::Admitted,
            Err(Rejection::Undecided { needs_probe: false, .. }) => Answer::Waits,
            Err(Rejection::Undecided { needs_probe: true, .. }) => Answer::Probes,
            Err(why) => Answer::Refused(why.to_string()),
        }
    }

    /// S1, which has admitted process 1 of S2, with disk 5 and on connection 10.
    fn connected() -> Handshake {
        let mut handshake = Handshake::new(S1);
        assert_eq!(greet(&mut handshake, ms(0), 10, 5, 1), Answer::Admitted);
        handshake
    }

    /// Two servers that start from copies of one disk would give conflicting promises.
    #[test]
    fn of_two_servers_of_one_name_one_is_heard() {
        for (disk, directory) in [(5, "a copy of this"), (6, "another")] {
            let refused = Answer::Refused(format!(
                "another S2 runs, with {directory} data directory; stop one of the two"
            ));
            let mut handshake = connected();
            assert_eq!(greet(&mut handshake, ms(1), 11, disk, 2), Answer::Waits);
            handshake.record_message(S2, ms(50));
            assert_eq!(greet(&mut handshake, ms(60), 12, disk, 2), Answer::Probes);

            // The first process dials again. The end of its old connection means nothing.
            assert_eq!(greet(&mut handshake, ms(70), 13, 5, 1), Answer::Admitted);
            handshake.peer_closed(S2, 10);
            assert_eq!(greet(&mut handshake, ms(80), 14, disk, 2), refused);

            // The twin stays refused while the first process sends messages.
            handshake.record_message(S2, ms(1_500));
            assert_eq!(greet(&mut handshake, ms(3_499), 15, disk, 2), refused);
            assert_eq!(greet(&mut handshake, ms(3_499), 16, 5, 3), Answer::Waits, "this may be a restart");
            assert_eq!(greet(&mut handshake, ms(3_500), 17, disk, 2), Answer::Admitted);
        }
    }

    #[test]
    fn a_restart_is_admitted_once_the_old_connection_has_closed() {
        for disk in [5, 6] {
            let mut handshake = connected();
            assert_eq!(greet(&mut handshake, ms(1), 11, disk, 2), Answer::Waits);
            handshake.peer_closed(S2, 10);
            assert_eq!(greet(&mut handshake, ms(2), 12, disk, 2), Answer::Admitted);
        }
    }

    #[test]
    fn late_messages_of_a_dead_process_do_not_make_its_successor_a_twin() {
        let mut handshake = connected();
        assert_eq!(greet(&mut handshake, ms(1), 11, 6, 2), Answer::Waits);
        handshake.record_message(S2, ms(1_900));
        assert_eq!(greet(&mut handshake, ms(3_899), 12, 6, 2), Answer::Probes);
        assert_eq!(greet(&mut handshake, ms(3_900), 13, 6, 2), Answer::Admitted);
    }
}
