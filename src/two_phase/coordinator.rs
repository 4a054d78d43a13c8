//! The coordinator's state, and its single entry point, [`Coordinator::step`].

use crate::bank::client_id_window;
use crate::bank::command::TxnRange;
use crate::base::config::rules::Feature;
use crate::base::config::{BucketMap, Cut, Limits, Placement, Roster, Timeouts, Topology};
use crate::base::types::{Incidental, NodeId, Session, ShardId, Time};
use crate::two_phase::admission::level_gate;
use crate::two_phase::admission::queue::{AdmissionQueue, ValidOp};
use crate::two_phase::admission::readiness::TxnReadiness;
use crate::two_phase::groups::TxnGroups;
use crate::two_phase::io::{Input, Output, PipelineId};
use crate::two_phase::links::ShardLinks;
use crate::two_phase::links::link::{ShardLink, TaskKind};
use crate::two_phase::numbered::account_discovery::KnownAccounts;
use crate::two_phase::op::Op;
use crate::two_phase::order::{DeferredOp, PipelinePosition, Pipelines};
use crate::two_phase::reads::PendingReads;
use crate::two_phase::reads::waiters::Waiters;
use crate::two_phase::recovery::{InDoubtTxn, Recoveries};
use crate::two_phase::retry::Retrier;
use crate::two_phase::sessions::clients::ClientSessions;
use crate::two_phase::sessions::expiry::{Retirement, Retirements};
use crate::two_phase::sessions::own::OwnSession;

/// Drives transactions across shards. [`crate::two_phase`] describes the path of a transfer
/// through it.
///
/// Each part owns its state, and borrows the other parts that it needs for one call. The
/// coordinator routes inputs to the parts and fixes the order of their steps.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Coordinator {
    pub(super) topology: Topology,
    pub(super) placement: Placement,
    pub(super) timeouts: Timeouts,
    pub(super) limits: Limits,
    /// Whether nothing is in progress, so that a turn without input has nothing to do. The flag
    /// could be computed from the other fields, but that visits every link. In a large bank, a
    /// server that did so in each turn would spend most of its time on it.
    pub(super) dormant: bool,
    /// Whether the added clusters are being asked for cuts (splits of shards), because the owner of
    /// a bucket cannot be reached and may have given it to a child.
    pub(super) seeks_children: bool,
    pub(super) links: ShardLinks,
    pub(super) groups: TxnGroups,
    pub(super) session: OwnSession,
    pub(super) client_sessions: ClientSessions,
    /// `Incidental` excludes the pipelines from the model checker's comparison of states, because
    /// it submits none.
    pub(super) pipelines: Incidental<Pipelines>,
    pub(super) admission: AdmissionQueue,
    pub(super) accounts: KnownAccounts,
    pub(super) retrier: Retrier,
    pub(super) reads: PendingReads,
    pub(super) waiters: Waiters,
    pub(super) recoveries: Recoveries,
    pub(super) retirements: Retirements,
}

impl Coordinator {
    /// Creates a coordinator that searches for the leaders of the shards even while it has no work.
    /// It opens its own session through the log of one of the shards.
    pub fn new(topology: Topology, timeouts: Timeouts, now: Time) -> Coordinator {
        Coordinator {
            topology,
            placement: topology.placement(),
            timeouts,
            limits: Limits::default(),
            dormant: false,
            seeks_children: false,
            links: ShardLinks::new(topology.roster(), topology.placement().founding_map(), now),
            groups: TxnGroups::default(),
            session: OwnSession::new(),
            client_sessions: ClientSessions::default(),
            pipelines: Incidental::default(),
            admission: AdmissionQueue::default(),
            accounts: KnownAccounts::default(),
            retrier: Retrier::default(),
            reads: PendingReads::default(),
            waiters: Waiters::default(),
            recoveries: Recoveries::default(),
            retirements: Retirements::default(),
        }
    }

    /// Creates a server's recoverer, which only finishes the transactions of other coordinators.
    pub(crate) fn recoverer(topology: Topology, timeouts: Timeouts, now: Time) -> Coordinator {
        Coordinator { session: OwnSession::for_recoverer(), ..Coordinator::hosted(topology, timeouts, now) }
    }

    /// Creates the coordinator that a server hosts for its own clients. While it has no clients, it
    /// sends nothing to other servers.
    pub(crate) fn hosted(topology: Topology, timeouts: Timeouts, now: Time) -> Coordinator {
        let eager = Coordinator::new(topology, timeouts, now);
        Coordinator { links: eager.links.into_lazy(), dormant: true, ..eager }
    }

    /// Declares that no numbered accounts are added while this coordinator runs. It can then reject
    /// an unknown account even if the account's shard has no majority.
    pub(crate) fn with_fixed_accounts(self) -> Coordinator {
        Coordinator { accounts: KnownAccounts::fixed(), ..self }
    }

    /// Adds the clusters that were added after the bank was created. Call this before the first
    /// step.
    pub fn with_roster(self, roster: Roster, now: Time) -> Coordinator {
        let links = ShardLinks::new(roster, self.placement.founding_map(), now);
        Coordinator { links: if self.links.is_lazy() { links.into_lazy() } else { links }, ..self }
    }

    /// Replaces the default limits.
    pub fn with_limits(self, limits: Limits) -> Coordinator {
        Coordinator { limits, ..self }
    }

    /// The session of this coordinator, once it is open.
    pub fn session(&self) -> Option<Session> {
        self.session.current()
    }

    /// The map from buckets to their owning shards, as far as this coordinator knows it.
    pub(crate) fn map(&self) -> &BucketMap {
        self.links.map()
    }

    /// Adds cuts that the hosting server's shard knows to the bucket map.
    pub(crate) fn add_cuts(&mut self, cuts: &[Cut]) {
        self.links.add_cuts(cuts);
    }

    /// Returns the tags of the operations that have the ids in `range`, in order, if these belong
    /// to a group in progress.
    pub(crate) fn tags_of(&self, range: TxnRange) -> Option<&[u64]> {
        self.links.iter().find_map(|link| {
            let mut groups = link.unfinished.range((range.session, 0)..=(range.session, range.first));
            let group = self.groups.get(groups.next_back()?.1)?;
            let start = (range.first - group.range.first) as usize;
            group.tags.get(start..start + range.count as usize)
        })
    }

    /// Returns the tag of the read operation that the request with the number `request` to `server`
    /// belongs to.
    pub(crate) fn reader_of(&self, server: NodeId, request: u64) -> Option<u64> {
        let link = &self.links[self.links.index_of(server)];
        let tasks = link.sent_reads.get(&request)?.tasks.iter();
        tasks.filter_map(|id| link.tasks.get(id)).find_map(|task| match task.kind {
            TaskKind::Read { tag, .. } => Some(tag),
            _ => None,
        })
    }

    /// Whether every founding shard other than `except` is known to support `feature`.
    pub(crate) fn other_founders_have(&self, except: ShardId, feature: Feature) -> bool {
        self.links.founders().iter().all(|link| link.shard == except || link.level.has(feature))
    }

    /// An upper bound for the bytes that all session expiries in progress may still send to any one
    /// shard.
    pub(crate) fn retiring_bytes(&self) -> u64 {
        self.retirements.bytes()
    }

    /// The number of retries after a backoff that this coordinator has made.
    pub(crate) fn retry_count(&self) -> u64 {
        self.retrier.count()
    }

    /// Whether at least `count` transactions are waiting in the backoff between two attempts.
    pub(crate) fn has_backing_off(&self, now: Time, count: usize) -> bool {
        self.retrier.has_backing_off(now, count)
    }

    /// The number of operations that wait in their pipelines.
    pub(crate) fn waiting_in_pipelines(&self) -> usize {
        self.pipelines.0.waiting()
    }

    /// Whether the operation `tag` has unanswered predecessors in its pipeline.
    pub(crate) fn has_unanswered_predecessors(&self, tag: u64) -> bool {
        self.pipelines.0.has_unanswered_predecessors(tag)
    }

    /// Reserves a position in a pipeline for a read of several steps, which the caller submits
    /// after the earlier operations. Later operations do not overtake the read until
    /// [`Coordinator::release`] is called.
    pub(crate) fn reserve(&mut self, pipeline: PipelineId, op: &Op) -> PipelinePosition {
        self.pipelines.0.reserve(pipeline, op)
    }

    /// Stops the pipeline of a reserved position: its operations that have not started are skipped.
    pub(crate) fn stop_pipeline(&mut self, position: PipelinePosition) {
        self.pipelines.0.stop(position);
    }

    /// Releases a reserved position, so that later operations of its pipeline may start.
    pub(crate) fn release(&mut self, position: PipelinePosition) {
        self.dormant = false;
        self.pipelines.0.release(position);
    }

    /// The highest sequence number that a client may choose in a session.
    pub(crate) fn max_client_seq(&self) -> u64 {
        client_id_window(self.limits.session_window)
    }

    /// Whether a shard of this bank may have issued the session.
    pub(super) fn may_have_issued(&self, session: Session) -> bool {
        self.topology.roster().has_shard(session.shard()) && session.number() > 0
    }

    /// The time at which this coordinator needs a turn even if no input arrives.
    pub fn next_deadline(&self) -> Option<Time> {
        if self.dormant {
            return None;
        }
        if self.pipelines.0.has_unblocked() {
            return Some(Time::default());
        }
        let links = self.links.iter().filter_map(|link| link.next_deadline(self.is_idle(link)));
        let session = if self.admission.wants_session() {
            self.session.next_deadline(&self.links, self.timeouts.read())
        } else {
            None
        };
        links.chain(session).chain(self.admission.next_deadline(&self.links, &self.timeouts)).min()
    }

    /// Whether no client waits for anything that the shard of `link` could answer.
    pub(super) fn is_idle(&self, link: &ShardLink) -> bool {
        if !link.is_owner {
            return link.tasks.is_empty() && !self.seeks_children && !self.waiters.need_leaders();
        }
        self.links.is_lazy()
            && link.tasks.is_empty()
            && !self.links.is_watched(link.shard)
            && !self.admission.has_waiting()
            && !self.waiters.need_leaders()
    }

    /// Handles one input, and appends the resulting requests, answers and events to `out`.
    pub fn step(&mut self, now: Time, input: Input, out: &mut Output) {
        self.dormant &=
            matches!(input, Input::TurnEnd | Input::Connected(_) | Input::Disconnected(_) | Input::Hint(_));
        let earlier_answers = out.answers.len();
        match input {
            Input::Enqueue { pipeline, tag, op } => self.enqueue(now, pipeline, tag, op, out),
            Input::Submit { tag, op } => self.submit_alone(now, tag, op, out),
            Input::Response { from, response } => self.on_response(now, from, response, out),
            Input::Connected(server) => self.links.of_server(server).set_connected(server, true),
            Input::Disconnected(server) => self.on_disconnected(now, server, out),
            Input::Unsent { to, request } => self.on_unsent(now, to, request, out),
            Input::GiveUp(tags) => self.give_up_overdue(now, &tags, out),
            Input::Hint(server) => self.links.of_server(server).servers.hint = server,
            Input::Absent(all) => {
                for link in self.links.iter_mut() {
                    link.servers.note_absent(&all);
                }
            }
            Input::Claim(session) => {
                self.client_sessions.touch_again(now, session, &mut self.admission, &mut self.links, out)
            }
            Input::Recover { id, fingerprint, participants, home } => {
                let txn = InDoubtTxn { id, fingerprint, participants, home };
                self.recoveries.begin(now, txn, self.limits.recoveries, &mut self.groups, &mut self.links);
            }
            Input::Retire { session, live, expired, clusters } => {
                // If too many expiries are in progress, the leader requests this one again later.
                if self.retirements.len() < self.limits.recoveries {
                    let retirement = Retirement::new(live, expired, clusters);
                    self.retirements.begin(now, session, retirement, &mut self.links, out);
                }
                // G11: the expiry may be waiting for a shard that has been upgraded since.
                if self.links.is_added(session.shard()) {
                    for shard in self.links.shards() {
                        level_gate::ask_for_level(
                            now,
                            shard,
                            Feature::AddedIssuers,
                            &mut self.links,
                            &self.timeouts,
                            out,
                        );
                    }
                }
            }
            Input::Abandon => {
                self.recoveries.abandon_all(&mut self.groups, &mut self.links, out);
                self.retirements.abandon_all(&mut self.links, out);
            }
            Input::TurnEnd if self.dormant => {}
            Input::TurnEnd => self.turn_end(now, out),
        }
        self.retrier.answered(&mut out.answers[earlier_answers..]);
        self.pipelines.0.answered(&out.answers[earlier_answers..]);
    }

    /// Submits the operations in the pipelines whose predecessors are all answered.
    pub(super) fn start_unblocked(&mut self, now: Time, out: &mut Output) {
        while let Some((tag, deferred)) = self.pipelines.0.next_unblocked(out) {
            match deferred {
                DeferredOp::Op(op) => self.submit(now, tag, op, out),
                DeferredOp::Txn(mut txn) => {
                    txn.resume();
                    self.check_accounts_exist(now, tag, ValidOp::Txn(txn), out);
                }
            }
        }
    }

    /// Starts the search for the leaders of `participants`, if this coordinator searches only on
    /// demand.
    pub(super) fn find_leaders(&mut self, now: Time, participants: &[ShardId]) {
        if self.links.is_lazy() {
            // Without a session, search all founding shards. The first one that answers opens the
            // session.
            let opens = self.session().is_none() && !self.admission.has_waiting();
            let founders = self.topology.roster();
            let all = self
                .links
                .shards()
                .filter(|shard| opens && founders.has_shard(*shard) || participants.contains(shard));
            for shard in all {
                self.links.search_unless_watched(now, shard);
            }
        }
    }
}
