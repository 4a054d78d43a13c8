//! Runs the writes that [begin with a read](crate::ledger::follow_up), such as `REVERSE`.
//!
//! The accounts of such a write are unknown until its read is answered, so the coordinator could
//! not order it against the requests after it. The gateway therefore *holds* those back. Once the
//! write is known, it enters the pipeline like any other, and they follow it (O1). The reads of
//! many reversals [run together](super::early_reads). Their answers arrive a few at a time, so the
//! gateway *gathers* the writes while further answers keep coming. Each batch takes its own slots.
//!
//! The held requests of a connection that closes are dropped, so that none of them runs without the
//! write before it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::base::types::Time;
use crate::calls::failure::{Code, Failure};
use crate::calls::{ReadOutcome, results};
use crate::coordinator::{Op, Outcome};
use crate::gateway::client::ClientState;
use crate::gateway::early_reads::EarlyQuery;
use crate::gateway::{Gateway, OutcomeRecipient, ReplyShape, RequestId, batches, has_room_for_names};
use crate::ledger::follow_up::FollowUp;
use crate::ledger::{Reading, Unread};
use crate::net::refusals;
use crate::transport::connections::login::LoginError;

/// A connection releases its held requests once this many are ready.
const MAX_GATHERED: usize = 512;

pub(super) enum HeldRequest {
    /// A write whose read has not been answered.
    UnknownWrite,
    /// A ledger read that needs a position in the pipeline.
    Read,
    /// An operation, with the time at which it was held back.
    Op(Op, ReplyShape, Time),
}

/// The held requests of one connection, with their numbers.
pub(super) type HeldRequests = VecDeque<(u64, HeldRequest)>;

/// Whether the connection has few known requests, and the read of the next write is under way.
fn awaits_next_write(ClientState { held, reads, .. }: &mut ClientState) -> bool {
    let mut first = held.iter().take(MAX_GATHERED);
    let unknown = first.find(|(_, request)| matches!(request, HeldRequest::UnknownWrite));
    let job = unknown.and_then(|(number, _)| reads.find(*number));
    job.is_some_and(|job| matches!(job.early, EarlyQuery::Sent(_)))
}

impl Gateway {
    /// Adds a request to those that its connection holds, or replaces its unknown write.
    pub(super) fn hold(&mut self, RequestId { token, number }: RequestId, request: HeldRequest) {
        if let HeldRequest::Op(op, ..) = &request {
            self.held_ops += 1;
            self.count_begun(op);
        }
        let held = &mut self.clients.entry(token).or_default().held;
        match held.binary_search_by_key(&number, |(number, _)| *number) {
            Ok(index) => held[index].1 = request,
            Err(_) => held.push_back((number, request)),
        }
    }

    /// Builds the write that follows a read from the `outcome` of its query, and submits it under
    /// the login with which the read was accepted.
    pub(super) fn follow_up(
        &mut self,
        now: Time,
        from: RequestId,
        query: &Op,
        mut outcome: Outcome,
    ) -> Result<(), Failure> {
        let users = self.security.as_ref().and_then(|security| security.users().ok());
        let client = self.clients.entry(from.token).or_default();
        let Some(job) = client.reads.find(from.number) else { return Ok(()) };
        let Some(follow_up) = job.read.follow_up() else { return Ok(()) };
        if users.is_some_and(|users| job.login.is_outdated(&users)) {
            return Err(Failure::new(Code::Err, LoginError::Outdated));
        }

        job.login.redact(&mut outcome);
        let reading = match results::of_read(query, outcome).and_then(ReadOutcome::into_reading) {
            // L15: the shard refuses this post itself, so that its key is used up.
            Err(Failure::QueryRefused(Unread::UnknownAccount(_)))
                if matches!(follow_up, FollowUp::Post(_)) =>
            {
                Reading::Hidden
            }
            reading => reading?,
        };
        let request = Arc::new(results::next_write(follow_up, &reading)?);
        if let Some(http) = &mut client.http {
            http.exchange_of(from.number).record_follow_up(&request);
        }

        let mut op = Op::ledger(request);
        if let Err(denied) = job.login.check(&op) {
            refusals::LOGINS.log(format_args!("refused {}: {denied}", job.login.name()));
            return Err(Failure::Denied(denied.to_string()));
        }
        if !has_room_for_names(self.names_bytes, &op) {
            self.served.refused += 1;
            return Err(Failure::Overloaded(None));
        }
        job.login.attach_user(&mut op);

        client.reads.remove(from.number);
        client.in_progress += 1;
        client.update_charge();
        let is_last = client.reads.jobs.is_empty();
        self.hold(from, HeldRequest::Op(op, ReplyShape::Single, now));
        if is_last {
            self.release_held(now, from.token);
        } else {
            self.gathering.insert(from.token, now + self.settings.timeouts.election());
        }
        Ok(())
    }

    /// Releases the gathered writes, except where the next one is about to be known. A read that
    /// waits longer than an election timeout, as for a lock, does not delay the writes before it.
    pub(super) fn release_gathered(&mut self, now: Time) {
        let clients = &mut self.clients;
        let is_over = |token: &usize, until: &mut Time| {
            *until <= now || !clients.get_mut(token).is_some_and(awaits_next_write)
        };
        for (token, _) in Vec::from_iter(self.gathering.extract_if(.., is_over)) {
            self.release_held(now, token);
        }
    }

    /// Passes the held requests of a connection to the coordinator, up to the first write that is
    /// still unknown.
    pub(super) fn release_held(&mut self, now: Time, token: usize) {
        while let Some(client) = self.clients.get_mut(&token) {
            let is_ready = |(number, request): &mut (u64, HeldRequest)| {
                !matches!(request, HeldRequest::UnknownWrite) || client.reads.find(*number).is_none()
            };
            let Some((number, request)) = client.held.pop_front_if(is_ready) else { return };

            let from = RequestId { token, number };
            match request {
                // Its read has failed.
                HeldRequest::UnknownWrite => {}
                HeldRequest::Read => self.reserve_position(from),
                HeldRequest::Op(op, ..) if client.batch().is_some_and(|batch| batch.is_stopped) => {
                    client.in_progress -= 1;
                    self.held_ops -= 1;
                    self.count_ended(&op);
                    self.refuse_http(from, batches::skipped().into());
                }
                HeldRequest::Op(op, form, _) => {
                    let recipient = client.recipient(from);
                    self.held_ops -= 1;
                    self.count_ended(&op);
                    self.begin(now, recipient, op, form);
                }
            }
        }
    }

    /// Removes and returns the held operations that have waited for `limit` (Q2). As for pending
    /// ones, the time limit restarts with each reply.
    pub(super) fn take_overdue_held(
        &mut self,
        now: Time,
        limit: Duration,
    ) -> Vec<(OutcomeRecipient, Op, ReplyShape)> {
        let is_over = |since: Time| now.since(since) >= limit;
        let mut overdue = Vec::new();
        for (&token, client) in self.clients.iter_mut().filter(|(_, client)| is_over(client.last_reply)) {
            for (number, request) in std::mem::take(&mut client.held) {
                match request {
                    HeldRequest::Op(op, form, since) if is_over(since) => {
                        overdue.push((client.recipient(RequestId { token, number }), op, form));
                    }
                    request => client.held.push_back((number, request)),
                }
            }
        }

        for (_, op, _) in &overdue {
            self.held_ops -= 1;
            self.count_ended(op);
        }
        overdue
    }

    /// Drops the reads and the held requests of a connection that has closed.
    pub(super) fn abandon(&mut self, client: ClientState) {
        if let Some(batch) = client.batch() {
            self.coordinator.release(batch.anchor);
        }
        client.reads.abandon(&mut self.coordinator);
        for (_, request) in client.held {
            if let HeldRequest::Op(op, ..) = request {
                self.held_ops -= 1;
                self.count_ended(&op);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::{Settings, Timeouts, Topology};
    use crate::base::types::ShardId;
    use crate::coordinator::{Coordinator, Input, WriteOutcome};
    use crate::ledger::labels::Annex;
    use crate::ledger::read::Read;
    use crate::ledger::reversal::Reversal;
    use crate::ledger::{Account, Amount, Entry, EntryKind, NamedTransfer, Page, Request, Stamp, Subject};
    use crate::protocols::api::exchange::{BatchSteps, Exchange, ExchangeStep};
    use crate::transport::connections::login::Login;

    const NOW: Time = Time(0);
    const TOKEN: usize = 1;

    fn account() -> Account {
        "a/EUR".parse().expect("a name")
    }

    fn stamp(number: u64) -> Stamp {
        Stamp::new(1000 + number, ShardId(1))
    }

    fn idle_gateway() -> Gateway {
        let topology = Topology { clusters: 1, servers_per_cluster: 1, accounts: 2, initial_balance: 1 };
        let coordinator = Coordinator::hosted(topology, topology.unmoved(), Timeouts::default(), NOW);
        let mut gateway = Gateway::new(coordinator, Settings::default());
        gateway.clients.entry(TOKEN).or_default().login = Login::Open;
        gateway
    }

    /// Returns a gateway that has received two reversals, each followed by a write.
    fn gateway() -> Gateway {
        let mut gateway = idle_gateway();
        for number in [0, 2] {
            let read = Read::reversing(Reversal::of(stamp(number))).expect("a valid reversal");
            assert!(gateway.queue_read_as(RequestId { token: TOKEN, number }, read, Login::Open).is_none());
            let next = RequestId { token: TOKEN, number: number + 1 };
            let close = Op::ledger(Request::close(&account()));
            assert!(gateway.submit(NOW, next, close, ReplyShape::Single).is_none());
        }
        gateway
    }

    fn find_original(gateway: &mut Gateway, number: u64) {
        let deposit = Entry {
            account: Some(account()),
            transfers: vec![NamedTransfer::new(&account().world(), &account(), Amount(1))],
            annex: Annex { places: vec![0], ..Annex::default() },
            ..Entry::new(stamp(number), EntryKind::Transfer)
        };
        let page = Page { entries: vec![deposit], settled: stamp(number), is_truncated: false };
        let outcome = Outcome::Read(ReadOutcome::Query(Box::new(Ok(Reading::Page(page)))));
        let query = Op::Query(Arc::new(Subject::Original(stamp(number)).into()));
        assert_eq!(gateway.follow_up(NOW, RequestId { token: TOKEN, number }, &query, outcome), Ok(()));
    }

    #[test]
    fn later_requests_wait_for_the_write_of_a_reversal() {
        let mut gateway = gateway();
        find_original(&mut gateway, 2);
        gateway.release_gathered(NOW);
        assert_eq!(gateway.pending.len(), 0, "O1");

        find_original(&mut gateway, 0);
        let tags = gateway.pending.iter_mut().map(|(tag, _)| tag);
        let waits = Vec::from_iter(tags.map(|tag| gateway.coordinator.has_unanswered_predecessors(tag)));
        assert_eq!((waits, gateway.held_ops), (vec![false, true, true, true], 0), "O1");
    }

    #[test]
    fn a_batch_stops_even_if_the_failure_of_its_write_is_not_delivered_yet() {
        let mut gateway = idle_gateway();
        let reversal = Read::reversing(Reversal::of(stamp(1))).expect("a valid reversal");
        let close = || ExchangeStep::Write(Request::close(&account()).into());
        let steps = [close(), ExchangeStep::Read(reversal.into()), close()];
        gateway.clients.entry(TOKEN).or_default().queue();
        let steps = BatchSteps(steps.map(|step| (Exchange::default(), step)).into());
        gateway.begin_batch(NOW, RequestId { token: TOKEN, number: 0 }, steps);

        let first = gateway.pending.iter_mut().map(|(tag, _)| tag).collect();
        gateway.coordinator.step(NOW, Input::GiveUp(first), &mut gateway.out);
        assert_eq!(gateway.out.answers.len(), 1);
        find_original(&mut gateway, 1);
        gateway.coordinator.step(NOW, Input::TurnEnd, &mut gateway.out);

        let later = Vec::from_iter(gateway.out.answers[1..].iter().map(|answer| &answer.outcome));
        assert_eq!(later, [&Outcome::Write(WriteOutcome::Skipped); 2], "O4");
    }

    #[test]
    fn held_requests_time_out() {
        let mut gateway = gateway();
        let limit = NOW + Timeouts::default().answer();
        let answer = gateway.settings.timeouts.answer();
        assert_eq!(
            [Time(limit.0 - 1), limit].map(|now| gateway.take_overdue_held(now, answer).len()),
            [0, 2],
            "Q2"
        );

        find_original(&mut gateway, 0);
        gateway.release_gathered(limit);
        assert_eq!([gateway.pending.len(), gateway.held_ops], [1, 0]);
    }

    #[test]
    fn a_write_waits_for_the_next_one_unless_that_read_hangs() {
        let mut gateway = gateway();
        gateway.send_early_queries(NOW, TOKEN);
        find_original(&mut gateway, 0);

        let limit = NOW + Timeouts::default().election();
        assert!(gateway.next_deadline().is_some_and(|deadline| deadline <= limit));
        for (now, held) in [(Time(limit.0 - 1), 3), (limit, 1)] {
            gateway.release_gathered(now);
            assert_eq!(gateway.held_ops, held, "Q3");
        }
    }

    #[test]
    fn no_write_runs_behind_a_dropped_reversal() {
        let mut gateway = gateway();
        find_original(&mut gateway, 2);
        gateway.disconnected(TOKEN);
        assert_eq!([gateway.pending.len(), gateway.held_ops, gateway.names_bytes], [0; 3], "O1");
    }
}
