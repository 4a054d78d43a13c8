//! A server's recoverer, which finishes the transactions and sessions of other coordinators (T4,
//! T7). It is the commit machine with its driver, and has no clients.

use crate::base::config::rules::Feature;
use crate::base::config::{ClusterTimeouts, Limits, Roster, Timeouts, Topology};
use crate::base::types::{Session, ShardId, Time};
use crate::coordinator::driver::{Clients, Driver, WantedLeaders};
use crate::coordinator::io::{LinkEvent, Output};
use crate::coordinator::links::level::ask_for_level;
use crate::coordinator::links::link::TaskKind;
use crate::two_phase::{Expiry, InDoubtTxn, Request};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum RecoveryInput {
    Link(LinkEvent),
    Recover(InDoubtTxn),
    /// Expires a session that this server's shard has issued.
    Expire(Session, Expiry),
    /// Stops all recoveries and expiries, because this server lost the leadership or leads in
    /// another ballot.
    Abandon,
    /// Asks the leaders of all shards for their levels.
    AskLevels,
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
    clients: NoClients,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct NoClients {
    awaits_levels: bool,
}

impl Clients for NoClients {
    fn wanted_leaders(&self) -> WantedLeaders {
        if self.awaits_levels { WantedLeaders::All } else { WantedLeaders::None }
    }
}

impl Recoverer {
    pub(crate) fn new(topology: Topology, timeouts: Timeouts, now: Time) -> Recoverer {
        Recoverer {
            // A recovery takes its participants from the lock, and routes no account.
            driver: Driver::lazy(topology, topology.unmoved(), timeouts, now),
            clients: NoClients { awaits_levels: false },
        }
    }

    /// Adds the clusters that were added after the bank was created. Call this before the first
    /// step.
    pub(crate) fn with_roster(self, roster: Roster, now: Time) -> Recoverer {
        Recoverer { driver: self.driver.with_roster(roster, now), ..self }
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
        let Recoverer { driver, clients } = self;
        driver.dormant &= matches!(input, RecoveryInput::TurnEnd | RecoveryInput::Link(_));
        match input {
            RecoveryInput::Link(event) => driver.on_link_event(now, event, clients, out),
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
            RecoveryInput::AskLevels => {
                clients.awaits_levels = true;
                for index in 0..driver.links.len() {
                    driver.links.search(now, index);
                }
            }
            RecoveryInput::TurnEnd if driver.dormant => {}
            RecoveryInput::TurnEnd => {
                driver.check_links(now, clients, out);
                driver.send(now, clients, out);
                clients.awaits_levels &= driver.links.is_searching();
                driver.rest_if_quiet(!clients.awaits_levels);
            }
        }
    }

    fn expire(&mut self, now: Time, session: Session, expiry: Expiry, out: &mut Output) {
        let Recoverer { driver, clients } = self;
        // If too many expiries are in progress, the leader requests this one again later.
        if driver.machine.expiries().len() < driver.limits.recoveries {
            driver.links.extend_to(ShardId(expiry.shard_count), now);
            driver.machine.expire(session, expiry);
            driver.advance(now, clients, out);
        }
        // G11: the expiry may be waiting for a shard that has been upgraded since.
        let Driver { links, timeouts, .. } = driver;
        if links.is_added(session.shard()) {
            for shard in links.shards() {
                ask_for_level(now, shard, Feature::AddedIssuers, links, timeouts, out);
            }
        }
    }

    /// The time at which the recoverer needs a turn even if no input arrives.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        if self.driver.dormant { None } else { self.driver.next_deadline(&self.clients) }
    }

    /// Whether every founding shard other than `except` is known to support `feature`.
    pub(crate) fn other_founders_have(&self, except: ShardId, feature: Feature) -> bool {
        self.driver.links.founders().iter().all(|link| link.shard == except || link.level.has(feature))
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
