//! Expires the session of a coordinator that has gone, and will move its mark no further (T7).
//!
//! The leader of the shard that issued the session *closes* it in the log of every shard. From then
//! on, every transaction of the session that has no vote in a shard gets a NO there. Once a shard
//! has no transaction of a closed session in doubt, it never will again. When every shard has
//! reported this, all transactions of the session have ended, and no recovery will ask for their
//! votes. The other shards then forget the session, and its issuer does so last. An expiry that
//! meets an obstacle is dropped, and the leader tries again later. Recoveries finish in-doubt
//! transactions in the meantime (T4).
//!
//! The session's coordinator may only have been paused. *Closed* tells it that a transaction was
//! never executed. *Expired* does not say how a transaction ended, so it asks the other
//! participants again. If all have forgotten the transaction, its outcome stays unknown.

use std::collections::BTreeSet;
use std::collections::btree_map::Entry;

use super::{CommitEvent, CommitMachine, Report, Request};
use crate::bank::command::SessionSpan;
use crate::bank::{BlockResult, TxnStatus};
use crate::base::types::{Session, ShardId};

/// The progress of one session's expiry.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Expiry {
    /// The number of shards that the session may have reached.
    pub shard_count: u16,
    /// A span around the session in which all other sessions have expired. It lets a shard remember
    /// expired sessions in little space.
    pub expired_around: SessionSpan,
    /// The shards that have closed the session and have none of its transactions in doubt.
    clean: BTreeSet<ShardId>,
    /// The number of shards that have forgotten the session.
    forgotten: u16,
}

impl Expiry {
    pub(crate) fn new(shard_count: u16, expired_around: SessionSpan) -> Expiry {
        Expiry { shard_count, expired_around, clean: BTreeSet::new(), forgotten: 0 }
    }

    pub(crate) fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (1..=self.shard_count).map(ShardId)
    }

    pub(crate) fn has_clean_shard(&self) -> bool {
        !self.clean.is_empty()
    }
}

impl<P> CommitMachine<P> {
    /// Begins the expiry of `session`, unless it is in progress.
    pub(crate) fn expire(&mut self, session: Session, expiry: Expiry) {
        let Entry::Vacant(vacant) = self.expiries.entry(session) else { return };
        let expiry = vacant.insert(expiry);
        self.reports.push_back(Report::Event(CommitEvent::Expiring { session }));
        for shard in expiry.shards() {
            self.requests.send(shard, Request::Close(session));
        }
    }

    /// Takes the next step after a reply. Each shard replies first to the close, and then to the
    /// expiry. `Yes` means that it still has locks of the session.
    pub(super) fn advance_expiry(&mut self, shard: ShardId, session: Session, result: &BlockResult) {
        let expiry = self.expiries.get_mut(&session).expect("an expiry outlasts its requests");
        let status = result.unpack().and_then(|statuses| statuses.first().copied());
        if !matches!(status, Some(TxnStatus::Done | TxnStatus::Expired)) {
            if status == Some(TxnStatus::Yes) {
                self.note(CommitEvent::ExpiryWaits { session, shard });
            }
            return self.drop_expiry(session);
        }
        let issuer = session.shard();
        let answers_close = expiry.clean.insert(shard);
        if answers_close {
            if expiry.clean.len() < expiry.shard_count.into() {
                return;
            }
            for other in expiry.shards().filter(|other| *other != issuer) {
                self.requests.send(other, Request::Expire(session));
            }
        } else {
            expiry.forgotten += 1;
        }
        if expiry.forgotten + 1 == expiry.shard_count {
            // The issuer comes last, so it always knows every session that another shard knows.
            self.requests.send(issuer, Request::Expire(session));
        } else if expiry.forgotten == expiry.shard_count {
            self.expiries.remove(&session);
            self.note(CommitEvent::Expired { session });
        }
    }

    pub(super) fn drop_expiry(&mut self, session: Session) {
        if let Some(expiry) = self.expiries.remove(&session) {
            self.note(CommitEvent::ExpiryDropped { session });
            for shard in expiry.shards() {
                self.requests.cancel_expiry(shard, session);
            }
        }
    }

    pub(crate) fn drop_expiries(&mut self) {
        while let Some(session) = self.expiries.keys().next().copied() {
            self.drop_expiry(session);
        }
    }
}
