//! A load that never stops: a shop's HTTP requests, each on its own connection. They arrive at
//! fixed rates, however slowly the bank answers.

use std::collections::VecDeque;
use std::time::Duration;

use super::steps::CustomerStep;
use super::wires::{ToClient, Wires};
use super::{GatewayClient, http};
use crate::base::types::Time;
use crate::ledger::{Account, Amount, Limit, Request};
use crate::sim::checks::bounds;
use crate::sim::world::World;

/// The lines of each statement.
pub(super) const STATEMENT_LINES: u64 = 200;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Job {
    Payment,
    Hold,
    /// Posts the oldest hold without naming its accounts, so that the gateway has to look it up.
    Capture,
    Statement,
}

/// One request of the shop.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    pub job: Job,
    pub sent: Time,
    /// The time of the answer, if that was a success.
    pub served: Option<Time>,
}

pub(super) struct Shop {
    /// The payer and the payee.
    accounts: [Account; 2],
    /// For each regular job, its interval in microseconds and the time of its next request.
    schedule: Vec<(Job, u64, Time)>,
    pub attempts: Vec<Attempt>,
    /// The connections that await an answer, each with the index of its attempt.
    open: Vec<(usize, usize)>,
    /// The attempts that have reserved money. The index of an attempt is its key.
    holds: VecDeque<usize>,
}

impl Shop {
    pub(super) fn between(accounts: [Account; 2]) -> Shop {
        Shop {
            accounts,
            schedule: Vec::new(),
            attempts: Vec::new(),
            open: Vec::new(),
            holds: VecDeque::new(),
        }
    }

    pub(super) fn openings(&self) -> [Request; 2] {
        self.accounts.each_ref().map(|account| Request::open(account, Limit::NONE))
    }

    pub(super) fn repeat(&mut self, now: Time, job: Job, interval_us: u64) {
        self.schedule.push((job, interval_us, now));
    }

    /// The time at which the oldest unanswered request was sent.
    pub(super) fn waits_since(&self) -> Option<Time> {
        self.open.first().map(|(_, index)| self.attempts[*index].sent)
    }

    pub(super) fn send(&mut self, job: Job, wires: &mut Wires) {
        let [buyer, shop] = self.accounts.clone();
        let key = self.attempts.len().to_string();
        let write = match job {
            Job::Payment => Some(Request::transfer(&key, &buyer, &shop, Amount(1))),
            Job::Hold => Some(Request::hold(&key, &buyer, &shop, Amount(2), Duration::from_secs(3600))),
            Job::Capture => {
                let Some(hold) = self.holds.pop_front() else { return };
                Some(Request::post(&hold.to_string(), &buyer, &shop, Amount(2)).request_key(&key))
            }
            Job::Statement => None,
        };
        let Some(connection) = wires.connect() else { return };
        match write {
            Some(request) => http::send(wires, connection, &CustomerStep::Write(request)),
            None => {
                http::get(wires, connection, &format!("/accounts/{buyer}/statement?limit={STATEMENT_LINES}"))
            }
        }
        self.open.push((connection, self.attempts.len()));
        self.attempts.push(Attempt { job, sent: wires.now, served: None });
    }
}

impl GatewayClient for Shop {
    fn poll(&mut self, world: &mut World, wires: &mut Wires) {
        self.open.retain(|&(connection, index)| {
            let Some(reply) = wires.take_reply(connection) else { return true };
            wires.hang_up(connection);
            if matches!(reply, ToClient::Bytes(response) if response.starts_with(b"HTTP/1.1 2")) {
                self.attempts[index].served = Some(world.now);
                self.holds.extend((self.attempts[index].job == Job::Hold).then_some(index));
            }
            false
        });

        if let Some(since) = self.waits_since() {
            let is_in_time = world.now <= since + bounds::answer(&world.options.timeouts);
            assert!(is_in_time, "Q2: the shop's request of {since:?} gets no answer");
        }

        while let Some((job, interval_us, due)) = self.schedule.iter_mut().find(|(.., due)| *due <= world.now)
        {
            due.0 += *interval_us;
            let job = *job;
            self.send(job, wires);
        }
    }

    fn next_deadline(&self) -> Option<Time> {
        self.schedule.iter().map(|(.., due)| *due).min()
    }
}
