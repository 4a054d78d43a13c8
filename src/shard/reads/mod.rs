//! Queries that a leader answers without putting them into its log: balances, the history of named
//! accounts, the status of a transaction or a key, the time of the shard, and whether it leads.
//! Each query waits for a heartbeat round that starts after its arrival, and so confirms that the
//! server still leads (P5).
//!
//! A read of a locked account also waits for the outcomes of transactions (T6). A [`drain`] bounds
//! that wait for a numbered account. A named account is read at a stamp; see [`FinalReads`].

pub(crate) mod drain;
pub(crate) mod lock_barrier;

use std::collections::BTreeSet;

use crate::bank::command::{Command, ShardTime};
use crate::bank::{Bank, SlotEffects, TxnStatus};
use crate::base::config::AccountMap;
use crate::base::types::{AccountId, ClientId, Reason, ShardId, Slot, Time, TxnId, Value};
use crate::coordinator::Detail;
use crate::coordinator::message::{ServerRefusal, ShardRequest, ShardResponse};
use crate::ledger::{Account, AccountInfo, Stamp, Unread};
use crate::paxos::Replica;
use crate::shard::io::CoreSettings;
use crate::shard::jitter::Jitter;
use crate::shard::leadership::direction::is_lock_stuck;
use crate::shard::leadership::rule_upgrade::is_established;
use crate::shard::named::books::{HistoryQuery, HistoryQueryStep, TimeRaises};
use crate::shard::named::final_reads::{FinalRead, FinalReads};
use crate::shard::named::journal::JournalState;
use crate::shard::named::real_time::{Freshness, TimeNeeded};
use crate::shard::numbered::key_clock::KeyClock;
use crate::shard::numbered::key_limit::keys_in_use;
use crate::shard::proposing::admission::malformed;
use crate::shard::proposing::requests::{ProposalQueue, ResponseTarget};
use crate::shard::reads::drain::{Drain, DrainConditions, ReadAccounts};
use crate::shard::{Event, Input, Output, Shard};

/// A query that a leader answers from its state.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum LeaderQuery {
    /// Whether this server leads, for a probe.
    Leading,
    /// The time of the shard. The query waits until the time in the log has reached `logged`.
    Time {
        logged: ShardTime,
    },
    Balance {
        account: AccountId,
        detail: Detail,
    },
    /// The state of a named account. If `settled` has a stamp, the query waits until the account is
    /// settled up to that stamp (L6).
    Account {
        account: Account,
        settled: Option<Stamp>,
        range_code: u16,
        progress: FinalRead,
    },
    /// The status of a transaction in this shard.
    Status(TxnId),
    /// A query about the history of named accounts.
    Books {
        query: HistoryQuery,
        range_code: u16,
    },
    /// See [`Request::Key`].
    Key {
        key: u128,
        ends_reservation: bool,
    },
}

/// A query that waits for its heartbeat round (P5), or for the outcomes of transactions (T6).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct PendingLeaderQuery {
    requester: ResponseTarget,
    request: u64,
    query: LeaderQuery,
    /// The heartbeat round that must be confirmed. `None` until the end of the turn in which the
    /// query arrived.
    round: Option<u64>,
    /// It covers at least the last decided slot when the query arrived.
    freshness: Freshness,
    arrived: Time,
    deadline: Time,
    /// Whether [`Event::ReadWaits`] has been emitted for this query.
    is_wait_reported: bool,
}

impl LeaderQuery {
    /// Whether this query is about named accounts, and assumes a range of buckets that this shard
    /// does not have (G7).
    fn is_misrouted(&self, bank: &Bank) -> bool {
        match self {
            LeaderQuery::Account { range_code, .. } | LeaderQuery::Books { range_code, .. } => {
                !bank.ledger().has_range(*range_code)
            }
            _ => false,
        }
    }

    /// The numbered account whose balance this query reads, if any.
    fn account_to_read(&self) -> Option<AccountId> {
        match self {
            LeaderQuery::Balance { account, .. } => Some(*account),
            _ => None,
        }
    }
}

impl Input {
    /// The numbered account whose balance this input requests from a leader, if any.
    fn account_to_read(&self) -> Option<AccountId> {
        let Input::Request { request, .. } = self else { return None };
        match request {
            ShardRequest::Read { account, .. } | ShardRequest::Statement { account, .. } => Some(*account),
            _ => None,
        }
    }
}

/// The state from which queries are answered.
pub(crate) struct ReadView<'a> {
    pub bank: &'a Bank,
    pub replica: &'a Replica,
    pub key_clock: &'a KeyClock,
    pub settings: &'a CoreSettings,
    /// The wall time of this turn, if the leader knows it.
    pub wall_time: Option<u64>,
    pub is_stepping_down: bool,
}

/// One pass over the pending queries. It yields one response at a time, because a response to the
/// server's own recoverer can cause new queries.
pub(super) struct ReadPass {
    remaining: std::vec::IntoIter<PendingLeaderQuery>,
    accounts: ReadAccounts,
    may_drain: bool,
    confirmed_round: u64,
    applied: Slot,
    is_established: bool,
    /// Whether this server withholds its state, because other servers report different digests
    /// (P4).
    is_silent: bool,
}

impl ReadPass {
    pub(super) fn accounts(&self) -> &ReadAccounts {
        &self.accounts
    }

    /// Whether the state includes everything that was decided when `read` arrived, provided that
    /// its round will be confirmed.
    fn is_current_for(&self, read: &PendingLeaderQuery) -> bool {
        let Freshness { slot, time } = read.freshness;
        self.is_established && slot <= self.applied && time == TimeNeeded::Any
    }

    /// Whether `read` may be answered (P5).
    fn may_answer(&self, read: &PendingLeaderQuery) -> bool {
        let is_confirmed = read.round.is_some_and(|round| round <= self.confirmed_round);
        let is_current = is_confirmed && self.is_current_for(read);
        is_current && (read.query == LeaderQuery::Leading || !self.is_silent)
    }
}

/// The queries that wait at a leader, and the drains and time raises that end their wait.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct WaitingReads {
    pending: Vec<PendingLeaderQuery>,
    drain: Drain,
    final_reads: FinalReads,
    time_raises: TimeRaises,
}

impl WaitingReads {
    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.pending.iter().map(|read| read.deadline).chain(self.drain.next_deadline()).min()
    }

    /// Forgets a client that has disconnected.
    pub(super) fn forget(&mut self, client: ClientId) {
        self.pending.retain(|read| read.requester != ResponseTarget::Client(client));
        self.drain.forget(client);
        self.drop_unused_copies();
    }

    /// Removes all pending queries, and returns the requester and request number of each.
    pub(super) fn abandon(&mut self) -> impl Iterator<Item = (ResponseTarget, u64)> + use<> {
        self.final_reads = FinalReads::default();
        std::mem::take(&mut self.pending).into_iter().map(|read| (read.requester, read.request))
    }

    pub(super) fn has_read_of(&self, account: AccountId) -> bool {
        self.pending.iter().any(|read| read.query.account_to_read() == Some(account))
    }

    pub(super) fn drain(&self) -> &Drain {
        &self.drain
    }

    fn drop_unused_copies(&mut self) {
        self.final_reads.retain(self.pending.iter().filter_map(|read| match &read.query {
            LeaderQuery::Account { progress, .. } => Some(progress),
            _ => None,
        }));
    }

    /// Updates the waiting reads for the slot that the bank of `shard` has just applied.
    pub(super) fn applied(&mut self, shard: ShardId, bank: &Bank, value: &Value, effects: &SlotEffects) {
        self.drain.applied(bank, value, effects);
        self.final_reads.applied(shard, effects);
    }

    /// Returns `response`, the response to `blocks`, if it may be sent. If it has a vote that the
    /// drain withholds (T6), stores it and returns `None`.
    pub(super) fn pass_or_withhold<'a>(
        &mut self,
        requester: ResponseTarget,
        response: ShardResponse,
        blocks: impl Iterator<Item = Command<'a>>,
    ) -> Option<ShardResponse> {
        let has_withheld_vote = self.drain.is_active() && self.drain.withholds_any_vote(blocks);
        if has_withheld_vote {
            self.drain.withhold(requester, response);
            return None;
        }
        Some(response)
    }

    /// See [`Drain::advance`].
    pub(super) fn advance_drain(
        &mut self,
        now: Time,
        accounts: &ReadAccounts,
        bank: &Bank,
        conditions: &DrainConditions,
        jitter: &mut Jitter,
        out: &mut Output,
    ) -> Vec<(ResponseTarget, ShardResponse)> {
        self.drain.advance(now, accounts, bank, conditions, jitter, out)
    }

    /// Forgets all drains when the leadership changes. Returns the responses that were withheld.
    pub(super) fn reset_drain(&mut self) -> Vec<(ResponseTarget, ShardResponse)> {
        std::mem::take(&mut self.drain).take_withheld()
    }

    /// Returns the accounts to drain for the reads among `inputs`. The drain begins before any
    /// input is handled, because another input may decide a slot, and the reads would have to wait
    /// for the outcome of each vote that is sent then.
    pub(super) fn accounts_to_drain(&self, inputs: &[Input], bank: &Bank) -> Option<ReadAccounts> {
        if self.drain.is_active() || bank.locks().is_empty() {
            return None;
        }
        let requested = inputs.iter().filter_map(|input| input.account_to_read());
        let mut accounts: BTreeSet<AccountId> =
            requested.filter(|account| bank.is_locked(*account)).collect();
        if accounts.is_empty() {
            return None;
        }
        // Earlier reads join the drain, so that the new reads cannot starve them.
        accounts.extend(self.pending.iter().filter_map(|read| read.query.account_to_read()));
        Some(ReadAccounts { waiting: accounts, served: BTreeSet::new() })
    }

    /// Accepts a query, unless it is malformed or too many queries are waiting.
    pub(super) fn accept(
        &mut self,
        now: Time,
        requester: ResponseTarget,
        request: u64,
        query: LeaderQuery,
        freshness: Freshness,
        map: &AccountMap,
        settings: &CoreSettings,
    ) -> Result<(), ServerRefusal> {
        match query {
            // An account that does not exist yet also has a home shard, and only that shard may
            // report it as unknown (B5).
            LeaderQuery::Balance { account, .. } if map.home_of(account) != Some(settings.shard) => {
                return malformed(format!("account {account} is not in {}", settings.shard));
            }
            LeaderQuery::Account { ref account, range_code: 0, .. }
                if account
                    .home_in(&settings.topology.placement().founding_map())
                    .is_some_and(|home| home != settings.shard) =>
            {
                return malformed(format!("account {account} is not in {}", settings.shard));
            }
            LeaderQuery::Status(id) if id.session.shard().0 > settings.topology.clusters => {
                return malformed(format!("session {} belongs to no shard of this bank", id.session));
            }
            _ => {}
        }
        // Reads may wait a long time for a lock. Meanwhile the coordinator that can free the lock
        // must be able to find this leader (T6).
        let max_pending = match query {
            LeaderQuery::Leading | LeaderQuery::Time { .. } => 2 * settings.limits.waiting_reads,
            _ => settings.limits.waiting_reads,
        };
        if self.pending.len() >= max_pending {
            return Err(ServerRefusal::Busy);
        }
        let deadline = now + settings.timeouts.read();
        self.pending.push(PendingLeaderQuery {
            requester,
            request,
            query,
            round: None,
            freshness,
            arrived: now,
            deadline,
            is_wait_reported: false,
        });
        Ok(())
    }

    /// Gives the reads that are about to time out as much time as this cluster and the participants
    /// of its locks need (P6). A query of the history may have chosen an earlier deadline, and
    /// keeps it.
    fn extend_deadlines(&mut self, now: Time, bank: &Bank, settings: &CoreSettings) {
        let configured = settings.configured_timeouts.read();
        let longest = settings.cluster_timeouts.longest().read();
        let may_extend = |read: &&mut PendingLeaderQuery| {
            read.deadline <= now && (configured..longest).contains(&read.deadline.since(read.arrived))
        };
        let is_awaited = |shard| {
            shard == settings.shard
                || bank.locks().iter().any(|(_, lock)| lock.participants().contains(&shard))
        };

        let mut needed = None;
        for read in self.pending.iter_mut().filter(may_extend) {
            let needed =
                needed.get_or_insert_with(|| settings.cluster_timeouts.of_slowest(is_awaited).read());
            read.deadline = read.arrived + *needed;
        }
    }

    /// Starts one heartbeat round for all queries of this turn (P5).
    pub(super) fn begin_round(&mut self, replica: &mut Replica, out: &mut Output) {
        if replica.is_leader() && self.pending.iter().any(|read| read.round.is_none()) {
            let round = replica.begin_round(&mut out.paxos);
            for read in &mut self.pending {
                read.round.get_or_insert(round);
            }
        }
    }

    /// Times out the oldest reads that have waited for longer than a transaction should stay in
    /// doubt, so that such reads take at most half of the capacity for waiting reads (Q3).
    fn limit_stuck_reads(&mut self, now: Time, replica: &Replica, settings: &CoreSettings) {
        let excess = self.pending.len().saturating_sub(settings.limits.waiting_reads / 2);
        let confirmed = replica.confirmed_round();
        let is_stuck = |read: &&mut PendingLeaderQuery| {
            let unextended = read.deadline.min(read.arrived + settings.timeouts.read());
            read.round.is_some_and(|round| round <= confirmed)
                && unextended + settings.timeouts.in_doubt() <= now + settings.timeouts.read()
        };
        for read in self.pending.iter_mut().take(excess).filter(is_stuck) {
            read.deadline = read.deadline.min(now);
        }
    }

    /// Starts a pass over the pending queries, unless there is nothing to do. The caller must
    /// complete the pass with [`WaitingReads::next_response`].
    pub(super) fn begin_pass(
        &mut self,
        now: Time,
        bank: &Bank,
        replica: &Replica,
        settings: &CoreSettings,
        is_silent: bool,
    ) -> Option<ReadPass> {
        if self.pending.is_empty() && !self.drain.is_active() {
            return None;
        }
        self.extend_deadlines(now, bank, settings);
        self.limit_stuck_reads(now, replica, settings);
        Some(ReadPass {
            remaining: std::mem::take(&mut self.pending).into_iter(),
            accounts: ReadAccounts::default(),
            // Thousands of reads may wait for their round while nothing is locked anywhere.
            may_drain: self.drain.is_active() || !bank.locks().is_empty(),
            confirmed_round: replica.confirmed_round(),
            applied: bank.applied(),
            is_established: is_established(replica, bank),
            is_silent,
        })
    }

    /// Continues a pass up to the next response. Queries that have to wait stay pending.
    pub(super) fn next_response(
        &mut self,
        now: Time,
        pass: &mut ReadPass,
        view: &ReadView<'_>,
        journal: &mut JournalState,
        queue: &mut ProposalQueue,
        out: &mut Output,
    ) -> Option<(ResponseTarget, ShardResponse)> {
        while let Some(mut read) = pass.remaining.next() {
            if let Some(time) = read.freshness.time.advance(view) {
                self.time_raises.propose(now, time, view, queue);
            }
            if pass.is_current_for(&read) {
                self.advance_named_read(&mut read.query, view.bank);
            }
            let response = if !pass.may_answer(&read) {
                let why = ServerRefusal::NotLeader(None);
                (read.deadline <= now).then_some(ShardResponse::Refused { request: read.request, why })
            } else if read.query.is_misrouted(view.bank) {
                // In a split, coordinators find out about the cut from the parent, just before the
                // child has applied it.
                let ledger = view.bank.ledger();
                (ledger.has_buckets() || read.deadline <= now).then(|| ShardResponse::Moved {
                    request: read.request,
                    cuts: ledger.map().cuts().to_vec(),
                })
            } else if let (LeaderQuery::Books { query, .. }, ResponseTarget::Client(client)) =
                (&mut read.query, read.requester)
            {
                let timed_out = (read.deadline <= now).then_some(Err(Unread::Unsettled(view.settings.shard)));
                let told = match query.advance(now, client, read.request, view, journal) {
                    HistoryQueryStep::Reading => continue,
                    HistoryQueryStep::Respond(told) => Some(told),
                    HistoryQueryStep::Wait => timed_out,
                    HistoryQueryStep::RaiseTime(time) => {
                        self.time_raises.propose(now, time, view, queue);
                        timed_out
                    }
                    HistoryQueryStep::WaitUntil(until) => {
                        read.deadline = until;
                        None
                    }
                };
                told.map(|told| ShardResponse::Books { request: read.request, told: Box::new(told) })
            } else {
                self.answer_to(now, &mut read, view, out)
            };
            let account = if pass.may_drain { read.query.account_to_read() } else { None };
            match (response, &read.query) {
                (Some(response), LeaderQuery::Status(id)) if self.drain.withholds_vote(*id) => {
                    self.drain.withhold(read.requester, response);
                }
                (Some(response), _) => {
                    if !has_failed(&response) {
                        pass.accounts.served.extend(account);
                    }
                    return Some((read.requester, response));
                }
                (None, _) => {
                    pass.accounts.waiting.extend(account);
                    self.pending.push(read);
                }
            }
        }
        self.drop_unused_copies();
        None
    }

    /// Whether the balance of `account` may be missing a transaction that some client already knows
    /// to be committed (T6).
    fn may_miss_outcomes(&self, account: AccountId, bank: &Bank) -> bool {
        bank.is_locked(account) && !self.drain.is_drained(account, bank)
    }

    /// Lets a read of a named account wait for outcomes (L11) while it waits for its round.
    fn advance_named_read(&mut self, query: &mut LeaderQuery, bank: &Bank) {
        let LeaderQuery::Account { account, settled: None, range_code, progress } = query else { return };
        let ledger = bank.ledger();
        if !ledger.has_range(*range_code) {
            return;
        }
        if *progress != FinalRead::New {
            self.final_reads.advance(progress, ledger);
        } else if let Some(position) = ledger.position(account) {
            *progress = self.final_reads.begin(position, ledger);
        }
    }

    /// Returns the response to a query whose round is confirmed, or `None` if the query has to
    /// wait.
    fn answer_to(
        &self,
        now: Time,
        read: &mut PendingLeaderQuery,
        view: &ReadView<'_>,
        out: &mut Output,
    ) -> Option<ShardResponse> {
        let ReadView { bank, replica, key_clock, settings, .. } = *view;
        let request = read.request;
        match read.query {
            LeaderQuery::Leading => {
                let ballot = replica.promised();
                let decided = replica.decided();
                let level = bank.rules().level;
                Some(ShardResponse::Leading {
                    request,
                    ballot,
                    decided,
                    level,
                    cuts: bank.ledger().map().cuts().to_vec(),
                })
            }
            LeaderQuery::Time { logged }
                if read.deadline <= now && !key_clock.may_report_time(logged, bank) =>
            {
                Some(ShardResponse::Refused { request, why: ServerRefusal::Busy })
            }
            LeaderQuery::Time { logged } => key_clock.may_report_time(logged, bank).then(|| {
                let is_full = keys_in_use(bank) >= settings.limits.keys;
                ShardResponse::Clock {
                    request,
                    now: key_clock.shard_time(now, bank, &settings.limits),
                    is_full,
                }
            }),
            LeaderQuery::Status(id) => Some(transaction_status(request, id, bank)),
            LeaderQuery::Key { key, ends_reservation } => {
                let is_reserved =
                    bank.reservations().get(key).is_some_and(|held| held.is_posting || !ends_reservation);
                Some(ShardResponse::Key { request, is_used: is_reserved || bank.keys().get(key).is_some() })
            }
            LeaderQuery::Books { .. } => unreachable!("only clients ask about the past"),
            LeaderQuery::Account { ref account, settled, ref progress, .. } => {
                let info = match account_info(account, settled, progress, bank) {
                    Some(info) => info,
                    None if read.deadline <= now => Err(Reason::LockContention),
                    None => return None,
                };
                Some(ShardResponse::Account { request, info: info.map(Box::new) })
            }
            LeaderQuery::Balance { account, detail } => match self.may_miss_outcomes(account, bank) {
                false => {
                    let balance = bank.balance(account).ok_or(Reason::UnknownAccount);
                    let has_reserved = balance.is_ok() && detail == Detail::WithReserved;
                    let reserved = has_reserved.then(|| bank.reservations().of(account));
                    Some(ShardResponse::Balance { request, balance, reserved })
                }
                // T6: the read fails, because otherwise two readers could see two in-doubt
                // transactions in different orders.
                true if read.deadline <= now => Some(ShardResponse::Balance {
                    request,
                    balance: Err(Reason::LockContention),
                    reserved: None,
                }),
                true => {
                    if !read.is_wait_reported {
                        read.is_wait_reported = true;
                        out.events.push(Event::ReadWaits { account });
                        let is_stuck = |direction| is_lock_stuck(account, bank, direction, &settings.roster);
                        if replica.direction().is_some_and(is_stuck) {
                            read.deadline = now;
                        }
                    }
                    None
                }
            },
        }
    }
}

/// Returns the state of a named account, or `None` while outcomes are missing (L6, L11).
fn account_info(
    account: &Account,
    settled: Option<Stamp>,
    progress: &FinalRead,
    bank: &Bank,
) -> Option<Result<AccountInfo, Reason>> {
    match progress {
        FinalRead::Done(info) => return Some(Ok(AccountInfo::clone(info))),
        FinalRead::Waiting { .. } => return None,
        FinalRead::New => {}
    }
    let ledger = bank.ledger();
    let Some(position) = ledger.position(account) else { return Some(Err(Reason::UnknownAccount)) };
    let is_settled = settled.is_some_and(|stamp| stamp.nanos() <= ledger.settled(position));
    is_settled.then(|| Ok(ledger.info(position)))
}

/// Returns the response to a [`LeaderQuery::Status`].
fn transaction_status(request: u64, id: TxnId, bank: &Bank) -> ShardResponse {
    let status = bank.sessions().lookup(id).map(TxnStatus::code);
    let fingerprint = bank.sessions().fingerprint(id);
    let participants = bank.locks().get(&id).map(|lock| lock.participants());
    ShardResponse::Status {
        request,
        status,
        name: fingerprint,
        participants: participants.map(<[ShardId]>::to_vec),
    }
}

/// Whether the response to a read has no balance.
fn has_failed(response: &ShardResponse) -> bool {
    matches!(response, ShardResponse::Balance { balance: Err(_), .. } | ShardResponse::Refused { .. })
}

impl Shard {
    /// Converts a read request into a query for this leader.
    pub(in crate::shard) fn query_for(
        &mut self,
        now: Time,
        request: ShardRequest,
    ) -> Result<LeaderQuery, ServerRefusal> {
        Ok(match request {
            ShardRequest::Read { account, detail, .. } => LeaderQuery::Balance { account, detail },
            ShardRequest::Statement { account, .. } => {
                LeaderQuery::Balance { account, detail: Detail::WithReserved }
            }
            ShardRequest::Account { account, settled, range_code, .. } => {
                LeaderQuery::Account { account, settled, range_code, progress: FinalRead::New }
            }
            ShardRequest::Books { ask, .. } if !ask.is_valid() => {
                return malformed(format!("{} accepts no such query about its journal", self.settings.shard));
            }
            ShardRequest::Books { ask, range_code, .. } => {
                LeaderQuery::Books { query: HistoryQuery::new(now, ask), range_code }
            }
            ShardRequest::Key { key, ends_reservation, .. } => LeaderQuery::Key { key, ends_reservation },
            ShardRequest::Status { id, .. } => LeaderQuery::Status(id),
            ShardRequest::Clock { .. } => LeaderQuery::Time {
                logged: self.key_clock.request_recent_tick(now, &self.bank, &self.settings.limits),
            },
            ShardRequest::Probe { .. } => LeaderQuery::Leading,
            ShardRequest::Submit { .. } | ShardRequest::LocalRead { .. } | ShardRequest::Journal { .. } => {
                unreachable!("these are no questions for a leader")
            }
        })
    }

    /// Answers the reads that need not wait any longer, and drains the accounts of the others.
    pub(in crate::shard) fn answer_reads(&mut self, now: Time, out: &mut Output) {
        let pass = self.reads.begin_pass(now, &self.bank, &self.replica, &self.settings, self.is_silent());
        let Some(mut pass) = pass else { return };
        let is_stepping_down = self.step_down_reason(now).is_some();
        loop {
            let view = ReadView {
                bank: &self.bank,
                replica: &self.replica,
                key_clock: &self.key_clock,
                settings: &self.settings,
                wall_time: self.services.wall_clocks.agreed(),
                is_stepping_down,
            };
            let next = self.reads.next_response(
                now,
                &mut pass,
                &view,
                &mut self.services.journal.0,
                &mut self.requests,
                out,
            );
            let Some((requester, response)) = next else { break };
            self.reply(now, requester, response, out);
        }
        self.drain(now, pass.accounts(), out);
    }
}
