//! The requests that shards have yet to answer. A group has at most one at each participant.
//!
//! The transport sends a request until it gets a reply. The machine counts the copies that may
//! have had an effect, because without a vote, only a count of 0 proves that a transaction has not
//! taken effect (T8).

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};

use super::{Action, GroupId};
use crate::base::types::{Session, ShardId};

/// A command for a shard's log. The transport must send them in ascending order.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Request {
    /// Commits or aborts the transactions of a group, and releases their locks.
    Outcome(GroupId),
    /// Asks for the votes on a group, and writes NO where there is none yet.
    Fence(GroupId),
    /// Turns all empty registers of a session into NO.
    Close(Session),
    /// Makes the shard forget a session that all shards have closed.
    Expire(Session),
    /// Asks for votes. A shard that is the only participant also executes the transactions.
    Prepare(GroupId),
    /// Asks the last voter for its votes, and lets it apply the outcome at once (O7).
    PrepareAndDecide(GroupId),
}

/// Outcomes come first, because the other requests may meet their locks (T3). Requests for votes
/// keep the order of their groups, whatever their kind (O2).
impl Ord for Request {
    fn cmp(&self, other: &Request) -> Ordering {
        let place = |request: &Request| match *request {
            Request::Outcome(id) => (0, id, false),
            Request::Fence(id) => (1, id, false),
            Request::Close(session) => (2, session.0, false),
            Request::Expire(session) => (3, session.0, false),
            Request::Prepare(id) => (4, id, false),
            Request::PrepareAndDecide(id) => (4, id, true),
        };
        place(self).cmp(&place(other))
    }
}

impl PartialOrd for Request {
    fn partial_cmp(&self, other: &Request) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Request {
    pub(crate) fn is_prepare(self) -> bool {
        matches!(self, Request::Prepare(_) | Request::PrepareAndDecide(_))
    }

    pub(crate) fn group(self) -> Option<GroupId> {
        match self {
            Request::Outcome(id) | Request::Fence(id) => Some(id),
            Request::Prepare(id) | Request::PrepareAndDecide(id) => Some(id),
            Request::Close(_) | Request::Expire(_) => None,
        }
    }
}

/// The delivery status of a copy of a request that got no reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Delivery {
    /// The copy has no effect, now or later.
    Refused,
    /// The copy may take effect.
    Uncertain,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct OpenRequest {
    pub request: Request,
    /// The number of copies that were sent and not refused.
    pub copies: u32,
    pub in_flight: bool,
}

#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Requests {
    /// The open requests of groups, by the index of the shard.
    open: Vec<BTreeMap<GroupId, OpenRequest>>,
    actions: VecDeque<Action>,
}

impl Requests {
    pub(crate) fn get(&self, shard: ShardId, id: GroupId) -> Option<OpenRequest> {
        self.open.get(shard.index())?.get(&id).copied()
    }

    /// Whether `shard` may have voted on a group before `id`, and has not reported that vote yet.
    pub(crate) fn owes_votes_before(&self, shard: ShardId, id: GroupId) -> bool {
        let mut earlier = self.open.get(shard.index()).into_iter().flat_map(|open| open.range(..id));
        earlier.any(|(_, open)| open.request.is_prepare() && open.copies > 0)
    }

    /// The number of groups that wait for `shard`.
    pub(super) fn count(&self, shard: ShardId) -> usize {
        self.open.get(shard.index()).map_or(0, BTreeMap::len)
    }

    pub(super) fn send(&mut self, shard: ShardId, request: Request) {
        if let Some(id) = request.group() {
            if self.open.len() <= shard.index() {
                self.open.resize_with(shard.index() + 1, BTreeMap::new);
            }
            self.open[shard.index()].insert(id, OpenRequest { request, copies: 0, in_flight: false });
        }
        self.actions.push_back(Action::Send(shard, request));
    }

    /// Repeats a request whose reply was of no use. Returns that request.
    pub(super) fn send_later(&mut self, shard: ShardId, id: GroupId) -> Request {
        let request = self.entry(shard, id).request;
        self.actions.push_back(Action::SendLater(shard, request));
        request
    }

    pub(super) fn sent(&mut self, shard: ShardId, id: GroupId) {
        let open = self.entry(shard, id);
        open.in_flight = true;
        open.copies += 1;
    }

    pub(super) fn failed(&mut self, shard: ShardId, id: GroupId, delivery: Delivery) {
        let open = self.entry(shard, id);
        open.in_flight = false;
        open.copies -= u32::from(delivery == Delivery::Refused);
    }

    pub(super) fn answered(&mut self, shard: ShardId, id: GroupId) -> OpenRequest {
        self.open[shard.index()].remove(&id).expect("the transport passes on one reply")
    }

    pub(super) fn turn_into_fence(&mut self, shard: ShardId, id: GroupId) {
        self.replace(shard, id, Request::Fence(id));
    }

    /// Replaces the group's open request, of which no copy is in flight.
    pub(super) fn replace(&mut self, shard: ShardId, id: GroupId, new: Request) {
        let open = self.entry(shard, id);
        let old = open.request;
        *open = OpenRequest { request: new, copies: 0, in_flight: false };
        self.actions.push_back(Action::Replace { shard, old, new });
    }

    pub(super) fn cancel(&mut self, shard: ShardId, id: GroupId) {
        if let Some(open) = self.open.get_mut(shard.index()).and_then(|open| open.remove(&id)) {
            self.actions.push_back(Action::Cancel(shard, open.request));
        }
    }

    pub(super) fn cancel_expiry(&mut self, shard: ShardId, session: Session) {
        self.actions.push_back(Action::Cancel(shard, Request::Close(session)));
        self.actions.push_back(Action::Cancel(shard, Request::Expire(session)));
    }

    pub(super) fn poll_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    fn entry(&mut self, shard: ShardId, id: GroupId) -> &mut OpenRequest {
        self.open[shard.index()].get_mut(&id).expect("the transport carries only open requests")
    }
}
