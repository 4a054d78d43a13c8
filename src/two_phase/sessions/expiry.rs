//! Expires sessions (T7). The process of expiring one session is called its *retirement*.
//!
//! The leader of the shard that issued a session *closes* it in the log of every shard. From then
//! on, every transaction of the session that has no vote in a shard gets a NO there. Once a shard
//! has no transaction of a closed session in doubt, it never will again. When every shard has
//! reported this, all transactions of the session have ended, and no coordinator will ask for their
//! votes. The other shards then forget the session, and its issuer does so last. A retirement that
//! meets an obstacle is dropped, and the leader tries again later. Recoveries finish in-doubt
//! transactions in the meantime (T4).
//!
//! The session's coordinator may only have been paused (see `lost.rs`). If it gets *closed* for a
//! transaction that was never executed, it submits the transaction under a new id in a new session.
//! *Expired* does not say how a transaction ended, so the coordinator asks the other participant
//! again. If that participant remembers the transaction, its answer decides. If both have forgotten
//! it, the outcome stays *unknown*.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use crate::bank::command::{self, SessionSpan};
use crate::bank::{BlockResult, TxnStatus};
use crate::base::types::{Session, ShardId, Time};
use crate::two_phase::io::{CoordinatorEvent, Output};
use crate::two_phase::links::ShardLinks;
use crate::two_phase::links::link::TaskKind;

/// The progress of one session's expiry.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Retirement {
    /// The older sessions of the same issuer that have not expired. Used only if `expired_around`
    /// is `None`.
    live: Vec<Session>,
    /// A span around the session in which all other sessions have expired.
    expired_around: Option<SessionSpan>,
    /// The number of clusters that have joined the bank, according to the issuer. The session
    /// reaches no other clusters (G2).
    clusters: u16,
    /// The shards that have closed the session and have none of its transactions in doubt.
    clean: BTreeSet<ShardId>,
    /// The shards that have forgotten the session.
    expired: BTreeSet<ShardId>,
}

impl Retirement {
    pub(crate) fn new(live: Vec<Session>, expired_around: Option<SessionSpan>, clusters: u16) -> Retirement {
        Retirement { live, expired_around, clusters, clean: BTreeSet::new(), expired: BTreeSet::new() }
    }

    pub(crate) fn put_close(&self, session: Session, links: &ShardLinks, out: &mut Vec<u8>) {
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

    /// Whether any shard has closed the session and has none of its transactions in doubt.
    pub(crate) fn has_clean_shard(&self) -> bool {
        !self.clean.is_empty()
    }

    /// An upper bound for the size of any block of this retirement.
    pub(crate) fn block_bytes(&self) -> usize {
        64 + self.live.len() * size_of::<u64>()
    }
}

/// The retirements that this coordinator has in progress, by session.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Retirements(BTreeMap<Session, Retirement>);

impl Retirements {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The retirement of `session`. Panics if it is not in progress.
    pub(crate) fn get(&self, session: Session) -> &Retirement {
        &self.0[&session]
    }

    /// An upper bound for the bytes that all retirements may still send to any one shard.
    pub(crate) fn bytes(&self) -> u64 {
        self.0.values().map(|retirement| retirement.block_bytes() as u64).sum()
    }

    /// Begins the retirement of `session`, unless it is in progress: closes the session in each
    /// shard that has joined.
    pub(crate) fn begin(
        &mut self,
        now: Time,
        session: Session,
        retirement: Retirement,
        links: &mut ShardLinks,
        out: &mut Output,
    ) {
        let Entry::Vacant(vacant) = self.0.entry(session) else { return };
        let retirement = vacant.insert(retirement);
        out.events.push(CoordinatorEvent::Retiring { session });
        links.extend_to(ShardId(retirement.clusters), now);
        for shard in retirement.shards() {
            links.add_task_and_search(now, shard, TaskKind::Close { session });
        }
    }

    /// Takes the next step after `shard` has answered a task of `kind`.
    pub(crate) fn answered(
        &mut self,
        session: Session,
        shard: ShardId,
        kind: TaskKind,
        result: &BlockResult,
        links: &mut ShardLinks,
        out: &mut Output,
    ) {
        let Some(retirement) = self.0.get_mut(&session) else { return };
        let status = result.unpack().and_then(|statuses| statuses.first().copied());
        if !matches!(status, Some(TxnStatus::Done | TxnStatus::Expired)) {
            if status == Some(TxnStatus::Yes) {
                out.events.push(CoordinatorEvent::RetirementWaits { session, shard });
            }
            return self.abandon(session, links, out);
        }
        let (done, expires) = match kind {
            TaskKind::Close { .. } => (&mut retirement.clean, false),
            _ => (&mut retirement.expired, true),
        };
        done.insert(shard);
        let cluster_count = usize::from(retirement.clusters);
        let done = done.len();
        let issuer = session.shard();
        if expires && done == cluster_count {
            self.0.remove(&session);
            out.events.push(CoordinatorEvent::SessionExpired { session });
        } else if expires && done == cluster_count - 1 {
            // The issuer comes last, so it always knows every session that another shard knows.
            links.add_task(issuer, TaskKind::Expire { session });
        } else if !expires && done == cluster_count {
            let first = retirement.shards().filter(|shard| *shard != issuer || done == 1);
            for shard in first {
                links.add_task(shard, TaskKind::Expire { session });
            }
        }
    }

    pub(crate) fn abandon(&mut self, session: Session, links: &mut ShardLinks, out: &mut Output) {
        if self.0.remove(&session).is_some() {
            out.events.push(CoordinatorEvent::RetirementDropped { session });
            links.cancel(|kind| [TaskKind::Close { session }, TaskKind::Expire { session }].contains(&kind));
        }
    }

    pub(crate) fn abandon_all(&mut self, links: &mut ShardLinks, out: &mut Output) {
        while let Some(session) = self.0.keys().next().copied() {
            self.abandon(session, links, out);
        }
    }
}
