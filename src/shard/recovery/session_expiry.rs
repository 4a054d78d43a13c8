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
use crate::coordinator::TOUCHES_PER_IDLE_TIMEOUT;
use crate::paxos::Replica;
use crate::shard::proposing::requests::ProposalQueue;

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
    unshared: BTreeSet<Session>,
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
    /// The sessions whose expiry needs the other shards.
    pub retire: Vec<Session>,
}

/// Returns the part of the `capacity` for sessions that is reserved for coordinators: a sixteenth.
pub(crate) fn reserved_for_coordinators(capacity: usize) -> usize {
    capacity.saturating_sub(1).div_ceil(16)
}

/// Returns the capacity that must be freed so that clients can open as many new sessions as are
/// reserved for coordinators.
fn capacity_to_free(taken: usize, capacity: usize) -> usize {
    let kept = reserved_for_coordinators(capacity);
    (taken + kept + kept.max(1)).saturating_sub(capacity)
}

/// The state of one check for idle sessions.
struct ExpiryCheck {
    now: Time,
    idle_timeout: Duration,
    /// The capacity for sessions that still has to be freed.
    capacity_to_free: usize,
    /// The time at which the next session will have been idle for long enough.
    next: Time,
    /// Whether more sessions should expire now than one check handles.
    more: bool,
}

impl ExpiryCheck {
    /// Whether a session that was last used at `used` should expire. It does after an idle time of
    /// `most` in any case, and after `least` if its capacity is needed.
    fn should_expire(&mut self, used: Time, least: Duration, most: Duration) -> bool {
        let idle = self.now.since(used);
        let expires = idle >= most || (self.capacity_to_free > 0 && idle >= least);
        if !expires && self.capacity_to_free > 0 {
            self.next = self.next.min(used + least);
        }
        expires
    }
}

impl SessionExpiry {
    /// Starts a new leader's observations. The leader knows neither how long a session has been
    /// idle nor which shards know it.
    pub(crate) fn begin(now: Time, idle_timeout: Option<Duration>, bank: &Bank) -> SessionExpiry {
        let Some(idle_timeout) = idle_timeout else { return SessionExpiry::default() };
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
            check_at: Some(now + idle_timeout / USED_TIMEOUT_DIVISOR),
            ..SessionExpiry::default()
        }
    }

    /// The time of this leader's next check for idle sessions. The leader waits until every slot
    /// that phase 1 of its election found is applied. Such a slot may forget sessions that no other
    /// shard knows (T7), and an expiry would make them known to the other shards.
    pub(crate) fn next_deadline(&self, replica: &Replica) -> Option<Time> {
        self.check_at.filter(|_| replica.phase1_decided())
    }

    /// Runs a check if one is due. Returns the sessions that should expire now, and records that
    /// their expiry has begun.
    pub(crate) fn poll(
        &mut self,
        now: Time,
        idle_timeout: Option<Duration>,
        bank: &Bank,
        replica: &Replica,
        queue: &ProposalQueue,
    ) -> Expiring {
        if self.next_deadline(replica).is_none_or(|at| at > now)
            || self.reset_after_suspension(now, idle_timeout)
        {
            return Expiring::default();
        }
        self.due(now, idle_timeout, bank, |sessions| mentioned(sessions, bank, replica, queue))
    }

    /// If the check is so overdue that this machine must have been suspended, marks all sessions as
    /// used now, because clients could not use them in the meantime. Returns whether it did.
    fn reset_after_suspension(&mut self, now: Time, idle_timeout: Option<Duration>) -> bool {
        let Some((at, idle_timeout)) = self.check_at.zip(idle_timeout) else { return false };
        let has_slept = now.since(at) >= idle_timeout / USED_TIMEOUT_DIVISOR;
        if has_slept {
            self.mark_all_as_used(now, idle_timeout);
        }
        has_slept
    }

    /// Restarts the idle time of every session.
    pub(crate) fn mark_all_as_used(&mut self, now: Time, idle_timeout: Duration) {
        for used in self.used.values_mut() {
            *used = now;
        }
        if self.check_at.is_some() {
            self.check_at = Some(now + idle_timeout / USED_TIMEOUT_DIVISOR);
        }
    }

    /// The maximum number of log bytes that forgetting sessions may need at any time.
    pub(crate) fn space_demand(&self) -> u64 {
        (self.unshared.len().min(MAX_FORGOTTEN_PER_CHECK) * BYTES_PER_FORGOTTEN_SESSION) as u64
    }

    /// Records that `sessions` were opened or used in a slot. `is_own` says whether this leader
    /// proposed the slot. If it did not, an earlier leader may have passed the sessions to other
    /// shards.
    pub(crate) fn used(
        &mut self,
        now: Time,
        idle_timeout: Option<Duration>,
        sessions: &[Session],
        is_own: bool,
        bank: &Bank,
    ) {
        if self.check_at.is_none() {
            return;
        }
        for session in sessions {
            if self.used.insert(*session, now).is_some() {
                if self.unshared.remove(session) {
                    self.queue.insert((now, *session));
                }
                continue;
            }
            if bank.sessions().is_expired(*session) {
                self.used.remove(session);
                continue;
            }
            if capacity_to_free(bank.sessions().used_capacity(), bank.sessions().capacity()) > 0 {
                self.on_capacity_shortage(now, idle_timeout);
            }
            if is_own && bank.sessions().has_client_ids(*session) {
                self.unshared.insert(*session);
            } else {
                self.queue.insert((now, *session));
            }
        }
    }

    /// Brings the next check forward, because capacity is needed for more sessions.
    pub(crate) fn on_capacity_shortage(&mut self, now: Time, idle_timeout: Option<Duration>) {
        self.check_at =
            self.check_at.min(idle_timeout.map(|idle_timeout| now + idle_timeout / CHECK_INTERVAL_DIVISOR));
    }

    /// If a check is due, returns the sessions that should expire now. `mentioned` returns those of
    /// the given sessions that appear in values that are queued, or proposed and not applied.
    fn due(
        &mut self,
        now: Time,
        idle_timeout: Option<Duration>,
        bank: &Bank,
        mentioned: impl FnOnce(&BTreeSet<Session>) -> BTreeSet<Session>,
    ) -> Expiring {
        let Some(idle_timeout) = idle_timeout else { return Expiring::default() };
        if self.check_at.is_none_or(|at| at > now) {
            return Expiring::default();
        }
        self.update_retirements(bank);
        let leaving: usize =
            self.retiring.iter().map(|session| bank.sessions().capacity_used_by(*session)).sum();
        let taken = bank.sessions().used_capacity().saturating_sub(leaving);
        let capacity_to_free = capacity_to_free(taken, bank.sessions().capacity());
        let mut check = ExpiryCheck {
            now,
            idle_timeout,
            capacity_to_free,
            next: now + idle_timeout / USED_TIMEOUT_DIVISOR,
            more: false,
        };

        let mut forget = self.idle_and_unshared(&mut check, bank);
        let has_no_candidates = self.unshared.is_empty() || (forget.is_empty() && self.forgetting.is_empty());
        let mentioned = if has_no_candidates { BTreeSet::new() } else { mentioned(&self.unshared) };
        if self.leave_out_mentioned(&mentioned, &mut forget) {
            check.next = now;
        }
        self.retire_idle(&mut check, bank);
        let retire = self.retiring.iter().take(MAX_RETIRED_PER_CHECK).copied().collect();
        self.check_at = Some(if check.more {
            now + idle_timeout / BACKLOG_INTERVAL_DIVISOR
        } else {
            check.next.max(now + idle_timeout / CHECK_INTERVAL_DIVISOR)
        });
        Expiring { forget, retire }
    }

    /// Checks the progress of the expiries that were begun. An attempt that ended before it closed
    /// its session has no effect.
    fn update_retirements(&mut self, bank: &Bank) {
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
    fn idle_and_unshared(&mut self, check: &mut ExpiryCheck, bank: &Bank) -> Vec<Session> {
        let mut forget = Vec::new();
        let mut gone = Vec::new();
        for session in &self.unshared {
            if bank.sessions().is_expired(*session) {
                gone.push(*session);
                continue;
            }
            let used = self.used.get(session).copied().unwrap_or(check.now);
            if !check.should_expire(used, check.idle_timeout / UNUSED_TIMEOUT_DIVISOR, check.idle_timeout) {
                break;
            }
            if forget.len() == MAX_FORGOTTEN_PER_CHECK {
                check.more = true;
                break;
            }
            check.capacity_to_free = check.capacity_to_free.saturating_sub(1);
            forget.push(*session);
        }
        for session in gone {
            self.unshared.remove(&session);
            self.used.remove(&session);
        }
        forget
    }

    /// Begins the expiry of idle sessions that other shards may know.
    fn retire_idle(&mut self, check: &mut ExpiryCheck, bank: &Bank) {
        // The sessions of a restored bank receive no more transactions, so their capacity is freed
        // first.
        for session in bank.sessions().restored() {
            if check.capacity_to_free == 0 || self.retiring.len() >= MAX_RETIRED_PER_CHECK {
                break;
            }
            if self.retiring.insert(session) {
                check.capacity_to_free =
                    check.capacity_to_free.saturating_sub(bank.sessions().capacity_used_by(session));
            }
        }
        // Between two keep-alives, this shard does not see what a client does in other shards.
        let most = check.idle_timeout + check.idle_timeout / TOUCHES_PER_IDLE_TIMEOUT;
        let mut looked_up = 0;
        while let Some((noted, session)) = self.queue.first().copied()
            && check.should_expire(noted, check.idle_timeout / USED_TIMEOUT_DIVISOR, most)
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
                check.capacity_to_free =
                    check.capacity_to_free.saturating_sub(bank.sessions().capacity_used_by(session));
            }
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
    let in_blocks =
        values.flat_map(|value| command::blocks(&value.0)).filter_map(|block| block.ok()?.session());
    in_blocks.filter(|session| sessions.contains(session)).collect()
}

/// Encodes the requests that close and expire `sessions`. `added` is the number of added clusters
/// that each close covers. Each request is small enough for one slot.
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
    use crate::bank::command::{self, TxnRange};
    use crate::bank::{SlotEffects, begin_restored};
    use crate::base::config::{Limits, Topology};
    use crate::base::types::{AccountId, ShardId, Transfer, Value};

    const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

    /// Creates a bank with capacity for 33 sessions. 31 were opened at the beginning, and session
    /// `n` was last used at second `used(n)`.
    fn crowd(used: impl Fn(u64) -> u64) -> (SessionExpiry, Bank) {
        let limits = Limits { sessions: 33, ..Limits::default() };
        let mut bank = Bank::new(Topology::default(), ShardId(1)).with_limits(&limits);
        let mut idle = SessionExpiry::begin(Time(0), Some(IDLE_TIMEOUT), &bank);
        let mut open = Vec::new();
        let mut effects = SlotEffects::default();
        command::put_open(&mut open);
        for number in 1..=31 {
            bank.apply(bank.applied().next(), &Value::from_slice(&open), &mut effects);
            idle.used(Time(0), Some(IDLE_TIMEOUT), &effects.used_sessions, true, &bank);
            idle.used(at(used(number)), Some(IDLE_TIMEOUT), &effects.used_sessions, true, &bank);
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
                idle.due(at(seconds), Some(IDLE_TIMEOUT), &bank, |_| panic!("others know all of these"));
            assert_eq!(forget, []);
            retire.into_iter().map(Session::number).collect::<Vec<_>>()
        };
        assert_eq!(due(103), [0; 0], "none was idle for 75 s");
        // The capacity for two sessions is reserved for coordinators, and that for two more should
        // be free.
        assert_eq!(due(106), [30, 31]);
        assert_eq!(due(107), [0; 0], "not yet");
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
    fn a_suspension_is_not_idle_time() {
        let (mut idle, bank) = crowd(|_| 0);
        let check = idle.check_at.expect("a check").since(Time(0)).as_secs();
        let mut has_slept = |seconds| idle.reset_after_suspension(at(seconds), Some(IDLE_TIMEOUT));
        assert_eq!([check, check + 60, check + 3600].map(&mut has_slept), [false, false, true]);
        let nothing = idle.due(at(check + 3670), Some(IDLE_TIMEOUT), &bank, |_| BTreeSet::new());
        assert_eq!(nothing, Expiring::default());
    }

    /// If many sessions are opened, some are always in their first use. The expiry of the others
    /// does not wait for a time without any.
    #[test]
    fn the_first_use_of_a_session_holds_up_no_expiry() {
        let (mut idle, mut bank) = crowd(|number| 60 - number);
        let mut open = Vec::new();
        let mut effects = SlotEffects::default();
        command::with_client_id::put_open(&mut open);
        bank.apply(bank.applied().next(), &Value::from_slice(&open), &mut effects);
        idle.used(at(60), Some(IDLE_TIMEOUT), &effects.used_sessions, true, &bank);
        let fresh = effects.used_sessions[0];
        let mut due = |seconds, in_the_log: bool| {
            let mentioned = |unshared: &BTreeSet<Session>| {
                assert_eq!(unshared.iter().collect::<Vec<_>>(), [&fresh]);
                if in_the_log { unshared.clone() } else { BTreeSet::new() }
            };
            idle.due(at(seconds), Some(IDLE_TIMEOUT), &bank, mentioned)
        };
        let Expiring { forget, retire } = due(106, true);
        assert_eq!((forget.len(), retire.len()), (0, 2));
        assert_eq!(due(110, false).forget, [fresh]);
        assert_eq!(due(120, true).forget, []);
        assert_eq!(due(130, false).forget, [fresh], "there was no space for it in the log");
    }

    /// A session that remembers many transactions takes several units of capacity, and its expiry
    /// frees all of them. If they were not all counted, the next check would let more sessions
    /// expire than necessary.
    #[test]
    fn sessions_that_are_about_to_expire_free_all_their_places() {
        let limits = Limits { more_sessions: 64, ..Limits::default() };
        let mut bank = Bank::new(Topology::default(), ShardId(1)).with_limits(&limits).with_shipped_rules();
        let mut idle = SessionExpiry::begin(Time(0), Some(IDLE_TIMEOUT), &bank);
        let apply = |idle: &mut SessionExpiry, bank: &mut Bank, blocks: &[u8], seconds| {
            let mut effects = SlotEffects::default();
            bank.apply(bank.applied().next(), &Value::from_slice(blocks), &mut effects);
            idle.used(at(seconds), Some(IDLE_TIMEOUT), &effects.used_sessions, true, bank);
            effects.used_sessions
        };
        let mut blocks = Vec::new();
        for _ in 0..40 {
            command::put_open(&mut blocks);
        }
        let sessions = apply(&mut idle, &mut bank, &blocks, 0);
        let transfers = vec![Transfer { from: AccountId(1), to: AccountId(2), amount: 0 }; 4_096];
        for (n, session) in sessions.into_iter().take(10).enumerate() {
            let range = TxnRange { session, first: 1, count: transfers.len() as u32 };
            let mut blocks = Vec::new();
            command::put_transfers(&mut blocks, range, &transfers);
            apply(&mut idle, &mut bank, &blocks, n as u64);
        }
        assert_eq!(
            (bank.sessions().used_capacity(), bank.sessions().capacity_used_by(Session::new(ShardId(1), 1))),
            (60, 3)
        );
        let retired = |idle: &mut SessionExpiry, bank: &Bank, seconds| {
            let Expiring { retire, .. } =
                idle.due(at(seconds), Some(IDLE_TIMEOUT), bank, |_| BTreeSet::new());
            retire.into_iter().map(Session::number).collect::<Vec<_>>()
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
        let mut effects = SlotEffects::default();
        let mut blocks = Vec::new();
        for _ in 0..5_000 {
            command::put_open(&mut blocks);
        }
        for _ in 0..5_000 {
            command::with_client_id::put_open(&mut blocks);
        }
        bank.apply(bank.applied().next(), &Value::from_slice(&blocks), &mut effects);
        let mut idle =
            SessionExpiry::begin(Time(0), Some(IDLE_TIMEOUT), &Bank::new(Topology::default(), ShardId(1)));
        idle.used(at(0), Some(IDLE_TIMEOUT), &effects.used_sessions, true, &bank);
        assert_eq!(idle.space_demand(), MAX_FORGOTTEN_PER_CHECK as u64 * 128);
        let mut due = |seconds| idle.due(at(seconds), Some(IDLE_TIMEOUT), &bank, |_| BTreeSet::new());
        assert_eq!(due(80), Expiring::default(), "nobody needs a place");
        let Expiring { forget, retire } = due(700);
        assert_eq!((forget.len(), retire.len()), (MAX_FORGOTTEN_PER_CHECK, MAX_RETIRED_PER_CHECK));
        assert_eq!(idle.check_at, Some(at(700) + IDLE_TIMEOUT / BACKLOG_INTERVAL_DIVISOR));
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
        begin_restored(&mut banks, 1_800_000_000).expect("numbers are left");
        let mut bank = banks.remove(0);
        let retired = |idle: &mut SessionExpiry, bank: &Bank, seconds| {
            idle.due(at(seconds), Some(IDLE_TIMEOUT), bank, |_| BTreeSet::new()).retire.len()
        };
        let mut idle = SessionExpiry::begin(at(0), Some(IDLE_TIMEOUT), &bank);
        let roomy = bank.clone().with_limits(&Limits::default());
        assert_eq!([100, 600, 700].map(|seconds| retired(&mut idle, &roomy, seconds)), [0, 0, 31]);

        // These sessions receive no more transactions, so they expire before any other.
        let mut idle = SessionExpiry::begin(at(0), Some(IDLE_TIMEOUT), &bank);
        let mut open = Vec::new();
        let mut effects = SlotEffects::default();
        command::put_open(&mut open);
        bank.apply(bank.applied().next(), &Value::from_slice(&open), &mut effects);
        idle.used(at(1), Some(IDLE_TIMEOUT), &effects.used_sessions, true, &bank);
        assert_eq!(retired(&mut idle, &bank, 4), 3);
    }

    #[test]
    fn a_sixteenth_is_kept_for_coordinators_where_there_is_more_than_one() {
        assert_eq!([0, 1, 2, 17, 18, 1024, 65_536].map(reserved_for_coordinators), [0, 0, 1, 1, 2, 64, 4096]);
    }
}
