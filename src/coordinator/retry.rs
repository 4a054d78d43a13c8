//! Retries transactions that failed for a temporary reason: their session was closed before they
//! were executed, other transactions in progress had locked money that they need, a shard was
//! splitting, or their idempotency key had an in-doubt attempt or could not be stored yet. A
//! transaction that has passed its dry run is submitted again in the same way.
//!
//! The failed attempt is aborted permanently, so a retry is a new transaction under a new id. A
//! transfer with a client-chosen id is never retried, because the shard has stored a NO for that
//! id.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::bank::{KeyAnswer, TxnStatus};
use crate::base::config::ClusterTimeouts;
use crate::base::types::{Reason, Time};
use crate::coordinator::admission::queue::{AdmissionQueue, Unsent, ValidOp, Wait};
use crate::coordinator::admission::readiness::TxnReadiness;
use crate::coordinator::io::{CoordinatorEvent, OpAnswer, Output, Retries};
use crate::coordinator::links::ShardLinks;
use crate::coordinator::payload::TxnGroup;
use crate::coordinator::transaction::{RetryReason, TxnBlock};
use crate::two_phase::Decision;

/// How long a transfer that meets locks is retried. Transactions in progress usually end much
/// sooner.
const RETRY_TIMEOUT: Duration = Duration::from_millis(100);

/// The backoff before the first retry. It doubles with each further retry.
const FIRST_BACKOFF: Duration = Duration::from_millis(1);

/// The minimum time for which a transaction is retried during a split. It is longer than the time
/// for which the parent shard takes no new locks before its cut (G3).
const MIN_SPLIT_TIMEOUT: Duration = Duration::from_millis(1500);

/// The longest backoff of a transaction that waits for a split.
const MAX_SPLIT_BACKOFF: Duration = Duration::from_millis(32);

/// The retry state of one transfer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct RetryState {
    /// When the transfer was first sent.
    first_sent: Time,
    /// The start of the retry timeout: the first abort, or the last change of `is_moved`.
    since: Time,
    is_moved: bool,
    /// The backoff before the next retry.
    backoff: Duration,
    /// Whether the transfer has an idempotency key. It then gets only one answer, even if that is
    /// *unknown*.
    has_key: bool,
    retries: Retries,
    /// The start and the planned end of the last backoff, until it is added to `retries`.
    last_backoff: Option<(Time, Time)>,
}

impl RetryState {
    /// Adds the last backoff to `retries`. It ended at `sent`, when the next attempt was sent.
    fn record_backoff(&mut self, sent: Time) {
        if let Some((start, _)) = self.last_backoff.take() {
            let paused_us = u32::try_from(sent.since(start).as_micros()).unwrap_or(u32::MAX);
            self.retries.count += 1;
            self.retries.paused_us = self.retries.paused_us.saturating_add(paused_us);
        }
    }
}

/// Tracks the transfers that a coordinator retries after a backoff.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct Retrier {
    /// Unanswered transfers that were aborted before, by tag.
    attempts: BTreeMap<u64, RetryState>,
    /// The total number of retries after a backoff.
    count: u64,
}

impl Retrier {
    /// Registers a retry, and returns the end of its backoff. Returns `None` if that would exceed
    /// `timeout`. `is_moved` means that the attempt failed because of a split.
    fn add(
        &mut self,
        now: Time,
        tag: u64,
        first_sent: Time,
        timeout: Duration,
        has_key: bool,
        is_moved: bool,
    ) -> Option<Time> {
        let first = RetryState {
            first_sent,
            since: now,
            is_moved,
            backoff: FIRST_BACKOFF,
            has_key,
            retries: Retries::default(),
            last_backoff: None,
        };
        let attempt = self.attempts.entry(tag).or_insert(first);
        attempt.record_backoff(first_sent);
        // The wait for a split must not use up the time for the locks that follow it.
        if std::mem::replace(&mut attempt.is_moved, is_moved) != is_moved {
            attempt.since = now;
            attempt.backoff = FIRST_BACKOFF;
        }
        // Coordinators that compete for the same money should not try again at the same time.
        let jitter = Duration::from_micros(now.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 54);
        let at = now + attempt.backoff + jitter;
        if at.since(attempt.since) > timeout {
            return None;
        }
        attempt.backoff = (attempt.backoff * 2).min(if is_moved { MAX_SPLIT_BACKOFF } else { RETRY_TIMEOUT });
        attempt.last_backoff = Some((now, at));
        self.count += 1;
        Some(at)
    }

    /// Adds the retry statistics and the time of the first attempt to the answers of retried
    /// transfers. Forgets each transfer that gets no further answer.
    pub(crate) fn answered(&mut self, answers: &mut [OpAnswer]) {
        if self.attempts.is_empty() {
            return;
        }
        for answer in answers {
            let Some(attempt) = self.attempts.get_mut(&answer.tag) else { continue };
            if let Some(sent) = answer.first_sent {
                attempt.record_backoff(sent);
            }
            answer.retries = attempt.retries;
            answer.first_sent = Some(attempt.first_sent);
            if attempt.has_key || !answer.outcome.is_unknown() {
                self.attempts.remove(&answer.tag);
            }
        }
    }

    /// The number of retries after a backoff so far.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Whether at least `count` transactions are waiting in the backoff between two attempts.
    pub(super) fn has_backing_off(&self, now: Time, count: usize) -> bool {
        let attempts = self.attempts.values();
        let is_backing_off = |attempt: &&RetryState| attempt.last_backoff.is_some_and(|(_, end)| now < end);
        attempts.len() >= count && attempts.filter(is_backing_off).count() >= count
    }

    /// Retries the transactions of a decided group that may succeed under another id. They are
    /// marked as answered in this group.
    pub(super) fn retry_failed(
        &mut self,
        now: Time,
        group: &mut TxnGroup,
        admission: &mut AdmissionQueue,
        links: &ShardLinks,
        timeouts: &ClusterTimeouts,
        out: &mut Output,
    ) {
        let timeouts = timeouts.of_all(&group.participants);
        let mut transfers = 0;
        for i in 0..group.len() {
            if !group.may_retry(i) {
                continue;
            }
            let reason = group.payload.contents.retry(i, group.votes_on(i));
            // While an earlier attempt with the same key is in doubt, wait as long as a read waits
            // for a lock (T6). The same applies if there may be capacity for the key once other
            // transactions are decided.
            let waits = group.votes_on(i).key_answer() == Some(KeyAnswer::Pending)
                || reason == Some(RetryReason::NoCapacityForKey);
            let is_moved = group.votes_on(i).key_answer() == Some(KeyAnswer::Moved);
            let timeout = if is_moved {
                timeouts.read().max(MIN_SPLIT_TIMEOUT)
            } else if waits {
                timeouts.read()
            } else {
                RETRY_TIMEOUT
            };
            // A recovery has taken this coordinator for dead, only because a participant was slow.
            let was_too_slow = links.are_reported_live(&group.participants)
                && group.has_failed_for(i, Decision::Abort, Reason::NoQuorum)
                && group.votes_on(i).iter().any(|vote| vote == TxnStatus::Aborted(Reason::NoQuorum));
            if group.never_executed(i) || was_too_slow || reason == Some(RetryReason::DryRunPassed) {
                retry_at_once(now, group, i, admission);
            } else if is_moved || waits || group.is_contended(i) {
                let tag = group.payload.tags[i];
                let first_sent = group.first_sent().unwrap_or(now);
                let has_key = group.payload.contents.identity(i).key_home().is_some();
                if let Some(end) = self.add(now, tag, first_sent, timeout, has_key, is_moved) {
                    admission.park(Wait::Backoff(end), next_attempt(now, group, i));
                    group.hand_over(i);
                    transfers += 1;
                }
            }
        }
        if transfers > 0 {
            out.events.push(CoordinatorEvent::Repeating { transfers });
        }
    }
}

/// Queues transaction `i` of `group` again, without a backoff.
pub(super) fn retry_at_once(now: Time, group: &mut TxnGroup, i: usize, admission: &mut AdmissionQueue) {
    group.hand_over(i);
    admission.push(next_attempt(now, group, i));
}

/// Builds the retry of transaction `i` of `group`.
fn next_attempt(now: Time, group: &TxnGroup, i: usize) -> Unsent {
    let mut txn = group.txn(i);
    txn.retried(group.payload.contents.retry(i, group.votes_on(i)));
    Unsent::new(now, group.payload.tags[i], ValidOp::Txn(txn))
}
