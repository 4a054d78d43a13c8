//! The coordinator's links to all shards. A link holds what the coordinator knows about one shard,
//! and its *tasks*: the work that the shard has yet to answer. All links share one counter for task
//! ids and one for request numbers.

pub(crate) mod clock;
pub(crate) mod cuts;
mod level;
pub(crate) mod link;
pub(crate) mod reads;
pub(crate) mod servers;

use std::ops::{Deref, DerefMut};

use crate::base::config::{BucketMap, Cut, Lineups, Roster};
use crate::base::types::{NodeId, Reason, Session, ShardId, Time};
use crate::calls::ShardReach;
use crate::coordinator::links::link::{ShardLink, TaskId, TaskKind};
use crate::coordinator::links::reads::ReadKind;

/// One link for each shard, indexed by the shard's index. Added clusters have a link even before
/// they own any buckets.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ShardLinks {
    all: Vec<ShardLink>,
    /// The clusters whose addresses are known.
    roster: Roster,
    map: BucketMap,
    /// Whether the map has changed since the last turn ended.
    has_new_cuts: bool,
    /// Whether the leader of a shard is searched for only while a task or a waiting operation may
    /// need it.
    is_lazy: bool,
    /// Whether shards without a majority are probed even without a task, because operations wait in
    /// pipelines.
    watches_outages: bool,
    next_task: TaskId,
    next_request: u64,
}

impl Deref for ShardLinks {
    type Target = [ShardLink];

    fn deref(&self) -> &[ShardLink] {
        &self.all
    }
}

impl DerefMut for ShardLinks {
    fn deref_mut(&mut self) -> &mut [ShardLink] {
        &mut self.all
    }
}

impl ShardLinks {
    pub(super) fn new(roster: Roster, map: BucketMap, now: Time) -> ShardLinks {
        let last = ShardId(roster.clusters());
        let mut links = ShardLinks {
            all: Vec::new(),
            roster,
            map,
            has_new_cuts: false,
            is_lazy: false,
            watches_outages: false,
            next_task: 1,
            next_request: 1,
        };
        links.extend_to(last, now);
        links
    }

    /// Adds the missing links up to the shard `last`. A cluster without addresses is treated as
    /// down.
    pub(super) fn extend_to(&mut self, last: ShardId, now: Time) {
        for shard in (1..=last.0).skip(self.all.len()).map(ShardId) {
            let mut link = ShardLink::new(shard, self.roster.servers_of(shard), now);
            link.is_owner = shard.0 <= self.map.founders();
            self.all.push(link);
        }
    }

    /// Takes those of `lineups` that are new. A search that is in progress or has failed starts
    /// over, because one of the new servers may lead.
    pub(super) fn learn(&mut self, now: Time, lineups: &Lineups) {
        if !self.roster.learn(lineups) {
            return;
        }
        for link in &mut self.all {
            if link.servers.replace(self.roster.servers_of(link.shard)) {
                link.search(now, self.next_request);
            }
        }
    }

    pub(super) fn has_address(&self, server: NodeId) -> bool {
        self.roster.has_server(server)
    }

    /// The links to the founding shards. Only these issue sessions to clients.
    pub(super) fn founders(&self) -> &[ShardLink] {
        &self.all[..self.map.founders().into()]
    }

    pub(super) fn is_added(&self, shard: ShardId) -> bool {
        shard.0 > self.map.founders()
    }

    /// Whether a coordinator may run transactions of `session` in `shard`. Founding shards never
    /// get sessions of an added shard, because clients look up the ids of numbered accounts only in
    /// the founding shards.
    pub(super) fn may_use(&self, shard: ShardId, session: Session) -> bool {
        self.is_added(shard) || !self.is_added(session.shard())
    }

    pub(super) fn into_lazy(self) -> ShardLinks {
        ShardLinks { is_lazy: true, ..self }
    }

    pub(super) fn is_lazy(&self) -> bool {
        self.is_lazy
    }

    pub(super) fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (1..=self.all.len() as u16).map(ShardId)
    }

    /// The owners of the buckets, as far as the shards have reported them (G6).
    pub(super) fn map(&self) -> &BucketMap {
        &self.map
    }

    /// Adds the cuts (splits) that a shard has reported to the bucket map. Returns whether any of
    /// them is new.
    pub(super) fn add_cuts(&mut self, cuts: &[Cut]) -> bool {
        if !self.map.learn(cuts) {
            return false;
        }
        for shard in self.map.owners() {
            self.extend_to(shard, Time::default());
            let link = &mut self.all[shard.index()];
            if !std::mem::replace(&mut link.is_owner, true) && link.leader().is_none() {
                // The cluster may have been stopped while it had no buckets, so the search for its
                // leader starts over.
                link.servers.reach = ShardReach::Searching;
                link.was_idle = true;
            }
        }
        self.has_new_cuts = true;
        true
    }

    /// Whether a cut was added since the last call.
    pub(super) fn take_new_cuts(&mut self) -> bool {
        std::mem::take(&mut self.has_new_cuts)
    }

    /// The index of the link to a server's shard.
    pub(super) fn index_of(&self, server: NodeId) -> usize {
        self.roster.shard_of(server).index()
    }

    pub(super) fn of_server(&mut self, server: NodeId) -> &mut ShardLink {
        &mut self.all[self.roster.shard_of(server).index()]
    }

    /// Whether a shard is known to have no majority.
    pub(super) fn lacks_quorum(&self, shard: ShardId) -> bool {
        self.all[shard.index()].servers.reach == ShardReach::NoQuorum
    }

    /// Whether all of `shards` are reported to have a live majority, so that no wait for their
    /// answers times out.
    pub(super) fn are_reported_live(&self, shards: &[ShardId]) -> bool {
        shards.iter().all(|shard| self.all[shard.index()].servers.is_reported_live)
    }

    /// Returns the reason why one of `shards` cannot take new work at present, if there is one.
    pub(super) fn obstacle(&self, now: Time, shards: &[ShardId]) -> Option<Reason> {
        if shards.iter().any(|shard| self.lacks_quorum(*shard)) {
            return Some(Reason::NoQuorum);
        }
        shards.iter().any(|shard| self.all[shard.index()].full_until > now).then_some(Reason::StorageFull)
    }

    /// The number of connections to servers that have been lost.
    pub(super) fn lost_connections(&self) -> u64 {
        self.all.iter().map(|link| link.lost_connections).sum()
    }

    /// Allocates the number for a request.
    pub(super) fn take_request_number(&mut self) -> u64 {
        self.next_request += 1;
        self.next_request - 1
    }

    /// Starts a search for the leader of the shard of link `index`. Answers to earlier requests are
    /// ignored for the search.
    pub(super) fn search(&mut self, now: Time, index: usize) {
        self.all[index].search(now, self.next_request);
    }

    /// Starts a search for the leader of `shard` if no leader is known, the link has no tasks, and
    /// it was idle or its last search found no majority.
    pub(super) fn search_if_idle(&mut self, now: Time, shard: ShardId) {
        let link = &self.all[shard.index()];
        // A search in progress continues, no matter how many operations need the leader.
        let has_ended = link.was_idle || link.servers.reach == ShardReach::NoQuorum;
        if has_ended && link.tasks().is_empty() && link.leader().is_none() {
            self.search(now, shard.index());
        }
    }

    /// Keeps probing the shards without a majority while operations wait in pipelines. Otherwise
    /// each of these operations would start its own search, one after the other (Q2).
    pub(super) fn watch_outages(&mut self, pipelines_wait: impl FnOnce() -> bool) {
        self.watches_outages =
            self.all.iter().any(|link| link.is_owner && self.lacks_quorum(link.shard)) && pipelines_wait();
    }

    /// Whether `shard` has no majority, and has been probed continuously since it lost it.
    pub(super) fn is_watched(&self, shard: ShardId) -> bool {
        self.watches_outages && self.lacks_quorum(shard) && !self.all[shard.index()].was_idle
    }

    /// Like [`ShardLinks::search_if_idle`], unless the shard [is watched](Self::is_watched). Use it
    /// for an operation that is refused if the shard has no majority.
    pub(super) fn search_unless_watched(&mut self, now: Time, shard: ShardId) {
        if !self.is_watched(shard) {
            self.search_if_idle(now, shard);
        }
    }

    pub(super) fn add_task(&mut self, shard: ShardId, kind: TaskKind) {
        self.all[shard.index()].add(self.next_task, kind);
        self.next_task += 1;
    }

    /// Adds a task, and starts a search for the shard's leader if the link was idle.
    pub(super) fn add_task_and_search(&mut self, now: Time, shard: ShardId, kind: TaskKind) {
        self.search_if_idle(now, shard);
        self.add_task(shard, kind);
    }

    /// Removes the tasks that `should_remove` selects, at all shards.
    pub(super) fn cancel(&mut self, should_remove: impl Fn(TaskKind) -> bool) {
        for link in &mut self.all {
            link.remove_all(&should_remove);
        }
    }

    /// Adds the task for a read. Returns `false`, and adds nothing, if the shard is known to have
    /// no majority. A lazy coordinator searches for the leader again instead, if the shard has no
    /// other task and is not watched.
    pub(super) fn add_read(&mut self, now: Time, tag: u64, shard: ShardId, read_kind: ReadKind) -> bool {
        if self.is_lazy() && self.all[shard.index()].tasks().is_empty() && !self.is_watched(shard) {
            self.search_if_idle(now, shard);
        } else if self.lacks_quorum(shard) {
            return false;
        }
        self.add_task(shard, TaskKind::Read { tag, question: read_kind });
        true
    }

    /// Whether the search for the leader of any shard is in progress.
    pub(super) fn is_searching(&self) -> bool {
        self.all.iter().any(|link| link.servers.reach == ShardReach::Searching)
    }

    /// Whether a founding shard may have issued the session.
    pub(super) fn may_have_issued(&self, session: Session) -> bool {
        (1..=self.map.founders()).contains(&session.shard().0) && session.number() > 0
    }
}
