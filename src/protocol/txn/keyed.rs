//! Transactions with keys: how a coordinator carries them out, however often it has to ask.
//!
//! The shard of the account that pays remembers the key (see
//! [`keys`](crate::protocol::bank::keys)). Each attempt is a transaction of its own. If an earlier
//! attempt is undecided, the next one is refused, and the coordinator tries again after a pause.
//!
//! An attempt tells the shard until when it may count, by the shard's own time. Without that limit,
//! a coordinator that was suspended with a transfer in hand would carry it out after the shard has
//! forgotten the key, and pay twice. The limit therefore follows from a time that the coordinator
//! knew when its client asked, or learned at once.
//!
//! A leader without room for another key shortens the limit, so that the attempt is late. The
//! coordinator then asks for the time again, which tells the two reasons apart.

use std::sync::Arc;
use std::time::Duration;

use crate::protocol::bank::command::Keyed;
use crate::protocol::bank::keys::{KeyAnswer, ONLY_KNOWN, ShardTime, hash_contents};
use crate::protocol::bank::pending::Intent;
use crate::protocol::bank::{Status, bundle};
use crate::protocol::txn::bundles::WaitingBundle;
use crate::protocol::txn::coordinator::Coordinator;
use crate::protocol::txn::group::Group;
use crate::protocol::txn::io::{Outcome, Output};
use crate::protocol::txn::link::KnownClock;
use crate::protocol::txn::message::Request;
use crate::types::{AccountId, Reason, ShardId, Time, Transfer};

/// The age up to which the time of a shard serves as the base of a limit, as a share of that limit.
const USABLE: u32 = 4;
/// The age from which a coordinator asks for the time again.
const REFRESHED: u32 = 100;
/// The age up to which a reservation is counted from it.
const EXACT: u32 = 600;

/// Whether an attempt has what it needs from the shard of its key.
pub(super) enum Readiness {
    Ready,
    Waits,
    /// The client asked so long ago that a new limit would prove nothing.
    TooLate,
    /// The shard has no room for the key.
    Full,
}

/// A key, and what it stands for.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Key {
    account: AccountId,
    /// The shard of the account.
    pub home: ShardId,
    text: Arc<[u8]>,
    contents: u128,
    intent: Intent,
    /// The shard's time after which an attempt is refused. `None` until the time is known.
    pub until: Option<ShardTime>,
    /// [`ShardLink::losses`](super::link::ShardLink::losses) when the client asked.
    losses: u64,
    /// The shard called the last attempt late, and the reason is not known yet.
    was_late: bool,
}

impl Key {
    /// The form in which the key reaches the shard that remembers it.
    pub fn encoded(&self) -> Keyed<'_> {
        let until = self.until.expect("B3: no attempt leaves without its limit");
        Keyed { account: self.account, text: &self.text, contents: self.contents, until, intent: self.intent }
    }

    /// The key for the next attempt.
    pub fn after_attempt(self, was_late: bool) -> Key {
        Key { was_late, ..self }
    }

    fn needs_clock(&self) -> bool {
        self.until.is_none() || self.was_late
    }

    /// Makes the next attempt ready with this time of the shard, unless it shows that none helps.
    fn learn(&mut self, now: Time, clock: KnownClock, attempt_ms: u64) -> Readiness {
        let Some(until) = self.until else {
            let has_room = !clock.is_full || !self.intent.takes_key();
            self.until = Some(if has_room { clock.now + attempt_ms } else { ONLY_KNOWN });
            if let Intent::Hold { ms } = &mut self.intent {
                *ms += clock.now + now.since(clock.at).as_millis() as ShardTime;
            }
            return Readiness::Ready;
        };
        self.was_late = false;
        let has_ended = matches!(self.intent, Intent::Hold { ms: end } if end <= clock.now);
        if until <= clock.now || has_ended {
            Readiness::TooLate
        } else if clock.is_full {
            Readiness::Full
        } else {
            // The room was promised to other attempts, which did not need it.
            Readiness::Ready
        }
    }
}

impl Group {
    /// The answer to the client of a transaction with a key that was refused because of it.
    pub fn keyed_outcome(&self, answer: KeyAnswer) -> Outcome {
        let only_known = self.key.as_ref().is_some_and(|key| key.until == Some(ONLY_KNOWN));
        match answer {
            KeyAnswer::Done => Outcome::Committed,
            KeyAnswer::Gone => Outcome::NotReserved,
            KeyAnswer::Taken => Outcome::Aborted(Reason::IdReused),
            KeyAnswer::Late if only_known => Outcome::KeysFull,
            KeyAnswer::Pending | KeyAnswer::Late => Outcome::Unknown,
        }
    }

    /// Whether the leader may have refused transaction `i` for lack of room for its key.
    pub fn may_lack_room(&self, i: usize) -> bool {
        self.key_answer(i) == Some(KeyAnswer::Late)
            && self.key.as_ref().is_some_and(|key| key.encoded().may_take_key())
    }

    /// What the key says about transaction `i`, if it is a NO because of that.
    pub fn key_answer(&self, i: usize) -> Option<KeyAnswer> {
        self.votes.iter().flatten().find_map(|statuses| match statuses[i] {
            Status::Keyed(answer) => Some(answer),
            _ => None,
        })
    }
}

impl Coordinator {
    pub(super) fn submit_keyed(
        &mut self,
        now: Time,
        tag: u64,
        text: Arc<[u8]>,
        transfers: Arc<[Transfer]>,
        intent: Intent,
        out: &mut Output,
    ) {
        let payer = self.topology.home_of(bundle::payer(&transfers));
        let participants = match (intent, bundle::participants(&self.topology, &transfers)) {
            // This names an account only.
            (Intent::Void, _) => payer.map(|home| vec![home]).ok_or(Reason::UnknownAccount),
            (Intent::Hold { .. }, Ok(_)) => Ok(payer.into_iter().collect()),
            (_, participants) => participants,
        };
        let participants = match participants {
            Ok(participants) => participants,
            Err(reason) => return self.answer(tag, Outcome::Aborted(reason), None, out),
        };
        let account = bundle::payer(&transfers);
        let home = self.topology.home_of(account).expect("the transfers are valid");
        let losses = self.links[home.index()].losses;
        let key = Some(Key {
            account,
            home,
            text,
            contents: hash_contents(&transfers),
            intent,
            until: None,
            losses,
            was_late: false,
        });
        self.look_for(now, &participants);
        let waiting = WaitingBundle::new(now, tag, transfers, participants);
        self.await_support(WaitingBundle { key, ..waiting });
    }

    /// Sets the limit of an attempt, and asks for the shard's time if it is not known well enough.
    pub(super) fn prepare_key(
        &mut self,
        now: Time,
        waiting: &mut WaitingBundle,
        out: &mut Output,
    ) -> Readiness {
        let attempt = Duration::from_millis(self.limits.attempt_ms);
        let Some(key) = waiting.key.as_mut().filter(|key| key.needs_clock()) else {
            return Readiness::Ready;
        };
        let home = key.home.index();
        let link = &mut self.links[home];
        let age = link.clock.map_or(attempt, |clock| now.since(clock.at));
        // A virtual machine that was suspended does not know it, but its connections end.
        let may_have_slept = key.losses != link.losses;
        let is_old = may_have_slept || now.since(waiting.since) >= attempt / USABLE;
        let is_true = |clock: &KnownClock| !is_old || clock.at <= waiting.since;
        // The time of a reservation begins now. The time of a shard stands still while it
        // remembers no keys, and a new leader may be behind the old one.
        let is_hold = matches!(key.intent, Intent::Hold { .. });
        let is_new = |clock: &KnownClock| clock.at >= waiting.since;
        let is_exact = |clock: &KnownClock| {
            link.leader() == Some(clock.from) && (is_new(clock) || age < attempt / EXACT)
        };
        let known = link.clock.filter(|clock| match key.was_late {
            true => is_new(clock),
            false => age < attempt / USABLE && is_true(clock) && (!is_hold || is_exact(clock)),
        });
        let asked = link.clock_asked.values().next().copied();
        let patience = self.timeouts.unreachable();
        if known.is_none()
            && asked.is_some_and(|at| at + patience <= now)
            && link.servers.search_since + patience <= now
        {
            // Another server may lead by now if this one hangs. If it is only slow, its answer
            // still counts.
            link.clock_asked.retain(|_, at| *at + self.timeouts.read() > now);
            link.search(now, self.next_request);
        }
        let readiness = match known {
            Some(clock) => key.learn(now, clock, self.limits.attempt_ms),
            None if is_old => Readiness::TooLate,
            None if now.since(waiting.since) < self.timeouts.read() => Readiness::Waits,
            None => Readiness::TooLate,
        };
        if let Some(leader) =
            link.leader().filter(|_| (known.is_none() || age >= attempt / REFRESHED) && link.clock_due <= now)
        {
            link.clock_due = now + self.timeouts.heartbeat();
            let request = self.request_number();
            self.links[home].clock_asked.insert(request, now);
            out.send.push((leader, Request::Clock { request }));
        }
        readiness
    }

    /// When to ask for the time of a shard again.
    pub(super) fn next_clock_request(&self, waiting: &WaitingBundle) -> Option<Time> {
        let key = waiting.key.as_ref().filter(|key| key.needs_clock())?;
        let link = &self.links[key.home.index()];
        link.leader().map(|_| link.clock_due)
    }
}
