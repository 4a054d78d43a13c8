//! Transactions with keys: how a coordinator carries them out, however often it has to ask.
//!
//! The shard of the account that pays remembers the key (see
//! [`keys`](crate::bank::numbered::keys)). Each attempt is a transaction of its own. If an earlier
//! attempt is undecided, the next one is refused, and the coordinator tries again after a pause.
//!
//! An attempt tells the shard until when it may count, by the shard's own time. Without that limit,
//! a coordinator that was suspended with a transfer in hand would carry it out after the shard has
//! forgotten the key, and pay twice. The limit therefore follows from a time that the coordinator
//! knew when its client asked, or learned at once.
//!
//! A leader without room for another key shortens the limit, so that the attempt is late. The
//! coordinator then asks for the time again, which tells the two reasons apart.

use std::time::Duration;

use crate::bank::command::{Deadline, Intent, Keyed, ONLY_KNOWN, ShardTime, hash_contents};
use crate::bank::numbered::keys::hash_key;
use crate::bank::numbered::transaction;
use crate::base::config::{Limits, Timeouts, Topology};
use crate::base::types::{AccountId, KeyText, ShardId, Time, Transfer};
use crate::two_phase::admission::queue::Stop;
use crate::two_phase::io::Output;
use crate::two_phase::links::Links;
use crate::two_phase::links::link::ShardLink;
use crate::two_phase::message::Request;
use crate::two_phase::numbered::clock::{ClockAges, KnownClock};
use crate::two_phase::numbered::transaction::{Body, NumberedTxn};
use crate::two_phase::op::Outcome;

/// The parts of a request that depend on the time of its key's shard. All attempts have the same
/// limit. The deadline of a reservation changes only while the request waits in a pipeline.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Terms {
    /// The shard's time after which an attempt is refused.
    until: ShardTime,
    intent: Intent<Deadline>,
}

/// A key, and the state of the attempts with it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Key {
    account: AccountId,
    home: ShardId,
    text: KeyText,
    contents: u128,
    /// `None` until the time of the shard is known.
    terms: Option<Terms>,
    /// [`ShardLink::losses`] when the coordinator accepted the request.
    losses: u64,
    /// The shard called the last attempt late, and the reason is not known yet.
    was_late: bool,
    /// The request is a reservation that has waited since it got its deadline.
    has_stale_deadline: bool,
}

impl Key {
    /// The key of these valid transfers. It belongs to `owner`, or else to the lowest payer.
    pub(crate) fn new(
        topology: &Topology,
        owner: Option<AccountId>,
        text: KeyText,
        transfers: &[Transfer],
    ) -> Key {
        let account = owner.unwrap_or_else(|| transaction::payer(transfers));
        let contents = hash_contents(transfers);
        let home = topology.placement().home_of(account).expect("the transfers are valid");
        Key {
            account,
            home,
            text,
            contents,
            terms: None,
            losses: 0,
            was_late: false,
            has_stale_deadline: false,
        }
    }

    /// The shard that remembers the key.
    pub(crate) fn home(&self) -> ShardId {
        self.home
    }

    pub(crate) fn hashed(&self) -> u128 {
        hash_key(self.account, &self.text)
    }

    /// The form in which the key reaches that shard.
    pub(crate) fn encoded(&self) -> Keyed<'_> {
        let Terms { until, intent } = self.terms.expect("B3: no attempt leaves without its limit");
        Keyed { account: self.account, text: &self.text, contents: self.contents, until, intent }
    }

    /// Notes that the coordinator has accepted the request. A connection to the key's shard that
    /// ends from now on may mean that this machine has slept.
    pub(crate) fn accepted(&mut self, links: &[ShardLink]) {
        self.losses = links[self.home.index()].losses;
    }

    /// Notes that an attempt was refused, and that another one follows.
    pub(crate) fn refused(&mut self, was_late: bool) {
        self.was_late = was_late;
    }

    fn needs_clock(&self) -> bool {
        self.terms.is_none() || self.was_late || self.has_stale_deadline
    }

    /// Lets the TTL of a reservation begin now. The limit of its attempts stays (B4).
    fn set_deadline(&mut self, body: &Body, shard_time: ShardTime) {
        if let Some(terms) = &mut self.terms {
            terms.intent = body.intent(shard_time);
        }
        self.has_stale_deadline = false;
    }

    /// Makes the next attempt ready with this time of the shard, unless it shows that none helps.
    fn learn(&mut self, now: Time, body: &Body, clock: KnownClock, attempt_ms: u64) -> Result<(), Stop> {
        if self.has_stale_deadline {
            self.set_deadline(body, clock.shows(now));
            return Ok(());
        }
        let Some(Terms { until, intent }) = self.terms else {
            let intent = body.intent(clock.shows(now));
            let has_room = !clock.is_full || !intent.takes_key();
            self.terms =
                Some(Terms { until: if has_room { clock.now + attempt_ms } else { ONLY_KNOWN }, intent });
            return Ok(());
        };
        self.was_late = false;
        let has_ended = matches!(intent, Intent::Hold(Deadline(end)) if end <= clock.now);
        if until <= clock.now || has_ended {
            Err(TOO_LATE)
        } else if clock.is_full {
            Err(Stop::Answer(Outcome::KeysFull))
        } else {
            // The room was promised to other attempts, which did not need it.
            Ok(())
        }
    }
}

impl NumberedTxn {
    /// Whether this is the reservation of a numbered account, whose deadline the coordinator sets.
    pub(crate) fn has_deadline(&self) -> bool {
        self.key().and_then(|key| key.terms).is_some_and(|terms| matches!(terms.intent, Intent::Hold(_)))
    }

    /// Notes that the transaction leaves its pipeline, where a reservation's TTL does not run.
    /// Without
    /// `shard_time`, admission asks for the time of the shard.
    pub(crate) fn restart_ttl(&mut self, shard_time: Option<ShardTime>) {
        if !self.has_deadline() {
            return;
        }
        let Some((key, body)) = self.key_mut() else { return };
        match shard_time {
            Some(shard_time) => key.set_deadline(body, shard_time),
            None => key.has_stale_deadline = true,
        }
    }
}

/// The time of a shard, if it is recent enough for the deadline of a reservation.
pub(crate) fn exact_clock(now: Time, link: &ShardLink, limits: &Limits) -> Option<KnownClock> {
    let is_exact = |clock: &KnownClock| {
        link.leader() == Some(clock.from) && now.since(clock.at) < ClockAges::new(limits).exact
    };
    link.clock.known().filter(is_exact)
}

/// The client asked so long ago that a new limit would prove nothing. This attempt is not sent, but
/// an earlier one may still take effect.
const TOO_LATE: Stop = Stop::Answer(Outcome::Unknown);

/// Sets the limit of an attempt, and asks for the shard's time if it is not known well enough.
pub(crate) fn await_clock(
    now: Time,
    txn: &mut NumberedTxn,
    since: Time,
    links: &mut Links,
    timeouts: &Timeouts,
    limits: &Limits,
    out: &mut Output,
) -> Result<(), Stop> {
    let Some((key, body)) = txn.key_mut().filter(|(key, _)| key.needs_clock()) else { return Ok(()) };
    let ages = ClockAges::new(limits);
    let home = key.home.index();
    let link = &mut links[home];
    let age = link.clock.known().map_or(Duration::MAX, |clock| now.since(clock.at));
    // A virtual machine that was suspended does not know it, but its connections end.
    let may_have_slept = key.losses != link.losses;
    let is_old = may_have_slept || now.since(since) >= ages.usable;
    let is_true = |clock: &KnownClock| !is_old || clock.at <= since;
    // The time of a reservation begins now. The time of a shard stands still while it
    // remembers no keys, and a new leader may be behind the old one.
    let is_hold = matches!(body, Body::Hold { .. });
    let is_new = |clock: &KnownClock| clock.at >= since;
    let is_exact =
        |clock: &KnownClock| link.leader() == Some(clock.from) && (is_new(clock) || age < ages.exact);
    let known = link.clock.known().filter(|clock| match key.was_late {
        true => is_new(clock),
        false => age < ages.usable && is_true(clock) && (!is_hold || is_exact(clock)),
    });
    let timeout = timeouts.unreachable();
    if known.is_none()
        && link.clock.waiting_since().is_some_and(|at| at + timeout <= now)
        && link.servers.search_since + timeout <= now
    {
        // Another server may lead by now if this one hangs. If it is only slow, its answer
        // still counts.
        link.clock.forget(|_, at| at + timeouts.read() <= now);
        links.search(now, home);
    }
    let readiness = match known {
        Some(clock) => key.learn(now, body, clock, limits.attempt_ms),
        None if is_old || now.since(since) >= timeouts.read() => Err(TOO_LATE),
        None => Err(Stop::NotYet),
    };
    let link = &links[home];
    let is_due = (known.is_none() || age >= ages.refreshed) && link.clock.next_question() <= now;
    if let Some(leader) = link.leader().filter(|_| is_due) {
        let request = links.request_number();
        links[home].clock.asked(now, request, timeouts.heartbeat());
        out.send.push((leader, Request::Clock { request }));
    }
    readiness
}

/// When to ask for the time of a shard again.
pub(crate) fn next_clock_request(key: &Key, links: &Links) -> Option<Time> {
    let link = &links[key.home.index()];
    link.leader().filter(|_| key.needs_clock()).map(|_| link.clock.next_question())
}
