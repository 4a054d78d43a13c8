//! The end of sessions (T7): how a leader lets one expire, and what a client does that has lost its
//! session.
//!
//! The leader of the shard that issued a session *closes* it in the log of every shard. From then
//! on, every transaction without a register there is a NO. Once a shard has nothing of a closed
//! session in doubt, it never will again. When every shard has reported this, all transactions of
//! the session are over, and nobody will ask for their registers. The other shards then forget the
//! session, and its issuer does so last. An attempt that meets an obstacle is dropped, and the
//! leader tries again later. Recoveries finish undecided transactions in the meantime (T4).
//!
//! The client may only have been paused. If it hears *closed* for a transaction that was never
//! executed, it submits the transaction under a new id in a new session. *Expired* does not tell
//! how a transaction ended, so the client asks the other participant again. If that one remembers
//! the transaction, the transaction is decided there. If both have forgotten it, it stays
//! *unknown*.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use crate::bank::command::{self, Span};
use crate::bank::{BlockResult, Status};
use crate::base::types::{Session, ShardId, Time};
use crate::two_phase::io::{Event, Output};
use crate::two_phase::links::Links;
use crate::two_phase::links::link::TaskKind;

/// The progress of one session's expiry.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Retirement {
    /// Older sessions of the same issuer that have not expired, or a span around the session in
    /// which all others have.
    live: Vec<Session>,
    expired_around: Option<Span>,
    /// The number of clusters that the issuer counts. The session reaches no others (G2).
    clusters: u16,
    /// Shards that have closed the session and have nothing of it in doubt.
    clean: BTreeSet<ShardId>,
    expired: BTreeSet<ShardId>,
}

impl Retirement {
    pub(crate) fn put_close(&self, session: Session, links: &Links, out: &mut Vec<u8>) {
        command::put_close(out, session, self.clusters - links.map().founders());
    }

    /// The shards in which the session has to end.
    pub(crate) fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (1..=self.clusters).map(ShardId)
    }

    pub(crate) fn put_expire(&self, session: Session, out: &mut Vec<u8>) {
        match self.expired_around {
            Some(span) => command::put_expire_span(out, session, span),
            None => command::put_expire(out, session, &self.live),
        }
    }

    pub(crate) fn is_begun(&self) -> bool {
        !self.clean.is_empty()
    }

    /// An upper bound for the size of any block of this retirement.
    pub(crate) fn block_bytes(&self) -> usize {
        64 + self.live.len() * size_of::<u64>()
    }
}

/// The sessions that this coordinator lets expire.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Retirements(BTreeMap<Session, Retirement>);

impl Retirements {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The retirement that a task belongs to.
    pub(crate) fn get(&self, session: Session) -> &Retirement {
        &self.0[&session]
    }

    /// An upper bound for the bytes that they may still send to any one shard.
    pub(crate) fn bytes(&self) -> u64 {
        self.0.values().map(|retirement| retirement.block_bytes() as u64).sum()
    }

    /// Closes a session in every counted shard, unless its retirement has begun.
    pub(crate) fn begin(
        &mut self,
        now: Time,
        session: Session,
        (live, expired_around): (Vec<Session>, Option<Span>),
        clusters: u16,
        links: &mut Links,
        out: &mut Output,
    ) {
        let Entry::Vacant(place) = self.0.entry(session) else { return };
        let retirement = place.insert(Retirement {
            live,
            expired_around,
            clusters,
            clean: BTreeSet::new(),
            expired: BTreeSet::new(),
        });
        out.events.push(Event::Retiring { session });
        links.extend_to(ShardId(clusters), now);
        for shard in retirement.shards() {
            links.ask(now, shard, TaskKind::Close { session });
        }
    }

    /// Takes the next step after a shard has answered a task of this kind.
    pub(crate) fn answered(
        &mut self,
        session: Session,
        shard: ShardId,
        kind: TaskKind,
        result: &BlockResult,
        links: &mut Links,
        out: &mut Output,
    ) {
        let Some(retirement) = self.0.get_mut(&session) else { return };
        let status = result.unpack().and_then(|statuses| statuses.first().copied());
        if !matches!(status, Some(Status::Done | Status::Expired)) {
            if status == Some(Status::Yes) {
                out.events.push(Event::RetirementWaits { session, shard });
            }
            return self.abandon(session, links, out);
        }
        let (done, expires) = match kind {
            TaskKind::Close { .. } => (&mut retirement.clean, false),
            _ => (&mut retirement.expired, true),
        };
        done.insert(shard);
        let counted = usize::from(retirement.clusters);
        let done = done.len();
        let issuer = session.shard();
        if expires && done == counted {
            self.0.remove(&session);
            out.events.push(Event::SessionExpired { session });
        } else if expires && done == counted - 1 {
            // The issuer comes last, so it always knows every session that another shard knows.
            links.add_task(issuer, TaskKind::Expire { session });
        } else if !expires && done == counted {
            let first = retirement.shards().filter(|shard| *shard != issuer || done == 1);
            for shard in first {
                links.add_task(shard, TaskKind::Expire { session });
            }
        }
    }

    pub(crate) fn abandon(&mut self, session: Session, links: &mut Links, out: &mut Output) {
        if self.0.remove(&session).is_some() {
            out.events.push(Event::RetirementDropped { session });
            links.cancel(|kind| [TaskKind::Close { session }, TaskKind::Expire { session }].contains(&kind));
        }
    }

    pub(crate) fn abandon_all(&mut self, links: &mut Links, out: &mut Output) {
        while let Some(session) = self.0.keys().next().copied() {
            self.abandon(session, links, out);
        }
    }
}
