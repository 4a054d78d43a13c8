//! The coordinator's state, and its single entry point.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::config::{Limits, Timeouts, Topology};
use crate::protocol::bank::command::Range;
use crate::protocol::bank::validate;
use crate::protocol::txn::batch::{Participants, TransferQueue};
use crate::protocol::txn::bundles::WaitingBundle;
use crate::protocol::txn::group::Group;
use crate::protocol::txn::io::{Answer, Input, Op, Outcome, Output};
use crate::protocol::txn::link::{Question, ShardLink, TaskId, TaskKind};
use crate::protocol::txn::named::Lookup;
use crate::protocol::txn::newcomers::KnownAccounts;
use crate::protocol::txn::newer_reads::NewerRead;
use crate::protocol::txn::repetition::Repetitions;
use crate::protocol::txn::retire::Retirement;
use crate::protocol::txn::servers::Reach;
use crate::protocol::txn::sessions::SessionPool;
use crate::types::{AccountId, NodeId, Reason, Session, ShardId, Time, TxnId};

/// Drives transactions across shards. [`crate::protocol::txn`] describes the path of a transfer
/// through it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Coordinator {
    pub(super) topology: Topology,
    pub(super) timeouts: Timeouts,
    pub(super) limits: Limits,
    pub(super) sessions: SessionPool,
    /// This coordinator looks for the leader of a shard only while it has a task for that shard.
    pub(super) lazy: bool,
    /// Whether nothing is under way, so that a turn without input has nothing to do. The other
    /// fields determine this flag, but computing it takes a look at every link. In a large bank, a
    /// server would spend most of its time on that if it did so in each turn.
    pub(super) dormant: bool,
    /// By index of the shard.
    pub(super) links: Vec<ShardLink>,
    pub(super) groups: BTreeMap<u64, Group>,
    /// Valid transfers that have no sequence number yet.
    pub(super) waiting: BTreeMap<Participants, TransferQueue>,
    /// The same for transactions of several transfers.
    pub(super) bundles: Vec<WaitingBundle>,
    pub(super) newer_reads: Vec<NewerRead>,
    pub(super) accounts: KnownAccounts,
    pub(super) repetitions: Repetitions,
    /// The tags of unanswered [`Op::Confirm`] and [`Op::Settle`].
    pub(super) confirms: Vec<u64>,
    pub(super) settles: Vec<u64>,
    /// Questions about ids, by tag.
    pub(super) lookups: BTreeMap<u64, Lookup>,
    /// Transactions of other coordinators that this one finishes, with their groups (T4).
    pub(super) recovering: BTreeMap<TxnId, u64>,
    /// Sessions that this coordinator lets expire (T7).
    pub(super) retiring: BTreeMap<Session, Retirement>,
    /// When each unanswered read was first sent, by tag.
    pub(super) first_sent: BTreeMap<u64, Time>,
    next_group: u64,
    next_task: TaskId,
    pub(super) next_request: u64,
}

impl Coordinator {
    /// A client's coordinator. It opens a session of its own through the log of some shard.
    pub fn new(topology: Topology, timeouts: Timeouts, now: Time) -> Coordinator {
        let links = topology.shards().map(|s| ShardLink::new(s, topology.servers_of(s), now)).collect();
        Coordinator {
            topology,
            timeouts,
            limits: Limits::default(),
            sessions: SessionPool::new(),
            lazy: false,
            dormant: false,
            links,
            groups: BTreeMap::new(),
            waiting: BTreeMap::new(),
            bundles: Vec::new(),
            newer_reads: Vec::new(),
            accounts: KnownAccounts::new(),
            repetitions: Repetitions::default(),
            confirms: Vec::new(),
            settles: Vec::new(),
            lookups: BTreeMap::new(),
            recovering: BTreeMap::new(),
            retiring: BTreeMap::new(),
            first_sent: BTreeMap::new(),
            next_group: 1,
            next_task: 1,
            next_request: 1,
        }
    }

    /// The coordinator inside a server that only finishes the transactions of others.
    pub fn recoverer(topology: Topology, timeouts: Timeouts, now: Time) -> Coordinator {
        let sessions = SessionPool::for_recoverer();
        Coordinator { sessions, ..Coordinator::hosted(topology, timeouts, now) }
    }

    /// The coordinator that a server hosts for its own clients. Without clients it sends nothing to
    /// other servers.
    pub fn hosted(topology: Topology, timeouts: Timeouts, now: Time) -> Coordinator {
        Coordinator { lazy: true, dormant: true, ..Coordinator::new(topology, timeouts, now) }
    }

    /// Reports each session that it opens for a client as used at once. Where room is needed,
    /// unused sessions expire first, and these clients may take long before they use theirs.
    pub fn claiming(self) -> Coordinator {
        Coordinator { sessions: self.sessions.claiming(), ..self }
    }

    /// Nobody lets this bank grow while the coordinator runs, so an account that it does not know
    /// is unknown to a shard without a majority, too.
    pub fn alone(mut self) -> Coordinator {
        self.accounts.may_grow = false;
        self
    }

    /// Replaces the default limits.
    pub fn with_limits(self, limits: Limits) -> Coordinator {
        Coordinator { limits, ..self }
    }

    /// The session of this coordinator, once it is open.
    pub fn session(&self) -> Option<Session> {
        self.sessions.own()
    }

    /// The tags of the operations that have the ids of a group in progress, in order.
    pub fn tags_of(&self, range: Range) -> Option<&[u64]> {
        let first = (range.session, range.first);
        let group = self.links.iter().find_map(|link| link.unfinished.get(&first))?;
        self.groups.get(group).map(|group| &group.tags[..])
    }

    /// The tag of the operation for which this request to a server reads a balance.
    pub fn reader_of(&self, server: NodeId, request: u64) -> Option<u64> {
        let link = &self.links[self.topology.shard_of_server(server).index()];
        let tasks = link.sent_reads.get(&request)?.tasks.iter();
        tasks.filter_map(|id| link.tasks.get(id)).find_map(|task| match task.kind {
            TaskKind::Read { tag, .. } => Some(tag),
            _ => None,
        })
    }

    /// Whether all shards but one are known to have rules of this level or a higher one.
    pub fn others_have_level(&self, except: ShardId, level: u32) -> bool {
        self.links.iter().all(|link| link.shard == except || link.level >= level)
    }

    /// When this coordinator needs a turn even if nothing arrives.
    pub fn next_deadline(&self) -> Option<Time> {
        if self.dormant {
            return None;
        }
        let links = self.links.iter().filter_map(|link| link.next_deadline(self.is_idle(link)));
        let session =
            self.wants_session().then(|| self.sessions.next_deadline(self.timeouts.read())).flatten();
        let others = [
            session,
            self.repetitions.next_deadline(),
            self.next_bundle_deadline(),
            self.next_newer_read(),
            self.next_newcomer(),
        ];
        links.chain(others.into_iter().flatten()).min()
    }

    /// Whether no client waits for anything that this shard could answer.
    pub(super) fn is_idle(&self, link: &ShardLink) -> bool {
        self.lazy && link.tasks.is_empty() && !self.has_waiting() && self.confirms.is_empty()
    }

    /// The single entry point.
    pub fn step(&mut self, now: Time, input: Input, out: &mut Output) {
        self.dormant &=
            matches!(input, Input::TurnEnd | Input::Connected(_) | Input::Disconnected(_) | Input::Hint(_));
        match input {
            Input::Submit { tag, op } => self.submit(now, tag, op, out),
            Input::Response { from, response } => self.on_response(now, from, response, out),
            Input::Connected(server) => self.link_of(server).connected(server, true),
            Input::Disconnected(server) => self.on_disconnected(now, server, out),
            Input::Hint(server) => self.link_of(server).servers.hint = server,
            Input::Recover { id, name, participants, home } => {
                self.recover(now, id, name, participants, home);
            }
            Input::Retire { session, live, expired } => self.retire(now, session, live, expired, out),
            Input::Abandon => self.abandon(out),
            Input::TurnEnd if self.dormant => {}
            Input::TurnEnd => self.turn_end(now, out),
        }
        self.repetitions.answered(&mut out.answers);
    }

    pub(super) fn submit_read(
        &mut self,
        now: Time,
        tag: u64,
        account: AccountId,
        question: Question,
        out: &mut Output,
    ) {
        let Some(shard) = self.topology.home_of(account) else {
            return self.answer(tag, Outcome::Aborted(Reason::UnknownAccount), None, out);
        };
        if self.lazy && self.links[shard.index()].tasks.is_empty() {
            self.search_if_idle(now, shard);
        } else if self.links[shard.index()].servers.reach == Reach::NoQuorum {
            return self.answer(tag, Outcome::Aborted(Reason::NoQuorum), None, out);
        }
        self.add_task(shard, TaskKind::Read { tag, question });
    }

    /// Accepts an operation, or answers it at once if no shard is needed.
    pub(super) fn submit(&mut self, now: Time, tag: u64, op: Op, out: &mut Output) {
        if let Some(account) = self.newcomer(&op) {
            return self.ask_about(now, tag, op, account);
        }
        self.accept(now, tag, op, out);
    }

    /// Executes an operation without asking whether its accounts exist.
    pub(super) fn accept(&mut self, now: Time, tag: u64, op: Op, out: &mut Output) {
        match op {
            Op::Transfer(transfer) => match validate(&self.topology, &transfer) {
                Err(reason) => self.answer(tag, Outcome::Aborted(reason), None, out),
                Ok((from, to)) => {
                    let participants = Participants::new(from, to);
                    self.look_for(now, participants.shards());
                    self.waiting.entry(participants).or_default().push(tag, transfer);
                }
            },
            Op::Read(account) => self.submit_read(now, tag, account, Question::Balance(account), out),
            Op::ReadFull(account) => {
                self.submit_newer_read(now, tag, account, Question::FullBalance(account), out);
            }
            Op::Statement(account, count) => {
                self.submit_newer_read(now, tag, account, Question::Statement(account, count), out);
            }
            Op::Open => self.open_for(now, tag, out),
            Op::Named { id, transfer } => match validate(&self.topology, &transfer) {
                Err(reason) => self.answer(tag, Outcome::Aborted(reason), None, out),
                Ok((from, to)) => {
                    let participants = Participants::new(from, to).shards().to_vec();
                    self.submit_named(now, tag, id, Arc::from([transfer]), participants, out);
                }
            },
            Op::Bundle { id, transfers } => self.submit_bundle(now, tag, id, transfers, out),
            Op::Keyed { key, transfers, intent } => {
                self.submit_keyed(now, tag, key, transfers, intent, out);
            }
            Op::Lookup(id) => self.submit_lookup(now, tag, id, out),
            Op::Confirm { anew } => {
                for link in &mut self.links {
                    if anew || link.servers.reach != Reach::NoQuorum {
                        link.search(now, self.next_request);
                    }
                }
                self.confirms.push(tag);
            }
            Op::Settle => self.settles.push(tag),
        }
    }

    /// Looks for the leaders that a transaction of this coordinator needs.
    pub(super) fn look_for(&mut self, now: Time, participants: &[ShardId]) {
        if self.lazy {
            // The first shard that answers opens the session.
            let opens = self.session().is_none() && !self.has_waiting();
            let all = self.topology.shards().filter(|shard| opens || participants.contains(shard));
            all.for_each(|shard| self.search_if_idle(now, shard));
        }
    }

    /// Looks for the leader of a shard whose link was not used for a while.
    pub(super) fn search_if_idle(&mut self, now: Time, shard: ShardId) {
        let link = &mut self.links[shard.index()];
        // A search that is under way goes on, however many ask for the leader.
        let has_ended = link.was_idle || link.servers.reach == Reach::NoQuorum;
        if has_ended && link.tasks.is_empty() && link.leader().is_none() {
            link.search(now, self.next_request);
        }
    }

    pub(super) fn add_group(&mut self, group: Group) -> u64 {
        let group_id = self.next_group;
        self.next_group += 1;
        self.groups.insert(group_id, group);
        group_id
    }

    pub(super) fn add_task(&mut self, shard: ShardId, kind: TaskKind) -> TaskId {
        let id = self.next_task;
        self.next_task += 1;
        self.links[shard.index()].add(id, kind);
        id
    }

    pub(super) fn answer(&mut self, tag: u64, outcome: Outcome, first_sent: Option<Time>, out: &mut Output) {
        out.answers.push(Answer { tag, outcome, first_sent });
    }

    fn link_of(&mut self, server: NodeId) -> &mut ShardLink {
        &mut self.links[self.topology.shard_of_server(server).index()]
    }
}
