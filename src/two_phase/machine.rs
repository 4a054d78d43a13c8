//! The state of the commit machine, its outputs, and the inputs that concern its requests.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Index, IndexMut};

use super::marks::Marks;
use super::requests::Requests;
use super::{Contradiction, Decision, Delivery, Expiry, Group, GroupId, Request};
use crate::bank::BlockResult;
use crate::base::types::{Session, ShardId, Time, TxnId};

/// An instruction for the transport.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Action {
    /// Send the request until the shard replies, and pass on one reply.
    Send(ShardId, Request),
    /// Like `Send`, after a pause, because the shard could not handle the request yet.
    SendLater(ShardId, Request),
    /// Send another request instead of a group's request for votes. A reply to either one counts.
    Replace { shard: ShardId, old: Request, new: Request },
    /// Stop sending the request, and drop the replies to all copies so far. They may be too old to
    /// count for a later request (T7).
    Cancel(ShardId, Request),
}

/// News for the caller.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Report {
    /// The decision for each transaction of a group. Only a group that was given up may lack
    /// decisions, and be reported several times.
    Decided(GroupId, Vec<Decision>),
    /// The group still lacks votes. The caller may [give it up](CommitMachine::give_up).
    Waiting(GroupId),
    /// A shard has closed or forgotten the session, so its unused ids are worthless (T7).
    SessionEnded {
        session: Session,
        expired: bool,
    },
    /// The session has a group that never finishes, so its mark cannot advance (T7).
    SessionStuck(Session),
    Event(CommitEvent),
}

/// A step of the machine that only logs and checks need to know.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum CommitEvent {
    /// From now on, fences are sent for the `count` transactions that begin with `id` (T8).
    Fencing {
        id: TxnId,
        count: u32,
    },
    /// A recovery has found the outcome, and sends it (T4).
    Recovered {
        id: TxnId,
        commit: bool,
    },
    RecoveryDropped {
        id: TxnId,
    },
    Expiring {
        session: Session,
    },
    /// The shard still has a transaction of the session in doubt (T7).
    ExpiryWaits {
        session: Session,
        shard: ShardId,
    },
    ExpiryDropped {
        session: Session,
    },
    /// No shard knows the session any more.
    Expired {
        session: Session,
    },
}

/// Runs two-phase commit for groups that carry a payload of the type `P`. After each input, the
/// caller polls all actions, and then all reports.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct CommitMachine<P> {
    /// The groups are boxed because there may be thousands, and a `BTreeMap` moves its values.
    groups: BTreeMap<GroupId, Box<Group<P>>>,
    last_id: GroupId,
    /// The groups that are kept only until the caller has read the reports about them.
    pub(super) finished: Vec<GroupId>,
    pub(super) requests: Requests,
    pub(super) marks: Marks,
    /// The group that recovers each transaction.
    pub(super) recoveries: BTreeMap<TxnId, GroupId>,
    pub(super) expiries: BTreeMap<Session, Expiry>,
    pub(super) reports: VecDeque<Report>,
}

impl<P> CommitMachine<P> {
    /// Records that a copy of `request` has left.
    pub(crate) fn on_sent(&mut self, now: Time, shard: ShardId, request: Request) {
        if let Some(id) = request.group() {
            self.requests.sent(shard, id);
            self[id].first_sent.get_or_insert(now);
        }
    }

    /// Handles the result that `shard` has logged for `request`.
    pub(crate) fn on_reply(
        &mut self,
        shard: ShardId,
        request: Request,
        result: &BlockResult,
    ) -> Result<(), Contradiction> {
        match request {
            Request::Prepare(id) | Request::PrepareAndDecide(id) | Request::Fence(id) => {
                self.on_votes(shard, id, result)
            }
            Request::Outcome(id) => self.on_confirmation(shard, id, result)?,
            Request::Close(session) | Request::Expire(session) => self.advance_expiry(shard, session, result),
        }
        Ok(())
    }

    /// Whether `result` would end `request`. If the reply to an earlier copy does not, the
    /// transport drops it, because it says nothing about the copy that is in flight.
    pub(crate) fn is_final_reply(&self, request: Request, result: &BlockResult) -> bool {
        match request {
            Request::Prepare(id) | Request::PrepareAndDecide(id) | Request::Fence(id) => {
                self[id].votes_in(result).is_some()
            }
            Request::Outcome(_) | Request::Close(_) | Request::Expire(_) => true,
        }
    }

    /// Records that a copy of `request` has brought no reply, and that the transport will send
    /// another.
    pub(crate) fn on_failed(&mut self, shard: ShardId, request: Request, delivery: Delivery) {
        let Some(id) = request.group() else { return };
        self.requests.failed(shard, id, delivery);
        if self[id].is_fenced && request.is_prepare() {
            // T8: a transaction that was given up is never sent again.
            self.requests.turn_into_fence(shard, id);
        } else if !self[id].is_recovery() && !self[id].all_voted() {
            self.reports.push_back(Report::Waiting(id));
        }
    }

    /// Records that `shard`, which owes a reply to `request`, has no majority.
    pub(crate) fn on_unreachable(&mut self, shard: ShardId, request: Request) {
        match request {
            Request::Close(session) | Request::Expire(session) => self.drop_expiry(session),
            Request::Prepare(id)
            | Request::PrepareAndDecide(id)
            | Request::Fence(id)
            | Request::Outcome(id) => match self.get(id) {
                Some(group) if group.is_recovery() => self.recover_without(shard, id),
                Some(group) if !group.all_voted() => self.reports.push_back(Report::Waiting(id)),
                _ => {}
            },
        }
    }

    pub(crate) fn poll_action(&mut self) -> Option<Action> {
        self.requests.poll_action()
    }

    /// Returns the next report. After the last one, the finished groups are removed, so that the
    /// marks may pass them (T7).
    pub(crate) fn poll_report(&mut self) -> Option<Report> {
        if self.reports.is_empty() {
            while let Some(id) = self.finished.pop() {
                self.remove(id);
            }
        }
        self.reports.pop_front()
    }

    pub(super) fn note(&mut self, event: CommitEvent) {
        self.reports.push_back(Report::Event(event));
    }

    pub(super) fn add(&mut self, group: Group<P>) -> GroupId {
        self.last_id += 1;
        self.groups.insert(self.last_id, Box::new(group));
        self.last_id
    }

    pub(super) fn remove(&mut self, id: GroupId) -> Box<Group<P>> {
        let group = self.groups.remove(&id).expect("a group finishes once");
        if group.is_recovery() {
            self.recoveries.remove(&group.first_id());
        } else {
            self.marks.release(id, &group);
        }
        group
    }

    /// Cancels the open requests of a group.
    pub(super) fn cancel_requests(&mut self, id: GroupId) {
        for shard in &self.groups[&id].participants {
            self.requests.cancel(*shard, id);
        }
    }

    /// The id that the next group will get.
    pub(crate) fn next_id(&self) -> GroupId {
        self.last_id + 1
    }

    pub(crate) fn get(&self, id: GroupId) -> Option<&Group<P>> {
        self.groups.get(&id).map(Box::as_ref)
    }

    pub(crate) fn get_mut(&mut self, id: GroupId) -> Option<&mut Group<P>> {
        self.groups.get_mut(&id).map(Box::as_mut)
    }

    /// The groups in progress, oldest first.
    pub(crate) fn groups(&self) -> impl ExactSizeIterator<Item = (GroupId, &Group<P>)> {
        self.groups.iter().map(|(id, group)| (*id, group.as_ref()))
    }

    pub(crate) fn requests(&self) -> &Requests {
        &self.requests
    }

    pub(crate) fn marks(&self) -> &Marks {
        &self.marks
    }

    pub(crate) fn expiries(&self) -> &BTreeMap<Session, Expiry> {
        &self.expiries
    }
}

impl<P> Index<GroupId> for CommitMachine<P> {
    type Output = Group<P>;

    fn index(&self, id: GroupId) -> &Group<P> {
        self.get(id).expect("a group outlasts its requests and reports")
    }
}

impl<P> IndexMut<GroupId> for CommitMachine<P> {
    fn index_mut(&mut self, id: GroupId) -> &mut Group<P> {
        self.get_mut(id).expect("a group outlasts its requests and reports")
    }
}
