//! Retries transfers that failed although nothing is wrong with them: their session was closed
//! before they were executed, other transactions in progress held money that they need, or a shard
//! was splitting.
//!
//! Such a transfer is aborted for good, so a retry is a new transaction under a new id. A
//! transfer whose id a client chose is never retried: its register says NO.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::bank::KeyAnswer;
use crate::base::config::Timeouts;
use crate::base::types::{Reason, Time};
use crate::two_phase::admission::queue::{AdmissionQueue, Unsent, Wait, Work};
use crate::two_phase::admission::readiness::Readiness;
use crate::two_phase::coordinator::Coordinator;
use crate::two_phase::group::{Group, Told, Verdict};
use crate::two_phase::io::{Answer, Event, Output, Retries};
use crate::two_phase::links::{Links, cuts};
use crate::two_phase::op::Outcome;
use crate::two_phase::transaction::{Block, Retry};

/// For how long a transfer is retried. Transactions in progress usually end much sooner.
const RETRY_TIMEOUT: Duration = Duration::from_millis(100);

/// The pause before the first retry. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(1);

/// The least time for which a transaction waits for a split. It outlasts a parent's pause (G3).
const MIN_SPLIT_TIMEOUT: Duration = Duration::from_millis(1500);

/// The longest pause of a transaction that waits for a split.
const MAX_SPLIT_PAUSE: Duration = Duration::from_millis(32);

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Attempt {
    /// When the transfer was first sent.
    first_sent: Time,
    /// When it was first aborted, or when its wait for a split began or ended.
    since: Time,
    is_moved: bool,
    pause: Duration,
    /// A transfer with a key has only one answer, which may be *unknown*.
    has_key: bool,
    retries: Retries,
    /// The start and the planned end of the last pause, until it is counted.
    last_pause: Option<(Time, Time)>,
}

impl Attempt {
    /// Counts the last pause, which the attempt that was sent at this time has ended.
    fn count_pause(&mut self, sent: Time) {
        if let Some((start, _)) = self.last_pause.take() {
            let paused_us = u32::try_from(sent.since(start).as_micros()).unwrap_or(u32::MAX);
            self.retries.count += 1;
            self.retries.paused_us = self.retries.paused_us.saturating_add(paused_us);
        }
    }
}

/// The transfers that a coordinator retries after a pause, because of others in progress.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(super) struct Retrier {
    /// Unanswered transfers that were aborted before, by tag.
    attempts: BTreeMap<u64, Attempt>,
    /// How many retries there were.
    count: u64,
}

impl Retrier {
    /// Counts a retry, and returns the end of its pause. `None` if `timeout` is over.
    fn add(
        &mut self,
        now: Time,
        tag: u64,
        first_sent: Time,
        timeout: Duration,
        has_key: bool,
        is_moved: bool,
    ) -> Option<Time> {
        let first = Attempt {
            first_sent,
            since: now,
            is_moved,
            pause: FIRST_PAUSE,
            has_key,
            retries: Retries::default(),
            last_pause: None,
        };
        let attempt = self.attempts.entry(tag).or_insert(first);
        attempt.count_pause(first_sent);
        // The wait for a split must not use up the time for the locks that follow it.
        if std::mem::replace(&mut attempt.is_moved, is_moved) != is_moved {
            attempt.since = now;
            attempt.pause = FIRST_PAUSE;
        }
        // Coordinators that compete for the same money should not try again at the same time.
        let jitter = Duration::from_micros(now.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 54);
        let at = now + attempt.pause + jitter;
        if at.since(attempt.since) > timeout {
            return None;
        }
        attempt.pause = (attempt.pause * 2).min(if is_moved { MAX_SPLIT_PAUSE } else { RETRY_TIMEOUT });
        attempt.last_pause = Some((now, at));
        self.count += 1;
        Some(at)
    }

    /// Completes the answers to transfers that were retried.
    pub(crate) fn answered(&mut self, answers: &mut [Answer]) {
        if self.attempts.is_empty() {
            return;
        }
        for answer in answers {
            let Some(attempt) = self.attempts.get_mut(&answer.tag) else { continue };
            if let Some(sent) = answer.first_sent {
                attempt.count_pause(sent);
            }
            answer.retries = attempt.retries;
            answer.first_sent = Some(attempt.first_sent);
            if attempt.has_key || answer.outcome != Outcome::Unknown {
                self.attempts.remove(&answer.tag);
            }
        }
    }

    /// The number of retries so far.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Whether at least `count` transactions are pausing between two attempts.
    pub(super) fn has_pausing(&self, now: Time, count: usize) -> bool {
        let attempts = self.attempts.values();
        let is_pausing = |attempt: &&Attempt| attempt.last_pause.is_some_and(|(_, end)| now < end);
        attempts.len() >= count && attempts.filter(is_pausing).count() >= count
    }

    /// Retries those transactions of a decided group that may succeed under another id. They count
    /// as answered in this group.
    pub(super) fn retry_failed(
        &mut self,
        now: Time,
        group: &mut Group,
        admission: &mut AdmissionQueue,
        links: &Links,
        timeouts: &Timeouts,
        out: &mut Output,
    ) {
        let mut transfers = 0;
        for i in 0..group.tags.len() {
            if !group.may_retry(i) {
                continue;
            }
            let reason = group.contents.retry(i, group.votes_on(i));
            // An attempt that comes after an undecided one waits as a read waits for a hold (T6).
            // So does one for whose key there may be room once others are decided.
            let waits = group.votes_on(i).key_answer() == Some(KeyAnswer::Pending)
                || reason == Some(Retry::NoRoomForKey);
            let is_moved = group.votes_on(i).key_answer() == Some(KeyAnswer::Moved);
            let timeout = if is_moved {
                timeouts.read().max(MIN_SPLIT_TIMEOUT)
            } else if waits {
                timeouts.read()
            } else {
                RETRY_TIMEOUT
            };
            if group.never_executed(i) || reason == Some(Retry::Checked) {
                retry_at_once(now, group, i, admission, links);
            } else if is_moved || waits || group.is_contended(i) {
                let tag = group.tags[i];
                let first_sent = group.first_sent.unwrap_or(now);
                let has_key = group.contents.identity(i).key_home().is_some();
                if let Some(end) = self.add(now, tag, first_sent, timeout, has_key, is_moved) {
                    admission.park(Wait::Pause(end), next_attempt(now, group, i, links));
                    group.told[i] = Told::Final;
                    transfers += 1;
                }
            }
        }
        if transfers > 0 {
            out.events.push(Event::Repeating { transfers });
        }
    }
}

impl Coordinator {
    /// Gives another attempt to those transactions of a decided group whose refusal need not be
    /// final. They count as answered in this group.
    pub(super) fn retry_failed(&mut self, now: Time, group_id: u64, verdicts: &[Verdict], out: &mut Output) {
        let group = self.groups.get_mut(&group_id).expect("T3: a group is told before it finishes");
        cuts::ask_moved(now, group, &mut self.links, out);
        self.pipelines.0.review(group, out);
        self.retrier.retry_failed(now, group, &mut self.admission, &self.links, &self.timeouts, out);
        for i in (0..verdicts.len()).filter(|i| verdicts[*i] == Verdict::Abort(Reason::StorageFull)) {
            self.follow_refusal(now, group_id, i, out);
        }
    }
}

/// Queues a transaction again at once.
pub(super) fn retry_at_once(
    now: Time,
    group: &mut Group,
    i: usize,
    admission: &mut AdmissionQueue,
    links: &Links,
) {
    group.told[i] = Told::Final;
    admission.push(next_attempt(now, group, i, links));
}

/// The retry of transaction `i` of a group.
fn next_attempt(now: Time, group: &Group, i: usize, links: &Links) -> Unsent {
    let mut txn = group.txn(i);
    txn.retried(group.contents.retry(i, group.votes_on(i)));
    Unsent::new(now, group.tags[i], Work::Txn(txn), links)
}
