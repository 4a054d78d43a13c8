//! Executes the commands of operators, which arrive over the control channel or over the wire.
//!
//! A server that an operator disconnects closes its connections and refuses everybody except
//! operators. Its listener stays open, so others see their connections closed at once, whereas a
//! real network failure would leave them without an answer.

use crossbeam::channel::{Sender, TryRecvError};

use crate::bank::command::SplitStep;
use crate::base::codec::kind;
use crate::base::types::{NodeId, Slot, Time, Transfer, TxnId};
use crate::journal::{AuditRequest, JournalRange};
use crate::net::refusals;
use crate::node::event_loop::listing::ListingJob;
use crate::node::event_loop::state::{NodeState, ReadProgress};
use crate::node::event_loop::{Control, Node};
use crate::node::handshake::Rejection;
use crate::shard::{Input, Shard};
use crate::trace::TraceEventKind;
use crate::transport::admin::activity::{Activity, LISTED_IN_DOUBT};
use crate::transport::admin::backup::{BackupAnswer, BackupRequest, JournalHead, StateDigests};
use crate::transport::admin::command::{AdminCommand, AdminReport, refusal_if_disputed};
use crate::transport::admin::growth::SplitReport;
use crate::transport::connections::login::Login;
use crate::transport::wire;
use crate::wal::SharedDisk;

/// The maximum number of commands of one connection that wait for a later turn (Q5).
pub(super) const MAX_WAITING_COMMANDS: usize = 64;

/// The destination of the report that answers a command.
pub(super) enum ReportDestination {
    Channel(Sender<AdminReport>),
    Connection(usize),
}

impl ReportDestination {
    fn is_connection(&self, token: usize) -> bool {
        matches!(self, ReportDestination::Connection(own) if *own == token)
    }
}

/// Commands that are answered in a later turn.
#[derive(Default)]
pub(super) struct PendingCommands {
    awaited_slots: Vec<(Slot, ReportDestination)>,
    handovers: Vec<ReportDestination>,
    /// Listings of the log, which run one after the other.
    listings: Vec<(Box<ListingJob>, ReportDestination)>,
    /// The last step of a split that was logged. Operators send each step many times, and it is
    /// logged only once.
    logged_step: Option<SplitStep>,
}

impl PendingCommands {
    /// Whether the next turn has work to do without waiting for an event.
    pub(super) fn has_work(&self) -> bool {
        !self.listings.is_empty()
    }

    /// The number of waiting commands of a connection.
    pub(super) fn count(&self, token: usize) -> usize {
        let slots = self.awaited_slots.iter().map(|(_, reply)| reply);
        let listings = self.listings.iter().map(|(_, reply)| reply);
        slots.chain(listings).chain(&self.handovers).filter(|reply| reply.is_connection(token)).count()
    }

    /// Drops the commands of a connection that has closed.
    pub(super) fn forget(&mut self, token: usize) {
        self.awaited_slots.retain(|(_, reply)| !reply.is_connection(token));
        self.handovers.retain(|reply| !reply.is_connection(token));
        self.listings.retain(|(_, reply)| !reply.is_connection(token));
    }

    /// Whether the log should record who sent `command`. Remembers the step of a split, so that
    /// each step is logged once.
    fn should_log(&mut self, command: &AdminCommand) -> bool {
        match command {
            AdminCommand::Fail
            | AdminCommand::Recover
            | AdminCommand::HandOver(_)
            | AdminCommand::ReleaseLevel
            | AdminCommand::Found
            | AdminCommand::Amend { .. }
            | AdminCommand::Accounts { at_least: 1.. }
            | AdminCommand::Audit(AuditRequest::BeginWithVotes)
            | AdminCommand::Backup(
                BackupRequest::Freeze | BackupRequest::Users | BackupRequest::Done { .. },
            ) => true,
            AdminCommand::Absent(peers) => !peers.is_empty(),
            AdminCommand::Split(Some(step)) => self.logged_step.replace(*step) != Some(*step),
            _ => false,
        }
    }
}

impl<D: SharedDisk> Node<D> {
    /// Publishes and stores the times of the backups.
    pub(super) fn publish_backups(&mut self, state: &NodeState<D>) {
        let backups = &mut self.operator.backups;
        backups.forget_future_times(self.clock.wall_time());
        self.publisher.publish_backups(backups.last, backups.followed);
        if let Some(seconds) = backups.followed_to_store() {
            self.operator.audits.store_followed(seconds, state.wal.disk());
        }
    }

    /// Handles the messages in the control channel. Returns `false` if the server must stop at
    /// once.
    pub(super) fn handle_control_messages(
        &mut self,
        state: &mut NodeState<D>,
        now: Time,
        inputs: &mut Vec<Input>,
    ) -> bool {
        loop {
            match self.operator.control.try_recv() {
                Ok(Control::Admin(command, reply)) => {
                    self.command(state, now, command, ReportDestination::Channel(reply), inputs)
                }
                Ok(Control::PauseRecovery(is_paused)) => state.shard.pause_recovery(is_paused),
                Ok(Control::CutLinks(peers)) => {
                    self.operator.lost_peers = peers;
                    self.inspection.due = now;
                }
                Ok(Control::Direct(direction)) => {
                    self.operator.new_direction = Some(Input::Direct(direction))
                }
                Ok(Control::CountAfter(slot)) => state.shard.counted = slot,
                Ok(Control::Configured(config)) => self.apply_config(state, now, config, inputs),
                Ok(Control::Leave) => self.begin_shutdown(state, now, inputs),
                Ok(Control::Finish) => self.stop_after_turn(now),
                Err(TryRecvError::Empty) => return true,
                // A closed channel means that the owner of this server is gone.
                Ok(Control::Stop) | Err(TryRecvError::Disconnected) => return false,
            }
        }
    }

    /// Executes the commands that were deferred until the server knew which users have been removed
    /// (U2). Drops those whose sender is no longer an operator.
    pub(super) fn resume_commands(&mut self, state: &mut NodeState<D>, now: Time, inputs: &mut Vec<Input>) {
        for (token, command) in self.users.as_mut().map(|users| users.release(now)).unwrap_or_default() {
            if self.conns.current_login(token).is_ok_and(|login| login.is_operator()) {
                self.command_over_the_wire(state, now, command, token, inputs);
            }
        }
    }

    /// Executes a command from connection `token` if its user has the permission. While the server
    /// does not know yet which users were removed, most commands are deferred or refused instead
    /// (U2). Logs the sender if [`PendingCommands::should_log`] selects the command.
    pub(super) fn command_over_the_wire(
        &mut self,
        state: &mut NodeState<D>,
        now: Time,
        command: AdminCommand,
        token: usize,
        inputs: &mut Vec<Input>,
    ) {
        if !self.takes_command(&state.shard, &command) {
            return self.reject(token, &Rejection::NoAdminCommands.to_string());
        }

        let who = self.conns.name(token);
        let reply = ReportDestination::Connection(token);
        // M5: it would count the founders, or a majority of them.
        if self.conns.is_of_the_last_release(token) && !self.conns.context.lineups.is_empty() {
            let why = format!("{}: the servers of this bank have changed; upgrade the command", self.me);
            return self.report(reply, AdminReport::Failed(why));
        }
        if !command.is_open_to_all_users() && !self.conns.login(token).is_ok_and(Login::is_operator) {
            refusals::LOGINS.log(format_args!("{}: {who} may not send {command:?}", self.me));
            let why = format!("{}: this command needs a user with the role operator", self.me);
            return self.report(reply, AdminReport::Failed(why));
        }
        // U2: the operator may have been removed. Two commands are exempt, because the server
        // cannot reach a leader to confirm its users until it has executed them.
        let precedes_leader = matches!(command, AdminCommand::Recover | AdminCommand::Found);
        let is_user_unconfirmed =
            !(command.is_open_to_all_users() || precedes_leader) && self.conns.is_user_unconfirmed(token);
        let command = match &mut self.users {
            None => command,
            Some(_) if !is_user_unconfirmed => command,
            // Holding this command would defeat its purpose, so it is refused.
            Some(_) if matches!(command, AdminCommand::Absent(_)) => {
                let why = format!(
                    "{}: it has heard from no leader since it started, so it cannot check who is an \
                     operator; try again later",
                    self.me
                );
                return self.report(reply, AdminReport::Failed(why));
            }
            Some(users) if let Some(why) = users.refusal(now) => {
                return self.report(reply, AdminReport::Failed(format!("{}: {why}", self.me)));
            }
            Some(users) => match users.defer(now, token, command) {
                Some(command) => command,
                None => return,
            },
        };
        // `Activity` needs the same permission as `Balances`, because it lists the transfers in
        // doubt.
        if matches!(command, AdminCommand::Balances(_) | AdminCommand::Activity { .. })
            && let Err(denied) = self.conns.login(token).unwrap_or(&Login::Missing).check_numbered()
        {
            refusals::LOGINS.log(format_args!("{}: refused {who}: {denied}", self.me));
            return self.report(reply, AdminReport::Failed(format!("{}: {denied}", self.me)));
        }
        if self.operator.pending.should_log(&command) {
            log::info!("{}: {who} sends {command:?}", self.me);
        }
        self.command(state, now, command, reply, inputs);
    }

    /// Executes a command without checking permissions. Its report goes to `reply`, at once or in a
    /// later turn.
    pub(super) fn command(
        &mut self,
        state: &mut NodeState<D>,
        now: Time,
        command: AdminCommand,
        reply: ReportDestination,
        inputs: &mut Vec<Input>,
    ) {
        if let ReportDestination::Connection(token) = reply
            && self.operator.pending.count(token) >= MAX_WAITING_COMMANDS
        {
            let why =
                format!("{}: too many commands of this connection are unanswered; wait for them", self.me);
            return self.report(reply, AdminReport::Failed(why));
        }
        let report = match command {
            AdminCommand::Fail => {
                if !self.operator.is_disconnected {
                    log::info!("{} fails: an operator has disconnected it", self.me);
                    self.operator.is_disconnected = true;
                    self.trace_connectivity(TraceEventKind::Down);
                    // The core does not run while the server is disconnected. `Recover` sends it
                    // `Input::Resume`.
                    self.conns.close_all(&mut Vec::new());
                    self.gateway.drop_clients();
                    self.gateway_links.close_all(now, &mut self.gateway);
                    if let Some(probes) = &mut self.inspection.probes {
                        probes.conns.close_all(&mut Vec::new());
                    }
                    inputs.clear();
                }
                AdminReport::Done
            }
            AdminCommand::Recover => {
                if self.operator.is_disconnected {
                    log::info!("{} recovers", self.me);
                    self.operator.is_disconnected = false;
                    self.admission.handshake.forget(&self.peers);
                    // An inspection redials the unreachable servers, which may be reachable again.
                    self.inspection.due = now;
                    self.trace_connectivity(TraceEventKind::Up);
                    inputs.push(Input::Resume);
                }
                AdminReport::Done
            }
            AdminCommand::Absent(peers) => self.handle_absent(state, now, peers, inputs),
            AdminCommand::Wal if !state.shard.is_silent() => {
                return self.operator.audits.submit_wal_report(reply, state.wal.disk());
            }
            AdminCommand::Balances(_)
            | AdminCommand::Money { .. }
            | AdminCommand::Slot(_)
            | AdminCommand::Locks
            | AdminCommand::Wal
            | AdminCommand::Log { .. } => match state.read(command) {
                ReadProgress::Done(report) => report,
                ReadProgress::Listing(job) => return self.operator.pending.listings.push((job, reply)),
            },
            AdminCommand::Audit(AuditRequest::Verify(position)) => {
                self.journal.verify(position);
                AdminReport::Done
            }
            AdminCommand::Audit(question) => match refusal_if_disputed(&state.shard) {
                Some(refusal) => refusal,
                None => {
                    return self.operator.audits.submit_audit(
                        reply,
                        question,
                        &state.shard,
                        state.wal.disk(),
                    );
                }
            },
            AdminCommand::Backup(
                request @ (BackupRequest::Head { followed } | BackupRequest::HeadWithDigests { followed }),
            ) => {
                self.operator.backups.note_followed(now, followed);
                self.publish_backups(state);

                let head = JournalHead::of(&state.shard, now);
                let answer = match request {
                    BackupRequest::Head { .. } => BackupAnswer::Head(head),
                    _ => BackupAnswer::HeadWithDigests(head, StateDigests::of(state.shard.bank())),
                };
                refusal_if_disputed(&state.shard).unwrap_or(AdminReport::Backup(answer))
            }
            AdminCommand::Backup(BackupRequest::Numbered) => {
                AdminReport::Backup(BackupAnswer::Numbered(self.operator.backups.numbered))
            }
            AdminCommand::Backup(BackupRequest::Events { position, length }) => {
                let range = JournalRange::of(&state.shard, position, length);
                return self.operator.audits.submit_events(reply, range, state.wal.disk());
            }
            AdminCommand::Backup(question) => {
                return self.operator.audits.submit_backup(reply, question, state.wal.disk());
            }
            AdminCommand::AwaitApplied(slot) => {
                return self.operator.pending.awaited_slots.push((slot, reply));
            }
            AdminCommand::HandOver(to) => {
                self.announce_choice(&state.shard, now, to);
                inputs.push(Input::HandOver(to));
                return self.operator.pending.handovers.push(reply);
            }
            // A command of wire version 19 asks for level 9, which no hold prevents. Its operator
            // has not agreed to a level from which there is no way back (P8).
            AdminCommand::ReleaseLevel if matches!(reply, ReportDestination::Connection(token) if self.conns.is_of_the_last_release(token)) => {
                AdminReport::Done
            }
            AdminCommand::ReleaseLevel => self.release_level(state),
            AdminCommand::Found => self.allow_founding(&state.shard, inputs),
            AdminCommand::Amend { version, amendment } => {
                inputs.push(Input::Amend { version, amendment });
                AdminReport::Done
            }
            AdminCommand::Status => {
                self.inspect(state, now);
                self.publish(state, now);
                AdminReport::Status(Box::new(self.publisher.status()))
            }
            AdminCommand::Accounts { at_least } => {
                if at_least > 0 {
                    log::info!("{}: an operator wants {at_least} accounts", self.me);
                    inputs.push(Input::Grow { total: at_least });
                }
                AdminReport::Accounts(state.shard.bank().total_accounts())
            }
            AdminCommand::Split(step) => self.split(state, now, step, inputs),
            AdminCommand::Activity { after } => AdminReport::Activity(Activity {
                samples: self.publisher.samples(after),
                in_doubt: in_doubt(&state.shard),
                named_in_doubt: named_in_doubt(&state.shard),
            }),
        };
        self.report(reply, report);
    }

    /// Passes a step of a split to the core, if there is one, and reports the state before that
    /// step.
    fn split(
        &self,
        state: &NodeState<D>,
        now: Time,
        step: Option<SplitStep>,
        inputs: &mut Vec<Input>,
    ) -> AdminReport {
        let ledger = state.shard.bank().ledger();
        let leads =
            !self.operator.is_disconnected && !state.shard.is_silent() && state.shard.leads_up_to_date();
        inputs.extend(step.map(Input::Split));
        let space = if ledger.has_buckets() { None } else { state.wal.disk().space() };
        let status = leads.then(|| state.shard.bank().split_status());
        AdminReport::Split(SplitReport { status, space, hears_parent: state.shard.hears_parent(now) })
    }

    /// Closes the connections of the `absent` peers, because the messages that they sent before
    /// they went down would make them seem alive. Ends the redial backoff for all other peers, and
    /// tells the core which are absent.
    fn handle_absent(
        &mut self,
        state: &mut NodeState<D>,
        now: Time,
        absent: Vec<NodeId>,
        inputs: &mut Vec<Input>,
    ) -> AdminReport {
        let mut closed = Vec::new();
        for peer in &self.peers {
            match absent.contains(peer) {
                true => self.conns.close_peer(*peer, "an operator reports that it is down", &mut closed),
                false => self.conns.end_redial_backoff(now, *peer),
            }
        }
        self.handle_items(state, now, &mut closed, inputs);
        self.admission.handshake.forget(&absent);
        inputs.push(Input::Absent(absent));
        AdminReport::Done
    }

    fn report(&mut self, reply: ReportDestination, report: AdminReport) {
        match reply {
            // The sender of the command may have stopped waiting.
            ReportDestination::Channel(channel) => _ = channel.send(report),
            ReportDestination::Connection(token) => {
                _ = self.conns.send(token, kind::REPORT, &wire::frozen_report(report))
            }
        }
    }

    /// Answers the pending commands that this turn has completed.
    pub(super) fn answer_pending_commands(&mut self, state: &mut NodeState<D>) {
        let applied = state.shard.bank().applied();
        // Without disk space, the remaining slots may never be applied.
        let is_answerable = |slot: Slot| slot <= applied || !state.shard.replica().has_space();
        let over: Vec<_> =
            self.operator.pending.awaited_slots.extract_if(.., |(slot, _)| is_answerable(*slot)).collect();
        for (slot, reply) in over {
            self.report(
                reply,
                if slot <= applied { AdminReport::Done } else { AdminReport::Behind { applied } },
            );
        }
        if self.operator.is_disconnected || !state.shard.is_handing_over() {
            for reply in std::mem::take(&mut self.operator.pending.handovers) {
                self.report(reply, AdminReport::Done);
            }
        }
        while let Some((reply, report)) = self.operator.audits.next_report() {
            if let AdminReport::Backup(BackupAnswer::Noted(seconds)) = report {
                self.operator.backups.last = seconds;
                self.publish_backups(state);
            }
            self.report(reply, report);
        }
        if let Some(listed) =
            self.operator.pending.listings.first_mut().and_then(|(job, _)| job.advance(state))
        {
            let (_, reply) = self.operator.pending.listings.remove(0);
            self.operator.audits.submit_listing(reply, listed, state.wal.disk());
        }
    }
}

/// Returns up to [`LISTED_IN_DOUBT`] transfers that are in doubt, or none if this server's state is
/// disputed (P4).
fn in_doubt(shard: &Shard) -> Vec<(TxnId, Transfer)> {
    let limit = if shard.is_silent() { 0 } else { LISTED_IN_DOUBT };
    let locks = shard.bank().locks().iter();
    let transfers = locks.flat_map(|(id, lock)| lock.transfers().iter().map(move |t| (id, *t)));
    transfers.take(limit).collect()
}

/// Like [`in_doubt`], for transactions of named accounts.
fn named_in_doubt(shard: &Shard) -> Vec<TxnId> {
    let limit = if shard.is_silent() { 0 } else { LISTED_IN_DOUBT };
    let locks = shard.bank().locks().iter();
    locks.filter_map(|(id, lock)| lock.ledger().map(|_| id)).take(limit).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_of_every_audit_is_logged_with_its_sender() {
        assert!(PendingCommands::default().should_log(&AdminCommand::Audit(AuditRequest::BeginWithVotes)));
    }
}
