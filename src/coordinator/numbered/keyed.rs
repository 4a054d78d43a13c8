//! Executes transactions of numbered accounts with idempotency keys, so that they take effect at
//! most once however many attempts they need.
//!
//! The shard of the paying account stores the key (see [`keys`](crate::bank::numbered::keys)). Each
//! attempt is a separate transaction. If an earlier attempt is in doubt, the next one is refused,
//! and the coordinator retries after a backoff.
//!
//! Each attempt carries a time limit, in the shard's own time, after which the shard refuses it as
//! *late*. Without that limit, a coordinator that was suspended in the middle of a transfer would
//! execute it after the shard has forgotten the key, and pay twice. The limit is therefore based on
//! a shard time that the coordinator knew when the client's request arrived, or read right
//! afterwards.
//!
//! A leader without capacity for another key shortens the limit, so that the attempt is late. The
//! coordinator then reads the shard's time again, which shows whether time or capacity has run out.

use std::time::Duration;

use crate::bank::command::{
    AttemptKey, Deadline, Intent, LOOKUP_ONLY, NumberedRefusal, ShardTime, contents_with_ttl, hash_contents,
};
use crate::bank::numbered::keys::hash_key;
use crate::calls::NumberedRequest;

use crate::base::config::{AccountMap, ClusterTimeouts, Limits};
use crate::base::types::{AccountId, KeyText, ShardId, Time};
use crate::calls::outcome::NumberedCause;
use crate::calls::outcome::{Outcome, WriteOutcome};
use crate::coordinator::admission::readiness::NotAdmitted;
use crate::coordinator::io::Output;
use crate::coordinator::links::ShardLinks;
use crate::coordinator::links::clock::{ClockAges, KnownClock};
use crate::coordinator::links::link::ShardLink;
use crate::coordinator::message::ShardRequest;
use crate::coordinator::numbered::transaction::NumberedTxn;
use crate::coordinator::refusals::RefusalStage;
use crate::coordinator::transaction::{Participants, Transaction};

/// The parts of a request that depend on the time of its key's shard. All attempts have the same
/// time limit. The deadline of a reservation changes only while the request waits in a pipeline.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct AttemptTerms {
    /// The shard's time after which an attempt is refused.
    until: ShardTime,
    intent: Intent<Deadline>,
}

/// The effect of a refusal on the key (L15).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum KeyUsage {
    /// The refusal is only reported, and a reservation does not state its TTL.
    Plain,
    /// The key is looked up, because it may record the refusal already.
    Kept,
    UsedUp,
}

/// An idempotency key, and the state of the attempts with it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct IdempotencyKey {
    account: AccountId,
    /// The shard that stores the key, as the only participant of a transaction.
    home: Participants,
    text: KeyText,
    /// A hash of the transfers for which the key is used.
    contents: u128,
    /// `None` until the time of the shard is known.
    terms: Option<AttemptTerms>,
    /// [`ShardLink::lost_connections`] of the key's shard when the coordinator accepted the
    /// request.
    lost_connections: u64,
    /// Whether the shard refused the last attempt as late, for a reason that is not known yet.
    was_late: bool,
    /// Whether the request is a reservation that has waited in a pipeline since it got its
    /// deadline.
    has_stale_deadline: bool,
    pub usage: KeyUsage,
    pub stage: RefusalStage,
    /// The cause that is being recorded, if any.
    pub recorded: Option<NumberedCause>,
}

impl IdempotencyKey {
    /// Creates the key for `request`, which must be valid. The key belongs to `owner`, or else to
    /// the default owner.
    pub(crate) fn new(
        map: &AccountMap,
        owner: Option<AccountId>,
        text: KeyText,
        request: &NumberedRequest,
        usage: KeyUsage,
    ) -> IdempotencyKey {
        let account = owner.unwrap_or_else(|| request.default_owner());
        let contents = match (request, hash_contents(request.transfers())) {
            (NumberedRequest::Hold { ttl, .. }, hash) if usage != KeyUsage::Plain => {
                contents_with_ttl(hash, *ttl)
            }
            (_, hash) => hash,
        };
        let home = Participants::of(&[map.home_of(account).expect("the request is valid")]);
        IdempotencyKey {
            account,
            home,
            text,
            contents,
            terms: None,
            lost_connections: 0,
            was_late: false,
            has_stale_deadline: false,
            usage,
            stage: RefusalStage::Attempt,
            recorded: None,
        }
    }

    /// The shard that stores the key.
    pub(crate) fn home(&self) -> ShardId {
        self.home[0]
    }

    pub(crate) fn alone(&self) -> &Participants {
        &self.home
    }

    pub(crate) fn hashed(&self) -> u128 {
        hash_key(self.account, &self.text)
    }

    /// Returns the key in the form in which it is sent to its shard.
    pub(crate) fn encoded(&self) -> AttemptKey<'_> {
        let AttemptTerms { until, intent } = self.terms.expect("B3: no attempt leaves without its limit");
        let attempt =
            AttemptKey { account: self.account, text: &self.text, contents: self.contents, until, intent };
        let Some(cause) = self.recorded else { return attempt };
        AttemptKey {
            contents: NumberedRefusal::new(cause, &attempt).contents(),
            until: if self.usage == KeyUsage::Kept { LOOKUP_ONLY } else { until },
            intent: Intent::Cancel,
            ..attempt
        }
    }

    /// Records that the coordinator has accepted the request. From now on, a lost connection to the
    /// key's shard may mean that this machine was suspended.
    pub(crate) fn accepted(&mut self, links: &[ShardLink]) {
        self.lost_connections = links[self.home().index()].lost_connections;
    }

    /// Records that an attempt was refused, and that a retry follows.
    pub(crate) fn refused(&mut self, was_late: bool) {
        self.was_late = was_late;
    }

    fn needs_clock(&self) -> bool {
        self.terms.is_none() || self.was_late || self.has_stale_deadline
    }

    /// Restarts the TTL of a reservation at `shard_time`. The time limit of its attempts stays
    /// (B4).
    fn set_deadline(&mut self, body: &NumberedRequest, shard_time: ShardTime) {
        if let Some(terms) = &mut self.terms {
            terms.intent = body.intent().starting_at(shard_time);
        }
        self.has_stale_deadline = false;
    }

    /// Prepares the next attempt with `clock`, a reading of the shard's time. Fails if the reading
    /// shows that no attempt can succeed.
    fn prepare_attempt(
        &mut self,
        now: Time,
        body: &NumberedRequest,
        clock: KnownClock,
        attempt_ms: u64,
    ) -> Result<(), NotAdmitted> {
        if self.has_stale_deadline {
            self.set_deadline(body, clock.estimate(now));
            return Ok(());
        }
        let Some(AttemptTerms { until, intent }) = self.terms else {
            let intent = body.intent().starting_at(clock.estimate(now));
            let has_capacity = !clock.is_full || !intent.takes_key();
            self.terms = Some(AttemptTerms {
                until: if has_capacity { clock.now + attempt_ms } else { LOOKUP_ONLY },
                intent,
            });
            return Ok(());
        };
        self.was_late = false;
        let has_ended = matches!(intent, Intent::Hold(Deadline(end)) if end <= clock.now);
        if until <= clock.now || has_ended {
            Err(TOO_LATE)
        } else if clock.is_full {
            Err(NotAdmitted::Answer(Outcome::Write(WriteOutcome::KeysFull)))
        } else {
            // The capacity was promised to other attempts, which did not need it.
            Ok(())
        }
    }
}

impl NumberedTxn {
    /// Whether this is a reservation that has a deadline. For numbered accounts, the coordinator
    /// sets the deadline.
    pub(crate) fn has_deadline(&self) -> bool {
        self.key().and_then(|key| key.terms).is_some_and(|terms| matches!(terms.intent, Intent::Hold(_)))
    }

    /// Restarts a reservation's TTL when it leaves its pipeline, because the TTL does not run while
    /// it waits there. If `shard_time` is `None`, admission requests the shard's time.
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

/// Returns the reading of a shard's time if it comes from the current leader, and is recent enough
/// for the deadline of a reservation.
pub(crate) fn exact_clock(now: Time, link: &ShardLink, limits: &Limits) -> Option<KnownClock> {
    let is_exact = |clock: &KnownClock| {
        link.leader() == Some(clock.from) && now.since(clock.at) < ClockAges::new(limits).exact
    };
    link.clock.known().filter(is_exact)
}

/// The result if the client's request is so old that a new time limit would not be safe. This
/// attempt is not sent, but an earlier one may still take effect.
const TOO_LATE: NotAdmitted = NotAdmitted::Answer(Outcome::Write(WriteOutcome::Unknown));

/// Sets the time limit of an attempt. Requests the shard's time if there is no reading that is
/// recent enough. `since` is the time at which the transaction began to wait.
pub(crate) fn await_clock(
    now: Time,
    txn: &mut NumberedTxn,
    since: Time,
    links: &mut ShardLinks,
    timeouts: &ClusterTimeouts,
    limits: &Limits,
    out: &mut Output,
) -> Result<(), NotAdmitted> {
    let patience = timeouts.of_all(txn.participants()).read();
    let Some((key, body)) = txn.key_mut().filter(|(key, _)| key.needs_clock()) else { return Ok(()) };
    let timeouts = timeouts.of(key.home());
    let ages = ClockAges::new(limits);
    let home = key.home().index();
    let link = &mut links[home];
    let age = link.clock.known().map_or(Duration::MAX, |clock| now.since(clock.at));
    // A virtual machine does not notice that it was suspended, but it loses its connections.
    let may_have_slept = key.lost_connections != link.lost_connections;
    let is_old = may_have_slept || now.since(since) >= ages.usable;
    let is_trusted = |clock: &KnownClock| !is_old || clock.at <= since;
    // A reservation's TTL starts now, so it needs a recent reading from the current leader. A
    // shard's time stands still while it stores no keys, and a new leader's time may be behind the
    // old leader's.
    let is_hold = matches!(body, NumberedRequest::Hold { .. });
    let is_new = |clock: &KnownClock| clock.at >= since;
    let is_exact =
        |clock: &KnownClock| link.leader() == Some(clock.from) && (is_new(clock) || age < ages.exact);
    let known = link.clock.known().filter(|clock| match key.was_late {
        true => is_new(clock),
        false => age < ages.usable && is_trusted(clock) && (!is_hold || is_exact(clock)),
    });
    let timeout = timeouts.unreachable();
    if known.is_none()
        && link.clock.waiting_since().is_some_and(|at| at + timeout <= now)
        && link.servers.search_since + timeout <= now
    {
        // The leader may hang, and another server may lead by now. If the leader is only slow, its
        // answer is still accepted.
        link.clock.forget(|_, at| at + timeouts.read() <= now);
        links.search(now, home);
    }
    let is_overdue = now.since(since) >= patience && !links[home].servers.is_reported_live;
    let readiness = match known {
        Some(clock) => key.prepare_attempt(now, body, clock, limits.attempt_ms),
        None if is_old || is_overdue => Err(TOO_LATE),
        None => Err(NotAdmitted::NotYet),
    };
    let link = &links[home];
    let is_due = (known.is_none() || age >= ages.refreshed) && link.clock.next_request_at() <= now;
    if let Some(leader) = link.leader()
        && is_due
    {
        let request = links.take_request_number();
        links[home].clock.note_request(now, request, timeouts.heartbeat());
        out.send.push((leader, ShardRequest::Clock { request }));
    }
    readiness
}

/// Returns the time of the next request for the time of the key's shard, if one is needed.
pub(crate) fn next_clock_request(key: &IdempotencyKey, links: &ShardLinks) -> Option<Time> {
    let link = &links[key.home().index()];
    (link.leader().is_some() && key.needs_clock()).then(|| link.clock.next_request_at())
}
