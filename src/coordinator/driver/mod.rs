//! Runs the commit machine over the links to the shards.
//!
//! Each request of the machine becomes a *task* of a link, and so does the work that clients need
//! beside it, such as a read. `send.rs` packs the tasks into requests to the shard's leader, and
//! `responses.rs` hands each result to the owner of its task, or queues the task again. The
//! parameter `index` always selects the link to a shard.

mod responses;
mod send;

use std::time::Duration;

use crate::bank::BlockResult;
use crate::base::config::{AccountMap, ClusterTimeouts, Limits, Roster, Timeouts, Topology};
use crate::base::types::{Reason, ShardId, Time, TxnId};
use crate::coordinator::io::{CoordinatorEvent, Output};
use crate::coordinator::links::link::{ShardLink, TaskKind};
use crate::coordinator::links::reads::ShardRead;
use crate::coordinator::links::{ShardLinks, cuts};
use crate::coordinator::message::{ShardRequest, ShardResponse};
use crate::coordinator::payload::{Machine, TxnGroup};
use crate::coordinator::transaction::TxnBlock;
use crate::two_phase::{Action, GroupId, OpenRequest, Report, Request};

/// How long a coordinator sends nothing to a shard whose leader was busy.
const BUSY_BACKOFF: Duration = Duration::from_millis(5);

/// The side of a coordinator that begins groups, and adds tasks of its own. The defaults suit one
/// that does neither.
pub(super) trait Clients {
    fn wanted_leaders(&self) -> WantedLeaders;

    /// The id that the next transaction will get, if a session is open.
    fn next_id(&self) -> Option<TxnId> {
        None
    }

    /// Handles a report of the commit machine.
    fn on_report(&mut self, _: Time, _: Report, _: &mut Driver, _: &mut Output) {}

    /// Handles the end of a task that does not belong to the commit machine.
    fn on_task_end(&mut self, _: Time, _: ShardId, _: TaskKind, _: TaskEnd, _: &mut Driver, _: &mut Output) {}

    /// Builds the request with the given number for a read that is about to be sent.
    fn read_request(&mut self, _: Time, read: ShardRead, _: u64, _: &ShardLink) -> ShardRequest {
        unreachable!("nobody has asked for {:?}", read.read_kind)
    }

    /// Handles the response to a read. Returns `false` if it is of the wrong kind.
    fn on_read(&mut self, _: Time, _: ShardRead, _: ShardResponse, _: &mut Driver, _: &mut Output) -> bool {
        false
    }
}

/// The leaders that clients wait for, beside those of the shards that have tasks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WantedLeaders {
    None,
    /// Those of the shards that own accounts.
    Owners,
    All,
}

pub(super) enum TaskEnd {
    Done(BlockResult),
    /// The leader has refused a task for which another shard may do, or nobody should wait.
    Refused,
    /// The shard has no majority.
    Unreachable,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Driver {
    pub machine: Machine,
    pub links: ShardLinks,
    pub topology: Topology,
    pub account_map: AccountMap,
    pub timeouts: ClusterTimeouts,
    pub limits: Limits,
    /// Whether nothing is in progress, so that a turn without input has nothing to do. The flag
    /// could be computed from the other fields, but that visits every link. In a large bank, a
    /// server that did so in each turn would spend most of its time on it.
    pub dormant: bool,
    /// Whether the added clusters are being asked for cuts (splits of shards), because the owner of
    /// a bucket cannot be reached and may have given it to a child.
    seeks_children: bool,
}

impl Driver {
    pub(super) fn new(topology: Topology, account_map: AccountMap, timeouts: Timeouts, now: Time) -> Driver {
        Driver {
            machine: Machine::default(),
            links: ShardLinks::new(topology.roster(), topology.placement().founding_map(), now),
            topology,
            account_map,
            timeouts: ClusterTimeouts::new(timeouts),
            limits: Limits::default(),
            dormant: false,
            seeks_children: false,
        }
    }

    /// Creates a driver that searches for leaders only on demand.
    pub(super) fn lazy(topology: Topology, account_map: AccountMap, timeouts: Timeouts, now: Time) -> Driver {
        let eager = Driver::new(topology, account_map, timeouts, now);
        Driver { links: eager.links.into_lazy(), dormant: true, ..eager }
    }

    pub(super) fn with_roster(self, roster: Roster, now: Time) -> Driver {
        let links = ShardLinks::new(roster, self.topology.placement().founding_map(), now);
        Driver { links: if self.links.is_lazy() { links.into_lazy() } else { links }, ..self }
    }

    /// Changes the timeouts, which the hosting server stretches while disks are slow (P6).
    pub(super) fn set_timeouts(&mut self, timeouts: &ClusterTimeouts) {
        if self.timeouts != *timeouts {
            self.timeouts = timeouts.clone();
            for link in self.links.iter_mut() {
                link.is_slow = timeouts.is_much_slower(link.shard);
            }
        }
    }

    /// The timeouts for the shard of the link at `index`.
    fn timeouts_of(&self, index: usize) -> &Timeouts {
        self.timeouts.of(self.links[index].shard)
    }

    /// Hands a group to the machine, and queues its requests for votes.
    pub(super) fn begin(&mut self, now: Time, mut group: TxnGroup) -> GroupId {
        group.payload.contents.seal(&group.participants, &self.links);
        let id = self.machine.begin(group);
        self.carry_out_actions(now);
        id
    }

    /// Takes back a group that was never sent.
    pub(super) fn withdraw(&mut self, now: Time, id: GroupId) -> Box<TxnGroup> {
        let group = self.machine.withdraw(id);
        self.carry_out_actions(now);
        group
    }

    /// Acts on everything that the machine has put out. This follows each input to the machine.
    pub(super) fn advance(&mut self, now: Time, clients: &mut dyn Clients, out: &mut Output) {
        self.carry_out_actions(now);
        while let Some(report) = self.machine.poll_report() {
            match report {
                Report::Waiting(id) => self.give_up_if_blocked(now, id, clients, out),
                Report::Event(event) => out.events.push(CoordinatorEvent::Commit(event)),
                report => clients.on_report(now, report, self, out),
            }
        }
    }

    fn carry_out_actions(&mut self, now: Time) {
        while let Some(action) = self.machine.poll_action() {
            match action {
                Action::Send(shard, request) => {
                    // For any other request, admission or an earlier step has started the search.
                    if matches!(request, Request::Close(_))
                        || matches!(request, Request::Fence(id) if self.machine[id].is_recovery())
                    {
                        self.links.search_if_idle(now, shard);
                    }
                    self.links.add_task(shard, TaskKind::Commit(request));
                }
                Action::SendLater(shard, request) => {
                    self.links[shard.index()].backoff_until = now + BUSY_BACKOFF;
                    self.links.add_task(shard, TaskKind::Commit(request));
                }
                Action::Replace { shard, old, new } => self.links[shard.index()].replace(old, new),
                Action::Cancel(shard, request) => self.links[shard.index()].cancel(request),
            }
        }
    }

    /// Gives up a group that lacks votes, if a participant has no majority or no disk space (T8).
    pub(super) fn give_up_if_blocked(
        &mut self,
        now: Time,
        id: GroupId,
        clients: &mut dyn Clients,
        out: &mut Output,
    ) {
        if let Some(why) = self.machine[id].obstacle(now, &self.links) {
            self.give_up(now, id, why, clients, out);
        }
    }

    pub(super) fn give_up(
        &mut self,
        now: Time,
        id: GroupId,
        why: Reason,
        clients: &mut dyn Clients,
        out: &mut Output,
    ) {
        let is_full = why == Reason::StorageFull;
        let group = &mut self.machine[id];
        group.payload.is_storage_full |= is_full && !group.is_fenced();
        // A fence that is queued again shows that the shard has no space even for fences.
        let refuses_fences =
            |open: OpenRequest| is_full && open.request == Request::Fence(id) && !open.in_flight;
        self.machine.give_up(id, |shard, open| !self.links.lacks_quorum(shard) && !refuses_fences(open));
        self.advance(now, clients, out);
    }

    /// Acts on requests that were not answered in time, and on searches that have found no leader.
    pub(super) fn check_links(&mut self, now: Time, clients: &mut dyn Clients, out: &mut Output) {
        // G6: an unreachable parent cannot report its cuts.
        self.seeks_children = cuts::may_have_unknown_child(now, &self.links, &self.timeouts);
        if self.seeks_children {
            cuts::probe_added_clusters(now, &mut self.links, &self.timeouts, out);
        }
        for index in 0..self.links.len() {
            self.resend_timed_out(now, index, clients, out);
            if self.is_idle(&self.links[index], clients.wanted_leaders()) {
                continue;
            }
            let link = &mut self.links[index];
            if std::mem::take(&mut link.was_idle) && link.leader().is_none() {
                // T8: no server was contacted while the link was idle, so the silence so far says
                // nothing about the shard.
                self.links.search(now, index);
            }
            let servers = &self.links[index].servers;
            if servers.has_search_failed(now, self.timeouts_of(index))
                || servers.has_found_dead_majority(now, self.timeouts.usual())
            {
                self.enter_no_quorum(now, index, clients, out);
            }
        }
    }

    /// Records that a shard has no majority, and tells the owners of its tasks.
    fn enter_no_quorum(&mut self, now: Time, index: usize, clients: &mut dyn Clients, out: &mut Output) {
        let link = &mut self.links[index];
        let shard = link.shard;
        link.servers.give_up();
        out.events.push(CoordinatorEvent::NoQuorum { shard });
        for (id, kind) in link.tasks().clone() {
            if let TaskKind::Commit(request) = kind {
                self.machine.on_unreachable(shard, request);
                self.advance(now, clients, out);
            } else {
                self.links[index].remove(id);
                clients.on_task_end(now, shard, kind, TaskEnd::Unreachable, self, out);
            }
        }
    }

    /// Ends a turn. The driver becomes dormant if neither it nor its clients have any work.
    pub(super) fn rest_if_quiet(&mut self, are_clients_quiet: bool) {
        self.dormant = self.links.is_lazy()
            && are_clients_quiet
            && self.links.iter().all(|link| link.is_quiet() && !self.links.is_watched(link.shard));
        if self.dormant {
            // T8: the last waiter may have been answered after the probes, and no turn follows.
            for link in self.links.iter_mut() {
                link.was_idle = true;
            }
        }
    }

    pub(super) fn next_deadline(&self, clients: &dyn Clients) -> Option<Time> {
        let wanted = clients.wanted_leaders();
        self.links
            .iter()
            .filter_map(|link| link.next_deadline(self.is_idle(link, wanted), self.timeouts.of(link.shard)))
            .min()
    }

    /// Whether nobody waits for anything that the shard of `link` could answer.
    fn is_idle(&self, link: &ShardLink, wanted: WantedLeaders) -> bool {
        if !link.is_owner {
            return link.tasks().is_empty() && !self.seeks_children && wanted != WantedLeaders::All;
        }
        self.links.is_lazy()
            && link.tasks().is_empty()
            && !self.links.is_watched(link.shard)
            && wanted == WantedLeaders::None
    }
}
