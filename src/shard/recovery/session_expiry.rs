//! Decides when the sessions that a shard has issued expire (T7): after a long idle time, or sooner
//! if new sessions need their capacity. A *session* is a range of transaction ids whose outcomes
//! the bank remembers.
//!
//! A session that was opened for a client and never used is *unshared*: only its issuer knows it,
//! because its first use reaches the issuer before any other shard. The issuer can therefore
//! *forget* such a session without contacting other shards, with one entry in its log: a close and
//! an expiry together. This also works while other shards have no leader. It has four conditions:
//!
//! * This leader proposed the slot that opened the session. Otherwise an earlier leader may have
//!   passed the session to other shards.
//! * Every first use goes to the issuer first. Otherwise other shards would remember forever a
//!   session that the issuer has forgotten.
//! * No unapplied entry of the log mentions the session. Otherwise the issuer could forget a
//!   session whose first use it has just accepted.
//! * The entry is proposed only when all earlier slots are decided. Otherwise this could happen: a
//!   leader that was cut off proposes the entry in slot 4. Another leader gets the first use
//!   decided in slot 2, and the commit of a transfer in slot 3. The first leader is elected again,
//!   and gets its old vote for slot 4 decided (P2). The other shard, which still holds its half of
//!   the transfer, receives the answer *expired* and aborts.
//!
//! Any other session is *retired*: the recoverer closes and expires it together with the other
//! shards. Time only decides when an expiry begins. The logs decide whether it may continue.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::bank::{Bank, command};
use crate::base::config::limits::RECOVERIES;
use crate::base::types::{Session, Slot, Time, Value};
use crate::paxos::Replica;
use crate::shard::proposing::requests::ProposalQueue;
use crate::two_phase::SIGNS_OF_LIFE;

/// If capacity is needed, an unused session expires after the idle timeout divided by this number:
/// 9 s instead of ten minutes.
const UNUSED_TIMEOUT_DIVISOR: u32 = 64;
/// If capacity is needed, a used session expires after the idle timeout divided by this number: 75
/// s. The bank then forgets the outcomes of its transfers.
const USED_TIMEOUT_DIVISOR: u32 = 8;
/// The shortest time between two checks is the idle timeout divided by this number.
const CHECK_INTERVAL_DIVISOR: u32 = 256;
/// While more sessions should expire than one check handles, the shortest time between two checks
/// is the idle timeout divided by this number.
const BACKLOG_INTERVAL_DIVISOR: u32 = 4096;

/// The maximum number of sessions that one check retires with the help of other shards: as many as
/// a recoverer handles at a time.
const MAX_RETIRED_PER_CHECK: usize = RECOVERIES;
/// The maximum number of sessions that one check forgets. They fit into one slot.
const MAX_FORGOTTEN_PER_CHECK: usize = 2048;
/// The maximum number of sessions whose last use one check looks up. These lookups take about a
/// millisecond.
const MAX_LOOKUPS_PER_CHECK: usize = 4096;
/// An upper bound on the log space that forgetting one session takes.
const BYTES_PER_FORGOTTEN_SESSION: usize = 128;

/// A leader's observations of its shard's sessions. Empty while the server does not lead, and if
/// sessions never expire.
///
/// A check examines only the sessions that have been idle the longest, because there may be tens of
/// thousands of sessions.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SessionExpiry {
    /// The time of the last use of each session.
    used: BTreeMap<Session, Time>,
    /// The sessions that other shards may know, ordered by a time at which each was used. A session
    /// may have been used again since that time.
    queue: BTreeSet<(Time, Session)>,
    /// The sessions that no other shard knows: they were opened for clients in slots that this
    /// leader proposed, and were never used. Newer sessions have higher numbers.
    unheard: BTreeSet<Session>,
    /// The unshared sessions that this leader recently proposed to forget.
    forgetting: BTreeSet<Session>,
    /// The sessions whose expiry is in progress, whether this leader or an earlier one began it.
    retiring: BTreeSet<Session>,
    /// The time of the next check for idle sessions.
    check_at: Option<Time>,
}

/// The idle sessions that should expire now.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Expiring {
    /// The sessions that no other shard knows.
    pub forget: Vec<Session>,
    /// The sessions whose expiry needs the other shards. Each comes with the list of older sessions
    /// that are still live, if the other shards need that list.
    pub retire: Vec<(Session, Vec<Session>)>,
}

/// Returns the part of the `capacity` for sessions that is reserved for coordinators: a sixteenth.
pub(crate) fn kept_for_coordinators(places: usize) -> usize {
    places.saturating_sub(1).div_ceil(16)
}

/// Returns the capacity that must be freed so that clients can open as many new sessions as are
/// reserved for coordinators.
fn wanted(taken: usize, places: usize) -> usize {
    let kept = kept_for_coordinators(places);
    (taken + kept + kept.max(1)).saturating_sub(places)
}

/// The state of one check for idle sessions.
struct Check {
    now: Time,
    after: Duration,
    /// The capacity for sessions that still has to be freed.
    wanted: usize,
    /// The time at which the next session will have been idle for long enough.
    next: Time,
    /// Whether more sessions should expire now than one check handles.
    more: bool,
}

impl Check {
    /// Whether a session that was last used at `used` should expire. It does after an idle time of
    /// `most` in any case, and after `least` if its capacity is needed.
    fn should_expire(&mut self, used: Time, least: Duration, most: Duration) -> bool {
        let idle = self.now.since(used);
        let expires = idle >= most || (self.wanted > 0 && idle >= least);
        if !expires && self.wanted > 0 {
            self.next = self.next.min(used + least);
        }
        expires
    }
}

impl SessionExpiry {
    /// Starts a new leader's observations. The leader knows neither how long a session has been
    /// idle nor which shards know it.
    pub(crate) fn begin(now: Time, after: Option<Duration>, bank: &Bank) -> SessionExpiry {
        let Some(after) = after else { return SessionExpiry::default() };
        // An expiry that has begun is completed, whatever the session's client does. The sessions
        // of a restored bank are closed from the start, but are remembered for as long as other
        // sessions.
        let ends = |(session, closed): &(Session, bool)| *closed && !bank.sessions().is_restored(*session);
        let issued: Vec<(Session, bool)> = bank.sessions().issued().collect();
        let (closed, open): (Vec<_>, Vec<_>) = issued.iter().copied().partition(ends);
        SessionExpiry {
            used: issued.into_iter().map(|(session, _)| (session, now)).collect(),
            queue: open.into_iter().map(|(session, _)| (now, session)).collect(),
            retiring: closed.into_iter().map(|(session, _)| session).collect(),
            check_at: Some(now + after / USED_TIMEOUT_DIVISOR),
            ..SessionExpiry::default()
        }
    }

    /// The time of this leader's next check for idle sessions. The leader waits until every slot
    /// that phase 1 of its election found is applied. Such a slot may forget sessions that no other
    /// shard knows (T7), and an expiry would make them known to the other shards.
    pub(crate) fn next_deadline(&self, replica: &Replica) -> Option<Time> {
        self.check_at.filter(|_| replica.phase1_decided())
    }

    /// Returns the sessions that should expire now.
    pub(crate) fn poll(
        &mut self,
        now: Time,
        after: Option<Duration>,
        bank: &Bank,
        replica: &Replica,
        queue: &ProposalQueue,
    ) -> Expiring {
        if self.next_deadline(replica).is_none_or(|at| at > now) || self.discount_pause(now, after) {
            return Expiring::default();
        }
        self.due(now, after, bank, |sessions| mentioned(sessions, bank, replica, queue))
    }

    /// If the check is so overdue that this machine must have been suspended, marks all sessions as
    /// used now, because clients could not use them in the meantime. Returns whether it did.
    fn discount_pause(&mut self, now: Time, after: Option<Duration>) -> bool {
        let Some((at, after)) = self.check_at.zip(after) else { return false };
        let has_slept = now.since(at) >= after / USED_TIMEOUT_DIVISOR;
        if has_slept {
            self.count_all_as_used(now, after);
        }
        has_slept
    }

    /// Restarts the idle time of every session.
    pub(crate) fn count_all_as_used(&mut self, now: Time, after: Duration) {
        for used in self.used.values_mut() {
            *used = now;
        }
        if self.check_at.is_some() {
            self.check_at = Some(now + after / USED_TIMEOUT_DIVISOR);
        }
    }

    /// The maximum number of log bytes that forgetting sessions may need at any time.
    pub(crate) fn demand(&self) -> u64 {
        (self.unheard.len().min(MAX_FORGOTTEN_PER_CHECK) * BYTES_PER_FORGOTTEN_SESSION) as u64
    }

    /// Records that `sessions` were opened or used in a slot. `is_own` says whether this leader
    /// proposed the slot. If it did not, an earlier leader may have passed the sessions to other
    /// shards.
    pub(crate) fn used(
        &mut self,
        now: Time,
        after: Option<Duration>,
        sessions: &[Session],
        is_own: bool,
        bank: &Bank,
    ) {
        if self.check_at.is_none() {
            return;
        }
        for session in sessions {
            if self.used.insert(*session, now).is_some() {
                if self.unheard.remove(session) {
                    self.queue.insert((now, *session));
                }
                continue;
            }
            if bank.sessions().is_expired(*session) {
                self.used.remove(session);
                continue;
            }
            if wanted(bank.sessions().taken_places(), bank.sessions().places()) > 0 {
                self.crowded(now, after);
            }
            if is_own && bank.sessions().is_naming(*session) {
                self.unheard.insert(*session);
            } else {
                self.queue.insert((now, *session));
            }
        }
    }

    /// Brings the next check forward, because capacity is needed for more sessions.
    pub(crate) fn crowded(&mut self, now: Time, after: Option<Duration>) {
        self.check_at = self.check_at.min(after.map(|after| now + after / CHECK_INTERVAL_DIVISOR));
    }

    /// If a check is due, returns the sessions that should expire now. `mentioned` returns those of
    /// the given sessions that appear in values that are queued, or proposed and not applied.
    fn due(
        &mut self,
        now: Time,
        after: Option<Duration>,
        bank: &Bank,
        mentioned: impl FnOnce(&BTreeSet<Session>) -> BTreeSet<Session>,
    ) -> Expiring {
        let Some(after) = after else { return Expiring::default() };
        if self.check_at.is_none_or(|at| at > now) {
            return Expiring::default();
        }
        self.follow_retirements(bank);
        let leaving: usize = self.retiring.iter().map(|session| bank.sessions().places_of(*session)).sum();
        let taken = bank.sessions().taken_places().saturating_sub(leaving);
        let wanted = wanted(taken, bank.sessions().places());
        let mut check = Check { now, after, wanted, next: now + after / USED_TIMEOUT_DIVISOR, more: false };

        let mut forget = self.idle_and_unheard(&mut check, bank);
        let has_no_candidates = self.unheard.is_empty() || (forget.is_empty() && self.forgetting.is_empty());
        let mentioned = if has_no_candidates { BTreeSet::new() } else { mentioned(&self.unheard) };
        if self.leave_out_mentioned(&mentioned, &mut forget) {
            check.next = now;
        }
        // An expiry without a span of expired sessions sends other shards a list of the older live
        // sessions. Some of these may be about to be forgotten, and the other shards would remember
        // them forever.
        let names_others = !bank.sessions().issues_more();
        let mut retire = Vec::new();
        if !names_others || self.forgetting.is_empty() {
            self.retire_idle(&mut check, bank);
            retire = self
                .retiring
                .iter()
                .take(MAX_RETIRED_PER_CHECK)
                .map(|session| (*session, Vec::new()))
                .collect();
        }
        if names_others && !retire.is_empty() {
            let issued: Vec<Session> = bank.sessions().issued().map(|(session, _)| session).collect();
            for (session, live) in &mut retire {
                live.extend(issued.iter().take_while(|older| *older < session));
                for session in live.iter() {
                    self.is_heard_of(*session);
                }
            }
        }
        self.check_at = Some(if check.more {
            now + after / BACKLOG_INTERVAL_DIVISOR
        } else {
            check.next.max(now + after / CHECK_INTERVAL_DIVISOR)
        });
        Expiring { forget, retire }
    }

    /// Checks the progress of the expiries that were begun. An attempt that ended before it closed
    /// its session has no effect.
    fn follow_retirements(&mut self, bank: &Bank) {
        for session in std::mem::take(&mut self.retiring) {
            if bank.sessions().is_expired(session) {
                self.used.remove(&session);
            } else if bank.sessions().is_closed(session) {
                self.retiring.insert(session);
            } else {
                self.queue.extend(self.used.get(&session).map(|used| (*used, session)));
            }
        }
    }

    /// Returns the sessions that no other shard knows and that should be forgotten, the longest
    /// idle first.
    fn idle_and_unheard(&mut self, check: &mut Check, bank: &Bank) -> Vec<Session> {
        let mut forget = Vec::new();
        let mut gone = Vec::new();
        for session in &self.unheard {
            if bank.sessions().is_expired(*session) {
                gone.push(*session);
                continue;
            }
            let used = self.used.get(session).copied().unwrap_or(check.now);
            if !check.should_expire(used, check.after / UNUSED_TIMEOUT_DIVISOR, check.after) {
                break;
            }
            if forget.len() == MAX_FORGOTTEN_PER_CHECK {
                check.more = true;
                break;
            }
            check.wanted = check.wanted.saturating_sub(1);
            forget.push(*session);
        }
        for session in gone {
            self.unheard.remove(&session);
            self.used.remove(&session);
        }
        forget
    }

    /// Begins the expiry of idle sessions that other shards may know.
    fn retire_idle(&mut self, check: &mut Check, bank: &Bank) {
        // The sessions of a restored bank receive no more transactions, so their capacity is freed
        // first.
        for session in bank.sessions().restored() {
            if check.wanted == 0 || self.retiring.len() >= MAX_RETIRED_PER_CHECK {
                break;
            }
            if self.retiring.insert(session) {
                check.wanted = check.wanted.saturating_sub(bank.sessions().places_of(session));
            }
        }
        // Between two keep-alives, this shard does not see what a client does in other shards.
        let most = check.after + check.after / SIGNS_OF_LIFE;
        let mut looked_up = 0;
        while let Some((noted, session)) = self.queue.first().copied()
            && check.should_expire(noted, check.after / USED_TIMEOUT_DIVISOR, most)
        {
            if self.retiring.len() >= MAX_RETIRED_PER_CHECK || looked_up == MAX_LOOKUPS_PER_CHECK {
                check.more = true;
                break;
            }
            looked_up += 1;
            self.queue.pop_first();
            let Some(used) = self.used.get(&session).copied() else { continue };
            if bank.sessions().is_expired(session) {
                self.used.remove(&session);
            } else if used > noted {
                self.queue.insert((used, session));
            } else if self.retiring.insert(session) {
                check.wanted = check.wanted.saturating_sub(bank.sessions().places_of(session));
            }
        }
    }

    /// Records that other shards may know `session` from now on.
    fn is_heard_of(&mut self, session: Session) {
        if self.unheard.remove(&session) {
            self.queue.extend(self.used.get(&session).map(|used| (*used, session)));
        }
    }

    /// Removes the sessions that the log already mentions from `forget`, because they are being
    /// used or forgotten. Returns whether to check again soon.
    fn leave_out_mentioned(&mut self, mentioned: &BTreeSet<Session>, forget: &mut Vec<Session>) -> bool {
        let before = forget.len();
        forget.retain(|session| !mentioned.contains(session));
        self.forgetting.retain(|session| mentioned.contains(session));
        self.forgetting.extend(&*forget);
        forget.len() < before || !self.forgetting.is_empty()
    }
}

/// Returns those of `sessions` that appear in a queued request, or in a proposal that is not
/// applied.
fn mentioned(
    sessions: &BTreeSet<Session>,
    bank: &Bank,
    replica: &Replica,
    queue: &ProposalQueue,
) -> BTreeSet<Session> {
    let slots = (bank.applied().next().0..).map(Slot);
    let proposed = slots.map_while(|slot| replica.entry(slot)).map(|(_, value)| value);
    let values = proposed.chain(queue.blocks());
    let named = values.flat_map(|value| command::blocks(&value.0)).filter_map(|block| block.ok()?.session());
    named.filter(|session| sessions.contains(session)).collect()
}

/// Encodes the requests that close and expire `sessions`. Each request is small enough for one
/// slot.
pub(crate) fn blocks_to_forget(
    sessions: &[Session],
    added: u16,
    batch_bytes: usize,
) -> impl Iterator<Item = Value> {
    sessions.chunks((batch_bytes / BYTES_PER_FORGOTTEN_SESSION).max(1)).map(move |sessions| {
        let mut blocks = Vec::new();
        for session in sessions {
            command::put_close(&mut blocks, *session, added);
            command::put_expire(&mut blocks, *session, &[]);
        }
        Value(blocks.into())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bank::command::{self, Range};
    use crate::bank::{Effects, begin_anew};
    use crate::base::config::{Limits, Topology};
    use crate::base::types::{AccountId, ShardId, Transfer, Value};

    const AFTER: Duration = Duration::from_secs(600);

    /// Creates a bank with capacity for 33 sessions. 31 were opened at the beginning, and session
    /// `n` was last used at second `used(n)`.
    fn crowd(used: impl Fn(u64) -> u64) -> (SessionExpiry, Bank) {
        let limits = Limits { sessions: 33, ..Limits::default() };
        let mut bank = Bank::new(Topology::default(), ShardId(1)).with_limits(&limits);
        let mut idle = SessionExpiry::begin(Time(0), Some(AFTER), &bank);
        let mut open = Vec::new();
        let mut effects = Effects::default();
        command::put_open(&mut open);
        for number in 1..=31 {
            bank.apply(bank.applied().next(), &Value::from_slice(&open), &mut effects);
            idle.used(Time(0), Some(AFTER), &effects.used, true, &bank);
            idle.used(at(used(number)), Some(AFTER), &effects.used, true, &bank);
        }
        (idle, bank)
    }

    fn at(seconds: u64) -> Time {
        Time(seconds * 1_000_000)
    }

    /// All expiries that are needed begin at once, not one every 75 s.
    #[test]
    fn as_many_expire_as_are_wanted_the_longest_idle_first() {
        let (mut idle, bank) = crowd(|number| 60 - number);
        let mut due = |seconds| {
            let Expiring { forget, retire } =
                idle.due(at(seconds), Some(AFTER), &bank, |_| panic!("others know all of these"));
            assert_eq!(forget, []);
            retire.into_iter().map(|(session, live)| (session.number(), live.len())).collect::<Vec<_>>()
        };
        assert_eq!(due(103), [], "none was idle for 75 s");
        // The capacity for two sessions is reserved for coordinators, and that for two more should
        // be free.
        assert_eq!(due(106), [(30, 29), (31, 30)]);
        assert_eq!(due(107), [], "not yet");
        assert_eq!(
            due(640).len(),
            2,
            "the others may have been used in other shards less than ten minutes ago"
        );
        assert_eq!(due(720).len(), 31);
    }

    /// The machine of a bank with a single server is suspended for an hour, during which its
    /// clients cannot use their sessions.
    #[test]
    fn sleep_is_no_idleness() {
        let (mut idle, bank) = crowd(|_| 0);
        let check = idle.check_at.expect("a check").since(Time(0)).as_secs();
        let mut has_slept = |seconds| idle.discount_pause(at(seconds), Some(AFTER));
        assert_eq!([check, check + 60, check + 3600].map(&mut has_slept), [false, false, true]);
        let nothing = idle.due(at(check + 3670), Some(AFTER), &bank, |_| BTreeSet::new());
        assert_eq!(nothing, Expiring::default());
    }

    /// If many sessions are opened, some are always in their first use. The expiry of the others
    /// does not wait for a time without any.
    #[test]
    fn the_first_use_of_a_session_holds_up_no_expiry() {
        let (mut idle, mut bank) = crowd(|number| 60 - number);
        let mut open = Vec::new();
        let mut effects = Effects::default();
        command::with_client_id::put_open(&mut open);
        bank.apply(bank.applied().next(), &Value::from_slice(&open), &mut effects);
        idle.used(at(60), Some(AFTER), &effects.used, true, &bank);
        let fresh = effects.used[0];
        let mut due = |seconds, in_the_log: bool| {
            let mentioned = |unheard: &BTreeSet<Session>| {
                assert_eq!(unheard.iter().collect::<Vec<_>>(), [&fresh]);
                if in_the_log { unheard.clone() } else { BTreeSet::new() }
            };
            idle.due(at(seconds), Some(AFTER), &bank, mentioned)
        };
        let Expiring { forget, retire } = due(106, true);
        assert_eq!((forget.len(), retire.len()), (0, 2));
        // Other shards must not find out about a session that is about to be forgotten.
        assert_eq!(due(110, false), Expiring { forget: vec![fresh], retire: vec![] });
        assert_eq!(due(120, true), Expiring::default());
        let Expiring { forget, retire } = due(130, false);
        assert_eq!((forget, retire.len()), (vec![fresh], 0), "there was no space for it in the log");
    }

    /// While a session is being forgotten, other expiries wait, even if enough capacity was free in
    /// between.
    #[test]
    fn what_is_being_forgotten_holds_up_expiries_until_it_is_gone() {
        let (mut idle, mut bank) = crowd(|number| 60 - number);
        let apply = |idle: &mut SessionExpiry, bank: &mut Bank, seconds, put: &dyn Fn(&mut Vec<u8>)| {
            let mut blocks = Vec::new();
            let mut effects = Effects::default();
            put(&mut blocks);
            bank.apply(bank.applied().next(), &Value::from_slice(&blocks), &mut effects);
            idle.used(at(seconds), Some(AFTER), &effects.used, true, bank);
        };
        apply(&mut idle, &mut bank, 60, &command::with_client_id::put_open);
        let fresh = Session::new(ShardId(1), 32);
        let due = |idle: &mut SessionExpiry, bank: &Bank, seconds, in_the_log: bool| {
            let mentioned =
                |unheard: &BTreeSet<Session>| unheard.iter().copied().filter(|_| in_the_log).collect();
            idle.due(at(seconds), Some(AFTER), bank, mentioned)
        };
        assert_eq!(due(&mut idle, &bank, 110, false), Expiring { forget: vec![fresh], retire: vec![] });
        for session in (1..=3).map(|number| Session::new(ShardId(1), number)) {
            apply(&mut idle, &mut bank, 110, &|blocks| {
                command::put_close(blocks, session, 0);
                command::put_expire(blocks, session, &[]);
            });
        }
        assert_eq!(due(&mut idle, &bank, 120, true), Expiring::default(), "nobody needs a place");
        for _ in 0..3 {
            apply(&mut idle, &mut bank, 120, &command::put_open);
        }
        assert_eq!(due(&mut idle, &bank, 200, true), Expiring::default());
        assert_eq!(due(&mut idle, &bank, 210, false).forget, [fresh]);
    }

    /// A session that remembers many transactions takes several units of capacity, and its expiry
    /// frees all of them. If they were not all counted, the next check would let more sessions
    /// expire than necessary.
    #[test]
    fn sessions_that_are_about_to_expire_free_all_their_places() {
        let limits = Limits { more_sessions: 64, ..Limits::default() };
        let mut bank = Bank::new(Topology::default(), ShardId(1)).with_limits(&limits).with_shipped_rules();
        let mut idle = SessionExpiry::begin(Time(0), Some(AFTER), &bank);
        let apply = |idle: &mut SessionExpiry, bank: &mut Bank, blocks: &[u8], seconds| {
            let mut effects = Effects::default();
            bank.apply(bank.applied().next(), &Value::from_slice(blocks), &mut effects);
            idle.used(at(seconds), Some(AFTER), &effects.used, true, bank);
            effects.used
        };
        let mut blocks = Vec::new();
        for _ in 0..40 {
            command::put_open(&mut blocks);
        }
        let sessions = apply(&mut idle, &mut bank, &blocks, 0);
        let transfers = vec![Transfer { from: AccountId(1), to: AccountId(2), amount: 0 }; 4_096];
        for (n, session) in sessions.into_iter().take(10).enumerate() {
            let range = Range { session, first: 1, count: transfers.len() as u32 };
            let mut blocks = Vec::new();
            command::put_transfers(&mut blocks, range, &transfers);
            apply(&mut idle, &mut bank, &blocks, n as u64);
        }
        assert_eq!(
            (bank.sessions().taken_places(), bank.sessions().places_of(Session::new(ShardId(1), 1))),
            (60, 3)
        );
        let retired = |idle: &mut SessionExpiry, bank: &Bank, seconds| {
            let Expiring { retire, .. } = idle.due(at(seconds), Some(AFTER), bank, |_| BTreeSet::new());
            retire.into_iter().map(|(session, _)| session.number()).collect::<Vec<_>>()
        };
        // Eight units of capacity should be free, and four are.
        assert_eq!(retired(&mut idle, &bank, 80), [1, 11]);
        let mut blocks = Vec::new();
        for number in &[1, 11] {
            command::put_close(&mut blocks, Session::new(ShardId(1), *number), 0);
        }
        apply(&mut idle, &mut bank, &blocks, 80);
        assert_eq!(retired(&mut idle, &bank, 160), [1, 11], "these are enough");
    }

    /// A check that examined all sessions would block the server for tens of milliseconds.
    #[test]
    fn one_check_handles_a_part_of_many_sessions_and_the_next_one_follows_soon() {
        let mut bank = Bank::new(Topology::default(), ShardId(1)).with_shipped_rules();
        let mut effects = Effects::default();
        let mut blocks = Vec::new();
        for _ in 0..5_000 {
            command::put_open(&mut blocks);
        }
        for _ in 0..5_000 {
            command::with_client_id::put_open(&mut blocks);
        }
        bank.apply(bank.applied().next(), &Value::from_slice(&blocks), &mut effects);
        let mut idle =
            SessionExpiry::begin(Time(0), Some(AFTER), &Bank::new(Topology::default(), ShardId(1)));
        idle.used(at(0), Some(AFTER), &effects.used, true, &bank);
        assert_eq!(idle.demand(), MAX_FORGOTTEN_PER_CHECK as u64 * 128);
        let mut due = |seconds| idle.due(at(seconds), Some(AFTER), &bank, |_| BTreeSet::new());
        assert_eq!(due(80), Expiring::default(), "nobody needs a place");
        let Expiring { forget, retire } = due(700);
        assert_eq!((forget.len(), retire.len()), (MAX_FORGOTTEN_PER_CHECK, MAX_RETIRED_PER_CHECK));
        assert!(retire.iter().all(|(_, live)| live.is_empty()), "a span tells of them");
        assert_eq!(idle.check_at, Some(at(700) + AFTER / BACKLOG_INTERVAL_DIVISOR));
    }

    /// The sessions of a restored bank are closed, but their expiry has not begun. Without that
    /// distinction, the outcomes of the restored bank's transfers would be forgotten after 75 s or
    /// less.
    #[test]
    fn sessions_of_a_copied_bank_are_remembered_as_long_as_others_unless_room_is_wanted() {
        let (_, bank) = crowd(|_| 0);
        let others =
            Topology::default().roster().shards().skip(1).map(|shard| Bank::new(Topology::default(), shard));
        let mut banks: Vec<Bank> = std::iter::once(bank).chain(others).collect();
        begin_anew(&mut banks, 1_800_000_000).expect("numbers are left");
        let mut bank = banks.remove(0);
        let retired = |idle: &mut SessionExpiry, bank: &Bank, seconds| {
            idle.due(at(seconds), Some(AFTER), bank, |_| BTreeSet::new()).retire.len()
        };
        let mut idle = SessionExpiry::begin(at(0), Some(AFTER), &bank);
        let roomy = bank.clone().with_limits(&Limits::default());
        assert_eq!([100, 600, 700].map(|seconds| retired(&mut idle, &roomy, seconds)), [0, 0, 31]);

        // These sessions receive no more transactions, so they expire before any other.
        let mut idle = SessionExpiry::begin(at(0), Some(AFTER), &bank);
        let mut open = Vec::new();
        let mut effects = Effects::default();
        command::put_open(&mut open);
        bank.apply(bank.applied().next(), &Value::from_slice(&open), &mut effects);
        idle.used(at(1), Some(AFTER), &effects.used, true, &bank);
        assert_eq!(retired(&mut idle, &bank, 4), 3);
    }

    #[test]
    fn a_sixteenth_is_kept_for_coordinators_where_there_is_more_than_one() {
        assert_eq!([0, 1, 2, 17, 18, 1024, 65_536].map(kept_for_coordinators), [0, 0, 1, 1, 2, 64, 4096]);
    }
}
