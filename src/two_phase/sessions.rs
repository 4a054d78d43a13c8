//! The sessions that a coordinator uses: its own one, and those that it opens for clients.
//!
//! A coordinator runs its transactions in a session of its own. It opens the session through the
//! log of some shard, and replaces it when a shard has closed it, or when an unfinished transaction
//! keeps its window from moving. Clients that choose ids themselves have sessions of their own.
//! Before the coordinator sends a named transfer anywhere, the shard that issued the session has to
//! confirm that the session exists.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::bank::command::Range;
use crate::two_phase::io::{Event, Output};
use crate::two_phase::link::{ShardLink, TaskKind};
use crate::two_phase::links::Links;
use crate::two_phase::servers::Reach;
use crate::types::{Session, ShardId, Time};

/// The number of client sessions that a coordinator remembers to exist. It asks again for a session
/// that it forgot.
const KNOWN_SESSIONS: usize = 65_536;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum OwnSession {
    /// A recoverer has no transactions of its own.
    NotNeeded,
    Missing,
    Requested(ShardId),
    Open(Session),
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct SessionPool {
    own: OwnSession,
    /// The next unused sequence number of the own session.
    next_seq: u64,
    /// The index of the shard to ask first for a session, and the earliest time to ask.
    ask_first: usize,
    ask_after: Time,
    /// Since when no shard has had room for a session that transfers wait for.
    no_room_since: Option<Time>,
    /// For each client that wants a session, by tag: the shards that could not open one.
    opening: BTreeMap<u64, BTreeSet<ShardId>>,
    /// Existing sessions of clients, and when this coordinator last told the issuer that they are
    /// in use.
    known: BTreeMap<Session, Time>,
    /// Sessions whose issuers are being told.
    touching: BTreeSet<Session>,
}

impl SessionPool {
    pub(crate) fn new() -> SessionPool {
        SessionPool {
            own: OwnSession::Missing,
            next_seq: 1,
            ask_first: 0,
            ask_after: Time::default(),
            no_room_since: None,
            opening: BTreeMap::new(),
            known: BTreeMap::new(),
            touching: BTreeSet::new(),
        }
    }

    pub(crate) fn for_recoverer() -> SessionPool {
        SessionPool { own: OwnSession::NotNeeded, ..SessionPool::new() }
    }

    // ---- the coordinator's own session ----

    pub(crate) fn own(&self) -> Option<Session> {
        match self.own {
            OwnSession::Open(session) => Some(session),
            _ => None,
        }
    }

    pub(crate) fn next_seq(&self) -> u64 {
        self.next_seq
    }

    /// Assigns the next sequence numbers of the own session.
    pub(crate) fn take_range(&mut self, session: Session, count: usize) -> Range {
        let range = Range { session, first: self.next_seq, count: count as u32 };
        self.next_seq += u64::from(range.count);
        range
    }

    pub(crate) fn opened(&mut self, session: Session) {
        self.own = OwnSession::Open(session);
        self.no_room_since = None;
    }

    /// The request for a session was refused. Another shard may be asked at once.
    pub(crate) fn request_failed(&mut self) {
        self.own = OwnSession::Missing;
    }

    /// A shard cannot be reached. It may be the one that was asked for a session.
    pub(crate) fn shard_lost(&mut self, shard: ShardId) {
        if self.own == OwnSession::Requested(shard) {
            self.own = OwnSession::Missing;
        }
    }

    /// Asks a shard for a session, preferably one with a known leader.
    pub(crate) fn open(&mut self, now: Time, links: &mut Links) {
        if self.own != OwnSession::Missing || self.ask_after > now {
            return;
        }
        let (behind, first) = links.split_at(self.ask_first);
        let in_turn = || first.iter().chain(behind);
        let usable = |link: &&ShardLink| link.servers.reach != Reach::NoQuorum && link.full_until <= now;
        let with_leader = in_turn().find(|link| link.leader().is_some() && link.full_until <= now);
        // A full shard opens a session in its reserve.
        let full = || in_turn().find(|link| link.leader().is_some());
        let Some(shard) = with_leader.or(in_turn().find(usable)).or_else(full).map(|link| link.shard) else {
            return;
        };
        self.own = OwnSession::Requested(shard);
        links.ask(now, shard, TaskKind::Open);
    }

    /// The shard that was asked has no room for a session. The next one of all `shards` is asked
    /// after a pause.
    pub(crate) fn no_room(&mut self, now: Time, shards: usize, pause: Duration) {
        if let OwnSession::Requested(shard) = self.own {
            self.own = OwnSession::Missing;
            self.ask_first = (shard.index() + 1) % shards;
            self.ask_after = now + pause;
            self.no_room_since.get_or_insert(now);
        }
    }

    /// Replaces the own session, whose unfinished transactions keep its window from moving.
    /// Transfers between healthy shards must not wait for those.
    pub(crate) fn renew(&mut self, now: Time, links: &mut Links, out: &mut Output) {
        out.events.push(Event::SessionRenewed);
        self.leave_own();
        self.open(now, links);
    }

    /// A shard has closed a session, or let it expire (T7). If it is the own one, this coordinator
    /// needs another.
    pub(crate) fn leave(&mut self, session: Session, expired: bool, out: &mut Output) {
        if self.own() == Some(session) {
            self.leave_own();
            out.events.push(Event::SessionLost { session, expired });
        }
    }

    /// Gives up the own session. The next one begins with sequence number 1.
    fn leave_own(&mut self) {
        self.own = OwnSession::Missing;
        self.next_seq = 1;
    }

    /// Whether transfers have waited for `patience` because no shard had room for a session.
    pub(crate) fn is_hopeless(&self, now: Time, patience: Duration) -> bool {
        self.no_room_since.is_some_and(|since| since + patience <= now)
    }

    /// No transfer waits for a session any more.
    pub(crate) fn not_wanted(&mut self) {
        self.no_room_since = None;
    }

    /// While transfers wait: when to ask for a session, or to give up.
    pub(crate) fn next_deadline(&self, patience: Duration) -> Option<Time> {
        let ask = (self.own == OwnSession::Missing).then_some(self.ask_after);
        ask.into_iter().chain(self.no_room_since.map(|since| since + patience)).min()
    }

    // ---- sessions of clients ----

    /// The shards that could not open a session for the client with this tag.
    pub(crate) fn shards_tried(&mut self, tag: u64) -> &mut BTreeSet<ShardId> {
        self.opening.entry(tag).or_default()
    }

    /// Ends the search for a session. Returns whether any shard was tried.
    pub(crate) fn end_opening(&mut self, tag: u64) -> bool {
        self.opening.remove(&tag).is_some_and(|tried| !tried.is_empty())
    }

    pub(crate) fn remember(&mut self, now: Time, session: Session) {
        if self.known.len() >= KNOWN_SESSIONS {
            self.known.pop_first();
        }
        self.known.insert(session, now);
    }

    pub(crate) fn forget(&mut self, session: Session) {
        self.known.remove(&session);
    }

    /// When the issuer of a known session last heard that it is in use.
    pub(crate) fn last_touched(&self, session: Session) -> Option<Time> {
        self.known.get(&session).copied()
    }

    pub(crate) fn is_touching(&self, session: Session) -> bool {
        self.touching.contains(&session)
    }

    pub(crate) fn begin_touch(&mut self, session: Session) {
        self.touching.insert(session);
    }

    pub(crate) fn end_touch(&mut self, session: Session) {
        self.touching.remove(&session);
    }
}
