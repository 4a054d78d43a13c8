//! A server's recoverer, which finishes the transactions and sessions of other coordinators (T4,
//! T7). It is the commit machine with its driver, and has no clients.

use crate::base::config::Lineups;
use crate::base::config::{ClusterTimeouts, Limits, Roster, Timeouts, Topology};
use crate::base::types::{Session, ShardId, Time};
use crate::coordinator::driver::{Clients, Driver, WantedLeaders};
use crate::coordinator::io::{LinkEvent, Output};
use crate::coordinator::links::link::TaskKind;
use crate::two_phase::{Expiry, InDoubtTxn, Request};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum RecoveryInput {
    Link(LinkEvent),
    Lineups(Lineups),
    Recover(InDoubtTxn),
    /// Expires a session that this server's shard has issued.
    Expire(Session, Expiry),
    /// Stops all recoveries and expiries, because this server lost the leadership or leads in
    /// another ballot.
    Abandon,
    TurnEnd,
}

impl From<LinkEvent> for RecoveryInput {
    fn from(event: LinkEvent) -> RecoveryInput {
        RecoveryInput::Link(event)
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Recoverer {
    pub(super) driver: Driver,
}

struct NoClients;

impl Clients for NoClients {
    fn wanted_leaders(&self) -> WantedLeaders {
        WantedLeaders::None
    }
}

impl Recoverer {
    pub(crate) fn new(topology: Topology, timeouts: Timeouts, now: Time) -> Recoverer {
        Recoverer {
            // A recovery takes its participants from the lock, and routes no account.
            driver: Driver::lazy(topology, topology.unmoved(), timeouts, now),
        }
    }

    /// Adds the clusters that were added after the bank was created. Call this before the first
    /// step.
    pub(crate) fn with_roster(self, roster: Roster, now: Time) -> Recoverer {
        Recoverer { driver: self.driver.with_roster(roster, now) }
    }

    pub(crate) fn set_timeouts(&mut self, timeouts: &ClusterTimeouts) {
        self.driver.set_timeouts(timeouts);
    }

    pub(crate) fn with_limits(mut self, limits: Limits) -> Recoverer {
        self.driver.limits = limits;
        self
    }

    /// Handles one input, and appends the resulting requests and events to `out`.
    pub(crate) fn step(&mut self, now: Time, input: RecoveryInput, out: &mut Output) {
        let driver = &mut self.driver;
        let clients = &mut NoClients;
        driver.dormant &=
            matches!(input, RecoveryInput::TurnEnd | RecoveryInput::Link(_) | RecoveryInput::Lineups(_));
        match input {
            RecoveryInput::Link(event) => driver.on_link_event(now, event, clients, out),
            RecoveryInput::Lineups(lineups) => driver.links.learn(now, &lineups),
            RecoveryInput::Recover(txn) => {
                for shard in &txn.participants {
                    driver.links.extend_to(*shard, now);
                }
                driver.machine.recover(txn, driver.limits.recoveries);
                driver.advance(now, clients, out);
            }
            RecoveryInput::Expire(session, expiry) => self.expire(now, session, expiry, out),
            RecoveryInput::Abandon => {
                driver.machine.drop_recoveries();
                driver.machine.drop_expiries();
                driver.advance(now, clients, out);
            }
            RecoveryInput::TurnEnd if driver.dormant => {}
            RecoveryInput::TurnEnd => {
                driver.check_links(now, clients, out);
                driver.send(now, clients, out);
                driver.rest_if_quiet(true);
            }
        }
    }

    fn expire(&mut self, now: Time, session: Session, expiry: Expiry, out: &mut Output) {
        let driver = &mut self.driver;
        // If too many expiries are in progress, the leader requests this one again later.
        if driver.machine.expiries().len() < driver.limits.recoveries {
            driver.links.extend_to(ShardId(expiry.shard_count), now);
            driver.machine.expire(session, expiry);
            driver.advance(now, &mut NoClients, out);
        }
    }

    /// The time at which the recoverer needs a turn even if no input arrives.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        if self.driver.dormant { None } else { self.driver.next_deadline(&NoClients) }
    }

    /// An upper bound for the bytes that all expiries in progress may still send to any one shard.
    pub(crate) fn expiry_bytes(&self) -> u64 {
        let expire = |session: &Session| TaskKind::Commit(Request::Expire(*session));
        self.driver
            .machine
            .expiries()
            .keys()
            .map(|session| self.driver.task_bytes(expire(session)) as u64)
            .sum()
    }
}
