//! The coordinator: everything that clients need around [two-phase commit](crate::two_phase).
//!
//! ```text
//! operations ─► front ── groups ──► driver ── requests ──► the leaders of the shards
//!    answers ◄─       ◄─ decisions ─        ◄─ responses ─
//! ```
//!
//! The *driver* runs the commit machine over the `links` to the shards. It finds the leaders, and
//! sends each *task* until it is answered. The links use none of the parts below. A server's
//! [`Recoverer`] is a driver with little else.
//!
//! The *front* turns operations into groups, and decisions into answers. It connects these parts,
//! each of which owns its state:
//!
//! | part | job |
//! |---|---|
//! | `order` | keeps the order among the operations of one client |
//! | `admission` | keeps operations until their shards are ready for them |
//! | `sessions` | provides the ids of transactions |
//! | `retry` | gives another attempt to a transaction that met locks |
//! | `refusals` | records a refusal under its key before the client hears it |
//! | `reads` | runs the operations that change nothing |
//!
//! They access a transaction through the traits in `transaction.rs`. The folders `numbered` and
//! `named` implement these, and route the two kinds of accounts to their shards.
//!
//! [`Coordinator`] is a pure state machine. It runs in the coordinator thread, in the simulator,
//! and in the gateway of every server. It learns from the servers themselves whether a shard has a
//! majority; an operator's reports only shorten or prolong the search for leaders.

mod admission;
mod driver;
mod front;
mod io;
mod kinds;
mod links;
pub mod message;
pub(crate) mod named;
pub(crate) mod numbered;
mod order;
mod payload;
mod reads;
mod recoverer;
mod refusals;
mod retry;
pub(crate) mod sessions;
#[cfg(test)]
mod tests;
mod transaction;
mod trouble;

use smol_str::SmolStr;

use crate::bank::command::{EncodedRequest, TxnRange};
use crate::base::config::{AccountMap, BucketMap, ClusterTimeouts, Cut, Limits, Roster, Timeouts, Topology};
use crate::base::types::{NodeId, Reason, Session, Time, Transfer};
pub(crate) use crate::calls::ShardReach;
pub use crate::calls::numbered::NumberedRequest;
pub use crate::calls::op::Op;
pub use crate::calls::outcome::{ControlOutcome, Found, Outcome, ReadOutcome, Unserved, WriteOutcome};
pub use crate::two_phase::CommitEvent;
use driver::Driver;
use front::Front;
pub(crate) use io::OpAnswer;
pub use io::{CoordinatorEvent, Input, LinkEvent, Output, PipelineId, PipelineMode, Retries};
pub(crate) use links::clock::ClockAges;
pub use message::Detail;
pub(crate) use order::PipelinePosition;
pub(crate) use recoverer::{Recoverer, RecoveryInput};
pub(crate) use sessions::clients::TOUCHES_PER_IDLE_TIMEOUT;
pub(crate) use trouble::ClusterTrouble;

/// Executes the operations of clients.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Coordinator {
    front: Front,
    driver: Driver,
}

impl Coordinator {
    /// Creates a coordinator that searches for the leaders of the shards even while it has no work.
    /// It opens its own session through the log of one of the shards. `map` has the shards of the
    /// numbered accounts, which a reshard may have changed (B6).
    pub fn new(topology: Topology, map: AccountMap, timeouts: Timeouts, now: Time) -> Coordinator {
        Coordinator { front: Front::default(), driver: Driver::new(topology, map, timeouts, now) }
    }

    /// Creates the coordinator that a server hosts for its own clients. While it has no clients, it
    /// sends nothing to other servers.
    pub(crate) fn hosted(topology: Topology, map: AccountMap, timeouts: Timeouts, now: Time) -> Coordinator {
        Coordinator { front: Front::default(), driver: Driver::lazy(topology, map, timeouts, now) }
    }

    /// Declares that no numbered accounts are added while this coordinator runs. It can then reject
    /// an unknown account even if the account's shard has no majority.
    pub(crate) fn with_fixed_accounts(self) -> Coordinator {
        Coordinator { front: self.front.with_fixed_accounts(), ..self }
    }

    /// Lets refusals use up their keys (L15), and lets the reservations of numbered accounts state
    /// their TTL (L16). Set files and the prompt do without both.
    pub fn with_final_refusals(mut self) -> Coordinator {
        self.front.has_final_refusals = true;
        self
    }

    /// Declares that the servers are threads of this process. A lost connection is then no sign
    /// that this coordinator has slept while their time went on.
    pub(crate) fn with_servers_in_process(mut self) -> Coordinator {
        for link in self.driver.links.iter_mut() {
            link.is_in_process = true;
        }
        self
    }

    /// Adds the clusters that were added after the bank was created. Call this before the first
    /// step.
    pub fn with_roster(self, roster: Roster, now: Time) -> Coordinator {
        Coordinator { driver: self.driver.with_roster(roster, now), ..self }
    }

    /// Replaces the default limits.
    pub fn with_limits(mut self, limits: Limits) -> Coordinator {
        self.driver.limits = limits;
        self
    }

    pub(crate) fn timeouts(&self) -> Timeouts {
        *self.driver.timeouts.usual()
    }

    /// Changes the timeouts, which the hosting server stretches while disks are slow (P6).
    pub(crate) fn set_timeouts(&mut self, timeouts: &ClusterTimeouts) {
        self.driver.set_timeouts(timeouts);
    }

    /// Handles one input, and appends the resulting requests, answers and events to `out`.
    pub fn step(&mut self, now: Time, input: Input, out: &mut Output) {
        let Coordinator { front, driver } = self;
        driver.dormant &=
            matches!(input, Input::TurnEnd | Input::Link(_) | Input::Hint(_) | Input::Lineups(_));
        let earlier_answers = out.answers.len();
        match input {
            Input::Enqueue { pipeline, tag, op } => front.enqueue(now, pipeline, tag, op, driver, out),
            Input::Submit { tag, op } => front.submit_alone(now, tag, op, driver, out),
            Input::Link(event) => driver.on_link_event(now, event, front, out),
            Input::GiveUp(tags) => front.give_up_overdue(now, &tags, driver, out),
            // The server may have retired, or joined without this coordinator's knowledge.
            Input::Hint(server) | Input::AssumeLeader(server) if !driver.links.has_address(server) => {}
            Input::Hint(server) => driver.links.of_server(server).servers.hint = server,
            Input::Lineups(lineups) => driver.links.learn(now, &lineups),
            Input::Absent(all) => {
                for link in driver.links.iter_mut() {
                    link.servers.note_absent(&all);
                }
            }
            Input::CutOff(all) => {
                for link in driver.links.iter_mut() {
                    link.servers.note_cut_off(&all);
                }
            }
            Input::LiveShards(live) => {
                for link in driver.links.iter_mut() {
                    link.servers.is_reported_live = live.contains(&link.shard);
                }
            }
            Input::Claim(session) => front.claim(now, session, driver, out),
            Input::OpenSession => front.open_session(now, driver),
            Input::AssumeLeader(server) => driver.links.of_server(server).servers.assume_leader(server),
            Input::EndAssumptions => driver.end_assumptions(now, front, out),
            Input::TurnEnd if driver.dormant => {}
            Input::TurnEnd => front.end_turn(now, driver, out),
        }
        front.answered(&mut out.answers[earlier_answers..]);
    }

    /// Performs the [step](Coordinator::step) for an [`Op::Transfer`] without building an
    /// [`Input`].
    #[inline(always)]
    pub(crate) fn submit_transfer(&mut self, now: Time, tag: u64, transfer: Transfer, out: &mut Output) {
        self.driver.dormant = false;
        let earlier_answers = out.answers.len();
        self.front.submit_transfer(now, tag, transfer, &mut self.driver, out);
        self.front.answered(&mut out.answers[earlier_answers..]);
    }

    /// Like [`Coordinator::submit_transfer`], for an [`Op::Ledger`].
    #[inline(always)]
    pub(crate) fn submit_request(
        &mut self,
        now: Time,
        tag: u64,
        request: EncodedRequest,
        user: SmolStr,
        out: &mut Output,
    ) {
        self.driver.dormant = false;
        let earlier_answers = out.answers.len();
        self.front.submit_request(now, tag, request, user, &mut self.driver, out);
        self.front.answered(&mut out.answers[earlier_answers..]);
    }

    /// The time at which this coordinator needs a turn even if no input arrives.
    pub fn next_deadline(&self) -> Option<Time> {
        if self.driver.dormant {
            return None;
        }
        self.driver.next_deadline(&self.front).into_iter().chain(self.front.next_deadline(&self.driver)).min()
    }

    /// The session of this coordinator, once it is open.
    pub fn session(&self) -> Option<Session> {
        self.front.session()
    }

    /// Whether a shard still owes a vote, or has yet to confirm an outcome.
    pub(crate) fn has_unfinished(&self) -> bool {
        self.driver.machine.groups().len() > 0
    }

    pub(crate) fn account_map(&self) -> &AccountMap {
        &self.driver.account_map
    }

    /// The map from buckets to their owning shards, as far as this coordinator knows it.
    pub(crate) fn map(&self) -> &BucketMap {
        self.driver.links.map()
    }

    /// Adds cuts that the hosting server's shard knows to the bucket map.
    pub(crate) fn add_cuts(&mut self, cuts: &[Cut]) {
        self.driver.links.add_cuts(cuts);
    }

    /// Returns the reason why a shard cannot execute `op` at present, if the coordinator knows one.
    pub(crate) fn obstacle_for(&self, now: Time, op: &Op) -> Option<Reason> {
        let shards = kinds::shards_of(op, &self.driver.account_map, self.map());
        self.driver.links.obstacle(now, &shards)
    }

    /// Returns the tags of the operations that have the ids in `range`, in order, if these belong
    /// to a group in progress.
    pub(crate) fn tags_of(&self, range: TxnRange) -> Option<&[u64]> {
        let Driver { machine, links, .. } = &self.driver;
        links.shards().find_map(|shard| {
            let group = &machine[machine.marks().group_at(shard, range.id(range.first))?];
            let start = (range.first - group.range.first) as usize;
            group.payload.tags.get(start..start + range.count as usize)
        })
    }

    /// Returns the tag of the read operation that the request with the number `request` to `server`
    /// belongs to.
    pub(crate) fn reader_of(&self, server: NodeId, request: u64) -> Option<u64> {
        let link = &self.driver.links[self.driver.links.index_of(server)];
        Some(link.read_of(link.sent_read(request)?)?.tag)
    }

    /// The number of retries after a backoff that this coordinator has made.
    pub(crate) fn retry_count(&self) -> u64 {
        self.front.retrier().count()
    }

    /// Whether at least `count` transactions are waiting in the backoff between two attempts.
    pub(crate) fn has_backing_off(&self, now: Time, count: usize) -> bool {
        self.front.retrier().has_backing_off(now, count)
    }

    /// The number of operations that wait in their pipelines.
    pub(crate) fn waiting_in_pipelines(&self) -> usize {
        self.front.pipelines.0.waiting()
    }

    /// Whether the operation `tag` has unanswered predecessors in its pipeline.
    pub(crate) fn has_unanswered_predecessors(&self, tag: u64) -> bool {
        self.front.pipelines.0.has_unanswered_predecessors(tag)
    }

    /// Reserves a position in a pipeline for a read of several steps, which the caller submits
    /// after the earlier operations. Later operations do not overtake the read until
    /// [`Coordinator::release`] is called.
    pub(crate) fn reserve(&mut self, pipeline: PipelineId, op: &Op) -> PipelinePosition {
        self.front.pipelines.0.reserve(pipeline, op)
    }

    /// Releases a reserved position, so that later operations of its pipeline may start.
    pub(crate) fn release(&mut self, position: PipelinePosition) {
        self.driver.dormant = false;
        self.front.pipelines.0.release(position);
    }
}
